//! Handles the end of a run: job counters, dependent jobs and history retention.

use super::{ChronosScheduler, reconcile::MAX_UNFINISHED_RUNS, workflows::triggers_children};
use crate::{
    Job,
    graph::JobName,
    job::{JobTrigger, ParentRule},
    notification::{DisableReason, NotificationEvent, OwnerNotification},
    runs::{
        self, DueTimes, Run, RunId, RunOutcome, RunOverrides, RunState, SkipReason, StopReason,
        TaskSet,
    },
};
use std::{collections::BTreeSet, mem, sync::Arc};

/// Successful runs that a retry in their workflow run would need are retained up to this multiple
/// of the usual history length.
const RETRY_RETENTION_FACTOR: usize = 10;

/// Finished runs other than a job's latest retain only the successful members below this index.
const OLD_SUCCESSES: u32 = 16;
/// A finished run is not retained if it and the later ones have more unsuccessful members than this,
/// unless no later one has any.
const MAX_UNSUCCESSFUL_MEMBERS: u32 = 10_000;

/// Storage quota usage, in percent, above which only the last run of a job and the last attempt of
/// a run are retained, to leave space for new runs.
pub(super) const SHRINK_HISTORY_QUOTA_PERCENT: u64 = 70;
/// Storage quota usage, in percent, above which a successful run with children is not completed
/// yet, because the children's runs would need space.
const DELAY_CHILDREN_QUOTA_PERCENT: u64 = 92;
/// Storage quota usage, in percent, above which a skipped child run is not even recorded.
const DROP_SKIPS_QUOTA_PERCENT: u64 = 98;

impl ChronosScheduler {
    /// Applies all effects of a run's end. Called exactly once, in the step that stores the end.
    pub(super) fn handle_run_finished(&mut self, run: &Arc<Run>) {
        let name = &run.id.job;
        let job = self.state.jobs.get(name).cloned();
        let Some(job) = job.filter(|_| run.stop != Some(StopReason::Removed)) else {
            // The job was deleted, and a new job of the same name is unrelated to this run.
            return self.remove_run(&run.id);
        };
        self.report_run_ended(run);
        match run.outcome() {
            Some(RunOutcome::Succeeded) => self.record_success(&job, run),
            Some(RunOutcome::Failed | RunOutcome::Excused) => self.record_failure(&job, run),
            _ => {}
        }
        if triggers_children(run) {
            self.start_children(run);
        }
        self.jobs_to_prune.insert(name.clone());
    }

    fn record_success(&mut self, job: &Job, run: &Run) {
        let mut job = job.clone();
        job.tally.success_count = job.tally.success_count.saturating_add(1);
        job.tally.errors_since_last_success = 0;
        job.tally.last_success = self.now.wall.to_string();
        let is_exhausted = job.schedule().is_some_and(|it| it.next_due().is_none());
        let is_complete = is_exhausted && !job.disabled && self.is_schedule_complete(run);
        job.disabled |= is_complete;
        let job = self.put_job(job);
        if is_complete {
            self.queue_notification(OwnerNotification::new(
                NotificationEvent::Disabled(DisableReason::Completed),
                &job,
            ));
        }
    }

    /// Returns whether the schedule is complete: `run` was scheduled, no scheduled run is
    /// unfinished, and the final one has succeeded. That is either `run` or a later run that
    /// finished sooner.
    fn is_schedule_complete(&self, run: &Run) -> bool {
        let is_final = |it: &Run| {
            matches!(
                it.cause,
                runs::RunCause::Schedule(DueTimes { ends: true, .. })
            )
        };
        let is_success = |it: &Run| it.outcome() == Some(RunOutcome::Succeeded);
        let mut runs = self.state.runs_of(&run.id.job);
        let mut later = runs.clone().filter(|it| it.id >= run.id);
        let is_scheduled = |it: &Run| matches!(it.cause, runs::RunCause::Schedule(_));
        is_scheduled(run)
            && later.any(|it| is_final(it) && is_success(it))
            && runs.all(|it| it.is_finished() || !is_scheduled(it))
    }

    fn record_failure(&mut self, job: &Job, run: &Arc<Run>) {
        let mut job = job.clone();
        let failures = job.tally.errors_since_last_success.saturating_add(1);
        job.tally.error_count = job.tally.error_count.saturating_add(1);
        job.tally.errors_since_last_success = failures;
        job.tally.last_error = self.now.wall.to_string();
        let max_failures = self.settings.disable_after_failures;
        let should_disable = max_failures > 0 && failures >= max_failures && !job.disabled;
        job.disabled |= should_disable;
        let job = self.put_job(job);
        self.queue_notification(OwnerNotification::run_failed(&job, run));
        if should_disable {
            let event = NotificationEvent::Disabled(DisableReason::Failures(failures));
            self.queue_notification(OwnerNotification::new(event, &job));
        }
    }

