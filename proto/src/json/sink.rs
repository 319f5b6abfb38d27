//! Output targets of the JSON encoder: a string or a [`Value`] tree.

use crate::descriptor::{Default as Explicit, Field};
use base64::{Engine, engine::general_purpose::STANDARD};
use serde_json::{Map, Number, Value};
use std::fmt::Write;

/// A JSON value other than an object or array.
#[derive(Debug, Clone, Copy)]
pub(super) enum JsonScalar<'a> {
    Double(f64),
    Signed(i64),
    Unsigned(u64),
    Bool(bool),
    String(&'a str),
    Bytes(&'a [u8]),
}

impl<'a> From<&'a Explicit> for JsonScalar<'a> {
    fn from(default: &'a Explicit) -> Self {
        match default {
            Explicit::Double(value) => Self::Double(*value),
            Explicit::Signed(value) => Self::Signed(*value),
            Explicit::Unsigned(value) => Self::Unsigned(*value),
            Explicit::Bool(value) => Self::Bool(*value),
            Explicit::Text(value) | Explicit::Name(value) => Self::String(value),
        }
    }
}

/// Receives a JSON document as a stream of events. The calls must be properly nested.
pub(super) trait JsonSink {
    fn open_object(&mut self);
    fn close_object(&mut self);
    fn open_array(&mut self);
    fn close_array(&mut self);
    /// Writes a field name as the key of the next value.
    fn field(&mut self, field: &Field);
    /// Writes a map key as the key of the next value.
    fn key(&mut self, key: &str);
    fn scalar(&mut self, scalar: JsonScalar<'_>);
}

/// Appends JSON text to a string.
pub(super) struct TextSink<'a>(pub(super) &'a mut String);

impl TextSink<'_> {
    /// Writes a comma, unless the next item is the first in its container or follows a key. The
    /// last byte is enough to tell: it cannot come from inside a string, because strings end with a
    /// quote.
    fn write_separator(&mut self) {
        if !matches!(self.0.as_bytes().last(), None | Some(b'{' | b'[' | b':')) {
            self.0.push(',');
        }
    }
}

impl JsonSink for TextSink<'_> {
    fn open_object(&mut self) {
        self.write_separator();
        self.0.push('{');
    }

    fn close_object(&mut self) {
        self.0.push('}');
    }

    fn open_array(&mut self) {
        self.write_separator();
        self.0.push('[');
    }

    fn close_array(&mut self) {
        self.0.push(']');
    }

    fn field(&mut self, field: &Field) {
        self.write_separator();
        self.0.push_str(&field.json_key);
    }

    fn key(&mut self, key: &str) {
        self.write_separator();
        write_string(key, self.0);
        self.0.push(':');
    }

    fn scalar(&mut self, scalar: JsonScalar<'_>) {
        self.write_separator();
        match scalar {
            JsonScalar::Double(value) => write_double(value, self.0),
            JsonScalar::Signed(value) => {
                if value < 0 {
                    self.0.push('-');
                }
                write_integer(value.unsigned_abs(), self.0);
            }
            JsonScalar::Unsigned(value) => write_integer(value, self.0),
            JsonScalar::Bool(value) => self.0.push_str(if value { "true" } else { "false" }),
            JsonScalar::String(value) => write_string(value, self.0),
            JsonScalar::Bytes(value) => {
                self.0.push('"');
                STANDARD.encode_string(value, self.0);
                self.0.push('"');
            }
        }
    }
}

/// Returns the string that represents a non-finite double, which JSON has no number for.
fn non_finite_name(value: f64) -> Option<&'static str> {
    if value.is_finite() {
        None
    } else if value.is_nan() {
        Some("NaN")
    } else if value > 0.0 {
        Some("Infinity")
    } else {
        Some("-Infinity")
    }
}

/// Writes the shortest representation that round-trips, always with a decimal point.
fn write_double(value: f64, text: &mut String) {
    /// Integers below this are exact and are written without an exponent.
    const MAX_PLAIN_INTEGER: f64 = 1e15;
    if let Some(name) = non_finite_name(value) {
        write_string(name, text);
    } else if value.trunc() == value && value.abs() < MAX_PLAIN_INTEGER {
        if value.is_sign_negative() {
            text.push('-');
        }
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "the value is an integer below 10^15"
        )]
        write_integer(value.abs() as u64, text);
        text.push_str(".0");
    } else {
        let start = text.len();
        // Writing to a `String` cannot fail.
        let _ = write!(text, "{value:?}");
        if !text[start..].contains('.') {
            let end = text[start..].find('e').map_or(text.len(), |at| start + at);
            text.insert_str(end, ".0");
        }
    }
}

fn write_integer(mut value: u64, text: &mut String) {
    // A `u64` has at most 20 digits.
    let mut digits = [0; 20];
    let mut start = digits.len();
    loop {
        start -= 1;
        digits[start] = b'0' + (value % 10) as u8;
        value /= 10;
        if value == 0 {
            break;
        }
    }
    text.extend(digits[start..].iter().copied().map(char::from));
}

