//! Client library for the operator HTTP endpoints of masters and agents.
//!
//! An [`Api`] is configured with one or more masters. It finds the leader, waits for a running
//! election to finish, and authenticates with its credentials, if it has any. Responses are
//! Mesos-compatible JSON; [`list`] and [`text`] extract arrays and strings from it.
//!
//! ```no_run
//! use tepui_operator_api::{Api, is_terminal, text};
//!
//! # async fn run() -> tepui_operator_api::Result<()> {
//! let api = Api::new(["127.0.0.1:5050"])?;
//! for task in api.tasks().await? {
//!     if !is_terminal(text(&task, "state")) {
//!         println!("{} is active", text(&task, "id"));
//!     }
//! }
//! # Ok(())
//! # }
//! ```
//!
//! # Invariants
//!
//! - The secret is sent only to the configured masters, to the leader that one of them redirects
//!   to, and to agents that the caller specifies. No other redirect is followed.
//! - Errors describe what the cluster did. Suggesting a remedy is left to the calling program.

mod api;
mod deprecated;
mod error;
mod json;

pub use api::{Api, error_for_status, is_stale};
pub use error::{Error, Result};
pub use json::{is_terminal, list, text};
pub use reqwest::{Response, StatusCode, Upgraded};
pub use tepui_tls::Client as Tls;

#[doc(hidden)]
pub use deprecated::*;
