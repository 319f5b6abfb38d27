//! Agent link over a dedicated, upgraded HTTP/1.1 connection.
//!
//! A master has one connection per agent, and HTTP/2 uses about 35 KB on each to multiplex what is
//! only a single stream. The agent therefore sends the `Attach` call over HTTP/1.1 and requests an
//! upgrade (RFC 9110, section 7.8) to `tepui-link`. After the 101 response, both ends write the
//! [messages](crate::links::grpc_framing) that the call's request and response bodies would contain.
//! Neither end holds a buffer between messages, and TCP provides flow control.
//!
//! - A master rejects the call as gRPC does, with a status in the headers, and also names the
//!   protocol in `Upgrade`. Any other response comes from an older master or a proxy that does not
//!   support the upgrade; the agent then falls back to HTTP/2.
//! - An end that has sent nothing for [`HEARTBEAT_INTERVAL`] sends an empty message. An end that
//!   receives nothing for twice that long closes the connection.
//! - The link ends with the connection; there are no trailers. A master that shuts down does not
//!   wait for links, because the next leader sends any outstanding messages.
//!
//! To the handler this is an ordinary gRPC call, subject to the same authentication and limits.

pub mod chunking;
pub mod close_order;
pub mod grpc_framing;

use crate::http::protocol_detect::AsyncStream;
use axum::{body::Body, response::Response};
use bytes::Bytes;
use futures_util::{Stream, StreamExt, TryStreamExt, future, stream, stream::BoxStream};
use http::{HeaderMap, HeaderValue, Request, StatusCode, Uri, header};
use hyper::{
    body::{Body as _, Incoming},
    upgrade::OnUpgrade,
};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use std::{
    fmt,
    future::poll_fn,
    io,
    mem::MaybeUninit,
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};
use tepui_proto::codec;
use tepui_protocol::link::{AgentMessage, MasterMessage};
use tokio::{
    io::{AsyncWrite, ReadBuf},
    sync::oneshot,
    time::timeout,
};
use tokio_rustls::rustls;

/// Path of the gRPC call that opens an agent link.
pub const ATTACH_PATH: &str = "/tepui.agent.v1.AgentLink/Attach";
/// The route, at masters and over an agent's link, that changes its attributes and resources.
pub const RECONFIGURE_ROUTE: &str = "tepui/v1/reconfigure";

/// Metadata key of the token that matches an `Exchange` call to its request.
pub const TOKEN_METADATA: &str = "tepui-token";
/// The protocol name in the `Upgrade` header.
const UPGRADE_PROTOCOL: &str = "tepui-link";
/// Idle time after which an end sends a heartbeat.
pub const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(20);
/// A heartbeat is an empty gRPC message.
const HEARTBEAT: [u8; crate::http::grpc_limits::PREFIX_LEN] = [0; _];
/// How long to keep the connection open so that the final messages reach the peer.
const LINGER_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of bytes per socket read.
const READ_BUFFER_SIZE: usize = 32 << 10;
/// Approximate size of a batch of outgoing messages.
pub const BATCH_BYTES: usize = 32 << 10;

/// Why an upgraded link could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum LinkOpenError {
    /// The master is unreachable, so HTTP/2 would fail too.
    #[error(transparent)]
    Unreachable(io::Error),
    /// The master rejected the call. Holds the response headers, which include the gRPC status.
    #[error("the master rejected the agent link")]
    Rejected(Box<HeaderMap>),
    /// The peer does not support the upgrade; the caller should fall back to HTTP/2.
    #[error("connection upgrade failed: {0}")]
    UpgradeUnsupported(String),
}

/// The agent's end of a newly opened link.
#[derive(Debug)]
pub struct UpgradedLink(LinkSocket);

