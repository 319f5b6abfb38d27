//! Refusals as Chronos writes them: `{"message", "status"}`, in 2.4 the message alone.

use super::response::{self, Answer};
use crate::command::Refusal;
use http::StatusCode;
use serde_json::json;

/// Why there is no other answer.
#[derive(Debug)]
pub(super) enum Error {
    /// With a sentence that says what is wrong.
    Said(StatusCode, String),
    /// Without a body.
    Bare(StatusCode),
    /// 405; these methods are allowed.
    NotAllowed(String),
}

impl Error {
    /// 400: the request makes no sense, or names what is not there.
    pub(super) fn invalid(message: impl Into<String>) -> Error {
        Error::Said(StatusCode::BAD_REQUEST, message.into())
    }

    pub(super) fn answer(self, is_old: bool) -> Answer {
        match self {
            Error::Said(status, message) if is_old => response::text(status, message),
            Error::Said(status, message) => {
                let reason = status.canonical_reason().unwrap_or_default();
                response::json(status, &json!({ "message": message, "status": reason }))
            }
            Error::Bare(status) => response::empty(status),
            Error::NotAllowed(methods) => response::allow(StatusCode::METHOD_NOT_ALLOWED, &methods),
        }
    }
}

impl From<Refusal> for Error {
    fn from(refusal: Refusal) -> Error {
        match refusal {
            Refusal::Invalid(text) => Error::invalid(text),
            Refusal::Full(text) => Error::Said(StatusCode::INSUFFICIENT_STORAGE, text),
            Refusal::Conflict(text) => Error::Said(StatusCode::CONFLICT, text),
        }
    }
}
