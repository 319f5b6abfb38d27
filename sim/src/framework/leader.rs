//! A scheduler of ours, for services or for jobs: its machine and its journal are those of production.
//!
//! What stands here is what the shell of our schedulers does (`frameworks/driver/src`): `reign.rs`, which
//! stores what the journal says under the condition that nobody else leads by now, and `way.rs`, which
//! speaks to the masters. Who comes last leads: nobody waits for a lease, so that leaders change sooner
//! than they would.

mod masters;
mod scheduler;

pub(super) use scheduler::{Happening, Scene, Trade, Work};

use super::{Event as FrameworkEvent, Framework, RESTART, state_client::Caller};
use crate::{
    offer_strategies,
    clock::{Clock, MILLI, SECOND},
    core::Core,
    network::{Conn, Frame},
    trace::note,
    workload::Kind,
};
use scheduler::{Decided, Mind};
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    fmt,
    sync::Arc,
};
use tepui_chronos_machine::Jobs;
use tepui_driver_machine::{Input, Moment, Row, Timestamp, Write};
use tepui_marathon_machine::Services;
use tepui_master_machine::{
    input::{Condition, StateRequest, Write as StateWrite, WriteMark},
    output::StateAnswer,
};
use tepui_model::{
    log::AgentState,
    wire::{self, TaskInfo, scheduler::Call},
};
use tepui_state::ClusterState;

/// What the last one has written leads.
const LEADER: &str = "leader";
/// What the machine keeps.
const ROWS: &str = "rows/";
/// Calls that a session takes before others wait.
const CALLS: usize = 256;
/// Steps in which it dies, in a thousand of those that store something.
const DEATHS: u64 = 30;
/// Rows of one answer.
const PAGE: usize = 200;

/// What a scheduler of ours waits for.
#[derive(Debug)]
pub enum Event {
    /// Its call to the state service is to be sent again.
    Again,
    /// What it waits for on this connection has had its time.
    Impatient(Conn),
    /// Its machine is due, at the time for which this was set.
    Wake(u64),
    /// Its session is over, and another one begins.
    Subscribe,
    /// Somebody wants something.
    Ask,
}

/// A process of it.
pub(super) struct Reign {
    caller: Caller,
    office: Office,
    clock: Clock,
    /// What is to be said to the masters.
    calls: VecDeque<Call>,
    /// Agents by their ids, as offers name them.
    agents: BTreeMap<String, usize>,
    wakes_at: u64,
}

/// How far it has come.
enum Office {
    Taking,
    Reading { token: u64, rows: Vec<Row> },
    Leading { token: u64, mind: Box<dyn Mind> },
}

impl fmt::Debug for Reign {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.write_str("Reign")
    }
}

impl Reign {
    fn now(&self, core: &Core) -> Moment {
        let wall = self.clock.wall(core.now).0 * 1000.0;
        Moment {
            at: self.clock.now(core.now),
            wall: Timestamp(wall as i64),
        }
    }

    fn mind(&self) -> Option<&dyn Mind> {
        match &self.office {
            Office::Leading { mind, .. } => Some(&**mind),
            _ => None,
        }
    }

    /// Whether so much waits that events had better wait, too.
    pub fn is_full(&self) -> bool {
        self.calls.len() >= CALLS || self.mind().is_some_and(Mind::is_full)
    }
}

