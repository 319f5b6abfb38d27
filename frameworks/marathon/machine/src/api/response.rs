//! Answers: JSON, texts, and what a deployment is answered with.

use crate::{DeploymentId, Version};
use bytes::Bytes;
use http::{HeaderName, HeaderValue, Response, StatusCode, header};
use serde::Serialize;
use std::fmt;

/// What a client gets.
pub type Answer = Response<Bytes>;

/// Names the deployment that a request has started.
const DEPLOYMENT: HeaderName = HeaderName::from_static("marathon-deployment-id");

/// A body of JSON.
pub(super) fn json(status: StatusCode, body: &(impl Serialize + ?Sized)) -> Answer {
    match serde_json::to_vec(body) {
        Ok(body) => typed(status, "application/json", body),
        // Only for maps whose keys are no texts: there are none.
        Err(error) => text(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
    }
}

/// 200 with JSON.
pub(super) fn ok(body: &(impl Serialize + ?Sized)) -> Answer {
    json(StatusCode::OK, body)
}

/// A body of text.
pub(super) fn text(status: StatusCode, body: impl Into<String>) -> Answer {
    typed(status, "text/plain; charset=utf-8", body.into().into())
}

/// A status and nothing else.
pub(super) fn empty(status: StatusCode) -> Answer {
    let mut answer = Response::new(Bytes::new());
    *answer.status_mut() = status;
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

/// `{"deploymentId", "version"}`, and the same id as a header.
pub(super) fn deployment(status: StatusCode, id: DeploymentId, version: Version) -> Answer {
    #[derive(Serialize)]
    #[serde(rename_all = "camelCase")]
    struct Result {
        deployment_id: Text<DeploymentId>,
        version: Version,
    }
    let body = Result {
        deployment_id: Text(id),
        version,
    };
    named(json(status, &body), id)
}

/// With the id of the deployment as a header.
pub(super) fn named(answer: Answer, id: DeploymentId) -> Answer {
    with(answer, DEPLOYMENT, &id.to_string())
}

/// With a header.
pub(super) fn with(mut answer: Answer, name: HeaderName, value: &str) -> Answer {
    // A value that no header can have is left out: paths and ids are none.
    if let Ok(value) = HeaderValue::from_str(value) {
        answer.headers_mut().insert(name, value);
    }
    answer
}

/// Something that is written as the text that it shows.
#[derive(Clone, Copy, Debug)]
pub(super) struct Text<T>(pub(super) T);

impl<T: fmt::Display> Serialize for Text<T> {
    fn serialize<S: serde::Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(&self.0)
    }
}

/// An object with one key: `{"apps": [...]}`.
#[derive(Debug)]
pub(super) struct Under<T>(pub(super) &'static str, pub(super) T);

impl<T: Serialize> Serialize for Under<T> {
    fn serialize<S: serde::Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_map([(self.0, &self.1)])
    }
}

/// Whatever an iterator yields, written without being collected.
pub(super) struct Each<F>(pub(super) F);

impl<F, I> Serialize for Each<F>
where
    F: Fn() -> I,
    I: Iterator<Item: Serialize>,
{
    fn serialize<S: serde::Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_seq((self.0)())
    }
}
