//! Renders tasks for `/tasks`, `/state` and the v1 API.

use super::resources;
use prost::Message;
use tepui_master_machine::model::{secrets, wire};
use tepui_master_query::{json::JsonWriter, view::authorization::AuthorizedView};
use tepui_protocol::log;
use tepui_service::proto::{json, wire::fields};
use tepui_state::TaskRecord;

/// Field numbers in `mesos.v1.TaskInfo`, used to extract single fields from the framework's message
/// without decoding the rest.
mod field {
    pub(super) const COMMAND: u32 = 7;
    pub(super) const HEALTH_CHECK: u32 = 8;
    pub(super) const CONTAINER: u32 = 9;
    pub(super) const LABELS: u32 = 10;
    pub(super) const DISCOVERY: u32 = 11;
    pub(super) const LIMITS: u32 = 15;
    /// `CommandInfo.user`.
    pub(super) const USER: u32 = 5;
}

/// Returns the last occurrence of a length-delimited protobuf field.
fn last_field(bytes: &[u8], field_number: u32) -> Option<&[u8]> {
    fields(bytes, field_number).last()
}

/// Returns the name of a task state, or `TASK_UNKNOWN` for an unrecognized value.
pub(crate) fn state_name(state: i32) -> &'static str {
    wire::TaskState::try_from(state).map_or("TASK_UNKNOWN", |it| it.as_str_name())
}

/// Writes a task as a JSON object.
pub(crate) fn write_task(writer: &mut JsonWriter, record: &TaskRecord) {
    let info = record.info_payload();
    writer.object(|writer| {
        writer.string_field("id", record.task_id.as_str());
        writer.string_field("name", record.name());
        writer.string_field("framework_id", record.framework_id.as_str());
        writer.string_field("executor_id", record.executor_id());
        writer.string_field("slave_id", record.agent_id.as_str());
        writer.string_field("state", state_name(record.state));
        resources::write_summary(writer.key("resources"), &record.allocated_resources());
        write_limits(writer, info);
        writer.string_field("role", record.role());
        writer.array_field("statuses", |writer| {
            for status in record.statuses() {
                self::write_status(writer, &status.decode());
            }
        });
        let user =
            last_field(info, field::COMMAND).and_then(|command| last_field(command, field::USER));
        if let Some(user) = user {
            writer.string_field("user", &String::from_utf8_lossy(user));
        }
        if let Some(encoded) = last_field(info, field::LABELS) {
            write_labels(writer, encoded);
        }
        if let Some(encoded) = last_field(info, field::DISCOVERY) {
            writer
                .key("discovery")
                .protobuf("mesos.v1.DiscoveryInfo", encoded);
        }
        if let Some(encoded) = last_field(info, field::CONTAINER) {
            let encoded = secrets::redact_encoded_container(encoded);
            writer
                .key("container")
                .protobuf("mesos.v1.ContainerInfo", &encoded);
        }
        if let Some(encoded) = last_field(info, field::HEALTH_CHECK) {
            let encoded = secrets::redact_encoded_health_check(encoded);
            writer
                .key("health_check")
                .protobuf("mesos.v1.HealthCheck", &encoded);
        }
    });
}

fn write_limits(writer: &mut JsonWriter, info: &[u8]) {
    if last_field(info, field::LIMITS).is_none() {
        return;
    }
    let info = wire::TaskInfo::decode(info).unwrap_or_default();
    writer.object_field("limits", |writer| {
        for (name, limit) in &info.limits {
            writer.double_field(name, limit.value);
        }
    });
}

/// Writes the `labels` field as an array of key-value pairs. The field is omitted if there are no
/// labels.
pub(crate) fn write_labels(writer: &mut JsonWriter, bytes: &[u8]) {
    let labels = wire::Labels::decode(bytes).unwrap_or_default();
    if labels.labels.is_empty() {
        return;
    }
    writer.array_field("labels", |writer| {
        for label in &labels.labels {
            writer.object(|writer| {
                writer.string_field("key", &label.key);
                if let Some(value) = &label.value {
                    writer.string_field("value", value);
                }
            });
        }
    });
}

