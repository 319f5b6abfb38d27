//! Writes the files of a task, which is not trusted, into its folder.
//!
//! Only regular files are created, at paths without `..`. Each gets its name when it is complete, so a
//! file with the original's size and time needs no second copy.

use crate::commands::job::locate::Index;
use anyhow::{Context as _, Result, ensure};
use indicatif::ProgressBar;
use std::{
    fs::{self, File},
    io::{self, Read, Write as _},
    os::unix::fs::PermissionsExt as _,
    path::{Component, Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, UNIX_EPOCH},
};
use tepui_model::hash;
use tepui_safe_fs::SafeDir;
use tepui_workload::results::{ResultFile, TaskResults};

/// The directory of the files that are not complete.
const PARTIAL_DIR: &str = ".tepui-partial";
const BUFFER_BYTES: usize = 256 << 10;

/// The directory that a run is copied into.
pub(super) struct Destination {
    dir: SafeDir,
    path: PathBuf,
}

impl Destination {
    pub(super) fn create(path: &Path) -> io::Result<Destination> {
        fs::create_dir_all(path)?;
        Ok(Destination {
            dir: SafeDir::open(path)?,
            path: path.to_owned(),
        })
    }

    /// Removes the directory of partial files, unless a later attempt can use some.
    pub(super) fn tidy(&self, is_complete: bool) {
        let partial = self.path.join(PARTIAL_DIR);
        let _ = if is_complete {
            fs::remove_dir_all(partial)
        } else {
            fs::remove_dir(partial)
        };
    }
}

/// How much of a task's files has been copied.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct ResumePoint {
    /// The complete files at the start of the list.
    pub files: usize,
    /// The bytes of the next one.
    pub bytes: u64,
}

/// The copy of one task's files. Its methods block on I/O.
pub(super) struct TaskFolder {
    destination: Arc<Destination>,
    /// Relative to the destination.
    folder: PathBuf,
    results: TaskResults,
    bar: ProgressBar,
    /// What it has added to the bar.
    shown_bytes: AtomicU64,
}

impl TaskFolder {
    pub(super) fn new(
        destination: &Arc<Destination>,
        index: Index,
        results: TaskResults,
        bar: &ProgressBar,
    ) -> TaskFolder {
        TaskFolder {
            destination: destination.clone(),
            folder: index
                .map(|index| index.to_string())
                .unwrap_or_default()
                .into(),
            results,
            bar: bar.clone(),
            shown_bytes: AtomicU64::new(0),
        }
    }

    /// Returns `None` if nothing is missing. The files of a running task are always copied anew.
    pub(super) fn resume_point(&self) -> Option<ResumePoint> {
        self.bar.dec(self.shown_bytes.swap(0, Relaxed));
        if !self.results.ended {
            return Some(ResumePoint::default());
        }
        let dir = &self.destination.dir;
        for (place, file) in self.results.files.iter().enumerate() {
            let copy = dir.stat(&self.folder.join(&file.path));
            let original = (i128::from(file.size), i128::from(file.modified));
            if !copy.is_ok_and(|copy| (copy.st_size.into(), copy.st_mtime.into()) == original) {
                let partial = dir.stat(&self.partial_path(file));
                let bytes = partial.map_or(0, |partial| partial.st_size.unsigned_abs());
                self.show(bytes);
                return Some(ResumePoint {
                    files: place,
                    bytes,
                });
            }
            self.show(file.size);
        }
        None
    }

    /// Writes the files of an archive that begins at `start`.
    pub(super) fn receive(&self, start: ResumePoint, archive: impl Read) -> Result<()> {
        let (mut place, mut offset) = (start.files, start.bytes);
        let mut archive = tar::Archive::new(archive);
        for entry in archive.entries()? {
            let entry = entry?;
            let path = entry.path()?.into_owned();
            let is_name = |part| matches!(part, Component::Normal(_));
            ensure!(
                entry.header().entry_type().is_file() && path.components().all(is_name),
                "{} is not a file within the task's folder",
                path.display()
            );
            let written = self.write_file(&path, offset, entry);
            written.with_context(|| format!("cannot copy {}", path.display()))?;
            (place, offset) = (place + 1, 0);
        }
        ensure!(
            place >= self.results.files.len() || !self.results.ended,
            "the agent has sent only {place} of {} files",
            self.results.files.len()
        );
        // A response that is read to its end leaves the connection to the next request.
        io::copy(&mut archive.into_inner(), &mut io::sink())?;
        Ok(())
    }

    /// `entry` holds what follows the file's first `offset` bytes.
    fn write_file(
        &self,
        path: &Path,
        offset: u64,
        mut entry: tar::Entry<impl Read>,
    ) -> io::Result<()> {
        let (dir, mode) = (&self.destination.dir, entry.header().mode()?);
        let original = ResultFile {
            path: path.to_string_lossy().into_owned(),
            size: offset.saturating_add(entry.size()),
            modified: entry.header().mtime()?,
        };
        let partial = self.partial_path(&original);
        let mut file = match offset {
            0 => dir.create_file(&partial, 0o600)?,
            _ => dir.open_append(&partial)?,
        };
        self.copy_content(&mut entry, &mut file)?;
        file.set_permissions(fs::Permissions::from_mode(mode & 0o755 | 0o600))?;
        let modified = UNIX_EPOCH.checked_add(Duration::from_secs(original.modified));
        file.set_modified(modified.unwrap_or(UNIX_EPOCH))?;
        Ok(dir.rename(&partial, &self.folder.join(path))?)
    }

