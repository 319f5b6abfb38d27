//! Reads numbers and booleans from the characters of a scalar, whether or not it was quoted.

use crate::parse_megabytes;
use serde_json::{Number, Value};

/// Reads a boolean in any of its usual spellings, or returns a message.
pub fn boolean(text: &str) -> Result<Value, String> {
    match text.trim().to_ascii_lowercase().as_str() {
        "true" | "yes" | "y" | "on" | "1" => Ok(true.into()),
        "false" | "no" | "n" | "off" | "0" => Ok(false.into()),
        _ => Err(format!("expected true or false, not {text:?}")),
    }
}

/// Reads a finite number, or returns a message.
pub fn number(text: &str) -> Result<Value, String> {
    parse_number(text).ok_or_else(|| mismatch("a number such as 0.5", text))
}

/// Reads a whole number that fits an `i64`, or returns a message.
pub fn integer(text: &str) -> Result<Value, String> {
    let number = parse_number(text).and_then(|it| {
        if it.is_i64() {
            Some(it)
        } else {
            whole(it.as_f64()?)
        }
    });
    number.ok_or_else(|| mismatch("a whole number", text))
}

pub(crate) fn megabytes(text: &str) -> Result<Value, String> {
    let size = parse_number(text).or_else(|| {
        let size = parse_megabytes(text.trim()).ok()?;
        whole(size).or_else(|| Number::from_f64(size).map(Value::Number))
    });
    size.ok_or_else(|| mismatch("megabytes, or a size such as 1.5G", text))
}

/// Parses a finite number. A leading zero does not make it octal.
fn parse_number(text: &str) -> Option<Value> {
    let digits = text.trim().replace('_', "");
    let integer = match digits.split_at_checked(2) {
        Some(("0x", digits)) => i64::from_str_radix(digits, 16),
        Some(("0o", digits)) => i64::from_str_radix(digits, 8),
        _ => digits.parse(),
    };
    let float = || Number::from_f64(digits.parse().ok()?).map(Value::Number);
    integer.ok().map(Value::from).or_else(float)
}

/// Returns `number` as an integer if it is one. `f64` prints those without a fraction or exponent.
fn whole(number: f64) -> Option<Value> {
    number.to_string().parse::<i64>().ok().map(Value::from)
}

fn mismatch(expected: &str, text: &str) -> String {
    // 1,024 could be either a fraction or a thousand.
    let hint = if text.contains(',') {
        "; use a decimal point instead of a comma, and no thousands separator"
    } else {
        ""
    };
    format!("expected {expected}, not {text:?}{hint}")
}
