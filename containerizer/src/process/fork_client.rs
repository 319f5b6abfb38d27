//! Client of the shim fork server.
//!
//! Executing a program costs more than everything else that a shim does for a short task, so one
//! long-lived process (`tepui-shim ready`) forks all shims. The shim's `ready.rs` documents the
//! protocol.

use crate::{runtime::MAX_ID_LEN, runtime_dirs::RuntimeDirs};
use rustix::net::{
    AddressFamily, RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, SocketFlags, SocketType, recvmsg, sendmsg, socketpair,
};
use rustix::process::{Pid, Signal, kill_process};
use std::{
    io::{self, IoSlice, IoSliceMut},
    mem::MaybeUninit,
    os::{
        fd::{AsFd, BorrowedFd, OwnedFd},
        unix::{self, ffi::OsStrExt},
    },
    path::{Path, PathBuf},
    process::Stdio,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use tokio::{
    io::Interest,
    net::UnixStream,
    process::{Child, Command},
    time::timeout,
};

/// Maximum size of one packet of a spec; small enough for any socket buffer.
const MAX_PACKET_BYTES: usize = 16 << 10;

/// Size of the reply buffer; larger than any reply of a shim.
const MAX_REPLY_BYTES: usize = 4 << 10;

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
        // No update can panic midway, so poisoning is harmless.
        self.server.lock().unwrap_or_else(PoisonError::into_inner)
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
        match message.is_empty() {
            true => Err(io::ErrorKind::UnexpectedEof.into()),
            false => Ok(ForkReply {
                socket,
                message,
                pidfd,
            }),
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
        for packet in spec.chunks(MAX_PACKET_BYTES) {
            let socket = &self.socket;
            socket
                .async_io(Interest::WRITABLE, || send_packet(socket, packet, &[]))
                .await?;
        }
        Ok(receive_reply(&self.socket).await?.0)
    }
}

async fn receive_reply(socket: &UnixStream) -> io::Result<(String, Option<OwnedFd>)> {
    let mut buffer = vec![0; MAX_REPLY_BYTES];
    let received = socket.async_io(Interest::READABLE, || receive_packet(socket, &mut buffer));
    let (length, descriptor) = received.await?;
    Ok((
        String::from_utf8_lossy(&buffer[..length]).into_owned(),
        descriptor,
    ))
}

/// Creates a `SOCK_SEQPACKET` socket pair, and returns the local end and the peer's end.
fn seqpacket_pair() -> io::Result<(UnixStream, OwnedFd)> {
    let (kind, flags) = (SocketType::SEQPACKET, SocketFlags::CLOEXEC);
    let (local, peer) = socketpair(AddressFamily::UNIX, kind, flags, None)?;
    let local = unix::net::UnixStream::from(local);
    local.set_nonblocking(true)?;
    Ok((UnixStream::from_std(local)?, peer))
}

/// Sends a packet with up to two descriptors (`SCM_RIGHTS`).
fn send_packet(
    socket: &UnixStream,
    bytes: &[u8],
    descriptors: &[BorrowedFd<'_>],
) -> io::Result<()> {
    let mut control_buffer = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(2))];
    let mut ancillary = SendAncillaryBuffer::new(&mut control_buffer);
    if !descriptors.is_empty() && !ancillary.push(SendAncillaryMessage::ScmRights(descriptors)) {
        return Err(io::ErrorKind::InvalidInput.into());
    }
    let parts = [IoSlice::new(bytes)];
    sendmsg(socket, &parts, &mut ancillary, SendFlags::NOSIGNAL)?;
    Ok(())
}

/// Receives a packet. Returns its length (0 at EOF) and the descriptor passed with it, if any.
fn receive_packet(socket: &UnixStream, buffer: &mut [u8]) -> io::Result<(usize, Option<OwnedFd>)> {
    let mut control_buffer = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut ancillary = RecvAncillaryBuffer::new(&mut control_buffer);
    let mut parts = [IoSliceMut::new(buffer)];
    let received = recvmsg(socket, &mut parts, &mut ancillary, RecvFlags::CMSG_CLOEXEC)?;
    let descriptors = ancillary.drain().filter_map(|it| match it {
        RecvAncillaryMessage::ScmRights(descriptors) => Some(descriptors),
        _ => None,
    });
    let descriptor = descriptors.flatten().next();
    Ok((received.bytes, descriptor))
}
