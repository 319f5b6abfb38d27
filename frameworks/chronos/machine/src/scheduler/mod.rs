//! The machine of jobs: asks and statuses in, rows and calls out.
//!
//! A step does one thing and then puts things in order: [`Jobs::settle`] looks at every job of which a run
//! may have to start, to end or to be given up, and does that by one rule (`tend`), which needs nothing but
//! what is stored. So a new leader goes on from the rows alone.
//!
//! | file | what it does |
//! |---|---|
//! | `asks` | takes what clients want |
//! | `tend` | starts what is due, and looks after runs that are not over |
//! | `ahead` | brings jobs back that a wrong clock has taken into the future |
//! | `ends`, `flows` | what follows from the end of a run: counters, children, history |
//! | `offers`, `queue`, `needs` | launches those that can start |
//! | `statuses`, `session` | what became of tasks; the masters |
//! | `ledger`, `rows`, `birth` | the only ways to change what is stored |
//! | `calendar`, `timers` | when to look again |
//! | `check` | what must always hold |

mod clock_skew;
mod commands;
mod recovery;
mod due_queue;
mod invariants;
mod completion;
mod workflows;
mod store;
pub mod demand;
mod offers;
mod queue;
mod records;
mod session;
mod statuses;
mod reconcile;
mod timers;

use crate::{
    Settings,
    command::{Ask, Reply},
    graph::JobName,
    runs::{Rules, Run, RunId},
    state::{Activity, State, View},
};
use imbl::{OrdMap, OrdSet};
use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    mem,
};
use tepui_driver_machine::{
    BadRow, Input, Instant, Moment, Output, Room, Row, Scheduler, Timestamp, offer_demand::Appetite,
    kill_queue::Kills, wire,
};

/// So many runs are changed in one step, or fewer large ones. What is left follows at once, in the next one: steps are stored as a
/// whole, and have to fit.
const EFFORT: usize = 1000;

/// From so many of a hundred bytes of the quota on jobs that are due are held, no run that is over is kept, and few news wait
/// for owners: runs that are there, and their children, need the rest.
const CROWDED: u64 = 90;

/// So many tasks are being ended at a time.
const KILLS: usize = 1000;

/// Decides for all jobs. See the module.
pub struct Jobs {
    settings: Settings,
    state: State,
    /// When the next run of each job is due.
    calendar: due_queue::Calendar,
    /// Where something may have to be done: looked at before the step ends.
    due: BTreeSet<JobName>,
    /// Those for which the last steps had no time: they come first.
    late: BTreeSet<JobName>,
    /// There was no room for another run of these.
    held: OrdSet<JobName>,
    /// Nor for what comes of a launch.
    is_held: bool,
    /// Of these a run has ended: older ones may be forgotten, once a step for all that end in it.
    ended: BTreeSet<JobName>,
    activity: OrdMap<JobName, Activity>,
    /// So many runs have never had a task, and will grow by what is said of it.
    unbegun: u64,
    flows: workflows::Flows,
    /// Runs that could start at once.
    queue: queue::Queue,
    /// What such a run needs.
    needs: demand::AllNeeds,
    /// Runs by the ids of their tasks.
    tasks: BTreeMap<String, RunId>,
    /// Runs that will have lasted for too long some time.
    deadlines: BTreeMap<RunId, reconcile::Deadline>,
    session: session::Session,
    /// The time of the newest of this leadership.
    last_news: Option<Timestamp>,
    kills: Kills,
    appetite: Appetite,
    /// Roles of jobs that have one of their own, and of how many.
    roles: BTreeMap<String, usize>,
    timers: timers::Timers,
    /// Makes random choices: of this leadership alone.
    seed: u64,
    /// The time of the step under way.
    now: Moment,
    effort: usize,
    room: Room,
    touched: store::Touched,
    out: Output<Reply, Infallible>,
}

impl Scheduler for Jobs {
    type Settings = Settings;
    type Ask = Ask;
    type Reply = Reply;
    /// Owners are told what is stored for them ([`News`](crate::news::News)), and pages see the view.
    type Note = Infallible;
    type View = View;

    const FORMAT_VERSION: u32 = 1;

    fn birth(settings: Settings, rows: Vec<Row>, now: Moment, seed: u64) -> Result<Jobs, BadRow> {
        recovery::jobs(settings, rows, now, seed)
    }

