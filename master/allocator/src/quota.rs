//! Quota accounting: role guarantees and limits, consumption, and the cluster's headroom.
//!
//! A role's **consumption** is everything reserved for it or a subrole, allocated or not, plus the
//! unreserved, non-revocable resources allocated to them. The **headroom** is the unallocated
//! amount of such unreserved resources in the whole cluster. Enough headroom to cover the
//! unsatisfied guarantees is withheld from every allocation that does not satisfy a guarantee.
//!
//! Roles with quotas form a forest. A role **requires** its own shortfall or the sum of its
//! children's requirements, whichever is larger, because a child's guarantee is part of its
//! parent's. From the withheld headroom, a role **may claim** the shortfall of itself and of each
//! ancestor beyond the requirements of that role's children. All sums are maintained incrementally,
//! so a query costs time proportional to the role's depth, regardless of the number of quotas.

mod lending;

use crate::{
    allocations::AllocationChange,
    amounts::{ResourceDimensions, ScalarAmounts},
    options::{Lending, Quota},
};
use lending::Loans;
use std::collections::BTreeMap;
use tepui_model::{Resource, Resources, Role};

/// Returns whether the resource counts toward the quota headroom: an unreserved, non-revocable,
/// non-shared scalar.
pub(crate) fn is_headroom_resource(resource: &Resource) -> bool {
    resource.is_unreserved()
        && !resource.revocable
        && !resource.shared
        && resource.amount().is_some()
}

#[derive(Clone, Debug)]
struct QuotaAccount {
    role: Role,
    /// The account of the nearest ancestor role that has a quota.
    parent: Option<u32>,
    guarantees: ScalarAmounts,
    /// Indexed by dimension; `None` means unlimited.
    limits: Vec<Option<i128>>,
    lending: Lending,
    /// Consumption of the whole subtree.
    consumed: ScalarAmounts,
    /// Sum of the child accounts' requirements.
    required_by_children: ScalarAmounts,
    required: ScalarAmounts,
}

impl QuotaAccount {
    fn shortfall(&self, dimension: usize) -> i128 {
        (self.guarantees.get(dimension) - self.consumed.get(dimension)).max(0)
    }

    /// Returns the shortfall beyond what the child accounts require.
    fn own_shortfall(&self, dimension: usize) -> i128 {
        (self.shortfall(dimension) - self.required_by_children.get(dimension)).max(0)
    }

    fn limit(&self, dimension: usize) -> Option<i128> {
        self.limits.get(dimension).copied().flatten()
    }
}

/// The quotas of all roles, with their consumption.
#[derive(Clone, Debug, Default)]
pub(crate) struct QuotaTracker {
    accounts: Vec<Option<QuotaAccount>>,
    free_slots: Vec<u32>,
    by_role: BTreeMap<Role, u32>,
    /// Unallocated headroom resources in the cluster. Not maintained while there are no quotas.
    headroom: ScalarAmounts,
    /// Sum of the root accounts' requirements.
    required: ScalarAmounts,
    loans: Loans,
    /// Exclusive upper bound on the dimensions used by any quota.
    dimension_count: usize,
    /// Incremented by every change that may allow a further allocation.
    pub(crate) version: u64,
}

impl QuotaTracker {
    pub(crate) fn is_empty(&self) -> bool {
        self.by_role.is_empty()
    }

    /// Returns whether any guarantee is unsatisfied.
    pub(crate) fn has_unsatisfied_guarantees(&self) -> bool {
        !self.required.is_zero()
    }

    fn account(&self, index: u32) -> &QuotaAccount {
        let slot = self.accounts.get(index as usize);
        slot.and_then(Option::as_ref)
            .expect("quota account index should be in use")
    }

    fn account_mut(&mut self, index: u32) -> &mut QuotaAccount {
        let slot = self.accounts.get_mut(index as usize);
        slot.and_then(Option::as_mut)
            .expect("quota account index should be in use")
    }

    /// Iterates over the account and its ancestors, nearest first.
    fn ancestors(&self, nearest: Option<u32>) -> impl Iterator<Item = &QuotaAccount> {
        let mut next = nearest;
        core::iter::from_fn(move || {
            let account = self.account(next?);
            next = account.parent;
            Some(account)
        })
    }

