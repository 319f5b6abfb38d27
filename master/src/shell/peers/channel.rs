//! Connections between masters, with mutual authentication.
//!
//! Authentication happens below gRPC, so a peer without the cluster key or a certificate from the
//! cluster's CA cannot send any request. With a key, both ends prove that they know it by an HMAC
//! challenge-response over fresh nonces. The traffic that follows is plaintext: a key keeps out
//! unauthenticated clients and other clusters, but a network where an attacker can inject traffic
//! needs TLS.

use super::PEER_REQUEST_TIMEOUT;
use anyhow::{Context as _, Result, bail, ensure};
use bytes::Buf as _;
use hyper_util::rt::TokioIo;
use ring::{
    hmac,
    rand::{SecureRandom, SystemRandom},
};
use std::{
    collections::VecDeque,
    fmt, io,
    net::IpAddr,
    path::Path,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};
use tepui_service::{
    http::{
        listener::ShutdownSignal,
        protocol_detect::{PrefixedStream, read_prefix},
    },
    links::close_order,
    reload::{Reloadable, Reloader},
};
use tepui_tls as tls;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf},
    net::{TcpListener, TcpStream},
    sync::mpsc,
    task::AbortHandle,
};
use tokio_rustls::{
    TlsAcceptor, TlsConnector,
    rustls::{ClientConfig, ServerConfig, pki_types::ServerName},
};
use tonic::transport::{Channel, Endpoint, server::Connected};

/// The kind of traffic that a connection carries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ConnectionPurpose {
    /// Raft and other master-to-master RPCs.
    Raft,
    /// Client requests that a follower forwards to the leader; see `api/forward.rs`. They
    /// use separate connections so that they have their own threads and limits.
    Forwarding,
}

/// Sent after authentication to mark a forwarding connection. Raft connections start HTTP/2
/// immediately.
const FORWARDING_PREAMBLE: &[u8; 8] = b"TEPUICLI";
/// Maximum number of concurrent forwarded requests per connection, and the HTTP/2 window of each in
/// bytes. The connection window is their product, so a slow reader cannot block other requests.
pub(crate) const MAX_FORWARDED_REQUESTS: u32 = 1024;
const FORWARDED_STREAM_WINDOW: u32 = 64 << 10;

/// The first bytes of the cluster key handshake.
const KEY_AUTH_MAGIC: &[u8; 8] = b"TEPUIKEY";
/// Length in bytes of a nonce, and also of an HMAC tag.
const NONCE_LEN: usize = 32;
/// Sent by the server before it closes the connection if the client's HMAC is wrong.
const KEY_REJECTED: &[u8; 8] = b"WRONGKEY";
const KEY_ACCEPTED: &[u8; 8] = b"WELCOME!";
/// Maximum number of connections that have not completed the handshake; a cluster has only a few
/// masters. At the limit the oldest is evicted, so that idle connections cannot lock out a master.
const MAX_PENDING_HANDSHAKES: usize = 64;
/// A connection is dropped if sent data stays unacknowledged for this long. After a partition
/// heals, an old connection can wait seconds for its next retransmission, whereas a new one works
/// immediately.
const TCP_USER_TIMEOUT: Duration = Duration::from_secs(2);
/// Connecting takes one or two round trips. If the first packets are lost, starting over is faster
/// than waiting.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(1500);

/// How peers are authenticated.
#[derive(Clone)]
pub(crate) enum PeerSecurity {
    /// No authentication: anyone who can reach the port may connect.
    Open,
    /// Peers must know the shared cluster key.
    Key(Reloadable<hmac::Key>),
    /// Mutual TLS: peers must present a certificate signed by the cluster's CA.
    Tls(Reloadable<TlsConfigs>),
}

/// The server and client configurations for mutual TLS.
pub(crate) type TlsConfigs = (Arc<ServerConfig>, Arc<ClientConfig>);

impl fmt::Debug for PeerSecurity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            PeerSecurity::Open => "Open",
            PeerSecurity::Key(_) => "Key",
            PeerSecurity::Tls(_) => "Tls",
        })
    }
}

/// A bidirectional byte stream.
trait AsyncIo: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> AsyncIo for T {}

