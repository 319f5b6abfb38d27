//! Delivers a session's input to its command, for either containerizer.

use super::{SessionInput, SessionSender, WindowSize};
use std::io;
use tokio::{
    io::{AsyncWrite, AsyncWriteExt},
    sync::{mpsc, watch},
};

/// Messages that may wait in each input queue. A short queue passes backpressure on to the client.
const QUEUE_CAPACITY: usize = 4;

/// Ctrl-D. A terminal cannot be half closed; it ends a read with this character instead.
const END_OF_TRANSMISSION: u8 = 4;

/// The input side of a running command.
pub(crate) trait CommandInput {
    /// A connection to standard input.
    type Stdin: AsyncWrite + Unpin;

    /// Connects to standard input. Called for the first data, and again after a failure.
    async fn open_stdin(&self) -> io::Result<Self::Stdin>;

    /// Ends standard input, if closing the connection to it is not enough.
    async fn close_stdin(&self) {}

    /// Resizes the terminal.
    async fn resize(&self, size: WindowSize);

    /// Sends a signal.
    async fn signal(&self, signal: i32);
}

/// The receiving end of a [`SessionSender`].
pub(crate) struct InputQueues {
    stdin: mpsc::Receiver<SessionInput>,
    control: mpsc::Receiver<SessionInput>,
    /// Keeps the queues open, and with them standard input, when the clients drop their senders.
    _sender: SessionSender,
}

impl InputQueues {
    pub fn new() -> (SessionSender, InputQueues) {
        let (stdin_sender, stdin) = mpsc::channel(QUEUE_CAPACITY);
        let (control_sender, control) = mpsc::channel(QUEUE_CAPACITY);
        let sender = SessionSender {
            stdin: stdin_sender,
            control: control_sender,
            activity: watch::Sender::new(()),
        };
        let queues = InputQueues {
            stdin,
            control,
            _sender: sender.clone(),
        };
        (sender, queues)
    }

    /// Delivers messages until it is dropped. Data for a closed standard input is discarded, as the
    /// command may well continue without it.
    pub async fn forward(mut self, command: &impl CommandInput, has_terminal: bool) {
        let control = async {
            while let Some(message) = self.control.recv().await {
                match message {
                    SessionInput::Resize(size) if has_terminal => command.resize(size).await,
                    SessionInput::Signal(signal) => command.signal(signal).await,
                    _ => {}
                }
            }
        };
        tokio::join!(
            control,
            forward_stdin(&mut self.stdin, command, has_terminal)
        );
    }
}

async fn forward_stdin(
    messages: &mut mpsc::Receiver<SessionInput>,
    command: &impl CommandInput,
    has_terminal: bool,
) {
    let (mut connection, mut is_line_empty) = (None, true);
    while let Some(message) = messages.recv().await {
        let opened = match connection.take() {
            Some(stdin) => Ok(stdin),
            None => command.open_stdin().await,
        };
        let Ok(mut stdin) = opened else { continue };
        let data = match &message {
            SessionInput::Stdin(data) => &data[..],
            // The first of two only submits the incomplete line.
            _ if has_terminal => &[END_OF_TRANSMISSION; 2][usize::from(is_line_empty)..],
            _ => {
                drop(stdin);
                command.close_stdin().await;
                continue;
            }
        };
        if let Some(last) = data.last() {
            is_line_empty = [b'\n', b'\r', END_OF_TRANSMISSION].contains(last);
        }
        connection = stdin.write_all(data).await.is_ok().then_some(stdin);
    }
}
