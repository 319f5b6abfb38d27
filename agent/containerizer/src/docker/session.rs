//! Exec sessions in Docker containers, and input for a container's own command.
//!
//! The engine keeps an exec running when its client goes away, so the agent kills it. While a
//! session lasts, the file `session.<marker>` in the container's runtime directory holds the ID of
//! its exec, for the agent's next run.

use super::{DockerBackend, EngineError, engine::EngineClient, exec::Exec, is_unified};
use crate::{
    containerizer::ContainerHandle,
    event::Exit,
    runtime::ContainerDir,
    session::{
        CHUNK_BYTES, CommandInput, InputQueues, SessionOutput, SessionRequest, WindowSize,
        parse_signal,
    },
    spec::ContainerSpec,
    users,
};
use bollard::{
    models::ExecConfig,
    query_parameters::{KillContainerOptions, ResizeContainerTTYOptions, ResizeExecOptions},
};
use bytes::Bytes;
use parking_lot::Mutex;
use std::{fs, io, path::PathBuf};
use tokio::{
    io::{AsyncReadExt, BufReader},
    net::{
        UnixStream,
        unix::{OwnedReadHalf, OwnedWriteHalf},
    },
    sync::mpsc,
};

/// Start of the name of a session's record.
const RECORD_PREFIX: &str = "session.";

/// A file that says that a session's command was killed, possibly for lack of memory.
const KILLED_RECORD: &str = "killed-session";
const KILLED: Exit = Exit::Code(137);

/// The engine always watches a terminal for keys that detach, and holds back a partial match. Its
/// default would delay every Ctrl-P, so use a sequence that nobody types.
const DETACH_KEYS: &str = "ctrl-^,ctrl-_,ctrl-],ctrl-@,ctrl-_,ctrl-],ctrl-@,ctrl-_";

/// The first API version that sets the size of an exec's terminal before the command starts.
const CONSOLE_SIZE_VERSION: usize = 42;

/// Exit codes of a command that cannot be run, as in a shell.
const CANNOT_EXECUTE: i32 = 126;
const NOT_FOUND: i32 = 127;

impl DockerBackend {
    /// Creates an exec, and a background task that starts it and serves the session.
    pub async fn start_session(
        &self,
        container: &ContainerHandle,
        request: &SessionRequest,
        queues: InputQueues,
        output: mpsc::Sender<SessionOutput>,
    ) -> Result<(), String> {
        let (spec, tty) = (&container.spec, request.tty);
        let mut user = request.command.user.clone().filter(|it| !it.is_empty());
        // The users of a `MESOS` container are those of the host.
        if let Some(name) = user.as_deref().filter(|_| is_unified(spec))
            && let Ok(Some(found)) = users::find_async(name).await
        {
            user = Some(format!("{}:{}", found.uid, found.gid));
        }
        let version = self.client.minor_version().await;
        let sets_size = version.map_err(|it| it.to_string())? >= CONSOLE_SIZE_VERSION;
        let size = tty.filter(|_| sets_size);
        let config = ExecConfig {
            attach_stdin: Some(true),
            tty: Some(tty.is_some()),
            console_size: size.map(|it| vec![it.rows.into(), it.columns.into()]),
            detach_keys: Some(DETACH_KEYS.into()),
            user,
            ..ExecConfig::default()
        };
        let exec = Exec::create(&self.client, spec, &request.command, config).await?;
        let record = (container.container_dir).file(&format!("{RECORD_PREFIX}{}", exec.marker));
        // A full disk must not lock out the operator who wants to clean it.
        let _ = fs::write(&record, &exec.id);
        let killed_record = container.container_dir.file(KILLED_RECORD);
        let stdin = Mutex::default();
        let command = SessionCommand { exec, stdin };
        tokio::spawn(async move {
            let late_size = tty.filter(|_| !sets_size);
            let exit = command.run(tty.is_some(), late_size, queues, &output).await;
            if exit == Some(KILLED) {
                let _ = fs::write(killed_record, "");
            }
            match (exit, output.reserve().await) {
                (Some(exit), Ok(permit)) => {
                    let _ = fs::remove_file(record);
                    permit.send(SessionOutput::Exited(exit));
                }
                _ => kill_session(command.exec, record).await,
            }
        });
        Ok(())
    }

