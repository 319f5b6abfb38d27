//! Decides which routes are offered, and who gets a port or a host name that several want.

use crate::{
    Options,
    labels::{self, Request, Route},
    sections::{self, Listener, Sections},
    urls,
    values::{self, PathPrefix, host_pattern, literal_pattern, wildcard_suffix},
};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    path::PathBuf,
    sync::Arc,
};
use tepui_endpoints::{
    Service, Table,
    balancer::{Routes, Urls},
};

/// The most errors reported for one service, which bounds the size of the report.
const MAX_ERRORS: usize = 8;

/// Where marathon-lb's image keeps its default certificate, which labels therefore name.
pub(crate) const MARATHON_LB_CERTIFICATE: &str = "/etc/ssl/cert.pem";

/// Whole host names to backends.
pub(crate) const CHALLENGE_MAP: &str = "acme.map";
pub(crate) const HOST_MAP: &str = "domain2backend.map";
/// Regular expressions for host name and path to backends. The first match counts.
pub(crate) const PATH_MAP: &str = "path2backend.map";
/// The same for wildcard hosts, with and without paths. It applies if the two others have no match.
pub(crate) const WILDCARD_MAP: &str = "wildcard2backend.map";
/// App IDs to backends.
pub(crate) const APP_MAP: &str = "app2backend.map";

/// The service or deployment group that holds each port and host name, and each group's first
/// member.
pub(crate) type Owners = BTreeMap<String, Arc<str>>;

/// What the balancer has found out about its host.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Facts {
    /// Why addresses cannot be bound.
    pub unavailable: BTreeMap<SocketAddr, String>,
    /// The usable copies of each certificate file or directory, or why there are none.
    pub certificates: BTreeMap<PathBuf, Result<Vec<String>, String>>,
    /// The certificates of the HTTPS port.
    pub default_certificates: Vec<String>,
    /// The lines of [`CHALLENGE_MAP`].
    pub challenges: Vec<String>,
    /// The sections that HAProxy has refused, with its reason, by backend name.
    pub refused: BTreeMap<Arc<str>, (Sections, String)>,
}

/// One HAProxy backend.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Backend {
    pub sections: Sections,
    pub port: Option<u16>,
    pub is_http: bool,
    pub source: Source,
}

/// Where a backend's servers come from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Source {
    /// Service keys: one, or the members of a deployment group from oldest to newest.
    pub services: Vec<Arc<str>>,
    /// The index of the services' port.
    pub index: usize,
    pub check_index: Option<usize>,
    /// The number of instances that a deployment group keeps in service.
    pub target_instances: Option<usize>,
}

/// Everything that HAProxy is told, except the servers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Plan {
    /// False until the first table has arrived.
    pub has_table: bool,
    pub certificates: Vec<String>,
    pub backends: BTreeMap<Arc<str>, Arc<Backend>>,
    pub hosts: Vec<String>,
    pub paths: Vec<String>,
    pub wildcards: Vec<String>,
    pub apps: Vec<String>,
    pub challenges: Vec<String>,
    pub routes: Routes,
    pub urls: Arc<Urls>,
    pub owners: Owners,
}

