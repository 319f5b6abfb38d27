//! A bit set of ordinals.

use fixedbitset::{Block, FixedBitSet};

/// A set of small integers, one bit each. Unlike a bare [`FixedBitSet`], it accepts any bit.
#[derive(Clone, Debug, Default)]
pub(crate) struct BitSet(FixedBitSet);

impl BitSet {
    pub(crate) fn contains(&self, bit: u32) -> bool {
        self.0.contains(bit as usize)
    }

    pub(crate) fn insert(&mut self, bit: u32) {
        self.0.grow_and_insert(bit as usize);
    }

    pub(crate) fn remove(&mut self, bit: u32) {
        if (bit as usize) < self.0.len() {
            self.0.remove(bit as usize);
        }
    }

    pub(crate) fn assign(&mut self, bit: u32, is_member: bool) {
        if is_member {
            self.insert(bit);
        } else {
            self.remove(bit);
        }
    }

    pub(crate) fn clear(&mut self) {
        self.0.clear();
    }

    /// Replaces the contents with those of `other`.
    pub(crate) fn copy_from(&mut self, other: &BitSet) {
        self.0.clone_from(&other.0);
    }

    /// Adds all members of `other`.
    pub(crate) fn union_with(&mut self, other: &BitSet) {
        self.0.union_with(&other.0);
    }

    /// Adds the members of `included` that are not in `excluded`.
    pub(crate) fn union_with_difference(&mut self, included: &BitSet, excluded: &BitSet) {
        self.0.grow(included.0.len());
        let words = self.0.as_mut_slice().iter_mut();
        for (word, added) in words.zip(included.difference_words(excluded)) {
            *word |= added;
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_clear()
    }

    pub(crate) fn word_count(&self) -> usize {
        self.0.as_slice().len()
    }

    /// Reads both ends of the set; see [`crate::agents::prefetch`].
    pub(crate) fn prefetch(&self) -> u64 {
        let words = self.0.as_slice();
        (words.first().unwrap_or(&0) ^ words.last().unwrap_or(&0)) as u64
    }

    /// Subtracts a word at a time, whereas [`FixedBitSet::difference`] tests each member.
    fn difference_words(&self, other: &BitSet) -> impl Iterator<Item = Block> {
        let (words, excluded) = (self.0.as_slice().iter(), other.0.as_slice());
        let subtract = |(index, word): (usize, &Block)| word & !excluded.get(index).unwrap_or(&0);
        words.enumerate().map(subtract)
    }

    /// Collects the members that are not in `other`, in ascending order. Returns `false` if there
    /// are more than `limit`.
    pub(crate) fn collect_small_difference(
        &self,
        other: &BitSet,
        limit: usize,
        members: &mut Vec<u32>,
    ) -> bool {
        members.resize(limit + 1, 0);
        let mut len = 0;
        for (word_index, mut rest) in self.difference_words(other).enumerate() {
            // Counting bits is slow without a dedicated instruction, and rarely needed.
            let has_several = rest & rest.wrapping_sub(1) != 0;
            if has_several && len + rest.count_ones() as usize > limit {
                return false;
            }
            // An empty word is written too, but not counted, which saves an unpredictable branch.
            loop {
                members[len] = word_index as u32 * Block::BITS + rest.trailing_zeros();
                len += usize::from(rest != 0);
                rest &= rest.wrapping_sub(1);
                if rest == 0 {
                    break;
                }
            }
            if len > limit {
                return false;
            }
        }
        members.truncate(len);
        true
    }

    /// Iterates over the members that are not in `other`, in ascending order.
    pub(crate) fn iter_difference<'a>(
        &'a self,
        other: &'a BitSet,
    ) -> impl Iterator<Item = u32> + 'a {
        let words = self.difference_words(other).enumerate();
        words.flat_map(|(word_index, mut rest)| {
            core::iter::from_fn(move || {
                let bit = (rest != 0).then(|| rest.trailing_zeros())?;
                rest &= rest - 1;
                Some(word_index as u32 * Block::BITS + bit)
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn set_difference_spans_words() {
        let (mut all, mut subset) = (BitSet::default(), BitSet::default());
        all.insert(3);
        all.insert(70);
        subset.insert(3);
        assert_eq!(all.iter_difference(&subset).collect::<Vec<_>>(), [70]);
        subset.insert(70);
        assert_eq!(all.iter_difference(&subset).next(), None);
        let mut members = Vec::new();
        assert!(all.collect_small_difference(&BitSet::default(), 2, &mut members));
        assert_eq!(members, [3, 70]);
        assert!(!all.collect_small_difference(&BitSet::default(), 1, &mut members));
        subset.remove(70);
        assert!(!subset.contains(70) && subset.contains(3));
        let mut combined = BitSet::default();
        combined.union_with_difference(&all, &subset);
        assert!(combined.contains(70) && !combined.contains(3));
        combined.union_with(&subset);
        assert!(combined.contains(3));
        subset.clear();
        assert!(subset.is_empty() && !all.is_empty());
    }
}
