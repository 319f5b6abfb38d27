//! The agent's flags: Mesos' names, defaults and forms, as far as they mean something here.

use crate::{
    flag_values::{
        AttributesFlag, ContainerizerSelection, EnvironmentVariables, ReconfigurationPolicy,
        RecoverMode,
    },
    shell::estimator::ResourceEstimator,
};
use std::{net::IpAddr, path::PathBuf, time::Duration};
use tepui_server::{
    acl_file::AclSource,
    flags,
    flags::{FlagTable, MesosInstallation, UnsupportedFlag, UpstreamProgram, value::SecretJson},
    proto::mesos::v1::{DeviceWhitelist, DomainInfo},
};

flags! {
    /// What an agent is told.
    pub(crate) struct AgentFlags {
        /// Who may do what here, as JSON or a file with it, which is read again when it changes.
        pub acls: Option<AclSource>,
        /// IP address told to masters and frameworks; not bound.
        pub advertise_ip: Option<IpAddr>,
        /// Port told to masters and frameworks; not bound.
        pub advertise_port: Option<u16>,
        /// Devices that tasks of other users than root may open beside those that are everybody's and
        /// GPUs: DeviceWhitelist as JSON.
        pub allowed_devices: Option<DeviceWhitelist>,
        /// Attributes, such as rack:r1;zone:z2;cores:8.
        pub attributes: AttributesFlag,
        /// Let only those with credentials read.
        pub authenticate_http_readonly: Option<bool>,
        /// Let only those with credentials write.
        pub authenticate_http_readwrite: Option<bool>,
        /// Limit tasks to the cpus they asked for.
        pub cgroups_enable_cfs: bool = "false",
        /// Where the cgroups are mounted.
        pub cgroups_hierarchy: PathBuf = "/sys/fs/cgroup",
        /// Let the memory limit cover swap, too.
        pub cgroups_limit_swap: bool = "false",
        /// Name of the cgroup below which tasks run.
        pub cgroups_root: String = "tepui",
        /// Time between two looks at the disk that tasks use.
        pub container_disk_watch_interval: Duration = "15secs",
        /// How tasks may run: docker, process (also called mesos), separated by commas; docker when
        /// its engine answers, and process, when not given.
        pub containerizers: ContainerizerSelection,
        /// File with the principal and secret for the masters: `principal secret`, or JSON.
        pub credential: Option<PathBuf>,
        /// Role of resources that name none.
        pub default_role: String = "*",
        /// Time between two looks at the disk's usage.
        pub disk_watch_interval: Duration = "1mins",
        /// Registries and their credentials: Docker's config.json; that of the agent's own user
        /// when not given.
        pub docker_config: Option<SecretJson>,
        /// Remove containers of lost tasks at start.
        pub docker_kill_orphans: bool = "true",
        /// How long the container of an ended task stays at the engine.
        pub docker_remove_delay: Duration = "0ns",
        /// Socket of the Docker engine.
        pub docker_socket: PathBuf = "/var/run/docker.sock",
        /// Fault domain of this agent, as JSON.
        pub domain: Option<DomainInfo>,
        /// End tasks that use more disk than they asked for.
        pub enforce_container_disk_quota: bool = "false",
        /// Variables of every task's environment, as a JSON object.
        pub executor_environment_variables: EnvironmentVariables,
        /// How long an executor of a framework may take to subscribe when it runs.
        pub executor_registration_timeout: Duration = "1mins",
        /// How long an executor of a framework may take to come back to an agent that was started again.
        pub executor_reregistration_timeout: Duration = "15secs",
        /// Time between SIGTERM and SIGKILL for Docker tasks that name none, and for executors between the word
        /// and the deed.
        pub executor_shutdown_grace_period: Duration = "5secs",
        /// Folder in which relative URIs of tasks are found.
        pub frameworks_home: String = "",
        /// How long sandboxes of ended tasks stay.
        pub gc_delay: Duration = "1weeks",
        /// Part of the disk to keep free: sandboxes go earlier when it fills.
        pub gc_disk_headroom: f64 = "0.1" from "0.0" to "1.0",
        /// Host name told to masters and frameworks.
        pub hostname: Option<String>,
        /// When --hostname is not given: the machine's own name, unless it does not lead to
        /// --advertise_ip.
        pub hostname_lookup: bool = "true",
        /// File with principals and secrets, as JSON or a line `principal secret` each. Without any
        /// --authenticate_http_* everybody needs one.
        pub http_credentials: Option<PathBuf>,
        /// IP address to listen on; 0.0.0.0 for all of them.
        pub ip: IpAddr = "127.0.0.1",
        /// Folder of tepui-shim; that of this program when not given.
        pub launcher_dir: Option<PathBuf>,
        /// Masters, host:port (5050 when left out), separated by commas; required. A name stands
        /// for all of its addresses, file://PATH for what the file holds, zk://HOST:PORT,.../PATH
        /// for the leader that is published there. One master leads to the others.
        pub master: Option<String>,
        /// Time between two estimates of what can be oversubscribed.
        pub oversubscribed_resources_interval: Duration = "15secs",
        /// Port to listen on.
        pub port: u16 = "5051",
        /// Changes of resources and attributes between starts: equal (none) or additive.
        pub reconfiguration_policy: ReconfigurationPolicy = "equal",
        /// What to do with tasks of an earlier life: reconnect, or cleanup (end them and exit).
        pub recover: RecoverMode = "reconnect",
        /// Bound of the first wait between two registrations; it doubles up to a minute.
        pub registration_backoff_factor: Duration = "1secs",
        /// What may be given away once more, to frameworks that bear losing it: fixed:RESOURCES,
        /// such as fixed:cpus:4;mem:1024, or usage, for the cpus that tasks hold and do not use;
        /// nothing when not given.
        pub resource_estimator: Option<ResourceEstimator>,
        /// Resources, such as cpus:8;mem:8192;ports:[31000-32000], or a JSON array; what is not
        /// named of cpus, mem, disk, ports and gpus is detected.
        pub resources: Option<String>,
        /// Let tasks on revocable cpus come last when the processors are contended.
        pub revocable_cpu_low_priority: bool = "true",
        /// Folder for the state of containers; when not given, in work_dir, and in memory for
        /// processes.
        pub runtime_dir: Option<PathBuf>,
        /// Where a container with an image sees its sandbox.
        pub sandbox_directory: String = "/mnt/mesos/sandbox",
        /// Taken, and always so: unreadable state stops the agent.
        pub strict: bool = "true",
        /// Run tasks as their users, when this agent is root.
        pub switch_user: bool = "true",
        /// How often the leader is told what tasks and the machine really use.
        pub usage_interval: Duration = "30secs" from "100ms",
        /// Folder for sandboxes and state; required.
        pub work_dir: Option<PathBuf>,
        /// With --master=zk://: how long a silent connection to ZooKeeper is kept, 1secs to 1mins.
        pub zk_session_timeout: Duration = "10secs",
    }
}

