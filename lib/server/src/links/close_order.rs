//! Makes the kernel close a crashed master's agent links after its other connections.
//!
//! Followers start an election, and frameworks resubscribe, when their connection to the leader
//! closes. Linux closes the sockets of a dead process one at a time, highest file descriptor first,
//! which takes about 25 ms for every 1,000 agents. Connections that should not wait for that get a
//! descriptor at the top of the allowed range, where no agent link has one.
//!
//! Only speed depends on this order, so a connection that finds no free descriptor there keeps its
//! place.

use crate::observability::system::open_file_limit;
use rustix::io::fcntl_dupfd_cloexec;
use std::{
    io,
    os::fd::{AsRawFd, OwnedFd, RawFd},
};
use tokio::net::TcpStream;

/// Descriptors stay below this number, because the kernel's table takes 8 bytes for every lower one.
/// It exceeds the number of connections that a listener admits.
const MAX_DESCRIPTORS: usize = 1 << 18;
/// Number of descriptors at the very top, for connections to other masters.
const PEER_DESCRIPTORS: usize = 32;
/// Maximum number of descriptors below those, for clients. They count against the descriptors that
/// a listener leaves unused, so they are also limited to a small share of the open-file limit.
const MAX_CLIENT_DESCRIPTORS: usize = 512;
const CLIENT_SHARE_DIVISOR: usize = 32;

/// Moves a connection to another master to a descriptor that is closed first.
///
/// # Errors
/// The socket cannot be registered with the runtime again.
pub fn close_first(socket: TcpStream) -> io::Result<TcpStream> {
    match duplicate_below(&socket, descriptor_limit(), PEER_DESCRIPTORS) {
        Some(duplicate) => TcpStream::from_std(duplicate.into()),
        None => Ok(socket),
    }
}

/// Returns a second descriptor for a client's connection. While it is held, the connection is closed
/// before agent links.
pub(crate) fn close_before_links(socket: &TcpStream) -> Option<OwnedFd> {
    let end = descriptor_limit().saturating_sub(PEER_DESCRIPTORS);
    let count = (end / CLIENT_SHARE_DIVISOR).min(MAX_CLIENT_DESCRIPTORS);
    duplicate_below(socket, end, count)
}

fn descriptor_limit() -> usize {
    open_file_limit().min(MAX_DESCRIPTORS)
}

/// Duplicates a socket to one of the `count` descriptors below `end`, if one is free.
fn duplicate_below(socket: &TcpStream, end: usize, count: usize) -> Option<OwnedFd> {
    let duplicate = fcntl_dupfd_cloexec(socket, end.checked_sub(count)? as RawFd).ok()?;
    (duplicate.as_raw_fd() < end as RawFd).then_some(duplicate)
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt},
        net::TcpListener,
    };

    async fn socket_pair() -> (TcpStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).await;
        (client.unwrap(), listener.accept().await.unwrap().0)
    }

    #[tokio::test]
    async fn peers_are_above_clients_and_clients_above_links() {
        let (peer, mut link) = socket_pair().await;
        let mut peer = close_first(peer).unwrap();
        let client = close_before_links(&link).unwrap();
        assert!(peer.as_raw_fd() > client.as_raw_fd());
        assert!(client.as_raw_fd() > link.as_raw_fd());
        // The moved socket works, and no descriptor keeps it open after the drop.
        link.write_u8(7).await.unwrap();
        assert_eq!(peer.read_u8().await.unwrap(), 7);
        drop(peer);
        assert_eq!(link.read(&mut [0]).await.unwrap(), 0);
    }

    #[tokio::test]
    async fn full_range_does_not_spill_over() {
        let (socket, _other) = socket_pair().await;
        // Below the ranges that other tests use.
        let end = descriptor_limit() * 7 / 8;
        let held = duplicate_below(&socket, end, 1);
        assert!(held.is_some());
        assert!(duplicate_below(&socket, end, 1).is_none());
    }
}
