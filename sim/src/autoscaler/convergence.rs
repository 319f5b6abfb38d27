//! The autoscaler's liveness properties: after all faults no node is leaked or idle, and steady
//! demand causes no oscillation.

use super::{
    PRINCIPAL, SimAutoscaler, observation::read_agent, plan::IDLE_TIMEOUT, provider::pool_of,
    recover,
};
use crate::{
    checkers::availability::Eviction,
    clock::SECOND,
    framework::{
        DAEMON_CPUS,
        leader::{OTHER_RECORDS, stored_records},
    },
    trace::note,
    workload::WorkloadKind,
    world::World,
};
use std::collections::{BTreeMap, BTreeSet};
use tepui_autoscaler_machine::{Agent, AgentState, NodePhase, NodeStatus, Status};
use tepui_master_machine::input::OperatorRequest;
use tepui_state::ClusterState;

/// How long the autoscaler must leave the nodes alone at the end of a run.
const QUIET_TIME: u64 = 4 * IDLE_TIMEOUT;

impl World {
    /// Returns why the nodes have not converged, or `None` if they have. The schedulers' own
    /// conditions ensure that their demand is met.
    pub(crate) fn unconverged_nodes(&self, state: &ClusterState) -> Option<String> {
        let autoscaler = self.autoscaler.as_ref()?;
        autoscaler
            .unconverged_records(self, state)
            .or_else(|| autoscaler.unconverged_size(self, state))
    }

    /// Runs a converged cluster, whose demand no longer changes, until the autoscaler is quiet. It
    /// may still consolidate nodes, and the node checker limits how often it undoes that.
    pub(crate) fn check_steady_demand(&mut self) {
        if self.autoscaler.is_none() {
            return;
        }
        note!(self.core, "CHECKER", "the demand is steady");
        self.core.checkers.nodes.on_demand_steady();
        let end = self.core.now + self.plan.cluster.convergence_timeout;
        let (mut actions, mut quiet_since) = (self.core.checkers.nodes.counts, self.core.now);
        while self.run_until(self.core.now + SECOND) {
            if actions != self.core.checkers.nodes.counts {
                (actions, quiet_since) = (self.core.checkers.nodes.counts, self.core.now);
            }
            let problem = if self.core.now - quiet_since < QUIET_TIME {
                Some("the autoscaler keeps acting".to_owned())
            } else {
                self.unconverged()
            };
            match problem {
                None => return,
                Some(text) if self.core.now >= end => {
                    let text = format!("under steady demand, {text}");
                    self.core.report_violation("settle", text);
                }
                Some(_) => {}
            }
        }
    }
}

impl SimAutoscaler {
    /// Has the operator end the drains that the autoscaler leaves alone:
    ///
    /// - One that a deposed process started after its successor had decided to keep the node is
    ///   canceled. The autoscaler cannot tell it from an operator's drain.
    /// - That of a node which joined after a call to delete it is forced if a framework that
    ///   ignores drains has tasks there. The call may still take effect, so the node is not kept.
    ///   If it has got a volume, the operator gives that up, as the autoscaler's event offers.
    pub(crate) fn end_stuck_drains(&mut self, world: &mut World) {
        let Some((_, state)) = world.leader_state().filter(|_| self.processes.len() == 1) else {
            return;
        };
        let Ok(status) = self.stored_status(world, state) else {
            return;
        };
        let stale_drains = std::mem::take(&mut self.stale_drains);
        let ignores_drains = |task: &str| {
            let request = world.core.checkers.tasks.get(task);
            let framework = request.map(|it| &world.plan.cluster.frameworks[it.plan.framework]);
            framework.is_some_and(|it| matches!(it.kind, WorkloadKind::Service(_)))
        };
        let held: BTreeSet<_> = state
            .agents()
            .filter(|(_, it)| it.drain_deadline().is_some())
            .filter(|(id, _)| {
                state
                    .tasks_of_agent(id)
                    .any(|it| ignores_drains(it.1.as_str()))
            })
            .map(|(id, _)| id.clone())
            .collect();
        let with_volumes: BTreeSet<_> = state
            .agents()
            .filter(|(_, record)| record.drain.is_some() && !record.is_given_up())
            .filter(|(_, record)| !record.resources().persistent_volumes().is_empty())
            .map(|(id, _)| id.clone())
            .collect();
        for node in status.pools.iter().flat_map(|it| &it.nodes) {
            let Some(agent) = &node.agent else { continue };
            let (agent_id, checkers) = (agent.as_str().into(), &mut world.core.checkers);
            let request = match node.state {
                NodePhase::Running if stale_drains.contains(agent) => {
                    OperatorRequest::ReactivateAgent { agent_id }
                }
                NodePhase::Removing
                    if held.contains(&agent_id)
                        && checkers.nodes.was_removed_before_joining(&node.name) =>
                {
                    for (host, _) in self.provider.own_nodes().filter(|it| *it.1 == node.name) {
                        checkers.tasks.on_agent_decommissioned(host);
                    }
                    OperatorRequest::DrainAgent {
                        agent_id,
                        max_grace_period_ns: Some(SECOND),
                        mark_gone: false,
                    }
                }
                NodePhase::Removing
                    if with_volumes.contains(&agent_id)
                        && checkers.nodes.was_removed_before_joining(&node.name) =>
                {
                    checkers.nodes.on_volumes_given_up(&node.name);
                    let mut nodes = self.provider.own_nodes();
                    if let Some((host, _)) = nodes.find(|(_, name)| **name == node.name) {
                        world.evict(host, Eviction::Gone);
                    }
                    OperatorRequest::MarkAgentGone { agent_id }
                }
                _ => continue,
            };
            world.operator.submit(&mut world.core, request);
        }
    }

