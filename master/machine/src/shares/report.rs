//! Each team's use of the pools that follow from the replicated state.

use std::collections::BTreeMap;

use prost::Message as _;
use tepui_auth::shares::{Pool, PoolUse, Share};
use tepui_auth::teams::{Directory, team_of_unix_user};
use tepui_model::id::AgentId;
use tepui_model::resources::{Quantities, Resources};
use tepui_model::wire::value::Scalar as WireScalar;
use tepui_network::Table;
use tepui_protocol::log::AgentState;
use tepui_state::{ClusterState, MAX_COMPLETED_FRAMEWORKS, MAX_COMPLETED_TASKS};

use super::addresses::{BRIDGE_ADDRESSES, count_addresses, shared_capacity};
use super::agent_resources::{self, AgentPool};
use super::{quota_limit, whole_units};
use crate::machine::holds_resources;
use crate::networks::{NetworkState, network_share};

/// The field of a `TaskInfo` that has its limits. Decoding skips the others.
#[derive(prost::Message)]
struct TaskLimits {
    #[prost(btree_map = "string, message", tag = "15")]
    limits: BTreeMap<String, WireScalar>,
}

/// The shares of some teams.
#[derive(Debug)]
pub struct StateShares<'a> {
    state: &'a ClusterState,
    directory: &'a Directory,
    teams: &'a [&'a str],
    shares: BTreeMap<(&'a str, Pool), Share>,
}

impl<'a> StateShares<'a> {
    /// Returns the shares of `teams`. It reads every task, so it must not run in a step.
    pub fn count(
        state: &'a ClusterState,
        directory: &'a Directory,
        teams: &'a [&'a str],
        network_pool: tepui_network::Pool,
        is_strict: bool,
    ) -> BTreeMap<(&'a str, Pool), Share> {
        let mut counted = StateShares {
            state,
            directory,
            teams,
            shares: BTreeMap::new(),
        };
        let networks = NetworkState::load(state);
        counted.count_agents(networks.table(), is_strict);
        let capacity = networks.table().automatic_capacity(network_pool, &[]);
        counted.add(|team| network_share(networks.table(), capacity, directory, team));
        counted.count_histories();
        counted.shares
    }

    fn add(&mut self, share_of: impl Fn(&str) -> Share) {
        for team in self.teams {
            self.add_share(team, share_of(team));
        }
    }

    fn add_share(&mut self, team: &'a str, share: Share) {
        let kept = self.shares.entry((team, share.pool)).or_insert(share);
        *kept = kept.or_fuller(share);
    }

    fn count_agents(&mut self, table: &Table, is_strict: bool) {
        let (state, directory) = (self.state, self.directory);
        let teams = directory.teams.len();
        for pool in agent_resources::POOLS {
            self.add(|_| Share::of(pool, 0, 0, 0, teams));
        }
        self.add(|_| Share::of(Pool::Addresses, BRIDGE_ADDRESSES, 0, 0, teams));
        let (mut cluster, mut disk) = (Quantities::new(), PoolUse::default());
        let mut highest_limits = BTreeMap::new();
        let agents = state.agents();
        for (id, agent) in agents.filter(|(_, agent)| agent.state() == AgentState::Admitted) {
            let total = agent.resources();
            cluster.add(&total.quantities());
            for pool in agent_resources::POOLS {
                let counted = AgentPool::count(pool, state, directory, (id, &total));
                self.add(|team| counted.share(state, directory, team, is_strict));
            }
            self.count_networks(table, id);
            self.count_requests((id, &total), &mut disk, &mut highest_limits);
        }
        let of_quota = |pool, resource: &str, team: &str, used| {
            let limit = quota_limit(state, team, resource).map(|limit| limit as u64);
            let limit = limit.unwrap_or(whole_units(cluster.get(resource)));
            Share { pool, used, limit }
        };
        self.add(|team| of_quota(Pool::Disk, "disk", team, disk.of(team)));
        self.add(|team| {
            let highest = highest_limits.get(team).copied().unwrap_or_default();
            of_quota(Pool::MemoryLimits, "mem", team, highest)
        });
    }

    fn count_networks(&mut self, table: &Table, agent_id: &AgentId) {
        let teams = self.directory.teams.len();
        for (network, taken) in count_addresses(self.state, self.directory, agent_id) {
            for team in self.teams.iter().filter(|team| taken.of(team) > 0) {
                if let Some(capacity) = shared_capacity((table, self.directory), &network, team) {
                    self.add_share(team, taken.share(Pool::Addresses, capacity, team, teams));
                }
            }
        }
    }

    /// Adds the disk that each team has requested on an agent, and its highest memory limit there.
    fn count_requests(
        &self,
        (agent_id, total): (&AgentId, &Resources),
        disk: &mut PoolUse,
        highest_limits: &mut BTreeMap<&'a str, u64>,
    ) {
        let disk_of = |resources: &Resources| whole_units(resources.disk().unwrap_or_default());
        for (role, reserved) in total.reserved() {
            let team = self.directory.team_of_role(role.as_str());
            disk.add(team, disk_of(&reserved));
        }
        let state = self.state;
        for (_, _, task) in state.tasks_of_agent(agent_id) {
            let team = self.directory.team_of_role(task.role());
            let Some(team) = team.filter(|_| holds_resources(task)) else {
                continue;
            };
            let resources = task.allocated_resources();
            disk.add(Some(team), disk_of(&resources.unreserved()));
            let info = TaskLimits::decode(task.info_payload()).unwrap_or_default();
            let limit = info.limits.get("mem").map(|limit| limit.value);
            let limit = limit.or(resources.mem().map(|request| request.as_f64()));
            // Without a limit, it can have the agent's.
            let of_agent = total.mem().unwrap_or_default().as_f64();
            let limit = limit.unwrap_or(f64::INFINITY).min(of_agent) as u64;
            let highest = highest_limits.entry(team).or_default();
            *highest = limit.max(*highest);
        }
    }

    fn count_histories(&mut self) {
        let (state, directory) = (self.state, self.directory);
        let mut frameworks = PoolUse::default();
        for (_, user) in state.completed_framework_users() {
            frameworks.add(team_of_unix_user(user), 1);
        }
        let capacity = MAX_COMPLETED_FRAMEWORKS as u64;
        self.add(|team| frameworks.history_share(Pool::FinishedFrameworks, capacity, team));
        let capacity = MAX_COMPLETED_TASKS as u64;
        self.add(|_| Share::of_history(Pool::FinishedTasks, capacity, 0, 0, 1));
        for (id, _) in state.frameworks() {
            let mut tasks = PoolUse::default();
            for (role, count) in state.completed_tasks_by_role(id) {
                tasks.add(directory.team_of_role(role), count as u64);
            }
            for team in self.teams.iter().filter(|team| tasks.of(team) > 0) {
                let share = tasks.history_share(Pool::FinishedTasks, capacity, team);
                self.add_share(team, share);
            }
        }
    }
}
