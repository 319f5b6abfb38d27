//! Connects the state machine to the containerizer: forwards commands in one direction and events
//! in the other.
//!
//! Each container has its own command queue and tokio task, so a slow Docker operation on one
//! container delays neither the others nor the state machine.

use crate::nested::NestedContainers;
use crate::shell::{
    container_spec::{self, ContainerLaunchContext},
    gc::SandboxCollector,
    group_members,
    machine_thread::MachineInbox,
    uploads::Uploads,
    volumes::VolumeManager,
};
use parking_lot::{Mutex, MutexGuard};
use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    sync::Arc,
    time::Duration,
};
use tepui_agent_machine::{
    disk_ledger::VolumeRefills,
    input::{
        AgentInput, ContainerEvent, ContainerExit, ExceededLimit, LaunchFailureCause,
        RecoveredState,
    },
    model::{Resources, wire},
    output::{ContainerCommand, LaunchRequest},
};
use tepui_containerizer::{
    self as containerizer, ContainerSpec, Containerizer, ContainerizerError, FailureClass,
    Limitation, docker::parameters, sandbox, sandbox_paths::SandboxView, users,
};
use tepui_service::auth::teams::team_of_unix_user;
use tepui_workload::chunk::ChunkReport;
use tokio::sync::mpsc;

/// A command was refused because it fills its volume again after each eviction.
#[derive(Debug, thiserror::Error)]
#[error(
    "volume at {target}: this command keeps filling it while its team is above its limit of disk; \
     free space, start a command that deletes from the volume, or have an operator raise the \
     team's --disk"
)]
struct VolumeKeepsFilling {
    /// The volume's path in the container.
    target: String,
}

/// Capacity of the container event queue. The state machine never blocks on a container, so the
/// queue always drains.
pub(crate) const EVENT_QUEUE_CAPACITY: usize = 1024;
/// Interval between attempts to remove a container.
const REMOVE_RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// Maximum number of attempts to remove a container. After that it is left for the agent's next
/// start.
const MAX_REMOVE_ATTEMPTS: usize = 60;

/// Executes container commands. Shared by the tokio tasks of all containers.
pub(crate) struct ContainerManager {
    pub(crate) containerizer: Containerizer,
    pub(crate) context: ContainerLaunchContext,
    pub(crate) inbox: MachineInbox,
    pub(crate) collector: Arc<SandboxCollector>,
    pub(crate) volumes: Arc<VolumeManager>,
    pub(crate) uploads: Arc<Uploads>,
    /// How long a Docker container is kept after it exits.
    pub(crate) docker_remove_delay: Duration,
    pub(crate) refills: Arc<Mutex<VolumeRefills>>,
    tracked: Mutex<TrackedContainers>,
    /// Unbounded, but holds at most one launch, the kills and one removal per task.
    commands: mpsc::UnboundedSender<ContainerCommand>,
}

/// Commands that wait to be dispatched to the per-container queues.
pub(crate) type CommandReceiver = mpsc::UnboundedReceiver<ContainerCommand>;

/// State of the containers that have not been removed yet.
#[derive(Debug, Default)]
struct TrackedContainers {
    /// Containers that were ordered killed and have not exited yet.
    killed: BTreeSet<String>,
    /// Docker containers whose removal is delayed by `--docker_remove_delay`.
    delayed_removal: BTreeSet<String>,
    /// Set at shutdown to prevent further launches.
    stopped: bool,
}

impl ContainerManager {
    /// Creates a manager without containers, and the receiver for
    /// [`ContainerManager::dispatch_commands`].
    pub(crate) fn new(
        containerizer: Containerizer,
        context: ContainerLaunchContext,
        inbox: MachineInbox,
        collector: Arc<SandboxCollector>,
        volumes: Arc<VolumeManager>,
        uploads: Arc<Uploads>,
        docker_remove_delay: Duration,
    ) -> (Arc<ContainerManager>, CommandReceiver) {
        let (commands, receiver) = mpsc::unbounded_channel();
        let containers = Arc::new(ContainerManager {
            containerizer,
            context,
            inbox,
            collector,
            volumes,
            uploads,
            docker_remove_delay,
            refills: Arc::default(),
            tracked: Mutex::default(),
            commands,
        });
        (containers, receiver)
    }

