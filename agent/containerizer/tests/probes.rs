//! Tests of probes against real processes and containers.

use crate::common::TestEnv;
use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};
use tepui_containerizer::{ContainerEvent, ContainerizerKind, RecoveredState};
use tepui_model::{
    probe_address,
    probes::{Probe, ProbeStatus, probe},
    wire::container_info::docker_info::{Network, PortMapping},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpListener,
};

/// Returns a probe with a short interval and no delay or grace period.
fn fast_probe(name: &str) -> Probe {
    Probe {
        name: name.into(),
        delay_seconds: Some(0.0),
        interval_seconds: Some(0.05),
        grace_period_seconds: Some(0.0),
        ..Default::default()
    }
}

/// Returns the next probe status, and whether the task must be killed.
async fn next_probe_event(env: &mut TestEnv) -> (ProbeStatus, bool) {
    match env.next_event().await {
        ContainerEvent::Probe { status, kill, .. } => (*status, kill),
        other => panic!("{other:?}"),
    }
}

/// Responds with 503 until `ready` is set.
async fn serve(listener: TcpListener, ready: Arc<AtomicBool>) {
    while let Ok((mut client, _)) = listener.accept().await {
        let mut request = [0; 1024];
        let _ = client.read(&mut request).await;
        let response = if ready.load(Ordering::SeqCst) {
            "HTTP/1.1 200 OK\r\ncontent-length: 5\r\n\r\nready"
        } else {
            "HTTP/1.1 503 Wait\r\ncontent-length: 8\r\n\r\nstarting"
        };
        let _ = client.write_all(response.as_bytes()).await;
    }
}

#[tokio::test]
async fn probe_status_is_reported_again_after_restart() {
    // Reachable only through the agent's configured hostname.
    let listener = TcpListener::bind("127.0.0.7:0").await.expect("bind");
    let port = listener.local_addr().expect("local address").port();
    let ready = Arc::new(AtomicBool::new(false));
    tokio::spawn(serve(listener, ready.clone()));
    let mut env = TestEnv::with_config(|it| it.hostname = Some("127.0.0.7".into())).await;
    let mut spec = env.spec(ContainerizerKind::Process, "probes", "sleep 1000");
    spec.probes = vec![Probe {
        http: Some(probe::Http {
            port: port.into(),
            body_bytes: Some(5),
            ..Default::default()
        }),
        until_success: Some(true),
        ..fast_probe("ready")
    }];
    env.launch(&spec).await;
    let (first, kill) = next_probe_event(&mut env).await;
    let http = first.http.as_ref().expect("HTTP result");
    assert_eq!((first.success, kill, http.status_code), (false, false, 503));
    assert_eq!(http.body.as_deref(), Some(&b"start"[..]));

    env.restart().await;
    let expected = [spec.container_id.clone()];
    let recovered = env.containerizer.recover(&expected).await;
    let recovered = recovered.expect("recovery");
    assert!(matches!(recovered[0].state, RecoveredState::Running(_)));
    // The last status is repeated, because the previous agent may have died before reporting it.
    assert!(!next_probe_event(&mut env).await.0.success);
    ready.store(true, Ordering::SeqCst);
    while !next_probe_event(&mut env).await.0.success {}
    env.containerizer
        .destroy(&expected[0])
        .await
        .expect("destroy");
    env.wait_exited().await;
}

#[tokio::test]
async fn probe_with_kill_set_requests_kill_after_failures() {
    let mut env = TestEnv::new().await;
    let mut spec = env.spec(ContainerizerKind::Process, "killer", "sleep 1000");
    spec.probes = vec![Probe {
        command: Some(probe::Command {
            value: "test $FROM_AGENT = yes && test ! -e sick".into(),
            ..Default::default()
        }),
        consecutive_failures: Some(2),
        kill: Some(true),
        ..fast_probe("well")
    }];
    env.launch(&spec).await;
    let (healthy, _) = next_probe_event(&mut env).await;
    assert_eq!((healthy.success, healthy.exit_code), (true, Some(0)));
    std::fs::write(spec.sandbox.join("sick"), "").expect("write");
    let (first, second) = (
        next_probe_event(&mut env).await,
        next_probe_event(&mut env).await,
    );
    assert_eq!((first.0.consecutive_failures, first.1), (Some(1), false));
    assert_eq!((second.0.consecutive_failures, second.1), (Some(2), true));
    let message = second.0.message.unwrap_or_default();
    assert_eq!(message, "the command exited with status 1");
    env.containerizer
        .destroy(&spec.container_id)
        .await
        .expect("destroy");
}