    /// Returns whether the OOM kill that the engine reports for a container may be that of a session.
    /// The engine sets its flag for any process, and keeps it.
    pub fn is_session_oom(dir: &ContainerDir, exit: Exit, killed: bool) -> bool {
        (exit != KILLED || killed) && dir.file(KILLED_RECORD).exists()
    }

    /// Kills, in the background, the sessions that a previous run of the agent left in a container.
    pub(super) fn kill_abandoned_sessions(&self, dir: &ContainerDir) {
        for entry in fs::read_dir(dir.path()).into_iter().flatten().flatten() {
            if let Some(marker) = entry
                .file_name()
                .to_string_lossy()
                .strip_prefix(RECORD_PREFIX)
                && let Ok(id) = fs::read_to_string(entry.path())
            {
                let (client, marker) = (self.client.clone(), marker.to_owned());
                tokio::spawn(kill_session(Exec { client, id, marker }, entry.path()));
            }
        }
    }

    /// Returns the input side of a container's own command.
    pub fn container_input(&self, spec: &ContainerSpec) -> ContainerInput {
        ContainerInput {
            client: self.client.clone(),
            name: spec.docker_name(),
        }
    }
}

/// Kills a session's processes. If that fails, the record stays for the agent's next run.
async fn kill_session(exec: Exec, record: PathBuf) {
    match exec.kill().await {
        Ok(()) => drop(fs::remove_file(record)),
        Err(error) => tracing::warn!(exec = exec.id, error, "failed to kill an exec session"),
    }
}

/// The command of a session.
struct SessionCommand {
    exec: Exec,
    /// Taken by the first input. Dropping it ends standard input.
    stdin: Mutex<Option<OwnedWriteHalf>>,
}

impl SessionCommand {
    /// Starts the command and copies its streams. Returns `None` if it may still be running.
    async fn run(
        &self,
        has_terminal: bool,
        late_size: Option<WindowSize>,
        queues: InputQueues,
        output: &mpsc::Sender<SessionOutput>,
    ) -> Option<Exit> {
        let path = format!("exec/{}/start", self.exec.id);
        let body = format!(r#"{{"Detach":false,"Tty":{has_terminal}}}"#);
        let (reader, writer) = match self.exec.client.hijack("start exec", &path, &body).await {
            Ok(stream) => stream.into_split(),
            Err(error) => {
                let message = SessionOutput::Stderr(format!("{error}\n").into());
                let _ = output.send(message).await;
                return (!error.is_outcome_unknown()).then_some(Exit::Code(CANNOT_EXECUTE));
            }
        };
        *self.stdin.lock() = Some(writer);
        let forward = async {
            self.exec.prefer_for_oom_kills().await;
            if let Some(size) = late_size {
                self.resize(size).await;
            }
            queues.forward(self, has_terminal).await;
        };
        let mut last_output = Bytes::new();
        tokio::select! {
            // Any error is the end of the stream; the engine knows whether the command has exited.
            _ = copy_output(reader, has_terminal, output, &mut last_output) => {}
            () = output.closed() => return None,
            () = forward => return None,
        }
        let state = self.exec.inspect().await.ok()?;
        let code = state.exit_code.filter(|_| state.running != Some(true))? as i32;
        // Older engines report 126 for every command that did not start.
        let reason = String::from_utf8_lossy(&last_output);
        let is_missing = state.pid.unwrap_or(0) == 0
            && (reason.contains("executable file not found") || reason.contains("no such file"));
        Some(Exit::Code(if is_missing { NOT_FOUND } else { code }))
    }
}

impl CommandInput for SessionCommand {
    type Stdin = OwnedWriteHalf;

