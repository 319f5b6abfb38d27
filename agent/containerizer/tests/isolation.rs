//! Tests capabilities, seccomp profiles and IPC namespaces with real processes, and the cleanup
//! after a killed shim.

use crate::common::{self, TestEnv, eventually, is_running, read};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;
use std::{os::unix::fs::PermissionsExt, path::Path};
use tepui_containerizer::{
    CapabilitySet, ContainerEvent, ContainerSpec, ContainerizerKind, IsolationConfig,
    SessionOutput, SessionRequest,
};
use tepui_model::wire::{
    self, LinuxInfo,
    capability_info::Capability::{self, Chown, NetRaw, SysAdmin},
    linux_info::IpcMode,
};

/// Prints the effective and the bounding set, without leading zeros.
const CAPABILITIES: &str = r"echo $(sed -nE 's/^Cap(Eff|Bnd):\s0*(.+)/\2/p' /proc/self/status)";

fn set(capabilities: &[Capability]) -> Option<wire::CapabilityInfo> {
    let capabilities = capabilities.iter().map(|it| *it as i32).collect();
    Some(wire::CapabilityInfo { capabilities })
}

fn flag(capabilities: &[Capability]) -> Option<CapabilitySet> {
    CapabilitySet::from_wire(&set(capabilities)?).ok()
}

fn effective(capabilities: &[Capability]) -> LinuxInfo {
    LinuxInfo {
        effective_capabilities: set(capabilities),
        ..LinuxInfo::default()
    }
}

fn ipc(mode: IpcMode, shm_size: Option<u32>) -> LinuxInfo {
    LinuxInfo {
        ipc_mode: Some(mode as i32),
        shm_size,
        ..LinuxInfo::default()
    }
}

fn profile(name: &str) -> Option<wire::SeccompInfo> {
    Some(wire::SeccompInfo {
        profile_name: Some(name.into()),
        unconfined: None,
    })
}

/// Returns a directory with `deny.json`, in which `mkdir` fails with "Too many links".
fn profiles() -> tempfile::TempDir {
    let dir = tempfile::tempdir().expect("create temp dir");
    let rule = json!({
        "names": ["mkdir", "mkdirat"],
        "action": "SCMP_ACT_ERRNO",
        "errnoRet": libc::EMLINK,
        "excludes": { "caps": ["CAP_SYS_ADMIN"] },
    });
    let profile = json!({ "defaultAction": "SCMP_ACT_ALLOW", "syscalls": [rule] });
    let path = dir.path().join("deny.json");
    std::fs::write(&path, profile.to_string()).expect("write");
    for path in [dir.path(), &path] {
        std::fs::set_permissions(path, PermissionsExt::from_mode(0o755)).expect("chmod");
    }
    dir
}

async fn start(isolation: IsolationConfig) -> TestEnv {
    TestEnv::with_config(|it| it.isolation = isolation).await
}

fn task(env: &TestEnv, user: &str, info: LinuxInfo, line: &str) -> ContainerSpec {
    let id = uuid::Uuid::new_v4().to_string();
    ContainerSpec {
        user: Some(user.into()),
        container: Some(wire::ContainerInfo {
            r#type: wire::container_info::Type::Mesos as i32,
            linux_info: Some(info),
            ..Default::default()
        }),
        ..env.spec(ContainerizerKind::Process, &id, line)
    }
}

/// Runs a task, and returns its output or the reason why it did not start.
async fn output(env: &mut TestEnv, spec: ContainerSpec) -> String {
    env.containerizer
        .launch(spec.clone())
        .await
        .expect("launch");
    if let ContainerEvent::LaunchFailed { message, .. } = env.next_event().await {
        return format!("failed: {message}");
    }
    env.wait_exited().await;
    env.containerizer
        .remove(&spec.container_id)
        .await
        .expect("remove");
    read(spec.sandbox.join("stdout")) + &read(spec.sandbox.join("stderr"))
}

