//! The HTTP client for master and agent endpoints.

use crate::{
    error::{Error, Result},
    json::{list, text},
};
use reqwest::{Method, RequestBuilder, Response, StatusCode, Url};
use serde_json::Value;
use std::{
    fmt,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};
use tepui_tls::Client as Tls;

/// Default timeout of a whole request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// A master that sends nothing for this long is considered stalled or partitioned, and the next one
/// is tried. It is longer than an election, during which followers hold the request.
const DEFAULT_READ_TIMEOUT: Duration = Duration::from_secs(8);

/// Request header: the number of seconds for which a master without a leader should wait for one.
const WAIT_HEADER: &str = "tepui-wait";
const ELECTION_WAIT_SECONDS: &str = "5";
/// Response header: the master has no leader and responded from its last known state.
const STALE_HEADER: &str = "tepui-stale";
/// Response header of the gateway. It is `forwarded` if the response is the scheduler's.
const GATEWAY_HEADER: &str = "tepui-gateway";

/// Response header: the `host:port` of every master, separated by commas.
const MASTERS_HEADER: &str = "tepui-masters";
const MAX_LEARNED_MASTERS: usize = 16;

type MastersListener = Arc<dyn Fn(&[String]) + Send + Sync + std::panic::RefUnwindSafe>;

/// A client for the cluster's HTTP endpoints. It follows a follower's redirect to the leader, and
/// when no configured master responds, it tries those that a cluster of `tepui init` named last.
#[derive(Clone)]
pub struct Api {
    http: reqwest::Client,
    read_timeout: Duration,
    /// Kept to build the client again for another timeout.
    tls: Option<Tls>,
    scheme: &'static str,
    masters: Vec<String>,
    /// The masters that the last response named. Clones share them.
    learned: Arc<Mutex<Vec<String>>>,
    listener: Option<MastersListener>,
    /// Index of the master that responded last. It is tried first, so that not every request has to
    /// wait for an unreachable master.
    preferred_index: Arc<AtomicUsize>,
    credentials: Option<BasicCredentials>,
    /// Precedes the path of every request. Empty unless set by [`Api::service`].
    path_prefix: String,
}

#[derive(Clone)]
struct BasicCredentials {
    principal: String,
    secret: String,
}

impl fmt::Debug for Api {
    /// Omits the secret, which must not appear in logs.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Api")
            .field("masters", &self.masters)
            .finish_non_exhaustive()
    }
}

impl Api {
    /// Creates a client for the masters at `host:port`. Any one master of the cluster is
    /// sufficient.
    ///
    /// # Errors
    /// The HTTP client cannot be initialized.
    pub fn new<M: Into<String>>(masters: impl IntoIterator<Item = M>) -> Result<Self> {
        tepui_tls::install_crypto();
        Ok(Self {
            // Skip the system's root certificates: a minimal host may have none.
            http: client_builder(DEFAULT_READ_TIMEOUT)
                .tls_certs_only([])
                .build()?,
            read_timeout: DEFAULT_READ_TIMEOUT,
            tls: None,
            scheme: "http",
            masters: masters.into_iter().map(Into::into).collect(),
            learned: Arc::default(),
            listener: None,
            preferred_index: Arc::default(),
            credentials: None,
            path_prefix: String::new(),
        })
    }

    /// Sets the read timeout (default: 8 s), for servers that are slower to respond than masters.
    ///
    /// # Errors
    /// The HTTP client cannot be initialized.
    pub fn read_timeout(mut self, timeout: Duration) -> Result<Self> {
        self.read_timeout = timeout;
        if let Some(tls) = self.tls.take() {
            return self.tls(&tls);
        }
        self.http = client_builder(timeout).tls_certs_only([]).build()?;
        Ok(self)
    }

    /// Returns a copy of the client that tries `master` (`host:port`) first.
    pub fn first(&self, master: String) -> Self {
        let mut api = self.clone();
        api.masters.retain(|it| *it != master);
        api.masters.insert(0, master);
        api.preferred_index = Arc::default();
        api
    }

