//! `tepui cp`: copies files to or from a running task, as an archive that `tar` reads or writes
//! there. The files of a task that has ended come from its sandbox.

mod ended;
mod extract;

use crate::{
    Context,
    exit_code::FailureKind,
    lists::columns::is_terminated,
    session::{Outcome, Session, SignalMode, Streams, target},
};
use anyhow::{Context as _, Result, bail, ensure};
use serde_json::{Value, json};
use std::{
    fs,
    io::{self, BufWriter, Read as _, Write},
    path::{Path, PathBuf},
    process::ExitCode,
};
use tepui_operator_api::{Api, text};
use tokio::task::spawn_blocking;

/// Options of `tepui cp`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "TASK is a task ID, a unique partial ID, the ID of a service or the name of a job. A relative PATH starts at the task's working directory. A running task must have `tar`. Of a task that has ended, the files in its sandbox can be copied.

If DESTINATION is a directory, SOURCE is copied into it; otherwise the copy gets that name. `SOURCE/.` copies the contents of a directory. `-` reads or writes a tar archive."
)]
pub(crate) struct CpOptions {
    /// Local path, or TASK:PATH
    source: String,
    /// TASK:PATH, or local path
    destination: String,
    /// Container of a pod (default: its first)
    #[arg(short, long, value_name = "NAME")]
    container: Option<String>,
    /// Instance of a stateful service (default: the newest), or index of the job's latest run
    #[arg(long, value_name = "INDEX")]
    index: Option<u32>,
}

