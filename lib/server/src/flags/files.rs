//! Turns the content of a file into a flag's value, according to the kind of the value.

use super::ValueKind;
use std::path::Path;
use tepui_text_file::{
    SecondValue, secret, single_value, strip_comment, strip_json_comments, value_lines,
};

/// Returns a flag's value, reading it from a file if `raw` refers to one.
pub(super) fn resolve(kind: ValueKind, raw: &str) -> Result<String, String> {
    let path = match (raw.strip_prefix("file://"), kind) {
        (Some(path), ValueKind::Path) => return Ok(path.to_owned()),
        (Some(path), _) => path,
        // As in Mesos, an absolute path given for a JSON flag is read as a file.
        (None, ValueKind::Json) if raw.starts_with('/') && !is_json(raw) => raw,
        (None, _) => return Ok(raw.to_owned()),
    };
    let text = tepui_text_file::read(Path::new(path));
    let text = text.map_err(|error| format!("cannot read {path}: {error}"))?;
    value(kind, &text).map_err(|error| format!("{path}: {error}"))
}

/// Returns the value in `text`, the content of a file that is named after its flag. The value may
/// refer to another file.
pub(super) fn setting_value(kind: ValueKind, file: &Path, text: &str) -> Result<String, String> {
    let value = match single_value(text) {
        Ok(line) if line.starts_with("file://") => line.to_owned(),
        _ => value(kind, text).map_err(|error| error.to_string())?,
    };
    if kind == ValueKind::Path {
        // Earlier releases took a byte order mark, spaces or a comment as part of the path. Moving
        // on to the intended directory would abandon the data that they stored.
        let literal = std::fs::read_to_string(file).unwrap_or_default();
        let literal = Path::new(literal.trim_end_matches(['\r', '\n']));
        if literal != Path::new(&value) && literal.is_dir() {
            return Err(format!(
                "an earlier release misread this file and used the directory {literal:?}; move \
                 that directory to {value:?}"
            ));
        }
    }
    Ok(value)
}

fn value(kind: ValueKind, text: &str) -> Result<String, SecondValue> {
    Ok(match kind {
        // `--acls` is a path or JSON.
        ValueKind::Json | ValueKind::Entries | ValueKind::Path if is_json(text) => {
            text.trim_end().to_owned()
        }
        ValueKind::String | ValueKind::Boolean | ValueKind::Path => single_value(text)?.to_owned(),
        // A path, or invalid JSON for the parser to report.
        ValueKind::Json => single_value(text).unwrap_or(text).to_owned(),
        ValueKind::Secret => secret(text)?.to_owned(),
        ValueKind::List => {
            let lines: Vec<&str> = value_lines(text).map(|(_, line)| line).collect();
            lines.join(",")
        }
        ValueKind::Entries => {
            let lines: Vec<&str> = text.lines().map(strip_comment).collect();
            lines.join("\n").trim_end().to_owned()
        }
    })
}

fn is_json(text: &str) -> bool {
    strip_json_comments(text)
        .trim_start()
        .starts_with(['{', '['])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_of_value_is_read_without_comments() {
        for (kind, text, expected) in [
            (ValueKind::String, "# name\n blue # ours\n\n", "blue"),
            (ValueKind::Boolean, "true \n", "true"),
            (ValueKind::List, "a,b\n# c\nd\n", "a,b,d"),
            (ValueKind::Entries, "# x:1\na:1 # y\nb:2\n", "\na:1\nb:2"),
            (ValueKind::Entries, "// x\n[\" # \"]\n", "// x\n[\" # \"]"),
            (
                ValueKind::Json,
                "# see\n/etc/domain.json \n",
                "/etc/domain.json",
            ),
            (ValueKind::Path, "{\n}\n", "{\n}"),
            (ValueKind::Secret, "#a # b\n", "#a # b"),
        ] {
            assert_eq!(value(kind, text).as_deref(), Ok(expected), "{text:?}");
        }
        assert_eq!(
            value(ValueKind::String, "a\nb"),
            Err(SecondValue { line: 2 })
        );
    }

    #[test]
    fn a_directory_under_a_misread_name_is_not_abandoned() {
        let dir = tempfile::tempdir().unwrap();
        let (file, intended) = (dir.path().join("work_dir"), dir.path().join("data"));
        let text = format!("{} ", intended.display());
        std::fs::write(&file, &text).unwrap();
        let read = || setting_value(ValueKind::Path, &file, &text);
        assert_eq!(read().unwrap(), intended.to_str().unwrap());
        std::fs::create_dir(&text).unwrap();
        assert!(read().unwrap_err().contains("move that directory"));
    }
}
