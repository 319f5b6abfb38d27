//! Test support: runs a parser on definitions built from its field table, and reports where the two
//! disagree about keys, types, keywords, defaults or required fields.

use crate::{Field, Type};
use serde_json::{Map, Value, json};
use std::{cell::RefCell, collections::BTreeSet};

/// A key with the value `null` that marks the object under test.
pub const MARKER: &str = "x-under-test";

thread_local! {
    /// The keys that the parser has looked up in the marked object.
    static LOOKUPS: RefCell<BTreeSet<String>> = RefCell::default();
}

/// Records that the parser looks up `name` in an object. Parsers call it under `cfg(test)`.
pub fn record_lookup(name: &str, object_has_key: impl FnOnce(&str) -> bool) {
    if name != MARKER && object_has_key(MARKER) {
        LOOKUPS.with_borrow_mut(|names| names.insert(name.to_owned()));
    }
}

/// Places a value in a whole definition.
type Embed<'a> = &'a dyn Fn(Value) -> Value;

/// A parser, and what a valid definition needs beyond its table.
///
/// Fields are named by the end of their path, which has no list indexes: `.volumes.mode`.
pub struct Parser {
    /// Returns the `Debug` output of the definition with its defaults, or that of the errors.
    pub parse: fn(&Value) -> Result<String, String>,
    /// Values for the fields that do not accept every value of their type.
    pub examples: Value,
    /// The optional fields that must accompany a field. `*` stands for the rest of an object.
    pub siblings: Value,
    /// Fields whose nested fields are not tested.
    pub opaque: &'static [&'static str],
}

impl Parser {
    /// Returns a message for each disagreement with `table`.
    pub fn disagreements(&self, table: &Type) -> Vec<String> {
        self.check_type(table, "", &|value| value)
    }

    fn check_type(&self, value_type: &Type, path: &str, embed: Embed) -> Vec<String> {
        match value_type {
            _ if self.opaque.iter().any(|end| path.ends_with(end)) => Vec::new(),
            Type::List(item) => self.check_type(item, path, &|value| embed(json!([value]))),
            Type::Map(item) => self.check_type(item, path, &|value| embed(json!({"a": value}))),
            Type::Choice(_, first, second) => [first, second]
                .map(|form| self.check_type(form, path, embed))
                .concat(),
            Type::Object(fields) => self.check_object(fields, path, embed),
            _ => Vec::new(),
        }
    }

    fn check_object(&self, fields: &[Field], path: &str, embed: Embed) -> Vec<String> {
        let (mut problems, mut lookups) = (Vec::new(), BTreeSet::new());
        for field in fields.iter().filter(|field| field.has_effect()) {
            let object_with = |value: Option<Value>| {
                let mut object = self.minimal_object(fields, path, field.name);
                object.remove(field.name);
                object.extend(value.map(|value| (field.name.to_owned(), value)));
                Value::Object(object)
            };
            let path = format!("{path}.{}", field.name);
            let result = self.check_field(field, &path, |value| {
                let mut object = object_with(value);
                object[MARKER] = Value::Null;
                (self.parse)(&embed(object))
            });
            problems.extend(result.err().map(|problem| format!("{path}: {problem}")));
            lookups.extend(LOOKUPS.take());
            let embed = |value| embed(object_with(Some(value)));
            problems.extend(self.check_type(&field.value_type, &path, &embed));
        }
        for field in fields {
            if !lookups.remove(field.name) && field.has_effect() {
                problems.push(format!("{path}.{}: the parser never reads it", field.name));
            }
        }
        let missing = |name| format!("{path}.{name}: is missing from the table");
        problems.extend(lookups.iter().map(missing));
        problems
    }

    /// `parse` runs the parser with the given value of the field, or without the field.
    fn check_field(
        &self,
        field: &Field,
        path: &str,
        parse: impl Fn(Option<Value>) -> Result<String, String>,
    ) -> Result<(), String> {
        for value in self.field_examples(field, path) {
            parse(Some(value.clone())).map_err(|error| format!("{value} is rejected: {error}"))?;
        }
        let omitted = parse(None);
        let word = parse(Some(json!("a")));
        let (whole, fraction) = (parse(Some(json!(1))), parse(Some(json!(1.5))));
        let default = field.default_json().map(|value| parse(Some(value)));
        let has_other_keywords = word.as_ref().err().is_none_or(|error| {
            let listed = format!("is not one of {}\"", field.keywords.join(", "));
            error.contains("is not one of") && !error.contains(&listed)
        });
        let problem = match field.value_type {
            Type::Boolean | Type::Integer | Type::Number | Type::Megabytes if word.is_ok() => {
                "the parser takes a string"
            }
            Type::Integer if fraction.is_ok() && fraction != whole => "the parser keeps fractions",
            Type::Number if fraction == whole => "the parser drops fractions",
            _ if field.is_required() && omitted.is_ok() => "the parser does not require it",
            _ if default.is_some_and(|result| result != omitted) => "the defaults differ",
            _ if !field.keywords.is_empty() && has_other_keywords => "the keywords differ",
            _ if field.doc.is_empty() => "has no description",
            _ => return Ok(()),
        };
        Err(problem.to_owned())
    }

    /// Returns the required fields of an object, and the siblings of its field `name`.
    fn minimal_object(&self, fields: &[Field], path: &str, name: &str) -> Map<String, Value> {
        let siblings = |name| find(&self.siblings, &format!("{path}.{name}"))?.as_object();
        let siblings = siblings(name).or_else(|| siblings("*"));
        let mut object = siblings.cloned().unwrap_or_default();
        for field in fields.iter().filter(|field| field.is_required()) {
            let mut examples = self.field_examples(field, &format!("{path}.{}", field.name));
            object.insert(field.name.to_owned(), examples.remove(0));
        }
        object
    }

    fn field_examples(&self, field: &Field, path: &str) -> Vec<Value> {
        match (find(&self.examples, path), field.keywords) {
            (Some(example), _) => vec![example.clone()],
            (None, []) => self.type_examples(&field.value_type, path),
            (None, keywords) => keywords.iter().map(|word| json!(word)).collect(),
        }
    }

    /// Returns a value for each form of a type.
    fn type_examples(&self, value_type: &Type, path: &str) -> Vec<Value> {
        let examples = |inner| self.type_examples(inner, path).into_iter();
        match value_type {
            Type::Text | Type::Command | Type::PairValue => vec![json!("a")],
            Type::Zone => vec![json!("Europe/Rome")],
            Type::Word(word) => vec![json!(word)],
            Type::Boolean => vec![json!(true)],
            Type::Integer => vec![json!(1)],
            Type::Number => vec![json!(1.5)],
            Type::Megabytes => vec![json!(64)],
            Type::List(item) => examples(item).map(|value| json!([value])).collect(),
            Type::Map(item) => examples(item).map(|value| json!({"a": value})).collect(),
            Type::Object(fields) => vec![self.minimal_object(fields, path, "*").into()],
            Type::Choice(_, first, second) => examples(first).chain(examples(second)).collect(),
            Type::Status | Type::Unsupported => vec![Value::Null],
        }
    }
}

/// Returns the value in `entries` whose key is the end of `path`.
fn find<'a>(entries: &'a Value, path: &str) -> Option<&'a Value> {
    let mut entries = entries.as_object()?.iter();
    entries.find_map(|(end, value)| path.ends_with(end).then_some(value))
}
