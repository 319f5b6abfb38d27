//! Handles task status updates.

use super::ChronosScheduler;
use crate::runs::{Run, RunState, TaskUsage};
use tepui_framework_machine::{
    call,
    task_outcome::TaskOutcome,
    wire::{self, TaskStatus},
};

/// Storage quota usage, in percent, above which the last lines of a task's output are not stored.
/// They remain available in its sandbox.
pub(super) const DROP_OUTPUT_QUOTA_PERCENT: u64 = 40;

impl ChronosScheduler {
    /// Handles a status update, whether from a state change or from reconciliation.
    pub(super) fn handle_status_update(&mut self, status: &TaskStatus) {
        let task_id = &status.task_id.value;
        if task_id == super::clock_skew::CLOCK_QUERY {
            return self.handle_clock_reply(status);
        }
        let status = &*self.await_chunk_report(status);
        let outcome = TaskOutcome::from_status(status);
        let is_unreachable = outcome == TaskOutcome::Unreachable;
        if outcome.is_terminal() || is_unreachable {
            // An unreachable task is killed once it comes back. Until then it must not hold up the
            // kill queue.
            self.kills.remove(task_id);
        }
        self.session.record_status(task_id, is_unreachable);
        let run = self.runs_by_task.get(task_id);
        let run = run.and_then(|it| self.state.run(it));
        let Some(run) = run.filter(|it| it.has_task()) else {
            // The scheduler gave up on the task, or its job was deleted.
            if outcome.is_alive() {
                let agent = status.agent_id.as_ref().map(|it| it.value.as_str());
                self.kills.kill(task_id, agent, None);
            }
            return;
        };
        if (run.last_attempt()).is_some_and(|it| self.agent_health.is_outdated(status, it)) {
            self.mark_dirty(run.id.clone());
            return;
        }
        let mut run = self.settle_chunk(Run::clone(run), status);
        let job = self.state.jobs.get(&run.id.job);
        if outcome == TaskOutcome::Failed
            && job.is_some()
            && let Some(attempt) = run.last_attempt()
        {
            self.avoided_agents.record(&run.id.job, attempt, self.now);
        }
        if outcome.is_terminal()
            && job.is_some_and(|it| !it.executor.is_empty())
            && let Some(agent_id) = status.agent_id.clone()
        {
            // The custom executor served only this task and may not exit by itself.
            let executor_id = wire::ExecutorId {
                value: task_id.clone(),
            };
            self.output
                .calls
                .push(call::shutdown(agent_id, executor_id));
        }
        let mut policy = self.completion_policy(&run);
        let delays_completion = !policy.is_async
            && run.stop.is_none()
            && run.id.index.is_none()
            && self.should_delay_children(&run.id.job);
        // Finishing the run would start its children, so hold it in `Reporting` like an async run.
        policy.is_async |= delays_completion;
        if run.apply_status(status, &policy, self.now.wall) {
            if let Some(request) = self.usage.room_of(&run.id)
                && let Some(attempt) = run.attempts.last_mut().filter(|it| it.task_id == *task_id)
                && let Some(last) = &mut attempt.last
            {
                last.usage = TaskUsage::from_status(status, request);
                if let Some(usage) = &mut last.usage {
                    let gate = &self.quota.feature_gate;
                    usage
                        .gpu
                        .take_if(|_| gate.check(&crate::job::GPU_USAGE).is_err());
                }
            }
            if delays_completion
                && run.state == RunState::Reporting
                && let Some(attempt) = run.attempts.last_mut()
            {
                // No client will report a result, even if the job becomes async in the meantime.
                attempt.report = Some(true);
            }
            if let Some(attempt) = run
                .attempts
                .last_mut()
                .filter(|_| self.is_storage_above(DROP_OUTPUT_QUOTA_PERCENT, &run.id.job))
            {
                attempt.last_lines.clear();
            }
            self.put_run(run);
        } else if is_unreachable {
            // The run is unchanged, but the master has now confirmed that the task is still
            // unreachable.
            self.mark_dirty(run.id);
        }
    }
}
