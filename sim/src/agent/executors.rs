//! The agent's executor API: connects the custom executors on the host to the state machine.

use super::{ANY_EPOCH, AgentEvent, SimAgent, options::SUBSCRIPTION_TIMEOUT};
use crate::{
    containers::ContainerTransition,
    core::{SimContext, SimEvent as WorldEvent},
    executor::ExecutorEvent,
};
use tepui_agent_machine::{
    input::{AgentInput, SubscriptionId},
    output::SubscriptionCommand,
};

/// Time without a subscription after which the agent may give up on an executor, allowing for a
/// fast clock.
const OVERDUE_AFTER: u64 = SUBSCRIPTION_TIMEOUT * 4 / 5;

impl SimAgent {
    /// Passes an event to the custom executor in a container, if one runs there.
    pub(super) fn handle_executor_event(
        &mut self,
        core: &mut SimContext,
        container_id: String,
        event: ExecutorEvent,
    ) {
        let Some(executor) = self.containers.executor_mut(&container_id) else {
            return;
        };
        let (framework_id, executor_id) =
            (executor.framework_id.clone(), executor.executor_id.clone());
        let machine = self.process.as_ref().map(|it| it.barrier.machine());
        let machine = machine.filter(|it| it.has_recovered());
        let known = machine.and_then(|it| it.find_executor(&framework_id, &executor_id));
        let is_accepted = known.is_some_and(|it| it.container_id == container_id);
        self.last_subscription_id += 1;
        let next_subscription = is_accepted.then_some(SubscriptionId(self.last_subscription_id));
        let output = executor.handle(core, event, next_subscription);
        for timer in output.timers {
            schedule(core, self.number, self.boot_count, &container_id, timer);
        }
        for call in output.calls {
            let input = AgentInput::Executor {
                framework_id: framework_id.clone(),
                executor_id: executor_id.clone(),
                call,
            };
            self.enqueue_input(core, input);
        }
        if output.exits {
            self.apply_container_transition(core, container_id, ContainerTransition::Finished);
        }
    }

    /// Sends a message on a subscription, unless its connection has closed.
    pub(super) fn send_to_executor(
        &mut self,
        core: &mut SimContext,
        subscription: SubscriptionId,
        command: SubscriptionCommand,
    ) {
        let mut executors = self.containers.executors_mut();
        if let Some((id, executor)) =
            executors.find(|(_, it)| it.subscription == Some(subscription))
        {
            let timer = executor.post(core, command);
            schedule(core, self.number, self.boot_count, id, timer);
        }
    }

    /// Closes all subscriptions, because the agent's process has died.
    pub(super) fn disconnect_executors(&mut self, core: &mut SimContext) {
        for (id, executor) in self.containers.executors_mut() {
            if executor.subscription.is_some() {
                let timer = executor.disconnect(core);
                schedule(core, self.number, self.boot_count, id, timer);
            }
        }
    }

    /// Tells the checkers which executors the next step may give up on.
    pub(super) fn note_overdue_executors(&mut self, core: &mut SimContext) {
        let Some(process) = &self.process else { return };
        let machine = process.barrier.machine();
        for (id, executor) in self.containers.executors_mut() {
            let known = machine.find_executor(&executor.framework_id, &executor.executor_id);
            if known.is_some_and(|it| it.is_subscribed) {
                executor.last_subscribed_at = core.now;
            } else if core.now - executor.last_subscribed_at >= OVERDUE_AFTER {
                core.checkers.launches.on_executor_overdue(id);
            }
        }
    }
}

/// Schedules an executor's timer, which fires even if the agent restarts in the meantime.
fn schedule(
    core: &mut SimContext,
    agent: usize,
    boot_count: u64,
    container_id: &str,
    (delay, event): (u64, ExecutorEvent),
) {
    let event = AgentEvent::Executor(boot_count, container_id.to_owned(), event);
    core.schedule_after(delay, WorldEvent::Agent(agent, ANY_EPOCH, event));
}
