//! Responses with the headers that Chronos sends.

use http::{StatusCode, header};
use tepui_framework_machine::api::response::{with_content_type, with_header};

pub use tepui_framework_machine::api::response::{ApiResponse as ChronosResponse, empty, json, ok};

const JSON: &str = "application/json";

/// Returns 204. Chronos sets `Content-Type` even though there is no body.
pub(super) fn no_content() -> ChronosResponse {
    with_content_type(StatusCode::NO_CONTENT, JSON, Vec::new())
}

/// Returns 200 with a plain-text body labeled `application/json`, as Chronos does.
pub(super) fn text_as_json(text: String) -> ChronosResponse {
    with_content_type(StatusCode::OK, JSON, text.into())
}

/// Returns a `text/plain` response without a charset.
pub(super) fn plain_text(status: StatusCode, text: String) -> ChronosResponse {
    with_content_type(status, "text/plain", text.into())
}

/// Returns the response to `/ping`.
pub(super) fn pong() -> ChronosResponse {
    let content_type = "text/plain;charset=iso-8859-1";
    with_content_type(StatusCode::OK, content_type, b"pong\n".to_vec())
}

/// Returns a 302 redirect to `location`.
pub(super) fn redirect(location: &'static str) -> ChronosResponse {
    with_header(empty(StatusCode::FOUND), header::LOCATION, location)
}

/// Returns an empty response with `methods` in its `Allow` header.
pub(super) fn with_allow_header(status: StatusCode, methods: &str) -> ChronosResponse {
    with_header(empty(status), header::ALLOW, methods)
}
