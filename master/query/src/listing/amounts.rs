//! Scalar resource amounts for list columns, and their totals per agent, framework and role.

use crate::view::totals::holds_resources;
use std::ops::AddAssign;
use tepui_master_machine::model::{Scalar, offer::Offer, resources::Resource, wire};
use tepui_protocol::log;
use tepui_state::TaskRecord;

/// The names of the resources that have list columns.
pub(crate) const RESOURCE_NAMES: [&str; 4] = ["cpus", "mem", "disk", "gpus"];

/// The amount of each resource in [`RESOURCE_NAMES`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct ColumnAmounts(pub(crate) [Scalar; 4]);

impl ColumnAmounts {
    /// Sums the resources for which `include` returns true.
    pub(super) fn from_resources(
        resources: &[wire::Resource],
        include: impl Fn(&wire::Resource) -> bool,
    ) -> ColumnAmounts {
        let mut sum = ColumnAmounts::default();
        for resource in resources.iter().filter(|it| include(it)) {
            if let Some(amount) = &resource.scalar {
                // Amounts were validated before they were written to the log.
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

    /// Subtracts `other` from each amount, stopping at zero.
    pub(crate) fn saturating_sub(&self, other: &ColumnAmounts) -> ColumnAmounts {
        let mut remainder = *self;
        for (amount, other) in remainder.0.iter_mut().zip(other.0) {
            *amount = amount.saturating_sub(other);
        }
        remainder
    }

    /// Returns whether every amount is at least as large as in `other`.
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

/// The sum of the tasks, executors, offers and reservations of an agent, framework or role. Also
/// represents the contribution of a single such item.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct AllocationTotals {
    /// Number of items counted. At zero, nothing refers to the owner of these totals.
    pub(crate) items: usize,
    /// Number of tasks that hold resources.
    pub(crate) tasks: usize,
    pub(crate) offers: usize,
    /// Allocated resources, excluding revocable ones.
    pub(crate) used: ColumnAmounts,
    /// The reserved part of `used`.
    pub(crate) reserved_used: ColumnAmounts,
    pub(crate) offered: ColumnAmounts,
    pub(crate) reserved: ColumnAmounts,
}

impl AllocationTotals {
    /// Returns a task's contribution, which is empty once the task is terminal.
    pub(super) fn from_task(task: &TaskRecord) -> AllocationTotals {
        if task.completed || !holds_resources(task) {
            return AllocationTotals::default();
        }
        AllocationTotals {
            tasks: 1,
            ..AllocationTotals::from_used(&task.resources())
        }
    }

    pub(super) fn from_executor(executor: &log::Executor) -> AllocationTotals {
        AllocationTotals::from_used(&executor.resources)
    }

    fn from_used(resources: &[wire::Resource]) -> AllocationTotals {
        let is_non_revocable = |it: &wire::Resource| it.revocable.is_none();
        AllocationTotals {
            items: 1,
            used: ColumnAmounts::from_resources(resources, is_non_revocable),
            reserved_used: ColumnAmounts::from_resources(resources, |it| {
                is_non_revocable(it) && !it.reservations.is_empty()
            }),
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

    /// Adds `delta`, or subtracts a previously added one if `is_added` is false.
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

    /// Returns the amount that counts against a quota: allocated resources plus unused
    /// reservations.
    pub(crate) fn quota_consumed(&self) -> ColumnAmounts {
        let mut sum = self.used;
        sum += self.reserved.saturating_sub(&self.reserved_used);
        sum
    }
}
