//! One leadership: the machine of a term, and everything between it and the log.
//!
//! What steps decide is collected until [`Reign::flush`] makes one entry of it: every operation
//! of its steps, never half of a step. What they want to send waits in the [`Outbox`] under the
//! entry's sequence number; when the replica says that the entry is committed, first readers get
//! it, then the messages leave.
//!
//! A panic inside a step takes nothing down: nothing of that step has left. What earlier steps
//! decided is committed, then another machine is born from the committed state with the
//! connections and offers that the one before it had.
//!
//! Pure: the master's thread and the simulator do what [`Flush`] says and nothing on their own.

use std::collections::VecDeque;

use bytes::Bytes;
use core::time::Duration;
use prost::Message as _;
use tepui_model::event::Event;
use tepui_model::link::master_message::Kind as ToAgent;
use tepui_model::log;
use tepui_model::log::operation::Kind;
use tepui_model::time::{Instant, WallTime};
use tepui_model::wire::TaskState;
use tepui_state::{ClusterState, Task};

use crate::config::Config;
use crate::input::{ConnectionId, Input};
use crate::machine::Machine;
use crate::outbox::{Outbox, Round};
use crate::output::{Author, Denied, Message, Needs, Outgoing, Output, ViewChange};
use crate::recovery_state::Survivors;

/// How much a leadership does at once.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Steps of one entry at most: it should not grow beyond what one sync carries.
    pub steps: usize,
    /// Encoded operations of one entry at most, approximately.
    pub bytes: usize,
    /// Bytes proposed and not committed before stepping pauses.
    pub in_flight_bytes: usize,
    /// Entries proposed and not committed before stepping pauses: fewer than the log's threads
    /// take without making anybody wait, so that a stalled disk refuses no proposal.
    pub in_flight_entries: usize,
    /// Entries after which one carries the hash of the state.
    pub hash_entries: u32,
    /// Changed rows after which one does: what is compared at once must not keep a replica from
    /// its other work for long.
    pub hash_rows: usize,
    /// The machine's state, the committed one and that of readers hold each row once: what entries
    /// made three of is shared again so often. A row that lives shorter is never shared, and its
    /// changes cost no copy.
    pub share: Duration,
    /// How long an entry is kept open for others: one that nobody waits for, or one behind another
    /// that is on its way.
    pub company: Duration,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            steps: 512,
            bytes: 1 << 20,
            in_flight_bytes: 16 << 20,
            in_flight_entries: 512,
            hash_entries: 1024,
            hash_rows: 16_384,
            share: Duration::from_secs(1),
            company: Duration::from_millis(5),
        }
    }
}

/// What a term begins with.
#[derive(Debug)]
pub struct Birth {
    /// The term.
    pub term: u64,
    /// Everything that is committed.
    pub state: ClusterState,
    /// Ids carry it; no two terms have the same.
    pub master_id: String,
    /// Of the ids and ties that the machine draws.
    pub seed: u64,
}

/// What is to be done, in the order of the fields.
#[must_use]
#[derive(Default, Debug)]
pub struct Flush {
    /// For readers. Before anything leaves: a client that was answered sees its write.
    pub show: Vec<Show>,
    /// To be appended to the log; [`Reign::committed`] is to hear of it.
    pub propose: Option<Proposal>,
    /// For the audit log.
    pub denied: Vec<Denied>,
    /// What may leave now.
    pub leave: Vec<Outgoing>,
    /// A confirmation of leadership to be begun now; [`Reign::confirmed`] is to hear of it.
    pub confirm: Option<Round>,
    /// For [`CommittedState::share`](crate::committed::CommittedState::share): the state after the entry with
    /// this sequence number.
    pub share: Option<(u64, Box<ClusterState>)>,
    /// A machine has panicked, and all that it decided is committed: the committed state is
    /// needed for [`Reign::succeed`].
    pub ask_state: bool,
}

/// An entry of the log, encoded.
#[derive(Debug)]
pub struct Proposal {
    /// Its number within the term, from 1 on without a gap.
    pub sequence: u64,
    /// A [`log::Entry`].
    pub entry: Bytes,
}

