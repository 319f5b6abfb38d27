//! A simulated agent: the production state machine with a checkpoint log on a faulty disk, links to
//! the masters, and simulated containers.
//!
//! The [`CheckpointBarrier`] is production code too. This module provides its disk and its I/O
//! shell.

mod checkpoints;
mod executors;
mod links;
mod options;
mod removal;

use crate::{
    clock::{MILLI, SECOND, SimClock},
    containers::{ContainerTransition, ScheduledTransition, SimContainers},
    core::{SimContext, SimEvent as WorldEvent},
    executor::ExecutorEvent,
    network::{ConnEnd, ConnId, SimFrame, SimHost},
    trace::note,
};
use bytes::Bytes;
pub(crate) use links::FIRST_INVALID_MESSAGE;
use links::summarize_message;
use options::agent_options;
use prost::Message as _;
use std::collections::{BTreeMap, VecDeque};
use tepui_agent_machine::{
    Machine,
    checkpoint_barrier::{self, CheckpointBarrier, DiskRequest},
    input::{AgentInput, ContainerEvent, LinkId},
    model::{time::Instant, wire},
    output::{Outgoing, ProcessCommand},
};
use tepui_protocol::link;

/// CPUs of each agent; see [`RESOURCES`].
pub const CPUS: i64 = 8;
/// Memory of each agent, in MB.
pub const MEM: i64 = 8192;
/// Disk space of each agent, in MB.
pub const DISK: i64 = 20_000;
/// The resources of each agent, in the syntax of `--resources`.
pub const RESOURCES: &str = "cpus:8;mem:8192;disk:20000;ports:[31000-31019]";

/// Initial and maximum backoff between attempts to connect to a master.
const INITIAL_BACKOFF: u64 = 100 * MILLI;
const MAX_BACKOFF: u64 = 5 * SECOND;
/// Timeout for a master to accept a link.
const CONNECT_TIMEOUT: u64 = 5 * SECOND;
/// Interval between keep-alive pings on a link; a third of the production value.
const KEEP_ALIVE_INTERVAL: u64 = 7 * SECOND;
/// Timeout for a master that has accepted a link to announce whether it is the leader.
const LEADER_ANNOUNCEMENT_TIMEOUT: u64 = SECOND;

/// A timer or completion inside an agent.
#[derive(Debug)]
pub enum AgentEvent {
    /// The process starts.
    Start,
    /// A removed agent has waited for its containers to end.
    Exit,
    /// The scan for containers of a previous process has finished.
    Recover,
    /// The state machine's deadline has arrived. Holds the timer generation.
    Wake(u64),
    /// The pending disk request has completed.
    DiskCompleted,
    /// A connection attempt is due. Holds the master and the attempt number.
    Connect(usize, u64),
    /// The connect timeout of a link has expired.
    ConnectTimeout(ConnId),
    /// The time for a master to announce whether it is the leader has expired.
    AnnouncementTimeout(ConnId),
    /// A keep-alive check of the link is due.
    KeepAlive(ConnId),
    /// A container transition is due. Holds the host's boot count and the container id.
    Container(u64, String, ContainerTransition),
    /// An event inside a custom executor. Holds the host's boot count and the container id.
    Executor(u64, String, ExecutorEvent),
}

impl AgentEvent {
    /// Returns a digest of the event for the trace hash.
    pub fn kind(&self) -> u64 {
        match self {
            AgentEvent::Start => 1,
            AgentEvent::Exit => 11,
            AgentEvent::Recover => 2,
            AgentEvent::Wake(generation) => 3 ^ generation << 4,
            AgentEvent::DiskCompleted => 4,
            AgentEvent::Connect(master, number) => 5 ^ (*master as u64) << 4 ^ number << 8,
            AgentEvent::ConnectTimeout(conn) => 6 ^ conn.0 << 4,
            AgentEvent::Container(boot, id, turn) => {
                7 ^ boot << 4 ^ crate::trace::bytes_hash(id.as_bytes()) ^ (*turn as u64) << 8
            }
            AgentEvent::Executor(boot, id, _) => {
                8 ^ boot << 4 ^ crate::trace::bytes_hash(id.as_bytes())
            }
            AgentEvent::AnnouncementTimeout(conn) => 9 ^ conn.0 << 4,
            AgentEvent::KeepAlive(conn) => 10 ^ conn.0 << 4,
        }
    }
}

