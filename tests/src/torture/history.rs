//! What the frameworks saw, and what must hold of it.

use anyhow::{Result, bail};
use std::{
    collections::BTreeMap,
    path::Path,
    sync::{Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};
use tepui_scheduler_api::{task::is_terminal, v1};
use v1::task_status::Reason;

/// How a task has to end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExpectedOutcome {
    /// By itself, with this exit status.
    Exit(u8),
    /// It is killed.
    Killed,
}

/// What is known of one task.
#[derive(Debug)]
struct TaskHistory {
    expected: ExpectedOutcome,
    /// States in the order in which they were told, without repetitions of one update.
    updates: Vec<ObservedUpdate>,
}

#[derive(Debug, Clone, PartialEq)]
struct ObservedUpdate {
    state: v1::TaskState,
    /// None for the answers of a reconciliation.
    uuid: Option<Vec<u8>>,
    reason: Option<Reason>,
    message: String,
}

#[derive(Debug, Default)]
struct WorkloadHistoryState {
    tasks: BTreeMap<String, TaskHistory>,
    unexpected: Vec<String>,
    /// When offers came.
    offer_times: Vec<Instant>,
}

/// Written by all frameworks of a run.
#[derive(Debug, Default)]
pub struct WorkloadHistory {
    inner: Mutex<WorkloadHistoryState>,
    offered: tokio::sync::Notify,
}

impl WorkloadHistory {
    /// Empty.
    pub fn new() -> WorkloadHistory {
        WorkloadHistory::default()
    }

    fn lock(&self) -> MutexGuard<'_, WorkloadHistoryState> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A task is about to be launched.
    pub fn record_launch(&self, task: &str, expected: ExpectedOutcome) {
        let task_history = TaskHistory {
            expected,
            updates: Vec::new(),
        };
        let before = self.lock().tasks.insert(task.to_owned(), task_history);
        assert!(before.is_none(), "task ID {task} is already in use");
    }

    /// Something that never may be told was.
    pub fn record_unexpected(&self, text: String) {
        self.lock().unexpected.push(text);
    }

    /// An offer came.
    pub fn record_offer(&self) {
        self.lock().offer_times.push(Instant::now());
        self.offered.notify_waiters();
    }

    /// An update came.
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

    /// Waits for an offer that came after `moment`; the longest time without any since then.
    ///
    /// # Errors
    /// None came.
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

    /// Tasks that have ended.
    pub fn terminal_count(&self) -> usize {
        let inner = self.lock();
        let ended = |it: &&TaskHistory| it.updates.iter().any(|it| is_terminal(it.state));
        inner.tasks.values().filter(ended).count()
    }

    /// Tasks by their last state.
    pub fn final_states(&self) -> BTreeMap<String, u64> {
        let mut counts = BTreeMap::new();
        for task_history in self.lock().tasks.values() {
            let last_update = task_history.updates.last();
            let name = last_update.map_or("nothing", |it| it.state.as_str_name());
            *counts.entry(name.to_owned()).or_default() += 1;
        }
        counts
    }

    /// What must not have happened, given how often each task lived.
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
    /// The longest time without an offer between `moment` and the last one.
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
            // Who asks without naming an agent is told no more than that.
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
        // A launch that was lost with its master, or came too late for its offer, is told as
        // such when it is made or asked for; it must not have run. Everything else is from the
        // agent, which knows.
        let never_ran = |state| matches!(state, TaskLost | TaskDropped | TaskGone);
        let is_consistent = |it: &ObservedUpdate| {
            // UNKNOWN is what a KILL is answered that names no agent, also one that came when
            // the task had just ended.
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
        // Reconciliation has words of its own.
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
            // Before its first command it leaves no trace of a life.
            (TaskKilled, ExpectedOutcome::Killed) => None,
            (state, _) if never_ran(state) && executions == 0 => None,
            (state, expected) => Some(format!(
                "{} where {expected:?} was expected",
                state.as_str_name()
            )),
        }
    }
}

/// How often each task lived: every life wrote a line to the file of its name.
///
/// # Errors
/// The folder cannot be read.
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
        // Twice, never, not at all, as something else, after its end, lost while it ran.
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
