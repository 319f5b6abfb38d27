//! Tests of Docker tasks against the real Docker engine.

use crate::common::{TestEnv, cpu_seconds, eventually, is_running, read, test_image};
use crate::registry;
use std::{process::Command, time::Duration};
use tepui_containerizer::{
    ContainerEvent, ContainerSpec, ContainerizerKind, DockerConfig, Exit, FailureClass, Limitation,
    LogLimits, RecoveredState, Termination,
};
use tepui_model::{
    probes::Probe,
    wire::{self, container_info::docker_info::Network},
};

fn docker_info(spec: &mut ContainerSpec) -> &mut wire::container_info::DockerInfo {
    spec.container
        .as_mut()
        .and_then(|it| it.docker.as_mut())
        .expect("a Docker spec")
}

fn container_exists(name: &str) -> bool {
    Command::new("docker")
        .args(["inspect", name])
        .output()
        .is_ok_and(|it| it.status.success())
}

#[tokio::test]
async fn reports_exit_status_output_and_inspect_data() {
    let mut env = TestEnv::new().await;
    let mut spec = env.spec(
        ContainerizerKind::Docker,
        "three",
        "echo out $FROM_AGENT $MESOS_CONTAINER_NAME; echo err >&2; touch $MESOS_SANDBOX/mine; exit 3",
    );
    spec.last_output = 1000;
    let started = env.launch(&spec).await;
    let termination = env.wait_exited().await;
    let mut lines: Vec<&[u8]> = termination.last_output.split(|it| *it == b'\n').collect();
    lines.sort_unstable();
    let out = format!("out yes {}", spec.docker_name());
    assert_eq!(lines, [&b""[..], b"err", out.as_bytes()]);
    assert_eq!(
        (
            termination.exit,
            termination.message.as_str(),
            termination.killed
        ),
        (Exit::Code(3), "Container exited with status 3", false)
    );
    assert_eq!(
        read(spec.sandbox.join("stdout")),
        format!("out yes {}\n", spec.docker_name())
    );
    assert_eq!(read(spec.sandbox.join("stderr")), "err\n");
    assert!(spec.sandbox.join("mine").exists());
    let inspect = started.inspect.expect("inspect output");
    assert!(inspect.starts_with("[{") && inspect.contains(&spec.docker_name()));
    env.containerizer
        .remove(&spec.container_id)
        .await
        .expect("remove");
    assert!(!container_exists(&spec.docker_name()));
}

#[tokio::test]
async fn oom_kill_is_reported_as_memory_limitation() {
    let mut env = TestEnv::new().await;
    let mut spec = env.spec(
        ContainerizerKind::Docker,
        "hog",
        "x=x; while true; do x=$x$x; done",
    );
    spec.amounts.mem = 32.0;
    let termination = env.run(&spec).await;
    let limit_bytes = 32 << 20;
    assert_eq!(
        termination.limitation,
        Some(Limitation::Memory { limit_bytes }),
        "{termination:?}"
    );
    assert!(
        !termination.killed && termination.message.contains("32MB"),
        "{termination:?}"
    );
}

