//! The format of the checkpoint log, and its recovery from two copies. No I/O.
//!
//! After [`MAGIC`], a log is a sequence of frames. Each has the length and the CRC-32 of its
//! payload (both little-endian `u32`), followed by the payload: length-delimited
//! `tepui.agent.v1.Record` messages.

use prost::Message;
use tepui_protocol::link::Record;

/// Magic bytes at the start of the file. The last one is the format version.
pub(crate) const MAGIC: &[u8; 8] = b"TEPUIAG1";
/// Size of the length and checksum that precede each payload.
pub(crate) const FRAME_HEADER_LEN: usize = 8;

/// Why a log cannot be recovered.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Unreadable {
    /// It has a newer format, or it is no log and has no mirror.
    UnknownFormat,
    /// The frame at this offset is damaged in both copies, in a way that a crash cannot explain.
    Corrupt(usize),
}

/// The valid contents of a log.
#[derive(Debug)]
pub(crate) struct RecoveredLog {
    /// What the file must contain.
    pub(crate) bytes: Vec<u8>,
    pub(crate) records: Vec<Record>,
}

pub(crate) fn encode_frame(records: &[Record]) -> Vec<u8> {
    let mut frame = vec![0; FRAME_HEADER_LEN];
    for record in records {
        frame.extend_from_slice(&record.encode_length_delimited_to_vec());
    }
    let payload = &frame[FRAME_HEADER_LEN..];
    // A 4 GB batch would take millions of inputs at once.
    let length = u32::try_from(payload.len()).unwrap_or(u32::MAX);
    let checksum = crc32fast::hash(payload);
    frame[..4].copy_from_slice(&length.to_le_bytes());
    frame[4..FRAME_HEADER_LEN].copy_from_slice(&checksum.to_le_bytes());
    frame
}

fn read_u32(bytes: &[u8], offset: usize) -> Option<u32> {
    Some(u32::from_le_bytes(*bytes.get(offset..)?.first_chunk()?))
}

/// Returns where the frame at `offset` ends, according to its header.
fn frame_end(bytes: &[u8], offset: usize) -> Option<usize> {
    let length = read_u32(bytes, offset)? as usize;
    (offset + FRAME_HEADER_LEN).checked_add(length)
}

/// Returns the frame at `offset` with its header, unless it is incomplete or fails its checksum.
pub(crate) fn read_frame(bytes: &[u8], offset: usize) -> Option<&[u8]> {
    let frame = bytes.get(offset..frame_end(bytes, offset)?)?;
    let payload = &frame[FRAME_HEADER_LEN..];
    (!payload.is_empty() && read_u32(frame, 4) == Some(crc32fast::hash(payload))).then_some(frame)
}

/// Recovers a log from itself and its mirror, taking each frame from a copy in which it is valid.
/// A missing file is empty. An invalid frame at the end is dropped as torn.
pub(crate) fn recover(log: &[u8], mirror: &[u8]) -> Result<RecoveredLog, Unreadable> {
    let (name, version) = MAGIC.split_at(MAGIC.len() - 1);
    let found_version = log.strip_prefix(name).and_then(|it| it.first());
    let is_newer = found_version.is_some_and(|it| it.is_ascii_digit() && *it > version[0]);
    let has_magic = log.starts_with(MAGIC) || MAGIC.starts_with(log);
    if is_newer || !(has_magic || mirror.starts_with(MAGIC)) {
        return Err(Unreadable::UnknownFormat);
    }
    let (mut bytes, mut records) = (MAGIC.to_vec(), Vec::new());
    loop {
        let offset = bytes.len();
        let frame = match (read_frame(log, offset), read_frame(mirror, offset)) {
            // The log was replaced: by a backup, or by a release that keeps no mirror.
            (Some(frame), Some(other)) if frame != other => return recover(log, &[]),
            (Some(frame), _) | (None, Some(frame)) => frame,
            (None, None) if has_later_frame(log, offset) || has_later_frame(mirror, offset) => {
                return Err(Unreadable::Corrupt(offset));
            }
            (None, None) => return Ok(RecoveredLog { bytes, records }),
        };
        let mut payload = &frame[FRAME_HEADER_LEN..];
        while !payload.is_empty() {
            let record = Record::decode_length_delimited(&mut payload);
            records.push(record.map_err(|_| Unreadable::Corrupt(offset))?);
        }
        bytes.extend_from_slice(frame);
    }
}