    /// Returns whether the job has children and the storage quota is too full for their runs.
    pub(super) fn should_delay_children(&self, job: &JobName) -> bool {
        let is_full = self
            .quota
            .would_exceed_percent(DELAY_CHILDREN_QUOTA_PERCENT, self.pending_bytes());
        is_full && self.state.graph.children(job).next().is_some()
    }

    /// Counts the run's success for each child and starts the children that it triggers.
    fn start_children(&mut self, run: &Run) {
        let parent = &run.id.job;
        let graph = &self.state.graph;
        let children: Vec<JobName> = graph.children(parent).cloned().collect();
        let parents = children.iter().flat_map(|it| graph.parents(it));
        let reachable = graph.reachable_from(&run.flow.job, parents.map(|it| &it.parent));
        for child in children {
            let has_caught_up = self.state.graph.record_success(parent, &child);
            self.changes.mark_links(&child);
            if self.should_start_child(run, &child, &reachable, has_caught_up) {
                let cause = runs::RunCause::Parent(run.id.clone());
                let child_run = self.create_run(
                    &child,
                    cause,
                    Some(run.flow.clone()),
                    RunOverrides::default(),
                );
                self.skip_if_redundant_or_over_limit(&child_run);
            }
        }
    }

    /// Marks a new child run as skipped if an equivalent run is already queued, if the job has too
    /// many unfinished runs, or if the storage quota is exhausted.
    fn skip_if_redundant_or_over_limit(&mut self, id: &RunId) {
        let mut others = self.unfinished_runs(&id.job);
        others.retain(|it| it.id != *id);
        let is_equivalent =
            |it: &Arc<Run>| it.awaits_first_attempt() && it.given.is_empty() && !it.is_partial();
        let reason = if others.iter().any(is_equivalent) {
            SkipReason::Merged
        } else if others.len() >= MAX_UNFINISHED_RUNS {
            SkipReason::TooMany
        } else if self.quota.launch_blocker(self.pending_bytes()).is_some()
            || !others.is_empty() && self.is_over_share(&id.job)
        {
            // The run could wait, but waiting runs would eventually fill the quota and block every
            // launch.
            SkipReason::NoRoom
        } else {
            return;
        };
        if self
            .quota
            .would_exceed_percent(DROP_SKIPS_QUOTA_PERCENT, self.changes.estimated_bytes())
        {
            self.remove_run(id);
        } else if let Some(run) = self.state.runs.get(id) {
            let run = (**run).clone();
            self.put_run(run.into_finished(self.now.wall, RunOutcome::Skipped(reason)));
        }
    }

    /// Returns whether `child` starts after this run of a parent. `reachable` holds the parents
    /// that the workflow run can reach.
    ///
    /// If the workflow run reaches all parents, the child starts once per workflow run: after the
    /// first parent succeeds in it, or after all do, depending on its [`ParentRule`]. Independently
    /// triggered parents are counted as in Chronos: the child starts when the slowest has caught up
    /// with the others. Counting also applies to a parent whose run was merged into a run of
    /// another workflow run.
    fn should_start_child(
        &self,
        run: &Run,
        child: &JobName,
        reachable: &BTreeSet<JobName>,
        has_caught_up: bool,
    ) -> bool {
        let (graph, workflow) = (&self.state.graph, &run.flow);
        let needs_any_parent = self.state.jobs.get(child).is_some_and(
            |it| matches!(&it.trigger, JobTrigger::Parents(it) if it.rule == ParentRule::Any),
        );
        let mut parents = graph.parents(child).iter().map(|it| &it.parent);
        let reaches_all_parents = parents.clone().all(|it| reachable.contains(it));
        match (reaches_all_parents, needs_any_parent) {
            (true, _) if self.workflows.contains_job(workflow, child) => false,
            (_, true) => true,
            (true, false) => {
                let has_merged = parents
                    .clone()
                    .any(|it| self.workflows.has_merged(workflow, it));
                let is_satisfied = |it: &JobName| {
                    self.workflows.has_success(workflow, it)
                        || self.workflows.has_merged(workflow, it)
                };
                parents.all(is_satisfied) && (!has_merged || has_caught_up)
            }
            (false, false) => has_caught_up,
        }
    }

    /// Creates a queued run.
    pub(super) fn create_run(
        &mut self,
        job: &JobName,
        cause: runs::RunCause,
        workflow: Option<RunId>,
        overrides: RunOverrides,
    ) -> RunId {
        let id = RunId::new(job.clone(), self.next_unique_timestamp(job));
        self.put_run(Run {
            given: overrides,
            tasks: self.state.jobs.get(job).and_then(|it| TaskSet::of(it)),
            ..Run::new(id.clone(), cause, workflow)
        });
        id
    }

