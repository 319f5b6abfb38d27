//! Service discovery for a built-in scheduler: the leader's endpoint table, a load balancer that
//! follows it, and the stream of drain statuses.
//!
//! Replaces `master/src/api/endpoint_hub.rs`, the reporter of `discovery/lb` and
//! `frameworks/runtime/src/drain_status.rs`. Both streams are polled, and stand still during a
//! partition. The balancer's reports are real writes to the state service.

use crate::{
    clock::MILLI,
    core::{SimContext, SimEvent},
    network::{OpenRequest, SimHost},
    random::SimRng,
    trace::note,
    world::World,
};
use std::collections::BTreeSet;
use tepui_endpoints::{
    DrainState, EndpointState, EndpointTracker, Masters, Table,
    balancer::{Ack, AgentHealth, DrainStatus, Routes, ack_variable, routes_variable},
};
use tepui_master_machine::{
    AgentHealthSummary,
    input::{IdempotencyKey, StateRequest, VariableWrite},
};
use tepui_model::AgentId;
use tepui_state::ClusterState;

const POLL_INTERVAL: u64 = 100 * MILLI;
/// The balancer's name and principal.
const BALANCER: &str = "balancer";

/// The endpoint table of the leading master, and its clients.
#[derive(Debug)]
pub(crate) struct SimDiscovery {
    /// The number of the built-in scheduler.
    framework: usize,
    random: SimRng,
    /// The cluster's incarnation and the term in which `tracker` was created.
    term: (u64, u64),
    tracker: EndpointTracker,
    /// The hash of the state and the hosts that were down at the tracker's last update.
    tracked: Option<(u64, BTreeSet<AgentId>)>,
    stream: Option<DrainStream>,
    /// The rows that the balancer sends requests to, or has some in flight at.
    routed: BTreeSet<String>,
}

/// What one scheduler process has been told in the current term.
#[derive(Debug)]
struct DrainStream {
    process: u64,
    drain: DrainState,
    agents: AgentHealth,
}

impl SimDiscovery {
    /// Starts service discovery if the cluster has a built-in scheduler and no autoscaler.
    pub(crate) fn start(core: &mut SimContext) -> Option<Box<SimDiscovery>> {
        let mut frameworks = core.shape.frameworks.iter();
        let framework = frameworks.position(|it| it.kind.is_built_in() && !it.is_elastic)?;
        core.schedule_after(POLL_INTERVAL, SimEvent::Discovery);
        Some(Box::new(SimDiscovery {
            framework,
            random: SimRng::new(core.shape.seed, "discovery"),
            term: (0, 0),
            tracker: EndpointTracker::new(0),
            tracked: None,
            stream: None,
            routed: BTreeSet::new(),
        }))
    }

    /// Brings the table up to date, and passes it on to the balancer and the scheduler.
    pub(crate) fn poll(&mut self, world: &mut World) {
        world
            .core
            .schedule_after(POLL_INTERVAL, SimEvent::Discovery);
        let Some((leader, mut state)) = self.follow_leader(world) else {
            return;
        };
        let hash = state.hash();
        state.stop_tracking();
        let Some(process) = &world.masters[leader].process else {
            return;
        };
        let Some(term) = &process.thread.leader_term else {
            return;
        };
        let agents = agent_health(&term.machine().agent_health());
        let inputs = (hash, process.monitor.not_serving());
        let (core, master) = (&mut world.core, SimHost::Master(leader));
        if self.tracked.as_ref() != Some(&inputs) {
            let before = self.tracker.table().version;
            self.tracker.update(&state, &inputs.1, &Masters::default());
            self.tracked = Some(inputs);
            if self.tracker.table().version != before {
                let table = self.tracker.table();
                core.check_availability(|it, truth| it.check_table(truth, table));
                core.check_releases(|it, _, _| it.check_table(table));
            }
        }
        if core.net.is_connected(SimHost::Balancer, master) && self.random.chance(500) {
            self.run_balancer(core, leader, &state);
        }
        if core
            .net
            .is_connected(SimHost::Framework(self.framework), master)
        {
            self.report_to_scheduler(world, agents);
        }
    }

