//! What a command's failure means for a program: its exit status.

use crate::credentials;
use std::fmt;
use tepui_operator_api::Error;

/// Failures that programs tell apart. Any other ends in status 1, wrong usage in 2.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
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

impl Kind {
    /// The exit status.
    pub(crate) fn status(self) -> u8 {
        match self {
            Kind::Usage => 2,
            Kind::NotFound => 3,
            Kind::NoMaster => 4,
            Kind::OutputLost => 123,
            Kind::TimedOut => 124,
            Kind::CannotRun => 125,
            Kind::Interrupted => 128 + 2,
        }
    }

    /// An error of this kind.
    pub(crate) fn error(self, text: impl Into<String>) -> anyhow::Error {
        anyhow::Error::new(self.with(text))
    }

    /// To be used as the context of an error that it explains.
    pub(crate) fn with(self, text: impl Into<String>) -> Problem {
        Problem {
            kind: self,
            text: text.into(),
        }
    }

    /// Of an error, if it has one.
    pub(crate) fn of(error: &anyhow::Error) -> Option<Kind> {
        if let Some(it) = error.downcast_ref::<Problem>() {
            return Some(it.kind);
        }
        match error.downcast_ref::<Error>() {
            Some(Error::Unreachable { .. } | Error::NoLeader(_)) => Some(Kind::NoMaster),
            _ => None,
        }
    }
}

/// An error and its causes in one line, with what a person at a command line can do about them.
pub(crate) fn text(error: &anyhow::Error) -> String {
    let parts = error.chain().map(|it| match it.downcast_ref::<Error>() {
        Some(Error::Unreachable { .. }) => format!(
            "{it}; is it running? (`tepui local` starts one, --master or TEPUI_MASTER names another)"
        ),
        Some(Error::NoAccount(_)) => format!("{it}: {}", credentials::ADVICE),
        _ => it.to_string(),
    });
    parts.collect::<Vec<_>>().join(": ")
}

/// A sentence with its [`Kind`].
#[derive(Debug)]
pub(crate) struct Problem {
    kind: Kind,
    text: String,
}

impl fmt::Display for Problem {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.write_str(&self.text)
    }
}

impl std::error::Error for Problem {}

#[cfg(test)]
mod tests {
    use super::*;
    use anyhow::Context as _;

    #[test]
    fn the_kind_is_found_below_and_above_other_errors() {
        let error = Kind::NotFound.error("no task").context("while looking");
        assert_eq!(Kind::of(&error), Some(Kind::NotFound));
        let cause = std::io::Error::other("refused");
        let error = Err::<(), _>(cause).context(Kind::NoMaster.with("no master answers"));
        let error = error.context("--master").unwrap_err();
        assert_eq!(Kind::of(&error), Some(Kind::NoMaster));
        assert_eq!(format!("{error:#}"), "--master: no master answers: refused");
        assert_eq!(Kind::of(&anyhow::anyhow!("else")), None);
    }

    #[test]
    fn what_a_cluster_says_comes_with_advice() {
        let said = |error: Error| anyhow::Error::new(error).context("tasks");
        let error = said(Error::NoAccount("master m:1".into()));
        let expected = format!(
            "tasks: master m:1 asks for an account: {}",
            credentials::ADVICE
        );
        assert_eq!((text(&error), Kind::of(&error)), (expected, None));
        let error = said(Error::Unreachable {
            masters: "m:1".into(),
            source: None,
        });
        assert!(text(&error).contains("m:1 cannot be asked; is it running?"));
        assert_eq!(Kind::of(&error), Some(Kind::NoMaster));
        let error = said(Error::NoLeader("m:1: an election".into()));
        assert_eq!(text(&error), "tasks: no master leads: m:1: an election");
        assert_eq!(Kind::of(&error), Some(Kind::NoMaster));
    }
}
