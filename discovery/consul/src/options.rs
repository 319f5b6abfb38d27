//! The flags of `tepui consul`.

use clap::builder::NonEmptyStringValueParser;
use regex::Regex;
use std::{net::SocketAddr, path::PathBuf};

/// A layout of entries, as one of the original bridges writes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Format {
    /// Services for all tasks, agents and masters, as mesos-consul registers them
    #[value(alias = "mesos-consul")]
    Mesos,
    /// Services for apps with the label `consul`, as Allegro's marathon-consul registers them
    #[value(alias = "allegro")]
    Marathon,
    /// Apps and their tasks in the KV store, as CiscoCloud's marathon-consul writes them
    Kv,
}

/// A token or password, which `Debug` does not show.
#[derive(Clone)]
pub struct Secret(pub String);

impl From<String> for Secret {
    fn from(text: String) -> Secret {
        Secret(text)
    }
}

impl std::fmt::Debug for Secret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("<hidden>")
    }
}

/// Tags for the tasks whose service name contains a pattern.
#[derive(Clone, Debug)]
pub struct TaskTag {
    /// The pattern, in lower case.
    pub pattern: String,
    /// The tags, separated by commas.
    pub tags: String,
}

fn task_tag(text: &str) -> Result<TaskTag, &'static str> {
    let parts = text.split_once(':').filter(|it| !it.1.is_empty());
    let (pattern, tags) = parts.ok_or("expected PATTERN:TAG[,TAG...], such as web:public")?;
    Ok(TaskTag {
        pattern: pattern.to_lowercase(),
        tags: tags.to_owned(),
    })
}

fn kv_prefix(text: &str) -> Result<String, &'static str> {
    let prefix = text.trim_matches('/');
    if prefix.split('/').any(|it| matches!(it, "" | "." | "..")) {
        Err("expected a key such as marathon or clusters/eu")
    } else {
        Ok(prefix.to_owned())
    }
}

fn seconds(text: &str) -> Result<u32, &'static str> {
    let (number, unit) = match text.strip_suffix('m') {
        Some(minutes) => (minutes, 60),
        None => (text.strip_suffix('s').unwrap_or(text), 1),
    };
    let number = number.parse::<u32>().ok().filter(|it| *it > 0);
    let seconds = number.and_then(|it| it.checked_mul(unit));
    seconds.ok_or("expected whole seconds or minutes, such as 10s or 1m")
}

