//! The manifest of a backup of one instance's volumes, and which backups are kept.
//!
//! A manifest is written when the data beside it has been read back, so it stands for a verified backup.

use serde::{Deserialize, Serialize};
use std::{cmp::Reverse, collections::BTreeMap};

/// The extension of a manifest, after the backup's ID.
pub const MANIFEST_EXTENSION: &str = ".json";
/// The extension of the encrypted data.
pub const DATA_EXTENSION: &str = ".age";

/// A verified backup.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Manifest {
    /// It starts with the time.
    pub id: String,
    /// The ID of the service.
    pub service: String,
    /// The ID of the instance that had the volumes.
    pub instance: String,
    /// Its index, if the service is stateful.
    pub index: Option<u16>,
    /// When the backup began, in seconds since the epoch.
    pub taken_at: u64,
    /// How many backups of the instance are kept while this is its newest.
    pub keep: u32,
    /// The ID of the masters' key that encrypts the data.
    pub key_id: String,
    /// The data has this many passes over each volume. Each holds the changes since the one before.
    pub passes: u32,
    /// The size of the encrypted data.
    pub stored_bytes: u64,
    /// In the order in which each pass has them.
    pub volumes: Vec<SavedVolume>,
}

/// One volume in a backup.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct SavedVolume {
    /// Its path in the sandbox.
    pub container_path: String,
    /// About how much of it was used.
    pub used_mb: f64,
}

/// What becomes of a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// It is the newest of its volumes, which nothing but a command deletes.
    Protected,
    /// It stays unless the archive is full.
    Kept,
    /// It is too old, or there are enough newer ones.
    Expired,
}

/// Returns the fate of each backup. Those taken before `oldest` are too old.
///
/// Each instance counts by itself, so the backups of an empty replacement push out none of a lost volume.
pub fn fates(backups: &[&Manifest], oldest: u64) -> Vec<Fate> {
    let mut places: Vec<usize> = (0..backups.len()).collect();
    places.sort_by_key(|place| Reverse((backups[*place].taken_at, &backups[*place].id)));
    let mut fates = vec![Fate::Protected; backups.len()];
    let mut room: BTreeMap<&str, u32> = BTreeMap::new();
    for place in places {
        let backup = backups[place];
        match room.get_mut(&*backup.instance) {
            None => drop(room.insert(&backup.instance, backup.keep.saturating_sub(1))),
            Some(left) if *left > 0 && backup.taken_at >= oldest => {
                *left -= 1;
                fates[place] = Fate::Kept;
            }
            Some(_) => fates[place] = Fate::Expired,
        }
    }
    fates
}

#[cfg(test)]
mod tests {
    use super::{Fate::*, *};

    #[test]
    fn stored_manifest_stays_readable() {
        let stored = r#"{"id":"20270101T030000Z-1a2b","service":"/shop/db","instance":"i","index":0,"taken_at":5,"keep":7,"key_id":"72cd","passes":3,"stored_bytes":9,"volumes":[{"container_path":"data","used_mb":1.5}]}"#;
        let manifest: Manifest = serde_json::from_str(stored).unwrap();
        assert_eq!(serde_json::to_string(&manifest).unwrap(), stored);
    }

    #[test]
    fn the_newest_backup_of_each_instance_outlives_every_limit() {
        let backups = [
            ("lost", 1),
            ("new", 20),
            ("new", 40),
            ("lost", 2),
            ("new", 30),
        ];
        let backups = backups.map(|(instance, taken_at)| Manifest {
            instance: instance.to_owned(),
            taken_at,
            keep: 2,
            ..Manifest::default()
        });
        assert_eq!(
            fates(&backups.each_ref(), 10),
            [Expired, Expired, Protected, Protected, Kept]
        );
    }
}
