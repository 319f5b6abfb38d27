//! Network namespaces that the agent manages: those on CNI networks, and those on Docker networks
//! that process tasks or groups use.
//!
//! Each has a directory, named after the container that owns it, with the pinned namespace, the
//! files for `/etc` and a [record](NetworkRecord). The record is on disk before anything else is
//! created and is deleted last, so a network can be released after any crash.

mod cni_config;
mod cni_result;
mod etc_files;
mod namespace;
mod overlay;
mod plan;
mod plugins;
mod record;
mod release;
mod repair;

pub(crate) use etc_files::ETC_FILES;
pub use overlay::{AddressTable, ClosedSubnets, VirtualNetworks};
pub(crate) use plan::{has_own_network, named_networks};

use crate::{
    blocking_io::run_blocking_with_timeout,
    cluster_dns::ClusterDns,
    dns::{DefaultDns, DnsSettings},
    docker::PauseContainers,
    event::StartedContainer,
    process::LaunchError,
    spec::{ContainerSpec, ContainerizerKind},
};
use parking_lot::Mutex;
use plan::NetworkPlan;
use plugins::PluginRunner;
use record::NetworkRecord;
use std::{
    collections::BTreeMap,
    fs::{self, DirBuilder},
    io,
    net::{IpAddr, Ipv4Addr},
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tepui_network::{Lease, bridge};

/// Configuration of container networks.
#[derive(Clone, Debug)]
pub struct NetworkConfig {
    /// Directory for the state of networks. It must survive a reboot, as allocated addresses do.
    pub state_dir: PathBuf,
    /// `--network_cni_config_dir`, which is read at each launch.
    pub config_dir: Option<PathBuf>,
    /// `--network_cni_plugins_dir`: directories, separated by colons.
    pub plugins_path: String,
    /// How long a plugin may run before it is killed.
    pub plugin_timeout: Duration,
    /// `--default_container_dns`.
    pub dns: DefaultDns,
    /// `--cluster_dns`.
    pub cluster_dns: ClusterDns,
    /// `--cluster_dns_domain`.
    pub cluster_domain: String,
    /// The address at which other hosts reach this one.
    pub host_address: IpAddr,
}

impl NetworkConfig {
    /// Returns a configuration without CNI networks, and with the usual plugin directories.
    pub fn new(state_dir: PathBuf) -> NetworkConfig {
        NetworkConfig {
            state_dir,
            config_dir: None,
            plugins_path: "/opt/cni/bin:/usr/lib/cni:/usr/libexec/cni".into(),
            plugin_timeout: Duration::from_secs(60),
            dns: DefaultDns::default(),
            cluster_dns: ClusterDns::default(),
            cluster_domain: "mesos".into(),
            host_address: Ipv4Addr::LOCALHOST.into(),
        }
    }
}

/// What a container needs to start in a managed network.
#[derive(Clone, Debug)]
pub(crate) struct JoinedNetwork {
    /// The directory with the [`ETC_FILES`].
    pub dir: PathBuf,
    /// The pinned namespace.
    pub namespace: PathBuf,
    pub hostname: String,
    /// For a Docker container: the name of a running one in the namespace. The engine can join a
    /// namespace in no other way.
    pub docker_peer: Option<String>,
}

/// Who provides `mesos-bridge` if no CNI configuration has that name. The containers that the engine
/// runs always get its default bridge.
#[derive(Clone, Copy, Debug)]
pub(crate) enum BridgeProvider {
    Agent,
    /// The agent if the host has the programs for it, and else the engine.
    AgentOrEngine,
    Engine,
}

/// The managed networks of an agent.
pub(crate) struct Networks {
    config: NetworkConfig,
    pub virtual_networks: Arc<VirtualNetworks>,
    pause: Option<PauseContainers>,
    /// By the ID of the owning container. The caller that removes an entry releases the network.
    entries: Mutex<BTreeMap<String, NetworkEntry>>,
}

#[derive(Debug, Default)]
struct NetworkEntry {
    addresses: Vec<String>,
    pause: PauseRole,
    /// Of its virtual networks, by name.
    leases: Vec<(String, Lease)>,
}

/// The purpose of a network's pause container.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum PauseRole {
    /// There is none, or it has been removed.
    #[default]
    Absent,
    /// It is on a Docker network, which disconnects the namespace when it exits.
    Connection,
    /// It only lets Docker containers join a CNI network.
    Spare,
}

