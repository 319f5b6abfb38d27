//! The raft thread, and the log's: carry out what the driver of the node says.
//!
//! In which order things are done is decided there, as in production; here are simulated threads and
//! a simulated disk.

use super::{Body, Event, Fatal, Process, TICK, machine::Control, snapshots::RowsWork};
use crate::{
    clock::{MILLI, SECOND},
    core::{Core, Event as WorldEvent},
    disk::{LONGEST, RowStore, SharedLog},
    network::Host,
    trace::{bytes_hash, note},
};
use bytes::Bytes;
use core::time::Duration;
use std::collections::{BTreeMap, VecDeque};
use tepui_master_machine::committed_state::CommittedState;
use tepui_model::{log::operation::Kind, time::Instant};
use tepui_replication_node::{
    Committed, Config, Driver, Effect, Input, News, Node, NodeId, Office, Outgoing, Pace, Persist,
    StepError, Ticket,
};
use tepui_state::{ClusterState, EncodedEntry, decode_entry};

/// Batches of one sync, at most.
const MAX_GROUP: usize = 256;

/// Bytes proposed and not yet committed, at most.
const MAX_IN_FLIGHT: usize = 64 << 20;

/// Of a thousand steps that have something done, after how many the thread is busy for a while.
const BUSY: u64 = 5;

/// What the raft thread owns, and what it shares with the machine's.
#[derive(Debug)]
pub(crate) struct Raft {
    pub(crate) driver: Driver<SharedLog>,
    pub(crate) office: Office,
    // What has come since the last step.
    inputs: Vec<Input>,
    // The thread is at work until then, and hears nothing.
    busy_until: u64,
    // Batches that wait for the log's thread, and how many of them it is writing.
    log_queue: VecDeque<Persist>,
    writing: usize,
    // What waits for the rows' thread; it is at work with the first.
    pub(super) rows_queue: VecDeque<RowsWork>,
    // When the state store completes its current write. A snapshot for a peer waits behind it.
    pub(crate) rows_busy_until: u64,
    // Rows that have come, and who promised them, until the node says whether they are needed.
    pub(super) fetched: Option<(NodeId, RowStore)>,
}

impl Raft {
    pub(crate) fn node(&self) -> &Node<SharedLog> {
        self.driver.node()
    }
}

/// The driver's time.
fn since(at: Instant) -> Duration {
    Duration::from_nanos(at.0)
}

impl Process {
    pub(super) fn start(body: &mut Body, core: &mut Core) -> Result<Process, String> {
        let rows = body.rows.rows.iter();
        let committed =
            ClusterState::load_supporting(body.supported, rows).map_err(|it| it.to_string())?;
        let limits = core.shape.limits;
        let config = Config {
            applied: body.rows.applied,
            max_message_bytes: limits.message,
            // Small, so that disks are read.
            cache_bytes: limits.message * 4,
            rows_first: true,
            ..Config::new(body.id, core.shape.seed, body.founders.clone())
        };
        let stored = body.log.stored(body.rows.origin());
        let node = Node::new(config, body.log.clone(), stored).map_err(|it| it.to_string())?;
        core.checkers.history.start(body.number, body.rows.applied);
        core.checkers
            .durability
            .disk(body.id, &body.log, node.members());
        let pace = Pace {
            tick: Duration::from_nanos(TICK),
            flush_interval: Duration::from_nanos(limits.flush),
            flush_bytes: 4 * limits.in_flight as u64,
            keep_log_bytes: limits.keep_log,
        };
        let now = body.clock.now(core.now);
        Ok(Process {
            raft: Raft {
                driver: Driver::new(node, pace, since(now)),
                office: Office::default(),
                inputs: Vec::new(),
                busy_until: 0,
                log_queue: VecDeque::new(),
                writing: 0,
                rows_queue: VecDeque::new(),
                rows_busy_until: 0,
                fetched: None,
            },
            committed: CommittedState::new(committed),
            thread: super::machine::Thread::default(),
            door: super::connections::Door::default(),
            links: super::links::Links::default(),
            promises: BTreeMap::new(),
            fetch: None,
        })
    }

    /// The raft thread wakes for its next tick at the latest.
    pub(super) fn tick(&mut self, body: &mut Body, core: &mut Core) -> Result<(), Fatal> {
        self.turn(body, core)?;
        self.pace(body, core);
        let next = Instant(self.raft.driver.next_tick().as_nanos() as u64);
        let due = body.rings(core, next).max(self.raft.busy_until);
        core.at(due, WorldEvent::Master(body.number, body.life, Event::Tick));
        Ok(())
    }

    /// Something has come for the raft thread.
    pub(super) fn tell(
        &mut self,
        body: &mut Body,
        core: &mut Core,
        input: Input,
    ) -> Result<(), Fatal> {
        self.raft.inputs.push(input);
        self.turn(body, core)
    }

