//! Formats an error and its chain of sources as one string, for logs and client responses. By
//! convention, an error names the failed action and its sources give the cause.

use std::error::Error;

/// Formats an error and its sources, outermost first, separated by colons. A source is skipped if
/// the message already ends with it.
///
/// ```
/// # use std::{error::Error, fmt, io};
/// # #[derive(Debug)]
/// # struct Open(io::Error);
/// # impl fmt::Display for Open {
/// #     fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result { f.write_str("open the log") }
/// # }
/// # impl Error for Open {
/// #     fn source(&self) -> Option<&(dyn Error + 'static)> { Some(&self.0) }
/// # }
/// let error = Open(io::Error::other("the disk is full"));
/// assert_eq!(tepui_errors::chain(&error), "open the log: the disk is full");
/// ```
pub fn chain(error: &dyn Error) -> String {
    let mut message = error.to_string();
    let mut next = error.source();
    while let Some(cause) = next {
        let cause_message = cause.to_string();
        if !message.ends_with(&cause_message) {
            message.push_str(": ");
            message.push_str(&cause_message);
        }
        next = cause.source();
    }
    message
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fmt;

    #[derive(Debug)]
    struct ChainedError(&'static str, Option<Box<ChainedError>>);

    impl fmt::Display for ChainedError {
        fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str(self.0)
        }
    }

    impl Error for ChainedError {
        fn source(&self) -> Option<&(dyn Error + 'static)> {
            self.1.as_deref().map(|it| it as _)
        }
    }

    fn format_chain(messages: &[&'static str]) -> String {
        let link = |cause, message: &&'static str| Some(Box::new(ChainedError(message, cause)));
        chain(&*messages.iter().rev().fold(None, link).unwrap())
    }

    #[test]
    fn each_cause_appears_once() {
        assert_eq!(format_chain(&["fetch"]), "fetch");
        assert_eq!(
            format_chain(&["fetch", "connect", "refused"]),
            "fetch: connect: refused"
        );
        assert_eq!(
            format_chain(&["fetch: refused", "refused"]),
            "fetch: refused"
        );
        assert_eq!(format_chain(&["a", "", "b"]), "a: b");
    }
}
