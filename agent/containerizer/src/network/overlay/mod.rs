//! Keeps the host on the cluster's virtual networks, provides its built-in bridge and the route to its
//! DNS relays, and gives tasks their CNI configurations.

mod addresses;
mod closed_subnets;
mod commands;
mod firewall;
mod forwarding;
mod kernel;
mod prober;
mod team_firewall;

pub use addresses::AddressTable;
pub use closed_subnets::ClosedSubnets;

use super::{NetworkConfig, cni_config::Attachment, plugins};
use crate::cluster_dns::{ClusterDns, MAX_NAMESERVERS};
use commands::DATA_DIR;
use kernel::Kernel;
use prober::{ProbeRound, Prober};
use serde_json::Value;
use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr},
    sync::Arc,
};
use team_firewall::TeamFirewall;
use tepui_network::{
    Lease, Report, Table,
    bridge::{self, Bridge},
    host::Membership,
    host_address,
    teams::{self, ConfinedTeam},
};
use tokio::sync::{Mutex, watch};

const PLUGINS: [&str; 2] = ["bridge", "host-local"];
const MAX_PROBLEM_CHARS: usize = 300;

type Memberships = BTreeMap<String, Result<Membership, String>>;

/// The virtual networks and the built-in bridge of a host. Their links and rules outlive the agent.
pub struct VirtualNetworks {
    config: NetworkConfig,
    table: watch::Sender<Arc<Table>>,
    applied: Mutex<Applied>,
    prober: Mutex<Prober>,
    /// `None` once the host has left.
    team_firewall: Mutex<Option<TeamFirewall>>,
    pub(crate) closed_subnets: ClosedSubnets,
}

#[derive(Default)]
struct Applied {
    table: Arc<Table>,
    memberships: Memberships,
    /// The built-in bridge, once this agent has set it up or repaired it.
    bridge: Option<Bridge>,
    kernel: Kernel,
    /// Why the last repair of the bridge or of forwarding failed, as logged.
    problem: Option<String>,
    has_left: bool,
}

/// Returns the host's rules for address translation.
pub(super) async fn nat_rules() -> Result<String, String> {
    commands::run("iptables-save", &["-t", "nat"], "").await
}

impl VirtualNetworks {
    pub(super) fn new(config: &NetworkConfig) -> VirtualNetworks {
        VirtualNetworks {
            config: config.clone(),
            table: watch::Sender::default(),
            applied: Mutex::default(),
            prober: Mutex::new(Prober::new()),
            team_firewall: Mutex::new(Some(TeamFirewall::default())),
            closed_subnets: ClosedSubnets::default(),
        }
    }

    /// Returns the newest table.
    pub fn table(&self) -> Arc<Table> {
        self.table.borrow().clone()
    }

    /// Replaces the table. The next launch or [`VirtualNetworks::reconcile`] applies it.
    pub fn set_table(&self, table: Table) {
        self.table.send_replace(table.into());
    }

    /// Applies the table, and repairs what others have changed on the host.
    pub async fn reconcile(&self) -> Report {
        let mut applied = self.applied.lock().await;
        let table = self.table();
        let has_networks = table.has_networks();
        if has_networks || !Arc::ptr_eq(&applied.table, &table) {
            self.apply(&mut applied).await;
        }
        let problem = self.repair_host(&mut applied, has_networks).await.err();
        if let Some(problem) = problem.as_ref().filter(|_| problem != applied.problem) {
            tracing::warn!(problem, "cannot repair the host's bridge or forwarding");
        }
        applied.problem = problem;
        let shorten = |it: &String| it.chars().take(MAX_PROBLEM_CHARS).collect();
        let all = applied.memberships.iter();
        all.map(|(name, it)| (name.clone(), it.as_ref().err().map(shorten)))
            .collect()
    }

    /// Confines these teams' tasks on the host's network, and no others. While that fails, the host
    /// reports the reason for each network.
    pub async fn confine_teams(&self, teams: &[ConfinedTeam]) {
        let table = self.table();
        self.closed_subnets.set(teams, &table);
        // The rules on a host whose cluster has never had a network are another cluster's.
        if table.last_id > 0
            && crate::users::is_root()
            && let Some(firewall) = &mut *self.team_firewall.lock().await
        {
            firewall.write(teams::script(teams, &table)).await;
        }
    }

    /// Makes the next [`VirtualNetworks::confine_teams`] restore the rules, if they are gone.
    pub async fn check_team_firewall(&self) {
        if let Some(firewall) = &mut *self.team_firewall.lock().await {
            firewall.check().await;
        }
    }

