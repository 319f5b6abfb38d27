//! Reads of a master's and an agent's HTTP endpoints.

use crate::{
    error::{Error, Result},
    json::{list, text},
};
use reqwest::{Method, RequestBuilder, Response, StatusCode, Url};
use serde_json::Value;
use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};
use tepui_tls::Client as Tls;

/// How long an endpoint may take to answer.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// A master that says nothing for so long stands still or is cut off: another is asked. More than
/// an election takes, for which followers wait with us.
const DEFAULT_READ_TIMEOUT: Duration = Duration::from_secs(8);

/// Asks a master that knows of no leader to wait for one, so many seconds.
const WAIT_HEADER: &str = "tepui-wait";
const ELECTION_WAIT_SECONDS: &str = "5";
/// With an answer that a master without a leader gives out of what it has.
const STALE_HEADER: &str = "tepui-stale";

/// A client of the cluster's HTTP endpoints; follows a follower's redirect to the leader.
#[derive(Clone)]
pub struct Api {
    http: reqwest::Client,
    read_timeout: Duration,
    scheme: &'static str,
    masters: Vec<String>,
    /// Which of them has answered last: one that is away would be waited for each time.
    preferred_index: Arc<AtomicUsize>,
    credentials: Option<BasicCredentials>,
}

#[derive(Clone)]
struct BasicCredentials {
    principal: String,
    secret: String,
}

impl fmt::Debug for Api {
    /// Without the secret, which must not get into logs.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Api")
            .field("masters", &self.masters)
            .finish_non_exhaustive()
    }
}

impl Api {
    /// Of the masters at `host:port`; any one of the cluster will do.
    ///
    /// # Errors
    /// This machine cannot make connections.
    pub fn new<M: Into<String>>(masters: impl IntoIterator<Item = M>) -> Result<Self> {
        tepui_tls::install_crypto();
        Ok(Self {
            // A bare machine has no certificates that could be read.
            http: client_builder(DEFAULT_READ_TIMEOUT)
                .tls_certs_only([])
                .build()?,
            read_timeout: DEFAULT_READ_TIMEOUT,
            scheme: "http",
            masters: masters.into_iter().map(Into::into).collect(),
            preferred_index: Arc::default(),
            credentials: None,
        })
    }

    /// Waits longer for an answer to begin than masters take. Comes before [`Api::tls`].
    ///
    /// # Errors
    /// This machine cannot make connections.
    pub fn read_timeout(mut self, timeout: Duration) -> Result<Self> {
        self.read_timeout = timeout;
        self.http = client_builder(timeout).tls_certs_only([]).build()?;
        Ok(self)
    }

    /// The same, which asks this master first, at `host:port`.
    pub fn first(&self, master: String) -> Self {
        let mut api = self.clone();
        api.masters.retain(|it| *it != master);
        api.masters.insert(0, master);
        api.preferred_index = Arc::default();
        api
    }

    /// Speaks TLS, with agents as well.
    ///
    /// # Errors
    /// A file of certificates cannot be used.
    pub fn tls(mut self, tls: &Tls) -> Result<Self> {
        let settings = tls.settings(&["http/1.1"])?;
        self.http = client_builder(self.read_timeout)
            .tls_backend_preconfigured(settings)
            .build()?;
        self.scheme = "https";
        Ok(self)
    }

    /// Who we are, for masters and agents that ask for accounts.
    pub fn credentials(mut self, principal: &str, secret: &str) -> Self {
        self.credentials = Some(BasicCredentials {
            principal: principal.to_owned(),
            secret: secret.to_owned(),
        });
        self
    }

    /// Sends a request with the account, if there is one.
    async fn send(&self, request: RequestBuilder) -> reqwest::Result<Response> {
        let request = match &self.credentials {
            Some(credentials) => {
                request.basic_auth(&credentials.principal, Some(&credentials.secret))
            }
            None => request,
        };
        request.send().await
    }

    /// Turns a refusal of the account into an error.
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

    /// GET of a master's endpoint.
    pub async fn master(&self, path: &str, query: &[(&str, &str)]) -> Result<Value> {
        let response = self
            .send_to_masters(|master| Ok(self.http.get(self.url(master, path, query)?)))
            .await;
        parse_json_response(response?, path).await
    }

