//! Automatic networks. The first task that asks for one creates it, and it is removed soon after its
//! last task has ended.

use core::time::Duration;
use std::collections::BTreeMap;

use tepui_auth::shares::{Pool, PoolUse, Share};
use tepui_auth::teams::Directory;
use tepui_model::id::{FrameworkId, TaskId};
use tepui_model::time::Instant;
use tepui_model::wire::{ContainerInfo, NetworkInfo};
use tepui_network::Table;
use tepui_state::{DIRECTORY_RECORDS_VERSION, TaskRecord};
use tepui_workload::networks::AUTOMATIC_LABEL;

use crate::machine::Machine;
use crate::tasks::statuses::is_terminal;

/// A network is removed when two sweeps in a row find no task on it, so a restart keeps it.
const SWEEP_INTERVAL: Duration = Duration::from_secs(30);

/// What the leader knows about the use of automatic networks.
#[derive(Debug, Default)]
pub(super) struct NetworkUse {
    /// A task on each network, or `None` if the last sweep found none. It spares most sweeps a search.
    witnesses: BTreeMap<String, Option<(FrameworkId, TaskId)>>,
    next_sweep: Option<Instant>,
}

fn asks_for_creation(network: &&NetworkInfo) -> bool {
    let mut labels = network.labels.iter().flat_map(|labels| &labels.labels);
    labels.any(|label| label.key == AUTOMATIC_LABEL && label.value() == "true")
}

/// An unreachable task counts, because it may return.
fn may_run(task: &TaskRecord) -> bool {
    !is_terminal(task.state)
}

/// Returns a team's share of the automatic networks, of which there can be `capacity`.
pub(crate) fn network_share(
    table: &Table,
    capacity: usize,
    directory: &Directory,
    team: &str,
) -> Share {
    let mut taken = PoolUse::default();
    for (name, network) in &table.networks {
        taken.add(directory.team_of_job(name), network.is_automatic.into());
    }
    taken.share(Pool::Networks, capacity as u64, team, directory.teams.len())
}

impl Machine {
    /// Creates the networks that a task asks for. Agents learn of them ahead of its launch.
    pub(crate) fn provide_networks(
        &mut self,
        container: Option<&ContainerInfo>,
        framework_id: &FrameworkId,
        task_id: &TaskId,
    ) -> Result<(), String> {
        let networks = container
            .into_iter()
            .flat_map(|container| &container.network_infos);
        for name in networks.filter(asks_for_creation).map(NetworkInfo::name) {
            if !self.networks.table.networks.contains_key(name) {
                self.create_automatic_network(name)
                    .map_err(|reason| format!("Cannot create the network '{name}': {reason}"))?;
            }
            let witness = Some((framework_id.clone(), task_id.clone()));
            self.networks
                .usage
                .witnesses
                .insert(name.to_owned(), witness);
        }
        Ok(())
    }

    fn create_automatic_network(&mut self, name: &str) -> Result<(), String> {
        if !self.has_directory_records() {
            return Err(format!(
                "it needs cluster version {DIRECTORY_RECORDS_VERSION}; run `tepui master upgrade`"
            ));
        }
        if let Some(problem) = self
            .networks
            .problem
            .clone()
            .or_else(|| self.creation_conflict(name))
        {
            return Err(problem);
        }
        let mut table = self.table_with_current_hosts();
        let mut servers = self.server_addresses();
        servers.extend(&self.config.name_servers);
        if let Some(directory) = self.config.authorizer.teams()
            && let Some(team) = directory.team_of_job(name)
        {
            let capacity = table.automatic_capacity(self.config.network_pool, &servers);
            let share = network_share(&table, capacity, directory, team);
            let within_share = share.check(team, share.used + 1);
            within_share.map_err(|exceeded| exceeded.to_string())?;
        }
        table.allocate(name, self.config.network_pool, &servers)?;
        self.publish_networks(table, None);
        Ok(())
    }

    /// Removes the automatic networks that have been without a task since the last sweep.
    pub(super) fn sweep_networks(&mut self) {
        let usage = &mut self.networks.usage;
        if usage.next_sweep.is_some_and(|next| self.now < next) || self.absences.awaits_agents() {
            return;
        }
        usage.next_sweep = Some(self.now + SWEEP_INTERVAL);
        let networks = &self.networks.table.networks;
        usage
            .witnesses
            .retain(|name, _| networks.contains_key(name));
        let automatic = networks.iter().filter(|(_, network)| network.is_automatic);
        let has_witness = |name: &str| {
            let witness = usage.witnesses.get(name).and_then(Option::as_ref);
            let task =
                witness.and_then(|(framework_id, task_id)| self.state.task(framework_id, task_id));
            task.is_some_and(|task| may_run(task))
        };
        let doubtful = automatic.filter(|(name, _)| !has_witness(name));
        let mut found: BTreeMap<String, _> =
            doubtful.map(|(name, _)| (name.clone(), None)).collect();
        if found.is_empty() {
            return;
        }
        for (framework_id, task_id, task) in self.state.tasks().filter(|(_, _, task)| may_run(task))
        {
            for name in self.networks_of(task, |_| true) {
                if let Some(witness) = found.get_mut(&name) {
                    *witness = Some((framework_id.clone(), task_id.clone()));
                }
            }
        }
        let mut table = self.networks.table.clone();
        for (name, witness) in found {
            let is_unused = witness.is_none();
            if self.networks.usage.witnesses.insert(name.clone(), witness) == Some(None)
                && is_unused
            {
                table.networks.remove(&name);
            }
        }
        if table.networks.is_empty() {
            table.hosts.clear();
        }
        self.publish_networks(table, None);
    }
}
