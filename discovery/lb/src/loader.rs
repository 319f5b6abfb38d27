//! Gets a plan into HAProxy: finds out what the host allows, checks the configuration, and writes
//! the files.

use crate::{
    Options,
    certificates::{self, Certificates},
    cluster_certificates::{self, Deliveries},
    config::{CONFIG_FILE, Config},
    plan::{Catalog, Facts, Owners, Plan},
    process::Haproxy,
    servers::Servers,
    values,
    work_dir::WorkDir,
};
use anyhow::{Context as _, Result, bail, ensure};
use std::{
    collections::BTreeSet,
    net::{SocketAddr, TcpListener},
    path::PathBuf,
    sync::{Arc, atomic::AtomicUsize},
};

const OWNERS_FILE: &str = "owners.json";

pub(crate) struct Loader {
    pub options: Options,
    pub haproxy: Haproxy,
    pub facts: Facts,
    /// Whether the health check passes, provided that there is a table.
    pub is_healthy: bool,
    pub deliveries: Option<Deliveries>,
    /// The digest of the delivery that `facts` reflect.
    inspected_digest: String,
    extra: String,
    certificates: Certificates,
    /// The certificates of the HTTPS port.
    default_sources: Vec<PathBuf>,
}

impl Loader {
    /// Checks the options against the host.
    pub async fn new(mut options: Options) -> Result<Loader> {
        let is_domain = values::is_word(&options.domain, ".-_");
        ensure!(
            is_domain,
            "--domain must be a domain name, such as example.com"
        );
        let dir = Arc::new(WorkDir::open(&options.work_dir)?);
        let haproxy = Haproxy::new(options.haproxy.as_deref(), dir)?;
        // All stay open until the last is bound, so that a port given twice is found.
        let bind = |(flag, port)| {
            let address = SocketAddr::new(options.bind, port);
            let context = || format!("cannot listen on {address}; choose another {flag}");
            TcpListener::bind(address).with_context(context)
        };
        options.own_ports().map(bind).collect::<Result<Vec<_>>>()?;
        let extra = options.extra_config.as_ref().map(|path| {
            let context = || format!("cannot read --extra_config {}", path.display());
            tepui_text_file::read(path).with_context(context)
        });
        let extra = extra.transpose()?.unwrap_or_default();
        if let Some(setting) = crate::handover::obstacle(&extra) {
            tracing::info!("requests are not repeated, because --extra_config sets {setting}");
            options.dont_repeat_requests = true;
        }
        let mut loader = Loader {
            extra,
            default_sources: if options.ssl_certs.is_empty() {
                vec![certificates::self_signed(&haproxy, &options.domain)?]
            } else {
                options.ssl_certs.clone()
            },
            options,
            haproxy,
            facts: Facts::default(),
            is_healthy: false,
            deliveries: None,
            inspected_digest: String::new(),
            certificates: Certificates::default(),
        };
        loader.inspect_host(&Catalog::default(), None).await;
        let mut defaults = loader.default_sources.iter();
        if !defaults.any(|source| loader.facts.certificates[source].is_ok()) {
            let errors = loader.facts.certificates.values();
            let errors = Vec::from_iter(errors.filter_map(|it| it.clone().err()));
            bail!("cannot use --ssl_certs {}", errors.join("; "));
        }
        Ok(loader)
    }

    /// Returns who held the ports and host names when the balancer last ran.
    pub fn saved_owners(&self) -> Owners {
        let json = std::fs::read(self.haproxy.dir.path.join(OWNERS_FILE));
        serde_json::from_slice(&json.unwrap_or_default()).unwrap_or_default()
    }

