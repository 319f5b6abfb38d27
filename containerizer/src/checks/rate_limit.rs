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
const STEP: Duration = Duration::from_millis(100);
/// News that come at once.
const BURST: u32 = 100;

/// The pace of one task.
#[derive(Default)]
pub(super) struct Pace {
    /// Until when all its turns are taken.
    taken: Mutex<Option<Instant>>,
}

impl Pace {
    /// Waits for the next turn.
    pub async fn turn(&self) {
        let wait = self.take(Instant::now());
        if !wait.is_zero() {
            tokio::time::sleep(wait).await;
        }
    }

    /// Takes the next turn, and says how long it is until then.
    fn take(&self, now: Instant) -> Duration {
        let mut taken = lock(&self.taken);
        // What was not used is there for a burst.
        let turn = taken.map_or(now, |it| it.max(now)) + STEP;
        *taken = Some(turn);
        turn.saturating_duration_since(now + STEP * BURST)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hundred_come_at_once_and_then_ten_a_second() {
        let (pace, now) = (Pace::default(), Instant::now());
        assert!((0..100).all(|_| pace.take(now).is_zero()));
        assert_eq!([1, 2].map(|_| pace.take(now)), [STEP, STEP * 2]);
        let later = now + Duration::from_secs(5);
        assert_eq!(pace.take(later), Duration::ZERO);
    }
}
