//! Describes a container to callers that run commands in it or nest containers under it.

use super::Containerizer;
use crate::{
    isolation::Restrictions,
    spec::{ContainerizerKind, ResourceAmounts},
};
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

    /// Returns whether the container runs as a user that its image or a Docker parameter chose.
    pub fn has_docker_user(&self, id: &str) -> bool {
        let handle = self.inner.handle(id);
        handle.is_ok_and(|handle| handle.spec.has_docker_user())
    }

    /// Returns the user that a running Docker container runs as, in the form `USER[:GROUP]` and
    /// empty for root. Returns `None` if the engine has not reported it.
    pub fn docker_user(&self, id: &str) -> Option<String> {
        let handle = self.inner.handle(id).ok()?;
        let started = handle.require_running().ok()?;
        if handle.spec.docker_options.is_some() || handle.spec.has_user_namespace() {
            let user = Restrictions::read(&handle.container_dir).ok()?.image?.user;
            return Some(if user.uid == 0 {
                String::new()
            } else {
                user.name
            });
        }
        let inspect: serde_json::Value = serde_json::from_str(&started.inspect?).ok()?;
        Some(inspect.pointer("/0/Config/User")?.as_str()?.to_owned())
    }
}
