//! Refusals as Marathon writes them: a status, and `{"message", "details"?, "deployments"?}`.
//!
//! Clients read the status and the paths of fields. Whether there are `details` follows the
//! original: what is looked up and is not there has empty ones, what a change fails for has none.

use super::response::{self, Answer};
use crate::command::{INVALID, LOCKED, Problem, Refusal, UNREAD};
use http::StatusCode;
use serde_json::{Value, json};

/// Why there is no other answer.
#[derive(Debug)]
pub(super) struct Error {
    status: StatusCode,
    body: Value,
}

impl Error {
    pub(super) fn new(status: StatusCode, message: impl Into<String>) -> Error {
        Error {
            status,
            body: json!({ "message": message.into() }),
        }
    }

    /// 400: the request makes no sense.
    pub(super) fn malformed(message: impl Into<String>) -> Error {
        Error::new(StatusCode::BAD_REQUEST, message)
    }

    /// 404 for something that was looked up.
    pub(super) fn absent(message: impl Into<String>) -> Error {
        let mut error = Error::new(StatusCode::NOT_FOUND, message);
        error.body["details"] = json!([]);
        error
    }

    /// 422: a text that is not what it should be.
    pub(super) fn unclear(message: impl Into<String>) -> Error {
        Error::new(StatusCode::UNPROCESSABLE_ENTITY, message)
    }

    /// 410: Marathon had it once.
    pub(super) fn gone(message: impl Into<String>) -> Error {
        Error::new(StatusCode::GONE, message)
    }

    /// 400 for a body that is no JSON.
    pub(super) fn no_json(problem: impl Into<String>) -> Error {
        let mut error = Error::malformed(UNREAD);
        error.body["details"] = json!(problem.into());
        error
    }

    /// 422 with the fields whose values do not go together.
    pub(super) fn invalid(problems: &[Problem]) -> Error {
        Error::fields(INVALID, problems)
    }

    /// 422 with the fields that cannot be read.
    pub(super) fn unread(problems: &[Problem]) -> Error {
        Error::fields(UNREAD, problems)
    }

    fn fields(message: &str, problems: &[Problem]) -> Error {
        let mut error = Error::unclear(message);
        let details = problems
            .iter()
            .map(|it| json!({ "path": it.path, "errors": it.errors }));
        error.body["details"] = details.collect();
        error
    }

    /// [`Error::invalid`] for one field.
    pub(super) fn field(path: &str, problem: impl Into<String>) -> Error {
        Error::invalid(&[one(path, problem.into())])
    }

    /// [`Error::unread`] for one field.
    pub(super) fn unread_field(path: &str, problem: impl Into<String>) -> Error {
        Error::unread(&[one(path, problem.into())])
    }
}

fn one(path: &str, problem: String) -> Problem {
    Problem {
        path: path.to_owned(),
        errors: vec![problem],
    }
}

impl From<Refusal> for Error {
    fn from(refusal: Refusal) -> Error {
        match refusal {
            Refusal::Malformed(why) => Error::malformed(why),
            Refusal::Forbidden(why) => Error::new(StatusCode::FORBIDDEN, why),
            Refusal::Absent(what) => Error::new(StatusCode::NOT_FOUND, what),
            Refusal::Taken(what) => Error::new(StatusCode::CONFLICT, what),
            Refusal::Locked(deployments) => {
                let mut error = Error::new(StatusCode::CONFLICT, LOCKED);
                let ids = deployments.iter().map(|id| json!({ "id": id.to_string() }));
                error.body["deployments"] = ids.collect();
                error
            }
            Refusal::Full(why) => Error::new(StatusCode::INSUFFICIENT_STORAGE, why),
            Refusal::Unclear(why) => Error::unclear(why),
            Refusal::Unread(problems) => Error::unread(&problems),
            Refusal::Invalid(problems) => Error::invalid(&problems),
        }
    }
}

impl From<Error> for Answer {
    fn from(error: Error) -> Answer {
        response::json(error.status, &error.body)
    }
}
