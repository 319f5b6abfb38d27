//! Answers: JSON, texts, and statuses without a body.

use bytes::Bytes;
use http::{HeaderValue, Response, StatusCode, header};
use serde::Serialize;

/// What a client gets.
pub type Answer = Response<Bytes>;

const JSON: &str = "application/json";

/// 200 with JSON.
pub(super) fn ok(body: &(impl Serialize + ?Sized)) -> Answer {
    json(StatusCode::OK, body)
}

/// A body of JSON.
pub(super) fn json(status: StatusCode, body: &(impl Serialize + ?Sized)) -> Answer {
    // Plain data with texts as keys cannot fail.
    typed(status, JSON, serde_json::to_vec(body).unwrap_or_default())
}

/// 204. Chronos names a type also for nothing.
pub(super) fn done() -> Answer {
    typed(StatusCode::NO_CONTENT, JSON, Vec::new())
}

/// 200 with a text that is called JSON, as Chronos does.
pub(super) fn bare_text(text: String) -> Answer {
    typed(StatusCode::OK, JSON, text.into())
}

/// A body of text.
pub(super) fn text(status: StatusCode, text: String) -> Answer {
    typed(status, "text/plain", text.into())
}

/// The answer to `/ping`.
pub(super) fn pong() -> Answer {
    let content_type = "text/plain;charset=iso-8859-1";
    typed(StatusCode::OK, content_type, b"pong\n".to_vec())
}

/// A status and nothing else.
pub(super) fn empty(status: StatusCode) -> Answer {
    let mut answer = Response::new(Bytes::new());
    *answer.status_mut() = status;
    answer
}

/// 302: what is asked for is there.
pub(super) fn found(place: &'static str) -> Answer {
    let mut answer = empty(StatusCode::FOUND);
    let place = HeaderValue::from_static(place);
    answer.headers_mut().insert(header::LOCATION, place);
    answer
}

/// A status with what may be done there.
pub(super) fn allow(status: StatusCode, methods: &str) -> Answer {
    let mut answer = empty(status);
    if let Ok(methods) = HeaderValue::from_str(methods) {
        answer.headers_mut().insert(header::ALLOW, methods);
    }
    answer
}

fn typed(status: StatusCode, content_type: &'static str, body: Vec<u8>) -> Answer {
    let mut answer = Response::new(Bytes::from(body));
    *answer.status_mut() = status;
    let content_type = HeaderValue::from_static(content_type);
    answer
        .headers_mut()
        .insert(header::CONTENT_TYPE, content_type);
    answer
}