/// Writes a quoted and escaped string.
fn write_string(value: &str, text: &mut String) {
    const HEX: &[u8; 16] = b"0123456789abcdef";
    text.push('"');
    let mut unescaped_start = 0;
    for (index, byte) in value.bytes().enumerate() {
        if byte >= 0x20 && byte != b'"' && byte != b'\\' {
            continue;
        }
        // `byte` is ASCII, so both ends of the slice are character boundaries.
        text.push_str(&value[unescaped_start..index]);
        unescaped_start = index + 1;
        match byte {
            b'"' => text.push_str("\\\""),
            b'\\' => text.push_str("\\\\"),
            b'\n' => text.push_str("\\n"),
            b'\r' => text.push_str("\\r"),
            b'\t' => text.push_str("\\t"),
            0x08 => text.push_str("\\b"),
            0x0c => text.push_str("\\f"),
            other => {
                text.push_str("\\u00");
                text.push(char::from(HEX[usize::from(other >> 4)]));
                text.push(char::from(HEX[usize::from(other & 15)]));
            }
        }
    }
    text.push_str(&value[unescaped_start..]);
    text.push('"');
}

/// Builds a [`Value`].
#[derive(Default)]
pub(super) struct TreeSink {
    /// The stack of open containers, each with the key of its pending value.
    open_containers: Vec<(Container, String)>,
    root: Value,
}

enum Container {
    Object(Map<String, Value>),
    Array(Vec<Value>),
}

impl TreeSink {
    pub(super) fn finish(self) -> Value {
        self.root
    }

    fn push_value(&mut self, value: Value) {
        match self.open_containers.last_mut() {
            None => self.root = value,
            Some((Container::Object(map), key)) => {
                map.insert(std::mem::take(key), value);
            }
            Some((Container::Array(elements), _)) => elements.push(value),
        }
    }

    fn close_container(&mut self) {
        match self.open_containers.pop() {
            Some((Container::Object(map), _)) => self.push_value(Value::Object(map)),
            Some((Container::Array(elements), _)) => self.push_value(Value::Array(elements)),
            None => {}
        }
    }
}

impl JsonSink for TreeSink {
    fn open_object(&mut self) {
        let object = Container::Object(Map::new());
        self.open_containers.push((object, String::new()));
    }

    fn close_object(&mut self) {
        self.close_container();
    }

    fn open_array(&mut self) {
        let array = Container::Array(Vec::new());
        self.open_containers.push((array, String::new()));
    }

    fn close_array(&mut self) {
        self.close_container();
    }

    fn field(&mut self, field: &Field) {
        self.key(&field.name);
    }

    fn key(&mut self, name: &str) {
        if let Some((_, key)) = self.open_containers.last_mut() {
            name.clone_into(key);
        }
    }

    fn scalar(&mut self, scalar: JsonScalar<'_>) {
        self.push_value(match scalar {
            JsonScalar::Double(value) => match Number::from_f64(value) {
                Some(number) => Value::Number(number),
                None => non_finite_name(value).into(),
            },
            JsonScalar::Signed(value) => value.into(),
            JsonScalar::Unsigned(value) => value.into(),
            JsonScalar::Bool(value) => value.into(),
            JsonScalar::String(value) => value.into(),
            JsonScalar::Bytes(value) => STANDARD.encode(value).into(),
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn to_json(scalar: JsonScalar<'_>) -> String {
        let mut text = String::new();
        TextSink(&mut text).scalar(scalar);
        text
    }

    #[test]
    fn doubles_have_a_decimal_point() {
        for (value, expected) in [
            (0.0, "0.0"),
            (-0.0, "-0.0"),
            (4.0, "4.0"),
            (-12.5, "-12.5"),
            (0.1, "0.1"),
            (999_999_999_999_999.0, "999999999999999.0"),
            (1e15, "1000000000000000.0"),
            (1e16, "1.0e16"),
            (1e300, "1.0e300"),
            (1.5e-9, "1.5e-9"),
            (5e-324, "5.0e-324"),
            (f64::MAX, "1.7976931348623157e308"),
            (1_795_230_610.715_119, "1795230610.715119"),
            (f64::INFINITY, "\"Infinity\""),
            (f64::NEG_INFINITY, "\"-Infinity\""),
            (f64::NAN, "\"NaN\""),
        ] {
            let written = to_json(JsonScalar::Double(value));
            assert_eq!(written, expected);
            if value.is_finite() {
                let parsed: f64 = serde_json::from_str(&written).unwrap();
                assert_eq!(parsed.to_bits(), value.to_bits());
            }
        }
    }

    #[test]
    fn extreme_integers_are_written_exactly() {
        assert_eq!(to_json(JsonScalar::Signed(i64::MIN)), i64::MIN.to_string());
        assert_eq!(to_json(JsonScalar::Signed(-1)), "-1");
        assert_eq!(to_json(JsonScalar::Unsigned(0)), "0");
        assert_eq!(
            to_json(JsonScalar::Unsigned(u64::MAX)),
            u64::MAX.to_string()
        );
    }

    #[test]
    fn strings_round_trip() {
        let all: String = (0..0x300)
            .filter_map(char::from_u32)
            .chain(['\u{1f600}'])
            .collect();
        let written = to_json(JsonScalar::String(&all));
        assert_eq!(serde_json::from_str::<String>(&written).unwrap(), all);
        assert_eq!(
            to_json(JsonScalar::String("a\"\\\u{1}")),
            r#""a\"\\\u0001""#
        );
    }
}
