//! A clock was far ahead, and is right again: of this leader, or of the one before.

use super::Jobs;
use crate::{
    Job,
    graph::JobName,
    runs::{Cause, End, Reason, Run},
    schedule::SKEW,
};
use std::sync::Arc;
use tepui_driver_machine::Moment;

impl Jobs {
    /// Looks at all jobs when the clock was set back far since the last step: nothing else would wake them.
    pub(super) fn mind_the_clock(&mut self, now: Moment) {
        let expected = self.now.wall.after(now.at - self.now.at);
        if expected > now.wall.after(SKEW) {
            self.due.extend(self.state.jobs.keys().cloned());
        }
    }

    /// A job whose due times were taken long before they come goes on from the present.
    ///
    /// What was made of these times stays, as something that came too early. Each of them has its run or its entry when it
    /// really comes, and what came while the clock was wrong is seen to now.
    pub(super) fn come_back(&mut self, name: &JobName, job: &Arc<Job>) {
        let now = self.now.wall;
        if !job.schedule().is_some_and(|it| it.is_ahead(now)) {
            return;
        }
        let (mut from, mut back) = (None, 0);
        for run in self.state.runs_of(name).cloned().collect::<Vec<_>>() {
            let Cause::Schedule(due) = run.cause else {
                continue;
            };
            if due.last <= now {
                continue;
            }
            let early = Run {
                cause: Cause::Early(due),
                ..(*run).clone()
            };
            let early = match run.waits_to_begin() && !run.is_wanted {
                true => early.over(now, End::Skipped(Reason::Early)),
                false => early,
            };
            if let Some(End::Skipped(reason)) = early.end() {
                from = from.or(Some(due.first).filter(|it| *it <= now));
                // One run for several due times was one repetition.
                back += if reason == Reason::Merged {
                    0
                } else {
                    due.count
                };
            }
            self.put_run(early);
        }
        let mut job = (**job).clone();
        if let Some(schedule) = job.schedule_mut() {
            schedule.come_back(now, from, back);
            debug_assert!(!schedule.is_ahead(now), "{schedule:?}");
        }
        self.put_job(job);
    }
}
