//! The Raft thread and the log writer thread, which execute the effects of the [`RaftDriver`].
//!
//! The driver decides the order of operations, as in production. The threads and the disk are
//! simulated.

use super::{
    FatalError, MasterEvent, MasterHost, MasterProcess, TICK, machine::ControlMessage,
    snapshots::StoreWork,
};
use crate::{
    clock::{MILLI, SECOND},
    core::{SimContext, SimEvent as WorldEvent},
    disk::{MAX_WRITE_LATENCY, RecordStore, SharedLog},
    network::SimHost,
    trace::{bytes_hash, note},
};
use bytes::Bytes;
use core::time::Duration;
use std::collections::{BTreeMap, VecDeque};
use tepui_master_machine::leader::committed_state::CommittedState;
use tepui_model::time::Instant;
use tepui_protocol::log::operation::Kind;
use tepui_replication_node::{
    CommittedEntry, DriverConfig, DriverEffect, DriverInput, LogWrite, NodeConfig, NodeId,
    OutgoingMessage, ProposalGuard, RaftDriver, RaftEvent, RaftNode, SnapshotMeta, StepError,
};
use tepui_state::{
    ClusterState, EncodedEntry, REMOVAL_IN_PROGRESS, decode_entry, decompress_entry,
};

/// Maximum number of batches written with one fsync.
const MAX_BATCHES_PER_SYNC: usize = 256;

/// Maximum number of bytes proposed but not yet committed.
const MAX_IN_FLIGHT_BYTES: usize = 64 << 20;

/// Probability that the thread stalls, per thousand steps that have effects.
const STALLS_PER_MILLE: u64 = 5;

/// The state of the Raft thread, including what it shares with the state machine thread.
#[derive(Debug)]
pub(crate) struct RaftThread {
    pub(crate) driver: RaftDriver<SharedLog>,
    pub(crate) proposal_guard: ProposalGuard,
    // Inputs received since the last step.
    inputs: Vec<DriverInput>,
    // The thread processes no inputs until this time.
    busy_until: u64,
    // Batches queued for the log writer, and how many of them are being written.
    log_queue: VecDeque<LogWrite>,
    batches_in_flight: usize,
    // Work queued for the state store thread; the first item is in progress.
    pub(super) store_queue: VecDeque<StoreWork>,
    // When the state store completes its current write. A snapshot for a peer waits behind it.
    pub(crate) store_busy_until: u64,
    // A fetched snapshot and its sender, held until the node installs or discards it.
    pub(super) fetched_snapshot: Option<(NodeId, RecordStore)>,
}

impl RaftThread {
    pub(crate) fn node(&self) -> &RaftNode<SharedLog> {
        self.driver.node()
    }
}

/// Converts an instant to the driver's time representation.
fn driver_time(at: Instant) -> Duration {
    Duration::from_nanos(at.0)
}

impl MasterProcess {
    pub(super) fn start(
        master: &mut MasterHost,
        core: &mut SimContext,
    ) -> Result<MasterProcess, String> {
        let records = master.store.records.iter();
        let committed = ClusterState::load_supporting(master.supported_version, records)
            .map_err(|it| it.to_string())?;
        let limits = core.shape.limits;
        let config = NodeConfig {
            applied: master.store.applied,
            max_message_bytes: limits.max_message_bytes,
            // A small cache forces reads from disk.
            cache_bytes: limits.max_message_bytes * 4,
            require_snapshot_data: true,
            ..NodeConfig::new(master.id, core.shape.seed, master.initial_members.clone())
        };
        let stored = master.log.stored_log(master.store.origin());
        let node =
            RaftNode::new(config, master.log.clone(), stored).map_err(|it| it.to_string())?;
        core.checkers
            .history
            .on_master_started(master.number, master.store.applied);
        core.checkers
            .durability
            .register_disk(master.id, &master.log, node.members());
        let driver_config = DriverConfig {
            tick: Duration::from_nanos(TICK),
            flush_interval: Duration::from_nanos(limits.flush_interval),
            flush_bytes: 4 * limits.max_in_flight_bytes as u64,
            log_retention_bytes: limits.log_retention_bytes,
        };
        let now = master.clock.now(core.now);
        Ok(MasterProcess {
            raft: RaftThread {
                driver: RaftDriver::new(node, driver_config, driver_time(now)),
                proposal_guard: ProposalGuard::default(),
                inputs: Vec::new(),
                busy_until: 0,
                log_queue: VecDeque::new(),
                batches_in_flight: 0,
                store_queue: VecDeque::new(),
                store_busy_until: 0,
                fetched_snapshot: None,
            },
            committed: CommittedState::new(committed),
            thread: super::machine::MachineThread::default(),
            connections: super::connections::ClientConnections::default(),
            links: super::links::AgentLinkTable::default(),
            monitor: super::agent_monitor::AgentMonitor::default(),
            outgoing_snapshots: BTreeMap::new(),
            incoming_snapshot: None,
        })
    }

