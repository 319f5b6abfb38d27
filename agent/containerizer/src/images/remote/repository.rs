//! The requests of one pull to one repository: where they go, and whose credentials they carry.

use super::{
    challenge::{self, Authorization},
    exchange::{
        IDLE_TIMEOUT, RemoteError, header_text, read_document, require_success, response_to,
    },
    retry::Backoff,
};
use crate::{
    docker::PullCredentials,
    http_client::HttpClient,
    images::{digest::Digest, registry::Registry},
};
use bollard::auth::DockerCredentials;
use oci_spec::distribution::Reference;
use parking_lot::Mutex;
use reqwest::{Method, RequestBuilder, Response, StatusCode, header};
use std::{
    collections::HashMap,
    path::Path,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
};
use url::{Origin, Url};

const MANIFEST_TYPES: &str = "application/vnd.oci.image.manifest.v1+json, \
    application/vnd.oci.image.index.v1+json, \
    application/vnd.docker.distribution.manifest.v2+json, \
    application/vnd.docker.distribution.manifest.list.v2+json";
/// Maximum number of servers whose challenges are answered for one request.
const MAX_CHALLENGERS: usize = 3;

/// What can be asked of a repository.
pub(super) enum Resource {
    Tag(String),
    Manifest(Digest),
    Blob(Digest),
}

impl Resource {
    pub fn named_by(reference: &Reference) -> Result<Resource, RemoteError> {
        match reference.digest() {
            Some(digest) => {
                let digest = Digest::try_from(digest.to_owned());
                digest.map(Resource::Manifest).map_err(RemoteError::Invalid)
            }
            None => Ok(Resource::Tag(reference.tag().unwrap_or("latest").into())),
        }
    }

    fn path(&self) -> String {
        match self {
            Resource::Tag(tag) => format!("manifests/{tag}"),
            Resource::Manifest(digest) => format!("manifests/{}", digest.as_str()),
            Resource::Blob(digest) => format!("blobs/{}", digest.as_str()),
        }
    }

    fn matches(&self, content: &[u8]) -> bool {
        match self {
            Resource::Tag(_) => true,
            Resource::Manifest(digest) | Resource::Blob(digest) => *digest == Digest::of(content),
        }
    }
}

/// A repository in a registry.
pub(in crate::images) struct Repository {
    client: HttpClient,
    registry: String,
    name: String,
    /// The registry's own credentials, and what to add to an error about their lookup.
    credentials: DockerCredentials,
    advice: String,
    /// Has those of the registries to which it may have moved.
    all_credentials: PullCredentials,
    /// The answer to each server's last challenge. No other server gets it.
    authorizations: Mutex<HashMap<Origin, Authorization>>,
    has_responded: AtomicBool,
}

impl Repository {
    /// Looks up the registry's certificates and credentials, and sends nothing yet.
    pub async fn new(
        registry: &Registry,
        reference: &Reference,
        credentials: &PullCredentials,
        certs_dir: &Path,
    ) -> Result<Repository, String> {
        let (found, advice) = credentials.find(&registry.host, IDLE_TIMEOUT).await;
        Ok(Repository {
            client: HttpClient::for_server(certs_dir, &registry.host)?,
            registry: registry.url(),
            name: reference.repository().to_owned(),
            credentials: found.unwrap_or_default(),
            advice,
            all_credentials: credentials.clone(),
            authorizations: Mutex::default(),
            has_responded: AtomicBool::new(false),
        })
    }

    /// Returns whether `reference` still names the manifest or index `digest`, or `false` if the
    /// registry does not tell. It asks with `HEAD`, which Docker Hub does not count as a pull.
    pub async fn still_has(&self, reference: &Reference, digest: &Digest) -> Result<bool, String> {
        let resource = Resource::named_by(reference).map_err(|error| self.explain(&error))?;
        let mut backoff = Backoff::default();
        loop {
            match self.request(Method::HEAD, &resource, 0).await {
                Ok(response) => {
                    let current = header_text(&response, "docker-content-digest");
                    return Ok(current == Some(digest.as_str()));
                }
                Err(error) => match self.wait_to_retry(&mut backoff, error).await {
                    Ok(()) => {}
                    // It may not support the method. If it does, the response to `GET` has the reason.
                    Err(RemoteError::Refused { .. }) => return Ok(false),
                    Err(error) => return Err(self.explain(&error)),
                },
            }
        }
    }

