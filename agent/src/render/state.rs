//! Renders `/state` and its counterparts in the operator API.

use super::{
    executors,
    tasks::{self, TaskStage},
    values,
};
use prost::Message;
use serde_json::{Map, Value, json};
use std::{collections::BTreeMap, path::Path};
use tepui_agent_machine::{
    model::{FrameworkId, Resources, framework::FrameworkInfo, wire},
    output::{AgentView, FrameworkView},
};
use tepui_service::proto::json::to_value;
use wire::agent::response::{
    GetAgent, GetExecutors, GetFrameworks, GetOperations, GetState, GetTasks, get_executors,
    get_frameworks,
};

/// Agent details that are not part of the [`AgentView`].
#[derive(Debug, Clone)]
pub(crate) struct AgentMetadata<'a> {
    /// Version fields: names and JSON-encoded values.
    pub(crate) version: Vec<(&'static str, String)>,
    /// Seconds since the epoch.
    pub(crate) start_time: f64,
    /// The `AgentInfo` that the agent registers with.
    pub(crate) info: &'a wire::AgentInfo,
    /// `ip:port`.
    pub(crate) address: String,
    /// Capability names.
    pub(crate) capabilities: &'a [&'static str],
    /// Host name of the leading master, if known.
    pub(crate) master_hostname: Option<String>,
    /// `--log_dir`.
    pub(crate) log_dir: Option<String>,
    /// Every flag that has a value.
    pub(crate) flags: BTreeMap<String, String>,
    /// The work directory, which contains the sandboxes.
    pub(crate) work_dir: &'a Path,
}

/// Returns the resources used by live executors and tasks.
pub(crate) fn used_resources(view: &AgentView) -> Resources {
    let mut used = Resources::default();
    for framework in &view.frameworks {
        for executor in executors::framework_executors(view, framework) {
            if !executor.is_terminated() {
                used.add(&executor.resources().unallocate());
            }
        }
    }
    used
}

/// Renders `/state`. `used` covers all tasks, including those filtered out of `view`.
pub(crate) fn state_json(
    view: &AgentView,
    used: &Resources,
    metadata: &AgentMetadata<'_>,
) -> Value {
    let total = values::resources_from_wire(&view.total);
    let (completed, live): (Vec<_>, Vec<_>) = view.frameworks.iter().partition(|it| it.completed);
    let render_frameworks = |list: Vec<&FrameworkView>| -> Value {
        let rendered = list
            .into_iter()
            .map(|it| framework_json(it, view, metadata.work_dir));
        rendered.collect()
    };
    let mut value = json!({
        "start_time": metadata.start_time,
        "id": view.agent_id,
        "pid": format!("slave(1)@{}", metadata.address),
        "hostname": metadata.info.hostname,
        "capabilities": metadata.capabilities,
        "resources": values::summary_json(&total),
        "reserved_resources": values::reservations_by_role(&total, values::summary_json),
        "unreserved_resources": values::summary_json(&total.unreserved()),
        "reserved_resources_full": values::reservations_by_role(&total, values::full_resources_json),
        "unreserved_resources_full": values::full_resources_json(&total.unreserved()),
        "reserved_resources_allocated": values::reservations_by_role(used, values::summary_json),
        "unreserved_resources_allocated": values::summary_json(&used.unreserved()),
        "resource_providers": [],
        "attributes": values::attributes_json(&metadata.info.attributes),
        "flags": metadata.flags,
        "frameworks": render_frameworks(live),
        "completed_frameworks": render_frameworks(completed),
    });
    for (name, text) in &metadata.version {
        values::insert_if_some(&mut value, name, serde_json::from_str(text).ok());
    }
    values::insert_if_some(
        &mut value,
        "domain",
        metadata.info.domain.as_ref().map(to_value),
    );
    values::insert_if_some(
        &mut value,
        "drain_config",
        drain_config(view).as_ref().map(to_value),
    );
    values::insert_if_some(
        &mut value,
        "master_hostname",
        metadata.master_hostname.clone().map(Value::from),
    );
    values::insert_if_some(
        &mut value,
        "log_dir",
        metadata.log_dir.clone().map(Value::from),
    );
    value
}

