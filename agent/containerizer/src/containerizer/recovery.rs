//! Container recovery after an agent restart: reattaches to expected containers and removes
//! orphans.

use super::{
    ContainerHandle, ContainerPhase, Containerizer, ContainerizerInner,
    driver::{RunningContainer, read_last_output},
};
use crate::{
    docker,
    error::ContainerizerError,
    event::{RecoveredContainer, RecoveredState, StartedContainer},
    process::{self, ShimExit},
    runtime::{ContainerDir, TRASH_SUFFIX, now_ms, validate_id},
    spec::ContainerizerKind,
};
use futures_util::{StreamExt, future::join, stream};
use std::{collections::BTreeSet, iter, sync::Arc, time::Duration};
use tokio::time::{Instant, timeout_at};

/// Maximum number of containers recovered concurrently. More would only queue in the Docker engine.
const MAX_CONCURRENT_RECOVERIES: usize = 16;

/// How long recovery waits, in total, for plugins to release networks and volumes. No task can be
/// launched or killed meanwhile. Slower releases continue in the background.
const RELEASE_WAIT: Duration = Duration::from_secs(10);

impl Containerizer {
    /// Returns the running containers of a previous run that [`recover`](Containerizer::recover)
    /// would kill unless they are expected. While the Docker engine does not answer, all of its
    /// containers count as running.
    ///
    /// # Errors
    /// Fails if the runtime directory cannot be read.
    pub async fn find_running(&self) -> Result<Vec<String>, ContainerizerError> {
        let inner = &self.inner;
        let (mut running, mut engine_answers) = (Vec::new(), true);
        for spec in inner.runtime_dirs.read_specs()? {
            let is_running = match (spec.kind, &inner.docker, &inner.process) {
                (kind, _, _) if !inner.should_remove_orphans(kind) => false,
                (ContainerizerKind::Docker, Some(engine), _) if engine_answers => {
                    let is_running = engine.inspect_running(&spec).await;
                    engine_answers = is_running.is_ok();
                    !matches!(is_running, Ok(None))
                }
                (ContainerizerKind::Docker, _, _) => true,
                (ContainerizerKind::Process, _, Some(launcher)) => {
                    let found = launcher.find(&spec, &inner.runtime_dirs.find(&spec.container_id));
                    matches!(found, Ok(process::RecoveredShim::Running(_)))
                }
                // A group has no process. Its tasks count.
                _ => false,
            };
            running.extend(is_running.then_some(spec.container_id));
        }
        Ok(running)
    }

    /// Recovers the containers of a previous run of this agent. Reattaches to those in `expected`,
    /// and kills and removes all others that are labeled with the configured `owner` or
    /// `legacy_owner`.
    ///
    /// # Errors
    /// Fails if the runtime directory cannot be read. An unresponsive Docker engine is not an
    /// error: it is retried in the background, and its containers count as running until it reports
    /// otherwise.
    pub async fn recover(
        &self,
        expected: &[String],
    ) -> Result<Vec<RecoveredContainer>, ContainerizerError> {
        let inner = &self.inner;
        let expected_set: BTreeSet<&String> = expected.iter().collect();
        let recovered = stream::iter(expected)
            .map(|id| inner.clone().recover_container(id.clone()))
            .buffered(MAX_CONCURRENT_RECOVERIES)
            .collect()
            .await;
        inner.recover_cores().await;
        let release_deadline = Instant::now() + RELEASE_WAIT;
        for id in inner.runtime_dirs.list()? {
            if id.ends_with(TRASH_SUFFIX) {
                inner.trash.enqueue(id);
            } else if validate_id(&id).is_ok() && !expected_set.contains(&id) {
                inner.clone().remove_orphan(id, release_deadline).await;
            }
        }
        inner.kill_orphaned_processes().await;
        let is_running = |id: &str| {
            inner
                .handle(id)
                .is_ok_and(|it| it.require_running().is_ok())
        };
        inner.secrets.retain(is_running);
        inner.ipc_namespaces.retain(is_running).await;
        if let Some(provisioner) = &inner.provisioner {
            provisioner.retain(is_running).await;
        }
        // A container that ends meanwhile releases its network and volumes itself.
        let volumes = inner.volume_plugins.retain(is_running);
        let _ = timeout_at(
            release_deadline,
            join(inner.release_unused_networks(), volumes),
        )
        .await;
        if let Some(process) = &inner.process {
            for id in process.list_cgroups() {
                if !expected_set.contains(&id) {
                    let _ = process.cleanup(&id).await;
                }
            }
            process.update_legacy_trees();
        }
        if inner.should_remove_orphans(ContainerizerKind::Docker) {
            let expected_ids: BTreeSet<String> = expected.iter().cloned().collect();
            let inner = inner.clone();
            // Run in the background, so that an unreachable Docker engine does not delay process
            // tasks.
            tokio::spawn(async move { inner.remove_docker_orphans(expected_ids).await });
        }
        Ok(recovered)
    }
}

