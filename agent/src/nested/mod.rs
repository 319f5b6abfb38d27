//! Containers that clients launch through the agent API: nested and standalone containers.
//!
//! They use no offered resources and are invisible to masters, so the state machine does not know
//! them. Each is either a command in its parent's container (an exec session), or a container of
//! its own. The containerizer knows the latter by a random *runtime ID*, so an ID that a client
//! chooses can never address a task's container.

mod attach;
mod exits;
mod launch;
mod logs;
mod plan;
mod recovery;

pub(crate) use attach::Stdio;
pub(crate) use exits::Outcome;
pub(crate) use launch::Launched;
pub(crate) use plan::{LaunchCall, LaunchPlan, window_size};

use crate::shell::{container_spec::ContainerLaunchContext, gc::SandboxCollector};
use exits::ExitLog;
use http::StatusCode;
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};
use tepui_agent_machine::model::ContainerId;
use tepui_containerizer::{
    ContainerEvent, Containerizer, ContainerizerKind, SessionInput, SessionOutput,
    sandbox::SandboxRemover,
};
use tepui_service::{
    auth::{
        Principal,
        shares::{Pool, Slot, Slots},
    },
    http::api_error::ApiError,
    security::access::ClientIdentity,
};
use tokio::sync::{Notify, mpsc, watch};

/// Prefix of the last component of the runtime ID of a container that was launched through the API.
const RUNTIME_ID_PREFIX: &str = "nested-";
/// Maximum number of containers that have not ended, and of connections attached to containers.
const MAX_ACTIVE: usize = 512;
/// Maximum number of ended containers whose result is kept.
const MAX_ENDED: usize = 1024;
/// How long the result of a session is kept.
const SESSION_RETENTION: Duration = Duration::from_secs(60 * 60);
/// How long the exit event of a task may be under way.
const EXIT_EVENT_TIMEOUT: Duration = Duration::from_secs(10);
/// The default signal of a kill call.
pub(crate) const SIGKILL: i32 = 9;

/// The nested and standalone containers of an agent.
pub(crate) struct NestedContainers {
    containerizer: Containerizer,
    context: ContainerLaunchContext,
    collector: Arc<SandboxCollector>,
    table: Mutex<BTreeMap<ContainerId, Arc<Entry>>>,
    /// The containers that have an input connection.
    inputs: Mutex<BTreeSet<ContainerId>>,
    attachments: Slots,
    /// The containers that have been launched since the agent started, and have not ended.
    launches: Slots,
    exits: ExitLog,
    is_recovered: AtomicBool,
}

/// A nested or standalone container.
struct Entry {
    id: ContainerId,
    /// The containerizer's ID of this container, or of the one that runs this command.
    runtime_id: String,
    /// The sandbox of that container.
    sandbox: PathBuf,
    /// Set for a command in another container: its log directory, relative to `sandbox`.
    exec_dir: Option<PathBuf>,
    /// Whether it ends with the connection that launched it.
    is_session: bool,
    phase: watch::Sender<Phase>,
    /// Tells the container's driver to destroy it.
    stop: Notify,
    /// The connections that receive its output; `None` once it has ended.
    readers: Mutex<Option<Vec<mpsc::Sender<SessionOutput>>>>,
}

#[derive(Clone)]
enum Phase {
    Launching,
    /// Has a [`Stdio`] if the driver relays the container's input and output.
    Running(Option<Stdio>),
    Ended(Outcome, Instant),
}

/// The container that an ID refers to.
enum Target {
    Launched(Arc<Entry>),
    /// The container of a task or an executor, with its runtime ID: the dotted form of its ID.
    Task(String),
}

/// Returns whether a runtime ID belongs to a container that was launched through the API.
pub(crate) fn is_launched(runtime_id: &str) -> bool {
    let last = runtime_id.rsplit('.').next();
    last.is_some_and(|it| it.starts_with(RUNTIME_ID_PREFIX))
}

fn not_found(id: &ContainerId) -> ApiError {
    let message = format!("container '{id}' does not exist on this agent\n");
    ApiError::new(StatusCode::NOT_FOUND, message)
}

fn not_running(id: &ContainerId) -> ApiError {
    let message = format!("container '{id}' is not running\n");
    ApiError::new(StatusCode::NOT_FOUND, message)
}

impl Entry {
    fn new(id: ContainerId, runtime_id: String, sandbox: PathBuf) -> Entry {
        Entry {
            id,
            runtime_id,
            sandbox,
            exec_dir: None,
            is_session: false,
            phase: watch::Sender::new(Phase::Launching),
            stop: Notify::new(),
            readers: Mutex::new(Some(Vec::new())),
        }
    }

