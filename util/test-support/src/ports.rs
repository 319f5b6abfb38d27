//! Reserves ports for the life of this process, so that no concurrent test can take one before its
//! server listens, or while the server restarts.
//!
//! A process locks a block of ports by binding an abstract Unix socket. Like the ports, the lock is
//! scoped to the network namespace, and the kernel releases it however the process exits.

use anyhow::{Context as _, Result, ensure};
use parking_lot::Mutex;
use rustix::{
    io::Errno,
    net::{AddressFamily, SocketFlags, SocketType, bind, socket_with, sockopt},
};
use std::{
    io::ErrorKind,
    net::{Ipv4Addr, SocketAddr},
    ops::Range,
    os::{
        linux::net::SocketAddrExt as _,
        unix::net::{self as unix, UnixDatagram},
    },
    sync::LazyLock,
};

/// Above the default service ports, and below the default ranges of tasks and of the kernel, which
/// assigns its ports to outgoing connections.
const PORTS: Range<u16> = 21_000..31_000;
/// Each block costs a file descriptor, and `cargo test` runs hundreds of clusters in one process.
const BLOCK_SIZE: u16 = 25;

/// Returns a port that nothing listens on, and that no other caller gets while this process lives.
///
/// # Errors
/// If all ports are taken.
pub fn free_port() -> Result<u16> {
    Ok(free_ports(1)?.start)
}

/// Like [`free_port`], for consecutive ports.
///
/// # Errors
/// If all ports are taken, or `count` exceeds a block.
pub fn free_ports(count: u16) -> Result<Range<u16>> {
    // Starting at different blocks keeps a test away from the clients that the last one left behind.
    static POOL: LazyLock<Mutex<PortPool>> =
        LazyLock::new(|| Mutex::new(PortPool::new(std::process::id() as usize)));
    POOL.lock().take(count)
}

/// Returns 127.0.0.1 with a [`free_port`].
///
/// # Errors
/// If all ports are taken.
pub fn free_address() -> Result<SocketAddr> {
    Ok((Ipv4Addr::LOCALHOST, free_port()?).into())
}

/// Returns the first address of a loopback /24 network that no other caller gets, for servers with
/// fixed ports.
///
/// # Errors
/// If all ports are taken, since a reserved port numbers the network.
pub fn free_loopback_ip() -> Result<Ipv4Addr> {
    let [high, low] = free_port()?.to_be_bytes();
    Ok(Ipv4Addr::new(127, high, low, 1))
}

struct PortPool {
    /// The first port of each block that has not been tried.
    blocks: Vec<u16>,
    locks: Vec<UnixDatagram>,
    /// The rest of the newest locked block.
    unused: Range<u16>,
}

impl PortPool {
    fn new(offset: usize) -> PortPool {
        let mut blocks: Vec<u16> = PORTS.step_by(BLOCK_SIZE.into()).collect();
        let offset = offset % blocks.len();
        blocks.rotate_left(offset);
        PortPool {
            blocks,
            locks: Vec::new(),
            unused: 0..0,
        }
    }

    fn take(&mut self, count: u16) -> Result<Range<u16>> {
        ensure!(
            count <= BLOCK_SIZE,
            "at most {BLOCK_SIZE} consecutive ports can be reserved"
        );
        'search: loop {
            while self.unused.len() < usize::from(count) {
                self.try_next_block()?;
            }
            let ports = self.unused.start..self.unused.start + count;
            self.unused.start = ports.end;
            for port in ports.clone() {
                if is_in_use(port)? {
                    continue 'search;
                }
            }
            return Ok(ports);
        }
    }

    fn try_next_block(&mut self) -> Result<()> {
        let first = self
            .blocks
            .pop()
            .with_context(|| format!("no free port in {PORTS:?}"))?;
        let name = unix::SocketAddr::from_abstract_name(format!("tepui-test-ports-{first}"))?;
        match UnixDatagram::bind_addr(&name) {
            Ok(lock) => {
                self.locks.push(lock);
                self.unused = first..first + BLOCK_SIZE;
                Ok(())
            }
            Err(error) if error.kind() == ErrorKind::AddrInUse => Ok(()),
            Err(error) => Err(error).context("cannot lock a block of ports"),
        }
    }
}

/// Returns whether a program has the port at any address. The probe does not listen: a child that
/// another thread is spawning holds a copy of it until `exec`, which would then block the server.
fn is_in_use(port: u16) -> Result<bool> {
    let probe = socket_with(
        AddressFamily::INET,
        SocketType::STREAM,
        SocketFlags::CLOEXEC,
        None,
    )?;
    sockopt::set_socket_reuseaddr(&probe, true)?;
    match bind(&probe, &SocketAddr::from((Ipv4Addr::UNSPECIFIED, port))) {
        Ok(()) => Ok(false),
        Err(Errno::ADDRINUSE) => Ok(true),
        Err(error) => Err(error).with_context(|| format!("cannot probe port {port}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{collections::BTreeSet, net::TcpListener};

    /// Pools share nothing but the kernel, like those of different processes.
    #[test]
    fn pools_never_share_a_port_even_while_nothing_listens() -> Result<()> {
        let mut pools = [0; 6].map(PortPool::new);
        let mut taken = BTreeSet::new();
        for count in 1..=10 {
            for pool in &mut pools {
                taken.extend(pool.take(count)?);
            }
        }
        assert_eq!(taken.len(), 6 * 55);
        Ok(())
    }

    #[test]
    fn a_port_with_a_listener_at_any_address_is_skipped() -> Result<()> {
        let mut pool = PortPool::new(0);
        pool.unused = pool.take(2)?;
        let occupied = pool.unused.start;
        let _listener = TcpListener::bind((free_loopback_ip()?, occupied))?;
        assert_eq!(pool.take(1)?.start, occupied + 1);
        Ok(())
    }
}
