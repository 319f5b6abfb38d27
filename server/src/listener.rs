//! One port: HTTP/1.1 and HTTP/2, gRPC among it, in clear text or over TLS.

use crate::{
    auth::BasicAuthenticator,
    connection_limits::{ConnectionSlot, ConnectionTracker},
    header_timeout::HeaderTimeoutIo,
    http_middleware::{self, ConnectionContext},
    links::AcceptedUpgrade,
    log_throttle::LogThrottle,
    login_throttle::LoginThrottle,
    port_owner,
    protocol_detect::{self, AsyncStream, DetectedConnection},
    reload::Reloadable,
    system,
    tls::ListenerTls,
};
use axum::Router;
use hyper::body::Incoming;
use hyper_util::{
    rt::{TokioExecutor, TokioIo, TokioTimer},
    server::{
        conn::auto,
        graceful::{GracefulShutdown, Watcher},
    },
    service::TowerToHyperService,
};
use rustix::{io::Errno, net::sockopt};
use std::{
    net::SocketAddr,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};
use tokio::{
    net::{TcpListener, TcpSocket, TcpStream},
    sync::watch,
    time::timeout,
};

/// Connections at a time, however many files may be open. Every agent and every scheduler holds one or
/// two.
const MAX_CONNECTIONS: usize = 200_000;
/// Files that are left for everything else at least: logs, disks, other masters, tasks.
const MIN_RESERVED_FDS: usize = 128;
/// Connections that may wait to be accepted; the kernel may allow fewer. All agents come at
/// once after a master's restart, and those beyond it are reset.
const BACKLOG: u32 = 16_384;
/// A client that has begun to speak has so long for the first word, a TLS handshake, and then for the headers of each request.
const HEADER_TIMEOUT: Duration = Duration::from_secs(30);
/// Bytes of headers taken.
const MAX_HEADER_BYTES: usize = 64 << 10;
/// Windows of HTTP/2: a stream must be able to carry the offers of a large cluster.
const STREAM_WINDOW: u32 = 1 << 20;
const CONNECTION_WINDOW: u32 = 4 << 20;
/// Requests at a time on one connection of HTTP/2.
const MAX_CONCURRENT_STREAMS: u32 = 200;
/// Requests of one connection that were reset and not looked at yet; then it ends.
const MAX_PENDING_RESETS: usize = 20;
/// A client that is sent something and takes none of it for this long is cut off: what
/// waits for it costs memory, and its end is what frees the rest.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// A silent connection is asked after so long whether the other end is still there.
const TCP_KEEPALIVE_IDLE: Duration = Duration::from_secs(60);
/// How long open requests may take to finish at shutdown.
const SHUTDOWN_GRACE_PERIOD: Duration = Duration::from_secs(2);

/// A listening socket that is not served yet.
#[derive(Debug)]
pub struct Listener {
    listener: TcpListener,
    address: SocketAddr,
    host_name: Arc<str>,
    tls: Option<ListenerTls>,
    authority: Reloadable<BasicAuthenticator>,
}

/// What a port bears; tests have less patience.
#[derive(Debug, Clone, Copy)]
struct ListenerLimits {
    /// Connections at a time.
    max_connections: usize,
    /// For what a client has begun to say.
    header_timeout: Duration,
    /// For a client to take something of an answer.
    stall_timeout: Duration,
}

impl ListenerLimits {
    fn for_process() -> ListenerLimits {
        ListenerLimits::for_open_file_limit(system::open_file_limit())
    }

    /// Of a process that may open so many files.
    fn for_open_file_limit(open_file_limit: usize) -> ListenerLimits {
        let reserve = (open_file_limit / 4).clamp(MIN_RESERVED_FDS, 16 * MIN_RESERVED_FDS);
        ListenerLimits {
            max_connections: open_file_limit
                .saturating_sub(reserve)
                .clamp(1, MAX_CONNECTIONS),
            header_timeout: HEADER_TIMEOUT,
            stall_timeout: STALL_TIMEOUT,
        }
    }
}

/// Stops a served listener.
#[derive(Debug, Clone)]
pub struct ShutdownSignal {
    sender: Arc<watch::Sender<bool>>,
}

