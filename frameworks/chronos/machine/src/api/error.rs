//! Error responses in Chronos' format: `{"message", "status"}`, or only the message in Chronos 2.4.

use super::response::{self, ChronosResponse};
use crate::{command::ChronosRejection, job::FieldIssue};
use http::StatusCode;
use serde_json::json;

/// An error returned by a handler.
#[derive(Debug)]
pub(super) enum ChronosApiError {
    /// A status with an error message.
    WithMessage(StatusCode, String),
    /// A status without a body.
    StatusOnly(StatusCode),
    /// 405, with the value of the `Allow` header.
    MethodNotAllowed(String),
    /// 422 in Metronome's format, which lists the invalid fields by JSON path.
    InvalidField(FieldIssue),
}

impl ChronosApiError {
    /// Returns a 400 error, for a request that is invalid or names something that does not exist.
    pub(super) fn bad_request(message: impl Into<String>) -> ChronosApiError {
        ChronosApiError::WithMessage(StatusCode::BAD_REQUEST, message.into())
    }

    pub(super) fn into_response(self, is_v2: bool) -> ChronosResponse {
        match self {
            ChronosApiError::WithMessage(status, message) if is_v2 => {
                response::plain_text(status, message)
            }
            ChronosApiError::WithMessage(status, message) => {
                let reason = status.canonical_reason().unwrap_or_default();
                response::json(status, &json!({ "message": message, "status": reason }))
            }
            ChronosApiError::InvalidField(FieldIssue { field, message }) => {
                let details = json!([{ "path": field, "errors": [message] }]);
                let body = json!({ "message": "Object is not valid", "details": details });
                response::json(StatusCode::UNPROCESSABLE_ENTITY, &body)
            }
            ChronosApiError::StatusOnly(status) => response::empty(status),
            ChronosApiError::MethodNotAllowed(methods) => {
                response::with_allow_header(StatusCode::METHOD_NOT_ALLOWED, &methods)
            }
        }
    }
}

impl From<FieldIssue> for ChronosApiError {
    fn from(issue: FieldIssue) -> ChronosApiError {
        ChronosApiError::InvalidField(issue)
    }
}

impl From<ChronosRejection> for ChronosApiError {
    fn from(rejection: ChronosRejection) -> ChronosApiError {
        match rejection {
            ChronosRejection::Invalid(message) => ChronosApiError::bad_request(message),
            ChronosRejection::QuotaExceeded(message) => {
                ChronosApiError::WithMessage(StatusCode::INSUFFICIENT_STORAGE, message)
            }
            ChronosRejection::Conflict(message) => {
                ChronosApiError::WithMessage(StatusCode::CONFLICT, message)
            }
        }
    }
}
