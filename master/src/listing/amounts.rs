//! How much of the resources that lists have columns for, and what something has of them in all.

use crate::view::totals::holds_resources;
use std::ops::AddAssign;
use tepui_master_machine::model::{Scalar, log, offer::Offer, resources::Resource, wire};
use tepui_state::Task;

/// The resources that lists have columns for.
pub(crate) const KINDS: [&str; 4] = ["cpus", "mem", "disk", "gpus"];

/// How much of each of [`KINDS`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Amounts(pub(crate) [Scalar; 4]);

impl Amounts {
    /// What `resources` have of them, as far as `take` wants it.
    pub(super) fn read(
        resources: &[wire::Resource],
        take: impl Fn(&wire::Resource) -> bool,
    ) -> Amounts {
        let mut sum = Amounts::default();
        for it in resources.iter().filter(|it| take(it)) {
            if let Some(amount) = &it.scalar {
                // What is in the log was checked before it went in.
                let amount = Scalar::from_f64(&it.name, amount.value).unwrap_or_default();
                sum.put(&it.name, amount);
            }
        }
        sum
    }

    fn of_offer(offer: &Offer) -> Amounts {
        let mut sum = Amounts::default();
        for it in offer.resources.iter().filter(|it| !it.revocable) {
            if let Some(amount) = Resource::amount(it) {
                sum.put(&it.name, amount);
            }
        }
        sum
    }

    fn put(&mut self, name: &str, amount: Scalar) {
        if let Some(at) = KINDS.iter().position(|it| *it == name) {
            self.0[at] += amount;
        }
    }

    /// What is left without `other`, at least nothing.
    pub(crate) fn without(&self, other: &Amounts) -> Amounts {
        let mut left = *self;
        for (it, other) in left.0.iter_mut().zip(other.0) {
            *it = it.saturating_sub(other);
        }
        left
    }

    /// Whether there is at least as much of everything.
    pub(crate) fn covers(&self, other: &Amounts) -> bool {
        self.0.iter().zip(other.0).all(|(it, other)| *it >= other)
    }
}

impl AddAssign for Amounts {
    fn add_assign(&mut self, other: Amounts) {
        for (it, other) in self.0.iter_mut().zip(other.0) {
            *it += other;
        }
    }
}

/// Tasks, offers and reservations, added up: what an agent, a framework or a role has, or one of these things
/// adds to that.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Holding {
    /// How many things are counted here: without any, nobody has to do with it.
    pub(crate) things: usize,
    /// That hold resources.
    pub(crate) tasks: usize,
    pub(crate) offers: usize,
    /// Without what can be taken back.
    pub(crate) used: Amounts,
    /// What of that was reserved.
    pub(crate) reserved_used: Amounts,
    pub(crate) offered: Amounts,
    pub(crate) reserved: Amounts,
}

impl Holding {
    /// What a task holds; nothing when it has ended.
    pub(super) fn of_task(row: &Task) -> Holding {
        if row.completed || !holds_resources(row) {
            return Holding::default();
        }
        let is_firm = |it: &wire::Resource| it.revocable.is_none();
        let resources = row.resources();
        Holding {
            things: 1,
            tasks: 1,
            used: Amounts::read(&resources, is_firm),
            reserved_used: Amounts::read(&resources, |it| {
                is_firm(it) && !it.reservations.is_empty()
            }),
            ..Holding::default()
        }
    }

    pub(super) fn of_executor(row: &log::Executor) -> Holding {
        Holding {
            things: 1,
            used: Amounts::read(&row.resources, |it| it.revocable.is_none()),
            ..Holding::default()
        }
    }

    pub(super) fn of_offer(offer: &Offer) -> Holding {
        Holding {
            things: 1,
            offers: 1,
            offered: Amounts::of_offer(offer),
            ..Holding::default()
        }
    }

    pub(super) fn of_reservation(reserved: Amounts) -> Holding {
        Holding {
            things: 1,
            reserved,
            ..Holding::default()
        }
    }

    /// Adds something that came, or takes away what was added before.
    pub(super) fn count(&mut self, it: &Holding, comes: bool) {
        if comes {
            self.things += it.things;
            self.tasks += it.tasks;
            self.offers += it.offers;
            self.used += it.used;
            self.reserved_used += it.reserved_used;
            self.offered += it.offered;
            self.reserved += it.reserved;
            return;
        }
        debug_assert!(self.things >= it.things, "it was not added before");
        self.things = self.things.saturating_sub(it.things);
        self.tasks = self.tasks.saturating_sub(it.tasks);
        self.offers = self.offers.saturating_sub(it.offers);
        self.used = self.used.without(&it.used);
        self.reserved_used = self.reserved_used.without(&it.reserved_used);
        self.offered = self.offered.without(&it.offered);
        self.reserved = self.reserved.without(&it.reserved);
    }

    /// What counts against a quota: what is used, and reservations that are not.
    pub(crate) fn consumed(&self) -> Amounts {
        let mut sum = self.used;
        sum += self.reserved.without(&self.reserved_used);
        sum
    }
}
