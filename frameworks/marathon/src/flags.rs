//! The flags of `tepui-marathon`: Marathon's names, defaults and forms, as far as they mean something
//! here.

use crate::flag_values::{Accepted, Compatibility, EnforceRole, Gpus, Olds};
use std::{net::IpAddr, path::PathBuf};
use tepui_driver::process::flag_values::{Account, Masters, Millis, Password, Seconds};
use tepui_server::{
    flags,
    flags::{Absent, Installation, Original, Table, value::Size},
};

flags! {
    /// What `tepui-marathon` is told.
    pub(crate) struct Flags {
        /// Whose resources apps use that have no acceptedResourceRoles: any, or unreserved alone.
        pub accepted_resource_roles_default_behavior: Accepted = "any",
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
        pub deprecated_features: Olds,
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
        pub gpu_scheduling_behavior: Gpus = "restricted",
        /// The name or address at which others reach this process.
        pub hostname: Option<String>,
        /// IP address to listen on; 0.0.0.0 for all of them, as it is when there are accounts.
        /// Without any, this machine alone is served.
        pub http_address: Option<IpAddr>,
        /// USER:PASSWORD of who may use this service; everybody without any account.
        pub http_credentials: Option<Account>,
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
        pub master: Masters = "127.0.0.1:5050",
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
        pub state_quota: Size = "64MB",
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

const ACTORS: &str = "there are no actors: nothing here waits for another part that could be late";
const DATADOG: &str = "metrics are fetched, from /metrics/prometheus";
const HISTOGRAMS: &str = "there are no histograms that could be set up";
const KEYSTORE: &str =
    "Java's key stores are not read: give PEM files, --tls_cert_file and --tls_key_file";
const KILLS: &str = "tasks are killed at once, all of them";
const LAUNCHES: &str = "launches are not throttled";
const OFFERS: &str = "an offer is looked at when it comes";
const PLUGINS: &str = "there are no plugins: accounts are in --credentials, secrets are built in";
const PROXY: &str = "requests for the leader are passed on as they come";
const PUSHED: &str = "nothing is pushed: fetch /metrics/prometheus";
const STATE: &str = "the masters keep the state: there is no ZooKeeper and nothing to set up";
const THREADS: &str = "there are no pools of threads to be set up";

/// Flags of Marathon, from 1.1 to 1.11, that are not there; `docs/marathon-flags.md` has all of them.
const ABSENT: &[Absent] = &[
    Absent::refused(
        "access_control_allow_origin",
        "web pages of others can do nothing here: let a proxy serve both from one place",
    ),
    Absent::harmless("app_info_module_execution_context_size", THREADS),
    Absent::refused(
        "artifact_store",
        "artifacts are not kept here: any web server can have them",
    ),
    Absent::harmless("assets_path", "the pages are in the binary"),
    Absent::refused(
        "backup_location",
        "the masters keep the state: `tepui master backup` saves it",
    ),
    Absent::only(
        "checkpoint",
        &["true"],
        "tasks always outlive a restart of their agent",
    ),
    Absent::harmless("default_info_service_execution_context_size", THREADS),
    Absent::harmless("deployment_manager_request_timeout", ACTORS),
    Absent::harmless(
        "disable_http",
        "with --tls_cert_file the one port speaks TLS alone",
    ),
    Absent::harmless("enable_metrics", "metrics are always counted"),
    Absent::harmless("enable_tracing", "the log says what happens"),
    Absent::harmless(
        "event_stream_max_outstanding_messages",
        "a reader of /v2/events is cut off when it is 8192 behind",
    ),
    Absent::refused(
        "event_subscriber",
        "nobody is called back: follow /v2/events",
    ),
    Absent::only(
        "executor",
        &["//cmd"],
        "apps that need an executor of their own name it",
    ),
    Absent::harmless(
        "graceful_shutdown_timeout",
        "it stops at once, and loses nothing",
    ),
    Absent::harmless("group_manager_execution_context_size", THREADS),
    Absent::harmless("group_manager_request_timeout", ACTORS),
    Absent::harmless("group_versions_cache_size", STATE),
    Absent::harmless("ha", "several of them always elect one that leads"),
    Absent::harmless(
        "http_compression",
        "clients that want compressed answers get them",
    ),
    Absent::refused("http_endpoints", "nobody is called back: follow /v2/events"),
    Absent::harmless(
        "http_event_callback_slow_consumer_timeout",
        "nobody is called back",
    ),
    Absent::harmless("http_event_request_timeout", "nobody is called back"),
    Absent::harmless("https_address", "TLS is spoken at --http_address"),
    Absent::harmless("https_port", "TLS is spoken at --http_port"),
    Absent::harmless("instance_tracker_num_parallel_loads", STATE),
    Absent::harmless("instance_tracker_num_parallel_updates", STATE),
    Absent::harmless("instance_tracker_update_queue_size", STATE),
    Absent::harmless("internal_store_backend", STATE),
    Absent::harmless("internal_version_caching", STATE),
    Absent::harmless("kill_batch_duration", KILLS),
    Absent::harmless("kill_chunk_size", KILLS),
    Absent::harmless("kills_per_batch", KILLS),
    Absent::harmless("launch_queue_request_timeout", ACTORS),
    Absent::harmless("launch_token_refresh_interval", LAUNCHES),
    Absent::harmless("launch_tokens", LAUNCHES),
    Absent::harmless("leader_election_backend", STATE),
    Absent::harmless("leader_proxy_connection_timeout", PROXY),
    Absent::harmless("leader_proxy_max_open_connections", PROXY),
    Absent::harmless("leader_proxy_read_timeout", PROXY),
    Absent::only(
        "leader_proxy_ssl_ignore_hostname",
        &["false"],
        "certificates are always checked, with their names",
    ),
    Absent::refused(
        "logstash",
        "the log goes to standard error and to --log_dir, as JSON with --log_format=json: let a \
         shipper take it from there",
    ),
    Absent::harmless("marathon_store_timeout", STATE),
    Absent::harmless("max_actor_startup_time", ACTORS),
    Absent::harmless(
        "max_concurrent_marathon_health_checks",
        "agents check their tasks",
    ),
    Absent::harmless("max_parallel_offers", OFFERS),
    Absent::harmless("max_parallel_status_updates", ACTORS),
    Absent::harmless("max_queued_offers", OFFERS),
    Absent::harmless("max_queued_root_group_updates", ACTORS),
    Absent::harmless("max_queued_status_updates", ACTORS),
    Absent::harmless("max_running_deployments", "there may be any number of them"),
    Absent::harmless("max_tasks_per_offer_cycle", OFFERS),
    Absent::harmless(
        "maybe-app-version",
        "it is not of the server but of a tool beside it",
    ),
    Absent::harmless(
        "mesos-status",
        "it is not of the server but of a tool beside it",
    ),
    Absent::harmless(
        "mesos_heartbeat_failure_threshold",
        "masters say how often they are heard",
    ),
    Absent::harmless(
        "mesos_heartbeat_interval",
        "masters say how often they are heard",
    ),
    Absent::harmless("metrics", "metrics are always counted"),
    Absent::only("metrics_datadog", &["false"], DATADOG),
    Absent::harmless("metrics_datadog_api_key", DATADOG),
    Absent::harmless("metrics_datadog_host", DATADOG),
    Absent::harmless("metrics_datadog_port", DATADOG),
    Absent::harmless("metrics_datadog_protocol", DATADOG),
    Absent::harmless("metrics_datadog_transmission_interval_ms", DATADOG),
    Absent::harmless(
        "metrics_histogram_reservoir_highest_trackable_value",
        HISTOGRAMS,
    ),
    Absent::harmless("metrics_histogram_reservoir_reset_periodically", HISTOGRAMS),
    Absent::harmless("metrics_histogram_reservoir_resetting_chunks", HISTOGRAMS),
    Absent::harmless(
        "metrics_histogram_reservoir_resetting_interval_ms",
        HISTOGRAMS,
    ),
    Absent::harmless("metrics_histogram_reservoir_significant_digits", HISTOGRAMS),
    Absent::only("metrics_statsd", &["false"], PUSHED),
    Absent::harmless("metrics_statsd_host", PUSHED),
    Absent::harmless("metrics_statsd_port", PUSHED),
    Absent::harmless("metrics_statsd_transmission_interval_ms", PUSHED),
    Absent::harmless("offer_matching_timeout", OFFERS),
    Absent::harmless(
        "on_elected_prepare_timeout",
        "who is elected leads within a second",
    ),
    Absent::refused("plugin_conf", PLUGINS),
    Absent::refused("plugin_dir", PLUGINS),
    Absent::harmless("reconciliation_initial_delay", "masters are asked at once"),
    Absent::refused("reporter_datadog", PUSHED),
    Absent::refused("reporter_graphite", PUSHED),
    Absent::harmless("revive_offers_for_new_apps", OFFERS),
    Absent::harmless("revive_offers_repetitions", OFFERS),
    Absent::harmless("save_tasks_to_launch_timeout", STATE),
    Absent::harmless(
        "scale_apps_initial_delay",
        "apps are always as many as they should be",
    ),
    Absent::harmless(
        "scale_apps_interval",
        "apps are always as many as they should be",
    ),
    Absent::harmless("scheduler_actions_execution_context_size", THREADS),
    Absent::harmless("sentry", "what fails is in the log"),
    Absent::harmless("sentry_tags", "what fails is in the log"),
    Absent::refused("ssl_keystore_password", KEYSTORE),
    Absent::refused("ssl_keystore_path", KEYSTORE),
    Absent::harmless("storage_compaction_interval", STATE),
    Absent::harmless("storage_compaction_scan_batch_size", STATE),
    Absent::harmless("storage_execution_context_size", THREADS),
    Absent::harmless("store_cache", STATE),
    Absent::harmless(
        "suppress_offers",
        "offers are only taken while there is use for them",
    ),
    Absent::harmless(
        "task_lost_expunge_gc",
        "apps say it, in unreachableStrategy",
    ),
    Absent::harmless(
        "task_lost_expunge_initial_delay",
        "see --task_lost_expunge_interval",
    ),
    Absent::harmless("task_operation_notification_timeout", ACTORS),
    Absent::harmless(
        "task_reservation_timeout",
        "see --task_launch_confirm_timeout",
    ),
    Absent::harmless("task_tracker_request_timeout", ACTORS),
    Absent::harmless("task_update_request_timeout", ACTORS),
    Absent::harmless("tracing", "the log says what happens"),
    Absent::harmless("zk", STATE),
    Absent::harmless("zk_compression", STATE),
    Absent::harmless("zk_compression_threshold", STATE),
    Absent::harmless("zk_connection_timeout", STATE),
    Absent::harmless("zk_max_concurrency", STATE),
    Absent::harmless("zk_max_node_size", STATE),
    Absent::harmless("zk_operation_base_retry_sleep_ms", STATE),
    Absent::harmless("zk_operation_max_retries", STATE),
    Absent::harmless("zk_session_timeout", STATE),
    Absent::harmless("zk_timeout", STATE),
];

/// The table of `tepui-marathon`.
pub(crate) const TABLE: Table<Flags> = Table {
    binary: "tepui-marathon",
    about: "Runs services on a Tepui cluster, with Marathon's API. `tepui-marathon import URL` takes them over from a \
            Marathon (`import --help`).",
    flags: Flags::DECLARED,
    original: Original {
        name: "Marathon",
        prefix: "marathon_",
        off: "disable_",
        is_bare_on: true,
        variables: &[
            ("mesosphere_http_credentials", "http_credentials"),
            ("mesosphere_keystore_path", "ssl_keystore_path"),
            ("mesosphere_keystore_pass", "ssl_keystore_password"),
        ],
    },
    absent: ABSENT,
    installation: Installation {
        names: &["marathon", "marathon/conf"],
        variables: &[],
        zookeeper: "master",
        lists: &[],
    },
};

#[cfg(test)]
mod tests {
    use super::TABLE;

    /// Every flag that Marathon had is decided, and the page says how.
    #[test]
    fn flags_of_marathon_are_decided_and_documented() {
        let api = include_str!("../../../tests/golden/marathon.tsv");
        let flags = api.lines().filter_map(|it| {
            let mut columns = it.split('\t');
            let is_flag = columns.next() == Some("flag");
            let name = columns.nth(1)?.strip_prefix("--")?;
            is_flag.then(|| format!("marathon\t{name}\t\n"))
        });
        let rows = TABLE
            .of_original(&flags.collect::<String>(), "marathon")
            .unwrap();
        let page = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/marathon-flags.md");
        let page = std::fs::read_to_string(page).unwrap();
        assert!(
            page.contains(&rows),
            "docs/marathon-flags.md lacks:\n{rows}"
        );
    }
}