    /// Calls `listener` with the cluster's masters when it first learns them, and when they change.
    pub fn on_masters(
        mut self,
        listener: impl Fn(&[String]) + Send + Sync + std::panic::RefUnwindSafe + 'static,
    ) -> Self {
        self.listener = Some(Arc::new(listener));
        self
    }

    /// Returns the configured masters, followed by those that were learned.
    fn candidates(&self) -> Vec<String> {
        let learned = self.learned.lock().unwrap_or_else(PoisonError::into_inner);
        let others = learned.iter().filter(|it| !self.masters.contains(it));
        self.masters.iter().chain(others).cloned().collect()
    }

    fn learn_masters(&self, response: &Response) {
        // A scheduler behind the gateway must not choose where the credentials go.
        let header = response.headers().get(MASTERS_HEADER);
        let header = header.filter(|_| self.path_prefix.is_empty());
        let Some(Ok(header)) = header.map(|it| it.to_str()) else {
            return;
        };
        let named = header
            .split(',')
            .filter(|it| self.url(it, "/", &[]).is_ok());
        let named = Vec::from_iter(named.take(MAX_LEARNED_MASTERS).map(str::to_owned));
        let mut learned = self.learned.lock().unwrap_or_else(PoisonError::into_inner);
        if *learned != named && !named.is_empty() {
            *learned = named;
            self.listener.iter().for_each(|it| it(&learned));
        }
    }

    /// Returns a client for the scheduler with the framework name `name`, through the masters'
    /// gateway: a request for `/PATH` goes to `/service/NAME/PATH`. It follows no redirect.
    pub fn service(&self, name: &str) -> Self {
        let name: String = url::form_urlencoded::byte_serialize(name.as_bytes()).collect();
        Self {
            path_prefix: format!("/service/{}", name.replace('+', "%20")),
            ..self.clone()
        }
    }

    /// Enables TLS for connections to masters and agents.
    ///
    /// # Errors
    /// A certificate or key file cannot be loaded.
    pub fn tls(mut self, tls: &Tls) -> Result<Self> {
        let settings = tls.settings(&["http/1.1"])?;
        self.http = client_builder(self.read_timeout)
            .tls_backend_preconfigured(settings)
            .build()?;
        self.tls = Some(tls.clone());
        self.scheme = "https";
        Ok(self)
    }

    /// Sets the credentials for masters and agents that require authentication.
    pub fn credentials(mut self, principal: &str, secret: &str) -> Self {
        self.credentials = Some(BasicCredentials {
            principal: principal.to_owned(),
            secret: secret.to_owned(),
        });
        self
    }

    /// Sends a request, with HTTP Basic authentication if credentials are set.
    async fn send(&self, request: RequestBuilder) -> reqwest::Result<Response> {
        let request = match &self.credentials {
            Some(credentials) => {
                request.basic_auth(&credentials.principal, Some(&credentials.secret))
            }
            None => request,
        };
        request.send().await
    }

    /// Converts a 401 response into an error that names `host`.
    async fn check_authenticated(&self, response: Response, host: String) -> Result<Response> {
        if response.status() != StatusCode::UNAUTHORIZED {
            return Ok(response);
        }
        match &self.credentials {
            None => Err(Error::NoAccount(host)),
            Some(credentials) => Err(Error::WrongAccount {
                host,
                principal: credentials.principal.clone(),
                said: error_body(response).await,
            }),
        }
    }

    /// Sends a GET request to a master endpoint and returns the JSON response.
    pub async fn master(&self, path: &str, query: &[(&str, &str)]) -> Result<Value> {
        let response = self
            .send_to_masters(|master| Ok(self.http.get(self.url(master, path, query)?)))
            .await;
        parse_json_response(response?, path).await
    }

    /// Returns the cluster membership, as reported by the first master that knows a leader. If none
    /// does, returns the view of a master without a leader: a removed or partitioned master still
    /// responds.
    pub async fn members(&self) -> Result<Value> {
        let path = "/tepui/v1/masters";
        let mut leaderless = None;
        for master in &self.masters {
            let single_master = Api {
                masters: vec![master.clone()],
                learned: Arc::default(),
                preferred_index: Arc::default(),
                ..self.clone()
            };
            match single_master.master(path, &[]).await {
                Ok(response) if !response["leader"].is_null() => return Ok(response),
                Ok(response) => drop(leaderless.get_or_insert(response)),
                Err(_) => {}
            }
        }
        match leaderless {
            Some(response) => Ok(response),
            None => self.master(path, &[]).await,
        }
    }