impl UpgradedLink {
    /// Opens a link to the master at `host:port`, with `headers` as the call's metadata. Has no
    /// timeout.
    ///
    /// # Errors
    /// See [`LinkOpenError`].
    pub async fn open(
        master: &str,
        tls: Option<&tepui_tls::Client>,
        headers: HeaderMap,
    ) -> Result<UpgradedLink, LinkOpenError> {
        let unsupported =
            |error: &dyn std::error::Error| LinkOpenError::UpgradeUnsupported(error.to_string());
        let address: Uri = master.parse().map_err(|it| unsupported(&it))?;
        let address = (
            address.host().unwrap_or_default(),
            address.port_u16().unwrap_or(80),
        );
        let io = tepui_tls::stream::connect(address, tls, &["http/1.1"]).await;
        let io = io.map_err(|error| {
            if is_alpn_mismatch(&error) {
                unsupported(&error)
            } else {
                LinkOpenError::Unreachable(error)
            }
        })?;
        let request = Request::post(ATTACH_PATH)
            .header(header::HOST, master)
            .header(header::CONTENT_TYPE, "application/grpc")
            .body(Body::empty());
        let mut request = request.map_err(|it| unsupported(&it))?;
        request.headers_mut().extend(headers);
        set_upgrade_headers(request.headers_mut());
        let handshake = hyper::client::conn::http1::handshake(TokioIo::new(io)).await;
        let (mut sender, connection) = handshake.map_err(|it| unsupported(&it))?;
        let upgraded = async {
            let response = sender.send_request(request).await;
            let response = response.map_err(|it| unsupported(&it))?;
            match (has_upgrade_header(response.headers()), response.status()) {
                (true, StatusCode::SWITCHING_PROTOCOLS) => hyper::upgrade::on(response)
                    .await
                    .map_err(|it| unsupported(&it)),
                (true, _) if is_rejection(response.headers()) => Err(LinkOpenError::Rejected(
                    response.into_parts().0.headers.into(),
                )),
                (_, status) => Err(LinkOpenError::UpgradeUnsupported(format!(
                    "unexpected response status {status}"
                ))),
            }
        };
        let drive_connection = async {
            // Connection errors are reported through the request.
            let _ = connection.with_upgrades().await;
            future::pending().await
        };
        tokio::select! {
            upgraded = upgraded => Ok(UpgradedLink(LinkSocket::new(TokioIo::new(upgraded?), HEARTBEAT_INTERVAL))),
            never = drive_connection => never,
        }
    }

    /// Sends the `outgoing` messages and returns the stream of the master's messages, each at most
    /// `max_len` bytes. If the link fails, the stream yields the reason.
    ///
    /// After the returned stream is dropped, messages already queued have a short time to be sent.
    pub fn exchange_messages(
        self,
        outgoing: impl Stream<Item = AgentMessage> + Send + 'static,
        max_len: usize,
    ) -> BoxStream<'static, Result<MasterMessage, String>> {
        let UpgradedLink(socket) = self;
        let (error_sender, error_receiver) = std::sync::mpsc::sync_channel(1);
        let chunks = socket.clone().read_chunks();
        let chunks = chunks.inspect_err(move |it| drop(error_sender.try_send(it.to_string())));
        let reader = grpc_framing::MessageReader::new(Body::from_stream(chunks), max_len);
        let (reader_guard, reader_dropped) = oneshot::channel::<()>();
        tokio::spawn(async move {
            let write_loop = async {
                // The reader reports connection errors.
                let _ = socket.write_chunks(encode_batches(outgoing)).await;
                future::pending().await
            };
            let shutdown = async {
                let _ = reader_dropped.await;
                socket.clone().linger().await;
            };
            tokio::select! {
                () = write_loop => {}
                () = shutdown => {}
            }
        });
        let incoming = stream::unfold(
            (reader, error_receiver, reader_guard),
            async |(mut reader, error_receiver, reader_guard)| {
                let message = match reader.next_non_empty(codec::decode).await {
                    Ok(Some(message)) => message.map_err(|it| it.message().to_owned()),
                    Ok(None) => Err(error_receiver.try_recv().ok()?),
                    Err(error) => Err(error.to_string()),
                };
                Some((message, (reader, error_receiver, reader_guard)))
            },
        );
        incoming.boxed()
    }
}

