//! The master's command-line flags. Names, defaults and value formats follow Mesos wherever they
//! apply.

use crate::flag_values::{
    AllowedRoles, JoinTarget, MinAllocatableResources, NetworkPool, Networks, PeerAddresses,
    PreemptionPriorities, RaftAddress, RoleWeights, ServicePins, StateQuotas,
};
use crate::{
    flow_control::framework_rate_limit::RateLimits,
    removal_limit_flags::{Percentage, RemovalInterval},
};
use std::{net::IpAddr, path::PathBuf, time::Duration};
use tepui_libprocess::CallbackNetworks;
use tepui_service::{
    flags,
    flags::{FlagTable, MesosInstallation, UnsupportedFlag, UpstreamProgram, value::ByteSize},
    http::firewall::FirewallRules,
    proto::mesos::v1::DomainInfo,
    security::acl_file::AclSource,
    zookeeper::ZkUrl,
};

flags! {
    /// The flags of `tepui-master`.
    pub(crate) struct MasterFlags {
        /// Access control lists, as JSON or the path of a JSON file. The file is reloaded when it
        /// changes.
        pub acls: Option<AclSource>,
        /// IP address advertised to agents and frameworks. The master does not bind to it.
        pub advertise_ip: Option<IpAddr>,
        /// Port advertised to agents and frameworks. The master does not bind to it.
        pub advertise_port: Option<u16>,
        /// Time within which an agent must respond to a ping.
        pub agent_ping_timeout | slave_ping_timeout: Duration = "15secs" from "1secs" to "15mins",
        /// Maximum rate at which agents are marked unreachable, such as 1/10mins. An agent that
        /// returns while it waits is spared.
        pub agent_removal_rate_limit | slave_removal_rate_limit: RemovalInterval,
        /// Time within which a disconnected agent must reregister.
        pub agent_reregister_timeout | slave_reregister_timeout: Duration = "10mins",
        /// Interval between allocation runs.
        pub allocation_interval: Duration = "1secs" from "1ns",
        /// Require agents to authenticate.
        pub authenticate_agents | authenticate_slaves: Option<bool>,
        /// Require v0 schedulers to authenticate. They always must if the master has accounts.
        pub authenticate_frameworks | authenticate: bool = "false",
        /// Require frameworks to authenticate.
        pub authenticate_http_frameworks: Option<bool>,
        /// Require authentication for read-only HTTP endpoints.
        pub authenticate_http_readonly: Option<bool>,
        /// Require authentication for read-write HTTP endpoints.
        pub authenticate_http_readwrite | authenticate_http: Option<bool>,
        /// Time within which a v0 scheduler must complete an authentication attempt.
        pub authentication_v0_timeout: Duration = "15secs" from "1ms",
        /// Shell command that runs after each scheduled backup, whose path is in $TEPUI_BACKUP, to
        /// copy it elsewhere. If it fails, so does the backup.
        pub backup_command: Option<String>,
        /// Directory of this master alone, for its scheduled backups. Without it, there are none.
        pub backup_dir: Option<PathBuf>,
        /// Time between scheduled backups.
        pub backup_interval: Duration = "1hrs" from "1secs" to "52weeks",
        /// Number of scheduled backups that are kept.
        pub backup_keep: u64 = "48" from "1",
        /// Human-readable name of the cluster.
        pub cluster: Option<String>,
        /// File with the shared key that masters use to authenticate each other. Must be the same
        /// on every master.
        pub cluster_key_file: Option<PathBuf>,
        /// File with principals and secrets, as JSON or one `principal secret` pair per line. If no
        /// --authenticate_* flag is set, all clients must authenticate.
        pub credentials: Option<PathBuf>,
        /// Fault domain of this master, as JSON.
        pub domain: Option<DomainInfo>,
        /// Raft election timeout. A follower starts an election after one to two times this
        /// duration without contact from the leader.
        pub election_timeout: Duration = "150ms" from "50ms" to "60secs",
        /// Accept schedulers that use the v0 (libprocess) protocol, which is not encrypted.
        pub enable_v0_api: bool = "false",
        /// File with keys from `openssl rand -hex 32`, one per line, read at startup. The first
        /// encrypts this master's log, state and backups; the others only decrypt.
        pub encryption_key_file: Option<PathBuf>,
        /// Comma-separated resource names to exclude from fair sharing.
        pub fair_sharing_excluded_resource_names: Vec<String>,
        /// Offer agents with GPUs only to frameworks that have the GPU_RESOURCES capability.
        pub filter_gpu_resources: bool = "true",
        /// HTTP endpoints that respond with 403, as JSON: {"disabled_endpoints": {"paths":
        /// ["/files/browse"]}}.
        pub firewall_rules: FirewallRules,
        /// Comma-separated networks, such as 10.0.0.0/8, in which /service/NAME/ may reach the
        /// webui_url of a framework that is not a built-in scheduler. By default it reaches none.
        pub gateway_networks: Networks,
        /// Comma-separated NAME=PRINCIPAL pairs: only a framework of that principal is served at
        /// /service/NAME/. Any other name belongs to the framework that registered first.
        pub gateway_services: ServicePins,
        /// Retention period of the event history (`/tepui/v1/history`).
        pub history_keep: Duration = "1weeks" from "1mins",
        /// Maximum disk space for the event history. The oldest events are deleted first.
        pub history_size: ByteSize = "1GB",
        /// Hostname advertised to agents and frameworks.
        pub hostname: Option<String>,
        /// If --hostname is not set, advertise the system hostname, unless it does not resolve to
        /// --advertise_ip.
        pub hostname_lookup: bool = "true",
        /// For testing only: enable the endpoint that makes the master panic.
        pub inject_panics: bool = "false",
        /// Accept connections from masters on other hosts without a cluster key or certificates.
        pub insecure_peers: bool = "false",
        /// IP address to listen on; 0.0.0.0 for all interfaces.
        pub ip: IpAddr = "127.0.0.1",
        /// Shell command that prints the IP address to listen on. Runs once at startup, and cannot
        /// be combined with --ip.
        pub ip_discovery_command: Option<String>,
        /// HOST:RAFT_PORT of any master in the cluster to join, or `wait` to wait for
        /// `tepui master add`. Applies only to a master without state.
        pub join: Option<JoinTarget>,
        /// Number of unanswered pings after which an agent is marked unreachable.
        pub max_agent_ping_timeouts | max_slave_ping_timeouts: u64 = "5" from "1",
        /// Number of custom and default executors at which an agent is no longer offered. Command
        /// tasks do not count.
        pub max_executors_per_agent | max_executors_per_slave: Option<u64>,
        /// Maximum number of operator event streams. At the limit, a new subscription closes the
        /// oldest.
        pub max_operator_event_stream_subscribers: u64 = "1000",
        /// Minimum resources for an offer: alternatives separated by |, each of the form
        /// cpus:1;mem:32.
        pub min_allocatable_resources: MinAllocatableResources = "cpus:0.01|mem:32",
        /// Time after which an unused offer is rescinded. If unset, offers do not time out.
        pub offer_timeout: Option<Duration>,
        /// Time after which an unanswered offer is rescinded if another framework has none. With
        /// 0secs, offers are never rescinded for other frameworks, except by preemption.
        pub idle_offer_timeout: Duration = "10secs" from "0secs" to "1days",
        /// Principals that may perform privileged actions that no ACL covers: stop other
        /// principals' workloads, take backups and change the set of masters. Needed if frameworks
        /// or agents also authenticate.
        pub operators: Option<Vec<String>>,
        /// Preemption priorities of roles, as JSON: {"grace_seconds": 30, "roles": [{"role":
        /// "prod", "priority": 100, "preempts": true}, {"role": "batch", "priority": 10,
        /// "preemptible": true}]}. Must be the same on every master. `tepui preemption` overrides it
        /// without a restart.
        pub preemption: PreemptionPriorities,
        /// PEM file with the CA certificates used to verify other masters.
        pub peer_tls_ca_file: Option<PathBuf>,
        /// PEM file with the certificate that this master presents to other masters.
        pub peer_tls_cert_file: Option<PathBuf>,
        /// PEM file with the private key for --peer_tls_cert_file.
        pub peer_tls_key_file: Option<PathBuf>,
        /// Bootstrap a new cluster from these masters: comma-separated HOST:RAFT_PORT addresses,
        /// including this master's. Ignored once the master has state.
        pub peers: PeerAddresses,
        /// Port to listen on.
        pub port: u16 = "5050",
        /// Publish per-framework metrics.
        pub publish_per_framework_metrics: bool = "true",
        /// Optional, for compatibility with Mesos. If set, it must equal the majority of --peers.
        pub quorum: Option<u64>,
        /// HOST:RAFT_PORT at which other masters reach this one, if it cannot be derived from
        /// --peers or --ip.
        pub raft_advertise: Option<RaftAddress>,
        /// IP address to listen on for other masters. Defaults to --ip, or to loopback for a single
        /// master without peer authentication.
        pub raft_ip: Option<IpAddr>,
        /// Bytes of Raft log retained for lagging masters. A master that is further behind receives
        /// a snapshot.
        pub raft_log_keep: u64 = "16777216",
        /// Port to listen on for other masters. Defaults to 5052; a single master picks a free port
        /// if that one is in use.
        pub raft_port: Option<u16>,
        /// Rate limits for scheduler calls by framework principal, as JSON: {"limits":
        /// [{"principal": "batch", "qps": 50, "capacity": 1000}], "aggregate_default_qps": 200}.
        /// Unlike in Mesos, they also apply to the v1 API.
        pub rate_limits: RateLimits,
        /// While a higher percentage of the agents has not reregistered after a leader change, none
        /// of them is marked unreachable. The master raises an alert; unlike Mesos, it does not
        /// exit.
        pub recovery_agent_removal_limit | recovery_slave_removal_limit: Percentage = "100%",
        /// Remove a master that has been unreachable for this long, once another has joined meanwhile
        /// and made the number of voters even. By default, only `tepui master remove` does.
        pub replace_dead_master_after: Option<Duration>,
        /// Reject agents that have no fault domain.
        pub require_agent_domain: bool = "false",
        /// Comma-separated list of the only roles that frameworks may use.
        pub roles: Option<AllowedRoles>,
        /// Allow frameworks to run tasks as root.
        pub root_submissions: bool = "true",
        /// Framework name of the tepui-marathon whose secrets tasks refer to by name.
        pub secret_store_framework: String = "marathon",
        /// Principal of the tepui-marathon whose secrets tasks refer to by name, if frameworks
        /// authenticate. Other principals need the ACL use_secrets.
        pub secret_store_principal: String = "marathon",
        /// IPv4 range from which the networks of Compose projects get their subnets.
        pub network_pool: NetworkPool = "10.128.0.0/9",
        /// Hold a team without a limit of disk to a share of each agent's disk, and refuse a single
        /// task that needs more than its team's share of an agent's ports.
        pub strict_shares: bool = "false",
        /// State service quota per principal, covering its variables and leases, with optional
        /// overrides: 64MB,chronos=1GB.
        pub state_quota: StateQuotas = "192MB",
        /// Comma-separated networks, such as 10.0.0.0/8, in which a v0 scheduler may ask to be
        /// contacted. By default, only the address that its connection comes from is allowed.
        pub v0_callback_networks: CallbackNetworks,
        /// Initial role weights for a new cluster, such as one=2,two=0.5. Use the API to change
        /// them later.
        pub weights: RoleWeights,
        /// Make the console read-only.
        pub webui_readonly: bool = "false",
        /// File with the hostnames of the agents whose resources may be offered, one per line.
        pub whitelist: Option<PathBuf>,
        /// Directory in which the cluster state is stored. Required.
        pub work_dir: Option<PathBuf>,
        /// ZooKeeper URL at which the leader is published for legacy clients:
        /// zk://[user:password@]host:port,.../path. Leader election does not use it.
        pub zk: Option<ZkUrl>,
        /// ZooKeeper session timeout, from 1secs to 1mins.
        pub zk_session_timeout: Duration = "10secs" from "1secs" to "1mins",
    }
}

