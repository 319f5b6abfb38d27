//! Tests of the Docker task options that frameworks use: volumes, users, parameters and
//! credentials.

use crate::common::{TestEnv, eventually, is_running, read, test_image};
use std::{fs, os::unix::fs::MetadataExt, path::PathBuf, process::Command, time::Duration};
use tepui_containerizer::{
    ContainerEvent, ContainerSpec, ContainerizerKind, FailureClass, RecoveredState,
};
use tepui_model::wire;

fn docker_info(spec: &mut ContainerSpec) -> &mut wire::container_info::DockerInfo {
    let container = spec.container.as_mut();
    container
        .and_then(|it| it.docker.as_mut())
        .expect("a Docker spec")
}

fn add_parameters(spec: &mut ContainerSpec, pairs: &[(&str, &str)]) {
    let pairs = pairs.iter().map(|(key, value)| wire::Parameter {
        key: (*key).into(),
        value: (*value).into(),
    });
    docker_info(spec).parameters.extend(pairs);
}

#[allow(deprecated)]
fn add_volume(spec: &mut ContainerSpec, host_path: &str, container_path: &str) {
    let volumes = &mut spec.container.as_mut().expect("container info").volumes;
    volumes.push(wire::Volume {
        mode: wire::volume::Mode::Rw as i32,
        container_path: container_path.into(),
        host_path: Some(host_path.into()),
        ..Default::default()
    });
}

fn inspect(name: &str, format: &str) -> String {
    let output = Command::new("docker")
        .args(["inspect", "-f", format, name])
        .output()
        .expect("docker inspect");
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}

fn create_dir(env: &TestEnv, name: &str) -> PathBuf {
    let path = env.work_dir.path().join(name);
    fs::create_dir_all(&path).expect("create");
    path
}

#[tokio::test]
async fn writes_through_relative_host_path_reach_persistent_volume() {
    let mut env = TestEnv::new().await;
    // Volume IDs and roles may contain colons.
    let volume_dir = create_dir(&env, "volumes/roles/db/rows:1");
    let mut run = 0;
    for (host_path, subdir) in [("data", ""), ("./data/", ""), ("data/db", "db"), (".", "")] {
        for times in 1..=2 {
            run += 1;
            let mount_point = if host_path == "." {
                "/srv/data"
            } else {
                "/srv"
            };
            let command = format!("echo row >> {mount_point}/rows; cat {mount_point}/rows");
            let mut spec = env.spec(ContainerizerKind::Docker, &format!("db{run}"), &command);
            spec.volumes = vec![(volume_dir.clone(), "data".into(), false)];
            add_volume(&mut spec, host_path, "/srv");
            assert!(env.run(&spec).await.exit.is_success(), "{host_path}");
            let expected = "row\n".repeat(times);
            assert_eq!(read(spec.sandbox.join("stdout")), expected, "{host_path}");
            assert_eq!(
                read(volume_dir.join(subdir).join("rows")),
                expected,
                "{host_path}"
            );
        }
        fs::remove_file(volume_dir.join(subdir).join("rows")).expect("written");
    }
}

#[tokio::test]
async fn files_fetched_into_a_volume_are_visible_to_both_containerizers() {
    let mut env = TestEnv::new().await;
    let file = create_dir(&env, "files").join("my.cnf");
    fs::write(&file, "fetched\n").expect("write");
    for (kind, namespaces) in [
        (ContainerizerKind::Docker, true),
        (ContainerizerKind::Process, true),
        (ContainerizerKind::Process, false),
    ] {
        let data = create_dir(&env, &format!("volumes/{kind:?}{namespaces}"));
        if let Some(process) = &mut env.config.process {
            process.namespaces = namespaces;
        }
        env.restart().await;
        let id = format!("fetch{kind:?}{namespaces}").to_lowercase();
        let mut spec = env.spec(kind, &id, "cat data/conf/my.cnf; echo 1 > data/row");
        if kind == ContainerizerKind::Docker {
            add_parameters(&mut spec, &[("workdir", "/mnt/mesos/sandbox")]);
        }
        spec.volumes = vec![(data.clone(), "./data".into(), false)];
        spec.command.uris = vec![wire::command_info::Uri {
            value: file.to_string_lossy().into_owned(),
            output_file: Some("data/conf/my.cnf".into()),
            ..Default::default()
        }];
        let termination = env.run(&spec).await;
        assert!(termination.exit.is_success(), "{id}: {termination:?}");
        assert_eq!(read(spec.sandbox.join("stdout")), "fetched\n", "{id}");
        assert_eq!(read(data.join("conf/my.cnf")), "fetched\n", "{id}");
        assert_eq!(read(data.join("row")), "1\n", "{id}");
    }
}

