//! Recovery after a wall clock, of this leader or the previous one, was far ahead and has been
//! corrected.

use super::ChronosScheduler;
use crate::{
    Job,
    graph::JobName,
    runs::{Run, RunCause, RunOutcome, SkipReason},
    schedule::MAX_CLOCK_SKEW,
};
use std::sync::Arc;
use tepui_framework_machine::Now;

impl ChronosScheduler {
    /// Marks all jobs dirty if the wall clock jumped far back since the last step. Nothing else
    /// would wake them.
    pub(super) fn detect_clock_rewind(&mut self, now: Now) {
        let expected = self.now.wall.after(now.monotonic - self.now.monotonic);
        if expected > now.wall.after(MAX_CLOCK_SKEW) {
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
        if !job.schedule().is_some_and(|it| it.is_ahead(now)) {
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
