//! The HTTP API layer shared by the built-in schedulers: authenticates requests and forwards them
//! to the leader.
//!
//! ```text
//!  client ──▶ listener ──▶ authenticate ──┬─ this process is leader: the scheduler's handlers respond
//!             (CSRF check                 ├─ another process is leader: forward, with the client's identity
//!             in tepui-service)            └─ no leader: wait for one; then serve reads from the last
//!                                            known view and reject other requests with 502
//! ```
//!
//! Every process rejects an unauthenticated client based on the headers alone, without reading the
//! body. While teams are on, the process that serves a request gives its handlers the client's
//! [`Access`].
//!
//! During a failover, requests wait for the next leader. A request that was in flight to the old
//! leader is retried if it is a read, or if it certainly did not arrive.
//!
//! The submodules support the web UI: its pages ([`web_ui`]), live updates ([`change_stream`]), and
//! task data from masters and agents ([`cluster_proxy`]).

mod audit;
pub mod change_stream;
pub mod cluster_proxy;
pub(crate) mod directory;
mod forwarded_auth;
pub(crate) mod gateway;
pub mod response;
pub mod shares;
pub mod web_ui;

use crate::{LeaderLocation, LeaderRecord, SchedulerHandle, SendScheduler};
use axum::{body::Body, extract::Request, response::Response};
use bytes::Bytes;
use http::{HeaderName, HeaderValue, Method, StatusCode, header, request::Parts};
use std::{
    net::{IpAddr, Ipv4Addr},
    time::Duration,
};
use tepui_framework_machine::api::audit::AuditedObjects;
use tepui_operator_api::Api;
use tepui_service::{
    auth::{
        BasicAuthenticator, Principal, Realm,
        teams::{Access, Component, Denial, Level, Need},
    },
    http::{
        body::{self, HttpRejection},
        listener::ShutdownSignal,
        respond,
    },
    reload::Reloadable,
    security::{
        access::ClientIdentity,
        accounts::{self, VERIFIED_PRINCIPAL},
        teams::Revocation,
    },
    tunnel::Caller,
};
use tepui_tls::Client as Tls;
use tokio::sync::watch;

/// How long a request waits for a leader. A failover takes less than this.
const LEADER_WAIT_TIMEOUT: Duration = Duration::from_millis(2500);
/// How long a deposed leader still has to respond to a forwarded request.
const OLD_LEADER_GRACE_PERIOD: Duration = Duration::from_millis(500);
/// Timeout for connecting to the leader.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Headers that describe the client's connection or the request's origin. They are checked by this
/// process and not forwarded to the leader.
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

/// Settings for [`SchedulerApi`].
#[derive(Debug, Clone)]
pub struct ApiSettings {
    /// The header to which each forwarding process adds its name, to detect forwarding loops.
    pub via_header: HeaderName,
    /// This process's name in that header: its `host:port`.
    pub node: String,
    /// Authenticates clients. A realm that does not require authentication accepts all of them.
    pub authority: Reloadable<BasicAuthenticator>,
    /// The HTTP Basic realm, which browsers show in their password prompt.
    pub realm: String,
    /// TLS settings for connections to the leader.
    pub tls: Option<Tls>,
}

/// Authenticates one process's HTTP requests and routes them to the leader.
#[derive(Debug)]
pub struct SchedulerApi<S: SendScheduler> {
    handle: SchedulerHandle<S>,
    settings: ApiSettings,
    http: reqwest::Client,
    leader_wait_timeout: Duration,
    directory_version: directory::CopyVersion,
    open_requests: shares::OpenRequests,
}

/// A request that has passed authentication. Only these can be handled or forwarded.
#[derive(Debug)]
pub struct AuthenticatedRequest {
    client: ClientIdentity,
    request: Request,
}