    /// Tries the masters in turn until one responds, either itself or by a redirect to the leader.
    /// During an election, masters hold the request until a leader is elected.
    async fn send_to_masters(
        &self,
        request: impl Fn(&str) -> Result<RequestBuilder>,
    ) -> Result<Response> {
        let mut connection_error: Option<reqwest::Error> = None;
        // A reason given by a running master is more informative than a connection error from
        // another.
        let mut unavailable_reason = None;
        let mut stale_response = None;
        let candidates = self.candidates();
        let first = (self.preferred_index.load(Relaxed)).min(candidates.len().saturating_sub(1));
        let masters = candidates.iter().enumerate();
        for (index, master) in masters.clone().skip(first).chain(masters.take(first)) {
            let build_request = |host: &str| {
                Ok::<_, Error>(request(host)?.header(WAIT_HEADER, ELECTION_WAIT_SECONDS))
            };
            let mut response = self.send(build_request(master)?).await;
            let redirected_to = response.as_ref().ok().and_then(redirect_target);
            // A scheduler behind the gateway must not choose where the credentials go.
            let redirected_to = redirected_to.filter(|_| self.path_prefix.is_empty());
            let host = redirected_to.as_deref().unwrap_or(master);
            if redirected_to.is_some() {
                response = self.send(build_request(host)?).await;
            }
            match response {
                Ok(response) if response.status().is_redirection() => {
                    unavailable_reason.get_or_insert(format!("{host}: leader change in progress"));
                }
                // Keep the stale response as a fallback: another master may know the leader.
                Ok(response) if is_stale(&response) => {
                    stale_response.get_or_insert((response, format!("master {host}")));
                }
                Ok(response) if !lacks_leader(&response) => {
                    self.preferred_index.store(index, Relaxed);
                    self.learn_masters(&response);
                    return self
                        .check_authenticated(response, format!("master {host}"))
                        .await;
                }
                Ok(response) => {
                    let gateway = response.headers().get(GATEWAY_HEADER);
                    let is_from_scheduler = gateway.is_some_and(|it| it == "forwarded");
                    let body = error_body(response).await;
                    unavailable_reason.get_or_insert(format!("{host}: {body}"));
                    // Every master would deliver the request to the same scheduler again.
                    if is_from_scheduler {
                        break;
                    }
                }
                Err(error) if tepui_tls::is_clear_text(&error) => {
                    return Err(Error::ClearText(host.to_owned()));
                }
                Err(error) => {
                    let may_be_delivered = !self.path_prefix.is_empty() && !error.is_connect();
                    // A rejected certificate is more informative than another master being down.
                    if !(connection_error.as_ref()).is_some_and(|it| tepui_tls::is_tls_failure(it))
                    {
                        connection_error = Some(error.without_url());
                    }
                    // A write to a scheduler, such as starting a run, must not take effect twice.
                    if may_be_delivered && !request(master)?.build()?.method().is_safe() {
                        break;
                    }
                }
            }
        }
        if let Some((response, host)) = stale_response {
            return self.check_authenticated(response, host).await;
        }
        Err(match unavailable_reason {
            Some(unavailable_reason) => Error::NoLeader(unavailable_reason),
            None => Error::Unreachable {
                masters: candidates.join(", "),
                source: connection_error,
            },
        })
    }

    /// Sends a GET request to the agent at `agent` (`host:port`) and returns the unparsed response.
    /// The request may take up to `timeout`.
    pub async fn agent(
        &self,
        agent: &str,
        path: &str,
        query: &[(&str, &str)],
        timeout: Duration,
    ) -> Result<Response> {
        let request = self
            .http
            .get(self.url(agent, path, query)?)
            .timeout(timeout);
        let response = self.send(request).await?;
        self.check_authenticated(response, format!("agent {agent}"))
            .await
    }

