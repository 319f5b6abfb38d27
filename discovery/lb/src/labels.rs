//! Turns a service's labels and `routes` into one [`Route`] for each port that this balancer serves.

use crate::{
    ConsulMode, Options, templates,
    values::{self, Auth, Parsed, PathPrefix},
};
use serde_json::Value;
use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    path::PathBuf,
};
use tepui_endpoints::{Protocol, Service};

/// The labels `HAPROXY_{n}_NAME` that hold data.
const LABELS: &[&str] = &[
    "AUTH",
    "BACKEND_HEALTHCHECK_PORT_INDEX",
    "BACKEND_HTTP2",
    "BACKEND_NETWORK_ALLOWED_ACL",
    "BACKEND_WEIGHT",
    "BALANCE",
    "BIND_ADDR",
    "BIND_OPTIONS",
    "ENABLED",
    "GROUP",
    "HTTP_BACKEND_PROXYPASS_PATH",
    "HTTP_BACKEND_REDIR",
    "HTTP_BACKEND_REVPROXY_PATH",
    "MODE",
    "PATH",
    "PORT",
    "REDIRECT_TO_HTTPS",
    "SSL_CERT",
    "STICKY",
    "USE_HSTS",
    "VHOST",
];

/// The group of the balancers that serve `routes` without a group label.
pub(crate) const DEFAULT_GROUP: &str = "external";

/// What a service asks of this balancer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Request {
    /// The service's name, or that of its deployment group.
    pub name: String,
    pub deployment: Option<Deployment>,
    pub routes: Vec<Route>,
    pub errors: Vec<String>,
}

/// A service's part in a blue-green deployment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Deployment {
    /// An ISO 8601 time, which sorts as text.
    pub started_at: String,
    pub target_instances: Option<usize>,
}

/// How one port of a service is offered.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Route {
    pub index: usize,
    pub is_http: bool,
    /// Whether the tasks speak HTTP/2 without TLS, as gRPC servers do.
    pub uses_http2: bool,
    /// Where the service port listens.
    pub address: Option<SocketAddr>,
    pub certificates: Vec<PathBuf>,
    pub bind_options: Option<String>,
    pub hosts: Vec<String>,
    pub paths: Vec<PathPrefix>,
    /// The hosts and paths of the service's `routes`. Unlike those above, they are not combined.
    pub pairs: Vec<(String, Option<PathPrefix>)>,
    /// Whether only `routes` bring the port to this balancer, so that the app ID does not lead to it.
    pub is_unlabelled: bool,
    /// Among the routes that match a request, the one with the highest weight gets it. The default
    /// is 1 with a path, and else 0.
    pub weight: Option<i32>,
    pub balance: String,
    pub is_sticky: bool,
    pub redirects_to_https: bool,
    /// The hosts of the `routes` with `https`, which are redirected even without the above.
    pub https_hosts: BTreeSet<String>,
    pub uses_hsts: bool,
    pub auth: Option<Auth>,
    pub allowed_networks: Vec<String>,
    pub strip_prefix: Option<String>,
    pub location_prefix: Option<String>,
    pub root_redirect: Option<String>,
    /// The index of the port to which HAProxy connects to check a server.
    pub check_index: Option<usize>,
    /// Raw configuration by template name.
    pub templates: BTreeMap<String, String>,
    /// The app's health check of this port, if a template may refer to it.
    pub health_check: Option<Value>,
}

impl Route {
    /// Returns the host names of the labels, and then those that only `routes` have.
    pub fn all_hosts(&self) -> Vec<&String> {
        let mut hosts = Vec::from_iter(&self.hosts);
        for (host, _) in &self.pairs {
            if !hosts.contains(&host) {
                hosts.push(host);
            }
        }
        hosts
    }
}

