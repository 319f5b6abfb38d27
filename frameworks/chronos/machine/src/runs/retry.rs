//! Retry logic: decides whether a run ends or is retried when the task of an attempt terminates.

use super::{Run, RunOutcome, RunState, StopReason};
use std::time::Duration;
use tepui_framework_machine::{Timestamp, task_outcome::TaskOutcome};
use tepui_model::wire::{TaskStatus, task_status::Reason};

/// The job settings that determine when a run is retried and how it ends.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CompletionPolicy {
    /// Maximum number of retries after the first attempt fails.
    pub retries: u32,
    /// The delay before the next attempt.
    pub retry_delay: Duration,
    /// Whether tasks only start the work, and a client reports the result later (`async`).
    pub is_async: bool,
    /// Whether child jobs run even if this job fails (`softError`).
    pub is_soft_error: bool,
    /// Whether a task that was preempted or drained while it ran has failed.
    pub counts_interruptions: bool,
}

/// The outcome of an attempt.
pub(crate) enum AttemptOutcome {
    Success,
    /// The attempt failed and counts against the retry limit.
    Failure,
    /// The task was killed on request.
    Killed,
    /// The task did not complete, through no fault of the job and without a kill request. It is
    /// relaunched without using a retry.
    NotCounted,
    /// The task of an `async` job finished, and its result has not been reported yet.
    AwaitingReport,
}

impl Run {
    /// Applies a status update for the latest attempt's task. Returns whether the run changed.
    pub fn apply_status(
        &mut self,
        status: &TaskStatus,
        policy: &CompletionPolicy,
        now: Timestamp,
    ) -> bool {
        let task_outcome = TaskOutcome::from_status(status);
        let reason = status.reason.map(|_| status.reason());
        let outcome = task_outcome
            .is_terminal()
            .then(|| self.classify_attempt(task_outcome, reason, policy));
        let had_status = self.last_attempt().is_some_and(|it| it.last.is_some());
        // Record no terminal status for a task that never existed.
        let never_existed = matches!(outcome, Some(AttemptOutcome::NotCounted)) && !had_status;
        let has_changed = match self.attempts.last_mut() {
            Some(attempt) if !never_existed => attempt.apply_status(status, now),
            _ => false,
        };
        let Some(outcome) = outcome else {
            return has_changed;
        };
        self.apply_outcome(outcome, policy, now);
        true
    }

    /// Stops waiting for the latest attempt's task and treats it as gone.
    pub fn abandon_attempt(&mut self, policy: &CompletionPolicy, now: Timestamp) {
        let outcome = self.classify_attempt(TaskOutcome::Gone, None, policy);
        self.apply_outcome(outcome, policy, now);
    }

    /// Applies the result that a client reports for an `async` run. If the task has not finished
    /// yet, the result is only recorded.
    pub fn apply_report(&mut self, is_success: bool, policy: &CompletionPolicy, now: Timestamp) {
        if let Some(attempt) = self.attempts.last_mut() {
            attempt.report.get_or_insert(is_success);
        }
        if self.state == RunState::Reporting {
            let outcome = self.classify_attempt(TaskOutcome::Finished, None, policy);
            self.apply_outcome(outcome, policy, now);
        }
    }