    /// The members as the leader sees them, or as somebody does who knows of none: a master that was
    /// removed or is cut off answers as well.
    pub async fn members(&self) -> Result<Value> {
        let path = "/tepui/v1/masters";
        let mut leaderless = None;
        for master in &self.masters {
            let single_master = Api {
                masters: vec![master.clone()],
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

    /// Asks the masters one after the other until one answers, itself or by sending us to the
    /// leader. During an election they wait for its end with us.
    async fn send_to_masters(
        &self,
        request: impl Fn(&str) -> Result<RequestBuilder>,
    ) -> Result<Response> {
        let mut connection_error = None;
        // What a living master says tells more than that others do not answer.
        let mut unavailable_reason = None;
        let mut stale_response = None;
        let first = self
            .preferred_index
            .load(Relaxed)
            .min(self.masters.len().saturating_sub(1));
        let masters = self.masters.iter().enumerate();
        for (index, master) in masters.clone().skip(first).chain(masters.take(first)) {
            let build_request = |host: &str| {
                Ok::<_, Error>(request(host)?.header(WAIT_HEADER, ELECTION_WAIT_SECONDS))
            };
            let mut response = self.send(build_request(master)?).await;
            let redirected_to = response.as_ref().ok().and_then(redirect_target);
            let host = redirected_to.as_deref().unwrap_or(master);
            if redirected_to.is_some() {
                response = self.send(build_request(host)?).await;
            }
            match response {
                Ok(response) if response.status().is_redirection() => {
                    unavailable_reason.get_or_insert(format!("{host}: leader change in progress"));
                }
                // Another one may know who leads.
                Ok(response) if is_stale(&response) => {
                    stale_response.get_or_insert((response, format!("master {host}")));
                }
                Ok(response) if response.status() != StatusCode::SERVICE_UNAVAILABLE => {
                    self.preferred_index.store(index, Relaxed);
                    return self
                        .check_authenticated(response, format!("master {host}"))
                        .await;
                }
                Ok(response) => {
                    let body = error_body(response).await;
                    unavailable_reason.get_or_insert(format!("{host}: {body}"));
                }
                Err(error) if tepui_tls::is_clear_text(&error) => {
                    return Err(Error::ClearText(host.to_owned()));
                }
                Err(error) => connection_error = Some(error.without_url()),
            }
        }
        if let Some((response, host)) = stale_response {
            return self.check_authenticated(response, host).await;
        }
        Err(match unavailable_reason {
            Some(unavailable_reason) => Error::NoLeader(unavailable_reason),
            None => Error::Unreachable {
                masters: self.masters.join(", "),
                source: connection_error,
            },
        })
    }

    /// GET of an agent's endpoint, whose answer is not JSON and may take as long as `patience`;
    /// `agent` is `host:port`.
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

    /// GET of a master's endpoint, whose answer is taken as it comes, whatever its status. It may take as
    /// long as `patience`; `kind` is the media type that is asked for.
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

    /// GET of what a master sends for as long as it takes.
    pub async fn stream(&self, path: &str) -> Result<Response> {
        let response = self
            .send_to_masters(|master| {
                let day = Duration::from_secs(24 * 3600);
                Ok(self.http.get(self.url(master, path, &[])?).timeout(day))
            })
            .await?;
        error_for_status(response).await
    }

    /// POST of a JSON body to a master; the answer's text on success.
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

    /// A request of any method, with a JSON body unless that is null; the answer is null where there is
    /// nothing to say. Not for masters alone: schedulers with an API like Marathon's are asked so, too.
    ///
    /// # Errors
    /// [`Error::Refused`] with what was said, when the answer is no success.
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

    /// One of the operators' calls of `/api/v1`, such as `DRAIN_AGENT`, with what belongs to it; the
    /// answer is null where there is nothing to say.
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

    /// All tasks that the master remembers, newest first.
    pub async fn tasks(&self) -> Result<Vec<Value>> {
        let response = self.master("/tasks", &[("limit", "1000000")]).await?;
        list(response, "tasks")
    }

    fn url(&self, address: &str, path: &str, query: &[(&str, &str)]) -> Result<Url> {
        let url = Url::parse(&format!("{}://{address}{path}", self.scheme));
        let mut url = url.map_err(|source| Error::InvalidAddress {
            address: address.to_owned(),
            source,
        })?;
        if !query.is_empty() {
            url.query_pairs_mut().extend_pairs(query);
        }
        Ok(url)
    }

    /// Where an agent listens, as `host:port`.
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

/// What every connection has in common.
fn client_builder(timeout: Duration) -> reqwest::ClientBuilder {
    reqwest::Client::builder()
        .connect_timeout(Duration::from_secs(5))
        .read_timeout(timeout)
        .timeout(REQUEST_TIMEOUT)
        .tcp_nodelay(true)
        // Proxies are for the way to the internet, and passwords are for masters.
        .no_proxy()
        .redirect(reqwest::redirect::Policy::none())
}

/// Whether an answer is what its master had when it last knew a leader.
pub fn is_stale(response: &Response) -> bool {
    response.headers().contains_key(STALE_HEADER)
}

/// What an answer says that is no success.
async fn error_body(response: Response) -> String {
    match response.text().await {
        Ok(text) => text.trim().to_owned(),
        Err(error) => format!("cannot read the response body: {error}"),
    }
}

/// The answer to what was taken, or the master's reason.
///
/// # Errors
/// The answer is no success.
pub async fn error_for_status(response: Response) -> Result<Response> {
    let status = response.status();
    match status.is_success() {
        true => Ok(response),
        false => Err(Error::Refused {
            status,
            said: error_body(response).await,
        }),
    }
}

/// The `host:port` that a redirect names.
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

#[cfg(test)]
mod tests {
    use super::*;
    use std::{
        io::{Read, Write},
        net::TcpListener,
        thread::{self, JoinHandle},
    };

    /// A server that answers one request, and what it was asked.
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
    async fn error_response_is_preferred_over_connection_error() {
        let (alive, _) = serve_once("HTTP/1.1 503 No\r\n\r\nan election\n".into());
        // Nobody listens on port 1.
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
