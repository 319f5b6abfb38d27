//! Reads the fields of a JSON object one by one, collecting errors and warnings.
//!
//! Chronos' fields are read as leniently as Chronos reads them. Tepui-specific fields are read with
//! the `strict_` methods, which reject invalid values.

use super::coerce;
use crate::job::FieldIssue;
use serde_json::{Map, Value};
use std::{fmt, ops::RangeInclusive, time::Duration};

/// Maximum number of errors, and of warnings, reported for one body. More usually means one mistake
/// repeated many times.
const MAX_ISSUES: usize = 100;

/// Maximum number of items in any list.
const MAX_LIST_LEN: usize = 10_000;

/// The errors and warnings for one request body.
#[derive(Debug, Default)]
pub(super) struct ValidationReport {
    /// Any error causes the body to be rejected.
    pub errors: Vec<FieldIssue>,
    /// Values that were ignored or coerced.
    pub warnings: Vec<FieldIssue>,
}

/// A reader for one JSON object that tracks which fields were accessed.
pub(super) struct FieldReader<'a, 'r> {
    object: &'a Map<String, Value>,
    /// The prefix for field names in messages, such as `container.volumes[0].`
    path: String,
    known_fields: Vec<&'static str>,
    report: &'r mut ValidationReport,
}

impl<'a, 'r> FieldReader<'a, 'r> {
    /// Creates a reader for the top-level object.
    pub fn new(
        object: &'a Map<String, Value>,
        report: &'r mut ValidationReport,
    ) -> FieldReader<'a, 'r> {
        FieldReader {
            object,
            path: String::new(),
            known_fields: Vec::new(),
            report,
        }
    }