async fn run(env: &mut TestEnv, user: &str, info: LinuxInfo, line: &str) -> String {
    let spec = task(env, user, info, line);
    output(env, spec).await
}

async fn run_in(env: &mut TestEnv, parent: &ContainerSpec, info: LinuxInfo, line: &str) -> String {
    let mut spec = task(env, "root", info, line);
    spec.container_id = format!("{}.{}", parent.container_id, spec.container_id);
    spec.parent = Some(parent.container_id.clone());
    output(env, spec).await
}

fn shell(line: &str) -> wire::CommandInfo {
    wire::CommandInfo {
        value: Some(line.into()),
        ..Default::default()
    }
}

async fn session_output(env: &TestEnv, spec: &ContainerSpec, command: wire::CommandInfo) -> String {
    let request = SessionRequest { command, tty: None };
    let session = env.containerizer.exec_session(&spec.container_id, request);
    let (mut session, mut text) = (session.await.expect("session"), String::new());
    while let Some(SessionOutput::Stdout(data) | SessionOutput::Stderr(data)) =
        session.output.recv().await
    {
        text += &String::from_utf8_lossy(&data);
    }
    text
}

#[track_caller]
fn assert_contains(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in {text:?}");
}

#[tokio::test]
async fn capabilities_follow_the_task_within_the_agents_limit() {
    let mut env = start(IsolationConfig {
        effective_capabilities: flag(&[Chown]),
        bounding_capabilities: flag(&[Chown, NetRaw]),
        ..IsolationConfig::default()
    })
    .await;
    for (user, info, expected) in [
        ("nobody", LinuxInfo::default(), "1 2001\n"),
        ("nobody", effective(&[NetRaw]), "2000 2001\n"),
        ("nobody", effective(&[]), "0 2001\n"),
        ("root", LinuxInfo::default(), "2001 2001\n"),
    ] {
        assert_eq!(run(&mut env, user, info, CAPABILITIES).await, expected);
    }
    let text = run(&mut env, "root", effective(&[SysAdmin]), "true").await;
    assert_contains(&text, "SYS_ADMIN must also be in the agent's --bounding_");
}

/// Turns a process task into a container of type `MESOS` with an image.
fn with_image(mut spec: ContainerSpec) -> ContainerSpec {
    let docker = wire::image::Docker {
        name: common::test_image().into(),
        ..Default::default()
    };
    let container = spec.container.as_mut().expect("set");
    container.mesos.get_or_insert_default().image = Some(wire::Image {
        r#type: wire::image::Type::Docker as i32,
        docker: Some(docker),
        ..Default::default()
    });
    spec.kind = ContainerizerKind::Docker;
    spec
}

#[tokio::test]
async fn no_new_privs_applies_to_mesos_containers_and_their_sessions() {
    let mut env = start(IsolationConfig {
        no_new_privs: true,
        ..IsolationConfig::default()
    })
    .await;
    let line = "grep NoNewPrivs /proc/self/status";
    let process = || task(&env, "nobody", LinuxInfo::default(), line);
    let docker = env.spec(ContainerizerKind::Docker, "docker", line);
    for (spec, expected) in [(process(), 1), (with_image(process()), 1), (docker, 0)] {
        let text = output(&mut env, spec).await;
        assert_eq!(text, format!("NoNewPrivs:\t{expected}\n"));
    }
    let spec = task(&env, "root", LinuxInfo::default(), "sleep 1000");
    env.launch(&spec).await;
    let text = session_output(&env, &spec, shell(line)).await;
    assert_eq!(text, "NoNewPrivs:\t1\n");
}

