//! Serves the status paths on a Unix socket, to which HAProxy's statistics port forwards. With
//! `--private_status`, that port gets a second socket, which `private_status` guards.

use crate::{
    config::{self, CONFIG_FILE, PRIORITY_PATH},
    fitness::Verdict,
    plan::{APP_MAP, HOST_MAP, PATH_MAP, WILDCARD_MAP},
    report::Report,
    runtime::Runtime,
    work_dir::WorkDir,
};
use anyhow::{Context as _, Result};
use axum::{
    Router,
    body::to_bytes,
    extract::State,
    http::{HeaderMap, StatusCode, Uri, header::CONTENT_LENGTH},
    middleware::map_response,
    response::Response,
};
use std::{
    fs::{self, Permissions},
    os::unix::fs::PermissionsExt as _,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
};
use tepui_discovery::Viewers;
use tepui_endpoints::{balancer::VersionTraffic, format_version};
use tokio::{net::UnixListener, sync::watch};

#[derive(Clone)]
struct Status {
    dir: Arc<WorkDir>,
    wants_reload: Arc<AtomicBool>,
    verdicts: watch::Receiver<Verdict>,
}

/// Returns the balancer's own paths. Those for signals set `wants_reload`.
pub(crate) fn routes(
    dir: Arc<WorkDir>,
    wants_reload: Arc<AtomicBool>,
    verdicts: watch::Receiver<Verdict>,
) -> Router {
    Router::new().fallback(respond).with_state(Status {
        dir,
        wants_reload,
        verdicts,
    })
}

/// Opens a socket that only this user can connect to, and returns its server.
pub(crate) fn listen(
    dir: &WorkDir,
    name: &str,
    routes: Router,
) -> Result<impl Future<Output = ()> + Send + use<>> {
    let path = dir.socket(name);
    _ = fs::remove_file(&path);
    let listener = UnixListener::bind(&path).context("cannot make a socket in --work_dir")?;
    fs::set_permissions(&path, Permissions::from_mode(0o600))
        .context("cannot protect a socket in --work_dir")?;
    Ok(async move { _ = axum::serve(listener, routes).await })
}

/// Renders the counters of the traffic report for Prometheus.
fn traffic_metrics(traffic: &[VersionTraffic]) -> String {
    let counter = |name: &str, help: &str, value: fn(&VersionTraffic) -> f64| {
        let mut text = format!("# HELP {name} {help}\n# TYPE {name} counter\n");
        for totals in traffic {
            let key = totals.service.replace('\\', r"\\");
            let key = key.replace('"', r#"\""#).replace('\n', r"\n");
            let (framework, service) = key.split_once('/').unwrap_or(("", &key));
            let version = format_version(totals.version).unwrap_or_default();
            let labels =
                format!(r#"framework_id="{framework}",service="{service}",version="{version}""#);
            text += &format!("{name}{{{labels}}} {}\n", value(totals));
        }
        text
    };
    let help = "Requests that the tasks of a version have answered or failed.";
    let requests = counter("tepui_lb_requests_total", help, |it| it.requests as f64);
    let help = "5xx responses, failed connections and broken responses.";
    let errors = counter("tepui_lb_request_errors_total", help, |it| it.errors as f64);
    let help = "The sum of the response times.";
    let seconds = |it: &VersionTraffic| it.total_ms as f64 / 1000.0;
    requests + &errors + &counter("tepui_lb_response_seconds_total", help, seconds)
}

/// Adds the balancer's own metrics to those that all discovery programs have. With `viewers`, only they
/// get those that name services. The rest needs no master, since it tells when there is none.
pub(crate) fn with_metrics(
    shared: Router,
    bad_certificate_files: Arc<AtomicUsize>,
    report: watch::Receiver<Report>,
    viewers: Option<Viewers>,
) -> Router {
    const NAME: &str = "tepui_lb_bad_certificate_files";
    shared.route_layer(map_response(
        move |uri: Uri, headers: HeaderMap, response: Response| {
            let count = bad_certificate_files.load(Ordering::Relaxed);
            let (mut traffic, viewers) = (report.borrow().traffic.clone(), viewers.clone());
            async move {
                if uri.path() != "/tepui/metrics" {
                    return response;
                }
                if let Some(viewers) = viewers
                    && viewers.check(&headers).await.is_err()
                {
                    traffic = Default::default();
                }
                let (mut head, body) = response.into_parts();
                head.headers.remove(CONTENT_LENGTH);
                let others = to_bytes(body, usize::MAX).await.unwrap_or_default();
                let text = format!(
                    "{}# HELP {NAME} Certificate files that are unusable or have expired.\n\
                 # TYPE {NAME} gauge\n{NAME} {count}\n{}",
                    String::from_utf8_lossy(&others),
                    traffic_metrics(&traffic),
                );
                Response::from_parts(head, text.into())
            }
        },
    ))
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
            return if status.verdicts.borrow().has_priority {
                (StatusCode::OK, "full\n".to_owned())
            } else {
                (StatusCode::SERVICE_UNAVAILABLE, "lowest\n".to_owned())
            };
        }
        _ => return (StatusCode::NOT_FOUND, "see /haproxy?stats\n".to_owned()),
    };
    match text {
        Some(text) => (StatusCode::OK, text),
        None => (StatusCode::SERVICE_UNAVAILABLE, "try again\n".to_owned()),
    }
}
