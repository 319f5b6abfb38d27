//! The cluster autoscaler in the simulator: processes around the production state machine, and the
//! provider of their nodes.
//!
//! Replaces the I/O shell in `autoscaler/src`. Records are stored in the simulated state service,
//! one per commit and with a fencing token, and calls to the masters cross the simulated network.
//! The process that started last becomes leader without waiting for a lease.

mod convergence;
pub(crate) mod observation;
pub mod plan;
mod provider;

use crate::{
    checkers::{nodes::ProtectedAgents, operator_requests::OperatorRequestOutcome},
    clock::{MILLI, SECOND, SimClock},
    core::{SimContext, SimEvent},
    framework::leader::{
        OTHER_RECORDS, acquire_request, list_request, persist_request, stored_record,
    },
    network::{ConnEnd, ConnId, OpenRequest, SimFrame, SimHost},
    random::SimRng,
    trace::note,
    world::World,
};
use plan::{AutoscalerFault, AutoscalerSpec, Interruption, InterruptionPoint};
use provider::SimProvider;
use std::{
    collections::{BTreeMap, VecDeque},
    fmt,
};
use tepui_autoscaler_machine::{Action, Autoscaler, Config, DRAIN_DEADLINE, Input, Observation};
use tepui_framework_machine::{Now, RecordWrite, StoredRecord, Timestamp};
use tepui_master_machine::{
    input::{OperatorRequest, StateRequest},
    output::StateResponse,
};

const HOST: SimHost = SimHost::Autoscaler;
/// The autoscaler's principal at the state service.
const PRINCIPAL: &str = "autoscaler";
const OBSERVATION_INTERVAL: u64 = 500 * MILLI;
const REQUEST_TIMEOUT: u64 = 5 * SECOND;
/// Time until another process leads after the leader has paused or given up.
const TAKEOVER_DELAY: u64 = SECOND;

/// A timer or completion. Numbers identify processes.
#[derive(Debug)]
pub enum AutoscalerEvent {
    /// A process starts, unless one leads.
    Start,
    /// The process reads the agents and quotas.
    ReadMasters(u64),
    /// The process reads the frameworks' demand, which completes the observation.
    ReadDemand(u64, Box<Observation>, ProtectedAgents),
    /// The request on this connection timed out.
    Timeout(ConnId),
    /// The paused process resumes.
    Resume(u64),
    /// A call to the provider takes effect.
    ProviderEffect(Action),
    /// A call to the provider returns to the process.
    ProviderResult(u64, Box<Input>),
}

/// A part of a step's output.
#[derive(Debug)]
enum Work {
    /// A fenced commit. One without a write only verifies the leadership.
    Commit(Option<RecordWrite>),
    Act(Action),
}

impl Work {
    fn interruption_point(&self) -> Option<InterruptionPoint> {
        Some(match self {
            Work::Commit(_) => InterruptionPoint::Commit,
            Work::Act(Action::Create { .. }) => InterruptionPoint::Create,
            Work::Act(Action::Delete { .. }) => InterruptionPoint::Delete,
            Work::Act(Action::Drain { .. }) => InterruptionPoint::Drain,
            Work::Act(Action::Reactivate { .. }) => InterruptionPoint::Reactivate,
            Work::Act(Action::MarkGone { .. }) => InterruptionPoint::MarkGone,
            Work::Act(Action::List { .. }) => return None,
        })
    }
}

enum Phase {
    Acquiring,
    Loading {
        token: u64,
    },
    Leading {
        token: u64,
        machine: Box<Autoscaler>,
    },
}

struct Process {
    phase: Phase,
    inputs: VecDeque<Input>,
    /// What remains of the last step's output, in order.
    work: VecDeque<Work>,
    /// The connection of the request in flight, and whether it goes to the state service.
    request: Option<(ConnId, bool)>,
    /// The process was paused and has lost its lease. It notices only after its remaining work.
    is_deposed: bool,
    /// What the checker knew at the last observation.
    protected: ProtectedAgents,
}

