//! Seeded random numbers that are reproducible across hosts and versions.

use tepui_allocator::random::SplitMix64;

/// A random number generator with the distributions that workloads need.
#[derive(Clone, Debug)]
pub(crate) struct WorkloadRng(SplitMix64);

impl WorkloadRng {
    /// Creates a generator. `stream` selects one of several independent sequences for the same
    /// seed.
    pub(crate) fn new(seed: u64, stream: u64) -> WorkloadRng {
        let seed = seed ^ stream.wrapping_mul(0xd1b5_4a32_d192_ed03);
        let mut rng = WorkloadRng(SplitMix64::new(seed));
        rng.next();
        rng
    }

    /// Returns 64 random bits.
    pub(crate) fn next(&mut self) -> u64 {
        self.0.next()
    }

    /// Returns a uniform integer in `0..bound`. `bound` must not be zero.
    pub(crate) fn below(&mut self, bound: u64) -> u64 {
        ((u128::from(self.next()) * u128::from(bound)) >> 64) as u64
    }

    /// Returns a uniform value in `[0, 1)`.
    pub(crate) fn unit_interval(&mut self) -> f64 {
        (self.next() >> 11) as f64 / (1_u64 << 53) as f64
    }

    /// Samples an exponential distribution.
    pub(crate) fn exponential(&mut self, mean: f64) -> f64 {
        -mean * (1.0 - self.unit_interval()).ln()
    }

    /// Samples the log-normal distribution `exp(N(ln median, sigma))`.
    pub(crate) fn log_normal(&mut self, median: f64, sigma: f64) -> f64 {
        let (a, b) = (1.0 - self.unit_interval(), self.unit_interval());
        let normal = (-2.0 * a.ln()).sqrt() * (std::f64::consts::TAU * b).cos();
        median * (sigma * normal).exp()
    }

    /// Returns `count` distinct random integers below `bound`, or all of them if `count` exceeds
    /// `bound`.
    pub(crate) fn distinct(&mut self, count: u64, bound: u64) -> Vec<u64> {
        let mut seen = std::collections::BTreeSet::new();
        let mut order = Vec::new();
        // Floyd's sampling algorithm: one draw per returned number.
        for upper in bound.saturating_sub(count)..bound {
            let drawn = self.below(upper + 1);
            let chosen = if seen.insert(drawn) { drawn } else { upper };
            seen.insert(chosen);
            order.push(chosen);
        }
        order
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_in_range_and_reproducible() {
        let mut random = WorkloadRng::new(7, 1);
        let mut same = WorkloadRng::new(7, 1);
        let mut other = WorkloadRng::new(7, 2);
        assert_eq!(random.next(), same.next());
        assert_ne!(random.next(), other.next());
        let mut distinct = random.distinct(50, 60);
        distinct.sort_unstable();
        distinct.dedup();
        assert_eq!(distinct.len(), 50);
        assert!(distinct.iter().all(|it| *it < 60));
        assert_eq!(random.distinct(5, 3).len(), 3);
        let mean = (0..10_000).map(|_| random.exponential(3.0)).sum::<f64>() / 10_000.0;
        assert!((2.8..3.2).contains(&mean), "{mean}");
    }
}
