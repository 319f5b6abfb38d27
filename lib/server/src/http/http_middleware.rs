//! Middleware for every HTTP request and response: method check, CSRF protection, login throttling
//! and draining of unread bodies.
//!
//! Non-standard methods are rejected. A response may be ready before the request body has been read
//! (authentication failed, the path does not exist, or another master is the leader). Over HTTP/1.1
//! the next request on the connection would then start in the middle of that body. The rest of the
//! body is therefore drained if it arrives soon; otherwise the response has `Connection: close`.
//!
//! HTTP/2 could reset the stream instead, but some clients, such as curl 7.88, lose the response
//! when told to stop sending. The body is therefore drained there too.

use crate::{
    http::{connection_limits::ConnectionSlot, grpc_limits, respond, response_limits},
    links,
    security::{
        accounts, csrf, failed_logins,
        login_throttle::{LoginThrottle, is_unauthenticated},
    },
};
use axum::{Router, body::Body, extract::ConnectInfo, response::Response};
use bytes::Bytes;
use http::{HeaderValue, Method, Request, Version, header};
use http_body_util::BodyExt;
use hyper::body::{Body as _, Frame, Incoming, SizeHint};
use parking_lot::Mutex;
use std::{
    convert::Infallible,
    net::SocketAddr,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::{Duration, Instant},
};
use tepui_auth::teams::{GROUP_PREFIX, PERSON_PREFIX};
use tower::ServiceExt;

/// Time and size limits for draining an unread body. A client that is still sending when its
/// connection closes may never see the response.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);
const MAX_DRAIN_BYTES: usize = 256 << 20;

/// All standard HTTP methods except CONNECT. Extension methods (PROPFIND, PURGE ...) are not
/// supported.
const ALLOWED_METHODS: [Method; 8] = [
    Method::DELETE,
    Method::GET,
    Method::HEAD,
    Method::OPTIONS,
    Method::PATCH,
    Method::POST,
    Method::PUT,
    Method::TRACE,
];

/// Per-connection state shared by the requests on that connection.
#[derive(Debug)]
pub(crate) struct ConnectionContext {
    /// The connection's slot, to which responses are charged.
    pub(crate) slot: Arc<ConnectionSlot>,
    /// The listener's rate limit on failed logins.
    pub(crate) login_throttle: Arc<LoginThrottle>,
    pub(crate) peer: SocketAddr,
    /// This service's own host name, if the connection is over loopback.
    pub(crate) loopback_name: Option<Arc<str>>,
    /// Whether the connection uses TLS, or plaintext is allowed.
    pub(crate) meets_tls_policy: bool,
    /// The principal from the client's certificate.
    pub(crate) principal: Option<HeaderValue>,
    /// The agent link that takes over the connection after its last response.
    pub(crate) upgrade: Mutex<Option<links::AcceptedUpgrade>>,
}

impl ConnectionContext {
    /// Returns the principal of the client's certificate. Only the provider of single sign-on can say
    /// who is in its groups, so a name of theirs counts as none.
    fn certified_principal(&self) -> Option<&HeaderValue> {
        self.principal.as_ref().filter(|name| {
            let is_reserved = |prefix: &str| name.as_bytes().starts_with(prefix.as_bytes());
            !(is_reserved(PERSON_PREFIX) || is_reserved(GROUP_PREFIX))
                || self.slot.authority().teams().is_none()
        })
    }
}

