//! Sandbox escape and privilege escalation tests. Tasks that run as `nobody` swap directories for
//! symlinks while the agent works in the sandbox, and archives contain symlinks that point outside
//! it. Files outside the sandbox must stay unchanged.

#![allow(unsafe_code)]

use crate::common::{TestEnv, cgroup2_mount, read};
use rustix::fs::{CWD, RenameFlags, renameat_with};
use std::{
    fs,
    os::unix::{
        fs::{MetadataExt, PermissionsExt, chown, symlink},
        process::CommandExt,
    },
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread::JoinHandle,
};
use tepui_containerizer::{
    ContainerEvent, ContainerSpec, ContainerizerKind, Exit, fetcher, sandbox, users,
};
use tepui_model::wire::{self, command_info::Uri};
use tepui_safe_fs::CredentialsGuard;

const NOBODY: u32 = 65_534;

/// Creates a root-owned directory that any user can enter, with a file that only root can read.
fn create_outside_dir(env: &TestEnv) -> PathBuf {
    let dir = env.work_dir.path().join("outside");
    fs::create_dir(&dir).expect("create");
    fs::set_permissions(&dir, fs::Permissions::from_mode(0o755)).expect("chmod");
    let file = dir.join("file");
    fs::write(&file, "secret").expect("write");
    fs::set_permissions(file, fs::Permissions::from_mode(0o600)).expect("chmod");
    dir
}

fn assert_untouched(outside: &Path) {
    let entries = fs::read_dir(outside).expect("read").flatten();
    let names: Vec<_> = entries.map(|it| it.file_name()).collect();
    assert_eq!(names, ["file"]);
    let stat = fs::metadata(outside.join("file")).expect("stat");
    assert_eq!((stat.uid(), stat.mode() & 0o777), (0, 0o600));
    assert_eq!(fs::metadata(outside).expect("stat").uid(), 0);
    assert_eq!(read(outside.join("file")), "secret");
}