    /// Updates the facts about ports and certificates, and returns whether they changed. `running`
    /// is the plan whose ports HAProxy holds.
    pub async fn inspect_host(&mut self, catalog: &Catalog, running: Option<&Plan>) -> bool {
        let backends = running.iter().flat_map(|it| it.backends.values());
        let held: BTreeSet<_> = backends.filter_map(|it| it.port).collect();
        let addresses = catalog.routes().filter_map(|it| it.address);
        // HAProxy would share a port with another HAProxy without a complaint.
        let new = addresses.filter(|it| !held.contains(&it.port()) || it.ip() != self.options.bind);
        let refusal = |address: SocketAddr| {
            let port = if held.contains(&address.port()) {
                0
            } else {
                address.port()
            };
            Some((
                address,
                TcpListener::bind((address.ip(), port)).err()?.to_string(),
            ))
        };
        let unavailable = new.filter_map(refusal).collect();
        let sources = catalog.routes().flat_map(|it| &it.certificates);
        // Its files are in place before it is delivered.
        let delivery = self
            .deliveries
            .as_ref()
            .map(|deliveries| deliveries.latest.borrow().clone());
        let delivery = delivery.unwrap_or_default();
        // The flag's certificates come first, and so take precedence.
        let mut defaults = self.default_sources.clone();
        defaults.extend(cluster_certificates::source(&self.haproxy.dir));
        let sources = sources.chain(&defaults).cloned().collect();
        let certificates = self.certificates.refresh(sources, &self.haproxy).await;
        let defaults = defaults.iter().flat_map(|source| &certificates[source]);
        self.facts.default_certificates = defaults.flatten().cloned().collect();
        let has_changed = (&unavailable, &certificates, &delivery.challenges)
            != (
                &self.facts.unavailable,
                &self.facts.certificates,
                &self.facts.challenges,
            );
        (self.facts.challenges, self.inspected_digest) = (delivery.challenges, delivery.digest);
        (self.facts.unavailable, self.facts.certificates) = (unavailable, certificates);
        has_changed
    }

    /// Lets the masters know that HAProxy has the facts of the last inspection.
    pub fn confirm_delivery(&self) {
        if let Some(deliveries) = &self.deliveries {
            deliveries
                .loaded
                .send_replace(self.inspected_digest.clone());
        }
    }

    fn config<'a>(&'a self, plan: &'a Plan, servers: &'a Servers) -> Config<'a> {
        Config {
            options: &self.options,
            extra: &self.extra,
            is_healthy: self.is_healthy,
            plan,
            servers,
        }
    }

    /// Checks a configuration. If HAProxy refuses it, notes the backends at fault in the facts and
    /// returns false. `loaded` has backends that are likely to be in order.
    pub async fn check(&mut self, plan: &Plan, servers: &Servers, loaded: &Plan) -> Result<bool> {
        let (config, haproxy) = (self.config(plan, servers), &self.haproxy);
        for (name, _) in plan.maps() {
            if !haproxy.dir.path.join(name).exists() {
                haproxy.dir.write(name, "")?;
            }
        }
        if haproxy.check(&config.render(|_| true)).await?.is_none() {
            return Ok(true);
        }
        if let Some(reason) = haproxy.check(&config.render(|_| false)).await? {
            bail!(
                "HAProxy refuses the configuration without any route; check --extra_config, and \
                 that HAProxy is 2.6 or later: {reason}"
            );
        }
        // Bisects, starting with the backends that are loaded.
        let backends = plan.backends.iter();
        let (old, new): (Vec<_>, Vec<_>) = backends.partition(|it| loaded.has(it.0, it.1));
        let (mut groups, mut accepted, mut refused) =
            (vec![&new[..], &old[..]], BTreeSet::new(), Vec::new());
        while let Some(group) = groups.pop() {
            if group.is_empty() {
                continue;
            }
            let names: BTreeSet<&str> = group.iter().map(|it| &**it.0).collect();
            let text = config.render(|it| accepted.contains(it) || names.contains(it));
            match (haproxy.check(&text).await?, group) {
                (None, _) => accepted.extend(names),
                (Some(reason), &[(name, backend)]) => {
                    refused.push((name.clone(), (backend.sections.clone(), reason)));
                }
                (Some(_), _) => {
                    let (first, second) = group.split_at(group.len() / 2);
                    groups.extend([second, first]);
                }
            }
        }
        let is_accepted = refused.is_empty();
        self.facts.refused.extend(refused);
        Ok(is_accepted)
    }

    /// Writes the files that HAProxy reads when it starts or reloads.
    pub fn save(&self, plan: &Plan, servers: &Servers) -> Result<()> {
        let dir = &self.haproxy.dir;
        for (name, lines) in plan.maps() {
            dir.write(
                name,
                lines.iter().flat_map(|it| [it, "\n"]).collect::<String>(),
            )?;
        }
        dir.write(OWNERS_FILE, serde_json::to_vec(&plan.owners)?)?;
        dir.write(CONFIG_FILE, self.config(plan, servers).render(|_| true))
    }

    /// Returns the counter of certificate files that are unusable or have expired.
    pub fn bad_certificate_files(&self) -> Arc<AtomicUsize> {
        self.certificates.bad_files.clone()
    }

    pub fn remove_unused_certificates(&self) {
        self.certificates.remove_unused(&self.haproxy.dir.path);
    }
}
