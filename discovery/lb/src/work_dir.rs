//! The directory that holds HAProxy's files and sockets.

use crate::values::stable_hash;
use anyhow::{Context as _, Result, bail};
use std::{
    fs::{self, DirBuilder, File, OpenOptions, TryLockError},
    io::{self, ErrorKind, Write as _},
    os::{
        fd::AsRawFd as _,
        unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _, symlink},
    },
    path::{Path, PathBuf},
    sync::atomic::{AtomicBool, Ordering},
};

/// Begins the path of the directory that holds the files for which the disk has no room.
const OVERFLOW_PREFIX: &str = "/dev/shm/tepui-lb-";

/// A work directory, locked against other balancers.
#[derive(Debug)]
pub(crate) struct WorkDir {
    pub path: PathBuf,
    handle: File,
    /// This balancer's directory in memory, which is made when it is needed.
    overflow: PathBuf,
    has_overflowed: AtomicBool,
}

impl WorkDir {
    pub fn open(path: &Path) -> Result<WorkDir> {
        let open = || {
            fs::create_dir_all(path)?;
            io::Result::Ok((path.canonicalize()?, File::open(path)?))
        };
        let (path, handle) =
            open().with_context(|| format!("cannot use --work_dir {}", path.display()))?;
        match handle.try_lock() {
            Ok(()) => {
                let identity = handle.metadata().map(|it| (it.dev(), it.ino()))?;
                let hash = stable_hash(format!("{path:?} {identity:?}").as_bytes());
                let dir = WorkDir {
                    path,
                    handle,
                    overflow: format!("{OVERFLOW_PREFIX}{hash:016x}").into(),
                    has_overflowed: AtomicBool::new(false),
                };
                dir.remove_dead_links();
                Ok(dir)
            }
            Err(TryLockError::WouldBlock) => bail!(
                "another balancer uses {}; give each its own --work_dir",
                path.display()
            ),
            Err(TryLockError::Error(error)) => Err(error).context("cannot lock --work_dir"),
        }
    }

    /// Returns a path to a socket that fits the limit of 107 bytes, however long the directory's is.
    pub fn socket(&self, name: &str) -> PathBuf {
        format!("/proc/self/fd/{}/{name}", self.handle.as_raw_fd()).into()
    }

    /// Replaces a file atomically. Only the owner can read it, as it may hold keys or passwords.
    ///
    /// On a full disk the file becomes a link to one in memory, until it is written again. HAProxy
    /// can then still be configured and started.
    pub fn write(&self, name: &str, contents: impl AsRef<[u8]>) -> Result<()> {
        let (path, contents) = (self.path.join(name), contents.as_ref());
        let result = match replace(&path, |it| create(it, contents)) {
            Err(error)
                if matches!(
                    error.kind(),
                    ErrorKind::StorageFull | ErrorKind::QuotaExceeded
                ) =>
            {
                if !self.has_overflowed.swap(true, Ordering::Relaxed) {
                    tracing::warn!(%error, "--work_dir is full; using {}", self.overflow.display());
                }
                let result = self.write_to_memory(name, contents);
                result.context("the disk is full, and /dev/shm cannot be used")
            }
            result => result.map_err(anyhow::Error::new),
        };
        result.with_context(|| format!("cannot write {}", path.display()))
    }

    fn write_to_memory(&self, name: &str, contents: &[u8]) -> io::Result<()> {
        match DirBuilder::new().mode(0o700).create(&self.overflow) {
            Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(error),
            _ if !self.owns_overflow() => return Err(ErrorKind::PermissionDenied.into()),
            _ => {}
        }
        let target = self.overflow.join(name.replace('/', "-"));
        replace(&target, |it| create(it, contents))?;
        let path = self.path.join(name);
        match fs::read_link(&path) {
            Ok(existing) if existing == target => Ok(()),
            _ => replace(&path, |it| symlink(&target, it)),
        }
    }

    /// Removes the links to an overflow directory that is gone, since another user could create it.
    fn remove_dead_links(&self) {
        if self.owns_overflow() {
            return;
        }
        for entry in fs::read_dir(&self.path).into_iter().flatten().flatten() {
            if fs::read_link(entry.path())
                .is_ok_and(|it| it.to_string_lossy().starts_with(OVERFLOW_PREFIX))
            {
                _ = fs::remove_file(entry.path());
            }
        }
    }

    /// Every user can create entries in `/dev/shm`.
    pub fn owns_overflow(&self) -> bool {
        fs::symlink_metadata(&self.overflow).is_ok_and(|it| {
            it.is_dir() && it.uid() == rustix::process::geteuid().as_raw() && it.mode() & 0o077 == 0
        })
    }
}

impl Drop for WorkDir {
    fn drop(&mut self) {
        if self.owns_overflow() {
            _ = fs::remove_dir_all(&self.overflow);
        }
    }
}

/// Lets `make` create a temporary entry, and renames that to `path`.
fn replace(path: &Path, make: impl FnOnce(&Path) -> io::Result<()>) -> io::Result<()> {
    let temporary = path.with_added_extension("tmp");
    _ = fs::remove_file(&temporary);
    let result = make(&temporary).and_then(|()| fs::rename(&temporary, path));
    result.inspect_err(|_| _ = fs::remove_file(&temporary))
}

fn create(path: &Path, contents: &[u8]) -> io::Result<()> {
    let mut options = OpenOptions::new();
    options.write(true).create_new(true).mode(0o600);
    options.open(path)?.write_all(contents)
}
