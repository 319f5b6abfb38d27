//! Records what the frameworks observed, and checks the task invariants against it.

use anyhow::{Result, bail};
use parking_lot::{Mutex, MutexGuard};
use std::{
    collections::BTreeMap,
    path::Path,
    time::{Duration, Instant},
};
use tepui_scheduler_api::{task::is_terminal, v1};
use v1::task_status::Reason;

/// The expected outcome of a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExpectedOutcome {
    /// The task exits on its own with this status.
    Exit(u8),
    /// The framework kills the task.
    Killed,
}

/// The expected outcome and observed updates of one task.
#[derive(Debug)]
struct TaskHistory {
    expected: ExpectedOutcome,
    /// Status updates in order of arrival, without duplicates.
    updates: Vec<ObservedUpdate>,
}

#[derive(Debug, Clone, PartialEq)]
struct ObservedUpdate {
    state: v1::TaskState,
    /// `None` for reconciliation replies.
    uuid: Option<Vec<u8>>,
    reason: Option<Reason>,
    message: String,
}

#[derive(Debug, Default)]
struct WorkloadHistoryState {
    tasks: BTreeMap<String, TaskHistory>,
    unexpected: Vec<String>,
    offer_times: Vec<Instant>,
}

/// The history shared by all frameworks of a run.
#[derive(Debug, Default)]
pub struct WorkloadHistory {
    inner: Mutex<WorkloadHistoryState>,
    offered: tokio::sync::Notify,
}

impl WorkloadHistory {
    /// Creates an empty history.
    pub fn new() -> WorkloadHistory {
        WorkloadHistory::default()
    }

    fn lock(&self) -> MutexGuard<'_, WorkloadHistoryState> {
        self.inner.lock()
    }

    /// Records that a task is about to be launched.
    pub fn record_launch(&self, task: &str, expected: ExpectedOutcome) {
        let task_history = TaskHistory {
            expected,
            updates: Vec::new(),
        };
        let before = self.lock().tasks.insert(task.to_owned(), task_history);
        assert!(before.is_none(), "task ID {task} is already in use");
    }

    /// Records an event that is itself a violation.
    pub fn record_unexpected(&self, text: String) {
        self.lock().unexpected.push(text);
    }

    /// Records the arrival of an offer.
    pub fn record_offer(&self) {
        self.lock().offer_times.push(Instant::now());
        self.offered.notify_waiters();
    }

    /// Records a status update.
    pub fn record_update(&self, status: &v1::TaskStatus) {
        let mut inner = self.lock();
        let observed = ObservedUpdate {
            state: status.state(),
            uuid: status.uuid.as_ref().map(|it| it.to_vec()),
            reason: status.reason.map(|_| status.reason()),
            message: status.message.clone().unwrap_or_default(),
        };
        let Some(task_history) = inner.tasks.get_mut(&status.task_id.value) else {
            let text = format!(
                "status update for {}, which was never launched",
                status.task_id.value
            );
            inner.unexpected.push(text);
            return;
        };
        let is_duplicate = match observed.uuid {
            Some(_) => task_history
                .updates
                .iter()
                .any(|it| it.uuid == observed.uuid),
            None => task_history.updates.last() == Some(&observed),
        };
        if !is_duplicate {
            task_history.updates.push(observed);
        }
    }

    /// Waits for an offer later than `since`, and returns the longest gap between offers from then
    /// on.
    ///
    /// # Errors
    /// If no offer arrives within `timeout`.
    pub async fn wait_for_offer_after(
        &self,
        since: Instant,
        timeout: Duration,
    ) -> Result<Duration> {
        loop {
            let offered = self.offered.notified();
            if let Some(gap) = self.lock().longest_offer_gap(since) {
                return Ok(gap);
            }
            if tokio::time::timeout(timeout, offered).await.is_err() {
                bail!("no framework received an offer for {} s", timeout.as_secs());
            }
        }
    }

    /// Returns the number of tasks that have reached a terminal state.
    pub fn terminal_count(&self) -> usize {
        let inner = self.lock();
        let ended = |it: &&TaskHistory| it.updates.iter().any(|it| is_terminal(it.state));
        inner.tasks.values().filter(ended).count()
    }

    /// Returns the task counts by last observed state.
    pub fn final_states(&self) -> BTreeMap<String, u64> {
        let mut counts = BTreeMap::new();
        for task_history in self.lock().tasks.values() {
            let last_update = task_history.updates.last();
            let name = last_update.map_or("nothing", |it| it.state.as_str_name());
            *counts.entry(name.to_owned()).or_default() += 1;
        }
        counts
    }

    /// Returns the invariant violations, given how often each task was executed.
    pub fn check(&self, executions: &BTreeMap<String, u64>) -> Vec<String> {
        let inner = self.lock();
        let mut violations = inner.unexpected.clone();
        for (task, task_history) in &inner.tasks {
            let executions = executions.get(task).copied().unwrap_or_default();
            if let Some(violation) = task_history.find_violation(executions) {
                violations.push(format!(
                    "{task}: {violation}; {task_history:?}, {executions} executions"
                ));
            }
        }
        for task in executions.keys() {
            if !inner.tasks.contains_key(task) {
                violations.push(format!("{task} ran but was never launched"));
            }
        }
        violations
    }
}

