//! Helpers that build HTTP responses: plain-text errors, JSON and JSONP, with gzip compression if
//! the client accepts it.

use crate::http::body::HttpRejection;
use axum::{body::Body, response::Response};
use bytes::Bytes;
use flate2::{Compression, write::GzEncoder};
use futures_util::{Stream, StreamExt as _, stream};
use http::{HeaderMap, HeaderValue, Method, StatusCode, header, request::Parts};
use std::io::{self, Write};
use tepui_proto::media::ContentType;

/// Minimum body size in bytes for gzip compression.
const MIN_COMPRESS_SIZE: usize = 1024;

#[derive(Debug, Clone, Copy)]
struct OptionalResponse;

/// Marks a response that the client does not wait for. If it cannot be sent, the requests that
/// the client has pipelined are still handled.
pub fn optional(mut response: Response) -> Response {
    response.extensions_mut().insert(OptionalResponse);
    response
}

pub(crate) fn is_optional(response: &Response) -> bool {
    response.extensions().get::<OptionalResponse>().is_some()
}

/// Returns the error with which a response body breaks its connection.
///
/// Mesos and Marathon exit when they lose leadership. Some of their clients therefore take a
/// complete response for the end of their work, and subscribe again only if the connection breaks.
pub async fn break_connection() -> io::Error {
    // The server discards what it has not sent yet.
    tokio::task::yield_now().await;
    io::Error::other("the subscription was interrupted")
}

/// Returns the body of a subscription that has no regular end: after the last of `chunks`, it
/// [breaks the connection](break_connection).
pub fn subscription_body(chunks: impl Stream<Item = Bytes> + Send + 'static) -> Body {
    let end = stream::once(break_connection()).map(Err);
    Body::from_stream(chunks.map(Ok).chain(end))
}

/// The properties of a request that determine how its response is encoded.
#[derive(Debug, Clone, Default)]
pub struct ResponseOptions {
    accepts_gzip: bool,
    pub(crate) is_head: bool,
    /// Name of the JSONP callback.
    jsonp: Option<String>,
}

impl ResponseOptions {
    /// Extracts the options from a request's method, headers and query.
    pub fn from_request(parts: &Parts) -> ResponseOptions {
        let accepts_gzip = parts
            .headers
            .get_all(header::ACCEPT_ENCODING)
            .iter()
            .filter_map(|it| it.to_str().ok())
            .flat_map(|it| it.split(','))
            .any(|coding| {
                let mut parts = coding.split(';').map(str::trim);
                let name = parts.next().unwrap_or_default();
                let is_excluded = parts.any(|it| it == "q=0" || it == "q=0.0");
                (name == "gzip" || name == "*") && !is_excluded
            });
        ResponseOptions {
            accepts_gzip,
            is_head: parts.method == Method::HEAD,
            jsonp: crate::http::routing::query_param(parts.uri.query(), "jsonp")
                .filter(|it| !it.is_empty()),
        }
    }

    /// Returns whether the client accepts gzip encoding.
    pub fn accepts_gzip(&self) -> bool {
        self.accepts_gzip
    }

    /// Returns a 200 response with a JSON body, wrapped in the JSONP callback if one was requested.
    pub fn json(&self, json: String) -> Response {
        match &self.jsonp {
            Some(function) => self.body("text/javascript", format!("{function}({json})").into()),
            None => self.body(ContentType::Json.as_str(), json.into()),
        }
    }

    /// Returns a 200 response with `message` encoded in the negotiated content type.
    pub fn message<M: prost::Message + prost::Name>(
        &self,
        accept: ContentType,
        message: &M,
    ) -> Response {
        match accept {
            ContentType::Json => {
                self.body(accept.as_str(), tepui_proto::json::encode(message).into())
            }
            _ => self.body(accept.as_str(), message.encode_to_vec().into()),
        }
    }

    /// Returns a 200 response with `body`, compressed if it is large enough and the client accepts
    /// gzip.
    pub fn body(&self, content_type: &'static str, body: Bytes) -> Response {
        let header_value = HeaderValue::from_static(content_type);
        let compressed = if self.accepts_gzip && body.len() >= MIN_COMPRESS_SIZE {
            compress(&body).ok()
        } else {
            None
        };
        let Some(compressed) = compressed else {
            return self.raw_body(header_value, body);
        };
        let mut response = self.raw_body(header_value, compressed);
        let gzip = HeaderValue::from_static("gzip");
        response
            .headers_mut()
            .insert(header::CONTENT_ENCODING, gzip);
        response
    }

    /// Returns a 200 response with `body` unmodified. For HEAD requests the body is omitted.
    pub fn raw_body(&self, content_type: HeaderValue, body: Bytes) -> Response {
        let length = HeaderValue::from(body.len());
        let mut response = Response::new(if self.is_head {
            Body::empty()
        } else {
            Body::from(body)
        });
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_TYPE, content_type);
        headers.insert(header::CONTENT_LENGTH, length);
        response
    }
}

fn compress(body: &[u8]) -> std::io::Result<Bytes> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(body)?;
    Ok(encoder.finish()?.into())
}

