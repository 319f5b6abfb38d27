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
    Cause, Committed, Disk, MemberChange, Members, Node, NodeId, Origin, Outgoing, Persist,
    ProposeError, Ready, Role, StepError, Ticket, log_compaction::Marks,
};

/// A write that takes longer than this hangs: longer than disks that work take, and shorter than
/// people wait. Handing over costs little when it was none after all.
const DISK_PATIENCE: Duration = Duration::from_secs(2);

/// What has come. Times are those of a clock of the owner's choice that never goes back.
#[derive(Debug)]
pub enum Input {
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
    Confirm(u64),
    /// A message of a peer, but no ticket.
    Message(Bytes),
    /// A peer's ticket, and rows that were fetched for it. They wait for [`Effect::Restore`] or
    /// [`Effect::Refuse`]; one at a time.
    Rows {
        /// The message with the ticket.
        ticket: Bytes,
        /// What the rows stand for.
        origin: Origin,
    },
    /// Every [`Effect::Write`] up to this number is done.
    Written(u64),
    /// Rows as of this entry are durable ([`Effect::Flush`]).
    Flushed(u64),
    /// The connection on which a peer sends has broken.
    LinkLost(NodeId),
    /// A peer could not be reached.
    Unreachable(NodeId),
    /// What became of the rows that a peer was promised.
    RowsSent {
        /// The peer.
        peer: NodeId,
        /// Whether it has them.
        arrived: bool,
    },
    /// This node is to ask for votes.
    Campaign,
    /// This node is to give up its leadership.
    StepDown,
    /// This node is to hand its leadership to a voter.
    HandOver(NodeId),
}

/// Something to be done, once everything before it is.
#[derive(Debug)]
pub enum Effect {
    /// May leave at once: what it rests on is durable. Losing it does no harm, but what becomes of a
    /// ticket must be said ([`Input::RowsSent`]).
    Send(Outgoing),
    /// To be made durable, after all such writes before it; nobody waits for that here. What must
    /// not leave or be applied before comes out of a step after [`Input::Written`].
    Write(Persist),
    /// The rows that were fetched take the place of those that are there, and must be durable before
    /// anything else is done. They hold everything up to this entry.
    Restore(Ticket),
    /// The rows that were fetched are not needed.
    Refuse,
    /// Durable here and on a quorum: to be applied, and then anybody may see it.
    Apply(Committed),
    /// Rows that have changed are to be written as one, with what they stand for. The log is cut
    /// behind them once they are durable ([`Input::Flushed`]).
    Flush(Flush),
    /// This node leads the term, and everything from before is applied. [`crate::Office::begin`]
    /// first.
    Lead(u64),
    /// This node does not lead (any more); who does, when known. [`crate::Office::begin`] first.
    Follow(Option<NodeId>),
    /// This node still led when this round was given to [`Input::Confirm`], and everything that was
    /// committed then is applied.
    Confirmed(u64),
    /// The newest term seen has risen.
    Term(u64),
    /// The members have changed.
    Members(Members),
    /// For people: what happened.
    Tell(News),
}

/// Rows to be written.
#[derive(Clone, Debug, PartialEq)]
pub struct Flush {
    /// What they stand for: everything that was applied until now.
    pub origin: Origin,
    /// Nothing was applied since they came from another master: the log behind them may not be
    /// durable yet ([`crate::Stored::origin`]).
    pub fetched: bool,
}

/// What people may want to know. Nothing needs to be done.
#[derive(Debug)]
pub enum News {
    /// An election begins here, or this node's leadership ends.
    Unrest(Cause),
    /// The log's disk hangs; leadership is handed to a node whose disk works.
    DiskHangs(NodeId),
    /// An entry was refused, the first of its term: the leadership that decided it ends.
    Refused {
        /// Its term.
        term: u64,
        /// Why.
        error: ProposeError,
    },
    /// A message of a peer was of no use.
    Dropped(StepError),
}

