//! Reads of a master's and an agent's HTTP endpoints.

use crate::{
    json::{list, text},
    error::{Error, Result},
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
const PATIENCE: Duration = Duration::from_secs(30);

/// A master that says nothing for so long stands still or is cut off: another is asked. More than
/// an election takes, for which followers wait with us.
const SILENCE: Duration = Duration::from_secs(8);

/// Asks a master that knows of no leader to wait for one, so many seconds.
const WAIT: &str = "tepui-wait";
const ELECTION: &str = "5";
/// With an answer that a master without a leader gives out of what it has.
const STALE: &str = "tepui-stale";

/// A client of the cluster's HTTP endpoints; follows a follower's redirect to the leader.
#[derive(Clone)]
pub struct Api {
    http: reqwest::Client,
    silence: Duration,
    scheme: &'static str,
    masters: Vec<String>,
    /// Which of them has answered last: one that is away would be waited for each time.
    first: Arc<AtomicUsize>,
    account: Option<Account>,
}

#[derive(Clone)]
struct Account {
    principal: String,
    secret: String,
}

impl fmt::Debug for Api {
    /// Without the secret, which must not get into logs.
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.debug_struct("Api")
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
            http: client(SILENCE).tls_certs_only([]).build()?,
            silence: SILENCE,
            scheme: "http",
            masters: masters.into_iter().map(Into::into).collect(),
            first: Arc::default(),
            account: None,
        })
    }

    /// Waits longer for an answer to begin than masters take. Comes before [`Api::tls`].
    ///
    /// # Errors
    /// This machine cannot make connections.
    pub fn patient(mut self, silence: Duration) -> Result<Self> {
        self.silence = silence;
        self.http = client(silence).tls_certs_only([]).build()?;
        Ok(self)
    }

    /// The same, which asks this master first, at `host:port`.
    pub fn first(&self, master: String) -> Self {
        let mut api = self.clone();
        api.masters.retain(|it| *it != master);
        api.masters.insert(0, master);
        api.first = Arc::default();
        api
    }

    /// Speaks TLS, with agents as well.
    ///
    /// # Errors
    /// A file of certificates cannot be used.
    pub fn tls(mut self, tls: &Tls) -> Result<Self> {
        let settings = tls.settings(&["http/1.1"])?;
        self.http = client(self.silence)
            .tls_backend_preconfigured(settings)
            .build()?;
        self.scheme = "https";
        Ok(self)
    }

    /// Who we are, for masters and agents that ask for accounts.
    pub fn credentials(mut self, principal: &str, secret: &str) -> Self {
        self.account = Some(Account {
            principal: principal.to_owned(),
            secret: secret.to_owned(),
        });
        self
    }

    /// Sends a request with the account, if there is one.
    async fn send(&self, request: RequestBuilder) -> reqwest::Result<Response> {
        let request = match &self.account {
            Some(it) => request.basic_auth(&it.principal, Some(&it.secret)),
            None => request,
        };
        request.send().await
    }

    /// Turns a refusal of the account into an error.
    async fn admitted(&self, answer: Response, host: String) -> Result<Response> {
        if answer.status() != StatusCode::UNAUTHORIZED {
            return Ok(answer);
        }
        match &self.account {
            None => Err(Error::NoAccount(host)),
            Some(it) => Err(Error::WrongAccount {
                host,
                principal: it.principal.clone(),
                said: words(answer).await,
            }),
        }
    }

    /// GET of a master's endpoint.
    pub async fn master(&self, path: &str, query: &[(&str, &str)]) -> Result<Value> {
        let answer = self
            .ask_masters(|master| Ok(self.http.get(self.url(master, path, query)?)))
            .await;
        json(answer?, path).await
    }

    /// The members as the leader sees them, or as somebody does who knows of none: a master that was
    /// removed or is cut off answers as well.
    pub async fn members(&self) -> Result<Value> {
        let path = "/tepui/v1/masters";
        let mut leaderless = None;
        for master in &self.masters {
            let one = Api {
                masters: vec![master.clone()],
                first: Arc::default(),
                ..self.clone()
            };
            match one.master(path, &[]).await {
                Ok(answer) if !answer["leader"].is_null() => return Ok(answer),
                Ok(answer) => drop(leaderless.get_or_insert(answer)),
                Err(_) => {}
            }
        }
        match leaderless {
            Some(answer) => Ok(answer),
            None => self.master(path, &[]).await,
        }
    }

    /// Asks the masters one after the other until one answers, itself or by sending us to the
    /// leader. During an election they wait for its end with us.
    async fn ask_masters(
        &self,
        request: impl Fn(&str) -> Result<RequestBuilder>,
    ) -> Result<Response> {
        let mut problem = None;
        // What a living master says tells more than that others do not answer.
        let mut said = None;
        let mut past = None;
        let first = self
            .first
            .load(Relaxed)
            .min(self.masters.len().saturating_sub(1));
        let masters = self.masters.iter().enumerate();
        for (at, master) in masters.clone().skip(first).chain(masters.take(first)) {
            let ask = |host: &str| Ok::<_, Error>(request(host)?.header(WAIT, ELECTION));
            let mut answer = self.send(ask(master)?).await;
            let moved = answer.as_ref().ok().and_then(leader);
            let host = moved.as_deref().unwrap_or(master);
            if moved.is_some() {
                answer = self.send(ask(host)?).await;
            }
            match answer {
                Ok(answer) if answer.status().is_redirection() => {
                    said.get_or_insert(format!("{host}: leadership is changing"));
                }
                // Another one may know who leads.
                Ok(answer) if is_of_the_past(&answer) => {
                    past.get_or_insert((answer, format!("master {host}")));
                }
                Ok(answer) if answer.status() != StatusCode::SERVICE_UNAVAILABLE => {
                    self.first.store(at, Relaxed);
                    return self.admitted(answer, format!("master {host}")).await;
                }
                Ok(answer) => {
                    let text = words(answer).await;
                    said.get_or_insert(format!("{host}: {text}"));
                }
                Err(error) if tepui_tls::is_clear_text(&error) => {
                    return Err(Error::ClearText(host.to_owned()));
                }
                Err(error) => problem = Some(error.without_url()),
            }
        }
        if let Some((answer, host)) = past {
            return self.admitted(answer, host).await;
        }
        Err(match said {
            Some(said) => Error::NoLeader(said),
            None => Error::Unreachable {
                masters: self.masters.join(", "),
                source: problem,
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
        patience: Duration,
    ) -> Result<Response> {
        let request = self
            .http
            .get(self.url(agent, path, query)?)
            .timeout(patience);
        let answer = self.send(request).await?;
        self.admitted(answer, format!("agent {agent}")).await
    }

    /// GET of a master's endpoint, whose answer is taken as it comes, whatever its status. It may take as
    /// long as `patience`; `kind` is the media type that is asked for.
    pub async fn read(
        &self,
        path: &str,
        query: &[(&str, &str)],
        kind: &str,
        patience: Duration,
    ) -> Result<Response> {
        let request = |master: &str| {
            let request = self.http.get(self.url(master, path, query)?);
            Ok(request.header("accept", kind).timeout(patience))
        };
        self.ask_masters(request).await
    }

    /// GET of what a master sends for as long as it takes.
    pub async fn stream(&self, path: &str) -> Result<Response> {
        let answer = self
            .ask_masters(|master| {
                let day = Duration::from_secs(24 * 3600);
                Ok(self.http.get(self.url(master, path, &[])?).timeout(day))
            })
            .await?;
        taken(answer).await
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
        let answer = taken(self.ask_masters(request).await?).await?;
        Ok(answer.text().await?)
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
        let answer = taken(self.ask_masters(request).await?).await?;
        let answer = answer.bytes().await?;
        if answer.is_empty() {
            return Ok(Value::Null);
        }
        serde_json::from_slice(&answer).map_err(|source| Error::NotJson {
            path: path.to_owned(),
            source,
        })
    }

    /// One of the operators' calls of `/api/v1`, such as `DRAIN_AGENT`, with what belongs to it; the
    /// answer is null where there is nothing to say.
    pub async fn call(&self, kind: &str, body: Value) -> Result<Value> {
        let mut call = serde_json::json!({ "type": kind });
        if !body.is_null() {
            call[kind.to_ascii_lowercase()] = body;
        }
        let (path, answer) = ("/api/v1", self.post("/api/v1", &call).await?);
        if answer.is_empty() {
            return Ok(Value::Null);
        }
        serde_json::from_str(&answer).map_err(|source| Error::NotJson {
            path: path.to_owned(),
            source,
        })
    }

    /// All tasks that the master remembers, newest first.
    pub async fn tasks(&self) -> Result<Vec<Value>> {
        let answer = self.master("/tasks", &[("limit", "1000000")]).await?;
        list(answer, "tasks")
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
fn client(silence: Duration) -> reqwest::ClientBuilder {
    reqwest::Client::builder()
        .connect_timeout(Duration::from_secs(5))
        .read_timeout(silence)
        .timeout(PATIENCE)
        .tcp_nodelay(true)
        // Proxies are for the way to the internet, and passwords are for masters.
        .no_proxy()
        .redirect(reqwest::redirect::Policy::none())
}

/// Whether an answer is what its master had when it last knew a leader.
pub fn is_of_the_past(answer: &Response) -> bool {
    answer.headers().contains_key(STALE)
}

/// What an answer says that is no success.
async fn words(answer: Response) -> String {
    match answer.text().await {
        Ok(text) => text.trim().to_owned(),
        Err(error) => format!("its reason is lost: {error}"),
    }
}

/// The answer to what was taken, or the master's reason.
///
/// # Errors
/// The answer is no success.
pub async fn taken(answer: Response) -> Result<Response> {
    let status = answer.status();
    match status.is_success() {
        true => Ok(answer),
        false => Err(Error::Refused {
            status,
            said: words(answer).await,
        }),
    }
}

/// The `host:port` that a redirect names.
fn leader(answer: &Response) -> Option<String> {
    if !answer.status().is_redirection() {
        return None;
    }
    let location = answer.headers().get("location")?.to_str().ok()?;
    let (_, rest) = location.split_once("//")?;
    let authority = rest.split('/').next()?;
    (!authority.is_empty() && !authority.contains('@')).then(|| authority.to_owned())
}

async fn json(answer: Response, path: &str) -> Result<Value> {
    let (status, path) = (answer.status(), path.to_owned());
    if status != StatusCode::OK {
        let said = words(answer).await;
        return Err(Error::Unanswered { path, status, said });
    }
    let body = answer.bytes().await?;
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
    fn once(answer: String) -> (String, JoinHandle<String>) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let asked = thread::spawn(move || {
            let (mut socket, _) = listener.accept().unwrap();
            let (mut request, mut bytes) = (Vec::new(), [0; 4096]);
            while !request.ends_with(b"\r\n\r\n") {
                let read = socket.read(&mut bytes).unwrap();
                assert!(read > 0, "the request is cut off");
                request.extend_from_slice(&bytes[..read]);
            }
            let close = "\r\nconnection: close\r\n";
            socket
                .write_all(answer.replacen("\r\n", close, 1).as_bytes())
                .unwrap();
            String::from_utf8(request).unwrap()
        });
        (address, asked)
    }

    #[tokio::test]
    async fn a_follower_sends_us_with_our_account_to_the_leader() {
        let (leader, asked) = once("HTTP/1.1 200 OK\r\n\r\n{\"tasks\":[{}]}".into());
        let moved = format!("HTTP/1.1 307 Moved\r\nlocation: //{leader}/tasks\r\n\r\n");
        let (follower, _) = once(moved);
        let api = Api::new([follower]).unwrap().credentials("me", "secret");
        assert_eq!(api.tasks().await.unwrap().len(), 1);
        let asked = asked.join().unwrap().to_ascii_lowercase();
        assert!(asked.contains("authorization: basic "), "{asked}");
        assert!(!format!("{api:?}").contains("secret"));
    }

    #[tokio::test]
    async fn a_refusal_says_who_refuses() {
        let refusal = || once("HTTP/1.1 401 Who\r\n\r\nwho are you?\n".into()).0;
        let master = refusal();
        let api = Api::new([&master]).unwrap();
        let error = api.tasks().await.unwrap_err();
        assert!(error.is_not_admitted());
        assert_eq!(
            error.to_string(),
            format!("master {master} asks for an account")
        );
        let api = api.credentials("me", "x");
        let asked = api.agent(&refusal(), "/flags", &[], PATIENCE).await;
        let error = asked.unwrap_err().to_string();
        assert!(
            error.ends_with("\"me\" with this secret (who are you?)"),
            "{error}"
        );
    }

    #[tokio::test]
    async fn who_knows_a_leader_is_asked_before_the_past_is_told() {
        let past = || once("HTTP/1.1 200 OK\r\ntepui-stale: true\r\n\r\n{\"tasks\":[]}".into()).0;
        let (knows, _) = once("HTTP/1.1 200 OK\r\n\r\n{\"tasks\":[{}]}".into());
        let api = Api::new([past(), knows]).unwrap();
        assert_eq!(api.tasks().await.unwrap().len(), 1);
        let api = Api::new([past(), "127.0.0.1:1".into()]).unwrap();
        let answer = api.read("/tasks", &[], "*/*", PATIENCE).await.unwrap();
        assert!(is_of_the_past(&answer));
    }

    #[tokio::test]
    async fn a_living_master_tells_more_than_a_dead_one() {
        let (alive, _) = once("HTTP/1.1 503 No\r\n\r\nan election\n".into());
        // Nobody listens on port 1.
        let api = Api::new([alive.as_str(), "127.0.0.1:1"]).unwrap();
        let error = api.tasks().await.unwrap_err().to_string();
        assert_eq!(error, format!("no master leads: {alive}: an election"));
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
