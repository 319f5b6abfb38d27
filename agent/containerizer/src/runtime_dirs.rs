//! Chooses where each container's runtime directory is stored: on tmpfs or on disk.
//!
//! The runtime files of a process task are meaningless after a reboot, so they are stored on tmpfs
//! where possible: creating and deleting files on disk is slow compared to the rest of a short
//! task. Docker containers survive a reboot, so their directories are on disk. Process tasks also
//! use the disk when the tmpfs is full.

use crate::{
    config::ContainerizerConfig,
    error::ContainerizerError,
    runtime::{ContainerDir, validate_id},
    spec::{ContainerSpec, ContainerizerKind},
    tmpfs, users,
};
use rustix::fs::FsWord;
use std::{
    fs, io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};
use tepui_safe_fs::ensure_private_dir;

/// Free tmpfs space required to add a container. Each takes about 16 KiB.
const MIN_FREE_BYTES: u64 = 1 << 20;
/// Free tmpfs inodes required to add a container. Each takes at least four.
const MIN_FREE_INODES: u64 = 64;

/// Inode number of the initial PID namespace.
const PID_NS_INIT_INO: u64 = 0xefff_fffc;
/// `statfs` magic number of overlayfs, the root file system of most containers.
const OVERLAYFS_SUPER_MAGIC: FsWord = 0x794c_7630;

/// The parent directories of all container directories of an agent.
#[derive(Debug)]
pub(crate) struct RuntimeDirs {
    disk: PathBuf,
    memory: Option<PathBuf>,
    /// Whether new process tasks get their directory on tmpfs.
    prefer_memory: bool,
}

impl RuntimeDirs {
    /// Creates the directories on disk and on tmpfs. Only the agent's user can access them, because
    /// task definitions may be confidential.
    ///
    /// # Errors
    /// The directory on disk cannot be created. The tmpfs directory is optional.
    pub fn create(config: &ContainerizerConfig) -> io::Result<RuntimeDirs> {
        ensure_private_dir(&config.runtime_dir)?;
        let name = format!("tepui-{}", config.owner);
        // Only root uses tmpfs: the files of other users may be deleted when they log out.
        let mount_points =
            tmpfs::usable_mount_points().filter(|it| users::is_root() && lasts_until_reboot(it));
        let candidates: Vec<PathBuf> = mount_points.map(|it| it.join(&name)).collect();
        // Keep using a directory that still holds containers, even if another mount point has
        // become available.
        let has_containers =
            |it: &&PathBuf| fs::remove_dir(it).is_err() && tmpfs::open_private_dir(it).is_ok();
        let try_create = |it: &&PathBuf| config.use_tmpfs && tmpfs::ensure_private_dir(it).is_ok();
        let memory = candidates.iter().find(has_containers);
        let memory = memory
            .or_else(|| candidates.iter().find(try_create))
            .cloned();
        Ok(RuntimeDirs {
            prefer_memory: config.use_tmpfs,
            // Must be absolute: shims have a different working directory, and are identified by
            // this path.
            disk: config.runtime_dir.canonicalize()?,
            memory,
        })
    }

    /// Returns a disk-only instance, for tests that launch nothing.
    #[cfg(test)]
    pub fn on_disk(dir: &Path) -> RuntimeDirs {
        RuntimeDirs {
            disk: dir.to_owned(),
            memory: None,
            prefer_memory: false,
        }
    }

    /// Removes the tmpfs directory at agent shutdown, unless it still holds containers.
    pub fn remove_if_empty(&self) {
        if let Some(memory) = &self.memory {
            // Fails if the directory is not empty.
            let _ = fs::remove_dir(memory);
        }
    }

    /// Returns the parent directory on disk.
    pub fn disk(&self) -> &Path {
        &self.disk
    }

    /// Returns every directory that holds container directories.
    pub fn roots(&self) -> impl Iterator<Item = &Path> {
        let all = [self.memory.as_ref(), Some(&self.disk)];
        all.into_iter().flatten().map(PathBuf::as_path)
    }

    /// Returns a container's existing directory or, if it has none, the path that it would have on
    /// disk.
    pub fn find(&self, id: &str) -> ContainerDir {
        let in_memory = self.memory.as_ref().map(|it| ContainerDir::new(it, id));
        in_memory
            .filter(|it| it.path().exists())
            .unwrap_or_else(|| ContainerDir::new(&self.disk, id))
    }

    /// Chooses the directory for a container that is being launched.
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

    /// Returns whether `dir` is on tmpfs, where deletion is cheap.
    pub fn is_in_memory(&self, dir: &ContainerDir) -> bool {
        self.memory.as_deref() == dir.path().parent()
    }

    /// Returns the names of all container directories, in any state.
    ///
    /// # Errors
    /// A parent directory cannot be read.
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

    /// Returns the launch records of the containers that have not been removed.
    ///
    /// # Errors
    /// A parent directory cannot be read.
    pub fn read_specs(&self) -> Result<Vec<ContainerSpec>, ContainerizerError> {
        let mut ids = self.list()?;
        ids.retain(|it| validate_id(it).is_ok());
        let specs = ids.iter().filter_map(|it| self.find(it).read_spec().ok()?);
        Ok(specs.collect())
    }
}

fn has_free_space(dir: &Path) -> bool {
    // A file system without a limit reports a total of 0.
    rustix::fs::statvfs(dir).is_ok_and(|it| {
        (it.f_blocks == 0 || it.f_bavail.saturating_mul(it.f_frsize) >= MIN_FREE_BYTES)
            && (it.f_files == 0 || it.f_favail >= MIN_FREE_INODES)
    })
}

/// Returns whether the agent's processes and the tmpfs at `mount_point` last until the host
/// reboots. That is not so if the agent runs in a container: its replacement gets a new tmpfs, and
/// the outcome of the tasks would be lost.
fn lasts_until_reboot(mount_point: &Path) -> bool {
    let pid_namespace = fs::metadata("/proc/self/ns/pid");
    // A container in the host's PID namespace still has its own root file system, and
    // `/proc/1/root` may not reveal that.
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
