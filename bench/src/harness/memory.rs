//! What a thread allocates, counted; what the machine has left.
//!
//! Counts do not depend on the clock nor on who else runs: they stand beside each time. They are
//! kept a thread, since a shared counter would cost more than what it counts.

#![allow(unsafe_code)]

use core::{
    alloc::{GlobalAlloc, Layout},
    cell::Cell,
};
use mimalloc::MiMalloc;
use procfs::Current;

/// The allocator that masters run with, which counts what passes through it.
pub(crate) struct CountingAllocator;

/// What a thread asked for since it began.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct AllocationCounts {
    /// Bytes that were asked for.
    pub(crate) bytes: u64,
    /// How often.
    pub(crate) allocations: u64,
    /// Bytes that were asked for and not given back; negative when this thread gave back what
    /// another one asked for.
    pub(crate) live_bytes: i64,
}

const ZERO_COUNTS: AllocationCounts = AllocationCounts {
    bytes: 0,
    allocations: 0,
    live_bytes: 0,
};

thread_local! {
    // Neither made at first use nor dropped, so that it is there whenever the allocator runs.
    static COUNTS: Cell<AllocationCounts> = const { Cell::new(ZERO_COUNTS) };
}

fn record_allocation(allocated: usize, freed: usize) {
    // A thread that ends counts no longer.
    let _ = COUNTS.try_with(|cell| {
        let mut counts = cell.get();
        counts.bytes += allocated as u64;
        counts.allocations += u64::from(allocated > 0);
        counts.live_bytes += allocated as i64 - freed as i64;
        cell.set(counts);
    });
}

// SAFETY: every call is handed on to an allocator that keeps the contract; counting touches
// nothing but numbers of this thread and allocates nothing.
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        record_allocation(layout.size(), 0);
        // SAFETY: the caller's promises are handed on.
        unsafe { MiMalloc.alloc(layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        record_allocation(layout.size(), 0);
        // SAFETY: the caller's promises are handed on.
        unsafe { MiMalloc.alloc_zeroed(layout) }
    }

    unsafe fn dealloc(&self, ptr: *mut u8, layout: Layout) {
        record_allocation(0, layout.size());
        // SAFETY: the caller's promises are handed on.
        unsafe { MiMalloc.dealloc(ptr, layout) }
    }

    unsafe fn realloc(&self, ptr: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        record_allocation(size, layout.size());
        // SAFETY: the caller's promises are handed on.
        unsafe { MiMalloc.realloc(ptr, layout, size) }
    }
}

/// What this thread asked for so far.
pub(crate) fn thread_counts() -> AllocationCounts {
    COUNTS.with(Cell::get)
}

impl AllocationCounts {
    /// What came since `before`.
    pub(crate) fn since(self, before: AllocationCounts) -> AllocationCounts {
        AllocationCounts {
            bytes: self.bytes - before.bytes,
            allocations: self.allocations - before.allocations,
            live_bytes: self.live_bytes - before.live_bytes,
        }
    }
}

/// Bytes that can be had without swapping: `MemAvailable`; none where the kernel does not say.
pub(crate) fn available_bytes() -> Option<u64> {
    procfs::Meminfo::current().ok()?.mem_available
}

/// Bytes of memory that the machine has.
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
