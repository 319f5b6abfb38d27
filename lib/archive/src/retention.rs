//! Decides whose objects are deleted early when the archive is full.
//!
//! An archive may hold millions of objects, so they are counted by owner and minute.

use crate::Kind;
use std::collections::BTreeMap;

/// A full archive is cut back by this part of its size, so that it is not full again at once.
const SLACK_PART: u64 = 10;
const MINUTE_SECONDS: u64 = 60;

/// The owner of objects, or `None` for the masters.
pub type Holder = Option<String>;

/// What an archive holds.
#[derive(Clone, Debug, Default)]
pub struct Usage {
    /// The bytes of each holder and kind.
    pub bytes: BTreeMap<Holder, BTreeMap<Kind, u64>>,
    /// Those that may be deleted, by the end of the minute in which they were written.
    deletable: BTreeMap<Holder, BTreeMap<u64, u64>>,
}

impl Usage {
    /// Counts an object. `written_at` is `None` if it must be kept.
    pub fn add(&mut self, holder: &Holder, kind: Kind, bytes: u64, written_at: Option<u64>) {
        let kinds = self.bytes.entry(holder.clone()).or_default();
        *kinds.entry(kind).or_default() += bytes;
        if let Some(time) = written_at {
            let minutes = self.deletable.entry(holder.clone()).or_default();
            let minute_end = (time / MINUTE_SECONDS + 1) * MINUTE_SECONDS;
            *minutes.entry(minute_end).or_default() += bytes;
        }
    }

    /// Returns the bytes of all holders.
    pub fn total(&self) -> u64 {
        self.bytes.values().flat_map(BTreeMap::values).sum()
    }

    /// Returns the time before which each holder's objects must go, for all to fit into `capacity`. The
    /// one with the most loses its oldest, and none that has less than an even part loses any.
    pub fn cutoffs(&self, capacity: u64) -> BTreeMap<Holder, u64> {
        let (mut total, mut cutoffs) = (self.total(), BTreeMap::new());
        if total <= capacity {
            return cutoffs;
        }
        let target = capacity - capacity / SLACK_PART;
        let even_part = target / self.bytes.len() as u64;
        let holders = self.deletable.iter().map(|(holder, minutes)| {
            let held: u64 = self.bytes[holder].values().sum();
            (held, holder, minutes.iter().peekable())
        });
        let mut holders: Vec<_> = holders.collect();
        while total > target {
            holders.retain_mut(|(held, _, minutes)| *held > even_part && minutes.peek().is_some());
            let largest = holders.iter_mut().max_by_key(|(held, ..)| *held);
            let Some((held, holder, minutes)) = largest else {
                break;
            };
            if let Some((minute_end, bytes)) = minutes.next() {
                (*held, total) = (*held - bytes, total - bytes);
                cutoffs.insert((*holder).clone(), *minute_end);
            }
        }
        cutoffs
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn holder(name: &str) -> Holder {
        Some(name.to_owned())
    }

    #[test]
    fn the_largest_holder_loses_its_oldest() {
        let mut usage = Usage::default();
        usage.add(&holder("small"), Kind::Logs, 20, Some(0));
        for minute in 10..20 {
            usage.add(&holder("large"), Kind::Results, 10, Some(minute * 60 + 5));
        }
        assert_eq!(usage.cutoffs(120), BTreeMap::new());
        assert_eq!(usage.cutoffs(100), [(holder("large"), 13 * 60)].into());
    }

    #[test]
    fn what_one_holder_must_keep_costs_the_others_nothing() {
        let mut usage = Usage::default();
        usage.add(&holder("database"), Kind::Volumes, 500, None);
        usage.add(&holder("database"), Kind::Logs, 1, Some(600));
        usage.add(&holder("other"), Kind::Logs, 40, Some(0));
        assert_eq!(usage.cutoffs(100), [(holder("database"), 660)].into());
    }
}