    /// Sends a GET request to a master endpoint and returns the unparsed response, even with an
    /// error status. `media_type` is sent as `Accept`. The request may take up to `timeout`.
    pub async fn read(
        &self,
        path: &str,
        query: &[(&str, &str)],
        media_type: &str,
        timeout: Duration,
    ) -> Result<Response> {
        let request = |master: &str| {
            let request = self.http.get(self.url(master, path, query)?);
            Ok(request.header("accept", media_type).timeout(timeout))
        };
        self.send_to_masters(request).await
    }

    /// Opens a streaming GET request to a master. The stream may last up to 24 hours.
    pub async fn stream(&self, path: &str) -> Result<Response> {
        self.open_stream(path, |url| self.http.get(url)).await
    }

    /// Like [`Api::stream`], but sends a POST request with `body`. The request must change nothing,
    /// because several masters may get it.
    pub async fn stream_with_body(&self, path: &str, body: &str) -> Result<Response> {
        self.open_stream(path, |url| self.http.post(url).body(body.to_owned()))
            .await
    }

    async fn open_stream(
        &self,
        path: &str,
        request: impl Fn(Url) -> RequestBuilder,
    ) -> Result<Response> {
        let day = Duration::from_secs(24 * 3600);
        let response = self
            .send_to_masters(|master| Ok(request(self.url(master, path, &[])?).timeout(day)))
            .await?;
        error_for_status(response).await
    }

    /// Performs a WebSocket handshake with a master and returns the connection, for a WebSocket
    /// library to take over. `key` is the value of `Sec-WebSocket-Key`.
    ///
    /// # Errors
    /// [`Error::Refused`], with the response body, if the status is not 101.
    pub async fn websocket(&self, path: &str, key: &str) -> Result<reqwest::Upgraded> {
        let request = |master: &str| {
            let request = self.http.get(self.url(master, path, &[])?);
            Ok(request
                .header("connection", "upgrade")
                .header("upgrade", "websocket")
                .header("sec-websocket-version", "13")
                .header("sec-websocket-key", key))
        };
        self.switch_protocols(request).await
    }

    /// Asks the leading master to upgrade a connection to `protocol`, and returns the connection.
    ///
    /// # Errors
    /// [`Error::Refused`], with the response body, if the status is not 101.
    pub async fn upgrade(
        &self,
        path: &str,
        query: &[(&str, &str)],
        protocol: &str,
    ) -> Result<reqwest::Upgraded> {
        let request = |master: &str| {
            let request = self.http.get(self.url(master, path, query)?);
            Ok(request
                .header("connection", "upgrade")
                .header("upgrade", protocol))
        };
        self.switch_protocols(request).await
    }

    async fn switch_protocols(
        &self,
        request: impl Fn(&str) -> Result<RequestBuilder>,
    ) -> Result<reqwest::Upgraded> {
        let response = self.send_to_masters(request).await?;
        match response.status() {
            StatusCode::SWITCHING_PROTOCOLS => Ok(response.upgrade().await?),
            status => Err(Error::Refused {
                status,
                said: error_body(response).await,
            }),
        }
    }

    /// Posts a JSON body to a master and returns the body of the successful response.
    pub async fn post(&self, path: &str, body: &Value) -> Result<String> {
        let request = |master: &str| {
            let request = self.http.post(self.url(master, path, &[])?);
            Ok(request
                .header("content-type", "application/json")
                .header("accept", "application/json")
                .body(body.to_string()))
        };
        let response = error_for_status(self.send_to_masters(request).await?).await?;
        Ok(response.text().await?)
    }

