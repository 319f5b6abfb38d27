//! What a job runs in. Its JSON is that of Chronos, stored and shown.

use serde::{Deserialize, Serialize};

/// A container.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct JobContainer {
    /// Who runs it.
    #[serde(rename = "type")]
    pub engine: ContainerEngine,
    /// The name of its image.
    pub image: String,
    /// Its network.
    pub network: JobNetworkMode,
    /// The name of a network of the user, as before `network_infos`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub network_name: Option<String>,
    /// The networks that it joins.
    pub network_infos: Vec<JobNetwork>,
    /// What is mounted.
    pub volumes: Vec<JobVolume>,
    /// The image is fetched each time.
    pub force_pull_image: bool,
    /// Options of `docker run`.
    pub parameters: Vec<KeyValuePair>,
}

/// Who runs a container.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum ContainerEngine {
    /// Docker.
    Docker,
    /// The agent itself.
    Mesos,
}

/// The network of a container.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum JobNetworkMode {
    /// A bridge of its machine.
    Bridge,
    /// That of its machine.
    Host,
    /// One that has a name.
    User,
}

/// A network that a container joins.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct JobNetwork {
    /// Its name.
    pub name: String,
    /// The kind of address that is wanted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub protocol: Option<IpVersion>,
    /// For whoever gives out addresses.
    pub labels: Vec<KeyValuePair>,
    /// Ports of the machine that lead into the container.
    pub port_mappings: Vec<JobPortMapping>,
}

/// A kind of addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum IpVersion {
    /// `IPv4`
    IPv4,
    /// `IPv6`
    IPv6,
}

/// A port of the machine that leads into a container.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct JobPortMapping {
    /// On the machine.
    #[serde(with = "port")]
    pub host_port: u16,
    /// In the container.
    #[serde(with = "port")]
    pub container_port: u16,
    /// `tcp`, `udp`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub protocol: Option<String>,
}

/// Something that is mounted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct JobVolume {
    /// Where it is in the container.
    pub container_path: String,
    /// Where it is on the machine.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host_path: Option<String>,
    /// Whether it may be written to; without it the engine decides.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mode: Option<JobVolumeMode>,
    /// It is of a volume driver.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub external: Option<JobExternalVolume>,
}

/// Whether a volume may be written to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum JobVolumeMode {
    /// It may only be read.
    Ro,
    /// It may be written to.
    Rw,
}

/// A volume of a volume driver.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobExternalVolume {
    /// Its name.
    pub name: String,
    /// The kind of driver: `dvdi`.
    pub provider: String,
    /// For the driver.
    pub options: Vec<KeyValuePair>,
}

/// A key and what it stands for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyValuePair {
    /// The key.
    pub key: String,
    /// What it stands for.
    pub value: String,
}

/// Ports are texts in the answers of Chronos.
mod port {
    use serde::{Deserialize, Deserializer, Serializer, de::Error as _};

    // Serde calls it with a reference.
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
