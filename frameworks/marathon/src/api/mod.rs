//! HTTP handlers. Requests are passed to `tepui_marathon_machine::api`, and the actions that it
//! returns are executed here.
//!
//! Every process serves the web UI itself. The UI's additional endpoints are under `/tepui/v1/`: a
//! live stream of all apps ([`ui_stream`]), and a proxy to masters and agents.

mod autoscale;
mod canary_traffic;
mod drain_status;
mod events;
mod metrics;
mod unplaceable;
mod url_metric;

use crate::config::MarathonConfig;
use axum::{Router, body::HttpBody as _, extract::Request, response::Response};
use bytes::Bytes;
use events::EventStreams;
use http::{HeaderName, HeaderValue, StatusCode, header, request::Parts};
use include_dir::{Dir, include_dir};
use metrics::MarathonMetrics;
use serde_json::{Value, json};
use std::{
    borrow::Cow,
    sync::{Arc, LazyLock},
    time::Duration,
};
use tepui_framework_runtime::{
    SchedulerHandle,
    api::{
        AuthenticatedRequest, SchedulerApi,
        change_stream::{self, ViewRenderer},
        cluster_proxy,
        response::{self, body_size, encode_response},
        shares,
        web_ui::WebUi,
    },
    drain_status::DrainStatusFollower,
    metrics::CONTENT_TYPE,
    process::{SchedulerProgram as _, ServerContext},
};
use tepui_marathon_machine::{
    MarathonScheduler, Version,
    api::{self, ApiAction, ApiSnapshot, ClientInfo, ServerInfo, ShellAction, ui_stream},
    state::SchedulerView,
    teams::visible_view,
    unplaceable::UnplaceableApps,
};
use tepui_operator_api::Api;
use tepui_service::{
    auth::{shares::ShareReport, teams::Access},
    flags::CommonFlags,
    http::{
        body, common_endpoints::run_blocking, listener::ShutdownSignal, respond::ResponseOptions,
    },
    observability::health,
    observability::{logging, system},
    security::{access, tls},
    web_ui::EmbeddedAssets,
};
use tokio::sync::{Semaphore, watch};

static WEB_UI_DIR: Dir = include_dir!("$CARGO_MANIFEST_DIR/../../web/dist/services");
static WEB_UI_ASSETS: LazyLock<EmbeddedAssets> = LazyLock::new(|| {
    let page = include_str!("../../../../web/dist/services/index.html");
    EmbeddedAssets::new(&WEB_UI_DIR, page)
});

/// Response header that names the current leader.
const LEADER_HEADER: HeaderName = HeaderName::from_static("x-marathon-leader");
/// Headers added to API responses. They disable caching, since the state can change at any time.
const DEFAULT_HEADERS: [(HeaderName, &str); 4] = [
    (header::CACHE_CONTROL, "no-cache, no-store, must-revalidate"),
    (header::PRAGMA, "no-cache"),
    (header::EXPIRES, "0"),
    (HeaderName::from_static("x-xss-protection"), "1; mode=block"),
];
/// Delay before the leader resigns, so that the response to `DELETE /v2/leader` is sent first.
const ABDICATION_DELAY: Duration = Duration::from_millis(200);
const MIN_AUTOSCALE_INTERVAL: Duration = Duration::from_secs(1);
/// Duration of a log level change that specifies none: in effect, until the process restarts.
const UNTIL_RESTART: Duration = Duration::from_secs(10 * 365 * 24 * 3600);

/// State shared by all request handlers.
struct ApiState {
    scheduler_api: SchedulerApi<MarathonScheduler>,
    server: ServerInfo,
    /// URL scheme of the listener: `http` or `https`.
    scheme: &'static str,
    /// URL scheme of the masters.
    master_scheme: &'static str,
    /// Client for the masters' operator API, for data that the scheduler API does not provide.
    operator_client: Api,
    /// `--http_max_concurrent_requests`
    request_permits: Option<Semaphore>,
    /// `--metrics_name_prefix`
    metrics_prefix: String,
    /// `--metrics_prometheus`
    has_prometheus: bool,
    metrics: MarathonMetrics,
    common_flags: CommonFlags,
    event_streams: EventStreams,
    /// The queued apps that fit on no agent, as of the last check.
    unplaceable: watch::Sender<Arc<UnplaceableApps>>,
    shutdown: ShutdownSignal,
}

