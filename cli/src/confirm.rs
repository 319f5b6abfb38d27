//! Confirmation prompts for commands that change the cluster.

use crate::{Context, exit_code::FailureKind};
use anyhow::Result;
use std::io::{self, IsTerminal, Write};

/// How destructive an operation is, which determines when it needs confirmation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Impact {
    /// Needs confirmation only if the context was saved with `--confirm`.
    Normal,
    /// Cannot be undone. Needs confirmation on a terminal; in scripts, only if the context was
    /// saved with `--confirm`.
    Irreversible,
    /// Has an effect that the command does not name. Needs confirmation, also in scripts.
    Unintended,
}

/// Prompts for confirmation if `impact` or the context requires it and `--yes` was not passed.
///
/// # Errors
/// The user declined, or confirmation is required but there is no terminal.
pub(crate) fn prompt(context: &Context, impact: Impact, question: &str) -> Result<()> {
    let is_interactive = io::stdin().is_terminal() && io::stderr().is_terminal();
    let is_needed = match impact {
        Impact::Normal => context.confirm,
        Impact::Irreversible => context.confirm || is_interactive,
        Impact::Unintended => true,
    };
    if context.yes || !is_needed {
        return Ok(());
    }
    if !is_interactive {
        let asker = if context.confirm {
            "The context"
        } else {
            "This"
        };
        let message = format!("{question} {asker} requires confirmation: pass --yes");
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
