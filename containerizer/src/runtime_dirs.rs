//! Where containers have their folders.
//!
//! What is kept of a process means nothing once the machine was started anew, so it is kept in memory where that can
//! be: to make and to delete files on a disk takes long beside all else that is done for a short task. Docker's
//! containers outlive more than that. Their folders are on the disk, and so are those of processes for which there is
//! no room.

use crate::{
    config::ContainerizerConfig, error::ContainerizerError, runtime::ContainerDir,
    spec::ContainerizerKind, tmpfs, users,
};
use rustix::fs::FsWord;
use std::{
    fs, io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};
use tepui_beneath::ensure_private_dir;

/// Bytes that have to be left in memory for one more container. Each takes some 16 KiB.
const MIN_FREE_BYTES: u64 = 1 << 20;
/// The same for files and folders, of which each has four and more.
const MIN_FREE_INODES: u64 = 64;

/// Number of the pid namespace that the kernel begins with (`PID_NS_INIT_INO`).
const PID_NS_INIT_INO: u64 = 0xefff_fffc;
/// Number of the file systems of most containers (`OVERLAYFS_SUPER_MAGIC`).
const OVERLAYFS_SUPER_MAGIC: FsWord = 0x794c_7630;

/// The folders of all containers of an agent.
#[derive(Debug)]
pub(crate) struct RuntimeDirs {
    disk: PathBuf,
    memory: Option<PathBuf>,
    /// New processes have theirs in memory.
    prefer_memory: bool,
}

impl RuntimeDirs {
    /// Makes both, for nobody else to look into: tasks may be secret.
    ///
    /// # Errors
    /// The one on the disk cannot be made; without the other one it goes, too.
    pub fn create(config: &ContainerizerConfig) -> io::Result<RuntimeDirs> {
        ensure_private_dir(&config.runtime_dir)?;
        let name = format!("tepui-{}", config.owner);
        // What is another user's than root's may be deleted when he logs out.
        let mount_points =
            tmpfs::usable_mount_points().filter(|it| users::is_root() && lasts_until_reboot(it));
        let candidates: Vec<PathBuf> = mount_points.map(|it| it.join(&name)).collect();
        // One with containers in it is the place for as long as it has some, whatever could be had by now.
        let has_containers =
            |it: &&PathBuf| fs::remove_dir(it).is_err() && tmpfs::open_private_dir(it).is_ok();
        let try_create = |it: &&PathBuf| config.use_tmpfs && tmpfs::ensure_private_dir(it).is_ok();
        let memory = candidates.iter().find(has_containers);
        let memory = memory
            .or_else(|| candidates.iter().find(try_create))
            .cloned();
        Ok(RuntimeDirs {
            prefer_memory: config.use_tmpfs,
            // Shims work elsewhere, and are found again by this path.
            disk: config.runtime_dir.canonicalize()?,
            memory,
        })
    }

    /// For tests that launch nothing.
    #[cfg(test)]
    pub fn on_disk(dir: &Path) -> RuntimeDirs {
        RuntimeDirs {
            disk: dir.to_owned(),
            memory: None,
            prefer_memory: false,
        }
    }

    /// The agent ends: without containers nothing of it is left in memory.
    pub fn remove_if_empty(&self) {
        if let Some(memory) = &self.memory {
            // Fails while there are some.
            let _ = fs::remove_dir(memory);
        }
    }

    /// The folder on the disk.
    pub fn disk(&self) -> &Path {
        &self.disk
    }

    /// Each folder that has containers' in it.
    pub fn roots(&self) -> impl Iterator<Item = &Path> {
        let all = [self.memory.as_ref(), Some(&self.disk)];
        all.into_iter().flatten().map(PathBuf::as_path)
    }

    /// The folder of a container; where it would be on the disk, if there is none.
    pub fn find(&self, id: &str) -> ContainerDir {
        let in_memory = self.memory.as_ref().map(|it| ContainerDir::new(it, id));
        in_memory
            .filter(|it| it.path().exists())
            .unwrap_or_else(|| ContainerDir::new(&self.disk, id))
    }

    /// The folder for a container that is launched.
    pub fn choose(&self, id: &str, kind: ContainerizerKind) -> ContainerDir {
        let existing = self.find(id);
        let use_memory =
            self.prefer_memory && kind == ContainerizerKind::Process && !existing.path().exists();
        let memory = self
            .memory
            .as_ref()
            .filter(|it| use_memory && has_free_space(it));
        memory.map_or(existing, |it| ContainerDir::new(it, id))
    }

    /// Whether it costs next to nothing to delete a folder.
    pub fn is_in_memory(&self, dir: &ContainerDir) -> bool {
        self.memory.as_deref() == dir.path().parent()
    }

    /// Names of the folders, of whatever state.
    ///
    /// # Errors
    /// One of the places cannot be read.
    pub fn list(&self) -> Result<Vec<String>, ContainerizerError> {
        let mut names = Vec::new();
        for root in self.roots() {
            let entries = fs::read_dir(root).map_err(ContainerizerError::file("read", root))?;
            let entries = entries.flatten();
            let dirs = entries.filter(|it| it.file_type().is_ok_and(|it| it.is_dir()));
            names.extend(dirs.filter_map(|it| it.file_name().into_string().ok()));
        }
        Ok(names)
    }
}

fn has_free_space(dir: &Path) -> bool {
    // What has no bound has no size.
    rustix::fs::statvfs(dir).is_ok_and(|it| {
        (it.f_blocks == 0 || it.f_bavail.saturating_mul(it.f_frsize) >= MIN_FREE_BYTES)
            && (it.f_files == 0 || it.f_favail >= MIN_FREE_INODES)
    })
}

/// Whether our processes and what is in a place in memory end with the machine alone. A container has a life of its own,
/// and gets new memory with the next one: by then nobody could say what its tasks have done.
fn lasts_until_reboot(mount_point: &Path) -> bool {
    let pid_namespace = fs::metadata("/proc/self/ns/pid");
    // One that sees the machine's processes still has a root of its own, and its first process may not tell.
    let is_overlay_root =
        rustix::fs::statfs("/").is_ok_and(|it| it.f_type == OVERLAYFS_SUPER_MAGIC);
    let init_device =
        fs::metadata(format!("/proc/1/root{}", mount_point.display())).map(|it| it.dev());
    let own_device = fs::metadata(mount_point).map(|it| it.dev());
    let differs_from_init = init_device
        .is_ok_and(|init_device| own_device.is_ok_and(|own_device| own_device != init_device));
    pid_namespace.is_ok_and(|it| it.ino() == PID_NS_INIT_INO)
        && !is_overlay_root
        && !differs_from_init
}
