//! Invariants that hold between steps. Tests check them after every step.

use super::{
    MarathonScheduler,
    app_state::{AppState, AppTarget},
    roles::RoleRefCounts,
};
use crate::instance::Goal;
use std::collections::BTreeSet;

impl MarathonScheduler {
    /// Checks the scheduler's invariants.
    ///
    /// # Panics
    /// Panics if the internal tables are inconsistent, or if an app, instance or deployment is not
    /// tracked.
    pub fn check_invariants(&self) {
        assert_eq!(
            self.state.instance_count,
            crate::state::count_instances(self.state.apps.values())
        );
        self.check_instances();
        self.check_app_states();
        self.check_deployments();
        self.check_roles();
        self.check_releases();
    }

    fn check_releases(&self) {
        for id in self.reservation_changes.keys() {
            assert!(
                self.instance(id).is_some(),
                "the removed {id} has a reservation change"
            );
        }
        for (id, app_state) in &self.app_states {
            let action = app_state.active_action.as_ref();
            let deployment = action.and_then(|it| self.state.deployments.get(&it.deployment));
            assert!(
                app_state.canary.is_none() || deployment.is_some_and(|it| it.canaries.contains(id)),
                "{id} has canaries without a deployment"
            );
            if let Some(service) = id.pre_deploy_of().filter(|_| app_state.app.is_some()) {
                let action = self
                    .app_states
                    .get(&service)
                    .and_then(|it| it.active_action.as_ref());
                assert!(
                    action.is_some_and(|it| it.awaits_pre_deploy),
                    "nothing waits for {id}"
                );
            }
        }
    }

    fn check_roles(&self) {
        let mut roles = RoleRefCounts::default();
        let instances = self.state.instances.values().flat_map(|it| it.values());
        let instances = instances.flat_map(|it| it.roles()).flatten();
        let apps = self.app_states.values().filter_map(|it| it.app.as_ref());
        let apps = apps.map(|it| it.role.as_str());
        let others = self
            .orphaned_reservations
            .roles()
            .chain([self.settings.role.as_str()]);
        for role in instances.chain(apps).chain(others) {
            roles.add(role);
        }
        assert_eq!(self.roles, roles, "role reference counts are wrong");
        let (counted, subscribed) = (self.roles.names(), self.offer_demand.roles());
        assert!(
            counted.eq(subscribed),
            "offer demand tracks a different set of roles"
        );
    }

    fn check_instances(&self) {
        for (app, instances) in &self.state.instances {
            assert!(!instances.is_empty(), "{app} has an empty instance map");
            assert!(
                self.app_states.contains_key(app),
                "{app} has instances but no app state"
            );
            for (uuid, instance) in instances {
                assert_eq!((&instance.id.app, instance.id.uuid), (app, *uuid));
                assert!(
                    instance.goal != Goal::Decommissioned || instance.condition.has_task(),
                    "{} is decommissioned and has no task, but was not expunged",
                    instance.id
                );
                let is_held = self.draining.is_held(&instance.task_id());
                let is_killable =
                    instance.condition.has_task() && !instance.condition.is_unreachable();
                let must_be_killed = instance.should_stop() && is_killable;
                let live: Vec<String> = instance.live_task_ids().collect();
                let containers = (0..instance.containers.len()).map(Some);
                for task in containers.chain([None]).map(|it| instance.task_id_of(it)) {
                    assert_eq!(
                        self.kills.contains(&task),
                        must_be_killed && !is_held && live.contains(&task),
                        "{instance:?} is inconsistent with the kill queue"
                    );
                }
                assert!(must_be_killed || !is_held, "{instance:?} has a held kill");
                assert!(
                    instance.containers.is_empty()
                        || instance.condition == instance.aggregate_condition(),
                    "{instance:?} is inconsistent with its tasks"
                );
                assert!(
                    !instance.condition.has_task()
                        || instance.location.is_some() && instance.incarnation > 0,
                    "{instance:?} has a task that was never launched"
                );
            }
        }
    }

    fn check_app_states(&self) {
        for (id, app_state) in &self.app_states {
            let instances = self.state.instances.get(id);
            let instances = instances.into_iter().flat_map(|it| it.values());
            let mut rebuilt = AppState::new(None, AppTarget::Stop, &self.settings);
            let (app, target) = (app_state.app.clone(), app_state.target);
            rebuilt.set_target(app, target, &self.settings, instances.map(|it| &**it));
            assert_eq!(
                format!("{:?}", app_state.instance_index),
                format!("{:?}", rebuilt.instance_index),
                "instance index of {id} is inconsistent"
            );
            assert_eq!(app_state.migrating_count, rebuilt.migrating_count, "{id}");
            assert_eq!(app_state.leftover_count, rebuilt.leftover_count, "{id}");
            let is_defined = self.state.apps.contains_key(id);
            assert!(
                is_defined || !app_state.is_idle() || self.dirty_apps.contains(id),
                "app state of {id} is idle but was not removed"
            );
            let count = self.queued_apps.get(id).map_or(0, |it| it.count);
            if !self.dirty_apps.contains(id) {
                assert_eq!(
                    count,
                    app_state.instance_index.waiting_count(),
                    "queued instance count of {id} is wrong"
                );
            }
        }
        for id in self.state.apps.keys() {
            assert!(self.app_states.contains_key(id), "{id} has no app state");
        }
    }

    /// Checks that every deployment is either making progress or waiting for a specific deployment
    /// or app.
    fn check_deployments(&self) {
        for (id, deployment) in &self.state.deployments {
            for app in deployment.affected_apps() {
                let app_state = self.app_states.get(app);
                let key = (deployment.version, *id);
                assert!(
                    app_state.is_some_and(|it| it.deployments.contains(&key)),
                    "deployment {id} is not registered with {app}"
                );
            }
            if !deployment.waits_for.is_empty() {
                let mut waits_for = deployment.waits_for.iter();
                assert!(
                    waits_for.all(|it| self.state.deployments.contains_key(it)),
                    "{id} waits for a deployment that has ended"
                );
                continue;
            }
            let Some(progress) = self.deployment_progress.get(id) else {
                panic!("running deployment {id} has no progress entry");
            };
            assert!(
                !progress.remaining_apps.is_empty() || self.completed_steps.contains(id),
                "deployment {id} has no remaining apps but its step is not complete"
            );
            for app in &progress.remaining_apps {
                let active_action = self
                    .app_states
                    .get(app)
                    .and_then(|it| it.active_action.as_ref());
                assert!(
                    active_action.is_some_and(|it| it.deployment == *id),
                    "{app} has no active action for deployment {id}"
                );
            }
        }
        let active_versions = self.state.deployments.values().map(|it| it.version);
        let all: BTreeSet<_> = active_versions
            .chain(self.prunable_versions.iter().copied())
            .collect();
        let changes = self.state.history.changes.keys().copied();
        assert!(
            all.into_iter().eq(changes),
            "history versions differ from the active and prunable versions"
        );
        let known: BTreeSet<_> = self.state.deployments.keys().collect();
        assert!(
            self.deployment_progress.keys().all(|it| known.contains(it)),
            "an ended deployment still has a progress entry"
        );
    }
}
