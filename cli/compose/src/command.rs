//! `command` and `entrypoint`, and the words of a command line.

use crate::{
    Result,
    service::{Context, Service},
    tree::{Item, Kind},
};

pub(crate) fn read(service: &mut Service<'_>, _: &mut Context<'_>) -> Result<()> {
    let mut arguments = service.item.get("command").map_or(Ok(Vec::new()), words)?;
    if let Some(entrypoint) = service.item.get("entrypoint") {
        // An empty entry point leaves the command to name the program.
        let start = words(entrypoint)?;
        if start != [""] {
            arguments = [start, arguments].concat();
        }
        if arguments.is_empty() {
            return Err(entrypoint.problem("an empty entrypoint needs a command"));
        }
        service.add_parameter("entrypoint", &arguments.remove(0));
    }
    if !arguments.is_empty() {
        service.app["args"] = arguments.into();
    }
    Ok(())
}

fn words(item: &Item) -> Result<Vec<String>> {
    let Kind::Text(line) = &item.kind else {
        return Ok(item.texts()?.into_iter().map(str::to_owned).collect());
    };
    let (mut words, mut word) = (Vec::new(), None::<String>);
    let (mut letters, mut quote) = (line.chars(), None);
    while let Some(letter) = letters.next() {
        match (quote, letter) {
            (Some(open), _) if letter == open => quote = None,
            (None, '\'' | '"') => (quote, word) = (Some(letter), Some(word.unwrap_or_default())),
            (None | Some('"'), '\\') => {
                let escaped = letters
                    .next()
                    .ok_or_else(|| item.problem("it ends in a backslash"))?;
                word.get_or_insert_default().push(escaped);
            }
            (None, ' ' | '\t' | '\r' | '\n') => words.extend(word.take()),
            (None, ';' | '&' | '|' | '<' | '>') => {
                return Err(item.problem(format!("no shell runs this, so {letter} would cut it short; write [sh, -c, COMMAND], or put the word in quotes")));
            }
            _ => word.get_or_insert_default().push(letter),
        }
    }
    match quote {
        Some(open) => Err(item.problem(format!("it lacks a closing {open}"))),
        None => Ok(words.into_iter().chain(word).collect()),
    }
}

/// Returns the shell command that runs these words as they are.
pub(crate) fn quote(words: &[&str]) -> String {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "-_./:".contains(letter);
    let quote = |word: &&str| {
        if !word.is_empty() && word.chars().all(is_plain) {
            (*word).to_owned()
        } else {
            format!("'{}'", word.replace('\'', r"'\''"))
        }
    };
    words.iter().map(quote).collect::<Vec<_>>().join(" ")
}
