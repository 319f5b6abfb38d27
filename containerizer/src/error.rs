//! Why a call was refused. What goes wrong with a container later comes as an event.

use crate::spec::ContainerizerKind;
use std::{io, path::PathBuf};

/// A refused call.
#[derive(Debug, thiserror::Error)]
pub enum ContainerizerError {
    /// No container of this id is known.
    #[error("unknown container {0}")]
    NotFound(String),
    /// A container of this id is there already.
    #[error("container {0} already exists")]
    Duplicate(String),
    /// The id cannot name a file.
    #[error(
        "container id {0:?} must be 1 to 200 letters, digits, '-', '_' or '.', not starting with '.'"
    )]
    InvalidId(String),
    /// That containerizer is not there.
    #[error("the {0:?} containerizer is not available on this agent: {1}")]
    Unavailable(ContainerizerKind, String),
    /// The container does not run, so it cannot be asked.
    #[error("container {0} is not running")]
    NotRunning(String),
    /// A file of our own could not be read or written.
    #[error("failed to {action} {}", path.display())]
    File {
        /// What was tried: `write`, `create`...
        action: &'static str,
        /// On what.
        path: PathBuf,
        /// Why not.
        #[source]
        source: io::Error,
    },
    /// The engine refused or did not answer.
    #[error("docker engine: {0}")]
    Engine(String),
    /// A command could not be run inside a container.
    #[error("failed to run a command in container {0}: {1}")]
    Exec(String, String),
}

impl ContainerizerError {
    pub(crate) fn file(
        action: &'static str,
        path: impl Into<PathBuf>,
    ) -> impl FnOnce(io::Error) -> ContainerizerError {
        let path = path.into();
        move |source| ContainerizerError::File {
            action,
            path,
            source,
        }
    }
}
