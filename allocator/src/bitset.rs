//! A bit set of ordinals.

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
        let common = included.0.len().min(excluded.0.len());
        let (head, tail) = self.0.split_at_mut(common);
        for ((word, included), excluded) in head.iter_mut().zip(&included.0).zip(&excluded.0) {
            *word |= included & !excluded;
        }
        for (word, included) in tail.iter_mut().zip(&included.0[common..]) {
            *word |= included;
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.iter().all(|it| *it == 0)
    }

    pub(crate) fn word_count(&self) -> usize {
        self.0.len()
    }

    /// Reads both ends of the set; see [`crate::agents::prefetch`].
    pub(crate) fn prefetch(&self) -> u64 {
        self.0.first().unwrap_or(&0) ^ self.0.last().unwrap_or(&0)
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
        for (word_index, word) in self.0.iter().enumerate() {
            let mut rest = word & !other.0.get(word_index).copied().unwrap_or(0);
            // Counting bits is slow without a dedicated instruction, and rarely needed.
            let has_several = rest & rest.wrapping_sub(1) != 0;
            if has_several && len + rest.count_ones() as usize > limit {
                return false;
            }
            // An empty word is written too, but not counted, which saves an unpredictable branch.
            loop {
                members[len] = word_index as u32 * 64 + rest.trailing_zeros();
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
