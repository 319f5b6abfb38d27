//! The signals that ask a process to shut down.

use futures_util::future::select_all;
use std::io;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// Receives SIGINT and SIGTERM. Once it is installed, they no longer kill the process.
#[derive(Debug)]
pub struct TerminationSignals(Vec<Signal>);

impl TerminationSignals {
    /// Installs the handlers.
    ///
    /// # Errors
    /// The operating system refuses a handler.
    pub fn install() -> io::Result<TerminationSignals> {
        Ok(TerminationSignals(vec![
            signal(SignalKind::interrupt())?,
            signal(SignalKind::terminate())?,
        ]))
    }

    /// Also receives SIGHUP, for a command that ends with its terminal.
    ///
    /// # Errors
    /// The operating system refuses the handler.
    pub fn with_hangup(mut self) -> io::Result<TerminationSignals> {
        self.0.push(signal(SignalKind::hangup())?);
        Ok(self)
    }

    /// Waits for the next signal. It is cancel safe, and a signal between two calls is kept.
    pub async fn recv(&mut self) {
        select_all(self.0.iter_mut().map(|signal| Box::pin(signal.recv()))).await;
    }
}

/// Installs the handlers, and waits for SIGINT or SIGTERM.
///
/// # Errors
/// The operating system refuses a handler.
pub async fn wait_for_termination() -> io::Result<()> {
    TerminationSignals::install()?.recv().await;
    Ok(())
}
