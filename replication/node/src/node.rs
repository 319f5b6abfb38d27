//! The node: what happens goes in, what must be done comes out.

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

/// What a node is started with.
#[derive(Clone, Debug)]
pub struct NodeConfig {
    /// This node; not 0.
    pub id: NodeId,
    /// Election time-outs are drawn from this, the node, the term and the leader.
    pub seed: u64,
    /// Ticks without a leader before an election, at least; at most twice as many.
    pub election_ticks: usize,
    /// Ticks between heartbeats; fewer than `election_ticks`.
    pub heartbeat_ticks: usize,
    /// Ticks without a majority before a leader gives up. Longer than an election time-out: a
    /// follower that only stands still for a while is back before anybody else could lead, and
    /// those who can do without this leader do not wait for it to give up.
    pub quorum_timeout_ticks: usize,
    /// Entries sent in one message, in bytes; one entry may be larger.
    pub max_message_bytes: u64,
    /// Messages with entries on their way to one peer.
    pub max_inflight_messages: usize,
    /// Newest entries kept in memory, in bytes; what is not durable or not committed stays anyway.
    pub cache_bytes: u64,
    /// The members of a new group, the same on every founder. What is stored wins.
    pub initial_members: RaftMembership,
    /// The last entry whose effects the owner has; the ones after are handed out.
    pub applied: u64,
    /// Take a ticket only with the rows it promises ([`Node::step_with_rows`]): so a node never
    /// acknowledges a log whose beginning it does not have.
    pub require_snapshot_data: bool,
}

impl NodeConfig {
    /// The settings of a group with ticks of 10 ms: elections after 150 to 300 ms, and 3 s of
    /// patience with a majority.
    pub fn new(id: NodeId, seed: u64, initial_members: RaftMembership) -> NodeConfig {
        NodeConfig {
            id,
            seed,
            election_ticks: 15,
            heartbeat_ticks: 3,
            quorum_timeout_ticks: 300,
            max_message_bytes: 1 << 20,
            max_inflight_messages: 256,
            cache_bytes: 32 << 20,
            initial_members,
            applied: 0,
            require_snapshot_data: false,
        }
    }
}

/// What this node is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RaftRole {
    /// Follows a leader, or none that it knows of.
    Follower {
        /// The newest term seen.
        term: u64,
        /// The leader of the term, when known.
        leader: Option<NodeId>,
    },
    /// Asks for votes, or was elected but has not committed anything yet.
    Candidate {
        /// The term it asks for.
        term: u64,
    },
    /// Leads, and everything committed before its term has been handed out: a machine may be
    /// born.
    Leader {
        /// The term it leads.
        term: u64,
    },
}

/// A message for a peer.
#[derive(Clone, Debug, PartialEq)]
pub struct OutgoingMessage {
    /// The receiver.
    pub to: NodeId,
    /// For [`Node::step`] there.
    pub bytes: Bytes,
    /// The receiver lags behind the log and must be sent rows at least as new as this. The
    /// transport says how it went by [`Node::report_rows`], also when the message is lost; until
    /// then the receiver gets nothing else.
    pub snapshot_meta: Option<SnapshotMeta>,
}

/// Something to write.
#[derive(Clone, Debug, PartialEq)]
pub struct LogWrite {
    /// For [`Node::on_persisted`]; rises.
    pub number: u64,
    /// What to write.
    pub batch: LogBatch,
}

/// A committed entry whose effects are to be applied.
#[derive(Clone, Debug, PartialEq)]
pub struct CommittedEntry {
    /// Its place in the log. There are gaps: the log also holds entries of consensus itself.
    pub index: u64,
    /// The term in which it was decided and proposed.
    pub term: u64,
    /// Which of the term's proposals it is, as given to [`Node::propose`].
    pub sequence: u64,
    /// What was proposed.
    pub data: Bytes,
}

