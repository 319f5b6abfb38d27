//! The [`StatusUpdateManager`]: in-flight status updates and their retry timers.
//!
//! Timers are indexed by deadline as well as by key, because every step checks for due retries and
//! thousands of updates may be in flight. Sending and acknowledgement handling are in
//! `status_update_manager.rs`.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};
use tepui_model::time::Instant;

/// The retry timer of an in-flight update: its deadline and current backoff interval.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RetryTimer {
    pub(crate) deadline: Instant,
    pub(crate) interval: Duration,
}

impl RetryTimer {
    /// Starts the timer for an update that was just sent.
    pub(crate) fn start(now: Instant, interval: Duration) -> RetryTimer {
        RetryTimer {
            deadline: now + interval,
            interval,
        }
    }
}

/// Tracks which status updates await acknowledgement and when each is retried. The agent has one
/// for tasks and one for operations; the updates themselves are in the checkpointed state.
#[derive(Debug, Default)]
pub(crate) struct StatusUpdateManager<K> {
    by_key: BTreeMap<K, RetryTimer>,
    /// The keys of `by_key`, ordered by deadline.
    by_deadline: BTreeSet<(Instant, K)>,
}

impl<K: Clone + Ord> StatusUpdateManager<K> {
    /// Sets the retry timer for a key, replacing any existing one.
    pub(crate) fn schedule_retry(&mut self, key: &K, retry: RetryTimer) {
        self.remove(key);
        self.by_key.insert(key.clone(), retry);
        self.by_deadline.insert((retry.deadline, key.clone()));
    }

    pub(crate) fn remove(&mut self, key: &K) {
        if let Some(retry) = self.by_key.remove(key) {
            self.by_deadline.remove(&(retry.deadline, key.clone()));
        }
    }

    pub(crate) fn clear(&mut self) {
        self.by_key.clear();
        self.by_deadline.clear();
    }

    pub(crate) fn contains(&self, key: &K) -> bool {
        self.by_key.contains_key(key)
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &K> {
        self.by_key.keys()
    }

    /// Returns the earliest retry deadline.
    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.by_deadline.first().map(|(deadline, _)| *deadline)
    }

    /// Returns all retries that are due, ordered by key.
    pub(crate) fn due_retries(&self, now: Instant) -> Vec<(K, RetryTimer)> {
        let due = self
            .by_deadline
            .iter()
            .take_while(|(deadline, _)| *deadline <= now);
        let mut keys: Vec<&K> = due.map(|(_, key)| key).collect();
        keys.sort();
        let lookup = |key: &K| Some((key.clone(), *self.by_key.get(key)?));
        keys.into_iter().filter_map(lookup).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rescheduling_replaces_the_previous_timer() {
        let (second, none) = (Duration::from_secs(1), Vec::<&str>::new());
        let mut retries = StatusUpdateManager::default();
        for key in ["b", "a", "c"] {
            retries.schedule_retry(&key, RetryTimer::start(Instant(0), second));
        }
        retries.schedule_retry(&"c", RetryTimer::start(Instant(0), second * 3));
        let due_keys = |retries: &StatusUpdateManager<&'static str>, seconds: u32| -> Vec<&str> {
            let due = retries.due_retries(Instant(0) + second * seconds);
            due.into_iter().map(|(key, _)| key).collect()
        };
        assert_eq!(due_keys(&retries, 0), none);
        assert_eq!(due_keys(&retries, 1), ["a", "b"]);
        assert_eq!(retries.next_deadline(), Some(Instant(0) + second));
        retries.remove(&"a");
        retries.remove(&"b");
        assert_eq!(due_keys(&retries, 2), none);
        assert_eq!(retries.next_deadline(), Some(Instant(0) + second * 3));
        assert!(retries.contains(&"c") && retries.keys().count() == 1);
        retries.clear();
        assert_eq!(retries.next_deadline(), None);
    }
}
