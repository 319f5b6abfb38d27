//! How much is in a folder, and how much more may be.

use crate::SafeDir;
use rustix::{
    fs::{self, AtFlags, Dir, FileType, Mode, OFlags, ResolveFlags},
    io::Errno,
};
use std::{
    collections::HashSet,
    ffi::{OsStr, OsString},
    os::{
        fd::{AsFd, BorrowedFd, OwnedFd},
        unix::ffi::OsStrExt,
    },
    path::Path,
    rc::Rc,
};

/// A longer path is walked from a folder on its way, which stays open for it: a task may make
/// folders within folders without end, and what is in the last of them counts too.
const REBASE_PATH_LEN: usize = 1024;

/// So many such folders are open at a time. What is deeper is more than any disk is for.
const MAX_OPEN_DIRS: usize = 64;

/// Bytes of a disk that are left free; of a small one a part.
const MAX_RESERVED_BYTES: u64 = 256 << 20;
const RESERVED_DIVISOR: u64 = 20;

impl SafeDir {
    /// Bytes that everything in the folder holds on the disk, links not followed, files counted
    /// once even when they have several names. Blocks for as long as that takes, but no longer than until there is more
    /// than `most`, or what is deeper than anybody needs.
    pub fn disk_usage(&self, limit: u64) -> u64 {
        let Ok(base) = self.fd.try_clone() else {
            return 0;
        };
        let (mut seen, mut total) = (HashSet::new(), 0);
        // Folders may have millions of others in them: what these have in common is there once.
        let start: Rc<Path> = Path::new("").into();
        let mut pending = vec![(Rc::new(base), 0, start, OsString::new())];
        while let Some((mut start_dir, mut open_dirs, parent, name)) = pending.pop() {
            if total > limit {
                break;
            }
            let mut path: Rc<Path> = parent.join(name).into();
            // Things come and go while we look; what cannot be read is not counted.
            let Ok(dir) = open_dir_no_symlinks(start_dir.as_fd(), &path) else {
                continue;
            };
            let Ok(entries) = Dir::read_from(&dir) else {
                continue;
            };
            let dir = Rc::new(dir);
            if path.as_os_str().len() > REBASE_PATH_LEN {
                (start_dir, path) = (dir.clone(), Rc::from(Path::new("")));
                open_dirs += 1;
                if open_dirs > MAX_OPEN_DIRS {
                    return u64::MAX;
                }
            }
            for entry in entries.flatten() {
                let name = entry.file_name();
                if name == c"." || name == c".." {
                    continue;
                }
                let Ok(stat) = fs::statat(&*dir, name, AtFlags::SYMLINK_NOFOLLOW) else {
                    continue;
                };
                let is_dir = FileType::from_raw_mode(stat.st_mode).is_dir();
                if stat.st_nlink > 1 && !is_dir && !seen.insert((stat.st_dev, stat.st_ino)) {
                    continue;
                }
                total += u64::try_from(stat.st_blocks).unwrap_or(0) * 512;
                if is_dir {
                    let name = OsStr::from_bytes(name.to_bytes());
                    pending.push((start_dir.clone(), open_dirs, path.clone(), name.to_owned()));
                }
            }
        }
        total
    }
}

impl SafeDir {
    /// Bytes that may be written before the disk is nearly full: others need some of it, we above
    /// all.
    pub fn available_bytes(&self) -> u64 {
        let Ok(disk) = fs::fstatvfs(&self.fd) else {
            return u64::MAX;
        };
        let bytes = |blocks: u64| blocks.saturating_mul(disk.f_frsize);
        let reserved = (bytes(disk.f_blocks) / RESERVED_DIVISOR).min(MAX_RESERVED_BYTES);
        bytes(disk.f_bavail).saturating_sub(reserved)
    }
}

/// Opens a folder below another one; no part may be a link.
fn open_dir_no_symlinks(base: BorrowedFd<'_>, path: &Path) -> Result<OwnedFd, Errno> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    if path.as_os_str().is_empty() {
        return fs::openat(base, ".", flags, Mode::empty());
    }
    let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS;
    match fs::openat2(base, path, flags, Mode::empty(), resolve) {
        Err(Errno::NOSYS | Errno::PERM | Errno::AGAIN) => {
            let mut dir = fs::openat(base, ".", flags, Mode::empty())?;
            for component in path {
                dir = fs::openat(&dir, component, flags, Mode::empty())?;
            }
            Ok(dir)
        }
        other => other,
    }
}
