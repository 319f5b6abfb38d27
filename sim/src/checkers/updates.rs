//! Status update invariants: each update is acknowledged once and in order, comes from an agent's
//! checkpoint, and agrees with what happened and with earlier updates.

use super::{launch_once::LaunchOnceChecker, tasks::TaskTracker};
use crate::trace::bytes_hash;
use bytes::Bytes;
use prost::Message as _;
use std::collections::{BTreeMap, BTreeSet};
use tepui_model::wire::{self, TaskState, task_status::Reason};
use tepui_protocol::link::{self, record::Kind};

#[derive(Debug)]
struct CheckpointedUpdate {
    task: String,
    state: TaskState,
    // The position in the task's update stream on this agent.
    position: usize,
    hash: u64,
    // Whether the update is older than the task's return, so the master may have acknowledged it.
    precedes_return: bool,
}

#[derive(Debug, Default)]
struct UpdateStream {
    is_past_starting: bool,
    appended: usize,
    popped: usize,
    order: Vec<Bytes>,
}

#[derive(Debug, Default)]
struct ReceivedStates {
    // A terminal state that the agent itself reported.
    terminal_state: Option<TaskState>,
    latest_state: Option<TaskState>,
    // Whether the master has reported the task as ended or unknown, and not as alive since.
    is_reported_absent: bool,
}

/// Checks the status updates that frameworks receive.
#[derive(Debug, Default)]
pub struct StatusUpdateChecker {
    checkpointed: BTreeMap<Bytes, CheckpointedUpdate>,
    streams: BTreeMap<(usize, String), UpdateStream>,
    // UUIDs of the updates that frameworks have read.
    received_uuids: BTreeSet<Bytes>,
    // UUIDs of the updates that frameworks have acknowledged.
    acknowledged: BTreeSet<Bytes>,
    received_states: BTreeMap<String, ReceivedStates>,
    // An agent dropped an unacknowledged update; reported by the next periodic check.
    deferred_violation: Option<String>,
    received_count: u64,
    state_counts: BTreeMap<&'static str, u64>,
}

/// Prefix of the nonexistent task ids in invalid calls.
pub const UNKNOWN_TASK_PREFIX: &str = "no task";

/// Returns whether a task in this state will never run again.
pub fn is_terminal(state: TaskState) -> bool {
    matches!(
        state,
        TaskState::TaskFinished
            | TaskState::TaskFailed
            | TaskState::TaskKilled
            | TaskState::TaskError
            | TaskState::TaskLost
            | TaskState::TaskDropped
            | TaskState::TaskGone
            | TaskState::TaskGoneByOperator
    )
}

/// Maps a state to the one that a framework without PARTITION_AWARE sees.
fn without_partition_awareness(state: TaskState) -> TaskState {
    match state {
        TaskState::TaskDropped
        | TaskState::TaskUnreachable
        | TaskState::TaskGone
        | TaskState::TaskGoneByOperator
        | TaskState::TaskUnknown => TaskState::TaskLost,
        it => it,
    }
}

impl StatusUpdateChecker {
    /// Tracks the updates in an agent's durable checkpoint record.
    pub fn on_agent_record(&mut self, agent: usize, record: &link::Record) {
        match &record.kind {
            Some(Kind::Task(it)) => {
                let key = (agent, it.task_id.clone());
                self.streams.insert(key, UpdateStream::default());
            }
            Some(Kind::AppendUpdate(it)) => {
                let status =
                    wire::TaskStatus::decode(it.status_payload.clone()).unwrap_or_default();
                let stream = self.streams.entry((agent, it.task_id.clone())).or_default();
                let uuid = status.uuid.clone().unwrap_or_default();
                stream.order.push(uuid.clone());
                // TASK_STARTING is sent before it is known whether the container will start.
                stream.is_past_starting |= status.state() != TaskState::TaskStarting;
                let update = CheckpointedUpdate {
                    task: it.task_id.clone(),
                    state: status.state(),
                    position: stream.appended,
                    hash: bytes_hash(&it.status_payload),
                    precedes_return: false,
                };
                stream.appended += 1;
                self.checkpointed.insert(uuid, update);
            }
            Some(Kind::PopUpdate(it)) => {
                let stream = self.streams.entry((agent, it.task_id.clone())).or_default();
                let uuid = stream.order.get(stream.popped).cloned().unwrap_or_default();
                stream.popped += 1;
                if !self.is_settled(&uuid) {
                    let task = &it.task_id;
                    let framework = &it.framework_id;
                    self.deferred_violation.get_or_insert(format!(
                        "agent {agent} dropped an update for task {task} that framework \
                         {framework} did not acknowledge"
                    ));
                }
            }
            _ => {}
        }
    }