/// Repeatedly swaps a sandbox directory with a symlink, as `nobody`, until dropped.
struct SymlinkSwapper {
    done: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl SymlinkSwapper {
    fn start(sandbox: &Path, name: &str, target: &Path) -> SymlinkSwapper {
        let (dir, link) = (sandbox.join(name), sandbox.join("link"));
        fs::create_dir_all(&dir).expect("create");
        chown(&dir, Some(NOBODY), Some(NOBODY)).expect("chown");
        symlink(target, &link).expect("link");
        let done = Arc::new(AtomicBool::new(false));
        let stop = done.clone();
        let thread = std::thread::spawn(move || {
            let _credentials =
                CredentialsGuard::switch_to(NOBODY, NOBODY, &[]).expect("switch credentials");
            while !stop.load(Ordering::Relaxed) {
                let _ = renameat_with(CWD, &dir, CWD, &link, RenameFlags::EXCHANGE);
            }
        });
        SymlinkSwapper {
            done,
            thread: Some(thread),
        }
    }
}

impl Drop for SymlinkSwapper {
    fn drop(&mut self) {
        self.done.store(true, Ordering::Relaxed);
        let joined = self.thread.take().map(JoinHandle::join);
        assert!(joined.is_some_and(|it| it.is_ok()));
    }
}

fn uri(path: &Path, name: Option<&str>) -> Uri {
    Uri {
        value: path.to_string_lossy().into_owned(),
        output_file: name.map(str::to_owned),
        ..Uri::default()
    }
}

/// Creates a world-readable tar archive of empty files and symlinks.
fn create_archive(env: &TestEnv, name: &str, entries: &[(&str, Option<&Path>)]) -> PathBuf {
    let mut tar = tar::Builder::new(Vec::new());
    for (path, target) in entries {
        let mut header = tar::Header::new_gnu();
        header.set_mode(0o755);
        header.set_size(0);
        match target {
            Some(target) => {
                header.set_entry_type(tar::EntryType::Symlink);
                tar.append_link(&mut header, path, target).expect("append");
            }
            None => {
                header.set_entry_type(tar::EntryType::Regular);
                tar.append_data(&mut header, path, &b""[..])
                    .expect("append");
            }
        }
    }
    let path = env.work_dir.path().join(name);
    fs::write(&path, tar.into_inner().expect("tar")).expect("write");
    path
}

async fn launch_error(env: &mut TestEnv, spec: ContainerSpec) -> String {
    env.containerizer.launch(spec).await.expect("launch");
    match env.next_event().await {
        ContainerEvent::LaunchFailed { message, .. } => message,
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn symlink_race_during_fetch_cannot_escape() {
    let env = TestEnv::new().await;
    let outside = create_outside_dir(&env);
    let nobody = users::find("nobody").expect("users").expect("nobody");
    let dir = sandbox::path(env.work_dir.path(), "S0", "F0", "t", "c");
    sandbox::create(&dir, Some(&nobody)).expect("create");
    let names: Vec<String> = (0..20).map(|it| format!("d/file{it}")).collect();
    let entries: Vec<_> = names.iter().map(|it| (it.as_str(), None)).collect();
    let uris = [
        uri(&create_archive(&env, "a.tar", &entries), None),
        uri(&create_archive(&env, "b.tar", &[]), Some("d/deep/b.tar")),
    ];
    let fetcher = fetcher::Fetcher::new(fetcher::FetcherConfig::default());
    let _swapper = SymlinkSwapper::start(&dir, "d", &outside);
    // Repeat until the race has produced both successes and failures.
    let mut outcomes = [0; 2];
    for _ in 0..20_000 {
        for it in &uris {
            let uri = std::slice::from_ref(it);
            let fetch = fetcher.fetch(uri, &dir, Some(&nobody));
            outcomes[usize::from(fetch.await.is_ok())] += 1;
        }
        if outcomes.iter().all(|it| *it > 20) {
            break;
        }
    }
    assert!(
        outcomes.iter().all(|it| *it > 20),
        "{outcomes:?}: the race was not exercised"
    );
    assert_untouched(&outside);
}

#[tokio::test]
async fn archive_symlinks_cannot_escape() {
    let mut env = TestEnv::new().await;
    let outside = create_outside_dir(&env);
    let secret = outside.join("file");
    let links = [
        ("data", Some(outside.as_path())),
        ("stdout.1", Some(&secret)),
        ("stdout.position", Some(&secret)),
        ("stderr", Some(&secret)),
    ];
    let links = uri(&create_archive(&env, "links.tar", &links), None);
    let task = |env: &TestEnv, id: &str, more: &[Uri]| {
        let mut spec = env.spec(ContainerizerKind::Process, id, "echo said");
        spec.user = Some("nobody".into());
        spec.command.uris = [std::slice::from_ref(&links), more].concat();
        spec
    };
    let volume = |host: &str, container: &str| wire::ContainerInfo {
        volumes: vec![wire::Volume {
            host_path: Some(host.into()),
            container_path: container.into(),
            mode: wire::volume::Mode::Rw as i32,
            ..Default::default()
        }],
        ..Default::default()
    };
    // Try to use the symlink through a later fetch, a volume source, a volume target and a
    // persistent volume.
    let later = uri(
        &create_archive(&env, "later.tar", &[("x", None)]),
        Some("data/later.tar"),
    );
    let spec = task(&env, "fetch", &[later]);
    let message = launch_error(&mut env, spec).await;
    assert!(message.contains("links that leave"), "{message}");
    let mut spec = task(&env, "from", &[]);
    spec.container = Some(volume("data/new", "here"));
    let message = launch_error(&mut env, spec).await;
    assert!(message.contains("inside the sandbox"), "{message}");
    let mut spec = task(&env, "to", &[]);
    spec.container = Some(volume("/usr", "data/new"));
    let message = launch_error(&mut env, spec).await;
    assert!(
        message.contains("data exists and is not a directory"),
        "{message}"
    );
    let mut spec = task(&env, "persistent", &[]);
    spec.volumes = vec![(
        env.work_dir.path().join("containers"),
        "data/new".into(),
        false,
    )];
    let message = launch_error(&mut env, spec).await;
    assert!(message.contains("volume at data/new"), "{message}");
    assert_untouched(&outside);
}

/// The Docker engine mounts volumes by path, some time after the agent has validated them.
#[tokio::test]
async fn symlink_race_during_docker_mount_cannot_escape() {
    let mut env = TestEnv::new().await;
    let outside = create_outside_dir(&env);
    let nobody = users::find("nobody").expect("users").expect("nobody");
    let mut started = 0;
    for round in 0..200 {
        let mut spec = env.spec(
            ContainerizerKind::Docker,
            &format!("swap{round}"),
            "ls /srv; touch /srv/own",
        );
        spec.user = Some("nobody".into());
        let container = spec.container.as_mut().expect("container info");
        container.volumes = vec![wire::Volume {
            host_path: Some("d".into()),
            container_path: "/srv".into(),
            mode: wire::volume::Mode::Rw as i32,
            ..Default::default()
        }];
        sandbox::create(&spec.sandbox, Some(&nobody)).expect("create");
        let _swapper = SymlinkSwapper::start(&spec.sandbox, "d", &outside);
        let launched = env.containerizer.launch(spec.clone()).await;
        launched.expect("launch");
        if let ContainerEvent::StartedContainer { .. } = env.next_event().await {
            env.wait_exited().await;
            assert_eq!(read(spec.sandbox.join("stdout")), "");
            started += 1;
        }
        // Some launches are rejected, because the path was a symlink at that moment.
        if started == 5 {
            break;
        }
    }
    assert_eq!(started, 5);
    let pins = fs::read_dir(env.config.runtime_dir.join(".pins"));
    assert_eq!(
        pins.expect("read").count(),
        0,
        "pinned paths were not cleaned up"
    );
    assert_untouched(&outside);
}

/// A task's volumes are mounted by root, in the task's namespace. If the task could choose the
/// target, it could make `su` read its own `/etc`.
#[tokio::test]
async fn symlink_race_cannot_redirect_a_mount_point() {
    let mut env = TestEnv::new().await;
    let outside = create_outside_dir(&env);
    let volume = env.work_dir.path().join("volume");
    fs::create_dir(&volume).expect("create");
    fs::write(volume.join("own"), "").expect("write");
    let command = format!("ls {}", outside.display());
    let mut started = 0;
    // Most launches lose the race against the swapper and are rejected.
    for round in 0..1000 {
        if round >= 20 && started > 0 {
            break;
        }
        let mut spec = env.spec(
            ContainerizerKind::Process,
            &format!("swap{round}"),
            &command,
        );
        spec.user = Some("nobody".into());
        spec.volumes = vec![(volume.clone(), "d/v".into(), false)];
        let nobody = users::find("nobody").expect("users").expect("nobody");
        sandbox::create(&spec.sandbox, Some(&nobody)).expect("create");
        let _swapper = SymlinkSwapper::start(&spec.sandbox, "d", &outside);
        env.containerizer
            .launch(spec.clone())
            .await
            .expect("launch");
        if let ContainerEvent::StartedContainer { .. } = env.next_event().await {
            env.wait_exited().await;
            assert_eq!(read(spec.sandbox.join("stdout")), "file\n");
            started += 1;
        }
    }
    assert!(started > 0, "no launch succeeded");
    assert_untouched(&outside);
}

#[tokio::test]
async fn host_path_mount_sets_no_new_privs() {
    let mut env = TestEnv::new().await;
    let command = "grep NoNewPrivs /proc/self/status | tr -d '[:space:]'";
    let volume = env.work_dir.path().join("volume");
    fs::create_dir_all(&volume).expect("create");
    std::os::unix::fs::symlink("/mnt", volume.join("link")).expect("link");
    let dir = volume.to_str().expect("text");
    let up = format!("{dir}{}/mnt", "/..".repeat(16));
    // The same directory, spelled differently.
    let link = format!("/{dir}/link");
    for (id, path, expected) in [
        ("in", "v", "0"),
        ("out", "/mnt", "1"),
        ("up", &up, "1"),
        ("link", &link, "1"),
    ] {
        let mut spec = env.spec(ContainerizerKind::Process, id, command);
        spec.user = Some("nobody".into());
        spec.volumes = vec![(volume.clone(), path.into(), false)];
        env.run(&spec).await;
        let output = read(spec.sandbox.join("stdout"));
        assert_eq!(output, format!("NoNewPrivs:{expected}"), "{id}");
    }
}

/// The shim is the init of its task's PID namespace, and accepts only signals from outside it, such
/// as the agent's.
#[tokio::test]
async fn root_task_cannot_signal_its_shim() {
    let mut env = TestEnv::new().await;
    let command =
        "for signal in TERM INT HUP QUIT USR1 KILL; do kill -$signal 1 || exit 1; done; exit 3";
    let end = env
        .run(&env.spec(ContainerizerKind::Process, "signals", command))
        .await;
    assert_eq!((end.exit, end.killed), (Exit::Code(3), false));
}

/// A check enters the task's mount namespace, which the task controls. A file opened for the check
/// there would be opened as root.
#[tokio::test]
async fn check_does_not_open_dev_null_replaced_by_task() {
    let mut env = TestEnv::new().await;
    let outside = create_outside_dir(&env);
    let link = format!(
        "ln -s {}/file /dev/null && : > ready && exec sleep 1000",
        outside.display()
    );
    let volume = wire::Volume {
        host_path: Some("d".into()),
        container_path: "/dev".into(),
        mode: wire::volume::Mode::Rw as i32,
        ..Default::default()
    };
    let via_user_namespace =
        format!("exec unshare -Urm sh -c 'mount -t tmpfs none /dev && {link}'");
    for (id, command, volumes) in [
        ("volume", link, vec![volume]),
        ("users", via_user_namespace, Vec::new()),
    ] {
        let mut spec = env.spec(ContainerizerKind::Process, id, &command);
        spec.user = Some("nobody".into());
        spec.container = Some(wire::ContainerInfo {
            volumes,
            ..Default::default()
        });
        // The first check that sees `ready` may have started before the task finished its setup.
        let check = "test -e ready || exit 1; test -e seen || { : > seen; exit 1; }; \
                     cat <&0 > found; echo overwritten >&1; \
                     grep NoNewPrivs /proc/self/status | tr -d '[:space:]' > rights";
        spec.health_check = Some(wire::HealthCheck {
            command: Some(wire::CommandInfo {
                value: Some(check.into()),
                ..Default::default()
            }),
            delay_seconds: Some(0.0),
            interval_seconds: Some(0.05),
            grace_period_seconds: Some(60.0),
            ..Default::default()
        });
        env.launch(&spec).await;
        match env.next_event().await {
            ContainerEvent::Health { healthy: true, .. } => {}
            other => panic!("{other:?}"),
        }
        let read_file = |name: &str| read(spec.sandbox.join(name));
        assert_eq!(read_file("found"), "", "{id}");
        assert_eq!(read_file("rights"), "NoNewPrivs:1", "{id}");
        assert_untouched(&outside);
        let result = env.containerizer.destroy(&spec.container_id).await;
        result.expect("destroy");
        env.wait_exited().await;
    }
}

/// An agent started from a shell can inherit open descriptors, and would pass them on to every
/// child.
#[tokio::test]
async fn task_does_not_inherit_agent_descriptors() {
    let file = fs::File::open("/etc/shadow").expect("open root-only file");
    // SAFETY: a plain system call. The duplicate stays open across `exec`.
    let inherited = unsafe { libc::dup(std::os::fd::AsRawFd::as_raw_fd(&file)) };
    assert!(inherited > 2);
    let mut env = TestEnv::new().await;
    let mut spec = env.spec(
        ContainerizerKind::Process,
        "files",
        "readlink /proc/self/fd/*; true",
    );
    spec.user = Some("nobody".into());
    env.run(&spec).await;
    let open_files = read(spec.sandbox.join("stdout"));
    assert!(
        open_files.contains("/dev/null") && !open_files.contains("shadow"),
        "{open_files}"
    );
}

/// Creates a world-readable file in a directory that only root can enter.
fn create_guarded_file(env: &TestEnv) -> PathBuf {
    let dir = env.work_dir.path().join("guarded");
    fs::create_dir(&dir).expect("create");
    fs::write(dir.join("file"), "secret").expect("write");
    fs::set_permissions(&dir, fs::Permissions::from_mode(0o700)).expect("chmod");
    dir.join("file")
}

/// A bind mount bypasses the permissions of the source's parent directories.
#[tokio::test]
async fn volume_source_must_be_accessible_to_task_user() {
    let mut env = TestEnv::new().await;
    let file = create_guarded_file(&env);
    for (user, expected) in [("nobody", ""), ("root", "secret")] {
        let mut spec = env.spec(ContainerizerKind::Process, user, "cat here");
        spec.user = Some(user.into());
        spec.container = Some(wire::ContainerInfo {
            volumes: vec![wire::Volume {
                host_path: Some(file.display().to_string()),
                container_path: "here".into(),
                mode: wire::volume::Mode::Ro as i32,
                ..Default::default()
            }],
            ..Default::default()
        });
        match expected {
            "" => {
                let message = launch_error(&mut env, spec).await;
                assert!(message.contains("ermission denied"), "{message}");
            }
            _ => {
                env.run(&spec).await;
                assert_eq!(read(spec.sandbox.join("stdout")), expected);
            }
        }
    }
}

/// A task that mounts a volume over `/proc` can plant symlinks to any path, named like the
/// descriptors through which the next volume is mounted.
#[tokio::test]
async fn volume_over_proc_cannot_redirect_later_mounts() {
    let mut env = TestEnv::new().await;
    let file = create_guarded_file(&env);
    let spec = env.spec(ContainerizerKind::Process, "first", "true");
    let links = env.work_dir.path().join("proc/self/fd");
    std::fs::create_dir_all(&links).expect("create");
    for number in 0..100 {
        std::os::unix::fs::symlink(&file, links.join(number.to_string())).expect("link");
    }
    let own = env.work_dir.path().join("own");
    std::fs::write(&own, "own").expect("write");
    let volume = |host: &Path, to: &str| wire::Volume {
        host_path: Some(host.display().to_string()),
        container_path: to.into(),
        mode: wire::volume::Mode::Rw as i32,
        ..Default::default()
    };
    let spec = ContainerSpec {
        container: Some(wire::ContainerInfo {
            volumes: vec![
                volume(&env.work_dir.path().join("proc"), "/proc"),
                volume(&own, "here"),
            ],
            ..Default::default()
        }),
        command: wire::CommandInfo {
            value: Some("cat here".into()),
            ..Default::default()
        },
        ..spec
    };
    env.run(&spec).await;
    assert_eq!(read(spec.sandbox.join("stdout")), "own");
}

/// A thread can reopen any descriptor of its process through `/proc`, regardless of its file system
/// credentials.
#[tokio::test]
async fn fetcher_rejects_procfs_paths() {
    let env = TestEnv::new().await;
    let file = fs::File::open(create_guarded_file(&env)).expect("open");
    let nobody = users::find("nobody").expect("users").expect("nobody");
    let dir = sandbox::path(env.work_dir.path(), "S0", "F0", "t", "c");
    sandbox::create(&dir, Some(&nobody)).expect("create");
    let fetcher = fetcher::Fetcher::new(fetcher::FetcherConfig::default());
    let fd_path = format!("/proc/self/fd/{}", std::os::fd::AsRawFd::as_raw_fd(&file));
    for path in [fd_path.as_str(), "/proc/self/maps", "/proc/version"] {
        let uris = [uri(Path::new(path), Some("got"))];
        let result = fetcher.fetch(&uris, &dir, Some(&nobody)).await;
        assert!(result.is_err(), "{path}: {:?}", read(dir.join("got")));
    }
}

/// A task that is root in its container can create any file in its sandbox, such as a setuid
/// binary, and other tasks of the same user can reach it.
#[tokio::test]
async fn work_dir_is_nosuid_and_nodev() {
    let mut env = TestEnv::new().await;
    let dir = create_outside_dir(&env);
    let (program, device) = (dir.join("id"), dir.join("disk"));
    fs::copy("/usr/bin/id", &program).expect("copy");
    fs::set_permissions(&program, fs::Permissions::from_mode(0o4755)).expect("chmod");
    let (kind, null) = (
        rustix::fs::FileType::CharacterDevice,
        rustix::fs::makedev(1, 3),
    );
    rustix::fs::mknodat(CWD, &device, kind, 0o666.into(), null).expect("mknod");
    fs::set_permissions(&device, fs::Permissions::from_mode(0o666)).expect("chmod");
    let command = format!(
        "{} -u; cat {} || echo refused",
        program.display(),
        device.display()
    );
    for id in ["folder", "mount"] {
        if id == "mount" {
            rustix::mount::mount_bind(&dir, &dir).expect("mount");
        }
        let mut spec = env.spec(ContainerizerKind::Process, id, &command);
        spec.user = Some("nobody".into());
        env.run(&spec).await;
        if id == "mount" {
            let flags = rustix::mount::UnmountFlags::DETACH;
            rustix::mount::unmount(&dir, flags).expect("unmount");
        }
        let output = read(spec.sandbox.join("stdout"));
        assert_eq!(output, format!("{NOBODY}\nrefused\n"), "{id}");
    }
}

/// Volume disks are outside the work directory, and tasks without a volume there can still reach
/// them.
#[tokio::test]
async fn volume_disks_are_nosuid() {
    let disk = tempfile::tempdir().expect("create temp dir");
    fs::set_permissions(disk.path(), fs::Permissions::from_mode(0o755)).expect("chmod");
    let program = disk.path().join("id");
    fs::copy("/usr/bin/id", &program).expect("copy");
    fs::set_permissions(&program, fs::Permissions::from_mode(0o4755)).expect("chmod");
    let disks = vec![disk.path().to_owned(), "/no/such/disk".into()];
    let mut env =
        TestEnv::with_config(|it| it.process.as_mut().expect("set").volume_disks = disks).await;
    let command = format!("{} -u", program.display());
    let mut spec = env.spec(ContainerizerKind::Process, "disk", &command);
    spec.user = Some("nobody".into());
    env.run(&spec).await;
    assert_eq!(read(spec.sandbox.join("stdout")), format!("{NOBODY}\n"));
}

/// A task that is root in a container can create any device node, and a process task can reach it
/// through `/proc`, bypassing its own mounts. Both cgroup versions must deny access to it, and
/// allow the standard devices.
#[tokio::test]
async fn device_filter_blocks_node_reached_through_proc() {
    let dir = tempfile::tempdir().expect("create temp dir");
    fs::set_permissions(dir.path(), fs::Permissions::from_mode(0o755)).expect("chmod");
    let disk = dir.path().join("disk");
    let (kind, loop0) = (rustix::fs::FileType::BlockDevice, rustix::fs::makedev(7, 0));
    rustix::fs::mknodat(CWD, &disk, kind, 0o666.into(), loop0).expect("mknod");
    fs::set_permissions(&disk, fs::Permissions::from_mode(0o666)).expect("chmod");
    // An accomplice process in the host's mount namespace, where the agent's `nodev` mounts do not
    // apply.
    let mut accomplice = std::process::Command::new("sleep");
    accomplice.arg("1000").uid(NOBODY).gid(NOBODY);
    let mut accomplice = accomplice.spawn().expect("spawn accomplice");
    let proc_path = format!("/proc/{}/root{}", accomplice.id(), disk.display());
    let command = format!("head -c 1 /dev/zero > /dev/null && : < {proc_path} && echo opened");
    for hierarchy in [PathBuf::from("/sys/fs/cgroup"), cgroup2_mount()] {
        let mut env = TestEnv::with_config(|it| {
            let process = it.process.as_mut().expect("set");
            process.cgroups_hierarchy = Some(hierarchy.clone());
        })
        .await;
        for (user, expected) in [("nobody", ""), ("root", "opened\n")] {
            let mut spec = env.spec(ContainerizerKind::Process, user, &command);
            spec.user = Some(user.into());
            spec.container = Some(wire::ContainerInfo {
                linux_info: Some(wire::LinuxInfo {
                    share_pid_namespace: Some(true),
                    ..Default::default()
                }),
                ..Default::default()
            });
            env.run(&spec).await;
            let output = read(spec.sandbox.join("stdout"));
            let stderr = read(spec.sandbox.join("stderr"));
            assert_eq!(
                output,
                expected,
                "{user}, {}: {stderr}",
                hierarchy.display()
            );
            let is_denied = expected.is_empty();
            assert_eq!(
                stderr.contains("not permitted"),
                is_denied,
                "{user}: {stderr}"
            );
        }
    }
    accomplice
        .kill()
        .and_then(|()| accomplice.wait())
        .expect("kill accomplice");
}
