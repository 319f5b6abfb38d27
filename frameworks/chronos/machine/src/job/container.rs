//! The container of a job. Storage and API responses both use Chronos' JSON format.

use serde::{Deserialize, Serialize};

/// The container that a job's tasks run in.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct JobContainer {
    /// The containerizer.
    #[serde(rename = "type")]
    pub engine: ContainerEngine,
    /// The image name.
    pub image: String,
    /// The network mode.
    pub network: JobNetworkMode,
    /// The name of a user-defined network. Predates `network_infos`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub network_name: Option<String>,
    /// The networks to join.
    pub network_infos: Vec<JobNetwork>,
    /// The volumes to mount.
    pub volumes: Vec<JobVolume>,
    /// Whether to pull the image on every launch.
    pub force_pull_image: bool,
    /// Options for `docker run`.
    pub parameters: Vec<KeyValuePair>,
}

/// The containerizer that runs a container.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum ContainerEngine {
    /// The Docker containerizer.
    Docker,
    /// The agent's built-in Mesos containerizer.
    Mesos,
}

/// The network mode of a container.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum JobNetworkMode {
    /// A bridge on the host.
    Bridge,
    /// The host's network.
    Host,
    /// A named, user-defined network.
    User,
}

/// A network that a container joins.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct JobNetwork {
    /// The network's name.
    pub name: String,
    /// The IP version of the requested address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub protocol: Option<IpVersion>,
    /// Labels for the IP address manager (IPAM).
    pub labels: Vec<KeyValuePair>,
    /// Host ports forwarded into the container.
    pub port_mappings: Vec<JobPortMapping>,
}

/// An IP version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum IpVersion {
    /// `IPv4`
    IPv4,
    /// `IPv6`
    IPv6,
}

/// A host port forwarded into a container.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct JobPortMapping {
    /// The port on the host.
    #[serde(with = "port")]
    pub host_port: u16,
    /// The port in the container.
    #[serde(with = "port")]
    pub container_port: u16,
    /// `tcp` or `udp`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub protocol: Option<String>,
}

/// A volume mounted into a container.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct JobVolume {
    /// The mount point in the container.
    pub container_path: String,
    /// The source path on the host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host_path: Option<String>,
    /// The access mode. If unset, the volume is mounted read-write.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mode: Option<JobVolumeMode>,
    /// Set if a volume driver provides the volume.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub external: Option<JobExternalVolume>,
}

/// The access mode of a volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum JobVolumeMode {
    /// Read-only.
    Ro,
    /// Read-write.
    Rw,
}

/// A volume provided by a volume driver.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobExternalVolume {
    /// The volume's name.
    pub name: String,
    /// The driver type, such as `dvdi`.
    pub provider: String,
    /// Driver options.
    pub options: Vec<KeyValuePair>,
}

/// A key-value pair.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyValuePair {
    /// The key.
    pub key: String,
    /// The value.
    pub value: String,
}

/// Serializes ports as strings, as Chronos does in its responses.
mod port {
    use serde::{Deserialize, Deserializer, Serializer, de::Error as _};

    // Serde passes the field by reference.
    #[allow(clippy::trivially_copy_pass_by_ref)]
    pub fn serialize<S: Serializer>(port: &u16, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(port)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u16, D::Error> {
        String::deserialize(deserializer)?
            .parse()
            .map_err(D::Error::custom)
    }
}
