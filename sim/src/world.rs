//! The simulated world: the hosts, the network and the event loop.

use crate::{
    agent::{ANY_EPOCH, SimAgent},
    autoscaler::SimAutoscaler,
    clock::{MILLI, SECOND},
    core::{InvariantCheckMode, SimContext, SimEvent, Violation},
    discovery::SimDiscovery,
    framework::SimFramework,
    master::SimMaster,
    network::{
        ArrivalOutcome, ConnEnd, ConnId, MAX_STALL_TIMEOUT, MIN_STALL_TIMEOUT, SimFrame, SimHost,
    },
    operator::SimOperator,
    plan::{PlanStep, SimPlan},
    state_workload::StateWorkloadClient,
    trace::TraceLog,
};
use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    rc::Rc,
};
use tepui_replication_node::RaftMembership;

/// Tracing and checking options of a run.
#[derive(Clone, Copy, Debug)]
pub struct RunOptions {
    /// Whether trace lines are recorded.
    pub record_lines: bool,
    /// How often the state machines check their invariants.
    pub thoroughness: InvariantCheckMode,
}

impl RunOptions {
    /// Options for running as many seeds as possible.
    pub const FAST: RunOptions = RunOptions {
        record_lines: false,
        thoroughness: InvariantCheckMode::Sampled,
    };
}

/// Statistics of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RunStats {
    /// Simulated time in nanoseconds.
    pub simulated_ns: u64,
    /// Events processed.
    pub events: u64,
    /// Log entries committed.
    pub entries: usize,
    /// Terms that had a leader.
    pub terms: usize,
    /// Task launches requested.
    pub tasks: usize,
    /// Tasks that ran.
    pub tasks_run: usize,
    /// Offers made.
    pub offers: u64,
    /// Status updates received by frameworks.
    pub updates: u64,
    /// Milliseconds from the end of the faults until all services or jobs had recovered.
    pub recovery_ms: u64,
}

/// The result of a run.
#[derive(Debug)]
pub struct RunOutcome {
    /// The hash of the trace.
    pub hash: u64,
    /// The first invariant violation, if any.
    pub violation: Option<Violation>,
    /// The run's statistics.
    pub stats: RunStats,
    /// The trace lines, if they were recorded.
    pub lines: Vec<String>,
}

/// The complete simulated cluster.
#[derive(Debug)]
pub struct World {
    /// State shared by all hosts.
    pub core: SimContext,
    /// The masters.
    pub masters: Vec<SimMaster>,
    /// The agents.
    pub agents: Vec<SimAgent>,
    /// The frameworks.
    pub frameworks: Vec<SimFramework>,
    /// The clients of the state service.
    pub state_clients: Vec<StateWorkloadClient>,
    /// The operator.
    pub operator: SimOperator,
    pub(crate) autoscaler: Option<Box<SimAutoscaler>>,
    pub(crate) discovery: Option<Box<SimDiscovery>>,
    /// The time from the end of the faults until all services or jobs had recovered.
    pub(crate) recovery_time: u64,
    pub(crate) plan: SimPlan,
    pub(crate) replacements: Vec<crate::faults::MemberReplacement>,
    pub(crate) next_node: u64,
    pub(crate) backup: Option<crate::disk::RecordStore>,
    trace_log: Rc<TraceLog>,
}

/// Runs a plan. A panic is reported as a violation.
pub fn run(plan: SimPlan, options: RunOptions) -> RunOutcome {
    run_checked(plan, options, |_| Ok(()))
}

/// Runs a plan and applies `check` to the final world.
pub fn run_checked(
    plan: SimPlan,
    options: RunOptions,
    check: impl FnOnce(&World) -> Result<(), String>,
) -> RunOutcome {
    let trace_log = Rc::<TraceLog>::default();
    let shared_log = trace_log.clone();
    // The world is not accessed after a panic.
    let run = AssertUnwindSafe(move || {
        let mut world = World::with_trace_log(plan, options, shared_log);
        world.run_plan();
        if world.core.violation.is_none() {
            let verdict = check(&world);
            world.core.report_if_err("scenario", verdict);
        }
        world.into_outcome()
    });
    match catch_unwind(run) {
        Ok(outcome) => outcome,
        Err(panic) => {
            let text = panic
                .downcast_ref::<String>()
                .cloned()
                .or_else(|| panic.downcast_ref::<&str>().map(|it| (*it).to_owned()));
            RunOutcome {
                hash: 0,
                violation: Some(Violation {
                    at: trace_log.now.get(),
                    checker: "panic",
                    message: text.unwrap_or_default(),
                }),
                stats: RunStats::default(),
                lines: trace_log.lines.take(),
            }
        }
    }
}

