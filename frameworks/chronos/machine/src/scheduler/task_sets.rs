//! Supervises the runs of arrays and gangs: which indexes may start, when the members are stopped,
//! and how the run ends.

use super::{ChronosScheduler, completion::SHRINK_HISTORY_QUOTA_PERCENT, timers::ChronosTimer};
use crate::{
    Job,
    command::ChronosRejection,
    job::JobArray,
    runs::{AttemptOutcome, Run, RunId, RunOutcome, RunState, StopReason, TaskSet},
};
use std::sync::Arc;

/// No new index of a run starts while this many wait for a retry.
const MAX_WAITING_MEMBERS: u32 = 1000;
/// While storage is scarce, a run starts new indexes only up to this many unfinished ones.
const MAX_MEMBERS_IF_SCARCE: u32 = 16;

impl ChronosScheduler {
    /// Returns how many times a queued run can be placed now. A gang is placed once.
    pub(super) fn launchable(&self, job: &Job, run: &Run) -> u32 {
        let (Some(array), Some(tasks)) = (&job.array, &run.tasks) else {
            return 1;
        };
        let counts = self.members.counts_of(&run.id);
        let parallelism = array.parallelism.unwrap_or(JobArray::MAX_PARALLELISM);
        let max_new = if self.is_storage_above(SHRINK_HISTORY_QUOTA_PERCENT, &job.name) {
            MAX_MEMBERS_IF_SCARCE.saturating_sub(counts.running + counts.waiting)
        } else if counts.waiting < MAX_WAITING_MEMBERS {
            parallelism
        } else {
            0
        };
        let retries = self.members.ready.range(run.id.members()).count() as u32;
        (retries + tasks.pending.count().min(max_new))
            .min(parallelism.saturating_sub(counts.running))
    }

    /// Reconciles an active array or gang. `job` is `None` if it was deleted.
    pub(super) fn reconcile_task_set(&mut self, job: Option<&Job>, id: &RunId) {
        while let Some(member) = self.members.dirty.range(id.members()).next().cloned() {
            self.members.dirty.remove(&member);
            self.reconcile_member(job, &member);
            if self.work_budget == 0 {
                return self.mark_dirty(id.clone());
            }
        }
        let Some(run) = self.state.runs.get(id).cloned() else {
            return;
        };
        let counts = self.members.counts_of(id);
        let has_more = counts.waiting + run.pending_count() > 0 && !self.is_stopping(id);
        if counts.running == 0 && !has_more {
            return self.end_task_set(&run);
        }
        if let Some(job) = job.filter(|_| run.stop.is_none())
            && let Some(array) = &job.array
        {
            let limit = array.max_failures.unwrap_or(JobArray::MAX_FAILURES);
            // Failed members would otherwise fill the quota, and block every job for good.
            let is_out_of_space = counts.failed > MAX_WAITING_MEMBERS
                && (self.is_quota_nearly_full() || self.is_over_share(&job.name));
            if counts.failed + counts.killed > limit || is_out_of_space {
                let stop = Some(StopReason::TooManyFailures);
                return self.put_run(Run {
                    stop,
                    ..(*run).clone()
                });
            }
            self.enqueue(job, &run, &self.lane_of(&id.job, job));
        }
    }

    /// Returns whether all members of a run must be killed.
    pub(super) fn is_stopping(&self, id: &RunId) -> bool {
        self.state.runs.get(id).is_some_and(|run| {
            run.stop.is_some() || run.is_gang() && self.members.counts_of(id).unsuccessful() > 0
        })
    }

    fn reconcile_member(&mut self, job: Option<&Job>, id: &RunId) {
        let Some(member) = self.state.members.get(id).cloned() else {
            return;
        };
        let wake_at = match member.state {
            RunState::Waiting { until } => {
                let until = job.and_then(|it| self.retry_time(it, &member, until));
                if until.is_none() {
                    self.members.ready.insert(id.clone());
                }
                until.map(|it| self.now.monotonic + it.since(self.now.wall))
            }
            _ => self.reconcile_active_run(job, &member),
        };
        if let Some(at) = wake_at {
            self.timers.reset(at, ChronosTimer::Member(id.clone()));
        }
    }

