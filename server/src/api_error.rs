//! Why a request was not served.

use crate::{body::HttpRejection, respond};
use axum::response::Response;
use http::StatusCode;

/// The status of Mesos and a text.
#[derive(Debug, Clone)]
pub struct ApiError {
    /// Never a success.
    pub status: StatusCode,
    /// Names what was wrong.
    pub message: String,
}

impl ApiError {
    /// With any status.
    pub fn new(status: StatusCode, message: impl Into<String>) -> ApiError {
        ApiError {
            status,
            message: message.into(),
        }
    }

    /// 400.
    pub fn bad_request(message: impl Into<String>) -> ApiError {
        ApiError::new(StatusCode::BAD_REQUEST, message)
    }

    /// As HTTP has it.
    pub fn into_response(self) -> Response {
        respond::text(self.status, self.message)
    }
}

impl From<ApiError> for HttpRejection {
    fn from(error: ApiError) -> Self {
        Box::new(error.into_response())
    }
}