#[tokio::test]
async fn process_sandbox_volume_resolves_into_persistent_volume() {
    let mut env = TestEnv::new().await;
    let volume_dir = create_dir(&env, "rows");
    let mut spec = env.spec(
        ContainerizerKind::Process,
        "second",
        "echo row > other/rows",
    );
    spec.container = Some(wire::ContainerInfo {
        r#type: wire::container_info::Type::Mesos as i32,
        ..Default::default()
    });
    spec.volumes = vec![(volume_dir.clone(), "data".into(), false)];
    add_volume(&mut spec, "data/db", "other");
    let termination = env.run(&spec).await;
    assert!(termination.exit.is_success(), "{termination:?}");
    assert_eq!(read(volume_dir.join("db/rows")), "row\n");
}

#[tokio::test]
async fn volume_paths_may_contain_colons_or_be_missing() {
    let mut env = TestEnv::new().await;
    let mut spec = env.spec(
        ContainerizerKind::Docker,
        "colon",
        "cat /etc/app.conf; touch /new/file",
    );
    spec.sandbox = env.work_dir.path().join("ct:140:0:report:/runs/1");
    let file = create_dir(&env, "files").join("plain:txt");
    fs::write(&file, "hello\n").expect("write");
    spec.command.uris = vec![wire::command_info::Uri {
        value: file.to_string_lossy().into_owned(),
        ..Default::default()
    }];
    add_volume(&mut spec, "plain:txt", "/etc/app.conf");
    let missing = env.work_dir.path().join("not:there/yet");
    add_volume(&mut spec, &missing.to_string_lossy(), "/new");
    let termination = env.run(&spec).await;
    assert!(termination.exit.is_success(), "{termination:?}");
    assert_eq!(read(spec.sandbox.join("stdout")), "hello\n");
    assert!(missing.join("file").exists());
}

#[tokio::test]
async fn image_determines_the_default_user() {
    let name = format!("tepui-test:user-{}", std::process::id());
    let build = format!(
        "id=$(docker create {}) && docker commit --change 'USER daemon' $id {name} && docker rm $id",
        test_image()
    );
    let built = Command::new("sh").args(["-c", &build]).output();
    assert!(built.is_ok_and(|it| it.status.success()));
    let mut env = TestEnv::new().await;
    let mut printed = Vec::new();
    for (id, user, image, parameter) in [
        ("plain", "www-data", test_image(), None),
        ("daemon", "root", name.as_str(), None),
        ("chosen", "root", name.as_str(), Some("root")),
        ("unknown", "no-such-user", test_image(), None),
    ] {
        // Databases insist on owning their directory.
        let command = "id -un; cd /srv && chmod 700 .";
        let mut spec = env.spec(ContainerizerKind::Docker, id, command);
        let volume = tempfile::tempdir().expect("a temporary directory");
        spec.volumes = vec![(volume.path().to_owned(), "data".into(), false)];
        add_volume(&mut spec, "data/db", "/srv");
        spec.command.user = Some(user.into());
        docker_info(&mut spec).image = image.into();
        if let Some(user) = parameter {
            add_parameters(&mut spec, &[("user", user)]);
        }
        assert!(env.run(&spec).await.exit.is_success(), "{id}");
        printed.push(read(spec.sandbox.join("stdout")));
        let owner = fs::metadata(&spec.sandbox).expect("stat").uid();
        assert_ne!(
            owner, 65_534,
            "{id}: the sandbox must not belong to `nobody`, which runs other tasks"
        );
    }
    assert_eq!(printed, ["root\n", "daemon\n", "root\n", "root\n"]);
    drop(env);
    let _ = Command::new("docker").args(["rmi", "-f", &name]).output();
}

