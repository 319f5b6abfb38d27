//! Reads service and job definitions from a file or standard input. `tepui-spec-file` parses them.

use crate::exit_code::FailureKind;
use anyhow::{Context as _, Result};
use serde_json::Value;
use std::{io::Read as _, path::Path};
use tepui_spec_file::{Definitions, Diagnostic};

/// Maximum number of errors shown. More usually means one mistake repeated many times.
const MAX_SHOWN_ERRORS: usize = 50;

type Parse = fn(&[u8]) -> Result<Definitions, Vec<Diagnostic>>;

/// Reads one service or group, or an array of them. The path `-` means standard input.
pub(crate) fn read_services(path: &Path) -> Result<Value> {
    read(path, tepui_spec_file::parse_services)
}

/// Reads one job or an array of jobs. The path `-` means standard input.
pub(crate) fn read_jobs(path: &Path) -> Result<Value> {
    read(path, tepui_spec_file::parse_jobs)
}

/// Returns the time zone that `name` stands for, such as `Europe/Rome` for `Rome`.
pub(crate) fn resolve_zone(name: &str) -> Result<String> {
    tepui_spec_file::resolve_zone(name).map_err(|it| FailureKind::Usage.error(it))
}

fn read(path: &Path, parse: Parse) -> Result<Value> {
    let (name, bytes) = read_bytes("--file", path)?;
    let definitions = parse(&bytes).map_err(|it| refuse(&name, &it))?;
    warn(&name, &definitions.warnings);
    Ok(definitions.value)
}

/// Reads the file that `flag` names. Returns its name for messages, and its contents.
pub(crate) fn read_bytes(flag: &str, path: &Path) -> Result<(String, Vec<u8>)> {
    let (name, bytes) = match path.to_str() {
        Some("-") => {
            let mut bytes = Vec::new();
            let result = std::io::stdin().read_to_end(&mut bytes);
            ("standard input".to_owned(), result.map(|_| bytes))
        }
        _ => (path.display().to_string(), std::fs::read(path)),
    };
    let bytes = bytes.with_context(|| {
        FailureKind::Usage.with_message(format!("cannot read {flag}={}", path.display()))
    })?;
    Ok((name, bytes))
}

/// Prints warnings about the file `name`.
pub(crate) fn warn(name: &str, warnings: &[Diagnostic]) {
    for warning in warnings {
        eprintln!("tepui: warning: {name}: {warning}");
    }
}

/// Returns the usage error for the errors in the file `name`.
pub(crate) fn refuse(name: &str, errors: &[Diagnostic]) -> anyhow::Error {
    FailureKind::Usage.error(report(name, errors))
}

fn report(name: &str, errors: &[Diagnostic]) -> String {
    if let [error] = errors {
        return format!("{name}: {error}");
    }
    let shown = errors.iter().take(MAX_SHOWN_ERRORS);
    let mut lines = vec![format!("{name} has {} errors:", errors.len())];
    lines.extend(shown.map(ToString::to_string));
    if errors.len() > MAX_SHOWN_ERRORS {
        lines.push(format!("and {} more", errors.len() - MAX_SHOWN_ERRORS));
    }
    lines.join("\n  ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refused_file_is_a_usage_error_that_names_every_mistake() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "id: /web\ncpu: 1\nreplicas: 2\n").unwrap();
        let error = read_services(file.path()).unwrap_err();
        assert_eq!(FailureKind::from_error(&error), Some(FailureKind::Usage));
        let expected = format!(
            "{} has 2 errors:\n  line 2: unknown key \"cpu\"; did you mean \"cpus\"?\n  \
             line 3: unknown key \"replicas\"; did you mean \"instances\"?",
            file.path().display()
        );
        assert_eq!(error.to_string(), expected);
    }
}
