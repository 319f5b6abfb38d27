//! Parser and evaluator for the `where` and `sort` query parameters.
//!
//! ```text
//! state=running mem>1G name~web "out of memory"
//! ```
//!
//! A row must satisfy all conditions. A term without an operator is searched for in all searchable
//! fields of the row.

use super::{
    tables::{ListRow, ListingTables},
    value::{FieldType, FieldValue, ListField},
};
use std::{cmp::Ordering, collections::BTreeSet, str::Chars};
use tepui_service::http::api_error::ApiError;

/// An invalid query parameter. The message names the parameter and the expected form.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidQuery(pub(crate) String);

impl From<InvalidQuery> for ApiError {
    fn from(error: InvalidQuery) -> ApiError {
        ApiError::bad_request(format!("{error}\n"))
    }
}

/// Maximum length of `where`, in bytes.
const MAX_WHERE_BYTES: usize = 4096;
/// Maximum number of conditions in `where`, and of fields in `columns` or `group`.
const MAX_TERMS: usize = 32;
/// Maximum number of sort fields. Rows that tie on the first fields are compared on all of them.
const MAX_SORT_FIELDS: usize = 4;

/// The operator between a field and a value in a condition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FilterOperator {
    Equal,
    NotEqual,
    Contains,
    NotContains,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
}

/// Two-character operators come first, so that `<=` is not parsed as `<`.
const OPERATORS: [(&str, FilterOperator); 8] = [
    ("!=", FilterOperator::NotEqual),
    ("!~", FilterOperator::NotContains),
    ("<=", FilterOperator::LessOrEqual),
    (">=", FilterOperator::GreaterOrEqual),
    ("=", FilterOperator::Equal),
    ("~", FilterOperator::Contains),
    ("<", FilterOperator::Less),
    (">", FilterOperator::Greater),
];

/// One condition of `where`, before its field and value are validated.
#[derive(Debug, Default, PartialEq)]
struct FilterTerm {
    field: Option<(String, FilterOperator)>,
    value: String,
}

/// Splits `where` into terms at whitespace, and each term at its operator. Quoted parts are not
/// split.
fn tokenize(text: &str) -> Result<Vec<FilterTerm>, InvalidQuery> {
    if text.len() > MAX_WHERE_BYTES {
        let length = text.len();
        return Err(InvalidQuery(format!(
            "where has {length} bytes: expected at most {MAX_WHERE_BYTES}"
        )));
    }
    let (mut terms, mut term) = (Vec::new(), FilterTerm::default());
    let (mut in_quotes, mut in_term) = (false, false);
    let mut rest = text.chars();
    loop {
        let remaining = rest.as_str();
        let operator = OPERATORS
            .iter()
            .find(|(character, _)| remaining.starts_with(character));
        match (rest.next(), operator) {
            (None, _) if in_quotes => {
                return Err(InvalidQuery(
                    "where has unbalanced quotes: expected a closing \"".into(),
                ));
            }
            (None, _) => break,
            (Some('"'), _) => {
                in_quotes = !in_quotes;
                in_term = true;
            }
            (Some('\\'), _) if in_quotes => term.value.extend(rest.next()),
            (Some(character), _) if character.is_whitespace() && !in_quotes => {
                if std::mem::take(&mut in_term) {
                    terms.push(std::mem::take(&mut term));
                }
            }
            (Some(_), Some((symbol, operator)))
                if !in_quotes && term.field.is_none() && in_term =>
            {
                term.field = Some((std::mem::take(&mut term.value), *operator));
                skip_chars(&mut rest, symbol.len() - 1);
            }
            (Some(character), _) => {
                term.value.push(character);
                in_term = true;
            }
        }
    }
    if in_term {
        terms.push(term);
    }
    if terms.len() > MAX_TERMS {
        Err(InvalidQuery(format!(
            "where has {} conditions: expected at most {MAX_TERMS}",
            terms.len()
        )))
    } else {
        Ok(terms)
    }
}

fn skip_chars(rest: &mut Chars<'_>, count: usize) {
    for _ in 0..count {
        rest.next();
    }
}

