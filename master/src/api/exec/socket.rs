//! The WebSocket end of a session: reads and writes messages, and detects a lost client.

use super::{
    protocol::{
        self, ClientMessage, Reason, ServerMessage, SessionError, StartMessage, WindowSize,
    },
    session::{self, Client, ClientChannels},
};
use crate::api::context::AppContext;
use bytes::Bytes;
use futures_util::{Sink, SinkExt, Stream, StreamExt};
use std::{pin::pin, time::Duration};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    sync::{Semaphore, mpsc, watch},
    time::{Instant, MissedTickBehavior, interval_at, timeout},
};
use tokio_tungstenite::{
    WebSocketStream,
    tungstenite::{
        self, Message,
        protocol::{Role, WebSocketConfig},
    },
};

const PING_INTERVAL: Duration = Duration::from_secs(10);
/// A client that sends nothing for this long, not even a pong, is considered lost.
pub(super) const CLIENT_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum size of a message from the client.
const MAX_MESSAGE_BYTES: usize = 1 << 20;
/// Maximum size of one piece of standard input.
const MAX_CHUNK_BYTES: usize = 64 << 10;
/// With flow control, the number of unacknowledged binary messages that each end may send. The
/// receiver can buffer as many, so data never holds up signals, pings or the end of the connection.
const WINDOW: usize = 32;

type Incoming = Result<Message, tungstenite::Error>;

/// Serves one session on an upgraded connection. Returning drops the calls to the agent, which
/// then kills the command.
pub(super) async fn serve(
    app: &AppContext,
    client: &Client,
    io: impl AsyncRead + AsyncWrite + Unpin,
) {
    let config = WebSocketConfig::default()
        .read_buffer_size(MAX_CHUNK_BYTES)
        .max_frame_size(Some(MAX_MESSAGE_BYTES))
        .max_message_size(Some(MAX_MESSAGE_BYTES));
    let socket = WebSocketStream::from_raw_socket(io, Role::Server, Some(config)).await;
    let (sink, mut stream) = socket.split();
    // One slot: senders wait for the client.
    let (outgoing, to_write) = mpsc::channel(1);
    let converse = async {
        let last = match run(app, client, &mut stream, &outgoing).await? {
            Ok(code) => ServerMessage::Exit { code },
            Err(error) => ServerMessage::Error(error),
        };
        let close = async {
            let _ = outgoing.send(last.into()).await;
            let _ = outgoing.send(Message::Close(None)).await;
            // Closing a connection with unread data resets it, which would lose the last messages.
            while let Some(Ok(_)) = stream.next().await {}
        };
        timeout(CLIENT_TIMEOUT, close).await.ok()
    };
    tokio::select! {
        _ = converse => {}
        _ = write_messages(sink, to_write) => {}
    }
}

/// Runs a session until it has a result. Returns `None` if the client is lost.
async fn run(
    app: &AppContext,
    client: &Client,
    stream: &mut (impl Stream<Item = Incoming> + Unpin),
    outgoing: &mpsc::Sender<Message>,
) -> Option<Result<Option<i32>, SessionError>> {
    let first = timeout(CLIENT_TIMEOUT, next_message(stream)).await.ok()??;
    let start = first.and_then(|it| match it {
        Message::Text(text) => StartMessage::parse(&text),
        _ => Err(Reason::Invalid.error("the first message must be text that names the task")),
    });
    let start = match start {
        Ok(start) => start,
        Err(error) => return Some(Err(error)),
    };
    // Room for a full window and the end of the input.
    let (stdin_sender, stdin) = mpsc::channel(WINDOW + 1);
    // Each signal takes one round trip to the agent.
    let (signal_sender, signals) = mpsc::channel(16);
    let (size_sender, window_size) = watch::channel(start.tty);
    let output_window = Semaphore::new(WINDOW);
    let channels = ClientChannels {
        outgoing,
        output_window: start.flow_control.then_some(&output_window),
        stdin,
        signals,
        window_size,
    };
    let reader = ClientReader {
        stdin: start.stdin.then_some(stdin_sender),
        signals: signal_sender,
        window_size: size_sender,
        output_window: &output_window,
    };
    tokio::select! {
        result = session::run(app, client, &start, channels) => Some(result),
        error = reader.run(stream) => error.map(Err),
    }
}

/// Returns the next text or binary message, or `None` if the client is lost.
async fn next_message(
    stream: &mut (impl Stream<Item = Incoming> + Unpin),
) -> Option<Result<Message, SessionError>> {
    loop {
        match timeout(CLIENT_TIMEOUT, stream.next()).await.ok()?? {
            Ok(message @ (Message::Text(_) | Message::Binary(_))) => return Some(Ok(message)),
            Err(error @ tungstenite::Error::Capacity(_)) => {
                return Some(Err(Reason::Invalid.error(error.to_string())));
            }
            Ok(Message::Close(_)) | Err(_) => return None,
            Ok(_) => {}
        }
    }
}

/// Passes the client's messages to the session.
struct ClientReader<'a> {
    /// `None` unless standard input is open.
    stdin: Option<mpsc::Sender<Bytes>>,
    signals: mpsc::Sender<u8>,
    window_size: watch::Sender<Option<WindowSize>>,
    output_window: &'a Semaphore,
}

impl ClientReader<'_> {
    /// Returns the client's first mistake, or `None` when it is lost.
    async fn run(
        mut self,
        stream: &mut (impl Stream<Item = Incoming> + Unpin),
    ) -> Option<SessionError> {
        loop {
            let result = match next_message(stream).await? {
                Ok(Message::Text(text)) => self.handle_text(&text).await,
                Ok(binary) => self.handle_stdin(binary.into_data()).await,
                Err(error) => Err(error),
            };
            if let Err(error) = result {
                return Some(error);
            }
        }
    }

    async fn handle_stdin(&self, mut data: Bytes) -> Result<(), SessionError> {
        let closed = || Reason::Invalid.error("input requires 'stdin' and must not follow 'eof'");
        let stdin = self.stdin.as_ref().ok_or_else(closed)?;
        while !data.is_empty() {
            // Sending fails only after the session has ended.
            let _ = stdin
                .send(data.split_to(data.len().min(MAX_CHUNK_BYTES)))
                .await;
        }
        Ok(())
    }

    async fn handle_text(&mut self, text: &str) -> Result<(), SessionError> {
        match protocol::parse(text)? {
            ClientMessage::Eof => self.stdin = None,
            ClientMessage::Resize(size) => {
                self.window_size.send_modify(|it| *it = it.and(Some(size)))
            }
            ClientMessage::Signal {
                signal: signal @ 1..=64,
            } => drop(self.signals.send(signal).await),
            ClientMessage::Signal { .. } => {
                return Err(Reason::Invalid.error("'signal' must be between 1 and 64"));
            }
            ClientMessage::Ack if self.output_window.available_permits() < WINDOW => {
                self.output_window.add_permits(1);
            }
            ClientMessage::Ack => {}
        }
        Ok(())
    }
}

/// Writes messages and pings. Returns if the connection fails.
async fn write_messages(sink: impl Sink<Message>, mut messages: mpsc::Receiver<Message>) {
    let mut sink = pin!(sink);
    let mut pings = interval_at(Instant::now() + PING_INTERVAL, PING_INTERVAL);
    pings.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let message = tokio::select! {
            Some(message) = messages.recv() => message,
            _ = pings.tick() => Message::Ping(Bytes::new()),
        };
        let is_close = message.is_close();
        if sink.send(message).await.is_err() {
            return;
        }
        if is_close {
            // The reader ends the session when the client confirms.
            std::future::pending::<()>().await;
        }
    }
}
