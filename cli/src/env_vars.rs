//! Variables of an environment, as people write them: `NAME=VALUE`.

use crate::exit_code::Kind;
use anyhow::Result;

/// Reads what `--env` says. A name alone takes the value that it has here.
///
/// # Errors
/// There is no such variable here.
pub(crate) fn read(said: &str) -> Result<(String, String)> {
    let pair = said.split_once('=');
    let pair = pair.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let own = || Some((said.to_owned(), std::env::var(said).ok()?));
    pair.or_else(own).ok_or_else(|| {
        Kind::Usage.error(format!(
            "--env {said:?} is not of the form NAME=VALUE, and there is no such variable here"
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_variable_has_a_value_or_that_from_here() {
        let pair = |name: &str, value: &str| Some((name.to_owned(), value.to_owned()));
        assert_eq!(read("A=b=c").ok(), pair("A", "b=c"));
        assert_eq!(read("A=").ok(), pair("A", ""));
        let path = std::env::var("PATH").expect("a path");
        assert_eq!(read("PATH").ok(), pair("PATH", &path));
        assert!(read("NO_SUCH_VARIABLE").is_err());
    }
}
