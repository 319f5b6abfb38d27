//! What is at a path, under a name that its owner cannot swap.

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

/// A second name of a file or folder, for a program that takes nothing but names: a bind mount. It is gone when
/// this is dropped; what was mounted from it meanwhile stays.
#[derive(Debug)]
pub struct PinnedPath {
    path: PathBuf,
}

impl SafeDir {
    /// Gives what is at `path`, through links that stay below, the new name `name`. Nobody else may write to
    /// that name's folder. `None` when this process may not mount.
    ///
    /// # Errors
    /// Nothing is there, or it cannot be reached, or the name is taken.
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
        // Something of the same kind has to be there to be mounted over.
        match FileType::from_raw_mode(stat.st_mode).is_dir() {
            true => fs::create_dir(&mount_point)?,
            false => {
                let mut options = OpenOptions::new();
                options
                    .write(true)
                    .create_new(true)
                    .mode(0o600)
                    .open(&mount_point)?;
            }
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
    /// The name.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Takes away the names that a process has left in a folder when it was killed.
    ///
    /// # Errors
    /// One is still in use, or is no such name.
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
        // What cannot be taken away now is found by `clear`.
        let _ = unmount_and_remove(&self.path);
    }
}

/// Never deletes what was mounted: only an empty folder or file can go.
fn unmount_and_remove(mount_point: &Path) -> io::Result<()> {
    loop {
        match unmount(mount_point, UnmountFlags::DETACH | UnmountFlags::NOFOLLOW) {
            // More than one may lie there.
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