/// Returns the number of the master at an address.
pub fn master_at(address: &str) -> Option<usize> {
    let rest = address.strip_prefix("10.0.0.")?;
    rest.split(':')
        .next()?
        .parse::<usize>()
        .ok()?
        .checked_sub(1)
}

/// Returns the client address of a master.
pub fn address_of(master: usize) -> String {
    format!("10.0.0.{}:5050", master + 1)
}

impl World {
    /// Creates the world for a plan, at time zero.
    pub fn new(plan: SimPlan, options: RunOptions) -> World {
        World::with_trace_log(plan, options, Rc::default())
    }

    fn with_trace_log(plan: SimPlan, options: RunOptions, trace_log: Rc<TraceLog>) -> World {
        let cluster = Rc::new(plan.cluster.clone());
        let (lines, thoroughness) = (options.record_lines, options.thoroughness);
        let mut core = SimContext::new(cluster.clone(), lines, thoroughness, trace_log.clone());
        let initial_members =
            RaftMembership::from_voters((1..=cluster.masters).map(|it| it as u64));
        let masters: Vec<SimMaster> = (0..cluster.masters)
            .map(|number| {
                let mut master = SimMaster::new(&mut core, number, initial_members.clone());
                let delay = core.random.below(100 * MILLI);
                master.start_after(&mut core, delay);
                master
            })
            .collect();
        let agents: Vec<SimAgent> = (0..cluster.agents)
            .map(|number| {
                let mut agent = SimAgent::new(&mut core, number);
                let delay = core.random.below(SECOND);
                agent.start_after(&mut core, delay);
                agent
            })
            .collect();
        let mut frameworks = Vec::new();
        for (number, spec) in cluster.frameworks.iter().enumerate() {
            let mut framework = SimFramework::new(&core, number, spec.clone());
            let delay = core.random.below(2 * SECOND);
            framework.start_after(&mut core, delay);
            frameworks.push(framework);
        }
        let mut state_clients = Vec::new();
        for number in 0..cluster.state_clients {
            let mut client = StateWorkloadClient::new(&core, number);
            let delay = core.random.below(2 * SECOND);
            client.start_after(&mut core, delay);
            state_clients.push(client);
        }
        for (number, (at, _)) in plan.steps.iter().enumerate() {
            core.schedule_at(*at, SimEvent::PlanStep(number));
        }
        if plan.steps.is_empty() {
            core.checkers.frameworks.set_fault_free();
        }
        core.schedule_at(SECOND, SimEvent::PeriodicCheck);
        let mut world = World {
            discovery: SimDiscovery::start(&mut core),
            recovery_time: 0,
            core,
            masters,
            agents,
            frameworks,
            state_clients,
            operator: SimOperator::default(),
            autoscaler: None,
            plan,
            replacements: Vec::new(),
            next_node: 100,
            backup: None,
            trace_log,
        };
        if let Some(spec) = &cluster.autoscaler {
            world.add_autoscaler(spec);
        }
        world
    }

    /// Runs the plan to its end or to the first violation.
    pub fn run(mut self) -> RunOutcome {
        self.run_plan();
        self.into_outcome()
    }

    fn run_plan(&mut self) {
        let duration = self.plan.cluster.duration;
        if self.run_until(duration) {
            self.converge();
        }
    }

