//! Errors as people read them. An error names what failed, and its sources say why; here they
//! become one text, for logs and for clients.

use std::error::Error;

/// An error with its causes, outermost first, separated by colons. Some errors end with their
/// cause already: it is not said twice.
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
