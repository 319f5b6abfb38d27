//! Doors that every scheduler of ours has: whoever is asked, the leader answers.
//!
//! ```text
//!  client ──▶ listener ──▶ Doors: ──┬─ this process leads ──▶ the scheduler's own pages
//!             (tepui-server:   who  ├─ another one does: the request is passed on, with whose it is
//!              pages of others is   └─ nobody does: it waits for one; reads are answered out of what
//!              are refused)    it?     was seen last, all others with 502
//! ```
//!
//! Who is not let in costs no more than the look at his headers, whichever process he asks.
//!
//! While the leadership changes, requests wait for the next leader. One that was under way to the last
//! one is sent again when it reads, or when it certainly has not arrived.
//!
//! What pages need beside that is here, too: they themselves ([`face`]), what changes ([`live`]), and what masters
//! and agents tell of a scheduler's tasks ([`afar`]).

pub mod cluster_proxy;
pub mod response;
pub mod web_ui;
pub mod change_stream;
mod forwarded_auth;

use crate::{Handle, Leader, Place, Service};
use axum::{body::Body, extract::Request, response::Response};
use bytes::Bytes;
use http::{HeaderName, HeaderValue, Method, StatusCode, header, request::Parts};
use std::{
    net::{IpAddr, Ipv4Addr},
    time::Duration,
};
use tepui_server::{
    access::Client,
    accounts::{self, CERTIFIED},
    audit,
    auth::{Authority, Realm},
    body::{self, Refusal},
    reload::Live,
    respond,
};
use tepui_tls::Client as Tls;

/// A client waits so long for a leader: more than a change of it takes.
const PATIENCE: Duration = Duration::from_millis(2500);
/// The last words of a leader that is none any more have this long.
const LAST_WORDS: Duration = Duration::from_millis(500);
/// For a connection to the leader.
const CONNECT: Duration = Duration::from_secs(2);

/// What is said of a connection, and of the page that a request came from: checked here, and not the
/// leader's concern.
const LEFT_OUT: [HeaderName; 12] = [
    header::CONNECTION,
    header::CONTENT_LENGTH,
    header::EXPECT,
    header::HOST,
    header::ORIGIN,
    header::PROXY_AUTHORIZATION,
    header::TE,
    header::TRAILER,
    header::UPGRADE,
    HeaderName::from_static("keep-alive"),
    HeaderName::from_static("sec-fetch-site"),
    CERTIFIED,
];

/// How doors are made.
#[derive(Debug, Clone)]
pub struct Settings {
    /// The header in which those who pass a request on name themselves, so that none goes in circles.
    pub via: HeaderName,
    /// Who this process is among them: its `host:port`.
    pub node: String,
    /// Who is admitted; everybody, where no realm asks.
    pub authority: Live<Authority>,
    /// What a browser calls the place, when it asks for a password.
    pub realm: String,
    /// How to know a leader that speaks TLS.
    pub tls: Option<Tls>,
}

/// The doors of one process.
#[derive(Debug)]
pub struct Doors<S: Service> {
    handle: Handle<S>,
    settings: Settings,
    http: reqwest::Client,
    patience: Duration,
}

/// A request of a client that was let in. Nothing else is answered, or passed on.
#[derive(Debug)]
pub struct Admitted {
    client: Client,
    request: Request,
}

