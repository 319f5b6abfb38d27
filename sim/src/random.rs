//! Seeded random number generation, the simulator's only source of randomness.

use tepui_allocator::random::SplitMix64;

/// A labeled random stream. Each component has its own, so that an extra draw in one does not
/// affect the others.
#[derive(Clone, Debug)]
pub struct SimRng(SplitMix64);

impl SimRng {
    /// Creates the stream for a seed and a label. Changing a label changes what every seed does.
    pub fn new(seed: u64, label: &str) -> SimRng {
        let mut hash = seed ^ 0x9e37_79b9_7f4a_7c15;
        for byte in label.bytes() {
            hash = (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
        }
        let mut random = SimRng(SplitMix64::new(hash));
        random.next();
        random
    }

    /// Returns 64 random bits.
    #[allow(clippy::should_implement_trait)] // never ends, and is not an iterator
    pub fn next(&mut self) -> u64 {
        self.0.next()
    }

    /// Returns a number below `limit`, or 0 if `limit` is 0.
    pub fn below(&mut self, limit: u64) -> u64 {
        self.0.below(limit)
    }

    /// Returns a number in `low..=high`.
    pub fn between(&mut self, low: u64, high: u64) -> u64 {
        low + self.below(high.saturating_sub(low) + 1)
    }

    /// Returns true with a probability of `per_mille` / 1000.
    pub fn chance(&mut self, per_mille: u64) -> bool {
        self.below(1000) < per_mille
    }

    /// Returns a random element of a non-empty slice.
    pub fn pick<'a, T>(&mut self, items: &'a [T]) -> &'a T {
        &items[self.below(items.len() as u64) as usize]
    }

    /// Returns an index below `len`.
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