/// The state of the connection to one master.
#[derive(Debug)]
struct MasterLink {
    conn: Option<ConnId>,
    open: bool,
    /// Whether the master has sent a message on this connection.
    has_received: bool,
    /// When the last frame arrived.
    last_received_at: u64,
    /// The state machine's link id and the leader term, while this master is the leader.
    session: Option<(LinkId, u64)>,
    backoff: u64,
    attempt: u64,
    /// The state machine set the reconnect delay, so a hint about a new leader must not shorten it.
    has_mandatory_delay: bool,
}

#[derive(Debug)]
struct AgentProcess {
    barrier: CheckpointBarrier,
    /// The containers to recover, as of the checkpoint. A task that ends later keeps its container,
    /// because its end may never reach the disk.
    expected_containers: Vec<String>,
    master_links: Vec<MasterLink>,
    master_by_conn: BTreeMap<ConnId, usize>,
    links: BTreeMap<LinkId, ConnId>,
    links_created: u64,
    /// Unprocessed inputs, oldest first.
    input_queue: VecDeque<AgentInput>,
    /// Reentrancy guard: inputs that arise while others are being processed are queued.
    busy: bool,
    /// The disk request in flight.
    disk_request: Option<DiskRequest>,
    /// The deadline of the current timer. Timers of an older `timer_generation` are ignored.
    wakes_at: Option<Instant>,
    timer_generation: u64,
    /// Whether the agent has been removed, and only waits for its containers to end.
    stopped: bool,
}

/// The state of the disk space that an agent reserves for its final records on a full disk.
#[derive(Clone, Copy, Debug, PartialEq)]
enum DiskReserve {
    Released,
    /// Nothing has been written since the allocation, so the next write may hold records produced
    /// before it.
    JustAllocated,
    Allocated,
}

/// A simulated agent and its host.
#[derive(Debug)]
pub struct SimAgent {
    /// Index of the agent.
    pub number: usize,
    /// Process epoch, incremented at each crash.
    pub epoch: u64,
    /// Number of host reboots.
    pub boot_count: u64,
    /// The host's clock.
    pub clock: SimClock,
    /// Whether the disk is full. Writes then fit only into the space of the released reserve.
    pub disk_full: bool,
    /// Whether the agent cannot start, because its host has no node or a broken one.
    pub is_disabled: bool,
    /// The attributes that a provider gave the agent.
    pub extra_attributes: Vec<(&'static str, String)>,
    /// Number of records that still fit into the released reserve.
    free_records: usize,
    reserve: DiskReserve,
    /// The containers on the host.
    pub containers: SimContainers,
    // The durable checkpoint records, encoded.
    records: Vec<Bytes>,
    /// The copy of the reservations that lies beside the volumes.
    former_resources: Option<link::FormerResources>,
    are_reservations_copied: bool,
    /// Whether its checkpoints have ever been deleted.
    pub has_lost_checkpoints: bool,
    /// How long the agent stays down after its next exit, if that is a planned one.
    planned_downtime: Option<u64>,
    /// Number of records after the last compaction.
    compacted_len: usize,
    last_subscription_id: u64,
    process: Option<AgentProcess>,
}

impl SimAgent {
    /// Creates an agent that has not been started.
    pub fn new(core: &mut SimContext, number: usize) -> SimAgent {
        let drift = core.shape.drift;
        let span = 2 * drift.unsigned_abs();
        let drift = core.random.below(span + 1) as i64 - drift;
        let local = core.random.below(1000 * SECOND);
        SimAgent {
            number,
            epoch: 0,
            boot_count: 0,
            clock: SimClock::new(core.now, local, drift),
            disk_full: false,
            is_disabled: false,
            extra_attributes: Vec::new(),
            free_records: 0,
            reserve: DiskReserve::Released,
            containers: SimContainers::default(),
            records: Vec::new(),
            former_resources: None,
            are_reservations_copied: false,
            has_lost_checkpoints: false,
            planned_downtime: None,
            compacted_len: 0,
            last_subscription_id: 0,
            process: None,
        }
    }

