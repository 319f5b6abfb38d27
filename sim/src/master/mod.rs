//! A simulated master: its disk, its clock and its process.
//!
//! The process composes the production parts as the real master does: the Raft node on a Raft
//! thread (`raft`), the state machine on its own thread (`machine`), and the conversion between
//! frames and inputs or messages (`connections`). Only the I/O is simulated.

mod agent_monitor;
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
use tepui_master_machine::leader::committed_state::CommittedState;
use tepui_model::time::Instant;
use tepui_replication_node::{
    DriverInput, LogBatch, MemberChange, NodeId, RaftMembership, RaftRole, SnapshotMeta,
    SnapshotOrigin,
};

pub(crate) use raft::RaftThread;
pub use snapshots::SnapshotTransfer;

/// Duration of a Raft tick.
pub const TICK: u64 = 10 * MILLI;
/// Minimum election timeout in ticks; the maximum is twice this.
pub const ELECTION_TICKS: u64 = 15;
/// The longest election timeout.
pub const MAX_ELECTION_TIMEOUT: u64 = 2 * ELECTION_TICKS * TICK;

/// An internal event of a master.
#[derive(Debug)]
pub enum MasterEvent {
    /// The process starts.
    Start,
    /// A Raft tick.
    Tick,
    /// The Raft thread finishes a busy period and processes its queued inputs.
    RunRaft,
    /// The state machine thread has work.
    RunMachine,
    /// The state machine's deadline, with the timer's generation.
    Wake(u64),
    /// A log write completed.
    LogWritten,
    /// The state store completed its current work item.
    StoreWorkDone,
    /// A peer requests a snapshot.
    SnapshotRequested {
        /// The number of the requesting master.
        requester: usize,
        /// The requester's process epoch.
        epoch: u64,
        /// The snapshot must be at least this recent.
        meta: SnapshotMeta,
    },
    /// A snapshot arrived, or `None` if none has so far.
    SnapshotReceived(Option<Box<SnapshotTransfer>>),
    /// The connection to a peer broke.
    PeerDisconnected(NodeId),
    /// The invitation of an agent timed out.
    InvitationTimeout(u64),
    /// The result of a snapshot transfer to a peer.
    SnapshotStatus {
        /// The receiving peer.
        peer: NodeId,
        /// Whether the peer received the snapshot.
        delivered: bool,
    },
    /// Check whether a peer can still receive the snapshot announced to it.
    CheckSnapshotPeer(NodeId),
    /// The next round of pings and probes in this term.
    MonitorRound(u64),
}

impl MasterEvent {
    /// Returns the value that identifies this event in the trace hash.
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
            MasterEvent::MonitorRound(term) => 14 ^ term << 4,
        }
    }
}

/// The host of a master: state that survives process restarts.
#[derive(Debug)]
pub struct MasterHost {
    /// The master's index.
    pub number: usize,
    /// The Raft node ID, which changes when the disk is lost.
    pub id: NodeId,
    /// The process epoch, incremented on each crash.
    pub epoch: u64,
    /// The host's clock.
    pub clock: SimClock,
    /// The Raft log store.
    pub log: SharedLog,
    /// The state store.
    pub store: RecordStore,
    /// Factor by which disk latency is multiplied.
    pub disk_slowdown: u64,
    /// Maximum delay added to timers.
    pub max_timer_delay: u64,
    /// The time at which the latest log write completes.
    pub busy_until: u64,
    /// If set, the next fsync fails and the master stays down for this long.
    pub fail_sync: Option<u64>,
    /// Whether all writes fail.
    pub is_disk_full: bool,
    /// The newest cluster version that the installed release supports.
    pub supported_version: u64,
    /// The cluster's incarnation, incremented when a backup is restored.
    pub incarnation: u64,
    // The members of the cluster that this master bootstraps or joins.
    initial_members: RaftMembership,
}

impl MasterHost {
    fn host_id(&self) -> SimHost {
        SimHost::Master(self.number)
    }

    fn schedule(&self, core: &mut SimContext, delay: u64, event: MasterEvent) {
        core.schedule_after(delay, WorldEvent::Master(self.number, self.epoch, event));
    }

    /// Returns the true time at which a timer set for local time `at` fires.
    fn timer_fire_time(&self, core: &mut SimContext, at: Instant) -> u64 {
        let due = self.clock.true_time(core.now, at);
        match self.max_timer_delay {
            0 => due,
            max_delay => due.saturating_add(core.random.below(max_delay)),
        }
    }

