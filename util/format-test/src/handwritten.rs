//! Coverage checks for types that do not declare their fields to serde: those with a hand-written
//! reader, and those that use `#[serde(flatten)]`.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Debug,
};

/// Asserts that every field, at any depth, has at least two different values among `records`.
///
/// A field that no sample sets has its default value in all of them, so it fails this check. The
/// fields are taken from the derived `Debug` output.
///
/// # Panics
/// With the paths of the fields that never vary.
#[track_caller]
pub fn assert_fields_vary<T: Debug>(records: &[T]) {
    assert!(!records.is_empty(), "no sample was read");
    let constant = constant_fields(records);
    assert!(
        constant.is_empty(),
        "add a sample that has a different value in: {constant:#?}"
    );
}

fn constant_fields<T: Debug>(records: &[T]) -> Vec<String> {
    let mut values = BTreeMap::new();
    for record in records {
        let text = format!("{record:#?}");
        collect_values("", &text.lines().collect::<Vec<_>>(), &mut values);
    }
    values.retain(|_, values| values.len() < 2);
    values.into_keys().collect()
}

/// Collects the values of all fields in `lines`, a list of sibling items in `{:#?}` output.
fn collect_values(path: &str, mut lines: &[&str], values: &mut BTreeMap<String, BTreeSet<String>>) {
    let indent = |line: &str| line.len() - line.trim_start().len();
    while let [first, rest @ ..] = lines {
        let nested = rest.iter().take_while(|line| indent(line) > indent(first));
        let (nested, rest) = rest.split_at(nested.count());
        let mut path = path.to_owned();
        let mut head = first.trim_start();
        if let Some((field, value)) = head.split_once(": ")
            && is_identifier(field)
        {
            path = format!("{path}.{field}");
            head = value;
            let value = [head, &nested.concat()].concat();
            values.entry(path.clone()).or_default().insert(value);
        }
        // The struct or variant name keeps equally named fields of different variants apart.
        if let Some(name) = head.strip_suffix(" {").filter(|name| is_identifier(name)) {
            path = format!("{path}/{name}");
        }
        collect_values(&path, nested, values);
        lines = rest;
    }
}

fn is_identifier(text: &str) -> bool {
    text.chars().all(|c| c.is_alphanumeric() || c == '_')
}

/// Asserts that each pattern matches at least one of the values.
///
/// The patterns must be exhaustive, so a new variant is a compile error until it is listed, and a
/// test failure until a sample has it.
#[macro_export]
macro_rules! assert_variants {
    ($values:expr, $($pattern:pat),+ $(,)?) => {{
        let mut missing = vec![$(stringify!($pattern)),+];
        for value in $values {
            let found = match value {
                $($pattern => stringify!($pattern)),+
            };
            missing.retain(|pattern| *pattern != found);
        }
        assert!(missing.is_empty(), "add a sample that has: {missing:?}");
    }};
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug)]
    #[expect(dead_code, reason = "the fields are read through Debug")]
    enum Check {
        Http {
            port: u16,
            path: Option<&'static str>,
        },
        Tcp {
            port: u16,
        },
    }

    #[test]
    fn reports_fields_with_only_one_value() {
        let http = |port, path| Check::Http { port, path };
        let mut records = vec![vec![http(80, None), Check::Tcp { port: 22 }]];
        records.push(vec![http(81, None)]);
        assert_eq!(constant_fields(&records), ["/Http.path", "/Tcp.port"]);
        records.push(vec![http(80, Some("a: {")), Check::Tcp { port: 23 }]);
        assert_fields_vary(&records);
    }

    #[test]
    #[should_panic(expected = "Check::Http")]
    fn reports_variants_without_a_sample() {
        let checks = [Check::Tcp { port: 22 }];
        assert_variants!(&checks, Check::Http { .. }, Check::Tcp { .. });
    }
}
