//! Renders `haproxy.cfg`. Its paths are relative to the work directory.

use crate::{
    Options,
    handover::{self, MAX_DESCRIPTORS, RECEIVER, SENDER},
    plan::{APP_MAP, CHALLENGE_MAP, HOST_MAP, PATH_MAP, Plan, WILDCARD_MAP},
    sections::{ALPN, STREAM_TIMEOUT, Sections, host_acl, tls_options},
    servers::Servers,
    values::wildcard_suffix,
};
use std::{cmp::Reverse, collections::BTreeMap, net::SocketAddr, sync::Arc};

pub(crate) const CONFIG_FILE: &str = "haproxy.cfg";
pub(crate) const RUNTIME_SOCKET: &str = "haproxy.sock";
/// Serves all status paths to the balancer's own user and to root.
pub(crate) const STATUS_SOCKET: &str = "status.sock";
/// With `--private_status`, the statistics port leads here instead.
pub(crate) const GUARDED_SOCKET: &str = "guarded.sock";
/// With `--private_status`, HAProxy serves its own statistics only here.
pub(crate) const STATISTICS_SOCKET: &str = "statistics.sock";
pub(crate) const HEALTH_PATH: &str = "/_haproxy_health_check";
/// Fails while the balancer should give the virtual IP up to a current one.
pub(crate) const PRIORITY_PATH: &str = "/tepui/priority";
/// HAProxy's health check fails while this variable is false.
pub(crate) const HEALTH_VARIABLE: &str = "proc.healthy";

/// The position of the app ID frontend among the shared ones.
const APP_ID_FRONTEND: usize = 2;

/// `http-server-close` leaves no idle connection to a server, so each request is balanced anew, and
/// a server without requests can be stopped. The retries are for failed connections only.
const DEFAULTS: &str = "
defaults
  retries 3
  option redispatch 1
  option http-server-close
  option idle-close-on-response
  backlog 10000
  timeout connect 3s
  timeout client 30s
  timeout server 30s
  timeout queue 30s
  timeout tunnel 1h
  timeout http-request 15s
  timeout http-keep-alive 30s
";

/// The parts of a configuration.
#[derive(Clone, Copy)]
pub(crate) struct Config<'a> {
    pub options: &'a Options,
    /// The text of `--extra_config`.
    pub extra: &'a str,
    pub is_healthy: bool,
    pub plan: &'a Plan,
    pub servers: &'a Servers,
}

