//! Responses that name a deployment, and serialization helpers.

use super::types::DeploymentResultJson;
use crate::{DeploymentId, Version};
use http::{HeaderName, StatusCode};
use serde::Serialize;
use std::fmt;

pub use tepui_framework_machine::api::response::{
    ApiResponse, empty, json, ok, plain_text, with_header,
};

/// The header that identifies the deployment started by a request.
const DEPLOYMENT_ID_HEADER: HeaderName = HeaderName::from_static("marathon-deployment-id");

/// Builds a `{"deploymentId", "version"}` response that also carries the ID in a header.
pub(super) fn deployment_result(
    status: StatusCode,
    id: DeploymentId,
    version: Version,
) -> ApiResponse {
    let body = DeploymentResultJson {
        deployment_id: id.to_string(),
        version: Some(version),
    };
    with_deployment_id(json(status, &body), id)
}

/// Sets the `Marathon-Deployment-Id` header.
pub(super) fn with_deployment_id(response: ApiResponse, id: DeploymentId) -> ApiResponse {
    with_header(response, DEPLOYMENT_ID_HEADER, &id.to_string())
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
