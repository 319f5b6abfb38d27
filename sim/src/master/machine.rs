//! The machine's thread: inputs in, log entries and messages out.
//!
//! What is done when is decided by [`Reign`] and [`Rota`], as in production. Here are the thread's
//! clock, what it waits for, panics, and checkers that see everything.

use super::{Body, Event, Fatal, Process};
use crate::{
    core::{Core, Event as WorldEvent},
    trace::{bytes_hash, note},
};
use std::{
    collections::VecDeque,
    panic::{AssertUnwindSafe, catch_unwind},
};
use tepui_allocator::Options as AllocatorOptions;
use tepui_master_machine::{
    Config,
    input::{ConnectionId, Input},
    model::{log, wire},
    outbox::Round,
    output::Outgoing,
    group_commit::{Birth, Flush, Limits, Proposal, Reign},
    fair_queue::{Class, Rota, Turn},
};
use tepui_state::ClusterState;

/// What the raft thread tells this one.
#[derive(Debug)]
pub(super) enum Control {
    Elected { term: u64, state: Box<ClusterState> },
    Deposed,
    Committed { term: u64, sequence: u64 },
    Confirmed { term: u64, round: u64 },
    State { term: u64, state: Box<ClusterState> },
}

/// What the thread owns.
#[derive(Debug, Default)]
pub struct Thread {
    control: VecDeque<Control>,
    pub(super) rota: Rota,
    /// `None` while this master does not lead.
    pub reign: Option<Reign>,
    /// The next step panics.
    pub(crate) panics: bool,
    // A run is on its way.
    woken: bool,
    generation: u64,
}

/// Entries between two that carry the hash of the state, as one in a thousand does in production.
const HASH_EVERY: u32 = 16;

fn config(core: &Core, body: &Body) -> Config {
    let number = body.number;
    let timing = core.shape.timing;
    let span = core::time::Duration::from_nanos;
    Config {
        cluster_id: "simulated".to_owned(),
        incarnation: body.incarnation,
        master_info: wire::MasterInfo {
            hostname: Some(format!("master{number}")),
            port: 5050,
            ..wire::MasterInfo::default()
        },
        heartbeat_interval: span(timing.heartbeat),
        agent_ping_timeout: span(timing.ping),
        max_agent_ping_timeouts: timing.pings,
        agent_reregister_timeout: span(timing.reregister),
        offer_timeout: timing.offer_timeout.map(span),
        allocator: AllocatorOptions {
            allocation_interval: span(timing.allocation),
            ..AllocatorOptions::default()
        },
        allocation_budget: core.shape.limits.allocation,
        // Frameworks have few tasks here.
        removal_budget: 2,
        ..Config::default()
    }
}

impl Process {
    /// The raft thread says something; the machine's thread hears it in its own time.
    pub(super) fn control(&mut self, body: &mut Body, core: &mut Core, control: Control) {
        self.thread.control.push_back(control);
        self.awake(body, core);
    }

    /// An open connection says something.
    pub(super) fn input(
        &mut self,
        body: &mut Body,
        core: &mut Core,
        source: ConnectionId,
        input: Input,
    ) {
        self.thread.rota.push(source, input);
        self.awake(body, core);
    }

    /// A connection says something, and has ended with it.
    pub(super) fn last_input(
        &mut self,
        body: &mut Body,
        core: &mut Core,
        source: ConnectionId,
        input: Input,
    ) {
        self.input(body, core, source, input);
        self.thread.rota.close(source);
    }

    /// A connection that asks one thing.
    pub(super) fn request(
        &mut self,
        body: &mut Body,
        core: &mut Core,
        source: ConnectionId,
        input: Input,
    ) {
        self.thread.rota.connect(source, Class::Client, ());
        self.last_input(body, core, source, input);
    }

    fn awake(&mut self, body: &mut Body, core: &mut Core) {
        if !self.thread.woken {
            self.thread.woken = true;
            // Another thread: what comes meanwhile is in the same drain.
            let delay = core.random.between(5_000, 200_000);
            body.later(core, delay, Event::Run);
        }
    }

    pub(super) fn wake(
        &mut self,
        generation: u64,
        body: &mut Body,
        core: &mut Core,
    ) -> Result<(), Fatal> {
        match generation == self.thread.generation && !self.thread.woken {
            true => self.run(body, core),
            false => Ok(()),
        }
    }

    /// One wait, one entry.
    pub(super) fn run(&mut self, body: &mut Body, core: &mut Core) -> Result<(), Fatal> {
        self.thread.woken = false;
        match self.thread.reign {
            None => self.follow(body, core)?,
            Some(_) => self.lead(body, core)?,
        }
        let reign = self.thread.reign.as_ref();
        let is_paused = reign.is_some_and(Reign::is_paused);
        let deadline = reign.and_then(Reign::next_deadline);
        if !self.thread.control.is_empty() || (!is_paused && !self.thread.rota.is_empty()) {
            self.awake(body, core);
        }
        if let Some(at) = deadline {
            self.thread.generation += 1;
            // Not at once: a thread that wakes for a time wakes a little later.
            let due = body.rings(core, at).max(core.now + 1_000);
            let event = Event::Wake(self.thread.generation);
            core.at(due, WorldEvent::Master(body.number, body.life, event));
        }
        Ok(())
    }

