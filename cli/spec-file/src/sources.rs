//! `files[].source`: the name of a local file, in place of the `content` that the schedulers take.

use crate::{
    Diagnostic,
    node::{Entry, Kind, Node},
};

/// Keys under which a definition holds others, also when it was exported.
const NESTING_KEYS: [&str; 4] = ["apps", "groups", "app", "pod"];

/// Returns the text of the file with the given name, or why there is none.
type Read<'a> = &'a dyn Fn(&str) -> Result<String, String>;

/// Replaces each `source` in the documents with the `content` that `read` returns for it.
///
/// # Errors
/// Returns every file that has both keys or neither, and every failure of `read`.
pub fn inline_sources(documents: &mut [Node], read: Read<'_>) -> Result<(), Vec<Diagnostic>> {
    let mut errors = Vec::new();
    for document in documents {
        visit(document, read, &mut errors);
    }
    // A mistake under an anchor is reported once, however often it is used.
    errors.sort();
    errors.dedup();
    errors.is_empty().then_some(()).ok_or(errors)
}

fn visit(node: &mut Node, read: Read<'_>, errors: &mut Vec<Diagnostic>) {
    match &mut node.kind {
        Kind::List(items) => items.iter_mut().for_each(|it| visit(it, read, errors)),
        Kind::Map(entries) => {
            for Entry { key, value, .. } in entries {
                if NESTING_KEYS.contains(&key.as_str()) {
                    visit(value, read, errors);
                } else if let ("files", Kind::List(files)) = (key.as_str(), &mut value.kind) {
                    errors.extend(files.iter_mut().filter_map(|it| inline(it, read).err()));
                }
            }
        }
        _ => {}
    }
}

fn inline(file: &mut Node, read: Read<'_>) -> Result<(), Diagnostic> {
    let Kind::Map(entries) = &mut file.kind else {
        return Ok(());
    };
    let is_absent = |it: &Entry| matches!(it.value.kind, Kind::Empty | Kind::Null(_));
    entries.retain(|it| it.key != "source" || !is_absent(it));
    let has_content = entries.iter().any(|it| it.key == "content");
    let Some(source) = entries.iter_mut().find(|it| it.key == "source") else {
        let message = "files: a file needs content, its text, or source, a local file";
        return (has_content.then_some(())).ok_or_else(|| Diagnostic::at(file.line, message));
    };
    let text = match &source.value.kind {
        _ if has_content => Err("cannot be combined with content; remove one".to_owned()),
        Kind::Scalar(name) if !name.is_empty() => read(name),
        _ => Err("expected the name of a local file".to_owned()),
    };
    let text = text.map_err(|it| Diagnostic::at(source.line, format!("files.source: {it}")))?;
    (source.key, source.value.kind) = ("content".to_owned(), Kind::Scalar(text));
    Ok(())
}
