//! [`ContainerSpec`]: the full description of a container, as passed in by the agent.
//!
//! The containerizer checkpoints it in its own runtime directory, so the agent does not need to
//! keep it for recovery.

use crate::{images::DockerOptions, results::ResultRecord, runtime::wire_field};
use serde::{Deserialize, Serialize};
use std::{path::PathBuf, time::Duration};
use tepui_model::{probes::Probe, secrets::redact_container, wire};

/// The containerizer that runs a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ContainerizerKind {
    /// A container of the Docker engine.
    Docker,
    /// A process under a shim, in its own namespaces and cgroups.
    Process,
    /// The default executor of a task group. It has no process, and holds the sandbox and the
    /// network that its tasks share.
    Group,
}

/// A resource limit, which may exceed the request.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ResourceLimit {
    /// A finite limit, in the unit of the resource.
    At(f64),
    /// `Infinity` in the task's `limits`.
    Infinite,
}

/// A container's resource requests and limits as plain numbers.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ResourceAmounts {
    /// Number of CPUs.
    pub cpus: f64,
    /// Memory in megabytes (2^20 bytes), as Mesos counts it.
    pub mem: f64,
    /// Disk in megabytes (2^20 bytes); 0 if none was requested.
    pub disk: f64,
    /// Number of GPUs.
    pub gpus: f64,
    /// Number of whole cores, which are part of `cpus`.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub cores: u32,
    /// Ports as inclusive ranges.
    pub ports: Vec<(u16, u16)>,
    /// The task's `limits.cpus`, if set.
    pub cpus_limit: Option<ResourceLimit>,
    /// The task's `limits.mem` in megabytes, if set.
    pub mem_limit: Option<ResourceLimit>,
    /// Whether the CPUs are revocable. Other tasks then take priority under contention.
    #[serde(default)]
    pub comes_last: bool,
}

fn is_zero(count: &u32) -> bool {
    *count == 0
}

impl ResourceAmounts {
    /// Returns the task's CPU quota: its limit or, with `--cgroups_enable_cfs`, its request. `None`
    /// means unlimited.
    pub(crate) fn cpu_quota(&self, enforced: bool) -> Option<f64> {
        match self.cpus_limit {
            Some(ResourceLimit::At(cpus)) => Some(cpus),
            Some(ResourceLimit::Infinite) => None,
            None => Some(self.cpus).filter(|it| enforced && *it > 0.0),
        }
    }
}

/// Specification of one container.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ContainerSpec {
    /// The container ID as a string (`parent.child` if nested). It names the container's files, its
    /// cgroup and, as `mesos-<id>`, its Docker container.
    pub container_id: String,
    /// ID of the task's framework.
    pub framework_id: String,
    /// Executor ID; equal to the task ID for command tasks.
    pub executor_id: String,
    /// Task ID; empty for a custom executor.
    pub task_id: String,
    /// The containerizer to use.
    pub kind: ContainerizerKind,
    /// The command to run. A Docker task may omit `value` to run the image's default command.
    #[serde(with = "wire_field")]
    pub command: wire::CommandInfo,
    /// Image, volumes, network and rlimits, if the task specifies them.
    #[serde(with = "wire_field::option")]
    pub container: Option<wire::ContainerInfo>,
    /// Resource requests and limits. The agent is responsible for adding any executor overhead.
    pub amounts: ResourceAmounts,
    /// User of a process task: `command.user`, or else the framework's user. `None` means the
    /// agent's user.
    pub user: Option<String>,
    /// Environment variables set by the agent (such as `MESOS_FRAMEWORK_ID`), in order. The
    /// containerizer adds its own (`MESOS_SANDBOX`, `MESOS_DIRECTORY`, `MESOS_CONTAINER_NAME`), and
    /// then those of `command.environment`, which take precedence.
    pub environment: Vec<(String, String)>,
    /// Absolute path of the sandbox, which is created if necessary.
    pub sandbox: PathBuf,
    /// Persistent volumes: the host directory, the container path (relative to the sandbox unless
    /// absolute), and whether the volume is read-only.
    pub volumes: Vec<(PathBuf, String, bool)>,
    /// Grace period between SIGTERM and SIGKILL, unless the kill request specifies one.
    pub kill_grace: Duration,
    /// `max_completion_time`: measured from the start of the task, and enforced without a grace
    /// period.
    pub max_completion_time: Option<Duration>,
    /// The task's `health_check`.
    #[serde(with = "wire_field::option")]
    pub health_check: Option<wire::HealthCheck>,
    /// The task's `check`.
    #[serde(with = "wire_field::option")]
    pub check: Option<wire::CheckInfo>,
    /// The task's `probes`.
    #[serde(default, with = "wire_field::list")]
    pub probes: Vec<Probe>,
    /// Labels that say [where probes connect](tepui_model::probe_address). A Docker container gets
    /// them in addition to Tepui's own.
    pub labels: Vec<(String, String)>,
    /// Number of trailing output bytes to report when the container terminates.
    #[serde(default)]
    pub last_output: u32,
    /// ID of the running container that this one is nested in. It shares the parent's network,
    /// unless it names networks itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parent: Option<String>,
    /// Whether Docker containers will join the network of this group.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_image_members: bool,
    /// Whether the command's standard input stays open for attached clients, even without a TTY.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub open_stdin: bool,
    /// Supplementary groups that give access to the volumes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub volume_gids: Vec<u32>,
    /// Set for a process task that stands for a container of type `DOCKER`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub docker_options: Option<Box<DockerOptions>>,
    /// The start of its team's range of IDs, if its native image runs in a user namespace. Root there
    /// is `user` on the host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_id: Option<u32>,
    /// The host's directories that the task's team was given. The task can create symlinks in them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub host_dirs: Vec<PathBuf>,
    /// Set for a job's task: what is recorded beside its sandbox when it ends.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub result: Option<Box<ResultRecord>>,
}

