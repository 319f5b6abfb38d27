//! What follows from the end of a run: the job's counters, its children, and what is kept.

use super::{Jobs, workflows::lets_children_run, reconcile::OPEN};
use crate::{
    Job,
    graph::JobName,
    job::{ParentRule, Trigger},
    notification::{Cause, Event, News},
    runs::{self, Due, End, Given, Reason, Run, RunId, State, Stop},
};
use std::{collections::BTreeSet, mem, sync::Arc};

/// So many times more runs of a job than usual are kept for others that failed after them.
const ROOM: usize = 10;

/// From so many of a hundred bytes of the quota on only the last run of a job is kept, and the last attempt of a run: others
/// need the room to run.
pub(super) const TIGHT: u64 = 70;
/// From here on a run that has succeeded and has children does not end: they need room to wait for their turn.
const FULL: u64 = 92;
/// From here on it is not even written down that there was no place for a child.
const FULLER: u64 = 98;

impl Jobs {
    /// Does everything that a run's end is the reason for. It is done in the step that stores the end: once.
    pub(super) fn follow(&mut self, run: &Arc<Run>) {
        let name = &run.id.job;
        let job = self.state.jobs.get(name).cloned();
        let Some(job) = job.filter(|_| run.stop != Some(Stop::Removed)) else {
            // Its job was removed, and one that has its name now has nothing to do with it.
            return self.forget_run(&run.id);
        };
        match run.end() {
            Some(End::Succeeded) => self.count_success(&job, run),
            Some(End::Failed | End::Excused) => self.count_failure(&job, run),
            _ => {}
        }
        if lets_children_run(run) {
            self.start_children(run);
        }
        self.ended.insert(name.clone());
    }

    fn count_success(&mut self, job: &Job, run: &Run) {
        let mut job = job.clone();
        job.tally.success_count = job.tally.success_count.saturating_add(1);
        job.tally.errors_since_last_success = 0;
        job.tally.last_success = self.now.wall.to_string();
        let has_ended = job.schedule().is_some_and(|it| it.due().is_none());
        let is_done = has_ended && !job.disabled && self.was_last(run);
        job.disabled |= is_done;
        let job = self.put_job(job);
        if is_done {
            self.tell(News::new(Event::Disabled(Cause::Completed), &job));
        }
    }

    /// Whether the schedule has started nothing else that is under way, and its last run has succeeded: this one, or one
    /// that was quicker.
    fn was_last(&self, run: &Run) -> bool {
        let ends = |it: &Run| matches!(it.cause, runs::Cause::Schedule(Due { ends: true, .. }));
        let is_good = |it: &Run| it.end() == Some(End::Succeeded);
        let mut runs = self.state.runs_of(&run.id.job);
        let mut later = runs.clone().filter(|it| it.id >= run.id);
        let is_scheduled = |it: &Run| matches!(it.cause, runs::Cause::Schedule(_));
        is_scheduled(run)
            && later.any(|it| ends(it) && is_good(it))
            && runs.all(|it| it.is_over() || !is_scheduled(it))
    }

    fn count_failure(&mut self, job: &Job, run: &Arc<Run>) {
        let mut job = job.clone();
        let failures = job.tally.errors_since_last_success.saturating_add(1);
        job.tally.error_count = job.tally.error_count.saturating_add(1);
        job.tally.errors_since_last_success = failures;
        job.tally.last_error = self.now.wall.to_string();
        let most = self.settings.disable_after_failures;
        let is_hopeless = most > 0 && failures >= most && !job.disabled;
        job.disabled |= is_hopeless;
        let job = self.put_job(job);
        self.tell(News::failed(&job, run));
        if is_hopeless {
            let event = Event::Disabled(Cause::Failures(failures));
            self.tell(News::new(event, &job));
        }
    }

    /// Whether the children of a job had better start later.
    pub(super) fn lacks_room_for_children(&self, job: &JobName) -> bool {
        let is_full = self.room.would_be_beyond(FULL, self.promised());
        is_full && self.state.graph.children(job).next().is_some()
    }

    /// Starts those whose turn has come.
    fn start_children(&mut self, run: &Run) {
        let parent = &run.id.job;
        let graph = &self.state.graph;
        let children: Vec<JobName> = graph.children(parent).cloned().collect();
        let parents = children.iter().flat_map(|it| graph.parents(it));
        let after = graph.after(&run.flow.job, parents.map(|it| &it.parent));
        for child in children {
            let has_caught_up = self.state.graph.count(parent, &child);
            self.touched.links(&child);
            if self.is_turn(run, &child, &after, has_caught_up) {
                let cause = runs::Cause::Parent(run.id.clone());
                let next = self.start(&child, cause, Some(run.flow.clone()), Given::default());
                self.thin_out(&next);
            }
        }
    }

    /// One run that waits to begin is enough for a job: a later one that would do the same is only written down. So is one
    /// for which there is no place.
    fn thin_out(&mut self, id: &RunId) {
        let mut others = self.open_runs(&id.job);
        others.retain(|it| it.id != *id);
        let does_the_same = |it: &Arc<Run>| it.waits_to_begin() && it.given.is_nothing();
        let reason = if others.iter().any(does_the_same) {
            Reason::Merged
        } else if others.len() >= OPEN {
            Reason::TooMany
        } else if self.room.obstacle(self.promised()).is_some() {
            // It could wait, but in the end all would, and nobody could be launched.
            Reason::NoRoom
        } else {
            return;
        };
        if self.room.would_be_beyond(FULLER, self.touched.bytes()) {
            self.forget_run(id);
        } else if let Some(run) = self.state.runs.get(id) {
            let run = (**run).clone();
            self.put_run(run.over(self.now.wall, End::Skipped(reason)));
        }
    }

