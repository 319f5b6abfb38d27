//! Instances of apps and pods: their identity, location, goal and observed condition.

use crate::{App, PathId, Version};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, fmt, sync::Arc};
use tepui_framework_machine::Timestamp;
use tepui_model::id::Uuid;
use tepui_workload::constraint::AgentFields;
use tepui_workload::services::id::{
    APP_TASK_NAME, INSTANCE_SEPARATOR, TaskId, format_task_id, index_of, parse_instance_id,
    service_id,
};

/// The result of one health check for an instance.
pub use tepui_framework_machine::health::HealthCheckState;

/// The ID of an instance, stable across restarts of its task: `shop_web.instance-<uuid>`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct InstanceId {
    /// The app that the instance belongs to.
    pub app: PathId,
    /// A UUID as an integer: of version 8 in a stateful service, and else of version 1, 4 or 7.
    pub uuid: u128,
}

impl InstanceId {
    /// Returns the index of a stateful service's instance.
    pub fn index(&self) -> Option<u16> {
        index_of(self.uuid)
    }

    /// Returns the task ID for an incarnation, counted from 1: `shop_web.instance-<uuid>._app.1`.
    pub fn task_id(&self, incarnation: u32) -> String {
        self.container_task_id(APP_TASK_NAME, incarnation)
    }

    /// Returns the task ID of a pod's container: `shop_web.instance-<uuid>.<container>.1`.
    pub fn container_task_id(&self, container: &str, incarnation: u32) -> String {
        format_task_id(self, Some(container), incarnation).to_string()
    }

    /// Returns the ID of a pod instance's executor: `instance-shop_web.<uuid>`. A relaunch appends
    /// its incarnation, because the previous executor may still be exiting.
    pub fn executor_id(&self, incarnation: u32) -> String {
        let uuid = Uuid(self.uuid.to_be_bytes());
        let id = format!("instance-{}.{uuid}", self.app.to_task_id_prefix());
        match incarnation {
            0 | 1 => id,
            _ => format!("{id}.{incarnation}"),
        }
    }

    /// Parses the task ID of an app or of a pod's container into instance ID and incarnation. A
    /// bare instance ID has incarnation 0. Returns `None` for IDs in any other format.
    pub fn from_task_id(id: &str) -> Option<(InstanceId, u32)> {
        let of_task = || {
            let task = TaskId::split(id)?;
            Some((
                InstanceId::parse(task.instance)?,
                task.incarnation.parse().ok()?,
            ))
        };
        of_task().or_else(|| Some((InstanceId::parse(id)?, 0)))
    }

    fn parse(id: &str) -> Option<InstanceId> {
        let (prefix, uuid) = parse_instance_id(id)?;
        Some(InstanceId {
            app: PathId::new(&service_id(prefix)),
            uuid: u128::from_be_bytes(*uuid.as_bytes()),
        })
    }
}

impl fmt::Display for InstanceId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let uuid = Uuid(self.uuid.to_be_bytes());
        write!(
            f,
            "{}{INSTANCE_SEPARATOR}{uuid}",
            self.app.to_task_id_prefix()
        )
    }
}

impl fmt::Debug for InstanceId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The stored state of an instance of an app or pod.
#[derive(Clone, Debug, PartialEq)]
pub struct Instance {
    /// The instance's ID.
    pub id: InstanceId,
    /// The definition that the instance runs or will be launched with. Its version is reported as
    /// the instance's version.
    pub app: Arc<App>,
    /// The desired state.
    pub goal: Goal,
    /// The last observed state.
    pub condition: Condition,
    /// When the instance entered `condition`.
    pub since: Timestamp,
    /// The number of the latest launch; 0 before the first. It may skip numbers.
    pub incarnation: u32,
    /// Where the task runs or last ran. `None` before the first launch.
    pub location: Option<Arc<TaskLocation>>,
    /// When the task was launched. `None` for a [leftover](Instance::is_leftover).
    pub staged_at: Option<Timestamp>,
    /// When the task was first seen running.
    pub started_at: Option<Timestamp>,
    /// IP addresses of the task, as reported by its agent.
    pub addresses: Vec<String>,
    /// Health check results, in definition order. Empty if the app has no health checks. For a pod,
    /// see [`Instance::container_health`].
    pub health: Vec<HealthCheckState>,
    /// The latest readiness check result. `None` before the first result, or if the app has no
    /// readiness check.
    pub readiness: Option<ReadinessResult>,
    /// The latest result of the app's `check`, which is only reported and has no effect.
    pub check: Option<TaskCheckResult>,
    /// The reservation of a resident instance (one that is pinned to the agent with its volumes).
    pub reservation: Option<Arc<Reservation>>,
    /// Whether the task is being killed so that a new one can be launched, even though the goal may
    /// still be `Running`.
    pub is_restarting: bool,
    /// Whether the task has no checks and has not yet run for `minReadySeconds`, so that it cannot
    /// replace another. Not stored.
    pub is_warming_up: bool,
    /// Whether the instance is stopped as soon as a replacement on another agent is up. Not stored.
    pub is_migrating: bool,
    /// The digest of the image that an app's task runs, as its agent reported it. Not stored.
    pub image_digest: Option<Arc<str>>,
    /// The tasks of a pod instance's latest launch, one per container in definition order. Empty
    /// for an app, and before the first launch. `condition` is aggregated from them.
    pub containers: Vec<ContainerTask>,
}

