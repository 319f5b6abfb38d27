//! What an app runs in: engine, image, volumes, mapped ports.

use super::{Protocol, network};
use std::collections::BTreeMap;
use tepui_driver_machine::constraint::Constraint;

/// What instances run in.
#[derive(Clone, Debug, PartialEq)]
pub struct Container {
    /// Who runs it.
    pub engine: ContainerEngine,
    /// Its image and what Docker is told. `None` for a process without an image.
    pub docker: Option<DockerSpec>,
    /// What is mounted.
    pub volumes: Vec<Volume>,
    /// Ports that are mapped, on networks of mode bridge or container. `None` on the host's.
    pub port_mappings: Option<Vec<PortMapping>>,
    /// What Linux is told.
    pub linux_info: Option<LinuxInfo>,
}

/// Who runs a container.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ContainerEngine {
    /// `MESOS`: the agent itself.
    Mesos,
    /// `DOCKER`: the Docker engine.
    Docker,
}

/// An image and how it is run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DockerSpec {
    /// Its name.
    pub image: String,
    /// It is pulled also when it is there.
    pub force_pull: bool,
    /// It may do what root may. Always false for [`Engine::Mesos`].
    pub privileged: bool,
    /// Options of `docker run`, in order.
    pub parameters: Vec<(String, String)>,
    /// The secret with the registry's account.
    pub pull_secret: Option<String>,
}

/// A port of the container.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PortMapping {
    /// Inside; 0: the same as outside.
    pub container_port: u16,
    /// Outside; 0: any; `None`: it is not mapped (or any, on a bridge).
    pub host_port: Option<u16>,
    /// For load balancers; 0 until one is assigned.
    pub service_port: u16,
    /// What is spoken there.
    pub protocol: Protocol,
    /// What checks and environment call it.
    pub name: Option<String>,
    /// For load balancers.
    pub labels: BTreeMap<String, String>,
    /// Through which networks it is reached; all when empty.
    pub network_names: Vec<String>,
}

/// Something that is mounted.
#[derive(Clone, Debug, PartialEq)]
pub struct Volume {
    /// Where, inside. Relative: below the sandbox.
    pub container_path: String,
    /// It may not be written to.
    pub read_only: bool,
    /// What is there.
    pub kind: VolumeKind,
}

/// What a volume is.
#[derive(Clone, Debug, PartialEq)]
pub enum VolumeKind {
    /// A path of the machine, or one below the sandbox when it is relative.
    Host(String),
    /// Reserved disk that outlives its instance.
    Persistent(PersistentVolume),
    /// One of Docker's volume drivers.
    External(ExternalVolume),
    /// The text of a secret as a file.
    Secret(String),
}

/// Reserved disk.
#[derive(Clone, Debug, PartialEq)]
pub struct PersistentVolume {
    /// On which kind of disk.
    pub kind: PersistentDiskType,
    /// Megabytes.
    pub size: u64,
    /// At most so many, for whole disks.
    pub max_size: Option<u64>,
    /// Of disks with this profile.
    pub profile: Option<String>,
    /// Of disks at these paths.
    pub constraints: Vec<Constraint>,
}

/// Kinds of disks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PersistentDiskType {
    /// The agent's own.
    #[default]
    Root,
    /// A folder on another one.
    Path,
    /// A whole one.
    Mount,
}

/// A volume that somebody else provides.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ExternalVolume {
    /// `dvdi`: one of Docker's volume drivers.
    Driver {
        /// Gigabytes, where it is made on demand; never with [`Engine::Docker`].
        size: Option<u64>,
        /// Its name.
        name: String,
        /// `dvdi/driver` names the driver, the others are for it.
        options: BTreeMap<String, String>,
        /// Several instances may have it.
        shared: bool,
    },
    /// `csi`: a plugin for the Container Storage Interface.
    Csi(CsiVolumeSpec),
}

/// A volume of a CSI plugin.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CsiVolumeSpec {
    /// Its name: the volume's id.
    pub name: String,
    /// Which plugin has it.
    pub plugin: String,
    /// CSI's access mode: `SINGLE_NODE_WRITER` and its kin.
    pub access_mode: String,
    /// It has no file system: `block` instead of `mount`.
    pub block: bool,
    /// Its file system, if that is to be chosen.
    pub fs_type: Option<String>,
    /// Options of the mount.
    pub mount_flags: Vec<String>,
    /// Names of secrets for staging it.
    pub stage_secrets: BTreeMap<String, String>,
    /// Names of secrets for publishing it.
    pub publish_secrets: BTreeMap<String, String>,
    /// What the plugin is told of it.
    pub context: BTreeMap<String, String>,
}

impl CsiVolumeSpec {
    /// Whether many read what one writes.
    pub(crate) fn is_single_writer(&self) -> bool {
        self.access_mode == "MULTI_NODE_SINGLE_WRITER"
    }

    /// Whether one instance alone can have it.
    pub(crate) fn is_exclusive(&self, read_only: bool) -> bool {
        let is_shared = self.access_mode.starts_with("MULTI_NODE");
        !is_shared || self.is_single_writer() && !read_only
    }
}

/// What Linux is told of a container.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LinuxInfo {
    /// `(profileName, unconfined)`
    pub seccomp: Option<(Option<String>, bool)>,
    /// `(is private, megabytes of /dev/shm)`
    pub ipc: Option<(bool, Option<u32>)>,
}

impl From<PortMapping> for network::PortDefinition {
    /// What load balancers see of it.
    fn from(mapping: PortMapping) -> Self {
        network::PortDefinition {
            port: mapping.service_port.into(),
            name: mapping.name,
            protocol: mapping.protocol,
            labels: mapping.labels,
        }
    }
}
