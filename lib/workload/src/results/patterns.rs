//! The patterns of a job's `outputs`.

use globset::{Glob, GlobBuilder, GlobSet};
use std::path::Path;

/// The most patterns of one job.
pub const MAX_PATTERNS: usize = 20;
const MAX_PATTERN_BYTES: usize = 200;

/// Why a job's `outputs` cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidPattern {
    /// There are more than [`MAX_PATTERNS`].
    #[error("has more than {MAX_PATTERNS} patterns; name a directory instead of its files")]
    TooMany,
    /// A pattern is empty, too long, or not on one line.
    #[error("a pattern must have 1 to {MAX_PATTERN_BYTES} bytes, and no control characters")]
    Unreadable,
    /// A pattern leaves the working directory.
    #[error(
        "{0:?} is outside the working directory; use a relative path without '..', such as results/*.csv"
    )]
    Outside(String),
    /// A bracket or brace is not closed within its part of the path.
    #[error(
        "{pattern:?} is not a valid pattern: {reason}; put a backslash before a literal character"
    )]
    Syntax {
        /// The pattern as it was given.
        pattern: String,
        /// What is wrong with it.
        reason: String,
    },
}

/// Selects files by their relative paths. A pattern that matches a directory selects all below it.
#[derive(Clone, Debug)]
pub struct OutputPatterns {
    selected: GlobSet,
    /// The directories above what is selected.
    parents: GlobSet,
}

impl OutputPatterns {
    /// Compiles the patterns. Without any, everything is selected.
    ///
    /// # Errors
    /// One of them is invalid.
    pub fn new(patterns: &[String]) -> Result<OutputPatterns, InvalidPattern> {
        if patterns.len() > MAX_PATTERNS {
            return Err(InvalidPattern::TooMany);
        }
        let everything = [".".to_owned()];
        let patterns = match patterns {
            [] => &everything,
            given => given,
        };
        let (mut selected, mut parents) = (Vec::new(), Vec::new());
        for pattern in patterns {
            let parts = split(pattern)?;
            for length in 1..parts.len() {
                parents.push(compile(pattern, &parts[..length].join("/"))?);
            }
            selected.push(compile(pattern, &parts.join("/"))?);
        }
        let combine = |globs| GlobSet::new(globs).map_err(|_| InvalidPattern::TooMany);
        Ok(OutputPatterns {
            selected: combine(selected)?,
            parents: combine(parents)?,
        })
    }

    /// Returns whether a file is an output, or a directory holds only outputs.
    pub fn selects(&self, path: &Path) -> bool {
        let mut ancestors = path.ancestors();
        ancestors.any(|path| !path.as_os_str().is_empty() && self.selected.is_match(path))
    }

    /// Returns whether a directory may hold outputs.
    pub fn may_select_below(&self, dir: &Path) -> bool {
        self.parents.is_match(dir) || self.selects(dir)
    }
}

/// Returns the parts of a pattern between its slashes.
fn split(pattern: &str) -> Result<Vec<&str>, InvalidPattern> {
    if !(1..=MAX_PATTERN_BYTES).contains(&pattern.len()) || pattern.contains(char::is_control) {
        return Err(InvalidPattern::Unreadable);
    }
    let mut parts: Vec<&str> = pattern.split('/').collect();
    if pattern.starts_with('/') || pattern.starts_with("~/") || parts.contains(&"..") {
        return Err(InvalidPattern::Outside(pattern.to_owned()));
    }
    parts.retain(|part| !matches!(*part, "" | "."));
    Ok(if parts.is_empty() { vec!["*"] } else { parts })
}

fn compile(pattern: &str, part: &str) -> Result<Glob, InvalidPattern> {
    let glob = GlobBuilder::new(part).literal_separator(true).build();
    glob.map_err(|error| InvalidPattern::Syntax {
        pattern: pattern.to_owned(),
        reason: error.kind().to_string(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn patterns(texts: &[&str]) -> Result<OutputPatterns, InvalidPattern> {
        let texts: Vec<String> = texts.iter().map(|text| (*text).to_owned()).collect();
        OutputPatterns::new(&texts)
    }

    #[test]
    fn patterns_select_files_and_whole_directories() {
        let given = ["*.csv", "./plots/", "runs/*/best.{pt,json}", "a/**/log"];
        let patterns = patterns(&given).unwrap();
        for (path, expected) in [
            ("table.csv", true),
            (".hidden.csv", true),
            ("data/table.csv", false),
            ("plots/deep/one.png", true),
            ("runs/7/best.pt", true),
            ("runs/7/8/best.pt", false),
            ("a/log", true),
            ("a/b/c/log", true),
        ] {
            assert_eq!(patterns.selects(Path::new(path)), expected, "{path}");
        }
        for (dir, expected) in [
            ("venv", false),
            ("plots/deep", true),
            ("runs", true),
            ("runs/7", true),
            ("runs/7/8", false),
            ("a", true),
            ("a/b/c", true),
        ] {
            assert_eq!(patterns.may_select_below(Path::new(dir)), expected, "{dir}");
        }
    }

    #[test]
    fn no_pattern_or_a_dot_selects_everything() {
        for given in [&[][..], &["."], &["./"], &["**"]] {
            assert!(patterns(given).unwrap().selects(Path::new("a/.b/c")));
        }
    }

    #[test]
    fn patterns_that_could_never_match_are_refused() {
        for (pattern, expected) in [
            ("/data/out", "outside the working directory"),
            ("~/out", "outside the working directory"),
            ("a/../../b", "outside the working directory"),
            ("", "1 to 200 bytes"),
            ("a\nb", "control characters"),
            ("out[0-9", "not a valid pattern"),
            ("{a/b,c}", "not a valid pattern"),
        ] {
            let error = patterns(&[pattern]).unwrap_err().to_string();
            assert!(error.contains(expected), "{pattern}: {error}");
        }
        let error = patterns(&["a"; MAX_PATTERNS + 1]).unwrap_err();
        assert_eq!(error, InvalidPattern::TooMany);
    }
}
