//! Flags of `tepui-marathon`. Names, defaults and syntax follow Marathon wherever a flag applies to
//! Tepui.

use crate::flag_values::{
    AcceptedRolesDefault, Compatibility, DeprecatedFeatures, EnforceRole, GpuScheduling,
};
use std::{net::IpAddr, path::PathBuf};
use tepui_framework_runtime::process::flag_values::{
    BasicCredentials, MasterSource, Millis, Password, PlacementFlag, Seconds,
};
use tepui_service::{
    flags,
    flags::{FlagTable, MesosInstallation, UnsupportedFlag, UpstreamProgram, value::ByteSize},
};

flags! {
    /// Command-line flags of `tepui-marathon`.
    pub(crate) struct Flags {
        /// Resources that apps without acceptedResourceRoles may use: any, or unreserved.
        pub accepted_resource_roles_default_behavior: AcceptedRolesDefault = "any",
        /// Time in seconds between evaluations of the services that have `autoscale`; at least 1.
        pub autoscale_interval: Seconds = "5",
        /// Marathon version to follow where versions differ: 1.11, or 1.8, which lets an app name
        /// roles other than its own.
        pub compatibility: Compatibility = "1.11",
        /// File with the principals and secrets that may use the API, as JSON or one
        /// `principal secret` per line. Cannot be combined with --http_credentials.
        pub credentials: Option<PathBuf>,
        /// Time in milliseconds for which declined resources are not offered again.
        pub decline_offer_duration: Millis = "120000",
        /// Comma-separated default for the acceptedResourceRoles of apps.
        pub default_accepted_resource_roles: Option<Vec<String>>,
        /// Default network for containers that do not name one.
        pub default_network_name: Option<String>,
        /// Comma-separated deprecated Marathon features to enable: text_plain_tasks,
        /// api_heavy_events.
        pub deprecated_features: DeprecatedFeatures,
        /// Launch no tasks on agents whose maintenance starts within this many seconds.
        pub draining_seconds: Seconds = "0",
        /// Comma-separated optional features: external_volumes, gpu_resources and secrets, which
        /// apps may then use, and task_killing, which reports a task as TASK_KILLING while it shuts
        /// down.
        pub enable_features: Vec<String>,
        /// Prefix for the names of the environment variables that are generated for tasks.
        pub env_vars_prefix: Option<String>,
        /// Time in seconds for which tasks keep running while the scheduler is disconnected.
        pub failover_timeout: Seconds = "604800",
        /// Framework name. Processes with the same name form one scheduler: one is the leader, the
        /// others are standbys.
        pub framework_name: String = "marathon",
        /// Whether apps that need no GPU may run on agents with GPUs: restricted (no) or
        /// unrestricted (yes).
        pub gpu_scheduling_behavior: GpuScheduling = "restricted",
        /// Host name or IP address that this process advertises.
        pub hostname: Option<String>,
        /// IP address to listen on. Defaults to 0.0.0.0 (all addresses) if authentication is
        /// configured, and to loopback otherwise.
        pub http_address: Option<IpAddr>,
        /// USER:PASSWORD for HTTP basic authentication. If no credentials are configured, the API
        /// is unauthenticated.
        pub http_credentials: Option<BasicCredentials>,
        /// Maximum number of concurrent requests; further requests get 503.
        pub http_max_concurrent_requests: Option<u64>,
        /// Port to listen on.
        pub http_port: u16 = "8080",
        /// HTTP authentication realm, which browsers show in the password prompt.
        pub http_realm: String = "Mesosphere",
        /// Time in milliseconds after which a kill is retried if the task has not terminated.
        pub kill_retry_timeout: Millis = "30000",
        /// Longest time in seconds that a kill waits for load balancers to drain the task.
        pub lb_drain_timeout: Seconds = "30",
        /// Highest service port to assign automatically.
        pub local_port_max: u16 = "20000",
        /// Lowest service port to assign automatically.
        pub local_port_min: u16 = "10000",
        /// Launch no tasks on agents that are in or about to enter maintenance, and move instances
        /// off them and off agents in a graceful drain.
        pub maintenance_mode: bool = "true",
        /// Comma-separated HOST:PORT of the masters, or zk://HOST:PORT,.../PATH to find the leader
        /// in ZooKeeper.
        pub master: MasterSource = "127.0.0.1:5050",
        /// Maximum number of apps.
        pub max_apps: Option<u64>,
        /// Maximum total number of instances of all apps.
        pub max_instances: u64 = "100000",
        /// Maximum number of instances launched with one offer. By default, waiting instances are
        /// divided evenly among the agents, with a limit of at least 5.
        pub max_instances_per_offer | max_tasks_per_offer: Option<u64>,
        /// Whether to authenticate with the masters. By default, enabled if a secret is configured.
        pub mesos_authentication: Option<bool>,
        /// Principal of this framework.
        pub mesos_authentication_principal: Option<String>,
        /// Secret for authenticating with the masters.
        pub mesos_authentication_secret: Option<Password>,
        /// File that contains the secret for authenticating with the masters.
        pub mesos_authentication_secret_file: Option<PathBuf>,
        /// Network name for containers in container/bridge mode that are not run by Docker.
        pub mesos_bridge_name: String = "mesos-bridge",
        /// URL of the masters' console, reported in /v2/info. Defaults to the leading master's
        /// address.
        pub mesos_leader_ui_url: Option<String>,
        /// Default role of apps.
        pub mesos_role: String = "*",
        /// Default user that tasks run as. Defaults to the user that runs the scheduler.
        pub mesos_user: Option<String>,
        /// Prefix of metric names.
        pub metrics_name_prefix: String = "marathon",
        /// Serve metrics at /metrics/prometheus.
        pub metrics_prometheus: bool = "true",
        /// Default of upgradeStrategy.minReadySeconds: how long a new instance without checks must
        /// run before it replaces an old one.
        pub min_ready_seconds: Seconds = "3",
        /// Minimum time in milliseconds between two REVIVE calls.
        pub min_revive_offers_interval: Millis = "5000",
        /// Whether new top-level groups enforce their name as the role of their apps: off or top.
        pub new_group_enforce_role: EnforceRole = "off",
        /// Which agent an instance gets, of those with the fewest of its service: pack (the fullest
        /// that fits) or spread (the emptiest).
        pub placement: PlacementFlag = "pack",
        /// Interval in milliseconds between reconciliations of all tasks with the master.
        pub reconciliation_interval: Millis = "600000",
        /// Storage that this scheduler may use; at most the masters' --state_quota.
        /// Changes that would exceed it are rejected, which leaves space for the instances of
        /// existing apps.
        pub state_quota: ByteSize = "64MB",
        /// Time in milliseconds within which a launched task must leave TASK_STAGING, or it is
        /// replaced.
        pub task_launch_confirm_timeout: Millis = "300000",
        /// Time in milliseconds within which a launched task must reach TASK_RUNNING, or it is
        /// replaced.
        pub task_launch_timeout: Millis = "300000",
        /// Time in milliseconds between checks for unreachable tasks to expunge.
        pub task_lost_expunge_interval: Millis = "30000",
        /// URL of the console to advertise. By default, derived from --hostname and --http_port.
        pub webui_url: Option<String>,
        /// Number of versions to keep per app.
        pub zk_max_versions: u64 = "50" from "1",
    }
}

