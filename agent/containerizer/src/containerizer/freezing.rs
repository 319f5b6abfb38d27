//! Freezes the containers that use some volumes, so that these can be copied as of one moment.

use super::{ContainerHandle, Containerizer, ContainerizerInner};
use crate::{cgroups::Cgroup, spec::ContainerizerKind};
use std::{fs, io, path::PathBuf, sync::Arc, time::Duration};
use tokio::{sync::OwnedRwLockWriteGuard, time::timeout};

/// Exists in a container's directory while it may be frozen, so that the next agent thaws it. It has the
/// container's PID, which that agent does not learn while the engine is down.
const MARKER: &str = "frozen";
const CHECK_TIMEOUT: Duration = Duration::from_secs(60);
const FREEZE_TIMEOUT: Duration = Duration::from_secs(10);

/// Containers could not be frozen.
#[derive(Debug, thiserror::Error)]
pub enum FreezeError {
    /// A container has no cgroup of its own.
    #[error("its agent has no cgroup to freeze it with; give its backup a command")]
    NoCgroup,
    /// A check of a container does not end.
    #[error("one of its health checks has not ended within a minute")]
    BusyCheck,
    /// A process waits for the kernel.
    #[error("its processes have not stopped within 10 seconds")]
    BusyProcess,
    /// The marker cannot be written.
    #[error("its agent cannot record the freeze: {0}")]
    Marker(io::Error),
}

/// Keeps containers frozen, and their checks paused, until it is dropped.
#[derive(Debug, Default)]
pub struct FrozenContainers {
    /// Each with its marker.
    cgroups: Vec<(Cgroup, PathBuf)>,
    paused_checks: Vec<OwnedRwLockWriteGuard<()>>,
}

impl Drop for FrozenContainers {
    fn drop(&mut self) {
        for (cgroup, marker) in &self.cgroups {
            cgroup.thaw();
            let _ = fs::remove_file(marker);
        }
    }
}

impl Containerizer {
    /// Returns the running containers that mount any of these volumes.
    pub fn users_of_volumes(&self, volumes: &[PathBuf]) -> Vec<String> {
        let containers = self.inner.containers.lock();
        let users = containers.iter().filter(|(_, handle)| {
            let mut mounted = handle.spec.volumes.iter();
            handle.spec.kind != ContainerizerKind::Group
                && mounted.any(|(dir, ..)| volumes.iter().any(|volume| dir.starts_with(volume)))
                && handle.require_running().is_ok()
        });
        users.map(|(id, _)| id.clone()).collect()
    }

    /// Freezes those of the containers that still run.
    ///
    /// # Errors
    /// All of them run again.
    pub async fn freeze(&self, ids: &[String]) -> Result<FrozenContainers, FreezeError> {
        let handles = ids.iter().filter_map(|id| self.inner.handle(id).ok());
        let mut handles: Vec<Arc<ContainerHandle>> = handles.collect();
        let mut frozen = FrozenContainers::default();
        for handle in &handles {
            let paused = timeout(CHECK_TIMEOUT, handle.checks_gate.clone().write_owned()).await;
            frozen
                .paused_checks
                .push(paused.map_err(|_| FreezeError::BusyCheck)?);
        }
        handles.retain(|handle| handle.require_running().is_ok());
        for handle in &handles {
            let pid = handle.require_running().map_or(0, |running| running.pid);
            let cgroup = self
                .inner
                .own_cgroup(handle, pid)
                .ok_or(FreezeError::NoCgroup)?;
            let marker = handle.container_dir.file(MARKER);
            fs::write(&marker, pid.to_string()).map_err(FreezeError::Marker)?;
            frozen.cgroups.push((cgroup, marker));
        }
        let all_stopped = async {
            for (cgroup, _) in &frozen.cgroups {
                cgroup.freeze().await;
            }
        };
        let stopped = timeout(FREEZE_TIMEOUT, all_stopped).await;
        stopped
            .map(|()| frozen)
            .map_err(|_| FreezeError::BusyProcess)
    }

    /// Thaws the recovered containers that the previous agent has left frozen.
    pub fn thaw_recovered(&self) {
        let handles = Vec::from_iter(self.inner.containers.lock().values().cloned());
        let marked = handles.iter().filter_map(|handle| {
            let marker = handle.container_dir.file(MARKER);
            let pid = fs::read_to_string(&marker).ok()?.parse().ok()?;
            Some((self.inner.own_cgroup(handle, pid)?, marker))
        });
        drop(FrozenContainers {
            cgroups: marked.collect(),
            paused_checks: Vec::new(),
        });
    }
}

impl ContainerizerInner {
    /// Returns the cgroup of a running container, if it holds nothing else.
    fn own_cgroup(&self, handle: &ContainerHandle, pid: u32) -> Option<Cgroup> {
        if handle.spec.kind != ContainerizerKind::Docker {
            return self
                .process
                .as_ref()?
                .find_cgroup(&handle.spec.container_id);
        }
        // An engine that may not create cgroups leaves its containers in its own.
        let process = procfs::process::Process::new(pid.try_into().ok()?).ok()?;
        let parent = process.stat().ok()?.ppid;
        self.docker_cgroup(pid)
            .filter(|cgroup| !cgroup.processes().contains(&parent))
    }
}