impl From<&NetworkRecord> for NetworkEntry {
    fn from(record: &NetworkRecord) -> NetworkEntry {
        let leases = record.attachments.iter().filter_map(|it| {
            let lease = it.plugins.first()?.get(Lease::KEY)?.clone();
            Some((it.network.clone(), serde_json::from_value(lease).ok()?))
        });
        NetworkEntry {
            leases: leases.collect(),
            addresses: record.addresses.clone(),
            pause: match (record.has_pause, record.attachments.is_empty()) {
                (false, _) => PauseRole::Absent,
                (true, true) => PauseRole::Connection,
                (true, false) => PauseRole::Spare,
            },
        }
    }
}

impl Networks {
    /// Loads the networks of an earlier run.
    pub fn open(config: &NetworkConfig, pause: Option<PauseContainers>) -> io::Result<Arc<Self>> {
        let mut config = config.clone();
        // Shims and the Docker engine have other working directories.
        config.state_dir = std::path::absolute(&config.state_dir)?;
        let dirs = match fs::read_dir(&config.state_dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            other => Some(other?),
        };
        let entries = dirs.into_iter().flatten().flatten().filter_map(|dir| {
            let record = NetworkRecord::read(&dir.path()).unwrap_or_default();
            Some((dir.file_name().into_string().ok()?, (&record).into()))
        });
        Ok(Arc::new(Networks {
            entries: Mutex::new(entries.collect()),
            virtual_networks: VirtualNetworks::new(&config).into(),
            config,
            pause,
        }))
    }

    /// Returns the IDs of the containers that own a network.
    pub fn owners(&self) -> Vec<String> {
        self.entries.lock().keys().cloned().collect()
    }

    /// Returns the addresses in the network of container `id`, if it owns one.
    pub fn addresses(&self, id: &str) -> Option<Vec<String>> {
        Some(self.entries.lock().get(id)?.addresses.clone())
    }

    /// Sets up the networks that a container names. Returns false if that is left to the Docker
    /// engine. Not cancel safe. After an error, call [`Networks::release`].
    pub async fn create(
        &self,
        spec: &ContainerSpec,
        bridge_provider: BridgeProvider,
        is_killed: impl Fn() -> bool,
    ) -> Result<bool, LaunchError> {
        let has_images = spec.kind == ContainerizerKind::Docker || spec.has_image_members;
        let names: Vec<&str> = named_networks(spec).map(|it| it.name()).collect();
        let mut generated = self
            .virtual_networks
            .cni_configs(&names)
            .await
            .map_err(LaunchError::runtime)?;
        let failed = |problem| {
            let names = names.join("', '");
            LaunchError::runtime(format!("Failed to join the network '{names}': {problem}"))
        };
        if !has_images && names.contains(&bridge::NAME) && self.provides_bridge(bridge_provider) {
            let config = self
                .virtual_networks
                .bridge_config(names[0] == bridge::NAME);
            generated.insert(bridge::NAME.to_owned(), config.await.map_err(failed)?);
        }
        let plan = plan::plan(spec, &self.config, generated).map_err(LaunchError::invalid)?;
        let (attachments, has_pause) = match plan {
            NetworkPlan::Engine => return Ok(false),
            NetworkPlan::Pause => (Vec::new(), true),
            NetworkPlan::Cni(attachments) => (attachments, has_images),
        };
        let hostname = plan::hostname(spec).map_err(LaunchError::invalid)?;
        let record = NetworkRecord {
            attachments,
            has_pause,
            addresses: Vec::new(),
        };
        let created = self.set_up(spec, record, &hostname, is_killed).await;
        created.map(|()| true).map_err(failed)
    }

    /// Returns whether `mesos-bridge` means the built-in bridge.
    fn provides_bridge(&self, provider: BridgeProvider) -> bool {
        // The plan reports an unreadable configuration.
        let defines_it = |dir: &PathBuf| !matches!(cni_config::find(dir, bridge::NAME), Ok(None));
        let is_provider = match provider {
            BridgeProvider::Agent => true,
            BridgeProvider::AgentOrEngine => self.virtual_networks.check_bridge_programs().is_ok(),
            BridgeProvider::Engine => false,
        };
        is_provider && !self.config.config_dir.as_ref().is_some_and(defines_it)
    }

