//! Drives a [`Node`]: in which order what has come is taken in, and what must be done is done.
//!
//! Whoever owns the threads, sockets and disks calls [`Driver::step`] whenever something has come,
//! at [`Driver::next_tick`] at the latest, and does what it answers: one [`Effect`] after the other,
//! in their order. A writer that is slow makes nobody wait: how far it has come is an [`Input`].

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

/// A write that takes longer than this hangs: longer than disks that work take, and shorter than
/// people wait. Handing over costs little when it was none after all.
const DISK_STALL_TIMEOUT: Duration = Duration::from_secs(2);

/// What has come. Times are those of a clock of the owner's choice that never goes back.
#[derive(Debug)]
pub enum DriverInput {
    /// An entry, with the term in which it was decided and its sequence there
    /// ([`crate::Office::next`]).
    Propose {
        /// The term.
        term: u64,
        /// 1 for the first of the term, rising by one.
        sequence: u64,
        /// The entry.
        entry: Bytes,
    },
    /// Somebody wants to know whether this node still leads: [`Effect::Confirmed`] answers with this
    /// round or a later one, or never.
    ConfirmLeadership(u64),
    /// A message of a peer, but no ticket.
    Message(Bytes),
    /// A peer's ticket, and rows that were fetched for it. They wait for [`Effect::Restore`] or
    /// [`Effect::Refuse`]; one at a time.
    Snapshot {
        /// The message with the ticket.
        message: Bytes,
        /// What the rows stand for.
        origin: SnapshotOrigin,
    },
    /// Every [`Effect::Write`] up to this number is done.
    LogWritten(u64),
    /// Rows as of this entry are durable ([`Effect::Flush`]).
    StateFlushed(u64),
    /// The connection on which a peer sends has broken.
    PeerDisconnected(NodeId),
    /// A peer could not be reached.
    PeerUnreachable(NodeId),
    /// What became of the rows that a peer was promised.
    SnapshotSent {
        /// The peer.
        peer: NodeId,
        /// Whether it has them.
        delivered: bool,
    },
    /// This node is to ask for votes.
    StartLeaderElection,
    /// This node is to give up its leadership.
    StepDown,
    /// This node is to hand its leadership to a voter.
    TransferLeadership(NodeId),
}

/// Something to be done, once everything before it is.
#[derive(Debug)]
pub enum DriverEffect {
    /// May leave at once: what it rests on is durable. Losing it does no harm, but what becomes of a
    /// ticket must be said ([`Input::RowsSent`]).
    Send(OutgoingMessage),
    /// To be made durable, after all such writes before it; nobody waits for that here. What must
    /// not leave or be applied before comes out of a step after [`Input::Written`].
    WriteLog(LogWrite),
    /// The rows that were fetched take the place of those that are there, and must be durable before
    /// anything else is done. They hold everything up to this entry.
    InstallSnapshot(SnapshotMeta),
    /// The rows that were fetched are not needed.
    DiscardSnapshot,
    /// Durable here and on a quorum: to be applied, and then anybody may see it.
    Apply(CommittedEntry),
    /// Rows that have changed are to be written as one, with what they stand for. The log is cut
    /// behind them once they are durable ([`Input::Flushed`]).
    FlushState(FlushRequest),
    /// This node leads the term, and everything from before is applied. [`crate::Office::begin`]
    /// first.
    BecameLeader(u64),
    /// This node does not lead (any more); who does, when known. [`crate::Office::begin`] first.
    BecameFollower(Option<NodeId>),
    /// This node still led when this round was given to [`Input::Confirm`], and everything that was
    /// committed then is applied.
    LeadershipConfirmed(u64),
    /// The newest term seen has risen.
    TermChanged(u64),
    /// The members have changed.
    MembershipChanged(RaftMembership),
    /// For people: what happened.
    Report(RaftEvent),
}

/// Rows to be written.
#[derive(Clone, Debug, PartialEq)]
pub struct FlushRequest {
    /// What they stand for: everything that was applied until now.
    pub origin: SnapshotOrigin,
    /// Nothing was applied since they came from another master: the log behind them may not be
    /// durable yet ([`crate::Stored::origin`]).
    pub from_snapshot: bool,
}

