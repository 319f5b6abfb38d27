//! How long to wait before the next attempt to reach a master.

use std::time::Duration;
use tepui_model::hash;

/// Exponential back-off with full jitter.
///
/// The first wait after a success is at most [`Backoff::MIN`], so that a failover of
/// the masters costs a framework next to nothing; repeated failures double the bound
/// up to [`Backoff::MAX`]. Full jitter spreads ten thousand frameworks that lost the
/// same leader at the same moment.
#[derive(Debug)]
pub struct Backoff {
    limit: Duration,
    random_state: u64,
}

impl Backoff {
    /// Bound of the first wait.
    pub const MIN: Duration = Duration::from_millis(100);
    /// Bound of every wait.
    pub const MAX: Duration = Duration::from_secs(10);

    /// One whose waits follow from `seed`.
    pub fn new(seed: u64) -> Self {
        Self {
            limit: Self::MIN,
            random_state: seed,
        }
    }

    /// The wait before the next attempt.
    #[allow(clippy::should_implement_trait)] // endless, and no iterator
    pub fn next(&mut self) -> Duration {
        self.random_state = hash::bytes(self.random_state, &[]);
        let delay = self
            .limit
            .mul_f64(self.random_state as f64 / u64::MAX as f64);
        self.limit = (self.limit * 2).min(Self::MAX);
        delay
    }

    /// An attempt succeeded.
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
