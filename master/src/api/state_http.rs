//! `POST /tepui/v1/state/CALL`: what `tepui.state.v1.State` answers at once, for programs without
//! gRPC. Requests and answers are its messages, as JSON or protobuf.

use crate::api::{context::App, grpc, state_service::States};
use axum::response::Response;
use http::StatusCode;
use std::sync::Arc;
use tepui_server::{
    body::{self, Refusal},
    api_error::Failure,
    respond::Shape,
    routing::Request,
};
use tonic::Status;

/// Reads the request of a call, asks, and writes the answer in the type that the client takes.
async fn answer<Q, A, F>(request: Request, ask: impl FnOnce(Q) -> F) -> Result<Response, Refusal>
where
    Q: prost::Message + prost::Name + Default + 'static,
    A: prost::Message + prost::Name,
    F: Future<Output = Result<A, Status>>,
{
    let Request { parts, body, .. } = request;
    let accept = body::negotiate(&parts.headers)?;
    let call = body::call::<Q>(&parts.method, &parts.headers, body).await?;
    let answer = ask(call.message).await;
    let answer = answer.map_err(|refusal| grpc::failure(&refusal))?;
    Ok(Shape::of(&parts).message(accept, &answer))
}

/// One of the calls.
pub(crate) async fn call(app: Arc<App>, request: Request) -> Result<Response, Refusal> {
    let states = States::new(app);
    let who = request.client.principal.clone();
    match &*request.rest {
        "get" => answer(request, |it| states.variable(who, it)).await,
        "list" => answer(request, |it| states.page(who, it)).await,
        "set" => answer(request, |it| states.write(who, it)).await,
        "expunge" => answer(request, |it| states.remove(who, it)).await,
        "commit" => answer(request, |it| states.step(who, it)).await,
        other => {
            let reason =
                format!("there is no call {other:?}; expected get, list, set, expunge or commit\n");
            Err(Failure::new(StatusCode::NOT_FOUND, reason).into())
        }
    }
}