impl ShutdownSignal {
    /// A signal that nobody waits for yet.
    pub fn new() -> ShutdownSignal {
        ShutdownSignal {
            sender: Arc::new(watch::channel(false).0),
        }
    }

    /// Tells everybody to stop.
    pub fn stop(&self) {
        self.sender.send_replace(true);
    }

    /// Waits until told to stop.
    pub async fn stopped(&self) {
        // The sender lives as long as this.
        let _ = self.sender.subscribe().wait_for(|it| *it).await;
    }
}

impl Default for ShutdownSignal {
    fn default() -> Self {
        Self::new()
    }
}

impl Listener {
    /// Binds the address; port 0 takes a free one.
    ///
    /// # Errors
    /// The address is in use or not of this machine; the text says which address, and who has it.
    pub async fn bind(address: SocketAddr) -> std::io::Result<Listener> {
        let listener =
            listen(address).map_err(|error| port_owner::describe_bind_error(address, &error))?;
        let address = listener.local_addr()?;
        Ok(Listener {
            listener,
            address,
            host_name: "".into(),
            tls: None,
            authority: Reloadable::fixed(BasicAuthenticator::disabled()),
        })
    }

    /// With the host name that clients are told to come to.
    #[must_use]
    pub fn with_host_name(mut self, name: &str) -> Listener {
        self.host_name = name.into();
        self
    }

    /// Speaking TLS, when there are settings for it.
    #[must_use]
    pub fn with_tls(mut self, tls: Option<ListenerTls>) -> Listener {
        self.tls = tls;
        self
    }

    /// Knowing who can prove who it is: when there are too many connections, those of others go.
    #[must_use]
    pub fn with_authority(mut self, authority: Reloadable<BasicAuthenticator>) -> Listener {
        self.authority = authority;
        self
    }

    /// Where it listens.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Serves until told to stop; open requests get a moment to finish.
    pub async fn serve(self, router: Router, stop: ShutdownSignal) {
        self.serve_with_limits(router, stop, ListenerLimits::for_process())
            .await;
    }

    async fn serve_with_limits(self, router: Router, stop: ShutdownSignal, limits: ListenerLimits) {
        let graceful = GracefulShutdown::new();
        let tracker = ConnectionTracker::new(limits.max_connections, self.authority);
        tokio::spawn(run_timeout_sweeper(tracker.clone(), limits, stop.clone()));
        let context = Arc::new(ListenerContext {
            router,
            http: http_builder(),
            tls: self.tls,
            host_name: self.host_name,
            handshake_timeout: limits.header_timeout,
            stop: stop.clone(),
            login_throttle: Arc::default(),
            log_throttle: LogThrottle::default(),
        });
        loop {
            let accepted = tokio::select! {
                accepted = self.listener.accept() => accepted,
                () = stop.stopped() => break,
            };
            let (socket, peer) = match accepted {
                Ok(accepted) => accepted,
                Err(error) => {
                    if let Some(Errno::MFILE | Errno::NFILE) = Errno::from_io_error(&error) {
                        // The rest of the process needs descriptors more than strangers do.
                        tracker.evict_unauthenticated();
                    }
                    context.warn_throttled(None, "cannot accept a connection", &error.to_string());
                    tokio::time::sleep(Duration::from_millis(20)).await;
                    continue;
                }
            };
            let Some(slot) = tracker.admit(peer).await else {
                let problem = format!("connection limit of {} reached", limits.max_connections);
                context.warn_throttled(Some(peer), "rejected a connection", &problem);
                continue;
            };
            let slot_handle = slot.clone();
            let connection =
                context
                    .clone()
                    .serve_connection(socket, peer, slot, graceful.watcher());
            let task = tokio::spawn(connection);
            slot_handle.set_task(task.abort_handle());
        }
        drop(self.listener);
        // Streams never end by themselves: they are cut after the moment.
        let _ = tokio::time::timeout(SHUTDOWN_GRACE_PERIOD, graceful.shutdown()).await;
    }
}