/// Returns what a service asks for, or `None` if it is not for this balancer.
pub(crate) fn parse(service: &Service, options: &Options) -> Option<Request> {
    let mut request = Request {
        name: service.name.clone(),
        ..Request::default()
    };
    for index in 0..service.ports.len() {
        let port = Port {
            service,
            options,
            index,
        };
        match port.route(&mut request.errors) {
            Ok(route) => request.routes.extend(route),
            Err(error) => request.errors.push(error),
        }
    }
    let is_in_group = label(service, "HAPROXY_GROUP").is_some_and(|it| has_group(options, it));
    if is_in_group && service.ports.is_empty() {
        let error = "HAPROXY_GROUP is set, but the service has no port";
        request.errors.push(error.to_owned());
    }
    if has_group(
        options,
        label(service, "HAPROXY_GROUP").unwrap_or(DEFAULT_GROUP),
    ) {
        for (position, route) in service.routes.iter().enumerate() {
            let port = route.port_index.and_then(|it| service.ports.get(it));
            if port.is_none_or(|it| it.protocols == [Protocol::Udp]) {
                let error = format!("routes[{position}].port: expected a TCP port of the service");
                request.errors.push(error);
            }
        }
    }
    if request.routes.is_empty() && request.errors.is_empty() {
        return None;
    }
    if let Some(group) = label(service, "HAPROXY_DEPLOYMENT_GROUP") {
        let target = label(service, "HAPROXY_DEPLOYMENT_TARGET_INSTANCES").map(str::parse);
        let target_instances = target.transpose().unwrap_or_else(|_| {
            let error = "HAPROXY_DEPLOYMENT_TARGET_INSTANCES is ignored: expected a number";
            request.errors.push(error.to_owned());
            None
        });
        let started_at = label(service, "HAPROXY_DEPLOYMENT_STARTED_AT");
        request.name = format!("/{}", group.trim_start_matches('/'));
        request.deployment = Some(Deployment {
            started_at: started_at.unwrap_or_default().to_owned(),
            target_instances,
        });
    }
    Some(request)
}

/// Returns a label's value. An empty label counts as absent.
fn label<'a>(service: &'a Service, key: &str) -> Option<&'a str> {
    let value = service.labels.get(key).map(|it| it.trim());
    value.filter(|it| !it.is_empty())
}

fn has_group(options: &Options, groups: &str) -> bool {
    let is_named = |own: &String| groups.split(',').any(|it| it.trim() == own);
    options.group.iter().any(|it| it == "*" || is_named(it))
}

struct Port<'a> {
    service: &'a Service,
    options: &'a Options,
    index: usize,
}