    /// Whether a child starts after this run of a parent. `after`: the parents to which its workflow run comes.
    ///
    /// Where one workflow run comes by all parents, it starts once in each: after the first of them has
    /// succeeded in it, or after all have, as its job says. Parents that run on their own are counted, as in
    /// Chronos: it starts when the last one has caught up with the others. So are those whose run in it became one
    /// with that of another workflow run.
    fn is_turn(
        &self,
        run: &Run,
        child: &JobName,
        after: &BTreeSet<JobName>,
        has_caught_up: bool,
    ) -> bool {
        let (graph, flow) = (&self.state.graph, &run.flow);
        let waits_for_one = self.state.jobs.get(child).is_some_and(
            |it| matches!(&it.trigger, Trigger::Parents(it) if it.rule == ParentRule::Any),
        );
        let mut parents = graph.parents(child).iter().map(|it| &it.parent);
        let comes_by_all = parents.clone().all(|it| after.contains(it));
        match (comes_by_all, waits_for_one) {
            (true, _) if self.flows.has(flow, child) => false,
            (_, true) => true,
            (true, false) => {
                let has_merged = parents.clone().any(|it| self.flows.has_merged(flow, it));
                let is_done = |it: &JobName| {
                    self.flows.has_success(flow, it) || self.flows.has_merged(flow, it)
                };
                parents.all(is_done) && (!has_merged || has_caught_up)
            }
            (false, false) => has_caught_up,
        }
    }

    /// Makes a run that waits from now on.
    pub(super) fn start(
        &mut self,
        job: &JobName,
        cause: runs::Cause,
        flow: Option<RunId>,
        given: Given,
    ) -> RunId {
        let id = RunId {
            job: job.clone(),
            at: self.fresh(job),
        };
        self.put_run(Run {
            given,
            ..Run::new(id.clone(), cause, flow)
        });
        id
    }

    /// Writes down that due times have no run. When the last entry of the job says the same of those right before,
    /// it says it of these, too.
    pub(super) fn skip(&mut self, job: &JobName, due: Due, reason: Reason) {
        let end = End::Skipped(reason);
        let last = self.state.runs_of(job).next_back().cloned();
        // A run that somebody wanted, and that waited already, may be for one in between.
        let has_between = |before: Due| {
            let is_between = |it: Due| before.last < it.first && it.first < due.first;
            let mut runs = self.state.runs_of(job);
            runs.any(|it| matches!(it.cause, runs::Cause::Schedule(it) if is_between(it)))
        };
        if let Some(last) = last.filter(|it| it.end() == Some(end) && !it.has_begun())
            && let runs::Cause::Schedule(before) = last.cause
            && !has_between(before)
        {
            let due = Due {
                first: before.first,
                count: before.count.saturating_add(due.count),
                ..due
            };
            let merged = Run {
                cause: runs::Cause::Schedule(due),
                ..(*last).clone()
            };
            return self.put_run(merged.over(self.now.wall, end));
        }
        let id = RunId {
            job: job.clone(),
            at: self.fresh(job),
        };
        let entry = Run::new(id, runs::Cause::Schedule(due), None);
        self.put_run(entry.over(self.now.wall, end));
    }

    /// Forgets the oldest runs that are over of jobs that have one more, but none of a workflow run that goes on: what
    /// has happened in it decides what still will. Successes before a failure are kept longer, as far as there is room.
    ///
    /// Where something waits for room, it is made by all jobs: those whose runs took it may never run again.
    pub(super) fn trim(&mut self) {
        if !self.ended.is_empty() && (self.is_held || !self.held.is_empty()) {
            let over = self.state.runs.values().filter(|it| it.is_over());
            self.ended.extend(over.map(|it| it.id.job.clone()));
        }
        for job in mem::take(&mut self.ended) {
            self.trim_job(&job);
        }
    }

    fn trim_job(&mut self, job: &JobName) {
        let kept = match self.room.is_beyond(TIGHT) {
            true => usize::from(!self.is_crowded()),
            false => self.settings.kept_runs,
        };
        if self.is_crowded() {
            self.forget_versions(job, usize::MAX);
        }
        let runs = self.state.runs_of(job);
        let over: Vec<&Arc<Run>> = runs.filter(|it| it.is_over()).collect();
        let surplus = over.len().saturating_sub(kept);
        let has_room = over.len() <= ROOM * self.settings.kept_runs;
        // Where nothing comes after a job, and it comes after one alone, nothing is decided by it.
        let graph = &self.state.graph;
        let decides = graph.children(job).next().is_some() || graph.parents(job).len() > 1;
        let may_decide = |it: &Run| self.flows.needs(it) || has_room && self.flows.may_need(it);
        let is_needed = |it: &Run| decides && may_decide(it);
        let old = over.iter().take(surplus).filter(|it| !is_needed(it));
        let old: Vec<RunId> = old.map(|it| it.id.clone()).collect();
        old.iter().for_each(|it| self.forget_run(it));
    }
}

impl Run {
    /// Whether somebody started it by hand: then it runs also when its job is disabled.
    pub(super) fn is_wanted_by_hand(&self) -> bool {
        self.is_wanted || matches!(self.cause, runs::Cause::Manual | runs::Cause::Repeat(_))
    }

    /// Whether it has never had a task, and could.
    pub(super) fn waits_to_begin(&self) -> bool {
        matches!(self.state, State::Waiting { .. }) && !self.has_begun()
    }
}
