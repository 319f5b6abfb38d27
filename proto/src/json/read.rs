//! Converts a parsed JSON value to wire bytes.

use super::Error;
use crate::{
    descriptor::{Field, Kind, Label, Message, registry},
    scan::MAX_DEPTH,
    wire,
};
use base64::{
    Engine,
    alphabet::STANDARD,
    engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig},
};
use prost::encoding::WireType;
use serde_json::{Number, Value};
use std::borrow::Cow;

/// Lenient base64: padding is optional and trailing bits are ignored.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &STANDARD,
    GeneralPurposeConfig::new()
        .with_decode_padding_mode(DecodePaddingMode::Indifferent)
        .with_decode_allow_trailing_bits(true),
);

/// Removes whitespace and everything from the first `=` on, as Mesos does. Many programs wrap
/// base64 into lines.
fn normalize_base64(text: &str) -> Cow<'_, str> {
    let text = text.split('=').next().unwrap_or_default();
    let is_whitespace = |it: char| it.is_ascii_whitespace() || it == '\u{b}';
    if text.contains(is_whitespace) {
        text.replace(is_whitespace, "").into()
    } else {
        text.into()
    }
}

/// Appends the wire bytes of the JSON object `value`.
pub(super) fn read_message(
    message: &Message,
    value: &Value,
    depth: usize,
    out: &mut Vec<u8>,
) -> Result<(), Error> {
    let Value::Object(object) = value else {
        return Err(type_mismatch("an object", value));
    };
    if depth > MAX_DEPTH {
        return Err(Error::invalid(format!(
            "nested deeper than {MAX_DEPTH} levels"
        )));
    }
    let mut present: Vec<(&Field, &Value)> = object
        .iter()
        .filter(|(_, value)| !value.is_null())
        .filter_map(|(key, value)| Some((message.field(key)?, value)))
        .collect();
    present.sort_by_key(|(field, _)| field.number);
    let mut missing = message.required_mask;
    for (index, &(field, value)) in present.iter().enumerate() {
        // As on the wire, a later member of a oneof replaces an earlier one.
        let same_oneof = |(later, _): &(&Field, &Value)| later.oneof == field.oneof;
        if field.oneof.is_some() && present[index + 1..].iter().any(same_oneof) {
            continue;
        }
        let is_set = read_field(field, value, depth, out).map_err(|it| it.in_field(&field.name))?;
        if let (true, Some(bit)) = (is_set, field.required_bit) {
            missing &= !(1 << bit);
        }
    }
    if missing == 0 {
        return Ok(());
    }
    let is_missing = |it: &&Field| it.required_bit.is_some_and(|bit| missing & 1 << bit != 0);
    let first = message.fields.iter().find(is_missing);
    Err(Error::Wire(wire::Error::Missing {
        path: first.map_or_else(String::new, |field| field.name.clone()),
    }))
}

/// Appends one field and returns whether it is now set.
pub(super) fn read_field(
    field: &Field,
    value: &Value,
    depth: usize,
    out: &mut Vec<u8>,
) -> Result<bool, Error> {
    match (field.label, value) {
        (Label::Map, value) => read_map(field, value, depth, out),
        (Label::Repeated, Value::Array(elements)) if field.packed => {
            append_length_delimited(field.number, out, |out| {
                for (index, element) in elements.iter().enumerate() {
                    if !element.is_null() {
                        read_value(field, None, element, depth, out)
                            .map_err(|it| it.in_index(index))?;
                    }
                }
                Ok(())
            })?;
            Ok(true)
        }
        (Label::Repeated, Value::Array(elements)) => {
            for (index, element) in elements.iter().enumerate() {
                if !element.is_null() {
                    read_value(field, Some(field.number), element, depth, out)
                        .map_err(|it| it.in_index(index))?;
                }
            }
            Ok(true)
        }
        (_, value) => read_value(field, Some(field.number), value, depth, out),
    }
}

/// Appends one map entry for each key of a JSON object.
fn read_map(field: &Field, value: &Value, depth: usize, out: &mut Vec<u8>) -> Result<bool, Error> {
    let Value::Object(object) = value else {
        return Err(type_mismatch("an object", value));
    };
    let Kind::Message(entry) = field.kind else {
        return Ok(false);
    };
    let [key_field, value_field] = registry().message_at(entry).fields.as_slice() else {
        return Ok(false);
    };
    for (key, value) in object.iter().filter(|(_, value)| !value.is_null()) {
        append_length_delimited(field.number, out, |out| {
            let key = Value::String(key.clone());
            read_value(key_field, Some(key_field.number), &key, depth, out)?;
            read_value(value_field, Some(value_field.number), value, depth, out)?;
            Ok(())
        })
        .map_err(|it| it.in_key(key))?;
    }
    Ok(true)
}