    /// Queues a command from the state machine without blocking.
    pub(crate) fn submit(&self, command: ContainerCommand) {
        if let ContainerCommand::Kill { container_id, .. } = &command {
            // Record the kill synchronously, so that `await_killed` cannot miss it.
            self.lock_tracked().killed.insert(container_id.clone());
        }
        // Fails only during shutdown, when commands are no longer executed.
        let _ = self.commands.send(command);
    }

    fn lock_tracked(&self) -> MutexGuard<'_, TrackedContainers> {
        self.tracked.lock()
    }

    /// Detaches from all containers, which keep running, and prevents further launches.
    pub(crate) fn detach(&self) {
        self.lock_tracked().stopped = true;
        self.containerizer.detach();
    }

    /// Dispatches commands to the per-container queues, until aborted.
    pub(crate) async fn dispatch_commands(self: Arc<Self>, mut commands: CommandReceiver) {
        // One queue per container that has not been removed yet, so the number of tasks limits
        // their number.
        let mut queues: BTreeMap<String, mpsc::UnboundedSender<ContainerCommand>> = BTreeMap::new();
        while let Some(command) = commands.recv().await {
            let (id, is_last) = match &command {
                ContainerCommand::Launch(launch) => (&launch.container_id, false),
                ContainerCommand::Kill { container_id, .. }
                | ContainerCommand::Resize { container_id, .. } => (container_id, false),
                ContainerCommand::Remove { container_id } => (container_id, true),
            };
            let id = id.clone();
            let queue = queues.entry(id.clone()).or_insert_with(|| {
                let (sender, receiver) = mpsc::unbounded_channel();
                tokio::spawn(self.clone().run_container_queue(id.clone(), receiver));
                sender
            });
            // The queue's task exits only when the queue is dropped or after the removal.
            let _ = queue.send(command);
            if is_last {
                queues.remove(&id);
            }
        }
    }

    /// Executes the commands for one container in order.
    async fn run_container_queue(
        self: Arc<Self>,
        id: String,
        mut commands: mpsc::UnboundedReceiver<ContainerCommand>,
    ) {
        while let Some(command) = commands.recv().await {
            match command {
                ContainerCommand::Launch(launch) => self.launch(*launch).await,
                ContainerCommand::Resize { resources, .. } => self.resize(&id, &resources).await,
                ContainerCommand::Kill { grace, .. } => self.kill(&id, grace).await,
                ContainerCommand::Remove { .. } => return self.remove(&id).await,
            }
        }
    }

    async fn send_event(&self, id: &str, event: ContainerEvent) {
        if matches!(
            event,
            ContainerEvent::Exited(_) | ContainerEvent::LaunchFailed { .. }
        ) {
            self.uploads.end(id);
        }
        let container_id = id.to_owned();
        self.inbox
            .send(AgentInput::Container {
                container_id,
                event,
            })
            .await;
    }

    async fn launch(&self, launch: LaunchRequest) {
        let id = launch.container_id.clone();
        let sandbox = self.context.sandbox_path(
            &launch.agent_id,
            &launch.framework_id,
            &launch.executor_id,
            &id,
        );
        if let Some(source) = self.context.output_source(&launch, &sandbox) {
            self.uploads.follow(source);
        }
        match self.try_launch(launch).await {
            Ok(()) => {}
            Err((message, cause)) => {
                tracing::info!(container = id, error = message, "container launch failed");
                if let Err(error) = sandbox::append_to_stderr(&sandbox, &message) {
                    tracing::warn!(container = id, %error, "cannot write the launch error to the sandbox's stderr");
                }
                // Expose the sandbox under `/files` and schedule it for garbage collection.
                if let Ok(view) = SandboxView::new(&sandbox, &[]) {
                    self.collector.register(&view);
                    self.collector.release(&sandbox);
                }
                let killed = self.lock_tracked().killed.contains(&id);
                self.send_event(
                    &id,
                    ContainerEvent::LaunchFailed {
                        killed,
                        cause,
                        message,
                    },
                )
                .await;
            }
        }
    }

    async fn try_launch(&self, launch: LaunchRequest) -> Result<(), (String, LaunchFailureCause)> {
        let failed = |message: String| (message, LaunchFailureCause::Failed);
        self.context
            .authorize(&launch)
            .map_err(|it| (it, LaunchFailureCause::Unauthorized))?;
        let mut spec = container_spec::build_spec(&launch, &self.context).map_err(failed)?;
        let (mut owner, mut team_gid) = (None, None);
        if let Some(name) = &spec.user {
            let name = name.clone();
            let (lookup, name) = match users::cached(&name) {
                Some(user) => (Ok(Some(user)), name),
                // The lookup can block: the user database may be a directory service.
                None => {
                    let look_up = move || (users::find(&name), name);
                    let lookup = tokio::task::spawn_blocking(look_up).await;
                    lookup.map_err(|it| failed(it.to_string()))?
                }
            };
            let is_in_engine = spec.kind == containerizer::ContainerizerKind::Docker;
            let follows_image = is_in_engine || spec.has_docker_user();
            if follows_image && users::is_root() {
                let user = lookup.as_ref().ok().and_then(Option::as_ref);
                team_gid = team_of_unix_user(&name).and(user.map(|it| it.gid));
            }
            let source = match (follows_image, spec.has_image()) {
                (true, _) => UserSource::Image,
                (false, true) => UserSource::HostOrImage,
                (false, false) => UserSource::Host,
            };
            owner = volume_owner(source, &name, lookup)
                .map_err(|it| (it, LaunchFailureCause::UnknownUser))?;
        }
        if let Some(group_id) = spec.parent.clone() {
            let spec = spec.clone();
            let prepared =
                tokio::task::spawn_blocking(move || group_members::prepare(&spec, &group_id));
            let prepared = prepared.await.map_err(|it| failed(it.to_string()))?;
            prepared.map_err(failed)?;
        }
        if !spec.volumes.is_empty() {
            self.check_refills(&spec)
                .map_err(|error| failed(error.to_string()))?;
            // Disk operations can be slow or hang.
            let prepare = self
                .prepare_volumes(&launch, &spec, owner, team_gid)
                .map_err(failed)?;
            let result = tokio::task::spawn_blocking(prepare).await;
            spec.volume_gids = result
                .map_err(|it| failed(it.to_string()))?
                .map_err(failed)?;
        }
        if let Some(reader) = container_spec::output_reader(&launch.task) {
            let readers = self.containerizer.readers();
            readers.register_owner(&spec.container_id, reader);
        }
        let view = SandboxView::new(&spec.sandbox, &spec.volumes).map_err(failed)?;
        self.collector.register(&view);
        {
            let mut tracked = self.lock_tracked();
            if tracked.stopped {
                // Equivalent to exiting before the launch: the next agent finds that the container
                // does not exist.
                return Ok(());
            }
            if has_delayed_removal(&spec) {
                tracked.delayed_removal.insert(spec.container_id.clone());
            }
        }
        let inputs =
            container_spec::has_inputs(&launch.task).then(|| self.uploads.fetch_inputs(&spec));
        match self.containerizer.launch_after(spec, inputs).await {
            Ok(()) => {}
            // The state machine may repeat a launch command.
            Err(ContainerizerError::Duplicate(_)) => return Ok(()),
            Err(error) => return Err(failed(tepui_errors::chain(&error))),
        }
        Ok(())
    }

    /// Refuses a command that was evicted for the growth of a volume, and then again after its restart.
    fn check_refills(&self, spec: &ContainerSpec) -> Result<(), VolumeKeepsFilling> {
        let words = spec.command.value.iter().chain(&spec.command.arguments);
        let command: Vec<String> = words.cloned().collect();
        let mut refills = self.refills.lock();
        for (dir, target, is_read_only) in &spec.volumes {
            if !is_read_only && !refills.admit(&dir.to_string_lossy(), &command) {
                let target = target.clone();
                return Err(VolumeKeepsFilling { target });
            }
        }
        Ok(())
    }

    /// Returns the blocking work that gives a task access to its volumes. Its result is the groups
    /// that the task needs for them. `team_gid` is set if it is a team's Docker task.
    fn prepare_volumes(
        &self,
        launch: &LaunchRequest,
        spec: &ContainerSpec,
        owner: Option<users::User>,
        team_gid: Option<u32>,
    ) -> Result<impl FnOnce() -> Result<Vec<u32>, String> + use<>, String> {
        let resources = Resources::from_wire(&launch.resources).map_err(|it| it.to_string())?;
        let exclusive =
            container_spec::persistent_volumes(&resources.non_shared(), &self.context.work_dir);
        let (dirs, group) = (spec.volumes.clone(), spec.parent.clone());
        let group_sandbox = group.as_ref().map(|it| spec.sandbox.with_file_name(it));
        let (volumes, containerizer) = (self.volumes.clone(), self.containerizer.clone());
        let volume_gids = self.context.volume_gids.clone();
        Ok(move || {
            let mut gids = BTreeSet::new();
            for (dir, target, read_only) in &dirs {
                volumes.wait_until_usable(dir)?;
                if let Some(gid) = team_gid {
                    super::volumes::close_role_dir(dir, gid).map_err(|it| {
                        format!("volume at {target}: cannot close it to other teams: {it}")
                    })?;
                }
                let is_shared = !exclusive.iter().any(|it| it.0 == *dir);
                let Some(volume_gids) = volume_gids.as_ref().filter(|_| is_shared) else {
                    // A reader in a group must not take the volume from the task that writes it.
                    chown_volume(
                        dir,
                        owner.as_ref().filter(|_| !(group.is_some() && *read_only)),
                    )?;
                    continue;
                };
                let uid = owner.as_ref().filter(|_| !read_only).map(|it| it.uid);
                let is_in_sandbox = group_sandbox.as_ref().is_some_and(|it| dir.starts_with(it));
                let container = group.as_deref().filter(|_| is_in_sandbox);
                let is_running = |id: &str| containerizer.has_ended(id) == Some(false);
                let is_kept = |dir: &Path| volumes.released.has(dir);
                let gid = volume_gids.share(dir, uid, container, is_running, is_kept);
                gids.insert(gid.map_err(|error| {
                    format!(
                        "volume at {target}: cannot share {}: {error}",
                        dir.display()
                    )
                })?);
            }
            Ok(gids.into_iter().collect())
        })
    }

    /// Updates an executor's resource limits. If that fails, the old limits stay in effect.
    async fn resize(&self, id: &str, resources: &[wire::Resource]) {
        let resized = match container_spec::executor_amounts(resources, &self.context) {
            Ok(amounts) => {
                let resized = self.containerizer.resize(id, &amounts).await;
                resized.map_err(|error| tepui_errors::chain(&error))
            }
            Err(error) => Err(error),
        };
        if let Err(error) = resized {
            tracing::warn!(
                container = id,
                error,
                "cannot update the container's resource limits"
            );
        }
        self.send_event(id, ContainerEvent::Resized).await;
    }

    async fn kill(&self, id: &str, grace: Option<Duration>) {
        if let Err(error) = self.containerizer.kill(id, grace).await {
            // The container does not exist, so report it as terminated. If the state machine
            // already has a terminal event for it, the first one wins.
            let event = ContainerEvent::LaunchFailed {
                killed: true,
                cause: LaunchFailureCause::Failed,
                message: tepui_errors::chain(&error),
            };
            self.lock_tracked().killed.remove(id);
            self.send_event(id, event).await;
        }
    }

    async fn remove(&self, id: &str) {
        let delay_removal = {
            let mut tracked = self.lock_tracked();
            tracked.killed.remove(id);
            tracked.delayed_removal.remove(id)
        };
        self.uploads.end(id);
        let sandbox = self.collector.sandbox_of(id);
        if let Some(sandbox) = sandbox {
            self.collector.release(&sandbox);
        }
        if delay_removal
            && !self.docker_remove_delay.is_zero()
            && !self.containerizer.was_evicted(id)
        {
            // If the agent restarts meanwhile, the container is an orphan and is removed
            // immediately.
            tokio::time::sleep(self.docker_remove_delay).await;
        }
        for _ in 0..MAX_REMOVE_ATTEMPTS {
            match self.containerizer.remove(id).await {
                Ok(()) => return,
                Err(error) => {
                    tracing::warn!(
                        container = id,
                        error = tepui_errors::chain(&error),
                        "cannot remove the container; retrying"
                    );
                }
            }
            tokio::time::sleep(REMOVE_RETRY_INTERVAL).await;
        }
    }

    /// Forwards containerizer events to the state machine.
    pub(crate) async fn forward_events(
        self: Arc<Self>,
        mut events: mpsc::Receiver<containerizer::ContainerEvent>,
        nested: Arc<NestedContainers>,
    ) {
        while let Some(event) = events.recv().await {
            if nested.observe(&event) {
                continue;
            }
            let id = event.container_id().to_owned();
            if matches!(event, containerizer::ContainerEvent::LastIndex { .. }) {
                self.uploads.follow_earlier_indexes(&id);
            }
            if is_terminal_event(&event) {
                self.lock_tracked().killed.remove(&id);
                let inflow = self.context.executors.v0_inflows.lock().get(&id).cloned();
                if let Some(inflow) = inflow {
                    // The last status updates of a v0 executor may still be in its socket.
                    let manager = self.clone();
                    tokio::spawn(async move {
                        inflow.drained().await;
                        manager.send_event(&id, convert_event(event)).await;
                    });
                    continue;
                }
            }
            self.send_event(&id, convert_event(event)).await;
        }
    }

    /// Recovers the containers of the previous run and reports them to the state machine.
    ///
    /// # Errors
    /// Fails if the containerizer cannot determine their state. Aborting the start is better than
    /// losing tasks.
    pub(crate) async fn recover(
        &self,
        expected: &[String],
        nested: &Arc<NestedContainers>,
    ) -> Result<(), ContainerizerError> {
        let mut recovered = self.containerizer.recover(expected).await?;
        nested.recover(&mut recovered);
        for container in &recovered {
            let running = matches!(container.state, containerizer::RecoveredState::Running(_));
            if let Some(Ok(view)) = container
                .spec
                .as_ref()
                .filter(|_| running)
                .map(|it| SandboxView::new(&it.sandbox, &it.volumes))
            {
                self.collector.attach_volumes(&view);
            }
            if container.spec.as_ref().is_some_and(has_delayed_removal) {
                self.lock_tracked()
                    .delayed_removal
                    .insert(container.container_id.clone());
            }
        }
        let containers = recovered
            .into_iter()
            .filter_map(|it| Some((it.container_id, convert_recovered_state(it.state)?)))
            .collect();
        self.inbox.send(AgentInput::Recovered { containers }).await;
        Ok(())
    }

    /// Waits until all killed containers have exited. Returns `false` on timeout.
    pub(crate) async fn await_killed(&self, timeout: Duration) -> bool {
        let all_exited = async {
            loop {
                let killed = self.lock_tracked().killed.clone();
                let known = self.containerizer.containers();
                if !known.iter().any(|it| killed.contains(it)) {
                    return;
                }
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::time::timeout(timeout, all_exited).await.is_ok()
    }

    /// Kills and removes all remaining containers, waiting at most `timeout`.
    pub(crate) async fn destroy_all(&self, timeout: Duration) {
        let removals = self
            .containerizer
            .containers()
            .into_iter()
            .map(|id| async move {
                // Removal kills a running container and waits for it to exit.
                if let Err(error) = self.containerizer.remove(&id).await {
                    tracing::warn!(
                        container = id,
                        error = tepui_errors::chain(&error),
                        "cannot remove the container at shutdown"
                    );
                }
            });
        let all = futures_util::future::join_all(removals);
        if tokio::time::timeout(timeout, all).await.is_err() {
            tracing::warn!("timed out waiting for containers to be destroyed");
        }
    }
}

/// Returns whether `--docker_remove_delay` applies: to Docker containers, unless the task sets the
/// parameter `rm`.
fn has_delayed_removal(spec: &ContainerSpec) -> bool {
    spec.kind == containerizer::ContainerizerKind::Docker
        && !parameters::removes_on_exit(spec.container.as_ref())
}

/// Where the accounts that a task runs as come from.
#[derive(Clone, Copy)]
enum UserSource {
    /// A process on the host's file system.
    Host,
    /// A `MESOS` container that the agent runs itself: the host, unless it lacks the task's user.
    HostOrImage,
    /// A Docker container.
    Image,
}

/// Returns the new owner of a task's persistent volumes, given the result of looking up its user.
///
/// An image may have accounts that the host lacks, so an unknown user is not an error there. Root can
/// write anywhere, so it does not take volumes away from those accounts. Neither does a team's user
/// that only owns a Docker container's sandbox.
fn volume_owner(
    source: UserSource,
    name: &str,
    lookup: std::io::Result<Option<users::User>>,
) -> Result<Option<users::User>, String> {
    match (source, lookup) {
        (UserSource::Image, lookup) => {
            let is_of_team = team_of_unix_user(name).is_some();
            let user = lookup.ok().flatten();
            Ok(user.filter(|user| user.uid != 0 && !is_of_team))
        }
        (_, Err(error)) => Err(format!("cannot look up user {name:?}: {error}")),
        (UserSource::HostOrImage, Ok(user)) => Ok(user.filter(|user| user.uid != 0)),
        (UserSource::Host, Ok(None)) => Err(format!("user {name:?} does not exist on this host")),
        (UserSource::Host, Ok(user)) => Ok(user),
    }
}

/// Changes the owner of a persistent volume's directory to the task's user, non-recursively, as
/// Mesos does. A missing directory is not recreated: its data is lost, and the launch must fail so
/// that the framework finds out.
fn chown_volume(dir: &Path, owner: Option<&users::User>) -> Result<(), String> {
    use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
    let path = dir.display();
    let metadata = std::fs::metadata(dir)
        .ok()
        .filter(|it| it.is_dir())
        .ok_or_else(|| format!("the persistent volume {path} is missing from this agent's disk"))?;
    match owner {
        Some(user) if users::is_root() && metadata.uid() != user.uid => {
            // Other teams could guess its name.
            let closed = team_of_unix_user(&user.name).map_or(Ok(()), |_| {
                std::fs::set_permissions(dir, PermissionsExt::from_mode(metadata.mode() & !0o007))
            });
            let changed = closed.and_then(|()| chown(dir, Some(user.uid), Some(user.gid)));
            changed.map_err(|it| {
                format!("cannot change the owner of the persistent volume {path}: {it}")
            })
        }
        _ => Ok(()),
    }
}

fn is_terminal_event(event: &containerizer::ContainerEvent) -> bool {
    use containerizer::ContainerEvent::{Exited, LaunchFailed};
    matches!(event, Exited { .. } | LaunchFailed { .. })
}

fn convert_started(container: containerizer::StartedContainer) -> ContainerEvent {
    ContainerEvent::Started {
        pid: container.pid,
        ip_addresses: container.ip_addresses,
        data: container.inspect,
        labels: Vec::from_iter(
            container
                .image_digest
                .map(tepui_workload::image_digest::label),
        ),
    }
}

fn convert_termination(termination: containerizer::Termination) -> ContainerEvent {
    ContainerEvent::Exited(ContainerExit {
        success: termination.exit.is_success(),
        status: match termination.exit {
            containerizer::Exit::Code(code) => code << 8,
            containerizer::Exit::Signal(signal) => signal,
            containerizer::Exit::Unknown => tepui_agent_machine::input::UNKNOWN_WAIT_STATUS,
        },
        killed: termination.killed,
        limit: termination.limitation.map(|limit| match limit {
            Limitation::Memory { limit_bytes: 0 } => ExceededLimit::Memory(None),
            Limitation::Memory { limit_bytes } => ExceededLimit::Memory(Some(limit_bytes >> 20)),
            Limitation::Disk { .. } => ExceededLimit::Disk,
            Limitation::Ports(_) => ExceededLimit::Ports,
            Limitation::CompletionTime => ExceededLimit::CompletionTime,
        }),
        message: termination.message,
        last_output: termination.last_output,
        labels: final_labels(termination.usage, termination.chunk),
    })
}

fn final_labels(
    usage: containerizer::TotalUsage,
    chunk: Option<ChunkReport>,
) -> Option<wire::Labels> {
    let values = [
        ("tepui.peak_memory_bytes", usage.peak_memory_bytes),
        ("tepui.cpu_millis", usage.cpu_millis),
        ("tepui.gpu_millis", usage.gpu_millis),
        ("tepui.peak_gpu_memory_bytes", usage.peak_gpu_memory_bytes),
    ];
    let mut labels = Vec::from_iter(values.into_iter().filter_map(|(key, value)| {
        Some(wire::Label {
            value: Some(value?.to_string()),
            key: key.to_owned(),
        })
    }));
    labels.extend(chunk.into_iter().flat_map(ChunkReport::to_labels));
    (!labels.is_empty()).then_some(wire::Labels { labels })
}

fn convert_event(event: containerizer::ContainerEvent) -> ContainerEvent {
    use containerizer::ContainerEvent as From;
    match event {
        From::StartedContainer {
            started: container, ..
        } => convert_started(container),
        From::LaunchFailed { class, message, .. } => ContainerEvent::LaunchFailed {
            killed: class == FailureClass::Killed,
            cause: LaunchFailureCause::Failed,
            message,
        },
        From::Exited { termination, .. } => convert_termination(termination),
        From::Health {
            healthy,
            kill,
            message,
            ..
        } => ContainerEvent::Health {
            healthy,
            kill,
            message,
        },
        From::LastIndex { report, .. } => ContainerEvent::Labeled(report.to_labels().into()),
        From::Check { status, .. } => ContainerEvent::Check(status),
        From::Probe { status, kill, .. } => ContainerEvent::Probe { status, kill },
    }
}

/// Converts a recovered state. Returns `None` if no trace of the container was found.
fn convert_recovered_state(state: containerizer::RecoveredState) -> Option<RecoveredState> {
    match state {
        containerizer::RecoveredState::Running(it) => {
            Some(RecoveredState::Running(convert_started(it)))
        }
        containerizer::RecoveredState::Exited(it) => {
            Some(RecoveredState::Terminated(convert_termination(it)))
        }
        containerizer::RecoveredState::Gone => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use UserSource::{Host, HostOrImage, Image};

    #[test]
    fn volume_owner_is_the_task_user() {
        let owner = |kind, name: &str| {
            let owner = volume_owner(kind, name, users::find(name));
            owner.map(|it| it.map(|it| it.name))
        };
        let name = |it: &str| Ok(Some(it.to_owned()));
        assert_eq!(owner(Host, "nobody"), name("nobody"));
        assert_eq!(owner(Image, "nobody"), name("nobody"));
        assert_eq!(owner(Host, "root"), name("root"));
        assert_eq!(owner(Image, "root"), Ok(None));
        assert!(owner(Host, "nobody-at-all").is_err());
        assert_eq!(owner(Image, "nobody-at-all"), Ok(None));
        assert_eq!(owner(HostOrImage, "nobody"), name("nobody"));
        assert_eq!(owner(HostOrImage, "root"), Ok(None));
        assert_eq!(owner(HostOrImage, "nobody-at-all"), Ok(None));
    }
}
