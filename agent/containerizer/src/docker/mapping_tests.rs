//! Tests of the mapping from task fields to the Docker create request.

use super::*;
use crate::{
    dns::{DnsNetwork, DnsSettings},
    spec::{ContainerizerKind, ResourceAmounts},
};
use std::time::Duration;
use wire::container_info::{DockerInfo, docker_info};

const GIB: u64 = 1 << 30;

fn spec() -> ContainerSpec {
    ContainerSpec {
        container_id: "c-1".into(),
        framework_id: "F".into(),
        executor_id: "t".into(),
        task_id: "t".into(),
        kind: ContainerizerKind::Docker,
        command: wire::CommandInfo {
            value: Some("echo hi".into()),
            ..Default::default()
        },
        container: Some(wire::ContainerInfo {
            r#type: wire::container_info::Type::Docker as i32,
            docker: Some(DockerInfo {
                image: "bb:1".into(),
                ..Default::default()
            }),
            ..Default::default()
        }),
        amounts: ResourceAmounts {
            cpus: 0.5,
            mem: 64.0,
            ports: vec![(31000, 31005)],
            ..ResourceAmounts::default()
        },
        user: Some("nobody".into()),
        environment: vec![("MESOS_ALLOCATION_ROLE".into(), "*".into())],
        sandbox: "/work:dir/sandbox".into(),
        volumes: Vec::new(),
        kill_grace: Duration::from_secs(3),
        max_completion_time: None,
        health_check: None,
        probes: Vec::new(),
        check: None,
        labels: vec![
            ("a".into(), "b".into()),
            (OWNER_LABEL.into(), "thief".into()),
        ],
        last_output: 0,
        parent: None,
        has_image_members: false,
        open_stdin: false,
        volume_gids: Vec::new(),
        docker_options: None,
        first_id: None,
        host_dirs: Vec::new(),
        result: None,
    }
}

fn spec_with(change: impl FnOnce(&mut ContainerSpec)) -> ContainerSpec {
    let mut spec = spec();
    change(&mut spec);
    spec
}

#[test]
fn volume_gids_become_supplementary_groups() {
    let spec = spec_with(|it| it.volume_gids = vec![10_000]);
    assert_eq!(map(&spec).1.group_add.expect("groups"), ["10000"]);
}

fn docker(spec: &mut ContainerSpec) -> &mut DockerInfo {
    spec.container
        .as_mut()
        .and_then(|it| it.docker.as_mut())
        .expect("spec() sets container.docker")
}

fn container(spec: &mut ContainerSpec) -> &mut wire::ContainerInfo {
    spec.container.as_mut().expect("spec() sets container")
}

fn read_no_file(location: &ResolvedPath) -> Result<String, String> {
    Err(format!(
        "a readable file: {} does not exist",
        location.path().display()
    ))
}

fn try_map(spec: &ContainerSpec) -> Result<ContainerCreateBody, String> {
    let config = DockerConfig::default();
    let host_info = HostInfo { memory: 16 * GIB };
    build_create_request(spec, &config, "owner-1", host_info, &read_no_file).map(|it| it.body)
}

fn map(spec: &ContainerSpec) -> (ContainerCreateBody, HostConfig) {
    let body = try_map(spec).expect("a valid spec");
    let host = body.host_config.clone().expect("always set");
    (body, host)
}

#[track_caller]
fn assert_rejected(spec: &ContainerSpec, expected: &str) {
    let error = try_map(spec).expect_err("the spec must be rejected");
    assert!(
        error.contains(expected),
        "{error:?} should contain {expected:?}"
    );
}

fn volume(container_path: &str, host_path: Option<&str>, mode: wire::volume::Mode) -> wire::Volume {
    wire::Volume {
        mode: mode as i32,
        container_path: container_path.into(),
        host_path: host_path.map(Into::into),
        ..Default::default()
    }
}

