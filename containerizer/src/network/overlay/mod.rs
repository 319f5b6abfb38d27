//! Keeps the host on the cluster's virtual networks, and gives tasks their CNI configurations.

mod kernel;

use super::{NetworkConfig, plugins};
use kernel::{DATA_DIR, Kernel};
use serde_json::Value;
use std::{collections::BTreeMap, net::IpAddr, sync::Arc};
use tepui_network::{Lease, Report, Table, host::Membership, host_address};
use tokio::sync::{Mutex, watch};

const PLUGINS: [&str; 2] = ["bridge", "host-local"];
const MAX_PROBLEM_CHARS: usize = 300;

type Memberships = BTreeMap<String, Result<Membership, String>>;

/// The virtual networks of a host. Their links and rules outlive the agent.
pub struct VirtualNetworks {
    config: NetworkConfig,
    table: watch::Sender<Arc<Table>>,
    applied: Mutex<Applied>,
}

#[derive(Default)]
struct Applied {
    table: Arc<Table>,
    memberships: Memberships,
    kernel: Kernel,
}

impl VirtualNetworks {
    pub(super) fn new(config: &NetworkConfig) -> VirtualNetworks {
        VirtualNetworks {
            config: config.clone(),
            table: watch::Sender::default(),
            applied: Mutex::default(),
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
        self.apply(&mut applied).await;
        let shorten = |it: &String| it.chars().take(MAX_PROBLEM_CHARS).collect();
        let all = applied.memberships.iter();
        all.map(|(name, it)| (name.clone(), it.as_ref().err().map(shorten)))
            .collect()
    }

    /// Takes the host off all networks, unless another agent has tasks on them.
    pub async fn leave(&self) {
        let mut applied = self.applied.lock().await;
        let table = self.table.send_replace(Arc::default());
        if !table.networks.is_empty()
            && let Err(error) = applied.kernel.clear_if_unused().await
        {
            tracing::warn!(error, "cannot remove the links of the virtual networks");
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
        if let Some(problem) = self.problem_for_tasks(&table) {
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
            let current = |name| table.lease(name, host?);
            table.last_id > 0 && leases.iter().any(|it| current(&it.0) != Some(it.1))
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
            Some(match applied.memberships.get(*name)? {
                Ok(it) => Ok(((*name).to_owned(), it.cni_config(DATA_DIR, index == 0))),
                Err(problem) => Err(format!(
                    "This host is not on the network '{name}': {problem}"
                )),
            })
        });
        configs.collect()
    }

    /// Returns the cluster's DNS servers, if the network is virtual.
    pub(super) fn nameservers(&self, name: &str) -> Option<Vec<IpAddr>> {
        let table = self.table();
        table.networks.get(name).map(|_| table.nameservers.clone())
    }
}
