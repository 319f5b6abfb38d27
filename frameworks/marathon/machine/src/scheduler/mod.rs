//! The machine of services: asks and statuses in, rows and calls out.
//!
//! A step does one thing and then puts things in order: [`Services::settle`] looks at every app whose
//! instances may not be as wanted, and moves them towards that by one rule (`tend`). What is wanted is the
//! app's [`Duty`](desk::Duty), which the deployment that touches the app gives it (`deploy`); without one it
//! is the app's definition. So nothing depends on what happened before, and a new leader goes on from
//! the rows alone.
//!
//! | file | what it does |
//! |---|---|
//! | `asks` | takes what clients want, and makes deployments of it |
//! | `cancel`, `kill` | goes back; ends instances by name |
//! | `plan`, `deploy` | the steps of a deployment, and how it goes through them |
//! | `desk`, `roster` | what is wanted of an app, and its instances in order |
//! | `tend`, `rollout` | makes, ends and replaces instances |
//! | `offers`, `seats` | launches those that wait |
//! | `hunger`, `roles` | who wants offers, and under which roles |
//! | `claims`, `leftovers` | what is reserved for them, and for those that are gone |
//! | `statuses`, `health`, `lost` | what became of tasks |
//! | `check`, `capacity` | what must always hold |
//! | `ledger`, `rows`, `birth` | the only ways to change what is stored |

mod commands;
mod recovery;
mod cancel;
pub mod upgrade_invariants;
mod invariants;
mod reservations;
mod deploy;
mod app_state;
mod health;
mod history;
mod launch_queue;
mod ids;
mod kill;
mod store;
mod orphaned_reservations;
mod unreachable;
mod offers;
mod launch_backoff;
mod plan;
mod task_reconciliation;
mod roles;
mod rollout;
mod instance_index;
mod records;
mod placement;
mod statuses;
mod reconcile_instances;
mod timers;

use crate::{
    Ask, DeploymentId, Instance, Note, PathId, Reply, Settings, State, Version,
    command::Confidential,
    event::Event,
    state::{Queued, View},
};
use app_state::Desk;
use ids::Ids;
use imbl::OrdMap;
use store::Touched;
use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    sync::Arc,
};
use tepui_driver_machine::{
    Input, Moment, Output, Room, Row, Scheduler, offer_demand::Appetite, kill_queue::Kills,
    scheduler::BadRow,
};
use tepui_model::{time::Instant, wire};
use timers::Timers;

/// So many instances are made, ended or launched in one step. What is left follows at once, in the next
/// one: steps are stored as a whole, and have to fit.
const EFFORT: u32 = 1000;

/// From so many of a hundred bytes of the quota on nobody gets another task.
const AGAIN: u64 = 98;

/// So many tasks are being ended at a time.
const KILLS: usize = 1000;

/// Decides for all services. See the module.
pub struct Services {
    settings: Settings,
    state: State,
    /// For each app that is there, or has instances or a deployment.
    desks: BTreeMap<PathId, Desk>,
    /// Where something may have to be done: looked at before the step ends.
    due: BTreeSet<PathId>,
    /// Apps that a deployment's present step still waits for.
    pending: BTreeMap<DeploymentId, deploy::Pending>,
    /// Deployments whose present step is done.
    ready: BTreeSet<DeploymentId>,
    queue: OrdMap<PathId, Arc<Queued>>,
    secrets: OrdMap<String, Confidential>,
    /// Instances that are gone, and what is reserved for them is still to be given back.
    leftovers: orphaned_reservations::Leftovers,
    session: task_reconciliation::Session,
    kills: Kills,
    appetite: Appetite,
    hunger: launch_queue::Hunger,
    roles: roles::Roles,
    /// Versions of the root group that no deployment leads to any more: they may be forgotten.
    settled: BTreeSet<Version>,
    timers: Timers,
    ids: Ids,
    room: Room,
    /// There was no room for what comes of a launch: offers are asked for again when there is.
    is_held: bool,
    /// The time of the step under way.
    now: Moment,
    effort: u32,
    touched: Touched,
    out: Output<Reply, Note>,
}

