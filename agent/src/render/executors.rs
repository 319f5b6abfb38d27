//! Renders executors. A command task is reported with a synthetic executor that has the task's ID;
//! Tepui runs no executor process for it.

use super::{
    tasks::{self, TaskStage},
    values::{allocation_role, insert_if_some, labels_json, resources_from_wire, summary_json},
};
use prost::Message;
use serde_json::{Value, json};
use std::{collections::BTreeMap, path::Path};
use tepui_agent_machine::{
    is_group_member,
    model::{Resources, secrets, wire},
    output::{AgentView, FrameworkView, TaskView},
    parent_container_id,
};
use tepui_containerizer::sandbox;
use tepui_protocol::link;

/// Maximum number of command characters in an executor name, and the number kept when the command
/// is longer.
const COMMAND_EXCERPT_LIMITS: (usize, usize) = (15, 12);

/// Returns the name of a command task's executor: `Command Executor (Task: t) (Command: sh -c
/// 'sleep 9')`.
fn command_executor_name(info: &wire::TaskInfo) -> String {
    let command = info.command.as_ref();
    let value = command.map_or("", |it| it.value());
    let (max_chars, truncated_chars) = COMMAND_EXCERPT_LIMITS;
    let excerpt = if value.chars().count() > max_chars {
        format!(
            "{}...",
            value.chars().take(truncated_chars).collect::<String>()
        )
    } else {
        value.to_owned()
    };
    let excerpt = if command.is_none_or(|it| it.shell()) {
        format!("sh -c '{excerpt}'")
    } else {
        excerpt
    };
    format!(
        "Command Executor (Task: {}) (Command: {excerpt})",
        info.task_id.value
    )
}

/// Returns the name of a container's executor.
pub(crate) fn executor_name(container: &TaskView) -> String {
    executor_info(container).name.unwrap_or_default()
}

/// An executor with its tasks: either a custom executor or the synthetic executor of a command
/// task.
#[derive(Debug)]
pub(crate) struct ExecutorSummary<'a> {
    framework_id: &'a str,
    /// The `ExecutorInfo` that the operator API reports.
    pub(crate) info: wire::ExecutorInfo,
    container_id: &'a str,
    tasks: Vec<&'a TaskView>,
    /// Whether this is a custom executor that has not terminated.
    is_live_custom: bool,
}

/// Returns the current and past executors of a framework: live custom executors first, then the
/// others in task order.
pub(crate) fn framework_executors<'a>(
    view: &'a AgentView,
    framework: &'a FrameworkView,
) -> Vec<ExecutorSummary<'a>> {
    let belongs_to_framework =
        |it: &&link::KnownExecutor| it.framework_id == framework.framework_id;
    let live_executors = view.executors.iter().filter(belongs_to_framework);
    let mut summaries: Vec<ExecutorSummary<'_>> = Vec::new();
    // Index into `summaries` of each custom executor, by container ID.
    let mut custom_indexes: BTreeMap<&str, usize> = BTreeMap::new();
    for executor in live_executors {
        custom_indexes.insert(&executor.container_id, summaries.len());
        summaries.push(ExecutorSummary {
            framework_id: &framework.framework_id,
            info: custom_executor_info(executor),
            container_id: &executor.container_id,
            tasks: Vec::new(),
            is_live_custom: true,
        });
    }
    for task in &framework.tasks {
        let container_id = task.task.container_id.as_str();
        let container_id = parent_container_id(container_id).unwrap_or(container_id);
        if let Some(index) = custom_indexes.get(container_id) {
            summaries[*index].tasks.push(task);
            continue;
        }
        if !is_command_task(task) {
            custom_indexes.insert(container_id, summaries.len());
        }
        summaries.push(ExecutorSummary {
            framework_id: &framework.framework_id,
            info: executor_info(task),
            container_id,
            tasks: vec![task],
            is_live_custom: false,
        });
    }
    summaries
}