    /// Sends a request with any method, and with a JSON body unless `body` is null. Returns null
    /// for an empty response. Also works for schedulers with a Marathon-style API.
    ///
    /// # Errors
    /// [`Error::Refused`], with the response body, if the status is not 2xx.
    pub async fn request(
        &self,
        method: &str,
        path: &str,
        query: &[(&str, &str)],
        body: &Value,
    ) -> Result<Value> {
        let method = Method::from_bytes(method.as_bytes()).unwrap_or(Method::GET);
        let request = |host: &str| {
            let url = self.url(host, path, query)?;
            let request = self.http.request(method.clone(), url);
            let request = request.header("accept", "application/json");
            Ok(match body {
                Value::Null => request,
                body => request
                    .header("content-type", "application/json")
                    .body(body.to_string()),
            })
        };
        let response = error_for_status(self.send_to_masters(request).await?).await?;
        let response = response.bytes().await?;
        if response.is_empty() {
            return Ok(Value::Null);
        }
        serde_json::from_slice(&response).map_err(|source| Error::NotJson {
            path: path.to_owned(),
            source,
        })
    }

    /// Sends a PUT request whose body is arbitrary bytes.
    ///
    /// # Errors
    /// [`Error::Refused`], with the response body, if the status is not 2xx.
    pub async fn put_bytes(&self, path: &str, body: &[u8]) -> Result<()> {
        let request = |host: &str| {
            let request = self.http.put(self.url(host, path, &[])?);
            let request = request.header("content-type", "application/octet-stream");
            Ok(request.body(body.to_vec()))
        };
        error_for_status(self.send_to_masters(request).await?).await?;
        Ok(())
    }

    /// Sends a v1 operator API call, such as `DRAIN_AGENT`, to `/api/v1`. `body` holds the call's
    /// arguments, or is null. Returns null for an empty response.
    pub async fn call(&self, call_type: &str, body: Value) -> Result<Value> {
        let mut call = serde_json::json!({ "type": call_type });
        if !body.is_null() {
            call[call_type.to_ascii_lowercase()] = body;
        }
        let (path, response) = ("/api/v1", self.post("/api/v1", &call).await?);
        if response.is_empty() {
            return Ok(Value::Null);
        }
        serde_json::from_str(&response).map_err(|source| Error::NotJson {
            path: path.to_owned(),
            source,
        })
    }

    /// Returns all tasks that the master knows, newest first.
    pub async fn tasks(&self) -> Result<Vec<Value>> {
        let response = self.master("/tasks", &[("limit", "1000000")]).await?;
        list(response, "tasks")
    }

    fn url(&self, address: &str, path: &str, query: &[(&str, &str)]) -> Result<Url> {
        let prefix = &self.path_prefix;
        let url = Url::parse(&format!("{}://{address}{prefix}{path}", self.scheme));
        let mut url = url.map_err(|source| Error::InvalidAddress {
            address: address.to_owned(),
            source,
        })?;
        // Parsing resolves `..`, which would turn a scheduler's path into one of the master.
        if !prefix.is_empty() && !url.path().starts_with(&format!("{prefix}/")) {
            return Err(Error::InvalidPath(format!("{prefix}{path}")));
        }
        if !query.is_empty() {
            url.query_pairs_mut().extend_pairs(query);
        }
        Ok(url)
    }

    /// Returns the address of an agent as `host:port`.
    pub async fn agent_address(&self, agent_id: &str) -> Result<String> {
        let agents = list(self.master("/slaves", &[]).await?, "slaves")?;
        let agent = agents
            .iter()
            .find(|agent| agent["id"] == agent_id)
            .ok_or_else(|| Error::NotRegistered(agent_id.to_owned()))?;
        text(agent, "pid")
            .split_once('@')
            .map(|(_, address)| address.to_owned())
            .ok_or_else(|| Error::NoAddress(agent_id.to_owned()))
    }
}

/// Returns a client builder with the settings common to all connections.
fn client_builder(timeout: Duration) -> reqwest::ClientBuilder {
    reqwest::Client::builder()
        .connect_timeout(Duration::from_secs(5))
        .read_timeout(timeout)
        .timeout(REQUEST_TIMEOUT)
        .tcp_nodelay(true)
        // Ignore proxy settings: they are meant for internet access, and a proxy must not see the
        // credentials.
        .no_proxy()
        .redirect(reqwest::redirect::Policy::none())
}

/// Returns whether the response is stale: the master has no leader and served its last known state.
pub fn is_stale(response: &Response) -> bool {
    response.headers().contains_key(STALE_HEADER)
}

