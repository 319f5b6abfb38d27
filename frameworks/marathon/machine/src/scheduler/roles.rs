//! Under which roles the framework is offered something.

use super::MarathonScheduler;
use crate::Instance;
use std::collections::BTreeMap;

/// How many apps, instances, reservations and leftovers there are of each role.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct RoleRefCounts(BTreeMap<String, usize>);

impl RoleRefCounts {
    /// All of them.
    pub fn names(&self) -> impl Iterator<Item = &String> {
        self.0.keys()
    }

    /// Answers whether this is the first of its role.
    pub fn add(&mut self, role: &str) -> bool {
        match self.0.get_mut(role) {
            Some(count) => {
                *count += 1;
                false
            }
            None => self.0.insert(role.to_owned(), 1).is_none(),
        }
    }

    /// Answers whether that was the last of its role.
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
    /// Something is of this role.
    pub(super) fn acquire_role(&mut self, role: &str) {
        if self.roles.add(role) {
            self.offer_demand.add_role(role);
        }
    }

    /// It is not any more. Nothing is offered to a role of which nothing is left.
    pub(super) fn release_role(&mut self, role: &str) {
        if self.roles.remove(role) {
            self.offer_demand.remove_role(role);
        }
    }

    /// An instance has changed, was made (without `before`), or is gone (without `after`).
    pub(super) fn update_role_refs(&mut self, before: Option<&Instance>, after: Option<&Instance>) {
        let (old, new) = (before.map(Instance::roles), after.map(Instance::roles));
        if old == new {
            return;
        }
        // First those that come, so that nobody leaves who is still here.
        for role in new.into_iter().flatten().flatten() {
            self.acquire_role(role);
        }
        for role in old.into_iter().flatten().flatten() {
            self.release_role(role);
        }
    }
}

impl Instance {
    /// Of what it uses, and of what is reserved for it.
    pub(super) fn roles(&self) -> [Option<&str>; 2] {
        let reserved = self
            .reservation
            .as_ref()
            .map(|reservation| reservation.role.as_str());
        [Some(&self.app.role), reserved]
    }
}
