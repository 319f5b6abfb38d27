//! Why a request was not served.

use crate::{body::Refusal, respond};
use axum::response::Response;
use http::StatusCode;

/// The status of Mesos and a text.
#[derive(Debug, Clone)]
pub struct Failure {
    /// Never a success.
    pub status: StatusCode,
    /// Names what was wrong.
    pub message: String,
}

impl Failure {
    /// With any status.
    pub fn new(status: StatusCode, message: impl Into<String>) -> Failure {
        Failure {
            status,
            message: message.into(),
        }
    }

    /// 400.
    pub fn bad_request(message: impl Into<String>) -> Failure {
        Failure::new(StatusCode::BAD_REQUEST, message)
    }

    /// As HTTP has it.
    pub fn response(self) -> Response {
        respond::text(self.status, self.message)
    }
}

impl From<Failure> for Refusal {
    fn from(failure: Failure) -> Self {
        Box::new(failure.response())
    }
}
