//! Field definitions, field values and their sort order.

use super::tables::ListingTables;
use crate::json::JsonWriter;
use std::{borrow::Cow, cmp::Ordering};

/// The type of a field, which determines the operators and values that `where` accepts for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FieldType {
    /// A string. Boolean fields have this type too, and match `true` or `false`.
    Text,
    /// A count, or an amount without a unit.
    Number,
    /// A size in megabytes.
    Megabytes,
    /// Seconds since the epoch, compared by age.
    Time,
    /// A list of strings. A condition matches against each element.
    TextList,
    /// A string map. Each key can be used as a field, such as `labels.team`.
    TextMap,
}

/// The value of one field in one row.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum FieldValue<'a> {
    Null,
    Text(Cow<'a, str>),
    Number(f64),
    Bool(bool),
    TextList(Vec<Cow<'a, str>>),
    TextMap(Vec<(Cow<'a, str>, Cow<'a, str>)>),
}

impl<'a> FieldValue<'a> {
    /// Returns a string value, or null for an empty string.
    pub(crate) fn text(text: &'a str) -> FieldValue<'a> {
        match text {
            "" => FieldValue::Null,
            text => FieldValue::Text(text.into()),
        }
    }

    /// Returns a timestamp, or null for zero, which means unset.
    pub(crate) fn time(seconds: f64) -> FieldValue<'static> {
        if seconds > 0.0 {
            FieldValue::Number(seconds)
        } else {
            FieldValue::Null
        }
    }

    pub(crate) fn count(count: usize) -> FieldValue<'static> {
        FieldValue::Number(count as f64)
    }

    /// Returns the value for key `name` of a [`FieldValue::TextMap`], or null.
    pub(crate) fn map_entry(self, name: &str) -> FieldValue<'a> {
        let FieldValue::TextMap(pairs) = self else {
            return FieldValue::Null;
        };
        let found = pairs.into_iter().find(|(it, _)| it == name);
        found.map_or(FieldValue::Null, |(_, value)| FieldValue::Text(value))
    }

    /// Writes the value as JSON. Rows omit their null fields instead of calling this.
    pub(crate) fn write_json(&self, writer: &mut JsonWriter) {
        match self {
            FieldValue::Null => writer.raw("null"),
            FieldValue::Text(text) => writer.string(text),
            FieldValue::Number(number) => writer.double(*number),
            FieldValue::Bool(flag) => writer.raw(if *flag { "true" } else { "false" }),
            FieldValue::TextList(strings) => {
                writer.array(|it| strings.iter().for_each(|text| it.string(text)))
            }
            FieldValue::TextMap(pairs) => writer.object(|writer| {
                for (name, value) in pairs {
                    writer.string_field(name, value);
                }
            }),
        }
    }

    /// Parses the output of [`FieldValue::write_json`]. Supports only sort values, not lists or
    /// maps.
    pub(crate) fn from_json(json: &serde_json::Value) -> FieldValue<'static> {
        match json {
            serde_json::Value::String(text) => FieldValue::Text(text.clone().into()),
            serde_json::Value::Number(number) => {
                number.as_f64().map_or(FieldValue::Null, FieldValue::Number)
            }
            serde_json::Value::Bool(flag) => FieldValue::Bool(*flag),
            _ => FieldValue::Null,
        }
    }

    /// Converts the value for sorting. Lists and maps sort by their comma-separated string form.
    pub(crate) fn into_sort_value(self) -> FieldValue<'a> {
        match self {
            FieldValue::TextList(strings) => FieldValue::Text(strings.join(",").into()),
            FieldValue::TextMap(pairs) => {
                let pairs = pairs.iter().map(|(name, value)| format!("{name}={value}"));
                FieldValue::Text(pairs.collect::<Vec<_>>().join(",").into())
            }
            scalar => scalar,
        }
    }

    /// Compares two [sort values](FieldValue::into_sort_value). Null sorts last in both directions.
    pub(crate) fn compare(&self, other: &FieldValue<'_>, is_descending: bool) -> Ordering {
        let order = match (self, other) {
            (FieldValue::Null, FieldValue::Null) => return Ordering::Equal,
            (FieldValue::Null, _) => return Ordering::Greater,
            (_, FieldValue::Null) => return Ordering::Less,
            (FieldValue::Number(left), FieldValue::Number(other)) => left.total_cmp(other),
            (FieldValue::Text(left), FieldValue::Text(other)) => natural_cmp(left, other),
            (FieldValue::Bool(left), FieldValue::Bool(other)) => left.cmp(other),
            // Mismatched types can come only from a forged cursor.
            _ => Ordering::Equal,
        };
        if is_descending {
            order.reverse()
        } else {
            order
        }
    }
}

/// Compares strings in natural order, so that `web.9` precedes `web.10`. Only identical strings
/// compare equal.
pub(crate) fn natural_cmp(first: &str, second: &str) -> Ordering {
    let (mut left, mut right) = (first.as_bytes(), second.as_bytes());
    while let (Some(a), Some(b)) = (left.first(), right.first()) {
        if a.is_ascii_digit() && b.is_ascii_digit() {
            let (a, rest_of_a) = split_number(left);
            let (b, rest_of_b) = split_number(right);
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
    // Either one string has more characters left, or they differ at most in leading zeros.
    (left.len().cmp(&right.len())).then_with(|| first.cmp(second))
}

/// Splits off the leading number. Returns its digits without leading zeros, and the remainder.
fn split_number(bytes: &[u8]) -> (&[u8], &[u8]) {
    let end = bytes.iter().position(|it| !it.is_ascii_digit());
    let (number, rest) = bytes.split_at(end.unwrap_or(bytes.len()));
    let start = number.iter().position(|it| *it != b'0');
    (&number[start.unwrap_or(number.len())..], rest)
}

/// Extracts a field's value from a row.
type FieldGetter<R> = for<'a> fn(&'a ListingTables, &'a R) -> FieldValue<'a>;

/// The definition of one field of a row type.
pub(crate) struct ListField<R: 'static> {
    pub(crate) name: &'static str,
    pub(crate) kind: FieldType,
    /// Whether `where` terms without a field name are searched for in this field.
    pub(crate) is_searchable: bool,
    pub(crate) get: FieldGetter<R>,
}

impl<R> ListField<R> {
    pub(crate) const fn new(
        name: &'static str,
        kind: FieldType,
        get: FieldGetter<R>,
    ) -> ListField<R> {
        ListField {
            name,
            kind,
            is_searchable: false,
            get,
        }
    }

    /// Defines a string field that is included in free-text search.
    pub(crate) const fn searchable(name: &'static str, get: FieldGetter<R>) -> ListField<R> {
        ListField {
            is_searchable: true,
            ..ListField::new(name, FieldType::Text, get)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn natural_order_compares_numbers_by_value() {
        let mut names = ["b", "a10", "a9", "a", "a09", "a10b", "a10.2", "a10.10"];
        names.sort_by(|left, right| natural_cmp(left, right));
        assert_eq!(
            names,
            ["a", "a09", "a9", "a10", "a10.2", "a10.10", "a10b", "b"]
        );
    }

    #[test]
    fn rows_without_a_value_come_last() {
        let (one, two, none) = (
            FieldValue::Number(1.0),
            FieldValue::Number(2.0),
            FieldValue::Null,
        );
        assert_eq!(one.compare(&two, false), Ordering::Less);
        assert_eq!(one.compare(&two, true), Ordering::Greater);
        for is_descending in [false, true] {
            assert_eq!(one.compare(&none, is_descending), Ordering::Less);
            assert_eq!(none.compare(&two, is_descending), Ordering::Greater);
        }
    }
}