fn write_status(writer: &mut JsonWriter, status: &log::TaskStatus) {
    writer.object(|writer| {
        writer.string_field("state", state_name(status.state));
        writer.double_field("timestamp", status.timestamp);
        write_labels(writer, &status.labels_payload);
        if !status.container_status_payload.is_empty() {
            let container = wire::ContainerStatus::decode(status.container_status_payload.clone())
                .unwrap_or_default();
            write_container_status(writer, &container);
        }
        if let Some(healthy) = status.healthy {
            writer.bool_field("healthy", healthy);
        }
        // Tepui-specific: Mesos has the message and reason only in GET_TASKS, where few users look
        // for the cause of a failure.
        if !status.message.is_empty() {
            writer.string_field("message", &status.message);
        }
        let reason = status.reason.map(wire::task_status::Reason::try_from);
        if let Some(Ok(reason)) = reason {
            writer.string_field("reason", reason.as_str_name());
        }
    });
}

/// Writes the container status fields that the v0 endpoints expose.
fn write_container_status(writer: &mut JsonWriter, status: &wire::ContainerStatus) {
    writer.object_field("container_status", |writer| {
        if let Some(id) = &status.container_id {
            writer.key("container_id").raw(&json::encode(id));
        }
        if !status.network_infos.is_empty() {
            writer.array_field("network_infos", |writer| {
                for network in &status.network_infos {
                    writer.raw(&json::encode(network));
                }
            });
        }
        if let Some(cgroup) = &status.cgroup_info {
            writer.key("cgroup_info").raw(&json::encode(cgroup));
        }
    });
}

/// Query parameters of `/tasks`.
#[derive(Debug, Clone, Default)]
pub(crate) struct TasksQuery {
    /// Number of tasks to skip.
    pub(crate) offset: usize,
    /// Maximum number of tasks to return. The default is 100, as in Mesos.
    pub(crate) limit: Option<usize>,
    /// Whether to sort oldest first.
    pub(crate) ascending: bool,
    /// Restricts the result to this framework.
    pub(crate) framework_id: Option<String>,
    /// Restricts the result to this task ID.
    pub(crate) task_id: Option<String>,
}

/// Number of tasks that `/tasks` returns if the request has no `limit`.
const DEFAULT_LIMIT: usize = 100;

/// Renders `/tasks`: the active, unreachable and completed tasks of registered and completed
/// frameworks. They are sorted by the time of their first status, newest first by default.
pub(crate) fn render_tasks(visible: &AuthorizedView, query: &TasksQuery) -> String {
    let mut tasks: Vec<&TaskRecord> = Vec::new();
    let frameworks = visible.frameworks().chain(visible.completed_frameworks());
    for (id, record) in frameworks {
        if query
            .framework_id
            .as_deref()
            .is_some_and(|it| it != id.as_str())
        {
            continue;
        }
        tasks.extend(visible.tasks(id, record).map(AsRef::as_ref));
        tasks.extend(visible.completed_tasks(id, record).map(AsRef::as_ref));
    }
    if let Some(task_id) = &query.task_id {
        tasks.retain(|task| task.task_id.as_str() == task_id);
    }
    let first_status_time = |task: &TaskRecord| {
        task.statuses()
            .next()
            .map_or(task.wall_launched, |it| it.timestamp)
    };
    // Compute each sort key once, because every access parses the status history again.
    let mut tasks: Vec<(f64, &TaskRecord)> = tasks
        .into_iter()
        .map(|it| (first_status_time(it), it))
        .collect();
    tasks.sort_by(|left, right| left.0.total_cmp(&right.0));
    if !query.ascending {
        tasks.reverse();
    }
    let limit = query.limit.unwrap_or(DEFAULT_LIMIT);
    let mut writer = JsonWriter::new();
    writer.object(|it| {
        it.array_field("tasks", |it| {
            for (_, record) in tasks.into_iter().skip(query.offset).take(limit) {
                write_task(it, record);
            }
        });
    });
    writer.finish()
}

