//! Drives a [`RaftNode`]: defines the order in which inputs are processed and effects are executed.
//!
//! The I/O shell calls [`RaftDriver::step`] whenever an input arrives, and at
//! [`RaftDriver::deadline`] at the latest, then executes the returned [`DriverEffect`]s in order.
//! A slow disk never blocks the driver, because write progress is reported as a [`DriverInput`].

use std::{
    collections::{BTreeMap, VecDeque},
    fmt,
    time::Duration,
};

use bytes::Bytes;

use crate::{
    CommittedEntry, LeaderElectionCause, LogReader, LogWrite, MemberChange, NodeId,
    OutgoingMessage, ProposeError, RaftMembership, RaftNode, RaftRole, Ready, SnapshotMeta,
    SnapshotOrigin, StepError, log_compaction::LogCompactionTracker,
};

/// A log write that takes longer than this counts as stalled. The value exceeds the latency of a
/// healthy disk but is less than users will wait. A false alarm costs only a leadership transfer.
const DISK_STALL_TIMEOUT: Duration = Duration::from_secs(2);
/// A leader's write is slow if it takes this long, and a peer has needed at most half as long.
const SLOW_WRITE_TIME: Duration = Duration::from_millis(750);
/// A leader hands over during its next slow write after this many in a row.
const MAX_SLOW_WRITES: u32 = 2;

/// An input to the driver. Times come from a monotonic clock of the caller's choice.
#[derive(Debug)]
pub enum DriverInput {
    /// Proposes an entry, with the leader term and sequence number from
    /// [`crate::ProposalGuard::next_sequence`].
    Propose {
        /// The leader term that made the proposal.
        term: u64,
        /// Sequence number within the term, starting at 1.
        sequence: u64,
        /// The entry data.
        entry: Bytes,
    },
    /// Requests confirmation that this node is still the leader. The reply is
    /// [`DriverEffect::LeadershipConfirmed`] with this round or a later one, and may never come.
    ConfirmLeadership(u64),
    /// A Raft message from a peer, other than a snapshot message.
    Message(Bytes),
    /// A snapshot message from a peer, after its records have been fetched. The caller holds the
    /// records until [`DriverEffect::InstallSnapshot`] or [`DriverEffect::DiscardSnapshot`]. Only
    /// one snapshot may be pending at a time.
    Snapshot {
        /// The encoded snapshot message.
        message: Bytes,
        /// The log position of the fetched records.
        origin: SnapshotOrigin,
    },
    /// Every [`DriverEffect::WriteLog`] up to this number has completed.
    LogWritten(u64),
    /// The records as of this index are durable ([`DriverEffect::FlushState`]).
    StateFlushed(u64),
    /// The inbound connection from a peer was closed.
    PeerDisconnected(NodeId),
    /// A message could not be sent to a peer.
    PeerUnreachable(NodeId),
    /// The outcome of a snapshot transfer to a peer.
    SnapshotSent {
        /// The receiving peer.
        peer: NodeId,
        /// Whether the peer received the snapshot.
        delivered: bool,
    },
    /// Makes this node step down as leader.
    StepDown,
    /// Transfers leadership to the given voter.
    TransferLeadership(NodeId),
}

