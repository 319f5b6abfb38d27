//! What people define: apps, and what is in them.
//!
//! A definition here is in its newest form (Marathon 1.11), with every default filled in, and valid.
//!
//! ```text
//! JSON ──read──▶ AppDraft ──old──▶ AppDraft ──check──▶ AppDraft ──build──▶ App ──write──▶ JSON, rows
//!       types            new form       refuses          defaults
//! ```
//!
//! `make` is the way through all of it. What is wrong is told by field, as much at once and in the order
//! in which Marathon tells it (`order`).

mod app;
mod build;
mod checks;
mod container;
mod draft;
pub(crate) mod json;
mod legacy;
mod network;
pub(crate) mod parse;
pub(crate) mod pipeline;
pub(crate) mod roles;
pub(crate) mod scala_hash_order;
mod serialize;
mod strategy;
mod uri;
mod validate;
pub(crate) mod validation_errors;

pub use app::{
    App, EnvValue, ExecutorResources, FetchUri, LaunchBackoffConfig, ResourceLimit, ResourceLimits,
    SINGLE_INSTANCE_LABEL, VersionInfo,
};
pub use checks::{
    Check, CheckCommand, CheckKind, HealthCheck, HealthProtocol, HttpScheme, PortRef,
    ReadinessCheck,
};
pub use container::{
    Container, ContainerEngine, CsiVolumeSpec, DockerSpec, ExternalVolume, LinuxInfo,
    PersistentDiskType, PersistentVolume, PortMapping, Volume, VolumeKind,
};
pub(crate) use draft::AppDraft;
pub use network::{Network, NetworkMode, PortDefinition, Protocol};
pub use serialize::{from_record, to_record};
pub use strategy::{KillSelection, UnhealthyStrategy, UnreachableStrategy, UpgradeStrategy};
