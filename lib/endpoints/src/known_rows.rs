//! Lets a client keep the rows that it has when it connects again.
//!
//! Each leader derives the table anew, so a version means nothing to the next one. The client sends
//! a hash of each of its rows instead, and the snapshot leaves those rows out.

use crate::{Table, Task, Update};
use serde::Serialize;
use std::{
    collections::HashMap,
    fmt,
    hash::{DefaultHasher, Hasher as _},
    str::FromStr,
    sync::Arc,
};

/// Hexadecimal digits of the salt and of each hash in the text form.
const DIGITS: usize = 16;

/// The hashes of a client's agents, services and tasks, in that order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KnownRows {
    /// Chosen by the client, so that a user cannot craft two rows with the same hash.
    salt: u64,
    hashes: Vec<u64>,
}

/// The text form of [`KnownRows`] is malformed.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("the body must be a salt and hashes of {DIGITS} hexadecimal digits each; or use GET")]
pub struct MalformedKnownRows;

/// Hashes rows as JSON, which is all that a client has of them. If two releases differ in a row's
/// fields or in the hash function, the row is merely sent again.
struct RowHasher {
    salt: u64,
    json: Vec<u8>,
}

impl RowHasher {
    fn new(salt: u64) -> RowHasher {
        let json = Vec::new();
        RowHasher { salt, json }
    }

    fn hash(&mut self, row: &impl Serialize) -> u64 {
        self.json.clear();
        // Plain data with string keys always serializes.
        _ = serde_json::to_writer(&mut self.json, row);
        let mut hasher = DefaultHasher::new();
        hasher.write_u64(self.salt);
        hasher.write(&self.json);
        hasher.finish()
    }

    /// Leaves out `since`, which starts again with each leader.
    fn hash_task(&mut self, task: &Task) -> u64 {
        self.hash(&Task {
            since: 0,
            ..task.clone()
        })
    }
}

impl KnownRows {
    /// Hashes the rows of a table. `salt` should be random.
    pub fn of(table: &Table, salt: u64) -> KnownRows {
        let (mut hasher, mut hashes) = (RowHasher::new(salt), Vec::new());
        hashes.extend(table.agents.values().map(|agent| hasher.hash(agent)));
        hashes.extend(table.services.values().map(|service| hasher.hash(service)));
        hashes.extend(table.tasks.values().map(|task| hasher.hash_task(task)));
        KnownRows { salt, hashes }
    }

    /// Moves the known rows of a snapshot to its [`Update::kept`].
    pub fn omit_from(&self, snapshot: &mut Update) {
        let positions: HashMap<u64, usize> = self.hashes.iter().copied().zip(0..).collect();
        let mut hasher = RowHasher::new(self.salt);
        let mut kept = vec![None; self.hashes.len()];
        let mut is_new = |hash, since| match positions.get(&hash) {
            Some(position) => {
                kept[*position] = Some(since);
                false
            }
            None => true,
        };
        (snapshot.agents).retain(|agent| is_new(hasher.hash(agent), 0));
        (snapshot.services).retain(|service| is_new(hasher.hash(service), 0));
        (snapshot.tasks).retain(|task| is_new(hasher.hash_task(task), task.since));
        snapshot.kept = kept;
    }
}

impl Table {
    /// Reverses [`KnownRows::omit_from`] for the known rows of this table.
    pub(crate) fn add_kept_rows(&self, snapshot: &mut Update) {
        let mut kept = std::mem::take(&mut snapshot.kept).into_iter();
        let mut next_kept = || kept.next().flatten();
        let agents = self.agents.values().filter(|_| next_kept().is_some());
        snapshot.agents.extend(agents.cloned());
        let services = self.services.values().filter(|_| next_kept().is_some());
        snapshot.services.extend(services.cloned());
        for task in self.tasks.values() {
            if let Some(since) = next_kept() {
                let mut task = task.clone();
                if task.since != since {
                    Arc::make_mut(&mut task).since = since;
                }
                snapshot.tasks.push(task);
            }
        }
    }
}

impl fmt::Display for KnownRows {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut numbers = std::iter::once(&self.salt).chain(&self.hashes);
        numbers.try_for_each(|number| write!(formatter, "{number:0DIGITS$x}"))
    }
}

impl FromStr for KnownRows {
    type Err = MalformedKnownRows;

    fn from_str(text: &str) -> Result<KnownRows, MalformedKnownRows> {
        let mut numbers = (0..text.len()).step_by(DIGITS).map(|start| {
            let digits = text.get(start..start + DIGITS).ok_or(MalformedKnownRows)?;
            u64::from_str_radix(digits, 16).map_err(|_| MalformedKnownRows)
        });
        Ok(KnownRows {
            salt: numbers.next().ok_or(MalformedKnownRows)??,
            hashes: numbers.collect::<Result<_, _>>()?,
        })
    }
}