    fn into_outcome(self) -> RunOutcome {
        let checkers = &self.core.checkers;
        let stats = RunStats {
            simulated_ns: self.core.now,
            events: self.core.trace.events(),
            entries: checkers.history.len(),
            terms: checkers.history.term_count(),
            tasks: checkers.tasks.len(),
            tasks_run: checkers.launches.len(),
            offers: checkers.offers.len(),
            updates: checkers.updates.len(),
            recovery_ms: self.recovery_time / MILLI,
        };
        RunOutcome {
            hash: self.core.trace.hash(),
            violation: self.core.violation,
            stats,
            lines: self.trace_log.lines.take(),
        }
    }

    /// Processes events until time `end`. Returns false if a violation occurred.
    pub fn run_until(&mut self, end: u64) -> bool {
        while self.core.violation.is_none() {
            let Some(event) = self.core.next_event(end) else {
                self.core.now = end;
                return true;
            };
            self.dispatch(event);
        }
        false
    }

    /// Returns the number of the serving leader with the highest term.
    pub fn leader(&self) -> Option<usize> {
        let leading = self.masters.iter().filter(|it| it.is_leader());
        let newest = leading.max_by_key(|it| it.leading_term())?;
        newest.leading_term().map(|_| newest.host.number)
    }

    fn dispatch(&mut self, event: SimEvent) {
        match event {
            SimEvent::Frame { conn, to, frame } => self.handle_arrival(conn, to, frame),
            SimEvent::Delivery { host, conn, frame } => self.deliver_frame(host, conn, frame),
            SimEvent::StallTimeout(conn) => {
                if self.core.net.is_stalled(conn) {
                    self.core.reset_connection(conn);
                }
            }
            SimEvent::Raft {
                from,
                to,
                message,
                snapshot_meta,
            } => self.deliver_raft_message(from, to, message, snapshot_meta),
            SimEvent::Master(number, epoch, event) => {
                let host = SimHost::Master(number);
                if self.masters[number].host.epoch != epoch {
                    return;
                }
                let event = SimEvent::Master(number, epoch, event);
                if let Some(SimEvent::Master(_, _, event)) = self.core.defer_if_paused(host, event)
                {
                    self.masters[number].handle(&mut self.core, event);
                }
            }
            SimEvent::Agent(number, epoch, event) => {
                let host = SimHost::Agent(number);
                if epoch != ANY_EPOCH && self.agents[number].epoch != epoch {
                    return;
                }
                let event = SimEvent::Agent(number, epoch, event);
                // Containers keep running while their agent is paused; the agent sees their events
                // later.
                if let Some(SimEvent::Agent(_, _, event)) = self.core.defer_if_paused(host, event) {
                    self.agents[number].handle(&mut self.core, event);
                }
            }
            SimEvent::Framework(number, epoch, event) => {
                let host = SimHost::Framework(number);
                if self.frameworks[number].epoch != epoch {
                    return;
                }
                let event = SimEvent::Framework(number, epoch, event);
                if let Some(SimEvent::Framework(_, _, event)) =
                    self.core.defer_if_paused(host, event)
                {
                    self.frameworks[number].handle(&mut self.core, event);
                }
            }
            SimEvent::Operator(event) => self.operator.handle(&mut self.core, event),
            SimEvent::StateClient(number, event) => {
                self.state_clients[number].handle(&mut self.core, event)
            }
            SimEvent::Autoscaler(event) => {
                self.with_autoscaler(|it, world| it.handle(world, event))
            }
            SimEvent::Discovery => {
                if let Some(mut discovery) = self.discovery.take() {
                    discovery.poll(self);
                    self.discovery = Some(discovery);
                }
            }
            SimEvent::PlanStep(number) => self.execute_plan_step(number),
            SimEvent::HealPartition(number) => self.core.heal_partition(number),
            SimEvent::Resume(host, _) => self.resume(host),
            SimEvent::FaultExpired(number) => self.end_fault(number),
            SimEvent::PeriodicCheck => self.run_periodic_checks(),
        }
    }

    fn execute_plan_step(&mut self, number: usize) {
        match self.plan.steps.get(number).map(|it| it.1.clone()) {
            Some(PlanStep::Fault(fault)) => self.inject_fault(number, fault),
            Some(PlanStep::Action(action)) => self.run_operator_action(action),
            None => {}
        }
    }

