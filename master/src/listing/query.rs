//! `where` and `sort`, as people write them.
//!
//! ```text
//! state=running mem>1G name~web "out of memory"
//! ```
//!
//! All conditions must be true. Without an operator a word is looked for in every text of a row.

use super::{
    tables::{Listed, Tables},
    value::{Field, Kind, Value},
};
use std::{cmp::Ordering, collections::BTreeSet, str::Chars};

/// Why a question cannot be answered: names the parameter, and what would do.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Unclear(pub(crate) String);

/// Longest `where` that is read, in bytes.
const MAX_WHERE: usize = 4096;
/// Most conditions, and fields to show and to group by.
const MAX_PARTS: usize = 32;
/// Most fields to sort by: rows that are alike in the first ones are compared by all.
const MAX_ORDER: usize = 4;

/// How a field and a value of the reader's compare.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Operator {
    Is,
    IsNot,
    Contains,
    Lacks,
    Less,
    AtMost,
    More,
    AtLeast,
}

/// Longer ones first, so that none is taken for its beginning.
const OPERATORS: [(&str, Operator); 8] = [
    ("!=", Operator::IsNot),
    ("!~", Operator::Lacks),
    ("<=", Operator::AtMost),
    (">=", Operator::AtLeast),
    ("=", Operator::Is),
    ("~", Operator::Contains),
    ("<", Operator::Less),
    (">", Operator::More),
];

/// A condition as it was written.
#[derive(Debug, Default, PartialEq)]
struct Word {
    field: Option<(String, Operator)>,
    value: String,
}

/// Splits at spaces and operators outside of quotes.
fn words(text: &str) -> Result<Vec<Word>, Unclear> {
    if text.len() > MAX_WHERE {
        let length = text.len();
        return Err(Unclear(format!(
            "where has {length} bytes: expected at most {MAX_WHERE}"
        )));
    }
    let (mut words, mut word) = (Vec::new(), Word::default());
    let (mut quoted, mut begun) = (false, false);
    let mut rest = text.chars();
    loop {
        let here = rest.as_str();
        let operator = OPERATORS.iter().find(|(it, _)| here.starts_with(it));
        match (rest.next(), operator) {
            (None, _) if quoted => {
                return Err(Unclear(
                    "where ends within quotes: expected another \"".into(),
                ));
            }
            (None, _) => break,
            (Some('"'), _) => {
                quoted = !quoted;
                begun = true;
            }
            (Some('\\'), _) if quoted => word.value.extend(rest.next()),
            (Some(it), _) if it.is_whitespace() && !quoted => {
                if std::mem::take(&mut begun) {
                    words.push(std::mem::take(&mut word));
                }
            }
            (Some(_), Some((sign, operator))) if !quoted && word.field.is_none() && begun => {
                word.field = Some((std::mem::take(&mut word.value), *operator));
                skip(&mut rest, sign.len() - 1);
            }
            (Some(it), _) => {
                word.value.push(it);
                begun = true;
            }
        }
    }
    if begun {
        words.push(word);
    }
    match words.len() > MAX_PARTS {
        true => Err(Unclear(format!(
            "where has {} conditions: expected at most {MAX_PARTS}",
            words.len()
        ))),
        false => Ok(words),
    }
}

fn skip(rest: &mut Chars<'_>, count: usize) {
    for _ in 0..count {
        rest.next();
    }
}

/// What a value must be.
#[derive(Debug, Clone, PartialEq)]
enum Test {
    /// One of these, or none of them.
    Is(Vec<String>, bool),
    /// A part of it, or not.
    Has(String, bool),
    Compares(Operator, f64),
}

impl Test {
    fn holds(&self, value: &Value<'_>) -> bool {
        match self {
            Test::Is(wanted, expected) => {
                let is = |text: &str| wanted.iter().any(|it| it.eq_ignore_ascii_case(text));
                let found = match value {
                    Value::Nothing => wanted.iter().any(String::is_empty),
                    Value::Text(text) => is(text),
                    Value::Flag(flag) => is(if *flag { "true" } else { "false" }),
                    Value::Texts(texts) => texts.iter().any(|it| is(it)),
                    Value::Pairs(pairs) => pairs.iter().any(|(name, _)| is(name)),
                    Value::Number(_) => false,
                };
                found == *expected
            }
            Test::Has(part, expected) => has(value, part) == *expected,
            Test::Compares(operator, bound) => {
                let Value::Number(number) = value else {
                    // What has none is not equal to any.
                    return *operator == Operator::IsNot;
                };
                match operator {
                    Operator::Less => number < bound,
                    Operator::AtMost => number <= bound,
                    Operator::More => number > bound,
                    Operator::AtLeast => number >= bound,
                    Operator::IsNot => number != bound,
                    Operator::Is | Operator::Contains | Operator::Lacks => number == bound,
                }
            }
        }
    }
}

