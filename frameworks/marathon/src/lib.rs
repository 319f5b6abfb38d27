//! `tepui-marathon`: runs services, with Marathon's API.
//!
//! What is decided is in `tepui-marathon-machine`, what keeps it and leads it in `tepui-driver`. Here are
//! the flags (`flags`, `config`), what answers at the port (`doors`), and the command `import`.
//!
//! # Invariants
//! - An answer to a change leaves after the change is stored.
//! - Nothing waits for a client: slow readers of events are cut off.
//! - Without accounts this machine alone is served.

// For the long object of `/v2/info`.
#![recursion_limit = "256"]

mod api;
mod config;
mod flag_values;
mod flags;
mod import;

use config::MarathonConfig;
use std::process::ExitCode;
use tepui_driver::process::{self, RunningScheduler};
use tepui_marathon_machine::MarathonScheduler;

/// A service that runs in this process.
pub type MarathonHandle = RunningScheduler<MarathonScheduler>;

/// Starts it with the flags given, as on a command line; the environment is not read.
///
/// # Errors
/// Flags that cannot be used, an address that is taken.
pub async fn start(flags: &[String]) -> anyhow::Result<MarathonHandle> {
    process::start::<MarathonConfig>(flags).await
}

/// The binary: flags of the command line and the environment, until a signal.
pub async fn run() -> ExitCode {
    let mut arguments = process::arguments().peekable();
    match arguments.next_if(|argument| argument == "import") {
        Some(_) => import::run(arguments).await,
        None => process::run::<MarathonConfig>(arguments).await,
    }
}