#[tokio::test]
async fn cpu_quota_is_enforced() {
    let mut env = TestEnv::new().await;
    let mut spec = env.spec(ContainerizerKind::Docker, "tenth", "while true; do :; done");
    // Small enough that even a busy host can provide it.
    spec.amounts.cpus = 0.1;
    env.launch(&spec).await;
    let id = spec.container_id.clone();
    let usage = loop {
        let usage = env.containerizer.statistics(&id).await.expect("statistics");
        if usage.cpus_nr_throttled.unwrap_or(0) >= 10 {
            break usage;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    };
    let cpu_time = cpu_seconds(&usage);
    let periods = f64::from(usage.cpus_nr_periods.unwrap_or(0));
    // The extra allowance covers what the engine runs in the cgroup before the quota is set.
    assert!(
        cpu_time <= (periods + 1.0) * 0.01 * 1.15 + 0.1,
        "{cpu_time} s in {periods} periods"
    );
    assert_eq!(usage.mem_limit_bytes, Some(64 << 20));
    env.containerizer.destroy(&id).await.expect("destroy");
    assert!(env.wait_exited().await.killed);
}

#[tokio::test]
async fn kill_sends_sigterm_then_sigkill_after_grace_period() {
    let mut env = TestEnv::new().await;
    let graceful = "trap 'echo bye; exit 5' TERM; echo up; while true; do sleep 0.05; done";
    let spec = env.spec(ContainerizerKind::Docker, "polite", graceful);
    env.launch(&spec).await;
    eventually("the task is up", || {
        read(spec.sandbox.join("stdout")).contains("up")
    })
    .await;
    env.containerizer
        .kill(&spec.container_id, None)
        .await
        .expect("kill");
    let termination = env.wait_exited().await;
    assert_eq!(
        (termination.exit, termination.killed),
        (Exit::Code(5), true)
    );
    assert_eq!(read(spec.sandbox.join("stdout")), "up\nbye\n");

    // PID 1 of a container ignores SIGTERM by default. Its daemonized children must not outlive it.
    let spec = env.spec(
        ContainerizerKind::Docker,
        "stubborn",
        "setsid sleep 100921 & echo up; sleep 100921",
    );
    env.launch(&spec).await;
    eventually("the grandchild runs", || is_running("100921")).await;
    let id = &spec.container_id;
    for grace in [Duration::from_secs(3600), Duration::from_millis(50)] {
        env.containerizer.kill(id, Some(grace)).await.expect("kill");
    }
    let termination = env.wait_exited().await;
    assert_eq!(
        (termination.exit, termination.killed),
        (Exit::Code(137), true)
    );
    assert!(!is_running("100921"), "a grandchild survived");
}

#[tokio::test]
async fn stop_signal_is_sent_only_once() {
    let mut env = TestEnv::new().await;
    let slow = "trap 'echo closing' TERM; echo up; while true; do sleep 0.02; done";
    let spec = env.spec(ContainerizerKind::Docker, "slow", slow);
    let (id, stdout) = (spec.container_id.clone(), spec.sandbox.join("stdout"));
    env.launch(&spec).await;
    eventually("the task is up", || read(&stdout) == "up\n").await;
    let hour = Duration::from_secs(3600);
    let killed = env.containerizer.kill(&id, Some(hour)).await;
    killed.expect("kill");
    eventually("the task receives SIGTERM", || {
        read(&stdout) == "up\nclosing\n"
    })
    .await;
    let marker_file = env.config.runtime_dir.join(&id).join("told");
    eventually("the stop signal is checkpointed", || marker_file.exists()).await;
    env.restart().await;
    let recovered = env.containerizer.recover(std::slice::from_ref(&id)).await;
    assert_eq!(recovered.expect("recover").len(), 1);
    let soon = Duration::from_millis(500);
    let killed = env.containerizer.kill(&id, Some(soon)).await;
    killed.expect("kill");
    assert!(env.wait_exited().await.killed);
    assert_eq!(read(&stdout), "up\nclosing\n");
}

#[tokio::test]
async fn max_completion_time_is_enforced() {
    let mut env = TestEnv::new().await;
    let mut spec = env.spec(ContainerizerKind::Docker, "late", "sleep 1000");
    spec.max_completion_time = Some(Duration::from_millis(200));
    let termination = env.run(&spec).await;
    assert_eq!(termination.limitation, Some(Limitation::CompletionTime));
    assert!(!termination.killed, "{termination:?}");
}

#[tokio::test]
async fn docker_orphans_are_kept_if_kill_orphans_is_off() {
    let keep = |config: &mut tepui_containerizer::ContainerizerConfig| {
        if let Some(docker) = &mut config.docker {
            docker.kill_orphans = false;
        }
    };
    let mut env = TestEnv::with_config(keep).await;
    let orphan = env.spec(ContainerizerKind::Docker, "kept", "sleep 1000");
    env.launch(&orphan).await;
    let process = env.spec(ContainerizerKind::Process, "removed", "sleep 100922");
    env.launch(&process).await;
    env.restart().await;
    env.containerizer.recover(&[]).await.expect("recover");
    eventually("the orphaned process is gone", || !is_running("100922")).await;
    assert!(
        container_exists(&orphan.docker_name()),
        "the orphan was removed although kill_orphans is off"
    );
}

/// Prints consecutive numbers from 1, with pauses, until the file `stop` exists.
const COUNTER: &str = "i=0; while [ ! -e $MESOS_SANDBOX/stop ]; do i=$((i+1)); echo $i; \
                       [ $((i % 50)) = 0 ] && sleep 0.02; done; exit 42";

#[tokio::test]
async fn container_survives_a_damaged_launch_record() {
    let mut env = TestEnv::new().await;
    let spec = env.spec(ContainerizerKind::Docker, "damaged", "sleep 600");
    let before = env.launch(&spec).await;
    let dir = env.config.runtime_dir.join(&spec.container_id);
    let record = dir.join("launch.json");
    std::fs::write(&record, &read(&record)[..20]).expect("truncate");
    env.restart().await;
    let recovered = env.containerizer.recover(&[spec.container_id]).await;
    let state = &recovered.expect("recover")[0].state;
    assert!(
        matches!(state, RecoveredState::Running(it) if it.pid == before.pid),
        "{state:?}"
    );
}

#[tokio::test]
async fn containers_survive_agent_restart_without_lost_or_duplicate_output() {
    let mut env = TestEnv::new().await;
    let counter = env.spec(ContainerizerKind::Docker, "counter", COUNTER);
    let before = env.launch(&counter).await;
    let exiting = env.spec(ContainerizerKind::Docker, "ends", COUNTER);
    env.launch(&exiting).await;
    let orphan = env.spec(ContainerizerKind::Docker, "orphan", "sleep 1000");
    env.launch(&orphan).await;
    let lines = |spec: &ContainerSpec| read(spec.sandbox.join("stdout")).lines().count();
    for round in 1..=3 {
        let previous_lines = lines(&counter);
        eventually("more lines are written", || {
            lines(&counter) > previous_lines + 100
        })
        .await;
        env.containerizer.detach();
        if round == 3 {
            std::fs::write(exiting.sandbox.join("stop"), "").expect("write");
            let name = exiting.docker_name();
            eventually("the container exits", || {
                let output = Command::new("docker")
                    .args(["inspect", "-f", "{{.State.Status}}", &name])
                    .output();
                output.is_ok_and(|it| it.stdout.starts_with(b"exited"))
            })
            .await;
        }
        env.restart().await;
        let ids = [counter.container_id.clone(), exiting.container_id.clone()];
        let recovered = env.containerizer.recover(&ids).await.expect("recover");
        match &recovered[0].state {
            RecoveredState::Running(now) => {
                assert_eq!((now.pid, now.started_ms), (before.pid, before.started_ms));
            }
            other => panic!("{other:?}"),
        }
        match &recovered[1].state {
            RecoveredState::Running(_) if round < 3 => {}
            RecoveredState::Exited(termination) if round == 3 => {
                assert_eq!(
                    (termination.exit, termination.killed),
                    (Exit::Code(42), false)
                );
            }
            other => panic!("round {round}: {other:?}"),
        }
    }
    let name = orphan.docker_name();
    eventually("the orphan is removed", || !container_exists(&name)).await;
    std::fs::write(counter.sandbox.join("stop"), "").expect("write");
    let termination = env.wait_exited().await;
    assert_eq!(termination.exit, Exit::Code(42));
    for spec in [&counter, &exiting] {
        let text = read(spec.sandbox.join("stdout"));
        let count = text.lines().count();
        assert!(count > 100);
        let expected: String = (1..=count).map(|it| format!("{it}\n")).collect();
        let first_mismatch = text
            .lines()
            .zip(expected.lines())
            .find(|(one, other)| one != other);
        assert!(
            text == expected,
            "{}: {first_mismatch:?} of {count}",
            spec.container_id
        );
        // The engine's log has no further output.
        let log = Command::new("docker")
            .args(["logs", &spec.docker_name()])
            .output();
        assert_eq!(log.map(|it| it.stdout.len()).ok(), Some(text.len()));
    }
}

#[tokio::test]
async fn log_rotation_limits_output_size() {
    let mut env = TestEnv::with_config(|it| {
        it.logs = LogLimits {
            bytes: 20_000,
            rotated: 2,
        };
    })
    .await;
    let spec = env.spec(ContainerizerKind::Docker, "writer", "yes");
    env.launch(&spec).await;
    let third = spec.sandbox.join("stdout.2");
    eventually("the log is rotated twice", || third.exists()).await;
    env.containerizer
        .destroy(&spec.container_id)
        .await
        .expect("destroy");
    env.wait_exited().await;
    let total: u64 = std::fs::read_dir(&spec.sandbox)
        .expect("read")
        .flatten()
        .map(|it| it.metadata().map_or(0, |it| it.len()))
        .sum();
    // Two rotated files, each filled with as many whole writes as fit, plus the current file.
    assert!((40_000 - 16_384..=60_000).contains(&total), "{total} bytes");
}

async fn launch_error(env: &mut TestEnv, spec: &ContainerSpec) -> (FailureClass, String) {
    env.containerizer
        .launch(spec.clone())
        .await
        .expect("launch");
    match env.next_event().await {
        ContainerEvent::LaunchFailed { class, message, .. } => (class, message),
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn launch_failures_include_the_underlying_error() {
    let mut env = TestEnv::new().await;
    let mut spec = env.spec(ContainerizerKind::Docker, "noimage", "true");
    docker_info(&mut spec).image = "127.0.0.1:1/none:1".into();
    let (class, message) = launch_error(&mut env, &spec).await;
    assert_eq!(class, FailureClass::Image);
    assert!(
        message.contains("127.0.0.1:1") && message.contains("refused"),
        "{message}"
    );

    let mut spec = env.spec(ContainerizerKind::Docker, "noprogram", "");
    spec.command.shell = Some(false);
    spec.command.value = Some("/no/such/program".into());
    let (class, message) = launch_error(&mut env, &spec).await;
    assert_eq!(class, FailureClass::Runtime);
    assert!(message.contains("no such file"), "{message}");
    assert!(
        !container_exists(&spec.docker_name()),
        "the failed container was not removed"
    );

    let mut spec = env.spec(ContainerizerKind::Docker, "badport", "true");
    docker_info(&mut spec).network = Some(Network::Bridge as i32);
    docker_info(&mut spec).port_mappings = vec![wire::container_info::docker_info::PortMapping {
        host_port: 80,
        container_port: 80,
        protocol: None,
    }];
    let (class, message) = launch_error(&mut env, &spec).await;
    assert_eq!(class, FailureClass::Invalid);
    assert!(message.contains("host_port 80"), "{message}");
}

#[tokio::test]
async fn private_registry_requires_credentials() {
    let registry = registry::start(test_image()).await;
    let auth = registry.docker_config();
    let remove = Command::new("docker")
        .args(["rmi", "-f", &registry.image])
        .output();
    assert!(remove.is_ok());

    let mut env = TestEnv::new().await;
    let mut spec = env.spec(ContainerizerKind::Docker, "anonymous", "true");
    docker_info(&mut spec).image = registry.image.clone();
    let (class, message) = launch_error(&mut env, &spec).await;
    assert_eq!(class, FailureClass::Image);
    assert!(
        message.contains(registry::UNAUTHORIZED_MESSAGE) || message.contains("no basic auth"),
        "{message}"
    );

    // Credentials from the task: a file that it fetches into its sandbox.
    let file = env.work_dir.path().join("config.json");
    std::fs::write(&file, &auth).expect("write");
    let mut spec = env.spec(ContainerizerKind::Docker, "own", "echo pulled");
    docker_info(&mut spec).image = registry.image.clone();
    spec.command.uris = vec![wire::command_info::Uri {
        value: file.to_string_lossy().into_owned(),
        output_file: Some(".docker/config.json".into()),
        ..Default::default()
    }];
    let termination: Termination = env.run(&spec).await;
    assert!(termination.exit.is_success(), "{termination:?}");
    assert_eq!(read(spec.sandbox.join("stdout")), "pulled\n");

    // Credentials from the agent's flag. The image is cached by now, so the pull must be forced.
    let pulls = registry.pull_count();
    let mut env = TestEnv::with_config(|it| {
        it.docker = Some(DockerConfig {
            registry_config: Some(auth.clone()),
            ..DockerConfig::default()
        });
    })
    .await;
    let mut spec = env.spec(ContainerizerKind::Docker, "flag", "true");
    docker_info(&mut spec).image = registry.image.clone();
    assert!(env.run(&spec).await.exit.is_success());
    assert_eq!(registry.pull_count(), pulls, "a cached image was pulled");
    let mut spec = env.spec(ContainerizerKind::Docker, "force", "true");
    docker_info(&mut spec).image = registry.image.clone();
    docker_info(&mut spec).force_pull_image = Some(true);
    assert!(env.run(&spec).await.exit.is_success());
    let forced = registry.pull_count();
    assert!(forced > pulls, "force_pull_image did not pull");

    // Credentials from a `docker login` on the host while the agent is running.
    let home = tempfile::tempdir().expect("create temp dir");
    let login = home.path().join("config.json");
    let mut env = TestEnv::with_config(|it| {
        it.docker = Some(DockerConfig {
            login_config_path: Some(login.clone()),
            ..DockerConfig::default()
        });
    })
    .await;
    std::fs::write(login, auth).expect("write");
    let mut spec = env.spec(ContainerizerKind::Docker, "login", "true");
    docker_info(&mut spec).image = registry.image.clone();
    docker_info(&mut spec).force_pull_image = Some(true);
    assert!(env.run(&spec).await.exit.is_success());
    assert!(registry.pull_count() > forced, "the image was not pulled");
    drop(env);
    let _ = Command::new("docker")
        .args(["rmi", "-f", &registry.image])
        .output();
}

#[tokio::test]
async fn only_unused_images_that_the_agent_pulled_are_pruned() {
    // The engine has the contents of the first image already, and lacks those of the second.
    let present = registry::start(test_image()).await;
    let unique = format!("tepui-test-prune:{}", std::process::id());
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../../scripts/test-image.sh");
    assert!(
        Command::new(script)
            .arg(&unique)
            .status()
            .expect("run")
            .success()
    );
    let new = registry::start(&unique).await;
    let rmi = |name: &str| drop(Command::new("docker").args(["rmi", name]).output());
    rmi(&unique);

    let dir = tempfile::tempdir().expect("create temp dir");
    let login = dir.path().join("config.json");
    let mut env = TestEnv::with_config(|it| {
        it.docker = Some(DockerConfig {
            login_config_path: Some(login.clone()),
            pulled_images_file: Some(dir.path().join("pulled-images.json")),
            ..DockerConfig::default()
        });
    })
    .await;
    let mut ids = Vec::new();
    for (name, registry) in [("present", &present), ("new", &new)] {
        std::fs::write(&login, registry.docker_config()).expect("write");
        let mut spec = env.spec(ContainerizerKind::Docker, name, "true");
        docker_info(&mut spec).image = registry.image.clone();
        assert!(env.run(&spec).await.exit.is_success());
        ids.push(spec.container_id);
    }
    let survives = async |env: &TestEnv, excluded: &[String], is_enough: bool| {
        let pruned = env
            .containerizer
            .prune_images(excluded, || std::future::ready(is_enough));
        pruned.await.expect("prune");
        container_exists(&new.image)
    };
    assert!(survives(&env, &[], false).await, "a container uses it");
    for id in &ids {
        env.containerizer.remove(id).await.expect("remove");
    }
    env.restart().await;
    assert!(survives(&env, &[], true).await, "there is enough space");
    assert!(survives(&env, std::slice::from_ref(&new.image), false).await);
    assert!(!survives(&env, &[], false).await);
    assert_eq!(env.containerizer.removed_images(), 1);
    assert!(container_exists(&present.image));
    rmi(&present.image);
}

#[tokio::test]
async fn checks_run_in_the_container_network() {
    let mut env = TestEnv::new().await;
    let mut spec = env.spec(
        ContainerizerKind::Docker,
        "http",
        "mkdir /www; echo hi > /www/index.html; httpd -f -p 8080 -h /www",
    );
    docker_info(&mut spec).network = Some(Network::Bridge as i32);
    spec.health_check = Some(wire::HealthCheck {
        http: Some(wire::health_check::HttpCheckInfo {
            port: 8080,
            path: Some("/index.html".into()),
            ..Default::default()
        }),
        delay_seconds: Some(0.0),
        interval_seconds: Some(0.1),
        ..Default::default()
    });
    let started = env.launch(&spec).await;
    assert_eq!(started.ip_addresses.len(), 1, "{:?}", started.ip_addresses);
    let data: serde_json::Value =
        serde_json::from_str(&started.inspect.expect("inspect output")).expect("JSON");
    let printed = Command::new("docker")
        .args(["inspect", &spec.docker_name()])
        .output();
    let printed: serde_json::Value =
        serde_json::from_slice(&printed.expect("docker inspect").stdout).expect("JSON");
    assert_eq!(data[0]["NetworkSettings"], printed[0]["NetworkSettings"]);
    let status = env
        .containerizer
        .status(&spec.container_id)
        .await
        .expect("status");
    assert_eq!(status.executor_pid, Some(started.pid));
    match env.next_event().await {
        ContainerEvent::Health { healthy: true, .. } => {}
        other => panic!("{other:?}"),
    }
    let command = wire::CommandInfo {
        value: Some("exit 9".into()),
        ..Default::default()
    };
    let limit = Some(Duration::from_secs(20));
    let exit = env
        .containerizer
        .exec(&spec.container_id, &command, limit)
        .await;
    assert_eq!(exit.expect("exec"), Exit::Code(9));
    env.containerizer
        .destroy(&spec.container_id)
        .await
        .expect("destroy");
    assert!(env.wait_exited().await.killed);
}

#[tokio::test]
async fn unresponsive_engine_times_out_without_blocking_process_tasks() {
    let dir = tempfile::tempdir().expect("create temp dir");
    let socket = dir.path().join("docker.sock");
    // Accepts connections, but never reads or responds.
    let listener = tokio::net::UnixListener::bind(&socket).expect("bind");
    let silent = tokio::spawn(async move {
        let mut held = Vec::new();
        while let Ok((stream, _)) = listener.accept().await {
            held.push(stream);
        }
    });
    let mut env = TestEnv::with_config(|it| {
        it.docker = Some(DockerConfig {
            socket: socket.clone(),
            call_timeout: Duration::from_millis(300),
            ..DockerConfig::default()
        });
    })
    .await;
    assert!(
        env.containerizer
            .unavailable_reason(ContainerizerKind::Docker)
            .is_some()
    );
    let spec = env.spec(ContainerizerKind::Docker, "silent", "true");
    let (class, message) = launch_error(&mut env, &spec).await;
    assert_eq!(class, FailureClass::Runtime);
    assert!(message.contains("timed out"), "{message}");
    // Process tasks are unaffected.
    let spec = env.spec(ContainerizerKind::Process, "beside", "exit 0");
    assert!(env.run(&spec).await.exit.is_success());
    silent.abort();
}

/// Proxies connections to the Docker engine while the returned switch is on, and drops them when it
/// is turned off.
async fn start_proxy(socket: &std::path::Path) -> tokio::sync::watch::Sender<bool> {
    let listener = tokio::net::UnixListener::bind(socket).expect("bind");
    let (switch, on) = tokio::sync::watch::channel(true);
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let mut on = on.clone();
            tokio::spawn(async move {
                if !*on.borrow() {
                    return;
                }
                let engine = DockerConfig::default().socket;
                let Ok(mut engine) = tokio::net::UnixStream::connect(engine).await else {
                    return;
                };
                tokio::select! {
                    _ = tokio::io::copy_bidirectional(&mut client, &mut engine) => {}
                    _ = on.wait_for(|it| !it) => {}
                }
            });
        }
    });
    switch
}