    async fn open_stdin(&self) -> io::Result<OwnedWriteHalf> {
        let stdin = self.stdin.lock().take();
        stdin.ok_or_else(|| io::ErrorKind::BrokenPipe.into())
    }

    async fn resize(&self, size: WindowSize) {
        let (h, w) = (size.rows.into(), size.columns.into());
        let resize = self.exec.client.call("resize exec", async |docker| {
            docker
                .resize_exec(&self.exec.id, ResizeExecOptions { h, w })
                .await
        });
        // Fails once the command has exited.
        let _ = resize.await;
    }

    async fn signal(&self, signal: i32) {
        let sent = async { self.exec.signal(parse_signal(signal)?).await };
        if let Err(error) = sent.await {
            tracing::warn!(
                exec = self.exec.id,
                error,
                "failed to signal an exec session"
            );
        }
    }
}

/// Copies the engine's stream until it fails or ends. A frame consists of the stream number, three
/// zero bytes, a four-byte length and the payload. Terminal output is not framed.
async fn copy_output(
    reader: OwnedReadHalf,
    has_terminal: bool,
    output: &mpsc::Sender<SessionOutput>,
    last_output: &mut Bytes,
) -> io::Result<()> {
    let (mut reader, mut buffer) = (BufReader::new(reader), vec![0; CHUNK_BYTES]);
    loop {
        let (stream, mut remaining) = if has_terminal {
            (1, usize::MAX)
        } else {
            (
                reader.read_u32_le().await?,
                reader.read_u32().await? as usize,
            )
        };
        while remaining > 0 {
            let length = reader
                .read(&mut buffer[..remaining.min(CHUNK_BYTES)])
                .await?;
            if length == 0 {
                return Ok(());
            }
            remaining -= length;
            *last_output = Bytes::copy_from_slice(&buffer[..length]);
            let message = match stream {
                1 => SessionOutput::Stdout(last_output.clone()),
                _ => SessionOutput::Stderr(last_output.clone()),
            };
            output.send(message).await.map_err(io::Error::other)?;
        }
    }
}

/// The input side of a container's own command.
pub(crate) struct ContainerInput {
    client: EngineClient,
    name: String,
}

impl ContainerInput {
    /// Returns whether the container has a standard input. Older releases did not ask for one.
    pub async fn is_available(&self) -> Result<bool, String> {
        let inspect = self.client.inspect(&self.name).await;
        let config = inspect.map_err(|it| it.to_string())?.config;
        Ok(config.is_some_and(|it| it.open_stdin == Some(true)))
    }

    /// Signals the container's main process.
    pub async fn try_signal(&self, signal: i32) -> Result<(), String> {
        let signal = signal.to_string();
        let sent = self.client.call("kill", async |docker| {
            docker
                .kill_container(&self.name, Some(KillContainerOptions { signal }))
                .await
        });
        sent.await.map_err(|it| it.to_string())
    }
}

impl CommandInput for ContainerInput {
    type Stdin = UnixStream;

    async fn open_stdin(&self) -> io::Result<UnixStream> {
        let keys: String = url::form_urlencoded::byte_serialize(DETACH_KEYS.as_bytes()).collect();
        let path = format!(
            "containers/{}/attach?stream=1&stdin=1&detachKeys={keys}",
            self.name
        );
        let warn = |error: &EngineError| {
            tracing::warn!(container = self.name, %error, "failed to attach to standard input");
        };
        let stream = self.client.hijack("attach", &path, "").await;
        stream.inspect_err(warn).map_err(io::Error::other)
    }

    async fn resize(&self, size: WindowSize) {
        let (h, w) = (size.rows.into(), size.columns.into());
        let resize = self.client.call("resize", async |docker| {
            docker
                .resize_container_tty(&self.name, ResizeContainerTTYOptions { h, w })
                .await
        });
        // Both calls fail once the container has exited.
        let _ = resize.await;
    }

    async fn signal(&self, signal: i32) {
        let _ = self.try_signal(signal).await;
    }
}
