//! What is to happen to the runs of a job next: the one rule for all of them.

use super::{ChronosScheduler, timers::ChronosTimer};
use crate::{
    Job,
    graph::JobName,
    runs::{DueTimes, Run, RunCause, RunOutcome, RunOverrides, RunState, SkipReason, StopReason},
    schedule::{self, MisfireConfig, SkippedDueTimes},
};
use std::{sync::Arc, time::Duration};
use tepui_driver_machine::{Instant, Timestamp};

/// Runs of a job that are not over: each has a row, and one that fails can wait for years.
pub(super) const MAX_UNFINISHED_RUNS: usize = 1000;

/// So long the end of a run waits for room for its children. Where all wait for each other, some have to do without.
const MAX_COMPLETION_DELAY: Duration = Duration::from_secs(3600);
/// So often it looks whether there is some.
const QUOTA_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// When a run will have lasted for too long.
#[derive(Clone, Copy, Debug)]
pub(super) struct RunDeadline {
    since: Timestamp,
    timeout: Duration,
    at: Instant,
}

impl ChronosScheduler {
    /// Looks at a job: what is due gets its run, what can start waits for offers, what has taken too long is
    /// ended or given up. Whatever is changed here has it looked at again.
    pub(super) fn reconcile_job(&mut self, name: &JobName) {
        self.deferred_jobs.remove(name);
        if let Some(job) = self.state.jobs.get(name).cloned() {
            self.rewind_schedule(name, &job);
        }
        let job = self.state.jobs.get(name).cloned();
        if let Some(job) = &job {
            self.create_due_run(name, job);
        }
        let unfinished = self.unfinished_runs(name);
        let has_started = unfinished.iter().any(|it| it.has_started());
        let mut may_start_new = job.as_ref().is_some_and(|it| it.concurrent) || !has_started;
        let mut wake_times = Vec::new();
        for run in &unfinished {
            wake_times.extend(match (&job, run.state) {
                (Some(job), RunState::Waiting { until }) => {
                    let may_start = run.has_started() || may_start_new;
                    may_start_new &= job.concurrent;
                    let wake_at = self.reconcile_waiting_run(job, run, until, may_start);
                    wake_at.map(|it| self.now.monotonic + it.since(self.now.wall))
                }
                _ => self.reconcile_active_run(job.as_deref(), run),
            });
        }
        if let Some(wake_at) = wake_times.into_iter().min() {
            self.timers.set(wake_at, ChronosTimer::Job(name.clone()));
        }
        self.update_due_queue(name);
    }

    /// Gives a due time its run, and writes down those that get none.
    ///
    /// Only when no other run waits to begin, and for a job that may not run twice at once when none is left:
    /// until then its due times wait in its schedule. So they do when there is no room for any run.
    fn create_due_run(&mut self, name: &JobName, job: &Job) {
        let now = self.now.wall;
        let due = job.schedule().and_then(|it| it.next_due());
        if job.disabled || due.is_none_or(|it| it > now) {
            return;
        }
        let unfinished = self.unfinished_runs(name);
        let queued = unfinished.iter().find(|it| it.awaits_first_attempt());
        if queued.is_none() && !job.concurrent && !unfinished.is_empty() {
            return;
        }
        if let Some(queued) = queued {
            // It is for both, where nobody cares how late it is.
            if job.misfire == MisfireConfig::default() && queued.given.is_empty() {
                self.merge_due_times(name, job, queued);
            }
            return;
        }
        if self.is_quota_nearly_full() {
            self.deferred_jobs.insert(name.clone());
            self.jobs_to_prune.insert(name.clone());
            return;
        }
        let (mut job, misfire) = (job.clone(), job.misfire);
        let Some(schedule) = job.schedule_mut() else {
            return;
        };
        let taken = schedule.take_due_times(now, &misfire);
        let is_final = schedule.next_due().is_none();
        self.put_job(job);
        self.record_skips(name, taken.skipped);
        if let Some(at) = taken.run {
            let due = DueTimes {
                ends: is_final,
                ..DueTimes::at(at)
            };
            match unfinished.len() < MAX_UNFINISHED_RUNS {
                true => drop(self.create_run(
                    name,
                    RunCause::Schedule(due),
                    None,
                    RunOverrides::default(),
                )),
                false => self.record_skip(name, due, SkipReason::TooMany),
            }
        }
    }

