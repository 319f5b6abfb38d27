//! Reads manifests and blobs from a registry.
//!
//! A task chooses its registry, so every response has a size limit. The crate `oci-client` reads
//! manifests, tokens and errors into memory without one.

use super::{
    digest::Digest,
    pull::{Blob, MAX_JSON_BYTES},
    registry::Registry,
    store::LAYER_LIMITS,
};
use crate::{docker::PullCredentials, fetcher::http};
use bollard::auth::DockerCredentials;
use futures_util::{StreamExt, TryStreamExt, stream};
use oci_spec::{
    distribution::Reference,
    image::{Arch, Descriptor, ImageIndex, ImageManifest, Os},
};
use parking_lot::Mutex;
use reqwest::{RequestBuilder, Response, StatusCode, header};
use ring::digest::{Context, SHA256};
use serde::Deserialize;
use std::{io, time::Duration};
use url::Url;

/// How long a registry or a credential helper may be silent.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

const MANIFEST_TYPES: &str = "application/vnd.oci.image.manifest.v1+json, \
    application/vnd.oci.image.index.v1+json, \
    application/vnd.docker.distribution.manifest.v2+json, \
    application/vnd.docker.distribution.manifest.list.v2+json";

/// An image in a registry.
pub(super) struct RemoteImage {
    repository: Repository,
    manifest: ImageManifest,
}

impl RemoteImage {
    /// Reads the manifest for this platform.
    pub async fn open(
        registry: &Registry,
        reference: &Reference,
        credentials: &PullCredentials,
    ) -> Result<RemoteImage, String> {
        let (found, advice) = credentials.find(&registry.host, IDLE_TIMEOUT).await;
        let repository = Repository {
            client: http::client()?,
            registry: registry.url(),
            name: reference.repository().to_owned(),
            credentials: found.unwrap_or_default(),
            authorization: Mutex::default(),
        };
        let manifest = repository.own_manifest(reference).await;
        Ok(RemoteImage {
            manifest: manifest.map_err(|error| format!("{error}{advice}"))?,
            repository,
        })
    }

    pub async fn config(&self) -> io::Result<Vec<u8>> {
        collect(self.blob(self.manifest.config(), MAX_JSON_BYTES).await?).await
    }

    pub async fn layer(&self, index: usize) -> io::Result<Blob> {
        let layer = self.manifest.layers().get(index);
        let layer = layer.ok_or_else(|| io::Error::other("the manifest does not list it"))?;
        self.blob(layer, LAYER_LIMITS.bytes).await
    }

    async fn blob(&self, descriptor: &Descriptor, limit: u64) -> io::Result<Blob> {
        let digest = descriptor.digest().to_string();
        self.repository.get("blobs", digest, limit).await
    }
}

struct Repository {
    /// It drops the authorization when it follows a redirect to another server.
    client: &'static reqwest::Client,
    registry: String,
    name: String,
    credentials: DockerCredentials,
    /// The answer to the registry's last challenge.
    authorization: Mutex<Option<Authorization>>,
}

#[derive(Clone)]
enum Authorization {
    Password,
    Token(String),
}

#[derive(Deserialize)]
struct TokenResponse {
    token: Option<String>,
    access_token: Option<String>,
}

#[derive(Deserialize)]
struct ErrorResponse {
    errors: Vec<RegistryError>,
}

#[derive(Deserialize)]
struct RegistryError {
    message: String,
}

impl Repository {
    async fn own_manifest(&self, reference: &Reference) -> io::Result<ImageManifest> {
        let read =
            |name| async { collect(self.get("manifests", name, MAX_JSON_BYTES).await?).await };
        let name = reference.digest().or(reference.tag()).unwrap_or("latest");
        let mut json = read(name.to_owned()).await?;
        if let Ok(index) = serde_json::from_slice(&json) {
            json = read(own_platform(&index)?).await?;
        }
        serde_json::from_slice(&json).map_err(|error| {
            io::Error::other(format!(
                "expected an OCI or Docker schema 2 manifest: {error}"
            ))
        })
    }

    /// Requests a manifest or a blob by its tag or digest. A token may expire during a pull, so any
    /// request can be challenged.
    async fn get(&self, kind: &str, name: String, limit: u64) -> io::Result<Blob> {
        let url = format!("{}/v2/{}/{kind}/{name}", self.registry, self.name);
        let digest = name.contains(':').then(|| Digest::try_from(name));
        let digest = digest.transpose().map_err(io::Error::other)?;
        let url = Url::parse(&url).map_err(io::Error::other)?;
        let request = || {
            let request = self
                .client
                .get(url.clone())
                .header(header::ACCEPT, MANIFEST_TYPES);
            match self.authorization.lock().clone() {
                Some(Authorization::Password) => self.with_password(request),
                Some(Authorization::Token(token)) => request.bearer_auth(token),
                None => request,
            }
        };
        let mut response = send(request()).await?;
        // The target of a redirect has no say in where the credentials go.
        if response.status() == StatusCode::UNAUTHORIZED && response.url().origin() == url.origin()
        {
            let answer = self.answer(response).await?;
            *self.authorization.lock() = Some(answer);
            response = send(request()).await?;
        }
        Ok(body(require_success(response).await?, limit, digest))
    }

    fn with_password(&self, request: RequestBuilder) -> RequestBuilder {
        match non_empty(&self.credentials.username) {
            Some(user) => request.basic_auth(user, self.credentials.password.as_ref()),
            None => request,
        }
    }

