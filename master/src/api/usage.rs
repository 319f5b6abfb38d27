//! Resource usage endpoints: `/tepui/v1/usage` for an agent's latest measurement, and
//! `/tepui/v1/series` for the cluster's last 24 hours.

use super::listing::{current_tables, mark_if_stale};
use crate::api::context::AppContext;
use axum::response::Response;
use http::StatusCode;
use std::{sync::Arc, time::Duration};
use tepui_master_query::listing::{ClusterTimeSeries, collect_sample, render_usage};
use tepui_service::{
    http::{
        api_error::ApiError,
        body::HttpRejection,
        common_endpoints::run_blocking,
        respond::{self, ResponseOptions},
        routing::{RoutedRequest, query_param},
    },
    observability::system,
};

/// Retry interval until the first sample can be taken.
const STARTUP_RETRY_INTERVAL: Duration = Duration::from_secs(1);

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

/// Records a sample at the start of every minute until shutdown, on the leader and on followers.
pub(crate) async fn run_series_sampler(app: Arc<AppContext>) {
    let mut has_sampled = false;
    loop {
        has_sampled |= record_sample(&app, &app.series).await;
        let delay = match has_sampled {
            true => Duration::from_secs_f64(60.0 - system::now() % 60.0),
            false => STARTUP_RETRY_INTERVAL,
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
