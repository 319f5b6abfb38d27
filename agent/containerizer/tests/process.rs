//! Tests of process tasks under real shims.

#![allow(unsafe_code)]

use crate::common::{self, TestEnv, cgroup2_mount, cpu_seconds, eventually, is_running, read};
use std::{path::Path, time::Duration};
use tepui_containerizer::{
    ContainerEvent, ContainerSpec, ContainerizerKind, Exit, FailureClass, Limitation, LogLimits,
    RecoveredState, ResourceLimit,
};
use tepui_model::wire;

/// Lists the runtime directory, without the agent's own record that its host has an engine.
fn container_files(runtime_dir: &Path) -> impl Iterator<Item = std::fs::DirEntry> {
    let entries = std::fs::read_dir(runtime_dir).expect("read").flatten();
    entries.filter(|entry| entry.file_name() != ".engine")
}

#[tokio::test]
async fn reports_exit_status_and_message() {
    let mut env = TestEnv::new().await;
    for (id, command, exit, message) in [
        (
            "ok",
            "exit 0",
            Exit::Code(0),
            "Command exited with status 0",
        ),
        (
            "three",
            "exit 3",
            Exit::Code(3),
            "Command exited with status 3",
        ),
        (
            "killed",
            "kill -9 $$",
            Exit::Signal(9),
            "Command terminated with signal Killed",
        ),
    ] {
        let spec = env.spec(ContainerizerKind::Process, id, command);
        let termination = env.run(&spec).await;
        assert_eq!(
            (termination.exit, termination.message.as_str()),
            (exit, message)
        );
        assert!(!termination.killed && termination.limitation.is_none());
        env.containerizer
            .remove(&spec.container_id)
            .await
            .expect("remove");
        env.containerizer
            .remove(&spec.container_id)
            .await
            .expect("remove twice");
    }
    assert!(env.containerizer.containers().is_empty());
    let runtime = env.config.runtime_dir.clone();
    let entries = || container_files(&runtime);
    let is_trashed = |it: std::fs::DirEntry| it.path().extension().is_some_and(|it| it == "gone");
    assert!(entries().all(is_trashed), "runtime files remain");
    // The next agent deletes any remaining trash, whatever its name and contents.
    std::fs::create_dir(runtime.join("x".repeat(200) + ".gone")).expect("create");
    env.restart().await;
    env.containerizer.recover(&[]).await.expect("recover");
    eventually("runtime files are gone", || entries().count() == 0).await;
}

/// Users look at `stderr` first, whatever the cause of the failure.
#[tokio::test]
async fn launch_failure_is_written_to_sandbox_stderr() {
    let mut env = TestEnv::new().await;
    let plain = |id: &str| env.spec(ContainerizerKind::Process, id, "true");
    let mut user = plain("user");
    user.user = Some("no-such-user".into());
    let mut realtime = plain("first");
    realtime.user = Some("nobody".into());
    let priority = wire::r_limit_info::RLimit {
        r#type: Some(wire::r_limit_info::r_limit::Type::RlmtRtprio as i32),
        ..Default::default()
    };
    realtime.container = Some(wire::ContainerInfo {
        r#type: wire::container_info::Type::Mesos as i32,
        rlimit_info: Some(wire::RLimitInfo {
            rlimits: vec![priority],
        }),
        ..Default::default()
    });
    let mut file = plain("file");
    file.command.uris = vec![wire::command_info::Uri {
        value: "/no/such/archive.tgz".into(),
        ..Default::default()
    }];
    let mut volume = plain("volume");
    volume.volumes = vec![("/no/such/volume".into(), "v".into(), false)];
    let mut script = plain("script");
    script.command.shell = Some(false);
    script.command.value = Some("./run".into());
    std::fs::create_dir_all(&script.sandbox).expect("create");
    let program = script.sandbox.join("run");
    std::fs::write(&program, "#!/no/such/interpreter\n").expect("write");
    let mode = std::os::unix::fs::PermissionsExt::from_mode(0o755);
    std::fs::set_permissions(program, mode).expect("chmod");
    for (spec, expected) in [
        (user, "no-such-user"),
        (realtime, "RLMT_RTPRIO of user 'nobody'"),
        (file, "/no/such/archive.tgz"),
        (volume, "/no/such/volume"),
        (script, "the interpreter of ./run"),
    ] {
        let stderr = spec.sandbox.join("stderr");
        env.containerizer.launch(spec).await.expect("launch");
        let event = env.next_event().await;
        let ContainerEvent::LaunchFailed { message, .. } = event else {
            panic!("{event:?}");
        };
        assert!(message.contains(expected), "{message}");
        assert_eq!(read(stderr), format!("{message}\n"));
    }
}

/// Returns a command that starts an orphaned grandchild in its own session.
fn daemonizing_command(marker: &str) -> String {
    format!("setsid sh -c 'trap \"\" TERM; sleep {marker} & exec sleep {marker}' & sleep {marker}")
}