    fn host(&self) -> SimHost {
        SimHost::Agent(self.number)
    }

    /// Returns whether the process is running.
    pub fn is_up(&self) -> bool {
        self.process.is_some()
    }

    /// Returns the agent id assigned by a master, or an empty string if there is none.
    pub fn id(&self) -> String {
        let process = self.process.as_ref();
        process.map_or_else(String::new, |it| it.barrier.machine().view().agent_id)
    }

    /// Returns the agent's checkpointed total resources.
    pub fn total(&self) -> Vec<wire::Resource> {
        let process = self.process.as_ref();
        process.map_or_else(Vec::new, |it| it.barrier.machine().view().total)
    }

    /// Returns whether the agent is draining.
    pub fn is_draining(&self) -> bool {
        let process = self.process.as_ref();
        process.is_some_and(|it| it.barrier.machine().view().drain.is_some())
    }

    /// Describes a checkpointed task or operation update that is still unacknowledged, if there is
    /// one.
    pub fn describe_unacknowledged(&self) -> Option<String> {
        use link::record::Kind;
        let machine = self.process.as_ref()?.barrier.machine();
        machine.snapshot().into_iter().find_map(|it| match it.kind {
            Some(Kind::AppendUpdate(it)) => {
                Some(format!("a status update for task {}", it.task_id))
            }
            Some(Kind::Operation(it)) => {
                Some(format!("the result of operation {}", it.operation_uuid))
            }
            _ => None,
        })
    }

    /// Returns whether the disk reserve is allocated.
    pub fn has_reserve(&self) -> bool {
        self.reserve != DiskReserve::Released
    }

    /// Starts the process after `delay`.
    pub fn start_after(&mut self, core: &mut SimContext, delay: u64) {
        self.schedule(core, delay, AgentEvent::Start);
    }

    fn schedule(&self, core: &mut SimContext, delay: u64, event: AgentEvent) {
        core.schedule_after(delay, WorldEvent::Agent(self.number, self.epoch, event));
    }

    /// Kills the process. A write in flight may or may not reach the disk.
    pub fn crash(&mut self, core: &mut SimContext) {
        let Some(process) = self.process.take() else {
            return;
        };
        self.epoch += 1;
        if let Some(request) = process.disk_request
            && core.random.chance(500)
        {
            let _ = self.execute_disk_request(core, request);
        }
        note!(core, self.host(), "crashes");
        core.resume(self.host());
        // Restarting the agent implies that its host is no longer suspended.
        self.clock.set_suspended(core.now, false);
        core.close_connections(self.host());
        self.disconnect_executors(core);
    }

    /// Reboots the host: the containers die and the disk is preserved.
    pub fn reboot(&mut self, core: &mut SimContext) {
        self.crash(core);
        self.boot_count += 1;
        core.checkers.tasks.on_agent_rebooted(self.number);
        self.containers.destroy_all(core, self.number);
    }

    /// Kills the agent and removes its containers while it is down.
    pub fn prune(&mut self, core: &mut SimContext) {
        self.crash(core);
        core.checkers.tasks.on_agent_rebooted(self.number);
        for (_, it) in self.containers.iter() {
            if !core
                .checkers
                .updates
                .is_past_starting(self.number, &it.task)
            {
                core.checkers.launches.forget(&it.task);
            }
        }
        self.containers.destroy_all(core, self.number);
    }

