//! What is to happen to the runs of a job next: the one rule for all of them.

use super::{Jobs, timers::Timer};
use crate::{
    Job,
    graph::JobName,
    runs::{Cause, Due, End, Given, Reason, Run, State, Stop},
    schedule::{self, Misfire, Skipped},
};
use std::{sync::Arc, time::Duration};
use tepui_driver_machine::{Instant, Timestamp};

/// Runs of a job that are not over: each has a row, and one that fails can wait for years.
pub(super) const OPEN: usize = 1000;

/// So long the end of a run waits for room for its children. Where all wait for each other, some have to do without.
const PATIENCE: Duration = Duration::from_secs(3600);
/// So often it looks whether there is some.
const LOOK: Duration = Duration::from_secs(1);

/// When a run will have lasted for too long.
#[derive(Clone, Copy, Debug)]
pub(super) struct Deadline {
    since: Timestamp,
    limit: Duration,
    at: Instant,
}

impl Jobs {
    /// Looks at a job: what is due gets its run, what can start waits for offers, what has taken too long is
    /// ended or given up. Whatever is changed here has it looked at again.
    pub(super) fn tend(&mut self, name: &JobName) {
        self.held.remove(name);
        if let Some(job) = self.state.jobs.get(name).cloned() {
            self.come_back(name, &job);
        }
        let job = self.state.jobs.get(name).cloned();
        if let Some(job) = &job {
            self.take_turn(name, job);
        }
        let open = self.open_runs(name);
        let has_begun = open.iter().any(|it| it.has_begun());
        let mut may_begin = job.as_ref().is_some_and(|it| it.concurrent) || !has_begun;
        let mut wakes = Vec::new();
        for run in &open {
            wakes.extend(match (&job, run.state) {
                (Some(job), State::Waiting { until }) => {
                    let may_start = run.has_begun() || may_begin;
                    may_begin &= job.concurrent;
                    let wake = self.wait(job, run, until, may_start);
                    wake.map(|it| self.now.at + it.since(self.now.wall))
                }
                _ => self.watch(job.as_deref(), run),
            });
        }
        if let Some(wake) = wakes.into_iter().min() {
            self.timers.set(wake, Timer::Job(name.clone()));
        }
        self.plan(name);
    }

    /// Gives a due time its run, and writes down those that get none.
    ///
    /// Only when no other run waits to begin, and for a job that may not run twice at once when none is left:
    /// until then its due times wait in its schedule. So they do when there is no room for any run.
    fn take_turn(&mut self, name: &JobName, job: &Job) {
        let now = self.now.wall;
        let due = job.schedule().and_then(|it| it.due());
        if job.disabled || due.is_none_or(|it| it > now) {
            return;
        }
        let open = self.open_runs(name);
        let waits = open.iter().find(|it| it.waits_to_begin());
        if waits.is_none() && !job.concurrent && !open.is_empty() {
            return;
        }
        if let Some(waits) = waits {
            // It is for both, where nobody cares how late it is.
            if job.misfire == Misfire::default() && waits.given.is_nothing() {
                self.merge_due(name, job, waits);
            }
            return;
        }
        if self.is_crowded() {
            self.held.insert(name.clone());
            self.ended.insert(name.clone());
            return;
        }
        let (mut job, misfire) = (job.clone(), job.misfire);
        let Some(schedule) = job.schedule_mut() else {
            return;
        };
        let turn = schedule.turn(now, &misfire);
        let ends = schedule.due().is_none();
        self.put_job(job);
        self.skip_all(name, turn.skipped);
        if let Some(at) = turn.run {
            let due = Due {
                ends,
                ..Due::at(at)
            };
            match open.len() < OPEN {
                true => drop(self.start(name, Cause::Schedule(due), None, Given::default())),
                false => self.skip(name, due, Reason::TooMany),
            }
        }
    }

    /// Writes down due times that have no run.
    pub(super) fn skip_all(&mut self, name: &JobName, skipped: Vec<Skipped>) {
        for it in skipped {
            let due = Due {
                first: it.first,
                last: it.last,
                count: it.count,
                ends: false,
            };
            let reason = match it.reason {
                schedule::Reason::TooLate => Reason::TooLate,
                schedule::Reason::Merged => Reason::Merged,
            };
            self.skip(name, due, reason);
        }
    }

    /// Due times come while a run still waits to begin: it is for them, too.
    fn merge_due(&mut self, name: &JobName, job: &Job, waits: &Run) {
        let mut job = job.clone();
        let Some(schedule) = job.schedule_mut() else {
            return;
        };
        let turn = match waits.cause {
            Cause::Schedule(_) => schedule.join(self.now.wall),
            _ => schedule.turn(self.now.wall, &Misfire::default()),
        };
        let ends = schedule.due().is_none();
        self.put_job(job);
        self.skip_all(name, turn.skipped);
        let Some(at) = turn.run else { return };
        let due = Due::at(at);
        if waits.cause == Cause::Manual {
            // From now on it is the schedule's, too.
            self.put_run(Run {
                cause: Cause::Schedule(Due { ends, ..due }),
                is_wanted: true,
                ..waits.clone()
            });
            return;
        }
        self.skip(name, due, Reason::Merged);
        if let (true, Cause::Schedule(due)) = (ends, waits.cause.clone()) {
            self.put_run(Run {
                cause: Cause::Schedule(Due { ends, ..due }),
                ..waits.clone()
            });
        }
    }

