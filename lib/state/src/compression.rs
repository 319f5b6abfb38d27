//! Compression of log entries.
//!
//! The operations of an entry repeat their IDs and resources, and each member of a gang carries the
//! addresses of all others. Every master writes the entry to its disk, so those copies add up.

use std::borrow::Cow;

use bytes::Bytes;

use crate::{
    apply::ApplyError,
    encoded::{FieldSink as _, parse_fields},
};

/// Field number of `compressed` in `tepui.log.v1.Entry`.
const COMPRESSED_FIELD: u32 = 7;
/// A smaller entry takes one page of the disk either way.
const MIN_COMPRESSED_BYTES: usize = 4096;
/// The fastest level that finds repeats across a whole entry.
const LEVEL: i32 = 1;

/// Returns an encoded `tepui.log.v1.Entry` in the smaller of its two forms. The cluster version
/// *before* the entry must be at least [`crate::COMPRESSED_ENTRIES_VERSION`]: an older release
/// would read a compressed entry as an empty one.
pub fn compress_entry(entry: &Bytes) -> Bytes {
    if entry.len() < MIN_COMPRESSED_BYTES {
        return entry.clone();
    }
    match zstd::bulk::compress(entry, LEVEL) {
        Ok(frame) if frame.len() < entry.len() => {
            let mut compressed = Vec::new();
            compressed.put_bytes(COMPRESSED_FIELD, &frame);
            compressed.into_boxed_slice().into()
        }
        _ => entry.clone(),
    }
}

/// Returns the uncompressed form of an entry of the log.
///
/// # Errors
/// [`ApplyError::Malformed`] if the bytes are not a valid entry.
pub fn decompress_entry(entry: &[u8]) -> Result<Cow<'_, [u8]>, ApplyError> {
    match parse_fields(entry).next().transpose()? {
        Some(field) if field.number == COMPRESSED_FIELD => zstd::decode_all(field.bytes()?)
            .map(Cow::Owned)
            .map_err(|error| ApplyError::Malformed(error.into())),
        _ => Ok(Cow::Borrowed(entry)),
    }
}
