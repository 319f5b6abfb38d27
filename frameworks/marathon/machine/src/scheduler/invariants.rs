//! What is always true between two steps. Tests look after each.

use super::{
    Services,
    app_state::{Desk, Duty},
    roles::Roles,
};
use crate::instance::Goal;
use std::collections::BTreeSet;

impl Services {
    /// Panics when tables do not agree, or when something is left that nobody looks after.
    pub fn check_invariants(&self) {
        self.check_instances();
        self.check_desks();
        self.check_deployments();
        self.check_roles();
    }

    fn check_roles(&self) {
        let mut roles = Roles::default();
        let instances = self.state.instances.values().flat_map(|it| it.values());
        let instances = instances.flat_map(|it| it.roles()).flatten();
        let apps = self.desks.values().filter_map(|it| it.app.as_ref());
        let apps = apps.map(|it| it.role.as_str());
        let others = self.leftovers.roles().chain([self.settings.role.as_str()]);
        for role in instances.chain(apps).chain(others) {
            roles.add(role);
        }
        assert_eq!(self.roles, roles, "what is of a role is counted wrongly");
        let (known, told) = (self.roles.names(), self.appetite.roles());
        assert!(known.eq(told), "the masters are told of other roles");
    }

    fn check_instances(&self) {
        for (app, instances) in &self.state.instances {
            assert!(
                !instances.is_empty(),
                "{app} has an empty list of instances"
            );
            assert!(
                self.desks.contains_key(app),
                "nobody looks after instances of {app}"
            );
            for (uuid, it) in instances {
                assert_eq!((&it.id.app, it.id.uuid), (app, *uuid));
                assert!(
                    it.goal != Goal::Decommissioned || it.condition.has_task(),
                    "{} is still known, and has nothing any more",
                    it.id
                );
                let is_to_end = it.goal != Goal::Running || it.is_ending;
                let can_end = it.condition.has_task() && !it.condition.is_lost();
                assert_eq!(
                    self.kills.contains(&it.task_id()),
                    is_to_end && can_end,
                    "{it:?} and what is killed do not agree"
                );
                assert!(
                    !it.condition.has_task() || it.place.is_some() && it.incarnation > 0,
                    "{it:?} has a task that was never launched"
                );
            }
        }
    }

    fn check_desks(&self) {
        for (id, desk) in &self.desks {
            let instances = self.state.instances.get(id);
            let instances = instances.into_iter().flat_map(|it| it.values());
            let mut counted = Desk::new(None, Duty::Stop, &self.settings);
            let (app, duty) = (desk.app.clone(), desk.duty);
            counted.set(app, duty, &self.settings, instances.map(|it| &**it));
            assert_eq!(
                format!("{:?}", desk.roster),
                format!("{:?}", counted.roster),
                "instances of {id} are counted wrongly"
            );
            let is_wanted = self.state.apps.contains_key(id);
            assert!(
                is_wanted || !desk.is_idle() || self.due.contains(id),
                "{id} is still looked after, and nothing is left of it"
            );
            let count = self.queue.get(id).map_or(0, |it| it.count);
            if !self.due.contains(id) {
                assert_eq!(
                    count,
                    desk.roster.waiting(),
                    "what {id} waits for is shown wrongly"
                );
            }
        }
        for id in self.state.apps.keys() {
            assert!(self.desks.contains_key(id), "nobody looks after {id}");
        }
    }

    /// Each deployment does something, or waits for something that can be named.
    fn check_deployments(&self) {
        for (id, deployment) in &self.state.deployments {
            for app in deployment.affected() {
                let desk = self.desks.get(app);
                let key = (deployment.version, *id);
                assert!(
                    desk.is_some_and(|it| it.deployments.contains(&key)),
                    "{app} does not know of {id}"
                );
            }
            if !deployment.waits_for.is_empty() {
                let mut waits_for = deployment.waits_for.iter();
                assert!(
                    waits_for.all(|it| self.state.deployments.contains_key(it)),
                    "{id} waits for a deployment that is over"
                );
                continue;
            }
            let Some(pending) = self.pending.get(id) else {
                panic!("nobody goes on with {id}");
            };
            assert!(
                !pending.apps.is_empty() || self.ready.contains(id),
                "{id} waits for nothing"
            );
            for app in &pending.apps {
                let errand = self.desks.get(app).and_then(|it| it.errand.as_ref());
                assert!(
                    errand.is_some_and(|it| it.deployment == *id),
                    "{app} does nothing for {id}"
                );
            }
        }
        let under_way = self.state.deployments.values().map(|it| it.version);
        let all: BTreeSet<_> = under_way.chain(self.settled.iter().copied()).collect();
        let changes = self.state.history.changes.keys().copied();
        assert!(all.into_iter().eq(changes), "changes are not looked after");
        let known: BTreeSet<_> = self.state.deployments.keys().collect();
        assert!(
            self.pending.keys().all(|it| known.contains(it)),
            "a deployment is over and pending"
        );
    }
}
