//! Why something in a folder cannot be reached or made.

use rustix::io::Errno;
use std::io;

/// What went wrong with a path.
#[derive(Debug, thiserror::Error)]
pub enum SafeFsError {
    /// It leads out of the folder, by itself or through a link.
    #[error("{0}")]
    Escape(String),
    /// Something else is there.
    #[error("{0}")]
    Unusable(String),
    /// What the system says.
    #[error(transparent)]
    Io(io::Error),
}

impl SafeFsError {
    /// The kind of the system's error.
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
