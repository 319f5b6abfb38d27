//! Command-line flags of `tepui-chronos`. Names, defaults and value formats follow Chronos wherever
//! they apply.

use std::{net::IpAddr, path::PathBuf, time::Duration};
use tepui_framework_runtime::process::flag_values::{
    BasicCredentials, MasterSource, Millis, Password, PlacementFlag, Seconds,
};
use tepui_service::{
    flags,
    flags::{
        FlagTable, MesosInstallation, UnsupportedFlag, UpstreamProgram,
        value::{ByteSize, FlagValue, FlagValueError},
    },
};
use url::Url;

/// A webhook URL. It is treated as a secret, because the full URL is enough to post messages.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct WebhookUrl(pub(crate) Url);

impl FlagValue for WebhookUrl {
    fn parse(text: &str) -> Result<Self, FlagValueError> {
        let url = Url::parse(text).map_err(|error| format!("invalid URL: {error}"))?;
        match url.scheme() {
            "http" | "https" if url.has_host() => Ok(WebhookUrl(url)),
            _ => Err("expected http://HOST/PATH or https://HOST/PATH".into()),
        }
    }

    fn display(text: &str) -> String {
        let host = Url::parse(text).ok();
        let host = host.and_then(|it| Some(format!("{}://{}/***", it.scheme(), it.host_str()?)));
        host.unwrap_or_else(|| "***".to_owned())
    }
}

flags! {
    /// The flags of `tepui-chronos`.
    pub(crate) struct Flags {
        /// Cluster name shown in notifications to job owners.
        pub cluster_name: Option<String>,
        /// File with the credentials of API clients, as JSON or one `principal secret` pair per
        /// line. Cannot be combined with --http_credentials.
        pub credentials: Option<PathBuf>,
        /// How long declined resources are not offered again, in milliseconds.
        pub decline_offer_duration: Millis = "120000",
        /// Disable a job after this many consecutive failed runs; 0 means never.
        pub disable_after_failures: u64 = "0",
        /// How long tasks keep running while this scheduler is disconnected, in seconds.
        pub failover_timeout: Seconds = "604800",
        /// Delay before a failed run is retried, in milliseconds. Jobs can override it.
        pub failure_retry: Millis = "60000",
        /// Host name or address that this process advertises.
        pub hostname: Option<String>,
        /// IP address to listen on; 0.0.0.0 means all interfaces. Defaults to 0.0.0.0 if
        /// credentials are configured, and to the loopback address otherwise.
        pub http_address: Option<IpAddr>,
        /// USER:PASSWORD that API clients must present. Without any credentials, the API is
        /// unauthenticated.
        pub http_credentials: Option<BasicCredentials>,
        /// USER:PASSWORD for --http_notification_url.
        pub http_notification_credentials: Option<BasicCredentials>,
        /// URL to POST notifications to, as JSON.
        pub http_notification_url: Option<WebhookUrl>,
        /// Port to listen on.
        pub http_port: u16 = "4400",
        /// Realm for HTTP basic authentication, which browsers show in the password prompt.
        pub http_realm: String = "Mesosphere",
        /// Number of tasks per job that /scheduler/job/stat returns.
        pub job_history_limit: u64 = "5",
        /// Number of finished runs to retain per job.
        pub kept_runs: u64 = "20" from "1",
        /// Time limit of a script of `tepui submit` that names none.
        pub default_time_limit: Option<Duration>,
        /// How long a script of `tepui submit` is kept after its end.
        pub submission_retention: Duration = "7days",
        /// Sender address of notification emails.
        pub mail_from: Option<String>,
        /// Password for --mail_user.
        pub mail_password: Option<Password>,
        /// HOST:PORT of the SMTP server for notification emails.
        pub mail_server: Option<String>,
        /// Use implicit TLS for the SMTP connection. Without this flag, STARTTLS is used.
        pub mail_ssl: bool,
        /// User name for SMTP authentication.
        pub mail_user: Option<String>,
        /// Comma-separated HOST:PORT list of masters, or the zk://HOST:PORT,.../PATH URL where the
        /// leader is published.
        pub master: MasterSource = "127.0.0.1:5050",
        /// URL of a Mattermost incoming webhook for notifications.
        pub mattermost_url: Option<WebhookUrl>,
        /// Principal with which this scheduler authenticates to the masters.
        pub mesos_authentication_principal: Option<String>,
        /// File with the secret for --mesos_authentication_principal.
        pub mesos_authentication_secret_file: Option<PathBuf>,
        /// Framework name. Processes with the same name form one scheduler: one is the leader and
        /// the others are on standby.
        pub mesos_framework_name: String = "chronos",
        /// Default role for jobs.
        pub mesos_role: String = "*",
        /// Default number of CPUs per task.
        pub mesos_task_cpu: f64 = "0.1",
        /// Default disk space per task, in MB.
        pub mesos_task_disk: f64 = "256.0",
        /// Default memory per task, in MB.
        pub mesos_task_mem: f64 = "128.0",
        /// Interval between repeated requests for offers (REVIVE), in milliseconds.
        pub min_revive_offers_interval: Millis = "5000",
        /// Which agent a run gets: pack (the fullest that fits) or spread (the one with the fewest
        /// runs). Jobs with the default cpus are always spread.
        pub placement: PlacementFlag = "pack",
        /// Interval between task reconciliations with the masters, in seconds.
        pub reconciliation_interval: Seconds = "600",
        /// URL of a Slack incoming webhook for notifications.
        pub slack_url: Option<WebhookUrl>,
        /// Storage that this scheduler may use; at most the masters' --state_quota. Jobs
        /// that do not fit are rejected, which leaves space for the runs of existing jobs.
        pub state_quota: ByteSize = "64MB",
        /// Default user to run tasks as.
        pub user: String = "root",
        /// URL of this scheduler's console. Defaults to a URL built from --hostname and --http_port.
        pub webui_url: Option<String>,
    }
}

