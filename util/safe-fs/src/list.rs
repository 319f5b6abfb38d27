//! `stat` and directory listings.

use crate::{SafeDir, SafeFsError};
use rustix::fs::{self, AtFlags, Dir, FileType, OFlags, Stat};
use std::{
    ffi::OsString,
    os::unix::ffi::OsStringExt,
    path::Path,
    time::{Duration, Instant},
};

/// Maximum number of entries in a listing; a larger directory is an error. A task can create any
/// number of files.
pub const MAX_ENTRIES: usize = 100_000;

/// Time after which a listing stops resolving symlinks. A task can create many that are slow to
/// resolve.
const SYMLINK_TIME_LIMIT: Duration = Duration::from_secs(1);

/// An entry of a directory listing.
#[derive(Debug, Clone)]
pub struct DirEntry {
    /// The file name.
    pub name: OsString,
    /// For a symlink, the metadata of its target if that is inside the base directory, otherwise of
    /// the link itself.
    pub stat: Stat,
}

impl SafeDir {
    /// Returns the metadata of `path`, following symlinks that stay inside the base directory.
    ///
    /// # Errors
    /// See [`SafeFsError`].
    pub fn stat(&self, path: &Path) -> Result<Stat, SafeFsError> {
        Ok(fs::fstat(self.resolve(path, OFlags::PATH)?)?)
    }

    /// Returns whether `path` is a directory.
    ///
    /// # Errors
    /// Fails if `path` does not exist; see also [`SafeFsError`].
    pub fn is_dir(&self, path: &Path) -> Result<bool, SafeFsError> {
        Ok(FileType::from_raw_mode(self.stat(path)?.st_mode).is_dir())
    }

    /// Lists a directory in unspecified order, omitting entries that are deleted meanwhile.
    ///
    /// # Errors
    /// Fails if `path` is not a directory or has more than [`MAX_ENTRIES`] entries; see also
    /// [`SafeFsError`].
    pub fn list(&self, path: &Path) -> Result<Vec<DirEntry>, SafeFsError> {
        let dir = self.resolve(path, OFlags::RDONLY | OFlags::DIRECTORY)?;
        let (mut entries, started_at) = (Vec::new(), Instant::now());
        for entry in Dir::read_from(&dir)? {
            let name = entry?.file_name().to_owned();
            if name == c"." || name == c".." {
                continue;
            }
            if entries.len() == MAX_ENTRIES {
                return Err(SafeFsError::Unusable(format!(
                    "the directory has more than {MAX_ENTRIES} entries"
                )));
            }
            let Ok(mut stat) = fs::statat(&dir, &name, AtFlags::SYMLINK_NOFOLLOW) else {
                continue;
            };
            let name = OsString::from_vec(name.into_bytes());
            let is_link = FileType::from_raw_mode(stat.st_mode).is_symlink();
            if is_link && started_at.elapsed() < SYMLINK_TIME_LIMIT {
                stat = self.stat(&path.join(&name)).unwrap_or(stat);
            }
            entries.push(DirEntry { name, stat });
        }
        Ok(entries)
    }
}
