//! How often a task may have news of its checks.
//!
//! Each news is a status with the findings of all its probes, which the agent writes down and a framework has to
//! acknowledge. A hundred may come at once, when a task with many probes starts; a task whose answers never stay the
//! same has ten a second, and its looks wait for that.

use crate::containerizer::lock;
use std::{
    sync::Mutex,
    time::{Duration, Instant},
};

/// Between two news.
const INTERVAL: Duration = Duration::from_millis(100);
/// News that come at once.
const BURST: u32 = 100;

/// The pace of one task.
#[derive(Default)]
pub(super) struct CheckRateLimiter {
    /// Until when all its turns are taken.
    reserved_until: Mutex<Option<Instant>>,
}

impl CheckRateLimiter {
    /// Waits for the next turn.
    pub async fn acquire(&self) {
        let wait = self.reserve(Instant::now());
        if !wait.is_zero() {
            tokio::time::sleep(wait).await;
        }
    }

    /// Takes the next turn, and says how long it is until then.
    fn reserve(&self, now: Instant) -> Duration {
        let mut reserved_until = lock(&self.reserved_until);
        // What was not used is there for a burst.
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
