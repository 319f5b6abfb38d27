//! Per-framework metrics, exported under `master/frameworks/<name>/<id>/`.
//!
//! The state machine increments the counters as it handles calls and events, and the metrics
//! endpoint reads the same atomics. An update costs one addition, and a step never waits for a
//! reader. The counters start at zero when the framework first subscribes in a leader term.

use std::array;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use tepui_model::event::Event;

/// One counter per enum value, indexed by the value's number, which must be below `N`.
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

    /// Increments the counter of an enum value. Unknown numbers (negative, or `N` and above) are
    /// ignored.
    pub(crate) fn add(&self, number: impl Into<i32>, amount: usize) {
        if let Some(counter) = self.counter(number.into()) {
            counter.fetch_add(amount as u64, Relaxed);
        }
    }

    /// Returns the counter of the enum value with this number.
    pub fn get(&self, number: impl Into<i32>) -> u64 {
        self.counter(number.into()).map_or(0, |it| it.load(Relaxed))
    }

    /// Returns the sum of all counters.
    pub fn sum(&self) -> u64 {
        self.0.iter().map(|it| it.load(Relaxed)).sum()
    }
}

/// The offer events that are counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(i32)]
pub enum OfferOutcome {
    /// Sent to the framework.
    Sent,
    /// Used in a valid ACCEPT.
    Accepted,
    /// Listed in a DECLINE.
    Declined,
    /// Rescinded by the master.
    Rescinded,
}

impl From<OfferOutcome> for i32 {
    fn from(outcome: OfferOutcome) -> i32 {
        outcome as i32
    }
}

/// The metrics of one framework.
#[derive(Debug, Default)]
pub struct FrameworkMetrics {
    /// Admitted calls, by `scheduler.Call.Type`.
    pub calls: EnumCounters<18>,
    /// Events queued for the framework, by `scheduler.Event.Type`.
    pub events: EnumCounters<12>,
    /// Offers, by [`OfferOutcome`].
    pub offers: EnumCounters<4>,
    /// Applied offer operations, by `Offer.Operation.Type`. A LAUNCH counts once per task, a
    /// LAUNCH_GROUP once.
    pub operations: EnumCounters<15>,
    /// Tasks that reached a terminal state, by `TaskState`.
    pub terminal_tasks: EnumCounters<14>,
}

impl FrameworkMetrics {
    /// Counts an event that is queued for the framework.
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
