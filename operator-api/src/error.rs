//! Errors of the operator client.

use reqwest::StatusCode;

/// An error from a request to a master or agent.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The address of a master or agent is malformed.
    #[error("invalid address {address:?}: expected host:port")]
    InvalidAddress {
        /// The address as given.
        address: String,
        /// The parse error.
        source: url::ParseError,
    },
    /// None of the masters is reachable.
    #[error("master {masters} is unreachable")]
    Unreachable {
        /// The masters that were tried, separated by commas.
        masters: String,
        /// The error of the last attempt, or `None` if no master was configured.
        source: Option<reqwest::Error>,
    },
    /// At least one master responded, but there is no leader.
    #[error("no leader elected: {0}")]
    NoLeader(String),
    /// A master or agent requires authentication, and no credentials are set.
    #[error("{0} requires authentication")]
    NoAccount(String),
    /// A master or agent rejected the credentials: unknown principal or wrong secret.
    #[error("{host} rejected the credentials of principal {principal:?} ({said})")]
    WrongAccount {
        /// The master or agent that rejected them.
        host: String,
        /// The principal that was sent.
        principal: String,
        /// The response body.
        said: String,
    },
    /// A GET request returned a status other than 200.
    #[error("{path} returned {status}: {said}")]
    Unanswered {
        /// The request path.
        path: String,
        /// The response status.
        status: StatusCode,
        /// The response body.
        said: String,
    },
    /// The master rejected the request.
    #[error("{said}")]
    Refused {
        /// The response status.
        status: StatusCode,
        /// The response body.
        said: String,
    },
    /// The response is not JSON, so the server is probably not a master.
    #[error("{path} did not return valid JSON")]
    NotJson {
        /// The request path.
        path: String,
        /// The parse error.
        source: serde_json::Error,
    },
    /// The response lacks an expected array.
    #[error("the response has no {0:?} array")]
    Missing(String),
    /// The agent is not registered with the master.
    #[error("agent {0} is not registered with the master")]
    NotRegistered(String),
    /// The master reports no address for the agent.
    #[error("the master reports no address for agent {0}")]
    NoAddress(String),
    /// A certificate or key file cannot be loaded.
    #[error("invalid TLS configuration")]
    Tls(#[from] tepui_tls::Error),
    /// The client uses TLS, but the master responded in clear text.
    #[error("master {0} does not speak TLS: enable TLS on the master, or connect without TLS")]
    ClearText(String),
    /// The connection failed.
    #[error(transparent)]
    Connection(#[from] reqwest::Error),
    /// The path of a request through the gateway leads out of the scheduler's API.
    #[error("invalid path {0:?}: a name or ID must not contain \"..\"")]
    InvalidPath(String),
}

impl Error {
    /// Returns whether authentication failed (HTTP 401), in which case a retry cannot succeed.
    pub fn is_unauthorized(&self) -> bool {
        matches!(self, Error::NoAccount(_) | Error::WrongAccount { .. })
    }
}

/// Result with this crate's [`enum@Error`].
pub type Result<T, E = Error> = std::result::Result<T, E>;
