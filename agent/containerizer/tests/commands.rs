//! Tests of the execution environment of process tasks, with and without a shell.

#![allow(unsafe_code)]

mod sessions;

use crate::common::{TestEnv, eventually, is_running, read};
use std::time::Duration;
use tepui_containerizer::{ContainerEvent, ContainerizerKind, Exit, FailureClass};
use tepui_model::wire;

#[tokio::test]
async fn sets_environment_and_cwd_and_captures_output() {
    let mut env = TestEnv::new().await;
    let mut spec = env.spec(
        ContainerizerKind::Process,
        "env",
        "pwd; echo $FROM_AGENT $MINE $MESOS_SANDBOX; cat; echo oops >&2; umask",
    );
    spec.command.environment = Some(wire::Environment {
        variables: vec![wire::environment::Variable {
            name: "MINE".into(),
            value: Some("a b\nc".into()),
            ..Default::default()
        }],
    });
    env.run(&spec).await;
    let sandbox = spec.sandbox.to_string_lossy();
    assert_eq!(
        read(spec.sandbox.join("stdout")),
        format!("{sandbox}\nyes a b c {sandbox}\n0022\n")
    );
    assert_eq!(read(spec.sandbox.join("stderr")), "oops\n");
}

/// A simple command runs without a shell, and must not be able to tell the difference.
#[tokio::test]
async fn environment_is_the_same_with_and_without_a_shell() {
    let mut env = TestEnv::new().await;
    let mut environments = Vec::new();
    for (id, line, variable) in [
        ("plain", "env", "MINE"),
        ("shell", "env;", "MINE"),
        // A shell overrides some variables, such as `PWD`.
        ("odd", "env", "PWD"),
    ] {
        let mut spec = env.spec(ContainerizerKind::Process, id, line);
        spec.command.environment = Some(wire::Environment {
            variables: vec![wire::environment::Variable {
                name: variable.into(),
                value: Some("/".into()),
                ..Default::default()
            }],
        });
        env.run(&spec).await;
        let output = read(spec.sandbox.join("stdout")).replace(id, "ID");
        let mut lines: Vec<String> = output.lines().map(str::to_owned).collect();
        lines.sort();
        environments.push(lines);
    }
    assert!(
        environments[0].iter().any(|it| it.starts_with("PWD=")),
        "{environments:?}"
    );
    assert_eq!(environments[0], environments[1]);
    assert!(
        !environments[2].contains(&"PWD=/".to_owned()),
        "{environments:?}"
    );
}

