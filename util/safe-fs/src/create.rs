//! Creating, renaming and removing files, all with the credentials of the base directory's owner.

use crate::{
    SafeDir, SafeFsError,
    walk::{EntryLocation, PathWalker, create_and_open_dir},
};
use rustix::{
    fs::{self, AtFlags, FileType, Mode, OFlags},
    io::Errno,
};
use std::{
    ffi::OsStr,
    fs::File,
    io,
    os::fd::{AsFd, BorrowedFd},
    path::{Component, Path},
};

impl SafeDir {
    /// Creates a file and its parent directories, and opens it for reading and writing. Replaces an
    /// existing file, symlink or empty directory.
    ///
    /// # Errors
    /// See [`SafeFsError`].
    pub fn create_file(&self, path: &Path, mode: u32) -> Result<File, SafeFsError> {
        let _credentials = self.switch_to_owner()?;
        let location = self.remove_existing(path)?;
        let flags = OFlags::RDWR | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
        let file = fs::openat(
            location.parent_fd(),
            &location.name,
            flags,
            Mode::from(0o600),
        )?;
        // Set the mode separately so that the umask does not apply.
        fs::fchmod(&file, Mode::from(mode))?;
        Ok(file.into())
    }

    /// Creates a new file with mode 0644 and opens it for appending.
    ///
    /// # Errors
    /// Fails if `path` already exists; see also [`SafeFsError`].
    pub fn create_log_file(&self, path: &Path) -> Result<File, SafeFsError> {
        let _credentials = self.switch_to_owner()?;
        let location = self.resolve_for_create(path)?;
        let flags = OFlags::WRONLY | OFlags::APPEND | OFlags::CREATE | OFlags::EXCL;
        let flags = flags | OFlags::CLOEXEC;
        let file = fs::openat(
            location.parent_fd(),
            &location.name,
            flags,
            Mode::from(0o600),
        )?;
        fs::fchmod(&file, Mode::from(0o644))?;
        Ok(file.into())
    }

    /// Creates a directory and its parents. Replaces a symlink at `path`.
    ///
    /// # Errors
    /// See [`SafeFsError`].
    pub fn create_dir(&self, path: &Path, mode: u32) -> Result<(), SafeFsError> {
        let _credentials = self.switch_to_owner()?;
        let location = PathWalker::new(self, path, true)?.resolve_parent()?;
        if location.is_dir_itself() {
            // An archive must not change the mode of the base directory.
            return Ok(());
        }
        let is_link = |it: fs::Stat| FileType::from_raw_mode(it.st_mode).is_symlink();
        let existing = fs::statat(
            location.parent_fd(),
            &location.name,
            AtFlags::SYMLINK_NOFOLLOW,
        );
        if existing.is_ok_and(is_link) {
            fs::unlinkat(location.parent_fd(), &location.name, AtFlags::empty())?;
        }
        let dir = create_and_open_dir(location.parent_fd(), &location.name);
        let dir = dir.map_err(|error| dir_open_error(error, &location.name))?;
        Ok(fs::fchmod(&dir, Mode::from(mode))?)
    }

    /// Opens a subdirectory as a new base directory, creating it and its parents if missing. No
    /// component of `path` may be a symlink.
    ///
    /// # Errors
    /// See [`SafeFsError`].
    pub fn open_or_create_dir(&self, path: &Path) -> Result<SafeDir, SafeFsError> {
        let _credentials = self.switch_to_owner()?;
        let mut dir_fd = self.fd.try_clone().map_err(SafeFsError::Io)?;
        for component in path.components() {
            let Component::Normal(name) = component else {
                return Err(SafeFsError::Escape(format!(
                    "{} must be a relative path without `..`",
                    path.display()
                )));
            };
            let dir = create_and_open_dir(dir_fd.as_fd(), name);
            dir_fd = dir.map_err(|error| dir_open_error(error, name))?;
        }
        SafeDir::from_fd(dir_fd, self.path.join(path))
    }

    /// Creates a symlink. Any target is allowed, because [`SafeDir`] never follows a link that
    /// escapes the base directory.
    ///
    /// # Errors
    /// See [`SafeFsError`].
    pub fn symlink(&self, path: &Path, target: &Path) -> Result<(), SafeFsError> {
        let _credentials = self.switch_to_owner()?;
        let location = self.remove_existing(path)?;
        Ok(fs::symlinkat(target, location.parent_fd(), &location.name)?)
    }

