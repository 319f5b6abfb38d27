//! A team's share of the addresses that each agent has in a network that is not the team's own.

use std::collections::BTreeMap;

use prost::Message as _;
use tepui_auth::shares::{Pool, PoolUse, Share, ShareExceeded};
use tepui_auth::teams::Directory;
use tepui_model::id::AgentId;
use tepui_model::wire::container_info::docker_info::Network as DockerNetwork;
use tepui_model::wire::{ContainerInfo, ExecutorInfo};
use tepui_network::{Table, bridge};
use tepui_state::ClusterState;

use crate::machine::{Machine, holds_resources};
use crate::offers::accept::AcceptContext;

/// A Linux bridge has 1,023 ports, and its subnet a few addresses fewer.
pub(super) const BRIDGE_ADDRESSES: u64 = 1021;
/// The first, the last and the gateway's.
const UNUSABLE_ADDRESSES: u64 = 3;

/// The field of a `TaskInfo` that names networks. Decoding skips the others.
#[derive(prost::Message)]
struct TaskContainer {
    #[prost(message, optional, tag = "9")]
    container: Option<ContainerInfo>,
}

/// Returns the networks that a container joins. Docker's bridge counts as the built-in one, which
/// replaces it on a host without an engine.
fn networks_of(container: &ContainerInfo) -> impl Iterator<Item = &str> {
    let docker = container.docker.as_ref();
    let bridged = docker.filter(|docker| docker.network() == DockerNetwork::Bridge);
    let named = container.network_infos.iter();
    let named = named.filter_map(|network| network.name.as_deref());
    named.chain(bridged.map(|_| bridge::NAME))
}

/// Returns how many addresses each host has in a network, if Tepui assigns them and `team` shares them.
pub(super) fn shared_capacity(
    (table, directory): (&Table, &Directory),
    network: &str,
    team: &str,
) -> Option<u64> {
    if network == bridge::NAME {
        return Some(BRIDGE_ADDRESSES);
    }
    if directory.team_of_job(network) == Some(team) {
        return None;
    }
    let bits = 32_u8.saturating_sub(table.networks.get(network)?.host_prefix);
    let addresses = (1_u64 << bits).saturating_sub(UNUSABLE_ADDRESSES);
    Some(addresses.min(BRIDGE_ADDRESSES))
}

/// Counts an agent's containers, by network.
pub(super) fn count_addresses(
    state: &ClusterState,
    directory: &Directory,
    agent_id: &AgentId,
) -> BTreeMap<String, PoolUse> {
    let mut by_network = BTreeMap::<String, PoolUse>::new();
    let mut add = |role: &str, container: Option<ContainerInfo>| {
        for network in container.iter().flat_map(networks_of) {
            let taken = by_network.entry(network.to_owned()).or_default();
            taken.add(directory.team_of_role(role), 1);
        }
    };
    for (_, _, task) in state.tasks_of_agent(agent_id) {
        if holds_resources(task) && task.executor_id().is_empty() {
            let info = TaskContainer::decode(task.info_payload()).unwrap_or_default();
            add(task.role(), info.container);
        }
    }
    for (_, _, executor) in state.executors_of_agent(agent_id) {
        let info = ExecutorInfo::decode(&executor.executor_info_payload[..]).unwrap_or_default();
        let mut resources = executor.resources.iter();
        let allocation = resources.find_map(|resource| resource.allocation_info.as_ref());
        add(allocation.map_or("", |info| info.role()), info.container);
    }
    by_network
}

impl Machine {
    /// Checks that a new container may have an address in each of its networks.
    pub(super) fn check_address_shares(
        &self,
        accept: &AcceptContext,
        container: Option<&ContainerInfo>,
    ) -> Result<(), ShareExceeded> {
        let Some(directory) = self.config.authorizer.teams() else {
            return Ok(());
        };
        let Some(team) = directory.team_of_role(accept.role.as_str()) else {
            return Ok(());
        };
        let (known, teams) = ((self.networks.table(), directory), directory.teams.len());
        let tasks = self.state.task_count_of_agent(&accept.agent_id) as u64;
        let executors = self.state.executors_of_agent(&accept.agent_id);
        let containers = tasks + executors.count() as u64;
        for network in container.into_iter().flat_map(networks_of) {
            let Some(capacity) = shared_capacity(known, network, team) else {
                continue;
            };
            // If it fits even with all containers as the team's, they need no counting.
            if Share::of(Pool::Addresses, capacity, containers, 0, teams).room() > 0 {
                continue;
            }
            let mut counted = count_addresses(&self.state, directory, &accept.agent_id);
            let taken = counted.remove(network).unwrap_or_default();
            let share = taken.share(Pool::Addresses, capacity, team, teams);
            share.check(team, share.used + 1)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tepui_auth::teams::Team;
    use tepui_model::wire::{NetworkInfo, TaskInfo, TaskState};
    use tepui_protocol::log::{self, operation::Kind};

    fn launch(state: &mut ClusterState, task_id: String, role: &str, network: &str) {
        let network = NetworkInfo {
            name: Some(network.to_owned()),
            ..NetworkInfo::default()
        };
        let container = ContainerInfo {
            network_infos: vec![network],
            ..ContainerInfo::default()
        };
        let info = TaskInfo {
            container: Some(container),
            ..TaskInfo::default()
        };
        let task = log::Task {
            framework_id: "F".into(),
            task_id,
            agent_id: "A".into(),
            role: role.into(),
            state: TaskState::TaskRunning.into(),
            task_info_payload: info.encode_to_vec().into(),
            ..log::Task::default()
        };
        let launch = log::LaunchTask {
            task: Some(task),
            ..log::LaunchTask::default()
        };
        let kind = Some(Kind::LaunchTask(Box::new(launch)));
        state.apply(&log::Operation { kind }).unwrap();
    }

    #[test]
    fn teams_divide_the_automatic_networks_and_the_addresses_of_a_shared_one() {
        let mut directory = Directory::locked();
        for name in ["lab", "shop"] {
            directory.teams.insert(name.to_owned(), Team::default());
        }
        // It has room for eight networks, each with 29 addresses on a host.
        let (mut table, pool) = (Table::default(), "10.8.0.0/16".parse().unwrap());
        for name in ["lab.a", "lab.b", "lab.c", "common"] {
            table.allocate(name, pool, &[]).unwrap();
        }
        let capacity = table.automatic_capacity(pool, &[]);
        let share = crate::networks::network_share(&table, capacity, &directory, "lab");
        assert_eq!((capacity, share.used, share.limit), (8, 3, 4));

        let mut state = ClusterState::new();
        for (number, role) in ["lab", "lab/batch", "shop", "*"].into_iter().enumerate() {
            launch(&mut state, number.to_string(), role, "common");
        }
        let capacity_of = |network| shared_capacity((&table, &directory), network, "lab");
        assert_eq!(
            ["lab.a", "common", "of-plugin"].map(capacity_of),
            [None, Some(29), None]
        );
        let taken = count_addresses(&state, &directory, &"A".into());
        let share = taken["common"].share(Pool::Addresses, 29, "lab", 2);
        assert_eq!((share.used, share.limit), (2, 14));
    }
}
