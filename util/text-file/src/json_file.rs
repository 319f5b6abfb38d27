//! JSON configuration files, with the line of each value for error messages.

use crate::json::{string_length, strip_json_comments};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// Invalid JSON. The message quotes keys, but never a value.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line}, column {column}: invalid JSON: {reason}")]
pub struct JsonError {
    /// The line, counted from 1.
    pub line: usize,
    /// The column, counted from 1.
    pub column: usize,
    /// The cause.
    pub reason: String,
}

/// A parsed JSON file.
#[derive(Debug, Clone)]
pub struct JsonFile {
    /// The file's content.
    pub value: Value,
    lines: BTreeMap<String, usize>,
}

impl JsonFile {
    /// Parses JSON with comments. A key that occurs twice in an object is an error, because one of
    /// its values would be lost.
    pub fn parse(text: &str) -> Result<JsonFile, JsonError> {
        let text = strip_json_comments(text);
        let value = serde_json::from_str(&text).map_err(|error| syntax_error(&text, &error))?;
        let lines = index_lines(&text)?;
        Ok(JsonFile { value, lines })
    }

    /// Returns the line of the value at a path such as `rules[0].users`, or of its nearest ancestor
    /// if there is no such value.
    pub fn line(&self, mut path: &str) -> usize {
        loop {
            match (self.lines.get(path), path.rfind(['.', '['])) {
                (Some(line), _) => return *line,
                (None, Some(end)) => path = &path[..end],
                (None, None) => return 1,
            }
        }
    }

    /// Returns the path of a value that is missing from `understood`: what a lenient decoder made
    /// of the file, encoded again. `null` and empty arrays do not count.
    pub fn find_dropped(&self, understood: &Value) -> Option<String> {
        find_dropped(&self.value, understood, String::new())
    }
}

fn find_dropped(given: &Value, understood: &Value, path: String) -> Option<String> {
    match (given, understood) {
        (Value::Null, _) => None,
        (Value::Array(items), _) => items.iter().enumerate().find_map(|(index, item)| {
            find_dropped(item, &understood[index], format!("{path}[{index}]"))
        }),
        (_, Value::Null) => Some(path),
        // A single value may stand for a list of one.
        (_, Value::Array(_)) => find_dropped(given, &understood[0], path),
        (Value::Object(fields), _) => fields
            .iter()
            .find_map(|(key, it)| find_dropped(it, &understood[key], child_path(&path, key))),
        _ => None,
    }
}

fn child_path(parent: &str, key: &str) -> String {
    match parent {
        "" => key.to_owned(),
        _ => format!("{parent}.{key}"),
    }
}

fn syntax_error(text: &str, error: &serde_json::Error) -> JsonError {
    let (line, column) = (error.line(), error.column());
    let found = text.lines().nth(line.saturating_sub(1));
    let found = found.and_then(|it| it.get(column.saturating_sub(1)..)?.chars().next());
    let message = error.to_string();
    let reason = match found {
        _ if text.trim().is_empty() => "there is no content",
        Some('\'') => "strings need straight double quotes (\")",
        _ => found
            .and_then(crate::pasted_character_hint)
            .unwrap_or_else(|| message.split(" at line ").next().unwrap_or_default()),
    };
    JsonError {
        line,
        column,
        reason: reason.to_owned(),
    }
}

/// An object or array whose end has not been reached yet.
enum Open {
    Object { keys: BTreeSet<String> },
    Array { index: usize },
}

/// Returns the line of each path in valid JSON.
fn index_lines(text: &str) -> Result<BTreeMap<String, usize>, JsonError> {
    let mut lines = BTreeMap::new();
    let mut open: Vec<(String, Open)> = Vec::new();
    let mut path = String::new();
    // A string cannot span lines.
    for (line, line_text) in (1..).zip(text.lines()) {
        let mut rest = line_text.trim_start();
        while let Some(first) = rest.chars().next() {
            let length = match first {
                '"' => string_length(rest),
                _ => first.len_utf8(),
            };
            match (first, open.last_mut()) {
                ('}' | ']', _) => drop(open.pop()),
                (',', Some((_, Open::Array { index }))) => *index += 1,
                // An object's own path is current until a key is read.
                (',', Some((parent, Open::Object { .. }))) => path.clone_from(parent),
                ('"', Some((parent, Open::Object { keys }))) if path == *parent => {
                    let key: String = serde_json::from_str(&rest[..length]).unwrap_or_default();
                    path = child_path(parent, if key.is_empty() { "\"\"" } else { &key });
                    lines.insert(path.clone(), line);
                    if !keys.insert(key) {
                        return Err(JsonError {
                            line,
                            column: line_text.len() - rest.len() + 1,
                            reason: format!("the key {path} occurs twice; merge or remove one"),
                        });
                    }
                }
                (_, Some((parent, Open::Array { index }))) => {
                    path = format!("{parent}[{index}]");
                    lines.entry(path.clone()).or_insert(line);
                }
                _ => {}
            }
            let keys = BTreeSet::new();
            match first {
                '{' => open.push((path.clone(), Open::Object { keys })),
                '[' => open.push((path.clone(), Open::Array { index: 0 })),
                _ => {}
            }
            rest = rest[length..].trim_start();
        }
    }
    Ok(lines)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn paths_have_their_lines() {
        let text =
            "// top\n{\"a\": [\n{\"b\": \"b\"},\n{\"b\": [1,\n2]}],\n\"c\": \"{\", \"\": \"\"}";
        let file = JsonFile::parse(text).unwrap();
        let paths = ["a", "a[0].b", "a[1]", "a[1].b[1]", "a[1].x", "c", "x"];
        assert_eq!(paths.map(|it| file.line(it)), [2, 3, 4, 5, 4, 6, 1]);
    }

    #[test]
    fn errors_name_the_line_and_cause() {
        for (text, line, cause) in [
            (
                "{\"a\": [{\"b\": 1,\n\"\\u0062\": 2}]}",
                2,
                "a[0].b occurs twice",
            ),
            ("{\"a\": 1,\n}", 2, "trailing comma"),
            ("```json\n{}\n```", 1, "code fence"),
            ("{\n\u{201c}a\u{201d}: 1}", 2, "straight double quotes"),
            ("{'a': 1}", 1, "straight double quotes"),
            ("// nothing", 1, "no content"),
        ] {
            let error = JsonFile::parse(text).unwrap_err();
            assert_eq!(error.line, line, "{text}");
            assert!(error.reason.contains(cause), "{text}: {error}");
        }
    }

    #[test]
    fn finds_what_a_decoder_dropped() {
        let file = JsonFile::parse(r#"{"a": [{"b": 1}], "c": {"d": 1}, "e": [], "f": null}"#);
        let dropped = |understood| file.as_ref().unwrap().find_dropped(&understood);
        assert_eq!(dropped(json!({"a": [{"b": 1}], "c": [{"d": 1}]})), None);
        assert_eq!(dropped(json!({"a": [{}]})).unwrap(), "a[0].b");
    }
}
