//! Parses `.env` and the files of `env_file`.

use crate::{Place, Report, Result, variables::Variables};
use std::collections::BTreeMap;

/// Returns the variables of a file. With `is_raw`, a value is the rest of its line as it stands.
pub(crate) fn parse(
    name: &str,
    bytes: &[u8],
    is_raw: bool,
    variables: &mut Variables,
    report: &mut Report,
) -> Result<BTreeMap<String, String>> {
    let mut place = Place {
        file: name.into(),
        line: 0,
    };
    let text = tepui_text_file::decode(bytes).map_err(|error| place.problem(error.to_string()))?;
    let (mut lines, mut own) = ((1..).zip(text.lines()), BTreeMap::new());
    while let Some((number, line)) = lines.next() {
        place.line = number;
        let line = line.trim_start();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let exported = line
            .strip_prefix("export")
            .filter(|rest| rest.starts_with([' ', '\t']));
        let line = exported.unwrap_or(line);
        let (key, value) = line
            .split_once(['=', ':'])
            .map_or((line, None), |(key, value)| (key, Some(value)));
        let key = key.trim();
        let is_allowed = |letter: char| letter.is_alphanumeric() || "_.-[]".contains(letter);
        if key.is_empty() || !key.chars().all(is_allowed) {
            return Err(
                place.problem("expected NAME=VALUE; put a value of several lines in quotes")
            );
        }
        let value = match value {
            None => variables.values.get(key).cloned(),
            Some(value) if is_raw => Some(value.to_owned()),
            Some(value) => {
                let template =
                    read_value(value, &mut lines.by_ref().map(|(_, line)| line), &place)?;
                Some(variables.expand(&template, &place, report)?)
            }
        };
        if let Some(value) = value {
            variables.in_file.insert(key.to_owned(), value.clone());
            own.insert(key.to_owned(), value);
        }
    }
    Ok(own)
}

/// Returns a value without its quotes and its comment, with `$$` for each literal dollar sign.
fn read_value<'a>(
    start: &'a str,
    more: &mut impl Iterator<Item = &'a str>,
    place: &Place,
) -> Result<String> {
    let start = start.trim_start();
    let mut letters = start.chars();
    let quote = match letters.next() {
        Some(quote @ ('"' | '\'')) => quote,
        Some('“' | '”' | '‘' | '’' | '„') => {
            return Err(place.problem("the value starts with a typographic quote; use \" or '"));
        }
        _ => {
            return Ok(start
                .split(" #")
                .next()
                .unwrap_or_default()
                .trim_end()
                .to_owned());
        }
    };
    let mut value = String::new();
    loop {
        match letters.next() {
            None => {
                let unclosed = || place.problem(format!("the value lacks its closing {quote}"));
                letters = more.next().ok_or_else(unclosed)?.chars();
                value.push('\n');
            }
            Some(letter) if letter == quote => break,
            Some('$') if quote == '\'' => value += "$$",
            Some('\\') => match letters.next() {
                Some(letter) if letter == quote => value.push(quote),
                Some('$') if quote == '\'' => value += "\\$$",
                Some('$') => value += "$$",
                Some(letter) => match unescape(letter).filter(|_| quote == '"') {
                    Some(meant) => value.push(meant),
                    None => value.extend(['\\', letter]),
                },
                None => value.push('\\'),
            },
            Some(letter) => value.push(letter),
        }
    }
    let rest = letters.as_str().trim_start();
    if rest.is_empty() || rest.starts_with('#') {
        Ok(value)
    } else {
        Err(place.problem(format!(
            "text follows the closing {quote}; write \\{quote} for one inside the value"
        )))
    }
}

fn unescape(letter: char) -> Option<char> {
    Some(match letter {
        'a' => '\x07',
        'b' => '\x08',
        'f' => '\x0c',
        'n' => '\n',
        'r' => '\r',
        't' => '\t',
        'v' => '\x0b',
        '\\' => '\\',
        _ => return None,
    })
}
