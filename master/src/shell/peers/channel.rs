//! Connections between masters, and the proof that both ends may have one.
//!
//! Beneath gRPC: whoever does not know the cluster's key, or has no certificate of its
//! authority, does not get to say a word of the protocol. With a key, both ends prove that
//! they know it over fresh random numbers; what follows is in clear text, so a key keeps
//! strangers and other clusters away, and TLS is for networks that others can write to.

use super::PATIENCE;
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
use tepui_server::{
    listener::Stop,
    protocol_detect::{Begun, beginning},
    reload::{Live, Reload},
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

/// What a connection is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// What masters say to each other.
    Members,
    /// What clients ask a master that does not lead: [`crate::doors::forward`]. Apart from the others, so
    /// that it has threads and bounds of its own.
    Clients,
}

/// How a connection for clients goes on, once both ends have proved what they must; others go on with
/// HTTP/2 at once.
const CLIENTS: &[u8; 8] = b"TEPUICLI";
/// Requests of clients at a time on one connection, and bytes of each answer that may wait: together they
/// fit into the connection's window, so that one who reads slowly holds up nobody else.
pub(crate) const REQUESTS: u32 = 1024;
const ANSWER: u32 = 64 << 10;

/// How a connection with a key begins.
const GREETING: &[u8; 8] = b"TEPUIKEY";
/// Bytes of random numbers and of proofs.
const NONCE: usize = 32;
/// Sent by a server that does not accept the proof, before it closes.
const REFUSED: &[u8; 8] = b"WRONGKEY";
const ACCEPTED: &[u8; 8] = b"WELCOME!";
/// Connections that have not proved anything yet; a cluster has a few masters. The oldest gives way to
/// the next one, so that nobody keeps a master out by saying nothing.
const STRANGERS: usize = 64;
/// A peer that takes nothing for this long is cut off: a connection that lived through a partition
/// waits for its next retransmission, which may be seconds after the end; a new one does not.
const STALLED: Duration = Duration::from_secs(2);
/// A connection takes a round trip or two; one whose first packets were lost is better begun anew.
const DIAL: Duration = Duration::from_millis(1500);

/// Who may connect.
#[derive(Clone)]
pub(crate) enum Security {
    /// Everybody who reaches the port.
    Open,
    /// Who knows the key.
    Key(Live<hmac::Key>),
    /// Who has a certificate of the authority.
    Tls(Live<Ends>),
}

/// What both ends of a connection over TLS do.
pub(crate) type Ends = (Arc<ServerConfig>, Arc<ClientConfig>);

impl fmt::Debug for Security {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Security::Open => "Open",
            Security::Key(_) => "Key",
            Security::Tls(_) => "Tls",
        })
    }
}

/// Bytes both ways.
trait Io: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Io for T {}

/// A connection that has proved what it must.
pub(crate) struct Connection(Box<dyn Io>);

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(context, buffer)
    }
}

impl AsyncWrite for Connection {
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

impl Connected for Connection {
    type ConnectInfo = ();

    fn connect_info(&self) {}
}

impl Security {
    /// The key in a file: its content without white space at the ends. A file that changes is read again
    /// for connections to come; those that are there stay.
    ///
    /// # Errors
    /// It cannot be read, or is too short to be a secret.
    pub(crate) fn key(path: &Path, reload: &Reload) -> Result<Security> {
        let file = path.to_owned();
        let read = move || -> Result<hmac::Key> {
            let text = std::fs::read(&file).with_context(|| {
                format!("--cluster_key_file: {} cannot be read", file.display())
            })?;
            let key = text.trim_ascii();
            ensure!(
                key.len() >= 16,
                "--cluster_key_file: the key in {} is shorter than 16 bytes; \
                 `openssl rand -hex 32` makes one",
                file.display()
            );
            Ok(hmac::Key::new(hmac::HMAC_SHA256, key))
        };
        let key = reload.live("--cluster_key_file", vec![path.to_owned()], read)?;
        Ok(Security::Key(key))
    }

