//! The definition of an app.

use super::{
    Check, Container, HealthCheck, HealthProtocol, KillSelection, Network, PortDefinition,
    ReadinessCheck, UnhealthyStrategy, UnreachableStrategy, UpgradeStrategy, VolumeKind,
};
use crate::{PathId, Version};
use std::collections::BTreeMap;
use tepui_driver_machine::constraint::Constraint;

/// An app: a service that runs as a number of equal instances.
#[derive(Clone, Debug, PartialEq)]
pub struct App {
    /// Where it is in the tree of groups.
    pub id: PathId,
    /// A line for the shell. Without it `args`, or what the image runs.
    pub cmd: Option<String>,
    /// A program and its arguments, or arguments for the image's entry point.
    pub args: Vec<String>,
    /// Whom it runs as; the framework's user without.
    pub user: Option<String>,
    /// Its environment.
    pub env: BTreeMap<String, EnvValue>,
    /// How many are wanted; 0 suspends it.
    pub instances: u32,
    /// Ours: one on every agent that its constraints allow, whatever `instances` says, unless that
    /// is 0.
    pub daemon: bool,
    /// Cores, in whole and parts.
    pub cpus: f64,
    /// Megabytes of memory.
    pub mem: f64,
    /// Megabytes of disk.
    pub disk: f64,
    /// Graphics processors.
    pub gpus: u32,
    /// Up to what it may use more than it asks for.
    pub resource_limits: Option<ResourceLimits>,
    /// `""` or `//cmd`: none of its own.
    pub executor: String,
    /// What an executor takes beside it.
    pub executor_resources: Option<ExecutorResources>,
    /// Where it may run.
    pub constraints: Vec<Constraint>,
    /// Roles whose resources it may use; `None`: `*` and its own.
    pub accepted_resource_roles: Option<Vec<String>>,
    /// The role that it runs under.
    pub role: String,
    /// What is brought into its sandbox before it starts.
    pub fetch: Vec<FetchUri>,
    /// Its networks; never empty.
    pub networks: Vec<Network>,
    /// Ports on the host's network; `None` on others, where the container maps them.
    pub port_definitions: Option<Vec<PortDefinition>>,
    /// Ports are to be those of the definitions, not any.
    pub require_ports: bool,
    /// What it runs in.
    pub container: Option<Container>,
    /// How long to wait after failures.
    pub backoff: LaunchBackoffConfig,
    /// How it is known to work.
    pub health_checks: Vec<HealthCheck>,
    /// When a new instance counts in a deployment; at most one.
    pub readiness_checks: Vec<ReadinessCheck>,
    /// Only reported.
    pub check: Option<Check>,
    /// Seconds between TERM and KILL; the agent's default without.
    pub kill_grace_seconds: Option<u32>,
    /// Apps and groups that must run before.
    pub dependencies: Vec<PathId>,
    /// How instances are replaced.
    pub upgrade: UpgradeStrategy,
    /// What happens when its agent is not reached.
    pub unreachable: UnreachableStrategy,
    /// What happens when its health checks have failed.
    pub unhealthy: UnhealthyStrategy,
    /// Who goes first when there are too many.
    pub kill_selection: KillSelection,
    /// Of people and other programs.
    pub labels: BTreeMap<String, String>,
    /// Names of secrets and where they are from.
    pub secrets: BTreeMap<String, String>,
    /// It has a terminal.
    pub tty: Option<bool>,
    /// When this definition was accepted.
    pub version: Version,
    /// When it changed in which way.
    pub version_info: VersionInfo,
}

impl App {
    /// Whether its instances stay where their persistent volumes are.
    pub fn is_resident(&self) -> bool {
        let volumes = self.container.iter().flat_map(|it| &it.volumes);
        let mut kinds = volumes.map(|it| &it.kind);
        kinds.any(|it| matches!(it, VolumeKind::Persistent(_)))
    }

    /// Health checks that say nothing of a port are about the first one: writes that into them.
    pub(crate) fn default_health_check_ports(&mut self) {
        for check in &mut self.health_checks {
            if let HealthProtocol::Http { port, .. } | HealthProtocol::Tcp { port, .. } =
                &mut check.protocol
                && port.number.is_none()
            {
                port.index.get_or_insert(0);
            }
        }
        self.health_checks = HealthCheck::deduplicate(std::mem::take(&mut self.health_checks));
    }

    /// Whether it may never have two instances, not even for a moment.
    pub fn is_single_instance(&self) -> bool {
        self.labels
            .get(SINGLE_INSTANCE_LABEL)
            .is_some_and(|it| it == "true")
    }
}

/// The label that makes an app [single](App::is_single).
pub const SINGLE_INSTANCE_LABEL: &str = "MARATHON_SINGLE_INSTANCE_APP";

/// A variable of the environment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EnvValue {
    /// This text.
    Literal(String),
    /// What the secret of this name (in [`App::secrets`]) holds.
    Secret(String),
}

/// Which version changed what. All zero until the app is part of a root group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct VersionInfo {
    /// The number of instances, or anything else.
    pub scaled_at: Version,
    /// Anything but the number of instances.
    pub configured_at: Version,
    /// Something that instances must be replaced for, or a restart. Instances of this version or a
    /// later one are up to date.
    pub renewed_at: Version,
}

/// How the pause grows from one failure to the next.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct LaunchBackoffConfig {
    /// The first one, in seconds.
    pub seconds: u32,
    /// By what it is multiplied each time; at least 1.
    pub factor: f64,
    /// The longest, in seconds.
    pub max_seconds: u32,
}

/// A file or an archive for the sandbox.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FetchUri {
    /// From where.
    pub uri: String,
    /// It is unpacked.
    pub extract: bool,
    /// It may be run.
    pub executable: bool,
    /// It may be taken from a cache.
    pub cache: bool,
    /// Its name in the sandbox; the last part of the URI without.
    pub dest_path: Option<String>,
}

/// The share of an executor, as given.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct ExecutorResources {
    /// Cores.
    pub cpus: f64,
    /// Megabytes of memory.
    pub mem: f64,
    /// Megabytes of disk.
    pub disk: f64,
}

/// Limits above what is asked for.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct ResourceLimits {
    /// Cores.
    pub cpus: Option<ResourceLimit>,
    /// Megabytes of memory.
    pub mem: Option<ResourceLimit>,
}

/// How much more than it asked for an instance may take.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum ResourceLimit {
    /// Up to this.
    Amount(f64),
    /// Whatever is there.
    Unlimited,
}
