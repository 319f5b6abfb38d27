//! Private directories of the agent on in-memory file systems (tmpfs, ramfs).

use rustix::{
    fs::{FsWord, OFlags, statfs},
    io::Errno,
    process::geteuid,
};
use std::{
    fs::{self, DirBuilder, File, Permissions},
    io,
    os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt},
    path::Path,
};

/// Usual mount points of in-memory file systems.
pub(crate) const MOUNT_POINTS: [&str; 2] = ["/run", "/dev/shm"];
/// `statfs` magic numbers of `tmpfs` and `ramfs`.
const IN_MEMORY_FS_TYPES: [FsWord; 2] = [0x0102_1994, 0x8584_58f6];

/// Returns the [`MOUNT_POINTS`] that are in memory and where other users cannot rename the agent's
/// files.
pub(crate) fn usable_mount_points() -> impl Iterator<Item = &'static Path> {
    let (sticky, writable_by_others) = (0o1000, 0o022);
    let prevents_rename =
        move |it: fs::Metadata| it.mode() & sticky != 0 || it.mode() & writable_by_others == 0;
    let is_usable = move |it: &&Path| {
        statfs(*it).is_ok_and(|it| IN_MEMORY_FS_TYPES.contains(&it.f_type))
            && fs::metadata(it).is_ok_and(prevents_rename)
    };
    MOUNT_POINTS.into_iter().map(Path::new).filter(is_usable)
}

/// The mode of a directory that only the agent's user can access.
pub(crate) const PRIVATE: u32 = 0o700;
/// The mode of a directory in which other users can reach the files whose names they know.
pub(crate) const SEARCHABLE: u32 = 0o711;

/// Creates a directory with mode 0700, unless the agent already has a private one at that path.
///
/// # Errors
/// `PermissionDenied` if the path exists and is not a private directory of the agent's user. Other
/// I/O errors keep their kind.
pub(crate) fn ensure_private_dir(dir: &Path) -> io::Result<()> {
    ensure_own_dir(dir, PRIVATE)
}

/// Like [`ensure_private_dir`], for a directory with the given mode.
pub(crate) fn ensure_own_dir(dir: &Path, mode: u32) -> io::Result<()> {
    match DirBuilder::new().mode(PRIVATE).create(dir) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(error),
        Ok(()) if mode == PRIVATE => Ok(()),
        // The agent's umask would remove the other bits.
        _ => open_own_dir(dir, mode)?.set_permissions(Permissions::from_mode(mode)),
    }
}

/// Opens a directory and verifies that only the agent's user can access it. Any user may be able to
/// create a directory or a symlink at that path.
///
/// # Errors
/// The same as [`ensure_private_dir`], and `NotFound`.
pub(crate) fn open_private_dir(dir: &Path) -> io::Result<File> {
    open_own_dir(dir, PRIVATE)
}

/// Like [`open_private_dir`], but other users may have the permissions in `mode`.
pub(crate) fn open_own_dir(dir: &Path, mode: u32) -> io::Result<File> {
    let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW;
    let opened = File::options()
        .read(true)
        .custom_flags(flags.bits() as i32)
        .open(dir);
    let not_private = || {
        let message = format!(
            "{} is not a private directory of the agent's user",
            dir.display()
        );
        io::Error::new(io::ErrorKind::PermissionDenied, message)
    };
    let opened = opened.map_err(|error| match Errno::from_io_error(&error) {
        // A file, a symlink, or another user's directory.
        Some(Errno::NOTDIR | Errno::LOOP | Errno::ACCESS) => not_private(),
        // Errors such as EMFILE and EIO say nothing about the owner.
        _ => io::Error::new(
            error.kind(),
            format!("cannot open {}: {error}", dir.display()),
        ),
    })?;
    let metadata = opened.metadata()?;
    let is_private = metadata.uid() == geteuid().as_raw() && metadata.mode() & 0o077 & !mode == 0;
    is_private.then_some(opened).ok_or_else(not_private)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::symlink;

    #[test]
    fn files_symlinks_and_shared_directories_are_not_private() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let path = |name: &str| dir.path().join(name);
        ensure_private_dir(&path("private")).expect("create");
        open_private_dir(&path("private")).expect("open");
        fs::write(path("file"), "").expect("write");
        symlink(path("private"), path("link")).expect("symlink");
        fs::create_dir(path("shared")).expect("create");
        fs::set_permissions(path("shared"), fs::Permissions::from_mode(0o755)).expect("chmod");
        for name in ["file", "link", "shared"] {
            let error = open_private_dir(&path(name)).expect_err(name);
            assert_eq!(error.kind(), io::ErrorKind::PermissionDenied, "{name}");
        }
    }

    #[test]
    fn other_open_errors_keep_their_cause() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let too_long = "x".repeat(300);
        for (name, errno) in [
            ("missing", Errno::NOENT),
            (too_long.as_str(), Errno::NAMETOOLONG),
        ] {
            let cause = io::Error::from(errno);
            let error = open_private_dir(&dir.path().join(name)).expect_err(name);
            assert_eq!(error.kind(), cause.kind());
            assert!(error.to_string().ends_with(&cause.to_string()), "{error}");
        }
    }
}
