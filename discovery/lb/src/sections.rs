//! Renders the part of HAProxy's configuration that belongs to one route.

use crate::{
    Options, handover,
    labels::Route,
    templates::{self, RULE_TEMPLATES, Templates, VARIANTS},
    values::{host_pattern, literal_pattern, wildcard_suffix},
};
use std::net::SocketAddr;

/// The health check of a server. The app's own checks decide whether a task is ready; this one
/// finds servers that this balancer cannot reach, also while no master leads.
const CHECK: &str = "check inter 3s fall 3 rise 1";

/// Offers HTTP/2 to the clients of a `bind` line with TLS.
pub(crate) const ALPN: &str = " alpn h2,http/1.1";
/// Lets the client of a gRPC stream be silent for as long as that of a WebSocket.
pub(crate) const STREAM_TIMEOUT: &str = "  timeout client 1h";

/// A route's configuration without its servers. Any change to it needs a reload.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Sections {
    /// Ends where the servers belong.
    pub backend: String,
    /// The frontend of the service port, and the user list.
    pub others: String,
    /// Raw rules that replace the map lookup in the HTTP, HTTPS and app ID frontends.
    pub rules: [Option<String>; 3],
    /// The place of the raw rules, if there are any.
    pub rank: Option<Rank>,
    /// Whether requests take the handover only in an old worker, and so are never repeated.
    pub is_direct: bool,
    pub uses_http2: bool,
    /// Options for every server, with a leading space.
    pub server_options: String,
    /// Options for the servers that are checked.
    pub check_options: String,
    pub cookie: Cookie,
}

/// Orders the raw rules of routes: the greatest comes first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Rank {
    /// How far the route's weight is above the default.
    pub extra_weight: i32,
    longest_host: usize,
    longest_path: usize,
    pub hosts: Vec<String>,
}

impl Rank {
    fn of(route: &Route) -> Rank {
        Rank {
            extra_weight: route.weight.map_or(0, |it| {
                it.saturating_sub(i32::from(!route.paths.is_empty()))
            }),
            longest_host: route.hosts.iter().map(String::len).max().unwrap_or(0),
            longest_path: route
                .paths
                .iter()
                .map(|it| it.text.len())
                .max()
                .unwrap_or(0),
            hosts: route.hosts.clone(),
        }
    }
}

/// How the servers of a backend get their session cookies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Cookie {
    #[default]
    None,
    /// HAProxy derives them from the addresses, so all balancers agree.
    Dynamic,
    /// A template defines the cookie, and each server line gives its value.
    Static,
}

/// A service port that can be opened.
pub(crate) struct Listener {
    pub address: SocketAddr,
    /// Files in the work directory.
    pub certificates: Vec<String>,
}

/// Returns the TLS options of a `bind` line, given the copies of certificates and their lists.
pub(crate) fn tls_options(certificates: &[String]) -> String {
    let lists = certificates.iter().filter(|it| it.ends_with(".list"));
    let files: String = lists.map(|it| format!(" crt-list {it}")).collect();
    if files.is_empty() {
        files
    } else {
        format!(" ssl{files}")
    }
}

