//! What every part of the simulated world shares: the time, the queue of events, chance, the
//! network, the trace, and what the checkers know.

use crate::{
    checkers::Checkers,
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

/// What may happen next.
#[derive(Debug)]
pub enum SimEvent {
    /// A frame has come through the network.
    Frame {
        /// On which connection.
        conn: ConnId,
        /// Towards which end.
        to: ConnEnd,
        /// What.
        frame: SimFrame,
    },
    /// A frame reaches its process, which was paused.
    Delivery {
        /// The process' host.
        host: SimHost,
        /// On which connection.
        conn: ConnId,
        /// What.
        frame: SimFrame,
    },
    /// A connection that stalled has done so for long enough to break.
    StallTimeout(ConnId),
    /// A message between masters has come through the network.
    Raft {
        /// From which node.
        from: NodeId,
        /// To which node.
        to: NodeId,
        /// What.
        message: Bytes,
        /// The rows that it promises.
        snapshot_meta: Option<SnapshotMeta>,
    },
    /// Something inside a master, in this life of it.
    Master(usize, u64, crate::master::MasterEvent),
    /// Something inside an agent.
    Agent(usize, u64, crate::agent::AgentEvent),
    /// Something inside a framework's scheduler.
    Framework(usize, u64, crate::framework::FrameworkEvent),
    /// Something that the operator waits for.
    Operator(crate::operator::SimOperatorEvent),
    /// Something that a client of the state service waits for.
    StateClient(usize, crate::state_workload::StateWorkloadEvent),
    /// The plan has something, by number.
    PlanStep(usize),
    /// A cut ends.
    HealPartition(u64),
    /// A paused process goes on.
    Resume(SimHost, u64),
    /// A fault of the plan passes.
    FaultExpired(usize),
    /// The checkers look at everything.
    PeriodicCheck,
}

impl SimEvent {
    /// For the trace.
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
    // The heap gives out its greatest: the earliest event, then by priority, then the one made first.
    fn cmp(&self, other: &Self) -> Ordering {
        (other.due, other.priority, other.sequence).cmp(&(self.due, self.priority, self.sequence))
    }
}

/// Something that must never happen, and did.
#[derive(Clone, Debug, PartialEq)]
pub struct Violation {
    /// When, in nanoseconds.
    pub at: u64,
    /// Which checker saw it.
    pub checker: &'static str,
    /// What is wrong.
    pub message: String,
}

impl std::fmt::Display for Violation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let seconds = self.at as f64 / SECOND as f64;
        write!(f, "{} at {seconds:.3} s: {}", self.checker, self.message)
    }
}

/// How much of what is slow to look at is looked at.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InvariantCheckMode {
    /// Invariants of the machines after a sample of steps.
    Sampled,
    /// After every step.
    EveryStep,
}

/// What every part of the world shares.
#[derive(Debug)]
pub struct SimContext {
    /// True time in nanoseconds.
    pub now: u64,
    /// What is simulated.
    pub shape: Rc<ClusterSpec>,
    /// Of processes: delays inside of them, their own seeds.
    pub random: SimRng,
    /// The network.
    pub net: SimNetwork,
    /// What happened.
    pub trace: Trace,
    /// What they know.
    pub checkers: Checkers,
    /// How often the machines check themselves.
    pub check_mode: InvariantCheckMode,
    /// The host of each node of the replicated log, now and before.
    pub nodes: BTreeMap<NodeId, usize>,
    /// Faults are over: nothing new goes wrong.
    pub healed: bool,
    /// The workload is over: nothing new is begun.
    pub workload_stopped: bool,
    /// What went wrong first.
    pub violation: Option<Violation>,
    queue: BinaryHeap<QueuedEvent>,
    sequence: u64,
    master_epochs: BTreeMap<usize, u64>,
    paused: BTreeMap<SimHost, Vec<SimEvent>>,
    powered_off: BTreeSet<SimHost>,
    step_count: u64,
}

impl SimContext {
    /// Time zero.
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

    /// Something must never happen, and did. The first word counts.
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

