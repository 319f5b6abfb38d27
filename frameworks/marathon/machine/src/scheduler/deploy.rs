//! How deployments go through their steps.

use super::{
    Services,
    app_state::{Desk, Duty, Errand},
    ids,
    timers::Timer,
};
use crate::{
    App, Deployment, DeploymentId, Instance, PathId, Reply,
    deployment::{Action, ActionKind},
    event::Event,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

/// Between two tries to go back to what was.
const AGAIN: Duration = Duration::from_secs(60);

/// What the present step of a deployment waits for.
#[derive(Debug, Default)]
pub(super) struct Pending {
    /// Apps with which something is still to be done.
    pub apps: BTreeSet<PathId>,
    /// New instances that have failed since it began, as far as this leadership knows.
    pub failures: u32,
}

impl Services {
    /// A deployment begins, unless it waits for others.
    pub(super) fn begin(&mut self, deployment: &Arc<Deployment>) {
        if !deployment.waits_for.is_empty() {
            return;
        }
        if let Some(deadline) = deployment.deadline {
            let timer = Timer::Deployment(deployment.id);
            self.timers.set_wall(self.now, deadline, timer);
        }
        self.pending.insert(deployment.id, Pending::default());
        self.enter(deployment);
    }

    /// The present step of a deployment begins.
    fn enter(&mut self, deployment: &Arc<Deployment>) {
        let Some(step) = deployment.steps.get(deployment.current) else {
            return self.finish(deployment.id);
        };
        self.tell(Event::StepBegins(deployment.clone(), step.clone()));
        for action in &step.actions {
            let errand = Errand::new(deployment.id, action.kind);
            self.assign(deployment, action, errand);
        }
        self.wait_for_step(deployment);
    }

    /// Gives an app what is to become of it.
    pub(super) fn assign(&mut self, deployment: &Deployment, action: &Action, errand: Errand) {
        let change = deployment.changes.apps.get(&action.app);
        let to = change.and_then(|it| it.to.clone());
        let there = self.desks.get(&action.app);
        let there = there.map_or(0, |it| it.roster.staying());
        let duty = match (action.kind, &to) {
            // Of an app whose removal was taken back there may be some.
            (ActionKind::Start, _) => Duty::Keep(there),
            (ActionKind::Scale, Some(to)) => Duty::Keep(to.instances),
            (ActionKind::Restart, Some(to)) => Duty::Replace(to.instances),
            (ActionKind::Stop, _) | (_, None) => Duty::Stop,
        };
        self.set_duty(&action.app, to.clone(), duty, Some(errand));
        match &to {
            Some(to) => self.announce_checks(to),
            None => self.revoke_checks(&action.app),
        }
        if action.kind == ActionKind::Restart {
            // What failed before says nothing of what comes now.
            self.end_pause(&action.app);
        }
    }

    /// Something else is wanted of an app from now on.
    pub(super) fn set_duty(
        &mut self,
        id: &PathId,
        app: Option<Arc<App>>,
        duty: Duty,
        errand: Option<Errand>,
    ) {
        if let Some(app) = &app {
            self.join(&app.role);
        }
        let settings = &self.settings;
        let instances = self.state.instances.get(id);
        let instances = instances.into_iter().flat_map(|it| it.values());
        let desk = self.desks.entry(id.clone());
        let desk = desk.or_insert_with(|| Desk::new(None, Duty::Stop, settings));
        desk.errand = errand;
        let before = desk.app.clone();
        desk.set(app, duty, settings, instances.map(|it| &**it));
        if let Some(before) = before {
            self.leave(&before.role);
        }
        self.due.insert(id.clone());
    }

    /// Notes which apps are still to be done; without any the step is over.
    pub(super) fn wait_for_step(&mut self, deployment: &Deployment) {
        let step = deployment.steps.get(deployment.current);
        let actions = step.into_iter().flat_map(|it| &it.actions);
        let pending = self.pending.entry(deployment.id).or_default();
        pending.apps = actions.map(|it| it.app.clone()).collect();
        if pending.apps.is_empty() {
            self.ready.insert(deployment.id);
        }
    }

    /// What a deployment wanted of an app is reached: from now on it is kept as it is.
    pub(super) fn finish_errand(&mut self, id: &PathId) {
        let Some(desk) = self.desks.get_mut(id) else {
            return;
        };
        let Some(errand) = desk.errand.take() else {
            return;
        };
        match errand.kind {
            ActionKind::Restart => desk.duty = Duty::Keep(desk.wanted()),
            ActionKind::Stop => {
                self.tell(Event::Terminated(id.clone()));
                self.put_failure(id, None);
            }
            ActionKind::Start | ActionKind::Scale => {}
        }
        if let Some(pending) = self.pending.get_mut(&errand.deployment) {
            pending.apps.remove(id);
            if pending.apps.is_empty() {
                self.ready.insert(errand.deployment);
            }
        }
        self.due.insert(id.clone());
    }

    /// The present step of a deployment is done.
    pub(super) fn advance(&mut self, id: DeploymentId) {
        let Some(before) = self.state.deployments.get(&id).cloned() else {
            return;
        };
        let Some(step) = before.steps.get(before.current) else {
            return self.finish(id);
        };
        self.tell(Event::StepDone(before.clone(), step.clone()));
        let after = self.put_deployment(Deployment {
            current: before.current + 1,
            since: self.now.wall,
            emptied: BTreeMap::new(),
            ..(*before).clone()
        });
        self.enter(&after);
    }

    fn finish(&mut self, id: DeploymentId) {
        if let Some(deployment) = self.state.deployments.get(&id).cloned() {
            self.tell(Event::Deployed(deployment));
            self.close_deployment(id);
        }
    }

    /// A deployment is over, however it ended: whoever waits for it may begin, and apps that nobody
    /// touches any more are kept as they are wanted now.
    fn close_deployment(&mut self, id: DeploymentId) {
        let Some(deployment) = self.forget_deployment(id) else {
            return;
        };
        self.pending.remove(&id);
        self.ready.remove(&id);
        let mut waiting = BTreeSet::new();
        for app in deployment.affected() {
            let Some(desk) = self.desks.get_mut(app) else {
                continue;
            };
            desk.deployments.remove(&(deployment.version, id));
            waiting.extend(desk.deployments.iter().map(|(_, id)| *id));
            let is_free = desk.deployments.is_empty();
            let version = |app: Option<&Arc<App>>| app.map(|it| it.version);
            let (before, duty_before) = (version(desk.app.as_ref()), desk.duty);
            if is_free {
                let (wanted, duty) = self.present(app);
                if version(wanted.as_ref()) != before || duty != duty_before {
                    self.set_duty(app, wanted, duty, None);
                }
            }
            self.due.insert(app.clone());
        }
        for next in waiting {
            let next = self.state.deployments.get(&next);
            let Some(next) = next.filter(|it| it.waits_for.contains(&id)).cloned() else {
                continue;
            };
            let mut waits_for = next.waits_for.clone();
            waits_for.remove(&id);
            let waited = self.now.wall.since(next.since);
            let next = self.put_deployment(Deployment {
                waits_for,
                since: self.now.wall,
                // Its time begins when it does.
                deadline: next.deadline.map(|it| it.after(waited)),
                ..(*next).clone()
            });
            self.begin(&next);
        }
    }

    /// A deployment is given up where it is: what there is of each app stays, in whatever mixture.
    pub(super) fn abandon(&mut self, id: DeploymentId, reason: &str) {
        let Some(deployment) = self.state.deployments.get(&id).cloned() else {
            return;
        };
        for app in deployment.affected() {
            let Some(desk) = self.desks.get_mut(app) else {
                continue;
            };
            if desk.errand.take_if(|it| it.deployment == id).is_some() {
                desk.duty = match desk.duty {
                    Duty::Replace(count) => Duty::Keep(count),
                    duty => duty,
                };
            }
        }
        self.tell(Event::DeploymentFailed(deployment, reason.to_owned()));
        self.close_deployment(id);
    }

    /// What is wanted of an app that no deployment touches.
    pub(super) fn present(&self, id: &PathId) -> (Option<Arc<App>>, Duty) {
        match self.state.apps.get(id) {
            Some(app) => (Some(app.clone()), Duty::Keep(app.instances)),
            None => (None, Duty::Stop),
        }
    }

    /// An instance has failed that a deployment has made.
    pub(super) fn count_failure(&mut self, instance: &Instance) {
        let Some(desk) = self.desks.get(&instance.id.app) else {
            return;
        };
        let (Some(errand), Some(app)) = (&desk.errand, &desk.app) else {
            return;
        };
        let id = errand.deployment;
        let is_new = instance.app.version_info.renewed_at == app.version_info.renewed_at;
        let Some(most) = app.upgrade.max_failures.filter(|_| is_new) else {
            return;
        };
        // What somebody went back to has failed, too: going back again would lead nowhere.
        if self.state.deployments.get(&id).is_some_and(|it| it.returns) {
            return;
        }
        let Some(pending) = self.pending.get_mut(&id) else {
            return;
        };
        pending.failures += 1;
        if pending.failures > most {
            let reason = format!("more than {most} new instances of {} have failed", app.id);
            self.give_back(id, &reason);
        }
    }

    /// A deployment that has lasted too long goes back to what was before.
    pub(super) fn check_deadline(&mut self, id: DeploymentId) {
        let deployment = self.state.deployments.get(&id);
        let deadline = deployment.and_then(|it| it.deadline);
        if deadline.is_none_or(|it| it > self.now.wall) {
            return;
        }
        let reply = self.give_back(id, "it has not ended before its deadline");
        if let Reply::Refused(_) = reply {
            // There may be room later.
            let later = self.now.wall.after(AGAIN);
            self.timers.set_wall(self.now, later, Timer::Deployment(id));
        }
    }

    /// Says which health checks an app has, once a version.
    fn announce_checks(&mut self, app: &Arc<App>) {
        let Some(desk) = self.desks.get_mut(&app.id) else {
            return;
        };
        if app.health_checks.is_empty() || !desk.checked.insert(app.version) {
            return;
        }
        for check in &app.health_checks {
            let (id, version) = (app.id.clone(), app.version);
            self.tell(Event::CheckAdded(id, version, check.clone()));
        }
    }

    fn revoke_checks(&mut self, id: &PathId) {
        let Some(desk) = self.desks.get_mut(id) else {
            return;
        };
        let versions = std::mem::take(&mut desk.checked);
        let versions: Vec<usize> = versions
            .into_iter()
            .map(|version| {
                let former = self.state.history.apps.get(id);
                let app = former.and_then(|it| it.get(&version));
                app.map_or(0, |it| it.health_checks.len())
            })
            .collect();
        for _ in 0..versions.into_iter().sum() {
            self.tell(Event::CheckRemoved(id.clone()));
        }
    }

    /// The errand of an app as a new leader finds it: what was made since the step began belongs to it.
    pub(super) fn resumed(&self, deployment: &Deployment, action: &Action) -> Errand {
        let mut errand = Errand::new(deployment.id, action.kind);
        let emptied = deployment.emptied.get(&action.app);
        errand.emptied = emptied.cloned().unwrap_or_default();
        let instances = self.state.instances.get(&action.app);
        for uuid in instances.into_iter().flat_map(|it| it.keys()) {
            if ids::made_at(*uuid) >= deployment.since {
                errand.wait_for(*uuid);
            }
        }
        errand
    }
}
