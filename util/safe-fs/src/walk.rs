//! Path resolution in user space, one component at a time, confined to the base directory.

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

/// Maximum number of symlinks followed per path, as in the kernel.
const MAX_SYMLINKS: usize = 40;

/// Maximum directory depth of a walk, which holds one descriptor per level.
const MAX_DEPTH: usize = 256;

/// Maximum path length, as in the kernel (`PATH_MAX`).
const MAX_PATH: usize = 4096;

/// `openat2` flags: stay inside the base directory and do not follow `/proc` magic links.
pub(crate) const RESOLVE_FLAGS: ResolveFlags =
    ResolveFlags::BENEATH.union(ResolveFlags::NO_MAGICLINKS);

/// The parent directory and name of an entry, which need not exist.
pub(crate) struct EntryLocation<'a> {
    base: BorrowedFd<'a>,
    parent: Option<OwnedFd>,
    /// A single path component; `.` for the directory itself.
    pub name: OsString,
}

impl EntryLocation<'_> {
    /// Returns the descriptor of the parent directory.
    pub fn parent_fd(&self) -> BorrowedFd<'_> {
        self.parent.as_ref().map_or(self.base, AsFd::as_fd)
    }

    /// Returns whether the path has no final name, and so refers to the directory where the walk
    /// ended.
    pub fn is_dir_itself(&self) -> bool {
        self.name == "."
    }
}

/// The state of resolving one path.
pub(crate) struct PathWalker<'a> {
    base: &'a SafeDir,
    /// Whether to create missing directories.
    create_missing: bool,
    /// The open directories from the base to the current one. `..` pops one.
    dir_stack: Vec<OwnedFd>,
    /// The unresolved components in reverse order.
    remaining: Vec<OsString>,
    symlink_count: usize,
}

impl<'a> PathWalker<'a> {
    /// Starts a walk. A leading `/` refers to the base directory, as in `tar`.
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

    /// Resolves all components but the last.
    pub fn resolve_parent(mut self) -> Result<EntryLocation<'a>, SafeFsError> {
        let name = self.walk_to_last_component()?;
        Ok(EntryLocation {
            base: self.base.fd.as_fd(),
            parent: self.dir_stack.pop(),
            name,
        })
    }

    /// Resolves and opens the whole path, following symlinks.
    pub fn open(mut self, flags: OFlags) -> Result<OwnedFd, SafeFsError> {
        loop {
            let name = self.walk_to_last_component()?;
            let flags = flags | OFlags::NOFOLLOW | OFlags::CLOEXEC;
            match fs::openat(self.current_dir(), &name, flags, Mode::empty()) {
                // With `O_DIRECTORY`, a symlink fails with `ENOTDIR`.
                Err(error @ (Errno::LOOP | Errno::NOTDIR)) => self.follow_symlink(&name, error)?,
                // `O_PATH` opens the symlink itself, and a later user of the descriptor would
                // follow it unchecked.
                Ok(fd) if flags.contains(OFlags::PATH) && is_symlink(&fd)? => {
                    self.follow_symlink(&name, Errno::LOOP)?;
                }
                other => return Ok(other?),
            }
        }
    }

    /// Descends through all components but the last, and returns the last.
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

    /// Makes the target of the symlink `name` the next components to resolve. `error` is the error
    /// from opening `name`, reported if it is not a symlink.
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

/// Creates a directory if it is missing and opens it for reading, without following a symlink.
pub(crate) fn create_and_open_dir(parent: BorrowedFd<'_>, name: &OsStr) -> Result<OwnedFd, Errno> {
    let created = match fs::mkdirat(parent, name, Mode::from(0o700)) {
        Err(Errno::EXIST) => false,
        other => other.map(|()| true)?,
    };
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let dir = fs::openat(parent, name, flags, Mode::empty())?;
    if created {
        // Set the mode separately so that the umask does not apply.
        fs::fchmod(&dir, Mode::from(0o755))?;
    }
    Ok(dir)
}

/// Opens a subdirectory with `O_PATH` for further lookups, without following a symlink.
fn open_dir_path(parent: BorrowedFd<'_>, name: &OsStr) -> Result<OwnedFd, Errno> {
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    fs::openat(parent, name, flags, Mode::empty())
}

fn is_symlink(file: &OwnedFd) -> Result<bool, Errno> {
    Ok(FileType::from_raw_mode(fs::fstat(file)?.st_mode).is_symlink())
}

/// Returns the normal and `..` components of `path`, last first.
pub(crate) fn reversed_components(path: &Path) -> Vec<OsString> {
    let components = path.components().rev().filter_map(|it| match it {
        Component::Normal(name) => Some(name.to_owned()),
        Component::ParentDir => Some("..".into()),
        _ => None,
    });
    components.collect()
}