    fn start(&mut self, core: &mut SimContext) {
        if self.process.is_some() || self.is_disabled {
            return;
        }
        let decode = |it: &Bytes| link::Record::decode(it.clone());
        let records = self
            .records
            .iter()
            .map(decode)
            .collect::<Result<Vec<_>, _>>();
        let records = match records {
            Ok(it) => it,
            Err(error) => {
                return core.report_violation(
                    "wire",
                    format!("cannot decode a checkpoint record: {error}"),
                );
            }
        };
        let options = agent_options(&core.shape, self);
        let (now, wall) = (self.clock.now(core.now), self.clock.wall(core.now));
        let seed = core.random.next();
        let (machine, initial_output) = match Machine::recover(records, options, now, wall, seed) {
            Ok(it) => it,
            Err(text) => return core.report_violation("start", format!("{}: {text}", self.host())),
        };
        let machine = self.attach_former_resources(core, machine);
        let initial_records = initial_output.records.clone();
        let (barrier, compacted) =
            CheckpointBarrier::new(machine, initial_output, core.shape.limits.max_held_records);
        if !compacted.is_empty() {
            if self.disk_full {
                note!(core, self.host(), "cannot start: disk is full");
                return self.start_after(core, 3 * SECOND);
            }
            for record in &initial_records {
                core.checkers.on_agent_record(self.number, record);
            }
            self.rewrite(&compacted);
        }
        note!(core, self.host(), "starts");
        let new_link = || MasterLink {
            conn: None,
            open: false,
            has_received: false,
            last_received_at: 0,
            session: None,
            backoff: INITIAL_BACKOFF,
            attempt: 0,
            has_mandatory_delay: false,
        };
        self.process = Some(AgentProcess {
            expected_containers: barrier.machine().expected_containers(),
            barrier,
            master_links: (0..core.shape.masters).map(|_| new_link()).collect(),
            master_by_conn: BTreeMap::new(),
            links: BTreeMap::new(),
            links_created: 0,
            input_queue: VecDeque::new(),
            busy: false,
            disk_request: None,
            wakes_at: None,
            timer_generation: 0,
            stopped: false,
        });
        self.drain_inputs(core, None);
        let delay = core.random.between(MILLI, SECOND / 2);
        self.schedule(core, delay, AgentEvent::Recover);
    }

    /// Handles an event that was scheduled in the current process epoch.
    pub fn handle(&mut self, core: &mut SimContext, event: AgentEvent) {
        match event {
            AgentEvent::Start => self.start(core),
            // Containers keep running while the agent is down.
            AgentEvent::Container(boot, ..) | AgentEvent::Executor(boot, ..)
                if boot != self.boot_count => {}
            AgentEvent::Container(_, id, transition) => {
                self.apply_container_transition(core, id, transition)
            }
            AgentEvent::Executor(_, id, event) => self.handle_executor_event(core, id, event),
            AgentEvent::Exit => self.exit(core),
            _ if self.process.as_ref().is_none_or(|process| process.stopped) => {}
            AgentEvent::Recover => self.recover(core),
            AgentEvent::Wake(generation) => {
                let current = self.process.as_mut();
                if let Some(process) = current.filter(|it| it.timer_generation == generation) {
                    process.wakes_at = None;
                    self.enqueue_input(core, AgentInput::Tick);
                }
            }
            AgentEvent::DiskCompleted => {
                let request = self.process.as_mut().and_then(|it| it.disk_request.take());
                if let Some(request) = request {
                    let result = self.execute_disk_request(core, request);
                    self.drain_inputs(core, Some(result));
                }
            }
            AgentEvent::Connect(master, number) => self.connect_to_master(core, master, number),
            AgentEvent::ConnectTimeout(conn) => self.handle_connect_timeout(core, conn),
            AgentEvent::AnnouncementTimeout(conn) => self.handle_announcement_timeout(core, conn),
            AgentEvent::KeepAlive(conn) => self.handle_keep_alive(core, conn),
        }
    }

