//! What a scheduler of ours decides about, be it services or jobs.

use crate::{core::Core, network::Host, random::Random, trace::note, workload::Style};
use std::convert::Infallible;
use tepui_driver_machine::{
    BadRow, Input, Instant, Journal, Moment, Outcome, Row, Said, Scheduler, Ticket, Write,
};
use tepui_model::wire::{self, scheduler::Call};
use tepui_state::ClusterState;

/// What happens to a scheduler, but for what people want of it.
pub(in super::super) type Happening = Input<Infallible>;

/// A machine of production, and all that has to be known of it here.
pub(in super::super) trait Trade: Scheduler<Ask: Clone> + 'static {
    /// The checker that judges it.
    const CHECKER: &'static str;

    /// Flags, divided by about as much as the masters' are.
    fn settings(style: &Style, principal: String) -> Self::Settings;

    /// What somebody wants next, if anything.
    fn wish(random: &mut Random, style: &Style, view: &Self::View) -> Option<Self::Ask>;

    /// A client is told this.
    fn answered(core: &mut Core, framework: usize, reply: &Self::Reply);

    /// Readers see this from now on.
    fn shown(core: &mut Core, framework: usize, view: &Self::View);

    /// A new leader knows this.
    ///
    /// # Errors
    /// Something is forgotten.
    fn born(core: &Core, framework: usize, view: &Self::View) -> Result<(), String>;

    /// A step has made the second of the first, perhaps because somebody wanted it.
    ///
    /// # Errors
    /// It may not.
    fn moved(ask: Option<&Self::Ask>, from: &Self::View, to: &Self::View) -> Result<(), String>;

    /// Tables agree, or it panics.
    fn check(&self);

    /// What there are tasks for.
    fn works(view: &Self::View) -> Vec<Work>;

    /// What a task is for; `None`: nothing that is known any more.
    fn work(view: &Self::View, task_id: &str) -> Option<String>;

    /// What it still waits for, when nothing keeps it from what it has to do. `next` is what the next leader would
    /// know.
    fn unsettled(scene: &Scene<'_>, view: &Self::View, next: &Self::View) -> Option<String>;
}

/// Something that has a task.
#[derive(Debug)]
pub(in super::super) struct Work {
    /// Names it; it has one task at a time.
    pub name: String,
    pub task_id: String,
    pub agent_id: String,
    pub hostname: String,
    /// Its agent is not reached.
    pub is_lost: bool,
}

/// Where something is looked at.
pub(in super::super) struct Scene<'a> {
    pub core: &'a Core,
    pub state: &'a ClusterState,
    /// Agents that can be used.
    pub agents: usize,
    pub now: Moment,
}

/// What a step has led to.
#[derive(Debug)]
pub(super) struct Decided {
    pub store: Option<Vec<Write>>,
    pub calls: Vec<Call>,
}

/// A machine with its journal, whatever it decides about.
pub(super) trait Mind {
    fn next_deadline(&self) -> Option<Instant>;
    fn is_full(&self) -> bool;
    fn info(&self) -> wire::FrameworkInfo;
    /// Something happens.
    fn hear(&mut self, core: &mut Core, now: Moment, happening: Happening) -> Decided;
    /// What it wanted to be stored is.
    fn stored(&mut self, core: &mut Core, now: Moment) -> Decided;
    /// Somebody wants something; `None`: nobody does.
    fn wish(
        &mut self,
        core: &mut Core,
        now: Moment,
        random: &mut Random,
        style: &Style,
    ) -> Option<Decided>;
    fn works(&self) -> Vec<Work>;
    fn work(&self, task_id: &str) -> Option<String>;
    /// What it still waits for. `rows` is what is stored.
    fn unsettled(&self, scene: &Scene<'_>, style: &Style, rows: Vec<Row>) -> Option<String>;
}

/// The machine of one leadership.
struct Leading<S: Trade> {
    framework: usize,
    journal: Journal<S>,
    tickets: u64,
}

/// A new leader, from what is stored, and what it does first.
pub(super) fn born<S: Trade>(
    core: &mut Core,
    framework: usize,
    settings: S::Settings,
    rows: Vec<Row>,
    now: Moment,
    seed: u64,
) -> Result<(Box<dyn Mind>, Decided), BadRow> {
    let (journal, outcome) = Journal::<S>::birth(settings, rows, now, seed)?;
    let verdict = S::born(core, framework, &journal.machine().view());
    core.judge(S::CHECKER, verdict);
    let leading = Leading {
        framework,
        journal,
        tickets: 0,
    };
    let decided = leading.said(core, outcome);
    Ok((Box::new(leading), decided))
}

impl<S: Trade> Leading<S> {
    /// Readers and clients hear of it; the rest is left to whoever runs this.
    fn said(&self, core: &mut Core, outcome: Outcome<S>) -> Decided {
        let Said {
            call, reply, view, ..
        } = outcome.say;
        for (_, reply) in reply {
            note!(core, Host::Framework(self.framework), "answers {reply:?}");
            S::answered(core, self.framework, &reply);
        }
        if let Some(view) = view {
            S::shown(core, self.framework, &view);
        }
        Decided {
            store: outcome.store,
            calls: call,
        }
    }

