//! What becomes of each field of a task: it works, or the task is refused, or it may be
//! ignored because nobody misses it. Nothing that was asked for is silently left out.
//!
//! [`check`] applies the table to what [`super::ignored_fields`] leaves of a task.
//! `docs/task-fields.md` is generated from both, and a test fails if a field has no row.

use Fate::{Ignored, Only, Refused, Works};
use serde_json::Value;
use tepui_agent_machine::model::wire;
use tepui_containerizer::Kind;
use tepui_server::proto::json::to_value;

/// What becomes of a field that a task sets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fate {
    /// It does what it does in Mesos; fields below it have rows of their own.
    Works,
    /// This value is what happens anyway; with any other the task is refused, with this advice.
    Only(&'static str, &'static str),
    /// The task is refused, with this advice; so are those with anything below it.
    Refused(&'static str),
    /// It has no effect, for this reason, and neither has what is below it.
    Ignored(&'static str),
}

/// A field by its path in `TaskInfo`, as a process and in a Docker container.
type Row = (&'static str, Fate, Fate);

const USE_DOCKER: Fate = Refused("use a container of type DOCKER");
const NO_RESOLVER: Fate = Refused("nothing here looks secrets up: give it as a value");
const ANEW: Fate = Ignored("every task fetches anew");
const OTHER_TYPE: Fate = Ignored("it is for containers of the other type");
const NO_PARENT: Fate = Only("SELF", "a task has no parent container");
const HOST_NETWORK: Fate = Ignored("processes use the host network");
const NO_GROUPS: Fate = Refused("there are no groups of networks");
const NO_CSI: Fate = Refused("there are no CSI plugins");
const AS_MESOS: Fate = Ignored("Mesos does not evaluate it either");
const CHECK_USER: Fate = Ignored("checks run as the task's user, as with Mesos");
const CHECK_URIS: Fate = Ignored("checks find what the task has fetched, as with Mesos");

/// Every field of `TaskInfo`, in the order of the messages.
const TABLE: &[Row] = &[
    ("name", Works, Works),
    ("task_id", Works, Works),
    ("task_id.value", Works, Works),
    ("agent_id", Works, Works),
    ("agent_id.value", Works, Works),
    ("resources", Works, Works),
    ("executor", Works, Works),
    ("command", Works, Works),
    ("command.uris", Works, Works),
    ("command.uris.value", Works, Works),
    ("command.uris.executable", Works, Works),
    ("command.uris.extract", Works, Works),
    ("command.uris.cache", ANEW, ANEW),
    ("command.uris.output_file", Works, Works),
    ("command.environment", Works, Works),
    ("command.environment.variables", Works, Works),
    ("command.environment.variables.name", Works, Works),
    ("command.environment.variables.type", Works, Works),
    ("command.environment.variables.value", Works, Works),
    ("command.environment.variables.secret", Works, Works),
    ("command.environment.variables.secret.type", Works, Works),
    (
        "command.environment.variables.secret.reference",
        NO_RESOLVER,
        NO_RESOLVER,
    ),
    ("command.environment.variables.secret.value", Works, Works),
    (
        "command.environment.variables.secret.value.data",
        Works,
        Works,
    ),
    ("command.shell", Works, Works),
    ("command.value", Works, Works),
    ("command.arguments", Works, Works),
    ("command.user", Works, Works),
    ("container", Works, Works),
    ("container.type", Works, Works),
    ("container.volumes", Works, Works),
    ("container.volumes.mode", Works, Works),
    ("container.volumes.container_path", Works, Works),
    ("container.volumes.host_path", Works, Works),
    (
        "container.volumes.image",
        Refused("volumes hold no images"),
        Refused("volumes hold no images"),
    ),
    ("container.volumes.source", Works, Works),
    ("container.volumes.source.type", Works, Works),
    ("container.volumes.source.docker_volume", USE_DOCKER, Works),
    (
        "container.volumes.source.docker_volume.driver",
        USE_DOCKER,
        Works,
    ),
    (
        "container.volumes.source.docker_volume.name",
        USE_DOCKER,
        Works,
    ),
    (
        "container.volumes.source.docker_volume.driver_options",
        USE_DOCKER,
        Works,
    ),
    ("container.volumes.source.host_path", Works, Works),
    ("container.volumes.source.host_path.path", Works, Works),
    (
        "container.volumes.source.host_path.mount_propagation",
        Works,
        Works,
    ),
    (
        "container.volumes.source.host_path.mount_propagation.mode",
        Ignored("it is always HOST_TO_CONTAINER"),
        Works,
    ),
    ("container.volumes.source.sandbox_path", Works, Works),
    (
        "container.volumes.source.sandbox_path.type",
        NO_PARENT,
        NO_PARENT,
    ),
    ("container.volumes.source.sandbox_path.path", Works, Works),
    ("container.volumes.source.secret", Works, Works),
    ("container.volumes.source.secret.type", Works, Works),
    (
        "container.volumes.source.secret.reference",
        NO_RESOLVER,
        NO_RESOLVER,
    ),
    ("container.volumes.source.secret.value", Works, Works),
    ("container.volumes.source.secret.value.data", Works, Works),
    ("container.volumes.source.csi_volume", NO_CSI, NO_CSI),
    ("container.hostname", HOST_NETWORK, Works),
    ("container.docker", OTHER_TYPE, Works),
    ("container.docker.image", OTHER_TYPE, Works),
    ("container.docker.network", OTHER_TYPE, Works),
    ("container.docker.port_mappings", OTHER_TYPE, Works),
    (
        "container.docker.port_mappings.host_port",
        OTHER_TYPE,
        Works,
    ),
    (
        "container.docker.port_mappings.container_port",
        OTHER_TYPE,
        Works,
    ),
    ("container.docker.port_mappings.protocol", OTHER_TYPE, Works),
    ("container.docker.privileged", OTHER_TYPE, Works),
    ("container.docker.parameters", OTHER_TYPE, Works),
    ("container.docker.parameters.key", OTHER_TYPE, Works),
    ("container.docker.parameters.value", OTHER_TYPE, Works),
    ("container.docker.force_pull_image", OTHER_TYPE, Works),
    ("container.docker.volume_driver", OTHER_TYPE, Works),
    ("container.mesos", Works, OTHER_TYPE),
    ("container.mesos.image", Works, OTHER_TYPE),
    (
        "container.mesos.image.type",
        Only("DOCKER", "the Docker engine runs it"),
        OTHER_TYPE,
    ),
    (
        "container.mesos.image.appc",
        Refused("use an image for Docker"),
        OTHER_TYPE,
    ),
    ("container.mesos.image.docker", Works, OTHER_TYPE),
    ("container.mesos.image.docker.name", Works, OTHER_TYPE),
    (
        "container.mesos.image.docker.credential",
        AS_MESOS,
        OTHER_TYPE,
    ),
    ("container.mesos.image.docker.config", Works, Works),
    ("container.mesos.image.docker.config.type", Works, Works),
    (
        "container.mesos.image.docker.config.reference",
        NO_RESOLVER,
        NO_RESOLVER,
    ),
    ("container.mesos.image.docker.config.value", Works, Works),
    (
        "container.mesos.image.docker.config.value.data",
        Works,
        Works,
    ),
    ("container.mesos.image.cached", Works, OTHER_TYPE),
    ("container.network_infos", Works, Works),
    ("container.network_infos.ip_addresses", Works, Works),
    (
        "container.network_infos.ip_addresses.protocol",
        AS_MESOS,
        AS_MESOS,
    ),
    (
        "container.network_infos.ip_addresses.ip_address",
        HOST_NETWORK,
        Works,
    ),
    (
        "container.network_infos.name",
        Refused(
            "there is no such network: processes are on the machine's own; use a container of \
             type DOCKER",
        ),
        Works,
    ),
    ("container.network_infos.groups", HOST_NETWORK, NO_GROUPS),
    ("container.network_infos.labels", Works, Works),
    ("container.network_infos.port_mappings", HOST_NETWORK, Works),
    (
        "container.network_infos.port_mappings.host_port",
        HOST_NETWORK,
        Works,
    ),
    (
        "container.network_infos.port_mappings.container_port",
        HOST_NETWORK,
        Works,
    ),
    (
        "container.network_infos.port_mappings.protocol",
        HOST_NETWORK,
        Works,
    ),
    ("container.linux_info", Works, Works),
    ("container.linux_info.capability_info", USE_DOCKER, Works),
    (
        "container.linux_info.bounding_capabilities",
        USE_DOCKER,
        Works,
    ),
    (
        "container.linux_info.effective_capabilities",
        USE_DOCKER,
        Works,
    ),
    (
        "container.linux_info.share_pid_namespace",
        Works,
        Only("false", "use the parameter `pid`"),
    ),
    ("container.linux_info.seccomp", Works, Works),
    (
        "container.linux_info.seccomp.profile_name",
        USE_DOCKER,
        Refused("use the parameter `security-opt`"),
    ),
    (
        "container.linux_info.seccomp.unconfined",
        Ignored("processes have no filter of system calls"),
        Works,
    ),
    (
        "container.linux_info.ipc_mode",
        Only("SHARE_PARENT", "use a container of type DOCKER"),
        Works,
    ),
    (
        "container.linux_info.shm_size",
        Ignored("processes use the host's /dev/shm"),
        Works,
    ),
    (
        "container.linux_info.share_cgroups",
        Ignored("it is for tasks of groups"),
        Ignored("it is for tasks of groups"),
    ),
    ("container.rlimit_info", Works, Works),
    ("container.rlimit_info.rlimits", Works, Works),
    ("container.rlimit_info.rlimits.type", Works, Works),
    ("container.rlimit_info.rlimits.hard", Works, Works),
    ("container.rlimit_info.rlimits.soft", Works, Works),
    ("container.tty_info", Works, Works),
    ("health_check", Works, Works),
    ("health_check.delay_seconds", Works, Works),
    ("health_check.interval_seconds", Works, Works),
    ("health_check.timeout_seconds", Works, Works),
    ("health_check.consecutive_failures", Works, Works),
    ("health_check.grace_period_seconds", Works, Works),
    ("health_check.type", Works, Works),
    ("health_check.command", Works, Works),
    ("health_check.command.uris", CHECK_URIS, CHECK_URIS),
    ("health_check.command.environment", Works, Works),
    ("health_check.command.shell", Works, Works),
    ("health_check.command.value", Works, Works),
    ("health_check.command.arguments", Works, Works),
    ("health_check.command.user", CHECK_USER, CHECK_USER),
    ("health_check.http", Works, Works),
    ("health_check.http.protocol", Works, Works),
    ("health_check.http.scheme", Works, Works),
    ("health_check.http.port", Works, Works),
    ("health_check.http.path", Works, Works),
    ("health_check.http.statuses", AS_MESOS, AS_MESOS),
    ("health_check.tcp", Works, Works),
    ("health_check.tcp.protocol", Works, Works),
    ("health_check.tcp.port", Works, Works),
    ("check", Works, Works),
    ("check.type", Works, Works),
    ("check.command", Works, Works),
    ("check.command.command", Works, Works),
    ("check.command.command.uris", CHECK_URIS, CHECK_URIS),
    ("check.command.command.environment", Works, Works),
    ("check.command.command.shell", Works, Works),
    ("check.command.command.value", Works, Works),
    ("check.command.command.arguments", Works, Works),
    ("check.command.command.user", CHECK_USER, CHECK_USER),
    ("check.http", Works, Works),
    ("check.http.port", Works, Works),
    ("check.http.path", Works, Works),
    ("check.tcp", Works, Works),
    ("check.tcp.port", Works, Works),
    ("check.delay_seconds", Works, Works),
    ("check.interval_seconds", Works, Works),
    ("check.timeout_seconds", Works, Works),
    ("kill_policy", Works, Works),
    ("kill_policy.grace_period", Works, Works),
    ("kill_policy.grace_period.nanoseconds", Works, Works),
    (
        "data",
        Ignored("it is for executors"),
        Ignored("it is for executors"),
    ),
    ("labels", Works, Works),
    ("discovery", Works, Works),
    ("max_completion_time", Works, Works),
    ("max_completion_time.nanoseconds", Works, Works),
    ("limits", Works, Works),
    ("probes", Works, Works),
];

/// Which of the two a task is, for people.
fn name(kind: Kind) -> &'static str {
    match kind {
        Kind::Process => "a process",
        Kind::Docker => "a Docker container",
    }
}

fn fate(path: &str, kind: Kind) -> Option<Fate> {
    let row = TABLE.iter().find(|(it, ..)| *it == path);
    row.map(|(_, process, docker)| match kind {
        Kind::Process => *process,
        Kind::Docker => *docker,
    })
}

/// Refuses what this agent would not do.
///
/// # Errors
/// The first such field, by name, with what to do instead.
pub(crate) fn check(task: &wire::TaskInfo, kind: Kind) -> Result<(), String> {
    let task = wire::TaskInfo {
        // Most of what a task says, and of no interest here.
        data: None,
        resources: Vec::new(),
        ..task.clone()
    };
    let (mut path, mut shown) = (String::new(), String::new());
    walk(&to_value(&task), kind, &mut path, &mut shown)?;
    match image(&task) {
        // It is of the other column, though it runs in Docker.
        Some(it) => {
            let path = "container.mesos.image";
            walk(
                &to_value(it),
                Kind::Process,
                &mut path.into(),
                &mut path.into(),
            )
        }
        None => Ok(()),
    }
}

/// The image of a container of type MESOS, which runs in the Docker engine all the same.
pub(crate) fn image(task: &wire::TaskInfo) -> Option<&wire::Image> {
    let container = task.container.as_ref()?;
    let mesos = container.r#type() == wire::container_info::Type::Mesos;
    container.mesos.as_ref()?.image.as_ref().filter(|_| mesos)
}

/// Goes through a message that stands at `path`, which people are shown with its positions.
fn walk(value: &Value, kind: Kind, path: &mut String, shown: &mut String) -> Result<(), String> {
    if let Value::Array(all) = value {
        let end = shown.len();
        for (position, it) in all.iter().enumerate() {
            shown.push_str(&format!("[{position}]"));
            walk(it, kind, path, shown)?;
            shown.truncate(end);
        }
        return Ok(());
    }
    for (name, value) in value.as_object().into_iter().flatten() {
        let ends = (path.len(), shown.len());
        for text in [&mut *path, &mut *shown] {
            if !text.is_empty() {
                text.push('.');
            }
            text.push_str(name);
        }
        let said = || {
            value
                .as_str()
                .map_or_else(|| value.to_string(), str::to_owned)
        };
        let kind_name = self::name(kind);
        match fate(path, kind) {
            Some(Works) => walk(value, kind, path, shown)?,
            Some(Only(only, _)) if said() == only => {}
            Some(Only(only, advice)) => {
                return Err(format!(
                    "{shown} can only be {only} for {kind_name}: {advice}"
                ));
            }
            Some(Refused(advice)) => {
                return Err(format!("{shown} is not possible for {kind_name}: {advice}"));
            }
            // Without a row it is below one that holds for all of it.
            Some(Ignored(_)) | None => {}
        }
        path.truncate(ends.0);
        shown.truncate(ends.1);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shell::ignored_fields::RULES;
    use serde_json::json;
    use std::collections::BTreeSet;
    use tepui_server::proto::{
        descriptor::{Kind as FieldKind, Label, registry},
        json::decode,
    };

    /// Messages whose fields mean the same wherever they stand; the field that holds one has
    /// the one row for all of them.
    const WHOLE: &[&str] = &[
        "mesos.v1.Resource",
        "mesos.v1.Labels",
        "mesos.v1.DiscoveryInfo",
        "mesos.v1.Environment",
        "mesos.v1.Parameters",
        "mesos.v1.CapabilityInfo",
        "mesos.v1.TTYInfo",
        "tepui.task.v1.Probe",
        // Its command and its container are checked as those of a task.
        "mesos.v1.ExecutorInfo",
    ];

    /// Every path that has to have a row. A row that is refused or ignored speaks for
    /// everything below it.
    fn paths(message: &str, above: &str, all: &mut Vec<String>) {
        let registry = registry();
        for field in registry.message(message).expect("a message").fields() {
            let path = match above {
                "" => field.name().to_owned(),
                _ => format!("{above}.{}", field.name()),
            };
            all.push(path.clone());
            let settled = |kind| matches!(fate(&path, kind), Some(Refused(_) | Ignored(_)));
            let both = settled(Kind::Process) && settled(Kind::Docker);
            if let (FieldKind::Message(below), false) = (field.kind(), both) {
                let below = registry.message_at(below).name();
                // The variables of a task's own command are looked at one by one.
                let whole = WHOLE.contains(&below) && path != "command.environment";
                if !whole && field.label() != Label::Map {
                    paths(below, &path, all);
                }
            }
        }
    }

    #[test]
    fn every_field_of_a_task_has_a_row_and_every_row_a_field() {
        let mut all = Vec::new();
        paths("mesos.v1.TaskInfo", "", &mut all);
        let rows: Vec<&str> = TABLE.iter().map(|(path, ..)| *path).collect();
        let (fields, known): (BTreeSet<_>, BTreeSet<_>) = (
            all.iter().map(String::as_str).collect(),
            rows.iter().copied().collect(),
        );
        let missing: Vec<_> = fields.difference(&known).collect();
        let unknown: Vec<_> = known.difference(&fields).collect();
        assert!(missing.is_empty(), "fields without a row: {missing:#?}");
        assert!(unknown.is_empty(), "rows without a field: {unknown:#?}");
        assert_eq!(rows.len(), known.len(), "a field has two rows");
        for rule in RULES {
            assert!(known.contains(rule.field), "{} has no row", rule.field);
        }
    }

    fn page() -> String {
        let cell = |fate: Fate| match fate {
            Works => "works".to_owned(),
            Only(only, advice) => format!("only `{only}`: {advice}"),
            Refused(advice) => format!("**refused**: {advice}"),
            Ignored(reason) => format!("ignored: {reason}"),
        };
        let mut page = String::from(
            "# Fields of a task\n\n\
             What becomes of each field of `TaskInfo` that a framework sets, for tasks that run as \
             processes\n(no `container`, or one of type `MESOS`) and in Docker containers. A task \
             with a field that is refused\nends with TASK_FAILED, and its message and its `stderr` \
             name the field and what to do instead.\n\n\
             A container of type `MESOS` with an image runs in the Docker engine, so the second \
             column holds for it, but\nfor `container.mesos`. It is what its author expects all the \
             same: the task is its framework's user, on the\nmachine's own network unless it names \
             another (`mesos-bridge` is Docker's bridge), and begins in the sandbox\nunless the image \
             says where.\n\n\
             What is said here of `command` and `container` holds for those of an `executor`, too. Then \
             it says itself how its tasks\nare, but for probes: the agent looks when the executor was started \
             for that task alone.\n\n\
             With the label `tepui.last_output` the last status of the task has in `data` what \
             it wrote last, at\nmost so many bytes as the label's value says (4,096).\n\n\
             This page is generated from the agent's own tables (`agent/src/shell/fields.rs` and \
             `ignored_fields.rs`).\nFields marked with \\* are [ignored with a \
             warning](#fields-that-are-ignored-with-a-warning) in some containers.\n\n\
             | field | as a process | in a Docker container |\n|---|---|---|\n",
        );
        for (path, process, docker) in TABLE {
            let mark = match RULES.iter().any(|it| it.field == *path) {
                true => " \\*",
                false => "",
            };
            page += &format!(
                "| `{path}`{mark} | {} | {} |\n",
                cell(*process),
                cell(*docker)
            );
        }
        page += "\n## Fields that are ignored with a warning\n\n\
                 These cases take precedence over the table above: the task runs, and the agent logs \
                 one warning per field\nuntil it restarts. Fields that restrict a task (capabilities, a \
                 seccomp profile, a private IPC namespace,\nresource limits, a named network as its only \
                 network) are enforced or refused, never ignored.\n\n\
                 | field | has no effect |\n|---|---|\n";
        for rule in RULES {
            page += &format!("| `{}` | {} |\n", rule.field, rule.condition);
        }
        page
    }

    /// `UPDATE=1` writes the page anew.
    #[test]
    fn the_page_says_what_the_table_says() {
        let file = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/task-fields.md");
        if std::env::var_os("UPDATE").is_some() {
            std::fs::write(file, page()).expect("write the page");
        }
        let written = std::fs::read_to_string(file).unwrap_or_default();
        assert!(
            written == page(),
            "run this test with UPDATE=1 to write {file}"
        );
    }

    fn refusal(mut task: Value, kind: Kind) -> Option<String> {
        task["name"] = json!("t");
        task["task_id"] = json!({ "value": "t" });
        task["agent_id"] = json!({ "value": "a" });
        let task: wire::TaskInfo = decode(task.to_string().as_bytes()).expect("a task");
        check(&task, kind).err()
    }

    #[test]
    fn what_is_not_done_is_refused_by_name() {
        let container = |field: &str, value: Value| {
            let mut container = json!({ "type": "MESOS" });
            container[field] = value;
            json!({ "command": { "value": "true" }, "container": container })
        };
        for (task, named) in [
            (
                container("network_infos", json!([{}, { "name": "front" }])),
                "container.network_infos[1].name",
            ),
            (
                container("linux_info", json!({ "bounding_capabilities": {} })),
                "container.linux_info.bounding_capabilities",
            ),
            (
                container("linux_info", json!({ "seccomp": { "profile_name": "p" } })),
                "container.linux_info.seccomp.profile_name",
            ),
            (
                container("linux_info", json!({ "ipc_mode": "PRIVATE" })),
                "container.linux_info.ipc_mode",
            ),
            (
                container(
                    "mesos",
                    json!({ "image": { "type": "APPC", "appc": { "name": "i" } } }),
                ),
                "container.mesos.image",
            ),
        ] {
            let text = refusal(task, Kind::Process).expect(named);
            assert!(text.starts_with(named), "{text}");
        }
    }

    #[test]
    fn what_works_or_harms_nobody_is_taken() {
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
        assert_eq!(refusal(task, Kind::Process), None);
        let docker = json!({
            "container": {
                "type": "DOCKER",
                "hostname": "h",
                "docker": { "image": "i", "network": "USER" },
                "network_infos": [{ "name": "front" }]
            }
        });
        assert_eq!(refusal(docker, Kind::Docker), None);
    }
}
