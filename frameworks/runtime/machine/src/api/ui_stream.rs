//! Building blocks of the web UI's update streams: first a snapshot with a compact row for every
//! item, then deltas with the rows that changed.

use crate::Timestamp;
use imbl::{OrdMap, ordmap::DiffItem};
use serde::Serialize;

/// Returns the keys that were added, removed or updated. Successive copies of a map share their
/// unchanged nodes, so the cost depends on the size of the change and not of the map.
pub fn changed_keys<'a, K: Ord, V: PartialEq>(
    old: &'a OrdMap<K, V>,
    new: &'a OrdMap<K, V>,
) -> impl Iterator<Item = &'a K> {
    old.diff(new).map(|change| match change {
        DiffItem::Add(key, _) | DiffItem::Remove(key, _) => key,
        DiffItem::Update { new: (key, _), .. } => key,
    })
}

/// Encodes a snapshot or a delta as JSON.
pub fn encode(update: &impl Serialize) -> Vec<u8> {
    // Serializing to memory with string keys cannot fail.
    serde_json::to_vec(update).unwrap_or_default()
}

/// Converts a timestamp to seconds since the Unix epoch.
pub fn epoch_seconds(at: Timestamp) -> f64 {
    // An `f64` holds the milliseconds exactly for a few hundred thousand years.
    at.0 as f64 / 1000.0
}

/// Omits a count from a row, with `skip_serializing_if`.
pub fn is_zero(count: &u32) -> bool {
    *count == 0
}

/// Omits a flag from a row, with `skip_serializing_if`.
pub fn is_false(flag: &bool) -> bool {
    !flag
}