/// The task of one container of a pod instance. [`InstanceId::container_task_id`] gives its ID.
#[derive(Clone, Debug, PartialEq)]
pub struct ContainerTask {
    /// The container's name.
    pub name: String,
    /// The last observed state.
    pub condition: Condition,
    /// When the task entered `condition`.
    pub since: Timestamp,
    /// When the task was first seen running.
    pub started_at: Option<Timestamp>,
    /// The message of the terminal status update.
    pub message: Option<String>,
    /// The exit code of a terminated task, if its agent reported one.
    pub exit_code: Option<i32>,
    /// Allocated host ports by endpoint name. Endpoints without a host port are omitted.
    pub ports: BTreeMap<String, u16>,
    /// As [`Instance::image_digest`].
    pub image_digest: Option<Arc<str>>,
}

/// The desired state of an instance.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Goal {
    /// A task should run. When it terminates, a new one is launched.
    #[default]
    Running,
    /// No task should run, but the reservation is kept.
    Stopped,
    /// No task should run, and the instance is deleted afterward.
    Decommissioned,
}

/// The observed state of an instance, with Marathon's names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Condition {
    /// Waiting for an offer or for the launch backoff to end.
    Scheduled,
    /// The task has been launched, but no status update has arrived.
    Provisioned,
    /// TASK_STAGING
    Staging,
    /// TASK_STARTING
    Starting,
    /// TASK_RUNNING
    Running,
    /// TASK_KILLING
    Killing,
    /// The agent is unreachable.
    Unreachable,
    /// The agent has been unreachable for so long that the instance was replaced.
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
    /// Returns whether the task has terminated.
    pub fn is_terminal(self) -> bool {
        use Condition::*;
        matches!(
            self,
            Finished | Failed | Killed | Error | Gone | Dropped | Unknown
        )
    }

    /// Returns whether the instance has, or may have, a live task.
    pub fn has_task(self) -> bool {
        !self.is_terminal() && self != Condition::Scheduled
    }
}

/// The agent that a task runs on, and its host ports.
#[derive(Clone, Debug, PartialEq)]
pub struct TaskLocation {
    /// The agent's ID.
    pub agent_id: String,
    /// The agent's hostname, region, zone and attributes.
    pub agent: AgentFields,
    /// Host ports, in definition order. Ports without a host mapping are omitted.
    pub ports: Vec<u16>,
}

/// The result of a readiness check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadinessResult {
    /// Whether the response status was one of `httpStatusCodesForReady`.
    pub is_ready: bool,
    /// The response, if the check sets `preserveLastResponse`.
    pub response: Option<ReadinessResponse>,
}

/// The HTTP response to a readiness check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadinessResponse {
    /// The status code.
    pub status: u16,
    /// The `Content-Type` of the body.
    pub content_type: String,
    /// The body, possibly truncated.
    pub body: String,
}

/// The result of an app's report-only `check`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TaskCheckResult {
    /// The HTTP status code, or `None` if there was no response.
    Http(Option<u16>),
    /// Whether the connection succeeded.
    Tcp(bool),
    /// The exit status, or `None` if the command timed out.
    Command(Option<i32>),
}

/// Resources reserved for an instance on one agent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reservation {
    /// The role that holds the reservation. It is fixed when the resources are reserved.
    pub role: String,
    /// The persistent volumes, in definition order.
    pub volumes: Vec<LocalVolume>,
    /// Set until the first launch on volumes that are restored: the root directory of each one's
    /// disk, unless that is the agent's own.
    pub restoring: Option<Vec<Option<String>>>,
}

/// A persistent volume of an instance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalVolume {
    /// The mount path inside the container.
    pub container_path: String,
    /// The unique part of the persistence ID.
    pub uuid: u128,
}

impl LocalVolume {
    /// Returns the persistence ID by which agents know the volume: `shop_db#data#<uuid>`.
    pub fn persistence_id(&self, app: &PathId) -> String {
        let uuid = Uuid(self.uuid.to_be_bytes());
        format!("{}#{}#{uuid}", app.to_task_id_prefix(), self.container_path)
    }
}

/// The most recent task failure of an app (`lastTaskFailure`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TaskFailure {
    /// The task's ID.
    pub task_id: String,
    /// The task state, such as `TASK_FAILED`.
    pub state: String,
    /// The message from the status update.
    pub message: String,
    /// The agent's hostname.
    pub host: String,
    /// The agent's ID.
    pub agent_id: Option<String>,
    /// When the status update was received.
    pub failed_at: Timestamp,
    /// The app version that the task ran.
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
        for container in ["web", "instance-a", "7"] {
            let task = id.container_task_id(container, 2);
            assert_eq!(InstanceId::from_task_id(&task), Some((id.clone(), 2)));
        }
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