/// The autoscaler's processes and its provider.
pub struct SimAutoscaler {
    config: Config,
    provider: SimProvider,
    random: SimRng,
    processes: BTreeMap<u64, Process>,
    /// The number of the process that started last.
    newest: u64,
    /// The interruptions that have yet to happen.
    armed: Vec<(InterruptionPoint, Interruption)>,
    /// The agents that a deposed process has drained.
    stale_drains: Vec<String>,
}

impl fmt::Debug for SimAutoscaler {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("SimAutoscaler")
    }
}

impl World {
    /// Adds the autoscaler, and hands the agents' hosts over to its provider.
    pub(crate) fn add_autoscaler(&mut self, spec: &AutoscalerSpec) {
        self.autoscaler = Some(Box::new(SimAutoscaler {
            config: spec.config(),
            provider: SimProvider::new(self, spec),
            random: SimRng::new(self.core.shape.seed, "autoscaler"),
            processes: BTreeMap::new(),
            newest: 0,
            armed: Vec::new(),
            stale_drains: Vec::new(),
        }));
        schedule(&mut self.core, SECOND, AutoscalerEvent::Start);
    }

    /// Calls `act` with the autoscaler, if there is one, and the rest of the world.
    pub(crate) fn with_autoscaler(&mut self, act: impl FnOnce(&mut SimAutoscaler, &mut World)) {
        if let Some(mut autoscaler) = self.autoscaler.take() {
            act(&mut autoscaler, self);
            self.autoscaler = Some(autoscaler);
        }
    }
}

impl SimAutoscaler {
    pub(crate) fn inject(&mut self, world: &mut World, fault: AutoscalerFault) {
        match fault {
            AutoscalerFault::Crash { duration } => self.exit(world, self.newest, duration),
            AutoscalerFault::Interrupt { at, with } => self.armed.push((at, with)),
            AutoscalerFault::Provider { fault, duration } => {
                self.provider.add_fault(fault, world.core.now + duration)
            }
            AutoscalerFault::LoseNode { agent } => self.provider.lose_node(world, agent),
        }
    }

    pub(crate) fn handle(&mut self, world: &mut World, event: AutoscalerEvent) {
        match event {
            AutoscalerEvent::Start => self.start(world),
            AutoscalerEvent::ReadMasters(id) => self.read_masters(world, id),
            AutoscalerEvent::ReadDemand(id, mut observation, protected) => {
                let Some(process) = self.processes.get_mut(&id) else {
                    return;
                };
                observation::read_demand(world, &mut observation);
                process.protected = protected;
                let next = AutoscalerEvent::ReadMasters(id);
                schedule(&mut world.core, OBSERVATION_INTERVAL, next);
                self.enqueue(world, id, Input::Observed(*observation));
            }
            AutoscalerEvent::Timeout(conn) => self.finish_request(world, conn, None),
            AutoscalerEvent::Resume(id) => {
                note!(world.core, HOST, "deposed process {id} resumes");
                self.advance(world, id);
            }
            AutoscalerEvent::ProviderEffect(action) => self.provider.apply(world, &action),
            AutoscalerEvent::ProviderResult(id, input) => self.enqueue(world, id, *input),
        }
    }

    pub(crate) fn handle_frame(&mut self, world: &mut World, conn: ConnId, frame: SimFrame) {
        world.core.net.mark_read(conn, ConnEnd::Client);
        let response = match frame {
            SimFrame::StateResponse(response) => Some(*response),
            _ => None,
        };
        self.finish_request(world, conn, response);
    }

    // ------------------------------------------------------------ processes

    fn start(&mut self, world: &mut World) {
        if self.processes.values().any(|it| !it.is_deposed) {
            return;
        }
        self.newest += 1;
        let mut process = Process {
            phase: Phase::Acquiring,
            inputs: VecDeque::new(),
            work: VecDeque::new(),
            request: None,
            is_deposed: false,
            protected: ProtectedAgents::default(),
        };
        process.call_state_service(world, acquire_request(self.newest));
        self.processes.insert(self.newest, process);
    }

    /// Ends a process and starts the next after `delay`. Its calls in flight still take effect.
    fn exit(&mut self, world: &mut World, id: u64, delay: u64) {
        if let Some(process) = self.processes.remove(&id) {
            note!(world.core, HOST, "process {id} ends, {:?}", process.work);
            schedule(&mut world.core, delay, AutoscalerEvent::Start);
        }
    }

