//! Reaches the archive without its credentials: the leading master gives an address for each object.

use crate::shell::master_links::MasterLinks;
use bytes::Bytes;
use parking_lot::Mutex;
use std::{
    collections::HashMap,
    io::{self, Read as _, Write as _},
    path::Path,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};
use tepui_protocol::link::{
    AgentMessage, ArchiveMode, ArchiveReply, ArchiveRequest, NewObject, ObjectAddress,
    agent_message::Kind, archive_request::Subject,
};
use tepui_safe_fs::SafeDir;
use tepui_service::http::common_endpoints::run_blocking;
use tokio::{
    sync::{oneshot, watch},
    time::timeout,
};

const REPLY_TIMEOUT: Duration = Duration::from_secs(10);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(120);
/// The masters do not list a file whose name ends like this.
const PARTIAL_SUFFIX: &str = "#1";

/// An object cannot be written or read. No message has a signed URL.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TransferError {
    #[error("no leading master answers")]
    NoLeader,
    #[error("{problem}")]
    Refused { problem: String, is_temporary: bool },
    #[error("{}", tepui_errors::chain(.0))]
    Request(reqwest::Error),
    #[error("{directory}: {cause}")]
    Directory { directory: String, cause: io::Error },
}

impl From<reqwest::Error> for TransferError {
    fn from(error: reqwest::Error) -> TransferError {
        TransferError::Request(error.without_url())
    }
}

/// The agent's end of the link's messages about the archive.
#[derive(Default)]
pub(crate) struct ArchiveClient {
    /// `None` until a leader has said.
    pub(crate) mode: watch::Sender<Option<ArchiveMode>>,
    last_request: AtomicU64,
    waiting: Mutex<HashMap<u64, oneshot::Sender<ArchiveReply>>>,
    /// With the CAs that it trusts, or `None` for the host's.
    http: Mutex<Option<(Option<String>, reqwest::Client)>>,
}

/// Returns a client that trusts the CAs in this PEM text, or else the host's.
pub(super) fn http_client(ca: Option<&str>) -> reqwest::Result<reqwest::Client> {
    tepui_tls::install_crypto();
    let builder = reqwest::Client::builder()
        .connect_timeout(CONNECT_TIMEOUT)
        .timeout(TRANSFER_TIMEOUT)
        .redirect(reqwest::redirect::Policy::none());
    match ca {
        Some(pem) => builder.tls_certs_only(reqwest::Certificate::from_pem_bundle(pem.as_bytes())?),
        None => builder,
    }
    .build()
}

impl ArchiveClient {
    /// Passes a reply to the request that waits for it.
    pub(crate) fn deliver(&self, reply: ArchiveReply) {
        if let Some(request) = self.waiting.lock().remove(&reply.id) {
            let _ = request.send(reply);
        }
    }

    pub(super) async fn ask(
        &self,
        links: &MasterLinks,
        subject: Subject,
    ) -> Result<ArchiveReply, TransferError> {
        let (id, (sender, reply)) = (self.last_request.fetch_add(1, Relaxed), oneshot::channel());
        {
            let mut waiting = self.waiting.lock();
            waiting.retain(|_, request| !request.is_closed());
            waiting.insert(id, sender);
        }
        let subject = Some(subject);
        let kind = Some(Kind::ArchiveRequest(ArchiveRequest { id, subject }));
        if !links.try_broadcast(&AgentMessage { kind }) {
            return Err(TransferError::NoLeader);
        }
        let reply = timeout(REPLY_TIMEOUT, reply)
            .await
            .ok()
            .and_then(Result::ok);
        let mut reply = reply.ok_or(TransferError::NoLeader)?;
        match reply.problem.take() {
            Some(problem) => Err(TransferError::Refused {
                problem,
                is_temporary: reply.is_temporary,
            }),
            None => Ok(reply),
        }
    }

    /// Writes or replaces an object of this agent.
    pub(super) async fn upload(
        &self,
        links: &MasterLinks,
        folder: &str,
        name: &str,
        content: Bytes,
    ) -> Result<(), TransferError> {
        let object = NewObject {
            folder: folder.to_owned(),
            name: name.to_owned(),
            bytes: content.len() as u64,
        };
        let reply = self.ask(links, Subject::NewObject(object)).await?;
        self.write(reply.new_object.unwrap_or_default(), content)
            .await
    }

    fn http(&self, address: &ObjectAddress) -> reqwest::Result<reqwest::Client> {
        // A host may have no CAs at all, which must not stop plain requests.
        let needs_host_cas = address.ca.is_empty() && !address.url.starts_with("http://");
        let ca = (!needs_host_cas).then(|| address.ca.clone());
        let mut cached = self.http.lock();
        let entry = match cached.take().filter(|(trusted, _)| *trusted == ca) {
            Some(entry) => entry,
            None => (ca.clone(), http_client(ca.as_deref())?),
        };
        Ok(cached.insert(entry).1.clone())
    }

    /// Writes an object, durably and all at once.
    pub(crate) async fn write(
        &self,
        address: ObjectAddress,
        content: Bytes,
    ) -> Result<(), TransferError> {
        if !address.url.is_empty() {
            let request = self.http(&address)?.put(&address.url).body(content);
            let response = request.send().await?.error_for_status()?;
            if response.status().is_redirection() {
                return Err(TransferError::Refused {
                    problem: "the bucket redirects; set its region or endpoint".to_owned(),
                    is_temporary: true,
                });
            }
            return Ok(response.bytes().await.map(drop)?);
        }
        in_directory(address, move |dir, path| {
            let partial = format!("{path}{PARTIAL_SUFFIX}");
            let mut file = dir.create_file(partial.as_ref(), 0o600)?;
            let written = file.write_all(&content).and_then(|()| file.sync_all());
            written.inspect_err(|_| drop(dir.remove(partial.as_ref())))?;
            Ok(dir.rename(partial.as_ref(), path.as_ref())?)
        })
        .await
    }

    /// Reads a part of a pack.
    pub(super) async fn read(&self, address: ObjectAddress) -> Result<Bytes, TransferError> {
        if !address.url.is_empty() {
            let response = self.http(&address)?.get(&address.url).send().await?;
            return Ok(response.error_for_status()?.bytes().await?);
        }
        in_directory(address, |dir, path| {
            let (file, mut content) = (dir.open_read(path.as_ref())?, Vec::new());
            file.take(tepui_archive::pack::PART_BYTES)
                .read_to_end(&mut content)?;
            Ok(content.into())
        })
        .await
    }
}

/// Works in a shared directory as its owner, who is the masters' user.
async fn in_directory<T: Send + 'static>(
    ObjectAddress {
        directory, path, ..
    }: ObjectAddress,
    work: impl FnOnce(&SafeDir, &str) -> io::Result<T> + Send + 'static,
) -> Result<T, TransferError> {
    run_blocking(move || {
        let dir = SafeDir::open(Path::new(&directory)).map_err(io::Error::from);
        let result = dir.and_then(|dir| work(&dir, &path));
        result.map_err(|cause| TransferError::Directory { directory, cause })
    })
    .await
}
