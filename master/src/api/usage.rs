//! Resource usage endpoints: `/tepui/v1/usage` for an agent's latest measurement,
//! `/tepui/v1/usage/series` for a service or task over time, and `/tepui/v1/series` for the
//! cluster's last 24 hours.

use super::listing::{current_tables, mark_if_stale};
use crate::api::context::AppContext;
use axum::response::Response;
use http::StatusCode;
use std::{sync::Arc, time::Duration};
use tepui_master_query::listing::{
    AgentSamples, ClusterTimeSeries, MeasuredTask, collect_sample, render_usage,
};
use tepui_protocol::link::Fetch;
use tepui_service::{
    auth::Principal,
    http::{
        api_error::ApiError,
        body::HttpRejection,
        common_endpoints::run_blocking,
        respond::{self, ResponseOptions},
        routing::{RoutedRequest, query_param},
    },
    observability::system,
    security::accounts,
};

/// Retry interval until the first sample can be taken.
const STARTUP_RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The time range of a usage series if `from` is not given.
const DEFAULT_RANGE_SECS: f64 = 3600.0;
/// Limits on an agent's response with a task's samples, which has about 10 KB.
const MAX_SAMPLES_BYTES: usize = 256 << 10;
const SAMPLES_TIMEOUT: Duration = Duration::from_secs(10);

/// Handles `GET /tepui/v1/usage?agent=ID`.
pub(crate) async fn handle_usage(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let RoutedRequest { parts, client, .. } = request;
    respond::check_method(&parts.method, "GET")?;
    let id = query_param(parts.uri.query(), "agent").filter(|it| !it.is_empty());
    let id = id.ok_or_else(|| ApiError::bad_request("missing query parameter 'agent=ID'\n"))?;
    let (tables, is_stale) = current_tables(&app).await?;
    let approver = app.approver(&client);
    let result = run_blocking(move || render_usage(&tables, &approver, &id)).await;
    let result = result.map_err(|message| ApiError::new(StatusCode::NOT_FOUND, message))?;
    Ok(mark_if_stale(
        ResponseOptions::from_request(&parts).json(result),
        is_stale,
    ))
}

/// Handles `GET /tepui/v1/usage/series?service=ID` and `?framework=F&task=T`.
pub(crate) async fn handle_usage_series(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let RoutedRequest { parts, client, .. } = request;
    respond::check_method(&parts.method, "GET")?;
    let param = |name| query_param(parts.uri.query(), name).filter(|it| !it.is_empty());
    let now = system::now();
    let from = match param("from") {
        None => now - DEFAULT_RANGE_SECS,
        Some(text) => text
            .parse()
            .ok()
            .filter(|it: &f64| it.is_finite())
            .ok_or_else(|| {
                ApiError::bad_request(format!(
                    "from is {text:?}: expected seconds since the epoch\n"
                ))
            })?,
    };
    let approver = app.approver(&client);
    let json = match (param("service"), param("framework"), param("task")) {
        (Some(service), framework, None) => {
            let services = &app.series.services;
            services.render(&approver, &service, framework.as_deref(), from, now)
        }
        (None, Some(framework), Some(task)) => {
            let (tables, _) = current_tables(&app).await?;
            let find = move || MeasuredTask::find(&tables, &approver, &framework, &task);
            let task = run_blocking(find).await;
            let task = task.map_err(|message| ApiError::new(StatusCode::NOT_FOUND, message))?;
            // The agent may require authentication for reads even if the master does not.
            let identified =
                || accounts::identify(&app.settings.authenticator.current(), &parts.headers);
            let principal = client.principal.or_else(identified);
            task.render(&fetch_samples(&app, &task, principal).await?, from)
        }
        _ => {
            let message = "expected the query 'service=ID' or 'framework=ID&task=ID'\n";
            return Err(ApiError::bad_request(message).into());
        }
    };
    Ok(ResponseOptions::from_request(&parts).json(json))
}

