//! The flags of `tepui-chronos`: Chronos' names, defaults and forms, as far as they mean something here.

use std::{net::IpAddr, path::PathBuf};
use tepui_driver::process::flag_values::{
    BasicCredentials, MasterSource, Millis, Password, Seconds,
};
use tepui_server::{
    flags,
    flags::{
        FlagTable, MesosInstallation, UnsupportedFlag, UpstreamProgram,
        value::{ByteSize, FlagValue, FlagValueError},
    },
};
use url::Url;

/// An address of the web that messages are sent to. Whoever knows all of it can send some, too.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct WebhookUrl(pub(crate) Url);

impl FlagValue for WebhookUrl {
    fn parse(text: &str) -> Result<Self, FlagValueError> {
        let url = Url::parse(text).map_err(|error| format!("it is no URL: {error}"))?;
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
    /// What `tepui-chronos` is told.
    pub(crate) struct Flags {
        /// What the cluster is called in messages to owners.
        pub cluster_name: Option<String>,
        /// File with principals and secrets of those who may use this scheduler, as JSON or a line
        /// `principal secret` each; with --http_credentials, one more.
        pub credentials: Option<PathBuf>,
        /// Milliseconds for which resources that no job has use for are not offered again.
        pub decline_offer_duration: Millis = "120000",
        /// Disable a job when so many of its runs in a row have failed; 0 for never.
        pub disable_after_failures: u64 = "0",
        /// Seconds for which tasks run on without this scheduler.
        pub failover_timeout: Seconds = "604800",
        /// Milliseconds before a failed run is tried again, unless its job says otherwise.
        pub failure_retry: Millis = "60000",
        /// The name or address at which others reach this process.
        pub hostname: Option<String>,
        /// IP address to listen on; 0.0.0.0 for all of them, as it is when there are accounts. Without any, this
        /// machine alone is served.
        pub http_address: Option<IpAddr>,
        /// USER:PASSWORD of who may use this scheduler; everybody without any account.
        pub http_credentials: Option<BasicCredentials>,
        /// USER:PASSWORD for --http_notification_url.
        pub http_notification_credentials: Option<BasicCredentials>,
        /// Where to POST what owners are told, as JSON.
        pub http_notification_url: Option<WebhookUrl>,
        /// Port to listen on.
        pub http_port: u16 = "4400",
        /// What browsers call this scheduler when they ask for a password.
        pub http_realm: String = "Mesosphere",
        /// Tasks of each job that /scheduler/job/stat shows.
        pub job_history_limit: u64 = "5",
        /// Runs of each job that are remembered when they are over.
        pub kept_runs: u64 = "20" from "1",
        /// The sender of mail to owners.
        pub mail_from: Option<String>,
        /// The password of --mail_user.
        pub mail_password: Option<Password>,
        /// HOST:PORT of the server that takes mail to owners.
        pub mail_server: Option<String>,
        /// Speak TLS with the mail server from the first byte on. Without this flag it is asked to change to it.
        pub mail_ssl: bool,
        /// Who this scheduler is to the mail server.
        pub mail_user: Option<String>,
        /// HOST:PORT of masters, separated by commas, or zk://HOST:PORT,.../PATH where the leader is published.
        pub master: MasterSource = "127.0.0.1:5050",
        /// The address of an incoming webhook of Mattermost, for what owners are told.
        pub mattermost_url: Option<WebhookUrl>,
        /// Who this scheduler is to the masters.
        pub mesos_authentication_principal: Option<String>,
        /// File with the secret that proves it.
        pub mesos_authentication_secret_file: Option<PathBuf>,
        /// What this scheduler is called among frameworks. Several of a name are one scheduler: one leads, the others
        /// wait.
        pub mesos_framework_name: String = "chronos",
        /// The role of jobs that say none.
        pub mesos_role: String = "*",
        /// Cores of jobs that do not say how many.
        pub mesos_task_cpu: f64 = "0.1",
        /// Megabytes of disk, in the same way.
        pub mesos_task_disk: f64 = "256.0",
        /// Megabytes of memory, in the same way.
        pub mesos_task_mem: f64 = "128.0",
        /// Milliseconds between two requests for offers.
        pub min_revive_offers_interval: Millis = "5000",
        /// Seconds after which masters are asked what has become of all tasks.
        pub reconciliation_interval: Seconds = "600",
        /// The address of an incoming webhook of Slack, for what owners are told.
        pub slack_url: Option<WebhookUrl>,
        /// What masters keep for the principal of this scheduler: their own --state_quota. Jobs beyond it are refused,
        /// so that there is room for the runs of all others.
        pub state_quota: ByteSize = "64MB",
        /// Whom tasks run as that do not say so.
        pub user: String = "root",
        /// Where people find this scheduler; what --hostname and --http_port say without.
        pub webui_url: Option<String>,
    }
}

const NO_METRICS_PUSH: &str = "nothing is pushed: fetch /metrics/prometheus";
const NO_CASSANDRA: &str = "the masters keep the history of runs: there is no Cassandra";
const NO_KEYSTORE: &str =
    "Java's key stores are not read: give PEM files, --tls_cert_file and --tls_key_file";
const COMPRESSION_IS_AUTOMATIC: &str = "clients that want compressed answers get them";
const NO_ZOOKEEPER: &str =
    "the masters keep the state and elect who leads: there is no ZooKeeper and nothing to set up";

/// Flags of Chronos, of 2.4 and 3.0, that are not there; `docs/chronos-flags.md` has all of them.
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
        "with --tls_cert_file the one port speaks TLS alone",
    ),
    UnsupportedFlag::ignored("disable_http_compression", COMPRESSION_IS_AUTOMATIC),
    UnsupportedFlag::ignored("graphite_group_prefix", NO_METRICS_PUSH),
    UnsupportedFlag::rejected("graphite_host_port", NO_METRICS_PUSH),
    UnsupportedFlag::ignored("graphite_reporting_interval", NO_METRICS_PUSH),
    UnsupportedFlag::ignored("http_compression", COMPRESSION_IS_AUTOMATIC),
    UnsupportedFlag::ignored("https_address", "TLS is spoken at --http_address"),
    UnsupportedFlag::ignored("https_port", "TLS is spoken at --http_port"),
    UnsupportedFlag::ignored("leader_max_idle_time", NO_ZOOKEEPER),
    UnsupportedFlag::allow_only(
        "mesos_checkpoint",
        &["true"],
        "tasks always outlive a restart of their agent",
    ),
    UnsupportedFlag::rejected(
        "raven_dsn",
        "Sentry is not told: owners hear by mail, --slack_url, --mattermost_url or --http_notification_url",
    ),
    UnsupportedFlag::ignored(
        "revive_offers_for_new_jobs",
        "offers are asked for as soon as there is use for them",
    ),
    UnsupportedFlag::ignored(
        "schedule_horizon",
        "nothing is planned ahead: a run begins when it is due",
    ),
    UnsupportedFlag::rejected("ssl_keystore_password", NO_KEYSTORE),
    UnsupportedFlag::rejected("ssl_keystore_path", NO_KEYSTORE),
    UnsupportedFlag::ignored(
        "task_epsilon",
        "a late run still begins, unless its job says otherwise (misfirePolicy, misfireWindow)",
    ),
    UnsupportedFlag::ignored("zk_auth", NO_ZOOKEEPER),
    UnsupportedFlag::ignored("zk_hosts", NO_ZOOKEEPER),
    UnsupportedFlag::ignored("zk_path", NO_ZOOKEEPER),
    UnsupportedFlag::ignored("zk_timeout", NO_ZOOKEEPER),
];

/// The table of `tepui-chronos`.
pub(crate) const FLAG_TABLE: FlagTable<Flags> = FlagTable {
    binary: "tepui-chronos",
    about: "Runs jobs on a Tepui cluster, with Chronos' API. `tepui-chronos import URL` takes them over from a \
            Chronos (`import --help`).",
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

    /// Every flag that Chronos had is decided, and the page says how.
    #[test]
    fn every_chronos_flag_is_classified_and_documented() {
        let api = include_str!("../../../tests/golden/chronos.tsv");
        let flags = api.lines().filter_map(|it| {
            let mut columns = it.split('\t');
            let is_flag = columns.next() == Some("flag");
            let name = columns.nth(1)?.strip_prefix("--")?;
            is_flag.then(|| format!("chronos\t{name}\t\n"))
        });
        let rows = FLAG_TABLE
            .compatibility_table(&flags.collect::<String>(), "chronos")
            .unwrap();
        let page = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/chronos-flags.md");
        let page = std::fs::read_to_string(page).unwrap();
        assert!(page.contains(&rows), "docs/chronos-flags.md lacks:\n{rows}");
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
