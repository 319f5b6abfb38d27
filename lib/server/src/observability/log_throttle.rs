//! Rate limit for repeated log messages: the first occurrence is logged immediately, later ones at
//! most once a minute with a count.

use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

/// Minimum interval between two log lines for the same key.
const LOG_INTERVAL: Duration = Duration::from_secs(60);
/// Maximum number of tracked keys. The table is cleared when it is full.
const MAX_KEYS: usize = 1000;

/// Tracks, per key, when it was last logged and how often it has occurred since.
#[derive(Debug, Default)]
pub struct LogThrottle(Mutex<BTreeMap<String, (Instant, u64)>>);

impl LogThrottle {
    /// Records an occurrence of `key`. If it should be logged now, returns the number of
    /// occurrences since it was last logged, including this one.
    pub fn record(&self, key: &str) -> Option<u64> {
        self.record_at(key, Instant::now())
    }

    fn record_at(&self, key: &str, now: Instant) -> Option<u64> {
        let mut entries = self.0.lock();
        match entries.get_mut(key) {
            Some((logged_at, count)) => {
                *count += 1;
                let due = now.duration_since(*logged_at) >= LOG_INTERVAL;
                due.then(|| {
                    *logged_at = now;
                    std::mem::take(count)
                })
            }
            None => {
                if entries.len() >= MAX_KEYS {
                    entries.clear();
                }
                entries.insert(key.to_owned(), (now, 0));
                Some(1)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logs_first_occurrence_and_counts_repeats() {
        let (throttle, start) = (LogThrottle::default(), Instant::now());
        assert_eq!(throttle.record_at("a", start), Some(1));
        for _ in 0..4 {
            assert_eq!(throttle.record_at("a", start + LOG_INTERVAL / 2), None);
        }
        assert_eq!(throttle.record_at("b", start + LOG_INTERVAL / 2), Some(1));
        assert_eq!(throttle.record_at("a", start + LOG_INTERVAL), Some(5));
        assert_eq!(throttle.record_at("a", start + LOG_INTERVAL), None);
        for number in 0..2 * MAX_KEYS {
            throttle.record_at(&number.to_string(), start);
        }
        assert!(throttle.0.lock().len() <= MAX_KEYS);
    }
}
