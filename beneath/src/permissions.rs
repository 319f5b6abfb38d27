//! Who may look into what we make: nobody else, unless it is made for others.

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

/// From now on what this process makes is its user's alone, but for what is [made for
/// others](shared_folder). For the start of a program: it holds for all threads.
pub fn set_private_umask() {
    rustix::process::umask(Mode::from(0o077));
}

/// Makes a folder that nobody else can look into, or closes one that is there with all that is in
/// it: an older version may have made it. What is mounted in there is left as it is.
///
/// # Errors
/// What the system says.
pub fn ensure_private_dir(path: &Path) -> io::Result<()> {
    fs::create_dir_all(path)?;
    let dir = File::open(path)?;
    // The folder first: nobody is in the way behind that.
    dir.set_permissions(Permissions::from_mode(0o700))?;
    Ok(restrict_to_owner(dir.as_fd())?)
}

/// Takes the rights of others from what is in a folder. By descriptors, since a name may stand for something else by
/// then.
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
            // A link or a socket, a mount, or removed meanwhile. The folder keeps others from all of them.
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

/// Makes a folder that everybody may enter, and those above it.
///
/// # Errors
/// What the system says.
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
