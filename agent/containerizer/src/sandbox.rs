//! Creates, measures and deletes sandbox directories, in the Mesos layout.
//!
//! A sandbox is
//! `slaves/<agent>/frameworks/<framework>/executors/<executor>/runs/<container>`, with a `latest` symlink next to it. It contains `stdout` and `stderr`,
//! and is owned by the task's user. The sandbox of a task in a group, `runs/<group>.<container>`, is
//! next to the group's and not inside it, so that no task controls the path to another's.

use crate::{output_interleaved, sandbox_access, users::User};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use std::{
    fs,
    io::{self, Write},
    os::unix::fs::{PermissionsExt, chown, symlink},
    path::{Path, PathBuf},
};
use tepui_safe_fs::{SafeDir, create_shared_dir};

/// The directories from `slaves` to an executor's.
const LEVELS_ABOVE_RUNS: usize = 6;
/// Lets others reach only the entries whose names they know.
const UNLISTABLE_MODE: u32 = 0o711;

/// Returns the path of a container's sandbox. The IDs must be valid Mesos IDs (no `/`, and neither
/// `.` nor `..`), which the master's validation ensures.
pub fn path(
    work_dir: &Path,
    agent: &str,
    framework: &str,
    executor: &str,
    container: &str,
) -> PathBuf {
    let mut path = executor_path(work_dir, agent, framework, executor);
    path.push("runs");
    path.push(container);
    path
}

/// Returns the work directory that a sandbox [`path`] starts with, or that of a standalone
/// container's sandbox, `containers/<id>`.
pub(crate) fn work_dir(sandbox: &Path) -> Option<&Path> {
    if let Some(containers) = sandbox.parent().filter(|it| it.ends_with("containers")) {
        return containers.parent();
    }
    let slaves = sandbox.ancestors().nth(7)?;
    (slaves.file_name()? == "slaves").then(|| slaves.parent())?
}

/// Returns the directory that holds all runs of an executor.
pub fn executor_path(work_dir: &Path, agent: &str, framework: &str, executor: &str) -> PathBuf {
    let mut path = work_dir.join("slaves");
    for part in [agent, "frameworks", framework, "executors", executor] {
        path.push(part);
    }
    path
}

/// Returns the sandbox of the group that a task's sandbox belongs to, if any.
pub fn group_of(sandbox: &Path) -> Option<PathBuf> {
    let (group, _) = sandbox.file_name()?.to_str()?.split_once('.')?;
    Some(sandbox.with_file_name(group))
}

/// Creates a sandbox that only the agent's user can enter.
pub(crate) fn create_private(sandbox: &Path) -> io::Result<()> {
    create(sandbox, None)?;
    fs::set_permissions(sandbox, fs::Permissions::from_mode(0o700))
}

/// Lets the sandbox's group write to it.
pub(crate) fn open_to_group(sandbox: &Path) -> io::Result<()> {
    fs::set_permissions(sandbox, fs::Permissions::from_mode(0o770))
}

/// Creates the sandbox with its output files, and points `runs/latest` at it. Idempotent.
///
/// # Errors
/// A file system operation fails.
pub fn create(sandbox: &Path, user: Option<&User>) -> io::Result<()> {
    create_dir(sandbox, user)?;
    let dir = SafeDir::open(sandbox)?;
    for name in ["stdout", "stderr"] {
        match dir.create_log_file(Path::new(name)) {
            // Leave an existing entry unchanged, whatever its type.
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            other => drop(other?),
        }
    }
    Ok(())
}

