//! The agent's flags. Names, defaults and formats follow Mesos wherever the flag applies to Tepui.

use crate::{
    container_dns::{ContainerDns, DnsDomain, DnsServers},
    entries::{AttributesFlag, ResourcesFlag},
    flag_values::{
        ContainerizerSelection, EnvironmentVariables, MasterList, NumberRanges, PolicyFlag,
        RecoverMode,
    },
    image_flags::ImageRuntime,
    image_gc_config::ImageGcFlag,
    isolation_flags::{CapabilitiesFlag, DefaultContainer, GpuDevices},
    shell::estimator::ResourceEstimator,
};
use std::{net::IpAddr, path::PathBuf, time::Duration};
use tepui_libprocess::CallbackNetworks;
use tepui_service::{
    flags,
    flags::{
        DeclaredFlags, FlagTable, FlagValue, MesosInstallation, RawValues, UnsupportedFlag,
        UpstreamProgram,
        value::{ByteSize, SecretJson},
    },
    http::firewall::FirewallRules,
    proto::mesos::v1::{DeviceWhitelist, DomainInfo},
    security::acl_file::AclSource,
};

flags! {
    /// Command-line flags of the agent.
    pub(crate) struct AgentFlags {
        /// Access control lists, as JSON or the path of a JSON file. The file is reloaded when it
        /// changes.
        pub acls: Option<AclSource>,
        /// IP address advertised to masters and frameworks. The agent does not bind to it.
        pub advertise_ip: Option<IpAddr>,
        /// Port advertised to masters and frameworks. The agent does not bind to it.
        pub advertise_port: Option<u16>,
        /// Devices that non-root tasks may open in addition to GPUs and devices open to all users,
        /// as a JSON DeviceWhitelist.
        pub allowed_devices: Option<DeviceWhitelist>,
        /// Agent attributes, such as rack:r1;zone:z2;cores:8.
        pub attributes: AttributesFlag,
        /// Require authentication for read-only HTTP endpoints.
        pub authenticate_http_readonly: Option<bool>,
        /// Require authentication for read-write HTTP endpoints.
        pub authenticate_http_readwrite: Option<bool>,
        /// The most Linux capabilities that a container of type MESOS can have or request, as a
        /// JSON CapabilityInfo.
        pub bounding_capabilities: Option<CapabilitiesFlag>,
        /// Enforce a hard CPU limit (CFS quota) equal to each task's cpus.
        pub cgroups_enable_cfs: bool = "false",
        /// Mount point of the cgroup hierarchy.
        pub cgroups_hierarchy: PathBuf = "/sys/fs/cgroup",
        /// Leave process tasks in the agent's own cgroup instead of creating one for each. This is
        /// the default in a Slurm job, unless --cgroups_root is set.
        pub cgroups_inherit: Option<bool>,
        /// Apply the memory limit to swap as well.
        pub cgroups_limit_swap: bool = "false",
        /// End a whole task when the kernel kills one of its processes for lack of memory. Otherwise
        /// the others go on. Does not apply to the Docker engine's containers.
        pub cgroups_oom_group: bool = "true",
        /// Name of the parent cgroup of process tasks. Unless it is set, Docker tasks run there
        /// too, and a host with systemd and cgroup v2 runs all tasks in tepui.slice instead.
        pub cgroups_root: Option<String> = "tepui",
        /// With --isolation=network/ports, check only the ports in the agent's resources.
        pub check_agent_port_range_only: bool = "false",
        /// Let every task resolve the cluster's names, through a relay on this host. A task's own
        /// settings and --default_container_dns take precedence.
        pub cluster_dns: bool = "false",
        /// With --cluster_dns, the --domain of the cluster's DNS servers.
        pub cluster_dns_domain: DnsDomain = "mesos",
        /// With --cluster_dns, the cluster's DNS servers (IP or IP:PORT), separated by commas. By
        /// default, those of `tepui init` and `tepui join`.
        pub cluster_dns_servers: Option<DnsServers>,
        /// Comma-separated directories with the Container Device Interface files of the host's GPUs. A
        /// later one takes precedence.
        pub cdi_spec_dirs: Vec<String> = "/etc/cdi,/var/run/cdi",
        /// Keep the host's root from the images of teams without --allow_root: they run natively in a
        /// user namespace, also beside the Docker engine. Needs --image_runtime=native or auto.
        pub confine_team_images: bool = "false",
        /// Interval between checks of each task's disk usage.
        pub container_disk_watch_interval: Duration = "15secs",
        /// With --isolation=network/ports, check only these ports, such as [1-32767].
        pub container_ports_isolated_range: Option<NumberRanges<u16>>,
        /// With --isolation=network/ports, the interval between checks of the ports that tasks
        /// listen on.
        pub container_ports_watch_interval: Duration = "30secs" from "100ms",
        /// Comma-separated list of containerizers: docker, process (alias mesos). By default,
        /// process is used, and docker too if the host has a Docker engine.
        pub containerizers: ContainerizerSelection,
        /// File with the credential for authenticating to masters: `principal secret`, or JSON.
        pub credential: Option<PathBuf>,
        /// Name servers, search domains and resolver options of tasks, by container type and
        /// network, as a JSON ContainerDNSInfo.
        pub default_container_dns: ContainerDns,
        /// Container of tasks and executors that specify none, as a JSON ContainerInfo of type
        /// MESOS.
        pub default_container_info: Option<DefaultContainer>,
        /// Size of /dev/shm in containers with the ipc_mode PRIVATE that set no shm_size.
        pub default_container_shm_size: Option<ByteSize>,
        /// Role for resources that do not specify one.
        pub default_role: String = "*",
        /// Keep containers of type MESOS out of the agent's IPC namespace, and fail those that
        /// request it.
        pub disallow_sharing_agent_ipc_namespace: bool = "false",
        /// Fail process tasks that would share the agent's PID namespace.
        pub disallow_sharing_agent_pid_namespace: bool = "false",
        /// Interval between garbage collections of sandboxes. Disk pressure is noticed sooner.
        pub disk_watch_interval: Duration = "1mins",
        /// Docker config.json with registry credentials. Defaults to that of the user running the
        /// agent.
        pub docker_config: Option<SecretJson>,
        /// With --image_runtime=native: comma-separated registries, as HOST or HOST:PORT, that are
        /// reached with plain HTTP.
        pub docker_http_registries: Option<Vec<String>>,
        /// Remove orphaned Docker containers at startup.
        pub docker_kill_orphans: bool = "true",
        /// With --image_runtime=native: the URL of the registry for images that name none (by default
        /// Docker Hub), or a directory of archives from `docker save`.
        pub docker_registry: Option<PathBuf>,
        /// With --image_runtime=native: comma-separated URLs of registries to try before
        /// --docker_registry.
        pub docker_registry_mirrors: Option<Vec<String>>,
        /// How long to keep a Docker container after its task terminates.
        pub docker_remove_delay: Duration = "0ns",
        /// Path of the Docker engine's socket.
        pub docker_socket: PathBuf = "/var/run/docker.sock",
        /// With --image_runtime=native: the directory under which images are stored. Defaults to
        /// --work_dir.
        pub docker_store_dir: Option<PathBuf>,
        /// Make the task's user the owner of an external volume's top directory, in containers of
        /// type MESOS.
        pub docker_volume_chown: bool = "false",
        /// Fault domain of this agent, as JSON.
        pub domain: Option<DomainInfo>,
        /// Accept executors that use the v0 (libprocess) protocol, which is not encrypted.
        pub enable_v0_api: bool = "false",
        /// Linux capabilities of containers of type MESOS that request none, as a JSON
        /// CapabilityInfo.
        pub effective_capabilities | allowed_capabilities: Option<CapabilitiesFlag>,
        /// Kill tasks that exceed their disk allocation.
        pub enforce_container_disk_quota: bool = "false",
        /// Kill tasks that listen on a port that they were not allocated, instead of logging them.
        /// Requires --isolation=network/ports.
        pub enforce_container_ports: bool = "false",
        /// On SIGTERM or SIGINT, kill all tasks and leave the cluster permanently.
        pub ephemeral: bool = "false",
        /// Environment variables to set for every task, as a JSON object.
        pub executor_environment_variables: EnvironmentVariables,
        /// How long to wait for a custom executor to subscribe after it starts.
        pub executor_registration_timeout: Duration = "1mins",
        /// How long to wait for a custom executor to resubscribe after the agent restarts.
        pub executor_reregistration_timeout: Duration = "15secs",
        /// Time between SIGTERM and SIGKILL for Docker tasks without a kill policy, and how long an
        /// executor has to shut down before it is killed.
        pub executor_shutdown_grace_period: Duration = "5secs",
        /// HTTP endpoints that respond with 403, as JSON: {"disabled_endpoints": {"paths":
        /// ["/files/browse"]}}.
        pub firewall_rules: FirewallRules,
        /// Directory on the file system that holds the fetcher cache. Defaults to --work_dir.
        pub fetcher_cache_dir: Option<String>,
        /// Size of the fetcher cache; 0B disables it.
        pub fetcher_cache_size: ByteSize = "2GB",
        /// Abort the download of a task URI after this long without data; 0secs disables this.
        pub fetcher_stall_timeout: Duration = "1mins",
        /// Base directory for relative task URIs.
        pub frameworks_home: String = "",
        /// How long to keep the sandboxes of terminated tasks.
        pub gc_delay: Duration = "1weeks",
        /// Fraction of the disk to keep free. Sandboxes are deleted sooner as the disk fills.
        pub gc_disk_headroom: f64 = "0.1" from "0.0" to "1.0",
        /// Hadoop installation whose client fetches task URIs such as hdfs:// and s3a://. By default
        /// the client is found through HADOOP_HOME or PATH.
        pub hadoop_home: Option<String>,
        /// Host name advertised to masters and frameworks.
        pub hostname: Option<String>,
        /// If --hostname is not set, use the host's own name, unless it does not resolve to
        /// --advertise_ip.
        pub hostname_lookup: bool = "true",
        /// File with HTTP credentials, as JSON or one `principal secret` per line. If no
        /// --authenticate_http_* flag is set, all clients must authenticate.
        pub http_credentials: Option<PathBuf>,
        /// Leave the cluster permanently after this long without tasks, executors or persistent
        /// volumes.
        pub idle_timeout: Option<Duration>,
        /// When to remove unused images that the agent pulled, as a JSON ImageGcConfig. Without it,
        /// they are removed only when the disk is nearly full.
        pub image_gc_config: Option<ImageGcFlag>,
        /// What runs containers of type MESOS that have an image: `docker`, the Docker engine, or
        /// `native`, the agent itself, which needs root and overlayfs. On a host without an engine,
        /// `native` also runs containers of type DOCKER. `auto` means `native` if the host allows it.
        pub image_runtime: ImageRuntime = "docker",
        /// IP address to listen on; 0.0.0.0 for all interfaces.
        pub ip: IpAddr = "127.0.0.1",
        /// Shell command that prints the IP address to listen on. Runs once at startup, and cannot
        /// be combined with --ip.
        pub ip_discovery_command: Option<String>,
        /// Directory that contains tepui-shim. Defaults to the directory of this executable.
        pub launcher_dir: Option<PathBuf>,
        /// Drain and leave the cluster permanently within this time of the agent's first start.
        pub lifetime: Option<Duration>,
        /// Comma-separated list of masters as host:port (default port 5050); required. A host name
        /// expands to all its addresses, file://PATH to the file's contents, and
        /// zk://HOST:PORT,.../PATH to the leader published in ZooKeeper. One master is enough to
        /// discover the others.
        pub master: Option<MasterList>,
        /// Directory of CNI network configurations, which is read at each launch. A network that
        /// no file defines is a Docker network.
        pub network_cni_config_dir: Option<PathBuf>,
        /// Colon-separated directories of CNI plugins. Defaults to
        /// /opt/cni/bin:/usr/lib/cni:/usr/libexec/cni.
        pub network_cni_plugins_dir: Option<String>,
        /// Let a task open only its own GPUs, also without an image, and count the GPUs of other
        /// vendors than NVIDIA in the CDI files.
        pub manage_gpus: bool = "false",
        /// Comma-separated indexes of the GPUs that tasks get, as nvidia-smi numbers them. The
        /// agent's gpus resource must equal their number.
        pub nvidia_gpu_devices: Option<GpuDevices>,
        /// URL of an OpenTelemetry collector's OTLP/HTTP receiver, such as http://127.0.0.1:4318. It gets
        /// every line of the tasks' output.
        pub otlp_endpoint: Option<crate::shell::uploads::CollectorUrl>,
        /// Interval between estimates of oversubscribed resources.
        pub oversubscribed_resources_interval: Duration = "15secs",
        /// Offer all of the host's cores but one as the resource cores. A task with that resource has
        /// those cores to itself.
        pub pin_cores: bool = "false",
        /// Port to listen on.
        pub port: u16 = "5051",
        /// Changes to resources and attributes that are allowed: any (but no reduction below what
        /// is in use), additive, or equal (none).
        pub reconfiguration_policy: PolicyFlag = "any",
        /// How to handle the tasks of the previous run: reconnect, cleanup (kill them and exit), or
        /// stop (give them their grace period and exit, as before a shutdown of the host).
        pub recover: RecoverMode = "reconnect",
        /// Maximum initial backoff between registration attempts. It doubles up to one minute.
        pub registration_backoff_factor: Duration = "1secs",
        /// Register as a new agent at the next start after being marked gone. Otherwise that start
        /// fails with status 78. The systemd unit turns this off.
        pub rejoin_after_gone: bool = "true",
        /// Revocable resources to offer through oversubscription: fixed:RESOURCES, such as
        /// fixed:cpus:4;mem:1024, or usage, for allocated but unused cpus. Disabled by default.
        pub resource_estimator: Option<ResourceEstimator>,
        /// Total resources, such as cpus:8;mem:8192;ports:[31000-32000], or a JSON array. Any of
        /// cpus, mem, disk, ports and gpus that is omitted is detected.
        pub resources: ResourcesFlag,
        /// Give tasks with revocable cpus the lowest priority under CPU contention.
        pub revocable_cpu_low_priority: bool = "true",
        /// Directory for container runtime state. By default it is in work_dir, and in memory for
        /// process containers.
        pub runtime_dir: Option<PathBuf>,
        /// Mount point of the sandbox in containers that have an image.
        pub sandbox_directory: String = "/mnt/mesos/sandbox",
        /// Directory of seccomp profiles in Docker's JSON format, which tasks can name.
        pub seccomp_config_dir: Option<PathBuf>,
        /// File in --seccomp_config_dir with the profile of containers of type MESOS that name
        /// none.
        pub seccomp_profile_name: Option<String>,
        /// Accepted for compatibility. Recovery is always strict: the agent exits if its state is
        /// unreadable.
        pub strict: bool = "true",
        /// Run each task as its configured user, if the agent runs as root.
        pub switch_user: bool = "true",
        /// Keep teams' tasks on the host's network from the VXLAN ports, and from the virtual networks
        /// that their team may not join. Needs nftables.
        pub team_firewall: bool = "false",
        /// Interval between reports of actual task and host usage to the leading master.
        pub usage_interval: Duration = "30secs" from "100ms",
        /// Comma-separated networks, such as 10.0.0.0/8, in which a v0 executor may ask to be
        /// contacted. By default, only the address that its connection comes from is allowed.
        pub v0_callback_networks: CallbackNetworks,
        /// Unused group IDs, such as [10000-20000]. Each shared persistent volume and PARENT volume
        /// gets one, so that tasks of different users can write to it.
        pub volume_gid_range: Option<NumberRanges<u32>>,
        /// How long to keep the data of a volume that tepui-marathon has released, so that it can be
        /// restored; 0secs deletes it at once. A change also applies to the data that is already kept.
        pub volume_retention: Duration = "24hrs",
        /// Directory for sandboxes and agent state; required.
        pub work_dir: Option<PathBuf>,
        /// ZooKeeper session timeout for --master=zk://, from 1secs to 1mins.
        pub zk_session_timeout: Duration = "10secs",
    }
}