    pub(super) fn explain(&self, error: &RemoteError) -> String {
        format!("{error}{}", self.advice)
    }

    /// Reads a manifest or a configuration. Each attempt starts anew, since a tag may have moved.
    pub(super) async fn read(&self, resource: &Resource) -> Result<Vec<u8>, RemoteError> {
        let mut backoff = Backoff::default();
        loop {
            let attempt =
                async { read_document(self.request(Method::GET, resource, 0).await?).await };
            match attempt.await {
                Ok(content) if resource.matches(&content) => return Ok(content),
                Ok(_) => return Err(RemoteError::wrong_digest()),
                Err(error) => self.wait_to_retry(&mut backoff, error).await?,
            }
        }
    }

    /// Waits until the next attempt is due, or returns the error if there is to be none.
    pub(super) async fn wait_to_retry(
        &self,
        backoff: &mut Backoff,
        error: RemoteError,
    ) -> Result<(), RemoteError> {
        let Some(delay) = backoff.delay_after(&error, self.has_responded.load(Relaxed)) else {
            return Err(error);
        };
        let (registry, repository) = (&self.registry, &self.name);
        tracing::info!(registry, repository, %error, ?delay, "retrying a request of a pull");
        tokio::time::sleep(delay).await;
        Ok(())
    }

    /// Makes one attempt to get a successful response, from the byte `offset` on. A token may expire
    /// during a pull, so any request can be challenged.
    pub(super) async fn request(
        &self,
        method: Method,
        resource: &Resource,
        offset: u64,
    ) -> Result<Response, RemoteError> {
        let url = format!("{}/v2/{}/{}", self.registry, self.name, resource.path());
        let url = Url::parse(&url).map_err(RemoteError::invalid)?;
        let mut challengers = Vec::new();
        loop {
            let complete = |request: RequestBuilder, hop: &Url| self.complete(request, hop, offset);
            let response = response_to(self.client.send(method.clone(), &url, complete)).await?;
            self.has_responded.store(true, Relaxed);
            let server = response.url().origin();
            let may_answer = response.status() == StatusCode::UNAUTHORIZED
                && !challengers.contains(&server)
                && challengers.len() < MAX_CHALLENGERS;
            if may_answer && let Some(answer) = self.answer(&url, &response).await? {
                self.authorizations.lock().insert(server.clone(), answer);
                challengers.push(server);
            } else {
                return require_success(response).await;
            }
        }
    }

    fn complete(&self, request: RequestBuilder, hop: &Url, offset: u64) -> RequestBuilder {
        let mut request = request.header(header::ACCEPT, MANIFEST_TYPES);
        if offset > 0 {
            request = request.header(header::RANGE, format!("bytes={offset}-"));
        }
        match self.authorizations.lock().get(&hop.origin()) {
            Some(authorization) => authorization.add_to(request),
            None => request,
        }
    }

    /// Answers the challenge that a request for `asked` has met. A server to which the registry has
    /// moved is answered with its own credentials, or with none. Any other server gets no answer.
    async fn answer(
        &self,
        asked: &Url,
        response: &Response,
    ) -> Result<Option<Authorization>, RemoteError> {
        let target = response.url();
        let (name, credentials) = if target.origin() == asked.origin() {
            (self.name.as_str(), self.credentials.clone())
        } else {
            let keeps_tls = ["https", asked.scheme()].contains(&target.scheme());
            let Some(name) = repository_in(target).filter(|_| keeps_tls) else {
                return Ok(None);
            };
            let host = Registry::of(target).host;
            let (found, _) = self.all_credentials.find(&host, IDLE_TIMEOUT).await;
            (name, found.unwrap_or_default())
        };
        let answer = challenge::answer(&self.client, response, name, &credentials).await;
        answer.map(Some)
    }
}

/// Returns the repository in the URL of a manifest or a blob.
fn repository_in(url: &Url) -> Option<&str> {
    let (_, path) = url.path().split_once("/v2/")?;
    let (directory, _) = path.rsplit_once('/')?;
    let name = directory.strip_suffix("/manifests");
    name.or_else(|| directory.strip_suffix("/blobs"))
}
