//! CNI and Docker networks of processes, images and groups, with Debian's CNI plugins.

use super::{
    isolated_host::{PrivateEngine, run_isolated, sh},
    *,
};
use ContainerizerKind::{Docker, Group, Process};
use serde_json::{Value, json};
use std::{net::TcpStream, os::unix::fs::PermissionsExt, pin::pin};
use tepui_containerizer::{DnsNetwork, DnsSettings, StartedContainer};

/// Serves its host name on port 80.
const SERVER: &str = "mkdir -p w; hostname >w/index.html; exec busybox httpd -f -h w -p";

/// Behaves like `bridge`, except that ADD waits while `/run/hold` exists, and that a call fails once
/// if `/run/fail-<verb>` does.
const FLAKY_PLUGIN: &str = "#!/bin/sh
touch /run/called
while [ $CNI_COMMAND = ADD -a -e /run/hold ]; do sleep 0.01; done
rm /run/fail-$CNI_COMMAND 2>/dev/null && echo '{\"msg\": \"try later\"}' && exit 1
exec /usr/lib/cni/bridge
";

fn bridge(plugin: &str, number: u8) -> Value {
    let subnet = format!("10.88.{number}.0/24");
    let ipam = json!({"type": "host-local", "subnet": subnet, "dataDir": "/run/ipam"});
    json!({"type": plugin, "bridge": format!("cni{number}"), "isGateway": true, "ipam": ipam})
}

/// Returns a containerizer with the networks `a`, `b`, `old` and `flaky`.
async fn start() -> TestEnv {
    let env = TestEnv::with_config(|config| {
        config.network.config_dir = Some("/run/cni".into());
        config.network.plugins_path = "/run/cni:/usr/lib/cni".into();
        let dns = DnsSettings {
            nameservers: vec![[10, 88, 0, 53].into()],
            ..Default::default()
        };
        config.network.dns.mesos.insert(DnsNetwork::OtherNamed, dns);
    })
    .await;
    let mut a = bridge("bridge", 1);
    (a["name"], a["cniVersion"]) = (json!("a"), json!("0.4.0"));
    a["dns"] = json!({"nameservers": ["10.88.1.1"], "search": ["a.test"]});
    let list = |name, plugin| json!({"name": name, "cniVersion": "1.0.0", "plugins": [plugin]});
    let old = bridge("bridge", 3);
    let old = json!({"name": "old", "type": "mesos-cni-port-mapper", "delegate": old});
    fs::create_dir("/run/cni").unwrap();
    for (file, content) in [
        ("a.conf", a.to_string()),
        ("b.conflist", list("b", bridge("bridge", 2)).to_string()),
        ("old.json", old.to_string()),
        ("f.conflist", list("flaky", bridge("flaky", 4)).to_string()),
        ("flaky", FLAKY_PLUGIN.to_owned()),
    ] {
        let path = format!("/run/cni/{file}");
        fs::write(&path, content).unwrap();
        fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
    }
    env
}

/// Returns a container of type MESOS on these networks.
fn spec_on(
    env: &TestEnv,
    kind: ContainerizerKind,
    id: &str,
    networks: &[&str],
    command: &str,
) -> ContainerSpec {
    let image = wire::Image {
        r#type: wire::image::Type::Docker as i32,
        docker: Some(wire::image::Docker {
            name: test_image().into(),
            ..Default::default()
        }),
        ..Default::default()
    };
    let named = |name: &&str| wire::NetworkInfo {
        name: Some((*name).into()),
        ..Default::default()
    };
    let container = wire::ContainerInfo {
        r#type: wire::container_info::Type::Mesos as i32,
        network_infos: networks.iter().map(named).collect(),
        mesos: (kind == Docker).then_some(wire::container_info::MesosInfo { image: Some(image) }),
        ..Default::default()
    };
    ContainerSpec {
        container: Some(container),
        ..env.spec(kind, id, command)
    }
}