    /// Checks that the packets of the networks that were last reconciled get through. Launches do
    /// not wait for it.
    pub async fn probe(&self) -> ProbeRound {
        let plans = self.applied.lock().await.kernel.probe_plans.clone();
        let round = self.prober.lock().await.run_round(&plans).await;
        round.unwrap_or_else(|error| {
            tracing::debug!(error, "cannot probe the virtual networks");
            ProbeRound::default()
        })
    }

    async fn repair_host(&self, applied: &mut Applied, has_networks: bool) -> Result<(), String> {
        if !crate::users::is_root() {
            return Ok(());
        }
        let has_bridge = kernel::has_bridge();
        let forwarding = applied
            .kernel
            .repair_forwarding(has_networks || has_bridge)
            .await;
        if has_bridge {
            self.set_up_bridge(applied).await?;
        }
        forwarding
    }

    /// Puts the links of tasks back on their bridges. Each is given after its bridge.
    pub(super) async fn attach(&self, ports: &[(&str, &str)]) -> Result<(), String> {
        self.applied.lock().await.kernel.attach(ports).await
    }

    /// Removes the host's links, routes and rules, except those that another agent still uses.
    pub async fn leave(&self) {
        let mut applied = self.applied.lock().await;
        applied.has_left = true;
        let (table, kernel) = (self.table.send_replace(Arc::default()), &mut applied.kernel);
        if !crate::users::is_root() {
            return;
        }
        let team_firewall = self.team_firewall.lock().await.take();
        let mut outcomes = Vec::new();
        if table.has_networks() {
            outcomes.push(kernel.remove_unused_networks().await);
            if commands::read_host()
                .await
                .is_ok_and(|host| !host.has_network_tasks())
            {
                outcomes.push(addresses::remove().await);
                if let Some(mut firewall) = team_firewall {
                    firewall.write(None).await;
                    outcomes.extend(firewall.problem().map(Err));
                }
            }
        }
        outcomes.push(kernel.remove_unused_bridge().await);
        outcomes.push(kernel.remove_unused_dns_route().await);
        outcomes.push(kernel.repair_forwarding(false).await);
        for error in outcomes.into_iter().filter_map(Result::err) {
            tracing::warn!(
                error,
                "cannot remove the links and rules of tasks' networks"
            );
        }
    }

    /// Returns the servers that `--cluster_dns` gives to new tasks.
    pub fn cluster_dns(&self) -> ClusterDns {
        self.config.cluster_dns.clone()
    }

    /// Gives the host the addresses of [`tepui_network::dns::RELAY_RANGE`], until it leaves.
    ///
    /// # Errors
    /// The agent is not root, or `ip` is missing or fails.
    pub async fn route_dns_relays(&self) -> Result<(), String> {
        let mut applied = self.applied.lock().await;
        if applied.has_left {
            return Ok(());
        }
        applied.kernel.route_dns_relays().await
    }

    /// Checks that the host has what the built-in bridge needs.
    pub(super) fn check_bridge_programs(&self) -> Result<(), String> {
        let mut names = PLUGINS.into_iter().chain(["portmap"]);
        let plugin = names.find_map(|name| plugins::find(&self.config, name).err());
        let path = plugins::search_path();
        let is_missing =
            |name: &&str| !std::env::split_paths(&path).any(|dir| dir.join(name).is_file());
        let program = ["ip", "iptables"].into_iter().find(is_missing);
        match plugin.or(program.map(|name| format!("`{name}` is missing"))) {
            Some(problem) => Err(format!(
                "{problem}; install the packages containernetworking-plugins, iproute2 and iptables"
            )),
            None => Ok(()),
        }
    }

    /// Returns the CNI configuration of the built-in bridge, which is set up at its first use.
    pub(super) async fn bridge_config(&self, is_first: bool) -> Result<Value, String> {
        self.check_bridge_programs()?;
        let mut applied = self.applied.lock().await;
        let bridge = match applied.bridge.filter(|_| kernel::has_bridge()) {
            Some(bridge) => bridge,
            None => self.set_up_bridge(&mut applied).await?,
        };
        applied.kernel.turn_forwarding_on().await?;
        Ok(bridge.cni_config(DATA_DIR, is_first))
    }

    async fn set_up_bridge(&self, applied: &mut Applied) -> Result<Bridge, String> {
        // It only selects the link whose MTU the bridge gets.
        let address = host_address(self.config.host_address).unwrap_or(Ipv4Addr::LOCALHOST);
        let bridge = applied.kernel.set_up_bridge(&self.table(), address).await?;
        Ok(*applied.bridge.insert(bridge))
    }

