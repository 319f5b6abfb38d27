//! Who wants offers: roles, as long as something of theirs waits for one.

use super::Services;
use crate::{Instance, InstanceId, PathId};
use std::collections::{BTreeMap, BTreeSet};

/// What waits for offers, by role.
#[derive(Debug, Default)]
pub(super) struct Hunger(BTreeMap<String, BTreeSet<Want>>);

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Want {
    /// Instances of an app are to be launched.
    Launch(PathId),
    /// What was reserved for an instance is to be given back.
    Release(InstanceId),
}

impl Hunger {
    /// Those of which something waits.
    pub fn roles(&self) -> impl Iterator<Item = &String> {
        self.0.keys()
    }

    /// Apps of a role with instances that could be launched.
    pub fn apps(&self, role: &str) -> Vec<PathId> {
        let wants = self.0.get(role).into_iter().flatten();
        let apps = wants.filter_map(|it| match it {
            Want::Launch(app) => Some(app.clone()),
            Want::Release(_) => None,
        });
        apps.collect()
    }

    pub fn insert(&mut self, role: &str, want: Want) {
        self.0.entry(role.to_owned()).or_default().insert(want);
    }

    /// Answers whether nobody of this role wants anything any more.
    pub fn remove(&mut self, role: &str, want: &Want) -> bool {
        let Some(wants) = self.0.get_mut(role) else {
            return false;
        };
        let was_last = wants.remove(want) && wants.is_empty();
        if was_last {
            self.0.remove(role);
        }
        was_last
    }
}

impl Services {
    /// Offers are wanted for an app as long as one of its instances could be launched.
    pub(super) fn crave(&mut self, id: &PathId) {
        let now = self.now.at;
        let Some(desk) = self.desks.get_mut(id) else {
            return;
        };
        let waits = desk.roster.waiting() > 0 || desk.is_daemon();
        let role = desk.app.as_ref().map(|it| it.role.clone());
        let role = role.filter(|_| waits && desk.can_launch(now));
        let craving = role.map(|it| (it, desk.arrivals));
        let before = std::mem::replace(&mut desk.craving, craving.clone());
        if before == craving {
            return;
        }
        let want = Want::Launch(id.clone());
        if let Some((role, _)) = &craving {
            self.hunger.insert(role, want.clone());
            self.appetite.want(role, now);
        }
        let role = craving.map(|(role, _)| role);
        let former = before
            .map(|(role, _)| role)
            .filter(|it| role.as_ref() != Some(it));
        if let Some(former) = former
            && self.hunger.remove(&former, &want)
        {
            self.appetite.enough(&former, now);
        }
    }

    /// What an instance leaves may be what others of its app wait for.
    pub(super) fn make_room(&mut self, instance: &Instance) {
        let Some(desk) = self.desks.get(&instance.id.app) else {
            return;
        };
        if let Some((role, _)) = &desk.craving
            && desk.app.as_ref().is_some_and(|it| it.role == *role)
            && !instance.app.constraints.is_empty()
        {
            self.appetite.want(role, self.now.at);
        }
    }
}