    /// Steps of the driver, and what it wants done, until it wants nothing.
    pub(super) fn turn(&mut self, body: &mut Body, core: &mut Core) -> Result<(), Fatal> {
        if core.now < self.raft.busy_until {
            return Ok(());
        }
        let role = self.raft.node().role();
        loop {
            let mut inputs = std::mem::take(&mut self.raft.inputs);
            inputs.extend(self.raft.office.wishes());
            let now = since(body.clock.now(core.now));
            let output = self.raft.driver.step(now, inputs);
            self.raft.office.landed(output.landed);
            let did = !output.effects.is_empty();
            for effect in output.effects {
                self.perform(effect, body, core)?;
            }
            // Now and then that takes its time, and what comes meanwhile waits.
            if did && core.random.chance(BUSY) {
                let delay = core.random.between(MILLI / 10, 3 * TICK);
                self.raft.busy_until = core.now + delay;
                body.later(core, delay, Event::Turn);
                break;
            }
            if !output.more {
                break;
            }
        }
        if self.raft.node().role() != role {
            self.tend_links(body, core);
        }
        Ok(())
    }

    fn perform(&mut self, effect: Effect, body: &mut Body, core: &mut Core) -> Result<(), Fatal> {
        match effect {
            Effect::Send(message) => self.send_raft(body, core, message),
            Effect::Write(persist) => {
                self.raft.log_queue.push_back(persist);
                self.write_log(body, core);
            }
            Effect::Restore(begins) => self.restore(body, core, begins)?,
            Effect::Refuse => {
                if let Some((from, _)) = self.raft.fetched.take() {
                    note!(core, body.host(), "does not need the rows");
                    self.report_rows(body, core, from, true);
                }
            }
            Effect::Apply(entry) => self.apply(body, core, entry)?,
            Effect::Flush(flush) => self.flush(body, core, flush),
            Effect::Lead(term) => self.elected(body, core, term),
            Effect::Follow(_) => {
                let led = self.raft.office.term().is_some();
                self.raft.office.begin(0);
                if led {
                    note!(core, body.host(), "leads no more");
                    self.committed.forget_shared();
                    self.control(body, core, Control::Deposed);
                }
            }
            Effect::Confirmed(round) => {
                if let Some(term) = self.raft.office.term() {
                    self.control(body, core, Control::Confirmed { term, round });
                }
            }
            Effect::Term(_) => {}
            Effect::Members(members) => {
                note!(core, body.host(), "members are {members:?}");
                core.checkers.durability.members(&members);
            }
            Effect::Tell(news) => tell_people(body, core, news),
        }
        Ok(())
    }

    fn elected(&mut self, body: &mut Body, core: &mut Core, term: u64) {
        self.raft.office.begin(term);
        note!(core, body.host(), "is elected in term {term}");
        let verdict = core.checkers.history.elected(core.now, body.number, term);
        core.judge("history", verdict);
        let state = Box::new(self.committed.state.clone());
        self.control(body, core, Control::Elected { term, state });
    }

    pub(super) fn raft_message(
        &mut self,
        body: &mut Body,
        core: &mut Core,
        from: NodeId,
        message: Bytes,
        ticket: Option<Ticket>,
    ) -> Result<(), Fatal> {
        let Some(ticket) = ticket else {
            return self.tell(body, core, Input::Message(message));
        };
        match self.fetch.is_some() || self.raft.fetched.is_some() {
            // One at a time: the sender promises them again.
            true => self.report_rows(body, core, from, false),
            false => self.fetch(body, core, from, message, ticket),
        }
        Ok(())
    }

    /// Applies what is committed.
    fn apply(&mut self, body: &mut Body, core: &mut Core, entry: Committed) -> Result<(), Fatal> {
        let decoded = match decode_entry(&entry.data) {
            Ok(it) => it,
            Err(error) => {
                core.violate("apply", format!("entry {}: {error}", entry.index));
                return Err(Fatal(error.to_string()));
            }
        };
        let decided = (entry.term, entry.sequence);
        let encoded = EncodedEntry::read(&entry.data);
        if let Err(error) = encoded.and_then(|it| self.committed.apply(decided, &it)) {
            core.violate("apply", format!("entry {}: {error}", entry.index));
            return Err(Fatal(error.to_string()));
        }
        if core.is_sample() {
            self.committed.state.check_invariants();
        }
        let hash = self.committed.state.hash();
        if !core.checkers.history.is_known(entry.index) {
            core.checkers.history.begun(core.now, entry.term);
            for operation in &decoded.operations {
                if let Some(Kind::LaunchTask(it)) = &operation.kind
                    && let Some(task) = &it.task
                {
                    let verdict = core.checkers.tasks.logged(&task.task_id);
                    core.judge("history", verdict);
                }
                if let Some(Kind::RemoveFramework(it)) = &operation.kind {
                    let (now, id) = (core.now, &it.framework_id);
                    core.checkers.tasks.framework_removed(now, id);
                }
            }
            let verdict = core
                .checkers
                .durability
                .committed(body.id, entry.index, decided);
            core.judge("durability", verdict);
        }
        let verdict = core.checkers.history.applied(
            body.number,
            entry.index,
            decided,
            bytes_hash(&entry.data),
            hash,
        );
        core.judge("history", verdict);
        if self.raft.office.term() == Some(entry.term) {
            let control = Control::Committed {
                term: entry.term,
                sequence: entry.sequence,
            };
            self.control(body, core, control);
        }
        Ok(())
    }

