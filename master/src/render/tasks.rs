//! Tasks: `/tasks`, and their part of `/state`.

use super::{json::Writer, resources};
use crate::view::authorization::Seen;
use prost::Message;
use tepui_master_machine::model::{log, secrets, wire};
use tepui_server::proto::{json, wire as raw};
use tepui_state::Task;

/// Numbers of the fields of `mesos.v1.TaskInfo` that are cut out of what the framework
/// sent, without decoding the rest.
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

/// The last occurrence of a length-delimited field.
fn cut(bytes: &[u8], number: u32) -> Option<&[u8]> {
    raw::fields(bytes, number).last()
}

/// The name of a state.
pub(crate) fn state_name(state: i32) -> &'static str {
    wire::TaskState::try_from(state).map_or("TASK_UNKNOWN", |it| it.as_str_name())
}

/// One task.
pub(crate) fn task(writer: &mut Writer, row: &Task) {
    let info = row.info_payload();
    writer.object(|it| {
        it.string_field("id", row.task_id.as_str());
        it.string_field("name", row.name());
        it.string_field("framework_id", row.framework_id.as_str());
        it.string_field("executor_id", row.executor_id());
        it.string_field("slave_id", row.agent_id.as_str());
        it.string_field("state", state_name(row.state));
        resources::summary(it.key("resources"), &row.given());
        limits(it, info);
        it.string_field("role", row.role());
        it.array_field("statuses", |it| {
            for status in row.statuses() {
                self::status(it, &status.decode());
            }
        });
        let user = cut(info, field::COMMAND).and_then(|command| cut(command, field::USER));
        if let Some(user) = user {
            it.string_field("user", &String::from_utf8_lossy(user));
        }
        if let Some(found) = cut(info, field::LABELS) {
            labels(it, found);
        }
        if let Some(found) = cut(info, field::DISCOVERY) {
            it.key("discovery").wire("mesos.v1.DiscoveryInfo", found);
        }
        if let Some(found) = cut(info, field::CONTAINER) {
            let found = secrets::visible_container(found);
            it.key("container").wire("mesos.v1.ContainerInfo", &found);
        }
        if let Some(found) = cut(info, field::HEALTH_CHECK) {
            let found = secrets::visible_health_check(found);
            it.key("health_check").wire("mesos.v1.HealthCheck", &found);
        }
    });
}

fn limits(it: &mut Writer, info: &[u8]) {
    if cut(info, field::LIMITS).is_none() {
        return;
    }
    let info = wire::TaskInfo::decode(info).unwrap_or_default();
    it.object_field("limits", |it| {
        for (name, limit) in &info.limits {
            it.double_field(name, limit.value);
        }
    });
}

/// Labels as an array of pairs; the field is left out when there are none.
pub(crate) fn labels(it: &mut Writer, bytes: &[u8]) {
    let labels = wire::Labels::decode(bytes).unwrap_or_default();
    if labels.labels.is_empty() {
        return;
    }
    it.array_field("labels", |it| {
        for label in &labels.labels {
            it.object(|it| {
                it.string_field("key", &label.key);
                if let Some(value) = &label.value {
                    it.string_field("value", value);
                }
            });
        }
    });
}

/// The labels of a `mesos.v1.TaskInfo`, as names and values.
pub(crate) fn label_texts(info: &[u8]) -> Vec<(String, String)> {
    let labels = cut(info, field::LABELS).map(wire::Labels::decode);
    let labels = labels.and_then(Result::ok).unwrap_or_default().labels;
    let pairs = labels.into_iter();
    pairs
        .map(|it| (it.key, it.value.unwrap_or_default()))
        .collect()
}

fn status(writer: &mut Writer, status: &log::TaskStatus) {
    writer.object(|it| {
        it.string_field("state", state_name(status.state));
        it.double_field("timestamp", status.timestamp);
        labels(it, &status.labels_payload);
        if !status.container_status_payload.is_empty() {
            let container = wire::ContainerStatus::decode(status.container_status_payload.clone())
                .unwrap_or_default();
            container_status(it, &container);
        }
        if let Some(healthy) = status.healthy {
            it.bool_field("healthy", healthy);
        }
        // Mesos shows them in GET_TASKS alone, where few look for why a task has failed.
        if !status.message.is_empty() {
            it.string_field("message", &status.message);
        }
        let reason = status.reason.map(wire::task_status::Reason::try_from);
        if let Some(Ok(reason)) = reason {
            it.string_field("reason", reason.as_str_name());
        }
    });
}

/// The part of a container's status that v0 shows.
fn container_status(it: &mut Writer, status: &wire::ContainerStatus) {
    it.object_field("container_status", |it| {
        if let Some(id) = &status.container_id {
            it.key("container_id").raw(&json::encode(id));
        }
        if !status.network_infos.is_empty() {
            it.array_field("network_infos", |it| {
                for network in &status.network_infos {
                    it.raw(&json::encode(network));
                }
            });
        }
        if let Some(cgroup) = &status.cgroup_info {
            it.key("cgroup_info").raw(&json::encode(cgroup));
        }
    });
}

/// Query of `/tasks`.
#[derive(Debug, Clone, Default)]
pub(crate) struct Query {
    /// Tasks skipped.
    pub(crate) offset: usize,
    /// Tasks shown; Mesos' default is 100.
    pub(crate) limit: Option<usize>,
    /// Oldest first.
    pub(crate) ascending: bool,
    /// Only this framework's.
    pub(crate) framework_id: Option<String>,
    /// Only this one.
    pub(crate) task_id: Option<String>,
}

