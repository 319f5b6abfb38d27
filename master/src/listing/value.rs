//! What a row has in a field, and how two of them compare.

use super::tables::Tables;
use crate::render::json::Writer;
use std::{borrow::Cow, cmp::Ordering};

/// What a field holds, for who writes `where`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// A name or a sentence; `true` and `false` are two.
    Text,
    /// A count, or an amount of what is no memory.
    Number,
    /// Megabytes.
    Megabytes,
    /// Seconds since the epoch, compared by age.
    Time,
    /// Several texts, of which one is meant.
    Texts,
    /// Texts with names, each a field of its own: `labels.team`.
    Pairs,
}

/// What one row has there.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Value<'a> {
    Nothing,
    Text(Cow<'a, str>),
    Number(f64),
    Flag(bool),
    Texts(Vec<Cow<'a, str>>),
    Pairs(Vec<(Cow<'a, str>, Cow<'a, str>)>),
}

impl<'a> Value<'a> {
    /// A text, or nothing for an empty one.
    pub(crate) fn text(text: &'a str) -> Value<'a> {
        match text {
            "" => Value::Nothing,
            text => Value::Text(text.into()),
        }
    }

    /// Nothing for zero: a time that never was.
    pub(crate) fn time(seconds: f64) -> Value<'static> {
        match seconds > 0.0 {
            true => Value::Number(seconds),
            false => Value::Nothing,
        }
    }

    pub(crate) fn count(count: usize) -> Value<'static> {
        Value::Number(count as f64)
    }

    /// The entry of a name, of [`Value::Pairs`].
    pub(crate) fn entry(self, name: &str) -> Value<'a> {
        let Value::Pairs(pairs) = self else {
            return Value::Nothing;
        };
        let found = pairs.into_iter().find(|(it, _)| it == name);
        found.map_or(Value::Nothing, |(_, value)| Value::Text(value))
    }

    /// As JSON; nothing is never written.
    pub(crate) fn write(&self, it: &mut Writer) {
        match self {
            Value::Nothing => it.raw("null"),
            Value::Text(text) => it.string(text),
            Value::Number(number) => it.double(*number),
            Value::Flag(flag) => it.raw(if *flag { "true" } else { "false" }),
            Value::Texts(texts) => it.array(|it| texts.iter().for_each(|text| it.string(text))),
            Value::Pairs(pairs) => it.object(|it| {
                for (name, value) in pairs {
                    it.string_field(name, value);
                }
            }),
        }
    }

    /// From the JSON of [`Value::write`]; for what can be sorted by.
    pub(crate) fn read(json: &serde_json::Value) -> Value<'static> {
        match json {
            serde_json::Value::String(text) => Value::Text(text.clone().into()),
            serde_json::Value::Number(number) => {
                number.as_f64().map_or(Value::Nothing, Value::Number)
            }
            serde_json::Value::Bool(flag) => Value::Flag(*flag),
            _ => Value::Nothing,
        }
    }

    /// What it is sorted by: lists are, as what they show.
    pub(crate) fn flat(self) -> Value<'a> {
        match self {
            Value::Texts(texts) => Value::Text(texts.join(",").into()),
            Value::Pairs(pairs) => {
                let pairs = pairs.iter().map(|(name, value)| format!("{name}={value}"));
                Value::Text(pairs.collect::<Vec<_>>().join(",").into())
            }
            plain => plain,
        }
    }

    /// The order of two that are [flat](Value::flat), rising or falling. Rows without come last both ways.
    pub(crate) fn order(&self, other: &Value<'_>, falling: bool) -> Ordering {
        let order = match (self, other) {
            (Value::Nothing, Value::Nothing) => return Ordering::Equal,
            (Value::Nothing, _) => return Ordering::Greater,
            (_, Value::Nothing) => return Ordering::Less,
            (Value::Number(one), Value::Number(other)) => one.total_cmp(other),
            (Value::Text(one), Value::Text(other)) => natural(one, other),
            (Value::Flag(one), Value::Flag(other)) => one.cmp(other),
            // Of a cursor that somebody has made up.
            _ => Ordering::Equal,
        };
        match falling {
            true => order.reverse(),
            false => order,
        }
    }
}

/// Texts as people count: `web.9` before `web.10`. Equal only when they are the same.
pub(crate) fn natural(one: &str, other: &str) -> Ordering {
    let (mut left, mut right) = (one.as_bytes(), other.as_bytes());
    while let (Some(a), Some(b)) = (left.first(), right.first()) {
        if a.is_ascii_digit() && b.is_ascii_digit() {
            let (a, rest_of_a) = digits(left);
            let (b, rest_of_b) = digits(right);
            let order = a.len().cmp(&b.len()).then_with(|| a.cmp(b));
            if order.is_ne() {
                return order;
            }
            (left, right) = (rest_of_a, rest_of_b);
        } else if a == b {
            (left, right) = (&left[1..], &right[1..]);
        } else {
            return a.cmp(b);
        }
    }
    // Leading zeros are all that is left of a difference, or one of them goes on.
    (left.len().cmp(&right.len())).then_with(|| one.cmp(other))
}

/// The number at the beginning without its leading zeros, and what follows.
fn digits(text: &[u8]) -> (&[u8], &[u8]) {
    let end = text.iter().position(|it| !it.is_ascii_digit());
    let (number, rest) = text.split_at(end.unwrap_or(text.len()));
    let begin = number.iter().position(|it| *it != b'0');
    (&number[begin.unwrap_or(number.len())..], rest)
}

/// How a field's value is found.
type Get<R> = for<'a> fn(&'a Tables, &'a R) -> Value<'a>;

/// One thing that rows have.
pub(crate) struct Field<R: 'static> {
    pub(crate) name: &'static str,
    pub(crate) kind: Kind,
    /// Whether words without a field are looked for in it.
    pub(crate) searched: bool,
    pub(crate) get: Get<R>,
}

impl<R> Field<R> {
    pub(crate) const fn new(name: &'static str, kind: Kind, get: Get<R>) -> Field<R> {
        Field {
            name,
            kind,
            searched: false,
            get,
        }
    }

    /// A text that people look for.
    pub(crate) const fn searched(name: &'static str, get: Get<R>) -> Field<R> {
        Field {
            searched: true,
            ..Field::new(name, Kind::Text, get)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_in_names_count() {
        let mut names = ["b", "a10", "a9", "a", "a09", "a10b", "a10.2", "a10.10"];
        names.sort_by(|one, other| natural(one, other));
        assert_eq!(
            names,
            ["a", "a09", "a9", "a10", "a10.2", "a10.10", "a10b", "b"]
        );
    }

    #[test]
    fn rows_without_a_value_come_last() {
        let (one, two, none) = (Value::Number(1.0), Value::Number(2.0), Value::Nothing);
        assert_eq!(one.order(&two, false), Ordering::Less);
        assert_eq!(one.order(&two, true), Ordering::Greater);
        for falling in [false, true] {
            assert_eq!(one.order(&none, falling), Ordering::Less);
            assert_eq!(none.order(&two, falling), Ordering::Greater);
        }
    }
}
