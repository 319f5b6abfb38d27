//! The HTTP adapter. Passes requests to `tepui_chronos_machine::api`, and handles the endpoints
//! that need the process itself: metrics, the UI stream and the cluster proxy.

use crate::{config::ChronosConfig, metrics, unplaceable};
use axum::{Router, body::HttpBody as _, extract::Request, response::Response};
use bytes::Bytes;
use http::{StatusCode, request::Parts};
use include_dir::{Dir, include_dir};
use serde_json::{Value, json};
use std::sync::{Arc, LazyLock};
use tepui_chronos_machine::{
    ChronosScheduler, ChronosSettings,
    api::{
        self, ChronosApiAction, ChronosSnapshot, ReplyToResponse,
        ui_stream::{self, StreamContext},
        visible_view,
    },
    command::ChronosCommand,
    state::ChronosView,
};
use tepui_framework_runtime::{
    SchedulerHandle,
    api::{
        SchedulerApi,
        change_stream::{self, ViewRenderer},
        cluster_proxy,
        response::{body_size, encode_response, text_error_to_json},
        shares,
        web_ui::WebUi,
    },
    drain_status::DrainStatusFollower,
    machine::Timestamp,
    metrics::{CONTENT_TYPE, HttpMetrics},
    process::{SchedulerProgram as _, ServerContext},
};
use tepui_operator_api::Api;
use tepui_service::{
    auth::{shares::ShareReport, teams::Access},
    flags::CommonFlags,
    http::{
        body,
        common_endpoints::run_blocking,
        listener::ShutdownSignal,
        respond::{self, ResponseOptions},
    },
    observability::health,
    observability::system,
    security::access::ClientIdentity,
    web_ui::EmbeddedAssets,
};

static UI_DIST: Dir = include_dir!("$CARGO_MANIFEST_DIR/../../web/dist/jobs");
static UI_ASSETS: LazyLock<EmbeddedAssets> = LazyLock::new(|| {
    let page = include_str!("../../../web/dist/jobs/index.html");
    EmbeddedAssets::new(&UI_DIST, page)
});

/// State shared by all request handlers.
struct ChronosApiState {
    api: SchedulerApi<ChronosScheduler>,
    settings: ChronosSettings,
    /// Operator API client for the requests that are proxied to the masters.
    cluster: Api,
    has_mail: bool,
    http_metrics: HttpMetrics,
    common_flags: CommonFlags,
    shutdown: ShutdownSignal,
}

/// Builds the HTTP router, and starts the background task that updates metrics, sends notifications
/// and follows the agents' health.
pub(crate) fn router(config: ChronosConfig, context: ServerContext<ChronosScheduler>) -> Router {
    let settings = config.settings(&context.url);
    let web_ui = WebUi::new(
        &UI_ASSETS,
        config.process_config(),
        context.address,
        config.framework_name(),
    );
    let webui_url = settings.webui_url.clone();
    let state = Arc::new(ChronosApiState {
        api: context.api,
        settings,
        cluster: context.cluster,
        has_mail: config.notifier.has_mail(),
        http_metrics: HttpMetrics::default(),
        common_flags: config.startup_info().common.clone(),
        shutdown: context.stop,
    });
    let (background, scheduler) = (state.clone(), state.handle().clone());
    let agent_health = DrainStatusFollower {
        handle: scheduler.clone(),
        api: state.cluster.clone(),
        framework_id: |view| view.framework_id,
        commands: |status| {
            Vec::from_iter(status.agents.map(|it| ChronosCommand::ReportAgentHealth {
                timed_out: it.timed_out.into_iter().collect(),
                is_partition_suspected: it.is_partition_suspected,
            }))
        },
    };
    tokio::spawn(async move {
        tokio::select! {
            () = agent_health.run() => {}
            () = unplaceable::follow(background.handle(), &background.cluster, &background.settings) => {}
            () = background.http_metrics.run_ticker() => {}
            () = config.notifier.run(scheduler, webui_url) => {}
            () = background.shutdown.stopped() => {}
        }
    });
    web_ui.router(move |request| handle_request(state.clone(), request))
}

fn now() -> Timestamp {
    // The float-to-integer cast saturates.
    Timestamp((system::now() * 1000.0) as i64)
}

/// Renders snapshots and deltas of the job list for the web UI.
#[derive(Clone)]
struct JobListRenderer {
    has_mail: bool,
    access: Access,
}

impl ViewRenderer<ChronosView> for JobListRenderer {
    fn snapshot(&self, view: &ChronosView, is_stale: bool) -> Vec<u8> {
        let context = StreamContext {
            now: now(),
            is_stale,
            is_mail_enabled: self.has_mail,
        };
        ui_stream::full_snapshot(&visible_view(&self.access, view.clone()), context)
    }

    fn delta(&self, before: &ChronosView, view: &ChronosView) -> Option<Vec<u8>> {
        let [before, view] = [before, view].map(|it| visible_view(&self.access, it.clone()));
        ui_stream::delta(&before, &view, now())
    }
}