fn member(
    env: &TestEnv,
    parent: &ContainerSpec,
    kind: ContainerizerKind,
    id: &str,
    command: &str,
) -> ContainerSpec {
    let id = format!("{}.{id}", parent.container_id);
    ContainerSpec {
        parent: Some(parent.container_id.clone()),
        ..spec_on(env, kind, &id, &[], command)
    }
}

fn first_network(spec: &mut ContainerSpec) -> &mut wire::NetworkInfo {
    &mut spec.container.as_mut().unwrap().network_infos[0]
}

fn map_port(spec: &mut ContainerSpec, host_port: u32) {
    let mapping = wire::network_info::PortMapping {
        host_port,
        container_port: 80,
        protocol: None,
    };
    first_network(spec).port_mappings.push(mapping);
}

/// Returns a command that prints the page of a server once it listens.
fn fetch(address: &str) -> String {
    format!("until busybox wget -qO- http://{address}/; do sleep 0.02; done")
}

fn fetch_from_host(address: &str) -> String {
    sh(&format!("timeout 60 sh -c '{}'", fetch(address)))
}

/// Runs a container to its successful end, removes it and returns its output.
async fn output_of(env: &mut TestEnv, spec: ContainerSpec) -> String {
    let termination = env.run(&spec).await;
    let [stdout, stderr] = ["stdout", "stderr"].map(|it| read(spec.sandbox.join(it)));
    assert!(termination.exit.is_success(), "{stdout}{stderr}");
    env.containerizer.remove(&spec.container_id).await.unwrap();
    stdout
}

async fn launch_error(env: &mut TestEnv, spec: ContainerSpec) -> String {
    env.containerizer.launch(spec).await.unwrap();
    match env.next_event().await {
        ContainerEvent::LaunchFailed { message, .. } => message,
        other => panic!("expected LaunchFailed, got {other:?}"),
    }
}

/// Kills a container, and waits for its end after that of its nested containers.
async fn stop(env: &mut TestEnv, spec: &ContainerSpec) {
    let id = &spec.container_id;
    env.containerizer.destroy(id).await.unwrap();
    let is_end =
        |it| matches!(it, ContainerEvent::Exited { container_id, .. } if container_id == *id);
    while !is_end(env.next_event().await) {}
}

async fn recover_running(env: &mut TestEnv, specs: &[&ContainerSpec]) -> Vec<StartedContainer> {
    env.restart().await;
    let ids: Vec<String> = specs.iter().map(|it| it.container_id.clone()).collect();
    let recovered = env.containerizer.recover(&ids).await.unwrap();
    let started = recovered.into_iter().map(|it| match it.state {
        RecoveredState::Running(started) => started,
        other => panic!("expected Running, got {other:?}"),
    });
    started.collect()
}

/// Asserts that no address, interface, port mapping or pinned namespace is left.
fn assert_released(env: &TestEnv) {
    let dir = env.config.network.state_dir.display();
    let left = sh(&format!(
        "ls {dir}; find /run -path '/run/ipam/*' -name '10.*'; ip -o link show type veth; \
         iptables-save | grep -e --to-destination || true"
    ));
    assert_eq!(left, "");
}

