//! Runs a download client as the task's user, without a shell, and streams its standard output.

use crate::users::User;
use bytes::{Bytes, BytesMut};
use futures_util::{Stream, TryFutureExt, TryStreamExt, stream};
use rustix::{
    process::{Gid, Pid, Signal, Uid, kill_process_group, setsid},
    thread::{set_no_new_privs, set_thread_groups, set_thread_res_gid, set_thread_res_uid},
};
use std::{io, path::PathBuf, pin::pin, process::Stdio};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    process::{Child, ChildStderr, ChildStdout, Command},
};

/// The size of a pipe's buffer.
const CHUNK_BYTES: usize = 64 << 10;
/// Maximum number of bytes kept of standard error, and read of a query's output.
const MAX_TEXT_BYTES: usize = 64 << 10;
/// Maximum length of the part of standard error that an error message quotes.
const MAX_MESSAGE_CHARS: usize = 1000;

/// One invocation of a download client.
pub(super) struct Program {
    /// An absolute path, or a name in the agent's `PATH`.
    pub path: PathBuf,
    pub arguments: Vec<String>,
    pub stdin: String,
    /// Prefixes of the names of the agent's environment variables to pass on. The task's user can
    /// read the program's environment, so it does not get the rest.
    pub inherited_variables: &'static [&'static str],
    pub user: Option<User>,
    /// What the operator should do if the program cannot be started.
    pub remedy: &'static str,
    /// Strings to hide in the program's error message.
    pub secrets: Vec<String>,
}

impl Program {
    /// Returns the standard output, which ends with an error unless the program succeeds. Dropping
    /// the stream kills the program's process group.
    pub fn output(self) -> impl Stream<Item = Result<Bytes, String>> + Send {
        let chunks = |running| {
            stream::try_unfold(running, |mut running: RunningProgram| async move {
                let chunk = running.next_chunk().await?;
                Ok(chunk.map(|it| (it, running)))
            })
        };
        self.start().map_ok(chunks).try_flatten_stream()
    }

    /// Returns the standard output, or `None` if the program fails or prints too much.
    pub async fn text(self) -> Option<String> {
        let (mut output, mut text) = (pin!(self.output()), Vec::new());
        while let Some(chunk) = output.try_next().await.ok()? {
            text.extend(chunk);
            if text.len() > MAX_TEXT_BYTES {
                return None;
            }
        }
        Some(String::from_utf8_lossy(&text).into_owned())
    }

    async fn start(self) -> Result<RunningProgram, String> {
        let cannot_run = |error: io::Error| {
            format!(
                "cannot run {}: {error}; {}",
                self.path.display(),
                self.remedy
            )
        };
        let mut child = self.command().spawn().map_err(cannot_run)?;
        let (Some(mut stdin), Some(stdout)) = (child.stdin.take(), child.stdout.take()) else {
            return Err(cannot_run(io::ErrorKind::BrokenPipe.into()));
        };
        let running = RunningProgram {
            stderr: child.stderr.take(),
            stderr_tail: Vec::new(),
            stdout,
            child,
            program: self,
        };
        // If the program exits without reading this, its exit status tells why.
        let _ = stdin.write_all(running.program.stdin.as_bytes()).await;
        Ok(running)
    }

    fn command(&self) -> Command {
        let inherited = std::env::vars_os().filter(|(name, _)| {
            let name = name.to_string_lossy();
            let mut prefixes = self.inherited_variables.iter();
            matches!(&*name, "PATH" | "HOME" | "USER") || prefixes.any(|it| name.starts_with(it))
        });
        let mut command = Command::new(&self.path);
        command
            .args(&self.arguments)
            .env_clear()
            .envs([crate::process::default_path()])
            .envs(inherited)
            .current_dir("/")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let credentials = self.user.as_ref().map(|user| {
            command.env("HOME", &user.home).env("USER", &user.name);
            let groups: Vec<Gid> = user.groups.iter().map(|it| Gid::from_raw(*it)).collect();
            (Uid::from_raw(user.uid), Gid::from_raw(user.gid), groups)
        });
        let isolate = move || {
            // A process group of its own, without the agent's terminal.
            setsid()?;
            // `Command::uid` would drop the supplementary groups.
            if let Some((uid, gid, groups)) = &credentials {
                set_thread_groups(groups)?;
                set_thread_res_gid(*gid, *gid, *gid)?;
                set_thread_res_uid(*uid, *uid, *uid)?;
            }
            Ok(set_no_new_privs(true)?)
        };
        // SAFETY: the closure only makes system calls. It does not allocate and takes no lock.
        unsafe { command.pre_exec(isolate) };
        command
    }
}

struct RunningProgram {
    program: Program,
    child: Child,
    stdout: ChildStdout,
    /// `None` after its end.
    stderr: Option<ChildStderr>,
    stderr_tail: Vec<u8>,
}

impl RunningProgram {
    /// Returns the next part of the output, or `None` once the program has succeeded.
    async fn next_chunk(&mut self) -> Result<Option<Bytes>, String> {
        let mut chunk = BytesMut::with_capacity(CHUNK_BYTES);
        let mut is_output_open = true;
        // Read both pipes, because the program blocks if either is full.
        while is_output_open || self.stderr.is_some() {
            tokio::select! {
                count = self.stdout.read_buf(&mut chunk), if is_output_open => match count {
                    Ok(0) => is_output_open = false,
                    Ok(_) => return Ok(Some(chunk.freeze())),
                    Err(error) => return Err(error.to_string()),
                },
                () = read_tail(&mut self.stderr, &mut self.stderr_tail), if self.stderr.is_some() => {}
            }
        }
        let status = self.child.wait().await.map_err(|error| error.to_string())?;
        if status.success() {
            return Ok(None);
        }
        let name = self.program.path.display();
        let stderr = String::from_utf8_lossy(&self.stderr_tail);
        let cause = summarize(&stderr, &self.program.secrets);
        Err(format!("{name} failed ({status}): {cause}"))
    }
}

impl Drop for RunningProgram {
    fn drop(&mut self) {
        // The ID is `None` once the child is reaped and its pid can be reused.
        if let Some(leader) = self.child.id().and_then(|it| Pid::from_raw(it as i32)) {
            let _ = kill_process_group(leader, Signal::KILL);
        }
    }
}

/// Reads once from `pipe` into `tail`, and closes the pipe at its end. Cancel safe.
async fn read_tail(pipe: &mut Option<ChildStderr>, tail: &mut Vec<u8>) {
    let Some(open) = pipe else { return };
    tail.reserve(CHUNK_BYTES);
    if matches!(open.read_buf(tail).await, Ok(0) | Err(_)) {
        *pipe = None;
    }
    tail.drain(..tail.len().saturating_sub(MAX_TEXT_BYTES));
}

/// Returns the end of a program's error output as one line, without `secrets` and without indented
/// lines, which are the frames of Java stack traces.
fn summarize(stderr: &str, secrets: &[String]) -> String {
    let hide = |text: String, secret: &String| text.replace(secret, "***");
    let stderr = secrets.iter().fold(stderr.to_owned(), hide);
    let lines = stderr.lines();
    let lines = lines.filter(|it| it.starts_with(|first: char| !first.is_whitespace()));
    let text = lines.collect::<Vec<_>>().join("; ");
    let excess = text.chars().count().saturating_sub(MAX_MESSAGE_CHARS);
    text.chars().skip(excess).collect()
}