#[tokio::test]
async fn engine_outage_fails_no_check() {
    let dir = tempfile::tempdir().expect("create temp dir");
    let socket = dir.path().join("docker.sock");
    let switch = start_proxy(&socket).await;
    let mut env = TestEnv::with_config(|it| {
        it.docker = Some(DockerConfig {
            socket: socket.clone(),
            ..DockerConfig::default()
        });
    })
    .await;
    let mut spec = env.spec(ContainerizerKind::Docker, "outage", "httpd -f -p 8080");
    docker_info(&mut spec).network = Some(Network::Bridge as i32);
    let command = Some("test ! -e $MESOS_SANDBOX/sick".to_owned());
    spec.health_check = Some(wire::HealthCheck {
        command: Some(wire::CommandInfo {
            value: command.clone(),
            ..Default::default()
        }),
        delay_seconds: Some(0.0),
        interval_seconds: Some(0.2),
        ..Default::default()
    });
    let probe = |name: &str| Probe {
        name: name.into(),
        delay_seconds: Some(0.0),
        interval_seconds: Some(0.2),
        grace_period_seconds: Some(600.0),
        ..Default::default()
    };
    let (mut exec, mut tcp) = (probe("exec"), probe("tcp"));
    exec.command.get_or_insert_default().value = "true".into();
    tcp.tcp.get_or_insert_default().port = 8080;
    spec.probes = vec![exec, tcp];
    env.launch(&spec).await;
    let is_success = |event: &ContainerEvent| match event {
        ContainerEvent::Health { healthy, .. } => *healthy,
        ContainerEvent::Probe { status, .. } => status.success,
        _ => false,
    };
    for _ in 0..3 {
        assert!(is_success(&env.next_event().await));
    }

    switch.send_replace(false);
    let checks = env
        .config
        .runtime_dir
        .join(&spec.container_id)
        .join("checks");
    for _ in 0..2 {
        let before = read(&checks);
        eventually("the checks run", || read(&checks) != before).await;
    }
    assert_eq!(env.events.try_recv().ok(), None);

    // The agent restarts too, and cannot learn the container's PID.
    env.restart().await;
    let containerizer = &env.containerizer;
    assert_eq!(containerizer.unavailable_reason(spec.kind), None);
    assert_eq!(containerizer.ping_engine().await, Some(false));
    let expected = [spec.container_id.clone()];
    assert_eq!(containerizer.find_running().await.expect("list"), expected);
    containerizer.recover(&expected).await.expect("recover");
    switch.send_replace(true);

    // The first failure is the task's own.
    std::fs::write(spec.sandbox.join("sick"), "").expect("write");
    let mut event = env.next_event().await;
    while is_success(&event) {
        event = env.next_event().await;
    }
    assert!(
        matches!(&event, ContainerEvent::Health { message, .. } if message.contains("status 1")),
        "{event:?}"
    );
}