    fn copy_content(&self, entry: &mut tar::Entry<impl Read>, file: &mut File) -> io::Result<()> {
        let mut remaining = entry.size();
        let mut buffer = vec![0; remaining.min(BUFFER_BYTES as u64) as usize];
        while remaining > 0 {
            let length = entry.read(&mut buffer)?;
            if length == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            file.write_all(&buffer[..length])?;
            self.show(length as u64);
            remaining -= length as u64;
        }
        Ok(())
    }

    /// Only the same version of the same task's file gets the same path.
    fn partial_path(&self, file: &ResultFile) -> PathBuf {
        let ResultFile {
            path,
            size,
            modified,
        } = file;
        let key = format!("{}\0{path}\0{size}\0{modified}", self.results.executor);
        Path::new(PARTIAL_DIR).join(format!("{:016x}", hash::bytes(hash::SEED, key.as_bytes())))
    }

    fn show(&self, bytes: u64) {
        self.shown_bytes.fetch_add(bytes, Relaxed);
        self.bar.inc(bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tar::EntryType::{self, Link, Regular, Symlink};

    const MODIFIED: u64 = 1_797_000_000;

    fn archive(entries: &[(EntryType, &str, &[u8])]) -> Vec<u8> {
        let mut archive = tar::Builder::new(Vec::new());
        for (kind, path, content) in entries {
            let mut header = tar::Header::new_gnu();
            header.as_old_mut().name[..path.len()].copy_from_slice(path.as_bytes());
            header.set_entry_type(*kind);
            header.set_mode(0o4777);
            header.set_mtime(MODIFIED);
            header.set_size(content.len() as u64);
            header.set_cksum();
            archive.append(&header, *content).unwrap();
        }
        archive.into_inner().unwrap()
    }

    fn folder(dir: &Path, files: &[(&str, u64)]) -> TaskFolder {
        let files = files.iter().map(|(path, size)| ResultFile {
            path: (*path).to_owned(),
            size: *size,
            modified: MODIFIED,
        });
        let results = TaskResults {
            ended: true,
            files: files.collect(),
            ..TaskResults::default()
        };
        let destination = Arc::new(Destination::create(dir).unwrap());
        TaskFolder::new(&destination, Some(7), results, &ProgressBar::hidden())
    }

    #[test]
    fn interrupted_copy_resumes_within_its_file() {
        let dir = tempfile::tempdir().unwrap();
        let folder = folder(dir.path(), &[("a", 1), ("sub/b", 2000), ("c", 0)]);
        let large: Vec<u8> = (0..2000).map(|at| (at % 251) as u8).collect();
        let whole = archive(&[(Regular, "a", b"1"), (Regular, "sub/b", &large)]);
        let start = folder.resume_point().unwrap();
        assert!(folder.receive(start, &whole[..3 * 512 + 700]).is_err());
        assert!(!dir.path().join("7/sub/b").exists());

        let start = folder.resume_point().unwrap();
        assert_eq!((start.files, start.bytes), (1, 700));
        let without_last = archive(&[(Regular, "sub/b", &large[700..])]);
        let error = folder.receive(start, &without_last[..]).unwrap_err();
        assert!(error.to_string().contains("only 2 of 3"), "{error}");
        let start = folder.resume_point().unwrap();
        folder
            .receive(start, &archive(&[(Regular, "c", b"")])[..])
            .unwrap();

        assert_eq!((folder.resume_point(), folder.bar.position()), (None, 2001));
        let copy = dir.path().join("7/sub/b");
        assert_eq!(fs::read(&copy).unwrap(), large);
        assert_eq!(
            fs::metadata(copy).unwrap().permissions().mode() & 0o7777,
            0o755
        );
    }

    #[test]
    fn archive_cannot_write_outside_its_folder() {
        let root = tempfile::tempdir().unwrap();
        let (inside, outside) = (root.path().join("in"), root.path().join("out"));
        fs::create_dir(&outside).unwrap();
        let folder = folder(&inside, &[]);
        fs::create_dir(inside.join("7")).unwrap();
        std::os::unix::fs::symlink(&outside, inside.join("7/link")).unwrap();
        let absolute = format!("{}/file", outside.display());
        for (kind, path) in [
            (Regular, "../8/file"),
            (Regular, "../../out/file"),
            (Regular, &absolute),
            (Regular, "link/file"),
            (Symlink, "new"),
            (Link, "new"),
        ] {
            let archive = archive(&[(kind, path, b"")]);
            assert!(
                folder
                    .receive(ResumePoint::default(), &archive[..])
                    .is_err(),
                "{path}"
            );
        }
        assert_eq!(fs::read_dir(outside).unwrap().count(), 0);
        assert!(!inside.join("8").exists());
    }
}
