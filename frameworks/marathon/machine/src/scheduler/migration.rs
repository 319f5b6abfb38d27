//! Moves instances off departing agents without losing capacity. A migrating instance stops
//! counting toward its app's target, so the reconciler starts a replacement, and stops the instance
//! once that is up.
//!
//! - An instance with persistent volumes never moves. Nor does a `preDeploy` command.
//! - An exclusive instance is restarted once its agent gets no new tasks.
//! - The members of a stateful service follow [their own rule](super::members).
//! - A daemon instance is stopped last, when the other instances have left its agent.
//! - While a deployment changes an app, its migrations wait.

use super::{MarathonScheduler, departing_agents::Departure};
use crate::{Instance, PathId, instance::Goal};
use std::sync::Arc;

impl MarathonScheduler {
    pub(super) fn departure_of(&self, instance: &Instance) -> Option<Departure> {
        let agent = &instance.reachable_location()?.agent_id;
        if self.is_replaced_by_move(instance) {
            return Some(Departure::Started);
        }
        self.departure(agent)
    }

    pub(super) fn review_migrations(&mut self, id: &PathId) {
        if let Some(app_state) = self.app_states.get_mut(id) {
            app_state.is_migration_stale = true;
            self.dirty_apps.insert(id.clone());
        }
    }

    pub(super) fn instances_of(&self, id: &PathId) -> impl Iterator<Item = &Arc<Instance>> {
        self.state
            .instances
            .get(id)
            .into_iter()
            .flat_map(|it| it.values())
    }

    /// Has the app review its migrations if this instance has started on a departing agent.
    pub(super) fn check_for_migration(&mut self, instance: &Instance) {
        if self.departure_of(instance).is_some()
            && let Some(app_state) = self.app_states.get_mut(&instance.id.app)
        {
            app_state.is_migration_stale = true;
        }
    }

    /// Has the daemons review their instances if a task on a departing agent has ended.
    pub(super) fn check_for_last_migration(&mut self, ended: &Instance) {
        if self.departure_of(ended) != Some(Departure::Started) {
            return;
        }
        for (id, app_state) in self.app_states.iter_mut().filter(|(_, it)| it.is_daemon()) {
            app_state.is_migration_stale = true;
            self.dirty_apps.insert(id.clone());
        }
    }

    /// Starts the migrations that are due, and cancels those whose agent stays after all.
    pub(super) fn update_migrations(&mut self, id: &PathId) {
        let Some(app_state) = self.app_states.get_mut(id) else {
            return;
        };
        let is_stale = std::mem::take(&mut app_state.is_migration_stale);
        let is_affected = !self.departing_agents.is_empty()
            || app_state.migrating_count > 0
            || self.moves.contains_key(id);
        let is_free = app_state.active_action.is_none() && id.pre_deploy_of().is_none();
        let may_move = is_stale && is_affected && is_free;
        let Some(app) = app_state.app.clone().filter(|_| may_move) else {
            return;
        };
        let mut migrating = app_state.migrating_count;
        // Float-to-integer casts saturate.
        let max_surge = (f64::from(app.instances) * app.upgrade.maximum_over_capacity) as u32;
        let instances = self.instances_of(id).filter(|it| it.goal == Goal::Running);
        let instances = instances.filter(|it| it.reservation.is_none());
        let changes = instances.map(|it| (it, self.departure_of(it)));
        let changes = changes.filter(|(it, departure)| it.is_migrating != departure.is_some());
        let changes: Vec<_> = changes
            .map(|(it, departure)| (it.clone(), departure))
            .collect();
        let mut has_more = false;
        for (instance, departure) in changes {
            let has_started = departure == Some(Departure::Started);
            if departure.is_none() {
                self.set_migrating(&instance, false);
                self.request_offers_again(id);
            } else if app.daemon {
                if has_started && self.is_last_on_its_agent(&instance) {
                    self.retire_instance(&instance.id);
                }
            } else if app.is_exclusive() {
                if has_started {
                    self.restart_instance(&instance.id);
                }
            } else if migrating < max_surge.max(1) {
                migrating += 1;
                self.set_migrating(&instance, true);
            } else {
                has_more = true;
            }
        }
        if let Some(app_state) = self.app_states.get_mut(id) {
            app_state.is_migration_stale = has_more;
        }
    }

    /// Returns whether only daemons have tasks on the instance's agent.
    fn is_last_on_its_agent(&self, daemon: &Instance) -> bool {
        let agent = daemon.reachable_location().map(|it| &it.agent_id);
        let instances = self.state.instances.values().flat_map(|it| it.values());
        let mut others = instances.filter(|it| !it.app.daemon);
        !others.any(|it| it.reachable_location().map(|it| &it.agent_id) == agent)
    }

    /// Lets the app's migrating instances count toward its target again.
    pub(super) fn cancel_migrations(&mut self, id: &PathId) {
        if self
            .app_states
            .get(id)
            .is_none_or(|it| it.migrating_count == 0)
        {
            return;
        }
        let migrating = self.instances_of(id).filter(|it| it.is_migrating);
        for instance in migrating.cloned().collect::<Vec<_>>() {
            self.set_migrating(&instance, false);
        }
    }

    fn set_migrating(&mut self, instance: &Instance, is_migrating: bool) {
        self.put_instance(Instance {
            is_migrating,
            ..instance.clone()
        });
    }
}