/// Copies a file or directory.
pub(crate) async fn run(context: &Context, options: CpOptions) -> Result<ExitCode> {
    let (source, destination) = (options.source.as_str(), options.destination.as_str());
    let (is_download, (name, path)) = find_remote(source, destination).ok_or_else(|| {
        FailureKind::Usage.error(
            "exactly one of SOURCE and DESTINATION must be TASK:PATH; write a local path that has a \
             colon as ./PATH",
        )
    })?;
    let api = context.api()?;
    let container = options.container.as_deref();
    let row = target::resolve(context, &api, name, container, options.index).await?;
    if is_download && is_terminated(&row) {
        ended::download(&api, &row, path, destination).await?;
        return Ok(ExitCode::SUCCESS);
    }
    let task = RemoteTask { api, row };
    // The prefix keeps a path from being taken for an option.
    let path = if path.starts_with('/') {
        path.to_owned()
    } else {
        format!("./{path}")
    };
    if is_download {
        task.download(&path, destination).await?;
    } else {
        task.upload(source, &path).await?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Returns whether the source is the remote side, and the task and path of that side.
fn find_remote<'a>(source: &'a str, destination: &'a str) -> Option<(bool, (&'a str, &'a str))> {
    match (split_remote(source), split_remote(destination)) {
        (Some(remote), None) => Some((true, remote)),
        (None, Some(remote)) => Some((false, remote)),
        // An absolute path is taken for a service ID only if the other side is local.
        (Some(from), Some(to)) => match (from.0.starts_with('/'), to.0.starts_with('/')) {
            (false, true) => Some((true, from)),
            (true, false) => Some((false, to)),
            _ => None,
        },
        (None, None) => None,
    }
}

/// Splits `TASK:PATH`. The ID of a job's task has four colons of its own: `ct:TIME:ATTEMPT:JOB:INDEX`.
fn split_remote(text: &str) -> Option<(&str, &str)> {
    let is_number = |part: &str| part.parse::<u64>().is_ok();
    let parts: Vec<&str> = text.splitn(6, ':').collect();
    let path = match parts[..] {
        ["ct", time, attempt, _, .., path] if is_number(time) && is_number(attempt) => path,
        _ => text.split_once(':')?.1,
    };
    let task = &text[..text.len() - path.len() - 1];
    (!task.is_empty() && !task.starts_with('.')).then_some((task, path))
}

/// Splits a path into a directory and the name of an entry. The name is `.` if the path stands for
/// the contents of a directory.
fn split_path(path: &str) -> (&str, &str) {
    let trimmed = path.trim_end_matches('/');
    match trimmed.rsplit_once('/').unwrap_or((".", trimmed)) {
        (_, "" | "." | "..") => (path, "."),
        ("", name) => ("/", name),
        parts => parts,
    }
}

struct RemoteTask {
    api: Api,
    row: Value,
}

impl RemoteTask {
    /// Runs a command in the task and returns its exit status.
    async fn exec(&self, command: &[&str], streams: Streams) -> Result<Option<u8>> {
        let (framework, id) = (text(&self.row, "framework"), text(&self.row, "id"));
        let start = json!({"command": command, "stdin": streams.stdin.is_some()});
        let session = Session::open(&self.api, framework, id, start).await?;
        match session.run(streams, SignalMode::Default).await? {
            Outcome::Exited(Some(126 | 127)) => bail!(
                "task {id} has no `{}` program, which `tepui cp` requires; add it to the image, or \
                 copy a single file with `tepui exec` and `cat`",
                command[0]
            ),
            Outcome::Exited(code) => Ok(code),
            Outcome::Interrupted(code) => Ok(Some(code)),
        }
    }

    async fn tar(&self, arguments: &[&str], streams: Streams) -> Result<()> {
        let code = self.exec(&[&["tar"], arguments].concat(), streams).await?;
        // GNU tar exits with 1 if a file changed while it was read, and its archive is complete.
        // BusyBox exits with 1 after any error.
        let has_changed = code == Some(1) && arguments[0] == "-c" && self.has_gnu_tar().await?;
        ensure!(
            code == Some(0) || has_changed,
            "tar failed in task {}",
            text(&self.row, "id")
        );
        Ok(())
    }

    async fn has_gnu_tar(&self) -> Result<bool> {
        let streams = Streams {
            stdout: Box::new(io::sink()),
            stderr: Box::new(io::sink()),
            ..Streams::inherit(false)
        };
        // No other tar has this option.
        let probe = self.exec(&["tar", "--show-defaults"], streams).await?;
        Ok(probe == Some(0))
    }

    async fn download(&self, path: &str, destination: &str) -> Result<()> {
        let (directory, name) = split_path(path);
        let entry = format!("./{name}");
        let arguments = ["-c", "-f", "-", "-C", directory, &entry];
        if destination == "-" {
            return self.tar(&arguments, Streams::inherit(false)).await;
        }
        let extraction = extract::Extraction::prepare(destination, name)?;
        let (mut reader, writer) = io::pipe()?;
        let unpack = spawn_blocking(move || {
            extraction.unpack(&mut reader)?;
            // Padding follows the end of an archive.
            io::copy(&mut reader, &mut io::sink())?;
            anyhow::Ok(extraction)
        });
        let streams = Streams {
            stdout: Box::new(writer),
            ..Streams::inherit(false)
        };
        match (self.tar(&arguments, streams).await, unpack.await?) {
            (Ok(()), Ok(extraction)) => extraction.install(),
            (Err(error), _) if !crate::is_broken_pipe(&error) => Err(error),
            (_, Err(error)) | (Err(error), _) => Err(error),
        }
    }

    async fn upload(&self, source: &str, path: &str) -> Result<()> {
        // `-o` makes the task's user the owner.
        let arguments = |directory| ["-x", "-o", "-f", "-", "-C", directory];
        if source == "-" {
            return self.tar(&arguments(path), Streams::inherit(true)).await;
        }
        let cannot_read = || format!("cannot read {source}");
        let is_directory = fs::symlink_metadata(source)
            .with_context(cannot_read)?
            .is_dir();
        let (directory, name) = match self
            .exec(&["test", "-d", path], Streams::inherit(false))
            .await?
        {
            Some(0) => (path, split_path(source).1),
            _ => {
                ensure!(
                    is_directory || !path.ends_with('/'),
                    "the task has no directory {path}"
                );
                split_path(path)
            }
        };
        let (reader, writer) = io::pipe()?;
        let (local, name) = (source.to_owned(), name.to_owned());
        let pack = spawn_blocking(move || pack(local.as_ref(), &name, writer));
        let streams = Streams {
            stdin: Some(Box::new(reader)),
            ..Streams::inherit(false)
        };
        let unpacked = self.tar(&arguments(directory), streams).await;
        match pack.await? {
            Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
                Err(error).with_context(cannot_read)
            }
            _ => unpacked,
        }
    }
}