    fn step(&mut self, core: &mut Core, now: Moment, input: Input<S::Ask>) -> Decided {
        let ask = match &input {
            Input::Ask(_, ask) => Some(ask.clone()),
            _ => None,
        };
        let before = self.journal.machine().view();
        let outcome = self.journal.step(now, input);
        let verdict = S::moved(ask.as_ref(), &before, &self.journal.machine().view());
        core.judge(S::CHECKER, verdict);
        if core.is_sample() {
            self.journal.machine().check();
        }
        self.said(core, outcome)
    }
}

impl<S: Trade> Mind for Leading<S> {
    fn next_deadline(&self) -> Option<Instant> {
        self.journal.next_deadline()
    }

    fn is_full(&self) -> bool {
        self.journal.is_full()
    }

    fn info(&self) -> wire::FrameworkInfo {
        self.journal.machine().framework()
    }

    fn hear(&mut self, core: &mut Core, now: Moment, happening: Happening) -> Decided {
        let input = match happening {
            Input::Tick => Input::Tick,
            Input::Subscribed { framework, region } => Input::Subscribed { framework, region },
            Input::Disconnected => Input::Disconnected,
            Input::Refused(reason) => Input::Refused(reason),
            Input::Offers(offers) => Input::Offers(offers),
            Input::Rescind(offer) => Input::Rescind(offer),
            Input::AgentLost(agent) => Input::AgentLost(agent),
            Input::Status(status) => Input::Status(status),
            Input::Ask(_, never) => match never {},
        };
        self.step(core, now, input)
    }

    fn stored(&mut self, core: &mut Core, now: Moment) -> Decided {
        let outcome = self.journal.stored(now.at);
        self.said(core, outcome)
    }

    fn wish(
        &mut self,
        core: &mut Core,
        now: Moment,
        random: &mut Random,
        style: &Style,
    ) -> Option<Decided> {
        if self.journal.is_full() {
            return None;
        }
        let ask = S::wish(random, style, &self.journal.machine().view())?;
        let host = Host::Framework(self.framework);
        note!(core, host, "is asked for {ask:?}");
        self.tickets += 1;
        Some(self.step(core, now, Input::Ask(Ticket(self.tickets), ask)))
    }

    fn works(&self) -> Vec<Work> {
        S::works(&self.journal.machine().view())
    }

    fn work(&self, task_id: &str) -> Option<String> {
        S::work(&self.journal.machine().view(), task_id)
    }

    fn unsettled(&self, scene: &Scene<'_>, style: &Style, rows: Vec<Row>) -> Option<String> {
        let settings = S::settings(style, String::new());
        let next = match Journal::<S>::birth(settings, rows, scene.now, 0) {
            Ok((journal, _)) => journal.machine().view(),
            Err(bad) => return Some(bad.to_string()),
        };
        let view = self.journal.machine().view();
        S::unsettled(scene, &view, &next)
    }
}
