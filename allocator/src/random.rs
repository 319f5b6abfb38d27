//! Numbers that look random, from a seed: SplitMix64 (Steele, Lea and Flood, 2014).
//!
//! They order the agents of a cycle, and are there for whatever else must look random and be repeated
//! by whoever has the seed. The same on every machine and in every release; no secret is to rest on
//! them.

const GAMMA: u64 = 0x9e37_79b9_7f4a_7c15;

/// The number behind `state`: every bit of the input moves every bit of the output, and no two
/// inputs have the same one.
pub fn mix(state: u64) -> u64 {
    let mut bits = state.wrapping_add(GAMMA);
    bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    bits ^ (bits >> 31)
}

/// A generator.
#[derive(Clone, Debug)]
pub struct SplitMix64(u64);

impl SplitMix64 {
    /// What it draws is a function of the seed; every seed is as good.
    pub fn new(seed: u64) -> SplitMix64 {
        SplitMix64(seed)
    }

    /// The next 64 bits.
    #[allow(clippy::should_implement_trait)] // endless, and no iterator
    pub fn next(&mut self) -> u64 {
        let output = mix(self.0);
        self.0 = self.0.wrapping_add(GAMMA);
        output
    }

    /// Below `bound`; 0 when that is 0. Small numbers are preferred by less than `bound` in 2^64.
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