#[tokio::test]
async fn external_volume_changes_its_owner_only_with_the_flag() {
    for (chown, has_image, owner) in [(false, false, 0), (true, false, 65534), (true, true, 65534)]
    {
        let plugins = tempfile::tempdir().expect("create temp dir");
        let mut env = TestEnv::with_config(|it| {
            it.volume_plugin_dirs = vec![plugins.path().into()];
            it.chown_external_volumes = chown;
        })
        .await;
        let mount_point = env.work_dir.path().join("external");
        std::fs::create_dir_all(mount_point.join("old")).expect("mkdir");
        std::fs::set_permissions(&mount_point, PermissionsExt::from_mode(0o755)).expect("chmod");
        let reply = json!({ "Mountpoint": mount_point }).to_string();
        let plugin = axum::Router::new().fallback(move || std::future::ready(reply.clone()));
        let socket = tokio::net::UnixListener::bind(plugins.path().join("mock.sock"));
        tokio::spawn(axum::serve(socket.expect("bind"), plugin).into_future());

        let line = "stat -c %u data data/old";
        let mut spec = task(&env, "nobody", LinuxInfo::default(), line);
        let source = wire::volume::source::DockerVolume {
            driver: Some("mock".into()),
            name: "v".into(),
            driver_options: None,
        };
        spec.container.as_mut().expect("set").volumes = vec![wire::Volume {
            mode: wire::volume::Mode::Rw as i32,
            container_path: "data".into(),
            source: Some(wire::volume::Source {
                r#type: Some(wire::volume::source::Type::DockerVolume as i32),
                docker_volume: Some(source),
                ..Default::default()
            }),
            ..Default::default()
        }];
        let spec = if has_image { with_image(spec) } else { spec };
        assert_eq!(output(&mut env, spec).await, format!("{owner}\n0\n"));
    }
}

#[tokio::test]
async fn without_flags_a_task_can_only_lose_capabilities() {
    let mut env = TestEnv::new().await;
    let text = run(&mut env, "root", effective(&[Chown]), CAPABILITIES).await;
    assert_eq!(text, "1 1\n");
    let text = run(&mut env, "nobody", effective(&[Chown]), "true").await;
    assert_contains(&text, "for a task that does not run as root");
}

#[tokio::test]
async fn seccomp_profile_denies_calls_and_grants_nothing() {
    let dir = profiles();
    let mut env = start(IsolationConfig {
        seccomp_config_dir: Some(dir.path().into()),
        seccomp_profile_name: Some("deny.json".into()),
        ..IsolationConfig::default()
    })
    .await;
    let line = "grep -E '^(CapPrm|NoNewPrivs)' /proc/self/status; mkdir d && echo created";
    let text = run(&mut env, "nobody", LinuxInfo::default(), line).await;
    assert_contains(&text, "CapPrm:\t0000000000000000\nNoNewPrivs:\t0\n");
    assert_contains(&text, "Too many links");
    let text = run(&mut env, "root", effective(&[Chown]), line).await;
    assert_contains(&text, "CapPrm:\t0000000000000001\n");
    assert_contains(&text, "Too many links");
    // The rule excludes processes with `SYS_ADMIN`.
    let text = run(&mut env, "root", LinuxInfo::default(), line).await;
    assert_contains(&text, "created");
    let mut info = LinuxInfo {
        seccomp: profile("missing.json"),
        ..LinuxInfo::default()
    };
    let text = run(&mut env, "nobody", info.clone(), line).await;
    assert_contains(&text, "failed: cannot use the seccomp profile");
    info.seccomp = Some(wire::SeccompInfo {
        profile_name: None,
        unconfined: Some(true),
    });
    assert_contains(&run(&mut env, "nobody", info, line).await, "created");
}