    fn classify_attempt(
        &self,
        task_outcome: TaskOutcome,
        reason: Option<Reason>,
        policy: &CompletionPolicy,
    ) -> AttemptOutcome {
        let attempt = self.last_attempt();
        let has_status = attempt.is_some_and(|it| it.last.is_some());
        let has_started = attempt.is_some_and(|it| it.started_at.is_some());
        match (task_outcome, reason) {
            (TaskOutcome::Finished, _) if policy.is_async => match attempt.and_then(|it| it.report)
            {
                Some(true) => AttemptOutcome::Success,
                Some(false) => AttemptOutcome::Failure,
                None if self.stop.is_some() => AttemptOutcome::Killed,
                None => AttemptOutcome::AwaitingReport,
            },
            // This includes a task that finished before a requested kill took effect.
            (TaskOutcome::Finished, _) => AttemptOutcome::Success,
            _ if matches!(self.stop, Some(StopReason::Killed | StopReason::Removed)) => {
                AttemptOutcome::Killed
            }
            _ if self.stop == Some(StopReason::TimedOut) => AttemptOutcome::Failure,
            (_, Some(Reason::AgentDraining | Reason::ContainerPreempted))
                if policy.counts_interruptions && has_started =>
            {
                AttemptOutcome::Failure
            }
            // The offer was no longer valid, the agent is draining, or other work needed the room.
            (
                _,
                Some(Reason::InvalidOffers | Reason::AgentDraining | Reason::ContainerPreempted),
            ) => AttemptOutcome::NotCounted,
            // The attempt was stored, but the leader failed before it sent the launch.
            (TaskOutcome::Unknown | TaskOutcome::Gone, Some(Reason::Reconciliation))
                if !has_status =>
            {
                AttemptOutcome::NotCounted
            }
            // The same, but the agent was missing, so the master could not tell at first.
            (TaskOutcome::Gone, Some(Reason::Reconciliation))
                if !has_started && attempt.is_some_and(|it| it.is_lost()) =>
            {
                AttemptOutcome::NotCounted
            }
            // The agent did not start the task, for a reason that is unrelated to the job. `GcError`
            // stands for a full disk.
            (
                TaskOutcome::Dropped,
                Some(
                    Reason::GcError
                    | Reason::AgentRestarted
                    | Reason::AgentDisconnected
                    | Reason::AgentRemoved,
                ),
            ) if !has_started => AttemptOutcome::NotCounted,
            (TaskOutcome::Killed, _) => AttemptOutcome::Killed,
            _ => AttemptOutcome::Failure,
        }
    }

    pub(crate) fn apply_outcome(
        &mut self,
        outcome: AttemptOutcome,
        policy: &CompletionPolicy,
        now: Timestamp,
    ) {
        let over = |end| RunState::Over { at: now, end };
        self.state = match outcome {
            AttemptOutcome::Success => over(RunOutcome::Succeeded),
            AttemptOutcome::Killed => over(RunOutcome::Killed),
            AttemptOutcome::AwaitingReport => RunState::Reporting,
            AttemptOutcome::NotCounted => {
                // A task without any status update never existed.
                self.attempts.pop_if(|it| it.last.is_none());
                RunState::Waiting { until: None }
            }
            AttemptOutcome::Failure => {
                self.failures = self.failures.saturating_add(1);
                // A run that timed out is not retried.
                let is_last =
                    self.failures > policy.retries || self.stop == Some(StopReason::TimedOut);
                match (is_last, policy.is_soft_error) {
                    (false, _) => RunState::Waiting {
                        until: Some(now.after(policy.retry_delay)),
                    },
                    (true, false) => over(RunOutcome::Failed),
                    (true, true) => over(RunOutcome::Excused),
                }
            }
        };
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Attempt, RunCause, RunId};
    use super::*;
    use tepui_model::wire::TaskState;

    const NOW: Timestamp = Timestamp(1_000_000);
    const POLICY: CompletionPolicy = CompletionPolicy {
        retries: 1,
        retry_delay: Duration::from_secs(60),
        is_async: false,
        is_soft_error: false,
        counts_interruptions: false,
    };

    fn status(state: TaskState, reason: Option<Reason>) -> TaskStatus {
        TaskStatus {
            state: state as i32,
            reason: reason.map(|it| it as i32),
            ..TaskStatus::default()
        }
    }

    /// Returns an active run with `failures` failed attempts. If `has_status`, its current task has
    /// reported TASK_RUNNING.
    fn active_run(failures: u32, has_status: bool) -> Run {
        let id = RunId::new("a".into(), Timestamp(0));
        let mut run = Run::new(id, RunCause::Manual, None);
        run.failures = failures;
        run.start_attempt(NOW, attempt(failures));
        if has_status {
            let running = status(TaskState::TaskRunning, None);
            assert!(run.apply_status(&running, &POLICY, NOW));
            assert!(
                !run.apply_status(&running, &POLICY, NOW),
                "a repeated status changes nothing"
            );
        }
        run
    }

    fn attempt(number: u32) -> Attempt {
        Attempt {
            task_id: format!("ct:0:{number}:a:"),
            number,
            agent_id: "A".into(),
            hostname: "a".into(),
            launched_at: NOW,
            started_at: None,
            last: None,
            last_lines: String::new(),
            report: None,
            processed: 0,
        }
    }

