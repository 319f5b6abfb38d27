//! Typed access to the values of a document, with errors that name the line and the path.

use serde_json::Value;
use std::fmt::Display;
use tepui_spec_file::{
    Diagnostic,
    node::{Kind, Node},
    scalar,
};

pub(crate) type Result<T> = std::result::Result<T, Diagnostic>;

pub(crate) static ABSENT: Node = Node {
    line: 0,
    kind: Kind::Empty,
};

/// A value and its place. An absent value is null, and has the line of its parent.
#[derive(Clone)]
pub(crate) struct Field<'a> {
    pub node: &'a Node,
    pub line: usize,
    pub path: String,
}

impl<'a> Field<'a> {
    pub fn new(node: &'a Node, path: &str) -> Field<'a> {
        let (line, path) = (node.line, path.to_owned());
        Field { node, line, path }
    }

    /// Returns another value in this place.
    pub fn with<'b>(&self, node: &'b Node) -> Field<'b> {
        let (line, path) = (self.line, self.path.clone());
        Field { node, line, path }
    }

    fn child(&self, key: &str, node: &'a Node, line: usize) -> Field<'a> {
        let separator = if self.path.is_empty() { "" } else { "." };
        let key: String = key.escape_debug().take(100).collect();
        let path = format!("{}{separator}{key}", self.path);
        Field { node, line, path }
    }

    pub fn error(&self, message: impl Display) -> Diagnostic {
        match self.path.as_str() {
            "" => Diagnostic::at(self.line, message.to_string()),
            path => Diagnostic::at(self.line, format!("{path}: {message}")),
        }
    }

    /// Fails with `message` unless `condition` holds.
    pub fn ensure(&self, condition: bool, message: impl Display) -> Result<()> {
        condition.then_some(()).ok_or_else(|| self.error(message))
    }

    pub fn is_null(&self) -> bool {
        matches!(self.node.kind, Kind::Empty | Kind::Null(_))
    }

    /// Returns the value for a key of a map, or for an index of a list.
    pub fn get(&self, key: &str) -> Field<'a> {
        let found = match &self.node.kind {
            Kind::List(items) => {
                let item = key.parse().ok().and_then(|it: usize| items.get(it));
                item.map(|it| (it, it.line))
            }
            _ => self.node.entry(key).map(|it| (&it.value, it.line)),
        };
        let (node, line) = found.unwrap_or((&ABSENT, self.line));
        self.child(key, node, line)
    }

    pub fn require(&self, key: &str) -> Result<Field<'a>> {
        let field = self.get(key);
        field.ensure(!field.is_null(), "is required")?;
        Ok(field)
    }

    /// Reads the value with `read` unless it is null.
    pub fn optional<T>(&self, read: impl FnOnce(&Self) -> Result<T>) -> Result<Option<T>> {
        (!self.is_null()).then(|| read(self)).transpose()
    }

    /// Returns the entries of a map. Null has none.
    pub fn entries(&self) -> Result<Vec<(&'a str, Field<'a>)>> {
        match &self.node.kind {
            Kind::Map(entries) => Ok(entries
                .iter()
                .map(|it| (it.key.as_str(), self.child(&it.key, &it.value, it.line)))
                .collect()),
            _ if self.is_null() => Ok(Vec::new()),
            _ => Err(self.mismatch("a map such as {NAME: value}")),
        }
    }

    /// Returns the items of a list. Null has none.
    pub fn items(&self) -> Result<Vec<Field<'a>>> {
        match &self.node.kind {
            Kind::List(items) => Ok((items.iter().enumerate())
                .map(|(index, it)| self.child(&index.to_string(), it, it.line))
                .collect()),
            _ if self.is_null() => Ok(Vec::new()),
            _ => Err(self.mismatch("a list such as [a, b]")),
        }
    }

    /// Returns the entries of a list of maps, as requirements and constraints are written.
    pub fn listed_entries(&self) -> Result<Vec<(&'a str, Field<'a>)>> {
        let mut entries = Vec::new();
        for item in self.items()? {
            entries.extend(self.with(item.node).entries()?);
        }
        Ok(entries)
    }

    /// Refuses a key that is not in `known`, unless it is marked as the author's own.
    pub fn check_keys(&self, known: &[&str]) -> Result<()> {
        for (key, value) in self.entries()? {
            if !known.contains(&key) && !key.starts_with("x-") && !key.starts_with('_') {
                let advice = advice(key, known.iter().copied());
                return Err(value.error(format!("is not supported; {advice}")));
            }
        }
        Ok(())
    }

    pub fn text(&self) -> Result<&'a str> {
        match &self.node.kind {
            Kind::Scalar(text) => Ok(text),
            _ => Err(self.mismatch("a single value")),
        }
    }

    pub fn texts(&self) -> Result<Vec<&'a str>> {
        self.items()?.iter().map(Field::text).collect()
    }

    fn scalar(&self, parse: fn(&str) -> std::result::Result<Value, String>) -> Result<Value> {
        parse(self.text()?).map_err(|it| self.error(it))
    }

    pub fn boolean(&self) -> Result<bool> {
        Ok(self.scalar(scalar::boolean)? == true)
    }

    pub fn number(&self) -> Result<f64> {
        Ok(self.scalar(scalar::number)?.as_f64().unwrap_or_default())
    }

    pub fn integer(&self) -> Result<i64> {
        Ok(self.scalar(scalar::integer)?.as_i64().unwrap_or_default())
    }

    pub fn count(&self) -> Result<u32> {
        let message = format!("expected a whole number from 0 to {}", u32::MAX);
        u32::try_from(self.integer()?).map_err(|_| self.error(message))
    }

    /// The text is left out, because it may be a password.
    fn mismatch(&self, expected: &str) -> Diagnostic {
        match &self.node.kind {
            Kind::Empty | Kind::Null(_) => self.error(format!("has no value; expected {expected}")),
            Kind::Scalar(_) => self.error(format!("expected {expected}, not a single value")),
            Kind::List(_) => self.error(format!("expected {expected}, not a list")),
            Kind::Map(_) => self.error(format!("expected {expected} or a function, not a map")),
        }
    }
}

/// Suggests what to write in place of the unknown `name`.
pub(crate) fn advice<'a>(name: &str, known: impl Iterator<Item = &'a str> + Clone) -> String {
    if let Some(closest) = tepui_text_file::closest(name, known.clone()) {
        return format!("did you mean {closest:?}?");
    }
    match known.take(30).collect::<Vec<_>>().as_slice() {
        [] => "remove it".to_owned(),
        known => format!("expected one of {}", known.join(", ")),
    }
}