    /// Returns the role's own account, if it has a quota.
    pub(crate) fn account_of(&self, role: &Role) -> Option<u32> {
        self.by_role.get(role).copied()
    }

    /// Returns the account of the role, or of its nearest ancestor that has a quota.
    pub(crate) fn nearest_account(&self, role: &str) -> Option<u32> {
        if self.by_role.is_empty() {
            return None;
        }
        let mut name = role;
        loop {
            if let Some(at) = self.by_role.get(name) {
                return Some(*at);
            }
            name = &name[..name.rfind('/')?];
        }
    }

    /// Sets quotas and removes those that are `None`. Resets all consumption to zero; the caller
    /// must recompute it.
    pub(crate) fn set(
        &mut self,
        dimensions: &mut ResourceDimensions,
        quotas: Vec<(Role, Option<Quota>)>,
    ) {
        for (role, quota) in quotas {
            match quota {
                Some(quota) => self.upsert(dimensions, role, &quota),
                None => self.remove(&role),
            }
        }
        for account in self.accounts.iter_mut().flatten() {
            account.consumed = ScalarAmounts::default();
        }
        self.rebuild_hierarchy();
        self.reset_loans();
    }

    fn upsert(&mut self, dimensions: &mut ResourceDimensions, role: Role, quota: &Quota) {
        let mut limits = Vec::new();
        for (name, limit) in quota.limits.iter() {
            let dimension = dimensions.intern(name);
            if limits.len() <= dimension {
                limits.resize(dimension + 1, None);
            }
            limits[dimension] = Some(i128::from(limit.as_millis()));
        }
        let account = QuotaAccount {
            role: role.clone(),
            parent: None,
            guarantees: dimensions.amounts_of_quantities(&quota.guarantees),
            limits,
            lending: quota.lending,
            consumed: ScalarAmounts::default(),
            required_by_children: ScalarAmounts::default(),
            required: ScalarAmounts::default(),
        };
        match self.by_role.get(&role) {
            Some(index) => self.accounts[*index as usize] = Some(account),
            None => {
                let index = self.free_slots.pop().unwrap_or(self.accounts.len() as u32);
                if index as usize == self.accounts.len() {
                    self.accounts.push(None);
                }
                self.accounts[index as usize] = Some(account);
                self.by_role.insert(role, index);
            }
        }
    }

    fn remove(&mut self, role: &Role) {
        if let Some(index) = self.by_role.remove(role) {
            self.accounts[index as usize] = None;
            self.free_slots.push(index);
        }
    }

    /// Initializes the headroom. Called before the first quota is set.
    pub(crate) fn set_headroom(&mut self, headroom: ScalarAmounts) {
        self.headroom = headroom;
    }

    /// Recomputes all parent links and requirement sums.
    fn rebuild_hierarchy(&mut self) {
        self.version += 1;
        let roles: Vec<(Role, u32)> = self
            .by_role
            .iter()
            .map(|(it, at)| (it.clone(), *at))
            .collect();
        self.dimension_count = 0;
        for (role, at) in &roles {
            let parent = role
                .parent()
                .and_then(|it| self.nearest_account(it.as_str()));
            let account = self.account_mut(*at);
            account.parent = parent;
            account.required_by_children = ScalarAmounts::default();
            account.required = ScalarAmounts::default();
            let dimensions = account.guarantees.len().max(account.limits.len());
            self.dimension_count = self.dimension_count.max(dimensions);
        }
        self.required = ScalarAmounts::default();
        // A role sorts before its subroles, so reverse order visits children first.
        for (_, at) in roles.iter().rev() {
            let account = self.account(*at);
            let mut required = ScalarAmounts::default();
            for dimension in 0..self.dimension_count {
                let shortfall = account
                    .shortfall(dimension)
                    .max(account.required_by_children.get(dimension));
                if shortfall != 0 {
                    required.add_to(dimension, shortfall);
                }
            }
            match account.parent {
                Some(parent) => self.account_mut(parent).required_by_children.add(&required),
                None => self.required.add(&required),
            }
            self.account_mut(*at).required = required;
        }
    }

