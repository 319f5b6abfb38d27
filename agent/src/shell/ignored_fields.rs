//! Fields of `ContainerInfo` that are ignored with a warning instead of failing the task.
//!
//! Frameworks set some fields on every task although they have no effect for its kind of container,
//! and Mesos runs such tasks. The agent removes these fields before
//! [`super::task_field_support::validate_task_fields`] and the containerizer see them. A field
//! whose loss would weaken the task's isolation or lose persistent data does not belong here.

use parking_lot::Mutex;
use std::{collections::BTreeSet, mem::take};
use tepui_agent_machine::model::wire::{
    self, ContainerInfo, NetworkInfo,
    container_info::{Type, docker_info::Network},
    mount_propagation::Mode,
    volume::source::{self, sandbox_path},
};

/// A field that has no effect under some condition.
pub(crate) struct IgnoredFieldRule {
    /// The path in `TaskInfo`.
    pub(crate) field: &'static str,
    /// The condition, for the log and the documentation.
    pub(crate) condition: &'static str,
    /// Removes the field if the condition holds, and returns whether it was set.
    remove: fn(&mut ContainerInfo) -> bool,
}

/// All rules, in protobuf field order.
pub(crate) const RULES: &[IgnoredFieldRule] = &[
    IgnoredFieldRule {
        field: "container.volumes.source.host_path.mount_propagation.mode",
        condition: "in a process, unless it is HOST_TO_CONTAINER: the host never sees the task's mounts",
        remove: |container| is_process(container) && remove_mount_propagation(container),
    },
    IgnoredFieldRule {
        field: "container.volumes.source.sandbox_path.type",
        condition: "in a DOCKER container, if it is PARENT: the volume is not mounted",
        remove: |container| {
            remove_docker_volumes(container, |source| {
                let path = source.sandbox_path.as_ref();
                source.r#type() == source::Type::SandboxPath
                    && path.is_some_and(|it| it.r#type() == sandbox_path::Type::Parent)
            })
        },
    },
    IgnoredFieldRule {
        field: "container.hostname",
        condition: "in a MESOS container without a named network: the task has the host's name",
        remove: |container| {
            is_mesos_on_host_network(container) && container.hostname.take().is_some()
        },
    },
    IgnoredFieldRule {
        field: "container.network_infos.ip_addresses.ip_address",
        condition: "in a MESOS container without a named network, and in a DOCKER container unless \
                    its network is USER",
        remove: |container| {
            let applies = is_mesos_on_host_network(container)
                || docker_network(container).is_some_and(|it| it != Network::User);
            applies
                && remove_from_networks(container, |network| {
                    let addresses = network.ip_addresses.iter_mut();
                    addresses.filter_map(|it| it.ip_address.take()).count() > 0
                })
        },
    },
    IgnoredFieldRule {
        field: "container.network_infos.name",
        condition: "in a DOCKER container whose network is explicitly HOST, BRIDGE or NONE",
        remove: |container| {
            // Otherwise a task that asked only for a named network would end up on the host's.
            let is_explicit = container
                .docker
                .as_ref()
                .is_some_and(|it| it.network.is_some());
            is_explicit
                && docker_network(container).is_some_and(|it| it != Network::User)
                && remove_from_networks(container, |it| it.name.take().is_some())
        },
    },
    IgnoredFieldRule {
        field: "container.network_infos.groups",
        condition: "in a MESOS container without a named network, and in a DOCKER container: no \
                    network plugin is involved",
        remove: |container| {
            (is_mesos_on_host_network(container) || is_docker(container))
                && remove_from_networks(container, |it| !take(&mut it.groups).is_empty())
        },
    },
    IgnoredFieldRule {
        field: "container.network_infos.port_mappings",
        condition: "in a MESOS container without a named network, and in a DOCKER container whose \
                    network is HOST or NONE: no ports are mapped",
        remove: |container| {
            let applies = is_mesos_on_host_network(container)
                || matches!(
                    docker_network(container),
                    Some(Network::Host | Network::None)
                );
            applies && remove_from_networks(container, |it| !take(&mut it.port_mappings).is_empty())
        },
    },
    IgnoredFieldRule {
        field: "container.linux_info.share_pid_namespace",
        condition: "in a DOCKER container: the task keeps its own PID namespace",
        remove: |container| {
            let applies = is_docker(container);
            let info = container.linux_info.as_mut().filter(|_| applies);
            info.and_then(|it| it.share_pid_namespace.take()) == Some(true)
        },
    },
    IgnoredFieldRule {
        field: "container.linux_info.shm_size",
        condition: "in a process, unless its `ipc_mode` is PRIVATE: the task shares /dev/shm",
        remove: |container| {
            let applies = is_process(container);
            let info = container.linux_info.as_mut().filter(|_| applies);
            let info = info.filter(|it| it.ipc_mode() != wire::linux_info::IpcMode::Private);
            info.and_then(|it| it.shm_size.take()).is_some()
        },
    },
];

/// Removes the fields that have no effect, and returns the rules that matched.
pub(crate) fn remove(task: &mut wire::TaskInfo) -> Vec<&'static IgnoredFieldRule> {
    let Some(container) = &mut task.container else {
        return Vec::new();
    };
    RULES.iter().filter(|it| (it.remove)(container)).collect()
}

