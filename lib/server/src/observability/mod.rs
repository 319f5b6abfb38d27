//! Logging, metrics, and information about the host and the build.

pub mod health;
pub(crate) mod log_files;
pub mod log_throttle;
pub mod logging;
pub mod metrics;
pub mod prometheus;
pub mod settled_clock;
pub mod system;
pub mod version;

pub use tepui_workload::alert;
