//! Nested containers, and the container of a task group, which has no process of its own.

use super::{ContainerHandle, ContainerizerInner};
use crate::{
    error::ContainerizerError,
    event::{Exit, Termination},
    process::LaunchError,
    runtime::now_ms,
    sandbox,
};
use std::{collections::BTreeMap, sync::Arc, time::Duration};

/// How long the end of a container waits for its nested containers. The Docker engine may be down.
const CHILD_EXIT_TIMEOUT: Duration = Duration::from_secs(120);

/// Checks that a new container may be nested in `parent`. The caller holds the lock on
/// `containers`, so a parent that ends meanwhile finds the new container.
pub(super) fn check_parent(
    containers: &BTreeMap<String, Arc<ContainerHandle>>,
    parent: &str,
) -> Result<(), ContainerizerError> {
    let handle = containers.get(parent);
    let handle = handle.ok_or_else(|| ContainerizerError::NotFound(parent.to_owned()))?;
    handle.require_running().map(drop)
}

/// Creates the sandbox of a group.
pub(super) fn create_group_sandbox(handle: &ContainerHandle) -> Result<(), LaunchError> {
    sandbox::create_private(&handle.spec.sandbox).map_err(|error| {
        let path = handle.spec.sandbox.display();
        LaunchError::runtime(format!("Failed to create the sandbox {path}: {error}"))
    })
}

/// Waits until a group's container is killed, which is the only way in which it ends.
pub(super) async fn watch_group(handle: &ContainerHandle) -> Termination {
    handle.wait_for_kill().await;
    let (killed, limitation) = handle.kill_reason();
    let exit = match limitation {
        Some(_) => Exit::Signal(libc::SIGKILL),
        None => Exit::Code(0),
    };
    Termination {
        exit,
        killed,
        message: Termination::describe("Executor", exit, limitation.as_ref(), false),
        limitation,
        finished_ms: now_ms(),
        last_output: Vec::new(),
        chunk: None,
        usage: Default::default(),
    }
}

impl ContainerizerInner {
    /// Returns the containers that are nested directly in this one.
    pub(crate) fn children(&self, id: &str) -> Vec<Arc<ContainerHandle>> {
        let prefix = format!("{id}.");
        let containers = self.containers.lock();
        let nested = containers.range(prefix.clone()..);
        let nested = nested.take_while(|(id, _)| id.starts_with(&prefix));
        let children = nested.filter(|(_, it)| it.spec.parent.as_deref() == Some(id));
        children.map(|(_, it)| it.clone()).collect()
    }

    /// Kills the containers nested in one that has ended, and waits for them.
    pub(super) async fn kill_children(&self, id: &str, parent_end: &Termination) {
        let exits = self.children(id).into_iter().map(|child| async move {
            child.kill(Duration::ZERO, parent_end.limitation.clone());
            // Cannot fail: `child` owns the sender.
            let _ = child.ended.subscribe().wait_for(|it| *it).await;
        });
        let exits = futures_util::future::join_all(exits);
        if tokio::time::timeout(CHILD_EXIT_TIMEOUT, exits)
            .await
            .is_err()
        {
            tracing::warn!(
                container = id,
                "nested containers did not exit after SIGKILL"
            );
        }
    }
}