/// What all connections of a port have in common.
struct ListenerContext {
    router: Router,
    http: auto::Builder<TokioExecutor>,
    tls: Option<ListenerTls>,
    host_name: Arc<str>,
    /// For a client that has begun.
    handshake_timeout: Duration,
    stop: ShutdownSignal,
    login_throttle: Arc<LoginThrottle>,
    log_throttle: LogThrottle,
}

impl ListenerContext {
    /// Logs what strangers may cause as often as they like.
    fn warn_throttled(&self, peer: Option<SocketAddr>, message: &'static str, problem: &str) {
        if let Some(times) = self.log_throttle.record(problem) {
            let peer = peer.map(tracing::field::display);
            tracing::warn!(peer, problem, times, "{message}");
        }
    }

    /// Serves a connection until its end.
    async fn serve_connection(
        self: Arc<Self>,
        socket: TcpStream,
        peer: SocketAddr,
        slot: Arc<ConnectionSlot>,
        watcher: Watcher,
    ) {
        // Apart: an agent's link outlasts it, and needs a small part of its room.
        let link = Box::pin(self.serve_http(socket, peer, slot, watcher)).await;
        if let Some(link) = link
            && let Err(error) = link.run().await
        {
            tracing::debug!(%peer, %error, "agent link closed");
        }
    }

    /// Serves a connection for as long as it speaks HTTP; what it goes on as.
    async fn serve_http(
        self: Arc<Self>,
        socket: TcpStream,
        peer: SocketAddr,
        slot: Arc<ConnectionSlot>,
        watcher: Watcher,
    ) -> Option<AcceptedUpgrade> {
        // Latency of small frames matters more than their number.
        let _ = socket.set_nodelay(true);
        // A kernel without it leaves such clients to their own time-outs.
        let stall_timeout_ms = STALL_TIMEOUT.as_millis() as u32;
        let _ = sockopt::set_tcp_user_timeout(&socket, stall_timeout_ms);
        let _ = sockopt::set_tcp_keepidle(&socket, TCP_KEEPALIVE_IDLE);
        let _ = sockopt::set_socket_keepalive(&socket, true);
        let is_loopback = socket.local_addr().is_ok_and(|it| it.ip().is_loopback());
        let opened = async {
            // Some clients open a connection long before they need it.
            let _ = socket.peek(&mut [0]).await;
            timeout(
                self.handshake_timeout,
                protocol_detect::detect_protocol(socket, self.tls.as_ref()),
            )
            .await
        };
        let opened = tokio::select! {
            opened = opened => opened,
            () = self.stop.stopped() => return None,
        };
        let DetectedConnection {
            io,
            is_http2,
            meets_tls_policy: is_safe,
            principal,
        } = match opened {
            Ok(Ok(Some(opened))) => opened,
            Ok(Ok(None)) | Err(_) => {
                tracing::debug!(%peer, "connection closed or timed out before its protocol was detected");
                return None;
            }
            Ok(Err(error)) => {
                self.warn_throttled(
                    Some(peer),
                    "connection handshake failed",
                    &error.to_string(),
                );
                return None;
            }
        };
        let connection_context = Arc::new(ConnectionContext {
            slot: slot.clone(),
            login_throttle: self.login_throttle.clone(),
            peer,
            loopback_name: is_loopback.then(|| self.host_name.clone()),
            meets_tls_policy: is_safe,
            principal: principal.and_then(|it| it.try_into().ok()),
            upgrade: Mutex::default(),
        });
        let (router, service_context) = (self.router.clone(), connection_context.clone());
        let service = tower::service_fn(move |request: http::Request<Incoming>| {
            // Apart: a stream keeps the room of this future for as long as it lasts, and each agent has one.
            Box::pin(http_middleware::handle_request(
                router.clone(),
                request,
                service_context.clone(),
            ))
        });
        let (http, io): (_, Box<dyn AsyncStream>) = match is_http2 {
            true => (self.http.clone().http2_only(), io),
            false => (
                self.http.clone().http1_only(),
                Box::new(HeaderTimeoutIo { io, slot }),
            ),
        };
        let service = TowerToHyperService::new(service);
        let connection = http.serve_connection_with_upgrades(TokioIo::new(io), service);
        // What goes wrong on one connection is the client's to know.
        if let Err(error) = watcher.watch(connection.into_owned()).await {
            tracing::debug!(%peer, error, "connection closed with an error");
        }
        let link = connection_context.upgrade.lock();
        link.unwrap_or_else(PoisonError::into_inner).take()
    }
}

