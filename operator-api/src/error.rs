//! What can go wrong between an operator and the cluster.

use reqwest::StatusCode;

/// Why there is no answer, or none that can be used.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A master or an agent was named in a way that no connection can be made of.
    #[error("invalid address {address:?}: expected host:port")]
    InvalidAddress {
        /// As it was given.
        address: String,
        /// What is wrong with it.
        source: url::ParseError,
    },
    /// None of the masters can be reached.
    #[error("master {masters} is unreachable")]
    Unreachable {
        /// All that were tried, separated by commas.
        masters: String,
        /// Why the last one could not; nothing when none was named.
        source: Option<reqwest::Error>,
    },
    /// Masters answer, but none of them leads.
    #[error("no leader elected: {0}")]
    NoLeader(String),
    /// A master or an agent asks for an account, and we have none.
    #[error("{0} requires authentication")]
    NoAccount(String),
    /// A master or an agent does not know the account, or its secret is another one.
    #[error("{host} rejected the credentials of principal {principal:?} ({said})")]
    WrongAccount {
        /// Who does not.
        host: String,
        /// Our name.
        principal: String,
        /// Its words.
        said: String,
    },
    /// A question that has no answer there.
    #[error("{path} returned {status}: {said}")]
    Unanswered {
        /// What was asked.
        path: String,
        /// Of the answer.
        status: StatusCode,
        /// The master's words.
        said: String,
    },
    /// The master does not do what it was told.
    #[error("{said}")]
    Refused {
        /// Of the answer.
        status: StatusCode,
        /// The master's words.
        said: String,
    },
    /// Something else answers there than a master.
    #[error("{path} did not return valid JSON")]
    NotJson {
        /// What was asked.
        path: String,
        /// What is wrong with the answer.
        source: serde_json::Error,
    },
    /// An answer lacks a list that it should have.
    #[error("the response has no {0:?} array")]
    Missing(String),
    /// The master does not know the agent, or not any more.
    #[error("agent {0} is not registered with the master")]
    NotRegistered(String),
    /// The master does not say where the agent listens.
    #[error("the master reports no address for agent {0}")]
    NoAddress(String),
    /// The files of certificates cannot be used.
    #[error("invalid TLS configuration")]
    Tls(#[from] tepui_tls::Error),
    /// It is spoken to in TLS, and does not speak it.
    #[error("master {0} does not speak TLS: enable TLS on the master, or connect without TLS")]
    ClearText(String),
    /// The connection failed.
    #[error(transparent)]
    Connection(#[from] reqwest::Error),
}

impl Error {
    /// Whether somebody did not admit us: asking again is of no use.
    pub fn is_unauthorized(&self) -> bool {
        matches!(self, Error::NoAccount(_) | Error::WrongAccount { .. })
    }
}

/// Result with this crate's [`enum@Error`].
pub type Result<T, E = Error> = std::result::Result<T, E>;