/// Builds the HTTP router.
pub(crate) fn router(config: &MarathonConfig, context: ServerContext<MarathonScheduler>) -> Router {
    let flags = &config.flags;
    let name = &flags.framework_name;
    let web_ui = WebUi::new(&WEB_UI_ASSETS, &config.process, context.address, name);
    let max_requests = flags.http_max_concurrent_requests;
    let max_requests = max_requests.map(|it| usize::try_from(it).unwrap_or(usize::MAX));
    let state = Arc::new(ApiState {
        server: config.server_info(&config.settings(&context.url), &context.node),
        scheduler_api: context.api,
        scheme: tls::scheme(config.process.tls.as_ref()),
        master_scheme: match config.process.client_tls {
            Some(_) => "https",
            None => "http",
        },
        operator_client: context.cluster,
        request_permits: max_requests.map(|it| Semaphore::new(it.min(Semaphore::MAX_PERMITS))),
        metrics_prefix: format!("{}.", flags.metrics_name_prefix),
        has_prometheus: flags.metrics_prometheus,
        metrics: MarathonMetrics::default(),
        common_flags: config.startup_info().common.clone(),
        event_streams: EventStreams::new(),
        unplaceable: watch::Sender::default(),
        shutdown: context.stop,
    });
    let drain_status = DrainStatusFollower {
        handle: state.handle().clone(),
        api: state.operator_client.clone(),
        framework_id: |view| view.framework_id,
        commands: drain_status::commands,
    };
    let background = state.clone();
    let interval = flags.autoscale_interval.0.max(MIN_AUTOSCALE_INTERVAL);
    tokio::spawn(async move {
        let (handle, api) = (background.handle(), &background.operator_client);
        tokio::select! {
            () = drain_status.run() => {}
            () = autoscale::follow(handle, api, interval) => {}
            () = canary_traffic::follow(handle, api) => {}
            () = unplaceable::follow(&background) => {}
            () = background.shutdown.stopped() => {}
        }
    });
    let metrics_state = state.clone();
    tokio::spawn(async move { metrics_state.collect_metrics().await });
    web_ui.router(move |request| handle_request(state.clone(), request))
}

impl ApiState {
    /// Counts scheduler events for the metrics, until shutdown.
    async fn collect_metrics(&self) {
        tokio::select! {
            () = self.metrics.collect(self.handle()) => {}
            () = self.shutdown.stopped() => {}
        }
    }

    fn handle(&self) -> &SchedulerHandle<MarathonScheduler> {
        self.scheduler_api.handle()
    }

    /// Returns the leader's `host:port`, if it is known.
    fn leader(&self) -> Option<String> {
        let url = self.handle().leader_url()?;
        Some(url.split_once("://").map_or(&*url, |it| it.1).to_owned())
    }

    /// Returns the configuration for a request. For `/v2/info`, it links to the leading master
    /// unless `--mesos_leader_ui_url` is set.
    fn server_info(&self, path: &str) -> Cow<'_, ServerInfo> {
        let mut server = Cow::Borrowed(&self.server);
        if path
            .split('/')
            .filter(|it| !it.is_empty())
            .eq(["v2", "info"])
            && let Some(master) = self.handle().master()
            && let Some(url @ Value::Null) = server
                .to_mut()
                .config
                .pointer_mut("/marathon_config/mesos_leader_ui_url")
        {
            let (scheme, host, port) = (self.master_scheme, master.hostname(), master.port);
            *url = if host.contains(':') {
                format!("{scheme}://[{host}]:{port}/").into()
            } else {
                format!("{scheme}://{host}:{port}/").into()
            };
        }
        server
    }

    fn view(&self) -> SchedulerView {
        let unplaceable = self.unplaceable.borrow().clone();
        unplaceable.annotate(self.handle().view().unwrap_or_default())
    }

    fn shares(&self, access: &Access) -> ShareReport {
        let report = tepui_marathon_machine::shares::report(access, &self.view());
        self.scheduler_api.open_requests().add_to(report, access)
    }
}

fn now() -> Version {
    // Float-to-integer casts saturate.
    Version((system::now() * 1000.0) as i64)
}

/// Renders the snapshots and deltas of the web UI's service list, for one client.
#[derive(Clone)]
struct ServicesRenderer {
    unplaceable: watch::Receiver<Arc<UnplaceableApps>>,
    /// The value of `unplaceable` that the client has.
    sent: watch::Sender<Arc<UnplaceableApps>>,
    access: Access,
}

