//! What Chronos takes a JSON value for when it expects another kind: the coercions of Jackson.
//!
//! Each function says beside the meaning whether it is what the value says.

use serde_json::Value;

/// `5` is "5", `null` "null"; lists and objects are empty.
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

/// As Java writes it: `0.001` and `9999999.0`, but `1.0E-4` and `1.0E7`.
fn format_java_double(number: f64) -> String {
    if number == 0.0 || (1e-3..1e7).contains(&number.abs()) {
        return format!("{number:?}");
    }
    let text = format!("{number:E}");
    match text.contains('.') {
        true => text,
        false => text.replace('E', ".0E"),
    }
}

/// `"true"` is `true`, and so are numbers but zero; anything else is `false`.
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

/// Where the text alone counts `"True"` is `true`, and 1 is not.
pub(super) fn string_to_bool(value: &Value) -> (bool, bool) {
    let text = to_string(value).0.to_ascii_lowercase();
    let is_faithful = matches!(text.as_str(), "true" | "false" | "null");
    (text == "true", is_faithful)
}

/// `"1e3"` is 1000, `true` is 1; what is no number is 0.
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

/// Fractions are cut off; what is no number is 0.
// A float beyond the bounds is the nearest number within, as in Java.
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

/// The same in 32 bits. Of larger whole numbers the low ones remain, of texts with them nothing.
// That is what these casts do in Java, too.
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