/// What readers see next.
#[derive(Debug)]
pub enum Show {
    /// A machine was born over this state: what is volatile begins anew, with what is shown next.
    Birth {
        /// The committed state.
        state: Box<ClusterState>,
        /// In place of one of the same term: who subscribed has been told of all this.
        again: bool,
    },
    /// A committed entry.
    Entry {
        /// A [`log::Entry`]: the bytes that the log has.
        entry: Bytes,
        /// The changes that belong to it, in order.
        changes: Vec<ViewChange>,
        /// When it was proposed.
        proposed: Instant,
    },
    /// Changes that no entry belongs to.
    Changes(Vec<ViewChange>),
    /// The rows as they are now, to be shared with the machine.
    Rows(Box<ClusterState>),
}

// An entry on its way.
#[derive(Debug)]
struct InFlight {
    sequence: u64,
    proposed: Instant,
    entry: Bytes,
    changes: Vec<ViewChange>,
    // The state after it, for readers to share its rows.
    state: Option<Box<ClusterState>>,
}

// Since the last flush.
#[derive(Debug, Default)]
struct Drain {
    outputs: Vec<Output>,
    // When the first of them was made that decided something.
    since: Option<Instant>,
    // Somebody waits for one of them.
    is_awaited: bool,
    // Their operations as fields of an entry: what is left to add to an
    // entry is little, and how long it gets is known.
    encoded: Vec<u8>,
}

impl Drain {
    // `machine` is as it is after the step.
    fn add(&mut self, now: Instant, mut output: Output, machine: &Machine) {
        self.is_awaited |= is_awaited(&output, machine);
        if !output.log.is_empty() {
            self.since.get_or_insert(now);
        }
        self.encoded.extend(std::mem::take(&mut output.encoded));
        self.outputs.push(output);
    }
}

// Whether somebody waits for what a step decided. Nobody does for the note that an agent has its commands, nor for
// an acknowledgement that nothing follows soon: of a task that runs on, or that is no more. A framework that is behind
// waits for no state of its tasks.
fn is_awaited(output: &Output, machine: &Machine) -> bool {
    let is_quiet = |it: &log::Operation| match &it.kind {
        Some(Kind::ConfirmCommands(_) | Kind::RemoveTask(_)) => true,
        Some(Kind::UpdateTask(it)) => machine.is_behind(&it.framework_id),
        Some(Kind::AcknowledgeTask(it)) => {
            let (framework, task) = (it.framework_id.as_str(), it.task_id.as_str());
            let row = machine.state().task_named(framework, task);
            row.is_none_or(|it| runs_on(it)) || machine.is_behind(framework)
        }
        _ => false,
    };
    // One that rests on no operation repeats what was lost.
    let is_first = !output.log.is_empty();
    let has_time = |it: &Outgoing| match &it.message {
        Message::ToAgent(it) => is_first && matches!(it.kind, Some(ToAgent::AcknowledgeUpdate(_))),
        Message::Event { event, .. } => {
            matches!(**event, Event::Update(_)) && machine.is_reader_behind(it.to)
        }
        _ => false,
    };
    let says_nothing = output.view.is_empty() && output.denied.is_empty() && !output.stamp;
    let is_quiet = output.log.iter().all(is_quiet);
    !(says_nothing && is_quiet && output.send.iter().all(has_time))
}

// Whether a task runs, and its framework has been told so. What comes before that is followed by TASK_RUNNING, which
// its agent may not say earlier.
fn runs_on(task: &Task) -> bool {
    let running = TaskState::TaskRunning as i32;
    task.state == running && task.last_status().is_some_and(|it| it.state == running)
}

// Whether the machine can be stepped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Health {
    Sound,
    // It panicked, and another one takes its place; whether the state for that was asked for.
    Over { asked: bool },
}