    /// Certificate, key and authority in PEM files; both ends show theirs. Files that change are read
    /// again for connections to come.
    ///
    /// # Errors
    /// The file that cannot be used.
    pub(crate) fn tls(files: [&Path; 3], reload: &Reload) -> Result<Security> {
        let files = files.map(Path::to_owned);
        let [certificate, key, authority] = files.clone();
        let read = move || -> Result<Ends> {
            let own = tls::certificates(&certificate).context("--peer_tls_cert_file")?;
            let own_key = tls::key(&key).context("--peer_tls_key_file")?;
            let authorities = tls::authorities(&authority).context("--peer_tls_ca_file")?;
            tls::mutual(own, own_key, authorities).context("--peer_tls_key_file")
        };
        let ends = reload.live("--peer_tls_cert_file", files.into(), read)?;
        Ok(Security::Tls(ends))
    }

    /// Whether anybody who reaches the port may connect.
    pub(crate) fn is_open(&self) -> bool {
        matches!(self, Security::Open)
    }

    /// A connection to the master at `address`, for one purpose: what one stream waits for does
    /// not hold up another.
    ///
    /// # Errors
    /// It cannot be reached, or one end does not accept the other.
    pub(crate) async fn connect(&self, address: &str) -> Result<Channel> {
        self.connect_for(Purpose::Members, address).await
    }

    /// The same for what is not between masters.
    ///
    /// # Errors
    /// As above.
    pub(crate) async fn connect_for(&self, purpose: Purpose, address: &str) -> Result<Channel> {
        let (security, to) = (self.clone(), address.to_owned());
        let connector = tower::service_fn(move |_| {
            let (security, to) = (security.clone(), to.clone());
            async move {
                let connected = tokio::time::timeout(DIAL, security.dial(purpose, &to)).await;
                match connected {
                    Ok(Ok(connection)) => Ok(TokioIo::new(connection)),
                    Ok(Err(error)) => Err(io::Error::other(format!("{error:#}"))),
                    Err(_) => Err(io::Error::other("it does not answer")),
                }
            }
        });
        let (stream, connection) = match purpose {
            Purpose::Members => (4 << 20, 8 << 20),
            Purpose::Clients => (ANSWER, ANSWER * REQUESTS),
        };
        // The scheme is not looked at: the connection is made above.
        let endpoint = Endpoint::from_shared(format!("http://{address}"))
            .with_context(|| format!("{address:?} is not of the form host:port"))?
            .initial_stream_window_size(stream)
            .initial_connection_window_size(connection)
            .http2_keep_alive_interval(Duration::from_secs(2))
            .keep_alive_timeout(Duration::from_secs(5));
        let connected = endpoint.connect_with_connector(connector).await;
        connected.map_err(|error| {
            let error = tepui_errors::chain(&error);
            anyhow::anyhow!("master {address} cannot be reached: {error}")
        })
    }

    async fn dial(&self, purpose: Purpose, address: &str) -> Result<Connection> {
        let mut connection = self.reach(address).await?;
        if purpose == Purpose::Clients {
            connection.write_all(CLIENTS).await?;
        }
        Ok(connection)
    }

    async fn reach(&self, address: &str) -> Result<Connection> {
        let mut socket = TcpStream::connect(address).await?;
        prepare(&socket);
        match self {
            Security::Open => Ok(Connection(Box::new(socket))),
            Security::Key(key) => {
                prove(&mut socket, &key.now()).await?;
                Ok(Connection(Box::new(socket)))
            }
            Security::Tls(ends) => {
                let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
                let host = host.trim_matches(['[', ']']).to_owned();
                let name = ServerName::try_from(host).context("no name for a certificate")?;
                let stream = TlsConnector::from(ends.now().1.clone())
                    .connect(name, socket)
                    .await
                    .context("its certificate was not accepted, or ours was not")?;
                Ok(Connection(Box::new(stream)))
            }
        }
    }