/// Appends one value, preceded by a field key if `number` is given. Returns `false`, and appends
/// nothing, for an unknown enum name.
pub(super) fn read_value(
    field: &Field,
    number: Option<u32>,
    value: &Value,
    depth: usize,
    out: &mut Vec<u8>,
) -> Result<bool, Error> {
    if let (Kind::Message(id), number) = (field.kind, field.number) {
        append_length_delimited(number, out, |out| {
            read_message(registry().message_at(id), value, depth + 1, out)
        })?;
        return Ok(true);
    }
    let Some(scalar) = read_scalar(field, value)? else {
        return Ok(false);
    };
    if let Some(number) = number {
        let wire_type = match scalar {
            WireValue::Varint(_) => WireType::Varint,
            WireValue::Fixed64(_) => WireType::SixtyFourBit,
            WireValue::Fixed32(_) => WireType::ThirtyTwoBit,
            WireValue::String(_) | WireValue::Bytes(_) => WireType::LengthDelimited,
        };
        push_key(number, wire_type, out);
    }
    match scalar {
        WireValue::Varint(bits) => push_varint(bits, out),
        WireValue::Fixed64(bits) => out.extend_from_slice(&bits.to_le_bytes()),
        WireValue::Fixed32(bits) => out.extend_from_slice(&bits.to_le_bytes()),
        WireValue::String(text) => {
            push_varint(text.len() as u64, out);
            out.extend_from_slice(text.as_bytes());
        }
        WireValue::Bytes(bytes) => {
            push_varint(bytes.len() as u64, out);
            out.extend_from_slice(&bytes);
        }
    }
    Ok(true)
}

/// Appends a length-delimited record whose payload is written by `body`.
fn append_length_delimited(
    number: u32,
    out: &mut Vec<u8>,
    body: impl FnOnce(&mut Vec<u8>) -> Result<(), Error>,
) -> Result<(), Error> {
    let length_offset = begin_record(number, out);
    body(out)?;
    end_record(length_offset, out);
    Ok(())
}

/// Starts a length-delimited record, and returns the offset to pass to [`end_record`].
#[inline]
pub(super) fn begin_record(number: u32, out: &mut Vec<u8>) -> usize {
    push_key(number, WireType::LengthDelimited, out);
    // Reserve one byte, which is enough for most lengths. A longer varint shifts the payload.
    out.push(0);
    out.len() - 1
}

/// Writes the length of a record whose payload ends at the end of `out`.
#[inline]
pub(super) fn end_record(length_offset: usize, out: &mut Vec<u8>) {
    let length = out.len() - length_offset - 1;
    if let Ok(short @ 0..0x80) = u8::try_from(length) {
        out[length_offset] = short;
    } else {
        let mut prefix = Vec::with_capacity(10);
        push_varint(length as u64, &mut prefix);
        out.splice(length_offset..=length_offset, prefix);
    }
}

#[inline]
pub(super) fn push_key(number: u32, wire_type: WireType, out: &mut Vec<u8>) {
    push_varint(u64::from(number) << 3 | wire_type as u64, out);
}

#[inline]
pub(super) fn push_varint(mut value: u64, out: &mut Vec<u8>) {
    while value >= 0x80 {
        out.push(value.to_le_bytes()[0] | 0x80);
        value >>= 7;
    }
    out.push(value.to_le_bytes()[0]);
}

/// A scalar value in its wire representation.
enum WireValue<'a> {
    Varint(u64),
    Fixed64(u64),
    Fixed32(u32),
    String(&'a str),
    Bytes(Vec<u8>),
}