/// Returns the trimmed body of an error response.
async fn error_body(response: Response) -> String {
    match response.text().await {
        Ok(text) => text.trim().to_owned(),
        Err(error) => format!("cannot read the response body: {error}"),
    }
}

/// Returns the response if its status is 2xx.
///
/// # Errors
/// [`Error::Refused`], with the response body, for any other status.
pub async fn error_for_status(response: Response) -> Result<Response> {
    let status = response.status();
    if status.is_success() {
        Ok(response)
    } else {
        Err(Error::Refused {
            status,
            said: error_body(response).await,
        })
    }
}

/// Returns the `host:port` of a redirect's `Location` header.
fn redirect_target(response: &Response) -> Option<String> {
    if !response.status().is_redirection() {
        return None;
    }
    let location = response.headers().get("location")?.to_str().ok()?;
    let (_, rest) = location.split_once("//")?;
    let authority = rest.split('/').next()?;
    (!authority.is_empty() && !authority.contains('@')).then(|| authority.to_owned())
}

async fn parse_json_response(response: Response, path: &str) -> Result<Value> {
    let (status, path) = (response.status(), path.to_owned());
    if status != StatusCode::OK {
        let message = error_body(response).await;
        return Err(Error::Unanswered {
            path,
            status,
            said: message,
        });
    }
    let body = response.bytes().await?;
    serde_json::from_slice(&body).map_err(|source| Error::NotJson { path, source })
}

