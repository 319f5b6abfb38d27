//! Writes the content of any source to a file, within the size limits and the stall timeout.

use super::{FetcherConfig, ftp, hadoop, http, local, program::Program, source::Source};
use crate::users::User;
use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use std::{fs::File, io, pin::pin, sync::Arc, time::Duration};
use tokio::{io::AsyncWriteExt, time::timeout};

/// Mode of a fetched file that is not executable.
pub(super) const FILE_MODE: u32 = 0o644;

/// The side of a transfer that failed, and the cause.
#[derive(Debug, thiserror::Error)]
pub(super) enum TransferError {
    #[error("{0}")]
    Source(String),
    /// A write failed, or the file exceeds a limit.
    #[error("{0}")]
    Destination(String),
}

impl TransferError {
    pub fn write(error: io::Error) -> TransferError {
        TransferError::Destination(error.to_string())
    }
}

/// Size limits for one fetched file.
#[derive(Clone, Copy)]
pub(super) struct FileSizeLimit {
    pub max_bytes: u64,
    /// Disk space that the fetcher may use.
    pub available_bytes: u64,
}

impl FileSizeLimit {
    pub fn check(self, length: u64) -> Result<(), TransferError> {
        let limit = if length > self.max_bytes {
            let limit = crate::messages::format_bytes(self.max_bytes);
            format!("the size limit of {limit}")
        } else if length > self.available_bytes {
            format!("the available disk space of {} bytes", self.available_bytes)
        } else {
            return Ok(());
        };
        Err(TransferError::Destination(format!("file exceeds {limit}")))
    }
}

/// A source whose content has not been read yet.
pub(super) enum Transfer {
    Http(Box<reqwest::Response>),
    Ftp(url::Url, Option<User>),
    Hadoop(Box<hadoop::HadoopFile>),
    /// A local or cached file, and the mode of its copies.
    File {
        file: Arc<File>,
        mode: u32,
    },
}

impl Transfer {
    pub async fn open(
        source: &Source,
        user: Option<&User>,
        config: &FetcherConfig,
    ) -> Result<Transfer, String> {
        let stall_timeout = config.limits.stall_timeout;
        Ok(match source {
            Source::Http(url) => {
                let response = timeout(stall_timeout, http::get(url.clone())).await;
                let response = response.map_err(|_| stalled(stall_timeout))??;
                if let Some((user, server)) = user.zip(response.remote_addr())
                    && config.closed_subnets.excludes(user.uid, server.ip())
                {
                    return Err(
                        "its server is on a virtual network that the team may not join; \
                                an operator can add it to the team's --networks"
                            .to_owned(),
                    );
                }
                Transfer::Http(Box::new(response))
            }
            Source::Ftp(url) => Transfer::Ftp(url.clone(), user.cloned()),
            Source::Hadoop(uri) => {
                let home = config.hadoop_home.as_deref();
                Transfer::Hadoop(Box::new(hadoop::HadoopFile::new(home, uri, user)))
            }
            Source::Local(path) => {
                let (file, mode) = local::open(path.clone(), user.cloned()).await?;
                let file = Arc::new(file);
                Transfer::File { file, mode }
            }
        })
    }

    /// Returns the size that the source announces, or `None` if it does not or cannot be queried.
    pub async fn size(&self, stall_timeout: Duration) -> Option<u64> {
        let size = async {
            match self {
                Transfer::Http(response) => response.content_length(),
                Transfer::Ftp(url, user) => ftp::size(url, user.as_ref()).await,
                Transfer::Hadoop(file) => file.size().await,
                Transfer::File { file, .. } => file.metadata().ok().map(|it| it.len()),
            }
        };
        timeout(stall_timeout, size).await.ok()?
    }

    /// Writes the content to an empty file, and returns the mode that it should have in a sandbox.
    /// Cancel safe.
    pub async fn write_to(
        self,
        destination: &File,
        limit: FileSizeLimit,
        stall_timeout: Duration,
    ) -> Result<u32, TransferError> {
        let destination = destination.try_clone().map_err(TransferError::write)?;
        let output = |program: Program| program.output().boxed();
        let chunks = match self {
            Transfer::Http(response) => {
                limit.check(response.content_length().unwrap_or(0))?;
                http::body(*response).boxed()
            }
            Transfer::Ftp(url, user) => output(ftp::download(&url, user.as_ref())),
            Transfer::Hadoop(file) => output(file.download()),
            Transfer::File { file, mode } => {
                return local::copy(file, destination, limit).await.map(|()| mode);
            }
        };
        write_chunks(chunks, destination, limit, stall_timeout).await?;
        Ok(FILE_MODE)
    }
}

fn stalled(stall_timeout: Duration) -> String {
    let seconds = stall_timeout.as_secs();
    format!("download stalled: no data received for {seconds} s")
}

async fn write_chunks(
    chunks: impl Stream<Item = Result<Bytes, String>>,
    destination: File,
    limit: FileSizeLimit,
    stall_timeout: Duration,
) -> Result<(), TransferError> {
    let mut chunks = pin!(chunks);
    let mut file = tokio::fs::File::from_std(destination);
    let mut total = 0;
    loop {
        let chunk = match timeout(stall_timeout, chunks.next()).await {
            Err(_) => return Err(TransferError::Source(stalled(stall_timeout))),
            Ok(None) => break,
            Ok(Some(chunk)) => chunk.map_err(TransferError::Source)?,
        };
        total += chunk.len() as u64;
        limit.check(total)?;
        file.write_all(&chunk).await.map_err(TransferError::write)?;
    }
    // A write may still be in progress on another thread; only the flush reports its error.
    file.flush().await.map_err(TransferError::write)
}
