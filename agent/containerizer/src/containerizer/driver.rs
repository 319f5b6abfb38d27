//! The per-container driver task: launches the container, watches it until it exits, and emits an
//! event for both.

use super::{ContainerHandle, ContainerPhase, ContainerizerInner, nesting, networks, results};
use crate::{
    cgroups::Cgroup,
    checks, config_files,
    docker::{self, DockerBackend, StartError, StopRequest},
    error::ContainerizerError,
    event::{
        ContainerEvent, Exit, FailureClass, Limitation, StartedContainer, Termination, TotalUsage,
    },
    fetcher,
    images::{RootFs, image_of, unshift_volumes},
    mpi, output_interleaved, privileged_rlimits,
    process::{self, LaunchError, Shim, ShimExit},
    runtime::now_ms,
    sandbox,
    sandbox_paths::SandboxView,
    spec::{ContainerSpec, ContainerizerKind},
    uploads,
    users::{self, User},
};
use std::{
    borrow::Cow,
    pin::pin,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};
use tokio::{io::unix::AsyncFd, sync::mpsc, task::AbortHandle, time::Instant};

/// Delay before subscribing to a process task's OOM events. Shorter tasks skip the subscription;
/// their OOM kills are detected when they exit.
const OOM_WATCH_DELAY: Duration = Duration::from_millis(50);
/// Delay before subscribing again after an event that did not end the task. A cgroup at its limit
/// has many of those.
const OOM_RECHECK_DELAY: Duration = Duration::from_secs(1);

/// How long a killed launch waits for its fetched files to finish moving into the persistent
/// volumes. A disk may hang forever.
const VOLUME_MOVE_TIMEOUT: Duration = Duration::from_secs(600);

/// Interval between attempts to learn the PID of a Docker container.
const PID_RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// A running container, under either the Docker or the process containerizer.
pub(super) enum RunningContainer {
    Docker(docker::AttachedContainer),
    Process(Box<Shim>),
    /// The container of a task group, which has no process.
    Group,
}

impl ContainerizerInner {
    /// Launches a container and watches it until it exits. Cleans up and emits `LaunchFailed` if
    /// the launch fails.
    pub(super) async fn run_container(self: Arc<Self>, handle: Arc<ContainerHandle>) {
        let id = handle.spec.container_id.clone();
        match Box::pin(self.launch(&handle)).await {
            Ok(running) => {
                let started = match &running {
                    RunningContainer::Docker(attached) => attached.started.clone(),
                    RunningContainer::Process(shim) => Some(process::started_event(shim)),
                    RunningContainer::Group => None,
                };
                // `None` for a group, and if the Docker engine started the container but did not
                // respond to the inspect request.
                let started = started.unwrap_or_else(|| StartedContainer {
                    pid: 0,
                    ip_addresses: Vec::new(),
                    inspect: None,
                    image_id: None,
                    image_digest: None,
                    started_ms: now_ms(),
                });
                if handle.spec.kind != ContainerizerKind::Process {
                    handle.update_progress(|it| it.started_ms = started.started_ms);
                }
                let started = self.with_addresses(&handle.spec, started);
                let started = self.with_image_digest(&handle.spec, started).await;
                *handle.phase.lock() = ContainerPhase::Running(started.clone());
                self.check_cpus_after_start(&handle).await;
                self.remove_spare_pause(&handle.spec);
                self.refresh_memory_protection();
                self.emit(ContainerEvent::StartedContainer {
                    container_id: id,
                    started,
                })
                .await;
                self.watch(handle, running).await;
            }
            Err(mut failure) => {
                if let Some(advice) = self.networks.describe_skipped_config(&handle.spec).await {
                    failure.message = format!("{}; {advice}", failure.message);
                }
                if failure.class != FailureClass::Killed
                    && let Err(error) =
                        sandbox::append_to_stderr(&handle.spec.sandbox, &failure.message)
                {
                    tracing::warn!(container = id, %error, "failed to write the launch error to the sandbox");
                }
                results::write_record(&handle.spec, |record| record.succeeded = false);
                *handle.phase.lock() = ContainerPhase::Ended;
                let engine = self.docker.as_ref();
                if engine.is_some_and(|engine| !engine.may_have_created(&id)) {
                    handle.is_unknown_to_engine.store(true, Relaxed);
                }
                match self.delete_container(&handle).await {
                    Ok(()) => drop(self.containers.lock().remove(&id)),
                    // Keep the entry, so that a later `remove` retries the cleanup.
                    Err(error) => {
                        tracing::warn!(container = id, %error, "failed to clean up after a failed launch");
                    }
                }
                let _ = handle.ended.send_replace(true);
                self.emit(ContainerEvent::LaunchFailed {
                    container_id: id,
                    class: failure.class,
                    message: failure.message,
                })
                .await;
            }
        }
    }

