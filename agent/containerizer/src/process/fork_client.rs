//! Client of the shim fork server.
//!
//! Executing a program costs more than everything else that a shim does for a short task, so one
//! long-lived process (`tepui-shim ready`) forks all shims. The shim's `fork_server.rs` documents the
//! protocol.

use super::packets::{receive_reply, send_message, send_packet, seqpacket_pair};
use crate::{runtime::MAX_ID_LEN, runtime_dirs::RuntimeDirs};
use parking_lot::{Mutex, MutexGuard};
use rustix::process::{Pid, Signal, kill_process};
use std::{
    io,
    os::{
        fd::{AsFd, BorrowedFd, OwnedFd},
        unix::ffi::OsStrExt,
    },
    path::{Path, PathBuf},
    process::Stdio,
    sync::Arc,
    time::Duration,
};
use tokio::{
    io::Interest,
    net::UnixStream,
    process::{Child, Command},
    time::timeout,
};

/// Appended to the path in a request to make the shim the init of a PID namespace.
const INIT_SUFFIX: &[u8] = b"\0init";

/// A fork takes microseconds, so a fork server that needs this long is hung.
const FORK_TIMEOUT: Duration = Duration::from_secs(10);

/// Number of fork servers tried in turn before a launch fails.
const MAX_ATTEMPTS: usize = 3;

/// Starts the shims of an agent's containers through the fork server.
pub(super) struct ForkClient {
    program: PathBuf,
    /// Longest path of a directory that holds container directories.
    longest_runtime_dir: PathBuf,
    /// Started on first use.
    server: Mutex<Option<Arc<ForkServer>>>,
}

/// A request to fork a shim.
#[derive(Clone, Copy)]
pub(super) struct ForkRequest<'a> {
    /// Path of the container directory.
    pub path: &'a Path,
    /// Open descriptor of the container directory.
    pub dir_fd: BorrowedFd<'a>,
    /// Whether the shim becomes the init of a new PID namespace.
    pub is_init: bool,
}

/// Handle to the fork server process, which exits when this is dropped.
struct ForkServer {
    socket: UnixStream,
    /// Tokio reaps the process after it exits.
    child: Child,
}

/// A forked shim that is waiting for its spec.
pub(super) struct ForkedShim {
    socket: UnixStream,
    /// Becomes readable when the shim exits.
    pub pidfd: OwnedFd,
}

impl ForkClient {
    pub fn new(program: &Path, runtime_dirs: &RuntimeDirs) -> ForkClient {
        let longest = runtime_dirs.roots().max_by_key(|it| it.as_os_str().len());
        ForkClient {
            program: program.to_owned(),
            longest_runtime_dir: longest.unwrap_or(runtime_dirs.disk()).to_owned(),
            server: Mutex::default(),
        }
    }

    /// Forks a shim. Cancel-safe: a shim that receives no spec exits.
    ///
    /// # Errors
    /// No shim can be started.
    pub async fn fork(&self, request: ForkRequest<'_>) -> io::Result<ForkedShim> {
        let mut last_error = String::new();
        for _ in 0..MAX_ATTEMPTS {
            let server = self.get_or_start_server()?;
            last_error = match timeout(FORK_TIMEOUT, server.fork(request)).await {
                Ok(Ok(reply)) => return reply.into_shim(),
                Ok(Err(error)) => error.to_string(),
                Err(_) => format!("no reply within {} s", FORK_TIMEOUT.as_secs()),
            };
            // The fork server is hung, or was killed and lost its pending requests.
            self.discard_server(&server);
            server.kill();
        }
        Err(io::Error::other(format!(
            "the shim fork server repeatedly exited or timed out; last error: {last_error}"
        )))
    }

    fn lock(&self) -> MutexGuard<'_, Option<Arc<ForkServer>>> {
        self.server.lock()
    }

    fn get_or_start_server(&self) -> io::Result<Arc<ForkServer>> {
        let mut server = self.lock();
        if let Some(server) = &*server {
            return Ok(server.clone());
        }
        let new_server = Arc::new(ForkServer::start(&self.program, &self.longest_runtime_dir)?);
        *server = Some(new_server.clone());
        Ok(new_server)
    }

    fn discard_server(&self, dead: &Arc<ForkServer>) {
        let mut server = self.lock();
        if server.as_ref().is_some_and(|it| Arc::ptr_eq(it, dead)) {
            *server = None;
        }
    }
}

impl ForkServer {
    fn start(program: &Path, runtime_dir: &Path) -> io::Result<ForkServer> {
        let (socket, peer) = seqpacket_pair()?;
        // Reserves space: forked shims overwrite this argument with their container directory.
        let mut placeholder = runtime_dir.as_os_str().to_owned();
        placeholder.push(" ".repeat(MAX_ID_LEN + 1));
        let child = Command::new(program)
            .arg("ready")
            .arg(placeholder)
            .stdin(peer)
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .env_clear()
            .current_dir("/")
            .spawn()?;
        Ok(ForkServer { socket, child })
    }

    /// Sends a fork request and waits for the new shim's first message.
    async fn fork(&self, request: ForkRequest<'_>) -> io::Result<ForkReply> {
        let (socket, peer) = seqpacket_pair()?;
        let mut message = request.path.as_os_str().as_bytes().to_vec();
        if request.is_init {
            message.extend_from_slice(INIT_SUFFIX);
        }
        let (server_socket, descriptors) = (&self.socket, [request.dir_fd, peer.as_fd()]);
        server_socket
            .async_io(Interest::WRITABLE, || {
                send_packet(server_socket, &message, &descriptors)
            })
            .await?;
        // Close the agent's copy of the shim's end; otherwise the shim's death would not cause EOF.
        drop(peer);
        let (message, pidfd) = receive_reply(&socket).await?;
        if message.is_empty() {
            Err(io::ErrorKind::UnexpectedEof.into())
        } else {
            Ok(ForkReply {
                socket,
                message,
                pidfd,
            })
        }
    }

    fn kill(&self) {
        // The child is not reaped before `self` is dropped, so its PID cannot have been reused.
        let pid = self.child.id().and_then(|it| Pid::from_raw(it as i32));
        if let Some(pid) = pid {
            let _ = kill_process(pid, Signal::KILL);
        }
    }
}

/// The first message of a forked shim, or the fork server's error.
struct ForkReply {
    socket: UnixStream,
    message: String,
    pidfd: Option<OwnedFd>,
}

impl ForkReply {
    fn into_shim(self) -> io::Result<ForkedShim> {
        let ForkReply {
            socket,
            message,
            pidfd,
        } = self;
        match (message.strip_prefix("failed "), pidfd) {
            (Some(reason), _) => Err(io::Error::other(reason.trim_end().to_owned())),
            (None, Some(pidfd)) => Ok(ForkedShim { socket, pidfd }),
            // The kernel drops passed descriptors if the receiver is at its open-file limit.
            (None, None) => Err(rustix::io::Errno::MFILE.into()),
        }
    }
}

impl ForkedShim {
    /// Sends the spec and returns the shim's reply, which is empty if the shim died.
    ///
    /// # Errors
    /// The shim died before it received the whole spec.
    pub async fn run(&self, spec: &[u8]) -> io::Result<String> {
        send_message(&self.socket, spec).await?;
        Ok(receive_reply(&self.socket).await?.0)
    }
}
