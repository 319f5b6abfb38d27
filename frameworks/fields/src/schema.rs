//! Writes a field table as a JSON Schema for editors.
//!
//! The schema describes files as the command line reads them: a number may be quoted, a string need
//! not be, and `null` means absent. It uses draft 7, which editors support most widely.

use crate::{Condition, DefaultValue, Field, Type};
use serde_json::{Map, Value, json};

/// Keys that are the author's own.
const EXTENSION_KEYS: &str = r"^(x-|_|\$schema$)";

/// A number in a string.
const NUMBER: &str = r"[-+]?[0-9_.]+([eE][-+]?[0-9]+)?|0[xo][0-9a-fA-F_]+";

/// A number with a unit of size.
const SIZE: &str = r"[0-9.]+\s*[kKmMgGtT][iI]?[bB]?";

const BOOLEANS: &[&str] = &[
    "true", "yes", "y", "on", "1", "false", "no", "n", "off", "0",
];

/// Statics that are written once and referred to by name. A type that contains itself must be one.
pub type NamedTypes<'a> = &'a [(&'a str, &'static Type)];

/// Returns the schema of a document that is a `definition` or a list of them.
pub fn document(title: &str, definition: &Type, named: NamedTypes) -> Value {
    let definitions = named
        .iter()
        .map(|(name, value_type)| (*name, inline(value_type, named)));
    json!({
        "$schema": "http://json-schema.org/draft-07/schema#",
        "title": title,
        "if": {"type": "array"},
        "then": {"type": "array", "items": schema(definition, named)},
        "else": schema(definition, named),
        "definitions": Value::from_iter(definitions),
    })
}

fn schema(value_type: &Type, named: NamedTypes) -> Value {
    match named
        .iter()
        .find(|(_, other)| std::ptr::eq(*other, value_type))
    {
        Some((name, _)) => json!({"$ref": format!("#/definitions/{name}")}),
        None => inline(value_type, named),
    }
}

fn inline(value_type: &Type, named: NamedTypes) -> Value {
    match value_type {
        Type::Text | Type::Command | Type::PairValue | Type::Zone => {
            json!({"type": ["string", "number", "boolean", "null"]})
        }
        Type::Word(word) => keywords(&[word]),
        Type::Boolean => {
            let digit = json!({"type": "integer", "minimum": 0, "maximum": 1});
            json!({"anyOf": [scalar("boolean", &ignoring_case(BOOLEANS)), digit]})
        }
        Type::Integer => scalar("integer", NUMBER),
        Type::Number => scalar("number", NUMBER),
        Type::Megabytes => scalar("number", &format!("{NUMBER}|{SIZE}")),
        Type::List(item) => json!({"type": ["array", "null"], "items": schema(item, named)}),
        Type::Map(item) => {
            json!({"type": ["object", "null"], "additionalProperties": schema(item, named)})
        }
        Type::Object(fields) => object(fields, named),
        Type::Choice(test, first, second) => json!({
            "if": condition(*test),
            "then": schema(first, named),
            "else": schema(second, named),
        }),
        // Both keywords are extensions of the JSON and YAML language servers.
        Type::Status => json!({"doNotSuggest": true}),
        Type::Unsupported => json!({"deprecationMessage": "This field has no effect."}),
    }
}

/// Accepts a value of `json_type`, or a string that is empty or matches `pattern`.
fn scalar(json_type: &str, pattern: &str) -> Value {
    json!({"type": [json_type, "string", "null"], "pattern": format!(r"^\s*({pattern})?\s*$")})
}

/// Accepts `words` in any case. Editors complete values from the `enum`.
fn keywords(words: &[&str]) -> Value {
    let pattern = format!("^({})$", ignoring_case(words));
    json!({"anyOf": [{"enum": words}, {"type": ["string", "null"], "pattern": pattern}]})
}

/// Returns a pattern for any of `words`. JSON Schema has no flag for ignoring case.
fn ignoring_case(words: &[&str]) -> String {
    let both_cases = |letter: char| {
        if letter.is_ascii_alphabetic() {
            format!("[{}{}]", letter.to_lowercase(), letter.to_uppercase())
        } else {
            letter.to_string()
        }
    };
    words.join("|").chars().map(both_cases).collect()
}

fn condition(condition: Condition) -> Value {
    match condition {
        Condition::IsMap => json!({"type": "object"}),
        Condition::HasKey(keys) => {
            let keys = keys.iter().map(|key| json!({"required": [key]}));
            json!({"type": "object", "anyOf": Value::from_iter(keys)})
        }
        Condition::IsWord => json!({"type": "string", "pattern": "^[a-zA-Z]"}),
    }
}

fn object(fields: &[Field], named: NamedTypes) -> Value {
    let required = fields.iter().filter(|field| field.is_required());
    let properties = fields
        .iter()
        .map(|field| (field.name.to_owned(), property(field, named)));
    json!({
        "type": ["object", "null"],
        "properties": Map::from_iter(properties),
        "required": Value::from_iter(required.map(|field| field.name)),
        "patternProperties": {EXTENSION_KEYS: true},
        "additionalProperties": false,
    })
}

fn property(field: &Field, named: NamedTypes) -> Value {
    let mut property = match field.keywords {
        [] => inline(&field.value_type, named),
        words => keywords(words),
    };
    let description = match field.default {
        DefaultValue::Literal(text) | DefaultValue::Described(text) => {
            &format!("{} Default: {text}.", field.doc)
        }
        DefaultValue::None | DefaultValue::Required => field.doc,
    };
    property["description"] = without_links(description).into();
    if let Some(default) = field.default_json() {
        property["default"] = default;
    }
    property
}

/// Replaces Markdown links, which lead nowhere outside the manual, with their text.
fn without_links(mut markdown: &str) -> String {
    let mut text = String::new();
    while let Some((head, tail)) = markdown.split_once("](")
        && let Some((before, label)) = head.rsplit_once('[')
        && let Some((_, rest)) = tail.split_once(')')
    {
        text.extend([before, label]);
        markdown = rest;
    }
    text + markdown
}