/// The answer to [`Node::read_index`].
#[derive(Clone, Debug, PartialEq)]
pub struct ReadState {
    /// As given.
    pub context: Bytes,
    /// When entries up to this one are applied, reads are as new as the question.
    pub index: u64,
}

/// A place in the log that everything before is folded into. In [`Ready::restore`]: the log
/// begins anew behind this entry; rows must come from another master, at least as new as this,
/// before anything later is applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotMeta {
    /// Last entry whose effects the rows must hold.
    pub index: u64,
    /// Its term.
    pub term: u64,
}

/// What must be done, in the order of the fields.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Ready {
    /// The role, when it changed to anything but leader: before what follows.
    pub non_leader_role: Option<RaftRole>,
    /// To be sent at once. Losing them does no harm.
    pub messages: Vec<OutgoingMessage>,
    /// To be written, after everything earlier; then [`Node::on_persisted`].
    pub log_write: Option<LogWrite>,
    /// Rows to fetch from another master.
    pub install_snapshot: Option<SnapshotMeta>,
    /// To be applied.
    pub committed: Vec<CommittedEntry>,
    /// With this, everything up to the entry has been handed out: for [`Node::advance_applied`].
    pub committed_to: Option<u64>,
    /// The members, when they changed.
    pub members: Option<RaftMembership>,
    /// Answers to [`Node::read_index`].
    pub reads: Vec<ReadState>,
    /// The term, when this node became the leader that may propose: after everything above.
    pub elected_term: Option<u64>,
    /// What began an election here, or ended this node's leadership: once for each time without a
    /// leader. For people; nothing needs to be done.
    pub election_cause: Option<LeaderElectionCause>,
}

/// How far the leader has brought a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerProgress {
    /// The peer, or the leader itself.
    pub id: NodeId,
    /// It has everything up to this entry on its disk.
    pub matched: u64,
    /// It was heard of within the last election time-out or so.
    pub is_active: bool,
    /// It waits for rows.
    pub needs_snapshot: bool,
}

// Of one Ready, until its write is confirmed.
struct PendingReady {
    // The write's number; several Readies may wait for one.
    write_number: u64,
    // The number that consensus knows.
    ready_number: u64,
    // What must not leave before.
    messages: Vec<OutgoingMessage>,
}

/// One member of the group; see the crate's documentation.
pub struct RaftNode<D: LogReader> {
    raw: RawNode<LogStorage<D>>,
    config: NodeConfig,
    role: RaftRole,
    pending_readies: VecDeque<PendingReady>,
    // The last write given out.
    last_write_number: u64,
    // Entries up to this one are durable.
    durable_index: u64,
    // Members or cut changed since the record was written.
    state_changed: bool,
    clear_log: bool,
    pending_compaction: Option<u64>,
    // Messages that became free with a confirmed write.
    released_messages: Vec<OutgoingMessage>,
    // Last entry that the owner has applied.
    applied: u64,
    // Ticks until a campaign, after the leader's connection broke.
    early_election_ticks: Option<usize>,
    // Ticks that a time of standing still is worth, until what came meanwhile has been read.
    deferred_ticks: usize,
    // As a leader: ticks since a majority was looked for, and since there was one.
    ticks_since_quorum_check: usize,
    ticks_without_quorum: usize,
    // Messages that came from a leader.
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
    /// Starts over what `disk` holds.
    ///
    /// # Errors
    /// The settings, the stored record, or log and applied index do not go together.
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
        // Rows that were fetched before the log behind them was durable: the log that is here ends
        // before them, or holds another leader's entry in their place.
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
            // The log goes on behind them. Changes of members up to there have been applied by whom
            // the rows come from, and are not handed out again.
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
        // The record is not rewritten for a commit alone; what was applied was committed.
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
            // One step of applying is short: who applies hears nobody meanwhile.
            max_committed_size_per_ready: 1 << 20,
            check_quorum: true,
            pre_vote: true,
            batch_append: true,
            // Followers learn what is committed from the next entries, or from a heartbeat: a
            // message of its own for that, and its answer, would double what one writer costs.
            // Changes of members are told at once all the same.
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

