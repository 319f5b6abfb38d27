//! Docker Engine API client that applies a timeout to every call.

use base64::{Engine as _, engine::general_purpose::URL_SAFE};
use bollard::{
    API_DEFAULT_VERSION, Docker,
    auth::DockerCredentials,
    errors::Error as BollardError,
    models::{ContainerInspectResponse, SystemInfoCgroupDriverEnum},
    query_parameters::StartContainerOptions,
};
use parking_lot::{Mutex, MutexGuard};
use reqwest::{Method, RequestBuilder, Response};
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::{
    future::Future,
    path::PathBuf,
    pin::pin,
    sync::Arc,
    time::{Duration, Instant},
};
use tepui_errors::chain;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::UnixStream,
    sync::OnceCell,
};

/// Bollard's own response timeout. The per-call timeouts are shorter; this one must not abort a
/// slow start.
const BOLLARD_TIMEOUT_SECONDS: u64 = 3600;
/// Maximum duration of a slow call while the engine still responds to pings.
const MAX_CALL_DURATION: Duration = Duration::from_secs(600);
/// How long [`EngineClient::answers`] waits.
const PING_TIMEOUT: Duration = Duration::from_secs(5);
/// A ping that takes longer than this shows that the engine was stalled or still starting.
const SLOW_PING: Duration = Duration::from_secs(2);
/// How long the effects of an outage may last after it was last seen.
const OUTAGE_SLACK: Duration = Duration::from_secs(5);
/// Maximum size of the response headers that precede a raw stream.
const MAX_RESPONSE_HEAD_BYTES: usize = 4 << 10;

/// Error from a Docker Engine API call.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum EngineError {
    /// The engine returned an error status.
    #[error("{message}")]
    Rejected { status: u16, message: String },
    /// The engine did not respond in time.
    #[error("Docker API call '{call}' timed out after {seconds} s")]
    TimedOut { call: &'static str, seconds: u64 },
    /// The connection failed or broke.
    #[error("{0}")]
    Unreachable(String),
}

impl EngineError {
    pub fn is_not_found(&self) -> bool {
        matches!(self, EngineError::Rejected { status: 404, .. })
    }

    /// Returns whether the engine may have executed the request, or may still execute it.
    pub fn is_outcome_unknown(&self) -> bool {
        !matches!(self, EngineError::Rejected { .. })
    }

    pub fn is_conflict(&self) -> bool {
        matches!(self, EngineError::Rejected { status: 409, .. })
    }
}

impl From<BollardError> for EngineError {
    fn from(error: BollardError) -> EngineError {
        match error {
            BollardError::DockerResponseServerError {
                status_code: status,
                message,
            } => EngineError::Rejected { status, message },
            other => EngineError::Unreachable(error_message(other)),
        }
    }
}

impl From<reqwest::Error> for EngineError {
    fn from(error: reqwest::Error) -> EngineError {
        EngineError::Unreachable(chain(&error))
    }
}

/// Sends a request, and turns an error status into [`EngineError::Rejected`].
pub(super) async fn send(request: RequestBuilder) -> Result<Response, EngineError> {
    let response = request.send().await?;
    let status = response.status();
    if status.is_success() {
        return Ok(response);
    }
    let body = response.bytes().await?;
    let message = serde_json::from_slice::<Value>(&body).ok();
    let message = message.and_then(|it| Some(it.get("message")?.as_str()?.to_owned()));
    Err(EngineError::Rejected {
        status: status.as_u16(),
        message: message.unwrap_or_else(|| String::from_utf8_lossy(&body).into_owned()),
    })
}

/// Parses the body of a response.
pub(super) fn parse_json<T: DeserializeOwned>(body: &str) -> Result<T, EngineError> {
    serde_json::from_str(body).map_err(|error| {
        EngineError::Unreachable(format!("invalid response from the Docker engine: {error}"))
    })
}

/// Returns the engine's or registry's error message without Bollard's wrapping.
pub(super) fn error_message(error: BollardError) -> String {
    match error {
        BollardError::DockerResponseServerError { message, .. } => message,
        BollardError::DockerStreamError { error } => error,
        // Include the error chain: the top-level message often omits the cause ("error trying to
        // connect").
        other => chain(&other),
    }
}