impl Plan {
    /// Returns the name and the lines of each map.
    pub fn maps(&self) -> [(&'static str, &[String]); 5] {
        [
            (HOST_MAP, &self.hosts),
            (PATH_MAP, &self.paths),
            (WILDCARD_MAP, &self.wildcards),
            (APP_MAP, &self.apps),
            (CHALLENGE_MAP, &self.challenges),
        ]
    }

    /// Returns whether this plan has the backend with the same configuration.
    pub fn has(&self, name: &str, backend: &Backend) -> bool {
        self.backends
            .get(name)
            .is_some_and(|it| it.sections == backend.sections)
    }

    /// Returns whether runtime commands are not enough to get from `loaded` to this plan.
    pub fn needs_reload(&self, loaded: &Plan) -> bool {
        self.has_table != loaded.has_table
            || self.certificates != loaded.certificates
            || self.backends.len() != loaded.backends.len()
            || self.backends.iter().any(|(name, it)| !loaded.has(name, it))
    }

    /// Returns whether this plan has new backends, and changes nothing for those of `loaded`.
    pub fn only_adds_to(&self, loaded: &Plan) -> bool {
        let keeps_lines = |new: &[String], old: &[String]| {
            let new: BTreeSet<_> = new.iter().collect();
            old.iter().all(|line| new.contains(line))
        };
        let mut maps = self.maps().into_iter().zip(loaded.maps());
        let mut loaded_backends = loaded.backends.iter();
        loaded.has_table
            && self.backends.len() > loaded.backends.len()
            && loaded_backends.all(|(name, backend)| self.backends.get(name) == Some(backend))
            && self.challenges == loaded.challenges
            && keeps_lines(&self.certificates, &loaded.certificates)
            && maps.all(|((_, new), (_, old))| keeps_lines(new, old))
    }

    pub fn add_error(&mut self, service: &Arc<str>, error: String) {
        let errors = self.routes.errors.entry(service.clone()).or_default();
        if errors.len() < MAX_ERRORS && !errors.contains(&error) {
            errors.push(error);
        }
    }
}

/// The requests of all services that are meant for this balancer, by service key.
#[derive(Debug, Default)]
pub(crate) struct Catalog(BTreeMap<Arc<str>, Member>);

type Member = (Arc<Service>, Request);

/// A service, or the members of a deployment group. A port or host name that several members ask
/// for gets the labels of the first.
struct Unit<'a> {
    id: Arc<str>,
    members: Vec<&'a Member>,
}

/// Returns what a service asks for. A backend has one health check for all its servers, so the
/// templates for it are left out while tasks of a version with other checks run.
fn request(service: &Service, table: &Table, options: &Options) -> Option<Request> {
    let mut request = labels::parse(service, options)?;
    let mut tasks = table.tasks_of(&service.key);
    if options.allow_templates && tasks.any(|it| it.checks(service).0 != service.health_checks) {
        for route in &mut request.routes {
            let templates = &mut route.templates;
            templates.retain(|name, _| !name.ends_with("_HEALTHCHECK_OPTIONS"));
        }
    }
    Some(request)
}

impl Catalog {
    /// Reads the labels of the services that changed. Returns whether a new plan is needed.
    pub fn update(&mut self, before: &Table, table: &Table, options: &Options) -> bool {
        let services = table.changed_services(before);
        let services = services.filter_map(|it| it.after.or(it.before));
        let mut keys: BTreeSet<_> = services.map(|it| &it.key).collect();
        if options.allow_templates {
            let tasks = table.changed_tasks(before);
            let tasks = tasks.filter_map(|it| it.after.or(it.before));
            let services = tasks.filter_map(|it| table.services.get(&it.service));
            let services = services.filter(|it| !it.earlier_checks.is_empty());
            keys.extend(services.map(|it| &it.key));
        }
        let mut has_changed = false;
        for key in keys {
            let old = self.0.remove(key);
            let service = table.services.get(key);
            let new = service.and_then(|it| Some((it.clone(), request(it, table, options)?)));
            has_changed |= old.as_ref().map(|it| &it.1) != new.as_ref().map(|it| &it.1);
            self.0.extend(new.map(|it| (key.clone(), it)));
        }
        has_changed
    }

    pub fn routes(&self) -> impl Iterator<Item = &Route> {
        self.0.values().flat_map(|it| &it.1.routes)
    }