impl Scheduler for Services {
    type Settings = Settings;
    type Ask = Ask;
    type Reply = Reply;
    type Note = Note;
    type View = View;

    const FORMAT_VERSION: u32 = 1;

    fn birth(
        settings: Settings,
        rows: Vec<Row>,
        now: Moment,
        seed: u64,
    ) -> Result<Services, BadRow> {
        recovery::services(settings, rows, now, seed)
    }

    fn step(&mut self, now: Moment, input: Input<Ask>) -> Output<Reply, Note> {
        self.now = now;
        self.effort = EFFORT;
        if self.has_room_again() {
            self.is_held = false;
            for role in self.hunger.roles() {
                self.appetite.want(role, now.at);
            }
        }
        let mut hands = Vec::new();
        match input {
            Input::Tick => {}
            Input::Subscribed { framework, region } => self.subscribed(framework, region),
            Input::Disconnected => self.disconnected(),
            Input::Refused(reason) => self.appetite.refuse(&reason, now.at),
            Input::Offers(offers) => hands = self.hands(offers),
            // Offers are used or declined in the step in which they come.
            Input::Rescind(_) => {}
            Input::AgentLost(agent) => self.homes_lost(&agent.value),
            Input::Status(status) => self.hear(&status),
            Input::Ask(ticket, ask) => {
                let reply = self.answer(&ask);
                self.out.reply.push((ticket, reply));
            }
        }
        self.ring();
        self.settle();
        if !hands.is_empty() {
            self.serve(hands);
            self.settle();
        }
        self.speak();
        self.store();
        mem::take(&mut self.out)
    }

    fn next_deadline(&self) -> Option<Instant> {
        if !self.due.is_empty() || !self.ready.is_empty() || self.has_room_again() {
            return Some(self.now.at);
        }
        let spoken = match self.session.is_open {
            true => [self.kills.next_deadline(), self.appetite.next_deadline()],
            false => [None, None],
        };
        spoken
            .into_iter()
            .chain([self.timers.next()])
            .flatten()
            .min()
    }

    fn framework(&self) -> wire::FrameworkInfo {
        let mut info = task_reconciliation::framework_info(&self.settings);
        info.roles = self.appetite.told().cloned().collect();
        info
    }

    fn view(&self) -> View {
        View {
            state: self.state.clone(),
            queue: self.queue.clone(),
            offers: self.session.offers.clone(),
            terms: self.terms(),
            refused: self.appetite.refused().clone(),
            obstacle: self.room.obstacle(0),
            secrets: self.secrets.clone(),
            framework_id: self.session.framework.clone(),
        }
    }

    fn room(&mut self) -> &mut Room {
        &mut self.room
    }
}

impl Services {
    /// Looks at every app whose instances may not be as wanted, until all are, or enough is done for one
    /// step.
    fn settle(&mut self) {
        while self.effort > 0 {
            if let Some(id) = self.ready.pop_first() {
                self.advance(id);
            } else if let Some(id) = self.due.pop_first() {
                self.tend(&id);
            } else {
                break;
            }
        }
    }

    /// Whether there is room for what comes of a launch. What ran before is to run again also when there is none for others:
    /// who had a task, and who replaces one of an app that no deployment works on.
    fn has_room(&self, app: &PathId, instance: Option<&Instance>) -> bool {
        let bytes = self.touched.bytes();
        let had_task = instance.is_some_and(|it| it.incarnation > 0);
        let is_settled = || self.desks.get(app).is_some_and(|it| it.errand.is_none());
        match had_task || is_settled() {
            true => !self.room.would_be_beyond(AGAIN, bytes),
            false => self.room.obstacle(bytes).is_none(),
        }
    }

    fn has_room_again(&self) -> bool {
        self.is_held && self.room.obstacle(0).is_none()
    }

    fn tell(&mut self, event: Event) {
        self.out.tell.push(Note {
            at: self.now.wall,
            event,
        });
    }
}
