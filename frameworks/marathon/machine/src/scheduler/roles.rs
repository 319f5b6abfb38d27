//! Tracks the roles for which the framework subscribes to offers.

use super::MarathonScheduler;
use crate::Instance;
use std::collections::BTreeMap;

/// Reference count per role: the number of apps, instances, reservations and orphaned reservations
/// that use it.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct RoleRefCounts(BTreeMap<String, usize>);

impl RoleRefCounts {
    /// Returns the roles that are in use.
    pub fn names(&self) -> impl Iterator<Item = &String> {
        self.0.keys()
    }

    /// Adds a reference to `role`. Returns whether it is the first one.
    pub fn add(&mut self, role: &str) -> bool {
        match self.0.get_mut(role) {
            Some(count) => {
                *count += 1;
                false
            }
            None => self.0.insert(role.to_owned(), 1).is_none(),
        }
    }

    /// Drops a reference to `role`. Returns whether it was the last one.
    fn remove(&mut self, role: &str) -> bool {
        let Some(count) = self.0.get_mut(role) else {
            return false;
        };
        *count -= 1;
        let is_last = *count == 0;
        if is_last {
            self.0.remove(role);
        }
        is_last
    }
}

impl MarathonScheduler {
    /// Adds a reference to `role`, and subscribes to the role if it is new.
    pub(super) fn acquire_role(&mut self, role: &str) {
        if self.roles.add(role) {
            self.offer_demand.add_role(role);
        }
    }

    /// Drops a reference to `role`. After the last one, the role receives no more offers.
    pub(super) fn release_role(&mut self, role: &str) {
        if self.roles.remove(role) {
            self.offer_demand.remove_role(role);
        }
    }

    /// Updates the reference counts when an instance changes, is created (`before` is `None`) or is
    /// removed (`after` is `None`).
    pub(super) fn update_role_refs(&mut self, before: Option<&Instance>, after: Option<&Instance>) {
        let (old, new) = (before.map(Instance::roles), after.map(Instance::roles));
        if old == new {
            return;
        }
        // Acquire before releasing, so that the count of a role that stays in use never drops to
        // zero.
        for role in new.into_iter().flatten().flatten() {
            self.acquire_role(role);
        }
        for role in old.into_iter().flatten().flatten() {
            self.release_role(role);
        }
    }
}

impl Instance {
    /// Returns the role of the instance's app and the role of its reservation, if any.
    pub(super) fn roles(&self) -> [Option<&str>; 2] {
        let reserved = self
            .reservation
            .as_ref()
            .map(|reservation| reservation.role.as_str());
        [Some(&self.app.role), reserved]
    }
}