/// One leadership; see the module's documentation.
#[derive(Debug)]
pub struct Reign {
    term: u64,
    machine: Machine,
    health: Health,
    limits: Limits,
    drain: Drain,
    // They need nothing.
    answers: Vec<Outgoing>,
    outbox: Outbox,
    // Of the newest entry proposed.
    sequence: u64,
    // Oldest first.
    in_flight: VecDeque<InFlight>,
    in_flight_bytes: usize,
    survivors: Survivors,
    // Of the state before the next entry, when that is to carry it.
    hash: Option<u64>,
    // Since the last one that did.
    entries_unhashed: u32,
    // Of the newest step.
    wall: WallTime,
    // The newest entry after which the state was shared, and when.
    shared: (u64, Instant),
    births: Vec<Show>,
}

impl Reign {
    /// This master leads. What the birth decides is to be flushed before anything is stepped.
    pub fn begin(
        birth: Birth,
        now: Instant,
        wall: WallTime,
        config: Config,
        limits: Limits,
    ) -> Reign {
        let Birth {
            term,
            state,
            master_id,
            seed,
        } = birth;
        let shown = Show::Birth {
            state: Box::new(state.clone()),
            again: false,
        };
        let (machine, output) = Machine::birth(state, term, now, wall, seed, &master_id, config);
        let mut drain = Drain::default();
        drain.add(now, output, &machine);
        Reign {
            term,
            machine,
            health: Health::Sound,
            limits,
            drain,
            answers: Vec::new(),
            outbox: Outbox::new(0),
            sequence: 0,
            in_flight: VecDeque::new(),
            in_flight_bytes: 0,
            survivors: Survivors::default(),
            hash: None,
            entries_unhashed: 0,
            wall,
            shared: (0, now),
            births: vec![shown],
        }
    }

    /// The term.
    pub fn term(&self) -> u64 {
        self.term
    }

    /// Number of the newest entry of the term.
    pub fn sequence(&self) -> u64 {
        self.sequence
    }

    /// The machine. After a panic it is good for nothing but its counters.
    pub fn machine(&self) -> &Machine {
        &self.machine
    }

    /// What the steps since the last flush answered, in order.
    pub fn undecided(&self) -> &[Output] {
        &self.drain.outputs
    }

    /// The hash of the machine's state right after a flush, when the next entry is to carry it.
    pub fn hash(&self) -> Option<u64> {
        self.hash
    }

    /// No step may be made until the replica has said something: too much is on its way to the disk,
    /// or the machine has panicked.
    pub fn is_paused(&self) -> bool {
        self.is_over()
            || self.in_flight_bytes > self.limits.in_flight_bytes
            || self.in_flight.len() >= self.limits.in_flight_entries
    }

    /// The machine has panicked, and [`Reign::succeed`] is awaited.
    pub fn is_over(&self) -> bool {
        self.health != Health::Sound
    }

    /// Enough for one entry: it is time to flush.
    pub fn is_full(&self) -> bool {
        self.drain.outputs.len() >= self.limits.steps
            || self.drain.encoded.len() >= self.limits.bytes
    }

    /// When to step with [`Input::Tick`] or to flush, at the latest; never while paused.
    pub fn next_deadline(&self) -> Option<Instant> {
        if self.is_paused() {
            return None;
        }
        let company = self.drain.since.map(|it| it + self.limits.company);
        let deadlines = [self.machine.next_deadline(), self.share_at(), company];
        deadlines.into_iter().flatten().min()
    }

    /// Whether a step with [`Input::Tick`] is due: a busy intake must not starve the machine's own
    /// deadlines.
    pub fn is_tick_due(&self, now: Instant) -> bool {
        !self.is_paused() && self.machine.next_deadline().is_some_and(|at| at <= now)
    }

    /// One step. Whoever catches a panic of it says so to [`Reign::survive`].
    pub fn step(&mut self, now: Instant, wall: WallTime, input: Input) {
        debug_assert!(!self.is_over(), "a machine that panicked is stepped");
        self.wall = wall;
        self.survivors.observe_input(&input);
        let mut output = self.machine.step(now, wall, input);
        self.survivors.observe_output(&output);
        let needs_nothing = |it: &mut Outgoing| it.needs == Needs::Nothing;
        self.answers
            .extend(output.send.extract_if(.., needs_nothing));
        self.drain.add(now, output, &self.machine);
    }

