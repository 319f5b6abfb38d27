//! How `tepui` and `tepui-bench` reach a cluster: flags, environment variables and saved contexts
//! resolve to a [`Context`], and failures map to exit statuses. It depends on no server.

mod address;
pub mod context;
pub mod contexts;
pub mod credentials;
pub mod exit_code;
pub mod known_masters;
pub mod sessions;
pub mod tls;

pub use address::parse_masters;
pub use context::{ConnectionOptions, Context};
