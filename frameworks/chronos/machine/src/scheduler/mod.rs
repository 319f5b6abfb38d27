//! The scheduler state machine. It consumes commands, offers and status updates, and produces
//! record writes and calls to the master.
//!
//! Each step handles one input and then calls [`ChronosScheduler::reconcile_dirty_jobs`], which
//! visits every job that may have a run to start, kill or give up on. That logic (`reconcile`)
//! depends only on stored state, so a new leader can continue from the records alone.
//!
//! | module | responsibility |
//! |---|---|
//! | `commands` | applies client commands |
//! | `reconcile` | creates due runs and supervises unfinished ones |
//! | `task_sets` | supervises arrays and gangs |
//! | `clock_skew` | rewinds schedules that a wrong clock advanced into the future |
//! | `completion`, `workflows` | handles the end of a run: counters, children, history |
//! | `submissions` | gives scripts their IDs, follows their dependencies, and collects them |
//! | `offers`, `queue`, `demand`, `attempts` | matches ready runs with offers and launches them |
//! | `placement`, `fair_order`, `holds`, `gangs`, `usage` | decides which run gets which offer |
//! | `places` | tells readers the order of the queue |
//! | `requests` | tells the master which runs wait for room |
//! | `statuses`, `session` | handles status updates and the subscription to the master |
//! | `teams` | holds teams to their shares, and stops the jobs of removed teams |
//! | `agent_health` | handles silent agents and suspected partitions |
//! | `store`, `members`, `records`, `recovery` | changes, writes and loads stored state; no other module does |
//! | `due_queue`, `timers` | schedules wake-ups |
//! | `activity` | describes events for the cluster's history |
//! | `invariants` | checks invariants |

mod activity;
mod agent_health;
mod attempts;
mod avoided_agents;
mod chunks;
mod clock_skew;
mod commands;
mod completion;
pub mod demand;
mod due_queue;
mod fair_order;
mod gangs;
mod hand_over;
mod holds;
mod inputs;
mod invariants;
mod members;
mod offers;
mod placement;
pub mod places;
mod queue;
mod reconcile;
mod records;
mod recovery;
mod requests;
mod session;
mod statuses;
mod store;
mod submissions;
mod task_sets;
mod teams;
mod timers;
mod usage;
mod workflows;

pub(crate) use store::ESTIMATED_RUN_BYTES;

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
    sync::Arc,
};
use tepui_auth::{shares::Pool, teams::Directory};
use tepui_framework_machine::{
    Instant, InvalidRecord, Now, Scheduler, SchedulerInput, SchedulerOutput, StorageQuota,
    StoredRecord, Timestamp, activity::Activity, kill_queue::KillQueue, offer_demand::OfferDemand,
    shares::Tally, wire,
};
use tepui_workload::{placement::Scorer, request::RequestSchedule};

/// Maximum number of runs changed in one step; large runs count for more. A step is stored
/// atomically and must fit in one write, so the remaining work follows immediately in the next
/// step.
const STEP_WORK_BUDGET: usize = 1000;

/// Storage quota usage, in percent, above which due runs are deferred, finished runs are not
/// retained, and fewer notifications are queued. The rest of the quota is reserved for existing
/// runs and their children.
const DEFER_RUNS_QUOTA_PERCENT: u64 = 90;

/// Maximum number of tasks being killed at a time.
const MAX_CONCURRENT_KILLS: usize = 1000;