    /// Records skipped due times. If the job's latest record skips the immediately preceding times
    /// for the same reason, that record is extended.
    pub(super) fn record_skip(&mut self, job: &JobName, due: DueTimes, reason: SkipReason) {
        let outcome = RunOutcome::Skipped(reason);
        let last = self.state.runs_of(job).next_back().cloned();
        // A manual run that was already queued may have taken over a due time in between.
        let has_between = |previous: DueTimes| {
            let is_between = |it: DueTimes| previous.last < it.first && it.first < due.first;
            let mut runs = self.state.runs_of(job);
            runs.any(|it| matches!(it.cause, runs::RunCause::Schedule(it) if is_between(it)))
        };
        if let Some(last) = last.filter(|it| it.outcome() == Some(outcome) && !it.has_started())
            && let runs::RunCause::Schedule(previous) = last.cause
            && !has_between(previous)
        {
            let due = DueTimes {
                first: previous.first,
                count: previous.count.saturating_add(due.count),
                ..due
            };
            let merged = Run {
                cause: runs::RunCause::Schedule(due),
                ..(*last).clone()
            };
            return self.put_run(merged.into_finished(self.now.wall, outcome));
        }
        let id = RunId::new(job.clone(), self.next_unique_timestamp(job));
        let entry = Run::new(id, runs::RunCause::Schedule(due), None);
        self.put_run(entry.into_finished(self.now.wall, outcome));
    }

    /// Prunes the oldest finished runs of the jobs in `jobs_to_prune`. Runs of an unfinished
    /// workflow run are kept, because they determine which children still start. Successes that
    /// precede a failure are kept longer, within a limit, for a retry. Failures make way only for
    /// later failures.
    ///
    /// If work is blocked on the storage quota, all jobs are pruned, because the jobs that use the
    /// space may never run again.
    pub(super) fn prune_history(&mut self) {
        if !self.jobs_to_prune.is_empty()
            && (self.is_launch_blocked || !self.deferred_jobs.is_empty())
        {
            let finished = self.state.runs.values().filter(|it| it.is_finished());
            self.jobs_to_prune
                .extend(finished.map(|it| it.id.job.clone()));
        }
        for job in mem::take(&mut self.jobs_to_prune) {
            self.prune_job_history(&job);
        }
    }

    fn prune_job_history(&mut self, job: &JobName) {
        let max_retained = if self.is_storage_above(SHRINK_HISTORY_QUOTA_PERCENT, job) {
            usize::from(!self.is_quota_nearly_full())
        } else {
            self.settings.retained_runs
        };
        if self.is_quota_nearly_full() {
            self.remove_oldest_versions(job, usize::MAX);
        }
        let runs = self.state.runs_of(job);
        let finished: Vec<&Arc<Run>> = runs.filter(|it| it.is_finished()).collect();
        let is_within_limit =
            finished.len() <= RETRY_RETENTION_FACTOR * self.settings.retained_runs;
        // The runs of a job with no children and at most one parent never decide whether another
        // run starts.
        let graph = &self.state.graph;
        let affects_dependents =
            graph.children(job).next().is_some() || graph.parents(job).len() > 1;
        let is_needed_by_workflow = |it: &Run| {
            self.workflows.is_needed(it)
                || is_within_limit && self.workflows.is_needed_for_retry(it)
        };
        let is_needed = |it: &Run| affects_dependents && is_needed_by_workflow(it);
        let (mut expired, mut to_thin) = (Vec::new(), Vec::new());
        let (mut failures, mut members, mut has_later_members) = (0, 0, false);
        // A failure that outlived its successful retry could be retried again.
        let mut repaired = BTreeSet::new();
        for (age, run) in finished.iter().rev().enumerate() {
            let counts = self.members.counts_of(&run.id);
            if run.outcome() == Some(RunOutcome::Succeeded) {
                repaired.insert(&run.flow);
            }
            let is_failure = matches!(
                run.outcome(),
                Some(RunOutcome::Failed | RunOutcome::Excused)
            ) && !repaired.contains(&run.flow);
            let is_old = if is_failure { failures } else { age } >= max_retained;
            let own = counts.unsuccessful();
            let is_too_large = own.min(members) > 0 && own + members > MAX_UNSUCCESSFUL_MEMBERS;
            if (is_old || is_too_large) && !is_needed(run) {
                expired.push(run.id.clone());
                continue;
            }
            if has_later_members && counts.retained > OLD_SUCCESSES {
                to_thin.push(run.id.clone());
            }
            (failures, members) = (failures + usize::from(is_failure), members + own);
            has_later_members |=
                run.has_started() && !matches!(run.cause, runs::RunCause::Repeat(_));
        }
        for run in to_thin {
            self.remove_members(&run, |it| {
                it.outcome() == Some(RunOutcome::Succeeded) && it.id.index >= Some(OLD_SUCCESSES)
            });
        }
        expired.iter().for_each(|it| self.remove_run(it));
    }
}

impl Run {
    /// Returns whether a user requested the run, in which case it starts even if its job is
    /// disabled.
    pub(super) fn is_manually_requested(&self) -> bool {
        self.is_wanted
            || matches!(
                self.cause,
                runs::RunCause::Manual | runs::RunCause::Repeat(_)
            )
    }

    /// Returns whether the run is queued and has never had a task.
    pub(super) fn awaits_first_attempt(&self) -> bool {
        matches!(self.state, RunState::Waiting { .. }) && !self.has_started()
    }
}
