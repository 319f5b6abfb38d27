//! HTTP response builders and serialization helpers.

use crate::{DeploymentId, Version};
use bytes::Bytes;
use http::{HeaderName, HeaderValue, Response, StatusCode, header};
use serde::Serialize;
use std::fmt;

/// An HTTP response with a buffered body.
pub type ApiResponse = Response<Bytes>;

/// The header that identifies the deployment started by a request.
const DEPLOYMENT_ID_HEADER: HeaderName = HeaderName::from_static("marathon-deployment-id");

/// Builds a response with a JSON body.
pub(super) fn json(status: StatusCode, body: &(impl Serialize + ?Sized)) -> ApiResponse {
    match serde_json::to_vec(body) {
        Ok(body) => with_content_type(status, "application/json", body),
        // Serialization fails only for maps with non-string keys, and the API has none.
        Err(error) => plain_text(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
    }
}

/// Builds a 200 response with a JSON body.
pub(super) fn ok(body: &(impl Serialize + ?Sized)) -> ApiResponse {
    json(StatusCode::OK, body)
}

/// Builds a `text/plain` response.
pub(super) fn plain_text(status: StatusCode, body: impl Into<String>) -> ApiResponse {
    with_content_type(status, "text/plain; charset=utf-8", body.into().into())
}

/// Builds a response without a body.
pub(super) fn empty(status: StatusCode) -> ApiResponse {
    let mut response = Response::new(Bytes::new());
    *response.status_mut() = status;
    response
}

fn with_content_type(status: StatusCode, content_type: &'static str, body: Vec<u8>) -> ApiResponse {
    let mut response = Response::new(Bytes::from(body));
    *response.status_mut() = status;
    let content_type = HeaderValue::from_static(content_type);
    response
        .headers_mut()
        .insert(header::CONTENT_TYPE, content_type);
    response
}

/// Builds a `{"deploymentId", "version"}` response that also carries the ID in a header.
pub(super) fn deployment_result(
    status: StatusCode,
    id: DeploymentId,
    version: Version,
) -> ApiResponse {
    #[derive(Serialize)]
    #[serde(rename_all = "camelCase")]
    struct DeploymentResultJson {
        deployment_id: AsString<DeploymentId>,
        version: Version,
    }
    let body = DeploymentResultJson {
        deployment_id: AsString(id),
        version,
    };
    with_deployment_id(json(status, &body), id)
}

/// Sets the `Marathon-Deployment-Id` header.
pub(super) fn with_deployment_id(response: ApiResponse, id: DeploymentId) -> ApiResponse {
    with_header(response, DEPLOYMENT_ID_HEADER, &id.to_string())
}

/// Sets a header.
pub(super) fn with_header(mut response: ApiResponse, name: HeaderName, value: &str) -> ApiResponse {
    // An invalid header value is omitted. Paths and IDs are always valid.
    if let Ok(value) = HeaderValue::from_str(value) {
        response.headers_mut().insert(name, value);
    }
    response
}

/// Serializes a value as its `Display` string.
#[derive(Clone, Copy, Debug)]
pub(super) struct AsString<T>(pub(super) T);

impl<T: fmt::Display> Serialize for AsString<T> {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&self.0)
    }
}

/// Serializes as an object with a single key, such as `{"apps": [...]}`.
#[derive(Debug)]
pub(super) struct SingleKey<T>(pub(super) &'static str, pub(super) T);

impl<T: Serialize> Serialize for SingleKey<T> {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map([(self.0, &self.1)])
    }
}

/// Serializes the items of an iterator as an array without collecting them first.
pub(super) struct LazySeq<F>(pub(super) F);

impl<F, I> Serialize for LazySeq<F>
where
    F: Fn() -> I,
    I: Iterator<Item: Serialize>,
{
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq((self.0)())
    }
}
