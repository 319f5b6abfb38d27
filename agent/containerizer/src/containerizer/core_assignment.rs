//! Gives a task the cores that it has reserved, and keeps the running tasks off them.

use super::{ContainerHandle, ContainerizerInner};
use crate::{process::LaunchError, spec::ContainerizerKind};
use futures_util::{StreamExt as _, stream};
use std::sync::Arc;

/// The file in the container's runtime directory that lists the CPUs of its cores.
const RECORD: &str = "cores";
/// Each Docker container takes a call to the engine.
const MAX_CONCURRENT_MOVES: usize = 8;

impl ContainerizerInner {
    /// Reserves the task's cores, if it has any. Returns the CPUs that it starts on, unless that is all.
    pub(super) async fn assign_cores(
        &self,
        handle: &ContainerHandle,
    ) -> Result<Option<String>, LaunchError> {
        let spec = &handle.spec;
        if spec.amounts.cores > 0 && self.config.cores.is_some() {
            let cpus = self.cores.reserve(&spec.container_id, spec.amounts.cores);
            let cpus = cpus.map_err(|error| LaunchError::runtime(error.to_string()))?;
            std::fs::write(handle.container_dir.file(RECORD), cpus).map_err(|error| {
                LaunchError::runtime(format!("Failed to record the task's cores: {error}"))
            })?;
            Box::pin(self.move_tasks_to_their_cpus()).await;
        }
        let cpus = self.wanted_cpus(handle);
        handle.cpus.lock().clone_from(&cpus);
        Ok(cpus)
    }

    fn wanted_cpus(&self, handle: &ContainerHandle) -> Option<String> {
        let spec = &handle.spec;
        self.cores
            .cpus_of(&spec.container_id, spec.parent.as_deref())
    }

    /// Catches up with the reservations that have changed while a task was starting.
    pub(super) async fn check_cpus_after_start(&self, handle: &ContainerHandle) {
        let is_outdated = self.wanted_cpus(handle) != *handle.cpus.lock();
        if is_outdated {
            Box::pin(self.move_tasks_to_their_cpus()).await;
        }
    }

    /// Returns a task's cores to the other tasks.
    pub(super) async fn release_cores(&self, id: &str) {
        if self.cores.release(id) {
            Box::pin(self.move_tasks_to_their_cpus()).await;
        }
    }

    /// Reserves the cores of the running tasks again, once all containers have been recovered.
    pub(super) async fn recover_cores(&self) {
        let handles: Vec<_> = self.containers.lock().values().cloned().collect();
        let mut was_any_reserved = false;
        for handle in handles
            .iter()
            .filter(|handle| handle.spec.amounts.cores > 0)
        {
            was_any_reserved = true;
            if handle.require_running().is_ok()
                && let Ok(cpus) = std::fs::read_to_string(handle.container_dir.file(RECORD))
            {
                self.cores.recover(&handle.spec.container_id, &cpus);
            }
        }
        if was_any_reserved && self.config.cores.is_some() {
            // Where each task runs is unknown, and no task wants an empty list.
            for handle in &handles {
                *handle.cpus.lock() = Some(String::new());
            }
            self.move_tasks_to_their_cpus().await;
        }
    }

    async fn move_tasks_to_their_cpus(&self) {
        let _only_mover = self.cpu_moves.acquire().await;
        let handles: Vec<_> = self.containers.lock().values().cloned().collect();
        let moves = stream::iter(handles);
        moves
            .for_each_concurrent(MAX_CONCURRENT_MOVES, |handle| self.move_task(handle))
            .await;
    }

    async fn move_task(&self, handle: Arc<ContainerHandle>) {
        let (spec, wanted) = (&handle.spec, self.wanted_cpus(&handle));
        if handle.require_running().is_err() || wanted == *handle.cpus.lock() {
            return;
        }
        handle.cpus.lock().clone_from(&wanted);
        let cpus = wanted.unwrap_or_else(|| self.cores.all_cpus());
        let container = &spec.container_id;
        let warn = |error: &dyn std::error::Error| {
            if handle.require_running().is_ok() {
                tracing::warn!(container, %error, "cannot keep a task off reserved cores");
            }
        };
        match (spec.kind, &self.docker, &self.process) {
            (ContainerizerKind::Docker, Some(engine), _) => {
                let moved = engine.set_cpus(spec, cpus).await;
                moved.unwrap_or_else(|error| warn(&error));
            }
            (ContainerizerKind::Process, _, Some(launcher)) => {
                let moved = launcher.set_cpus(container, &cpus);
                moved.unwrap_or_else(|error| warn(&error));
            }
            _ => {}
        }
    }
}
