//! Handlers for `/v2/secrets`: the secrets that app definitions refer to. Marathon delegates these
//! to plugins.
//!
//! Values are passed only to tasks and cannot be read through the API.

use super::{
    error::ErrorResponse,
    request::{HandlerResult, RequestContext},
    response::{self, LazySeq, SingleKey},
};
use crate::command::{RequestedChange, SecretValue};
use bytes::Bytes;
use http::StatusCode;

/// Lists the secret names.
pub(super) fn list(ctx: &RequestContext<'_>) -> HandlerResult {
    let names = || ctx.view.secrets.keys();
    Ok(response::ok(&SingleKey("secrets", LazySeq(names))).into())
}

/// Sets a secret. The raw request body is the value, whatever its type.
pub(super) fn put(ctx: &RequestContext<'_>) -> HandlerResult {
    if ctx.request.body().is_empty() {
        return Err(ErrorResponse::bad_request(
            "the request has no body: send the secret's value as the body",
        ));
    }
    // Copy the value, so that it does not keep the request buffer alive.
    let value = SecretValue(Bytes::copy_from_slice(ctx.request.body()));
    submit_secret(ctx, Some(value))
}

/// Deletes a secret. Running tasks keep the value that they were launched with.
pub(super) fn delete(ctx: &RequestContext<'_>) -> HandlerResult {
    if ctx.view.secrets.contains_key(secret_name(ctx)) {
        submit_secret(ctx, None)
    } else {
        Err(ErrorResponse::not_found(format!(
            "Secret '{}' does not exist",
            secret_name(ctx)
        )))
    }
}

fn secret_name<'a>(ctx: &'a RequestContext<'_>) -> &'a str {
    ctx.id.as_str().trim_start_matches('/')
}

fn submit_secret(ctx: &RequestContext<'_>, value: Option<SecretValue>) -> HandlerResult {
    ctx.submit(
        RequestedChange::SetSecret(secret_name(ctx).to_owned(), value),
        |_| response::empty(StatusCode::NO_CONTENT),
    )
}
