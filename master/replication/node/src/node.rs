//! The Raft node: leader election, log replication, log compaction and membership changes on top of
//! raft-rs.

use std::{
    collections::{BTreeMap, VecDeque},
    fmt,
};

use bytes::Bytes;
use raft::{
    RawNode, SnapshotStatus, StateRole,
    eraftpb::{self, EntryType, MessageType},
};

use crate::{
    NodeId,
    codec::{self, PersistentState, ProposalContext},
    disk::{LogBatch, LogReader, SnapshotOrigin, StoredLog},
    errors::{NodeStartError, ProposeError, StepError},
    leader_election::{LeaderElectionCause, LeaderElectionTracker},
    log::LogStorage,
    membership::{MemberChange, RaftMembership},
};

/// Configuration of a [`RaftNode`].
#[derive(Clone, Debug)]
pub struct NodeConfig {
    /// ID of this node. Must not be 0.
    pub id: NodeId,
    /// Seed for the election timeouts, which also depend on the node ID, term and leader.
    pub seed: u64,
    /// Minimum election timeout in ticks. The maximum is twice as long.
    pub election_ticks: usize,
    /// Heartbeat interval in ticks. Must be less than `election_ticks`.
    pub heartbeat_ticks: usize,
    /// Ticks without contact to a quorum before a leader steps down. This is longer than the
    /// election timeout: a paused follower that the quorum depends on returns before another leader
    /// could be elected, and a majority that has lost this leader holds an election without waiting
    /// for it to step down.
    pub quorum_timeout_ticks: usize,
    /// Maximum bytes of entries per message. A single entry may exceed it.
    pub max_message_bytes: u64,
    /// Maximum number of unacknowledged append messages per peer.
    pub max_inflight_messages: usize,
    /// Size limit in bytes of the cache of newest entries. Entries that are not yet durable or
    /// committed stay cached regardless.
    pub cache_bytes: u64,
    /// Membership for bootstrapping a new group, identical on all initial members. Ignored if a
    /// membership is stored.
    pub initial_members: RaftMembership,
    /// Index of the last entry that the application has applied. Delivery resumes after it.
    pub applied: u64,
    /// Whether a snapshot message is accepted only together with its records
    /// ([`RaftNode::step_with_snapshot`]). This keeps a node from acknowledging a log whose prefix
    /// it does not have.
    pub require_snapshot_data: bool,
}

impl NodeConfig {
    /// Returns the default configuration for 10 ms ticks: an election timeout of 150 to 300 ms and
    /// a quorum timeout of 3 s.
    pub fn new(id: NodeId, seed: u64, initial_members: RaftMembership) -> NodeConfig {
        NodeConfig {
            id,
            seed,
            election_ticks: 15,
            heartbeat_ticks: 3,
            quorum_timeout_ticks: 300,
            max_message_bytes: 1 << 20,
            max_inflight_messages: 256,
            cache_bytes: 4 << 20,
            initial_members,
            applied: 0,
            require_snapshot_data: false,
        }
    }
}

/// The Raft role of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RaftRole {
    /// A follower, possibly without a known leader.
    Follower {
        /// The current term.
        term: u64,
        /// The leader of the term, if known.
        leader: Option<NodeId>,
    },
    /// A node that is requesting votes, or has won the election but not yet committed an entry of
    /// its term.
    Candidate {
        /// The current term.
        term: u64,
    },
    /// A leader that has delivered all entries committed in earlier terms, so that its state
    /// machine can be recovered from them.
    Leader {
        /// The leader term.
        term: u64,
    },
}

/// A message to send to a peer.
#[derive(Clone, Debug, PartialEq)]
pub struct OutgoingMessage {
    /// The recipient.
    pub to: NodeId,
    /// The encoded message, for [`RaftNode::step`] on the recipient.
    pub bytes: Bytes,
    /// Set if the recipient is behind the compacted log and needs a snapshot at least this recent.
    /// The transport must report the outcome with [`RaftNode::report_snapshot`], even if the
    /// message is lost. Replication to the recipient is paused until then.
    pub snapshot_meta: Option<SnapshotMeta>,
}

/// A numbered write to the log.
#[derive(Clone, Debug, PartialEq)]
pub struct LogWrite {
    /// Increasing write number, to be passed to [`RaftNode::on_persisted`].
    pub number: u64,
    /// The data to write.
    pub batch: LogBatch,
}

/// A committed entry to apply.
#[derive(Clone, Debug, PartialEq)]
pub struct CommittedEntry {
    /// The log index. Indexes have gaps, because the log also holds Raft's internal entries.
    pub index: u64,
    /// The leader term that proposed the entry.
    pub term: u64,
    /// Sequence number within the term, as passed to [`RaftNode::propose`].
    pub sequence: u64,
    /// The proposed data.
    pub data: Bytes,
}

/// The response to [`RaftNode::read_index`].
#[derive(Clone, Debug, PartialEq)]
pub struct ReadState {
    /// The context passed with the request.
    pub context: Bytes,
    /// Once the entries up to this index are applied, a read reflects everything committed before
    /// the request.
    pub index: u64,
}

