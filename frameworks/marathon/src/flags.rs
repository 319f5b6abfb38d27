//! The flags of `tepui-marathon`: Marathon's names, defaults and forms, as far as they mean something
//! here.

use crate::flag_values::{
    AcceptedRolesDefault, Compatibility, DeprecatedFeatures, EnforceRole, GpuScheduling,
};
use std::{net::IpAddr, path::PathBuf};
use tepui_driver::process::flag_values::{
    BasicCredentials, MasterSource, Millis, Password, Seconds,
};
use tepui_server::{
    flags,
    flags::{FlagTable, MesosInstallation, UnsupportedFlag, UpstreamProgram, value::ByteSize},
};

flags! {
    /// What `tepui-marathon` is told.
    pub(crate) struct Flags {
        /// Whose resources apps use that have no acceptedResourceRoles: any, or unreserved alone.
        pub accepted_resource_roles_default_behavior: AcceptedRolesDefault = "any",
        /// Whose rules hold where versions of Marathon differ: 1.11, or 1.8, where an app may say
        /// roles that are not its own.
        pub compatibility: Compatibility = "1.11",
        /// File with principals and secrets of those who may use this service, as JSON or a line
        /// `principal secret` each; with --http_credentials, one more.
        pub credentials: Option<PathBuf>,
        /// Milliseconds for which resources that no app has use for are not offered again.
        pub decline_offer_duration: Millis = "120000",
        /// The acceptedResourceRoles of apps that have none, separated by commas.
        pub default_accepted_resource_roles: Option<Vec<String>>,
        /// The network of containers that do not name theirs.
        pub default_network_name: Option<String>,
        /// What Marathon gave up and you still need, separated by commas: text_plain_tasks,
        /// api_heavy_events.
        pub deprecated_features: DeprecatedFeatures,
        /// Agents whose machines are taken down within so many seconds get nothing new.
        pub draining_seconds: Seconds = "0",
        /// Features that apps may use, separated by commas: external_volumes, gpu_resources, secrets.
        pub enable_features: Vec<String>,
        /// What the names of variables begin with that tasks are given.
        pub env_vars_prefix: Option<String>,
        /// Seconds for which tasks run on without this service.
        pub failover_timeout: Seconds = "604800",
        /// What this service is called among frameworks. Several of a name are one service: one
        /// leads, the others wait.
        pub framework_name: String = "marathon",
        /// What apps without GPUs may run on agents that have some: restricted (nothing) or unrestricted.
        pub gpu_scheduling_behavior: GpuScheduling = "restricted",
        /// The name or address at which others reach this process.
        pub hostname: Option<String>,
        /// IP address to listen on; 0.0.0.0 for all of them, as it is when there are accounts.
        /// Without any, this machine alone is served.
        pub http_address: Option<IpAddr>,
        /// USER:PASSWORD of who may use this service; everybody without any account.
        pub http_credentials: Option<BasicCredentials>,
        /// Requests at a time; more are answered 503.
        pub http_max_concurrent_requests: Option<u64>,
        /// Port to listen on.
        pub http_port: u16 = "8080",
        /// What browsers call this service when they ask for a password.
        pub http_realm: String = "Mesosphere",
        /// Milliseconds after which a task is killed again that has not ended.
        pub kill_retry_timeout: Millis = "30000",
        /// The highest service port that is assigned.
        pub local_port_max: u16 = "20000",
        /// The lowest service port that is assigned.
        pub local_port_min: u16 = "10000",
        /// Leave agents alone whose machines are down or about to be.
        pub maintenance_mode: bool = "true",
        /// HOST:PORT of masters, separated by commas, or zk://HOST:PORT,.../PATH where the leader is
        /// published.
        pub master: MasterSource = "127.0.0.1:5050",
        /// Apps that there may be at most.
        pub max_apps: Option<u64>,
        /// Instances that all apps together may want at most.
        pub max_instances: u64 = "100000",
        /// Instances that are launched with one offer at most; without, each agent gets its share of all that
        /// wait, and 5 at least.
        pub max_instances_per_offer | max_tasks_per_offer: Option<u64>,
        /// Whether masters are told a secret; without this flag, when there is one.
        pub mesos_authentication: Option<bool>,
        /// Who this service is to the masters.
        pub mesos_authentication_principal: Option<String>,
        /// The secret that proves it.
        pub mesos_authentication_secret: Option<Password>,
        /// File with that secret.
        pub mesos_authentication_secret_file: Option<PathBuf>,
        /// The network of containers with mode container/bridge that Docker does not run.
        pub mesos_bridge_name: String = "mesos-bridge",
        /// Where people see the leading master, for links.
        pub mesos_leader_ui_url: Option<String>,
        /// The role of apps that say none.
        pub mesos_role: String = "*",
        /// Whom tasks run as that do not say so; whoever runs this service.
        pub mesos_user: Option<String>,
        /// What names of metrics begin with.
        pub metrics_name_prefix: String = "marathon",
        /// Show metrics at /metrics/prometheus.
        pub metrics_prometheus: bool = "true",
        /// Milliseconds between two requests for offers.
        pub min_revive_offers_interval: Millis = "5000",
        /// Whether new groups of the top level give their apps their name as role: off or top.
        pub new_group_enforce_role: EnforceRole = "off",
        /// Milliseconds after which masters are asked what has become of all tasks.
        pub reconciliation_interval: Millis = "600000",
        /// What masters keep for the principal of this scheduler: their own --state_quota. Changes beyond it are refused,
        /// so that there is room for the instances of what is there.
        pub state_quota: ByteSize = "64MB",
        /// Milliseconds in which something must be heard of a new task; then it is replaced.
        pub task_launch_confirm_timeout: Millis = "300000",
        /// Milliseconds in which a new task must run; then it is replaced.
        pub task_launch_timeout: Millis = "300000",
        /// Milliseconds between two looks for lost tasks that are to be forgotten.
        pub task_lost_expunge_interval: Millis = "30000",
        /// Where people find this service; what --hostname and --http_port say without.
        pub webui_url: Option<String>,
        /// Versions of each app that are kept.
        pub zk_max_versions: u64 = "50" from "1",
    }
}

