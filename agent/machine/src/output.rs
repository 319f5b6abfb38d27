//! What the agent's machine answers.

use crate::input::{LinkId, SubscriptionId};
use core::time::Duration;
use tepui_model::{link, log, wire};

/// The result of one step: what must be durable, and what may leave once it is. The records are
/// already applied to the machine's own state.
#[must_use]
#[derive(Debug, Default)]
pub struct AgentOutput {
    /// Persistent volumes to make or to destroy, in order, before the records are written: a
    /// confirmed operation is on the disk, and one that was done but not confirmed comes again,
    /// which is harmless.
    pub volumes: Vec<VolumeCommand>,
    /// For the checkpoint log, in order.
    pub records: Vec<link::Record>,
    /// What rests on all of that.
    pub outgoing: Outgoing,
}

/// What the world hears of the machine, in the order of the fields.
#[must_use]
#[derive(Debug, Default)]
pub struct Outgoing {
    /// Frames for masters, in order per link.
    pub master_messages: Vec<(LinkId, link::AgentMessage)>,
    /// Orders for the containerizer, in order.
    pub containers: Vec<ContainerCommand>,
    /// Events for executors of frameworks, in order. They have room for a task before they hear of it.
    pub executors: Vec<(SubscriptionId, SubscriptionCommand)>,
    /// What concerns the process.
    pub process: Vec<ProcessCommand>,
}

impl AgentOutput {
    /// Whether nothing was said.
    pub(crate) fn is_empty(&self) -> bool {
        let outgoing = &self.outgoing;
        self.volumes.is_empty()
            && self.records.is_empty()
            && outgoing.master_messages.is_empty()
            && outgoing.executors.is_empty()
            && outgoing.containers.is_empty()
            && outgoing.process.is_empty()
    }

    /// Puts what was said later behind it.
    pub(crate) fn append(&mut self, later: AgentOutput) {
        self.volumes.extend(later.volumes);
        self.records.extend(later.records);
        self.outgoing.append(later.outgoing);
    }
}

impl Outgoing {
    pub(crate) fn append(&mut self, later: Outgoing) {
        self.master_messages.extend(later.master_messages);
        self.executors.extend(later.executors);
        self.containers.extend(later.containers);
        self.process.extend(later.process);
    }
}

/// What is said to an executor of a framework.
#[derive(Clone, Debug, PartialEq)]
pub enum SubscriptionCommand {
    /// An event of Mesos' executor API.
    Event(Box<wire::executor::Event>),
    /// Nothing any more: it has subscribed elsewhere, or is over.
    Close,
}

/// An order about the folder of a persistent volume.
#[derive(Clone, Debug, PartialEq)]
pub enum VolumeCommand {
    /// Make the folder; one that is there stays as it is.
    Create(Box<wire::Resource>),
    /// Destroy the folder with everything in it: the only thing that ever does.
    Destroy(Box<wire::Resource>),
}

/// An order for the containerizer.
#[derive(Clone, Debug, PartialEq)]
pub enum ContainerCommand {
    /// Launch the container of a task, or of an executor. Twice is harmless.
    Launch(Box<LaunchRequest>),
    /// It may use this from now on.
    Resize {
        /// Which.
        container_id: String,
        /// All of it.
        resources: Vec<wire::Resource>,
    },
    /// TERM, and KILL after the grace (the task's own when `None`).
    Kill {
        /// Which.
        container_id: String,
        /// Grace of the order.
        grace: Option<Duration>,
    },
    /// Forget it; its sandbox stays until it is collected.
    Remove {
        /// Which.
        container_id: String,
    },
}

/// What a launch needs.
#[derive(Clone, Debug, PartialEq)]
pub struct LaunchRequest {
    /// Of this agent, for paths and environment.
    pub agent_id: String,
    /// The framework.
    pub framework_id: String,
    /// Who the framework is (user, checkpoint).
    pub framework: wire::FrameworkInfo,
    /// Equals the task's id for command tasks.
    pub executor_id: String,
    /// Chosen by the master.
    pub container_id: String,
    /// The task as the framework sent it, with the inferred type of its health check; for an executor of the
    /// framework what it has in common with one, under the executor's id.
    pub task: wire::TaskInfo,
    /// Whether it is such an executor, which has tasks of its own.
    pub is_executor: bool,
    /// Normalised, with allocation roles.
    pub resources: Vec<wire::Resource>,
}

/// What concerns the process.
#[derive(Clone, Debug, PartialEq)]
pub enum ProcessCommand {
    /// Close a link and open it again after a while.
    Reconnect {
        /// Which.
        link: LinkId,
        /// How long to wait.
        after: Duration,
    },
    /// A master that does not lead named who does (`host:port`).
    FollowLeader(String),
    /// End, with a reason for the operator. Containers that still run were told to end.
    Exit(String),
}

/// A task as endpoints show it.
#[derive(Clone, Debug)]
pub struct TaskView {
    /// As launched.
    pub task: link::LaunchedTask,
    /// Newest state, number of `mesos.v1.TaskState`.
    pub state: i32,
    /// History, oldest first, consecutive equal states collapsed.
    pub statuses: Vec<wire::TaskStatus>,
    /// Everything was acknowledged.
    pub completed: bool,
}

/// A framework with its tasks as endpoints show it.
#[derive(Clone, Debug)]
pub struct FrameworkView {
    /// Its id.
    pub framework_id: String,
    /// As the master passed it on.
    pub info: wire::FrameworkInfo,
    /// Live and ended tasks, oldest first.
    pub tasks: Vec<TaskView>,
    /// All of its tasks are over and acknowledged.
    pub completed: bool,
}

/// Everything that endpoints show.
#[derive(Clone, Debug, Default)]
pub struct AgentView {
    /// Empty until registered.
    pub agent_id: String,
    /// Registered with a leader now.
    pub registered: bool,
    /// Totals after reservations and volumes.
    pub total: Vec<wire::Resource>,
    /// What may be given away once more, beyond the totals.
    pub oversubscribed: Vec<wire::Resource>,
    /// Live and completed ones.
    pub frameworks: Vec<FrameworkView>,
    /// Executors of frameworks that have not ended.
    pub executors: Vec<link::KnownExecutor>,
    /// While the agent drains.
    pub drain: Option<log::Drain>,
    /// Operations with feedback that was not acknowledged yet.
    pub operations: Vec<link::PendingOperation>,
}