const MODULES_REASON: &str =
    "Mesos modules are C++ libraries that link against libmesos, and cannot be loaded";
const NET_CLS_REASON: &str = "obsolete: cgroup v2 has no net_cls controller; match a task's traffic by its cgroup \
     path, or give it an address on a CNI network";
const PROVIDERS_REASON: &str =
    "CSI and resource providers are not supported; Docker volume plugins are";
const IMAGES_REASON: &str = "Docker and OCI images are run as --image_runtime selects";
const EXECUTORS_REASON: &str = "the agent runs command tasks directly, without a command executor";
const TOKENS_REASON: &str =
    "executors must authenticate with a token whenever --http_credentials is set";
const LINK_AUTH_REASON: &str = "credentials are sent with the first request of the agent link";
const PORT_MAPPING_REASON: &str =
    "applies only to the network/port_mapping isolator; see --isolation";

/// Mesos agent flags that Tepui does not support. `docs/reference/mesos-flags.md` lists them all.
const UNSUPPORTED_FLAGS: &[UnsupportedFlag] = &[
    UnsupportedFlag::ignored(
        "agent_features",
        "agent capabilities are fixed at build time",
    ),
    UnsupportedFlag::ignored(
        "agent_subsystems",
        "the agent stays in the cgroups in which it was started",
    )
    .alias("slave_subsystems"),
    UnsupportedFlag::ignored("appc_simple_discovery_uri_prefix", IMAGES_REASON),
    UnsupportedFlag::ignored("appc_store_dir", IMAGES_REASON),
    UnsupportedFlag::ignored("authenticate_http_executors", TOKENS_REASON),
    UnsupportedFlag::allow_only(
        "authenticatee",
        &["crammd5"],
        "any other value names a Mesos module; agents authenticate with --credential",
    ),
    UnsupportedFlag::ignored("authentication_backoff_factor", LINK_AUTH_REASON),
    UnsupportedFlag::ignored("authentication_timeout_max", LINK_AUTH_REASON),
    UnsupportedFlag::ignored("authentication_timeout_min", LINK_AUTH_REASON),
    UnsupportedFlag::allow_only("authorizer", &["local"], MODULES_REASON),
    UnsupportedFlag::ignored(
        "cgroups_cpu_enable_pids_and_tids_count",
        "statistics contain only what cgroups measure",
    ),
    UnsupportedFlag::ignored(
        "cgroups_destroy_timeout",
        "a cgroup is removed once it is empty, without a timeout",
    ),
    UnsupportedFlag::rejected("cgroups_net_cls_primary_handle", NET_CLS_REASON),
    UnsupportedFlag::rejected("cgroups_net_cls_secondary_handles", NET_CLS_REASON),
    UnsupportedFlag::ignored(
        "container_logger",
        "output is written to size-limited, rotated files in the sandbox",
    ),
    UnsupportedFlag::rejected("csi_plugin_config_dir", PROVIDERS_REASON),
    UnsupportedFlag::rejected("disk_profile_adaptor", PROVIDERS_REASON),
    UnsupportedFlag::ignored(
        "docker",
        "the agent uses the Docker API at --docker_socket, not the docker command",
    ),
    UnsupportedFlag::ignored("docker_ignore_runtime", IMAGES_REASON),
    UnsupportedFlag::ignored(
        "docker_mesos_image",
        "no agent image is needed for tasks to survive an agent restart",
    ),
    UnsupportedFlag::ignored(
        "docker_stop_timeout",
        "the task's kill policy sets the grace period",
    ),
    UnsupportedFlag::ignored("docker_volume_checkpoint_dir", IMAGES_REASON),
    UnsupportedFlag::ignored("domain_socket_location", EXECUTORS_REASON),
    UnsupportedFlag::ignored("egress_burst", PORT_MAPPING_REASON),
    UnsupportedFlag::ignored("egress_ceil_limit", PORT_MAPPING_REASON),
    UnsupportedFlag::ignored("egress_flow_classifier_parent", PORT_MAPPING_REASON),
    UnsupportedFlag::ignored("egress_rate_limit_per_container", PORT_MAPPING_REASON),
    UnsupportedFlag::ignored("egress_rate_per_cpu", PORT_MAPPING_REASON),
    UnsupportedFlag::ignored("egress_unique_flow_per_container", PORT_MAPPING_REASON),
    UnsupportedFlag::ignored("ephemeral_ports_per_container", PORT_MAPPING_REASON),
    UnsupportedFlag::ignored("eth0_name", PORT_MAPPING_REASON),
    UnsupportedFlag::ignored(
        "executor_reregistration_retry_interval",
        "executors reconnect on their own",
    ),
    UnsupportedFlag::ignored(
        "gc_non_executor_container_sandboxes",
        "sandboxes of nested containers are always collected",
    ),
    UnsupportedFlag::rejected("hooks", MODULES_REASON),
    UnsupportedFlag::ignored(
        "host_path_volume_force_creation",
        "missing host directories are not created for tasks",
    ),
    UnsupportedFlag::allow_only("http_authenticators", &["basic"], MODULES_REASON),
    UnsupportedFlag::ignored("http_command_executor", EXECUTORS_REASON),
    UnsupportedFlag::ignored("http_executor_domain_sockets", EXECUTORS_REASON),
    UnsupportedFlag::ignored("http_heartbeat_interval", "the heartbeat interval is fixed"),
    UnsupportedFlag::ignored("image_providers", IMAGES_REASON),
    UnsupportedFlag::ignored("image_provisioner_backend", IMAGES_REASON),
    UnsupportedFlag::ignored("ingress_burst", PORT_MAPPING_REASON),
    UnsupportedFlag::ignored("ingress_ceil_limit", PORT_MAPPING_REASON),
    UnsupportedFlag::ignored("ingress_isolate_existing_containers", PORT_MAPPING_REASON),
    UnsupportedFlag::ignored("ingress_rate_limit_per_container", PORT_MAPPING_REASON),
    UnsupportedFlag::ignored("ingress_rate_per_cpu", PORT_MAPPING_REASON),
    UnsupportedFlag::ignored(
        "initialize_driver_logging",
        "the agent contains no Mesos drivers",
    ),
    UnsupportedFlag::ignored(
        "ip6",
        "tasks on the host network discover its addresses themselves",
    ),
    UnsupportedFlag::ignored(
        "ip6_discovery_command",
        "tasks on the host network discover its addresses themselves",
    ),
    UnsupportedFlag::allow_only(
        "isolation",
        &[
            "posix/cpu",
            "posix/mem",
            "posix/disk",
            "cgroups/all",
            "cgroups/cpu",
            "cgroups/cpuset",
            "cgroups/mem",
            "cgroups/blkio",
            "cgroups/devices",
            "cgroups/hugetlb",
            "cgroups/net_cls",
            "cgroups/net_prio",
            "cgroups/perf_event",
            "cgroups/pids",
            "disk/du",
            "docker/runtime",
            "docker/volume",
            "appc/runtime",
            "environment_secret",
            "filesystem/linux",
            "filesystem/posix",
            "gpu/nvidia",
            "linux/capabilities",
            "linux/devices",
            "linux/nnp",
            "linux/seccomp",
            "namespaces/ipc",
            "namespaces/pid",
            "network/cni",
            "network/ports",
            "posix/rlimits",
            "volume/host_path",
            "volume/image",
            "volume/sandbox_path",
            "volume/secret",
        ],
        "isolation is built in and needs no names; only namespaces/ipc, linux/nnp and \
         network/ports change a default. Use filesystem/linux for filesystem/shared, network/cni \
         for network/port_mapping, and disk/du for disk/xfs; volume/csi is not implemented",
    ),
    UnsupportedFlag::ignored("jwt_secret_key", TOKENS_REASON).alias("executor_secret_key"),
    UnsupportedFlag::allow_only(
        "launcher",
        &["linux", "posix"],
        "Mesos has no other launcher on Linux",
    ),
    UnsupportedFlag::ignored("lo_name", PORT_MAPPING_REASON),
    UnsupportedFlag::rejected(
        "master_detector",
        "names a Mesos module that replaces ZooKeeper; list the masters in --master",
    ),
    UnsupportedFlag::ignored(
        "max_completed_executors_per_framework",
        "the number of completed executors retained is fixed",
    ),
    UnsupportedFlag::ignored("maximum_egress_rate_limit", PORT_MAPPING_REASON),
    UnsupportedFlag::ignored("maximum_ingress_rate_limit", PORT_MAPPING_REASON),
    UnsupportedFlag::ignored("memory_profiling", "there is no built-in memory profiler"),
    UnsupportedFlag::ignored("minimum_egress_rate_limit", PORT_MAPPING_REASON),
    UnsupportedFlag::ignored("minimum_ingress_rate_limit", PORT_MAPPING_REASON),
    UnsupportedFlag::rejected("modules", MODULES_REASON),
    UnsupportedFlag::rejected("modules_dir", MODULES_REASON),
    UnsupportedFlag::ignored(
        "network_cni_metrics",
        "statistics contain only what cgroups measure",
    ),
    UnsupportedFlag::ignored(
        "network_cni_root_dir_persist",
        "the state of networks is always kept in --work_dir",
    ),
    UnsupportedFlag::ignored("network_enable_rate_statistics", PORT_MAPPING_REASON),
    UnsupportedFlag::ignored("network_enable_snmp_statistics", PORT_MAPPING_REASON),
    UnsupportedFlag::ignored(
        "network_enable_socket_statistics_details",
        PORT_MAPPING_REASON,
    ),
    UnsupportedFlag::ignored(
        "network_enable_socket_statistics_summary",
        PORT_MAPPING_REASON,
    ),
    UnsupportedFlag::ignored("network_link_speed", PORT_MAPPING_REASON),
    UnsupportedFlag::ignored("network_rate_statistics_interval", PORT_MAPPING_REASON),
    UnsupportedFlag::ignored("network_rate_statistics_window", PORT_MAPPING_REASON),
    UnsupportedFlag::ignored("perf_duration", "perf sampling is not supported"),
    UnsupportedFlag::ignored("perf_events", "perf sampling is not supported"),
    UnsupportedFlag::ignored("perf_interval", "perf sampling is not supported"),
    UnsupportedFlag::rejected("qos_controller", MODULES_REASON),
    UnsupportedFlag::ignored(
        "qos_correction_interval_min",
        "QoS controllers are not supported",
    ),
    UnsupportedFlag::ignored(
        "recovery_timeout",
        "tasks keep running however long the agent is down",
    ),
    UnsupportedFlag::rejected("resource_provider_config_dir", PROVIDERS_REASON),
    UnsupportedFlag::rejected("secret_resolver", MODULES_REASON),
    UnsupportedFlag::ignored(
        "systemd_enable_support",
        "shims separate tasks from the agent's systemd unit",
    ),
    UnsupportedFlag::ignored(
        "systemd_runtime_directory",
        "shims separate tasks from the agent's systemd unit",
    ),
    UnsupportedFlag::ignored(
        "xfs_kill_containers",
        "applies only to the disk/xfs isolator; see --isolation",
    ),
    UnsupportedFlag::ignored(
        "xfs_project_range",
        "applies only to the disk/xfs isolator; see --isolation",
    ),
    UnsupportedFlag::ignored(
        "xfs_quota_headroom",
        "applies only to the disk/xfs isolator; see --isolation",
    ),
];