    async fn welcome(&self, socket: TcpStream) -> Result<(Purpose, Connection)> {
        let mut connection = self.check(socket).await?;
        let start = beginning(&mut connection, CLIENTS).await?;
        let mut start = start.context("it said nothing")?;
        let purpose = match start.starts_with(CLIENTS) {
            true => Purpose::Clients,
            false => Purpose::Members,
        };
        if purpose == Purpose::Clients {
            start.advance(CLIENTS.len());
        }
        let rest = connection;
        Ok((purpose, Connection(Box::new(Begun { start, rest }))))
    }

    async fn check(&self, mut socket: TcpStream) -> Result<Connection> {
        prepare(&socket);
        match self {
            Security::Open => {
                // Who says nothing is a stranger here, too.
                socket.readable().await?;
                Ok(Connection(Box::new(socket)))
            }
            Security::Key(key) => {
                demand(&mut socket, &key.now()).await?;
                Ok(Connection(Box::new(socket)))
            }
            Security::Tls(ends) => {
                let stream = TlsAcceptor::from(ends.now().0.clone())
                    .accept(socket)
                    .await?;
                Ok(Connection(Box::new(stream)))
            }
        }
    }

    /// Accepts connections until told to stop; those that prove what they must come out, those for
    /// `clients` there.
    pub(crate) fn accept(
        &self,
        listener: TcpListener,
        clients: mpsc::Sender<Connection>,
        stop: Stop,
    ) -> mpsc::Receiver<io::Result<Connection>> {
        // Each waits for nobody but the server's loop.
        let (accepted, connections) = mpsc::channel(16);
        let security = self.clone();
        tokio::spawn(async move {
            let mut strangers = Strangers::default();
            loop {
                let next = tokio::select! {
                    next = listener.accept() => next,
                    () = stop.stopped() => return,
                };
                let (socket, peer) = match next {
                    Ok(next) => next,
                    Err(error) => {
                        tracing::warn!(%error, "a master's connection could not be accepted");
                        tokio::time::sleep(Duration::from_millis(20)).await;
                        continue;
                    }
                };
                let (security, accepted) = (security.clone(), accepted.clone());
                let clients = clients.clone();
                let task = tokio::spawn(async move {
                    match tokio::time::timeout(PATIENCE, security.welcome(socket)).await {
                        // No stranger any more. Nobody takes it when the server has stopped.
                        Ok(Ok((purpose, connection))) => drop(tokio::spawn(async move {
                            let _ = match purpose {
                                Purpose::Members => accepted.send(Ok(connection)).await.is_ok(),
                                Purpose::Clients => clients.send(connection).await.is_ok(),
                            };
                        })),
                        Ok(Err(error)) => {
                            let error = format!("{error:#}");
                            tracing::warn!(%peer, error, "a connection to the masters' port is refused");
                        }
                        Err(_) => {
                            tracing::warn!(%peer, "a connection to the masters' port said nothing")
                        }
                    }
                });
                strangers.add(peer.ip(), task.abort_handle());
            }
        });
        connections
    }
}

/// Connections that have to prove something, oldest first.
#[derive(Default)]
struct Strangers(VecDeque<(IpAddr, AbortHandle)>);

impl Strangers {
    /// Takes one more in. When there are too many, the oldest goes of the address that has most: a
    /// member is alone at its own.
    fn add(&mut self, address: IpAddr, task: AbortHandle) {
        self.0.retain(|(_, task)| !task.is_finished());
        self.0.push_back((address, task));
        if self.0.len() <= STRANGERS {
            return;
        }
        let count = |address| self.0.iter().filter(|(it, _)| *it == address).count();
        let most = self.0.iter().map(|(it, _)| count(*it)).max();
        let first = self.0.iter().position(|(it, _)| Some(count(*it)) == most);
        if let Some((peer, task)) = first.and_then(|it| self.0.remove(it)) {
            tracing::warn!(%peer, "too many silent connections to the masters' port: the oldest is closed");
            task.abort();
        }
    }
}

fn prepare(socket: &TcpStream) {
    // A kernel without these is slower to notice, no more.
    let _ = socket.set_nodelay(true);
    let stalled = STALLED.as_millis() as u32;
    let _ = rustix::net::sockopt::set_tcp_user_timeout(socket, stalled);
}

fn proof(key: &hmac::Key, who: &[u8], client: &[u8], server: &[u8]) -> hmac::Tag {
    let mut context = hmac::Context::with_key(key);
    for part in [b"tepui masters 1 ".as_slice(), who, client, server] {
        context.update(part);
    }
    context.sign()
}

fn is_proof(key: &hmac::Key, who: &[u8], client: &[u8], server: &[u8], tag: &[u8]) -> bool {
    let mut message = b"tepui masters 1 ".to_vec();
    for part in [who, client, server] {
        message.extend_from_slice(part);
    }
    // In constant time.
    hmac::verify(key, &message, tag).is_ok()
}

fn nonce() -> Result<[u8; NONCE]> {
    let mut bytes = [0; NONCE];
    let filled = SystemRandom::new().fill(&mut bytes);
    filled.map_err(|_| anyhow::anyhow!("the system has no random numbers"))?;
    Ok(bytes)
}

/// The client's part: proves that it knows the key, and that the server does.
async fn prove(socket: &mut TcpStream, key: &hmac::Key) -> Result<()> {
    let silent = "it does not ask for the cluster's key: does it have --cluster_key_file?";
    let own = nonce()?;
    socket.write_all(GREETING).await?;
    socket.write_all(&own).await?;
    let mut answer = [0; 2 * NONCE];
    socket.read_exact(&mut answer).await.context(silent)?;
    let (theirs, tag) = answer.split_at(NONCE);
    let server_knows = is_proof(key, b"server", &own, theirs, tag);
    socket
        .write_all(proof(key, b"client", &own, theirs).as_ref())
        .await?;
    let mut end = [0; ACCEPTED.len()];
    let ended = socket.read_exact(&mut end).await;
    if !server_knows || ended.is_err() || &end != ACCEPTED {
        bail!("its cluster key is another one: is it a master of this cluster?");
    }
    Ok(())
}

/// The server's part.
async fn demand(socket: &mut TcpStream, key: &hmac::Key) -> Result<()> {
    let mut begin = [0; GREETING.len() + NONCE];
    socket.read_exact(&mut begin).await?;
    let (greeting, theirs) = begin.split_at(GREETING.len());
    ensure!(
        greeting == GREETING,
        "it did not offer a cluster key; every master needs the same --cluster_key_file"
    );
    let own = nonce()?;
    let mut answer = own.to_vec();
    answer.extend_from_slice(proof(key, b"server", theirs, &own).as_ref());
    socket.write_all(&answer).await?;
    let mut tag = [0; NONCE];
    socket.read_exact(&mut tag).await?;
    if !is_proof(key, b"client", theirs, &own, &tag) {
        let _ = socket.write_all(REFUSED).await;
        bail!("its cluster key is another one");
    }
    socket.write_all(ACCEPTED).await?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keyed(text: &str) -> Security {
        Security::Key(Live::fixed(hmac::Key::new(
            hmac::HMAC_SHA256,
            text.as_bytes(),
        )))
    }

    /// Whether each end accepts the other.
    async fn meet(client: Security, server: Security) -> (Result<(), String>, bool) {
        let listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let welcome = async {
            let (socket, _) = listener.accept().await.unwrap();
            let welcomed = server.welcome(socket).await;
            welcomed.is_ok_and(|(purpose, _)| purpose == Purpose::Clients)
        };
        let dial = async {
            let dialled = client.dial(Purpose::Clients, &address).await;
            dialled.map(|_| ()).map_err(|error| format!("{error:#}"))
        };
        tokio::join!(dial, welcome)
    }

    #[tokio::test]
    async fn the_same_key_opens() {
        let (client, server) =
            meet(keyed("one and the same key"), keyed("one and the same key")).await;
        assert!(server && client.is_ok(), "{client:?}");
    }

    #[tokio::test]
    async fn another_key_is_told() {
        let (client, server) = meet(keyed("the first cluster"), keyed("the second cluster")).await;
        assert!(!server);
        assert!(client.unwrap_err().contains("another one"));
    }

    #[tokio::test]
    async fn silent_strangers_keep_no_member_out() {
        for security in [Security::Open, keyed("one and the same key")] {
            let listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
            let address = listener.local_addr().unwrap();
            let stop = Stop::new();
            let (clients, _none) = mpsc::channel(1);
            let mut members = security.accept(listener, clients, stop.clone());
            let mut silent = Vec::new();
            for _ in 0..STRANGERS + 26 {
                silent.push(TcpStream::connect(address).await.unwrap());
            }
            let address = address.to_string();
            let dialled = security.dial(Purpose::Members, &address).await;
            let mut member = dialled.unwrap();
            member.write_all(b"hello").await.unwrap();
            let mut welcomed = members.recv().await.unwrap().unwrap();
            let mut said = [0; 5];
            welcomed.read_exact(&mut said).await.unwrap();
            assert_eq!(&said, b"hello");
            stop.stop();
        }
    }

    #[tokio::test]
    async fn a_client_without_a_key_says_nothing_of_use() {
        let listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap())
            .await
            .unwrap();
        let (socket, _) = listener.accept().await.unwrap();
        client
            .write_all(&[b'P'; GREETING.len() + NONCE])
            .await
            .unwrap();
        let error = keyed("some key or other")
            .welcome(socket)
            .await
            .err()
            .unwrap();
        assert!(error.to_string().contains("--cluster_key_file"), "{error}");
    }

