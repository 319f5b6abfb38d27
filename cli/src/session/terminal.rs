//! The local terminal of a session with `-t`.

use super::{Outcome, Session, SignalMode, Streams};
use anyhow::{Context as _, Result, ensure};
use rustix::{
    stdio::{stderr, stdin, stdout},
    termios::{self, OptionalActions, Termios},
};
use serde_json::{Value, json};

/// The value of `TERM` in the task. Unlike the local one, nearly every image knows it.
pub(crate) const TERM: &str = "xterm";

/// Fails if `-it` is used without a terminal, whose line discipline would alter the input.
pub(crate) fn check_stdin(interactive: bool, tty: bool) -> Result<()> {
    ensure!(
        !(interactive && tty) || termios::isatty(stdin()),
        "standard input is not a terminal; use -i without -t"
    );
    Ok(())
}

/// Returns the rows and columns of the local terminal, or 24 by 80 without one.
pub(crate) fn dimensions() -> (u16, u16) {
    let sizes = [stdout(), stdin(), stderr()].into_iter();
    let mut sizes = sizes.filter_map(|it| termios::tcgetwinsize(it).ok());
    let size = sizes.find(|it| it.ws_row > 0 && it.ws_col > 0);
    size.map_or((24, 80), |it| (it.ws_row, it.ws_col))
}

/// Returns [`dimensions`] in the form of the protocol.
pub(crate) fn size() -> Value {
    let (rows, columns) = dimensions();
    json!({"rows": rows, "columns": columns})
}

/// Runs a session on the local terminal, which is in raw mode meanwhile if it provides input.
pub(crate) async fn run(session: Session, interactive: bool) -> Result<Outcome> {
    // A signal must not end the process between here and the session's own handlers.
    let _handlers = SignalMode::Terminal.listen()?;
    let raw_mode = interactive.then(RawMode::enter).transpose();
    let _raw_mode = raw_mode.context("cannot put the terminal in raw mode")?;
    session
        .run(Streams::inherit(interactive), SignalMode::Terminal)
        .await
}

/// Restores the terminal's settings when dropped.
struct RawMode(Termios);

impl RawMode {
    fn enter() -> std::io::Result<RawMode> {
        let original = termios::tcgetattr(stdin())?;
        let mut raw = original.clone();
        raw.make_raw();
        termios::tcsetattr(stdin(), OptionalActions::Now, &raw)?;
        Ok(RawMode(original))
    }
}

impl Drop for RawMode {
    fn drop(&mut self) {
        // This fails only if the terminal is gone.
        let _ = termios::tcsetattr(stdin(), OptionalActions::Now, &self.0);
    }
}
