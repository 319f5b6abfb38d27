//! Reads JSON, and tells everything that is wrong in it, each with its place.
//!
//! A reader is a function from a value to what it means. [`Fields`] puts readers together for an object.
//! What is `null` was not said, and keys that nobody asks for are ignored, as Marathon does.

use super::{scala_hash_order, validation_errors::MOST_TOLD};
use crate::{Json, command::Problem};
use std::{collections::BTreeMap, fmt::Write as _};

/// What a value means, or everything that is wrong in it.
pub(crate) type Read<T> = Result<T, Vec<Fault>>;

/// Something that is wrong.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Fault {
    /// Where, from the value that was read; the innermost step first.
    place: Vec<Step>,
    /// What, and what would be right.
    text: String,
}

/// One step into a value.
#[derive(Clone, Debug, PartialEq)]
enum Step {
    Key(String),
    Index(usize),
}

/// A value that is not what it should be.
pub(crate) fn wrong<T>(text: impl Into<String>) -> Read<T> {
    let text = text.into();
    let place = Vec::new();
    Err(vec![Fault { place, text }])
}

impl Fault {
    fn within(mut self, step: Step) -> Fault {
        self.place.push(step);
        self
    }

    /// `/healthChecks(0)/portIndex`; empty for the whole.
    fn path(&self) -> String {
        let mut path = String::new();
        for step in self.place.iter().rev() {
            // A string takes everything.
            let _ = match step {
                Step::Key(key) => write!(path, "/{key}"),
                Step::Index(index) => write!(path, "({index})"),
            };
        }
        path
    }

    /// The hash code of its place, as Marathon's JSON library has it.
    fn code(&self) -> u32 {
        let steps = self.place.iter().rev().map(|it| match it {
            Step::Key(key) => scala_hash_order::product("KeyPathNode", &[scala_hash_order::text(key)]),
            Step::Index(index) => {
                scala_hash_order::product("IdxPathNode", &[u32::try_from(*index).unwrap_or(u32::MAX)])
            }
        });
        scala_hash_order::product("JsPath", &[scala_hash_order::sequence(&steps.collect::<Vec<_>>())])
    }
}

/// Faults as clients are told them: by field.
pub(crate) fn problems(faults: Vec<Fault>) -> Vec<Problem> {
    let mut problems: Vec<Problem> = Vec::new();
    for fault in faults {
        let path = fault.path();
        match problems.iter_mut().find(|it| it.path == path) {
            Some(problem) => problem.errors.push(fault.text),
            None => problems.push(Problem {
                path,
                errors: vec![fault.text],
            }),
        }
    }
    problems
}

/// An object that is being read.
pub(crate) struct Fields<'a> {
    object: &'a Json,
    /// For each field that is wrong, what is.
    faulty: Vec<Vec<Fault>>,
}

impl<'a> Fields<'a> {
    /// Those of an object. Anything else has none.
    pub fn of(value: &'a Json) -> Fields<'a> {
        Fields {
            object: value,
            faulty: Vec::new(),
        }
    }

    /// Whether something is said under this name.
    pub fn has(&self, name: &str) -> bool {
        self.get(name).is_some_and(|it| *it != Json::Null)
    }

    fn get(&self, name: &str) -> Option<&'a Json> {
        self.object.get(name)
    }