    fn ended_at(&self) -> Option<Instant> {
        match &*self.phase.borrow() {
            Phase::Ended(_, time) => Some(*time),
            _ => None,
        }
    }

    /// Waits until `select` maps the phase to a value.
    async fn wait_for<T>(&self, select: impl Fn(&Phase) -> Option<T>) -> T {
        let mut phase = self.phase.subscribe();
        loop {
            if let Some(value) = select(&phase.borrow_and_update()) {
                return value;
            }
            // Cannot fail: `self` owns the sender.
            let _ = phase.changed().await;
        }
    }

    /// Waits until the launch has succeeded or failed.
    async fn phase_after_launch(&self) -> Phase {
        self.wait_for(|it| (!matches!(it, Phase::Launching)).then(|| it.clone()))
            .await
    }
}

impl NestedContainers {
    /// Creates an empty table. It is usable after [`NestedContainers::recover`].
    pub(crate) fn new(
        containerizer: Containerizer,
        context: ContainerLaunchContext,
        collector: Arc<SandboxCollector>,
    ) -> NestedContainers {
        NestedContainers {
            containerizer,
            context,
            collector,
            table: Mutex::default(),
            inputs: Mutex::default(),
            attachments: Slots::new(Pool::Sessions, MAX_ACTIVE as u64),
            launches: Slots::new(Pool::Sessions, MAX_ACTIVE as u64),
            exits: ExitLog::default(),
            is_recovered: AtomicBool::new(false),
        }
    }

    /// Takes one of `slots` for a client's team.
    fn acquire(&self, slots: &Slots, client: &ClientIdentity) -> Result<Slot, ApiError> {
        let rules = self.context.authorizer.current();
        let principal = client.principal.as_ref().map(Principal::as_str);
        slots
            .acquire(rules.teams(), principal)
            .map_err(|refusal| ApiError::from(refusal).prefixed("on this agent, "))
    }

    /// Returns whether the containers of the previous run have been recovered.
    pub(crate) fn is_recovered(&self) -> bool {
        self.is_recovered.load(Ordering::Acquire)
    }

    /// Takes note of a containerizer event. Returns whether its container was launched through the
    /// API, so that the state machine has no use for it.
    pub(crate) fn observe(&self, event: &ContainerEvent) -> bool {
        let id = event.container_id();
        match event {
            ContainerEvent::StartedContainer { .. } => self.exits.note_start(),
            ContainerEvent::Exited { termination, .. } => self.exits.record(id, termination.into()),
            ContainerEvent::LaunchFailed { message, .. } => {
                self.exits.record(id, Outcome::Failed(message.clone()));
            }
            _ => {}
        }
        is_launched(id)
    }

    fn stop_matching(&self, matches: impl Fn(&Entry) -> bool) {
        for entry in self.table.lock().values().filter(|it| matches(it)) {
            entry.stop.notify_one();
        }
    }

    /// Destroys the containers that do not outlive the agent.
    pub(crate) fn stop_sessions(&self) {
        self.stop_matching(|it| it.is_session || it.exec_dir.is_some());
    }

    fn resolve(&self, id: &ContainerId) -> Result<Target, ApiError> {
        if let Some(entry) = self.table.lock().get(id) {
            return Ok(Target::Launched(entry.clone()));
        }
        let runtime_id = id.to_string();
        let is_known = self.containerizer.has_ended(&runtime_id).is_some()
            || self.exits.get(&runtime_id).is_some();
        if is_known && !is_launched(&runtime_id) {
            Ok(Target::Task(runtime_id))
        } else {
            Err(not_found(id))
        }
    }

    /// Returns whether `id` is the container of a default executor.
    pub(crate) fn is_group(&self, id: &ContainerId) -> bool {
        let container = self.containerizer.describe(&id.to_string());
        container.is_some_and(|it| it.kind == ContainerizerKind::Group)
    }

    /// Returns whether `id` is the container of a task or an executor.
    pub(crate) fn is_task(&self, id: &ContainerId) -> bool {
        matches!(self.resolve(id), Ok(Target::Task(_)))
    }

    /// Returns the user of a running standalone container; empty for the agent's user.
    pub(crate) fn standalone_user(&self, id: &ContainerId) -> Option<String> {
        let entry = self.table.lock().get(id).cloned()?;
        let container = self.containerizer.describe(&entry.runtime_id)?;
        Some(container.user.unwrap_or_default())
    }