fn framework_json(view: &FrameworkView, agent: &AgentView, work_dir: &Path) -> Value {
    let info = FrameworkInfo::from_wire(view.info.clone(), None);
    let mut executors: BTreeMap<bool, Vec<Value>> = BTreeMap::new();
    for executor in executors::framework_executors(agent, view) {
        let list = executors.entry(executor.is_terminated()).or_default();
        list.push(executor.to_json(&agent.agent_id, work_dir));
    }
    let mut value = json!({
        "id": view.framework_id,
        "name": info.name,
        "user": info.user,
        "failover_timeout": view.info.failover_timeout(),
        "checkpoint": info.checkpoint,
        "hostname": view.info.hostname(),
        "executors": executors.remove(&false).unwrap_or_default(),
        "completed_executors": executors.remove(&true).unwrap_or_default(),
    });
    values::insert_if_some(
        &mut value,
        "principal",
        view.info.principal.clone().map(Value::from),
    );
    let roles: Vec<&str> = info.roles.iter().map(|it| it.as_str()).collect();
    if info.multi_role {
        values::insert_if_some(&mut value, "roles", Some(json!(roles)));
    } else {
        values::insert_if_some(
            &mut value,
            "role",
            Some(json!(roles.first().unwrap_or(&"*"))),
        );
    }
    value
}

fn drain_config(view: &AgentView) -> Option<wire::DrainConfig> {
    view.drain.as_ref().map(|it| wire::DrainConfig {
        max_grace_period: it
            .max_grace_period_ns
            .map(|nanoseconds| wire::DurationInfo {
                nanoseconds: i64::try_from(nanoseconds).unwrap_or(i64::MAX),
            }),
        mark_gone: Some(it.mark_gone),
    })
}

// ---------------------------------------------------------------- operator API

/// Builds the GET_STATE response from the client's filtered views of tasks and of executors.
pub(crate) fn get_state(tasks: &AgentView, executors: &AgentView) -> GetState {
    GetState {
        get_tasks: Some(get_tasks(tasks)),
        get_executors: Some(get_executors(executors)),
        get_frameworks: Some(get_frameworks(tasks)),
    }
}

/// Builds the GET_TASKS response.
pub(crate) fn get_tasks(view: &AgentView) -> GetTasks {
    let mut response = GetTasks::default();
    for task in view.frameworks.iter().flat_map(|it| &it.tasks) {
        let list = match tasks::stage(task) {
            TaskStage::Queued => &mut response.queued_tasks,
            TaskStage::Launched => &mut response.launched_tasks,
            TaskStage::Terminated => &mut response.terminated_tasks,
            TaskStage::Completed => &mut response.completed_tasks,
        };
        list.push(tasks::task_v1(task, &view.agent_id));
    }
    response
}

/// Builds the GET_EXECUTORS response.
pub(crate) fn get_executors(view: &AgentView) -> GetExecutors {
    let mut response = GetExecutors::default();
    let frameworks = view.frameworks.iter();
    for executor in frameworks.flat_map(|it| executors::framework_executors(view, it)) {
        let list = if executor.is_terminated() {
            &mut response.completed_executors
        } else {
            &mut response.executors
        };
        list.push(get_executors::Executor {
            executor_info: executor.info,
        });
    }
    response
}

/// Builds the GET_FRAMEWORKS response.
pub(crate) fn get_frameworks(view: &AgentView) -> GetFrameworks {
    let mut response = GetFrameworks::default();
    for framework in &view.frameworks {
        let id = FrameworkId::from(framework.framework_id.as_str());
        let info = FrameworkInfo::from_wire(framework.info.clone(), None).with_id(&id);
        let list = if framework.completed {
            &mut response.completed_frameworks
        } else {
            &mut response.frameworks
        };
        list.push(get_frameworks::Framework {
            framework_info: info.to_wire(),
        });
    }
    response
}

