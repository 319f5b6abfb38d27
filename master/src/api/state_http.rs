//! `POST /tepui/v1/state/CALL`: the unary get, list and write methods of `tepui.state.v1.State`
//! over plain HTTP, for clients without gRPC. Requests and responses are the service's messages, as
//! JSON or protobuf. The call `watchers` exists only here, and responds with JSON.

use crate::api::{
    context::{AppContext, leadership_lost},
    grpc,
    state_service::StateService,
    state_watchers,
};
use axum::response::Response;
use http::StatusCode;
use std::sync::Arc;
use tepui_service::http::{
    api_error::ApiError,
    body::{self, HttpRejection},
    respond::ResponseOptions,
    routing::RoutedRequest,
};
use tepui_service::proto::tepui::state::v1::WatchRequest;
use tonic::Status;

/// Decodes the request, calls `handler`, and encodes the response in the content type that the
/// client accepts.
async fn serve_unary<Q, A, F>(
    request: RoutedRequest,
    handler: impl FnOnce(Q) -> F,
) -> Result<Response, HttpRejection>
where
    Q: prost::Message + prost::Name + Default + 'static,
    A: prost::Message + prost::Name,
    F: Future<Output = Result<A, Status>>,
{
    let RoutedRequest { parts, body, .. } = request;
    let accept = body::negotiate(&parts.headers)?;
    let call = body::read_call::<Q>(&parts.method, &parts.headers, body).await?;
    let response = handler(call.message).await;
    let response = response.map_err(|status| grpc::to_api_error(&status))?;
    Ok(ResponseOptions::from_request(&parts).message(accept, &response))
}

async fn serve_watchers(
    app: &AppContext,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let RoutedRequest {
        parts,
        body,
        client,
        ..
    } = request;
    let call = body::read_call::<WatchRequest>(&parts.method, &parts.headers, body).await?;
    let list = state_watchers::list(app, client.principal.as_ref(), &call.message.prefix);
    let list = list.ok_or_else(leadership_lost)?;
    Ok(ResponseOptions::from_request(&parts).json(list.to_string()))
}

/// Dispatches a request to the method named in its path.
pub(crate) async fn handle_call(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let service = StateService::new(app.clone());
    let principal = request.client.principal.clone();
    match &*request.subpath {
        "get" => serve_unary(request, |it| service.handle_get(principal, it)).await,
        "list" => serve_unary(request, |it| service.handle_list(principal, it)).await,
        "set" => serve_unary(request, |it| service.handle_set(principal, it)).await,
        "expunge" => serve_unary(request, |it| service.handle_expunge(principal, it)).await,
        "commit" => serve_unary(request, |it| service.handle_commit(principal, it)).await,
        "watchers" => serve_watchers(&app, request).await,
        other => {
            let reason = format!(
                "unknown call {other:?}; expected get, list, set, expunge, commit or watchers\n"
            );
            Err(ApiError::new(StatusCode::NOT_FOUND, reason).into())
        }
    }
}