    /// A run that has no task. Answers when something about it changes by itself.
    fn wait(
        &mut self,
        job: &Job,
        run: &Arc<Run>,
        until: Option<Timestamp>,
        may_start: bool,
    ) -> Option<Timestamp> {
        let now = self.now.wall;
        let over = |end| (**run).clone().over(now, end);
        if job.disabled && !run.is_wanted_by_hand() {
            // One that has begun was trying again.
            let end = match (run.has_begun(), job.soft_error) {
                (false, _) => End::Skipped(Reason::Disabled),
                // Its agent was taken down, and no attempt of it has failed.
                _ if run.failures == 0 => End::Killed,
                (true, false) => End::Failed,
                (true, true) => End::Excused,
            };
            self.put_run(over(end));
            return None;
        }
        // Who would pause for longer than the job says does so since the clock was set back.
        let flag = self.settings.failure_retry;
        let pause = job.retry.pause(run.failures.saturating_sub(1), flag);
        let mut wake = until.filter(|it| *it > now && it.since(now) <= pause);
        if wake.is_some() {
            // The clock may have been set back since it was ready.
            self.queue.remove(&run.id);
            return wake;
        }
        if let Cause::Schedule(due) = run.cause
            && !run.has_begun()
            && !run.is_wanted
        {
            if job.misfire.is_too_late(due.last, now) {
                self.put_run(over(End::Skipped(Reason::TooLate)));
                return None;
            }
            let patience = job.misfire.patience();
            wake = patience.map(|it| due.last.after(it).after(Duration::from_millis(1)));
        }
        if !may_start {
            // It may have been its turn, before the job was changed.
            self.queue.remove(&run.id);
        } else {
            let (need, is_changed) = self.needs.learn(&run.id.job, job, &self.settings);
            if self.queue.insert(&run.id, job.high_priority, &need) || is_changed {
                self.appetite.want(&need.kind.role, self.now.at);
            }
        }
        wake
    }

    /// A run that has a task, or waits for a report. Answers when something about it changes by itself.
    fn watch(&mut self, job: Option<&Job>, run: &Arc<Run>) -> Option<Instant> {
        let (now, rules) = (self.now.wall, self.rules(run));
        let attempt = run.attempt()?;
        let lost = attempt
            .last
            .as_ref()
            .filter(|_| run.has_task() && attempt.is_lost());
        if run.stop.is_some() && !run.has_task() {
            let mut run = (**run).clone();
            run.give_up(&rules, now);
            self.put_run(run);
            return None;
        }
        if run.state == State::Reporting && (attempt.report.is_some() || !rules.is_async) {
            let since = attempt.last.as_ref().map_or(now, |it| it.since);
            let end = self.deadline(run, since, PATIENCE);
            if end > self.now.at && self.lacks_room_for_children(&run.id.job) {
                return Some(end.min(self.now.at + LOOK));
            }
            // There is room for what comes after it, or its job says something else now: nobody will report anything.
            let mut run = (**run).clone();
            run.report(true, &rules, now);
            self.put_run(run);
            return None;
        }
        if run.stop.is_some() && lost.is_none() {
            self.end_task(run);
        }
        if let Some(lost) = lost {
            if !self.session.knows_lost(&attempt.task_id) {
                // The masters are asked, and answer.
                return None;
            }
            let patience = self.settings.unreachable_timeout;
            let deadline = self.deadline(run, lost.since, patience);
            if deadline > self.now.at {
                return Some(deadline);
            }
            // Should its task come back, it is killed as unknown.
            let mut run = (**run).clone();
            run.give_up(&rules, now);
            self.put_run(run);
            return None;
        }
        if run.stop.is_some() {
            return None;
        }
        let limit = job.and_then(|it| it.max_completion_time)?;
        let limit = Duration::from_secs(limit.into());
        let deadline = self.deadline(run, attempt.started_at?, limit);
        if deadline > self.now.at {
            return Some(deadline);
        }
        self.put_run(Run {
            stop: Some(Stop::TimedOut),
            ..(**run).clone()
        });
        None
    }

    /// When something about a run that has lasted since then will have lasted for so long. Once that is known it
    /// stays, whoever sets the clock.
    fn deadline(&mut self, run: &Run, since: Timestamp, limit: Duration) -> Instant {
        let known = self.deadlines.get(&run.id);
        if let Some(known) = known.filter(|it| it.since == since && it.limit == limit) {
            return known.at;
        }
        let left = limit.saturating_sub(self.now.wall.since(since));
        let at = self.now.at + left;
        let deadline = Deadline { since, limit, at };
        self.deadlines.insert(run.id.clone(), deadline);
        at
    }

    /// Wakes up when a job is due next. Times that have passed wait for the end of a run.
    fn plan(&mut self, name: &JobName) {
        let job = self.state.jobs.get(name).filter(|it| !it.disabled);
        let due = job.and_then(|it| it.schedule()?.due());
        let due = due.filter(|it| *it > self.now.wall);
        self.calendar.set(name, due);
    }
}
