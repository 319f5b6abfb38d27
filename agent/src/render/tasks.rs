//! Renders tasks for `/state` and as `mesos.v1.Task`.

use super::values::{
    allocation_role, insert_if_some, labels_json, resources_from_wire, summary_json,
};
use prost::Message;
use serde_json::{Map, Value, json};
use tepui_agent_machine::{
    model::{secrets, task::is_terminal, wire},
    output::TaskView,
};
use tepui_service::proto::json::to_value;

/// Lifecycle stage of a task, by which the operator API groups tasks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TaskStage {
    /// Its container is being launched.
    Queued,
    /// Running or being killed.
    Launched,
    /// Terminal, but not yet acknowledged by the framework.
    Terminated,
    /// Terminal and acknowledged.
    Completed,
}

/// Returns a task's lifecycle stage.
pub(crate) fn stage(task: &TaskView) -> TaskStage {
    let state = wire::TaskState::try_from(task.state).unwrap_or_default();
    match state {
        _ if task.completed => TaskStage::Completed,
        state if is_terminal(state) => TaskStage::Terminated,
        wire::TaskState::TaskStaging => TaskStage::Queued,
        _ => TaskStage::Launched,
    }
}

/// Returns the protobuf name of a task state.
pub(crate) fn state_name(state: i32) -> &'static str {
    wire::TaskState::try_from(state).map_or("TASK_UNKNOWN", |it| it.as_str_name())
}

/// Returns the `TaskInfo` that the framework sent, with secret values redacted.
pub(crate) fn redacted_task_info(task: &TaskView) -> wire::TaskInfo {
    let payload = task.task.task_info_payload.clone();
    let mut info = wire::TaskInfo::decode(payload).unwrap_or_default();
    secrets::redact_task(&mut info);
    info
}

/// Returns the ID of the task's executor, or `None` for a command task.
fn custom_executor_id(task: &TaskView) -> Option<&String> {
    let executor_id = Some(&task.task.executor_id);
    executor_id.filter(|_| !super::executors::is_command_task(task))
}

/// Renders a launched task for `/state`.
pub(crate) fn task_json(task: &TaskView, agent_id: &str) -> Value {
    let info = redacted_task_info(task);
    let total = resources_from_wire(&task.task.resources);
    let statuses: Vec<Value> = task.statuses.iter().map(status_json).collect();
    let mut value = json!({
        "id": task.task.task_id,
        "name": info.name,
        "framework_id": task.task.framework_id,
        "executor_id": custom_executor_id(task).map_or("", String::as_str),
        "slave_id": agent_id,
        "state": state_name(task.state),
        "resources": summary_json(&total),
        "role": allocation_role(&total),
        "statuses": statuses,
    });
    if !info.limits.is_empty() {
        let limits = info
            .limits
            .iter()
            .map(|(name, limit)| (name.clone(), limit_json(limit.value)));
        insert_if_some(
            &mut value,
            "limits",
            Some(limits.collect::<Map<_, _>>().into()),
        );
    }
    let user = info.command.as_ref().and_then(|it| it.user.clone());
    insert_if_some(&mut value, "user", user.map(Value::from));
    insert_if_some(&mut value, "labels", labels_json(info.labels.as_ref()));
    insert_if_some(
        &mut value,
        "discovery",
        info.discovery.as_ref().map(to_value),
    );
    insert_if_some(
        &mut value,
        "container",
        info.container.as_ref().map(to_value),
    );
    insert_if_some(
        &mut value,
        "health_check",
        info.health_check.as_ref().map(to_value),
    );
    value
}

/// Renders a limit as a number, or as the string `"Infinity"` if it is not finite.
fn limit_json(value: f64) -> Value {
    if value.is_finite() {
        json!(value)
    } else {
        json!("Infinity")
    }
}

/// Renders a task whose container is still being launched, for `/state`.
pub(crate) fn queued_task_json(task: &TaskView, agent_id: &str) -> Value {
    let info = redacted_task_info(task);
    let total = resources_from_wire(&task.task.resources);
    let mut value = json!({
        "id": task.task.task_id,
        "name": info.name,
        "slave_id": agent_id,
        "resources": summary_json(&total),
        "role": allocation_role(&total),
    });
    insert_if_some(&mut value, "command", info.command.as_ref().map(to_value));
    insert_if_some(
        &mut value,
        "discovery",
        info.discovery.as_ref().map(to_value),
    );
    value
}

fn status_json(status: &wire::TaskStatus) -> Value {
    let mut value = json!({
        "state": state_name(status.state),
        "timestamp": status.timestamp(),
    });
    insert_if_some(&mut value, "labels", labels_json(status.labels.as_ref()));
    insert_if_some(
        &mut value,
        "container_status",
        status.container_status.as_ref().map(container_status_json),
    );
    insert_if_some(&mut value, "healthy", status.healthy.map(Value::from));
    value
}

/// Renders the fields of a container status that `/state` includes.
fn container_status_json(status: &wire::ContainerStatus) -> Value {
    let mut value = json!({});
    insert_if_some(
        &mut value,
        "container_id",
        status.container_id.as_ref().map(to_value),
    );
    if !status.network_infos.is_empty() {
        let networks = status.network_infos.iter().map(to_value).collect();
        insert_if_some(&mut value, "network_infos", Some(networks));
    }
    insert_if_some(
        &mut value,
        "cgroup_info",
        status.cgroup_info.as_ref().map(to_value),
    );
    value
}

/// Converts a task for the operator API.
pub(crate) fn task_v1(task: &TaskView, agent_id: &str) -> wire::Task {
    let info = redacted_task_info(task);
    let last = task.statuses.last();
    wire::Task {
        name: info.name,
        task_id: wire::TaskId {
            value: task.task.task_id.clone(),
        },
        framework_id: wire::FrameworkId {
            value: task.task.framework_id.clone(),
        },
        executor_id: custom_executor_id(task).map(|it| wire::ExecutorId { value: it.clone() }),
        agent_id: wire::AgentId {
            value: agent_id.to_owned(),
        },
        state: task.state,
        resources: task.task.resources.clone(),
        limits: info.limits,
        statuses: task.statuses.clone(),
        status_update_state: last.map(|it| it.state),
        status_update_uuid: last.and_then(|it| it.uuid.clone()),
        labels: info.labels,
        discovery: info.discovery,
        container: info.container,
        health_check: info.health_check,
        kill_policy: info.kill_policy,
        user: info.command.and_then(|it| it.user),
    }
}