#[tokio::test]
async fn exit_during_engine_disconnect_is_detected() {
    let dir = tempfile::tempdir().expect("create temp dir");
    let socket = dir.path().join("docker.sock");
    let switch = start_proxy(&socket).await;
    let mut env = TestEnv::with_config(|it| {
        it.docker = Some(DockerConfig {
            socket: socket.clone(),
            call_timeout: Duration::from_secs(20),
            ..DockerConfig::default()
        });
    })
    .await;
    let spec = env.spec(ContainerizerKind::Docker, "cut", COUNTER);
    env.launch(&spec).await;
    let lines = || read(spec.sandbox.join("stdout")).lines().count();
    eventually("output is written", || lines() > 100).await;
    // Stop the relay, to simulate a busy host where it notices the disconnect only after the
    // container has exited.
    let state = env
        .config
        .runtime_dir
        .join(&spec.container_id)
        .join("relay.state");
    let relay = read(state).split(' ').next().unwrap_or_default().to_owned();
    let signal = |name: &str| {
        let sent = Command::new("kill").args([name, &relay]).status();
        assert!(sent.is_ok_and(|it| it.success()), "{name} {relay}");
    };
    signal("-STOP");
    switch.send_replace(false);
    // The container exits while the engine is unreachable.
    std::fs::write(spec.sandbox.join("stop"), "").expect("write");
    let name = spec.docker_name();
    eventually("the container exits", || {
        let output = Command::new("docker")
            .args(["inspect", "-f", "{{.State.Status}}", &name])
            .output();
        output.is_ok_and(|it| it.stdout.starts_with(b"exited"))
    })
    .await;
    signal("-CONT");
    switch.send_replace(true);
    let termination = env.wait_exited().await;
    assert_eq!(termination.exit, Exit::Code(42));
    let count = lines();
    let expected: String = (1..=count).map(|it| format!("{it}\n")).collect();
    assert!(read(spec.sandbox.join("stdout")) == expected);
    let log = Command::new("docker").args(["logs", &name]).output();
    assert_eq!(log.map(|it| it.stdout.len()).ok(), Some(expected.len()));
}

