//! Merges the content of one directory into another.

use crate::{SafeDir, SafeFsError};
use rustix::{
    fs::{self, AtFlags, Dir, FileType, Mode, OFlags, RenameFlags, Stat},
    io::Errno,
};
use std::{
    ffi::CStr,
    fs::File,
    io,
    os::fd::{AsFd, BorrowedFd, OwnedFd},
};

/// Maximum nesting depth of a merge. Each level holds two descriptors.
const MAX_DEPTH: usize = 256;

impl SafeDir {
    /// Moves all entries into `other`. Replaces files of the same name and merges directories.
    /// Symlinks in the destination are not followed.
    ///
    /// # Errors
    /// See [`SafeFsError`]. Entries that were already moved are not moved back.
    pub fn move_into(&self, other: &SafeDir) -> Result<(), SafeFsError> {
        let _rights = self.switch_to_owner()?;
        merge_dirs(self.fd.as_fd(), other.fd.as_fd(), MAX_DEPTH)
    }
}

fn merge_dirs(from: BorrowedFd<'_>, to: BorrowedFd<'_>, depth: usize) -> Result<(), SafeFsError> {
    let Some(depth) = depth.checked_sub(1) else {
        let message = format!("directories are nested more than {MAX_DEPTH} levels deep");
        return Err(SafeFsError::Unusable(message));
    };
    for entry in Dir::read_from(from)? {
        let entry = entry?;
        let name = entry.file_name();
        if name == c"." || name == c".." {
            continue;
        }
        let stat = fs::statat(from, name, AtFlags::SYMLINK_NOFOLLOW)?;
        if !FileType::from_raw_mode(stat.st_mode).is_dir() {
            match fs::renameat(from, name, to, name) {
                Err(Errno::XDEV) => move_across_filesystems(from, to, name, &stat)?,
                other => other?,
            }
            continue;
        }
        match fs::renameat_with(from, name, to, name, RenameFlags::NOREPLACE) {
            Ok(()) => continue,
            // The destination exists or is on another file system.
            Err(Errno::EXIST | Errno::XDEV | Errno::INVAL) => {}
            Err(error) => return Err(error.into()),
        }
        let created = match fs::mkdirat(to, name, Mode::from(0o700)) {
            Err(Errno::EXIST) => false,
            other => other.map(|()| true)?,
        };
        let (from_subdir, to_subdir) = (open_subdir(from, name)?, open_subdir(to, name)?);
        if created {
            fs::fchmod(&to_subdir, permission_bits(&stat))?;
        }
        merge_dirs(from_subdir.as_fd(), to_subdir.as_fd(), depth)?;
        fs::unlinkat(from, name, AtFlags::REMOVEDIR)?;
    }
    Ok(())
}

/// Opens a subdirectory for reading, without following a symlink.
pub(crate) fn open_subdir(parent: BorrowedFd<'_>, name: &CStr) -> Result<OwnedFd, Errno> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    fs::openat(parent, name, flags, Mode::empty())
}

fn permission_bits(stat: &Stat) -> Mode {
    Mode::from_raw_mode(stat.st_mode & 0o777)
}

/// Moves a regular file or symlink to another file system by copying and unlinking it.
fn move_across_filesystems(
    from: BorrowedFd<'_>,
    to: BorrowedFd<'_>,
    name: &CStr,
    stat: &Stat,
) -> Result<(), SafeFsError> {
    match fs::unlinkat(to, name, AtFlags::empty()) {
        Ok(()) | Err(Errno::NOENT) => {}
        Err(error) => return Err(error.into()),
    }
    match FileType::from_raw_mode(stat.st_mode) {
        FileType::RegularFile => {
            let flags = OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
            let source = fs::openat(from, name, flags | OFlags::RDONLY, Mode::empty())?;
            let flags = flags | OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL;
            let target = fs::openat(to, name, flags, Mode::from(0o600))?;
            fs::fchmod(&target, permission_bits(stat))?;
            io::copy(&mut File::from(source), &mut File::from(target)).map_err(SafeFsError::Io)?;
        }
        FileType::Symlink => {
            let target = fs::readlinkat(from, name, Vec::new())?;
            fs::symlinkat(&target, to, name)?;
        }
        _ => {
            return Err(SafeFsError::Unusable(format!(
                "only regular files and symlinks can be moved to another file system, not {name:?}"
            )));
        }
    }
    Ok(fs::unlinkat(from, name, AtFlags::empty())?)
}
