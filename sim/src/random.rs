//! Chance from the seed: the only one there is.

use tepui_allocator::random::SplitMix64;

/// A generator of its own for every concern, so that a draw more in one of them leaves the others
/// as they are.
#[derive(Clone, Debug)]
pub struct SimRng(SplitMix64);

impl SimRng {
    /// The generator of one concern under a seed.
    pub fn new(seed: u64, label: &str) -> SimRng {
        let mut hash = seed ^ 0x9e37_79b9_7f4a_7c15;
        for byte in label.bytes() {
            hash = (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
        }
        let mut random = SimRng(SplitMix64::new(hash));
        random.next();
        random
    }

    /// 64 bits.
    #[allow(clippy::should_implement_trait)] // endless, and no iterator
    pub fn next(&mut self) -> u64 {
        self.0.next()
    }

    /// Below `limit`; 0 when that is 0.
    pub fn below(&mut self, limit: u64) -> u64 {
        self.0.below(limit)
    }

    /// From `low` up to and including `high`.
    pub fn between(&mut self, low: u64, high: u64) -> u64 {
        low + self.below(high.saturating_sub(low) + 1)
    }

    /// True `parts` times in a thousand.
    pub fn chance(&mut self, per_mille: u64) -> bool {
        self.below(1000) < per_mille
    }

    /// One of several, of which there is at least one.
    pub fn pick<'a, T>(&mut self, items: &'a [T]) -> &'a T {
        &items[self.below(items.len() as u64) as usize]
    }

    /// An index below `len`.
    pub fn index(&mut self, len: usize) -> usize {
        self.below(len as u64) as usize
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn streams_are_reproducible_and_independent() {
        let draw = |seed, label| SimRng::new(seed, label).next();
        assert_eq!(draw(1, "network"), draw(1, "network"));
        assert_ne!(draw(1, "network"), draw(1, "disk"));
        assert_ne!(draw(1, "network"), draw(2, "network"));
        let mut random = SimRng::new(3, "range");
        assert!((0..1000).all(|_| (5..=9).contains(&random.between(5, 9))));
    }
}
