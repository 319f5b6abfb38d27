//! Has shims started. To start a program costs more than all that a shim does for a short task, so one
//! of them waits ready and forks the others; its own `ready.rs` describes what it is told.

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

/// Bytes of a spec that are sent in one go: less than any socket takes.
const MAX_PACKET_BYTES: usize = 16 << 10;

/// Bytes of an answer that are looked at: more than a shim has to say.
const MAX_REPLY_BYTES: usize = 4 << 10;

/// Behind the path in an order for an init.
const INIT_SUFFIX: &[u8] = b"\0init";

/// The shim that waits forks another one within microseconds; one that takes so long hangs.
const FORK_TIMEOUT: Duration = Duration::from_secs(10);

/// Shims that wait, one after the other, before a launch fails.
const MAX_ATTEMPTS: usize = 3;

/// Starts shims for the containers of an agent.
pub(super) struct ForkClient {
    program: PathBuf,
    /// The longest path that leads to a container's folder.
    longest_runtime_dir: PathBuf,
    /// Started for the first task.
    server: Mutex<Option<Arc<ForkServer>>>,
}

/// A shim that is wanted.
#[derive(Clone, Copy)]
pub(super) struct ForkRequest<'a> {
    /// Where the container's folder is.
    pub path: &'a Path,
    /// The same folder, open.
    pub dir_fd: BorrowedFd<'a>,
    /// It is to be the init of a new pid namespace.
    pub is_init: bool,
}

/// The shim that waits. It ends when this is dropped.
struct ForkServer {
    socket: UnixStream,
    /// The runtime reaps it behind its end.
    child: Child,
}

/// A shim that waits to be told what to run.
pub(super) struct ForkedShim {
    socket: UnixStream,
    /// Becomes readable when the shim has ended.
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

    /// Has a shim forked. May be dropped at any time: a shim that is not told what to run ends.
    ///
    /// # Errors
    /// No shim can be started.
    pub async fn fork(&self, request: ForkRequest<'_>) -> io::Result<ForkedShim> {
        for _ in 0..MAX_ATTEMPTS {
            let server = self.get_or_start_server()?;
            if let Ok(Ok(reply)) = timeout(FORK_TIMEOUT, server.fork(request)).await {
                return reply.into_shim();
            }
            // Somebody has killed it, with all orders that waited there, or it hangs.
            self.discard_server(&server);
            server.kill();
        }
        Err(io::Error::other(
            "the shim fork server repeatedly exited or timed out",
        ))
    }

    fn lock(&self) -> MutexGuard<'_, Option<Arc<ForkServer>>> {
        // Nothing can panic half-way through a change.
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
        // Forked shims show their folder where this argument is.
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

    /// Orders a shim, and waits for its first word.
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
        // With this end open we would not hear of its death.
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
        // Not reaped before this is dropped: the number is its own.
        let pid = self.child.id().and_then(|it| Pid::from_raw(it as i32));
        if let Some(pid) = pid {
            let _ = kill_process(pid, Signal::KILL);
        }
    }
}

/// The first word of a shim, or that there is none.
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
            // The kernel leaves descriptors out for which there is no room.
            (None, None) => Err(rustix::io::Errno::MFILE.into()),
        }
    }
}

impl ForkedShim {
    /// Tells the shim what to run, and gives its answer; an empty one when it has died.
    ///
    /// # Errors
    /// It has died before it knew everything.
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

/// A socket of packets: our end, and the other's.
fn seqpacket_pair() -> io::Result<(UnixStream, OwnedFd)> {
    let (kind, flags) = (SocketType::SEQPACKET, SocketFlags::CLOEXEC);
    let (local, peer) = socketpair(AddressFamily::UNIX, kind, flags, None)?;
    let local = unix::net::UnixStream::from(local);
    local.set_nonblocking(true)?;
    Ok((UnixStream::from_std(local)?, peer))
}

/// Sends a packet with at most two descriptors beside it.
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

/// Receives a packet: its length, 0 for the end, and a descriptor that came with it.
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