const MODULES_REASON: &str = "there are no modules; what they did has to be built in";
const ISOLATION_REASON: &str =
    "tasks are kept apart by namespaces and cgroups alone, and by what the Docker engine does";
const IMAGES_REASON: &str = "images are the Docker engine's business: use the docker containerizer";
const PORTS_REASON: &str = "ports are not policed";
const EXECUTORS_REASON: &str =
    "tasks that name no executor are run by the agent itself, without a program between them";
const TOKENS_REASON: &str =
    "executors prove themselves by a token wherever --http_credentials is given";
const LINK_AUTH_REASON: &str = "credentials go with the link's first request";
const PORT_MAPPING_REASON: &str =
    "it belongs to the isolator network/port_mapping, of which --isolation decides";
const FETCHER_CACHE_REASON: &str = "URIs are fetched anew for each task";
const NETWORKS_REASON: &str =
    "networks are the Docker engine's business; a process that asks for one is refused";

/// Flags of Mesos' agent that are not there; `docs/mesos-flags.md` has all of them.
const UNSUPPORTED_FLAGS: &[UnsupportedFlag] = &[
    UnsupportedFlag::ignored(
        "agent_features",
        "what an agent can do is what it is built for",
    ),
    UnsupportedFlag::ignored(
        "agent_subsystems",
        "the agent stays in the cgroups that it was started in",
    )
    .alias("slave_subsystems"),
    UnsupportedFlag::ignored("appc_simple_discovery_uri_prefix", IMAGES_REASON),
    UnsupportedFlag::ignored("appc_store_dir", IMAGES_REASON),
    UnsupportedFlag::ignored("authenticate_http_executors", TOKENS_REASON),
    UnsupportedFlag::allow_only(
        "authenticatee",
        &["crammd5"],
        "agents authenticate with --credential, over the link's HTTP header",
    ),
    UnsupportedFlag::ignored("authentication_backoff_factor", LINK_AUTH_REASON),
    UnsupportedFlag::ignored("authentication_timeout_max", LINK_AUTH_REASON),
    UnsupportedFlag::ignored("authentication_timeout_min", LINK_AUTH_REASON),
    UnsupportedFlag::allow_only("authorizer", &["local"], MODULES_REASON),
    UnsupportedFlag::rejected("bounding_capabilities", ISOLATION_REASON),
    UnsupportedFlag::ignored(
        "cgroups_cpu_enable_pids_and_tids_count",
        "statistics have what cgroups measure",
    ),
    UnsupportedFlag::ignored(
        "cgroups_destroy_timeout",
        "a cgroup is removed when it is empty, however long that takes",
    ),
    UnsupportedFlag::rejected("cgroups_net_cls_primary_handle", ISOLATION_REASON),
    UnsupportedFlag::rejected("cgroups_net_cls_secondary_handles", ISOLATION_REASON),
    UnsupportedFlag::ignored("check_agent_port_range_only", PORTS_REASON),
    UnsupportedFlag::ignored(
        "container_logger",
        "output is written to bounded, rotated files in the sandbox",
    ),
    UnsupportedFlag::ignored("container_ports_isolated_range", PORTS_REASON),
    UnsupportedFlag::ignored("container_ports_watch_interval", PORTS_REASON),
    UnsupportedFlag::rejected("csi_plugin_config_dir", "there are no resource providers"),
    UnsupportedFlag::rejected(
        "default_container_dns",
        "give the Docker engine its DNS servers in its own settings",
    ),
    UnsupportedFlag::rejected(
        "default_container_info",
        "let frameworks say how their tasks run",
    ),
    UnsupportedFlag::ignored(
        "default_container_shm_size",
        "the Docker engine's own default holds",
    ),
    UnsupportedFlag::allow_only(
        "disallow_sharing_agent_ipc_namespace",
        &["false"],
        ISOLATION_REASON,
    ),
    UnsupportedFlag::allow_only(
        "disallow_sharing_agent_pid_namespace",
        &["false"],
        ISOLATION_REASON,
    ),
    UnsupportedFlag::rejected("disk_profile_adaptor", "there are no resource providers"),
    UnsupportedFlag::ignored(
        "docker",
        "the engine is spoken to over --docker_socket, without its command",
    ),
    UnsupportedFlag::ignored("docker_ignore_runtime", IMAGES_REASON),
    UnsupportedFlag::ignored(
        "docker_mesos_image",
        "the agent needs no image: tasks survive it without one",
    ),
    UnsupportedFlag::ignored("docker_registry", IMAGES_REASON),
    UnsupportedFlag::ignored(
        "docker_stop_timeout",
        "it is the task's kill policy that says how long a kill may take",
    ),
    UnsupportedFlag::ignored("docker_store_dir", IMAGES_REASON),
    UnsupportedFlag::ignored("docker_volume_checkpoint_dir", IMAGES_REASON),
    UnsupportedFlag::allow_only(
        "docker_volume_chown",
        &["false"],
        "volumes of the Docker engine keep their owners",
    ),
    UnsupportedFlag::ignored("domain_socket_location", EXECUTORS_REASON),
    UnsupportedFlag::rejected("effective_capabilities", ISOLATION_REASON)
        .alias("allowed_capabilities"),
    UnsupportedFlag::ignored("egress_burst", PORT_MAPPING_REASON),
    UnsupportedFlag::ignored("egress_ceil_limit", PORT_MAPPING_REASON),
    UnsupportedFlag::ignored("egress_flow_classifier_parent", PORT_MAPPING_REASON),
    UnsupportedFlag::ignored("egress_rate_limit_per_container", PORT_MAPPING_REASON),
    UnsupportedFlag::ignored("egress_rate_per_cpu", PORT_MAPPING_REASON),
    UnsupportedFlag::ignored("egress_unique_flow_per_container", PORT_MAPPING_REASON),
    UnsupportedFlag::allow_only("enforce_container_ports", &["false"], PORTS_REASON),
    UnsupportedFlag::ignored("ephemeral_ports_per_container", PORT_MAPPING_REASON),
    UnsupportedFlag::ignored("eth0_name", PORT_MAPPING_REASON),
    UnsupportedFlag::ignored(
        "executor_reregistration_retry_interval",
        "executors come back by themselves",
    ),
    UnsupportedFlag::ignored("fetcher_cache_dir", FETCHER_CACHE_REASON),
    UnsupportedFlag::ignored("fetcher_cache_size", FETCHER_CACHE_REASON),
    UnsupportedFlag::ignored(
        "fetcher_stall_timeout",
        "a download that stands still is given up after a time of its own",
    ),
    UnsupportedFlag::rejected(
        "firewall_rules",
        "no endpoint can be switched off: let a proxy do it",
    ),
    UnsupportedFlag::ignored(
        "gc_non_executor_container_sandboxes",
        "there are no nested containers",
    ),
    UnsupportedFlag::ignored(
        "hadoop_home",
        "a task with an hdfs:// URI fails and says so",
    ),
    UnsupportedFlag::rejected("hooks", MODULES_REASON),
    UnsupportedFlag::ignored(
        "host_path_volume_force_creation",
        "folders of the host are not made for tasks",
    ),
    UnsupportedFlag::allow_only("http_authenticators", &["basic"], MODULES_REASON),
    UnsupportedFlag::ignored("http_command_executor", EXECUTORS_REASON),
    UnsupportedFlag::ignored("http_executor_domain_sockets", EXECUTORS_REASON),
    UnsupportedFlag::ignored("http_heartbeat_interval", "heartbeats come every 30 s"),
    UnsupportedFlag::ignored("image_gc_config", IMAGES_REASON),
    UnsupportedFlag::ignored("image_providers", IMAGES_REASON),
    UnsupportedFlag::ignored("image_provisioner_backend", IMAGES_REASON),
    UnsupportedFlag::ignored("ingress_burst", PORT_MAPPING_REASON),
    UnsupportedFlag::ignored("ingress_ceil_limit", PORT_MAPPING_REASON),
    UnsupportedFlag::ignored("ingress_isolate_existing_containers", PORT_MAPPING_REASON),
    UnsupportedFlag::ignored("ingress_rate_limit_per_container", PORT_MAPPING_REASON),
    UnsupportedFlag::ignored("ingress_rate_per_cpu", PORT_MAPPING_REASON),
    UnsupportedFlag::ignored("initialize_driver_logging", "there are no drivers in it"),
    UnsupportedFlag::ignored(
        "ip6",
        "tasks on the host's network find its addresses themselves",
    ),
    UnsupportedFlag::ignored(
        "ip6_discovery_command",
        "tasks on the host's network find its addresses themselves",
    ),
    UnsupportedFlag::rejected("ip_discovery_command", "give the address itself, with --ip"),
    UnsupportedFlag::allow_only(
        "isolation",
        &[
            "posix/cpu",
            "posix/mem",
            "posix/disk",
            "cgroups/cpu",
            "cgroups/mem",
            "cgroups/blkio",
            "cgroups/devices",
            "cgroups/hugetlb",
            "cgroups/net_cls",
            "cgroups/perf_event",
            "cgroups/pids",
            "disk/du",
            "docker/runtime",
            "docker/volume",
            "appc/runtime",
            "environment_secret",
            "filesystem/linux",
            "filesystem/posix",
            "linux/capabilities",
            "namespaces/pid",
            "network/cni",
            "posix/rlimits",
            "volume/host_path",
            "volume/image",
            "volume/sandbox_path",
            "volume/secret",
        ],
        "tasks are kept apart by pid and mount namespaces and cgroups for cpu and memory, wherever the kernel allows it; a task that asks for more is refused",
    ),
    UnsupportedFlag::ignored("jwt_secret_key", TOKENS_REASON).alias("executor_secret_key"),
    UnsupportedFlag::allow_only("launcher", &["linux", "posix"], MODULES_REASON),
    UnsupportedFlag::ignored("lo_name", PORT_MAPPING_REASON),
    UnsupportedFlag::rejected("master_detector", "name the masters with --master"),
    UnsupportedFlag::ignored(
        "max_completed_executors_per_framework",
        "what is over is remembered up to a number of its own",
    ),
    UnsupportedFlag::ignored("maximum_egress_rate_limit", PORT_MAPPING_REASON),
    UnsupportedFlag::ignored("maximum_ingress_rate_limit", PORT_MAPPING_REASON),
    UnsupportedFlag::ignored("memory_profiling", "there is no profiler in it"),
    UnsupportedFlag::ignored("minimum_egress_rate_limit", PORT_MAPPING_REASON),
    UnsupportedFlag::ignored("minimum_ingress_rate_limit", PORT_MAPPING_REASON),
    UnsupportedFlag::rejected("modules", MODULES_REASON),
    UnsupportedFlag::rejected("modules_dir", MODULES_REASON),
    UnsupportedFlag::ignored("network_cni_config_dir", NETWORKS_REASON),
    UnsupportedFlag::ignored("network_cni_metrics", NETWORKS_REASON),
    UnsupportedFlag::ignored("network_cni_plugins_dir", NETWORKS_REASON),
    UnsupportedFlag::ignored("network_cni_root_dir_persist", NETWORKS_REASON),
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
    UnsupportedFlag::rejected(
        "nvidia_gpu_devices",
        "say how many GPUs are offered with --resources=gpus:N",
    ),
    UnsupportedFlag::ignored("perf_duration", "perf is not sampled"),
    UnsupportedFlag::ignored("perf_events", "perf is not sampled"),
    UnsupportedFlag::ignored("perf_interval", "perf is not sampled"),
    UnsupportedFlag::rejected("qos_controller", MODULES_REASON),
    UnsupportedFlag::ignored(
        "qos_correction_interval_min",
        "there are no QoS controllers",
    ),
    UnsupportedFlag::ignored(
        "recovery_timeout",
        "tasks wait for their agent however long it is away",
    ),
    UnsupportedFlag::rejected(
        "resource_provider_config_dir",
        "there are no resource providers",
    ),
    UnsupportedFlag::rejected("seccomp_config_dir", ISOLATION_REASON),
    UnsupportedFlag::rejected("seccomp_profile_name", ISOLATION_REASON),
    UnsupportedFlag::rejected("secret_resolver", MODULES_REASON),
    UnsupportedFlag::ignored(
        "systemd_enable_support",
        "tasks are kept apart from the agent's unit by shims",
    ),
    UnsupportedFlag::ignored(
        "systemd_runtime_directory",
        "tasks are kept apart from the agent's unit by shims",
    ),
    UnsupportedFlag::rejected(
        "volume_gid_range",
        "shared volumes keep the group that they have",
    ),
    UnsupportedFlag::ignored(
        "xfs_kill_containers",
        "it belongs to the isolator disk/xfs, of which --isolation decides",
    ),
    UnsupportedFlag::ignored(
        "xfs_project_range",
        "it belongs to the isolator disk/xfs, of which --isolation decides",
    ),
    UnsupportedFlag::ignored(
        "xfs_quota_headroom",
        "it belongs to the isolator disk/xfs, of which --isolation decides",
    ),
];

/// The table of `tepui-agent`.
pub(crate) const FLAG_TABLE: FlagTable<AgentFlags> = FlagTable {
    binary: "tepui-agent",
    about: "The agent of a Tepui cluster: offers a machine's resources and runs tasks on it.",
    flags: AgentFlags::DECLARED,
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

    /// Every flag that Mesos has is decided, and the page says how.
    #[test]
    fn every_mesos_flag_is_classified_and_documented() {
        let mesos = include_str!("../../tests/golden/flags.tsv");
        let rows = FLAG_TABLE.compatibility_table(mesos, "agent").unwrap();
        let page = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/mesos-flags.md");
        let page = std::fs::read_to_string(page).unwrap();
        assert!(page.contains(&rows), "docs/mesos-flags.md lacks:\n{rows}");
    }
}
