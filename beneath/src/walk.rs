//! From the folder to a path below it, part by part.

use crate::{SafeDir, SafeFsError};
use rustix::{
    fs::{self, FileType, Mode, OFlags, ResolveFlags},
    io::Errno,
};
use std::{
    ffi::{OsStr, OsString},
    os::{
        fd::{AsFd, BorrowedFd, OwnedFd},
        unix::ffi::OsStringExt,
    },
    path::{Component, Path, PathBuf},
};

/// Links followed on one path, as many as the kernel follows.
const MAX_SYMLINKS: usize = 40;

/// Folders within one another that a walk enters: it holds a descriptor for each.
const MAX_DEPTH: usize = 256;

/// The longest path that the kernel takes.
const MAX_PATH: usize = 4096;

/// What `openat2` is asked for: nothing outside, and nothing through `/proc`.
pub(crate) const RESOLVE_FLAGS: ResolveFlags =
    ResolveFlags::BENEATH.union(ResolveFlags::NO_MAGICLINKS);

/// Where one thing is, or is to be.
pub(crate) struct EntryLocation<'a> {
    base: BorrowedFd<'a>,
    parent: Option<OwnedFd>,
    /// One part of a path; `.` for the folder itself.
    pub name: OsString,
}

impl EntryLocation<'_> {
    /// The folder that it is in.
    pub fn parent_fd(&self) -> BorrowedFd<'_> {
        self.parent.as_ref().map_or(self.base, AsFd::as_fd)
    }

    /// Whether it is the folder of which there was no more to walk.
    pub fn is_dir_itself(&self) -> bool {
        self.name == "."
    }
}

/// A way through the folder.
pub(crate) struct PathWalker<'a> {
    base: &'a SafeDir,
    /// Folders that are missing are made.
    create_missing: bool,
    /// The folders from the top to where we are, so that `..` is where we came from.
    dir_stack: Vec<OwnedFd>,
    /// The parts ahead, the next one last.
    remaining: Vec<OsString>,
    symlink_count: usize,
}