    async fn launch(&self, handle: &Arc<ContainerHandle>) -> Result<RunningContainer, LaunchError> {
        let spec = &handle.spec;
        let mut kill = handle.kill.subscribe();
        if spec.kind == ContainerizerKind::Group {
            nesting::create_group_sandbox(handle)?;
            Box::pin(self.isolation(spec)?.prepare_group()).await?;
            Box::pin(self.join_network(handle)).await?;
            return Ok(RunningContainer::Group);
        }
        let _image = self.docker.as_ref().and_then(|it| it.images.lease(spec));
        // Fetching and pulling can be slow and are cancel safe, so a kill aborts them.
        let fill_sandbox = async {
            let user = self.prepare_sandbox(spec).await?;
            let preparation = handle.preparation.lock().take();
            if let Some(preparation) = preparation {
                let failed = |error| LaunchError::new(FailureClass::Fetch, format!("{error}"));
                preparation.await.map_err(failed)?;
            }
            Ok::<_, LaunchError>(user)
        };
        let user = tokio::select! {
            fetched = fill_sandbox => fetched?,
            _ = kill.wait_for(Option::is_some) => return Err(LaunchError::killed()),
        };
        // Before secrets and external volumes join the persistent ones.
        if spec.kind == ContainerizerKind::Docker
            && !spec.volumes.is_empty()
            && !docker::is_unified(spec)
            && users::is_root()
        {
            let handle = handle.clone();
            let unshifted =
                tokio::task::spawn_blocking(move || unshift_volumes(&handle.spec)).await;
            unshifted.map_err(|error| LaunchError::runtime(error.to_string()))??;
        }
        let mut root_fs = Box::pin(self.provision(handle, user.as_ref())).await?;
        let image = root_fs.as_ref().map(|it| &it.context);
        let (host_user, user) = (user.clone(), image.map(|it| it.user.clone()).or(user));
        let mut move_files = pin!(self.move_fetched_files_into_volumes(spec));
        let is_killed = tokio::select! {
            move_files = &mut move_files => move_files.map(|()| false)?,
            _ = kill.wait_for(Option::is_some) => true,
        };
        if is_killed {
            // Wait for the move to finish: it writes into volumes that other tasks may get next.
            let _ = tokio::time::timeout(VOLUME_MOVE_TIMEOUT, move_files).await;
            return Err(LaunchError::killed());
        }
        // A kill does not abort this: the plugins would allocate the address anyway.
        let network = Box::pin(self.join_network(handle)).await?;
        let network = network.as_ref();
        if let Some(root_fs) = &mut root_fs {
            let options = spec.docker_options.as_ref();
            let name = network.map(|network| network.hostname.clone());
            let name = name.or_else(|| options?.hostname.clone());
            root_fs.set_host_name(name.or_else(|| mpi::host_name(spec)));
        }
        let in_network = network.map(|_| networks::without_network_settings(spec));
        let spec = in_network.as_ref().unwrap_or(spec);
        let spec = tokio::select! {
            prepared = self.prepare_secrets_and_image(spec, user.as_ref(), root_fs.as_ref()) => prepared?,
            _ = kill.wait_for(Option::is_some) => return Err(LaunchError::killed()),
        };
        let volume_owner = user
            .as_ref()
            .filter(|it| self.config.chown_external_volumes && it.uid != 0);
        // A kill does not abort this: the plugin would mount the volume anyway.
        let spec = self.volume_plugins.mount(spec, volume_owner).await?;
        if kill.borrow().is_some() {
            return Err(LaunchError::killed());
        }
        let (spec, cpus) = (&*spec, self.assign_cores(handle).await?);
        match (spec.kind, &self.docker, &self.process) {
            (ContainerizerKind::Docker, Some(engine), _) => {
                let restricted = self.isolation(spec)?.restrict_image()?;
                let spec = &*restricted;
                let kill_state = kill.clone();
                let is_killed = || kill_state.borrow().is_some();
                let start = || {
                    engine.start(
                        spec,
                        &handle.container_dir,
                        user.as_ref(),
                        network,
                        cpus.as_deref(),
                        is_killed,
                    )
                };
                // Try to start first: checking for the image beforehand would add an API call to
                // every launch.
                let mut result = start().await;
                if matches!(result, Err(StartError::ImageNotFound)) {
                    tokio::select! {
                        pulled = engine.pull(spec, user.as_ref()) => pulled?,
                        _ = kill.wait_for(Option::is_some) => return Err(LaunchError::killed()),
                    }
                    result = start().await;
                }
                match result {
                    Ok(attached) => Ok(RunningContainer::Docker(attached)),
                    Err(StartError::Failed(_)) if is_killed() => Err(LaunchError::killed()),
                    Err(StartError::Failed(failure)) => Err(failure),
                    Err(StartError::ImageNotFound) => Err(LaunchError::new(
                        FailureClass::Image,
                        "the image was pulled, but is not available for the requested platform, or \
                         was removed before the container was created",
                    )),
                }
            }
            (ContainerizerKind::Process, _, Some(launcher)) => {
                let (spec, gpus) = self.assign_gpus(launcher, handle, spec)?;
                let (spec, mut user) = (&*spec, user);
                let of_image = root_fs.as_mut().map(|root_fs| &mut root_fs.context.user);
                for user in user.iter_mut().chain(of_image) {
                    user.groups.extend(&gpus.groups);
                }
                let request = self.isolation(spec)?;
                let isolation = match root_fs {
                    Some(root_fs) => {
                        Box::pin(request.prepare_image(root_fs, host_user.as_ref())).await?
                    }
                    None => request.prepare_process(user.as_ref()).await?,
                };
                let shim = launcher
                    .start(
                        spec,
                        &handle.container_dir,
                        user.as_ref(),
                        network,
                        &isolation,
                        &process::Hardware { cpus, gpus },
                    )
                    .await?;
                Ok(RunningContainer::Process(Box::new(shim)))
            }
            _ => Err(LaunchError::runtime(
                "the required containerizer is not available on this agent",
            )),
        }
    }

