//! Permissions of the files that Tepui creates: owner-only, unless they are explicitly shared.

use rustix::{
    fs::{Dir, FileType, Mode, OFlags, ResolveFlags, fchmod, fstat, openat, openat2},
    io::Errno,
};
use std::{
    fs::{self, File, Permissions},
    io,
    os::{
        fd::{AsFd, BorrowedFd},
        unix::fs::PermissionsExt,
    },
    path::Path,
};

/// Sets the umask to 077, so that new files are accessible only to this process's user, except for
/// [shared directories](create_shared_dir). Call it at startup: the umask applies to all threads.
pub fn set_private_umask() {
    rustix::process::umask(Mode::from(0o077));
}

/// Creates a directory that only its owner can access. If it exists, removes group and other
/// permissions recursively, because an older version may have created it. Does not descend into
/// mounts.
///
/// # Errors
/// Fails if a system call fails.
pub fn ensure_private_dir(path: &Path) -> io::Result<()> {
    fs::create_dir_all(path)?;
    let dir = File::open(path)?;
    // Restrict the directory first, so that other users cannot interfere with the rest.
    dir.set_permissions(Permissions::from_mode(0o700))?;
    Ok(restrict_to_owner(dir.as_fd())?)
}

/// Recursively removes group and other permissions from the entries of a directory. Operates on
/// descriptors, because a name could be replaced between check and change.
fn restrict_to_owner(dir: BorrowedFd<'_>) -> Result<(), Errno> {
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let resolve = ResolveFlags::NO_XDEV | ResolveFlags::NO_SYMLINKS;
    for entry in Dir::read_from(dir)? {
        let entry = entry?;
        let name = entry.file_name();
        if name == c"." || name == c".." {
            continue;
        }
        let opened = match openat2(dir, name, flags, Mode::empty(), resolve) {
            Err(Errno::NOSYS | Errno::PERM) => openat(dir, name, flags, Mode::empty()),
            other => other,
        };
        let opened = match opened {
            Ok(opened) => opened,
            // A symlink, socket or mount point, or removed meanwhile. The directory's own mode
            // protects all of these.
            Err(Errno::LOOP | Errno::NXIO | Errno::XDEV | Errno::NOENT | Errno::ACCESS) => continue,
            Err(error) => return Err(error),
        };
        let mode = fstat(&opened)?.st_mode;
        if mode & 0o077 != 0 {
            fchmod(&opened, Mode::from_raw_mode(mode & 0o700))?;
        }
        if FileType::from_raw_mode(mode).is_dir() {
            restrict_to_owner(opened.as_fd())?;
        }
    }
    Ok(())
}

/// Creates a directory and its missing parents with mode 0755.
///
/// # Errors
/// Fails if a system call fails.
pub fn create_shared_dir(path: &Path) -> io::Result<()> {
    match fs::create_dir(path) {
        Ok(()) => fs::set_permissions(path, Permissions::from_mode(0o755)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            create_shared_dir(path.parent().ok_or(error)?)?;
            create_shared_dir(path)
        }
        Err(_) if path.is_dir() => Ok(()),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mode(path: &Path) -> u32 {
        let metadata = fs::metadata(path).expect("stat");
        metadata.permissions().mode() & 0o777
    }

    #[test]
    fn private_dir_restricts_existing_entries() {
        let dir = tempfile::tempdir().expect("create a temporary directory");
        let private = dir.path().join("private");
        let inner = private.join("inner");
        fs::create_dir_all(&inner).expect("create");
        fs::write(inner.join("file"), "").expect("write");
        fs::set_permissions(&inner, Permissions::from_mode(0o777)).expect("chmod");
        fs::set_permissions(inner.join("file"), Permissions::from_mode(0o754)).expect("chmod");
        std::os::unix::fs::symlink(dir.path(), private.join("link")).expect("link");
        let parent_mode = mode(dir.path());
        ensure_private_dir(&private).expect("close");
        for (path, expected) in [
            (&private, 0o700),
            (&inner, 0o700),
            (&inner.join("file"), 0o700),
        ] {
            assert_eq!(mode(path), expected, "{}", path.display());
        }
        assert_eq!(mode(dir.path()), parent_mode);
    }

    #[test]
    fn shared_dir_and_parents_are_world_readable() {
        let dir = tempfile::tempdir().expect("create a temporary directory");
        let shared = dir.path().join("a/b/c");
        for _ in 0..2 {
            create_shared_dir(&shared).expect("make");
        }
        assert_eq!((mode(&shared), mode(&dir.path().join("a"))), (0o755, 0o755));
        fs::write(dir.path().join("file"), "").expect("write");
        assert!(create_shared_dir(&dir.path().join("file/x")).is_err());
    }
}