/// Like [`create`], but leaves the output files for the log writer to create.
///
/// # Errors
/// A file system operation fails.
pub(crate) fn create_dir(sandbox: &Path, user: Option<&User>) -> io::Result<()> {
    if let Some(parent) = sandbox.parent() {
        create_shared_dir(parent)?;
    }
    // From the executor's directory up to `slaves`, whose mode they follow.
    let above = sandbox.ancestors().skip(2).take(LEVELS_ABOVE_RUNS);
    if (above.clone().last()).is_some_and(|top| top.ends_with("slaves") && is_unlistable(top)) {
        let mut listable = above.filter(|dir| !is_unlistable(dir));
        listable.try_for_each(make_unlistable)?;
    }
    match fs::create_dir(sandbox) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists && sandbox.is_dir() => {}
        other => other?,
    }
    // Keep other users' tasks out. Mesos also uses mode 0750.
    fs::set_permissions(sandbox, fs::Permissions::from_mode(0o750))?;
    if let Some(user) = user {
        chown(sandbox, Some(user.uid), Some(user.gid))?;
        if user.uid != 0 {
            sandbox_access::admit_owner(sandbox)?;
        }
    }
    // The symlink target is absolute, as in Mesos.
    let (runs, name) = (sandbox.parent(), sandbox.file_name());
    if let (Some(runs), Some(name)) = (runs, name)
        && runs.file_name().is_some_and(|it| it == "runs")
        && group_of(sandbox).is_none()
        && symlink(sandbox, runs.join("latest")).is_err()
    {
        // `latest` already exists. Replace it by a rename, so that it is never missing.
        let temporary = runs.join(format!(".latest.{}", name.to_string_lossy()));
        let _ = fs::remove_file(&temporary);
        symlink(sandbox, &temporary)?;
        fs::rename(&temporary, runs.join("latest"))?;
    }
    Ok(())
}

/// Keeps other users from listing the frameworks and executors in a work directory, also later ones.
/// Their names are those of services and jobs. Blocks on disk I/O.
///
/// # Errors
/// A file system operation fails.
pub fn hide_names(work_dir: &Path) -> io::Result<()> {
    let mut level = vec![work_dir.join("slaves")];
    create_shared_dir(&level[0])?;
    for _ in 0..LEVELS_ABOVE_RUNS {
        level.iter().try_for_each(|dir| make_unlistable(dir))?;
        let entries = level.iter().flat_map(fs::read_dir).flatten().flatten();
        let dirs = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
        level = dirs.map(|entry| entry.path()).collect();
    }
    Ok(())
}

fn is_unlistable(dir: &Path) -> bool {
    fs::metadata(dir).is_ok_and(|found| found.permissions().mode() & 0o777 == UNLISTABLE_MODE)
}

fn make_unlistable(dir: &Path) -> io::Result<()> {
    fs::set_permissions(dir, fs::Permissions::from_mode(UNLISTABLE_MODE))
}

/// Appends a line to the sandbox's `stderr`, where users look when a task fails to start. Creates
/// the sandbox if necessary.
///
/// # Errors
/// A file system operation fails, or `stderr` is not a regular file.
pub fn append_to_stderr(sandbox: &Path, line: &str) -> io::Result<()> {
    let stderr = Path::new("stderr");
    let open = || SafeDir::open(sandbox)?.open_append(stderr);
    let mut file = match open() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            create(sandbox, None)?;
            open()?
        }
        other => other?,
    };
    file.write_all(format!("{line}\n").as_bytes())
}

/// Deletes sandboxes. The mount table is read for the first deletion and cached until it changes.
#[derive(Debug)]
pub struct SandboxRemover {
    /// Polled to detect changes to the mount table. `None` in a bare chroot without `/proc`.
    mountinfo: Option<fs::File>,
    mount_points: Option<Vec<PathBuf>>,
}

impl Default for SandboxRemover {
    fn default() -> SandboxRemover {
        SandboxRemover::new()
    }
}

impl SandboxRemover {
    /// Creates a remover. The mount table is read on first use.
    pub fn new() -> SandboxRemover {
        SandboxRemover {
            mountinfo: fs::File::open("/proc/self/mountinfo").ok(),
            mount_points: None,
        }
    }

    /// Deletes a sandbox. Succeeds if it does not exist.
    ///
    /// # Errors
    /// A file system operation fails, or the sandbox contains a mount point. In that case nothing
    /// is deleted: the agent never mounts anything in a sandbox on the host, so the deletion would
    /// destroy third-party data.
    pub fn remove(&mut self, sandbox: &Path) -> io::Result<()> {
        let canonical = match sandbox.canonicalize() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            other => other?,
        };
        if let Some(point) = self
            .mount_points()
            .iter()
            .find(|it| it.starts_with(&canonical))
        {
            let message = format!(
                "the sandbox contains a mount point at {}: unmount it",
                point.display()
            );
            return Err(io::Error::other(message));
        }
        match tepui_safe_fs::remove_all(sandbox) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            other => other,
        }
    }

    /// Returns the host's mount points, refreshing the cache if necessary.
    fn mount_points(&mut self) -> &[PathBuf] {
        if self.mounts_changed() {
            self.mount_points = None;
        }
        self.mount_points.get_or_insert_with(|| {
            let mounts = procfs::process::Process::myself().and_then(|it| it.mountinfo());
            let mounts = mounts.into_iter().flatten();
            mounts.map(|it| it.mount_point).collect()
        })
    }

    fn mounts_changed(&self) -> bool {
        let Some(mountinfo) = &self.mountinfo else {
            return true;
        };
        let mut poll_fds = [PollFd::new(mountinfo, PollFlags::PRI)];
        // Treat a poll error as a change.
        poll(&mut poll_fds, Some(&Timespec::default())) != Ok(0)
    }
}

