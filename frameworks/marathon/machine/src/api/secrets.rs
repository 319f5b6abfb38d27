//! `/v2/secrets`: what `secrets` of definitions name. Marathon left them to plugins.
//!
//! Their values go to tasks alone: nobody reads them here.

use super::{
    error::ErrorResponse,
    request::{HandlerResult, RequestContext},
    response::{self, LazySeq, SingleKey},
};
use crate::command::{RequestedChange, SecretValue};
use bytes::Bytes;
use http::StatusCode;

/// Their names.
pub(super) fn list(ctx: &RequestContext<'_>) -> HandlerResult {
    let names = || ctx.view.secrets.keys();
    Ok(response::ok(&SingleKey("secrets", LazySeq(names))).into())
}

/// The whole body is the value, whatever it is.
pub(super) fn put(ctx: &RequestContext<'_>) -> HandlerResult {
    if ctx.request.body().is_empty() {
        return Err(ErrorResponse::bad_request(
            "the request has no body: send the secret's value as the body",
        ));
    }
    // It stays, and what it came in does not.
    let value = SecretValue(Bytes::copy_from_slice(ctx.request.body()));
    submit_secret(ctx, Some(value))
}

/// Tasks that run keep what they were given.
pub(super) fn delete(ctx: &RequestContext<'_>) -> HandlerResult {
    match ctx.view.secrets.contains_key(secret_name(ctx)) {
        true => submit_secret(ctx, None),
        false => Err(ErrorResponse::not_found(format!(
            "Secret '{}' does not exist",
            secret_name(ctx)
        ))),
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