/// An authenticated connection between masters.
pub(crate) struct PeerConnection(Box<dyn AsyncIo>);

impl AsyncRead for PeerConnection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(context, buffer)
    }
}

impl AsyncWrite for PeerConnection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(context, buffer)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(context)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffers: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write_vectored(context, buffers)
    }

    fn is_write_vectored(&self) -> bool {
        self.0.is_write_vectored()
    }
}

impl Connected for PeerConnection {
    type ConnectInfo = ();

    fn connect_info(&self) {}
}

impl PeerSecurity {
    /// Loads the cluster key from a file, trimming surrounding whitespace. The file is reloaded
    /// when it changes, which affects only new connections.
    ///
    /// # Errors
    /// Fails if the file cannot be read or the key is shorter than 16 bytes.
    pub(crate) fn from_key_file(path: &Path, reload: &Reloader) -> Result<PeerSecurity> {
        let file = path.to_owned();
        let read = move || -> Result<hmac::Key> {
            let contents = std::fs::read(&file)
                .with_context(|| format!("--cluster_key_file: cannot read {}", file.display()))?;
            let key = contents.trim_ascii();
            ensure!(
                key.len() >= 16,
                "--cluster_key_file: the key in {} is shorter than 16 bytes; generate one with \
                 `openssl rand -hex 32`",
                file.display()
            );
            Ok(hmac::Key::new(hmac::HMAC_SHA256, key))
        };
        let key = reload.watch("--cluster_key_file", vec![path.to_owned()], read)?;
        Ok(PeerSecurity::Key(key))
    }

    /// Loads the certificate, private key and CA for mutual TLS from PEM files. The files are
    /// reloaded when they change, which affects only new connections.
    ///
    /// # Errors
    /// Fails if a file is unreadable or invalid. The error names its flag.
    pub(crate) fn from_tls_files(files: [&Path; 3], reload: &Reloader) -> Result<PeerSecurity> {
        let files = files.map(Path::to_owned);
        let [certificate, key, authority] = files.clone();
        let read = move || -> Result<TlsConfigs> {
            let certificates = tls::certificates(&certificate).context("--peer_tls_cert_file")?;
            let private_key = tls::key(&key).context("--peer_tls_key_file")?;
            let authorities = tls::authorities(&authority).context("--peer_tls_ca_file")?;
            tls::mutual(certificates, private_key, authorities).context("--peer_tls_key_file")
        };
        let configs = reload.watch("--peer_tls_cert_file", files.into(), read)?;
        Ok(PeerSecurity::Tls(configs))
    }

    /// Returns whether peer authentication is disabled.
    pub(crate) fn is_open(&self) -> bool {
        matches!(self, PeerSecurity::Open)
    }

    /// Opens a new Raft connection to the master at `address`. Each use gets its own connection, so
    /// that one stream cannot block another.
    ///
    /// # Errors
    /// Fails if the master is unreachable or either end rejects the other.
    pub(crate) async fn connect(&self, address: &str) -> Result<Channel> {
        self.connect_for(ConnectionPurpose::Raft, address).await
    }

    /// Like [`PeerSecurity::connect`], for the given kind of traffic.
    ///
    /// # Errors
    /// Fails if the master is unreachable or either end rejects the other.
    pub(crate) async fn connect_for(
        &self,
        purpose: ConnectionPurpose,
        address: &str,
    ) -> Result<Channel> {
        let (security, to) = (self.clone(), address.to_owned());
        let connector = tower::service_fn(move |_| {
            let (security, to) = (security.clone(), to.clone());
            async move {
                let connected =
                    tokio::time::timeout(CONNECT_TIMEOUT, security.dial(purpose, &to)).await;
                match connected {
                    Ok(Ok(connection)) => Ok(TokioIo::new(connection)),
                    Ok(Err(error)) => Err(io::Error::other(format!("{error:#}"))),
                    Err(_) => Err(io::Error::other("connection timed out")),
                }
            }
        });
        let (stream_window, connection) = match purpose {
            ConnectionPurpose::Raft => (4 << 20, 8 << 20),
            ConnectionPurpose::Forwarding => (
                FORWARDED_STREAM_WINDOW,
                FORWARDED_STREAM_WINDOW * MAX_FORWARDED_REQUESTS,
            ),
        };
        // The scheme is ignored, because the connector above opens the connection.
        let endpoint = Endpoint::from_shared(format!("http://{address}"))
            .with_context(|| format!("invalid address {address:?}: expected host:port"))?
            .initial_stream_window_size(stream_window)
            .initial_connection_window_size(connection)
            .http2_keep_alive_interval(Duration::from_secs(2))
            .keep_alive_timeout(Duration::from_secs(5));
        let connected = endpoint.connect_with_connector(connector).await;
        connected.map_err(|error| {
            let error = tepui_errors::chain(&error);
            anyhow::anyhow!("cannot connect to master {address}: {error}")
        })
    }

