//! Exec sessions in process tasks, through `tepui-shim session`. The shim hands over the command's
//! streams, and kills everything that the command started if its socket closes early.

use super::{
    ProcessLauncher, SpecWriter, TaskInput, command,
    packets::{receive_reply, send_message, seqpacket_pair},
    resolve_user,
    shim::decode_wait_status,
    task_input::{REPLY_TIMEOUT, resize_request},
};
use crate::{
    blocking_io::run_blocking_with_timeout,
    cgroups::Cgroup,
    containerizer::ContainerHandle,
    environment::{self, Environment},
    event::Exit,
    images::accounts::Accounts,
    isolation::Restrictions,
    session::{CHUNK_BYTES, CommandInput, InputQueues, SessionOutput, SessionRequest, WindowSize},
    users::{self, User},
};
use bytes::Bytes;
use futures_util::FutureExt;
use parking_lot::Mutex;
use std::{
    fs::File,
    io::{self, Read},
    os::fd::OwnedFd,
    pin::pin,
    process::Stdio,
    sync::Arc,
    time::Duration,
};
use tokio::{
    io::AsyncReadExt,
    net::{UnixStream, unix::pipe},
    process::{Child, Command},
    sync::mpsc,
};

/// How long output is awaited from background processes after the command has exited; the same as
/// for `docker exec`.
const OUTPUT_GRACE: Duration = Duration::from_secs(2);

/// Reads after that grace period: enough to empty a pipe or a terminal for a slow client.
const MAX_FINAL_READS: usize = 64;

/// While it lives, OOM kills do not end the container.
struct OpenSession(Arc<ContainerHandle>, Cgroup);

impl OpenSession {
    fn new(container: Arc<ContainerHandle>, group: Cgroup) -> OpenSession {
        container.oom.open_session(&group);
        OpenSession(container, group)
    }
}

impl Drop for OpenSession {
    fn drop(&mut self) {
        self.0.oom.close_session(&self.1);
    }
}

impl ProcessLauncher {
    /// Starts a command in a task, and a background task that serves the session.
    pub async fn start_session(
        &self,
        container: Arc<ContainerHandle>,
        request: &SessionRequest,
        queues: InputQueues,
        output: mpsc::Sender<SessionOutput>,
    ) -> Result<(), String> {
        let shim_spec = self.build_session_spec(&container, request).await?;
        let group = self.find_cgroup(&container.spec.container_id);
        let open_session = group.map(|it| OpenSession::new(container.clone(), it));
        let started = tokio::time::timeout(REPLY_TIMEOUT, self.start_shim(&shim_spec)).await;
        let started = started.map_err(|_| "timed out waiting for the shim")?;
        let (mut shim, command, streams) = started.map_err(|it| it.to_string())?;
        let has_terminal = request.tty.is_some();
        tokio::spawn(async move {
            let _open_session = open_session;
            let end_with_container = async {
                container.wait_for_end().await;
                // The shim kills the command, and still reports its status.
                let _ = rustix::net::shutdown(&command.socket, rustix::net::Shutdown::Write);
            };
            let serve =
                async { tokio::join!(queues.forward(&command, has_terminal), end_with_container) };
            let exit = tokio::select! {
                exit = command.copy_until_exit(streams, &output) => exit,
                () = output.closed() => return,
                _ = serve => return,
            };
            if let Ok(permit) = output.reserve().await {
                command.send("release").await;
                permit.send(SessionOutput::Exited(exit));
                // Closing the socket first would kill the background processes.
                let _ = tokio::time::timeout(REPLY_TIMEOUT, shim.wait()).await;
            }
        });
        Ok(())
    }

