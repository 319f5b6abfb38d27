//! What a scheduler's process has done, for its metrics.

use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

/// Only ever rises.
#[derive(Debug, Default)]
pub(crate) struct Count(AtomicU64);

impl Count {
    pub fn add(&self, more: usize) {
        self.0.fetch_add(more as u64, Relaxed);
    }

    /// In microseconds.
    pub fn add_time(&self, more: Duration) {
        let more = u64::try_from(more.as_micros()).unwrap_or(u64::MAX);
        self.0.fetch_add(more, Relaxed);
    }
}

macro_rules! tally {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        #[derive(Debug, Default)]
        pub(crate) struct Tally {
            $(pub $name: Count,)*
        }

        /// What was done since the process was started.
        #[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
        pub struct Counts {
            $($(#[$doc])* pub $name: u64,)*
        }

        impl Tally {
            pub fn read(&self) -> Counts {
                Counts { $($name: self.$name.0.load(Relaxed),)* }
            }
        }
    };
}

tally! {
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
