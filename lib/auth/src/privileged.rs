//! Decides what amounts to root on a host, for masters, agents and schedulers: the settings that give
//! a container's root user root access to it. The image decides whether a container runs as root.
//!
//! Every container field is destructured here, so a new field does not compile until it has been
//! classified. A field counts whenever it is set, even if a type field selects a different one.

use tepui_model::wire::container_info::{DockerInfo, Type};
use tepui_model::wire::linux_info::IpcMode;
use tepui_model::wire::r_limit_info::r_limit::Type::{RlmtNice, RlmtRtprio};
use tepui_model::wire::volume::Source;
use tepui_model::wire::volume::source::DockerVolume;
use tepui_model::wire::{
    CapabilityInfo, CommandInfo, ContainerInfo, LinuxInfo, NetworkInfo, RLimitInfo, SeccompInfo,
    Volume,
};
use tepui_model::{truncate, wire};

/// The capability of an agent on which no image of a team without `--allow_root` has the host's root.
pub const CONFINED_TEAMS_CAPABILITY: &str = "TEPUI_CONFINED_TEAMS";

/// Says whether an operator has given the task a path of the host.
type IsGiven<'a> = &'a dyn Fn(&str) -> bool;

/// Docker parameters that give the container's root user no access to the host and no more
/// resources than the task was allocated. Annotations are excluded: container engines pass them to
/// systemd, which acts on some of them.
const SAFE_DOCKER_PARAMETERS: [&str; 40] = [
    "add-host",
    "cap-drop",
    "cpu-period",
    "cpu-quota",
    "cpu-shares",
    "cpus",
    "cpuset-cpus",
    "cpuset-mems",
    "dns",
    "dns-option",
    "dns-search",
    "domainname",
    "entrypoint",
    "env",
    "expose",
    "group-add",
    "health-cmd",
    "health-interval",
    "health-retries",
    "health-start-interval",
    "health-start-period",
    "health-timeout",
    "hostname",
    "init",
    "label",
    "memory-reservation",
    "memory-swappiness",
    "network-alias",
    "no-healthcheck",
    "platform",
    "pull",
    "read-only",
    "restart",
    "shm-size",
    "stop-signal",
    "stop-timeout",
    "tty",
    "ulimit",
    "user",
    "workdir",
];

/// The options of a `tmpfs` that allow neither devices nor setuid programs. Its files count as memory.
const SAFE_TMPFS_OPTIONS: [&str; 10] = [
    "exec", "gid", "mode", "nodev", "noexec", "nosuid", "ro", "rw", "size", "uid",
];

/// The capabilities that Docker grants to every container.
const DEFAULT_CAPABILITIES: [&str; 14] = [
    "AUDIT_WRITE",
    "CHOWN",
    "DAC_OVERRIDE",
    "FOWNER",
    "FSETID",
    "KILL",
    "MKNOD",
    "NET_BIND_SERVICE",
    "NET_RAW",
    "SETFCAP",
    "SETGID",
    "SETPCAP",
    "SETUID",
    "SYS_CHROOT",
];

