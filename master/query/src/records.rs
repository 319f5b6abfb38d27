//! Decodes the Mesos messages that are stored in agent, framework and task records.

use prost::Message;
use tepui_master_machine::model::{
    Role,
    wire::{self, framework_info::capability},
};
use tepui_protocol::log;
use tepui_service::proto::wire::fields;
use tepui_state::{AgentRecord, TaskRecord};
use tepui_workload::{
    owner::{self, Owner},
    services::id::service_prefix,
};

/// The field number of `labels` in `mesos.v1.TaskInfo`.
const TASK_LABELS_FIELD: u32 = 10;

/// Decodes the `AgentInfo` that the agent registered with. Returns an empty one if the record was
/// written by a version that did not store it.
pub fn decode_agent_info(record: &AgentRecord) -> wire::AgentInfo {
    wire::AgentInfo::decode(record.info_payload.clone()).unwrap_or_default()
}

/// Formats a text or ranges attribute.
pub fn format_non_scalar_attribute(attribute: &wire::Attribute) -> Option<String> {
    let Some(ranges) = &attribute.ranges else {
        return attribute.text.as_ref().map(|it| it.value.clone());
    };
    let parts = ranges.range.iter();
    let parts = parts.map(|it| format!("{}-{}", it.begin, it.end));
    Some(format!("[{}]", parts.collect::<Vec<_>>().join(", ")))
}

/// Returns all attributes as pairs of name and formatted value.
pub(crate) fn attributes_as_strings(attributes: &[wire::Attribute]) -> Vec<(Box<str>, Box<str>)> {
    let pairs = attributes.iter().map(|attribute| {
        let number = attribute.scalar.as_ref().map(|it| it.value.to_string());
        let text = number
            .or_else(|| format_non_scalar_attribute(attribute))
            .unwrap_or_default();
        (attribute.name.as_str().into(), text.into())
    });
    pairs.collect()
}

/// Decodes the `FrameworkInfo` that the framework subscribed with.
pub fn decode_framework_info(record: &log::Framework) -> wire::FrameworkInfo {
    wire::FrameworkInfo::decode(record.info_payload.clone()).unwrap_or_default()
}

/// Returns whether the framework has the `MULTI_ROLE` capability.
pub fn is_multi_role(info: &wire::FrameworkInfo) -> bool {
    info.capabilities
        .iter()
        .any(|it| it.r#type == Some(capability::Type::MultiRole as i32))
}

/// Returns the roles that the framework is subscribed to.
pub fn subscribed_roles(record: &log::Framework) -> Vec<Role> {
    let info = decode_framework_info(record);
    if is_multi_role(&info) {
        info.roles
            .iter()
            .map(|it| Role::from(it.as_str()))
            .collect()
    } else {
        vec![Role::from(info.role())]
    }
}

/// Returns the labels of an encoded `mesos.v1.TaskInfo` as key-value pairs.
pub(crate) fn label_pairs(info: &[u8]) -> Vec<(String, String)> {
    let labels = fields(info, TASK_LABELS_FIELD)
        .last()
        .map(wire::Labels::decode);
    let labels = labels.and_then(Result::ok).unwrap_or_default().labels;
    let pairs = labels.into_iter();
    pairs
        .map(|it| (it.key, it.value.unwrap_or_default()))
        .collect()
}

/// Returns the service or job that a task belongs to.
pub(crate) fn owner_of(task: &TaskRecord) -> Owner<'_> {
    Owner::of_task(task.task_id.as_str(), task.name(), task.info_payload())
}

/// Returns the version of the service's definition that a task was launched with.
pub(crate) fn service_version(task: &TaskRecord) -> Option<&str> {
    service_prefix(task.task_id.as_str())?;
    owner::service_version(task.info_payload())
}