    /// Resolves the task's user, creates the sandbox and fetches the URIs. Returns the user.
    async fn prepare_sandbox(&self, spec: &ContainerSpec) -> Result<Option<User>, LaunchError> {
        let mesos_semantics = !spec.has_docker_user();
        let user = if mesos_semantics {
            process::resolve_user(spec, self.switches_users()).await?
        } else {
            self.resolve_host_user(spec).await?
        };
        if mesos_semantics {
            privileged_rlimits::validate(spec.container.as_ref(), user.as_ref())?;
        }
        // Create empty `stdout` and `stderr` files now, because users may read them during a fetch.
        // For a process task without URIs the shim creates them.
        let created = if spec.kind == ContainerizerKind::Process && spec.command.uris.is_empty() {
            sandbox::create_dir(&spec.sandbox, user.as_ref())
        } else {
            sandbox::create(&spec.sandbox, user.as_ref())
        };
        // The engine runs an account of the image, which has only the stand-in's group.
        let is_shared = docker::is_unified(spec) && user.as_ref().is_some_and(User::is_unknown);
        let created = created.and_then(|()| {
            if is_shared {
                sandbox::open_to_group(&spec.sandbox)
            } else {
                Ok(())
            }
        });
        created.map_err(|error| {
            LaunchError::runtime(format!(
                "Failed to create the sandbox {}: {error}",
                spec.sandbox.display()
            ))
        })?;
        if !spec.command.uris.is_empty() {
            self.fetcher
                .fetch(&spec.command.uris, &spec.sandbox, user.as_ref())
                .await
                .map_err(|message| LaunchError::new(FailureClass::Fetch, message))?;
        }
        Ok(user)
    }

