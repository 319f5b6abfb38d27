//! Checks the cluster autoscaler: it creates a node once and within its pool's maximum, removes only
//! its own nodes, destroys no task or volume, and does not oscillate.
//!
//! A task may be lost only with an agent that had been unreachable for `lost_timeout`, or had not
//! registered yet, when the autoscaler decided to mark it gone or to delete its node.

use super::Checkers;
use crate::autoscaler::plan::LOST_TIMEOUT;
use prost::Message as _;
use std::collections::{BTreeMap, BTreeSet};
use tepui_autoscaler_machine::{Action, NODE_ATTRIBUTE, Status};
use tepui_model::wire;
use tepui_protocol::log::AgentState;
use tepui_state::ClusterState;
use tepui_workload::constraint::AgentFields;

/// The agents whose tasks the removal of a node must not harm.
#[derive(Clone, Debug, Default)]
pub struct ProtectedAgents {
    ids: BTreeSet<String>,
    /// The nodes on which an agent has ever registered.
    joined_nodes: BTreeSet<String>,
}

/// How many actions of each kind the autoscaler has executed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ActionCounts {
    /// Calls to create a node.
    pub creates: u64,
    /// Calls to delete a node.
    pub deletes: u64,
    /// Calls to drain an agent.
    pub drains: u64,
    /// Calls to cancel a drain.
    pub reactivations: u64,
}

/// An agent that has been in the committed state.
#[derive(Debug)]
struct KnownAgent {
    node: String,
    /// Whether it is admitted or unreachable, rather than gone or removed.
    can_run_tasks: bool,
    unreachable_since: Option<u64>,
}

/// The latest consolidation under steady demand. A scheduler may move tasks to other agents than the
/// autoscaler planned, so one may have to be undone. After one that has saved no node, none may.
#[derive(Clone, Debug, Default)]
struct Consolidation {
    /// Agents, and then agents and nodes. Calls are repeated, so they are sets.
    drained: BTreeSet<String>,
    added: BTreeSet<String>,
    follows_failure: bool,
}

impl Consolidation {
    /// Records an action, and returns whether it is allowed.
    fn admit(&mut self, action: &Action) -> bool {
        match action {
            Action::Drain { agent } => {
                if !self.added.is_empty() {
                    *self = Consolidation {
                        follows_failure: self.added.len() >= self.drained.len(),
                        ..Consolidation::default()
                    };
                }
                self.drained.insert(agent.clone());
                true
            }
            Action::Create { node: name, .. } | Action::Reactivate { agent: name } => {
                self.added.insert(name.clone());
                !self.drained.is_empty() && !self.follows_failure
            }
            _ => true,
        }
    }
}

/// Tracks the nodes and their agents.
#[derive(Debug, Default)]
pub struct NodeChecker {
    /// The actions so far.
    pub counts: ActionCounts,
    // The pool of every node that a step has requested.
    requested: BTreeMap<String, String>,
    // The node on each occupied host.
    hosts: BTreeMap<usize, String>,
    agents: BTreeMap<String, KnownAgent>,
    // The agents that were protected when the removal of each node was last decided.
    removals: BTreeMap<String, ProtectedAgents>,
    // The nodes whose volumes an operator has given up.
    given_up: BTreeSet<String>,
    // The progress since the demand became steady.
    steady: Option<Consolidation>,
}

impl NodeChecker {
    /// Records the agents in the leader's committed state.
    pub fn on_agents_sampled(&mut self, now: u64, state: &ClusterState) {
        for agent in self.agents.values_mut() {
            agent.can_run_tasks = false;
        }
        for (id, record) in state.agents() {
            if record.state() == AgentState::Gone {
                continue;
            }
            let info = wire::AgentInfo::decode(record.info_payload.clone()).unwrap_or_default();
            let fields = AgentFields::new(&info.hostname, None, &info.attributes);
            let before = self.agents.get(id.as_str());
            let since = before.and_then(|it| it.unreachable_since).unwrap_or(now);
            let agent = KnownAgent {
                node: fields.get(NODE_ATTRIBUTE).unwrap_or_default().to_owned(),
                can_run_tasks: true,
                unreachable_since: (record.state() == AgentState::Unreachable).then_some(since),
            };
            self.agents.insert(id.as_str().to_owned(), agent);
        }
    }

    /// Returns the agents that are registered and not lost.
    pub fn protected_agents(&self, now: u64) -> ProtectedAgents {
        let is_lost = |it: &KnownAgent| {
            it.unreachable_since
                .is_some_and(|it| now - it >= LOST_TIMEOUT)
        };
        let agents = self.agents.iter();
        let agents = agents.filter(|(_, it)| it.can_run_tasks && !is_lost(it));
        ProtectedAgents {
            ids: agents.map(|(id, _)| id.clone()).collect(),
            joined_nodes: self.agents.values().map(|it| it.node.clone()).collect(),
        }
    }

    /// Returns whether the removal of a node was decided before any agent had registered on it.
    pub fn was_removed_before_joining(&self, node: &str) -> bool {
        let protected = self.removals.get(node);
        protected.is_some_and(|it| !it.joined_nodes.contains(node))
    }

