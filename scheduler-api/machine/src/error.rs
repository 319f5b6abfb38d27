//! Errors of the scheduler client.

/// The reason why a session ended or a call failed.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The list of masters is empty, or an address is not `host:port`.
    #[error("invalid master address {0:?}: expected host:port")]
    InvalidMaster(String),
    /// The master permanently rejected the subscription or removed the framework. Retrying with the
    /// same framework info will not help.
    #[error("the master rejected the framework: {0}")]
    Refused(String),
    /// The master rejected a call. No part of the call took effect.
    #[error("the master returned {status}: {message}")]
    Rejected {
        /// The HTTP status. gRPC status codes are mapped to it.
        status: u16,
        /// The master's error message.
        message: String,
    },
    /// The connection to the master broke before the call was sent or its response arrived. The
    /// call may or may not have taken effect; reconcile to find out.
    #[error("the connection to the master was lost: {0}")]
    Disconnected(String),
    /// A state service write was retried after its response was lost, and the masters cannot tell
    /// whether it took effect. Read the variable to find out.
    #[error("the outcome of the write is unknown: {0}")]
    Unknown(String),
    /// The session has ended.
    #[error("the session has ended")]
    Closed,
}

impl Error {
    /// Returns the error for a response whose outcome this release does not recognize.
    pub fn unknown_response() -> Error {
        Error::Unknown("unrecognized response: the master runs a newer release".into())
    }
}

/// Result with this crate's [`enum@Error`].
pub type Result<T, E = Error> = std::result::Result<T, E>;