    /// Handles the end of a request. A call to the masters has no result.
    fn finish_request(&mut self, world: &mut World, conn: ConnId, response: Option<StateResponse>) {
        let mut processes = self.processes.iter_mut();
        let waiting = processes.find(|(_, it)| it.request.is_some_and(|it| it.0 == conn));
        let Some((&id, process)) = waiting else {
            return;
        };
        world.core.send(conn, ConnEnd::Server, SimFrame::Closed);
        let is_state_request = process.request.take().is_some_and(|it| it.1);
        match (&process.phase, response) {
            _ if !is_state_request => {}
            (Phase::Leading { .. }, Some(StateResponse::Written { .. })) => {}
            (Phase::Acquiring, Some(StateResponse::Written { revision })) => {
                process.phase = Phase::Loading { token: revision };
                return process.call_state_service(world, list_request(OTHER_RECORDS, None));
            }
            (&Phase::Loading { token }, Some(StateResponse::Variables { variables, .. })) => {
                // The records of a few nodes fit on one page.
                let records = variables
                    .iter()
                    .map(|it| stored_record(OTHER_RECORDS, it))
                    .collect();
                let seed = self.random.next();
                match recover(&world.core, &self.config, records, seed) {
                    Ok(machine) => process.phase = Phase::Leading { token, machine },
                    Err(text) => return world.core.report_violation("start", text),
                }
                note!(world.core, HOST, "process {id} leads");
                schedule(&mut world.core, 0, AutoscalerEvent::ReadMasters(id));
            }
            _ => return self.exit(world, id, TAKEOVER_DELAY),
        }
        self.advance(world, id);
    }

    fn read_masters(&mut self, world: &mut World, id: u64) {
        let Some(process) = self.processes.get(&id).filter(|it| !it.is_deposed) else {
            return;
        };
        let is_idle = process.request.is_none();
        let (delay, event) = match is_idle.then(|| observation::read_masters(world)).flatten() {
            Some((observation, protected)) => (
                self.random.below(30 * MILLI),
                AutoscalerEvent::ReadDemand(id, Box::new(observation), protected),
            ),
            None => (100 * MILLI, AutoscalerEvent::ReadMasters(id)),
        };
        schedule(&mut world.core, delay, event);
    }

    // ------------------------------------------------------------ steps

    fn enqueue(&mut self, world: &mut World, id: u64, input: Input) {
        if let Some(process) = self.processes.get_mut(&id).filter(|it| !it.is_deposed) {
            process.inputs.push_back(input);
            self.advance(world, id);
        }
    }

    /// Executes outputs and steps the state machine until the process has to wait.
    fn advance(&mut self, world: &mut World, id: u64) {
        while let Some(process) = self.processes.get_mut(&id)
            && process.request.is_none()
            && let Phase::Leading { token, .. } = process.phase
        {
            if !process.is_deposed
                && !world.core.healed
                && let Some(point) = process.work.front().and_then(Work::interruption_point)
                && let Some(index) = self.armed.iter().position(|it| it.0 == point)
                // Most steps write several records, and any of them may be the first that is lost.
                && (point != InterruptionPoint::Commit || self.random.chance(300))
            {
                match self.armed.remove(index).1 {
                    Interruption::Crash(duration) => return self.exit(world, id, duration),
                    Interruption::Pause(duration) => {
                        note!(world.core, HOST, "process {id} pauses, {:?}", process.work);
                        process.is_deposed = true;
                        schedule(&mut world.core, TAKEOVER_DELAY, AutoscalerEvent::Start);
                        return schedule(&mut world.core, duration, AutoscalerEvent::Resume(id));
                    }
                }
            }
            match process.work.pop_front() {
                Some(Work::Commit(write)) => {
                    process.call_state_service(world, persist_request(token, Vec::from_iter(write)))
                }
                Some(Work::Act(action)) => {
                    note!(world.core, HOST, "process {id}: {action:?}");
                    let checkers = &mut world.core.checkers;
                    let verdict = checkers.check_autoscaler_action(&action);
                    world.core.report_if_err("nodes", verdict);
                    if let (Action::Drain { agent }, true) = (&action, process.is_deposed) {
                        self.stale_drains.push(agent.clone());
                    }
                    match operator_request(&action) {
                        Some(request) => process.call_masters(world, request),
                        None => self.provider.call(&mut world.core, id, action),
                    }
                }
                None if process.is_deposed => return self.exit(world, id, TAKEOVER_DELAY),
                None => match process.inputs.pop_front() {
                    Some(input) => process.step(&mut world.core, input),
                    None => return,
                },
            }
        }
    }
}

