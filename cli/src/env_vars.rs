//! Parses environment variables given as `NAME=VALUE`.

use crate::exit_code::FailureKind;
use anyhow::Result;

/// Parses an `--env` argument. A bare name takes its value from this process's environment.
///
/// # Errors
/// A bare name is not set in the environment.
pub(crate) fn parse_env_var(argument: &str) -> Result<(String, String)> {
    let pair = argument.split_once('=');
    let pair = pair.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let inherited = || Some((argument.to_owned(), std::env::var(argument).ok()?));
    pair.or_else(inherited).ok_or_else(|| {
        FailureKind::Usage.error(format!(
            "invalid --env {argument:?}: expected NAME=VALUE, or the name of a variable set in \
             the current environment"
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_assignment_or_inherits_value() {
        let pair = |name: &str, value: &str| Some((name.to_owned(), value.to_owned()));
        assert_eq!(parse_env_var("A=b=c").ok(), pair("A", "b=c"));
        assert_eq!(parse_env_var("A=").ok(), pair("A", ""));
        let path = std::env::var("PATH").expect("PATH is set");
        assert_eq!(parse_env_var("PATH").ok(), pair("PATH", &path));
        assert!(parse_env_var("NO_SUCH_VARIABLE").is_err());
    }
}