/// Builds the GET_AGENT response.
pub(crate) fn get_agent(view: &AgentView, info: &wire::AgentInfo) -> GetAgent {
    let mut info = info.clone();
    info.resources = view.total.clone();
    if !view.agent_id.is_empty() {
        info.id = Some(wire::AgentId {
            value: view.agent_id.clone(),
        });
    }
    GetAgent {
        agent_info: Some(info),
        drain_config: drain_config(view),
        estimated_drain_start_time: None,
    }
}

/// Builds the GET_OPERATIONS response: the operations whose status the framework has not
/// acknowledged yet.
pub(crate) fn get_operations(view: &AgentView) -> GetOperations {
    let operations = view.operations.iter().map(|it| {
        let status = wire::OperationStatus::decode(it.status_payload.clone()).unwrap_or_default();
        wire::Operation {
            framework_id: Some(wire::FrameworkId {
                value: it.framework_id.clone(),
            }),
            agent_id: Some(wire::AgentId {
                value: view.agent_id.clone(),
            }),
            info: wire::offer::Operation {
                id: status.operation_id.clone(),
                ..Default::default()
            },
            latest_status: status.clone(),
            statuses: vec![status],
            uuid: wire::Uuid {
                value: parse_uuid(&it.operation_uuid),
            },
        }
    });
    GetOperations {
        operations: operations.collect(),
    }
}

/// Decodes a hexadecimal UUID. Returns no bytes if the string is invalid.
fn parse_uuid(text: &str) -> bytes::Bytes {
    let digits: Option<Vec<u32>> = text
        .chars()
        .filter(|it| *it != '-')
        .map(|it| it.to_digit(16))
        .collect();
    let digits = digits.unwrap_or_default();
    let (pairs, _) = digits.as_chunks();
    pairs
        .iter()
        .map(|[high, low]| (high * 16 + low) as u8)
        .collect()
}

