//! Reads what `tepui-marathon` adds to its tasks from its records in the state service: current
//! labels, service ports, readiness, and which instances it is about to stop. The records are
//! replicated with the tasks, so they are known even while no scheduler runs, and their format is
//! stable across releases.

use crate::{Framework, Labels, Protocol, Service, ServicePort, pod_definition};
use serde::Deserialize;
use serde_json::Value;
use std::{borrow::Cow, sync::Arc};
use tepui_state::ClusterState;

/// Separates a scheduler's name from the name of a record.
const ROWS: &str = "/rows/";

/// Stands in an app's task IDs where a pod's have the container name.
const APP_TASK_NAME: &str = "_app";

/// The ID of a task, or of the one row that the tasks of a pod instance share.
#[derive(Clone, Copy)]
pub(crate) struct TaskId<'a> {
    /// The instance's ID, such as `shop_web.instance-<uuid>`.
    pub instance: &'a str,
    /// The container's name or [`APP_TASK_NAME`]. `None` for a pod instance's row.
    pub name: Option<&'a str>,
    pub incarnation: &'a str,
}

impl<'a> TaskId<'a> {
    pub fn parse(id: &'a str) -> Option<TaskId<'a>> {
        let is_instance = |id: &str| {
            let last = id.rsplit_once('.');
            last.is_some_and(|(_, it)| it.starts_with("instance-"))
        };
        let (rest, incarnation) = id.rsplit_once('.')?;
        let (before, last) = rest.rsplit_once('.')?;
        // A container's name may start with `instance-` too.
        let (instance, name) = match is_instance(before) && !is_instance_with_uuid(last) {
            true => (before, Some(last)),
            false => (Some(rest).filter(|it| is_instance(it))?, None),
        };
        Some(TaskId {
            instance,
            name,
            incarnation,
        })
    }

    pub fn is_of_pod(self) -> bool {
        self.name != Some(APP_TASK_NAME)
    }

    /// Returns the ID of the row that lists this task.
    pub fn row_id(self) -> String {
        match self.is_of_pod() {
            true => format!("{}.{}", self.instance, self.incarnation),
            false => format!("{}.{APP_TASK_NAME}.{}", self.instance, self.incarnation),
        }
    }
}

/// Returns whether a part of an ID is `instance-<uuid>`.
fn is_instance_with_uuid(part: &str) -> bool {
    let uuid = part.strip_prefix("instance-");
    uuid.is_some_and(|it| tepui_model::id::Uuid::parse(it).is_some())
}

/// A record that affects the table.
pub(crate) enum Record<'a> {
    /// The current version of the app with this ID.
    App(&'a str),
    /// The instance with this ID.
    Instance(&'a str),
}

/// Splits a variable's name into the scheduler's name and the record.
pub(crate) fn parse_name(variable: &str) -> Option<(&str, Record<'_>)> {
    let (scheduler, record) = variable.split_once(ROWS)?;
    let app = record.strip_prefix("apps").filter(|it| it.starts_with('/'));
    let instance = || record.strip_prefix("instances/").map(Record::Instance);
    Some((scheduler, app.map(Record::App).or_else(instance)?))
}

/// Returns the principal whose variables belong to a framework: they hold its ID. Without
/// authentication, all clients share the empty principal.
pub(crate) fn find_owner(
    state: &ClusterState,
    id: &str,
    name: &str,
    principal: &str,
) -> Option<Arc<str>> {
    let variable = format!("{name}/framework");
    let holds_id = |owner: &&str| {
        let stored = state.variable(owner, &variable);
        stored.is_some_and(|it| *it.value == *id.as_bytes())
    };
    [principal, ""].into_iter().find(holds_id).map(Arc::from)
}

/// The fields of an instance's record that affect its endpoints.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct InstanceRecord {
    pub version: i64,
    pub incarnation: u32,
    pub is_ready: bool,
    /// Absent while the goal is to run.
    goal: Option<String>,
    is_ending: bool,
    condition: String,
    /// Empty for an app.
    containers: Vec<ContainerRecord>,
}

#[derive(Debug, Deserialize)]
struct ContainerRecord {
    name: String,
}

impl InstanceRecord {
    pub fn parse(value: &[u8]) -> Option<InstanceRecord> {
        serde_json::from_slice(value).ok()
    }

    /// Returns whether the scheduler is going to kill the instance's tasks.
    pub fn is_stopping(&self) -> bool {
        self.is_ending
            || self.goal.as_deref().is_some_and(|it| it != "Running")
            || self.condition == "Killing"
    }

    /// Returns the ID of the instance's row.
    pub fn row_id(&self, instance: &str) -> String {
        let id = TaskId {
            instance,
            name: self.containers.is_empty().then_some(APP_TASK_NAME),
            incarnation: &self.incarnation.to_string(),
        };
        id.row_id()
    }

