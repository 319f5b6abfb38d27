//! The master's flags: Mesos' names, defaults and forms, as far as they mean something here.

use crate::flag_values::{
    AllowedRoles, JoinTarget, MinAllocatableResources, PeerAddresses, PreemptionPriorities,
    RaftAddress, RoleWeights, StateQuotas,
};
use std::{net::IpAddr, path::PathBuf, time::Duration};
use tepui_server::{
    acl_file::AclSource,
    flags,
    flags::{FlagTable, MesosInstallation, UnsupportedFlag, UpstreamProgram, value::ByteSize},
    proto::mesos::v1::DomainInfo,
    zookeeper::ZkUrl,
};

flags! {
    /// What a master is told.
    pub(crate) struct MasterFlags {
        /// Who may do what, as JSON or a file with it, which is read again when it changes.
        pub acls: Option<AclSource>,
        /// IP address told to agents and frameworks; not bound.
        pub advertise_ip: Option<IpAddr>,
        /// Port told to agents and frameworks; not bound.
        pub advertise_port: Option<u16>,
        /// How long an agent has to answer a ping.
        pub agent_ping_timeout | slave_ping_timeout: Duration = "15secs" from "1secs" to "15mins",
        /// How long an agent that is away may take to come back.
        pub agent_reregister_timeout | slave_reregister_timeout: Duration = "10mins",
        /// Time between two allocations.
        pub allocation_interval: Duration = "1secs" from "1ns",
        /// Admit only agents with credentials.
        pub authenticate_agents | authenticate_slaves: Option<bool>,
        /// Admit only frameworks with credentials.
        pub authenticate_http_frameworks: Option<bool>,
        /// Let only those with credentials read.
        pub authenticate_http_readonly: Option<bool>,
        /// Let only those with credentials write.
        pub authenticate_http_readwrite | authenticate_http: Option<bool>,
        /// Name of the cluster, for people.
        pub cluster: Option<String>,
        /// File with the key that masters prove to each other that they know; the same for all.
        pub cluster_key_file: Option<PathBuf>,
        /// File with principals and secrets, as JSON or a line `principal secret` each. Without any
        /// --authenticate_* everybody needs one.
        pub credentials: Option<PathBuf>,
        /// Fault domain of this master, as JSON.
        pub domain: Option<DomainInfo>,
        /// Masters elect another leader when they hear nothing of theirs for this long, up to twice
        /// as long.
        pub election_timeout: Duration = "150ms" from "50ms" to "60secs",
        /// Names of resources that do not count for fair sharing, separated by commas.
        pub fair_sharing_excluded_resource_names: Vec<String>,
        /// Offer agents with GPUs only to frameworks with the capability GPU_RESOURCES.
        pub filter_gpu_resources: bool = "true",
        /// How long events are kept, for `/tepui/v1/history`.
        pub history_keep: Duration = "1weeks" from "1mins",
        /// What events may take of the disk; the oldest go first.
        pub history_size: ByteSize = "1GB",
        /// Host name told to agents and frameworks.
        pub hostname: Option<String>,
        /// When --hostname is not given: the machine's own name, unless it does not lead to
        /// --advertise_ip.
        pub hostname_lookup: bool = "true",
        /// For tests alone: let a request make the master panic.
        pub inject_panics: bool = "false",
        /// Let masters on other machines speak to this one without a key or certificates.
        pub insecure_peers: bool = "false",
        /// IP address to listen on; 0.0.0.0 for all of them.
        pub ip: IpAddr = "127.0.0.1",
        /// HOST:RAFT_PORT of any master of the cluster that a master without state joins; `wait` to
        /// wait for `tepui master add`.
        pub join: Option<JoinTarget>,
        /// Pings without an answer after which an agent is unreachable.
        pub max_agent_ping_timeouts | max_slave_ping_timeouts: u64 = "5" from "1",
        /// Subscriptions of operators at a time; the oldest ends when there is one more.
        pub max_operator_event_stream_subscribers: u64 = "1000",
        /// Smallest offers: alternatives separated by |, each such as cpus:1;mem:32.
        pub min_allocatable_resources: MinAllocatableResources = "cpus:0.01|mem:32",
        /// Age at which an offer is taken back; never without.
        pub offer_timeout: Option<Duration>,
        /// Principals that may do what no access rule is about and is not for everybody: end what
        /// others run, back up, change the masters. Needed where frameworks or agents have accounts,
        /// too.
        pub operators: Option<Vec<String>>,
        /// Roles that preempt and that are preempted, as JSON: {"grace_seconds": 30, "roles":
        /// [{"role": "prod", "priority": 100, "preempts": true}, {"role": "batch", "priority": 10,
        /// "preemptible": true}]}. The same on every master.
        pub preemption: PreemptionPriorities,
        /// Certificates that sign those of masters, as PEM.
        pub peer_tls_ca_file: Option<PathBuf>,
        /// This master's certificate for other masters, as PEM.
        pub peer_tls_cert_file: Option<PathBuf>,
        /// Its key, as PEM.
        pub peer_tls_key_file: Option<PathBuf>,
        /// HOST:RAFT_PORT of every master of a new cluster, this one included, separated by commas;
        /// without meaning once there is state.
        pub peers: PeerAddresses,
        /// Port to listen on.
        pub port: u16 = "5050",
        /// Show metrics of each framework.
        pub publish_per_framework_metrics: bool = "true",
        /// Majority of the masters that --peers names: checked, and not needed.
        pub quorum: Option<u64>,
        /// HOST:RAFT_PORT at which other masters reach this one, where it cannot be told from
        /// --peers or --ip.
        pub raft_advertise: Option<RaftAddress>,
        /// IP address on which masters speak to each other; that of --ip, or loopback as long as
        /// nothing keeps strangers away.
        pub raft_ip: Option<IpAddr>,
        /// Bytes of the log kept for masters that lag behind; those that lag further get all rows.
        pub raft_log_keep: u64 = "16777216",
        /// Port on which masters speak to each other; 5052, or for a master alone any other when
        /// that is taken.
        pub raft_port: Option<u16>,
        /// Refuse agents without a fault domain.
        pub require_agent_domain: bool = "false",
        /// The only roles that frameworks may have, separated by commas.
        pub roles: Option<AllowedRoles>,
        /// Whether frameworks may run things as root.
        pub root_submissions: bool = "true",
        /// What one principal's variables and leases may hold in the state service, and what some may instead:
        /// 64MB,chronos=1GB.
        pub state_quota: StateQuotas = "192MB",
        /// Weights of roles for a new cluster, such as one=2,two=0.5; later by the API.
        pub weights: RoleWeights,
        /// Let the web interface show things and change none.
        pub webui_readonly: bool = "false",
        /// File with the host names that are offered, one a line.
        pub whitelist: Option<PathBuf>,
        /// Folder for the cluster's state; required.
        pub work_dir: Option<PathBuf>,
        /// Where the leader publishes itself for old clients,
        /// zk://[user:password@]host:port,.../path; masters agree among themselves without it.
        pub zk: Option<ZkUrl>,
        /// How long ZooKeeper takes a silent master for alive, 1secs to 1mins.
        pub zk_session_timeout: Duration = "10secs" from "1secs" to "1mins",
    }
}