const NO_ACTORS: &str =
    "the scheduler has no actors, so it has no internal queues or timeouts to tune";
const NO_DATADOG: &str = "Datadog reporting is not supported: scrape /metrics/prometheus";
const NO_HISTOGRAMS: &str = "there are no configurable histograms";
const NO_KEYSTORE: &str =
    "Java keystores are not supported: use PEM files with --tls_cert_file and --tls_key_file";
const NO_KILL_BATCHES: &str = "kills are sent immediately, up to 1000 at a time";
const NO_LAUNCH_THROTTLING: &str = "launches are not throttled";
const NO_OFFER_QUEUE: &str = "offers are processed as they arrive";
const NO_PLUGINS: &str =
    "plugins are not supported: use --credentials for authentication; secrets are built in";
const NO_PROXY_SETTINGS: &str = "requests are forwarded to the leader as they arrive";
const NO_METRICS_PUSH: &str = "pushing metrics is not supported: scrape /metrics/prometheus";
const NO_ZOOKEEPER: &str =
    "state is stored by the masters, so there is no ZooKeeper storage to configure";
const NO_THREAD_POOLS: &str = "there are no configurable thread pools";

/// Flags of Marathon 1.1 to 1.11 that are ignored or rejected. `docs/reference/marathon-flags.md` lists all
/// flags.
const UNSUPPORTED_FLAGS: &[UnsupportedFlag] = &[
    UnsupportedFlag::rejected(
        "access_control_allow_origin",
        "cross-origin requests are not allowed: serve the page and the API from one origin \
         through a proxy",
    ),
    UnsupportedFlag::ignored("app_info_module_execution_context_size", NO_THREAD_POOLS),
    UnsupportedFlag::rejected(
        "artifact_store",
        "there is no artifact store: serve artifacts from any web server",
    ),
    UnsupportedFlag::ignored("assets_path", "the console is embedded in the binary"),
    UnsupportedFlag::rejected(
        "backup_location",
        "state is stored by the masters: back it up with `tepui master backup`",
    ),
    UnsupportedFlag::allow_only(
        "checkpoint",
        &["true"],
        "tasks always survive an agent restart",
    ),
    UnsupportedFlag::ignored(
        "default_info_service_execution_context_size",
        NO_THREAD_POOLS,
    ),
    UnsupportedFlag::ignored("deployment_manager_request_timeout", NO_ACTORS),
    UnsupportedFlag::ignored(
        "disable_http",
        "there is one port, which accepts only TLS when --tls_cert_file is set",
    ),
    UnsupportedFlag::ignored("enable_metrics", "metrics are always enabled"),
    UnsupportedFlag::ignored("enable_tracing", "there is no tracing; see the log"),
    UnsupportedFlag::ignored(
        "event_stream_max_outstanding_messages",
        "a /v2/events subscriber is disconnected when it falls 8192 events behind",
    ),
    UnsupportedFlag::rejected(
        "event_subscriber",
        "HTTP callbacks are not supported: subscribe to /v2/events",
    ),
    UnsupportedFlag::allow_only(
        "executor",
        &["//cmd"],
        "set a custom executor in the app definition instead",
    ),
    UnsupportedFlag::ignored(
        "graceful_shutdown_timeout",
        "shutdown is immediate and loses no state",
    ),
    UnsupportedFlag::ignored("group_manager_execution_context_size", NO_THREAD_POOLS),
    UnsupportedFlag::ignored("group_manager_request_timeout", NO_ACTORS),
    UnsupportedFlag::ignored("group_versions_cache_size", NO_ZOOKEEPER),
    UnsupportedFlag::ignored("ha", "leader election is always enabled"),
    UnsupportedFlag::ignored(
        "http_compression",
        "responses are compressed whenever the client accepts it",
    ),
    UnsupportedFlag::rejected(
        "http_endpoints",
        "HTTP callbacks are not supported: subscribe to /v2/events",
    ),
    UnsupportedFlag::ignored(
        "http_event_callback_slow_consumer_timeout",
        "HTTP callbacks are not supported",
    ),
    UnsupportedFlag::ignored(
        "http_event_request_timeout",
        "HTTP callbacks are not supported",
    ),
    UnsupportedFlag::ignored("https_address", "TLS is served on --http_address"),
    UnsupportedFlag::ignored("https_port", "TLS is served on --http_port"),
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
        "certificates are always verified, including the host name",
    ),
    UnsupportedFlag::rejected(
        "logstash",
        "logs go to standard error and --log_dir, as JSON with --log_format=json: collect them \
         with a log shipper",
    ),
    UnsupportedFlag::ignored("marathon_store_timeout", NO_ZOOKEEPER),
    UnsupportedFlag::ignored("max_actor_startup_time", NO_ACTORS),
    UnsupportedFlag::ignored(
        "max_concurrent_marathon_health_checks",
        "agents run the health checks of their tasks",
    ),
    UnsupportedFlag::ignored("max_parallel_offers", NO_OFFER_QUEUE),
    UnsupportedFlag::ignored("max_parallel_status_updates", NO_ACTORS),
    UnsupportedFlag::ignored("max_queued_offers", NO_OFFER_QUEUE),
    UnsupportedFlag::ignored("max_queued_root_group_updates", NO_ACTORS),
    UnsupportedFlag::ignored("max_queued_status_updates", NO_ACTORS),
    UnsupportedFlag::ignored(
        "max_running_deployments",
        "the number of deployments is not limited",
    ),
    UnsupportedFlag::ignored("max_tasks_per_offer_cycle", NO_OFFER_QUEUE),
    UnsupportedFlag::ignored(
        "maybe-app-version",
        "this flag belongs to an auxiliary Marathon tool, not to the server",
    ),
    UnsupportedFlag::ignored(
        "mesos-status",
        "this flag belongs to an auxiliary Marathon tool, not to the server",
    ),
    UnsupportedFlag::ignored(
        "mesos_heartbeat_failure_threshold",
        "the master sets the heartbeat interval",
    ),
    UnsupportedFlag::ignored(
        "mesos_heartbeat_interval",
        "the master sets the heartbeat interval",
    ),
    UnsupportedFlag::ignored("metrics", "metrics are always enabled"),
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
        "a newly elected leader is ready within a second",
    ),
    UnsupportedFlag::rejected("plugin_conf", NO_PLUGINS),
    UnsupportedFlag::rejected("plugin_dir", NO_PLUGINS),
    UnsupportedFlag::ignored(
        "reconciliation_initial_delay",
        "reconciliation starts immediately",
    ),
    UnsupportedFlag::rejected("reporter_datadog", NO_METRICS_PUSH),
    UnsupportedFlag::rejected("reporter_graphite", NO_METRICS_PUSH),
    UnsupportedFlag::ignored("revive_offers_for_new_apps", NO_OFFER_QUEUE),
    UnsupportedFlag::ignored("revive_offers_repetitions", NO_OFFER_QUEUE),
    UnsupportedFlag::ignored("save_tasks_to_launch_timeout", NO_ZOOKEEPER),
    UnsupportedFlag::ignored(
        "scale_apps_initial_delay",
        "apps are scaled continuously, not periodically",
    ),
    UnsupportedFlag::ignored(
        "scale_apps_interval",
        "apps are scaled continuously, not periodically",
    ),
    UnsupportedFlag::ignored("scheduler_actions_execution_context_size", NO_THREAD_POOLS),
    UnsupportedFlag::ignored("sentry", "Sentry is not supported; errors are logged"),
    UnsupportedFlag::ignored("sentry_tags", "Sentry is not supported; errors are logged"),
    UnsupportedFlag::rejected("ssl_keystore_password", NO_KEYSTORE),
    UnsupportedFlag::rejected("ssl_keystore_path", NO_KEYSTORE),
    UnsupportedFlag::ignored("storage_compaction_interval", NO_ZOOKEEPER),
    UnsupportedFlag::ignored("storage_compaction_scan_batch_size", NO_ZOOKEEPER),
    UnsupportedFlag::ignored("storage_execution_context_size", NO_THREAD_POOLS),
    UnsupportedFlag::ignored("store_cache", NO_ZOOKEEPER),
    UnsupportedFlag::ignored(
        "suppress_offers",
        "offers are always suppressed while they are not needed",
    ),
    UnsupportedFlag::ignored(
        "task_lost_expunge_gc",
        "set unreachableStrategy in the app definition instead",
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
    UnsupportedFlag::ignored("tracing", "there is no tracing; see the log"),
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

/// The flag table of `tepui-marathon`.
pub(crate) const FLAG_TABLE: FlagTable<Flags> = FlagTable {
    binary: "tepui-marathon",
    about: "Runs long-running services on a Tepui cluster, with Marathon's API. `tepui-marathon \
         import URL` imports apps from a running Marathon (see `import --help`).",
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

    /// Every Marathon flag is supported, ignored or rejected, and the documentation says which.
    #[test]
    fn flag_reference_is_current() {
        let api = include_str!("../../../tests/golden/marathon.tsv");
        let flags = api.lines().filter_map(|it| {
            let mut columns = it.split('\t');
            let is_flag = columns.next() == Some("flag");
            let name = columns.nth(1)?.strip_prefix("--")?;
            is_flag.then(|| format!("marathon\t{name}\t\n"))
        });
        let rows = FLAG_TABLE
            .reference_rows(&flags.collect::<String>(), "marathon")
            .unwrap();
        let table =
            tepui_format_test::markdown_table(["Flag", "Default", "Status", "Description"], rows);
        tepui_format_test::assert_generated("docs/reference/marathon-flags.md", "marathon", &table);
    }
}