    /// Without a machine: waits for an election, and drops what clients say.
    fn follow(&mut self, body: &mut Body, core: &mut Core) -> Result<(), Fatal> {
        // Their connections were closed when the leadership ended. Here an ACCEPT of more than two
        // tasks is a long one.
        self.thread.rota = Rota::default().slicing(2);
        while let Some(control) = self.thread.control.pop_front() {
            if let Control::Elected { term, state } = control {
                return self.begin_term(body, core, term, *state);
            }
        }
        Ok(())
    }

    /// With a machine: everything that waits, up to a limit, as one entry.
    fn lead(&mut self, body: &mut Body, core: &mut Core) -> Result<(), Fatal> {
        let is_paused = self.thread.reign.as_ref().is_some_and(Reign::is_paused);
        loop {
            if let Some(control) = self.thread.control.pop_front() {
                if self.obey(body, core, control)? {
                    return Ok(());
                }
                continue;
            }
            let reign = self.thread.reign.as_ref();
            if is_paused || reign.is_none_or(|it| it.is_over() || it.is_full()) {
                break;
            }
            let Some(Turn { source, inputs, .. }) = self.thread.rota.turn() else {
                break;
            };
            if std::mem::take(&mut self.thread.panics) {
                self.panic(body, core, source, &inputs);
                break;
            }
            for input in inputs {
                self.step(body, core, input);
            }
        }
        let now = body.clock.now(core.now);
        let reign = self.thread.reign.as_ref();
        if reign.is_some_and(|it| it.is_tick_due(now)) {
            self.step(body, core, Input::Tick);
        }
        let Some(reign) = &mut self.thread.reign else {
            return Ok(());
        };
        let (answers, has_time) = (reign.answers(), reign.has_time(now));
        self.leave(body, core, answers);
        match has_time {
            true => Ok(()),
            false => self.end_drain(body, core),
        }
    }

    /// True when the leadership ended, and what was not flushed with it.
    fn obey(&mut self, body: &mut Body, core: &mut Core, control: Control) -> Result<bool, Fatal> {
        let term_of_machine = self.thread.reign.as_ref().map(Reign::term);
        let flush = match control {
            Control::Elected { term, state } => {
                self.end_term(body, core);
                self.begin_term(body, core, term, *state)?;
                return Ok(true);
            }
            Control::Deposed => {
                self.end_term(body, core);
                return Ok(true);
            }
            Control::Committed { term, .. }
            | Control::Confirmed { term, .. }
            | Control::State { term, .. }
                if term_of_machine != Some(term) =>
            {
                return Ok(false);
            }
            Control::Committed { sequence, .. } => {
                let reign = self.thread.reign.as_mut();
                reign.map(|it| it.committed(sequence))
            }
            Control::Confirmed { round, .. } => {
                let reign = self.thread.reign.as_mut();
                reign.map(|it| it.confirmed(Round(round)))
            }
            Control::State { state, .. } => {
                self.succeed(body, core, *state)?;
                None
            }
        };
        if let Some(flush) = flush {
            self.carry_out(body, core, flush)?;
        }
        Ok(false)
    }

    fn begin_term(
        &mut self,
        body: &mut Body,
        core: &mut Core,
        term: u64,
        state: ClusterState,
    ) -> Result<(), Fatal> {
        let (now, wall) = (body.clock.now(core.now), body.clock.wall(core.now));
        let (seed, master_id) = (core.random.next(), core.random.next());
        let birth = Birth {
            term,
            state,
            master_id: format!("m{master_id:016x}"),
            seed,
        };
        let limits = Limits {
            steps: core.shape.limits.drain_steps,
            in_flight_bytes: core.shape.limits.in_flight,
            hash_entries: HASH_EVERY,
            ..Limits::default()
        };
        let reign = Reign::begin(birth, now, wall, config(core, body), limits);
        note!(core, body.host(), "leads term {term}");
        reign.machine().check_invariants();
        core.checkers
            .birth(core.now, body.number, term, reign.machine());
        self.thread.reign = Some(reign);
        self.observe(body, core, 0);
        self.end_drain(body, core)?;
        self.born(body, core);
        self.awake(body, core);
        Ok(())
    }

    fn end_term(&mut self, body: &mut Body, core: &mut Core) {
        if self.thread.reign.take().is_some() {
            note!(core, body.host(), "throws its machine away");
        }
        core.checkers.death(body.number);
        self.unborn(body, core);
        self.close_all(core);
    }

    fn step(&mut self, body: &mut Body, core: &mut Core, input: Input) {
        let Some(reign) = &mut self.thread.reign else {
            return;
        };
        let (now, wall) = (body.clock.now(core.now), body.clock.wall(core.now));
        let seen = reign.undecided().len();
        reign.step(now, wall, input);
        if core.is_sample() {
            reign.machine().check_invariants();
        }
        self.observe(body, core, seen);
    }