async fn assert_grandchildren_are_killed(namespaces: bool, marker: &str) {
    let mut env = TestEnv::with_config(|it| {
        let process = it.process.as_mut().expect("set");
        process.namespaces = namespaces;
    })
    .await;
    let spec = env.spec(
        ContainerizerKind::Process,
        "tree",
        &daemonizing_command(marker),
    );
    env.launch(&spec).await;
    eventually("the grandchild runs", || is_running(marker)).await;
    let grace = Duration::from_millis(100);
    env.containerizer
        .kill(&spec.container_id, Some(grace))
        .await
        .expect("kill");
    let termination = env.wait_exited().await;
    assert!(termination.killed, "{termination:?}");
    assert!(!is_running(marker), "a grandchild survived");
    // Without a kill: when the main process exits, all others are killed.
    let marker = &format!("{marker}9");
    let command = format!("{} & sleep 0.2; exit 7", daemonizing_command(marker));
    let spec = env.spec(ContainerizerKind::Process, "end", &command);
    let termination = env.run(&spec).await;
    assert_eq!(termination.exit, Exit::Code(7));
    assert!(!is_running(marker), "a grandchild survived");
}

#[tokio::test]
async fn grandchildren_die_in_namespaces() {
    assert_grandchildren_are_killed(true, "100111").await;
}

#[tokio::test]
async fn grandchildren_die_without_namespaces() {
    assert_grandchildren_are_killed(false, "100222").await;
}

#[tokio::test]
async fn grace_period_is_honored_and_can_only_shrink() {
    let mut env = TestEnv::new().await;
    let graceful = "trap 'echo bye; exit 5' TERM; echo up; while true; do sleep 0.05; done";
    let spec = env.spec(ContainerizerKind::Process, "polite", graceful);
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

    let stubborn = "trap '' TERM; echo up; while true; do sleep 0.05; done";
    let spec = env.spec(ContainerizerKind::Process, "stubborn", stubborn);
    env.launch(&spec).await;
    eventually("the task is up", || {
        read(spec.sandbox.join("stdout")).contains("up")
    })
    .await;
    let id = &spec.container_id;
    for grace in [3600, 7200] {
        let grace = Some(Duration::from_secs(grace));
        env.containerizer.kill(id, grace).await.expect("kill");
    }
    env.containerizer
        .kill(id, Some(Duration::from_millis(50)))
        .await
        .expect("kill");
    let termination = env.wait_exited().await;
    assert_eq!(
        (termination.exit, termination.killed),
        (Exit::Signal(9), true)
    );
}

/// The shell dies of SIGTERM immediately, but its children must still get to shut down gracefully.
async fn assert_grace_period_covers_all_processes(namespaces: bool) {
    let mut env = TestEnv::with_config(|it| {
        let process = it.process.as_mut().expect("set");
        process.namespaces = namespaces;
    })
    .await;
    let server = "trap \"echo closing; sleep 0.3; echo closed; exit 0\" TERM; \
                  echo up; while :; do sleep 0.05; done";
    let wait = "until grep -q up stdout; do sleep 0.01; done";
    for (id, command) in [
        ("below", format!("sh -c '{server}'; true")),
        ("beside", format!("sh -c '{server}' & wait")),
        (
            "twice",
            format!(
                "sh -c \"sh -c '{}'; true\"; true",
                server.replace('"', "\\\"")
            ),
        ),
        ("away", format!("setsid sh -c '{server}' & sleep 1000")),
        (
            "stopped",
            format!("sh -c '{server}' & P=$!; {wait}; kill -STOP $P $$"),
        ),
    ] {
        let spec = env.spec(ContainerizerKind::Process, id, &command);
        let stdout = spec.sandbox.join("stdout");
        env.launch(&spec).await;
        eventually("the task is up", || read(&stdout).contains("up")).await;
        // Longer than the test timeout, so the task must exit before it expires.
        let grace = Some(Duration::from_secs(3600));
        let kill = env.containerizer.kill(&spec.container_id, grace).await;
        kill.expect("kill");
        let termination = env.wait_exited().await;
        assert!(termination.killed, "{id}: {termination:?}");
        assert_eq!(read(&stdout), "up\nclosing\nclosed\n", "{id}");
    }
    // The children are also killed when the grace period expires, and a second kill can shorten it.
    let stubborn = "sh -c 'trap \"\" TERM; echo up; while :; do sleep 0.05; done'; true";
    let spec = env.spec(ContainerizerKind::Process, "stubborn", stubborn);
    env.launch(&spec).await;
    let stdout = spec.sandbox.join("stdout");
    eventually("the task is up", || read(&stdout).contains("up")).await;
    for grace in [3_600_000, 100] {
        let grace = Some(Duration::from_millis(grace));
        let kill = env.containerizer.kill(&spec.container_id, grace).await;
        kill.expect("kill");
    }
    let termination = env.wait_exited().await;
    assert_eq!(
        (termination.exit, termination.killed),
        (Exit::Signal(15), true)
    );
}