/// Iterates over the running tasks of default executors. Each has a nested container of its own.
pub(crate) fn group_members(view: &AgentView) -> impl Iterator<Item = &TaskView> {
    let all = view.frameworks.iter().flat_map(|it| &it.tasks);
    all.filter(|it| is_group_member(&it.task) && tasks::stage(it) == TaskStage::Launched)
}

/// Returns whether a task runs without an executor of its framework.
pub(super) fn is_command_task(task: &TaskView) -> bool {
    !task.task.under_executor && !task.task.in_group
}

impl ExecutorSummary<'_> {
    /// Returns whether the executor's container has terminated.
    pub(crate) fn is_terminated(&self) -> bool {
        let mut command_tasks = self.tasks.iter().filter(|it| is_command_task(it));
        !self.is_live_custom && command_tasks.all(|it| is_task_terminated(it))
    }

    /// Returns whether the executor's container is running.
    pub(crate) fn is_running(&self) -> bool {
        let mut command_tasks = self.tasks.iter().filter(|it| is_command_task(it));
        self.is_live_custom || command_tasks.any(|it| tasks::stage(it) == TaskStage::Launched)
    }

    /// Returns the resources of the executor and its non-terminal tasks.
    pub(crate) fn resources(&self) -> Resources {
        let mut total = resources_from_wire(&self.info.resources);
        for task in &self.tasks {
            if !is_task_terminated(task) {
                total.add(&resources_from_wire(&task.task.resources));
            }
        }
        total
    }

    /// Represents the executor as a single task, which is what most containers hold.
    pub(crate) fn as_task(&self) -> TaskView {
        let first = self.tasks.first();
        let command = first.filter(|it| is_command_task(it));
        let under_executor = || link::LaunchedTask {
            task_info_payload: wire::TaskInfo {
                executor: Some(self.info.clone()),
                ..Default::default()
            }
            .encode_to_vec()
            .into(),
            ..Default::default()
        };
        let task = command.map_or_else(under_executor, |it| it.task.clone());
        TaskView {
            task: link::LaunchedTask {
                framework_id: self.framework_id.to_owned(),
                executor_id: self.info.executor_id.value.clone(),
                container_id: self.container_id.to_owned(),
                resources: self.resources().to_wire(),
                ..task
            },
            state: wire::TaskState::TaskRunning as i32,
            statuses: Vec::new(),
            completed: false,
        }
    }

    /// Returns the executor's entry in `/state`.
    #[allow(deprecated)] // Mesos still shows `source`.
    pub(crate) fn to_json(&self, agent_id: &str, work_dir: &Path) -> Value {
        let used = if self.is_terminated() {
            resources_from_wire(&[])
        } else {
            self.resources()
        };
        let render_tasks =
            |selected: &[TaskStage], render: &dyn Fn(&TaskView) -> Value| -> Vec<Value> {
                let tasks = self.tasks.iter();
                let selected = tasks.filter(|it| selected.contains(&tasks::stage(it)));
                selected.map(|it| render(it)).collect()
            };
        let first_task_resources = self
            .tasks
            .first()
            .map(|it| resources_from_wire(&it.task.resources));
        let executor_resources = resources_from_wire(&self.info.resources);
        let task = |it: &TaskView| tasks::task_json(it, agent_id);
        let path = sandbox::path(
            work_dir,
            agent_id,
            self.framework_id,
            &self.info.executor_id.value,
            self.container_id,
        );
        let mut value = json!({
            "id": self.info.executor_id.value,
            "name": self.info.name(),
            "source": self.info.source(),
            "container": self.container_id,
            "directory": path.to_string_lossy(),
            "resources": summary_json(&used),
            "role": allocation_role(first_task_resources.as_ref().unwrap_or(&executor_resources)),
            "tasks": render_tasks(&[TaskStage::Launched], &task),
            "queued_tasks": render_tasks(&[TaskStage::Queued], &|it| tasks::queued_task_json(it, agent_id)),
            "completed_tasks": render_tasks(&[TaskStage::Terminated, TaskStage::Completed], &task),
        });
        let kind = self.info.r#type.map(|_| self.info.r#type().as_str_name());
        insert_if_some(&mut value, "type", kind.map(Value::from));
        insert_if_some(&mut value, "labels", labels_json(self.info.labels.as_ref()));
        value
    }
}