    /// A certificate for loopback with its key and its authority, as files.
    struct Certificates {
        folder: tempfile::TempDir,
    }

    impl Certificates {
        fn new() -> Certificates {
            use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
            let folder = tempfile::tempdir().unwrap();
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
                std::fs::write(folder.path().join(name), text).unwrap();
            }
            Certificates { folder }
        }

        fn security(&self) -> Security {
            let file = |name: &str| self.folder.path().join(name);
            let [certificate, key, authority] = ["cert", "key", "ca"].map(file);
            Security::tls([&certificate, &key, &authority], &Reload::default()).unwrap()
        }
    }

    #[tokio::test]
    async fn certificates_of_the_same_authority_open_and_others_do_not() {
        let (own, other) = (Certificates::new(), Certificates::new());
        let (client, server) = meet(own.security(), own.security()).await;
        assert!(server && client.is_ok(), "{client:?}");
        let (client, server) = meet(other.security(), own.security()).await;
        assert!(!server && client.is_err());
        let (_, server) = meet(keyed("a key is no certificate"), own.security()).await;
        assert!(!server);
    }

    #[test]
    fn files_of_certificates_are_checked() {
        let own = Certificates::new();
        let file = |name: &str| own.folder.path().join(name);
        let refused = |files: [&str; 3]| {
            let [certificate, key, authority] = files.map(file);
            let files = [&*certificate, &*key, &*authority];
            Security::tls(files, &Reload::default()).unwrap_err()
        };
        let error = refused(["cert", "ca", "ca"]);
        assert!(error.to_string().contains("--peer_tls_key_file"), "{error}");
        let error = refused(["key", "key", "ca"]);
        assert!(
            error.to_string().contains("--peer_tls_cert_file"),
            "{error}"
        );
    }

    #[test]
    fn short_keys_are_refused() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("key");
        std::fs::write(&path, "  short \n").unwrap();
        let key = |path: &Path| Security::key(path, &Reload::default());
        let error = key(&path).unwrap_err().to_string();
        assert!(error.contains("shorter than 16 bytes"), "{error}");
        std::fs::write(&path, "0123456789abcdef\n").unwrap();
        assert!(!key(&path).unwrap().is_open());
        assert!(key(&folder.path().join("none")).is_err());
    }
}
