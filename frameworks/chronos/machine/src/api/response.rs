//! Answers: JSON, texts, and statuses without a body.

use bytes::Bytes;
use http::{HeaderValue, Response, StatusCode, header};
use serde::Serialize;

/// What a client gets.
pub type ChronosResponse = Response<Bytes>;

const JSON: &str = "application/json";

/// 200 with JSON.
pub(super) fn ok(body: &(impl Serialize + ?Sized)) -> ChronosResponse {
    json(StatusCode::OK, body)
}

/// A body of JSON.
pub(super) fn json(status: StatusCode, body: &(impl Serialize + ?Sized)) -> ChronosResponse {
    // Plain data with texts as keys cannot fail.
    with_content_type(status, JSON, serde_json::to_vec(body).unwrap_or_default())
}

/// 204. Chronos names a type also for nothing.
pub(super) fn no_content() -> ChronosResponse {
    with_content_type(StatusCode::NO_CONTENT, JSON, Vec::new())
}

/// 200 with a text that is called JSON, as Chronos does.
pub(super) fn text_as_json(text: String) -> ChronosResponse {
    with_content_type(StatusCode::OK, JSON, text.into())
}

/// A body of text.
pub(super) fn plain_text(status: StatusCode, text: String) -> ChronosResponse {
    with_content_type(status, "text/plain", text.into())
}

/// The answer to `/ping`.
pub(super) fn pong() -> ChronosResponse {
    let content_type = "text/plain;charset=iso-8859-1";
    with_content_type(StatusCode::OK, content_type, b"pong\n".to_vec())
}

/// A status and nothing else.
pub(super) fn empty(status: StatusCode) -> ChronosResponse {
    let mut response = Response::new(Bytes::new());
    *response.status_mut() = status;
    response
}

/// 302: what is asked for is there.
pub(super) fn redirect(location: &'static str) -> ChronosResponse {
    let mut response = empty(StatusCode::FOUND);
    let location = HeaderValue::from_static(location);
    response.headers_mut().insert(header::LOCATION, location);
    response
}

/// A status with what may be done there.
pub(super) fn with_allow_header(status: StatusCode, methods: &str) -> ChronosResponse {
    let mut response = empty(status);
    if let Ok(methods) = HeaderValue::from_str(methods) {
        response.headers_mut().insert(header::ALLOW, methods);
    }
    response
}

fn with_content_type(
    status: StatusCode,
    content_type: &'static str,
    body: Vec<u8>,
) -> ChronosResponse {
    let mut response = Response::new(Bytes::from(body));
    *response.status_mut() = status;
    let content_type = HeaderValue::from_static(content_type);
    response
        .headers_mut()
        .insert(header::CONTENT_TYPE, content_type);
    response
}
