//! The output of an index, until it is known whose log that is.
//!
//! It is in a file in memory that the shim has too, because a SIGKILL for the task, as at its memory
//! limit, also ends the process that runs the indexes.

use crate::sys;
use std::{fs::File, io, os::unix::fs::FileExt};

/// An index that writes more is the last of its chunk.
const MAX_HELD_BYTES: u64 = 256 << 10;
/// Each write is stored after its stream (one byte) and its length (two).
const HEADER_BYTES: usize = 3;

/// A write of an index. Stream 0 is stdout, and 1 is stderr.
pub struct Write {
    pub stream: usize,
    pub data: Vec<u8>,
}

pub struct HeldOutput(pub(super) File);

impl HeldOutput {
    pub fn create() -> io::Result<HeldOutput> {
        sys::memory_file(c"index-output").map(HeldOutput)
    }

    /// Adds a write of less than 64 kB. Returns whether there is room for another.
    pub(super) fn add(&self, stream: usize, data: &[u8]) -> io::Result<bool> {
        let end = self.0.metadata()?.len();
        let length = (data.len() as u16).to_le_bytes();
        let record = [&[stream as u8], &length[..], data].concat();
        self.0.write_all_at(&record, end)?;
        Ok(end + (record.len() as u64) < MAX_HELD_BYTES)
    }

    /// Returns the writes in their order.
    pub fn writes(&self) -> io::Result<Vec<Write>> {
        let mut bytes = vec![0; self.0.metadata()?.len().min(2 * MAX_HELD_BYTES) as usize];
        self.0.read_exact_at(&mut bytes, 0)?;
        let (mut rest, mut writes) = (&bytes[..], Vec::new());
        while let Some(([stream, length @ ..], after)) = rest.split_first_chunk::<HEADER_BYTES>()
            && let Some((data, after)) = after.split_at_checked(u16::from_le_bytes(*length).into())
        {
            writes.push(Write {
                stream: usize::from(*stream != 0),
                data: data.to_vec(),
            });
            rest = after;
        }
        Ok(writes)
    }

    pub(super) fn clear(&self) -> io::Result<()> {
        self.0.set_len(0)
    }
}
