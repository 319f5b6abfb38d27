//! Handler of `/tepui/v1/traffic`: a service's requests, errors and latency by version.

use crate::api::{
    context::{AppContext, no_leader_response},
    endpoint_hub::{self, Published},
    endpoints::Query,
};
use axum::response::Response;
use std::sync::Arc;
use tepui_endpoints::traffic::FINE_SECONDS;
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

/// Handles `GET /tepui/v1/traffic?service=&framework=&since=`.
pub(crate) async fn handle(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let RoutedRequest { parts, client, .. } = request;
    respond::check_method(&parts.method, "GET")?;
    let param = |name| query_param(parts.uri.query(), name).filter(|it| !it.is_empty());
    if param("service").is_none() {
        let message = "service is missing: expected a service's ID, such as /shop/web\n";
        return Err(ApiError::bad_request(message).into());
    }
    // Float-to-integer casts saturate.
    let now = system::now() as u64;
    let since = match param("since") {
        None => now.saturating_sub(FINE_SECONDS),
        Some(text) => {
            let seconds = text.parse::<f64>().ok();
            let seconds = seconds.filter(|it| it.is_finite() && *it >= 0.0);
            seconds.map(|it| it as u64).ok_or_else(|| {
                ApiError::bad_request(format!(
                    "since is {text:?}: expected a time in seconds since the epoch\n"
                ))
            })?
        }
    };
    let query = Query::new(&app, &parts, client);
    let Some(Published { table, .. }) = endpoint_hub::current(&app).await else {
        return Ok(no_leader_response());
    };
    let options = ResponseOptions::from_request(&parts);
    let render = move || {
        let traffic = app.endpoints.traffic.lock();
        let json = traffic.render(&table, &query.selection(), since, now);
        drop(traffic);
        options.json(json.to_string())
    };
    Ok(run_blocking(render).await)
}
