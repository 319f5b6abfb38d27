//! Interactive sessions: a new command in a running container, or a connection to the container's
//! own command.

mod follow;
mod input;

pub(crate) use follow::Follower;
pub(crate) use input::{CommandInput, InputQueues};

use crate::event::Exit;
use bytes::Bytes;
use rustix::process::Signal;
use tepui_model::wire;
use tokio::sync::{
    mpsc::{self, error::SendError},
    watch,
};

/// Bytes of output in one message, at most twice this with added carriage returns.
pub(crate) const CHUNK_BYTES: usize = 32 << 10;

/// Messages that may wait for the client. A short queue passes backpressure on to the command.
const OUTPUT_CAPACITY: usize = 4;

/// Size of a terminal in characters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WindowSize {
    /// Height.
    pub rows: u16,
    /// Width.
    pub columns: u16,
}

/// A command to run in a container.
#[derive(Clone, Debug, Default)]
pub struct SessionRequest {
    /// The command. Its variables are added to the task's, and its `user` replaces the task's.
    pub command: wire::CommandInfo,
    /// The initial size of the command's terminal; `None` connects it to pipes.
    pub tty: Option<WindowSize>,
}

/// A message from the client of a session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SessionInput {
    /// Data for standard input.
    Stdin(Bytes),
    /// The end of standard input. A terminal gets Ctrl-D.
    CloseStdin,
    /// A new terminal size. Ignored without a terminal.
    Resize(WindowSize),
    /// A signal for the command.
    Signal(i32),
}

/// A message to the client of a session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SessionOutput {
    /// Standard output, or everything that a terminal shows.
    Stdout(Bytes),
    /// Standard error.
    Stderr(Bytes),
    /// The command has ended. This is the last message.
    Exited(Exit),
}

/// The input of a session. Dropping it does not close standard input.
#[derive(Clone, Debug)]
pub struct SessionSender {
    stdin: mpsc::Sender<SessionInput>,
    control: mpsc::Sender<SessionInput>,
    activity: watch::Sender<()>,
}

impl SessionSender {
    /// Sends a message. Standard input waits while the command does not read it; signals and sizes
    /// have their own queue and overtake it.
    ///
    /// # Errors
    /// Fails if the session has ended or takes no input.
    pub async fn send(&self, input: SessionInput) -> Result<(), SendError<SessionInput>> {
        self.activity.send_replace(());
        match input {
            SessionInput::Stdin(_) | SessionInput::CloseStdin => self.stdin.send(input).await,
            SessionInput::Resize(_) | SessionInput::Signal(_) => self.control.send(input).await,
        }
    }

    /// Returns a receiver that changes with each message.
    pub(crate) fn subscribe(&self) -> watch::Receiver<()> {
        self.activity.subscribe()
    }
}

/// The client's end of a session.
#[derive(Debug)]
pub struct Session {
    /// Messages to the command.
    pub input: SessionSender,
    /// Messages from the command. If it closes without `Exited`, the outcome is unknown. Dropping
    /// it kills everything that an exec session started, and detaches an attached session.
    pub output: mpsc::Receiver<SessionOutput>,
    /// Why this attached session takes no input, if it takes none.
    pub no_input_reason: Option<String>,
    /// Whether the command has a terminal.
    pub has_terminal: bool,
}

impl Session {
    /// Returns a session and the sender of its output.
    pub(crate) fn new(
        input: SessionSender,
        has_terminal: bool,
    ) -> (Session, mpsc::Sender<SessionOutput>) {
        let (sender, output) = mpsc::channel(OUTPUT_CAPACITY);
        let session = Session {
            input,
            output,
            no_input_reason: None,
            has_terminal,
        };
        (session, sender)
    }
}

/// Returns the signal with this number.
pub(crate) fn parse_signal(number: i32) -> Result<Signal, String> {
    Signal::from_named_raw(number).ok_or_else(|| format!("signal must be 1 to 31, not {number}"))
}