    /// A step panics. Its connection is closed, and what else waited on it is not stepped.
    fn panic(&mut self, body: &mut Body, core: &mut Core, source: ConnectionId, inputs: &[Input]) {
        let Some(reign) = &mut self.thread.reign else {
            return;
        };
        note!(core, body.host(), "panics in a step of {source:?}");
        let (now, wall) = (body.clock.now(core.now), body.clock.wall(core.now));
        let injected = Input::InjectPanic {
            connection: Some(source),
        };
        let stepped = catch_unwind(AssertUnwindSafe(|| reign.step(now, wall, injected)));
        if stepped.is_ok() {
            core.violate("panic", "an injected panic is none".to_owned());
        }
        if let Some(input) = inputs.first() {
            reign.survive(source, input);
        }
        let waited = self.thread.rota.discard(source);
        let waited = waited.into_iter().flat_map(|it| it.inputs);
        for input in inputs.iter().cloned().chain(waited) {
            self.refuse(body, core, source, &input);
        }
    }

    /// Another machine takes the place of one that panicked.
    fn succeed(
        &mut self,
        body: &mut Body,
        core: &mut Core,
        state: ClusterState,
    ) -> Result<(), Fatal> {
        // Watches are begun again by their clients.
        self.close_watches(core);
        if let Some(reign) = &mut self.thread.reign {
            let (now, wall) = (body.clock.now(core.now), body.clock.wall(core.now));
            reign.succeed(state, now, wall, config(core, body));
            reign.machine().check_invariants();
            note!(core, body.host(), "is born again");
        }
        core.checkers.offers.birth(body.number);
        self.observe(body, core, 0);
        self.end_drain(body, core)
    }

    /// The checkers see what steps decided since `seen`, and the state after it.
    fn observe(&mut self, body: &Body, core: &mut Core, seen: usize) {
        let Some(reign) = &self.thread.reign else {
            return;
        };
        for output in &reign.undecided()[seen..] {
            let wrong = core
                .checkers
                .decided(core.now, body.number, reign.machine(), output);
            for (checker, text) in wrong {
                core.violate(checker, text);
            }
        }
    }

    /// Makes an entry of what was decided.
    fn end_drain(&mut self, body: &mut Body, core: &mut Core) -> Result<(), Fatal> {
        let Some(reign) = &mut self.thread.reign else {
            return Ok(());
        };
        let undecided = reign.undecided();
        if core.trace.is_read() {
            let operations = undecided.iter().flat_map(|it| &it.log);
            let text: Vec<String> = operations.map(describe).collect();
            if !text.is_empty() {
                note!(core, body.host(), "decides {}", text.join("; "));
            }
        }
        let sent: Vec<Outgoing> = undecided.iter().flat_map(|it| it.send.clone()).collect();
        let flush = reign.flush(body.clock.now(core.now));
        let (term, sequence) = (reign.term(), reign.sequence());
        if let Some(hash) = reign.hash() {
            core.checkers.history.decided((term, sequence), hash);
        }
        core.checkers
            .outbox
            .pushed(core.now, body.number, term, sequence, &sent);
        self.carry_out(body, core, flush)
    }

    fn leave(&mut self, body: &mut Body, core: &mut Core, messages: Vec<Outgoing>) {
        for outgoing in &messages {
            let verdict = core.checkers.left(core.now, body.number, outgoing);
            core.judge("outbox", verdict);
        }
        self.deliver(body, core, messages);
    }

    /// Does what a leadership wants done, in its order.
    fn carry_out(&mut self, body: &mut Body, core: &mut Core, flush: Flush) -> Result<(), Fatal> {
        let Some(term) = self.thread.reign.as_ref().map(Reign::term) else {
            return Ok(());
        };
        if let Some(Proposal { sequence, entry }) = flush.propose {
            core.trace.word(bytes_hash(&entry));
            self.propose(body, core, term, sequence, entry)?;
        }
        self.leave(body, core, flush.leave);
        if let Some(round) = flush.confirm {
            self.confirm(body, core, term, round.0)?;
        }
        if let Some((sequence, state)) = flush.share {
            self.committed.share((term, sequence), state);
        }
        if flush.ask_state {
            let state = Box::new(self.committed.state.clone());
            self.control(body, core, Control::State { term, state });
        }
        Ok(())
    }
}

/// An operation in a line: its name and what it is about.
fn describe(operation: &log::Operation) -> String {
    let Some(kind) = &operation.kind else {
        return "nothing".to_owned();
    };
    let text = format!("{kind:?}");
    let name = text.split(['(', ' ']).next().unwrap_or_default();
    let mut about = Vec::new();
    for field in [
        "framework_id: \"",
        "agent_id: \"",
        "task_id: \"",
        "state: ",
        "up_to: ",
        "sequence: ",
    ] {
        if let Some(rest) = text.split(field).nth(1) {
            about.extend(rest.split(['"', ',', ' ']).next());
        }
    }
    format!("{name} {}", about.join(" "))
}
