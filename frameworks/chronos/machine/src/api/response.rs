//! Builders for JSON, plain-text and empty HTTP responses.

use bytes::Bytes;
use http::{HeaderValue, Response, StatusCode, header};
use serde::Serialize;

/// An HTTP response of the Chronos API.
pub type ChronosResponse = Response<Bytes>;

const JSON: &str = "application/json";

/// Returns 200 with a JSON body.
pub(super) fn ok(body: &(impl Serialize + ?Sized)) -> ChronosResponse {
    json(StatusCode::OK, body)
}

/// Returns a response with a JSON body.
pub(super) fn json(status: StatusCode, body: &(impl Serialize + ?Sized)) -> ChronosResponse {
    // Serializing plain data with string keys cannot fail.
    with_content_type(status, JSON, serde_json::to_vec(body).unwrap_or_default())
}

/// Returns 204. Chronos sets `Content-Type` even though there is no body.
pub(super) fn no_content() -> ChronosResponse {
    with_content_type(StatusCode::NO_CONTENT, JSON, Vec::new())
}

/// Returns 200 with a plain-text body labeled `application/json`, as Chronos does.
pub(super) fn text_as_json(text: String) -> ChronosResponse {
    with_content_type(StatusCode::OK, JSON, text.into())
}

/// Returns a `text/plain` response.
pub(super) fn plain_text(status: StatusCode, text: String) -> ChronosResponse {
    with_content_type(status, "text/plain", text.into())
}

/// Returns the response to `/ping`.
pub(super) fn pong() -> ChronosResponse {
    let content_type = "text/plain;charset=iso-8859-1";
    with_content_type(StatusCode::OK, content_type, b"pong\n".to_vec())
}

/// Returns a response without a body.
pub(super) fn empty(status: StatusCode) -> ChronosResponse {
    let mut response = Response::new(Bytes::new());
    *response.status_mut() = status;
    response
}

/// Returns a 302 redirect to `location`.
pub(super) fn redirect(location: &'static str) -> ChronosResponse {
    let mut response = empty(StatusCode::FOUND);
    let location = HeaderValue::from_static(location);
    response.headers_mut().insert(header::LOCATION, location);
    response
}

/// Returns an empty response with `methods` in its `Allow` header.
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
