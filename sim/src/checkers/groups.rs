//! Checks that a task group starts all or nothing, and that on the default executor it ends when one
//! of its tasks fails.

use super::{launch_once::LaunchOnceChecker, tasks::TaskTracker};

/// Describes a group that runs only in part, if there is one. That is a violation unless it passes
/// by itself, as it does while a group starts or ends.
pub fn find_partial_group(tasks: &TaskTracker, launches: &LaunchOnceChecker) -> Option<String> {
    tasks.iter().find_map(|request| {
        let (id, executor) = (&request.plan.id, request.plan.executor.as_ref()?);
        let is_running = launches.get(id).is_some_and(|it| it.ended.is_none());
        let mut others = executor.launched_together.iter().filter(|_| is_running);
        others.find_map(|other| match launches.get(other).map(|it| it.ended) {
            None => Some(format!(
                "task {id} is running, but {other} of its group never started"
            )),
            Some(Some((false, _))) if executor.is_default => Some(format!(
                "task {id} is running, but {other} of its group has failed"
            )),
            Some(_) => None,
        })
    })
}
