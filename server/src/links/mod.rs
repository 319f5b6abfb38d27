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

use crate::{grpc_framing, protocol_detect::Io};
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
pub const PATH: &str = "/tepui.agent.v1.AgentLink/Attach";
/// What is asked for in `Upgrade`.
const PROTOCOL: &str = "tepui-link";
/// After so long without a word an end says that it is there.
pub const BEAT: Duration = Duration::from_secs(20);
/// How it says so.
const EMPTY: [u8; crate::grpc_limits::HEAD] = [0; _];
/// For the last words of one end to reach the other.
const LINGER: Duration = Duration::from_secs(2);
/// Bytes that are read at a time.
const READ: usize = 32 << 10;
/// Bytes of messages that leave together, about.
pub const BATCH: usize = 32 << 10;

/// Why there is no link of this kind.
#[derive(Debug, thiserror::Error)]
pub enum Declined {
    /// There would be none of another kind either.
    #[error(transparent)]
    Unreachable(io::Error),
    /// With the head of the answer, which has a status of gRPC.
    #[error("the master refuses the link")]
    Refused(Box<HeaderMap>),
    /// Whoever is there has to be called by HTTP/2.
    #[error("there is no upgrade: {0}")]
    Unknown(String),
}

/// The agent's end of a link on which nothing was said yet.
#[derive(Debug)]
pub struct Link(Socket);

impl Link {
    /// Calls the master at `host:port`; `headers` are the call's metadata. May take for ever.
    ///
    /// # Errors
    /// See [`Declined`].
    pub async fn open(
        master: &str,
        tls: Option<&tepui_tls::Client>,
        headers: HeaderMap,
    ) -> Result<Link, Declined> {
        let unknown = |error: &dyn std::error::Error| Declined::Unknown(error.to_string());
        let at: Uri = master.parse().map_err(|it| unknown(&it))?;
        let at = (at.host().unwrap_or_default(), at.port_u16().unwrap_or(80));
        let io = tepui_tls::stream::connect(at, tls, &["http/1.1"]).await;
        let io = io.map_err(|error| match wants_other_protocol(&error) {
            true => unknown(&error),
            false => Declined::Unreachable(error),
        })?;
        let request = Request::post(PATH)
            .header(header::HOST, master)
            .header(header::CONTENT_TYPE, "application/grpc")
            .body(Body::empty());
        let mut request = request.map_err(|it| unknown(&it))?;
        request.headers_mut().extend(headers);
        name_protocol(request.headers_mut());
        let shaken = hyper::client::conn::http1::handshake(TokioIo::new(io)).await;
        let (mut sender, connection) = shaken.map_err(|it| unknown(&it))?;
        let upgraded = async {
            let answer = sender.send_request(request).await;
            let answer = answer.map_err(|it| unknown(&it))?;
            match (names_protocol(answer.headers()), answer.status()) {
                (true, StatusCode::SWITCHING_PROTOCOLS) => {
                    hyper::upgrade::on(answer).await.map_err(|it| unknown(&it))
                }
                (true, _) if is_refusal(answer.headers()) => {
                    Err(Declined::Refused(answer.into_parts().0.headers.into()))
                }
                (_, status) => Err(Declined::Unknown(format!("the answer is {status}"))),
            }
        };
        let driven = async {
            // Whatever ends it is told to the request.
            let _ = connection.with_upgrades().await;
            future::pending().await
        };
        tokio::select! {
            upgraded = upgraded => Ok(Link(Socket::new(TokioIo::new(upgraded?), BEAT))),
            never = driven => never,
        }
    }

