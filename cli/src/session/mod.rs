//! The client of the masters' exec WebSocket, on which `exec`, `cp` and `run -i` are built.
//!
//! Local reads and writes block, so each has a thread. Both ends acknowledge data, and neither
//! sends more than the other can buffer, so signals and pings get through while a pipe is full.

pub(crate) mod target;
pub(crate) mod terminal;

use anyhow::{Context as _, Result, anyhow, bail};
use bytes::Bytes;
use futures_util::{SinkExt, Stream, StreamExt, stream};
use serde_json::{Value, json};
use std::{
    io::{self, Read, Write},
    time::Duration,
};
use tepui_operator_api::{Api, Error, StatusCode, Upgraded, text};
use tokio::{
    signal::unix::{SignalKind, signal},
    sync::mpsc,
    time::{Instant, timeout, timeout_at},
};
use tokio_tungstenite::{
    WebSocketStream,
    tungstenite::{Message, handshake::client::generate_key, protocol::Role},
};

/// The number of unacknowledged binary messages that each end may send.
const WINDOW: usize = 32;
/// Maximum size of one message of input.
const MAX_CHUNK_BYTES: usize = 64 << 10;
/// A master pings every 10 s. One that is silent for this long is considered lost.
const MASTER_TIMEOUT: Duration = Duration::from_secs(30);
const CONNECTION_LOST: &str = "the connection to the master was lost";

/// Why the master refused or ended a session.
#[derive(Debug)]
pub(crate) struct SessionError {
    pub(crate) reason: String,
    message: String,
}

impl std::fmt::Display for SessionError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for SessionError {}

/// The local ends of a command's standard streams.
pub(crate) struct Streams {
    pub(crate) stdin: Option<Box<dyn Read + Send>>,
    pub(crate) stdout: Box<dyn Write + Send>,
    pub(crate) stderr: Box<dyn Write + Send>,
}

impl Streams {
    /// Returns this process's own streams.
    pub(crate) fn inherit(stdin: bool) -> Streams {
        Streams {
            stdin: stdin.then(|| Box::new(io::stdin()) as _),
            stdout: Box::new(io::stdout()),
            stderr: Box::new(io::stderr()),
        }
    }
}

/// What the signals that this process receives do to a session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SignalMode {
    /// They are not handled.
    Default,
    /// They are sent to the command.
    Forward,
    /// SIGWINCH resizes the command's terminal. The others end the session, so that the local
    /// terminal can be restored.
    Terminal,
}

impl SignalMode {
    fn listen(self) -> Result<impl Stream<Item = SignalKind> + Unpin> {
        use SignalKind as Kind;
        let common = [
            Kind::hangup(),
            Kind::interrupt(),
            Kind::quit(),
            Kind::terminate(),
        ];
        let kinds = match self {
            SignalMode::Default => Vec::new(),
            SignalMode::Forward => {
                [&common[..], &[Kind::user_defined1(), Kind::user_defined2()]].concat()
            }
            SignalMode::Terminal => [&common[..], &[Kind::window_change()]].concat(),
        };
        let mut streams = Vec::new();
        for kind in kinds {
            let mut listener = signal(kind)?;
            streams.push(stream::poll_fn(move |it| {
                listener.poll_recv(it).map(|it| it.map(|()| kind))
            }));
        }
        Ok(stream::select_all(streams))
    }
}

/// How a session ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// The command exited, with this status if it is known.
    Exited(Option<u8>),
    /// This process received a signal. Holds 128 plus its number.
    Interrupted(u8),
}

/// A command that runs in a task, or an attachment to the task's own.
pub(crate) struct Session(WebSocketStream<Upgraded>);

impl Session {
    /// Opens a session with the fields of `start`, and waits until it has started.
    pub(crate) async fn open(
        api: &Api,
        framework: &str,
        task: &str,
        mut start: Value,
    ) -> Result<Session> {
        let connection = match api.websocket("/tepui/v1/exec", &generate_key()).await {
            Err(Error::Refused {
                status: StatusCode::NOT_FOUND,
                ..
            }) => {
                bail!(
                    "the master runs an older release that does not support this: upgrade the masters"
                )
            }
            connection => connection?,
        };
        let mut session =
            Session(WebSocketStream::from_raw_socket(connection, Role::Client, None).await);
        start["framework_id"] = json!(framework);
        start["task_id"] = json!(task);
        start["flow_control"] = json!(true);
        session.send(start).await;
        loop {
            let message = timeout(MASTER_TIMEOUT, session.receive()).await;
            if let Message::Text(message) = message.context(CONNECTION_LOST)??
                && parse(&message)?["type"] == "started"
            {
                return Ok(session);
            }
        }
    }

    /// Ignores a failure: the master may have closed the connection after a last message that is
    /// still to be read. Otherwise the next read fails too.
    async fn send(&mut self, message: Value) {
        let _ = self.0.send(Message::text(message.to_string())).await;
    }

    async fn receive(&mut self) -> Result<Message> {
        let message = self.0.next().await.context(CONNECTION_LOST)?;
        // The error's message includes its source.
        message.map_err(|error| anyhow!("{CONNECTION_LOST}: {error}"))
    }

