//! Reaches a running process task through its shim's socket: its standard input, terminal and
//! environment.

use super::{
    packets::{receive_reply, send_packet, seqpacket_pair},
    protocol::ShimState,
    signal_process,
};
use crate::{
    runtime::ContainerDir,
    session::{CommandInput, WindowSize, parse_signal},
};
use std::{
    fs::File,
    io,
    os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd},
    time::Duration,
};
use tokio::{
    io::Interest,
    net::{UnixDatagram, unix::pipe},
};

/// How long a shim may take to reply. Only a hung disk delays it.
pub(super) const REPLY_TIMEOUT: Duration = Duration::from_secs(10);

/// The input side of a process task.
pub(crate) struct TaskInput {
    dir: ContainerDir,
}

impl TaskInput {
    pub fn new(dir: &ContainerDir) -> TaskInput {
        TaskInput { dir: dir.clone() }
    }

    /// Returns whether the shim takes requests. Those of older releases do not.
    pub fn is_available(&self) -> bool {
        self.dir.file("socket").exists()
    }

    /// Signals the task's main process.
    pub fn try_signal(&self, signal: i32) -> Result<(), String> {
        signal_process(self.state()?.task, parse_signal(signal)?);
        Ok(())
    }

    /// Reads the shim's `state` file.
    pub(super) fn state(&self) -> Result<ShimState, String> {
        let state = ShimState::read(&self.dir.file("state")).map_err(|it| it.to_string())?;
        state.ok_or_else(|| "the task has not started yet".into())
    }

    /// Sends a request that the shim answers with a descriptor.
    pub(super) async fn request_file(&self, request: &str) -> io::Result<OwnedFd> {
        let exchange = async {
            let (socket, peer) = seqpacket_pair()?;
            self.send(request, &[peer.as_fd()]).await?;
            drop(peer);
            let (_, file) = receive_reply(&socket).await?;
            file.ok_or_else(|| io::ErrorKind::BrokenPipe.into())
        };
        tokio::time::timeout(REPLY_TIMEOUT, exchange).await?
    }

    async fn send(&self, request: &str, descriptors: &[BorrowedFd<'_>]) -> io::Result<()> {
        // The directory's own path may be too long for a socket address.
        let dir = File::open(self.dir.path())?;
        let socket = UnixDatagram::unbound()?;
        socket.connect(format!("/proc/self/fd/{}/socket", dir.as_raw_fd()))?;
        let send = || send_packet(&socket, request.as_bytes(), descriptors);
        socket.async_io(Interest::WRITABLE, send).await
    }
}

impl CommandInput for TaskInput {
    type Stdin = pipe::Sender;

    async fn open_stdin(&self) -> io::Result<pipe::Sender> {
        // A terminal is no pipe, but is written to like one.
        pipe::Sender::from_owned_fd_unchecked(self.request_file("stdin").await?)
    }

    async fn close_stdin(&self) {
        // Requests fail only once the task has ended.
        let _ = self.send("close", &[]).await;
    }

    async fn resize(&self, size: WindowSize) {
        let _ = self.send(&resize_request(size), &[]).await;
    }

    async fn signal(&self, signal: i32) {
        let _ = self.try_signal(signal);
    }
}

pub(super) fn resize_request(size: WindowSize) -> String {
    format!("resize {} {}", size.rows, size.columns)
}
