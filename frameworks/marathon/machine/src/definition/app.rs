//! The app definition, and what a change to each of its fields means for running instances.

use super::{
    Autoscale, Check, Container, ExternalVolume, HealthCheck, KillSelection, Network, NetworkMode,
    PersistentVolume, Pod, PortDefinition, PreDeploy, ReadinessCheck, Route, UnhealthyStrategy,
    UnreachableStrategy, UpgradeStrategy, VolumeKind,
};
use crate::{PathId, Version};
use std::{collections::BTreeMap, sync::Arc};
use tepui_framework_machine::files::ConfigFile;
use tepui_workload::constraint::Constraint;
use tepui_workload::hardware::HardwareNeeds;

/// An app: a long-running service made up of identical instances.
#[derive(Clone, Debug, PartialEq)]
pub struct App {
    /// The app's path in the group tree.
    pub id: PathId,
    /// The shell command. If unset, `args` or the image's default command runs.
    pub cmd: Option<String>,
    /// A program and its arguments, or the arguments for the image's entry point.
    pub args: Vec<String>,
    /// The user to run as. Defaults to the framework's user.
    pub user: Option<String>,
    /// Environment variables.
    pub env: BTreeMap<String, EnvValue>,
    /// The desired instance count; 0 suspends the app.
    pub instances: u32,
    /// Tepui-specific: runs one instance on every agent that satisfies the constraints. `instances`
    /// is ignored unless it is 0.
    pub daemon: bool,
    /// Tepui-specific: within their role, instances with a higher value start first and are
    /// preempted last.
    pub priority: i32,
    /// Tepui-specific: lets the scheduler set `instances` according to the load.
    pub autoscale: Option<Autoscale>,
    /// Tepui-specific: each instance has an index, which no two run at once.
    pub stateful: bool,
    /// Tepui-specific: turns [short names](VersionInfo::has_short_names) on or off.
    pub short_names: Option<bool>,
    /// Tepui-specific: configuration files to mount.
    pub files: Vec<ConfigFile>,
    /// Tepui-specific: a command that must succeed before a new version gets instances.
    pub pre_deploy: Option<PreDeploy>,
    /// Tepui-specific: the addresses at which load balancers offer the service.
    pub routes: Vec<Route>,
    /// CPU cores; may be fractional.
    pub cpus: f64,
    /// Memory in megabytes.
    pub mem: f64,
    /// Disk space in megabytes.
    pub disk: f64,
    /// The number of GPUs.
    pub gpus: u32,
    /// Whole cores, the kind of GPU, and custom resources.
    pub hardware: HardwareNeeds,
    /// Limits up to which an instance may exceed its resource requests.
    pub resource_limits: Option<ResourceLimits>,
    /// The custom executor; `""` and `//cmd` mean none.
    pub executor: String,
    /// Additional resources for the executor.
    pub executor_resources: Option<ExecutorResources>,
    /// Placement constraints.
    pub constraints: Vec<Constraint>,
    /// The roles whose resources the app may use. `None` means `*` and the app's own role.
    pub accepted_resource_roles: Option<Vec<String>>,
    /// The role that the app runs under.
    pub role: String,
    /// URIs to fetch into the sandbox before launch.
    pub fetch: Vec<FetchUri>,
    /// The networks to join; never empty.
    pub networks: Vec<Network>,
    /// Ports on the host network. `None` on other networks, which use the container's port
    /// mappings.
    pub port_definitions: Option<Vec<PortDefinition>>,
    /// Whether the host ports must be exactly those in the port definitions.
    pub require_ports: bool,
    /// The container to run in.
    pub container: Option<Container>,
    /// The restart backoff after task failures.
    pub backoff: LaunchBackoffConfig,
    /// Health checks for each instance.
    pub health_checks: Vec<HealthCheck>,
    /// Determines when a new instance counts as ready in a deployment; at most one.
    pub readiness_checks: Vec<ReadinessCheck>,
    /// A check whose result is only reported.
    pub check: Option<Check>,
    /// Seconds between SIGTERM and SIGKILL. Defaults to the agent's setting.
    pub kill_grace_seconds: Option<u32>,
    /// Apps and groups that must be running first.
    pub dependencies: Vec<PathId>,
    /// The strategy for replacing instances.
    pub upgrade: UpgradeStrategy,
    /// The strategy for instances on unreachable agents.
    pub unreachable: UnreachableStrategy,
    /// The strategy for instances that fail their health checks.
    pub unhealthy: UnhealthyStrategy,
    /// Which instances to kill first when scaling down.
    pub kill_selection: KillSelection,
    /// Metadata for users and external tools.
    pub labels: BTreeMap<String, String>,
    /// Maps each secret's name within the app to its source.
    pub secrets: BTreeMap<String, String>,
    /// Whether to allocate a TTY.
    pub tty: Option<bool>,
    /// Set if this is a pod. The other fields then describe an instance as a whole:
    ///
    /// - `cpus`, `mem`, `disk` and `gpus` are the sums over the containers. As for apps, they
    ///   exclude `executor_resources`, which is always set, and persistent volumes.
    /// - `env`, `user` and `labels` are the pod's; each container has its own as well.
    /// - The [endpoints](Pod::endpoints) are, in order, the `port_definitions` (host network, with
    ///   `require_ports` and `port` as the host port) or the `port_mappings` of `container`. A pod
    ///   has no service ports.
    /// - `container` is always set and has no image. Its volumes are the pod's persistent and
    ///   external ones, read-write, each with its name as `container_path`.
    /// - `health_checks` has the [check](Pod::health_check) of each container that has one, in the
    ///   order of the containers and with duplicates.
    /// - `kill_grace_seconds` is the longest of the containers, rounded up.
    /// - `cmd`, `args`, `executor`, `fetch`, `resource_limits`, `readiness_checks`, `check`,
    ///   `dependencies` and `tty` are empty.
    pub pod: Option<Arc<Pod>>,
    /// The time at which this definition was accepted.
    pub version: Version,
    /// The times of the last changes, by kind.
    pub version_info: VersionInfo,
}

