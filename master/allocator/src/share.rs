//! Dominant shares, represented as exact fractions.

use crate::amounts::ScalarAmounts;
use std::cmp::Ordering;

/// The default role weight, in millionths.
pub(crate) const DEFAULT_WEIGHT: u64 = 1_000_000;

/// The denominators of all shares.
#[derive(Clone, Debug, Default)]
pub(crate) struct ShareBasis {
    /// The cluster's total resources.
    total: ScalarAmounts,
    /// The dimensions that are excluded from fair sharing.
    excluded: Vec<usize>,
    /// Each dimension's total, or zero if the dimension is excluded.
    denominators: Vec<u64>,
}

impl ShareBasis {
    pub(crate) fn total(&self) -> &ScalarAmounts {
        &self.total
    }

    /// Adjusts the total by the difference between `before` and `after`.
    pub(crate) fn change_total(&mut self, before: &ScalarAmounts, after: &ScalarAmounts) {
        self.total.subtract(before);
        self.total.add(after);
        self.denominators.resize(self.total.len(), 0);
        for (dimension, _) in before.iter().chain(after.iter()) {
            if !self.excluded.contains(&dimension) {
                self.denominators[dimension] = saturate(self.total.get(dimension));
            }
        }
    }

    /// Excludes the dimension from fair sharing.
    pub(crate) fn exclude(&mut self, dimension: usize) {
        self.excluded.push(dimension);
        if let Some(denominator) = self.denominators.get_mut(dimension) {
            *denominator = 0;
        }
    }
}

/// Converts an amount to 64 bits. Larger amounts are unrealistic.
fn saturate(amount: i128) -> u64 {
    u64::try_from(amount).unwrap_or(if amount < 0 { 0 } else { u64::MAX })
}

/// A weighted dominant share, `allocated / cluster_total / weight`, with the allocation count that
/// breaks ties.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DominantShare {
    allocated: u64,
    cluster_total: u64,
    weight: u64,
    allocation_count: u64,
}

impl DominantShare {
    /// Computes the largest fraction of any cluster total in `allocated`, divided by `weight` (in
    /// millionths). Excluded resources and those with a total of zero are ignored.
    pub(crate) fn compute(
        basis: &ShareBasis,
        allocated: &ScalarAmounts,
        weight: u64,
        allocation_count: u64,
    ) -> DominantShare {
        let mut share = DominantShare {
            allocated: 0,
            cluster_total: 1,
            weight: weight.max(1),
            allocation_count,
        };
        let denominators = basis.denominators.iter().take(allocated.len());
        for (dimension, &total) in denominators.enumerate() {
            if total == 0 {
                continue;
            }
            let amount = saturate(allocated.get(dimension));
            let larger = u128::from(amount) * u128::from(share.cluster_total)
                > u128::from(share.allocated) * u128::from(total);
            if larger {
                share.allocated = amount;
                share.cluster_total = total;
            }
        }
        share
    }

    /// Orders by share, then by allocation count.
    pub(crate) fn compare(&self, other: &DominantShare) -> Ordering {
        self.compare_fractions(other)
            .then(self.allocation_count.cmp(&other.allocation_count))
    }

    /// Returns whether `self` is before `other`. `ranks` break the ties that [`Self::compare`]
    /// leaves. For equal weights there are no branches, as the result is hard to predict.
    #[inline]
    pub(crate) fn is_before(&self, other: &DominantShare, ranks: (u64, u64)) -> bool {
        if self.weight != other.weight {
            return self.compare(other).then(ranks.0.cmp(&ranks.1)).is_lt();
        }
        let left = u128::from(self.allocated) * u128::from(other.cluster_total);
        let right = u128::from(other.allocated) * u128::from(self.cluster_total);
        let tie_break = |count: u64, rank: u64| u128::from(count) << 64 | u128::from(rank);
        let wins_tie =
            tie_break(self.allocation_count, ranks.0) < tie_break(other.allocation_count, ranks.1);
        // A product of two 64-bit numbers is less than `u128::MAX`.
        left < right + u128::from(wins_tie)
    }

    fn compare_fractions(&self, other: &DominantShare) -> Ordering {
        if self.weight == other.weight {
            if self.cluster_total == other.cluster_total {
                return self.allocated.cmp(&other.allocated);
            }
            let left = u128::from(self.allocated) * u128::from(other.cluster_total);
            return left.cmp(&(u128::from(other.allocated) * u128::from(self.cluster_total)));
        }
        let left = wide_product(self.allocated, other.cluster_total, other.weight);
        left.cmp(&wide_product(
            other.allocated,
            self.cluster_total,
            self.weight,
        ))
    }
}

/// Returns `a * b * c` as the (high, low) halves of a 256-bit integer, of which 192 bits are used.
fn wide_product(a: u64, b: u64, c: u64) -> (u128, u128) {
    let ab = u128::from(a) * u128::from(b);
    let low = (ab & u128::from(u64::MAX)) * u128::from(c);
    let high = (ab >> 64) * u128::from(c);
    let (sum, carry) = low.overflowing_add(high << 64);
    ((high >> 64) + u128::from(carry), sum)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn amounts(cpus: i128, mem: i128) -> ScalarAmounts {
        let mut amounts = ScalarAmounts::default();
        amounts.add_to(0, cpus);
        amounts.add_to(1, mem);
        amounts
    }

    fn share(cpus: i128, mem: i128, weight: u64) -> DominantShare {
        let mut basis = ShareBasis::default();
        basis.change_total(&ScalarAmounts::default(), &amounts(9, 18));
        DominantShare::compute(&basis, &amounts(cpus, mem), weight, 0)
    }

    #[test]
    fn share_uses_dominant_resource() {
        // The example from section 4 of the DRF paper: <1 cpu, 4 GB> versus <3 cpus, 1 GB>.
        let compare = |a: DominantShare, b: DominantShare| a.compare(&b);
        assert_eq!(compare(share(3, 12, 1), share(6, 2, 1)), Ordering::Equal);
        assert_eq!(compare(share(1, 4, 1), share(3, 1, 1)), Ordering::Less);
    }

    #[test]
    fn weight_scales_share_and_allocation_count_breaks_ties() {
        let (heavy, mut light) = (share(6, 0, 2 * DEFAULT_WEIGHT), share(3, 0, DEFAULT_WEIGHT));
        assert_eq!(heavy.compare(&light), Ordering::Equal);
        light.allocation_count = 1;
        assert_eq!(heavy.compare(&light), Ordering::Less);
    }

    #[test]
    fn rank_breaks_only_ties() {
        for weight in [1, 2] {
            let (one, other) = (share(2, 0, 1), share(0, 4 * i128::from(weight), weight));
            assert!(one.is_before(&other, (1, 2)) && !one.is_before(&other, (2, 1)));
            assert!(share(1, 0, 1).is_before(&other, (2, 1)));
            assert!(!other.is_before(&share(1, 0, 1), (1, 2)));
        }
    }

    #[test]
    fn huge_amounts_saturate_without_overflow() {
        let max = u64::MAX;
        assert!(wide_product(max, max, max) > wide_product(max, max, max - 1));
        assert!(wide_product(max, max, 1) < wide_product(max, max, 2));
        assert_eq!(wide_product(3, 5, 7), (0, 105));
        assert_eq!(
            share(i128::MAX, 0, 1).compare(&share(i128::MAX, 0, 1)),
            Ordering::Equal
        );
    }
}
