//! Numbers as people write them: in quotes, or with a zero fraction.

use serde_json::Value;

/// Returns the number that a value such as `5`, `"5"` or `5.0` stands for. A whole number is an
/// integer, so that it can be deserialized as any numeric type.
pub fn number(value: &Value) -> Option<Value> {
    let number: f64 = match value {
        Value::String(text) => text.trim().parse().ok()?,
        other => other.as_f64()?,
    };
    // A float holds every integer below 2^53 exactly.
    if number.fract() == 0.0 && number.abs() < (1_u64 << 53) as f64 {
        Some((number as i64).into())
    } else {
        serde_json::Number::from_f64(number).map(Value::Number)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn quotes_and_zero_fractions_are_removed() {
        for value in [json!(5), json!("5"), json!(5.0), json!(" 5.0 ")] {
            assert_eq!(number(&value), Some(json!(5)), "{value}");
        }
        assert_eq!(number(&json!("0.5")), Some(json!(0.5)));
        for value in [json!(""), json!("5s"), json!("nan"), json!(true)] {
            assert_eq!(number(&value), None, "{value}");
        }
    }
}
