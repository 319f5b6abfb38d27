//! Finds and reads the files in a directory that a task controls.

use crate::{chunk, output::StreamFiles, output_interleaved::STREAMS};
use rustix::fs::{FileType, Stat};
use std::{
    fs::File,
    io,
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
};
use tepui_safe_fs::SafeDir;
use tepui_workload::{
    chunk::INDEXES_DIR,
    results::{OutputPatterns, ResultFile},
};

/// The most files and directories among the results of one task.
pub const MAX_FILES: usize = 100_000;

/// A regular file, or a symbolic link to one in the same tree.
#[derive(Clone, Debug)]
pub(super) struct FoundFile {
    pub path: PathBuf,
    pub size: u64,
    /// In seconds since the epoch.
    pub modified: u64,
    /// The permissions, without set-user-ID bits.
    pub mode: u32,
}

impl FoundFile {
    fn new(path: PathBuf, stat: &Stat) -> FoundFile {
        FoundFile {
            path,
            size: u64::try_from(stat.st_size).unwrap_or_default(),
            modified: u64::try_from(stat.st_mtime).unwrap_or_default(),
            mode: stat.st_mode & 0o777,
        }
    }
}

pub(super) fn too_many_files() -> io::Error {
    io::Error::other(format!(
        "there are more than {MAX_FILES} files and directories; name fewer, or pack them"
    ))
}

/// Returns the selected files below `top`, in the order of their paths. Links to directories are not
/// followed.
pub(super) fn find(
    dir: &SafeDir,
    top: &Path,
    patterns: &OutputPatterns,
) -> io::Result<Vec<FoundFile>> {
    let (mut files, mut remaining, mut dir_count) = (Vec::new(), vec![top.to_owned()], 0);
    while let Some(parent) = remaining.pop() {
        let entries = match dir.list(&parent) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            entries => entries?,
        };
        for entry in entries {
            let path = parent.join(&entry.name);
            match FileType::from_raw_mode(entry.stat.st_mode) {
                FileType::RegularFile if patterns.selects(&path) && !is_log_file(&path) => {
                    files.push(FoundFile::new(path, &entry.stat));
                }
                FileType::Directory
                    if patterns.may_select_below(&path)
                        && path != Path::new(INDEXES_DIR)
                        && dir.read_link(&path).is_none() =>
                {
                    dir_count += 1;
                    remaining.push(path);
                }
                _ => {}
            }
        }
        if files.len() + dir_count > MAX_FILES {
            return Err(too_many_files());
        }
    }
    files.sort_unstable_by(|one, other| one.path.cmp(&other.path));
    Ok(files)
}

/// Returns whether a path in a sandbox belongs to the writer of the task's logs.
pub(super) fn is_log_file(path: &Path) -> bool {
    let name = path.to_str().unwrap_or_default();
    let name = name.strip_suffix(".tmp").unwrap_or(name);
    match name.split_once('.').unwrap_or((name, "0")) {
        ("stdout" | "stderr", "position" | "times") | ("output", "order") => true,
        ("stdout" | "stderr", number) => number.parse::<u8>().is_ok(),
        _ => false,
    }
}

/// Some files of a sandbox. Each of the task's two logs is one file, however often it was rotated.
#[derive(Debug)]
pub struct SandboxFiles {
    dir: SafeDir,
    /// The directory that the files' names are relative to.
    pub(super) base: PathBuf,
    pub(super) files: Vec<FoundFile>,
}

impl SandboxFiles {
    /// Finds a task's logs and outputs. Blocks on disk I/O.
    ///
    /// # Errors
    /// The sandbox cannot be read, or has more than [`MAX_FILES`] outputs.
    pub fn results(sandbox: &Path, outputs: &OutputPatterns) -> io::Result<SandboxFiles> {
        let mut found = SandboxFiles::logs(sandbox)?;
        found
            .files
            .extend(find(&found.dir, Path::new(""), outputs)?);
        Ok(found)
    }

    /// Finds only a task's logs. Blocks on disk I/O.
    ///
    /// # Errors
    /// The sandbox cannot be read.
    pub fn logs(sandbox: &Path) -> io::Result<SandboxFiles> {
        let dir = chunk::open_results_dir(sandbox)?;
        let logs = STREAMS.iter();
        let files = logs
            .filter_map(|stream| find_log(&dir, stream.name()))
            .collect();
        let base = PathBuf::new();
        Ok(SandboxFiles { dir, base, files })
    }

    /// Finds the file `name` in the directory `parent`, or all files below it. With an empty `name`, that
    /// is `parent` itself. Blocks on disk I/O.
    ///
    /// # Errors
    /// There is no such entry, or it holds more than [`MAX_FILES`] files.
    pub fn entry(sandbox: &Path, parent: &Path, name: &Path) -> io::Result<SandboxFiles> {
        let everything = OutputPatterns::new(&[]).map_err(io::Error::other)?;
        let path: PathBuf = parent.components().chain(name.components()).collect();
        if path.as_os_str().is_empty() {
            return SandboxFiles::results(sandbox, &everything);
        }
        let dir = chunk::open_results_dir(sandbox)?;
        let files = if let Some(name) = log_name(&path) {
            vec![find_log(&dir, name).ok_or(io::ErrorKind::NotFound)?]
        } else if dir.is_dir(&path)? {
            find(&dir, &path, &everything)?
        } else {
            let stat = rustix::fs::fstat(dir.open_read(&path)?)?;
            vec![FoundFile::new(path, &stat)]
        };
        let base = parent.to_owned();
        Ok(SandboxFiles { dir, base, files })
    }

    /// Describes the files to a client.
    pub fn describe(&self) -> Vec<ResultFile> {
        let describe = |file: &FoundFile| ResultFile {
            path: file.path.to_string_lossy().into_owned(),
            size: file.size,
            modified: file.modified,
        };
        self.files.iter().map(describe).collect()
    }

    pub(super) fn open(&self, file: &FoundFile) -> io::Result<Content> {
        Ok(match log_name(&file.path) {
            Some(name) => {
                let segments = StreamFiles::open_in(&self.dir, name);
                Content::Log(segments.ok_or(io::ErrorKind::NotFound)?)
            }
            None => Content::Plain(self.dir.open_read(&file.path)?),
        })
    }
}

fn log_name(path: &Path) -> Option<&'static str> {
    let mut names = STREAMS.iter().map(|stream| stream.name());
    names.find(|name| path == Path::new(name))
}

fn find_log(dir: &SafeDir, name: &str) -> Option<FoundFile> {
    let segments = StreamFiles::open_in(dir, name)?;
    Some(FoundFile {
        path: name.into(),
        size: segments.end() - segments.begin(),
        modified: u64::try_from(segments.modified()).unwrap_or_default(),
        mode: 0o644,
    })
}

/// An open one of [`SandboxFiles`].
#[derive(Debug)]
pub(super) enum Content {
    Plain(File),
    Log(StreamFiles),
}

impl Content {
    /// Fills `buffer` from `offset`. Fails if the file has become shorter.
    pub fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        match self {
            Content::Plain(file) => file.read_exact_at(buffer, offset),
            Content::Log(segments) => {
                let data = segments.read(segments.begin() + offset, buffer.len())?;
                io::Read::read_exact(&mut &data[..], buffer)
            }
        }
    }
}