/// The state machine that schedules all jobs. See the module documentation.
pub struct ChronosScheduler {
    settings: ChronosSettings,
    state: ChronosState,
    directory: Arc<Directory>,
    /// The next due time of each job.
    due_queue: due_queue::DueQueue,
    /// Jobs to reconcile before the step ends.
    dirty_jobs: BTreeSet<JobName>,
    /// Dirty jobs left over from earlier steps that ran out of budget. They are reconciled first.
    backlog: BTreeSet<JobName>,
    /// Jobs whose due run is deferred by the storage quota.
    deferred_jobs: OrdSet<JobName>,
    /// Whether the storage quota has blocked a launch.
    is_launch_blocked: bool,
    /// Jobs whose history may need pruning, usually because a run ended. Pruning happens once per
    /// step.
    jobs_to_prune: BTreeSet<JobName>,
    activity: OrdMap<JobName, JobActivity>,
    /// Number of queued runs that have never had a task. Their records will grow once they launch.
    unstarted_runs: Tally,
    workflows: workflows::WorkflowIndex,
    submissions: submissions::Submissions,
    /// Runs that are ready to launch.
    launch_queue: queue::RunQueue,
    usage: usage::Usage,
    /// The hold of each role that has had a run that did not fit.
    holds: BTreeMap<String, holds::RoleHold>,
    gangs: gangs::Gangs,
    members: members::MemberIndex,
    unplaceable: Arc<BTreeMap<String, String>>,
    scorer: Scorer,
    /// The resource demand of each job that has had a run to launch.
    demands: demand::DemandCache,
    /// Run IDs by task ID.
    runs_by_task: BTreeMap<String, RunId>,
    /// The pending timeout of each run that has one.
    deadlines: BTreeMap<RunId, reconcile::RunDeadline>,
    session: session::SubscriptionState,
    agent_health: agent_health::AgentHealth,
    avoided_agents: avoided_agents::AvoidedAgents,
    clock_check: clock_skew::ClockCheck,
    /// The timestamp of the latest notification in this leader term.
    last_notification_at: Option<Timestamp>,
    kills: KillQueue,
    offer_demand: OfferDemand,
    requests: RequestSchedule,
    /// Number of jobs for each role other than the scheduler's own.
    role_ref_counts: BTreeMap<String, usize>,
    /// What those roles count toward the teams' shares.
    role_weights: Tally,
    timers: timers::ChronosTimerQueue,
    /// The random seed of this leader term.
    seed: u64,
    /// The time of the current step.
    now: Now,
    work_budget: usize,
    quota: StorageQuota,
    changes: store::ChangedKeys,
    /// The current step's events for the cluster's history.
    reports: Vec<Activity>,
    output: SchedulerOutput<ChronosReply, Infallible>,
}

impl Scheduler for ChronosScheduler {
    type Settings = ChronosSettings;
    type Command = ChronosCommand;
    type Reply = ChronosReply;
    /// There are no events: owners get stored
    /// [notifications](crate::notification::OwnerNotification), and the web UI reads the view.
    type Event = Infallible;
    type View = ChronosView;

    const FEATURES: &'static [tepui_framework_machine::Feature] = crate::job::FEATURES;
    const REQUEST_POOL: Pool = Pool::JobRequests;

    fn recover(
        settings: ChronosSettings,
        records: Vec<StoredRecord>,
        now: Now,
        seed: u64,
    ) -> Result<ChronosScheduler, InvalidRecord> {
        recovery::recover(settings, records, now, seed)
    }

    fn restore_framework_id(&mut self, framework_id: &str) {
        self.session.framework_id = Some(framework_id.to_owned());
    }

    fn observe_directory(&mut self, directory: &Arc<Directory>) {
        let previous = mem::replace(&mut self.directory, directory.clone());
        if previous.removed_teams != directory.removed_teams {
            self.mark_removed_teams_dirty();
        }
    }

