//! Default DNS settings, for every kind of task.

use super::*;
use std::net::Ipv4Addr;
use tepui_containerizer::{ClusterDns, ClusterServers, DefaultDns, DnsNetwork, DnsSettings};
use tokio::net::UdpSocket;
use wire::container_info::docker_info::Network;

/// Starts a name server on loopback that answers every query with the address 10.1.2.3.
async fn start_name_server() -> Ipv4Addr {
    let [_, _, high, low] = std::process::id().to_be_bytes();
    let address = Ipv4Addr::new(127, 53, high, low);
    let socket = UdpSocket::bind((address, 53)).await.expect("port 53");
    tokio::spawn(async move {
        let mut query = [0; 512];
        while let Ok((length, client)) = socket.recv_from(&mut query).await {
            let header = [0x81, 0x80, 0, 1, 0, 1, 0, 0, 0, 0];
            let record = [0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 0, 0, 4, 10, 1, 2, 3];
            let reply = [&query[..2], &header, &query[12..length], &record].concat();
            socket.send_to(&reply, client).await.expect("reply");
        }
    });
    address
}

/// A user-defined network without a route out, removed on drop.
struct UserNetwork(String);

impl UserNetwork {
    fn create() -> UserNetwork {
        let name = format!("tepui-test-dns-{}", std::process::id());
        let created = Command::new("docker")
            .args(["network", "create", "--internal", &name])
            .output();
        assert!(
            created.as_ref().is_ok_and(|it| it.status.success()),
            "{created:?}"
        );
        UserNetwork(name)
    }
}

impl Drop for UserNetwork {
    fn drop(&mut self) {
        let _ = Command::new("docker")
            .args(["network", "rm", &self.0])
            .output();
    }
}

async fn output_of(env: &mut TestEnv, spec: &ContainerSpec) -> String {
    let termination = env.run(spec).await;
    let [stdout, stderr] = ["stdout", "stderr"].map(|it| read(spec.sandbox.join(it)));
    assert!(
        termination.exit.is_success(),
        "{}: {stdout}{stderr}",
        spec.container_id
    );
    stdout
}

fn settings(server: Ipv4Addr, search: &str) -> DnsSettings {
    DnsSettings {
        nameservers: vec![server.into()],
        search: vec![search.into()],
        options: vec!["ndots:2".into()],
    }
}

#[tokio::test]
async fn containers_get_the_default_dns_of_their_type_and_network() {
    let (server, network) = (start_name_server().await, UserNetwork::create());
    let dns = DefaultDns {
        mesos: [(DnsNetwork::Host, settings(server, "image.test"))].into(),
        docker: [
            (DnsNetwork::Host, settings(server, "host.test")),
            (DnsNetwork::Bridge, settings(server, "bridge.test")),
            (DnsNetwork::OtherNamed, settings(server, "user.test")),
        ]
        .into(),
    };
    let mut env = TestEnv::with_config(|it| it.docker.as_mut().expect("docker").dns = dns).await;
    let show = "cat /etc/resolv.conf";

    let lookup =
        format!("grep {server} /etc/resolv.conf && nslookup -type=a web.shop.marathon.mesos");
    let spec = env.spec(ContainerizerKind::Docker, "host", &lookup);
    assert!(output_of(&mut env, &spec).await.contains("10.1.2.3"));

    let mut spec = env.spec(ContainerizerKind::Docker, "bridge", show);
    docker_info(&mut spec).network = Some(Network::Bridge as i32);
    let file = output_of(&mut env, &spec).await;
    for line in [
        &format!("nameserver {server}"),
        "search bridge.test",
        "options ndots:2",
    ] {
        assert!(file.contains(line), "{file}");
    }

    // The engine's own server is in the file, and forwards to the configured one.
    let mut spec = env.spec(ContainerizerKind::Docker, "user", show);
    docker_info(&mut spec).network = Some(Network::User as i32);
    spec.container.as_mut().expect("container").network_infos = vec![wire::NetworkInfo {
        name: Some(network.0.clone()),
        ..Default::default()
    }];
    assert!(
        output_of(&mut env, &spec)
            .await
            .contains("search user.test")
    );
    assert_eq!(
        inspect(&spec.docker_name(), "{{.HostConfig.Dns}}"),
        format!("[{server}]")
    );

    let mut spec = env.spec(ContainerizerKind::Docker, "own", show);
    add_parameters(&mut spec, &[("dns-search", "own.test")]);
    let file = output_of(&mut env, &spec).await;
    assert!(
        file.contains("search own.test") && !file.contains(&server.to_string()),
        "{file}"
    );

    let mut spec = env.spec(ContainerizerKind::Docker, "image", show);
    let mut container = wire::ContainerInfo::default();
    container.set_type(wire::container_info::Type::Mesos);
    let image = container
        .mesos
        .get_or_insert_default()
        .image
        .get_or_insert_default();
    image.docker.get_or_insert_default().name = test_image().into();
    spec.container = Some(container);
    assert!(
        output_of(&mut env, &spec)
            .await
            .contains("search image.test")
    );
}