    // Replaces the election time-out that the crate drew from the thread's randomness; after
    // everything that may have drawn one, and without looking first, or chance would leak.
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

    // A sole voter wins its election in the instant it begins it, and consensus does not expect
    // entries of its earlier leadership to be on their way to the disk then.
    // Nor does it expect a node to campaign that has a ticket and not yet the log behind it: what
    // lies between its applied index and the ticket is nowhere to be read.
    fn is_election_blocked(&self) -> bool {
        let sole_voter_has_pending_writes = self.raw.raft.state != StateRole::Leader
            && !self.pending_readies.is_empty()
            && self.is_sole_voter();
        sole_voter_has_pending_writes || self.is_installing_snapshot()
    }

    fn is_installing_snapshot(&self) -> bool {
        self.raw.raft.raft_log.applied < self.raw.store().state.compacted_index
    }

    /// So many ticks have passed since the last call. More than a few at once mean that this process
    /// stood still: the leader was not silent then, nobody listened. Such a time counts as one pause
    /// between two heartbeats, and only at the next call, when what came meanwhile has been read; a
    /// leader sends its heartbeat at once.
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

    /// One tick of time has passed.
    pub fn tick(&mut self) {
        if self.is_election_blocked() {
            return;
        }
        let is_leader = self.raw.raft.state == StateRole::Leader;
        // Consensus would end a leadership after one election time-out without a majority.
        self.raw.raft.set_check_quorum(!is_leader);
        self.raw.tick();
        self.raw.raft.set_check_quorum(true);
        match is_leader {
            true => self.check_quorum(),
            false => (self.ticks_since_quorum_check, self.ticks_without_quorum) = (0, 0),
        }
        self.reset_election_timeout();
        match self.early_election_ticks {
            Some(0) => self.start_leader_election(),
            Some(ticks) => self.early_election_ticks = Some(ticks - 1),
            None => {}
        }
    }

    // With one of three masters dead, every pause of another one is a time without a majority.
    fn check_quorum(&mut self) {
        self.ticks_since_quorum_check += 1;
        if self.ticks_since_quorum_check < self.config.election_ticks {
            return;
        }
        self.ticks_without_quorum += std::mem::take(&mut self.ticks_since_quorum_check);
        let raft = &mut self.raw.raft;
        // Forgets who was active: each is to be heard of anew.
        if raft.mut_prs().quorum_recently_active(self.config.id) {
            self.ticks_without_quorum = 0;
        } else if self.ticks_without_quorum >= self.config.quorum_timeout_ticks {
            self.election_tracker
                .expect_cause(LeaderElectionCause::QuorumLost);
            let term = raft.term;
            raft.become_follower(term, 0);
        }
    }

    /// Asks for votes at once: a sole voter at its start, or one whose leader's connection broke.
    /// Nothing happens on a leader or on a node without a vote.
    pub fn start_leader_election(&mut self) {
        self.early_election_ticks = None;
        if self.is_election_blocked() {
            return;
        }
        // Refused by nodes that may not campaign, which is no mistake.
        let _ = self.raw.campaign();
        self.reset_election_timeout();
    }

