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
pub fn keep_private() {
    rustix::process::umask(Mode::from(0o077));
}

/// Makes a folder that nobody else can look into, or closes one that is there with all that is in
/// it: an older version may have made it. What is mounted in there is left as it is.
///
/// # Errors
/// What the system says.
pub fn private_folder(path: &Path) -> io::Result<()> {
    fs::create_dir_all(path)?;
    let folder = File::open(path)?;
    // The folder first: nobody is in the way behind that.
    folder.set_permissions(Permissions::from_mode(0o700))?;
    Ok(close(folder.as_fd())?)
}

/// Takes the rights of others from what is in a folder. By descriptors, since a name may stand for something else by
/// then.
fn close(folder: BorrowedFd<'_>) -> Result<(), Errno> {
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let resolve = ResolveFlags::NO_XDEV | ResolveFlags::NO_SYMLINKS;
    for entry in Dir::read_from(folder)? {
        let entry = entry?;
        let name = entry.file_name();
        if name == c"." || name == c".." {
            continue;
        }
        let opened = match openat2(folder, name, flags, Mode::empty(), resolve) {
            Err(Errno::NOSYS | Errno::PERM) => openat(folder, name, flags, Mode::empty()),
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
            close(opened.as_fd())?;
        }
    }
    Ok(())
}

/// Makes a folder that everybody may enter, and those above it.
///
/// # Errors
/// What the system says.
pub fn shared_folder(path: &Path) -> io::Result<()> {
    match fs::create_dir(path) {
        Ok(()) => fs::set_permissions(path, Permissions::from_mode(0o755)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            shared_folder(path.parent().ok_or(error)?)?;
            shared_folder(path)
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
    fn what_was_open_is_closed() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let private = folder.path().join("private");
        let inner = private.join("inner");
        fs::create_dir_all(&inner).expect("create");
        fs::write(inner.join("file"), "").expect("write");
        fs::set_permissions(&inner, Permissions::from_mode(0o777)).expect("chmod");
        fs::set_permissions(inner.join("file"), Permissions::from_mode(0o754)).expect("chmod");
        std::os::unix::fs::symlink(folder.path(), private.join("link")).expect("link");
        let above = mode(folder.path());
        private_folder(&private).expect("close");
        for (path, expected) in [
            (&private, 0o700),
            (&inner, 0o700),
            (&inner.join("file"), 0o700),
        ] {
            assert_eq!(mode(path), expected, "{}", path.display());
        }
        assert_eq!(mode(folder.path()), above);
    }

    #[test]
    fn what_is_for_others_is_open() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let shared = folder.path().join("a/b/c");
        for _ in 0..2 {
            shared_folder(&shared).expect("make");
        }
        assert_eq!(
            (mode(&shared), mode(&folder.path().join("a"))),
            (0o755, 0o755)
        );
        fs::write(folder.path().join("file"), "").expect("write");
        assert!(shared_folder(&folder.path().join("file/x")).is_err());
    }
}
