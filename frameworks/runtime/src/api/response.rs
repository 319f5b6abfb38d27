//! Helpers for building HTTP responses.

use axum::{
    body::{Body, HttpBody as _},
    response::Response,
};
use bytes::Bytes;
use http::{HeaderValue, StatusCode, header};
use serde_json::Value;
use tepui_service::http::respond::ResponseOptions;

/// Maximum size of a plain-text error body that is converted to JSON. Such errors are a single
/// sentence.
const MAX_ERROR_BODY_BYTES: usize = 64 << 10;

/// Prepares a response of the state machine's API for sending: compresses it if the client accepts
/// that, and omits the body for HEAD.
pub fn encode_response(shape: &ResponseOptions, api_response: http::Response<Bytes>) -> Response {
    let (parts, body) = api_response.into_parts();
    let mut response = if body.is_empty() {
        Response::new(Body::empty())
    } else {
        shape.body("application/json", body)
    };
    *response.status_mut() = parts.status;
    response.headers_mut().extend(parts.headers);
    response
}

/// Builds a JSON response.
pub fn json(status: StatusCode, value: &Value) -> Response {
    let mut response = Response::new(value.to_string().into());
    *response.status_mut() = status;
    let json = HeaderValue::from_static("application/json");
    response.headers_mut().insert(header::CONTENT_TYPE, json);
    response
}

/// Returns the length of a body if it is known in advance, or else 0.
pub fn body_size(body: &Body) -> u64 {
    body.size_hint().exact().unwrap_or_default()
}

/// Converts a plain-text error response into the JSON format that the API's clients expect. Other
/// responses are returned unchanged.
pub async fn text_error_to_json(
    response: Response,
    to_json: impl FnOnce(StatusCode, &str) -> Value,
) -> Response {
    let status = response.status();
    let content_type = response.headers().get(header::CONTENT_TYPE);
    let is_text = content_type.is_some_and(|it| it.as_bytes().starts_with(b"text/plain"));
    if !status.is_client_error() && !status.is_server_error() || !is_text {
        return response;
    }
    let (mut parts, body) = response.into_parts();
    let Ok(text) = axum::body::to_bytes(body, MAX_ERROR_BODY_BYTES).await else {
        return Response::from_parts(parts, Body::empty());
    };
    let text = String::from_utf8_lossy(&text);
    let body = to_json(status, text.trim_end()).to_string();
    let json = HeaderValue::from_static("application/json");
    parts.headers.insert(header::CONTENT_TYPE, json);
    parts.headers.remove(header::CONTENT_LENGTH);
    Response::from_parts(parts, body.into())
}
