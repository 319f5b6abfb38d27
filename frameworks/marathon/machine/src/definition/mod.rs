//! App and pod definitions: types, parsing, validation and serialization.
//!
//! An [`App`] is always valid, in the current format (Marathon 1.11), and has all defaults filled
//! in.
//!
//! ```text
//! JSON ──parse──▶ draft ──legacy──▶ draft ──validate──▶ draft ──build──▶ App ──serialize──▶ JSON, records
//!        types            migration         rules               defaults
//! ```
//!
//! `pipeline` runs these stages. Errors are reported per field, in the same batches and the same
//! order as in Marathon (`scala_hash_order`).

mod app;
mod autoscale;
mod build;
mod build_pod;
mod checks;
mod container;
mod draft;
pub mod field_table;
pub(crate) mod json;
mod legacy;
mod mount_paths;
mod network;
pub(crate) mod parse;
pub(crate) mod pipeline;
mod pod;
mod pre_deploy;
pub(crate) mod roles;
mod route;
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
pub(crate) use app::{AppChangeKind, classify_change};
pub use autoscale::{Autoscale, UrlMetric, is_forbidden_metric_address};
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
pub use pod::{
    Endpoint, Pod, PodBackoff, PodContainer, PodHealthCheck, PodHttpProbe, PodImage, PodResources,
    PodVolume, VolumeMount,
};
pub use pre_deploy::PreDeploy;
pub use route::{Route, RoutePort};
pub(crate) use serialize::without_nulls;
pub use serialize::{from_record, to_record};
pub use strategy::{
    Canary, KillSelection, UnhealthyStrategy, UnreachableStrategy, UpgradeStrategy,
};
