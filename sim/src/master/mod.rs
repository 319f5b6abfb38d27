//! A master as a process: its disk, its clock, and what runs while it is up.
//!
//! The parts are those of production, composed as there: the node of the replicated log behind a
//! raft thread (`raft`), the machine and what surrounds it behind a thread (`machine`),
//! connections that become inputs and messages that become frames (`door`). Only what does the
//! I/O is simulated.

mod connections;
mod links;
mod machine;
mod raft;
mod snapshots;

use crate::{
    clock::{MILLI, SECOND, SimClock},
    core::{SimContext, SimEvent as WorldEvent},
    disk::{MAX_WRITE_LATENCY, RecordStore, SharedLog},
    network::{ConnId, SimFrame, SimHost},
    trace::note,
};
use bytes::Bytes;
use std::collections::BTreeMap;
use tepui_master_machine::committed_state::CommittedState;
use tepui_model::time::Instant;
use tepui_replication_node::{
    DriverInput, LogBatch, MemberChange, NodeId, RaftMembership, RaftRole, SnapshotMeta,
    SnapshotOrigin,
};

pub(crate) use raft::RaftThread;
pub use snapshots::SnapshotTransfer;

/// Length of a tick of the replicated log.
pub const TICK: u64 = 10 * MILLI;
/// Ticks without a leader before an election, at least; at most twice as many.
pub const ELECTION_TICKS: u64 = 15;
/// The longest election time-out.
pub const MAX_ELECTION_TIMEOUT: u64 = 2 * ELECTION_TICKS * TICK;

/// What happens inside a master.
#[derive(Debug)]
pub enum MasterEvent {
    /// It starts.
    Start,
    /// The raft thread's clock.
    Tick,
    /// The raft thread was busy, and looks at what has come meanwhile.
    RunRaft,
    /// The machine's thread has something to do.
    RunMachine,
    /// The machine's deadline, of this generation.
    Wake(u64),
    /// The log has written what it was given.
    LogWritten,
    /// The rows have been written.
    StoreWorkDone,
    /// A peer asks for rows.
    SnapshotRequested {
        /// Which master.
        requester: usize,
        /// In which life.
        epoch: u64,
        /// At least this new.
        meta: SnapshotMeta,
    },
    /// Rows have come; `None` when they did not.
    SnapshotReceived(Option<Box<SnapshotTransfer>>),
    /// The link to a peer broke.
    PeerDisconnected(NodeId),
    /// An invitation of an agent has had its time.
    InvitationTimeout(u64),
    /// What became of the rows that a peer was promised.
    SnapshotStatus {
        /// The peer.
        peer: NodeId,
        /// Whether it got them.
        delivered: bool,
    },
    /// Is the peer that was promised rows still there?
    CheckSnapshotPeer(NodeId),
}

impl MasterEvent {
    /// For the trace.
    pub fn kind(&self) -> u64 {
        match self {
            MasterEvent::Start => 1,
            MasterEvent::Tick => 2,
            MasterEvent::RunMachine => 3,
            MasterEvent::Wake(generation) => 4 ^ generation << 4,
            MasterEvent::LogWritten => 5,
            MasterEvent::StoreWorkDone => 6,
            MasterEvent::SnapshotRequested { .. } => 7,
            MasterEvent::SnapshotReceived(_) => 8,
            MasterEvent::SnapshotStatus { .. } => 9,
            MasterEvent::PeerDisconnected(peer) => 11 ^ peer << 4,
            MasterEvent::InvitationTimeout(session) => 10 ^ session << 4,
            MasterEvent::CheckSnapshotPeer(peer) => 12 ^ peer << 4,
            MasterEvent::RunRaft => 13,
        }
    }
}

