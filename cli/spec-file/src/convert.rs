//! Converts nodes to JSON by the types of their fields, and collects all errors.

use crate::{
    Definitions, Diagnostic,
    node::{Entry, Kind, Node},
    resolve_zone, scalar, suggest, typography,
};
use serde_json::{Map, Value};
use std::collections::BTreeSet;
use tepui_fields::{Condition, Field, Type};

/// Converts the documents of a file. Each is a definition, a list of definitions or empty.
pub(crate) fn convert_documents(
    documents: &[Node],
    definition: &'static Type,
) -> Result<Definitions, Vec<Diagnostic>> {
    let mut converter = Converter::default();
    let (mut values, mut has_list) = (Vec::new(), false);
    for document in documents {
        let nodes = match &document.kind {
            Kind::List(items) => items.as_slice(),
            _ => std::slice::from_ref(document),
        };
        has_list |= matches!(document.kind, Kind::List(_));
        values.extend(
            nodes
                .iter()
                .filter_map(|it| converter.definition(it, definition)),
        );
    }
    if !converter.errors.is_empty() {
        return Err(converter.errors.into_iter().collect());
    }
    let value = match (values.len(), has_list) {
        (0, false) => return Err(vec![Diagnostic::whole_file("the file has no definition")]),
        (1, false) => values.remove(0),
        _ => Value::Array(values),
    };
    let warnings = converter.warnings.into_iter().collect();
    Ok(Definitions { value, warnings })
}

/// Returns whether a key is the author's own, for a note, an anchor or an editor.
pub(crate) fn is_extension(key: &str) -> bool {
    key.starts_with("x-") || key.starts_with('_') || key == "$schema"
}

/// Returns whether a service has a `user` that its container does not run as.
fn ignores_user(service: &Value) -> bool {
    let container = &service["container"];
    let kind = container["type"].as_str().unwrap_or("DOCKER");
    let parameters = container["docker"]["parameters"].as_array();
    service["user"].is_string()
        && container["docker"].is_object()
        && kind.eq_ignore_ascii_case("DOCKER")
        && !parameters
            .into_iter()
            .flatten()
            .any(|it| it["key"] == "user" || it["key"] == "u")
}

#[derive(Default)]
struct Converter {
    /// Sorted by line. A mistake under an anchor is reported once, however often it is used.
    errors: BTreeSet<Diagnostic>,
    warnings: BTreeSet<Diagnostic>,
    /// The fields of the objects around the current node.
    outer: Vec<&'static [Field]>,
}

impl Converter {
    fn definition(&mut self, node: &Node, definition: &'static Type) -> Option<Value> {
        let node = match &node.kind {
            Kind::Map(entries) if entries.iter().all(|it| is_extension(&it.key)) => return None,
            // The response to `GET /v2/apps/ID`.
            Kind::Map(entries) if entries.len() == 1 => {
                let app = node.entry("app").filter(|it| it.value.is_map());
                app.map_or(node, |it| &it.value)
            }
            // The output of `tepui service show --json` for a pod.
            _ => {
                let pod = node.entry("pod").filter(|_| node.entry("tasks").is_some());
                pod.map_or(node, |it| &it.value)
            }
        };
        let errors_before = self.errors.len();
        let value = self.value(node, definition, "")?;
        if let Some(user) = node.entry("user").filter(|_| ignores_user(&value)) {
            let message = "has no effect on a Docker container, which runs as its image's user; \
                           add the Docker parameter `user`, or set container.type to MESOS";
            self.warnings.insert(diagnostic(user.line, "user", message));
        }
        let triggers = ["schedule", "parents"];
        let has_trigger = triggers.iter().any(|it| value.get(it).is_some());
        if !has_trigger
            && self.errors.len() == errors_before
            && let Some(empty) = triggers.iter().find_map(|it| node.entry(it))
        {
            let message = "is empty, so the job would run immediately; fill it in or remove it";
            self.errors
                .insert(diagnostic(empty.line, &empty.key, message));
        }
        Some(value)
    }