impl Port<'_> {
    fn key(&self, name: &str) -> String {
        format!("HAPROXY_{}_{name}", self.index)
    }

    fn get<T>(&self, name: &str, parse: impl Fn(&str) -> Parsed<T>) -> Result<Option<T>, String> {
        let key = self.key(name);
        let Some(text) = label(self.service, &key) else {
            return Ok(None);
        };
        parse(text).map(Some).map_err(|expected| {
            let shown: String = text.chars().take(60).collect();
            match name {
                "AUTH" => format!("{key}: expected {expected}"),
                _ => format!("{key}: expected {expected}, found {shown:?}"),
            }
        })
    }

    fn flag(&self, name: &str) -> Result<bool, String> {
        Ok(self.get(name, values::boolean)?.unwrap_or(false))
    }

    /// Returns the name that haproxy-consul's labels give the port.
    fn labelled_name(&self) -> Option<&str> {
        let name = label(self.service, &format!("HTTP_PORT_IDX_{}_NAME", self.index));
        name.filter(|_| label(self.service, "HAPROXY_HTTP") == Some("true"))
    }

    /// Returns the name under which mesos-consul registers the port.
    fn consul_name(&self) -> String {
        let parts: Vec<_> = self.service.name.rsplit('/').collect();
        let task_name = if self.service.is_app {
            parts.join(".").trim_end_matches('.').to_owned()
        } else {
            self.service.name.clone()
        };
        let name = label(self.service, "overrideTaskName").unwrap_or(&task_name);
        let name = values::clean(name, "_-", '-').replace('_', "");
        match self.index {
            0 => name,
            index => format!("{name}-port{}", index + 1),
        }
    }

    fn groups(&self) -> Option<&str> {
        label(self.service, &self.key("GROUP")).or(label(self.service, "HAPROXY_GROUP"))
    }

    /// Returns the valid `routes` to this port, if they are for this balancer.
    fn pairs(&self, notes: &mut Vec<String>) -> Vec<(String, Option<PathPrefix>)> {
        let is_served = has_group(self.options, self.groups().unwrap_or(DEFAULT_GROUP));
        let routes = self.service.routes.iter().enumerate();
        let routes = routes.filter(|it| is_served && it.1.port_index == Some(self.index));
        let pairs = routes.filter_map(|(position, it)| {
            let note = |expected| notes.push(format!("routes[{position}]: expected {expected}"));
            values::route(&it.host, it.path.as_deref())
                .map_err(note)
                .ok()
        });
        pairs.collect()
    }

    /// Returns whether labels or flags select the port for this balancer.
    fn is_selected(&self) -> bool {
        if let Some(groups) = self.groups() {
            return has_group(self.options, groups);
        }
        let takes_all = self.options.group.iter().any(|it| it == "*");
        let has_labels = self.own_labels().next().is_some();
        self.labelled_name().is_some()
            || (takes_all && (self.service.is_app || has_labels))
            || match self.options.haproxy_consul {
                Some(ConsulMode::Consul) => true,
                Some(ConsulMode::Marathon) => self.service.is_app,
                None => false,
            }
    }

    /// Returns the names and values of the labels `HAPROXY_{n}_NAME`.
    fn own_labels(&self) -> impl Iterator<Item = (&str, &String)> {
        let prefix = self.key("");
        let labels = self.service.labels.range(prefix.clone()..);
        labels.map_while(move |(key, value)| Some((key.strip_prefix(&prefix)?, value)))
    }

    fn consul_host(&self, is_tcp: bool) -> Result<Vec<String>, String> {
        let names_all = self.options.haproxy_consul == Some(ConsulMode::Consul) && !is_tcp;
        let name = self.labelled_name().map(str::to_owned);
        let Some(name) = name.or_else(|| names_all.then(|| self.consul_name())) else {
            return Ok(Vec::new());
        };
        let host = values::hosts(&format!("{name}.{}", self.options.domain));
        let host = host.ok().filter(|it| it.len() == 1);
        host.ok_or_else(|| format!("HTTP_PORT_IDX_{}_NAME: expected a host name", self.index))
    }

    fn templates(&self, notes: &mut Vec<String>) -> Result<BTreeMap<String, String>, String> {
        let mut found = BTreeMap::new();
        for (name, text) in self.own_labels().filter(|it| !LABELS.contains(&it.0)) {
            let key = self.key(&values::clean(name, "_", '?'));
            if !templates::is_template(name) {
                notes.push(format!("{key} is ignored: there is no such label"));
            } else if !self.options.allow_templates {
                return Err(format!(
                    "{key} is raw HAProxy configuration: remove it, or start the balancer with \
                     --allow_templates"
                ));
            } else {
                templates::check(name, text).map_err(|it| format!("{key}: {it}"))?;
                found.insert(name.to_owned(), text.clone());
            }
        }
        Ok(found)
    }

    /// Returns the app's network health check of the port with this index.
    fn health_check(&self, index: usize) -> Option<&Value> {
        self.service.health_checks.iter().find(|it| {
            let port_index = it["portIndex"].as_u64().unwrap_or(0);
            it["protocol"] != "COMMAND" && it["port"].is_null() && port_index == index as u64
        })
    }

    /// Returns the port's route. Problems that leave it usable are added to `notes`.
    fn route(&self, notes: &mut Vec<String>) -> Result<Option<Route>, String> {
        let (port, options) = (&self.service.ports[self.index], self.options);
        let (mut pairs, is_unlabelled) = (self.pairs(notes), !self.is_selected());
        if (is_unlabelled && pairs.is_empty()) || port.protocols == [Protocol::Udp] {
            return Ok(None);
        }
        let is_enabled = self.get("ENABLED", values::boolean)?;
        if !is_enabled.unwrap_or(!options.strict_mode) {
            return Ok(None);
        }
        let mode = self.get("MODE", values::is_http)?;
        let mut hosts = self.get("VHOST", values::hosts)?.unwrap_or_default();
        hosts.extend(self.consul_host(mode == Some(false))?);
        // As in marathon-lb, `MESOS_HTTP` does not count.
        let has_http_check =
            (self.health_check(self.index)).is_some_and(|it| it["protocol"] == "HTTP");
        let uses_http2 = self.flag("BACKEND_HTTP2")?;
        let has_hosts = !hosts.is_empty() || !pairs.is_empty();
        let is_http = mode.unwrap_or(has_hosts || has_http_check || uses_http2);
        if !is_http && has_hosts {
            (hosts, pairs) = (Vec::new(), Vec::new());
            let key = self.key("MODE");
            notes.push(format!("{key} is tcp, but virtual hosts need http"));
        }
        let auth = self.get("AUTH", values::auth)?;
        if auth.is_some() && !is_http {
            let (auth, mode) = (self.key("AUTH"), self.key("MODE"));
            return Err(format!("{auth} needs HTTP: set {mode} to http"));
        }
        let number = self.get("PORT", values::port)?;
        let service_port = port.service_port.filter(|_| !is_unlabelled);
        let number = number.or(service_port).filter(|it| *it != 0);
        if number.is_none() && hosts.is_empty() && !(is_http && self.service.is_app) {
            let (port, host) = (self.key("PORT"), self.key("VHOST"));
            return match self.index {
                0 => Err(format!("port 0 has no service port: set {port} or {host}")),
                _ => Ok(None),
            };
        }
        let ip = self.get("BIND_ADDR", values::bind_address)?.flatten();
        let paths = self.get("PATH", values::paths)?.unwrap_or_default();
        let weight = self.get("BACKEND_WEIGHT", |it| it.parse().or(Err("an integer")))?;
        let check_index = self.get("BACKEND_HEALTHCHECK_PORT_INDEX", |text| {
            let index = text
                .parse()
                .ok()
                .filter(|it| *it < self.service.ports.len());
            index.ok_or("the index of one of the service's ports")
        })?;
        let health_check = self.health_check(check_index.unwrap_or(self.index));
        let bind_options = self.get("BIND_OPTIONS", |it| {
            if options.allow_templates {
                Ok(it.to_owned())
            } else {
                values::bind_options(it)
            }
        })?;
        let networks = self.get("BACKEND_NETWORK_ALLOWED_ACL", values::networks)?;
        let certificates = self.get("SSL_CERT", values::certificates)?;
        let balance = self.get("BALANCE", values::balance)?;
        // These algorithms go by open connections, so they would not give canaries their share.
        let has_share = self.service.canary.is_some_and(|it| it.weight > 0);
        let balance = balance.filter(|it| !has_share || !matches!(&**it, "leastconn" | "first"));
        let templates = self.templates(notes)?;
        let secure = self
            .service
            .routes
            .iter()
            .filter(|route| route.https && options.https_port != 0);
        let secure = secure
            .map(|route| &route.host)
            .filter(|host| pairs.iter().any(|(own, _)| own == *host));
        Ok(Some(Route {
            index: self.index,
            https_hosts: secure.cloned().collect(),
            is_http,
            uses_http2: uses_http2 && is_http,
            address: number.map(|it| SocketAddr::new(ip.unwrap_or(options.bind), it)),
            certificates: certificates.unwrap_or_default(),
            bind_options,
            hosts,
            pairs,
            is_unlabelled,
            weight: weight.filter(|it| *it != 0),
            paths,
            balance: balance.unwrap_or_else(|| "roundrobin".to_owned()),
            is_sticky: self.flag("STICKY")? && is_http,
            redirects_to_https: self.flag("REDIRECT_TO_HTTPS")? || options.force_https,
            uses_hsts: self.flag("USE_HSTS")?,
            auth,
            allowed_networks: networks.unwrap_or_default(),
            strip_prefix: self.get("HTTP_BACKEND_PROXYPASS_PATH", values::path)?,
            location_prefix: self.get("HTTP_BACKEND_REVPROXY_PATH", values::path)?,
            root_redirect: self.get("HTTP_BACKEND_REDIR", values::location)?,
            check_index: check_index.or(health_check.map(|_| self.index)),
            health_check: health_check.filter(|_| !templates.is_empty()).cloned(),
            templates,
        }))
    }
}
