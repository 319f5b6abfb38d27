//! Executors: a command task has one of its own name, which is no process of its own here.

use super::{
    tasks::{self, Stage},
    values::{labels, put, resources, role, summary},
};
use prost::Message;
use serde_json::{Value, json};
use std::{collections::BTreeMap, path::Path};
use tepui_agent_machine::{
    model::{Resources, link, secrets, wire},
    output::{AgentView, FrameworkView, TaskView},
};
use tepui_containerizer::sandbox;

/// Letters of a command that an executor's name quotes, and when it is cut to fewer.
const QUOTED: (usize, usize) = (15, 12);

/// What a command task's executor is called: `Command Executor (Task: t) (Command: sh -c 'sleep 9')`.
fn name(info: &wire::TaskInfo) -> String {
    let command = info.command.as_ref();
    let value = command.map_or("", |it| it.value());
    let (most, kept) = QUOTED;
    let quoted = match value.chars().count() > most {
        true => format!("{}...", value.chars().take(kept).collect::<String>()),
        false => value.to_owned(),
    };
    let quoted = match command.is_none_or(|it| it.shell()) {
        true => format!("sh -c '{quoted}'"),
        false => quoted,
    };
    format!(
        "Command Executor (Task: {}) (Command: {quoted})",
        info.task_id.value
    )
}

/// What the executor of a container is called.
pub(crate) fn name_of(container: &TaskView) -> String {
    info(container).name.unwrap_or_default()
}

/// An executor with its tasks: that of a command task, which is no process of its own here, or one of its framework.
#[derive(Debug)]
pub(crate) struct Run<'a> {
    framework_id: &'a str,
    /// As the operator API shows it.
    pub(crate) info: wire::ExecutorInfo,
    container_id: &'a str,
    tasks: Vec<&'a TaskView>,
    /// It is one of its framework that has not ended.
    lives: bool,
}

/// All executors that run, or have run, for a framework, in the order of their tasks.
pub(crate) fn runs<'a>(view: &'a AgentView, framework: &'a FrameworkView) -> Vec<Run<'a>> {
    let of_framework = |it: &&link::KnownExecutor| it.framework_id == framework.framework_id;
    let living = view.executors.iter().filter(of_framework);
    let mut runs: Vec<Run<'_>> = Vec::new();
    // Where those of frameworks are among them, by their containers.
    let mut customs: BTreeMap<&str, usize> = BTreeMap::new();
    for executor in living {
        customs.insert(&executor.container_id, runs.len());
        runs.push(Run {
            framework_id: &framework.framework_id,
            info: custom(executor),
            container_id: &executor.container_id,
            tasks: Vec::new(),
            lives: true,
        });
    }
    for task in &framework.tasks {
        let container_id = task.task.container_id.as_str();
        if let Some(at) = customs.get(container_id) {
            runs[*at].tasks.push(task);
            continue;
        }
        if task.task.under_executor {
            customs.insert(container_id, runs.len());
        }
        runs.push(Run {
            framework_id: &framework.framework_id,
            info: info(task),
            container_id,
            tasks: vec![task],
            lives: false,
        });
    }
    runs
}

impl Run<'_> {
    /// Whether its container is over.
    pub(crate) fn is_over(&self) -> bool {
        let mut own = self.tasks.iter().filter(|it| !it.task.under_executor);
        !self.lives && own.all(|it| is_over(it))
    }

    /// Whether its container runs.
    pub(crate) fn is_running(&self) -> bool {
        let mut own = self.tasks.iter().filter(|it| !it.task.under_executor);
        self.lives || own.any(|it| tasks::stage(it) == Stage::Launched)
    }

    /// What it holds, with its tasks.
    pub(crate) fn resources(&self) -> Resources {
        let mut all = resources(&self.info.resources);
        for task in &self.tasks {
            if !is_over(task) {
                all.add(&resources(&task.task.resources));
            }
        }
        all
    }

    /// As if it was one task: that is what most containers are.
    pub(crate) fn as_task(&self) -> TaskView {
        let first = self.tasks.first();
        let command = first.filter(|it| !it.task.under_executor);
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

    /// For `/state`.
    #[allow(deprecated)] // Mesos still shows `source`.
    pub(crate) fn json(&self, agent_id: &str, work_dir: &Path) -> Value {
        let used = match self.is_over() {
            true => resources(&[]),
            false => self.resources(),
        };
        let shown = |wanted: &[Stage], show: &dyn Fn(&TaskView) -> Value| -> Vec<Value> {
            let tasks = self.tasks.iter();
            let wanted = tasks.filter(|it| wanted.contains(&tasks::stage(it)));
            wanted.map(|it| show(it)).collect()
        };
        let first = self.tasks.first().map(|it| resources(&it.task.resources));
        let own = resources(&self.info.resources);
        let task = |it: &TaskView| tasks::task(it, agent_id);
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
            "resources": summary(&used),
            "role": role(first.as_ref().unwrap_or(&own)),
            "tasks": shown(&[Stage::Launched], &task),
            "queued_tasks": shown(&[Stage::Queued], &|it| tasks::queued(it, agent_id)),
            "completed_tasks": shown(&[Stage::Terminated, Stage::Completed], &task),
        });
        let kind = self.info.r#type.map(|_| self.info.r#type().as_str_name());
        put(&mut value, "type", kind.map(Value::from));
        put(&mut value, "labels", labels(self.info.labels.as_ref()));
        value
    }
}

/// Whether a task needs its container no more.
fn is_over(task: &TaskView) -> bool {
    matches!(tasks::stage(task), Stage::Terminated | Stage::Completed)
}

/// One of a framework, as it was allocated, without the values of its secrets.
fn custom(executor: &link::KnownExecutor) -> wire::ExecutorInfo {
    let info = wire::ExecutorInfo::decode(executor.info_payload.clone()).unwrap_or_default();
    let mut info = wire::ExecutorInfo {
        resources: executor.resources.clone(),
        ..info
    };
    secrets::hide_in_executor(&mut info);
    info
}

/// What an executor of a command task takes beside its task. In Mesos that is a process
/// with a share of its own; here the task itself is all that runs, so that it is none of
/// cpus and memory, which readers expect to be listed.
fn own_resources(task: &TaskView) -> Vec<wire::Resource> {
    let role = role(&resources(&task.task.resources));
    let none = |name: &str| wire::Resource {
        name: name.to_owned(),
        r#type: wire::value::Type::Scalar as i32,
        scalar: Some(wire::value::Scalar { value: 0.0 }),
        allocation_info: Some(wire::resource::AllocationInfo {
            role: Some(role.clone()),
        }),
        ..Default::default()
    };
    vec![none("cpus"), none("mem")]
}

/// The executor of a task.
#[allow(deprecated)] // Mesos still fills `source` in.
fn info(task: &TaskView) -> wire::ExecutorInfo {
    let mut info = tasks::info(task);
    if let Some(executor) = info.executor.take() {
        return executor;
    }
    let name = name(&info);
    wire::ExecutorInfo {
        executor_id: wire::ExecutorId {
            value: task.task.executor_id.clone(),
        },
        framework_id: Some(wire::FrameworkId {
            value: task.task.framework_id.clone(),
        }),
        // What runs is the task's command itself.
        command: info.command,
        resources: own_resources(task),
        name: Some(name),
        source: Some(task.task.task_id.clone()),
        discovery: info.discovery,
        labels: info.labels,
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_quote_the_beginning_of_the_command() {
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
            assert_eq!(name(&info(shell, command)), expected);
        }
    }
}