#[test]
fn sandbox_mount_name_labels_and_log_limit_are_always_set() {
    let (body, host) = map(&spec());
    let mounts = host.mounts.expect("the sandbox is always mounted");
    assert_eq!(mounts[0].source.as_deref(), Some("/work:dir/sandbox"));
    assert_eq!(mounts[0].target.as_deref(), Some("/mnt/mesos/sandbox"));
    assert_eq!(spec().docker_name(), "mesos-c-1");
    let labels = body.labels.expect("labels");
    assert_eq!(labels[OWNER_LABEL], "owner-1");
    assert_eq!(labels[CONTAINER_LABEL], "c-1");
    assert_eq!(labels["a"], "b");
    let log = host.log_config.expect("log");
    assert!(log.config.is_some_and(|it| it.contains_key("max-size")));
}

#[test]
fn privileged() {
    assert_eq!(map(&spec()).1.privileged, Some(false));
    let it = spec_with(|it| docker(it).privileged = Some(true));
    assert_eq!(map(&it).1.privileged, Some(true));
}

#[test]
fn cpu_shares_and_quota() {
    for (cpus, limit, shares, quota) in [
        (0.5, None, 512, Some(50_000)),
        (0.001, None, 2, Some(1000)),
        (2.0, None, 2048, Some(200_000)),
        (0.5, Some(ResourceLimit::At(1.5)), 512, Some(150_000)),
        (0.5, Some(ResourceLimit::Infinite), 512, None),
    ] {
        let it = spec_with(|it| {
            it.amounts.cpus = cpus;
            it.amounts.cpus_limit = limit;
        });
        let (_, host) = map(&it);
        assert_eq!((host.cpu_shares, host.cpu_quota), (Some(shares), quota));
    }
    let low_priority = spec_with(|it| {
        it.amounts.cpus = 2.0;
        it.amounts.comes_last = true;
    });
    assert_eq!(map(&low_priority).1.cpu_shares, Some(20));
}

#[test]
fn memory_limit_reservation_and_oom_score_adj() {
    let mb = |it: i64| Some(it << 20);
    for (mem, limit, hard, soft, score) in [
        (64.0, None, mb(64), None, None),
        (1.0, None, mb(32), None, None),
        (
            64.0,
            Some(ResourceLimit::At(128.0)),
            mb(128),
            mb(64),
            Some(997),
        ),
        (64.0, Some(ResourceLimit::At(64.0)), mb(64), mb(64), None),
        (
            8192.0,
            Some(ResourceLimit::Infinite),
            None,
            mb(8192),
            Some(500),
        ),
    ] {
        let it = spec_with(|it| {
            it.amounts.mem = mem;
            it.amounts.mem_limit = limit;
        });
        let (_, host) = map(&it);
        assert_eq!(
            (host.memory, host.memory_reservation, host.oom_score_adj),
            (hard, soft, score),
            "{mem} {limit:?}"
        );
    }
}

#[test]
fn command_environment_takes_precedence() {
    let it = spec_with(|it| {
        it.command.environment = Some(wire::Environment {
            variables: vec![wire::environment::Variable {
                name: "MESOS_SANDBOX".into(),
                value: Some("mine".into()),
                ..Default::default()
            }],
        });
    });
    assert_eq!(
        map(&it).0.env.expect("env"),
        [
            "MESOS_ALLOCATION_ROLE=*",
            "MESOS_SANDBOX=mine",
            "MESOS_CONTAINER_NAME=mesos-c-1"
        ]
    );
}

/// Returns the mounts other than the sandbox, each as `type source target mode`.
fn mounts(spec: &ContainerSpec) -> Vec<String> {
    let all = map(spec).1.mounts.expect("the sandbox is always mounted");
    let descriptions = all[1..].iter().map(|it| {
        format!(
            "{} {} {} {}",
            it.typ.expect("a mount type"),
            it.source.as_deref().unwrap_or_default(),
            it.target.as_deref().unwrap_or_default(),
            if it.read_only == Some(true) {
                "ro"
            } else {
                "rw"
            }
        )
    });
    descriptions.collect()
}