    async fn dial(&self, purpose: ConnectionPurpose, address: &str) -> Result<PeerConnection> {
        let mut connection = self.connect_and_authenticate(address).await?;
        if purpose == ConnectionPurpose::Forwarding {
            connection.write_all(FORWARDING_PREAMBLE).await?;
        }
        Ok(connection)
    }

    async fn connect_and_authenticate(&self, address: &str) -> Result<PeerConnection> {
        let mut socket = close_order::close_first(TcpStream::connect(address).await?)?;
        configure_socket(&socket);
        match self {
            PeerSecurity::Open => Ok(PeerConnection(Box::new(socket))),
            PeerSecurity::Key(key) => {
                client_key_handshake(&mut socket, &key.current()).await?;
                Ok(PeerConnection(Box::new(socket)))
            }
            PeerSecurity::Tls(configs) => {
                let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
                let host = host.trim_matches(['[', ']']).to_owned();
                let name = ServerName::try_from(host)
                    .context("the host is not a valid TLS server name")?;
                let stream = TlsConnector::from(configs.current().1.clone())
                    .connect(name, socket)
                    .await
                    .context(
                        "TLS handshake failed: the peer's or this master's certificate was \
                         rejected (each --peer_tls_cert_file must name its master's host and be \
                         signed by a CA in the other's --peer_tls_ca_file)",
                    )?;
                Ok(PeerConnection(Box::new(stream)))
            }
        }
    }

    async fn accept_connection(
        &self,
        socket: TcpStream,
    ) -> Result<(ConnectionPurpose, PeerConnection)> {
        let mut connection = self.authenticate_incoming(socket).await?;
        let prefix = read_prefix(&mut connection, FORWARDING_PREAMBLE).await?;
        let mut prefix = prefix.context("the peer closed the connection without sending data")?;
        let purpose = if prefix.starts_with(FORWARDING_PREAMBLE) {
            ConnectionPurpose::Forwarding
        } else {
            ConnectionPurpose::Raft
        };
        if purpose == ConnectionPurpose::Forwarding {
            prefix.advance(FORWARDING_PREAMBLE.len());
        }
        let inner = connection;
        Ok((
            purpose,
            PeerConnection(Box::new(PrefixedStream { prefix, inner })),
        ))
    }

    async fn authenticate_incoming(&self, mut socket: TcpStream) -> Result<PeerConnection> {
        configure_socket(&socket);
        match self {
            PeerSecurity::Open => {
                // Even without authentication, a connection counts as pending until it sends data.
                socket.readable().await?;
                Ok(PeerConnection(Box::new(socket)))
            }
            PeerSecurity::Key(key) => {
                server_key_handshake(&mut socket, &key.current()).await?;
                Ok(PeerConnection(Box::new(socket)))
            }
            PeerSecurity::Tls(configs) => {
                let stream = TlsAcceptor::from(configs.current().0.clone())
                    .accept(socket)
                    .await?;
                Ok(PeerConnection(Box::new(stream)))
            }
        }
    }