/// An action for the I/O shell, to be executed after all earlier effects.
#[derive(Debug)]
pub enum DriverEffect {
    /// Send a message. It can go out immediately, because the state it depends on is durable.
    /// Losing it is harmless, but the outcome of a snapshot message must be reported
    /// ([`DriverInput::SnapshotSent`]).
    Send(OutgoingMessage),
    /// Write a batch to the log asynchronously, after all earlier batches. Messages and entries
    /// that depend on it are released by a step after [`DriverInput::LogWritten`].
    WriteLog(LogWrite),
    /// Replace the local records with the fetched snapshot, which includes everything up to this
    /// entry. The replacement must be durable before the next effect is executed.
    InstallSnapshot(SnapshotMeta),
    /// Discard the fetched snapshot, which is not needed.
    DiscardSnapshot,
    /// Apply an entry that is durable on this node and on a quorum. It may then be exposed to
    /// clients.
    Apply(CommittedEntry),
    /// Write the dirty records and their log position atomically. Once they are durable
    /// ([`DriverInput::StateFlushed`]), the log can be compacted up to that position.
    FlushState(FlushRequest),
    /// This node is the leader of the term, and all earlier entries are applied. Call
    /// [`crate::ProposalGuard::begin_term`] first.
    BecameLeader(u64),
    /// This node is not the leader. Carries the current leader, if known. Call
    /// [`crate::ProposalGuard::begin_term`] with 0 first.
    BecameFollower(Option<NodeId>),
    /// This node was still the leader when this round was passed to
    /// [`DriverInput::ConfirmLeadership`], and every entry committed by then is applied.
    LeadershipConfirmed(u64),
    /// The current term has increased.
    TermChanged(u64),
    /// The membership has changed.
    MembershipChanged(RaftMembership),
    /// Report an event to operators.
    Report(RaftEvent),
}

/// A request to write the dirty records to the state database.
#[derive(Clone, Debug, PartialEq)]
pub struct FlushRequest {
    /// The log position of the records: the last applied entry.
    pub origin: SnapshotOrigin,
    /// Whether nothing has been applied since the records were installed from a snapshot. If so,
    /// the log reset that follows the snapshot may not be durable yet
    /// ([`crate::StoredLog::snapshot_origin`]).
    pub from_snapshot: bool,
}

/// A diagnostic event for logs and metrics.
#[derive(Debug)]
pub enum RaftEvent {
    /// This node started a leader election or lost its leadership.
    LeaderElection(LeaderElectionCause),
    /// The log disk is stalled, and leadership is being transferred to this node, whose disk is
    /// making progress.
    DiskStalled(NodeId),
    /// A proposal was rejected, so the leader steps down. Reported once per term.
    ProposalRejected {
        /// The term of the proposal.
        term: u64,
        /// The reason for the rejection.
        error: ProposeError,
    },
    /// A message from a peer was dropped.
    MessageDropped(StepError),
}

/// The result of [`RaftDriver::step`].
#[derive(Debug, Default)]
pub struct DriverOutput {
    /// Bytes of proposals that left the in-flight set in this step. Pass them to
    /// [`crate::ProposalGuard::release_bytes`] before executing the effects.
    pub resolved_bytes: usize,
    /// The effects to execute, in order.
    pub effects: Vec<DriverEffect>,
    /// Whether more work is pending. If so, collect new inputs and step again without waiting.
    pub has_more: bool,
}

/// Log position of a proposed membership change. It is valid only while the leader of `term`
/// remains leader, because another leader may overwrite the index.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ProposedMemberChange {
    /// Index of the entry.
    pub index: u64,
    /// Term of the entry.
    pub term: u64,
}

/// Tick, flush and log compaction settings of a driver.
#[derive(Clone, Debug)]
pub struct DriverConfig {
    /// Duration of one tick.
    pub tick: Duration,
    /// Maximum time between flushes of the records while entries are being committed.
    pub flush_interval: Duration,
    /// Log growth in bytes since the last flush that triggers an early flush.
    pub flush_bytes: u64,
    /// Bytes of the newest entries that log compaction retains for lagging peers.
    pub log_retention_bytes: u64,
}

/// Factor by which log retention grows while a peer is loading a snapshot.
const SNAPSHOT_LOG_RETENTION_FACTOR: u64 = 64;