impl Config<'_> {
    /// Renders the configuration with the backends that `includes` selects by name.
    pub fn render(&self, includes: impl Fn(&str) -> bool) -> String {
        let mut text = format!(
            "# Written by tepui lb, which overwrites any change.
global
  # HAProxy counts a file descriptor for every checked server, far more than it uses.
  no strict-limits
  stats socket unix@{RUNTIME_SOCKET} mode 600 level admin expose-fd listeners
  fd-hard-limit {MAX_DESCRIPTORS}
  spread-checks 5
  set-var {HEALTH_VARIABLE} bool({})
  ssl-default-bind-options ssl-min-ver TLSv1.2
{DEFAULTS}{SENDER}{DEFAULTS}{}\n{}{RECEIVER}",
            u8::from(self.is_healthy),
            self.extra,
            self.stats(),
        );
        let backends = self.plan.backends.iter().filter(|it| includes(it.0));
        let backends: Vec<_> = backends.map(|(name, it)| (name, &it.sections)).collect();
        for (position, (name, bind, lookup)) in self.frontends().into_iter().enumerate() {
            let Some(bind) = bind else { continue };
            text += &format!("\nfrontend {name}\n  bind {bind}\n  mode http\n{lookup}");
            if backends.iter().any(|it| it.1.uses_http2) {
                text += &format!("{STREAM_TIMEOUT}\n");
            }
            text += &self.routing(position, &backends);
        }
        for (name, sections) in backends {
            text.push('\n');
            text += &sections.backend;
            self.servers.render(name, &mut text);
            text += &sections.others;
        }
        text
    }

    /// Renders the rules of a shared frontend that choose between the backend from the maps and
    /// the raw rules. A raw rule may match any host, so it comes first only for its route's own
    /// hosts, or if the route's weight is raised. With a lowered weight it comes last.
    fn routing(&self, position: usize, backends: &[(&Arc<str>, &Sections)]) -> String {
        let mut lines = vec![
            handover::ACLS.to_owned(),
            "  acl is_mapped var(txn.backend) -m found".to_owned(),
            "  acl is_claimed always_false".to_owned(),
        ];
        let repeats = !self.options.dont_repeat_requests;
        lines.push(format!("  acl is_direct always_{}", !repeats));
        let direct = backends.iter().filter(|it| repeats && it.1.is_direct);
        lines.extend(
            direct.map(|it| format!("  acl is_direct var(txn.backend) -m str -- {}", it.0)),
        );
        let raw = backends
            .iter()
            .filter_map(|(name, it)| Some((name, it.rank.as_ref()?, it.rules[position].as_ref()?)));
        let mut raw: Vec<_> = raw.collect();
        raw.sort_by_key(|it| Reverse(it.1));
        let mapped = |condition: &str| {
            let handover = handover::rule(condition, "is_direct");
            format!("{handover}\n  use_backend %[var(txn.backend)] if {condition}")
        };
        let [mut raised, mut usual, mut lowered] = [const { Vec::new() }; 3];
        // The last raw rule of the usual weight that names each host.
        let claims = raw
            .iter()
            .filter(|it| it.1.extra_weight == 0 && position != APP_ID_FRONTEND);
        let claims = claims.flat_map(|it| it.1.hosts.iter().map(|host| (host, it.0)));
        let claims = BTreeMap::from_iter(claims.filter(|it| wildcard_suffix(it.0).is_none()));
        lines.extend(claims.keys().map(|it| host_acl("is_claimed", it)));
        for (name, rank, rule) in raw {
            lines.push(format!(
                "  http-request unset-var(txn.backend) if {{ var(txn.backend) -m str -- {name} }}"
            ));
            let rule = rule.trim_end().to_owned();
            match rank.extra_weight {
                _ if position == APP_ID_FRONTEND => raised.push(rule),
                1.. => raised.push(rule),
                0 => {
                    // What the rule leaves of its hosts must not fall to a later one.
                    let acl = format!("is_host_of_{name}");
                    let hosts = rank.hosts.iter().filter(|it| claims.get(it) == Some(&name));
                    usual.extend([rule, format!("  acl {acl} always_false")]);
                    usual.extend(hosts.map(|it| host_acl(&acl, it)));
                    usual.push(mapped(&format!("is_mapped {acl}")));
                }
                _ => lowered.push(rule),
            }
        }
        lines.extend(raised);
        lines.push(mapped("is_mapped !is_claimed"));
        lines.extend(usual.into_iter().chain(lowered));
        lines.join("\n") + "\n"
    }

    fn stats(&self) -> String {
        let address = SocketAddr::new(self.options.bind, self.options.stats_port);
        let fails = if self.plan.has_table { "FALSE" } else { "TRUE" };
        let port = format!(
            "listen stats
  bind {address}
  mode http
  monitor-uri {HEALTH_PATH}
  monitor fail if {fails}
  monitor fail unless {{ var({HEALTH_VARIABLE}) -m bool }}
"
        );
        let statistics = "  stats enable
  http-request use-service prometheus-exporter if { path /metrics }";
        if self.options.private_status {
            format!(
                "{port}  server tepui unix@{GUARDED_SOCKET}

listen tepui_statistics
  bind unix@{STATISTICS_SOCKET} mode 600
  mode http
{statistics}
"
            )
        } else {
            format!(
                "{port}{statistics}
  http-request deny if {{ path_beg /_mlb_signal }} !{{ src_is_local }}
  server tepui unix@{STATUS_SOCKET}
"
            )
        }
    }

    /// Returns the name, the `bind` arguments and the routing rules of the shared frontends. They
    /// stay closed until there is a table, so that clients try another balancer.
    fn frontends(&self) -> [(&'static str, Option<String>, String); 3] {
        let options = self.options;
        let bind = |port: u16| {
            let is_open = self.plan.has_table && options.own_ports().any(|it| it.1 == port);
            is_open.then(|| SocketAddr::new(options.bind, port).to_string())
        };
        let by_host = |host: &str| {
            let unless_found = "unless { var(txn.backend) -m found }";
            format!(
                "  http-request set-var(txn.backend) {host},lower,concat(,txn.path),map_reg({PATH_MAP}) {unless_found}
  http-request set-var(txn.backend) {host},lower,map({HOST_MAP}) {unless_found}
  http-request set-var(txn.backend) {host},lower,concat(,txn.path),map_reg({WILDCARD_MAP}) {unless_found}\n"
            )
        };
        let http = format!(
            "  http-request set-var(txn.path) path\n{}",
            by_host("req.hdr(host),field(1,:)")
        );
        let https = format!("{http}{}", by_host("ssl_fc_sni"));
        let by_app = format!(
            "  http-request set-var(txn.backend) req.hdr(x-marathon-app-id),lower,map({APP_MAP})\n"
        );
        // The answer to an ACME challenge is its token and the account's thumbprint.
        let challenges = format!(
            "  acl is_challenge path_beg /.well-known/acme-challenge/
  http-request set-var(txn.thumbprint) req.hdr(host),field(1,:),lower,map({CHALLENGE_MAP}) if is_challenge {{ path_reg ^/[^/]+/[^/]+/[-_A-Za-z0-9]+$ }}
  http-request return status 200 content-type text/plain lf-string %[path,field(4,/)].%[var(txn.thumbprint)] if {{ var(txn.thumbprint) -m found }}\n"
        );
        let http = format!("{challenges}  http-request set-var(txn.http_port) str(1)\n{http}");
        let proxy = if options.accept_proxy {
            " accept-proxy"
        } else {
            ""
        };
        // Without TLS, HAProxy recognizes HTTP/2 by itself.
        let alpn = if options.http2 { ALPN } else { "" };
        let tls = tls_options(&self.plan.certificates) + alpn + proxy;
        [
            (
                "marathon_http_in",
                bind(options.http_port).map(|it| it + proxy),
                http,
            ),
            (
                "marathon_https_in",
                bind(options.https_port).map(|it| it + &tls),
                https,
            ),
            ("marathon_http_appid_in", bind(options.appid_port), by_app),
        ]
    }
}

/// Removes passwords from a configuration that is shown to clients.
pub(crate) fn redact(config: &str) -> String {
    let line = |it: &str| match it.split_once("password ") {
        Some((start, _)) => format!("{start}password <hidden>\n"),
        None => format!("{it}\n"),
    };
    config.lines().map(line).collect()
}
