//! One port: HTTP/1.1 and HTTP/2, gRPC among it, in clear text or over TLS.

use crate::{
    auth::Authority,
    http_middleware::{self, Caller},
    login_throttle::Guesses,
    connection_limits::{Guest, Guests},
    header_timeout::Heard,
    links::Granted,
    protocol_detect::{self, Io, Opened},
    port_owner,
    reload::Live,
    log_throttle::Repeats,
    system,
    tls::Tls,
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
const RESERVE: usize = 128;
/// Connections that may wait to be accepted; the kernel may allow fewer. All agents come at
/// once after a master's restart, and those beyond it are reset.
const BACKLOG: u32 = 16_384;
/// A client that has begun to speak has so long for the first word, a TLS handshake, and then for the headers of each request.
const HEADER_PATIENCE: Duration = Duration::from_secs(30);
/// Bytes of headers taken.
const MAX_HEADERS: usize = 64 << 10;
/// Windows of HTTP/2: a stream must be able to carry the offers of a large cluster.
const STREAM_WINDOW: u32 = 1 << 20;
const CONNECTION_WINDOW: u32 = 4 << 20;
/// Requests at a time on one connection of HTTP/2.
const STREAMS: u32 = 200;
/// Requests of one connection that were reset and not looked at yet; then it ends.
const RESETS: usize = 20;
/// A client that is sent something and takes none of it for this long is cut off: what
/// waits for it costs memory, and its end is what frees the rest.
const READ_PATIENCE: Duration = Duration::from_secs(60);
/// A silent connection is asked after so long whether the other end is still there.
const SILENCE: Duration = Duration::from_secs(60);
/// How long open requests may take to finish at shutdown.
const DRAIN: Duration = Duration::from_secs(2);

/// A listening socket that is not served yet.
#[derive(Debug)]
pub struct Listener {
    listener: TcpListener,
    address: SocketAddr,
    name: Arc<str>,
    tls: Option<Tls>,
    authority: Live<Authority>,
}

/// What a port bears; tests have less patience.
#[derive(Debug, Clone, Copy)]
struct Limits {
    /// Connections at a time.
    places: usize,
    /// For what a client has begun to say.
    headers: Duration,
    /// For a client to take something of an answer.
    taking: Duration,
}

impl Limits {
    fn of_process() -> Limits {
        Limits::of(system::open_files())
    }

    /// Of a process that may open so many files.
    fn of(files: usize) -> Limits {
        let reserve = (files / 4).clamp(RESERVE, 16 * RESERVE);
        Limits {
            places: files.saturating_sub(reserve).clamp(1, MAX_CONNECTIONS),
            headers: HEADER_PATIENCE,
            taking: READ_PATIENCE,
        }
    }
}

/// Stops a served listener.
#[derive(Debug, Clone)]
pub struct Stop {
    sender: Arc<watch::Sender<bool>>,
}

impl Stop {
    /// A signal that nobody waits for yet.
    pub fn new() -> Stop {
        Stop {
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

impl Default for Stop {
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
        let listener = listen(address).map_err(|error| port_owner::explain(address, &error))?;
        let address = listener.local_addr()?;
        Ok(Listener {
            listener,
            address,
            name: "".into(),
            tls: None,
            authority: Live::fixed(Authority::open()),
        })
    }

    /// With the host name that clients are told to come to.
    #[must_use]
    pub fn named(mut self, name: &str) -> Listener {
        self.name = name.into();
        self
    }

    /// Speaking TLS, when there are settings for it.
    #[must_use]
    pub fn over(mut self, tls: Option<Tls>) -> Listener {
        self.tls = tls;
        self
    }

    /// Knowing who can prove who it is: when there are too many connections, those of others go.
    #[must_use]
    pub fn knowing(mut self, authority: Live<Authority>) -> Listener {
        self.authority = authority;
        self
    }

    /// Where it listens.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Serves until told to stop; open requests get a moment to finish.
    pub async fn serve(self, router: Router, stop: Stop) {
        self.serve_within(router, stop, Limits::of_process()).await;
    }

    async fn serve_within(self, router: Router, stop: Stop, limits: Limits) {
        let graceful = GracefulShutdown::new();
        let guests = Guests::new(limits.places, self.authority);
        tokio::spawn(sweep(guests.clone(), limits, stop.clone()));
        let port = Arc::new(Port {
            router,
            http: protocols(),
            tls: self.tls,
            name: self.name,
            patience: limits.headers,
            stop: stop.clone(),
            guesses: Arc::default(),
            problems: Repeats::default(),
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
                        guests.make_room();
                    }
                    port.tell(
                        None,
                        "a connection could not be accepted",
                        &error.to_string(),
                    );
                    tokio::time::sleep(Duration::from_millis(20)).await;
                    continue;
                }
            };
            let Some(guest) = guests.admit(peer).await else {
                let problem = format!("all {} places are taken", limits.places);
                port.tell(Some(peer), "a connection is refused", &problem);
                continue;
            };
            let place = guest.clone();
            let attended = port.clone().attend(socket, peer, guest, graceful.watcher());
            let task = tokio::spawn(attended);
            place.runs_in(task.abort_handle());
        }
        drop(self.listener);
        // Streams never end by themselves: they are cut after the moment.
        let _ = tokio::time::timeout(DRAIN, graceful.shutdown()).await;
    }
}

/// What all connections of a port have in common.
struct Port {
    router: Router,
    http: auto::Builder<TokioExecutor>,
    tls: Option<Tls>,
    name: Arc<str>,
    /// For a client that has begun.
    patience: Duration,
    stop: Stop,
    guesses: Arc<Guesses>,
    problems: Repeats,
}

impl Port {
    /// Logs what strangers may cause as often as they like.
    fn tell(&self, peer: Option<SocketAddr>, what: &'static str, problem: &str) {
        if let Some(times) = self.problems.count(problem) {
            let peer = peer.map(tracing::field::display);
            tracing::warn!(peer, problem, times, "{what}");
        }
    }

    /// Serves a connection until its end.
    async fn attend(
        self: Arc<Self>,
        socket: TcpStream,
        peer: SocketAddr,
        guest: Arc<Guest>,
        watcher: Watcher,
    ) {
        // Apart: an agent's link outlasts it, and needs a small part of its room.
        let link = Box::pin(self.answer(socket, peer, guest, watcher)).await;
        if let Some(link) = link
            && let Err(error) = link.carry().await
        {
            tracing::debug!(%peer, %error, "a link ended");
        }
    }

    /// Serves a connection for as long as it speaks HTTP; what it goes on as.
    async fn answer(
        self: Arc<Self>,
        socket: TcpStream,
        peer: SocketAddr,
        guest: Arc<Guest>,
        watcher: Watcher,
    ) -> Option<Granted> {
        // Latency of small frames matters more than their number.
        let _ = socket.set_nodelay(true);
        // A kernel without it leaves such clients to their own time-outs.
        let stalled = READ_PATIENCE.as_millis() as u32;
        let _ = sockopt::set_tcp_user_timeout(&socket, stalled);
        let _ = sockopt::set_tcp_keepidle(&socket, SILENCE);
        let _ = sockopt::set_socket_keepalive(&socket, true);
        let is_near = socket.local_addr().is_ok_and(|it| it.ip().is_loopback());
        let opened = async {
            // Some clients open a connection long before they need it.
            let _ = socket.peek(&mut [0]).await;
            timeout(self.patience, protocol_detect::open(socket, self.tls.as_ref())).await
        };
        let opened = tokio::select! {
            opened = opened => opened,
            () = self.stop.stopped() => return None,
        };
        let Opened {
            io,
            is_http2,
            is_safe,
            principal,
        } = match opened {
            Ok(Ok(Some(opened))) => opened,
            Ok(Ok(None)) | Err(_) => {
                tracing::debug!(%peer, "a connection said too little");
                return None;
            }
            Ok(Err(error)) => {
                self.tell(
                    Some(peer),
                    "a connection did not come about",
                    &error.to_string(),
                );
                return None;
            }
        };
        let caller = Arc::new(Caller {
            guest: guest.clone(),
            guesses: self.guesses.clone(),
            peer,
            name: is_near.then(|| self.name.clone()),
            is_safe,
            principal: principal.and_then(|it| it.try_into().ok()),
            link: Mutex::default(),
        });
        let (router, asks) = (self.router.clone(), caller.clone());
        let service = tower::service_fn(move |request: http::Request<Incoming>| {
            // Apart: a stream keeps the room of this future for as long as it lasts, and each agent has one.
            Box::pin(http_middleware::answer(router.clone(), request, asks.clone()))
        });
        let (http, io): (_, Box<dyn Io>) = match is_http2 {
            true => (self.http.clone().http2_only(), io),
            false => (
                self.http.clone().http1_only(),
                Box::new(Heard { io, guest }),
            ),
        };
        let service = TowerToHyperService::new(service);
        let connection = http.serve_connection_with_upgrades(TokioIo::new(io), service);
        // What goes wrong on one connection is the client's to know.
        if let Err(error) = watcher.watch(connection.into_owned()).await {
            tracing::debug!(%peer, error, "a connection ended");
        }
        let link = caller.link.lock();
        link.unwrap_or_else(PoisonError::into_inner).take()
    }
}

/// How HTTP is spoken.
fn protocols() -> auto::Builder<TokioExecutor> {
    let mut builder = auto::Builder::new(TokioExecutor::new());
    builder
        .http1()
        // As Mesos writes them: some clients compare.
        .title_case_headers(true)
        // It would run between requests, too.
        .header_read_timeout(None)
        .max_buf_size(MAX_HEADERS)
        .half_close(false);
    builder
        .http2()
        .timer(TokioTimer::new())
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_header_list_size(MAX_HEADERS as u32)
        .max_concurrent_streams(STREAMS)
        .max_pending_accept_reset_streams(RESETS)
        .keep_alive_interval(Some(Duration::from_secs(20)))
        .keep_alive_timeout(Duration::from_secs(20));
    builder
}

/// Cuts off those that take nothing, or come to no end, until told to stop.
async fn sweep(guests: Arc<Guests>, limits: Limits, stop: Stop) {
    let interval = limits.taking.min(limits.headers) / 10;
    loop {
        tokio::select! {
            () = tokio::time::sleep(interval) => guests.sweep(limits.taking, limits.headers),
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

    async fn served() -> (SocketAddr, Stop, tokio::task::JoinHandle<()>) {
        served_within(Limits::of_process()).await
    }

    async fn served_within(limits: Limits) -> (SocketAddr, Stop, tokio::task::JoinHandle<()>) {
        let listener = Listener::bind(([127, 0, 0, 1], 0).into()).await.unwrap();
        let (address, stop) = (listener.address(), Stop::new());
        let large = get(async || vec![b'x'; 6 << 20]);
        let router = Router::new().route("/", get(async || "hello"));
        let router = router.route("/large", large);
        let task = tokio::spawn(listener.serve_within(router, stop.clone(), limits));
        (address, stop, task)
    }

    async fn exchange(address: SocketAddr, request: &[u8]) -> String {
        let mut socket = tokio::net::TcpStream::connect(address).await.unwrap();
        // The server may answer and close before it has read everything.
        let _ = socket.write_all(request).await;
        let mut answer = Vec::new();
        let _ = socket.read_to_end(&mut answer).await;
        String::from_utf8_lossy(&answer).into_owned()
    }

    #[test]
    fn connections_leave_files_for_disks_and_masters() {
        for (files, places) in [
            (256, 128),
            (1_024, 768),
            (4_096, 3_072),
            (65_536, 63_488),
            (1 << 30, MAX_CONNECTIONS),
            (100, 1),
        ] {
            assert_eq!(Limits::of(files).places, places, "{files} files");
        }
    }

    #[tokio::test]
    async fn serves_and_stops() {
        let (address, stop, task) = served().await;
        let request = b"GET / HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n";
        assert!(exchange(address, request).await.ends_with("hello"));
        stop.stop();
        task.await.unwrap();
        assert!(tokio::net::TcpStream::connect(address).await.is_err());
    }

    /// Of 20 requests of one HTTP/2 connection that takes nothing.
    #[tokio::test]
    async fn a_window_of_nothing_holds_few_answers_and_not_for_long() {
        let (address, stop, _task) = served_within(Limits {
            taking: Duration::from_millis(300),
            ..Limits::of_process()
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
        let mut answer = Vec::new();
        // It is cut off: the end comes.
        let _ = socket.read_to_end(&mut answer).await;
        let (mut made, mut rest) = (0, &answer[..]);
        while let [a, b, c, kind, _, _, _, _, _, tail @ ..] = rest {
            // HEADERS.
            made += usize::from(*kind == 1);
            rest = &tail[u32::from_be_bytes([0, *a, *b, *c]) as usize..];
        }
        assert_eq!(made, 2);
        stop.stop();
    }

    #[tokio::test]
    async fn silent_connections_give_their_places_to_others() {
        let (address, stop, _task) = served_within(Limits {
            places: 8,
            ..Limits::of_process()
        })
        .await;
        let mut silent = Vec::new();
        for _ in 0..20 {
            silent.push(tokio::net::TcpStream::connect(address).await.unwrap());
        }
        let request = b"GET / HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n";
        assert!(exchange(address, request).await.ends_with("hello"));
        stop.stop();
    }

    #[tokio::test]
    async fn oversized_headers_are_refused_and_others_served() {
        let (address, stop, _task) = served().await;
        let mut request = b"GET / HTTP/1.1\r\nHost: x\r\nX: ".to_vec();
        request.extend(std::iter::repeat_n(b'a', 200_000));
        request.extend_from_slice(b"\r\n\r\n");
        assert!(
            exchange(address, &request)
                .await
                .starts_with("HTTP/1.1 431")
        );
        let request = b"GET / HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n";
        assert!(exchange(address, request).await.ends_with("hello"));
        stop.stop();
    }

    #[tokio::test]
    async fn connections_that_say_too_little_are_closed() {
        let (address, stop, _task) = served_within(Limits {
            headers: Duration::from_millis(50),
            ..Limits::of_process()
        })
        .await;
        async fn asks(socket: &mut TcpStream) {
            let request = b"GET / HTTP/1.1\r\nHost: x\r\n\r\n";
            socket.write_all(request).await.unwrap();
            let mut answer = Vec::new();
            while !answer.ends_with(b"hello") {
                assert!(socket.read_buf(&mut answer).await.unwrap() > 0, "closed");
            }
        }
        let mut kept = TcpStream::connect(address).await.unwrap();
        let mut silent = TcpStream::connect(address).await.unwrap();
        asks(&mut kept).await;
        for beginning in ["P", "PRI * HTTP/2.0\r\n", "GET / HT"] {
            let mut socket = tokio::net::TcpStream::connect(address).await.unwrap();
            socket.write_all(beginning.as_bytes()).await.unwrap();
            let mut answer = Vec::new();
            let _ = socket.read_to_end(&mut answer).await;
            assert!(answer.is_empty(), "{beginning:?}: {answer:?}");
        }
        // Those that have said nothing meanwhile are there, whatever they said before.
        asks(&mut kept).await;
        asks(&mut silent).await;
        // Also a second request has to come to an end.
        kept.write_all(b"GET / HT").await.unwrap();
        while kept.read_u8().await.is_ok() {}
        stop.stop();
    }
}
