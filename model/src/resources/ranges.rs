//! Sets of unsigned integers, stored as sorted, disjoint, non-adjacent intervals.

use super::Error;
use crate::wire;
use std::{cmp, fmt};

/// Maximum number of intervals accepted from one input. More indicates an attack or a mistake.
pub const MAX_RANGES: usize = 10_000;

/// An inclusive interval with `begin <= end`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Range {
    /// The first value.
    pub begin: u64,
    /// The last value.
    pub end: u64,
}

impl Range {
    /// Returns the number of values. Saturates for the full interval, which has 2^64.
    pub fn len(&self) -> u64 {
        (self.end - self.begin).saturating_add(1)
    }

    /// Always returns `false`, because an interval contains at least one value.
    pub fn is_empty(&self) -> bool {
        false
    }
}

impl fmt::Debug for Range {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.begin, self.end)
    }
}

/// A set of integers, such as an agent's ports. The intervals are sorted and never overlap or
/// touch.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ranges(Vec<Range>);

impl Ranges {
    /// Builds a set by sorting and merging inclusive `(begin, end)` pairs. `name` is the resource
    /// name used in errors.
    ///
    /// # Errors
    /// Fails if an interval has `begin > end` or there are more than [`MAX_RANGES`] intervals.
    pub fn new(name: &str, ranges: impl IntoIterator<Item = (u64, u64)>) -> Result<Ranges, Error> {
        let mut intervals = Vec::new();
        for (begin, end) in ranges {
            if begin > end {
                return Err(Error::BackwardRange {
                    name: name.to_owned(),
                    begin,
                    end,
                });
            }
            if intervals.len() == MAX_RANGES {
                return Err(Error::TooManyRanges {
                    name: name.to_owned(),
                });
            }
            intervals.push(Range { begin, end });
        }
        Ok(Ranges(normalize(intervals)))
    }

    /// Converts from the protobuf message.
    ///
    /// # Errors
    /// Same as [`Ranges::new`].
    pub fn from_wire(name: &str, ranges: &wire::value::Ranges) -> Result<Ranges, Error> {
        Ranges::new(name, ranges.range.iter().map(|it| (it.begin, it.end)))
    }

    /// Converts to the protobuf message.
    pub fn to_wire(&self) -> wire::value::Ranges {
        let range = self.0.iter().map(|it| wire::value::Range {
            begin: it.begin,
            end: it.end,
        });
        wire::value::Ranges {
            range: range.collect(),
        }
    }

    /// Returns whether the set is empty.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the number of values, saturating at `u64::MAX`.
    pub fn count(&self) -> u64 {
        self.0
            .iter()
            .fold(0, |sum: u64, it| sum.saturating_add(it.len()))
    }

    /// Iterates over the intervals in ascending order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = Range> + DoubleEndedIterator {
        self.0.iter().copied()
    }

    /// Iterates over the values in ascending order.
    pub fn numbers(&self) -> impl Iterator<Item = u64> {
        self.0.iter().flat_map(|it| it.begin..=it.end)
    }

    /// Returns whether the set contains `number`.
    pub fn contains_number(&self, number: u64) -> bool {
        let index = self.0.partition_point(|it| it.end < number);
        self.0.get(index).is_some_and(|it| it.begin <= number)
    }

    /// Returns whether `other` is a subset of `self`.
    pub fn contains(&self, other: &Ranges) -> bool {
        let mut own_ranges = self.0.iter();
        let mut current = own_ranges.next();
        'other: for required in &other.0 {
            while let Some(range) = current {
                if range.end >= required.begin {
                    if range.begin <= required.begin && required.end <= range.end {
                        continue 'other;
                    }
                    return false;
                }
                current = own_ranges.next();
            }
            return false;
        }
        true
    }

    /// Returns whether the sets have a value in common.
    pub fn intersects(&self, other: &Ranges) -> bool {
        let (mut left, mut right) = (0, 0);
        while let (Some(a), Some(b)) = (self.0.get(left), other.0.get(right)) {
            if a.begin <= b.end && b.begin <= a.end {
                return true;
            }
            if a.end < b.end {
                left += 1;
            } else {
                right += 1;
            }
        }
        false
    }

    /// Adds all values of `other`.
    pub fn insert_all(&mut self, other: &Ranges) {
        if other.0.is_empty() {
            return;
        }
        let mut intervals = std::mem::take(&mut self.0);
        intervals.extend_from_slice(&other.0);
        self.0 = normalize(intervals);
    }

    /// Removes all values of `other`, ignoring those that are not in the set.
    pub fn remove_all(&mut self, other: &Ranges) {
        if !self.intersects(other) {
            return;
        }
        let mut remaining = Vec::with_capacity(self.0.len() + other.0.len());
        let mut removals = other.0.iter().copied().peekable();
        for range in &self.0 {
            let mut begin = range.begin;
            let mut has_tail = true;
            while let Some(removal) = removals.peek().copied() {
                if removal.end < begin {
                    removals.next();
                    continue;
                }
                if removal.begin > range.end {
                    break;
                }
                if removal.begin > begin {
                    let end = removal.begin - 1;
                    remaining.push(Range { begin, end });
                }
                if removal.end >= range.end {
                    // Do not advance `removals`: this one may also overlap the next interval.
                    has_tail = false;
                    break;
                }
                begin = removal.end + 1;
                removals.next();
            }
            if has_tail {
                let end = range.end;
                remaining.push(Range { begin, end });
            }
        }
        self.0 = remaining;
    }

    /// Returns the lowest `count` values, or all of them if there are fewer.
    pub fn take(&self, count: u64) -> Ranges {
        let (mut remaining, mut taken) = (count, Vec::new());
        for it in &self.0 {
            if remaining == 0 {
                break;
            }
            let begin = it.begin;
            let end = cmp::min(it.end, begin.saturating_add(remaining - 1));
            taken.push(Range { begin, end });
            remaining = remaining.saturating_sub(it.len());
        }
        Ranges(taken)
    }
}

