//! A simulated provider. It puts each node on a vacant host of its pool's rack and starts the
//! host's agent, and wipes the host when the node is deleted.

use super::{
    AutoscalerEvent,
    plan::{AutoscalerSpec, POOLS, ProviderFault},
    schedule,
};
use crate::{
    clock::{MILLI, SECOND},
    core::SimContext,
    random::SimRng,
    trace::note,
    workload::RACKS,
    world::World,
};
use std::collections::BTreeMap;
use tepui_autoscaler_machine::{Action, Input, NODE_ATTRIBUTE, POOL_ATTRIBUTE};

/// The node on host 0, as another autoscaler with the same pool names would call it.
const FOREIGN_NODE: &str = "rack0-foreign00000";
/// The time after which the autoscaler gives up on a call.
const CALL_TIMEOUT: u64 = 5 * SECOND;

pub(super) struct SimProvider {
    random: SimRng,
    /// The node on each occupied host.
    nodes: BTreeMap<usize, String>,
    /// The nodes when the last fault began.
    stale_nodes: BTreeMap<usize, String>,
    /// The faults, with the times at which they end.
    faults: Vec<(ProviderFault, u64)>,
    /// The number of calls that have yet to take effect.
    pub pending_effects: usize,
}

impl SimProvider {
    pub fn new(world: &mut World, spec: &AutoscalerSpec) -> SimProvider {
        let mut provider = SimProvider {
            random: SimRng::new(world.core.shape.seed, "provider"),
            nodes: BTreeMap::new(),
            stale_nodes: BTreeMap::new(),
            faults: Vec::new(),
            pending_effects: 0,
        };
        for agent in &mut world.agents {
            agent.is_disabled = true;
        }
        if spec.has_foreign_node {
            provider.occupy(world, 0, FOREIGN_NODE);
        }
        provider
    }

    /// Iterates over the hosts and names of the nodes that the autoscaler requested.
    pub fn own_nodes(&self) -> impl Iterator<Item = (usize, &String)> + Clone {
        self.nodes.range(1..).map(|(host, name)| (*host, name))
    }

    pub fn add_fault(&mut self, fault: ProviderFault, until: u64) {
        self.stale_nodes = self.nodes.clone();
        self.faults.push((fault, until));
    }

    /// Draws one of the current faults.
    fn draw_fault(&mut self, core: &SimContext) -> Option<ProviderFault> {
        self.faults.retain(|it| core.now < it.1 && !core.healed);
        (!self.faults.is_empty()).then(|| self.random.pick(&self.faults).0)
    }

    /// Starts a call of a process, and schedules its effect and its result.
    pub fn call(&mut self, core: &mut SimContext, process: u64, action: Action) {
        let fault = self.draw_fault(core);
        let latency = self.random.between(10 * MILLI, SECOND);
        let failure = Err("the provider failed".to_owned());
        let (effect_after, returns_after, result) = match fault {
            Some(ProviderFault::Fails) => (None, latency, failure),
            Some(ProviderFault::FailsAfterEffect) => (Some(latency), latency, failure),
            Some(ProviderFault::Hangs) => (None, CALL_TIMEOUT, failure),
            Some(ProviderFault::DoesNothing) => (None, latency, Ok(())),
            Some(ProviderFault::ActsLate) => {
                let late = Some(self.random.between(CALL_TIMEOUT, 40 * SECOND));
                if self.random.chance(500) {
                    (late, latency, Ok(()))
                } else {
                    (late, CALL_TIMEOUT, failure)
                }
            }
            _ => (Some(latency), latency, Ok(())),
        };
        let input = match action.clone() {
            Action::Create { node, .. } => Input::Created { node, result },
            Action::Delete { node, .. } => Input::Deleted { node, result },
            Action::List { pool } => Input::Listed {
                result: result.map(|()| self.list(&pool, fault)),
                pool,
            },
            Action::Drain { .. } | Action::Reactivate { .. } | Action::MarkGone { .. } => return,
        };
        if let Some(delay) = effect_after.filter(|_| !matches!(action, Action::List { .. })) {
            self.pending_effects += 1;
            schedule(core, delay, AutoscalerEvent::ProviderEffect(action));
        }
        let event = AutoscalerEvent::ProviderResult(process, Box::new(input));
        schedule(core, returns_after, event);
    }

    fn list(&self, pool: &str, fault: Option<ProviderFault>) -> Vec<String> {
        let in_pool = |nodes: &BTreeMap<usize, String>| -> Vec<String> {
            let nodes = nodes.iter().filter(|(host, _)| pool_of(**host) == pool);
            nodes.map(|(_, name)| name.clone()).collect()
        };
        match fault {
            Some(ProviderFault::ListsNothing) => Vec::new(),
            Some(ProviderFault::ListsStale) => in_pool(&self.stale_nodes),
            Some(ProviderFault::ListsForeign) => {
                let mut names = vec![String::new(), format!("{pool}-"), FOREIGN_NODE.to_owned()];
                for name in self.nodes.values() {
                    names.extend([name.clone(), name.clone(), format!("{name}-disk")]);
                }
                names
            }
            _ => in_pool(&self.nodes),
        }
    }

    /// Makes a call take effect. Without a vacant host, no node is created.
    pub fn apply(&mut self, world: &mut World, action: &Action) {
        self.pending_effects -= 1;
        match action {
            Action::Create { pool, node } => {
                let mut hosts = (1..world.agents.len()).filter(|it| pool_of(*it) == pool);
                if let Some(host) = hosts.find(|it| !self.nodes.contains_key(it)) {
                    self.occupy(world, host, node);
                }
            }
            Action::Delete { node, .. } => {
                let host = self.own_nodes().find(|it| it.1 == node).map(|it| it.0);
                if let Some(host) = host {
                    let verdict = world.core.checkers.check_host_removal(host);
                    world.core.report_if_err("nodes", verdict);
                    self.lose_node(world, host);
                }
            }
            _ => {}
        }
    }

    fn occupy(&mut self, world: &mut World, host: usize, node: &str) {
        note!(world.core, "provider", "creates {node} as agent {host}");
        self.nodes.insert(host, node.to_owned());
        world.core.checkers.nodes.on_node_created(host, node);
        let agent = &mut world.agents[host];
        agent.is_disabled = self.draw_fault(&world.core) == Some(ProviderFault::NodesNeverJoin);
        agent.extra_attributes = vec![
            (NODE_ATTRIBUTE, node.to_owned()),
            (POOL_ATTRIBUTE, pool_of(host).to_owned()),
        ];
        let boot_time = self.random.between(100 * MILLI, 3 * SECOND);
        agent.start_after(&mut world.core, boot_time);
    }

    /// Destroys the node on a host, unless it is the foreign one.
    pub fn lose_node(&mut self, world: &mut World, host: usize) {
        if host > 0
            && let Some(node) = self.nodes.remove(&host)
        {
            note!(world.core, "provider", "destroys {node}, agent {host}");
            world.agents[host].wipe(&mut world.core);
            world.agents[host].is_disabled = true;
            world.core.checkers.nodes.on_node_destroyed(host);
        }
    }
}

/// Returns the pool to which a host belongs.
pub(super) fn pool_of(host: usize) -> &'static str {
    POOLS[host % RACKS]
}