    fn apply_container_transition(
        &mut self,
        core: &mut SimContext,
        container_id: String,
        transition: ContainerTransition,
    ) {
        let (event, scheduled) =
            self.containers
                .apply_transition(core, self.number, &container_id, transition);
        for it in scheduled {
            self.schedule_container_event(core, it);
        }
        let Some(event) = event else { return };
        if matches!(event, ContainerEvent::Started { .. }) {
            self.handle_executor_event(core, container_id.clone(), ExecutorEvent::Start);
        }
        self.enqueue_input(
            core,
            AgentInput::Container {
                container_id,
                event,
            },
        );
    }

    fn schedule_container_event(&self, core: &mut SimContext, scheduled: ScheduledTransition) {
        let event = AgentEvent::Container(self.boot_count, scheduled.id, scheduled.transition);
        let epoch = if scheduled.by_agent {
            self.epoch
        } else {
            // Delivered even if the agent restarts in the meantime.
            ANY_EPOCH
        };
        core.schedule_after(
            scheduled.delay,
            WorldEvent::Agent(self.number, epoch, event),
        );
    }

    fn recover(&mut self, core: &mut SimContext) {
        let Some(process) = &self.process else { return };
        let expected = &process.expected_containers;
        let containers = self.containers.recover(core, self.number, expected);
        self.enqueue_input(core, AgentInput::Recovered { containers });
        for master in 0..core.shape.masters {
            let delay = core.random.below(INITIAL_BACKOFF);
            self.schedule(core, delay, AgentEvent::Connect(master, 0));
        }
    }

    // ------------------------------------------------------------ event loop

    fn enqueue_input(&mut self, core: &mut SimContext, input: AgentInput) {
        if let Some(process) = self.process.as_mut().filter(|process| !process.stopped) {
            process.input_queue.push_back(input);
            self.drain_inputs(core, None);
        }
    }

    /// Feeds the disk result and all queued inputs to the barrier, until the queue is empty or the
    /// barrier is full. Inputs that arise meanwhile join the queue.
    fn drain_inputs(
        &mut self,
        core: &mut SimContext,
        disk_result: Option<checkpoint_barrier::BarrierInput>,
    ) {
        let try_enter = |it: &mut AgentProcess| !std::mem::replace(&mut it.busy, true);
        if !self.process.as_mut().is_some_and(try_enter) {
            return;
        }
        if let Some(disk_result) = disk_result {
            self.step(core, disk_result);
        }
        loop {
            while let Some(input) = self.next_input() {
                self.handle_input(core, input);
            }
            self.step(core, checkpoint_barrier::BarrierInput::Flush);
            let Some(process) = &mut self.process else {
                return;
            };
            if process.input_queue.is_empty() || process.barrier.is_full() {
                break;
            }
        }
        self.schedule_wakeup(core);
    }

    fn next_input(&mut self) -> Option<AgentInput> {
        let process = self.process.as_mut()?;
        if process.barrier.is_full() {
            None
        } else {
            process.input_queue.pop_front()
        }
    }

    fn schedule_wakeup(&mut self, core: &mut SimContext) {
        let Some(process) = &mut self.process else {
            return;
        };
        process.busy = false;
        let barrier = &process.barrier;
        let at = match process.disk_request {
            // The barrier's own deadlines wait for the disk, whose completion steps it anyway.
            Some(_) => barrier
                .machine()
                .next_deadline()
                .filter(|_| !barrier.is_full()),
            None => barrier.next_deadline(),
        };
        if at == process.wakes_at {
            return;
        }
        process.wakes_at = at;
        process.timer_generation += 1;
        if let Some(at) = at {
            let due = self.clock.true_time(core.now, at).max(core.now + 1_000);
            let event = AgentEvent::Wake(process.timer_generation);
            core.schedule_at(due, WorldEvent::Agent(self.number, self.epoch, event));
        }
    }

