//! Deleting folders of others, however deep they are.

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

/// Folders within one another that are entered, with two descriptors each. What is deeper is moved up first: a task
/// may make folders within folders without end.
const MAX_DEPTH: usize = 64;

/// Deletes a folder with everything in it. No link is followed, but for those in the path to the folder, which is
/// the caller's.
///
/// # Errors
/// What the system says; somebody still writes into it.
pub fn remove_all(path: &Path) -> io::Result<()> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let root = match fs::openat(CWD, path, flags, Mode::empty()) {
        Err(Errno::LOOP | Errno::NOTDIR) => return Ok(fs::unlink(path)?),
        other => other?,
    };
    // Nobody else comes in any more. Where that is not allowed, we are its owner or delete nothing.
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
    /// Folders that were moved to the top, or could not be since their new name was taken.
    move_count: u64,
}

impl TreeRemover<'_> {
    /// Deletes what is in a folder; what is deeper than `depth` is moved to the top.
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
            // Package managers leave folders in which nobody may change anything.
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
