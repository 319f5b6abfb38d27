//! Docker tasks as frameworks send them: volumes, users, parameters, credentials.

mod common;

use std::{fs, os::unix::fs::MetadataExt, path::PathBuf, process::Command, time::Duration};
use tepui_containerizer::{ContainerEvent, ContainerSpec, FailureClass, Kind, RecoveredState};
use tepui_model::wire;
use common::{World, eventually, image, is_running, read};

fn docker(spec: &mut ContainerSpec) -> &mut wire::container_info::DockerInfo {
    let container = spec.container.as_mut();
    container
        .and_then(|it| it.docker.as_mut())
        .expect("a Docker spec")
}

fn parameters(spec: &mut ContainerSpec, all: &[(&str, &str)]) {
    let all = all.iter().map(|(key, value)| wire::Parameter {
        key: (*key).into(),
        value: (*value).into(),
    });
    docker(spec).parameters.extend(all);
}

#[allow(deprecated)]
fn volume(spec: &mut ContainerSpec, host_path: &str, container_path: &str) {
    let volumes = &mut spec.container.as_mut().expect("a container").volumes;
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

fn folder(world: &World, name: &str) -> PathBuf {
    let path = world.work.path().join(name);
    fs::create_dir_all(&path).expect("create");
    path
}

#[tokio::test]
async fn what_a_database_writes_is_on_its_volume() {
    let mut world = World::new().await;
    // A volume's id may have a colon, and so may a role.
    let rows = folder(&world, "volumes/roles/db/rows:1");
    let mut run = 0;
    for (host_path, below) in [("data", ""), ("./data/", ""), ("data/db", "db"), (".", "")] {
        for times in 1..=2 {
            run += 1;
            let at = if host_path == "." {
                "/srv/data"
            } else {
                "/srv"
            };
            let command = format!("echo row >> {at}/rows; cat {at}/rows");
            let mut spec = world.spec(Kind::Docker, &format!("db{run}"), &command);
            spec.volumes = vec![(rows.clone(), "data".into(), false)];
            volume(&mut spec, host_path, "/srv");
            assert!(world.run(&spec).await.exit.is_success(), "{host_path}");
            let wanted = "row\n".repeat(times);
            assert_eq!(read(spec.sandbox.join("stdout")), wanted, "{host_path}");
            assert_eq!(read(rows.join(below).join("rows")), wanted, "{host_path}");
        }
        fs::remove_file(rows.join(below).join("rows")).expect("written");
    }
}

#[tokio::test]
async fn what_is_fetched_into_a_volume_is_there_for_processes_and_containers() {
    let mut world = World::new().await;
    let file = folder(&world, "files").join("my.cnf");
    fs::write(&file, "fetched\n").expect("write");
    for (kind, namespaces) in [
        (Kind::Docker, true),
        (Kind::Process, true),
        (Kind::Process, false),
    ] {
        let data = folder(&world, &format!("volumes/{kind:?}{namespaces}"));
        if let Some(process) = &mut world.config.process {
            process.namespaces = namespaces;
        }
        world.restart().await;
        let id = format!("fetch{kind:?}{namespaces}").to_lowercase();
        let mut spec = world.spec(kind, &id, "cat data/conf/my.cnf; echo 1 > data/row");
        if kind == Kind::Docker {
            parameters(&mut spec, &[("workdir", "/mnt/mesos/sandbox")]);
        }
        spec.volumes = vec![(data.clone(), "./data".into(), false)];
        spec.command.uris = vec![wire::command_info::Uri {
            value: file.to_string_lossy().into_owned(),
            output_file: Some("data/conf/my.cnf".into()),
            ..Default::default()
        }];
        let end = world.run(&spec).await;
        assert!(end.exit.is_success(), "{id}: {end:?}");
        assert_eq!(read(spec.sandbox.join("stdout")), "fetched\n", "{id}");
        assert_eq!(read(data.join("conf/my.cnf")), "fetched\n", "{id}");
        assert_eq!(read(data.join("row")), "1\n", "{id}");
    }
}

#[tokio::test]
async fn a_process_reaches_its_volume_through_a_second_one() {
    let mut world = World::new().await;
    let rows = folder(&world, "rows");
    let mut spec = world.spec(Kind::Process, "second", "echo row > other/rows");
    spec.container = Some(wire::ContainerInfo {
        r#type: wire::container_info::Type::Mesos as i32,
        ..Default::default()
    });
    spec.volumes = vec![(rows.clone(), "data".into(), false)];
    volume(&mut spec, "data/db", "other");
    let end = world.run(&spec).await;
    assert!(end.exit.is_success(), "{end:?}");
    assert_eq!(read(rows.join("db/rows")), "row\n");
}

#[tokio::test]
async fn colons_and_missing_folders_are_no_matter() {
    let mut world = World::new().await;
    let mut spec = world.spec(Kind::Docker, "colon", "cat /etc/app.conf; touch /new/file");
    spec.sandbox = world.work.path().join("ct:140:0:report:/runs/1");
    let file = folder(&world, "files").join("plain:txt");
    fs::write(&file, "hello\n").expect("write");
    spec.command.uris = vec![wire::command_info::Uri {
        value: file.to_string_lossy().into_owned(),
        ..Default::default()
    }];
    volume(&mut spec, "plain:txt", "/etc/app.conf");
    let missing = world.work.path().join("not:there/yet");
    volume(&mut spec, &missing.to_string_lossy(), "/new");
    let end = world.run(&spec).await;
    assert!(end.exit.is_success(), "{end:?}");
    assert_eq!(read(spec.sandbox.join("stdout")), "hello\n");
    assert!(missing.join("file").exists());
}

#[tokio::test]
async fn the_image_says_who_runs() {
    let name = format!("tepui-test:user-{}", std::process::id());
    let build = format!(
        "id=$(docker create {}) && docker commit --change 'USER daemon' $id {name} && docker rm $id",
        image()
    );
    let built = Command::new("sh").args(["-c", &build]).output();
    assert!(built.is_ok_and(|it| it.status.success()));
    let mut world = World::new().await;
    let mut printed = Vec::new();
    for (id, user, image, parameter) in [
        ("plain", "www-data", image(), None),
        ("daemon", "root", name.as_str(), None),
        ("chosen", "root", name.as_str(), Some("root")),
        ("unknown", "no-such-user", image(), None),
    ] {
        let mut spec = world.spec(Kind::Docker, id, "id -un");
        spec.command.user = Some(user.into());
        docker(&mut spec).image = image.into();
        if let Some(user) = parameter {
            parameters(&mut spec, &[("user", user)]);
        }
        assert!(world.run(&spec).await.exit.is_success(), "{id}");
        printed.push(read(spec.sandbox.join("stdout")));
        let owner = fs::metadata(&spec.sandbox).expect("stat").uid();
        assert_ne!(owner, 65_534, "{id}: `nobody` has tasks of his own");
    }
    assert_eq!(printed, ["root\n", "daemon\n", "root\n", "root\n"]);
    drop(world);
    let _ = Command::new("docker").args(["rmi", "-f", &name]).output();
}

#[tokio::test]
async fn output_comes_without_a_log_of_the_engine() {
    let mut world = World::new().await;
    let count = "i=0; while [ $i -lt 2000 ]; do i=$((i+1)); echo $i; done; echo err >&2";
    let mut spec = world.spec(Kind::Docker, "none", count);
    parameters(&mut spec, &[("log-driver", "none")]);
    assert!(world.run(&spec).await.exit.is_success());
    let wanted: String = (1..=2000).map(|it| format!("{it}\n")).collect();
    assert_eq!(read(spec.sandbox.join("stdout")), wanted);
    assert_eq!(read(spec.sandbox.join("stderr")), "err\n");
    let kind = inspect(&spec.docker_name(), "{{.HostConfig.LogConfig.Type}}");
    assert_eq!(kind, "none");

    // The next agent listens again, and appends.
    let waits = "echo one; while [ ! -e $MESOS_SANDBOX/go ]; do sleep 0.02; done; echo two";
    let mut spec = world.spec(Kind::Docker, "again", waits);
    parameters(&mut spec, &[("log-driver", "none"), ("attach", "stdout")]);
    world.launch(&spec).await;
    let stdout = spec.sandbox.join("stdout");
    eventually("the first line", || read(&stdout) == "one\n").await;
    world.restart().await;
    let ids = [spec.container_id.clone()];
    let found = world.containerizer.recover(&ids).await.expect("recover");
    assert!(matches!(found[0].state, RecoveredState::Running(_)));
    // Whether it listens already cannot be seen from here, so it is asked for until it does.
    let name = spec.docker_name();
    eventually("it listens", || {
        let say = ["exec", &name, "sh", "-c", "echo more > /proc/1/fd/1"];
        let _ = Command::new("docker").args(say).output();
        read(&stdout).contains("more")
    })
    .await;
    fs::write(spec.sandbox.join("go"), "").expect("write");
    assert!(world.exited().await.exit.is_success());
    assert!(read(&stdout).starts_with("one\n") && read(&stdout).ends_with("two\n"));
}

#[tokio::test]
async fn parameters_reach_the_engine() {
    let mut world = World::new().await;
    let mut spec = world.spec(
        Kind::Docker,
        "many",
        "echo $GREETING; ulimit -n; df -m /run | tail -1 | awk '{print $2}'; hostname; \
         cat /sys/class/net/eth0/address",
    );
    docker(&mut spec).network = Some(wire::container_info::docker_info::Network::Bridge as i32);
    parameters(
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
    let file = folder(&world, "files").join("vars.env");
    fs::write(&file, "# greeting\nGREETING=hello there\n").expect("write");
    spec.command.uris = vec![wire::command_info::Uri {
        value: file.to_string_lossy().into_owned(),
        ..Default::default()
    }];
    let end = world.run(&spec).await;
    assert!(end.exit.is_success(), "{end:?}");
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
async fn a_restarted_container_is_one_task() {
    let mut world = World::new().await;
    let tries = "echo try >> $MESOS_SANDBOX/tries; exit 3";
    let mut spec = world.spec(Kind::Docker, "tries", tries);
    parameters(&mut spec, &[("restart", "on-failure:2")]);
    let end = world.run(&spec).await;
    assert_eq!(end.message, "Container exited with status 3");
    assert_eq!(read(spec.sandbox.join("tries")), "try\n".repeat(3));

    let mut spec = world.spec(Kind::Docker, "always", "echo up; sleep 7701001");
    parameters(&mut spec, &[("restart", "always")]);
    world.launch(&spec).await;
    eventually("it runs", || is_running("7701001")).await;
    let id = &spec.container_id;
    world.containerizer.destroy(id).await.expect("destroy");
    assert!(world.exited().await.killed);
    assert!(!is_running("7701001"), "it was started again");
}

/// The engine waits longer and longer, and ends such a container without an event. With threads,
/// so that the last event has been seen when the order comes.
#[tokio::test(flavor = "multi_thread")]
async fn a_container_that_waits_for_its_restart_can_be_killed() {
    let mut world = World::new().await;
    let mut spec = world.spec(Kind::Docker, "crashes", "exit 3");
    parameters(&mut spec, &[("restart", "always")]);
    world.launch(&spec).await;
    let name = spec.docker_name();
    eventually("it waits for its fifth start", || {
        inspect(&name, "{{.State.Restarting}} {{.RestartCount}}") == "true 4"
    })
    .await;
    let hour = Duration::from_secs(3600);
    let killed = world.containerizer.kill(&spec.container_id, Some(hour));
    killed.await.expect("kill");
    assert!(world.exited().await.killed);
}

#[tokio::test]
async fn credentials_stop_no_pull() {
    let mut world = World::new().await;
    for (id, config) in [
        ("store", r#"{"credsStore": "tepui-none"}"#),
        (
            "helper",
            r#"{"credHelpers": {"127.0.0.1:1": "tepui-none"}}"#,
        ),
        ("keys", r#"{"detachKeys": "ctrl-e,e"}"#),
        ("broken", "{"),
    ] {
        let mut spec = world.spec(Kind::Docker, id, "true");
        docker(&mut spec).image = "127.0.0.1:1/app:1".into();
        let file = folder(&world, id).join("config.json");
        fs::write(&file, config).expect("write");
        spec.command.uris = vec![wire::command_info::Uri {
            value: file.to_string_lossy().into_owned(),
            output_file: Some(".docker/config.json".into()),
            ..Default::default()
        }];
        world.containerizer.launch(spec).await.expect("launch");
        match world.next().await {
            ContainerEvent::LaunchFailed { class, message, .. } => {
                assert_eq!(class, FailureClass::Image);
                // The engine has asked the registry.
                assert!(message.contains("refused"), "{message}");
                let told = message.contains("not installed") || message.contains("JSON");
                assert_eq!(told, id != "keys", "{message}");
            }
            other => panic!("{other:?}"),
        }
    }
}

/// Takes the work directory away under a running task, and begins anew at the same place.
async fn begin_anew(world: &mut World) {
    world.containerizer.detach();
    let work = world.work.path().to_owned();
    for entry in fs::read_dir(&work).expect("read").flatten() {
        fs::remove_dir_all(entry.path())
            .or_else(|_| fs::remove_file(entry.path()))
            .expect("remove");
    }
    world.restart().await;
}

#[tokio::test]
async fn orphans_of_a_removed_work_directory_are_ended_and_neighbours_are_not() {
    let mut world = World::new().await;
    let mut neighbour = World::new().await;
    let orphan = world.spec(Kind::Docker, "orphan", "sleep 7701002");
    world.launch(&orphan).await;
    let kept = neighbour.spec(Kind::Docker, "kept", "sleep 7701003");
    neighbour.launch(&kept).await;
    // As a Mesos agent beside us would name it.
    let mesos = format!("mesos-{}.a", std::process::id());
    let run = ["run", "-d", "--name", &mesos, image(), "sleep", "7701004"];
    assert!(Command::new("docker").args(run).output().is_ok());

    begin_anew(&mut world).await;
    world.containerizer.recover(&[]).await.expect("recover");
    let name = orphan.docker_name();
    eventually("the orphan is removed", || {
        inspect(&name, "{{.Id}}").is_empty()
    })
    .await;
    let left = ["7701002", "7701003", "7701004"].map(is_running);
    let _ = Command::new("docker").args(["rm", "-f", &mesos]).output();
    assert_eq!(
        left,
        [false, true, true],
        "the orphan's, a neighbour's, a stranger's"
    );
}

/// As frameworks ask Mesos' own containerizer for it.
#[tokio::test]
async fn an_image_runs_as_mesos_would_run_it() {
    let mut world = World::new().await;
    let of_mesos = |spec: &mut ContainerSpec| {
        spec.user = Some("nobody".into());
        spec.container = Some(wire::ContainerInfo {
            r#type: wire::container_info::Type::Mesos as i32,
            mesos: Some(wire::container_info::MesosInfo {
                image: Some(wire::Image {
                    r#type: wire::image::Type::Docker as i32,
                    docker: Some(wire::image::Docker {
                        name: image().into(),
                        ..Default::default()
                    }),
                    ..Default::default()
                }),
            }),
            ..Default::default()
        });
    };
    // In its sandbox, which is its own, and on the machine's network.
    let line = "pwd; id -u; echo x > own && stat -c %U /bin/sh; ls /sys/class/net | wc -l";
    let mut spec = world.spec(Kind::Docker, "line", line);
    of_mesos(&mut spec);
    let end = world.run(&spec).await;
    assert!(end.exit.is_success(), "{end:?}");
    let networks = fs::read_dir("/sys/class/net").expect("networks").count();
    let expected = format!("/mnt/mesos/sandbox\n65534\nroot\n{networks}\n");
    assert_eq!(read(spec.sandbox.join("stdout")), expected);
    // The first argument of a program is its name.
    let mut spec = world.spec(Kind::Docker, "program", "/bin/echo");
    of_mesos(&mut spec);
    spec.command.shell = Some(false);
    spec.command.arguments = vec!["echo".into(), "hello".into()];
    world.run(&spec).await;
    assert_eq!(read(spec.sandbox.join("stdout")), "hello\n");
}