    /// Steps the state machine with an input, and checks that a message from a stale leader changes
    /// nothing.
    fn handle_input(&mut self, core: &mut SimContext, input: AgentInput) {
        let agent = self.number;
        let snapshot = |it: &SimAgent| {
            it.process
                .as_ref()
                .map(|it| it.barrier.machine().snapshot())
        };
        let is_stale = match &input {
            AgentInput::Master { message, .. } => {
                core.checkers.fences.is_stale(agent, &message.fence)
            }
            _ => false,
        };
        let before = is_stale.then(|| snapshot(self));
        self.step(core, checkpoint_barrier::BarrierInput::Machine(input));
        if before.is_some_and(|before| before != snapshot(self)) {
            core.report_violation(
                "fences",
                format!("agent {agent} acted on a message from a stale leader"),
            );
        }
        if let Some(process) = self
            .process
            .as_ref()
            .filter(|_| core.should_check_invariants())
        {
            process.barrier.machine().check_invariants();
        }
    }

    /// Steps the barrier and executes its output.
    fn step(&mut self, core: &mut SimContext, input: checkpoint_barrier::BarrierInput) {
        self.note_overdue_executors(core);
        let (now, wall) = (self.clock.now(core.now), self.clock.wall(core.now));
        let Some(process) = self.process.as_mut().filter(|process| !process.stopped) else {
            return;
        };
        let output = process.barrier.step(now, wall, input);
        self.dispatch_outgoing(core, output.outgoing);
        let Some(request) = output.disk_request else {
            return;
        };
        if let DiskRequest::Write { volumes, .. } = &request {
            for command in volumes {
                self.execute_volume_command(core, command);
            }
        }
        if let Some(process) = &mut self.process {
            process.disk_request = Some(request);
            let (low, high) = core.shape.sync_latency;
            let delay = core.random.between(low, high);
            self.schedule(core, delay, AgentEvent::DiskCompleted);
        }
    }

    fn dispatch_outgoing(&mut self, core: &mut SimContext, outgoing: Outgoing) {
        let Some(process) = &mut self.process else {
            return;
        };
        for (link, message) in outgoing.master_messages {
            if core.trace.keeps_lines() {
                let text = summarize_message(&message);
                note!(core, SimHost::Agent(self.number), "sends {text}");
            }
            let frame = SimFrame::FromAgent(message.encode_to_vec().into());
            if let Some(conn) = process.links.get(&link) {
                core.send(*conn, ConnEnd::Server, frame);
            }
        }
        for command in outgoing.containers {
            let (event, scheduled) = self.containers.execute(core, self.number, command);
            if let Some(scheduled) = scheduled {
                self.schedule_container_event(core, scheduled);
            }
            if let Some((container_id, event)) = event {
                self.enqueue_input(
                    core,
                    AgentInput::Container {
                        container_id,
                        event,
                    },
                );
            }
        }
        for (subscription, command) in outgoing.executors {
            self.send_to_executor(core, subscription, command);
        }
        for command in outgoing.process {
            match command {
                ProcessCommand::Reconnect { link, after } => {
                    let process = self.process.as_ref();
                    if let Some(conn) = process.and_then(|it| it.links.get(&link).copied()) {
                        self.close(core, conn, after.as_nanos() as u64);
                    }
                }
                ProcessCommand::FollowLeader(address) => self.follow_leader(core, &address),
                ProcessCommand::Exit(reason) => return self.begin_exit(core, &reason),
            }
        }
    }
}

/// Wildcard epoch for container events, since containers outlive agent processes.
pub const ANY_EPOCH: u64 = u64::MAX;