/// How long recovery waits for a killed orphan to exit before it continues.
const ORPHAN_KILL_TIMEOUT: Duration = Duration::from_secs(30);

impl ContainerizerInner {
    async fn recover_container(self: Arc<Self>, id: String) -> RecoveredContainer {
        let gone = |spec| RecoveredContainer {
            container_id: id.clone(),
            spec,
            state: RecoveredState::Gone,
        };
        if validate_id(&id).is_err() {
            return gone(None);
        }
        let container_dir = self.runtime_dirs.find(&id);
        let spec = match container_dir.read_spec() {
            Ok(Some(spec)) => spec,
            other => {
                if let Err(error) = other {
                    tracing::warn!(container = id, %error, "failed to read the launch record");
                }
                // Reattaching needs the launch record, so anything that runs under this ID is an
                // orphan.
                if let Some(engine) = &self.docker {
                    let _ = engine.remove(&id).await;
                }
                if let Some(launcher) = &self.process {
                    let _ = launcher.cleanup(&id).await;
                }
                let _ = container_dir.remove();
                return gone(None);
            }
        };
        let handle = Arc::new(ContainerHandle::new(
            container_dir.clone(),
            spec,
            &self.config,
        ));
        let progress = container_dir.read_progress();
        let found = match (handle.spec.kind, &self.docker, &self.process) {
            (ContainerizerKind::Docker, Some(engine), _) => match engine
                .recover(&handle.spec, &container_dir)
                .await
            {
                Ok(docker::RecoveredDockerContainer::Running(attached)) => {
                    let started = attached
                        .started
                        .clone()
                        .unwrap_or_else(|| StartedContainer {
                            pid: 0,
                            ip_addresses: Vec::new(),
                            inspect: None,
                            image_id: None,
                            image_digest: None,
                            started_ms: progress.started_ms,
                        });
                    Some(Ok((started, RunningContainer::Docker(attached))))
                }
                Ok(docker::RecoveredDockerContainer::Ended(termination)) => Some(Err(termination)),
                Ok(docker::RecoveredDockerContainer::NeverStarted) => None,
                Err(error) => {
                    tracing::warn!(container = id, %error, "failed to recover the Docker container");
                    None
                }
            },
            (ContainerizerKind::Process, _, Some(launcher)) => {
                match launcher.find(&handle.spec, &container_dir) {
                    Ok(process::RecoveredShim::Running(shim)) => Some(Ok((
                        process::started_event(&shim),
                        RunningContainer::Process(Box::new(shim)),
                    ))),
                    Ok(process::RecoveredShim::Exited(end)) => {
                        Some(Err(self.process_termination(&handle, &end)))
                    }
                    Ok(process::RecoveredShim::NeverStarted) => None,
                    Err(error) => {
                        tracing::warn!(container = id, %error, "failed to read the shim's state files");
                        Some(Err(self.process_termination(&handle, &ShimExit::Lost)))
                    }
                }
            }
            (ContainerizerKind::Group, _, _) if progress.started_ms == 0 => None,
            (ContainerizerKind::Group, _, _) => {
                let started = StartedContainer {
                    pid: 0,
                    ip_addresses: Vec::new(),
                    inspect: None,
                    image_id: None,
                    image_digest: None,
                    started_ms: progress.started_ms,
                };
                Some(Ok((started, RunningContainer::Group)))
            }
            // This agent cannot reattach to it. Keep its files for a later run that has this
            // containerizer.
            (kind, _, _) => {
                tracing::error!(
                    container = id,
                    ?kind,
                    "cannot recover the container: its containerizer is not available"
                );
                return gone(Some(handle.spec.clone()));
            }
        };
        let state = match found {
            None => {
                let _ = self.delete_container(&handle).await;
                return gone(Some(handle.spec.clone()));
            }
            Some(Err(mut termination)) => {
                self.keep_results(&handle, &mut termination).await;
                termination.last_output = read_last_output(&handle.spec).await;
                let _ = handle.exit.set(termination.exit);
                self.trim_launch_record(&container_dir, &handle);
                *handle.phase.lock() = ContainerPhase::Ended;
                let _ = handle.ended.send_replace(true);
                self.containers.lock().insert(id.clone(), handle.clone());
                RecoveredState::Exited(termination)
            }
            Some(Ok((started, running))) => {
                self.recover_gpus(&handle);
                let started = self.with_addresses(&handle.spec, started);
                let started = self.with_image_digest(&handle.spec, started).await;
                self.trim_launch_record(&container_dir, &handle);
                *handle.phase.lock() = ContainerPhase::Running(started.clone());
                self.containers.lock().insert(id.clone(), handle.clone());
                // Resume a pending kill with the rest of its grace period.
                if progress.killed || progress.limitation.is_some() {
                    let remaining =
                        |until: u64| Duration::from_millis(until.saturating_sub(now_ms()));
                    let grace = progress
                        .grace_until_ms
                        .map_or(handle.spec.kill_grace, remaining);
                    handle.kill(grace, progress.limitation.clone());
                }
                let driver = tokio::spawn(self.clone().watch(handle.clone(), running));
                *handle.driver.lock() = Some(driver.abort_handle());
                RecoveredState::Running(started)
            }
        };
        RecoveredContainer {
            container_id: id.clone(),
            spec: Some(handle.spec.clone()),
            state,
        }
    }

