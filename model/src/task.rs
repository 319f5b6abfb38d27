//! Task descriptions (`TaskInfo`), task states and status updates.

use crate::{AgentId, Resources, TaskId, executor::ExecutorInfo, payload, resources, time, wire};
use bytes::Bytes;
use core::time::Duration;
use prost::Message;
use std::{collections::BTreeMap, sync::Arc};

pub use crate::resources::Scalar;
pub use wire::TaskState;
pub use wire::task_status::{Reason, Source};

/// A task's limit for one resource, up to which it may exceed its request.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Limit {
    /// A finite limit.
    Amount(Scalar),
    /// No limit.
    Infinite,
}

/// The description of a task. Parsing never fails; [`crate::validation`] reports errors.
#[derive(Clone, Debug, PartialEq)]
pub struct TaskInfo {
    /// The task ID, unique among the framework's non-terminal tasks.
    pub task_id: TaskId,
    /// The agent to run the task on.
    pub agent_id: AgentId,
    /// The human-readable name.
    pub name: String,
    /// The task's own resources, excluding those of its executor.
    pub resources: Resources,
    /// Limits by resource name. Invalid limits are omitted here and rejected by validation.
    pub limits: BTreeMap<Arc<str>, Limit>,
    /// The error from parsing the resources. If set, `resources` is empty.
    pub fault: Option<resources::Error>,
    /// The executor that runs the task; `None` for a command task.
    pub executor: Option<ExecutorInfo>,
    /// Whether `command` is set.
    pub has_command: bool,
    /// The kill grace period; `None` means the default. A negative value is read as zero and
    /// rejected by validation.
    pub kill_grace: Option<Duration>,
    /// The encoded `mesos.v1.TaskInfo` as received.
    pub payload: Bytes,
    /// The decoded payload.
    pub wire: Arc<wire::TaskInfo>,
}

/// Protobuf field number of `TaskInfo.executor`.
const EXECUTOR_FIELD_NUMBER: u32 = 5;

impl TaskInfo {
    /// Converts from the protobuf message. `raw` is its original encoding, if it arrived as
    /// protobuf.
    pub fn from_wire(info: wire::TaskInfo, raw: Option<Bytes>) -> TaskInfo {
        let raw_executor = raw
            .as_ref()
            .and_then(|it| payload::path(it, &[EXECUTOR_FIELD_NUMBER]));
        let executor = info.executor.clone();
        let payload = payload::or_encoded(raw, &info);
        let (resources, fault) = match Resources::from_wire(&info.resources) {
            Ok(it) => (it, None),
            Err(error) => (Resources::new(), Some(error)),
        };
        let limits = info.limits.iter().filter_map(|(name, it)| {
            let limit = parse_limit(name, it.value).ok()?;
            Some((Arc::from(name.as_str()), limit))
        });
        TaskInfo {
            task_id: TaskId::from_wire(&info.task_id),
            agent_id: AgentId::from_wire(&info.agent_id),
            name: info.name.clone(),
            resources,
            limits: limits.collect(),
            fault,
            executor: executor.map(|it| ExecutorInfo::from_wire(it, raw_executor)),
            has_command: info.command.is_some(),
            kill_grace: grace(info.kill_policy.as_ref()),
            payload,
            wire: Arc::new(info),
        }
    }

    /// Decodes a stored payload. Invalid bytes yield an empty message, but payloads are only stored
    /// after they have been decoded successfully.
    pub fn from_payload(payload: Bytes) -> TaskInfo {
        let info = wire::TaskInfo::decode(payload.clone()).unwrap_or_default();
        TaskInfo::from_wire(info, Some(payload))
    }

    /// Converts to the protobuf message.
    pub fn to_wire(&self) -> wire::TaskInfo {
        (*self.wire).clone()
    }

    /// Returns the task's resources plus those of its executor, if it has one.
    pub fn resources_with_executor(&self) -> Resources {
        match &self.executor {
            None => self.resources.clone(),
            Some(executor) => self.resources.union(&executor.resources),
        }
    }

    /// Infers the type of an untyped health check from whether `command` or `http` is set. Returns
    /// `None` if there is no health check, it already has a type, or neither is set.
    pub fn inferred_health_check(&self) -> Option<wire::health_check::Type> {
        let check = self.wire.health_check.as_ref()?;
        if check.r#type.is_some() {
            return None;
        }
        if check.command.is_some() {
            return Some(wire::health_check::Type::Command);
        }
        check
            .http
            .is_some()
            .then_some(wire::health_check::Type::Http)
    }
}

/// Parses a resource limit, which is a scalar or positive infinity.
pub(crate) fn parse_limit(name: &str, value: f64) -> Result<Limit, resources::Error> {
    if value == f64::INFINITY {
        return Ok(Limit::Infinite);
    }
    Scalar::from_f64(name, value).map(Limit::Amount)
}

