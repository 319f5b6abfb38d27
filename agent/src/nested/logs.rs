//! The `stdout` and `stderr` files of a command that runs in another container. They are in that
//! container's sandbox, which the container can modify at any time.

use std::{
    fs::File,
    io::{self, Write},
    path::{Path, PathBuf},
};
use tepui_containerizer::{LogLimits, SessionOutput};
use tepui_safe_fs::SafeDir;

const STREAMS: [&str; 2] = ["stdout", "stderr"];

/// Runs file operations, which can be slow, outside the async workers.
pub(super) async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    tokio::task::spawn_blocking(work).await?
}

/// Returns the name of a stream's file after `age` rotations.
fn file_name(stream: &str, age: u32) -> PathBuf {
    match age {
        0 => stream.into(),
        _ => format!("{stream}.{age}").into(),
    }
}

/// The open log files, in the order of [`STREAMS`]. They are rotated like those of a task.
pub(super) struct LogFiles {
    dir: SafeDir,
    files: [File; 2],
    limits: LogLimits,
}

impl LogFiles {
    /// Creates the directory `dir` in `sandbox`, with empty log files.
    pub(super) fn create(sandbox: &Path, dir: &Path) -> io::Result<LogFiles> {
        let dir = SafeDir::open(sandbox)?.open_or_create_dir(dir)?;
        let [stdout, stderr] = STREAMS.map(|it| dir.create_file(Path::new(it), 0o644));
        Ok(LogFiles {
            dir,
            files: [stdout?, stderr?],
            limits: LogLimits::default(),
        })
    }

    pub(super) fn write(&mut self, output: &SessionOutput) -> io::Result<()> {
        let (index, data) = match output {
            SessionOutput::Stdout(data) => (0, data),
            SessionOutput::Stderr(data) => (1, data),
            SessionOutput::Exited(_) => return Ok(()),
        };
        let (stream, file) = (STREAMS[index], &mut self.files[index]);
        if file.metadata()?.len() >= self.limits.bytes {
            for age in (0..self.limits.rotated).rev() {
                let (from, to) = (file_name(stream, age), file_name(stream, age + 1));
                // The older files may not exist yet.
                let _ = self.dir.rename(&from, &to);
            }
            *file = self.dir.create_file(Path::new(stream), 0o644)?;
        }
        file.write_all(data)
    }
}

/// Deletes the log files in `dir`, and the directory unless it holds other files.
pub(super) fn remove(sandbox: &Path, dir: &Path) -> io::Result<()> {
    let sandbox = match SafeDir::open(sandbox) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        other => other?,
    };
    if sandbox.stat(dir).is_err() {
        return Ok(());
    }
    for stream in STREAMS {
        for age in 0..=LogLimits::default().rotated {
            sandbox.remove(&dir.join(file_name(stream, age)))?;
        }
    }
    let _ = sandbox.remove(dir);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_rotated_and_removed() {
        let (sandbox, dir) = (tempfile::tempdir().unwrap(), Path::new("containers/a"));
        let mut logs = LogFiles::create(sandbox.path(), dir).unwrap();
        logs.limits = LogLimits {
            bytes: 2,
            rotated: 2,
        };
        for data in ["aa", "bb", "cc", "d", "e"] {
            logs.write(&SessionOutput::Stdout(data.into())).unwrap();
        }
        let path = sandbox.path().join(dir);
        let read = |age| std::fs::read_to_string(path.join(file_name("stdout", age))).ok();
        let expected = [Some("de"), Some("cc"), Some("bb"), None];
        assert_eq!(
            [0, 1, 2, 3].map(read),
            expected.map(|it| it.map(String::from))
        );
        remove(sandbox.path(), dir).unwrap();
        assert!(!path.exists());
    }

    #[test]
    fn symlink_in_the_sandbox_is_not_followed() {
        let (sandbox, outside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        std::os::unix::fs::symlink(outside.path(), sandbox.path().join("containers")).unwrap();
        assert!(LogFiles::create(sandbox.path(), Path::new("containers/a")).is_err());
        assert_eq!(outside.path().read_dir().unwrap().count(), 0);
    }
}