#[allow(deprecated)]
#[test]
fn host_path_volumes() {
    use wire::volume::Mode::{Ro, Rw};
    let it = spec_with(|it| {
        container(it).volumes = vec![
            volume("/data", Some("/srv:1"), Ro),
            volume("/in", Some("./sub//x/"), Rw),
            volume("rel/", Some("/srv"), Rw),
        ];
    });
    assert_eq!(
        mounts(&it),
        [
            "bind /srv:1 /data ro",
            "bind /work:dir/sandbox/sub/x /in rw",
            "bind /srv /mnt/mesos/sandbox/rel rw"
        ]
    );
    let assert_volume_rejected = |container_path: &str, host: Option<&str>, expected: &str| {
        let it = spec_with(|it| container(it).volumes = vec![volume(container_path, host, Rw)]);
        assert_rejected(&it, expected);
    };
    assert_volume_rejected("rel", Some("sub"), "must not both be relative");
    assert_volume_rejected("/data", None, "host_path or source must be given");
    assert_volume_rejected("/data", Some("../../other"), "inside the sandbox");
    assert_volume_rejected("../up", Some("/srv"), "container_path");
    let it = spec_with(|it| {
        docker(it).volume_driver = Some("nfs".into());
        container(it).volumes = vec![volume("/data", Some("name"), Rw)];
    });
    assert_eq!(mounts(&it), ["volume name /data rw"]);
    assert_eq!(volume_driver_at(&it, 1).as_deref(), Some("nfs"));
}

#[test]
fn relative_host_path_resolves_into_persistent_volume() {
    use wire::volume::Mode::{Ro, Rw};
    let mapped = |host_path: &str, read_only: bool| {
        let it = spec_with(|it| {
            it.volumes = vec![("/volumes/a:b/rows".into(), "data".into(), read_only)];
            container(it).volumes = vec![volume("/var/lib/mysql", Some(host_path), Rw)];
        });
        mounts(&it)[1..].to_vec()
    };
    for (host_path, source) in [
        ("data", "/volumes/a:b/rows"),
        ("./data/", "/volumes/a:b/rows"),
        ("data/db", "/volumes/a:b/rows/db"),
        ("x/../data/db", "/volumes/a:b/rows/db"),
        ("database", "/work:dir/sandbox/database"),
    ] {
        let expected = format!("bind {source} /var/lib/mysql rw");
        assert_eq!(mapped(host_path, false), [expected], "{host_path}");
    }
    assert_eq!(
        mapped("data/db", true),
        ["bind /volumes/a:b/rows/db /var/lib/mysql ro"]
    );
    assert_eq!(
        mapped(".", false),
        [
            "bind /work:dir/sandbox /var/lib/mysql rw",
            "bind /volumes/a:b/rows /var/lib/mysql/data rw"
        ]
    );
    let overridden = spec_with(|it| {
        it.volumes = vec![("/volumes/v".into(), "data".into(), false)];
        container(it).volumes = vec![
            volume("/all", Some("."), Ro),
            volume("/all/data", Some("/srv"), Rw),
        ];
    });
    assert_eq!(
        mounts(&overridden)[1..],
        ["bind /work:dir/sandbox /all ro", "bind /srv /all/data rw"]
    );
}

fn volume_driver_at(spec: &ContainerSpec, index: usize) -> Option<String> {
    let mount = map(spec).1.mounts?.remove(index);
    mount.volume_options?.driver_config?.name
}

fn spec_with_volume_source(source: wire::volume::Source) -> ContainerSpec {
    let volume = wire::Volume {
        source: Some(source),
        ..volume("/data", None, wire::volume::Mode::Rw)
    };
    spec_with(|it| container(it).volumes = vec![volume])
}