const NO_MODULES: &str =
    "Mesos modules are C++ libraries that link against libmesos, and cannot be loaded";
const BUILT_IN_LOG: &str = "state is always stored in the built-in Raft log";
const FIXED_RETENTION: &str =
    "completed and unreachable entries are retained up to built-in limits";
const RAFT_ELECTION: &str = "names a Mesos module that replaces ZooKeeper; masters elect a leader with Raft, so list them in --peers";
const DRF_ONLY: &str = "DRF is the only sorter; frameworks that leave offers idle lose them and are served \
     last, so no random order is needed to keep them from starving others";

/// Mesos master flags that Tepui does not support. All are listed in `docs/reference/mesos-flags.md`.
const UNSUPPORTED_FLAGS: &[UnsupportedFlag] = &[
    UnsupportedFlag::allow_only(
        "allocator",
        &["hierarchical", "HierarchicalDRF"],
        NO_MODULES,
    ),
    UnsupportedFlag::ignored(
        "allocator_agent_recovery_factor",
        "a new leader already knows the resource usage of all agents",
    ),
    UnsupportedFlag::ignored(
        "allocator_recovery_timeout",
        "a new leader already knows the resource usage of all agents",
    ),
    UnsupportedFlag::allow_only("authenticators", &["crammd5"], NO_MODULES),
    UnsupportedFlag::allow_only("authorizers", &["local"], NO_MODULES),
    UnsupportedFlag::allow_only("framework_sorter", &["drf"], DRF_ONLY),
    UnsupportedFlag::rejected("hooks", NO_MODULES),
    UnsupportedFlag::allow_only("http_authenticators", &["basic"], NO_MODULES),
    UnsupportedFlag::allow_only("http_framework_authenticators", &["basic"], NO_MODULES),
    UnsupportedFlag::ignored(
        "initialize_driver_logging",
        "the binary contains no scheduler or executor drivers",
    ),
    UnsupportedFlag::ignored("log_auto_initialize", BUILT_IN_LOG),
    UnsupportedFlag::rejected("master_contender", RAFT_ELECTION),
    UnsupportedFlag::rejected("master_detector", RAFT_ELECTION),
    UnsupportedFlag::ignored("max_completed_frameworks", FIXED_RETENTION),
    UnsupportedFlag::ignored("max_completed_tasks_per_framework", FIXED_RETENTION),
    UnsupportedFlag::ignored("max_unreachable_tasks_per_framework", FIXED_RETENTION),
    UnsupportedFlag::ignored("memory_profiling", "there is no built-in memory profiler"),
    UnsupportedFlag::rejected("modules", NO_MODULES),
    UnsupportedFlag::rejected("modules_dir", NO_MODULES),
    UnsupportedFlag::ignored(
        "offer_constraints_re2_max_mem",
        "regular expressions have built-in size limits",
    ),
    UnsupportedFlag::ignored(
        "offer_constraints_re2_max_program_size",
        "regular expressions have built-in size limits",
    ),
    UnsupportedFlag::ignored("registry", BUILT_IN_LOG),
    UnsupportedFlag::ignored("registry_fetch_timeout", BUILT_IN_LOG),
    UnsupportedFlag::ignored("registry_gc_interval", BUILT_IN_LOG),
    UnsupportedFlag::ignored("registry_max_agent_age", FIXED_RETENTION),
    UnsupportedFlag::ignored("registry_max_agent_count", FIXED_RETENTION),
    UnsupportedFlag::ignored("registry_store_timeout", BUILT_IN_LOG),
    UnsupportedFlag::ignored("registry_strict", BUILT_IN_LOG),
    UnsupportedFlag::allow_only("role_sorter", &["drf"], DRF_ONLY).alias("user_sorter"),
    UnsupportedFlag::ignored("webui_dir", "the console is embedded in the binary"),
];