    /// Writes the secrets and configuration files, and prepares the image. Returns the spec to
    /// start, in which those files replace the secret volumes.
    async fn prepare_secrets_and_image<'a>(
        &self,
        spec: &'a ContainerSpec,
        user: Option<&User>,
        root_fs: Option<&RootFs>,
    ) -> Result<Cow<'a, ContainerSpec>, LaunchError> {
        let environment = || match (spec.kind, &self.config.docker) {
            (ContainerizerKind::Docker, Some(config)) => {
                docker::build_environment(spec, config).map_err(LaunchError::invalid)
            }
            _ => process::task_environment(spec, root_fs.map(|it| &it.context)),
        };
        let owner = user.filter(|user| !spec.has_docker_user() && !user.is_unknown());
        let is_linked = spec.kind == ContainerizerKind::Process
            && self.process.as_ref().is_some_and(|it| it.links_volumes());
        let mut spec = config_files::render(spec, environment).await?;
        if let Some(root_fs) = root_fs {
            spec.to_mut().command.clone_from(&root_fs.command);
        }
        let spec = Box::pin(uploads::write(spec)).await?;
        let spec = Box::pin(mpi::prepare(spec, &self.config, is_linked)).await?;
        if let Some(root_fs) = root_fs {
            root_fs.give_new_files(&spec.sandbox).await?;
        }
        let spec = self.secrets.materialize(spec, owner, is_linked)?;
        let spec = docker::to_docker_spec(spec, user)?;
        if let (ContainerizerKind::Docker, Some(engine)) = (spec.kind, &self.docker) {
            engine.prepare(&spec, user).await?;
        }
        Ok(spec)
    }

    /// Moves files that were fetched to a persistent volume's mount point in the sandbox into that
    /// volume.
    async fn move_fetched_files_into_volumes(
        &self,
        spec: &ContainerSpec,
    ) -> Result<(), LaunchError> {
        let resolver =
            SandboxView::new(&spec.sandbox, &spec.volumes).map_err(LaunchError::invalid)?;
        if resolver.volumes().is_empty() {
            return Ok(());
        }
        // May be slow: a move across file systems copies the files.
        let moved = tokio::task::spawn_blocking(move || resolver.move_fetched_files());
        moved
            .await
            .unwrap_or_else(|error| Err(error.to_string()))
            .map_err(LaunchError::runtime)
    }

    fn switches_users(&self) -> bool {
        self.config.process.as_ref().is_none_or(|it| it.switch_user)
    }

    /// Returns the host user that owns a Docker task's sandbox and fetches its URIs: the command's
    /// user or else the framework's, whichever exists on this host. If the task names users and
    /// none of them exists, local URIs are rejected.
    async fn resolve_host_user(&self, spec: &ContainerSpec) -> Result<Option<User>, LaunchError> {
        if !self.switches_users() || !users::is_root() {
            return Ok(None);
        }
        let names = [spec.command.user.as_deref(), spec.user.as_deref()];
        let names = names.into_iter().flatten().filter(|it| !it.is_empty());
        let names: Vec<&str> = names.collect();
        let has_user_name = !names.is_empty();
        for name in names {
            match users::find_async(name).await {
                Ok(Some(user)) => return Ok(Some(user)),
                Ok(None) => {}
                Err(error) => {
                    return Err(LaunchError::runtime(format!(
                        "failed to look up user '{name}': {error}"
                    )));
                }
            }
        }
        let mut uris = spec.command.uris.iter();
        match uris.find(|it| has_user_name && !fetcher::is_remote(&it.value)) {
            Some(uri) => Err(LaunchError::new(
                FailureClass::Fetch,
                format!(
                    "Failed to fetch URI '{}': the task's user does not exist on this agent, and \
                     local files can only be read as an existing user",
                    crate::uri_redaction::redact_uri(&uri.value)
                ),
            )),
            // Host-side work for an unknown user runs without any privileges, not with the agent's.
            None => Ok(has_user_name.then(User::unknown)),
        }
    }

    /// Watches a running container until it exits, then emits `Exited`.
    pub(super) async fn watch(
        self: Arc<Self>,
        handle: Arc<ContainerHandle>,
        running: RunningContainer,
    ) {
        let id = handle.spec.container_id.clone();
        let started = handle.require_running().ok();
        let checks = match started.clone() {
            Some(started) if checks::has_checks(&handle.spec) => {
                let (inner, handle) = (self.clone(), handle.clone());
                let checks = async move {
                    let started = inner.with_pid(&handle, started).await;
                    checks::run(inner, handle, started).await;
                };
                Some(AbortOnDrop(tokio::spawn(checks).abort_handle()))
            }
            _ => None,
        };
        let ended = async {
            match running {
                RunningContainer::Docker(attached) => {
                    self.watch_docker(&handle, attached, started).await
                }
                RunningContainer::Process(shim) => Some(self.watch_process(&handle, *shim).await),
                RunningContainer::Group => Some(nesting::watch_group(&handle).await),
            }
        };
        let termination = tokio::select! {
            ended = ended => ended,
            () = enforce_disk_quota(&handle, self.config.disk_watch_interval) => None,
            () = self.kill_if_disconnected(&handle) => None,
            () = self.watch_chunk(&handle) => None,
        };
        drop(checks);
        let Some(mut termination) = termination else {
            return;
        };
        if handle.spec.last_output > 0 {
            termination.usage = termination.usage.or(self.gpus.total_usage(&id));
        }
        self.keep_results(&handle, &mut termination).await;
        termination.last_output = read_last_output(&handle.spec).await;
        let _ = handle.exit.set(termination.exit);
        self.secrets.remove(&handle.spec);
        *handle.phase.lock() = ContainerPhase::Ended;
        self.kill_children(&id, &termination).await;
        // Before the exit is reported, because the task's successor may need the volumes.
        self.volume_plugins.release(&id).await;
        // The successor may also need the GPUs, the cores and the host ports.
        self.gpus.release(&id);
        self.release_cores(&id).await;
        self.networks.release(&id).await;
        self.ipc_namespaces.release(&id).await;
        let _ = handle.ended.send_replace(true);
        self.emit(ContainerEvent::Exited {
            container_id: id,
            termination,
        })
        .await;
    }

    /// Waits for the PID and addresses of a Docker container that was started or recovered while the
    /// engine did not answer. Its network cannot be checked without them.
    async fn with_pid(
        &self,
        handle: &ContainerHandle,
        mut started: StartedContainer,
    ) -> StartedContainer {
        while let (0, ContainerizerKind::Docker, Some(engine)) =
            (started.pid, handle.spec.kind, &self.docker)
        {
            match engine.inspect_running(&handle.spec).await {
                Ok(Some(found)) if found.pid != 0 => {
                    (started.pid, started.ip_addresses) = (found.pid, found.ip_addresses);
                    started = self.with_addresses(&handle.spec, started);
                    if let ContainerPhase::Running(known) = &mut *handle.phase.lock() {
                        known.clone_from(&started);
                    }
                }
                _ => tokio::time::sleep(PID_RETRY_INTERVAL).await,
            }
        }
        started
    }

    async fn watch_process(&self, handle: &ContainerHandle, mut shim: Shim) -> Termination {
        let mut kill = handle.kill.subscribe();
        // Also handle a kill that was requested before this subscription.
        kill.mark_changed();
        let (mut oom_events, mut oom_watch_pending) = (None, handle.oom.is_grouped);
        let oom_watch_delay = tokio::time::sleep(OOM_WATCH_DELAY);
        tokio::pin!(oom_watch_delay);
        let end = loop {
            tokio::select! {
                end = shim.wait() => break end,
                Ok(()) = kill.changed() => {
                    let request = kill.borrow_and_update().clone();
                    if let Some(request) = request {
                        let grace = request.deadline.saturating_duration_since(Instant::now());
                        if let Err(error) = shim.kill(grace) {
                            tracing::warn!(container = handle.spec.container_id, %error, "kill");
                        }
                    }
                }
                () = &mut oom_watch_delay, if oom_watch_pending => {
                    oom_watch_pending = false;
                    oom_events = shim
                        .cgroup
                        .as_ref()
                        .and_then(|it| it.oom_events().ok())
                        .and_then(|it| crate::async_fd::register_readable(it).ok());
                    // Catch up on OOM kills from before the subscription, including any while the
                    // agent was down.
                    if shim.cgroup.as_ref().is_some_and(|it| handle.oom.has_task_kills(it)) {
                        let limitation = process::memory_limitation(shim.cgroup.as_ref());
                        handle.kill(Duration::ZERO, Some(limitation));
                    }
                }
                () = wait_readable(oom_events.as_ref()) => {
                    oom_events = None;
                    let has_task_kills = |it: &Cgroup| {
                        (it.notifies_only_of_oom() && !handle.oom.involves_sessions())
                            || handle.oom.has_task_kills(it)
                    };
                    if shim.cgroup.as_ref().is_some_and(has_task_kills) {
                        let limitation = process::memory_limitation(shim.cgroup.as_ref());
                        handle.kill(Duration::ZERO, Some(limitation));
                    } else {
                        oom_watch_pending = true;
                        oom_watch_delay.as_mut().reset(Instant::now() + OOM_RECHECK_DELAY);
                    }
                }
            }
        };
        self.process_termination(handle, &end)
    }

    pub(super) fn process_termination(
        &self,
        handle: &ContainerHandle,
        end: &ShimExit,
    ) -> Termination {
        let (mut killed, mut limitation) = handle.kill_reason();
        let progress = handle.container_dir.read_progress();
        killed |= progress.killed;
        limitation = limitation.or(progress.limitation);
        match &self.process {
            Some(launcher) => launcher.termination(handle, end, limitation, killed),
            None => docker::DockerBackend::build_termination(
                (Exit::Unknown, false, 0),
                limitation,
                killed,
            ),
        }
    }

    async fn watch_docker(
        &self,
        handle: &ContainerHandle,
        mut attached: docker::AttachedContainer,
        started: Option<StartedContainer>,
    ) -> Option<Termination> {
        let engine = self.docker.as_ref()?;
        // At most two requests are ever sent: `Terminate` and `Kill`.
        let (sender, mut stop_requests) = mpsc::channel(2);
        let pid = started.as_ref().map_or(0, |it| it.pid);
        let (mut usage, wants_usage) = (TotalUsage::default(), handle.spec.last_output > 0);
        let started_ms = started.map_or_else(now_ms, |it| it.started_ms);
        let mut end = tokio::select! {
            end = engine.wait(&handle.spec, &mut attached, &mut stop_requests) => end?,
            () = send_stop_requests(handle, started_ms, sender) => return None,
            () = self.sample_docker_usage(pid, &mut usage), if wants_usage => return None,
        };
        let (mut killed, mut limitation) = handle.kill_reason();
        let progress = handle.container_dir.read_progress();
        killed |= progress.killed;
        limitation = limitation.or(progress.limitation);
        end.1 = end.1 && !DockerBackend::is_session_oom(&handle.container_dir, end.0, killed);
        Some(Termination {
            usage,
            ..DockerBackend::build_termination(end, limitation, killed)
        })
    }

    /// Deletes all remaining state of a container that is not running.
    pub(super) async fn delete_container(
        &self,
        handle: &ContainerHandle,
    ) -> Result<(), ContainerizerError> {
        self.release_resources(handle).await?;
        handle
            .container_dir
            .remove()
            .map_err(ContainerizerError::file(
                "remove",
                handle.container_dir.path(),
            ))
    }

    /// Releases the resources of an exited container and queues its runtime directory for deferred
    /// deletion.
    pub(super) async fn move_to_trash(
        &self,
        handle: &ContainerHandle,
    ) -> Result<(), ContainerizerError> {
        // Delete at once if the directory holds the environment of a command check, or if it is on
        // tmpfs.
        if handle.spec.has_command_check() || self.runtime_dirs.is_in_memory(&handle.container_dir)
        {
            return self.delete_container(handle).await;
        }
        self.release_resources(handle).await?;
        self.trash
            .discard(&handle.spec.container_id)
            .map_err(ContainerizerError::file(
                "remove",
                handle.container_dir.path(),
            ))
    }

    /// Releases everything that a container holds, except its runtime directory.
    async fn release_resources(&self, handle: &ContainerHandle) -> Result<(), ContainerizerError> {
        let id = &handle.spec.container_id;
        self.readers.remove_container(id);
        self.gpus.release(id);
        self.release_cores(id).await;
        self.networks.release(id).await;
        self.ipc_namespaces.release(id).await;
        self.secrets.remove(&handle.spec);
        match (handle.spec.kind, &self.docker, &self.process) {
            // The engine may be down or absent, and has nothing to remove.
            (ContainerizerKind::Docker, ..) if handle.is_unknown_to_engine.load(Relaxed) => {}
            (ContainerizerKind::Docker, Some(engine), _) => {
                engine
                    .remove(id)
                    .await
                    .map_err(|error| ContainerizerError::Engine(error.to_string()))?;
                engine.unregister(id);
                docker::kill_relay(&handle.container_dir);
            }
            (ContainerizerKind::Process, _, Some(launcher)) => {
                launcher
                    .cleanup(id)
                    .await
                    .map_err(ContainerizerError::Cgroup)?;
            }
            _ => {}
        }
        if let (Some(provisioner), Some(_)) = (&self.provisioner, image_of(&handle.spec)) {
            provisioner.release(id).await;
        }
        self.refresh_memory_protection();
        self.volume_plugins.release(id).await;
        Ok(())
    }
}

