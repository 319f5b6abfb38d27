//! Requests that a master passes on to the one that leads, because who sends them cannot go there: browsers follow no
//! redirect to another host, and may not know its name.
//!
//! ```text
//!  browser ──► follower: lets it in ──(masters' port)──► leader: lets it in, answers
//! ```
//!
//! They go over connections between masters, on which each end has proved that it belongs to the cluster. There
//! a follower says whom it has let in, so passwords, cookies and certificates stay where they were shown. Where
//! masters prove nothing (`--insecure_peers`, loopback) its word counts for nothing: passwords and cookies are passed on,
//! and a certificate is of no use at the leader.
//!
//! While nobody leads, or the leader does not answer, reads are answered from what this master has, marked as stale,
//! and writes are refused.

use crate::{
    api::context::{AppContext, LeaderLocation, STALE_HEADER, no_leader_response},
    shell::peers::channel::{ConnectionPurpose, MAX_FORWARDED_REQUESTS, PeerConnection},
};
use axum::{Router, body::Body, extract::ConnectInfo, response::Response};
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header, request::Parts};
use hyper_util::{
    rt::{TokioExecutor, TokioIo, TokioTimer},
    server::conn::auto,
    service::TowerToHyperService,
};
use std::{
    net::SocketAddr,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};
use tepui_server::{
    accounts::{VERIFIED_PRINCIPAL, identify, set_verified_principal},
    respond,
    routing::{AdmittedRequest, RoutedRequest, query_param},
    web_ui::is_ui_request,
};
use tokio::sync::mpsc;
use tonic::transport::Channel;
use tower::ServiceExt;

/// Where the client was, for the log of the leader: `address:port`.
const CLIENT_ADDRESS_HEADER: HeaderName = HeaderName::from_static("tepui-client");
/// What a request says of its connection, and not of itself.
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

/// What programs ask for, which follow redirects, and go on with the leader themselves.
const REDIRECTED_PATHS: [&str; 4] = [
    "tepui/v1/backup",
    "tepui/v1/kill",
    "tepui/v1/masters",
    "tepui/v1/panic",
];
/// What every master answers for itself, whoever asks.
const LOCAL_PATHS: [&str; 6] = [
    "",
    "health",
    "redirect",
    "tepui/v1/session",
    "tepui/v1/whoami",
    "ui",
];

/// Came from another master. Nothing that comes over the clients' port has it.
#[derive(Debug, Clone)]
struct ForwardedMarker;

/// The connection to the leader.
#[derive(Debug, Default)]
pub(crate) struct LeaderForwarder(Mutex<Option<(String, Channel)>>);

impl LeaderForwarder {
    /// # Errors
    /// The leader is not known, or cannot be reached.
    async fn leader_channel(&self, app: &AppContext) -> anyhow::Result<Channel> {
        let cached = || self.0.lock().unwrap_or_else(PoisonError::into_inner);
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

/// Whether a request is one for the leader, wherever it comes.
fn should_forward(path: &str, parts: &Parts) -> bool {
    let is_forwarded_path =
        path.starts_with("tepui/v1/") && !REDIRECTED_PATHS.iter().any(|it| path.starts_with(it));
    let wants_stale_read = parts.headers.contains_key(STALE_HEADER)
        || query_param(parts.uri.query(), "stale").is_some_and(|it| it == "true");
    (is_forwarded_path || is_ui_request(&parts.headers))
        && !LOCAL_PATHS.contains(&path)
        && !wants_stale_read
}

/// Answers a request that has been let in, or has the leader do that.
pub(crate) async fn handle_or_forward(
    app: Arc<AppContext>,
    admitted: AdmittedRequest<'_, AppContext>,
) -> Response {
    let parts = &admitted.request.parts;
    let is_forwarded = parts.extensions.get::<ForwardedMarker>().is_some();
    if !should_forward(admitted.path(), parts) {
        admitted.run_handler(app).await
    } else if matches!(parts.method, Method::GET | Method::HEAD) {
        forward_read(app, admitted, is_forwarded).await
    } else {
        forward_write(app, admitted, is_forwarded).await
    }
}

/// A read may be tried again.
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
            // It may hang: the next one knows.
            () = wait_for_leader_change(&app, &leader) => continue,
        };
        match result {
            Ok(response) => return response,
            Err(error) => {
                tracing::debug!(
                    error = format!("{error:#}"),
                    "failed to forward a read to the leader"
                );
                return respond_from_stale_state(app, admitted).await;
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

/// Waits until `leader` does not lead any more.
async fn wait_for_leader_change(app: &AppContext, leader: &str) {
    let mut leadership = app.leadership.clone();
    let changed = leadership.wait_for(|it| it.leader.as_deref() != Some(leader));
    if changed.await.is_err() {
        // This master ends, and its connections with it.
        std::future::pending().await
    }
}

async fn respond_from_stale_state(
    app: Arc<AppContext>,
    mut admitted: AdmittedRequest<'_, AppContext>,
) -> Response {
    let headers = &mut admitted.request.parts.headers;
    headers.insert(STALE_HEADER, HeaderValue::from_static("true"));
    let response = admitted.run_handler(app).await;
    match response.status() {
        // It needs a leader, and the one that is known is no help.
        StatusCode::TEMPORARY_REDIRECT => no_leader_response(),
        _ => response,
    }
}

/// Has the leader answer.
async fn send_to_leader(app: &AppContext, request: RoutedRequest) -> anyhow::Result<Response> {
    let channel = app.forwarder.leader_channel(app).await?;
    let RoutedRequest {
        parts,
        body,
        client,
        ..
    } = request;
    let mut headers = parts.headers;
    // Also where it was not asked for: the answer may say what he could change.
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
    let response = response.map_err(|error| anyhow::anyhow!(tepui_errors::chain(&error)))?;
    Ok(response.map(Body::new))
}

/// Answers what other masters pass on, until told to stop.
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
            let service =
                tower::service_fn(move |request: http::Request<hyper::body::Incoming>| {
                    let request = prepare_forwarded_request(request.map(Body::new), is_trusted);
                    let router = router.clone();
                    async move { router.oneshot(request).await }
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

/// A request as it came to the other master, whose word counts if it is `trusted`.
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
