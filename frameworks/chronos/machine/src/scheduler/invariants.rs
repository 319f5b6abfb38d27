//! What is always true between two steps. Tests look after each.

use super::{Jobs, workflows::Flows};
use crate::{
    runs::{Run, State},
    state::Activity,
};
use imbl::OrdMap;

impl Jobs {
    /// Panics when tables do not agree, or when a run is left that nobody looks after.
    pub fn check_invariants(&self) {
        let mut flows = Flows::default();
        let mut activity: OrdMap<_, Activity> = OrdMap::new();
        let mut tasks = 0;
        for (id, run) in &self.state.runs {
            assert_eq!(*id, run.id);
            flows.add(run);
            let counted = activity.entry(id.job.clone()).or_default();
            match run.state {
                State::Waiting { .. } => counted.queued += 1,
                State::Active | State::Reporting => {
                    counted.running += 1;
                    tasks += 1;
                    self.check_task(run);
                }
                State::Over { .. } => {}
            }
            let is_looked_after = self.state.jobs.contains_key(&id.job) || run.has_task();
            assert!(is_looked_after, "{id} has no job any more, and no task");
        }
        let busy = activity.into_iter();
        let activity: OrdMap<_, _> = busy.filter(|(_, it)| *it != Activity::default()).collect();
        assert_eq!(self.activity, activity, "what jobs do is counted wrongly");
        assert_eq!(self.flows, flows, "workflow runs are counted wrongly");
        assert_eq!(self.tasks.len(), tasks, "a task is known of no run");
        for id in self.queue.iter() {
            let run = self.state.runs.get(id);
            let waits = run.is_some_and(|it| matches!(it.state, State::Waiting { .. }));
            assert!(waits, "{id} waits for offers, and not for its turn");
            // One whose job has just changed is still to be looked at.
            let is_due = self.due.contains(&id.job) || self.late.contains(&id.job);
            let is_known = self.needs.get(&id.job).is_some() || is_due;
            assert!(is_known, "nobody knows what {id} needs");
        }
    }

    fn check_task(&self, run: &Run) {
        let task = run.attempt().map(|it| it.task_id.as_str());
        let task = task.unwrap_or_else(|| panic!("{} is under way without a task", run.id));
        assert_eq!(self.tasks.get(task), Some(&run.id), "nobody knows {task}");
    }
}