    /// Runs the Raft thread if its deadline has passed, and schedules the next tick.
    pub(super) fn tick(
        &mut self,
        master: &mut MasterHost,
        core: &mut SimContext,
    ) -> Result<(), FatalError> {
        let now = master.clock.now(core.now);
        if driver_time(now) >= self.raft.driver.deadline() {
            self.run_raft(master, core)?;
        }
        self.notify_caught_up_readers(master, core);
        // An input can move the deadline to any earlier tick, so each one is checked.
        let deadline = self.raft.driver.deadline().as_nanos() as u64;
        let next = Instant(deadline - deadline.saturating_sub(now.0 + 1) / TICK * TICK);
        let due = master.timer_fire_time(core, next).max(self.raft.busy_until);
        core.schedule_at(
            due,
            WorldEvent::Master(master.number, master.epoch, MasterEvent::Tick),
        );
        Ok(())
    }

    /// Queues an input for the driver and runs the Raft thread.
    pub(super) fn send_driver_input(
        &mut self,
        master: &mut MasterHost,
        core: &mut SimContext,
        input: DriverInput,
    ) -> Result<(), FatalError> {
        self.raft.inputs.push(input);
        self.run_raft(master, core)
    }

    /// Steps the driver and executes its effects until none remain.
    pub(super) fn run_raft(
        &mut self,
        master: &mut MasterHost,
        core: &mut SimContext,
    ) -> Result<(), FatalError> {
        if core.now < self.raft.busy_until {
            return Ok(());
        }
        let role = self.raft.node().role();
        loop {
            let mut inputs = std::mem::take(&mut self.raft.inputs);
            inputs.extend(self.raft.proposal_guard.take_inputs());
            let now = driver_time(master.clock.now(core.now));
            let output = self.raft.driver.step(now, inputs);
            self.raft
                .proposal_guard
                .release_bytes(output.resolved_bytes);
            let has_effects = !output.effects.is_empty();
            for effect in output.effects {
                self.execute_effect(effect, master, core)?;
            }
            // Occasionally the effects are slow, and new inputs queue up meanwhile.
            if has_effects && core.random.chance(STALLS_PER_MILLE) {
                let delay = core.random.between(MILLI / 10, 3 * TICK);
                self.raft.busy_until = core.now + delay;
                master.schedule(core, delay, MasterEvent::RunRaft);
                break;
            }
            if !output.has_more {
                break;
            }
        }
        if self.raft.node().role() != role {
            self.update_idle_links(master, core);
        }
        Ok(())
    }

    fn execute_effect(
        &mut self,
        effect: DriverEffect,
        master: &mut MasterHost,
        core: &mut SimContext,
    ) -> Result<(), FatalError> {
        match effect {
            DriverEffect::Send(message) => self.send_raft(master, core, message),
            DriverEffect::WriteLog(write) => {
                self.raft.log_queue.push_back(write);
                self.write_log(master, core);
            }
            DriverEffect::InstallSnapshot(meta) => self.install_snapshot(master, core, meta)?,
            DriverEffect::DiscardSnapshot => {
                if let Some((from, _)) = self.raft.fetched_snapshot.take() {
                    note!(core, master.host_id(), "discards the snapshot");
                    self.report_snapshot_status(master, core, from, true);
                }
            }
            DriverEffect::Apply(entry) => self.apply(master, core, entry)?,
            DriverEffect::FlushState(flush) => self.flush_state(master, core, flush),
            DriverEffect::BecameLeader(term) => self.handle_elected(master, core, term),
            DriverEffect::BecameFollower(_) => {
                let was_leader = self.raft.proposal_guard.term().is_some();
                self.raft.proposal_guard.begin_term(0);
                if was_leader {
                    note!(core, master.host_id(), "loses leadership");
                    self.committed.discard_leader_snapshot();
                    self.send_control(master, core, ControlMessage::Deposed);
                }
            }
            DriverEffect::LeadershipConfirmed(round) => {
                if let Some(term) = self.raft.proposal_guard.term() {
                    self.send_control(master, core, ControlMessage::Confirmed { term, round });
                }
            }
            DriverEffect::TermChanged(_) => {}
            DriverEffect::MembershipChanged(members) => {
                note!(core, master.host_id(), "members are {members:?}");
                core.checkers.durability.on_membership_changed(&members);
            }
            DriverEffect::Report(event) => trace_raft_event(master, core, event),
        }
        Ok(())
    }

    fn handle_elected(&mut self, master: &mut MasterHost, core: &mut SimContext, term: u64) {
        self.raft.proposal_guard.begin_term(term);
        note!(core, master.host_id(), "is elected in term {term}");
        let verdict = core
            .checkers
            .history
            .check_elected(core.now, master.number, term);
        core.report_if_err("history", verdict);
        let state = Box::new(self.committed.state.clone());
        self.send_control(master, core, ControlMessage::Elected { term, state });
    }

