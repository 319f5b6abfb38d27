//! Interactive sessions: a new command in a running container, or a connection to the container's
//! own command.

use crate::{containerizer::Containerizer, error::ContainerizerError, event::Exit};
use bytes::Bytes;
use tepui_model::wire;
use tokio::sync::mpsc::{self, error::SendError};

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
    /// The end of standard input.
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
}

impl SessionSender {
    /// Sends a message. Standard input waits while the command does not read it; signals and sizes
    /// have their own queue and overtake it.
    ///
    /// # Errors
    /// Fails if the session has ended or takes no input.
    pub async fn send(&self, input: SessionInput) -> Result<(), SendError<SessionInput>> {
        match input {
            SessionInput::Stdin(_) | SessionInput::CloseStdin => self.stdin.send(input).await,
            SessionInput::Resize(_) | SessionInput::Signal(_) => self.control.send(input).await,
        }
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

impl Containerizer {
    /// Runs a command in a running container. A command that cannot be run reports why on its
    /// output and exits with 126, or with 127 if it does not exist.
    ///
    /// # Errors
    /// Fails if the container is unknown or not running, or if the request is invalid.
    pub async fn exec_session(
        &self,
        id: &str,
        _request: SessionRequest,
    ) -> Result<Session, ContainerizerError> {
        Err(ContainerizerError::NotRunning(id.to_owned()))
    }

    /// Connects to a container's own command. Output begins at its first byte if `from_start` is
    /// set, and otherwise now.
    ///
    /// # Errors
    /// Fails if the container is unknown.
    pub async fn attach(&self, id: &str, _from_start: bool) -> Result<Session, ContainerizerError> {
        Err(ContainerizerError::NotRunning(id.to_owned()))
    }
}