/// The flags of `tepui consul`.
#[derive(Clone, Debug, clap::Args)]
pub struct Options {
    /// URL of one Consul agent or server
    #[arg(
        long,
        alias = "registry",
        env = "CONSUL_HTTP_ADDR",
        hide_env_values = true,
        value_name = "URL",
        default_value = "http://127.0.0.1:8500"
    )]
    pub consul: String,
    /// Comma-separated formats to write
    #[arg(
        long,
        value_name = "LIST",
        value_delimiter = ',',
        default_value = "mesos,marathon,kv"
    )]
    pub formats: Vec<Format>,
    /// Take over the entries that the original bridges left: overwrite them, or remove them if their task is gone
    #[arg(long)]
    pub adopt: bool,
    /// Time between comparisons of Consul's contents with the cluster; changes of tasks are written at once
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = seconds)]
    pub refresh: u32,
    /// Contact only --consul and write all services to the catalog; Consul then runs no checks
    #[arg(long = "catalog_only", alias = "catalog-only")]
    pub catalog_only: bool,
    /// Pass `check_script` labels and COMMAND health checks to the Consul agents, which run them outside any container
    #[arg(long = "script_checks", alias = "script-checks")]
    pub script_checks: bool,
    /// Directory for the saved endpoint table (default: one of its own in ~/.local/state/tepui)
    #[arg(long = "work_dir", alias = "work-dir", value_name = "DIR")]
    pub work_dir: Option<PathBuf>,
    /// Address on which to serve /tepui/status and /tepui/metrics (default: none)
    #[arg(
        long = "status_address",
        alias = "status-address",
        value_name = "IP:PORT"
    )]
    pub status_address: Option<SocketAddr>,

    /// API port of the Consul agents on other hosts (default: the port of --consul)
    #[arg(long = "consul_port", alias = "consul-port", value_name = "PORT")]
    pub consul_port: Option<u16>,
    /// Consul ACL token
    #[arg(long = "consul_token", aliases = ["consul-token", "registry-token"],
          env = "CONSUL_HTTP_TOKEN", hide_env_values = true, value_name = "TOKEN")]
    pub consul_token: Option<Secret>,
    /// File containing the ACL token; takes precedence over --consul_token
    #[arg(
        long = "consul_token_file",
        alias = "consul-token-file",
        env = "CONSUL_HTTP_TOKEN_FILE",
        value_name = "FILE"
    )]
    pub consul_token_file: Option<PathBuf>,
    /// Credentials for HTTP basic authentication
    #[arg(long = "consul_auth", aliases = ["consul-auth", "registry-auth"],
          env = "CONSUL_HTTP_AUTH", hide_env_values = true, value_name = "USER[:PASSWORD]")]
    pub consul_auth: Option<Secret>,
    /// CA certificates (PEM) for verifying Consul (default: those of the system)
    #[arg(long = "consul_ca_file", aliases = ["consul-ca-file", "consul-ssl-cacert", "consul-ssl-ca-cert"],
          env = "CONSUL_CACERT", value_name = "FILE")]
    pub consul_ca_file: Option<PathBuf>,
    /// Client certificate (PEM), if Consul requires one
    #[arg(long = "consul_cert_file", aliases = ["consul-cert-file", "consul-ssl-cert"],
          env = "CONSUL_CLIENT_CERT", value_name = "FILE")]
    pub consul_cert_file: Option<PathBuf>,
    /// Private key (PEM) of the client certificate (default: the certificate's file)
    #[arg(
        long = "consul_key_file",
        alias = "consul-key-file",
        env = "CONSUL_CLIENT_KEY",
        requires = "consul_cert_file",
        value_name = "FILE"
    )]
    pub consul_key_file: Option<PathBuf>,
    /// Do not verify Consul's certificate
    #[arg(long = "consul_skip_verify", aliases = ["consul-skip-verify", "registry-noverify"])]
    pub consul_skip_verify: bool,

    /// Format mesos: register only tasks whose service name matches (repeatable)
    #[arg(long, value_name = "REGEX")]
    pub whitelist: Vec<Regex>,
    /// Format mesos: skip tasks whose service name matches (repeatable)
    #[arg(long, value_name = "REGEX")]
    pub blacklist: Vec<Regex>,
    /// Format mesos: register only tasks whose framework name matches (repeatable)
    #[arg(long = "fw_whitelist", alias = "fw-whitelist", value_name = "REGEX")]
    pub fw_whitelist: Vec<Regex>,
    /// Format mesos: skip tasks whose framework name matches (repeatable)
    #[arg(long = "fw_blacklist", alias = "fw-blacklist", value_name = "REGEX")]
    pub fw_blacklist: Vec<Regex>,
    /// Format mesos: add tags to services whose name contains the pattern (repeatable)
    #[arg(long = "task_tag", alias = "task-tag", value_name = "PATTERN:TAG,...", value_parser = task_tag)]
    pub task_tag: Vec<TaskTag>,
    /// Format mesos: service name of the masters and agents
    #[arg(long = "service_name", alias = "service-name", value_name = "NAME", default_value = "mesos",
          value_parser = NonEmptyStringValueParser::new())]
    pub service_name: String,
    /// Format mesos: suffixes for the tags of masters and agents, as in leader.TAG
    #[arg(
        long = "service_tags",
        alias = "service-tags",
        value_name = "TAG,...",
        default_value = "",
        hide_default_value = true
    )]
    pub service_tags: String,
    /// Format mesos: prefix of service IDs
    #[arg(long = "service_id_prefix", alias = "service-id-prefix", value_name = "PREFIX",
          default_value = "mesos-consul", value_parser = NonEmptyStringValueParser::new())]
    pub service_id_prefix: String,
    /// Format mesos: replacement for `_` in task names (default: nothing)
    #[arg(
        long = "group_separator",
        alias = "group-separator",
        value_name = "TEXT",
        default_value = "",
        hide_default_value = true
    )]
    pub group_separator: String,
    /// Format mesos: task label that lists the indexes of the host ports to register
    #[arg(
        long = "service_port_label",
        alias = "service-port-label",
        value_name = "LABEL"
    )]
    pub service_port_label: Option<String>,
    /// Format mesos: with `host` first, always register the agent's address (default: the address that fits the network mode)
    #[arg(long = "mesos_ip_order", alias = "mesos-ip-order", value_name = "LIST", value_delimiter = ',',
          value_parser = ["netinfo", "mesos", "docker", "host"])]
    pub mesos_ip_order: Vec<String>,

    /// Format marathon: tag of every service
    #[arg(
        long = "consul_tag",
        alias = "consul-tag",
        value_name = "TAG",
        default_value = "marathon"
    )]
    pub consul_tag: String,
    /// Format marathon: replacement for `/` in service names; Consul's DNS cannot resolve names with dots
    #[arg(long = "name_separator", aliases = ["name-separator", "consul-name-separator"], value_name = "TEXT", default_value = ".")]
    pub name_separator: String,
    /// Format marathon: protocols of health checks that Consul should not run
    #[arg(long = "ignored_healthchecks", aliases = ["ignored-healthchecks", "consul-ignored-healthchecks"],
          value_name = "LIST", value_delimiter = ',', ignore_case = true,
          value_parser = ["http", "https", "tcp", "mesos_http", "mesos_https", "mesos_tcp", "command"])]
    pub ignored_healthchecks: Vec<String>,

    /// Format kv: root of the tree
    #[arg(long = "kv_prefix", aliases = ["kv-prefix", "registry-prefix"], value_name = "KEY",
          default_value = "marathon", value_parser = kv_prefix)]
    pub kv_prefix: String,
}

/// Parses flags that are separated by spaces.
#[cfg(test)]
pub(crate) fn parse(flags: &str) -> Options {
    use clap::{Args as _, FromArgMatches as _};
    let command = Options::augment_args(clap::Command::new("consul").no_binary_name(true));
    let matches = command.try_get_matches_from(flags.split_whitespace());
    Options::from_arg_matches(&matches.unwrap()).unwrap()
}
