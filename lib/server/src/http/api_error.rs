//! Error type for failed API requests.

use crate::http::{body::HttpRejection, respond};
use axum::response::Response;
use http::{HeaderValue, StatusCode, header::RETRY_AFTER};
use tepui_auth::shares::NoSlot;

/// A Mesos-compatible HTTP status and an error message.
#[derive(Debug, Clone)]
pub struct ApiError {
    /// The HTTP status; never 2xx.
    pub status: StatusCode,
    /// The cause of the error.
    pub message: String,
    /// Whether the server lacks room for the request. `Retry-After` then tells clients that it is
    /// neither starting nor without a leader.
    is_busy: bool,
}

impl ApiError {
    /// Creates an error with the given status.
    pub fn new(status: StatusCode, message: impl Into<String>) -> ApiError {
        ApiError {
            status,
            message: message.into(),
            is_busy: false,
        }
    }

    /// Creates a 400 Bad Request error.
    pub fn bad_request(message: impl Into<String>) -> ApiError {
        ApiError::new(StatusCode::BAD_REQUEST, message)
    }

    /// Returns the error with `context` before its message.
    #[must_use]
    pub fn prefixed(mut self, context: &str) -> ApiError {
        self.message.insert_str(0, context);
        self
    }

    /// Converts the error into a plain-text response.
    pub fn into_response(self) -> Response {
        let mut response = respond::text(self.status, self.message);
        if self.is_busy {
            let seconds = HeaderValue::from_static("1");
            response.headers_mut().insert(RETRY_AFTER, seconds);
        }
        response
    }
}

impl From<NoSlot> for ApiError {
    fn from(refusal: NoSlot) -> ApiError {
        let status = match refusal {
            NoSlot::Share(_) => StatusCode::TOO_MANY_REQUESTS,
            NoSlot::Full { .. } => StatusCode::SERVICE_UNAVAILABLE,
        };
        ApiError {
            status,
            message: format!("{refusal}\n"),
            is_busy: true,
        }
    }
}

impl From<ApiError> for HttpRejection {
    fn from(error: ApiError) -> Self {
        Box::new(error.into_response())
    }
}