/// Returns whether a valid frame follows the invalid one at `offset`, which therefore is not torn.
/// Its length may be the damaged part, so this also looks for a frame that ends with the file.
fn has_later_frame(bytes: &[u8], offset: usize) -> bool {
    let last = (offset + 1..bytes.len()).filter(|it| frame_end(bytes, *it) == Some(bytes.len()));
    let mut candidates = frame_end(bytes, offset).into_iter().chain(last);
    candidates.any(|it| read_frame(bytes, it).is_some())
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use tepui_protocol::link::{Boot, record::Kind};

    pub(crate) fn record(text: &str) -> Record {
        let boot_id = text.to_owned();
        Record {
            kind: Some(Kind::Boot(Boot { boot_id })),
        }
    }

    /// Returns a log with one frame for each text.
    fn log(texts: &[&str]) -> Vec<u8> {
        let frames = texts.iter().flat_map(|it| encode_frame(&[record(it)]));
        MAGIC.iter().copied().chain(frames).collect()
    }

    /// Returns the bytes truncated at every offset, and with every bit flipped.
    pub(crate) fn every_damage(bytes: &[u8]) -> impl Iterator<Item = Vec<u8>> {
        let flipped = (0..bytes.len() * 8).map(|bit| {
            let mut bytes = bytes.to_vec();
            bytes[bit / 8] ^= 1 << (bit % 8);
            bytes
        });
        flipped.chain((0..bytes.len()).map(|end| bytes[..end].to_vec()))
    }

    #[test]
    fn crc32_matches_the_standard_check_value() {
        // The length, the IEEE 802.3 check value 0xcbf43926, and the payload.
        let frame = b"\x09\0\0\0\x26\x39\xf4\xcb123456789";
        assert_eq!(read_frame(frame, 0), Some(&frame[..]));
    }

    #[test]
    fn any_damage_to_one_copy_is_repaired() {
        let intact = log(&["first", "second", "third"]);
        for damaged in every_damage(&intact) {
            assert_eq!(recover(&intact, &damaged).unwrap().bytes, intact);
            match recover(&damaged, &intact) {
                Ok(recovered) => assert_eq!(recovered.bytes, intact),
                // The version has become that of a newer release.
                Err(_) => assert!(b"359".contains(&damaged[7]), "{damaged:?}"),
            }
        }
    }

    #[test]
    fn flipped_bit_before_the_last_frame_is_never_taken_for_a_torn_write() {
        let intact = log(&["first", "second", "third"]);
        let bits = log(&["first", "second"]).len() * 8;
        for damaged in every_damage(&intact).take(bits) {
            assert!(recover(&damaged, &[]).is_err(), "{damaged:?}");
        }
    }

    #[test]
    fn stale_mirror_is_ignored() {
        // A release without mirrors has appended to the log, or compacted it.
        let mirror = log(&["first", "second"]);
        for newer in [log(&["first", "second", "third"]), log(&["snapshot"])] {
            assert_eq!(recover(&newer, &mirror).unwrap().bytes, newer);
        }
    }

    #[test]
    fn other_files_are_rejected() {
        let error = |log: &[u8], mirror: &[u8]| recover(log, mirror).unwrap_err();
        assert_eq!(error(b"something else", &[]), Unreadable::UnknownFormat);
        assert_eq!(error(b"TEPUIAG2", &log(&["a"])), Unreadable::UnknownFormat);
    }
}
