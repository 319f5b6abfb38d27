//! A bit set of client ordinals.

/// A growable set of small integers, one bit each.
#[derive(Clone, Debug, Default)]
pub(crate) struct BitSet(Vec<u64>);

impl BitSet {
    pub(crate) fn contains(&self, bit: u32) -> bool {
        let word = self.0.get(bit as usize / 64).copied().unwrap_or(0);
        word >> (bit % 64) & 1 == 1
    }

    pub(crate) fn insert(&mut self, bit: u32) {
        let word = bit as usize / 64;
        if self.0.len() <= word {
            self.0.resize(word + 1, 0);
        }
        self.0[word] |= 1 << (bit % 64);
    }

    pub(crate) fn remove(&mut self, bit: u32) {
        if let Some(word) = self.0.get_mut(bit as usize / 64) {
            *word &= !(1 << (bit % 64));
        }
    }

    pub(crate) fn assign(&mut self, bit: u32, is_member: bool) {
        match is_member {
            true => self.insert(bit),
            false => self.remove(bit),
        }
    }

    pub(crate) fn clear(&mut self) {
        self.0.fill(0);
    }

    /// Replaces the contents with those of `other`.
    pub(crate) fn copy_from(&mut self, other: &BitSet) {
        self.0.clear();
        self.0.extend_from_slice(&other.0);
    }

    /// Adds all members of `other`.
    pub(crate) fn union_with(&mut self, other: &BitSet) {
        if self.0.len() < other.0.len() {
            self.0.resize(other.0.len(), 0);
        }
        for (word, other_word) in self.0.iter_mut().zip(&other.0) {
            *word |= other_word;
        }
    }

    /// Adds the members of `included` that are not in `excluded`.
    pub(crate) fn union_with_difference(&mut self, included: &BitSet, excluded: &BitSet) {
        if self.0.len() < included.0.len() {
            self.0.resize(included.0.len(), 0);
        }
        for (word_index, word) in included.0.iter().enumerate() {
            self.0[word_index] |= word & !excluded.0.get(word_index).copied().unwrap_or(0);
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.iter().all(|it| *it == 0)
    }

    /// Returns whether zero, one or several members are not in `other`.
    pub(crate) fn difference_size(&self, other: &BitSet) -> DifferenceSize {
        let mut size = DifferenceSize::None;
        for (word_index, word) in self.0.iter().enumerate() {
            let rest = word & !other.0.get(word_index).copied().unwrap_or(0);
            if rest == 0 {
                continue;
            }
            if !matches!(size, DifferenceSize::None) || rest & (rest - 1) != 0 {
                return DifferenceSize::Several;
            }
            size = DifferenceSize::One(word_index as u32 * 64 + rest.trailing_zeros());
        }
        size
    }

    /// Collects the members that are not in `other`, in ascending order. Returns `false` if there
    /// are more than `limit`.
    pub(crate) fn collect_small_difference(
        &self,
        other: &BitSet,
        limit: usize,
        members: &mut Vec<u32>,
    ) -> bool {
        members.clear();
        for (word_index, word) in self.0.iter().enumerate() {
            let mut rest = word & !other.0.get(word_index).copied().unwrap_or(0);
            if members.len() + rest.count_ones() as usize > limit {
                return false;
            }
            while rest != 0 {
                members.push(word_index as u32 * 64 + rest.trailing_zeros());
                rest &= rest - 1;
            }
        }
        true
    }

    /// Iterates over the members that are not in `other`, in ascending order.
    pub(crate) fn iter_difference<'a>(
        &'a self,
        other: &'a BitSet,
    ) -> impl Iterator<Item = u32> + 'a {
        self.0.iter().enumerate().flat_map(|(word_index, word)| {
            let mut rest = word & !other.0.get(word_index).copied().unwrap_or(0);
            core::iter::from_fn(move || {
                let bit = (rest != 0).then(|| rest.trailing_zeros())?;
                rest &= rest - 1;
                Some(word_index as u32 * 64 + bit)
            })
        })
    }
}

/// The size of a set difference, with the member if there is exactly one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DifferenceSize {
    None,
    One(u32),
    Several,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn set_difference_spans_words() {
        let (mut all, mut subset) = (BitSet::default(), BitSet::default());
        assert_eq!(all.difference_size(&subset), DifferenceSize::None);
        all.insert(3);
        all.insert(70);
        assert_eq!(all.difference_size(&subset), DifferenceSize::Several);
        subset.insert(3);
        assert_eq!(all.difference_size(&subset), DifferenceSize::One(70));
        assert_eq!(all.iter_difference(&subset).collect::<Vec<_>>(), [70]);
        subset.insert(70);
        assert_eq!(all.difference_size(&subset), DifferenceSize::None);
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
