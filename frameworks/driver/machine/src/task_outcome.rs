//! What a status says of its task.

use std::{collections::BTreeSet, net::IpAddr};
use tepui_model::wire::{self, TaskState, task_status::Reason};

/// What became of a task, as far as its last status tells. Answers of reconciliation mean the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Fate {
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
const UNKNOWN: &str = "Reconciliation: Task is unknown to the";

impl Fate {
    /// What a status says.
    pub fn of(status: &wire::TaskStatus) -> Fate {
        match status.state() {
            TaskState::TaskStaging => Fate::Staging,
            TaskState::TaskStarting => Fate::Starting,
            TaskState::TaskRunning => Fate::Running,
            TaskState::TaskKilling => Fate::Killing,
            TaskState::TaskUnreachable => Fate::Unreachable,
            TaskState::TaskFinished => Fate::Finished,
            TaskState::TaskFailed => Fate::Failed,
            TaskState::TaskKilled => Fate::Killed,
            TaskState::TaskError => Fate::Error,
            TaskState::TaskGone | TaskState::TaskGoneByOperator => Fate::Gone,
            TaskState::TaskDropped => Fate::Dropped,
            TaskState::TaskUnknown => Fate::Unknown,
            TaskState::TaskLost => Fate::lost(status),
        }
    }

    /// TASK_LOST is what frameworks hear that do not know partitions; the reason tells them apart.
    fn lost(status: &wire::TaskStatus) -> Fate {
        if status.message().starts_with(UNKNOWN) {
            return Fate::Unknown;
        }
        match status.reason() {
            Reason::TaskUnknown => Fate::Unknown,
            // Whatever happened while nobody listened: the task may come back.
            Reason::Reconciliation | Reason::AgentDisconnected | Reason::AgentRemoved => {
                Fate::Unreachable
            }
            _ => Fate::Gone,
        }
    }

    /// Whether there is no task any more, and never will be.
    pub fn is_over(self) -> bool {
        self >= Fate::Finished
    }

    /// Whether there is a task on an agent that is reached, which can be told to end.
    pub fn is_alive(self) -> bool {
        self < Fate::Unreachable
    }
}

/// Addresses of a task: more than its networks have.
const ADDRESSES: usize = 16;

/// The addresses of a task, in the order in which its agent names them. What is none is left out.
pub fn addresses(status: &wire::TaskStatus) -> Vec<String> {
    let networks = status
        .container_status
        .iter()
        .flat_map(|it| &it.network_infos);
    let addresses = networks.flat_map(|it| &it.ip_addresses);
    let mut known = BTreeSet::new();
    let addresses = addresses.filter_map(|it| it.ip_address.as_deref());
    let addresses = addresses
        .filter(|it| it.parse::<IpAddr>().is_ok() && known.insert(*it))
        .take(ADDRESSES);
    addresses.map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_lost_may_come_back_or_not() {
        for (reason, message, expected) in [
            (Reason::AgentDisconnected, "", Fate::Unreachable),
            (Reason::Reconciliation, "", Fate::Unreachable),
            (
                Reason::Reconciliation,
                "Reconciliation: Task is unknown to the agent",
                Fate::Unknown,
            ),
            (Reason::TaskUnknown, "", Fate::Unknown),
            (Reason::InvalidOffers, "", Fate::Gone),
        ] {
            let status = wire::TaskStatus {
                state: TaskState::TaskLost as i32,
                reason: Some(reason as i32),
                message: Some(message.to_owned()),
                ..wire::TaskStatus::default()
            };
            let fate = Fate::of(&status);
            assert_eq!(fate, expected, "{reason:?} {message}");
            assert_eq!(fate.is_over(), expected != Fate::Unreachable);
            assert!(!fate.is_alive());
        }
    }
}