/// Whether some text of a value contains `part`, whatever the case of its letters.
fn has(value: &Value<'_>, part: &str) -> bool {
    match value {
        Value::Text(text) => contains(text, part),
        Value::Texts(texts) => texts.iter().any(|it| contains(it, part)),
        Value::Pairs(pairs) => {
            let mut pairs = pairs.iter();
            pairs.any(|(name, value)| contains(name, part) || contains(value, part))
        }
        Value::Nothing | Value::Number(_) | Value::Flag(_) => false,
    }
}

/// Bytes of a text that are looked through, and of what is looked for in it: there are many rows.
const SEARCHED: usize = 4 << 10;
const LONGEST: usize = 255;
/// Bytes that are compared at most, one place after the other, before it pays to look in another way.
const COMPARED: usize = 4 << 10;

/// Whether `text` contains `part`, whatever the case of its letters. Of very long texts only the beginning counts.
pub(super) fn contains(text: &str, part: &str) -> bool {
    let text = &text[..text.floor_char_boundary(SEARCHED)];
    if part.is_empty() || part.len() > LONGEST {
        return part.is_empty();
    }
    if text.len() * part.len() > COMPARED {
        // In time that grows with the text alone, whatever both repeat.
        return text
            .to_ascii_lowercase()
            .contains(&part.to_ascii_lowercase());
    }
    let (text, part) = (text.as_bytes(), part.as_bytes());
    let mut places = text.windows(part.len());
    places.any(|it| it.eq_ignore_ascii_case(part))
}

/// A field of a row, or an entry of it: `labels.team`.
struct Place<R: 'static> {
    field: &'static Field<R>,
    entry: Option<String>,
}

impl<R: Listed> Place<R> {
    fn find(parameter: &str, name: &str) -> Result<Place<R>, Unclear> {
        let found = R::FIELDS.iter().find_map(|field| {
            let rest = name.strip_prefix(field.name)?;
            let entry = match field.kind {
                Kind::Pairs => rest.strip_prefix('.').map(str::to_owned),
                _ => None,
            };
            (rest.is_empty() || entry.is_some()).then_some(Place { field, entry })
        });
        found.ok_or_else(|| {
            let names = R::FIELDS.iter().map(|it| it.name);
            let names = names.collect::<Vec<_>>().join(", ");
            Unclear(format!(
                "{parameter}: there is no field {name:?}; expected one of {names}"
            ))
        })
    }

    /// What its values are.
    fn kind(&self) -> Kind {
        match self.entry {
            Some(_) => Kind::Text,
            None => self.field.kind,
        }
    }

    fn get<'a>(&self, tables: &'a Tables, row: &'a R) -> Value<'a> {
        let value = (self.field.get)(tables, row);
        match &self.entry {
            Some(name) => value.entry(name),
            None => value,
        }
    }
}

/// What `where` says.
pub(crate) struct Filter<R: 'static> {
    conditions: Vec<(Option<Place<R>>, Test)>,
}

impl<R: Listed> Filter<R> {
    /// `now` is in seconds since the epoch: times are compared by their age.
    ///
    /// # Errors
    /// A field that does not exist, a value that is none, quotes that do not end.
    pub(crate) fn read(text: &str, now: f64) -> Result<Filter<R>, Unclear> {
        let words = words(text)?.into_iter();
        let conditions = words.map(|word| {
            let Some((name, operator)) = word.field else {
                return Ok((None, Test::Has(word.value, true)));
            };
            let place = Place::find("where", &name)?;
            let test = test(&name, place.kind(), operator, &word.value, now)?;
            Ok((Some(place), test))
        });
        let conditions = conditions.collect::<Result<_, _>>()?;
        Ok(Filter { conditions })
    }

    /// Whether all conditions are true of a row.
    pub(crate) fn takes(&self, tables: &Tables, row: &R) -> bool {
        self.conditions.iter().all(|(place, test)| match place {
            Some(place) => test.holds(&place.get(tables, row)),
            None => {
                let mut searched = R::FIELDS.iter().filter(|it| it.searched);
                searched.any(|field| test.holds(&(field.get)(tables, row)))
            }
        })
    }
}

