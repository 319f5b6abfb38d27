//! Between the machine and the containerizer: orders one way, events the other.
//!
//! Each container has a queue and a task of its own, so that an engine that is slow with one
//! does not delay the others, and never the machine.

use crate::shell::{
    container_spec::{self, ContainerLaunchContext},
    gc::SandboxCollector,
    machine_thread::MachineInbox,
    volumes::VolumeManager,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use tepui_agent_machine::{
    input::{
        AgentInput, ContainerEvent, ContainerExit, ExceededLimit, LaunchFailureCause,
        RecoveredState,
    },
    model::wire,
    output::{ContainerCommand, LaunchRequest},
};
use tepui_containerizer::{
    self as containerizer, ContainerSpec, Containerizer, ContainerizerError, FailureClass,
    Limitation, docker::parameters, sandbox, sandbox_paths::SandboxView, users,
};
use tokio::sync::mpsc;

/// Events of containers that wait for the machine, which waits for no container.
pub(crate) const EVENT_QUEUE_CAPACITY: usize = 1024;
/// Between two tries to remove what is left of a container.
const REMOVE_RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// Tries until what is left of a container is left to the next start of the agent.
const MAX_REMOVE_ATTEMPTS: usize = 60;

/// What the tasks of all containers share.
pub(crate) struct ContainerManager {
    pub(crate) containerizer: Containerizer,
    pub(crate) context: ContainerLaunchContext,
    pub(crate) inbox: MachineInbox,
    pub(crate) collector: Arc<SandboxCollector>,
    pub(crate) volumes: Arc<VolumeManager>,
    /// How long a Docker container stays after its end.
    pub(crate) docker_remove_delay: Duration,
    tracked: Mutex<TrackedContainers>,
    /// Not bounded by itself: each task has at most a launch, its kills and a removal in it.
    commands: mpsc::UnboundedSender<ContainerCommand>,
}

/// Orders that wait to be handed to the queues of their containers.
pub(crate) type CommandReceiver = mpsc::UnboundedReceiver<ContainerCommand>;

/// What is known of containers that are not removed.
#[derive(Debug, Default)]
struct TrackedContainers {
    /// They have to end.
    killed: BTreeSet<String>,
    /// They are Docker's, and stay there for a while after their end.
    delayed_removal: BTreeSet<String>,
    /// Nothing more is launched.
    stopped: bool,
}

impl ContainerManager {
    /// With nothing launched yet.
    pub(crate) fn new(
        containerizer: Containerizer,
        context: ContainerLaunchContext,
        inbox: MachineInbox,
        collector: Arc<SandboxCollector>,
        volumes: Arc<VolumeManager>,
        docker_remove_delay: Duration,
    ) -> (Arc<ContainerManager>, CommandReceiver) {
        let (commands, receiver) = mpsc::unbounded_channel();
        let containers = Arc::new(ContainerManager {
            containerizer,
            context,
            inbox,
            collector,
            volumes,
            docker_remove_delay,
            tracked: Mutex::default(),
            commands,
        });
        (containers, receiver)
    }

    /// Takes an order of the machine, without waiting.
    pub(crate) fn submit(&self, command: ContainerCommand) {
        if let ContainerCommand::Kill { container_id, .. } = &command {
            // Before anybody can ask whether it has ended.
            self.lock_tracked().killed.insert(container_id.clone());
        }
        // An agent that ends obeys no more.
        let _ = self.commands.send(command);
    }

    fn lock_tracked(&self) -> MutexGuard<'_, TrackedContainers> {
        // Nothing can panic half-way through a change.
        self.tracked.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Lets go of all containers: they live on, and no launch follows.
    pub(crate) fn detach(&self) {
        self.lock_tracked().stopped = true;
        self.containerizer.detach();
    }

    /// Carries out the orders of the machine, for ever.
    pub(crate) async fn dispatch_commands(self: Arc<Self>, mut commands: CommandReceiver) {
        // Queues of containers that were not removed yet, as few as their tasks.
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
            // The task ends with its queue, or behind the removal.
            let _ = queue.send(command);
            if is_last {
                queues.remove(&id);
            }
        }
    }

    /// The orders for one container, one after the other.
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
        match self.try_launch(launch).await {
            Ok(()) => {}
            Err((message, cause)) => {
                tracing::info!(container = id, message, "container launch failed");
                if let Err(error) = sandbox::append_to_stderr(&sandbox, &message) {
                    tracing::warn!(container = id, %error, "cannot write the launch error to the sandbox's stderr");
                }
                // Shown from now on, and deleted in its time.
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
        let spec = container_spec::build_spec(&launch, &self.context).map_err(failed)?;
        let mut owner = None;
        if let Some(name) = &spec.user {
            let name = name.clone();
            let (lookup, name) = match users::cached(&name) {
                Some(user) => (Ok(Some(user)), name),
                // The user database may be a directory service.
                None => {
                    let look_up = move || (users::find(&name), name);
                    let lookup = tokio::task::spawn_blocking(look_up).await;
                    lookup.map_err(|it| failed(it.to_string()))?
                }
            };
            owner = volume_owner(spec.kind, &name, lookup)
                .map_err(|it| (it, LaunchFailureCause::UnknownUser))?;
        }
        if !spec.volumes.is_empty() {
            // Disks can be slow, and some hang.
            let dirs: Vec<PathBuf> = spec.volumes.iter().map(|it| it.0.clone()).collect();
            let volumes = self.volumes.clone();
            let prepare_volumes = move || {
                let mut dirs = dirs.iter();
                dirs.try_for_each(|it| {
                    volumes.wait_until_wiped(it)?;
                    chown_volume(it, owner.as_ref())
                })
            };
            let result = tokio::task::spawn_blocking(prepare_volumes).await;
            result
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
                // As if this process had ended before: the next one sees that nothing runs.
                return Ok(());
            }
            if has_delayed_removal(&spec) {
                tracked.delayed_removal.insert(spec.container_id.clone());
            }
        }
        match self.containerizer.launch(spec).await {
            Ok(()) => {}
            // The machine may repeat itself.
            Err(ContainerizerError::Duplicate(_)) => return Ok(()),
            Err(error) => return Err(failed(tepui_errors::chain(&error))),
        }
        Ok(())
    }

    /// What cannot be given to an executor leaves it where it was.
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
            // It is not there, so it is over. When the machine knows that already, the first
            // word about the end counts.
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
        let sandbox = self.collector.sandbox_of(id);
        if let Some(sandbox) = sandbox {
            self.collector.release(&sandbox);
        }
        if delay_removal && !self.docker_remove_delay.is_zero() {
            // After a restart nobody expects it, and it is removed at once.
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

    /// Tells the machine what the containerizer says.
    pub(crate) async fn forward_events(
        self: Arc<Self>,
        mut events: mpsc::Receiver<containerizer::ContainerEvent>,
    ) {
        while let Some(event) = events.recv().await {
            let id = event.container_id().to_owned();
            if is_terminal_event(&event) {
                self.lock_tracked().killed.remove(&id);
            }
            self.send_event(&id, convert_event(event)).await;
        }
    }

    /// Looks for the containers of an earlier life and tells the machine of each.
    ///
    /// # Errors
    /// The containerizer cannot say: it is better not to go on than to lose tasks.
    pub(crate) async fn recover(&self, expected: &[String]) -> Result<(), ContainerizerError> {
        let recovered = self.containerizer.recover(expected).await?;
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

    /// Waits until every container that has to end has ended; at most this long.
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

    /// Ends every container that is left and removes it; at most this long.
    pub(crate) async fn destroy_all(&self, timeout: Duration) {
        let removals = self
            .containerizer
            .containers()
            .into_iter()
            .map(|id| async move {
                // Kills what still runs, and waits for it.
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

/// Whether a container is kept for `--docker_remove_delay`: Docker's are, unless the task has a
/// parameter `rm`.
fn has_delayed_removal(spec: &ContainerSpec) -> bool {
    spec.kind == containerizer::ContainerizerKind::Docker
        && !parameters::removes_on_exit(spec.container.as_ref())
}

/// Whose the persistent volumes of a task become: its user's, who was looked up. The image of a
/// Docker task says who runs, and may know users that this machine does not; and root, who can
/// write anywhere, takes nothing back from them.
fn volume_owner(
    kind: containerizer::ContainerizerKind,
    name: &str,
    lookup: std::io::Result<Option<users::User>>,
) -> Result<Option<users::User>, String> {
    match (kind, lookup) {
        (containerizer::ContainerizerKind::Docker, lookup) => {
            Ok(lookup.ok().flatten().filter(|it| it.uid != 0))
        }
        (_, Ok(None)) => Err(format!("user {name:?} does not exist on this host")),
        (_, Err(error)) => Err(format!("cannot look up user {name:?}: {error}")),
        (_, lookup) => Ok(lookup.ok().flatten()),
    }
}

/// Makes the folder of a persistent volume the user's of the task, as Mesos does; what is in
/// it stays as it is. A folder that is gone is not made again: its data are lost, and the
/// framework has to hear of that.
fn chown_volume(dir: &Path, owner: Option<&users::User>) -> Result<(), String> {
    use std::os::unix::fs::{MetadataExt, chown};
    let path = dir.display();
    let metadata = std::fs::metadata(dir)
        .ok()
        .filter(|it| it.is_dir())
        .ok_or_else(|| format!("the persistent volume {path} is missing from this agent's disk"))?;
    match owner {
        Some(user) if users::is_root() && metadata.uid() != user.uid => {
            chown(dir, Some(user.uid), Some(user.gid)).map_err(|it| {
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
    }
}

fn convert_termination(termination: containerizer::Termination) -> ContainerEvent {
    ContainerEvent::Exited(ContainerExit {
        success: termination.exit.is_success(),
        status: match termination.exit {
            containerizer::Exit::Code(code) => code << 8,
            containerizer::Exit::Signal(signal) => signal,
            containerizer::Exit::Unknown => 0,
        },
        killed: termination.killed,
        limit: termination.limitation.map(|limit| match limit {
            Limitation::Memory { limit_bytes: 0 } => ExceededLimit::Memory(None),
            Limitation::Memory { limit_bytes } => ExceededLimit::Memory(Some(limit_bytes >> 20)),
            Limitation::Disk { .. } => ExceededLimit::Disk,
            Limitation::CompletionTime => ExceededLimit::CompletionTime,
        }),
        message: termination.message,
        last_output: termination.last_output,
    })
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
        From::Check { status, .. } => ContainerEvent::Check(status),
        From::Probe { status, kill, .. } => ContainerEvent::Probe { status, kill },
    }
}

/// Nothing for a container of which nothing was found.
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
    use containerizer::ContainerizerKind::{Docker, Process};

    #[test]
    fn volume_owner_is_the_task_user() {
        let owner = |kind, name: &str| {
            let owner = volume_owner(kind, name, users::find(name));
            owner.map(|it| it.map(|it| it.name))
        };
        let name = |it: &str| Ok(Some(it.to_owned()));
        assert_eq!(owner(Process, "nobody"), name("nobody"));
        assert_eq!(owner(Docker, "nobody"), name("nobody"));
        assert_eq!(owner(Process, "root"), name("root"));
        assert_eq!(owner(Docker, "root"), Ok(None));
        assert!(owner(Process, "nobody-at-all").is_err());
        assert_eq!(owner(Docker, "nobody-at-all"), Ok(None));
    }
}
