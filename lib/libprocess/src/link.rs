//! The connections over which a server sends messages to its clients.
//!
//! A link has no queue. Its owner waits for each write, so a slow client causes backpressure in the
//! bounded event queue of its subscription. Responses are discarded, so redirects are not followed.

use crate::{CallbackNetworks, Message, Pid};
use http::StatusCode;
use parking_lot::Mutex;
use rustix::net::sockopt;
use std::{collections::HashMap, io, net::IpAddr, sync::Arc, time::Duration};
use tepui_service::http::api_error::ApiError;
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    time::timeout,
};

/// Maximum number of links of a server, and of those requested from one IP address.
const MAX_LINKS: usize = 4096;
const MAX_LINKS_PER_PEER: usize = 512;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for writing a message, and for a silent host to answer TCP keepalive probes.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(15);
/// How long a link stays open after its last message. Closing a socket with unread responses resets
/// the connection, which can discard messages that the client has not read yet.
const LINGER: Duration = Duration::from_secs(1);

/// Counts a server's links by the IP address that requested them.
#[derive(Debug, Clone, Default)]
pub struct LinkLimits(Arc<Mutex<HashMap<IpAddr, usize>>>);

impl LinkLimits {
    /// Permits callbacks to `to` for a client connected from `peer`. This is the only way to get a
    /// [`Link`].
    ///
    /// # Errors
    /// 403 if `networks` does not allow the address, 503 if there are too many links.
    pub fn reserve(
        &self,
        networks: &CallbackNetworks,
        peer: IpAddr,
        to: &Pid,
    ) -> Result<Callback, ApiError> {
        let forbidden = |reason| ApiError::new(StatusCode::FORBIDDEN, reason);
        networks.check(peer, to).map_err(forbidden)?;
        let mut counts = self.0.lock();
        if counts.values().sum::<usize>() >= MAX_LINKS
            || counts
                .get(&peer)
                .is_some_and(|it| *it >= MAX_LINKS_PER_PEER)
        {
            let reason = format!(
                "too many v0 sessions: the limit is {MAX_LINKS}, and {MAX_LINKS_PER_PEER} per address"
            );
            return Err(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, reason));
        }
        *counts.entry(peer).or_default() += 1;
        Ok(Callback {
            limits: self.clone(),
            peer,
            to: to.clone(),
        })
    }
}

/// The permission to connect to a client. It counts against the [`LinkLimits`] until it is dropped.
#[derive(Debug)]
pub struct Callback {
    limits: LinkLimits,
    peer: IpAddr,
    to: Pid,
}

impl Callback {
    /// Opens a link whose messages name `from` as their sender.
    ///
    /// # Errors
    /// The connection is refused or times out.
    pub async fn connect(&self, from: &Pid) -> io::Result<Link> {
        let socket = timeout(CONNECT_TIMEOUT, TcpStream::connect(self.to.address())).await??;
        socket.set_nodelay(true)?;
        sockopt::set_socket_keepalive(&socket, true)?;
        // Without these options, a dead host is only noticed later.
        let _ = sockopt::set_tcp_keepidle(&socket, KEEPALIVE_INTERVAL);
        let _ = sockopt::set_tcp_keepintvl(&socket, KEEPALIVE_INTERVAL);
        let _ = sockopt::set_tcp_user_timeout(&socket, STALL_TIMEOUT.as_millis() as u32);
        Ok(Link {
            socket,
            from: from.clone(),
            to: self.to.clone(),
        })
    }
}

impl Drop for Callback {
    fn drop(&mut self) {
        let mut counts = self.limits.0.lock();
        match counts.get_mut(&self.peer) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(counts.remove(&self.peer)),
        }
    }
}

/// A connection to a client's actor. Its failure means that the client has disconnected.
#[derive(Debug)]
pub struct Link {
    socket: TcpStream,
    from: Pid,
    to: Pid,
}

impl Link {
    /// Writes a message.
    ///
    /// # Errors
    /// The connection has failed or stalled, and must not be used again.
    pub async fn send(&mut self, message: &Message) -> io::Result<()> {
        let request = message.to_request(&self.from, &self.to);
        let (reader, mut writer) = self.socket.split();
        tokio::select! {
            written = timeout(STALL_TIMEOUT, writer.write_all(&request)) => written?,
            // A client may stop reading until its responses are read.
            error = discard_responses(reader) => Err(error),
        }
    }

    /// Waits until the connection fails. Cancel safe.
    pub async fn failure(&mut self) -> io::Error {
        discard_responses(&mut self.socket).await
    }

    /// Closes the connection once the client has had time to read the last message.
    pub async fn close(mut self) {
        let _ = timeout(LINGER, self.failure()).await;
    }
}

async fn discard_responses(mut reader: impl AsyncRead + Unpin) -> io::Error {
    let mut buffer = [0; 1024];
    loop {
        match reader.read(&mut buffer).await {
            Ok(0) => return io::Error::other("the client closed the connection"),
            Ok(_) => {}
            Err(error) => return error,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_address_cannot_take_all_links() {
        let limits = LinkLimits::default();
        let reserve = |host: u8| {
            let ip = IpAddr::from([127, 0, 0, host]);
            let pid = Pid::new("a", (ip, 1).into()).unwrap();
            limits.reserve(&CallbackNetworks::default(), ip, &pid)
        };
        let mut held: Vec<_> = (0..MAX_LINKS).filter_map(|_| reserve(1).ok()).collect();
        assert_eq!(held.len(), MAX_LINKS_PER_PEER);
        for host in 2..20 {
            held.extend((0..MAX_LINKS_PER_PEER).filter_map(|_| reserve(host).ok()));
        }
        assert_eq!(held.len(), MAX_LINKS);
        held.clear();
        assert!(limits.0.lock().is_empty());
    }
}
