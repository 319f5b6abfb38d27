//! A 64-bit hash function that is stable across releases and platforms.
//!
//! It detects accidental differences and disk corruption. It is not cryptographic: an attacker can
//! construct collisions.

/// The initial seed for a chain of [`bytes()`] calls.
pub const SEED: u64 = 0x7465_7075_6921_2121;
// Odd multipliers with about half their bits set. The first is 2^64 divided by the golden ratio.
const GOLDEN_RATIO: u64 = 0x9e37_79b9_7f4a_7c15;
const MIX_MULTIPLIER: u64 = 0xd6e8_feb8_6659_fd93;

/// Hashes `bytes`. Pass a previous hash as `seed` to chain several inputs.
pub fn bytes(seed: u64, bytes: &[u8]) -> u64 {
    // Hash the length first, so that trailing zeros affect the result.
    let mut hash = mix(seed ^ (bytes.len() as u64).wrapping_mul(GOLDEN_RATIO));
    let (words, remainder) = bytes.as_chunks::<8>();
    for word in words {
        hash = absorb(hash, u64::from_le_bytes(*word));
    }
    if !remainder.is_empty() {
        let mut buffer = [0; 8];
        buffer[..remainder.len()].copy_from_slice(remainder);
        hash = absorb(hash, u64::from_le_bytes(buffer));
    }
    mix(hash)
}

// For a given word this is a bijection of the state, so no earlier input is lost.
fn absorb(hash: u64, word: u64) -> u64 {
    (hash ^ word.wrapping_mul(GOLDEN_RATIO))
        .rotate_left(29)
        .wrapping_mul(MIX_MULTIPLIER)
}

// Avalanche step: a bijection in which every input bit affects every output bit.
fn mix(mut hash: u64) -> u64 {
    hash ^= hash >> 32;
    hash = hash.wrapping_mul(MIX_MULTIPLIER);
    hash ^= hash >> 29;
    hash = hash.wrapping_mul(GOLDEN_RATIO);
    hash ^ (hash >> 32)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_input_bit_affects_the_hash() {
        let zeros = [0_u8; 20];
        let base = bytes(SEED, &zeros);
        for bit in 0..zeros.len() * 8 {
            let mut changed = zeros;
            changed[bit / 8] ^= 1 << (bit % 8);
            let flipped = (bytes(SEED, &changed) ^ base).count_ones();
            assert!(
                (12..=52).contains(&flipped),
                "bit {bit}: {flipped} bits differ"
            );
        }
        assert_ne!(base, bytes(SEED, &zeros[..19]));
    }
}
