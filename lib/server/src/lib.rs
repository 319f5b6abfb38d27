//! Server library shared by the master, the agent and the built-in schedulers.
//!
//! Provides a single port for HTTP/1.1, HTTP/2 and gRPC, Mesos-compatible request and response
//! handling, libprocess-style routing, file serving, flags and logging.
//!
//! # Invariants
//!
//! - Client input is limited: headers in size and time, bodies in size (also after decompression),
//!   and connections in number.
//! - A rejected request gets a status code and a message that names the cause; it never terminates
//!   the process.
//! - No request reaches a handler without the access that its route requires.
//! - A browser cannot be made to perform cross-site actions (CSRF).
//! - No file outside an attached directory can be read, whatever path is requested.
//! - Only the [`flags`](mod@flags) module reads the environment.

pub mod background_pool;
pub mod flags;
#[doc(hidden)]
pub mod fuzzing;
pub mod http;
pub mod links;
pub mod observability;
pub mod reload;
pub mod security;
pub mod signals;
pub mod startup;
pub mod startup_errors;
pub mod tunnel;
pub mod web_ui;

pub use tepui_auth as auth;
pub use tepui_proto as proto;
pub use tepui_text_file as text_file;
pub use tepui_zookeeper as zookeeper;
