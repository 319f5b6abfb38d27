//! Builds the read-only view of the agent that the HTTP endpoints serve.

use crate::{
    machine::Machine,
    output::{AgentView, FrameworkView, TaskView},
    state::TrackedTask,
};
use std::collections::{BTreeMap, BTreeSet};
use tepui_model::wire;
use tepui_protocol::log;

/// Copies the state machine's state into an [`AgentView`].
pub(crate) fn build_view(machine: &Machine) -> AgentView {
    let state = &machine.state;
    let task_view = |task: &TrackedTask, completed: bool| TaskView {
        task: task.launched.clone(),
        state: task.progress.state,
        statuses: task.statuses.clone(),
        completed,
    };
    let mut tasks: BTreeMap<&str, Vec<TaskView>> = BTreeMap::new();
    let completed = state.completed.iter().map(|task| (task, true));
    let live = state.tasks.values().map(|task| (task, false));
    for (task, completed) in completed.chain(live) {
        let framework_tasks = tasks
            .entry(task.launched.framework_id.as_str())
            .or_default();
        framework_tasks.push(task_view(task, completed));
    }
    let with_executor = state.custom_executors().map(|((id, _), _)| id.as_str());
    let with_executor: BTreeSet<&str> = with_executor.collect();
    for framework_id in &with_executor {
        tasks.entry(framework_id).or_default();
    }
    let frameworks = tasks.into_iter().map(|(id, tasks)| FrameworkView {
        framework_id: id.to_owned(),
        info: machine.seen_framework_info(id),
        completed: tasks.iter().all(|task| task.completed) && !with_executor.contains(id),
        tasks,
    });
    AgentView {
        agent_id: state.identity.agent_id.clone(),
        registered: machine.registered_link.is_some(),
        total: machine.total_resources(),
        oversubscribed: machine.oversubscribed.to_wire(),
        frameworks: frameworks.collect(),
        executors: state.custom_executors().map(|(_, it)| it.clone()).collect(),
        drain: state.draining.as_ref().map(|it| log::Drain {
            max_grace_period_ns: it.max_grace_period_ns,
            mark_gone: it.mark_gone,
            cancel: false,
        }),
        operations: state.operations.values().cloned().collect(),
    }
}

impl Machine {
    /// Returns a framework's info, even if only its completed tasks remain.
    fn seen_framework_info(&self, id: &str) -> wire::FrameworkInfo {
        let last = self.state.seen_frameworks.get(id);
        last.cloned().unwrap_or_default()
    }
}