fn test(
    name: &str,
    kind: Kind,
    operator: Operator,
    value: &str,
    now: f64,
) -> Result<Test, Unclear> {
    let wrong = |expected: &str| {
        Unclear(format!(
            "where: {name} is compared with {value:?}: expected {expected}"
        ))
    };
    let number = match kind {
        Kind::Text | Kind::Texts | Kind::Pairs => {
            // As Mesos writes states.
            let plain = |it: &str| match it.get(..5) {
                Some(prefix) if name == "state" && prefix.eq_ignore_ascii_case("task_") => {
                    it[5..].to_owned()
                }
                _ => it.to_owned(),
            };
            let all = || value.split(',').map(plain).collect();
            return match operator {
                Operator::Is => Ok(Test::Is(all(), true)),
                Operator::IsNot => Ok(Test::Is(all(), false)),
                Operator::Contains => Ok(Test::Has(value.to_owned(), true)),
                Operator::Lacks => Ok(Test::Has(value.to_owned(), false)),
                _ => Err(Unclear(format!(
                    "where: {name} is a text: expected '=', '!=', '~' or '!~' behind it"
                ))),
            };
        }
        Kind::Number => value.parse().map_err(|_| wrong("a number"))?,
        Kind::Megabytes => megabytes(value).ok_or_else(|| wrong("megabytes, or such as 4G"))?,
        Kind::Time => {
            let age = seconds(value).ok_or_else(|| wrong("an age such as 10m, 2h or 3d"))?;
            // What is younger came later.
            let operator = match operator {
                Operator::Less => Operator::More,
                Operator::AtMost => Operator::AtLeast,
                Operator::More => Operator::Less,
                Operator::AtLeast => Operator::AtMost,
                other => other,
            };
            return Ok(Test::Compares(operator, now - age));
        }
    };
    match operator {
        Operator::Contains | Operator::Lacks => Err(Unclear(format!(
            "where: {name} is a number: expected '=', '!=', '<', '<=', '>' or '>=' behind it"
        ))),
        operator => Ok(Test::Compares(operator, number)),
    }
}

/// A number with one of `units` behind it, in what they say.
fn scaled(text: &str, units: &[(&str, f64)]) -> Option<f64> {
    let end = text.find(|it: char| it.is_ascii_alphabetic());
    let (number, unit) = text.split_at(end.unwrap_or(text.len()));
    let (_, factor) = units.iter().find(|(it, _)| unit.eq_ignore_ascii_case(it))?;
    let number: f64 = number.trim().parse().ok()?;
    Some(number * factor)
}

/// Megabytes: `512`, `4G`, `4GB`, `4GiB`.
pub(crate) fn megabytes(text: &str) -> Option<f64> {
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
    scaled(unit, &units)
}

/// An age in seconds: `90`, `30s`, `10m`, `2h`, `3d`, `1w`.
pub(crate) fn seconds(text: &str) -> Option<f64> {
    let units = [
        ("", 1.0),
        ("s", 1.0),
        ("m", 60.0),
        ("h", 3600.0),
        ("d", 86_400.0),
        ("w", 604_800.0),
    ];
    scaled(text, &units)
}

/// What `sort` says: fields with their direction.
pub(crate) struct Sort<R: 'static> {
    by: Vec<(Place<R>, bool)>,
}

impl<R: Listed> Sort<R> {
    /// # Errors
    /// A field that does not exist.
    pub(crate) fn read(text: &str) -> Result<Sort<R>, Unclear> {
        let mut seen = BTreeSet::new();
        let names = names("sort", text)?.into_iter();
        let names = names.map(|name| match name.strip_prefix('-') {
            Some(name) => (name, true),
            None => (name, false),
        });
        // Once compared, a field tells nothing more.
        let names: Vec<_> = names.filter(|(name, _)| seen.insert(*name)).collect();
        if names.len() > MAX_ORDER {
            let count = names.len();
            return Err(Unclear(format!(
                "sort names {count} fields: expected at most {MAX_ORDER}"
            )));
        }
        let names = names.into_iter();
        let by = names.map(|(name, falling)| Ok((Place::find("sort", name)?, falling)));
        let by = by.collect::<Result<_, _>>()?;
        Ok(Sort { by })
    }

    /// What a row is sorted by.
    pub(crate) fn values<'a>(&self, tables: &'a Tables, row: &'a R) -> Vec<Value<'a>> {
        let all = self.by.iter();
        all.map(|(place, _)| place.get(tables, row).flat())
            .collect()
    }