    /// A field that may be left out.
    pub fn optional<T>(&mut self, name: &str, read: impl FnOnce(&'a Json) -> Read<T>) -> Option<T> {
        let value = self.get(name).filter(|it| **it != Json::Null)?;
        self.take(name, read(value))
    }

    /// A field with a default.
    pub fn or<T>(&mut self, name: &str, other: T, read: impl FnOnce(&'a Json) -> Read<T>) -> T {
        self.optional(name, read).unwrap_or(other)
    }

    /// A field that must be there. Without it `end` refuses.
    pub fn must<T>(&mut self, name: &str, read: impl FnOnce(&'a Json) -> Read<T>) -> Option<T> {
        let read = self.get(name).map_or_else(|| wrong("is missing"), read);
        self.take(name, read)
    }

    /// A field that must be there. Until `end` refuses, the default of its type stands in for it.
    pub fn required<T: Default>(
        &mut self,
        name: &str,
        read: impl FnOnce(&'a Json) -> Read<T>,
    ) -> T {
        self.must(name, read).unwrap_or_default()
    }

    fn take<T>(&mut self, name: &str, read: Read<T>) -> Option<T> {
        let faults = match read {
            Ok(value) => return Some(value),
            Err(faults) => faults,
        };
        let step = || Step::Key(name.to_owned());
        let faults = faults.into_iter().map(|it| it.within(step()));
        self.faulty.push(faults.collect());
        None
    }

    /// What was made of the fields, if nothing was wrong.
    ///
    /// # Errors
    /// Everything that was.
    pub fn end<T>(self, value: T) -> Read<T> {
        let several = self.faulty.len() > 1;
        let faults: Vec<Fault> = self.faulty.into_iter().flatten().collect();
        match faults.is_empty() {
            true => Ok(value),
            // Marathon puts faults of several fields into a table, those of one stay as they are.
            false if several => Err(scala_hash_order::table(faults, Fault::code)),
            false => Err(faults),
        }
    }
}

/// An object, and nothing else.
pub(crate) fn object(value: &Json) -> Read<Fields<'_>> {
    match value {
        Json::Object(_) => Ok(Fields::of(value)),
        other => wrong(format!("expected an object, not {}", kind(other))),
    }
}

/// A text.
pub(crate) fn text(value: &Json) -> Read<String> {
    match value {
        Json::String(text) => Ok(text.clone()),
        other => wrong(format!("expected a text, not {}", kind(other))),
    }
}

/// A text with at least one character.
pub(crate) fn filled(value: &Json) -> Read<String> {
    let text = text(value)?;
    match text.is_empty() {
        true => wrong("must not be empty"),
        false => Ok(text),
    }
}

/// A text that passes a test; otherwise it is told what it should be.
pub(crate) fn text_that(
    test: impl Fn(&str) -> bool,
    should: &'static str,
) -> impl Fn(&Json) -> Read<String> {
    move |value| {
        let text = text(value)?;
        match test(&text) {
            true => Ok(text),
            false => wrong(format!("'{text}' should be {should}")),
        }
    }
}

/// Whether.
pub(crate) fn flag(value: &Json) -> Read<bool> {
    match value {
        Json::Bool(flag) => Ok(*flag),
        other => wrong(format!("expected true or false, not {}", kind(other))),
    }
}

/// A number that is not less than this.
pub(crate) fn number(least: f64) -> impl Fn(&Json) -> Read<f64> {
    move |value| match value {
        Json::Number(number) => match number.as_f64().unwrap_or_default() {
            number if number >= least => Ok(number),
            number => wrong(format!("{number} is less than {least}")),
        },
        other => wrong(format!("expected a number, not {}", kind(other))),
    }
}

/// A whole number in these bounds; also one that is written with a fraction of zero, or as `1e2`.
pub(crate) fn whole<T: TryFrom<i64>>(least: i64, most: i64) -> impl Fn(&Json) -> Read<T> {
    move |value| {
        let Json::Number(number) = value else {
            let kind = kind(value);
            return wrong(format!("expected a whole number, not {kind}"));
        };
        let float = number.as_f64().filter(|it| it.fract() == 0.0);
        // Beyond 2^53 a float is whole anyway, and far out of any bounds of ours.
        #[allow(clippy::cast_possible_truncation)]
        let whole = number.as_i64().or(float.map(|it| it as i64));
        let fitting = whole.filter(|it| (least..=most).contains(it));
        match fitting.and_then(|it| T::try_from(it).ok()) {
            Some(fitting) => Ok(fitting),
            None => wrong(format!(
                "expected a whole number from {least} to {most}, not {number}"
            )),
        }
    }
}

/// A whole number that is not negative, as most fields take.
pub(crate) fn count(value: &Json) -> Read<u32> {
    whole(0, i32::MAX.into())(value)
}

/// One of these words, in any letter case.
pub(crate) fn choice<T: Copy>(choices: &'static [(&'static str, T)]) -> impl Fn(&Json) -> Read<T> {
    move |value| {
        let text = value.as_str().unwrap_or_default();
        let mut choices = choices.iter();
        let names = choices.clone().map(|(name, _)| *name).collect::<Vec<_>>();
        match choices.find(|(name, _)| name.eq_ignore_ascii_case(text)) {
            Some((_, choice)) => Ok(*choice),
            None => wrong(format!("{value} is not one of {}", names.join(", "))),
        }
    }
}

/// A list of so many items at most.
pub(crate) fn short_list<'a, T>(
    most: usize,
    item: impl Fn(&'a Json) -> Read<T>,
) -> impl Fn(&'a Json) -> Read<Vec<T>> {
    let list = list(item);
    move |value| match value {
        Json::Array(items) if items.len() > most => wrong(format!(
            "has {} items: expected at most {most}",
            items.len()
        )),
        _ => list(value),
    }
}

/// A list.
pub(crate) fn list<'a, T>(item: impl Fn(&'a Json) -> Read<T>) -> impl Fn(&'a Json) -> Read<Vec<T>> {
    move |value| {
        let Json::Array(items) = value else {
            return wrong(format!("expected a list, not {}", kind(value)));
        };
        let items = items.iter().enumerate();
        gather(items.map(|(index, it)| (Step::Index(index), item(it))))
    }
}

