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
use tepui_state::TaskRecord;

use crate::counters::Counter;
use crate::machine::Machine;
use crate::statuses::is_terminal;

/// Bytes of what an update says of a container, and of its labels: more is left out.
const MAX_STATUS_FIELD_BYTES: usize = 64 << 10;
/// Bytes of what all its probes say: 64 of them with 4 KB of an answer, a name and a message each.
const MAX_PROBE_STATUS_BYTES: usize = 512 << 10;
/// Changes of a task's state that its agent may tell before the end: the row keeps each. Agents of ours tell fewer.
const MAX_STATE_CHANGES: usize = 32;

/// What an agent says of a task, read.
#[derive(Debug)]
pub(crate) struct ParsedUpdate {
    pub(crate) framework_id: FrameworkId,
    pub(crate) task_id: TaskId,
    pub(crate) uuid: Bytes,
    pub(crate) status: Box<wire::TaskStatus>,
    /// The newest state that the agent knows.
    pub(crate) latest: Option<TaskState>,
}

impl ParsedUpdate {
    fn parse(update: link::TaskUpdate) -> Option<ParsedUpdate> {
        let mut status = wire::TaskStatus::decode(update.status_payload).ok()?;
        truncate_status(&mut status);
        let uuid = status.uuid.clone().unwrap_or_default();
        if uuid.len() != 16 || TaskState::try_from(status.state).is_err() {
            return None;
        }
        Some(ParsedUpdate {
            framework_id: FrameworkId::from(update.framework_id),
            task_id: TaskId::from(status.task_id.value.as_str()),
            uuid,
            status: Box::new(status),
            latest: TaskState::try_from(update.latest_state).ok(),
        })
    }

    /// What it takes, about.
    pub(crate) fn approximate_size(&self) -> usize {
        self.status.encoded_len()
    }
}

/// Agents of ours cut these texts themselves; here that is seen to, since the log and others keep them.
fn truncate_status(status: &mut wire::TaskStatus) {
    if let Some(message) = &mut status.message
        && message.len() > truncate::MAX_MESSAGE
    {
        *message = truncate::truncate_str(message, truncate::MAX_MESSAGE).into_owned();
    }
    let is_too_large = |it: usize| it > MAX_STATUS_FIELD_BYTES;
    let container = status.container_status.as_ref();
    if container.is_some_and(|it| is_too_large(it.encoded_len())) {
        status.container_status = None;
    }
    let check = status.check_status.as_ref();
    if check.is_some_and(|it| is_too_large(it.encoded_len())) {
        status.check_status = None;
    }
    let limitation = status.limitation.as_ref();
    if limitation.is_some_and(|it| is_too_large(it.encoded_len())) {
        status.limitation = None;
    }
    let labels = status.labels.as_ref();
    if labels.is_some_and(|it| is_too_large(it.encoded_len())) {
        status.labels = None;
    }
    let probes = status
        .probe_statuses
        .iter()
        .map(prost::Message::encoded_len);
    if probes.sum::<usize>() > MAX_PROBE_STATUS_BYTES {
        status.probe_statuses.clear();
    }
}

/// Whether the framework has acknowledged the update with this uuid, and heard of a later one.
fn is_superseded(record: &TaskRecord, uuid: &[u8]) -> bool {
    let statuses = record.agent_statuses();
    let newest = statuses.skip_while(|it| it.uuid != uuid).last();
    !record.unreachable && newest.is_some_and(|it| it.uuid != uuid)
}

/// Whether this state would be a change too many. That a task has ended is always heard, once.
fn exceeds_state_change_limit(record: &TaskRecord, state: i32) -> bool {
    let (mut changes, mut last) = (0, None);
    for status in record.agent_statuses() {
        changes += usize::from(last.replace(status.state) != Some(status.state));
    }
    let is_first_terminal = is_terminal(state) && !last.is_some_and(is_terminal);
    changes >= MAX_STATE_CHANGES && last != Some(state) && !is_first_terminal
}

impl Machine {
    /// An update from an agent's stream. It is sent again until acknowledged.
    pub(crate) fn handle_status_update(&mut self, agent_id: &AgentId, update: link::TaskUpdate) {
        self.counters.increment(Counter::MessagesStatusUpdate);
        match ParsedUpdate::parse(update) {
            Some(parsed) => self.process_update(agent_id, parsed),
            None => self.counters.increment(Counter::InvalidStatusUpdates),
        }
    }

