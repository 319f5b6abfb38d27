//! `--private_status`: what the statistics port serves while it needs credentials.
//!
//! HAProxy cannot ask the masters about a client. So the port forwards every request but the health
//! check to this process, which fetches HAProxy's statistics for those whom it admits.

use crate::{
    config::{PRIORITY_PATH, STATISTICS_SOCKET, STATUS_SOCKET},
    work_dir::WorkDir,
};
use anyhow::Result;
use axum::{
    Router,
    body::Body,
    extract::{Request, State},
    http::{StatusCode, Uri, header::CONTENT_TYPE},
    middleware::{Next, from_fn_with_state},
    response::{IntoResponse as _, Response},
    routing::get,
};
use std::{path::PathBuf, time::Duration};
use tepui_discovery::Viewers;

/// The paths that name no service. Any other needs credentials.
const OPEN_PATHS: [&str; 3] = [PRIORITY_PATH, "/tepui/status", "/tepui/metrics"];
/// HAProxy's own timeout for the port.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Returns a client for a Unix socket. It takes any host in a URL.
///
/// # Errors
/// The client cannot be initialized.
pub fn socket_client(socket: PathBuf) -> Result<reqwest::Client> {
    tepui_tls::install_crypto();
    let client = reqwest::Client::builder().unix_socket(socket);
    // An idle connection would stay with an old worker.
    let client = client.pool_max_idle_per_host(0).timeout(TIMEOUT);
    Ok(client.no_proxy().tls_certs_only([]).build()?)
}

/// Adds HAProxy's statistics to the `status` routes, and guards them all.
pub(crate) fn routes(dir: &WorkDir, status: Router, viewers: Viewers) -> Result<Router> {
    let statistics = Router::new()
        .route("/haproxy", get(fetch_statistics))
        .route("/metrics", get(fetch_statistics))
        .with_state(socket_client(dir.socket(STATISTICS_SOCKET))?);
    let routes = status.merge(statistics);
    Ok(routes.layer(from_fn_with_state(viewers, guard)))
}

async fn guard(viewers: State<Viewers>, request: Request, next: Next) -> Response {
    let path = request.uri().path();
    if path.starts_with("/_mlb_signal") {
        let remedy = format!("root can reload HAProxy through {STATUS_SOCKET} in --work_dir\n");
        (StatusCode::FORBIDDEN, remedy).into_response()
    } else if OPEN_PATHS.contains(&path) {
        next.run(request).await
    } else {
        Viewers::admit(viewers, request, next).await
    }
}

async fn fetch_statistics(State(haproxy): State<reqwest::Client>, uri: Uri) -> Response {
    let target = uri.path_and_query().map_or("/", |target| target.as_str());
    let Ok(response) = haproxy.get(format!("http://haproxy{target}")).send().await else {
        return (StatusCode::SERVICE_UNAVAILABLE, "try again\n").into_response();
    };
    let content_type = response.headers().get(CONTENT_TYPE).cloned();
    let headers = content_type.map(|value| [(CONTENT_TYPE, value)]);
    let (status, body) = (response.status(), response.bytes_stream());
    (status, headers, Body::from_stream(body)).into_response()
}