    fn send_raft(&mut self, body: &mut Body, core: &mut Core, message: Outgoing) {
        let (to, ticket) = (message.to, message.ticket);
        let verdict = core.checkers.durability.leaves(body.id, &message.bytes);
        core.judge("durability", verdict);
        let sent = core.send_raft(body.id, message);
        if ticket.is_some() {
            note!(core, body.host(), "promises rows to node {to}");
            match sent {
                true => self.promised(body, core, to),
                false => {
                    let event = Event::RowsReport {
                        peer: to,
                        arrived: false,
                    };
                    body.later(core, SECOND, event);
                }
            }
        }
    }

    /// Tells the sender of a ticket what became of its rows.
    pub(super) fn report_rows(&self, body: &Body, core: &mut Core, to: NodeId, arrived: bool) {
        let Some(host) = core.nodes.get(&to).copied() else {
            return;
        };
        let cut = core.net.is_cut(body.host(), Host::Master(host));
        let delay = core.net.delay() + if cut { 2 * SECOND } else { 0 };
        let event = Event::RowsReport {
            peer: body.id,
            arrived: arrived && !cut,
        };
        let life = core.life(host);
        core.after(delay, WorldEvent::Master(host, life, event));
    }

    // ------------------------------------------------------------ the log's thread

    /// Begins to write what waits, unless a write is under way or must wait for rows.
    pub(super) fn write_log(&mut self, body: &mut Body, core: &mut Core) {
        if self.raft.writing > 0 || self.raft.log_queue.is_empty() {
            return;
        }
        self.raft.writing = self.raft.log_queue.len().min(MAX_GROUP);
        let group = self.raft.log_queue.iter().take(self.raft.writing);
        let synced = group.clone().any(|it| it.batch.must_sync);
        for persist in group {
            for (index, bytes) in &persist.batch.entries {
                core.trace.word(*index);
                core.trace.bytes(bytes);
            }
        }
        let delay = match synced {
            true => body.sync(core),
            false => (core.random.between(10_000, 60_000) * body.slow).min(LONGEST),
        };
        body.busy_until = core.now + delay;
        body.later(core, delay, Event::LogWritten);
    }

    pub(super) fn log_written(&mut self, body: &mut Body, core: &mut Core) -> Result<(), Fatal> {
        if body.full {
            return Err(Fatal("no space left on the log's disk".to_owned()));
        }
        let count = std::mem::take(&mut self.raft.writing);
        let group: Vec<Persist> = self.raft.log_queue.drain(..count).collect();
        let Some(number) = group.last().map(|it| it.number) else {
            return Ok(());
        };
        let synced = group.iter().any(|it| it.batch.must_sync);
        let batches = group.into_iter().map(|it| it.batch).collect();
        if synced && body.fail_sync.is_some() {
            // Nobody knows what is on the disk now.
            body.log.0.borrow_mut().write(batches, false);
            return Err(Fatal("a sync of the log failed".to_owned()));
        }
        body.log.0.borrow_mut().write(batches, synced);
        self.tell(body, core, Input::Written(number))?;
        self.write_log(body, core);
        Ok(())
    }

    // ------------------------------------------------------------ the machine's end

    /// Proposes an entry of the term, or ends the leadership that decided it.
    pub(super) fn propose(
        &mut self,
        body: &mut Body,
        core: &mut Core,
        term: u64,
        sequence: u64,
        entry: Bytes,
    ) -> Result<(), Fatal> {
        let bytes = entry.len();
        match self.raft.office.next(term, bytes, MAX_IN_FLIGHT) {
            Ok(next) => {
                assert_eq!(
                    next, sequence,
                    "the log and the machine's thread count proposals alike"
                );
                self.raft.office.proposed(bytes);
                let input = Input::Propose {
                    term,
                    sequence,
                    entry,
                };
                self.tell(body, core, input)
            }
            Err(_) => {
                self.control(body, core, Control::Deposed);
                self.raft.office.give_up(term);
                self.turn(body, core)
            }
        }
    }

    /// Asks whether this master still leads.
    pub(super) fn confirm(
        &mut self,
        body: &mut Body,
        core: &mut Core,
        term: u64,
        round: u64,
    ) -> Result<(), Fatal> {
        self.raft.office.confirm(term, round);
        self.turn(body, core)
    }
}

fn tell_people(body: &Body, core: &mut Core, news: News) {
    match news {
        News::Unrest(cause) => note!(
            core,
            body.host(),
            "begins an election or is in one: {}",
            cause.name()
        ),
        News::DiskHangs(next) => {
            note!(
                core,
                body.host(),
                "hands over to node {next}: its disk hangs"
            );
        }
        News::Refused { term, error } => {
            note!(
                core,
                body.host(),
                "a proposal of term {term} was refused: {error}"
            );
        }
        // A node that is no member any more may go on sending for a while, and others may take this
        // one for the node that this host was before its disk was lost.
        News::Dropped(StepError::Stranger { .. } | StepError::NotForMe { .. }) => {}
        News::Dropped(error) => core.violate("raft", error.to_string()),
    }
}
