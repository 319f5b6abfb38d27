//! Replaces `$NAME` and `${NAME:-default}` with its relatives.

use crate::{Place, Report, Result};
use std::collections::BTreeMap;

/// The most text that all variables of a project may insert.
const MAX_INSERTED_BYTES: usize = 16 << 20;
const MAX_DEPTH: usize = 32;
const SYNTAX: &str = "expected ${NAME} or ${NAME:-DEFAULT}; write $$ for a dollar sign";

#[derive(Debug, Default)]
pub(crate) struct Variables {
    pub values: BTreeMap<String, String>,
    /// The earlier lines of the file of variables that is being read. `values` override them.
    pub in_file: BTreeMap<String, String>,
    inserted_bytes: usize,
}

/// Splits a text after the name of a variable at its start.
fn split_name(text: &str) -> (&str, &str) {
    if text.starts_with(|first: char| first.is_ascii_digit()) {
        return ("", text);
    }
    let end = text.find(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
    text.split_at(end.unwrap_or(text.len()))
}

/// Splits a text at the brace that closes one before its start.
fn split_braces(text: &str) -> Option<(&str, &str)> {
    let mut open = 0_usize;
    let (end, _) = text.char_indices().find(|(_, letter)| match letter {
        '{' => {
            open += 1;
            false
        }
        '}' if open > 0 => {
            open -= 1;
            false
        }
        _ => *letter == '}',
    })?;
    Some((&text[..end], &text[end + 1..]))
}

impl Variables {
    pub fn new(values: BTreeMap<String, String>) -> Variables {
        Variables {
            values,
            ..Variables::default()
        }
    }

    pub fn expand(&mut self, text: &str, place: &Place, report: &mut Report) -> Result<String> {
        self.expand_at(text, 0, place, report)
    }

    fn expand_at(
        &mut self,
        mut text: &str,
        depth: usize,
        place: &Place,
        report: &mut Report,
    ) -> Result<String> {
        if depth > MAX_DEPTH {
            return Err(place.problem(format!(
                "variables are nested more than {MAX_DEPTH} levels deep"
            )));
        }
        let mut expanded = String::new();
        while let Some((before, after)) = text.split_once('$') {
            expanded += before;
            let expression;
            (expression, text) = match after.strip_prefix('{') {
                Some(inner) => split_braces(inner).ok_or_else(|| place.problem(SYNTAX))?,
                None => split_name(after),
            };
            if expression.is_empty() && !after.starts_with('{') {
                expanded.push('$');
                text = text.strip_prefix('$').unwrap_or(text);
            } else {
                expanded += &self.evaluate(expression, depth, place, report)?;
            }
        }
        Ok(expanded + text)
    }

    fn evaluate(
        &mut self,
        expression: &str,
        depth: usize,
        place: &Place,
        report: &mut Report,
    ) -> Result<String> {
        let (name, modifier) = split_name(expression);
        let value = self.values.get(name).or(self.in_file.get(name));
        self.inserted_bytes += value.map_or(0, String::len);
        if self.inserted_bytes > MAX_INSERTED_BYTES {
            let megabytes = MAX_INSERTED_BYTES >> 20;
            return Err(place.problem(format!("variables expand to more than {megabytes} MB")));
        }
        let value = value.cloned();
        if name.is_empty() {
            return Err(place.problem(SYNTAX));
        } else if modifier.is_empty() {
            if value.is_none() {
                let warning = format!(
                    "the variable {name} is not set, so it is empty; write $$ for a dollar sign"
                );
                report.warnings.push(place.problem(warning));
            }
            return Ok(value.unwrap_or_default());
        }
        let (value, modifier) = match modifier.strip_prefix(':') {
            Some(rest) => (value.filter(|value| !value.is_empty()), rest),
            None => (value, modifier),
        };
        let (operator, operand) = modifier.split_at_checked(1).unwrap_or_default();
        match (operator, value) {
            ("-" | "?", Some(value)) => Ok(value),
            ("+", None) => Ok(String::new()),
            ("-", None) | ("+", Some(_)) => self.expand_at(operand, depth + 1, place, report),
            ("?", None) => {
                let reason = self.expand_at(operand, depth + 1, place, report)?;
                Err(place.problem(
                    format!("set the variable {name} in your shell or in .env. {reason}")
                        .trim_end(),
                ))
            }
            _ => Err(place.problem(SYNTAX)),
        }
    }
}
