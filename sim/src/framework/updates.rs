//! What a scheduler makes of updates of its tasks and operations.

use super::{About, Event, Framework, Known};
use crate::{core::Core, trace::note};
use tepui_model::wire::{
    self, TaskState,
    scheduler::{self, call},
    task_status::Reason,
};

impl Framework {
    pub(super) fn updated(&mut self, core: &mut Core, status: wire::TaskStatus) {
        let task = status.task_id.value.clone();
        let state = status.state();
        let reason = status.reason.and_then(|it| Reason::try_from(it).ok());
        note!(
            core,
            self.host(),
            "hears that {task} is {} {reason:?}",
            state.as_str_name()
        );
        let verdict = core.checkers.told(core.now, self.number, &status);
        core.judge("updates", verdict);
        let asked = core.checkers.tasks.get(&task);
        if asked.is_some_and(|it| it.twice) && state == TaskState::TaskError {
            // The second of that name. The first is not touched by it.
            return;
        }
        // One that nobody knows was never launched, or ended long ago.
        let over = crate::checkers::updates::ends(state) || state == TaskState::TaskUnknown;
        if let Some(known) = self.store.tasks.get_mut(&task) {
            known.state = Some(state);
            // A KILL without an agent id gets TASK_UNKNOWN while the agent is unreachable.
            if matches!(
                state,
                TaskState::TaskUnreachable | TaskState::TaskLost | TaskState::TaskUnknown
            ) {
                known.kill_taken = false;
                core.checkers.tasks.kill_void(&task);
            }
        } else if !over {
            // It was lost and is found.
            let agent = status.agent_id.clone().unwrap_or_default().value;
            self.store.tasks.insert(
                task.clone(),
                Known {
                    agent,
                    state: Some(state),
                    kill: false,
                    kill_taken: false,
                },
            );
        }
        let uuid = status.uuid.filter(|it| !it.is_empty());
        if over {
            self.store.tasks.remove(&task);
        }
        let Some(uuid) = uuid else { return };
        if self.ours && self.style.slow_ack == 0 {
            // Its session does.
            return;
        }
        let acknowledge = call::Acknowledge {
            agent_id: status.agent_id.unwrap_or_default(),
            task_id: wire::TaskId { value: task },
            uuid,
        };
        match self.random.below(self.style.slow_ack + 1) {
            0 => self.acknowledge(core, acknowledge),
            wait => self.later(core, wait, Event::Acknowledge(Box::new(acknowledge))),
        }
    }

    pub(super) fn acknowledge(&mut self, core: &mut Core, acknowledge: call::Acknowledge) {
        let verdict = core.checkers.updates.acknowledge(&acknowledge.uuid);
        core.judge("updates", verdict);
        let call = scheduler::Call {
            r#type: Some(call::Type::Acknowledge as i32),
            acknowledge: Some(acknowledge),
            ..scheduler::Call::default()
        };
        self.call(core, call, About::Nothing);
    }

    pub(super) fn operation_updated(&mut self, core: &mut Core, status: wire::OperationStatus) {
        let state = status.state();
        let id = status
            .operation_id
            .clone()
            .map(|it| it.value)
            .unwrap_or_default();
        note!(
            core,
            self.host(),
            "hears that operation {id} is {} {:?}",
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
        match self.random.below(self.style.slow_ack + 1) {
            0 => self.acknowledge_operation(core, acknowledge),
            wait => self.later(
                core,
                wait,
                Event::AcknowledgeOperation(Box::new(acknowledge)),
            ),
        }
    }

    pub(super) fn acknowledge_operation(
        &mut self,
        core: &mut Core,
        acknowledge: call::AcknowledgeOperationStatus,
    ) {
        let call = scheduler::Call {
            r#type: Some(call::Type::AcknowledgeOperationStatus as i32),
            acknowledge_operation_status: Some(acknowledge),
            ..scheduler::Call::default()
        };
        self.call(core, call, About::Nothing);
    }
}
