//! Packet sockets between the agent and its shims, with descriptor passing.

use rustix::net::{
    AddressFamily, RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, SocketFlags, SocketType, recvmsg, sendmsg, socketpair,
};
use std::{
    io::{self, IoSlice, IoSliceMut},
    mem::MaybeUninit,
    os::{
        fd::{AsFd, BorrowedFd, OwnedFd},
        unix,
    },
};
use tokio::{io::Interest, net::UnixStream};

/// Maximum size of one packet of a spec; small enough for any socket buffer.
const MAX_PACKET_BYTES: usize = 16 << 10;

/// Size of the reply buffer; larger than any reply of a shim.
const MAX_REPLY_BYTES: usize = 4 << 10;

/// Sends a message, in several packets if it is long.
pub(super) async fn send_message(socket: &UnixStream, message: &[u8]) -> io::Result<()> {
    for packet in message.chunks(MAX_PACKET_BYTES) {
        let send = || send_packet(socket, packet, &[]);
        socket.async_io(Interest::WRITABLE, send).await?;
    }
    Ok(())
}

/// Receives a packet, which is empty at EOF, and the descriptor passed with it, if any.
pub(super) async fn receive_reply(socket: &UnixStream) -> io::Result<(String, Option<OwnedFd>)> {
    let mut buffer = vec![0; MAX_REPLY_BYTES];
    let received = socket.async_io(Interest::READABLE, || receive_packet(socket, &mut buffer));
    let (length, descriptor) = received.await?;
    Ok((
        String::from_utf8_lossy(&buffer[..length]).into_owned(),
        descriptor,
    ))
}

/// Creates a `SOCK_SEQPACKET` socket pair, and returns the local end and the peer's end.
pub(super) fn seqpacket_pair() -> io::Result<(UnixStream, OwnedFd)> {
    let (kind, flags) = (SocketType::SEQPACKET, SocketFlags::CLOEXEC);
    let (local, peer) = socketpair(AddressFamily::UNIX, kind, flags, None)?;
    let local = unix::net::UnixStream::from(local);
    local.set_nonblocking(true)?;
    Ok((UnixStream::from_std(local)?, peer))
}

/// Sends a packet with up to two descriptors (`SCM_RIGHTS`).
pub(super) fn send_packet(
    socket: &impl AsFd,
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