    /// Updates the headroom after an agent's available resources changed outside a cycle's
    /// allocation.
    pub(crate) fn on_headroom_changed(&mut self, before: &ScalarAmounts, after: &ScalarAmounts) {
        if self.by_role.is_empty() {
            return;
        }
        // More of a resource that guarantees require may leave a surplus for other roles.
        let has_grown = self
            .required
            .iter()
            .any(|(at, _)| after.get(at) > before.get(at));
        self.version += u64::from(has_grown);
        self.headroom.subtract(before);
        self.headroom.add(after);
    }

    /// Charges a cycle's allocation of headroom resources to the account `nearest`. Without
    /// lending, this cannot make another allocation possible, so the version stays the same.
    pub(crate) fn on_allocated(&mut self, nearest: Option<u32>, allocated: &ScalarAmounts) {
        self.headroom.subtract(allocated);
        self.consume(nearest, allocated, AllocationChange::Allocated);
    }

    /// Charges (`sign` 1) or refunds (`sign` -1) an agent's reservations to their roles and those
    /// roles' ancestors.
    pub(crate) fn charge_reservations(
        &mut self,
        dimensions: &mut ResourceDimensions,
        total: &Resources,
        sign: i128,
    ) {
        if self.by_role.is_empty() {
            return;
        }
        let mut sums: BTreeMap<u32, ScalarAmounts> = BTreeMap::new();
        let mut last: Option<(Role, Option<u32>)> = None;
        for resource in total.iter() {
            let (Some(role), Some(amount)) = (resource.reservation_role(), resource.amount())
            else {
                continue;
            };
            let nearest = match &last {
                Some((before, nearest)) if before == role => *nearest,
                _ => {
                    let nearest = self.nearest_account(role.as_str());
                    last = Some((role.clone(), nearest));
                    nearest
                }
            };
            if let Some(at) = nearest {
                let sum = sums.entry(at).or_default();
                sum.add_to(dimensions.intern(&resource.name), amount.as_millis().into());
            }
        }
        for (at, amounts) in sums {
            let change = if sign > 0 {
                AllocationChange::Reported
            } else {
                AllocationChange::Recovered
            };
            self.charge(Some(at), &amounts, change);
        }
    }

    /// Charges or refunds an allocation to the account `nearest` and its ancestors, depending on
    /// `cause`.
    pub(crate) fn consume(
        &mut self,
        nearest: Option<u32>,
        used: &ScalarAmounts,
        cause: AllocationChange,
    ) {
        self.track_loans(nearest, used, cause);
        self.charge(nearest, used, cause);
    }

    fn charge(&mut self, nearest: Option<u32>, used: &ScalarAmounts, cause: AllocationChange) {
        if nearest.is_none() || used.is_zero() {
            return;
        }
        let sign = match cause {
            AllocationChange::Reported | AllocationChange::Allocated => 1,
            AllocationChange::Recovered => -1,
        };
        // Lower consumption leaves more under a limit, and more to claim.
        self.version += u64::from(cause == AllocationChange::Recovered);
        let mut next = nearest;
        while let Some(at) = next {
            let account = self.account_mut(at);
            account.consumed.add_signed(used, sign);
            next = account.parent;
        }
        for (dimension, _) in used.iter() {
            if sign > 0 && self.required.get(dimension) == 0 {
                // No account requires any, and higher consumption cannot change that.
                continue;
            }
            let mut next = nearest;
            let mut delta = 0;
            while let Some(at) = next {
                let account = self.account_mut(at);
                if delta != 0 {
                    account.required_by_children.add_to(dimension, delta);
                }
                let before = account.required.get(dimension);
                let required = account
                    .shortfall(dimension)
                    .max(account.required_by_children.get(dimension));
                delta = required - before;
                if delta != 0 {
                    account.required.add_to(dimension, delta);
                }
                next = account.parent;
            }
            if delta != 0 {
                self.required.add_to(dimension, delta);
                // A lower requirement frees headroom for other roles, unless a cycle's allocation
                // caused it and reduced the headroom by the same amount.
                self.version += u64::from(delta < 0 && cause != AllocationChange::Allocated);
            }
        }
    }

    /// Returns how much of the withheld headroom a role may claim in one dimension.
    pub(crate) fn claimable(&self, nearest: Option<u32>, dimension: usize) -> i128 {
        self.ancestors(nearest)
            .map(|it| it.own_shortfall(dimension))
            .sum()
    }