/// What a master keeps while its process is down, and what its processes share.
#[derive(Debug)]
pub struct MasterHost {
    /// Its number among the masters.
    pub number: usize,
    /// Its node's id; another one after its disk was lost.
    pub id: NodeId,
    /// Of its processes; rises.
    pub epoch: u64,
    /// Its clock.
    pub clock: SimClock,
    /// The log's store.
    pub log: SharedLog,
    /// The rows' store.
    pub store: RecordStore,
    /// Times as slow as other disks.
    pub disk_slowdown: u64,
    /// By how much its timers ring late, at most.
    pub max_timer_delay: u64,
    /// When the write that was begun last is done.
    pub busy_until: u64,
    /// The next sync fails; how long the master is down then.
    pub fail_sync: Option<u64>,
    /// Nothing can be written.
    pub is_disk_full: bool,
    /// The newest version of the log that its release knows.
    pub supported_version: u64,
    /// Of the cluster that it is a member of; rises when a backup is restored.
    pub incarnation: u64,
    // The members of a cluster that is founded with it, or that it joins.
    initial_members: RaftMembership,
}

impl MasterHost {
    fn host_id(&self) -> SimHost {
        SimHost::Master(self.number)
    }

    fn schedule(&self, core: &mut SimContext, delay: u64, event: MasterEvent) {
        core.schedule_after(delay, WorldEvent::Master(self.number, self.epoch, event));
    }

    /// When a timer rings that is set to a time of the local clock.
    fn timer_fire_time(&self, core: &mut SimContext, at: Instant) -> u64 {
        let due = self.clock.true_time(core.now, at);
        match self.max_timer_delay {
            0 => due,
            max_delay => due.saturating_add(core.random.below(max_delay)),
        }
    }

    /// How long a sync takes now.
    fn sync_latency(&self, core: &mut SimContext) -> u64 {
        let (low, high) = core.shape.sync_latency;
        let sync = core.random.between(low, high);
        sync.saturating_mul(self.disk_slowdown)
            .min(MAX_WRITE_LATENCY)
    }
}

/// A running process.
#[derive(Debug)]
pub struct MasterProcess {
    /// The raft thread.
    pub(crate) raft: RaftThread,
    /// The state moved by committed entries alone.
    pub committed: CommittedState,
    /// The machine's thread.
    pub(crate) thread: machine::MachineThread,
    connections: connections::ClientConnections,
    links: links::AgentLinkTable,
    /// Peers that were promised rows, and nothing was heard of it since.
    outgoing_snapshots: BTreeMap<NodeId, snapshots::AnnouncedSnapshot>,
    /// A ticket whose rows are on their way.
    incoming_snapshot: Option<snapshots::SnapshotFetch>,
}

/// A master.
#[derive(Debug)]
pub struct SimMaster {
    /// What outlives its process.
    pub host: MasterHost,
    /// What runs.
    pub process: Option<MasterProcess>,
}

/// Why a process cannot go on.
#[derive(Debug)]
pub(crate) struct FatalError(pub(crate) String);

impl SimMaster {
    /// A master that was never started.
    pub fn new(core: &mut SimContext, number: usize, initial_members: RaftMembership) -> SimMaster {
        let id = number as u64 + 1;
        core.nodes.insert(id, number);
        let drift = core.shape.drift;
        let span = 2 * drift.unsigned_abs();
        let drift = core.random.below(span + 1) as i64 - drift;
        // Processes were booted at different times.
        let local = core.random.below(1000 * SECOND);
        SimMaster {
            host: MasterHost {
                number,
                id,
                epoch: 0,
                clock: SimClock::new(core.now, local, drift),
                log: SharedLog::default(),
                store: RecordStore::default(),
                disk_slowdown: 1,
                max_timer_delay: 0,
                busy_until: 0,
                fail_sync: None,
                is_disk_full: false,
                supported_version: core.shape.initial_version,
                incarnation: 1,
                initial_members,
            },
            process: None,
        }
    }

    /// Whether its process runs.
    pub fn is_up(&self) -> bool {
        self.process.is_some()
    }

    /// Whether this master has a machine.
    pub fn is_leader(&self) -> bool {
        let process = self.process.as_ref();
        process.is_some_and(|it| it.thread.leader_term.is_some())
    }

