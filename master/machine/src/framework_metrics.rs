//! What is counted of one framework, for `master/frameworks/<name>/<id>/` in the metrics.
//!
//! The machine counts where calls and events pass, and whoever reads the metrics looks at the
//! same numbers: a count costs an addition, and no step waits for a reader. They begin at zero
//! when the framework subscribes for the first time in a term.

use std::array;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use tepui_model::event::Event;

/// Counts by the number of an enum's value, which is below `N`.
#[derive(Debug)]
pub struct Counts<const N: usize>([AtomicU64; N]);

impl<const N: usize> Default for Counts<N> {
    fn default() -> Self {
        Counts(array::from_fn(|_| AtomicU64::new(0)))
    }
}

impl<const N: usize> Counts<N> {
    fn cell(&self, number: i32) -> Option<&AtomicU64> {
        self.0.get(usize::try_from(number).ok()?)
    }

    /// Numbers from `N` on belong to no value that is known here, and count as nothing.
    pub(crate) fn add(&self, number: impl Into<i32>, by: usize) {
        if let Some(cell) = self.cell(number.into()) {
            cell.fetch_add(by as u64, Relaxed);
        }
    }

    /// How often the value with this number was counted.
    pub fn get(&self, number: impl Into<i32>) -> u64 {
        self.cell(number.into()).map_or(0, |it| it.load(Relaxed))
    }

    /// All values together.
    pub fn sum(&self) -> u64 {
        self.0.iter().map(|it| it.load(Relaxed)).sum()
    }
}

/// What became of offers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(i32)]
pub enum OfferFate {
    /// Made and sent.
    Sent,
    /// Named by an ACCEPT that was valid.
    Accepted,
    /// Named by a DECLINE.
    Declined,
    /// Taken back.
    Rescinded,
}

impl From<OfferFate> for i32 {
    fn from(fate: OfferFate) -> i32 {
        fate as i32
    }
}

/// The counts of one framework.
#[derive(Debug, Default)]
pub struct Tally {
    /// Calls that were let in, by `scheduler.Call.Type`.
    pub calls: Counts<18>,
    /// Events on their way to it, by `scheduler.Event.Type`.
    pub events: Counts<12>,
    /// Its offers, by [`OfferFate`].
    pub offers: Counts<4>,
    /// Operations on offers that took effect, by `Offer.Operation.Type`: each task of a LAUNCH
    /// counts, and each LAUNCH_GROUP.
    pub operations: Counts<15>,
    /// Tasks that ended, by `TaskState`.
    pub ended: Counts<14>,
}

impl Tally {
    /// An event is on its way.
    pub(crate) fn event(&self, event: &Event) {
        self.events.add(event.kind(), 1);
        match event {
            Event::Offers(offers) => self.offers.add(OfferFate::Sent, offers.len()),
            Event::Rescind(_) => self.offers.add(OfferFate::Rescinded, 1),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tepui_model::wire::{TaskState, offer::operation, scheduler::call, scheduler::event};

    #[test]
    fn every_value_of_the_wire_has_its_place() {
        let tally = Tally::default();
        let mut values = 0;
        for number in 0..100 {
            if let Ok(it) = call::Type::try_from(number) {
                tally.calls.add(it, 1);
                values += 1;
            }
            if let Ok(it) = event::Type::try_from(number) {
                tally.events.add(it, 1);
                values += 1;
            }
            if let Ok(it) = operation::Type::try_from(number) {
                tally.operations.add(it, 1);
                values += 1;
            }
            if let Ok(it) = TaskState::try_from(number) {
                tally.ended.add(it, 1);
                values += 1;
            }
        }
        let counted = [
            tally.calls.sum(),
            tally.events.sum(),
            tally.operations.sum(),
            tally.ended.sum(),
        ];
        assert_eq!(counted.iter().sum::<u64>(), values);
        tally.calls.add(-1, 1);
        tally.calls.add(100, 1);
        assert_eq!(tally.calls.sum(), counted[0]);
    }
}