const NO_ACTORS: &str =
    "there are no actors: nothing here waits for another part that could be late";
const NO_DATADOG: &str = "metrics are fetched, from /metrics/prometheus";
const NO_HISTOGRAMS: &str = "there are no histograms that could be set up";
const NO_KEYSTORE: &str =
    "Java's key stores are not read: give PEM files, --tls_cert_file and --tls_key_file";
const NO_KILL_BATCHES: &str = "tasks are killed at once, all of them";
const NO_LAUNCH_THROTTLING: &str = "launches are not throttled";
const NO_OFFER_QUEUE: &str = "an offer is looked at when it comes";
const NO_PLUGINS: &str =
    "there are no plugins: accounts are in --credentials, secrets are built in";
const NO_PROXY_SETTINGS: &str = "requests for the leader are passed on as they come";
const NO_METRICS_PUSH: &str = "nothing is pushed: fetch /metrics/prometheus";
const NO_ZOOKEEPER: &str =
    "the masters keep the state: there is no ZooKeeper and nothing to set up";
const NO_THREAD_POOLS: &str = "there are no pools of threads to be set up";

/// Flags of Marathon, from 1.1 to 1.11, that are not there; `docs/marathon-flags.md` has all of them.
const UNSUPPORTED_FLAGS: &[UnsupportedFlag] = &[
    UnsupportedFlag::rejected(
        "access_control_allow_origin",
        "web pages of others can do nothing here: let a proxy serve both from one place",
    ),
    UnsupportedFlag::ignored("app_info_module_execution_context_size", NO_THREAD_POOLS),
    UnsupportedFlag::rejected(
        "artifact_store",
        "artifacts are not kept here: any web server can have them",
    ),
    UnsupportedFlag::ignored("assets_path", "the pages are in the binary"),
    UnsupportedFlag::rejected(
        "backup_location",
        "the masters keep the state: `tepui master backup` saves it",
    ),
    UnsupportedFlag::allow_only(
        "checkpoint",
        &["true"],
        "tasks always outlive a restart of their agent",
    ),
    UnsupportedFlag::ignored(
        "default_info_service_execution_context_size",
        NO_THREAD_POOLS,
    ),
    UnsupportedFlag::ignored("deployment_manager_request_timeout", NO_ACTORS),
    UnsupportedFlag::ignored(
        "disable_http",
        "with --tls_cert_file the one port speaks TLS alone",
    ),
    UnsupportedFlag::ignored("enable_metrics", "metrics are always counted"),
    UnsupportedFlag::ignored("enable_tracing", "the log says what happens"),
    UnsupportedFlag::ignored(
        "event_stream_max_outstanding_messages",
        "a reader of /v2/events is cut off when it is 8192 behind",
    ),
    UnsupportedFlag::rejected(
        "event_subscriber",
        "nobody is called back: follow /v2/events",
    ),
    UnsupportedFlag::allow_only(
        "executor",
        &["//cmd"],
        "apps that need an executor of their own name it",
    ),
    UnsupportedFlag::ignored(
        "graceful_shutdown_timeout",
        "it stops at once, and loses nothing",
    ),
    UnsupportedFlag::ignored("group_manager_execution_context_size", NO_THREAD_POOLS),
    UnsupportedFlag::ignored("group_manager_request_timeout", NO_ACTORS),
    UnsupportedFlag::ignored("group_versions_cache_size", NO_ZOOKEEPER),
    UnsupportedFlag::ignored("ha", "several of them always elect one that leads"),
    UnsupportedFlag::ignored(
        "http_compression",
        "clients that want compressed answers get them",
    ),
    UnsupportedFlag::rejected("http_endpoints", "nobody is called back: follow /v2/events"),
    UnsupportedFlag::ignored(
        "http_event_callback_slow_consumer_timeout",
        "nobody is called back",
    ),
    UnsupportedFlag::ignored("http_event_request_timeout", "nobody is called back"),
    UnsupportedFlag::ignored("https_address", "TLS is spoken at --http_address"),
    UnsupportedFlag::ignored("https_port", "TLS is spoken at --http_port"),
    UnsupportedFlag::ignored("instance_tracker_num_parallel_loads", NO_ZOOKEEPER),
    UnsupportedFlag::ignored("instance_tracker_num_parallel_updates", NO_ZOOKEEPER),
    UnsupportedFlag::ignored("instance_tracker_update_queue_size", NO_ZOOKEEPER),
    UnsupportedFlag::ignored("internal_store_backend", NO_ZOOKEEPER),
    UnsupportedFlag::ignored("internal_version_caching", NO_ZOOKEEPER),
    UnsupportedFlag::ignored("kill_batch_duration", NO_KILL_BATCHES),
    UnsupportedFlag::ignored("kill_chunk_size", NO_KILL_BATCHES),
    UnsupportedFlag::ignored("kills_per_batch", NO_KILL_BATCHES),
    UnsupportedFlag::ignored("launch_queue_request_timeout", NO_ACTORS),
    UnsupportedFlag::ignored("launch_token_refresh_interval", NO_LAUNCH_THROTTLING),
    UnsupportedFlag::ignored("launch_tokens", NO_LAUNCH_THROTTLING),
    UnsupportedFlag::ignored("leader_election_backend", NO_ZOOKEEPER),
    UnsupportedFlag::ignored("leader_proxy_connection_timeout", NO_PROXY_SETTINGS),
    UnsupportedFlag::ignored("leader_proxy_max_open_connections", NO_PROXY_SETTINGS),
    UnsupportedFlag::ignored("leader_proxy_read_timeout", NO_PROXY_SETTINGS),
    UnsupportedFlag::allow_only(
        "leader_proxy_ssl_ignore_hostname",
        &["false"],
        "certificates are always checked, with their names",
    ),
    UnsupportedFlag::rejected(
        "logstash",
        "the log goes to standard error and to --log_dir, as JSON with --log_format=json: let a \
         shipper take it from there",
    ),
    UnsupportedFlag::ignored("marathon_store_timeout", NO_ZOOKEEPER),
    UnsupportedFlag::ignored("max_actor_startup_time", NO_ACTORS),
    UnsupportedFlag::ignored(
        "max_concurrent_marathon_health_checks",
        "agents check their tasks",
    ),
    UnsupportedFlag::ignored("max_parallel_offers", NO_OFFER_QUEUE),
    UnsupportedFlag::ignored("max_parallel_status_updates", NO_ACTORS),
    UnsupportedFlag::ignored("max_queued_offers", NO_OFFER_QUEUE),
    UnsupportedFlag::ignored("max_queued_root_group_updates", NO_ACTORS),
    UnsupportedFlag::ignored("max_queued_status_updates", NO_ACTORS),
    UnsupportedFlag::ignored("max_running_deployments", "there may be any number of them"),
    UnsupportedFlag::ignored("max_tasks_per_offer_cycle", NO_OFFER_QUEUE),
    UnsupportedFlag::ignored(
        "maybe-app-version",
        "it is not of the server but of a tool beside it",
    ),
    UnsupportedFlag::ignored(
        "mesos-status",
        "it is not of the server but of a tool beside it",
    ),
    UnsupportedFlag::ignored(
        "mesos_heartbeat_failure_threshold",
        "masters say how often they are heard",
    ),
    UnsupportedFlag::ignored(
        "mesos_heartbeat_interval",
        "masters say how often they are heard",
    ),
    UnsupportedFlag::ignored("metrics", "metrics are always counted"),
    UnsupportedFlag::allow_only("metrics_datadog", &["false"], NO_DATADOG),
    UnsupportedFlag::ignored("metrics_datadog_api_key", NO_DATADOG),
    UnsupportedFlag::ignored("metrics_datadog_host", NO_DATADOG),
    UnsupportedFlag::ignored("metrics_datadog_port", NO_DATADOG),
    UnsupportedFlag::ignored("metrics_datadog_protocol", NO_DATADOG),
    UnsupportedFlag::ignored("metrics_datadog_transmission_interval_ms", NO_DATADOG),
    UnsupportedFlag::ignored(
        "metrics_histogram_reservoir_highest_trackable_value",
        NO_HISTOGRAMS,
    ),
    UnsupportedFlag::ignored(
        "metrics_histogram_reservoir_reset_periodically",
        NO_HISTOGRAMS,
    ),
    UnsupportedFlag::ignored(
        "metrics_histogram_reservoir_resetting_chunks",
        NO_HISTOGRAMS,
    ),
    UnsupportedFlag::ignored(
        "metrics_histogram_reservoir_resetting_interval_ms",
        NO_HISTOGRAMS,
    ),
    UnsupportedFlag::ignored(
        "metrics_histogram_reservoir_significant_digits",
        NO_HISTOGRAMS,
    ),
    UnsupportedFlag::allow_only("metrics_statsd", &["false"], NO_METRICS_PUSH),
    UnsupportedFlag::ignored("metrics_statsd_host", NO_METRICS_PUSH),
    UnsupportedFlag::ignored("metrics_statsd_port", NO_METRICS_PUSH),
    UnsupportedFlag::ignored("metrics_statsd_transmission_interval_ms", NO_METRICS_PUSH),
    UnsupportedFlag::ignored("offer_matching_timeout", NO_OFFER_QUEUE),
    UnsupportedFlag::ignored(
        "on_elected_prepare_timeout",
        "who is elected leads within a second",
    ),
    UnsupportedFlag::rejected("plugin_conf", NO_PLUGINS),
    UnsupportedFlag::rejected("plugin_dir", NO_PLUGINS),
    UnsupportedFlag::ignored("reconciliation_initial_delay", "masters are asked at once"),
    UnsupportedFlag::rejected("reporter_datadog", NO_METRICS_PUSH),
    UnsupportedFlag::rejected("reporter_graphite", NO_METRICS_PUSH),
    UnsupportedFlag::ignored("revive_offers_for_new_apps", NO_OFFER_QUEUE),
    UnsupportedFlag::ignored("revive_offers_repetitions", NO_OFFER_QUEUE),
    UnsupportedFlag::ignored("save_tasks_to_launch_timeout", NO_ZOOKEEPER),
    UnsupportedFlag::ignored(
        "scale_apps_initial_delay",
        "apps are always as many as they should be",
    ),
    UnsupportedFlag::ignored(
        "scale_apps_interval",
        "apps are always as many as they should be",
    ),
    UnsupportedFlag::ignored("scheduler_actions_execution_context_size", NO_THREAD_POOLS),
    UnsupportedFlag::ignored("sentry", "what fails is in the log"),
    UnsupportedFlag::ignored("sentry_tags", "what fails is in the log"),
    UnsupportedFlag::rejected("ssl_keystore_password", NO_KEYSTORE),
    UnsupportedFlag::rejected("ssl_keystore_path", NO_KEYSTORE),
    UnsupportedFlag::ignored("storage_compaction_interval", NO_ZOOKEEPER),
    UnsupportedFlag::ignored("storage_compaction_scan_batch_size", NO_ZOOKEEPER),
    UnsupportedFlag::ignored("storage_execution_context_size", NO_THREAD_POOLS),
    UnsupportedFlag::ignored("store_cache", NO_ZOOKEEPER),
    UnsupportedFlag::ignored(
        "suppress_offers",
        "offers are only taken while there is use for them",
    ),
    UnsupportedFlag::ignored(
        "task_lost_expunge_gc",
        "apps say it, in unreachableStrategy",
    ),
    UnsupportedFlag::ignored(
        "task_lost_expunge_initial_delay",
        "see --task_lost_expunge_interval",
    ),
    UnsupportedFlag::ignored("task_operation_notification_timeout", NO_ACTORS),
    UnsupportedFlag::ignored(
        "task_reservation_timeout",
        "see --task_launch_confirm_timeout",
    ),
    UnsupportedFlag::ignored("task_tracker_request_timeout", NO_ACTORS),
    UnsupportedFlag::ignored("task_update_request_timeout", NO_ACTORS),
    UnsupportedFlag::ignored("tracing", "the log says what happens"),
    UnsupportedFlag::ignored("zk", NO_ZOOKEEPER),
    UnsupportedFlag::ignored("zk_compression", NO_ZOOKEEPER),
    UnsupportedFlag::ignored("zk_compression_threshold", NO_ZOOKEEPER),
    UnsupportedFlag::ignored("zk_connection_timeout", NO_ZOOKEEPER),
    UnsupportedFlag::ignored("zk_max_concurrency", NO_ZOOKEEPER),
    UnsupportedFlag::ignored("zk_max_node_size", NO_ZOOKEEPER),
    UnsupportedFlag::ignored("zk_operation_base_retry_sleep_ms", NO_ZOOKEEPER),
    UnsupportedFlag::ignored("zk_operation_max_retries", NO_ZOOKEEPER),
    UnsupportedFlag::ignored("zk_session_timeout", NO_ZOOKEEPER),
    UnsupportedFlag::ignored("zk_timeout", NO_ZOOKEEPER),
];