    /// Reports a violation noticed since the last call. Removed frameworks are exempt, since they
    /// never acknowledge.
    pub fn check_deferred(&mut self, tasks: &TaskTracker) -> Result<(), String> {
        match self.deferred_violation.take() {
            Some(text) => {
                let is_removed = tasks.iter().any(|it| {
                    tasks.is_framework_removed(&it.framework_id) && text.contains(&it.framework_id)
                });
                if is_removed { Ok(()) } else { Err(text) }
            }
            None => Ok(()),
        }
    }

    /// Records a task's state in the log. A lost task counts as reported, even to a slow reader.
    pub fn on_state_committed(&mut self, task: &str, state: i32) {
        if state == TaskState::TaskLost as i32 {
            let received = self.received_states.entry(task.to_owned()).or_default();
            received.is_reported_absent = true;
        }
    }

    /// Forgets terminal states, since restored masters may report the task states in the backup.
    pub fn on_backup_restored(&mut self) {
        for it in self.received_states.values_mut() {
            it.terminal_state = None;
        }
    }

    /// Returns whether the agent has checkpointed a state other than TASK_STARTING for the task.
    pub fn is_past_starting(&self, agent: usize, task: &str) -> bool {
        let stream = self.streams.get(&(agent, task.to_owned()));
        stream.is_some_and(|it| it.is_past_starting)
    }

    /// Checks an acknowledgement that a framework sends.
    ///
    /// # Errors
    /// The framework never read the update.
    pub fn check_acknowledgement(&mut self, uuid: &Bytes) -> Result<(), String> {
        self.acknowledged.insert(uuid.clone());
        if self.received_uuids.contains(uuid) {
            Ok(())
        } else {
            Err("a framework acknowledged an update that it never read".to_owned())
        }
    }

    /// Checks a status update that a framework receives.
    pub fn check_received(
        &mut self,
        now: u64,
        framework: usize,
        status: &wire::TaskStatus,
        tasks: &TaskTracker,
        launches: &LaunchOnceChecker,
    ) -> Result<(), String> {
        self.received_count += 1;
        self.received_uuids.extend(status.uuid.clone());
        let task = &status.task_id.value;
        let Ok(state) = TaskState::try_from(status.state) else {
            return Err(format!("task {task} has invalid state {}", status.state));
        };
        let is_absent = is_terminal(state) || state == TaskState::TaskUnknown;
        // A scheduler also reconciles tasks that were never requested: launches that it could not
        // send, and the placeholder IDs with which it asks about an agent.
        let is_denied = status.reason() == Reason::Reconciliation
            && (is_absent || state == TaskState::TaskUnreachable)
            && tasks.get(task).is_none();
        if task.starts_with(UNKNOWN_TASK_PREFIX) && is_absent || is_denied {
            // The expected reply to a call about a nonexistent task.
            return Ok(());
        }
        let Some(request) = tasks.get(task) else {
            return Err(format!(
                "framework {framework} received an update for task {task}, which was never \
                 requested"
            ));
        };
        if request.plan.framework != framework {
            return Err(format!(
                "framework {framework} received an update for task {task} of another framework"
            ));
        }
        // Restored masters may answer from the backup about a task that is older than the restore.
        let is_from_backup = request.may_be_forgotten && status.reason() == Reason::Reconciliation;
        if request.is_duplicated && state == TaskState::TaskError {
            // The error refers to the duplicate.
            return Ok(());
        }
        if let Some(uuid) = status.uuid.clone().filter(|it| !it.is_empty()) {
            self.check_agent_update(task, state, &uuid)?;
        }
        if tasks.is_framework_removed(&request.framework_id)
            && (is_terminal(state) || state == TaskState::TaskUnknown)
        {
            // To the masters, the task belonged to a framework that has been removed.
            return Ok(());
        }
        let execution = launches.get(task);
        let reason = status.reason.and_then(|it| Reason::try_from(it).ok());
        let violation = |detail: &str| {
            Err(format!(
                "task {task} was reported as {} ({reason:?}), {detail}; execution: {execution:?}",
                state.as_str_name()
            ))
        };
        let is_running =
            execution.is_some_and(|it| it.ended.is_none() && !launches.may_be_abandoned(it));
        match state {
            // Unlike TASK_RUNNING, TASK_STARTING may precede the start of the container.
            TaskState::TaskRunning if execution.is_none() => {
                return violation("but it never ran");
            }
            TaskState::TaskFinished
                if execution
                    .and_then(|it| it.ended)
                    .is_none_or(|(success, _)| !success) =>
            {
                return violation("but it did not succeed");
            }
            TaskState::TaskFailed if is_running => return violation("but it is still running"),
            TaskState::TaskKilled | TaskState::TaskKilling if !tasks.may_be_killed(request) => {
                return violation("but no kill was requested");
            }
            TaskState::TaskLost
            | TaskState::TaskGone
            | TaskState::TaskDropped
            | TaskState::TaskUnreachable
            | TaskState::TaskGoneByOperator
                if is_running
                    && !is_from_backup
                    && !tasks.may_be_lost(now, request.plan.agent, request.requested_at) =>
            {
                return violation("but it is running and its agent was always reachable");
            }
            _ => {}
        }
        let forgotten = matches!(
            state,
            TaskState::TaskUnknown | TaskState::TaskGone | TaskState::TaskLost
        ) && reason == Some(Reason::Reconciliation)
            && request.launch_committed
            && !self.checkpointed.iter().any(|(uuid, it)| {
                // The reported state is the task's terminal state, or the framework has
                // acknowledged a different one.
                let is_same_state =
                    it.state == state || without_partition_awareness(it.state) == state;
                let is_over = is_same_state || self.acknowledged.contains(uuid);
                it.task == *task && is_terminal(it.state) && is_over
            })
            && self
                .received_states
                .get(task)
                .is_none_or(|it| it.terminal_state.is_none())
            && !tasks.may_be_lost(now, request.plan.agent, request.requested_at);
        if forgotten {
            return violation("but its launch was committed and no terminal update was delivered");
        }
        *self.state_counts.entry(state.as_str_name()).or_default() += 1;
        let received = self.received_states.entry(task.clone()).or_default();
        if let Some(ended) = received.terminal_state
            && !is_from_backup
            && !is_terminal(state)
            && !matches!(state, TaskState::TaskUnknown | TaskState::TaskUnreachable)
        {
            return violation(&format!("but it was already {}", ended.as_str_name()));
        }
        let from_agent = status.uuid.as_ref().is_some_and(|it| !it.is_empty());
        if is_terminal(state) && from_agent {
            received.terminal_state = Some(state);
        }
        received.is_reported_absent |= is_absent && !from_agent;
        if !is_absent && state != TaskState::TaskUnreachable && received.is_reported_absent {
            received.is_reported_absent = false;
            let updates = self.checkpointed.values_mut().filter(|it| it.task == *task);
            updates.for_each(|it| it.precedes_return = true);
        }
        received.latest_state = Some(state);
        Ok(())
    }