/// Snapshot metadata: the index and term of the last entry that a snapshot includes.
///
/// In [`Ready::install_snapshot`] it means that the log restarts after this entry. A snapshot at
/// least this recent must be installed from another master before any later entry is applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotMeta {
    /// Index of the last entry that the snapshot must include.
    pub index: u64,
    /// Term of that entry.
    pub term: u64,
}

/// Pending work of a node, to be processed in field order.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Ready {
    /// The new role, if it changed to anything other than leader. Handle it before the other
    /// fields.
    pub non_leader_role: Option<RaftRole>,
    /// Messages to send immediately. Losing them is harmless.
    pub messages: Vec<OutgoingMessage>,
    /// A batch to write after all earlier ones. Call [`RaftNode::on_persisted`] when it completes.
    pub log_write: Option<LogWrite>,
    /// A snapshot to install from another master.
    pub install_snapshot: Option<SnapshotMeta>,
    /// Committed entries to apply.
    pub committed: Vec<CommittedEntry>,
    /// Index up to which all entries have now been delivered. Pass it to
    /// [`RaftNode::advance_applied`].
    pub committed_to: Option<u64>,
    /// The new membership, if it changed.
    pub members: Option<RaftMembership>,
    /// Responses to [`RaftNode::read_index`].
    pub reads: Vec<ReadState>,
    /// The term, if this node became leader and may now propose. Handle it after the fields above.
    pub elected_term: Option<u64>,
    /// The reason this node started a leader election or lost its leadership. Set once per
    /// leaderless period, for diagnostics only.
    pub election_cause: Option<LeaderElectionCause>,
}

/// Replication progress of a member, as tracked by the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerProgress {
    /// ID of the peer, or of the leader itself.
    pub id: NodeId,
    /// Highest index known to be durable on the peer.
    pub matched: u64,
    /// Highest index that the peer knows to be committed.
    pub committed: u64,
    /// Whether the peer responded within roughly the last election timeout.
    pub is_active: bool,
    /// Whether the peer is waiting for a snapshot.
    pub needs_snapshot: bool,
}

// A `Ready` whose log write has not completed yet.
struct PendingReady {
    // Several `Ready`s may wait for the same write.
    write_number: u64,
    // The number that raft-rs assigned to the `Ready`.
    ready_number: u64,
    // Messages that must not be sent until the write completes.
    messages: Vec<OutgoingMessage>,
}

/// One member of the Raft group. See the crate documentation.
pub struct RaftNode<D: LogReader> {
    raw: RawNode<LogStorage<D>>,
    config: NodeConfig,
    role: RaftRole,
    pending_readies: VecDeque<PendingReady>,
    last_write_number: u64,
    durable_index: u64,
    // Whether the persistent state (term, vote, membership or compacted index) needs to be written.
    state_changed: bool,
    clear_log: bool,
    pending_compaction: Option<u64>,
    // Messages whose write has completed, for the next `Ready`.
    released_messages: Vec<OutgoingMessage>,
    // Index of the last entry that the application has applied.
    applied: u64,
    // Ticks until an early leader election, scheduled when the leader disconnects.
    early_election_ticks: Option<usize>,
    // Ticks charged for a process pause, deferred until the messages received during the pause have
    // been read.
    deferred_ticks: usize,
    // The next two counters are used only on the leader.
    ticks_since_quorum_check: usize,
    ticks_without_quorum: usize,
    leader_message_count: u64,
    election_tracker: LeaderElectionTracker,
}

impl<D: LogReader> fmt::Debug for RaftNode<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RaftNode")
            .field("id", &self.config.id)
            .field("role", &self.role)
            .field("applied", &self.applied)
            .finish_non_exhaustive()
    }
}

