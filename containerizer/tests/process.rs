//! Process tasks under real shims.

#![allow(unsafe_code)]

mod common;

use std::{path::Path, time::Duration};
use tepui_containerizer::{
    ContainerEvent, ContainerSpec, Exit, FailureClass, Kind, Limit, Limitation, LogBounds,
    RecoveredState,
};
use tepui_model::wire;
use common::{World, eventually, is_running, read, unified, used};

#[tokio::test]
async fn exit_states_and_words() {
    let mut world = World::new().await;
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
        let spec = world.spec(Kind::Process, id, command);
        let end = world.run(&spec).await;
        assert_eq!((end.exit, end.message.as_str()), (exit, message));
        assert!(!end.killed && end.limitation.is_none());
        world
            .containerizer
            .remove(&spec.container_id)
            .await
            .expect("remove");
        world
            .containerizer
            .remove(&spec.container_id)
            .await
            .expect("remove twice");
    }
    assert!(world.containerizer.containers().is_empty());
    let runtime = world.config.runtime_dir.clone();
    let left = || std::fs::read_dir(&runtime).expect("read").flatten();
    let is_aside = |it: std::fs::DirEntry| it.path().extension().is_some_and(|it| it == "gone");
    assert!(left().all(is_aside), "runtime files are left");
    // The next agent deletes what this one has not come to, whatever its name and content.
    std::fs::create_dir(runtime.join("x".repeat(200) + ".gone")).expect("create");
    world.restart().await;
    world.containerizer.recover(&[]).await.expect("recover");
    eventually("runtime files are gone", || left().count() == 0).await;
}