/// Returns the grace period of a kill policy. A negative value is read as zero.
pub fn grace(policy: Option<&wire::KillPolicy>) -> Option<Duration> {
    let grace = policy?.grace_period.as_ref()?;
    Some(time::duration_from_wire(grace).unwrap_or_default())
}

/// Returns whether `state` is terminal.
pub fn is_terminal(state: TaskState) -> bool {
    match state {
        TaskState::TaskFinished
        | TaskState::TaskFailed
        | TaskState::TaskKilled
        | TaskState::TaskLost
        | TaskState::TaskError
        | TaskState::TaskDropped
        | TaskState::TaskGone
        | TaskState::TaskGoneByOperator => true,
        TaskState::TaskStaging
        | TaskState::TaskStarting
        | TaskState::TaskRunning
        | TaskState::TaskKilling
        | TaskState::TaskUnreachable
        | TaskState::TaskUnknown => false,
    }
}

/// Returns whether a task in `state` holds its resources. Terminal, TASK_UNREACHABLE and
/// TASK_UNKNOWN tasks do not.
pub fn holds_resources(state: TaskState) -> bool {
    !is_terminal(state) && state != TaskState::TaskUnreachable && state != TaskState::TaskUnknown
}

/// Returns a task's state after an update. The first terminal state is final.
pub fn next(current: TaskState, update: TaskState) -> TaskState {
    if is_terminal(current) {
        current
    } else {
        update
    }
}

/// Returns the state to report to a framework. Without PARTITION_AWARE, the partition-aware states
/// are reported as TASK_LOST.
pub fn visible(state: TaskState, partition_aware: bool) -> TaskState {
    match state {
        TaskState::TaskDropped
        | TaskState::TaskUnreachable
        | TaskState::TaskGone
        | TaskState::TaskGoneByOperator
        | TaskState::TaskUnknown
            if !partition_aware =>
        {
            TaskState::TaskLost
        }
        state => state,
    }
}

/// Appends a status to a task's history, without its `data`. Of consecutive statuses with the same
/// state, only the latest is kept.
pub fn push_status(history: &mut Vec<wire::TaskStatus>, mut status: wire::TaskStatus) {
    status.data = None;
    match history.last_mut() {
        Some(last) if last.state == status.state => *last = status,
        _ => history.push(status),
    }
}

/// Converts a status to its log representation, which omits `data` and the task and agent IDs
/// implied by the record.
#[deprecated(note = "the log is private to the servers")]
#[allow(deprecated)]
pub fn status_to_log(status: &wire::TaskStatus) -> crate::log::TaskStatus {
    fn encode_or_empty<M: Message>(message: &Option<M>) -> Bytes {
        let message = message.as_ref();
        message.map_or_else(Bytes::new, |it| it.encode_to_vec().into())
    }
    let executor_id = status.executor_id.as_ref();
    crate::log::TaskStatus {
        state: status.state,
        uuid: status.uuid.clone().unwrap_or_default(),
        reason: status.reason,
        source: status.source,
        healthy: status.healthy,
        timestamp: status.timestamp.unwrap_or_default(),
        message: status.message.clone().unwrap_or_default(),
        container_status_payload: encode_or_empty(&status.container_status),
        labels_payload: encode_or_empty(&status.labels),
        check_status_payload: encode_or_empty(&status.check_status),
        unreachable_time_ns: status
            .unreachable_time
            .as_ref()
            .and_then(|it| u64::try_from(it.nanoseconds).ok()),
        limitation_payload: encode_or_empty(&status.limitation),
        executor_id: executor_id.map_or_else(String::new, |it| it.value.clone()),
        probe_statuses: status.probe_statuses.clone(),
    }
}