#[tokio::test]
async fn grace_period_covers_all_processes_in_namespaces() {
    assert_grace_period_covers_all_processes(true).await;
}

#[tokio::test]
async fn grace_period_covers_all_processes_without_namespaces() {
    assert_grace_period_covers_all_processes(false).await;
}

#[tokio::test]
async fn shim_enforces_max_completion_time() {
    let mut env = TestEnv::new().await;
    let mut spec = env.spec(ContainerizerKind::Process, "late", "sleep 1000");
    spec.max_completion_time = Some(Duration::from_millis(100));
    let termination = env.run(&spec).await;
    assert_eq!(termination.limitation, Some(Limitation::CompletionTime));
    assert!(!termination.killed, "{termination:?}");
}

#[tokio::test]
async fn without_the_oom_group_a_task_outlives_its_child() {
    let mut env = TestEnv::with_config(|config| {
        config.process.as_mut().expect("processes").oom_group = false;
    })
    .await;
    // The agent would look for kills during the sleep.
    let command = "sh -c 'x=x; while true; do x=$x$x; done'; test $? = 137 && sleep 2";
    let mut spec = env.spec(ContainerizerKind::Process, "parent", command);
    spec.amounts.mem = 32.0;
    let termination = env.run(&spec).await;
    assert!(termination.exit.is_success(), "{termination:?}");
    assert_eq!(termination.limitation, None);
}

#[tokio::test]
async fn oom_kill_is_reported_as_memory_limitation() {
    let mut env = TestEnv::new().await;
    // First the shell itself exceeds the limit, then a child whose death the task ignores.
    let hog = "x=x; while true; do x=$x$x; done";
    for (id, command) in [
        ("hog", hog.to_owned()),
        ("child", format!("sh -c '{hog}'; sleep 1000")),
    ] {
        let mut spec = env.spec(ContainerizerKind::Process, id, &command);
        spec.amounts.mem = 32.0;
        let termination = env.run(&spec).await;
        assert_eq!(
            termination.limitation,
            Some(Limitation::Memory {
                limit_bytes: 32 << 20
            }),
            "{termination:?}"
        );
        assert!(
            !termination.killed && termination.message.contains("32MB"),
            "{termination:?}"
        );
    }
}

