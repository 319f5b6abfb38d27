//! marathon-lb's template labels: raw configuration with `{placeholders}`.

use crate::{labels::Route, values};

/// The templates that replace a part of a route's own sections.
const SECTION_TEMPLATES: &[&str] = &[
    "BACKEND_HEAD",
    "BACKEND_HSTS_OPTIONS",
    "BACKEND_HTTP_HEALTHCHECK_OPTIONS",
    "BACKEND_HTTP_OPTIONS",
    "BACKEND_SERVER_HTTP_HEALTHCHECK_OPTIONS",
    "BACKEND_SERVER_OPTIONS",
    "BACKEND_SERVER_TCP_HEALTHCHECK_OPTIONS",
    "BACKEND_STICKY_OPTIONS",
    "BACKEND_TCP_HEALTHCHECK_OPTIONS",
    "FRONTEND_BACKEND_GLUE",
    "FRONTEND_HEAD",
    "HTTP_BACKEND_NETWORK_ALLOWED_ACL",
    "HTTP_BACKEND_PROXYPASS_GLUE",
    "HTTP_BACKEND_REVPROXY_GLUE",
    "TCP_BACKEND_NETWORK_ALLOWED_ACL",
    "USERLIST_HEAD",
];

/// The templates that replace a route's rule in the HTTP, HTTPS and app ID frontends. Those for
/// virtual hosts also exist with each of the [`VARIANTS`].
pub(crate) const RULE_TEMPLATES: [&str; 3] = [
    "HTTP_FRONTEND_ACL",
    "HTTPS_FRONTEND_ACL",
    "HTTP_FRONTEND_APPID_ACL",
];
pub(crate) const VARIANTS: [&str; 4] = ["", "_WITH_PATH", "_WITH_AUTH", "_WITH_AUTH_AND_PATH"];

/// How every server line begins. Only the options after it can be changed.
const SERVER_PREFIX: &str = "server {serverName} {host_ipv4}:{port}";

/// Returns whether marathon-lb has a template of this name, or of its family.
pub(crate) fn is_template(name: &str) -> bool {
    let families = [
        "HTTP_FRONTEND_",
        "HTTPS_FRONTEND_",
        "HTTPS_GROUPED_",
        "MAP_HTTP",
        "BACKEND_REDIRECT_HTTP_TO_HTTPS",
    ];
    SECTION_TEMPLATES.contains(&name) || families.iter().any(|it| name.starts_with(it))
}

/// Returns whether a route's backend must see the client's own connection, because a template
/// refers to that or to the frontend, or has its own retry rules.
pub(crate) fn needs_client_connection(route: &Route) -> bool {
    let words = ["ssl_", "fc_", "fe_", "var(", "capture.", "retry-on"];
    let mut texts = route
        .templates
        .iter()
        .filter(|it| it.0.contains("BACKEND_"));
    texts.any(|(_, text)| words.iter().any(|it| text.contains(it)))
}

/// Checks that a template can be applied.
pub(crate) fn check(name: &str, text: &str) -> Result<(), String> {
    let is_rule = |rule: &&str| {
        name.strip_prefix(rule)
            .is_some_and(|it| VARIANTS.contains(&it))
    };
    if !SECTION_TEMPLATES.contains(&name) && !RULE_TEMPLATES.iter().any(is_rule) {
        return Err(
            "not supported: give the whole rule in HTTP_FRONTEND_ACL or \
                    HTTPS_FRONTEND_ACL"
                .to_owned(),
        );
    }
    if name == "BACKEND_SERVER_OPTIONS" && !text.trim().starts_with(SERVER_PREFIX) {
        return Err(format!("must start with {SERVER_PREFIX:?}"));
    }
    if name.starts_with("BACKEND_SERVER_") && text.trim().contains(['\n', '\r', ';']) {
        return Err("must be one line without a semicolon".to_owned());
    }
    Ok(())
}

/// The templates of one route, with the values of their placeholders.
pub(crate) struct Templates<'a> {
    route: &'a Route,
    values: Vec<(&'static str, String)>,
}