impl<'a> PathWalker<'a> {
    /// A leading `/` means the folder, as `tar` has it.
    pub fn new(
        base: &'a SafeDir,
        path: &Path,
        create_missing: bool,
    ) -> Result<PathWalker<'a>, SafeFsError> {
        if path.as_os_str().len() > MAX_PATH {
            return Err(SafeFsError::Unusable(format!(
                "the path is {} bytes long; the maximum is {MAX_PATH}",
                path.as_os_str().len()
            )));
        }
        Ok(PathWalker {
            base,
            create_missing,
            dir_stack: Vec::new(),
            remaining: reversed_components(path),
            symlink_count: 0,
        })
    }

    fn current_dir(&self) -> BorrowedFd<'_> {
        self.dir_stack.last().unwrap_or(&self.base.fd).as_fd()
    }

    /// Walks to the folder of the last part.
    pub fn resolve_parent(mut self) -> Result<EntryLocation<'a>, SafeFsError> {
        let name = self.walk_to_last_component()?;
        Ok(EntryLocation {
            base: self.base.fd.as_fd(),
            parent: self.dir_stack.pop(),
            name,
        })
    }

    /// Opens the last part, through links.
    pub fn open(mut self, flags: OFlags) -> Result<OwnedFd, SafeFsError> {
        loop {
            let name = self.walk_to_last_component()?;
            let flags = flags | OFlags::NOFOLLOW | OFlags::CLOEXEC;
            match fs::openat(self.current_dir(), &name, flags, Mode::empty()) {
                // With O_DIRECTORY a link is "not a directory".
                Err(error @ (Errno::LOOP | Errno::NOTDIR)) => self.follow_symlink(&name, error)?,
                // With O_PATH it is opened itself, and whoever uses that would follow it anywhere.
                Ok(fd) if flags.contains(OFlags::PATH) && is_symlink(&fd)? => {
                    self.follow_symlink(&name, Errno::LOOP)?;
                }
                other => return Ok(other?),
            }
        }
    }

    /// Enters every folder but the last part, whose name is returned.
    fn walk_to_last_component(&mut self) -> Result<OsString, SafeFsError> {
        while let Some(component) = self.remaining.pop() {
            if component == ".." {
                self.dir_stack.pop().ok_or_else(escape_error)?;
                continue;
            }
            if self.remaining.is_empty() {
                return Ok(component);
            }
            if self.dir_stack.len() == MAX_DEPTH {
                let message = format!("directories are nested more than {MAX_DEPTH} levels deep");
                return Err(SafeFsError::Unusable(message));
            }
            match self.open_child(&component) {
                Ok(dir) => self.dir_stack.push(dir),
                Err(error @ (Errno::NOTDIR | Errno::LOOP)) => {
                    self.follow_symlink(&component, error)?
                }
                Err(error) => return Err(error.into()),
            }
        }
        Ok(".".into())
    }

    fn open_child(&self, name: &OsStr) -> Result<OwnedFd, Errno> {
        match open_dir_path(self.current_dir(), name) {
            Err(Errno::NOENT) if self.create_missing => {
                create_and_open_dir(self.current_dir(), name)
            }
            other => other,
        }
    }

    /// Puts the target of a link ahead; `error` is why the name could not be opened as it is.
    fn follow_symlink(&mut self, name: &OsStr, error: Errno) -> Result<(), SafeFsError> {
        let Ok(target) = fs::readlinkat(self.current_dir(), name, Vec::new()) else {
            return Err(match error {
                Errno::NOTDIR => SafeFsError::Unusable(format!(
                    "{} exists and is not a directory",
                    name.display()
                )),
                other => other.into(),
            });
        };
        let target = PathBuf::from(OsString::from_vec(target.into_bytes()));
        self.symlink_count += 1;
        let confined_target = match target.strip_prefix(&self.base.path) {
            Ok(relative) => {
                self.dir_stack.clear();
                Some(relative)
            }
            Err(_) => Some(target.as_path()).filter(|it| it.is_relative()),
        };
        match confined_target.filter(|_| self.symlink_count <= MAX_SYMLINKS) {
            Some(target) => self.remaining.extend(reversed_components(target)),
            None => {
                return Err(SafeFsError::Escape(format!(
                    "{} is a link to {}: links that leave the base directory are not followed",
                    name.display(),
                    target.display()
                )));
            }
        }
        Ok(())
    }
}

fn escape_error() -> SafeFsError {
    SafeFsError::Escape("the path escapes the base directory".into())
}

/// Makes a folder, unless there is one, and opens it for reading, links not followed.
pub(crate) fn create_and_open_dir(parent: BorrowedFd<'_>, name: &OsStr) -> Result<OwnedFd, Errno> {
    let created = match fs::mkdirat(parent, name, Mode::from(0o700)) {
        Err(Errno::EXIST) => false,
        other => other.map(|()| true)?,
    };
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let dir = fs::openat(parent, name, flags, Mode::empty())?;
    if created {
        // Not cut by the process' own mask.
        fs::fchmod(&dir, Mode::from(0o755))?;
    }
    Ok(dir)
}

/// Opens a folder in another one for what is below it, links not followed.
fn open_dir_path(parent: BorrowedFd<'_>, name: &OsStr) -> Result<OwnedFd, Errno> {
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    fs::openat(parent, name, flags, Mode::empty())
}

fn is_symlink(file: &OwnedFd) -> Result<bool, Errno> {
    Ok(FileType::from_raw_mode(fs::fstat(file)?.st_mode).is_symlink())
}

/// The parts that lead somewhere, the last one first.
pub(crate) fn reversed_components(path: &Path) -> Vec<OsString> {
    let components = path.components().rev().filter_map(|it| match it {
        Component::Normal(name) => Some(name.to_owned()),
        Component::ParentDir => Some("..".into()),
        _ => None,
    });
    components.collect()
}
