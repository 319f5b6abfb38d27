//! Forwards requests from a follower to the leader, for clients that cannot follow a redirect. The
//! web UI cannot follow one to another origin, and the browser may be unable to resolve the
//! leader's name.
//!
//! ```text
//!  browser ──► follower: authenticates ──(Raft port)──► leader: authorizes, responds
//! ```
//!
//! Requests travel over the mutually authenticated connections between masters. The follower
//! forwards only the principal that it authenticated, so passwords, cookies and certificates never
//! leave it. If masters do not authenticate each other (`--insecure_peers`, loopback), the leader
//! does not trust a forwarded principal. Passwords and cookies are then forwarded instead, and a
//! client certificate has no effect at the leader.
//!
//! While there is no leader, or the leader does not respond, reads are served from local state and
//! marked as stale, and writes are rejected. A request under one of the gateway's prefixes is
//! forwarded for every client, and gets the leader's response or an error ([`LeaderOnly`]).

use crate::{
    api::context::{AppContext, LeaderLocation, STALE_HEADER, WAIT_HEADER, no_leader_response},
    shell::peers::channel::{ConnectionPurpose, MAX_FORWARDED_REQUESTS, PeerConnection},
};
use axum::{Router, body::Body, extract::ConnectInfo, response::Response};
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header, request::Parts};
use hyper_util::{
    rt::{TokioExecutor, TokioIo, TokioTimer},
    server::conn::auto,
    service::TowerToHyperService,
};
use parking_lot::Mutex;
use std::{net::SocketAddr, sync::Arc, time::Duration};
use tepui_service::{
    http::{
        respond,
        routing::{AdmittedRequest, RoutedRequest, query_param},
    },
    security::accounts::{
        VERIFIED_PRINCIPAL, check_stored_password, identify, set_verified_principal,
    },
    web_ui::is_ui_request,
};
use tokio::sync::mpsc;
use tonic::transport::Channel;
use tower::ServiceExt;

/// The original client's `address:port`, for the leader's log.
const CLIENT_ADDRESS_HEADER: HeaderName = HeaderName::from_static("tepui-client");
/// Headers that describe the connection rather than the request, and are not forwarded.
const HOP_BY_HOP_HEADERS: [HeaderName; 9] = [
    header::CONNECTION,
    header::EXPECT,
    header::HOST,
    header::PROXY_AUTHORIZATION,
    header::TE,
    header::TRAILER,
    header::TRANSFER_ENCODING,
    header::UPGRADE,
    HeaderName::from_static("keep-alive"),
];

/// Endpoints that are redirected instead of forwarded. Their clients are programs, which follow
/// redirects and then talk to the leader directly.
const REDIRECTED_PATHS: [&str; 5] = [
    "tepui/v1/backup",
    "tepui/v1/hosts",
    "tepui/v1/kill",
    "tepui/v1/masters",
    "tepui/v1/panic",
];
/// Endpoints that every master handles locally, for every client. Some of the handlers forward
/// requests themselves.
const LOCAL_PATHS: [&str; 10] = [
    "tepui/v1/archive/check",
    "",
    "manual",
    "redirect",
    "service",
    "tepui/v1/exec",
    "tepui/v1/session",
    tepui_service::tunnel::ROUTE,
    "tepui/v1/whoami",
    "ui",
];

/// A request extension that marks a request as forwarded by another master. Requests on the client
/// port never have it.
#[derive(Debug, Clone)]
struct ForwardedMarker;

/// A request extension for a request that only the leader may respond to: it is never redirected,
/// and never served from stale state.
#[derive(Debug, Clone)]
pub(super) struct LeaderOnly;

/// The context of an error after which the leader certainly did not get the request.
#[derive(Debug, thiserror::Error)]
#[error("cannot connect")]
pub(super) struct NotSent;

/// How long a request to the gateway waits for an election.
const ELECTION_WAIT: Duration = Duration::from_secs(5);

/// Caches the connection to the leader, keyed by the leader's Raft address.
#[derive(Debug, Default)]
pub(crate) struct LeaderForwarder(Mutex<Option<(String, Channel)>>);