    /// An update whose turn has not come: the framework still has to acknowledge the one before.
    pub(crate) fn buffer_early_update(&mut self, agent_id: &AgentId, next: link::NextUpdate) {
        // What is not kept here comes again as an update of its own.
        let Some(parsed) = next.update.and_then(ParsedUpdate::parse) else {
            return;
        };
        let record = self.state.task(&parsed.framework_id, &parsed.task_id);
        if let Some(record) = record.filter(|it| it.agent_id == *agent_id) {
            self.update_buffer
                .push(agent_id, next.after, parsed, &record.forwarded_uuid);
        }
    }

    /// A repetition is forwarded without another fact in the log.
    fn process_update(&mut self, agent_id: &AgentId, update: ParsedUpdate) {
        let ParsedUpdate {
            framework_id,
            task_id,
            uuid,
            mut status,
            latest,
        } = update;
        if !self.is_framework_live(&framework_id) {
            // It can never acknowledge: the master does, so that the agent may forget.
            self.counters.increment(Counter::InvalidStatusUpdates);
            self.send_ack_to_agent(agent_id, &framework_id, &task_id, uuid, Bytes::new());
            return;
        }
        let record = self.state.task(&framework_id, &task_id);
        let reported_state = status.state;
        if let Ok(state) = TaskState::try_from(reported_state) {
            status.state = self.visible_state(&framework_id, state) as i32;
        }
        if record.is_some_and(|it| {
            it.agent_id != *agent_id || exceeds_state_change_limit(it, status.state)
        }) {
            // Of an older task with this id, or a lie.
            self.counters.increment(Counter::InvalidStatusUpdates);
            self.send_ack_to_agent(agent_id, &framework_id, &task_id, uuid, Bytes::new());
            return;
        }
        self.counters.increment(Counter::ValidStatusUpdates);
        // Of a task that is no more its end alone is worth a word.
        let is_non_terminal = !is_terminal(reported_state);
        if record.map_or(is_non_terminal, |record| is_superseded(record, &uuid)) {
            // The framework has acknowledged it and heard of what came then; the agent has not heard that.
            self.send_ack_to_agent(agent_id, &framework_id, &task_id, uuid, Bytes::new());
            return;
        }
        status.agent_id = Some(agent_id.to_wire());
        let latest = latest.map(|state| self.visible_state(&framework_id, state) as i32);
        if let Some(record) = self.state.task(&framework_id, &task_id) {
            let newest = latest.unwrap_or(status.state);
            let repeated = *record.forwarded_uuid == *uuid
                && (record.state == newest || is_terminal(record.state))
                && !record.unreachable;
            if !repeated {
                self.update_task(&framework_id, &task_id, &status, latest, false);
            }
        }
        if let Some(ack_latency) = self.frameworks.ack_latency_mut(&framework_id) {
            ack_latency.record_sent(&uuid, self.now);
        }
        self.send_event(&framework_id, Event::Update(status));
        self.acknowledge_if_detached(&framework_id, agent_id, &task_id, uuid);
    }

    /// ACKNOWLEDGE. Dropped when the agent is not attached (it repeats the update then),
    /// or when the task has no update with this uuid on its way; a task that the master
    /// does not know does not stop it.
    pub(crate) fn handle_acknowledgement(
        &mut self,
        framework_id: &FrameworkId,
        agent_id: &AgentId,
        task_id: &TaskId,
        uuid: Bytes,
    ) {
        self.counters
            .increment(Counter::MessagesStatusUpdateAcknowledgement);
        if let Some(ack_latency) = self.frameworks.ack_latency_mut(framework_id) {
            ack_latency.record_acknowledged(&uuid, self.now);
        }
        if !self.agents.is_connected(agent_id) {
            self.counters
                .increment(Counter::InvalidStatusUpdateAcknowledgements);
            return;
        }
        if let Some(record) = self.state.task(framework_id, task_id) {
            if record.agent_id != *agent_id || *record.forwarded_uuid != *uuid {
                self.counters
                    .increment(Counter::InvalidStatusUpdateAcknowledgements);
                return;
            }
            let ended = is_terminal(record.state)
                && record.forwarded_state.is_some_and(is_terminal)
                && !record.unreachable;
            self.log_operation(Kind::AcknowledgeTask(log::AcknowledgeTask {
                framework_id: framework_id.as_str().to_owned(),
                task_id: task_id.as_str().to_owned(),
                uuid: uuid.clone(),
            }));
            if ended {
                self.complete_task(framework_id, task_id);
            }
        }
        self.counters
            .increment(Counter::ValidStatusUpdateAcknowledgements);
        let next = self.take_buffered_update(framework_id, agent_id, task_id, &uuid);
        let next_uuid = next.as_ref().map(|it| it.uuid.clone());
        let next_uuid = next_uuid.unwrap_or_default();
        self.send_ack_to_agent(agent_id, framework_id, task_id, uuid, next_uuid);
        if let Some(next) = next {
            // Not before: what is forgotten here comes again.
            self.counters.increment(Counter::MessagesStatusUpdate);
            self.process_update(agent_id, next);
        }
    }

