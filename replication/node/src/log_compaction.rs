//! How many bytes of the log lie behind which entry.

use std::collections::VecDeque;

/// Remembers where the log stood, to cut it by bytes.
#[derive(Debug)]
pub(crate) struct Marks {
    // Index of an entry, and bytes of all entries up to it, both rising.
    marks: VecDeque<(u64, u64)>,
    total: u64,
    keep: u64,
}

/// So many marks for what is kept: more would only cost memory.
const FINENESS: u64 = 256;

impl Marks {
    /// About `keep` bytes of entries are to stay. Those up to `last` lie in the log from before;
    /// their bytes are unknown and count as none.
    pub(crate) fn new(last: u64, keep: u64) -> Marks {
        Marks {
            marks: VecDeque::from([(last, 0)]),
            total: 0,
            keep,
        }
    }

    /// The log begins anew behind the entry `last`.
    pub(crate) fn restart(&mut self, last: u64) {
        *self = Marks::new(last, self.keep);
    }

    /// Bytes of all entries so far.
    pub(crate) fn total(&self) -> u64 {
        self.total
    }

    /// The log has grown by `bytes`, up to the entry `last`.
    pub(crate) fn grow(&mut self, last: u64, bytes: u64) {
        self.total += bytes;
        // Entries replaced by another leader's are shorter than what was marked.
        while self.marks.back().is_some_and(|(index, _)| *index >= last) {
            self.marks.pop_back();
        }
        let step = self.keep / FINENESS;
        let fine = self.marks.len() >= 2 && self.total - self.marks[self.marks.len() - 2].1 < step;
        if fine {
            self.marks.pop_back();
        }
        self.marks.push_back((last, self.total));
    }

    /// The last entry that may be cut, when those after `flushed` must stay as well.
    pub(crate) fn cut(&mut self, flushed: u64) -> Option<u64> {
        let mut cut = None;
        while let Some(&(index, bytes)) = self.marks.front()
            && index <= flushed
            && self.total - bytes >= self.keep
        {
            cut = Some(index);
            self.marks.pop_front();
        }
        cut
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_not_flushed_or_is_young_stays() {
        let mut marks = Marks::new(10, 2000);
        for index in 11..=20 {
            marks.grow(index, 1000);
        }
        assert_eq!(marks.total(), 10_000);
        assert_eq!(marks.cut(9), None);
        assert_eq!(marks.cut(14), Some(14));
        assert_eq!(marks.cut(20), Some(18));
        assert_eq!(marks.cut(20), None);
        marks.restart(30);
        assert_eq!((marks.total(), marks.cut(29)), (0, None));
    }

    #[test]
    fn small_entries_share_a_mark() {
        let mut marks = Marks::new(0, 16 << 20);
        for index in 1..=20_000 {
            marks.grow(index, 1000);
        }
        assert!(marks.marks.len() < 700, "{}", marks.marks.len());
        assert!(marks.cut(20_000).is_some_and(|it| it > 3000));
    }
}