    fn step(
        &mut self,
        now: Now,
        input: SchedulerInput<ChronosCommand>,
    ) -> SchedulerOutput<ChronosReply, Infallible> {
        self.detect_clock_rewind(now);
        self.now = now;
        self.reports.clear();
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
            SchedulerInput::Rescind(id) => self.gangs.offers.retain(|it| it.id != id),
            // Each of the agent's tasks gets its own status update.
            SchedulerInput::AgentLost(_) => {}
            // A run cannot move. It finishes, or is killed when the agent's drain ends.
            SchedulerInput::InverseOffers(_) | SchedulerInput::RescindInverseOffer(_) => {}
            SchedulerInput::StatusUpdate(status) => self.handle_status_update(&status),
            SchedulerInput::Command(request_id, command) => {
                let reply = self.handle_command(command, teams::Shares::Ignored);
                self.output.replies.push((request_id, reply));
            }
        }
        self.fire_timers();
        self.reconcile_dirty_jobs();
        if !offers.is_empty() {
            self.settle_holds();
            self.match_offers(offers);
            self.settle_holds();
            self.reconcile_dirty_jobs();
        }
        self.release_kept_offers();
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
        let call_deadlines = if self.session.is_subscribed {
            [
                self.kills.next_deadline(),
                self.offer_demand.next_deadline(),
                self.requests.next_deadline(),
            ]
        } else {
            [None; 3]
        };
        let timer_deadlines = [
            self.timers.next_deadline(),
            self.gangs.next_deadline(),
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
            member_counts: self.members.counts.clone(),
            unplaceable: self.unplaceable.clone(),
            ready_runs: self.launch_queue.runs_per_job().clone(),
            queue: self.queue_view(),
            demand: self.demands.clone(),
            rejected_roles: self.offer_demand.rejected_roles().clone(),
            launch_blocker: self.quota.launch_blocker(0),
            quota_blocked_jobs: self.deferred_jobs.clone(),
            framework_id: self.session.framework_id.clone(),
            pools: self.pools(),
            private_jobs: Default::default(),
        }
    }

    fn storage_quota(&mut self) -> &mut StorageQuota {
        &mut self.quota
    }

    fn take_activity(&mut self) -> Vec<Activity> {
        mem::take(&mut self.reports)
    }
}

impl ChronosScheduler {
    /// Handles all due times and timers that have expired.
    fn fire_timers(&mut self) {
        while let Some(job) = self.due_queue.pop_due(self.now.wall) {
            self.dirty_jobs.insert(job);
        }
        while let Some(timer) = self.timers.pop_expired(self.now.monotonic) {
            match timer {
                timers::ChronosTimer::Job(job) => drop(self.dirty_jobs.insert(job)),
                timers::ChronosTimer::Member(id) => self.mark_dirty(id),
                timers::ChronosTimer::CollectSubmissions => self.collect_submissions(),
                timers::ChronosTimer::ReconcileTasks => self.reconcile_tasks(),
                timers::ChronosTimer::ReconcileUnanswered => self.reconcile_unanswered_tasks(),
            }
        }
    }

    /// Reconciles dirty jobs until none is left or the step's work budget is spent.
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

    /// Estimates the bytes that are committed to but not yet stored: this step's changes, and the
    /// growth of runs that await their first task.
    fn pending_bytes(&self) -> u64 {
        self.changes.estimated_bytes() + self.unstarted_runs.total() * ESTIMATED_RUN_BYTES
    }

    /// Returns whether the storage quota is too full to create runs for due jobs.
    fn is_quota_nearly_full(&self) -> bool {
        self.quota
            .would_exceed_percent(DEFER_RUNS_QUOTA_PERCENT, self.pending_bytes())
    }

    fn can_resume_deferred(&self) -> bool {
        let can_create_runs = !self.deferred_jobs.is_empty() && !self.is_quota_nearly_full();
        can_create_runs || self.is_launch_blocked && self.quota.launch_blocker(0).is_none()
    }

    /// Resumes the runs and launches that the storage quota deferred.
    fn resume_deferred(&mut self) {
        if !self.is_quota_nearly_full() {
            self.dirty_jobs.extend(mem::take(&mut self.deferred_jobs));
        }
        self.is_launch_blocked = false;
        self.launch_queue.has_changed = true;
        for role in self.launch_queue.roles() {
            self.offer_demand.request_offers(role, self.now.monotonic);
        }
    }

    /// Returns the job's rules for retrying and completing a run, or the defaults if the job was
    /// deleted.
    fn completion_policy(&self, run: &Run) -> CompletionPolicy {
        let job = self.state.jobs.get(&run.id.job);
        let is_member = run.id.index.is_some();
        job.map_or_else(CompletionPolicy::default, |it| CompletionPolicy {
            retries: if is_member && it.gang.is_some() {
                0
            } else {
                u32::try_from(it.retries).unwrap_or(0)
            },
            retry_delay: it
                .retry
                .delay_after(run.failures, self.settings.failure_retry_delay),
            is_async: it.reported && !is_member,
            is_soft_error: it.soft_error && !is_member,
            counts_interruptions: (it.submission.as_ref()).is_some_and(|script| !script.requeues),
        })
    }
}

#[cfg(test)]
mod stored_format_tests;
