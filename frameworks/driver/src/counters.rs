//! What a scheduler's process has done, for its metrics.

use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

/// Only ever rises.
#[derive(Debug, Default)]
pub(crate) struct AtomicCounter(AtomicU64);

impl AtomicCounter {
    pub fn add(&self, amount: usize) {
        self.0.fetch_add(amount as u64, Relaxed);
    }

    /// In microseconds.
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

        /// What was done since the process was started.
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
    /// Steps of the machine.
    steps,
    /// Microseconds that they took.
    busy_us,
    /// Commits in the state service.
    commits,
    /// Rows that were written or removed by them.
    rows,
    /// Calls to the masters.
    calls,
    /// Offers that came.
    offers,
    /// Statuses that came.
    statuses,
}