/// The table of `tepui-marathon`.
pub(crate) const FLAG_TABLE: FlagTable<Flags> = FlagTable {
    binary: "tepui-marathon",
    about: "Runs services on a Tepui cluster, with Marathon's API. `tepui-marathon import URL` takes them over from a \
            Marathon (`import --help`).",
    flags: Flags::DECLARED,
    upstream: UpstreamProgram {
        name: "Marathon",
        env_prefix: "marathon_",
        negation_prefix: "disable_",
        empty_env_enables: true,
        env_aliases: &[
            ("mesosphere_http_credentials", "http_credentials"),
            ("mesosphere_keystore_path", "ssl_keystore_path"),
            ("mesosphere_keystore_pass", "ssl_keystore_password"),
        ],
    },
    unsupported: UNSUPPORTED_FLAGS,
    installation: MesosInstallation {
        names: &["marathon", "marathon/conf"],
        variables: &[],
        zookeeper_flag: "master",
        list_flags: &[],
    },
};

#[cfg(test)]
mod tests {
    use super::FLAG_TABLE;

    /// Every flag that Marathon had is decided, and the page says how.
    #[test]
    fn every_marathon_flag_is_classified_and_documented() {
        let api = include_str!("../../../tests/golden/marathon.tsv");
        let flags = api.lines().filter_map(|it| {
            let mut columns = it.split('\t');
            let is_flag = columns.next() == Some("flag");
            let name = columns.nth(1)?.strip_prefix("--")?;
            is_flag.then(|| format!("marathon\t{name}\t\n"))
        });
        let rows = FLAG_TABLE
            .compatibility_table(&flags.collect::<String>(), "marathon")
            .unwrap();
        let page = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/marathon-flags.md");
        let page = std::fs::read_to_string(page).unwrap();
        assert!(
            page.contains(&rows),
            "docs/marathon-flags.md lacks:\n{rows}"
        );
    }
}
