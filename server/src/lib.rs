//! What masters and agents share at the door: one port for HTTP/1.1, HTTP/2 and gRPC,
//! bodies and answers by Mesos' rules, paths as libprocess had them, files, flags, logs.
//!
//! # Invariants
//!
//! - What a client sends is bounded: headers in size and time, bodies in size also when
//!   they are compressed, connections in number.
//! - A refusal is a status with a text that names what was wrong; it never ends a process.
//! - Nobody comes to a path without what its row in the table of routes asks for.
//! - A browser does nothing here that a page of others made it do.
//! - No file outside an attached folder can be read, whatever the path says.
//! - The environment is read by the flags alone.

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