#[tokio::test]
async fn cpu_quota_is_enforced() {
    let mut env = TestEnv::new().await;
    let mut spec = env.spec(
        ContainerizerKind::Process,
        "tenth",
        "while true; do :; done",
    );
    // Small enough that even a busy host can provide it.
    spec.amounts.cpus = 0.1;
    env.launch(&spec).await;
    let id = spec.container_id.clone();
    // Count CFS periods, because wall time is unreliable on a busy host. The task may use at most
    // 10 ms per period in which it ran, plus one period's quota.
    let usage = loop {
        let usage = env.containerizer.statistics(&id).await.expect("statistics");
        if usage.cpus_nr_throttled.unwrap_or(0) >= 10 {
            break usage;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    };
    let cpu_time = cpu_seconds(&usage);
    let periods = f64::from(usage.cpus_nr_periods.unwrap_or(0));
    assert!(
        cpu_time <= (periods + 1.0) * 0.01 * 1.15,
        "{cpu_time} s in {periods} periods"
    );
    assert_eq!(
        (usage.cpus_limit, usage.cpus_soft_limit),
        (Some(0.1), Some(0.1))
    );
    assert_eq!(usage.mem_limit_bytes, Some(64 << 20));
    assert!(usage.processes.unwrap_or(0) >= 1 && usage.mem_total_bytes.unwrap_or(0) > 0);
    env.containerizer.destroy(&id).await.expect("destroy");
    env.wait_exited().await;
}

/// At shutdown, the agent removes its cgroups, except those of running tasks.
#[tokio::test]
async fn shutdown_without_tasks_removes_cgroups() {
    let mut env =
        TestEnv::with_config(|it| it.process.as_mut().expect("set").enable_cfs = false).await;
    let owner_dirs = |controller: &str| {
        let root = Path::new("/sys/fs/cgroup").join(controller);
        root.join("tepui-test").join(&env.config.owner)
    };
    let owner_dirs = ["memory", "pids", "devices", "."].map(owner_dirs);
    let short = env.spec(ContainerizerKind::Process, "short", "true");
    assert_eq!(env.run(&short).await.exit, Exit::Code(0));
    let removed = env.containerizer.remove(&short.container_id).await;
    removed.expect("remove");
    assert!(
        !owner_dirs
            .iter()
            .any(|it| it.join(&short.container_id).exists())
    );
    let long = env.spec(ContainerizerKind::Process, "long", "sleep 1000");
    env.launch(&long).await;
    assert!(owner_dirs.iter().any(|it| it.exists()));
    env.containerizer.detach();
    assert!(
        owner_dirs
            .iter()
            .any(|it| it.join(&long.container_id).exists())
    );
    env.restart().await;
    let ids = [long.container_id];
    env.containerizer.recover(&ids).await.expect("recover");
    let destroyed = env.containerizer.destroy(&ids[0]).await;
    destroyed.expect("destroy");
    env.wait_exited().await;
    env.containerizer.remove(&ids[0]).await.expect("remove");
    env.containerizer.detach();
    let remaining: Vec<_> = owner_dirs.iter().filter(|it| it.exists()).collect();
    assert!(remaining.is_empty(), "{remaining:?}");
}

#[tokio::test]
async fn statistics_report_only_enforced_limits() {
    let mut env = TestEnv::with_config(|it| {
        let process = it.process.as_mut().expect("set");
        process.enable_cfs = false;
    })
    .await;
    let mut no_limit = env.spec(ContainerizerKind::Process, "free", "sleep 1000");
    no_limit.amounts.disk = 10.0;
    let mut limited = env.spec(ContainerizerKind::Process, "limited", "sleep 1000");
    limited.amounts.cpus_limit = Some(ResourceLimit::At(2.0));
    let mut infinite = env.spec(ContainerizerKind::Process, "endless", "sleep 1000");
    infinite.amounts.cpus_limit = Some(ResourceLimit::Infinite);
    for (spec, limit) in [(no_limit, None), (limited, Some(2.0)), (infinite, None)] {
        env.launch(&spec).await;
        let usage = env.containerizer.statistics(&spec.container_id).await;
        let usage = usage.expect("statistics");
        assert_eq!(
            (usage.cpus_limit, usage.cpus_soft_limit),
            (limit, Some(1.0))
        );
        assert_eq!(usage.disk_limit_bytes, None);
        let destroyed = env.containerizer.destroy(&spec.container_id).await;
        destroyed.expect("destroy");
        env.wait_exited().await;
    }
}

#[tokio::test]
async fn a_running_task_starts_no_more_processes_than_it_is_allowed() {
    let mut env = TestEnv::new().await;
    let command = "until [ -e go ]; do sleep 0.02; done; for n in $(seq 30); do sleep 1000 & done";
    for (id, growth, is_refused) in [("within", 100, false), ("beyond", 5, true)] {
        let spec = env.spec(ContainerizerKind::Process, id, command);
        env.launch(&spec).await;
        let limit = env.containerizer.process_limit(&spec.container_id);
        limit.expect("a cgroup that counts processes").allow(growth);
        std::fs::write(spec.sandbox.join("go"), "").expect("write");
        let exit = env.wait_exited().await.exit;
        let stderr = read(spec.sandbox.join("stderr"));
        assert_eq!(exit != Exit::Code(0), is_refused, "{id}: {stderr}");
        assert_eq!(stderr.contains("fork"), is_refused, "{id}: {stderr}");
    }
}

#[tokio::test]
async fn tasks_survive_agent_restart_and_exits_are_recovered() {
    let mut env = TestEnv::new().await;
    let running = env.spec(
        ContainerizerKind::Process,
        "lives",
        "while true; do sleep 0.05; done",
    );
    let before = env.launch(&running).await;
    let exiting = ContainerSpec {
        last_output: 14,
        ..env.spec(
            ContainerizerKind::Process,
            "ends",
            "while [ ! -e stop ]; do sleep 0.02; done; echo first; echo second; echo third >&2; exit 42",
        )
    };
    env.launch(&exiting).await;
    let orphan = env.spec(ContainerizerKind::Process, "orphan", "sleep 100333");
    env.launch(&orphan).await;
    eventually("the orphan runs", || is_running("100333")).await;
    env.containerizer.detach();
    std::fs::write(exiting.sandbox.join("stop"), "").expect("write");
    let exit = env
        .config
        .runtime_dir
        .join(&exiting.container_id)
        .join("exit");
    eventually("the shim has written the status", || exit.exists()).await;
    env.restart().await;
    let ids = [
        running.container_id.clone(),
        exiting.container_id.clone(),
        "never-was".into(),
    ];
    let recovered = env.containerizer.recover(&ids).await.expect("recover");
    assert_eq!(recovered[0].state, RecoveredState::Running(before));
    // Launch-only data, notably the environment, is not stored.
    let stored = recovered[0].spec.clone().expect("recovered spec");
    assert!(stored.environment.is_empty() && !running.environment.is_empty());
    let environment = running.environment.clone();
    assert_eq!(
        ContainerSpec {
            environment,
            ..stored
        },
        running
    );
    match &recovered[1].state {
        RecoveredState::Exited(termination) => {
            assert_eq!(
                (termination.exit, termination.killed),
                (Exit::Code(42), false)
            );
            assert_eq!(termination.last_output, b"second\nthird\n");
            assert!(termination.usage.peak_memory_bytes > Some(0));
        }
        other => panic!("{other:?}"),
    }
    assert_eq!(recovered[2].state, RecoveredState::Gone);
    assert!(!is_running("100333"), "the orphan survived");
    // The running task is reattached: it can be killed, and its exit is reported.
    env.containerizer
        .kill(&running.container_id, None)
        .await
        .expect("kill");
    let termination = env.wait_exited().await;
    assert!(termination.killed, "{termination:?}");
    // Every recovery reports the exit until the container is removed.
    env.restart().await;
    let recovered = env.containerizer.recover(&ids[..1]).await.expect("recover");
    assert_eq!(recovered[0].state, RecoveredState::Exited(termination));
}

/// The work directory is deleted while the agent is down, so neither a file nor a cgroup identifies
/// the task.
async fn assert_orphans_without_files_are_killed(namespaces: bool, marker: &str) {
    let without_cgroups = |it: &mut tepui_containerizer::ContainerizerConfig| {
        let process = it.process.as_mut().expect("set");
        process.cgroups_hierarchy = None;
        process.namespaces = namespaces;
    };
    let mut env = TestEnv::with_config(without_cgroups).await;
    let mut other = TestEnv::with_config(without_cgroups).await;
    let other_task = other.spec(
        ContainerizerKind::Process,
        "theirs",
        &format!("sleep {marker}8"),
    );
    other.launch(&other_task).await;
    let command = format!("setsid sleep {marker} & sleep {marker}");
    let spec = env.spec(ContainerizerKind::Process, "stray", &command);
    env.launch(&spec).await;
    eventually("the task runs", || is_running(marker)).await;
    env.containerizer.detach();
    for entry in std::fs::read_dir(env.work_dir.path())
        .expect("read")
        .flatten()
    {
        if entry.path().is_dir() {
            std::fs::remove_dir_all(entry.path()).expect("remove");
        }
    }
    env.restart().await;
    env.containerizer.recover(&[]).await.expect("recover");
    assert!(!is_running(marker), "the task survived");
    assert!(
        is_running(&format!("{marker}8")),
        "another agent's task was killed"
    );
}

#[tokio::test]
async fn orphans_without_files_are_killed_in_namespaces() {
    assert_orphans_without_files_are_killed(true, "100666").await;
}

#[tokio::test]
async fn orphans_without_files_are_killed_without_namespaces() {
    assert_orphans_without_files_are_killed(false, "100888").await;
}

/// In a bare chroot, `/` is not a mount point, so a mount namespace is unusable. The probe must not
/// report unusable features.
#[test]
fn probe_reports_no_namespaces_in_chroot_or_without_cap_sys_admin() {
    let root = tempfile::tempdir().expect("create temp dir");
    let shim = common::shim_path();
    let libraries = std::process::Command::new("ldd").arg(&shim).output();
    let libraries = String::from_utf8(libraries.expect("run ldd").stdout).expect("text");
    let files = libraries
        .split_whitespace()
        .filter(|it| it.starts_with('/'));
    for file in files.chain(["/etc/ld.so.cache"]).chain(shim.to_str()) {
        let to = root.path().join(file.trim_start_matches('/'));
        std::fs::create_dir_all(to.parent().expect("parent directory")).expect("create");
        std::fs::copy(file, to).expect("copy");
    }
    let probe = |program: &str, arguments: &[&std::ffi::OsStr]| {
        let mut command = std::process::Command::new(program);
        let output = command.args(arguments).arg(&shim).arg("probe").output();
        let output = output.expect("run the probe");
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).expect("text")
    };
    assert_eq!(probe("env", &[]), "mount pid\n");
    assert_eq!(probe("chroot", &[root.path().as_os_str()]), "\n");
    let dropped = ["--bounding-set=-sys_admin", "--inh-caps=-sys_admin"];
    assert_eq!(probe("setpriv", &dropped.map(std::ffi::OsStr::new)), "\n");
}

