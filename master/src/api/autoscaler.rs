//! Handler of `/tepui/v1/autoscaler`: the status that the cluster autoscaler has published.

use crate::api::{
    context::AppContext,
    listing::{current_view, mark_if_stale},
};
use axum::response::Response;
use std::sync::Arc;
use tepui_master_query::autoscaler;
use tepui_service::http::{
    body::HttpRejection,
    common_endpoints::run_blocking,
    respond::{self, ResponseOptions},
    routing::RoutedRequest,
};

/// Handles `GET /tepui/v1/autoscaler`.
pub(crate) async fn handle(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let RoutedRequest { parts, client, .. } = request;
    respond::check_method(&parts.method, "GET")?;
    let (view, is_stale) = current_view(&app).await?;
    let (options, approver) = (ResponseOptions::from_request(&parts), app.approver(&client));
    let authorizer = app.settings.authorizer.current();
    let render =
        move || options.json(autoscaler::render(view.state(), &authorizer, &approver).to_string());
    Ok(mark_if_stale(run_blocking(render).await, is_stale))
}