    /// Returns the units, with the oldest version first and other frameworks' services last.
    fn units(&self, owners: &Owners) -> Vec<Unit<'_>> {
        let mut by_id = BTreeMap::<Arc<str>, Vec<_>>::new();
        for entry @ (service, request) in self.0.values() {
            let id = match request.deployment {
                Some(_) => format!("group {} {}", service.framework_id, request.name).into(),
                None => service.key.clone(),
            };
            by_id.entry(id).or_default().push(entry);
        }
        let mut units: Vec<_> = by_id
            .into_iter()
            .map(|(id, members)| Unit { id, members })
            .collect();
        for unit in &mut units {
            // A member without a valid route must not take the group's routes away. Between
            // equal start times the first member stays first, since scaling changes a version.
            let first = owners.get(&*unit.id);
            unit.members.sort_by_key(|(service, it)| {
                (
                    it.routes.is_empty(),
                    it.deployment.as_ref().map(|it| &it.started_at),
                    first != Some(&service.key),
                    &service.version,
                )
            });
        }
        units.sort_by_key(|unit| {
            let (service, _) = unit.members[0];
            (service.version.is_none(), &service.version)
        });
        units
    }

    /// Makes a plan. A service in `owners` keeps a port or host name for as long as it requests it.
    pub fn plan(&self, options: &Options, facts: &Facts, owners: &Owners) -> Plan {
        let addresses = self.routes().filter_map(|it| it.address);
        let wildcards = addresses.filter(|it| it.ip().is_unspecified());
        let mut planner = Planner {
            options,
            facts,
            wildcard_ports: wildcards.map(|it| it.port()).collect(),
            holders: BTreeMap::new(),
            granted: BTreeMap::new(),
            rules: BTreeMap::new(),
            apps: BTreeMap::new(),
            urls: Urls::new(),
            plan: Plan {
                has_table: true,
                certificates: facts.default_certificates.clone(),
                challenges: facts.challenges.clone(),
                ..Plan::default()
            },
        };
        let units = self.units(owners);
        for unit in &units {
            for route in unit.members.iter().flat_map(|it| &it.1.routes) {
                let hosts = host_claims(route).map(|it| it.0);
                for claim in hosts.chain(route.address.map(|it| planner.port_claim(it))) {
                    if owners.get(&claim) == Some(&unit.id) {
                        planner.holders.insert(claim, unit);
                    }
                }
            }
        }
        for unit in &units {
            for member @ (service, request) in &unit.members {
                for error in &request.errors {
                    planner.plan.add_error(&service.key, error.clone());
                }
                // The app ID leads to the HTTP route with the lowest service port.
                let mut routes: Vec<_> = request.routes.iter().collect();
                routes.sort_by_key(|it| it.address.map_or(u16::MAX, |it| it.port()));
                routes
                    .into_iter()
                    .for_each(|it| planner.add(unit, member, it));
            }
            if let (
                service,
                Request {
                    deployment: Some(_),
                    ..
                },
            ) = unit.members[0]
            {
                planner
                    .plan
                    .owners
                    .insert(unit.id.to_string(), service.key.clone());
            }
        }
        planner.finish()
    }
}

/// Returns each pair of host and path, with the text that identifies it among the owners.
fn host_claims(route: &Route) -> impl Iterator<Item = (String, &String, Option<&PathPrefix>)> {
    let labelled = route.hosts.iter().flat_map(move |host| {
        let paths = route.paths.iter().map(Some);
        let paths = paths.chain(route.paths.is_empty().then_some(None));
        paths.map(move |path| (host, path))
    });
    let pairs = route.pairs.iter().map(|(host, path)| (host, path.as_ref()));
    labelled.chain(pairs).map(move |(host, path)| {
        let text = path.map_or("", |it| &it.text);
        let claim = match route.weight.filter(|it| *it != i32::from(path.is_some())) {
            None => format!("{host}{text}"),
            Some(weight) => format!("{host}{text} with weight {weight}"),
        };
        (claim, host, path)
    })
}

struct Rule<'a> {
    weight: i32,
    path: Option<&'a PathPrefix>,
    backend: Arc<str>,
}

struct Planner<'a> {
    options: &'a Options,
    facts: &'a Facts,
    /// The ports that some route wants on all addresses.
    wildcard_ports: BTreeSet<u16>,
    holders: BTreeMap<String, &'a Unit<'a>>,
    /// The service that has got each claim. Two ports of one service can conflict too.
    granted: BTreeMap<String, Arc<str>>,
    rules: BTreeMap<&'a String, Vec<Rule<'a>>>,
    apps: BTreeMap<String, Arc<str>>,
    urls: Urls,
    plan: Plan,
}

impl<'a> Planner<'a> {
    fn port_claim(&self, address: SocketAddr) -> String {
        if address.ip() == self.options.bind || self.wildcard_ports.contains(&address.port()) {
            format!("port {}", address.port())
        } else {
            format!("address {address}")
        }
    }