#[tokio::test]
async fn process_tasks_get_the_default_dns_only_with_a_mount_namespace() {
    let host_file = read("/etc/resolv.conf");
    let dns = Some(settings(Ipv4Addr::new(127, 0, 0, 99), "marathon.mesos"));
    let mut env = TestEnv::with_config(|it| it.process.as_mut().expect("process").dns = dns).await;
    let show = "cat /etc/resolv.conf";

    // Setuid programs keep working, unlike with a volume over a file of the host.
    let command = format!("{show}; grep NoNewPrivs /proc/self/status");
    let mut spec = env.spec(ContainerizerKind::Process, "nobody", &command);
    spec.user = Some("nobody".into());
    let expected =
        "nameserver 127.0.0.99\nsearch marathon.mesos\noptions ndots:2\nNoNewPrivs:\t0\n";
    assert_eq!(output_of(&mut env, &spec).await, expected);
    assert_eq!(read("/etc/resolv.conf"), host_file);

    let spec = env.spec(
        ContainerizerKind::Process,
        "root",
        "test ! -w /etc/resolv.conf",
    );
    output_of(&mut env, &spec).await;

    let own_file = env.work_dir.path().join("own.conf");
    fs::write(&own_file, "search own.test\n").expect("write");
    let mut spec = env.spec(ContainerizerKind::Process, "own", show);
    spec.container
        .get_or_insert_default()
        .set_type(wire::container_info::Type::Mesos);
    add_volume(&mut spec, &own_file.to_string_lossy(), "/etc/resolv.conf");
    assert_eq!(output_of(&mut env, &spec).await, "search own.test\n");

    env.config.process.as_mut().expect("process").namespaces = false;
    env.restart().await;
    let spec = env.spec(ContainerizerKind::Process, "shared", show);
    assert_eq!(output_of(&mut env, &spec).await, host_file);
}

#[tokio::test]
async fn the_clusters_servers_apply_where_nothing_else_names_one() {
    let cluster_dns = ClusterDns::enabled();
    let default = settings(Ipv4Addr::new(127, 0, 0, 99), "default.test");
    let mut env = TestEnv::with_config(|config| {
        let docker = config.docker.as_mut().expect("docker");
        docker.cluster_dns = cluster_dns.clone();
        docker.dns.docker.insert(DnsNetwork::Host, default);
        config.process.as_mut().expect("process").cluster_dns = cluster_dns.clone();
    })
    .await;
    let show = "grep ^nameserver /etc/resolv.conf";
    // No task asks these servers.
    for relay in ["192.0.2.53", "192.0.2.54"] {
        cluster_dns.set(ClusterServers {
            relay: relay.parse().ok(),
            ..ClusterServers::default()
        });
        let spec = env.spec(ContainerizerKind::Process, &relay.replace('.', "-"), show);
        assert_eq!(
            output_of(&mut env, &spec).await,
            format!("nameserver {relay}\n")
        );
    }
    for (id, network, parameter, expected) in [
        ("bridge", Network::Bridge, None, "192.0.2.54"),
        (
            "search",
            Network::Host,
            Some(("dns-search", "own.test")),
            "192.0.2.54",
        ),
        (
            "own",
            Network::Bridge,
            Some(("dns", "192.0.2.9")),
            "192.0.2.9",
        ),
        ("default", Network::Host, None, "127.0.0.99"),
    ] {
        let mut spec = env.spec(ContainerizerKind::Docker, id, show);
        docker_info(&mut spec).network = Some(network as i32);
        add_parameters(&mut spec, parameter.as_slice());
        assert_eq!(
            output_of(&mut env, &spec).await,
            format!("nameserver {expected}\n"),
            "{id}"
        );
    }
}