/// Returns a description of the first setting, if any, that gives the container's root user root
/// access to the host, or gives the container scheduling priority over everything else on it.
///
/// A container without an image has no root user of its own and is confined to the rights of the
/// task's user, so fewer settings matter for it.
fn find_privileged_setting(container: &ContainerInfo, is_given: IsGiven<'_>) -> Option<String> {
    let ContainerInfo {
        r#type: _,
        volumes,
        hostname: _,
        docker,
        mesos,
        network_infos,
        linux_info,
        rlimit_info,
        tty_info: _,
    } = container;
    if let Some(limit) = rlimit_info.as_ref().and_then(find_priority_rlimit) {
        return Some(limit);
    }
    let has_image = mesos.as_ref().is_some_and(|it| it.image.is_some());
    if container.r#type() != Type::Docker && docker.is_none() && !has_image {
        // In a shared PID namespace, a task can read the private data of other tasks that run as
        // the same user.
        let shares = linux_info
            .as_ref()
            .is_some_and(LinuxInfo::share_pid_namespace);
        // A volume plugin runs as root, whatever the task's user.
        let uses_plugin = |it: &&Volume| {
            it.source
                .as_ref()
                .is_some_and(|it| it.docker_volume.is_some())
        };
        let mut of_plugins = volumes.iter().filter(uses_plugin);
        let plugin_mount = || of_plugins.find_map(|volume| find_host_mount(volume, is_given));
        return shares
            .then(|| "linux_info.share_pid_namespace".to_owned())
            .or_else(|| linux_info.as_ref().and_then(find_process_capability))
            .or_else(plugin_mount);
    }
    // An agent ignores `docker` in a container of type MESOS, and runs a process.
    let is_process = container.r#type() != Type::Docker && !has_image;
    let process_info = linux_info.as_ref().filter(|_| is_process);
    docker
        .as_ref()
        .and_then(find_privileged_docker_setting)
        .or_else(|| process_info.and_then(find_process_capability))
        .or_else(|| linux_info.as_ref().and_then(find_privileged_linux_setting))
        .or_else(|| network_infos.iter().find_map(find_container_network))
        .or_else(|| find_host_mounts(volumes, is_given))
}

/// Finds a capability that gives a process on the host more than its user's rights, apart from low
/// ports.
#[allow(deprecated)] // `capability_info`: agents treat it as `effective_capabilities`.
fn find_process_capability(info: &LinuxInfo) -> Option<String> {
    let sets = info
        .effective_capabilities
        .iter()
        .chain(&info.capability_info);
    let mut names = sets
        .flat_map(CapabilityInfo::capabilities)
        .map(|it| it.as_str_name());
    let name = names.find(|it| *it != "NET_BIND_SERVICE")?;
    Some(format!("the capability {name}"))
}

/// Describes the first such setting of a task or its executor, if there is one.
pub fn find_privileged_task_setting(
    task: &wire::TaskInfo,
    executor: Option<&wire::ExecutorInfo>,
) -> Option<String> {
    find_privileged_task_setting_outside(task, executor, &|_| false)
}

/// Like [`find_privileged_task_setting`], but passes over the host's paths that the task was given.
pub(crate) fn find_privileged_task_setting_outside(
    task: &wire::TaskInfo,
    executor: Option<&wire::ExecutorInfo>,
    is_given: IsGiven<'_>,
) -> Option<String> {
    let executor_container = executor.and_then(|it| it.container.as_ref());
    let mut containers = task.container.iter().chain(executor_container);
    // A task of a group can mount the volumes of its executor.
    let image = task
        .container
        .as_ref()
        .and_then(|it| it.mesos.as_ref()?.image.as_ref());
    let inherited = executor_container.filter(|_| image.is_some());
    let mut commands = task
        .command
        .iter()
        .chain(executor.and_then(|it| it.command.as_ref()));
    containers
        .find_map(|container| find_privileged_setting(container, is_given))
        .or_else(|| find_host_mounts(&inherited?.volumes, is_given))
        .or_else(|| commands.find_map(find_volume_variable))
}

/// What a launch through the agent API asks for, apart from its user.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NestedRequest {
    /// A command, and perhaps a terminal.
    Command,
    /// Container settings that give it no rights that its parent lacks.
    Container,
    /// What only root may ask for. The bar is lower than a task's, because no master has checked the
    /// launch, and its parent may be confined by the agent's defaults.
    Root,
}

