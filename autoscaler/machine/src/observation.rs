//! A snapshot of the cluster, from which the autoscaler decides.

use crate::{Amounts, Capacity};
use tepui_workload::{constraint::AgentFields, demand::WorkloadDemand};

/// What the leading master and the frameworks report.
///
/// Agents and quotas must be read before the workloads. An instance that is launched in between is
/// then missed once, instead of being counted both as pending and as allocated.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Observation {
    /// Every agent that the masters know, including unreachable and gone ones.
    pub agents: Vec<Agent>,
    /// The leading master's region. Work goes to another one only if a constraint asks for it.
    pub region: Option<String>,
    /// The roles that have a quota.
    pub quotas: Vec<Quota>,
    /// The workloads of all frameworks that responded.
    pub workloads: Vec<WorkloadDemand>,
    /// Problems to show in the status, such as a scheduler whose demand could not be read.
    pub warnings: Vec<String>,
}

/// An agent.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Agent {
    /// The agent ID.
    pub id: String,
    /// The hostname, fault domain and attributes. Unreachable and gone agents may lack them.
    pub fields: AgentFields,
    /// The state.
    pub state: AgentState,
    /// Whether it has a condition, such as silence or disk pressure. It then counts as no capacity.
    pub has_condition: bool,
    /// All resources.
    pub total: Amounts,
    /// The resources that tasks and executors hold. Offered resources are not included.
    pub allocated: Amounts,
    /// The resources that are not allocated, without volumes and labeled reservations.
    pub free: Capacity,
    /// Whether the agent has persistent volumes or dynamic reservations, or might have some that
    /// the autoscaler cannot see. For an unreachable agent it may be false if that is unknown.
    pub has_reservations: bool,
    /// Whether it holds outputs of jobs that the archive does not have yet.
    pub has_unsent_outputs: bool,
}

/// The state of an agent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AgentState {
    /// It accepts tasks.
    #[default]
    Active,
    /// It is connected but accepts no tasks, because it was deactivated or is about to leave.
    Deactivated,
    /// It is connected, and a drain is in progress.
    Draining,
    /// It is connected and drained: it has no tasks and gets none.
    Drained,
    /// It lost its connection, or has not reconnected to a new leader, and may be back at any time.
    Disconnected,
    /// The masters have declared it unreachable.
    Unreachable,
    /// It can never return.
    Gone,
}

/// The quota of a role. The amounts include the role's descendants.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Quota {
    /// The role.
    pub role: String,
    /// The guarantee.
    pub guarantee: Amounts,
    /// The limit. A resource without a limit is infinite.
    pub limit: Amounts,
    /// What counts against the quota: allocations and reservations.
    pub consumed: Amounts,
}
