//! Error responses in Marathon's format: a status and `{"message", "details"?, "deployments"?}`.
//!
//! Clients rely on the status and the field paths. The presence of `details` follows Marathon: a
//! failed lookup has empty `details`, and a change that fails on a missing resource has none.

use super::response::{self, ApiResponse};
use crate::command::{
    CommandRejection, FieldError, INVALID_JSON_MESSAGE, INVALID_OBJECT_MESSAGE, LOCKED_MESSAGE,
};
use http::StatusCode;
use serde_json::{Value, json};

/// An API error: a status code and a JSON body.
#[derive(Debug)]
pub(super) struct ErrorResponse {
    status: StatusCode,
    body: Value,
}

impl ErrorResponse {
    pub(super) fn new(status: StatusCode, message: impl Into<String>) -> ErrorResponse {
        ErrorResponse {
            status,
            body: json!({ "message": message.into() }),
        }
    }

    /// Returns a 400 for a malformed request.
    pub(super) fn bad_request(message: impl Into<String>) -> ErrorResponse {
        ErrorResponse::new(StatusCode::BAD_REQUEST, message)
    }

    /// Returns a 404 for a failed lookup.
    pub(super) fn not_found(message: impl Into<String>) -> ErrorResponse {
        let mut error = ErrorResponse::new(StatusCode::NOT_FOUND, message);
        error.body["details"] = json!([]);
        error
    }

    /// Returns a 422 for an invalid value, without field details.
    pub(super) fn unprocessable(message: impl Into<String>) -> ErrorResponse {
        ErrorResponse::new(StatusCode::UNPROCESSABLE_ENTITY, message)
    }

    /// Returns a 410 for a feature that Marathon has removed.
    pub(super) fn gone(message: impl Into<String>) -> ErrorResponse {
        ErrorResponse::new(StatusCode::GONE, message)
    }

    /// Returns a 400 for a body that is not valid JSON.
    pub(super) fn invalid_json(details: impl Into<String>) -> ErrorResponse {
        let mut error = ErrorResponse::bad_request(INVALID_JSON_MESSAGE);
        error.body["details"] = json!(details.into());
        error
    }

    /// Returns a 422 that lists the fields that failed validation.
    pub(super) fn invalid_fields(field_errors: &[FieldError]) -> ErrorResponse {
        ErrorResponse::with_field_errors(INVALID_OBJECT_MESSAGE, field_errors)
    }

    /// Returns a 422 that lists the fields that could not be parsed.
    pub(super) fn unparsable_fields(field_errors: &[FieldError]) -> ErrorResponse {
        ErrorResponse::with_field_errors(INVALID_JSON_MESSAGE, field_errors)
    }

    fn with_field_errors(message: &str, field_errors: &[FieldError]) -> ErrorResponse {
        let mut error = ErrorResponse::unprocessable(message);
        let details = field_errors
            .iter()
            .map(|it| json!({ "path": it.path, "errors": it.errors }));
        error.body["details"] = details.collect();
        error
    }

    /// Like [`ErrorResponse::invalid_fields`], for a single field.
    pub(super) fn invalid_field(path: &str, message: impl Into<String>) -> ErrorResponse {
        ErrorResponse::invalid_fields(&[field_error(path, message.into())])
    }

    /// Like [`ErrorResponse::unparsable_fields`], for a single field.
    pub(super) fn unparsable_field(path: &str, message: impl Into<String>) -> ErrorResponse {
        ErrorResponse::unparsable_fields(&[field_error(path, message.into())])
    }
}

fn field_error(path: &str, message: String) -> FieldError {
    FieldError {
        path: path.to_owned(),
        errors: vec![message],
    }
}

impl From<CommandRejection> for ErrorResponse {
    fn from(rejection: CommandRejection) -> ErrorResponse {
        match rejection {
            CommandRejection::Malformed(message) => ErrorResponse::bad_request(message),
            CommandRejection::Forbidden(message) => {
                ErrorResponse::new(StatusCode::FORBIDDEN, message)
            }
            CommandRejection::NotFound(reason) => ErrorResponse::new(StatusCode::NOT_FOUND, reason),
            CommandRejection::AlreadyExists(reason) => {
                ErrorResponse::new(StatusCode::CONFLICT, reason)
            }
            CommandRejection::Locked(deployments) => {
                let mut error = ErrorResponse::new(StatusCode::CONFLICT, LOCKED_MESSAGE);
                let ids = deployments.iter().map(|id| json!({ "id": id.to_string() }));
                error.body["deployments"] = ids.collect();
                error
            }
            CommandRejection::QuotaExceeded(message) => {
                ErrorResponse::new(StatusCode::INSUFFICIENT_STORAGE, message)
            }
            CommandRejection::Unprocessable(message) => ErrorResponse::unprocessable(message),
            CommandRejection::UnparsableFields(field_errors) => {
                ErrorResponse::unparsable_fields(&field_errors)
            }
            CommandRejection::InvalidFields(field_errors) => {
                ErrorResponse::invalid_fields(&field_errors)
            }
        }
    }
}

impl From<ErrorResponse> for ApiResponse {
    fn from(error: ErrorResponse) -> ApiResponse {
        response::json(error.status, &error.body)
    }
}
