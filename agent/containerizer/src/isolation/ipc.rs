//! The IPC namespaces and `/dev/shm` file systems of containers. Both are pinned by mounts in a
//! directory of the agent, because a task group has no process that could hold them.

use rustix::{
    io::Errno,
    mount::{MountFlags, UnmountFlags, mount, mount_bind, unmount},
    thread::{UnshareFlags, unshare_unsafe},
};
use std::{
    ffi::CString,
    fs, io,
    path::{Path, PathBuf},
};

const PIN: &str = "ns";
const SHM: &str = "shm";

/// A private `/dev/shm`.
pub(super) struct SharedMemory {
    /// In bytes; `None` for the kernel's default, half of the host's memory.
    pub size: Option<u64>,
}

/// Has a directory for each container with an IPC namespace of its own.
pub(crate) struct IpcNamespaces {
    dir: PathBuf,
}

impl IpcNamespaces {
    pub fn new(runtime_dir: &Path) -> IpcNamespaces {
        // No container ID starts with a dot.
        let dir = runtime_dir.join(".ipc");
        IpcNamespaces { dir }
    }

    pub(super) fn exists(&self, id: &str) -> bool {
        self.dir.join(id).exists()
    }

    pub(super) fn pin(&self, id: &str) -> PathBuf {
        self.dir.join(id).join(PIN)
    }

    pub(super) fn shm(&self, id: &str) -> PathBuf {
        self.dir.join(id).join(SHM)
    }

    pub(super) async fn create(&self, id: &str, shm: Option<SharedMemory>) -> io::Result<()> {
        let (dir, (sender, result)) = (self.dir.join(id), tokio::sync::oneshot::channel());
        // Not a pooled thread, because it stays in the new namespace.
        std::thread::Builder::new().spawn(move || sender.send(create(&dir, shm)).is_ok())?;
        result.await.map_err(io::Error::other)?
    }

    /// Frees a container's IPC objects and shared memory once no process uses them. Idempotent.
    pub async fn release(&self, id: &str) {
        if self.exists(id) {
            let dir = self.dir.join(id);
            // Freeing a large file system takes a while.
            if let Ok(Err(error)) = tokio::task::spawn_blocking(move || remove(&dir)).await {
                tracing::warn!(container = id, %error, "failed to remove the IPC namespace");
            }
        }
    }

    /// Releases the namespaces of the containers that are not running.
    pub async fn retain(&self, is_running: impl Fn(&str) -> bool) {
        let entries = fs::read_dir(&self.dir).into_iter().flatten().flatten();
        let ids = entries.filter_map(|it| it.file_name().into_string().ok());
        let ended: Vec<String> = ids.filter(|it| !is_running(it)).collect();
        for id in ended {
            self.release(&id).await;
        }
    }
}

/// Moves this thread into a new namespace, and pins that in `dir`.
fn create(dir: &Path, shm: Option<SharedMemory>) -> io::Result<()> {
    // SAFETY: the flag does not affect file descriptors.
    unsafe { unshare_unsafe(UnshareFlags::NEWIPC) }?;
    fs::create_dir_all(dir)?;
    fs::write(dir.join(PIN), "")?;
    mount_bind("/proc/thread-self/ns/ipc", dir.join(PIN))?;
    if let Some(shm) = shm {
        let size = shm.size.map(|it| format!(",size={it}"));
        let options = CString::new(format!("mode=1777{}", size.unwrap_or_default()))?;
        let flags = MountFlags::NOSUID | MountFlags::NODEV;
        fs::create_dir_all(dir.join(SHM))?;
        mount("shm", dir.join(SHM), "tmpfs", flags, options.as_c_str())?;
    }
    Ok(())
}

/// Deleting the mount points also removes the copies of the mounts in other tasks' namespaces.
fn remove(dir: &Path) -> io::Result<()> {
    for name in [PIN, SHM] {
        match unmount(dir.join(name), UnmountFlags::DETACH) {
            // A reboot has unmounted it, or it was never created.
            Ok(()) | Err(Errno::INVAL | Errno::NOENT) => {}
            Err(error) => return Err(error.into()),
        }
    }
    crate::runtime::remove_dir_recursive(dir)
}
