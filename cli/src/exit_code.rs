//! What a command's failure means for a program: its exit status.

use crate::credentials;
use std::fmt;
use tepui_operator_api::Error;

/// Failures that programs tell apart. Any other ends in status 1, wrong usage in 2.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FailureKind {
    /// The words of the command line make no sense.
    Usage,
    /// There is no such task, framework or variable.
    NotFound,
    /// No master answers, or none leads.
    NoMaster,
    /// A part of a task's output is gone.
    OutputLost,
    /// Something did not happen in time.
    TimedOut,
    /// The task could not be run at all, as shells and Docker have it.
    CannotRun,
    /// Ctrl-C.
    Interrupted,
}

impl FailureKind {
    /// The exit status.
    pub(crate) fn exit_status(self) -> u8 {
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

    /// An error of this kind.
    pub(crate) fn error(self, message: impl Into<String>) -> anyhow::Error {
        anyhow::Error::new(self.with_message(message))
    }

    /// To be used as the context of an error that it explains.
    pub(crate) fn with_message(self, message: impl Into<String>) -> ClassifiedError {
        ClassifiedError {
            kind: self,
            message: message.into(),
        }
    }

    /// Of an error, if it has one.
    pub(crate) fn from_error(error: &anyhow::Error) -> Option<FailureKind> {
        if let Some(classified) = error.downcast_ref::<ClassifiedError>() {
            return Some(classified.kind);
        }
        match error.downcast_ref::<Error>() {
            Some(Error::Unreachable { .. } | Error::NoLeader(_)) => Some(FailureKind::NoMaster),
            _ => None,
        }
    }
}

/// An error and its causes in one line, with what a person at a command line can do about them.
pub(crate) fn format_error(error: &anyhow::Error) -> String {
    let parts = error
        .chain()
        .map(|cause| match cause.downcast_ref::<Error>() {
            Some(Error::Unreachable { .. }) => format!(
                "{cause}; is it running? (start one with `tepui local`, or select another with \
             --master or TEPUI_MASTER)"
            ),
            Some(Error::NoAccount(_)) => format!("{cause}: {}", credentials::CREDENTIALS_HINT),
            _ => cause.to_string(),
        });
    parts.collect::<Vec<_>>().join(": ")
}

/// A sentence with its [`Kind`].
#[derive(Debug)]
pub(crate) struct ClassifiedError {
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
            "tasks: master m:1 requires authentication: {}",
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
