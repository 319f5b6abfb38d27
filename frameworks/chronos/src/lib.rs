//! `tepui-chronos`: runs jobs, with Chronos' API.
//!
//! What is decided is in `tepui-chronos-machine`, what keeps it and leads it in `tepui-driver`. Here are the flags
//! (`flags`, `config`), what answers at the port (`doors`), mail and messages to owners (`notices`), and the command
//! `import`.
//!
//! # Invariants
//! - An answer to a change leaves after the change is stored.
//! - No run waits for a mail server, and no way to an owner waits for another one.
//! - Without accounts this machine alone is served.

mod api;
mod config;
mod flags;
mod import;
mod metrics;
mod notifications;

use config::ChronosConfig;
use std::process::ExitCode;
use tepui_chronos_machine::ChronosScheduler;
use tepui_driver::process::{self, RunningScheduler};

/// A scheduler of jobs that runs in this process.
pub type ChronosHandle = RunningScheduler<ChronosScheduler>;

/// Starts it with the flags given, as on a command line; the environment is not read.
///
/// # Errors
/// Flags that cannot be used, an address that is taken.
pub async fn start(flags: &[String]) -> anyhow::Result<ChronosHandle> {
    process::start::<ChronosConfig>(flags).await
}

/// The binary: flags of the command line and the environment, until a signal.
pub async fn run() -> ExitCode {
    let mut arguments = process::arguments().peekable();
    match arguments.next_if(|it| it == "import") {
        Some(_) => import::run(arguments).await,
        None => process::run::<ChronosConfig>(arguments).await,
    }
}
