//! Pins a file with a bind mount, at a path that the file's owner cannot replace.

use crate::{SafeDir, SafeFsError};
use rustix::{
    fs::{FileType, OFlags, fstat},
    io::Errno,
    mount::{UnmountFlags, mount_bind, unmount},
};
use std::{
    fs::{self, OpenOptions},
    io,
    os::{fd::AsRawFd, unix::fs::OpenOptionsExt},
    path::{Path, PathBuf},
};

/// A bind mount of a file or directory, for programs that accept only paths and not descriptors. It
/// is unmounted on drop; mounts made from it in the meantime remain.
#[derive(Debug)]
pub struct PinnedPath {
    path: PathBuf,
}

impl SafeDir {
    /// Bind-mounts `path` at `mount_point`, following symlinks that stay inside the base directory.
    /// No other user may have write access to the parent of `mount_point`. Returns `None` if this
    /// process is not allowed to mount.
    ///
    /// # Errors
    /// Fails if `path` does not exist or is inaccessible, or if `mount_point` already exists.
    pub fn pin(
        &self,
        path: &Path,
        mount_point: PathBuf,
    ) -> Result<Option<PinnedPath>, SafeFsError> {
        let fd = self.resolve(path, OFlags::PATH)?;
        let stat = fstat(&fd)?;
        if self.is_foreign_hard_link(&stat) && !FileType::from_raw_mode(stat.st_mode).is_dir() {
            let reason = "is a hard link to another user's file";
            return Err(SafeFsError::Unusable(format!(
                "{} {reason}",
                path.display()
            )));
        }
        // The mount point must exist and be of the same kind: directory or file.
        if FileType::from_raw_mode(stat.st_mode).is_dir() {
            fs::create_dir(&mount_point)?;
        } else {
            let mut options = OpenOptions::new();
            options
                .write(true)
                .create_new(true)
                .mode(0o600)
                .open(&mount_point)?;
        }
        let pin = PinnedPath { path: mount_point };
        match mount_bind(format!("/proc/self/fd/{}", fd.as_raw_fd()), &pin.path) {
            Ok(()) => Ok(Some(pin)),
            Err(Errno::PERM | Errno::ACCESS) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }
}

impl PinnedPath {
    /// Returns the mount point.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Removes the mount points that a killed process left in `dir`.
    ///
    /// # Errors
    /// Fails if an entry is still in use or is not such a mount point.
    pub fn remove_stale(dir: &Path) -> io::Result<()> {
        let entries = match fs::read_dir(dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            entries => entries?,
        };
        for entry in entries {
            unmount_and_remove(&entry?.path())?;
        }
        Ok(())
    }
}

impl Drop for PinnedPath {
    fn drop(&mut self) {
        // If this fails, `remove_stale` cleans up later.
        let _ = unmount_and_remove(&self.path);
    }
}

/// Unmounts and removes a mount point. Removes only an empty directory or file, so mounted data is
/// never deleted.
fn unmount_and_remove(mount_point: &Path) -> io::Result<()> {
    loop {
        match unmount(mount_point, UnmountFlags::DETACH | UnmountFlags::NOFOLLOW) {
            // Several mounts may be stacked.
            Ok(()) => {}
            Err(Errno::INVAL | Errno::PERM | Errno::NOENT) => break,
            Err(error) => return Err(error.into()),
        }
    }
    match fs::remove_dir(mount_point) {
        Err(error) if error.kind() == io::ErrorKind::NotADirectory => {}
        result => return result,
    }
    match fs::symlink_metadata(mount_point)?.len() {
        0 => fs::remove_file(mount_point),
        _ => Err(io::Error::other(format!(
            "{} is not empty: unmount it",
            mount_point.display()
        ))),
    }
}
