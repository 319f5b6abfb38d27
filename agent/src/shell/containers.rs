//! Between the machine and the containerizer: orders one way, events the other.
//!
//! Each container has a queue and a task of its own, so that an engine that is slow with one
//! does not delay the others, and never the machine.

use crate::shell::{
    gc::Collector,
    machine_thread::Inbox,
    container_spec::{self, Context},
    volumes::Volumes,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use tepui_agent_machine::{
    input::{ContainerEvent, Ended, Input, Limit, NotLaunched, RecoveredState},
    model::wire,
    output::{ContainerCommand, Launch},
};
use tepui_containerizer::{
    self as containerizer, ContainerSpec, Containerizer, Error, FailureClass, Limitation,
    docker::parameters, sandbox, users, sandbox_paths::View,
};
use tokio::sync::mpsc;

/// Events of containers that wait for the machine, which waits for no container.
pub(crate) const EVENTS: usize = 1024;
/// Between two tries to remove what is left of a container.
const REMOVE_RETRY: Duration = Duration::from_secs(5);
/// Tries until what is left of a container is left to the next start of the agent.
const REMOVE_TRIES: usize = 60;

/// What the tasks of all containers share.
pub(crate) struct Containers {
    pub(crate) containerizer: Containerizer,
    pub(crate) context: Context,
    pub(crate) inbox: Inbox,
    pub(crate) collector: Arc<Collector>,
    pub(crate) volumes: Arc<Volumes>,
    /// How long a Docker container stays after its end.
    pub(crate) docker_remove_delay: Duration,
    marks: Mutex<Marks>,
    /// Not bounded by itself: each task has at most a launch, its kills and a removal in it.
    orders: mpsc::UnboundedSender<ContainerCommand>,
}

/// Orders that wait to be handed to the queues of their containers.
pub(crate) type Orders = mpsc::UnboundedReceiver<ContainerCommand>;

/// What is known of containers that are not removed.
#[derive(Debug, Default)]
struct Marks {
    /// They have to end.
    killed: BTreeSet<String>,
    /// They are Docker's, and stay there for a while after their end.
    staying: BTreeSet<String>,
    /// Nothing more is launched.
    stopped: bool,
}

impl Containers {
    /// With nothing launched yet.
    pub(crate) fn new(
        containerizer: Containerizer,
        context: Context,
        inbox: Inbox,
        collector: Arc<Collector>,
        volumes: Arc<Volumes>,
        docker_remove_delay: Duration,
    ) -> (Arc<Containers>, Orders) {
        let (orders, waiting) = mpsc::unbounded_channel();
        let containers = Arc::new(Containers {
            containerizer,
            context,
            inbox,
            collector,
            volumes,
            docker_remove_delay,
            marks: Mutex::default(),
            orders,
        });
        (containers, waiting)
    }

    /// Takes an order of the machine, without waiting.
    pub(crate) fn order(&self, command: ContainerCommand) {
        if let ContainerCommand::Kill { container_id, .. } = &command {
            // Before anybody can ask whether it has ended.
            self.marks().killed.insert(container_id.clone());
        }
        // An agent that ends obeys no more.
        let _ = self.orders.send(command);
    }

    fn marks(&self) -> MutexGuard<'_, Marks> {
        // Nothing can panic half-way through a change.
        self.marks.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Lets go of all containers: they live on, and no launch follows.
    pub(crate) fn detach(&self) {
        self.marks().stopped = true;
        self.containerizer.detach();
    }

    /// Carries out the orders of the machine, for ever.
    pub(crate) async fn obey(self: Arc<Self>, mut commands: Orders) {
        // Queues of containers that were not removed yet, as few as their tasks.
        let mut queues: BTreeMap<String, mpsc::UnboundedSender<ContainerCommand>> = BTreeMap::new();
        while let Some(command) = commands.recv().await {
            let (id, last) = match &command {
                ContainerCommand::Launch(launch) => (&launch.container_id, false),
                ContainerCommand::Kill { container_id, .. }
                | ContainerCommand::Resize { container_id, .. } => (container_id, false),
                ContainerCommand::Remove { container_id } => (container_id, true),
            };
            let id = id.clone();
            let queue = queues.entry(id.clone()).or_insert_with(|| {
                let (sender, receiver) = mpsc::unbounded_channel();
                tokio::spawn(self.clone().serve(id.clone(), receiver));
                sender
            });
            // The task ends with its queue, or behind the removal.
            let _ = queue.send(command);
            if last {
                queues.remove(&id);
            }
        }
    }

    /// The orders for one container, one after the other.
    async fn serve(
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

    async fn tell(&self, id: &str, event: ContainerEvent) {
        let container_id = id.to_owned();
        self.inbox
            .input(Input::Container {
                container_id,
                event,
            })
            .await;
    }

    async fn launch(&self, launch: Launch) {
        let id = launch.container_id.clone();
        let sandbox = self.context.sandbox(
            &launch.agent_id,
            &launch.framework_id,
            &launch.executor_id,
            &id,
        );
        match self.try_launch(launch).await {
            Ok(()) => {}
            Err((message, why)) => {
                tracing::info!(container = id, message, "not launched");
                if let Err(error) = sandbox::complain(&sandbox, &message) {
                    tracing::warn!(container = id, %error, "tell the sandbox why");
                }
                // Shown from now on, and deleted in its time.
                if let Ok(view) = View::new(&sandbox, &[]) {
                    self.collector.keep(&view);
                    self.collector.release(&sandbox);
                }
                let killed = self.marks().killed.contains(&id);
                self.tell(
                    &id,
                    ContainerEvent::LaunchFailed {
                        killed,
                        why,
                        message,
                    },
                )
                .await;
            }
        }
    }

    async fn try_launch(&self, launch: Launch) -> Result<(), (String, NotLaunched)> {
        let failed = |message: String| (message, NotLaunched::Failed);
        self.context
            .permit(&launch)
            .map_err(|it| (it, NotLaunched::Unauthorized))?;
        let spec = container_spec::spec(&launch, &self.context).map_err(failed)?;
        let mut owner = None;
        if let Some(name) = &spec.user {
            let name = name.clone();
            let (found, name) = match users::known(&name) {
                Some(user) => (Ok(Some(user)), name),
                // The user database may be a directory service.
                None => {
                    let look_up = move || (users::find(&name), name);
                    let found = tokio::task::spawn_blocking(look_up).await;
                    found.map_err(|it| failed(it.to_string()))?
                }
            };
            owner = volume_owner(spec.kind, &name, found)
                .map_err(|it| (it, NotLaunched::UnknownUser))?;
        }
        if !spec.volumes.is_empty() {
            // Disks can be slow, and some hang.
            let folders: Vec<PathBuf> = spec.volumes.iter().map(|it| it.0.clone()).collect();
            let volumes = self.volumes.clone();
            let give = move || {
                let mut folders = folders.iter();
                folders.try_for_each(|it| {
                    volumes.settle(it)?;
                    give_volume(it, owner.as_ref())
                })
            };
            let given = tokio::task::spawn_blocking(give).await;
            given
                .map_err(|it| failed(it.to_string()))?
                .map_err(failed)?;
        }
        if let Some(reader) = container_spec::reader(&launch.task) {
            let readers = self.containerizer.readers();
            readers.expect(&spec.container_id, reader);
        }
        let view = View::new(&spec.sandbox, &spec.volumes).map_err(failed)?;
        self.collector.keep(&view);
        {
            let mut marks = self.marks();
            if marks.stopped {
                // As if this process had ended before: the next one sees that nothing runs.
                return Ok(());
            }
            if stays(&spec) {
                marks.staying.insert(spec.container_id.clone());
            }
        }
        match self.containerizer.launch(spec).await {
            Ok(()) => {}
            // The machine may repeat itself.
            Err(Error::Duplicate(_)) => return Ok(()),
            Err(error) => return Err(failed(tepui_errors::chain(&error))),
        }
        Ok(())
    }

    /// What cannot be given to an executor leaves it where it was.
    async fn resize(&self, id: &str, resources: &[wire::Resource]) {
        let resized = match container_spec::amounts_of(resources, &self.context) {
            Ok(amounts) => {
                let resized = self.containerizer.resize(id, &amounts).await;
                resized.map_err(|error| tepui_errors::chain(&error))
            }
            Err(error) => Err(error),
        };
        if let Err(error) = resized {
            tracing::warn!(container = id, error, "not resized");
        }
        self.tell(id, ContainerEvent::Resized).await;
    }

    async fn kill(&self, id: &str, grace: Option<Duration>) {
        if let Err(error) = self.containerizer.kill(id, grace).await {
            // It is not there, so it is over. When the machine knows that already, the first
            // word about the end counts.
            let event = ContainerEvent::LaunchFailed {
                killed: true,
                why: NotLaunched::Failed,
                message: tepui_errors::chain(&error),
            };
            self.marks().killed.remove(id);
            self.tell(id, event).await;
        }
    }

    async fn remove(&self, id: &str) {
        let stays = {
            let mut marks = self.marks();
            marks.killed.remove(id);
            marks.staying.remove(id)
        };
        let sandbox = self.collector.sandbox_of(id);
        if let Some(sandbox) = sandbox {
            self.collector.release(&sandbox);
        }
        if stays && !self.docker_remove_delay.is_zero() {
            // After a restart nobody expects it, and it is removed at once.
            tokio::time::sleep(self.docker_remove_delay).await;
        }
        for _ in 0..REMOVE_TRIES {
            match self.containerizer.remove(id).await {
                Ok(()) => return,
                Err(error) => {
                    tracing::warn!(
                        container = id,
                        error = tepui_errors::chain(&error),
                        "not removed yet"
                    );
                }
            }
            tokio::time::sleep(REMOVE_RETRY).await;
        }
    }

    /// Tells the machine what the containerizer says.
    pub(crate) async fn listen(
        self: Arc<Self>,
        mut events: mpsc::Receiver<containerizer::ContainerEvent>,
    ) {
        while let Some(event) = events.recv().await {
            let id = event.container_id().to_owned();
            if ends(&event) {
                self.marks().killed.remove(&id);
            }
            self.tell(&id, translate(event)).await;
        }
    }

    /// Looks for the containers of an earlier life and tells the machine of each.
    ///
    /// # Errors
    /// The containerizer cannot say: it is better not to go on than to lose tasks.
    pub(crate) async fn recover(&self, expected: &[String]) -> Result<(), Error> {
        let found = self.containerizer.recover(expected).await?;
        for it in &found {
            let running = matches!(it.state, containerizer::RecoveredState::Running(_));
            if let Some(Ok(view)) = it
                .spec
                .as_ref()
                .filter(|_| running)
                .map(|it| View::new(&it.sandbox, &it.volumes))
            {
                self.collector.show(&view);
            }
            if it.spec.as_ref().is_some_and(stays) {
                self.marks().staying.insert(it.container_id.clone());
            }
        }
        let containers = found
            .into_iter()
            .filter_map(|it| Some((it.container_id, recovered(it.state)?)))
            .collect();
        self.inbox.input(Input::Recovered { containers }).await;
        Ok(())
    }

    /// Waits until every container that has to end has ended; at most this long.
    pub(crate) async fn await_killed(&self, patience: Duration) -> bool {
        let done = async {
            loop {
                let left = self.marks().killed.clone();
                let known = self.containerizer.containers();
                if !known.iter().any(|it| left.contains(it)) {
                    return;
                }
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::time::timeout(patience, done).await.is_ok()
    }

    /// Ends every container that is left and removes it; at most this long.
    pub(crate) async fn destroy_all(&self, patience: Duration) {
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
                        "left behind"
                    );
                }
            });
        let all = futures_util::future::join_all(removals);
        if tokio::time::timeout(patience, all).await.is_err() {
            tracing::warn!("some containers did not end in time");
        }
    }
}

