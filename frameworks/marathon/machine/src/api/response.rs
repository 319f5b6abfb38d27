//! Answers: JSON, texts, and what a deployment is answered with.

use crate::{DeploymentId, Version};
use bytes::Bytes;
use http::{HeaderName, HeaderValue, Response, StatusCode, header};
use serde::Serialize;
use std::fmt;

/// What a client gets.
pub type ApiResponse = Response<Bytes>;

/// Names the deployment that a request has started.
const DEPLOYMENT_ID_HEADER: HeaderName = HeaderName::from_static("marathon-deployment-id");

/// A body of JSON.
pub(super) fn json(status: StatusCode, body: &(impl Serialize + ?Sized)) -> ApiResponse {
    match serde_json::to_vec(body) {
        Ok(body) => with_content_type(status, "application/json", body),
        // Only for maps whose keys are no texts: there are none.
        Err(error) => plain_text(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
    }
}

/// 200 with JSON.
pub(super) fn ok(body: &(impl Serialize + ?Sized)) -> ApiResponse {
    json(StatusCode::OK, body)
}

/// A body of text.
pub(super) fn plain_text(status: StatusCode, body: impl Into<String>) -> ApiResponse {
    with_content_type(status, "text/plain; charset=utf-8", body.into().into())
}

/// A status and nothing else.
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

/// `{"deploymentId", "version"}`, and the same id as a header.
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

/// With the id of the deployment as a header.
pub(super) fn with_deployment_id(response: ApiResponse, id: DeploymentId) -> ApiResponse {
    with_header(response, DEPLOYMENT_ID_HEADER, &id.to_string())
}

/// With a header.
pub(super) fn with_header(mut response: ApiResponse, name: HeaderName, value: &str) -> ApiResponse {
    // A value that no header can have is left out: paths and ids are none.
    if let Ok(value) = HeaderValue::from_str(value) {
        response.headers_mut().insert(name, value);
    }
    response
}

/// Something that is written as the text that it shows.
#[derive(Clone, Copy, Debug)]
pub(super) struct AsString<T>(pub(super) T);

impl<T: fmt::Display> Serialize for AsString<T> {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&self.0)
    }
}

/// An object with one key: `{"apps": [...]}`.
#[derive(Debug)]
pub(super) struct SingleKey<T>(pub(super) &'static str, pub(super) T);

impl<T: Serialize> Serialize for SingleKey<T> {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map([(self.0, &self.1)])
    }
}

/// Whatever an iterator yields, written without being collected.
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
