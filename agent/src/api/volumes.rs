//! The handler that purges a released volume for the leading master.

use super::context::ApiContext;
use axum::response::Response;
use http::StatusCode;
use std::sync::Arc;
use tepui_service::{
    http::{
        body::HttpRejection,
        common_endpoints::run_blocking,
        respond,
        routing::{RoutedRequest, query_param},
    },
    security::access::ForwardedPrincipal,
};

/// Serves `POST /tepui/v1/volumes/purge?key=KEY`, and only over the link to a master. As for a
/// DESTROY, the master has checked the ACLs.
pub(super) async fn handle_purge(
    app: Arc<ApiContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let parts = request.parts;
    let Some(ForwardedPrincipal(principal)) = parts.extensions.get() else {
        let text = "volumes are purged through the masters: DELETE /tepui/v1/volumes\n";
        return Ok(respond::text(StatusCode::FORBIDDEN, text));
    };
    respond::check_method(&parts.method, "POST")?;
    let key = query_param(parts.uri.query(), "key").unwrap_or_default();
    let principal = principal.as_ref().map(ToString::to_string);
    let purge = move || app.volumes.released.purge_on_request(&key, principal);
    Ok(match run_blocking(purge).await {
        Ok(true) => respond::text(StatusCode::OK, ""),
        Ok(false) => respond::text(StatusCode::NOT_FOUND, "the volume is no longer kept\n"),
        Err(error) => respond::text(StatusCode::INTERNAL_SERVER_ERROR, format!("{error}\n")),
    })
}