impl ServicesRenderer {
    fn visible(&self, view: &SchedulerView, unplaceable: &UnplaceableApps) -> SchedulerView {
        visible_view(&self.access, unplaceable.annotate(view.clone()))
    }
}

impl ViewRenderer<SchedulerView> for ServicesRenderer {
    fn snapshot(&self, view: &SchedulerView, is_stale: bool) -> Vec<u8> {
        let current = self.unplaceable.borrow().clone();
        self.sent.send_replace(current.clone());
        ui_stream::full_snapshot(&self.visible(view, &current), now(), is_stale)
    }

    fn delta(&self, before: &SchedulerView, view: &SchedulerView) -> Option<Vec<u8>> {
        let current = self.unplaceable.borrow().clone();
        let sent = self.sent.send_replace(current.clone());
        let before = self.visible(before, &sent);
        ui_stream::delta(&before, &self.visible(view, &current), now())
    }
}

async fn handle_request(state: Arc<ApiState>, request: Request) -> Response {
    let request_metrics = state.metrics.http.start_request(body_size(request.body()));
    let response = match state.scheduler_api.authenticate(request) {
        Ok(authenticated) => state.clone().dispatch_with_limit(authenticated).await,
        Err(rejection) => *rejection,
    };
    let mut response = response::text_error_to_json(response, |_, reason| error_json(reason)).await;
    request_metrics.record_response(response.status(), body_size(response.body()));
    let headers = response.headers_mut();
    for (name, value) in DEFAULT_HEADERS {
        let value = HeaderValue::from_static(value);
        headers.entry(name).or_insert(value);
    }
    let leader = state.handle().leader_url();
    if let Some(leader) = leader.and_then(|it| HeaderValue::try_from(it).ok()) {
        headers.entry(LEADER_HEADER).or_insert(leader);
    }
    response
}

/// Returns an error body in the format that Marathon clients expect.
fn error_json(reason: &str) -> Value {
    json!({ "message": reason })
}

fn error_response(status: StatusCode, reason: &str) -> Response {
    response::json(status, &error_json(reason))
}

impl ApiState {
    /// Dispatches a request to the leader, or responds with 503 if `--http_max_concurrent_requests`
    /// is exceeded.
    async fn dispatch_with_limit(self: Arc<Self>, authenticated: AuthenticatedRequest) -> Response {
        let permit = self.request_permits.as_ref().map(Semaphore::try_acquire);
        if let Some(Err(_)) = permit {
            let reason = "too many concurrent requests (limit: --http_max_concurrent_requests)";
            return error_response(StatusCode::SERVICE_UNAVAILABLE, reason);
        }
        let state = self.clone();
        let handle_locally = |client, request| state.handle_on_leader(client, request);
        self.scheduler_api
            .dispatch(authenticated, handle_locally)
            .await
    }

    /// Handles an authenticated request in the leader's process.
    async fn handle_on_leader(
        self: Arc<Self>,
        client: access::ClientIdentity,
        request: Request,
    ) -> Response {
        let (parts, body) = request.into_parts();
        if let Some(response) = self.handle_ui_request(&parts).await {
            return response;
        }
        // Most requests have no body, so there is nothing to wait for.
        let bytes = if body.is_end_stream() {
            Bytes::new()
        } else {
            match body::read(&parts.headers, body).await {
                Ok(bytes) => bytes,
                Err(rejection) => return *rejection,
            }
        };
        let options = ResponseOptions::from_request(&parts);
        let client = ClientInfo {
            address: client
                .address
                .map_or_else(String::new, |it| it.ip().to_string()),
            principal: client.principal.map(|it| it.to_string()),
            scheme: self.scheme,
        };
        let state = self.clone();
        let access: Access = parts.extensions.get().cloned().unwrap_or_default();
        let (address, principal) = (client.address.clone(), client.principal.clone());
        // Run on the blocking pool: the state can be large, and a response may serialize all of it.
        let handled = run_blocking(move || {
            let request = http::Request::from_parts(parts, bytes);
            let snapshot = ApiSnapshot {
                view: state.view(),
                leader: state.leader(),
                now: now(),
            };
            let server = state.server_info(request.uri().path());
            match api::handle(&server, &snapshot, &client, &request) {
                ApiAction::Respond(api_response) => {
                    HandlerOutcome::Response(encode_response(&options, api_response))
                }
                handled => HandlerOutcome::Deferred(handled, options),
            }
        });
        match handled.await {
            HandlerOutcome::Response(response) => response,
            HandlerOutcome::Deferred(ApiAction::Respond(api_response), options) => {
                encode_response(&options, api_response)
            }
            HandlerOutcome::Deferred(ApiAction::Submit(command, render_reply), options) => {
                match self.handle().execute_as(principal, *command).await {
                    Ok(reply) => encode_response(&options, render_reply(reply)),
                    Err(error) => error_response(error.status(), &error.to_string()),
                }
            }
            HandlerOutcome::Deferred(ApiAction::StreamEvents(filter), _) => {
                events::serve_event_stream(&self, address, access, filter)
            }
            HandlerOutcome::Deferred(ApiAction::RunInShell(action), options) => {
                self.run_shell_action(action, &access, &options)
            }
        }
    }