/// People look there first, whatever it was that failed.
#[tokio::test]
async fn what_failed_stands_in_the_sandbox() {
    let mut world = World::new().await;
    let plain = |id: &str| world.spec(Kind::Process, id, "true");
    let mut user = plain("user");
    user.user = Some("no-such-user".into());
    let mut first = plain("first");
    first.user = Some("nobody".into());
    let priority = wire::r_limit_info::RLimit {
        r#type: Some(wire::r_limit_info::r_limit::Type::RlmtRtprio as i32),
        ..Default::default()
    };
    first.container = Some(wire::ContainerInfo {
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
    for (spec, named) in [
        (user, "no-such-user"),
        (first, "RLMT_RTPRIO of user 'nobody'"),
        (file, "/no/such/archive.tgz"),
        (volume, "/no/such/volume"),
        (script, "the interpreter of ./run"),
    ] {
        let stderr = spec.sandbox.join("stderr");
        world.containerizer.launch(spec).await.expect("launch");
        let event = world.next().await;
        let ContainerEvent::LaunchFailed { message, .. } = event else {
            panic!("{event:?}");
        };
        assert!(message.contains(named), "{message}");
        assert_eq!(read(stderr), format!("{message}\n"));
    }
}

/// A grandchild in a session of its own, its parent gone.
fn daemon(marker: &str) -> String {
    format!("setsid sh -c 'trap \"\" TERM; sleep {marker} & exec sleep {marker}' & sleep {marker}")
}

async fn grandchild_dies(namespaces: bool, marker: &str) {
    let mut world = World::with(|it| {
        let process = it.process.as_mut().expect("set");
        process.namespaces = namespaces;
    })
    .await;
    let spec = world.spec(Kind::Process, "tree", &daemon(marker));
    world.launch(&spec).await;
    eventually("the grandchild runs", || is_running(marker)).await;
    let grace = Duration::from_millis(100);
    world
        .containerizer
        .kill(&spec.container_id, Some(grace))
        .await
        .expect("kill");
    let end = world.exited().await;
    assert!(end.killed, "{end:?}");
    assert!(!is_running(marker), "a grandchild is left");
    // And without a kill: the end of the first process ends all.
    let marker = &format!("{marker}9");
    let command = format!("{} & sleep 0.2; exit 7", daemon(marker));
    let spec = world.spec(Kind::Process, "end", &command);
    let end = world.run(&spec).await;
    assert_eq!(end.exit, Exit::Code(7));
    assert!(!is_running(marker), "a grandchild is left");
}

#[tokio::test]
async fn grandchildren_die_in_namespaces() {
    grandchild_dies(true, "100111").await;
}

#[tokio::test]
async fn grandchildren_die_without_namespaces() {
    grandchild_dies(false, "100222").await;
}

#[tokio::test]
async fn grace_is_given_and_can_only_shrink() {
    let mut world = World::new().await;
    let polite = "trap 'echo bye; exit 5' TERM; echo up; while true; do sleep 0.05; done";
    let spec = world.spec(Kind::Process, "polite", polite);
    world.launch(&spec).await;
    eventually("it is up", || {
        read(spec.sandbox.join("stdout")).contains("up")
    })
    .await;
    world
        .containerizer
        .kill(&spec.container_id, None)
        .await
        .expect("kill");
    let end = world.exited().await;
    assert_eq!((end.exit, end.killed), (Exit::Code(5), true));
    assert_eq!(read(spec.sandbox.join("stdout")), "up\nbye\n");

    let stubborn = "trap '' TERM; echo up; while true; do sleep 0.05; done";
    let spec = world.spec(Kind::Process, "stubborn", stubborn);
    world.launch(&spec).await;
    eventually("it is up", || {
        read(spec.sandbox.join("stdout")).contains("up")
    })
    .await;
    let id = &spec.container_id;
    for grace in [3600, 7200] {
        let grace = Some(Duration::from_secs(grace));
        world.containerizer.kill(id, grace).await.expect("kill");
    }
    world
        .containerizer
        .kill(id, Some(Duration::from_millis(50)))
        .await
        .expect("kill");
    let end = world.exited().await;
    assert_eq!((end.exit, end.killed), (Exit::Signal(9), true));
}

/// The shell dies of the signal at once; what it has started closes down.
async fn everybody_has_the_grace(namespaces: bool) {
    let mut world = World::with(|it| {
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
        let spec = world.spec(Kind::Process, id, &command);
        let stdout = spec.sandbox.join("stdout");
        world.launch(&spec).await;
        eventually("it is up", || read(&stdout).contains("up")).await;
        // Nobody would wait for the end of this one.
        let grace = Some(Duration::from_secs(3600));
        let kill = world.containerizer.kill(&spec.container_id, grace).await;
        kill.expect("kill");
        let end = world.exited().await;
        assert!(end.killed, "{id}: {end:?}");
        assert_eq!(read(&stdout), "up\nclosing\nclosed\n", "{id}");
    }
    // The grace is an end for them, too, and a second kill can shorten it.
    let stubborn = "sh -c 'trap \"\" TERM; echo up; while :; do sleep 0.05; done'; true";
    let spec = world.spec(Kind::Process, "stubborn", stubborn);
    world.launch(&spec).await;
    let stdout = spec.sandbox.join("stdout");
    eventually("it is up", || read(&stdout).contains("up")).await;
    for grace in [3_600_000, 100] {
        let grace = Some(Duration::from_millis(grace));
        let kill = world.containerizer.kill(&spec.container_id, grace).await;
        kill.expect("kill");
    }
    let end = world.exited().await;
    assert_eq!((end.exit, end.killed), (Exit::Signal(15), true));
}

#[tokio::test]
async fn everybody_has_the_grace_in_namespaces() {
    everybody_has_the_grace(true).await;
}

#[tokio::test]
async fn everybody_has_the_grace_without_namespaces() {
    everybody_has_the_grace(false).await;
}

#[tokio::test]
async fn the_completion_time_is_kept_by_the_shim() {
    let mut world = World::new().await;
    let mut spec = world.spec(Kind::Process, "late", "sleep 1000");
    spec.max_completion_time = Some(Duration::from_millis(100));
    let end = world.run(&spec).await;
    assert_eq!(end.limitation, Some(Limitation::CompletionTime));
    assert!(!end.killed, "{end:?}");
}

#[tokio::test]
async fn over_the_memory_limit() {
    let mut world = World::new().await;
    // The shell itself grows; and in the second case a child that the task does not mind.
    let hog = "x=x; while true; do x=$x$x; done";
    for (id, command) in [
        ("hog", hog.to_owned()),
        ("child", format!("sh -c '{hog}'; sleep 1000")),
    ] {
        let mut spec = world.spec(Kind::Process, id, &command);
        spec.amounts.mem = 32.0;
        let end = world.run(&spec).await;
        assert_eq!(
            end.limitation,
            Some(Limitation::Memory {
                limit_bytes: 32 << 20
            }),
            "{end:?}"
        );
        assert!(!end.killed && end.message.contains("32MB"), "{end:?}");
    }
}

#[tokio::test]
async fn a_tenth_of_a_processor_is_a_tenth() {
    let mut world = World::new().await;
    let mut spec = world.spec(Kind::Process, "tenth", "while true; do :; done");
    // So little that a busy machine gives it, too.
    spec.amounts.cpus = 0.1;
    world.launch(&spec).await;
    let id = spec.container_id.clone();
    // Not by the clock of a busy machine: in each period that it ran in, the task may have
    // used 10 ms at most (and one slice of a period more).
    let usage = loop {
        let usage = world
            .containerizer
            .statistics(&id)
            .await
            .expect("statistics");
        if usage.cpus_nr_throttled.unwrap_or(0) >= 10 {
            break usage;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    };
    let used = used(&usage);
    let periods = f64::from(usage.cpus_nr_periods.unwrap_or(0));
    assert!(
        used <= (periods + 1.0) * 0.01 * 1.15,
        "{used} s in {periods} periods"
    );
    assert_eq!(
        (usage.cpus_limit, usage.cpus_soft_limit),
        (Some(0.1), Some(0.1))
    );
    assert_eq!(usage.mem_limit_bytes, Some(64 << 20));
    assert!(usage.processes.unwrap_or(0) >= 1 && usage.mem_total_bytes.unwrap_or(0) > 0);
    world.containerizer.destroy(&id).await.expect("destroy");
    world.exited().await;
}

/// An agent that ends leaves no cgroups, but for those of tasks that live on.
#[tokio::test]
async fn an_agent_without_tasks_leaves_no_groups() {
    let mut world = World::with(|it| it.process.as_mut().expect("set").enable_cfs = false).await;
    let ours = |controller: &str| {
        let root = Path::new("/sys/fs/cgroup").join(controller);
        root.join("tepui-test").join(&world.config.owner)
    };
    let ours = ["memory", "pids", "devices", "."].map(ours);
    let short = world.spec(Kind::Process, "short", "true");
    assert_eq!(world.run(&short).await.exit, Exit::Code(0));
    let removed = world.containerizer.remove(&short.container_id).await;
    removed.expect("remove");
    assert!(!ours.iter().any(|it| it.join(&short.container_id).exists()));
    let long = world.spec(Kind::Process, "long", "sleep 1000");
    world.launch(&long).await;
    assert!(ours.iter().any(|it| it.exists()));
    world.containerizer.detach();
    assert!(ours.iter().any(|it| it.join(&long.container_id).exists()));
    world.restart().await;
    let ids = [long.container_id];
    world.containerizer.recover(&ids).await.expect("recover");
    let destroyed = world.containerizer.destroy(&ids[0]).await;
    destroyed.expect("destroy");
    world.exited().await;
    world.containerizer.remove(&ids[0]).await.expect("remove");
    world.containerizer.detach();
    let left: Vec<_> = ours.iter().filter(|it| it.exists()).collect();
    assert!(left.is_empty(), "{left:?}");
}

#[tokio::test]
async fn a_limit_is_told_where_there_is_one() {
    let mut world = World::with(|it| {
        let process = it.process.as_mut().expect("set");
        process.enable_cfs = false;
    })
    .await;
    let mut free = world.spec(Kind::Process, "free", "sleep 1000");
    free.amounts.disk = 10.0;
    let mut limited = world.spec(Kind::Process, "limited", "sleep 1000");
    limited.amounts.cpus_limit = Some(Limit::At(2.0));
    let mut endless = world.spec(Kind::Process, "endless", "sleep 1000");
    endless.amounts.cpus_limit = Some(Limit::Infinite);
    for (spec, limit) in [(free, None), (limited, Some(2.0)), (endless, None)] {
        world.launch(&spec).await;
        let usage = world.containerizer.statistics(&spec.container_id).await;
        let usage = usage.expect("statistics");
        assert_eq!(
            (usage.cpus_limit, usage.cpus_soft_limit),
            (limit, Some(1.0))
        );
        assert_eq!(usage.disk_limit_bytes, None);
        let destroyed = world.containerizer.destroy(&spec.container_id).await;
        destroyed.expect("destroy");
        world.exited().await;
    }
}

#[tokio::test]
async fn tasks_survive_the_agent_and_their_ends_are_found() {
    let mut world = World::new().await;
    let lives = world.spec(Kind::Process, "lives", "while true; do sleep 0.05; done");
    let before = world.launch(&lives).await;
    let ends = ContainerSpec {
        last_output: 14,
        ..world.spec(
            Kind::Process,
            "ends",
            "while [ ! -e stop ]; do sleep 0.02; done; echo first; echo second; echo third >&2; exit 42",
        )
    };
    world.launch(&ends).await;
    let orphan = world.spec(Kind::Process, "orphan", "sleep 100333");
    world.launch(&orphan).await;
    eventually("the orphan runs", || is_running("100333")).await;
    world.containerizer.detach();
    std::fs::write(ends.sandbox.join("stop"), "").expect("write");
    let exit = world
        .config
        .runtime_dir
        .join(&ends.container_id)
        .join("exit");
    eventually("the shim has written the status", || exit.exists()).await;
    world.restart().await;
    let ids = [
        lives.container_id.clone(),
        ends.container_id.clone(),
        "never-was".into(),
    ];
    let found = world.containerizer.recover(&ids).await.expect("recover");
    assert_eq!(found[0].state, RecoveredState::Running(before));
    // What only its launch needed was forgotten, the variables first.
    let kept = found[0].spec.clone().expect("a specification");
    assert!(kept.environment.is_empty() && !lives.environment.is_empty());
    let environment = lives.environment.clone();
    assert_eq!(
        ContainerSpec {
            environment,
            ..kept
        },
        lives
    );
    match &found[1].state {
        RecoveredState::Exited(end) => {
            assert_eq!((end.exit, end.killed), (Exit::Code(42), false));
            assert_eq!(end.last_output, b"second\nthird\n");
        }
        other => panic!("{other:?}"),
    }
    assert_eq!(found[2].state, RecoveredState::Gone);
    assert!(!is_running("100333"), "the orphan is left");
    // The living one is attached: a kill works and its end arrives.
    world
        .containerizer
        .kill(&lives.container_id, None)
        .await
        .expect("kill");
    let end = world.exited().await;
    assert!(end.killed, "{end:?}");
    // Until it is removed, its end is found again and again.
    world.restart().await;
    let found = world
        .containerizer
        .recover(&ids[..1])
        .await
        .expect("recover");
    assert_eq!(found[0].state, RecoveredState::Exited(end));
}

/// Somebody removed the work folder while no agent was there: nothing on the disk tells of the
/// task any more, and no cgroup does.
async fn tasks_without_files_are_ended(namespaces: bool, marker: &str) {
    let bare = |it: &mut tepui_containerizer::Config| {
        let process = it.process.as_mut().expect("set");
        process.cgroups_hierarchy = None;
        process.namespaces = namespaces;
    };
    let mut world = World::with(bare).await;
    let mut other = World::with(bare).await;
    let theirs = other.spec(Kind::Process, "theirs", &format!("sleep {marker}8"));
    other.launch(&theirs).await;
    let family = format!("setsid sleep {marker} & sleep {marker}");
    let spec = world.spec(Kind::Process, "stray", &family);
    world.launch(&spec).await;
    eventually("it runs", || is_running(marker)).await;
    world.containerizer.detach();
    for entry in std::fs::read_dir(world.work.path())
        .expect("read")
        .flatten()
    {
        if entry.path().is_dir() {
            std::fs::remove_dir_all(entry.path()).expect("remove");
        }
    }
    world.restart().await;
    world.containerizer.recover(&[]).await.expect("recover");
    assert!(!is_running(marker), "the task is left");
    assert!(
        is_running(&format!("{marker}8")),
        "another agent's task is gone"
    );
}

#[tokio::test]
async fn tasks_without_files_are_ended_in_namespaces() {
    tasks_without_files_are_ended(true, "100666").await;
}

#[tokio::test]
async fn tasks_without_files_are_ended_without_namespaces() {
    tasks_without_files_are_ended(false, "100888").await;
}

/// In a bare root entered by `chroot`, `/` is no mount point, and the kernel makes no mount
/// namespace of use: what cannot be had must not be offered.
#[test]
fn what_a_chroot_does_not_allow_is_not_offered() {
    let root = tempfile::tempdir().expect("a temporary directory");
    let shim = common::shim();
    let libraries = std::process::Command::new("ldd").arg(&shim).output();
    let libraries = String::from_utf8(libraries.expect("run ldd").stdout).expect("text");
    let files = libraries
        .split_whitespace()
        .filter(|it| it.starts_with('/'));
    for file in files.chain(shim.to_str()) {
        let to = root.path().join(file.trim_start_matches('/'));
        std::fs::create_dir_all(to.parent().expect("a folder")).expect("create");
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

/// Filters of system calls that are older than `clone3` refuse it, and allow what else makes namespaces.
#[test]
fn a_namespace_that_tasks_are_not_forked_into_is_not_offered() {
    let word = |code, value, no| libc::sock_filter {
        code: code as u16,
        jt: 0,
        jf: no,
        k: value as u32,
    };
    let mut filter = [
        word(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, 0, 0),
        word(libc::BPF_JMP | libc::BPF_JEQ, libc::SYS_clone3, 1),
        word(libc::BPF_RET, libc::SECCOMP_RET_ERRNO.into(), 0),
        word(libc::BPF_RET, libc::SECCOMP_RET_ALLOW.into(), 0),
    ];
    filter[2].k |= libc::ENOSYS as u32;
    let mut command = std::process::Command::new(common::shim());
    command.arg("probe");
    let refuse = move || {
        let program = libc::sock_fprog {
            len: filter.len() as u16,
            filter: filter.as_mut_ptr(),
        };
        // SAFETY: a plain system call; the program is valid for its length.
        match unsafe { libc::prctl(libc::PR_SET_SECCOMP, libc::SECCOMP_MODE_FILTER, &program) } {
            0 => Ok(()),
            _ => Err(std::io::Error::last_os_error()),
        }
    };
    // SAFETY: between fork and exec it makes one system call, and takes no memory.
    unsafe { std::os::unix::process::CommandExt::pre_exec(&mut command, refuse) };
    let output = command.output().expect("run the probe");
    assert_eq!(String::from_utf8_lossy(&output.stdout), "mount\n");
}

#[tokio::test]
async fn a_killed_shim_takes_the_task_along() {
    let mut world = World::new().await;
    let spec = world.spec(
        Kind::Process,
        "shimless",
        "setsid sleep 100444 & sleep 100444",
    );
    world.launch(&spec).await;
    eventually("it runs", || is_running("100444")).await;
    let state = read(
        world
            .config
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
    let end = world.exited().await;
    assert_eq!(end.exit, Exit::Unknown);
    eventually("all are dead", || !is_running("100444")).await;
}

/// The one that forks the others is nobody's parent that counts.
#[tokio::test]
async fn the_shim_that_waits_may_be_killed() {
    let mut world = World::new().await;
    let command = "while [ ! -e stop ]; do sleep 0.02; done; exit 3";
    let lives = world.spec(Kind::Process, "lives", command);
    world.launch(&lives).await;
    let runtime = world.config.runtime_dir.to_string_lossy().into_owned();
    let waiting = || {
        let is_ours = |it: &procfs::process::Process| {
            let words = it.cmdline().unwrap_or_default();
            matches!(&words[..], [_, mode, room] if mode == "ready" && room.starts_with(&runtime))
        };
        let all = procfs::process::all_processes().expect("read /proc");
        let mut all = all.flatten();
        all.find(is_ours).map(|it| it.pid)
    };
    let first = waiting().expect("a shim that waits");
    // SAFETY: plain system call on a process of this test.
    unsafe { libc::kill(first, libc::SIGKILL) };
    eventually("it is dead", || waiting().is_none()).await;

    let next = world.spec(Kind::Process, "next", "exit 4");
    assert_eq!(world.run(&next).await.exit, Exit::Code(4));
    assert!(waiting().is_some());
    std::fs::write(lives.sandbox.join("stop"), "").expect("write");
    assert_eq!(world.exited().await.exit, Exit::Code(3));
    // It ends with its agent.
    world.restart().await;
    eventually("none waits", || waiting().is_none()).await;
}

#[tokio::test]
async fn an_endless_writer_is_bounded() {
    let mut world = World::with(|it| {
        it.logs = LogBounds {
            bytes: 100_000,
            rotated: 2,
        };
    })
    .await;
    let spec = world.spec(Kind::Process, "writer", "yes; true");
    world.launch(&spec).await;
    let third = spec.sandbox.join("stdout.2");
    eventually("it was rotated twice", || third.exists()).await;
    world
        .containerizer
        .destroy(&spec.container_id)
        .await
        .expect("destroy");
    world.exited().await;
    let total: u64 = std::fs::read_dir(&spec.sandbox)
        .expect("read")
        .flatten()
        .map(|it| it.metadata().map_or(0, |it| it.len()))
        .sum();
    assert!((200_000..=300_000).contains(&total), "{total} bytes");
}

#[tokio::test]
async fn a_kill_before_the_start_is_a_failed_launch() {
    let mut world = World::new().await;
    let mut spec = world.spec(Kind::Process, "early", "true");
    // A server that takes the connection and says nothing.
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("bind");
    let address = listener.local_addr().expect("address");
    spec.command.uris = vec![wire::command_info::Uri {
        value: format!("http://{address}/file"),
        ..Default::default()
    }];
    world
        .containerizer
        .launch(spec.clone())
        .await
        .expect("launch");
    world
        .containerizer
        .kill(&spec.container_id, None)
        .await
        .expect("kill");
    match world.next().await {
        ContainerEvent::LaunchFailed { class, .. } => assert_eq!(class, FailureClass::Killed),
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn health_checks_kill_after_enough_failures() {
    let mut world = World::new().await;
    let mut spec = world.spec(Kind::Process, "health", "sleep 1000");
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
    world.launch(&spec).await;
    let (mut healthy_seen, mut check_seen, mut failures) = (false, false, Vec::new());
    while failures.last().is_none_or(|(_, kill)| !kill) {
        match world.next().await {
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
    world
        .containerizer
        .remove(&spec.container_id)
        .await
        .expect("remove");
    // The variables of a check do not outlive it on the disk.
    let mut left = std::fs::read_dir(&world.config.runtime_dir).expect("read");
    assert!(left.next().is_none(), "runtime files are left");
}

#[tokio::test]
async fn a_volume_within_another_is_not_covered() {
    let mut world = World::new().await;
    let [outer, inner] = ["outer", "inner"].map(|it| world.work.path().join(it));
    for folder in [&outer, &inner] {
        std::fs::create_dir(folder).expect("create");
    }
    for (id, first) in [("inner", true), ("outer", false)] {
        let mut spec = world.spec(Kind::Process, id, &format!("echo {id} >> data/log/rows"));
        spec.volumes = vec![
            (inner.clone(), "data/log".into(), false),
            (outer.clone(), "data".into(), false),
        ];
        if !first {
            spec.volumes.reverse();
        }
        let end = world.run(&spec).await;
        assert!(end.exit.is_success(), "{id}: {end:?}");
    }
    assert_eq!(read(inner.join("rows")), "inner\nouter\n");
}

#[tokio::test]
async fn volumes_are_mounted() {
    let mut world = World::new().await;
    let host = world.work.path().join("data");
    std::fs::create_dir(&host).expect("create");
    std::fs::write(host.join("file"), "content").expect("write");
    let mut spec = world.spec(
        Kind::Process,
        "volumes",
        "cat vol/file; echo x > vol/new && echo written; echo x > ro/new || echo refused",
    );
    spec.volumes = vec![
        (host.clone(), "vol".into(), false),
        (host.clone(), "ro".into(), true),
    ];
    world.run(&spec).await;
    let output = read(spec.sandbox.join("stdout"));
    assert_eq!(output, "contentwritten\nrefused\n");
    assert!(host.join("new").exists());
    // A folder of the sandbox at a second place, and the machine's processes beside ours.
    let look = format!(
        "echo x > a/file; cat b/file; test -e /proc/{}",
        std::process::id()
    );
    let mut spec = world.spec(Kind::Process, "own", &look);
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
    let end = world.run(&spec).await;
    assert_eq!(read(spec.sandbox.join("stdout")), "x\n", "{end:?}");
    assert_eq!(end.exit, Exit::Code(0));
    let mut spec = world.spec(Kind::Process, "escape", "true");
    spec.volumes = vec![(host, "../outside".into(), false)];
    world.containerizer.launch(spec).await.expect("launch");
    let event = world.next().await;
    assert!(matches!(
        event,
        ContainerEvent::LaunchFailed {
            class: FailureClass::Invalid,
            ..
        }
    ));
}

#[tokio::test]
async fn version_2_groups_are_killed_in_one_go() {
    let hierarchy = unified();
    let mut world = World::with(|it| {
        let process = it.process.as_mut().expect("set");
        process.cgroups_hierarchy = Some(hierarchy.clone());
        process.namespaces = false;
    })
    .await;
    let group = |id: &str| {
        hierarchy
            .join("tepui-test")
            .join(&world.config.owner)
            .join(id)
    };
    let spec = world.spec(Kind::Process, "v2", &daemon("100777"));
    let group = group(&spec.container_id);
    world.launch(&spec).await;
    eventually("the grandchild runs", || is_running("100777")).await;
    assert!(read(group.join("cgroup.procs")).lines().count() >= 3);
    world
        .containerizer
        .destroy(&spec.container_id)
        .await
        .expect("destroy");
    assert!(world.exited().await.killed);
    assert!(!is_running("100777"), "a grandchild is left");
    world
        .containerizer
        .remove(&spec.container_id)
        .await
        .expect("remove");
    assert!(!group.exists(), "the group is left");
}

/// What is meant for the agent's group or terminal, such as Ctrl-C, is not meant for shims.
#[tokio::test]
async fn shims_are_in_no_group_of_the_agent() {
    let mut world = World::new().await;
    for share_pid_namespace in [false, true] {
        let mut spec = world.spec(Kind::Process, "grouped", "exec sleep 1000");
        spec.container_id += &share_pid_namespace.to_string();
        spec.container = Some(wire::ContainerInfo {
            linux_info: Some(wire::LinuxInfo {
                share_pid_namespace: Some(share_pid_namespace),
                ..Default::default()
            }),
            ..Default::default()
        });
        let task = world.launch(&spec).await.pid as i32;
        let stat = |pid| {
            let process = procfs::process::Process::new(pid);
            process.and_then(|it| it.stat()).expect("a process")
        };
        let own = stat(std::process::id() as i32);
        let shim = stat(stat(task).ppid);
        // Before its shim was forked it was one that waits.
        for process in [stat(task), stat(shim.ppid), shim] {
            assert_ne!(process.pgrp, own.pgrp);
            assert_ne!(process.session, own.session);
        }
    }
}

/// Many images' start scripts write there, and servers have their logs there.
#[tokio::test]
async fn every_user_opens_his_output_by_name() {
    let mut world = World::new().await;
    let command = "echo one > /dev/stdout; echo two > /dev/stderr; echo three | tee /dev/stderr";
    let mut spec = world.spec(Kind::Process, "names", command);
    spec.user = Some("nobody".into());
    world.run(&spec).await;
    assert_eq!(read(spec.sandbox.join("stdout")), "one\nthree\n");
    assert_eq!(read(spec.sandbox.join("stderr")), "two\nthree\n");
}
