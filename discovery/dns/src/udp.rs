//! Serves DNS over UDP on dedicated threads, with two system calls for each query.

use crate::{
    clients::Protocol,
    message::{self, MAX_UDP_SIZE, Transport},
    responder::Responder,
};
use nix::{
    libc::{in_pktinfo, in6_pktinfo},
    sys::socket::{
        ControlMessage, ControlMessageOwned, MsgFlags, SockaddrStorage, recvmsg, sendmsg,
        setsockopt, sockopt,
    },
};
use std::{
    io::{self, IoSlice, IoSliceMut},
    net::{IpAddr, SocketAddr, UdpSocket},
    os::fd::AsRawFd,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    thread::{self, JoinHandle},
    time::Duration,
};
use tokio::runtime::Handle;

/// More threads only contend for the socket.
pub(crate) const MAX_THREADS: usize = 4;
/// How often an idle thread checks whether it should stop.
const STOP_INTERVAL: Duration = Duration::from_millis(250);
/// Holds a burst of about 2,000 queries, if `net.core.rmem_max` allows it.
const RECEIVE_BUFFER: usize = 1 << 20;

pub(crate) fn bind(address: SocketAddr) -> io::Result<UdpSocket> {
    let socket = UdpSocket::bind(address)?;
    socket.set_read_timeout(Some(STOP_INTERVAL))?;
    setsockopt(&socket, sockopt::RcvBuf, &RECEIVE_BUFFER)?;
    match address {
        _ if !address.ip().is_unspecified() => {}
        SocketAddr::V4(_) => setsockopt(&socket, sockopt::Ipv4PacketInfo, &true)?,
        SocketAddr::V6(_) => setsockopt(&socket, sockopt::Ipv6RecvPacketInfo, &true)?,
    }
    Ok(socket)
}

/// The threads that serve a socket. They stop soon after this is dropped.
#[derive(Default)]
pub(crate) struct Workers {
    should_stop: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
}

impl Workers {
    pub(crate) fn start(
        socket: UdpSocket,
        responder: Arc<dyn Responder>,
        max_threads: usize,
    ) -> io::Result<Workers> {
        let (socket, mut workers) = (Arc::new(socket), Workers::default());
        for _ in 0..thread::available_parallelism()
            .map_or(1, usize::from)
            .min(max_threads)
        {
            let (socket, responder) = (socket.clone(), responder.clone());
            let (should_stop, runtime) = (workers.should_stop.clone(), Handle::current());
            let work = move || serve(&socket, &*responder, &should_stop, &runtime);
            workers
                .threads
                .push(thread::Builder::new().name("dns-udp".into()).spawn(work)?);
        }
        Ok(workers)
    }

    /// Blocks until the threads have ended.
    pub(crate) fn stop(mut self) {
        self.should_stop.store(true, Relaxed);
        self.threads.drain(..).for_each(|it| drop(it.join()));
    }
}

impl Drop for Workers {
    fn drop(&mut self) {
        self.should_stop.store(true, Relaxed);
    }
}

/// Where a response goes, and the address that was asked. Clients ignore a response from another
/// address, which the kernel might choose on a host that has several.
struct ReturnPath {
    client: SockaddrStorage,
    ipv4: Option<in_pktinfo>,
    ipv6: Option<in6_pktinfo>,
}

impl ReturnPath {
    fn client_address(&self) -> Option<IpAddr> {
        let ipv4 = self.client.as_sockaddr_in().map(|ipv4| ipv4.ip().into());
        ipv4.or_else(|| self.client.as_sockaddr_in6().map(|ipv6| ipv6.ip().into()))
    }

    fn send(&self, socket: &UdpSocket, response: &[u8]) {
        let ipv4 = self.ipv4.as_ref().map(ControlMessage::Ipv4PacketInfo);
        let source = ipv4.or(self.ipv6.as_ref().map(ControlMessage::Ipv6PacketInfo));
        let (data, flags) = ([IoSlice::new(response)], MsgFlags::MSG_DONTWAIT);
        // The client asks again if the response is lost.
        let _ = sendmsg(
            socket.as_raw_fd(),
            &data,
            source.as_slice(),
            flags,
            Some(&self.client),
        );
    }
}

fn receive(
    socket: &UdpSocket,
    buffer: &mut [u8],
    control: &mut [u8],
) -> Option<(usize, ReturnPath)> {
    let mut data = [IoSliceMut::new(buffer)];
    let message = recvmsg(
        socket.as_raw_fd(),
        &mut data,
        Some(control),
        MsgFlags::empty(),
    )
    .ok()?;
    let mut path = ReturnPath {
        client: message.address?,
        ipv4: None,
        ipv6: None,
    };
    // The routing table chooses the interface.
    for info in message.cmsgs().ok()? {
        match info {
            ControlMessageOwned::Ipv4PacketInfo(it) => {
                path.ipv4 = Some(in_pktinfo {
                    ipi_ifindex: 0,
                    ..it
                })
            }
            ControlMessageOwned::Ipv6PacketInfo(it) => {
                path.ipv6 = Some(in6_pktinfo {
                    ipi6_ifindex: 0,
                    ..it
                })
            }
            _ => {}
        }
    }
    Some((message.bytes, path))
}

fn serve(
    socket: &Arc<UdpSocket>,
    responder: &dyn Responder,
    should_stop: &AtomicBool,
    runtime: &Handle,
) {
    let (mut query, mut response) = (vec![0; MAX_UDP_SIZE], Vec::new());
    let mut control = nix::cmsg_space!(in6_pktinfo);
    while !should_stop.load(Relaxed) {
        let Some((size, path)) = receive(socket, &mut query, &mut control) else {
            continue;
        };
        let (query, client) = (&query[..size], path.client_address());
        let forward =
            if client.is_some_and(|client| responder.clients().admit(client, Protocol::Udp)) {
                responder.handle(query, Transport::Udp, &mut response)
            } else {
                message::refuse(query, Transport::Udp, &mut response);
                None
            };
        if let Some(forward) = forward {
            // A slow resolver must not keep the port bound after a shutdown.
            let socket = Arc::downgrade(socket);
            runtime.spawn(async move {
                let response = forward.resolve().await;
                if let Some(socket) = socket.upgrade() {
                    path.send(&socket, &response);
                }
            });
        } else if !response.is_empty() {
            path.send(socket, &response);
        }
    }
}
