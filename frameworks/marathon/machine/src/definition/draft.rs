//! Drafts: app definitions as submitted by a client, complete or partial, in the current or a
//! legacy format.
//!
//! `parse` creates drafts from JSON, `legacy` migrates them to the current format, `validate`
//! checks them, and `build` turns them into apps.

pub(crate) use super::parse::AppDraft;

use super::{
    CheckCommand, ContainerEngine, LinuxInfo, Network, PersistentDiskType, PodBackoff,
    PodContainer, PortMapping, PortRef, ResourceLimit,
};
use std::collections::BTreeMap;

/// A pod as submitted.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct PodDraft {
    /// The fields that apps have too.
    pub shared: AppDraft,
    pub containers: Vec<PodContainer>,
    /// The name and source of each volume. An ephemeral volume has no source.
    pub volumes: Vec<(String, Option<VolumeKindDraft>)>,
    pub linux_info: Option<LinuxInfo>,
    pub legacy_shared_cgroups: bool,
    pub backoff: PodBackoff,
}

impl PodDraft {
    pub fn networks(&self) -> &[Network] {
        self.shared.networks.as_deref().unwrap_or_default()
    }

    pub fn volume_sources(&self) -> impl Iterator<Item = &VolumeKindDraft> {
        self.volumes.iter().flat_map(|(_, kind)| kind)
    }

    pub fn declares_secret(&self, name: &str) -> bool {
        let secrets = self.shared.secrets.as_ref();
        secrets.is_some_and(|it| it.contains_key(name))
    }
}

/// Resource limits as submitted. Marathon accepts any string when parsing and rejects it only
/// during validation.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct LimitsDraft {
    pub cpus: Option<Result<ResourceLimit, String>>,
    pub mem: Option<Result<ResourceLimit, String>>,
}

/// The IP-per-task settings used until Marathon 1.4.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct LegacyIpAddress {
    /// The name of the network that assigns the address.
    pub network: Option<String>,
    /// Labels passed to the network provider.
    pub labels: BTreeMap<String, String>,
    /// The ports to advertise for service discovery.
    pub discovery: Option<Vec<PortMapping>>,
}

/// A container as submitted.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ContainerDraft {
    pub engine: ContainerEngine,
    pub docker: Option<DockerDraft>,
    pub volumes: Vec<VolumeDraft>,
    pub port_mappings: Option<Vec<PortMapping>>,
    pub linux_info: Option<LinuxInfo>,
}

impl ContainerDraft {
    /// Returns a `MESOS` container without an image.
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

/// An image and its options as submitted.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct DockerDraft {
    pub image: String,
    pub force_pull: bool,
    pub privileged: bool,
    pub parameters: Vec<(String, String)>,
    pub pull_secret: Option<String>,
    /// Whether the legacy plain-text registry credential is present. It is rejected.
    pub credential: bool,
    /// The legacy network mode.
    pub network: Option<LegacyDockerNetwork>,
    /// The legacy location of the container's port mappings.
    pub port_mappings: Option<Vec<PortMapping>>,
}

/// The Docker network modes used until Marathon 1.4.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LegacyDockerNetwork {
    Bridge,
    Host,
    None,
    User,
}

/// A volume as submitted.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct VolumeDraft {
    pub container_path: String,
    pub read_only: bool,
    pub kind: VolumeKindDraft,
}

/// A volume's source as submitted.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum VolumeKindDraft {
    Host(String),
    Persistent {
        kind: Option<PersistentDiskType>,
        size: u64,
        max_size: Option<u64>,
        profile: Option<String>,
        constraints: Vec<Vec<String>>,
        backup: Option<tepui_workload::backup_policy::BackupPolicy>,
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
    /// Returns the cluster-wide name of an external volume.
    pub fn external_name(&self) -> Option<&str> {
        match self {
            VolumeKindDraft::Driver { name, .. } => name.as_deref(),
            VolumeKindDraft::Csi(csi) => Some(&csi.name),
            _ => None,
        }
    }
}

/// A health check as submitted.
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

/// The `protocol` value of a health check.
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
    /// Returns whether Marathon delegates this protocol to Mesos instead of running the check
    /// itself.
    pub fn is_mesos(self) -> bool {
        !matches!(
            self,
            HealthProtocolName::Http | HealthProtocolName::Https | HealthProtocolName::Tcp
        )
    }
}

/// A check as submitted. It must have exactly one kind, but may have none or several at this stage.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct CheckDraft {
    pub http: Option<(PortRef, Option<String>)>,
    pub tcp: Option<PortRef>,
    pub command: Option<CheckCommand>,
    pub interval_seconds: u32,
    pub timeout_seconds: u32,
    pub delay_seconds: u32,
}
