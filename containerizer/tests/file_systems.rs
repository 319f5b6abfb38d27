//! Process tasks and the file systems that their folders are on: small, full, in memory.

#![allow(unsafe_code)]

mod common;

use std::{
    ffi::{CStr, CString},
    fs,
    path::Path,
};
use tepui_containerizer::{Exit, Kind, RecoveredState, sandbox::Remover};
use common::World;

/// Unmounts when dropped.
struct Mounted(CString);

impl Drop for Mounted {
    fn drop(&mut self) {
        // SAFETY: the path ends in NUL.
        unsafe { libc::umount2(self.0.as_ptr(), libc::MNT_DETACH) };
    }
}

impl Mounted {
    /// A small disk at `path`; `options` as mount takes them.
    fn tmpfs(path: &Path, options: &CStr) -> Mounted {
        let path = CString::new(path.to_str().expect("text")).expect("no NUL");
        let kind = c"tmpfs".as_ptr();
        // SAFETY: all texts end in NUL.
        let mounted = unsafe { libc::mount(kind, path.as_ptr(), kind, 0, options.as_ptr().cast()) };
        assert_eq!(mounted, 0, "mount a small disk");
        Mounted(path)
    }
}

/// Writes until nothing fits any more.
fn fill(file: &Path) {
    use std::io::Write;
    let mut file = fs::File::create(file).expect("create");
    let chunk = [b'x'; 512];
    let error = loop {
        if let Err(error) = file.write_all(&chunk) {
            break error;
        }
    };
    assert_eq!(error.kind(), std::io::ErrorKind::StorageFull);
}

#[test]
fn what_is_mounted_in_a_sandbox_is_not_deleted() {
    let work = tempfile::tempdir().expect("a temporary directory");
    let [first, second] = ["first", "second"].map(|it| work.path().join(it));
    for sandbox in [&first, &second] {
        fs::create_dir_all(sandbox.join("data")).expect("create");
    }
    let mut remover = Remover::start();
    remover.remove(&first).expect("delete");
    // It has looked at the mounts by now.
    let mounted = Mounted::tmpfs(&second.join("data"), c"size=64k");
    let precious = second.join("data/precious");
    fs::write(&precious, "").expect("write");
    let error = remover.remove(&second).expect_err("somebody's").to_string();
    assert!(error.contains("unmount it") && precious.exists(), "{error}");
    drop(mounted);
    for _ in 0..2 {
        remover.remove(&second).expect("delete");
    }
    assert!(!first.exists() && !second.exists());
}

/// An operator may name a folder at any time: who runs by then is found where it was.
#[tokio::test]
async fn processes_are_kept_in_memory() {
    let mut world = World::with(|it| it.in_memory = true).await;
    let name = format!("tepui-{}", world.config.owner);
    let places = ["/run", "/dev/shm"].map(|it| Path::new(it).join(&name));
    let place = places.into_iter().find(|it| it.exists());
    let place = place.expect("a file system in memory at /run or /dev/shm");
    let on_disk = world.config.runtime_dir.clone();
    let first = world.spec(Kind::Process, "first", "sleep 1000");
    let started = world.launch(&first).await;
    assert!(place.join(&first.container_id).join("state").exists());
    assert!(!on_disk.join(&first.container_id).exists());

    world.config.in_memory = false;
    world.restart().await;
    let ids = [first.container_id.clone()];
    let found = world.containerizer.recover(&ids).await.expect("recover");
    assert_eq!(found[0].state, RecoveredState::Running(started));
    let second = world.spec(Kind::Process, "second", "sleep 1000");
    world.launch(&second).await;
    assert!(on_disk.join(&second.container_id).join("state").exists());
    let id = &first.container_id;
    world.containerizer.destroy(id).await.expect("destroy");
    assert!(world.exited().await.killed);
    world.containerizer.remove(id).await.expect("remove");
    assert_eq!(fs::read_dir(&place).expect("read").count(), 0);

    world.restart().await;
    assert!(!place.exists(), "it is left behind");
}

#[tokio::test]
async fn ends_are_told_on_a_full_disk() {
    let mut world = World::new().await;
    let runtime = world.config.runtime_dir.clone();
    let _mounted = Mounted::tmpfs(&runtime, c"size=1m");
    let go = world.spec(Kind::Process, "ends", "").sandbox.join("go");
    let ends = format!("until [ -e {} ]; do sleep 0.02; done; exit 6", go.display());
    let ends = world.spec(Kind::Process, "ends", &ends);
    let killed = world.spec(Kind::Process, "killed", "sleep 1000");
    world.launch(&ends).await;
    world.launch(&killed).await;

    let filler = runtime.join("filler");
    fill(&filler);
    fs::write(&go, "").expect("write");
    assert_eq!(world.exited().await.exit, Exit::Code(6));
    let kill = world.containerizer.kill(&killed.container_id, None).await;
    kill.expect("kill");
    let end = world.exited().await;
    assert!(end.killed && end.exit == Exit::Signal(15), "{end:?}");

    // What cannot be recorded is refused, and leaves nothing.
    let refused = world.spec(Kind::Process, "refused", "true");
    fs::create_dir_all(&refused.sandbox).expect("create");
    let error = world.containerizer.launch(refused.clone()).await;
    let error = error.expect_err("the disk is full").to_string();
    assert!(error.contains("launch.json"), "{error}");
    assert!(!runtime.join(&refused.container_id).exists());
    fs::remove_file(filler).expect("remove");
    assert_eq!(world.run(&refused).await.exit, Exit::Code(0));
}

#[tokio::test]
async fn a_full_disk_does_not_stop_the_task() {
    let mut world = World::new().await;
    let spec = world.spec(
        Kind::Process,
        "full",
        "i=0; while [ $i -lt 2000 ]; do i=$((i+1)); printf '%0100d' $i; done; exit 6",
    );
    fs::create_dir_all(&spec.sandbox).expect("create");
    let _mounted = Mounted::tmpfs(&spec.sandbox, c"size=64k");
    let end = world.run(&spec).await;
    assert_eq!(end.exit, Exit::Code(6), "{end:?}");
    let size = fs::metadata(spec.sandbox.join("stdout"))
        .expect("stat")
        .len();
    assert!((1..=64 << 10).contains(&size), "{size} bytes");
}
