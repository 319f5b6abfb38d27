//! Containerizer configuration. The agent validates the values when it parses its flags.

use crate::{
    cgroups::devices::DeviceRule,
    cluster_dns::ClusterDns,
    dns::{DefaultDns, DnsSettings},
    images::ImageConfig,
    isolation::IsolationConfig,
    network::NetworkConfig,
};
use std::{ops::RangeInclusive, path::PathBuf, time::Duration};

/// Size limits for one of a task's log files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogLimits {
    /// Size in bytes at which `stdout` is rotated to `stdout.1`, `stdout.1` to `stdout.2`, and so
    /// on.
    pub bytes: u64,
    /// Number of rotated files kept in addition to the current one; older ones are deleted.
    pub rotated: u32,
}

impl Default for LogLimits {
    /// 10 MiB per file, like Mesos' logrotate logger, and four rotated files. A task's two streams
    /// therefore use at most 100 MiB of disk. A Docker task uses another 30 MB in the engine's log,
    /// which only buffers output on its way to the sandbox. If more than that is written while no
    /// agent is reading, the oldest part is lost.
    fn default() -> LogLimits {
        LogLimits {
            bytes: 10 << 20,
            rotated: 4,
        }
    }
}

/// Configuration of the Docker containerizer.
#[derive(Clone, Debug)]
pub struct DockerConfig {
    /// The engine's socket (`--docker_socket`).
    pub socket: PathBuf,
    /// Whether an agent that runs images itself does without an engine, if none is installed.
    pub is_optional: bool,
    /// Timeout for engine calls that should be quick; pulls use
    /// [`DockerConfig::pull_idle_timeout`].
    pub call_timeout: Duration,
    /// A pull is aborted if it makes no progress for this long.
    pub pull_idle_timeout: Duration,
    /// Path of the sandbox inside containers (`--sandbox_directory`).
    pub sandbox_directory: String,
    /// Content of `--docker_config` at startup; used while `login_config_path` names no file.
    pub registry_config: Option<String>,
    /// The file of `--docker_config`, or else of `docker login`. It is read for each pull.
    pub login_config_path: Option<PathBuf>,
    /// `--cgroups_enable_cfs`: a task without a CPU limit gets its CPU request as its CFS quota.
    pub enable_cfs: bool,
    /// `--docker_kill_orphans`: whether containers unknown to the agent are removed during
    /// recovery.
    pub kill_orphans: bool,
    /// `--default_container_dns`.
    pub dns: DefaultDns,
    /// `--cluster_dns`, for containers that get no name servers otherwise.
    pub cluster_dns: ClusterDns,
    /// `--nvidia_gpu_devices`: the indices of the GPUs that containers get; `None` for all.
    pub gpu_devices: Option<Vec<usize>>,
    /// File that lists the images that the agent pulled. Without it, a restart forgets them.
    pub pulled_images_file: Option<PathBuf>,
    /// `excluded_images` of `--image_gc_config`: images that are never removed.
    pub excluded_images: Vec<String>,
}

impl Default for DockerConfig {
    fn default() -> DockerConfig {
        DockerConfig {
            socket: PathBuf::from("/var/run/docker.sock"),
            is_optional: false,
            call_timeout: Duration::from_secs(30),
            pull_idle_timeout: Duration::from_secs(60),
            sandbox_directory: "/mnt/mesos/sandbox".into(),
            registry_config: None,
            login_config_path: None,
            enable_cfs: true,
            kill_orphans: true,
            dns: DefaultDns::default(),
            cluster_dns: ClusterDns::default(),
            gpu_devices: None,
            pulled_images_file: None,
            excluded_images: Vec::new(),
        }
    }
}

/// Configuration of the process containerizer.
#[derive(Clone, Debug)]
pub struct ProcessConfig {
    /// Path of the `tepui-shim` binary. Defaults to the directory of the running program, then to
    /// `PATH`.
    pub shim: PathBuf,
    /// Mount point of the cgroup hierarchies. `None` runs tasks without cgroups: there are no
    /// limits, and usage is measured per process.
    pub cgroups_hierarchy: Option<PathBuf>,
    /// Name of the root cgroup in each hierarchy (`--cgroups_root`).
    pub cgroups_root: String,
    /// `--cgroups_enable_cfs`, see [`DockerConfig::enable_cfs`].
    pub enable_cfs: bool,
    /// `--cgroups_limit_swap`: the memory limit applies to memory plus swap.
    pub limit_swap: bool,
    /// `--cgroups_oom_group`: an OOM kill of one process ends its whole task.
    pub oom_group: bool,
    /// Devices that non-root tasks may open in addition to the defaults (`--allowed_devices`).
    pub allowed_devices: Vec<DeviceRule>,
    /// Maximum number of processes and threads per container; `None` for no limit.
    pub pids_limit: Option<u64>,
    /// Whether tasks get their own pid and mount namespaces where the kernel allows it.
    pub namespaces: bool,
    /// `--switch_user`: run each task as its user, if the agent has the privilege.
    pub switch_user: bool,
    /// Disks outside the work directory that hold volumes. Non-root tasks see them as `nosuid` and
    /// `nodev`.
    pub volume_disks: Vec<PathBuf>,
    /// The tasks' `/etc/resolv.conf`, where they have mount namespaces; `None` for the host's.
    pub dns: Option<DnsSettings>,
    /// `--cluster_dns`, which applies unless `dns` is set.
    pub cluster_dns: ClusterDns,
}

