//! Per-app working state: the app's current target and the leader's in-memory view of its
//! instances.

use super::{
    canary::CanaryPhase, instance_index::InstanceIndex, launch_backoff::LaunchBackoff,
    offer_ranking::ReplicaCounts, reservations,
};
use crate::{
    App, DeploymentId, Instance, Settings, Version,
    deployment::ActionKind,
    instance::{Condition, Goal, TaskLocation},
    state::OfferStatistics,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use tepui_framework_machine::{Timestamp, offer_matching::ResourceRequirements};
use tepui_model::time::Instant;
use tepui_workload::constraint::{
    Constraint,
    ConstraintOperator::{MaxPer, Unique},
    ConstraintTracker,
};

/// The desired state of an app's instances.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AppTarget {
    /// Run this many instances, of any configuration.
    Maintain(u32),
    /// Run this many instances, and eventually only ones with the app's current configuration.
    Replace(u32),
    /// Stop all instances.
    Stop,
}

/// A deployment action in progress.
#[derive(Debug)]
pub(super) struct ActiveAction {
    /// The deployment that the action belongs to.
    pub deployment: DeploymentId,
    /// The kind of action.
    pub kind: ActionKind,
    /// Instances that were created for the action or were not running at some point since it began,
    /// and whether each is up.
    awaited: BTreeMap<u128, bool>,
    /// Number of awaited instances that are not up.
    awaited_not_up: usize,
    /// Whether any offers have been examined since the action began.
    pub has_seen_offers: bool,
    /// For a daemon app: agents whose old instance was stopped to make way for a new one.
    pub vacated_agents: BTreeSet<String>,
    /// Whether the action begins only once the new version's `preDeploy` command has succeeded.
    pub awaits_pre_deploy: bool,
}

impl ActiveAction {
    /// Creates an action that awaits no instances yet.
    pub fn new(deployment: DeploymentId, kind: ActionKind) -> ActiveAction {
        ActiveAction {
            deployment,
            kind,
            awaited: BTreeMap::new(),
            awaited_not_up: 0,
            has_seen_offers: false,
            vacated_agents: BTreeSet::new(),
            awaits_pre_deploy: false,
        }
    }

    /// Adds an instance to the awaited set, as not up.
    pub fn wait_for(&mut self, uuid: u128) {
        self.awaited_not_up += usize::from(self.awaited.insert(uuid, false) != Some(false));
    }

    /// Records whether an awaited instance is up. `None` removes it from the awaited set.
    fn update_awaited(&mut self, uuid: u128, is_up: Option<bool>) {
        let before = match is_up {
            None => self.awaited.remove(&uuid),
            Some(is_up) => {
                let known = self.awaited.get_mut(&uuid);
                known.map(|it| std::mem::replace(it, is_up))
            }
        };
        match (before, is_up) {
            (Some(false), Some(true) | None) => self.awaited_not_up -= 1,
            (Some(true), Some(false)) => self.awaited_not_up += 1,
            _ => {}
        }
    }
}

