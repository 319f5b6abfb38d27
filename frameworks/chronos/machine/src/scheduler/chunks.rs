//! Sizes the [chunks](tepui_workload::chunk) of arrays, and settles them.
//!
//! A chunk is the member of its first index until its agent reports the last index that it has started.
//! It then becomes the member of that index, so retries, time limits and logs need nothing of their own.

use super::ChronosScheduler;
use crate::{
    Job,
    runs::{Run, TaskSet},
};
use std::{borrow::Cow, time::Duration};
use tepui_framework_machine::{
    Timestamp,
    task_outcome::TaskOutcome,
    wire::{TaskState, TaskStatus, task_status::Reason},
};
use tepui_workload::chunk::{ChunkReport, MAX_CHUNK_SIZE};

/// Chunks grow while they take less than this.
const CHUNK_TIME: Duration = Duration::from_secs(1);
/// A chunk is reported within this time. An older agent never does so, and its time limit starts then.
pub(super) const REPORT_TIME: Duration = Duration::from_secs(10);

/// Returns whether the master repeats the end of a task. The agent's own update follows, with the report.
fn is_end_without_details(status: &TaskStatus) -> bool {
    use TaskOutcome::{Failed, Finished, Killed};
    let reason = status.reason.map(|_| status.reason());
    matches!(
        reason,
        Some(Reason::Reconciliation | Reason::AgentReregistered)
    ) && matches!(TaskOutcome::from_status(status), Finished | Failed | Killed)
}

impl ChronosScheduler {
    /// Returns the last index that the task of a new member may run, if that is not its own. `places`
    /// counts this task and those that are launched after it in the same step.
    pub(super) fn max_chunk_end(
        &self,
        job: &Job,
        run: &Run,
        member: &Run,
        places: u32,
    ) -> Option<u32> {
        let (tasks, first) = run.tasks.as_ref().zip(member.id.index)?;
        let (next, last) = tasks.pending.ranges().next()?;
        // A retry runs alone.
        if !job.has_chunks() || self.state.members.contains_key(&member.id) || next != first + 1 {
            return None;
        }
        // The last indexes are shared among all tasks.
        let workers = places + self.members.counts_of(&run.id).running;
        let size = tasks
            .chunk_size
            .min((tasks.pending.count() + 1).div_ceil(workers));
        (size > 1).then(|| last.min(first + size - 1))
    }

    /// Turns the end of a chunk without its report into TASK_UNREACHABLE. The agent's own update then
    /// settles the chunk, and if the agent is lost, the wait for it ends as for any other task.
    pub(super) fn await_chunk_report<'a>(&self, status: &'a TaskStatus) -> Cow<'a, TaskStatus> {
        let member = self.runs_by_task.get(&status.task_id.value);
        let member = member.and_then(|id| self.state.run(id));
        let mut status = Cow::Borrowed(status);
        if member.is_some_and(|member| member.chunk_end.is_some())
            && is_end_without_details(&status)
        {
            status.to_mut().set_state(TaskState::TaskUnreachable);
        }
        status
    }

    /// Applies what a status says about the chunk of a member. Returns the member that the task now belongs
    /// to.
    pub(super) fn settle_chunk(&mut self, mut member: Run, status: &TaskStatus) -> Run {
        let Some(first) = member.id.index else {
            return member;
        };
        let report = ChunkReport::of(status).filter(|report| {
            let chunk = member.chunk_end.map(|last| first..=last);
            chunk.is_some_and(|chunk| chunk.contains(&report.index))
        });
        let is_finished = TaskOutcome::from_status(status) == TaskOutcome::Finished;
        if is_finished || report.is_some() {
            let count = report.map_or(1, |report| report.index - first + 1);
            self.adapt_chunk_size(&member, count, is_finished);
        }
        let Some(report) = report else {
            return member;
        };
        self.deadlines.remove(&member.id);
        if report.index != first {
            self.remove_member(&member.id);
            member.id.index = Some(report.index);
        }
        if let Some(attempt) = member.attempts.last_mut() {
            let age = i64::try_from(report.age.as_millis()).unwrap_or(i64::MAX);
            let started_at = Timestamp(self.now.wall.0.saturating_sub(age));
            attempt.started_at = Some(started_at.max(attempt.launched_at));
        }
        self.return_rest_of_chunk(&mut member);
        self.put_member(member.clone());
        member
    }

    /// Doubles the size after a task that has finished its `count` indexes quickly, and halves it after a
    /// slow one.
    fn adapt_chunk_size(&mut self, member: &Run, count: u32, is_finished: bool) {
        if !self
            .state
            .jobs
            .get(&member.id.job)
            .is_some_and(|job| job.has_chunks())
        {
            return;
        }
        let started_at = member.last_attempt().and_then(|attempt| attempt.started_at);
        let is_slow = started_at.is_some_and(|start| self.now.wall.since(start) >= CHUNK_TIME);
        self.update_task_set(member, |tasks| {
            if is_slow {
                tasks.chunk_size /= 2;
            } else if is_finished {
                tasks.chunk_size = tasks.chunk_size.max(2 * count).min(MAX_CHUNK_SIZE);
            }
        });
    }

    /// Makes the indexes after a member in its chunk pending again.
    pub(super) fn return_rest_of_chunk(&mut self, member: &mut Run) {
        let rest = member.open_chunk().filter(|(index, last)| index < last);
        member.chunk_end = None;
        if let Some((index, last)) = rest {
            self.update_task_set(member, |tasks| {
                tasks.pending = tasks.pending.ranges().chain([(index + 1, last)]).collect();
            });
        }
    }

    fn update_task_set(&mut self, member: &Run, change: impl FnOnce(&mut TaskSet)) {
        let Some(before) = self.state.runs.get(&member.id.whole()) else {
            return;
        };
        let mut run = Run::clone(before);
        if let Some(tasks) = &mut run.tasks {
            change(tasks);
        }
        if run.tasks != before.tasks {
            self.put_run(run);
        }
    }
}