/// The flag table of `tepui-master`.
pub(crate) const FLAG_TABLE: FlagTable<MasterFlags> = FlagTable {
    binary: "tepui-master",
    about: "The Tepui master: offers the resources of agents to frameworks.",
    flags: MasterFlags::DECLARED,
    upstream: UpstreamProgram::MESOS,
    unsupported: UNSUPPORTED_FLAGS,
    installation: MesosInstallation {
        names: &["mesos-master"],
        variables: &[
            ("ZK", "zk"),
            ("IP", "ip"),
            ("PORT", "port"),
            ("CLUSTER", "cluster"),
            ("LOGS", "log_dir"),
        ],
        zookeeper_flag: "zk",
        list_flags: &[],
    },
};

#[cfg(test)]
mod tests {
    use super::FLAG_TABLE;

    /// Every Mesos master flag is supported, ignored or rejected, and `docs/reference/mesos-flags.md` is up
    /// to date.
    #[test]
    fn flag_reference_is_current() {
        let mesos_flags = include_str!("../../tests/golden/flags.tsv");
        let rows = FLAG_TABLE.reference_rows(mesos_flags, "master").unwrap();
        let table =
            tepui_format_test::markdown_table(["Flag", "Default", "Status", "Description"], rows);
        tepui_format_test::assert_generated("docs/reference/mesos-flags.md", "master", &table);
    }
}