    fn handle_arrival(&mut self, conn: ConnId, to: ConnEnd, frame: SimFrame) {
        match self.core.net.arrive(conn, to, frame) {
            ArrivalOutcome::Deliver(host, frame) => self.deliver_frame(host, conn, frame),
            ArrivalOutcome::Stalled { starts_timeout } => {
                if starts_timeout {
                    let wait = self
                        .core
                        .net
                        .rng()
                        .between(MIN_STALL_TIMEOUT, MAX_STALL_TIMEOUT);
                    self.core.schedule_after(wait, SimEvent::StallTimeout(conn));
                }
            }
            ArrivalOutcome::Lost => {}
        }
    }

    fn deliver_frame(&mut self, host: SimHost, conn: ConnId, frame: SimFrame) {
        if self.core.is_powered_off(host) {
            return;
        }
        let event = SimEvent::Delivery { host, conn, frame };
        let Some(SimEvent::Delivery { frame, .. }) = self.core.defer_if_paused(host, event) else {
            return;
        };
        match host {
            SimHost::Master(number) => {
                self.masters[number].handle_frame(&mut self.core, conn, frame)
            }
            SimHost::Agent(number) => self.agents[number].handle_frame(&mut self.core, conn, frame),
            SimHost::Framework(number) => {
                self.frameworks[number].handle_frame(&mut self.core, conn, frame)
            }
            SimHost::Operator => {
                let is_accepted = matches!(frame, SimFrame::Response(status, _) if status < 300);
                self.operator.handle_frame(&mut self.core, conn, frame);
                // The current leader's state must reflect the request that was just accepted. A
                // stale leader's may not.
                let terms = self.masters.iter().filter_map(|it| it.process.as_ref());
                let newest = terms.map(|it| it.raft.node().term()).max();
                let leader = self.leader().and_then(|it| self.masters[it].leading_term());
                if is_accepted
                    && leader == newest
                    && let Some((_, state)) = self.leader_state()
                {
                    let verdict = self.core.checkers.operator_requests.check_persisted(state);
                    self.core.report_if_err("operator_requests", verdict);
                }
            }
            SimHost::Autoscaler => {
                self.with_autoscaler(|it, world| it.handle_frame(world, conn, frame))
            }
            // It repeats a report until the leader's state has it.
            SimHost::Balancer => self.core.send(conn, ConnEnd::Server, SimFrame::Closed),
            SimHost::StateClient(number) => {
                self.state_clients[number].handle_frame(&mut self.core, conn, frame)
            }
        }
    }

    fn deliver_raft_message(
        &mut self,
        from: u64,
        to: u64,
        message: bytes::Bytes,
        snapshot_meta: Option<tepui_replication_node::SnapshotMeta>,
    ) {
        let (Some(source), Some(number)) = (
            self.core.nodes.get(&from).copied(),
            self.core.nodes.get(&to).copied(),
        ) else {
            return;
        };
        let host = SimHost::Master(number);
        let is_partitioned = self.core.net.is_partitioned(SimHost::Master(source), host);
        let is_reachable = self.masters[number].is_up() && self.masters[number].host.id == to;
        if is_partitioned || !is_reachable {
            if snapshot_meta.is_some() {
                let (epoch, event) = (
                    self.core.master_epoch(source),
                    crate::master::MasterEvent::SnapshotStatus {
                        peer: to,
                        delivered: false,
                    },
                );
                self.core
                    .schedule_after(SECOND, SimEvent::Master(source, epoch, event));
            }
            return;
        }
        let event = SimEvent::Raft {
            from,
            to,
            message,
            snapshot_meta,
        };
        if let Some(SimEvent::Raft {
            message,
            snapshot_meta,
            ..
        }) = self.core.defer_if_paused(host, event)
        {
            self.masters[number].handle_raft_message(&mut self.core, from, message, snapshot_meta);
        }
    }

    /// Runs the periodic checks and advances member replacements.
    fn run_periodic_checks(&mut self) {
        let checkers = &mut self.core.checkers;
        let verdict = checkers.updates.check_deferred(&checkers.tasks);
        self.core.report_if_err("updates", verdict);
        self.sample_agents();
        self.replace_members();
        self.core
            .schedule_after(SECOND / 2, SimEvent::PeriodicCheck);
    }
}
