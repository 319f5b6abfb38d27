//! Requests the new nodes of a plan, and cancels the drains of nodes that the plan needs.
//!
//! Agents and workloads are read at different moments, so one observation can show demand that
//! never existed. Only what two successive observations need is acted on.

use crate::{
    Action, Autoscaler, NodePhase, Output,
    node::{Creation, Node},
    plan::{BinUse, Plan, QUOTA_DEMAND},
    snapshot::Snapshot,
};
use std::collections::BTreeSet;
use tepui_framework_machine::Now;

impl Autoscaler {
    pub(crate) fn scale_up(
        &mut self,
        snapshot: &Snapshot<'_>,
        plan: &Plan<'_>,
        now: Now,
        out: &mut Output,
    ) {
        self.resume_needed_nodes(snapshot, plan, now, out);
        for (index, pool) in self.pools.iter_mut().enumerate() {
            let config = &pool.config;
            let nodes = || {
                self.nodes
                    .values()
                    .filter(|it| it.record.pool == config.name)
            };
            let usable = nodes().filter(|it| is_usable(it, snapshot, plan)).count();
            let room = (config.max as usize).saturating_sub(nodes().count());
            let creating = nodes()
                .filter(|it| it.creation == Creation::InFlight)
                .count();
            let planned = plan.uses.iter().filter(|it| it.pool == Some(index));
            let planned: Vec<&BinUse> = planned.collect();

            let below_minimum = (config.min as usize).saturating_sub(usable);
            let needed = if now.monotonic < pool.backoff_until {
                0
            } else {
                planned.len().max(below_minimum).min(room)
            };
            let slots = (config.parallelism as usize).saturating_sub(creating);
            let count = needed.min(pool.previously_needed).min(slots);
            pool.previously_needed = needed - count;
            for number in 0..count {
                let why = match planned.get(number) {
                    Some(bin) => format!("needed for {}", describe_use(bin, snapshot)),
                    None => format!("the pool is below its minimum of {}", config.min),
                };
                let mut name = self.names.generate(&config.name);
                while self.nodes.contains_key(&name) {
                    name = self.names.generate(&config.name);
                }
                let mut node = Node::starting(name.clone(), &config.name, now, &why, out);
                node.creation = Creation::InFlight;
                self.nodes.insert(name.clone(), node);
                pool.grew_at = now.monotonic;
                let pool = config.name.clone();
                out.actions.push(Action::Create { pool, node: name });
            }
        }
    }

    fn resume_needed_nodes(
        &mut self,
        snapshot: &Snapshot<'_>,
        plan: &Plan<'_>,
        now: Now,
        out: &mut Output,
    ) {
        let mut needed = BTreeSet::new();
        for node in self
            .nodes
            .values_mut()
            .filter(|it| it.phase() == NodePhase::Draining)
        {
            let Some(bin) = uses_of(node, snapshot, plan).find(|it| it.is_needed()) else {
                continue;
            };
            if !self.previously_needed_drains.contains(&node.name) {
                needed.insert(node.name.clone());
                continue;
            }
            node.resume(
                now,
                &format!("needed for {}", describe_use(bin, snapshot)),
                out,
            );
            for pool in self
                .pools
                .iter_mut()
                .filter(|it| it.config.name == node.record.pool)
            {
                pool.grew_at = now.monotonic;
            }
        }
        self.previously_needed_drains = needed;
    }
}

/// Returns what the plan puts on a node's agents.
pub(crate) fn uses_of<'a>(
    node: &Node,
    snapshot: &Snapshot<'_>,
    plan: &'a Plan<'_>,
) -> impl Iterator<Item = &'a BinUse> {
    let agents = snapshot.agent_indexes(&node.name).iter();
    agents.filter_map(|it| Some(&plan.uses[plan.agent_bins[*it]?]))
}

/// Returns whether a node accepts tasks or soon will, and so counts toward its pool's minimum.
pub(crate) fn is_usable(node: &Node, snapshot: &Snapshot<'_>, plan: &Plan<'_>) -> bool {
    match node.phase() {
        NodePhase::Starting => true,
        NodePhase::Running | NodePhase::Resuming => uses_of(node, snapshot, plan).next().is_some(),
        NodePhase::Draining | NodePhase::Removing => false,
    }
}

/// Says what a bin is needed for. Events are visible to users who may not view the workloads, so it
/// names none.
pub(crate) fn describe_use(bin: &BinUse, snapshot: &Snapshot<'_>) -> String {
    let pending = bin.instances.iter().filter(|it| !snapshot.is_spare(**it));
    match pending.count() {
        0 if bin.instances.is_empty() => QUOTA_DEMAND.to_owned(),
        0 => "spare capacity".to_owned(),
        1 => "1 pending task".to_owned(),
        count => format!("{count} pending tasks"),
    }
}