/// Converts a JSON value to a scalar. Returns `None` for an unknown enum name in a field that is
/// not required.
#[expect(
    clippy::cast_sign_loss,
    clippy::cast_possible_truncation,
    reason = "protobuf's integer encoding; the range has already been checked"
)]
fn read_scalar<'a>(field: &Field, value: &'a Value) -> Result<Option<WireValue<'a>>, Error> {
    let signed =
        |low: i64, high: i64| parse_integer(value, low.into(), high.into()).map(|it| it as i64);
    let unsigned = |high: u64| parse_integer(value, 0, high.into()).map(|it| it as u64);
    let int32 = || signed(i32::MIN.into(), i32::MAX.into());
    let int64 = || signed(i64::MIN, i64::MAX);
    let zigzag = |value: i64| ((value << 1) ^ (value >> 63)) as u64;
    Ok(Some(match field.kind {
        Kind::Double => WireValue::Fixed64(parse_double(value)?.to_bits()),
        Kind::Float => WireValue::Fixed32((parse_double(value)? as f32).to_bits()),
        Kind::Int32 => WireValue::Varint(int32()? as u64),
        Kind::Int64 => WireValue::Varint(int64()? as u64),
        Kind::Uint32 => WireValue::Varint(unsigned(u32::MAX.into())?),
        Kind::Uint64 => WireValue::Varint(unsigned(u64::MAX)?),
        Kind::Sint32 => WireValue::Varint(u64::from(zigzag(int32()?) as u32)),
        Kind::Sint64 => WireValue::Varint(zigzag(int64()?)),
        Kind::Fixed32 => WireValue::Fixed32(unsigned(u32::MAX.into())? as u32),
        Kind::Fixed64 => WireValue::Fixed64(unsigned(u64::MAX)?),
        Kind::Sfixed32 => WireValue::Fixed32(int32()? as u32),
        Kind::Sfixed64 => WireValue::Fixed64(int64()? as u64),
        Kind::Bool => WireValue::Varint(u64::from(parse_bool(value)?)),
        Kind::String => match value {
            Value::String(text) => WireValue::String(text),
            _ => return Err(type_mismatch("a string", value)),
        },
        Kind::Bytes => match value {
            Value::String(text) => WireValue::Bytes(
                BASE64
                    .decode(&*normalize_base64(text))
                    .map_err(|error| Error::invalid(format!("expected base64: {error}")))?,
            ),
            _ => return Err(type_mismatch("a base64 string", value)),
        },
        Kind::Enum(id) => {
            let enumeration = registry().enum_at(id);
            // Mesos rejects numbers here, even valid enum values.
            let Value::String(name) = value else {
                let expected = format!("a name of {}", enumeration.name());
                return Err(type_mismatch(&expected, value));
            };
            match enumeration.number_of(name) {
                Some(number) => WireValue::Varint(i64::from(number) as u64),
                None if field.label == Label::Required => {
                    return Err(Error::invalid(format!(
                        "{name:?} is not a name of {}",
                        enumeration.name()
                    )));
                }
                None => return Ok(None),
            }
        }
        Kind::Message(_) => return Err(type_mismatch("a value", value)),
    }))
}

fn parse_bool(value: &Value) -> Result<bool, Error> {
    match value {
        Value::Bool(value) => Ok(*value),
        Value::String(text) if text == "true" => Ok(true),
        Value::String(text) if text == "false" => Ok(false),
        _ => Err(type_mismatch("true or false", value)),
    }
}

fn parse_double(value: &Value) -> Result<f64, Error> {
    if let Value::String(text) = value {
        match text.as_str() {
            "Infinity" => return Ok(f64::INFINITY),
            "-Infinity" => return Ok(f64::NEG_INFINITY),
            "NaN" => return Ok(f64::NAN),
            _ => {}
        }
    }
    let number = parse_number("a number", value)?;
    number
        .as_f64()
        .ok_or_else(|| type_mismatch("a number", value))
}

/// Parses an integer in `min..=max`. A fraction is truncated, as in Mesos; clients that compute
/// nanoseconds in doubles rely on this.
fn parse_integer(value: &Value, min: i128, max: i128) -> Result<i128, Error> {
    let number = parse_number("a whole number", value)?;
    let integer = if let Some(integer) = number.as_i64() {
        i128::from(integer)
    } else if let Some(integer) = number.as_u64() {
        i128::from(integer)
    } else {
        #[expect(
            clippy::cast_possible_truncation,
            reason = "the cast saturates outside every allowed range, and JSON has no infinities"
        )]
        number.as_f64().map_or(i128::MAX, |it| it.trunc() as i128)
    };
    if integer < min || integer > max {
        return Err(Error::invalid(format!(
            "expected a whole number from {min} to {max}, found {number}"
        )));
    }
    Ok(integer)
}

/// Parses a JSON number, which may be quoted.
fn parse_number(expected: &str, value: &Value) -> Result<Number, Error> {
    let number = match value {
        Value::Number(number) => Some(number.clone()),
        Value::String(text) => serde_json::from_str(text).ok(),
        _ => None,
    };
    number.ok_or_else(|| type_mismatch(expected, value))
}

fn type_mismatch(expected: &str, found: &Value) -> Error {
    /// Longer strings are not quoted in error messages.
    const MAX_QUOTED_LEN: usize = 40;
    let found = match found {
        Value::Null => "null".to_owned(),
        Value::Bool(_) => "a boolean".to_owned(),
        Value::Number(_) => "a number".to_owned(),
        Value::String(text) if expected.contains("number") && text.len() <= MAX_QUOTED_LEN => {
            format!("the string {text:?}")
        }
        Value::String(_) => "a string".to_owned(),
        Value::Array(_) => "an array".to_owned(),
        Value::Object(_) => "an object".to_owned(),
    };
    Error::invalid(format!("expected {expected}, found {found}"))
}
