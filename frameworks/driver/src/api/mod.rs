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

pub mod change_stream;
pub mod cluster_proxy;
mod forwarded_auth;
pub mod response;
pub mod web_ui;

use crate::{LeaderLocation, LeaderRecord, SchedulerHandle, SendScheduler};
use axum::{body::Body, extract::Request, response::Response};
use bytes::Bytes;
use http::{HeaderName, HeaderValue, Method, StatusCode, header, request::Parts};
use std::{
    net::{IpAddr, Ipv4Addr},
    time::Duration,
};
use tepui_server::{
    access::ClientIdentity,
    accounts::{self, VERIFIED_PRINCIPAL},
    audit,
    auth::{BasicAuthenticator, Realm},
    body::{self, HttpRejection},
    reload::Reloadable,
    respond,
};
use tepui_tls::Client as Tls;

/// A client waits so long for a leader: more than a change of it takes.
const LEADER_WAIT_TIMEOUT: Duration = Duration::from_millis(2500);
/// The last words of a leader that is none any more have this long.
const OLD_LEADER_GRACE_PERIOD: Duration = Duration::from_millis(500);
/// For a connection to the leader.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// What is said of a connection, and of the page that a request came from: checked here, and not the
/// leader's concern.
const UNFORWARDED_HEADERS: [HeaderName; 12] = [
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
    VERIFIED_PRINCIPAL,
];

/// How doors are made.
#[derive(Debug, Clone)]
pub struct ApiSettings {
    /// The header in which those who pass a request on name themselves, so that none goes in circles.
    pub via_header: HeaderName,
    /// Who this process is among them: its `host:port`.
    pub node: String,
    /// Who is admitted; everybody, where no realm asks.
    pub authority: Reloadable<BasicAuthenticator>,
    /// What a browser calls the place, when it asks for a password.
    pub realm: String,
    /// How to know a leader that speaks TLS.
    pub tls: Option<Tls>,
}

/// The doors of one process.
#[derive(Debug)]
pub struct SchedulerApi<S: SendScheduler> {
    handle: SchedulerHandle<S>,
    settings: ApiSettings,
    http: reqwest::Client,
    leader_wait_timeout: Duration,
}

/// A request of a client that was let in. Nothing else is answered, or passed on.
#[derive(Debug)]
pub struct AuthenticatedRequest {
    client: ClientIdentity,
    request: Request,
}

