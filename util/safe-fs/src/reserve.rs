//! Disk space that a server takes in advance, and gives up in pieces when its disk is full.
//!
//! A piece is an empty file with preallocated blocks, so copies and backups of its directory stay
//! small. The files are the only state: threads can share a reserve, and it survives a crash.

use rustix::{
    fs::{FallocateFlags, fallocate, statfs, statvfs},
    thread::{CapabilitySet, capabilities},
};
use std::{
    fs::{self, File},
    io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

const MAX_PIECES: u64 = 64;
/// A reserve takes at most one part in this many of its file system.
const DISK_DIVISOR: u64 = 16;

/// With fewer free inodes, a disk is full. Each piece holds one.
const WORKING_INODES: u64 = 16;
/// Identifies ext2, ext3 and ext4.
const EXT_MAGIC: u32 = 0xEF53;
/// At most this much of the free space that ext4 withholds from users is also withheld from root.
const EXT_METADATA_BYTES: u64 = 16 << 20;

/// Returns the bytes that this process can write below `dir`, if the file system says.
///
/// Ext4 keeps a part for root and for `CAP_SYS_RESOURCE`. Root's containers go on writing into that
/// part, and then all that a reserve releases belongs to it too.
pub fn writable_bytes(dir: &Path) -> Option<u64> {
    let disk = statvfs(dir).ok().filter(|disk| disk.f_blocks > 0)?;
    let bytes = |blocks: u64| blocks.saturating_mul(disk.f_frsize);
    let is_ext = statfs(dir).is_ok_and(|kind| kind.f_type as u32 == EXT_MAGIC);
    let is_privileged = rustix::process::geteuid().is_root()
        || capabilities(None).is_ok_and(|own| own.effective.contains(CapabilitySet::SYS_RESOURCE));
    let of_root = if is_ext && is_privileged {
        bytes(disk.f_bfree).saturating_sub(EXT_METADATA_BYTES)
    } else {
        0
    };
    Some(bytes(disk.f_bavail).max(of_root))
}

/// A reserve of 256 MiB, or of a sixteenth of the file system if that is less.
#[derive(Clone, Debug)]
pub struct DiskReserve {
    dir: PathBuf,
}

impl DiskReserve {
    /// The amount that is taken or released at once.
    pub const PIECE_BYTES: u64 = 4 << 20;

    /// Returns the reserve in `dir`, whose parent must exist. Nothing is taken yet.
    pub fn new(dir: PathBuf) -> DiskReserve {
        DiskReserve { dir }
    }

    /// Returns the bytes that are held.
    pub fn bytes(&self) -> u64 {
        self.held_pieces().count() as u64 * Self::PIECE_BYTES
    }

    /// Returns the bytes that are free outside the reserve, if the file system says.
    pub fn free_bytes(&self) -> Option<u64> {
        self.measure_disk().map(|(_, free)| free)
    }

    /// Returns the bytes that a complete reserve holds.
    pub fn capacity(&self) -> u64 {
        let total = self.measure_disk().map_or(0, |(total, _)| total);
        (total / DISK_DIVISOR / Self::PIECE_BYTES).min(MAX_PIECES) * Self::PIECE_BYTES
    }

    /// Takes the missing pieces, as far as `keep_free` bytes stay free.
    ///
    /// # Errors
    /// Fails if the file system cannot preallocate blocks, or has just filled up.
    pub fn fill(&self, keep_free: u64) -> io::Result<()> {
        let spare = self.free_bytes().unwrap_or(0).saturating_sub(keep_free);
        let pieces = self.pieces(self.capacity() / Self::PIECE_BYTES);
        let missing = pieces.filter(|piece| !is_held(piece));
        let spare_inodes = self.free_inodes().saturating_sub(2 * WORKING_INODES);
        for piece in missing.take((spare / Self::PIECE_BYTES).min(spare_inodes) as usize) {
            fs::create_dir_all(&self.dir)?;
            allocate(&piece).inspect_err(|_| {
                let _ = fs::remove_file(&piece);
            })?;
        }
        Ok(())
    }

    /// Frees at least `bytes`, or all that is left. Returns whether it freed anything.
    pub fn release(&self, bytes: u64) -> bool {
        let removed = self
            .held_pieces()
            .filter(|piece| fs::remove_file(piece).is_ok());
        let wanted = bytes.div_ceil(Self::PIECE_BYTES) as usize;
        removed.take(wanted).count() > 0
    }

    /// Returns whether this process can write `bytes` into a few new files.
    pub fn has_room(&self, bytes: u64) -> bool {
        self.shortfall(bytes) == 0
    }

    /// Releases what is missing for [`Self::has_room`].
    pub fn make_room(&self, bytes: u64) {
        self.release(self.shortfall(bytes));
    }

    fn shortfall(&self, bytes: u64) -> u64 {
        let writable = self.dir.parent().and_then(writable_bytes);
        let missing_inodes = WORKING_INODES.saturating_sub(self.free_inodes());
        let missing_bytes = bytes.saturating_sub(writable.unwrap_or(u64::MAX));
        missing_bytes.max(missing_inodes * Self::PIECE_BYTES)
    }

    /// Some file systems have no limit.
    fn free_inodes(&self) -> u64 {
        let disk = self.dir.parent().and_then(|dir| statvfs(dir).ok());
        let limited = disk.filter(|disk| disk.f_files > 0);
        limited.map_or(u64::MAX, |disk| disk.f_favail)
    }

    fn pieces(&self, count: u64) -> impl Iterator<Item = PathBuf> {
        (0..count).map(|index| self.dir.join(index.to_string()))
    }

    fn held_pieces(&self) -> impl Iterator<Item = PathBuf> {
        self.pieces(MAX_PIECES).filter(|piece| is_held(piece))
    }

    /// Returns the total and the free bytes of the file system.
    fn measure_disk(&self) -> Option<(u64, u64)> {
        let disk = statvfs(self.dir.parent()?).ok()?;
        let bytes = |blocks: u64| blocks.saturating_mul(disk.f_frsize);
        (disk.f_blocks > 0).then(|| (bytes(disk.f_blocks), bytes(disk.f_bavail)))
    }
}

/// A piece that was copied from elsewhere has no blocks.
fn is_held(piece: &Path) -> bool {
    fs::metadata(piece).is_ok_and(|file| file.blocks() * 512 >= DiskReserve::PIECE_BYTES)
}

fn allocate(piece: &Path) -> io::Result<()> {
    let file = File::create(piece)?;
    fallocate(
        &file,
        FallocateFlags::KEEP_SIZE,
        0,
        DiskReserve::PIECE_BYTES,
    )?;
    // ZFS reports success without allocating.
    if is_held(piece) {
        Ok(())
    } else {
        Err(io::ErrorKind::Unsupported.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pieces_are_released_and_taken_again() -> io::Result<()> {
        let dir = tempfile::tempdir()?;
        let reserve = DiskReserve::new(dir.path().join("reserve"));
        reserve.fill(u64::MAX)?;
        assert!(reserve.bytes() == 0 && !reserve.release(1));
        reserve.fill(0)?;
        let capacity = reserve.capacity();
        assert_eq!(reserve.bytes(), capacity);
        assert!(!reserve.release(0) && reserve.release(DiskReserve::PIECE_BYTES + 1));
        assert_eq!(reserve.bytes(), capacity - 2 * DiskReserve::PIECE_BYTES);
        // As after a copy of the directory.
        fs::write(dir.path().join("reserve/0"), "")?;
        reserve.fill(0)?;
        assert_eq!(reserve.bytes(), capacity);
        Ok(())
    }
}