    /// Returns the newest leader and its committed state. Each term has a table of its own.
    fn follow_leader(&mut self, world: &World) -> Option<(usize, ClusterState)> {
        let leader = world.leader()?;
        let master = &world.masters[leader];
        let term = (master.host.incarnation, master.leading_term()?);
        if term < self.term || world.core.is_paused(SimHost::Master(leader)) {
            return None;
        }
        if term > self.term {
            self.tracker = EndpointTracker::new(self.tracker.table().version.epoch + 1);
            (self.term, self.tracked, self.stream) = (term, None, None);
        }
        Some((leader, master.process.as_ref()?.committed.state.clone()))
    }

    /// Routes to the ready endpoints, and reports whatever the state service lacks. Requests in flight
    /// take a while to finish.
    fn run_balancer(&mut self, core: &mut SimContext, leader: usize, state: &ClusterState) {
        let table = self.tracker.table();
        let (mut routed, mut pending) = (BTreeSet::new(), BTreeSet::new());
        let mut is_awaited = false;
        for task in table.tasks.values().filter(|it| is_app(table, &it.service)) {
            let is_draining = task.state == EndpointState::Draining;
            let is_busy = is_draining && self.routed.contains(&*task.id) && self.random.chance(300);
            pending.extend(is_busy.then(|| task.id.clone()));
            if is_busy || task.state == EndpointState::Ready {
                routed.insert(task.id.to_string());
            }
            is_awaited |= is_draining;
        }
        if routed != self.routed {
            note!(core, SimHost::Balancer, "routes to {routed:?}");
            core.checkers.availability.on_routes_changed(&routed);
            self.routed = routed;
        }
        let services = table.services.keys().filter(|it| is_app(table, it));
        let routes = Routes {
            services: services.cloned().collect(),
            ..Routes::default()
        };
        let version = table.version;
        let routes = (routes_variable(BALANCER), serde_json::to_vec(&routes));
        let ack = || serde_json::to_vec(&Ack { version, pending });
        let ack = is_awaited.then(|| (ack_variable(BALANCER), ack()));
        let writes = [routes].into_iter().chain(ack).filter_map(|(name, value)| {
            let (stored, value) = (state.variable(BALANCER, &name), value.ok()?);
            let is_stored = stored.is_some_and(|it| it.value[..] == value[..]);
            (!is_stored).then(|| VariableWrite::Set {
                name: name.into(),
                value: value.into(),
                lease_id: 0,
            })
        });
        let writes: Vec<_> = writes.collect();
        if !writes.is_empty() {
            let request = Box::new(StateRequest::Commit {
                conditions: Vec::new(),
                writes,
                idempotency_key: IdempotencyKey::default(),
            });
            let principal = BALANCER;
            let hello = OpenRequest::State { principal, request };
            core.open(SimHost::Balancer, leader, hello);
        }
    }

    /// Sends the scheduler what has changed since its last drain status.
    fn report_to_scheduler(&mut self, world: &mut World, agents: AgentHealth) {
        let scheduler = &mut world.frameworks[self.framework];
        let id = scheduler.store.id.clone();
        let Some(id) = id.filter(|_| scheduler.takes_commands()) else {
            return;
        };
        let process = scheduler.epoch;
        let told = self.stream.take().filter(|it| it.process == process);
        let drain = self.tracker.drain_state().clone();
        if told.as_ref().is_none_or(|it| it.agents != agents) {
            let status = DrainStatus {
                agents: Some(agents.clone()),
                ..DrainStatus::default()
            };
            scheduler.report_drain_status(&mut world.core, status);
        }
        if let Some(status) = drain.status_since(told.as_ref().map(|it| &it.drain), &id) {
            scheduler.report_drain_status(&mut world.core, status);
        }
        self.stream = Some(DrainStream {
            process,
            drain,
            agents,
        });
    }
}

/// Returns whether the tracker has recognized a service by the scheduler's records.
fn is_app(table: &Table, service: &str) -> bool {
    table.services.get(service).is_some_and(|it| it.is_app)
}

fn agent_health(summary: &AgentHealthSummary) -> AgentHealth {
    let ids = |ids: &[AgentId]| ids.iter().map(AgentId::to_string).collect();
    AgentHealth {
        down: ids(&summary.down),
        timed_out: ids(&summary.timed_out),
        is_partition_suspected: summary.is_partition_suspected,
    }
}
