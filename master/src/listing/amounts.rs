//! How much of the resources that lists have columns for, and what something has of them in all.

use crate::view::totals::holds_resources;
use std::ops::AddAssign;
use tepui_master_machine::model::{Scalar, log, offer::Offer, resources::Resource, wire};
use tepui_state::TaskRecord;

/// The resources that lists have columns for.
pub(crate) const RESOURCE_NAMES: [&str; 4] = ["cpus", "mem", "disk", "gpus"];

/// How much of each of [`KINDS`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct ColumnAmounts(pub(crate) [Scalar; 4]);

impl ColumnAmounts {
    /// What `resources` have of them, as far as `take` wants it.
    pub(super) fn from_resources(
        resources: &[wire::Resource],
        include: impl Fn(&wire::Resource) -> bool,
    ) -> ColumnAmounts {
        let mut sum = ColumnAmounts::default();
        for resource in resources.iter().filter(|it| include(it)) {
            if let Some(amount) = &resource.scalar {
                // What is in the log was checked before it went in.
                let amount = Scalar::from_f64(&resource.name, amount.value).unwrap_or_default();
                sum.add_named(&resource.name, amount);
            }
        }
        sum
    }

    fn from_offer(offer: &Offer) -> ColumnAmounts {
        let mut sum = ColumnAmounts::default();
        for resource in offer.resources.iter().filter(|it| !it.revocable) {
            if let Some(amount) = Resource::amount(resource) {
                sum.add_named(&resource.name, amount);
            }
        }
        sum
    }

    fn add_named(&mut self, name: &str, amount: Scalar) {
        if let Some(index) = RESOURCE_NAMES.iter().position(|it| *it == name) {
            self.0[index] += amount;
        }
    }

    /// What is left without `other`, at least nothing.
    pub(crate) fn saturating_sub(&self, other: &ColumnAmounts) -> ColumnAmounts {
        let mut remainder = *self;
        for (amount, other) in remainder.0.iter_mut().zip(other.0) {
            *amount = amount.saturating_sub(other);
        }
        remainder
    }

    /// Whether there is at least as much of everything.
    pub(crate) fn covers(&self, other: &ColumnAmounts) -> bool {
        self.0.iter().zip(other.0).all(|(it, other)| *it >= other)
    }
}

impl AddAssign for ColumnAmounts {
    fn add_assign(&mut self, other: ColumnAmounts) {
        for (amount, other) in self.0.iter_mut().zip(other.0) {
            *amount += other;
        }
    }
}

/// Tasks, offers and reservations, added up: what an agent, a framework or a role has, or one of these things
/// adds to that.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct AllocationTotals {
    /// How many things are counted here: without any, nobody has to do with it.
    pub(crate) items: usize,
    /// That hold resources.
    pub(crate) tasks: usize,
    pub(crate) offers: usize,
    /// Without what can be taken back.
    pub(crate) used: ColumnAmounts,
    /// What of that was reserved.
    pub(crate) reserved_used: ColumnAmounts,
    pub(crate) offered: ColumnAmounts,
    pub(crate) reserved: ColumnAmounts,
}

impl AllocationTotals {
    /// What a task holds; nothing when it has ended.
    pub(super) fn from_task(task: &TaskRecord) -> AllocationTotals {
        if task.completed || !holds_resources(task) {
            return AllocationTotals::default();
        }
        let is_non_revocable = |it: &wire::Resource| it.revocable.is_none();
        let resources = task.resources();
        AllocationTotals {
            items: 1,
            tasks: 1,
            used: ColumnAmounts::from_resources(&resources, is_non_revocable),
            reserved_used: ColumnAmounts::from_resources(&resources, |it| {
                is_non_revocable(it) && !it.reservations.is_empty()
            }),
            ..AllocationTotals::default()
        }
    }

    pub(super) fn from_executor(executor: &log::Executor) -> AllocationTotals {
        AllocationTotals {
            items: 1,
            used: ColumnAmounts::from_resources(&executor.resources, |it| it.revocable.is_none()),
            ..AllocationTotals::default()
        }
    }

    pub(super) fn from_offer(offer: &Offer) -> AllocationTotals {
        AllocationTotals {
            items: 1,
            offers: 1,
            offered: ColumnAmounts::from_offer(offer),
            ..AllocationTotals::default()
        }
    }

    pub(super) fn from_reservation(reserved: ColumnAmounts) -> AllocationTotals {
        AllocationTotals {
            items: 1,
            reserved,
            ..AllocationTotals::default()
        }
    }

    /// Adds something that came, or takes away what was added before.
    pub(super) fn update(&mut self, delta: &AllocationTotals, is_added: bool) {
        if is_added {
            self.items += delta.items;
            self.tasks += delta.tasks;
            self.offers += delta.offers;
            self.used += delta.used;
            self.reserved_used += delta.reserved_used;
            self.offered += delta.offered;
            self.reserved += delta.reserved;
            return;
        }
        debug_assert!(
            self.items >= delta.items,
            "subtracted an item that was never added"
        );
        self.items = self.items.saturating_sub(delta.items);
        self.tasks = self.tasks.saturating_sub(delta.tasks);
        self.offers = self.offers.saturating_sub(delta.offers);
        self.used = self.used.saturating_sub(&delta.used);
        self.reserved_used = self.reserved_used.saturating_sub(&delta.reserved_used);
        self.offered = self.offered.saturating_sub(&delta.offered);
        self.reserved = self.reserved.saturating_sub(&delta.reserved);
    }

    /// What counts against a quota: what is used, and reservations that are not.
    pub(crate) fn quota_consumed(&self) -> ColumnAmounts {
        let mut sum = self.used;
        sum += self.reserved.saturating_sub(&self.reserved_used);
        sum
    }
}
