//! Records of instances, and of the task failures and reservations that outlive them.

use super::{FAILURES, INSTANCES, RELEASED, to_json};
use crate::{
    App, Instance, PathId, Version,
    instance::{
        Condition, ContainerTask, Goal, HealthCheckState, InstanceId, LocalVolume, ReadinessResult,
        Reservation, TaskFailure, TaskLocation,
    },
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, sync::Arc};
use tepui_framework_machine::{RecordWrite, StoredRecord, Timestamp};
use tepui_workload::constraint::AgentFields;

/// Stored form of an [`Instance`], without the data that its next status update repeats. Timestamps
/// are integers, which parse quickly: a new leader reads one record per instance.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct InstanceRecord {
    version: i64,
    #[serde(default, skip_serializing_if = "is_running")]
    goal: Goal,
    condition: Condition,
    since: i64,
    incarnation: u32,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    place: Option<PlacementRecord>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    staged_at: Option<i64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    started_at: Option<i64>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    addresses: Vec<String>,
    /// Whether each health check passed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    health: Vec<Option<bool>>,
    #[serde(default, skip_serializing_if = "is_false")]
    is_ready: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    reservation: Option<ReservationRecord>,
    #[serde(default, skip_serializing_if = "is_false")]
    is_ending: bool,
    /// The tasks of a pod instance.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    containers: Vec<ContainerRecord>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct ContainerRecord {
    name: String,
    condition: Condition,
    since: i64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    started_at: Option<i64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    message: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    exit_code: Option<i32>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    ports: BTreeMap<String, u16>,
}

impl ContainerRecord {
    fn new(task: &ContainerTask, instance: &Instance) -> ContainerRecord {
        let is_transient = is_starting(task.condition) && !is_started_pre_deploy(instance);
        let (condition, since) = if is_transient {
            (
                Condition::Provisioned,
                instance.staged_at.unwrap_or(task.since),
            )
        } else {
            (task.condition, task.since)
        };
        ContainerRecord {
            name: task.name.clone(),
            condition,
            since: since.0,
            started_at: task.started_at.map(|it| it.0),
            message: task.message.clone(),
            exit_code: task.exit_code,
            ports: task.ports.clone(),
        }
    }
}

