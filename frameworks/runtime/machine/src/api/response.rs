//! Builders for JSON, plain-text and empty HTTP responses.

use bytes::Bytes;
use http::{HeaderName, HeaderValue, Response, StatusCode, header};
use serde::Serialize;

/// An HTTP response with a buffered body.
pub type ApiResponse = Response<Bytes>;

/// Builds a response with a JSON body.
pub fn json(status: StatusCode, body: &(impl Serialize + ?Sized)) -> ApiResponse {
    match serde_json::to_vec(body) {
        Ok(body) => with_content_type(status, "application/json", body),
        // Serialization fails only for maps with non-string keys, and the APIs have none.
        Err(error) => plain_text(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
    }
}

/// Builds a 200 response with a JSON body.
pub fn ok(body: &(impl Serialize + ?Sized)) -> ApiResponse {
    json(StatusCode::OK, body)
}

/// Builds a `text/plain` response.
pub fn plain_text(status: StatusCode, body: impl Into<String>) -> ApiResponse {
    with_content_type(status, "text/plain; charset=utf-8", body.into().into())
}

/// Builds a response without a body.
pub fn empty(status: StatusCode) -> ApiResponse {
    let mut response = Response::new(Bytes::new());
    *response.status_mut() = status;
    response
}

/// Builds a response with a body of any type.
pub fn with_content_type(
    status: StatusCode,
    content_type: &'static str,
    body: Vec<u8>,
) -> ApiResponse {
    let mut response = Response::new(Bytes::from(body));
    *response.status_mut() = status;
    let content_type = HeaderValue::from_static(content_type);
    response
        .headers_mut()
        .insert(header::CONTENT_TYPE, content_type);
    response
}

/// Sets a header.
pub fn with_header(mut response: ApiResponse, name: HeaderName, value: &str) -> ApiResponse {
    // An invalid header value is omitted. Paths and IDs are always valid.
    if let Ok(value) = HeaderValue::from_str(value) {
        response.headers_mut().insert(name, value);
    }
    response
}