    /// Returns the position of a task's container in the pod.
    pub fn position(&self, task_id: &str) -> Option<usize> {
        let name = TaskId::parse(task_id)?.name?;
        self.containers.iter().position(|it| it.name == name)
    }
}

/// The records of one scheduler.
#[derive(Clone, Copy)]
pub(crate) struct Records<'a> {
    state: &'a ClusterState,
    owner: &'a str,
    scheduler: &'a str,
}

impl<'a> Records<'a> {
    pub fn of(state: &'a ClusterState, framework: &'a Framework) -> Option<Records<'a>> {
        Some(Records {
            state,
            owner: framework.owner.as_deref()?,
            scheduler: &framework.name,
        })
    }

    fn get(self, record: &str) -> Option<&'a [u8]> {
        let name = format!("{}{ROWS}{record}", self.scheduler);
        Some(&self.state.variable(self.owner, &name)?.value)
    }

    pub fn app_ids(self) -> Vec<String> {
        let prefix = format!("{}{ROWS}apps/", self.scheduler);
        let variables = self.state.variables(self.owner, &prefix, None);
        variables
            .map(|it| it.name[prefix.len() - 1..].to_owned())
            .collect()
    }

    /// Returns the ID of a row's app or pod, and its instance unless the scheduler has given up on
    /// it. Returns `None` if the row is neither's.
    pub fn instance_of(self, row_id: &str) -> Option<(String, Option<InstanceRecord>)> {
        let instance = TaskId::parse(row_id)?.instance;
        let (app, _) = instance.rsplit_once(".instance-")?;
        let record = self
            .get(&format!("instances/{instance}"))
            .and_then(InstanceRecord::parse);
        let record = record.filter(|it| it.row_id(instance) == row_id);
        Some((format!("/{}", app.replace('_', "/")), record))
    }

    fn definition(self, app: &str) -> Option<(Cow<'a, str>, Definition)> {
        let current: Value = serde_json::from_slice(self.get(&format!("apps{app}"))?).ok()?;
        let version = current["version"].as_str()?;
        Definition::parse(self.get(&format!("definitions{app}@{version}"))?)
    }

    /// Returns the newest stored definition, which outlives a deleted app.
    fn last_definition(self, app: &str) -> Option<(Cow<'a, str>, Definition)> {
        let prefix = format!("{}{ROWS}definitions{app}@", self.scheduler);
        let last = self.state.variables(self.owner, &prefix, None).last()?;
        Definition::parse(&self.state.variable(self.owner, &last.name)?.value)
    }

    /// Returns whether the app exists and should have instances.
    pub fn wants_instances(self, app: &str) -> bool {
        self.definition(app).is_some_and(|(_, it)| it.instances > 0)
    }

    /// Fills in `service` from its app's definition. A deleted app keeps its labels and ports, so
    /// that balancers drain its last tasks.
    pub fn describe(self, service: &mut Service) {
        let current = self.definition(&service.name);
        let exists = current.is_some();
        let Some((text, app)) = current.or_else(|| self.last_definition(&service.name)) else {
            return;
        };
        let mappings = app.container.and_then(|it| it.port_mappings);
        let ports = app.port_definitions.or(mappings).unwrap_or_default();
        service.ports = ports.into_iter().map(ServicePort::from).collect();
        service.labels = app.labels;
        service.health_checks = app.health_checks;
        service.needs_request_rate = exists && app.autoscale["requestsPerSecond"].is_number();
        service.version = app.version.filter(|_| exists);
        service.definition = exists.then(|| text.into());
        if let Some(user) = app.user {
            service.user = user.into();
        }
    }
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Definition {
    instances: u32,
    autoscale: Value,
    labels: Labels,
    user: Option<String>,
    version: Option<String>,
    health_checks: Vec<Value>,
    port_definitions: Option<Vec<Port>>,
    container: Option<Container>,
}

/// The record of a pod. It does not parse as an app's.
#[derive(Deserialize)]
struct PodRecord {
    pod: Value,
}

impl Definition {
    /// Returns the JSON text of an app or pod, and its fields.
    fn parse(value: &[u8]) -> Option<(Cow<'_, str>, Definition)> {
        let text = std::str::from_utf8(value).ok()?;
        if let Ok(app) = serde_json::from_str(text) {
            return Some((text.into(), app));
        }
        let PodRecord { pod } = serde_json::from_str(text).ok()?;
        let app = serde_json::from_value(pod_definition::as_app(&pod)).ok()?;
        Some((pod.to_string().into(), app))
    }
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Container {
    port_mappings: Option<Vec<Port>>,
}

/// A port definition or a port mapping.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Port {
    name: Option<String>,
    protocol: Option<String>,
    #[serde(alias = "port")]
    service_port: u32,
    labels: Labels,
}

impl From<Port> for ServicePort {
    fn from(port: Port) -> ServicePort {
        let protocols = port.protocol.as_deref().unwrap_or("tcp").split(',');
        ServicePort {
            name: port.name,
            protocols: protocols.map(Protocol::from_name).collect(),
            service_port: u16::try_from(port.service_port).ok().filter(|it| *it != 0),
            labels: port.labels,
        }
    }
}
