//! Drains nodes that have been idle for long enough, and cancels drains that take too long.

use crate::{
    AgentState, Autoscaler, EventKind, NodePhase, Output,
    lifecycle::UNSENT_OUTPUTS,
    node::{Node, format_duration},
    plan::Plan,
    scale_up::{describe_use, is_usable, uses_of},
    snapshot::Snapshot,
};
use tepui_framework_machine::Now;
use tepui_workload::demand::DrainOutcome;

/// After a drain has timed out, the node is left alone for this many drain timeouts.
const DRAIN_RETRY_FACTOR: u32 = 6;

impl Autoscaler {
    pub(crate) fn cancel_slow_drains(
        &mut self,
        snapshot: &Snapshot<'_>,
        now: Now,
        out: &mut Output,
    ) {
        let mut has_timed_out = false;
        for pool in &self.pools {
            let timeout = pool.config.drain_timeout;
            for node in self.nodes.values_mut() {
                if node.phase() != NodePhase::Draining || node.record.pool != pool.config.name {
                    continue;
                }
                if !has_tasks_to_move(node, snapshot) {
                    // Job runs may take as long as they need.
                    node.entered_at = now.monotonic;
                } else if node.time_in_phase(now) >= timeout {
                    let why = format!("its tasks did not move within {}", format_duration(timeout));
                    node.resume(now, &why, out);
                    node.consolidation_obstacle = Some(why);
                    node.stuck_at_demand = self.consolidation.attempted_demand();
                    has_timed_out = true;
                    node.consolidate_after =
                        now.monotonic + timeout.saturating_mul(DRAIN_RETRY_FACTOR);
                }
            }
        }
        if has_timed_out {
            self.consolidation.allow_another_attempt();
        }
    }

    /// Updates the idle timers and drains the nodes whose timer has expired. Returns how many more
    /// nodes each pool may lose before it reaches its minimum.
    pub(crate) fn drain_idle_nodes(
        &mut self,
        snapshot: &Snapshot<'_>,
        plan: &Plan<'_>,
        now: Now,
        out: &mut Output,
    ) -> Vec<usize> {
        let mut surpluses = Vec::new();
        for pool in self.pools.iter().map(|it| &it.config) {
            let nodes = self.nodes.values_mut();
            let nodes = nodes.filter(|it| it.record.pool == pool.name);
            let nodes: Vec<_> = nodes
                .filter(|it| it.phase() == NodePhase::Running)
                .collect();
            let usable = nodes.iter().filter(|it| is_usable(it, snapshot, plan));
            let mut surplus = usable.count().saturating_sub(pool.min as usize);
            for node in nodes {
                if node.lost_since.is_some() {
                    node.idle_since = None;
                    continue;
                }
                if let Some(reason) = reason_to_keep(node, snapshot, plan) {
                    (node.idle_since, node.reason) = (None, reason);
                    continue;
                }
                let counts = is_usable(node, snapshot, plan);
                if counts && surplus == 0 {
                    node.idle_since = None;
                    node.reason = format!("idle, within the pool's minimum of {}", pool.min);
                    continue;
                }
                surplus -= usize::from(counts);
                "idle".clone_into(&mut node.reason);
                let idle_since = *node.idle_since.get_or_insert(now.monotonic);
                if now.monotonic - idle_since >= pool.idle_timeout {
                    let why = format!("idle for {}", format_duration(pool.idle_timeout));
                    start_drain(node, now, &why, out);
                }
            }
            surpluses.push(surplus);
        }
        surpluses
    }
}

pub(crate) fn start_drain(node: &mut Node, now: Now, why: &str, out: &mut Output) {
    node.enter(NodePhase::Draining, now, why, out);
    node.report(EventKind::NodeDraining, "is being drained", out);
}

/// Returns whether a node has tasks that a drain neither stops nor lets finish.
pub(crate) fn has_tasks_to_move(node: &Node, snapshot: &Snapshot<'_>) -> bool {
    let mut agents = snapshot.reachable_agents(&node.name);
    agents.any(|it| snapshot.runs_more_than(it, &[DrainOutcome::Daemon, DrainOutcome::Finishes]))
}

/// Returns why a running node is not idle.
fn reason_to_keep(node: &Node, snapshot: &Snapshot<'_>, plan: &Plan<'_>) -> Option<String> {
    if node.record.has_reservations {
        return Some("has persistent volumes or reservations".to_owned());
    }
    for agent in snapshot.reachable_agents(&node.name) {
        let is_busy = snapshot.runs_more_than(agent, &[DrainOutcome::Daemon]);
        return Some(
            match (snapshot.agent(agent).state, &node.consolidation_obstacle) {
                (AgentState::Disconnected, _) => "its agent is disconnected".to_owned(),
                _ if !is_busy && snapshot.agent(agent).has_unsent_outputs => {
                    UNSENT_OUTPUTS.to_owned()
                }
                _ if !is_busy => continue,
                (AgentState::Active, Some(obstacle)) => format!("in use; {obstacle}"),
                (AgentState::Active, None) => "in use".to_owned(),
                _ => "in use; its agent accepts no tasks".to_owned(),
            },
        );
    }
    let bin = uses_of(node, snapshot, plan).find(|it| it.is_needed())?;
    Some(format!("needed for {}", describe_use(bin, snapshot)))
}