/// A predicate on a field's value.
#[derive(Debug, Clone, PartialEq)]
enum ValuePredicate {
    /// The value equals one of the strings or, if the flag is false, none of them.
    OneOf(Vec<String>, bool),
    /// The value contains the string or, if the flag is false, does not contain it.
    Substring(String, bool),
    Compare(FilterOperator, f64),
}

impl ValuePredicate {
    fn matches(&self, value: &FieldValue<'_>) -> bool {
        match self {
            ValuePredicate::OneOf(candidates, expected) => {
                let is_candidate =
                    |text: &str| candidates.iter().any(|it| it.eq_ignore_ascii_case(text));
                let found = match value {
                    FieldValue::Null => candidates.iter().any(String::is_empty),
                    FieldValue::Text(text) => is_candidate(text),
                    FieldValue::Bool(flag) => is_candidate(if *flag { "true" } else { "false" }),
                    FieldValue::TextList(strings) => strings.iter().any(|it| is_candidate(it)),
                    FieldValue::TextMap(pairs) => pairs.iter().any(|(name, _)| is_candidate(name)),
                    FieldValue::Number(_) => false,
                };
                found == *expected
            }
            ValuePredicate::Substring(needle, expected) => {
                value_contains(value, needle) == *expected
            }
            ValuePredicate::Compare(operator, operand) => {
                let FieldValue::Number(number) = value else {
                    // A missing number satisfies only `!=`.
                    return *operator == FilterOperator::NotEqual;
                };
                match operator {
                    FilterOperator::Less => number < operand,
                    FilterOperator::LessOrEqual => number <= operand,
                    FilterOperator::Greater => number > operand,
                    FilterOperator::GreaterOrEqual => number >= operand,
                    FilterOperator::NotEqual => number != operand,
                    FilterOperator::Equal
                    | FilterOperator::Contains
                    | FilterOperator::NotContains => number == operand,
                }
            }
        }
    }
}

/// Returns whether any string in `value` contains `needle`, ignoring ASCII case.
fn value_contains(value: &FieldValue<'_>, needle: &str) -> bool {
    match value {
        FieldValue::Text(text) => contains_ignore_case(text, needle),
        FieldValue::TextList(strings) => strings.iter().any(|it| contains_ignore_case(it, needle)),
        FieldValue::TextMap(pairs) => {
            let mut pairs = pairs.iter();
            pairs.any(|(name, value)| {
                contains_ignore_case(name, needle) || contains_ignore_case(value, needle)
            })
        }
        FieldValue::Null | FieldValue::Number(_) | FieldValue::Bool(_) => false,
    }
}

/// Length limits for substring search, which bound the cost per row.
const MAX_HAYSTACK_BYTES: usize = 4 << 10;
const MAX_NEEDLE_BYTES: usize = 255;
/// Worst-case number of byte comparisons up to which the naive search is used.
const MAX_NAIVE_COMPARISONS: usize = 4 << 10;

/// Returns whether `haystack` contains `needle`, ignoring ASCII case. Only the first
/// [`MAX_HAYSTACK_BYTES`] are searched.
pub(super) fn contains_ignore_case(haystack: &str, needle: &str) -> bool {
    let haystack = &haystack[..haystack.floor_char_boundary(MAX_HAYSTACK_BYTES)];
    if needle.is_empty() || needle.len() > MAX_NEEDLE_BYTES {
        return needle.is_empty();
    }
    if haystack.len() * needle.len() > MAX_NAIVE_COMPARISONS {
        // `str::contains` runs in linear time, even on repetitive input.
        return haystack
            .to_ascii_lowercase()
            .contains(&needle.to_ascii_lowercase());
    }
    let (haystack, needle) = (haystack.as_bytes(), needle.as_bytes());
    let mut windows = haystack.windows(needle.len());
    windows.any(|it| it.eq_ignore_ascii_case(needle))
}