#[test]
fn processes_reach_each_other_only_on_the_same_cni_network() {
    run_isolated(async || {
        let mut env = start().await;
        let mut server = spec_on(&env, Process, "server", &["a"], &format!("{SERVER} 80"));
        server.container.as_mut().unwrap().hostname = Some("web".into());
        map_port(&mut server, 31000);
        let requested = wire::network_info::IpAddress {
            protocol: None,
            ip_address: Some("10.88.1.77".into()),
        };
        first_network(&mut server).ip_addresses.push(requested);
        assert_eq!(env.launch(&server).await.ip_addresses, ["10.88.1.77"]);
        assert_eq!(fetch_from_host("127.0.0.1:31000"), "web");

        let command = format!("{}; cat /etc/resolv.conf", fetch("10.88.1.77"));
        let peer = spec_on(&env, Process, "peer", &["a"], &command);
        let expected = "web\nnameserver 10.88.1.1\nsearch a.test\n";
        assert_eq!(output_of(&mut env, peer).await, expected);

        let command = "! busybox wget -q http://10.88.1.77/ && hostname && hostname -i && \
                       cat /etc/resolv.conf";
        let mut stranger = spec_on(&env, Process, "stranger", &["b"], command);
        stranger.user = Some("daemon".into());
        let id = &stranger.container_id;
        let expected = format!("{id}\n10.88.2.2\nnameserver 10.88.0.53\n");
        assert_eq!(output_of(&mut env, stranger).await, expected);

        // Its mount namespace has a copy of the server's pin.
        let mut both = spec_on(
            &env,
            Process,
            "both",
            &["old", "b"],
            &format!("{SERVER} 80"),
        );
        map_port(&mut both, 31001);
        let started = env.launch(&both).await;
        assert_eq!(started.ip_addresses, ["10.88.3.2", "10.88.2.3"]);
        assert_eq!(fetch_from_host("127.0.0.1:31001"), both.container_id);

        let recovered = recover_running(&mut env, &[&server, &both]).await;
        assert_eq!(recovered[0].ip_addresses, ["10.88.1.77"]);
        let mounts = format!("/proc/{}/mountinfo", started.pid);
        assert!(read(&mounts).contains(&server.container_id));
        stop(&mut env, &server).await;
        assert!(!read(&mounts).contains(&server.container_id));
        assert!(TcpStream::connect("127.0.0.1:31000").is_err());
        stop(&mut env, &both).await;
        assert_released(&env);
    });
}

#[test]
fn checks_run_inside_the_network() {
    run_isolated(async || {
        let mut env = start().await;
        let command = format!("{SERVER} 127.0.0.1:80");
        let mut server = spec_on(&env, Process, "checked", &["a"], &command);
        server.health_check = Some(wire::HealthCheck {
            delay_seconds: Some(0.0),
            interval_seconds: Some(0.05),
            grace_period_seconds: Some(60.0),
            tcp: Some(wire::health_check::TcpCheckInfo {
                port: 80,
                protocol: None,
            }),
            ..Default::default()
        });
        env.launch(&server).await;
        let event = env.next_event().await;
        let is_healthy = matches!(event, ContainerEvent::Health { healthy: true, .. });
        assert!(is_healthy, "{event:?}");
        let command = wire::CommandInfo {
            value: Some("test $(busybox wget -qO- http://127.0.0.1/) = $(hostname)".into()),
            ..Default::default()
        };
        let exit = env.containerizer.exec(&server.container_id, &command, None);
        assert!(exit.await.unwrap().is_success());
        stop(&mut env, &server).await;
    });
}

#[test]
fn plugins_that_fail_once_are_run_again() {
    run_isolated(async || {
        let mut env = start().await;
        let mut spec = spec_on(&env, Process, "retried", &["flaky"], "sleep 600");
        map_port(&mut spec, 31000);
        sh("touch /run/fail-ADD");
        assert_eq!(env.launch(&spec).await.ip_addresses.len(), 1);
        sh("test ! -e /run/fail-ADD && touch /run/fail-DEL");
        stop(&mut env, &spec).await;
        assert_released(&env);
    });
}