    /// Returns whether an agent may go on to the update after this one. The master itself
    /// acknowledges a non-terminal update of a task that it has reported as absent, until it returns.
    fn is_settled(&self, uuid: &Bytes) -> bool {
        let is_outdated = |update: &CheckpointedUpdate| {
            let received = self.received_states.get(&update.task);
            !is_terminal(update.state)
                && (update.precedes_return || received.is_some_and(|it| it.is_reported_absent))
        };
        self.acknowledged.contains(uuid) || self.checkpointed.get(uuid).is_some_and(is_outdated)
    }

    fn check_agent_update(
        &mut self,
        task: &str,
        state: TaskState,
        uuid: &Bytes,
    ) -> Result<(), String> {
        let Some(update) = self.checkpointed.get(uuid) else {
            return Err(format!(
                "an update for task {task} ({}) was not checkpointed by any agent",
                state.as_str_name()
            ));
        };
        if update.task != task
            || (update.state != state && without_partition_awareness(update.state) != state)
        {
            return Err(format!(
                "an update for task {task} arrived as {} but was sent as {} for task {}",
                state.as_str_name(),
                update.state.as_str_name(),
                update.task
            ));
        }
        let _ = update.hash;
        // An agent sends the next update only after the previous one is acknowledged.
        let skipped = self
            .streams
            .iter()
            .filter(|((_, task_id), _)| task_id == task)
            .flat_map(|(_, stream)| stream.order.iter().take(update.position))
            .any(|before| !self.is_settled(before));
        if skipped {
            return Err(format!(
                "update {} of task {task} ({}) was delivered before an earlier one was \
                 acknowledged",
                update.position,
                state.as_str_name()
            ));
        }
        Ok(())
    }

    /// Returns the last state that the framework received for a task.
    pub fn latest_state(&self, task: &str) -> Option<TaskState> {
        self.received_states.get(task)?.latest_state
    }

    /// Returns how many updates with this state frameworks have received.
    pub fn count(&self, state: TaskState) -> u64 {
        self.state_counts
            .get(state.as_str_name())
            .copied()
            .unwrap_or(0)
    }

    /// Returns the number of updates that frameworks have received.
    pub fn len(&self) -> u64 {
        self.received_count
    }

    /// Returns whether no update was received.
    pub fn is_empty(&self) -> bool {
        self.received_count == 0
    }
}