    /// Answers that may leave at once, whatever becomes of the steps since the last flush.
    pub fn answers(&mut self) -> Vec<Outgoing> {
        std::mem::take(&mut self.answers)
    }

    /// Whether the next flush has time until [`Reign::next_deadline`], or until something is committed: with what
    /// comes until then it is one entry instead of two. Nobody waits for what was decided, or another entry is on
    /// its way, whose sync this one's would have to wait for.
    pub fn has_time(&self, now: Instant) -> bool {
        let is_due = |at: Option<Instant>| at.is_some_and(|it| it <= now);
        let follows = !self.in_flight.is_empty();
        let since = self
            .drain
            .since
            .filter(|_| follows || !self.drain.is_awaited);
        since.is_some_and(|it| now < it + self.limits.company)
            && !is_due(self.share_at())
            && !self.is_paused()
            && !self.is_full()
    }

    /// The step with this input panicked: `source`, whose connection it came on, is closed by now.
    /// Returns its principal, if it has one. To be flushed at once: what was decided before goes
    /// its way.
    pub fn survive(&mut self, source: ConnectionId, input: &Input) -> Option<String> {
        self.health = Health::Over { asked: false };
        self.hash = None;
        self.survivors.keep_counters(&self.machine);
        self.survivors.blame(source, input)
    }

    /// The committed state has come that was asked for: another machine goes on with the term. To
    /// be flushed at once.
    pub fn succeed(&mut self, state: ClusterState, now: Instant, wall: WallTime, config: Config) {
        if self.health != (Health::Over { asked: true }) {
            return;
        }
        self.wall = wall;
        self.births.push(Show::Birth {
            state: Box::new(state.clone()),
            again: true,
        });
        let legacy = self.machine.legacy();
        let (mut machine, output) = Machine::rebirth(state, self.term, now, wall, legacy, config);
        let restored = self.survivors.restore(&mut machine, now, wall);
        // From here on they have what this machine took over, no more.
        self.survivors.forget_offers();
        self.machine = machine;
        self.health = Health::Sound;
        self.shared = (self.sequence, now);
        for output in [output, restored] {
            self.survivors.observe_output(&output);
            self.drain.add(now, output, &self.machine);
        }
    }

    /// A connection was closed that the machine has not heard of yet.
    pub fn forget(&mut self, connection: ConnectionId) {
        self.survivors.forget(connection);
    }

    /// Ends a drain: what its steps decided becomes one entry, and what depends on it waits.
    pub fn flush(&mut self, now: Instant) -> Flush {
        (self.drain.since, self.drain.is_awaited) = (None, false);
        let outputs = &mut self.drain.outputs;
        let mut operations = 0;
        let mut send = Vec::with_capacity(outputs.iter().map(|it| it.send.len()).sum());
        let mut changes = Vec::new();
        let mut denied = Vec::new();
        let mut authors = Vec::new();
        let mut stamp = false;
        for output in outputs.drain(..) {
            authors.extend(output.author.map(|it| author(operations, it)));
            denied.extend(output.denied);
            operations += output.log.len();
            send.extend(output.send);
            changes.extend(output.view);
            stamp |= output.stamp;
        }
        let mut flush = Flush {
            show: std::mem::take(&mut self.births),
            denied,
            ..Flush::default()
        };
        if operations == 0 && !stamp {
            // Behind the entries on their way.
            match self.in_flight.back_mut() {
                Some(last) => last.changes.extend(changes),
                None if changes.is_empty() && flush.show.is_empty() => {}
                None => flush.show.push(Show::Changes(changes)),
            }
        } else {
            flush.propose = Some(self.propose(now, authors, changes));
        }
        flush.leave = self.outbox.push(self.sequence, send);
        flush.confirm = self.outbox.ask_confirmation();
        if !self.is_over() {
            self.share(now, &mut flush);
            self.look_at_hash();
        }
        flush.ask_state = self.asks_state();
        flush
    }