    /// Takes over what a checker says.
    pub fn report_if_err(&mut self, checker: &'static str, result: Result<(), String>) {
        if let Err(text) = result {
            self.report_violation(checker, text);
        }
    }

    /// Whether a machine is to check itself after this step.
    pub fn should_check_invariants(&mut self) -> bool {
        self.step_count += 1;
        // What a machine checks of itself grows with the cluster.
        let interval = 61 * (self.shape.agents as u64).div_ceil(4);
        self.check_mode == InvariantCheckMode::EveryStep || self.step_count.is_multiple_of(interval)
    }

    // ------------------------------------------------------------ events

    /// Something will happen at a time.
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

    /// Something will happen after a while.
    pub fn schedule_after(&mut self, delay: u64, event: SimEvent) {
        self.schedule_at(self.now.saturating_add(delay), event);
    }

    /// The next event up to `end`, and its time becomes now.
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

    /// Which process of a master is the one of now.
    pub fn master_epoch(&self, master: usize) -> u64 {
        self.master_epochs.get(&master).copied().unwrap_or(0)
    }

    /// A process of a master has ended.
    pub fn set_master_epoch(&mut self, master: usize, epoch: u64) {
        self.master_epochs.insert(master, epoch);
    }

    /// A process stops where it is.
    pub fn pause(&mut self, host: SimHost) {
        self.paused.entry(host).or_default();
    }

    /// A paused process goes on with what has come meanwhile.
    pub fn resume(&mut self, host: SimHost) {
        for event in self.paused.remove(&host).unwrap_or_default() {
            self.enqueue(self.now, Priority::PausedBacklog, event);
        }
    }

    /// Every process that stands still.
    pub fn paused_hosts(&self) -> Vec<SimHost> {
        self.paused.keys().copied().collect()
    }

    /// Whether a process stands still.
    pub fn is_paused(&self, host: SimHost) -> bool {
        self.paused.contains_key(&host)
    }

    /// Keeps an event for a process that stands still; gives it back when it does not.
    pub fn defer_if_paused(&mut self, host: SimHost, event: SimEvent) -> Option<SimEvent> {
        match self.paused.get_mut(&host) {
            Some(backlog) => {
                backlog.push(event);
                None
            }
            None => Some(event),
        }
    }

    /// A host without power answers nothing, not even with a refusal.
    pub fn set_powered_off(&mut self, host: SimHost, powered_off: bool) {
        match powered_off {
            true => self.powered_off.insert(host),
            false => self.powered_off.remove(&host),
        };
    }

    /// Whether a host is without power.
    pub fn is_powered_off(&self, host: SimHost) -> bool {
        self.powered_off.contains(&host)
    }

    // ------------------------------------------------------------ the network

    /// Opens a connection to a master and says what is wanted.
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

    /// Sends a frame; on a connection that is over it is lost.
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

    /// A cut ends; what it held up arrives.
    pub fn heal_partition(&mut self, number: u64) {
        for arrival in self.net.heal(number, self.now) {
            self.schedule_arrival(arrival, Priority::StalledFrame);
        }
    }

    /// All cuts end.
    pub fn heal_all_partitions(&mut self) {
        for arrival in self.net.heal_all(self.now) {
            self.schedule_arrival(arrival, Priority::StalledFrame);
        }
    }

    /// Breaks a connection: each end learns of it in its own time.
    pub fn reset_connection(&mut self, conn: ConnId) {
        if let Some((client, server)) = self.net.reset(conn) {
            for host in [client, server] {
                let delay = self.net.delay();
                let frame = SimFrame::Closed;
                self.schedule_after(delay, SimEvent::Delivery { host, conn, frame });
            }
        }
    }

    /// Every connection of a host ends, as when its process is killed.
    pub fn close_connections(&mut self, host: SimHost) {
        for (conn, other) in self.net.connections_of(host) {
            self.send(conn, other, SimFrame::Closed);
        }
    }

    /// A message between masters. Says whether it was sent on its way at all.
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
