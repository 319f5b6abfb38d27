//! Inputs of the agent's state machine.

use core::time::Duration;
use std::collections::BTreeSet;
use tepui_model::{Resources, probes::ProbeStatus, wire};
use tepui_protocol::link;

/// Identifies a link to a master. Unique within the agent process.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct LinkId(pub u64);

/// Identifies an executor's subscription. Unique within the agent process.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct SubscriptionId(pub u64);

/// A call from a custom executor.
#[derive(Clone, Debug)]
pub enum ExecutorCall {
    /// The executor subscribes, replacing any earlier subscription.
    Subscribe {
        /// The new subscription.
        subscription: SubscriptionId,
        /// Tasks that the executor has received and for which no update has been acknowledged.
        tasks: BTreeSet<String>,
        /// The executor's unacknowledged updates, oldest first.
        updates: Vec<wire::TaskStatus>,
    },
    /// The subscription's connection was closed.
    Unsubscribed(SubscriptionId),
    /// A status update for one of the executor's tasks. It has a UUID.
    Update(Box<wire::TaskStatus>),
    /// A message for the executor's framework.
    Message(bytes::Bytes),
}

/// An input to the agent's state machine.
#[derive(Clone, Debug)]
pub enum AgentInput {
    /// Time has passed. Send this when [`crate::Machine::next_deadline`] is reached.
    Tick,
    /// A link to a leading master has opened, and the state machine registers on it. Links to
    /// followers are handled entirely by the I/O shell.
    LinkUp {
        /// The new link.
        link: LinkId,
        /// The leader's term, or 0 if it sent none. Distinguishes a second link to the same leader
        /// from a link to a new leader.
        term: u64,
    },
    /// A link has closed.
    LinkDown {
        /// The closed link.
        link: LinkId,
    },
    /// A message from a master.
    Master {
        /// The link it arrived on.
        link: LinkId,
        /// The message.
        message: Box<link::MasterMessage>,
    },
    /// An event from the containerizer.
    Container {
        /// The affected container.
        container_id: String,
        /// The event.
        event: ContainerEvent,
    },
    /// A call from a custom executor.
    Executor {
        /// The executor's framework.
        framework_id: String,
        /// The calling executor.
        executor_id: String,
        /// The call.
        call: ExecutorCall,
    },
    /// The containerizer has finished recovery. Sent once, before the first link opens.
    Recovered {
        /// The ID and state of each expected container that was found. The others are gone.
        containers: Vec<(String, RecoveredState)>,
    },
    /// Checkpoints have become unwritable (the disk is full) or writable again.
    Disk {
        /// Whether checkpoints can be written.
        writable: bool,
    },
    /// The resource estimator's latest estimate of oversubscribed resources, all revocable.
    /// Replaces the previous estimate.
    Estimate(Resources),
    /// SIGUSR1, or SIGTERM with `--ephemeral`: unregister, kill all tasks and exit.
    Unregister,
}

/// A lifecycle event or check result of a container.
#[derive(Clone, Debug, PartialEq)]
pub enum ContainerEvent {
    /// The container is running.
    Started {
        /// PID of the task's main process.
        pid: u32,
        /// The container's addresses; empty with host networking.
        ip_addresses: Vec<String>,
        /// The `data` of the TASK_RUNNING update: Docker's inspect output.
        data: Option<String>,
        /// Labels for each TASK_RUNNING update.
        labels: Vec<wire::Label>,
    },
    /// The container never started.
    LaunchFailed {
        /// Whether it was killed before it started.
        killed: bool,
        /// The category of the failure.
        cause: LaunchFailureCause,
        /// The error message.
        message: String,
    },
    /// A resize has finished, successfully or not.
    Resized,
    /// The container has terminated.
    Exited(ContainerExit),
    /// A health check result to report to the framework.
    Health {
        /// Whether the health check passed.
        healthy: bool,
        /// Whether consecutive failures reached the threshold for killing the task.
        kill: bool,
        /// The failure message.
        message: String,
    },
    /// Further labels for each TASK_RUNNING update, of which the framework must learn now.
    Labeled(Vec<wire::Label>),
    /// The result of the task's check has changed.
    Check(wire::CheckStatusInfo),
    /// A probe result. After an agent restart, it may repeat one that was already reported.
    Probe {
        /// The result.
        status: Box<ProbeStatus>,
        /// Whether consecutive failures reached the threshold for killing the task.
        kill: bool,
    },
}

/// The reason why a container never started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LaunchFailureCause {
    /// Any other launch error.
    Failed,
    /// The task's user does not exist on this host.
    UnknownUser,
    /// The framework is not authorized to run tasks as that user on this agent.
    Unauthorized,
}

/// The status that Mesos reports for an executor that never ran, or whose wait status was lost.
pub const UNKNOWN_WAIT_STATUS: i32 = -1;

/// Details of a container's termination.
#[derive(Clone, Debug, PartialEq)]
pub struct ContainerExit {
    /// Whether the exit status was zero.
    pub success: bool,
    /// The wait status of the main process, or [`UNKNOWN_WAIT_STATUS`].
    pub status: i32,
    /// Whether a kill had been requested.
    pub killed: bool,
    /// The limit that caused the termination, if any.
    pub limit: Option<ExceededLimit>,
    /// The status message in Mesos' wording, such as `Command exited with status 3`.
    pub message: String,
    /// The tail of the task's output, if the task asked for it to be reported.
    pub last_output: Vec<u8>,
    /// Labels for the terminal status.
    pub labels: Option<wire::Labels>,
}

/// A limit that a task was terminated for exceeding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExceededLimit {
    /// The memory limit, in megabytes if known.
    Memory(Option<u64>),
    /// The disk limit.
    Disk,
    /// The task's `max_completion_time`.
    CompletionTime,
    /// The allocated ports: the task listened on another.
    Ports,
}

/// The state of a container found during recovery.
#[derive(Clone, Debug, PartialEq)]
pub enum RecoveredState {
    /// The launch is still in progress.
    Launching,
    /// The container is running. Holds its [`ContainerEvent::Started`].
    Running(ContainerEvent),
    /// The container failed to launch or exited while the agent was down.
    Terminated(ContainerEvent),
}

/// The agent's timeouts and backoff intervals, set by flags and tests.
#[derive(Clone, Copy, Debug)]
pub struct AgentTimeouts {
    /// Delay before the first retry of an unacknowledged status update. Doubles up to `retry_max`.
    pub retry_min: Duration,
    /// Maximum delay between status update retries.
    pub retry_max: Duration,
    /// `--registration_backoff_factor`.
    pub registration_backoff: Duration,
    /// Maximum delay between registration attempts.
    pub registration_backoff_max: Duration,
    /// Time allowed for an executor to subscribe after its container starts.
    pub executor_registration: Duration,
    /// Time allowed for an executor to resubscribe after an agent restart.
    pub executor_reregistration: Duration,
    /// Shutdown grace period for executors that do not specify their own.
    pub executor_shutdown: Duration,
}

impl Default for AgentTimeouts {
    /// Returns the values that Mesos uses.
    fn default() -> Self {
        Self {
            retry_min: Duration::from_secs(10),
            retry_max: Duration::from_secs(600),
            registration_backoff: Duration::from_secs(1),
            registration_backoff_max: Duration::from_secs(60),
            executor_registration: Duration::from_secs(60),
            // The maximum that Mesos allows, because executors wait up to 2 s between attempts.
            executor_reregistration: Duration::from_secs(15),
            executor_shutdown: Duration::from_secs(5),
        }
    }
}
