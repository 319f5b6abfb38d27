//! Keeps a ZooKeeper session alive across lost connections.

use super::{
    session::{Error, SessionKey, ZkSession},
    url::ZkUrl,
};
use std::time::Duration;
use tokio::time::Instant;

/// Initial delay between two passes over the server list.
const INITIAL_BACKOFF: Duration = Duration::from_millis(100);
/// Must stay well below the session timeout, or a brief server outage would expire the session.
const MAX_BACKOFF: Duration = Duration::from_secs(2);

/// Opens connections that resume the same session until it expires.
pub(super) struct SessionConnector {
    url: ZkUrl,
    session_timeout: Duration,
    /// The timeout that a server granted last, or the requested one before that.
    negotiated_timeout: Duration,
    key: SessionKey,
    /// Index of the server that was tried last.
    server_index: usize,
    failure_logged: bool,
}

impl SessionConnector {
    pub(super) fn new(url: ZkUrl, session_timeout: Duration) -> SessionConnector {
        SessionConnector {
            url,
            session_timeout,
            negotiated_timeout: session_timeout,
            key: SessionKey::default(),
            server_index: std::process::id() as usize,
            failure_logged: false,
        }
    }

    /// Connects to one of the servers, retrying indefinitely with exponential backoff.
    pub(super) async fn connect(&mut self) -> ZkSession {
        let mut backoff = INITIAL_BACKOFF;
        let started = Instant::now();
        loop {
            // An ensemble that was rebuilt or restored counts from a lower zxid, and would refuse
            // this client forever without saying why. Without the zxid, it reports the session as
            // expired. An ensemble that was only down still resumes the session.
            if started.elapsed() > self.negotiated_timeout {
                self.key.forget_last_zxid();
            }
            for _ in 0..self.url.servers.len() {
                self.server_index = (self.server_index + 1) % self.url.servers.len();
                let server = self.url.servers[self.server_index].clone();
                match self.try_connect(&server).await {
                    Ok(session) => {
                        self.key = session.key.clone();
                        self.negotiated_timeout = session.negotiated_timeout;
                        self.failure_logged = false;
                        tracing::info!(server, session = self.key.id, "connected to ZooKeeper");
                        return session;
                    }
                    Err(error) => self.log_failure(&server, &error),
                }
            }
            tokio::time::sleep(backoff).await;
            backoff = (backoff * 2).min(MAX_BACKOFF);
        }
    }

    async fn try_connect(&mut self, server: &str) -> Result<ZkSession, Error> {
        match self.open(server).await {
            Err(Error::Expired) if self.key.id != 0 => {
                tracing::info!(session = self.key.id, "the ZooKeeper session has expired");
                self.key = SessionKey::default();
                self.open(server).await
            }
            result => result,
        }
    }

    async fn open(&self, server: &str) -> Result<ZkSession, Error> {
        let credentials = self.url.credentials.as_deref();
        let connect_timeout = self.connect_timeout();
        ZkSession::open(
            server,
            self.session_timeout,
            connect_timeout,
            &self.key,
            credentials,
        )
        .await
    }

    /// Returns the time for one server, such that all are tried within a session timeout.
    fn connect_timeout(&self) -> Duration {
        // A starting server can accept a connection and never answer it, so a single server also
        // gets several attempts before the session expires.
        let attempts = self.url.servers.len().max(3);
        self.negotiated_timeout / u32::try_from(attempts).unwrap_or(u32::MAX)
    }

    fn log_failure(&mut self, server: &str, error: &Error) {
        // Log only the first of consecutive failures.
        if !std::mem::replace(&mut self.failure_logged, true) {
            let error = tepui_errors::chain(error);
            tracing::warn!(server, error, "cannot connect to ZooKeeper; retrying");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::jute::{JuteReader, JuteWriter};
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt},
        net::{TcpListener, TcpStream},
    };

    /// The session timeout that the mock server grants, in milliseconds.
    const GRANTED: i32 = 4500;

