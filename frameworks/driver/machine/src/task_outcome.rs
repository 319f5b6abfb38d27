//! What a status says of its task.

use std::{collections::BTreeSet, net::IpAddr};
use tepui_model::wire::{self, TaskState, task_status::Reason};

/// What became of a task, as far as its last status tells. Answers of reconciliation mean the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum TaskOutcome {
    /// It is being prepared.
    Staging,
    /// Its executor starts it.
    Starting,
    /// It runs.
    Running,
    /// It was told to end, and has not yet.
    Killing,
    /// Its agent is not reached. It may run on, and come back.
    Unreachable,
    /// It ended by itself, and well.
    Finished,
    /// It ended by itself, and badly.
    Failed,
    /// It was ended.
    Killed,
    /// It could not be launched as it was described.
    Error,
    /// Its agent is gone for good, and it with it.
    Gone,
    /// It never reached its agent.
    Dropped,
    /// Nobody knows of it.
    Unknown,
}

/// Mesos says so in the message, and not in the reason, to frameworks of before 1.3.
const UNKNOWN_TASK_MESSAGE_PREFIX: &str = "Reconciliation: Task is unknown to the";

impl TaskOutcome {
    /// What a status says.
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

    /// TASK_LOST is what frameworks hear that do not know partitions; the reason tells them apart.
    fn from_task_lost(status: &wire::TaskStatus) -> TaskOutcome {
        if status.message().starts_with(UNKNOWN_TASK_MESSAGE_PREFIX) {
            return TaskOutcome::Unknown;
        }
        match status.reason() {
            Reason::TaskUnknown => TaskOutcome::Unknown,
            // Whatever happened while nobody listened: the task may come back.
            Reason::Reconciliation | Reason::AgentDisconnected | Reason::AgentRemoved => {
                TaskOutcome::Unreachable
            }
            _ => TaskOutcome::Gone,
        }
    }

    /// Whether there is no task any more, and never will be.
    pub fn is_terminal(self) -> bool {
        self >= TaskOutcome::Finished
    }

    /// Whether there is a task on an agent that is reached, which can be told to end.
    pub fn is_alive(self) -> bool {
        self < TaskOutcome::Unreachable
    }
}

/// Addresses of a task: more than its networks have.
const MAX_IP_ADDRESSES: usize = 16;

/// The addresses of a task, in the order in which its agent names them. What is none is left out.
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