async fn handle_request(state: Arc<ChronosApiState>, request: Request) -> Response {
    // The Chronos 2.4 API returns errors as plain text.
    let is_v2_api = request.uri().path().starts_with("/scheduler");
    let request_metrics = state.http_metrics.start_request(body_size(request.body()));
    let leader_state = state.clone();
    let handle_locally = |client, request| leader_state.handle_on_leader(client, request);
    let mut response = match state.api.authenticate(request) {
        Ok(authenticated) => state.api.dispatch(authenticated, handle_locally).await,
        Err(rejection) => *rejection,
    };
    if !is_v2_api {
        response = text_error_to_json(response, chronos_error_json).await;
    }
    request_metrics.record_response(response.status(), body_size(response.body()));
    response
}

/// Returns an error body in the format of Chronos 3.
fn chronos_error_json(status: StatusCode, reason: &str) -> Value {
    json!({ "message": reason, "status": status.canonical_reason() })
}

/// The result of routing a request.
enum DispatchResult {
    Response(Response),
    /// A command that the state machine must execute before a response can be built.
    Command(ChronosCommand, ReplyToResponse, ResponseOptions),
}

impl ChronosApiState {
    fn handle(&self) -> &SchedulerHandle<ChronosScheduler> {
        self.api.handle()
    }

    fn view(&self) -> ChronosView {
        self.handle().view().unwrap_or_default()
    }

    fn shares(&self, access: &Access) -> ShareReport {
        let report = self.view().pools.report(access);
        self.api.open_requests().add_to(report, access)
    }

    fn request_context(&self, access: &Access) -> ChronosSnapshot {
        let leader = self.handle().leader_url();
        ChronosSnapshot {
            view: visible_view(access, self.view()),
            settings: self.settings.clone(),
            leader: leader.map(|url| url.split_once("://").map_or(&*url, |it| it.1).to_owned()),
            now: now(),
        }
    }

    /// Handles an authenticated request on the leader.
    async fn handle_on_leader(
        self: Arc<Self>,
        client: ClientIdentity,
        request: Request,
    ) -> Response {
        let (parts, body) = request.into_parts();
        if let Some(response) = self.clone().handle_process_endpoint(&parts).await {
            return response;
        }
        // Most requests have no body, so skip the read.
        let bytes = if body.is_end_stream() {
            Bytes::new()
        } else {
            match body::read(&parts.headers, body).await {
                Ok(bytes) => bytes,
                Err(rejection) => return *rejection,
            }
        };
        let (state, options) = (self.clone(), ResponseOptions::from_request(&parts));
        // Run on a blocking thread, because a response may list a very large number of jobs.
        let result = run_blocking(move || {
            let access: Access = parts.extensions.get().cloned().unwrap_or_default();
            let request = http::Request::from_parts(parts, bytes);
            match api::handle(&state.request_context(&access), &request) {
                ChronosApiAction::Respond(api_response) => {
                    DispatchResult::Response(encode_response(&options, api_response))
                }
                ChronosApiAction::Submit(command, respond_with) => {
                    DispatchResult::Command(command, respond_with, options)
                }
            }
        });
        match result.await {
            DispatchResult::Response(response) => response,
            DispatchResult::Command(command, respond_with, options) => {
                let principal = client.principal.map(|it| it.to_string());
                match self.handle().execute_as(principal, command).await {
                    Ok(reply) => encode_response(&options, respond_with(reply)),
                    Err(error) => respond::text(error.status(), error.to_string()),
                }
            }
        }
    }

    /// Handles the cluster proxy, shares, metrics and UI stream endpoints. Returns `None` for any
    /// other path.
    async fn handle_process_endpoint(self: Arc<Self>, parts: &Parts) -> Option<Response> {
        let path = parts.uri.path();
        let resource = path.strip_prefix("/tepui/v1/").unwrap_or_default();
        if cluster_proxy::is_proxied_path(resource) {
            let framework = self.view().framework_id;
            let framework = framework.as_deref();
            return Some(
                cluster_proxy::proxy_request(
                    &self.cluster,
                    self.handle(),
                    framework,
                    resource,
                    parts,
                )
                .await,
            );
        }
        let access = || -> Access { parts.extensions.get().cloned().unwrap_or_default() };
        if resource == "shares" {
            return Some(shares::respond_with(&self.shares(&access()), parts));
        }
        if !matches!(path, "/metrics" | "/metrics/prometheus" | "/tepui/v1/jobs") {
            return None;
        }
        if let Err(rejection) = respond::check_method(&parts.method, "GET") {
            return Some(*rejection);
        }
        if resource == "jobs" {
            let resource = JobListRenderer {
                has_mail: self.has_mail,
                access: access(),
            };
            return Some(
                change_stream::serve_change_stream(self.handle(), &self.shutdown, parts, resource)
                    .await,
            );
        }
        let (is_json, options) = (path == "/metrics", ResponseOptions::from_request(parts));
        let access = access();
        let response = run_blocking(move || {
            let (http_metrics, view) = (&self.http_metrics, self.view());
            if is_json {
                options.json(metrics::json(http_metrics, &view).to_string())
            } else {
                options.body(
                    CONTENT_TYPE,
                    (metrics::prometheus_text(http_metrics, &view)
                        + &shares::prometheus_text(&self.shares(&access))
                        + &health::prometheus_text(&self.common_flags))
                        .into(),
                )
            }
        });
        Some(response.await)
    }
}
