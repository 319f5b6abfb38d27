//! Describes the difference between two lists of configuration files, line by line.

use serde_json::Value;
use tepui_operator_api::text;

/// Maximum number of line pairs that are compared. Beyond it, the changed part counts as replaced.
const MAX_COMPARISONS: usize = 4_000_000;

/// Compares two values of `files`, and matches their entries by `path`.
pub(super) fn describe_changes(old: &[Value], new: &[Value]) -> Vec<String> {
    let find =
        |files: &[Value], file: &Value| files.iter().position(|it| it["path"] == file["path"]);
    let name = |file: &Value| format!("files[{}]", file["path"]);
    let is_template = |file: &Value| file["template"] == true;
    let removed = old.iter().filter(|it| find(new, it).is_none());
    let mut lines = Vec::from_iter(removed.map(|it| format!("- {}", name(it))));
    for file in new {
        let before = find(old, file).map_or(&Value::Null, |it| &old[it]);
        let changes = diff_lines(text(before, "content"), text(file, "content"));
        if before.is_null() || !changes.is_empty() {
            let sign = if before.is_null() { '+' } else { '~' };
            lines.push(format!("{sign} {}", name(file)));
            lines.extend(changes);
        }
        let (was, is) = (is_template(before), is_template(file));
        lines.extend((was != is).then(|| format!("~ {}.template: {was} -> {is}", name(file))));
    }
    if lines.is_empty() && old != new {
        lines.push("~ files: in another order".to_owned());
    }
    lines
}

/// Returns the removed and the added lines, each with its number in its own text.
fn diff_lines(old: &str, new: &str) -> Vec<String> {
    let [old, new] = [old, new].map(|it| Vec::from_iter(it.split_inclusive('\n')));
    let start = old.iter().zip(&new).take_while(|(a, b)| a == b).count();
    let (old, new) = (&old[start..], &new[start..]);
    let pairs = old.iter().rev().zip(new.iter().rev());
    let end = pairs.take_while(|(a, b)| a == b).count();
    let (old, new) = (&old[..old.len() - end], &new[..new.len() - end]);
    let common = common_lengths(old, new);
    let length = |i: usize, j: usize| common.get(i).map_or(0, |row| row[j]);
    let (mut i, mut j, mut lines) = (0, 0, Vec::new());
    while i < old.len() || j < new.len() {
        if old.get(i) == new.get(j) {
            (i, j) = (i + 1, j + 1);
        } else if j == new.len() || i < old.len() && length(i + 1, j) >= length(i, j + 1) {
            lines.push(format_line(start + i, '-', old[i]));
            i += 1;
        } else {
            lines.push(format_line(start + j, '+', new[j]));
            j += 1;
        }
    }
    lines
}

/// Returns the length of the longest common subsequence of `old[i..]` and `new[j..]` at `[i][j]`,
/// or nothing if the table would be too large.
fn common_lengths(old: &[&str], new: &[&str]) -> Vec<Vec<u32>> {
    if old.len().saturating_mul(new.len()) > MAX_COMPARISONS {
        return Vec::new();
    }
    let mut table = vec![vec![0; new.len() + 1]; old.len() + 1];
    for (i, before) in old.iter().enumerate().rev() {
        for (j, after) in new.iter().enumerate().rev() {
            table[i][j] = if before == after {
                table[i + 1][j + 1] + 1
            } else {
                table[i + 1][j].max(table[i][j + 1])
            };
        }
    }
    table
}

/// Makes control characters visible, so that a change of line endings shows.
fn format_line(index: usize, sign: char, line: &str) -> String {
    let mut result = format!("{:>5} {sign} ", index + 1);
    for letter in line.trim_end_matches('\n').chars() {
        if letter.is_control() && letter != '\t' {
            result.extend(letter.escape_debug())
        } else {
            result.push(letter)
        }
    }
    result
        + if line.ends_with('\n') {
            ""
        } else {
            " (no newline)"
        }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_changed_lines_are_shown() {
        let file = |path: &str, content: &str| json!({"path": path, "content": content});
        let old = [file("gone", "x\n"), file("a", "1\n2\n3\n4\n5\n")];
        let mut new = [file("a", "1\ntwo\r\n3\n5\n6"), file("b", "y\n")];
        new[1]["template"] = true.into();
        let expected = [
            r#"- files["gone"]"#,
            r#"~ files["a"]"#,
            "    2 - 2",
            r"    2 + two\r",
            "    4 - 4",
            "    5 + 6 (no newline)",
            r#"+ files["b"]"#,
            "    1 + y",
            r#"~ files["b"].template: false -> true"#,
        ];
        assert_eq!(describe_changes(&old, &new), expected);
        assert_eq!(describe_changes(&old, &old), [""; 0]);
        let swapped = [old[1].clone(), old[0].clone()];
        assert_eq!(describe_changes(&old, &swapped).len(), 1);
    }

    #[test]
    fn texts_that_are_too_long_to_compare_count_as_replaced() {
        let lines = diff_lines(&"a\n".repeat(3_000), &"b\n".repeat(3_000));
        assert_eq!(lines.len(), 6_000);
    }
}