/// The scheduler's working state for one app.
#[derive(Debug)]
pub(super) struct AppState {
    /// The definition that instances are launched with. With `None`, no more are launched.
    pub app: Option<Arc<App>>,
    /// The desired state of the instances.
    pub target: AppTarget,
    /// The deployment action that is currently changing the app.
    pub active_action: Option<ActiveAction>,
    /// Set while canaries of `app` wait for a decision.
    pub canary: Option<CanaryPhase>,
    /// Deployments that affect the app, including queued ones, in the order they were accepted.
    pub deployments: BTreeSet<(Version, DeploymentId)>,
    /// The app's instances, counted by stage.
    pub instance_index: InstanceIndex,
    /// Tracks where the instances with the current configuration run, to evaluate constraints.
    pub constraint_tracker: ConstraintTracker,
    /// Counts the same instances by zone and agent, to spread them.
    pub replicas: ReplicaCounts,
    /// Tracks where instances of any configuration run, for the `UNIQUE` and `MAX_PER` constraints
    /// alone. An upgrade prefers the agents that satisfy these too.
    pub exclusion_tracker: ConstraintTracker,
    /// The number of migrating instances, including those that are being stopped.
    pub migrating_count: u32,
    /// Whether instances may have to start or stop migrating.
    pub is_migration_stale: bool,
    /// Whether the master's report on failed agents has yet to be applied to the instances.
    pub is_reachability_stale: bool,
    /// The number of [leftovers](Instance::is_leftover), including those that are being stopped.
    pub leftover_count: u32,
    /// For a daemon app: the number of instances on each agent that has any.
    pub daemon_agents: BTreeMap<String, u32>,
    /// The resources that one instance needs from an agent.
    pub requirements: Option<Arc<ResourceRequirements>>,
    /// The launch backoff after task failures.
    pub launch_backoff: Option<LaunchBackoff>,
    /// The time since which instances have been waiting for an offer.
    pub queued_since: Option<Timestamp>,
    /// The time since which they have been passing over offers in the hope of better ones.
    pub passed_over_since: Option<Timestamp>,
    /// The agents on which a task has just failed, and until when they are avoided.
    pub avoided_agents: BTreeMap<String, Instant>,
    /// Offer statistics since the last configuration change.
    pub offer_stats: OfferStatistics,
    /// Incremented whenever an instance starts waiting or a waiting instance changes.
    pub waiting_generation: u64,
    /// The role for which offers are requested, and the `waiting_generation` of the last request.
    pub offer_request: Option<(String, u64)>,
    /// The reason why no instance can be launched, regardless of offers.
    pub launch_blocker: Option<String>,
    /// Versions for which `add_health_check_event` has been emitted.
    pub announced_check_versions: BTreeSet<Version>,
}

impl AppState {
    /// Creates the state of an app without instances.
    pub fn new(app: Option<Arc<App>>, target: AppTarget, settings: &Settings) -> AppState {
        let mut app_state = AppState {
            app: None,
            target,
            active_action: None,
            canary: None,
            deployments: BTreeSet::new(),
            instance_index: InstanceIndex::new(None),
            constraint_tracker: ConstraintTracker::default(),
            replicas: ReplicaCounts::default(),
            exclusion_tracker: ConstraintTracker::default(),
            migrating_count: 0,
            is_migration_stale: false,
            is_reachability_stale: false,
            leftover_count: 0,
            daemon_agents: BTreeMap::new(),
            requirements: None,
            launch_backoff: None,
            queued_since: None,
            passed_over_since: None,
            avoided_agents: BTreeMap::new(),
            offer_stats: OfferStatistics::default(),
            waiting_generation: 0,
            offer_request: None,
            launch_blocker: None,
            announced_check_versions: BTreeSet::new(),
        };
        app_state.set_target(app, target, settings, std::iter::empty());
        app_state
    }