    /// Where a row stands to one with these values; equal rows are told apart by their keys.
    pub(crate) fn against(&self, tables: &Tables, row: &R, values: &[Value<'_>]) -> Ordering {
        let pairs = self.by.iter().zip(values);
        let mut orders = pairs.map(|((place, falling), value)| {
            let own = place.get(tables, row).flat();
            own.order(value, *falling)
        });
        orders.find(|it| it.is_ne()).unwrap_or(Ordering::Equal)
    }

    /// What a row is sorted by first: it decides nearly always.
    pub(crate) fn first<'a>(&self, tables: &'a Tables, row: &'a R) -> Value<'a> {
        let first = self.by.first();
        first.map_or(Value::Nothing, |(place, _)| place.get(tables, row).flat())
    }

    /// The order of two rows, each with its [first](Sort::first) value.
    pub(crate) fn order(
        &self,
        tables: &Tables,
        one: (&Value<'_>, &R),
        other: (&Value<'_>, &R),
    ) -> Ordering {
        let falling = self.by.first().is_some_and(|(_, falling)| *falling);
        let first = one.0.order(other.0, falling);
        if first.is_ne() {
            return first;
        }
        let (one, other) = (one.1, other.1);
        let mut orders = self.by.iter().skip(1).map(|(place, falling)| {
            let (one, other) = (place.get(tables, one), place.get(tables, other));
            one.flat().order(&other.flat(), *falling)
        });
        let order = orders.find(|it| it.is_ne());
        order.unwrap_or_else(|| one.order_of_keys(other))
    }
}

/// Names in a parameter, separated by commas.
fn names<'a>(parameter: &str, text: &'a str) -> Result<Vec<&'a str>, Unclear> {
    let names: Vec<_> = text.split(',').map(str::trim).collect();
    if names.len() > MAX_PARTS {
        let count = names.len();
        return Err(Unclear(format!(
            "{parameter} names {count} fields: expected at most {MAX_PARTS}"
        )));
    }
    Ok(names.into_iter().filter(|it| !it.is_empty()).collect())
}

/// Fields that a parameter names.
///
/// # Errors
/// One that does not exist.
pub(crate) fn fields<R: Listed>(
    parameter: &str,
    text: &str,
) -> Result<Vec<&'static Field<R>>, Unclear> {
    let mut known = BTreeSet::new();
    let names = names(parameter, text)?.into_iter();
    let names = names.filter(|it| known.insert(*it));
    let fields = names.map(|name| Ok(Place::find(parameter, name)?.field));
    fields.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plain(text: &str) -> Vec<(String, String)> {
        let words = words(text).unwrap().into_iter();
        let field = |it: Option<(String, Operator)>| {
            it.map_or(String::new(), |(name, operator)| {
                let sign = OPERATORS.iter().find(|(_, it)| *it == operator);
                format!("{name}{}", sign.unwrap().0)
            })
        };
        words.map(|it| (field(it.field), it.value)).collect()
    }

    #[test]
    fn conditions_are_read_as_they_are_written() {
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
            assert_eq!(plain(text), expected, "{text}");
        }
        assert!(words("a=\"b").unwrap_err().0.contains("quotes"));
        assert!(
            words(&"a ".repeat(33))
                .unwrap_err()
                .0
                .contains("at most 32")
        );
    }

    #[test]
    fn sizes_and_ages_have_units() {
        assert_eq!(megabytes("512"), Some(512.0));
        assert_eq!(megabytes("4G"), Some(4096.0));
        assert_eq!(megabytes("1.5GiB"), Some(1536.0));
        assert_eq!(megabytes("4X"), None);
        assert_eq!(seconds("10m"), Some(600.0));
        assert_eq!(seconds("2h"), Some(7200.0));
        assert_eq!(seconds("soon"), None);
    }

    #[test]
    fn values_are_compared_as_what_they_are() {
        let holds = |kind, operator, text, value: Value<'_>| {
            test("x", kind, operator, text, 1000.0)
                .unwrap()
                .holds(&value)
        };
        use Operator::{Is, IsNot, Less, More};
        assert!(holds(Kind::Text, Is, "a,B", Value::text("b")));
        assert!(!holds(Kind::Text, IsNot, "a,B", Value::text("b")));
        assert!(holds(Kind::Text, Is, "", Value::Nothing));
        assert!(holds(Kind::Megabytes, More, "1G", Value::Number(2000.0)));
        assert!(!holds(Kind::Megabytes, More, "1G", Value::Nothing));
        // Less than a minute old.
        assert!(holds(Kind::Time, Less, "1m", Value::Number(950.0)));
        assert!(!holds(Kind::Time, Less, "1m", Value::Number(900.0)));
        let texts = Value::Texts(vec!["a".into(), "b".into()]);
        assert!(holds(Kind::Texts, Is, "b", texts));
        let test = |kind, operator, text| test("x", kind, operator, text, 0.0);
        assert!(
            test(Kind::Text, Less, "a")
                .unwrap_err()
                .0
                .contains("x is a text")
        );
        assert!(
            test(Kind::Number, Is, "a")
                .unwrap_err()
                .0
                .contains("a number")
        );
        assert!(test(Kind::Time, Is, "a").unwrap_err().0.contains("10m"));
    }
}
