//! The reasons why a store cannot be opened, with their remedies.

use std::path::{Path, PathBuf};

use crate::{
    encryption::MissingKey,
    rocks::{DbOpenError, RocksDbError},
};

/// Error from opening or creating a store.
#[derive(Debug, thiserror::Error)]
pub enum StoreOpenError {
    /// Another process holds the lock on the store.
    #[error(
        "store {} is in use by another process; stop that process or use a different --work_dir",
        dir.display()
    )]
    Locked {
        /// The store directory.
        dir: PathBuf,
    },
    /// The store is intact, but its encryption key is not among the given ones.
    #[error("cannot open store {}: {reason}", dir.display())]
    MissingKey {
        /// The store directory.
        dir: PathBuf,
        /// Which key is missing.
        reason: MissingKey,
    },
    /// RocksDB detected corruption.
    #[error(
        "store {} is corrupted: {source}. Restore it from a backup, or, if other masters have \
         the data, move the directory away and let this master rejoin the cluster",
        dir.display()
    )]
    Corrupted {
        /// The store directory.
        dir: PathBuf,
        /// The RocksDB error.
        #[source]
        source: RocksDbError,
    },
    /// The records are only partly readable or do not form a valid state.
    #[error(
        "the state database of store {} is corrupted: {reason}. Restore it from a backup, or, if \
         other masters have the data, move the directory away and let this master rejoin the \
         cluster",
        dir.display()
    )]
    StateDbCorrupted {
        /// The store directory.
        dir: PathBuf,
        /// A description of the corruption.
        reason: String,
    },
    /// The log exists but the state database does not.
    #[error(
        "store {} cannot be used: its `rows*` directory (the state database) is missing or empty. \
         {}",
        dir.display(),
        DAMAGED_STORE_REMEDY
    )]
    StateDbMissing {
        /// The store directory.
        dir: PathBuf,
    },
    /// The log and the state database belong to different stores or contradict each other.
    #[error("store {} cannot be used: {reason}", dir.display())]
    Inconsistent {
        /// The store directory.
        dir: PathBuf,
        /// A description of the inconsistency.
        reason: String,
    },
    /// The store belongs to another cluster.
    #[error(
        "store {} belongs to cluster {found}, not to cluster {expected}; set --work_dir to the \
         directory of this cluster, or to a new directory",
        dir.display()
    )]
    WrongCluster {
        /// The store directory.
        dir: PathBuf,
        /// The cluster ID in the store.
        found: String,
        /// The expected cluster ID.
        expected: String,
    },
    /// The directory cannot be created, or a file cannot be read or written.
    #[error("cannot open store {}: {reason}", dir.display())]
    Io {
        /// The store directory.
        dir: PathBuf,
        /// The operating system's error message.
        reason: String,
    },
}

impl StoreOpenError {
    pub(crate) fn from_db(dir: &Path, error: DbOpenError) -> StoreOpenError {
        let dir = dir.to_owned();
        match error {
            DbOpenError::Locked => StoreOpenError::Locked { dir },
            DbOpenError::MissingKey(reason) => StoreOpenError::MissingKey { dir, reason },
            DbOpenError::Corrupted(source) => StoreOpenError::Corrupted { dir, source },
            DbOpenError::Other(source) => StoreOpenError::Io {
                dir,
                reason: source.to_string(),
            },
        }
    }
}

pub(crate) const DAMAGED_STORE_REMEDY: &str = "Restore it from a backup, or, if other masters have the data, \
    move the directory away and let this master rejoin the cluster";