    /// Whether its node leads, and in which term.
    pub fn leading_term(&self) -> Option<u64> {
        match self.process.as_ref()?.raft.node().role() {
            RaftRole::Leader { term } => Some(term),
            RaftRole::Follower { .. } | RaftRole::Candidate { .. } => None,
        }
    }

    /// Starts the process in a while.
    pub fn start_after(&mut self, core: &mut SimContext, delay: u64) {
        self.host.schedule(core, delay, MasterEvent::Start);
    }

    /// The process dies; without `power` its peers hear nothing of it.
    pub fn crash(&mut self, core: &mut SimContext, power_loss: bool) {
        let host = self.host.host_id();
        if self.process.take().is_none() {
            return;
        }
        self.host.epoch += 1;
        core.set_master_epoch(self.host.number, self.host.epoch);
        let mut log = self.host.log.0.borrow_mut();
        let keep = core.random.index(log.unsynced_count() + 1);
        log.crash(keep);
        drop(log);
        note!(
            core,
            host,
            "crashes{}",
            if power_loss { " (power loss)" } else { "" }
        );
        core.resume(host);
        // Whoever starts it again wakes its machine.
        self.host.clock.set_suspended(core.now, false);
        match power_loss {
            true => core.set_powered_off(host, true),
            false => {
                core.close_connections(host);
                for other in (0..core.shape.masters).filter(|it| *it != self.host.number) {
                    if !core.net.is_partitioned(host, SimHost::Master(other)) {
                        let (delay, epoch) = (core.net.delay(), core.master_epoch(other));
                        let event = MasterEvent::PeerDisconnected(self.host.id);
                        core.schedule_after(delay, WorldEvent::Master(other, epoch, event));
                    }
                }
            }
        }
    }

    /// A new disk gets the rows of a backup: it is the only member of the cluster's next
    /// incarnation.
    pub fn restore(
        &mut self,
        core: &mut SimContext,
        id: NodeId,
        backup: &RecordStore,
        incarnation: u64,
    ) {
        let members = RaftMembership::from_voters([id]);
        self.lose_disk(core, id, members.clone());
        self.host.incarnation = incarnation;
        let origin = backup.applied_origin.clone().map(|it| SnapshotOrigin {
            members: members.clone(),
            ..it
        });
        self.host.store = RecordStore {
            applied_origin: origin,
            from_snapshot: true,
            ..backup.clone()
        };
        let batch = LogBatch {
            state: Some(tepui_replication_node::encode_initial_state(&members)),
            must_sync: true,
            ..LogBatch::default()
        };
        self.host.log.0.borrow_mut().write(vec![batch], true);
    }

    /// The disk is gone; what comes up is another node that nobody knows.
    pub fn lose_disk(&mut self, core: &mut SimContext, id: NodeId, members: RaftMembership) {
        debug_assert!(self.process.is_none(), "the process must be down");
        note!(
            core,
            self.host.host_id(),
            "lost its disk and is now node {id}"
        );
        self.host.log = SharedLog::default();
        self.host.store = RecordStore::default();
        self.host.id = id;
        self.host.initial_members = members;
        core.nodes.insert(id, self.host.number);
        core.checkers.history.forget_master(self.host.number);
    }

    fn start(&mut self, core: &mut SimContext) {
        if self.process.is_some() {
            return;
        }
        let host = self.host.host_id();
        core.set_powered_off(host, false);
        if self.host.is_disk_full {
            // It says so and ends; its supervisor tries again.
            self.start_after(core, SECOND);
            return;
        }
        match MasterProcess::start(&mut self.host, core) {
            Ok(process) => {
                note!(core, host, "starts as node {}", self.host.id);
                let process = self.process.insert(process);
                let result = process.run_raft(&mut self.host, core);
                self.exit_on_error(core, result);
                if self.process.is_some() {
                    self.host.schedule(core, TICK, MasterEvent::Tick);
                }
            }
            // No fault of ours leaves a store that cannot be opened.
            Err(text) => core.report_violation("start", format!("{host} cannot start: {text}")),
        }
    }