/// Why there are no doors.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Files of certificates.
    #[error("the leader's certificate cannot be checked")]
    Tls(#[source] tepui_tls::Error),
    /// The system.
    #[error("no connections can be made")]
    Http(#[source] reqwest::Error),
}

/// Where to listen: without accounts this machine alone comes in, unless somebody means it otherwise.
pub fn address(asked: Option<IpAddr>, authority: &Authority) -> IpAddr {
    asked.unwrap_or(match authority.has_accounts() {
        true => Ipv4Addr::UNSPECIFIED.into(),
        false => Ipv4Addr::LOCALHOST.into(),
    })
}

impl<S: Service> Doors<S> {
    /// Doors to a scheduler.
    ///
    /// # Errors
    /// No connection to a leader could ever be made.
    pub fn new(handle: Handle<S>, settings: Settings) -> Result<Doors<S>, Error> {
        tepui_tls::install_crypto();
        let http = reqwest::Client::builder()
            .connect_timeout(CONNECT)
            .tcp_nodelay(true)
            // Requests of others, with their passwords, are for the leader alone.
            .no_proxy()
            // On a connection of before, nobody could tell whether a request has arrived at a leader that
            // died.
            .pool_max_idle_per_host(0)
            .redirect(reqwest::redirect::Policy::none());
        let http = match &settings.tls {
            Some(tls) => {
                http.tls_backend_preconfigured(tls.settings(&["http/1.1"]).map_err(Error::Tls)?)
            }
            // A bare machine has no certificates that could be read.
            None => http.tls_certs_only([]),
        };
        Ok(Doors {
            handle,
            settings,
            http: http.build().map_err(Error::Http)?,
            patience: PATIENCE,
        })
    }

    /// Who leads, and what there is.
    pub fn handle(&self) -> &Handle<S> {
        &self.handle
    }

    /// Lets a request in, before anything of its body is read.
    ///
    /// # Errors
    /// 401 for strangers.
    pub fn admit(&self, mut request: Request) -> Result<Admitted, Refusal> {
        let vouched = forwarded_auth::vouched(self.handle.own(), request.headers_mut());
        let vouched = vouched.map_err(|forwarded_auth::Stranger| {
            let reason = "who passes this on means another process of this address\n";
            Box::new(respond::text(StatusCode::MISDIRECTED_REQUEST, reason))
        })?;
        if let Some(client) = vouched.clone().filter(|it| it.principal.is_some()) {
            return Ok(Admitted { client, request });
        }
        let authority = self.settings.authority.now();
        let admitted = accounts::admit(&authority, Realm::ReadWrite, request.headers());
        let principal = admitted.map_err(|refused| {
            Box::new(respond::unauthorized(refused.reason, &self.settings.realm))
        })?;
        let own = || Client::new(None, request.extensions());
        let client = Client {
            principal,
            ..vouched.unwrap_or_else(own)
        };
        Ok(Admitted { client, request })
    }

    /// Has the leader answer; `here` answers in this process.
    pub async fn answer<F>(
        &self,
        admitted: Admitted,
        here: impl FnOnce(Client, Request) -> F,
    ) -> Response
    where
        F: Future<Output = Response>,
    {
        let Admitted { client, request } = admitted;
        let request = match self.handle.place() {
            Place::Here => request,
            _ => match self.elsewhere(&client, request).await {
                Ok(request) => request,
                Err(answer) => return *answer,
            },
        };
        let change = match *request.method() {
            Method::GET | Method::HEAD | Method::OPTIONS => None,
            ref method => {
                let what = format!("{method} {}", request.uri().path());
                Some(audit::Act::new(&client, what))
            }
        };
        let response = here(client, request).await;
        if let Some(change) = change {
            let status = response.status();
            let failed = status.is_client_error() || status.is_server_error();
            change.end((!failed).then_some(()).ok_or(status.as_str()));
        }
        response
    }

    /// Finds who answers. The request comes back when that is this process.
    ///
    /// # Errors
    /// The answer of another one, or why there is none.
    async fn elsewhere(&self, client: &Client, request: Request) -> Result<Request, Refusal> {
        let (mut parts, body) = request.into_parts();
        let body = body::read(&parts.headers, body).await?;
        // It is unpacked and whole now, for whoever reads it.
        parts.headers.remove(header::CONTENT_ENCODING);
        parts.headers.remove(header::TRANSFER_ENCODING);
        let length = HeaderValue::from(body.len());
        parts.headers.insert(header::CONTENT_LENGTH, length);
        let reads = matches!(parts.method, Method::GET | Method::HEAD | Method::OPTIONS);
        loop {
            let place = self.handle.find(self.patience).await;
            let leader = match &place {
                Place::There(leader) => leader,
                Place::Nowhere if !reads || self.handle.view().is_none() => {
                    return Err(bad_gateway("nobody leads at the moment"));
                }
                _ => return Ok(Request::from_parts(parts, Body::from(body))),
            };
            let passed = self.pass(leader, client, &parts, &body)?;
            let problem = tokio::select! {
                answer = passed.send() => match answer {
                    // Another process is there by now, and has not looked at it.
                    Ok(answer) if answer.status() == StatusCode::MISDIRECTED_REQUEST => None,
                    Ok(answer) => return Err(Box::new(response(answer))),
                    // It has not arrived.
                    Err(error) if error.is_connect() => None,
                    Err(error) => Some(error.without_url().to_string()),
                },
                () = self.abandoned(&place) => Some("another process leads".to_owned()),
            };
            match problem {
                Some(problem) if !reads => {
                    let reason = "the leader did not answer, and may have done it or not";
                    return Err(bad_gateway(&format!("{reason}: {problem}")));
                }
                _ => {
                    // Its end is known soon, or it was only slow.
                    let changed = self.handle.changed(&place);
                    if tokio::time::timeout(self.patience, changed).await.is_err() {
                        return Err(bad_gateway("the leader is not reached"));
                    }
                }
            }
        }
    }

    async fn abandoned(&self, place: &Place) {
        self.handle.changed(place).await;
        tokio::time::sleep(LAST_WORDS).await;
    }

    /// The request as the leader gets it.
    fn pass(
        &self,
        leader: &Leader,
        client: &Client,
        parts: &Parts,
        body: &Bytes,
    ) -> Result<reqwest::RequestBuilder, Refusal> {
        let (via, node) = (&self.settings.via, &self.settings.node);
        let mut headers = parts.headers.clone();
        LEFT_OUT.iter().for_each(|it| drop(headers.remove(it)));
        let before = headers
            .get_all(via)
            .iter()
            .filter_map(|it| it.to_str().ok());
        let mut before = before.flat_map(|it| it.split(',')).map(str::trim);
        if before.any(|it| it == node) {
            return Err(bad_gateway(
                "the request goes in circles: nobody knows who leads",
            ));
        }
        if let Ok(node) = HeaderValue::from_str(node) {
            headers.append(via, node);
        }
        forwarded_auth::vouch(leader, client, &mut headers);
        let path = parts.uri.path_and_query().map_or("/", |it| it.as_str());
        let url = format!("{}{path}", leader.url.trim_end_matches('/'));
        let request = self.http.request(parts.method.clone(), url);
        Ok(request.headers(headers).body(body.clone()))
    }
}

fn bad_gateway(reason: &str) -> Refusal {
    Box::new(respond::text(
        StatusCode::BAD_GATEWAY,
        format!("{reason}\n"),
    ))
}

/// What the leader said, as it comes.
fn response(answer: reqwest::Response) -> Response {
    let answer: http::Response<reqwest::Body> = answer.into();
    let (mut parts, body) = answer.into_parts();
    parts.headers.remove(header::CONNECTION);
    parts.headers.remove(header::TRANSFER_ENCODING);
    Response::from_parts(parts, Body::new(body))
}

#[cfg(test)]
mod tests;
