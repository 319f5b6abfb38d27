//! Moves what an index has written to its own folder, so that the next one starts with the files that the
//! task was given.
//!
//! That covers the sandbox, and in an image the parts of the working directory that may be outputs. Volumes
//! and other mounts are left alone.

use super::{Chunk, held_output::Write};
use crate::{cgroup_view::path, child::FileId, protocol::ShimSpec, supervise};
use std::{
    collections::BTreeMap,
    ffi::{CStr, CString, OsStr, OsString},
    fs::{self, File, Metadata, Permissions},
    io,
    os::{
        fd::AsRawFd,
        unix::{
            ffi::OsStrExt,
            fs::{MetadataExt, PermissionsExt, symlink},
        },
    },
    path::{Path, PathBuf},
};

/// With more files than this, comparing them after each index would cost more than a task for it.
const MAX_GIVEN_FILES: usize = 10_000;

/// What changes when a file is written or replaced. A directory has only its inode.
type Version = (u64, Option<(u64, i64, i64)>);

fn version(file: &Metadata) -> Version {
    let content = (file.size(), file.ctime(), file.ctime_nsec());
    (file.ino(), (!file.is_dir()).then_some(content))
}

/// A directory that existed before the first index.
struct GivenDir<'a> {
    path: PathBuf,
    /// Its path in an index's folder.
    relative: PathBuf,
    /// What its entries must match to be results; `None` in the sandbox.
    patterns: Option<&'a [&'a CStr]>,
    entries: BTreeMap<OsString, Version>,
}

/// The files that a task starts with.
pub struct GivenFiles<'a> {
    results_dir: &'a Path,
    dirs: Vec<GivenDir<'a>>,
}

impl GivenDir<'_> {
    /// Returns the entries that may be results or hold some.
    fn list(&self) -> io::Result<Vec<(OsString, Metadata)>> {
        let mut entries = Vec::new();
        for entry in fs::read_dir(&self.path)? {
            let entry = entry?;
            let name = entry.file_name();
            let may_be_result = self.patterns.is_none_or(|patterns| {
                let relative = self.relative.join(&name);
                patterns
                    .iter()
                    .any(|pattern| may_match(path(pattern), &relative))
            });
            if may_be_result {
                entries.push((name, entry.metadata()?));
            }
        }
        Ok(entries)
    }
}

