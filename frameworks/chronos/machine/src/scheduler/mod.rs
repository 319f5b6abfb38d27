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
mod completion;
pub mod demand;
mod due_queue;
mod invariants;
mod offers;
mod queue;
mod reconcile;
mod records;
mod recovery;
mod session;
mod statuses;
mod store;
mod timers;
mod workflows;

use crate::{
    ChronosSettings,
    command::{ChronosCommand, ChronosReply},
    graph::JobName,
    runs::{CompletionPolicy, Run, RunId},
    state::{ChronosState, ChronosView, JobActivity},
};
use imbl::{OrdMap, OrdSet};
use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    mem,
};
use tepui_driver_machine::{
    Instant, InvalidRecord, Now, Scheduler, SchedulerInput, SchedulerOutput, StorageQuota,
    StoredRecord, Timestamp, kill_queue::KillQueue, offer_demand::OfferDemand, wire,
};

/// So many runs are changed in one step, or fewer large ones. What is left follows at once, in the next one: steps are stored as a
/// whole, and have to fit.
const STEP_WORK_BUDGET: usize = 1000;

/// From so many of a hundred bytes of the quota on jobs that are due are held, no run that is over is kept, and few news wait
/// for owners: runs that are there, and their children, need the rest.
const DEFER_RUNS_QUOTA_PERCENT: u64 = 90;

/// So many tasks are being ended at a time.
const MAX_CONCURRENT_KILLS: usize = 1000;

/// Decides for all jobs. See the module.
pub struct ChronosScheduler {
    settings: ChronosSettings,
    state: ChronosState,
    /// When the next run of each job is due.
    due_queue: due_queue::DueQueue,
    /// Where something may have to be done: looked at before the step ends.
    dirty_jobs: BTreeSet<JobName>,
    /// Those for which the last steps had no time: they come first.
    backlog: BTreeSet<JobName>,
    /// There was no room for another run of these.
    deferred_jobs: OrdSet<JobName>,
    /// Nor for what comes of a launch.
    is_launch_blocked: bool,
    /// Of these a run has ended: older ones may be forgotten, once a step for all that end in it.
    jobs_to_prune: BTreeSet<JobName>,
    activity: OrdMap<JobName, JobActivity>,
    /// So many runs have never had a task, and will grow by what is said of it.
    unstarted_runs: u64,
    workflows: workflows::WorkflowIndex,
    /// Runs that could start at once.
    launch_queue: queue::RunQueue,
    /// What such a run needs.
    demands: demand::DemandCache,
    /// Runs by the ids of their tasks.
    runs_by_task: BTreeMap<String, RunId>,
    /// Runs that will have lasted for too long some time.
    deadlines: BTreeMap<RunId, reconcile::RunDeadline>,
    session: session::SubscriptionState,
    /// The time of the newest of this leadership.
    last_notification_at: Option<Timestamp>,
    kills: KillQueue,
    offer_demand: OfferDemand,
    /// Roles of jobs that have one of their own, and of how many.
    role_ref_counts: BTreeMap<String, usize>,
    timers: timers::ChronosTimerQueue,
    /// Makes random choices: of this leadership alone.
    seed: u64,
    /// The time of the step under way.
    now: Now,
    work_budget: usize,
    quota: StorageQuota,
    changes: store::ChangedKeys,
    output: SchedulerOutput<ChronosReply, Infallible>,
}

impl Scheduler for ChronosScheduler {
    type Settings = ChronosSettings;
    type Command = ChronosCommand;
    type Reply = ChronosReply;
    /// Owners are told what is stored for them ([`News`](crate::news::News)), and pages see the view.
    type Event = Infallible;
    type View = ChronosView;

    const FORMAT_VERSION: u32 = 1;

    fn recover(
        settings: ChronosSettings,
        records: Vec<StoredRecord>,
        now: Now,
        seed: u64,
    ) -> Result<ChronosScheduler, InvalidRecord> {
        recovery::recover(settings, records, now, seed)
    }

    fn step(
        &mut self,
        now: Now,
        input: SchedulerInput<ChronosCommand>,
    ) -> SchedulerOutput<ChronosReply, Infallible> {
        self.detect_clock_rewind(now);
        self.now = now;
        self.work_budget = STEP_WORK_BUDGET;
        if self.backlog.is_empty() {
            self.backlog = mem::take(&mut self.dirty_jobs);
        }
        if self.can_resume_deferred() {
            self.resume_deferred();
        }
        let mut offers = Vec::new();
        match input {
            SchedulerInput::Tick => {}
            SchedulerInput::Subscribed {
                framework_id,
                region,
            } => self.handle_subscribed(framework_id, region),
            SchedulerInput::Disconnected => self.handle_disconnected(),
            SchedulerInput::FrameworkRejected(reason) => {
                self.offer_demand.handle_rejection(&reason, now.monotonic)
            }
            SchedulerInput::Offers(received) => offers = received,
            // Offers are used or declined in the step in which they come.
            SchedulerInput::Rescind(_) => {}
            // What it had is told run by run.
            SchedulerInput::AgentLost(_) => {}
            SchedulerInput::StatusUpdate(status) => self.handle_status_update(&status),
            SchedulerInput::Command(request_id, command) => {
                let reply = self.handle_command(command);
                self.output.replies.push((request_id, reply));
            }
        }
        self.fire_timers();
        self.reconcile_dirty_jobs();
        if !offers.is_empty() {
            self.match_offers(offers);
            self.reconcile_dirty_jobs();
        }
        let idle_roles = self
            .offer_demand
            .roles()
            .filter(|it| !self.launch_queue.has_runs_for_role(it));
        for role in idle_roles.cloned().collect::<Vec<_>>() {
            self.offer_demand
                .stop_requesting_offers(&role, now.monotonic);
        }
        self.prune_history();
        self.emit_due_calls();
        self.persist_changes();
        mem::take(&mut self.output)
    }