impl<D: LogReader> RaftNode<D> {
    /// Creates a node from the log and state on `disk`.
    ///
    /// # Errors
    /// The configuration is invalid, the persistent state is corrupted, or the log does not match
    /// the applied index.
    pub fn new(
        config: NodeConfig,
        disk: D,
        stored: StoredLog,
    ) -> Result<RaftNode<D>, NodeStartError> {
        let is_new = stored.state.is_none();
        let mut state = match &stored.state {
            None => PersistentState {
                members: config.initial_members.clone(),
                ..PersistentState::default()
            },
            Some(bytes) => PersistentState::decode(bytes)
                .map_err(|it| NodeStartError::CorruptState(it.to_string()))?,
        };
        if state.members.voters.is_empty() {
            let reason = "no voters: specify the masters that bootstrap the cluster".to_owned();
            return Err(NodeStartError::InvalidConfig(reason));
        }
        if config.id == 0 {
            return Err(NodeStartError::InvalidConfig(
                "the node ID must not be 0".to_owned(),
            ));
        }
        let applied = config.applied;
        let mut last_index = stored.last_index.max(state.compacted_index);
        // Recover from a crash between installing a snapshot and persisting the log reset. The
        // local log then ends before the snapshot, or has another leader's entry at its index.
        let mut members_changed = false;
        let mut origin = stored
            .snapshot_origin
            .filter(|it| it.index >= state.compacted_index);
        if let Some(snapshot) = &origin
            && snapshot.index <= last_index
        {
            let stored_log = LogStorage::new(&disk, state.clone(), last_index);
            let term = raft::Storage::term(&stored_log, snapshot.index)
                .map_err(|it| NodeStartError::CorruptState(it.to_string()))?;
            // The log matches the snapshot and is kept. The snapshot already includes the
            // membership changes up to its index, so they are not delivered again.
            if term == snapshot.term && snapshot.index > state.members_index {
                state.members = snapshot.members.clone();
                state.members_index = snapshot.index;
                members_changed = true;
            }
            origin = origin.filter(|snapshot| term != snapshot.term);
        }
        let reset_log = origin.is_some();
        if let Some(origin) = origin {
            last_index = origin.index;
            state.compacted_index = origin.index;
            state.compacted_term = origin.term;
            state.members = origin.members;
            state.members_index = origin.index;
            if state.term < origin.term {
                state.term = origin.term;
                state.vote = 0;
            }
        }
        if applied > last_index {
            return Err(NodeStartError::LogTooShort {
                last_index,
                applied,
            });
        }
        if applied < state.compacted_index {
            return Err(NodeStartError::SnapshotTooOld {
                compacted_index: state.compacted_index,
                applied,
            });
        }
        // The state is not rewritten when only the commit index changes, but every applied entry
        // was committed.
        state.commit = state.commit.max(applied).min(last_index);
        let raft_config = raft::Config {
            id: config.id,
            election_tick: config.election_ticks,
            min_election_tick: config.election_ticks,
            max_election_tick: 2 * config.election_ticks,
            heartbeat_tick: config.heartbeat_ticks,
            applied,
            max_size_per_msg: config.max_message_bytes,
            max_inflight_msgs: config.max_inflight_messages,
            // Keep each apply step short, because no messages are processed during it.
            max_committed_size_per_ready: 1 << 20,
            check_quorum: true,
            pre_vote: true,
            batch_append: true,
            // Followers learn the commit index from the next append or heartbeat. A dedicated
            // message and its response would double the cost per commit for a single writer.
            // Membership changes are still broadcast immediately.
            skip_bcast_commit: true,
            ..raft::Config::default()
        };
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let mut log = LogStorage::new(disk, state, last_index);
        if applied > 0 {
            let term = raft::Storage::term(&log, applied)
                .map_err(|it| NodeStartError::CorruptState(it.to_string()))?;
            log.last_delivered = (applied, term);
        }
        let raw = RawNode::new(&raft_config, log, &logger)
            .map_err(|it| NodeStartError::InvalidConfig(it.to_string()))?;
        let mut node = RaftNode {
            role: RaftRole::Follower {
                term: raw.raft.term,
                leader: None,
            },
            raw,
            applied,
            config,
            pending_readies: VecDeque::new(),
            last_write_number: 0,
            durable_index: last_index,
            state_changed: is_new || reset_log || members_changed,
            clear_log: reset_log,
            pending_compaction: None,
            released_messages: Vec::new(),
            early_election_ticks: None,
            deferred_ticks: 0,
            ticks_since_quorum_check: 0,
            ticks_without_quorum: 0,
            leader_message_count: 0,
            election_tracker: LeaderElectionTracker::new(),
        };
        node.reset_election_timeout();
        Ok(node)
    }