/// How HTTP is spoken.
fn http_builder() -> auto::Builder<TokioExecutor> {
    let mut builder = auto::Builder::new(TokioExecutor::new());
    builder
        .http1()
        // As Mesos writes them: some clients compare.
        .title_case_headers(true)
        // It would run between requests, too.
        .header_read_timeout(None)
        .max_buf_size(MAX_HEADER_BYTES)
        .half_close(false);
    builder
        .http2()
        .timer(TokioTimer::new())
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_header_list_size(MAX_HEADER_BYTES as u32)
        .max_concurrent_streams(MAX_CONCURRENT_STREAMS)
        .max_pending_accept_reset_streams(MAX_PENDING_RESETS)
        .keep_alive_interval(Some(Duration::from_secs(20)))
        .keep_alive_timeout(Duration::from_secs(20));
    builder
}

/// Cuts off those that take nothing, or come to no end, until told to stop.
async fn run_timeout_sweeper(
    tracker: Arc<ConnectionTracker>,
    limits: ListenerLimits,
    stop: ShutdownSignal,
) {
    let interval = limits.stall_timeout.min(limits.header_timeout) / 10;
    loop {
        tokio::select! {
            () = tokio::time::sleep(interval) => tracker.close_timed_out(limits.stall_timeout, limits.header_timeout),
            () = stop.stopped() => return,
        }
    }
}

