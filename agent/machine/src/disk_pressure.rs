//! Disk pressure: decides when a file system is nearly full.
//!
//! The threshold is a fraction of a small disk and a fixed amount of a large one, so that neither
//! an empty disk of 100 MB nor a large one with gigabytes left is under pressure. Pressure ends
//! only at one and a half times the threshold, so that it does not flap.

/// Pressure starts when less than a tenth of the bytes is free, and less than this.
const MIN_FREE_BYTES: u64 = 1 << 30;
/// Pressure starts when less than a tenth of the inodes is free, and less than this.
const MIN_FREE_INODES: u64 = 10_000;

/// An amount of disk space.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskAmount {
    /// Bytes in allocated blocks.
    pub bytes: u64,
    /// Files and directories.
    pub inodes: u64,
}

impl DiskAmount {
    /// Returns an amount without inodes.
    pub fn of_bytes(bytes: u64) -> DiskAmount {
        DiskAmount { bytes, inodes: 0 }
    }
}

/// The size and free space of a file system. A total of 0 means that it has no such limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskSpace {
    /// The size.
    pub total: DiskAmount,
    /// What is available to unprivileged users.
    pub free: DiskAmount,
}

impl DiskSpace {
    /// Returns whether the file system is so full that pressure starts.
    pub fn is_nearly_full(&self) -> bool {
        let threshold = self.threshold();
        self.free.bytes < threshold.bytes || self.free.inodes < threshold.inodes
    }

    /// Returns whether enough is free that pressure ends.
    pub fn has_room(&self) -> bool {
        let room = self.room();
        self.free.bytes >= room.bytes && self.free.inodes >= room.inodes
    }

    /// Returns whether the file system is under pressure, given whether it was before.
    pub fn is_under_pressure(&self, was_under_pressure: bool) -> bool {
        if was_under_pressure {
            !self.has_room()
        } else {
            self.is_nearly_full()
        }
    }

    /// Returns the free space at which pressure ends.
    pub fn room(&self) -> DiskAmount {
        let threshold = self.threshold();
        DiskAmount {
            bytes: threshold.bytes * 3 / 2,
            inodes: threshold.inodes * 3 / 2,
        }
    }

    /// Returns the free space below which pressure starts.
    pub(crate) fn threshold(&self) -> DiskAmount {
        DiskAmount {
            bytes: (self.total.bytes / 10).min(MIN_FREE_BYTES),
            inodes: (self.total.inodes / 10).min(MIN_FREE_INODES),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: u64 = 1 << 20;

    fn megabytes(amount: u64) -> DiskAmount {
        DiskAmount::of_bytes(amount * MB)
    }

    fn disk(total_mb: u64, free_mb: u64) -> DiskSpace {
        DiskSpace {
            total: megabytes(total_mb),
            free: megabytes(free_mb),
        }
    }

    #[test]
    fn threshold_suits_small_and_large_disks() {
        assert!(!disk(100, 100).is_nearly_full());
        assert!(disk(100, 9).is_nearly_full());
        assert!(disk(100_000, 2000).has_room());
        assert!(disk(100_000, 1000).is_nearly_full());
        assert!(disk(0, 0).has_room());
    }

    #[test]
    fn pressure_has_hysteresis() {
        assert!(!disk(100, 12).is_under_pressure(false));
        assert!(disk(100, 12).is_under_pressure(true));
        assert!(!disk(100, 15).is_under_pressure(true));
    }

    #[test]
    fn lack_of_inodes_is_pressure() {
        let mut space = disk(100, 100);
        (space.total.inodes, space.free.inodes) = (1000, 99);
        assert!(space.is_nearly_full() && !space.has_room());
        (space.total.inodes, space.free.inodes) = (10_000_000, 20_000);
        assert!(space.has_room());
    }
}
