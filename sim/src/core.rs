//! State shared by all simulated components: the time, the event queue, the random generator, the
//! network, the trace and the checkers.

use crate::{
    checkers::{
        Checkers,
        availability::{AvailabilityChecker, GroundTruth},
        releases::ReleaseChecker,
    },
    clock::SECOND,
    network::{ConnEnd, ConnId, FrameArrival, SimFrame, SimHost, SimNetwork},
    plan::ClusterSpec,
    random::SimRng,
    trace::{Trace, TraceLog, note},
};
use bytes::Bytes;
use std::{
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet, BinaryHeap},
    rc::Rc,
};
use tepui_replication_node::{NodeId, OutgoingMessage, SnapshotMeta};

/// An event in the simulation's queue.
#[derive(Debug)]
pub enum SimEvent {
    /// A frame arrives from the network.
    Frame {
        /// The connection.
        conn: ConnId,
        /// The receiving end.
        to: ConnEnd,
        /// The frame.
        frame: SimFrame,
    },
    /// A frame is delivered directly to a process, after a pause or a connection reset.
    Delivery {
        /// The receiving host.
        host: SimHost,
        /// The connection.
        conn: ConnId,
        /// The frame.
        frame: SimFrame,
    },
    /// A stalled connection times out.
    StallTimeout(ConnId),
    /// A Raft message arrives from the network.
    Raft {
        /// The sender.
        from: NodeId,
        /// The receiver.
        to: NodeId,
        /// The encoded message.
        message: Bytes,
        /// The snapshot that the message announces, if any.
        snapshot_meta: Option<SnapshotMeta>,
    },
    /// An event inside a master, with the master's index and process epoch.
    Master(usize, u64, crate::master::MasterEvent),
    /// An event inside an agent, with the agent's index and process epoch.
    Agent(usize, u64, crate::agent::AgentEvent),
    /// An event inside a scheduler, with the framework's index and process epoch.
    Framework(usize, u64, crate::framework::FrameworkEvent),
    /// A timer of the operator.
    Operator(crate::operator::SimOperatorEvent),
    /// A timer of a state service client.
    StateClient(usize, crate::state_workload::StateWorkloadEvent),
    /// An event of the cluster autoscaler or its provider.
    Autoscaler(crate::autoscaler::AutoscalerEvent),
    /// Service discovery polls the leader.
    Discovery,
    /// The part of the plan with this index is due.
    PlanStep(usize),
    /// A network partition heals.
    HealPartition(u64),
    /// A paused process resumes.
    Resume(SimHost, u64),
    /// The fault with this index in the plan ends.
    FaultExpired(usize),
    /// The periodic checks are due.
    PeriodicCheck,
}

impl SimEvent {
    /// Returns a digest of the event for the trace hash.
    fn kind(&self) -> u64 {
        match self {
            SimEvent::Frame { conn, frame, .. } | SimEvent::Delivery { conn, frame, .. } => {
                conn.0 ^ frame.digest()
            }
            SimEvent::StallTimeout(conn) => conn.0 ^ 0x1000,
            SimEvent::Raft {
                from, to, message, ..
            } => from << 8 ^ to << 4 ^ crate::trace::bytes_hash(message),
            SimEvent::Master(number, epoch, event) => {
                0x2000 ^ (*number as u64) << 32 ^ epoch << 16 ^ event.kind()
            }
            SimEvent::Agent(number, epoch, event) => {
                0x3000 ^ (*number as u64) << 32 ^ epoch << 16 ^ event.kind()
            }
            SimEvent::Framework(number, epoch, event) => {
                0x4000 ^ (*number as u64) << 32 ^ epoch << 16 ^ event.kind()
            }
            SimEvent::Operator(_) => 0x5000,
            SimEvent::StateClient(number, event) => 0xb000 ^ (*number as u64) << 32 ^ event.kind(),
            SimEvent::PlanStep(number) => 0x6000 ^ *number as u64,
            SimEvent::HealPartition(number) => 0x7000 ^ number,
            SimEvent::Resume(..) => 0x8000,
            SimEvent::FaultExpired(number) => 0x9000 ^ *number as u64,
            SimEvent::PeriodicCheck => 0xa000,
            SimEvent::Autoscaler(_) => 0xc000,
            SimEvent::Discovery => 0xd000,
        }
    }
}

