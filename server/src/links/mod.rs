//! An agent's link on a connection that carries nothing else.
//!
//! A master has a connection with each agent, and HTTP/2 keeps some 35 KB for each, to tell apart streams of which there
//! is one. So an agent makes the call `Attach` by HTTP/1.1 and asks for an upgrade (RFC 9110, section 7.8) to
//! `tepui-link`. Behind the answer 101 both ends write the [messages](crate::frames) that the call's two bodies would
//! have, and between two messages neither holds a buffer. TCP controls the flow.
//!
//! - Who refuses the call answers as gRPC does, with a status in the head, and names the protocol there. Any other answer
//!   is of somebody who does not know of this, an older master or a proxy: the agent calls by HTTP/2 then.
//! - Who has had nothing to say for [`BEAT`] sends an empty message. Who hears nothing for twice as long hangs up.
//! - The link ends with the connection; there are no trailers. A master that ends does not wait for links: what it has
//!   not said, the next leader says.
//!
//! To whoever answers the call it is like any other: it passes the same accounts and bounds.

use crate::{grpc_framing, protocol_detect::AsyncStream};
use axum::{body::Body, response::Response};
use bytes::Bytes;
use futures_util::{Stream, StreamExt, TryStreamExt, future, stream, stream::BoxStream};
use http::{HeaderMap, HeaderValue, Request, StatusCode, Uri, header};
use hyper::{
    body::{Body as _, Incoming},
    upgrade::OnUpgrade,
};
use hyper_util::rt::TokioIo;
use std::{
    fmt,
    future::poll_fn,
    io,
    mem::MaybeUninit,
    pin::{Pin, pin},
    sync::{Arc, Mutex, PoisonError},
    task::{Context, Poll, ready},
    time::Duration,
};
use tepui_proto::{
    codec,
    tepui::agent::v1::{AgentMessage, MasterMessage},
};
use tokio::{
    io::{AsyncWrite, ReadBuf},
    sync::oneshot,
    time::timeout,
};
use tokio_rustls::rustls;

/// The call that is a link.
pub const ATTACH_PATH: &str = "/tepui.agent.v1.AgentLink/Attach";
/// What is asked for in `Upgrade`.
const UPGRADE_PROTOCOL: &str = "tepui-link";
/// After so long without a word an end says that it is there.
pub const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(20);
/// How it says so.
const HEARTBEAT: [u8; crate::grpc_limits::PREFIX_LEN] = [0; _];
/// For the last words of one end to reach the other.
const LINGER_TIMEOUT: Duration = Duration::from_secs(2);
/// Bytes that are read at a time.
const READ_BUFFER_SIZE: usize = 32 << 10;
/// Bytes of messages that leave together, about.
pub const BATCH_BYTES: usize = 32 << 10;

/// Why there is no link of this kind.
#[derive(Debug, thiserror::Error)]
pub enum LinkOpenError {
    /// There would be none of another kind either.
    #[error(transparent)]
    Unreachable(io::Error),
    /// With the head of the answer, which has a status of gRPC.
    #[error("the master rejected the agent link")]
    Rejected(Box<HeaderMap>),
    /// Whoever is there has to be called by HTTP/2.
    #[error("connection upgrade failed: {0}")]
    UpgradeUnsupported(String),
}

/// The agent's end of a link on which nothing was said yet.
#[derive(Debug)]
pub struct UpgradedLink(LinkSocket);

impl UpgradedLink {
    /// Calls the master at `host:port`; `headers` are the call's metadata. May take for ever.
    ///
    /// # Errors
    /// See [`Declined`].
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
        let io = io.map_err(|error| match is_alpn_mismatch(&error) {
            true => unsupported(&error),
            false => LinkOpenError::Unreachable(error),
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
            // Whatever ends it is told to the request.
            let _ = connection.with_upgrades().await;
            future::pending().await
        };
        tokio::select! {
            upgraded = upgraded => Ok(UpgradedLink(LinkSocket::new(TokioIo::new(upgraded?), HEARTBEAT_INTERVAL))),
            never = drive_connection => never,
        }
    }

    /// Sends what the agent says, and gives what the master says in messages of at most so many bytes, or why the link
    /// broke. When that is dropped, what the agent has said by then still has a moment to leave.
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
                // Who listens hears of a connection that broke.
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

/// Whether the handshake of TLS failed because the other end takes no HTTP/1.1.
fn is_alpn_mismatch(error: &io::Error) -> bool {
    let alert = rustls::Error::AlertReceived(rustls::AlertDescription::NoApplicationProtocol);
    error.get_ref().and_then(|it| it.downcast_ref()) == Some(&alert)
}

/// What is said, with as much in one piece as waits.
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

/// Whether a call of gRPC is over with the head of its answer.
fn is_rejection(headers: &HeaderMap) -> bool {
    headers.contains_key("grpc-status")
}

/// A master's end, while the call is looked at.
#[derive(Debug)]
pub(crate) struct UpgradeRequest {
    upgrade: OnUpgrade,
    socket_sender: oneshot::Sender<LinkSocket>,
}

impl UpgradeRequest {
    /// If a call asks for the upgrade: with what is to be its body, in which something comes once it was granted.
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

    /// What the client is told of the call's answer, and the link, unless that is a refusal.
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

/// A master's end, when the agent was told to go on.
#[derive(Debug)]
pub(crate) struct AcceptedUpgrade {
    request: UpgradeRequest,
    /// Of the call's answer.
    body: Body,
}

impl AcceptedUpgrade {
    /// Carries the link to its end, once HTTP has done with the connection.
    ///
    /// # Errors
    /// The connection broke.
    pub(crate) async fn run(self) -> io::Result<()> {
        let upgraded = self.request.upgrade.await.map_err(io::Error::other)?;
        let socket = LinkSocket::new(TokioIo::new(upgraded), HEARTBEAT_INTERVAL);
        // Nobody may listen any more, and still have a last word.
        let _ = self.request.socket_sender.send(socket.clone());
        let chunks = self.body.into_data_stream();
        let chunks = chunks.scan((), |(), it| future::ready(it.ok()));
        socket.write_chunks(chunks).await?;
        // Apart: a link has this future for all its life.
        Box::pin(socket.linger()).await;
        Ok(())
    }
}

/// A connection for one who reads and one who writes.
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

    /// Waits for something to be done with it, which is locked for each try alone.
    fn poll_io<T>(
        &self,
        mut operation: impl FnMut(Pin<&mut (dyn AsyncStream + 'static)>, &mut Context<'_>) -> Poll<T>,
    ) -> impl Future<Output = T> {
        poll_fn(move |context| {
            let mut io = self.io.lock().unwrap_or_else(PoisonError::into_inner);
            operation(Pin::new(&mut *io), context)
        })
    }

    /// What comes, until the end. Time in which nobody asks for more is no silence of the other's.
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

    /// Forgets what comes until the other end has finished, for a while. To close a connection on which something was not
    /// read resets it, and last words are lost.
    async fn linger(self) {
        let _ = timeout(
            LINGER_TIMEOUT,
            self.read_chunks().for_each(|_| future::ready(())),
        )
        .await;
    }

    /// Writes pieces until their end, which is told. Those of one message have to be there together.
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
            // TLS keeps what the socket did not take.
            self.poll_io(AsyncWrite::poll_flush).await?;
        }
    }
}

#[cfg(test)]
mod tests;