/// Settings of the engine that affect how containers are created.
#[derive(Clone)]
pub(crate) struct EngineSettings {
    /// The default log driver.
    pub log_driver: Option<String>,
    pub cgroup_driver: Option<SystemInfoCgroupDriverEnum>,
    /// Where the engine stores images and containers.
    pub data_root: Option<PathBuf>,
    /// Whether it has `userns-remap`, or runs without root.
    pub remaps_users: bool,
}

/// A negotiated API version, and what is known of the engine that runs with it.
#[derive(Clone)]
struct Connection {
    docker: Docker,
    settings: Arc<OnceCell<EngineSettings>>,
}

/// Docker Engine API client. It connects lazily, and every call opens its own socket.
#[derive(Clone)]
pub(crate) struct EngineClient {
    socket: PathBuf,
    timeout: Duration,
    connection: Arc<Mutex<Option<Connection>>>,
    http: Result<reqwest::Client, String>,
    /// When the engine was last seen to be down or stalled.
    last_outage: Arc<Mutex<Option<Instant>>>,
}

impl EngineClient {
    pub fn new(socket: PathBuf, timeout: Duration) -> EngineClient {
        tepui_tls::install_crypto();
        // Disable connection pooling: an idle connection may have died with the engine, and a
        // create request must not be sent twice.
        let http = reqwest::Client::builder()
            .pool_max_idle_per_host(0)
            .tls_certs_only([])
            .unix_socket(socket.clone());
        EngineClient {
            http: http.build().map_err(|error| chain(&error)),
            socket,
            timeout,
            connection: Arc::default(),
            last_outage: Arc::default(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Option<Connection>> {
        // No critical section of this lock can panic.
        self.connection.lock()
    }

    /// Returns the Bollard client, negotiating the API version on first use.
    pub async fn docker(&self) -> Result<Docker, EngineError> {
        Ok(self.connection().await?.docker)
    }

    async fn connection(&self) -> Result<Connection, EngineError> {
        let cached = self.lock().clone();
        if let Some(connection) = cached {
            return Ok(connection);
        }
        let path = self.socket.to_string_lossy();
        let docker =
            Docker::connect_with_unix(&path, BOLLARD_TIMEOUT_SECONDS, API_DEFAULT_VERSION)?;
        let negotiated = self.with_timeout("negotiate_version", docker.negotiate_version());
        let connection = Connection {
            docker: negotiated.await?,
            settings: Arc::default(),
        };
        *self.lock() = Some(connection.clone());
        Ok(connection)
    }

    /// Discards the negotiated API version and the engine's settings. A restarted engine may be a
    /// different release, or be configured differently.
    pub fn reset_api_version(&self) {
        *self.lock() = None;
    }

    async fn with_timeout<T, E: Into<EngineError>>(
        &self,
        call: &'static str,
        future: impl Future<Output = Result<T, E>>,
    ) -> Result<T, EngineError> {
        match tokio::time::timeout(self.timeout, future).await {
            Err(_) => Err(EngineError::TimedOut {
                call,
                seconds: self.timeout.as_secs(),
            }),
            Ok(response) => response.map_err(Into::into),
        }
    }

    /// Awaits a call that may legitimately be slow, such as unpacking an image for its first
    /// container on a slow disk. The timeout is extended up to [`MAX_CALL_DURATION`] while the
    /// engine responds to pings and the task is not killed.
    async fn with_extended_timeout<T>(
        &self,
        call: &'static str,
        is_killed: impl Fn() -> bool,
        future: impl Future<Output = T>,
    ) -> Result<T, EngineError> {
        let (mut future, started_at) = (pin!(future), Instant::now());
        loop {
            if let Ok(response) = tokio::time::timeout(self.timeout, &mut future).await {
                return Ok(response);
            }
            let should_give_up = is_killed() || started_at.elapsed() >= MAX_CALL_DURATION;
            if should_give_up || self.ping().await.is_err() {
                let seconds = started_at.elapsed().as_secs();
                return Err(EngineError::TimedOut { call, seconds });
            }
        }
    }

    /// Checks that the engine responds.
    pub async fn ping(&self) -> Result<(), EngineError> {
        self.call("ping", async |docker| docker.ping().await)
            .await?;
        Ok(())
    }

    /// Pings the engine with a short timeout, and remembers an outage.
    pub async fn answers(&self) -> bool {
        let started_at = Instant::now();
        let ping = tokio::time::timeout(PING_TIMEOUT, self.ping()).await;
        let answers = matches!(ping, Ok(Ok(())));
        if !answers || started_at.elapsed() > SLOW_PING {
            self.record_outage();
        }
        answers
    }

    /// Remembers that the engine is down now, or has broken a connection.
    pub fn record_outage(&self) {
        *self.last_outage.lock() = Some(Instant::now());
    }

    /// Returns whether the engine is down, or has been since shortly before `start`.
    pub async fn had_outage_since(&self, start: Instant) -> bool {
        self.answers().await;
        let last_outage = *self.last_outage.lock();
        last_outage.is_some_and(|it| it + OUTAGE_SLACK >= start)
    }

    /// Returns the engine's settings, cached until it restarts.
    pub async fn settings(&self) -> Result<EngineSettings, EngineError> {
        let query = async || {
            let info = self
                .call("info", async |docker| docker.info().await)
                .await?;
            let mut options = info.security_options.iter().flatten();
            let remaps_users =
                options.any(|option| matches!(option.as_str(), "name=userns" | "name=rootless"));
            Ok::<_, EngineError>(EngineSettings {
                remaps_users,
                log_driver: info.logging_driver,
                cgroup_driver: info.cgroup_driver,
                data_root: info.docker_root_dir.map(PathBuf::from),
            })
        };
        let settings = self.connection().await?.settings;
        settings.get_or_try_init(query).await.cloned()
    }

    /// Inspects a container.
    pub async fn inspect(&self, name: &str) -> Result<ContainerInspectResponse, EngineError> {
        parse_json(&self.inspect_json(name).await?)
    }

    /// Returns the engine's description of a container as it was sent. Bollard's struct has only
    /// the fields of the newest API version.
    pub async fn inspect_json(&self, name: &str) -> Result<String, EngineError> {
        self.get("inspect", &format!("containers/{name}/json"))
            .await
    }

    /// Returns the body of a GET request. `call` identifies it in errors.
    pub async fn get(&self, call: &'static str, path: &str) -> Result<String, EngineError> {
        let request = self.request(Method::GET, path, &[]).await?;
        let body = async { Ok::<_, EngineError>(send(request).await?.bytes().await?) };
        let body = self.with_timeout(call, body).await?;
        Ok(String::from_utf8_lossy(&body).into_owned())
    }

    /// Starts a GET request whose body may take long.
    pub async fn download(
        &self,
        path: &str,
        query: &[(&str, &str)],
    ) -> Result<Response, EngineError> {
        let request = self.request(Method::GET, path, query).await?;
        let response = self.with_extended_timeout("download", || false, send(request));
        response.await?
    }

    /// Sends a DELETE request. `call` identifies it in errors.
    pub async fn delete(&self, call: &'static str, path: &str) -> Result<(), EngineError> {
        let request = self.request(Method::DELETE, path, &[]).await?;
        self.with_timeout(call, send(request)).await.map(drop)
    }

    /// Builds a request that bypasses Bollard. Empty query parameters are omitted.
    async fn request(
        &self,
        method: Method,
        path: &str,
        query: &[(&str, &str)],
    ) -> Result<RequestBuilder, EngineError> {
        let minor = self.minor_version().await?;
        let http = self.http.as_ref();
        let http = http.map_err(|it| EngineError::Unreachable(it.clone()))?;
        let mut url = reqwest::Url::parse(&format!("http://localhost/v1.{minor}/{path}"))
            .map_err(|it| EngineError::Unreachable(it.to_string()))?;
        for (name, value) in query.iter().filter(|it| !it.1.is_empty()) {
            url.query_pairs_mut().append_pair(name, value);
        }
        Ok(http.request(method, url))
    }

    /// Builds the request that pulls an image. The engine reads credentials as base64url, and pulls
    /// anonymously if that fails; Bollard would send standard base64.
    pub async fn pull_request(
        &self,
        query: &[(&str, &str)],
        credentials: Option<DockerCredentials>,
    ) -> Result<RequestBuilder, EngineError> {
        let request = self.request(Method::POST, "images/create", query).await?;
        let Some(credentials) = credentials else {
            return Ok(request);
        };
        let json = serde_json::json!(credentials).to_string();
        Ok(request.header("X-Registry-Auth", URL_SAFE.encode(json)))
    }

    /// Posts `body` to an endpoint that turns the connection into a raw stream, and returns that.
    /// This bypasses Bollard, which guesses whether the stream is framed and so corrupts some
    /// terminal output.
    pub async fn hijack(
        &self,
        call: &'static str,
        path: &str,
        body: &str,
    ) -> Result<UnixStream, EngineError> {
        let request = format!(
            "POST /v1.{}/{path} HTTP/1.1\r\nHost: docker\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\
             Content-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
            self.minor_version().await?,
            body.len()
        );
        let exchange = async {
            let mut stream = UnixStream::connect(&self.socket).await?;
            stream.write_all(request.as_bytes()).await?;
            // Read one byte at a time, because the stream directly follows the headers.
            let mut head = Vec::new();
            while !head.ends_with(b"\r\n\r\n") && head.len() < MAX_RESPONSE_HEAD_BYTES {
                head.push(stream.read_u8().await?);
            }
            std::io::Result::Ok((stream, head))
        };
        let exchange = async {
            exchange
                .await
                .map_err(|it| EngineError::Unreachable(it.to_string()))
        };
        let (stream, head) = self.with_timeout(call, exchange).await?;
        let head = String::from_utf8_lossy(&head);
        let status_line = head.lines().next().unwrap_or_default();
        match status_line.split(' ').nth(1).and_then(|it| it.parse().ok()) {
            Some(101 | 200) => Ok(stream),
            status => Err(EngineError::Rejected {
                status: status.unwrap_or(0),
                message: format!("Docker API call '{call}' failed with {status_line}"),
            }),
        }
    }

    /// Starts a container.
    pub async fn start(&self, name: &str, is_killed: impl Fn() -> bool) -> Result<(), EngineError> {
        let docker = self.docker().await?;
        let start = docker.start_container(name, None::<StartContainerOptions>);
        self.with_extended_timeout("start", is_killed, start)
            .await??;
        Ok(())
    }

    /// Returns the minor number of the negotiated API version.
    pub async fn minor_version(&self) -> Result<usize, EngineError> {
        Ok(self.docker().await?.client_version().minor_version)
    }

    /// Creates a container. This bypasses Bollard, whose fixed request struct lacks some options of
    /// older and newer engines.
    pub async fn create(
        &self,
        name: &str,
        platform: &str,
        body: &Value,
        is_killed: impl Fn() -> bool,
    ) -> Result<(), EngineError> {
        let query = [("name", name), ("platform", platform)];
        let request = self.request(Method::POST, "containers/create", &query);
        let create = send(request.await?.json(body));
        self.with_extended_timeout("create", is_killed, create)
            .await??;
        Ok(())
    }

    /// Runs one API call with the timeout. `name` identifies the call in errors.
    pub async fn call<T>(
        &self,
        name: &'static str,
        call: impl AsyncFnOnce(&Docker) -> Result<T, BollardError>,
    ) -> Result<T, EngineError> {
        let docker = self.docker().await?;
        self.with_timeout(name, call(&docker)).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicUsize, Ordering};

    #[tokio::test]
    async fn api_version_is_renegotiated_after_reset() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let socket = dir.path().join("docker.sock");
        let listener = tokio::net::UnixListener::bind(&socket).expect("bind");
        let minor = Arc::new(AtomicUsize::new(41));
        let served_minor = minor.clone();
        let engine = tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let _ = stream.read(&mut [0; 4096]).await;
                let minor = served_minor.load(Ordering::Relaxed);
                let body = format!("{{\"ApiVersion\":\"1.{minor}\"}}");
                let head = "HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nConnection: close";
                let response = format!("{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len());
                let _ = stream.write_all(response.as_bytes()).await;
            }
        });
        let client = EngineClient::new(socket, Duration::from_secs(30));
        assert_eq!(client.minor_version().await, Ok(41));
        minor.store(44, Ordering::Relaxed);
        assert_eq!(client.minor_version().await, Ok(41));
        client.reset_api_version();
        assert_eq!(client.minor_version().await, Ok(44));
        engine.abort();
    }
}
