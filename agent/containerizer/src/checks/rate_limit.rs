//! Per-task rate limit on status updates caused by checks.
//!
//! Each update carries the results of all of the task's probes, and must be checkpointed by the
//! agent and acknowledged by the framework. A burst of 100 is allowed, for the start of a task with
//! many probes. A task whose results keep changing gets 10 updates per second, and its checks are
//! delayed accordingly.

use parking_lot::Mutex;
use std::time::{Duration, Instant};

/// Time between two updates at the sustained rate.
const INTERVAL: Duration = Duration::from_millis(100);
/// Number of updates allowed in a burst.
const BURST: u32 = 100;

/// The rate limiter of one task.
#[derive(Default)]
pub(super) struct CheckRateLimiter {
    /// The time up to which slots have been reserved.
    reserved_until: Mutex<Option<Instant>>,
}

impl CheckRateLimiter {
    /// Waits until the next update is allowed.
    pub async fn acquire(&self) {
        let wait = self.reserve(Instant::now());
        if !wait.is_zero() {
            tokio::time::sleep(wait).await;
        }
    }

    /// Reserves the next slot and returns how long to wait for it.
    fn reserve(&self, now: Instant) -> Duration {
        let mut reserved_until = self.reserved_until.lock();
        // Unused capacity accumulates, up to the burst size.
        let slot_end = reserved_until.map_or(now, |it| it.max(now)) + INTERVAL;
        *reserved_until = Some(slot_end);
        slot_end.saturating_duration_since(now + INTERVAL * BURST)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn allows_burst_of_100_then_10_per_second() {
        let (limiter, now) = (CheckRateLimiter::default(), Instant::now());
        assert!((0..100).all(|_| limiter.reserve(now).is_zero()));
        assert_eq!(
            [1, 2].map(|_| limiter.reserve(now)),
            [INTERVAL, INTERVAL * 2]
        );
        let later = now + Duration::from_secs(5);
        assert_eq!(limiter.reserve(later), Duration::ZERO);
    }
}
