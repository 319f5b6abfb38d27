//! Stores and indexes the members of arrays and gangs. Only changed members are reconciled, so a
//! step's cost does not depend on the size of a run.

use super::{ChronosScheduler, statuses::DROP_OUTPUT_QUOTA_PERCENT, timers::ChronosTimer};
use crate::runs::{MemberCounts, Run, RunId, RunOutcome};
use imbl::OrdMap;
use std::{collections::BTreeSet, sync::Arc};

/// An array retains this many successful members, so that their logs can be found.
const MAX_RETAINED_SUCCESSES: u32 = 1000;
/// The end of the output is stored for this many members of each outcome.
const MAX_OUTPUTS: u32 = 100;

/// What is derived from the members' records.
#[derive(Debug, Default)]
pub(super) struct MemberIndex {
    /// The counts of each run that has members. The read view shares them.
    pub counts: OrdMap<RunId, MemberCounts>,
    /// The members to reconcile with their job.
    pub dirty: BTreeSet<RunId>,
    /// The members whose retry delay is over.
    pub ready: BTreeSet<RunId>,
}

impl MemberIndex {
    pub fn counts_of(&self, run: &RunId) -> MemberCounts {
        self.counts.get(run).copied().unwrap_or_default()
    }
}

impl ChronosScheduler {
    /// Has a run or a member reconciled.
    pub(super) fn mark_dirty(&mut self, id: RunId) {
        self.dirty_jobs.insert(id.job.clone());
        if self
            .state
            .members
            .get(&id)
            .is_some_and(|it| !it.is_finished())
        {
            self.members.dirty.insert(id);
        }
    }

    pub(super) fn mark_members_dirty(&mut self, run: &RunId) {
        let members = self.state.members_of(run).filter(|it| !it.is_finished());
        self.members.dirty.extend(members.map(|it| it.id.clone()));
    }

    /// Inserts or updates a member, or forgets it if it is one success of many.
    pub(super) fn put_member(&mut self, mut member: Run) {
        if !member.has_task() {
            // The task has ended without a report, so no later index is known to have run.
            self.return_rest_of_chunk(&mut member);
        }
        let (id, run_id) = (member.id.clone(), member.id.whole());
        let Some(run) = self.state.runs.get(&run_id).cloned() else {
            return;
        };
        let mut counts = self.members.counts_of(&run_id);
        self.work_budget = self.work_budget.saturating_sub(1);
        self.dirty_jobs.insert(id.job.clone());
        member.prune_attempts(1);
        let is_success = member.outcome() == Some(RunOutcome::Succeeded);
        if !member.has_task() {
            self.record_member_maxima(&run, &member);
            if self.deadlines.remove(&id).is_some() {
                // Otherwise each ended task would leave a timer behind until its time limit.
                self.timers
                    .reset(self.now.monotonic, ChronosTimer::Member(id.clone()));
            }
            if *counts.of(&member) >= MAX_OUTPUTS && id.index != Some(0) {
                member
                    .attempts
                    .iter_mut()
                    .for_each(|it| it.last_lines.clear());
            }
            if run.is_gang() && !is_success && counts.unsuccessful() == 0 {
                self.mark_members_dirty(&run_id);
            }
        }
        let max_retained = if self.is_storage_above(DROP_OUTPUT_QUOTA_PERCENT, &id.job) {
            1
        } else {
            MAX_RETAINED_SUCCESSES
        };
        if is_success && counts.retained >= max_retained && id.index != Some(0) {
            return self.remove_member(&id);
        }
        let member = Arc::new(member);
        if let Some(previous) = self.state.members.insert(id.clone(), member.clone()) {
            self.unindex_member(&previous);
        }
        self.index_member(&member);
        self.changes.mark_run(id);
    }

    /// Raises the run's longest duration and largest usage to those of an ended task.
    fn record_member_maxima(&mut self, run: &Run, member: &Run) {
        let (Some(tasks), Some(attempt)) = (&run.tasks, member.last_attempt()) else {
            return;
        };
        let usage = tasks
            .usage
            .into_iter()
            .chain(attempt.usage())
            .reduce(|a, b| a.max(b));
        let longest = tasks
            .longest_seconds
            .max(member.task_seconds().unwrap_or(0));
        if (usage, longest) != (tasks.usage, tasks.longest_seconds) {
            let mut tasks = tasks.clone();
            (tasks.usage, tasks.longest_seconds) = (usage, longest);
            self.put_run(Run {
                tasks: Some(tasks),
                ..run.clone()
            });
        }
    }

    pub(super) fn remove_member(&mut self, id: &RunId) {
        if let Some(member) = self.state.members.remove(id) {
            self.unindex_member(&member);
            self.usage.remove(id, self.now);
            self.changes.mark_run(id.clone());
        }
    }

    /// Removes the selected members of a run.
    pub(super) fn remove_members(&mut self, run: &RunId, is_selected: impl Fn(&Run) -> bool) {
        let members = self.state.members_of(run).filter(|it| is_selected(it));
        for id in Vec::from_iter(members.map(|it| it.id.clone())) {
            self.remove_member(&id);
        }
    }

    pub(super) fn index_member(&mut self, member: &Run) {
        self.members
            .counts
            .entry(member.id.whole())
            .or_default()
            .add(member);
        self.track_usage(member);
        if let Some(task_id) = member.awaited_task() {
            self.runs_by_task
                .insert(task_id.to_owned(), member.id.clone());
        }
        if !member.is_finished() {
            self.members.dirty.insert(member.id.clone());
        }
    }

    fn unindex_member(&mut self, member: &Run) {
        let counts = self.members.counts.entry(member.id.whole()).or_default();
        counts.remove(member);
        if *counts == MemberCounts::default() {
            self.members.counts.remove(&member.id.whole());
        }
        if let Some(task_id) = member.awaited_task() {
            self.runs_by_task.remove(task_id);
        }
        self.members.dirty.remove(&member.id);
        self.members.ready.remove(&member.id);
    }
}