    /// Accepts and authenticates connections until shutdown. Raft connections are sent to the
    /// returned receiver, and forwarding connections to `clients`.
    pub(crate) fn accept(
        &self,
        listener: TcpListener,
        clients: mpsc::Sender<PeerConnection>,
        stop: ShutdownSignal,
    ) -> mpsc::Receiver<io::Result<PeerConnection>> {
        // A small buffer suffices: connections wait only for the gRPC server's accept loop.
        let (accepted, connections) = mpsc::channel(16);
        let security = self.clone();
        tokio::spawn(async move {
            let mut pending_handshakes = PendingHandshakes::default();
            loop {
                let next = tokio::select! {
                    next = listener.accept() => next,
                    () = stop.stopped() => return,
                };
                let (socket, peer) = match next {
                    Ok(next) => next,
                    Err(error) => {
                        tracing::warn!(%error, "cannot accept a connection on the Raft port");
                        tokio::time::sleep(Duration::from_millis(20)).await;
                        continue;
                    }
                };
                let (security, accepted) = (security.clone(), accepted.clone());
                let clients = clients.clone();
                let task = tokio::spawn(async move {
                    match tokio::time::timeout(
                        PEER_REQUEST_TIMEOUT,
                        security.accept_connection(socket),
                    )
                    .await
                    {
                        // Hand off in a new task, so that an authenticated connection cannot be
                        // evicted. Sending fails only after the server has stopped.
                        Ok(Ok((purpose, connection))) => drop(tokio::spawn(async move {
                            let _ = match purpose {
                                ConnectionPurpose::Raft => {
                                    accepted.send(Ok(connection)).await.is_ok()
                                }
                                ConnectionPurpose::Forwarding => {
                                    clients.send(connection).await.is_ok()
                                }
                            };
                        })),
                        Ok(Err(error)) => {
                            let error = format!("{error:#}");
                            tracing::warn!(%peer, error, "rejected a connection on the Raft port");
                        }
                        Err(_) => {
                            tracing::warn!(%peer, "handshake timed out on the Raft port")
                        }
                    }
                });
                pending_handshakes.add(peer.ip(), task.abort_handle());
            }
        });
        connections
    }
}

/// Connections that have not completed the handshake, oldest first.
#[derive(Default)]
struct PendingHandshakes(VecDeque<(IpAddr, AbortHandle)>);

impl PendingHandshakes {
    /// Adds a connection. Over the limit, evicts the oldest connection of the address that has the
    /// most. That spares members, which do not share their address with such a client.
    fn add(&mut self, address: IpAddr, task: AbortHandle) {
        self.0.retain(|(_, task)| !task.is_finished());
        self.0.push_back((address, task));
        if self.0.len() <= MAX_PENDING_HANDSHAKES {
            return;
        }
        let count = |address| self.0.iter().filter(|(it, _)| *it == address).count();
        let max_count = self.0.iter().map(|(it, _)| count(*it)).max();
        let oldest = self
            .0
            .iter()
            .position(|(it, _)| Some(count(*it)) == max_count);
        if let Some((peer, task)) = oldest.and_then(|it| self.0.remove(it)) {
            tracing::warn!(%peer, "too many pending handshakes on the Raft port; closing the oldest connection");
            task.abort();
        }
    }
}

fn configure_socket(socket: &TcpStream) {
    // Best effort: without these options, messages and failure detection are merely slower.
    let _ = socket.set_nodelay(true);
    let timeout_ms = TCP_USER_TIMEOUT.as_millis() as u32;
    let _ = rustix::net::sockopt::set_tcp_user_timeout(socket, timeout_ms);
}

fn sign_challenge(key: &hmac::Key, role: &[u8], client: &[u8], server: &[u8]) -> hmac::Tag {
    let mut context = hmac::Context::with_key(key);
    for part in [b"tepui masters 1 ".as_slice(), role, client, server] {
        context.update(part);
    }
    context.sign()
}

fn verify_challenge(
    key: &hmac::Key,
    role: &[u8],
    client: &[u8],
    server: &[u8],
    tag: &[u8],
) -> bool {
    let mut message = b"tepui masters 1 ".to_vec();
    for part in [role, client, server] {
        message.extend_from_slice(part);
    }
    // The comparison is constant-time.
    hmac::verify(key, &message, tag).is_ok()
}

fn generate_nonce() -> Result<[u8; NONCE_LEN]> {
    let mut bytes = [0; NONCE_LEN];
    let filled = SystemRandom::new().fill(&mut bytes);
    filled.map_err(|_| anyhow::anyhow!("cannot get random bytes from the operating system"))?;
    Ok(bytes)
}

