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

pub mod access;
pub mod accounts;
pub mod acl_file;
pub mod api_error;
pub mod audit;
pub mod background_pool;
pub mod body;
mod body_budget;
pub mod chunking;
pub mod common_endpoints;
mod connection_limits;
pub mod csrf;
pub mod files;
pub mod flags;
#[doc(hidden)]
pub mod fuzzing;
pub mod grpc_framing;
mod grpc_limits;
mod header_timeout;
mod http_middleware;
pub mod links;
pub mod listener;
mod log_files;
pub mod log_throttle;
pub mod logging;
mod login_throttle;
pub mod metrics;
pub mod port_owner;
pub mod prometheus;
pub mod protocol_detect;
pub mod reload;
pub mod respond;
mod response_limits;
pub mod routing;
pub mod startup;
pub mod startup_errors;
pub mod system;
pub mod tls;
pub mod version;
pub mod web_ui;
pub mod zookeeper;

pub use tepui_auth as auth;
pub use tepui_proto as proto;
