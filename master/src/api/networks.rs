//! Handlers of `/tepui/v1/networks`.

use crate::api::{context::AppContext, post_handlers, sharing::respond_to_query};
use axum::response::Response;
use std::sync::Arc;
use tepui_master_machine::input::OperatorRequest;
use tepui_service::http::{
    body::HttpRejection,
    routing::{RoutedRequest, query_param},
};

/// Handles `GET /tepui/v1/networks[?name=NAME]`.
pub(super) async fn handle_get(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let name = query_param(request.parts.uri.query(), "name");
    respond_to_query(&app, request, OperatorRequest::GetNetworks { name }).await
}

/// Handles `POST /tepui/v1/networks/update`.
pub(super) async fn handle_update(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    post_handlers::handle_post(&app, request, |body| {
        post_handlers::parse_typed(body).map(OperatorRequest::ChangeNetworks)
    })
    .await
}