/// Turns inputs into an ordered list of effects for one [`RaftNode`]. See the module documentation.
pub struct RaftDriver<D: LogReader> {
    node: RaftNode<D>,
    config: DriverConfig,
    next_tick: Duration,
    // The term reported by `BecameLeader` (0 if not leader), and the last term reported by
    // `TermChanged` (0 if none).
    leader_term: u64,
    reported_term: u64,
    // Sequence number and size of each uncommitted proposal of this term.
    in_flight: VecDeque<(u64, usize)>,
    last_rejected_term: u64,
    // Proposals deferred until a leadership transfer completes or times out. The limit on in-flight
    // bytes bounds this queue.
    deferred_proposals: VecDeque<(u64, u64, Bytes)>,
    // The latest requested confirmation round and the round in flight. Only one read-index request
    // is in flight at a time, and it covers all earlier rounds.
    requested_round: Option<u64>,
    in_flight_round: Option<u64>,
    // Read index and round of each confirmation that is waiting for that index to be applied.
    pending_confirmations: VecDeque<(u64, u64)>,
    // Whether a fetched snapshot is waiting for the node to install or discard it.
    snapshot_pending: bool,
    // Index of the most recently installed snapshot.
    snapshot_index: u64,
    // Numbers of the last issued and last completed log write, and the last time a write completed
    // or none was pending.
    last_issued_write: u64,
    last_completed_write: u64,
    last_write_progress_at: Duration,
    /// How long a peer took for the entries of the write in progress, if it has finished first.
    peer_write_time: Option<Duration>,
    /// The number of slow writes since the last one that was not.
    slow_writes: u32,
    compaction: LogCompactionTracker,
    // Index of a snapshot that a peer may still be loading, and the total log bytes when it was
    // sent.
    snapshot_in_transfer: Option<(u64, u64)>,
    // Index up to which the records are durable, index of the last issued flush, and the total log
    // bytes at that flush.
    flushed_index: u64,
    flushing_index: u64,
    flushed_bytes: u64,
    next_flush_at: Duration,
}

impl<D: LogReader> fmt::Debug for RaftDriver<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RaftDriver")
            .field("node", &self.node)
            .field("leader_term", &self.leader_term)
            .finish_non_exhaustive()
    }
}

impl<D: LogReader> RaftDriver<D> {
    /// Creates a driver for a newly created node. A sole voter starts its leader election
    /// immediately.
    pub fn new(mut node: RaftNode<D>, config: DriverConfig, now: Duration) -> RaftDriver<D> {
        if node.members().is_sole_voter(node.id()) {
            node.start_leader_election();
        }
        let applied = node.applied();
        let mut compaction =
            LogCompactionTracker::new(node.compacted_index(), config.log_retention_bytes);
        compaction.record_stored(node.compacted_index() + 1..=node.last_index());
        RaftDriver {
            next_tick: now + config.tick,
            leader_term: 0,
            reported_term: 0,
            in_flight: VecDeque::new(),
            last_rejected_term: 0,
            deferred_proposals: VecDeque::new(),
            requested_round: None,
            in_flight_round: None,
            pending_confirmations: VecDeque::new(),
            snapshot_pending: false,
            snapshot_index: 0,
            last_issued_write: 0,
            last_completed_write: 0,
            last_write_progress_at: now,
            peer_write_time: None,
            slow_writes: 0,
            snapshot_in_transfer: None,
            flushed_index: applied,
            flushing_index: applied,
            flushed_bytes: compaction.total_bytes(),
            compaction,
            next_flush_at: now + config.flush_interval,
            node,
            config,
        }
    }

    /// Returns the underlying node.
    pub fn node(&self) -> &RaftNode<D> {
        &self.node
    }

    /// Returns the index, term and membership as of the last applied entry.
    pub fn applied_origin(&self) -> SnapshotOrigin {
        SnapshotOrigin {
            index: self.node.applied(),
            term: self.node.last_committed().term,
            members: self.node.members().clone(),
        }
    }

    /// Returns the time at which the next step is due even if no input arrives.
    pub fn deadline(&self) -> Duration {
        self.next_tick + self.config.tick * self.node.quiet_ticks() as u32
    }