    /// Creates a hard link to `target`, which is also inside the base directory. Returns `false` if
    /// `target` does not exist (yet).
    ///
    /// # Errors
    /// See [`SafeFsError`].
    pub fn hard_link(&self, path: &Path, target: &Path) -> Result<bool, SafeFsError> {
        let _credentials = self.switch_to_owner()?;
        let target = match PathWalker::new(self, target, false)?.resolve_parent() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
            other => other?,
        };
        let no_follow = AtFlags::SYMLINK_NOFOLLOW;
        let target_stat = match fs::statat(target.parent_fd(), &target.name, no_follow) {
            Err(Errno::NOENT) => return Ok(false),
            other => other?,
        };
        let location = self.resolve_for_create(path)?;
        // If `path` is already a link to the target, unlinking it could delete the file's last
        // name.
        match fs::statat(location.parent_fd(), &location.name, no_follow) {
            Ok(it) if (it.st_dev, it.st_ino) == (target_stat.st_dev, target_stat.st_ino) => {
                return Ok(true);
            }
            _ => unlink_entry(location.parent_fd(), &location)?,
        }
        // Without `AT_SYMLINK_FOLLOW`, `linkat` links to a symlink itself, not to its target.
        let (from, to) = (target.parent_fd(), location.parent_fd());
        fs::linkat(from, &target.name, to, &location.name, AtFlags::empty())?;
        Ok(true)
    }

    /// Creates a FIFO (named pipe).
    ///
    /// # Errors
    /// See [`SafeFsError`].
    pub fn create_fifo(&self, path: &Path, mode: u32) -> Result<(), SafeFsError> {
        let _credentials = self.switch_to_owner()?;
        let location = self.remove_existing(path)?;
        Ok(fs::mkfifoat(
            location.parent_fd(),
            &location.name,
            Mode::from(mode),
        )?)
    }

    /// Creates a device node with the given major and minor number. The kernel allows this only for
    /// root.
    ///
    /// # Errors
    /// See [`SafeFsError`].
    pub fn create_device(
        &self,
        path: &Path,
        is_block: bool,
        number: (u32, u32),
        mode: u32,
    ) -> Result<(), SafeFsError> {
        let _credentials = self.switch_to_owner()?;
        let location = self.remove_existing(path)?;
        let kind = if is_block {
            FileType::BlockDevice
        } else {
            FileType::CharacterDevice
        };
        let (mode, number) = (Mode::from(mode), fs::makedev(number.0, number.1));
        fs::mknodat(location.parent_fd(), &location.name, kind, mode, number)?;
        // Set the mode again so that the umask does not apply: `/dev/null` must be world-writable.
        Ok(fs::chmodat(
            location.parent_fd(),
            &location.name,
            mode,
            AtFlags::empty(),
        )?)
    }

    /// Renames `from` to `to`, replacing an existing file.
    ///
    /// # Errors
    /// See [`SafeFsError`].
    pub fn rename(&self, from: &Path, to: &Path) -> Result<(), SafeFsError> {
        let _credentials = self.switch_to_owner()?;
        let (from, to) = (self.resolve_for_create(from)?, self.resolve_for_create(to)?);
        Ok(fs::renameat(
            from.parent_fd(),
            &from.name,
            to.parent_fd(),
            &to.name,
        )?)
    }

    /// Removes a file, symlink or empty directory. Succeeds if it does not exist.
    ///
    /// # Errors
    /// See [`SafeFsError`].
    pub fn remove(&self, path: &Path) -> Result<(), SafeFsError> {
        let _credentials = self.switch_to_owner()?;
        self.remove_existing(path).map(drop)
    }

    fn remove_existing(&self, path: &Path) -> Result<EntryLocation<'_>, SafeFsError> {
        let location = self.resolve_for_create(path)?;
        unlink_entry(location.parent_fd(), &location)?;
        Ok(location)
    }

    /// Resolves the location of a new entry and creates its parent directories.
    fn resolve_for_create(&self, path: &Path) -> Result<EntryLocation<'_>, SafeFsError> {
        let location = PathWalker::new(self, path, true)?.resolve_parent()?;
        if location.is_dir_itself() {
            Err(SafeFsError::Unusable(format!(
                "the path must name an entry inside the base directory, not {path:?}"
            )))
        } else {
            Ok(location)
        }
    }
}

/// Converts the error from opening `name` as a directory.
fn dir_open_error(error: Errno, name: &OsStr) -> SafeFsError {
    match error {
        Errno::NOTDIR | Errno::LOOP => {
            SafeFsError::Unusable(format!("{} exists and is not a directory", name.display()))
        }
        other => other.into(),
    }
}

fn unlink_entry(dir_fd: BorrowedFd<'_>, location: &EntryLocation<'_>) -> Result<(), SafeFsError> {
    match fs::unlinkat(dir_fd, &location.name, AtFlags::empty()) {
        Ok(()) | Err(Errno::NOENT) => Ok(()),
        // `unlinkat` returns these errors for a directory.
        Err(Errno::ISDIR | Errno::PERM) => {
            match fs::unlinkat(dir_fd, &location.name, AtFlags::REMOVEDIR) {
                Err(Errno::NOTEMPTY) => Err(SafeFsError::Unusable(format!(
                    "{} exists and is a non-empty directory",
                    location.name.display()
                ))),
                other => Ok(other?),
            }
        }
        Err(error) => Err(error.into()),
    }
}