    async fn set_up(
        &self,
        spec: &ContainerSpec,
        mut record: NetworkRecord,
        hostname: &str,
        is_killed: impl Fn() -> bool,
    ) -> Result<(), String> {
        let id = &spec.container_id;
        let dir = self.config.state_dir.join(id);
        let is_cni = !record.attachments.is_empty();
        let not_cni = if is_cni {
            ""
        } else {
            "it is not in `tepui network list`, and no file in --network_cni_config_dir defines \
                 it, so it means a Docker network: "
        };
        if record.has_pause && self.pause.is_none() {
            return Err(format!("{not_cni}Docker is disabled by --containerizers"));
        }
        if !crate::users::is_root() {
            return Err(format!(
                "{not_cni}the agent must run as root to manage network namespaces"
            ));
        }
        let plugins = self.plugin_runner(id, &dir);
        let mut attachments = record.attachments.iter();
        attachments.try_for_each(|it| plugins.check_installed(it))?;
        let disk_error = |error| format!("cannot write to {}: {error}", dir.display());
        self.create_dir(&dir).map_err(disk_error)?;
        self.entries
            .lock()
            .insert(id.clone(), NetworkEntry::default());
        record.write(&dir).await.map_err(disk_error)?;
        let pin = dir.join(namespace::PIN);
        match self.pause.as_ref().filter(|_| record.has_pause) {
            Some(pause) => {
                let started = pause.start(spec, hostname, is_cni, is_killed).await;
                let started = started.map_err(|problem| format!("{not_cni}{problem}"))?;
                namespace::pin_process(started.pid, &pin).map_err(namespace_error)?;
                if !is_cni {
                    etc_files::copy_from_process(started.pid, &dir).map_err(disk_error)?;
                    record.addresses = started.ip_addresses;
                }
            }
            None => {
                let created = tokio::task::spawn_blocking(move || namespace::create(&pin)).await;
                let created = created.unwrap_or_else(|error| Err(error.into()));
                created.map_err(namespace_error)?;
            }
        }
        let mut addresses = Vec::new();
        for index in 0..record.attachments.len() {
            let result = plugins.add(&record.attachments[index]).await?;
            let assigned = cni_result::addresses(&result);
            record.attachments[index].result = Some(result);
            addresses.extend(assigned.iter().flatten().copied());
            record.addresses = addresses.iter().map(ToString::to_string).collect();
            record.write(&dir).await.map_err(disk_error)?;
            let assigned = assigned?;
            let mut requested = record.attachments[index].requested_addresses.iter();
            if let Some(address) = requested.find(|it| !assigned.contains(it)) {
                return Err(format!(
                    "its plugins did not assign the requested address {address}"
                ));
            }
        }
        // The bridge of an operator's network may be new, and have any name.
        if record
            .attachments
            .iter()
            .any(|attachment| !self.virtual_networks.is_own(attachment))
        {
            self.virtual_networks.admit_new_links().await;
        }
        if is_cni {
            let domain = &self.config.cluster_domain;
            let search = plan::dns_zone(spec).map(|zone| format!("{zone}.{domain}"));
            etc_files::write(
                &dir,
                hostname,
                &addresses,
                self.dns_candidates(&record),
                search,
            )
        } else {
            record.write(&dir).await
        }
        .map_err(disk_error)?;
        self.entries.lock().insert(id.clone(), (&record).into());
        Ok(())
    }

    /// Returns the DNS settings of the plugins' results, the defaults of their networks, those of
    /// `--cluster_dns`, and then the cluster's servers for a virtual network.
    fn dns_candidates(&self, record: &NetworkRecord) -> Vec<DnsSettings> {
        let attachments = record.attachments.iter();
        let results = attachments.clone().flat_map(|it| &it.result);
        let cluster = attachments
            .clone()
            .filter_map(|it| self.virtual_networks.nameservers(&it.network));
        let cluster = cluster.map(|nameservers| DnsSettings {
            nameservers,
            ..DnsSettings::default()
        });
        // The first interface has the default route.
        let first = record.attachments.first();
        let relayed = first.and_then(|first| self.config.cluster_dns.settings(first.route()));
        let defaults = attachments.filter_map(|it| self.config.dns.for_cni(&it.network).cloned());
        results
            .map(cni_result::dns)
            .chain(defaults)
            .chain(relayed)
            .chain(cluster)
            .collect()
    }

