//! TCP listener that serves HTTP/1.1, HTTP/2 and gRPC on one port, in plaintext or over TLS.

use crate::{
    auth::BasicAuthenticator,
    http::{
        connection_limits::{ConnectionSlot, ConnectionTracker},
        http_middleware::{self, ConnectionContext},
        http1_io::Http1Io,
        port_owner,
        protocol_detect::{self, AsyncStream, DetectedConnection},
    },
    links::{AcceptedUpgrade, close_order},
    observability::{log_throttle::LogThrottle, system},
    reload::Reloadable,
    security::{login_throttle::LoginThrottle, tls::ListenerTls},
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
use parking_lot::Mutex;
use rustix::{io::Errno, net::sockopt};
use std::{net::SocketAddr, sync::Arc, time::Duration};
use tokio::{
    net::{TcpListener, TcpSocket, TcpStream},
    sync::watch,
    time::timeout,
};

/// Maximum number of connections, regardless of the open-file limit. Each agent and scheduler holds
/// one or two.
const MAX_CONNECTIONS: usize = 200_000;
/// Minimum number of file descriptors reserved for other uses: logs, disks, other masters and
/// tasks.
const MIN_RESERVED_FDS: usize = 128;
/// Length of the accept queue; the kernel may cap it. After a master restart all agents connect at
/// once, and connections beyond the backlog are reset.
const BACKLOG: u32 = 16_384;
/// Timeout, from the first byte, for protocol detection and the TLS handshake, and then for the
/// headers of each request.
const HEADER_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum size of the request headers.
const MAX_HEADER_BYTES: usize = 64 << 10;
/// HTTP/2 flow-control windows. A stream must be able to carry the offers of a large cluster.
const STREAM_WINDOW: u32 = 1 << 20;
const CONNECTION_WINDOW: u32 = 4 << 20;
/// Maximum number of concurrent requests per HTTP/2 connection.
const MAX_CONCURRENT_STREAMS: u32 = 200;
/// Maximum number of HTTP/2 streams that were reset before being accepted. Above it, the connection
/// is closed.
const MAX_PENDING_RESETS: usize = 20;
/// A client that reads none of its pending data for this long is disconnected. Its buffered
/// responses use memory that only closing the connection frees.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// Idle time before TCP keepalive probes start.
const TCP_KEEPALIVE_IDLE: Duration = Duration::from_secs(60);
/// How long in-flight requests may take to finish at shutdown.
const SHUTDOWN_GRACE_PERIOD: Duration = Duration::from_secs(2);

/// A bound socket that is not being served yet.
#[derive(Debug)]
pub struct Listener {
    listener: TcpListener,
    address: SocketAddr,
    host_name: Arc<str>,
    tls: Option<ListenerTls>,
    authority: Reloadable<BasicAuthenticator>,
    closes_links_last: bool,
}

/// Connection limit and timeouts of a listener. Tests use lower values.
#[derive(Debug, Clone, Copy)]
struct ListenerLimits {
    /// Maximum number of concurrent connections.
    max_connections: usize,
    /// Timeout for completing a handshake or request headers.
    header_timeout: Duration,
    /// Timeout for a client that does not read its response.
    stall_timeout: Duration,
}

impl ListenerLimits {
    fn for_process() -> ListenerLimits {
        ListenerLimits::for_open_file_limit(system::open_file_limit())
    }

    /// Returns the limits for a process with the given open-file limit.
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

/// Signal that shuts down a running listener.
#[derive(Debug, Clone)]
pub struct ShutdownSignal {
    sender: Arc<watch::Sender<bool>>,
}

impl ShutdownSignal {
    /// Creates a signal that has not been triggered.
    pub fn new() -> ShutdownSignal {
        ShutdownSignal {
            sender: Arc::new(watch::channel(false).0),
        }
    }

    /// Triggers the signal, waking all waiters.
    pub fn stop(&self) {
        self.sender.send_replace(true);
    }

    /// Waits until the signal is triggered.
    pub async fn stopped(&self) {
        // Cannot fail: `self` keeps the sender alive.
        let _ = self.sender.subscribe().wait_for(|it| *it).await;
    }
}

impl Default for ShutdownSignal {
    fn default() -> Self {
        Self::new()
    }
}

impl Listener {
    /// Binds to `address`. Port 0 selects a free port.
    ///
    /// # Errors
    /// The address is in use or does not belong to this host. The message names the address and the
    /// process that holds it.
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
            closes_links_last: false,
        })
    }

    /// Sets the host name that is advertised to clients.
    #[must_use]
    pub fn with_host_name(mut self, name: &str) -> Listener {
        self.host_name = name.into();
        self
    }

    /// Enables TLS if `tls` is set.
    #[must_use]
    pub fn with_tls(mut self, tls: Option<ListenerTls>) -> Listener {
        self.tls = tls;
        self
    }

    /// Sets the accounts used to identify authenticated connections. At the connection limit, only
    /// other connections are evicted.
    #[must_use]
    pub fn with_authority(mut self, authority: Reloadable<BasicAuthenticator>) -> Listener {
        self.authority = authority;
        self
    }

    /// Lets clients learn of a crash before agents do; see [`close_order`]. It slows the start of
    /// child processes, which copy the descriptor table.
    #[must_use]
    pub fn with_links_closed_last(mut self, is_enabled: bool) -> Listener {
        self.closes_links_last = is_enabled;
        self
    }

    /// Returns the bound address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Serves requests until `stop` is triggered, then gives in-flight requests a short grace
    /// period.
    pub async fn serve(self, router: Router, stop: ShutdownSignal) {
        self.serve_boxed(router, stop).await;
    }

    /// Boxed so that the HTTP server is compiled here, and not in every crate that awaits it.
    #[inline(never)]
    fn serve_boxed(
        self,
        router: Router,
        stop: ShutdownSignal,
    ) -> futures_util::future::BoxFuture<'static, ()> {
        Box::pin(self.serve_with_limits(router, stop, ListenerLimits::for_process()))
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
            closes_links_last: self.closes_links_last,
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
                        // Out of file descriptors: the rest of the process takes priority over
                        // unauthenticated clients.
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
        // Streaming responses never finish, so stop waiting after the grace period.
        let _ = tokio::time::timeout(SHUTDOWN_GRACE_PERIOD, graceful.shutdown()).await;
    }
}