    /// Answers the challenge in a response.
    async fn answer(&self, response: Response) -> io::Result<Authorization> {
        if let Some(token) = non_empty(&self.credentials.registrytoken) {
            return Ok(Authorization::Token(token.to_owned()));
        }
        let Some(realm) = bearer_parameter(&response, "realm") else {
            return Ok(Authorization::Password);
        };
        let is_safe = |it: &Url| ["https", response.url().scheme()].contains(&it.scheme());
        let url = Url::parse(&realm).ok().filter(is_safe);
        let mut url = url.ok_or_else(|| io::Error::other("its token server has no HTTPS URL"))?;
        let mut fields = vec![("scope", format!("repository:{}:pull", self.name))];
        fields.extend(bearer_parameter(&response, "service").map(|it| ("service", it)));
        let request = match non_empty(&self.credentials.identitytoken) {
            Some(token) => {
                let mut form = url::form_urlencoded::Serializer::new(String::new());
                form.extend_pairs(fields).extend_pairs([
                    ("grant_type", "refresh_token"),
                    ("refresh_token", token),
                    ("client_id", "tepui"),
                ]);
                let request = self.client.post(url).body(form.finish());
                request.header(header::CONTENT_TYPE, "application/x-www-form-urlencoded")
            }
            None => {
                url.query_pairs_mut().extend_pairs(fields);
                self.with_password(self.client.get(url))
            }
        };
        let response = require_success(send(request).await?).await?;
        let json = collect(body(response, MAX_JSON_BYTES, None)).await?;
        let parsed = serde_json::from_slice::<TokenResponse>(&json).ok();
        let token = parsed.and_then(|it| it.token.or(it.access_token));
        token
            .map(Authorization::Token)
            .ok_or_else(|| io::Error::other("its token server sent no token"))
    }
}

fn non_empty(text: &Option<String>) -> Option<&str> {
    text.as_deref().filter(|it| !it.is_empty())
}

fn bearer_parameter(response: &Response, name: &str) -> Option<String> {
    let headers = response.headers().get_all(header::WWW_AUTHENTICATE).iter();
    let challenges = headers.filter_map(|it| http_auth::parse_challenges(it.to_str().ok()?).ok());
    let bearer = challenges
        .flatten()
        .find(|it| it.scheme.eq_ignore_ascii_case("bearer"))?;
    let (_, value) = bearer
        .params
        .iter()
        .find(|it| it.0.eq_ignore_ascii_case(name))?;
    Some(value.to_unescaped())
}

/// Returns the digest of the variant that asks the least of the processor.
fn own_platform(index: &ImageIndex) -> io::Result<String> {
    let own = Arch::default();
    let entries = index
        .manifests()
        .iter()
        .filter_map(|it| Some((it.platform().as_ref()?, it)));
    let usable = entries.filter(|(it, _)| (it.os(), it.architecture()) == (&Os::Linux, &own));
    match usable.min_by_key(|(it, _)| it.variant().clone()) {
        Some((_, entry)) => Ok(entry.digest().to_string()),
        None => Err(io::Error::other(format!("it is not built for linux/{own}"))),
    }
}

async fn unless_idle<T>(step: impl Future<Output = reqwest::Result<T>>) -> io::Result<T> {
    match tokio::time::timeout(IDLE_TIMEOUT, step).await {
        Ok(result) => result.map_err(|it| io::Error::other(http::error_message(it))),
        Err(_) => Err(io::Error::other(format!(
            "no progress for {IDLE_TIMEOUT:?}"
        ))),
    }
}

async fn send(request: RequestBuilder) -> io::Result<Response> {
    unless_idle(request.send()).await
}

async fn require_success(response: Response) -> io::Result<Response> {
    let (status, server) = (response.status(), response.url().origin());
    if status.is_success() {
        return Ok(response);
    }
    let mut message = format!("{} responded with {status}", server.ascii_serialization());
    let json = collect(body(response, MAX_JSON_BYTES, None)).await;
    let parsed = serde_json::from_slice::<ErrorResponse>(&json.unwrap_or_default());
    if let Some(error) = parsed.iter().flat_map(|it| &it.errors).next() {
        message += &format!(": {:.300}", error.message);
    }
    if [StatusCode::UNAUTHORIZED, StatusCode::FORBIDDEN].contains(&status) {
        message += "; check the image's name and the credentials";
    }
    Err(io::Error::other(message))
}

/// The stream ends with an error if the content exceeds `limit` or does not match `digest`.
fn body(response: Response, limit: u64, digest: Option<Digest>) -> Blob {
    let start = (response, Context::new(&SHA256), limit, digest);
    let chunks = stream::try_unfold(
        start,
        move |(mut response, mut hash, left, digest)| async move {
            let Some(chunk) = unless_idle(response.chunk()).await? else {
                return if digest.is_none_or(|it| it == hash.finish().into()) {
                    Ok(None)
                } else {
                    Err(io::Error::other("the response does not match its digest"))
                };
            };
            let exceeded = || io::Error::other(format!("the response exceeds {limit} bytes"));
            let left = left.checked_sub(chunk.len() as u64).ok_or_else(exceeded)?;
            hash.update(&chunk);
            Ok(Some((chunk, (response, hash, left, digest))))
        },
    );
    chunks.boxed()
}

async fn collect(blob: Blob) -> io::Result<Vec<u8>> {
    blob.map_ok(Vec::from).try_concat().await
}
