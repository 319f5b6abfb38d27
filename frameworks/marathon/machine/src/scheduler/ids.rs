//! Generates UUIDv7 IDs, which start with a timestamp, and pseudo-random numbers.

use tepui_framework_machine::Timestamp;
use tepui_model::hash;

/// Generates IDs that are unique across leader terms.
#[derive(Debug)]
pub(super) struct UuidGenerator {
    seed: u64,
    count: u64,
}

impl UuidGenerator {
    pub fn new(seed: u64) -> UuidGenerator {
        UuidGenerator { seed, count: 0 }
    }

    /// Returns a new UUID. UUIDs from the same millisecond sort in creation order, until the 12-bit
    /// counter wraps at 4,096.
    pub fn next_uuid(&mut self, now: Timestamp) -> u128 {
        self.count += 1;
        let random = hash::bytes(self.seed, &self.count.to_le_bytes());
        let time = u128::from(now.0.unsigned_abs() & 0xffff_ffff_ffff);
        let sequence = u128::from(self.count & 0xfff);
        let version = 0x7_u128 << 76;
        let variant = 0x2_u128 << 62;
        time << 80 | version | sequence << 64 | variant | u128::from(random >> 2)
    }

    /// Returns a pseudo-random number.
    pub fn next_random(&mut self) -> u64 {
        self.count += 1;
        hash::bytes(self.seed, &self.count.to_le_bytes())
    }

    /// Returns a pseudo-random index into a list of `length` items.
    pub fn random_index(&mut self, length: usize) -> usize {
        // The modulo bias is negligible for such small lengths, and the remainder fits in `usize`.
        (self.next_random() % length.max(1) as u64) as usize
    }
}

/// Returns the creation time encoded in a UUIDv7.
pub(super) fn created_at(id: u128) -> Timestamp {
    // 48 bits always fit in an `i64`.
    Timestamp(i64::try_from(id >> 80).unwrap_or(i64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uuids_are_ordered_and_encode_creation_time() {
        let mut ids = UuidGenerator::new(1);
        let now = Timestamp(1_797_000_000_123);
        let (first, second) = (ids.next_uuid(now), ids.next_uuid(now));
        assert!(first < second && created_at(first) == now);
        assert_eq!((first >> 76 & 0xf, first >> 62 & 0x3), (7, 2));
        assert_ne!(UuidGenerator::new(2).next_uuid(now), first);
    }
}