/// State shared by all connections of a listener.
struct ListenerContext {
    router: Router,
    http: auto::Builder<TokioExecutor>,
    tls: Option<ListenerTls>,
    host_name: Arc<str>,
    closes_links_last: bool,
    /// Timeout for protocol detection and the TLS handshake, from the first byte.
    handshake_timeout: Duration,
    stop: ShutdownSignal,
    login_throttle: Arc<LoginThrottle>,
    log_throttle: LogThrottle,
}

impl ListenerContext {
    /// Logs a rate-limited warning, for errors that unauthenticated clients can trigger at will.
    fn warn_throttled(&self, peer: Option<SocketAddr>, message: &'static str, problem: &str) {
        if let Some(times) = self.log_throttle.record(problem) {
            let peer = peer.map(tracing::field::display);
            tracing::warn!(peer, problem, times, "{message}");
        }
    }

    /// Serves a connection until it closes.
    async fn serve_connection(
        self: Arc<Self>,
        socket: TcpStream,
        peer: SocketAddr,
        slot: Arc<ConnectionSlot>,
        watcher: Watcher,
    ) {
        // Boxed, because an agent link outlives this future and needs only a fraction of its
        // memory.
        let link = Box::pin(self.serve_http(socket, peer, slot, watcher)).await;
        if let Some(link) = link
            && let Err(error) = link.run().await
        {
            tracing::debug!(%peer, %error, "agent link closed");
        }
    }

