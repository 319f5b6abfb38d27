//! What the agent's machine is told: a closed list.

use core::time::Duration;
use std::collections::BTreeSet;
use tepui_model::{Resources, link, probes::ProbeStatus, wire};

/// One link to a master, unique within the life of the process.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct LinkId(pub u64);

/// One subscription of an executor, unique within the life of the process.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct SubscriptionId(pub u64);

/// What an executor of a framework says.
#[derive(Clone, Debug)]
pub enum ExecutorCall {
    /// It listens from now on; an earlier subscription of it is void.
    Subscribe {
        /// Where it listens.
        subscription: SubscriptionId,
        /// Tasks that it was given, and of which no update was acknowledged to it.
        tasks: BTreeSet<String>,
        /// Updates that were not acknowledged to it, oldest first.
        updates: Vec<wire::TaskStatus>,
    },
    /// It listens there no more.
    Unsubscribed(SubscriptionId),
    /// What became of a task of its own. It has an uuid.
    Update(Box<wire::TaskStatus>),
    /// Something for its framework.
    Message(bytes::Bytes),
}

/// Everything that can happen to an agent.
#[derive(Clone, Debug)]
pub enum AgentInput {
    /// Time went on: step with this when [`crate::Machine::next_deadline`] is due.
    Tick,
    /// A link to a master that leads is open: the machine registers on it. Links to
    /// followers are the shell's alone.
    LinkUp {
        /// The link.
        link: LinkId,
        /// The term that the master leads; 0 when it did not say. Two links to the same
        /// leader are told apart from one to a new leader by it.
        term: u64,
    },
    /// A link is closed.
    LinkDown {
        /// The link.
        link: LinkId,
    },
    /// A frame of a master.
    Master {
        /// The link it came on.
        link: LinkId,
        /// The frame.
        message: Box<link::MasterMessage>,
    },
    /// What became of a container.
    Container {
        /// Which.
        container_id: String,
        /// What.
        event: ContainerEvent,
    },
    /// An executor of a framework says something.
    Executor {
        /// Whose it is.
        framework_id: String,
        /// Which.
        executor_id: String,
        /// What.
        call: ExecutorCall,
    },
    /// The containerizer has looked for the containers of an earlier life: each expected
    /// one that it found, as it is. Told once, before the first link.
    Recovered {
        /// Container id and state; those missing are gone.
        containers: Vec<(String, RecoveredState)>,
    },
    /// The checkpoints cannot be written (the disk is full), or can again.
    Disk {
        /// Whether they can.
        writable: bool,
    },
    /// What may be given away once more, all of it revocable, in the place of what was said
    /// before: the estimator's word.
    Estimate(Resources),
    /// SIGUSR1: leave the cluster and end everything.
    Unregister,
}

/// What became of a container.
#[derive(Clone, Debug, PartialEq)]
pub enum ContainerEvent {
    /// It runs.
    Started {
        /// Of the task's main process.
        pid: u32,
        /// Its addresses; empty on the host's network.
        ip_addresses: Vec<String>,
        /// `data` of the RUNNING update: what Docker's inspect says.
        data: Option<String>,
    },
    /// It never ran.
    LaunchFailed {
        /// It was killed before it started.
        killed: bool,
        /// What kind of cause it is.
        cause: LaunchFailureCause,
        /// The cause.
        message: String,
    },
    /// It has what it was to have, or cannot get it.
    Resized,
    /// It ended.
    Exited(ContainerExit),
    /// A result of the health check that the framework must hear of.
    Health {
        /// The result.
        healthy: bool,
        /// Enough failures in a row: the task is to be killed.
        kill: bool,
        /// What failed.
        message: String,
    },
    /// The result of the task's check changed.
    Check(wire::CheckStatusInfo),
    /// A probe of the task says this now, or said it to an agent before.
    Probe {
        /// What it says.
        status: Box<ProbeStatus>,
        /// Enough failures in a row: the task is to be killed.
        kill: bool,
    },
}

/// Why a container never ran.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LaunchFailureCause {
    /// Something went wrong.
    Failed,
    /// The task asks for a user that this machine does not have.
    UnknownUser,
    /// Its framework may not run tasks as that user here.
    Unauthorized,
}

/// How a container ended.
#[derive(Clone, Debug, PartialEq)]
pub struct ContainerExit {
    /// Exit status zero.
    pub success: bool,
    /// The wait status of its main process; 0 when nobody knows.
    pub status: i32,
    /// A kill was ordered before.
    pub killed: bool,
    /// The limit that ended it.
    pub limit: Option<ExceededLimit>,
    /// In Mesos' words: `Command exited with status 3`.
    pub message: String,
    /// What it wrote last, if the task wants that to be told.
    pub last_output: Vec<u8>,
}

/// A limit that ended a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExceededLimit {
    /// Memory, with the limit in megabytes when it is known.
    Memory(Option<u64>),
    /// Disk.
    Disk,
    /// `max_completion_time`.
    CompletionTime,
}

/// How a container of an earlier life was found.
#[derive(Clone, Debug, PartialEq)]
pub enum RecoveredState {
    /// It is still being launched.
    Launching,
    /// It runs, as [`ContainerEvent::Started`] says.
    Running(ContainerEvent),
    /// It never ran, or ended meanwhile.
    Terminated(ContainerEvent),
}

/// The clocks of an agent, for tests and flags.
#[derive(Clone, Copy, Debug)]
pub struct AgentTimeouts {
    /// First retry of an unacknowledged status update; doubles up to `retry_max`.
    pub retry_min: Duration,
    /// Longest time between two tries.
    pub retry_max: Duration,
    /// `--registration_backoff_factor`.
    pub registration_backoff: Duration,
    /// Longest wait between two registrations.
    pub registration_backoff_max: Duration,
    /// How long an executor may take to subscribe when it runs.
    pub executor_registration: Duration,
    /// How long one may take to come back to an agent that was started again.
    pub executor_reregistration: Duration,
    /// How long one may take to end that names no time itself.
    pub executor_shutdown: Duration,
}

impl Default for AgentTimeouts {
    /// Mesos' values.
    fn default() -> Self {
        Self {
            retry_min: Duration::from_secs(10),
            retry_max: Duration::from_secs(600),
            registration_backoff: Duration::from_secs(1),
            registration_backoff_max: Duration::from_secs(60),
            executor_registration: Duration::from_secs(60),
            // The most that Mesos allows: executors wait for up to 2 s between two tries.
            executor_reregistration: Duration::from_secs(15),
            executor_shutdown: Duration::from_secs(5),
        }
    }
}