const NO_METRICS_PUSH: &str = "metrics are not pushed; scrape /metrics/prometheus instead";
const NO_CASSANDRA: &str = "the masters store the run history; Cassandra is not used";
const NO_KEYSTORE: &str =
    "Java keystores are not supported; pass PEM files with --tls_cert_file and --tls_key_file";
const COMPRESSION_IS_AUTOMATIC: &str = "responses are compressed whenever the client accepts it";
const NO_ZOOKEEPER: &str =
    "the masters provide state storage and leader election; ZooKeeper is not used";

/// Flags of Chronos 2.4 and 3.0 that are not supported. `docs/reference/chronos-flags.md` lists all flags.
const UNSUPPORTED_FLAGS: &[UnsupportedFlag] = &[
    UnsupportedFlag::ignored("cassandra_consistency", NO_CASSANDRA),
    UnsupportedFlag::ignored("cassandra_contact_points", NO_CASSANDRA),
    UnsupportedFlag::ignored("cassandra_keyspace", NO_CASSANDRA),
    UnsupportedFlag::ignored("cassandra_password", NO_CASSANDRA),
    UnsupportedFlag::ignored("cassandra_port", NO_CASSANDRA),
    UnsupportedFlag::ignored("cassandra_stat_count_table", NO_CASSANDRA),
    UnsupportedFlag::ignored("cassandra_table", NO_CASSANDRA),
    UnsupportedFlag::ignored("cassandra_ttl", NO_CASSANDRA),
    UnsupportedFlag::ignored("cassandra_user", NO_CASSANDRA),
    UnsupportedFlag::ignored(
        "disable_http",
        "with --tls_cert_file, the single port accepts only TLS",
    ),
    UnsupportedFlag::ignored("disable_http_compression", COMPRESSION_IS_AUTOMATIC),
    UnsupportedFlag::ignored("graphite_group_prefix", NO_METRICS_PUSH),
    UnsupportedFlag::rejected("graphite_host_port", NO_METRICS_PUSH),
    UnsupportedFlag::ignored("graphite_reporting_interval", NO_METRICS_PUSH),
    UnsupportedFlag::ignored("http_compression", COMPRESSION_IS_AUTOMATIC),
    UnsupportedFlag::ignored("https_address", "TLS is served on --http_address"),
    UnsupportedFlag::ignored("https_port", "TLS is served on --http_port"),
    UnsupportedFlag::ignored("leader_max_idle_time", NO_ZOOKEEPER),
    UnsupportedFlag::allow_only(
        "mesos_checkpoint",
        &["true"],
        "checkpointing is always enabled, so tasks survive an agent restart",
    ),
    UnsupportedFlag::rejected(
        "raven_dsn",
        "Sentry is not supported; use --mail_server, --slack_url, --mattermost_url or \
         --http_notification_url for notifications",
    ),
    UnsupportedFlag::ignored(
        "revive_offers_for_new_jobs",
        "offers are always revived as soon as a run needs them",
    ),
    UnsupportedFlag::ignored(
        "schedule_horizon",
        "runs are not scheduled ahead; each one starts when it is due",
    ),
    UnsupportedFlag::rejected("ssl_keystore_password", NO_KEYSTORE),
    UnsupportedFlag::rejected("ssl_keystore_path", NO_KEYSTORE),
    UnsupportedFlag::ignored(
        "task_epsilon",
        "late runs still start, unless the job sets misfirePolicy or misfireWindow",
    ),
    UnsupportedFlag::ignored("zk_auth", NO_ZOOKEEPER),
    UnsupportedFlag::ignored("zk_hosts", NO_ZOOKEEPER),
    UnsupportedFlag::ignored("zk_path", NO_ZOOKEEPER),
    UnsupportedFlag::ignored("zk_timeout", NO_ZOOKEEPER),
];

