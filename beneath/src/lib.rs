//! Files and folders below one folder: what is made appears nowhere else, what is read was there.
//!
//! A sandbox belongs to the user of its task, who may put links, pipes and other names of foreign
//! files into it, at any moment. A path that was checked and is then opened again by its name is
//! another file by then. So [`Beneath`] holds the open folder, finds paths from there, and works
//! on with what it has found.
//!
//! # Invariants
//!
//! - No path leads out of the folder, whatever is swapped for a link meanwhile. The kernel sees to
//!   that (`openat2`, from Linux 5.6); without it, and where folders have to be made, paths are
//!   walked part by part from an open folder to the next, which is as safe and slower.
//! - Whatever is made, changed or removed is so with the [rights](Rights) of the folder's owner.
//!   Root lends him nothing: neither a file of others nor one under another name.
//! - A file that is a further name of somebody else's is not opened, unless everybody may read it.
//! - Nothing waits for a pipe, and no device is opened.
//!
//! What is ours and no task's is kept apart from it by [`private_folder`].

mod create;
mod credentials;
mod error;
mod list;
mod merge;
mod open;
mod permissions;
mod pin;
mod remove;
mod usage;
mod walk;

pub use credentials::CredentialsGuard;
pub use error::SafeFsError;
pub use list::{DirEntry, MAX_ENTRIES};
pub use permissions::{create_shared_dir, ensure_private_dir, set_private_umask};
pub use pin::PinnedPath;
pub use remove::remove_all;

use rustix::{
    fs::{self, CWD, Mode, OFlags, Stat},
    io::Errno,
    process::geteuid,
};
use std::{
    os::fd::OwnedFd,
    path::{Path, PathBuf},
};

/// An open folder, and what is below it.
#[derive(Debug)]
pub struct SafeDir {
    fd: OwnedFd,
    /// As it was opened: links below may name it so.
    path: PathBuf,
    /// Whose it is. What is in it is his, or root is told to stay out of it.
    owner: (u32, u32),
}

impl SafeDir {
    /// Opens a folder. Its own path is the caller's: links in it are followed.
    ///
    /// # Errors
    /// What the system says.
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

    /// User and group of the folder.
    pub fn owner(&self) -> (u32, u32) {
        self.owner
    }

    /// The rights of the folder's owner, for this thread, until it is dropped; nothing when we have
    /// no others.
    fn switch_to_owner(&self) -> Result<Option<CredentialsGuard>, Errno> {
        let (uid, gid) = self.owner;
        match geteuid().is_root() && uid != 0 {
            true => CredentialsGuard::switch_to(uid, gid, &[gid]).map(Some),
            false => Ok(None),
        }
    }

    /// Whether a file is somebody else's, under a further name. Any user may give one to a file
    /// that he cannot read, where `fs.protected_hardlinks` is off.
    fn is_foreign_hard_link(&self, stat: &Stat) -> bool {
        let (uid, _) = self.owner;
        stat.st_nlink > 1 && stat.st_uid != uid && uid != 0
    }
}