    fn get(&mut self, name: &'static str) -> Option<&'a Value> {
        if !self.known_fields.contains(&name) {
            self.known_fields.push(name);
        }
        #[cfg(test)]
        tepui_fields::agreement::record_lookup(name, |key| self.object.contains_key(key));
        self.object.get(name)
    }

    /// Returns whether the field is present, even if it is `null`.
    pub fn has(&mut self, name: &'static str) -> bool {
        self.get(name).is_some()
    }

    /// Returns whether the field is present and not `null`.
    pub fn is_set(&mut self, name: &'static str) -> bool {
        self.get_non_null(name).is_some()
    }

    /// Returns whether the field is present and not `null`, but has nothing at any of the JSON `pointers`.
    pub fn lacks_subfields(&mut self, name: &'static str, pointers: &[&str]) -> bool {
        let value = self.get_non_null(name);
        value.is_some_and(|value| pointers.iter().all(|inner| value.pointer(inner).is_none()))
    }

    /// Reads an object with keys of the author's choice. Any other value is ignored with a warning.
    pub fn map_or_ignore(&mut self, name: &'static str) -> Option<&'a Map<String, Value>> {
        let value = self.bounded_list(name).filter(|value| !value.is_null())?;
        if !value.is_object() {
            let value = abbreviate(value);
            self.warn(name, format!("{value} is ignored: use an object"));
        }
        value.as_object()
    }

    /// Reads a list of strings. Any other value is ignored with a warning: clients of older releases
    /// may use the name with a meaning of their own.
    pub fn strings_or_ignore(&mut self, name: &'static str) -> Vec<String> {
        let Some(value) = self.get_non_null(name) else {
            return Vec::new();
        };
        serde::Deserialize::deserialize(value).unwrap_or_else(|_| {
            let value = abbreviate(value);
            self.warn(name, format!("{value} is ignored: use a list of strings"));
            Vec::new()
        })
    }

    /// Returns whether the field is a list in which an item has one of the subfields `inner`. Any
    /// other value that is not empty causes a warning.
    pub fn is_list_with_subfield(&mut self, name: &'static str, inner: &[&str]) -> bool {
        let Some(value) = self.get_non_null(name) else {
            return false;
        };
        let has_subfield = |item: &Value| inner.iter().any(|it| item.get(it).is_some());
        let items = value.as_array();
        let is_match = items.is_some_and(|it| it.is_empty() || it.iter().any(has_subfield));
        if !is_match {
            let (value, inner) = (abbreviate(value), inner.join(", "));
            self.warn(
                name,
                format!("{value} is ignored: use a list of {{{inner}}}"),
            );
        }
        is_match
    }

    /// Records an error for a field.
    pub fn reject(&mut self, name: &str, message: impl Into<String>) {
        let error = FieldIssue::new(format!("{}{name}", self.path), message);
        if self.report.errors.len() < MAX_ISSUES {
            self.report.errors.push(error);
        }
    }

    /// Records a warning that a field was ignored or coerced.
    pub fn warn(&mut self, name: &str, message: impl Into<String>) {
        let warning = FieldIssue::new(format!("{}{name}", self.path), message);
        if self.report.warnings.len() < MAX_ISSUES {
            self.report.warnings.push(warning);
        }
    }

    /// Returns the `Ok` value, or records the error for the field.
    pub fn ok_or_reject<T, E: fmt::Display>(
        &mut self,
        name: &str,
        result: Result<T, E>,
    ) -> Option<T> {
        result
            .map_err(|error| self.reject(name, error.to_string()))
            .ok()
    }

    /// Records a warning for each field that was never accessed.
    pub fn finish(self) {
        let known_fields = &self.known_fields;
        let unknown = self
            .object
            .keys()
            .filter(|it| !known_fields.contains(&it.as_str()));
        let message = "unknown field; ignored";
        let warnings = unknown.map(|it| FieldIssue::new(format!("{}{it}", self.path), message));
        let capacity = MAX_ISSUES.saturating_sub(self.report.warnings.len());
        self.report.warnings.extend(warnings.take(capacity));
    }

    fn coerce<T: fmt::Debug>(
        &mut self,
        name: &'static str,
        read: impl FnOnce(&Value) -> (T, bool),
    ) -> Option<T> {
        let value = self.get(name)?;
        let (parsed, is_faithful) = read(value);
        if !is_faithful {
            self.warn(
                name,
                format!("{} is interpreted as {parsed:?}", abbreviate(value)),
            );
        }
        Some(parsed)
    }

    /// Reads a string.
    pub fn string(&mut self, name: &'static str, default: &str) -> String {
        self.coerce(name, coerce::to_string)
            .unwrap_or_else(|| default.to_owned())
    }

    /// Reads a string and records an error if it is missing.
    pub fn required_string(&mut self, name: &'static str) -> String {
        if !self.has(name) {
            self.reject(name, "is missing");
        }
        self.string(name, "")
    }

    /// Reads a boolean.
    pub fn boolean(&mut self, name: &'static str, default: bool) -> bool {
        self.coerce(name, coerce::to_bool).unwrap_or(default)
    }

    /// Reads a boolean by its string form. Defaults to `false`.
    pub fn boolean_from_string(&mut self, name: &'static str) -> bool {
        self.coerce(name, coerce::string_to_bool)
            .unwrap_or_default()
    }

    /// Reads a 32-bit integer.
    pub fn int(&mut self, name: &'static str, default: i32) -> i32 {
        self.coerce(name, coerce::to_i32).unwrap_or(default)
    }

    /// Reads a 32-bit integer, without coercion. Any other value is ignored with a warning, like an
    /// unknown field: clients of older releases may use the name with a meaning of their own.
    pub fn int_or_ignore(&mut self, name: &'static str) -> Option<i32> {
        let value = self.get_non_null(name)?;
        let (number, _) = coerce::to_i32(value);
        if value.as_f64() == Some(f64::from(number)) {
            return Some(number);
        }
        let value = abbreviate(value);
        self.warn(
            name,
            format!("{value} is ignored: use a 32-bit integer, or remove the field"),
        );
        None
    }

    /// Reads a 64-bit integer. Defaults to 0.
    pub fn long(&mut self, name: &'static str) -> i64 {
        self.coerce(name, coerce::to_i64).unwrap_or_default()
    }

    /// Reads a floating-point number. Defaults to 0.
    pub fn float(&mut self, name: &'static str) -> f64 {
        self.coerce(name, coerce::to_f64).unwrap_or_default()
    }

    /// Returns the field, or records an error if it has more than [`MAX_LIST_LEN`] items.
    fn bounded_list(&mut self, name: &'static str) -> Option<&'a Value> {
        let value = self.get(name)?;
        let length = match value {
            Value::Array(items) => items.len(),
            Value::Object(items) => items.len(),
            _ => 0,
        };
        if length > MAX_LIST_LEN {
            self.reject(
                name,
                format!("has {length} items: expected at most {MAX_LIST_LEN}"),
            );
            return None;
        }
        Some(value)
    }

    /// Returns the items of a list or the values of an object. Any other value yields no items.
    pub fn items(&mut self, name: &'static str) -> Vec<&'a Value> {
        match self.bounded_list(name) {
            Some(Value::Array(items)) => items.iter().collect(),
            Some(Value::Object(items)) => items.values().collect(),
            None | Some(Value::Null) => Vec::new(),
            Some(other) => {
                let message = format!("{} is not a list; ignored", abbreviate(other));
                self.warn(name, message);
                Vec::new()
            }
        }
    }

    /// Reads a list of strings.
    pub fn strings(&mut self, name: &'static str) -> Vec<String> {
        let items = self.items(name).into_iter();
        items.map(|it| coerce::to_string(it).0).collect()
    }

    /// Reads a list of objects, each with `read`.
    pub fn objects<T>(
        &mut self,
        name: &'static str,
        read: impl Fn(&mut FieldReader<'a, '_>) -> T,
    ) -> Vec<T> {
        let mut objects = Vec::new();
        for (index, item) in self.items(name).into_iter().enumerate() {
            match item {
                Value::Object(object) => {
                    let path = format!("{}{name}[{index}].", self.path);
                    objects.push(self.read_nested(object, path, &read));
                }
                other => {
                    let message = format!("{} is not an object", abbreviate(other));
                    self.reject(&format!("{name}[{index}]"), message);
                }
            }
        }
        objects
    }

    /// Reads an optional object with `read`.
    pub fn object<T>(
        &mut self,
        name: &'static str,
        read: impl FnOnce(&mut FieldReader<'a, '_>) -> T,
    ) -> Option<T> {
        match self.get(name)? {
            Value::Object(object) => {
                let path = format!("{}{name}.", self.path);
                Some(self.read_nested(object, path, read))
            }
            Value::Null => None,
            other => {
                let message = format!("{} is not an object", abbreviate(other));
                self.reject(name, message);
                None
            }
        }
    }

    /// Reads an object that has one of the subfields `inner`. Any other value is ignored with a
    /// warning: clients of older releases may use the name with a meaning of their own.
    pub fn object_with_subfield<T>(
        &mut self,
        name: &'static str,
        inner: &[&str],
        read: impl FnOnce(&mut FieldReader<'a, '_>) -> T,
    ) -> Option<T> {
        let value = self.get_non_null(name)?;
        if inner.iter().any(|it| value.get(it).is_some()) {
            return self.object(name, read);
        }
        let (value, inner) = (abbreviate(value), inner.join(", "));
        self.warn(name, format!("{value} is ignored: use {{{inner}}}"));
        None
    }

    fn read_nested<T>(
        &mut self,
        object: &'a Map<String, Value>,
        path: String,
        read: impl FnOnce(&mut FieldReader<'a, '_>) -> T,
    ) -> T {
        let mut fields = FieldReader {
            object,
            path,
            known_fields: Vec::new(),
            report: &mut *self.report,
        };
        let value = read(&mut fields);
        fields.finish();
        value
    }

    /// Reads one of `keywords`. Returns `None` if the field is absent; any other value, including
    /// `null`, is an error.
    pub fn keyword<T: Copy>(
        &mut self,
        name: &'static str,
        keywords: &[(&str, T)],
        is_equal: impl Fn(&str, &str) -> bool,
    ) -> Option<T> {
        let value = self.get(name)?;
        let (text, _) = coerce::to_string(value);
        let found = keywords
            .iter()
            .find(|(keyword, _)| is_equal(keyword, &text));
        if found.is_none() {
            let keywords: Vec<&str> = keywords.iter().map(|(keyword, _)| *keyword).collect();
            let text = format!(
                "{} is not one of {}",
                abbreviate(value),
                keywords.join(", ")
            );
            self.reject(name, text);
        }
        found.map(|(_, parsed)| *parsed)
    }

    fn get_non_null(&mut self, name: &'static str) -> Option<&'a Value> {
        self.get(name).filter(|it| !it.is_null())
    }

    /// Reads a non-empty string, without coercion.
    pub fn strict_string(&mut self, name: &'static str) -> Option<String> {
        match self.get_non_null(name)? {
            Value::String(text) if !text.is_empty() => Some(text.clone()),
            other => {
                self.reject(
                    name,
                    format!("{} is not a non-empty string", abbreviate(other)),
                );
                None
            }
        }
    }

    /// Reads a string that may be empty but not missing, without coercion.
    pub fn strict_required_string(&mut self, name: &'static str) -> String {
        match self.get_non_null(name) {
            Some(Value::String(text)) => return text.clone(),
            Some(other) => self.reject(name, format!("{} is not a string", abbreviate(other))),
            None => self.reject(name, "is missing"),
        }
        String::new()
    }

    /// Reads a boolean, without coercion. Defaults to `false`.
    pub fn strict_boolean(&mut self, name: &'static str) -> bool {
        let value = self.get_non_null(name).unwrap_or(&Value::Bool(false));
        value.as_bool().unwrap_or_else(|| {
            self.reject(name, format!("{} is not true or false", abbreviate(value)));
            false
        })
    }

    /// Reads a list of strings, without coercion.
    pub fn strict_strings(&mut self, name: &'static str) -> Vec<String> {
        let Some(value) = self.bounded_list(name).filter(|it| !it.is_null()) else {
            return Vec::new();
        };
        let items = value.as_array().map(|it| it.iter());
        let strings = items.map(|it| it.map(|it| it.as_str().map(str::to_owned)).collect());
        strings.flatten().unwrap_or_else(|| {
            self.reject(
                name,
                format!("{} is not a list of strings", abbreviate(value)),
            );
            Vec::new()
        })
    }

    /// Reads one of `keywords`, ignoring case. `null` counts as absent.
    pub fn strict_keyword<T: Copy>(
        &mut self,
        name: &'static str,
        keywords: &[(&str, T)],
    ) -> Option<T> {
        self.get_non_null(name)?;
        self.keyword(name, keywords, str::eq_ignore_ascii_case)
    }

    /// Reads a list, without coercion.
    pub fn strict_items(&mut self, name: &'static str) -> &'a [Value] {
        match self.bounded_list(name) {
            Some(Value::Array(items)) => return items,
            None | Some(Value::Null) => {}
            Some(other) => self.reject(name, format!("{} is not a list", abbreviate(other))),
        }
        &[]
    }

    /// Reads a whole number within `range`.
    pub fn strict_integer(
        &mut self,
        name: &'static str,
        range: RangeInclusive<u32>,
    ) -> Option<u32> {
        let value = self.get_non_null(name)?;
        let number = value.as_f64().filter(|it| f64::from(*it as u32) == *it);
        let number = number.map(|it| it as u32).filter(|it| range.contains(it));
        if number.is_none() {
            let (value, (min, max)) = (abbreviate(value), range.into_inner());
            self.reject(
                name,
                format!("{value} is not a whole number from {min} to {max}"),
            );
        }
        number
    }

    /// Reads a number that is at least `min`.
    pub fn strict_number(&mut self, name: &'static str, min: f64) -> Option<f64> {
        let value = self.get_non_null(name)?;
        let number = value.as_f64().filter(|it| *it >= min);
        if number.is_none() {
            let message = format!(
                "{} is not a number greater than or equal to {min}",
                abbreviate(value)
            );
            self.reject(name, message);
        }
        number
    }

    /// Reads a non-negative duration in seconds.
    pub fn strict_seconds(&mut self, name: &'static str) -> Option<Duration> {
        let seconds = self.strict_number(name, 0.0)?;
        let duration = Duration::try_from_secs_f64(seconds)
            .map_err(|_| format!("{seconds:e} is too large: expected less than 2^64 seconds"));
        self.ok_or_reject(name, duration)
    }
}

/// Formats a value for a message, truncated to 60 characters.
fn abbreviate(value: &Value) -> String {
    let text = value.to_string();
    match text.char_indices().nth(60) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn priority_that_is_no_integer_is_ignored_with_a_warning() {
        let read = |value: &Value| {
            let object = Map::from_iter([("priority".to_owned(), value.clone())]);
            let mut report = ValidationReport::default();
            let number = FieldReader::new(&object, &mut report).int_or_ignore("priority");
            assert!(report.errors.is_empty(), "{value}");
            (
                number,
                Vec::from_iter(report.warnings.iter().map(ToString::to_string)),
            )
        };
        assert_eq!(read(&json!(-7)), (Some(-7), vec![]));
        assert_eq!(read(&json!(2.0)), (Some(2), vec![]));
        assert_eq!(read(&Value::Null), (None, vec![]));
        for value in [
            json!("high"),
            json!("5"),
            json!(1.5),
            json!(true),
            json!([]),
            json!(1_i64 << 31),
        ] {
            let warning =
                format!("priority: {value} is ignored: use a 32-bit integer, or remove the field");
            assert_eq!(read(&value), (None, vec![warning]));
        }
    }
}
