//! The fields of an object, read one by one, and a report of what is wrong or left out.
//!
//! Fields of Chronos are read as leniently as Chronos does. Those that Chronos does not have begin with
//! `own_`: what is wrong in them is refused.

use super::coerce;
use crate::job::FieldIssue;
use serde_json::{Map, Value};
use std::{fmt, time::Duration};

/// Problems that are told of a body, and notices: who has more has made one mistake many times.
const MAX_ISSUES: usize = 100;

/// Items of any list.
const MAX_LIST_LEN: usize = 10_000;

/// What is to be told about a body.
#[derive(Debug, Default)]
pub(super) struct ValidationReport {
    /// Because of these it is refused.
    pub errors: Vec<FieldIssue>,
    /// These are left out or taken for something else.
    pub warnings: Vec<FieldIssue>,
}

/// An object that is being read.
pub(super) struct FieldReader<'a, 'r> {
    object: &'a Map<String, Value>,
    /// `container.volumes[0].`
    path: String,
    known_fields: Vec<&'static str>,
    report: &'r mut ValidationReport,
}

impl<'a, 'r> FieldReader<'a, 'r> {
    /// The fields of the whole body.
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
        self.object.get(name)
    }

    /// Whether the field is there, be it `null`.
    pub fn has(&mut self, name: &'static str) -> bool {
        self.get(name).is_some()
    }

    /// Whether a field is there, but without this field of its own.
    pub fn lacks_subfield(&mut self, name: &'static str, inner: &str) -> bool {
        let value = self.get(name).filter(|it| !it.is_null());
        value.is_some_and(|it| it.get(inner).is_none())
    }

    /// What is wrong with a field, and what would be right.
    pub fn reject(&mut self, name: &str, message: impl Into<String>) {
        let error = FieldIssue::new(format!("{}{name}", self.path), message);
        if self.report.errors.len() < MAX_ISSUES {
            self.report.errors.push(error);
        }
    }

    /// What is left out of a field, or taken for something else.
    pub fn warn(&mut self, name: &str, message: impl Into<String>) {
        let warning = FieldIssue::new(format!("{}{name}", self.path), message);
        if self.report.warnings.len() < MAX_ISSUES {
            self.report.warnings.push(warning);
        }
    }

    /// A result, or the problem is told.
    pub fn ok_or_reject<T, E: fmt::Display>(
        &mut self,
        name: &str,
        result: Result<T, E>,
    ) -> Option<T> {
        result
            .map_err(|error| self.reject(name, error.to_string()))
            .ok()
    }

    /// The fields that nobody asked for are told.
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

    /// A text.
    pub fn string(&mut self, name: &'static str, default: &str) -> String {
        self.coerce(name, coerce::to_string)
            .unwrap_or_else(|| default.to_owned())
    }

    /// A text that must be there.
    pub fn required_string(&mut self, name: &'static str) -> String {
        if !self.has(name) {
            self.reject(name, "is missing");
        }
        self.string(name, "")
    }

    /// `true` or `false`.
    pub fn boolean(&mut self, name: &'static str, default: bool) -> bool {
        self.coerce(name, coerce::to_bool).unwrap_or(default)
    }

    /// The same, by its text; `false` without.
    pub fn boolean_from_string(&mut self, name: &'static str) -> bool {
        self.coerce(name, coerce::string_to_bool)
            .unwrap_or_default()
    }

    /// A whole number.
    pub fn int(&mut self, name: &'static str, default: i32) -> i32 {
        self.coerce(name, coerce::to_i32).unwrap_or(default)
    }

    /// A counter; 0 without.
    pub fn long(&mut self, name: &'static str) -> i64 {
        self.coerce(name, coerce::to_i64).unwrap_or_default()
    }

    /// A number; 0 without.
    pub fn float(&mut self, name: &'static str) -> f64 {
        self.coerce(name, coerce::to_f64).unwrap_or_default()
    }

    /// The field, unless it is a list that is too long.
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

    /// The items of a list, or the values of an object. Anything else has none.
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

    /// A list of texts.
    pub fn strings(&mut self, name: &'static str) -> Vec<String> {
        let items = self.items(name).into_iter();
        items.map(|it| coerce::to_string(it).0).collect()
    }

    /// A list of objects.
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

    /// An object that may be left out.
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

    /// One of some words. Left out it is none; `null` is none of them.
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

    /// A text with at least one character.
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

    /// A list of texts.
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

    /// One of some words, in any letter case.
    pub fn strict_keyword<T: Copy>(
        &mut self,
        name: &'static str,
        keywords: &[(&str, T)],
    ) -> Option<T> {
        self.get_non_null(name)?;
        self.keyword(name, keywords, str::eq_ignore_ascii_case)
    }

    /// A number that is not less than this.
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

    /// Seconds.
    pub fn strict_seconds(&mut self, name: &'static str) -> Option<Duration> {
        let seconds = self.strict_number(name, 0.0)?;
        let duration = Duration::try_from_secs_f64(seconds);
        self.ok_or_reject(name, duration)
    }
}

/// A value as it is shown to people: its beginning.
fn abbreviate(value: &Value) -> String {
    let text = value.to_string();
    match text.char_indices().nth(60) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text,
    }
}
