//! One of an app's instances: where it is, what it is, and what is wanted of it.

use crate::{App, PathId, Version};
use serde::{Deserialize, Serialize};
use std::{fmt, sync::Arc};
use tepui_driver_machine::{Timestamp, constraint::AgentFields};
use tepui_model::id::Uuid;

/// What one health check says of an instance.
pub use tepui_driver_machine::health::HealthCheckState;

/// Names an instance for its whole life, over restarts of its task: `shop_web.instance-<uuid>`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct InstanceId {
    /// Whose it is.
    pub app: PathId,
    /// A UUID of version 1, 4 or 7, as a number.
    pub uuid: u128,
}

impl InstanceId {
    /// The id of its task in this incarnation (1 is the first): `shop_web.instance-<uuid>._app.1`.
    pub fn task_id(&self, incarnation: u32) -> String {
        format!("{self}._app.{incarnation}")
    }

    /// Whose a task is, and in which incarnation: [`InstanceId::task`] backwards. An instance's own id
    /// has incarnation 0. `None` for ids that are not ours.
    pub fn from_task_id(id: &str) -> Option<(InstanceId, u32)> {
        let (app, rest) = id.rsplit_once(".instance-")?;
        let (uuid, rest) = rest.split_at_checked(36)?;
        let incarnation = match rest.strip_prefix("._app.") {
            Some(incarnation) => incarnation.parse().ok()?,
            None if rest.is_empty() => 0,
            None => return None,
        };
        let id = InstanceId {
            app: PathId::new(&format!("/{}", app.replace('_', "/"))),
            uuid: u128::from_be_bytes(*Uuid::parse(uuid)?.as_bytes()),
        };
        Some((id, incarnation))
    }
}

impl fmt::Display for InstanceId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let uuid = Uuid(self.uuid.to_be_bytes());
        write!(f, "{}.instance-{uuid}", self.app.to_task_id_prefix())
    }
}

impl fmt::Debug for InstanceId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// An instance as it is stored.
#[derive(Clone, Debug, PartialEq)]
pub struct Instance {
    /// Its name.
    pub id: InstanceId,
    /// The definition that it runs, or is to be started with. Its version is shown as the instance's.
    pub app: Arc<App>,
    /// What is wanted of it.
    pub goal: Goal,
    /// What it is, as far as is known.
    pub condition: Condition,
    /// Since when it is that.
    pub since: Timestamp,
    /// How many tasks it had; 0 before the first.
    pub incarnation: u32,
    /// Where its task runs, or ran. `None` before it was launched.
    pub location: Option<Arc<TaskLocation>>,
    /// When its task was launched.
    pub staged_at: Option<Timestamp>,
    /// When its task was first seen running.
    pub started_at: Option<Timestamp>,
    /// Addresses of its task, as its agent reports them.
    pub addresses: Vec<String>,
    /// What its health checks say, in the order of the definition; empty without.
    pub health: Vec<HealthCheckState>,
    /// What its readiness check said last; `None` before the first answer, or without a check.
    pub readiness: Option<ReadinessResult>,
    /// What its check, which is only reported, found last.
    pub check: Option<TaskCheckResult>,
    /// What is reserved for it, if it stays where its volumes are.
    pub reservation: Option<Arc<Reservation>>,
    /// Its task is to end, also when another one is to follow.
    pub is_restarting: bool,
}

/// What is wanted of an instance.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Goal {
    /// A task of it runs. When that ends, the next one is started.
    #[default]
    Running,
    /// No task runs; what is reserved for it stays.
    Stopped,
    /// No task runs, and then it is forgotten.
    Decommissioned,
}

