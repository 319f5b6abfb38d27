//! What is wanted of one app right now, and what this leadership knows of its instances.

use super::{instance_index::InstanceIndex, launch_backoff::LaunchBackoff, reservations};
use crate::{
    App, DeploymentId, Instance, Settings, Version,
    deployment::ActionKind,
    instance::{Condition, Goal},
    state::OfferStatistics,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use tepui_driver_machine::{
    Timestamp, constraint::ConstraintTracker, offer_matching::ResourceRequirements,
};
use tepui_model::time::Instant;

/// What is to become of the instances of an app.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AppTarget {
    /// So many run, of whatever configuration.
    Maintain(u32),
    /// So many run, and all are of the app's configuration in the end.
    Replace(u32),
    /// None is left.
    Stop,
}

/// A deployment's action that is under way.
#[derive(Debug)]
pub(super) struct ActiveAction {
    /// Of which deployment.
    pub deployment: DeploymentId,
    /// What is to be reached.
    pub kind: ActionKind,
    /// Instances that were made for it, or did not run at some time since it began, and whether each
    /// works.
    awaited: BTreeMap<u128, bool>,
    /// How many of them do not.
    awaited_not_up: usize,
    /// Whether offers were looked at since it began.
    pub has_seen_offers: bool,
    /// Agents whose instance has given way to a new one, where each is to have one.
    pub vacated_agents: BTreeSet<String>,
}

impl ActiveAction {
    /// Nothing was made for it.
    pub fn new(deployment: DeploymentId, kind: ActionKind) -> ActiveAction {
        ActiveAction {
            deployment,
            kind,
            awaited: BTreeMap::new(),
            awaited_not_up: 0,
            has_seen_offers: false,
            vacated_agents: BTreeSet::new(),
        }
    }

    /// Waits for an instance, too.
    pub fn wait_for(&mut self, uuid: u128) {
        self.awaited_not_up += usize::from(self.awaited.insert(uuid, false) != Some(false));
    }

    /// Whether an instance works; `None`: nobody waits for it any more.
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

/// An app, as it is worked on.
#[derive(Debug)]
pub(super) struct AppState {
    /// What its instances are started with; `None`: none is started any more.
    pub app: Option<Arc<App>>,
    /// What is to become of them.
    pub target: AppTarget,
    /// Whose turn it is to change it.
    pub active_action: Option<ActiveAction>,
    /// Deployments that touch it, those that wait included, in the order in which they were accepted.
    pub deployments: BTreeSet<(Version, DeploymentId)>,
    /// Its instances, counted.
    pub instance_index: InstanceIndex,
    /// Where those of the app's configuration are.
    pub constraint_tracker: ConstraintTracker,
    /// Agents with an instance, where each is to have one, and how many they have.
    pub daemon_agents: BTreeMap<String, u32>,
    /// What an instance needs of an agent.
    pub requirements: Option<Arc<ResourceRequirements>>,
    /// After failures.
    pub launch_backoff: Option<LaunchBackoff>,
    /// Since when somebody waits for an offer.
    pub queued_since: Option<Timestamp>,
    /// What became of offers since it is configured as it is.
    pub offer_stats: OfferStatistics,
    /// How often an instance began to wait, or something changed for one that waits.
    pub waiting_generation: u64,
    /// For which role offers are asked for, and for whom that was said last.
    pub offer_request: Option<(String, u64)>,
    /// Why none can be launched, whatever is offered.
    pub launch_blocker: Option<String>,
    /// Versions whose health checks were told of.
    pub announced_check_versions: BTreeSet<Version>,
}

impl AppState {
    /// Without instances.
    pub fn new(app: Option<Arc<App>>, target: AppTarget, settings: &Settings) -> AppState {
        let mut app_state = AppState {
            app: None,
            target,
            active_action: None,
            deployments: BTreeSet::new(),
            instance_index: InstanceIndex::new(None),
            constraint_tracker: ConstraintTracker::default(),
            daemon_agents: BTreeMap::new(),
            requirements: None,
            launch_backoff: None,
            queued_since: None,
            offer_stats: OfferStatistics::default(),
            waiting_generation: 0,
            offer_request: None,
            launch_blocker: None,
            announced_check_versions: BTreeSet::new(),
        };
        app_state.set_target(app, target, settings, std::iter::empty());
        app_state
    }

    /// Something else is wanted from now on; the instances are counted anew.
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
        // Definitions are checked: their constraints can be used.
        let constraints = app
            .as_ref()
            .map(|it| ConstraintTracker::new(&it.constraints));
        self.constraint_tracker = constraints.and_then(Result::ok).unwrap_or_default();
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