/// Also after a restart of the agent, and although the profile has changed.
#[tokio::test]
async fn sessions_checks_and_nested_containers_share_the_restrictions() {
    let dir = profiles();
    let mut env = start(IsolationConfig {
        seccomp_config_dir: Some(dir.path().into()),
        ..IsolationConfig::default()
    })
    .await;
    let info = LinuxInfo {
        effective_capabilities: set(&[Chown]),
        seccomp: profile("deny.json"),
        ..ipc(IpcMode::Private, Some(3))
    };
    let spec = task(&env, "root", info, "exec sleep 1000");
    let pid = env.launch(&spec).await.pid;
    let namespace = std::fs::read_link(format!("/proc/{pid}/ns/ipc")).expect("readlink");
    let line = format!(
        "({CAPABILITIES}; readlink /proc/self/ns/ipc; df --output=size /dev/shm | tail -1 | xargs; \
         mkdir d 2>&1 | grep -o 'Too many links')"
    );
    let expected = format!("1 1\n{}\n3072\nToo many links\n", namespace.display());
    let text = run_in(&mut env, &spec, LinuxInfo::default(), &line).await;
    assert_eq!(text, expected);
    let text = run_in(&mut env, &spec, effective(&[NetRaw]), "true").await;
    assert_contains(&text, "the capabilities of the parent container");

    drop(dir);
    env.restart().await;
    let ids = [spec.container_id.clone()];
    env.containerizer.recover(&ids).await.expect("recover");
    assert_eq!(session_output(&env, &spec, shell(&line)).await, expected);
    let check = shell(&format!("{line} > checked"));
    env.containerizer
        .exec(&ids[0], &check, None)
        .await
        .expect("exec");
    assert_eq!(read(spec.sandbox.join("checked")), expected);
    env.containerizer.remove(&ids[0]).await.expect("remove");
}

#[tokio::test]
async fn a_session_of_another_user_does_not_get_the_tasks_capabilities() {
    let mut env = start(IsolationConfig {
        effective_capabilities: flag(&[Chown]),
        ..IsolationConfig::default()
    })
    .await;
    let spec = task(&env, "nobody", LinuxInfo::default(), "exec sleep 1000");
    env.launch(&spec).await;
    for (user, expected) in [("nobody", "1 1\n"), ("root", "1 1\n"), ("daemon", "0 1\n")] {
        let mut command = shell(CAPABILITIES);
        command.user = Some(user.into());
        let text = session_output(&env, &spec, command).await;
        assert_eq!(text, expected);
    }
}

#[tokio::test]
async fn tasks_of_a_group_share_its_ipc_objects() {
    let mut env = start(IsolationConfig {
        default_shm_size: Some(2 << 20),
        ..IsolationConfig::default()
    })
    .await;
    let mut group = task(&env, "root", ipc(IpcMode::Private, None), "");
    group.kind = ContainerizerKind::Group;
    env.launch(&group).await;
    let name = &group.container_id;
    let create = format!("ipcmk -M 100904 && touch /dev/shm/{name}");
    run_in(&mut env, &group, LinuxInfo::default(), &create).await;
    let list = format!(
        "echo $(ipcs -m | grep -c 100904) $(ls /dev/shm | grep -c {name}) \
         $(df --output=size /dev/shm | tail -1)"
    );
    let shared = ipc(IpcMode::ShareParent, None);
    assert_eq!(
        run_in(&mut env, &group, shared.clone(), &list).await,
        "1 1 2048\n"
    );
    let private = ipc(IpcMode::Private, Some(1));
    assert_eq!(run_in(&mut env, &group, private, &list).await, "0 0 1024\n");
    assert!(
        run(&mut env, "root", shared, &list)
            .await
            .starts_with("0 0 ")
    );
    env.containerizer.remove(name).await.expect("remove");
    let pins = std::fs::read_dir(env.config.runtime_dir.join(".ipc"));
    assert_eq!(pins.expect("list").count(), 0);
}

#[tokio::test]
async fn the_agent_can_forbid_sharing_its_namespaces() {
    let mut env = start(IsolationConfig {
        disallow_agent_ipc_namespace: true,
        disallow_agent_pid_namespace: true,
        ..IsolationConfig::default()
    })
    .await;
    let own = std::fs::read_link("/proc/self/ns/ipc").expect("readlink");
    let text = run(
        &mut env,
        "nobody",
        LinuxInfo::default(),
        "readlink /proc/self/ns/ipc",
    )
    .await;
    assert!(
        text.starts_with("ipc:") && Path::new(text.trim()) != own,
        "{text}"
    );
    let text = run(&mut env, "root", ipc(IpcMode::ShareParent, None), "true").await;
    assert_contains(&text, "--disallow_sharing_agent_ipc_namespace");
    let shares_pids = LinuxInfo {
        share_pid_namespace: Some(true),
        ..LinuxInfo::default()
    };
    let text = run(&mut env, "root", shares_pids, "true").await;
    assert_contains(&text, "--disallow_sharing_agent_pid_namespace");
}

