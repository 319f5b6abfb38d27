//! App list filters: the `id`, `cmd` and `label` query parameters.

use super::{error::ErrorResponse, request::RequestContext};
use crate::App;

/// Maximum number of labels in a selector and of values in a set. Each is evaluated for every app.
const MAX_SELECTOR_ITEMS: usize = 100;

/// The conditions that an app must meet to be listed.
#[derive(Debug, Default)]
pub(super) struct AppFilter {
    /// Lowercased for case-insensitive matching.
    id: Option<String>,
    cmd: Option<String>,
    labels: Vec<LabelSelector>,
}

impl AppFilter {
    /// Parses the filter from the query string.
    ///
    /// # Errors
    /// 422 if the label selector is malformed.
    pub(super) fn from_query(ctx: &RequestContext<'_>) -> Result<AppFilter, ErrorResponse> {
        let lower = |name| ctx.query_value(name).map(str::to_lowercase);
        Ok(AppFilter {
            id: lower("id"),
            cmd: lower("cmd"),
            labels: match ctx.query_value("label") {
                Some(selector) => {
                    parse_selectors(selector).map_err(ErrorResponse::unprocessable)?
                }
                None => Vec::new(),
            },
        })
    }

    pub(super) fn matches(&self, app: &App) -> bool {
        let contains = |needle: &Option<String>, haystack: Option<&str>| {
            let contains =
                |needle: &String| haystack.is_some_and(|it| it.to_lowercase().contains(needle));
            needle.as_ref().is_none_or(contains)
        };
        contains(&self.id, Some(app.id.as_str()))
            && contains(&self.cmd, app.cmd.as_deref())
            && self.labels.iter().all(|it| it.matches(app))
    }
}

/// A condition on one label.
#[derive(Clone, Debug, PartialEq, Eq)]
struct LabelSelector {
    label: String,
    /// `None` only requires the label to exist.
    value: Option<ValueCondition>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum ValueCondition {
    In(Vec<String>),
    NotIn(Vec<String>),
}

impl LabelSelector {
    /// An app without the label never matches, not even with `!=` or `notin`.
    fn matches(&self, app: &App) -> bool {
        let satisfies = |value: &String| match &self.value {
            None => true,
            Some(ValueCondition::In(values)) => values.contains(value),
            Some(ValueCondition::NotIn(values)) => !values.contains(value),
        };
        app.labels.get(&self.label).is_some_and(satisfies)
    }
}

/// Parses `a, b == c, d != e, f in (g, h), i notin (j)`, where a comma means AND. Characters other
/// than letters, digits and `-_.` must be escaped with a backslash.
fn parse_selectors(input: &str) -> Result<Vec<LabelSelector>, String> {
    let mut parser = SelectorParser(input);
    let mut selectors = Vec::new();
    while !parser.is_at_end() {
        if !selectors.is_empty() {
            parser.expect(",")?;
        }
        check_length(&selectors)?;
        let label = parser.parse_term()?;
        let value = if parser.eat("==") {
            Some(ValueCondition::In(vec![parser.parse_term()?]))
        } else if parser.eat("!=") {
            Some(ValueCondition::NotIn(vec![parser.parse_term()?]))
        } else if parser.eat_keyword("in") {
            Some(ValueCondition::In(parser.parse_set()?))
        } else if parser.eat_keyword("notin") {
            Some(ValueCondition::NotIn(parser.parse_set()?))
        } else {
            None
        };
        selectors.push(LabelSelector { label, value });
    }
    Ok(selectors)
}

/// Fails if adding an item would exceed [`MAX_SELECTOR_ITEMS`].
fn check_length<T>(items: &[T]) -> Result<(), String> {
    if items.len() < MAX_SELECTOR_ITEMS {
        Ok(())
    } else {
        Err(format!(
            "the label selector is limited to {MAX_SELECTOR_ITEMS} labels and as many values per \
             label"
        ))
    }
}

/// A parser that holds the remaining input.
struct SelectorParser<'a>(&'a str);

