//! What is in flight: found by its name, and by when it is sent again. Every step looks whether
//! something is due, and thousands may be in flight.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};
use tepui_model::time::Instant;

/// Something in flight: when to send it again, and how long it waited last.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Retry {
    pub(crate) at: Instant,
    pub(crate) interval: Duration,
}

impl Retry {
    /// Just sent.
    pub(crate) fn begin(now: Instant, interval: Duration) -> Retry {
        Retry {
            at: now + interval,
            interval,
        }
    }
}

/// All that is in flight of one kind.
#[derive(Debug, Default)]
pub(crate) struct Retries<K> {
    by_key: BTreeMap<K, Retry>,
    /// The same, in order of time.
    by_time: BTreeSet<(Instant, K)>,
}

impl<K: Clone + Ord> Retries<K> {
    /// Puts it in the place of what was known of it.
    pub(crate) fn put(&mut self, key: &K, retry: Retry) {
        self.remove(key);
        self.by_key.insert(key.clone(), retry);
        self.by_time.insert((retry.at, key.clone()));
    }

    pub(crate) fn remove(&mut self, key: &K) {
        if let Some(retry) = self.by_key.remove(key) {
            self.by_time.remove(&(retry.at, key.clone()));
        }
    }

    pub(crate) fn clear(&mut self) {
        self.by_key.clear();
        self.by_time.clear();
    }

    pub(crate) fn contains(&self, key: &K) -> bool {
        self.by_key.contains_key(key)
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &K> {
        self.by_key.keys()
    }

    /// When the next one is due.
    pub(crate) fn next(&self) -> Option<Instant> {
        self.by_time.first().map(|(at, _)| *at)
    }

    /// All that are due, in order of their names.
    pub(crate) fn due(&self, now: Instant) -> Vec<(K, Retry)> {
        let due = self.by_time.iter().take_while(|(at, _)| *at <= now);
        let mut keys: Vec<&K> = due.map(|(_, key)| key).collect();
        keys.sort();
        let found = |key: &K| Some((key.clone(), *self.by_key.get(key)?));
        keys.into_iter().filter_map(found).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_put_again_is_due_once() {
        let (second, none) = (Duration::from_secs(1), Vec::<&str>::new());
        let mut retries = Retries::default();
        for key in ["b", "a", "c"] {
            retries.put(&key, Retry::begin(Instant(0), second));
        }
        retries.put(&"c", Retry::begin(Instant(0), second * 3));
        let names = |retries: &Retries<&'static str>, seconds: u32| -> Vec<&str> {
            let due = retries.due(Instant(0) + second * seconds);
            due.into_iter().map(|(key, _)| key).collect()
        };
        assert_eq!(names(&retries, 0), none);
        assert_eq!(names(&retries, 1), ["a", "b"]);
        assert_eq!(retries.next(), Some(Instant(0) + second));
        retries.remove(&"a");
        retries.remove(&"b");
        assert_eq!(names(&retries, 2), none);
        assert_eq!(retries.next(), Some(Instant(0) + second * 3));
        assert!(retries.contains(&"c") && retries.keys().count() == 1);
        retries.clear();
        assert_eq!(retries.next(), None);
    }
}
