//! The values of Compose files after interpolation, each with its place and path.

use crate::{Place, Problem, Report, Result, variables::Variables};
use std::sync::Arc;
use tepui_spec_file::{
    node::{self, Node},
    scalar,
};

#[derive(Clone, Debug)]
pub(crate) struct Item {
    pub place: Place,
    /// Such as `services.web.ports`.
    pub path: String,
    pub kind: Kind,
}

#[derive(Clone, Debug)]
pub(crate) enum Kind {
    Null,
    Text(String),
    List(Vec<Item>),
    Map(Vec<(String, Item)>),
}

/// A longer path is cut, so that deep nesting of long keys takes little memory.
const MAX_PATH_CHARS: usize = 200;

pub(crate) fn join_path(parent: &str, key: &str) -> String {
    let dot = (!parent.is_empty()).then_some('.');
    parent
        .chars()
        .chain(dot)
        .chain(key.chars())
        .take(MAX_PATH_CHARS)
        .collect()
}

impl Item {
    /// Reads a node, and replaces the variables in its values.
    pub fn read(
        node: &Node,
        file: &Arc<str>,
        path: String,
        variables: &mut Variables,
        report: &mut Report,
    ) -> Item {
        let place = Place {
            file: file.clone(),
            line: node.line,
        };
        let kind = match &node.kind {
            node::Kind::Empty | node::Kind::Null(_) => Kind::Null,
            node::Kind::Scalar(text) => {
                let expanded = variables.expand(text, &place, report);
                Kind::Text(report.keep(expanded).unwrap_or_default())
            }
            node::Kind::List(items) => {
                let read = |item| Item::read(item, file, path.clone(), variables, report);
                Kind::List(items.iter().map(read).collect())
            }
            node::Kind::Map(entries) => {
                let read = |entry: &node::Entry| {
                    let path = join_path(&path, &entry.key);
                    let mut item = Item::read(&entry.value, file, path, variables, report);
                    item.place.line = entry.line;
                    (entry.key.clone(), item)
                };
                Kind::Map(entries.iter().map(read).collect())
            }
        };
        Item { place, path, kind }
    }

    pub fn to_node(&self) -> Node {
        let kind = match &self.kind {
            Kind::Null => node::Kind::Empty,
            Kind::Text(text) => node::Kind::Scalar(text.clone()),
            Kind::List(items) => node::Kind::List(items.iter().map(Item::to_node).collect()),
            Kind::Map(entries) => {
                let entry = |(key, item): &(String, Item)| node::Entry {
                    key: key.clone(),
                    line: item.place.line,
                    value: item.to_node(),
                };
                node::Kind::Map(entries.iter().map(entry).collect())
            }
        };
        Node {
            line: self.place.line,
            kind,
        }
    }

    pub fn problem(&self, message: impl AsRef<str>) -> Problem {
        self.place
            .problem(format!("{}: {}", self.path, message.as_ref()))
    }

    pub fn is_null(&self) -> bool {
        matches!(self.kind, Kind::Null)
    }

    pub fn is_map(&self) -> bool {
        matches!(self.kind, Kind::Map(_))
    }

    /// Returns the value of a key, even if it is null.
    pub fn entry(&self, key: &str) -> Option<&Item> {
        let Kind::Map(entries) = &self.kind else {
            return None;
        };
        entries
            .iter()
            .find(|(own, _)| own == key)
            .map(|(_, item)| item)
    }

    pub fn get(&self, key: &str) -> Option<&Item> {
        self.entry(key).filter(|item| !item.is_null())
    }

    pub fn required(&self, key: &str) -> Result<&Item> {
        self.get(key)
            .ok_or_else(|| self.problem(format!("add the key {key:?}")))
    }

    pub fn text(&self) -> Result<&str> {
        match &self.kind {
            Kind::Text(text) => Ok(text),
            Kind::Map(_) => {
                Err(self.problem("expected one value; put one that contains \": \" in quotes"))
            }
            Kind::Null | Kind::List(_) => Err(self.problem("expected one value")),
        }
    }

    pub fn text_of(&self, key: &str) -> Result<Option<&str>> {
        self.get(key).map(Item::text).transpose()
    }

    pub fn boolean(&self) -> Result<bool> {
        let value = scalar::boolean(self.text()?).map_err(|message| self.problem(message))?;
        Ok(value == true)
    }

    /// Returns whether a key is true.
    pub fn flag(&self, key: &str) -> Result<bool> {
        self.get(key).map_or(Ok(false), Item::boolean)
    }

    pub fn count(&self) -> Result<u32> {
        let text = self.text()?;
        let count = text.trim().parse();
        count.map_err(|_| self.problem(format!("expected a whole number from 0, not {text:?}")))
    }

    /// Returns the items of a list, or a single value as a list of one.
    pub fn list(&self) -> Result<&[Item]> {
        match &self.kind {
            Kind::Null => Ok(&[]),
            Kind::Text(_) => Ok(std::slice::from_ref(self)),
            Kind::List(items) => Ok(items),
            Kind::Map(_) => Err(self.problem("expected a list; start each item with \"- \"")),
        }
    }

    pub fn texts(&self) -> Result<Vec<&str>> {
        self.list()?.iter().map(Item::text).collect()
    }

    pub fn map(&self) -> Result<&[(String, Item)]> {
        match &self.kind {
            Kind::Null => Ok(&[]),
            Kind::Map(entries) => Ok(entries),
            Kind::Text(_) | Kind::List(_) => Err(self.problem("expected a map of KEY: VALUE")),
        }
    }

    /// Refuses the keys of a map that are neither `applied` nor `ignored`, and warns of the latter.
    pub fn check_keys(
        &self,
        applied: &[&str],
        ignored: &[&str],
        report: &mut Report,
    ) -> Result<()> {
        for (key, item) in self.map()? {
            if ignored.contains(&key.as_str()) {
                report.warnings.push(item.problem("ignored"));
            } else if !applied.contains(&key.as_str()) && !is_extension(key) {
                return Err(item.unknown_key(key, applied.iter().copied()));
            }
        }
        Ok(())
    }

    /// Returns the error for this value's key.
    pub fn unknown_key<'a>(&self, key: &str, known: impl Iterator<Item = &'a str>) -> Problem {
        match tepui_text_file::closest(key, known) {
            Some(meant) => self.problem(format!("unknown key; did you mean {meant:?}?")),
            None => {
                self.problem("this key is not supported here; check its indentation, or remove it")
            }
        }
    }
}

/// Returns whether a key is for other programs, or holds anchors.
pub(crate) fn is_extension(key: &str) -> bool {
    key.starts_with("x-") && key != crate::service::EXTENSION
}