/// Fetches a task's samples from its agent. There are none if the agent is not connected, no longer
/// knows the task, or runs a release that keeps no samples.
async fn fetch_samples(
    app: &AppContext,
    task: &MeasuredTask,
    principal: Option<Principal>,
) -> Result<AgentSamples, ApiError> {
    let slot = app.reader_slot(principal.as_ref())?;
    let fetch = Fetch {
        // The master generates container IDs, which need no escaping.
        path: format!("/tepui/v1/usage/samples?container={}", task.container),
        principal: principal.map_or(String::new(), |it| it.to_string()),
        ..Fetch::default()
    };
    let response = match app
        .agent_relay
        .request(&app.dispatcher, &task.agent, fetch, slot)
        .await
    {
        Err(error) if error.status == StatusCode::NOT_FOUND => return Ok(AgentSamples::default()),
        result => result?,
    };
    let failure = |reason: String| {
        let message = format!(
            "cannot read the task's usage from agent {}: {reason}\n",
            task.agent
        );
        ApiError::new(StatusCode::BAD_GATEWAY, message)
    };
    let status = response.head.status;
    let body = axum::body::to_bytes(response.into_body(), MAX_SAMPLES_BYTES);
    let body = tokio::time::timeout(SAMPLES_TIMEOUT, body).await;
    let body = body.map_err(|error| failure(error.to_string()))?;
    let body = body.map_err(|error| failure(error.to_string()))?;
    match status {
        200 => serde_json::from_slice(&body).map_err(|error| failure(error.to_string())),
        404 => Ok(AgentSamples::default()),
        _ => Err(failure(format!("status {status}"))),
    }
}

/// Handles `GET /tepui/v1/series?from=&step=`.
pub(crate) async fn handle_series(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let parts = request.parts;
    respond::check_method(&parts.method, "GET")?;
    let query = parts.uri.query();
    let text = |name| query_param(query, name).unwrap_or_default();
    let number = |name: &str, text: String, default: f64| match text.as_str() {
        "" => Ok(default),
        text => text
            .parse::<f64>()
            .map_err(|_| ApiError::bad_request(format!("{name} is {text:?}: expected seconds\n"))),
    };
    let from = number("from", text("from"), 0.0)?;
    let step = number("step", text("step"), 60.0)?;
    let result = app.series.render(from, step as u64, &text("columns"));
    Ok(ResponseOptions::from_request(&parts).json(result.map_err(ApiError::from)?))
}

/// Samples the cluster and its services until shutdown.
pub(crate) async fn run_series_sampler(app: Arc<AppContext>) {
    tokio::join!(sample_cluster(&app), sample_services(&app));
}

/// Records the usage of each service at the start of every step, while this master leads.
async fn sample_services(app: &Arc<AppContext>) {
    loop {
        let step = f64::from(app.series.services.step());
        tokio::select! {
            () = tokio::time::sleep(Duration::from_secs_f64(step - system::now() % step)) => {}
            () = app.stop.stopped() => return,
        }
        if app.shared.is_leading()
            && let Ok(view) = app.snapshot().await
        {
            let (tables, series) = (
                app.tables_cache.get_or_build(view).await,
                app.series.clone(),
            );
            run_blocking(move || series.services.record(&tables, system::now())).await;
        }
    }
}

/// Records a sample at the start of every minute, on the leader and on followers.
async fn sample_cluster(app: &Arc<AppContext>) {
    let mut has_sampled = false;
    loop {
        has_sampled |= record_sample(app, &app.series).await;
        let delay = if has_sampled {
            Duration::from_secs_f64(60.0 - system::now() % 60.0)
        } else {
            STARTUP_RETRY_INTERVAL
        };
        tokio::select! {
            () = tokio::time::sleep(delay) => {}
            () = app.stop.stopped() => return,
        }
    }
}

/// Records one sample. Returns false if there is no cluster state yet.
async fn record_sample(app: &Arc<AppContext>, series: &ClusterTimeSeries) -> bool {
    let Ok((tables, is_stale)) = current_tables(app).await else {
        return false;
    };
    let history = app.history.clone();
    let collect = move || {
        let now = system::now();
        let recent_events = history.recent_since(now - 60.0);
        let failed = recent_events.iter().filter(|it| it.is_task_failure());
        let failed = failed.map(|it| u64::from(it.count.unwrap_or(1))).sum();
        (now, collect_sample(&tables, !is_stale, failed))
    };
    let (now, sample) = run_blocking(collect).await;
    series.record(now, sample);
    true
}