impl Framework {
    /// Who it is to the state service; all that is kept under this name is its own.
    fn account(&self) -> &'static str {
        match self.style.kind {
            Kind::Jobs => "jobs",
            _ => "services",
        }
    }

    /// A process begins: it takes office, and reads what there is.
    pub(super) fn stand(&mut self, core: &mut Core) {
        let first = self.random.index(core.shape.masters);
        let Some(caller) = Caller::new(core, first, self.random.next(), self.account()) else {
            return core.violate("schedulers", "no client can be made".to_owned());
        };
        self.reign = Some(Box::new(Reign {
            caller,
            office: Office::Taking,
            clock: Clock::new(core.now, core.now, 0),
            calls: VecDeque::new(),
            agents: BTreeMap::new(),
            wakes_at: u64::MAX,
        }));
        let writes = vec![StateWrite::Set {
            name: LEADER.into(),
            value: self.life.to_string().into(),
            lease_id: 0,
        }];
        self.ask_state(core, commit(None, writes));
        self.ask_later(core);
    }

    /// Something happens inside of it.
    pub(super) fn work(&mut self, core: &mut Core, event: Event) {
        let me = self.me();
        let Some(reign) = &mut self.reign else {
            return;
        };
        let answer = match event {
            Event::Again => reign.caller.again(core, me),
            Event::Impatient(conn) => reign.caller.impatient(core, me, conn),
            Event::Wake(due) => {
                if reign.wakes_at == due {
                    reign.wakes_at = u64::MAX;
                    self.serve(core, Input::Tick);
                }
                None
            }
            Event::Subscribe => {
                self.open_session(core);
                None
            }
            Event::Ask => {
                self.ask_something(core);
                self.ask_later(core);
                None
            }
        };
        if let Some(answer) = answer {
            self.state_answered(core, answer);
        }
    }

    // ------------------------------------------------------------ the state service

    fn ask_state(&mut self, core: &mut Core, what: StateRequest) {
        let me = self.me();
        let reign = self.reign.as_mut();
        if let Some(answer) = reign.and_then(|it| it.caller.ask(core, me, what)) {
            self.state_answered(core, answer);
        }
    }

    /// Takes a frame that is for it and not for its session, or gives it back.
    pub(super) fn state_frame(
        &mut self,
        core: &mut Core,
        conn: Conn,
        frame: Frame,
    ) -> Option<Frame> {
        let me = self.me();
        let reign = self.reign.as_mut();
        let Some(reign) = reign.filter(|it| it.caller.waits_for(conn)) else {
            return Some(frame);
        };
        if let Some(answer) = reign.caller.frame(core, me, conn, frame) {
            self.state_answered(core, answer);
        }
        None
    }

    fn state_answered(&mut self, core: &mut Core, answer: super::state_client::Answer) {
        let Some(reign) = &mut self.reign else {
            return;
        };
        let now = reign.now(core);
        match (&mut reign.office, answer) {
            (Office::Taking, Ok(StateAnswer::Written { revision: token })) => {
                let rows = Vec::new();
                reign.office = Office::Reading { token, rows };
                self.ask_state(core, list(None));
            }
            (
                Office::Reading { rows, .. },
                Ok(StateAnswer::Variables {
                    variables, more, ..
                }),
            ) => {
                rows.extend(variables.iter().map(|it| Row {
                    name: it.name[ROWS.len()..].to_owned(),
                    value: it.value.clone(),
                }));
                match variables.last().filter(|_| more) {
                    Some(last) => self.ask_state(core, list(Some(last.name.as_str().into()))),
                    None => self.lead(core),
                }
            }
            (Office::Leading { mind, .. }, Ok(StateAnswer::Written { .. })) => {
                let decided = mind.stored(core, now);
                self.perform(core, decided);
            }
            // Somebody else leads, or may lead: nothing that was not stored was said.
            (_, answer) => {
                note!(core, self.host(), "leads no more: {answer:?}");
                self.crash(core);
                self.start_after(core, RESTART);
            }
        }
    }

    /// A new leadership, from what is stored.
    fn lead(&mut self, core: &mut Core) {
        let seed = self.random.next();
        let Some(reign) = &mut self.reign else {
            return;
        };
        let now = reign.now(core);
        let Office::Reading { token, rows } = &mut reign.office else {
            return;
        };
        let (token, rows) = (*token, std::mem::take(rows));
        note!(core, self.host(), "leads, with {} rows", rows.len());
        let (number, principal) = (self.number, self.principal());
        let born = match self.style.kind {
            Kind::Jobs => {
                let settings = Jobs::settings(&self.style, principal);
                scheduler::born::<Jobs>(core, number, settings, rows, now, seed)
            }
            _ => {
                let settings = Services::settings(&self.style, principal);
                scheduler::born::<Services>(core, number, settings, rows, now, seed)
            }
        };
        let (mind, decided) = match born {
            Ok(born) => born,
            Err(bad) => return core.violate("schedulers", bad.to_string()),
        };
        let works = mind.works();
        if let Some(reign) = &mut self.reign {
            reign.office = Office::Leading { token, mind };
        }
        self.recall(core, works);
        self.open_session(core);
        self.perform(core, decided);
    }

    /// Tasks of which the masters may never have heard: who decided them died before it said so.
    fn recall(&mut self, core: &mut Core, works: Vec<Work>) {
        for work in works {
            if core.checkers.tasks.get(&work.task_id).is_none() {
                core.checkers.works.begin(&work.task_id, work.name);
                let task = TaskInfo {
                    task_id: wire::TaskId {
                        value: work.task_id,
                    },
                    agent_id: wire::AgentId {
                        value: work.agent_id,
                    },
                    ..TaskInfo::default()
                };
                let agent = offer_strategies::agent_named(&work.hostname);
                self.expect(core, &task, agent);
            }
        }
    }

    // ------------------------------------------------------------ the machine

    /// Hands the machine what happened.
    pub(super) fn serve(&mut self, core: &mut Core, happening: Happening) {
        let Some(reign) = &mut self.reign else {
            return;
        };
        let now = reign.now(core);
        if let Input::Offers(offers) = &happening {
            let agents = offers.iter();
            let agents = agents.map(|it| (it.agent_id.value.clone(), offer_strategies::agent_of(it)));
            reign.agents.extend(agents);
        }
        let Office::Leading { mind, .. } = &mut reign.office else {
            return;
        };
        let decided = mind.hear(core, now, happening);
        self.perform(core, decided);
    }

    fn perform(&mut self, core: &mut Core, decided: Decided) {
        let Some(reign) = &mut self.reign else {
            return;
        };
        reign.calls.extend(decided.calls);
        let token = match &reign.office {
            Office::Leading { token, .. } => *token,
            _ => return,
        };
        if let Some(writes) = decided.store {
            // It may die in any step: before it has stored anything, or before it says so.
            let dies = !core.healed && self.random.chance(DEATHS);
            let stores = !dies || self.random.chance(500);
            if stores {
                self.ask_state(core, store(token, writes));
            }
            if dies {
                self.crash(core);
                return self.start_after(core, RESTART);
            }
        }
        self.say(core);
        self.wake_later(core);
    }

    fn wake_later(&mut self, core: &mut Core) {
        let me = self.me();
        let Some(reign) = &mut self.reign else {
            return;
        };
        let deadline = reign.mind().and_then(Mind::next_deadline);
        let Some(deadline) = deadline else { return };
        let due = reign.clock.true_time(core.now, deadline);
        let due = due.max(core.now + MILLI / 100);
        if due < reign.wakes_at {
            reign.wakes_at = due;
            let event = FrameworkEvent::Reign(Event::Wake(due));
            me.later(core, due - core.now, event);
        }
    }

    /// The clocks of its machine.
    pub(crate) fn clock(&mut self) -> Option<&mut Clock> {
        self.reign.as_mut().map(|it| &mut it.clock)
    }

    // ------------------------------------------------------------ people

    fn ask_later(&mut self, core: &mut Core) {
        let wait = self.random.between(SECOND / 20, 2 * SECOND);
        self.later(core, wait, FrameworkEvent::Reign(Event::Ask));
    }

    fn ask_something(&mut self, core: &mut Core) {
        let Some(reign) = self.reign.as_mut().filter(|_| !core.quiet) else {
            return;
        };
        let now = reign.now(core);
        let Office::Leading { mind, .. } = &mut reign.office else {
            return;
        };
        if let Some(decided) = mind.wish(core, now, &mut self.random, &self.style) {
            self.perform(core, decided);
        }
    }

    // ------------------------------------------------------------ the end

    /// What it still waits for, when nothing keeps it from what it has to do.
    pub fn unsettled_reign(&self, core: &Core, state: &ClusterState) -> Option<String> {
        let reign = self.reign.as_ref()?;
        let Some(mind) = reign.mind() else {
            return Some(format!("nobody leads framework {}", self.number));
        };
        let is_usable = |it: &tepui_state::Agent| {
            let is_attached = it.state() == AgentState::Admitted && it.disconnected_at_ns.is_none();
            is_attached && !it.deactivated && it.drain.is_none()
        };
        let scene = Scene {
            core,
            state,
            agents: state.agents().filter(|(_, it)| is_usable(it)).count(),
            now: reign.now(core),
        };
        if scene.agents == 0 {
            return None;
        }
        let rows = state.variables(self.account(), ROWS, None);
        let rows = rows.map(|it| Row {
            name: it.name[ROWS.len()..].to_owned(),
            value: it.value.clone(),
        });
        self.unsettled_works(core, &mind.works())
            .or_else(|| mind.unsettled(&scene, &self.style, rows.collect()))
    }

    /// What runs of it is what has to.
    fn unsettled_works(&self, core: &Core, works: &[Work]) -> Option<String> {
        let known = works.iter().filter(|it| !it.is_lost);
        let known: BTreeSet<&String> = known.map(|it| &it.task_id).collect();
        let checkers = &core.checkers;
        let mine = checkers.tasks.iter().map(|it| &it.plan);
        let mine = mine.filter(|it| it.framework == self.number);
        let lives = |it: &&String| checkers.lives.get(it).is_some_and(|it| it.ended.is_none());
        let living: BTreeSet<&String> = mine.map(|it| &it.id).filter(lives).collect();
        (living != known).then(|| format!("{living:?} run, and {known:?} are to"))
    }
}

fn list(after: Option<Arc<str>>) -> StateRequest {
    StateRequest::List {
        prefix: ROWS.into(),
        after,
        limit: PAGE,
    }
}

/// Writes, if this leadership is still the last one.
fn commit(token: Option<u64>, writes: Vec<StateWrite>) -> StateRequest {
    let condition = |version| Condition {
        name: LEADER.into(),
        version,
    };
    StateRequest::Commit {
        conditions: token.map(condition).into_iter().collect(),
        writes,
        mark: WriteMark::default(),
    }
}

fn store(token: u64, writes: Vec<Write>) -> StateRequest {
    let name = |it: &str| format!("{ROWS}{it}").into();
    let writes = writes.into_iter().map(|it| match it {
        Write::Put(row) => StateWrite::Set {
            name: name(&row.name),
            value: row.value,
            lease_id: 0,
        },
        Write::Remove(row) => StateWrite::Expunge { name: name(&row) },
    });
    commit(Some(token), writes.collect())
}
