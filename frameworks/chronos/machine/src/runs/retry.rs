//! What follows when the task of an attempt is over: the run has ended, or is tried again.

use super::{End, Run, State, Stop};
use std::time::Duration;
use tepui_driver_machine::{Timestamp, task_outcome::Fate};
use tepui_model::wire::{TaskStatus, task_status::Reason};

/// What a job says about the ends of its runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Rules {
    /// So many attempts follow the first one, if it fails.
    pub retries: u32,
    /// The pause before the next one.
    pub delay: Duration,
    /// Its tasks only begin something; somebody reports what came of it.
    pub is_async: bool,
    /// Its children run also when it fails.
    pub is_soft: bool,
}

/// How an attempt has ended.
enum Outcome {
    Success,
    /// It counts as one of the attempts.
    Failure,
    /// Somebody ended it.
    Killed,
    /// It did not run to its end, and neither the job nor anybody who asked for that is to blame.
    Nothing,
    /// It began something that goes on elsewhere.
    Pending,
}

impl Run {
    /// Takes a status of the last attempt's task in. Answers whether it is news.
    pub fn hear(&mut self, status: &TaskStatus, rules: &Rules, now: Timestamp) -> bool {
        let fate = Fate::of(status);
        let reason = status.reason.map(|_| status.reason());
        let outcome = fate.is_over().then(|| self.outcome(fate, reason, rules));
        let was_there = self.attempt().is_some_and(|it| it.last.is_some());
        // What never was has no last word.
        let is_void = matches!(outcome, Some(Outcome::Nothing)) && !was_there;
        let is_news = match self.attempts.last_mut() {
            Some(attempt) if !is_void => attempt.hear(status, now),
            _ => false,
        };
        let Some(outcome) = outcome else {
            return is_news;
        };
        self.settle(outcome, rules, now);
        true
    }

    /// Nobody waits for the task of the last attempt any more: it has failed, as far as the run goes.
    pub fn give_up(&mut self, rules: &Rules, now: Timestamp) {
        let outcome = self.outcome(Fate::Gone, None, rules);
        self.settle(outcome, rules, now);
    }

    /// Somebody says what came of an `async` run. Before its task is over that only is remembered.
    pub fn report(&mut self, is_success: bool, rules: &Rules, now: Timestamp) {
        if let Some(attempt) = self.attempts.last_mut() {
            attempt.report.get_or_insert(is_success);
        }
        if self.state == State::Reporting {
            let outcome = self.outcome(Fate::Finished, None, rules);
            self.settle(outcome, rules, now);
        }
    }

    fn outcome(&self, fate: Fate, reason: Option<Reason>, rules: &Rules) -> Outcome {
        let attempt = self.attempt();
        let was_heard_of = attempt.is_some_and(|it| it.last.is_some());
        match (fate, reason) {
            (Fate::Finished, _) if rules.is_async => match attempt.and_then(|it| it.report) {
                Some(true) => Outcome::Success,
                Some(false) => Outcome::Failure,
                None if self.stop.is_some() => Outcome::Killed,
                None => Outcome::Pending,
            },
            // Also when it was to be killed: it was quicker.
            (Fate::Finished, _) => Outcome::Success,
            _ if matches!(self.stop, Some(Stop::Killed | Stop::Removed)) => Outcome::Killed,
            _ if self.stop == Some(Stop::TimedOut) => Outcome::Failure,
            // The offer was void, or the machine is taken down.
            (_, Some(Reason::InvalidOffers | Reason::AgentDraining)) => Outcome::Nothing,
            // It was written down, and whoever led then did not live to say it.
            (Fate::Unknown | Fate::Gone, Some(Reason::Reconciliation)) if !was_heard_of => {
                Outcome::Nothing
            }
            (Fate::Killed, _) => Outcome::Killed,
            _ => Outcome::Failure,
        }
    }

    fn settle(&mut self, outcome: Outcome, rules: &Rules, now: Timestamp) {
        let over = |end| State::Over { at: now, end };
        self.state = match outcome {
            Outcome::Success => over(End::Succeeded),
            Outcome::Killed => over(End::Killed),
            Outcome::Pending => State::Reporting,
            Outcome::Nothing => {
                // A task that nobody has heard of never was.
                self.attempts.pop_if(|it| it.last.is_none());
                State::Waiting { until: None }
            }
            Outcome::Failure => {
                self.failures = self.failures.saturating_add(1);
                // Who took too long once is not given the same time again.
                let is_last = self.failures > rules.retries || self.stop == Some(Stop::TimedOut);
                match (is_last, rules.is_soft) {
                    (false, _) => State::Waiting {
                        until: Some(now.after(rules.delay)),
                    },
                    (true, false) => over(End::Failed),
                    (true, true) => over(End::Excused),
                }
            }
        };
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Attempt, Cause, RunId};
    use super::*;
    use tepui_model::wire::TaskState;

