//! Handlers for `/v2/pods`. There are never any pods, because agents do not support task groups
//! on the default executor.

use super::{
    error::ErrorResponse,
    request::{HandlerResult, RequestContext},
    response,
};

/// Returns an empty list. Also serves `/v2/pods::status`.
pub(super) fn list(_: &RequestContext<'_>) -> HandlerResult {
    Ok(response::ok(&[(); 0]).into())
}

pub(super) fn get(ctx: &RequestContext<'_>) -> HandlerResult {
    let id = ctx.id.as_str();
    match id.split_once("::") {
        Some(("/", _)) => list(ctx),
        Some((id, _)) => Err(pod_not_found(id)),
        None => Err(pod_not_found(id)),
    }
}

fn pod_not_found(id: &str) -> ErrorResponse {
    ErrorResponse::not_found(format!("Pod '{id}' does not exist"))
}

pub(super) fn reject_unsupported(_: &RequestContext<'_>) -> HandlerResult {
    Err(ErrorResponse::invalid_field(
        "/",
        "pods are not supported yet: define one app per container and put them in the same group",
    ))
}