fn set_upgrade_headers(headers: &mut HeaderMap) {
    headers.insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
    headers.insert(header::UPGRADE, HeaderValue::from_static(UPGRADE_PROTOCOL));
}

fn has_upgrade_header(headers: &HeaderMap) -> bool {
    headers
        .get(header::UPGRADE)
        .is_some_and(|it| it == UPGRADE_PROTOCOL)
}

/// Returns whether the TLS handshake failed because the peer does not accept HTTP/1.1 (ALPN).
fn is_alpn_mismatch(error: &io::Error) -> bool {
    let alert = rustls::Error::AlertReceived(rustls::AlertDescription::NoApplicationProtocol);
    error.get_ref().and_then(|it| it.downcast_ref()) == Some(&alert)
}

/// Encodes messages, combining those that are ready into batches of about [`BATCH_BYTES`].
fn encode_batches(outgoing: impl Stream<Item = AgentMessage>) -> impl Stream<Item = Bytes> {
    let mut outgoing = Box::pin(outgoing.fuse());
    stream::poll_fn(move |context| {
        let mut batch = Vec::new();
        while batch.len() < BATCH_BYTES {
            match outgoing.poll_next_unpin(context) {
                Poll::Ready(Some(message)) => grpc_framing::append_message(&message, &mut batch),
                pending_or_end if batch.is_empty() => return pending_or_end.map(|_| None),
                _ => break,
            }
        }
        Poll::Ready(Some(batch.into()))
    })
}

/// Returns whether the response headers already end the gRPC call (a trailers-only response).
fn is_rejection(headers: &HeaderMap) -> bool {
    headers.contains_key("grpc-status")
}

/// The master's end of a link, while the handler processes the call.
#[derive(Debug)]
pub(crate) struct UpgradeRequest {
    upgrade: OnUpgrade,
    socket_sender: oneshot::Sender<LinkSocket>,
}

impl UpgradeRequest {
    /// If `request` asks for the link upgrade, returns the pending upgrade and a replacement
    /// request body, which yields data once the upgrade is accepted.
    pub(crate) fn from_request(request: &mut Request<Incoming>) -> Option<(UpgradeRequest, Body)> {
        let is_link_upgrade =
            has_upgrade_header(request.headers()) && request.uri().path() == ATTACH_PATH;
        if !is_link_upgrade || !request.body().is_end_stream() {
            return None;
        }
        let upgrade = request.extensions_mut().remove::<OnUpgrade>()?;
        let (socket_sender, socket) = oneshot::channel::<LinkSocket>();
        let socket = stream::once(socket).filter_map(|it| future::ready(it.ok()));
        let body = Body::from_stream(socket.flat_map(LinkSocket::read_chunks));
        Some((
            UpgradeRequest {
                upgrade,
                socket_sender,
            },
            body,
        ))
    }

    /// Converts the handler's response into the HTTP response for the client. Unless the call was
    /// rejected, that is a 101 and the accepted upgrade is returned with it.
    pub(crate) fn respond(self, mut response: Response) -> (Response, Option<AcceptedUpgrade>) {
        if !response.status().is_success() || is_rejection(response.headers()) {
            set_upgrade_headers(response.headers_mut());
            return (response, None);
        }
        let mut switching = Response::default();
        *switching.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
        set_upgrade_headers(switching.headers_mut());
        let body = response.into_body();
        (
            switching,
            Some(AcceptedUpgrade {
                request: self,
                body,
            }),
        )
    }
}

/// The master's end of a link whose upgrade was accepted.
#[derive(Debug)]
pub(crate) struct AcceptedUpgrade {
    request: UpgradeRequest,
    /// The handler's response body.
    body: Body,
}