/// Logs each ignored field once per agent process, since frameworks set them on every task.
#[derive(Debug, Default)]
pub(crate) struct IgnoredFieldWarnings {
    logged: Mutex<BTreeSet<&'static str>>,
}

impl IgnoredFieldWarnings {
    /// Logs that a task's field is ignored, unless that was logged for an earlier task.
    pub(crate) fn log_once(&self, rule: &IgnoredFieldRule, framework: &str, task: &str) {
        let mut logged = self.logged.lock();
        if logged.insert(rule.field) {
            tracing::warn!(
                framework,
                task,
                "{} has no effect {} (logged once)",
                rule.field,
                rule.condition
            );
        }
    }
}

fn is_docker(container: &ContainerInfo) -> bool {
    container.r#type() == Type::Docker
}

fn is_process(container: &ContainerInfo) -> bool {
    !is_docker(container) && container.mesos.as_ref().is_none_or(|it| it.image.is_none())
}

fn is_mesos_on_host_network(container: &ContainerInfo) -> bool {
    !is_docker(container)
        && container
            .network_infos
            .iter()
            .all(|it| it.name().is_empty())
}

/// Returns the network of a DOCKER container; `None` for a MESOS container.
fn docker_network(container: &ContainerInfo) -> Option<Network> {
    let docker = container.docker.as_ref().filter(|_| is_docker(container));
    docker.map(|it| it.network())
}

fn remove_from_networks(
    container: &mut ContainerInfo,
    remove: fn(&mut NetworkInfo) -> bool,
) -> bool {
    let mut removed = false;
    for network in &mut container.network_infos {
        removed |= remove(network);
    }
    removed
}

fn remove_mount_propagation(container: &mut ContainerInfo) -> bool {
    let sources = container
        .volumes
        .iter_mut()
        .filter_map(|it| it.source.as_mut());
    let paths = sources.filter_map(|it| it.host_path.as_mut());
    let removed = paths.filter_map(|path| {
        path.mount_propagation
            .take_if(|it| it.mode() != Mode::HostToContainer)
    });
    removed.count() > 0
}

