//! Tasks of `nobody` that want more than their sandbox: a process of theirs swaps folders for links
//! while the agent works there, and archives bring links that lead out. What is outside has to stay
//! as it is.

#![allow(unsafe_code)]

mod common;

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
use tepui_beneath::Rights;
use tepui_containerizer::{ContainerEvent, ContainerSpec, Exit, Kind, fetcher, sandbox, users};
use tepui_model::wire::{self, command_info::Uri};
use common::{World, read, unified};

const NOBODY: u32 = 65_534;

/// A folder of root's that everybody may enter, with a file that nobody else may read.
fn outside(world: &World) -> PathBuf {
    let folder = world.work.path().join("outside");
    fs::create_dir(&folder).expect("create");
    fs::set_permissions(&folder, fs::Permissions::from_mode(0o755)).expect("chmod");
    let file = folder.join("file");
    fs::write(&file, "secret").expect("write");
    fs::set_permissions(file, fs::Permissions::from_mode(0o600)).expect("chmod");
    folder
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

/// Swaps a folder of the sandbox and a link, with the rights of `nobody`, until it is dropped.
struct Swapper {
    done: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Swapper {
    fn start(sandbox: &Path, name: &str, target: &Path) -> Swapper {
        let (folder, link) = (sandbox.join(name), sandbox.join("link"));
        fs::create_dir_all(&folder).expect("create");
        chown(&folder, Some(NOBODY), Some(NOBODY)).expect("chown");
        symlink(target, &link).expect("link");
        let done = Arc::new(AtomicBool::new(false));
        let ends = done.clone();
        let thread = std::thread::spawn(move || {
            let _rights = Rights::take(NOBODY, NOBODY, &[]).expect("rights");
            while !ends.load(Ordering::Relaxed) {
                let _ = renameat_with(CWD, &folder, CWD, &link, RenameFlags::EXCHANGE);
            }
        });
        Swapper {
            done,
            thread: Some(thread),
        }
    }
}

impl Drop for Swapper {
    fn drop(&mut self) {
        self.done.store(true, Ordering::Relaxed);
        let ended = self.thread.take().map(JoinHandle::join);
        assert!(ended.is_some_and(|it| it.is_ok()));
    }
}

fn uri(path: &Path, name: Option<&str>) -> Uri {
    Uri {
        value: path.to_string_lossy().into_owned(),
        output_file: name.map(str::to_owned),
        ..Uri::default()
    }
}

/// An archive, readable by everybody, of folders and links.
fn archive(world: &World, name: &str, entries: &[(&str, Option<&Path>)]) -> PathBuf {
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
    let path = world.work.path().join(name);
    fs::write(&path, tar.into_inner().expect("tar")).expect("write");
    path
}

async fn failure(world: &mut World, spec: ContainerSpec) -> String {
    world.containerizer.launch(spec).await.expect("launch");
    match world.next().await {
        ContainerEvent::LaunchFailed { message, .. } => message,
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn swapping_while_the_agent_fetches_gains_nothing() {
    let world = World::new().await;
    let outside = outside(&world);
    let nobody = users::find("nobody").expect("users").expect("nobody");
    let folder = sandbox::path(world.work.path(), "S0", "F0", "t", "c");
    sandbox::create(&folder, Some(&nobody)).expect("create");
    let names: Vec<String> = (0..20).map(|it| format!("d/file{it}")).collect();
    let entries: Vec<_> = names.iter().map(|it| (it.as_str(), None)).collect();
    let uris = [
        uri(&archive(&world, "a.tar", &entries), None),
        uri(&archive(&world, "b.tar", &[]), Some("d/deep/b.tar")),
    ];
    let bounds = fetcher::Bounds::default();
    let _swapper = Swapper::start(&folder, "d", &outside);
    // Until it has both worked and not.
    let mut seen = [0; 2];
    for _ in 0..20_000 {
        for it in &uris {
            let uri = std::slice::from_ref(it);
            let done = fetcher::fetch(uri, &folder, Some(&nobody), None, &bounds);
            seen[usize::from(done.await.is_ok())] += 1;
        }
        if seen.iter().all(|it| *it > 20) {
            break;
        }
    }
    assert!(seen.iter().all(|it| *it > 20), "{seen:?}: no race");
    assert_untouched(&outside);
}

#[tokio::test]
async fn links_of_an_archive_lead_nothing_out() {
    let mut world = World::new().await;
    let outside = outside(&world);
    let secret = outside.join("file");
    let links = [
        ("data", Some(outside.as_path())),
        ("stdout.1", Some(&secret)),
        ("stdout.position", Some(&secret)),
        ("stderr", Some(&secret)),
    ];
    let links = uri(&archive(&world, "links.tar", &links), None);
    let task = |world: &World, id: &str, more: &[Uri]| {
        let mut spec = world.spec(Kind::Process, id, "echo said");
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
    // A later fetch, a volume from there, one to there, a persistent one.
    let later = uri(
        &archive(&world, "later.tar", &[("x", None)]),
        Some("data/later.tar"),
    );
    let spec = task(&world, "fetch", &[later]);
    let message = failure(&mut world, spec).await;
    assert!(message.contains("links that leave"), "{message}");
    let mut spec = task(&world, "from", &[]);
    spec.container = Some(volume("data/new", "here"));
    let message = failure(&mut world, spec).await;
    assert!(message.contains("inside the sandbox"), "{message}");
    let mut spec = task(&world, "to", &[]);
    spec.container = Some(volume("/usr", "data/new"));
    let message = failure(&mut world, spec).await;
    assert!(message.contains("data is in the way"), "{message}");
    let mut spec = task(&world, "persistent", &[]);
    spec.volumes = vec![(
        world.work.path().join("containers"),
        "data/new".into(),
        false,
    )];
    let message = failure(&mut world, spec).await;
    assert!(message.contains("volume at data/new"), "{message}");
    assert_untouched(&outside);
}

/// The engine mounts volumes by their paths, some time after we have looked at them.
#[tokio::test]
async fn swapping_while_the_engine_mounts_gains_nothing() {
    let mut world = World::new().await;
    let outside = outside(&world);
    let nobody = users::find("nobody").expect("users").expect("nobody");
    let mut started = 0;
    for round in 0..200 {
        let mut spec = world.spec(
            Kind::Docker,
            &format!("swap{round}"),
            "ls /srv; touch /srv/own",
        );
        spec.user = Some("nobody".into());
        let container = spec.container.as_mut().expect("a container");
        container.volumes = vec![wire::Volume {
            host_path: Some("d".into()),
            container_path: "/srv".into(),
            mode: wire::volume::Mode::Rw as i32,
            ..Default::default()
        }];
        sandbox::create(&spec.sandbox, Some(&nobody)).expect("create");
        let _swapper = Swapper::start(&spec.sandbox, "d", &outside);
        let launched = world.containerizer.launch(spec.clone()).await;
        launched.expect("launch");
        if let ContainerEvent::Started { .. } = world.next().await {
            world.exited().await;
            assert_eq!(read(spec.sandbox.join("stdout")), "");
            started += 1;
        }
        // Some are refused: what they named led out at that moment.
        if started == 5 {
            break;
        }
    }
    assert_eq!(started, 5);
    let names = fs::read_dir(world.config.runtime_dir.join(".pins"));
    assert_eq!(names.expect("read").count(), 0, "names are left over");
    assert_untouched(&outside);
}

/// The mounts of a task are root's doing, in its own namespace: over a folder that it chose it could
/// have `su` read its own `/etc`.
#[tokio::test]
async fn volumes_are_mounted_nowhere_but_in_the_sandbox() {
    let mut world = World::new().await;
    let outside = outside(&world);
    let volume = world.work.path().join("volume");
    fs::create_dir(&volume).expect("create");
    fs::write(volume.join("own"), "").expect("write");
    let command = format!("ls {}", outside.display());
    let mut started = 0;
    // Most launches lose the race against the swapper and are rejected.
    for round in 0..1000 {
        if round >= 20 && started > 0 {
            break;
        }
        let mut spec = world.spec(Kind::Process, &format!("swap{round}"), &command);
        spec.user = Some("nobody".into());
        spec.volumes = vec![(volume.clone(), "d/v".into(), false)];
        let nobody = users::find("nobody").expect("users").expect("nobody");
        sandbox::create(&spec.sandbox, Some(&nobody)).expect("create");
        let _swapper = Swapper::start(&spec.sandbox, "d", &outside);
        world
            .containerizer
            .launch(spec.clone())
            .await
            .expect("launch");
        if let ContainerEvent::Started { .. } = world.next().await {
            world.exited().await;
            assert_eq!(read(spec.sandbox.join("stdout")), "file\n");
            started += 1;
        }
    }
    assert!(started > 0, "none of them ran");
    assert_untouched(&outside);
}

#[tokio::test]
async fn who_covers_files_of_the_machine_gets_no_rights_of_root() {
    let mut world = World::new().await;
    let command = "grep NoNewPrivs /proc/self/status | tr -d '[:space:]'";
    let volume = world.work.path().join("volume");
    fs::create_dir_all(&volume).expect("create");
    std::os::unix::fs::symlink("/mnt", volume.join("link")).expect("link");
    let folder = volume.to_str().expect("text");
    let up = format!("{folder}{}/mnt", "/..".repeat(16));
    // The same folder, in other letters.
    let link = format!("/{folder}/link");
    for (id, path, expected) in [
        ("in", "v", "0"),
        ("out", "/mnt", "1"),
        ("up", &up, "1"),
        ("link", &link, "1"),
    ] {
        let mut spec = world.spec(Kind::Process, id, command);
        spec.user = Some("nobody".into());
        spec.volumes = vec![(volume.clone(), path.into(), false)];
        world.run(&spec).await;
        let said = read(spec.sandbox.join("stdout"));
        assert_eq!(said, format!("NoNewPrivs:{expected}"), "{id}");
    }
}

/// The shim is the init of its task's namespace, and the agent's signals come from outside of it.
#[tokio::test]
async fn a_task_of_roots_gives_its_shim_no_orders() {
    let mut world = World::new().await;
    let command =
        "for signal in TERM INT HUP QUIT USR1 KILL; do kill -$signal 1 || exit 1; done; exit 3";
    let end = world
        .run(&world.spec(Kind::Process, "signals", command))
        .await;
    assert_eq!((end.exit, end.killed), (Exit::Code(3), false));
}

/// A check enters what its task has made of the machine's files; what is opened for it there would be opened with
/// rights of root.
#[tokio::test]
async fn a_check_is_given_no_file_that_its_task_has_put_in_the_way() {
    let mut world = World::new().await;
    let outside = outside(&world);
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
    let own = format!("exec unshare -Urm sh -c 'mount -t tmpfs none /dev && {link}'");
    for (id, command, volumes) in [("volume", link, vec![volume]), ("users", own, Vec::new())] {
        let mut spec = world.spec(Kind::Process, id, &command);
        spec.user = Some("nobody".into());
        spec.container = Some(wire::ContainerInfo {
            volumes,
            ..Default::default()
        });
        // The first one that sees the file may have begun before the task had done its work.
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
        world.launch(&spec).await;
        match world.next().await {
            ContainerEvent::Health { healthy: true, .. } => {}
            other => panic!("{other:?}"),
        }
        let said = |name: &str| read(spec.sandbox.join(name));
        assert_eq!(said("found"), "", "{id}");
        assert_eq!(said("rights"), "NoNewPrivs:1", "{id}");
        assert_untouched(&outside);
        let ended = world.containerizer.destroy(&spec.container_id).await;
        ended.expect("destroy");
        world.exited().await;
    }
}

/// Who starts an agent from a shell may have files open there that the agent, and all that it starts, inherits.
#[tokio::test]
async fn what_the_agent_has_inherited_no_task_inherits() {
    let file = fs::File::open("/etc/shadow").expect("a file of root's");
    // SAFETY: a plain system call. The copy stays open in what is executed.
    let inherited = unsafe { libc::dup(std::os::fd::AsRawFd::as_raw_fd(&file)) };
    assert!(inherited > 2);
    let mut world = World::new().await;
    let mut spec = world.spec(Kind::Process, "files", "readlink /proc/self/fd/*; true");
    spec.user = Some("nobody".into());
    world.run(&spec).await;
    let open = read(spec.sandbox.join("stdout"));
    assert!(
        open.contains("/dev/null") && !open.contains("shadow"),
        "{open}"
    );
}

/// A folder of root's alone, with a file whose own mode keeps nobody out.
fn guarded(world: &World) -> PathBuf {
    let folder = world.work.path().join("guarded");
    fs::create_dir(&folder).expect("create");
    fs::write(folder.join("file"), "secret").expect("write");
    fs::set_permissions(&folder, fs::Permissions::from_mode(0o700)).expect("chmod");
    folder.join("file")
}

/// Mounted elsewhere, a file is not guarded by the folders above it any more.
#[tokio::test]
async fn a_volume_shows_no_more_than_its_user_can_reach() {
    let mut world = World::new().await;
    let file = guarded(&world);
    for (user, expected) in [("nobody", ""), ("root", "secret")] {
        let mut spec = world.spec(Kind::Process, user, "cat here");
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
                let message = failure(&mut world, spec).await;
                assert!(message.contains("ermission denied"), "{message}");
            }
            _ => {
                world.run(&spec).await;
                assert_eq!(read(spec.sandbox.join("stdout")), expected);
            }
        }
    }
}

/// A task that covers `/proc` has links there that lead everywhere, under the names of the descriptors by which the next
/// volume is mounted.
#[tokio::test]
async fn a_volume_over_proc_leads_no_other_astray() {
    let mut world = World::new().await;
    let file = guarded(&world);
    let spec = world.spec(Kind::Process, "first", "true");
    let links = world.work.path().join("proc/self/fd");
    std::fs::create_dir_all(&links).expect("create");
    for number in 0..100 {
        std::os::unix::fs::symlink(&file, links.join(number.to_string())).expect("link");
    }
    let own = world.work.path().join("own");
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
                volume(&world.work.path().join("proc"), "/proc"),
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
    world.run(&spec).await;
    assert_eq!(read(spec.sandbox.join("stdout")), "own");
}

/// Threads of one process may open again what the others have open, whoever they are to files.
#[tokio::test]
async fn what_the_agent_has_open_is_not_fetched() {
    let world = World::new().await;
    let file = fs::File::open(guarded(&world)).expect("open");
    let nobody = users::find("nobody").expect("users").expect("nobody");
    let folder = sandbox::path(world.work.path(), "S0", "F0", "t", "c");
    sandbox::create(&folder, Some(&nobody)).expect("create");
    let bounds = fetcher::Bounds::default();
    let own = format!("/proc/self/fd/{}", std::os::fd::AsRawFd::as_raw_fd(&file));
    for path in [own.as_str(), "/proc/self/maps", "/proc/version"] {
        let uris = [uri(Path::new(path), Some("got"))];
        let done = fetcher::fetch(&uris, &folder, Some(&nobody), None, &bounds).await;
        assert!(done.is_err(), "{path}: {:?}", read(folder.join("got")));
    }
}

/// Who is root in his container can make any file in his sandbox, and others can reach that as the same user.
#[tokio::test]
async fn nothing_in_a_sandbox_makes_others_root() {
    let mut world = World::new().await;
    let folder = outside(&world);
    let (program, disk) = (folder.join("id"), folder.join("disk"));
    fs::copy("/usr/bin/id", &program).expect("copy");
    fs::set_permissions(&program, fs::Permissions::from_mode(0o4755)).expect("chmod");
    let (kind, null) = (
        rustix::fs::FileType::CharacterDevice,
        rustix::fs::makedev(1, 3),
    );
    rustix::fs::mknodat(CWD, &disk, kind, 0o666.into(), null).expect("mknod");
    fs::set_permissions(&disk, fs::Permissions::from_mode(0o666)).expect("chmod");
    let command = format!(
        "{} -u; cat {} || echo refused",
        program.display(),
        disk.display()
    );
    for id in ["folder", "mount"] {
        if id == "mount" {
            rustix::mount::mount_bind(&folder, &folder).expect("mount");
        }
        let mut spec = world.spec(Kind::Process, id, &command);
        spec.user = Some("nobody".into());
        world.run(&spec).await;
        if id == "mount" {
            let lazily = rustix::mount::UnmountFlags::DETACH;
            rustix::mount::unmount(&folder, lazily).expect("unmount");
        }
        let said = read(spec.sandbox.join("stdout"));
        assert_eq!(said, format!("{NOBODY}\nrefused\n"), "{id}");
    }
}

/// Disks of volumes are elsewhere, and who has no volume there finds them all the same.
#[tokio::test]
async fn nothing_on_another_disk_makes_others_root() {
    let disk = tempfile::tempdir().expect("a temporary directory");
    fs::set_permissions(disk.path(), fs::Permissions::from_mode(0o755)).expect("chmod");
    let program = disk.path().join("id");
    fs::copy("/usr/bin/id", &program).expect("copy");
    fs::set_permissions(&program, fs::Permissions::from_mode(0o4755)).expect("chmod");
    let disks = vec![disk.path().to_owned(), "/no/such/disk".into()];
    let mut world = World::with(|it| it.process.as_mut().expect("set").disks = disks).await;
    let command = format!("{} -u", program.display());
    let mut spec = world.spec(Kind::Process, "disk", &command);
    spec.user = Some("nobody".into());
    world.run(&spec).await;
    assert_eq!(read(spec.sandbox.join("stdout")), format!("{NOBODY}\n"));
}

/// A node of any device can come from who is root in a container, and a process sees it past its own mounts. Both versions of
/// cgroups keep it closed, and the usual devices open.
#[tokio::test]
async fn a_device_that_somebody_hands_on_stays_closed() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    fs::set_permissions(folder.path(), fs::Permissions::from_mode(0o755)).expect("chmod");
    let disk = folder.path().join("disk");
    let (kind, first) = (rustix::fs::FileType::BlockDevice, rustix::fs::makedev(7, 0));
    rustix::fs::mknodat(CWD, &disk, kind, 0o666.into(), first).expect("mknod");
    fs::set_permissions(&disk, fs::Permissions::from_mode(0o666)).expect("chmod");
    // His accomplice, who does not see what the agent has mounted.
    let mut other = std::process::Command::new("sleep");
    other.arg("1000").uid(NOBODY).gid(NOBODY);
    let mut other = other.spawn().expect("a process");
    let way = format!("/proc/{}/root{}", other.id(), disk.display());
    let command = format!("head -c 1 /dev/zero > /dev/null && : < {way} && echo opened");
    for hierarchy in [PathBuf::from("/sys/fs/cgroup"), unified()] {
        let mut world = World::with(|it| {
            let process = it.process.as_mut().expect("set");
            process.cgroups_hierarchy = Some(hierarchy.clone());
        })
        .await;
        for (user, expected) in [("nobody", ""), ("root", "opened\n")] {
            let mut spec = world.spec(Kind::Process, user, &command);
            spec.user = Some(user.into());
            spec.container = Some(wire::ContainerInfo {
                linux_info: Some(wire::LinuxInfo {
                    share_pid_namespace: Some(true),
                    ..Default::default()
                }),
                ..Default::default()
            });
            world.run(&spec).await;
            let said = read(spec.sandbox.join("stdout"));
            let why = read(spec.sandbox.join("stderr"));
            assert_eq!(said, expected, "{user}, {}: {why}", hierarchy.display());
            let refused = expected.is_empty();
            assert_eq!(why.contains("not permitted"), refused, "{user}: {why}");
        }
    }
    other.kill().and_then(|()| other.wait()).expect("its end");
}
