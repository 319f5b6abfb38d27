//! Finds the task records behind a row: one task, or the tasks of a pod instance.

use tepui_model::{id, wire::TaskState};
use tepui_state::{ClusterState, TaskRecord};
use tepui_workload::services::{InstanceSummary, id::TaskId};

/// The tasks of a row, of which at least one is running, being killed or unreachable. With
/// `is_early`, one that is being launched is enough.
pub(crate) struct RowTasks<'a>(Vec<&'a TaskRecord>);

fn has_state(task: &TaskRecord, state: TaskState) -> bool {
    task.state == state as i32
}

fn is_unreachable(task: &TaskRecord) -> bool {
    task.unreachable || has_state(task, TaskState::TaskUnreachable)
}

fn is_launching(task: &TaskRecord) -> bool {
    has_state(task, TaskState::TaskStaging) || has_state(task, TaskState::TaskStarting)
}

impl<'a> RowTasks<'a> {
    fn new(tasks: Vec<&'a TaskRecord>, is_early: bool) -> Option<RowTasks<'a>> {
        let is_listed = |it: &&TaskRecord| {
            is_unreachable(it)
                || has_state(it, TaskState::TaskRunning)
                || has_state(it, TaskState::TaskKilling)
                || (is_early && is_launching(it))
        };
        tasks.iter().any(is_listed).then_some(RowTasks(tasks))
    }

    pub fn of_task(
        state: &'a ClusterState,
        framework: &str,
        id: &str,
        is_early: bool,
    ) -> Option<RowTasks<'a>> {
        RowTasks::new(vec![state.task_by_str(framework, id)?], is_early)
    }

    /// Returns the unfinished tasks of a pod instance, in the order of its containers. Returns
    /// `None` for the ID of one of those tasks, which has no row of its own.
    pub fn of_pod(
        state: &'a ClusterState,
        framework: &str,
        row: TaskId<'_>,
        instance: Option<&InstanceSummary>,
        is_early: bool,
    ) -> Option<RowTasks<'a>> {
        if row.name.is_some() {
            return None;
        }
        let prefix = id::TaskId::from(format!("{}.", row.instance).as_str());
        let tasks = state.tasks_of_framework_after(&framework.into(), Some(&prefix));
        let tasks = tasks.take_while(|(id, _)| id.as_str().starts_with(prefix.as_str()));
        let tasks = tasks.filter(|(id, task)| {
            TaskId::parse(id.as_str()).is_some_and(|it| it.incarnation == row.incarnation)
                && !has_state(task, TaskState::TaskFinished)
        });
        let mut tasks: Vec<&TaskRecord> = tasks.map(|(_, it)| &**it).collect();
        tasks.sort_by_key(|it| instance?.position(it.task_id.as_str()));
        RowTasks::new(tasks, is_early)
    }

    pub fn records(&self) -> &[&'a TaskRecord] {
        &self.0
    }

    pub fn first(&self) -> &'a TaskRecord {
        self.0[0]
    }

    pub fn is_unreachable(&self) -> bool {
        self.0.iter().any(|it| is_unreachable(it))
    }

    /// Returns whether a task is being killed or has failed, which ends the others too.
    pub fn is_ending(&self) -> bool {
        let has_stopped =
            |it| !has_state(it, TaskState::TaskRunning) && !is_unreachable(it) && !is_launching(it);
        self.0.iter().any(|it| it.kill_intended || has_stopped(it))
    }
}
