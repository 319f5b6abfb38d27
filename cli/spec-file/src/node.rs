//! The syntax tree that JSON and YAML files are parsed into.

use crate::Diagnostic;
use std::collections::BTreeMap;

/// Maximum nesting of lists and maps, the same as in the schedulers' JSON parser.
const MAX_DEPTH: usize = 128;

/// A value and the line on which it starts.
#[derive(Debug, Clone)]
pub struct Node {
    /// The line, counted from 1.
    pub line: usize,
    /// The value.
    pub kind: Kind,
}

/// The forms of a value.
#[derive(Debug, Clone)]
pub enum Kind {
    /// An omitted YAML value, or JSON's `null`.
    Empty,
    /// YAML's unquoted `null` or `~`, which an author may also have meant as text.
    Null(String),
    /// A string, number or boolean, with its characters as typed.
    Scalar(String),
    /// A list.
    List(Vec<Node>),
    /// A map, in the order of the file. Its keys are unique.
    Map(Vec<Entry>),
}

/// A key of a map, with its line and value.
#[derive(Debug, Clone)]
pub struct Entry {
    /// The key.
    pub key: String,
    /// The line of the key.
    pub line: usize,
    /// The value.
    pub value: Node,
}

impl Node {
    /// Returns the entry for `key`, if this is a map that has one.
    pub fn entry(&self, key: &str) -> Option<&Entry> {
        match &self.kind {
            Kind::Map(entries) => entries.iter().find(|it| it.key == key),
            _ => None,
        }
    }

    /// Returns whether this is a map.
    pub fn is_map(&self) -> bool {
        matches!(self.kind, Kind::Map(_))
    }
}

/// Refuses a node that is nested too deeply.
pub(crate) fn check_depth(depth: usize, line: usize) -> Result<(), Diagnostic> {
    if depth > MAX_DEPTH {
        Err(Diagnostic::at(
            line,
            format!("values are nested more than {MAX_DEPTH} levels deep"),
        ))
    } else {
        Ok(())
    }
}

/// Refuses a map that has a key twice.
pub(crate) fn check_unique_keys(entries: &[Entry]) -> Result<(), Diagnostic> {
    let mut lines = BTreeMap::new();
    for Entry { key, line, .. } in entries {
        if let Some(first) = lines.insert(key, line) {
            let remedy = match key.as_str() {
                "id" | "name" => "remove one, or separate the definitions",
                _ => "remove one",
            };
            let message = format!("duplicate key {key:?}, first set on line {first}; {remedy}");
            return Err(Diagnostic::at(*line, message));
        }
    }
    Ok(())
}