    /// Handles the web UI's endpoints under `/tepui/v1/`. Returns `None` for any other path.
    async fn handle_ui_request(self: &Arc<Self>, parts: &Parts) -> Option<Response> {
        let path = parts.uri.path().strip_prefix("/tepui/v1/")?;
        let response = match path {
            "services" => {
                change_stream::serve_change_stream(
                    self.handle(),
                    &self.shutdown,
                    parts,
                    ServicesRenderer {
                        unplaceable: self.unplaceable.subscribe(),
                        sent: watch::Sender::default(),
                        access: parts.extensions.get().cloned().unwrap_or_default(),
                    },
                )
                .await
            }
            "shares" => {
                let state = self.clone();
                let access: Access = parts.extensions.get().cloned().unwrap_or_default();
                shares::respond_with(&run_blocking(move || state.shares(&access)).await, parts)
            }
            _ if cluster_proxy::is_proxied_path(path) => {
                let framework = self.view().framework_id;
                cluster_proxy::proxy_request(
                    &self.operator_client,
                    self.handle(),
                    framework.as_deref(),
                    path,
                    parts,
                )
                .await
            }
            _ => return None,
        };
        Some(response)
    }

    /// Executes an action that needs the process: logging, metrics or abdication.
    fn run_shell_action(
        &self,
        action: ShellAction,
        access: &Access,
        options: &ResponseOptions,
    ) -> Response {
        match action {
            ShellAction::ListLoggers => {
                let level = match logging::level() {
                    0 => self.server.flags.get("logging_level").cloned(),
                    1 => Some("DEBUG".to_owned()),
                    _ => Some("TRACE".to_owned()),
                };
                json_response(options, &json!({ "ROOT": level }))
            }
            ShellAction::SetLogLevel {
                level,
                duration,
                response: api_response,
            } => {
                // Verbosity cannot be lowered below the level configured at startup.
                let level = match &*level {
                    "trace" => 2,
                    "debug" => 1,
                    _ => 0,
                };
                logging::raise_level(level, duration.unwrap_or(UNTIL_RESTART));
                encode_response(options, api_response)
            }
            ShellAction::Metrics => {
                let view = self.view();
                let metrics = self.metrics.snapshot(&view, self.event_streams.count());
                json_response(options, &metrics.to_json(&self.metrics_prefix))
            }
            ShellAction::Prometheus if !self.has_prometheus => error_response(
                StatusCode::NOT_FOUND,
                "Prometheus metrics are disabled by --disable_metrics_prometheus",
            ),
            ShellAction::Prometheus => {
                let view = self.view();
                let metrics = self.metrics.snapshot(&view, self.event_streams.count());
                let text = metrics.to_prometheus(&self.metrics_prefix)
                    + &shares::prometheus_text(&self.shares(access))
                    + &health::prometheus_text(&self.common_flags);
                options.body(CONTENT_TYPE, text.into())
            }
            ShellAction::Abdicate {
                response: api_response,
            } => {
                let handle = self.handle().clone();
                tokio::spawn(async move {
                    tokio::time::sleep(ABDICATION_DELAY).await;
                    handle.resign();
                });
                encode_response(options, api_response)
            }
        }
    }
}

/// Result of running a request through the state machine's API.
enum HandlerOutcome {
    Response(Response),
    /// The action must still be executed by the async handler.
    Deferred(ApiAction, ResponseOptions),
}

fn json_response(options: &ResponseOptions, value: &serde_json::Value) -> Response {
    options.body("application/json", value.to_string().into())
}