    /// Returns what a role under the account `nearest` may claim beyond the free headroom.
    pub(crate) fn unmet(&self, nearest: Option<u32>) -> impl Iterator<Item = (usize, i128)> {
        let lends = self.lending_of(nearest) == Lending::Lends;
        let lacking = move |(at, required): (usize, i128)| {
            let of_others = if lends {
                required - self.lendable(at)
            } else {
                0
            };
            let free = (self.headroom.get(at) - of_others).max(0);
            (at, self.claimable(nearest, at) - free)
        };
        self.required.iter().map(lacking).filter(|(_, it)| *it > 0)
    }

    /// Returns whether a role under the account `nearest` may claim any withheld headroom.
    pub(crate) fn can_claim(&self, nearest: Option<u32>) -> bool {
        let mut required = self.required.iter();
        required.any(|(dimension, _)| self.claimable(nearest, dimension) > 0)
    }

    /// Returns whether the account or an ancestor has a guarantee, satisfied or not.
    pub(crate) fn has_guarantee(&self, nearest: Option<u32>) -> bool {
        self.ancestors(nearest).any(|it| !it.guarantees.is_zero())
    }

    /// Returns whether a role under the account `nearest` may be allocated `amounts` without
    /// claiming withheld headroom. If so, no amount exceeds [`Self::max_allocatable`] in either
    /// stage.
    pub(crate) fn allows(&self, nearest: Option<u32>, amounts: &ScalarAmounts) -> bool {
        let leaves_required = |(dimension, required): (usize, i128)| {
            self.headroom.get(dimension) - amounts.get(dimension) >= required
        };
        let is_within_limits = |account: &QuotaAccount| {
            let mut limits = account.limits.iter().enumerate();
            limits.all(|(dimension, limit)| {
                limit
                    .is_none_or(|it| account.consumed.get(dimension) + amounts.get(dimension) <= it)
            })
        };
        (self.required.is_zero() || self.required.iter().all(leaves_required))
            && self.ancestors(nearest).all(is_within_limits)
    }

    /// Returns the maximum amount of a dimension that a role may be allocated, or `None` if it is
    /// unrestricted.
    ///
    /// In the guarantee stage, the role may use the withheld headroom that it can claim. Beyond
    /// that, all roles share the headroom that guarantees do not require. The limits of the role
    /// and all its ancestors apply.
    pub(crate) fn max_allocatable(
        &self,
        nearest: Option<u32>,
        dimension: usize,
        is_guarantee_stage: bool,
    ) -> Option<i128> {
        let allowed = self.allowed_by_headroom(nearest, dimension, is_guarantee_stage, 0);
        let limit = self.tightest_limit(nearest, dimension).map(|it| it.1);
        match (allowed, limit) {
            (Some(allowed), Some(limit)) => Some(allowed.min(limit)),
            (allowed, limit) => allowed.or(limit),
        }
    }

    /// Returns an exclusive upper bound on the dimensions used by any quota.
    pub(crate) fn dimension_count(&self) -> usize {
        self.dimension_count
    }

    /// Returns the amount that the headroom would allow if `preempted` were freed, or `None` if no
    /// guarantee requires this dimension.
    pub(crate) fn allowed_by_headroom(
        &self,
        nearest: Option<u32>,
        dimension: usize,
        is_guarantee_stage: bool,
        preempted: i128,
    ) -> Option<i128> {
        let required = self.required.get(dimension);
        if required == 0 {
            return None;
        }
        let balance = self.headroom.get(dimension) + preempted - required;
        let lendable = self.lendable(dimension);
        let lent = lendable.min(self.loans.reclaimable(dimension, preempted));
        let borrows = self.lending_of(nearest) == Lending::Borrows;
        let surplus = (balance + if borrows { lendable } else { lent }).max(0);
        if !is_guarantee_stage {
            return Some(surplus);
        }
        let allowed = self.claimable(nearest, dimension) + surplus;
        if lent == 0 {
            return Some(allowed);
        }
        // A lender gets its share back from the borrowers, not from the others' guarantees.
        let others = self.ancestors(nearest);
        let others = others.filter(|it| it.lending != Lending::Lends);
        let withheld: i128 = others.map(|it| it.own_shortfall(dimension)).sum();
        Some(allowed.min(withheld + (balance + lendable).max(0)))
    }

