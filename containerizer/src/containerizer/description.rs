//! Describes a container to callers that run commands in it or nest containers under it.

use super::Containerizer;
use crate::spec::{ContainerizerKind, ResourceAmounts};
use std::path::PathBuf;

/// A container that has not been removed. Most fields repeat its
/// [`ContainerSpec`](crate::ContainerSpec).
#[derive(Clone, Debug)]
pub struct ContainerDescription {
    /// The containerizer that runs it.
    pub kind: ContainerizerKind,
    /// ID of its framework.
    pub framework_id: String,
    /// ID of its executor.
    pub executor_id: String,
    /// ID of its task; empty for an executor.
    pub task_id: String,
    /// The owner of its sandbox, and the user of a process task. `None` means the agent's user.
    pub user: Option<String>,
    /// Absolute path of its sandbox.
    pub sandbox: PathBuf,
    /// The resources that it was launched with.
    pub amounts: ResourceAmounts,
    /// Whether it has started and not ended.
    pub is_running: bool,
}

impl Containerizer {
    /// Describes a container. Returns `None` if it is unknown.
    pub fn describe(&self, id: &str) -> Option<ContainerDescription> {
        let handle = self.inner.handle(id).ok()?;
        let spec = &handle.spec;
        Some(ContainerDescription {
            kind: spec.kind,
            framework_id: spec.framework_id.clone(),
            executor_id: spec.executor_id.clone(),
            task_id: spec.task_id.clone(),
            user: spec.user.clone(),
            sandbox: spec.sandbox.clone(),
            amounts: spec.amounts.clone(),
            is_running: handle.require_running().is_ok(),
        })
    }

    /// Returns the user that a running Docker container runs as, in the form `USER[:GROUP]` and
    /// empty for root. Returns `None` if the engine has not reported it.
    pub fn docker_user(&self, id: &str) -> Option<String> {
        let started = self.inner.handle(id).ok()?.require_running().ok()?;
        let inspect: serde_json::Value = serde_json::from_str(&started.inspect?).ok()?;
        Some(inspect.pointer("/0/Config/User")?.as_str()?.to_owned())
    }
}