/// Converts a task status to its v1 API message.
pub(crate) fn status_v1(record: &TaskRecord, status: &log::TaskStatus) -> wire::TaskStatus {
    let non_empty = |bytes: &bytes::Bytes| (!bytes.is_empty()).then(|| bytes.clone());
    let executor = match (status.executor_id.as_str(), record.executor_id()) {
        ("", "") => None,
        ("", executor) | (executor, _) => Some(wire::ExecutorId {
            value: executor.to_owned(),
        }),
    };
    wire::TaskStatus {
        task_id: wire::TaskId {
            value: record.task_id.as_str().to_owned(),
        },
        state: status.state,
        message: (!status.message.is_empty()).then(|| status.message.clone()),
        source: status.source,
        reason: status.reason,
        agent_id: Some(wire::AgentId {
            value: record.agent_id.as_str().to_owned(),
        }),
        executor_id: executor,
        timestamp: Some(status.timestamp),
        uuid: non_empty(&status.uuid),
        healthy: status.healthy,
        check_status: non_empty(&status.check_status_payload)
            .and_then(|it| Message::decode(it).ok()),
        labels: non_empty(&status.labels_payload).and_then(|it| Message::decode(it).ok()),
        container_status: non_empty(&status.container_status_payload)
            .and_then(|it| Message::decode(it).ok()),
        unreachable_time: status
            .unreachable_time_ns
            .map(|nanoseconds| wire::TimeInfo {
                nanoseconds: nanoseconds.try_into().unwrap_or(i64::MAX),
            }),
        limitation: non_empty(&status.limitation_payload).and_then(|it| Message::decode(it).ok()),
        probe_statuses: status.probe_statuses.clone(),
        ..Default::default()
    }
}

/// Converts a task to its v1 API message.
pub(crate) fn task_v1(record: &TaskRecord) -> wire::Task {
    let mut info = wire::TaskInfo::decode(record.info_payload()).unwrap_or_default();
    secrets::redact_task(&mut info);
    let non_empty = |value: &str| (!value.is_empty()).then(|| value.to_owned());
    // The record stores the forwarded update separately only until it is acknowledged.
    let newest = record.agent_statuses().last();
    let (update_state, update_uuid) = if record.forwarded_uuid.is_empty() {
        (newest.map(|it| it.state), newest.map(|it| it.uuid))
    } else {
        (record.forwarded_state, Some(&*record.forwarded_uuid))
    };
    wire::Task {
        name: record.name().to_owned(),
        task_id: wire::TaskId {
            value: record.task_id.as_str().to_owned(),
        },
        framework_id: wire::FrameworkId {
            value: record.framework_id.as_str().to_owned(),
        },
        executor_id: non_empty(record.executor_id()).map(|value| wire::ExecutorId { value }),
        agent_id: wire::AgentId {
            value: record.agent_id.as_str().to_owned(),
        },
        state: record.state,
        resources: record.resources(),
        limits: info.limits,
        statuses: record
            .statuses()
            .map(|status| status_v1(record, &status.decode()))
            .collect(),
        status_update_state: update_state,
        status_update_uuid: update_uuid.map(bytes::Bytes::copy_from_slice),
        labels: info.labels,
        discovery: info.discovery,
        container: info.container,
        health_check: info.health_check,
        kill_policy: info.kill_policy,
        user: info.command.and_then(|it| it.user),
    }
}

/// Builds the GET_TASKS response.
pub(crate) fn get_tasks(visible: &AuthorizedView) -> wire::master::response::GetTasks {
    let mut response = wire::master::response::GetTasks::default();
    for (id, framework) in visible.frameworks().chain(visible.completed_frameworks()) {
        for record in visible.tasks(id, framework) {
            let task = task_v1(record);
            if record.unreachable {
                response.unreachable_tasks.push(task)
            } else {
                response.tasks.push(task)
            }
        }
        let completed = visible.completed_tasks(id, framework);
        let completed = completed.map(|record| task_v1(record));
        response.completed_tasks.extend(completed);
    }
    response
}