impl SelectorParser<'_> {
    fn skip_whitespace(&mut self) {
        self.0 = self.0.trim_start();
    }

    fn is_at_end(&mut self) -> bool {
        self.skip_whitespace();
        self.0.is_empty()
    }

    fn eat(&mut self, token: &str) -> bool {
        self.skip_whitespace();
        let rest = self.0.strip_prefix(token);
        self.0 = rest.unwrap_or(self.0);
        rest.is_some()
    }

    /// Consumes `keyword` only if a parenthesized set follows it.
    fn eat_keyword(&mut self, keyword: &str) -> bool {
        self.skip_whitespace();
        let after = self.0.strip_prefix(keyword).map(str::trim_start);
        let found = after.filter(|it| it.starts_with('('));
        self.0 = found.unwrap_or(self.0);
        found.is_some()
    }

    fn expect(&mut self, token: &str) -> Result<(), String> {
        if self.eat(token) {
            Ok(())
        } else {
            Err(self.unexpected(&format!("'{token}'")))
        }
    }

    fn unexpected(&self, expected: &str) -> String {
        let found = match self.0 {
            "" => "end of input",
            rest => rest,
        };
        format!("invalid label selector: expected {expected}, found {found}")
    }

    fn parse_term(&mut self) -> Result<String, String> {
        self.skip_whitespace();
        let mut term = String::new();
        let mut chars = self.0.char_indices();
        let end = loop {
            let Some((offset, ch)) = chars.next() else {
                break self.0.len();
            };
            match ch {
                '\\' => term.extend(chars.next().map(|it| it.1)),
                '-' | '_' | '.' => term.push(ch),
                _ if ch.is_ascii_alphanumeric() => term.push(ch),
                _ => break offset,
            }
        };
        if term.is_empty() {
            return Err(self.unexpected("a name or a value"));
        }
        self.0 = &self.0[end..];
        Ok(term)
    }

    fn parse_set(&mut self) -> Result<Vec<String>, String> {
        self.expect("(")?;
        let mut values = Vec::new();
        while !self.eat(")") {
            if !values.is_empty() {
                self.expect(",")?;
            }
            check_length(&values)?;
            values.push(self.parse_term()?);
        }
        Ok(values)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assert_parses(input: &str, expected: &[(&str, &str, &[&str])]) {
        let actual = parse_selectors(input).unwrap();
        let actual: Vec<_> = actual
            .iter()
            .map(|it| {
                let (operator, values) = match &it.value {
                    None => ("", &[][..]),
                    Some(ValueCondition::In(values)) => ("in", &values[..]),
                    Some(ValueCondition::NotIn(values)) => ("notin", &values[..]),
                };
                let values: Vec<&str> = values.iter().map(String::as_str).collect();
                (it.label.as_str(), operator, values)
            })
            .collect();
        let expected: Vec<_> = expected
            .iter()
            .map(|(label, operator, values)| (*label, *operator, values.to_vec()))
            .collect();
        assert_eq!(actual, expected, "{input}");
    }

    #[test]
    fn parses_marathon_label_selector_syntax() {
        assert_parses("", &[]);
        assert_parses("a", &[("a", "", &[])]);
        assert_parses(
            "a==b,c != d",
            &[("a", "in", &["b"]), ("c", "notin", &["d"])],
        );
        assert_parses(
            "env in (qa, prod), tier notin(x), in",
            &[
                ("env", "in", &["qa", "prod"]),
                ("tier", "notin", &["x"]),
                ("in", "", &[]),
            ],
        );
        assert_parses(r"a\/b==1\,2", &[("a/b", "in", &["1,2"])]);
        assert_parses("HAPROXY_0_VHOST", &[("HAPROXY_0_VHOST", "", &[])]);
        for bad in ["a b", "a=b", "a ==", "a in (b", "a in b", ",a", "a/b"] {
            assert!(parse_selectors(bad).is_err(), "{bad}");
        }
        let list = |count| vec!["a"; count].join(",");
        assert!(
            parse_selectors(&list(MAX_SELECTOR_ITEMS)).is_ok()
                && parse_selectors(&list(MAX_SELECTOR_ITEMS + 1)).is_err()
        );
        let set = |count| format!("a in ({})", list(count));
        assert!(
            parse_selectors(&set(MAX_SELECTOR_ITEMS)).is_ok()
                && parse_selectors(&set(MAX_SELECTOR_ITEMS + 1)).is_err()
        );
    }
}