/// Writes an archive in which `source` is called `name`. Symbolic links are not followed.
fn pack(source: &Path, name: &str, writer: impl Write) -> io::Result<()> {
    let mut archive = tar::Builder::new(BufWriter::with_capacity(64 << 10, writer));
    archive.follow_symlinks(false);
    let name = if name == "." { "" } else { name };
    let mut pending = vec![(source.to_owned(), PathBuf::from(name))];
    while let Some((path, name)) = pending.pop() {
        let metadata = fs::symlink_metadata(&path)?;
        if metadata.is_file() {
            // The header states the size, and the file may change while it is read.
            let content = fs::File::open(&path)?
                .chain(io::repeat(0))
                .take(metadata.len());
            let mut header = tar::Header::new_gnu();
            header.set_metadata(&metadata);
            archive.append_data(&mut header, &name, content)?;
        } else if name != Path::new("") {
            // Without an entry for itself, an existing directory keeps its permissions.
            archive.append_path_with_name(&path, &name)?;
        }
        if metadata.is_dir() {
            for entry in fs::read_dir(&path)? {
                let entry = entry?;
                pending.push((entry.path(), name.join(entry.file_name())));
            }
        }
    }
    archive.into_inner()?.flush()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_the_remote_side() {
        assert_eq!(find_remote("web:/a:b", "c"), Some((true, ("web", "/a:b"))));
        assert_eq!(
            find_remote("./a:b", "/shop/web:c"),
            Some((false, ("/shop/web", "c")))
        );
        assert_eq!(
            find_remote("/tmp/12:00", "web:"),
            Some((false, ("web", "")))
        );
        for (task, path) in [
            ("ct:1799077661390:0:slow:", "out.txt"),
            ("ct:1799077661390:0:sweep:7", "a:b"),
            ("ct:1799077661390:0:slow", ""),
            ("ct", "/a:1:2:3:4"),
        ] {
            let source = format!("{task}:{path}");
            assert_eq!(find_remote(&source, "."), Some((true, (task, path))));
        }
        assert_eq!(find_remote("a:b", "c:d"), None);
        assert_eq!(find_remote("a", "b"), None);
    }

    #[test]
    fn splits_paths() {
        for (path, expected) in [
            ("a", (".", "a")),
            ("/a", ("/", "a")),
            ("./a/b/", ("./a", "b")),
            ("a/.", ("a/.", ".")),
            ("..", ("..", ".")),
            ("./", ("./", ".")),
            ("/", ("/", ".")),
        ] {
            assert_eq!(split_path(path), expected);
        }
    }

    /// Appends to a file whenever a part of the archive is written.
    struct Growing(fs::File, Vec<u8>);

    impl Write for Growing {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.write_all(b"more")?;
            self.1.write(bytes)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn growing_file_is_packed_with_its_first_size() {
        let dir = tempfile::tempdir().unwrap();
        let mut log = fs::File::create(dir.path().join("log")).unwrap();
        log.write_all(&vec![b'x'; 1 << 20]).unwrap();
        let mut output = Growing(log, Vec::new());
        pack(dir.path(), "copy", &mut output).unwrap();
        let mut archive = tar::Archive::new(&output.1[..]);
        let entries = archive.entries().unwrap().map(Result::unwrap);
        assert_eq!(Vec::from_iter(entries.map(|it| it.size())), [0, 1 << 20]);
    }
}