/// A field of a row, or one key of a map field, such as `labels.team`.
struct FieldPath<R: 'static> {
    field: &'static ListField<R>,
    key: Option<String>,
    /// The field `host_name`, whose value a condition on `host` accepts too.
    alias: Option<&'static ListField<R>>,
}

impl<R: ListRow> FieldPath<R> {
    fn resolve(parameter: &str, name: &str) -> Result<FieldPath<R>, InvalidQuery> {
        let mut fields = R::FIELDS.iter();
        let alias = fields.find(|field| name == "host" && field.name == "host_name");
        let found = R::FIELDS.iter().find_map(|field| {
            let rest = name.strip_prefix(field.name)?;
            let key = match field.kind {
                FieldType::TextMap => rest.strip_prefix('.').map(str::to_owned),
                _ => None,
            };
            (rest.is_empty() || key.is_some()).then_some(FieldPath { field, key, alias })
        });
        found.ok_or_else(|| {
            let names = R::FIELDS.iter().map(|it| it.name);
            let names = names.collect::<Vec<_>>().join(", ");
            InvalidQuery(format!(
                "{parameter}: unknown field {name:?}; expected one of {names}"
            ))
        })
    }

    /// Returns the type of the values at this path.
    fn kind(&self) -> FieldType {
        match self.key {
            Some(_) => FieldType::Text,
            None => self.field.kind,
        }
    }

    fn get<'a>(&self, tables: &'a ListingTables, row: &'a R) -> FieldValue<'a> {
        let value = (self.field.get)(tables, row);
        match &self.key {
            Some(name) => value.map_entry(name),
            None => value,
        }
    }

    /// Returns what a condition is tested against.
    fn get_with_alias<'a>(&self, tables: &'a ListingTables, row: &'a R) -> FieldValue<'a> {
        let alias = self.alias.map(|field| (field.get)(tables, row));
        match (self.get(tables, row), alias) {
            (FieldValue::Text(value), Some(FieldValue::Text(alias))) => {
                FieldValue::TextList(vec![value, alias])
            }
            (value, _) => value,
        }
    }
}

/// A parsed `where` parameter.
pub(crate) struct RowFilter<R: 'static> {
    conditions: Vec<(Option<FieldPath<R>>, ValuePredicate)>,
}

impl<R: ListRow> RowFilter<R> {
    /// Parses `where`. `now` is in seconds since the epoch; time fields are compared by their age.
    ///
    /// # Errors
    /// A field is unknown, a value is invalid, or a quote is unterminated.
    pub(crate) fn parse(text: &str, now: f64) -> Result<RowFilter<R>, InvalidQuery> {
        let terms = tokenize(text)?.into_iter();
        let conditions = terms.map(|term| {
            let Some((name, operator)) = term.field else {
                return Ok((None, ValuePredicate::Substring(term.value, true)));
            };
            let path = FieldPath::resolve("where", &name)?;
            let predicate = parse_predicate(&name, path.kind(), operator, &term.value, now)?;
            Ok((Some(path), predicate))
        });
        let conditions = conditions.collect::<Result<_, _>>()?;
        Ok(RowFilter { conditions })
    }

    /// Returns whether a row satisfies all conditions.
    pub(crate) fn matches(&self, tables: &ListingTables, row: &R) -> bool {
        self.conditions.iter().all(|(path, predicate)| match path {
            Some(path) => predicate.matches(&path.get_with_alias(tables, row)),
            None => {
                let mut searchable = R::FIELDS.iter().filter(|it| it.is_searchable);
                searchable.any(|field| predicate.matches(&(field.get)(tables, row)))
            }
        })
    }
}