    /// Draws the latency of an fsync.
    fn sync_latency(&self, core: &mut SimContext) -> u64 {
        let (low, high) = core.shape.sync_latency;
        let sync = core.random.between(low, high);
        sync.saturating_mul(self.disk_slowdown)
            .min(MAX_WRITE_LATENCY)
    }
}

/// A running master process.
#[derive(Debug)]
pub struct MasterProcess {
    /// The Raft thread.
    pub(crate) raft: RaftThread,
    /// The state with only committed entries applied.
    pub committed: CommittedState,
    /// The state machine thread.
    pub(crate) thread: machine::MachineThread,
    connections: connections::ClientConnections,
    links: links::AgentLinkTable,
    pub(crate) monitor: agent_monitor::AgentMonitor,
    /// Peers to which a snapshot was announced and whose result is outstanding.
    outgoing_snapshots: BTreeMap<NodeId, snapshots::AnnouncedSnapshot>,
    /// The snapshot being fetched from a peer.
    incoming_snapshot: Option<snapshots::SnapshotFetch>,
}

/// A simulated master.
#[derive(Debug)]
pub struct SimMaster {
    /// State that survives process restarts.
    pub host: MasterHost,
    /// The process, if it is running.
    pub process: Option<MasterProcess>,
}

/// An error that terminates the process.
#[derive(Debug)]
pub(crate) struct FatalError(pub(crate) String);

impl SimMaster {
    /// Creates a master that has not started.
    pub fn new(core: &mut SimContext, number: usize, initial_members: RaftMembership) -> SimMaster {
        let id = number as u64 + 1;
        core.nodes.insert(id, number);
        let drift = core.shape.drift;
        let span = 2 * drift.unsigned_abs();
        let drift = core.random.below(span + 1) as i64 - drift;
        // Hosts booted at different times.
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

    /// Returns whether the process is running.
    pub fn is_up(&self) -> bool {
        self.process.is_some()
    }

    /// Returns whether this master runs a leader's state machine.
    pub fn is_leader(&self) -> bool {
        let process = self.process.as_ref();
        process.is_some_and(|it| it.thread.leader_term.is_some())
    }

    /// Returns the term if the Raft node is the leader.
    pub fn leading_term(&self) -> Option<u64> {
        match self.process.as_ref()?.raft.node().role() {
            RaftRole::Leader { term } => Some(term),
            RaftRole::Follower { .. } | RaftRole::Candidate { .. } => None,
        }
    }

    /// Starts the process after `delay`.
    pub fn start_after(&mut self, core: &mut SimContext, delay: u64) {
        self.host.schedule(core, delay, MasterEvent::Start);
    }

    /// Kills the process. With `power_loss`, peers are not notified.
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
        // A restart also wakes a suspended host.
        self.host.clock.set_suspended(core.now, false);
        if power_loss {
            core.set_powered_off(host, true)
        } else {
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

    /// Restores a backup to a new disk, making this master the only member of the cluster's next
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

    /// Replaces the disk with an empty one. The master restarts as a new node that no peer knows.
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
            // The process reports the error and exits; its supervisor retries.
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
            // No simulated fault may leave a store that cannot be opened.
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

    /// Handles an event scheduled in the current process epoch.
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
            MasterEvent::MonitorRound(term) => {
                process.run_monitor_round(master, core, term);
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

    /// Handles a Raft message from another master.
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

    /// Handles a client's frame. If the process is down, the connection is refused.
    pub fn handle_frame(&mut self, core: &mut SimContext, conn: ConnId, frame: SimFrame) {
        match &mut self.process {
            Some(process) => process.handle_frame(&mut self.host, core, conn, frame),
            None if matches!(frame, SimFrame::Closed) => {}
            None => core.send(conn, crate::network::ConnEnd::Client, SimFrame::Closed),
        }
    }

    /// Proposes a membership change for the operator. Returns whether it was proposed.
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

    /// Transfers leadership to `to`, or steps down if it is `None`.
    pub fn step_down(&mut self, core: &mut SimContext, to: Option<NodeId>) {
        let Some(process) = &mut self.process else {
            return;
        };
        let input = to.map_or(DriverInput::StepDown, DriverInput::TransferLeadership);
        let result = process.send_driver_input(&mut self.host, core, input);
        self.exit_on_error(core, result);
    }
}
