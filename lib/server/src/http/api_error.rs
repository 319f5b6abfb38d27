//! Error type for failed API requests.

use crate::http::{body::HttpRejection, respond};
use axum::response::Response;
use http::StatusCode;

/// A Mesos-compatible HTTP status and an error message.
#[derive(Debug, Clone)]
pub struct ApiError {
    /// The HTTP status; never 2xx.
    pub status: StatusCode,
    /// The cause of the error.
    pub message: String,
}

impl ApiError {
    /// Creates an error with the given status.
    pub fn new(status: StatusCode, message: impl Into<String>) -> ApiError {
        ApiError {
            status,
            message: message.into(),
        }
    }

    /// Creates a 400 Bad Request error.
    pub fn bad_request(message: impl Into<String>) -> ApiError {
        ApiError::new(StatusCode::BAD_REQUEST, message)
    }

    /// Converts the error into a plain-text response.
    pub fn into_response(self) -> Response {
        respond::text(self.status, self.message)
    }
}

impl From<ApiError> for HttpRejection {
    fn from(error: ApiError) -> Self {
        Box::new(error.into_response())
    }
}