impl LeaderForwarder {
    /// Returns the channel to the current leader, connecting if necessary.
    ///
    /// # Errors
    /// The leader is unknown or unreachable.
    async fn leader_channel(&self, app: &AppContext) -> anyhow::Result<Channel> {
        let cached = || self.0.lock();
        let leader = app.peers.leader_raft_address();
        let leader = leader.ok_or_else(|| anyhow::anyhow!("no leader elected"))?;
        if let Some((address, channel)) = &*cached()
            && *address == leader
        {
            return Ok(channel.clone());
        }
        let connecting = app
            .peers
            .security
            .connect_for(ConnectionPurpose::Forwarding, &leader);
        let channel = connecting.await?;
        *cached() = Some((leader, channel.clone()));
        Ok(channel)
    }
}

/// Returns whether another master forwarded this request.
pub(super) fn is_forwarded(parts: &Parts) -> bool {
    parts.extensions.get::<ForwardedMarker>().is_some()
}

fn is_leader_only(parts: &Parts) -> bool {
    parts.extensions.get::<LeaderOnly>().is_some()
}

/// Makes a request wait for an election, unless the client set its own limit.
pub(super) fn wait_for_elections(parts: &mut Parts) {
    let wait = HeaderValue::from(ELECTION_WAIT.as_secs());
    parts.headers.entry(WAIT_HEADER).or_insert(wait);
}

/// Returns whether a follower should forward this request to the leader.
fn should_forward(path: &str, parts: &Parts) -> bool {
    if is_leader_only(parts) {
        return !LOCAL_PATHS.contains(&path);
    }
    let is_forwarded_path =
        path.starts_with("tepui/v1/") && !REDIRECTED_PATHS.iter().any(|it| path.starts_with(it));
    let wants_stale_read = parts.headers.contains_key(STALE_HEADER)
        || query_param(parts.uri.query(), "stale").is_some_and(|it| it == "true");
    (is_forwarded_path || is_ui_request(&parts.headers))
        && path != "health"
        && !LOCAL_PATHS.contains(&path)
        && !wants_stale_read
}

/// Handles an admitted request locally, or forwards it to the leader.
pub(crate) async fn handle_or_forward(
    app: Arc<AppContext>,
    mut admitted: AdmittedRequest<'_, AppContext>,
) -> Response {
    if !should_forward(admitted.path(), &admitted.request.parts) {
        return admitted.run_handler(app).await;
    }
    let parts = &mut admitted.request.parts;
    let (is_forwarded, is_leader_only) = (is_forwarded(parts), is_leader_only(parts));
    if is_leader_only {
        wait_for_elections(parts);
    }
    let response = match parts.method {
        Method::GET | Method::HEAD => forward_read(app, admitted, is_forwarded).await,
        _ => forward_write(app, admitted, is_forwarded).await,
    };
    match response.status() {
        // The leader was deposed before its handler ran.
        StatusCode::TEMPORARY_REDIRECT if is_leader_only => no_leader_response(),
        _ => response,
    }
}

/// Forwards a read, and retries it if the leader changes meanwhile.
async fn forward_read(
    app: Arc<AppContext>,
    admitted: AdmittedRequest<'_, AppContext>,
    is_forwarded: bool,
) -> Response {
    loop {
        let leader = match app.locate_leader(&admitted.request.parts.headers).await {
            LeaderLocation::Local => return admitted.run_handler(app).await,
            LeaderLocation::Remote(leader) if !is_forwarded => leader,
            _ => return respond_from_stale_state(app, admitted).await,
        };
        let result = tokio::select! {
            result = send_to_leader(&app, admitted.clone_without_body().request) => result,
            // The old leader may hang, so retry with the new one.
            () = wait_for_leader_change(&app, &leader) => continue,
        };
        match result {
            Ok(response) => return response,
            Err(error) => {
                tracing::debug!(
                    error = format!("{error:#}"),
                    "failed to forward a read to the leader"
                );
                let is_leader_only = is_leader_only(&admitted.request.parts);
                if !(is_leader_only && leader_changes_soon(&app, &leader).await) {
                    return respond_from_stale_state(app, admitted).await;
                }
            }
        }
    }
}