/// Renders the backend `name` of the app `app_id`, and its frontend.
pub(crate) fn render(
    name: &str,
    app_id: &str,
    route: &Route,
    listener: Option<&Listener>,
    options: &Options,
) -> Sections {
    let tls = listener.map(|it| tls_options(&it.certificates));
    let mut tls = tls.unwrap_or_default();
    if route.uses_http2 && !tls.is_empty() {
        // An `alpn` in the route's own options comes later, and replaces this.
        tls += ALPN;
    }
    let is_direct = options.dont_repeat_requests || templates::needs_client_connection(route);
    let templates = Templates::new(route, name, app_id, &tls);
    let part = |template, default: String| templates.get(template).unwrap_or(default);
    let mode = if route.is_http { "http" } else { "tcp" };

    let mut head = format!("backend {name}\n  mode {mode}\n  balance {}", route.balance);
    if route.uses_http2 {
        head += "\n  timeout server 1h";
    }
    // Only consistent hashing allows servers to be added at run time.
    let mut backend = vec![
        part("BACKEND_HEAD", head),
        "  hash-type consistent".to_owned(),
    ];
    if !route.allowed_networks.is_empty() {
        let (template, refusal) = if route.is_http {
            ("HTTP_BACKEND_NETWORK_ALLOWED_ACL", "http-request deny")
        } else {
            (
                "TCP_BACKEND_NETWORK_ALLOWED_ACL",
                "tcp-request content reject",
            )
        };
        let acl = |it| format!("  acl network_allowed src {it}\n");
        backend.push(part(
            template,
            route.allowed_networks.iter().map(acl).collect(),
        ));
        backend.push(format!("  {refusal} unless network_allowed"));
    }
    if route.is_http {
        backend.extend(redirects(route, options));
        backend.extend(route.auth.iter().map(|it| {
            let realm = &it.realm;
            format!("  http-request auth realm '{realm}' unless {{ http_auth(user_{name}) }}")
        }));
        backend.extend(rewrites(route, &templates));
    }
    let cookie = match (route.is_sticky, templates.get("BACKEND_STICKY_OPTIONS")) {
        (false, _) => Cookie::None,
        (true, Some(text)) => {
            backend.push(text);
            Cookie::Static
        }
        (true, None) => {
            backend
                .push("  cookie mesosphere_server_id insert indirect nocache dynamic".to_owned());
            backend.push(format!("  dynamic-cookie-key {name}"));
            Cookie::Dynamic
        }
    };
    backend.extend(templates.for_health_check("BACKEND_*_HEALTHCHECK_OPTIONS"));

    let mut others = Vec::new();
    if let Some(auth) = &route.auth {
        let list = format!(
            "userlist user_{name}\n  user {} password '{}'",
            auth.user, auth.hash
        );
        others.push(part("USERLIST_HEAD", list));
    }
    if let Some(Listener { address, .. }) = listener {
        let extra = route.bind_options.as_deref().unwrap_or_default();
        let head = format!("frontend {name}_in\n  bind {address}{tls} {extra}\n  mode {mode}");
        others.push(part("FRONTEND_HEAD", head));
        if route.is_http && !route.templates.keys().any(|it| it.starts_with("FRONTEND_")) {
            others.push(format!("  http-request set-var(txn.backend) str({name})"));
            others.extend(route.uses_http2.then(|| STREAM_TIMEOUT.to_owned()));
            others.push(handover::ACLS.to_owned());
            others.push(handover::rule("", if is_direct { "TRUE" } else { "FALSE" }));
        }
        others.push(part(
            "FRONTEND_BACKEND_GLUE",
            format!("  default_backend {name}"),
        ));
    }

    let variant =
        VARIANTS[usize::from(!route.paths.is_empty()) + 2 * usize::from(route.auth.is_some())];
    let rule = |it| {
        templates
            .get(&format!("{it}{variant}"))
            .or_else(|| templates.get(it))
    };
    let check = templates.for_health_check("BACKEND_SERVER_*_HEALTHCHECK_OPTIONS");
    let backend = join(&backend);
    let rules = RULE_TEMPLATES.map(|it| rule(it).filter(|_| route.is_http).map(|it| join(&[it])));
    let protocol = if route.uses_http2 { " proto h2" } else { "" };
    Sections {
        server_options: templates.server_options(&backend) + protocol,
        check_options: check.as_deref().unwrap_or(CHECK).trim().to_owned(),
        rank: rules.iter().any(Option::is_some).then(|| Rank::of(route)),
        rules,
        is_direct,
        uses_http2: route.uses_http2,
        others: join(&others),
        backend,
        cookie,
    }
}

