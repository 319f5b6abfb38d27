//! Stateless validation of tasks, task groups and offer operations.
//!
//! Each check is a small function in a list. The checks run in the same order as in Mesos, and the
//! first failure provides the error message. Checks that need cluster state (duplicate task IDs,
//! existing executors, remaining resources, authorization) are run by the master between these
//! steps:
//!
//! | check | performed by |
//! |---|---|
//! | the resources can be parsed | [`OfferOperation::parse_error`](crate::operation::OfferOperation::parse_error) |
//! | `id` is only set where allowed | [`operation_id`] |
//! | authorization | master |
//! | the task ID is valid | [`task_id`] |
//! | the task ID is not in use | master |
//! | the task's own fields are valid | [`task()`] |
//! | the command or executor is valid | [`launch`] |
//! | the executor matches any existing one with its ID | master, using [`ExecutorInfo::is_same_executor`](crate::executor::ExecutorInfo::is_same_executor) |
//! | the offered resources suffice | master |
//!
//! [`group()`] runs all stateless checks for a task group. [`operation()`] validates the operations
//! other than launches.

mod check;
mod container;
mod group;
mod operation;
mod probe;
mod resource;
mod task;

pub use group::group;
pub use operation::{OperationContext, operation, operation_id};
pub use task::{launch, task, task_id};

use crate::{AgentId, FrameworkId, agent::AgentCapabilities};
use std::fmt;

pub use crate::wire::task_status::Reason;

/// The reason a task is rejected with TASK_ERROR.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Rejection {
    /// The `reason` field of the status update.
    pub reason: Reason,
    /// The error message, stating the violation and the expected value.
    pub message: String,
}

impl Rejection {
    /// Creates a rejection with REASON_TASK_INVALID.
    pub fn task(message: impl Into<String>) -> Rejection {
        Rejection {
            reason: Reason::TaskInvalid,
            message: message.into(),
        }
    }

    /// Creates a rejection with REASON_TASK_GROUP_INVALID.
    pub fn group(message: impl Into<String>) -> Rejection {
        Rejection {
            reason: Reason::TaskGroupInvalid,
            message: message.into(),
        }
    }
}

impl fmt::Display for Rejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Rejection {}

/// The context that a task is validated against.
#[derive(Clone, Copy, Debug)]
pub struct TaskContext<'a> {
    /// The framework that launches the task.
    pub framework_id: &'a FrameworkId,
    /// The agent that the offers are for.
    pub agent_id: &'a AgentId,
    /// The agent's capabilities.
    pub agent_capabilities: AgentCapabilities,
}

/// The result of a check: an error message, or `None` if it passed.
type Violation = Option<String>;

/// Runs `checks` in order and returns the first violation.
fn first_violation<T: ?Sized>(checks: &[fn(&T) -> Violation], value: &T) -> Violation {
    checks.iter().find_map(|check| check(value))
}
