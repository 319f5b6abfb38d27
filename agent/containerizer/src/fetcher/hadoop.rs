//! `hdfs`, `s3a` and all other URIs that the `hadoop` client can read.
//!
//! The client prints the file (`fs -cat`) instead of storing it (`fs -copyToLocal`, as in Mesos),
//! so the size limits and the stall timeout apply, and it needs no access to the cache.

use super::program::Program;
use crate::{uri_redaction::redact_uri, users::User};
use std::path::{Path, PathBuf};

const INHERITED_VARIABLES: &[&str] = &["HADOOP_", "JAVA_HOME", "KRB5", "AWS_", "LANG", "LC_"];

/// A file to fetch with the Hadoop client.
pub(super) struct HadoopFile {
    client: PathBuf,
    uri: String,
    user: Option<User>,
}

impl HadoopFile {
    pub fn new(hadoop_home: Option<&Path>, uri: &str, user: Option<&User>) -> HadoopFile {
        let variable = std::env::var_os("HADOOP_HOME").filter(|it| !it.is_empty());
        let home = hadoop_home.or(variable.as_ref().map(Path::new));
        // The client starts in another working directory.
        let client = home.map(|it| it.join("bin/hadoop"));
        let client = client.map(|it| std::path::absolute(&it).unwrap_or(it));
        HadoopFile {
            client: client.unwrap_or_else(|| "hadoop".into()),
            uri: uri.to_owned(),
            user: user.cloned(),
        }
    }

    /// Returns the program that prints the file.
    pub fn download(&self) -> Program {
        self.program("-cat")
    }

    /// Returns the size that `fs -du` reports.
    pub async fn size(&self) -> Option<u64> {
        parse_size(&self.program("-du").text().await?)
    }

    fn program(&self, command: &str) -> Program {
        Program {
            path: self.client.clone(),
            arguments: ["fs", command, &self.uri].map(str::to_owned).into(),
            stdin: String::new(),
            inherited_variables: INHERITED_VARIABLES,
            user: self.user.clone(),
            remedy: "schemes other than http, https, ftp, ftps and file need the Hadoop client: \
                     set --hadoop_home or HADOOP_HOME on the agent, or add hadoop to its PATH",
            secrets: passwords(&self.uri),
        }
    }
}

/// Parses the output of `fs -du` for one file: the size, since Hadoop 2.8 the size of all replicas,
/// and the URI.
fn parse_size(output: &str) -> Option<u64> {
    let mut lines = output.lines();
    lines.find_map(|it| it.split_whitespace().next()?.parse().ok())
}

/// Returns the spellings of the URI's password, which the client repeats in its errors.
fn passwords(uri: &str) -> Vec<String> {
    let has_credentials = redact_uri(uri).contains("://***");
    let rest = uri.split_once("://").filter(|_| has_credentials);
    let password = rest.and_then(|(_, rest)| Some(rest.rsplit_once('@')?.0.split_once(':')?.1));
    // The last `@` may belong to the path.
    let parts = password.into_iter().flat_map(|it| it.split('@'));
    let spellings = parts.filter(|it| !it.is_empty()).flat_map(|it| {
        let decoded = percent_encoding::percent_decode_str(it).decode_utf8_lossy();
        [it.to_owned(), decoded.into_owned()]
    });
    spellings.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn size_is_the_first_column_of_old_and_new_clients() {
        assert_eq!(parse_size("12  hdfs://h/a\n"), Some(12));
        assert_eq!(parse_size("2024-01-02 WARN\n12  36  /a\n"), Some(12));
        assert_eq!(parse_size("\n"), None);
    }

    #[test]
    fn password_is_found_with_and_without_escapes() {
        assert_eq!(passwords("s3n://key:a%2Fb@bucket/c"), ["a%2Fb", "a/b"]);
        assert_eq!(passwords("s3n://key:a/b@bucket/c"), ["a/b", "a/b"]);
        assert!(passwords("hdfs://h:8020/a@1").is_empty());
    }
}
