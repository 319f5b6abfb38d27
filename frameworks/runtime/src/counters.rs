//! Counters of a scheduler process's activity, for its metrics.

use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

/// A monotonically increasing counter.
#[derive(Debug, Default)]
pub(crate) struct AtomicCounter(AtomicU64);

impl AtomicCounter {
    pub fn add(&self, amount: usize) {
        self.0.fetch_add(amount as u64, Relaxed);
    }

    /// Adds a duration, in microseconds.
    pub fn add_duration(&self, amount: Duration) {
        let amount = u64::try_from(amount.as_micros()).unwrap_or(u64::MAX);
        self.0.fetch_add(amount, Relaxed);
    }
}

macro_rules! counters {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        #[derive(Debug, Default)]
        pub(crate) struct RuntimeCounters {
            $(pub $name: AtomicCounter,)*
        }

        /// The counters' totals since the process started.
        #[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
        pub struct CounterSnapshot {
            $($(#[$doc])* pub $name: u64,)*
        }

        impl RuntimeCounters {
            pub fn read(&self) -> CounterSnapshot {
                CounterSnapshot { $($name: self.$name.0.load(Relaxed),)* }
            }
        }
    };
}

counters! {
    /// Steps of the state machine.
    steps,
    /// Total time spent in steps, in microseconds.
    busy_us,
    /// Commits sent to the state service.
    commits,
    /// Records written or removed by those commits.
    rows,
    /// Calls sent to the masters.
    calls,
    /// Offers received.
    offers,
    /// Status updates received.
    statuses,
}