/// Handles one request, passing it to the router unless it is rejected first.
///
/// # Errors
/// Never fails: the router responds to every request.
pub(crate) async fn handle_request(
    router: Router,
    mut request: Request<Incoming>,
    connection: Arc<ConnectionContext>,
) -> Result<Response, Infallible> {
    let is_http1 = request.version() < Version::HTTP_2;
    let expects_continue = request.headers().contains_key(header::EXPECT);
    let unread = UnreadBody::default();
    request
        .extensions_mut()
        .insert(ConnectInfo(connection.peer));
    // Clients must not be able to set this header.
    request.headers_mut().remove(accounts::VERIFIED_PRINCIPAL);
    if let Some(principal) = connection.certified_principal() {
        // For each request, because the host may be removed while its connection is open.
        let (authority, name) = (connection.slot.authority(), principal.to_str());
        let shared = (authority.directory().hosts).shared_principal(name.unwrap_or_default());
        let principal = shared.map_or_else(|| principal.clone(), HeaderValue::from_static);
        (request.headers_mut()).insert(accounts::VERIFIED_PRINCIPAL, principal);
    }
    connection.slot.start_request(request.headers());
    let is_grpc = respond::is_grpc(request.headers());
    let upgrade = is_grpc.then(|| links::UpgradeRequest::from_request(&mut request));
    let (upgrade, link_body) = upgrade.flatten().unzip();
    let request = request.map(|body| {
        let body = link_body.unwrap_or_else(|| {
            Body::new(RequestBody {
                body: Some(body),
                was_polled: false,
                unread: unread.clone(),
            })
        });
        if is_grpc {
            grpc_limits::limit_messages(body)
        } else {
            body
        }
    });
    let mut response = match csrf::check_request(&request, connection.loopback_name.as_deref()) {
        _ if !connection.meets_tls_policy => respond::tls_required(request.headers()),
        Some(rejection) => rejection,
        None if !ALLOWED_METHODS.contains(request.method()) => {
            respond::unknown_method(request.method())
        }
        None => {
            // Hold the permit until the response fits in the connection's quota.
            let _request_permit = connection
                .slot
                .acquire_request_permit(request.headers())
                .await;
            let response = route_throttled(router, request, &connection).await?;
            response_limits::track_response(&connection.slot, response).await
        }
    };
    if !is_grpc {
        csrf::add_security_headers(&mut response);
    }
    // The header that hyper would add stands still after the clock was set back.
    if let Ok(date) = httpdate::fmt_http_date(std::time::SystemTime::now()).try_into() {
        response.headers_mut().entry(header::DATE).or_insert(date);
    }
    if !is_grpc && !drain_body(&unread, expects_continue).await && is_http1 {
        let close = HeaderValue::from_static("close");
        response.headers_mut().insert(header::CONNECTION, close);
    }
    if let Some(upgrade) = upgrade {
        let accepted;
        (response, accepted) = upgrade.respond(response);
        if accepted.is_some() {
            *connection.upgrade.lock() = accepted;
            // Leave the request in flight, so that link traffic is not mistaken for the headers of
            // another request.
            return Ok(response);
        }
    }
    let is_optional = respond::is_optional(&response);
    connection.slot.set_response_optional(is_optional);
    // The same holds for a WebSocket.
    if response.status() != http::StatusCode::SWITCHING_PROTOCOLS {
        connection.slot.finish_request();
    }
    Ok(response)
}

/// Passes a request to the router unless the client is throttled for failed logins, and counts a
/// wrong password.
async fn route_throttled(
    router: Router,
    mut request: Request<Body>,
    connection: &ConnectionContext,
) -> Result<Response, Infallible> {
    let path = request.uri().path();
    if path == crate::web_ui::TOKEN_LOGIN_PATH || path == accounts::CRAM_MD5_RESPONSE_PATH {
        // The password is in the body, so the handler applies the throttle.
        let throttle = connection.login_throttle.clone();
        request.extensions_mut().insert(throttle);
    }
    let (throttle, peer) = (&connection.login_throttle, connection.peer);
    let Some(authorization) = request.headers().get(header::AUTHORIZATION).cloned() else {
        return router.oneshot(request).await;
    };
    let log_failure = || {
        let name = failed_logins::claimed_in(&connection.slot.authority(), &authorization);
        throttle.log.record(peer, name);
    };
    let Some(attempt) = throttle.attempt(peer, request.headers()) else {
        let response = router.oneshot(request).await?;
        if is_unauthenticated(&response) {
            log_failure();
        }
        return Ok(response);
    };
    if let Some(rejection) = throttle.reject_if_throttled(attempt, Instant::now()) {
        log_failure();
        return Ok(rejection);
    }
    accounts::check_stored_password(connection.slot.authority(), request.headers()).await;
    connection.slot.identify(request.headers());
    let is_wrong = connection.slot.has_invalid_credentials(request.headers());
    let response = router.oneshot(request).await?;
    if is_wrong {
        throttle.record_failure(attempt, Instant::now());
    } else {
        throttle.record_response(attempt, &response, Instant::now());
    }
    if is_wrong || is_unauthenticated(&response) {
        log_failure();
    }
    Ok(response)
}

/// Receives a body that is dropped before its end, together with whether it was ever polled.
type UnreadBody = Arc<Mutex<Option<(Incoming, bool)>>>;

/// The request body passed to handlers. If dropped early, it moves the remainder to [`UnreadBody`].
struct RequestBody {
    /// `None` once the body has ended.
    body: Option<Incoming>,
    was_polled: bool,
    unread: UnreadBody,
}