/// What a step answers.
#[derive(Debug, Default)]
pub struct Output {
    /// Bytes of proposals of which it is known by now what becomes of them: for
    /// [`crate::Office::landed`], before anything else.
    pub landed: usize,
    /// To be done, in this order.
    pub effects: Vec<Effect>,
    /// There is more to do: take in what has come meanwhile, and step again without waiting.
    pub more: bool,
}

/// Where a change of the members stands in the log, as long as the leader of its term leads: another
/// leader's entry may take the index.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Proposed {
    /// Index of the entry.
    pub index: u64,
    /// Its term.
    pub term: u64,
}

/// How often things are done.
#[derive(Clone, Debug)]
pub struct Pace {
    /// Length of a tick.
    pub tick: Duration,
    /// Rows are written at least this often while entries are committed ...
    pub flush_interval: Duration,
    /// ... or when the log has grown by so many bytes since.
    pub flush_bytes: u64,
    /// Bytes of entries kept in the log behind the rows, for peers that lag.
    pub keep_log_bytes: u64,
}

/// So many times more of the log is kept while a peer loads rows.
const KEPT_FOR_ROWS: u64 = 64;

/// See the module's documentation.
pub struct Driver<D: Disk> {
    node: Node<D>,
    pace: Pace,
    next_tick: Duration,
    // The term of the leadership that was announced, and the newest that was told; 0 for none.
    leads: u64,
    term: u64,
    // Sequence and bytes of this term's proposals on their way.
    in_flight: VecDeque<(u64, usize)>,
    // The last term in which a proposal was refused.
    refused_in: u64,
    // Proposals that wait for the end of an attempt to hand leadership over: as many bytes as
    // may be in flight.
    held: VecDeque<(u64, u64, Bytes)>,
    // The newest confirmation asked for, and the one on its way: one question at a time, which
    // stands for all before it.
    asked: Option<u64>,
    asking: Option<u64>,
    // Index and round of confirmations that wait until that entry is applied.
    confirmations: VecDeque<(u64, u64)>,
    // Rows wait for the node to say whether they are needed.
    fetched: bool,
    // Entry as of which the newest such rows are.
    fetched_at: u64,
    // The last write given out, the last one done, and when that was, or when none was under way.
    given: u64,
    written: u64,
    written_at: Duration,
    marks: Marks,
    // Entry as of which rows were last given to a peer that may still load them, and bytes of the log then.
    awaited: Option<(u64, u64)>,
    // Entry as of which rows are durable, or will be with the last flush given out; bytes of the
    // log up to there.
    flushed: u64,
    flushing: u64,
    flushed_bytes: u64,
    flush_at: Duration,
}

impl<D: Disk> fmt::Debug for Driver<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Driver")
            .field("node", &self.node)
            .field("leads", &self.leads)
            .finish_non_exhaustive()
    }
}

impl<D: Disk> Driver<D> {
    /// Drives a node that was just made. One that is alone asks for its own vote at once.
    pub fn new(mut node: Node<D>, pace: Pace, now: Duration) -> Driver<D> {
        if node.members().is_sole_voter(node.id()) {
            node.campaign();
        }
        let applied = node.applied();
        Driver {
            next_tick: now + pace.tick,
            leads: 0,
            term: 0,
            in_flight: VecDeque::new(),
            refused_in: 0,
            held: VecDeque::new(),
            asked: None,
            asking: None,
            confirmations: VecDeque::new(),
            fetched: false,
            fetched_at: 0,
            given: 0,
            written: 0,
            written_at: now,
            marks: Marks::new(node.last_index(), pace.keep_log_bytes),
            awaited: None,
            flushed: applied,
            flushing: applied,
            flushed_bytes: 0,
            flush_at: now + pace.flush_interval,
            node,
            pace,
        }
    }

    /// The node, to be looked at.
    pub fn node(&self) -> &Node<D> {
        &self.node
    }