#[test]
fn docker_volumes_have_drivers_and_options() {
    use wire::volume::source::{DockerVolume, Type};
    let named = |name: &str, driver: Option<&str>| wire::volume::Source {
        r#type: Some(Type::DockerVolume as i32),
        docker_volume: Some(DockerVolume {
            name: name.into(),
            driver: driver.map(Into::into),
            driver_options: Some(wire::Parameters {
                parameter: vec![wire::Parameter {
                    key: "size".into(),
                    value: "5:6".into(),
                }],
            }),
        }),
        ..Default::default()
    };
    let it = spec_with_volume_source(named("v", Some("rexray")));
    assert_eq!(mounts(&it), ["volume v /data rw"]);
    assert_eq!(volume_driver_at(&it, 1).as_deref(), Some("rexray"));
    let options = map(&it).1.mounts.expect("mounts")[1]
        .volume_options
        .clone()
        .and_then(|it| it.driver_config?.options);
    assert_eq!(options.expect("options")["size"], "5:6");
    assert_eq!(
        volume_driver_at(&spec_with_volume_source(named("v", None)), 1),
        None
    );
    assert_eq!(
        mounts(&spec_with_volume_source(named("/srv", None))),
        ["bind /srv /data rw"]
    );
}

#[test]
fn other_volume_sources_are_mapped_or_rejected() {
    use wire::volume::source::{HostPath, SandboxPath, Type, sandbox_path};
    let source_of_type = |r#type: Type| wire::volume::Source {
        r#type: Some(r#type as i32),
        ..Default::default()
    };
    let host = |mode: wire::mount_propagation::Mode| {
        let it = spec_with_volume_source(wire::volume::Source {
            host_path: Some(HostPath {
                path: "/srv".into(),
                mount_propagation: Some(wire::MountPropagation {
                    mode: Some(mode as i32),
                }),
            }),
            ..source_of_type(Type::HostPath)
        });
        let mount = map(&it).1.mounts.expect("mounts").remove(1);
        mount.bind_options.and_then(|it| it.propagation)
    };
    use bollard::models::MountBindOptionsPropagationEnum as Propagation;
    use wire::mount_propagation::Mode;
    assert_eq!(host(Mode::Bidirectional), Some(Propagation::RSHARED));
    assert_eq!(host(Mode::HostToContainer), Some(Propagation::RSLAVE));
    assert_eq!(host(Mode::Unknown), None);
    let sandbox = |kind: sandbox_path::Type| {
        spec_with_volume_source(wire::volume::Source {
            sandbox_path: Some(SandboxPath {
                r#type: Some(kind as i32),
                path: "logs".into(),
            }),
            ..source_of_type(Type::SandboxPath)
        })
    };
    assert_eq!(
        mounts(&sandbox(sandbox_path::Type::Self_)),
        ["bind /work:dir/sandbox/logs /data rw"]
    );
    assert_rejected(&sandbox(sandbox_path::Type::Parent), "PARENT");
    assert_rejected(
        &spec_with_volume_source(source_of_type(Type::Secret)),
        "source.type SECRET",
    );
    assert_rejected(
        &spec_with_volume_source(source_of_type(Type::CsiVolume)),
        "source.type CSI_VOLUME",
    );
    assert_rejected(
        &spec_with_volume_source(source_of_type(Type::HostPath)),
        "source.host_path",
    );
    let mut both = spec_with_volume_source(source_of_type(Type::HostPath));
    container(&mut both).volumes[0].host_path = Some("/srv".into());
    assert_rejected(&both, "must not both be given");
    let mut image = spec();
    container(&mut image).volumes = vec![wire::Volume {
        image: Some(wire::Image::default()),
        ..volume("/data", None, wire::volume::Mode::Rw)
    }];
    assert_rejected(&image, "image is not supported");
}

#[test]
fn networks() {
    let mode = |it: &ContainerSpec| map(it).1.network_mode;
    assert_eq!(mode(&spec()).as_deref(), Some("host"));
    for (network, name) in [
        (docker_info::Network::Bridge, "bridge"),
        (docker_info::Network::None, "none"),
    ] {
        let it = spec_with(|it| docker(it).network = Some(network as i32));
        assert_eq!(mode(&it).as_deref(), Some(name));
    }
    let user = |infos: usize| {
        spec_with(|it| {
            docker(it).network = Some(docker_info::Network::User as i32);
            container(it).network_infos = vec![
                wire::NetworkInfo {
                    name: Some("overlay".into()),
                    ..Default::default()
                };
                infos
            ];
        })
    };
    assert_eq!(mode(&user(1)).as_deref(), Some("overlay"));
    assert_rejected(&user(0), "exactly one");
    assert_rejected(&user(2), "exactly one");
}