    /// Ends the attempt of a run whose members have no task left. The attempt takes over the status
    /// of the member that explains the result.
    fn end_task_set(&mut self, run: &Run) {
        let (counts, mut run) = (self.members.counts_of(&run.id), run.clone());
        let members = Vec::from_iter(self.state.members_of(&run.id).cloned());
        let mut policy = self.completion_policy(&run);
        let is_gang = run.is_gang();
        if !is_gang {
            policy.retries = 0;
        } else if members
            .iter()
            .any(|it| it.stop == Some(StopReason::TimedOut))
        {
            run.stop.get_or_insert(StopReason::TimedOut);
        }
        let outcome = match run.stop {
            _ if counts.unsuccessful() + run.pending_count() == 0 => {
                if run.stop.is_none() && self.should_delay_children(&run.id.job) {
                    AttemptOutcome::AwaitingReport
                } else {
                    AttemptOutcome::Success
                }
            }
            Some(StopReason::Killed | StopReason::Removed) => AttemptOutcome::Killed,
            // The others may have failed only because a preempted member went away.
            None if is_gang && counts.waiting > 0 => AttemptOutcome::NotCounted,
            None if is_gang && counts.failed == 0 => AttemptOutcome::Killed,
            _ => AttemptOutcome::Failure,
        };
        let decisive = members.iter().min_by_key(|it| match it.state {
            RunState::Waiting { .. } if is_gang => (0, None),
            RunState::Over {
                at,
                end: RunOutcome::Failed,
            } => (1, Some(at)),
            RunState::Over {
                at,
                end: RunOutcome::Killed,
            } => (2, Some(at)),
            _ => (3, None),
        });
        if let Some(member) = decisive {
            run.adopt_status(member, counts.failed);
        }
        for member in members.into_iter().filter(|it| !it.is_finished()) {
            let member = Arc::unwrap_or_clone(member);
            self.put_member(member.into_finished(self.now.wall, RunOutcome::Killed));
        }
        run.apply_outcome(outcome, &policy, self.now.wall);
        self.put_run(run);
    }

    /// Rejects a definition that would change the meaning of the indexes of a run in progress.
    pub(super) fn check_index_change(&self, old: &Job, new: &Job) -> Result<(), ChronosRejection> {
        if old.has_same_indexes(new) {
            return Ok(());
        }
        let runs = self.unfinished_runs(&old.name.as_str().into());
        let is_in_progress =
            |it: &&Arc<Run>| (it.has_started() || it.is_partial()) && it.stop.is_none();
        let Some(run) = runs.iter().find(is_in_progress) else {
            return Ok(());
        };
        let field = if old.gang == new.gang {
            "array"
        } else {
            "gang"
        };
        Err(ChronosRejection::Conflict(format!(
            "{field}: the count and the parameters cannot change while run {} is in progress; wait \
             for it, or kill it",
            run.id
        )))
    }

    /// Applies a changed definition to the job's unfinished runs.
    pub(super) fn update_task_sets(&mut self, job: &Job) {
        let tasks = TaskSet::of(job);
        for run in self.unfinished_runs(&job.name.as_str().into()) {
            if run.has_started() {
                self.mark_members_dirty(&run.id);
            } else if shape(&run.tasks) != shape(&tasks) {
                self.remove_members(&run.id, |_| true);
                self.put_run(Run {
                    tasks: tasks.clone(),
                    ..(*run).clone()
                });
            }
        }
    }

    /// Returns the tasks for a retry of `run`: of an array, only the indexes that have not succeeded
    /// in it or in its earlier retries.
    pub(super) fn tasks_to_retry(
        &self,
        job: &Job,
        run: &Run,
    ) -> Result<Option<Box<TaskSet>>, ChronosRejection> {
        let mut tasks = TaskSet::of(job);
        let latest = self
            .state
            .runs_of(&run.id.job)
            .rfind(|it| it.flow == run.flow);
        let latest = latest.map_or(run, |it| it);
        let Some(before) = latest.tasks.as_ref().filter(|it| !it.is_gang) else {
            return Ok(tasks);
        };
        if shape(&tasks) != shape(&latest.tasks) {
            return Err(ChronosRejection::Conflict(format!(
                "array.count: run {} had {} indexes; restore that count, or start a new run",
                run.id, before.count
            )));
        }
        let members = self.state.members_of(&latest.id);
        let left = members.filter(|it| it.outcome() != Some(RunOutcome::Succeeded));
        let left = left.filter_map(|it| it.id.index).map(|it| (it, it));
        if let Some(tasks) = &mut tasks {
            tasks.pending = before.pending.ranges().chain(left).collect();
            if tasks.pending.count() == 0 {
                let message = format!(
                    "every index of run {} has succeeded; start a new run",
                    run.id
                );
                return Err(ChronosRejection::Conflict(message));
            }
        }
        Ok(tasks)
    }
}

fn shape(tasks: &Option<Box<TaskSet>>) -> Option<(bool, u32)> {
    tasks.as_ref().map(|it| (it.is_gang, it.count))
}
