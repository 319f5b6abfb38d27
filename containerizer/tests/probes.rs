//! Probes of real processes and containers.

mod common;

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};
use tepui_containerizer::{ContainerEvent, Kind, RecoveredState};
use tepui_model::{
    probes::{Probe, ProbeStatus, probe},
    wire::container_info::docker_info::Network,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpListener,
};
use common::World;

/// Looks at once and often, and counts from the beginning.
fn eager(name: &str) -> Probe {
    Probe {
        name: name.into(),
        delay_seconds: Some(0.0),
        interval_seconds: Some(0.05),
        grace_period_seconds: Some(0.0),
        ..Default::default()
    }
}

/// What is told next, and whether the task has to be killed.
async fn told(world: &mut World) -> (ProbeStatus, bool) {
    match world.next().await {
        ContainerEvent::Probe { status, kill, .. } => (*status, kill),
        other => panic!("{other:?}"),
    }
}

/// Answers 503 until it is ready.
async fn serve(listener: TcpListener, ready: Arc<AtomicBool>) {
    while let Ok((mut client, _)) = listener.accept().await {
        let mut request = [0; 1024];
        let _ = client.read(&mut request).await;
        let answer = match ready.load(Ordering::SeqCst) {
            true => "HTTP/1.1 200 OK\r\ncontent-length: 5\r\n\r\nready",
            false => "HTTP/1.1 503 Wait\r\ncontent-length: 8\r\n\r\nstarting",
        };
        let _ = client.write_all(answer.as_bytes()).await;
    }
}

#[tokio::test]
async fn each_probe_speaks_for_itself_and_to_the_next_agent_too() {
    // Reached by the machine's name, and by nothing else.
    let listener = TcpListener::bind("127.0.0.7:0").await.expect("bind");
    let port = listener.local_addr().expect("an address").port();
    let ready = Arc::new(AtomicBool::new(false));
    tokio::spawn(serve(listener, ready.clone()));
    let mut world = World::with(|it| it.hostname = Some("127.0.0.7".into())).await;
    let mut spec = world.spec(Kind::Process, "probes", "sleep 1000");
    spec.probes = vec![Probe {
        http: Some(probe::Http {
            port: port.into(),
            body_bytes: Some(5),
            ..Default::default()
        }),
        until_success: Some(true),
        ..eager("ready")
    }];
    world.launch(&spec).await;
    let (first, kill) = told(&mut world).await;
    let http = first.http.as_ref().expect("an answer");
    assert_eq!((first.success, kill, http.status_code), (false, false, 503));
    assert_eq!(http.body.as_deref(), Some(&b"start"[..]));

    world.restart().await;
    let expected = [spec.container_id.clone()];
    let found = world.containerizer.recover(&expected).await;
    let found = found.expect("recovery");
    assert!(matches!(found[0].state, RecoveredState::Running(_)));
    // What the former agent may have been about to tell.
    assert!(!told(&mut world).await.0.success);
    ready.store(true, Ordering::SeqCst);
    while !told(&mut world).await.0.success {}
    world
        .containerizer
        .destroy(&expected[0])
        .await
        .expect("destroy");
    world.exited().await;
}

#[tokio::test]
async fn a_probe_kills_when_it_is_told_to() {
    let mut world = World::new().await;
    let mut spec = world.spec(Kind::Process, "killer", "sleep 1000");
    spec.probes = vec![Probe {
        command: Some(probe::Command {
            value: "test $FROM_AGENT = yes && test ! -e sick".into(),
            ..Default::default()
        }),
        consecutive_failures: Some(2),
        kill: Some(true),
        ..eager("well")
    }];
    world.launch(&spec).await;
    let (well, _) = told(&mut world).await;
    assert_eq!((well.success, well.exit_code), (true, Some(0)));
    std::fs::write(spec.sandbox.join("sick"), "").expect("write");
    let (first, second) = (told(&mut world).await, told(&mut world).await);
    assert_eq!((first.0.consecutive_failures, first.1), (Some(1), false));
    assert_eq!((second.0.consecutive_failures, second.1), (Some(2), true));
    let message = second.0.message.unwrap_or_default();
    assert_eq!(message, "the command exited with status 1");
    world
        .containerizer
        .destroy(&spec.container_id)
        .await
        .expect("destroy");
}

#[tokio::test]
async fn a_container_may_listen_at_its_own_address_only() {
    let mut world = World::new().await;
    let command = "mkdir /www; echo hi > /www/index.html; httpd -f -p $(hostname -i):8080 -h /www";
    let mut spec = world.spec(Kind::Docker, "own", command);
    let docker = spec.container.as_mut().and_then(|it| it.docker.as_mut());
    docker.expect("an image").network = Some(Network::Bridge as i32);
    let port = 8080;
    spec.probes = vec![
        Probe {
            tcp: Some(probe::Tcp { port, ipv6: None }),
            ..eager("tcp")
        },
        Probe {
            http: Some(probe::Http {
                port,
                path: Some("/index.html".into()),
                ..Default::default()
            }),
            ..eager("http")
        },
    ];
    world.launch(&spec).await;
    let mut silent = vec!["http".to_owned(), "tcp".to_owned()];
    while !silent.is_empty() {
        let (status, _) = told(&mut world).await;
        silent.retain(|it| !status.success || *it != status.name);
    }
    world
        .containerizer
        .destroy(&spec.container_id)
        .await
        .expect("destroy");
}
