//! Handler of `/tepui/v1/routes`: the URLs and DNS names of services.

use crate::api::{
    context::{AppContext, no_leader_response},
    endpoint_hub::{self, Published},
    endpoints::Query,
};
use axum::response::Response;
use std::sync::Arc;
use tepui_endpoints::{balancer, route_list};
use tepui_service::http::{
    api_error::ApiError,
    body::HttpRejection,
    common_endpoints::run_blocking,
    respond::{self, ResponseOptions},
    routing::{RoutedRequest, query_param},
};

/// The default and maximum number of services in a response.
const MAX_LIMIT: usize = 1000;

/// Handles `GET /tepui/v1/routes?q=&service=&framework=&limit=`.
pub(crate) async fn handle(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let RoutedRequest { parts, client, .. } = request;
    respond::check_method(&parts.method, "GET")?;
    let param = |name| query_param(parts.uri.query(), name).filter(|it| !it.is_empty());
    let limit = match param("limit") {
        None => MAX_LIMIT,
        Some(text) => text
            .parse()
            .ok()
            .filter(|it| *it <= MAX_LIMIT)
            .ok_or_else(|| {
                ApiError::bad_request(format!(
                    "limit is {text:?}: expected a number from 0 to {MAX_LIMIT}\n"
                ))
            })?,
    };
    let (text, query) = (
        param("q").unwrap_or_default(),
        Query::new(&app, &parts, client),
    );
    let Some(Published { table, .. }) = endpoint_hub::current(&app).await else {
        return Ok(no_leader_response());
    };
    let (view, options) = (app.snapshot().await?, ResponseOptions::from_request(&parts));
    let render = move || {
        let variables = view.state().variables_with_prefix(balancer::PREFIX);
        let variables = variables.map(|it| (it.name.as_str(), &it.value[..]));
        let list = route_list::render(&table, variables, &query.selection(), &text, limit);
        options.json(list.to_string())
    };
    Ok(run_blocking(render).await)
}
