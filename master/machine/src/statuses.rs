//! Task statuses that the master makes itself, and the two forms of the others: as
//! forwarded to the framework, as logged (behaviour section 5).

use bytes::Bytes;
use tepui_model::task;
use tepui_model::time::WallTime;
use tepui_model::wire::task_status::{Reason, Source};
use tepui_model::wire::{self, TaskState};
use tepui_state::TaskRecord;

/// What the master says of a task: source MASTER, no uuid, so never acknowledged.
pub(crate) struct MasterStatus<'a> {
    pub(crate) task_id: &'a str,
    pub(crate) agent_id: Option<&'a str>,
    pub(crate) state: TaskState,
    pub(crate) reason: Reason,
    pub(crate) message: &'a str,
    pub(crate) wall: WallTime,
}

impl MasterStatus<'_> {
    pub(crate) fn to_task_status(&self) -> wire::TaskStatus {
        wire::TaskStatus {
            task_id: wire::TaskId {
                value: self.task_id.to_owned(),
            },
            state: self.state as i32,
            message: Some(self.message.to_owned()),
            source: Some(Source::Master as i32),
            reason: Some(self.reason as i32),
            agent_id: self.agent_id.map(|id| wire::AgentId {
                value: id.to_owned(),
            }),
            timestamp: Some(self.wall.0),
            ..wire::TaskStatus::default()
        }
    }
}

/// True for the states that end a task (behaviour section 5); numbers of the wire.
pub(crate) fn is_terminal(state: i32) -> bool {
    TaskState::try_from(state).is_ok_and(task::is_terminal)
}

/// What a reconciliation or the return of an agent tells of a task that is known:
/// `state`, and from its agent's newest status health, check, probes and container. That the agent
/// was unreachable says nothing of them.
pub(crate) fn known_task_status(
    task: &TaskRecord,
    state: i32,
    master_status: &MasterStatus<'_>,
) -> wire::TaskStatus {
    let newest = task.agent_statuses().last();
    let mut status = master_status.to_task_status();
    status.state = state;
    status.executor_id = (!task.executor_id().is_empty()).then(|| wire::ExecutorId {
        value: task.executor_id().to_owned(),
    });
    if let Some(newest) = newest.map(|it| it.decode()) {
        status.healthy = newest.healthy;
        status.check_status = decode_payload(&newest.check_status_payload);
        status.container_status = decode_payload(&newest.container_status_payload);
        status.probe_statuses.clone_from(&newest.probe_statuses);
    }
    status
}

fn decode_payload<M: prost::Message + Default>(payload: &Bytes) -> Option<M> {
    if payload.is_empty() {
        return None;
    }
    M::decode(payload.clone()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use tepui_model::log;

    #[test]
    fn task_keeps_its_health_after_being_unreachable() {
        let status = |state: TaskState, healthy: Option<bool>| log::TaskStatus {
            state: state as i32,
            uuid: healthy.map_or_else(Bytes::new, |_| vec![1; 16].into()),
            healthy,
            ..Default::default()
        };
        let task = log::Task {
            statuses: vec![
                status(TaskState::TaskRunning, Some(true)),
                status(TaskState::TaskUnreachable, None),
            ],
            ..Default::default()
        };
        let running = TaskState::TaskRunning;
        let master_status = MasterStatus {
            task_id: "t",
            agent_id: None,
            state: running,
            reason: Reason::AgentReregistered,
            message: "",
            wall: WallTime(0.0),
        };
        let reported = known_task_status(&TaskRecord::from(&task), running as i32, &master_status);
        assert_eq!(reported.healthy, Some(true));
    }
}