fn parse_predicate(
    name: &str,
    kind: FieldType,
    operator: FilterOperator,
    value: &str,
    now: f64,
) -> Result<ValuePredicate, InvalidQuery> {
    let invalid_value = |expected: &str| {
        InvalidQuery(format!(
            "where: invalid value {value:?} for {name}: expected {expected}"
        ))
    };
    let number = match kind {
        FieldType::Text | FieldType::TextList | FieldType::TextMap => {
            // Also accept Mesos state names, such as TASK_RUNNING.
            let strip_task_prefix = |it: &str| match it.get(..5) {
                Some(prefix) if name == "state" && prefix.eq_ignore_ascii_case("task_") => {
                    it[5..].to_owned()
                }
                _ => it.to_owned(),
            };
            let candidates = || value.split(',').map(strip_task_prefix).collect();
            return match operator {
                FilterOperator::Equal => Ok(ValuePredicate::OneOf(candidates(), true)),
                FilterOperator::NotEqual => Ok(ValuePredicate::OneOf(candidates(), false)),
                FilterOperator::Contains => Ok(ValuePredicate::Substring(value.to_owned(), true)),
                FilterOperator::NotContains => {
                    Ok(ValuePredicate::Substring(value.to_owned(), false))
                }
                _ => Err(InvalidQuery(format!(
                    "where: {name} is a string field: expected the operator '=', '!=', '~' or '!~'"
                ))),
            };
        }
        FieldType::Number => value.parse().map_err(|_| invalid_value("a number"))?,
        FieldType::Megabytes => parse_megabytes(value)
            .ok_or_else(|| invalid_value("megabytes, or a size such as 4G"))?,
        FieldType::Time => {
            let age = parse_age_secs(value)
                .ok_or_else(|| invalid_value("an age such as 10m, 2h or 3d"))?;
            // A smaller age is a later timestamp, so the comparison is reversed.
            let operator = match operator {
                FilterOperator::Less => FilterOperator::Greater,
                FilterOperator::LessOrEqual => FilterOperator::GreaterOrEqual,
                FilterOperator::Greater => FilterOperator::Less,
                FilterOperator::GreaterOrEqual => FilterOperator::LessOrEqual,
                other => other,
            };
            return Ok(ValuePredicate::Compare(operator, now - age));
        }
    };
    match operator {
        FilterOperator::Contains | FilterOperator::NotContains => Err(InvalidQuery(format!(
            "where: {name} is a numeric field: expected the operator '=', '!=', '<', '<=', '>' \
             or '>='"
        ))),
        operator => Ok(ValuePredicate::Compare(operator, number)),
    }
}

/// Parses a number followed by one of `units`, and multiplies it by that unit's factor.
fn parse_with_unit(text: &str, units: &[(&str, f64)]) -> Option<f64> {
    let end = text.find(|it: char| it.is_ascii_alphabetic());
    let (number, unit) = text.split_at(end.unwrap_or(text.len()));
    let (_, factor) = units.iter().find(|(it, _)| unit.eq_ignore_ascii_case(it))?;
    let number: f64 = number.trim().parse().ok()?;
    Some(number * factor)
}

/// Parses a size into megabytes: `512`, `4G`, `4GB`, `4GiB`.
pub(crate) fn parse_megabytes(text: &str) -> Option<f64> {
    let unit = text
        .trim_end_matches(['b', 'B'])
        .trim_end_matches(['i', 'I']);
    let units = [
        ("", 1.0),
        ("K", 1.0 / 1024.0),
        ("M", 1.0),
        ("G", 1024.0),
        ("T", 1024.0 * 1024.0),
    ];
    parse_with_unit(unit, &units)
}

/// Parses an age into seconds: `90`, `30s`, `10m`, `2h`, `3d`, `1w`.
pub(crate) fn parse_age_secs(text: &str) -> Option<f64> {
    let units = [
        ("", 1.0),
        ("s", 1.0),
        ("m", 60.0),
        ("h", 3600.0),
        ("d", 86_400.0),
        ("w", 604_800.0),
    ];
    parse_with_unit(text, &units)
}

/// A parsed `sort` parameter: fields, each with a flag for descending order.
pub(crate) struct SortOrder<R: 'static> {
    keys: Vec<(FieldPath<R>, bool)>,
}

