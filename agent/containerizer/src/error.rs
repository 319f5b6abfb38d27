//! Errors returned by containerizer calls. Later failures of a container are reported as events.

use crate::spec::ContainerizerKind;
use std::{io, path::PathBuf};

/// Error from a containerizer call.
#[derive(Debug, thiserror::Error)]
pub enum ContainerizerError {
    /// No container has this ID.
    #[error("unknown container {0}")]
    NotFound(String),
    /// A container with this ID already exists.
    #[error("container {0} already exists")]
    Duplicate(String),
    /// The ID is not usable as a file name.
    #[error(
        "container id {0:?} must be 1 to 200 letters, digits, '-', '_' or '.', not starting with \
         '.' or ending in '.gone'"
    )]
    InvalidId(String),
    /// The required containerizer is not available on this agent.
    #[error("the {0:?} containerizer is not available on this agent: {1}")]
    Unavailable(ContainerizerKind, String),
    /// The host cannot run images without the Docker engine.
    #[error("--image_runtime=native: {0}")]
    NoProvisioner(String),
    /// The call needs a running container.
    #[error("container {0} is not running")]
    NotRunning(String),
    /// An operation on one of the containerizer's own files failed.
    #[error("failed to {action} {}", path.display())]
    File {
        /// The failed operation, such as `write` or `create`.
        action: &'static str,
        /// The affected path.
        path: PathBuf,
        /// The underlying I/O error.
        #[source]
        source: io::Error,
    },
    /// The Docker engine rejected a call or did not respond.
    #[error("docker engine: {0}")]
    Engine(String),
    /// The cgroup of a process task could not be updated or removed.
    #[error("{0}")]
    Cgroup(String),
    /// A command could not be run inside a container.
    #[error("failed to run a command in container {0}: {1}")]
    Exec(String, String),
    /// A signal could not be sent to a container.
    #[error("failed to signal container {0}: {1}")]
    Signal(String, String),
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