    /// Writes down due times that have no run.
    pub(super) fn record_skips(&mut self, name: &JobName, skipped: Vec<SkippedDueTimes>) {
        for range in skipped {
            let due = DueTimes {
                first: range.first,
                last: range.last,
                count: range.count,
                ends: false,
            };
            let reason = match range.reason {
                schedule::MisfireReason::TooLate => SkipReason::TooLate,
                schedule::MisfireReason::Merged => SkipReason::Merged,
            };
            self.record_skip(name, due, reason);
        }
    }

    /// Due times come while a run still waits to begin: it is for them, too.
    fn merge_due_times(&mut self, name: &JobName, job: &Job, queued: &Run) {
        let mut job = job.clone();
        let Some(schedule) = job.schedule_mut() else {
            return;
        };
        let taken = match queued.cause {
            RunCause::Schedule(_) => schedule.merge_due_times(self.now.wall),
            _ => schedule.take_due_times(self.now.wall, &MisfireConfig::default()),
        };
        let is_final = schedule.next_due().is_none();
        self.put_job(job);
        self.record_skips(name, taken.skipped);
        let Some(at) = taken.run else { return };
        let due = DueTimes::at(at);
        if queued.cause == RunCause::Manual {
            // From now on it is the schedule's, too.
            self.put_run(Run {
                cause: RunCause::Schedule(DueTimes {
                    ends: is_final,
                    ..due
                }),
                is_wanted: true,
                ..queued.clone()
            });
            return;
        }
        self.record_skip(name, due, SkipReason::Merged);
        if let (true, RunCause::Schedule(due)) = (is_final, queued.cause.clone()) {
            self.put_run(Run {
                cause: RunCause::Schedule(DueTimes {
                    ends: is_final,
                    ..due
                }),
                ..queued.clone()
            });
        }
    }

    /// A run that has no task. Answers when something about it changes by itself.
    fn reconcile_waiting_run(
        &mut self,
        job: &Job,
        run: &Arc<Run>,
        until: Option<Timestamp>,
        may_start: bool,
    ) -> Option<Timestamp> {
        let now = self.now.wall;
        let finished = |outcome| (**run).clone().into_finished(now, outcome);
        if job.disabled && !run.is_manually_requested() {
            // One that has begun was trying again.
            let outcome = match (run.has_started(), job.soft_error) {
                (false, _) => RunOutcome::Skipped(SkipReason::Disabled),
                // Its agent was taken down, and no attempt of it has failed.
                _ if run.failures == 0 => RunOutcome::Killed,
                (true, false) => RunOutcome::Failed,
                (true, true) => RunOutcome::Excused,
            };
            self.put_run(finished(outcome));
            return None;
        }
        // Who would pause for longer than the job says does so since the clock was set back.
        let default_delay = self.settings.failure_retry_delay;
        let retry_delay = job
            .retry
            .delay_after(run.failures.saturating_sub(1), default_delay);
        let mut wake_at = until.filter(|it| *it > now && it.since(now) <= retry_delay);
        if wake_at.is_some() {
            // The clock may have been set back since it was ready.
            self.launch_queue.remove(&run.id);
            return wake_at;
        }
        if let RunCause::Schedule(due) = run.cause
            && !run.has_started()
            && !run.is_wanted
        {
            if job.misfire.is_too_late(due.last, now) {
                self.put_run(finished(RunOutcome::Skipped(SkipReason::TooLate)));
                return None;
            }
            let misfire_window = job.misfire.effective_window();
            wake_at = misfire_window.map(|it| due.last.after(it).after(Duration::from_millis(1)));
        }
        if !may_start {
            // It may have been its turn, before the job was changed.
            self.launch_queue.remove(&run.id);
        } else {
            let (demand, is_changed) =
                self.demands
                    .get_or_compute(&run.id.job, job, &self.settings);
            if self
                .launch_queue
                .insert(&run.id, job.high_priority, &demand)
                || is_changed
            {
                self.offer_demand
                    .request_offers(&demand.key.role, self.now.monotonic);
            }
        }
        wake_at
    }

