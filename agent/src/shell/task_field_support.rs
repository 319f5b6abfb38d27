//! Support status of every task field: supported, rejected, or ignored because it has no effect
//! that the framework could depend on. No requested feature is dropped silently.
//!
//! [`validate_task_fields`] applies the table after [`super::ignored_fields`] has removed its
//! fields from the task. `docs/reference/task-fields.md` is generated from both, and a test fails if a field
//! has no entry.

use TaskFieldSupport::{Ignored, OnlyValue, Rejected, Supported};
use serde_json::Value;
use tepui_agent_machine::model::wire;
use tepui_containerizer::ContainerizerKind;
use tepui_service::proto::json::to_value;

/// How the agent handles a field that a task sets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TaskFieldSupport {
    /// The field behaves as in Mesos. Its subfields have their own entries.
    Supported,
    /// Only the given value is supported, which is the behavior anyway. Any other value rejects the
    /// task with the given advice.
    OnlyValue(&'static str, &'static str),
    /// Setting the field or any subfield rejects the task with the given advice.
    Rejected(&'static str),
    /// The field and its subfields have no effect, for the given reason.
    Ignored(&'static str),
}

/// A field's path in `TaskInfo`, and its support in a process and in a Docker container.
type FieldEntry = (&'static str, TaskFieldSupport, TaskFieldSupport);

const OTHER_CONTAINER_TYPE: TaskFieldSupport = Ignored("applies only to the other container type");
const NO_PARENT: TaskFieldSupport = OnlyValue(
    "SELF",
    "`PARENT` works only in a task group on the default executor",
);
const NO_CSI: TaskFieldSupport =
    Rejected("CSI plugins are not supported; use a Docker volume plugin");
const IGNORED_BY_MESOS: TaskFieldSupport = Ignored("Mesos ignores it too");
const CHECK_USER: TaskFieldSupport = Ignored("checks run as the task's user, as in Mesos");
const CHECK_URIS: TaskFieldSupport =
    Ignored("checks use the files fetched for the task, as in Mesos");

/// Every field of `TaskInfo`, in protobuf field order.
const FIELD_TABLE: &[FieldEntry] = &[
    ("name", Supported, Supported),
    ("task_id", Supported, Supported),
    ("task_id.value", Supported, Supported),
    ("agent_id", Supported, Supported),
    ("agent_id.value", Supported, Supported),
    ("resources", Supported, Supported),
    ("executor", Supported, Supported),
    ("command", Supported, Supported),
    ("command.uris", Supported, Supported),
    ("command.uris.value", Supported, Supported),
    ("command.uris.executable", Supported, Supported),
    ("command.uris.extract", Supported, Supported),
    ("command.uris.cache", Supported, Supported),
    ("command.uris.output_file", Supported, Supported),
    ("command.environment", Supported, Supported),
    ("command.environment.variables", Supported, Supported),
    ("command.environment.variables.name", Supported, Supported),
    ("command.environment.variables.type", Supported, Supported),
    ("command.environment.variables.value", Supported, Supported),
    ("command.environment.variables.secret", Supported, Supported),
    (
        "command.environment.variables.secret.type",
        Supported,
        Supported,
    ),
    (
        "command.environment.variables.secret.reference",
        Supported,
        Supported,
    ),
    (
        "command.environment.variables.secret.reference.name",
        Supported,
        Supported,
    ),
    (
        "command.environment.variables.secret.reference.key",
        Supported,
        Supported,
    ),
    (
        "command.environment.variables.secret.value",
        Supported,
        Supported,
    ),
    (
        "command.environment.variables.secret.value.data",
        Supported,
        Supported,
    ),
    ("command.shell", Supported, Supported),
    ("command.value", Supported, Supported),
    ("command.arguments", Supported, Supported),
    ("command.user", Supported, Supported),
    ("container", Supported, Supported),
    ("container.type", Supported, Supported),
    ("container.volumes", Supported, Supported),
    ("container.volumes.mode", Supported, Supported),
    ("container.volumes.container_path", Supported, Supported),
    ("container.volumes.host_path", Supported, Supported),
    (
        "container.volumes.image",
        Rejected("image volumes are not supported"),
        Rejected("image volumes are not supported"),
    ),
    ("container.volumes.source", Supported, Supported),
    ("container.volumes.source.type", Supported, Supported),
    (
        "container.volumes.source.docker_volume",
        Supported,
        Supported,
    ),
    (
        "container.volumes.source.docker_volume.driver",
        Supported,
        Supported,
    ),
    (
        "container.volumes.source.docker_volume.name",
        Supported,
        Supported,
    ),
    (
        "container.volumes.source.docker_volume.driver_options",
        Supported,
        Supported,
    ),
    ("container.volumes.source.host_path", Supported, Supported),
    (
        "container.volumes.source.host_path.path",
        Supported,
        Supported,
    ),
    (
        "container.volumes.source.host_path.mount_propagation",
        Supported,
        Supported,
    ),
    (
        "container.volumes.source.host_path.mount_propagation.mode",
        Ignored("it is always HOST_TO_CONTAINER"),
        Supported,
    ),
    (
        "container.volumes.source.sandbox_path",
        Supported,
        Supported,
    ),
    (
        "container.volumes.source.sandbox_path.type",
        NO_PARENT,
        NO_PARENT,
    ),
    (
        "container.volumes.source.sandbox_path.path",
        Supported,
        Supported,
    ),
    ("container.volumes.source.secret", Supported, Supported),
    ("container.volumes.source.secret.type", Supported, Supported),
    (
        "container.volumes.source.secret.reference",
        Supported,
        Supported,
    ),
    (
        "container.volumes.source.secret.reference.name",
        Supported,
        Supported,
    ),
    (
        "container.volumes.source.secret.reference.key",
        Supported,
        Supported,
    ),
    (
        "container.volumes.source.secret.value",
        Supported,
        Supported,
    ),
    (
        "container.volumes.source.secret.value.data",
        Supported,
        Supported,
    ),
    ("container.volumes.source.csi_volume", NO_CSI, NO_CSI),
    ("container.hostname", Supported, Supported),
    ("container.docker", OTHER_CONTAINER_TYPE, Supported),
    ("container.docker.image", OTHER_CONTAINER_TYPE, Supported),
    ("container.docker.network", OTHER_CONTAINER_TYPE, Supported),
    (
        "container.docker.port_mappings",
        OTHER_CONTAINER_TYPE,
        Supported,
    ),
    (
        "container.docker.port_mappings.host_port",
        OTHER_CONTAINER_TYPE,
        Supported,
    ),
    (
        "container.docker.port_mappings.container_port",
        OTHER_CONTAINER_TYPE,
        Supported,
    ),
    (
        "container.docker.port_mappings.protocol",
        OTHER_CONTAINER_TYPE,
        Supported,
    ),
    (
        "container.docker.privileged",
        OTHER_CONTAINER_TYPE,
        Supported,
    ),
    (
        "container.docker.parameters",
        OTHER_CONTAINER_TYPE,
        Supported,
    ),
    (
        "container.docker.parameters.key",
        OTHER_CONTAINER_TYPE,
        Supported,
    ),
    (
        "container.docker.parameters.value",
        OTHER_CONTAINER_TYPE,
        Supported,
    ),
    (
        "container.docker.force_pull_image",
        OTHER_CONTAINER_TYPE,
        Supported,
    ),
    (
        "container.docker.volume_driver",
        OTHER_CONTAINER_TYPE,
        Supported,
    ),
    ("container.mesos", Supported, OTHER_CONTAINER_TYPE),
    ("container.mesos.image", Supported, OTHER_CONTAINER_TYPE),
    (
        "container.mesos.image.type",
        OnlyValue("DOCKER", "use a Docker or OCI image"),
        OTHER_CONTAINER_TYPE,
    ),
    (
        "container.mesos.image.appc",
        Rejected("use a Docker image"),
        OTHER_CONTAINER_TYPE,
    ),
    (
        "container.mesos.image.docker",
        Supported,
        OTHER_CONTAINER_TYPE,
    ),
    (
        "container.mesos.image.docker.name",
        Supported,
        OTHER_CONTAINER_TYPE,
    ),
    (
        "container.mesos.image.docker.credential",
        IGNORED_BY_MESOS,
        OTHER_CONTAINER_TYPE,
    ),
    ("container.mesos.image.docker.config", Supported, Supported),
    (
        "container.mesos.image.docker.config.type",
        Supported,
        Supported,
    ),
    (
        "container.mesos.image.docker.config.reference",
        Supported,
        Supported,
    ),
    (
        "container.mesos.image.docker.config.reference.name",
        Supported,
        Supported,
    ),
    (
        "container.mesos.image.docker.config.reference.key",
        Supported,
        Supported,
    ),
    (
        "container.mesos.image.docker.config.value",
        Supported,
        Supported,
    ),
    (
        "container.mesos.image.docker.config.value.data",
        Supported,
        Supported,
    ),
    (
        "container.mesos.image.cached",
        Supported,
        OTHER_CONTAINER_TYPE,
    ),
    ("container.network_infos", Supported, Supported),
    ("container.network_infos.ip_addresses", Supported, Supported),
    (
        "container.network_infos.ip_addresses.protocol",
        IGNORED_BY_MESOS,
        IGNORED_BY_MESOS,
    ),
    (
        "container.network_infos.ip_addresses.ip_address",
        Supported,
        Supported,
    ),
    ("container.network_infos.name", Supported, Supported),
    ("container.network_infos.groups", Supported, Supported),
    ("container.network_infos.labels", Supported, Supported),
    (
        "container.network_infos.port_mappings",
        Supported,
        Supported,
    ),
    (
        "container.network_infos.port_mappings.host_port",
        Supported,
        Supported,
    ),
    (
        "container.network_infos.port_mappings.container_port",
        Supported,
        Supported,
    ),
    (
        "container.network_infos.port_mappings.protocol",
        Supported,
        Supported,
    ),
    ("container.linux_info", Supported, Supported),
    ("container.linux_info.capability_info", Supported, Supported),
    (
        "container.linux_info.bounding_capabilities",
        Supported,
        Supported,
    ),
    (
        "container.linux_info.effective_capabilities",
        Supported,
        Supported,
    ),
    (
        "container.linux_info.share_pid_namespace",
        Supported,
        OnlyValue("false", "use the parameter `pid`"),
    ),
    ("container.linux_info.seccomp", Supported, Supported),
    (
        "container.linux_info.seccomp.profile_name",
        Supported,
        Rejected("use the parameter `security-opt`"),
    ),
    (
        "container.linux_info.seccomp.unconfined",
        Supported,
        Supported,
    ),
    ("container.linux_info.ipc_mode", Supported, Supported),
    ("container.linux_info.shm_size", Supported, Supported),
    (
        "container.linux_info.share_cgroups",
        Ignored("every task of a group has cgroups of its own"),
        Ignored("every task of a group has cgroups of its own"),
    ),
    ("container.rlimit_info", Supported, Supported),
    ("container.rlimit_info.rlimits", Supported, Supported),
    ("container.rlimit_info.rlimits.type", Supported, Supported),
    ("container.rlimit_info.rlimits.hard", Supported, Supported),
    ("container.rlimit_info.rlimits.soft", Supported, Supported),
    ("container.tty_info", Supported, Supported),
    ("health_check", Supported, Supported),
    ("health_check.delay_seconds", Supported, Supported),
    ("health_check.interval_seconds", Supported, Supported),
    ("health_check.timeout_seconds", Supported, Supported),
    ("health_check.consecutive_failures", Supported, Supported),
    ("health_check.grace_period_seconds", Supported, Supported),
    ("health_check.type", Supported, Supported),
    ("health_check.command", Supported, Supported),
    ("health_check.command.uris", CHECK_URIS, CHECK_URIS),
    ("health_check.command.environment", Supported, Supported),
    ("health_check.command.shell", Supported, Supported),
    ("health_check.command.value", Supported, Supported),
    ("health_check.command.arguments", Supported, Supported),
    ("health_check.command.user", CHECK_USER, CHECK_USER),
    ("health_check.http", Supported, Supported),
    ("health_check.http.protocol", Supported, Supported),
    ("health_check.http.scheme", Supported, Supported),
    ("health_check.http.port", Supported, Supported),
    ("health_check.http.path", Supported, Supported),
    (
        "health_check.http.statuses",
        IGNORED_BY_MESOS,
        IGNORED_BY_MESOS,
    ),
    ("health_check.tcp", Supported, Supported),
    ("health_check.tcp.protocol", Supported, Supported),
    ("health_check.tcp.port", Supported, Supported),
    ("check", Supported, Supported),
    ("check.type", Supported, Supported),
    ("check.command", Supported, Supported),
    ("check.command.command", Supported, Supported),
    ("check.command.command.uris", CHECK_URIS, CHECK_URIS),
    ("check.command.command.environment", Supported, Supported),
    ("check.command.command.shell", Supported, Supported),
    ("check.command.command.value", Supported, Supported),
    ("check.command.command.arguments", Supported, Supported),
    ("check.command.command.user", CHECK_USER, CHECK_USER),
    ("check.http", Supported, Supported),
    ("check.http.port", Supported, Supported),
    ("check.http.path", Supported, Supported),
    ("check.tcp", Supported, Supported),
    ("check.tcp.port", Supported, Supported),
    ("check.delay_seconds", Supported, Supported),
    ("check.interval_seconds", Supported, Supported),
    ("check.timeout_seconds", Supported, Supported),
    ("kill_policy", Supported, Supported),
    ("kill_policy.grace_period", Supported, Supported),
    ("kill_policy.grace_period.nanoseconds", Supported, Supported),
    (
        "data",
        Ignored("applies only to custom executors"),
        Ignored("applies only to custom executors"),
    ),
    ("labels", Supported, Supported),
    ("discovery", Supported, Supported),
    ("max_completion_time", Supported, Supported),
    ("max_completion_time.nanoseconds", Supported, Supported),
    ("limits", Supported, Supported),
    ("probes", Supported, Supported),
];

/// Describes a container kind in error messages.
fn describe_kind(kind: ContainerizerKind) -> &'static str {
    match kind {
        ContainerizerKind::Process | ContainerizerKind::Group => "a process",
        ContainerizerKind::Docker => "a Docker container",
    }
}

fn field_support(path: &str, kind: ContainerizerKind) -> Option<TaskFieldSupport> {
    let row = FIELD_TABLE.iter().find(|(it, ..)| *it == path);
    row.map(|(_, process, docker)| match kind {
        ContainerizerKind::Process | ContainerizerKind::Group => *process,
        ContainerizerKind::Docker => *docker,
    })
}

/// Rejects a task that sets an unsupported field.
///
/// # Errors
/// Returns the path of the first such field, with advice on what to do instead.
pub(crate) fn validate_task_fields(
    task: &wire::TaskInfo,
    kind: ContainerizerKind,
) -> Result<(), String> {
    let task = wire::TaskInfo {
        // These fields make up most of a task's size and need no checking.
        data: None,
        resources: Vec::new(),
        ..task.clone()
    };
    let (mut path, mut display_path) = (String::new(), String::new());
    validate_value(&to_value(&task), kind, &mut path, &mut display_path)?;
    match mesos_container_image(&task) {
        // The image of a MESOS container follows the process column, even if it runs in Docker.
        Some(it) => {
            let path = "container.mesos.image";
            validate_value(
                &to_value(it),
                ContainerizerKind::Process,
                &mut path.into(),
                &mut path.into(),
            )
        }
        None => Ok(()),
    }
}

/// Returns the image of a container of type MESOS.
pub(crate) fn mesos_container_image(task: &wire::TaskInfo) -> Option<&wire::Image> {
    let container = task.container.as_ref()?;
    let mesos = container.r#type() == wire::container_info::Type::Mesos;
    container.mesos.as_ref()?.image.as_ref().filter(|_| mesos)
}

/// Recursively validates the JSON value at `path`. `display_path` is the same path with array
/// indexes, for error messages.
fn validate_value(
    value: &Value,
    kind: ContainerizerKind,
    path: &mut String,
    display_path: &mut String,
) -> Result<(), String> {
    if let Value::Array(elements) = value {
        let end = display_path.len();
        for (position, element) in elements.iter().enumerate() {
            display_path.push_str(&format!("[{position}]"));
            validate_value(element, kind, path, display_path)?;
            display_path.truncate(end);
        }
        return Ok(());
    }
    for (name, value) in value.as_object().into_iter().flatten() {
        let lengths = (path.len(), display_path.len());
        for text in [&mut *path, &mut *display_path] {
            if !text.is_empty() {
                text.push('.');
            }
            text.push_str(name);
        }
        let value_string = || {
            value
                .as_str()
                .map_or_else(|| value.to_string(), str::to_owned)
        };
        let kind_name = self::describe_kind(kind);
        match field_support(path, kind) {
            Some(Supported) => validate_value(value, kind, path, display_path)?,
            Some(OnlyValue(allowed, _)) if value_string() == allowed => {}
            Some(OnlyValue(allowed, advice)) => {
                return Err(format!(
                    "{display_path} can only be {allowed} for {kind_name}: {advice}"
                ));
            }
            Some(Rejected(advice)) => {
                return Err(format!(
                    "{display_path} is not supported for {kind_name}: {advice}"
                ));
            }
            // A field without an entry is covered by its parent's entry.
            Some(Ignored(_)) | None => {}
        }
        path.truncate(lengths.0);
        display_path.truncate(lengths.1);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shell::ignored_fields::RULES;
    use serde_json::json;
    use std::collections::BTreeSet;
    use tepui_service::proto::{
        descriptor::{Kind as FieldKind, Label, registry},
        json::decode,
    };

    /// Messages whose fields mean the same in every position. The field that holds such a message
    /// has a single entry for all of it.
    const OPAQUE_MESSAGES: &[&str] = &[
        "mesos.v1.Resource",
        "mesos.v1.Labels",
        "mesos.v1.DiscoveryInfo",
        "mesos.v1.Environment",
        "mesos.v1.Parameters",
        "mesos.v1.CapabilityInfo",
        "mesos.v1.TTYInfo",
        "tepui.task.v1.Probe",
        // Its command and container are validated like those of a task.
        "mesos.v1.ExecutorInfo",
    ];

    /// Collects every path that needs an entry. A rejected or ignored field covers all its
    /// subfields.
    fn collect_field_paths(message: &str, prefix: &str, paths: &mut Vec<String>) {
        let registry = registry();
        for field in registry
            .message(message)
            .expect("the message type is registered")
            .fields()
        {
            let path = match prefix {
                "" => field.name().to_owned(),
                _ => format!("{prefix}.{}", field.name()),
            };
            paths.push(path.clone());
            let covers_subfields =
                |kind| matches!(field_support(&path, kind), Some(Rejected(_) | Ignored(_)));
            let both = covers_subfields(ContainerizerKind::Process)
                && covers_subfields(ContainerizerKind::Docker);
            if let (FieldKind::Message(nested), false) = (field.kind(), both) {
                let nested = registry.message_at(nested).name();
                // The environment variables of the task's own command are validated field by field.
                let is_opaque = OPAQUE_MESSAGES.contains(&nested) && path != "command.environment";
                if !is_opaque && field.label() != Label::Map {
                    collect_field_paths(nested, &path, paths);
                }
            }
        }
    }

    #[test]
    fn table_matches_the_task_info_fields() {
        let mut all = Vec::new();
        collect_field_paths("mesos.v1.TaskInfo", "", &mut all);
        let rows: Vec<&str> = FIELD_TABLE.iter().map(|(path, ..)| *path).collect();
        let (fields, known): (BTreeSet<_>, BTreeSet<_>) = (
            all.iter().map(String::as_str).collect(),
            rows.iter().copied().collect(),
        );
        let missing: Vec<_> = fields.difference(&known).collect();
        let unknown: Vec<_> = known.difference(&fields).collect();
        assert!(
            missing.is_empty(),
            "fields without a table entry: {missing:#?}"
        );
        assert!(
            unknown.is_empty(),
            "table entries without a field: {unknown:#?}"
        );
        assert_eq!(rows.len(), known.len(), "a field has two table entries");
        for rule in RULES {
            assert!(
                known.contains(rule.field),
                "{} has no table entry",
                rule.field
            );
        }
    }

    #[test]
    fn task_field_reference_is_current() {
        use tepui_format_test::{assert_generated, markdown_table};
        const PAGE: &str = "docs/reference/task-fields.md";
        let cell = |support: TaskFieldSupport| match support {
            Supported => "supported".to_owned(),
            OnlyValue(only, advice) => format!("only `{only}`: {advice}"),
            Rejected(advice) => format!("rejected: {advice}"),
            Ignored(reason) => format!("ignored: {reason}"),
        };
        let rows = FIELD_TABLE.iter().map(|(path, process, docker)| {
            let has_rule = RULES.iter().any(|rule| rule.field == *path);
            let mark = if has_rule { " *" } else { "" };
            [format!("`{path}`{mark}"), cell(*process), cell(*docker)]
        });
        let table = markdown_table(["Field", "As a process", "In a Docker container"], rows);
        assert_generated(PAGE, "fields", &table);

        let rows = RULES
            .iter()
            .map(|rule| [format!("`{}`", rule.field), rule.condition.to_owned()]);
        let table = markdown_table(["Field", "Has no effect"], rows);
        assert_generated(PAGE, "ignored", &table);
    }

    fn rejection(mut task: Value, kind: ContainerizerKind) -> Option<String> {
        task["name"] = json!("t");
        task["task_id"] = json!({ "value": "t" });
        task["agent_id"] = json!({ "value": "a" });
        let task: wire::TaskInfo = decode(task.to_string().as_bytes()).expect("a valid task");
        validate_task_fields(&task, kind).err()
    }

    #[test]
    fn rejection_names_the_unsupported_field() {
        let container = |field: &str, value: Value| {
            let mut container = json!({ "type": "MESOS" });
            container[field] = value;
            json!({ "command": { "value": "true" }, "container": container })
        };
        for (task, field_path) in [
            (
                container(
                    "volumes",
                    json!([
                        { "mode": "RW", "container_path": "a" },
                        { "mode": "RW", "container_path": "b", "image": { "type": "DOCKER" } },
                    ]),
                ),
                "container.volumes[1].image",
            ),
            (
                container(
                    "mesos",
                    json!({ "image": { "type": "APPC", "appc": { "name": "i" } } }),
                ),
                "container.mesos.image",
            ),
        ] {
            let text = rejection(task, ContainerizerKind::Process).expect(field_path);
            assert!(text.starts_with(field_path), "{text}");
        }
    }

    #[test]
    fn supported_and_ignored_fields_are_accepted() {
        let task = json!({
            "command": {
                "value": "true",
                "uris": [{ "value": "/a", "cache": true }],
                "environment": { "variables": [{ "name": "A", "value": "1" }] }
            },
            "container": {
                "type": "MESOS",
                "network_infos": [{ "ip_addresses": [{ "protocol": "IPv4" }], "labels": {} }],
                "linux_info": { "ipc_mode": "SHARE_PARENT", "share_pid_namespace": true },
                "rlimit_info": { "rlimits": [{ "type": "RLMT_NOFILE", "soft": 1, "hard": 2 }] },
                "volumes": [{
                    "mode": "RW",
                    "container_path": "v",
                    "source": {
                        "type": "SANDBOX_PATH",
                        "sandbox_path": { "type": "SELF", "path": "p" }
                    }
                }]
            },
            "health_check": { "command": { "value": "true", "user": "x" } },
            "data": "AAAA",
            "labels": { "labels": [{ "key": "hostname", "value": "v" }] },
            "limits": { "mem": { "value": 64 } }
        });
        assert_eq!(rejection(task, ContainerizerKind::Process), None);
        let docker = json!({
            "container": {
                "type": "DOCKER",
                "hostname": "h",
                "docker": { "image": "i", "network": "USER" },
                "network_infos": [{ "name": "front" }]
            }
        });
        assert_eq!(rejection(docker, ContainerizerKind::Docker), None);
    }
}
