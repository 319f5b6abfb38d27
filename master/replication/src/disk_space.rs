//! Keeps the store writable on a full disk, from space that was reserved in advance.
//!
//! RocksDB does not survive a failed write, and whatever has filled the disk may take all space
//! that is freed. So the reserve is released only when a write needs it, and then goes straight
//! into the blocks of the write-ahead log.

use std::{
    fs::{self, File, OpenOptions},
    path::{Path, PathBuf},
};

use rustix::{
    fs::{FallocateFlags, fallocate},
    io::Errno,
};
use tepui_safe_fs::DiskReserve;

/// What opening a store or flushing a memtable may need. With less, the disk counts as full.
const WORKING_BYTES: u64 = 48 << 20;
/// The reserve grows only while this much stays free: twice a write-ahead log and its flush.
const LOW_DISK_BYTES: u64 = 128 << 20;
/// Covers the headers of a write's records in the write-ahead log, besides a thousandth of its size.
const RECORD_OVERHEAD_BYTES: u64 = 64 << 10;
/// How much of a released piece goes to the write-ahead log for later writes.
const AHEAD_BYTES: u64 = DiskReserve::PIECE_BYTES * 3 / 4;

/// The disk space that a master keeps for its store.
#[derive(Clone, Debug)]
pub struct StoreReserve(DiskReserve);

impl StoreReserve {
    /// Returns the reserve in `dir`, which must be on the store's file system.
    pub fn new(dir: PathBuf) -> StoreReserve {
        StoreReserve(DiskReserve::new(dir))
    }

    /// Returns the bytes that are held.
    pub fn bytes(&self) -> u64 {
        self.0.bytes()
    }

    /// On a full disk, frees the space for opening the store or for one flush.
    pub fn make_room(&self) {
        self.0.make_room(WORKING_BYTES);
    }

    pub(crate) fn is_disk_full(&self) -> bool {
        !self.0.has_room(WORKING_BYTES)
    }

    /// Allocates the blocks for appending `bytes` to the write-ahead log in `db_dir`, as far as the
    /// reserve lasts.
    pub(crate) fn extend_wal(&self, db_dir: &Path, bytes: u64) {
        let Some((wal, end)) = open_wal(db_dir) else {
            return;
        };
        let needed = bytes + bytes / 1000 + RECORD_OVERHEAD_BYTES;
        let allocate = |length| fallocate(&wal, FallocateFlags::KEEP_SIZE, end, length);
        while allocate(needed) == Err(Errno::NOSPC) && self.0.release(needed) {
            // If this fails, the next attempt asks for less.
            let _ = allocate(needed + AHEAD_BYTES);
        }
    }
}

/// Returns the newest write-ahead log of a database, and its length.
fn open_wal(db_dir: &Path) -> Option<(File, u64)> {
    let logs = fs::read_dir(db_dir).ok()?.flatten().filter_map(|entry| {
        let name = entry.file_name();
        let number: u64 = name.to_str()?.strip_suffix(".log")?.parse().ok()?;
        Some((number, entry.path()))
    });
    let wal = OpenOptions::new().write(true).open(logs.max()?.1).ok()?;
    let length = wal.metadata().ok()?.len();
    Some((wal, length))
}

/// Keeps the reserve complete, and warns before the disk fills up. Once the reserve is used up too,
/// RocksDB may abort on an assertion, and leaves no message that an operator could use.
#[derive(Debug)]
pub(crate) struct DiskSpaceMonitor {
    reserve: StoreReserve,
    was_low: bool,
    has_failed: bool,
}

impl DiskSpaceMonitor {
    pub(crate) fn new(reserve: StoreReserve) -> DiskSpaceMonitor {
        DiskSpaceMonitor {
            reserve,
            was_low: false,
            has_failed: false,
        }
    }

    pub(crate) fn check(&mut self) {
        let StoreReserve(reserve) = &self.reserve;
        if let Err(error) = reserve.fill(LOW_DISK_BYTES)
            && !std::mem::replace(&mut self.has_failed, true)
        {
            tracing::warn!(%error, "cannot reserve disk space in --work_dir");
        }
        let low = reserve.free_bytes().filter(|free| *free < LOW_DISK_BYTES);
        if let Some(free) = low.filter(|_| !self.was_low) {
            tracing::warn!(
                mebibytes_left = free >> 20,
                mebibytes_reserved = reserve.bytes() >> 20,
                "the disk is nearly full: the master will exit when its reserve is used up too; \
                 free up space for --work_dir"
            );
        }
        self.was_low = low.is_some();
    }
}
