//! Outputs of the agent's state machine.

use crate::input::{LinkId, SubscriptionId};
use core::time::Duration;
use tepui_model::wire;
use tepui_protocol::{link, log};

/// The result of one step: records to make durable, and outputs to release afterwards. The records
/// are already applied to the state machine's own state.
#[must_use]
#[derive(Debug, Default)]
pub struct AgentOutput {
    /// Persistent volumes to create or destroy, in order, before the records are written. A
    /// confirmed operation has therefore reached the disk. One that was executed but not confirmed
    /// is resent, and is idempotent.
    pub volumes: Vec<VolumeCommand>,
    /// Records to append to the checkpoint log, in order.
    pub records: Vec<link::Record>,
    /// Outputs to release once the volume commands and records are durable.
    pub outgoing: Outgoing,
}

/// The externally visible outputs of the state machine, to be executed in field order.
#[must_use]
#[derive(Debug, Default)]
pub struct Outgoing {
    /// Messages for masters, ordered per link.
    pub master_messages: Vec<(LinkId, link::AgentMessage)>,
    /// Commands for the containerizer, in order.
    pub containers: Vec<ContainerCommand>,
    /// Events for custom executors, in order. A task is delivered only after the container has been
    /// resized for it.
    pub executors: Vec<(SubscriptionId, SubscriptionCommand)>,
    /// Commands for the agent process itself.
    pub process: Vec<ProcessCommand>,
}

impl AgentOutput {
    /// Returns whether there are no records, commands or messages.
    pub(crate) fn is_empty(&self) -> bool {
        let outgoing = &self.outgoing;
        self.volumes.is_empty()
            && self.records.is_empty()
            && outgoing.master_messages.is_empty()
            && outgoing.executors.is_empty()
            && outgoing.containers.is_empty()
            && outgoing.process.is_empty()
    }

    /// Appends the output of a later step.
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

/// An action on a custom executor's subscription.
#[derive(Clone, Debug, PartialEq)]
pub enum SubscriptionCommand {
    /// Sends an event of the Mesos executor API.
    Event(Box<wire::executor::Event>),
    /// Closes the subscription: the executor has subscribed again, has terminated, or must
    /// resubscribe.
    Close,
}

/// A command for the directory of a persistent volume.
#[derive(Clone, Debug, PartialEq)]
pub enum VolumeCommand {
    /// Creates the directory. An existing one is left unchanged.
    Create(Box<wire::Resource>),
    /// Deletes the directory and its contents. Nothing else ever deletes a volume.
    Destroy(Box<wire::Resource>),
}

/// A command for the containerizer.
#[derive(Clone, Debug, PartialEq)]
pub enum ContainerCommand {
    /// Launches the container of a task or executor. Idempotent.
    Launch(Box<LaunchRequest>),
    /// Updates the container's resource limits.
    Resize {
        /// The container to resize.
        container_id: String,
        /// Its new total resources.
        resources: Vec<wire::Resource>,
    },
    /// Sends SIGTERM, then SIGKILL after the grace period.
    Kill {
        /// The container to kill.
        container_id: String,
        /// The grace period, or `None` to use the task's own.
        grace: Option<Duration>,
    },
    /// Removes a terminated container. Its sandbox remains until it is garbage collected.
    Remove {
        /// The container to remove.
        container_id: String,
    },
}

/// The parameters of a container launch.
#[derive(Clone, Debug, PartialEq)]
pub struct LaunchRequest {
    /// This agent's ID, used in paths and the environment.
    pub agent_id: String,
    /// The framework's ID.
    pub framework_id: String,
    /// The framework's info, for its user and checkpoint setting.
    pub framework: wire::FrameworkInfo,
    /// The executor's ID, which equals the task ID for command tasks.
    pub executor_id: String,
    /// The container's ID, assigned by the master.
    pub container_id: String,
    /// The task as the framework sent it, with its health check type inferred. For a custom
    /// executor, this holds the fields that `ExecutorInfo` shares with `TaskInfo`, and the executor
    /// ID as the task ID.
    pub task: wire::TaskInfo,
    /// Whether the container is an executor's rather than a task's.
    pub is_executor: bool,
    /// The container's role in a task group on the default executor.
    pub group: Option<GroupRole>,
    /// Normalized resources, with allocation roles.
    pub resources: Vec<wire::Resource>,
}

/// The role of a container in a task group on the default executor.
#[derive(Clone, Debug, PartialEq)]
pub enum GroupRole {
    /// The executor's container. It has no process, and exits only when it is killed.
    Executor {
        /// Whether any of its tasks has an image.
        has_images: bool,
    },
    /// The container of a task.
    Member(Box<GroupContainer>),
}

/// The running container of a default executor, as its tasks need to know it.
#[derive(Clone, Debug, PartialEq)]
pub struct GroupContainer {
    /// The container's ID.
    pub container_id: String,
    /// Its networks and volumes.
    pub info: Option<wire::ContainerInfo>,
    /// The executor's own resources, including the persistent volumes that its tasks can mount.
    pub resources: Vec<wire::Resource>,
    /// Its addresses; empty with host networking.
    pub ip_addresses: Vec<String>,
}

/// A command for the agent process itself.
#[derive(Clone, Debug, PartialEq)]
pub enum ProcessCommand {
    /// Closes a link and reopens it after a delay.
    Reconnect {
        /// The link to close.
        link: LinkId,
        /// The delay before reconnecting.
        after: Duration,
    },
    /// Connects to the leader (`host:port`) that a follower redirected to.
    FollowLeader(String),
    /// Exits with this message for the operator. Any running containers have been sent a kill.
    Exit(String),
}

/// A task as the HTTP endpoints show it.
#[derive(Clone, Debug)]
pub struct TaskView {
    /// The launch parameters.
    pub task: link::LaunchedTask,
    /// The latest state, as a `mesos.v1.TaskState` number.
    pub state: i32,
    /// Status history, oldest first, with consecutive equal states collapsed.
    pub statuses: Vec<wire::TaskStatus>,
    /// Whether the task is terminal and all its updates are acknowledged.
    pub completed: bool,
}

/// A framework and its tasks as the HTTP endpoints show them.
#[derive(Clone, Debug)]
pub struct FrameworkView {
    /// The framework's ID.
    pub framework_id: String,
    /// The framework's info, as received from the master.
    pub info: wire::FrameworkInfo,
    /// Completed tasks, oldest first, followed by the others.
    pub tasks: Vec<TaskView>,
    /// Whether all its tasks are completed and it has no custom executor left.
    pub completed: bool,
}

/// A copy of the agent's state for the HTTP endpoints.
#[derive(Clone, Debug, Default)]
pub struct AgentView {
    /// The agent's ID; empty until the first registration.
    pub agent_id: String,
    /// Whether the agent is currently registered with a leader.
    pub registered: bool,
    /// Total resources, with reservations and volumes applied.
    pub total: Vec<wire::Resource>,
    /// Oversubscribed resources, in addition to `total`.
    pub oversubscribed: Vec<wire::Resource>,
    /// Active and completed frameworks.
    pub frameworks: Vec<FrameworkView>,
    /// Custom executors that have not terminated.
    pub executors: Vec<link::KnownExecutor>,
    /// The drain configuration, if the agent is draining.
    pub drain: Option<log::Drain>,
    /// Operations whose status update has not been acknowledged yet.
    pub operations: Vec<link::PendingOperation>,
}
