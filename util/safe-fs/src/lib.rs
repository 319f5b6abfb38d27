//! Symlink-safe file access confined to one base directory.
//!
//! A sandbox belongs to the task's user, who can create symlinks, FIFOs and hard links to other
//! users' files in it at any time. Checking a path and then reopening it by name is therefore a
//! TOCTOU race. [`SafeDir`] holds a descriptor of the base directory, resolves paths relative to
//! it, and operates on the resolved descriptors.
//!
//! # Invariants
//!
//! - No path escapes the base directory, even if a component is concurrently replaced by a symlink.
//!   The kernel enforces this (`openat2`, Linux 5.6 and later). On older kernels, and when
//!   directories must be created, paths are resolved one component at a time from descriptor to
//!   descriptor, which is equally safe but slower.
//! - Files are created, changed and removed with the [credentials](CredentialsGuard) of the
//!   directory's owner. The owner cannot use root's privileges to reach another user's file,
//!   directly or through a hard link.
//! - A hard link to another user's file is opened only if the file is world-readable.
//! - No call blocks on a FIFO or opens a device.
//!
//! [`ensure_private_dir`] keeps Tepui's own files out of the reach of tasks, and [`replace_file`]
//! writes them durably. A [`DiskReserve`] keeps space for them.

mod create;
mod credentials;
mod error;
mod list;
mod merge;
mod open;
mod permissions;
mod pin;
mod remove;
mod replace;
mod reserve;
mod usage;
mod walk;

pub use credentials::CredentialsGuard;
pub use error::SafeFsError;
pub use list::{DirEntry, MAX_ENTRIES};
pub use permissions::{create_shared_dir, ensure_private_dir, set_private_umask};
pub use pin::PinnedPath;
pub use remove::remove_all;
pub use replace::replace_file;
pub use reserve::{DiskReserve, writable_bytes};
pub use usage::TreeUsage;

use rustix::{
    fs::{self, CWD, Mode, OFlags, Stat},
    io::Errno,
    process::geteuid,
};
use std::{
    os::fd::OwnedFd,
    path::{Path, PathBuf},
};

/// An open base directory. All operations are confined to the tree below it.
#[derive(Debug)]
pub struct SafeDir {
    fd: OwnedFd,
    /// The path that the directory was opened by. Absolute symlinks that start with it are
    /// followed.
    path: PathBuf,
    /// UID and GID of the directory. Modifications run with these credentials instead of root's.
    owner: (u32, u32),
}

impl SafeDir {
    /// Opens a base directory. `path` itself is trusted, so symlinks in it are followed.
    ///
    /// # Errors
    /// Fails if the directory cannot be opened.
    pub fn open(path: &Path) -> Result<SafeDir, SafeFsError> {
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let fd = fs::openat(CWD, path, flags, Mode::empty())?;
        SafeDir::from_fd(fd, path.to_owned())
    }

    fn from_fd(fd: OwnedFd, path: PathBuf) -> Result<SafeDir, SafeFsError> {
        let stat = fs::fstat(&fd)?;
        Ok(SafeDir {
            fd,
            path,
            owner: (stat.st_uid, stat.st_gid),
        })
    }

    /// Returns the UID and GID of the base directory.
    pub fn owner(&self) -> (u32, u32) {
        self.owner
    }

    /// Switches this thread to the credentials of the directory's owner until the guard is dropped.
    /// Returns `None` if the process is not root or the owner is root.
    fn switch_to_owner(&self) -> Result<Option<CredentialsGuard>, Errno> {
        let (uid, gid) = self.owner;
        if geteuid().is_root() && uid != 0 {
            CredentialsGuard::switch_to(uid, gid, &[gid]).map(Some)
        } else {
            Ok(None)
        }
    }

    /// Returns whether `stat` describes a hard link to another user's file. With
    /// `fs.protected_hardlinks` off, any user can link to a file that they cannot read.
    fn is_foreign_hard_link(&self, stat: &Stat) -> bool {
        let (uid, _) = self.owner;
        stat.st_nlink > 1 && stat.st_uid != uid && uid != 0
    }
}