impl WorkloadHistoryState {
    /// Returns the longest gap without an offer between `since` and the latest offer.
    fn longest_offer_gap(&self, since: Instant) -> Option<Duration> {
        let after = self.offer_times.partition_point(|it| *it <= since);
        let mut before = since;
        let mut longest = None;
        for offer in &self.offer_times[after..] {
            longest = longest.max(Some(*offer - before));
            before = *offer;
        }
        longest
    }
}

impl TaskHistory {
    fn find_violation(&self, executions: u64) -> Option<String> {
        use v1::TaskState::*;
        if executions > 1 {
            return Some("executed more than once".to_owned());
        }
        let Some(first) = self.updates.iter().position(|it| is_terminal(it.state)) else {
            // TASK_UNKNOWN is the only possible reply to a request that names no agent.
            if executions == 0
                && self
                    .updates
                    .last()
                    .is_some_and(|it| it.state == TaskUnknown)
            {
                return None;
            }
            return Some("never reached a terminal state".to_owned());
        };
        let end = &self.updates[first];
        // A launch that was lost in a master failover, or whose offer had expired, is reported as
        // lost at launch or on reconciliation, and must not have run. All other states come from
        // the agent and are authoritative.
        let never_ran = |state| matches!(state, TaskLost | TaskDropped | TaskGone);
        let is_consistent = |it: &ObservedUpdate| {
            // A KILL without an agent ID is answered with TASK_UNKNOWN, also if the task has just
            // terminated.
            let is_absent = never_ran(it.state) || it.state == TaskUnknown;
            let too_late = it.state == TaskUnknown && self.expected == ExpectedOutcome::Killed;
            it.state == end.state || is_absent && never_ran(end.state) || too_late
        };
        if let Some(other) = self.updates[first..].iter().find(|it| !is_consistent(it)) {
            return Some(format!(
                "{} was followed by {}",
                end.state.as_str_name(),
                other.state.as_str_name()
            ));
        }
        // Reconciliation replies carry their own message, so only updates with a UUID are searched.
        let has_message = |text: String| {
            let mut updates = self.updates.iter().filter(|it| it.uuid.is_some());
            updates.any(|it| it.message.contains(&text))
        };
        match (end.state, self.expected) {
            (TaskFinished, ExpectedOutcome::Exit(0)) if executions == 1 => None,
            (TaskFailed, ExpectedOutcome::Exit(code))
                if code != 0
                    && executions == 1
                    && has_message(format!("exited with status {code}")) =>
            {
                None
            }
            // A task killed before its first command has no recorded execution.
            (TaskKilled, ExpectedOutcome::Killed) => None,
            (state, _) if never_ran(state) && executions == 0 => None,
            (state, expected) => Some(format!(
                "{} where {expected:?} was expected",
                state.as_str_name()
            )),
        }
    }
}