struct AbortOnDrop(AbortHandle);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}

async fn wait_readable(fd: Option<&AsyncFd<std::os::fd::OwnedFd>>) {
    match fd {
        Some(fd) => {
            let _ = fd.readable().await;
        }
        None => std::future::pending().await,
    }
}

/// Translates kills and `max_completion_time` into stop requests for the Docker backend. Never
/// returns.
async fn send_stop_requests(
    handle: &ContainerHandle,
    started_ms: u64,
    stop_requests: mpsc::Sender<StopRequest>,
) {
    let mut kill = handle.kill.subscribe();
    let enforce_completion_time = async {
        match handle.spec.max_completion_time {
            Some(limit) => {
                let deadline_ms = started_ms.saturating_add(limit.as_millis() as u64);
                tokio::time::sleep(Duration::from_millis(deadline_ms.saturating_sub(now_ms())))
                    .await;
                handle.kill(Duration::ZERO, Some(Limitation::CompletionTime));
            }
            None => std::future::pending().await,
        }
    };
    let forward_kills = async {
        let _ = kill.wait_for(Option::is_some).await;
        let mut terminated = false;
        loop {
            let deadline = kill.borrow_and_update().as_ref().map(|it| it.deadline);
            let Some(deadline) = deadline else { continue };
            if deadline <= Instant::now() {
                let _ = stop_requests.send(StopRequest::Kill).await;
                // From here on the Docker backend repeats SIGKILL by itself.
                return std::future::pending::<()>().await;
            }
            if !terminated {
                terminated = true;
                let _ = stop_requests.send(StopRequest::Terminate).await;
            }
            tokio::select! {
                () = tokio::time::sleep_until(deadline) => {}
                _ = kill.changed() => {}
            }
        }
    };
    tokio::join!(enforce_completion_time, forward_kills);
    std::future::pending().await
}