    /// Sets a new definition and target, and rebuilds the instance counts.
    pub fn set_target<'a>(
        &mut self,
        app: Option<Arc<App>>,
        target: AppTarget,
        settings: &Settings,
        instances: impl Iterator<Item = &'a Instance>,
    ) {
        let configured_at =
            |app: &Option<Arc<App>>| app.as_ref().map(|it| it.version_info.configured_at);
        if configured_at(&app) != configured_at(&self.app) {
            self.launch_backoff = None;
            self.offer_stats = OfferStatistics::default();
        }
        // The definition has been validated, so its constraints compile.
        let constraints = app
            .as_ref()
            .map(|it| ConstraintTracker::new(&it.placement_constraints()));
        self.constraint_tracker = constraints.and_then(Result::ok).unwrap_or_default();
        let exclusions = app.iter().flat_map(|it| &it.constraints);
        let exclusions = exclusions.filter(|it| matches!(it.operator, Unique | MaxPer));
        let exclusions: Vec<Constraint> = exclusions.cloned().collect();
        self.exclusion_tracker = ConstraintTracker::new(&exclusions).unwrap_or_default();
        self.migrating_count = 0;
        self.replicas = ReplicaCounts::default();
        self.leftover_count = 0;
        self.is_migration_stale = true;
        self.requirements = app
            .as_ref()
            .map(|it| Arc::new(reservations::requirements_for_new_instance(it, settings)));
        self.instance_index = InstanceIndex::new(app.as_deref());
        self.daemon_agents.clear();
        self.launch_blocker = None;
        self.app = app;
        self.target = target;
        instances.for_each(|it| self.add_instance(it));
    }

    /// Adds an instance, in its current state, to the counts.
    pub fn add_instance(&mut self, instance: &Instance) {
        self.instance_index.add(instance);
        self.waiting_generation += u64::from(instance.is_waiting());
        if instance.counts_for_constraints(self.app.as_deref())
            && let Some(location) = &instance.location
        {
            self.constraint_tracker.add(&location.agent);
            self.replicas.change(location, 1);
        }
        if let Some(location) = instance.reachable_location() {
            self.exclusion_tracker.add(&location.agent);
        }
        self.migrating_count += u32::from(instance.is_migrating);
        self.leftover_count += u32::from(instance.is_leftover());
        if let Some(agent_id) = self.daemon_agent_id(instance) {
            *self.daemon_agents.entry(agent_id.to_owned()).or_default() += 1;
        }
        if let Some(action) = &mut self.active_action {
            let uuid = instance.id.uuid;
            if instance.is_starting() {
                action.wait_for(uuid)
            } else {
                // An instance that has been unreachable for too long has a replacement and is
                // not awaited.
                let is_replaced = instance.condition == Condition::UnreachableInactive;
                // An adopted task of another version may lack the health checks of this one, and
                // never count as up. It is replaced once the action has ended.
                let is_staying =
                    instance.goal == Goal::Running && !is_replaced && !instance.is_leftover();
                action.update_awaited(uuid, is_staying.then(|| instance.is_up()));
            }
        }
    }

    /// Removes an instance from the counts. It must be in the state in which it was added.
    pub fn remove_instance(&mut self, instance: &Instance) {
        self.instance_index.remove(instance);
        if instance.counts_for_constraints(self.app.as_deref())
            && let Some(location) = &instance.location
        {
            self.constraint_tracker.remove(&location.agent);
            self.replicas.change(location, -1);
        }
        if let Some(location) = instance.reachable_location() {
            self.exclusion_tracker.remove(&location.agent);
        }
        self.migrating_count -= u32::from(instance.is_migrating);
        self.leftover_count -= u32::from(instance.is_leftover());
        if let Some(agent_id) = self.daemon_agent_id(instance)
            && let Some(count) = self.daemon_agents.get_mut(agent_id)
        {
            *count -= 1;
            if *count == 0 {
                self.daemon_agents.remove(agent_id);
            }
        }
    }

    /// Returns the ID of the instance's agent if the app is a daemon.
    fn daemon_agent_id<'a>(&self, instance: &'a Instance) -> Option<&'a str> {
        let is_daemon = self.app.as_ref().is_some_and(|it| it.daemon);
        let location = instance.location.as_ref().filter(|_| is_daemon);
        location.map(|it| it.agent_id.as_str())
    }

    /// Returns the number of agents vacated by the active action.
    pub fn vacated_agent_count(&self) -> usize {
        self.active_action
            .as_ref()
            .map_or(0, |it| it.vacated_agents.len())
    }

    /// Returns the number of vacated agents that have no new instance yet.
    pub fn unfilled_agent_count(&self) -> u32 {
        u32::try_from(self.unfilled_agents().count()).unwrap_or(u32::MAX)
    }

    /// Returns the vacated agents that have no instance.
    pub fn unfilled_agents(&self) -> impl Iterator<Item = &String> {
        let vacated = self.active_action.iter().flat_map(|it| &it.vacated_agents);
        vacated.filter(|it| !self.daemon_agents.contains_key(*it))
    }

    /// Removes a deleted instance from the counts and stops awaiting it.
    pub fn expunge_instance(&mut self, instance: &Instance) {
        self.remove_instance(instance);
        if let Some(action) = &mut self.active_action {
            action.update_awaited(instance.id.uuid, None);
        }
    }

    /// Returns whether the app should run one instance on every agent.
    pub fn is_daemon(&self) -> bool {
        self.target_count() > 0 && self.app.as_ref().is_some_and(|it| it.daemon)
    }

    /// Returns whether an instance could be launched now, given an offer.
    pub fn can_launch(&self, now: Instant) -> bool {
        let is_backing_off = self.launch_backoff.is_some_and(|it| it.until > now);
        self.app.is_some() && !is_backing_off && self.launch_blocker.is_none()
    }

    /// Returns the canaries' phase if an instance of its old version could be launched now.
    pub fn launchable_stable(&self, now: Instant) -> Option<&CanaryPhase> {
        (self.canary.as_ref()).filter(|it| it.stable_backoff.is_none_or(|it| it.until <= now))
    }

    /// Returns whether `instance` runs the configuration that new instances are launched with.
    pub fn is_current(&self, instance: &Instance) -> bool {
        let renewed_at = self.app.as_ref().map(|it| it.version_info.renewed_at);
        renewed_at == Some(instance.app.version_info.renewed_at) && !instance.is_leftover()
    }

    /// Returns the desired number of instances.
    pub fn target_count(&self) -> u32 {
        match self.target {
            AppTarget::Maintain(count) | AppTarget::Replace(count) => count,
            AppTarget::Stop => 0,
        }
    }

    /// Returns whether the active action has reached its goal.
    pub fn is_action_complete(&self) -> bool {
        let Some(action) = &self.active_action else {
            return false;
        };
        let target_count = self.target_count();
        match action.kind {
            _ if action.awaits_pre_deploy || self.canary.is_some() => false,
            ActionKind::Start => true,
            ActionKind::Stop => self.instance_index.has_only_unreachable_leftovers(),
            ActionKind::Restart => {
                let counts = self.instance_index.instance_counts();
                if self.is_daemon() {
                    self.unfilled_agent_count() == 0 && counts.is_done(counts.new)
                } else {
                    counts.is_done(target_count)
                }
            }
            ActionKind::Scale => {
                // A daemon's instance count is only known once agents have sent offers.
                let is_at_target = if self.is_daemon() {
                    action.has_seen_offers
                } else {
                    self.instance_index.active_count() == target_count
                };
                is_at_target
                    && self.instance_index.terminating_count() == 0
                    && action.awaited_not_up == 0
            }
        }
    }

    /// Returns whether the app has no definition, deployments or instances left.
    pub fn is_idle(&self) -> bool {
        self.app.is_none() && self.deployments.is_empty() && self.instance_index.is_empty()
    }
}

impl Instance {
    /// Returns whether the instance should run but is still waiting for a task to start or restart.
    fn is_starting(&self) -> bool {
        let is_running = self.condition == Condition::Running && !self.is_restarting;
        self.goal == Goal::Running && !is_running && !self.condition.is_unreachable()
    }

    /// Returns where the instance's task runs, if it has one and its agent is reachable.
    pub(crate) fn reachable_location(&self) -> Option<&TaskLocation> {
        let has_reachable_task = self.condition.has_task() && !self.condition.is_unreachable();
        self.location.as_deref().filter(|_| has_reachable_task)
    }

    /// Returns whether the instance counts toward the constraints of `app`: it has the same
    /// configuration, and either a reachable task or a reservation that pins it to an agent. A
    /// migrating instance does not count, so that its replacement may use the same rack or zone.
    pub(crate) fn counts_for_constraints(&self, app: Option<&App>) -> bool {
        let renewed_at = app.map(|it| it.version_info.renewed_at);
        renewed_at == Some(self.app.version_info.renewed_at)
            && !self.is_migrating
            && !self.is_leftover()
            && (self.reachable_location().is_some() || self.reservation.is_some())
    }
}
