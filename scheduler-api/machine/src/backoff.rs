//! Backoff between attempts to reach a master.

use std::time::Duration;
use tepui_model::hash;

/// Exponential backoff with full jitter.
///
/// The first delay after a success is at most [`Backoff::MIN`], so a master failover barely delays
/// a framework. Each failure doubles the limit, up to [`Backoff::MAX`]. Full jitter spreads out the
/// retries of thousands of frameworks that lost the same leader at once.
#[derive(Debug)]
pub struct Backoff {
    limit: Duration,
    random_state: u64,
}

impl Backoff {
    /// Upper limit of the first delay.
    pub const MIN: Duration = Duration::from_millis(100);
    /// Upper limit of any delay.
    pub const MAX: Duration = Duration::from_secs(10);

    /// Creates a backoff whose jitter is derived from `seed`.
    pub fn new(seed: u64) -> Self {
        Self {
            limit: Self::MIN,
            random_state: seed,
        }
    }

    /// Returns the delay before the next attempt.
    #[allow(clippy::should_implement_trait)] // The sequence is infinite, and not meant as an iterator.
    pub fn next(&mut self) -> Duration {
        self.random_state = hash::bytes(self.random_state, &[]);
        let delay = self
            .limit
            .mul_f64(self.random_state as f64 / u64::MAX as f64);
        self.limit = (self.limit * 2).min(Self::MAX);
        delay
    }

    /// Resets the limit after a successful attempt.
    pub fn reset(&mut self) {
        self.limit = Self::MIN;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limit_doubles_up_to_max_and_resets() {
        let mut backoff = Backoff::new(7);
        let mut delays = Vec::new();
        for limit in [100, 200, 400, 800, 1600, 3200, 6400, 10_000, 10_000] {
            let delay = backoff.next();
            assert!(
                delay <= Duration::from_millis(limit),
                "{delay:?} exceeds {limit} ms"
            );
            delays.push(delay);
        }
        assert!(delays.iter().max() > Some(&Duration::from_secs(1)));
        backoff.reset();
        assert!(backoff.next() <= Backoff::MIN);
    }
}