/// Returns whether the task's current `stdout` or `stderr` is non-empty, without opening them.
pub(crate) fn has_output(sandbox: &Path) -> bool {
    output_interleaved::STREAMS.into_iter().any(|it| {
        let file = fs::symlink_metadata(sandbox.join(it.name()));
        file.is_ok_and(|it| it.len() > 0)
    })
}

/// Returns the disk usage of a directory in bytes; see [`SafeDir::disk_usage`]. Blocks during the
/// scan.
pub fn disk_usage(dir: &Path, limit: u64) -> u64 {
    SafeDir::open(dir).map_or(0, |it| it.disk_usage(limit))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latest_symlink_points_to_newest_run() -> io::Result<()> {
        let work = tempfile::tempdir()?;
        for container in ["c1", "c2", "c2"] {
            let sandbox = path(work.path(), "S0", "F0", "t", container);
            create(&sandbox, None)?;
            assert!(sandbox.join("stdout").is_file() && sandbox.join("stderr").is_file());
            let latest = work
                .path()
                .join("slaves/S0/frameworks/F0/executors/t/runs/latest");
            assert_eq!(fs::read_link(latest)?, sandbox);
        }
        Ok(())
    }

    #[test]
    fn names_are_hidden_above_old_and_new_sandboxes() -> io::Result<()> {
        let work = tempfile::tempdir()?;
        let [old, new] = ["F0", "F1"].map(|framework| path(work.path(), "S0", framework, "t", "c"));
        let hidden = |sandbox: &Path| {
            let inside = sandbox.ancestors().take_while(|dir| *dir != work.path());
            inside.filter(|dir| is_unlistable(dir)).count()
        };
        create(&old, None)?;
        assert_eq!(hidden(&old), 0);
        hide_names(work.path())?;
        create(&new, None)?;
        assert_eq!([hidden(&old), hidden(&new)], [LEVELS_ABOVE_RUNS; 2]);
        Ok(())
    }

    #[test]
    fn append_to_stderr_rejects_symlinks_and_fifos() -> io::Result<()> {
        let work = tempfile::tempdir()?;
        let sandbox = path(work.path(), "S0", "F0", "t", "c");
        append_to_stderr(&sandbox, "no such user")?;
        append_to_stderr(&sandbox, "really")?;
        let stderr = sandbox.join("stderr");
        assert_eq!(fs::read_to_string(&stderr)?, "no such user\nreally\n");
        let victim = work.path().join("precious");
        fs::write(&victim, "")?;
        fs::remove_file(&stderr)?;
        symlink(&victim, &stderr)?;
        assert!(append_to_stderr(&sandbox, "through a link").is_err());
        fs::remove_file(&stderr)?;
        rustix::fs::mknodat(
            rustix::fs::CWD,
            &stderr,
            rustix::fs::FileType::Fifo,
            0o600.into(),
            0,
        )?;
        assert!(append_to_stderr(&sandbox, "into a pipe").is_err());
        assert_eq!(fs::read_to_string(victim)?, "");
        Ok(())
    }

    #[test]
    fn disk_usage_counts_hard_links_once_and_ignores_symlinks() -> io::Result<()> {
        let dir = tempfile::tempdir()?;
        fs::write(dir.path().join("a"), vec![1; 1 << 16])?;
        let single_file_usage = disk_usage(dir.path(), u64::MAX);
        fs::hard_link(dir.path().join("a"), dir.path().join("b"))?;
        symlink("/usr", dir.path().join("c"))?;
        assert!(single_file_usage >= 1 << 16);
        assert!(disk_usage(dir.path(), u64::MAX) < 2 * single_file_usage);
        Ok(())
    }
}
