//! What programs of operators link: the HTTP endpoints of masters and agents.
//!
//! An [`Api`] knows some masters. It finds the one that leads, waits for the end of an election,
//! and shows its account to who asks for one. Answers are the JSON that Mesos' tools read; [`list`]
//! and [`text`] take out what every reader needs.
//!
//! ```no_run
//! use tepui_operator_api::{Api, is_terminal, text};
//!
//! # async fn run() -> tepui_operator_api::Result<()> {
//! let api = Api::new(["127.0.0.1:5050"])?;
//! for task in api.tasks().await? {
//!     if !is_terminal(text(&task, "state")) {
//!         println!("{} runs", text(&task, "id"));
//!     }
//! }
//! # Ok(())
//! # }
//! ```
//!
//! # Invariants
//!
//! - The secret goes to the masters that were named, to the leader that one of them names, and to the
//!   agents that the caller names: nobody else can send us, and it, elsewhere.
//! - Errors say what a cluster did; what a person should do about it is for the program to say.

mod api;
mod error;
mod json;

pub use api::{Api, error_for_status, is_stale};
pub use error::{Error, Result};
pub use json::{is_terminal, list, text};
pub use reqwest::{Response, StatusCode};
pub use tepui_tls::Client as Tls;