/// Returns how often each task was executed. Every execution appends a line to the file named after
/// its task.
///
/// # Errors
/// If the directory cannot be read.
pub fn count_executions(dir: &Path) -> Result<BTreeMap<String, u64>> {
    let mut executions = BTreeMap::new();
    for entry in std::fs::read_dir(dir)? {
        let entry = entry?;
        let text = std::fs::read_to_string(entry.path())?;
        let name = entry.file_name().to_string_lossy().into_owned();
        executions.insert(name, text.lines().count() as u64);
    }
    Ok(executions)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(task: &str, state: v1::TaskState, uuid: Option<u8>) -> v1::TaskStatus {
        v1::TaskStatus {
            task_id: v1::TaskId { value: task.into() },
            state: state as i32,
            uuid: uuid.map(|it| vec![it; 16].into()),
            message: Some("Command exited with status 3".to_owned()),
            ..Default::default()
        }
    }

    fn violation_count(
        expected: ExpectedOutcome,
        states: &[(v1::TaskState, Option<u8>)],
        executions: u64,
    ) -> usize {
        let history = WorkloadHistory::new();
        history.record_launch("t", expected);
        for (state, uuid) in states {
            history.record_update(&status("t", *state, *uuid));
        }
        history
            .check(&BTreeMap::from([("t".to_owned(), executions)]))
            .len()
    }

    #[test]
    fn checker_detects_violations() {
        use v1::TaskState::*;
        let running = (TaskRunning, Some(1));
        let ended = (TaskFinished, Some(2));
        assert_eq!(
            violation_count(ExpectedOutcome::Exit(0), &[running, ended, ended], 1),
            0
        );
        assert_eq!(
            violation_count(ExpectedOutcome::Exit(3), &[(TaskFailed, Some(2))], 1),
            0
        );
        assert_eq!(
            violation_count(ExpectedOutcome::Exit(0), &[(TaskLost, None)], 0),
            0
        );
        assert_eq!(
            violation_count(ExpectedOutcome::Exit(0), &[(TaskUnknown, None)], 0),
            0
        );
        assert_eq!(
            violation_count(ExpectedOutcome::Exit(0), &[(TaskUnknown, None)], 1),
            1
        );
        // Violations, in order: ran twice, never terminated, finished without running, wrong exit
        // status, update after the terminal state, lost although it ran.
        assert_eq!(
            violation_count(ExpectedOutcome::Exit(0), &[running, ended], 2),
            1
        );
        assert_eq!(violation_count(ExpectedOutcome::Exit(0), &[running], 1), 1);
        assert_eq!(violation_count(ExpectedOutcome::Exit(0), &[ended], 0), 1);
        assert_eq!(
            violation_count(ExpectedOutcome::Exit(4), &[(TaskFailed, Some(2))], 1),
            1
        );
        assert_eq!(
            violation_count(ExpectedOutcome::Exit(0), &[ended, running], 1),
            1
        );
        assert_eq!(
            violation_count(ExpectedOutcome::Exit(0), &[(TaskLost, None)], 1),
            1
        );
    }

    #[test]
    fn checker_detects_task_that_was_never_launched() {
        let history = WorkloadHistory::new();
        history.record_update(&status("x", v1::TaskState::TaskRunning, Some(1)));
        assert_eq!(history.check(&BTreeMap::new()).len(), 1);
        let executions = BTreeMap::from([("y".to_owned(), 1)]);
        assert_eq!(WorkloadHistory::new().check(&executions).len(), 1);
    }
}