    fn step(&mut self, now: Moment, input: Input<Ask>) -> Output<Reply, Infallible> {
        self.mind_the_clock(now);
        self.now = now;
        self.effort = EFFORT;
        if self.late.is_empty() {
            self.late = mem::take(&mut self.due);
        }
        if self.has_room_again() {
            self.go_on();
        }
        let mut offers = Vec::new();
        match input {
            Input::Tick => {}
            Input::Subscribed { framework, region } => self.subscribed(framework, region),
            Input::Disconnected => self.disconnected(),
            Input::Refused(reason) => self.appetite.refuse(&reason, now.at),
            Input::Offers(them) => offers = them,
            // Offers are used or declined in the step in which they come.
            Input::Rescind(_) => {}
            // What it had is told run by run.
            Input::AgentLost(_) => {}
            Input::Status(status) => self.hear(&status),
            Input::Ask(ticket, ask) => {
                let reply = self.answer(ask);
                self.out.reply.push((ticket, reply));
            }
        }
        self.ring();
        self.settle();
        if !offers.is_empty() {
            self.serve(offers);
            self.settle();
        }
        let roles = self.appetite.roles().filter(|it| !self.queue.wants(it));
        for role in roles.cloned().collect::<Vec<_>>() {
            self.appetite.enough(&role, now.at);
        }
        self.trim();
        self.speak();
        self.store();
        mem::take(&mut self.out)
    }

    fn next_deadline(&self) -> Option<Instant> {
        if !self.due.is_empty() || !self.late.is_empty() || self.has_room_again() {
            return Some(self.now.at);
        }
        let spoken = match self.session.is_open {
            true => [self.kills.next_deadline(), self.appetite.next_deadline()],
            false => [None, None],
        };
        let woken = [self.timers.next(), self.calendar.next_deadline(self.now)];
        spoken.into_iter().chain(woken).flatten().min()
    }

    fn framework(&self) -> wire::FrameworkInfo {
        let mut info = session::framework_info(&self.settings);
        info.roles = self.appetite.told().cloned().collect();
        info
    }

    fn view(&self) -> View {
        View {
            state: self.state.clone(),
            activity: self.activity.clone(),
            needs: self.needs.clone(),
            refused: self.appetite.refused().clone(),
            obstacle: self.room.obstacle(0),
            held: self.held.clone(),
            framework_id: self.session.framework.clone(),
        }
    }

    fn room(&mut self) -> &mut Room {
        &mut self.room
    }
}

impl Jobs {
    /// Does what time is ripe for.
    fn ring(&mut self) {
        while let Some(job) = self.calendar.pop(self.now.wall) {
            self.due.insert(job);
        }
        while let Some(timer) = self.timers.pop(self.now.at) {
            match timer {
                timers::Timer::Job(job) => drop(self.due.insert(job)),
                timers::Timer::Reconcile => self.reconcile(),
            }
        }
    }

    /// Looks at every job whose runs may need something, until none does, or enough is done for one step.
    fn settle(&mut self) {
        while self.effort > 0
            && let Some(name) = self.late.pop_first().or_else(|| self.due.pop_first())
        {
            self.effort -= 1;
            self.tend(&name);
        }
    }

    /// About so many bytes are still to come of what has begun: of this step, and of runs that wait for their first task.
    fn promised(&self) -> u64 {
        self.touched.bytes() + self.unbegun * store::RUN
    }

    /// Whether there is no room for runs of jobs that are due.
    fn is_crowded(&self) -> bool {
        self.room.would_be_beyond(CROWDED, self.promised())
    }

    fn has_room_again(&self) -> bool {
        let has_runs = !self.held.is_empty() && !self.is_crowded();
        has_runs || self.is_held && self.room.obstacle(0).is_none()
    }

    /// What there was no room for is started now.
    fn go_on(&mut self) {
        if !self.is_crowded() {
            self.due.extend(mem::take(&mut self.held));
        }
        self.is_held = false;
        for role in self.queue.roles() {
            self.appetite.want(role, self.now.at);
        }
    }

    /// What a job says about the end of a run. A removed one says nothing.
    fn rules(&self, run: &Run) -> Rules {
        let job = self.state.jobs.get(&run.id.job);
        job.map_or_else(Rules::default, |it| Rules {
            retries: u32::try_from(it.retries).unwrap_or(0),
            delay: it.retry.pause(run.failures, self.settings.failure_retry),
            is_async: it.reported,
            is_soft: it.soft_error,
        })
    }
}

#[cfg(test)]
mod stored_format_tests;