    fn exit_on_error(&mut self, core: &mut SimContext, result: Result<(), FatalError>) {
        if let Err(FatalError(text)) = result {
            let host = self.host.host_id();
            note!(core, host, "exits: {text}");
            let downtime = self.host.fail_sync.take();
            self.crash(core, false);
            self.start_after(core, downtime.unwrap_or(SECOND));
        }
    }

    /// Something happens inside, in the life in which it was begun.
    pub fn handle(&mut self, core: &mut SimContext, event: MasterEvent) {
        if matches!(event, MasterEvent::Start) {
            self.start(core);
            return;
        }
        let Some(process) = &mut self.process else {
            return;
        };
        let master = &mut self.host;
        let result = match event {
            MasterEvent::Start => Ok(()),
            MasterEvent::Tick => process.tick(master, core),
            MasterEvent::RunRaft => process.run_raft(master, core),
            MasterEvent::RunMachine => process.run_machine(master, core),
            MasterEvent::Wake(generation) => process.handle_deadline(generation, master, core),
            MasterEvent::LogWritten => process.handle_log_written(master, core),
            MasterEvent::StoreWorkDone => process.handle_store_work_done(master, core),
            MasterEvent::SnapshotRequested {
                requester,
                epoch,
                meta,
            } => {
                process.handle_snapshot_request(master, core, requester, epoch, meta);
                Ok(())
            }
            MasterEvent::SnapshotReceived(snapshot) => {
                process.handle_snapshot_received(master, core, snapshot)
            }
            MasterEvent::InvitationTimeout(session) => {
                process.handle_invitation_timeout(master, core, session);
                Ok(())
            }
            MasterEvent::PeerDisconnected(peer) => {
                process.send_driver_input(master, core, DriverInput::PeerDisconnected(peer))
            }
            MasterEvent::SnapshotStatus { peer, delivered } => {
                process.outgoing_snapshots.remove(&peer);
                process.send_driver_input(
                    master,
                    core,
                    DriverInput::SnapshotSent { peer, delivered },
                )
            }
            MasterEvent::CheckSnapshotPeer(peer) => process.check_snapshot_peer(master, core, peer),
        };
        self.exit_on_error(core, result);
    }

    /// A message of another master.
    pub fn handle_raft_message(
        &mut self,
        core: &mut SimContext,
        from: NodeId,
        message: Bytes,
        meta: Option<SnapshotMeta>,
    ) {
        if let Some(process) = &mut self.process {
            let result = process.handle_raft_message(&mut self.host, core, from, message, meta);
            self.exit_on_error(core, result);
        }
    }

    /// A frame of a client; without a process the host says that nobody listens.
    pub fn handle_frame(&mut self, core: &mut SimContext, conn: ConnId, frame: SimFrame) {
        match &mut self.process {
            Some(process) => process.handle_frame(&mut self.host, core, conn, frame),
            None if matches!(frame, SimFrame::Closed) => {}
            None => core.send(conn, crate::network::ConnEnd::Client, SimFrame::Closed),
        }
    }

    /// The operator asks the leader to change the members.
    pub fn change_members(&mut self, core: &mut SimContext, changes: &[MemberChange]) -> bool {
        let Some(process) = &mut self.process else {
            return false;
        };
        let driver = &mut process.raft.driver;
        let proposed = driver.change_members(changes, &BTreeMap::new()).is_ok();
        let result = process.run_raft(&mut self.host, core);
        self.exit_on_error(core, result);
        proposed
    }

    /// The operator asks the leader to hand over, or to give up.
    pub fn step_down(&mut self, core: &mut SimContext, to: Option<NodeId>) {
        let Some(process) = &mut self.process else {
            return;
        };
        let input = to.map_or(DriverInput::StepDown, DriverInput::TransferLeadership);
        let result = process.send_driver_input(&mut self.host, core, input);
        self.exit_on_error(core, result);
    }
}