/// Whether a container is kept for `--docker_remove_delay`: Docker's are, unless the task has a
/// parameter `rm`.
fn stays(spec: &ContainerSpec) -> bool {
    spec.kind == containerizer::Kind::Docker && !parameters::removes_at_end(spec.container.as_ref())
}

/// Whose the persistent volumes of a task become: its user's, who was looked up. The image of a
/// Docker task says who runs, and may know users that this machine does not; and root, who can
/// write anywhere, takes nothing back from them.
fn volume_owner(
    kind: containerizer::Kind,
    name: &str,
    found: std::io::Result<Option<users::User>>,
) -> Result<Option<users::User>, String> {
    match (kind, found) {
        (containerizer::Kind::Docker, found) => Ok(found.ok().flatten().filter(|it| it.uid != 0)),
        (_, Ok(None)) => Err(format!("there is no user {name:?} on this machine")),
        (_, Err(error)) => Err(format!("user {name:?} cannot be looked up: {error}")),
        (_, found) => Ok(found.ok().flatten()),
    }
}

/// Makes the folder of a persistent volume the user's of the task, as Mesos does; what is in
/// it stays as it is. A folder that is gone is not made again: its data are lost, and the
/// framework has to hear of that.
fn give_volume(folder: &Path, owner: Option<&users::User>) -> Result<(), String> {
    use std::os::unix::fs::{MetadataExt, chown};
    let path = folder.display();
    let metadata = std::fs::metadata(folder)
        .ok()
        .filter(|it| it.is_dir())
        .ok_or_else(|| format!("the persistent volume {path} is gone from this agent's disk"))?;
    match owner {
        Some(user) if users::is_root() && metadata.uid() != user.uid => {
            chown(folder, Some(user.uid), Some(user.gid))
                .map_err(|it| format!("the persistent volume {path} cannot be given away: {it}"))
        }
        _ => Ok(()),
    }
}