    /// The update behind the one that was acknowledged, if it is here. The history of a task keeps one
    /// status of a run of equal states, and with it what tells that the one before was told: the agent sends
    /// those itself.
    fn take_buffered_update(
        &mut self,
        framework_id: &FrameworkId,
        agent_id: &AgentId,
        task_id: &TaskId,
        after: &Bytes,
    ) -> Option<ParsedUpdate> {
        let next = self
            .update_buffer
            .pop_next(agent_id, framework_id, task_id, after)?;
        let state = self.visible_state(framework_id, next.status.state());
        let record = self.state.task(framework_id, task_id)?;
        let changes_state = record.last_status()?.state != state as i32;
        changes_state.then_some(next)
    }

    fn send_ack_to_agent(
        &mut self,
        agent_id: &AgentId,
        framework_id: &FrameworkId,
        task_id: &TaskId,
        uuid: Bytes,
        next: Bytes,
    ) {
        self.send_to_agent(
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
    pub(crate) fn handle_executor_exited(
        &mut self,
        agent_id: &AgentId,
        exited: &link::ExecutorExited,
    ) {
        self.counters.increment(Counter::MessagesExitedExecutor);
        let framework_id = FrameworkId::from(exited.framework_id.as_str());
        let executor_id = ExecutorId::from(exited.executor_id.as_str());
        let known = self.state.executor(&framework_id, agent_id, &executor_id);
        // Another one of that name may run by now.
        let container_id = &exited.container_id;
        if !known.is_some_and(|it| container_id.is_empty() || it.container_id == *container_id) {
            return;
        }
        self.remove_executor(&framework_id, agent_id, &executor_id);
        self.send_event(
            &framework_id,
            Event::Failure {
                agent_id: Some(agent_id.clone()),
                executor_id: Some(executor_id),
                status: Some(exited.status),
            },
        );
    }

    /// Bytes from an executor: best effort, never logged.
    pub(crate) fn forward_executor_message(
        &mut self,
        agent_id: &AgentId,
        message: link::ExecutorMessage,
    ) {
        self.counters
            .increment(Counter::MessagesExecutorToFramework);
        let framework_id = FrameworkId::from(message.framework_id.as_str());
        if !self.frameworks.is_connected(&framework_id) {
            self.counters
                .increment(Counter::InvalidExecutorToFrameworkMessages);
            return;
        }
        self.counters
            .increment(Counter::ValidExecutorToFrameworkMessages);
        self.send_event(
            &framework_id,
            Event::Message {
                agent_id: agent_id.clone(),
                executor_id: ExecutorId::from(message.executor_id),
                data: message.data,
            },
        );
    }

    /// MESSAGE: bytes to an executor, through its agent; best effort.
    pub(crate) fn forward_scheduler_message(
        &mut self,
        framework_id: &FrameworkId,
        agent_id: &AgentId,
        executor_id: &ExecutorId,
        data: Bytes,
    ) {
        self.counters
            .increment(Counter::MessagesFrameworkToExecutor);
        let sent = self.send_to_agent(
            agent_id,
            ToAgent::SchedulerMessage(link::SchedulerMessage {
                framework_id: framework_id.as_str().to_owned(),
                executor_id: executor_id.as_str().to_owned(),
                data,
            }),
        );
        self.counters.increment(if sent {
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
    fn oversized_probe_statuses_are_dropped() {
        let probes = |count: usize, bytes: usize| {
            let probe = ProbeStatus {
                message: Some("x".repeat(bytes)),
                ..Default::default()
            };
            let mut status = wire::TaskStatus {
                probe_statuses: vec![probe; count],
                ..Default::default()
            };
            truncate_status(&mut status);
            status.probe_statuses.len()
        };
        assert_eq!(probes(64, 6000), 64);
        assert_eq!(probes(64, 10_000), 0);
        assert_eq!(probes(1, 1 << 20), 0);
    }
}