impl App {
    /// Returns its `constraints`, and those that select the GPUs that it asks for.
    pub fn placement_constraints(&self) -> Vec<Constraint> {
        let own = self.constraints.iter().cloned();
        own.chain(self.hardware.constraints()).collect()
    }

    /// Returns whether this is a pod.
    pub fn is_pod(&self) -> bool {
        self.pod.is_some()
    }

    /// Returns whether short names would change anything for the app's instances.
    pub(crate) fn can_have_short_names(&self) -> bool {
        self.networks.iter().any(|network| match network.mode {
            NetworkMode::Container => true,
            NetworkMode::Bridge => self.stateful,
            NetworkMode::Host => false,
        })
    }

    /// Returns whether the app has persistent volumes, which pin its instances to their agents.
    pub fn is_resident(&self) -> bool {
        self.persistent_volumes().next().is_some()
    }

    /// Returns the persistent volumes, each with its container path.
    pub fn persistent_volumes(&self) -> impl Iterator<Item = (&str, &PersistentVolume)> {
        let all = self.container.iter().flat_map(|it| &it.volumes);
        all.filter_map(|it| match &it.kind {
            VolumeKind::Persistent(persistent) => Some((it.container_path.as_str(), persistent)),
            _ => None,
        })
    }

    /// Returns the `backup` of each persistent volume that has one. They are all the same.
    pub(crate) fn backup_policies(
        &self,
    ) -> impl Iterator<Item = &tepui_workload::backup_policy::BackupPolicy> {
        self.persistent_volumes()
            .filter_map(|(_, volume)| volume.backup.as_ref())
    }