/// Classifies a launch through the agent API.
#[allow(deprecated)] // `capability_info`: agents treat it as `effective_capabilities`.
pub fn classify_nested(
    command: Option<&CommandInfo>,
    container: Option<&ContainerInfo>,
) -> NestedRequest {
    // A volume plugin runs as root.
    let environment = command.and_then(|it| it.environment.as_ref());
    let mut variables = environment.iter().flat_map(|it| &it.variables);
    if variables.any(|it| it.name.starts_with("DVDI_VOLUME_")) {
        return NestedRequest::Root;
    }
    let plain = |it: &ContainerInfo| ContainerInfo {
        r#type: Type::Mesos as i32,
        tty_info: it.tty_info,
        ..Default::default()
    };
    let Some(container) = container.filter(|it| **it != plain(it)) else {
        return NestedRequest::Command;
    };
    let mut sources = container.volumes.iter().flat_map(|it| &it.source);
    let overrides_defaults = |it: &LinuxInfo| {
        let sets = [
            &it.effective_capabilities,
            &it.capability_info,
            &it.bounding_capabilities,
        ];
        sets.into_iter()
            .flatten()
            .any(|it| !it.capabilities.is_empty())
            || it.share_pid_namespace()
            || (it.seccomp.iter()).any(|it| it.unconfined() || it.profile_name.is_some())
    };
    // An image chooses its own user.
    let is_root = container.r#type() == Type::Docker
        || container.mesos.iter().any(|it| it.image.is_some())
        || container.linux_info.iter().any(overrides_defaults)
        || sources.any(|it| it.docker_volume.is_some());
    if is_root {
        NestedRequest::Root
    } else {
        NestedRequest::Container
    }
}

/// Finds a variable that gives a volume plugin a path, which the plugin may mount.
fn find_volume_variable(command: &CommandInfo) -> Option<String> {
    let mut variables = command.environment.iter().flat_map(|it| &it.variables);
    let found =
        variables.find(|it| it.name.starts_with("DVDI_VOLUME_OPTS") && it.value().contains('/'))?;
    Some(format!("the variable '{}'", truncate_name(&found.name)))
}