impl AcceptedUpgrade {
    /// Runs the link until it ends, after the HTTP server has released the connection.
    ///
    /// # Errors
    /// The connection failed.
    pub(crate) async fn run(self) -> io::Result<()> {
        let upgraded = self.request.upgrade.await.map_err(io::Error::other)?;
        let socket = LinkSocket::new(TokioIo::new(upgraded), HEARTBEAT_INTERVAL);
        // The handler may have stopped reading and still have a final message to send.
        let _ = self.request.socket_sender.send(socket.clone());
        let chunks = self.body.into_data_stream();
        let chunks = chunks.scan((), |(), it| future::ready(it.ok()));
        socket.write_chunks(chunks).await?;
        // Boxed, because the link holds the enclosing future for its whole lifetime.
        Box::pin(socket.linger()).await;
        Ok(())
    }
}

/// A connection shared by one reader and one writer.
#[derive(Clone)]
struct LinkSocket {
    io: Arc<Mutex<dyn AsyncStream>>,
    heartbeat_interval: Duration,
}

impl fmt::Debug for LinkSocket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LinkSocket").finish_non_exhaustive()
    }
}

impl LinkSocket {
    fn new(io: impl AsyncStream + 'static, heartbeat_interval: Duration) -> LinkSocket {
        let io = Arc::new(Mutex::new(io));
        LinkSocket {
            io,
            heartbeat_interval,
        }
    }

    /// Polls `operation` until it is ready, locking the connection only during each poll.
    fn poll_io<T>(
        &self,
        mut operation: impl FnMut(Pin<&mut (dyn AsyncStream + 'static)>, &mut Context<'_>) -> Poll<T>,
    ) -> impl Future<Output = T> {
        poll_fn(move |context| {
            let mut io = self.io.lock();
            operation(Pin::new(&mut *io), context)
        })
    }

    /// Returns the incoming data until EOF. The idle timeout runs only while the consumer is
    /// waiting for data.
    fn read_chunks(self) -> impl Stream<Item = io::Result<Bytes>> + Send {
        stream::try_unfold(self, async |socket| {
            let read = socket.poll_io(|io, context| {
                let mut buffer = [MaybeUninit::uninit(); READ_BUFFER_SIZE];
                let mut buffer = ReadBuf::uninit(&mut buffer);
                ready!(io.poll_read(context, &mut buffer))?;
                Poll::Ready(io::Result::Ok(Bytes::copy_from_slice(buffer.filled())))
            });
            let idle_timeout = 2 * socket.heartbeat_interval;
            let timed_out = |_| {
                io::Error::new(
                    io::ErrorKind::TimedOut,
                    format!("no data received for {idle_timeout:?}"),
                )
            };
            let chunk = timeout(idle_timeout, read).await.map_err(timed_out)??;
            Ok((!chunk.is_empty()).then_some((chunk, socket)))
        })
    }

    /// Discards input until the peer closes or [`LINGER_TIMEOUT`] expires. Closing a connection
    /// with unread data resets it, which would lose the final messages.
    async fn linger(self) {
        let _ = timeout(
            LINGER_TIMEOUT,
            self.read_chunks().for_each(|_| future::ready(())),
        )
        .await;
    }

    /// Writes all chunks, with heartbeats while idle, then shuts down the write side. All chunks of
    /// one message must be ready together, so that no heartbeat is written between them.
    async fn write_chunks(&self, chunks: impl Stream<Item = Bytes>) -> io::Result<()> {
        let mut chunks = pin!(chunks);
        loop {
            let mut chunk = match timeout(self.heartbeat_interval, chunks.next()).await {
                Ok(Some(chunk)) => chunk,
                Ok(None) => return self.poll_io(AsyncWrite::poll_shutdown).await,
                Err(_) => Bytes::from_static(&HEARTBEAT),
            };
            while !chunk.is_empty() {
                match self.poll_io(|io, it| io.poll_write(it, &chunk)).await? {
                    0 => return Err(io::ErrorKind::WriteZero.into()),
                    written => bytes::Buf::advance(&mut chunk, written),
                }
            }
            // TLS buffers data that the socket did not accept.
            self.poll_io(AsyncWrite::poll_flush).await?;
        }
    }
}

#[cfg(test)]
mod tests;