    /// Returns whether an instance must stop before its replacement starts: it mounts an external
    /// volume, or it is the only one and the upgrade strategy allows no overlap.
    pub fn is_exclusive(&self) -> bool {
        let mut volumes = self.container.iter().flat_map(|it| &it.volumes);
        let upgrade = &self.upgrade;
        let allows_overlap = upgrade.minimum_health_capacity + upgrade.maximum_over_capacity > 0.0;
        volumes.any(|it| matches!(it.kind, VolumeKind::External(_)))
            || self.instances == 1 && !allows_overlap
    }

    /// Returns whether the app has a Docker volume that only one instance may use.
    pub(crate) fn has_unshared_external_volume(&self) -> bool {
        let mut volumes = self.container.iter().flat_map(|it| &it.volumes);
        volumes.any(|it| {
            matches!(
                it.kind,
                VolumeKind::External(ExternalVolume::Driver { shared: false, .. })
            )
        })
    }

    /// Sets `portIndex` 0 on health checks that specify no port, and removes the resulting
    /// duplicates.
    pub(crate) fn default_health_check_ports(&mut self) {
        self.health_checks = HealthCheck::with_default_ports(&self.health_checks);
    }

    /// Returns whether the app must never have two instances, even briefly.
    pub fn is_single_instance(&self) -> bool {
        let label = self.labels.get(SINGLE_INSTANCE_LABEL);
        !self.is_pod() && label.is_some_and(|it| it == "true")
    }

    /// Returns whether a second copy of an instance would do harm: the app is stateful, is marked
    /// as single-instance, has an unshared external volume, or is a run of `preDeploy`.
    pub fn must_not_overlap(&self) -> bool {
        self.stateful
            || self.is_single_instance()
            || self.has_unshared_external_volume()
            || self.id.pre_deploy_of().is_some()
    }
}

/// The kind of change between two definitions of an app.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AppChangeKind {
    /// The definitions are equal.
    None,
    /// Only the instance count differs.
    Scale,
    /// Running instances are kept: the definitions are equivalent, or the upgrade strategy allows
    /// this change in place.
    InPlace,
    /// Any other change. The instances are replaced.
    Replace,
}

/// Classifies the change from one definition to another. A field that is left out does not compile.
#[deny(unused_variables)]
pub(crate) fn classify_change(from: &App, to: &App) -> AppChangeKind {
    let App {
        id,
        cmd,
        args,
        user,
        env,
        instances,
        daemon,
        priority,
        autoscale,
        stateful,
        short_names,
        files,
        pre_deploy,
        routes,
        cpus,
        mem,
        disk,
        gpus,
        hardware,
        resource_limits,
        executor,
        executor_resources,
        constraints,
        accepted_resource_roles,
        role,
        fetch,
        networks,
        port_definitions,
        require_ports,
        container,
        backoff,
        health_checks,
        readiness_checks,
        check,
        kill_grace_seconds,
        dependencies,
        upgrade,
        unreachable,
        unhealthy,
        kill_selection,
        labels,
        secrets,
        tty,
        pod,
        version: _,
        version_info: _,
    } = from;
    let pod_changed = *pod != to.pod;
    let pods = pod.as_deref().zip(to.pod.as_deref());
    let checks_changed = *health_checks != to.health_checks;
    // A health check defaults to the first port, and Marathon makes that explicit when the check is
    // resubmitted.
    let explicit = HealthCheck::with_default_ports;

    let always_replaces = *id != to.id
        || *cmd != to.cmd
        || *args != to.args
        || *user != to.user
        || *env != to.env
        || *daemon != to.daemon
        || *priority != to.priority
        || *stateful != to.stateful
        || *short_names != to.short_names
        || *files != to.files
        || *pre_deploy != to.pre_deploy
        || *cpus != to.cpus
        || *mem != to.mem
        || *disk != to.disk
        || *gpus != to.gpus
        || *hardware != to.hardware
        || *resource_limits != to.resource_limits
        || *executor != to.executor
        || *role != to.role
        || *fetch != to.fetch
        || *networks != to.networks
        || *port_definitions != to.port_definitions
        || *require_ports != to.require_ports
        || *container != to.container
        || *secrets != to.secrets
        || *tty != to.tty
        || pod_changed && pods.is_none_or(|(from, to)| !from.has_same_tasks(to));
    let replaces_unless_in_place = *constraints != to.constraints
        || *accepted_resource_roles != to.accepted_resource_roles
        || *backoff != to.backoff
        || *readiness_checks != to.readiness_checks
        || *check != to.check
        || *kill_grace_seconds != to.kill_grace_seconds
        || *dependencies != to.dependencies
        || *upgrade != to.upgrade
        || *unreachable != to.unreachable
        || *unhealthy != to.unhealthy
        || *kill_selection != to.kill_selection
        || *labels != to.labels
        || pod_changed
        || checks_changed && explicit(health_checks) != explicit(&to.health_checks);
    // As in Marathon, changed executor resources apply only to instances launched later.
    let never_replaces = *executor_resources != to.executor_resources
        || *autoscale != to.autoscale
        || *routes != to.routes
        || checks_changed;

    if always_replaces || replaces_unless_in_place && !to.upgrade.in_place {
        AppChangeKind::Replace
    } else if replaces_unless_in_place || never_replaces {
        AppChangeKind::InPlace
    } else if *instances != to.instances {
        AppChangeKind::Scale
    } else {
        AppChangeKind::None
    }
}

