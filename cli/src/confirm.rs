//! Questions before something is done.

use crate::{Context, exit_code::Kind};
use anyhow::Result;
use std::io::{self, IsTerminal, Write};

/// How much a deed asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Deed {
    /// Asked about where the context wants it.
    Usual,
    /// Nothing brings back what it ends: people are always asked, scripts as above.
    Final,
}

/// Asks whether to go on, where somebody has to be asked.
///
/// # Errors
/// The answer is no, or nobody is there to give one.
pub(crate) fn ask(context: &Context, deed: Deed, question: &str) -> Result<()> {
    let is_person = io::stdin().is_terminal() && io::stderr().is_terminal();
    if context.yes || !(context.confirm || (deed == Deed::Final && is_person)) {
        return Ok(());
    }
    if !is_person {
        let text = format!("{question} The context wants to be asked: say --yes");
        return Err(Kind::Usage.error(text));
    }
    eprint!("{question} [y/N] ");
    io::stderr().flush()?;
    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;
    match answer.trim().to_ascii_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => Err(Kind::Interrupted.error("nothing was done")),
    }
}