/// How many tasks `/tasks` shows unless asked otherwise.
const DEFAULT_LIMIT: usize = 100;

/// `/tasks`: active, unreachable and completed tasks of registered and completed
/// frameworks, by the time of their first status, newest first.
pub(crate) fn tasks(seen: &Seen, query: &Query) -> String {
    let mut found: Vec<&Task> = Vec::new();
    let frameworks = seen.frameworks().chain(seen.completed_frameworks());
    for (id, row) in frameworks {
        if query
            .framework_id
            .as_deref()
            .is_some_and(|it| it != id.as_str())
        {
            continue;
        }
        found.extend(seen.tasks(id, row).map(AsRef::as_ref));
        found.extend(seen.completed_tasks(id, row).map(AsRef::as_ref));
    }
    if let Some(wanted) = &query.task_id {
        found.retain(|task| task.task_id.as_str() == wanted);
    }
    let time = |task: &Task| {
        task.statuses()
            .next()
            .map_or(task.wall_launched, |it| it.timestamp)
    };
    // A history is read anew with each look at it.
    let mut found: Vec<(f64, &Task)> = found.into_iter().map(|it| (time(it), it)).collect();
    found.sort_by(|one, other| one.0.total_cmp(&other.0));
    if !query.ascending {
        found.reverse();
    }
    let limit = query.limit.unwrap_or(DEFAULT_LIMIT);
    let mut writer = Writer::new();
    writer.object(|it| {
        it.array_field("tasks", |it| {
            for (_, row) in found.into_iter().skip(query.offset).take(limit) {
                task(it, row);
            }
        });
    });
    writer.finish()
}

/// One status for the v1 API.
pub(crate) fn status_v1(row: &Task, status: &log::TaskStatus) -> wire::TaskStatus {
    let some = |bytes: &bytes::Bytes| (!bytes.is_empty()).then(|| bytes.clone());
    let executor = match (status.executor_id.as_str(), row.executor_id()) {
        ("", "") => None,
        ("", executor) | (executor, _) => Some(wire::ExecutorId {
            value: executor.to_owned(),
        }),
    };
    wire::TaskStatus {
        task_id: wire::TaskId {
            value: row.task_id.as_str().to_owned(),
        },
        state: status.state,
        message: (!status.message.is_empty()).then(|| status.message.clone()),
        source: status.source,
        reason: status.reason,
        agent_id: Some(wire::AgentId {
            value: row.agent_id.as_str().to_owned(),
        }),
        executor_id: executor,
        timestamp: Some(status.timestamp),
        uuid: some(&status.uuid),
        healthy: status.healthy,
        check_status: some(&status.check_status_payload).and_then(|it| Message::decode(it).ok()),
        labels: some(&status.labels_payload).and_then(|it| Message::decode(it).ok()),
        container_status: some(&status.container_status_payload)
            .and_then(|it| Message::decode(it).ok()),
        unreachable_time: status
            .unreachable_time_ns
            .map(|nanoseconds| wire::TimeInfo {
                nanoseconds: nanoseconds.try_into().unwrap_or(i64::MAX),
            }),
        limitation: some(&status.limitation_payload).and_then(|it| Message::decode(it).ok()),
        probe_statuses: status.probe_statuses.clone(),
        ..Default::default()
    }
}

/// One task for the v1 API.
pub(crate) fn task_v1(row: &Task) -> wire::Task {
    let mut info = wire::TaskInfo::decode(row.info_payload()).unwrap_or_default();
    secrets::hide(&mut info);
    let id = |value: &str| (!value.is_empty()).then(|| value.to_owned());
    // The row keeps it apart only while it waits for its acknowledgement.
    let newest = row.statuses_of_agent().last();
    let (update_state, update_uuid) = match row.forwarded_uuid.is_empty() {
        true => (newest.map(|it| it.state), newest.map(|it| it.uuid)),
        false => (row.forwarded_state, Some(&*row.forwarded_uuid)),
    };
    wire::Task {
        name: row.name().to_owned(),
        task_id: wire::TaskId {
            value: row.task_id.as_str().to_owned(),
        },
        framework_id: wire::FrameworkId {
            value: row.framework_id.as_str().to_owned(),
        },
        executor_id: id(row.executor_id()).map(|value| wire::ExecutorId { value }),
        agent_id: wire::AgentId {
            value: row.agent_id.as_str().to_owned(),
        },
        state: row.state,
        resources: row.resources(),
        limits: info.limits,
        statuses: row
            .statuses()
            .map(|status| status_v1(row, &status.decode()))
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

/// GET_TASKS.
pub(crate) fn get_tasks(seen: &Seen) -> wire::master::response::GetTasks {
    let mut answer = wire::master::response::GetTasks::default();
    for (id, framework) in seen.frameworks().chain(seen.completed_frameworks()) {
        for row in seen.tasks(id, framework) {
            let task = task_v1(row);
            match row.unreachable {
                true => answer.unreachable_tasks.push(task),
                false => answer.tasks.push(task),
            }
        }
        let completed = seen.completed_tasks(id, framework);
        let completed = completed.map(|row| task_v1(row));
        answer.completed_tasks.extend(completed);
    }
    answer
}
