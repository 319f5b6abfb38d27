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
pub struct EnumCounters<const N: usize>([AtomicU64; N]);

impl<const N: usize> Default for EnumCounters<N> {
    fn default() -> Self {
        EnumCounters(array::from_fn(|_| AtomicU64::new(0)))
    }
}

impl<const N: usize> EnumCounters<N> {
    fn counter(&self, number: i32) -> Option<&AtomicU64> {
        self.0.get(usize::try_from(number).ok()?)
    }

    /// Numbers from `N` on belong to no value that is known here, and count as nothing.
    pub(crate) fn add(&self, number: impl Into<i32>, amount: usize) {
        if let Some(counter) = self.counter(number.into()) {
            counter.fetch_add(amount as u64, Relaxed);
        }
    }

    /// How often the value with this number was counted.
    pub fn get(&self, number: impl Into<i32>) -> u64 {
        self.counter(number.into()).map_or(0, |it| it.load(Relaxed))
    }

    /// All values together.
    pub fn sum(&self) -> u64 {
        self.0.iter().map(|it| it.load(Relaxed)).sum()
    }
}

/// What became of offers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(i32)]
pub enum OfferOutcome {
    /// Made and sent.
    Sent,
    /// Named by an ACCEPT that was valid.
    Accepted,
    /// Named by a DECLINE.
    Declined,
    /// Taken back.
    Rescinded,
}

impl From<OfferOutcome> for i32 {
    fn from(outcome: OfferOutcome) -> i32 {
        outcome as i32
    }
}

/// The counts of one framework.
#[derive(Debug, Default)]
pub struct FrameworkMetrics {
    /// Calls that were let in, by `scheduler.Call.Type`.
    pub calls: EnumCounters<18>,
    /// Events on their way to it, by `scheduler.Event.Type`.
    pub events: EnumCounters<12>,
    /// Its offers, by [`OfferFate`].
    pub offers: EnumCounters<4>,
    /// Operations on offers that took effect, by `Offer.Operation.Type`: each task of a LAUNCH
    /// counts, and each LAUNCH_GROUP.
    pub operations: EnumCounters<15>,
    /// Tasks that ended, by `TaskState`.
    pub terminal_tasks: EnumCounters<14>,
}

impl FrameworkMetrics {
    /// An event is on its way.
    pub(crate) fn record_event(&self, event: &Event) {
        self.events.add(event.kind(), 1);
        match event {
            Event::Offers(offers) => self.offers.add(OfferOutcome::Sent, offers.len()),
            Event::Rescind(_) => self.offers.add(OfferOutcome::Rescinded, 1),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tepui_model::wire::{TaskState, offer::operation, scheduler::call, scheduler::event};

    #[test]
    fn every_protobuf_enum_value_has_a_counter() {
        let metrics = FrameworkMetrics::default();
        let mut values = 0;
        for number in 0..100 {
            if let Ok(it) = call::Type::try_from(number) {
                metrics.calls.add(it, 1);
                values += 1;
            }
            if let Ok(it) = event::Type::try_from(number) {
                metrics.events.add(it, 1);
                values += 1;
            }
            if let Ok(it) = operation::Type::try_from(number) {
                metrics.operations.add(it, 1);
                values += 1;
            }
            if let Ok(it) = TaskState::try_from(number) {
                metrics.terminal_tasks.add(it, 1);
                values += 1;
            }
        }
        let counted = [
            metrics.calls.sum(),
            metrics.events.sum(),
            metrics.operations.sum(),
            metrics.terminal_tasks.sum(),
        ];
        assert_eq!(counted.iter().sum::<u64>(), values);
        metrics.calls.add(-1, 1);
        metrics.calls.add(100, 1);
        assert_eq!(metrics.calls.sum(), counted[0]);
    }
}
