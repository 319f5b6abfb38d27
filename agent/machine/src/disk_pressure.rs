//! Disk pressure: decides when a file system is nearly full, and which task to evict from it.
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
        let threshold = self.threshold();
        self.free.bytes >= threshold.bytes * 3 / 2 && self.free.inodes >= threshold.inodes * 3 / 2
    }

    /// Returns whether the file system is under pressure, given whether it was before.
    pub fn is_under_pressure(&self, was_under_pressure: bool) -> bool {
        if was_under_pressure {
            !self.has_room()
        } else {
            self.is_nearly_full()
        }
    }

    fn threshold(&self) -> DiskAmount {
        DiskAmount {
            bytes: (self.total.bytes / 10).min(MIN_FREE_BYTES),
            inodes: (self.total.inodes / 10).min(MIN_FREE_INODES),
        }
    }
}

/// The sandbox of a container that has not been removed.
#[derive(Clone, Copy, Debug)]
pub struct SandboxUsage {
    /// The container's disk request; 0 if it has none.
    pub request_bytes: u64,
    /// The size of the sandbox.
    pub used_bytes: u64,
    /// Whether the container has ended or is being killed, so that its sandbox will be freed.
    pub is_stopping: bool,
}

/// Returns the index of the container to evict, after all other space has been freed.
///
/// A container is evicted only if the disk is nearly full, it exceeds a nonzero request, and freeing
/// its sandbox would end the pressure. Of several, the one that exceeds its request most is chosen.
pub fn choose_eviction(space: DiskSpace, sandboxes: &[SandboxUsage]) -> Option<usize> {
    let with_freed = |mut space: DiskSpace, sandbox: &SandboxUsage| {
        space.free.bytes = space.free.bytes.saturating_add(sandbox.used_bytes);
        space
    };
    let stopping = sandboxes.iter().filter(|it| it.is_stopping);
    let space = stopping.fold(space, with_freed);
    let candidates = sandboxes.iter().enumerate().filter(|(_, it)| {
        space.is_nearly_full()
            && !it.is_stopping
            && (1..it.used_bytes).contains(&it.request_bytes)
            && with_freed(space, it).has_room()
    });
    let worst = candidates.max_by_key(|(_, it)| it.used_bytes - it.request_bytes);
    worst.map(|(index, _)| index)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: u64 = 1 << 20;

    fn megabytes(amount: u64) -> DiskAmount {
        DiskAmount {
            bytes: amount * MB,
            inodes: 0,
        }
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

    fn sandbox(request_mb: u64, used_mb: u64) -> SandboxUsage {
        SandboxUsage {
            request_bytes: request_mb * MB,
            used_bytes: used_mb * MB,
            is_stopping: false,
        }
    }

    #[test]
    fn eviction_needs_a_full_disk_an_exceeded_request_and_an_effect() {
        let evicts = |space, it| choose_eviction(space, &[it]).is_some();
        assert!(evicts(disk(100, 5), sandbox(1, 10)));
        assert!(!evicts(disk(100, 12), sandbox(1, 80)));
        assert!(!evicts(disk(100, 5), sandbox(0, 80)));
        assert!(!evicts(disk(100, 5), sandbox(80, 80)));
        assert!(!evicts(disk(100, 5), sandbox(1, 9)));
        let mut no_inodes = disk(100, 50);
        no_inodes.total.inodes = 1000;
        assert!(!evicts(no_inodes, sandbox(1, 40)));
    }

    #[test]
    fn only_the_worst_offender_is_evicted() {
        let mut sandboxes = [sandbox(40, 45), sandbox(1, 30), sandbox(1, 20)];
        assert_eq!(choose_eviction(disk(100, 5), &sandboxes), Some(1));
        // Its sandbox stays until its framework has acknowledged the update.
        sandboxes[1].is_stopping = true;
        assert_eq!(choose_eviction(disk(100, 5), &sandboxes), None);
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
