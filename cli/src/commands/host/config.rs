//! Reads and writes one flag in a server's configuration, and leaves the rest as it is.
//!
//! DNS and the balancer have their flags in one variable of their environment file. The other
//! servers have a file for each flag, which a variable of the flag's name overrides.

use super::{
    files::{self, Readers},
    units::Unit,
};
use anyhow::{Context as _, Result};
use std::os::unix::fs::PermissionsExt as _;

const FLAGS_VARIABLE: &str = "TEPUI_FLAGS";

/// Returns the value that a server would start with. A switch of DNS or the balancer has an empty one.
pub(super) fn read(unit: Unit, flag: &str) -> Result<Option<String>> {
    let environment = files::read(&unit.environment_file())?.unwrap_or_default();
    if !unit.has_flag_files() {
        let arguments = parse_arguments(&environment).with_context(|| not_editable(unit))?;
        let named = arguments.iter().filter(|argument| argument.name == flag);
        let values: Vec<&str> = named.map(|argument| argument.value).collect();
        return Ok((!values.is_empty()).then(|| values.join(",")));
    }
    if let Some(value) = variable(&environment, &format!("TEPUI_{}", flag.to_uppercase())) {
        return Ok(Some(value.to_owned()));
    }
    let dir = unit.config_path();
    for (prefix, value) in [("?", "true"), ("?no-", "false")] {
        if files::exists(&format!("{dir}/{prefix}{flag}")) {
            return Ok(Some(value.to_owned()));
        }
    }
    let text = files::read(&format!("{dir}/{flag}"))?;
    Ok(text.map(|text| text.strip_suffix('\n').unwrap_or(&text).to_owned()))
}

/// Sets a flag, or removes it if `value` is `None`.
pub(super) fn write(unit: Unit, flag: &str, value: Option<&str>) -> Result<()> {
    if unit.has_flag_files() {
        let path = format!("{}/{flag}", unit.config_path());
        return match value {
            // It may hold a password.
            Some(value) => files::write(&path, &format!("{value}\n"), unit.readers()).map(drop),
            None => files::remove(path.as_ref()),
        };
    }
    let path = unit.environment_file();
    let environment = files::read(&path)?.unwrap_or_default();
    let edited = with_argument(&environment, flag, value).with_context(|| not_editable(unit))?;
    let mode = std::fs::metadata(&path).map(|file| file.permissions().mode());
    let readers = match mode {
        Ok(mode) if mode & 0o004 == 0 => Readers::Root,
        _ => Readers::Everyone,
    };
    files::write(&path, &edited, readers).map(drop)
}

fn not_editable(unit: Unit) -> String {
    format!(
        "{FLAGS_VARIABLE} in {} is more than a line of plain flags, so edit it yourself",
        unit.environment_file()
    )
}

fn assigned<'a>(line: &'a str, name: &str) -> Option<&'a str> {
    let value = line.trim().strip_prefix(name)?.strip_prefix('=')?;
    let unquote = |quote: char| value.strip_prefix(quote)?.strip_suffix(quote);
    Some(unquote('"').or(unquote('\'')).unwrap_or(value))
}

/// Returns a variable of an environment file. As in systemd, the last assignment counts.
fn variable<'a>(environment: &'a str, name: &str) -> Option<&'a str> {
    let mut lines = environment.lines().rev();
    lines.find_map(|line| assigned(line, name))
}

/// `--name`, `--name=value` or `--name value`.
struct Argument<'a> {
    name: String,
    value: &'a str,
    /// As it is written.
    text: String,
}

/// Returns `None` if the variable has anything that an edit could damage.
fn parse_arguments(environment: &str) -> Option<Vec<Argument<'_>>> {
    let line = variable(environment, FLAGS_VARIABLE).unwrap_or_default();
    if line.contains(['"', '\'', '\\']) {
        return None;
    }
    let (mut words, mut arguments) = (line.split_whitespace().peekable(), Vec::new());
    while let Some(word) = words.next() {
        let flag = word.strip_prefix("--")?;
        let (name, value, text) = match flag.split_once('=') {
            Some((name, value)) => (name, value, word.to_owned()),
            None => match words.next_if(|next| !next.starts_with("--")) {
                Some(value) => (flag, value, format!("{word} {value}")),
                None => (flag, "", word.to_owned()),
            },
        };
        let name = name.replace('-', "_");
        arguments.push(Argument { name, value, text });
    }
    Some(arguments)
}

/// Returns the word that passes a flag to DNS or the balancer.
pub(super) fn argument(flag: &str, value: &str) -> String {
    if value.is_empty() {
        format!("--{flag}")
    } else {
        format!("--{flag}={value}")
    }
}

fn with_argument(environment: &str, flag: &str, value: Option<&str>) -> Option<String> {
    let arguments = parse_arguments(environment)?.into_iter();
    let others = arguments.filter(|argument| argument.name != flag);
    let mut words: Vec<String> = others.map(|argument| argument.text).collect();
    words.extend(value.map(|value| argument(flag, value)));
    let assignment = format!("{FLAGS_VARIABLE}=\"{}\"", words.join(" "));
    let mut lines: Vec<&str> = environment.lines().collect();
    let is_assignment = |line: &&str| assigned(line, FLAGS_VARIABLE).is_some();
    match lines.iter().rposition(is_assignment) {
        Some(index) => lines[index] = &assignment,
        None => lines.push(&assignment),
    }
    Some(lines.join("\n") + "\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_edit_changes_only_its_own_flag() {
        let file = |flags: &str| format!("# ours\nTEPUI_FLAGS=\"{flags}\"\nOTHER=1\n");
        let before = file("--group=a --ssl-certs /certs --http2 --group b");
        for (flag, value, after) in [
            ("group", Some("c"), "--ssl-certs /certs --http2 --group=c"),
            ("ssl_certs", None, "--group=a --http2 --group b"),
            (
                "http2",
                Some(""),
                "--group=a --ssl-certs /certs --group b --http2",
            ),
        ] {
            assert_eq!(with_argument(&before, flag, value), Some(file(after)));
        }
        let added = with_argument("A=1", "vip", Some("10.0.0.100/24"));
        assert_eq!(added.unwrap(), "A=1\nTEPUI_FLAGS=\"--vip=10.0.0.100/24\"\n");
    }

    #[test]
    fn a_variable_with_quotes_or_further_lines_is_not_edited() {
        for line in ["\"--name 'a b'\"", "\"--http2 \\\n --group=a\"", "-v"] {
            assert_eq!(
                with_argument(&format!("TEPUI_FLAGS={line}"), "group", None),
                None
            );
        }
    }
}
