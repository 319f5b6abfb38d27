//! The timer queue of a scheduler. Timers cannot be canceled, so each handler checks whether its
//! timer still applies.

use crate::{Instant, Now, Timestamp};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

/// Pending timers, ordered by deadline and then by `T`, the action that is due.
#[derive(Debug)]
pub struct TimerQueue<T> {
    by_deadline: BTreeSet<(Instant, T)>,
    /// The deadlines that the next [`TimerQueue::reset`] replaces.
    replaceable: BTreeMap<T, Instant>,
}

impl<T> Default for TimerQueue<T> {
    fn default() -> Self {
        TimerQueue {
            by_deadline: BTreeSet::new(),
            replaceable: BTreeMap::new(),
        }
    }
}

impl<T: Clone + Ord> TimerQueue<T> {
    /// Adds a deadline. The timer also fires at its other deadlines.
    pub fn set(&mut self, at: Instant, timer: T) {
        self.by_deadline.insert((at, timer));
    }

    /// Adds a deadline after `delay`.
    pub fn set_after(&mut self, now: Now, delay: Duration, timer: T) {
        self.set(now.monotonic + delay, timer);
    }

    /// Adds a deadline at a wall-clock time.
    pub fn set_at_wall_time(&mut self, now: Now, at: Timestamp, timer: T) {
        self.set_after(now, at.since(now.wall), timer);
    }

    /// Sets or moves the only deadline of a timer. Do not also use `set` for that timer.
    pub fn reset(&mut self, at: Instant, timer: T) {
        if let Some(previous) = self.replaceable.insert(timer.clone(), at) {
            self.by_deadline.remove(&(previous, timer.clone()));
        }
        self.set(at, timer);
    }

    /// Returns the earliest deadline.
    pub fn next_deadline(&self) -> Option<Instant> {
        self.by_deadline.first().map(|(at, _)| *at)
    }

    /// Removes and returns the earliest timer if it has expired.
    pub fn pop_expired(&mut self, now: Instant) -> Option<T> {
        self.next_deadline().filter(|at| *at <= now)?;
        let (_, timer) = self.by_deadline.pop_first()?;
        self.replaceable.remove(&timer);
        Some(timer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn set_adds_a_deadline_and_reset_moves_it() {
        let at = |seconds| Instant::ZERO + Duration::from_secs(seconds);
        let mut timers = TimerQueue::default();
        for seconds in [1, 3, 2] {
            timers.set(at(seconds), "added");
            timers.reset(at(seconds), "moved");
        }
        let mut expired = |now| Vec::from_iter(std::iter::from_fn(|| timers.pop_expired(now)));
        assert_eq!(expired(at(1)), ["added"]);
        assert_eq!(expired(at(3)), ["added", "moved", "added"]);
        assert_eq!(timers.next_deadline(), None);
    }
}