/// `setsid` fails in a process group leader, so a program that bypasses the shell must not become
/// one.
#[tokio::test]
async fn program_is_not_a_process_group_leader() {
    let mut env = TestEnv::new().await;
    for (id, line) in [
        ("plain", "cat /proc/self/stat"),
        ("shell", "cat /proc/self/stat;"),
    ] {
        let spec = env.spec(ContainerizerKind::Process, id, line);
        env.run(&spec).await;
        let stat = read(spec.sandbox.join("stdout"));
        let fields: Vec<&str> = stat.split(' ').collect();
        assert_ne!(fields[0], fields[4], "{id}: {stat}");
    }
    // A signal that the task sends to its own process group does not affect the shim.
    let spec = env.spec(ContainerizerKind::Process, "group", "/bin/kill -TERM 0");
    env.containerizer.launch(spec).await.expect("launch");
    assert!(matches!(
        env.next_event().await,
        ContainerEvent::StartedContainer { .. }
    ));
    match env.next_event().await {
        ContainerEvent::Exited { termination, .. } => {
            assert_eq!(
                (termination.exit, termination.killed),
                (Exit::Signal(15), false)
            );
        }
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn script_without_shebang_accepts_many_arguments() {
    let mut env = TestEnv::new().await;
    let script = env.work_dir.path().join("script");
    std::fs::write(&script, "echo $#").expect("write");
    let mode = std::os::unix::fs::PermissionsExt::from_mode(0o755);
    std::fs::set_permissions(&script, mode).expect("chmod");
    let mut spec = env.spec(
        ContainerizerKind::Process,
        "many",
        script.to_str().expect("text"),
    );
    spec.command.shell = Some(false);
    spec.command.arguments = vec!["x".to_owned(); 60_001];
    env.run(&spec).await;
    assert_eq!(read(spec.sandbox.join("stdout")), "60000\n");
}

#[tokio::test]
async fn overlong_program_name_fails_the_launch() {
    let mut env = TestEnv::new().await;
    let mut spec = env.spec(ContainerizerKind::Process, "long", &"x".repeat(100_000));
    spec.command.shell = Some(false);
    let launched = env.containerizer.launch(spec).await;
    launched.expect("launch");
    match env.next_event().await {
        ContainerEvent::LaunchFailed { message, .. } => {
            assert!(
                message.contains("execute xxx") && message.len() < 1000,
                "{message}"
            );
        }
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn missing_program_fails_the_launch() {
    let mut env = TestEnv::new().await;
    let mut spec = env.spec(ContainerizerKind::Process, "none", "/no/such/program");
    spec.command.shell = Some(false);
    env.containerizer
        .launch(spec.clone())
        .await
        .expect("launch");
    match env.next_event().await {
        ContainerEvent::LaunchFailed { class, message, .. } => {
            assert_eq!(class, FailureClass::Runtime);
            assert!(
                message.contains("/no/such/program") && message.contains("No such file"),
                "{message}"
            );
            assert_eq!(read(spec.sandbox.join("stderr")), format!("{message}\n"));
        }
        other => panic!("{other:?}"),
    }
    assert!(env.containerizer.containers().is_empty());
}

#[tokio::test]
async fn task_runs_as_its_user() {
    let mut env = TestEnv::new().await;
    let mut spec = env.spec(
        ContainerizerKind::Process,
        "user",
        "id -u; id -g; touch mine",
    );
    spec.user = Some("nobody".into());
    let termination = env.run(&spec).await;
    let lines = read(spec.sandbox.join("stdout"));
    assert_eq!(lines.lines().next(), Some("65534"), "{termination:?}");
    use std::os::unix::fs::MetadataExt;
    for name in ["stdout", "mine", "."] {
        let owner = std::fs::metadata(spec.sandbox.join(name)).map(|it| it.uid());
        assert_eq!(owner.ok(), Some(65534), "{name}");
    }
    let mut spec = env.spec(ContainerizerKind::Process, "nouser", "true");
    spec.user = Some("no-such-user".into());
    env.containerizer.launch(spec).await.expect("launch");
    let event = env.next_event().await;
    assert!(
        matches!(&event, ContainerEvent::LaunchFailed { class: FailureClass::Invalid, message, .. }
            if message.contains("no-such-user")),
        "{event:?}"
    );
}

#[tokio::test]
async fn exec_runs_in_the_task_namespaces() {
    let mut env = TestEnv::new().await;
    let spec = env.spec(ContainerizerKind::Process, "exec", "sleep 1000");
    let started = env.launch(&spec).await;
    let exec = |command: &str, timeout: u64| {
        let command = wire::CommandInfo {
            value: Some(command.into()),
            ..Default::default()
        };
        let (containerizer, id) = (env.containerizer.clone(), spec.container_id.clone());
        async move {
            let timeout = Some(Duration::from_millis(timeout));
            containerizer.exec(&id, &command, timeout).await
        }
    };
    assert_eq!(exec("exit 4", 20_000).await.expect("exec"), Exit::Code(4));
    // The command sees the task's processes and runs in its sandbox.
    let check = "grep -q -a '[s]leep.1000' /proc/[0-9]*/cmdline && test $(ls -d /proc/[0-9]* | wc -l) -lt 10 && test -f stdout";
    assert_eq!(exec(check, 20_000).await.expect("exec"), Exit::Code(0));
    let error = exec("sleep 100555", 200)
        .await
        .expect_err("exec must time out");
    assert!(error.to_string().contains("timed out"), "{error}");
    eventually("the command is killed", || !is_running("100555")).await;
    assert!(started.pid > 0);
    env.containerizer
        .destroy(&spec.container_id)
        .await
        .expect("destroy");
    env.wait_exited().await;
}

#[tokio::test]
async fn tty_info_allocates_a_terminal() {
    let mut env = TestEnv::new().await;
    let line = "test -t 0 && test -t 1 && stty size; echo to it > /dev/tty; echo and >&2";
    let mut spec = env.spec(ContainerizerKind::Process, "terminal", line);
    spec.user = Some("nobody".into());
    spec.container = Some(wire::ContainerInfo {
        r#type: wire::container_info::Type::Mesos as i32,
        tty_info: Some(wire::TtyInfo {
            window_size: Some(wire::tty_info::WindowSize {
                rows: 24,
                columns: 99,
            }),
        }),
        ..Default::default()
    });
    let termination = env.run(&spec).await;
    assert_eq!(
        read(spec.sandbox.join("stdout")),
        "24 99\nto it\nand\n",
        "{termination:?}"
    );
}
