//! Redo log for steps that exceed one commit, such as creating a whole group or removing thousands
//! of instances.
//!
//! The step's writes are first encoded and stored as a sequence of parts, followed by a seal
//! record. The seal is the commit point: once it is stored, the next leader replays whatever is
//! left of the step. The records themselves are then written, and the seal and parts are removed.
//! Removals go first, starting in the commit of the seal, so that a step that frees space can
//! succeed when the quota is full.

use super::batch::split_into_commits;
use crate::{InvalidRecord, RecordWrite, StoredRecord};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use std::collections::{BTreeMap, VecDeque};

/// Name prefix of the redo log's parts. No other record may use it.
const PART_PREFIX: &str = "~redo/";
/// Name of the seal record. It sorts before the parts, but is written after them.
const SEAL_NAME: &str = "~redo";
/// Maximum size of one part, below the limit of 1 MiB per record.
const MAX_PART_BYTES: usize = 1_000_000;
/// Encoded in place of a value's length to mark a removal.
const REMOVED_MARKER: u32 = u32::MAX;

/// Returns the commits for an oversized step, and the number of them that remain once the seal is
/// stored.
pub(super) fn plan_commits(writes: Vec<RecordWrite>) -> (VecDeque<Vec<RecordWrite>>, usize) {
    let log = encode(&writes);
    let parts = log
        .chunks(MAX_PART_BYTES)
        .enumerate()
        .map(|(number, part)| StoredRecord {
            name: format!("{PART_PREFIX}{number:08}"),
            value: log.slice_ref(part),
        });
    let parts: Vec<StoredRecord> = parts.collect();
    let names: Vec<String> = parts.iter().map(|it| it.name.clone()).collect();
    let mut all: Vec<RecordWrite> = parts.into_iter().map(RecordWrite::Put).collect();
    all.push(RecordWrite::Put(StoredRecord {
        name: SEAL_NAME.to_owned(),
        value: names.len().to_string().into(),
    }));
    let commits_until_sealed = split_into_commits(all.clone()).len();
    all.extend(apply_and_clean_up(writes, names));
    let commits = split_into_commits(all);
    let remaining = commits.len() - commits_until_sealed;
    (commits, remaining)
}

/// Returns the writes that apply a sealed step and then delete its redo log.
fn apply_and_clean_up(
    writes: Vec<RecordWrite>,
    parts: Vec<String>,
) -> impl Iterator<Item = RecordWrite> {
    let is_removal = |it: &RecordWrite| matches!(it, RecordWrite::Remove(_));
    let (removals, puts): (Vec<RecordWrite>, Vec<RecordWrite>) =
        writes.into_iter().partition(is_removal);
    // Remove the seal first: recovery ignores parts that have no seal.
    let cleanup = [SEAL_NAME.to_owned()].into_iter().chain(parts);
    let cleanup = cleanup.map(RecordWrite::Remove);
    removals.into_iter().chain(puts).chain(cleanup)
}

/// Replays a sealed redo log onto the records, and discards an unsealed one. Returns the resulting
/// records and the commits that are still needed.
pub(super) fn recover(
    records: Vec<StoredRecord>,
) -> Result<(Vec<StoredRecord>, VecDeque<Vec<RecordWrite>>), InvalidRecord> {
    let is_part = |it: &StoredRecord| it.name.starts_with(PART_PREFIX);
    let (mut parts, records): (Vec<StoredRecord>, Vec<StoredRecord>) =
        records.into_iter().partition(is_part);
    parts.sort_by(|a, b| a.name.cmp(&b.name));
    let names: Vec<String> = parts.iter().map(|it| it.name.clone()).collect();
    let (seal, mut records): (Vec<StoredRecord>, Vec<StoredRecord>) =
        records.into_iter().partition(|it| it.name == SEAL_NAME);
    if seal.is_empty() {
        let cleanup = names.into_iter().map(RecordWrite::Remove);
        return Ok((records, split_into_commits(cleanup.collect())));
    }
    let parts: Vec<Bytes> = parts.into_iter().map(|it| it.value).collect();
    let log = parts.concat();
    let writes = decode(log.into()).ok_or_else(|| InvalidRecord {
        name: SEAL_NAME.to_owned(),
        reason: "the redo log is truncated or corrupt".to_owned(),
    })?;
    let mut merged: BTreeMap<String, Bytes> =
        records.drain(..).map(|it| (it.name, it.value)).collect();
    for write in &writes {
        match write {
            RecordWrite::Put(record) => {
                drop(merged.insert(record.name.clone(), record.value.clone()))
            }
            RecordWrite::Remove(name) => drop(merged.remove(name)),
        }
    }
    let records = merged
        .into_iter()
        .map(|(name, value)| StoredRecord { name, value });
    Ok((
        records.collect(),
        split_into_commits(apply_and_clean_up(writes, names).collect()),
    ))
}

fn encode(writes: &[RecordWrite]) -> Bytes {
    let mut log = BytesMut::new();
    let put = |log: &mut BytesMut, bytes: &[u8]| {
        // The cast cannot truncate: names and values are far smaller than 4 GiB.
        log.put_u32(bytes.len() as u32);
        log.put_slice(bytes);
    };
    for write in writes {
        match write {
            RecordWrite::Put(record) => {
                put(&mut log, record.name.as_bytes());
                put(&mut log, &record.value);
            }
            RecordWrite::Remove(name) => {
                put(&mut log, name.as_bytes());
                log.put_u32(REMOVED_MARKER);
            }
        }
    }
    log.freeze()
}

fn decode(mut log: Bytes) -> Option<Vec<RecordWrite>> {
    let mut writes = Vec::new();
    while !log.is_empty() {
        let name = match read_field(&mut log)? {
            RedoField::Bytes(name) => String::from_utf8(name.into()).ok()?,
            RedoField::Removed => return None,
        };
        writes.push(match read_field(&mut log)? {
            RedoField::Bytes(value) => RecordWrite::Put(StoredRecord { name, value }),
            RedoField::Removed => RecordWrite::Remove(name),
        });
    }
    Some(writes)
}

enum RedoField {
    Bytes(Bytes),
    Removed,
}

fn read_field(log: &mut Bytes) -> Option<RedoField> {
    let length = log.try_get_u32().ok()?;
    if length == REMOVED_MARKER {
        return Some(RedoField::Removed);
    }
    let length = length as usize;
    (length <= log.len()).then(|| RedoField::Bytes(log.split_to(length)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_format_is_unchanged() {
        let record = |name: &str, value: &'static [u8]| StoredRecord {
            name: name.to_owned(),
            value: value.into(),
        };
        let part = b"\0\0\0\x03new\0\0\0\x02{}\0\0\0\x03old\xff\xff\xff\xff";
        let log = [record("~redo/00000000", part), record("~redo", b"1")];
        let step = vec![
            RecordWrite::Put(record("new", b"{}")),
            RecordWrite::Remove("old".into()),
        ];
        assert_eq!(
            plan_commits(step).0[0][..2],
            log.clone().map(RecordWrite::Put)
        );
        let stored = [&log[..], &[record("old", b"{}")]].concat();
        assert_eq!(recover(stored).unwrap().0, [record("new", b"{}")]);
    }
}