impl<R: ListRow> SortOrder<R> {
    /// Parses `sort`.
    ///
    /// # Errors
    /// A field is unknown, or there are too many fields.
    pub(crate) fn parse(text: &str) -> Result<SortOrder<R>, InvalidQuery> {
        let mut seen = BTreeSet::new();
        let names = split_names("sort", text)?.into_iter();
        let names = names.map(|name| match name.strip_prefix('-') {
            Some(name) => (name, true),
            None => (name, false),
        });
        // A repeated field cannot affect the order, so drop it.
        let names: Vec<_> = names.filter(|(name, _)| seen.insert(*name)).collect();
        if names.len() > MAX_SORT_FIELDS {
            let count = names.len();
            return Err(InvalidQuery(format!(
                "sort has {count} fields: expected at most {MAX_SORT_FIELDS}"
            )));
        }
        let names = names.into_iter();
        let keys = names
            .map(|(name, is_descending)| Ok((FieldPath::resolve("sort", name)?, is_descending)));
        let keys = keys.collect::<Result<_, _>>()?;
        Ok(SortOrder { keys })
    }

    /// Returns a row's values for all sort fields.
    pub(crate) fn values<'a>(&self, tables: &'a ListingTables, row: &'a R) -> Vec<FieldValue<'a>> {
        let keys = self.keys.iter();
        keys.map(|(path, _)| path.get(tables, row).into_sort_value())
            .collect()
    }

    /// Compares a row with a list of sort values. The caller breaks ties by key.
    pub(crate) fn compare_to_values(
        &self,
        tables: &ListingTables,
        row: &R,
        values: &[FieldValue<'_>],
    ) -> Ordering {
        let pairs = self.keys.iter().zip(values);
        let mut orders = pairs.map(|((path, is_descending), value)| {
            let row_value = path.get(tables, row).into_sort_value();
            row_value.compare(value, *is_descending)
        });
        orders.find(|it| it.is_ne()).unwrap_or(Ordering::Equal)
    }

    /// Returns a row's value for the first sort field, which decides nearly every comparison.
    pub(crate) fn primary_value<'a>(
        &self,
        tables: &'a ListingTables,
        row: &'a R,
    ) -> FieldValue<'a> {
        let first = self.keys.first();
        first.map_or(FieldValue::Null, |(path, _)| {
            path.get(tables, row).into_sort_value()
        })
    }

    /// Compares two rows, each given with its [primary value](SortOrder::primary_value).
    pub(crate) fn compare(
        &self,
        tables: &ListingTables,
        left: (&FieldValue<'_>, &R),
        right: (&FieldValue<'_>, &R),
    ) -> Ordering {
        let is_descending = self
            .keys
            .first()
            .is_some_and(|(_, is_descending)| *is_descending);
        let first = left.0.compare(right.0, is_descending);
        if first.is_ne() {
            return first;
        }
        let (left, right) = (left.1, right.1);
        let mut orders = self.keys.iter().skip(1).map(|(path, is_descending)| {
            let (left, right) = (path.get(tables, left), path.get(tables, right));
            left.into_sort_value()
                .compare(&right.into_sort_value(), *is_descending)
        });
        let order = orders.find(|it| it.is_ne());
        order.unwrap_or_else(|| left.compare_keys(right))
    }
}

/// Splits a parameter into its comma-separated names.
fn split_names<'a>(parameter: &str, text: &'a str) -> Result<Vec<&'a str>, InvalidQuery> {
    let names: Vec<_> = text.split(',').map(str::trim).collect();
    if names.len() > MAX_TERMS {
        let count = names.len();
        return Err(InvalidQuery(format!(
            "{parameter} has {count} fields: expected at most {MAX_TERMS}"
        )));
    }
    Ok(names.into_iter().filter(|it| !it.is_empty()).collect())
}

