//! Disk usage of a directory tree, and free space on its file system.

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

/// A directory whose relative path is longer than this is kept open, and its descendants are
/// resolved from it. A task can nest directories without limit, and the deepest files count too.
const REBASE_PATH_LEN: usize = 1024;

/// Maximum number of such open directories on one path. A deeper tree counts as infinitely large.
const MAX_OPEN_DIRS: usize = 64;

/// Free space to reserve: 256 MiB, or a twentieth of the file system if that is less.
const MAX_RESERVED_BYTES: u64 = 256 << 20;
const RESERVED_DIVISOR: u64 = 20;

/// What a directory tree takes of its file system.
#[derive(Clone, Copy, Debug)]
pub struct TreeUsage {
    /// Identifies the file system of its top.
    pub device: u64,
    /// Bytes in allocated blocks; `u64::MAX` if the tree is unreasonably deep.
    pub bytes: u64,
    /// Files and directories.
    pub inodes: u64,
}

impl SafeDir {
    /// Returns the bytes that [`SafeDir::measure`] finds.
    pub fn disk_usage(&self, limit: u64) -> u64 {
        self.measure(limit).bytes
    }

    /// Measures the whole tree. Does not follow symlinks, and counts hard-linked files once. Blocks
    /// during the scan, which stops early once the bytes exceed `limit`.
    pub fn measure(&self, limit: u64) -> TreeUsage {
        let mut total = TreeUsage {
            device: fs::fstat(&self.fd).map_or(0, |stat| stat.st_dev),
            bytes: 0,
            inodes: 0,
        };
        let Ok(base) = self.fd.try_clone() else {
            return total;
        };
        let mut seen = HashSet::new();
        // A directory may have millions of subdirectories, so they share their parent's path.
        let start: Rc<Path> = Path::new("").into();
        let mut pending = vec![(Rc::new(base), 0, start, OsString::new())];
        while let Some((mut start_dir, mut open_dirs, parent, name)) = pending.pop() {
            if total.bytes > limit {
                break;
            }
            let mut path: Rc<Path> = parent.join(name).into();
            // The tree changes during the scan. Entries that cannot be read are not counted.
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
                    total.bytes = u64::MAX;
                    return total;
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
                total.inodes += 1;
                total.bytes += u64::try_from(stat.st_blocks).unwrap_or(0) * 512;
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
    /// Returns how many bytes may be written before the file system is nearly full. A reserve is
    /// left for other processes, above all the agent.
    pub fn available_bytes(&self) -> u64 {
        let Ok(disk) = fs::fstatvfs(&self.fd) else {
            return u64::MAX;
        };
        let bytes = |blocks: u64| blocks.saturating_mul(disk.f_frsize);
        let reserved = (bytes(disk.f_blocks) / RESERVED_DIVISOR).min(MAX_RESERVED_BYTES);
        bytes(disk.f_bavail).saturating_sub(reserved)
    }
}

/// Opens a directory relative to `base`. No component may be a symlink.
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
