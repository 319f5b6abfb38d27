//! Describes the difference between two definitions, field by field.

use super::file_diff;
use serde_json::Value;
use std::collections::BTreeSet;

/// Returns one line for each field that differs: `+ env.A: "1"` if it was added, `- env.A: "1"` if
/// it was removed, and `~ cpus: 0.1 -> 0.2` if it changed. A null field counts as absent. Values
/// are printed as JSON, so each change takes one line. Only `files` are compared line by line.
pub(crate) fn describe_changes(old: &Value, new: &Value) -> Vec<String> {
    let mut lines = Vec::new();
    compare("", old, new, &mut lines);
    lines
}

fn compare(path: &str, old: &Value, new: &Value, lines: &mut Vec<String>) {
    match (old, new) {
        _ if path == "files" => {
            let [old, new] = [old, new].map(|it| it.as_array().map_or(&[][..], Vec::as_slice));
            lines.extend(file_diff::describe_changes(old, new));
        }
        (Value::Object(_), Value::Object(_)) => compare_fields(path, old, new, lines),
        (Value::Object(_), Value::Null) | (Value::Null, Value::Object(_)) if path.is_empty() => {
            compare_fields(path, old, new, lines);
        }
        // Other lists, such as `args`, are easier to read as a whole.
        (Value::Array(old), Value::Array(new)) if old.iter().chain(new).all(Value::is_object) => {
            for index in 0..old.len().max(new.len()) {
                let [old, new] = [old, new].map(|it| it.get(index).unwrap_or(&Value::Null));
                compare(&format!("{path}[{index}]"), old, new, lines);
            }
        }
        _ if is_equal(old, new) => {}
        (Value::Null, _) => lines.push(format!("+ {path}: {new}")),
        (_, Value::Null) => lines.push(format!("- {path}: {old}")),
        _ => lines.push(format!("~ {path}: {old} -> {new}")),
    }
}

fn compare_fields(path: &str, old: &Value, new: &Value, lines: &mut Vec<String>) {
    let objects = [old, new].into_iter().filter_map(Value::as_object);
    let keys: BTreeSet<&String> = objects.flat_map(|it| it.keys()).collect();
    for key in keys {
        let separator = if path.is_empty() { "" } else { "." };
        let path = format!("{path}{separator}{}", key.escape_debug());
        compare(&path, &old[key], &new[key], lines);
    }
}

/// Compares two values. `1` and `1.0` are the same number.
fn is_equal(old: &Value, new: &Value) -> bool {
    old == new || (old.is_f64() || new.is_f64()) && old.as_f64() == new.as_f64()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn lists_added_removed_and_changed_fields() {
        let old = json!({"cmd": "a", "args": ["x"], "env": {"A": "1"}, "checks": [{"path": "/"}]});
        let new = json!({"cmd": "b\nc", "args": ["x", "y"], "env": {"B": "2"},
            "checks": [{"path": "/up"}, {"port": 1}]});
        let expected = [
            r#"~ args: ["x"] -> ["x","y"]"#,
            r#"~ checks[0].path: "/" -> "/up""#,
            r#"+ checks[1]: {"port":1}"#,
            r#"~ cmd: "a" -> "b\nc""#,
            r#"- env.A: "1""#,
            r#"+ env.B: "2""#,
        ];
        assert_eq!(describe_changes(&old, &new), expected);
        let created = describe_changes(&Value::Null, &json!({"cpus": 1}));
        assert_eq!(created, ["+ cpus: 1"]);
    }

    #[test]
    fn equal_definitions_have_no_changes() {
        let old = json!({"cpus": 1, "user": null, "labels": {}, "ports": []});
        let new = json!({"ports": [], "labels": {}, "cpus": 1.0});
        assert_eq!(describe_changes(&old, &new), [""; 0]);
    }
}