    /// A run that has a task, or waits for a report. Answers when something about it changes by itself.
    fn reconcile_active_run(&mut self, job: Option<&Job>, run: &Arc<Run>) -> Option<Instant> {
        let (now, policy) = (self.now.wall, self.completion_policy(run));
        let attempt = run.last_attempt()?;
        let unreachable = attempt
            .last
            .as_ref()
            .filter(|_| run.has_task() && attempt.is_lost());
        if run.stop.is_some() && !run.has_task() {
            let mut run = (**run).clone();
            run.abandon_attempt(&policy, now);
            self.put_run(run);
            return None;
        }
        if run.state == RunState::Reporting && (attempt.report.is_some() || !policy.is_async) {
            let since = attempt.last.as_ref().map_or(now, |it| it.since);
            let delay_deadline = self.deadline(run, since, MAX_COMPLETION_DELAY);
            if delay_deadline > self.now.monotonic && self.should_delay_children(&run.id.job) {
                return Some(delay_deadline.min(self.now.monotonic + QUOTA_POLL_INTERVAL));
            }
            // There is room for what comes after it, or its job says something else now: nobody will report anything.
            let mut run = (**run).clone();
            run.apply_report(true, &policy, now);
            self.put_run(run);
            return None;
        }
        if run.stop.is_some() && unreachable.is_none() {
            self.kill_task(run);
        }
        if let Some(unreachable) = unreachable {
            if !self.session.is_confirmed_unreachable(&attempt.task_id) {
                // The masters are asked, and answer.
                return None;
            }
            let unreachable_timeout = self.settings.unreachable_timeout;
            let deadline = self.deadline(run, unreachable.since, unreachable_timeout);
            if deadline > self.now.monotonic {
                return Some(deadline);
            }
            // Should its task come back, it is killed as unknown.
            let mut run = (**run).clone();
            run.abandon_attempt(&policy, now);
            self.put_run(run);
            return None;
        }
        if run.stop.is_some() {
            return None;
        }
        let timeout = job.and_then(|it| it.max_completion_time)?;
        let timeout = Duration::from_secs(timeout.into());
        let deadline = self.deadline(run, attempt.started_at?, timeout);
        if deadline > self.now.monotonic {
            return Some(deadline);
        }
        self.put_run(Run {
            stop: Some(StopReason::TimedOut),
            ..(**run).clone()
        });
        None
    }

    /// When something about a run that has lasted since then will have lasted for so long. Once that is known it
    /// stays, whoever sets the clock.
    fn deadline(&mut self, run: &Run, since: Timestamp, timeout: Duration) -> Instant {
        let cached = self.deadlines.get(&run.id);
        if let Some(cached) = cached.filter(|it| it.since == since && it.timeout == timeout) {
            return cached.at;
        }
        let remaining = timeout.saturating_sub(self.now.wall.since(since));
        let at = self.now.monotonic + remaining;
        let deadline = RunDeadline { since, timeout, at };
        self.deadlines.insert(run.id.clone(), deadline);
        at
    }

    /// Wakes up when a job is due next. Times that have passed wait for the end of a run.
    fn update_due_queue(&mut self, name: &JobName) {
        let job = self.state.jobs.get(name).filter(|it| !it.disabled);
        let due = job.and_then(|it| it.schedule()?.next_due());
        let due = due.filter(|it| *it > self.now.wall);
        self.due_queue.set(name, due);
    }
}