async fn forward_write(
    app: Arc<AppContext>,
    admitted: AdmittedRequest<'_, AppContext>,
    is_forwarded: bool,
) -> Response {
    let leader = match app.locate_leader(&admitted.request.parts.headers).await {
        LeaderLocation::Local => return admitted.run_handler(app).await,
        LeaderLocation::Remote(leader) if !is_forwarded => leader,
        _ => return no_leader_response(),
    };
    let cause = tokio::select! {
        result = send_to_leader(&app, admitted.request) => match result {
            Ok(response) => return response,
            Err(error) => format!("{error:#}"),
        },
        () = wait_for_leader_change(&app, &leader) => "the leader lost leadership".to_owned(),
    };
    let reason = format!(
        "no response from the leader; the request may or may not have been applied: {cause}\n"
    );
    respond::text(StatusCode::SERVICE_UNAVAILABLE, reason)
}

/// Waits for an election to replace an unreachable leader. Returns whether one did.
pub(super) async fn leader_changes_soon(app: &AppContext, leader: &str) -> bool {
    let changed = wait_for_leader_change(app, leader);
    tokio::time::timeout(ELECTION_WAIT, changed).await.is_ok()
}

/// Waits until `leader` has lost leadership.
pub(super) async fn wait_for_leader_change(app: &AppContext, leader: &str) {
    let mut leadership = app.leadership.clone();
    let changed = leadership.wait_for(|it| it.leader.as_deref() != Some(leader));
    if changed.await.is_err() {
        // This master is shutting down, which also closes the client's connection.
        std::future::pending().await
    }
}

async fn respond_from_stale_state(
    app: Arc<AppContext>,
    mut admitted: AdmittedRequest<'_, AppContext>,
) -> Response {
    if is_leader_only(&admitted.request.parts) {
        return no_leader_response();
    }
    let headers = &mut admitted.request.parts.headers;
    headers.insert(STALE_HEADER, HeaderValue::from_static("true"));
    let response = admitted.run_handler(app).await;
    match response.status() {
        // The handler requires the leader, and a redirect to the known one would not help.
        StatusCode::TEMPORARY_REDIRECT => no_leader_response(),
        _ => response,
    }
}

/// Sends a request to the leader and returns its response.
pub(super) async fn send_to_leader(
    app: &AppContext,
    request: RoutedRequest,
) -> anyhow::Result<Response> {
    let channel = app.forwarder.leader_channel(app).await;
    let channel = channel.map_err(|error| error.context(NotSent))?;
    let RoutedRequest {
        parts,
        body,
        client,
        ..
    } = request;
    let mut headers = parts.headers;
    // Identify the client even if the route needs no authentication, since the response may list
    // the writes that it is permitted.
    let authenticator = app.settings.authenticator.current();
    let forwarded_principal = client.principal.clone();
    let forwarded_principal = forwarded_principal.or_else(|| identify(&authenticator, &headers));
    HOP_BY_HOP_HEADERS
        .iter()
        .for_each(|it| drop(headers.remove(it)));
    headers.remove(VERIFIED_PRINCIPAL);
    if !app.peers.security.is_open() {
        headers.remove(header::AUTHORIZATION);
        headers.remove(header::COOKIE);
        if let Some(principal) = &forwarded_principal {
            set_verified_principal(&mut headers, principal);
        }
        if let Some(address) = client.address {
            headers.insert(
                CLIENT_ADDRESS_HEADER,
                HeaderValue::try_from(address.to_string())?,
            );
        }
    }
    let path = parts.uri.path_and_query().map_or("/", |it| it.as_str());
    let mut forwarded = http::Request::new(tonic::body::Body::new(body));
    *forwarded.method_mut() = parts.method;
    *forwarded.uri_mut() = path.parse()?;
    *forwarded.headers_mut() = headers;
    let response = channel.oneshot(forwarded).await;
    let response = response.map_err(|error| {
        let message = anyhow::anyhow!(tepui_errors::chain(&error));
        let error = anyhow::Error::new(error);
        if error.chain().any(|it| it.is::<tonic::ConnectError>()) {
            message.context(NotSent)
        } else {
            message
        }
    })?;
    Ok(response.map(Body::new))
}

