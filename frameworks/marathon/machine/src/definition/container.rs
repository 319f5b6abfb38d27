//! Container definitions: engine, image, volumes and port mappings.

use super::{Protocol, network};
use std::collections::BTreeMap;
use tepui_workload::constraint::Constraint;

/// The container in which an app's instances run.
#[derive(Clone, Debug, PartialEq)]
pub struct Container {
    /// The containerizer that runs it.
    pub engine: ContainerEngine,
    /// The image and Docker options. `None` for a container without an image.
    pub docker: Option<DockerSpec>,
    /// The volumes to mount.
    pub volumes: Vec<Volume>,
    /// Port mappings for bridge and container networks. `None` on the host network.
    pub port_mappings: Option<Vec<PortMapping>>,
    /// Linux-specific settings.
    pub linux_info: Option<LinuxInfo>,
}

/// The containerizer that runs a container.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ContainerEngine {
    /// `MESOS`: the agent's built-in containerizer.
    Mesos,
    /// `DOCKER`: the Docker engine.
    Docker,
}

/// A container image and its run options.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DockerSpec {
    /// The image name.
    pub image: String,
    /// Whether to pull the image even if it is cached.
    pub force_pull: bool,
    /// Whether the container is privileged. Always false for [`ContainerEngine::Mesos`].
    pub privileged: bool,
    /// Options for `docker run`, in order.
    pub parameters: Vec<(String, String)>,
    /// The secret that holds the registry credentials.
    pub pull_secret: Option<String>,
}

/// A mapping from a container port to a host port.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PortMapping {
    /// The port inside the container; 0 means the same as the host port.
    pub container_port: u16,
    /// The port on the host; 0 means any. `None` means unmapped, or any on a bridge network.
    pub host_port: Option<u16>,
    /// The port for load balancers; 0 until one is assigned.
    pub service_port: u16,
    /// The transport protocol.
    pub protocol: Protocol,
    /// The name used by checks and environment variables.
    pub name: Option<String>,
    /// Labels for load balancers.
    pub labels: BTreeMap<String, String>,
    /// The networks on which the port is reachable; empty means all.
    pub network_names: Vec<String>,
}

/// A volume mounted into a container.
#[derive(Clone, Debug, PartialEq)]
pub struct Volume {
    /// The mount point in the container. A relative path is resolved against the sandbox.
    pub container_path: String,
    /// Whether the mount is read-only.
    pub read_only: bool,
    /// The source of the volume.
    pub kind: VolumeKind,
}

/// The source of a volume.
#[derive(Clone, Debug, PartialEq)]
pub enum VolumeKind {
    /// A host path. A relative path is resolved against the sandbox.
    Host(String),
    /// Reserved disk space that outlives the task.
    Persistent(PersistentVolume),
    /// A volume from a Docker volume driver or CSI plugin.
    External(ExternalVolume),
    /// A secret mounted as a file.
    Secret(String),
}

/// A local persistent volume on reserved disk space.
#[derive(Clone, Debug, PartialEq)]
pub struct PersistentVolume {
    /// The type of disk to use.
    pub kind: PersistentDiskType,
    /// The size in megabytes.
    pub size: u64,
    /// The maximum size in megabytes, for mount disks.
    pub max_size: Option<u64>,
    /// The required disk profile.
    pub profile: Option<String>,
    /// Constraints on the disk's path.
    pub constraints: Vec<Constraint>,
    /// When the volumes of each instance are backed up.
    pub backup: Option<tepui_workload::backup_policy::BackupPolicy>,
}

/// The type of disk that holds a persistent volume.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PersistentDiskType {
    /// The agent's root disk.
    #[default]
    Root,
    /// A directory on another disk.
    Path,
    /// An entire mounted disk.
    Mount,
}

/// A volume managed by an external storage provider.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ExternalVolume {
    /// `dvdi`: a Docker volume driver.
    Driver {
        /// The size in gigabytes if the volume is created on demand. Never set with
        /// [`ContainerEngine::Docker`].
        size: Option<u64>,
        /// The volume name.
        name: String,
        /// `dvdi/driver` selects the driver, which receives the other options.
        options: BTreeMap<String, String>,
        /// Whether several instances may use the volume.
        shared: bool,
    },
    /// `csi`: a Container Storage Interface plugin.
    Csi(CsiVolumeSpec),
}

/// A volume provided by a CSI plugin.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CsiVolumeSpec {
    /// The CSI volume ID.
    pub name: String,
    /// The plugin name.
    pub plugin: String,
    /// The CSI access mode, such as `SINGLE_NODE_WRITER`.
    pub access_mode: String,
    /// Whether the access type is `block` (no file system) instead of `mount`.
    pub block: bool,
    /// The file system type, if specified.
    pub fs_type: Option<String>,
    /// Mount options.
    pub mount_flags: Vec<String>,
    /// The names of the secrets for staging the volume.
    pub stage_secrets: BTreeMap<String, String>,
    /// The names of the secrets for publishing the volume.
    pub publish_secrets: BTreeMap<String, String>,
    /// The volume context passed to the plugin.
    pub context: BTreeMap<String, String>,
}

impl CsiVolumeSpec {
    /// Returns whether the access mode allows one writer and many readers.
    pub(crate) fn is_single_writer(&self) -> bool {
        self.access_mode == "MULTI_NODE_SINGLE_WRITER"
    }

    /// Returns whether only one instance can use the volume with this mount mode.
    pub(crate) fn is_exclusive(&self, read_only: bool) -> bool {
        let is_shared = self.access_mode.starts_with("MULTI_NODE");
        !is_shared || self.is_single_writer() && !read_only
    }
}

/// Linux-specific container settings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LinuxInfo {
    /// The seccomp settings: `(profileName, unconfined)`.
    pub seccomp: Option<(Option<String>, bool)>,
    /// The IPC settings: whether the namespace is private, and the size of `/dev/shm` in megabytes.
    pub ipc: Option<(bool, Option<u32>)>,
}

impl From<PortMapping> for network::PortDefinition {
    /// Returns the mapping as load balancers see it.
    fn from(mapping: PortMapping) -> Self {
        network::PortDefinition {
            port: mapping.service_port.into(),
            name: mapping.name,
            protocol: mapping.protocol,
            labels: mapping.labels,
        }
    }
}
