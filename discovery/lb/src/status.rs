//! Serves the status paths on a Unix socket, to which HAProxy's statistics port forwards.

use crate::{
    config::{self, CONFIG_FILE, PRIORITY_PATH, STATUS_SOCKET},
    fitness::Verdict,
    plan::{APP_MAP, HOST_MAP, PATH_MAP, WILDCARD_MAP},
    runtime::Runtime,
    work_dir::WorkDir,
};
use anyhow::{Context as _, Result};
use axum::{
    Router,
    body::to_bytes,
    extract::State,
    http::{StatusCode, Uri, header::CONTENT_LENGTH},
    middleware::map_response,
    response::Response,
};
use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicUsize, Ordering},
};
use tokio::{net::UnixListener, sync::watch};

#[derive(Clone)]
struct Status {
    dir: Arc<WorkDir>,
    wants_reload: Arc<AtomicBool>,
    verdicts: watch::Receiver<Verdict>,
}

/// Opens the socket, and returns the server, which also has the `shared` routes. The signal paths
/// set `wants_reload`.
pub(crate) fn listen(
    dir: Arc<WorkDir>,
    wants_reload: Arc<AtomicBool>,
    verdicts: watch::Receiver<Verdict>,
    shared: Router,
) -> Result<impl Future<Output = ()> + Send + 'static> {
    let path = dir.socket(STATUS_SOCKET);
    _ = std::fs::remove_file(&path);
    let listener = UnixListener::bind(path).context("cannot make a socket in --work_dir")?;
    let router = Router::new()
        .fallback(respond)
        .with_state(Status {
            dir,
            wants_reload,
            verdicts,
        })
        .merge(shared);
    Ok(async move { _ = axum::serve(listener, router).await })
}

/// Adds the balancer's own gauge to the metrics that all discovery programs have.
pub(crate) fn with_metrics(shared: Router, bad_certificate_files: Arc<AtomicUsize>) -> Router {
    const NAME: &str = "tepui_lb_bad_certificate_files";
    shared.route_layer(map_response(move |uri: Uri, response: Response| {
        let count = bad_certificate_files.load(Ordering::Relaxed);
        async move {
            if uri.path() != "/tepui/metrics" {
                return response;
            }
            let (mut head, body) = response.into_parts();
            head.headers.remove(CONTENT_LENGTH);
            let others = to_bytes(body, usize::MAX).await.unwrap_or_default();
            let text = format!(
                "{}# HELP {NAME} Certificate files that are unusable or have expired.\n\
                 # TYPE {NAME} gauge\n{NAME} {count}\n",
                String::from_utf8_lossy(&others)
            );
            Response::from_parts(head, text.into())
        }
    }))
}

async fn respond(State(status): State<Status>, uri: Uri) -> (StatusCode, String) {
    let read = |name| tokio::fs::read_to_string(status.dir.path.join(name));
    let text = match uri.path() {
        "/_haproxy_getconfig" => read(CONFIG_FILE).await.ok().map(|it| config::redact(&it)),
        "/_haproxy_getvhostmap" => read(HOST_MAP).await.ok(),
        "/_haproxy_getpathmap" => read(PATH_MAP).await.ok(),
        "/_haproxy_getwildcardmap" => read(WILDCARD_MAP).await.ok(),
        "/_haproxy_getappmap" => read(APP_MAP).await.ok(),
        "/_haproxy_getpids" => Runtime(status.dir.clone())
            .processes()
            .await
            .ok()
            .map(|it| {
                let workers = it.worker.iter().chain(&it.old_workers);
                workers.map(u32::to_string).collect::<Vec<_>>().join(" ") + "\n"
            }),
        "/_mlb_signal/hup" | "/_mlb_signal/usr1" => {
            status.wants_reload.store(true, Ordering::Relaxed);
            Some("HAProxy will be reloaded\n".to_owned())
        }
        PRIORITY_PATH => {
            return match status.verdicts.borrow().has_priority {
                true => (StatusCode::OK, "full\n".to_owned()),
                false => (StatusCode::SERVICE_UNAVAILABLE, "lowest\n".to_owned()),
            };
        }
        _ => return (StatusCode::NOT_FOUND, "see /haproxy?stats\n".to_owned()),
    };
    match text {
        Some(text) => (StatusCode::OK, text),
        None => (StatusCode::SERVICE_UNAVAILABLE, "try again\n".to_owned()),
    }
}
