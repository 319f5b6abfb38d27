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
    api::context::{App, Place, STALE, no_leader},
    shell::peers::channel::{Connection, Purpose, REQUESTS},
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
    accounts::{CERTIFIED, certify, identify},
    web_ui::is_page,
    respond,
    routing::{Entered, Request, parameter},
};
use tokio::sync::mpsc;
use tonic::transport::Channel;
use tower::ServiceExt;

/// Where the client was, for the log of the leader: `address:port`.
const CLIENT: HeaderName = HeaderName::from_static("tepui-client");
/// What a request says of its connection, and not of itself.
const OF_CONNECTION: [HeaderName; 9] = [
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
const REDIRECTED: [&str; 4] = [
    "tepui/v1/backup",
    "tepui/v1/kill",
    "tepui/v1/masters",
    "tepui/v1/panic",
];
/// What every master answers for itself, whoever asks.
const OWN: [&str; 6] = [
    "",
    "health",
    "redirect",
    "tepui/v1/session",
    "tepui/v1/whoami",
    "ui",
];

/// Came from another master. Nothing that comes over the clients' port has it.
#[derive(Debug, Clone)]
struct PassedOn;

/// The connection to the leader.
#[derive(Debug, Default)]
pub(crate) struct Forward(Mutex<Option<(String, Channel)>>);

impl Forward {
    /// # Errors
    /// The leader is not known, or cannot be reached.
    async fn way(&self, app: &App) -> anyhow::Result<Channel> {
        let way = || self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let leader = app.peers.leader_raft_address();
        let leader = leader.ok_or_else(|| anyhow::anyhow!("nobody leads"))?;
        if let Some((to, channel)) = &*way()
            && *to == leader
        {
            return Ok(channel.clone());
        }
        let connected = app.peers.security.connect_for(Purpose::Clients, &leader);
        let channel = connected.await?;
        *way() = Some((leader, channel.clone()));
        Ok(channel)
    }
}

/// Whether a request is one for the leader, wherever it comes.
fn is_for_leader(path: &str, parts: &Parts) -> bool {
    let is_call =
        path.starts_with("tepui/v1/") && !REDIRECTED.iter().any(|it| path.starts_with(it));
    let asks_here = parts.headers.contains_key(STALE)
        || parameter(parts.uri.query(), "stale").is_some_and(|it| it == "true");
    (is_call || is_page(&parts.headers)) && !OWN.contains(&path) && !asks_here
}

/// Answers a request that has been let in, or has the leader do that.
pub(crate) async fn answer(app: Arc<App>, entered: Entered<'_, App>) -> Response {
    let parts = &entered.request.parts;
    let came = parts.extensions.get::<PassedOn>().is_some();
    if !is_for_leader(entered.path(), parts) {
        entered.answer(app).await
    } else if matches!(parts.method, Method::GET | Method::HEAD) {
        read(app, entered, came).await
    } else {
        write(app, entered, came).await
    }
}

/// A read may be tried again.
async fn read(app: Arc<App>, entered: Entered<'_, App>, came: bool) -> Response {
    loop {
        let leader = match app.place(&entered.request.parts.headers).await {
            Place::Here => return entered.answer(app).await,
            Place::There(leader) if !came => leader,
            _ => return answer_from_past(app, entered).await,
        };
        let answer = tokio::select! {
            answer = pass(&app, entered.without_body().request) => answer,
            // It may hang: the next one knows.
            () = deposed(&app, &leader) => continue,
        };
        match answer {
            Ok(response) => return response,
            Err(error) => {
                tracing::debug!(error = format!("{error:#}"), "the leader does not answer");
                return answer_from_past(app, entered).await;
            }
        }
    }
}

async fn write(app: Arc<App>, entered: Entered<'_, App>, came: bool) -> Response {
    let leader = match app.place(&entered.request.parts.headers).await {
        Place::Here => return entered.answer(app).await,
        Place::There(leader) if !came => leader,
        _ => return no_leader(),
    };
    let problem = tokio::select! {
        answer = pass(&app, entered.request) => match answer {
            Ok(response) => return response,
            Err(error) => format!("{error:#}"),
        },
        () = deposed(&app, &leader) => "another master leads, or none".to_owned(),
    };
    let reason = format!("the leader did not answer, and may have done it or not: {problem}\n");
    respond::text(StatusCode::SERVICE_UNAVAILABLE, reason)
}

/// Waits until `leader` does not lead any more.
async fn deposed(app: &App, leader: &str) {
    let mut leadership = app.leadership.clone();
    let changed = leadership.wait_for(|it| it.leader.as_deref() != Some(leader));
    if changed.await.is_err() {
        // This master ends, and its connections with it.
        std::future::pending().await
    }
}

async fn answer_from_past(app: Arc<App>, mut entered: Entered<'_, App>) -> Response {
    let headers = &mut entered.request.parts.headers;
    headers.insert(STALE, HeaderValue::from_static("true"));
    let response = entered.answer(app).await;
    match response.status() {
        // It needs a leader, and the one that is known is no help.
        StatusCode::TEMPORARY_REDIRECT => no_leader(),
        _ => response,
    }
}

/// Has the leader answer.
async fn pass(app: &App, request: Request) -> anyhow::Result<Response> {
    let way = app.forward.way(app).await?;
    let Request {
        parts,
        body,
        client,
        ..
    } = request;
    let mut headers = parts.headers;
    // Also where it was not asked for: the answer may say what he could change.
    let authority = app.settings.authority.now();
    let known = client.principal.clone();
    let known = known.or_else(|| identify(&authority, &headers));
    OF_CONNECTION.iter().for_each(|it| drop(headers.remove(it)));
    headers.remove(CERTIFIED);
    if !app.peers.security.is_open() {
        headers.remove(header::AUTHORIZATION);
        headers.remove(header::COOKIE);
        if let Some(principal) = &known {
            certify(&mut headers, principal);
        }
        if let Some(address) = client.address {
            headers.insert(CLIENT, HeaderValue::try_from(address.to_string())?);
        }
    }
    let path = parts.uri.path_and_query().map_or("/", |it| it.as_str());
    let mut passed = http::Request::new(tonic::body::Body::new(body));
    *passed.method_mut() = parts.method;
    *passed.uri_mut() = path.parse()?;
    *passed.headers_mut() = headers;
    let response = way.oneshot(passed).await;
    let response = response.map_err(|error| anyhow::anyhow!(tepui_errors::chain(&error)))?;
    Ok(response.map(Body::new))
}

/// Answers what other masters pass on, until told to stop.
pub(crate) async fn serve(
    app: Arc<App>,
    router: Router,
    mut connections: mpsc::Receiver<Connection>,
) {
    let mut http = auto::Builder::new(TokioExecutor::new()).http2_only();
    http.http2()
        .timer(TokioTimer::new())
        .max_concurrent_streams(REQUESTS)
        .keep_alive_interval(Some(Duration::from_secs(20)));
    loop {
        let connection = tokio::select! {
            Some(connection) = connections.recv() => connection,
            () = app.stop.stopped() => return,
        };
        let (app, router, http) = (app.clone(), router.clone(), http.clone());
        tokio::spawn(async move {
            let trusts = !app.peers.security.is_open();
            let service =
                tower::service_fn(move |request: http::Request<hyper::body::Incoming>| {
                    let request = receive(request.map(Body::new), trusts);
                    let router = router.clone();
                    async move { router.oneshot(request).await }
                });
            let service = TowerToHyperService::new(service);
            let served = http.serve_connection(TokioIo::new(connection), service);
            tokio::select! {
                served = served => if let Err(error) = served {
                    tracing::debug!(error, "a connection of a master's clients ended");
                },
                () = app.stop.stopped() => {}
            }
        });
    }
}

/// A request as it came to the other master, whose word counts if it is `trusted`.
fn receive(mut request: http::Request<Body>, trusted: bool) -> http::Request<Body> {
    let headers: &mut HeaderMap = request.headers_mut();
    let client = headers.remove(CLIENT).filter(|_| trusted);
    if !trusted {
        headers.remove(CERTIFIED);
    }
    let client = client.and_then(|it| it.to_str().ok()?.parse::<SocketAddr>().ok());
    if let Some(client) = client {
        request.extensions_mut().insert(ConnectInfo(client));
    }
    request.extensions_mut().insert(PassedOn);
    request
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_and_their_calls_are_for_the_leader() {
        let parts = |uri: &str, page: bool| {
            let mut request = http::Request::get(uri);
            if page {
                request = request.header("tepui-ui", "1");
            }
            request.body(()).unwrap().into_parts().0
        };
        for (path, page, expected) in [
            ("tepui/v1/list", false, true),
            ("tepui/v1/list", true, true),
            ("state", false, false),
            ("state", true, true),
            ("tepui/v1/masters/add", false, false),
            ("tepui/v1/masters", true, true),
            ("tepui/v1/whoami", true, false),
            ("ui", true, false),
        ] {
            let found = is_for_leader(path, &parts("/", page));
            assert_eq!(found, expected, "{path} {page}");
        }
        let stale = parts("/tepui/v1/list/tasks?stale=true", true);
        assert!(!is_for_leader("tepui/v1/list", &stale));
    }

    #[test]
    fn strangers_vouch_for_nobody() {
        for trusted in [true, false] {
            let mut request = http::Request::new(Body::empty());
            certify(request.headers_mut(), &"ops".into());
            let address = HeaderValue::from_static("10.0.0.1:5");
            request.headers_mut().insert(CLIENT, address);
            let request = receive(request, trusted);
            assert_eq!(request.headers().contains_key(CERTIFIED), trusted);
            let client = request.extensions().get::<ConnectInfo<SocketAddr>>();
            assert_eq!(client.is_some(), trusted);
        }
    }
}
