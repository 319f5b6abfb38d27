//! An app as somebody sent it: in old or new form, whole or in part.
//!
//! `read` makes drafts from JSON, `old` brings them into the newest form, `check` refuses them, and
//! `build` makes apps of them.

use super::{
    CheckCommand, ContainerEngine, EnvValue, ExecutorResources, FetchUri, KillSelection, LinuxInfo,
    Network, PersistentDiskType, PortDefinition, PortMapping, PortRef, ReadinessCheck,
    ResourceLimit, UnhealthyStrategy, UnreachableStrategy, UpgradeStrategy, VersionInfo,
};
use crate::Version;
use std::collections::BTreeMap;

/// Defines the draft with a list of its fields, each of which may be missing.
macro_rules! draft {
    ($($(#[$about:meta])* $field:ident: $type:ty,)*) => {
        /// What is said of an app. See [`App`](super::App) for what is not explained here.
        #[derive(Clone, Debug, Default, PartialEq)]
        pub(crate) struct AppDraft {
            $($(#[$about])* pub $field: Option<$type>,)*
        }

        impl AppDraft {
            /// What this one says, and where it is silent, what the other says.
            pub fn with_fallback(self, other: AppDraft) -> AppDraft {
                AppDraft { $($field: self.$field.or(other.$field),)* }
            }
        }
    };
}

draft! {
    id: String,
    cmd: String,
    args: Vec<String>,
    user: String,
    env: BTreeMap<String, EnvValue>,
    instances: u32,
    daemon: bool,
    cpus: f64,
    mem: f64,
    disk: f64,
    gpus: u32,
    resource_limits: LimitsDraft,
    executor: String,
    executor_resources: ExecutorResources,
    constraints: Vec<Vec<String>>,
    accepted_resource_roles: Vec<String>,
    role: String,
    fetch: Vec<FetchUri>,
    /// Old: what to fetch, with what to do with it in its name.
    uris: Vec<String>,
    networks: Vec<Network>,
    /// Old: an address for each instance.
    ip_address: LegacyIpAddress,
    /// Old: service ports without names.
    ports: Vec<i32>,
    port_definitions: Vec<PortDefinition>,
    require_ports: bool,
    container: ContainerDraft,
    backoff_seconds: u32,
    backoff_factor: f64,
    max_launch_delay_seconds: u32,
    health_checks: Vec<HealthCheckDraft>,
    readiness_checks: Vec<ReadinessCheck>,
    check: CheckDraft,
    kill_grace_seconds: u32,
    dependencies: Vec<String>,
    upgrade: UpgradeStrategy,
    unreachable: UnreachableStrategy,
    unhealthy: UnhealthyStrategy,
    kill_selection: KillSelection,
    labels: BTreeMap<String, String>,
    secrets: BTreeMap<String, String>,
    /// That it stays where its volumes are; nothing else of it is kept.
    residency: (),
    tty: bool,
    /// To go back to. Apps that are sent as a whole may have one, which says nothing.
    version: Version,
    /// Read only; it counts in rows.
    version_info: VersionInfo,
}

/// Limits as they were sent. Marathon takes any text for one until it looks whether fields go together.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct LimitsDraft {
    pub cpus: Option<Result<ResourceLimit, String>>,
    pub mem: Option<Result<ResourceLimit, String>>,
}

/// An address for each instance, as people asked for it until 1.4.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct LegacyIpAddress {
    /// Which network gives it.
    pub network: Option<String>,
    /// For whoever runs the network.
    pub labels: BTreeMap<String, String>,
    /// Ports that are to be found there.
    pub discovery: Option<Vec<PortMapping>>,
}

/// A container as it was sent.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ContainerDraft {
    pub engine: ContainerEngine,
    pub docker: Option<DockerDraft>,
    pub volumes: Vec<VolumeDraft>,
    pub port_mappings: Option<Vec<PortMapping>>,
    pub linux_info: Option<LinuxInfo>,
}

impl ContainerDraft {
    /// The agent itself runs it, without an image.
    pub fn without_image() -> ContainerDraft {
        ContainerDraft {
            engine: ContainerEngine::Mesos,
            docker: None,
            volumes: Vec::new(),
            port_mappings: None,
            linux_info: None,
        }
    }
}

/// An image as it was sent.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct DockerDraft {
    pub image: String,
    pub force_pull: bool,
    pub privileged: bool,
    pub parameters: Vec<(String, String)>,
    pub pull_secret: Option<String>,
    /// Old: the registry's account in clear. It is refused.
    pub credential: bool,
    /// Old.
    pub network: Option<LegacyDockerNetwork>,
    /// Old: they belong to the container.
    pub port_mappings: Option<Vec<PortMapping>>,
}

/// What Docker's network was called until 1.4.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LegacyDockerNetwork {
    Bridge,
    Host,
    None,
    User,
}

/// A volume as it was sent.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct VolumeDraft {
    pub container_path: String,
    pub read_only: bool,
    pub kind: VolumeKindDraft,
}

/// What a volume is to be.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum VolumeKindDraft {
    Host(String),
    Persistent {
        kind: Option<PersistentDiskType>,
        size: u64,
        max_size: Option<u64>,
        profile: Option<String>,
        constraints: Vec<Vec<String>>,
    },
    Driver {
        size: Option<u64>,
        name: Option<String>,
        provider: Option<String>,
        options: BTreeMap<String, String>,
        shared: bool,
    },
    Csi(super::CsiVolumeSpec),
    Secret(String),
}

impl VolumeKindDraft {
    /// What volumes may be known by in the whole cluster.
    pub fn external_name(&self) -> Option<&str> {
        match self {
            VolumeKindDraft::Driver { name, .. } => name.as_deref(),
            VolumeKindDraft::Csi(csi) => Some(&csi.name),
            _ => None,
        }
    }
}

/// A health check as it was sent.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct HealthCheckDraft {
    pub protocol: HealthProtocolName,
    pub command: Option<String>,
    pub path: Option<String>,
    pub port: PortRef,
    pub ipv6: bool,
    pub grace_seconds: u32,
    pub interval_seconds: u32,
    pub timeout_seconds: i32,
    pub delay_seconds: u32,
    pub max_failures: u32,
}

/// What health checks call their protocols.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HealthProtocolName {
    Http,
    Https,
    Tcp,
    Command,
    MesosTcp,
    MesosHttp,
    MesosHttps,
}

impl HealthProtocolName {
    /// Whether Mesos asked, and not Marathon.
    pub fn is_mesos(self) -> bool {
        !matches!(
            self,
            HealthProtocolName::Http | HealthProtocolName::Https | HealthProtocolName::Tcp
        )
    }
}

/// A check as it was sent: it should be of one kind, and may be of none or several.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct CheckDraft {
    pub http: Option<(PortRef, Option<String>)>,
    pub tcp: Option<PortRef>,
    pub command: Option<CheckCommand>,
    pub interval_seconds: u32,
    pub timeout_seconds: u32,
    pub delay_seconds: u32,
}