/// Adds the lists that Mesos prints even when they are empty. All other empty fields are omitted.
pub(crate) fn insert_empty_lists(response: &mut Value) {
    const LISTS: &[(&str, &[&str])] = &[
        (
            "get_tasks",
            &[
                "pending_tasks",
                "queued_tasks",
                "launched_tasks",
                "terminated_tasks",
                "completed_tasks",
            ],
        ),
        ("get_executors", &["executors", "completed_executors"]),
        ("get_frameworks", &["frameworks", "completed_frameworks"]),
    ];
    let fill = |object: &mut Map<String, Value>| {
        for (name, lists) in LISTS {
            let Some(section) = object.get_mut(*name).and_then(Value::as_object_mut) else {
                continue;
            };
            for list in *lists {
                section.entry(*list).or_insert_with(|| json!([]));
            }
        }
    };
    let Some(response) = response.as_object_mut() else {
        return;
    };
    fill(response);
    if let Some(state) = response.get_mut("get_state").and_then(Value::as_object_mut) {
        fill(state);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tepui_agent_machine::output::TaskView;
    use tepui_protocol::link;

    fn sample_view() -> AgentView {
        let resources = Resources::parse("cpus:0.5;mem:64", "*").unwrap();
        let task = |id: &str, state: wire::TaskState, completed: bool| TaskView {
            task: link::LaunchedTask {
                framework_id: "f".into(),
                task_id: id.into(),
                executor_id: id.into(),
                container_id: format!("c-{id}"),
                task_info_payload: wire::TaskInfo {
                    name: id.into(),
                    ..Default::default()
                }
                .encode_to_vec()
                .into(),
                resources: resources.allocate(&"web".into()).to_wire(),
                ..Default::default()
            },
            state: state as i32,
            statuses: Vec::new(),
            completed,
        };
        AgentView {
            agent_id: "S0".into(),
            registered: true,
            total: Resources::parse("cpus:4;cpus(web):1;mem:1024", "*")
                .unwrap()
                .to_wire(),
            frameworks: vec![FrameworkView {
                framework_id: "f".into(),
                info: wire::FrameworkInfo::default(),
                tasks: vec![
                    task("queued", wire::TaskState::TaskStaging, false),
                    task("runs", wire::TaskState::TaskRunning, false),
                    task("ended", wire::TaskState::TaskFailed, false),
                    task("over", wire::TaskState::TaskFinished, true),
                ],
                completed: false,
            }],
            ..Default::default()
        }
    }

    fn sample_metadata(info: &wire::AgentInfo) -> AgentMetadata<'_> {
        AgentMetadata {
            version: tepui_service::observability::version::fields(),
            start_time: 1.0,
            info,
            address: "127.0.0.1:5051".into(),
            capabilities: &["MULTI_ROLE"],
            master_hostname: None,
            log_dir: None,
            flags: BTreeMap::new(),
            work_dir: Path::new("/w"),
        }
    }

    #[test]
    fn tasks_are_grouped_by_stage() {
        let info = wire::AgentInfo::default();
        let state = state_json(
            &sample_view(),
            &used_resources(&sample_view()),
            &sample_metadata(&info),
        );
        let framework = &state["frameworks"][0];
        let ids = |list: &Value| -> Vec<String> {
            let list = list.as_array().unwrap().iter();
            list.map(|it| it["id"].as_str().unwrap().to_owned())
                .collect()
        };
        assert_eq!(ids(&framework["executors"]), ["queued", "runs"]);
        assert_eq!(ids(&framework["completed_executors"]), ["ended", "over"]);
        assert_eq!(ids(&framework["executors"][0]["queued_tasks"]), ["queued"]);
        assert_eq!(ids(&framework["executors"][1]["tasks"]), ["runs"]);
        assert_eq!(
            framework["executors"][1]["directory"],
            "/w/slaves/S0/frameworks/f/executors/runs/runs/c-runs"
        );
        assert_eq!(framework["executors"][1]["role"], "web");
        // The two live tasks use resources; the terminal ones do not.
        assert_eq!(state["unreserved_resources_allocated"]["cpus"], 1.0);
        assert_eq!(state["reserved_resources"]["web"]["cpus"], 1.0);
        assert_eq!(state["resources"]["cpus"], 5.0);
        assert_eq!(
            state["version"],
            tepui_service::observability::version::MESOS
        );

        let tasks = get_tasks(&sample_view());
        assert_eq!(tasks.queued_tasks.len(), 1);
        assert_eq!(tasks.launched_tasks[0].name, "runs");
        assert_eq!(tasks.terminated_tasks[0].name, "ended");
        assert_eq!(tasks.completed_tasks[0].name, "over");
    }

    #[test]
    fn empty_lists_are_printed_as_in_mesos() {
        let mut response = json!({"type": "GET_STATE", "get_state": {"get_tasks": {}, "get_executors": {"executors": [1]}}});
        insert_empty_lists(&mut response);
        assert_eq!(
            response["get_state"]["get_tasks"]["pending_tasks"],
            json!([])
        );
        assert_eq!(
            response["get_state"]["get_executors"]["executors"],
            json!([1])
        );
        assert_eq!(
            response["get_state"]["get_executors"]["completed_executors"],
            json!([])
        );
        assert!(response["get_state"].get("get_frameworks").is_none());
    }

    #[test]
    fn uuids_are_read_with_and_without_dashes() {
        assert_eq!(parse_uuid("00ff-10").as_ref(), [0, 255, 16]);
        assert!(parse_uuid("xy").is_empty());
    }
}