impl Default for ProcessConfig {
    fn default() -> ProcessConfig {
        ProcessConfig {
            shim: crate::process::default_shim(),
            cgroups_hierarchy: Some(PathBuf::from("/sys/fs/cgroup")),
            cgroups_root: "tepui".into(),
            enable_cfs: true,
            limit_swap: false,
            oom_group: true,
            allowed_devices: Vec::new(),
            // More than any reasonable task needs, but less than the pid limit of a small host.
            pids_limit: Some(16_384),
            namespaces: true,
            switch_user: true,
            volume_disks: Vec::new(),
            dns: None,
            cluster_dns: ClusterDns::default(),
        }
    }
}

/// Configuration of the `network/ports` isolator.
#[derive(Clone, Debug)]
pub struct PortWatchConfig {
    /// `--container_ports_watch_interval`.
    pub interval: Duration,
    /// The ports that a container may listen on only if they are allocated to it.
    pub ranges: Vec<RangeInclusive<u16>>,
    /// `--enforce_container_ports`: kill offenders instead of only logging them.
    pub enforce: bool,
}

/// The complete containerizer configuration.
#[derive(Clone, Debug)]
pub struct ContainerizerConfig {
    /// Directory for runtime files, with a subdirectory per container. It must persist as long as
    /// the agent's work directory, so `<work_dir>/containers` is a good choice.
    pub runtime_dir: PathBuf,
    /// Keep the runtime files of process tasks on tmpfs if the host has one. They are meaningless
    /// after a reboot anyway.
    pub use_tmpfs: bool,
    /// An identifier derived from the location of the agent's work directory. It labels Docker
    /// containers and names the parent cgroup, so that agents on the same host do not touch each
    /// other's containers, and an agent finds its containers even if the directory was deleted. See
    /// [`crate::ownership_label::for_work_dir`].
    pub owner: String,
    /// The owner that an earlier release used for this work directory. Its containers are recovered
    /// and cleaned up like those of `owner`. See [`crate::ownership_label::read_legacy`].
    pub legacy_owner: Option<String>,
    /// Docker configuration; `None` disables Docker tasks.
    pub docker: Option<DockerConfig>,
    /// Process configuration; `None` disables process tasks.
    pub process: Option<ProcessConfig>,
    /// `None` if process tasks cannot have images.
    pub images: Option<ImageConfig>,
    /// Mount point of the cgroup hierarchy in which both kinds of task share a parent: `tepui.slice`
    /// if systemd manages it with cgroup v2, and otherwise [`ProcessConfig::cgroups_root`]. If
    /// `None`, process tasks run in a subdirectory of that root and the engine places Docker tasks.
    pub slice_hierarchy: Option<PathBuf>,
    /// Size limits for `stdout` and `stderr` in each sandbox.
    pub logs: LogLimits,
    /// Host name or address at which clients reach tasks on the host network.
    pub hostname: Option<String>,
    /// Configuration of the fetcher.
    pub fetcher: crate::fetcher::FetcherConfig,
    /// Interval between disk usage checks (`--container_disk_watch_interval`); `None` without
    /// `--enforce_container_disk_quota`.
    pub disk_watch_interval: Option<Duration>,
    /// `None` if the ports that containers listen on are not checked.
    pub port_watch: Option<PortWatchConfig>,
    /// Configuration of container networks.
    pub network: NetworkConfig,
    /// Defaults and limits for capabilities, seccomp profiles and namespaces.
    pub isolation: IsolationConfig,
    /// Directory that records the mounts of external volumes. It must survive a reboot.
    pub volume_records_dir: PathBuf,
    /// Directories that hold the sockets and spec files of Docker volume plugins.
    pub volume_plugin_dirs: Vec<PathBuf>,
    /// `--docker_volume_chown`.
    pub chown_external_volumes: bool,
    /// The host's GPUs.
    pub gpus: std::sync::Arc<crate::GpuInventory>,
    /// `--manage_gpus`: a task can open only its own GPUs, also without an image.
    pub manage_gpus: bool,
    /// The agent's resource `gpus`.
    pub offered_gpus: usize,
    /// The cores that tasks with the resource `cores` get; `None` without `--pin_cores`.
    pub cores: Option<crate::CoreTopology>,
}

impl ContainerizerConfig {
    /// Returns the default configuration, with both process and Docker tasks enabled.
    pub fn new(runtime_dir: impl Into<PathBuf>, owner: impl Into<String>) -> ContainerizerConfig {
        let runtime_dir = runtime_dir.into();
        ContainerizerConfig {
            // No container ID starts with a dot.
            volume_records_dir: runtime_dir.join(".volumes"),
            network: NetworkConfig::new(runtime_dir.join(".networks")),
            runtime_dir,
            isolation: IsolationConfig::default(),
            use_tmpfs: false,
            owner: owner.into(),
            legacy_owner: None,
            docker: Some(DockerConfig::default()),
            process: Some(ProcessConfig::default()),
            images: None,
            slice_hierarchy: None,
            logs: LogLimits::default(),
            hostname: None,
            fetcher: crate::fetcher::FetcherConfig::default(),
            disk_watch_interval: None,
            port_watch: None,
            chown_external_volumes: false,
            gpus: std::sync::Arc::default(),
            manage_gpus: false,
            offered_gpus: 0,
            cores: None,
            volume_plugin_dirs: ["/run", "/etc", "/usr/lib"]
                .map(|it| PathBuf::from(it).join("docker/plugins"))
                .into(),
        }
    }
}