fn listen(address: SocketAddr) -> std::io::Result<TcpListener> {
    let socket = match address {
        SocketAddr::V4(_) => TcpSocket::new_v4(),
        SocketAddr::V6(_) => TcpSocket::new_v6(),
    }?;
    // A restart must not wait for connections of the last life to time out.
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::routing::get;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    async fn start_server() -> (SocketAddr, ShutdownSignal, tokio::task::JoinHandle<()>) {
        start_server_with_limits(ListenerLimits::for_process()).await
    }

    async fn start_server_with_limits(
        limits: ListenerLimits,
    ) -> (SocketAddr, ShutdownSignal, tokio::task::JoinHandle<()>) {
        let listener = Listener::bind(([127, 0, 0, 1], 0).into()).await.unwrap();
        let (address, stop) = (listener.address(), ShutdownSignal::new());
        let large = get(async || vec![b'x'; 6 << 20]);
        let router = Router::new().route("/", get(async || "hello"));
        let router = router.route("/large", large);
        let task = tokio::spawn(listener.serve_with_limits(router, stop.clone(), limits));
        (address, stop, task)
    }

    async fn send_raw(address: SocketAddr, request: &[u8]) -> String {
        let mut socket = tokio::net::TcpStream::connect(address).await.unwrap();
        // The server may answer and close before it has read everything.
        let _ = socket.write_all(request).await;
        let mut response = Vec::new();
        let _ = socket.read_to_end(&mut response).await;
        String::from_utf8_lossy(&response).into_owned()
    }

    #[test]
    fn connection_limit_reserves_file_descriptors() {
        for (open_file_limit, max_connections) in [
            (256, 128),
            (1_024, 768),
            (4_096, 3_072),
            (65_536, 63_488),
            (1 << 30, MAX_CONNECTIONS),
            (100, 1),
        ] {
            assert_eq!(
                ListenerLimits::for_open_file_limit(open_file_limit).max_connections,
                max_connections,
                "{open_file_limit} files"
            );
        }
    }

    #[tokio::test]
    async fn serves_and_stops() {
        let (address, stop, task) = start_server().await;
        let request = b"GET / HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n";
        assert!(send_raw(address, request).await.ends_with("hello"));
        stop.stop();
        task.await.unwrap();
        assert!(tokio::net::TcpStream::connect(address).await.is_err());
    }

    /// Of 20 requests of one HTTP/2 connection that takes nothing.
    #[tokio::test]
    async fn zero_window_client_buffers_few_responses_and_is_closed() {
        let (address, stop, _task) = start_server_with_limits(ListenerLimits {
            stall_timeout: Duration::from_millis(300),
            ..ListenerLimits::for_process()
        })
        .await;
        let frame = |kind: u8, flags: u8, stream: u32, payload: &[u8]| {
            let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
            [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
        };
        let mut bytes = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
        // SETTINGS: an initial window of 0.
        bytes.extend(frame(4, 0, 0, &[0, 4, 0, 0, 0, 0]));
        for request in 0..20 {
            // HEADERS: GET http://x/large, and no more.
            let headers = b"\x82\x86\x41\x01x\x04\x06/large";
            bytes.extend(frame(1, 5, 2 * request + 1, headers));
        }
        let mut socket = tokio::net::TcpStream::connect(address).await.unwrap();
        socket.write_all(&bytes).await.unwrap();
        let mut response = Vec::new();
        // It is cut off: the end comes.
        let _ = socket.read_to_end(&mut response).await;
        let (mut response_count, mut rest) = (0, &response[..]);
        while let [a, b, c, kind, _, _, _, _, _, tail @ ..] = rest {
            // HEADERS.
            response_count += usize::from(*kind == 1);
            rest = &tail[u32::from_be_bytes([0, *a, *b, *c]) as usize..];
        }
        assert_eq!(response_count, 2);
        stop.stop();
    }

    #[tokio::test]
    async fn idle_connections_are_evicted_for_new_ones() {
        let (address, stop, _task) = start_server_with_limits(ListenerLimits {
            max_connections: 8,
            ..ListenerLimits::for_process()
        })
        .await;
        let mut idle = Vec::new();
        for _ in 0..20 {
            idle.push(tokio::net::TcpStream::connect(address).await.unwrap());
        }
        let request = b"GET / HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n";
        assert!(send_raw(address, request).await.ends_with("hello"));
        stop.stop();
    }

    #[tokio::test]
    async fn oversized_headers_are_rejected() {
        let (address, stop, _task) = start_server().await;
        let mut request = b"GET / HTTP/1.1\r\nHost: x\r\nX: ".to_vec();
        request.extend(std::iter::repeat_n(b'a', 200_000));
        request.extend_from_slice(b"\r\n\r\n");
        assert!(
            send_raw(address, &request)
                .await
                .starts_with("HTTP/1.1 431")
        );
        let request = b"GET / HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n";
        assert!(send_raw(address, request).await.ends_with("hello"));
        stop.stop();
    }

    #[tokio::test]
    async fn incomplete_headers_time_out_but_idle_connections_stay_open() {
        let (address, stop, _task) = start_server_with_limits(ListenerLimits {
            header_timeout: Duration::from_millis(50),
            ..ListenerLimits::for_process()
        })
        .await;
        async fn send_request(socket: &mut TcpStream) {
            let request = b"GET / HTTP/1.1\r\nHost: x\r\n\r\n";
            socket.write_all(request).await.unwrap();
            let mut response = Vec::new();
            while !response.ends_with(b"hello") {
                assert!(socket.read_buf(&mut response).await.unwrap() > 0, "closed");
            }
        }
        let mut reused = TcpStream::connect(address).await.unwrap();
        let mut idle = TcpStream::connect(address).await.unwrap();
        send_request(&mut reused).await;
        for partial in ["P", "PRI * HTTP/2.0\r\n", "GET / HT"] {
            let mut socket = tokio::net::TcpStream::connect(address).await.unwrap();
            socket.write_all(partial.as_bytes()).await.unwrap();
            let mut response = Vec::new();
            let _ = socket.read_to_end(&mut response).await;
            assert!(response.is_empty(), "{partial:?}: {response:?}");
        }
        // Those that have said nothing meanwhile are there, whatever they said before.
        send_request(&mut reused).await;
        send_request(&mut idle).await;
        // Also a second request has to come to an end.
        reused.write_all(b"GET / HT").await.unwrap();
        while reused.read_u8().await.is_ok() {}
        stop.stop();
    }
}
