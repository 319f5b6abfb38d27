//! The Marathon scheduler's state machine. It takes client commands, offers and status updates, and
//! returns record writes, calls to the master, replies and events.
//!
//! Each step handles one input and then reconciles: [`MarathonScheduler::reconcile_dirty_apps`]
//! visits every app whose instances may differ from the desired state and applies one rule to it
//! (`reconcile_instances`). The desired state is the app's [`AppTarget`](app_state::AppTarget). It
//! is set by the deployment that affects the app (`deploy`), or else follows from the app
//! definition. Decisions depend only on the current state, so a new leader resumes from the stored
//! records alone.
//!
//! | module | responsibility |
//! |---|---|
//! | `commands` | handles client commands and turns them into deployments |
//! | `cancel`, `kill` | deployment cancellation and rollback; killing instances by ID |
//! | `plan`, `deploy` | planning and executing the steps of a deployment |
//! | `app_state`, `instance_index` | the target of each app, and its instances by stage |
//! | `reconcile_instances`, `rollout` | starting, stopping and replacing instances |
//! | `members` | the same for stateful services, by index |
//! | `release`, `pre_deploy`, `canary` | what a new version must pass before it replaces instances |
//! | `connection_draining` | holding kills until load balancers have drained the tasks |
//! | `autoscale` | setting instance counts according to the load |
//! | `warm_up` | `minReadySeconds`: when a replacement without checks counts as up |
//! | `departing_agents`, `migration` | inverse offers, and moving instances off their agents |
//! | `moves` | moving one instance, with its volumes, for a client |
//! | `offers`, `placement` | matching offers and launching waiting instances |
//! | `placement_preference` | the agents that waiting instances avoid |
//! | `launch_queue`, `roles` | which apps need offers, and for which roles |
//! | `requests`, `kept_room` | demand that is stated to the master, and room that is kept for replacements |
//! | `launch_backoff` | exponential launch delay after task failures |
//! | `reservations`, `orphaned_reservations` | reservations of resident instances and of deleted ones |
//! | `reservation_changes`, `restore` | resizing reservations, and bringing released volumes back |
//! | `statuses`, `health`, `unreachable` | status updates, check results and unreachable agents |
//! | `failed_agents` | dead hosts and suspected network partitions, as the master reports them |
//! | `blocked_instances` | waiting instances whose volumes or earlier tasks are on a missing agent |
//! | `vacated_agents` | agents that wait for a daemon's replacement |
//! | `orphans`, `adoption` | tasks and volumes that belong to no recorded instance |
//! | `catching_up` | inherited and adopted instances whose state may be out of date |
//! | `task_reconciliation` | the session with the master, and task reconciliation |
//! | `activity` | events for the cluster's history |
//! | `invariants`, `upgrade_invariants` | invariant checks |
//! | `store`, `records`, `recovery` | changing, encoding and recovering the stored state |

mod activity;
mod adoption;
mod app_state;
mod autoscale;
mod blocked_instances;
mod canary;
mod cancel;
mod catching_up;
mod clock;
mod commands;
mod connection_draining;
mod departing_agents;
mod deploy;
mod failed_agents;
mod health;
mod history;
mod ids;
mod instance_index;
mod invariants;
mod kept_room;
mod kill;
mod launch_backoff;
mod launch_queue;
mod members;
mod migration;
mod moves;
mod offer_ranking;
mod offers;
mod orphaned_reservations;
mod orphans;
mod outdated_agents;
mod placement;
mod placement_preference;
mod plan;
mod pod_tasks;
mod pre_deploy;
mod reconcile_instances;
mod records;
mod recovery;
mod release;
mod requests;
mod reservation_changes;
mod reservations;
mod restore;
mod roles;
mod rollout;
mod statuses;
mod store;
mod task_reconciliation;
mod timers;
mod unconfirmed_reservations;
mod unreachable;
pub mod upgrade_invariants;
mod vacated_agents;
mod warm_up;