    /// Sends what the agent says, and gives what the master says in messages of at most so many bytes, or why the link
    /// broke. When that is dropped, what the agent has said by then still has a moment to leave.
    pub fn converse(
        self,
        said: impl Stream<Item = AgentMessage> + Send + 'static,
        most: usize,
    ) -> BoxStream<'static, Result<MasterMessage, String>> {
        let Link(socket) = self;
        let (broke, why) = std::sync::mpsc::sync_channel(1);
        let pieces = socket.clone().pieces();
        let pieces = pieces.inspect_err(move |it| drop(broke.try_send(it.to_string())));
        let reader = grpc_framing::Reader::new(Body::from_stream(pieces), most);
        let (listens, has_left) = oneshot::channel::<()>();
        tokio::spawn(async move {
            let says = async {
                // Who listens hears of a connection that broke.
                let _ = socket.say(batches(said)).await;
                future::pending().await
            };
            let ends = async {
                let _ = has_left.await;
                socket.clone().linger().await;
            };
            tokio::select! {
                () = says => {}
                () = ends => {}
            }
        });
        let heard = stream::unfold(
            (reader, why, listens),
            async |(mut reader, why, listens)| {
                let message = match reader.next_with_content(codec::decode).await {
                    Ok(Some(message)) => message.map_err(|it| it.message().to_owned()),
                    Ok(None) => Err(why.try_recv().ok()?),
                    Err(error) => Err(error.to_string()),
                };
                Some((message, (reader, why, listens)))
            },
        );
        heard.boxed()
    }
}

fn name_protocol(headers: &mut HeaderMap) {
    headers.insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
    headers.insert(header::UPGRADE, HeaderValue::from_static(PROTOCOL));
}

fn names_protocol(headers: &HeaderMap) -> bool {
    headers
        .get(header::UPGRADE)
        .is_some_and(|it| it == PROTOCOL)
}

/// Whether the handshake of TLS failed because the other end takes no HTTP/1.1.
fn wants_other_protocol(error: &io::Error) -> bool {
    let alert = rustls::Error::AlertReceived(rustls::AlertDescription::NoApplicationProtocol);
    error.get_ref().and_then(|it| it.downcast_ref()) == Some(&alert)
}

/// What is said, with as much in one piece as waits.
fn batches(said: impl Stream<Item = AgentMessage>) -> impl Stream<Item = Bytes> {
    let mut said = Box::pin(said.fuse());
    stream::poll_fn(move |context| {
        let mut batch = Vec::new();
        while batch.len() < BATCH {
            match said.poll_next_unpin(context) {
                Poll::Ready(Some(message)) => grpc_framing::put(&message, &mut batch),
                nothing if batch.is_empty() => return nothing.map(|_| None),
                _ => break,
            }
        }
        Poll::Ready(Some(batch.into()))
    })
}

/// Whether a call of gRPC is over with the head of its answer.
fn is_refusal(headers: &HeaderMap) -> bool {
    headers.contains_key("grpc-status")
}

/// A master's end, while the call is looked at.
#[derive(Debug)]
pub(crate) struct Asked {
    upgrade: OnUpgrade,
    to_reader: oneshot::Sender<Socket>,
}

impl Asked {
    /// If a call asks for the upgrade: with what is to be its body, in which something comes once it was granted.
    pub(crate) fn by(request: &mut Request<Incoming>) -> Option<(Asked, Body)> {
        let is_wanted = names_protocol(request.headers()) && request.uri().path() == PATH;
        if !is_wanted || !request.body().is_end_stream() {
            return None;
        }
        let upgrade = request.extensions_mut().remove::<OnUpgrade>()?;
        let (to_reader, socket) = oneshot::channel::<Socket>();
        let socket = stream::once(socket).filter_map(|it| future::ready(it.ok()));
        let body = Body::from_stream(socket.flat_map(Socket::pieces));
        Some((Asked { upgrade, to_reader }, body))
    }

    /// What the client is told of the call's answer, and the link, unless that is a refusal.
    pub(crate) fn answer(self, mut answer: Response) -> (Response, Option<Granted>) {
        if !answer.status().is_success() || is_refusal(answer.headers()) {
            name_protocol(answer.headers_mut());
            return (answer, None);
        }
        let mut switching = Response::default();
        *switching.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
        name_protocol(switching.headers_mut());
        let body = answer.into_body();
        (switching, Some(Granted { asked: self, body }))
    }
}