/// Serves requests forwarded by other masters, until shutdown.
pub(crate) async fn serve_forwarded(
    app: Arc<AppContext>,
    router: Router,
    mut connections: mpsc::Receiver<PeerConnection>,
) {
    let mut http = auto::Builder::new(TokioExecutor::new()).http2_only();
    http.http2()
        .timer(TokioTimer::new())
        .max_concurrent_streams(MAX_FORWARDED_REQUESTS)
        .keep_alive_interval(Some(Duration::from_secs(20)));
    loop {
        let connection = tokio::select! {
            Some(connection) = connections.recv() => connection,
            () = app.stop.stopped() => return,
        };
        let (app, router, http) = (app.clone(), router.clone(), http.clone());
        tokio::spawn(async move {
            let is_trusted = !app.peers.security.is_open();
            let accounts = app.settings.authenticator.clone();
            let service =
                tower::service_fn(move |request: http::Request<hyper::body::Incoming>| {
                    let request = prepare_forwarded_request(request.map(Body::new), is_trusted);
                    let (router, accounts) = (router.clone(), accounts.current());
                    async move {
                        let (parts, body) = request.into_parts();
                        check_stored_password(accounts, &parts.headers).await;
                        router.oneshot(http::Request::from_parts(parts, body)).await
                    }
                });
            let service = TowerToHyperService::new(service);
            let result = http.serve_connection(TokioIo::new(connection), service);
            tokio::select! {
                result = result => if let Err(error) = result {
                    tracing::debug!(error, "a request-forwarding connection from another master failed");
                },
                () = app.stop.stopped() => {}
            }
        });
    }
}

/// Marks a request as forwarded. Its principal and client address headers are honored only if
/// `is_trusted` is set.
fn prepare_forwarded_request(
    mut request: http::Request<Body>,
    is_trusted: bool,
) -> http::Request<Body> {
    let headers: &mut HeaderMap = request.headers_mut();
    let client = headers.remove(CLIENT_ADDRESS_HEADER).filter(|_| is_trusted);
    if !is_trusted {
        headers.remove(VERIFIED_PRINCIPAL);
    }
    let client = client.and_then(|it| it.to_str().ok()?.parse::<SocketAddr>().ok());
    if let Some(client) = client {
        request.extensions_mut().insert(ConnectInfo(client));
    }
    request.extensions_mut().insert(ForwardedMarker);
    request
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forwards_ui_requests_and_tepui_endpoints() {
        let parts = |uri: &str, is_ui: bool| {
            let mut request = http::Request::get(uri);
            if is_ui {
                request = request.header("tepui-ui", "1");
            }
            request.body(()).unwrap().into_parts().0
        };
        for (path, is_ui, expected) in [
            ("tepui/v1/list", false, true),
            ("tepui/v1/list", true, true),
            ("state", false, false),
            ("state", true, true),
            ("tepui/v1/masters/add", false, false),
            ("tepui/v1/masters", true, true),
            ("tepui/v1/whoami", true, false),
            ("ui", true, false),
        ] {
            let actual = should_forward(path, &parts("/", is_ui));
            assert_eq!(actual, expected, "{path} {is_ui}");
        }
        let stale = parts("/tepui/v1/list/tasks?stale=true", true);
        assert!(!should_forward("tepui/v1/list", &stale));
    }

    #[test]
    fn identity_headers_are_ignored_from_untrusted_peers() {
        for is_trusted in [true, false] {
            let mut request = http::Request::new(Body::empty());
            set_verified_principal(request.headers_mut(), &"ops".into());
            let address = HeaderValue::from_static("10.0.0.1:5");
            request.headers_mut().insert(CLIENT_ADDRESS_HEADER, address);
            let request = prepare_forwarded_request(request, is_trusted);
            assert_eq!(
                request.headers().contains_key(VERIFIED_PRINCIPAL),
                is_trusted
            );
            let client = request.extensions().get::<ConnectInfo<SocketAddr>>();
            assert_eq!(client.is_some(), is_trusted);
        }
    }
}