/// Returns whether another master may serve the request. One that is only busy says when to return.
fn lacks_leader(response: &Response) -> bool {
    response.status() == StatusCode::SERVICE_UNAVAILABLE
        && !response
            .headers()
            .contains_key(reqwest::header::RETRY_AFTER)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{
        io::{Read, Write},
        net::TcpListener,
        thread::{self, JoinHandle},
    };

    /// Starts a server that serves one request. Returns its address and a thread that yields the
    /// request.
    fn serve_once(response: String) -> (String, JoinHandle<String>) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let server = thread::spawn(move || {
            let (mut socket, _) = listener.accept().unwrap();
            let (mut request, mut bytes) = (Vec::new(), [0; 4096]);
            while !request.ends_with(b"\r\n\r\n") {
                let read = socket.read(&mut bytes).unwrap();
                assert!(read > 0, "the request is truncated");
                request.extend_from_slice(&bytes[..read]);
            }
            let close = "\r\nconnection: close\r\n";
            socket
                .write_all(response.replacen("\r\n", close, 1).as_bytes())
                .unwrap();
            String::from_utf8(request).unwrap()
        });
        (address, server)
    }

    #[tokio::test]
    async fn redirect_to_leader_is_followed_with_credentials() {
        let (leader, request) = serve_once("HTTP/1.1 200 OK\r\n\r\n{\"tasks\":[{}]}".into());
        let redirect = format!("HTTP/1.1 307 Moved\r\nlocation: //{leader}/tasks\r\n\r\n");
        let (follower, _) = serve_once(redirect);
        let api = Api::new([follower]).unwrap().credentials("me", "secret");
        assert_eq!(api.tasks().await.unwrap().len(), 1);
        let request = request.join().unwrap().to_ascii_lowercase();
        assert!(request.contains("authorization: basic "), "{request}");
        assert!(!format!("{api:?}").contains("secret"));
    }

    #[tokio::test]
    async fn a_client_outlasts_the_masters_that_it_was_given() {
        let (new, _) = serve_once("HTTP/1.1 200 OK\r\n\r\n{\"tasks\":[{}]}".into());
        let naming = format!("HTTP/1.1 200 OK\r\ntepui-masters: {new}\r\n\r\n{{\"tasks\":[]}}");
        let (old, server) = serve_once(naming);
        let api = Api::new([old]).unwrap();
        assert!(api.clone().tasks().await.unwrap().is_empty());
        server.join().unwrap();
        assert_eq!(api.tasks().await.unwrap().len(), 1);
    }

    #[tokio::test]
    async fn service_requests_stay_below_their_prefix() {
        let redirect = "HTTP/1.1 307 Moved\r\nlocation: //127.0.0.1:1/\r\n\r\n";
        let (master, request) = serve_once(redirect.into());
        let api = Api::new([&master]).unwrap().service("a b/c+");
        for path in ["/v2/apps/../../../../teardown", "/%2e%2E/other/v2/apps"] {
            let error = api.master(path, &[]).await.unwrap_err();
            assert!(matches!(error, Error::InvalidPath(_)), "{error}");
        }
        // Following the redirect would end in a connection error.
        let error = api.master("/v2/apps", &[]).await.unwrap_err();
        assert!(matches!(error, Error::NoLeader(_)), "{error}");
        let request = request.join().unwrap();
        assert!(request.starts_with("GET /service/a%20b%2Fc%2B/v2/apps "));
    }

    #[tokio::test]
    async fn service_writes_are_repeated_only_if_they_were_not_delivered() {
        let unavailable = |it| format!("HTTP/1.1 503 No\r\ntepui-gateway: {it}\r\n\r\n");
        for (response, is_repeated) in [
            (unavailable("unavailable"), true),
            (unavailable("forwarded"), false),
            (String::new(), false),
        ] {
            let masters = [response.clone(), "HTTP/1.1 200 OK\r\n\r\n".into()];
            let api = Api::new(masters.map(|it| serve_once(it).0)).unwrap();
            let api = api.service("jobs");
            let result = api.request("DELETE", "/job", &[], &Value::Null).await;
            assert_eq!(result.is_ok(), is_repeated, "{response}");
        }
    }

    #[tokio::test]
    async fn authentication_error_names_the_server() {
        let start_rejecting_server =
            || serve_once("HTTP/1.1 401 Who\r\n\r\nwho are you?\n".into()).0;
        let master = start_rejecting_server();
        let api = Api::new([&master]).unwrap();
        let error = api.tasks().await.unwrap_err();
        assert!(error.is_unauthorized());
        assert_eq!(
            error.to_string(),
            format!("master {master} requires authentication")
        );
        let api = api.credentials("me", "x");
        let result = api
            .agent(&start_rejecting_server(), "/flags", &[], REQUEST_TIMEOUT)
            .await;
        let error = result.unwrap_err().to_string();
        assert!(error.ends_with("\"me\" (who are you?)"), "{error}");
    }

    #[tokio::test]
    async fn current_response_is_preferred_over_stale_one() {
        let start_stale_master =
            || serve_once("HTTP/1.1 200 OK\r\ntepui-stale: true\r\n\r\n{\"tasks\":[]}".into()).0;
        let (current_master, _) = serve_once("HTTP/1.1 200 OK\r\n\r\n{\"tasks\":[{}]}".into());
        let api = Api::new([start_stale_master(), current_master]).unwrap();
        assert_eq!(api.tasks().await.unwrap().len(), 1);
        let api = Api::new([start_stale_master(), "127.0.0.1:1".into()]).unwrap();
        let response = api
            .read("/tasks", &[], "*/*", REQUEST_TIMEOUT)
            .await
            .unwrap();
        assert!(is_stale(&response));
    }

    #[tokio::test]
    async fn a_busy_master_is_not_taken_for_one_without_a_leader() {
        let (busy, _) = serve_once("HTTP/1.1 503 No\r\nretry-after: 1\r\n\r\nno room\n".into());
        let error = Api::new([busy]).unwrap().tasks().await.unwrap_err();
        assert!(matches!(error, Error::Unanswered { .. }), "{error}");
    }

    #[tokio::test]
    async fn error_response_is_preferred_over_connection_error() {
        let (alive, _) = serve_once("HTTP/1.1 503 No\r\n\r\nan election\n".into());
        // Nothing listens on port 1.
        let api = Api::new([alive.as_str(), "127.0.0.1:1"]).unwrap();
        let error = api.tasks().await.unwrap_err().to_string();
        assert_eq!(error, format!("no leader elected: {alive}: an election"));
        let api = Api::new(["127.0.0.1:1"]).unwrap();
        let error = api.tasks().await.unwrap_err();
        assert!(matches!(
            error,
            Error::Unreachable {
                source: Some(_),
                ..
            }
        ));
    }
}