#[test]
fn generic_container_info_fields_are_mapped_or_rejected() {
    use wire::{LinuxInfo, RLimitInfo, capability_info::Capability, r_limit_info::r_limit::Type};
    let limit = |kind: Type, soft, hard| {
        spec_with(|it| {
            container(it).rlimit_info = Some(RLimitInfo {
                rlimits: vec![wire::r_limit_info::RLimit {
                    r#type: Some(kind as i32),
                    soft,
                    hard,
                }],
            });
        })
    };
    let host = map(&limit(Type::RlmtNofile, Some(1), Some(2))).1;
    let limits = host.ulimits.expect("limits");
    assert_eq!(limits[0].name.as_deref(), Some("nofile"));
    assert_rejected(&limit(Type::RlmtNofile, Some(2), Some(1)), "rlimit_info");
    assert_rejected(&limit(Type::RlmtAs, None, None), "type AS");
    let linux = |info: LinuxInfo| spec_with(|it| container(it).linux_info = Some(info));
    let host = map(&linux(LinuxInfo {
        effective_capabilities: Some(wire::CapabilityInfo {
            capabilities: vec![Capability::Chown as i32],
        }),
        ipc_mode: Some(wire::linux_info::IpcMode::Private as i32),
        shm_size: Some(64),
        ..Default::default()
    }))
    .1;
    assert_eq!(host.cap_add.expect("capabilities"), ["CHOWN"]);
    assert_eq!(host.cap_drop.expect("capabilities"), ["ALL"]);
    assert_eq!(host.ipc_mode.as_deref(), Some("private"));
    assert_eq!(host.shm_size, Some(64 << 20));
    let set = |all: &[Capability]| {
        let capabilities = all.iter().map(|it| *it as i32).collect();
        Some(wire::CapabilityInfo { capabilities })
    };
    let unequal = linux(LinuxInfo {
        effective_capabilities: set(&[Capability::Chown, Capability::Kill]),
        bounding_capabilities: set(&[Capability::Chown, Capability::Mknod]),
        ..Default::default()
    });
    assert_eq!(map(&unequal).1.cap_add.expect("capabilities"), ["CHOWN"]);
    let shared = LinuxInfo {
        share_pid_namespace: Some(true),
        ..Default::default()
    };
    assert_rejected(&linux(shared), "linux_info.share_pid_namespace");
    let network =
        |info: wire::NetworkInfo| spec_with(|it| container(it).network_infos = vec![info]);
    let named = wire::NetworkInfo {
        name: Some("overlay".into()),
        ..Default::default()
    };
    assert_rejected(&network(named), "network_infos[0].name needs");
    let grouped = wire::NetworkInfo {
        groups: vec!["a".into()],
        ..Default::default()
    };
    assert_rejected(&network(grouped), "network_infos[0].groups");
    assert!(try_map(&network(wire::NetworkInfo::default())).is_ok());
    let mut mapped = network(wire::NetworkInfo {
        port_mappings: vec![wire::network_info::PortMapping {
            host_port: 31005,
            container_port: 8080,
            protocol: None,
        }],
        ..Default::default()
    });
    assert_rejected(&mapped, "network_infos[0].port_mappings need");
    docker(&mut mapped).network = Some(docker_info::Network::Bridge as i32);
    let bindings = map(&mapped).1.port_bindings.expect("bindings");
    let binding = bindings["8080/tcp"].as_ref().expect("one");
    assert_eq!(binding[0].host_port.as_deref(), Some("31005"));
}

#[test]
fn hostname_is_rejected_on_host_network() {
    let it = spec_with(|it| container(it).hostname = Some("h".into()));
    assert_rejected(&it, "HOST network");
    let it = spec_with(|it| {
        container(it).hostname = Some("h".into());
        docker(it).network = Some(docker_info::Network::Bridge as i32);
    });
    assert_eq!(map(&it).0.hostname.as_deref(), Some("h"));
}