/// Returns a response with an empty body.
pub fn empty(status: StatusCode) -> Response {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = status;
    response
}

/// Returns a response with a plain-text body.
pub fn text(status: StatusCode, reason: impl Into<String>) -> Response {
    let mut response = Response::new(Body::from(reason.into()));
    *response.status_mut() = status;
    let plain = HeaderValue::from_static("text/plain; charset=utf-8");
    response.headers_mut().insert(header::CONTENT_TYPE, plain);
    response
}

/// Returns a 400 Bad Request response.
pub fn bad_request(reason: impl Into<String>) -> Response {
    text(StatusCode::BAD_REQUEST, reason)
}

/// Returns a 401 Unauthorized response with a Basic authentication challenge for `realm`.
pub fn unauthorized(reason: impl Into<String>, realm: &str) -> Response {
    let mut response = text(StatusCode::UNAUTHORIZED, reason);
    if let Ok(challenge) = HeaderValue::from_str(&format!("Basic realm=\"{realm}\"")) {
        let headers = response.headers_mut();
        headers.insert(header::WWW_AUTHENTICATE, challenge);
    }
    response
}

/// Returns a 404 Not Found response for an unknown route.
///
/// The CLI matches on "nothing at this path" to detect that an older master lacks an endpoint.
pub fn not_found() -> Response {
    text(StatusCode::NOT_FOUND, "there is nothing at this path\n")
}

/// Checks that the request method is in `allowed`, a list in the format of the `Allow` header.
/// Allowing GET also allows HEAD.
///
/// # Errors
/// 405 with the allowed methods.
pub fn check_method(requested: &Method, allowed: &'static str) -> Result<(), HttpRejection> {
    let method = if *requested == Method::HEAD {
        &Method::GET
    } else {
        requested
    };
    if allowed.split(", ").any(|it| it == method) {
        return Ok(());
    }
    let reason = format!("expecting one of {{ {allowed} }}, but received '{requested}'");
    let mut response = text(StatusCode::METHOD_NOT_ALLOWED, reason);
    let allowed = HeaderValue::from_static(allowed);
    response.headers_mut().insert(header::ALLOW, allowed);
    Err(Box::new(response))
}

/// Returns a 501 Not Implemented response for a method that no endpoint supports.
pub(crate) fn unknown_method(method: &Method) -> Response {
    let reason = format!("'{method}' is not a supported HTTP method");
    text(StatusCode::NOT_IMPLEMENTED, reason)
}

/// Returns whether the headers are those of a gRPC request.
pub(crate) fn is_grpc(headers: &HeaderMap) -> bool {
    let content_type = headers.get(header::CONTENT_TYPE).map(|it| it.as_bytes());
    content_type.is_some_and(|it| it.starts_with(b"application/grpc"))
}

/// Returns a 400 response to a plaintext request on a TLS-only port. gRPC clients also receive the
/// reason in `grpc-message`.
pub(crate) fn tls_required(request_headers: &HeaderMap) -> Response {
    let reason = "this port requires TLS: use https, or pass --tls_ca_file to Tepui programs";
    let mut response = text(StatusCode::BAD_REQUEST, reason);
    if is_grpc(request_headers) {
        let headers = response.headers_mut();
        // FAILED_PRECONDITION.
        headers.insert("grpc-status", HeaderValue::from_static("9"));
        headers.insert("grpc-message", HeaderValue::from_static(reason));
    }
    response
}

/// Returns a 307 Temporary Redirect to `location`, or 503 if that is not a valid header value.
pub fn redirect(location: &str) -> Response {
    let mut response = empty(StatusCode::TEMPORARY_REDIRECT);
    match HeaderValue::from_str(location) {
        Ok(location) => {
            response.headers_mut().insert(header::LOCATION, location);
            response
        }
        Err(_) => text(
            StatusCode::SERVICE_UNAVAILABLE,
            "cannot redirect: the leader's address is invalid",
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options_for(encoding: &str, path: &str) -> ResponseOptions {
        let request = http::Request::get(path).header(header::ACCEPT_ENCODING, encoding);
        ResponseOptions::from_request(&request.body(()).unwrap().into_parts().0)
    }

    #[test]
    fn large_responses_are_compressed_if_gzip_is_accepted() {
        let large = "x".repeat(MIN_COMPRESS_SIZE);
        for (encoding, compressed) in [
            ("gzip", true),
            ("deflate, gzip;q=0.5", true),
            ("gzip;q=0", false),
            ("br", false),
        ] {
            let response = options_for(encoding, "/").json(large.clone());
            let header = response.headers().get(header::CONTENT_ENCODING);
            assert_eq!(header.is_some(), compressed, "{encoding}");
        }
        let small = options_for("gzip", "/").json("{}".into());
        assert!(small.headers().get(header::CONTENT_ENCODING).is_none());
    }

    #[test]
    fn jsonp_sets_javascript_content_type() {
        let response = options_for("br", "/?jsonp=cb").json("{}".into());
        assert_eq!(response.headers()[header::CONTENT_TYPE], "text/javascript");
        assert_eq!(response.headers()[header::CONTENT_LENGTH], "6");
    }
}