/// Why a [`SchedulerApi`] cannot be created.
#[derive(Debug, thiserror::Error)]
pub enum ApiSetupError {
    /// The certificate files cannot be loaded.
    #[error("cannot set up TLS for connections to the leader")]
    Tls(#[source] tepui_tls::Error),
    /// The HTTP client cannot be built.
    #[error("cannot create the HTTP client for forwarding to the leader")]
    Http(#[source] reqwest::Error),
}

/// Returns the address to listen on: the configured one, or else all interfaces if accounts exist
/// and loopback if none do.
pub fn listen_address(configured: Option<IpAddr>, authority: &BasicAuthenticator) -> IpAddr {
    configured.unwrap_or(if authority.is_enabled() {
        Ipv4Addr::UNSPECIFIED.into()
    } else {
        Ipv4Addr::LOCALHOST.into()
    })
}

impl<S: SendScheduler> SchedulerApi<S> {
    /// Creates the API layer for a scheduler.
    ///
    /// # Errors
    /// The HTTP client for forwarding to the leader cannot be created.
    pub fn new(
        handle: SchedulerHandle<S>,
        settings: ApiSettings,
    ) -> Result<SchedulerApi<S>, ApiSetupError> {
        tepui_tls::install_crypto();
        let http = reqwest::Client::builder()
            .connect_timeout(CONNECT_TIMEOUT)
            .tcp_nodelay(true)
            // Forwarded requests carry clients' passwords, so they must go only to the leader.
            .no_proxy()
            // Do not reuse connections: if a pooled one fails, it is unknown whether the request
            // reached the leader before it died.
            .pool_max_idle_per_host(0)
            .redirect(reqwest::redirect::Policy::none());
        let http = match &settings.tls {
            Some(tls) => http.tls_backend_preconfigured(
                tls.settings(&["http/1.1"]).map_err(ApiSetupError::Tls)?,
            ),
            // Skip the system's root certificates, which a minimal host may not have.
            None => http.tls_certs_only([]),
        };
        Ok(SchedulerApi {
            handle,
            settings,
            http: http.build().map_err(ApiSetupError::Http)?,
            leader_wait_timeout: LEADER_WAIT_TIMEOUT,
            directory_version: watch::channel(Some(0)).1,
            open_requests: shares::OpenRequests::new(S::REQUEST_POOL),
        })
    }

    /// Makes this follow the masters' teams. No request is served until it is known whether they
    /// are on.
    #[must_use]
    pub fn following_teams(mut self, cluster: Api, stop: ShutdownSignal) -> SchedulerApi<S> {
        let follower = directory::DirectoryFollower {
            handle: self.handle.clone(),
            cluster,
            accounts: self.settings.authority.clone(),
            version: watch::Sender::new(None),
        };
        self.directory_version = follower.version.subscribe();
        tokio::spawn(follower.run(stop));
        self
    }

    /// Returns the scheduler's handle.
    pub fn handle(&self) -> &SchedulerHandle<S> {
        &self.handle
    }

    /// Returns the teams' open requests.
    pub fn open_requests(&self) -> &shares::OpenRequests {
        &self.open_requests
    }

    /// Authenticates a request without reading its body.
    ///
    /// # Errors
    /// Returns 401 for an unauthenticated client, or 421 for a forwarded request with the wrong
    /// leader secret.
    pub fn authenticate(
        &self,
        mut request: Request,
    ) -> Result<AuthenticatedRequest, HttpRejection> {
        // The master authenticated a request from the gateway, and the tunnel admitted it.
        if let Some(caller) = request.extensions().get::<Caller>() {
            let client = caller.identity.clone();
            return Ok(AuthenticatedRequest { client, request });
        }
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

    /// Routes a request to the leader. If this process serves it, calls `local_handler` and writes
    /// an audit record for anything but a read. The request then has the client's [`Access`] as an
    /// extension.
    pub async fn dispatch<F>(
        &self,
        authenticated: AuthenticatedRequest,
        local_handler: impl FnOnce(ClientIdentity, Request) -> F,
    ) -> Response
    where
        F: Future<Output = Response>,
    {
        let AuthenticatedRequest { client, request } = authenticated;
        let mut request = match self.handle.leader_location() {
            LeaderLocation::Local => request,
            _ => match self.forward_to_leader(&client, request).await {
                Ok(request) => request,
                Err(response) => return *response,
            },
        };
        let caller = request.extensions_mut().remove::<Caller>();
        if !(self.wait_for_directory(caller.and_then(|it| it.directory_version))).await {
            return *bad_gateway("cannot get the teams' grants from the leading master");
        }
        let accounts = &self.settings.authority;
        let revocation = Revocation::new(accounts, client.principal.clone(), Realm::ReadWrite);
        let principal = client.principal.as_ref().map(Principal::as_str);
        let access = Access::new(accounts.current().directory(), principal);
        let (method, uri) = (request.method().clone(), request.uri().clone());
        let objects = AuditedObjects::default();
        let start_audit = || audit::AuditedRequest {
            client: &client,
            line: format!("{method} {}", uri.path()),
            objects: objects.clone(),
            status: None,
        };
        let is_read = matches!(method, Method::GET | Method::HEAD | Method::OPTIONS);
        let audited = (!is_read).then(start_audit);
        let admitted = admit(access, is_read, uri.path())
            .map_err(|denial| Box::new(respond::text(StatusCode::FORBIDDEN, denial.to_string())))
            .and_then(|access| Ok((self.open_requests.admit(&access, principal)?, access)));
        let response = match admitted {
            Ok((slot, access)) => {
                request.extensions_mut().insert(access);
                request.extensions_mut().insert(objects.clone());
                shares::holding(local_handler(client.clone(), request).await, slot)
            }
            Err(rejection) => *rejection,
        };
        let is_denied = response.status() == StatusCode::FORBIDDEN;
        if let Some(mut audited) = audited.or_else(|| is_denied.then(start_audit)) {
            audited.set_status(response.status());
        }
        revocation.guard(response)
    }

    /// Waits until the copy of the directory is known, and as new as the gateway's if `at_least` is
    /// given. Returns whether it is.
    async fn wait_for_directory(&self, at_least: Option<u64>) -> bool {
        let mut version = self.directory_version.clone();
        let known = version.wait_for(|it| *it >= Some(at_least.unwrap_or(0)));
        let known = tokio::time::timeout(self.leader_wait_timeout, known).await;
        known.is_ok_and(|it| it.is_ok())
    }

    /// Forwards a request to the leader. Returns the request if this process must serve it after
    /// all.
    ///
    /// # Errors
    /// Returns the leader's response, or an error response if there is none.
    async fn forward_to_leader(
        &self,
        client: &ClientIdentity,
        request: Request,
    ) -> Result<Request, HttpRejection> {
        let (mut parts, body) = request.into_parts();
        let body = body::read(&parts.headers, body).await?;
        // The body is now buffered and decompressed, so make the headers match.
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
            let mut connect_error = None;
            let failure = tokio::select! {
                response = forwarded.send() => match response {
                    // A different process now has the leader's address, and did not handle the
                    // request.
                    Ok(response) if response.status() == StatusCode::MISDIRECTED_REQUEST => None,
                    Ok(response) => return Err(Box::new(relay_response(response))),
                    // The request did not arrive, so it is safe to retry.
                    Err(error) if error.is_connect() => {
                        connect_error = Some(anyhow::Error::new(error).root_cause().to_string());
                        None
                    }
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
                    // Wait for the leader to change. If it does not, it was only slow or
                    // unreachable.
                    let changed = self.handle.wait_for_leader_change(&location);
                    if tokio::time::timeout(self.leader_wait_timeout, changed)
                        .await
                        .is_err()
                    {
                        let cause = failure.or(connect_error);
                        let cause = cause.map_or(String::new(), |it| format!(": {it}"));
                        let reason = format!("cannot reach the leader at {}{cause}", leader.url);
                        return Err(bad_gateway(&reason));
                    }
                }
            }
        }
    }

    async fn wait_until_deposed(&self, location: &LeaderLocation) {
        self.handle.wait_for_leader_change(location).await;
        tokio::time::sleep(OLD_LEADER_GRACE_PERIOD).await;
    }

    /// Builds the request that is sent to the leader.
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

/// Checks what a request needs regardless of the objects that it concerns. Returns the access for the
/// handlers, which check those.
fn admit(access: Access, is_read: bool, path: &str) -> Result<Access, Denial> {
    if access.directory().is_none() {
        return Ok(access);
    }
    let segments = tepui_framework_machine::api::request::path_segments(path);
    let segments = Vec::from_iter(segments.iter().map(|it| &**it));
    let need = match (&segments[..], is_read) {
        (["tepui", "v1", "demand"], true) if access.is(Component::Autoscaler) => {
            return Ok(Access::default());
        }
        // These concern the process, or all teams at once.
        (["metrics" | "logging" | "config", ..], true) => Need::Cluster(Level::Viewer),
        (["logging", ..] | ["v2", "leader", ..], false) => Need::Cluster(Level::Operator),
        (_, true) => Need::Anywhere(Level::Viewer),
        (_, false) => Need::Anywhere(Level::Deployer),
    };
    access.require(need, "this request").map(|()| access)
}

fn bad_gateway(reason: &str) -> HttpRejection {
    Box::new(respond::text(
        StatusCode::BAD_GATEWAY,
        format!("{reason}\n"),
    ))
}

/// Converts the leader's response into one that streams to the client.
fn relay_response(response: reqwest::Response) -> Response {
    let response: http::Response<reqwest::Body> = response.into();
    let (mut parts, body) = response.into_parts();
    parts.headers.remove(header::CONNECTION);
    parts.headers.remove(header::TRANSFER_ENCODING);
    Response::from_parts(parts, Body::new(body))
}

#[cfg(test)]
mod tests;
