//! Renders `haproxy.cfg`. Its paths are relative to the work directory.

use crate::{
    Options,
    plan::{APP_MAP, HOST_MAP, PATH_MAP, Plan},
    sections::tls_options,
    servers::Servers,
};
use std::net::SocketAddr;

pub(crate) const CONFIG_FILE: &str = "haproxy.cfg";
pub(crate) const RUNTIME_SOCKET: &str = "haproxy.sock";
pub(crate) const STATUS_SOCKET: &str = "status.sock";
pub(crate) const HEALTH_PATH: &str = "/_haproxy_health_check";
/// Fails while the balancer should give the virtual IP up to a current one.
pub(crate) const PRIORITY_PATH: &str = "/tepui/priority";
/// HAProxy's health check fails while this variable is false.
pub(crate) const HEALTH_VARIABLE: &str = "proc.healthy";

/// After a reload, an old worker keeps its idle client connections, because closing one could cut
/// off a request that is on its way. But its server lists can no longer be changed, so it hands
/// each new request to the current worker. `proc.closing` is set when there will be no such worker.
pub(crate) const HANDOVER_RULES: &str = "  acl is_replaced stopping
  acl is_closing var(proc.closing) -m found
  use_backend handover if is_replaced !is_closing";

const HANDOVER: &str = "
backend handover
  mode http
  timeout server 1h
  http-request set-header X-Tepui-Backend %[var(txn.backend)]
  http-request set-header X-Tepui-Tls %[ssl_fc]
  server current unix@handover.sock send-proxy-v2

frontend handover_in
  bind unix@handover.sock mode 600 accept-proxy
  mode http
  http-request set-var(txn.backend) req.hdr(x-tepui-backend)
  http-request set-var(txn.tls) req.hdr(x-tepui-tls)
  http-request del-header X-Tepui-Backend
  http-request del-header X-Tepui-Tls
  use_backend %[var(txn.backend)]
";

/// `http-server-close` leaves no idle connection to a server, so each request is balanced anew, and
/// a server without requests can be stopped.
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
  fd-hard-limit 110000
  hard-stop-after 15m
  spread-checks 5
  set-var {HEALTH_VARIABLE} bool({})
  ssl-default-bind-options ssl-min-ver TLSv1.2
{DEFAULTS}{}\n{}{HANDOVER}",
            u8::from(self.is_healthy),
            self.extra,
            self.stats(),
        );
        let backends = self.plan.backends.iter().filter(|it| includes(it.0));
        let backends: Vec<_> = backends.map(|(name, it)| (name, &it.sections)).collect();
        for (position, (name, bind, lookup)) in self.frontends().into_iter().enumerate() {
            let Some(bind) = bind else { continue };
            text += &format!("\nfrontend {name}\n  bind {bind}\n  mode http\n{lookup}");
            for (backend, sections) in &backends {
                if let Some(rule) = &sections.rules[position] {
                    text += &format!(
                        "  http-request unset-var(txn.backend) if {{ var(txn.backend) -m str -- {backend} }}\n{rule}"
                    );
                }
            }
            text += &format!("{HANDOVER_RULES}\n  use_backend %[var(txn.backend)]\n");
        }
        for (name, sections) in backends {
            text.push('\n');
            text += &sections.backend;
            self.servers.render(name, &mut text);
            text += &sections.others;
        }
        text
    }

    fn stats(&self) -> String {
        let address = SocketAddr::new(self.options.bind, self.options.stats_port);
        let fails = if self.plan.has_table { "FALSE" } else { "TRUE" };
        format!(
            "listen stats
  bind {address}
  mode http
  stats enable
  monitor-uri {HEALTH_PATH}
  monitor fail if {fails}
  monitor fail unless {{ var({HEALTH_VARIABLE}) -m bool }}
  http-request use-service prometheus-exporter if {{ path /metrics }}
  http-request deny if {{ path_beg /_mlb_signal }} !{{ src_is_local }}
  server tepui unix@{STATUS_SOCKET}
"
        )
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
  http-request set-var(txn.backend) {host},lower,map({HOST_MAP}) {unless_found}\n"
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
        let tls = tls_options(&self.plan.certificates);
        [
            ("marathon_http_in", bind(options.http_port), http),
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
