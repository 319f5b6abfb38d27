//! What a master adds to its reconciliation replies for a service scheduler, beyond the Mesos API.
//!
//! - A reply about a task whose agent is silent [says so](is_unconfirmed), because it only repeats
//!   what the agent last reported.
//! - An update that the master derives from a restored record [says so](is_from_backup).
//! - A reply to a request that names no agent has an [`InstanceDescription`] as its `data`.
//! - A reply to a [query about an agent](AGENT_QUERY_PREFIX) says whether that is
//!   [deactivated](is_deactivated), and why it [takes no tasks](unavailability).

use prost::Message;
use tepui_model::wire::{self, TaskStatus, task_status::Reason};

const SILENT_AGENT_LABEL: &str = "tepui.silent_agent";
const DEACTIVATED_AGENT_LABEL: &str = "tepui.deactivated_agent";
const FROM_BACKUP_LABEL: &str = "tepui.from_backup";
const UNAVAILABILITY_LABEL: &str = "tepui.unavailable_agent";

/// With an agent's ID, makes the ID of a task that never exists. No service's ID has a colon.
pub const AGENT_QUERY_PREFIX: &str = "agent:";

/// Marks a reply as being about a task whose agent is silent.
pub fn mark_unconfirmed(status: &mut TaskStatus) {
    add_label(status, SILENT_AGENT_LABEL);
}

/// Returns whether a status is a reply about a task whose agent is silent.
pub fn is_unconfirmed(status: &TaskStatus) -> bool {
    has_label(status, SILENT_AGENT_LABEL)
}

/// Marks an update as being about a task that the master knows only from a backup.
pub fn mark_from_backup(status: &mut TaskStatus) {
    add_label(status, FROM_BACKUP_LABEL);
}

/// Returns whether the master knows the task only from a backup. It may have run since, even if the
/// update calls it dropped.
pub fn is_from_backup(status: &TaskStatus) -> bool {
    has_label(status, FROM_BACKUP_LABEL)
}

/// Marks a reply as being about an agent that an operator has deactivated.
pub fn mark_deactivated(status: &mut TaskStatus) {
    add_label(status, DEACTIVATED_AGENT_LABEL);
}

/// Returns whether a status is a reply about an agent that an operator has deactivated.
pub fn is_deactivated(status: &TaskStatus) -> bool {
    has_label(status, DEACTIVATED_AGENT_LABEL)
}

/// Adds to a reply why its agent takes no tasks, as in "node3, which is drained".
pub fn set_unavailability(status: &mut TaskStatus, reason: &str) {
    let labels = status.labels.get_or_insert_default();
    labels.labels.push(wire::Label {
        key: UNAVAILABILITY_LABEL.to_owned(),
        value: Some(reason.to_owned()),
    });
}

/// Returns why the agent of a reply takes no tasks.
pub fn unavailability(status: &TaskStatus) -> Option<&str> {
    let mut labels = status.labels.iter().flat_map(|labels| &labels.labels);
    let label = labels.find(|label| label.key == UNAVAILABILITY_LABEL)?;
    label.value.as_deref()
}

fn add_label(status: &mut TaskStatus, key: &str) {
    let labels = status.labels.get_or_insert_default();
    labels.labels.push(wire::Label {
        key: key.to_owned(),
        value: None,
    });
}

fn has_label(status: &TaskStatus, key: &str) -> bool {
    let mut labels = status.labels.iter().flat_map(|it| &it.labels);
    labels.any(|it| it.key == key)
}

/// Everything that a scheduler needs to adopt an instance of which it has no record. Field numbers
/// are permanent.
#[derive(Clone, PartialEq, Message)]
pub struct InstanceDescription {
    /// The agent that runs it.
    #[prost(message, required, tag = "1")]
    pub agent: wire::AgentInfo,
    /// The task of an app, or the tasks of a pod that have not terminated.
    #[prost(message, repeated, tag = "2")]
    pub tasks: Vec<TaskDescription>,
    /// The resources of the tasks and of their executor.
    #[prost(message, repeated, tag = "3")]
    pub resources: Vec<wire::Resource>,
    /// The version of the definition that it was launched with.
    #[prost(string, tag = "4")]
    pub version: String,
    /// When the master first knew of it, in seconds since the Unix epoch.
    #[prost(double, tag = "5")]
    pub launched_at: f64,
    /// Whether the cluster has ever been restored or recovered, and so may have lost records.
    #[prost(bool, tag = "6")]
    pub is_cluster_restored: bool,
}

/// One task of an [`InstanceDescription`].
#[derive(Clone, PartialEq, Message)]
pub struct TaskDescription {
    /// Its latest status.
    #[prost(message, required, tag = "1")]
    pub status: TaskStatus,
    /// The ports of its `DiscoveryInfo`.
    #[prost(message, repeated, tag = "2")]
    pub ports: Vec<wire::Port>,
}

impl InstanceDescription {
    /// Adds the description to a reply.
    pub fn attach_to(&self, status: &mut TaskStatus) {
        status.data = Some(self.encode_to_vec().into());
    }

    /// Reads the description from a reply. The `data` of any other status is its executor's.
    pub fn from_status(status: &TaskStatus) -> Option<InstanceDescription> {
        let is_reply = status.reason() == Reason::Reconciliation && status.uuid.is_none();
        InstanceDescription::decode(status.data.clone().filter(|_| is_reply)?).ok()
    }
}