    /// Starts to manage the network that the Docker engine gave to the running container `id`, so
    /// that nested containers can join it. Does nothing if `id` owns a network already.
    pub fn adopt(&self, id: &str, running: &StartedContainer) -> Result<(), String> {
        // Held throughout, because several nested containers may start at once.
        let mut entries = self.entries.lock();
        if entries.contains_key(id) {
            return Ok(());
        }
        let dir = self.config.state_dir.join(id);
        let record = NetworkRecord {
            addresses: running.ip_addresses.clone(),
            ..NetworkRecord::default()
        };
        self.create_dir(&dir).map_err(|error| error.to_string())?;
        let adopted = record
            .write_volatile(&dir)
            .and_then(|()| etc_files::copy_from_process(running.pid, &dir))
            .and_then(|()| namespace::pin_process(running.pid, &dir.join(namespace::PIN)));
        if let Err(error) = adopted {
            let _ = fs::remove_dir_all(&dir);
            return Err(namespace_error(error));
        }
        entries.insert(id.to_owned(), (&record).into());
        Ok(())
    }

    /// Returns what a container needs to start in the network of container `id`.
    pub fn join(&self, id: &str) -> Result<JoinedNetwork, String> {
        let dir = self.config.state_dir.join(id);
        let namespace = dir.join(namespace::PIN);
        if !namespace::is_pinned(&namespace) {
            return Err("its namespace no longer exists".into());
        }
        Ok(JoinedNetwork {
            hostname: etc_files::read_hostname(&dir).map_err(|error| error.to_string())?,
            dir,
            namespace,
            docker_peer: None,
        })
    }

    /// Returns advice if a network of a container that failed to start is in a skipped CNI file.
    pub async fn describe_skipped_config(&self, spec: &ContainerSpec) -> Option<String> {
        let names: Vec<_> = named_networks(spec)
            .map(|it| it.name().to_owned())
            .collect();
        let dir = self
            .config
            .config_dir
            .clone()
            .filter(|_| !names.is_empty())?;
        let describe = move || {
            names
                .iter()
                .find_map(|it| cni_config::describe_skipped(&dir, it))
        };
        run_blocking_with_timeout(describe).await.ok()?
    }

    /// Returns the name of the pause container of `id`'s network, if it is running.
    pub async fn running_pause(&self, id: &str) -> Option<String> {
        let role = self.entries.lock().get(id)?.pause;
        let pause = self.pause.as_ref().filter(|_| role != PauseRole::Absent)?;
        pause.running_name(id).await
    }

    /// Waits until the network of container `id` is disconnected, as by a restart of the Docker
    /// engine, and returns the reason. Never returns for other than Docker and virtual networks.
    pub async fn wait_for_disconnect(&self, id: &str) -> &'static str {
        let entry = self
            .entries
            .lock()
            .get(id)
            .map(|it| (it.pause, it.leases.clone()));
        // Boxed, because every running container holds this future.
        match (&self.pause, entry) {
            (Some(pause), Some((PauseRole::Connection, _))) => {
                Box::pin(pause.wait_for_exit(id)).await;
                "the pause container, which held its Docker network, exited"
            }
            (_, Some((_, leases))) if !leases.is_empty() => {
                Box::pin(self.virtual_networks.wait_for_loss(&leases)).await;
                "its address on a virtual network no longer belongs to this host"
            }
            _ => std::future::pending().await,
        }
    }

    /// Removes the pause container of a CNI network in the background, to save its memory. The pin
    /// keeps the namespace.
    pub fn remove_spare_pause(&self, id: &str) {
        let mut entries = self.entries.lock();
        let entry = entries.get_mut(id);
        let entry = entry.filter(|it| it.pause == PauseRole::Spare);
        if let (Some(entry), Some(pause)) = (entry, self.pause.clone()) {
            entry.pause = PauseRole::Absent;
            let id = id.to_owned();
            // If this fails, it is removed with the network.
            tokio::spawn(async move { pause.remove(&id).await });
        }
    }

    fn plugin_runner<'a>(&'a self, container_id: &'a str, dir: &'a Path) -> PluginRunner<'a> {
        PluginRunner {
            config: &self.config,
            container_id,
            dir,
        }
    }

    /// Creates a network's directory. It is private, because a configuration may hold credentials.
    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        crate::tmpfs::ensure_private_dir(&self.config.state_dir)?;
        match DirBuilder::new().mode(0o700).create(dir) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Err(io::Error::other(
                "the network of an earlier attempt has not been released yet",
            )),
            other => other,
        }
    }
}

fn namespace_error(error: io::Error) -> String {
    let advice = match error.kind() {
        io::ErrorKind::PermissionDenied => "; the agent needs CAP_SYS_ADMIN and CAP_NET_ADMIN",
        io::ErrorKind::NotFound => "; the agent must be in the Docker engine's PID namespace",
        _ => "",
    };
    format!("cannot set up the network namespace: {error}{advice}")
}

#[cfg(test)]
mod tests;
