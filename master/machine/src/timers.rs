//! A timer queue with one deadline per key, ordered by time. It is generic over the time type.

use std::collections::{BTreeMap, BTreeSet};

use tepui_model::time::Instant;

/// A set of timers with at most one deadline per key.
#[derive(Clone, Debug)]
pub(crate) struct Timers<K, T = Instant> {
    by_time: BTreeSet<(T, K)>,
    by_key: BTreeMap<K, T>,
}

impl<K: Ord + Clone, T: Ord + Copy> Timers<K, T> {
    pub(crate) fn new() -> Timers<K, T> {
        Timers {
            by_time: BTreeSet::new(),
            by_key: BTreeMap::new(),
        }
    }

    /// Builds the timers in bulk. The keys must be distinct and ascending.
    pub(crate) fn from_sorted(deadlines: Vec<(K, T)>) -> Timers<K, T> {
        let mut by_time: Vec<_> = deadlines
            .iter()
            .map(|(key, at)| (*at, key.clone()))
            .collect();
        by_time.sort();
        Timers {
            by_time: by_time.into_iter().collect(),
            by_key: deadlines.into_iter().collect(),
        }
    }

    /// Sets or moves the deadline of `key`.
    pub(crate) fn set(&mut self, key: K, at: T) {
        if let Some(before) = self.by_key.insert(key.clone(), at) {
            self.by_time.remove(&(before, key.clone()));
        }
        self.by_time.insert((at, key));
    }

    /// Removes the deadline of `key`, if any.
    pub(crate) fn clear(&mut self, key: &K) {
        if let Some(at) = self.by_key.remove(key) {
            self.by_time.remove(&(at, key.clone()));
        }
    }

    /// Returns the earliest deadline.
    pub(crate) fn next_deadline(&self) -> Option<T> {
        self.by_time.first().map(|(at, _)| *at)
    }

    /// Returns the earliest deadline and its key.
    pub(crate) fn first(&self) -> Option<&(T, K)> {
        self.by_time.first()
    }

    /// Removes the earliest timer and returns its key, if it is due.
    pub(crate) fn pop_due(&mut self, now: T) -> Option<K> {
        if self.next_deadline()? > now {
            return None;
        }
        self.pop()
    }

    /// Removes the earliest timer and returns its key, whether or not it is due.
    pub(crate) fn pop(&mut self) -> Option<K> {
        let (_, key) = self.by_time.pop_first()?;
        self.by_key.remove(&key);
        Some(key)
    }

    /// Returns the deadline of `key`.
    pub(crate) fn get(&self, key: &K) -> Option<T> {
        self.by_key.get(key).copied()
    }

    /// Returns the keys that have a deadline, in key order.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &K> {
        self.by_key.keys()
    }

    /// Returns the number of timers.
    pub(crate) fn len(&self) -> usize {
        self.by_key.len()
    }

    /// Asserts that the two indexes agree.
    pub(crate) fn check_invariants(&self) {
        assert_eq!(
            self.by_time.len(),
            self.by_key.len(),
            "timers: the indexes differ in length"
        );
        for (at, key) in &self.by_time {
            assert!(
                self.by_key.get(key) == Some(at),
                "timers: the indexes disagree on a key's deadline"
            );
        }
    }
}