    /// Returns the account with the tightest limit among a role and its ancestors, and the amount
    /// remaining under it.
    fn tightest_limit(
        &self,
        nearest: Option<u32>,
        dimension: usize,
    ) -> Option<(&QuotaAccount, i128)> {
        let limits = self.ancestors(nearest).filter_map(|it| {
            let remaining = it.limit(dimension)? - it.consumed.get(dimension);
            Some((it, remaining.max(0)))
        });
        limits.min_by_key(|it| it.1)
    }

    /// Returns the amount remaining under the limits of a role and its ancestors, or `None` if
    /// there is no limit.
    pub(crate) fn remaining_limit(&self, nearest: Option<u32>, dimension: usize) -> Option<i128> {
        self.tightest_limit(nearest, dimension).map(|it| it.1)
    }

    /// Returns the consumption in excess of the guarantees, by dimension, for the account and each
    /// ancestor that has guarantees.
    pub(crate) fn excess_over_guarantees(
        &self,
        nearest: Option<u32>,
    ) -> Vec<(Role, Vec<(usize, i128)>)> {
        let excess_of = |it: &QuotaAccount| {
            let excess =
                |(at, guarantee): (usize, i128)| (at, (it.consumed.get(at) - guarantee).max(0));
            (it.role.clone(), it.guarantees.iter().map(excess).collect())
        };
        let all = self.ancestors(nearest);
        all.filter(|it| !it.guarantees.is_zero())
            .map(excess_of)
            .collect()
    }

    /// Returns the restriction that determines a role's maximum for `dimension` outside the
    /// guarantee stage.
    pub(crate) fn restriction(
        &self,
        nearest: Option<u32>,
        dimension: usize,
    ) -> Option<QuotaRestriction> {
        let allowed = self.allowed_by_headroom(nearest, dimension, false, 0);
        let limit = self.tightest_limit(nearest, dimension);
        match (allowed, limit) {
            (allowed, Some((account, remaining))) if allowed.is_none_or(|it| remaining <= it) => {
                Some(QuotaRestriction::Limit {
                    role: account.role.clone(),
                    limit: account.limit(dimension).unwrap_or(0),
                    consumed: account.consumed.get(dimension),
                })
            }
            (Some(_), _) => {
                let shortfalls = self.by_role.iter().filter_map(|(role, at)| {
                    let shortfall = self.account(*at).shortfall(dimension);
                    (shortfall > 0).then(|| (role.clone(), shortfall))
                });
                Some(QuotaRestriction::Headroom {
                    shortfalls: shortfalls.collect(),
                    free: self.headroom.get(dimension),
                })
            }
            (None, _) => None,
        }
    }

    pub(crate) fn roles(&self) -> impl Iterator<Item = &Role> {
        self.by_role.keys()
    }

    pub(crate) fn consumed(&self, role: &Role) -> Option<&ScalarAmounts> {
        self.account_of(role).map(|it| &self.account(it).consumed)
    }

    pub(crate) fn headroom(&self) -> &ScalarAmounts {
        &self.headroom
    }

    /// Panics if a maintained sum differs from the result of [`QuotaTracker::rebuild_hierarchy`].
    pub(crate) fn check_invariants(&self) {
        let mut fresh = self.clone();
        fresh.rebuild_hierarchy();
        assert_eq!(fresh.required, self.required, "required by all guarantees");
        for (expected, actual) in fresh.accounts.iter().zip(&self.accounts) {
            let (Some(expected), Some(actual)) = (expected, actual) else {
                continue;
            };
            assert_eq!(expected.parent, actual.parent, "{}: parent", expected.role);
            assert_eq!(
                expected.required, actual.required,
                "{}: required",
                expected.role
            );
            assert_eq!(
                expected.required_by_children, actual.required_by_children,
                "{}: required by children",
                expected.role
            );
        }
    }
}

/// The restriction that keeps a role from being allocated more of one resource.
#[derive(Clone, Debug)]
pub(crate) enum QuotaRestriction {
    /// A limit of the role or an ancestor.
    Limit {
        role: Role,
        limit: i128,
        consumed: i128,
    },
    /// Headroom withheld for the unsatisfied guarantees of these roles.
    Headroom {
        shortfalls: Vec<(Role, i128)>,
        free: i128,
    },
}