    /// Returns how long pending log writes have made no progress, or zero if none is pending.
    pub fn disk_stall_duration(&self, now: Duration) -> Duration {
        if self.last_completed_write >= self.last_issued_write {
            Duration::ZERO
        } else {
            now.saturating_sub(self.last_write_progress_at)
        }
    }

    /// Processes the inputs received since the last step and returns the effects to execute.
    pub fn step(
        &mut self,
        now: Duration,
        inputs: impl IntoIterator<Item = DriverInput>,
    ) -> DriverOutput {
        let mut output = DriverOutput::default();
        self.apply_idle_ticks(now);
        for input in inputs {
            self.handle_input(now, input, &mut output);
        }
        self.advance_time(now);
        self.transfer_leadership_if_disk_stalled(now, &mut output);
        self.propose_deferred(&mut output);
        self.request_leadership_confirmation();
        if let Some(ready) = self.node.ready() {
            self.handle_ready(ready, &mut output);
        }
        self.compact_log_and_flush(now, &mut output);
        output.has_more = self.node.has_ready();
        if !output.has_more && std::mem::take(&mut self.snapshot_pending) {
            output.effects.push(DriverEffect::DiscardSnapshot);
        }
        output
    }

    fn handle_input(&mut self, now: Duration, input: DriverInput, output: &mut DriverOutput) {
        match input {
            DriverInput::Propose {
                term,
                sequence,
                entry,
            } => {
                if self.node.is_transferring_leadership() || !self.deferred_proposals.is_empty() {
                    self.deferred_proposals.push_back((term, sequence, entry))
                } else {
                    self.propose(term, sequence, entry, output)
                }
            }
            DriverInput::ConfirmLeadership(round) => {
                self.requested_round = self.requested_round.max(Some(round))
            }
            DriverInput::Message(message) => {
                if let Err(error) = self.node.step(message) {
                    output
                        .effects
                        .push(DriverEffect::Report(RaftEvent::MessageDropped(error)));
                }
            }
            DriverInput::Snapshot { message, origin } => {
                self.snapshot_pending = true;
                if let Err(error) = self.node.step_with_snapshot(message, &origin) {
                    output
                        .effects
                        .push(DriverEffect::Report(RaftEvent::MessageDropped(error)));
                }
            }
            DriverInput::LogWritten(number) => {
                if number > self.last_completed_write {
                    self.slow_writes = if self.is_write_slow(now) {
                        self.slow_writes + 1
                    } else {
                        0
                    };
                    self.peer_write_time = None;
                    self.last_completed_write = number;
                    self.last_write_progress_at = now;
                    self.node.on_persisted(number);
                }
            }
            DriverInput::StateFlushed(index) => self.flushed_index = self.flushed_index.max(index),
            DriverInput::PeerDisconnected(peer) => self.node.on_peer_disconnected(peer),
            DriverInput::PeerUnreachable(peer) => self.node.report_unreachable(peer),
            DriverInput::SnapshotSent { peer, delivered } => {
                self.node.report_snapshot(peer, delivered)
            }
            DriverInput::StepDown => self.node.step_down(),
            DriverInput::TransferLeadership(to) => self.node.transfer_leadership(to),
        }
    }

    /// Proposes a membership change, with new metadata for some members.
    /// [`DriverEffect::MembershipChanged`] reports its completion.
    ///
    /// # Errors
    /// Returns a message if another change is in progress, the change adds back a removed member,
    /// or the proposal is rejected.
    pub fn change_members(
        &mut self,
        changes: &[MemberChange],
        metadata: &BTreeMap<NodeId, Bytes>,
    ) -> Result<ProposedMemberChange, String> {
        if self.node.is_changing_members() {
            return Err("another membership change is in progress".to_owned());
        }
        let members = self.node.members();
        for change in changes {
            if let MemberChange::AddVoter(id) | MemberChange::AddLearner(id) = change
                && *id <= members.max_assigned_id
                && !members.ids().contains(id)
            {
                return Err(format!("member {id} was removed"));
            }
        }
        let proposed = self
            .node
            .propose_member_change_with_metadata(changes, metadata);
        let term = self.node.term();
        let proposed = proposed.map(|index| ProposedMemberChange { index, term });
        proposed.map_err(|it| it.to_string())
    }