    /// An instance is as it is now.
    pub fn add_instance(&mut self, instance: &Instance) {
        self.instance_index.add(instance);
        self.waiting_generation += u64::from(instance.is_waiting());
        if instance.counts_for_constraints(self.app.as_deref())
            && let Some(location) = &instance.location
        {
            self.constraint_tracker.add(&location.agent);
        }
        if let Some(agent_id) = self.daemon_agent_id(instance) {
            *self.daemon_agents.entry(agent_id.to_owned()).or_default() += 1;
        }
        if let Some(action) = &mut self.active_action {
            let uuid = instance.id.uuid;
            match instance.is_starting() {
                true => action.wait_for(uuid),
                false => {
                    // Others work in the place of one that was lost for long.
                    let is_replaced = instance.condition == Condition::UnreachableInactive;
                    let is_staying = instance.goal == Goal::Running && !is_replaced;
                    action.update_awaited(uuid, is_staying.then(|| instance.is_up()));
                }
            }
        }
    }

    /// An instance is not any more what it was when it was added.
    pub fn remove_instance(&mut self, instance: &Instance) {
        self.instance_index.remove(instance);
        if instance.counts_for_constraints(self.app.as_deref())
            && let Some(location) = &instance.location
        {
            self.constraint_tracker.remove(&location.agent);
        }
        if let Some(agent_id) = self.daemon_agent_id(instance)
            && let Some(count) = self.daemon_agents.get_mut(agent_id)
        {
            *count -= 1;
            if *count == 0 {
                self.daemon_agents.remove(agent_id);
            }
        }
    }

    /// The agent of an instance, where each agent is to have one.
    fn daemon_agent_id<'a>(&self, instance: &'a Instance) -> Option<&'a str> {
        let is_daemon = self.app.as_ref().is_some_and(|it| it.daemon);
        let location = instance.location.as_ref().filter(|_| is_daemon);
        location.map(|it| it.agent_id.as_str())
    }

    /// How many agents have had an instance that gave way.
    pub fn vacated_agent_count(&self) -> usize {
        self.active_action
            .as_ref()
            .map_or(0, |it| it.vacated_agents.len())
    }

    /// Agents that are to have an instance again and have none yet.
    pub fn unfilled_agent_count(&self) -> u32 {
        let vacated = self.active_action.iter().flat_map(|it| &it.vacated_agents);
        let unfilled = vacated.filter(|it| !self.daemon_agents.contains_key(*it));
        u32::try_from(unfilled.count()).unwrap_or(u32::MAX)
    }

    /// An instance is gone for good.
    pub fn expunge_instance(&mut self, instance: &Instance) {
        self.remove_instance(instance);
        if let Some(action) = &mut self.active_action {
            action.update_awaited(instance.id.uuid, None);
        }
    }

    /// Whether it is to have one instance on every agent.
    pub fn is_daemon(&self) -> bool {
        self.target_count() > 0 && self.app.as_ref().is_some_and(|it| it.daemon)
    }

    /// Whether an instance could be launched now, if there was an offer.
    pub fn can_launch(&self, now: Instant) -> bool {
        let is_backing_off = self.launch_backoff.is_some_and(|it| it.until > now);
        self.app.is_some() && !is_backing_off && self.launch_blocker.is_none()
    }

    /// How many are to run.
    pub fn target_count(&self) -> u32 {
        match self.target {
            AppTarget::Maintain(count) | AppTarget::Replace(count) => count,
            AppTarget::Stop => 0,
        }
    }

    /// Whether what the errand is for is reached.
    pub fn is_action_complete(&self) -> bool {
        let Some(action) = &self.active_action else {
            return false;
        };
        let target_count = self.target_count();
        match action.kind {
            ActionKind::Start => true,
            ActionKind::Stop => self.instance_index.is_empty(),
            ActionKind::Restart => {
                let counts = self.instance_index.instance_counts();
                match self.is_daemon() {
                    true => self.unfilled_agent_count() == 0 && counts.is_done(counts.new),
                    false => counts.is_done(target_count),
                }
            }
            ActionKind::Scale => {
                // How many agents there are for a daemon is known when they were offered.
                let is_at_target = match self.is_daemon() {
                    true => action.has_seen_offers,
                    false => self.instance_index.active_count() == target_count,
                };
                is_at_target
                    && self.instance_index.terminating_count() == 0
                    && action.awaited_not_up == 0
            }
        }
    }

    /// Whether nobody has any business with it.
    pub fn is_idle(&self) -> bool {
        self.app.is_none() && self.deployments.is_empty() && self.instance_index.is_empty()
    }
}

impl Instance {
    /// Whether it is to run and does not yet, or not any more: a task of it is still to come.
    fn is_starting(&self) -> bool {
        let is_running = self.condition == Condition::Running && !self.is_restarting;
        self.goal == Goal::Running && !is_running && !self.condition.is_unreachable()
    }

    /// Whether it counts for the constraints of an app: those of the same configuration do that run, or will
    /// run where their volumes are.
    pub(crate) fn counts_for_constraints(&self, app: Option<&App>) -> bool {
        let renewed_at = app.map(|it| it.version_info.renewed_at);
        let has_reachable_task = self.condition.has_task() && !self.condition.is_unreachable();
        renewed_at == Some(self.app.version_info.renewed_at)
            && (has_reachable_task || self.reservation.is_some())
    }
}