#[tokio::test]
async fn output_is_captured_with_log_driver_none() {
    let mut env = TestEnv::new().await;
    let count = "i=0; while [ $i -lt 2000 ]; do i=$((i+1)); echo $i; done; echo err >&2";
    let mut spec = env.spec(ContainerizerKind::Docker, "none", count);
    add_parameters(&mut spec, &[("log-driver", "none")]);
    assert!(env.run(&spec).await.exit.is_success());
    let expected: String = (1..=2000).map(|it| format!("{it}\n")).collect();
    assert_eq!(read(spec.sandbox.join("stdout")), expected);
    assert_eq!(read(spec.sandbox.join("stderr")), "err\n");
    let log_driver = inspect(&spec.docker_name(), "{{.HostConfig.LogConfig.Type}}");
    assert_eq!(log_driver, "none");

    // After a restart, the agent reattaches and appends to the log.
    let command = "echo one; while [ ! -e $MESOS_SANDBOX/go ]; do sleep 0.02; done; echo two";
    let mut spec = env.spec(ContainerizerKind::Docker, "again", command);
    add_parameters(&mut spec, &[("log-driver", "none"), ("attach", "stdout")]);
    env.launch(&spec).await;
    let stdout = spec.sandbox.join("stdout");
    eventually("the first line is written", || read(&stdout) == "one\n").await;
    env.restart().await;
    let ids = [spec.container_id.clone()];
    let recovered = env.containerizer.recover(&ids).await.expect("recover");
    assert!(matches!(recovered[0].state, RecoveredState::Running(_)));
    // The test cannot see when the agent has reattached, so it writes until the output arrives.
    let name = spec.docker_name();
    eventually("the agent reattaches", || {
        let args = ["exec", &name, "sh", "-c", "echo more > /proc/1/fd/1"];
        let _ = Command::new("docker").args(args).output();
        read(&stdout).contains("more")
    })
    .await;
    fs::write(spec.sandbox.join("go"), "").expect("write");
    assert!(env.wait_exited().await.exit.is_success());
    assert!(read(&stdout).starts_with("one\n") && read(&stdout).ends_with("two\n"));
}

#[tokio::test]
async fn parameters_reach_the_engine() {
    let mut env = TestEnv::new().await;
    let mut spec = env.spec(
        ContainerizerKind::Docker,
        "many",
        "echo $GREETING; ulimit -n; df -m /run | tail -1 | awk '{print $2}'; hostname; \
         cat /sys/class/net/eth0/address",
    );
    docker_info(&mut spec).network =
        Some(wire::container_info::docker_info::Network::Bridge as i32);
    add_parameters(
        &mut spec,
        &[
            ("env-file", "vars.env"),
            ("ulimit", "nofile=1024:2048"),
            ("mount", "type=tmpfs,target=/run,tmpfs-size=64m"),
            ("hostname", "web"),
            ("mac-address", "92:d0:c6:0a:29:33"),
            ("log-opt", "max-size=1m"),
            ("shm-size", "128m"),
            ("restart", "no"),
            ("init", ""),
            ("stop-timeout", "20"),
            ("health-cmd", "true"),
            ("health-interval", "1m"),
            ("publish", "127.0.0.1::80"),
            ("cgroupns", "host"),
            ("device", "/dev/null:/dev/nothing:rw"),
            ("label", "team=a"),
        ],
    );
    let file = create_dir(&env, "files").join("vars.env");
    fs::write(&file, "# greeting\nGREETING=hello there\n").expect("write");
    spec.command.uris = vec![wire::command_info::Uri {
        value: file.to_string_lossy().into_owned(),
        ..Default::default()
    }];
    let termination = env.run(&spec).await;
    assert!(termination.exit.is_success(), "{termination:?}");
    assert_eq!(
        read(spec.sandbox.join("stdout")),
        "hello there\n1024\n64\nweb\n92:d0:c6:0a:29:33\n"
    );
    let format = "{{.HostConfig.ShmSize}} {{.HostConfig.Init}} {{.Config.StopTimeout}} \
                  {{.Config.Healthcheck.Test}} {{index .Config.Labels \"team\"}}";
    assert_eq!(
        inspect(&spec.docker_name(), format),
        "134217728 true 20 [CMD-SHELL true] a"
    );
}

#[tokio::test]
async fn container_with_restart_policy_is_one_task() {
    let mut env = TestEnv::new().await;
    let tries = "echo try >> $MESOS_SANDBOX/tries; exit 3";
    let mut spec = env.spec(ContainerizerKind::Docker, "tries", tries);
    add_parameters(&mut spec, &[("restart", "on-failure:2")]);
    let termination = env.run(&spec).await;
    assert_eq!(termination.message, "Container exited with status 3");
    assert_eq!(read(spec.sandbox.join("tries")), "try\n".repeat(3));

    let mut spec = env.spec(
        ContainerizerKind::Docker,
        "always",
        "echo up; sleep 7701001",
    );
    add_parameters(&mut spec, &[("restart", "always")]);
    env.launch(&spec).await;
    eventually("the task runs", || is_running("7701001")).await;
    let id = &spec.container_id;
    env.containerizer.destroy(id).await.expect("destroy");
    assert!(env.wait_exited().await.killed);
    assert!(!is_running("7701001"), "the container was restarted");
}