    /// Returns the status that the next leader would start with.
    fn stored_status(&self, world: &World, state: &ClusterState) -> Result<Status, String> {
        let records = stored_records(state, PRINCIPAL, OTHER_RECORDS);
        Ok(recover(&world.core, &self.config, records, 0)?.status())
    }

    /// Checks that the next leader would find records of exactly the provider's nodes, all running.
    fn unconverged_records(&self, world: &World, state: &ClusterState) -> Option<String> {
        let is_calm = self.processes.len() == 1 && self.provider.pending_effects == 0;
        if !is_calm || self.processes.values().any(|it| it.is_deposed) {
            return Some("the autoscaler or its provider has unfinished work".to_owned());
        }
        let status = match self.stored_status(world, state) {
            Ok(status) => status,
            Err(text) => return Some(text),
        };
        let records: Vec<_> = status.pools.iter().flat_map(|it| &it.nodes).collect();
        let nodes: BTreeSet<String> = self.provider.own_nodes().map(|it| it.1.clone()).collect();
        let is_running =
            |it: &&NodeStatus| it.state == NodePhase::Running && nodes.contains(&it.name);
        (records.len() != nodes.len() || !records.iter().all(is_running))
            .then(|| format!("the provider has {nodes:?}, but the records are {records:?}"))
    }

    /// Checks that every node takes tasks, that the minimums and the spare capacity are there, and
    /// that no other node is idle.
    fn unconverged_size(&self, world: &World, state: &ClusterState) -> Option<String> {
        let agents = world.agents.iter().filter_map(|it| {
            let id = it.id().as_str().into();
            Some((it.number, read_agent(state, &id, state.agent(&id)?)))
        });
        let active = agents.filter(|it| it.1.state == AgentState::Active);
        let active: BTreeMap<usize, Agent> = active.collect();
        let nodes = self.provider.own_nodes();
        if let Some((_, name)) = nodes.clone().find(|it| !active.contains_key(&it.0)) {
            return Some(format!("node {name} has no active agent"));
        }
        let has_spare_without = |host: Option<usize>| {
            self.config.spare.iter().all(|spare| {
                let mut others = active.iter().filter(|it| Some(*it.0) != host);
                others.any(|it| it.1.free.unreserved.to_array()[0] >= spare.cpus)
            })
        };
        if !has_spare_without(None) {
            return Some("no agent has room for the spare capacity".to_owned());
        }
        self.config.pools.iter().find_map(|pool| {
            let mut nodes = nodes.clone().filter(|it| pool_of(it.0) == pool.name);
            let count = nodes.clone().count() as u32;
            if count < pool.min {
                return Some(format!("pool {} is below its minimum", pool.name));
            }
            let (_, idle) = nodes.find(|(host, _)| {
                let agent = &active[host];
                let is_idle =
                    agent.allocated.to_array()[0] <= DAEMON_CPUS && !agent.has_reservations;
                is_idle && count > pool.min && has_spare_without(Some(*host))
            })?;
            Some(format!("node {idle} is idle and not needed"))
        })
    }
}