    /// Everything up to the entry with this number is committed.
    pub fn committed(&mut self, sequence: u64) -> Flush {
        let mut flush = Flush::default();
        while let Some(first) = self.in_flight.pop_front_if(|it| it.sequence <= sequence) {
            self.in_flight_bytes -= first.entry.len();
            flush.show.push(Show::Entry {
                entry: first.entry,
                changes: first.changes,
                proposed: first.proposed,
            });
            flush.show.extend(first.state.map(Show::Rows));
        }
        flush.leave = self.outbox.committed(sequence);
        flush.ask_state = self.asks_state();
        flush
    }

    /// A confirmation of leadership came back.
    pub fn confirmed(&mut self, round: Round) -> Flush {
        Flush {
            leave: self.outbox.confirmed(round),
            ..Flush::default()
        }
    }

    fn propose(
        &mut self,
        now: Instant,
        authors: Vec<log::Author>,
        changes: Vec<ViewChange>,
    ) -> Proposal {
        self.sequence += 1;
        let stamp = self.machine.cluster_time(now);
        // The machine's own state moves its clock as every replica will.
        self.machine.advance(stamp);
        let head = log::Entry {
            decided_term: self.term,
            cluster_time_ns: stamp.0,
            operations: Vec::new(),
            state_hash: self.hash.take(),
            wall_time: self.wall.as_secs(),
            authors,
        };
        // Behind the operations: the order of fields means nothing to who reads them.
        let encoded = &mut self.drain.encoded;
        head.encode(encoded)
            .expect("a vector has room for everything");
        // A copy: it waits in the log's tail, whose bounds count what it says, and the room serves the next one.
        let entry = Bytes::copy_from_slice(encoded);
        encoded.clear();
        encoded.shrink_to(self.limits.bytes);
        self.entries_unhashed = match head.state_hash {
            Some(_) => 0,
            None => self.entries_unhashed + 1,
        };
        self.in_flight_bytes += entry.len();
        self.in_flight.push_back(InFlight {
            sequence: self.sequence,
            proposed: now,
            entry: entry.clone(),
            changes,
            state: None,
        });
        Proposal {
            sequence: self.sequence,
            entry,
        }
    }

    // When the rows are to be shared again, if any changed since they were.
    fn share_at(&self) -> Option<Instant> {
        let (sequence, at) = self.shared;
        (sequence != self.sequence).then_some(at + self.limits.share)
    }

    // Lets the committed state and readers hold the rows that the machine holds. Between two
    // drains alone: the state is that after the newest entry.
    fn share(&mut self, now: Instant, flush: &mut Flush) {
        if self.share_at().is_none_or(|at| at > now) {
            return;
        }
        self.shared = (self.sequence, now);
        // Hashed first: what one copy hashes later, the others would have to copy. Followers hash
        // with the next entry, before much has come together.
        self.hash = Some(self.machine.state_hash());
        let state = Box::new(self.machine.state().clone());
        match self.in_flight.back_mut() {
            Some(last) => last.state = Some(state.clone()),
            None => flush.show.push(Show::Rows(state.clone())),
        }
        flush.share = Some((self.sequence, state));
    }

    // Before the steps of an entry: its hash is that of the state before it.
    fn look_at_hash(&mut self) {
        let due = self.entries_unhashed >= self.limits.hash_entries
            || self.machine.state().unhashed_len() >= self.limits.hash_rows;
        if due && self.hash.is_none() {
            self.hash = Some(self.machine.state_hash());
        }
    }

    // The state that the next machine begins with must have everything that the one before it
    // decided.
    fn asks_state(&mut self) -> bool {
        let asks = self.health == Health::Over { asked: false } && self.in_flight.is_empty();
        if asks {
            self.health = Health::Over { asked: true };
        }
        asks
    }
}

// Who asked for the operations of one step, whose first has this number in its entry.
fn author(first: usize, it: Author) -> log::Author {
    // An entry has far fewer: each takes some bytes.
    let number = |at: usize| u32::try_from(at).unwrap_or(u32::MAX);
    log::Author {
        from: number(first),
        to: number(first + it.operations),
        principal: it.principal.map(|it| it.to_string()).unwrap_or_default(),
    }
}