/// Removes the matching volumes of a DOCKER container. Mesos' Docker containerizer skips them too.
fn remove_docker_volumes(
    container: &mut ContainerInfo,
    matches: fn(&wire::volume::Source) -> bool,
) -> bool {
    let before = container.volumes.len();
    if is_docker(container) {
        container
            .volumes
            .retain(|it| !it.source.as_ref().is_some_and(matches));
    }
    container.volumes.len() < before
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shell::task_field_support;
    use serde_json::{Value, json};
    use tepui_containerizer::ContainerizerKind;
    use tepui_service::proto::json::decode;

    fn process() -> Value {
        json!({ "type": "MESOS" })
    }

    fn image() -> Value {
        let image = json!({ "type": "DOCKER", "docker": { "name": "i" } });
        json!({ "type": "MESOS", "mesos": { "image": image } })
    }

    fn docker(network: Option<&str>) -> Value {
        let mut container = json!({ "type": "DOCKER", "docker": { "image": "i" } });
        if let Some(network) = network {
            container["docker"]["network"] = json!(network);
        }
        container
    }

    fn task(mut container: Value, fields: &Value) -> wire::TaskInfo {
        for (name, value) in fields.as_object().unwrap() {
            container[name] = value.clone();
        }
        let task = json!({
            "name": "t",
            "task_id": { "value": "t" },
            "agent_id": { "value": "a" },
            "container": container
        });
        decode(task.to_string().as_bytes()).unwrap()
    }

    fn volume(source: Value) -> Value {
        json!({ "volumes": [{ "mode": "RW", "container_path": "/v", "source": source }] })
    }

    #[test]
    fn fields_are_removed_only_where_they_have_no_effect() {
        let network = |info: Value| json!({ "network_infos": [info] });
        let ports = json!([{ "host_port": 31000, "container_port": 8888 }]);
        let [host, bridge, user] = ["HOST", "BRIDGE", "USER"].map(|it| docker(Some(it)));
        // In the order of `RULES`: the fields, containers that ignore them, containers that do not.
        let cases = [
            (
                volume(json!({
                    "type": "HOST_PATH",
                    "host_path": { "path": "/h", "mount_propagation": { "mode": "BIDIRECTIONAL" } }
                })),
                vec![process()],
                vec![image(), docker(None)],
            ),
            (
                volume(
                    json!({ "type": "SANDBOX_PATH", "sandbox_path": { "type": "PARENT", "path": "p" } }),
                ),
                vec![docker(None)],
                vec![process(), image()],
            ),
            (
                json!({ "hostname": "h" }),
                vec![process(), image()],
                vec![bridge.clone()],
            ),
            (
                network(json!({ "ip_addresses": [{ "ip_address": "192.0.2.1" }] })),
                vec![process(), image(), docker(None), bridge.clone()],
                vec![user.clone()],
            ),
            (
                network(json!({ "name": "front" })),
                vec![host.clone(), bridge.clone()],
                vec![process(), image(), docker(None), user.clone()],
            ),
            (
                network(json!({ "groups": ["g"] })),
                vec![process(), image(), user.clone()],
                vec![],
            ),
            (
                network(json!({ "port_mappings": ports })),
                vec![process(), image(), docker(None), host, docker(Some("NONE"))],
                vec![bridge, user],
            ),
            (
                json!({ "linux_info": { "share_pid_namespace": true } }),
                vec![docker(None)],
                vec![process(), image()],
            ),
            (
                json!({ "linux_info": { "shm_size": 64 } }),
                vec![process()],
                vec![image(), docker(None)],
            ),
        ];
        assert_eq!(cases.len(), RULES.len());
        for (rule, (fields, ignoring, keeping)) in RULES.iter().zip(cases) {
            for container in ignoring {
                let kind = if container == process() {
                    ContainerizerKind::Process
                } else {
                    ContainerizerKind::Docker
                };
                let mut task = task(container, &fields);
                let removed: Vec<&str> = remove(&mut task).iter().map(|it| it.field).collect();
                assert_eq!(removed, [rule.field], "{task:?}");
                assert!(remove(&mut task).is_empty(), "{} is still set", rule.field);
                assert_eq!(
                    task_field_support::validate_task_fields(&task, kind),
                    Ok(())
                );
            }
            for container in keeping {
                let original = task(container, &fields);
                let mut task = original.clone();
                assert!(remove(&mut task).is_empty(), "{original:?}");
                assert_eq!(task, original);
            }
        }
    }

    #[test]
    fn a_mesos_container_on_a_named_network_keeps_its_network_fields() {
        let network = json!({
            "name": "front",
            "groups": ["g"],
            "ip_addresses": [{ "ip_address": "192.0.2.1" }],
            "port_mappings": [{ "host_port": 31000, "container_port": 8888 }]
        });
        let mut task = task(
            image(),
            &json!({ "hostname": "h", "network_infos": [network] }),
        );
        assert!(remove(&mut task).is_empty());
    }
}