    /// Copies the streams until the command has exited and its output is written. Returning earlier
    /// kills the command.
    pub(crate) async fn run(mut self, streams: Streams, mode: SignalMode) -> Result<Outcome> {
        let mut signals = mode.listen()?;
        let mut stdin = spawn_reader(streams.stdin);
        let (output, mut written) = spawn_writer([streams.stdout, streams.stderr]);
        let interrupted = |kind: SignalKind| Outcome::Interrupted(128 + kind.as_raw_value() as u8);
        let (mut unacknowledged, mut deadline) = (0_usize, Instant::now() + MASTER_TIMEOUT);
        let code = loop {
            tokio::select! {
                message = timeout_at(deadline, self.receive()) => {
                    deadline = Instant::now() + MASTER_TIMEOUT;
                    match message.context(CONNECTION_LOST)?? {
                        // If the writer has failed, `written` has the reason.
                        Message::Binary(data) => drop(output.send(data).await),
                        Message::Text(message) => match parse(&message)? {
                            it if it["type"] == "exit" => break it["code"].as_u64(),
                            it if it["type"] == "ack" => unacknowledged = unacknowledged.saturating_sub(1),
                            _ => {}
                        },
                        _ => {}
                    }
                }
                Some(result) = written.recv() => {
                    result?;
                    self.send(json!({"type": "ack"})).await;
                }
                Some(input) = stdin.recv(), if unacknowledged < WINDOW => {
                    let data = input.context("cannot read the input")?;
                    if data.is_empty() {
                        self.send(json!({"type": "eof"})).await;
                    } else {
                        unacknowledged += 1;
                        let _ = self.0.send(Message::Binary(data)).await;
                    }
                }
                Some(kind) = signals.next() => {
                    if kind == SignalKind::window_change() {
                        let mut resize = terminal::size();
                        resize["type"] = json!("resize");
                        self.send(resize).await;
                    } else if mode == SignalMode::Forward {
                        self.send(json!({"type": "signal", "signal": kind.as_raw_value()})).await;
                    } else {
                        return Ok(interrupted(kind));
                    }
                }
            }
        };
        drop((self, output));
        loop {
            tokio::select! {
                result = written.recv() => match result {
                    Some(result) => result?,
                    None => return Ok(Outcome::Exited(code.and_then(|it| it.try_into().ok()))),
                },
                Some(kind) = signals.next() => if kind != SignalKind::window_change() {
                    return Ok(interrupted(kind));
                }
            }
        }
    }
}

/// Parses a text message from the master, and fails if it reports an error.
fn parse(message: &str) -> Result<Value> {
    let message: Value =
        serde_json::from_str(message).context("invalid message from the master")?;
    if message["type"] == "error" {
        bail!(SessionError {
            reason: text(&message, "reason").to_owned(),
            message: reword_denial(crate::output::sanitize(text(&message, "message"))),
        });
    }
    Ok(message)
}

/// Without ACLs, a master admits those who could tear the task's framework down, and its refusal
/// names that action.
fn reword_denial(message: String) -> String {
    let denial = message.split_once("'teardown_frameworks'");
    let Some((_, subject)) = denial.and_then(|it| it.1.split_once(" is not permitted to ")) else {
        return message;
    };
    let subject = subject.split(": ").next().unwrap_or(subject).trim_end();
    format!(
        "entering this task is not permitted to {subject}: without ACLs, only the principal of its \
         framework and those in the masters' --operators may; /manual/docs/run/exec.md on a master \
         has the ACLs for others"
    )
}

/// Reads `input` on a new thread. The last chunk is empty or an error.
fn spawn_reader(input: Option<Box<dyn Read + Send>>) -> mpsc::Receiver<io::Result<Bytes>> {
    // One slot: the thread reads ahead by one chunk.
    let (sender, chunks) = mpsc::channel(1);
    let Some(mut input) = input else {
        return chunks;
    };
    std::thread::spawn(move || {
        let mut buffer = vec![0; MAX_CHUNK_BYTES];
        loop {
            let chunk = match input.read(&mut buffer) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                read => read.map(|length| Bytes::copy_from_slice(&buffer[..length])),
            };
            let has_more = chunk.as_ref().is_ok_and(|it| !it.is_empty());
            if sender.blocking_send(chunk).is_err() || !has_more {
                return;
            }
        }
    });
    chunks
}

/// Writes binary messages to stdout or stderr on a new thread, and reports the result of each.
fn spawn_writer(
    [mut stdout, mut stderr]: [Box<dyn Write + Send>; 2],
) -> (mpsc::Sender<Bytes>, mpsc::Receiver<io::Result<()>>) {
    // Each channel holds a full window, so neither ever blocks its sender.
    let (sender, mut messages) = mpsc::channel::<Bytes>(WINDOW);
    let (report, results) = mpsc::channel(WINDOW);
    std::thread::spawn(move || {
        while let Some(message) = messages.blocking_recv() {
            let (writer, data) = match &message[..] {
                [2, data @ ..] => (&mut stderr, data),
                [_, data @ ..] | data => (&mut stdout, data),
            };
            let result = writer.write_all(data).and_then(|()| writer.flush());
            if report.blocking_send(result).is_err() {
                return;
            }
        }
    });
    (sender, results)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_denial_without_acls_does_not_speak_of_teardown() {
        let denial = "'teardown_frameworks' for 'marathon' is not permitted to principal 'bob': x";
        let message = reword_denial(denial.to_owned());
        assert!(
            message.starts_with("entering this task is not permitted to principal 'bob': with")
        );
        assert_eq!(reword_denial("other".to_owned()), "other");
    }
}