/// What an instance is, in Marathon's words.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Condition {
    /// It waits for an offer, or for the end of a pause.
    Scheduled,
    /// Its task is launched, and nothing was heard of it.
    Provisioned,
    /// TASK_STAGING
    Staging,
    /// TASK_STARTING
    Starting,
    /// TASK_RUNNING
    Running,
    /// TASK_KILLING
    Killing,
    /// Its agent is not reached.
    Unreachable,
    /// Its agent is not reached for so long that it was replaced.
    UnreachableInactive,
    /// TASK_FINISHED
    Finished,
    /// TASK_FAILED
    Failed,
    /// TASK_KILLED
    Killed,
    /// TASK_ERROR
    Error,
    /// TASK_GONE and TASK_GONE_BY_OPERATOR
    Gone,
    /// TASK_DROPPED and TASK_LOST
    Dropped,
    /// TASK_UNKNOWN
    Unknown,
}

impl Condition {
    /// Whether its task has ended for good.
    pub fn is_terminal(self) -> bool {
        use Condition::*;
        matches!(
            self,
            Finished | Failed | Killed | Error | Gone | Dropped | Unknown
        )
    }

    /// Whether there is, or may be, a task of it.
    pub fn has_task(self) -> bool {
        !self.is_terminal() && self != Condition::Scheduled
    }
}

/// Where a task runs, and with what.
#[derive(Clone, Debug, PartialEq)]
pub struct TaskLocation {
    /// The agent's id.
    pub agent_id: String,
    /// The agent's name, region, zone and attributes.
    pub agent: AgentFields,
    /// Ports on the host, in the order of the definition; a port that is not mapped is left out.
    pub ports: Vec<u16>,
}

/// What a readiness check said.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadinessResult {
    /// Whether it was one of the answers that say yes.
    pub is_ready: bool,
    /// The answer, where the definition asks for it.
    pub response: Option<ReadinessResponse>,
}

/// An answer by HTTP.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadinessResponse {
    /// Its status.
    pub status: u16,
    /// The type of its body.
    pub content_type: String,
    /// Its beginning.
    pub body: String,
}

/// What a check found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TaskCheckResult {
    /// The status of an answer; `None`: there was none.
    Http(Option<u16>),
    /// Whether there was a connection.
    Tcp(bool),
    /// The exit status; `None`: it did not end in time.
    Command(Option<i32>),
}

/// Resources that are kept for an instance on one agent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reservation {
    /// The role that has them: for ever that of the time when they were reserved.
    pub role: String,
    /// Its volumes, in the order of the definition.
    pub volumes: Vec<LocalVolume>,
}

/// A persistent volume of an instance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalVolume {
    /// Where it is, inside.
    pub container_path: String,
    /// What is unique in its name.
    pub uuid: u128,
}

impl LocalVolume {
    /// Its name, by which agents know it: `shop_db#data#<uuid>`.
    pub fn persistence_id(&self, app: &PathId) -> String {
        let uuid = Uuid(self.uuid.to_be_bytes());
        format!("{}#{}#{uuid}", app.to_task_id_prefix(), self.container_path)
    }
}

/// How the last task of an app that failed has ended: `lastTaskFailure`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TaskFailure {
    /// The id of the task.
    pub task_id: String,
    /// Its state: `TASK_FAILED`.
    pub state: String,
    /// What its agent said.
    pub message: String,
    /// The agent's name.
    pub host: String,
    /// The agent's id.
    pub agent_id: Option<String>,
    /// When it was heard.
    pub failed_at: Timestamp,
    /// What it ran.
    pub version: Version,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn task_id_round_trips_to_instance_id() {
        let id = InstanceId {
            app: PathId::new("/shop/dots.and-dashes"),
            uuid: 0x5211_6080_fa3f_11f1_88e3_0242_756f_ca6a,
        };
        let task = id.task_id(3);
        let uuid = "52116080-fa3f-11f1-88e3-0242756fca6a";
        assert_eq!(task, format!("shop_dots.and-dashes.instance-{uuid}._app.3"));
        assert_eq!(InstanceId::from_task_id(&task), Some((id.clone(), 3)));
        assert_eq!(InstanceId::from_task_id(&id.to_string()), Some((id, 0)));
        for other in [
            "none",
            "web.1234",
            "web.instance-1",
            &format!("{task}x"),
            "a.instance-é",
        ] {
            assert_eq!(InstanceId::from_task_id(other), None, "{other}");
        }
    }
}