/// The flag table of `tepui-chronos`.
pub(crate) const FLAG_TABLE: FlagTable<Flags> = FlagTable {
    binary: "tepui-chronos",
    about: "Runs jobs on a Tepui cluster, with a Chronos-compatible API. `tepui-chronos import URL` \
         imports jobs from a running Chronos (see `import --help`).",
    flags: Flags::DECLARED,
    upstream: UpstreamProgram {
        name: "Chronos",
        env_prefix: "chronos_",
        negation_prefix: "no-",
        empty_env_enables: true,
        env_aliases: &[
            ("mesosphere_http_credentials", "http_credentials"),
            ("mesosphere_keystore_path", "ssl_keystore_path"),
            ("mesosphere_keystore_pass", "ssl_keystore_password"),
        ],
    },
    unsupported: UNSUPPORTED_FLAGS,
    installation: MesosInstallation {
        names: &["chronos", "chronos/conf"],
        variables: &[],
        zookeeper_flag: "master",
        list_flags: &[],
    },
};

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks that every Chronos flag is supported, ignored or rejected, and that
    /// `docs/reference/chronos-flags.md` says which.
    #[test]
    fn flag_reference_is_current() {
        let api = include_str!("../../../tests/golden/chronos.tsv");
        let flags = api.lines().filter_map(|it| {
            let mut columns = it.split('\t');
            let is_flag = columns.next() == Some("flag");
            let name = columns.nth(1)?.strip_prefix("--")?;
            is_flag.then(|| format!("chronos\t{name}\t\n"))
        });
        let rows = FLAG_TABLE
            .reference_rows(&flags.collect::<String>(), "chronos")
            .unwrap();
        let table =
            tepui_format_test::markdown_table(["Flag", "Default", "Status", "Description"], rows);
        tepui_format_test::assert_generated("docs/reference/chronos-flags.md", "chronos", &table);
    }

    #[test]
    fn webhook_urls_are_validated_and_redacted() {
        let slack = "https://hooks.slack.com/services/T0/B0/secret";
        assert_eq!(WebhookUrl::display(slack), "https://hooks.slack.com/***");
        assert_eq!(WebhookUrl::parse(slack).unwrap().0.as_str(), slack);
        for text in ["hooks.slack.com", "ftp://a/b", "http:"] {
            assert!(WebhookUrl::parse(text).is_err(), "{text}");
        }
    }
}
