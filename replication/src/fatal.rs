//! What a replica does not survive.

use std::any::Any;

use crate::{listener::BoxError, rocks::RocksDbError};
use tepui_replication_node::StepError;

/// Why this process must end: to go on would mean to acknowledge what may be lost, or to differ
/// from the other masters.
#[derive(Debug, thiserror::Error)]
pub enum FatalReplicaError {
    /// A write or an fsync failed. What the disk holds now is unknown until it is opened anew.
    #[error("replicated log: disk write failed; no further entries can be acknowledged")]
    Disk(#[from] RocksDbError),
    /// A committed entry could not be applied.
    #[error("replicated log: cannot apply committed entry {index}")]
    Apply {
        /// Its index.
        index: u64,
        /// What the listener said.
        #[source]
        source: BoxError,
    },
    /// Rows of another master could not be swapped in.
    #[error("replicated log: cannot install the snapshot fetched from another master")]
    InstallSnapshot(#[source] std::io::Error),
    /// Rows of another master cannot be used.
    #[error("replicated log: cannot load the state from the snapshot fetched from another master")]
    LoadSnapshot(#[source] BoxError),
    /// Others count on what this master does not have any more.
    #[error(
        "replicated log: {0}; move the store directory away and let this master rejoin the cluster"
    )]
    LogRolledBack(StepError),
    /// A mistake in the program, or a log that cannot be read back.
    #[error("replicated log: thread {thread} panicked: {message}")]
    Panicked {
        /// The thread.
        thread: &'static str,
        /// What it said.
        message: String,
    },
}

impl FatalReplicaError {
    /// Of what a thread panicked with.
    pub(crate) fn from_panic(
        thread: &'static str,
        payload: &(dyn Any + Send),
    ) -> FatalReplicaError {
        let message = payload.downcast_ref::<String>().cloned();
        let message = message.or_else(|| payload.downcast_ref::<&str>().map(|it| (*it).to_owned()));
        FatalReplicaError::Panicked {
            thread,
            message: message.unwrap_or_default(),
        }
    }
}

/// What is done about it unless [`crate::Options::on_fatal`] says otherwise.
pub(crate) fn abort(fatal: &FatalReplicaError) {
    tracing::error!("{}", tepui_errors::chain(fatal));
    std::process::abort();
}