#[test]
fn networks_are_released_after_failures_crashes_and_a_reboot() {
    run_isolated(async || {
        let mut env = start().await;
        let mut spec = spec_on(&env, Process, "flaky", &["b", "flaky"], "sleep 600");
        map_port(&mut spec, 31000);
        let id = [spec.container_id.clone()];

        sh("touch /run/fail-ADD /run/fail-DEL");
        let error = launch_error(&mut env, spec.clone()).await;
        assert!(
            error.contains("plugin 'flaky' failed: try later"),
            "{error}"
        );
        assert_released(&env);

        // The agent dies during ADD, and the next one must wait for the plugin.
        sh("touch /run/hold; rm /run/called");
        env.containerizer.launch(spec.clone()).await.unwrap();
        eventually("ADD runs", || fs::exists("/run/called").unwrap()).await;
        env.restart().await;
        {
            let mut recovery = pin!(env.containerizer.recover(&id));
            let early = tokio::time::timeout(Duration::from_millis(300), &mut recovery).await;
            assert!(early.is_err(), "DEL overtook ADD");
            sh("rm /run/hold");
            recovery.await.unwrap();
        }
        assert_released(&env);

        // A reboot ends the task and its namespace, and the configuration changes meanwhile.
        let pid = env.launch(&spec).await.pid;
        env.containerizer.detach();
        let pins = env.config.network.state_dir.display();
        sh(&format!(
            "kill -9 {pid}; umount {pins}/*/ns; rm /run/cni/b.conflist"
        ));
        env.restart().await;
        env.containerizer.recover(&[]).await.unwrap();
        let has_no_interface = || sh("ip -o link show type veth").is_empty();
        eventually("the kernel deletes the namespace", has_no_interface).await;
        assert_released(&env);

        env.config.network.plugin_timeout = Duration::from_millis(500);
        env.restart().await;
        sh("touch /run/hold");
        let spec = spec_on(&env, Process, "hung", &["flaky"], "true");
        let error = launch_error(&mut env, spec).await;
        assert!(error.contains("'flaky' timed out"), "{error}");
        let state_dir = &env.config.network.state_dir;
        let is_empty = || fs::read_dir(state_dir).unwrap().next().is_none();
        eventually("the network is released", is_empty).await;
    });
}

/// Runs a pod of an image that serves on loopback and a process that fetches from it.
async fn start_pod(env: &mut TestEnv, network: &str, bind: &str) -> [ContainerSpec; 2] {
    let mut group = spec_on(env, Group, network, &[network], "");
    group.has_image_members = true;
    group.container.as_mut().unwrap().hostname = Some("pod".into());
    map_port(&mut group, 31000);
    let addresses = env.launch(&group).await.ip_addresses;
    assert_eq!(addresses.len(), 1);
    let web = member(env, &group, Docker, "web", &format!("{SERVER} {bind}"));
    assert_eq!(env.launch(&web).await.ip_addresses, addresses);
    for started in recover_running(env, &[&web, &group]).await {
        assert_eq!(started.ip_addresses, addresses);
    }
    let command = format!("{}; hostname -i", fetch("127.0.0.1"));
    let sidecar = member(env, &group, Process, "sidecar", &command);
    let expected = format!("pod\n{}\n", addresses[0]);
    assert_eq!(output_of(env, sidecar).await, expected);
    [group, web]
}

#[test]
fn images_and_processes_share_cni_and_docker_networks() {
    run_isolated(async || {
        let _engine = PrivateEngine::start().await;
        let mut env = start().await;
        let has_no_pause = || !sh("docker ps -a").contains("pause");

        let [group, _] = start_pod(&mut env, "a", "127.0.0.1:80").await;
        eventually("the pause container is removed", has_no_pause).await;
        let command = format!("{}; hostname; cat /etc/resolv.conf", fetch("127.0.0.1"));
        let late = member(&env, &group, Docker, "late", &command);
        let expected = "pod\npod\nnameserver 10.88.1.1\nsearch a.test\n";
        assert_eq!(output_of(&mut env, late).await, expected);
        let image = spec_on(&env, Docker, "image", &["b"], "hostname -i");
        assert_eq!(output_of(&mut env, image).await, "10.88.2.2\n");
        stop(&mut env, &group).await;
        assert_released(&env);

        let [group, _] = start_pod(&mut env, "mesos-bridge", "80").await;
        assert_eq!(fetch_from_host("127.0.0.1:31000"), "pod");
        stop(&mut env, &group).await;
        assert!(has_no_pause());

        // The engine sets up this network alone, and a nested process joins it.
        let command = format!("{SERVER} 127.0.0.1:80");
        let task = spec_on(&env, Docker, "task", &["mesos-bridge"], &command);
        env.launch(&task).await;
        assert!(has_no_pause());
        let command = format!("test $({}) = $(hostname)", fetch("127.0.0.1"));
        let nested = member(&env, &task, Process, "nested", &command);
        output_of(&mut env, nested).await;
        stop(&mut env, &task).await;

        let lost = spec_on(&env, Process, "lost", &["mesos-bridge"], "sleep 600");
        env.launch(&lost).await;
        sh(&format!("docker kill mesos-{}-pause", lost.container_id));
        assert!(env.wait_exited().await.killed);

        let unknown = spec_on(&env, Process, "unknown", &["typo"], "true");
        let error = launch_error(&mut env, unknown).await;
        assert!(error.contains("--network_cni_config_dir"), "{error}");
        assert!(has_no_pause());
        assert_released(&env);
    });
}

