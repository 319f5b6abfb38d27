//! JSON parser combinators that collect all errors, each with its field path.
//!
//! A parser is a function from a JSON value to a typed result. [`ObjectParser`] combines parsers
//! for the fields of an object. As in Marathon, `null` counts as absent and unknown keys are
//! ignored.

use super::{scala_hash_order, validation_errors::MAX_REPORTED_ERRORS};
use crate::{OrderedJson, command::FieldError};
use std::{collections::BTreeMap, fmt::Write as _};

/// A parsed value, or all errors found in it.
pub(crate) type ParseResult<T> = Result<T, Vec<JsonFieldError>>;

/// A parse error at a path within a JSON value.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct JsonFieldError {
    /// The path from the parsed value to the error, innermost segment first.
    reversed_path: Vec<JsonPathSegment>,
    /// Describes the error and the expected value.
    message: String,
}

/// One segment of a JSON path.
#[derive(Clone, Debug, PartialEq)]
enum JsonPathSegment {
    Key(String),
    Index(usize),
}

/// Returns an error for the value being parsed.
pub(crate) fn parse_error<T>(message: impl Into<String>) -> ParseResult<T> {
    let message = message.into();
    let reversed_path = Vec::new();
    Err(vec![JsonFieldError {
        reversed_path,
        message,
    }])
}

impl JsonFieldError {
    fn nested_in(mut self, segment: JsonPathSegment) -> JsonFieldError {
        self.reversed_path.push(segment);
        self
    }

    /// Formats the path, as in `/healthChecks(0)/portIndex`. Empty for the top-level value.
    fn path(&self) -> String {
        let mut path = String::new();
        for segment in self.reversed_path.iter().rev() {
            // Writing to a `String` cannot fail.
            let _ = match segment {
                JsonPathSegment::Key(key) => write!(path, "/{key}"),
                JsonPathSegment::Index(index) => write!(path, "({index})"),
            };
        }
        path
    }

    /// Returns the hash code of the path, as computed by Marathon's JSON library.
    fn scala_hash(&self) -> u32 {
        let segments = self.reversed_path.iter().rev().map(|it| match it {
            JsonPathSegment::Key(key) => scala_hash_order::case_class_hash(
                "KeyPathNode",
                &[scala_hash_order::string_hash(key)],
            ),
            JsonPathSegment::Index(index) => scala_hash_order::case_class_hash(
                "IdxPathNode",
                &[u32::try_from(*index).unwrap_or(u32::MAX)],
            ),
        });
        scala_hash_order::case_class_hash(
            "JsPath",
            &[scala_hash_order::seq_hash(&segments.collect::<Vec<_>>())],
        )
    }
}

/// Groups errors by field, the form in which clients receive them.
pub(crate) fn group_by_field(errors: Vec<JsonFieldError>) -> Vec<FieldError> {
    let mut grouped: Vec<FieldError> = Vec::new();
    for error in errors {
        let path = error.path();
        match grouped.iter_mut().find(|it| it.path == path) {
            Some(field_error) => field_error.errors.push(error.message),
            None => grouped.push(FieldError {
                path,
                errors: vec![error.message],
            }),
        }
    }
    grouped
}

/// Parses the fields of an object and accumulates their errors.
pub(crate) struct ObjectParser<'a> {
    object: &'a OrderedJson,
    /// The errors of each invalid field.
    field_errors: Vec<Vec<JsonFieldError>>,
}

impl<'a> ObjectParser<'a> {
    /// Creates a parser for `value`. A value that is not an object has no fields.
    pub fn new(value: &'a OrderedJson) -> ObjectParser<'a> {
        ObjectParser {
            object: value,
            field_errors: Vec::new(),
        }
    }

    /// Returns whether the field is present and not `null`.
    pub fn has(&self, name: &str) -> bool {
        self.get(name).is_some_and(|it| *it != OrderedJson::Null)
    }

    fn get(&self, name: &str) -> Option<&'a OrderedJson> {
        self.object.get(name)
    }