    // Replaces the election timeout that raft-rs drew from the thread RNG with a deterministic one,
    // and updates the election tracker. Must run unconditionally after every call that may draw a
    // timeout, or randomness would leak into the node's behavior.
    fn reset_election_timeout(&mut self) {
        let raft = &mut self.raw.raft;
        let mut hash = self.config.seed ^ 0x9e37_79b9_7f4a_7c15;
        for part in [self.config.id, raft.term, raft.leader_id] {
            hash ^= part.wrapping_mul(0xd6e8_feb8_6659_fd93);
            hash = (hash ^ (hash >> 32)).wrapping_mul(0xd6e8_feb8_6659_fd93);
            hash = (hash ^ (hash >> 29)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
            hash ^= hash >> 32;
        }
        let span = self.config.election_ticks as u64;
        let jitter = usize::try_from(hash % span).unwrap_or(0);
        raft.set_randomized_election_timeout(self.config.election_ticks + jitter);
        self.election_tracker.observe(&self.raw.raft);
    }

    fn is_sole_voter(&self) -> bool {
        let members = &self.raw.store().state.members;
        members.is_sole_voter(self.config.id)
    }

    // Returns whether a leader election must be postponed, in two cases that raft-rs does not
    // handle. A sole voter wins instantly, so it must not have writes pending from its previous
    // term. A node that is installing a snapshot cannot read the entries between its applied index
    // and the snapshot.
    fn is_election_blocked(&self) -> bool {
        let sole_voter_has_pending_writes = self.raw.raft.state != StateRole::Leader
            && !self.pending_readies.is_empty()
            && self.is_sole_voter();
        sole_voter_has_pending_writes || self.is_installing_snapshot()
    }

    fn is_installing_snapshot(&self) -> bool {
        self.raw.raft.raft_log.applied < self.raw.store().state.compacted_index
    }

    /// Advances time by the `ticks` elapsed since the last call.
    ///
    /// More than one heartbeat interval at once means that this process was paused, not that the
    /// leader was silent. The pause counts as one heartbeat interval. A follower defers it to the
    /// next call, after it has read the messages that arrived in the meantime. A leader counts it
    /// immediately, and so sends a heartbeat.
    pub fn advance_ticks(&mut self, ticks: usize) {
        let max_ticks = self.config.heartbeat_ticks;
        let mut count = std::mem::take(&mut self.deferred_ticks);
        if ticks <= max_ticks {
            count += ticks;
        } else if self.raw.raft.state == StateRole::Leader {
            count += max_ticks;
        } else {
            self.deferred_ticks = max_ticks;
        }
        for _ in 0..count {
            self.tick();
        }
    }

    /// Returns how many of the next ticks need no timer, because it is harmless to count them late.
    pub(crate) fn quiet_ticks(&self) -> usize {
        let raft = &self.raw.raft;
        if self.early_election_ticks.is_some()
            || self.deferred_ticks > 0
            || self.is_transferring_leadership()
        {
            0
        } else if raft.state == StateRole::Leader {
            (self.config.heartbeat_ticks).saturating_sub(raft.heartbeat_elapsed() + 1)
        } else {
            // A sleeping process cannot tell that it was paused, so it wakes once a heartbeat is late.
            (self.config.heartbeat_ticks + 1)
                .min(self.config.election_ticks / 2)
                .saturating_sub(raft.election_elapsed)
        }
    }

    /// Advances time by one tick, which drives heartbeats and the election timeout.
    pub fn tick(&mut self) {
        if self.is_election_blocked() {
            return;
        }
        let is_leader = self.raw.raft.state == StateRole::Leader;
        // Disable the quorum check of raft-rs on the leader: it would step down after a single
        // election timeout. `check_quorum` replaces it.
        self.raw.raft.set_check_quorum(!is_leader);
        self.raw.tick();
        self.raw.raft.set_check_quorum(true);
        if is_leader {
            self.check_quorum();
        } else {
            (self.ticks_since_quorum_check, self.ticks_without_quorum) = (0, 0);
        }
        self.reset_election_timeout();
        match self.early_election_ticks {
            Some(0) => self.start_leader_election(),
            Some(ticks) => self.early_election_ticks = Some(ticks - 1),
            None => {}
        }
    }

    // Steps down after `quorum_timeout_ticks` without a quorum. The timeout is long because, with
    // one of three masters down, every pause of the remaining follower interrupts the quorum.
    fn check_quorum(&mut self) {
        self.ticks_since_quorum_check += 1;
        if self.ticks_since_quorum_check < self.config.election_ticks {
            return;
        }
        self.ticks_without_quorum += std::mem::take(&mut self.ticks_since_quorum_check);
        let raft = &mut self.raw.raft;
        // This also clears the activity flags, so each peer must respond again before the next
        // check.
        if raft.mut_prs().quorum_recently_active(self.config.id) {
            self.ticks_without_quorum = 0;
        } else if self.ticks_without_quorum >= self.config.quorum_timeout_ticks {
            self.election_tracker
                .expect_cause(LeaderElectionCause::QuorumLost);
            let term = raft.term;
            raft.become_follower(term, 0);
        }
    }

    /// Starts a leader election immediately (`campaign` in raft-rs). Used by a sole voter at
    /// startup and by a follower whose leader disconnected. Does nothing on a leader or a
    /// non-voter.
    pub fn start_leader_election(&mut self) {
        self.early_election_ticks = None;
        if self.is_election_blocked() {
            return;
        }
        // An error only means that this node may not campaign.
        let _ = self.raw.campaign();
        self.reset_election_timeout();
    }

    /// Handles the loss of the inbound connection from `peer`, and schedules an early leader
    /// election if `peer` is the leader.
    ///
    /// This node forgets the leader, which lets it vote for others immediately, and campaigns after
    /// a few ticks, staggered by node. A leader that is still alive is not displaced: no election
    /// succeeds unless a majority has lost it too, and its next heartbeat makes it known again.
    pub fn on_peer_disconnected(&mut self, peer: NodeId) {
        let raft = &mut self.raw.raft;
        if raft.state != StateRole::Follower || raft.leader_id != peer {
            return;
        }
        let term = raft.term;
        raft.become_follower(term, 0);
        self.election_tracker
            .expect_cause(LeaderElectionCause::LeaderDisconnected);
        self.reset_election_timeout();
        // Stagger the voters by two ticks, so that the first is elected before the second
        // campaigns.
        let voters = self.raw.store().state.members.voters.clone();
        let voters = voters.into_iter().filter(|it| *it != peer);
        let rank = voters.take_while(|it| *it != self.config.id).count();
        self.early_election_ticks = Some(2 * rank);
    }

    /// Steps down if this node is the leader. Earlier proposals may still be committed.
    pub fn step_down(&mut self) {
        if self.raw.raft.state == StateRole::Leader {
            self.election_tracker
                .expect_cause(LeaderElectionCause::SteppedDown);
            let term = self.raw.raft.term;
            self.raw.raft.become_follower(term, 0);
            self.reset_election_timeout();
        }
    }

    /// Starts a leadership transfer to another voter. Proposals are rejected until it completes or
    /// times out.
    pub fn transfer_leadership(&mut self, to: NodeId) {
        self.raw.transfer_leader(to);
        self.reset_election_timeout();
    }

    /// Processes a message from a peer.
    ///
    /// # Errors
    /// The message was dropped; see [`StepError`].
    pub fn step(&mut self, bytes: Bytes) -> Result<(), StepError> {
        let message =
            codec::decode_message(bytes).map_err(|it| StepError::Malformed(it.to_string()))?;
        let (id, to) = (self.config.id, message.to);
        if to != id {
            return Err(StepError::WrongRecipient { to, id });
        }
        if message.msg_type == MessageType::MsgPropose {
            let from = message.from;
            return Err(StepError::ForwardedProposal { from });
        }
        if message.msg_type == MessageType::MsgTimeoutNow && self.is_installing_snapshot() {
            // This node cannot accept a leadership transfer yet. The transfer times out.
            return Ok(());
        }
        if message.msg_type == MessageType::MsgSnapshot && self.config.require_snapshot_data {
            let from = message.from;
            return Err(StepError::SnapshotDataMissing { from });
        }
        self.step_message(message)
    }

    /// Processes a snapshot message whose records have been fetched, so that the log restarts after
    /// `origin`.
    ///
    /// The snapshot may be older than the message announced, for example if it came from an earlier
    /// leader. It is still used: the leader learns its index and resumes from there once the
    /// transfer is reported complete ([`RaftNode::report_snapshot`]). If the snapshot is not
    /// needed, [`Ready::install_snapshot`] is not set.
    ///
    /// # Errors
    /// The message was dropped; see [`StepError`].
    pub fn step_with_snapshot(
        &mut self,
        bytes: Bytes,
        origin: &SnapshotOrigin,
    ) -> Result<(), StepError> {
        let mut message =
            codec::decode_message(bytes).map_err(|it| StepError::Malformed(it.to_string()))?;
        let (id, to) = (self.config.id, message.to);
        if to != id {
            return Err(StepError::WrongRecipient { to, id });
        }
        if message.msg_type != MessageType::MsgSnapshot {
            let reason =
                "snapshot data arrived with a message that is not a snapshot message".to_owned();
            return Err(StepError::Malformed(reason));
        }
        let snapshot = codec::build_snapshot(origin.index, origin.term, &origin.members);
        message.set_snapshot(snapshot);
        self.step_message(message)
    }

    fn step_message(&mut self, message: eraftpb::Message) -> Result<(), StepError> {
        let from = message.from;
        let last_index = self.last_index();
        let committed = message.commit;
        if message.msg_type == MessageType::MsgHeartbeat
            && message.term >= self.raw.raft.term
            && committed > last_index
        {
            return Err(StepError::LogRolledBack {
                committed,
                last_index,
            });
        }
        if message.msg_type == MessageType::MsgTimeoutNow {
            self.election_tracker
                .expect_cause(LeaderElectionCause::LeadershipTransfer);
        }
        let result = self.raw.step(message);
        self.reset_election_timeout();
        let leader = self.raw.raft.leader_id;
        if leader != 0 {
            self.early_election_ticks = None;
            self.leader_message_count += u64::from(leader == from);
        }
        match result {
            Err(raft::Error::StepPeerNotFound) => Err(StepError::UnknownPeer { from }),
            // raft-rs drops messages that it cannot use, and senders retry the ones that matter.
            _ => Ok(()),
        }
    }

    /// Proposes `data` as proposal number `sequence` of leader term `term`, and returns its log
    /// index.
    ///
    /// # Errors
    /// This node is not the leader of `term`, or a leadership transfer is in progress.
    pub fn propose(&mut self, term: u64, sequence: u64, data: Bytes) -> Result<u64, ProposeError> {
        let is_leader = self.raw.raft.state == StateRole::Leader && self.raw.raft.term == term;
        if !is_leader || self.role != (RaftRole::Leader { term }) {
            return Err(ProposeError::NotLeader { term });
        }
        self.propose_entry(eraftpb::Entry {
            data,
            context: ProposalContext { term, sequence }.encode(),
            ..eraftpb::Entry::default()
        })
    }

    /// Proposes a membership change. It has no effect if the previous change has not completed.
    ///
    /// # Errors
    /// This node is not the leader, or a leadership transfer is in progress.
    pub fn propose_member_change(&mut self, changes: &[MemberChange]) -> Result<u64, ProposeError> {
        self.propose_member_change_with_metadata(changes, &BTreeMap::new())
    }

    /// Proposes a membership change that also sets the [`RaftMembership::metadata`] of some
    /// members. Adding an existing member in its current role updates only its metadata.
    ///
    /// # Errors
    /// See [`RaftNode::propose_member_change`].
    pub fn propose_member_change_with_metadata(
        &mut self,
        changes: &[MemberChange],
        metadata: &BTreeMap<NodeId, Bytes>,
    ) -> Result<u64, ProposeError> {
        let RaftRole::Leader { term } = self.role else {
            let term = self.raw.raft.term;
            return Err(ProposeError::NotLeader { term });
        };
        if self.raw.raft.state != StateRole::Leader || self.raw.raft.term != term {
            return Err(ProposeError::NotLeader { term });
        }
        self.propose_entry(eraftpb::Entry {
            entry_type: EntryType::EntryConfChangeV2,
            data: codec::encode_conf_change(changes, metadata),
            ..eraftpb::Entry::default()
        })
    }

    fn propose_entry(&mut self, entry: eraftpb::Entry) -> Result<u64, ProposeError> {
        let message = eraftpb::Message {
            msg_type: MessageType::MsgPropose,
            from: self.config.id,
            entries: vec![entry].into(),
            ..eraftpb::Message::default()
        };
        let result = self.raw.raft.step(message);
        self.reset_election_timeout();
        match result {
            Ok(()) => Ok(self.raw.raft.raft_log.last_index()),
            Err(_) => Err(ProposeError::Dropped),
        }
    }

    /// Starts a ReadIndex request, which confirms leadership and yields the index that a
    /// linearizable read must wait for. The response appears in a later [`Ready::reads`]. There is
    /// none if this node is not the leader.
    pub fn read_index(&mut self, context: Bytes) {
        // A follower would forward the request to the leader, and the response would look like
        // proof of its own leadership.
        if self.raw.raft.state == StateRole::Leader {
            self.raw.read_index(context.to_vec());
            self.reset_election_timeout();
        }
    }

    /// Records that the application has applied all entries up to `index`.
    pub fn advance_applied(&mut self, index: u64) {
        self.applied = self.applied.max(index);
        self.sync_applied_index();
    }

    // Passes the applied index to raft-rs, capped at the persisted index. A snapshot is applied
    // before the log reset is durable, and raft-rs must not learn of it earlier.
    fn sync_applied_index(&mut self) {
        let log = &self.raw.raft.raft_log;
        let to = self.applied.min(log.persisted).min(log.committed);
        if to > log.applied {
            self.raw.advance_apply_to(to);
            self.reset_election_timeout();
        }
    }

    /// Log compaction: deletes the entries up to and including `index`, whose effects must be
    /// durable in the records. Never compacts beyond the applied or the durable index.
    pub fn compact_log(&mut self, index: u64) {
        let index = index.min(self.applied).min(self.durable_index);
        let log = self.raw.mut_store();
        if index <= log.state.compacted_index {
            return;
        }
        let term = raft::Storage::term(log, index).expect("the compaction index is within the log");
        log.compact(index, term);
        self.pending_compaction = Some(index);
        self.state_changed = true;
    }

    /// Reports that a peer is unreachable, so the last messages sent to it may be lost.
    pub fn report_unreachable(&mut self, peer: NodeId) {
        self.raw.report_unreachable(peer);
        self.reset_election_timeout();
    }

    /// Reports whether a snapshot was delivered to a peer.
    pub fn report_snapshot(&mut self, peer: NodeId, delivered: bool) {
        let status = if delivered {
            SnapshotStatus::Finish
        } else {
            SnapshotStatus::Failure
        };
        self.raw.report_snapshot(peer, status);
        self.reset_election_timeout();
    }

    /// Reports that all writes up to `number` have completed and, where required, are synced. The
    /// next [`Ready`] contains the messages and entries that were waiting for them.
    pub fn on_persisted(&mut self, number: u64) {
        let mut ready = None;
        while let Some(first) = self.pending_readies.front()
            && first.write_number <= number
            && let Some(first) = self.pending_readies.pop_front()
        {
            ready = Some(first.ready_number);
            self.released_messages.extend(first.messages);
        }
        if let Some(ready) = ready {
            self.raw.on_persist_ready(ready);
            self.durable_index = self.raw.raft.raft_log.persisted;
            self.reset_election_timeout();
            self.sync_applied_index();
        }
    }

    /// Returns whether [`RaftNode::ready`] has pending work.
    pub fn has_ready(&self) -> bool {
        self.raw.has_ready()
            || !self.released_messages.is_empty()
            || self.state_changed
            || self.election_tracker.has_pending_cause()
            || self.current_role() != self.role
    }

    /// Returns the pending work, or `None` if there is none. Call it repeatedly until it returns
    /// `None`.
    pub fn ready(&mut self) -> Option<Ready> {
        if !self.has_ready() {
            return None;
        }
        let mut ready = Ready {
            messages: std::mem::take(&mut self.released_messages),
            ..Ready::default()
        };
        let mut raw = self.raw.ready();
        let outgoing = |messages: Vec<eraftpb::Message>| {
            messages.into_iter().map(|it| OutgoingMessage {
                to: it.to,
                bytes: codec::encode_message(&it),
                snapshot_meta: it.snapshot.as_ref().map(|snapshot| SnapshotMeta {
                    index: snapshot.get_metadata().index,
                    term: snapshot.get_metadata().term,
                }),
            })
        };
        let mut messages = raw.take_messages();
        messages.retain_mut(|it| self.fix_prev_log_position(it));
        ready.messages.extend(outgoing(messages));
        // raft-rs holds all of a follower's messages until its write completes. Responses that make
        // no durability promise are sent immediately instead, so that slow follower disks do not
        // cost the leader its quorum.
        let (immediate, after_persist): (Vec<_>, Vec<_>) = raw
            .take_persisted_messages()
            .into_iter()
            .partition(|it| can_send_before_persist(it.get_msg_type()));
        ready.messages.extend(outgoing(immediate));
        let mut held_messages: Vec<_> = outgoing(after_persist).collect();
        ready
            .reads
            .extend(raw.take_read_states().into_iter().map(|it| ReadState {
                context: it.request_ctx.into(),
                index: it.index,
            }));

        let mut batch = LogBatch::default();
        if std::mem::take(&mut self.clear_log) {
            batch.delete_from = Some(0);
            batch.must_sync = true;
        }
        let snapshot = raw.snapshot();
        if !snapshot.is_empty() {
            let metadata = snapshot.get_metadata();
            let (index, term) = (metadata.index, metadata.term);
            let members = codec::snapshot_membership(snapshot);
            let log = self.raw.mut_store();
            log.reset_to_snapshot(index, term);
            log.state.members = members.clone();
            log.state.members_index = index;
            // Delete the whole old log. Entries after the snapshot are written in this batch or
            // later.
            batch.delete_from = Some(0);
            self.pending_compaction = None;
            self.state_changed = true;
            batch.must_sync = true;
            ready.members = Some(members);
            ready.install_snapshot = Some(SnapshotMeta { index, term });
            ready.committed_to = Some(index);
        }
        let entries = raw.take_entries();
        if !entries.is_empty() {
            let truncate_from = self.raw.mut_store().append(&entries);
            batch.delete_from = batch.delete_from.or(truncate_from);
            batch.entries = entries
                .iter()
                .map(|it| (it.index, codec::encode_entry(it)))
                .collect();
            batch.must_sync = true;
        }
        if let Some(hard_state) = raw.hs() {
            let state = &mut self.raw.mut_store().state;
            if (state.term, state.vote) != (hard_state.term, hard_state.vote) {
                self.state_changed = true;
                batch.must_sync = true;
            }
            state.term = hard_state.term;
            state.vote = hard_state.vote;
            state.commit = hard_state.commit;
        }
        let committed = raw.take_committed_entries();
        let ready_number = raw.number();
        self.raw.advance_append_async(raw);

        for entry in committed {
            self.deliver_committed_entry(entry, &mut ready, &mut batch);
        }
        if let Some(index) = self.pending_compaction.take() {
            batch.delete_to = Some(index);
        }
        if std::mem::take(&mut self.state_changed) || !batch.is_empty() {
            batch.state = Some(self.raw.store().state.encode());
        }
        self.queue_write(ready_number, batch, &mut held_messages, &mut ready);
        ready.messages.append(&mut held_messages);

        let keep_from = self.durable_index.min(self.raw.store().last_delivered.0) + 1;
        let cache_bytes = self.config.cache_bytes;
        self.raw.mut_store().trim_cache(keep_from, cache_bytes);

        let role = self.current_role();
        if role != self.role {
            self.role = role;
            match role {
                RaftRole::Leader { term } => ready.elected_term = Some(term),
                _ => ready.non_leader_role = Some(role),
            }
        }
        self.reset_election_timeout();
        ready.election_cause = self.election_tracker.take_pending_cause();
        Some(ready)
    }

    // Corrects the previous index and term of an append message. With `batch_append`, raft-rs adds
    // entries to an unsent message for the same peer, and skips the continuity check if that
    // message is empty. The peer would then misplace the entries or panic. Returns false if the
    // previous term is unavailable, in which case the message must be dropped.
    fn fix_prev_log_position(&self, message: &mut eraftpb::Message) -> bool {
        if let Some(first) = message.entries.first()
            && first.index != message.index + 1
        {
            let prev_index = first.index - 1;
            let Ok(term) = self.raw.raft.raft_log.term(prev_index) else {
                return false;
            };
            message.index = prev_index;
            message.log_term = term;
        }
        true
    }

    fn deliver_committed_entry(
        &mut self,
        entry: eraftpb::Entry,
        ready: &mut Ready,
        batch: &mut LogBatch,
    ) {
        self.raw.mut_store().last_delivered = (entry.index, entry.term);
        ready.committed_to = Some(entry.index);
        match entry.entry_type {
            EntryType::EntryNormal => {
                // Skip the empty entries of raft-rs and any other entry without a proposal context
                // of the same term.
                let proposal = ProposalContext::decode(&entry.context);
                if let Some(proposal) = proposal.filter(|it| it.term == entry.term) {
                    ready.committed.push(CommittedEntry {
                        index: entry.index,
                        term: entry.term,
                        sequence: proposal.sequence,
                        data: entry.data,
                    });
                }
            }
            EntryType::EntryConfChange | EntryType::EntryConfChangeV2 => {
                // Already applied before the last restart: the stored membership is ahead of the
                // applied index.
                if entry.index <= self.raw.store().state.members_index {
                    return;
                }
                // A change that cannot be decoded or applied fails on every node alike, so it is
                // ignored.
                let Ok((change, metadata)) = codec::decode_conf_change(&entry.data) else {
                    return;
                };
                let Ok(conf_state) = self.raw.apply_conf_change(&change) else {
                    return;
                };
                let mut members = codec::from_conf_state(&conf_state);
                let state = &mut self.raw.mut_store().state;
                members.inherit_metadata(&state.members, metadata);
                state.members = members.clone();
                state.members_index = entry.index;
                self.state_changed = true;
                batch.must_sync = true;
                ready.members = Some(members);
            }
        }
    }

    // Issues the batch as a new write. If the batch is empty, the `Ready` waits for the last
    // pending write instead.
    fn queue_write(
        &mut self,
        number: u64,
        batch: LogBatch,
        held_messages: &mut Vec<OutgoingMessage>,
        ready: &mut Ready,
    ) {
        let write_number = match (batch.is_empty(), self.pending_readies.back()) {
            (true, None) => {
                self.raw.on_persist_ready(number);
                return;
            }
            (true, Some(last)) => last.write_number,
            (false, _) => {
                self.last_write_number += 1;
                let number = self.last_write_number;
                ready.log_write = Some(LogWrite { number, batch });
                number
            }
        };
        self.pending_readies.push_back(PendingReady {
            write_number,
            ready_number: number,
            messages: std::mem::take(held_messages),
        });
    }

    fn current_role(&self) -> RaftRole {
        let raft = &self.raw.raft;
        let term = raft.term;
        match raft.state {
            StateRole::Leader if self.raw.store().last_delivered.1 == term => {
                RaftRole::Leader { term }
            }
            StateRole::Leader | StateRole::Candidate | StateRole::PreCandidate => {
                RaftRole::Candidate { term }
            }
            StateRole::Follower => RaftRole::Follower {
                term,
                leader: (raft.leader_id != 0).then_some(raft.leader_id),
            },
        }
    }

    /// Returns the role as of the last call to [`RaftNode::ready`].
    pub fn role(&self) -> RaftRole {
        self.role
    }

    /// Returns whether a leadership transfer is in progress. Proposals are rejected during a
    /// transfer.
    pub fn is_transferring_leadership(&self) -> bool {
        self.raw.raft.lead_transferee.is_some()
    }

    /// Returns whether a membership change is in progress.
    pub fn is_changing_members(&self) -> bool {
        let raft = &self.raw.raft;
        raft.pending_conf_index > self.raw.store().last_delivered.0
            || !self.raw.store().state.members.voters_outgoing.is_empty()
    }

    /// Returns the replication progress of all members, sorted by ID. Empty unless this node is the
    /// leader.
    pub fn peers(&self) -> Vec<PeerProgress> {
        let raft = &self.raw.raft;
        if raft.state != StateRole::Leader {
            return Vec::new();
        }
        let peer = |(id, progress): (&NodeId, &raft::Progress)| PeerProgress {
            id: *id,
            matched: progress.matched,
            committed: progress.committed_index,
            is_active: progress.recent_active || *id == self.config.id,
            needs_snapshot: progress.state == raft::ProgressState::Snapshot,
        };
        let mut peers: Vec<PeerProgress> = raft.prs().iter().map(peer).collect();
        peers.sort_by_key(|it| it.id);
        peers
    }

    /// Returns the number of messages received from any leader since startup.
    pub fn leader_message_count(&self) -> u64 {
        self.leader_message_count
    }

    /// Returns the current term.
    pub fn term(&self) -> u64 {
        self.raw.raft.term
    }

    /// Returns the ID of this node.
    pub fn id(&self) -> NodeId {
        self.config.id
    }

    /// Returns the index and term of the last committed entry that was delivered. Once it is
    /// applied, this is the position of a snapshot of the records.
    pub fn last_committed(&self) -> SnapshotMeta {
        let (index, term) = self.raw.store().last_delivered;
        SnapshotMeta { index, term }
    }

    /// Returns the membership as of the last delivered entry.
    pub fn members(&self) -> &RaftMembership {
        &self.raw.store().state.members
    }

    /// Returns the index of the last log entry.
    pub fn last_index(&self) -> u64 {
        self.raw.raft.raft_log.last_index()
    }

    /// Returns the index of the last entry removed by log compaction.
    pub fn compacted_index(&self) -> u64 {
        self.raw.store().state.compacted_index
    }

    /// Returns the index of the last entry that the application has applied.
    pub fn applied(&self) -> u64 {
        self.applied
    }
}

/// Returns whether a message can be sent before pending writes complete. Heartbeat and pre-vote
/// responses qualify, because they promise nothing about what is on disk.
fn can_send_before_persist(message_type: MessageType) -> bool {
    matches!(
        message_type,
        MessageType::MsgHeartbeatResponse | MessageType::MsgRequestPreVoteResponse
    )
}