    #[test]
    fn failed_attempt_is_retried_until_retries_are_exhausted() {
        use TaskState::*;
        let retry_later = RunState::Waiting {
            until: Some(Timestamp(1_060_000)),
        };
        let relaunch = RunState::Waiting { until: None };
        let over = |end| RunState::Over { at: NOW, end };
        let reconciled = Some(Reason::Reconciliation);
        for (state, reason, failures, has_status, expected) in [
            (TaskFinished, None, 0, true, over(RunOutcome::Succeeded)),
            (TaskFailed, None, 0, true, retry_later),
            (TaskFailed, None, 1, true, over(RunOutcome::Failed)),
            (TaskError, None, 0, false, retry_later),
            (TaskGone, None, 0, true, retry_later),
            (TaskGone, reconciled, 1, true, over(RunOutcome::Failed)),
            (TaskGone, reconciled, 1, false, relaunch),
            (TaskUnknown, reconciled, 1, false, relaunch),
            (TaskDropped, None, 0, false, retry_later),
            (TaskDropped, Some(Reason::InvalidOffers), 1, false, relaunch),
            (TaskDropped, Some(Reason::GcError), 1, false, relaunch),
            (TaskDropped, reconciled, 0, false, retry_later),
            (TaskKilled, None, 0, true, over(RunOutcome::Killed)),
            (TaskKilled, Some(Reason::AgentDraining), 1, true, relaunch),
            (TaskUnreachable, None, 1, true, RunState::Active),
        ] {
            let mut run = active_run(failures, has_status);
            let case = format!("{state:?} {reason:?} {failures}");
            assert!(run.apply_status(&status(state, reason), &POLICY, NOW));
            assert_eq!(run.state, expected, "{case}");
            // A task that never ran does not count as a failure.
            let counts_as_failure = expected == retry_later || expected == over(RunOutcome::Failed);
            assert_eq!(
                run.failures,
                failures + u32::from(counts_as_failure),
                "{case}"
            );
            let has_begun = expected != relaunch || has_status || failures > 0;
            assert_eq!(run.has_started(), has_begun, "{case}");
        }
        let mut lost = active_run(1, true);
        lost.abandon_attempt(&POLICY, NOW);
        assert_eq!(lost.outcome(), Some(RunOutcome::Failed));
    }

    #[test]
    fn stopped_run_is_not_retried() {
        use TaskState::*;
        for (stop, state, expected) in [
            (StopReason::Killed, TaskKilled, RunOutcome::Killed),
            (StopReason::Killed, TaskFailed, RunOutcome::Killed),
            (StopReason::Killed, TaskFinished, RunOutcome::Succeeded),
            (StopReason::TimedOut, TaskKilled, RunOutcome::Failed),
            (StopReason::TimedOut, TaskFinished, RunOutcome::Succeeded),
        ] {
            let mut run = active_run(0, true);
            run.stop = Some(stop);
            run.apply_status(&status(state, None), &POLICY, NOW);
            assert_eq!(run.outcome(), Some(expected), "{stop:?} {state:?}");
        }
        let soft = CompletionPolicy {
            is_soft_error: true,
            ..POLICY
        };
        let mut run = active_run(1, true);
        run.apply_status(&status(TaskFailed, None), &soft, NOW);
        assert_eq!(run.outcome(), Some(RunOutcome::Excused));
    }

    #[test]
    fn async_run_needs_finished_task_and_report() {
        let policy = CompletionPolicy {
            is_async: true,
            ..POLICY
        };
        let finished = status(TaskState::TaskFinished, None);
        let mut late = active_run(0, true);
        late.apply_status(&finished, &policy, NOW);
        assert_eq!(late.state, RunState::Reporting);
        late.apply_report(false, &policy, NOW);
        assert!(matches!(late.state, RunState::Waiting { until: Some(_) }));
        let mut early = active_run(0, true);
        early.apply_report(true, &policy, NOW);
        early.apply_report(false, &policy, NOW);
        assert_eq!(early.state, RunState::Active, "the task is still running");
        early.apply_status(&finished, &policy, NOW);
        assert_eq!(early.outcome(), Some(RunOutcome::Succeeded));
    }

    #[test]
    fn only_latest_attempts_are_retained() {
        let mut run = active_run(0, true);
        (1..30).for_each(|it| run.start_attempt(NOW, attempt(it)));
        assert_eq!((run.attempts.len(), run.attempts[9].number), (10, 29));
        let text = serde_json::to_string(&run).unwrap();
        assert_eq!(serde_json::from_str::<Run>(&text).unwrap(), run);
    }
}