const NO_MODULES: &str = "there are no modules; what they did has to be built in";
const BUILT_IN_LOG: &str = "the state is always in the masters' own replicated log";
const FIXED_RETENTION: &str = "what is over is remembered up to a number of its own";
const NO_V0_API: &str = "only the v1 API is spoken";
const RAFT_ELECTION: &str = "masters agree among themselves: name them with --peers";
const DRF_ONLY: &str = "there is one order, by dominant share";

/// Flags of Mesos' master that are not there; `docs/mesos-flags.md` has all of them.
const UNSUPPORTED_FLAGS: &[UnsupportedFlag] = &[
    UnsupportedFlag::rejected(
        "agent_removal_rate_limit",
        "agents that are away are given up without a limit; see --agent_reregister_timeout",
    )
    .alias("slave_removal_rate_limit"),
    UnsupportedFlag::allow_only(
        "allocator",
        &["hierarchical", "HierarchicalDRF"],
        "there is one allocator, the hierarchical one",
    ),
    UnsupportedFlag::ignored(
        "allocator_agent_recovery_factor",
        "a new leader knows the usage of all agents",
    ),
    UnsupportedFlag::ignored(
        "allocator_recovery_timeout",
        "a new leader knows the usage of all agents",
    ),
    UnsupportedFlag::allow_only(
        "authenticate_frameworks",
        &["false"],
        "it is of the v0 wire, which is not spoken; see --authenticate_http_frameworks",
    )
    .alias("authenticate"),
    UnsupportedFlag::ignored("authentication_v0_timeout", NO_V0_API),
    UnsupportedFlag::allow_only("authenticators", &["crammd5"], NO_MODULES),
    UnsupportedFlag::allow_only("authorizers", &["local"], NO_MODULES),
    UnsupportedFlag::rejected(
        "firewall_rules",
        "no endpoint can be switched off: let a proxy do it",
    ),
    UnsupportedFlag::allow_only("framework_sorter", &["drf"], DRF_ONLY),
    UnsupportedFlag::rejected("hooks", NO_MODULES),
    UnsupportedFlag::allow_only("http_authenticators", &["basic"], NO_MODULES),
    UnsupportedFlag::allow_only("http_framework_authenticators", &["basic"], NO_MODULES),
    UnsupportedFlag::ignored("initialize_driver_logging", "there are no drivers in it"),
    UnsupportedFlag::rejected("ip_discovery_command", "give the address itself, with --ip"),
    UnsupportedFlag::ignored("log_auto_initialize", BUILT_IN_LOG),
    UnsupportedFlag::rejected("master_contender", RAFT_ELECTION),
    UnsupportedFlag::rejected("master_detector", RAFT_ELECTION),
    UnsupportedFlag::ignored("max_completed_frameworks", FIXED_RETENTION),
    UnsupportedFlag::ignored("max_completed_tasks_per_framework", FIXED_RETENTION),
    UnsupportedFlag::rejected(
        "max_executors_per_agent",
        "agents take as many tasks as their resources hold",
    )
    .alias("max_executors_per_slave"),
    UnsupportedFlag::ignored("max_unreachable_tasks_per_framework", FIXED_RETENTION),
    UnsupportedFlag::ignored("memory_profiling", "there is no profiler in it"),
    UnsupportedFlag::rejected("modules", NO_MODULES),
    UnsupportedFlag::rejected("modules_dir", NO_MODULES),
    UnsupportedFlag::ignored(
        "offer_constraints_re2_max_mem",
        "expressions are bounded by themselves",
    ),
    UnsupportedFlag::ignored(
        "offer_constraints_re2_max_program_size",
        "expressions are bounded by themselves",
    ),
    UnsupportedFlag::ignored(
        "rate_limits",
        "calls are served in turns, so that a busy framework delays itself alone",
    ),
    UnsupportedFlag::allow_only(
        "recovery_agent_removal_limit",
        &["100%"],
        "a master does not end when many agents are away",
    )
    .alias("recovery_slave_removal_limit"),
    UnsupportedFlag::ignored("registry", BUILT_IN_LOG),
    UnsupportedFlag::ignored("registry_fetch_timeout", BUILT_IN_LOG),
    UnsupportedFlag::ignored("registry_gc_interval", BUILT_IN_LOG),
    UnsupportedFlag::ignored("registry_max_agent_age", FIXED_RETENTION),
    UnsupportedFlag::ignored("registry_max_agent_count", FIXED_RETENTION),
    UnsupportedFlag::ignored("registry_store_timeout", BUILT_IN_LOG),
    UnsupportedFlag::ignored("registry_strict", BUILT_IN_LOG),
    UnsupportedFlag::allow_only("role_sorter", &["drf"], DRF_ONLY).alias("user_sorter"),
    UnsupportedFlag::ignored("webui_dir", "the web interface is in the binary"),
];

/// The table of `tepui-master`.
pub(crate) const FLAG_TABLE: FlagTable<MasterFlags> = FlagTable {
    binary: "tepui-master",
    about: "The master of a Tepui cluster: offers the agents' resources to frameworks.",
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

    /// Every flag that Mesos has is decided, and the page says how.
    #[test]
    fn every_mesos_flag_is_classified_and_documented() {
        let mesos_flags = include_str!("../../tests/golden/flags.tsv");
        let rows = FLAG_TABLE
            .compatibility_table(mesos_flags, "master")
            .unwrap();
        let page = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/mesos-flags.md");
        let page = std::fs::read_to_string(page).unwrap();
        assert!(page.contains(&rows), "docs/mesos-flags.md lacks:\n{rows}");
    }
}