    /// What everything that was applied so far stands for.
    pub fn origin(&self) -> Origin {
        Origin {
            index: self.node.applied(),
            term: self.node.committed().term,
            members: self.node.members().clone(),
        }
    }

    /// When the next step must be, whatever comes.
    pub fn next_tick(&self) -> Duration {
        self.next_tick
    }

    /// How long the log's disk has not got on with what it has to write.
    pub fn disk_hangs(&self, now: Duration) -> Duration {
        match self.written >= self.given {
            true => Duration::ZERO,
            false => now.saturating_sub(self.written_at),
        }
    }

    /// Takes in everything that has come since the last step, and says what is to be done.
    pub fn step(&mut self, now: Duration, inputs: impl IntoIterator<Item = Input>) -> Output {
        let mut output = Output::default();
        for input in inputs {
            self.take(now, input, &mut output);
        }
        self.advance_time(now);
        self.watch_disk(now, &mut output);
        self.propose_held(&mut output);
        self.ask_peers();
        if let Some(ready) = self.node.ready() {
            self.heed(ready, &mut output);
        }
        self.write_behind(now, &mut output);
        output.more = self.node.has_ready();
        if !output.more && std::mem::take(&mut self.fetched) {
            output.effects.push(Effect::Refuse);
        }
        output
    }