    /// Returns the flush that must precede sending a snapshot that includes at least `min_index`.
    /// It is required even if no record is dirty, because the stored metadata must hold the full
    /// origin that the receiver continues from.
    ///
    /// # Errors
    /// Returns the applied index if it is below `min_index`.
    pub fn flush_for_snapshot(&mut self, min_index: u64) -> Result<FlushRequest, u64> {
        match self.node.applied() {
            applied if applied < min_index => Err(applied),
            _ => {
                let flush = self.begin_flush();
                // A peer continues with the entries after the snapshot, so they must be retained. A
                // backup (`min_index` 0) does not need them.
                if min_index > 0 {
                    let transfer = (flush.origin.index, self.compaction.total_bytes());
                    self.snapshot_in_transfer.get_or_insert(transfer);
                }
                Ok(flush)
            }
        }
    }

    /// Returns the flush to perform at shutdown, if any, so that the next start has few entries to
    /// replay.
    pub fn final_flush(&mut self) -> Option<FlushRequest> {
        (self.node.applied() != self.flushing_index).then(|| self.begin_flush())
    }

    // These ticks passed before the step's inputs arrived, and are not part of a pause.
    fn apply_idle_ticks(&mut self, now: Duration) {
        let deadline = self.deadline();
        while self.next_tick < deadline && self.next_tick <= now {
            self.next_tick += self.config.tick;
            self.node.tick();
        }
    }

    fn advance_time(&mut self, now: Duration) {
        let Some(overdue) = now.checked_sub(self.next_tick) else {
            return;
        };
        // Count every missed tick. The node treats a large count as a process pause.
        let (overdue, tick) = (overdue.as_nanos(), self.config.tick.as_nanos().max(1));
        self.next_tick = now + self.config.tick - Duration::from_nanos((overdue % tick) as u64);
        self.node.advance_ticks((overdue / tick) as usize + 1);
    }

    // A leader with a stalled disk keeps sending heartbeats but never applies its proposals, so a
    // peer with a working disk should take over. A peer whose disk is also stalled would not help,
    // and the failover would close every subscription.
    fn transfer_leadership_if_disk_stalled(&mut self, now: Duration, output: &mut DriverOutput) {
        if self.last_completed_write >= self.last_issued_write {
            self.last_write_progress_at = now;
            return;
        }
        let waited = self.disk_stall_duration(now);
        let is_late = waited >= SLOW_WRITE_TIME / 10;
        if is_late && self.peer_write_time.is_none() && self.pick_transfer_target().is_some() {
            self.peer_write_time = Some(waited);
        }
        let is_slow = self.slow_writes >= MAX_SLOW_WRITES && self.is_write_slow(now);
        if (waited <= DISK_STALL_TIMEOUT && !is_slow) || self.node.is_transferring_leadership() {
            return;
        }
        if let Some(target) = self.pick_transfer_target() {
            self.slow_writes = 0;
            output
                .effects
                .push(DriverEffect::Report(RaftEvent::DiskStalled(target)));
            self.node.transfer_leadership(target);
        }
    }

    fn is_write_slow(&self, now: Duration) -> bool {
        let waited = self.disk_stall_duration(now);
        waited >= SLOW_WRITE_TIME && self.peer_write_time.is_some_and(|peer| peer * 2 <= waited)
    }

