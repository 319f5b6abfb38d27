//! Status updates: from an agent to the log and the framework, and the framework's
//! acknowledgement back (behaviour section 6).

use bytes::Bytes;
use prost::Message as _;
use tepui_model::event::Event;
use tepui_model::id::{AgentId, ExecutorId, FrameworkId, TaskId};
use tepui_model::link::master_message::Kind as ToAgent;
use tepui_model::log::operation::Kind;
use tepui_model::wire::{self, TaskState};
use tepui_model::{link, log, truncate};
use tepui_state::Task;

use crate::counters::Counter;
use crate::machine::Machine;
use crate::statuses::is_terminal;

/// Bytes of what an update says of a container, and of its labels: more is left out.
const MAX_DETAILS: usize = 64 << 10;
/// Bytes of what all its probes say: 64 of them with 4 KB of an answer, a name and a message each.
const MAX_PROBES: usize = 512 << 10;
/// Changes of a task's state that its agent may tell before the end: the row keeps each. Agents of ours tell fewer.
const MAX_CHANGES: usize = 32;

/// What an agent says of a task, read.
#[derive(Debug)]
pub(crate) struct Told {
    pub(crate) framework_id: FrameworkId,
    pub(crate) task_id: TaskId,
    pub(crate) uuid: Bytes,
    pub(crate) status: Box<wire::TaskStatus>,
    /// The newest state that the agent knows.
    pub(crate) latest: Option<TaskState>,
}

impl Told {
    fn read(update: link::TaskUpdate) -> Option<Told> {
        let mut status = wire::TaskStatus::decode(update.status_payload).ok()?;
        shorten(&mut status);
        let uuid = status.uuid.clone().unwrap_or_default();
        if uuid.len() != 16 || TaskState::try_from(status.state).is_err() {
            return None;
        }
        Some(Told {
            framework_id: FrameworkId::from(update.framework_id),
            task_id: TaskId::from(status.task_id.value.as_str()),
            uuid,
            status: Box::new(status),
            latest: TaskState::try_from(update.latest_state).ok(),
        })
    }

    /// What it takes, about.
    pub(crate) fn bytes(&self) -> usize {
        self.status.encoded_len()
    }
}

/// Agents of ours cut these texts themselves; here that is seen to, since the log and others keep them.
fn shorten(status: &mut wire::TaskStatus) {
    if let Some(message) = &mut status.message
        && message.len() > truncate::MAX_MESSAGE
    {
        *message = truncate::cut(message, truncate::MAX_MESSAGE).into_owned();
    }
    let is_long = |it: usize| it > MAX_DETAILS;
    let container = status.container_status.as_ref();
    if container.is_some_and(|it| is_long(it.encoded_len())) {
        status.container_status = None;
    }
    let check = status.check_status.as_ref();
    if check.is_some_and(|it| is_long(it.encoded_len())) {
        status.check_status = None;
    }
    let limitation = status.limitation.as_ref();
    if limitation.is_some_and(|it| is_long(it.encoded_len())) {
        status.limitation = None;
    }
    let labels = status.labels.as_ref();
    if labels.is_some_and(|it| is_long(it.encoded_len())) {
        status.labels = None;
    }
    let probes = status
        .probe_statuses
        .iter()
        .map(prost::Message::encoded_len);
    if probes.sum::<usize>() > MAX_PROBES {
        status.probe_statuses.clear();
    }
}

/// Whether the framework has acknowledged the update with this uuid, and heard of a later one.
fn is_overtaken(row: &Task, uuid: &[u8]) -> bool {
    let told = row.statuses_of_agent();
    let newest = told.skip_while(|it| it.uuid != uuid).last();
    !row.unreachable && newest.is_some_and(|it| it.uuid != uuid)
}

/// Whether this state would be a change too many. That a task has ended is always heard, once.
fn is_change_too_many(row: &Task, state: i32) -> bool {
    let (mut changes, mut last) = (0, None);
    for status in row.statuses_of_agent() {
        changes += usize::from(last.replace(status.state) != Some(status.state));
    }
    let is_end = is_terminal(state) && !last.is_some_and(is_terminal);
    changes >= MAX_CHANGES && last != Some(state) && !is_end
}

impl Machine {
    /// An update from an agent's stream. It is sent again until acknowledged.
    pub(crate) fn task_update(&mut self, agent_id: &AgentId, update: link::TaskUpdate) {
        self.counters.add(Counter::MessagesStatusUpdate);
        match Told::read(update) {
            Some(told) => self.told(agent_id, told),
            None => self.counters.add(Counter::InvalidStatusUpdates),
        }
    }

