//! What the agent can do to free disk space: clear caches, remove images and evict containers.

use super::{ContainerPhase, Containerizer};
use crate::{error::ContainerizerError, event::Limitation, sandbox};
use std::{path::PathBuf, time::Duration};

/// The size of a container's sandbox.
#[derive(Clone, Debug)]
pub struct MeasuredSandbox {
    /// ID of the container.
    pub container_id: String,
    /// Its disk request; 0 if it has none.
    pub request_bytes: u64,
    /// The size of the sandbox, without persistent volumes.
    pub used_bytes: u64,
    /// Whether the container has ended or is being killed.
    pub is_stopping: bool,
}

impl Containerizer {
    /// Drops the cached files that no fetch is using. Blocks while their space is freed.
    pub fn clear_fetcher_cache(&self) {
        self.inner.fetcher.clear_cache();
    }

    /// Removes the engine's images that this agent pulled and that no container uses, least recently
    /// used first, until `is_enough`. The images named in `excluded` stay. Cancel safe.
    ///
    /// # Errors
    /// Fails if the engine does not answer.
    pub async fn prune_images<F: Future<Output = bool>>(
        &self,
        excluded: &[String],
        is_enough: impl Fn() -> F,
    ) -> Result<(), ContainerizerError> {
        let Some(engine) = &self.inner.docker else {
            return Ok(());
        };
        match engine.images.prune(excluded, is_enough).await {
            Ok(_) => Ok(()),
            Err(error) => Err(ContainerizerError::Engine(error.to_string())),
        }
    }

    /// Like [`prune_images`](Containerizer::prune_images), for the images of process tasks.
    ///
    /// # Errors
    /// Fails if their files cannot be deleted.
    pub async fn prune_image_store<F: Future<Output = bool>>(
        &self,
        excluded: &[String],
        is_enough: impl Fn() -> F,
    ) -> Result<(), ContainerizerError> {
        if let (Some(provisioner), Some(dir)) = (&self.inner.provisioner, self.image_store_dir()) {
            let pruned = provisioner.prune(excluded, is_enough).await;
            pruned.map_err(ContainerizerError::file("prune", &dir))?;
        }
        Ok(())
    }

    /// Returns where the images of process tasks are stored, if they can have any.
    pub fn image_store_dir(&self) -> Option<PathBuf> {
        Some(self.inner.config.images.as_ref()?.store_dir.clone())
    }

    /// Returns how many images have been removed.
    pub fn removed_images(&self) -> u64 {
        let docker = self.inner.docker.as_ref();
        let native = self.inner.provisioner.as_ref();
        docker.map_or(0, |it| it.images.removed()) + native.map_or(0, |it| it.removed())
    }

    /// Measures the sandboxes of the containers that are stopping, or that run and have a disk
    /// request. Blocks during the scan.
    pub fn measure_sandboxes(&self) -> Vec<MeasuredSandbox> {
        let handles: Vec<_> = self.inner.containers.lock().values().cloned().collect();
        let measured = handles.iter().filter_map(|handle| {
            let has_ended = matches!(*handle.phase.lock(), ContainerPhase::Ended);
            let is_stopping = has_ended || handle.kill.borrow().is_some();
            let request_bytes = handle.disk_request_bytes();
            let can_exceed =
                request_bytes > 0 && !handle.awaits_resize() && handle.require_running().is_ok();
            (is_stopping || can_exceed).then(|| MeasuredSandbox {
                container_id: handle.spec.container_id.clone(),
                request_bytes,
                used_bytes: sandbox::disk_usage(&handle.spec.sandbox, u64::MAX),
                is_stopping,
            })
        });
        measured.collect()
    }

    /// Kills a container at once for the size of its sandbox. Its exit names the reason.
    pub fn evict(&self, sandbox: &MeasuredSandbox) {
        let Ok(handle) = self.inner.handle(&sandbox.container_id) else {
            return;
        };
        tracing::warn!(
            container = sandbox.container_id,
            task = handle.spec.task_id,
            sandbox.used_bytes,
            sandbox.request_bytes,
            "disk pressure: evicting a container that exceeds its disk request"
        );
        let limitation = Limitation::Disk {
            limit_bytes: sandbox.request_bytes,
            used_bytes: sandbox.used_bytes,
            evicted: true,
        };
        handle.kill(Duration::ZERO, Some(limitation));
    }
}
