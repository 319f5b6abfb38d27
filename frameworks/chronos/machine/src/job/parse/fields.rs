//! The fields of an object, read one by one, and a report of what is wrong or left out.
//!
//! Fields of Chronos are read as leniently as Chronos does. Those that Chronos does not have begin with
//! `own_`: what is wrong in them is refused.

use super::coerce;
use crate::job::Problem;
use serde_json::{Map, Value};
use std::{fmt, time::Duration};

/// Problems that are told of a body, and notices: who has more has made one mistake many times.
const MOST_TOLD: usize = 100;

/// Items of any list.
const LONGEST: usize = 10_000;

/// What is to be told about a body.
#[derive(Debug, Default)]
pub(super) struct Report {
    /// Because of these it is refused.
    pub problems: Vec<Problem>,
    /// These are left out or taken for something else.
    pub notices: Vec<Problem>,
}

/// An object that is being read.
pub(super) struct Fields<'a, 'r> {
    object: &'a Map<String, Value>,
    /// `container.volumes[0].`
    path: String,
    asked: Vec<&'static str>,
    report: &'r mut Report,
}

impl<'a, 'r> Fields<'a, 'r> {
    /// The fields of the whole body.
    pub fn new(object: &'a Map<String, Value>, report: &'r mut Report) -> Fields<'a, 'r> {
        Fields {
            object,
            path: String::new(),
            asked: Vec::new(),
            report,
        }
    }

