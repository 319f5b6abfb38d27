//! The flags of `tepui lb`.

use crate::KeepalivedOptions;
use std::{net::IpAddr, path::PathBuf};

/// The options of the load balancer.
#[derive(Clone, Debug, clap::Args)]
#[group(id = "lb_options")]
pub struct Options {
    /// Directory for HAProxy's configuration, maps and sockets
    #[arg(long = "work_dir", value_name = "DIR")]
    pub work_dir: PathBuf,
    /// Serve the services whose HAPROXY_GROUP label names this group, or '*' for any; repeatable
    #[arg(
        long,
        value_name = "GROUP",
        default_value = crate::labels::DEFAULT_GROUP,
        value_delimiter = ','
    )]
    pub group: Vec<String>,
    /// Address of every listener
    #[arg(long, value_name = "IP", default_value = "0.0.0.0")]
    pub bind: IpAddr,
    /// Port for virtual hosts over HTTP; 0 turns it off
    #[arg(long = "http_port", value_name = "PORT", default_value_t = 80)]
    pub http_port: u16,
    /// Port for virtual hosts over HTTPS; 0 turns it off
    #[arg(long = "https_port", value_name = "PORT", default_value_t = 443)]
    pub https_port: u16,
    /// Port that routes by the X-Marathon-App-Id header; 0 turns it off
    #[arg(long = "appid_port", value_name = "PORT", default_value_t = 9091)]
    pub appid_port: u16,
    /// Port for statistics, metrics and the health check
    #[arg(long = "stats_port", value_name = "PORT", default_value_t = 9090,
          value_parser = clap::value_parser!(u16).range(1..))]
    pub stats_port: u16,
    /// On that port, name services only to viewers of the cluster, and refuse to reload HAProxy
    #[arg(long = "private_status", value_name = "BOOL", action = clap::ArgAction::Set)]
    #[arg(num_args = 0..=1, default_value_t = false, default_missing_value = "true")]
    pub private_status: bool,
    /// PEM files with a certificate and its key, or directories of them [default: self-signed]
    #[arg(
        long = "ssl_certs",
        alias = "ssl-certs",
        value_name = "PATHS",
        value_delimiter = ','
    )]
    pub ssl_certs: Vec<PathBuf>,
    /// Offer HTTP/2 on the HTTPS port
    #[arg(long)]
    pub http2: bool,
    /// Require the PROXY protocol on the HTTP and HTTPS ports, for a TCP balancer in front
    #[arg(long = "accept_proxy")]
    pub accept_proxy: bool,
    /// Do not repeat a GET or HEAD request that gets no response, which saves CPU time
    #[arg(long = "dont_repeat_requests")]
    pub dont_repeat_requests: bool,
    /// How many replaced HAProxy workers may keep their connections; the oldest is stopped first
    #[arg(long = "max_old_workers", value_name = "N", default_value_t = 50,
          value_parser = clap::value_parser!(u16).range(1..))]
    pub max_old_workers: u16,
    /// Name of this balancer, unique in the cluster [default: HOSTNAME:STATS_PORT]
    #[arg(long, value_name = "NAME")]
    pub name: Option<String>,
    /// Suffix of the host names of services with haproxy-consul's labels
    #[arg(
        long,
        value_name = "DOMAIN",
        env = "HAPROXY_DOMAIN",
        default_value = "haproxy.service.consul"
    )]
    pub domain: String,
    /// Also serve services without labels, as haproxy-consul does in this mode
    #[arg(long = "haproxy_consul", value_name = "MODE")]
    pub haproxy_consul: Option<ConsulMode>,
    /// Redirect every virtual host from HTTP to HTTPS
    #[arg(long = "force_https")]
    pub force_https: bool,
    /// Serve only ports that have the label HAPROXY_{n}_ENABLED=true
    #[arg(long = "strict_mode", alias = "strict-mode")]
    pub strict_mode: bool,
    /// Do not listen on the HTTP, HTTPS and app ID ports
    #[arg(long = "dont_bind_http_https", alias = "dont-bind-http-https")]
    pub dont_bind_http_https: bool,
    /// Accept labels with raw HAProxy configuration; any user who can deploy then controls HAProxy
    #[arg(long = "allow_templates")]
    pub allow_templates: bool,
    /// File with further 'global' and 'defaults' settings and sections for HAProxy
    #[arg(long = "extra_config", value_name = "FILE")]
    pub extra_config: Option<PathBuf>,
    /// The HAProxy program, version 2.6 or later [default: haproxy in PATH or /usr/sbin]
    #[arg(long, value_name = "FILE")]
    pub haproxy: Option<PathBuf>,
    /// Has no effect: health is always respected. For marathon-lb's command lines.
    #[arg(long = "health-check", short = 'H', hide = true)]
    pub health_check: bool,
    /// Has no effect: maps are always used. For marathon-lb's command lines.
    #[arg(long = "haproxy-map", hide = true)]
    pub haproxy_map: bool,
    /// Has no effect: changes are always streamed. For marathon-lb's command lines.
    #[arg(long, hide = true)]
    pub sse: bool,
    /// The virtual IP.
    #[command(flatten)]
    pub keepalived: KeepalivedOptions,
}

impl Options {
    /// Returns the flags and numbers of the ports that the balancer opens for itself.
    pub(crate) fn own_ports(&self) -> impl Iterator<Item = (&'static str, u16)> {
        let shared = [
            ("--http_port", self.http_port),
            ("--https_port", self.https_port),
            ("--appid_port", self.appid_port),
        ];
        let shared = shared
            .into_iter()
            .filter(|it| it.1 != 0 && !self.dont_bind_http_https);
        shared.chain([("--stats_port", self.stats_port)])
    }
}

/// The templates of haproxy-consul.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum ConsulMode {
    /// Every service is the virtual host NAME.DOMAIN
    Consul,
    /// Every app is reachable at its service ports
    Marathon,
}