/// Runs the client side of the key handshake, in which both ends prove that they know the key.
async fn client_key_handshake(socket: &mut TcpStream, key: &hmac::Key) -> Result<()> {
    let no_challenge_error =
        "the peer sent no cluster key challenge; check that it runs with --cluster_key_file";
    let own_nonce = generate_nonce()?;
    socket.write_all(KEY_AUTH_MAGIC).await?;
    socket.write_all(&own_nonce).await?;
    let mut response = [0; 2 * NONCE_LEN];
    socket
        .read_exact(&mut response)
        .await
        .context(no_challenge_error)?;
    let (peer_nonce, tag) = response.split_at(NONCE_LEN);
    let server_verified = verify_challenge(key, b"server", &own_nonce, peer_nonce, tag);
    socket
        .write_all(sign_challenge(key, b"client", &own_nonce, peer_nonce).as_ref())
        .await?;
    let mut verdict = [0; KEY_ACCEPTED.len()];
    let read_result = socket.read_exact(&mut verdict).await;
    if !server_verified || read_result.is_err() || &verdict != KEY_ACCEPTED {
        bail!(
            "cluster key mismatch; check that the peer is a master of this cluster and has the \
             same --cluster_key_file"
        );
    }
    Ok(())
}

/// Runs the server side of the key handshake.
async fn server_key_handshake(socket: &mut TcpStream, key: &hmac::Key) -> Result<()> {
    let mut request = [0; KEY_AUTH_MAGIC.len() + NONCE_LEN];
    socket.read_exact(&mut request).await?;
    let (magic, peer_nonce) = request.split_at(KEY_AUTH_MAGIC.len());
    ensure!(
        magic == KEY_AUTH_MAGIC,
        "the peer did not authenticate with a cluster key; every master needs the same \
         --cluster_key_file"
    );
    let own_nonce = generate_nonce()?;
    let mut response = own_nonce.to_vec();
    response.extend_from_slice(sign_challenge(key, b"server", peer_nonce, &own_nonce).as_ref());
    socket.write_all(&response).await?;
    let mut tag = [0; NONCE_LEN];
    socket.read_exact(&mut tag).await?;
    if !verify_challenge(key, b"client", peer_nonce, &own_nonce, &tag) {
        let _ = socket.write_all(KEY_REJECTED).await;
        bail!("cluster key mismatch");
    }
    socket.write_all(KEY_ACCEPTED).await?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_key(key: &str) -> PeerSecurity {
        PeerSecurity::Key(Reloadable::fixed(hmac::Key::new(
            hmac::HMAC_SHA256,
            key.as_bytes(),
        )))
    }

    /// Runs a handshake. Returns the client's result and whether the server accepted the
    /// connection.
    async fn handshake(client: PeerSecurity, server: PeerSecurity) -> (Result<(), String>, bool) {
        let listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let accept = async {
            let (socket, _) = listener.accept().await.unwrap();
            let accepted_connection = server.accept_connection(socket).await;
            accepted_connection.is_ok_and(|(purpose, _)| purpose == ConnectionPurpose::Forwarding)
        };
        let dial = async {
            let dialled = client.dial(ConnectionPurpose::Forwarding, &address).await;
            dialled.map(|_| ()).map_err(|error| format!("{error:#}"))
        };
        tokio::join!(dial, accept)
    }

    #[tokio::test]
    async fn matching_keys_are_accepted() {
        let (client, server) = handshake(
            with_key("one and the same key"),
            with_key("one and the same key"),
        )
        .await;
        assert!(server && client.is_ok(), "{client:?}");
    }

    #[tokio::test]
    async fn mismatched_key_is_rejected_with_a_reason() {
        let (client, server) = handshake(
            with_key("the first cluster"),
            with_key("the second cluster"),
        )
        .await;
        assert!(!server);
        assert!(client.unwrap_err().contains("cluster key mismatch"));
    }

    #[tokio::test]
    async fn idle_unauthenticated_connections_do_not_lock_out_members() {
        for security in [PeerSecurity::Open, with_key("one and the same key")] {
            let listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
            let address = listener.local_addr().unwrap();
            let stop = ShutdownSignal::new();
            let (clients, _none) = mpsc::channel(1);
            let mut members = security.accept(listener, clients, stop.clone());
            let mut idle_connections = Vec::new();
            for _ in 0..MAX_PENDING_HANDSHAKES + 26 {
                idle_connections.push(TcpStream::connect(address).await.unwrap());
            }
            let address = address.to_string();
            let dialled = security.dial(ConnectionPurpose::Raft, &address).await;
            let mut member = dialled.unwrap();
            member.write_all(b"hello").await.unwrap();
            let mut accepted_connection = members.recv().await.unwrap().unwrap();
            let mut received = [0; 5];
            accepted_connection.read_exact(&mut received).await.unwrap();
            assert_eq!(&received, b"hello");
            stop.stop();
        }
    }

    #[tokio::test]
    async fn client_without_a_key_is_rejected() {
        let listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap())
            .await
            .unwrap();
        let (socket, _) = listener.accept().await.unwrap();
        client
            .write_all(&[b'P'; KEY_AUTH_MAGIC.len() + NONCE_LEN])
            .await
            .unwrap();
        let error = with_key("some key or other")
            .accept_connection(socket)
            .await
            .err()
            .unwrap();
        assert!(error.to_string().contains("--cluster_key_file"), "{error}");
    }

    /// PEM files with a loopback certificate, its private key and its CA.
    struct TestCertificates {
        dir: tempfile::TempDir,
    }

    impl TestCertificates {
        fn new() -> TestCertificates {
            use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
            let dir = tempfile::tempdir().unwrap();
            let authority_key = KeyPair::generate().unwrap();
            let mut authority = CertificateParams::new(Vec::new()).unwrap();
            authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            let root = authority.self_signed(&authority_key).unwrap();
            let issuer = Issuer::new(authority, authority_key);
            let key = KeyPair::generate().unwrap();
            let own = CertificateParams::new(vec!["127.0.0.1".to_owned()]).unwrap();
            let own = own.signed_by(&key, &issuer).unwrap();
            for (name, text) in [
                ("ca", root.pem()),
                ("cert", own.pem()),
                ("key", key.serialize_pem()),
            ] {
                std::fs::write(dir.path().join(name), text).unwrap();
            }
            TestCertificates { dir }
        }

        fn security(&self) -> PeerSecurity {
            let file = |name: &str| self.dir.path().join(name);
            let [certificate, key, authority] = ["cert", "key", "ca"].map(file);
            PeerSecurity::from_tls_files([&certificate, &key, &authority], &Reloader::default())
                .unwrap()
        }
    }

    #[tokio::test]
    async fn only_certificates_from_the_same_ca_are_accepted() {
        let (own, other) = (TestCertificates::new(), TestCertificates::new());
        let (client, server) = handshake(own.security(), own.security()).await;
        assert!(server && client.is_ok(), "{client:?}");
        let (client, server) = handshake(other.security(), own.security()).await;
        assert!(!server && client.is_err());
        let (_, server) = handshake(with_key("a key is no certificate"), own.security()).await;
        assert!(!server);
    }

    #[test]
    fn invalid_tls_files_name_their_flag() {
        let own = TestCertificates::new();
        let file = |name: &str| own.dir.path().join(name);
        let load_error = |files: [&str; 3]| {
            let [certificate, key, authority] = files.map(file);
            let files = [&*certificate, &*key, &*authority];
            PeerSecurity::from_tls_files(files, &Reloader::default()).unwrap_err()
        };
        let error = load_error(["cert", "ca", "ca"]);
        assert!(error.to_string().contains("--peer_tls_key_file"), "{error}");
        let error = load_error(["key", "key", "ca"]);
        assert!(
            error.to_string().contains("--peer_tls_cert_file"),
            "{error}"
        );
    }

    #[test]
    fn short_keys_are_rejected() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("key");
        std::fs::write(&path, "  short \n").unwrap();
        let key = |path: &Path| PeerSecurity::from_key_file(path, &Reloader::default());
        let error = key(&path).unwrap_err().to_string();
        assert!(error.contains("shorter than 16 bytes"), "{error}");
        std::fs::write(&path, "0123456789abcdef\n").unwrap();
        assert!(!key(&path).unwrap().is_open());
        assert!(key(&dir.path().join("none")).is_err());
    }
}
