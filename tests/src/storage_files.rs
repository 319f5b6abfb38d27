//! Helpers for tests that inspect or corrupt a master's storage files.

use anyhow::{Context, Result};
use std::path::{Path, PathBuf};

/// Returns the newest (last by name) non-empty file with this extension in a directory.
///
/// # Errors
/// If there is no such file.
pub fn newest_file(dir: &Path, extension: &str) -> Result<PathBuf> {
    let mut paths = Vec::new();
    for entry in std::fs::read_dir(dir)? {
        let path = entry?.path();
        let has_extension = path.extension().is_some_and(|it| it == extension);
        if has_extension && std::fs::metadata(&path)?.len() > 0 {
            paths.push(path);
        }
    }
    let missing = || format!("no *.{extension} in {}", dir.display());
    paths.into_iter().max().with_context(missing)
}

/// Returns the largest file with this extension in a directory.
///
/// # Errors
/// If there is no such file.
pub fn largest_file(dir: &Path, extension: &str) -> Result<PathBuf> {
    let mut paths = Vec::new();
    for entry in std::fs::read_dir(dir)? {
        let path = entry?.path();
        if path.extension().is_some_and(|it| it == extension) {
            paths.push((std::fs::metadata(&path)?.len(), path));
        }
    }
    let missing = || format!("no *.{extension} in {}", dir.display());
    paths.into_iter().max().map(|it| it.1).with_context(missing)
}

/// Inverts four bytes in the middle of a file, which a crash cannot cause.
///
/// # Errors
/// If the file cannot be read or written.
pub fn corrupt_file(path: &Path) -> Result<()> {
    let mut bytes = std::fs::read(path)?;
    let middle = bytes.len() / 2;
    for byte in &mut bytes[middle..middle + 4] {
        *byte = !*byte;
    }
    Ok(std::fs::write(path, bytes)?)
}

/// Returns the record store directories in a master's work directory. There is more than one only
/// while a snapshot is being received.
///
/// # Errors
/// If the directory cannot be read.
pub fn record_store_dirs(work_dir: &Path) -> Result<Vec<PathBuf>> {
    let mut paths = Vec::new();
    for entry in std::fs::read_dir(work_dir.join("replica"))? {
        let path = entry?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if name.starts_with("rows") {
            paths.push(path);
        }
    }
    paths.sort();
    Ok(paths)
}

/// Returns the peak resident memory (`VmHWM`) of a process, in bytes.
///
/// # Errors
/// If the process does not exist.
pub fn peak_memory(pid: u32) -> Result<u64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
    let line = status.lines().find_map(|it| it.strip_prefix("VmHWM:"));
    let kibibytes = line.and_then(|it| it.trim().strip_suffix(" kB"));
    let kibibytes: u64 = kibibytes.context("VmHWM")?.trim().parse()?;
    Ok(kibibytes << 10)
}