    /// Returns whether the claim is granted, or false if another member of the unit has it.
    fn claim(
        &mut self,
        unit: &'a Unit<'a>,
        service: &Service,
        claim: String,
    ) -> Result<bool, String> {
        let holder = *self.holders.entry(claim.clone()).or_insert(unit);
        if holder.id == unit.id {
            match self.granted.get(&claim) {
                None => {
                    self.granted.insert(claim, service.key.clone());
                    return Ok(true);
                }
                Some(member) if *member != service.key => return Ok(false),
                Some(_) => {}
            }
        }
        let name = values::clean(&holder.members[0].1.name, "/._- ", '?');
        Err(format!("{claim} is already routed to {name}"))
    }

    fn listener(
        &mut self,
        unit: &'a Unit<'a>,
        service: &Service,
        route: &Route,
    ) -> Result<Option<Listener>, String> {
        let Some(address) = route.address else {
            return Ok(None);
        };
        let (port, index) = (address.port(), route.index);
        let remedy = |it| format!("{it}; choose another service port or set HAPROXY_{index}_PORT");
        let is_elsewhere = address.ip() != self.options.bind
            && !address.ip().is_unspecified()
            && !self.options.bind.is_unspecified();
        if !is_elsewhere && self.options.own_ports().any(|it| it.1 == port) {
            return Err(remedy(format!("port {port} is one of the balancer's own")));
        }
        if !self
            .claim(unit, service, self.port_claim(address))
            .map_err(remedy)?
        {
            return Ok(None);
        }
        if let Some(reason) = self.facts.unavailable.get(&address) {
            return Err(remedy(format!("cannot listen on {address}: {reason}")));
        }
        let (mut certificates, facts) = (Vec::new(), self.facts);
        for path in &route.certificates {
            let unknown = Err(format!("{}: not loaded", path.display()));
            match facts.certificates.get(path).unwrap_or(&unknown) {
                Ok(files) => certificates.extend_from_slice(files),
                Err(_) if path.as_os_str() == MARATHON_LB_CERTIFICATE => {
                    certificates.extend_from_slice(&facts.default_certificates);
                }
                Err(reason) => {
                    let error = format!("HAPROXY_{index}_SSL_CERT: {reason}");
                    self.plan.add_error(&service.key, error);
                }
            }
        }
        if certificates.is_empty() && !route.certificates.is_empty() {
            return Ok(None);
        }
        Ok(Some(Listener {
            address,
            certificates,
        }))
    }

    /// Returns marathon-lb's name for a backend, made unique.
    fn backend_name(&self, (service, request): &Member, route: &Route) -> Arc<str> {
        let app = values::clean(request.name.trim_start_matches('/'), ".-", '_');
        let name = match route.address {
            Some(address) => format!("{app}_{}", address.port()),
            None => format!("{app}_index{}", route.index),
        };
        if !self.plan.backends.contains_key(name.as_str()) {
            return name.into();
        }
        let hash = values::stable_hash(service.key.as_bytes());
        format!("{name}_{hash:x}_{}", route.index).into()
    }

