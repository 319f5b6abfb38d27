//! `tepui-marathon`: a scheduler for long-running services, with Marathon's API.
//!
//! The state machine is in `tepui-marathon-machine`; persistence and leader election are in the
//! framework runtime. This crate contains the flags (`flags`, `config`), the HTTP handlers (`api`)
//! and the `import` command.
//!
//! # Invariants
//! - The response to a change is sent only after the change is stored.
//! - The scheduler never blocks on a client: slow event subscribers are disconnected.
//! - Without authentication, the API listens only on loopback by default.

// Needed for the large `json!` object of `/v2/info`.
#![recursion_limit = "256"]

mod api;
mod config;
mod flag_values;
mod flags;
mod import;

use config::MarathonConfig;
use std::process::ExitCode;
use tepui_framework_runtime::process::{self, RunningScheduler};
use tepui_marathon_machine::MarathonScheduler;
use tepui_service::startup;

/// Response bodies, for clients.
pub use tepui_marathon_machine::api::types as responses;
/// The fields of definitions, for clients.
pub use tepui_marathon_machine::definition::field_table;
/// Placement constraints, for clients that predict where a service can run.
pub use tepui_workload::constraint;

/// Handle to a scheduler that runs in this process.
pub type MarathonHandle = RunningScheduler<MarathonScheduler>;

/// Starts the scheduler with the given command-line flags. The environment is not read.
///
/// # Errors
/// Fails if a flag is invalid or the listen address is in use.
pub fn start(flags: &[String]) -> startup::Starting<'_, anyhow::Result<MarathonHandle>> {
    Box::pin(process::start::<MarathonConfig>(flags))
}

/// Entry point of the binary. Reads flags from the command line and the environment, and runs until
/// it receives a signal.
pub fn main(arguments: Vec<String>) -> ExitCode {
    startup::block_on("tepui-marathon", None, run_with(arguments))
}

/// Like [`main`], on the caller's runtime and with the arguments of this process.
#[deprecated(note = "use `main`, or `start` on an existing runtime")]
pub async fn run() -> ExitCode {
    run_with(process::arguments().collect()).await
}

async fn run_with(arguments: Vec<String>) -> ExitCode {
    let mut arguments = arguments.into_iter().peekable();
    match arguments.next_if(|argument| argument == "import") {
        Some(_) => import::run(arguments).await,
        None => process::run::<MarathonConfig>(arguments).await,
    }
}