    const NOW: Timestamp = Timestamp(1_000_000);
    const RULES: Rules = Rules {
        retries: 1,
        delay: Duration::from_secs(60),
        is_async: false,
        is_soft: false,
    };

    fn status(state: TaskState, reason: Option<Reason>) -> TaskStatus {
        TaskStatus {
            state: state as i32,
            reason: reason.map(|it| it as i32),
            ..TaskStatus::default()
        }
    }

    /// A run of which so many attempts have failed, with or without a word from the task of the next one.
    fn run(failures: u32, was_heard_of: bool) -> Run {
        let id = RunId {
            job: "a".into(),
            at: Timestamp(0),
        };
        let mut run = Run::new(id, Cause::Manual, None);
        run.failures = failures;
        run.begin(NOW, attempt(failures));
        if was_heard_of {
            let running = status(TaskState::TaskRunning, None);
            assert!(run.hear(&running, &RULES, NOW));
            assert!(!run.hear(&running, &RULES, NOW), "it is no news");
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
    fn an_attempt_that_fails_is_followed_by_others_until_none_is_left() {
        use TaskState::*;
        let waits = State::Waiting {
            until: Some(Timestamp(1_060_000)),
        };
        let again = State::Waiting { until: None };
        let over = |end| State::Over { at: NOW, end };
        let reconciled = Some(Reason::Reconciliation);
        for (state, reason, failures, was_heard_of, expected) in [
            (TaskFinished, None, 0, true, over(End::Succeeded)),
            (TaskFailed, None, 0, true, waits),
            (TaskFailed, None, 1, true, over(End::Failed)),
            (TaskError, None, 0, false, waits),
            (TaskGone, None, 0, true, waits),
            (TaskGone, reconciled, 1, true, over(End::Failed)),
            (TaskGone, reconciled, 1, false, again),
            (TaskUnknown, reconciled, 1, false, again),
            (TaskDropped, None, 0, false, waits),
            (TaskDropped, Some(Reason::InvalidOffers), 1, false, again),
            (TaskKilled, None, 0, true, over(End::Killed)),
            (TaskKilled, Some(Reason::AgentDraining), 1, true, again),
            (TaskUnreachable, None, 1, true, State::Active),
        ] {
            let mut run = run(failures, was_heard_of);
            let case = format!("{state:?} {reason:?} {failures}");
            assert!(run.hear(&status(state, reason), &RULES, NOW));
            assert_eq!(run.state, expected, "{case}");
            // Nobody is to blame for what never ran.
            let is_blamed = expected == waits || expected == over(End::Failed);
            assert_eq!(run.failures, failures + u32::from(is_blamed), "{case}");
            let has_begun = expected != again || was_heard_of || failures > 0;
            assert_eq!(run.has_begun(), has_begun, "{case}");
        }
        let mut lost = run(1, true);
        lost.give_up(&RULES, NOW);
        assert_eq!(lost.end(), Some(End::Failed));
    }

    #[test]
    fn who_is_to_end_is_not_tried_again() {
        use TaskState::*;
        for (stop, state, expected) in [
            (Stop::Killed, TaskKilled, End::Killed),
            (Stop::Killed, TaskFailed, End::Killed),
            (Stop::Killed, TaskFinished, End::Succeeded),
            (Stop::TimedOut, TaskKilled, End::Failed),
            (Stop::TimedOut, TaskFinished, End::Succeeded),
        ] {
            let mut run = run(0, true);
            run.stop = Some(stop);
            run.hear(&status(state, None), &RULES, NOW);
            assert_eq!(run.end(), Some(expected), "{stop:?} {state:?}");
        }
        let soft = Rules {
            is_soft: true,
            ..RULES
        };
        let mut run = run(1, true);
        run.hear(&status(TaskFailed, None), &soft, NOW);
        assert_eq!(run.end(), Some(End::Excused));
    }

    #[test]
    fn an_async_run_ends_with_its_task_and_its_report() {
        let rules = Rules {
            is_async: true,
            ..RULES
        };
        let finished = status(TaskState::TaskFinished, None);
        let mut late = run(0, true);
        late.hear(&finished, &rules, NOW);
        assert_eq!(late.state, State::Reporting);
        late.report(false, &rules, NOW);
        assert!(matches!(late.state, State::Waiting { until: Some(_) }));
        let mut early = run(0, true);
        early.report(true, &rules, NOW);
        early.report(false, &rules, NOW);
        assert_eq!(early.state, State::Active, "its task still runs");
        early.hear(&finished, &rules, NOW);
        assert_eq!(early.end(), Some(End::Succeeded));
    }

    #[test]
    fn only_the_last_attempts_are_remembered() {
        let mut run = run(0, true);
        (1..30).for_each(|it| run.begin(NOW, attempt(it)));
        assert_eq!((run.attempts.len(), run.attempts[9].number), (10, 29));
        let text = serde_json::to_string(&run).unwrap();
        assert_eq!(serde_json::from_str::<Run>(&text).unwrap(), run);
    }
}
