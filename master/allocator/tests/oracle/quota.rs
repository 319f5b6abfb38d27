//! The oracle's quota rules: guarantees, limits and lending.

use super::{Oracle, is_headroom_resource};
use tepui_allocator::Lending;
use tepui_model::{Quantities, Resource, Resources, Role, Scalar};

impl Oracle {
    /// Returns the consumption that counts against a role's quota.
    fn consumed(&self, role: &Role) -> Quantities {
        let mut consumed = Quantities::new();
        for agent in self.agents.values() {
            let reserved = |it: &Resource| {
                it.reservation_role()
                    .is_some_and(|owner| owner.is_within(role))
            };
            consumed.add(&agent.spec.total.filter(reserved).quantities());
            for ((_, holder), resources) in &agent.allocated {
                if holder.is_within(role) {
                    consumed.add(&resources.filter(is_headroom_resource).quantities());
                }
            }
        }
        consumed
    }

    fn shortfall(&self, role: &Role) -> Quantities {
        let mut missing = self.quotas[role].guarantees.clone();
        missing.saturating_sub(&self.consumed(role));
        missing
    }

    /// Returns the summed requirements of the quotas directly below `role`, or of all root quotas
    /// for `None`.
    pub(super) fn required_by_children(&self, role: Option<&Role>) -> Quantities {
        let below = |it: &&Role| role.is_none_or(|role| it.is_strict_subrole_of(role));
        let below: Vec<&Role> = self.quotas.keys().filter(below).collect();
        let is_child = |it: &&&Role| !below.iter().any(|other| it.is_strict_subrole_of(other));
        let mut sum = Quantities::new();
        for child in below.iter().filter(is_child) {
            // A child requires its own shortfall or its children's requirements, whichever is
            // larger.
            let (own, mut required) = (
                self.shortfall(child),
                self.required_by_children(Some(child)),
            );
            for (name, amount) in own.iter() {
                required.insert(name, required.get(name).max(amount));
            }
            sum.add(&required);
        }
        sum
    }

    /// Returns the shortfall of the selected roles beyond the requirements of their children.
    fn own_shortfalls(&self, selects: impl Fn(&Role, Lending) -> bool) -> Quantities {
        let mut sum = Quantities::new();
        for (role, _) in self
            .quotas
            .iter()
            .filter(|(role, it)| selects(role, it.lending))
        {
            let mut own = self.shortfall(role);
            own.saturating_sub(&self.required_by_children(Some(role)));
            sum.add(&own);
        }
        sum
    }

    fn borrows(&self, role: &Role) -> bool {
        let nearest = self.quotas.iter().rfind(|(it, _)| role.is_within(it));
        nearest.is_some_and(|(_, it)| it.lending == Lending::Borrows)
    }

    /// Returns what borrowers hold beyond their own and their ancestors' guarantees.
    fn reclaimable(&self) -> Quantities {
        let mut held = Quantities::new();
        for ((_, holder), resources) in self.agents.values().flat_map(|it| &it.allocated) {
            if self.borrows(holder) {
                held.add(&resources.filter(is_headroom_resource).quantities());
            }
        }
        for (role, quota) in &self.quotas {
            if (self.quotas.keys()).any(|it| it.is_within(role) && self.borrows(it)) {
                held.saturating_sub(&quota.guarantees);
            }
        }
        held
    }

    /// Returns the part of `resources` that quotas allow for the role. In the guarantee stage,
    /// returns nothing if the resources satisfy no guarantee.
    pub(super) fn apply_quota(
        &self,
        resources: Resources,
        role: &Role,
        is_guarantee_stage: bool,
    ) -> Resources {
        let headroom_resources = resources.filter(is_headroom_resource);
        let claimable = self.own_shortfalls(|it, _| role.is_within(it));
        if is_guarantee_stage && headroom_resources.shrink_to(&claimable).is_empty() {
            return Resources::new();
        }
        let mut headroom = Quantities::new();
        for agent in self.agents.values() {
            headroom.add(&agent.available().filter(is_headroom_resource).quantities());
        }
        let mut bounds = Quantities::new();
        let lendable = self.own_shortfalls(|_, it| it == Lending::Lends);
        let never_lent =
            self.own_shortfalls(|it, part| role.is_within(it) && part != Lending::Lends);
        let reclaimable = self.reclaimable();
        for (name, required) in self.required_by_children(None).iter() {
            let lent = lendable.get(name).min(reclaimable.get(name));
            let surplus_with = |more: Scalar| (headroom.get(name) + more).saturating_sub(required);
            let spare = surplus_with(lendable.get(name));
            let mut bound = if self.borrows(role) {
                spare
            } else {
                surplus_with(lent)
            };
            if is_guarantee_stage {
                bound += claimable.get(name);
                if !lent.is_zero() {
                    bound = bound.min(never_lent.get(name) + spare);
                }
            }
            bounds.insert(name, bound);
        }
        for (ancestor, quota) in self.quotas.iter().filter(|(it, _)| role.is_within(it)) {
            let consumed = self.consumed(ancestor);
            for (name, limit) in quota.limits.iter() {
                let remaining = limit.saturating_sub(consumed.get(name));
                let bound = bounds.0.get(name).copied().unwrap_or(Scalar::MAX);
                bounds.insert(name, bound.min(remaining));
            }
        }
        let trimmed = headroom_resources.shrink_to_limits(&bounds);
        if trimmed == headroom_resources {
            return resources;
        }
        let mut rest = resources.filter(|it| !is_headroom_resource(it));
        rest.add(&trimmed);
        rest
    }
}
