//! `/v2/pods`: there are none, since agents do not know groups of tasks yet.

use super::{
    response,
    request::{Call, Outcome},
    error::Error,
};

/// Also what is at `/v2/pods::status`.
pub(super) fn list(_: &Call<'_>) -> Outcome {
    Ok(response::ok(&[(); 0]).into())
}

pub(super) fn show(call: &Call<'_>) -> Outcome {
    let id = call.id.as_str();
    match id.split_once("::") {
        Some(("/", _)) => list(call),
        Some((id, _)) => Err(absent(id)),
        None => Err(absent(id)),
    }
}

fn absent(id: &str) -> Error {
    Error::absent(format!("Pod '{id}' does not exist"))
}

pub(super) fn refuse(_: &Call<'_>) -> Outcome {
    Err(Error::field(
        "/",
        "pods are not supported yet: give each container an app of its own, in one group",
    ))
}