impl<'a> GivenFiles<'a> {
    /// Returns `None` if the results of several indexes could not be told apart.
    pub fn find(spec: &ShimSpec<'a>, chunk: &'a Chunk<'a>) -> Option<GivenFiles<'a>> {
        let results_dir = path(chunk.dir?);
        fs::create_dir(results_dir).ok()?;
        let id = |dir: &Path| fs::metadata(dir).ok().map(|dir| (dir.dev(), dir.ino()));
        let mounts = spec.binds.iter().map(|bind| path(bind.to));
        let skipped: Vec<FileId> = mounts.chain([results_dir]).filter_map(id).collect();
        let root = |path: PathBuf, patterns| GivenDir {
            path,
            relative: PathBuf::new(),
            patterns,
            entries: BTreeMap::new(),
        };
        let mut remaining = vec![root(results_dir.parent()?.to_owned(), None)];
        if !chunk.outputs.is_empty() {
            let working_dir = std::env::current_dir().ok()?;
            if !working_dir
                .ancestors()
                .filter_map(id)
                .any(|dir| skipped.contains(&dir))
            {
                remaining.push(root(working_dir, Some(&chunk.outputs[..])));
            }
        }
        let (mut dirs, mut count) = (Vec::new(), 0);
        while let Some(mut dir) = remaining.pop() {
            let (device, _) = id(&dir.path)?;
            for (name, entry) in dir.list().ok()? {
                if entry.is_dir()
                    && entry.dev() == device
                    && !skipped.contains(&(device, entry.ino()))
                {
                    remaining.push(GivenDir {
                        relative: dir.relative.join(&name),
                        ..root(dir.path.join(&name), dir.patterns)
                    });
                }
                dir.entries.insert(name, version(&entry));
            }
            count += dir.entries.len();
            if count > MAX_GIVEN_FILES {
                return None;
            }
            dirs.push(dir);
        }
        // As for a whole task, a file of the working directory replaces one of the sandbox.
        dirs.sort_by_key(|dir| dir.patterns.is_some());
        Some(GivenFiles { results_dir, dirs })
    }

    /// Moves the logs and the new files of an index to its folder. Returns `false`, and moves nothing, if the
    /// index must be the last: it has changed a given file, or its folder cannot be written.
    pub fn set_aside(&self, spec: &ShimSpec<'_>, index: u32, output: &[Write]) -> io::Result<bool> {
        let Some(new_files) = self.new_files() else {
            return Ok(false);
        };
        let folder = self.results_dir.join(index.to_string());
        if write_logs(spec, &folder, output).is_none() {
            return Ok(false);
        }
        for (dir, name) in new_files {
            let target = folder.join(&dir.relative);
            fs::create_dir_all(&target)?;
            move_entry(&dir.path.join(&name), &target.join(&name))?;
        }
        Ok(true)
    }

    /// Returns `None` if a given file has changed or is gone.
    fn new_files(&self) -> Option<Vec<(&GivenDir<'a>, OsString)>> {
        let mut new_files = Vec::new();
        for dir in &self.dirs {
            let mut unchanged = 0;
            for (name, entry) in dir.list().ok()? {
                match dir.entries.get(&name) {
                    Some(given) => unchanged += usize::from(*given == version(&entry)),
                    // It would replace a log.
                    None if dir.relative.as_os_str().is_empty()
                        && (name == "stdout" || name == "stderr") =>
                    {
                        return None;
                    }
                    None => new_files.push((dir, name)),
                }
            }
            if unchanged < dir.entries.len() {
                return None;
            }
        }
        Some(new_files)
    }
}

fn write_logs(spec: &ShimSpec<'_>, folder: &Path, output: &[Write]) -> Option<()> {
    fs::create_dir(folder).ok()?;
    let folder = File::open(folder).ok()?;
    let mut logs = supervise::open_logs(spec, folder.as_raw_fd()).ok()?;
    for write in output {
        logs.write(write.stream, &write.data, true);
    }
    Some(())
}

/// Renames a file or a tree, or copies and removes it if the target is on another mount.
fn move_entry(from: &Path, to: &Path) -> io::Result<()> {
    if fs::rename(from, to).is_ok() {
        return Ok(());
    }
    let entry = fs::symlink_metadata(from)?;
    if entry.is_dir() {
        fs::set_permissions(from, Permissions::from_mode(entry.mode() | 0o700))?;
        fs::create_dir_all(to)?;
        for child in fs::read_dir(from)? {
            let name = child?.file_name();
            move_entry(&from.join(&name), &to.join(&name))?;
        }
        return fs::remove_dir(from);
    }
    if entry.is_symlink() {
        symlink(fs::read_link(from)?, to)?;
    } else if entry.is_file() {
        fs::copy(from, to)?;
    }
    fs::remove_file(from)
}

/// Returns whether a pattern of `outputs` may select a path, or something in it. The agent decides which
/// files it does select.
fn may_match(pattern: &Path, relative: &Path) -> bool {
    let is_match = |(part, name): (&OsStr, &OsStr)| {
        let [part, name] =
            [part, name].map(|text| CString::new(text.as_bytes()).unwrap_or_default());
        // SAFETY: both strings are NUL-terminated.
        part.as_bytes().contains(&b'{')
            || unsafe { libc::fnmatch(part.as_ptr(), name.as_ptr(), 0) } == 0
    };
    let parts = pattern.iter().filter(|part| *part != ".");
    parts
        .take_while(|part| *part != "**")
        .zip(relative)
        .all(is_match)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_paths_toward_outputs_may_match() {
        for (pattern, relative, expected) in [
            ("out/*.csv", "out", true),
            ("./out/*.csv", "out/a.csv", true),
            ("out/*.csv", "out/a.txt", false),
            ("out/*.csv", "usr", false),
            ("out", "out/deep/a", true),
            ("out/**/a", "out/x/y", true),
            ("*.{png,csv}", "a.png", true),
            (".", "a", true),
        ] {
            let found = may_match(Path::new(pattern), Path::new(relative));
            assert_eq!(found, expected, "{pattern} {relative}");
        }
    }
}