/// Orders events that are due at the same instant. A frame that a fault has held up was sent before
/// any frame of its connection that is further from the receiver, and must not be overtaken by it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Priority {
    /// Reached a process while it was paused.
    PausedBacklog,
    /// Was held up by a partition.
    StalledFrame,
    Normal,
}

#[derive(Debug)]
struct QueuedEvent {
    due: u64,
    priority: Priority,
    sequence: u64,
    event: SimEvent,
}

impl PartialEq for QueuedEvent {
    fn eq(&self, other: &Self) -> bool {
        self.sequence == other.sequence
    }
}
impl Eq for QueuedEvent {}
impl PartialOrd for QueuedEvent {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}
impl Ord for QueuedEvent {
    // Reversed for the max-heap: earliest time first, then by priority, then in insertion order.
    fn cmp(&self, other: &Self) -> Ordering {
        (other.due, other.priority, other.sequence).cmp(&(self.due, self.priority, self.sequence))
    }
}

/// An invariant violation.
#[derive(Clone, Debug, PartialEq)]
pub struct Violation {
    /// The simulated time, in nanoseconds.
    pub at: u64,
    /// The name of the checker that detected it.
    pub checker: &'static str,
    /// A description of the violation.
    pub message: String,
}

impl std::fmt::Display for Violation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let seconds = self.at as f64 / SECOND as f64;
        write!(f, "{} at {seconds:.3} s: {}", self.checker, self.message)
    }
}

/// How often the expensive invariant checks of the state machines run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InvariantCheckMode {
    /// After a sample of the steps.
    Sampled,
    /// After every step.
    EveryStep,
}

/// The state shared by all simulated components.
#[derive(Debug)]
pub struct SimContext {
    /// The true (simulated) time, in nanoseconds.
    pub now: u64,
    /// The configuration of the simulated cluster.
    pub shape: Rc<ClusterSpec>,
    /// The random generator for delays inside processes and for their seeds.
    pub random: SimRng,
    /// The network.
    pub net: SimNetwork,
    /// The trace of the run.
    pub trace: Trace,
    /// The invariant checkers.
    pub checkers: Checkers,
    /// How often the state machines check their own invariants.
    pub check_mode: InvariantCheckMode,
    /// The master index of every current or former Raft node.
    pub nodes: BTreeMap<NodeId, usize>,
    /// All faults are healed, and no new ones are injected.
    pub healed: bool,
    /// The workload has stopped, and no new work is started.
    pub workload_stopped: bool,
    /// The first violation of the run.
    pub violation: Option<Violation>,
    queue: BinaryHeap<QueuedEvent>,
    sequence: u64,
    master_epochs: BTreeMap<usize, u64>,
    paused: BTreeMap<SimHost, Vec<SimEvent>>,
    powered_off: BTreeSet<SimHost>,
    step_count: u64,
}

impl SimContext {
    /// Creates the context at time zero.
    pub fn new(
        shape: Rc<ClusterSpec>,
        keep_lines: bool,
        check_mode: InvariantCheckMode,
        trace_output: Rc<TraceLog>,
    ) -> SimContext {
        let seed = shape.seed;
        SimContext {
            now: 0,
            random: SimRng::new(seed, "processes"),
            net: SimNetwork::new(seed, shape.network),
            trace: Trace::new(keep_lines, trace_output),
            checkers: Checkers::new(&shape),
            check_mode,
            nodes: BTreeMap::new(),
            healed: false,
            workload_stopped: false,
            violation: None,
            queue: BinaryHeap::new(),
            sequence: 0,
            master_epochs: BTreeMap::new(),
            paused: BTreeMap::new(),
            powered_off: BTreeSet::new(),
            step_count: 0,
            shape,
        }
    }

