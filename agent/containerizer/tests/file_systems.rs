//! Tests of process tasks on small, full and in-memory file systems.

#![allow(unsafe_code)]

use crate::common::TestEnv;
use std::{
    ffi::{CStr, CString},
    fs,
    path::Path,
};
use tepui_containerizer::{ContainerizerKind, Exit, RecoveredState, sandbox::SandboxRemover};

/// Unmounts when dropped.
struct MountGuard(CString);

impl Drop for MountGuard {
    fn drop(&mut self) {
        // SAFETY: the path is NUL-terminated.
        unsafe { libc::umount2(self.0.as_ptr(), libc::MNT_DETACH) };
    }
}

impl MountGuard {
    /// Mounts a tmpfs at `path` with the given mount options.
    fn tmpfs(path: &Path, options: &CStr) -> MountGuard {
        let path = CString::new(path.to_str().expect("text")).expect("no NUL");
        let fs_type = c"tmpfs".as_ptr();
        // SAFETY: all strings are NUL-terminated.
        let status =
            unsafe { libc::mount(fs_type, path.as_ptr(), fs_type, 0, options.as_ptr().cast()) };
        assert_eq!(status, 0, "failed to mount tmpfs");
        MountGuard(path)
    }
}

/// Writes to `file` until the file system is full.
fn fill_disk(file: &Path) {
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
fn sandbox_with_mount_point_is_not_deleted() {
    let work = tempfile::tempdir().expect("create temp dir");
    let [first, second] = ["first", "second"].map(|it| work.path().join(it));
    for sandbox in [&first, &second] {
        fs::create_dir_all(sandbox.join("data")).expect("create");
    }
    let mut remover = SandboxRemover::new();
    remover.remove(&first).expect("delete");
    // The remover has cached the mount table by now.
    let mount = MountGuard::tmpfs(&second.join("data"), c"size=64k");
    let mounted_file = second.join("data/precious");
    fs::write(&mounted_file, "").expect("write");
    let error = remover
        .remove(&second)
        .expect_err("sandbox contains a mount")
        .to_string();
    assert!(
        error.contains("unmount it") && mounted_file.exists(),
        "{error}"
    );
    drop(mount);
    for _ in 0..2 {
        remover.remove(&second).expect("delete");
    }
    assert!(!first.exists() && !second.exists());
}

/// An operator can switch to a runtime directory on disk at any time. Running tasks are still
/// recovered from tmpfs.
#[tokio::test]
async fn process_runtime_dirs_are_on_tmpfs() {
    let mut env = TestEnv::with_config(|it| it.use_tmpfs = true).await;
    let name = format!("tepui-{}", env.config.owner);
    let candidates = ["/run", "/dev/shm"].map(|it| Path::new(it).join(&name));
    let memory_dir = candidates.into_iter().find(|it| it.exists());
    let memory_dir = memory_dir.expect("a tmpfs at /run or /dev/shm");
    let on_disk = env.config.runtime_dir.clone();
    let first = env.spec(ContainerizerKind::Process, "first", "sleep 1000");
    let started = env.launch(&first).await;
    assert!(memory_dir.join(&first.container_id).join("state").exists());
    assert!(!on_disk.join(&first.container_id).exists());

    env.config.use_tmpfs = false;
    env.restart().await;
    let ids = [first.container_id.clone()];
    let recovered = env.containerizer.recover(&ids).await.expect("recover");
    assert_eq!(recovered[0].state, RecoveredState::Running(started));
    let second = env.spec(ContainerizerKind::Process, "second", "sleep 1000");
    env.launch(&second).await;
    assert!(on_disk.join(&second.container_id).join("state").exists());
    let id = &first.container_id;
    env.containerizer.destroy(id).await.expect("destroy");
    assert!(env.wait_exited().await.killed);
    env.containerizer.remove(id).await.expect("remove");
    assert_eq!(fs::read_dir(&memory_dir).expect("read").count(), 0);

    env.restart().await;
    assert!(!memory_dir.exists(), "the tmpfs directory was not removed");
}

#[tokio::test]
async fn exits_are_reported_on_a_full_disk() {
    let mut env = TestEnv::new().await;
    let runtime = env.config.runtime_dir.clone();
    let _mount = MountGuard::tmpfs(&runtime, c"size=1m");
    let trigger = env
        .spec(ContainerizerKind::Process, "ends", "")
        .sandbox
        .join("go");
    let exiting = format!(
        "until [ -e {} ]; do sleep 0.02; done; exit 6",
        trigger.display()
    );
    let exiting = env.spec(ContainerizerKind::Process, "ends", &exiting);
    let killed = env.spec(ContainerizerKind::Process, "killed", "sleep 1000");
    env.launch(&exiting).await;
    env.launch(&killed).await;

    let filler = runtime.join("filler");
    fill_disk(&filler);
    fs::write(&trigger, "").expect("write");
    assert_eq!(env.wait_exited().await.exit, Exit::Code(6));
    let kill = env.containerizer.kill(&killed.container_id, None).await;
    kill.expect("kill");
    let termination = env.wait_exited().await;
    assert!(
        termination.killed && termination.exit == Exit::Signal(15),
        "{termination:?}"
    );

    // A launch that cannot be checkpointed is rejected and leaves nothing behind.
    let rejected = env.spec(ContainerizerKind::Process, "refused", "true");
    fs::create_dir_all(&rejected.sandbox).expect("create");
    let error = env.containerizer.launch(rejected.clone()).await;
    let error = error.expect_err("the disk is full").to_string();
    assert!(error.contains("launch.json"), "{error}");
    assert!(!runtime.join(&rejected.container_id).exists());
    fs::remove_file(filler).expect("remove");
    assert_eq!(env.run(&rejected).await.exit, Exit::Code(0));
}

#[tokio::test]
async fn full_sandbox_disk_does_not_stop_the_task() {
    let mut env = TestEnv::new().await;
    let spec = env.spec(
        ContainerizerKind::Process,
        "full",
        "i=0; while [ $i -lt 2000 ]; do i=$((i+1)); printf '%0100d' $i; done; exit 6",
    );
    fs::create_dir_all(&spec.sandbox).expect("create");
    let _mount = MountGuard::tmpfs(&spec.sandbox, c"size=64k");
    let termination = env.run(&spec).await;
    assert_eq!(termination.exit, Exit::Code(6), "{termination:?}");
    let size = fs::metadata(spec.sandbox.join("stdout"))
        .expect("stat")
        .len();
    assert!((1..=64 << 10).contains(&size), "{size} bytes");
}