impl From<ContainerRecord> for ContainerTask {
    fn from(record: ContainerRecord) -> ContainerTask {
        ContainerTask {
            name: record.name,
            condition: record.condition,
            since: Timestamp(record.since),
            started_at: record.started_at.map(Timestamp),
            message: record.message,
            exit_code: record.exit_code,
            image_digest: None,
            ports: record.ports,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct PlacementRecord {
    agent: String,
    host: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    region: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    zone: Option<String>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    attributes: BTreeMap<String, String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    ports: Vec<u16>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct ReservationRecord {
    role: String,
    /// Container path and UUID of each volume.
    volumes: Vec<(String, String)>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    restoring: Option<Vec<Option<String>>>,
}

fn is_running(goal: &Goal) -> bool {
    *goal == Goal::Running
}

fn is_starting(condition: Condition) -> bool {
    use Condition::*;
    matches!(condition, Provisioned | Staging | Starting)
}

/// Returns whether a `preDeploy` command may have begun. That is stored, or the next leader would
/// run it again.
fn is_started_pre_deploy(instance: &Instance) -> bool {
    instance.condition == Condition::Starting && instance.id.app.pre_deploy_of().is_some()
}

fn is_false(value: &bool) -> bool {
    !*value
}

impl From<&Instance> for InstanceRecord {
    fn from(it: &Instance) -> InstanceRecord {
        // A starting task passes through several conditions and acquires its addresses. Its next
        // status update reports both, so neither is stored.
        let (condition, since, addresses) = match it.condition {
            condition if is_started_pre_deploy(it) => (condition, it.since, Vec::new()),
            condition if is_starting(condition) => {
                let since = it.staged_at.unwrap_or(it.since);
                (Condition::Provisioned, since, Vec::new())
            }
            condition => (condition, it.since, it.addresses.clone()),
        };
        let placement = it.location.as_deref().map(|it| PlacementRecord {
            agent: it.agent_id.clone(),
            host: it.agent.hostname.to_string(),
            region: it.agent.region.as_deref().map(str::to_owned),
            zone: it.agent.zone.as_deref().map(str::to_owned),
            attributes: it.agent.attributes.clone(),
            ports: it.ports.clone(),
        });
        let reservation = it.reservation.as_deref().map(|it| ReservationRecord {
            role: it.role.clone(),
            volumes: it
                .volumes
                .iter()
                .map(|it| (it.container_path.clone(), format!("{:032x}", it.uuid)))
                .collect(),
            restoring: it.restoring.clone(),
        });
        InstanceRecord {
            version: it.app.version.0,
            goal: it.goal,
            condition,
            since: since.0,
            incarnation: it.incarnation,
            place: placement,
            staged_at: it.staged_at.map(|it| it.0),
            started_at: it.started_at.map(|it| it.0),
            addresses,
            health: it.health.iter().map(|it| it.alive).collect(),
            is_ready: it.readiness.as_ref().is_some_and(|it| it.is_ready),
            reservation,
            is_ending: it.is_restarting,
            containers: (it.containers.iter())
                .map(|task| ContainerRecord::new(task, it))
                .collect(),
        }
    }
}

impl InstanceRecord {
    /// Returns the version of the app definition that the instance runs.
    pub fn version(&self) -> Version {
        Timestamp(self.version)
    }

    /// Rebuilds the instance from this record and the app definition that it runs.
    pub fn into_instance(self, id: InstanceId, app: Arc<App>) -> Instance {
        let placement = self.place.map(|it| {
            Arc::new(TaskLocation {
                agent_id: it.agent,
                agent: AgentFields {
                    hostname: it.host.into(),
                    region: it.region.map(Into::into),
                    zone: it.zone.map(Into::into),
                    attributes: it.attributes,
                },
                ports: it.ports,
            })
        });
        let reservation = self.reservation.map(|it| {
            let volumes = it
                .volumes
                .into_iter()
                .map(|(container_path, uuid)| LocalVolume {
                    container_path,
                    uuid: u128::from_str_radix(&uuid, 16).unwrap_or_default(),
                });
            Arc::new(Reservation {
                role: it.role,
                volumes: volumes.collect(),
                restoring: it.restoring,
            })
        });
        let health = self.health.into_iter().map(|alive| HealthCheckState {
            alive,
            ..HealthCheckState::default()
        });
        Instance {
            id,
            app,
            goal: self.goal,
            condition: self.condition,
            since: Timestamp(self.since),
            incarnation: self.incarnation,
            location: placement,
            staged_at: self.staged_at.map(Timestamp),
            started_at: self.started_at.map(Timestamp),
            addresses: self.addresses,
            health: health.collect(),
            readiness: self.is_ready.then_some(ReadinessResult {
                is_ready: true,
                response: None,
            }),
            check: None,
            reservation,
            is_restarting: self.is_ending,
            is_warming_up: false,
            image_digest: None,
            is_migrating: false,
            containers: self.containers.into_iter().map(Into::into).collect(),
        }
    }
}

/// Returns the record of an instance, or `None` if it never had a task or a reservation. A new
/// leader recreates such instances.
fn instance_record(instance: Option<&Instance>) -> Option<InstanceRecord> {
    let instance = instance.filter(|it| it.incarnation > 0 || it.reservation.is_some())?;
    Some(InstanceRecord::from(instance))
}

/// Returns the write for a changed instance, or `None` if its record is unchanged.
pub fn write_for_instance(
    id: &InstanceId,
    before: Option<&Instance>,
    after: Option<&Instance>,
) -> Option<RecordWrite> {
    let (before, after) = (instance_record(before), instance_record(after));
    if before == after {
        return None;
    }
    let name = format!("{INSTANCES}{id}");
    Some(match after {
        Some(record) => RecordWrite::Put(StoredRecord {
            name,
            value: to_json(&record),
        }),
        None => RecordWrite::Remove(name),
    })
}

/// Stored form of an app's last task [`TaskFailure`].
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct FailureRecord {
    task: String,
    state: String,
    message: String,
    host: String,
    agent: Option<String>,
    at: Timestamp,
    version: Version,
}

pub fn failure_record_name(app: &PathId) -> String {
    format!("{FAILURES}{app}")
}

pub fn encode_failure(failure: &TaskFailure) -> Bytes {
    to_json(&FailureRecord {
        task: failure.task_id.clone(),
        state: failure.state.clone(),
        message: failure.message.clone(),
        host: failure.host.clone(),
        agent: failure.agent_id.clone(),
        at: failure.failed_at,
        version: failure.version,
    })
}

impl From<FailureRecord> for TaskFailure {
    fn from(record: FailureRecord) -> TaskFailure {
        TaskFailure {
            task_id: record.task,
            state: record.state,
            message: record.message,
            host: record.host,
            agent_id: record.agent,
            failed_at: record.at,
            version: record.version,
        }
    }
}

/// The reservation of a removed instance, which has yet to be released.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct OrphanedReservationRecord {
    /// ID of the agent that holds the reservation.
    pub agent: String,
    /// Role of the reservation.
    pub role: String,
    /// When the reservation became orphaned.
    pub since: Timestamp,
    /// The instance whose volumes were being copied to these. If the record is from a backup, the move
    /// may have finished since.
    #[serde(default, rename = "copyOf", skip_serializing_if = "Option::is_none")]
    pub copy_of: Option<String>,
}

impl OrphanedReservationRecord {
    pub fn record_name(id: &InstanceId) -> String {
        format!("{RELEASED}{id}")
    }

    pub fn to_record(&self, id: &InstanceId) -> StoredRecord {
        StoredRecord {
            name: OrphanedReservationRecord::record_name(id),
            value: to_json(self),
        }
    }
}