/// Builds the flags. `cgroups_root` is `None` unless it was set, even to its default.
fn build_flags(values: &mut RawValues) -> AgentFlags {
    AgentFlags {
        cgroups_root: values.parse_or_fallback("cgroups_root", FlagValue::parse, || None),
        ..(AgentFlags::DECLARED.build)(values)
    }
}

/// The flag table of `tepui-agent`.
pub(crate) const FLAG_TABLE: FlagTable<AgentFlags> = FlagTable {
    binary: "tepui-agent",
    about: "The Tepui agent: offers a host's resources to the cluster and runs tasks on it.",
    flags: DeclaredFlags {
        build: build_flags,
        ..AgentFlags::DECLARED
    },
    upstream: UpstreamProgram::MESOS,
    unsupported: UNSUPPORTED_FLAGS,
    installation: MesosInstallation {
        names: &["mesos-slave", "mesos-agent"],
        variables: &[
            ("MASTER", "master"),
            ("IP", "ip"),
            ("LOGS", "log_dir"),
            ("ISOLATION", "isolation"),
        ],
        zookeeper_flag: "master",
        list_flags: &["attributes", "resources"],
    },
};

#[cfg(test)]
mod tests {
    use super::FLAG_TABLE;

    /// Every Mesos agent flag is supported, ignored or rejected, and `docs/reference/mesos-flags.md` says
    /// which.
    #[test]
    fn flag_reference_is_current() {
        let mesos = include_str!("../../tests/golden/flags.tsv");
        let rows = FLAG_TABLE.reference_rows(mesos, "agent").unwrap();
        let table =
            tepui_format_test::markdown_table(["Flag", "Default", "Status", "Description"], rows);
        tepui_format_test::assert_generated("docs/reference/mesos-flags.md", "agent", &table);
    }
}