    /// Removes launch-only data that an older agent release may have stored in the launch record.
    fn trim_launch_record(&self, container_dir: &ContainerDir, handle: &ContainerHandle) {
        if let Err(error) = container_dir.strip_launch_data(&handle.spec) {
            let id = &handle.spec.container_id;
            tracing::warn!(container = id, %error, "failed to trim the launch record");
        }
    }

    /// Returns whether this agent removes orphaned containers of the given kind.
    fn should_remove_orphans(&self, kind: ContainerizerKind) -> bool {
        match kind {
            ContainerizerKind::Docker => {
                let kill_orphans = self
                    .config
                    .docker
                    .as_ref()
                    .is_some_and(|it| it.kill_orphans);
                kill_orphans && self.docker.is_some()
            }
            ContainerizerKind::Process => self.process.is_some(),
            ContainerizerKind::Group => true,
        }
    }

    /// Kills and removes a container that the agent does not expect.
    async fn remove_orphan(self: Arc<Self>, id: String, release_deadline: Instant) {
        tracing::info!(container = id, "removing orphaned container");
        let container_dir = self.runtime_dirs.find(&id);
        // A trashed directory holds the spec of a different ID, and a container with that ID may be
        // running again.
        if let Ok(Some(spec)) = container_dir.read_spec()
            && spec.container_id == id
        {
            let handle = ContainerHandle::new(container_dir.clone(), spec, &self.config);
            if !self.should_remove_orphans(handle.spec.kind) {
                return;
            }
            if let (ContainerizerKind::Process, Some(launcher)) = (handle.spec.kind, &self.process)
                && let Ok(process::RecoveredShim::Running(mut shim)) =
                    launcher.find(&handle.spec, &container_dir)
            {
                let _ = shim.kill(Duration::ZERO);
                // A process that is blocked on a failed disk cannot be killed.
                let _ = tokio::time::timeout(ORPHAN_KILL_TIMEOUT, shim.wait()).await;
            }
            let releases = join(self.networks.release(&id), self.volume_plugins.release(&id));
            let _ = timeout_at(release_deadline, releases).await;
            if let Err(error) = self.delete_container(&handle).await {
                // The next recovery retries.
                tracing::warn!(container = id, %error, "failed to remove orphaned container");
            }
        } else {
            let _ = container_dir.remove();
        }
    }

    /// Kills process tasks whose runtime directory is gone, since nothing else would find them.
    async fn kill_orphaned_processes(&self) {
        // A task with a runtime directory is either known, or left for an agent with the process
        // containerizer.
        let has_files = |id: &str| self.runtime_dirs.find(id).path().exists();
        let orphans = process::orphans::find_all(&self.runtime_dirs);
        let orphans = orphans.iter().filter(|it| !has_files(&it.id));
        let kills = orphans.map(|orphan| async move {
            tracing::info!(
                container = orphan.id,
                "killing a task whose runtime directory is gone"
            );
            if !orphan.kill().await {
                tracing::warn!(
                    container = orphan.id,
                    "orphaned task did not exit after SIGKILL"
                );
            }
        });
        futures_util::future::join_all(kills).await;
    }

    async fn remove_docker_orphans(&self, expected: BTreeSet<String>) {
        let Some(engine) = &self.docker else { return };
        let mut container_ids = Vec::new();
        // One request per owner: the engine combines label filters with AND.
        for owner in iter::once(&self.config.owner).chain(&self.config.legacy_owner) {
            container_ids.extend(loop {
                match engine.list_owned(owner).await {
                    Ok(container_ids) => break container_ids,
                    Err(error) => {
                        tracing::debug!(%error, "failed to list Docker containers; retrying")
                    }
                }
                tokio::time::sleep(Duration::from_secs(5)).await;
            });
        }
        for id in container_ids {
            // A container that was launched since recovery began is not an orphan.
            if expected.contains(&id) || self.containers.lock().contains_key(&id) {
                continue;
            }
            let network_owner = id.strip_suffix(docker::PAUSE_SUFFIX);
            if network_owner.is_some_and(|it| self.networks.addresses(it).is_some()) {
                continue;
            }
            tracing::info!(container = id, "removing orphaned Docker container");
            if let Err(error) = engine.remove(&id).await {
                tracing::warn!(container = id, %error, "failed to remove orphaned Docker container");
            }
        }
    }
}