/// Seccomp filters that predate `clone3` reject it, but allow the other calls that create
/// namespaces.
#[test]
fn probe_omits_pid_namespace_without_clone3() {
    let instruction = |code, value, jump_if_false| libc::sock_filter {
        code: code as u16,
        jt: 0,
        jf: jump_if_false,
        k: value as u32,
    };
    let mut filter = [
        instruction(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, 0, 0),
        instruction(libc::BPF_JMP | libc::BPF_JEQ, libc::SYS_clone3, 1),
        instruction(libc::BPF_RET, libc::SECCOMP_RET_ERRNO.into(), 0),
        instruction(libc::BPF_RET, libc::SECCOMP_RET_ALLOW.into(), 0),
    ];
    filter[2].k |= libc::ENOSYS as u32;
    let mut command = std::process::Command::new(common::shim_path());
    command.arg("probe");
    let install_filter = move || {
        let program = libc::sock_fprog {
            len: filter.len() as u16,
            filter: filter.as_mut_ptr(),
        };
        // SAFETY: a plain system call; `program` points to `len` valid instructions.
        match unsafe { libc::prctl(libc::PR_SET_SECCOMP, libc::SECCOMP_MODE_FILTER, &program) } {
            0 => Ok(()),
            _ => Err(std::io::Error::last_os_error()),
        }
    };
    // SAFETY: between fork and exec, the closure makes one system call and does not allocate.
    unsafe { std::os::unix::process::CommandExt::pre_exec(&mut command, install_filter) };
    let output = command.output().expect("run the probe");
    assert_eq!(String::from_utf8_lossy(&output.stdout), "mount\n");
}