fn join(parts: &[String]) -> String {
    let lines = parts.iter().flat_map(|it| it.lines());
    let lines = lines.map(str::trim_end).filter(|it| !it.is_empty());
    lines.flat_map(|it| [it, "\n"]).collect()
}

/// Escapes text for the places where HAProxy expands `%`.
fn literal(text: &str) -> String {
    text.replace('%', "%%")
}

/// Returns a line that adds a host to an ACL.
pub(crate) fn host_acl(name: &str, host: &str) -> String {
    let pattern = wildcard_suffix(host).map_or(host.to_owned(), |it| format!("-m end {it}"));
    format!("  acl {name} req.hdr(host),field(1,:) -i {pattern}")
}

fn redirects(route: &Route, options: &Options) -> Vec<String> {
    let mut lines = Vec::new();
    let (http, https) = (options.http_port, options.https_port);
    if (route.redirects_to_https || !route.https_hosts.is_empty()) && http != 0 {
        let mut condition = "is_http_port";
        if !route.redirects_to_https {
            lines.extend(
                route
                    .https_hosts
                    .iter()
                    .map(|host| host_acl("is_https_host", host)),
            );
            condition = "is_http_port is_https_host";
        }
        // With the PROXY protocol, `dst_port` is that of the balancer in front.
        lines.push("  acl is_http_port var(txn.http_port) -m str 1".to_owned());
        if https != 0 {
            // A client that names the HTTP port must be told the HTTPS port.
            lines.push(format!(
                "  http-request redirect prefix https://%[req.hdr(host),field(1,:)]:{https} code 301 \
                 if {condition} {{ req.hdr(host) -m end :{http} }}"
            ));
        }
        lines.push(format!(
            "  http-request redirect scheme https code 301 if {condition}"
        ));
    }
    let hosts = route.all_hosts();
    if let Some(location) = route.root_redirect.as_ref().filter(|_| !hosts.is_empty()) {
        lines.extend(hosts.iter().map(|it| host_acl("is_own_host", it)));
        lines.push(format!(
            "  http-request redirect location '{}' code 301 if is_own_host {{ path / }}",
            literal(location)
        ));
    }
    lines
}

fn rewrites(route: &Route, templates: &Templates<'_>) -> Vec<String> {
    let part = |template, default: &str| {
        templates
            .get(template)
            .unwrap_or_else(|| default.to_owned())
    };
    let mut lines = vec![part(
        "BACKEND_HTTP_OPTIONS",
        "  option forwardfor
  http-request set-header X-Forwarded-Port %[dst_port]
  http-request set-header X-Forwarded-Proto https if { ssl_fc } || { var(txn.tls) -m str 1 }",
    )];
    if route.uses_hsts {
        let header = "  http-response set-header Strict-Transport-Security max-age=15768000";
        lines.push(part("BACKEND_HSTS_OPTIONS", header));
    }
    if let Some(prefix) = &route.strip_prefix {
        let pattern = literal_pattern(prefix.trim_end_matches('/'), true);
        let mut rules = format!("  http-request replace-path '^{pattern}/?(.*)' '/\\1'");
        if let [host] = route.all_hosts()[..]
            && wildcard_suffix(host).is_none()
        {
            rules += &format!("\n  http-request set-header Host {host}");
        }
        lines.push(part("HTTP_BACKEND_PROXYPASS_GLUE", &rules));
    }
    if let Some(prefix) = &route.location_prefix {
        let hosts: Vec<_> = route
            .all_hosts()
            .iter()
            .map(|it| host_pattern(it, true))
            .collect();
        let rule = format!(
            "  http-response replace-header Location \
             '^(https?://({})(:[0-9]+)?)?(/([^/].*)?)$' '{}\\4'",
            hosts.join("|"),
            literal(prefix.trim_end_matches('/')),
        );
        lines.push(part("HTTP_BACKEND_REVPROXY_GLUE", &rule));
    }
    lines
}