    /// Reports a violation. Only the first one of a run is kept.
    pub fn report_violation(&mut self, checker: &'static str, message: String) {
        if self.violation.is_none() {
            note!(self, "CHECKER", "{checker}: {message}");
            self.violation = Some(Violation {
                at: self.now,
                checker,
                message,
            });
        }
    }

    /// Reports a checker's error as a violation.
    pub fn report_if_err(&mut self, checker: &'static str, result: Result<(), String>) {
        if let Err(text) = result {
            self.report_violation(checker, text);
        }
    }

    /// Runs a check of the availability checker, and reports its error.
    pub fn check_availability(
        &mut self,
        check: impl FnOnce(&mut AvailabilityChecker, GroundTruth<'_>) -> Result<(), String>,
    ) {
        let truth = GroundTruth {
            now: self.now,
            tasks: &self.checkers.tasks,
            containers: &self.checkers.launches,
        };
        let verdict = check(&mut self.checkers.availability, truth);
        self.report_if_err("availability", verdict);
    }

    /// Runs a check of the release checker, and reports its error.
    pub fn check_releases(
        &mut self,
        check: impl FnOnce(
            &mut ReleaseChecker,
            GroundTruth<'_>,
            &AvailabilityChecker,
        ) -> Result<(), String>,
    ) {
        let checkers = &mut self.checkers;
        let truth = GroundTruth {
            now: self.now,
            tasks: &checkers.tasks,
            containers: &checkers.launches,
        };
        let verdict = check(&mut checkers.releases, truth, &checkers.availability);
        self.report_if_err("releases", verdict);
    }

    /// Checks a started task, if it belongs to an array or gang.
    pub fn check_member_started(&mut self, task: &str) {
        let truth = GroundTruth {
            now: self.now,
            tasks: &self.checkers.tasks,
            containers: &self.checkers.launches,
        };
        let verdict = self.checkers.task_sets.check_started(truth, task);
        self.report_if_err("jobs", verdict);
    }

    /// Counts a step and returns whether the state machine should check its invariants after it.
    pub fn should_check_invariants(&mut self) -> bool {
        self.step_count += 1;
        // The cost of the check grows with the cluster, so larger clusters are sampled less often.
        let interval = 61 * (self.shape.agents as u64).div_ceil(4);
        self.check_mode == InvariantCheckMode::EveryStep || self.step_count.is_multiple_of(interval)
    }

    // ------------------------------------------------------------ events

    /// Schedules an event for the time `due`.
    pub fn schedule_at(&mut self, due: u64, event: SimEvent) {
        self.enqueue(due, Priority::Normal, event);
    }

    fn enqueue(&mut self, due: u64, priority: Priority, event: SimEvent) {
        self.sequence += 1;
        self.queue.push(QueuedEvent {
            due: due.max(self.now),
            priority,
            sequence: self.sequence,
            event,
        });
    }

    /// Schedules an event after `delay`.
    pub fn schedule_after(&mut self, delay: u64, event: SimEvent) {
        self.schedule_at(self.now.saturating_add(delay), event);
    }

    /// Pops the next event that is due by `end`, and advances the time to it.
    pub fn next_event(&mut self, end: u64) -> Option<SimEvent> {
        if self.queue.peek()?.due > end {
            return None;
        }
        let queued = self.queue.pop()?;
        self.now = queued.due;
        self.trace.record_event(queued.due, queued.event.kind());
        Some(queued.event)
    }

    // ------------------------------------------------------------ hosts

    /// Returns the current process epoch of a master.
    pub fn master_epoch(&self, master: usize) -> u64 {
        self.master_epochs.get(&master).copied().unwrap_or(0)
    }

    /// Sets a master's process epoch after its process has ended.
    pub fn set_master_epoch(&mut self, master: usize, epoch: u64) {
        self.master_epochs.insert(master, epoch);
    }

    /// Pauses a process.
    pub fn pause(&mut self, host: SimHost) {
        self.paused.entry(host).or_default();
    }

    /// Resumes a paused process and requeues the events that arrived meanwhile.
    pub fn resume(&mut self, host: SimHost) {
        for event in self.paused.remove(&host).unwrap_or_default() {
            self.enqueue(self.now, Priority::PausedBacklog, event);
        }
    }

    /// Returns the hosts whose processes are paused.
    pub fn paused_hosts(&self) -> Vec<SimHost> {
        self.paused.keys().copied().collect()
    }

    /// Returns whether a host's process is paused.
    pub fn is_paused(&self, host: SimHost) -> bool {
        self.paused.contains_key(&host)
    }

    /// Defers the event if the process is paused; otherwise returns it.
    pub fn defer_if_paused(&mut self, host: SimHost, event: SimEvent) -> Option<SimEvent> {
        match self.paused.get_mut(&host) {
            Some(backlog) => {
                backlog.push(event);
                None
            }
            None => Some(event),
        }
    }

    /// Powers a host off or on. A host that is off does not respond, not even by refusing
    /// connections.
    pub fn set_powered_off(&mut self, host: SimHost, powered_off: bool) {
        if powered_off {
            self.powered_off.insert(host);
        } else {
            self.powered_off.remove(&host);
        };
    }

    /// Returns whether a host is powered off.
    pub fn is_powered_off(&self, host: SimHost) -> bool {
        self.powered_off.contains(&host)
    }

    // ------------------------------------------------------------ network

    /// Opens a connection to a master and sends the initial request.
    pub fn open(
        &mut self,
        client: SimHost,
        master: usize,
        hello: crate::network::OpenRequest,
    ) -> ConnId {
        let conn = self.net.open(client, master);
        self.send(conn, ConnEnd::Server, SimFrame::Open(hello));
        conn
    }

    /// Sends a frame. It is dropped if the connection is closed.
    pub fn send(&mut self, conn: ConnId, to: ConnEnd, frame: SimFrame) {
        if let Some(arrival) = self.net.send(self.now, conn, to, frame) {
            self.schedule_arrival(arrival, Priority::Normal);
        }
    }

    fn schedule_arrival(&mut self, arrival: FrameArrival, priority: Priority) {
        let FrameArrival {
            due,
            conn,
            to,
            frame,
        } = arrival;
        self.enqueue(due, priority, SimEvent::Frame { conn, to, frame });
    }

    /// Heals a partition and delivers the frames that it held up.
    pub fn heal_partition(&mut self, number: u64) {
        for arrival in self.net.heal(number, self.now) {
            self.schedule_arrival(arrival, Priority::StalledFrame);
        }
    }

    /// Heals all partitions.
    pub fn heal_all_partitions(&mut self) {
        for arrival in self.net.heal_all(self.now) {
            self.schedule_arrival(arrival, Priority::StalledFrame);
        }
    }

    /// Resets a connection. Each end is notified after its own delay.
    pub fn reset_connection(&mut self, conn: ConnId) {
        if let Some((client, server)) = self.net.reset(conn) {
            for host in [client, server] {
                let delay = self.net.delay();
                let frame = SimFrame::Closed;
                self.schedule_after(delay, SimEvent::Delivery { host, conn, frame });
            }
        }
    }

    /// Closes all connections of a host, as when its process is killed.
    pub fn close_connections(&mut self, host: SimHost) {
        for (conn, other) in self.net.connections_of(host) {
            self.send(conn, other, SimFrame::Closed);
        }
    }

    /// Sends a Raft message, which may be lost or duplicated. Returns `false` if it was lost.
    pub fn send_raft(&mut self, from: NodeId, outgoing: OutgoingMessage) -> bool {
        let quality = self.net.quality;
        let copies = match (
            self.net.rng().chance(quality.loss),
            self.net.rng().chance(quality.duplication),
        ) {
            (true, _) => 0,
            (false, true) if outgoing.snapshot_meta.is_none() => 2,
            (false, _) => 1,
        };
        for _ in 0..copies {
            let delay = self.net.delay();
            let event = SimEvent::Raft {
                from,
                to: outgoing.to,
                message: outgoing.bytes.clone(),
                snapshot_meta: outgoing.snapshot_meta,
            };
            self.schedule_after(delay, event);
        }
        copies > 0
    }
}