    fn next_deadline(&self) -> Option<Instant> {
        if !self.dirty_jobs.is_empty() || !self.backlog.is_empty() || self.can_resume_deferred() {
            return Some(self.now.monotonic);
        }
        let call_deadlines = match self.session.is_subscribed {
            true => [
                self.kills.next_deadline(),
                self.offer_demand.next_deadline(),
            ],
            false => [None, None],
        };
        let timer_deadlines = [
            self.timers.next_deadline(),
            self.due_queue.next_deadline(self.now),
        ];
        call_deadlines
            .into_iter()
            .chain(timer_deadlines)
            .flatten()
            .min()
    }

    fn framework_info(&self) -> wire::FrameworkInfo {
        let mut info = session::framework_info(&self.settings);
        info.roles = self.offer_demand.subscribed_roles().cloned().collect();
        info
    }

    fn view(&self) -> ChronosView {
        ChronosView {
            state: self.state.clone(),
            activity: self.activity.clone(),
            demand: self.demands.clone(),
            rejected_roles: self.offer_demand.rejected_roles().clone(),
            launch_blocker: self.quota.launch_blocker(0),
            quota_blocked_jobs: self.deferred_jobs.clone(),
            framework_id: self.session.framework_id.clone(),
        }
    }

    fn storage_quota(&mut self) -> &mut StorageQuota {
        &mut self.quota
    }
}

impl ChronosScheduler {
    /// Does what time is ripe for.
    fn fire_timers(&mut self) {
        while let Some(job) = self.due_queue.pop_due(self.now.wall) {
            self.dirty_jobs.insert(job);
        }
        while let Some(timer) = self.timers.pop_expired(self.now.monotonic) {
            match timer {
                timers::ChronosTimer::Job(job) => drop(self.dirty_jobs.insert(job)),
                timers::ChronosTimer::ReconcileTasks => self.reconcile_tasks(),
            }
        }
    }

    /// Looks at every job whose runs may need something, until none does, or enough is done for one step.
    fn reconcile_dirty_jobs(&mut self) {
        while self.work_budget > 0
            && let Some(name) = self
                .backlog
                .pop_first()
                .or_else(|| self.dirty_jobs.pop_first())
        {
            self.work_budget -= 1;
            self.reconcile_job(&name);
        }
    }

    /// About so many bytes are still to come of what has begun: of this step, and of runs that wait for their first task.
    fn pending_bytes(&self) -> u64 {
        self.changes.estimated_bytes() + self.unstarted_runs * store::ESTIMATED_RUN_BYTES
    }

    /// Whether there is no room for runs of jobs that are due.
    fn is_quota_nearly_full(&self) -> bool {
        self.quota
            .would_exceed_percent(DEFER_RUNS_QUOTA_PERCENT, self.pending_bytes())
    }

    fn can_resume_deferred(&self) -> bool {
        let can_create_runs = !self.deferred_jobs.is_empty() && !self.is_quota_nearly_full();
        can_create_runs || self.is_launch_blocked && self.quota.launch_blocker(0).is_none()
    }

    /// What there was no room for is started now.
    fn resume_deferred(&mut self) {
        if !self.is_quota_nearly_full() {
            self.dirty_jobs.extend(mem::take(&mut self.deferred_jobs));
        }
        self.is_launch_blocked = false;
        for role in self.launch_queue.roles() {
            self.offer_demand.request_offers(role, self.now.monotonic);
        }
    }

    /// What a job says about the end of a run. A removed one says nothing.
    fn completion_policy(&self, run: &Run) -> CompletionPolicy {
        let job = self.state.jobs.get(&run.id.job);
        job.map_or_else(CompletionPolicy::default, |it| CompletionPolicy {
            retries: u32::try_from(it.retries).unwrap_or(0),
            retry_delay: it
                .retry
                .delay_after(run.failures, self.settings.failure_retry_delay),
            is_async: it.reported,
            is_soft_error: it.soft_error,
        })
    }
}

#[cfg(test)]
mod stored_format_tests;