    /// An update whose turn has not come: the framework still has to acknowledge the one before.
    pub(crate) fn next_update(&mut self, agent_id: &AgentId, next: link::NextUpdate) {
        // What is not kept here comes again as an update of its own.
        let Some(told) = next.update.and_then(Told::read) else {
            return;
        };
        let row = self.state.task(&told.framework_id, &told.task_id);
        if let Some(row) = row.filter(|it| it.agent_id == *agent_id) {
            self.early
                .keep(agent_id, next.after, told, &row.forwarded_uuid);
        }
    }

    /// A repetition is forwarded without another fact in the log.
    fn told(&mut self, agent_id: &AgentId, told: Told) {
        let Told {
            framework_id,
            task_id,
            uuid,
            mut status,
            latest,
        } = told;
        if !self.is_live(&framework_id) {
            // It can never acknowledge: the master does, so that the agent may forget.
            self.counters.add(Counter::InvalidStatusUpdates);
            self.acknowledge_at_agent(agent_id, &framework_id, &task_id, uuid, Bytes::new());
            return;
        }
        let row = self.state.task(&framework_id, &task_id);
        let said = status.state;
        if let Ok(state) = TaskState::try_from(said) {
            status.state = self.visible_state(&framework_id, state) as i32;
        }
        if row.is_some_and(|it| it.agent_id != *agent_id || is_change_too_many(it, status.state)) {
            // Of an older task with this id, or a lie.
            self.counters.add(Counter::InvalidStatusUpdates);
            self.acknowledge_at_agent(agent_id, &framework_id, &task_id, uuid, Bytes::new());
            return;
        }
        self.counters.add(Counter::ValidStatusUpdates);
        // Of a task that is no more its end alone is worth a word.
        let is_of_past = !is_terminal(said);
        if row.map_or(is_of_past, |row| is_overtaken(row, &uuid)) {
            // The framework has acknowledged it and heard of what came then; the agent has not heard that.
            self.acknowledge_at_agent(agent_id, &framework_id, &task_id, uuid, Bytes::new());
            return;
        }
        status.agent_id = Some(agent_id.to_wire());
        let latest = latest.map(|state| self.visible_state(&framework_id, state) as i32);
        if let Some(row) = self.state.task(&framework_id, &task_id) {
            let newest = latest.unwrap_or(status.state);
            let repeated = *row.forwarded_uuid == *uuid
                && (row.state == newest || is_terminal(row.state))
                && !row.unreachable;
            if !repeated {
                self.update_task(&framework_id, &task_id, &status, latest, false);
            }
        }
        if let Some(lag) = self.frameworks.lag(&framework_id) {
            lag.told(&uuid, self.now);
        }
        self.event(&framework_id, Event::Update(status));
        self.acknowledge_for_absent(&framework_id, agent_id, &task_id, uuid);
    }

    /// ACKNOWLEDGE. Dropped when the agent is not attached (it repeats the update then),
    /// or when the task has no update with this uuid on its way; a task that the master
    /// does not know does not stop it.
    pub(crate) fn acknowledge(
        &mut self,
        framework_id: &FrameworkId,
        agent_id: &AgentId,
        task_id: &TaskId,
        uuid: Bytes,
    ) {
        self.counters
            .add(Counter::MessagesStatusUpdateAcknowledgement);
        if let Some(lag) = self.frameworks.lag(framework_id) {
            lag.acknowledged(&uuid, self.now);
        }
        if !self.agents.is_attached(agent_id) {
            self.counters
                .add(Counter::InvalidStatusUpdateAcknowledgements);
            return;
        }
        if let Some(row) = self.state.task(framework_id, task_id) {
            if row.agent_id != *agent_id || *row.forwarded_uuid != *uuid {
                self.counters
                    .add(Counter::InvalidStatusUpdateAcknowledgements);
                return;
            }
            let ended = is_terminal(row.state)
                && row.forwarded_state.is_some_and(is_terminal)
                && !row.unreachable;
            self.log(Kind::AcknowledgeTask(log::AcknowledgeTask {
                framework_id: framework_id.as_str().to_owned(),
                task_id: task_id.as_str().to_owned(),
                uuid: uuid.clone(),
            }));
            if ended {
                self.complete_task(framework_id, task_id);
            }
        }
        self.counters
            .add(Counter::ValidStatusUpdateAcknowledgements);
        let next = self.next_in_turn(framework_id, agent_id, task_id, &uuid);
        let named = next.as_ref().map(|it| it.uuid.clone());
        let named = named.unwrap_or_default();
        self.acknowledge_at_agent(agent_id, framework_id, task_id, uuid, named);
        if let Some(next) = next {
            // Not before: what is forgotten here comes again.
            self.counters.add(Counter::MessagesStatusUpdate);
            self.told(agent_id, next);
        }
    }