    // Returns the active voter that has persisted the most entries beyond this node's own. Returns
    // `None` if all disks are stalled (for example a shared disk) or this node is not the leader.
    fn pick_transfer_target(&self) -> Option<NodeId> {
        let peers = self.node.peers();
        let own_matched = peers.iter().find(|it| it.id == self.node.id())?.matched;
        let voters = &self.node.members().voters;
        let candidates = peers
            .iter()
            .filter(|it| it.matched > own_matched && it.is_active && voters.contains(&it.id));
        candidates.max_by_key(|it| it.matched).map(|it| it.id)
    }

    fn propose_deferred(&mut self, output: &mut DriverOutput) {
        while !self.node.is_transferring_leadership()
            && let Some((term, sequence, entry)) = self.deferred_proposals.pop_front()
        {
            self.propose(term, sequence, entry, output);
        }
    }

    fn propose(&mut self, term: u64, sequence: u64, entry: Bytes, output: &mut DriverOutput) {
        let bytes = entry.len();
        match self.node.propose(term, sequence, entry) {
            Ok(_) => self.in_flight.push_back((sequence, bytes)),
            Err(error) => {
                output.resolved_bytes += bytes;
                // Later proposals of this term may depend on the lost one, so the leader must step
                // down.
                if self.leader_term == term
                    && std::mem::replace(&mut self.last_rejected_term, term) != term
                {
                    let event = RaftEvent::ProposalRejected { term, error };
                    output.effects.push(DriverEffect::Report(event));
                    self.node.step_down();
                }
            }
        }
    }

    // Keeps at most one read-index request in flight. The next one covers all rounds requested in
    // the meantime.
    fn request_leadership_confirmation(&mut self) {
        if self.in_flight_round.is_none()
            && let Some(round) = self.requested_round.take()
            && self.leader_term != 0
        {
            self.in_flight_round = Some(round);
            let context = Bytes::copy_from_slice(&round.to_be_bytes());
            self.node.read_index(context);
        }
    }

    fn handle_ready(&mut self, ready: Ready, output: &mut DriverOutput) {
        if let Some(cause) = ready.election_cause {
            output
                .effects
                .push(DriverEffect::Report(RaftEvent::LeaderElection(cause)));
        }
        if self.node.term() != self.reported_term {
            self.reported_term = self.node.term();
            output
                .effects
                .push(DriverEffect::TermChanged(self.reported_term));
        }
        if let Some(role) = ready.non_leader_role {
            self.on_leadership_lost(output);
            let leader = match role {
                RaftRole::Follower { leader, .. } => leader,
                RaftRole::Candidate { .. } | RaftRole::Leader { .. } => None,
            };
            output.effects.push(DriverEffect::BecameFollower(leader));
        }
        let messages = ready.messages.into_iter();
        output.effects.extend(messages.map(DriverEffect::Send));
        // The snapshot must be installed before the log write that starts after it.
        if let Some(snapshot_meta) = ready.install_snapshot {
            self.install_snapshot(snapshot_meta, output);
        }
        if let Some(log_write) = ready.log_write {
            if let Some((last, _)) = log_write.batch.entries.last() {
                let bytes = log_write.batch.entry_bytes() as u64;
                self.compaction.record_append(*last, bytes);
            }
            self.last_issued_write = log_write.number;
            output.effects.push(DriverEffect::WriteLog(log_write));
        }
        for committed in ready.committed {
            self.release_committed_bytes(committed.term, committed.sequence, output);
            output.effects.push(DriverEffect::Apply(committed));
        }
        if let Some(index) = ready.committed_to {
            self.node.advance_applied(index);
        }
        output
            .effects
            .extend(ready.members.map(DriverEffect::MembershipChanged));
        for read in ready.reads {
            // Ignore replies for a leader term that has since ended.
            if self.leader_term == 0 {
                break;
            }
            if let Ok(round) = <[u8; 8]>::try_from(read.context.as_ref()) {
                let round = u64::from_be_bytes(round);
                self.in_flight_round = self.in_flight_round.filter(|it| *it > round);
                self.pending_confirmations.push_back((read.index, round));
            }
        }
        while let Some((index, round)) = self.pending_confirmations.front().copied()
            && index <= self.node.applied()
        {
            self.pending_confirmations.pop_front();
            output
                .effects
                .push(DriverEffect::LeadershipConfirmed(round));
        }
        if let Some(term) = ready.elected_term {
            self.leader_term = term;
            output.effects.push(DriverEffect::BecameLeader(term));
        }
    }