    async fn build_session_spec(
        &self,
        container: &ContainerHandle,
        request: &SessionRequest,
    ) -> Result<Vec<u8>, String> {
        let (spec, task) = (&container.spec, TaskInput::new(&container.container_dir));
        let process = task.state()?.task;
        let task_user = resolve_user(spec, self.config.switch_user).await;
        let task_user = task_user.map_err(|it| it.message)?;
        let restrictions = Restrictions::read(&container.container_dir)?;
        let image = restrictions.image.as_ref();
        // The user whose rights the task is confined to.
        let task_user = match (task_user, image) {
            _ if spec.has_docker_user() => None,
            (Some(user), Some(image)) if user.is_unknown() => Some(image.user.clone()),
            (user, _) => user,
        };
        let user = match request.command.user.as_deref() {
            Some(name) if !name.is_empty() && self.config.switch_user && users::is_root() => {
                Some(find_user(name, &restrictions).await?)
            }
            _ => image.map(|it| &it.user).or(task_user.as_ref()).cloned(),
        };
        let mut out = SpecWriter::new();
        command::put_command(&mut out, &request.command).map_err(|it| it.message)?;
        let mut variables = command::base_environment(spec, image, &[]);
        // Variables such as `PATH` and `LD_PRELOAD` would let the task run its code as that user.
        let uid = |it: &Option<User>| it.as_ref().map_or(0, |it| it.uid);
        if uid(&task_user) != 0 && uid(&task_user) != uid(&user) {
            out.put("other_user", "1");
        } else {
            read_environment(&task, process.pid, &mut variables).await?;
        }
        variables
            .extend(environment::command_variables(&request.command).map_err(|it| it.message)?);
        if let Some(user) = &user {
            variables.set_if_absent("HOME".into(), user.home.clone());
        }
        if let Some(size) = request.tty {
            variables.set_if_absent("TERM".into(), "xterm".into());
            out.put("tty", format!("{}:{}", size.rows, size.columns));
        }
        for line in variables.into_lines() {
            out.put("env", line);
        }
        command::put_working_dir(&mut out, spec, image);
        out.put("open_stdin", "1");
        restrictions.put(&mut out, uid(&task_user) == uid(&user));
        command::put_rlimits(&mut out, spec).map_err(|it| it.message)?;
        let group = self.find_cgroup(&spec.container_id);
        self.put_user_and_cgroups(&mut out, &spec.container_id, user.as_ref(), group.as_ref());
        if image.is_some() || self.mount_namespace || self.pid_namespace {
            out.put("started", process.start_time.to_string());
            out.put("join", process.pid.to_string());
        }
        out.finish()
    }

    /// Returns the shim, the command's input, and its stdout and stderr.
    async fn start_shim(
        &self,
        shim_spec: &[u8],
    ) -> io::Result<(Child, SessionCommand, [Option<pipe::Receiver>; 2])> {
        let (socket, peer) = seqpacket_pair()?;
        let shim = Command::new(&self.config.shim)
            .arg("session")
            .stdin(peer)
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .env_clear()
            .current_dir("/")
            .spawn()?;
        send_message(&socket, shim_spec).await?;
        let stdin = Mutex::new(receive_stream(&socket).await?);
        // A terminal is no pipe, but is read like one.
        let open = |it: Option<OwnedFd>| it.map(pipe::Receiver::from_owned_fd_unchecked);
        let stdout = open(receive_stream(&socket).await?);
        // The kernel drops passed descriptors if the receiver is at its open-file limit.
        let stdout = stdout.ok_or(rustix::io::Errno::MFILE)??;
        let stderr = open(receive_stream(&socket).await?).transpose()?;
        Ok((
            shim,
            SessionCommand { socket, stdin },
            [Some(stdout), stderr],
        ))
    }
}

/// Looks up the user that a session asks for. The task's own user may be unknown to its image.
async fn find_user(name: &str, restrictions: &Restrictions) -> Result<User, String> {
    match &restrictions.image {
        Some(image) if image.user.name == name => Ok(image.user.clone()),
        Some(image) => {
            let layers = image.layers.clone();
            let accounts = run_blocking_with_timeout(move || Accounts::read(&layers)).await?;
            let user = accounts.resolve(name);
            let user =
                user.ok_or_else(|| format!("user '{name}' does not exist in the task's image"))?;
            match restrictions.id_map {
                Some(map) => map.to_host(user),
                None => Ok(user),
            }
        }
        None => {
            let user = users::find_async(name).await;
            let user = user.map_err(|it| format!("failed to look up user '{name}': {it}"))?;
            user.ok_or_else(|| format!("user '{name}' does not exist on this agent"))
        }
    }
}

