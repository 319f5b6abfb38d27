//! Decides from a URI's scheme how it is fetched.

use std::path::{Path, PathBuf};
use url::Url;

/// The location of a file to fetch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Source {
    Http(Url),
    Ftp(Url),
    /// As in Mesos, every other scheme is left to the Hadoop client.
    Hadoop(String),
    Local(PathBuf),
}

/// Returns whether a URI names anything but a file on this host.
pub(crate) fn is_remote(value: &str) -> bool {
    let scheme = value.trim_start().split_once("://").map(|it| it.0);
    scheme.is_some_and(|it| is_scheme(it) && !it.eq_ignore_ascii_case("file"))
}

/// Returns whether `text` is a scheme as in RFC 3986. A program never takes one for an option.
fn is_scheme(text: &str) -> bool {
    let is_allowed = |it: char| it.is_ascii_alphanumeric() || "+-.".contains(it);
    text.starts_with(|it: char| it.is_ascii_alphabetic()) && text.chars().all(is_allowed)
}

impl Source {
    pub fn parse(value: &str, frameworks_home: Option<&Path>) -> Result<Source, String> {
        let value = value.trim_start();
        let Some((scheme, rest)) = value.split_once("://") else {
            return match frameworks_home {
                _ if value.starts_with('/') => Ok(Source::Local(value.into())),
                Some(home) => Ok(Source::Local(home.join(value))),
                None => Err("a relative path needs --frameworks_home on the agent".into()),
            };
        };
        let url = || Url::parse(value).map_err(|error| format!("invalid URL: {error}"));
        match scheme.to_ascii_lowercase().as_str() {
            "http" | "https" => url().map(Source::Http),
            "ftp" | "ftps" => url().map(Source::Ftp),
            // Both `file:///path` and `file://localhost/path` refer to this host.
            "file" => match rest.strip_prefix("localhost").unwrap_or(rest) {
                path if path.starts_with('/') => Ok(Source::Local(path.into())),
                _ => Err("a file URI must name an absolute path on this agent".into()),
            },
            _ if !is_scheme(scheme) => {
                Err("invalid scheme; use one such as https or hdfs, or an absolute path".into())
            }
            // The client would concatenate all files that match.
            _ if has_wildcard(rest) => {
                Err("a Hadoop URI must name one file, without *, ?, [ or {".into())
            }
            _ => Ok(Source::Hadoop(value.to_owned())),
        }
    }
}

fn has_wildcard(authority_and_path: &str) -> bool {
    let path = authority_and_path.split_once('/').map(|it| it.1);
    path.is_some_and(|it| it.contains(['*', '?', '[', '{']))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scheme_selects_the_source() {
        let parse = |value| Source::parse(value, Some(Path::new("/home")));
        for value in ["ftp://h/a", " FTPS://h/a"] {
            assert!(matches!(parse(value), Ok(Source::Ftp(_))), "{value}");
            assert!(is_remote(value), "{value}");
        }
        for value in [
            "hdfs:///a",
            "hdfs://[::1]:8020/a",
            "hftp://h/a",
            "s3://b/a",
            "s3a://b/a",
            "s3n://b/a",
            "gs://b/a",
        ] {
            assert_eq!(parse(value), Ok(Source::Hadoop(value.into())));
            assert!(is_remote(value), "{value}");
        }
        for value in ["/home/a", "a", "FILE:///home/a", "file://localhost/home/a"] {
            assert_eq!(parse(value), Ok(Source::Local("/home/a".into())));
            assert!(!is_remote(value), "{value}");
        }
        for (value, cause) in [
            ("-Dfs=hdfs://h/a", "invalid scheme"),
            ("jar:file:///a", "invalid scheme"),
            ("://a", "invalid scheme"),
            ("hdfs://h/part-*", "one file"),
            ("ftp://h:port/a", "invalid URL"),
            ("file://h/a", "absolute path"),
        ] {
            assert!(parse(value).is_err_and(|it| it.contains(cause)), "{value}");
        }
    }
}
