//! A simulated scheduler's handling of task and operation status updates.

use super::{CallContext, FrameworkEvent, SimFramework, TaskEntry};
use crate::{core::SimContext, trace::note};
use tepui_model::wire::{
    self, TaskState,
    scheduler::{self, call},
    task_status::Reason,
};

impl SimFramework {
    pub(super) fn handle_status_update(&mut self, core: &mut SimContext, status: wire::TaskStatus) {
        let task = status.task_id.value.clone();
        let state = status.state();
        let reason = status.reason.and_then(|it| Reason::try_from(it).ok());
        note!(
            core,
            self.host(),
            "receives update: {task} is {} {reason:?}",
            state.as_str_name()
        );
        let verdict = core
            .checkers
            .check_status_update(core.now, self.number, &status);
        core.report_if_err("updates", verdict);
        let launch = core.checkers.tasks.get(&task);
        if launch.is_some_and(|it| it.is_duplicated) && state == TaskState::TaskError {
            // The error is for the duplicate launch of this task ID and does not affect the
            // original.
            return;
        }
        // An unknown task was never launched or terminated long ago.
        let is_terminal =
            crate::checkers::updates::is_terminal(state) || state == TaskState::TaskUnknown;
        if let Some(known) = self.store.tasks.get_mut(&task) {
            known.state = Some(state);
            // A KILL without an agent id gets TASK_UNKNOWN while the agent is unreachable. While
            // other agents recover it gets no reply, and only the task's return shows its loss.
            if matches!(
                state,
                TaskState::TaskUnreachable | TaskState::TaskLost | TaskState::TaskUnknown
            ) || reason == Some(Reason::AgentReregistered)
            {
                known.kill_acknowledged = false;
                core.checkers.tasks.invalidate_kill(&task);
            }
        } else if !is_terminal {
            // A task that was considered lost has reappeared.
            let agent_id = status.agent_id.clone().unwrap_or_default().value;
            self.store.tasks.insert(
                task.clone(),
                TaskEntry {
                    agent_id,
                    state: Some(state),
                    kill_requested: false,
                    kill_acknowledged: false,
                },
            );
        }
        let uuid = status.uuid.filter(|it| !it.is_empty());
        if is_terminal {
            self.store.tasks.remove(&task);
        }
        let Some(uuid) = uuid else { return };
        if self.uses_native_client && self.style.max_ack_delay == 0 {
            // The session acknowledges automatically.
            return;
        }
        let acknowledge = call::Acknowledge {
            agent_id: status.agent_id.unwrap_or_default(),
            task_id: wire::TaskId { value: task },
            uuid,
        };
        match self.random.below(self.style.max_ack_delay + 1) {
            0 => self.acknowledge(core, acknowledge),
            wait => self.schedule(
                core,
                wait,
                FrameworkEvent::Acknowledge(Box::new(acknowledge)),
            ),
        }
    }

    pub(super) fn acknowledge(&mut self, core: &mut SimContext, acknowledge: call::Acknowledge) {
        let verdict = core
            .checkers
            .updates
            .check_acknowledgement(&acknowledge.uuid);
        core.report_if_err("updates", verdict);
        let call = scheduler::Call {
            r#type: Some(call::Type::Acknowledge as i32),
            acknowledge: Some(acknowledge),
            ..scheduler::Call::default()
        };
        self.send_call(core, call, CallContext::Untracked);
    }

    pub(super) fn handle_operation_update(
        &mut self,
        core: &mut SimContext,
        status: wire::OperationStatus,
    ) {
        let state = status.state();
        let id = status
            .operation_id
            .clone()
            .map(|it| it.value)
            .unwrap_or_default();
        note!(
            core,
            self.host(),
            "receives update: operation {id} is {} {:?}",
            state.as_str_name(),
            status.message
        );
        let (Some(uuid), Some(operation_id)) = (status.uuid, status.operation_id) else {
            return;
        };
        let acknowledge = call::AcknowledgeOperationStatus {
            agent_id: status.agent_id,
            resource_provider_id: None,
            uuid: uuid.value,
            operation_id,
        };
        match self.random.below(self.style.max_ack_delay + 1) {
            0 => self.acknowledge_operation(core, acknowledge),
            wait => self.schedule(
                core,
                wait,
                FrameworkEvent::AcknowledgeOperation(Box::new(acknowledge)),
            ),
        }
    }

    pub(super) fn acknowledge_operation(
        &mut self,
        core: &mut SimContext,
        acknowledge: call::AcknowledgeOperationStatus,
    ) {
        let call = scheduler::Call {
            r#type: Some(call::Type::AcknowledgeOperationStatus as i32),
            acknowledge_operation_status: Some(acknowledge),
            ..scheduler::Call::default()
        };
        self.send_call(core, call, CallContext::Untracked);
    }
}