/// Why there are no doors.
#[derive(Debug, thiserror::Error)]
pub enum ApiSetupError {
    /// Files of certificates.
    #[error("cannot set up TLS for connections to the leader")]
    Tls(#[source] tepui_tls::Error),
    /// The system.
    #[error("cannot create the HTTP client for forwarding to the leader")]
    Http(#[source] reqwest::Error),
}

/// Where to listen: without accounts this machine alone comes in, unless somebody means it otherwise.
pub fn listen_address(configured: Option<IpAddr>, authority: &BasicAuthenticator) -> IpAddr {
    configured.unwrap_or(match authority.is_enabled() {
        true => Ipv4Addr::UNSPECIFIED.into(),
        false => Ipv4Addr::LOCALHOST.into(),
    })
}

impl<S: SendScheduler> SchedulerApi<S> {
    /// Doors to a scheduler.
    ///
    /// # Errors
    /// No connection to a leader could ever be made.
    pub fn new(
        handle: SchedulerHandle<S>,
        settings: ApiSettings,
    ) -> Result<SchedulerApi<S>, ApiSetupError> {
        tepui_tls::install_crypto();
        let http = reqwest::Client::builder()
            .connect_timeout(CONNECT_TIMEOUT)
            .tcp_nodelay(true)
            // Requests of others, with their passwords, are for the leader alone.
            .no_proxy()
            // On a connection of before, nobody could tell whether a request has arrived at a leader that
            // died.
            .pool_max_idle_per_host(0)
            .redirect(reqwest::redirect::Policy::none());
        let http = match &settings.tls {
            Some(tls) => http.tls_backend_preconfigured(
                tls.settings(&["http/1.1"]).map_err(ApiSetupError::Tls)?,
            ),
            // A bare machine has no certificates that could be read.
            None => http.tls_certs_only([]),
        };
        Ok(SchedulerApi {
            handle,
            settings,
            http: http.build().map_err(ApiSetupError::Http)?,
            leader_wait_timeout: LEADER_WAIT_TIMEOUT,
        })
    }

    /// Who leads, and what there is.
    pub fn handle(&self) -> &SchedulerHandle<S> {
        &self.handle
    }

    /// Lets a request in, before anything of its body is read.
    ///
    /// # Errors
    /// 401 for strangers.
    pub fn authenticate(
        &self,
        mut request: Request,
    ) -> Result<AuthenticatedRequest, HttpRejection> {
        let forwarded_client =
            forwarded_auth::take_forwarded_client(self.handle.own_record(), request.headers_mut());
        let forwarded_client = forwarded_client.map_err(|forwarded_auth::WrongLeaderSecret| {
            let reason =
                "this request was forwarded to a different leader process at this address\n";
            Box::new(respond::text(StatusCode::MISDIRECTED_REQUEST, reason))
        })?;
        if let Some(client) = forwarded_client.clone().filter(|it| it.principal.is_some()) {
            return Ok(AuthenticatedRequest { client, request });
        }
        let authority = self.settings.authority.current();
        let result = accounts::authenticate(&authority, Realm::ReadWrite, request.headers());
        let principal = result.map_err(|rejection| {
            Box::new(respond::unauthorized(
                rejection.reason,
                &self.settings.realm,
            ))
        })?;
        let direct_client = || ClientIdentity::new(None, request.extensions());
        let client = ClientIdentity {
            principal,
            ..forwarded_client.unwrap_or_else(direct_client)
        };
        Ok(AuthenticatedRequest { client, request })
    }

    /// Has the leader answer; `here` answers in this process.
    pub async fn dispatch<F>(
        &self,
        authenticated: AuthenticatedRequest,
        local_handler: impl FnOnce(ClientIdentity, Request) -> F,
    ) -> Response
    where
        F: Future<Output = Response>,
    {
        let AuthenticatedRequest { client, request } = authenticated;
        let request = match self.handle.leader_location() {
            LeaderLocation::Local => request,
            _ => match self.forward_to_leader(&client, request).await {
                Ok(request) => request,
                Err(response) => return *response,
            },
        };
        let audit_record = match *request.method() {
            Method::GET | Method::HEAD | Method::OPTIONS => None,
            ref method => {
                let action = format!("{method} {}", request.uri().path());
                Some(audit::PendingAuditRecord::new(&client, action))
            }
        };
        let response = local_handler(client, request).await;
        if let Some(audit_record) = audit_record {
            let status = response.status();
            let failed = status.is_client_error() || status.is_server_error();
            audit_record.finish((!failed).then_some(()).ok_or(status.as_str()));
        }
        response
    }

    /// Finds who answers. The request comes back when that is this process.
    ///
    /// # Errors
    /// The answer of another one, or why there is none.
    async fn forward_to_leader(
        &self,
        client: &ClientIdentity,
        request: Request,
    ) -> Result<Request, HttpRejection> {
        let (mut parts, body) = request.into_parts();
        let body = body::read(&parts.headers, body).await?;
        // It is unpacked and whole now, for whoever reads it.
        parts.headers.remove(header::CONTENT_ENCODING);
        parts.headers.remove(header::TRANSFER_ENCODING);
        let length = HeaderValue::from(body.len());
        parts.headers.insert(header::CONTENT_LENGTH, length);
        let is_read = matches!(parts.method, Method::GET | Method::HEAD | Method::OPTIONS);
        loop {
            let location = self.handle.wait_for_leader(self.leader_wait_timeout).await;
            let leader = match &location {
                LeaderLocation::Remote(leader) => leader,
                LeaderLocation::NoLeader if !is_read || self.handle.view().is_none() => {
                    return Err(bad_gateway("no leader is currently elected"));
                }
                _ => return Ok(Request::from_parts(parts, Body::from(body))),
            };
            let forwarded = self.build_forwarded_request(leader, client, &parts, &body)?;
            let failure = tokio::select! {
                response = forwarded.send() => match response {
                    // Another process is there by now, and has not looked at it.
                    Ok(response) if response.status() == StatusCode::MISDIRECTED_REQUEST => None,
                    Ok(response) => return Err(Box::new(relay_response(response))),
                    // It has not arrived.
                    Err(error) if error.is_connect() => None,
                    Err(error) => Some(error.without_url().to_string()),
                },
                () = self.wait_until_deposed(&location) => Some("the leader changed".to_owned()),
            };
            match failure {
                Some(failure) if !is_read => {
                    let reason = "the leader did not respond, so the request may or may not have been applied";
                    return Err(bad_gateway(&format!("{reason}: {failure}")));
                }
                _ => {
                    // Its end is known soon, or it was only slow.
                    let changed = self.handle.wait_for_leader_change(&location);
                    if tokio::time::timeout(self.leader_wait_timeout, changed)
                        .await
                        .is_err()
                    {
                        return Err(bad_gateway("cannot reach the leader"));
                    }
                }
            }
        }
    }

    async fn wait_until_deposed(&self, location: &LeaderLocation) {
        self.handle.wait_for_leader_change(location).await;
        tokio::time::sleep(OLD_LEADER_GRACE_PERIOD).await;
    }

    /// The request as the leader gets it.
    fn build_forwarded_request(
        &self,
        leader: &LeaderRecord,
        client: &ClientIdentity,
        parts: &Parts,
        body: &Bytes,
    ) -> Result<reqwest::RequestBuilder, HttpRejection> {
        let (via, node) = (&self.settings.via_header, &self.settings.node);
        let mut headers = parts.headers.clone();
        UNFORWARDED_HEADERS
            .iter()
            .for_each(|it| drop(headers.remove(it)));
        let hops = headers
            .get_all(via)
            .iter()
            .filter_map(|it| it.to_str().ok());
        let mut hops = hops.flat_map(|it| it.split(',')).map(str::trim);
        if hops.any(|it| it == node) {
            return Err(bad_gateway(
                "forwarding loop detected: the processes disagree on the leader",
            ));
        }
        if let Ok(node) = HeaderValue::from_str(node) {
            headers.append(via, node);
        }
        forwarded_auth::set_forwarded_client(leader, client, &mut headers);
        let path = parts.uri.path_and_query().map_or("/", |it| it.as_str());
        let url = format!("{}{path}", leader.url.trim_end_matches('/'));
        let request = self.http.request(parts.method.clone(), url);
        Ok(request.headers(headers).body(body.clone()))
    }
}

fn bad_gateway(reason: &str) -> HttpRejection {
    Box::new(respond::text(
        StatusCode::BAD_GATEWAY,
        format!("{reason}\n"),
    ))
}

/// What the leader said, as it comes.
fn relay_response(response: reqwest::Response) -> Response {
    let response: http::Response<reqwest::Body> = response.into();
    let (mut parts, body) = response.into_parts();
    parts.headers.remove(header::CONNECTION);
    parts.headers.remove(header::TRANSFER_ENCODING);
    Response::from_parts(parts, Body::new(body))
}

#[cfg(test)]
mod tests;
