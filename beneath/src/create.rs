//! What is made, moved and removed, all with the rights of the folder's owner.

use crate::{
    Beneath, Error,
    walk::{Place, Walk, new_folder},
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

impl Beneath {
    /// Makes a file, open for reading and writing, in the place of whatever file, link or empty
    /// folder is there; and the folders above it.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn file(&self, path: &Path, mode: u32) -> Result<File, Error> {
        let _rights = self.rights()?;
        let place = self.clear(path)?;
        let flags = OFlags::RDWR | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
        let file = fs::openat(place.at(), &place.name, flags, Mode::from(0o600))?;
        // Not cut by the process' own mask.
        fs::fchmod(&file, Mode::from(mode))?;
        Ok(file.into())
    }

    /// Makes a file where nothing is, open for writing at its end.
    ///
    /// # Errors
    /// See [`Error`]; something is there.
    pub fn new_log(&self, path: &Path) -> Result<File, Error> {
        let _rights = self.rights()?;
        let place = self.place(path)?;
        let flags = OFlags::WRONLY | OFlags::APPEND | OFlags::CREATE | OFlags::EXCL;
        let flags = flags | OFlags::CLOEXEC;
        let file = fs::openat(place.at(), &place.name, flags, Mode::from(0o600))?;
        fs::fchmod(&file, Mode::from(0o644))?;
        Ok(file.into())
    }

    /// Makes a folder, and those above it. A link in its place is replaced.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn folder(&self, path: &Path, mode: u32) -> Result<(), Error> {
        let _rights = self.rights()?;
        let place = Walk::new(self, path, true)?.last()?;
        if place.is_folder_itself() {
            // Not for an archive to change.
            return Ok(());
        }
        let is_link = |it: fs::Stat| FileType::from_raw_mode(it.st_mode).is_symlink();
        let there = fs::statat(place.at(), &place.name, AtFlags::SYMLINK_NOFOLLOW);
        if there.is_ok_and(is_link) {
            fs::unlinkat(place.at(), &place.name, AtFlags::empty())?;
        }
        let folder = new_folder(place.at(), &place.name);
        let folder = folder.map_err(|error| in_the_way(error, &place.name))?;
        Ok(fs::fchmod(&folder, Mode::from(mode))?)
    }

    /// Opens a folder, which is made with those above it when it is missing. No part of the path
    /// may be a link.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn enter(&self, path: &Path) -> Result<Beneath, Error> {
        let _rights = self.rights()?;
        let mut top = self.top.try_clone().map_err(Error::System)?;
        for part in path.components() {
            let Component::Normal(name) = part else {
                return Err(Error::Leaves(format!(
                    "{} must be a path without `..`",
                    path.display()
                )));
            };
            let folder = new_folder(top.as_fd(), name);
            top = folder.map_err(|error| in_the_way(error, name))?;
        }
        Beneath::of(top, self.path.join(path))
    }

    /// Makes a symbolic link, to anywhere: nothing here goes through one that leaves the folder.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn symlink(&self, path: &Path, target: &Path) -> Result<(), Error> {
        let _rights = self.rights()?;
        let place = self.clear(path)?;
        Ok(fs::symlinkat(target, place.at(), &place.name)?)
    }

    /// Gives a file below another name. `false` when there is no such file (yet).
    ///
    /// # Errors
    /// See [`Error`].
    pub fn hard_link(&self, path: &Path, target: &Path) -> Result<bool, Error> {
        let _rights = self.rights()?;
        let target = match Walk::new(self, target, false)?.last() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
            other => other?,
        };
        let look = AtFlags::SYMLINK_NOFOLLOW;
        let found = match fs::statat(target.at(), &target.name, look) {
            Err(Errno::NOENT) => return Ok(false),
            other => other?,
        };
        let place = self.place(path)?;
        // A name of the same file would be cleared away with the last of its names.
        match fs::statat(place.at(), &place.name, look) {
            Ok(it) if (it.st_dev, it.st_ino) == (found.st_dev, found.st_ino) => return Ok(true),
            _ => remove(place.at(), &place)?,
        }
        // Without AT_SYMLINK_FOLLOW a link gets another name, not what it points to.
        let (from, to) = (target.at(), place.at());
        fs::linkat(from, &target.name, to, &place.name, AtFlags::empty())?;
        Ok(true)
    }

    /// Makes a named pipe.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn fifo(&self, path: &Path, mode: u32) -> Result<(), Error> {
        let _rights = self.rights()?;
        let place = self.clear(path)?;
        Ok(fs::mkfifoat(place.at(), &place.name, Mode::from(mode))?)
    }

    /// Makes a device of this major and minor number. The kernel lets nobody but root.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn device(
        &self,
        path: &Path,
        is_block: bool,
        number: (u32, u32),
        mode: u32,
    ) -> Result<(), Error> {
        let _rights = self.rights()?;
        let place = self.clear(path)?;
        let kind = match is_block {
            true => FileType::BlockDevice,
            false => FileType::CharacterDevice,
        };
        let (mode, number) = (Mode::from(mode), fs::makedev(number.0, number.1));
        fs::mknodat(place.at(), &place.name, kind, mode, number)?;
        // Not cut by the process' own mask: others may write to `/dev/null`.
        Ok(fs::chmodat(
            place.at(),
            &place.name,
            mode,
            AtFlags::empty(),
        )?)
    }

    /// Gives something another name, in the place of whatever file has it.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn rename(&self, from: &Path, to: &Path) -> Result<(), Error> {
        let _rights = self.rights()?;
        let (from, to) = (self.place(from)?, self.place(to)?);
        Ok(fs::renameat(from.at(), &from.name, to.at(), &to.name)?)
    }

    /// Removes a file, a link or an empty folder; no error when it is gone.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn remove(&self, path: &Path) -> Result<(), Error> {
        let _rights = self.rights()?;
        self.clear(path).map(drop)
    }

    fn clear(&self, path: &Path) -> Result<Place<'_>, Error> {
        let place = self.place(path)?;
        remove(place.at(), &place)?;
        Ok(place)
    }

    /// Where something is to be; the folders above are made.
    fn place(&self, path: &Path) -> Result<Place<'_>, Error> {
        let place = Walk::new(self, path, true)?.last()?;
        match place.is_folder_itself() {
            true => Err(Error::InTheWay(
                "the path must name something within the folder".into(),
            )),
            false => Ok(place),
        }
    }
}

/// Why there is no folder of that name.
fn in_the_way(error: Errno, name: &OsStr) -> Error {
    match error {
        Errno::NOTDIR | Errno::LOOP => {
            Error::InTheWay(format!("{} is in the way and not a folder", name.display()))
        }
        other => other.into(),
    }
}

fn remove(at: BorrowedFd<'_>, place: &Place<'_>) -> Result<(), Error> {
    match fs::unlinkat(at, &place.name, AtFlags::empty()) {
        Ok(()) | Err(Errno::NOENT) => Ok(()),
        // What the kernel says of a folder.
        Err(Errno::ISDIR | Errno::PERM) => {
            match fs::unlinkat(at, &place.name, AtFlags::REMOVEDIR) {
                Err(Errno::NOTEMPTY) => Err(Error::InTheWay(
                    "a folder that is not empty is in the way".into(),
                )),
                other => Ok(other?),
            }
        }
        Err(error) => Err(error.into()),
    }
}