#[tokio::test]
async fn killing_the_shim_kills_the_task() {
    let mut env = TestEnv::new().await;
    let spec = env.spec(
        ContainerizerKind::Process,
        "shimless",
        "setsid sleep 100444 & sleep 100444",
    );
    env.launch(&spec).await;
    eventually("the task runs", || is_running("100444")).await;
    let state = read(
        env.config
            .runtime_dir
            .join(&spec.container_id)
            .join("state"),
    );
    let shim: i32 = state
        .lines()
        .find_map(|it| it.strip_prefix("shim=")?.split(' ').next()?.parse().ok())
        .expect("pid of the shim");
    // SAFETY: plain system call on a process of this test.
    unsafe { libc::kill(shim, libc::SIGKILL) };
    let termination = env.wait_exited().await;
    assert_eq!(termination.exit, Exit::Unknown);
    eventually("all processes are dead", || !is_running("100444")).await;
}

/// Running tasks do not depend on the fork server.
#[tokio::test]
async fn fork_server_is_restarted_after_being_killed() {
    let mut env = TestEnv::new().await;
    let command = "while [ ! -e stop ]; do sleep 0.02; done; exit 3";
    let running = env.spec(ContainerizerKind::Process, "lives", command);
    env.launch(&running).await;
    let runtime = env.config.runtime_dir.to_string_lossy().into_owned();
    let fork_server_pid = || {
        let is_fork_server = |it: &procfs::process::Process| {
            let args = it.cmdline().unwrap_or_default();
            matches!(&args[..], [_, mode, placeholder] if mode == "ready" && placeholder.starts_with(&runtime))
        };
        let processes = procfs::process::all_processes().expect("read /proc");
        let mut processes = processes.flatten();
        processes.find(is_fork_server).map(|it| it.pid)
    };
    let first = fork_server_pid().expect("fork server PID");
    // SAFETY: plain system call on a process of this test.
    unsafe { libc::kill(first, libc::SIGKILL) };
    eventually("the fork server is dead", || fork_server_pid().is_none()).await;

    let next = env.spec(ContainerizerKind::Process, "next", "exit 4");
    assert_eq!(env.run(&next).await.exit, Exit::Code(4));
    assert!(fork_server_pid().is_some());
    std::fs::write(running.sandbox.join("stop"), "").expect("write");
    assert_eq!(env.wait_exited().await.exit, Exit::Code(3));
    // The fork server exits with its agent.
    env.restart().await;
    eventually("the fork server exits", || fork_server_pid().is_none()).await;
}

#[tokio::test]
async fn log_rotation_limits_output_size() {
    let mut env = TestEnv::with_config(|it| {
        it.logs = LogLimits {
            bytes: 100_000,
            rotated: 2,
        };
    })
    .await;
    let spec = env.spec(ContainerizerKind::Process, "writer", "yes; true");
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
    // A file is rotated when the next write, of up to 16 KiB, does not fit.
    assert!(
        (200_000 - 16_384..=300_000).contains(&total),
        "{total} bytes"
    );
}