use crate::{
    CommandReply, DeploymentId, Instance, InstanceId, MarathonCommand, PathId, Settings, State,
    TimestampedEvent, Version,
    autoscale::AutoscaleState,
    command::SecretValue,
    event::MarathonEvent,
    moves::EndedMoves,
    orphan::Orphan,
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
use tepui_auth::teams::Directory;
use tepui_framework_machine::{
    Now, Scheduler, SchedulerInput, SchedulerOutput, StorageQuota, StoredRecord,
    activity::Activity, kill_queue::KillQueue, offer_demand::OfferDemand,
    offer_matching::FreedPorts, scheduler::InvalidRecord,
};
use tepui_model::{time::Instant, wire};
use tepui_workload::request::RequestSchedule;
use timers::TimerQueue;

/// Maximum number of instances created, stopped or launched in one step. The writes of a step are
/// stored atomically and limited in size; the remaining work follows immediately in the next step.
const MAX_OPERATIONS_PER_STEP: u32 = 1000;

/// Storage quota usage, in percent, above which not even relaunches are allowed.
const RELAUNCH_QUOTA_PERCENT: u64 = 98;

/// Maximum number of task kills in flight.
const MAX_CONCURRENT_KILLS: usize = 1000;

/// The state machine that schedules all Marathon apps. See the module documentation.
pub struct MarathonScheduler {
    settings: Arc<Settings>,
    state: State,
    directory: Arc<Directory>,
    /// Working state of each app that is defined, has instances or is affected by a deployment.
    app_states: BTreeMap<PathId, AppState>,
    /// Apps that may need reconciling. They are visited before the step ends.
    dirty_apps: BTreeSet<PathId>,
    /// Progress of the current step of each running deployment.
    deployment_progress: BTreeMap<DeploymentId, deploy::RunningDeployment>,
    /// Deployments whose current step is complete.
    completed_steps: BTreeSet<DeploymentId>,
    queued_apps: OrdMap<PathId, Arc<LaunchQueueEntry>>,
    secrets: OrdMap<String, SecretValue>,
    autoscaling: OrdMap<PathId, Arc<AutoscaleState>>,
    autoscale_decisions: u64,
    /// Reservations of deleted instances that still have to be released.
    orphaned_reservations: orphaned_reservations::OrphanedReservations,
    /// The instances whose reservations are being resized or restored.
    reservation_changes: BTreeMap<InstanceId, reservation_changes::ReservationChange>,
    orphans: OrdMap<InstanceId, Arc<Orphan>>,
    description_requests: orphans::DescriptionRequests,
    failed_agents: failed_agents::FailedAgents,
    blocked: blocked_instances::BlockedInstances,
    /// The instance that each service is moving for a client.
    moves: BTreeMap<PathId, moves::InstanceMove>,
    ended_moves: EndedMoves,
    /// The recovered instances of which no agent has told this leader. The records may be from a
    /// backup, so their next task IDs may have been used already.
    inherited_instances: BTreeSet<InstanceId>,
    /// The recovered instances whose volumes may not exist, and when each was recovered or found missing.
    unconfirmed_reservations: BTreeMap<InstanceId, Instant>,
    /// The recovered or adopted instances whose agents have only just begun to report.
    catching_up: BTreeSet<InstanceId>,
    /// The ports that tasks have given up in this leader term, by agent ID.
    freed_ports: BTreeMap<String, Arc<FreedPorts>>,
    departing_agents: departing_agents::DepartingAgents,
    outdated_agents: outdated_agents::OutdatedAgents,
    session: task_reconciliation::MasterSubscription,
    kills: KillQueue,
    draining: connection_draining::ConnectionDraining,
    offer_demand: OfferDemand,
    requests: RequestSchedule,
    kept_room: kept_room::KeptRoom,
    launch_queue: launch_queue::LaunchQueue,
    roles: roles::RoleRefCounts,
    /// Root group versions that no deployment targets, and that may therefore be pruned from the
    /// history.
    prunable_versions: BTreeSet<Version>,
    timers: TimerQueue,
    ids: UuidGenerator,
    storage_quota: StorageQuota,
    /// Whether the storage quota has blocked launches. Offers are requested again once there is
    /// space.
    is_blocked_by_quota: bool,
    /// The time of the current step.
    now: Now,
    /// When this leader began, or its wall clock was last set back.
    clock_steady_since: tepui_model::time::Instant,
    work_budget: u32,
    pending_changes: PendingChanges,
    /// The current step's events for the cluster's history.
    activity: Vec<Activity>,
    out: SchedulerOutput<CommandReply, TimestampedEvent>,
}

impl Scheduler for MarathonScheduler {
    type Settings = Settings;
    type Command = MarathonCommand;
    type Reply = CommandReply;
    type Event = TimestampedEvent;
    type View = SchedulerView;

    const FEATURES: &'static [tepui_framework_machine::Feature] = crate::features::FEATURES;

    fn recover(
        settings: Settings,
        records: Vec<StoredRecord>,
        now: Now,
        seed: u64,
    ) -> Result<MarathonScheduler, InvalidRecord> {
        recovery::recover(settings, records, now, seed)
    }

    fn restore_framework_id(&mut self, framework_id: &str) {
        self.session.framework_id = Some(framework_id.to_owned());
    }

    fn observe_directory(&mut self, directory: &Arc<Directory>) {
        if directory.removed_teams != self.directory.removed_teams {
            self.retry_blocked_launches();
        }
        self.directory = directory.clone();
    }

    fn step(
        &mut self,
        now: Now,
        input: SchedulerInput<MarathonCommand>,
    ) -> SchedulerOutput<CommandReply, TimestampedEvent> {
        self.advance_clock(now);
        self.activity.clear();
        self.work_budget = MAX_OPERATIONS_PER_STEP;
        if self.is_quota_available_again() {
            self.is_blocked_by_quota = false;
            self.mark_demand_changed();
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
            // Offers are accepted or declined in the step that receives them, so there is nothing
            // to rescind.
            SchedulerInput::Rescind(_) => {}
            SchedulerInput::InverseOffers(offers) => self.handle_inverse_offers(&offers),
            SchedulerInput::RescindInverseOffer(id) => self.expire_inverse_offers(Some(&id)),
            SchedulerInput::AgentLost(agent) => {
                self.forget_vacated_agent(&agent.value);
                self.forget_orphans_on(&agent.value);
                self.freed_ports.remove(&agent.value);
            }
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
        let call_deadlines = if self.session.is_connected {
            [
                self.kills.next_deadline(),
                self.offer_demand.next_deadline(),
                self.requests.next_deadline(),
            ]
        } else {
            [None; 3]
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
            denied_kept_room: self.kept_room.denied.clone(),
            secrets: self.secrets.clone(),
            framework_id: self.session.framework_id.clone(),
            settings: self.settings.clone(),
            autoscaling: self.autoscaling.clone(),
            autoscale_decisions: self.autoscale_decisions,
            orphans: self.orphans.clone(),
            moves: self.move_progress(),
            ended_moves: self.ended_moves,
            storage: self.storage_quota.usage().clone(),
        }
    }

    fn storage_quota(&mut self) -> &mut StorageQuota {
        &mut self.storage_quota
    }

    fn take_activity(&mut self) -> Vec<Activity> {
        mem::take(&mut self.activity)
    }
}

impl MarathonScheduler {
    /// Advances deployments and reconciles dirty apps until none is left or the step's work budget
    /// is spent.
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

    /// Returns whether the storage quota allows the writes that a launch causes.
    ///
    /// Relaunches get a higher limit than new launches, so that existing workloads keep running. A
    /// relaunch is the launch of an instance that already had a task, or of a replacement in an app
    /// that no deployment is changing.
    fn has_quota_for_launch(&self, app: &PathId, instance: Option<&Instance>) -> bool {
        let bytes = self.pending_changes.bytes();
        let had_task = instance.is_some_and(|it| it.incarnation > 0);
        let has_no_active_action = || {
            self.app_states
                .get(app)
                .is_some_and(|it| it.active_action.is_none())
        };
        if had_task || has_no_active_action() {
            !self
                .storage_quota
                .would_exceed_percent(RELAUNCH_QUOTA_PERCENT, bytes)
        } else {
            self.storage_quota.launch_blocker(bytes).is_none()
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