/// Returns the tail of an exited container's output, up to `spec.last_output` bytes.
pub(super) async fn read_last_output(spec: &ContainerSpec) -> Vec<u8> {
    let length = spec.last_output as usize;
    // Most short tasks write nothing; skip the wait for a blocking thread.
    if length == 0 || !sandbox::has_output(&spec.sandbox) {
        return Vec::new();
    }
    let sandbox = spec.sandbox.clone();
    let read = tokio::task::spawn_blocking(move || output_interleaved::tail(&sandbox, length));
    match read.await {
        Ok(Ok(output)) => output,
        // The termination is still reported, without the output.
        other => {
            tracing::warn!(
                container = spec.container_id,
                ?other,
                "failed to read the container's last output"
            );
            Vec::new()
        }
    }
}

/// Measures the sandbox's disk usage once per `period` and kills the container if it exceeds its
/// quota. Never returns.
async fn enforce_disk_quota(handle: &ContainerHandle, period: Option<Duration>) {
    let Some(period) = period else {
        return std::future::pending().await;
    };
    loop {
        tokio::time::sleep(period).await;
        let limit_bytes = handle.disk_request_bytes();
        if limit_bytes == 0 {
            continue;
        }
        let sandbox = handle.spec.sandbox.clone();
        let used =
            tokio::task::spawn_blocking(move || sandbox::disk_usage(&sandbox, limit_bytes)).await;
        if let Ok(used_bytes) = used {
            handle.disk_used.store(used_bytes, Relaxed);
        }
        if let Ok(used_bytes) = used
            && used_bytes > limit_bytes
        {
            let limitation = Limitation::Disk {
                limit_bytes,
                used_bytes,
                evicted: false,
                explanation: None,
            };
            handle.kill(Duration::ZERO, Some(limitation));
        }
    }
}