/// Returns whether a task is in a terminal state and no longer needs its container.
fn is_task_terminated(task: &TaskView) -> bool {
    matches!(
        tasks::stage(task),
        TaskStage::Terminated | TaskStage::Completed
    )
}

/// Returns a custom executor's info with its allocated resources and with secret values redacted.
fn custom_executor_info(executor: &link::KnownExecutor) -> wire::ExecutorInfo {
    let info = wire::ExecutorInfo::decode(executor.info_payload.clone()).unwrap_or_default();
    let mut info = wire::ExecutorInfo {
        resources: executor.resources.clone(),
        ..info
    };
    secrets::redact_executor(&mut info);
    info
}

/// Returns the resources of a command executor itself. In Mesos it is a process with its own
/// allocation; in Tepui only the task runs. Clients expect `cpus` and `mem` to be listed, so both
/// are reported as zero.
fn command_executor_resources(task: &TaskView) -> Vec<wire::Resource> {
    let role = allocation_role(&resources_from_wire(&task.task.resources));
    let zero = |name: &str| wire::Resource {
        name: name.to_owned(),
        r#type: wire::value::Type::Scalar as i32,
        scalar: Some(wire::value::Scalar { value: 0.0 }),
        allocation_info: Some(wire::resource::AllocationInfo {
            role: Some(role.clone()),
        }),
        ..Default::default()
    };
    vec![zero("cpus"), zero("mem")]
}

/// Returns a task's `ExecutorInfo`, synthesizing one for a command task.
#[allow(deprecated)] // Mesos still fills `source` in.
fn executor_info(task: &TaskView) -> wire::ExecutorInfo {
    let mut info = tasks::redacted_task_info(task);
    if let Some(executor) = info.executor.take() {
        return executor;
    }
    let ids = wire::ExecutorInfo {
        executor_id: wire::ExecutorId {
            value: task.task.executor_id.clone(),
        },
        framework_id: Some(wire::FrameworkId {
            value: task.task.framework_id.clone(),
        }),
        ..Default::default()
    };
    if is_group_member(&task.task) {
        let r#type = Some(wire::executor_info::Type::Default as i32);
        return wire::ExecutorInfo { r#type, ..ids };
    }
    let name = command_executor_name(&info);
    wire::ExecutorInfo {
        // The task's command runs directly, without an executor binary.
        command: info.command,
        container: info.container,
        resources: command_executor_resources(task),
        name: Some(name),
        source: Some(task.task.task_id.clone()),
        discovery: info.discovery,
        labels: info.labels,
        ..ids
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn executor_name_truncates_the_command() {
        let info = |shell: bool, value: &str| wire::TaskInfo {
            task_id: wire::TaskId { value: "t".into() },
            command: Some(wire::CommandInfo {
                shell: Some(shell),
                value: Some(value.into()),
                ..Default::default()
            }),
            ..Default::default()
        };
        for (shell, command, expected) in [
            (true, "sleep 1000", "sh -c 'sleep 1000'"),
            (true, "env | sort; pwd", "sh -c 'env | sort; pwd'"),
            (true, "env | sort; pwd; ls", "sh -c 'env | sort; ...'"),
            (false, "/bin/true", "/bin/true"),
            (true, "ääääääääääääääää", "sh -c 'ääääääääääää...'"),
        ] {
            let expected = format!("Command Executor (Task: t) (Command: {expected})");
            assert_eq!(command_executor_name(&info(shell, command)), expected);
        }
    }
}