    async fn receive(socket: &mut TcpStream) -> JuteReader {
        let mut frame = vec![0; socket.read_u32().await.unwrap() as usize];
        socket.read_exact(&mut frame).await.unwrap();
        JuteReader(frame.into())
    }

    async fn send(socket: &mut TcpStream, body: JuteWriter) {
        let frame = JuteWriter::default().bytes(&body.finish()).finish();
        socket.write_all(&frame).await.unwrap();
    }

    /// Accepts a connection, and returns it with the client's last zxid and session ID.
    async fn accept(server: &TcpListener) -> (TcpStream, (i64, i64)) {
        let (mut socket, _) = server.accept().await.unwrap();
        let mut request = receive(&mut socket).await;
        request.int().unwrap();
        let zxid = request.long().unwrap();
        request.int().unwrap();
        (socket, (zxid, request.long().unwrap()))
    }

    /// Completes the handshake. A timeout of 0 means that the session has expired.
    async fn grant(socket: &mut TcpStream, timeout: i32, session: i64) {
        let response = JuteWriter::default().int(0).int(timeout).long(session);
        send(socket, response.bytes(&[1; 16])).await;
    }

    /// Returns a mock server, and a connector whose session 7 has seen zxid 42 there.
    async fn session_at_zxid_42() -> (TcpListener, SessionConnector) {
        let server = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = ZkUrl::parse(&format!("zk://{}/a", server.local_addr().unwrap())).unwrap();
        let mut connector = SessionConnector::new(url, Duration::from_secs(30));
        let serve = async {
            let (mut socket, seen) = accept(&server).await;
            assert_eq!(seen, (0, 0));
            grant(&mut socket, GRANTED, 7).await;
            // The second response has no zxid, like a response to credentials.
            for zxid in [42, 0] {
                let xid = receive(&mut socket).await.int().unwrap();
                send(
                    &mut socket,
                    JuteWriter::default().int(xid).long(zxid).int(-101),
                )
                .await;
            }
            socket
        };
        let read = async {
            let session = connector.connect().await;
            for _ in 0..2 {
                assert!(session.exists("/a", false).await.unwrap().is_none());
            }
        };
        let (_socket, ()) = tokio::join!(serve, read);
        (server, connector)
    }

    #[tokio::test]
    async fn resumed_session_sends_its_last_zxid_and_a_new_session_does_not() {
        let (server, mut connector) = session_at_zxid_42().await;
        let serve = async {
            for (expected, timeout, session) in [((42, 7), 0, 0), ((0, 0), GRANTED, 8)] {
                let (mut socket, seen) = accept(&server).await;
                assert_eq!(seen, expected);
                grant(&mut socket, timeout, session).await;
            }
        };
        let ((), session) = tokio::join!(serve, connector.connect());
        assert_eq!(session.key.id, 8);
    }

    #[tokio::test]
    async fn rebuilt_ensemble_is_joined_with_a_new_session() {
        let (server, mut connector) = session_at_zxid_42().await;
        let serve = async {
            let mut attempts = Vec::new();
            loop {
                let (mut socket, seen) = accept(&server).await;
                attempts.push(seen);
                match seen {
                    // A server closes the connection of a client that is ahead of it.
                    (1.., _) => {}
                    (_, 0) => {
                        grant(&mut socket, GRANTED, 8).await;
                        return attempts;
                    }
                    _ => grant(&mut socket, 0, 0).await,
                }
            }
        };
        let (mut attempts, session) = tokio::join!(serve, connector.connect());
        attempts.dedup();
        assert_eq!(attempts, [(42, 7), (0, 7), (0, 0)]);
        assert_eq!(session.key.id, 8);
    }

    #[tokio::test]
    async fn servers_share_the_session_timeout() {
        let url = ZkUrl::parse("zk://a,b,c,d,e/mesos").unwrap();
        let connector = SessionConnector::new(url, Duration::from_secs(10));
        assert_eq!(connector.connect_timeout(), Duration::from_secs(2));
        let (_, connector) = session_at_zxid_42().await;
        assert_eq!(connector.connect_timeout(), Duration::from_millis(1500));
    }
}
