//! Handlers of `/tepui/v1/preemption`, `/tepui/v1/claims` and `/tepui/v1/demand`. Only the leader's
//! state machine knows what they show.

use crate::api::{context::AppContext, post_handlers};
use axum::response::Response;
use std::sync::Arc;
use tepui_master_machine::input::OperatorRequest;
use tepui_service::http::{
    api_error::ApiError,
    body::HttpRejection,
    respond::{self, ResponseOptions},
    routing::RoutedRequest,
};

/// Responds to a GET request with the JSON that the state machine returns.
pub(super) async fn respond_to_query(
    app: &AppContext,
    request: RoutedRequest,
    query: OperatorRequest,
) -> Result<Response, HttpRejection> {
    let RoutedRequest { parts, client, .. } = request;
    app.redirect_if_follower(&parts).await?;
    respond::check_method(&parts.method, "GET")?;
    let json = app.query_machine(&client, query).await?;
    Ok(ResponseOptions::from_request(&parts).json(json))
}

/// Handles `GET /tepui/v1/claims`.
pub(crate) async fn handle_claims(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    respond_to_query(&app, request, OperatorRequest::GetClaims).await
}

/// Handles `GET /tepui/v1/demand`.
pub(crate) async fn handle_demand(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    respond_to_query(&app, request, OperatorRequest::GetDemand).await
}

/// Handles `GET /tepui/v1/preemption`.
pub(crate) async fn handle_get_preemption(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    respond_to_query(&app, request, OperatorRequest::GetPreemption).await
}

/// Handles `POST /tepui/v1/preemption/update`.
pub(crate) async fn handle_update_preemption(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    post_handlers::handle_post(&app, request, parse_change).await
}

fn parse_change(body: &[u8]) -> Result<OperatorRequest, ApiError> {
    post_handlers::parse_typed(body).map(OperatorRequest::UpdatePreemption)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_name_the_field() {
        for (body, field) in [
            (r#"{"grace_seconds": "5s"}"#, "grace_seconds"),
            (r#"{"roles": [{"role": "a"}]}"#, "roles"),
            (r#"{"roles": {"a": {"preempts": 1}}}"#, "roles.a.preempts"),
            (r#"{"roles": {"a": {"preempt": true}}}"#, "`preempt`"),
        ] {
            let message = parse_change(body.as_bytes()).unwrap_err().message;
            assert!(message.contains(field), "{message}");
        }
    }
}
