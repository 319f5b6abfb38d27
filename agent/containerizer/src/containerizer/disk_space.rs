//! What the agent can do to free disk space: clear caches, remove images and evict containers.

use super::{ContainerHandle, ContainerPhase, Containerizer};
use crate::{
    error::ContainerizerError, event::Limitation, images::image_of, spec::ContainerizerKind,
};
use futures_util::{StreamExt as _, stream};
use std::{path::PathBuf, sync::Arc, time::Duration};

/// How long a listing waits for the engine, which may hang on a full disk.
const ENGINE_TIMEOUT: Duration = Duration::from_secs(3);
const MAX_CONCURRENT_INSPECTIONS: usize = 8;

/// Where a container writes.
#[derive(Clone, Debug)]
pub struct ContainerFiles {
    /// ID of the container.
    pub container_id: String,
    /// Its disk request; 0 if it has none, and `u64::MAX` while it is not known.
    pub request_bytes: u64,
    /// Whether it has been told to stop.
    pub is_killed: bool,
    /// Whether it has ended.
    pub has_ended: bool,
    /// What is deleted with it: its sandbox, and what its image's runtime keeps for it.
    pub dirs: Vec<PathBuf>,
    /// Its writable persistent volumes.
    pub volumes: Vec<PathBuf>,
    /// Its writable named volumes of the Docker engine.
    pub engine_volumes: Vec<PathBuf>,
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

    /// Lists the files of all containers that have not been removed, in the order of their IDs.
    pub async fn list_files(&self) -> Vec<ContainerFiles> {
        let handles: Vec<_> = self.inner.containers.lock().values().cloned().collect();
        let inspections = stream::iter(handles.clone())
            .for_each_concurrent(MAX_CONCURRENT_INSPECTIONS, |handle| {
                self.find_engine_dirs(handle)
            });
        // The next listing asks for the rest.
        let _ = tokio::time::timeout(ENGINE_TIMEOUT, inspections).await;
        handles.iter().map(|handle| self.files_of(handle)).collect()
    }

    async fn find_engine_dirs(&self, handle: Arc<ContainerHandle>) {
        if handle.spec.kind == ContainerizerKind::Docker
            && handle.engine_dirs.get().is_none()
            && handle.require_running().is_ok()
            && let Some(engine) = &self.inner.docker
            && let Some(dirs) = engine.find_dirs(&handle.spec).await
        {
            handle.engine_dirs.get_or_init(|| dirs);
        }
    }

    fn files_of(&self, handle: &ContainerHandle) -> ContainerFiles {
        let (spec, id) = (&handle.spec, &handle.spec.container_id);
        let has_ended = matches!(*handle.phase.lock(), ContainerPhase::Ended);
        let mut dirs = vec![spec.sandbox.clone()];
        let provisioner = (self.inner.provisioner.as_ref()).filter(|_| image_of(spec).is_some());
        dirs.extend(provisioner.map(|provisioner| provisioner.container_dir(id)));
        let of_engine = handle.engine_dirs.get().cloned().unwrap_or_default();
        // With `--docker_remove_delay`, they may stay for hours.
        if !has_ended || self.was_evicted(id) {
            dirs.extend(of_engine.own);
        }
        let writable = spec
            .volumes
            .iter()
            .filter(|(.., is_read_only)| !is_read_only);
        ContainerFiles {
            container_id: id.clone(),
            request_bytes: if handle.awaits_resize() {
                u64::MAX
            } else {
                handle.disk_request_bytes()
            },
            is_killed: handle.kill.borrow().is_some(),
            has_ended,
            dirs,
            volumes: writable.map(|(dir, ..)| dir.clone()).collect(),
            engine_volumes: of_engine.volumes,
        }
    }

    /// Kills a container at once for what it has written, and returns whether it still existed.
    /// `explanation` becomes the message of its exit.
    pub fn evict(&self, id: &str, used_bytes: u64, limit_bytes: u64, explanation: String) -> bool {
        let Ok(handle) = self.inner.handle(id) else {
            return false;
        };
        let spec = &handle.spec;
        tracing::warn!(
            container = id,
            task = spec.task_id,
            executor = spec.executor_id,
            "{explanation}"
        );
        let limitation = Limitation::Disk {
            limit_bytes,
            used_bytes,
            evicted: true,
            explanation: Some(explanation),
        };
        handle.kill(Duration::ZERO, Some(limitation));
        true
    }

    /// Returns whether [`evict`](Containerizer::evict) has killed a container.
    pub fn was_evicted(&self, id: &str) -> bool {
        let handle = self.inner.handle(id).ok();
        let limitation = handle.and_then(|handle| handle.kill_reason().1);
        matches!(limitation, Some(Limitation::Disk { evicted: true, .. }))
    }
}