/// Proxies connections to the Docker engine. Requests that arrive while the proxy is frozen are
/// forwarded when it thaws, after the client has timed out.
async fn start_freezing_proxy(socket: &std::path::Path) -> tokio::sync::watch::Sender<bool> {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    let listener = tokio::net::UnixListener::bind(socket).expect("bind");
    let (switch, frozen) = tokio::sync::watch::channel(false);
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let mut frozen = frozen.clone();
            tokio::spawn(async move {
                let engine = DockerConfig::default().socket;
                let Ok(mut engine) = tokio::net::UnixStream::connect(engine).await else {
                    return;
                };
                if !*frozen.borrow() {
                    let _ = tokio::io::copy_bidirectional(&mut client, &mut engine).await;
                    return;
                }
                // Read everything that the client sends until it times out.
                let mut request = Vec::new();
                let _ = client.read_to_end(&mut request).await;
                // Drop deletions: one that ran before the creation would find nothing.
                if request.starts_with(b"DELETE") {
                    return;
                }
                let _ = frozen.wait_for(|it| !it).await;
                let _ = engine.write_all(&request).await;
                let _ = engine.read(&mut [0; 1024]).await;
            });
        }
    });
    switch
}

#[tokio::test]
async fn container_created_after_timeout_is_removed() {
    let dir = tempfile::tempdir().expect("create temp dir");
    let socket = dir.path().join("docker.sock");
    let switch = start_freezing_proxy(&socket).await;
    let mut env = TestEnv::with_config(|it| {
        it.docker = Some(DockerConfig {
            socket: socket.clone(),
            call_timeout: Duration::from_secs(3),
            ..DockerConfig::default()
        });
    })
    .await;
    let spec = env.spec(ContainerizerKind::Docker, "thawed", "true");
    let exists = || {
        let output = Command::new("docker")
            .args(["inspect", "-f", "{{.State.Status}}", &spec.docker_name()])
            .output();
        output.is_ok_and(|it| it.status.success())
    };
    switch.send_replace(true);
    let (_, message) = launch_error(&mut env, &spec).await;
    assert!(message.contains("timed out"), "{message}");
    assert!(!exists());
    switch.send_replace(false);
    eventually("the container is created", exists).await;
    eventually("the container is removed", || !exists()).await;
}
