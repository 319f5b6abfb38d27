//! What became of tasks.

use super::ChronosScheduler;
use crate::runs::RunState;
use tepui_driver_machine::{
    call,
    task_outcome::TaskOutcome,
    wire::{self, TaskStatus},
};

/// From so many of a hundred bytes of the quota on it is not kept what tasks wrote last: it is still in their sandboxes.
const DROP_OUTPUT_QUOTA_PERCENT: u64 = 40;

impl ChronosScheduler {
    /// A status, of a change or as an answer to a question.
    pub(super) fn handle_status_update(&mut self, status: &TaskStatus) {
        let task_id = &status.task_id.value;
        let outcome = TaskOutcome::from_status(status);
        let is_unreachable = outcome == TaskOutcome::Unreachable;
        if outcome.is_terminal() || is_unreachable {
            // One that is away is told when it is back, and keeps nobody else waiting until then.
            self.kills.remove(task_id);
        }
        self.session.record_status(task_id, is_unreachable);
        let run = self.runs_by_task.get(task_id);
        let run = run.and_then(|it| self.state.runs.get(it));
        let Some(run) = run.filter(|it| it.has_task()) else {
            // It was given up, or its job was removed.
            if outcome.is_alive() {
                let agent = status.agent_id.as_ref().map(|it| it.value.as_str());
                self.kills.kill(task_id, agent, None);
            }
            return;
        };
        let mut run = (**run).clone();
        let job = self.state.jobs.get(&run.id.job);
        if outcome.is_terminal()
            && job.is_some_and(|it| !it.executor.is_empty())
            && let Some(agent_id) = status.agent_id.clone()
        {
            // It was there for this task alone, and may not end by itself.
            let executor_id = wire::ExecutorId {
                value: task_id.clone(),
            };
            self.output
                .calls
                .push(call::shutdown(agent_id, executor_id));
        }
        let mut policy = self.completion_policy(&run);
        let delays_completion =
            !policy.is_async && run.stop.is_none() && self.should_delay_children(&run.id.job);
        // As if somebody had still to say so: its children start with its end.
        policy.is_async |= delays_completion;
        if run.apply_status(status, &policy, self.now.wall) {
            if delays_completion
                && run.state == RunState::Reporting
                && let Some(attempt) = run.attempts.last_mut()
            {
                // Whatever its job says meanwhile, nobody else will.
                attempt.report = Some(true);
            }
            if let Some(attempt) = run
                .attempts
                .last_mut()
                .filter(|_| self.quota.exceeds_percent(DROP_OUTPUT_QUOTA_PERCENT))
            {
                attempt.last_lines.clear();
            }
            self.put_run(run);
        } else if is_unreachable {
            // Nothing new, but now it is known to be so still.
            self.dirty_jobs.insert(run.id.job);
        }
    }
}
