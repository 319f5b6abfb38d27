//! Recovery after a wall clock, of this leader or the previous one, was far ahead and has been
//! corrected.
//!
//! A clock that is set back may as well have become wrong, and a rewind would then repeat runs. So a
//! schedule is rewound only once the master's clock has agreed for a while.

use super::{ChronosScheduler, timers::ChronosTimer};
use crate::{
    Job,
    graph::JobName,
    runs::{Run, RunCause, RunOutcome, SkipReason},
    schedule::MAX_CLOCK_SKEW,
};
use std::{sync::Arc, time::Duration};
use tepui_framework_machine::{
    Instant, Now, Timestamp, call,
    wire::{self, TaskStatus, scheduler::call::reconcile},
};

/// The ID of a task and an agent that never exist. The reply to their reconciliation has the master's time.
pub(super) const CLOCK_QUERY: &str = "clock:";
/// The interval between such queries while a schedule is ahead, and how long an agreement counts.
const CLOCK_QUERY_INTERVAL: Duration = Duration::from_secs(2);

/// How long the master must agree. It may share this host's clock, and the other masters take seconds
/// to replace a leader whose clock is wrong.
const AGREEMENT_TIME: Duration = Duration::from_secs(30);

/// The comparison of the wall clock with the master's.
#[derive(Debug, Default)]
pub(super) struct ClockCheck {
    /// The first of the replies that have all agreed.
    agrees_since: Option<Instant>,
    agrees_until: Option<Instant>,
    next_query_at: Option<Instant>,
}

impl ChronosScheduler {
    /// Marks all jobs dirty if the wall clock jumped far back since the last step. Nothing else
    /// would wake them.
    pub(super) fn detect_clock_rewind(&mut self, now: Now) {
        let expected = self.now.wall.after(now.monotonic - self.now.monotonic);
        if expected > now.wall.after(MAX_CLOCK_SKEW) {
            self.clock_check = ClockCheck::default();
            self.dirty_jobs.extend(self.state.jobs.keys().cloned());
        }
    }

    /// Returns whether the master has just confirmed the time. If not, asks it.
    fn is_clock_confirmed(&mut self, waiting: &JobName) -> bool {
        let (now, check) = (self.now.monotonic, &mut self.clock_check);
        if check.agrees_until.is_some_and(|until| now < until) {
            return true;
        }
        if self.session.is_subscribed && check.next_query_at.is_none_or(|at| at <= now) {
            check.next_query_at = Some(now + CLOCK_QUERY_INTERVAL);
            let value = CLOCK_QUERY.to_owned();
            self.output
                .calls
                .push(call::reconcile(vec![reconcile::Task {
                    task_id: wire::TaskId {
                        value: value.clone(),
                    },
                    agent_id: Some(wire::AgentId { value }),
                }]));
        }
        let timer = ChronosTimer::Job(waiting.clone());
        self.timers.set(now + CLOCK_QUERY_INTERVAL, timer);
        false
    }

    pub(super) fn handle_clock_reply(&mut self, status: &TaskStatus) {
        // Float-to-integer casts saturate.
        let masters = status
            .timestamp
            .map(|seconds| Timestamp((seconds * 1e3) as i64));
        let (now, check) = (self.now.monotonic, &mut self.clock_check);
        if masters.is_some_and(|masters| masters.since(self.now.wall) >= MAX_CLOCK_SKEW / 2) {
            check.agrees_since = None;
        } else if now.saturating_since(*check.agrees_since.get_or_insert(now)) >= AGREEMENT_TIME {
            check.agrees_until = Some(now + CLOCK_QUERY_INTERVAL);
            self.dirty_jobs.extend(self.state.jobs.keys().cloned());
        }
    }

    /// Rewinds a schedule that has advanced far beyond the current time.
    ///
    /// Runs created for those future due times are kept and marked as early. Each such time gets
    /// its own run or skip record when it really arrives. Due times that were skipped because of
    /// the wrong clock, and have really passed, are handled now.
    pub(super) fn rewind_schedule(&mut self, name: &JobName, job: &Arc<Job>) {
        let now = self.now.wall;
        if !job
            .schedule()
            .is_some_and(|schedule| schedule.is_ahead(now))
            || !self.is_clock_confirmed(name)
        {
            return;
        }
        let (mut first_missed, mut restored_repetitions) = (None, 0);
        for run in self.state.runs_of(name).cloned().collect::<Vec<_>>() {
            let RunCause::Schedule(due) = run.cause else {
                continue;
            };
            if due.last <= now {
                continue;
            }
            let early = Run {
                cause: RunCause::Early(due),
                ..(*run).clone()
            };
            let early = if run.awaits_first_attempt() && !run.is_wanted {
                early.into_finished(now, RunOutcome::Skipped(SkipReason::Early))
            } else {
                early
            };
            if let Some(RunOutcome::Skipped(reason)) = early.outcome() {
                first_missed = first_missed.or(Some(due.first).filter(|it| *it <= now));
                // Merged due times did not use up a repetition of their own.
                restored_repetitions += if reason == SkipReason::Merged {
                    0
                } else {
                    due.count
                };
            }
            self.put_run(early);
        }
        let mut job = (**job).clone();
        if let Some(schedule) = job.schedule_mut() {
            schedule.rewind(now, first_missed, restored_repetitions);
            debug_assert!(!schedule.is_ahead(now), "{schedule:?}");
        }
        self.put_job(job);
    }
}
