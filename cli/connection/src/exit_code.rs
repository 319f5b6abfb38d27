//! Maps errors to exit statuses and formats them for the user.

use crate::{credentials, sessions};
use std::fmt;
use tepui_operator_api::Error;

/// Failures that have their own exit status. Any other error exits with status 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FailureKind {
    /// Invalid command line or configuration.
    Usage,
    /// The task, framework, variable or other object does not exist.
    NotFound,
    /// No master is reachable, or no leader is elected.
    NoMaster,
    /// Part of a task's output was lost.
    OutputLost,
    /// An operation timed out.
    TimedOut,
    /// The task could not be started. The status follows the convention of shells and Docker.
    CannotRun,
    /// Interrupted by Ctrl-C.
    Interrupted,
}

impl FailureKind {
    /// Returns the process exit status.
    pub fn exit_status(self) -> u8 {
        match self {
            FailureKind::Usage => 2,
            FailureKind::NotFound => 3,
            FailureKind::NoMaster => 4,
            FailureKind::OutputLost => 123,
            FailureKind::TimedOut => 124,
            FailureKind::CannotRun => 125,
            FailureKind::Interrupted => 128 + 2,
        }
    }

    /// Creates an error of this kind.
    pub fn error(self, message: impl Into<String>) -> anyhow::Error {
        anyhow::Error::new(self.with_message(message))
    }

    /// Creates a value for [`anyhow::Context`] that adds this kind and a message to another error.
    pub fn with_message(self, message: impl Into<String>) -> ClassifiedError {
        ClassifiedError {
            kind: self,
            message: message.into(),
        }
    }

    /// Returns the kind of an error, if it has one.
    pub fn from_error(error: &anyhow::Error) -> Option<FailureKind> {
        if let Some(classified) = error.downcast_ref::<ClassifiedError>() {
            return Some(classified.kind);
        }
        match error.downcast_ref::<Error>() {
            Some(Error::Unreachable { .. } | Error::NoLeader(_)) => Some(FailureKind::NoMaster),
            _ => None,
        }
    }
}

/// Formats an error and its causes on one line, adding hints for connection and authentication
/// errors.
pub fn format_error(error: &anyhow::Error) -> String {
    let parts = error
        .chain()
        .map(|cause| match cause.downcast_ref::<Error>() {
            Some(Error::Unreachable { masters, .. }) if tepui_tls::is_wrong_name(cause) => format!(
                "the certificate of master {masters} is for other names; use one of them, or add this \
                 one to it (with --names of `tepui init` or `join`)"
            ),
            Some(Error::Unreachable { masters, .. }) if tepui_tls::is_tls_failure(cause) => format!(
                "master {masters} is running, but the TLS handshake failed; check the CA and the \
                 certificate in the context or the flags"
            ),
            Some(Error::Unreachable { .. }) => format!(
                "{cause}; is it running? (start one with `tepui local`, or select another with \
             --master or TEPUI_MASTER)"
            ),
            Some(Error::NoAccount(_)) => format!("{cause}: run `tepui login`, or {}", credentials::CREDENTIALS_HINT),
            Some(Error::WrongAccount { principal, .. }) if sessions::is_login_token(principal) => {
                format!("{cause}; sign in again with `tepui login`")
            }
            _ => cause.to_string(),
        });
    parts.collect::<Vec<_>>().join(": ")
}

/// An error message tagged with a [`FailureKind`].
#[derive(Debug)]
pub struct ClassifiedError {
    kind: FailureKind,
    message: String,
}

impl fmt::Display for ClassifiedError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for ClassifiedError {}

#[cfg(test)]
mod tests {
    use super::*;
    use anyhow::Context as _;

    #[test]
    fn kind_is_found_anywhere_in_error_chain() {
        let error = FailureKind::NotFound
            .error("no task")
            .context("while looking");
        assert_eq!(FailureKind::from_error(&error), Some(FailureKind::NotFound));
        let cause = std::io::Error::other("refused");
        let error =
            Err::<(), _>(cause).context(FailureKind::NoMaster.with_message("no master answers"));
        let error = error.context("--master").unwrap_err();
        assert_eq!(FailureKind::from_error(&error), Some(FailureKind::NoMaster));
        assert_eq!(format!("{error:#}"), "--master: no master answers: refused");
        assert_eq!(FailureKind::from_error(&anyhow::anyhow!("else")), None);
    }

    #[test]
    fn connection_errors_include_hints() {
        let wrap = |error: Error| anyhow::Error::new(error).context("tasks");
        let error = wrap(Error::NoAccount("master m:1".into()));
        let expected = format!(
            "tasks: master m:1 requires authentication: run `tepui login`, or {}",
            credentials::CREDENTIALS_HINT
        );
        assert_eq!(
            (format_error(&error), FailureKind::from_error(&error)),
            (expected, None)
        );
        let error = wrap(Error::Unreachable {
            masters: "m:1".into(),
            source: None,
        });
        assert!(format_error(&error).contains("m:1 is unreachable; is it running?"));
        assert_eq!(FailureKind::from_error(&error), Some(FailureKind::NoMaster));
        let error = wrap(Error::NoLeader("m:1: an election".into()));
        assert_eq!(
            format_error(&error),
            "tasks: no leader elected: m:1: an election"
        );
        assert_eq!(FailureKind::from_error(&error), Some(FailureKind::NoMaster));
    }
}