#[test]
fn both_types_of_image_share_a_virtual_network_that_dockers_bridge_cannot_reach() {
    use wire::container_info::docker_info::{Network, PortMapping};
    run_isolated(async || {
        let _engine = PrivateEngine::start().await;
        let mut env = start().await;
        let mut table = json!({
            "last_id": 1,
            "networks": {"wide": {"id": 1, "subnet": "10.64.0.0/16", "host_prefix": 24}},
            "hosts": {"127.0.0.1": 3},
        });
        env.containerizer
            .virtual_networks()
            .set_table(serde_json::from_value(table.clone()).unwrap());
        let mut server = env.spec(Docker, "server", &format!("{SERVER} 80"));
        server.amounts.ports = vec![(31000, 31000)];
        let container = server.container.as_mut().unwrap();
        container.hostname = Some("web".into());
        container.network_infos = vec![wire::NetworkInfo {
            name: Some("wide".into()),
            ..Default::default()
        }];
        let docker = container.docker.as_mut().unwrap();
        docker.set_network(Network::User);
        docker.port_mappings = vec![PortMapping {
            host_port: 31000,
            container_port: 80,
            protocol: None,
        }];
        server.health_check = Some(wire::HealthCheck {
            delay_seconds: Some(0.0),
            interval_seconds: Some(0.05),
            grace_period_seconds: Some(60.0),
            tcp: Some(wire::health_check::TcpCheckInfo {
                port: 80,
                protocol: None,
            }),
            ..Default::default()
        });
        assert_eq!(env.launch(&server).await.ip_addresses, ["10.64.3.2"]);
        let event = env.next_event().await;
        assert!(
            matches!(event, ContainerEvent::Health { healthy: true, .. }),
            "{event:?}"
        );
        assert_eq!(fetch_from_host("127.0.0.1:31000"), "web");
        for (kind, id) in [(Docker, "image"), (Process, "process")] {
            let peer = spec_on(&env, kind, id, &["wide"], &fetch("10.64.3.2"));
            assert_eq!(output_of(&mut env, peer).await, "web\n");
        }
        let command = format!(
            "{} && ! busybox timeout 2 busybox wget -qO- 10.64.3.2",
            fetch("172.17.0.1:31000")
        );
        let outsider = spec_on(&env, Docker, "outsider", &["mesos-bridge"], &command);
        assert_eq!(output_of(&mut env, outsider).await, "web\n");

        let recovered = recover_running(&mut env, &[&server]).await;
        assert_eq!(recovered[0].ip_addresses, ["10.64.3.2"]);
        table["hosts"]["127.0.0.1"] = 4.into();
        env.containerizer
            .virtual_networks()
            .set_table(serde_json::from_value(table).unwrap());
        while !matches!(env.next_event().await, ContainerEvent::Exited { .. }) {}
        assert!(read(server.sandbox.join("stderr")).contains("no longer belongs to this host"));
        assert_released(&env);
        assert_eq!(sh("find /run/tepui-networks -type f -name '10.*'"), "");
    });
}
