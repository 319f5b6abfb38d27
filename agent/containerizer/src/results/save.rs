//! Copies outputs from the working directory of an image into the sandbox, which outlives the
//! container.

use super::files::{self, FoundFile, MAX_FILES, is_log_file, too_many_files};
use std::{
    io::{self, Read},
    path::{Path, PathBuf},
    time::{Duration, UNIX_EPOCH},
};
use tepui_safe_fs::{SafeDir, writable_bytes};
use tepui_workload::results::OutputPatterns;

/// Saves the outputs of one task. Its methods block on I/O.
pub(crate) struct OutputSaver {
    sandbox: SafeDir,
    pub patterns: OutputPatterns,
    /// A sparse file costs its task no disk, but its copy does.
    allowed_bytes: u64,
    saved_files: usize,
}

impl OutputSaver {
    pub fn new(sandbox: &Path, outputs: &[String]) -> io::Result<OutputSaver> {
        Ok(OutputSaver {
            sandbox: SafeDir::open(sandbox)?,
            patterns: OutputPatterns::new(outputs).map_err(io::Error::other)?,
            allowed_bytes: writable_bytes(sandbox).map_or(u64::MAX, |free| free / 2),
            saved_files: 0,
        })
    }

    /// Saves the outputs in the part of the working directory that the task has written.
    pub fn save_dir(&mut self, dir: &Path) -> io::Result<()> {
        let dir = SafeDir::open(dir)?;
        for file in files::find(&dir, Path::new(""), &self.patterns)? {
            self.save(&file, dir.open_read(&file.path)?)?;
        }
        Ok(())
    }

    /// Saves the outputs in a tar archive of `entry`, which is relative to the working directory.
    pub fn save_tar(&mut self, entry: &Path, archive: impl Read) -> io::Result<()> {
        // The first part of each name is the entry's own.
        let locate = |name: &Path| -> PathBuf {
            let below = name.components().skip(1);
            entry.components().chain(below).collect()
        };
        for member in tar::Archive::new(archive).entries()? {
            let member = member?;
            let (header, path) = (member.header(), locate(&member.path()?));
            if !self.patterns.selects(&path) || is_log_file(&path) {
                continue;
            }
            if header.entry_type().is_file() {
                let file = FoundFile {
                    path,
                    size: member.size(),
                    modified: header.mtime().unwrap_or_default(),
                    mode: header.mode()? & 0o777,
                };
                self.save(&file, member)?;
            } else if let Some(target) = member.link_name()? {
                self.save_link(&path, header.entry_type(), &target, locate)?;
            }
        }
        Ok(())
    }

    fn save_link(
        &mut self,
        path: &Path,
        kind: tar::EntryType,
        target: &Path,
        locate: impl Fn(&Path) -> PathBuf,
    ) -> io::Result<()> {
        self.count(0)?;
        if kind.is_symlink() {
            return Ok(self.sandbox.symlink(path, target)?);
        }
        let target = locate(target);
        if self.sandbox.hard_link(path, &target)? {
            return Ok(());
        }
        Err(io::Error::other(format!(
            "{} is a hard link to {}; add that to the outputs",
            path.display(),
            target.display()
        )))
    }

    fn save(&mut self, file: &FoundFile, content: impl Read) -> io::Result<()> {
        self.count(file.size)?;
        let mut copy = self.sandbox.create_file(&file.path, file.mode)?;
        if io::copy(&mut content.take(file.size), &mut copy)? < file.size {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let modified = UNIX_EPOCH.checked_add(Duration::from_secs(file.modified));
        copy.set_modified(modified.unwrap_or(UNIX_EPOCH))
    }

    fn count(&mut self, size: u64) -> io::Result<()> {
        self.saved_files += 1;
        if self.saved_files > MAX_FILES {
            return Err(too_many_files());
        }
        self.allowed_bytes = self.allowed_bytes.checked_sub(size).ok_or_else(|| {
            io::Error::other(
                "they need more than half of the agent's free disk; write them to $MESOS_SANDBOX, \
                 where they need no copy",
            )
        })?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn sparse_output_cannot_fill_the_disk() {
        let [sandbox, written] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let sparse = fs::File::create(written.path().join("sparse")).unwrap();
        let free = writable_bytes(sandbox.path()).unwrap();
        sparse.set_len(free).unwrap();
        let mut saver = OutputSaver::new(sandbox.path(), &["*".into()]).unwrap();
        let error = saver.save_dir(written.path()).unwrap_err().to_string();
        assert!(error.contains("more than half"), "{error}");
        assert_eq!(fs::read_dir(sandbox.path()).unwrap().count(), 0);
    }

    #[test]
    fn outputs_replace_no_log() {
        let [sandbox, written] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        fs::write(sandbox.path().join("stdout"), "log").unwrap();
        for name in ["stdout", "result"] {
            fs::write(written.path().join(name), "output").unwrap();
        }
        let mut saver = OutputSaver::new(sandbox.path(), &["*".into()]).unwrap();
        saver.save_dir(written.path()).unwrap();
        let read = |name| fs::read_to_string(sandbox.path().join(name)).unwrap();
        assert_eq!([read("stdout"), read("result")], ["log", "output"]);
    }
}
