//! The same thing, again and again: told at once, and then once in a while with a count.

use std::{
    collections::BTreeMap,
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};

/// Between two times that the same is told.
const WHILE: Duration = Duration::from_secs(60);
/// Different things that are remembered; all are forgotten when there are more.
const REMEMBERED: usize = 1000;

/// What was told when, and what has come since.
#[derive(Debug, Default)]
pub struct Repeats(Mutex<BTreeMap<String, (Instant, u64)>>);

impl Repeats {
    /// How often `what` has come since it was last told, this time included, when it is to be
    /// told now.
    pub fn count(&self, what: &str) -> Option<u64> {
        self.count_at(what, Instant::now())
    }

    fn count_at(&self, what: &str, now: Instant) -> Option<u64> {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        match known.get_mut(what) {
            Some((told, count)) => {
                *count += 1;
                let due = now.duration_since(*told) >= WHILE;
                due.then(|| {
                    *told = now;
                    std::mem::take(count)
                })
            }
            None => {
                if known.len() >= REMEMBERED {
                    known.clear();
                }
                known.insert(what.to_owned(), (now, 0));
                Some(1)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_is_told_and_the_others_are_counted() {
        let (repeats, start) = (Repeats::default(), Instant::now());
        assert_eq!(repeats.count_at("a", start), Some(1));
        for _ in 0..4 {
            assert_eq!(repeats.count_at("a", start + WHILE / 2), None);
        }
        assert_eq!(repeats.count_at("b", start + WHILE / 2), Some(1));
        assert_eq!(repeats.count_at("a", start + WHILE), Some(5));
        assert_eq!(repeats.count_at("a", start + WHILE), None);
        for number in 0..2 * REMEMBERED {
            repeats.count_at(&number.to_string(), start);
        }
        assert!(repeats.0.lock().unwrap().len() <= REMEMBERED);
    }
}
