//! Compares two JSON responses, ignoring differences that do not matter to clients.

use serde_json::Value;
use tepui_framework_machine::Timestamp;

/// Appends the differences between `want` and `got` to `diffs`. `**.port` in `ignore` skips that
/// key at any depth. All timestamps compare equal, as do all UUIDs. Lists of objects with an ID or
/// name may be in any order.
pub fn collect_differences(want: &Value, got: &Value, ignore: &[String], diffs: &mut Vec<String>) {
    let ignored: Vec<&str> = ignore
        .iter()
        .filter_map(|it| it.strip_prefix("**."))
        .collect();
    compare_at(
        &normalize(want, &ignored),
        &normalize(got, &ignored),
        "",
        diffs,
    );
}

/// Returns the value without the parts that vary between runs.
fn normalize(value: &Value, ignored: &[&str]) -> Value {
    match value {
        Value::Object(fields) => {
            let fields = fields
                .iter()
                .filter(|(key, _)| !ignored.contains(&key.as_str()));
            let fields = fields.map(|(key, value)| (key.clone(), normalize(value, ignored)));
            Value::Object(fields.collect())
        }
        Value::Array(items) => {
            let mut items: Vec<Value> = items.iter().map(|it| normalize(it, ignored)).collect();
            let is_named = |it: &Value| it.get("id").or(it.get("name")).is_some();
            if items.iter().all(is_named) {
                items.sort_by_cached_key(Value::to_string);
            }
            Value::Array(items)
        }
        Value::String(text) if text.parse::<Timestamp>().is_ok() => "<time>".into(),
        Value::String(text) => mask_uuids(text).into(),
        Value::Number(number) => number.as_f64().into(),
        other => other.clone(),
    }
}

/// Replaces every UUID with `<uuid>`, including those inside longer IDs.
fn mask_uuids(text: &str) -> String {
    let (mut rest, mut masked) = (text, String::new());
    while let Some(first) = rest.chars().next() {
        match rest.get(..36).filter(|it| is_uuid(it)) {
            Some(_) => {
                masked.push_str("<uuid>");
                rest = &rest[36..];
            }
            None => {
                masked.push(first);
                rest = &rest[first.len_utf8()..];
            }
        }
    }
    masked
}

fn is_uuid(text: &str) -> bool {
    let lengths = text.split('-').map(str::len);
    lengths.eq([8, 4, 4, 4, 12]) && text.chars().all(|it| it.is_ascii_hexdigit() || it == '-')
}

fn compare_at(want: &Value, got: &Value, path: &str, diffs: &mut Vec<String>) {
    match (want, got) {
        (Value::Object(want), Value::Object(got)) => {
            for (key, value) in want {
                let nothing = Value::from("nothing");
                let got = got.get(key).unwrap_or(&nothing);
                compare_at(value, got, &format!("{path}.{key}"), diffs);
            }
            for (key, value) in got.iter().filter(|(key, _)| !want.contains_key(*key)) {
                diffs.push(format!("{path}.{key}: {value} instead of nothing"));
            }
        }
        (Value::Array(want), Value::Array(got)) if want.len() == got.len() => {
            for (index, (want, got)) in want.iter().zip(got).enumerate() {
                compare_at(want, got, &format!("{path}.{index}"), diffs);
            }
        }
        (want, got) if want != got => diffs.push(format!("{path}: {got} instead of {want}")),
        _ => {}
    }
}