    fn add(&mut self, unit: &'a Unit<'a>, member: &Member, route: &'a Route) {
        let (service, request) = member;
        let name = self.backend_name(member, route);
        let listener = self.listener(unit, service, route).unwrap_or_else(|error| {
            self.plan.add_error(&service.key, error);
            None
        });
        // The route also leads to the tasks of the first member, whose restrictions it must keep.
        let mut guarded = route.clone();
        if let Some(first) = unit.members[0]
            .1
            .routes
            .iter()
            .find(|it| it.index == route.index)
        {
            guarded.auth = first.auth.clone().or(guarded.auth);
            guarded.is_http |= guarded.auth.is_some();
            if !first.allowed_networks.is_empty() {
                guarded.allowed_networks.clone_from(&first.allowed_networks);
            }
        }
        let sections = sections::render(
            &name,
            &request.name,
            &guarded,
            listener.as_ref(),
            self.options,
        );
        if let Some((_, reason)) = self.facts.refused.get(&name).filter(|it| it.0 == sections) {
            let error = format!(
                "HAProxy refuses the labels of port {}: {reason}",
                route.index
            );
            return self.plan.add_error(&service.key, error);
        }
        let mut is_reachable = listener.is_some();
        let (mut seen, mut route_urls) = (BTreeSet::new(), Vec::new());
        for (claim, host, path) in host_claims(route).filter(|it| seen.insert(it.0.clone())) {
            let is_granted = self.claim(unit, service, claim).unwrap_or_else(|error| {
                let error = format!("{error}; choose another host name or path");
                self.plan.add_error(&service.key, error);
                false
            });
            if !is_granted {
                continue;
            }
            let weight = route.weight.unwrap_or(i32::from(path.is_some()));
            let backend = name.clone();
            self.rules.entry(host).or_default().push(Rule {
                weight,
                path,
                backend,
            });
            let path = path.map_or("", |it| &it.text);
            route_urls.extend(urls::host_urls(self.options, route, host, path));
            is_reachable = true;
        }
        route_urls.extend(
            listener
                .iter()
                .map(|it| urls::port_url(self.options, route, it)),
        );
        let has_app_id = route.is_http && service.is_app && !route.is_unlabelled;
        if has_app_id && values::is_word(&request.name, "/._-") {
            let entry = self.apps.entry(request.name.to_ascii_lowercase());
            is_reachable |= *entry.or_insert_with(|| name.clone()) == name;
        }
        if !is_reachable {
            return;
        }
        let has_port = |it: &Request| it.routes.iter().any(|it| it.index == route.index);
        let members: Vec<_> = unit.members.iter().filter(|it| has_port(&it.1)).collect();
        let newest = members[1..].last().and_then(|it| it.1.deployment.as_ref());
        let source = Source {
            services: members.iter().map(|it| it.0.key.clone()).collect(),
            index: route.index,
            check_index: route.check_index,
            target_instances: newest.and_then(|it| it.target_instances),
        };
        self.plan
            .routes
            .services
            .extend(source.services.iter().cloned());
        for service in &source.services {
            self.urls
                .entry(service.clone())
                .or_default()
                .extend(route_urls.iter().cloned());
        }
        let port = listener.map(|it| it.address.port());
        self.plan.backends.insert(
            name,
            Arc::new(Backend {
                sections,
                port,
                is_http: guarded.is_http,
                source,
            }),
        );
    }

    fn finish(self) -> Plan {
        let mut plan = self.plan;
        plan.urls = urls::limit(self.urls);
        let mut hosts = Vec::from_iter(self.rules);
        // The longest wildcard is the most specific.
        hosts.sort_by_key(|it| Reverse(wildcard_suffix(it.0).map(str::len)));
        for (host, mut rules) in hosts {
            rules.sort_by_key(|it| Reverse((it.weight, it.path.map(|it| it.text.len()))));
            let (pattern, is_wildcard) =
                (host_pattern(host, false), wildcard_suffix(host).is_some());
            for Rule { path, backend, .. } in rules {
                let path = path.map(|it| {
                    let end = if it.is_segments { "(/|$)" } else { "" };
                    literal_pattern(&it.text, it.ignores_case) + end
                });
                let (map, key) = match (&path, is_wildcard) {
                    (None, false) => (&mut plan.hosts, host.clone()),
                    (None, true) => (&mut plan.wildcards, format!("^{pattern}(/|$)")),
                    (Some(path), false) => (&mut plan.paths, format!("^{pattern}{path}")),
                    (Some(path), true) => (&mut plan.wildcards, format!("^{pattern}{path}")),
                };
                map.push(format!("{key} {backend}"));
                if path.is_none() {
                    // The whole host takes every request that is left.
                    break;
                }
            }
        }
        plan.apps = self
            .apps
            .iter()
            .map(|(id, it)| format!("{id} {it}"))
            .collect();
        let holders = self.holders.into_iter();
        plan.owners
            .extend(holders.map(|(claim, it)| (claim, it.id.clone())));
        plan
    }
}