#[test]
fn port_mappings() {
    let mapped = |network: docker_info::Network, host_port: u32| {
        spec_with(|it| {
            docker(it).network = Some(network as i32);
            docker(it).port_mappings = vec![docker_info::PortMapping {
                host_port,
                container_port: 80,
                protocol: Some("UDP".into()),
            }];
        })
    };
    let (body, host) = map(&mapped(docker_info::Network::Bridge, 31002));
    let bindings = host.port_bindings.expect("bindings");
    let binding = bindings["80/udp"].as_ref().expect("one");
    assert_eq!(binding[0].host_port.as_deref(), Some("31002"));
    assert_eq!(body.exposed_ports.expect("exposed"), ["80/udp"]);
    for port in [80, 31006, 70_000] {
        assert_rejected(
            &mapped(docker_info::Network::Bridge, port),
            "not in the task's resources",
        );
    }
    assert_rejected(&mapped(docker_info::Network::Host, 31002), "BRIDGE");
}

#[test]
fn default_dns_applies_to_its_network_and_is_overridden_by_parameters() {
    let mut config = DockerConfig::default();
    let settings = DnsSettings {
        nameservers: vec![[9, 9, 9, 9].into()],
        ..DnsSettings::default()
    };
    config.dns.docker.insert(DnsNetwork::Bridge, settings);
    let dns = |spec: &ContainerSpec| {
        build_create_request(spec, &config, "o", HostInfo { memory: GIB }, &read_no_file)
            .ok()
            .and_then(|it| it.body.host_config)
            .and_then(|it| it.dns)
    };
    assert_eq!(dns(&spec()), None);
    let bridge =
        |it: &mut ContainerSpec| docker(it).network = Some(docker_info::Network::Bridge as i32);
    assert_eq!(dns(&spec_with(bridge)), Some(vec!["9.9.9.9".into()]));
    let it = spec_with(|it| {
        bridge(it);
        docker(it).parameters = vec![wire::Parameter {
            key: "dns".into(),
            value: "1.1.1.1".into(),
        }];
    });
    assert_eq!(dns(&it), Some(vec!["1.1.1.1".into()]));
}

#[test]
fn commands() {
    let (body, _) = map(&spec());
    assert_eq!(body.entrypoint.expect("shell"), ["/bin/sh"]);
    assert_eq!(body.cmd.expect("shell"), ["-c", "echo hi"]);
    for (value, arguments, cmd) in [
        (Some("a"), vec!["b", "c"], Some(vec!["a", "b", "c"])),
        (None, vec!["b"], Some(vec!["b"])),
        (None, vec![], None),
    ] {
        let it = spec_with(|it| {
            it.command.shell = Some(false);
            it.command.value = value.map(Into::into);
            it.command.arguments = arguments.iter().map(|it| (*it).into()).collect();
        });
        let (body, _) = map(&it);
        assert_eq!(body.entrypoint, None);
        assert_eq!(
            body.cmd,
            cmd.map(|it| it.into_iter().map(Into::into).collect())
        );
    }
}

#[test]
fn only_user_parameter_overrides_image_user() {
    assert_eq!(map(&spec()).0.user, None);
    let mut it = spec_with(|it| it.command.user = Some("daemon".into()));
    assert_eq!(map(&it).0.user, None);
    docker(&mut it).parameters = vec![wire::Parameter {
        key: "user".into(),
        value: "1:2".into(),
    }];
    assert_eq!(map(&it).0.user.as_deref(), Some("1:2"));
}

#[test]
fn errors_name_the_missing_field() {
    assert_rejected(&spec_with(|it| it.container = None), "container is missing");
    assert_rejected(
        &spec_with(|it| container(it).docker = None),
        "container.docker is missing",
    );
    assert_rejected(
        &spec_with(|it| docker(it).image.clear()),
        "container.docker.image",
    );
}