    pub(super) fn handle_raft_message(
        &mut self,
        master: &mut MasterHost,
        core: &mut SimContext,
        from: NodeId,
        message: Bytes,
        meta: Option<SnapshotMeta>,
    ) -> Result<(), FatalError> {
        let Some(meta) = meta else {
            return self.send_driver_input(master, core, DriverInput::Message(message));
        };
        if self.incoming_snapshot.is_some() || self.raft.fetched_snapshot.is_some() {
            // Only one snapshot is fetched at a time; the sender will announce this one again.
            self.report_snapshot_status(master, core, from, false);
        } else {
            self.start_snapshot_fetch(master, core, from, message, meta);
        }
        Ok(())
    }

    /// Applies a committed entry.
    fn apply(
        &mut self,
        master: &mut MasterHost,
        core: &mut SimContext,
        entry: CommittedEntry,
    ) -> Result<(), FatalError> {
        let decoded = match decode_entry(&entry.data) {
            Ok(it) => it,
            Err(error) => {
                core.report_violation("apply", format!("entry {}: {error}", entry.index));
                return Err(FatalError(error.to_string()));
            }
        };
        let entry_id = (entry.term, entry.sequence);
        let applied = decompress_entry(&entry.data)
            .and_then(|data| self.committed.apply(entry_id, &EncodedEntry::parse(&data)?));
        if let Err(error) = applied {
            core.report_violation("apply", format!("entry {}: {error}", entry.index));
            return Err(FatalError(error.to_string()));
        }
        if core.should_check_invariants() {
            self.committed.state.check_invariants();
        }
        let hash = self.committed.state.hash();
        if !core.checkers.history.is_applied(entry.index) {
            core.checkers.history.on_term_started(core.now, entry.term);
            for operation in &decoded.operations {
                if let Some(Kind::LaunchTask(it)) = &operation.kind
                    && let Some(task) = &it.task
                {
                    let verdict = core.checkers.tasks.check_launch_committed(&task.task_id);
                    core.report_if_err("history", verdict);
                }
                if let Some(Kind::UpdateTask(update)) = &operation.kind
                    && let Some(status) = &update.status
                {
                    core.checkers
                        .updates
                        .on_state_committed(&update.task_id, status.state);
                }
                if let Some(id) = operation.kind.as_ref().and_then(removed_framework) {
                    core.checkers.tasks.on_framework_removed(core.now, id);
                }
            }
            let verdict =
                core.checkers
                    .durability
                    .check_committed(master.id, entry.index, entry_id);
            core.report_if_err("durability", verdict);
        }
        let verdict = core.checkers.history.check_applied(
            master.number,
            entry.index,
            entry_id,
            bytes_hash(&entry.data),
            hash,
        );
        core.report_if_err("history", verdict);
        if self.raft.proposal_guard.term() == Some(entry.term) {
            let control = ControlMessage::Committed {
                term: entry.term,
                sequence: entry.sequence,
            };
            self.send_control(master, core, control);
        }
        Ok(())
    }

    fn send_raft(
        &mut self,
        master: &mut MasterHost,
        core: &mut SimContext,
        message: OutgoingMessage,
    ) {
        let (to, meta) = (message.to, message.snapshot_meta);
        let verdict = core
            .checkers
            .durability
            .check_vote_persisted(master.id, &message.bytes);
        core.report_if_err("durability", verdict);
        let sent = core.send_raft(master.id, message);
        if meta.is_some() {
            note!(core, master.host_id(), "announces a snapshot to node {to}");
            if sent {
                self.track_announced_snapshot(master, core, to)
            } else {
                let event = MasterEvent::SnapshotStatus {
                    peer: to,
                    delivered: false,
                };
                master.schedule(core, SECOND, event);
            }
        }
    }

    /// Reports the result of a snapshot transfer to its sender.
    pub(super) fn report_snapshot_status(
        &self,
        master: &MasterHost,
        core: &mut SimContext,
        to: NodeId,
        delivered: bool,
    ) {
        let Some(host) = core.nodes.get(&to).copied() else {
            return;
        };
        let is_partitioned = core
            .net
            .is_partitioned(master.host_id(), SimHost::Master(host));
        let delay = core.net.delay() + if is_partitioned { 2 * SECOND } else { 0 };
        let event = MasterEvent::SnapshotStatus {
            peer: master.id,
            delivered: delivered && !is_partitioned,
        };
        let epoch = core.master_epoch(host);
        core.schedule_after(delay, WorldEvent::Master(host, epoch, event));
    }

    // ------------------------------------------------------------ the log writer thread