/// Names and what they stand for.
pub(crate) fn table<'a, T>(
    item: impl Fn(&'a Json) -> Read<T>,
) -> impl Fn(&'a Json) -> Read<BTreeMap<String, T>> {
    move |value| {
        let Json::Object(items) = value else {
            return wrong(format!("expected an object, not {}", kind(value)));
        };
        let entry = |(key, it): (&String, &'a Json)| {
            let read = item(it).map(|it| (key.clone(), it));
            (Step::Key(key.clone()), read)
        };
        gather(items.iter().map(entry)).map(|it: Vec<_>| it.into_iter().collect())
    }
}

fn gather<T>(items: impl Iterator<Item = (Step, Read<T>)>) -> Read<Vec<T>> {
    let (mut read, mut faults) = (Vec::new(), Vec::new());
    for (step, item) in items {
        match item {
            Ok(item) => read.push(item),
            Err(found) => faults.extend(found.into_iter().map(|it| it.within(step.clone()))),
        }
        if faults.len() >= MOST_TOLD {
            break;
        }
    }
    match faults.is_empty() {
        true => Ok(read),
        false => Err(faults),
    }
}

fn kind(value: &Json) -> &'static str {
    match value {
        Json::Null => "null",
        Json::Bool(_) => "a boolean",
        Json::Number(_) => "a number",
        Json::String(_) => "a text",
        Json::Array(_) => "a list",
        Json::Object(_) => "an object",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn every_fault_is_told_with_its_place() {
        let value = Json::from(json!({"a": [{"b": 70000}, {}, {"b": 1e2}], "c": "x", "d": null}));
        let inner = |value| {
            let mut it = Fields::of(value);
            let b = it.required("b", whole::<u16>(0, 65535));
            it.end(b)
        };
        let mut it = Fields::of(&value);
        let _ = it.optional("a", list(inner));
        let _ = it.or("c", 1.0, number(0.0));
        let _ = it.optional("d", flag);
        let found = problems(it.end(()).unwrap_err());
        let mut paths: Vec<_> = found.iter().map(|it| it.path.as_str()).collect();
        paths.sort_unstable();
        assert_eq!(paths, ["/a(0)/b", "/a(1)/b", "/c"]);
        assert_eq!(inner(&json!({"b": 1e2}).into()), Ok(100));
    }
}
