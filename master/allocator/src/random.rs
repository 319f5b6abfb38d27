//! SplitMix64, a seeded pseudorandom number generator (Steele, Lea and Flood, 2014).
//!
//! It orders the agents in a cycle, and serves any other code that needs reproducible randomness.
//! The output is the same on every host and in every release. It is not cryptographically secure.

const GAMMA: u64 = 0x9e37_79b9_7f4a_7c15;

/// Returns the SplitMix64 output for `state`. The function is a bijection in which every input bit
/// affects every output bit.
pub fn mix(state: u64) -> u64 {
    let mut bits = state.wrapping_add(GAMMA);
    bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    bits ^ (bits >> 31)
}

/// A SplitMix64 generator.
#[derive(Clone, Debug)]
pub struct SplitMix64(u64);

impl SplitMix64 {
    /// Creates a generator whose output is determined by `seed`. All seeds are equally good.
    pub fn new(seed: u64) -> SplitMix64 {
        SplitMix64(seed)
    }

    /// Returns the next 64 pseudorandom bits.
    #[allow(clippy::should_implement_trait)] // Never ends, and is not an iterator.
    pub fn next(&mut self) -> u64 {
        let output = mix(self.0);
        self.0 = self.0.wrapping_add(GAMMA);
        output
    }

    /// Returns a number less than `bound`, or 0 if `bound` is 0. The modulo bias toward small
    /// numbers is less than `bound` / 2^64.
    pub fn below(&mut self, bound: u64) -> u64 {
        self.next() % bound.max(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn output_matches_reference_implementation() {
        let mut random = SplitMix64::new(1_234_567);
        let output = [(); 3].map(|()| random.next());
        let expected = [
            6_457_827_717_110_365_317,
            3_203_168_211_198_807_973,
            9_817_491_932_198_370_423,
        ];
        assert_eq!(output, expected);
    }

    #[test]
    fn output_stays_below_bound() {
        let mut random = SplitMix64::new(0);
        assert!((0..1000).all(|_| random.below(7) < 7));
        assert_eq!(random.below(0), 0);
    }
}