impl<'a> Templates<'a> {
    /// `tls` is the part of the `bind` line that names the certificates.
    pub fn new(route: &'a Route, backend: &str, app_id: &str, tls: &str) -> Templates<'a> {
        if route.templates.is_empty() {
            let values = Vec::new();
            return Templates { route, values };
        }
        let text = |it: Option<&String>| it.cloned().unwrap_or_default();
        let check = |key: &str, default| {
            let value = route.health_check.as_ref().and_then(|it| it[key].as_u64());
            value.unwrap_or(default)
        };
        let path = route
            .health_check
            .as_ref()
            .and_then(|it| it["path"].as_str());
        let path = path.and_then(|it| values::location(it).ok());
        let ignores_case = route.paths.iter().any(|it| it.ignores_case);
        let paths = route.paths.iter().map(|it| it.text.as_str());
        let paths: Vec<_> = ignores_case
            .then_some("-i")
            .into_iter()
            .chain(paths)
            .collect();
        let (auth, address) = (route.auth.as_ref(), route.address);
        let bind_options = route.bind_options.as_ref().map(|it| format!(" {it}"));
        let failures = check("maxConsecutiveFailures", 3);
        let values = vec![
            ("backend", backend.to_owned()),
            ("appId", values::clean(app_id, "/._-", '_')),
            ("cleanedUpAppId", values::clean(app_id, "-", '_')),
            (
                "mode",
                if route.is_http { "http" } else { "tcp" }.to_owned(),
            ),
            ("balance", route.balance.clone()),
            (
                "bindAddr",
                address.map(|it| it.ip().to_string()).unwrap_or_default(),
            ),
            (
                "servicePort",
                address.map(|it| it.port().to_string()).unwrap_or_default(),
            ),
            ("sslCert", tls.to_owned()),
            ("bindOptions", bind_options.unwrap_or_default()),
            ("hostname", route.hosts.join(" ")),
            ("cleanedUpHostname", values::clean(backend, "-", '_')),
            ("path", paths.join(" ")),
            ("proxypath", text(route.strip_prefix.as_ref())),
            ("rootpath", text(route.location_prefix.as_ref())),
            ("network_allowed", route.allowed_networks.join(" ")),
            ("realm", text(auth.map(|it| &it.realm))),
            ("user", text(auth.map(|it| &it.user))),
            ("passwd", text(auth.map(|it| &it.hash))),
            ("healthCheckPath", path.unwrap_or_else(|| "/".to_owned())),
            (
                "healthCheckTimeoutSeconds",
                check("timeoutSeconds", 20).to_string(),
            ),
            (
                "healthCheckIntervalSeconds",
                check("intervalSeconds", 60).to_string(),
            ),
            (
                "healthCheckGracePeriodSeconds",
                check("gracePeriodSeconds", 300).to_string(),
            ),
            ("healthCheckMaxConsecutiveFailures", failures.to_string()),
            ("healthCheckFalls", failures.saturating_add(1).to_string()),
            // These differ by server, and are added to each server's line.
            ("healthCheckPortOptions", String::new()),
            ("healthCheckOptions", String::new()),
            ("cookieOptions", String::new()),
            ("otherOptions", String::new()),
        ];
        Templates { route, values }
    }

    /// Returns the expanded template, if the route has it.
    pub fn get(&self, name: &str) -> Option<String> {
        self.route.templates.get(name).map(|it| self.expand(it))
    }

    /// Returns the template for the protocol of the route's health check: `*` in `name` stands for
    /// `HTTP` or `TCP`.
    pub fn for_health_check(&self, name: &str) -> Option<String> {
        let protocol = self.route.health_check.as_ref()?["protocol"].as_str();
        let is_tcp = protocol.is_some_and(|it| it.ends_with("TCP"));
        self.get(&name.replace('*', if is_tcp { "TCP" } else { "HTTP" }))
    }

    /// Returns the options for every server. Servers added at run time do not inherit
    /// `default-server`, so its options are repeated.
    pub fn server_options(&self, section: &str) -> String {
        let lines = section.lines();
        let defaults = lines.filter_map(|it| it.trim().strip_prefix("default-server"));
        let mut options: String = defaults.collect();
        if let Some(line) = self.route.templates.get("BACKEND_SERVER_OPTIONS") {
            options += &self.expand(line.trim().trim_start_matches(SERVER_PREFIX));
        }
        options
    }

    /// Follows Python's `str.format`. An unknown placeholder stays, for HAProxy to refuse.
    fn expand(&self, mut text: &str) -> String {
        let mut result = String::new();
        while let Some(start) = text.find(['{', '}']) {
            result += &text[..start];
            let (brace, rest) = text[start..].split_at(1);
            let placeholder = rest.split_once('}').filter(|_| brace == "{");
            let known = placeholder.and_then(|(name, after)| {
                let (_, value) = self.values.iter().find(|it| it.0 == name)?;
                Some((value.as_str(), after))
            });
            let (value, after) = known.unwrap_or((brace, rest.strip_prefix(brace).unwrap_or(rest)));
            result += value;
            text = after;
        }
        result + text
    }
}
