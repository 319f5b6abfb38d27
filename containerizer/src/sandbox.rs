//! Sandboxes: the directories of behaviour 11.4.
//!
//! `slaves/<agent>/frameworks/<framework>/executors/<executor>/runs/<container>`, beside it a
//! link `latest`, in it `stdout` and `stderr`, all owned by the task's user.

use crate::{output_interleaved, users::User};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use std::{
    fs,
    io::{self, Write},
    os::unix::fs::{PermissionsExt, chown, symlink},
    path::{Path, PathBuf},
};
use tepui_beneath::{SafeDir, create_shared_dir};

/// Path of the sandbox of a container. The ids must be valid Mesos ids (no `/`, not `.` and
/// not `..`), which validation at the master has made sure of.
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

/// The work directory that a sandbox's [`path`] begins with.
pub(crate) fn work_dir(sandbox: &Path) -> Option<&Path> {
    let slaves = sandbox.ancestors().nth(7)?;
    (slaves.file_name()? == "slaves").then(|| slaves.parent())?
}

/// Directory of all runs of an executor.
pub fn executor_path(work_dir: &Path, agent: &str, framework: &str, executor: &str) -> PathBuf {
    let mut path = work_dir.join("slaves");
    for part in [agent, "frameworks", framework, "executors", executor] {
        path.push(part);
    }
    path
}

/// Makes the sandbox with its output files and points `runs/latest` at it. May run twice.
///
/// # Errors
/// What the file system says.
pub fn create(sandbox: &Path, user: Option<&User>) -> io::Result<()> {
    create_dir(sandbox, user)?;
    let dir = SafeDir::open(sandbox)?;
    for name in ["stdout", "stderr"] {
        match dir.create_log_file(Path::new(name)) {
            // What is there already, of whatever kind, is left alone.
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            other => drop(other?),
        }
    }
    Ok(())
}

/// [`create`] without the output files: whoever writes the output makes them.
///
/// # Errors
/// What the file system says.
pub(crate) fn create_dir(sandbox: &Path, user: Option<&User>) -> io::Result<()> {
    if let Some(parent) = sandbox.parent() {
        create_shared_dir(parent)?;
    }
    match fs::create_dir(sandbox) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists && sandbox.is_dir() => {}
        other => other?,
    }
    // Others' tasks have no business here; Mesos makes it 0750 as well.
    fs::set_permissions(sandbox, fs::Permissions::from_mode(0o750))?;
    if let Some(user) = user {
        chown(sandbox, Some(user.uid), Some(user.gid))?;
    }
    // Absolute, as in Mesos.
    let (runs, name) = (sandbox.parent(), sandbox.file_name());
    if let (Some(runs), Some(name)) = (runs, name)
        && runs.file_name().is_some_and(|it| it == "runs")
        && symlink(sandbox, runs.join("latest")).is_err()
    {
        // There is one. The new one is renamed into its place, so that `latest` is never missing.
        let temporary = runs.join(format!(".latest.{}", name.to_string_lossy()));
        let _ = fs::remove_file(&temporary);
        symlink(sandbox, &temporary)?;
        fs::rename(&temporary, runs.join("latest"))?;
    }
    Ok(())
}

/// Appends a line to the sandbox's `stderr`, where people look when a task did not come up;
/// makes the sandbox when there is none yet.
///
/// # Errors
/// What the file system says; something else is in the place of the file.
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

/// Deletes sandboxes. What is mounted on the machine is looked up for the first of them, and again
/// when it has changed.
#[derive(Debug)]
pub struct SandboxRemover {
    /// By this the kernel tells of changes; a bare root has no `/proc`.
    mountinfo: Option<fs::File>,
    mount_points: Option<Vec<PathBuf>>,
}

impl SandboxRemover {
    /// Has looked at nothing yet.
    pub fn new() -> SandboxRemover {
        SandboxRemover {
            mountinfo: fs::File::open("/proc/self/mountinfo").ok(),
            mount_points: None,
        }
    }

    /// Deletes a sandbox; no error when it is gone.
    ///
    /// # Errors
    /// What the file system says. Nothing is deleted when something is mounted in there: no agent
    /// of ours mounts anything in a sandbox, so it is somebody's, and deleting would go on in it.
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
        match tepui_beneath::remove_all(sandbox) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            other => other,
        }
    }

    /// Where something is mounted.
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
        // Who cannot say may have changed.
        poll(&mut poll_fds, Some(&Timespec::default())) != Ok(0)
    }
}

/// Whether a task has written anything, as far as its newest files say. Opens none of them.
pub(crate) fn has_output(sandbox: &Path) -> bool {
    output_interleaved::STREAMS.into_iter().any(|it| {
        let file = fs::symlink_metadata(sandbox.join(it.name()));
        file.is_ok_and(|it| it.len() > 0)
    })
}

/// Bytes that a folder holds on the disk, see [`Beneath::usage`]. Blocks for as long as that takes.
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
