//! Per-thread allocation counters and host memory statistics.
//!
//! Allocation counts are independent of timing and background load, so they are reported next to
//! each time. They are kept per thread, because a shared counter would cost more than the
//! allocation itself.

#![allow(unsafe_code)]

use core::{
    alloc::{GlobalAlloc, Layout},
    cell::Cell,
};
use mimalloc::MiMalloc;
use procfs::Current;

/// Global allocator that wraps mimalloc, which masters also use, and counts allocations.
pub(crate) struct CountingAllocator;

/// A thread's allocation totals since it started.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct AllocationCounts {
    /// Total bytes allocated.
    pub(crate) bytes: u64,
    /// Number of allocations.
    pub(crate) allocations: u64,
    /// Bytes allocated and not yet freed. Negative if this thread freed memory allocated by
    /// another.
    pub(crate) live_bytes: i64,
}

const ZERO_COUNTS: AllocationCounts = AllocationCounts {
    bytes: 0,
    allocations: 0,
    live_bytes: 0,
};

thread_local! {
    // Const-initialized and without a destructor, so that it is accessible whenever the allocator
    // runs.
    static COUNTS: Cell<AllocationCounts> = const { Cell::new(ZERO_COUNTS) };
}

fn record_allocation(allocated: usize, freed: usize) {
    // Allocations during thread teardown may go uncounted.
    let _ = COUNTS.try_with(|cell| {
        let mut counts = cell.get();
        counts.bytes += allocated as u64;
        counts.allocations += u64::from(allocated > 0);
        counts.live_bytes += allocated as i64 - freed as i64;
        cell.set(counts);
    });
}

// SAFETY: every call is forwarded to an allocator that upholds the contract. Counting only updates
// thread-local integers and does not allocate.
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        record_allocation(layout.size(), 0);
        // SAFETY: the caller upholds the same contract.
        unsafe { MiMalloc.alloc(layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        record_allocation(layout.size(), 0);
        // SAFETY: the caller upholds the same contract.
        unsafe { MiMalloc.alloc_zeroed(layout) }
    }

    unsafe fn dealloc(&self, ptr: *mut u8, layout: Layout) {
        record_allocation(0, layout.size());
        // SAFETY: the caller upholds the same contract.
        unsafe { MiMalloc.dealloc(ptr, layout) }
    }

    unsafe fn realloc(&self, ptr: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        record_allocation(size, layout.size());
        // SAFETY: the caller upholds the same contract.
        unsafe { MiMalloc.realloc(ptr, layout, size) }
    }
}

/// Returns the current thread's allocation totals.
pub(crate) fn thread_counts() -> AllocationCounts {
    COUNTS.with(Cell::get)
}

impl AllocationCounts {
    /// Returns the change since `before`.
    pub(crate) fn since(self, before: AllocationCounts) -> AllocationCounts {
        AllocationCounts {
            bytes: self.bytes - before.bytes,
            allocations: self.allocations - before.allocations,
            live_bytes: self.live_bytes - before.live_bytes,
        }
    }
}

/// Returns the bytes available without swapping (`MemAvailable`), or `None` if the kernel does not
/// report it.
pub(crate) fn available_bytes() -> Option<u64> {
    procfs::Meminfo::current().ok()?.mem_available
}

/// Returns the host's total memory, in bytes.
pub(crate) fn total_bytes() -> Option<u64> {
    procfs::Meminfo::current().ok().map(|it| it.mem_total)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_allocated_and_live_bytes() {
        let before = thread_counts();
        let retained: Vec<u8> = Vec::with_capacity(1000);
        drop(Vec::<u8>::with_capacity(500));
        let delta = thread_counts().since(before);
        assert_eq!(
            (delta.bytes, delta.allocations, delta.live_bytes),
            (1500, 2, 1000)
        );
        drop(retained);
        assert_eq!(thread_counts().since(before).live_bytes, 0);
        assert!(available_bytes() <= total_bytes());
    }
}