/// The engine backs off between restarts, and emits no event when it stops a container during the
/// backoff. The runtime is multi-threaded so that the last event is processed before the kill.
#[tokio::test(flavor = "multi_thread")]
async fn container_in_restart_backoff_can_be_killed() {
    let mut env = TestEnv::new().await;
    let mut spec = env.spec(ContainerizerKind::Docker, "crashes", "exit 3");
    add_parameters(&mut spec, &[("restart", "always")]);
    env.launch(&spec).await;
    let name = spec.docker_name();
    eventually("the container awaits its fifth start", || {
        let state = inspect(&name, "{{.State.Restarting}} {{.RestartCount}}");
        let count = state.strip_prefix("true ").and_then(|it| it.parse().ok());
        count.is_some_and(|it: u32| it >= 4)
    })
    .await;
    let hour = Duration::from_secs(3600);
    let killed = env.containerizer.kill(&spec.container_id, Some(hour));
    killed.await.expect("kill");
    assert!(env.wait_exited().await.killed);
}

#[tokio::test]
async fn unusable_credentials_do_not_prevent_the_pull() {
    let mut env = TestEnv::new().await;
    for (id, config) in [
        ("store", r#"{"credsStore": "tepui-none"}"#),
        (
            "helper",
            r#"{"credHelpers": {"127.0.0.1:1": "tepui-none"}}"#,
        ),
        ("keys", r#"{"detachKeys": "ctrl-e,e"}"#),
        ("broken", "{"),
    ] {
        let mut spec = env.spec(ContainerizerKind::Docker, id, "true");
        docker_info(&mut spec).image = "127.0.0.1:1/app:1".into();
        let file = create_dir(&env, id).join("config.json");
        fs::write(&file, config).expect("write");
        spec.command.uris = vec![wire::command_info::Uri {
            value: file.to_string_lossy().into_owned(),
            output_file: Some(".docker/config.json".into()),
            ..Default::default()
        }];
        env.containerizer.launch(spec).await.expect("launch");
        match env.next_event().await {
            ContainerEvent::LaunchFailed { class, message, .. } => {
                assert_eq!(class, FailureClass::Image);
                // The engine did try to contact the registry.
                assert!(message.contains("refused"), "{message}");
                let mentions_credentials =
                    message.contains("not installed") || message.contains("JSON");
                assert_eq!(mentions_credentials, id != "keys", "{message}");
            }
            other => panic!("{other:?}"),
        }
    }
}

/// Empties the work directory while a task is running, and restarts the containerizer at the same
/// path.
async fn wipe_work_dir_and_restart(env: &mut TestEnv) {
    env.containerizer.detach();
    let work = env.work_dir.path().to_owned();
    for entry in fs::read_dir(&work).expect("read").flatten() {
        fs::remove_dir_all(entry.path())
            .or_else(|_| fs::remove_file(entry.path()))
            .expect("remove");
    }
    env.restart().await;
}

#[tokio::test]
async fn only_own_orphans_are_killed_after_work_dir_removal() {
    let mut env = TestEnv::new().await;
    let mut neighbor = TestEnv::new().await;
    let orphan = env.spec(ContainerizerKind::Docker, "orphan", "sleep 7701002");
    env.launch(&orphan).await;
    let neighbor_task = neighbor.spec(ContainerizerKind::Docker, "kept", "sleep 7701003");
    neighbor.launch(&neighbor_task).await;
    // Named like a container of a Mesos agent on the same host.
    let mesos = format!("mesos-{}.a", std::process::id());
    let run = [
        "run",
        "-d",
        "--name",
        &mesos,
        test_image(),
        "sleep",
        "7701004",
    ];
    assert!(Command::new("docker").args(run).output().is_ok());

    wipe_work_dir_and_restart(&mut env).await;
    env.containerizer.recover(&[]).await.expect("recover");
    let name = orphan.docker_name();
    eventually("the orphan is removed", || {
        inspect(&name, "{{.Id}}").is_empty()
    })
    .await;
    let running = ["7701002", "7701003", "7701004"].map(is_running);
    let _ = Command::new("docker").args(["rm", "-f", &mesos]).output();
    assert_eq!(
        running,
        [false, true, true],
        "running: the orphan, another Tepui agent's task, a Mesos agent's task"
    );
}

/// The task is specified as for the Mesos containerizer: type `MESOS` with a Docker image.
#[tokio::test]
async fn mesos_container_image_runs_with_mesos_semantics() {
    let mut env = TestEnv::new().await;
    let use_mesos_image = |spec: &mut ContainerSpec| {
        spec.user = Some("nobody".into());
        spec.container = Some(wire::ContainerInfo {
            r#type: wire::container_info::Type::Mesos as i32,
            mesos: Some(wire::container_info::MesosInfo {
                image: Some(wire::Image {
                    r#type: wire::image::Type::Docker as i32,
                    docker: Some(wire::image::Docker {
                        name: test_image().into(),
                        ..Default::default()
                    }),
                    ..Default::default()
                }),
            }),
            ..Default::default()
        });
    };
    // The task runs in its sandbox, which it owns, and on the host network.
    let command = "pwd; id -u; echo x > own && stat -c %U /bin/sh; readlink /proc/self/ns/net";
    let mut spec = env.spec(ContainerizerKind::Docker, "line", command);
    use_mesos_image(&mut spec);
    let termination = env.run(&spec).await;
    assert!(termination.exit.is_success(), "{termination:?}");
    let network = fs::read_link("/proc/self/ns/net").expect("network namespace");
    let expected = format!("/mnt/mesos/sandbox\n65534\nroot\n{}\n", network.display());
    assert_eq!(read(spec.sandbox.join("stdout")), expected);
    // The first element of `arguments` is `argv[0]`.
    let mut spec = env.spec(ContainerizerKind::Docker, "program", "/bin/echo");
    use_mesos_image(&mut spec);
    spec.command.shell = Some(false);
    spec.command.arguments = vec!["echo".into(), "hello".into()];
    env.run(&spec).await;
    assert_eq!(read(spec.sandbox.join("stdout")), "hello\n");
}

#[tokio::test]
async fn timed_out_command_leaves_no_processes_and_spares_the_task() {
    let mut env = TestEnv::new().await;
    // PID 1 is `sleep`, which reaps nothing.
    let task = "(setsid sleep 7001 &); sleep 7002 & exec sleep 7003";
    let spec = env.spec(ContainerizerKind::Docker, "hangs", task);
    env.launch(&spec).await;
    let processes = || {
        let name = spec.docker_name();
        let ps = Command::new("docker")
            .args(["exec", &name, "ps", "-o", "args"])
            .output();
        let ps = String::from_utf8(ps.expect("docker exec").stdout).expect("text");
        let mut lines: Vec<String> = ps
            .lines()
            .filter(|it| it.contains("sleep"))
            .map(str::to_owned)
            .collect();
        lines.sort();
        lines
    };
    let own = ["sleep 7001", "sleep 7002", "sleep 7003"];
    eventually("the task is up", || processes() == own).await;
    let time_out = async |script: &str| {
        let command = wire::CommandInfo {
            value: Some(script.into()),
            ..Default::default()
        };
        let limit = Some(Duration::from_millis(700));
        let result = env
            .containerizer
            .exec(&spec.container_id, &command, limit)
            .await;
        let error = result.expect_err(script).to_string();
        assert!(error.contains("timed out"), "{error}");
    };
    // The shell reaps its child. On an overloaded host it may be too slow once in a while.
    for _ in 0..3 {
        time_out("sleep 8000 || exit 1").await;
    }
    let left = processes();
    assert!(left.len() < own.len() + 3, "{left:?}");
    time_out(
        "sleep 8001 & (sleep 8002 &); (setsid sleep 8003 &); (env -i sleep 8004 &); \
         setsid env -i sleep 8005 & while true; do sleep 8006 | sleep 8007; done",
    )
    .await;
    time_out("exec env -i sh -c 'sleep 8008 || exit 1'").await;
    let mut left = processes();
    // Processes that were already orphans stay as zombies, which `ps` shows in brackets.
    left.retain(|it| !it.starts_with('['));
    assert_eq!(left, own);
}

mod dns;
mod isolated_host;
mod networks;
