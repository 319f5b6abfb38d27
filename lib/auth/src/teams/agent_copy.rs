//! The part of the directory that agents have, and the updates that keep it current.

use super::{Directory, Recipient, records::add_difference};
use prost::Message as _;
use std::collections::BTreeSet;
use tepui_model::hash;
use tepui_protocol::{
    link::DirectoryUpdate,
    log::{ChangeDirectory, DirectoryRecord, directory_record::Kind},
};

/// What agents know of the directory. The leader keeps one too, from which it derives their updates.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AgentCopy {
    /// The content.
    pub directory: Directory,
    /// The sum of a hash for each record and operator. It depends on the content alone, so every
    /// leader has the same one, and it is 0 for an empty copy.
    pub hash: u64,
}

impl AgentCopy {
    /// The hash of a copy that an older master has sent.
    pub const UNKNOWN_HASH: u64 = u64::MAX;

    /// Follows the masters' directory, and returns the update for agents that had this copy.
    pub fn follow(&mut self, source: &Directory) -> Option<DirectoryUpdate> {
        let (next, base_hash) = (source.reduced_for(Recipient::Agent), self.hash);
        let mut change = ChangeDirectory::default();
        let mut sum = base_hash
            .wrapping_sub(hash_operators(&self.directory.operators))
            .wrapping_add(hash_operators(&next.operators));
        next.compare(&self.directory, &mut |name, old, new| {
            sum = sum
                .wrapping_sub(hash_record(name, &old))
                .wrapping_add(hash_record(name, &new));
            add_difference(&mut change, name, old, new);
        });
        let has_changed = !change.is_empty() || next.operators != self.directory.operators;
        (self.directory, self.hash) = (next, sum);
        has_changed.then(|| self.update(Some(base_hash), change))
    }

    /// Returns the update for an agent that has any other copy.
    pub fn full_update(&self) -> DirectoryUpdate {
        self.update(None, self.directory.change_since(&Directory::default()))
    }

    fn update(&self, base_hash: Option<u64>, change: ChangeDirectory) -> DirectoryUpdate {
        DirectoryUpdate {
            base_hash,
            change: Some(change),
            operators: self.directory.operators.iter().cloned().collect(),
            hash: self.hash,
        }
    }

    /// Returns the copy after an update, or `None` if that is for another copy.
    pub fn updated(&self, update: DirectoryUpdate) -> Option<AgentCopy> {
        let mut directory = match update.base_hash {
            None => Directory::default(),
            Some(base) if base == self.hash => self.directory.clone(),
            Some(_) => return None,
        };
        directory.apply_change(&update.change.unwrap_or_default());
        directory.operators = update.operators.into_iter().collect();
        Some(AgentCopy {
            directory,
            hash: update.hash,
        })
    }
}

fn hash_record(name: &str, kind: &Option<Kind>) -> u64 {
    kind.clone().map_or(0, |kind| {
        hash::bytes(
            hash::SEED,
            &DirectoryRecord::new(name, kind).encode_to_vec(),
        )
    })
}

fn hash_operators(operators: &BTreeSet<String>) -> u64 {
    let hashes = operators
        .iter()
        .map(|name| hash::bytes(hash::SEED, name.as_bytes()));
    hashes.fold(0, u64::wrapping_add)
}
