//! The HTTP server: listener, routing, request and response bodies, and their limits.

pub mod api_error;
pub mod blocking_pipe;
pub mod body;
pub(crate) mod body_budget;
pub mod common_endpoints;
pub(crate) mod connection_limits;
pub mod files;
pub mod firewall;
pub(crate) mod grpc_limits;
pub(crate) mod http1_io;
pub(crate) mod http_middleware;
pub mod listener;
pub mod port_owner;
pub mod protocol_detect;
pub mod respond;
pub(crate) mod response_limits;
pub mod routing;
pub mod task_output;