    fn on_leadership_lost(&mut self, output: &mut DriverOutput) {
        self.leader_term = 0;
        let in_flight = self.in_flight.drain(..).map(|(_, bytes)| bytes);
        let deferred = self
            .deferred_proposals
            .drain(..)
            .map(|(_, _, entry)| entry.len());
        output.resolved_bytes += in_flight.chain(deferred).sum::<usize>();
        self.requested_round = None;
        self.in_flight_round = None;
        self.pending_confirmations.clear();
    }

    fn release_committed_bytes(&mut self, term: u64, sequence: u64, output: &mut DriverOutput) {
        // Sequence numbers of different terms are unrelated.
        if self.leader_term != term {
            return;
        }
        while let Some((front_sequence, bytes)) = self.in_flight.front().copied()
            && front_sequence <= sequence
        {
            self.in_flight.pop_front();
            output.resolved_bytes += bytes;
        }
    }

    fn install_snapshot(&mut self, snapshot_meta: SnapshotMeta, output: &mut DriverOutput) {
        let snapshot_pending = std::mem::take(&mut self.snapshot_pending);
        assert!(
            snapshot_pending,
            "the log can only be reset to a fetched snapshot"
        );
        self.snapshot_index = snapshot_meta.index;
        self.flushed_index = snapshot_meta.index;
        self.flushing_index = snapshot_meta.index;
        self.flushed_bytes = 0;
        self.compaction.reset(snapshot_meta.index);
        self.snapshot_in_transfer = None;
        output
            .effects
            .push(DriverEffect::InstallSnapshot(snapshot_meta));
    }

    // Returns whether log compaction must wait for a peer that is loading a snapshot. The wait ends
    // when the log outgrows the extended retention limit, and the peer then needs a new snapshot.
    fn is_log_needed_for_snapshot(&mut self) -> bool {
        let Some((index, start_bytes)) = self.snapshot_in_transfer else {
            return false;
        };
        let max_bytes = self.config.log_retention_bytes * SNAPSHOT_LOG_RETENTION_FACTOR;
        let is_within_limit = self.compaction.total_bytes() - start_bytes < max_bytes;
        let is_needed = is_within_limit && self.node.peers().iter().any(|it| it.matched < index);
        self.snapshot_in_transfer = self.snapshot_in_transfer.filter(|_| is_needed);
        is_needed
    }

    fn compact_log_and_flush(&mut self, now: Duration, output: &mut DriverOutput) {
        if !self.is_log_needed_for_snapshot()
            && let Some(index) = self.compaction.take_compaction_index(self.flushed_index)
        {
            self.node.compact_log(index);
        }
        // Only one flush runs at a time. Changes made in the meantime are coalesced into the next.
        if self.flushed_index < self.flushing_index || self.node.applied() == self.flushing_index {
            return;
        }
        let unflushed_bytes = self.compaction.total_bytes() - self.flushed_bytes;
        if now >= self.next_flush_at || unflushed_bytes >= self.config.flush_bytes {
            self.next_flush_at = now + self.config.flush_interval;
            output
                .effects
                .push(DriverEffect::FlushState(self.begin_flush()));
        }
    }

    fn begin_flush(&mut self) -> FlushRequest {
        let origin = self.applied_origin();
        self.flushing_index = origin.index;
        self.flushed_bytes = self.compaction.total_bytes();
        FlushRequest {
            from_snapshot: origin.index == self.snapshot_index,
            origin,
        }
    }
}