/// What people may want to know. Nothing needs to be done.
#[derive(Debug)]
pub enum RaftEvent {
    /// An election begins here, or this node's leadership ends.
    LeaderElection(LeaderElectionCause),
    /// The log's disk hangs; leadership is handed to a node whose disk works.
    DiskStalled(NodeId),
    /// An entry was refused, the first of its term: the leadership that decided it ends.
    ProposalRejected {
        /// Its term.
        term: u64,
        /// Why.
        error: ProposeError,
    },
    /// A message of a peer was of no use.
    MessageDropped(StepError),
}

/// What a step answers.
#[derive(Debug, Default)]
pub struct DriverOutput {
    /// Bytes of proposals of which it is known by now what becomes of them: for
    /// [`crate::Office::landed`], before anything else.
    pub resolved_bytes: usize,
    /// To be done, in this order.
    pub effects: Vec<DriverEffect>,
    /// There is more to do: take in what has come meanwhile, and step again without waiting.
    pub has_more: bool,
}

/// Where a change of the members stands in the log, as long as the leader of its term leads: another
/// leader's entry may take the index.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ProposedMemberChange {
    /// Index of the entry.
    pub index: u64,
    /// Its term.
    pub term: u64,
}

/// How often things are done.
#[derive(Clone, Debug)]
pub struct DriverConfig {
    /// Length of a tick.
    pub tick: Duration,
    /// Rows are written at least this often while entries are committed ...
    pub flush_interval: Duration,
    /// ... or when the log has grown by so many bytes since.
    pub flush_bytes: u64,
    /// Bytes of entries kept in the log behind the rows, for peers that lag.
    pub log_retention_bytes: u64,
}

/// So many times more of the log is kept while a peer loads rows.
const SNAPSHOT_LOG_RETENTION_FACTOR: u64 = 64;

