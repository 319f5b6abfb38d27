//! Status updates: logs an agent's update and forwards it to the framework, then relays the
//! framework's acknowledgement back to the agent.

use bytes::Bytes;
use prost::Message as _;
use tepui_model::event::Event;
use tepui_model::id::{AgentId, ExecutorId, FrameworkId, TaskId};
use tepui_model::truncate;
use tepui_model::wire::{self, TaskState};
use tepui_protocol::link::master_message::Kind as ToAgent;
use tepui_protocol::log::operation::Kind;
use tepui_protocol::{link, log};
use tepui_state::TaskRecord;

use crate::counters::Counter;
use crate::machine::Machine;
use crate::tasks::statuses::is_terminal;

/// Maximum size of each of an update's container status, check status, limitation and labels. A
/// larger field is dropped.
const MAX_STATUS_FIELD_BYTES: usize = 64 << 10;
/// Maximum total size of an update's probe statuses: enough for 64 probes, each with a 4 KB
/// response, a name and a message.
const MAX_PROBE_STATUS_BYTES: usize = 512 << 10;
/// Maximum number of state changes accepted for a task before its terminal state, since the task's
/// record keeps each one. Tepui agents report fewer.
const MAX_STATE_CHANGES: usize = 32;

/// A decoded status update from an agent.
#[derive(Debug)]
pub(crate) struct ParsedUpdate {
    pub(crate) framework_id: FrameworkId,
    pub(crate) task_id: TaskId,
    pub(crate) uuid: Bytes,
    pub(crate) status: Box<wire::TaskStatus>,
    /// The latest task state known to the agent.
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

    /// Returns the approximate size in bytes.
    pub(crate) fn approximate_size(&self) -> usize {
        self.status.encoded_len()
    }
}

/// Truncates or drops oversized fields. Tepui agents already do this, but the master enforces it
/// because statuses are kept in the log and elsewhere.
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

/// Returns whether the framework has acknowledged the update with this UUID and has been sent a
/// later one.
fn is_superseded(record: &TaskRecord, uuid: &[u8]) -> bool {
    let statuses = record.agent_statuses();
    let newest = statuses.skip_while(|it| it.uuid != uuid).last();
    !record.unreachable && newest.is_some_and(|it| it.uuid != uuid)
}

/// Returns whether this state would exceed [`MAX_STATE_CHANGES`]. The first terminal state is
/// always accepted.
fn exceeds_state_change_limit(record: &TaskRecord, state: i32) -> bool {
    let (mut changes, mut last) = (0, None);
    for status in record.agent_statuses() {
        changes += usize::from(last.replace(status.state) != Some(status.state));
    }
    let is_first_terminal = is_terminal(state) && !last.is_some_and(is_terminal);
    changes >= MAX_STATE_CHANGES && last != Some(state) && !is_first_terminal
}

impl Machine {
    /// Handles a status update from an agent. The agent retries it until it is acknowledged.
    pub(crate) fn handle_status_update(&mut self, agent_id: &AgentId, update: link::TaskUpdate) {
        self.counters.increment(Counter::MessagesStatusUpdate);
        match ParsedUpdate::parse(update) {
            Some(parsed) => self.process_update(agent_id, parsed),
            None => self.counters.increment(Counter::InvalidStatusUpdates),
        }
    }

    /// Buffers an update that cannot be forwarded until the framework acknowledges the previous
    /// one.
    pub(crate) fn buffer_early_update(&mut self, agent_id: &AgentId, next: link::NextUpdate) {
        // Dropping it is safe: the agent sends it again as a regular update.
        let Some(parsed) = next.update.and_then(ParsedUpdate::parse) else {
            return;
        };
        let record = self.state.task(&parsed.framework_id, &parsed.task_id);
        if let Some(record) = record.filter(|it| it.agent_id == *agent_id) {
            self.update_buffer
                .push(agent_id, next.after, parsed, &record.forwarded_uuid);
        }
    }

    /// Logs an update and forwards it to the framework. A duplicate is forwarded but not logged
    /// again.
    fn process_update(&mut self, agent_id: &AgentId, update: ParsedUpdate) {
        let ParsedUpdate {
            framework_id,
            task_id,
            uuid,
            mut status,
            latest,
        } = update;
        if !self.is_framework_live(&framework_id) {
            // The framework can never acknowledge it, so the master does, which lets the agent
            // discard it.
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
            // The update belongs to an older task with the same ID, or the agent is misbehaving.
            self.counters.increment(Counter::InvalidStatusUpdates);
            self.send_ack_to_agent(agent_id, &framework_id, &task_id, uuid, Bytes::new());
            return;
        }
        self.counters.increment(Counter::ValidStatusUpdates);
        // For a task without a record, only a terminal update is forwarded.
        let is_non_terminal = !is_terminal(reported_state);
        if record.map_or(is_non_terminal, |record| is_superseded(record, &uuid)) {
            // The framework has acknowledged this update and received a later one, but the agent
            // missed the acknowledgement.
            self.send_ack_to_agent(agent_id, &framework_id, &task_id, uuid, Bytes::new());
            return;
        }
        status.agent_id = Some(agent_id.to_wire());
        self.mark_if_preempted(&framework_id, &task_id, &mut status);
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

    /// Handles ACKNOWLEDGE.
    ///
    /// The call is dropped if the agent is not attached (it will retry the update), or if the
    /// task's outstanding update has a different UUID. An acknowledgement for an unknown task is
    /// still relayed to the agent.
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
            // Count a buffered update only now: one that is dropped from the buffer is sent, and
            // counted, again.
            self.counters.increment(Counter::MessagesStatusUpdate);
            self.process_update(agent_id, next);
        }
    }

    /// Takes the buffered update that follows the acknowledged one, if there is one and it changes
    /// the task's state.
    ///
    /// Updates that repeat the state are left for the agent to send. The task's history keeps only
    /// one status per run of equal states, so forwarding one here would erase the evidence that the
    /// previous update was delivered.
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

    /// Handles the exit of a custom or default executor: sends the framework a FAILURE event with
    /// the exit status.
    pub(crate) fn handle_executor_exited(
        &mut self,
        agent_id: &AgentId,
        exited: &link::ExecutorExited,
    ) {
        self.counters.increment(Counter::MessagesExitedExecutor);
        let framework_id = FrameworkId::from(exited.framework_id.as_str());
        let executor_id = ExecutorId::from(exited.executor_id.as_str());
        let known = self.state.executor(&framework_id, agent_id, &executor_id);
        // Another executor with the same ID may be running by now.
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

    /// Forwards an executor's message to its framework. Best effort; never logged.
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

    /// Handles MESSAGE: forwards the data to an executor through its agent. Best effort.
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
