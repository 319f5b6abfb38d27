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

mod app_state;
mod cancel;
mod commands;
mod deploy;
mod health;
mod history;
mod ids;
mod instance_index;
mod invariants;
mod kill;
mod launch_backoff;
mod launch_queue;
mod offers;
mod orphaned_reservations;
mod placement;
mod plan;
mod reconcile_instances;
mod records;
mod recovery;
mod reservations;
mod roles;
mod rollout;
mod statuses;
mod store;
mod task_reconciliation;
mod timers;
mod unreachable;
pub mod upgrade_invariants;

use crate::{
    CommandReply, DeploymentId, Instance, MarathonCommand, PathId, Settings, State,
    TimestampedEvent, Version,
    command::SecretValue,
    event::MarathonEvent,
    state::{LaunchQueueEntry, SchedulerView},
};
use app_state::AppState;
use ids::UuidGenerator;
use imbl::OrdMap;
use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    sync::Arc,
};
use store::PendingChanges;
use tepui_driver_machine::{
    Now, Scheduler, SchedulerInput, SchedulerOutput, StorageQuota, StoredRecord,
    kill_queue::KillQueue, offer_demand::OfferDemand, scheduler::InvalidRecord,
};
use tepui_model::{time::Instant, wire};
use timers::TimerQueue;

/// So many instances are made, ended or launched in one step. What is left follows at once, in the next
/// one: steps are stored as a whole, and have to fit.
const MAX_OPERATIONS_PER_STEP: u32 = 1000;

/// From so many of a hundred bytes of the quota on nobody gets another task.
const RELAUNCH_QUOTA_PERCENT: u64 = 98;

/// So many tasks are being ended at a time.
const MAX_CONCURRENT_KILLS: usize = 1000;

/// Decides for all services. See the module.
pub struct MarathonScheduler {
    settings: Settings,
    state: State,
    /// For each app that is there, or has instances or a deployment.
    app_states: BTreeMap<PathId, AppState>,
    /// Where something may have to be done: looked at before the step ends.
    dirty_apps: BTreeSet<PathId>,
    /// Apps that a deployment's present step still waits for.
    deployment_progress: BTreeMap<DeploymentId, deploy::RunningDeployment>,
    /// Deployments whose present step is done.
    completed_steps: BTreeSet<DeploymentId>,
    queued_apps: OrdMap<PathId, Arc<LaunchQueueEntry>>,
    secrets: OrdMap<String, SecretValue>,
    /// Instances that are gone, and what is reserved for them is still to be given back.
    orphaned_reservations: orphaned_reservations::OrphanedReservations,
    session: task_reconciliation::MasterSubscription,
    kills: KillQueue,
    offer_demand: OfferDemand,
    launch_queue: launch_queue::LaunchQueue,
    roles: roles::RoleRefCounts,
    /// Versions of the root group that no deployment leads to any more: they may be forgotten.
    prunable_versions: BTreeSet<Version>,
    timers: TimerQueue,
    ids: UuidGenerator,
    storage_quota: StorageQuota,
    /// There was no room for what comes of a launch: offers are asked for again when there is.
    is_blocked_by_quota: bool,
    /// The time of the step under way.
    now: Now,
    work_budget: u32,
    pending_changes: PendingChanges,
    out: SchedulerOutput<CommandReply, TimestampedEvent>,
}

impl Scheduler for MarathonScheduler {
    type Settings = Settings;
    type Command = MarathonCommand;
    type Reply = CommandReply;
    type Event = TimestampedEvent;
    type View = SchedulerView;

    const FORMAT_VERSION: u32 = 1;

    fn recover(
        settings: Settings,
        records: Vec<StoredRecord>,
        now: Now,
        seed: u64,
    ) -> Result<MarathonScheduler, InvalidRecord> {
        recovery::recover(settings, records, now, seed)
    }