    /// Records that an operator marks a node's agent gone, although it has volumes.
    pub fn on_volumes_given_up(&mut self, node: &str) {
        self.given_up.insert(node.to_owned());
    }

    /// Records that the provider put a node on a host.
    pub fn on_node_created(&mut self, host: usize, node: &str) {
        self.hosts.insert(host, node.to_owned());
    }

    /// Records that the provider destroyed the node on a host.
    pub fn on_node_destroyed(&mut self, host: usize) {
        self.hosts.remove(&host);
    }

    /// Records that the demand is met and no longer changes.
    pub fn on_demand_steady(&mut self) {
        self.steady = Some(Consolidation::default());
    }

    /// Checks the actions that a step has decided, given the status after it and the agents that
    /// were protected when its observation was read.
    pub fn check_step(
        &mut self,
        actions: &[Action],
        status: &Status,
        protected: &ProtectedAgents,
    ) -> Result<(), String> {
        for action in actions {
            let node = match action {
                Action::Create { pool, node } => {
                    self.check_requested(pool, node, status)?;
                    continue;
                }
                Action::Delete { node, .. } => node,
                Action::MarkGone { agent } => self.own_node_of(agent)?,
                Action::List { .. } | Action::Drain { .. } | Action::Reactivate { .. } => continue,
            };
            self.removals.insert(node.clone(), protected.clone());
        }
        Ok(())
    }

    fn check_requested(&mut self, pool: &str, node: &str, status: &Status) -> Result<(), String> {
        if self
            .requested
            .insert(node.to_owned(), pool.to_owned())
            .is_some()
        {
            return Err(format!("node {node} is created twice"));
        }
        // Only a node that the provider lists after its record was removed may exceed the maximum.
        let mut pools = status.pools.iter().filter(|it| it.name == pool);
        if pools.any(|it| it.nodes.len() > it.max as usize) {
            Err(format!("node {node} exceeds the maximum of pool {pool}"))
        } else {
            Ok(())
        }
    }

    /// Returns the node of an agent, if the autoscaler requested it.
    fn own_node_of(&self, agent: &str) -> Result<&String, String> {
        let node = self.agents.get(agent).map(|it| &it.node);
        let node = node.filter(|it| self.requested.contains_key(*it));
        node.ok_or_else(|| format!("agent {agent} is not on a node that the autoscaler created"))
    }
}

impl Checkers {
    /// Checks an action that an autoscaler process executes.
    pub fn check_autoscaler_action(&mut self, action: &Action) -> Result<(), String> {
        let nodes = &mut self.nodes;
        if nodes
            .steady
            .as_mut()
            .is_some_and(|consolidation| !consolidation.admit(action))
        {
            return Err(format!("oscillation under steady demand: {action:?}"));
        }
        match action {
            Action::List { .. } => {}
            Action::Create { .. } => nodes.counts.creates += 1,
            Action::Drain { agent } => {
                nodes.counts.drains += 1;
                nodes.own_node_of(agent)?;
            }
            Action::Reactivate { agent } => {
                nodes.counts.reactivations += 1;
                nodes.own_node_of(agent)?;
            }
            Action::MarkGone { agent } => {
                let node = self.nodes.own_node_of(agent)?;
                self.check_node_removal(node, |it| it == agent)?;
                // A lost agent may return and get tasks before the call arrives.
                let protected = self.nodes.removals.get(node);
                if protected.is_some_and(|it| !it.ids.contains(agent)) {
                    for (host, _) in self.nodes.hosts.iter().filter(|it| it.1 == node) {
                        self.tasks.on_agent_decommissioned(*host);
                    }
                }
            }
            Action::Delete { pool, node } => {
                nodes.counts.deletes += 1;
                if nodes.requested.get(node) != Some(pool) {
                    return Err(format!("{node:?} is deleted but was not created in {pool}"));
                }
                self.check_node_removal(node, |_| true)?;
            }
        }
        Ok(())
    }

    /// Checks a host whose node is being destroyed or whose agent is shutting down, which may be
    /// long after the autoscaler asked for it.
    pub fn check_host_removal(&self, host: usize) -> Result<(), String> {
        let node = self.nodes.hosts.get(&host);
        node.map_or(Ok(()), |it| self.check_node_removal(it, |_| true))
    }

    /// Checks that removing the selected agents of a node destroys no volume and no protected task.
    fn check_node_removal(
        &self,
        node: &str,
        is_selected: impl Fn(&str) -> bool,
    ) -> Result<(), String> {
        let Some(protected) = self.nodes.removals.get(node) else {
            return Ok(());
        };
        for (&host, _) in self.nodes.hosts.iter().filter(|it| it.1 == node) {
            let is_harmed = |agent: &str| is_selected(agent) && protected.ids.contains(agent);
            let mut tasks = self.launches.running_on(host);
            if let Some(task) = tasks.find(|it| self.launches.agent_id(it).is_some_and(is_harmed)) {
                return Err(format!("node {node} is removed under task {task}"));
            }
            if let Some(volume) = self.volumes.volumes_on(host).first()
                && protected.joined_nodes.contains(node)
                && !self.nodes.given_up.contains(node)
            {
                return Err(format!("node {node} is removed with volume {volume}"));
            }
        }
        Ok(())
    }
}
