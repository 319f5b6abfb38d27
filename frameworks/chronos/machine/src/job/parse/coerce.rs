//! Jackson's type coercions, which Chronos applies when a JSON value has an unexpected type.
//!
//! Each function returns the coerced value and whether it is faithful to the input. An unfaithful
//! coercion causes a warning.

use serde_json::Value;

/// Coerces to a string: `5` becomes "5", `null` becomes "null", and lists and objects become empty.
pub(super) fn to_string(value: &Value) -> (String, bool) {
    match value {
        Value::String(text) => (text.clone(), true),
        Value::Array(_) | Value::Object(_) => (String::new(), false),
        Value::Number(number) if number.is_f64() => (
            format_java_double(number.as_f64().unwrap_or_default()),
            true,
        ),
        other => (other.to_string(), true),
    }
}

/// Formats a number as Java does: `0.001` and `9999999.0`, but `1.0E-4` and `1.0E7`.
fn format_java_double(number: f64) -> String {
    if number == 0.0 || (1e-3..1e7).contains(&number.abs()) {
        return format!("{number:?}");
    }
    let text = format!("{number:E}");
    if text.contains('.') {
        text
    } else {
        text.replace('E', ".0E")
    }
}

/// Coerces to a boolean: `"true"` and nonzero numbers are `true`, and any other non-boolean is
/// `false`.
pub(super) fn to_bool(value: &Value) -> (bool, bool) {
    match value {
        Value::Bool(flag) => (*flag, true),
        Value::Number(number) => (number.as_f64() != Some(0.0), true),
        Value::String(text) => {
            let text = text.trim();
            (text == "true", matches!(text, "true" | "false"))
        }
        Value::Null => (false, true),
        _ => (false, false),
    }
}

/// Coerces to a boolean by the value's string form: `"True"` is `true`, but 1 is not.
pub(super) fn string_to_bool(value: &Value) -> (bool, bool) {
    let text = to_string(value).0.to_ascii_lowercase();
    let is_faithful = matches!(text.as_str(), "true" | "false" | "null");
    (text == "true", is_faithful)
}

/// Coerces to a number: `"1e3"` becomes 1000, `true` becomes 1, and a non-numeric value becomes 0.
pub(super) fn to_f64(value: &Value) -> (f64, bool) {
    match value {
        Value::Number(number) => (number.as_f64().unwrap_or_default(), true),
        Value::String(text) => {
            let number = text.trim().parse().ok().filter(|it: &f64| it.is_finite());
            (number.unwrap_or_default(), number.is_some())
        }
        Value::Bool(flag) => (f64::from(u8::from(*flag)), true),
        Value::Null => (0.0, true),
        _ => (0.0, false),
    }
}

/// Coerces to a 64-bit integer. Fractions are truncated, and a non-numeric value becomes 0.
// An out-of-range float saturates, as in Java.
#[allow(clippy::cast_possible_truncation)]
pub(super) fn to_i64(value: &Value) -> (i64, bool) {
    match value {
        Value::Number(it) if it.is_i64() => (it.as_i64().unwrap_or_default(), true),
        Value::String(text) if text.trim().parse::<i64>().is_ok() => {
            (text.trim().parse().unwrap_or_default(), true)
        }
        other => {
            let (number, is_faithful) = to_f64(other);
            (number as i64, is_faithful)
        }
    }
}

/// Coerces to a 32-bit integer. An out-of-range integer keeps its low bits; an out-of-range string
/// becomes 0.
// The casts behave as they do in Java.
#[allow(clippy::cast_possible_truncation)]
pub(super) fn to_i32(value: &Value) -> (i32, bool) {
    let (long, is_faithful) = to_i64(value);
    let narrowed = i32::try_from(long);
    match value {
        Value::String(_) => (
            narrowed.unwrap_or_default(),
            is_faithful && narrowed.is_ok(),
        ),
        Value::Number(it) if it.is_f64() => (it.as_f64().unwrap_or_default() as i32, true),
        _ => (long as i32, is_faithful && narrowed.is_ok()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn coercion_matches_jackson() {
        let values = [
            (json!(null), "null", false, 0.0, 0),
            (json!(true), "true", true, 1.0, 1),
            (json!(5), "5", true, 5.0, 5),
            (json!(-1.5), "-1.5", true, -1.5, -1),
            (json!(0.001), "0.001", true, 0.001, 0),
            (json!(0.0001), "1.0E-4", true, 0.0001, 0),
            (
                json!(12_500_000.0),
                "1.25E7",
                true,
                12_500_000.0,
                12_500_000,
            ),
            (
                json!(99_999_999_999_i64),
                "99999999999",
                true,
                99_999_999_999.0,
                1_215_752_191,
            ),
            (json!("0.25"), "0.25", false, 0.25, 0),
            (json!("1e3"), "1e3", false, 1000.0, 1000),
            (json!(" true "), " true ", true, 0.0, 0),
            (
                json!("99999999999"),
                "99999999999",
                false,
                99_999_999_999.0,
                0,
            ),
            (json!("inf"), "inf", false, 0.0, 0),
            (json!(["a"]), "", false, 0.0, 0),
        ];
        for (value, as_string, as_bool, as_number, as_int) in values {
            assert_eq!(to_string(&value).0, as_string, "{value}");
            assert_eq!(to_bool(&value).0, as_bool, "{value}");
            assert_eq!(to_f64(&value).0, as_number, "{value}");
            assert_eq!(to_i32(&value).0, as_int, "{value}");
        }
        for (value, expected) in [
            (json!("True"), (true, true)),
            (json!(true), (true, true)),
            (json!(1), (false, false)),
            (json!(null), (false, true)),
        ] {
            assert_eq!(string_to_bool(&value), expected, "{value}");
        }
    }
}