    /// Names a container, and the task that it belongs to, for the audit log.
    pub(crate) fn audit_name(&self, id: &ContainerId) -> String {
        let mut ancestors = std::iter::successors(Some(id), |it| it.parent.as_deref());
        let task = ancestors.find(|it| self.is_task(it));
        match task.and_then(|it| self.containerizer.describe(&it.to_string())) {
            Some(it) if it.task_id.is_empty() => format!("'{id}' of executor '{}'", it.executor_id),
            Some(it) => format!("'{id}' of task '{}'", it.task_id),
            None => format!("'{id}'"),
        }
    }

    /// Returns the running containers. Those that are containers of their own have a runtime ID.
    pub(crate) fn list(&self) -> Vec<(ContainerId, Option<String>)> {
        let mut containers = Vec::new();
        for entry in self.table.lock().values() {
            if matches!(*entry.phase.borrow(), Phase::Running(_)) {
                let runtime_id = entry.exec_dir.is_none().then(|| entry.runtime_id.clone());
                containers.push((entry.id.clone(), runtime_id));
            }
        }
        containers
    }

    /// Waits until a container has ended.
    ///
    /// # Errors
    /// Returns 404 if it is unknown.
    pub(crate) async fn wait(&self, id: &ContainerId) -> Result<Outcome, ApiError> {
        match self.resolve(id)? {
            Target::Launched(entry) => {
                let outcome = |phase: &Phase| match phase {
                    Phase::Ended(outcome, _) => Some(outcome.clone()),
                    _ => None,
                };
                Ok(entry.wait_for(outcome).await)
            }
            Target::Task(task) if self.containerizer.has_ended(&task) == Some(false) => {
                Ok(self.exits.wait(&task).await)
            }
            // The log may have dropped the result while the containerizer keeps the container.
            Target::Task(task) => tokio::time::timeout(EXIT_EVENT_TIMEOUT, self.exits.wait(&task))
                .await
                .map_err(|_| not_found(id)),
        }
    }

    /// Sends a signal to a container's command.
    ///
    /// # Errors
    /// Returns 404 if the container is unknown or has ended.
    pub(crate) async fn kill(&self, id: &ContainerId, signal: i32) -> Result<(), ApiError> {
        let runtime_id = match self.resolve(id)? {
            Target::Task(task) if self.containerizer.has_ended(&task) == Some(false) => task,
            Target::Task(_) => return Err(not_running(id)),
            // This needs no running command, so it also cancels a launch.
            Target::Launched(entry) if signal == SIGKILL && entry.exec_dir.is_none() => {
                entry.stop.notify_one();
                return entry.ended_at().map_or(Ok(()), |_| Err(not_running(id)));
            }
            Target::Launched(entry) => match entry.phase_after_launch().await {
                Phase::Running(Some(stdio)) if entry.exec_dir.is_some() => {
                    let sent = stdio.input.send(SessionInput::Signal(signal)).await;
                    return sent.map_err(|_| not_running(id));
                }
                Phase::Running(_) => entry.runtime_id.clone(),
                _ => return Err(not_running(id)),
            },
        };
        let sent = match signal {
            SIGKILL => self.containerizer.destroy(&runtime_id).await,
            _ => self.containerizer.signal(&runtime_id, signal).await,
        };
        sent.map_err(|error| attach::api_error(id, &error))
    }

    /// Forgets an ended container and deletes its sandbox. Succeeds if it is unknown.
    ///
    /// # Errors
    /// Returns 409 if it is running, and 500 if its files cannot be deleted.
    pub(crate) async fn remove(&self, id: &ContainerId) -> Result<(), ApiError> {
        let entry = match self.resolve(id) {
            Ok(Target::Launched(entry)) if entry.ended_at().is_some() => entry,
            // The sandbox of a task is left to the garbage collector.
            Ok(Target::Task(task)) if self.containerizer.has_ended(&task) != Some(false) => {
                return Ok(());
            }
            Ok(_) => {
                let message = format!("container '{id}' is still running; kill it first\n");
                return Err(ApiError::new(StatusCode::CONFLICT, message));
            }
            Err(_) => return Ok(()),
        };
        let removed = entry.clone();
        let delete = move || match &removed.exec_dir {
            Some(dir) => logs::remove(&removed.sandbox, dir),
            None => SandboxRemover::new().remove(&removed.sandbox),
        };
        logs::run_blocking(delete).await.map_err(|error| {
            let message = format!("cannot delete the sandbox of container '{id}': {error}\n");
            ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, message)
        })?;
        self.forget(&entry);
        Ok(())
    }

    /// Removes an entry, unless a newer container has taken over its ID.
    fn forget(&self, entry: &Arc<Entry>) {
        let mut table = self.table.lock();
        if table
            .get(&entry.id)
            .is_some_and(|it| Arc::ptr_eq(it, entry))
        {
            table.remove(&entry.id);
        }
    }
}