    /// The connection on which `peer` sends has broken. If it leads, this node forgets it, which
    /// lets it vote for others at once, and asks for votes itself in a few ticks, others in
    /// others. A leader that lives nevertheless stays: unless a majority has lost it too,
    /// nobody is elected, and its next heartbeat makes it known again.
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
        // Two ticks between any two, so that the first is elected before the second asks.
        let voters = self.raw.store().state.members.voters.clone();
        let voters = voters.into_iter().filter(|it| *it != peer);
        let rank = voters.take_while(|it| *it != self.config.id).count();
        self.early_election_ticks = Some(2 * rank);
    }

    /// Gives up leadership, if this node leads. What was proposed may still be committed.
    pub fn step_down(&mut self) {
        if self.raw.raft.state == StateRole::Leader {
            self.election_tracker
                .expect_cause(LeaderElectionCause::SteppedDown);
            let term = self.raw.raft.term;
            self.raw.raft.become_follower(term, 0);
            self.reset_election_timeout();
        }
    }

    /// Asks another voter to lead. Proposals are refused until it does or the attempt times out.
    pub fn transfer_leadership(&mut self, to: NodeId) {
        self.raw.transfer_leader(to);
        self.reset_election_timeout();
    }

    /// A message of a peer has arrived.
    ///
    /// # Errors
    /// It was dropped; see [`StepError`].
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
            // Leadership is offered to a node that cannot take it; the attempt times out.
            return Ok(());
        }
        if message.msg_type == MessageType::MsgSnapshot && self.config.require_snapshot_data {
            let from = message.from;
            return Err(StepError::SnapshotDataMissing { from });
        }
        self.step_message(message)
    }

    /// A ticket of a peer has arrived, and so have rows of committed state: the log is to begin
    /// behind them. Those that are older than what the ticket promised, as rows of an earlier
    /// leader may be, are as good as far as they go: the leader hears how far that is, and goes on
    /// from there once it is told that the transfer is over ([`Node::report_rows`]). When nothing
    /// comes of it, [`Ready::restore`] stays away and the rows are not needed.
    ///
    /// # Errors
    /// It was dropped; see [`StepError`].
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
            // Consensus drops what it cannot use; senders repeat what matters.
            _ => Ok(()),
        }
    }

    /// Proposes what was decided in `term` as the term's `sequence`th proposal; returns its
    /// index.
    ///
    /// # Errors
    /// The leadership that decided it is over.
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

    /// Proposes a change of the members.
    ///
    /// # Errors
    /// This node does not lead, or leadership is being handed over. A change proposed before the
    /// last one is done has no effect.
    pub fn propose_member_change(&mut self, changes: &[MemberChange]) -> Result<u64, ProposeError> {
        self.propose_member_change_with_metadata(changes, &BTreeMap::new())
    }

    /// The same, with [`Members::notes`] of some members, who may be members already: adding one
    /// again as what it is changes its note alone.
    ///
    /// # Errors
    /// As [`Node::propose_members`].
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

    /// Asks whether this node still leads, and for the index that a read must have seen. The
    /// answer, if any, is in a later [`Ready::reads`]; none comes when it does not lead.
    pub fn read_index(&mut self, context: Bytes) {
        // A follower's question would travel to the leader, and come back as if it led.
        if self.raw.raft.state == StateRole::Leader {
            self.raw.read_index(context.to_vec());
            self.reset_election_timeout();
        }
    }

    /// The owner has applied everything up to the entry.
    pub fn advance_applied(&mut self, index: u64) {
        self.applied = self.applied.max(index);
        self.sync_applied_index();
    }

    // Behind a ticket, rows are there before the log that begins behind them is durable; only
    // then consensus may hear of it.
    fn sync_applied_index(&mut self) {
        let log = &self.raw.raft.raft_log;
        let to = self.applied.min(log.persisted).min(log.committed);
        if to > log.applied {
            self.raw.advance_apply_to(to);
            self.reset_election_timeout();
        }
    }

    /// Entries up to and including the one named are not needed any more: their effects are
    /// durable. Beyond what is applied nothing is cut.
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

    /// A peer could not be reached: what was sent last may be lost.
    pub fn report_unreachable(&mut self, peer: NodeId) {
        self.raw.report_unreachable(peer);
        self.reset_election_timeout();
    }

    /// A peer has got, or failed to get, the rows that a ticket promised.
    pub fn report_snapshot(&mut self, peer: NodeId, delivered: bool) {
        let status = match delivered {
            true => SnapshotStatus::Finish,
            false => SnapshotStatus::Failure,
        };
        self.raw.report_snapshot(peer, status);
        self.reset_election_timeout();
    }

    /// Everything up to the write has been written and, where asked for, is durable. What it
    /// releases is in the next [`Ready`].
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

    /// Whether there is something to be done: [`Node::ready`] says what.
    pub fn has_ready(&self) -> bool {
        self.raw.has_ready()
            || !self.released_messages.is_empty()
            || self.state_changed
            || self.election_tracker.has_pending_cause()
            || self.current_role() != self.role
    }

    /// What must be done now; `None` when nothing. To be called again until then.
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
        // On a follower everything waits for the disk, but these promise nothing that a crash could
        // break: a leader must not lose its office because the disks of others are slow.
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
            // All of the old log goes; the new one's entries come in the same batch or later.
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

    // Consensus adds entries to a message for the same peer that was not given out yet, and when that
    // one has none it does not look where it stands in the log: a peer would take them for others, or
    // panic. False when it cannot be known any more where they stand.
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
                // Empty ones are consensus' own; others without a decision are nobody's.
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
                // Done before the last stop; the stored members are ahead of the applied index.
                if entry.index <= self.raw.store().state.members_index {
                    return;
                }
                // What cannot be decoded or applied is so on every node, and changes nothing.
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

    // Gives the batch out as a write, or lets the Ready wait for the last one when it has none.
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

    /// What this node was when [`Node::ready`] was called last.
    pub fn role(&self) -> RaftRole {
        self.role
    }

    /// Leadership is being handed over; proposals are refused meanwhile.
    pub fn is_transferring_leadership(&self) -> bool {
        self.raw.raft.lead_transferee.is_some()
    }

    /// A change of members that consensus has not finished.
    pub fn is_changing_members(&self) -> bool {
        let raft = &self.raw.raft;
        raft.pending_conf_index > self.raw.store().last_delivered.0
            || !self.raw.store().state.members.voters_outgoing.is_empty()
    }

    /// Everybody's progress, in order of id, as the leader knows it; nothing on others.
    pub fn peers(&self) -> Vec<PeerProgress> {
        let raft = &self.raw.raft;
        if raft.state != StateRole::Leader {
            return Vec::new();
        }
        let peer = |(id, progress): (&NodeId, &raft::Progress)| PeerProgress {
            id: *id,
            matched: progress.matched,
            is_active: progress.recent_active || *id == self.config.id,
            needs_snapshot: progress.state == raft::ProgressState::Snapshot,
        };
        let mut peers: Vec<PeerProgress> = raft.prs().iter().map(peer).collect();
        peers.sort_by_key(|it| it.id);
        peers
    }

    /// Messages that came from whoever led then, since the start.
    pub fn leader_message_count(&self) -> u64 {
        self.leader_message_count
    }

    /// The newest term seen.
    pub fn term(&self) -> u64 {
        self.raw.raft.term
    }

    /// This node's id.
    pub fn id(&self) -> NodeId {
        self.config.id
    }

    /// The newest entry handed out as committed: what rows stand for once it is applied.
    pub fn last_committed(&self) -> SnapshotMeta {
        let (index, term) = self.raw.store().last_delivered;
        SnapshotMeta { index, term }
    }

    /// The members, as of what was handed out.
    pub fn members(&self) -> &RaftMembership {
        &self.raw.store().state.members
    }

    /// Index of the last entry of the log.
    pub fn last_index(&self) -> u64 {
        self.raw.raft.raft_log.last_index()
    }

    /// Last entry that is not in the log any more.
    pub fn compacted_index(&self) -> u64 {
        self.raw.store().state.compacted_index
    }

    /// Last entry that the owner has applied.
    pub fn applied(&self) -> u64 {
        self.applied
    }
}

/// Whether an answer says only what was heard, and nothing of what is on the disk or will be: that a
/// leader is known, and that somebody would be voted for if he stood.
fn can_send_before_persist(message_type: MessageType) -> bool {
    matches!(
        message_type,
        MessageType::MsgHeartbeatResponse | MessageType::MsgRequestPreVoteResponse
    )
}
