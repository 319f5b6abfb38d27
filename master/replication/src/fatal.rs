//! Fatal errors of a replica.

use std::any::Any;

use crate::{listener::BoxError, rocks::RocksDbError};
use tepui_replication_node::StepError;

/// An error that must terminate the process. Continuing could acknowledge data that may be lost, or
/// diverge from the other masters.
#[derive(Debug, thiserror::Error)]
pub enum FatalReplicaError {
    /// A write or fsync failed. The contents of the disk are unknown until the store is reopened.
    #[error("replicated log: disk write failed; no further entries can be acknowledged")]
    Disk(#[from] RocksDbError),
    /// A committed entry could not be applied.
    #[error("replicated log: cannot apply committed entry {index}")]
    Apply {
        /// Index of the entry.
        index: u64,
        /// The error returned by the listener.
        #[source]
        source: BoxError,
    },
    /// The store could not be switched to a snapshot from another master.
    #[error("replicated log: cannot install the snapshot fetched from another master")]
    InstallSnapshot(#[source] std::io::Error),
    /// The state could not be loaded from another master's snapshot.
    #[error("replicated log: cannot load the state from the snapshot fetched from another master")]
    LoadSnapshot(#[source] BoxError),
    /// This master has lost entries that it acknowledged to the leader.
    #[error(
        "replicated log: {0}; move the store directory away and let this master rejoin the cluster"
    )]
    LogRolledBack(StepError),
    /// A thread panicked, because of a bug or an unreadable log.
    #[error("replicated log: thread {thread} panicked: {message}")]
    Panicked {
        /// Name of the thread.
        thread: &'static str,
        /// The panic message.
        message: String,
    },
}

impl FatalReplicaError {
    /// Creates the error from a thread's panic payload.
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

/// Logs the error and aborts the process. This is the default for
/// [`crate::ReplicaOptions::on_fatal`].
pub(crate) fn abort(fatal: &FatalReplicaError) {
    tracing::error!("{}", tepui_errors::chain(fatal));
    std::process::abort();
}
