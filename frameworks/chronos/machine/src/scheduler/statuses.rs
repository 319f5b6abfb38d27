//! What became of tasks.

use super::Jobs;
use crate::runs::State;
use tepui_driver_machine::{
    call,
    task_outcome::Fate,
    wire::{self, TaskStatus},
};

/// From so many of a hundred bytes of the quota on it is not kept what tasks wrote last: it is still in their sandboxes.
const TERSE: u64 = 40;

impl Jobs {
    /// A status, of a change or as an answer to a question.
    pub(super) fn hear(&mut self, status: &TaskStatus) {
        let task_id = &status.task_id.value;
        let fate = Fate::of(status);
        let is_lost = fate == Fate::Unreachable;
        if fate.is_over() || is_lost {
            // One that is away is told when it is back, and keeps nobody else waiting until then.
            self.kills.forget(task_id);
        }
        self.session.hear(task_id, is_lost);
        let run = self.tasks.get(task_id);
        let run = run.and_then(|it| self.state.runs.get(it));
        let Some(run) = run.filter(|it| it.has_task()) else {
            // It was given up, or its job was removed.
            if fate.is_alive() {
                let agent = status.agent_id.as_ref().map(|it| it.value.as_str());
                self.kills.kill(task_id, agent, None);
            }
            return;
        };
        let mut run = (**run).clone();
        let job = self.state.jobs.get(&run.id.job);
        if fate.is_over()
            && job.is_some_and(|it| !it.executor.is_empty())
            && let Some(agent_id) = status.agent_id.clone()
        {
            // It was there for this task alone, and may not end by itself.
            let executor_id = wire::ExecutorId {
                value: task_id.clone(),
            };
            self.out.call.push(call::shutdown(agent_id, executor_id));
        }
        let mut rules = self.rules(&run);
        let is_held =
            !rules.is_async && run.stop.is_none() && self.lacks_room_for_children(&run.id.job);
        // As if somebody had still to say so: its children start with its end.
        rules.is_async |= is_held;
        if run.hear(status, &rules, self.now.wall) {
            if is_held
                && run.state == State::Reporting
                && let Some(last) = run.attempts.last_mut()
            {
                // Whatever its job says meanwhile, nobody else will.
                last.report = Some(true);
            }
            if let Some(last) = run
                .attempts
                .last_mut()
                .filter(|_| self.room.is_beyond(TERSE))
            {
                last.last_lines.clear();
            }
            self.put_run(run);
        } else if is_lost {
            // Nothing new, but now it is known to be so still.
            self.due.insert(run.id.job);
        }
    }
}