impl Process {
    fn step(&mut self, core: &mut SimContext, input: Input) {
        let Phase::Leading { machine, .. } = &mut self.phase else {
            return;
        };
        if !matches!(input, Input::Observed(_)) {
            note!(core, HOST, "receives {input:?}");
        }
        let output = machine.step(now(core), input);
        let status = machine.status();
        for event in &output.events {
            note!(core, HOST, "{:?}: {}", event.kind, event.text);
        }
        let verdict = core
            .checkers
            .nodes
            .check_step(&output.actions, &status, &self.protected);
        core.report_if_err("nodes", verdict);
        let has_effect = |it: &Action| !matches!(it, Action::List { .. });
        if output.writes.is_empty() && output.actions.iter().any(has_effect) {
            self.work.push_back(Work::Commit(None));
        }
        let writes = output.writes.into_iter();
        self.work.extend(writes.map(|it| Work::Commit(Some(it))));
        self.work.extend(output.actions.into_iter().map(Work::Act));
    }

    fn call_state_service(&mut self, world: &mut World, request: StateRequest) {
        let request = OpenRequest::State {
            principal: PRINCIPAL,
            request: Box::new(request),
        };
        self.request = Some((open(world, request), true));
    }

    fn call_masters(&mut self, world: &mut World, request: OperatorRequest) {
        let checker = &mut world.core.checkers.operator_requests;
        let number = checker.on_request_sent(request);
        let verdict = checker.check_outcome(number, OperatorRequestOutcome::Unknown);
        world.core.report_if_err("operator_requests", verdict);
        self.request = Some((open(world, OpenRequest::OperatorRequest(number)), false));
    }
}

/// Sends a request to the leading master, once.
fn open(world: &mut World, request: OpenRequest) -> ConnId {
    let master = world.leader().unwrap_or(0);
    let conn = world.core.open(HOST, master, request);
    let timeout = AutoscalerEvent::Timeout(conn);
    schedule(&mut world.core, REQUEST_TIMEOUT, timeout);
    conn
}

/// Returns the call to the masters that an action stands for, or `None` for a provider call.
fn operator_request(action: &Action) -> Option<OperatorRequest> {
    Some(match action {
        Action::Drain { agent } => OperatorRequest::DrainAgentGracefully {
            agent_id: agent.as_str().into(),
            deadline: DRAIN_DEADLINE,
            max_grace_period_ns: None,
            mark_gone: false,
        },
        Action::Reactivate { agent } => OperatorRequest::ReactivateAgent {
            agent_id: agent.as_str().into(),
        },
        Action::MarkGone { agent } => OperatorRequest::MarkAgentGone {
            agent_id: agent.as_str().into(),
        },
        Action::List { .. } | Action::Create { .. } | Action::Delete { .. } => return None,
    })
}

fn recover(
    core: &SimContext,
    config: &Config,
    records: Vec<StoredRecord>,
    seed: u64,
) -> Result<Box<Autoscaler>, String> {
    let machine = Autoscaler::recover(config.clone(), records, now(core), seed);
    let machine = machine.map_err(|it| format!("the autoscaler cannot start: {it}"))?;
    Ok(Box::new(machine))
}

fn now(core: &SimContext) -> Now {
    let clock = SimClock::new(0, 0, 0);
    Now {
        monotonic: clock.now(core.now),
        wall: Timestamp((clock.wall(core.now).0 * 1000.0) as i64),
    }
}

fn schedule(core: &mut SimContext, delay: u64, event: AutoscalerEvent) {
    core.schedule_after(delay, SimEvent::Autoscaler(event));
}
