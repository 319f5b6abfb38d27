//! What people define: apps, and what is in them.
//!
//! A definition here is in its newest form (Marathon 1.11), with every default filled in, and valid.
//!
//! ```text
//! JSON ──read──▶ Draft ──old──▶ Draft ──check──▶ Draft ──build──▶ App ──write──▶ JSON, rows
//!       types            new form       refuses          defaults
//! ```
//!
//! `make` is the way through all of it. What is wrong is told by field, as much at once and in the order
//! in which Marathon tells it (`order`).

mod app;
mod build;
mod validate;
mod checks;
mod container;
mod draft;
pub(crate) mod json;
pub(crate) mod pipeline;
mod network;
mod legacy;
pub(crate) mod scala_hash_order;
pub(crate) mod validation_errors;
pub(crate) mod parse;
pub(crate) mod roles;
mod strategy;
mod uri;
mod serialize;

pub use app::{
    App, Backoff, EnvValue, ExecutorResources, Fetch, Limit, ResourceLimits, SINGLE_INSTANCE,
    VersionInfo,
};
pub use checks::{
    Check, CheckKind, Command, HealthCheck, HealthProtocol, PortRef, ReadinessCheck, Scheme,
};
pub use container::{
    Container, Csi, Docker, Engine, External, LinuxInfo, Persistent, PersistentKind, PortMapping,
    Volume, VolumeKind,
};
pub(crate) use draft::Draft;
pub use network::{Network, NetworkMode, PortDefinition, Protocol};
pub use strategy::{KillSelection, Unhealthy, Unreachable, Upgrade};
pub use serialize::{from_row, to_row};