/// Parses a comma-separated list of field names.
///
/// # Errors
/// A field is unknown, or there are too many fields.
pub(crate) fn parse_fields<R: ListRow>(
    parameter: &str,
    text: &str,
) -> Result<Vec<&'static ListField<R>>, InvalidQuery> {
    let mut seen = BTreeSet::new();
    let names = split_names(parameter, text)?.into_iter();
    let names = names.filter(|it| seen.insert(*it));
    let fields = names.map(|name| Ok(FieldPath::resolve(parameter, name)?.field));
    fields.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn term_strings(text: &str) -> Vec<(String, String)> {
        let terms = tokenize(text).unwrap().into_iter();
        let field = |it: Option<(String, FilterOperator)>| {
            it.map_or(String::new(), |(name, operator)| {
                let symbol = OPERATORS.iter().find(|(_, it)| *it == operator);
                format!("{name}{}", symbol.unwrap().0)
            })
        };
        terms.map(|it| (field(it.field), it.value)).collect()
    }

    #[test]
    fn tokenizes_conditions() {
        for (text, expected) in [
            ("", vec![]),
            ("  web  ", vec![("", "web")]),
            (
                "state=running cpus>=2 x!~y",
                vec![("state=", "running"), ("cpus>=", "2"), ("x!~", "y")],
            ),
            (
                "message~\"out of memory\" \"a=b c\"",
                vec![("message~", "out of memory"), ("", "a=b c")],
            ),
            ("a=b=c", vec![("a=", "b=c")]),
            ("name=", vec![("name=", "")]),
            ("=x", vec![("", "=x")]),
            ("a=\"say \\\"hi\\\"\"", vec![("a=", "say \"hi\"")]),
        ] {
            let expected = expected.into_iter();
            let expected: Vec<_> = expected.map(|(a, b)| (a.into(), b.into())).collect();
            assert_eq!(term_strings(text), expected, "{text}");
        }
        assert!(tokenize("a=\"b").unwrap_err().0.contains("quotes"));
        assert!(
            tokenize(&"a ".repeat(33))
                .unwrap_err()
                .0
                .contains("at most 32")
        );
    }

    #[test]
    fn parses_size_and_age_units() {
        assert_eq!(parse_megabytes("512"), Some(512.0));
        assert_eq!(parse_megabytes("4G"), Some(4096.0));
        assert_eq!(parse_megabytes("1.5GiB"), Some(1536.0));
        assert_eq!(parse_megabytes("4X"), None);
        assert_eq!(parse_age_secs("10m"), Some(600.0));
        assert_eq!(parse_age_secs("2h"), Some(7200.0));
        assert_eq!(parse_age_secs("soon"), None);
    }

    #[test]
    fn predicates_compare_by_field_type() {
        let is_match = |kind, operator, text, value: FieldValue<'_>| {
            parse_predicate("x", kind, operator, text, 1000.0)
                .unwrap()
                .matches(&value)
        };
        use FilterOperator::{Equal, Greater, Less, NotEqual};
        assert!(is_match(
            FieldType::Text,
            Equal,
            "a,B",
            FieldValue::text("b")
        ));
        assert!(!is_match(
            FieldType::Text,
            NotEqual,
            "a,B",
            FieldValue::text("b")
        ));
        assert!(is_match(FieldType::Text, Equal, "", FieldValue::Null));
        assert!(is_match(
            FieldType::Megabytes,
            Greater,
            "1G",
            FieldValue::Number(2000.0)
        ));
        assert!(!is_match(
            FieldType::Megabytes,
            Greater,
            "1G",
            FieldValue::Null
        ));
        // Less than a minute old.
        assert!(is_match(
            FieldType::Time,
            Less,
            "1m",
            FieldValue::Number(950.0)
        ));
        assert!(!is_match(
            FieldType::Time,
            Less,
            "1m",
            FieldValue::Number(900.0)
        ));
        let strings = FieldValue::TextList(vec!["a".into(), "b".into()]);
        assert!(is_match(FieldType::TextList, Equal, "b", strings));
        let parse = |kind, operator, text| parse_predicate("x", kind, operator, text, 0.0);
        assert!(
            parse(FieldType::Text, Less, "a")
                .unwrap_err()
                .0
                .contains("x is a string field")
        );
        assert!(
            parse(FieldType::Number, Equal, "a")
                .unwrap_err()
                .0
                .contains("a number")
        );
        assert!(
            parse(FieldType::Time, Equal, "a")
                .unwrap_err()
                .0
                .contains("10m")
        );
    }
}
