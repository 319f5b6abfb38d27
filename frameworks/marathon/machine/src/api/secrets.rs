//! `/v2/secrets`: what `secrets` of definitions name. Marathon left them to plugins.
//!
//! Their values go to tasks alone: nobody reads them here.

use super::{
    response::{self, Each, Under},
    request::{Call, Outcome},
    error::Error,
};
use crate::command::{Change, Confidential};
use bytes::Bytes;
use http::StatusCode;

/// Their names.
pub(super) fn list(call: &Call<'_>) -> Outcome {
    let names = || call.view.secrets.keys();
    Ok(response::ok(&Under("secrets", Each(names))).into())
}

/// The whole body is the value, whatever it is.
pub(super) fn put(call: &Call<'_>) -> Outcome {
    if call.request.body().is_empty() {
        return Err(Error::malformed(
            "the request has no body: that is the secret's value",
        ));
    }
    // It stays, and what it came in does not.
    let value = Confidential(Bytes::copy_from_slice(call.request.body()));
    set(call, Some(value))
}

/// Tasks that run keep what they were given.
pub(super) fn delete(call: &Call<'_>) -> Outcome {
    match call.view.secrets.contains_key(name(call)) {
        true => set(call, None),
        false => Err(Error::absent(format!(
            "Secret '{}' does not exist",
            name(call)
        ))),
    }
}

fn name<'a>(call: &'a Call<'_>) -> &'a str {
    call.id.as_str().trim_start_matches('/')
}

fn set(call: &Call<'_>, value: Option<Confidential>) -> Outcome {
    call.ask(Change::Secret(name(call).to_owned(), value), |_| {
        response::empty(StatusCode::NO_CONTENT)
    })
}
