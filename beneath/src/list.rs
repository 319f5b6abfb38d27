//! What is in a folder below.

use crate::{SafeDir, SafeFsError};
use rustix::fs::{self, AtFlags, Dir, FileType, OFlags, Stat};
use std::{
    ffi::OsString,
    os::unix::ffi::OsStringExt,
    path::Path,
    time::{Duration, Instant},
};

/// Entries of a folder that are listed; a larger one is refused. A task can make any number.
pub const MAX_ENTRIES: usize = 100_000;

/// For so long links of a folder are followed: a task can make many that lead far.
const SYMLINK_TIME_LIMIT: Duration = Duration::from_secs(1);

/// One thing in a folder.
#[derive(Debug, Clone)]
pub struct DirEntry {
    /// Its name.
    pub name: OsString,
    /// Of what a link leads to, if that is below; else of the link.
    pub stat: Stat,
}

impl SafeDir {
    /// What is known of a path, links followed as far as they stay below.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn stat(&self, path: &Path) -> Result<Stat, SafeFsError> {
        Ok(fs::fstat(self.resolve(path, OFlags::PATH)?)?)
    }

    /// Whether a path is a folder.
    ///
    /// # Errors
    /// See [`Error`]; there is nothing.
    pub fn is_dir(&self, path: &Path) -> Result<bool, SafeFsError> {
        Ok(FileType::from_raw_mode(self.stat(path)?.st_mode).is_dir())
    }

    /// The entries of a folder, in no order. What vanishes meanwhile is left out.
    ///
    /// # Errors
    /// See [`Error`]; there is no folder, or it has more than [`MAX_ENTRIES`].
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
