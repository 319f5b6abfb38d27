//! Recursive deletion of untrusted directory trees of any depth.

use crate::merge::open_subdir;
use rustix::{
    fs::{self, AtFlags, CWD, Dir, FileType, Gid, Mode, OFlags, Uid},
    io::Errno,
    process::geteuid,
};
use std::{
    ffi::CStr,
    io,
    os::fd::{AsFd, BorrowedFd},
    path::Path,
};

/// Maximum recursion depth; each level holds two descriptors. Deeper subtrees are first moved to
/// the root of the tree, because a task can nest directories without limit.
const MAX_DEPTH: usize = 64;

/// Deletes a directory recursively. Follows no symlinks, except in the parent components of `path`,
/// which are trusted.
///
/// # Errors
/// Fails if a system call fails, for example because a process is still writing to the tree.
pub fn remove_all(path: &Path) -> io::Result<()> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let root = match fs::openat(CWD, path, flags, Mode::empty()) {
        Err(Errno::LOOP | Errno::NOTDIR) => return Ok(fs::unlink(path)?),
        other => other?,
    };
    // Lock other users out. If that is not permitted, this process either owns the directory or
    // cannot delete anything in it.
    if geteuid().is_root() {
        fs::fchown(&root, Some(Uid::ROOT), Some(Gid::ROOT))?;
    }
    let _ = fs::fchmod(&root, Mode::from(0o700));
    let mut remover = TreeRemover {
        root: root.as_fd(),
        move_count: 0,
    };
    loop {
        let before = remover.move_count;
        remover.remove_entries(root.as_fd(), MAX_DEPTH)?;
        if remover.move_count == before {
            break;
        }
    }
    Ok(fs::rmdir(path)?)
}

struct TreeRemover<'a> {
    root: BorrowedFd<'a>,
    /// Number of attempts to move a directory to the root, including those whose new name was
    /// taken.
    move_count: u64,
}

impl TreeRemover<'_> {
    /// Deletes the entries of a directory. Subtrees deeper than `depth` are moved to the root
    /// instead.
    fn remove_entries(&mut self, dir: BorrowedFd<'_>, depth: usize) -> Result<(), Errno> {
        for entry in Dir::read_from(dir)? {
            let entry = entry?;
            let name = entry.file_name();
            if name == c"." || name == c".." {
                continue;
            }
            match self.remove_entry(dir, name, entry.file_type(), depth) {
                Ok(()) | Err(Errno::NOENT) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    fn remove_entry(
        &mut self,
        dir: BorrowedFd<'_>,
        name: &CStr,
        kind: FileType,
        depth: usize,
    ) -> Result<(), Errno> {
        let may_be_dir = matches!(kind, FileType::Directory | FileType::Unknown);
        let subdir = match may_be_dir.then(|| open_subdir(dir, name)) {
            None | Some(Err(Errno::LOOP | Errno::NOTDIR)) => {
                return fs::unlinkat(dir, name, AtFlags::empty());
            }
            Some(subdir) => subdir?,
        };
        let Some(depth) = depth.checked_sub(1) else {
            return self.move_to_root(dir, name);
        };
        if !geteuid().is_root() {
            // Package managers leave read-only directories behind.
            let _ = fs::fchmod(&subdir, Mode::from(0o700));
        }
        self.remove_entries(subdir.as_fd(), depth)?;
        fs::unlinkat(dir, name, AtFlags::REMOVEDIR)
    }

    fn move_to_root(&mut self, dir: BorrowedFd<'_>, name: &CStr) -> Result<(), Errno> {
        loop {
            self.move_count += 1;
            let new_name = format!(".deep-{}", self.move_count);
            match fs::renameat(dir, name, self.root, new_name) {
                Err(Errno::EXIST | Errno::NOTEMPTY | Errno::NOTDIR) => {}
                other => return other,
            }
        }
    }
}