#[tokio::test]
async fn probes_reach_a_container_bound_to_its_own_ip() {
    let mut env = TestEnv::new().await;
    let command = "mkdir /www; echo hi > /www/index.html; httpd -f -p $(hostname -i):8080 -h /www";
    let mut spec = env.spec(ContainerizerKind::Docker, "own", command);
    let docker = spec.container.as_mut().and_then(|it| it.docker.as_mut());
    docker.expect("Docker info").network = Some(Network::Bridge as i32);
    let port = 8080;
    spec.probes = vec![
        Probe {
            tcp: Some(probe::Tcp { port, ipv6: None }),
            ..fast_probe("tcp")
        },
        Probe {
            http: Some(probe::Http {
                port,
                path: Some("/index.html".into()),
                ..Default::default()
            }),
            ..fast_probe("http")
        },
    ];
    env.launch(&spec).await;
    let mut pending = vec!["http".to_owned(), "tcp".to_owned()];
    while !pending.is_empty() {
        let (status, _) = next_probe_event(&mut env).await;
        pending.retain(|it| !status.success || *it != status.name);
    }
    env.containerizer
        .destroy(&spec.container_id)
        .await
        .expect("destroy");
}

#[tokio::test]
async fn labelled_probes_connect_as_clients_do_also_after_restart() {
    let mut host_ports = Vec::new();
    for address in ["127.0.0.7:0", "127.0.0.1:0"] {
        let listener = TcpListener::bind(address).await.expect("bind");
        host_ports.push(listener.local_addr().expect("local address").port());
        tokio::spawn(serve(listener, Arc::new(AtomicBool::new(true))));
    }
    let mut env = TestEnv::with_config(|it| it.hostname = Some("127.0.0.7".into())).await;
    let command = "mkdir /www; echo hi > /www/index.html; httpd -p 127.0.0.1:8080 -h /www; \
                   httpd -f -p $(hostname -i):8081 -h /www";
    let mut spec = env.spec(ContainerizerKind::Docker, "labelled", command);
    let docker = spec.container.as_mut().and_then(|it| it.docker.as_mut());
    let docker = docker.expect("Docker info");
    docker.network = Some(Network::Bridge as i32);
    let mapped = tepui_test_support::ports::free_port().expect("a free port");
    docker.port_mappings.push(PortMapping {
        host_port: mapped.into(),
        container_port: 8080,
        protocol: None,
    });
    spec.amounts.ports = vec![(mapped, mapped)];
    // Each probe's own port answers inside the container, so only the label can make it fail.
    let cases = [
        ("host", format!("agent:{}", host_ports[0]), None),
        (
            "host-loopback",
            format!("agent:{}", host_ports[1]),
            Some("refused"),
        ),
        ("tcp-host", format!("agent:{}", host_ports[0]), None),
        ("tcp-mapped", format!("agent:{mapped}"), Some("refused")),
        ("task", "task:8081".to_owned(), None),
        ("task-loopback", "task:8080".to_owned(), Some("refused")),
        (
            "other",
            "other.invalid:80".to_owned(),
            Some("expected agent:PORT"),
        ),
    ];
    for (name, address, _) in &cases {
        spec.labels
            .push((probe_address::label_key(name), address.clone()));
        let (port, is_tcp) = (8080, name.starts_with("tcp"));
        spec.probes.push(Probe {
            tcp: is_tcp.then_some(probe::Tcp { port, ipv6: None }),
            http: (!is_tcp).then(|| probe::Http {
                port,
                ..Default::default()
            }),
            ..fast_probe(name)
        });
    }
    env.launch(&spec).await;
    // A failure count that has grown proves that the probe ran, and did not just repeat its report.
    let mut failures = std::collections::BTreeMap::new();
    for is_restarted in [false, true] {
        if is_restarted {
            env.restart().await;
            let expected = [spec.container_id.clone()];
            let recovered = env.containerizer.recover(&expected).await;
            recovered.expect("recovery");
        }
        let mut pending: Vec<_> = cases.iter().map(|it| it.0).collect();
        let mut has_started = false;
        while !pending.is_empty() {
            let (status, _) = next_probe_event(&mut env).await;
            let case = cases.iter().find(|it| it.0 == status.name);
            let (name, _, error) = case.expect("a known probe");
            has_started |= *name == "task" && status.success;
            let is_done = match error {
                None => status.success,
                Some(error) => {
                    assert!(
                        !status.success && status.message().contains(error),
                        "{status:?}"
                    );
                    let count = status.consecutive_failures();
                    let first = *failures.entry((is_restarted, *name)).or_insert(count);
                    has_started && count > first
                }
            };
            pending.retain(|it| !is_done || it != name);
        }
    }
    env.containerizer
        .destroy(&spec.container_id)
        .await
        .expect("destroy");
}