fn ends(event: &containerizer::ContainerEvent) -> bool {
    use containerizer::ContainerEvent::{Exited, LaunchFailed};
    matches!(event, Exited { .. } | LaunchFailed { .. })
}

fn started(it: containerizer::Started) -> ContainerEvent {
    ContainerEvent::Started {
        pid: it.pid,
        ip_addresses: it.ip_addresses,
        data: it.inspect,
    }
}

fn exited(it: containerizer::Termination) -> ContainerEvent {
    ContainerEvent::Exited(Ended {
        success: it.exit.is_success(),
        status: match it.exit {
            containerizer::Exit::Code(code) => code << 8,
            containerizer::Exit::Signal(signal) => signal,
            containerizer::Exit::Unknown => 0,
        },
        killed: it.killed,
        limit: it.limitation.map(|limit| match limit {
            Limitation::Memory { limit_bytes: 0 } => Limit::Memory(None),
            Limitation::Memory { limit_bytes } => Limit::Memory(Some(limit_bytes >> 20)),
            Limitation::Disk { .. } => Limit::Disk,
            Limitation::CompletionTime => Limit::CompletionTime,
        }),
        message: it.message,
        last_output: it.last_output,
    })
}

fn translate(event: containerizer::ContainerEvent) -> ContainerEvent {
    use containerizer::ContainerEvent as From;
    match event {
        From::Started { started: it, .. } => started(it),
        From::LaunchFailed { class, message, .. } => ContainerEvent::LaunchFailed {
            killed: class == FailureClass::Killed,
            why: NotLaunched::Failed,
            message,
        },
        From::Exited { termination, .. } => exited(termination),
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
fn recovered(state: containerizer::RecoveredState) -> Option<RecoveredState> {
    match state {
        containerizer::RecoveredState::Running(it) => Some(RecoveredState::Running(started(it))),
        containerizer::RecoveredState::Exited(it) => Some(RecoveredState::Over(exited(it))),
        containerizer::RecoveredState::Gone => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use containerizer::Kind::{Docker, Process};

    #[test]
    fn volumes_go_to_the_user_of_the_task() {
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