/// The label that marks an app as [single-instance](App::is_single_instance).
pub const SINGLE_INSTANCE_LABEL: &str = "MARATHON_SINGLE_INSTANCE_APP";

/// The value of an environment variable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EnvValue {
    /// A literal string.
    Literal(String),
    /// The value of the named entry in [`App::secrets`].
    Secret(String),
}

/// The last version in which each kind of change occurred. All zero until the app is added to a
/// root group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct VersionInfo {
    /// The last change of any kind, including the instance count.
    pub scaled_at: Version,
    /// The last change other than the instance count.
    pub configured_at: Version,
    /// The last restart, or the last change that requires replacing instances. Instances of this
    /// version or later are up to date.
    pub renewed_at: Version,
    /// Whether instances resolve their group's short names, and members have host names. A
    /// definition that does not say keeps this from the one before it.
    pub has_short_names: bool,
}

/// Exponential backoff between launches after task failures.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct LaunchBackoffConfig {
    /// The initial delay in seconds.
    pub seconds: u32,
    /// The multiplier applied after each failure; at least 1.
    pub factor: f64,
    /// The maximum delay in seconds.
    pub max_seconds: u32,
}

/// A file or archive to fetch into the sandbox.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FetchUri {
    /// The source URI.
    pub uri: String,
    /// Whether to extract the archive.
    pub extract: bool,
    /// Whether to make the file executable.
    pub executable: bool,
    /// Whether the fetcher cache may be used.
    pub cache: bool,
    /// The file name in the sandbox. Defaults to the last segment of the URI.
    pub dest_path: Option<String>,
}

/// The executor's resources, as specified by the client.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct ExecutorResources {
    /// CPU cores.
    pub cpus: f64,
    /// Memory in megabytes.
    pub mem: f64,
    /// Disk space in megabytes.
    pub disk: f64,
}

impl ExecutorResources {
    /// The values of omitted fields.
    pub(super) const DEFAULT: ExecutorResources = ExecutorResources {
        cpus: 0.1,
        mem: 32.0,
        disk: 10.0,
    };
}

/// Resource limits above the requested amounts.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct ResourceLimits {
    /// CPU cores.
    pub cpus: Option<ResourceLimit>,
    /// Memory in megabytes.
    pub mem: Option<ResourceLimit>,
}

/// The limit for one resource of an instance.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum ResourceLimit {
    /// A fixed upper limit.
    Amount(f64),
    /// No limit.
    Unlimited,
}
