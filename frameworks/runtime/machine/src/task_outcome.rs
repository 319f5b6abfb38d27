//! Classifies task status updates and extracts a task's IP addresses.

use std::{collections::BTreeSet, net::IpAddr};
use tepui_model::wire::{self, TaskState, task_status::Reason};

/// A task's state according to its latest status update. Reconciliation replies are classified the
/// same way.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum TaskOutcome {
    /// The agent is preparing the task.
    Staging,
    /// The executor is starting the task.
    Starting,
    /// The task is running.
    Running,
    /// The task is being killed and has not terminated yet.
    Killing,
    /// The task's agent is unreachable. The task may still be running and may return.
    Unreachable,
    /// The task exited successfully.
    Finished,
    /// The task failed.
    Failed,
    /// The task was killed.
    Killed,
    /// The task's description was invalid, so it was not launched.
    Error,
    /// The task is permanently gone, along with its agent.
    Gone,
    /// The launch never reached the agent.
    Dropped,
    /// The task is unknown to the cluster.
    Unknown,
}

/// For frameworks older than 1.3, Mesos reports an unknown task in the message instead of the
/// reason.
const UNKNOWN_TASK_MESSAGE_PREFIX: &str = "Reconciliation: Task is unknown to the";

impl TaskOutcome {
    /// Classifies a status update.
    pub fn from_status(status: &wire::TaskStatus) -> TaskOutcome {
        match status.state() {
            TaskState::TaskStaging => TaskOutcome::Staging,
            TaskState::TaskStarting => TaskOutcome::Starting,
            TaskState::TaskRunning => TaskOutcome::Running,
            TaskState::TaskKilling => TaskOutcome::Killing,
            TaskState::TaskUnreachable => TaskOutcome::Unreachable,
            TaskState::TaskFinished => TaskOutcome::Finished,
            TaskState::TaskFailed => TaskOutcome::Failed,
            TaskState::TaskKilled => TaskOutcome::Killed,
            TaskState::TaskError => TaskOutcome::Error,
            TaskState::TaskGone | TaskState::TaskGoneByOperator => TaskOutcome::Gone,
            TaskState::TaskDropped => TaskOutcome::Dropped,
            TaskState::TaskUnknown => TaskOutcome::Unknown,
            TaskState::TaskLost => TaskOutcome::from_task_lost(status),
        }
    }

    /// Classifies TASK_LOST, which frameworks that are not partition-aware receive for several
    /// states. The reason tells them apart.
    fn from_task_lost(status: &wire::TaskStatus) -> TaskOutcome {
        if status.message().starts_with(UNKNOWN_TASK_MESSAGE_PREFIX) {
            return TaskOutcome::Unknown;
        }
        match status.reason() {
            Reason::TaskUnknown => TaskOutcome::Unknown,
            // The master has lost contact with the task, which may still return.
            Reason::Reconciliation | Reason::AgentDisconnected | Reason::AgentRemoved => {
                TaskOutcome::Unreachable
            }
            _ => TaskOutcome::Gone,
        }
    }

    /// Returns whether the task has terminated and can never return.
    pub fn is_terminal(self) -> bool {
        self >= TaskOutcome::Finished
    }

    /// Returns whether the task is active on a reachable agent, and so can be killed.
    pub fn is_alive(self) -> bool {
        self < TaskOutcome::Unreachable
    }
}

/// Maximum number of IP addresses kept per task; more than its networks assign in practice.
const MAX_IP_ADDRESSES: usize = 16;

/// Returns a task's IP addresses in the order that the agent reports them, skipping duplicates and
/// invalid ones.
pub fn ip_addresses(status: &wire::TaskStatus) -> Vec<String> {
    let networks = status
        .container_status
        .iter()
        .flat_map(|it| &it.network_infos);
    let addresses = networks.flat_map(|it| &it.ip_addresses);
    let mut seen = BTreeSet::new();
    let addresses = addresses.filter_map(|it| it.ip_address.as_deref());
    let addresses = addresses
        .filter(|it| it.parse::<IpAddr>().is_ok() && seen.insert(*it))
        .take(MAX_IP_ADDRESSES);
    addresses.map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn task_lost_is_classified_by_reason() {
        for (reason, message, expected) in [
            (Reason::AgentDisconnected, "", TaskOutcome::Unreachable),
            (Reason::Reconciliation, "", TaskOutcome::Unreachable),
            (
                Reason::Reconciliation,
                "Reconciliation: Task is unknown to the agent",
                TaskOutcome::Unknown,
            ),
            (Reason::TaskUnknown, "", TaskOutcome::Unknown),
            (Reason::InvalidOffers, "", TaskOutcome::Gone),
        ] {
            let status = wire::TaskStatus {
                state: TaskState::TaskLost as i32,
                reason: Some(reason as i32),
                message: Some(message.to_owned()),
                ..wire::TaskStatus::default()
            };
            let outcome = TaskOutcome::from_status(&status);
            assert_eq!(outcome, expected, "{reason:?} {message}");
            assert_eq!(outcome.is_terminal(), expected != TaskOutcome::Unreachable);
            assert!(!outcome.is_alive());
        }
    }
}
