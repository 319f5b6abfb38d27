//! The per-job reconciler, which decides the next action for every run of a job.

use super::{
    ChronosScheduler, agent_health,
    queue::{Lane, Position},
    timers::ChronosTimer,
};
use crate::{
    Job,
    graph::JobName,
    runs::{DueTimes, Run, RunCause, RunOutcome, RunOverrides, RunState, SkipReason, StopReason},
    schedule::{self, MisfireConfig, SkippedDueTimes},
};
use std::{sync::Arc, time::Duration};
use tepui_framework_machine::{Instant, Timestamp};

/// Maximum number of unfinished runs per job. Each has a record, and a failing run can wait for
/// years to retry.
pub(super) const MAX_UNFINISHED_RUNS: usize = 1000;

/// How long the completion of a run waits for storage space for its children. The timeout breaks a
/// deadlock in which all runs wait for each other, at the cost of skipping some children.
const MAX_COMPLETION_DELAY: Duration = Duration::from_secs(3600);
/// How often such a run checks the storage quota.
const QUOTA_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A run's timeout, fixed on the monotonic clock.
#[derive(Clone, Copy, Debug)]
pub(super) struct RunDeadline {
    since: Timestamp,
    timeout: Duration,
    at: Instant,
}

impl ChronosScheduler {
    /// Reconciles a job: creates a run if one is due, enqueues the runs that can start, and kills
    /// or gives up on runs that timed out. Any change marks the job dirty again.
    pub(super) fn reconcile_job(&mut self, name: &JobName) {
        self.deferred_jobs.remove(name);
        self.stop_if_team_removed(name);
        self.reconcile_submission(name);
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
        may_start_new &= !job.as_ref().is_some_and(|job| job.awaits_dependencies());
        let (mut wake_times, mut lane) = (Vec::new(), None);
        for run in &unfinished {
            wake_times.extend(match (&job, run.state) {
                (Some(job), RunState::Waiting { until }) => {
                    let may_start = run.has_started() || may_start_new;
                    may_start_new &= job.concurrent;
                    let lane = lane.get_or_insert_with(|| self.lane_of(name, job));
                    let wake_at = self.reconcile_waiting_run(job, run, until, may_start, lane);
                    wake_at.map(|it| self.now.monotonic + it.since(self.now.wall))
                }
                (_, RunState::Active) if run.tasks.is_some() => {
                    self.reconcile_task_set(job.as_deref(), &run.id);
                    None
                }
                _ => self.reconcile_active_run(job.as_deref(), run),
            });
        }
        if let Some(wake_at) = wake_times.into_iter().min() {
            self.timers.reset(wake_at, ChronosTimer::Job(name.clone()));
        }
        self.update_due_queue(name);
    }

