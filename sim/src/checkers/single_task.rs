//! Checks that the built-in schedulers run at most one task at a time per service instance or job
//! run.

use super::{launch_once::LaunchOnceChecker, tasks::TaskTracker};
use std::collections::{BTreeMap, BTreeSet};

/// Detects concurrent tasks for the same instance or run.
#[derive(Debug, Default)]
pub struct SingleTaskChecker {
    // The instance or run that each task belongs to.
    work_by_task: BTreeMap<String, String>,
    // The recently running tasks of each instance or run.
    recent_tasks: BTreeMap<String, BTreeSet<String>>,
}

impl SingleTaskChecker {
    /// Records that a task was launched for the instance or run `work`.
    pub fn on_launch(&mut self, task: &str, work: String) {
        self.work_by_task.insert(task.to_owned(), work);
    }

    /// Checks that a task that has started is the only one of its instance or run.
    pub fn check_started(
        &mut self,
        now: u64,
        task: &str,
        tasks: &TaskTracker,
        launches: &LaunchOnceChecker,
    ) -> Result<(), String> {
        let Some(work) = self.work_by_task.get(task) else {
            return Ok(());
        };
        let running = self.recent_tasks.entry(work.clone()).or_default();
        running.retain(|it| launches.get(it).is_some_and(|it| it.ended.is_none()));
        // A task reported as lost may keep running until its agent returns, or may start only then.
        let is_live = |it: &str| {
            let request = tasks.get(it);
            request.is_some_and(|it| {
                let is_lost = tasks.may_be_lost(now, it.plan.agent, it.requested_at);
                !is_lost && !tasks.is_framework_removed(&it.framework_id)
            })
        };
        let other = running
            .iter()
            .find(|it| is_live(it) && is_live(task))
            .cloned();
        running.insert(task.to_owned());
        match other {
            Some(other) => Err(format!(
                "tasks {task} and {other} are both running for {work}"
            )),
            None => Ok(()),
        }
    }
}