impl hyper::body::Body for RequestBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        self.was_polled = true;
        let Some(body) = &mut self.body else {
            return Poll::Ready(None);
        };
        let frame = ready!(Pin::new(body).poll_frame(context));
        if !matches!(frame, Some(Ok(_))) {
            self.body = None;
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(Incoming::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        let body = self.body.as_ref();
        body.map_or_else(|| SizeHint::with_exact(0), Incoming::size_hint)
    }
}

impl Drop for RequestBody {
    fn drop(&mut self) {
        if let Some(body) = self.body.take().filter(|it| !it.is_end_stream()) {
            let mut unread = self.unread.lock();
            *unread = Some((body, self.was_polled));
        }
    }
}

/// Drains the unread part of the body within the limits. Returns whether the request was fully
/// consumed.
async fn drain_body(unread: &UnreadBody, expects_continue: bool) -> bool {
    let remaining = unread.lock().take();
    let Some((mut body, was_polled)) = remaining else {
        return true;
    };
    if expects_continue && !was_polled {
        // The client is waiting for `100 Continue` before it sends the body, and gets this response
        // instead.
        return false;
    }
    let drain = async {
        let mut remaining = MAX_DRAIN_BYTES;
        while remaining > 0 {
            match body.frame().await {
                None => return true,
                Some(Err(_)) => return false,
                Some(Ok(frame)) => {
                    remaining = remaining.saturating_sub(frame.data_ref().map_or(0, Bytes::len));
                }
            }
        }
        false
    };
    // After the timeout, send the response however much is left.
    tokio::time::timeout(DRAIN_TIMEOUT, drain)
        .await
        .unwrap_or(false)
}

#[cfg(test)]
mod tests {
    use crate::http::{
        body,
        listener::{Listener, ShutdownSignal},
        respond,
    };
    use axum::{Router, extract::Request, response::Response};
    use futures_util::FutureExt as _;
    use http::StatusCode;
    use std::net::SocketAddr;
    use tokio::{
        io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
        net::TcpStream,
    };

    /// Starts a server that reads the request body only at `/read`.
    async fn start_server() -> (SocketAddr, ShutdownSignal) {
        let listener = Listener::bind(([127, 0, 0, 1], 0).into()).await.unwrap();
        let (address, stop) = (listener.address(), ShutdownSignal::new());
        let router = Router::new().fallback(async |request: Request| -> Response {
            let (parts, content) = request.into_parts();
            match parts.uri.path() {
                "/read" => match body::read(&parts.headers, content).await {
                    Ok(read) => respond::text(StatusCode::OK, read.len().to_string()),
                    Err(rejection) => *rejection,
                },
                _ => respond::text(StatusCode::UNAUTHORIZED, "unauthorized"),
            }
        });
        tokio::spawn(listener.serve(router, stop.clone()));
        (address, stop)
    }

    /// An HTTP/1.1 client with a persistent connection.
    struct TestClient(BufReader<TcpStream>);

    impl TestClient {
        async fn connect(address: SocketAddr) -> TestClient {
            TestClient(BufReader::new(TcpStream::connect(address).await.unwrap()))
        }

        /// Returns the status, whether `Connection: close` is set, and the body.
        async fn read_response(&mut self) -> (u16, bool, String) {
            let (mut status, mut closes, mut length) = (0, false, 0);
            loop {
                let mut line = String::new();
                assert!(self.0.read_line(&mut line).await.unwrap() > 0, "closed");
                let line = line.trim_end().to_ascii_lowercase();
                if let Some(rest) = line.strip_prefix("http/1.1 ") {
                    status = rest[..3].parse().unwrap();
                }
                closes |= line == "connection: close";
                if let Some(rest) = line.strip_prefix("content-length: ") {
                    length = rest.parse().unwrap();
                }
                if line.is_empty() {
                    break;
                }
            }
            let mut body = vec![0; length];
            self.0.read_exact(&mut body).await.unwrap();
            (status, closes, String::from_utf8(body).unwrap())
        }

        async fn send(&mut self, head: &str, body: &[u8]) {
            let head = format!("{head}\r\nHost: x\r\n");
            self.0.write_all(head.as_bytes()).await.unwrap();
            self.0.write_all(body).await.unwrap();
        }
    }

