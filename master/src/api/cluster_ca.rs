//! Gives a new client the cluster's CA. The client has verified the master by the CA's hash.

use crate::api::{context::AppContext, hosts};
use axum::response::Response;
use http::StatusCode;
use serde_json::json;
use std::sync::Arc;
use tepui_service::{
    auth::hosts::protocol::NOT_INITIALIZED,
    http::{
        api_error::ApiError,
        body::HttpRejection,
        respond::{self, ResponseOptions},
        routing::RoutedRequest,
    },
};

/// Handles `GET /tepui/v1/hosts/ca`. A follower responds itself.
pub(super) async fn handle(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    respond::check_method(&request.parts.method, "GET")?;
    let hosts = hosts::current(&app);
    let Some(authority) = &hosts.authority else {
        return Err(ApiError::new(StatusCode::CONFLICT, NOT_INITIALIZED).into());
    };
    let hash = tepui_certificates::pin(authority)
        .map_err(|error| ApiError::new(StatusCode::CONFLICT, format!("{error:#}")))?;
    let ca = json!({"certificates": authority.cluster.trusted(), "hash": hash});
    Ok(ResponseOptions::from_request(&request.parts).json(ca.to_string()))
}
