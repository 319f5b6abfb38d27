//! What clients want: the next definitions, and the deployment that leads there.

use super::{
    Services,
    cancel::CANCELLED,
    app_state::{Desk, Duty},
    plan, records,
};
use crate::{
    Ask, Deployment, DeploymentId, PathId, Refusal, Reply, Version,
    command::{Change, Confidential},
    update::{self, Next, Refused},
    event::Event,
    state::{self, Changes},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tepui_driver_machine::{Row, Timestamp, Write};

/// How a change is made.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Manner<'a> {
    /// Deployments in its way are cancelled.
    pub force: bool,
    /// It waits for deployments in its way.
    pub queue: bool,
    /// Only the plan is wanted.
    pub dry_run: bool,
    /// It takes back a deployment, for this reason.
    pub instead_of: Option<(DeploymentId, &'a str)>,
}

impl Services {
    pub(super) fn answer(&mut self, ask: &Ask) -> Reply {
        let manner = Manner {
            force: ask.force,
            queue: ask.queue,
            dry_run: ask.dry_run,
            instead_of: None,
        };
        match &ask.change {
            Change::Kill {
                instances,
                scale: true,
                ..
            } => self.end_and_scale(instances, ask, manner),
            Change::Kill {
                instances, wipe, ..
            } => self.end_by_name(instances, *wipe),
            Change::Cancel(id) => self.cancel(*id, ask.force),
            Change::EndDelay(id) => match self.end_pause(id) {
                true => Reply::Done,
                false => {
                    let text = format!("Application {id} not found in tasks queue.");
                    Reply::Refused(Refusal::Absent(text))
                }
            },
            Change::Secret(name, value) => self.set_secret(name, value.clone()),
            _ => self.define(ask, manner),
        }
    }

    /// The version of the next change: later than all before, whatever the clock says.
    pub(super) fn next_version(&self) -> Version {
        let after_last = self.state.version.after(Duration::from_millis(1));
        self.now.wall.max(after_last)
    }

    pub(super) fn define(&mut self, ask: &Ask, manner: Manner<'_>) -> Reply {
        let version = self.next_version();
        let next = match update::next(&self.state, &self.settings, ask, version) {
            Ok(next) => next,
            Err(Refused { why, about }) => {
                if let Some(group) = about.filter(|_| !manner.dry_run) {
                    self.tell(Event::GroupRefused(group, version, why.to_string()));
                }
                return Reply::Refused(why);
            }
        };
        if matches!(ask.change, Change::PatchGroup(..)) && !manner.dry_run {
            return self.amend(next);
        }
        let defined = match &ask.change {
            Change::Create(_) => next.answer.clone(),
            Change::Update { app, .. } => next.tree.apps.get(app).cloned(),
            _ => None,
        };
        let reply = self.accept(next, manner);
        if let (Reply::Deploys { .. }, Some(app)) = (&reply, defined) {
            self.tell(Event::Defined(ask.origin.clone(), app));
        }
        reply
    }

    /// Groups say something else of themselves, in the version that there is: nothing is deployed.
    fn amend(&mut self, next: Next) -> Reply {
        let known = self.state.history.changes.get(&next.version);
        let mut all = known.map_or_else(Changes::default, |it| Changes::clone(it));
        for (id, change) in next.changes.groups {
            let from = match all.groups.remove(&id) {
                Some(earlier) => earlier.from,
                None => change.from,
            };
            let to = change.to;
            all.groups.insert(id, state::Change { from, to });
        }
        let writes = records::changes(next.version, &all);
        if let Err(unfit) = self.room.admit(&writes) {
            return Reply::Refused(unfit.into());
        }
        self.out.write.extend(writes);
        self.state.groups = next.tree.groups;
        let changes = &mut self.state.history.changes;
        changes.insert(next.version, Arc::new(all));
        Reply::Done
    }

    /// Something else is wanted from now on, and a deployment leads there.
    pub(super) fn accept(&mut self, next: Next, manner: Manner<'_>) -> Reply {
        let steps = plan::steps(&next.tree, &next.changes);
        if manner.dry_run {
            return Reply::Plan(steps);
        }
        let mut deployment = Deployment {
            id: DeploymentId(self.ids.next(self.now.wall)),
            version: next.version,
            steps: steps.into(),
            current: 0,
            since: self.now.wall,
            changes: Arc::new(next.changes.clone()),
            waits_for: BTreeSet::new(),
            deadline: None,
            returns: manner.instead_of.is_some(),
            back: BTreeMap::new(),
            emptied: BTreeMap::new(),
        };
        let in_its_way = self.in_the_way(&deployment, manner.instead_of.map(|(id, _)| id));
        if !in_its_way.is_empty() && !manner.force && !manner.queue {
            let refusal = Refusal::Locked(in_its_way);
            let event = Event::GroupRefused(next.about, next.version, refusal.to_string());
            self.tell(event);
            return Reply::Refused(refusal);
        }
        let writes = records::changes(next.version, &next.changes);
        let plan = records::deployment_change(deployment.id, None, Some(&deployment));
        let all: Vec<Write> = writes.iter().cloned().chain(plan).collect();
        let changes = &next.changes;
        let removes = changes.apps.values().all(|it| it.to.is_none())
            && changes.groups.values().all(|it| it.to.is_none());
        let admitted = match removes {
            true => self.room.admit_removal(&all),
            false => self.room.admit(&all),
        };
        if let Err(unfit) = admitted {
            return Reply::Refused(unfit.into());
        }
        if !deployment.returns {
            deployment.deadline = self.deadline(&deployment);
        }
        self.out.write.extend(writes);
        self.state.ports = next.ports;
        self.state.groups = next.tree.groups;
        self.state.apps = next.tree.apps;
        self.state.version = next.version;
        self.remember(next.version, &deployment.changes);
        self.register(&deployment);
        if manner.force {
            // The newest first, so that none begins since another one ends.
            for id in in_its_way.into_iter().rev() {
                let reason = manner.instead_of.filter(|(it, _)| *it == id);
                let reason = reason.map_or(CANCELLED, |(_, it)| it);
                self.abandon(id, reason);
            }
        } else {
            // One that is taken back before it has begun is not waited for, but what it waited for is.
            let taken_back = manner.instead_of.map(|(id, _)| id);
            let others = in_its_way.into_iter().filter(|it| Some(*it) != taken_back);
            let others: Vec<DeploymentId> = others.collect();
            if let Some((id, reason)) = manner.instead_of {
                self.abandon(id, reason);
            }
            if !others.is_empty() {
                deployment.waits_for = others.iter().copied().collect();
                self.tell(Event::Queued(deployment.id, others));
            }
        }
        let id = deployment.id;
        self.deploy(deployment);
        self.tell(Event::GroupChanged(next.about, next.version));
        Reply::Deploys {
            id,
            version: next.version,
            app: next.answer,
            created: next.created,
        }
    }

    /// Apps know who is about to touch them.
    fn register(&mut self, deployment: &Deployment) {
        let key = (deployment.version, deployment.id);
        for app in deployment.affected() {
            let desk = self.desks.entry(app.clone()).or_insert_with(|| {
                // New ones have nothing yet.
                Desk::new(None, Duty::Keep(0), &self.settings)
            });
            desk.deployments.insert(key);
        }
    }

    fn deploy(&mut self, deployment: Deployment) {
        // Without a step that touches them, definitions count at once.
        let quiet = deployment.changes.apps.keys();
        let affected = deployment.affected();
        let quiet: Vec<PathId> = quiet.filter(|it| !affected.contains(it)).cloned().collect();
        for app in quiet {
            let is_free = self
                .desks
                .get(&app)
                .is_none_or(|it| it.deployments.is_empty());
            if is_free {
                let (wanted, duty) = self.present(&app);
                self.set_duty(&app, wanted, duty, None);
            }
        }
        let deployment = self.put_deployment(deployment);
        self.begin(&deployment);
    }

    /// Deployments that touch the same apps, and this one, in the order in which they were accepted.
    fn in_the_way(&self, deployment: &Deployment, also: Option<DeploymentId>) -> Vec<DeploymentId> {
        let affected = deployment.affected().into_iter();
        let desks = affected.filter_map(|it| self.desks.get(it));
        let deployments = desks.flat_map(|it| &it.deployments).copied();
        let also = also.and_then(|it| Some((self.state.deployments.get(&it)?.version, it)));
        let all: BTreeSet<(Version, DeploymentId)> = deployments.chain(also).collect();
        all.into_iter().map(|(_, id)| id).collect()
    }

    /// When it gives up: as soon as one of its apps says so.
    fn deadline(&self, deployment: &Deployment) -> Option<Timestamp> {
        let affected = deployment.affected();
        let changes = deployment.changes.apps.iter();
        let changes = changes.filter(|(id, _)| affected.contains(id));
        let apps = changes.filter_map(|(_, change)| change.to.as_ref());
        let seconds = apps.filter_map(|it| it.upgrade.deadline_seconds).min()?;
        Some(self.now.wall.after(Duration::from_secs(seconds.into())))
    }

    fn set_secret(&mut self, name: &str, value: Option<Confidential>) -> Reply {
        let row = records::secret_name(name);
        let write = match &value {
            Some(value) => Write::Put(Row {
                name: row,
                value: value.0.clone(),
            }),
            None => Write::Remove(row),
        };
        if let Err(unfit) = self.room.admit(std::slice::from_ref(&write)) {
            return Reply::Refused(unfit.into());
        }
        match value {
            Some(value) => drop(self.secrets.insert(name.to_owned(), value)),
            None => drop(self.secrets.remove(name)),
        }
        self.out.write.push(write);
        // Who waited for it may be launched now.
        let obstructed = self
            .desks
            .iter_mut()
            .filter(|(_, desk)| desk.obstacle.is_some());
        for (id, desk) in obstructed {
            desk.obstacle = None;
            self.due.insert(id.clone());
        }
        Reply::Done
    }
}
