//! What our schedulers have to do is done once at a time: an instance of a service and a run of a job have one task.

use super::{launch_once::LaunchOnceChecker, tasks::TaskTracker};
use std::collections::{BTreeMap, BTreeSet};

/// See the module's documentation.
#[derive(Debug, Default)]
pub struct SingleTaskChecker {
    // What each task is for.
    work_by_task: BTreeMap<String, String>,
    // Tasks of each that ran lately.
    recent_tasks: BTreeMap<String, BTreeSet<String>>,
}

impl SingleTaskChecker {
    /// A task is launched for this.
    pub fn on_launch(&mut self, task: &str, work: String) {
        self.work_by_task.insert(task.to_owned(), work);
    }

    /// A task runs.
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
        // What a framework was told is lost may run on until its agent is back, or begin then.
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