/// A master's end, when the agent was told to go on.
#[derive(Debug)]
pub(crate) struct Granted {
    asked: Asked,
    /// Of the call's answer.
    body: Body,
}

impl Granted {
    /// Carries the link to its end, once HTTP has done with the connection.
    ///
    /// # Errors
    /// The connection broke.
    pub(crate) async fn carry(self) -> io::Result<()> {
        let upgraded = self.asked.upgrade.await.map_err(io::Error::other)?;
        let socket = Socket::new(TokioIo::new(upgraded), BEAT);
        // Nobody may listen any more, and still have a last word.
        let _ = self.asked.to_reader.send(socket.clone());
        let pieces = self.body.into_data_stream();
        let pieces = pieces.scan((), |(), it| future::ready(it.ok()));
        socket.say(pieces).await?;
        // Apart: a link has this future for all its life.
        Box::pin(socket.linger()).await;
        Ok(())
    }
}

/// A connection for one who reads and one who writes.
#[derive(Clone)]
struct Socket {
    io: Arc<Mutex<dyn Io>>,
    beat: Duration,
}

impl fmt::Debug for Socket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Socket").finish_non_exhaustive()
    }
}

impl Socket {
    fn new(io: impl Io + 'static, beat: Duration) -> Socket {
        let io = Arc::new(Mutex::new(io));
        Socket { io, beat }
    }

    /// Waits for something to be done with it, which is locked for each try alone.
    fn when<T>(
        &self,
        mut done: impl FnMut(Pin<&mut (dyn Io + 'static)>, &mut Context<'_>) -> Poll<T>,
    ) -> impl Future<Output = T> {
        poll_fn(move |context| {
            let mut io = self.io.lock().unwrap_or_else(PoisonError::into_inner);
            done(Pin::new(&mut *io), context)
        })
    }

    /// What comes, until the end. Time in which nobody asks for more is no silence of the other's.
    fn pieces(self) -> impl Stream<Item = io::Result<Bytes>> + Send {
        stream::try_unfold(self, async |socket| {
            let read = socket.when(|io, context| {
                let mut room = [MaybeUninit::uninit(); READ];
                let mut room = ReadBuf::uninit(&mut room);
                ready!(io.poll_read(context, &mut room))?;
                Poll::Ready(io::Result::Ok(Bytes::copy_from_slice(room.filled())))
            });
            let silence = 2 * socket.beat;
            let silent =
                |_| io::Error::new(io::ErrorKind::TimedOut, format!("no word for {silence:?}"));
            let piece = timeout(silence, read).await.map_err(silent)??;
            Ok((!piece.is_empty()).then_some((piece, socket)))
        })
    }

    /// Forgets what comes until the other end has finished, for a while. To close a connection on which something was not
    /// read resets it, and last words are lost.
    async fn linger(self) {
        let _ = timeout(LINGER, self.pieces().for_each(|_| future::ready(()))).await;
    }

    /// Writes pieces until their end, which is told. Those of one message have to be there together.
    async fn say(&self, pieces: impl Stream<Item = Bytes>) -> io::Result<()> {
        let mut pieces = pin!(pieces);
        loop {
            let mut piece = match timeout(self.beat, pieces.next()).await {
                Ok(Some(piece)) => piece,
                Ok(None) => return self.when(AsyncWrite::poll_shutdown).await,
                Err(_) => Bytes::from_static(&EMPTY),
            };
            while !piece.is_empty() {
                match self.when(|io, it| io.poll_write(it, &piece)).await? {
                    0 => return Err(io::ErrorKind::WriteZero.into()),
                    written => bytes::Buf::advance(&mut piece, written),
                }
            }
            // TLS keeps what the socket did not take.
            self.when(AsyncWrite::poll_flush).await?;
        }
    }
}

#[cfg(test)]
mod tests;