    /// Returns whether an interface is on a virtual network or the built-in bridge.
    pub(super) fn is_own(&self, attachment: &Attachment) -> bool {
        let link = attachment
            .plugins
            .first()
            .and_then(|plugin| plugin.get("bridge"));
        let has_network = |part: &Table| part.networks.contains_key(&attachment.network);
        link.is_some_and(|link| link == bridge::LINK)
            || self.table().with_orphans().any(has_network)
    }

    /// Exempts new container networks from the rules against routing, ahead of the next repair.
    pub(super) async fn admit_new_links(&self) {
        if !forwarding::is_guarded() {
            return;
        }
        let mut applied = self.applied.lock().await;
        if let Err(error) = applied.kernel.repair_forwarding(false).await {
            tracing::warn!(error, "cannot let a new network forward packets");
        }
    }

    async fn apply(&self, applied: &mut Applied) {
        let table = self.table();
        // The links of a host whose cluster has never had a network are another cluster's.
        let outcome = match host_address(self.config.host_address) {
            _ if table.last_id == 0 => Ok(Memberships::new()),
            Some(address) => applied.kernel.apply(&table, address).await,
            None => Err("the agent needs an IPv4 address".to_owned()),
        };
        applied.memberships = outcome.unwrap_or_else(|error| {
            let names = table.networks.keys();
            names.map(|it| (it.clone(), Err(error.clone()))).collect()
        });
        let team_firewall = self.team_firewall.lock().await;
        let unconfined = team_firewall.as_ref().and_then(TeamFirewall::problem);
        if let Some(problem) = self.problem_for_tasks(&table).or(unconfined) {
            for membership in applied.memberships.values_mut().filter(|it| it.is_ok()) {
                *membership = Err(problem.clone());
            }
        }
        applied.table = table;
    }

    /// Returns why no task should start here, although the host itself can be on the networks.
    fn problem_for_tasks(&self, table: &Table) -> Option<String> {
        if self.config.host_address.is_loopback() && table.hosts.len() > 1 {
            return Some(
                "other hosts cannot reach a loopback address; set the agent's --ip".to_owned(),
            );
        }
        let missing = PLUGINS
            .iter()
            .find_map(|it| plugins::find(&self.config, it).err())?;
        Some(format!("{missing}; install containernetworking-plugins"))
    }

    /// Waits until the masters have taken one of these leases from the host.
    pub(super) async fn wait_for_loss(&self, leases: &[(String, Lease)]) {
        let host = host_address(self.config.host_address);
        let is_lost = |table: &Arc<Table>| {
            let is_held = |(name, lease): &(String, Lease)| {
                let mut held = table
                    .with_orphans()
                    .filter_map(|part| part.lease(name, host?));
                held.any(|held| held == *lease)
            };
            table.last_id > 0 && !leases.iter().all(is_held)
        };
        // The sender outlives this call.
        let _ = self.table.subscribe().wait_for(is_lost).await;
    }

    /// Returns the CNI configurations of those of a container's networks that are virtual.
    pub(super) async fn cni_configs(
        &self,
        names: &[&str],
    ) -> Result<BTreeMap<String, Value>, String> {
        if !names
            .iter()
            .any(|it| self.table().networks.contains_key(*it))
        {
            return Ok(BTreeMap::new());
        }
        let mut applied = self.applied.lock().await;
        if !Arc::ptr_eq(&applied.table, &self.table()) {
            self.apply(&mut applied).await;
        }
        let configs = names.iter().enumerate().filter_map(|(index, name)| {
            // An orphan takes no new task.
            applied.table.networks.get(*name)?;
            Some(match applied.memberships.get(*name)? {
                Ok(it) => Ok(((*name).to_owned(), it.cni_config(DATA_DIR, index == 0))),
                Err(problem) => Err(format!(
                    "This host is not on the network '{name}': {problem}"
                )),
            })
        });
        let configs = configs.collect::<Result<_, String>>()?;
        applied.kernel.turn_forwarding_on().await?;
        Ok(configs)
    }

    /// Returns the cluster's DNS servers, if the network is virtual.
    pub(super) fn nameservers(&self, name: &str) -> Option<Vec<IpAddr>> {
        let table = self.table();
        table.networks.get(name)?;
        let servers = table.nameservers_for(self.config.host_address);
        let servers = servers.into_iter().map(|server| server.ip());
        let reachable = servers.filter(|server| server.is_ipv4() && !server.is_loopback());
        Some(reachable.take(MAX_NAMESERVERS).collect())
    }
}