    /// Encodes a body with `Content-Length` or chunked transfer encoding.
    fn encode_body(length: usize, chunked: bool) -> Vec<u8> {
        let body = vec![b'x'; length];
        if !chunked {
            return [
                format!("Content-Length: {length}\r\n\r\n").into_bytes(),
                body,
            ]
            .concat();
        }
        let mut bytes = b"Transfer-Encoding: chunked\r\n\r\n".to_vec();
        for chunk in body.chunks(4000) {
            bytes.extend(format!("{:x}\r\n", chunk.len()).into_bytes());
            bytes.extend_from_slice(chunk);
            bytes.extend_from_slice(b"\r\n");
        }
        bytes.extend_from_slice(b"0\r\n\r\n");
        bytes
    }

    #[tokio::test]
    async fn connection_is_reusable_after_unread_body() {
        let (address, stop) = start_server().await;
        let mut client = TestClient::connect(address).await;
        for length in [0, 1, 10_000, 10 << 20] {
            for chunked in [false, true] {
                client
                    .send("POST /closed HTTP/1.1", &encode_body(length, chunked))
                    .await;
                let rejected = client.read_response().await;
                assert_eq!(rejected, (401, false, "unauthorized".into()), "{length}");
                client
                    .send("POST /read HTTP/1.1", &encode_body(length, chunked))
                    .await;
                assert_eq!(
                    client.read_response().await,
                    (200, false, length.to_string())
                );
            }
        }
        stop.stop();
    }

    #[tokio::test]
    async fn undrained_body_sets_connection_close() {
        let (address, stop) = start_server().await;
        // The client waits for a `100 Continue` that is never sent.
        let expect_continue = b"Expect: 100-continue\r\nContent-Length: 10\r\n\r\n";
        // The rest of the body never arrives.
        let truncated = b"Content-Length: 10\r\n\r\nabc";
        // The body exceeds the size limit and never arrives.
        let oversized = b"Content-Length: 1000000000000\r\n\r\n";
        for (path, rest, status) in [
            ("/closed", &expect_continue[..], 401),
            ("/closed", truncated, 401),
            ("/read", oversized, 413),
        ] {
            let mut client = TestClient::connect(address).await;
            client.send(&format!("POST {path} HTTP/1.1"), rest).await;
            let (actual_status, closes, _) = client.read_response().await;
            assert_eq!((actual_status, closes), (status, true), "{path}");
            let mut trailing = Vec::new();
            assert_eq!(client.0.read_to_end(&mut trailing).await.unwrap(), 0);
        }
        // If the handler reads the body, the client gets `100 Continue` and the connection stays
        // open.
        let mut client = TestClient::connect(address).await;
        client.send("POST /read HTTP/1.1", expect_continue).await;
        assert_eq!(client.read_response().await.0, 100);
        client.0.write_all(b"0123456789").await.unwrap();
        assert_eq!(client.read_response().await, (200, false, "10".into()));
        stop.stop();
    }

    /// Responding before the end of the request would also reset the stream.
    #[tokio::test]
    async fn unread_body_does_not_reset_http2_stream() {
        let (address, stop) = start_server().await;
        let socket = TcpStream::connect(address).await.unwrap();
        let (client, mut connection) = h2::client::handshake(socket).await.unwrap();
        let mut pings = connection.ping_pong().unwrap();
        tokio::spawn(connection);
        let mut client = client.ready().await.unwrap();
        let request = http::Request::post("http://x/closed").body(()).unwrap();
        let (mut response, mut request_body) = client.send_request(request, false).unwrap();
        // A response that did not wait for the body would arrive during these round trips.
        for _ in 0..20 {
            pings.ping(h2::Ping::opaque()).await.unwrap();
        }
        assert!((&mut response).now_or_never().is_none());
        request_body.send_data("0123456789".into(), true).unwrap();
        let status = response.await.unwrap().status();
        assert_eq!(status, StatusCode::UNAUTHORIZED);
        stop.stop();
    }

    #[tokio::test]
    async fn unknown_methods_are_rejected() {
        let (address, stop) = start_server().await;
        let mut client = TestClient::connect(address).await;
        for method in ["FROB", "get", "PROPFIND", "CONNECT"] {
            client
                .send(&format!("{method} /read HTTP/1.1"), &encode_body(10, false))
                .await;
            let (status, closes, text) = client.read_response().await;
            assert_eq!((status, closes), (501, false), "{method}");
            assert!(text.contains(method), "{text}");
        }
        client
            .send("PATCH /read HTTP/1.1", &encode_body(10, false))
            .await;
        assert_eq!(client.read_response().await.0, 200);
        stop.stop();
    }
}