    /// Creates a run for a due time and records the skipped due times.
    ///
    /// A run is created only if no other run awaits its first attempt and, for a non-concurrent
    /// job or a team above its share, none is unfinished. Until then, and while the storage quota is
    /// nearly full, the due times stay pending in the schedule.
    fn create_due_run(&mut self, name: &JobName, job: &Job) {
        let now = self.now.wall;
        let due = job.schedule().and_then(|it| it.next_due());
        if job.disabled || due.is_none_or(|it| it > now) {
            return;
        }
        let unfinished = self.unfinished_runs(name);
        let queued = unfinished.iter().find(|it| it.awaits_first_attempt());
        let runs_alone = !job.concurrent || self.is_over_share(name);
        if queued.is_none() && runs_alone && !unfinished.is_empty() {
            return;
        }
        if let Some(queued) = queued {
            // With the default misfire policy, lateness does not matter, so the queued run covers
            // this due time too.
            if job.misfire == MisfireConfig::default()
                && queued.given.is_empty()
                && !queued.is_partial()
            {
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
            if unfinished.len() < MAX_UNFINISHED_RUNS {
                drop(self.create_run(name, RunCause::Schedule(due), None, RunOverrides::default()))
            } else {
                self.record_skip(name, due, SkipReason::TooMany)
            }
        }
    }

    /// Records skipped due times.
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

    /// Merges new due times into a queued run that has not started yet.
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
            // The manual run now also counts as the scheduled run.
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

    /// Reconciles a run in the `Waiting` state. Returns when it must be checked again.
    fn reconcile_waiting_run(
        &mut self,
        job: &Job,
        run: &Arc<Run>,
        until: Option<Timestamp>,
        may_start: bool,
        lane: &Lane,
    ) -> Option<Timestamp> {
        let now = self.now.wall;
        let finished = |outcome| (**run).clone().into_finished(now, outcome);
        if job.awaiting_hand_over || job.disabled && !run.is_manually_requested() {
            // A run that has started was waiting for a retry.
            let outcome = match (run.has_started(), job.soft_error) {
                (false, _) => RunOutcome::Skipped(SkipReason::Disabled),
                // Its agent was drained, and none of its attempts failed.
                _ if run.failures == 0 => RunOutcome::Killed,
                (true, false) => RunOutcome::Failed,
                (true, true) => RunOutcome::Excused,
            };
            self.put_run(finished(outcome));
            return None;
        }
        let mut wake_at = self.retry_time(job, run, until);
        if wake_at.is_some() {
            // The run may already be enqueued if the clock was set back after it became ready.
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
            // The run may have been enqueued before the job was changed.
            self.launch_queue.remove(&run.id);
        } else {
            self.enqueue(job, run, lane);
        }
        wake_at
    }

    /// Returns the end of a run's retry delay, unless it is over. A remaining wait longer than the
    /// job's delay means that the clock was set back, and is ignored.
    pub(super) fn retry_time(
        &self,
        job: &Job,
        run: &Run,
        until: Option<Timestamp>,
    ) -> Option<Timestamp> {
        let (now, default) = (self.now.wall, self.settings.failure_retry_delay);
        let delay = job
            .retry
            .delay_after(run.failures.saturating_sub(1), default);
        until.filter(|it| *it > now && it.since(now) <= delay)
    }

    pub(super) fn lane_of(&self, name: &JobName, job: &Job) -> Lane {
        Lane {
            priority: (job.priority, job.high_priority),
            owner: self.owner_of(job),
            duration: self.expected_duration(name, job),
        }
    }

    /// Puts a run into the launch queue, unless it is an array of which no index may start now.
    pub(super) fn enqueue(&mut self, job: &Job, run: &Run, lane: &Lane) {
        let launches = self.launchable(job, run);
        if launches == 0 {
            return self.launch_queue.remove(&run.id);
        }
        let (demand, is_changed) = self
            .demands
            .get_or_compute(&run.id.job, job, &self.settings);
        // An array goes to the back with each launch, so that other runs need not wait for its end.
        let since = run
            .stamp
            .filter(|_| job.array.is_some())
            .unwrap_or(run.id.at);
        let position = Position {
            lane: lane.clone(),
            demand: demand.clone(),
            since,
            launches,
        };
        if self.launch_queue.insert(&run.id, position) || is_changed {
            self.offer_demand
                .request_offers(&demand.key.role, self.now.monotonic);
        }
    }

    /// Reconciles a run that has a task or awaits a report. Returns when it must be checked again.
    pub(super) fn reconcile_active_run(
        &mut self,
        job: Option<&Job>,
        run: &Arc<Run>,
    ) -> Option<Instant> {
        let (now, policy) = (self.now.wall, self.completion_policy(run));
        let attempt = run.last_attempt()?;
        let has_timed_out = self.session.is_subscribed && self.agent_health.has_timed_out(attempt);
        if has_timed_out && run.has_task() && !attempt.is_lost() {
            self.handle_status_update(&agent_health::unreachable_status(attempt));
            return None;
        }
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
            // No report will arrive: the run was only held for its children's storage space, or the
            // job is not async anymore.
            let mut run = (**run).clone();
            run.apply_report(true, &policy, now);
            self.put_run(run);
            return None;
        }
        let is_stopping =
            run.stop.is_some() || run.id.index.is_some() && self.is_stopping(&run.id.whole());
        if is_stopping && unreachable.is_none() {
            self.kill_task(run);
        }
        if let Some(unreachable) = unreachable {
            if !has_timed_out && !self.session.is_confirmed_unreachable(&attempt.task_id) {
                // Wait for the master to confirm this through reconciliation.
                return None;
            }
            // The other members of a gang would hold their resources in vain.
            let is_of_gang = self
                .state
                .run(&run.id.whole())
                .is_some_and(|whole| whole.is_gang());
            let unreachable_timeout = if is_of_gang {
                Duration::ZERO
            } else {
                self.settings.unreachable_timeout
            };
            let deadline = self.deadline(run, unreachable.since, unreachable_timeout);
            if deadline > self.now.monotonic {
                return Some(deadline);
            }
            if !is_stopping && let Some(later) = self.agent_health.delay_give_up(self.now.monotonic)
            {
                return Some(later);
            }
            // If the task comes back, it is killed as unknown.
            let mut run = (**run).clone();
            run.abandon_attempt(&policy, now);
            self.put_run(run);
            return None;
        }
        if is_stopping {
            return None;
        }
        let timeout = job.and_then(|it| it.max_completion_time)?;
        let mut timeout = Duration::from_secs(timeout.into());
        if run.chunk_end.is_some() {
            timeout += super::chunks::REPORT_TIME;
        }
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

    /// Returns the monotonic time at which `timeout` has elapsed after `since`. The result is
    /// cached per run, so later wall-clock changes do not move it.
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

    /// Schedules a wake-up for the job's next due time. An overdue time gets none, because it waits
    /// for a run to end.
    fn update_due_queue(&mut self, name: &JobName) {
        let job = self.state.jobs.get(name).filter(|it| !it.disabled);
        let due = job.and_then(|it| it.schedule()?.next_due());
        let due = due.filter(|it| *it > self.now.wall);
        self.due_queue.set(name, due);
    }
}
