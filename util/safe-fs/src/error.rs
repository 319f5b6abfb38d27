//! The error type of [`SafeDir`](crate::SafeDir) operations.

use rustix::io::Errno;
use std::io;

/// A failure to resolve, open or create a path.
#[derive(Debug, thiserror::Error)]
pub enum SafeFsError {
    /// The path escapes the base directory, directly or through a symlink.
    #[error("{0}")]
    Escape(String),
    /// The path exceeds a limit or names an unsuitable file, for example one of the wrong type.
    #[error("{0}")]
    Unusable(String),
    /// A system call failed.
    #[error(transparent)]
    Io(io::Error),
}

impl SafeFsError {
    /// Returns the corresponding [`io::ErrorKind`].
    pub fn kind(&self) -> io::ErrorKind {
        match self {
            SafeFsError::Escape(_) => io::ErrorKind::PermissionDenied,
            SafeFsError::Unusable(_) => io::ErrorKind::AlreadyExists,
            SafeFsError::Io(error) => error.kind(),
        }
    }
}

impl From<Errno> for SafeFsError {
    fn from(error: Errno) -> SafeFsError {
        SafeFsError::Io(error.into())
    }
}

impl From<io::Error> for SafeFsError {
    fn from(error: io::Error) -> SafeFsError {
        SafeFsError::Io(error)
    }
}

impl From<SafeFsError> for io::Error {
    fn from(error: SafeFsError) -> io::Error {
        match error {
            SafeFsError::Io(error) => error,
            other => io::Error::new(other.kind(), other.to_string()),
        }
    }
}

impl From<SafeFsError> for String {
    fn from(error: SafeFsError) -> String {
        error.to_string()
    }
}
