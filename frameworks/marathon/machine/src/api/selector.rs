//! Which apps a list shows: `id`, `cmd` and `label` of the query.

use super::{request::Call, error::Error};
use crate::App;

/// Labels of a selector, and values of a set: each is looked at for each app.
const MOST: usize = 100;

/// What an app must have to be shown.
#[derive(Debug, Default)]
pub(super) struct Selection {
    /// Lower case, as what is compared.
    id: Option<String>,
    cmd: Option<String>,
    labels: Vec<Selector>,
}

impl Selection {
    /// # Errors
    /// 422 for a selector of labels that cannot be read.
    pub(super) fn of(call: &Call<'_>) -> Result<Selection, Error> {
        let lower = |name| call.value(name).map(str::to_lowercase);
        Ok(Selection {
            id: lower("id"),
            cmd: lower("cmd"),
            labels: match call.value("label") {
                Some(text) => parse(text).map_err(Error::unclear)?,
                None => Vec::new(),
            },
        })
    }

    pub(super) fn takes(&self, app: &App) -> bool {
        let has = |wanted: &Option<String>, text: Option<&str>| {
            let has = |wanted: &String| text.is_some_and(|it| it.to_lowercase().contains(wanted));
            wanted.as_ref().is_none_or(has)
        };
        has(&self.id, Some(app.id.as_str()))
            && has(&self.cmd, app.cmd.as_deref())
            && self.labels.iter().all(|it| it.takes(app))
    }
}

/// What one label must be.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Selector {
    label: String,
    /// `None`: it only has to be there.
    value: Option<Values>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Values {
    In(Vec<String>),
    NotIn(Vec<String>),
}

impl Selector {
    /// An app without the label is never taken, also not by `!=` and `notin`.
    fn takes(&self, app: &App) -> bool {
        let has = |found: &String| match &self.value {
            None => true,
            Some(Values::In(values)) => values.contains(found),
            Some(Values::NotIn(values)) => !values.contains(found),
        };
        app.labels.get(&self.label).is_some_and(has)
    }
}

/// Reads `a, b == c, d != e, f in (g, h), i notin (j)`; commas mean and. What is neither a letter, a
/// digit nor one of `-_.` needs a backslash.
fn parse(text: &str) -> Result<Vec<Selector>, String> {
    let mut rest = Reader(text);
    let mut selectors = Vec::new();
    while !rest.is_at_end() {
        if !selectors.is_empty() {
            rest.expect(",")?;
        }
        check_length(&selectors)?;
        let label = rest.term()?;
        let value = if rest.takes("==") {
            Some(Values::In(vec![rest.term()?]))
        } else if rest.takes("!=") {
            Some(Values::NotIn(vec![rest.term()?]))
        } else if rest.takes_word("in") {
            Some(Values::In(rest.set()?))
        } else if rest.takes_word("notin") {
            Some(Values::NotIn(rest.set()?))
        } else {
            None
        };
        selectors.push(Selector { label, value });
    }
    Ok(selectors)
}

/// Whether there may be one more.
fn check_length<T>(found: &[T]) -> Result<(), String> {
    match found.len() < MOST {
        true => Ok(()),
        false => Err(format!(
            "the label selector can have {MOST} labels at most, and as many values of each"
        )),
    }
}

/// What is left of a text.
struct Reader<'a>(&'a str);

impl Reader<'_> {
    fn skip_blanks(&mut self) {
        self.0 = self.0.trim_start();
    }

    fn is_at_end(&mut self) -> bool {
        self.skip_blanks();
        self.0.is_empty()
    }

    fn takes(&mut self, sign: &str) -> bool {
        self.skip_blanks();
        let rest = self.0.strip_prefix(sign);
        self.0 = rest.unwrap_or(self.0);
        rest.is_some()
    }

    /// As a word for itself, before a set.
    fn takes_word(&mut self, word: &str) -> bool {
        self.skip_blanks();
        let after = self.0.strip_prefix(word).map(str::trim_start);
        let found = after.filter(|it| it.starts_with('('));
        self.0 = found.unwrap_or(self.0);
        found.is_some()
    }

    fn expect(&mut self, sign: &str) -> Result<(), String> {
        match self.takes(sign) {
            true => Ok(()),
            false => Err(self.unexpected(&format!("'{sign}'"))),
        }
    }

    fn unexpected(&self, wanted: &str) -> String {
        let found = match self.0 {
            "" => "the end",
            rest => rest,
        };
        format!("the label selector should have {wanted} where {found} is")
    }

    fn term(&mut self) -> Result<String, String> {
        self.skip_blanks();
        let mut term = String::new();
        let mut signs = self.0.char_indices();
        let end = loop {
            let Some((at, sign)) = signs.next() else {
                break self.0.len();
            };
            match sign {
                '\\' => term.extend(signs.next().map(|it| it.1)),
                '-' | '_' | '.' => term.push(sign),
                _ if sign.is_ascii_alphanumeric() => term.push(sign),
                _ => break at,
            }
        };
        if term.is_empty() {
            return Err(self.unexpected("a name or a value"));
        }
        self.0 = &self.0[end..];
        Ok(term)
    }

    fn set(&mut self) -> Result<Vec<String>, String> {
        self.expect("(")?;
        let mut values = Vec::new();
        while !self.takes(")") {
            if !values.is_empty() {
                self.expect(",")?;
            }
            check_length(&values)?;
            values.push(self.term()?);
        }
        Ok(values)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(text: &str, expected: &[(&str, &str, &[&str])]) {
        let found = parse(text).unwrap();
        let found: Vec<_> = found
            .iter()
            .map(|it| {
                let (word, values) = match &it.value {
                    None => ("", &[][..]),
                    Some(Values::In(values)) => ("in", &values[..]),
                    Some(Values::NotIn(values)) => ("notin", &values[..]),
                };
                let values: Vec<&str> = values.iter().map(String::as_str).collect();
                (it.label.as_str(), word, values)
            })
            .collect();
        let expected: Vec<_> = expected
            .iter()
            .map(|(label, word, values)| (*label, *word, values.to_vec()))
            .collect();
        assert_eq!(found, expected, "{text}");
    }

    #[test]
    fn selectors_are_read_as_marathon_reads_them() {
        check("", &[]);
        check("a", &[("a", "", &[])]);
        check(
            "a==b,c != d",
            &[("a", "in", &["b"]), ("c", "notin", &["d"])],
        );
        check(
            "env in (qa, prod), tier notin(x), in",
            &[
                ("env", "in", &["qa", "prod"]),
                ("tier", "notin", &["x"]),
                ("in", "", &[]),
            ],
        );
        check(r"a\/b==1\,2", &[("a/b", "in", &["1,2"])]);
        check("HAPROXY_0_VHOST", &[("HAPROXY_0_VHOST", "", &[])]);
        for bad in ["a b", "a=b", "a ==", "a in (b", "a in b", ",a", "a/b"] {
            assert!(parse(bad).is_err(), "{bad}");
        }
        let list = |count| vec!["a"; count].join(",");
        assert!(parse(&list(MOST)).is_ok() && parse(&list(MOST + 1)).is_err());
        let set = |count| format!("a in ({})", list(count));
        assert!(parse(&set(MOST)).is_ok() && parse(&set(MOST + 1)).is_err());
    }
}