/// Finds an rlimit that lets the container raise its scheduling priority above other processes on
/// the host.
fn find_priority_rlimit(info: &RLimitInfo) -> Option<String> {
    let mut types = info.rlimits.iter().map(wire::r_limit_info::RLimit::r#type);
    let limit = types.find(|it| matches!(it, RlmtRtprio | RlmtNice))?;
    Some(format!("the limit {}", limit.as_str_name()))
}

#[allow(deprecated)] // `volume_driver`: a driver mounts arbitrary directories only if it has options.
fn find_privileged_docker_setting(docker: &DockerInfo) -> Option<String> {
    let DockerInfo {
        image: _,
        network: _,
        port_mappings: _,
        privileged: _,
        parameters,
        force_pull_image: _,
        volume_driver: _,
    } = docker;
    if docker.privileged() {
        return Some("docker.privileged".to_owned());
    }
    parameters.iter().find_map(|it| {
        if !SAFE_DOCKER_PARAMETERS.contains(&it.key.as_str()) && !has_safe_value(it) {
            return Some(format!("the parameter '{}'", truncate_name(&it.key)));
        }
        let name = it.value.split('=').next().unwrap_or_default();
        let is_priority = it.key == "ulimit" && ["rtprio", "nice"].contains(&name);
        is_priority.then(|| format!("the parameter 'ulimit={}'", truncate_name(&it.value)))
    })
}

/// Recognizes the harmless values of parameters that are privileged with others.
fn has_safe_value(parameter: &wire::Parameter) -> bool {
    let value = parameter.value.as_str();
    match parameter.key.as_str() {
        "cap-add" => {
            let name = value.to_ascii_uppercase();
            DEFAULT_CAPABILITIES.contains(&name.strip_prefix("CAP_").unwrap_or(&name))
        }
        "security-opt" => matches!(
            value.split_once(['=', ':']).unwrap_or((value, "true")),
            ("no-new-privileges", "true")
        ),
        "tmpfs" => value.split_once(':').is_none_or(|(_, options)| {
            options.split(',').all(|option| {
                let name = option.split_once('=').map_or(option, |(name, _)| name);
                SAFE_TMPFS_OPTIONS.contains(&name)
            })
        }),
        _ => false,
    }
}

#[allow(deprecated)] // `capability_info`: agents treat it as `effective_capabilities`.
fn find_privileged_linux_setting(info: &LinuxInfo) -> Option<String> {
    let LinuxInfo {
        capability_info,
        bounding_capabilities,
        effective_capabilities,
        share_pid_namespace: _,
        seccomp,
        ipc_mode: _,
        shm_size: _,
        share_cgroups: _,
    } = info;
    let capability_sets = [
        capability_info,
        bounding_capabilities,
        effective_capabilities,
    ];
    let mut requested = capability_sets
        .into_iter()
        .flatten()
        .flat_map(CapabilityInfo::capabilities);
    if let Some(capability) = requested.find(|it| !DEFAULT_CAPABILITIES.contains(&it.as_str_name()))
    {
        let name = capability.as_str_name();
        return Some(format!("the capability {name}"));
    }
    if info.share_pid_namespace() {
        return Some("linux_info.share_pid_namespace".to_owned());
    }
    if let Some(SeccompInfo {
        profile_name,
        unconfined,
    }) = seccomp
        && (profile_name.is_some() || *unconfined == Some(true))
    {
        return Some("linux_info.seccomp".to_owned());
    }
    let shares = info.ipc_mode() == IpcMode::ShareParent;
    shares.then(|| "linux_info.ipc_mode SHARE_PARENT".to_owned())
}

/// Finds a network named `container:NAME`, which container engines interpret as joining the network
/// of another container.
fn find_container_network(info: &NetworkInfo) -> Option<String> {
    let NetworkInfo {
        ip_addresses: _,
        name,
        groups: _,
        labels: _,
        port_mappings: _,
    } = info;
    let name = name.as_ref().filter(|it| it.contains(':'))?;
    Some(format!("the network '{}'", truncate_name(name)))
}

fn find_host_mounts(volumes: &[Volume], is_given: IsGiven<'_>) -> Option<String> {
    let mut volumes = volumes.iter();
    volumes.find_map(|volume| find_host_mount(volume, is_given))
}

/// Returns a description of the volume if it mounts, or could mount, a host directory.
fn find_host_mount(volume: &Volume, is_given: IsGiven<'_>) -> Option<String> {
    let Volume {
        mode: _,
        container_path: _,
        host_path,
        image: _,
        source,
    } = volume;
    let is_foreign = |path: &&String| path.starts_with('/') && !is_given(path);
    let mount = host_path.as_ref().filter(is_foreign).or_else(|| {
        let Source {
            r#type: _,
            docker_volume,
            host_path,
            sandbox_path: _,
            secret: _,
            csi_volume: _,
        } = source.as_ref()?;
        let path = host_path.as_ref().map(|it| &it.path);
        path.filter(is_foreign)
            .or_else(|| docker_volume.as_ref().and_then(docker_volume_host_mount))
    })?;
    Some(format!("the volume '{}'", truncate_name(mount)))
}

fn docker_volume_host_mount(volume: &DockerVolume) -> Option<&String> {
    let DockerVolume {
        driver,
        name,
        driver_options,
    } = volume;
    let is_local = driver
        .as_ref()
        .is_none_or(|it| it.is_empty() || it == "local");
    // Docker's `local` driver mounts whatever its options specify; other drivers may do so when
    // given a path.
    let may_mount_host_path = driver_options.as_ref().is_some_and(|it| {
        let mut values = it.parameter.iter().map(|it| &it.value);
        is_local || values.any(|it| it.contains('/'))
    });
    (name.starts_with('/') || may_mount_host_path).then_some(name)
}

fn truncate_name(value: &str) -> impl std::fmt::Display {
    truncate::truncate_str(value, truncate::MAX_NAME)
}

#[cfg(test)]
mod tests {
    use super::*;
    use tepui_model::wire::{Image, Parameter, capability_info::Capability};

    fn find_privileged_setting(container: &ContainerInfo) -> Option<String> {
        super::find_privileged_setting(container, &|_| false)
    }

    #[test]
    fn capabilities_make_a_process_privileged() {
        let find = |capability: Capability, has_docker: bool| {
            find_privileged_setting(&ContainerInfo {
                r#type: Type::Mesos as i32,
                docker: has_docker.then(Default::default),
                linux_info: Some(LinuxInfo {
                    effective_capabilities: Some(CapabilityInfo {
                        capabilities: vec![capability as i32],
                    }),
                    ..LinuxInfo::default()
                }),
                ..ContainerInfo::default()
            })
        };
        for has_docker in [false, true] {
            assert_eq!(find(Capability::NetBindService, has_docker), None);
            assert_eq!(
                find(Capability::Setuid, has_docker).as_deref(),
                Some("the capability SETUID")
            );
        }
    }

    #[test]
    fn plugins_and_the_volumes_of_a_groups_executor_can_mount_the_host() {
        let find = |task: &ContainerInfo, executor: &ContainerInfo| {
            let task = wire::TaskInfo {
                container: Some(task.clone()),
                ..Default::default()
            };
            let executor = wire::ExecutorInfo {
                container: Some(executor.clone()),
                ..Default::default()
            };
            find_privileged_task_setting(&task, Some(&executor))
        };
        let plain = &ContainerInfo {
            r#type: Type::Mesos as i32,
            ..Default::default()
        };
        let (image, host, plugin) = &mut (plain.clone(), plain.clone(), plain.clone());
        image.mesos.get_or_insert_default().image = Some(Image::default());
        host.volumes.push(Volume::default());
        host.volumes[0].host_path = Some("/".into());
        plugin.volumes.push(Volume::default());
        plugin.volumes[0]
            .source
            .get_or_insert_default()
            .docker_volume = Some(DockerVolume {
            driver: Some("rclone".into()),
            name: "v".into(),
            driver_options: Some(wire::Parameters {
                parameter: vec![Parameter {
                    key: "remote".into(),
                    value: "/etc".into(),
                }],
            }),
        });
        assert_eq!(find(plain, host), None);
        assert_eq!(find(image, host).as_deref(), Some("the volume '/'"));
        assert_eq!(find(plugin, plain).as_deref(), Some("the volume 'v'"));
        assert_eq!(find(plain, plugin).as_deref(), Some("the volume 'v'"));
        let mut command = wire::CommandInfo::default();
        let variable = wire::environment::Variable {
            name: "DVDI_VOLUME_OPTS2".into(),
            value: Some("remote=/etc".into()),
            ..Default::default()
        };
        command
            .environment
            .get_or_insert_default()
            .variables
            .push(variable);
        assert!(find_volume_variable(&command).is_some());
    }

    /// Returns the privileged setting of a Docker container after applying `change`, or an empty
    /// string if there is none.
    fn privileged_setting_after(
        change: impl FnOnce(&mut ContainerInfo, &mut DockerInfo),
    ) -> String {
        let mut container = ContainerInfo::default();
        let mut docker = DockerInfo::default();
        change(&mut container, &mut docker);
        container.docker = Some(docker);
        find_privileged_setting(&container).unwrap_or_default()
    }

    #[test]
    fn detects_privileged_docker_and_linux_settings() {
        let parameter = |key: &str, value: &str| {
            privileged_setting_after(|_, docker| {
                docker.parameters.push(Parameter {
                    key: key.to_owned(),
                    value: value.to_owned(),
                });
            })
        };
        assert_eq!(privileged_setting_after(|_, _| {}), "");
        assert_eq!(parameter("env", "x"), "");
        assert_eq!(parameter("ulimit", "nofile=9:9"), "");
        assert_eq!(
            privileged_setting_after(|_, docker| docker.privileged = Some(true)),
            "docker.privileged"
        );
        for (key, value, expected) in [
            ("cap-add", "ALL", "'cap-add'"),
            ("cap-add", "CHOWN,SYS_ADMIN", "'cap-add'"),
            ("security-opt", "seccomp=unconfined", "'security-opt'"),
            ("tmpfs", "/tmp:size=1m,suid", "'tmpfs'"),
            ("v", "/:/host", "'v'"),
            ("annotation", "org.systemd.property.Wants=x", "'annotation'"),
            ("ulimit", "rtprio=99", "'ulimit=rtprio=99'"),
            ("ulimit", "nice=40:40", "'ulimit=nice=40:40'"),
        ] {
            let setting = parameter(key, value);
            assert!(setting.ends_with(expected), "{setting}");
        }
        for (key, value) in [
            ("cap-add", "cap_chown"),
            ("security-opt", "no-new-privileges:true"),
            ("tmpfs", "/tmp:size=1m,exec"),
        ] {
            assert_eq!(parameter(key, value), "");
        }
        let with_linux_info =
            |info: LinuxInfo| privileged_setting_after(|it, _| it.linux_info = Some(info));
        let with_capability = |capability: Capability| {
            with_linux_info(LinuxInfo {
                effective_capabilities: Some(CapabilityInfo {
                    capabilities: vec![capability as i32],
                }),
                ..LinuxInfo::default()
            })
        };
        assert_eq!(with_capability(Capability::NetRaw), "");
        assert_eq!(
            with_capability(Capability::SysModule),
            "the capability SYS_MODULE"
        );
        let unconfined = LinuxInfo {
            seccomp: Some(SeccompInfo {
                unconfined: Some(true),
                profile_name: None,
            }),
            ..LinuxInfo::default()
        };
        assert_eq!(with_linux_info(unconfined), "linux_info.seccomp");
        let shared = LinuxInfo {
            ipc_mode: Some(IpcMode::ShareParent as i32),
            ..LinuxInfo::default()
        };
        assert_eq!(with_linux_info(shared), "linux_info.ipc_mode SHARE_PARENT");
        let shared_network = NetworkInfo {
            name: Some("container:db".to_owned()),
            ..NetworkInfo::default()
        };
        assert_eq!(
            privileged_setting_after(|it, _| it.network_infos.push(shared_network)),
            "the network 'container:db'"
        );
    }

    #[test]
    fn detects_volumes_that_can_mount_host_directories() {
        let is_privileged = |source: Option<Source>, path: Option<&str>| {
            let volume = Volume {
                host_path: path.map(str::to_owned),
                source,
                ..Volume::default()
            };
            !privileged_setting_after(|it, _| it.volumes.push(volume)).is_empty()
        };
        assert!(is_privileged(None, Some("/")));
        assert!(!is_privileged(None, Some("data")));
        let named_volume = |name: &str, driver: Option<&str>, option: Option<&str>| {
            let option = option.map(|it| Parameter {
                key: "option".to_owned(),
                value: it.to_owned(),
            });
            let docker_volume = DockerVolume {
                name: name.to_owned(),
                driver: driver.map(str::to_owned),
                driver_options: option.map(|it| wire::Parameters {
                    parameter: vec![it],
                }),
            };
            // A harmless but unused `host_path` must not mask the Docker volume.
            let decoy = wire::volume::source::HostPath {
                path: "data".to_owned(),
                ..Default::default()
            };
            let source = Source {
                docker_volume: Some(docker_volume),
                host_path: Some(decoy),
                ..Source::default()
            };
            is_privileged(Some(source), None)
        };
        assert!(named_volume("/", None, None));
        assert!(named_volume("/etc", Some("rexray"), None));
        for driver in [None, Some(""), Some("local")] {
            assert!(named_volume("data", driver, Some("bind")), "{driver:?}");
            assert!(!named_volume("data", driver, None), "{driver:?}");
        }
        assert!(!named_volume("data", Some("rexray"), Some("100")));
        assert!(named_volume("data", Some("local-persist"), Some("/etc")));
    }

    #[test]
    fn mesos_containers_are_checked_for_host_mounts_and_priority_rlimits() {
        let volume = Volume {
            host_path: Some("/".to_owned()),
            ..Volume::default()
        };
        let with_image = |image: Option<Image>| {
            let container = ContainerInfo {
                r#type: Type::Mesos as i32,
                mesos: Some(wire::container_info::MesosInfo { image }),
                volumes: vec![volume.clone()],
                ..ContainerInfo::default()
            };
            find_privileged_setting(&container)
        };
        assert_eq!(with_image(None), None);
        let setting = with_image(Some(Image::default()));
        assert_eq!(setting.as_deref(), Some("the volume '/'"));
        // Priority rlimits are detected even without an image.
        let limit = wire::r_limit_info::RLimit {
            r#type: Some(RlmtRtprio as i32),
            ..Default::default()
        };
        let container = ContainerInfo {
            r#type: Type::Mesos as i32,
            rlimit_info: Some(RLimitInfo {
                rlimits: vec![limit],
            }),
            ..ContainerInfo::default()
        };
        let setting = find_privileged_setting(&container);
        assert_eq!(setting.as_deref(), Some("the limit RLMT_RTPRIO"));
    }
}