#[tokio::test]
async fn the_agents_defaults_apply_to_mesos_containers_with_an_image() {
    let dir = profiles();
    let mut env = start(IsolationConfig {
        bounding_capabilities: flag(&[Chown, Capability::SysModule]),
        seccomp_config_dir: Some(dir.path().into()),
        seccomp_profile_name: Some("deny.json".into()),
        ..IsolationConfig::default()
    })
    .await;
    let line = "grep CapBnd /proc/self/status; mkdir d && echo created";
    let mut spec = task(&env, "root", LinuxInfo::default(), line);
    spec.kind = ContainerizerKind::Docker;
    let image = wire::Image {
        r#type: wire::image::Type::Docker as i32,
        docker: Some(wire::image::Docker {
            name: common::test_image().into(),
            ..Default::default()
        }),
        ..Default::default()
    };
    let container = spec.container.get_or_insert_default();
    container.mesos.get_or_insert_default().image = Some(image);
    let text = output(&mut env, spec).await;
    assert_contains(&text, "CapBnd:\t0000000000000001\n");
    assert_contains(&text, "Too many links");
    let spec = env.spec(ContainerizerKind::Docker, "plain", line);
    assert_contains(&output(&mut env, spec).await, "created");
}

/// Starts a containerizer with the means of an agent that is not root.
async fn without_namespaces_and_cgroups() -> TestEnv {
    TestEnv::with_config(|it| {
        let process = it.process.as_mut().expect("set");
        (process.cgroups_hierarchy, process.namespaces) = (None, false);
    })
    .await
}

/// Starts a task that daemonizes `sleep marker` under `wrapper`. Returns the pid of its shim.
async fn start_daemon(env: &mut TestEnv, wrapper: &str, marker: &str) -> i32 {
    let line = format!("(setsid {wrapper} sleep {marker} &); exec sleep 1000");
    let spec = env.spec(ContainerizerKind::Process, marker, &line);
    let task = env.launch(&spec).await.pid;
    eventually("the daemon runs", || is_running(marker)).await;
    parent_of(task as i32)
}

fn parent_of(pid: i32) -> i32 {
    let stat = procfs::process::Process::new(pid).and_then(|it| it.stat());
    stat.expect("read process stat").ppid
}

fn kill(pid: i32) {
    kill_process(Pid::from_raw(pid).expect("a pid"), Signal::KILL).expect("kill");
}

#[tokio::test]
async fn daemons_die_with_their_shim_even_without_an_agent() {
    let mut env = without_namespaces_and_cgroups().await;
    let first = start_daemon(&mut env, "env -i", "100901").await;
    let second = start_daemon(&mut env, "env -i", "100902").await;
    let fork_server = parent_of(first);
    kill(first);
    eventually("the first daemon is dead", || !is_running("100901")).await;
    eventually("the other task still runs", || is_running("100902")).await;
    // The new containerizer knows no task.
    env.restart().await;
    kill(second);
    eventually("the second daemon is dead", || !is_running("100902")).await;
    let has_exited = || read(format!("/proc/{fork_server}/cmdline")).is_empty();
    eventually("the fork server exits", has_exited).await;
}

#[tokio::test]
async fn daemons_die_if_the_fork_server_is_killed_too() {
    let mut env = without_namespaces_and_cgroups().await;
    let shim = start_daemon(&mut env, "", "100903").await;
    kill(parent_of(shim));
    kill(shim);
    eventually("the daemon is dead", || !is_running("100903")).await;
}
