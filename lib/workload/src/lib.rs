//! The contract between the masters and the schedulers. It is pure, and depends on neither.
//!
//! - [`owner`]: the service or job that a task belongs to;
//! - [`demand`] and [`request`]: waiting work and its priority, as a framework states it;
//! - [`constraint`], [`room`] and [`runtimes`]: where that work fits;
//! - [`offers`]: what the master adds to offers;
//! - [`services`] and [`jobs`]: the records that a scheduler keeps, and that masters read.

pub mod constraint;
pub mod demand;
pub mod jobs;
pub mod offers;
pub mod owner;
pub mod request;
pub mod room;
pub mod services;

/// Which agents can run which images.
pub use tepui_image_runtimes as runtimes;

/// The framework label that tells which kind of built-in scheduler a framework is.
pub const GATEWAY_LABEL: &str = "tepui.gateway";
