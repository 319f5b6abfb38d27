//! Flags that a release did not support. `--leave_out` still ignores them, so that a configuration
//! written for that release keeps its meaning.

pub(super) const FORMERLY_UNSUPPORTED: &[&str] = &[
    "agent_removal_rate_limit",
    "authenticate_frameworks",
    "authentication_v0_timeout",
    "bounding_capabilities",
    "default_container_dns",
    "default_container_info",
    "default_container_shm_size",
    "disallow_sharing_agent_ipc_namespace",
    "disallow_sharing_agent_pid_namespace",
    "effective_capabilities",
    "fetcher_cache_dir",
    "fetcher_cache_size",
    "fetcher_stall_timeout",
    "firewall_rules",
    "hadoop_home",
    "ip_discovery_command",
    "max_executors_per_agent",
    "network_cni_config_dir",
    "network_cni_plugins_dir",
    "nvidia_gpu_devices",
    "rate_limits",
    "recovery_agent_removal_limit",
    "seccomp_config_dir",
    "seccomp_profile_name",
];
