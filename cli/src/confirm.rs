//! Questions before something is done.

use crate::{Context, exit_code::FailureKind};
use anyhow::Result;
use std::io::{self, IsTerminal, Write};

/// How much a deed asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Impact {
    /// Asked about where the context wants it.
    Normal,
    /// Nothing brings back what it ends: people are always asked, scripts as above.
    Irreversible,
}

/// Asks whether to go on, where somebody has to be asked.
///
/// # Errors
/// The answer is no, or nobody is there to give one.
pub(crate) fn prompt(context: &Context, impact: Impact, question: &str) -> Result<()> {
    let is_interactive = io::stdin().is_terminal() && io::stderr().is_terminal();
    if context.yes || !(context.confirm || (impact == Impact::Irreversible && is_interactive)) {
        return Ok(());
    }
    if !is_interactive {
        let message = format!("{question} The context requires confirmation: pass --yes");
        return Err(FailureKind::Usage.error(message));
    }
    eprint!("{question} [y/N] ");
    io::stderr().flush()?;
    let mut reply = String::new();
    io::stdin().read_line(&mut reply)?;
    match reply.trim().to_ascii_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => Err(FailureKind::Interrupted.error("aborted; no changes were made")),
    }
}