    fn get(&mut self, name: &'static str) -> Option<&'a Value> {
        if !self.asked.contains(&name) {
            self.asked.push(name);
        }
        self.object.get(name)
    }

    /// Whether the field is there, be it `null`.
    pub fn has(&mut self, name: &'static str) -> bool {
        self.get(name).is_some()
    }

    /// Whether a field is there, but without this field of its own.
    pub fn lacks(&mut self, name: &'static str, inner: &str) -> bool {
        let value = self.get(name).filter(|it| !it.is_null());
        value.is_some_and(|it| it.get(inner).is_none())
    }

    /// What is wrong with a field, and what would be right.
    pub fn refuse(&mut self, name: &str, text: impl Into<String>) {
        let problem = Problem::new(format!("{}{name}", self.path), text);
        if self.report.problems.len() < MOST_TOLD {
            self.report.problems.push(problem);
        }
    }

    /// What is left out of a field, or taken for something else.
    pub fn notice(&mut self, name: &str, text: impl Into<String>) {
        let notice = Problem::new(format!("{}{name}", self.path), text);
        if self.report.notices.len() < MOST_TOLD {
            self.report.notices.push(notice);
        }
    }

    /// A result, or the problem is told.
    pub fn accept<T, E: fmt::Display>(&mut self, name: &str, result: Result<T, E>) -> Option<T> {
        result
            .map_err(|error| self.refuse(name, error.to_string()))
            .ok()
    }

    /// The fields that nobody asked for are told.
    pub fn end(self) {
        let asked = &self.asked;
        let others = self
            .object
            .keys()
            .filter(|it| !asked.contains(&it.as_str()));
        let text = "is not known, and left out";
        let notices = others.map(|it| Problem::new(format!("{}{it}", self.path), text));
        let room = MOST_TOLD.saturating_sub(self.report.notices.len());
        self.report.notices.extend(notices.take(room));
    }

    fn lenient<T: fmt::Debug>(
        &mut self,
        name: &'static str,
        read: impl FnOnce(&Value) -> (T, bool),
    ) -> Option<T> {
        let value = self.get(name)?;
        let (meaning, is_meant) = read(value);
        if !is_meant {
            self.notice(name, format!("{} is taken for {meaning:?}", short(value)));
        }
        Some(meaning)
    }

    /// A text.
    pub fn text(&mut self, name: &'static str, default: &str) -> String {
        self.lenient(name, coerce::text)
            .unwrap_or_else(|| default.to_owned())
    }

    /// A text that must be there.
    pub fn needed_text(&mut self, name: &'static str) -> String {
        if !self.has(name) {
            self.refuse(name, "is missing");
        }
        self.text(name, "")
    }

    /// `true` or `false`.
    pub fn switch(&mut self, name: &'static str, default: bool) -> bool {
        self.lenient(name, coerce::switch).unwrap_or(default)
    }

    /// The same, by its text; `false` without.
    pub fn spelled_switch(&mut self, name: &'static str) -> bool {
        self.lenient(name, coerce::spelled_switch)
            .unwrap_or_default()
    }

    /// A whole number.
    pub fn int(&mut self, name: &'static str, default: i32) -> i32 {
        self.lenient(name, coerce::int).unwrap_or(default)
    }

    /// A counter; 0 without.
    pub fn long(&mut self, name: &'static str) -> i64 {
        self.lenient(name, coerce::long).unwrap_or_default()
    }

    /// A number; 0 without.
    pub fn amount(&mut self, name: &'static str) -> f64 {
        self.lenient(name, coerce::number).unwrap_or_default()
    }

    /// The field, unless it is a list that is too long.
    fn list(&mut self, name: &'static str) -> Option<&'a Value> {
        let value = self.get(name)?;
        let length = match value {
            Value::Array(items) => items.len(),
            Value::Object(items) => items.len(),
            _ => 0,
        };
        if length > LONGEST {
            self.refuse(
                name,
                format!("has {length} items: expected at most {LONGEST}"),
            );
            return None;
        }
        Some(value)
    }

    /// The items of a list, or the values of an object. Anything else has none.
    pub fn items(&mut self, name: &'static str) -> Vec<&'a Value> {
        match self.list(name) {
            Some(Value::Array(items)) => items.iter().collect(),
            Some(Value::Object(items)) => items.values().collect(),
            None | Some(Value::Null) => Vec::new(),
            Some(other) => {
                let text = format!("{} is no list, and left out", short(other));
                self.notice(name, text);
                Vec::new()
            }
        }
    }

    /// A list of texts.
    pub fn texts(&mut self, name: &'static str) -> Vec<String> {
        let items = self.items(name).into_iter();
        items.map(|it| coerce::text(it).0).collect()
    }

    /// A list of objects.
    pub fn objects<T>(
        &mut self,
        name: &'static str,
        read: impl Fn(&mut Fields<'a, '_>) -> T,
    ) -> Vec<T> {
        let mut objects = Vec::new();
        for (index, item) in self.items(name).into_iter().enumerate() {
            match item {
                Value::Object(object) => {
                    let path = format!("{}{name}[{index}].", self.path);
                    objects.push(self.within(object, path, &read));
                }
                other => {
                    let text = format!("{} is no object", short(other));
                    self.refuse(&format!("{name}[{index}]"), text);
                }
            }
        }
        objects
    }

    /// An object that may be left out.
    pub fn object<T>(
        &mut self,
        name: &'static str,
        read: impl FnOnce(&mut Fields<'a, '_>) -> T,
    ) -> Option<T> {
        match self.get(name)? {
            Value::Object(object) => {
                let path = format!("{}{name}.", self.path);
                Some(self.within(object, path, read))
            }
            Value::Null => None,
            other => {
                let text = format!("{} is no object", short(other));
                self.refuse(name, text);
                None
            }
        }
    }

    fn within<T>(
        &mut self,
        object: &'a Map<String, Value>,
        path: String,
        read: impl FnOnce(&mut Fields<'a, '_>) -> T,
    ) -> T {
        let mut fields = Fields {
            object,
            path,
            asked: Vec::new(),
            report: &mut *self.report,
        };
        let value = read(&mut fields);
        fields.end();
        value
    }

    /// One of some words. Left out it is none; `null` is none of them.
    pub fn word<T: Copy>(
        &mut self,
        name: &'static str,
        words: &[(&str, T)],
        is_same: impl Fn(&str, &str) -> bool,
    ) -> Option<T> {
        let value = self.get(name)?;
        let (text, _) = coerce::text(value);
        let found = words.iter().find(|(word, _)| is_same(word, &text));
        if found.is_none() {
            let words: Vec<&str> = words.iter().map(|(word, _)| *word).collect();
            let text = format!("{} is not one of {}", short(value), words.join(", "));
            self.refuse(name, text);
        }
        found.map(|(_, meaning)| *meaning)
    }

    fn own(&mut self, name: &'static str) -> Option<&'a Value> {
        self.get(name).filter(|it| !it.is_null())
    }

    /// A text with at least one character.
    pub fn own_text(&mut self, name: &'static str) -> Option<String> {
        match self.own(name)? {
            Value::String(text) if !text.is_empty() => Some(text.clone()),
            other => {
                self.refuse(name, format!("{} is no text", short(other)));
                None
            }
        }
    }

    /// A list of texts.
    pub fn own_texts(&mut self, name: &'static str) -> Vec<String> {
        let Some(value) = self.list(name).filter(|it| !it.is_null()) else {
            return Vec::new();
        };
        let items = value.as_array().map(|it| it.iter());
        let texts = items.map(|it| it.map(|it| it.as_str().map(str::to_owned)).collect());
        texts.flatten().unwrap_or_else(|| {
            self.refuse(name, format!("{} is no list of texts", short(value)));
            Vec::new()
        })
    }

    /// One of some words, in any letter case.
    pub fn own_word<T: Copy>(&mut self, name: &'static str, words: &[(&str, T)]) -> Option<T> {
        self.own(name)?;
        self.word(name, words, str::eq_ignore_ascii_case)
    }

    /// A number that is not less than this.
    pub fn own_number(&mut self, name: &'static str, least: f64) -> Option<f64> {
        let value = self.own(name)?;
        let number = value.as_f64().filter(|it| *it >= least);
        if number.is_none() {
            let text = format!("{} is no number from {least} on", short(value));
            self.refuse(name, text);
        }
        number
    }

    /// Seconds.
    pub fn own_seconds(&mut self, name: &'static str) -> Option<Duration> {
        let seconds = self.own_number(name, 0.0)?;
        let duration = Duration::try_from_secs_f64(seconds);
        self.accept(name, duration)
    }
}

/// A value as it is shown to people: its beginning.
fn short(value: &Value) -> String {
    let text = value.to_string();
    match text.char_indices().nth(60) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text,
    }
}