    /// Parses an optional field.
    pub fn optional<T>(
        &mut self,
        name: &str,
        parse: impl FnOnce(&'a OrderedJson) -> ParseResult<T>,
    ) -> Option<T> {
        let value = self.get(name).filter(|it| **it != OrderedJson::Null)?;
        self.record(name, parse(value))
    }

    /// Parses an optional field, falling back to `default`.
    pub fn with_default<T>(
        &mut self,
        name: &str,
        default: T,
        parse: impl FnOnce(&'a OrderedJson) -> ParseResult<T>,
    ) -> T {
        self.optional(name, parse).unwrap_or(default)
    }

    /// Parses a required field. If it is missing or invalid, returns `None` and [`Self::finish`]
    /// fails.
    pub fn required_opt<T>(
        &mut self,
        name: &str,
        parse: impl FnOnce(&'a OrderedJson) -> ParseResult<T>,
    ) -> Option<T> {
        let parse = self
            .get(name)
            .map_or_else(|| parse_error("is missing"), parse);
        self.record(name, parse)
    }

    /// Parses a required field. If it is missing or invalid, returns the type's default as a
    /// placeholder and [`Self::finish`] fails.
    pub fn required<T: Default>(
        &mut self,
        name: &str,
        parse: impl FnOnce(&'a OrderedJson) -> ParseResult<T>,
    ) -> T {
        self.required_opt(name, parse).unwrap_or_default()
    }

    fn record<T>(&mut self, name: &str, result: ParseResult<T>) -> Option<T> {
        let errors = match result {
            Ok(value) => return Some(value),
            Err(errors) => errors,
        };
        let segment = || JsonPathSegment::Key(name.to_owned());
        let errors = errors.into_iter().map(|it| it.nested_in(segment()));
        self.field_errors.push(errors.collect());
        None
    }

    /// Returns `value` if all fields were valid.
    ///
    /// # Errors
    /// Returns all accumulated errors.
    pub fn finish<T>(self, value: T) -> ParseResult<T> {
        let has_multiple_fields = self.field_errors.len() > 1;
        let errors: Vec<JsonFieldError> = self.field_errors.into_iter().flatten().collect();
        match errors.is_empty() {
            true => Ok(value),
            // Marathon puts the errors of several fields into a hash map, which reorders them. The
            // errors of a single field keep their order.
            false if has_multiple_fields => Err(scala_hash_order::hash_table_order(
                errors,
                JsonFieldError::scala_hash,
            )),
            false => Err(errors),
        }
    }
}

/// Returns a parser for an object, or an error for any other type.
pub(crate) fn object(value: &OrderedJson) -> ParseResult<ObjectParser<'_>> {
    match value {
        OrderedJson::Object(_) => Ok(ObjectParser::new(value)),
        other => parse_error(format!("expected an object, not {}", type_name(other))),
    }
}

/// Parses a string.
pub(crate) fn string(value: &OrderedJson) -> ParseResult<String> {
    match value {
        OrderedJson::String(value_str) => Ok(value_str.clone()),
        other => parse_error(format!("expected a string, not {}", type_name(other))),
    }
}

/// Parses a non-empty string.
pub(crate) fn non_empty_string(value: &OrderedJson) -> ParseResult<String> {
    let parsed = string(value)?;
    if parsed.is_empty() {
        parse_error("must not be empty")
    } else {
        Ok(parsed)
    }
}

/// Parses a string that satisfies `predicate`. `expected` describes the valid values in the error
/// message.
pub(crate) fn string_matching(
    predicate: impl Fn(&str) -> bool,
    expected: &'static str,
) -> impl Fn(&OrderedJson) -> ParseResult<String> {
    move |value| {
        let parsed = string(value)?;
        if predicate(&parsed) {
            Ok(parsed)
        } else {
            parse_error(format!("'{parsed}' must be {expected}"))
        }
    }
}

/// Parses a boolean.
pub(crate) fn boolean(value: &OrderedJson) -> ParseResult<bool> {
    match value {
        OrderedJson::Bool(parsed) => Ok(*parsed),
        other => parse_error(format!("expected true or false, not {}", type_name(other))),
    }
}

/// Parses a number that is at least `min`.
pub(crate) fn number(min: f64) -> impl Fn(&OrderedJson) -> ParseResult<f64> {
    move |value| match value {
        OrderedJson::Number(number) => match number.as_f64().unwrap_or_default() {
            number if number >= min => Ok(number),
            number => parse_error(format!("{number} is less than the minimum of {min}")),
        },
        other => parse_error(format!("expected a number, not {}", type_name(other))),
    }
}

/// Parses an integer in `min..=max`. Forms such as `1.0` and `1e2` are accepted.
pub(crate) fn integer<T: TryFrom<i64>>(
    min: i64,
    max: i64,
) -> impl Fn(&OrderedJson) -> ParseResult<T> {
    move |value| {
        let OrderedJson::Number(number) = value else {
            let actual_type = type_name(value);
            return parse_error(format!("expected an integer, not {actual_type}"));
        };
        let float = number.as_f64().filter(|it| it.fract() == 0.0);
        // Beyond 2^53 every float is an integer, and far outside any range used here.
        #[allow(clippy::cast_possible_truncation)]
        let integer = number.as_i64().or(float.map(|it| it as i64));
        let in_range = integer.filter(|it| (min..=max).contains(it));
        match in_range.and_then(|it| T::try_from(it).ok()) {
            Some(in_range) => Ok(in_range),
            None => parse_error(format!(
                "expected an integer from {min} to {max}, not {number}"
            )),
        }
    }
}

/// Parses a non-negative 32-bit integer, the type of most numeric fields.
pub(crate) fn non_negative_int(value: &OrderedJson) -> ParseResult<u32> {
    integer(0, i32::MAX.into())(value)
}

/// Parses one of the given keywords, ignoring case.
pub(crate) fn one_of<T: Copy>(
    choices: &'static [(&'static str, T)],
) -> impl Fn(&OrderedJson) -> ParseResult<T> {
    move |value| {
        let input = value.as_str().unwrap_or_default();
        let mut choices = choices.iter();
        let names = choices.clone().map(|(name, _)| *name).collect::<Vec<_>>();
        match choices.find(|(name, _)| name.eq_ignore_ascii_case(input)) {
            Some((_, choice)) => Ok(*choice),
            None => parse_error(format!("{value} is not one of {}", names.join(", "))),
        }
    }
}

/// Parses an array of at most `max` items.
pub(crate) fn bounded_list<'a, T>(
    max: usize,
    parse_item: impl Fn(&'a OrderedJson) -> ParseResult<T>,
) -> impl Fn(&'a OrderedJson) -> ParseResult<Vec<T>> {
    let parse_list = list(parse_item);
    move |value| match value {
        OrderedJson::Array(items) if items.len() > max => {
            parse_error(format!("has {} items: expected at most {max}", items.len()))
        }
        _ => parse_list(value),
    }
}

/// Parses an array.
pub(crate) fn list<'a, T>(
    parse_item: impl Fn(&'a OrderedJson) -> ParseResult<T>,
) -> impl Fn(&'a OrderedJson) -> ParseResult<Vec<T>> {
    move |value| {
        let OrderedJson::Array(items) = value else {
            return parse_error(format!("expected an array, not {}", type_name(value)));
        };
        let items = items.iter().enumerate();
        collect_results(items.map(|(index, it)| (JsonPathSegment::Index(index), parse_item(it))))
    }
}

/// Parses an object as a map with string keys.
pub(crate) fn map_of<'a, T>(
    parse_item: impl Fn(&'a OrderedJson) -> ParseResult<T>,
) -> impl Fn(&'a OrderedJson) -> ParseResult<BTreeMap<String, T>> {
    move |value| {
        let OrderedJson::Object(items) = value else {
            return parse_error(format!("expected an object, not {}", type_name(value)));
        };
        let entry = |(key, it): (&String, &'a OrderedJson)| {
            let result = parse_item(it).map(|it| (key.clone(), it));
            (JsonPathSegment::Key(key.clone()), result)
        };
        collect_results(items.iter().map(entry)).map(|it: Vec<_>| it.into_iter().collect())
    }
}

fn collect_results<T>(
    items: impl Iterator<Item = (JsonPathSegment, ParseResult<T>)>,
) -> ParseResult<Vec<T>> {
    let (mut values, mut errors) = (Vec::new(), Vec::new());
    for (segment, item) in items {
        match item {
            Ok(item) => values.push(item),
            Err(item_errors) => errors.extend(
                item_errors
                    .into_iter()
                    .map(|it| it.nested_in(segment.clone())),
            ),
        }
        if errors.len() >= MAX_REPORTED_ERRORS {
            break;
        }
    }
    if errors.is_empty() {
        Ok(values)
    } else {
        Err(errors)
    }
}

fn type_name(value: &OrderedJson) -> &'static str {
    match value {
        OrderedJson::Null => "null",
        OrderedJson::Bool(_) => "a boolean",
        OrderedJson::Number(_) => "a number",
        OrderedJson::String(_) => "a string",
        OrderedJson::Array(_) => "an array",
        OrderedJson::Object(_) => "an object",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn reports_every_error_with_its_path() {
        let value =
            OrderedJson::from(json!({"a": [{"b": 70000}, {}, {"b": 1e2}], "c": "x", "d": null}));
        let inner = |value| {
            let mut it = ObjectParser::new(value);
            let b = it.required("b", integer::<u16>(0, 65535));
            it.finish(b)
        };
        let mut it = ObjectParser::new(&value);
        let _ = it.optional("a", list(inner));
        let _ = it.with_default("c", 1.0, number(0.0));
        let _ = it.optional("d", boolean);
        let found = group_by_field(it.finish(()).unwrap_err());
        let mut paths: Vec<_> = found.iter().map(|it| it.path.as_str()).collect();
        paths.sort_unstable();
        assert_eq!(paths, ["/a(0)/b", "/a(1)/b", "/c"]);
        assert_eq!(inner(&json!({"b": 1e2}).into()), Ok(100));
    }
}