    fn take(&mut self, now: Duration, input: Input, output: &mut Output) {
        match input {
            Input::Propose {
                term,
                sequence,
                entry,
            } => match self.node.is_transferring() || !self.held.is_empty() {
                true => self.held.push_back((term, sequence, entry)),
                false => self.propose(term, sequence, entry, output),
            },
            Input::Confirm(round) => self.asked = self.asked.max(Some(round)),
            Input::Message(message) => {
                if let Err(error) = self.node.step(message) {
                    output.effects.push(Effect::Tell(News::Dropped(error)));
                }
            }
            Input::Rows { ticket, origin } => {
                self.fetched = true;
                if let Err(error) = self.node.step_with_rows(ticket, &origin) {
                    output.effects.push(Effect::Tell(News::Dropped(error)));
                }
            }
            Input::Written(number) => {
                if number > self.written {
                    self.written = number;
                    self.written_at = now;
                    self.node.on_persisted(number);
                }
            }
            Input::Flushed(index) => self.flushed = self.flushed.max(index),
            Input::LinkLost(peer) => self.node.leader_lost(peer),
            Input::Unreachable(peer) => self.node.report_unreachable(peer),
            Input::RowsSent { peer, arrived } => self.node.report_rows(peer, arrived),
            Input::Campaign => self.node.campaign(),
            Input::StepDown => self.node.step_down(),
            Input::HandOver(to) => self.node.transfer_leadership(to),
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
        notes: &BTreeMap<NodeId, Bytes>,
    ) -> Result<Proposed, String> {
        if self.node.is_changing_members() {
            return Err("a change of the masters is under way".to_owned());
        }
        let members = self.node.members();
        for change in changes {
            if let MemberChange::AddVoter(id) | MemberChange::AddLearner(id) = change
                && *id <= members.last_id
                && !members.ids().contains(id)
            {
                return Err(format!("member {id} was removed"));
            }
        }
        let proposed = self.node.propose_noted_members(changes, notes);
        let term = self.node.term();
        let proposed = proposed.map(|index| Proposed { index, term });
        proposed.map_err(|it| it.to_string())
    }

    /// What must be written before rows can be sent to a peer that needs them as of `min_index`:
    /// even when nothing has changed, since their record must be one that others can go on from.
    ///
    /// # Errors
    /// They are older; as of which entry they are.
    pub fn flush_for_peer(&mut self, min_index: u64) -> Result<Flush, u64> {
        match self.node.applied() {
            applied if applied < min_index => Err(applied),
            _ => {
                let flush = self.flush();
                // A peer that gets these rows goes on with the log behind them; a backup does not.
                if min_index > 0 {
                    let awaited = (flush.origin.index, self.marks.total());
                    self.awaited.get_or_insert(awaited);
                }
                Ok(flush)
            }
        }
    }

    /// What is to be written before the process ends, so that the next one has little to do.
    pub fn last_flush(&mut self) -> Option<Flush> {
        (self.node.applied() != self.flushing).then(|| self.flush())
    }

    fn advance_time(&mut self, now: Duration) {
        let Some(late) = now.checked_sub(self.next_tick) else {
            return;
        };
        // Each tick that was missed; the node knows what to make of many.
        let (late, tick) = (late.as_nanos(), self.pace.tick.as_nanos().max(1));
        self.next_tick = now + self.pace.tick - Duration::from_nanos((late % tick) as u64);
        self.node.pass((late / tick) as usize + 1);
    }

    // A leader whose disk hangs goes on with its heartbeats while nothing that it proposes is
    // ever handed out: others, whose disks work, are better leaders. One whose disk hangs as well
    // is none, and the change would end every subscription.
    fn watch_disk(&mut self, now: Duration, output: &mut Output) {
        if self.written >= self.given {
            self.written_at = now;
            return;
        }
        if self.disk_hangs(now) <= DISK_PATIENCE || self.node.is_transferring() {
            return;
        }
        if let Some(next) = self.better_disk() {
            output.effects.push(Effect::Tell(News::DiskHangs(next)));
            self.node.transfer_leadership(next);
        }
    }

    // The voter that has taken most of what the disk here has not. None when all disks hang, as when
    // they are one, and when this node does not lead.
    fn better_disk(&self) -> Option<NodeId> {
        let peers = self.node.peers();
        let own = peers.iter().find(|it| it.id == self.node.id())?.matched;
        let voters = &self.node.members().voters;
        let better = peers
            .iter()
            .filter(|it| it.matched > own && it.is_active && voters.contains(&it.id));
        better.max_by_key(|it| it.matched).map(|it| it.id)
    }

    fn propose_held(&mut self, output: &mut Output) {
        while !self.node.is_transferring()
            && let Some((term, sequence, entry)) = self.held.pop_front()
        {
            self.propose(term, sequence, entry, output);
        }
    }

    fn propose(&mut self, term: u64, sequence: u64, entry: Bytes, output: &mut Output) {
        let bytes = entry.len();
        match self.node.propose(term, sequence, entry) {
            Ok(_) => self.in_flight.push_back((sequence, bytes)),
            Err(error) => {
                output.landed += bytes;
                // What this term's machine proposes later may rest on what is lost here.
                if self.leads == term && std::mem::replace(&mut self.refused_in, term) != term {
                    let refused = News::Refused { term, error };
                    output.effects.push(Effect::Tell(refused));
                    self.node.step_down();
                }
            }
        }
    }

    // One question to the peers at a time; the next stands for all that came meanwhile.
    fn ask_peers(&mut self) {
        if self.asking.is_none()
            && let Some(round) = self.asked.take()
            && self.leads != 0
        {
            self.asking = Some(round);
            let context = Bytes::copy_from_slice(&round.to_be_bytes());
            self.node.read_index(context);
        }
    }

    fn heed(&mut self, ready: Ready, output: &mut Output) {
        if let Some(cause) = ready.unrest {
            output.effects.push(Effect::Tell(News::Unrest(cause)));
        }
        if self.node.term() != self.term {
            self.term = self.node.term();
            output.effects.push(Effect::Term(self.term));
        }
        if let Some(role) = ready.deposed {
            self.lose_leadership(output);
            let leader = match role {
                Role::Follower { leader, .. } => leader,
                Role::Candidate { .. } | Role::Leader { .. } => None,
            };
            output.effects.push(Effect::Follow(leader));
        }
        let messages = ready.messages.into_iter();
        output.effects.extend(messages.map(Effect::Send));
        // Before the log that begins behind them.
        if let Some(begins) = ready.restore {
            self.restore(begins, output);
        }
        if let Some(persist) = ready.persist {
            if let Some((last, _)) = persist.batch.entries.last() {
                let bytes = persist.batch.entry_bytes() as u64;
                self.marks.grow(*last, bytes);
            }
            self.given = persist.number;
            output.effects.push(Effect::Write(persist));
        }
        for committed in ready.committed {
            self.landed(committed.term, committed.sequence, output);
            output.effects.push(Effect::Apply(committed));
        }
        if let Some(index) = ready.committed_to {
            self.node.advance_applied(index);
        }
        output.effects.extend(ready.members.map(Effect::Members));
        for read in ready.reads {
            // Of a leadership that has ended meanwhile.
            if self.leads == 0 {
                break;
            }
            if let Ok(round) = <[u8; 8]>::try_from(read.context.as_ref()) {
                let round = u64::from_be_bytes(round);
                self.asking = self.asking.filter(|it| *it > round);
                self.confirmations.push_back((read.index, round));
            }
        }
        while let Some((index, round)) = self.confirmations.front().copied()
            && index <= self.node.applied()
        {
            self.confirmations.pop_front();
            output.effects.push(Effect::Confirmed(round));
        }
        if let Some(term) = ready.elected {
            self.leads = term;
            output.effects.push(Effect::Lead(term));
        }
    }

    fn lose_leadership(&mut self, output: &mut Output) {
        self.leads = 0;
        let in_flight = self.in_flight.drain(..).map(|(_, bytes)| bytes);
        let held = self.held.drain(..).map(|(_, _, entry)| entry.len());
        output.landed += in_flight.chain(held).sum::<usize>();
        self.asked = None;
        self.asking = None;
        self.confirmations.clear();
    }

    fn landed(&mut self, term: u64, sequence: u64, output: &mut Output) {
        // Another term's sequences say nothing about this one's.
        if self.leads != term {
            return;
        }
        while let Some((first, bytes)) = self.in_flight.front().copied()
            && first <= sequence
        {
            self.in_flight.pop_front();
            output.landed += bytes;
        }
    }

    fn restore(&mut self, begins: Ticket, output: &mut Output) {
        let fetched = std::mem::take(&mut self.fetched);
        assert!(fetched, "a log begins anew with its rows alone");
        self.fetched_at = begins.index;
        self.flushed = begins.index;
        self.flushing = begins.index;
        self.flushed_bytes = 0;
        self.marks.restart(begins.index);
        self.awaited = None;
        output.effects.push(Effect::Restore(begins));
    }

    // Whether somebody loads rows to which the log has to be kept. Who is away for longer than some of it gets others.
    fn is_awaited(&mut self) -> bool {
        let Some((index, begun)) = self.awaited else {
            return false;
        };
        let most = self.pace.keep_log_bytes * KEPT_FOR_ROWS;
        let is_near = self.marks.total() - begun < most;
        let awaited = is_near && self.node.peers().iter().any(|it| it.matched < index);
        self.awaited = self.awaited.filter(|_| awaited);
        awaited
    }

    fn write_behind(&mut self, now: Duration, output: &mut Output) {
        if !self.is_awaited()
            && let Some(cut) = self.marks.cut(self.flushed)
        {
            self.node.compact(cut);
        }
        // One at a time: what changes meanwhile is coalesced.
        if self.flushed < self.flushing || self.node.applied() == self.flushing {
            return;
        }
        let bytes = self.marks.total() - self.flushed_bytes;
        if now >= self.flush_at || bytes >= self.pace.flush_bytes {
            self.flush_at = now + self.pace.flush_interval;
            output.effects.push(Effect::Flush(self.flush()));
        }
    }

    fn flush(&mut self) -> Flush {
        let origin = self.origin();
        self.flushing = origin.index;
        self.flushed_bytes = self.marks.total();
        Flush {
            fetched: origin.index == self.fetched_at,
            origin,
        }
    }
}
