//! The pod definition: containers that run together on one agent, and share a network and volumes.
//!
//! A pod is an [`App`](super::App) with [`pod`](super::App::pod) set, so that groups, deployments,
//! placement and instances have one implementation. That field describes what the other fields of
//! the app hold.

use super::{
    CheckCommand, EnvValue, FetchUri, HealthCheck, HealthProtocol, HttpScheme, LinuxInfo, PortRef,
    Protocol, ResourceLimits, VolumeKind,
};
use std::collections::BTreeMap;

/// The parts of a pod that an app does not have.
#[derive(Clone, Debug, PartialEq)]
pub struct Pod {
    /// The containers; never empty, and their names are unique.
    pub containers: Vec<PodContainer>,
    /// The volumes that the containers mount; their names are unique.
    pub volumes: Vec<PodVolume>,
    /// Linux-specific settings of the executor's container.
    pub linux_info: Option<LinuxInfo>,
    /// Whether the containers share the executor's cgroups, and so its limits. Never `Some(false)`.
    pub legacy_shared_cgroups: Option<bool>,
    /// The backoff as specified. [`App::backoff`](super::App::backoff) has the values in effect.
    pub backoff: PodBackoff,
    /// Whether the definition names no network, which means the host's.
    pub implicit_network: bool,
}

impl Pod {
    /// Returns the endpoints of all containers, in the order of the pod's ports.
    pub fn endpoints(&self) -> impl Iterator<Item = &Endpoint> {
        self.containers.iter().flat_map(|it| &it.endpoints)
    }

    /// Returns whether the pods differ at most in fields that do not affect running tasks.
    #[deny(unused_variables)]
    pub(super) fn has_same_tasks(&self, other: &Pod) -> bool {
        let Pod {
            containers,
            volumes,
            linux_info,
            legacy_shared_cgroups,
            implicit_network,
            backoff: _,
        } = self;
        *containers == other.containers
            && *volumes == other.volumes
            && *linux_info == other.linux_info
            && *legacy_shared_cgroups == other.legacy_shared_cgroups
            && *implicit_network == other.implicit_network
    }

    /// Returns the volume with this name.
    pub fn volume(&self, name: &str) -> Option<&PodVolume> {
        self.volumes.iter().find(|it| it.name == name)
    }

    /// Returns a container's health check in the form that apps use. Its port is an index into
    /// [`endpoints`](Pod::endpoints).
    pub fn health_check(&self, container: &PodContainer) -> Option<HealthCheck> {
        let check = container.health_check.as_ref()?;
        let port = |name: &str| PortRef {
            number: None,
            index: (self.endpoints().position(|it| it.name == name))
                .and_then(|it| u16::try_from(it).ok()),
        };
        let (mesos, ipv6) = (true, false);
        let protocol = match (&check.http, &check.tcp, &check.exec) {
            (Some(http), ..) => HealthProtocol::Http {
                mesos,
                scheme: http.scheme,
                path: http.path.clone(),
                port: port(&http.endpoint),
                ipv6,
            },
            (_, Some(endpoint), _) => HealthProtocol::Tcp {
                mesos,
                port: port(endpoint),
                ipv6,
            },
            (.., Some(CheckCommand::Shell(line))) => HealthProtocol::Command(line.clone()),
            (.., Some(CheckCommand::Argv(argv))) => HealthProtocol::Argv(argv.clone()),
            (None, None, None) => return None,
        };
        Some(HealthCheck {
            protocol,
            grace_seconds: check.grace_seconds,
            interval_seconds: check.interval_seconds,
            timeout_seconds: check.timeout_seconds.try_into().unwrap_or(i32::MAX),
            delay_seconds: check.delay_seconds,
            max_failures: check.max_failures,
        })
    }
}

/// A pod's launch backoff, which unlike an app's may have fractions of seconds.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct PodBackoff {
    /// The initial delay in seconds.
    pub seconds: f64,
    /// The multiplier applied after each failure.
    pub factor: f64,
    /// The maximum delay in seconds.
    pub max_seconds: f64,
}

impl Default for PodBackoff {
    fn default() -> PodBackoff {
        PodBackoff {
            seconds: 1.0,
            factor: 1.15,
            max_seconds: 300.0,
        }
    }
}