/// Converts a status from its log representation to the Mesos message. Payloads that fail to decode
/// are omitted, but all were decoded successfully before they were logged.
#[deprecated(note = "the log is private to the servers")]
#[allow(deprecated)]
pub fn status_from_log(
    status: &crate::log::TaskStatus,
    task_id: &TaskId,
    agent_id: Option<&AgentId>,
) -> wire::TaskStatus {
    fn decode_if_present<M: Message + Default>(payload: &Bytes) -> Option<M> {
        if payload.is_empty() {
            return None;
        }
        M::decode(payload.clone()).ok()
    }
    fn non_empty(value: &str) -> Option<String> {
        (!value.is_empty()).then(|| value.to_owned())
    }
    wire::TaskStatus {
        task_id: task_id.to_wire(),
        state: status.state,
        message: non_empty(&status.message),
        source: status.source,
        reason: status.reason,
        data: None,
        agent_id: agent_id.map(AgentId::to_wire),
        executor_id: non_empty(&status.executor_id).map(|value| wire::ExecutorId { value }),
        timestamp: Some(status.timestamp),
        uuid: (!status.uuid.is_empty()).then(|| status.uuid.clone()),
        healthy: status.healthy,
        check_status: decode_if_present(&status.check_status_payload),
        labels: decode_if_present(&status.labels_payload),
        container_status: decode_if_present(&status.container_status_payload),
        unreachable_time: status.unreachable_time_ns.map(|it| wire::TimeInfo {
            nanoseconds: i64::try_from(it).unwrap_or(i64::MAX),
        }),
        limitation: decode_if_present(&status.limitation_payload),
        probe_statuses: status.probe_statuses.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns every `TaskState` value.
    fn states() -> impl Iterator<Item = TaskState> {
        (0..32).filter_map(|it| TaskState::try_from(it).ok())
    }

    #[test]
    fn first_terminal_state_is_final() {
        assert_eq!(states().count(), 14);
        assert_eq!(states().filter(|it| is_terminal(*it)).count(), 8);
        for first in states() {
            for second in states() {
                let expected = if is_terminal(first) { first } else { second };
                assert_eq!(next(first, second), expected);
            }
            assert!(!(is_terminal(first) && holds_resources(first)));
        }
    }

    #[test]
    fn non_partition_aware_frameworks_see_task_lost() {
        let lost = [9, 10, 11, 12, 13];
        for state in states() {
            assert_eq!(visible(state, true), state);
            let expected = if lost.contains(&(state as i32)) {
                TaskState::TaskLost
            } else {
                state
            };
            assert_eq!(visible(state, false), expected);
        }
    }

    #[test]
    fn history_keeps_the_newest_of_equal_states() {
        let status = |state: TaskState, message: &str| wire::TaskStatus {
            state: state.into(),
            message: Some(message.into()),
            data: Some(Bytes::from_static(b"bulk")),
            ..Default::default()
        };
        let mut history = Vec::new();
        push_status(&mut history, status(TaskState::TaskRunning, "a"));
        push_status(&mut history, status(TaskState::TaskRunning, "b"));
        push_status(&mut history, status(TaskState::TaskFinished, "c"));
        let messages: Vec<_> = history.iter().map(|it| it.message()).collect();
        assert_eq!(messages, ["b", "c"]);
        assert!(history.iter().all(|it| it.data.is_none()));
    }

    #[test]
    #[allow(deprecated)]
    fn status_round_trips_through_the_log() {
        let status = wire::TaskStatus {
            task_id: TaskId::from("t").to_wire(),
            agent_id: Some(AgentId::from("a").to_wire()),
            executor_id: Some(crate::ExecutorId::from("e").to_wire()),
            state: TaskState::TaskLost.into(),
            message: Some("gone".into()),
            source: Some(Source::Master.into()),
            reason: Some(Reason::AgentRemoved.into()),
            timestamp: Some(1.5),
            uuid: Some(Bytes::from_static(&[7; 16])),
            healthy: Some(false),
            unreachable_time: Some(wire::TimeInfo { nanoseconds: 5 }),
            container_status: Some(wire::ContainerStatus {
                executor_pid: Some(7),
                ..Default::default()
            }),
            probe_statuses: vec![crate::probes::ProbeStatus {
                name: "web".into(),
                success: true,
                ..Default::default()
            }],
            ..Default::default()
        };
        let log = status_to_log(&status);
        let restored = status_from_log(&log, &"t".into(), Some(&"a".into()));
        assert_eq!(restored, status);
    }

    #[test]
    fn payload_preserves_unknown_fields() {
        let info = wire::TaskInfo {
            name: "t".into(),
            executor: Some(wire::ExecutorInfo::default()),
            ..Default::default()
        };
        let mut raw = info.encode_to_vec();
        // Unknown field 1000 with the string "new".
        raw.extend_from_slice(&[0xc2, 0x3e, 3, b'n', b'e', b'w']);
        let task = TaskInfo::from_wire(info, Some(raw.clone().into()));
        assert_eq!(task.payload, raw);
        assert_eq!(TaskInfo::from_payload(task.payload.clone()), task);
        assert!(task.executor.is_some());
    }

    #[test]
    fn health_check_type_is_inferred_from_its_fields() {
        let infer = |check| {
            let info = wire::TaskInfo {
                health_check: Some(check),
                ..Default::default()
            };
            TaskInfo::from_wire(info, None).inferred_health_check()
        };
        let command = wire::HealthCheck {
            command: Some(wire::CommandInfo::default()),
            ..Default::default()
        };
        assert_eq!(
            infer(command.clone()),
            Some(wire::health_check::Type::Command)
        );
        let typed = wire::HealthCheck {
            r#type: Some(wire::health_check::Type::Http.into()),
            ..command
        };
        assert_eq!(infer(typed), None);
        assert_eq!(infer(wire::HealthCheck::default()), None);
    }
}