/// See the module's documentation.
pub struct RaftDriver<D: LogReader> {
    node: RaftNode<D>,
    config: DriverConfig,
    next_tick: Duration,
    // The term of the leadership that was announced, and the newest that was told; 0 for none.
    leader_term: u64,
    reported_term: u64,
    // Sequence and bytes of this term's proposals on their way.
    in_flight: VecDeque<(u64, usize)>,
    // The last term in which a proposal was refused.
    last_rejected_term: u64,
    // Proposals that wait for the end of an attempt to hand leadership over: as many bytes as
    // may be in flight.
    deferred_proposals: VecDeque<(u64, u64, Bytes)>,
    // The newest confirmation asked for, and the one on its way: one question at a time, which
    // stands for all before it.
    requested_round: Option<u64>,
    in_flight_round: Option<u64>,
    // Index and round of confirmations that wait until that entry is applied.
    pending_confirmations: VecDeque<(u64, u64)>,
    // Rows wait for the node to say whether they are needed.
    snapshot_pending: bool,
    // Entry as of which the newest such rows are.
    snapshot_index: u64,
    // The last write given out, the last one done, and when that was, or when none was under way.
    last_issued_write: u64,
    last_completed_write: u64,
    last_write_progress_at: Duration,
    compaction: LogCompactionTracker,
    // Entry as of which rows were last given to a peer that may still load them, and bytes of the log then.
    snapshot_in_transfer: Option<(u64, u64)>,
    // Entry as of which rows are durable, or will be with the last flush given out; bytes of the
    // log up to there.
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
    /// Drives a node that was just made. One that is alone asks for its own vote at once.
    pub fn new(mut node: RaftNode<D>, config: DriverConfig, now: Duration) -> RaftDriver<D> {
        if node.members().is_sole_voter(node.id()) {
            node.start_leader_election();
        }
        let applied = node.applied();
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
            compaction: LogCompactionTracker::new(node.last_index(), config.log_retention_bytes),
            snapshot_in_transfer: None,
            flushed_index: applied,
            flushing_index: applied,
            flushed_bytes: 0,
            next_flush_at: now + config.flush_interval,
            node,
            config,
        }
    }

    /// The node, to be looked at.
    pub fn node(&self) -> &RaftNode<D> {
        &self.node
    }

    /// What everything that was applied so far stands for.
    pub fn applied_origin(&self) -> SnapshotOrigin {
        SnapshotOrigin {
            index: self.node.applied(),
            term: self.node.last_committed().term,
            members: self.node.members().clone(),
        }
    }

    /// When the next step must be, whatever comes.
    pub fn next_tick(&self) -> Duration {
        self.next_tick
    }

    /// How long the log's disk has not got on with what it has to write.
    pub fn disk_stall_duration(&self, now: Duration) -> Duration {
        match self.last_completed_write >= self.last_issued_write {
            true => Duration::ZERO,
            false => now.saturating_sub(self.last_write_progress_at),
        }
    }

    /// Takes in everything that has come since the last step, and says what is to be done.
    pub fn step(
        &mut self,
        now: Duration,
        inputs: impl IntoIterator<Item = DriverInput>,
    ) -> DriverOutput {
        let mut output = DriverOutput::default();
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
                match self.node.is_transferring_leadership() || !self.deferred_proposals.is_empty()
                {
                    true => self.deferred_proposals.push_back((term, sequence, entry)),
                    false => self.propose(term, sequence, entry, output),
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
            DriverInput::StartLeaderElection => self.node.start_leader_election(),
            DriverInput::StepDown => self.node.step_down(),
            DriverInput::TransferLeadership(to) => self.node.transfer_leadership(to),
        }
    }

    /// Proposes a change of the members, and notes what is to be known of some. [`Effect::Members`]
    /// tells when it is done.
    ///
    /// # Errors
    /// It cannot be done now; why.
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

    /// What must be written before rows can be sent to a peer that needs them as of `min_index`:
    /// even when nothing has changed, since their record must be one that others can go on from.
    ///
    /// # Errors
    /// They are older; as of which entry they are.
    pub fn flush_for_snapshot(&mut self, min_index: u64) -> Result<FlushRequest, u64> {
        match self.node.applied() {
            applied if applied < min_index => Err(applied),
            _ => {
                let flush = self.begin_flush();
                // A peer that gets these rows goes on with the log behind them; a backup does not.
                if min_index > 0 {
                    let transfer = (flush.origin.index, self.compaction.total_bytes());
                    self.snapshot_in_transfer.get_or_insert(transfer);
                }
                Ok(flush)
            }
        }
    }

    /// What is to be written before the process ends, so that the next one has little to do.
    pub fn final_flush(&mut self) -> Option<FlushRequest> {
        (self.node.applied() != self.flushing_index).then(|| self.begin_flush())
    }

    fn advance_time(&mut self, now: Duration) {
        let Some(overdue) = now.checked_sub(self.next_tick) else {
            return;
        };
        // Each tick that was missed; the node knows what to make of many.
        let (overdue, tick) = (overdue.as_nanos(), self.config.tick.as_nanos().max(1));
        self.next_tick = now + self.config.tick - Duration::from_nanos((overdue % tick) as u64);
        self.node.advance_ticks((overdue / tick) as usize + 1);
    }

    // A leader whose disk hangs goes on with its heartbeats while nothing that it proposes is
    // ever handed out: others, whose disks work, are better leaders. One whose disk hangs as well
    // is none, and the change would end every subscription.
    fn transfer_leadership_if_disk_stalled(&mut self, now: Duration, output: &mut DriverOutput) {
        if self.last_completed_write >= self.last_issued_write {
            self.last_write_progress_at = now;
            return;
        }
        if self.disk_stall_duration(now) <= DISK_STALL_TIMEOUT
            || self.node.is_transferring_leadership()
        {
            return;
        }
        if let Some(target) = self.pick_transfer_target() {
            output
                .effects
                .push(DriverEffect::Report(RaftEvent::DiskStalled(target)));
            self.node.transfer_leadership(target);
        }
    }

    // The voter that has taken most of what the disk here has not. None when all disks hang, as when
    // they are one, and when this node does not lead.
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
                // What this term's machine proposes later may rest on what is lost here.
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

    // One question to the peers at a time; the next stands for all that came meanwhile.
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
        // Before the log that begins behind them.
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
            // Of a leadership that has ended meanwhile.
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
        // Another term's sequences say nothing about this one's.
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

    // Whether somebody loads rows to which the log has to be kept. Who is away for longer than some of it gets others.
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
        // One at a time: what changes meanwhile is coalesced.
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