#[tokio::test]
async fn kill_before_start_fails_the_launch() {
    let mut env = TestEnv::new().await;
    let mut spec = env.spec(ContainerizerKind::Process, "early", "true");
    // A server that accepts the connection and never responds.
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("bind");
    let address = listener.local_addr().expect("address");
    spec.command.uris = vec![wire::command_info::Uri {
        value: format!("http://{address}/file"),
        ..Default::default()
    }];
    env.containerizer
        .launch(spec.clone())
        .await
        .expect("launch");
    env.containerizer
        .kill(&spec.container_id, None)
        .await
        .expect("kill");
    match env.next_event().await {
        ContainerEvent::LaunchFailed { class, .. } => assert_eq!(class, FailureClass::Killed),
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn health_checks_kill_after_enough_failures() {
    let mut env = TestEnv::new().await;
    let mut spec = env.spec(ContainerizerKind::Process, "health", "sleep 1000");
    spec.health_check = Some(wire::HealthCheck {
        command: Some(wire::CommandInfo {
            value: Some("test ! -e sick".into()),
            ..Default::default()
        }),
        delay_seconds: Some(0.0),
        interval_seconds: Some(0.05),
        grace_period_seconds: Some(0.0),
        consecutive_failures: Some(2),
        ..Default::default()
    });
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0")
        .await
        .expect("bind");
    spec.check = Some(wire::CheckInfo {
        tcp: Some(wire::check_info::Tcp {
            port: u32::from(listener.local_addr().expect("address").port()),
        }),
        delay_seconds: Some(0.0),
        interval_seconds: Some(0.05),
        ..Default::default()
    });
    env.launch(&spec).await;
    let (mut healthy_seen, mut check_seen, mut failures) = (false, false, Vec::new());
    while failures.last().is_none_or(|(_, kill)| !kill) {
        match env.next_event().await {
            ContainerEvent::Health { healthy: true, .. } => {
                healthy_seen = true;
                std::fs::write(spec.sandbox.join("sick"), "").expect("write");
            }
            ContainerEvent::Health {
                consecutive_failures,
                kill,
                ..
            } => failures.push((consecutive_failures, kill)),
            ContainerEvent::Check { status, .. } => {
                check_seen = true;
                assert_eq!(status.tcp.and_then(|it| it.succeeded), Some(true));
            }
            other => panic!("{other:?}"),
        }
    }
    assert!(healthy_seen && check_seen);
    assert_eq!(failures, [(1, false), (2, true)]);
    env.containerizer
        .remove(&spec.container_id)
        .await
        .expect("remove");
    // The environment stored for the checks is deleted immediately, not moved to the trash.
    let mut entries = container_files(&env.config.runtime_dir);
    assert!(entries.next().is_none(), "runtime files remain");
}

#[tokio::test]
async fn nested_volume_is_not_hidden_by_outer_volume() {
    let mut env = TestEnv::new().await;
    let [outer, inner] = ["outer", "inner"].map(|it| env.work_dir.path().join(it));
    for dir in [&outer, &inner] {
        std::fs::create_dir(dir).expect("create");
    }
    for (id, first) in [("inner", true), ("outer", false)] {
        let mut spec = env.spec(
            ContainerizerKind::Process,
            id,
            &format!("echo {id} >> data/log/rows"),
        );
        spec.volumes = vec![
            (inner.clone(), "data/log".into(), false),
            (outer.clone(), "data".into(), false),
        ];
        if !first {
            spec.volumes.reverse();
        }
        let termination = env.run(&spec).await;
        assert!(termination.exit.is_success(), "{id}: {termination:?}");
    }
    assert_eq!(read(inner.join("rows")), "inner\nouter\n");
}

#[tokio::test]
async fn volumes_are_mounted() {
    let mut env = TestEnv::new().await;
    let host = env.work_dir.path().join("data");
    std::fs::create_dir(&host).expect("create");
    std::fs::write(host.join("file"), "content").expect("write");
    let mut spec = env.spec(
        ContainerizerKind::Process,
        "volumes",
        "cat vol/file; echo x > vol/new && echo written; echo x > ro/new || echo refused",
    );
    spec.volumes = vec![
        (host.clone(), "vol".into(), false),
        (host.clone(), "ro".into(), true),
    ];
    env.run(&spec).await;
    let output = read(spec.sandbox.join("stdout"));
    assert_eq!(output, "contentwritten\nrefused\n");
    assert!(host.join("new").exists());
    // A sandbox directory mounted at a second path, in the host's PID namespace.
    let command = format!(
        "echo x > a/file; cat b/file; test -e /proc/{}",
        std::process::id()
    );
    let mut spec = env.spec(ContainerizerKind::Process, "own", &command);
    spec.container = Some(wire::ContainerInfo {
        r#type: wire::container_info::Type::Mesos as i32,
        volumes: vec![wire::Volume {
            container_path: "b".into(),
            source: Some(wire::volume::Source {
                r#type: Some(wire::volume::source::Type::SandboxPath as i32),
                sandbox_path: Some(wire::volume::source::SandboxPath {
                    r#type: Some(wire::volume::source::sandbox_path::Type::Self_ as i32),
                    path: "a".into(),
                }),
                ..Default::default()
            }),
            ..Default::default()
        }],
        linux_info: Some(wire::LinuxInfo {
            share_pid_namespace: Some(true),
            ..Default::default()
        }),
        ..Default::default()
    });
    let termination = env.run(&spec).await;
    assert_eq!(read(spec.sandbox.join("stdout")), "x\n", "{termination:?}");
    assert_eq!(termination.exit, Exit::Code(0));
    let mut spec = env.spec(ContainerizerKind::Process, "escape", "true");
    spec.volumes = vec![(host, "../outside".into(), false)];
    env.containerizer.launch(spec).await.expect("launch");
    let event = env.next_event().await;
    assert!(matches!(
        event,
        ContainerEvent::LaunchFailed {
            class: FailureClass::Invalid,
            ..
        }
    ));
}

#[tokio::test]
async fn cgroup_v2_kills_all_processes() {
    let hierarchy = cgroup2_mount();
    let mut env = TestEnv::with_config(|it| {
        let process = it.process.as_mut().expect("set");
        process.cgroups_hierarchy = Some(hierarchy.clone());
        process.namespaces = false;
    })
    .await;
    let group = |id: &str| {
        hierarchy
            .join("tepui-test")
            .join(&env.config.owner)
            .join(id)
    };
    let spec = env.spec(
        ContainerizerKind::Process,
        "v2",
        &daemonizing_command("100777"),
    );
    let group = group(&spec.container_id);
    env.launch(&spec).await;
    eventually("the grandchild runs", || is_running("100777")).await;
    assert!(read(group.join("cgroup.procs")).lines().count() >= 3);
    env.containerizer
        .destroy(&spec.container_id)
        .await
        .expect("destroy");
    assert!(env.wait_exited().await.killed);
    assert!(!is_running("100777"), "a grandchild survived");
    env.containerizer
        .remove(&spec.container_id)
        .await
        .expect("remove");
    assert!(!group.exists(), "the cgroup was not removed");
}

/// Signals for the agent's process group or terminal, such as Ctrl-C, must not reach the shims.
#[tokio::test]
async fn shims_leave_the_agent_process_group_and_session() {
    let mut env = TestEnv::new().await;
    for share_pid_namespace in [false, true] {
        let mut spec = env.spec(ContainerizerKind::Process, "grouped", "exec sleep 1000");
        spec.container_id += &share_pid_namespace.to_string();
        spec.container = Some(wire::ContainerInfo {
            linux_info: Some(wire::LinuxInfo {
                share_pid_namespace: Some(share_pid_namespace),
                ..Default::default()
            }),
            ..Default::default()
        });
        let task = env.launch(&spec).await.pid as i32;
        let stat = |pid| {
            let process = procfs::process::Process::new(pid);
            process.and_then(|it| it.stat()).expect("read process stat")
        };
        let agent = stat(std::process::id() as i32);
        let shim = stat(stat(task).ppid);
        // The shim's parent is the fork server.
        for process in [stat(task), stat(shim.ppid), shim] {
            assert_ne!(process.pgrp, agent.pgrp);
            assert_ne!(process.session, agent.session);
        }
    }
}

/// Many images' entrypoint scripts and servers write to `/dev/stdout` and `/dev/stderr`.
#[tokio::test]
async fn non_root_task_can_open_dev_stdout_and_dev_stderr() {
    let mut env = TestEnv::new().await;
    let command = "echo one > /dev/stdout; echo two > /dev/stderr; echo three | tee /dev/stderr";
    let mut spec = env.spec(ContainerizerKind::Process, "names", command);
    spec.user = Some("nobody".into());
    env.run(&spec).await;
    assert_eq!(read(spec.sandbox.join("stdout")), "one\nthree\n");
    assert_eq!(read(spec.sandbox.join("stderr")), "two\nthree\n");
}

#[tokio::test]
async fn each_task_gets_its_own_gpus_also_after_a_restart() {
    let mut env = TestEnv::new().await;
    let spec = |id, command| {
        let mut spec = env.spec(ContainerizerKind::Process, id, command);
        spec.amounts.gpus = 1.0;
        spec.environment
            .push(("CUDA_VISIBLE_DEVICES".into(), "2,3".into()));
        spec
    };
    let first = spec("first", "sleep 1000");
    let later = ["second", "third"].map(|it| spec(it, "exit $CUDA_VISIBLE_DEVICES"));
    env.launch(&first).await;
    env.restart().await;
    env.containerizer
        .recover(&[first.container_id])
        .await
        .expect("recover");
    for spec in later {
        assert_eq!(env.run(&spec).await.exit, Exit::Code(3));
    }
}

#[tokio::test]
async fn gpus_that_are_listed_by_uuid_are_not_shared() {
    let mut env = TestEnv::new().await;
    for (id, expected) in [("first", "GPU-a\n"), ("second", "GPU-b\n")] {
        let mut spec = env.spec(
            ContainerizerKind::Process,
            id,
            "echo $CUDA_VISIBLE_DEVICES; sleep 1000",
        );
        spec.amounts.gpus = 1.0;
        spec.environment
            .push(("CUDA_VISIBLE_DEVICES".into(), "GPU-a,GPU-b".into()));
        env.launch(&spec).await;
        eventually(expected, || read(spec.sandbox.join("stdout")) == expected).await;
    }
}

/// Programs name their files in the shared `/tmp` after their PID.
#[tokio::test]
async fn running_tasks_have_different_pids() {
    let mut env = TestEnv::new().await;
    let mut pids = std::collections::BTreeSet::new();
    for id in ["a", "b", "c"] {
        let spec = env.spec(ContainerizerKind::Process, id, "echo $$; sleep 1000");
        env.launch(&spec).await;
        let pid = || read(spec.sandbox.join("stdout"));
        eventually("the task prints its PID", || pid().ends_with('\n')).await;
        assert!(pids.insert(pid()), "{pids:?}");
    }
}