    fn step(
        &mut self,
        now: Now,
        input: SchedulerInput<MarathonCommand>,
    ) -> SchedulerOutput<CommandReply, TimestampedEvent> {
        self.now = now;
        self.work_budget = MAX_OPERATIONS_PER_STEP;
        if self.is_quota_available_again() {
            self.is_blocked_by_quota = false;
            for role in self.launch_queue.roles() {
                self.offer_demand.request_offers(role, now.monotonic);
            }
        }
        let mut open_offers = Vec::new();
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
            SchedulerInput::Offers(offers) => open_offers = self.open_offers(offers),
            // Offers are used or declined in the step in which they come.
            SchedulerInput::Rescind(_) => {}
            SchedulerInput::AgentLost(agent) => self.forget_vacated_agent(&agent.value),
            SchedulerInput::StatusUpdate(status) => self.handle_status_update(&status),
            SchedulerInput::Command(request_id, command) => {
                let reply = self.handle_command(&command);
                self.out.replies.push((request_id, reply));
            }
        }
        self.fire_timers();
        self.reconcile_dirty_apps();
        if !open_offers.is_empty() {
            self.match_offers(open_offers);
            self.reconcile_dirty_apps();
        }
        self.emit_due_calls();
        self.persist_changes();
        mem::take(&mut self.out)
    }

    fn next_deadline(&self) -> Option<Instant> {
        if !self.dirty_apps.is_empty()
            || !self.completed_steps.is_empty()
            || self.is_quota_available_again()
        {
            return Some(self.now.monotonic);
        }
        let call_deadlines = match self.session.is_connected {
            true => [
                self.kills.next_deadline(),
                self.offer_demand.next_deadline(),
            ],
            false => [None, None],
        };
        call_deadlines
            .into_iter()
            .chain([self.timers.next_deadline()])
            .flatten()
            .min()
    }

    fn framework_info(&self) -> wire::FrameworkInfo {
        let mut info = task_reconciliation::framework_info(&self.settings);
        info.roles = self.offer_demand.subscribed_roles().cloned().collect();
        info
    }

    fn view(&self) -> SchedulerView {
        SchedulerView {
            state: self.state.clone(),
            queue: self.queued_apps.clone(),
            offers: self.session.last_offers.clone(),
            match_context: self.match_context(),
            rejected_roles: self.offer_demand.rejected_roles().clone(),
            launch_blocker: self.storage_quota.launch_blocker(0),
            secrets: self.secrets.clone(),
            framework_id: self.session.framework_id.clone(),
        }
    }

    fn storage_quota(&mut self) -> &mut StorageQuota {
        &mut self.storage_quota
    }
}

impl MarathonScheduler {
    /// Looks at every app whose instances may not be as wanted, until all are, or enough is done for one
    /// step.
    fn reconcile_dirty_apps(&mut self) {
        while self.work_budget > 0 {
            if let Some(id) = self.completed_steps.pop_first() {
                self.advance_deployment(id);
            } else if let Some(id) = self.dirty_apps.pop_first() {
                self.reconcile_app(&id);
            } else {
                break;
            }
        }
    }

    /// Whether there is room for what comes of a launch. What ran before is to run again also when there is none for others:
    /// who had a task, and who replaces one of an app that no deployment works on.
    fn has_quota_for_launch(&self, app: &PathId, instance: Option<&Instance>) -> bool {
        let bytes = self.pending_changes.bytes();
        let had_task = instance.is_some_and(|it| it.incarnation > 0);
        let has_no_active_action = || {
            self.app_states
                .get(app)
                .is_some_and(|it| it.active_action.is_none())
        };
        match had_task || has_no_active_action() {
            true => !self
                .storage_quota
                .would_exceed_percent(RELAUNCH_QUOTA_PERCENT, bytes),
            false => self.storage_quota.launch_blocker(bytes).is_none(),
        }
    }

    fn is_quota_available_again(&self) -> bool {
        self.is_blocked_by_quota && self.storage_quota.launch_blocker(0).is_none()
    }

    fn emit_event(&mut self, event: MarathonEvent) {
        self.out.events.push(TimestampedEvent {
            timestamp: self.now.wall,
            event,
        });
    }
}