    /// Starts writing the queued batches unless a write is in progress.
    pub(super) fn write_log(&mut self, master: &mut MasterHost, core: &mut SimContext) {
        if self.raft.batches_in_flight > 0 || self.raft.log_queue.is_empty() {
            return;
        }
        self.raft.batches_in_flight = self.raft.log_queue.len().min(MAX_BATCHES_PER_SYNC);
        let group = self.raft.log_queue.iter().take(self.raft.batches_in_flight);
        let synced = group.clone().any(|it| it.batch.must_sync);
        for write in group {
            for (index, bytes) in &write.batch.entries {
                core.trace.hash_word(*index);
                core.trace.hash_bytes(bytes);
            }
        }
        let delay = if synced {
            master.sync_latency(core)
        } else {
            (core.random.between(10_000, 60_000) * master.disk_slowdown).min(MAX_WRITE_LATENCY)
        };
        master.busy_until = core.now + delay;
        master.schedule(core, delay, MasterEvent::LogWritten);
    }

    pub(super) fn handle_log_written(
        &mut self,
        master: &mut MasterHost,
        core: &mut SimContext,
    ) -> Result<(), FatalError> {
        if master.is_disk_full {
            return Err(FatalError("no space left on the log disk".to_owned()));
        }
        let count = std::mem::take(&mut self.raft.batches_in_flight);
        let group: Vec<LogWrite> = self.raft.log_queue.drain(..count).collect();
        let Some(number) = group.last().map(|it| it.number) else {
            return Ok(());
        };
        let synced = group.iter().any(|it| it.batch.must_sync);
        let batches = group.into_iter().map(|it| it.batch).collect();
        if synced && master.fail_sync.is_some() {
            // After a failed fsync the contents of the disk are undefined.
            master.log.0.borrow_mut().write(batches, false);
            return Err(FatalError("fsync of the log failed".to_owned()));
        }
        master.log.0.borrow_mut().write(batches, synced);
        self.send_driver_input(master, core, DriverInput::LogWritten(number))?;
        self.write_log(master, core);
        Ok(())
    }

    // ------------------------------------------------------------ calls from the state machine thread

    /// Proposes an entry in `term`, or steps down if the proposal is rejected.
    pub(super) fn propose(
        &mut self,
        master: &mut MasterHost,
        core: &mut SimContext,
        term: u64,
        sequence: u64,
        entry: Bytes,
    ) -> Result<(), FatalError> {
        let bytes = entry.len();
        match self
            .raft
            .proposal_guard
            .next_sequence(term, bytes, MAX_IN_FLIGHT_BYTES)
        {
            Ok(next) => {
                assert_eq!(
                    next, sequence,
                    "the Raft and state machine threads must agree on the proposal sequence"
                );
                self.raft.proposal_guard.record_proposal(bytes);
                let input = DriverInput::Propose {
                    term,
                    sequence,
                    entry,
                };
                self.send_driver_input(master, core, input)
            }
            Err(_) => {
                self.send_control(master, core, ControlMessage::Deposed);
                self.raft.proposal_guard.request_step_down(term);
                self.run_raft(master, core)
            }
        }
    }

    /// Requests confirmation that this master is still the leader (ReadIndex).
    pub(super) fn confirm_leadership(
        &mut self,
        master: &mut MasterHost,
        core: &mut SimContext,
        term: u64,
        round: u64,
    ) -> Result<(), FatalError> {
        self.raft.proposal_guard.request_confirmation(term, round);
        self.run_raft(master, core)
    }
}

fn trace_raft_event(master: &MasterHost, core: &mut SimContext, event: RaftEvent) {
    match event {
        RaftEvent::LeaderElection(cause) => note!(
            core,
            master.host_id(),
            "starts or joins an election: {}",
            cause.name()
        ),
        RaftEvent::DiskStalled(next) => {
            note!(
                core,
                master.host_id(),
                "transfers leadership to node {next}: disk stalled"
            );
        }
        RaftEvent::ProposalRejected { term, error } => {
            note!(
                core,
                master.host_id(),
                "a proposal of term {term} was rejected: {error}"
            );
        }
        // A removed member may keep sending for a while, and peers may still address the node that
        // ran on this host before its disk was lost.
        RaftEvent::MessageDropped(
            StepError::UnknownPeer { .. } | StepError::WrongRecipient { .. },
        ) => {}
        RaftEvent::MessageDropped(error) => core.report_violation("raft", error.to_string()),
    }
}

/// Returns the framework that an operation removes, or starts to remove in batches.
fn removed_framework(operation: &Kind) -> Option<&str> {
    match operation {
        Kind::RemoveFramework(it) => Some(&it.framework_id),
        Kind::FrameworkDisconnected(it) if it.cluster_time_ns == REMOVAL_IN_PROGRESS => {
            Some(&it.framework_id)
        }
        _ => None,
    }
}