    /// Serves HTTP on a connection. Returns the agent link if the connection was upgraded.
    async fn serve_http(
        self: Arc<Self>,
        socket: TcpStream,
        peer: SocketAddr,
        slot: Arc<ConnectionSlot>,
        watcher: Watcher,
    ) -> Option<AcceptedUpgrade> {
        // The latency of small frames matters more than the number of packets.
        let _ = socket.set_nodelay(true);
        // If the kernel lacks `TCP_USER_TIMEOUT`, stalled clients are left to their own timeouts.
        let stall_timeout_ms = STALL_TIMEOUT.as_millis() as u32;
        let _ = sockopt::set_tcp_user_timeout(&socket, stall_timeout_ms);
        let _ = sockopt::set_tcp_keepidle(&socket, TCP_KEEPALIVE_IDLE);
        let _ = sockopt::set_socket_keepalive(&socket, true);
        // Released when the connection ends or becomes an agent link.
        let _high_descriptor = self
            .closes_links_last
            .then(|| close_order::close_before_links(&socket));
        let is_loopback = socket.local_addr().is_ok_and(|it| it.ip().is_loopback());
        let opened = async {
            // Start the timeout at the first byte: some clients connect long before they send a
            // request.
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
            // Boxed, because a stream would otherwise keep this future's memory for its whole
            // lifetime, and every agent has a stream.
            Box::pin(http_middleware::handle_request(
                router.clone(),
                request,
                service_context.clone(),
            ))
        });
        let (http, io): (_, Box<dyn AsyncStream>) = if is_http2 {
            (self.http.clone().http2_only(), io)
        } else {
            (
                self.http.clone().http1_only(),
                Box::new(Http1Io::new(io, slot)),
            )
        };
        let service = TowerToHyperService::new(service);
        let connection = http.serve_connection_with_upgrades(TokioIo::new(io), service);
        // Errors on a single connection concern only its client, so log them at debug level.
        if let Err(error) = watcher.watch(connection.into_owned()).await {
            tracing::debug!(%peer, error, "connection closed with an error");
        }
        connection_context.upgrade.lock().take()
    }
}

/// Returns the HTTP/1 and HTTP/2 server configuration.
fn http_builder() -> auto::Builder<TokioExecutor> {
    let mut builder = auto::Builder::new(TokioExecutor::new());
    builder
        .http1()
        // Mesos sends title-case header names, and some clients compare them case-sensitively.
        .title_case_headers(true)
        // hyper's timeout would also close connections that are idle between requests.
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

/// Periodically closes connections that have stalled or whose headers timed out, until `stop` is
/// triggered.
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
    // A restart must not wait for the previous process's connections to leave TIME_WAIT.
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
        // The server may respond and close before it has read the whole request.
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

    /// The client's exit fails the writes of all responses but the first.
    #[tokio::test]
    async fn pipelined_requests_with_optional_responses_outlive_the_client() {
        let (sender, mut bodies) = tokio::sync::mpsc::channel(1);
        let router = Router::new().fallback(async move |body: String| {
            let _ = tokio::spawn(async move { sender.send(body).await }).await;
            crate::http::respond::optional(axum::response::Response::default())
        });
        let listener = Listener::bind(([127, 0, 0, 1], 0).into()).await.unwrap();
        let (address, stop) = (listener.address(), ShutdownSignal::new());
        let mut socket = TcpStream::connect(address).await.unwrap();
        for index in 100..200 {
            let request = format!("POST / HTTP/1.1\r\nContent-Length: 3\r\n\r\n{index}");
            socket.write_all(request.as_bytes()).await.unwrap();
        }
        drop(socket);
        tokio::spawn(listener.serve(router, stop.clone()));
        for index in 100..200 {
            let body = timeout(Duration::from_secs(60), bodies.recv()).await;
            assert_eq!(body, Ok(Some(index.to_string())));
        }
        stop.stop();
    }

    /// Sends 20 requests on one HTTP/2 connection that accepts no response data.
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
            // HEADERS: GET http://x/large, with END_STREAM.
            let headers = b"\x82\x86\x41\x01x\x04\x06/large";
            bytes.extend(frame(1, 5, 2 * request + 1, headers));
        }
        let mut socket = tokio::net::TcpStream::connect(address).await.unwrap();
        socket.write_all(&bytes).await.unwrap();
        let mut response = Vec::new();
        // Returns when the server closes the connection.
        let _ = socket.read_to_end(&mut response).await;
        let (mut response_count, mut rest) = (0, &response[..]);
        while let [a, b, c, kind, _, _, _, _, _, tail @ ..] = rest {
            // Count HEADERS frames.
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
        // Idle connections are still open, whether or not they sent a request earlier.
        send_request(&mut reused).await;
        send_request(&mut idle).await;
        // The header timeout also applies to later requests on a connection.
        reused.write_all(b"GET / HT").await.unwrap();
        while reused.read_u8().await.is_ok() {}
        stop.stop();
    }
}