    /// The update behind the one that was acknowledged, if it is here. The history of a task keeps one
    /// status of a run of equal states, and with it what tells that the one before was told: the agent sends
    /// those itself.
    fn next_in_turn(
        &mut self,
        framework_id: &FrameworkId,
        agent_id: &AgentId,
        task_id: &TaskId,
        after: &Bytes,
    ) -> Option<Told> {
        let next = self.early.take(agent_id, framework_id, task_id, after)?;
        let state = self.visible_state(framework_id, next.status.state());
        let row = self.state.task(framework_id, task_id)?;
        let is_other = row.last_status()?.state != state as i32;
        is_other.then_some(next)
    }

    fn acknowledge_at_agent(
        &mut self,
        agent_id: &AgentId,
        framework_id: &FrameworkId,
        task_id: &TaskId,
        uuid: Bytes,
        next: Bytes,
    ) {
        self.send_agent(
            agent_id,
            ToAgent::AcknowledgeUpdate(link::AcknowledgeUpdate {
                framework_id: framework_id.as_str().to_owned(),
                task_id: task_id.as_str().to_owned(),
                uuid,
                next,
            }),
        );
    }

    /// A custom or default executor ended: FAILURE with its status (section 2.4).
    pub(crate) fn executor_exited(&mut self, agent_id: &AgentId, exited: &link::ExecutorExited) {
        self.counters.add(Counter::MessagesExitedExecutor);
        let framework_id = FrameworkId::from(exited.framework_id.as_str());
        let executor_id = ExecutorId::from(exited.executor_id.as_str());
        let known = self.state.executor(&framework_id, agent_id, &executor_id);
        // Another one of that name may run by now.
        let named = &exited.container_id;
        if !known.is_some_and(|it| named.is_empty() || it.container_id == *named) {
            return;
        }
        self.remove_executor(&framework_id, agent_id, &executor_id);
        self.event(
            &framework_id,
            Event::Failure {
                agent_id: Some(agent_id.clone()),
                executor_id: Some(executor_id),
                status: Some(exited.status),
            },
        );
    }

    /// Bytes from an executor: best effort, never logged.
    pub(crate) fn executor_message(&mut self, agent_id: &AgentId, message: link::ExecutorMessage) {
        self.counters.add(Counter::MessagesExecutorToFramework);
        let framework_id = FrameworkId::from(message.framework_id.as_str());
        if !self.frameworks.is_connected(&framework_id) {
            self.counters
                .add(Counter::InvalidExecutorToFrameworkMessages);
            return;
        }
        self.counters.add(Counter::ValidExecutorToFrameworkMessages);
        self.event(
            &framework_id,
            Event::Message {
                agent_id: agent_id.clone(),
                executor_id: ExecutorId::from(message.executor_id),
                data: message.data,
            },
        );
    }

    /// MESSAGE: bytes to an executor, through its agent; best effort.
    pub(crate) fn scheduler_message(
        &mut self,
        framework_id: &FrameworkId,
        agent_id: &AgentId,
        executor_id: &ExecutorId,
        data: Bytes,
    ) {
        self.counters.add(Counter::MessagesFrameworkToExecutor);
        let sent = self.send_agent(
            agent_id,
            ToAgent::SchedulerMessage(link::SchedulerMessage {
                framework_id: framework_id.as_str().to_owned(),
                executor_id: executor_id.as_str().to_owned(),
                data,
            }),
        );
        self.counters.add(if sent {
            Counter::ValidFrameworkToExecutorMessages
        } else {
            Counter::InvalidFrameworkToExecutorMessages
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tepui_model::probes::ProbeStatus;

    #[test]
    fn what_probes_say_has_a_bound() {
        let probes = |count: usize, bytes: usize| {
            let probe = ProbeStatus {
                message: Some("x".repeat(bytes)),
                ..Default::default()
            };
            let mut status = wire::TaskStatus {
                probe_statuses: vec![probe; count],
                ..Default::default()
            };
            shorten(&mut status);
            status.probe_statuses.len()
        };
        assert_eq!(probes(64, 6000), 64);
        assert_eq!(probes(64, 10_000), 0);
        assert_eq!(probes(1, 1 << 20), 0);
    }
}