/// Adds the variables that the task was launched with. They may be secret, so only its shim keeps
/// them. Under a shim of an older release they are read from the task, which may have changed them.
async fn read_environment(
    task: &TaskInput,
    pid: i32,
    variables: &mut Environment,
) -> Result<(), String> {
    let describe = |error: io::Error| format!("cannot read the task's environment: {error}");
    let file = if task.is_available() {
        Some(task.request_file("environment").await.map_err(describe)?)
    } else {
        None
    };
    let read = move || {
        let mut bytes = Vec::new();
        match file {
            Some(file) => File::from(file).read_to_end(&mut bytes).map(|_| bytes),
            None => std::fs::read(format!("/proc/{pid}/environ")),
        }
    };
    let bytes = run_blocking_with_timeout(read).await?.map_err(describe)?;
    for line in String::from_utf8_lossy(&bytes).split('\0') {
        if let Some((name, value)) = line.split_once('=') {
            variables.set(name.to_owned(), value.to_owned());
        }
    }
    Ok(())
}

async fn receive_stream(socket: &UnixStream) -> io::Result<Option<OwnedFd>> {
    let (reply, stream) = receive_reply(socket).await?;
    match reply.strip_prefix("failed ") {
        None if reply == "file" => Ok(stream),
        reason => Err(io::Error::other(
            reason.unwrap_or("the shim exited without replying"),
        )),
    }
}

/// The command of a session, as reached through its shim.
struct SessionCommand {
    socket: UnixStream,
    /// Taken by the first input.
    stdin: Mutex<Option<OwnedFd>>,
}

impl SessionCommand {
    async fn send(&self, request: &str) {
        // Fails only once the shim has exited, which ends the session.
        let _ = send_message(&self.socket, request.as_bytes()).await;
    }

    async fn copy_until_exit(
        &self,
        [stdout, stderr]: [Option<pipe::Receiver>; 2],
        output: &mpsc::Sender<SessionOutput>,
    ) -> Exit {
        let exit = async {
            let reply = receive_reply(&self.socket).await.unwrap_or_default().0;
            let status = reply.strip_prefix("status ").and_then(|it| it.parse().ok());
            // Without a status, the end of the task has killed the shim, and the command with it.
            status.map_or(Exit::Signal(libc::SIGKILL), |it| decode_wait_status(it).0)
        };
        let exit = exit.shared();
        let cutoff = || exit.clone().then(|_| tokio::time::sleep(OUTPUT_GRACE));
        tokio::join!(
            copy_stream(stdout, SessionOutput::Stdout, output, cutoff()),
            copy_stream(stderr, SessionOutput::Stderr, output, cutoff()),
        );
        exit.await
    }
}

impl CommandInput for SessionCommand {
    type Stdin = pipe::Sender;

    async fn open_stdin(&self) -> io::Result<pipe::Sender> {
        let stdin = self.stdin.lock().take();
        pipe::Sender::from_owned_fd_unchecked(stdin.ok_or(io::ErrorKind::BrokenPipe)?)
    }

    async fn resize(&self, size: WindowSize) {
        self.send(&resize_request(size)).await;
    }

    async fn signal(&self, signal: i32) {
        self.send(&format!("signal {signal}")).await;
    }
}

/// Copies a stream until it ends. After `cutoff`, copies only what is already buffered.
async fn copy_stream(
    stream: Option<pipe::Receiver>,
    wrap: fn(Bytes) -> SessionOutput,
    output: &mpsc::Sender<SessionOutput>,
    cutoff: impl Future<Output = ()>,
) {
    let Some(mut stream) = stream else { return };
    let (mut cutoff, mut final_reads) = (pin!(cutoff), 0);
    let mut buffer = vec![0; CHUNK_BYTES];
    while final_reads < MAX_FINAL_READS {
        let read = match final_reads {
            0 => tokio::select! {
                read = stream.read(&mut buffer) => Some(read),
                () = &mut cutoff => None,
            },
            _ => None,
        };
        let read = read.unwrap_or_else(|| {
            final_reads += 1;
            Ok(rustix::io::read(&stream, &mut buffer[..])?)
        });
        // A terminal reports its end as an error.
        let Ok(length @ 1..) = read else { return };
        let data = Bytes::copy_from_slice(&buffer[..length]);
        if output.send(wrap(data)).await.is_err() {
            return;
        }
    }
}