/// One container of a pod. It runs as one task of the instance's task group.
#[derive(Clone, Debug, PartialEq)]
pub struct PodContainer {
    /// The name, which is part of the task ID.
    pub name: String,
    /// The command. If unset, the image's default command runs.
    pub command: Option<CheckCommand>,
    /// Whether `argv[0]` replaces the image's entry point. Otherwise `argv` is appended to it.
    pub override_entrypoint: Option<bool>,
    /// The resources requested.
    pub resources: PodResources,
    /// Limits up to which the container may exceed its requests.
    pub resource_limits: Option<ResourceLimits>,
    /// The ports that the container listens on.
    pub endpoints: Vec<Endpoint>,
    /// The image. `None` runs the command on the host's file system.
    pub image: Option<PodImage>,
    /// Environment variables, which override the pod's.
    pub env: BTreeMap<String, EnvValue>,
    /// The user to run as, which overrides the pod's.
    pub user: Option<String>,
    /// The health check as specified; see [`Pod::health_check`].
    pub health_check: Option<PodHealthCheck>,
    /// The pod's volumes that this container mounts.
    pub volume_mounts: Vec<VolumeMount>,
    /// URIs to fetch into the container's sandbox.
    pub artifacts: Vec<FetchUri>,
    /// The labels of the task.
    pub labels: BTreeMap<String, String>,
    /// `lifecycle`, if present, with the seconds between SIGTERM and SIGKILL, if specified.
    pub lifecycle: Option<Option<f64>>,
    /// Whether to allocate a TTY.
    pub tty: Option<bool>,
    /// Linux-specific settings.
    pub linux_info: Option<LinuxInfo>,
}

/// The resources that a container requests. Any amount may be 0.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct PodResources {
    /// CPU cores.
    pub cpus: f64,
    /// Memory in megabytes.
    pub mem: f64,
    /// Disk space in megabytes.
    pub disk: f64,
    /// The number of GPUs.
    pub gpus: u32,
}

/// A Docker image.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PodImage {
    /// The image name.
    pub id: String,
    /// Whether to pull the image even if it is cached.
    pub force_pull: Option<bool>,
    /// The secret that holds the registry credentials.
    pub pull_secret: Option<String>,
    /// Metadata without effect.
    pub labels: BTreeMap<String, String>,
}

/// A named port of a container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// The name; unique within the pod.
    pub name: String,
    /// The port in the pod's network. Unset on the host network.
    pub container_port: Option<u16>,
    /// The port on the host; 0 means any, and `None` unmapped.
    pub host_port: Option<u16>,
    /// The protocols as specified; see [`Endpoint::protocol`].
    pub protocols: Vec<String>,
    /// Labels for load balancers.
    pub labels: BTreeMap<String, String>,
    /// The networks on which the port is mapped; empty means all.
    pub network_names: Vec<String>,
}

impl Endpoint {
    /// Returns the transport protocol. Names other than `udp`, such as `http`, mean TCP.
    pub fn protocol(&self) -> Protocol {
        let udp = self.protocols.iter().filter(|it| *it == "udp").count();
        match udp {
            0 => Protocol::Tcp,
            _ if udp == self.protocols.len() => Protocol::Udp,
            _ => Protocol::UdpAndTcp,
        }
    }
}

/// The health check of a container. Exactly one of `http`, `tcp` and `exec` is set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PodHealthCheck {
    /// An HTTP probe.
    pub http: Option<PodHttpProbe>,
    /// The endpoint for a TCP probe.
    pub tcp: Option<String>,
    /// A command that runs in the container.
    pub exec: Option<CheckCommand>,
    /// See [`HealthCheck::grace_seconds`].
    pub grace_seconds: u32,
    /// Seconds between probes.
    pub interval_seconds: u32,
    /// The number of consecutive failures after which the instance is killed; 0 means never.
    pub max_failures: u32,
    /// Seconds until a probe times out.
    pub timeout_seconds: u32,
    /// Seconds before the first probe.
    pub delay_seconds: u32,
}

/// An HTTP probe of a container's endpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PodHttpProbe {
    /// The name of the endpoint.
    pub endpoint: String,
    /// The request path; defaults to `/`.
    pub path: Option<String>,
    /// HTTP or HTTPS.
    pub scheme: HttpScheme,
}

/// A volume that the containers of a pod can mount.
#[derive(Clone, Debug, PartialEq)]
pub struct PodVolume {
    /// The name that mounts refer to.
    pub name: String,
    /// The source. `None` is an ephemeral volume: a directory in the executor's sandbox. External
    /// volumes are always [`Driver`](super::ExternalVolume::Driver) volumes.
    pub kind: Option<VolumeKind>,
}

/// The mount of a pod's volume in one container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VolumeMount {
    /// The name of the volume.
    pub name: String,
    /// The mount point. A relative path is resolved against the container's sandbox.
    pub mount_path: String,
    /// Whether the mount is read-only.
    pub read_only: bool,
}