impl ContainerSpec {
    /// Returns the name of the Docker container: `mesos-<container id>`.
    pub fn docker_name(&self) -> String {
        format!("mesos-{}", self.container_id)
    }

    /// Returns whether the container has Docker's meaning of a user: its image or a parameter chooses
    /// one, and the task's user on the host only owns the sandbox.
    pub fn has_docker_user(&self) -> bool {
        match &self.docker_options {
            _ if self.has_user_namespace() => true,
            Some(options) => !options.is_confined,
            None => self.kind == ContainerizerKind::Docker && !crate::docker::is_unified(self),
        }
    }

    /// Returns whether the container is a native image in a user namespace.
    pub fn has_user_namespace(&self) -> bool {
        self.first_id.is_some() && crate::images::image_of(self).is_some()
    }

    /// Returns whether the container has an image, whatever runs it.
    pub fn has_image(&self) -> bool {
        self.kind == ContainerizerKind::Docker || crate::images::image_of(self).is_some()
    }

    /// Returns the user of the command, or else that of the framework.
    pub(crate) fn user_name(&self) -> Option<&str> {
        self.command.user.as_deref().or(self.user.as_deref())
    }

    pub(crate) fn has_terminal(&self) -> bool {
        let container = self.container.as_ref();
        container.is_some_and(|it| it.tty_info.is_some())
    }

    pub(crate) fn has_command_check(&self) -> bool {
        let check = self.check.as_ref().is_some_and(|it| it.command.is_some());
        let health = self.health_check.as_ref();
        check
            || health.is_some_and(|it| it.command.is_some())
            || self.probes.iter().any(|it| it.command.is_some())
    }

    /// Returns the spec without the data that only the launch needs: URIs, image credentials and
    /// environment variables. The variables are kept if a command check of a process task needs
    /// them.
    pub(crate) fn without_launch_data(&self) -> ContainerSpec {
        let mut spec = self.clone();
        spec.command.uris.clear();
        // The Docker engine supplies the variables to checks in a container, but does not know
        // which are secrets, so their names are kept.
        if self.kind == ContainerizerKind::Docker || !self.has_command_check() {
            let variables = spec.command.environment.iter_mut();
            for list in variables.map(|it| &mut it.variables) {
                list.retain(|it| it.r#type() == wire::environment::variable::Type::Secret);
                list.iter_mut().for_each(|it| it.secret = None);
            }
            spec.environment.clear();
        }
        spec.container.iter_mut().for_each(redact_container);
        let container = spec.container.as_mut();
        if let Some(docker) = container.and_then(|it| it.docker.as_mut()) {
            docker
                .parameters
                .retain(|it| !matches!(it.key.as_str(), "env" | "e"));
        }
        spec
    }
}
