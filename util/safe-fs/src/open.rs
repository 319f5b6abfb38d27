//! Opening existing files.

use crate::{
    SafeDir, SafeFsError,
    walk::{PathWalker, RESOLVE_FLAGS},
};
use rustix::{
    fs::{self, Mode, OFlags},
    io::Errno,
};
use std::{
    ffi::OsString,
    fs::File,
    os::{
        fd::{AsRawFd, OwnedFd},
        unix::ffi::{OsStrExt, OsStringExt},
    },
    path::{Path, PathBuf},
};

/// `O_NONBLOCK` avoids blocking forever on a FIFO. `O_NOCTTY` avoids acquiring a controlling
/// terminal.
const SAFE_OPEN_FLAGS: OFlags = OFlags::NONBLOCK.union(OFlags::NOCTTY);

impl SafeDir {
    /// Opens a directory below this one. Access to it keeps the credentials of this one's owner.
    ///
    /// # Errors
    /// See [`SafeFsError`].
    pub fn open_dir(&self, path: &Path) -> Result<SafeDir, SafeFsError> {
        Ok(SafeDir {
            fd: self.resolve(path, OFlags::RDONLY | OFlags::DIRECTORY)?,
            path: self.path.join(path),
            owner: self.owner,
        })
    }

    /// Opens a regular file for reading, following symlinks that stay inside the base directory.
    ///
    /// # Errors
    /// Fails if `path` does not exist or is not a regular file.
    pub fn open_read(&self, path: &Path) -> Result<File, SafeFsError> {
        let fd = self.resolve(path, OFlags::PATH)?;
        self.reopen_regular_file(fd, path, OFlags::RDONLY)
    }

    /// Opens a regular file for reading, without following a symlink in the last component. Returns
    /// `None` on any failure.
    pub fn open_no_follow(&self, path: &Path) -> Option<File> {
        let location = PathWalker::new(self, path, false)
            .ok()?
            .resolve_parent()
            .ok()?;
        let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let fd = fs::openat(location.parent_fd(), &location.name, flags, Mode::empty());
        self.reopen_regular_file(fd.ok()?, path, OFlags::RDONLY)
            .ok()
    }

    /// Returns the target of a symlink, or `None` if there is no symlink at `path`.
    pub fn read_link(&self, path: &Path) -> Option<PathBuf> {
        let location = PathWalker::new(self, path, false)
            .ok()?
            .resolve_parent()
            .ok()?;
        let target = fs::readlinkat(location.parent_fd(), &location.name, Vec::new()).ok()?;
        Some(OsString::from_vec(target.into_bytes()).into())
    }

    /// Opens a regular file for appending, without following a symlink in the last component.
    ///
    /// # Errors
    /// Fails if `path` does not exist or is not a regular file.
    pub fn open_append(&self, path: &Path) -> Result<File, SafeFsError> {
        // With root's credentials, a task could get data appended to a file that it may only read.
        let _credentials = self.switch_to_owner()?;
        let location = PathWalker::new(self, path, false)?.resolve_parent()?;
        let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let fd = fs::openat(location.parent_fd(), &location.name, flags, Mode::empty())?;
        self.reopen_regular_file(fd, path, OFlags::WRONLY | OFlags::APPEND)
    }

    /// Opens a file of any type, following symlinks that stay inside the base directory.
    pub(crate) fn resolve(&self, path: &Path, flags: OFlags) -> Result<OwnedFd, SafeFsError> {
        let relative = path.strip_prefix("/").unwrap_or(path);
        let relative = match relative.as_os_str().as_bytes() {
            b"" => Path::new("."),
            _ => relative,
        };
        let flags = flags | OFlags::CLOEXEC;
        match fs::openat2(&self.fd, relative, flags, Mode::empty(), RESOLVE_FLAGS) {
            Ok(fd) => Ok(fd),
            // Fall back to a manual walk if the kernel lacks `openat2`, if it gave up because a
            // directory was moved concurrently, or for absolute symlinks that start with the base
            // directory's path.
            Err(Errno::NOSYS | Errno::PERM | Errno::AGAIN | Errno::XDEV) => {
                PathWalker::new(self, path, false)?.open(flags)
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Reopens an `O_PATH` descriptor if it refers to a regular file. Merely opening a device can
    /// have side effects, and root in a container may have created one.
    fn reopen_regular_file(
        &self,
        fd: OwnedFd,
        path: &Path,
        flags: OFlags,
    ) -> Result<File, SafeFsError> {
        let stat = fs::fstat(&fd)?;
        let reject =
            |reason: &str| SafeFsError::Unusable(format!("{} is {reason}", path.display()));
        if !fs::FileType::from_raw_mode(stat.st_mode).is_file() {
            return Err(reject("not a regular file"));
        }
        if self.is_foreign_hard_link(&stat) && stat.st_mode & 0o004 == 0 {
            return Err(reject("a hard link to another user's file"));
        }
        let proc_path = format!("/proc/self/fd/{}", fd.as_raw_fd());
        let file = fs::openat(
            fs::CWD,
            proc_path,
            flags | SAFE_OPEN_FLAGS | OFlags::CLOEXEC,
            Mode::empty(),
        )?;
        Ok(file.into())
    }
}