/// Sorts the intervals and merges those that overlap or are adjacent.
fn normalize(mut intervals: Vec<Range>) -> Vec<Range> {
    if !intervals.is_sorted_by(|a, b| a.end < b.begin) {
        intervals.sort_unstable();
    }
    intervals.dedup_by(|next, previous| {
        // Tests `previous.end + 1 >= next.begin` without overflowing at `u64::MAX`.
        let touches = previous.end == u64::MAX || next.begin <= previous.end + 1;
        if touches {
            previous.end = cmp::max(previous.end, next.end);
        }
        touches
    });
    intervals
}

impl fmt::Display for Ranges {
    /// Formats as `[1-2, 5-9]`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[")?;
        for (index, it) in self.0.iter().enumerate() {
            let separator = if index == 0 { "" } else { ", " };
            write!(f, "{separator}{it:?}")?;
        }
        f.write_str("]")
    }
}

impl fmt::Debug for Ranges {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn ranges(intervals: &[(u64, u64)]) -> Ranges {
        Ranges::new("ports", intervals.iter().copied()).unwrap()
    }

    #[test]
    fn operations_at_u64_bounds_do_not_overflow() {
        let mut intervals = ranges(&[(0, u64::MAX)]);
        assert_eq!(intervals.count(), u64::MAX);
        intervals.remove_all(&ranges(&[(0, 0), (u64::MAX, u64::MAX)]));
        assert_eq!(intervals, ranges(&[(1, u64::MAX - 1)]));
        intervals.insert_all(&ranges(&[(u64::MAX, u64::MAX)]));
        intervals.insert_all(&ranges(&[(u64::MAX - 5, u64::MAX)]));
        assert_eq!(intervals, ranges(&[(1, u64::MAX)]));
    }

    #[test]
    fn too_many_or_reversed_ranges_are_rejected() {
        assert!(Ranges::new("ports", [(2, 1)]).is_err());
        let many = (0..=MAX_RANGES as u64).map(|it| (it * 2, it * 2));
        assert!(Ranges::new("ports", many).is_err());
        // The limit also applies when the ranges are split across several resources.
        let half = (0..MAX_RANGES as u64 / 2).map(|it| (it * 2, it * 2));
        let mut half = Ranges::new("ports", half).unwrap().to_wire();
        let ports = |ranges: &wire::value::Ranges| wire::Resource {
            name: "ports".into(),
            r#type: wire::value::Type::Ranges as i32,
            ranges: Some(ranges.clone()),
            ..Default::default()
        };
        let parse = |list: &[wire::Resource]| crate::Resources::from_wire(list).map(drop);
        assert_eq!(parse(&[ports(&half), ports(&half)]), Ok(()));
        half.range.push(wire::value::Range { begin: 1, end: 1 });
        assert!(parse(&[ports(&half), ports(&half)]).is_err());
    }

    const UNIVERSE_SIZE: u64 = 64;

    /// Reference model: represents a set of values below 64 as a bit mask.
    fn bits(ranges: &Ranges) -> u64 {
        ranges.numbers().fold(0, |bits, it| bits | 1 << it)
    }

    fn arb_ranges() -> impl Strategy<Value = Ranges> {
        proptest::collection::vec((0..UNIVERSE_SIZE, 0..8u64), 0..8).prop_map(|intervals| {
            let intervals = intervals
                .into_iter()
                .map(|(begin, len)| (begin, (begin + len).min(UNIVERSE_SIZE - 1)));
            Ranges::new("ports", intervals).unwrap()
        })
    }

    fn is_normalized(ranges: &Ranges) -> bool {
        ranges.0.iter().all(|it| it.begin <= it.end)
            && ranges.0.windows(2).all(|it| it[0].end + 1 < it[1].begin)
    }

    proptest! {
        #[test]
        fn ranges_match_bitset_model(a in arb_ranges(), b in arb_ranges(), n in 0..UNIVERSE_SIZE) {
            let (bits_a, bits_b) = (bits(&a), bits(&b));
            let mut sum = a.clone();
            sum.insert_all(&b);
            prop_assert_eq!(bits(&sum), bits_a | bits_b);
            let mut rest = a.clone();
            rest.remove_all(&b);
            prop_assert_eq!(bits(&rest), bits_a & !bits_b);
            prop_assert!(is_normalized(&sum) && is_normalized(&rest));
            prop_assert_eq!(a.contains(&b), bits_a & bits_b == bits_b);
            prop_assert_eq!(a.intersects(&b), bits_a & bits_b != 0);
            prop_assert_eq!(a.contains_number(n), bits_a & (1 << n) != 0);
            prop_assert_eq!(a.count(), u64::from(bits_a.count_ones()));
            let taken = a.take(n);
            prop_assert!(a.contains(&taken));
            prop_assert_eq!(taken.count(), n.min(a.count()));
        }
    }
}
