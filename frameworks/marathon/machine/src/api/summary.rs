//! The parts of a service's definition that the CLI interprets. Other fields need no entry here.
//!
//! A summary cannot be serialized, so a client cannot write one back and lose the other fields.

use crate::Version;
use serde::{Deserialize, de::IgnoredAny};
use std::collections::BTreeMap;

/// An app's definition, or a pod's in the form of an app. Marathon may write null for what is unset.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct AppSummary {
    /// The absolute ID.
    pub id: String,
    /// The shell command.
    pub cmd: Option<String>,
    /// The command as an argument vector.
    pub args: Option<Vec<String>>,
    /// An app's container.
    pub container: Option<ContainerSummary>,
    /// Set for a pod.
    pub pod: Option<PodSummary>,
    /// The desired instance count.
    pub instances: u32,
    /// Whether it runs on every matching agent.
    pub daemon: bool,
    /// Whether its instances have indexes.
    pub stateful: bool,
    /// The role that it runs under.
    pub role: String,
    /// Set if the instance count is autoscaled.
    pub autoscale: Option<IgnoredAny>,
    /// CPU cores per instance.
    pub cpus: f64,
    /// Memory per instance, in MB.
    pub mem: f64,
    /// Disk per instance, in MB.
    pub disk: f64,
    /// GPUs per instance.
    pub gpus: f64,
    /// Label values by name.
    pub labels: BTreeMap<String, String>,
    /// Placement constraints, each as field, operator and optional value.
    pub constraints: Vec<Vec<String>>,
    /// The ports on the host's network.
    pub port_definitions: Option<Vec<PortDefinitionSummary>>,
    /// The health checks, for a pod those of all containers.
    pub health_checks: Vec<HealthCheckSummary>,
    /// The readiness checks.
    pub readiness_checks: Option<Vec<IgnoredAny>>,
    /// How instances are replaced.
    pub upgrade_strategy: UpgradeSummary,
    /// When the definition last changed.
    pub version: Option<Version>,
    /// When parts of it last changed.
    pub version_info: VersionInfoSummary,
}

impl AppSummary {
    /// Returns the containers of a pod; none for an app.
    pub fn pod_containers(&self) -> &[PodContainerSummary] {
        self.pod.as_ref().map_or(&[], |pod| &pod.containers)
    }

    /// Returns the ports at which load balancers offer an app. 0 is a port yet to be allocated.
    pub fn service_ports(&self) -> impl Iterator<Item = u32> {
        let defined = self.port_definitions.iter().flatten();
        let mapped = self
            .container
            .iter()
            .flat_map(|container| container.port_mappings.iter().flatten());
        defined
            .map(|definition| definition.port)
            .chain(mapped.map(|mapping| mapping.service_port))
    }
}

/// An app's container.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ContainerSummary {
    /// Set if it has a Docker image.
    pub docker: Option<DockerSummary>,
    /// The ports on a bridge or container network.
    pub port_mappings: Option<Vec<PortMappingSummary>>,
    /// Volumes of every kind.
    pub volumes: Vec<VolumeSummary>,
}

/// The Docker settings of a container.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct DockerSummary {
    /// The image's name.
    pub image: String,
}

/// A port on the host's network.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct PortDefinitionSummary {
    /// The service port.
    pub port: u32,
}

/// A port on a bridge or container network.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct PortMappingSummary {
    /// The port at which load balancers offer it.
    pub service_port: u32,
}

/// A volume of an app.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct VolumeSummary {
    /// Set if a volume plugin provides it.
    pub external: Option<IgnoredAny>,
}

/// A health check.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct HealthCheckSummary {
    /// How long after a task's start its failures are ignored.
    pub grace_period_seconds: Option<f64>,
}

/// An upgrade strategy.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct UpgradeSummary {
    /// The fraction of instances that must stay healthy.
    pub minimum_health_capacity: Option<f64>,
    /// The fraction of additional instances that may run.
    pub maximum_over_capacity: Option<f64>,
    /// The time after which a deployment is rolled back.
    pub deadline_seconds: Option<u32>,
    /// The number of failures after which a deployment is rolled back.
    pub max_failures: Option<u32>,
    /// How long a new instance must run to count as ready.
    pub min_ready_seconds: Option<u64>,
}

/// When parts of a definition last changed.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct VersionInfoSummary {
    /// The last change other than scaling.
    pub last_config_change_at: Option<Version>,
}

/// A pod's definition.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct PodSummary {
    /// The containers, in definition order.
    pub containers: Vec<PodContainerSummary>,
}

/// A container of a pod.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct PodContainerSummary {
    /// Unique within the pod.
    pub name: String,
    /// Its image.
    pub image: PodImageSummary,
    /// What it runs.
    pub exec: PodExecSummary,
}

/// The image of a pod's container.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct PodImageSummary {
    /// The image's name, or empty if there is none.
    pub id: String,
}

/// What a pod's container runs.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct PodExecSummary {
    /// Empty for the image's own command.
    pub command: PodCommandSummary,
}

/// A command in one of two forms.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct PodCommandSummary {
    /// A shell command.
    pub shell: String,
    /// An argument vector.
    pub argv: Vec<String>,
}
