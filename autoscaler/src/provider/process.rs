//! Runs a provider's command with a timeout and bounded output.

use anyhow::{Context as _, Result, bail, ensure};
use rustix::process::{Pid, Signal, kill_process_group};
use std::{ffi::OsStr, pin::pin, process::Stdio, time::Duration};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _},
    process::Command,
    time::timeout,
};

/// How much of the end of the standard output is kept. Only a list is read, and a longer one
/// loses its start and is then invalid.
const MAX_STDOUT_BYTES: usize = 16 << 20;
/// How much of the end of the standard error goes into an error message.
const MAX_MESSAGE_BYTES: usize = 500;
/// The time between SIGTERM and SIGKILL.
const KILL_GRACE: Duration = Duration::from_secs(5);
/// How long to wait for the end of the output, which a background process may hold open.
const OUTPUT_GRACE: Duration = Duration::from_secs(1);

/// Returns a command that runs in its own process group, without the autoscaler's credentials.
pub(super) fn command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    command.process_group(0);
    for name in [
        "TEPUI_PRINCIPAL",
        "TEPUI_SECRET",
        "TEPUI_SECRET_FILE",
        "TEPUI_TLS_CERT_FILE",
        "TEPUI_TLS_KEY_FILE",
        "NOTIFY_SOCKET",
    ] {
        command.env_remove(name);
    }
    command
}

/// Kills a process group on drop, unless it was taken out.
struct ProcessGroup(Option<Pid>);

impl ProcessGroup {
    fn signal(&self, signal: Signal) {
        if let Some(group) = self.0 {
            // The group may have ended.
            let _ = kill_process_group(group, signal);
        }
    }
}

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        self.signal(Signal::KILL);
    }
}

/// Runs `command` with `input` and returns its standard output. Its process group is killed after
/// `limit`, or when the future is dropped, but not once the command itself has exited.
pub(super) async fn run(command: &mut Command, input: &str, limit: Duration) -> Result<Vec<u8>> {
    let name = command.as_std().get_program().display().to_string();
    command.stdin(Stdio::piped());
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    let spawned = command.spawn();
    let mut child = spawned.with_context(|| format!("cannot run {name}"))?;
    let mut group = ProcessGroup(child.id().and_then(|it| Pid::from_raw(it.cast_signed())));
    let pipes = (child.stdin.take(), child.stdout.take(), child.stderr.take());
    let (Some(mut stdin), Some(out), Some(err)) = pipes else {
        bail!("cannot connect to {name}");
    };
    let (mut stdout, mut stderr) = (Vec::new(), Vec::new());
    let status = {
        let mut transfer = pin!(async {
            tokio::join!(
                // A command need not read its input.
                async move { drop(stdin.write_all(input.as_bytes()).await) },
                read_tail(out, &mut stdout, MAX_STDOUT_BYTES),
                read_tail(err, &mut stderr, MAX_MESSAGE_BYTES),
            )
        });
        let mut exit = pin!(async {
            if let Ok(status) = timeout(limit, child.wait()).await {
                group.0 = None;
                return Some(status);
            }
            group.signal(Signal::TERM);
            let _ = timeout(KILL_GRACE, child.wait()).await;
            group.signal(Signal::KILL);
            group.0 = None;
            None
        });
        tokio::select! {
            _ = &mut transfer => exit.await,
            status = &mut exit => {
                let _ = timeout(OUTPUT_GRACE, transfer).await;
                status
            }
        }
    };
    let detail = describe_output(&stderr);
    let Some(status) = status.transpose()? else {
        bail!("{name} timed out after {limit:?} and was killed{detail}");
    };
    ensure!(status.success(), "{name} failed ({status}){detail}");
    Ok(stdout)
}

/// Reads to the end, and keeps between `limit` and twice as many of the last bytes.
async fn read_tail(mut pipe: impl AsyncRead + Unpin, tail: &mut Vec<u8>, limit: usize) {
    let mut chunk = vec![0; 8192];
    while let Ok(length @ 1..) = pipe.read(&mut chunk).await {
        tail.extend_from_slice(&chunk[..length]);
        if tail.len() > 2 * limit {
            tail.drain(..tail.len() - limit);
        }
    }
}

/// Returns a colon and the end of `output` on one line, or nothing if there is no output.
pub(super) fn describe_output(output: &[u8]) -> String {
    let tail = String::from_utf8_lossy(&output[output.len().saturating_sub(MAX_MESSAGE_BYTES)..]);
    match tail.replace(char::is_control, " ").trim() {
        "" => String::new(),
        text => format!(": {text}"),
    }
}