    /// Returns `None` if the value is absent or invalid.
    fn value(&mut self, node: &Node, expected: &'static Type, path: &str) -> Option<Value> {
        let result = match (expected, &node.kind) {
            (Type::Choice(condition, first, second), _) => {
                let form = if meets(node, *condition) {
                    first
                } else {
                    second
                };
                return self.value(node, form, path);
            }
            (Type::PairValue, Kind::Empty) => Ok("".into()),
            (Type::PairValue, Kind::Null(text)) => Err(ambiguous_null(text)),
            (Type::Status, _) | (_, Kind::Empty | Kind::Null(_)) => return None,
            (Type::Unsupported, Kind::List(items)) if items.is_empty() => return None,
            (Type::Unsupported, _) => {
                let message = "is not supported and has no effect";
                self.warnings.insert(diagnostic(node.line, path, message));
                return None;
            }
            (Type::Text | Type::PairValue, Kind::Scalar(text)) => Ok(text.as_str().into()),
            (Type::Command, Kind::Scalar(text)) => {
                let warning = typography::check_command(text);
                self.warnings
                    .extend(warning.map(|it| diagnostic(node.line, path, it)));
                Ok(text.as_str().into())
            }
            (Type::Zone, Kind::Scalar(text)) => resolve_zone(text).map(Value::from),
            (_, Kind::Scalar(text)) if text.is_empty() => return None,
            (Type::Word(word), Kind::Scalar(text)) if text.eq_ignore_ascii_case(word) => {
                Ok((*word).into())
            }
            (Type::Boolean, Kind::Scalar(text)) => scalar::boolean(text),
            (Type::Integer, Kind::Scalar(text)) => scalar::integer(text),
            (Type::Number, Kind::Scalar(text)) => scalar::number(text),
            (Type::Megabytes, Kind::Scalar(text)) => scalar::megabytes(text),
            (Type::List(item), Kind::List(items)) => {
                let items = items.iter().filter_map(|it| self.item(it, item, path));
                Ok(items.collect())
            }
            (Type::Map(item), Kind::Map(entries)) => {
                self.check_empty_entries(entries, path);
                let entries = entries.iter().filter_map(|it| {
                    let value = self.item(&it.value, item, &join(path, &it.key))?;
                    Some((it.key.clone(), value))
                });
                Ok(Value::Object(entries.collect()))
            }
            (Type::Object(fields), Kind::Map(entries)) => Ok(self.object(entries, fields, path)),
            (_, found) => Err(mismatch(expected, found)),
        };
        let report = |message: String| self.errors.insert(diagnostic(node.line, path, &message));
        result.map_err(report).ok()
    }

    /// Converts an item of a list or a map. These hold arbitrary text, such as the argument `~`.
    fn item(&mut self, node: &Node, expected: &'static Type, path: &str) -> Option<Value> {
        if let (Kind::Null(text), Type::Text | Type::Choice(..)) = (&node.kind, expected) {
            self.errors
                .insert(diagnostic(node.line, path, &ambiguous_null(text)));
        }
        self.value(node, expected, path)
    }

    /// Reports the entries of a map that are left out. YAML reads `{PORT:80}` as such an entry.
    fn check_empty_entries(&mut self, entries: &[Entry], path: &str) {
        for entry in entries
            .iter()
            .filter(|it| matches!(it.value.kind, Kind::Empty))
        {
            if entry.key.contains([':', '=']) {
                let message = "expected NAME: VALUE, with a space after the colon";
                self.errors.insert(diagnostic(entry.line, path, message));
            } else {
                let message = "has no value and is left out; write \"\" for an empty string";
                self.warnings
                    .insert(diagnostic(entry.line, &join(path, &entry.key), message));
            }
        }
    }

    fn object(&mut self, entries: &[Entry], fields: &'static [Field], path: &str) -> Value {
        let mut object = Map::new();
        for Entry { key, line, value } in entries.iter().filter(|it| !is_extension(&it.key)) {
            let Some(field) = fields.iter().find(|field| field.name == key) else {
                let advice = suggest::advice(key, fields, &self.outer);
                let message = format!("unknown key {key:?}; {advice}");
                self.errors.insert(diagnostic(*line, path, &message));
                continue;
            };
            self.outer.push(fields);
            let value = self.value(value, &field.value_type, &join(path, key));
            self.outer.pop();
            object.extend(value.map(|it| (key.clone(), it)));
        }
        Value::Object(object)
    }
}

fn meets(node: &Node, condition: Condition) -> bool {
    match condition {
        Condition::IsMap => node.is_map(),
        Condition::HasKey(keys) => keys.iter().any(|key| node.entry(key).is_some()),
        Condition::IsWord => {
            matches!(&node.kind, Kind::Scalar(text) if text.starts_with(char::is_alphabetic))
        }
    }
}

fn join(path: &str, key: &str) -> String {
    match path {
        "" => key.to_owned(),
        _ => format!("{path}.{}", key.escape_debug()),
    }
}

fn diagnostic(line: usize, path: &str, message: &str) -> Diagnostic {
    match path {
        "" => Diagnostic::at(line, message),
        _ => Diagnostic::at(line, format!("{path}: {message}")),
    }
}

fn ambiguous_null(text: &str) -> String {
    format!("{text} means no value in YAML; write {text:?} for that text, or \"\" for none")
}

fn mismatch(expected: &Type, found: &Kind) -> String {
    let keys = |fields: &[Field]| {
        let names: Vec<&str> = fields.iter().take(2).map(|field| field.name).collect();
        names.join(" and ")
    };
    let description = match expected {
        Type::Word(word) => format!("{word:?}"),
        Type::Boolean => "true or false".to_owned(),
        Type::Integer | Type::Number | Type::Megabytes => "a number".to_owned(),
        Type::List(Type::Object(fields)) => {
            format!("a list of maps with keys such as {}", keys(fields))
        }
        Type::List(_) => "a list such as [a, b]".to_owned(),
        Type::Map(_) => "a map such as {NAME: value}".to_owned(),
        Type::Object(fields) => format!("a map with keys such as {}", keys(fields)),
        _ => "one string (in quotes if it has brackets or a colon)".to_owned(),
    };
    // The text is left out, because a misplaced line may hold a password.
    let found = match found {
        Kind::List(_) => "a list",
        Kind::Map(_) => "a map",
        _ if matches!(expected, Type::Word(_)) => "another word",
        _ => "a single value",
    };
    format!("expected {description}, not {found}")
}
