//! Converts wire bytes to JSON.

use super::sink::{JsonScalar, JsonSink};
use crate::{
    descriptor::{Field, Kind, Label, Message, registry},
    path,
    scan::{self, FieldRecord, MAX_DEPTH, Malformed, Raw},
    wire::Error,
};
use std::collections::BTreeMap;

/// Writes a message from untrusted bytes, with a limit on nesting.
pub(super) fn write_message(
    message: &Message,
    bytes: &[u8],
    sink: &mut impl JsonSink,
) -> Result<(), Error> {
    let mut stack = Vec::with_capacity(32);
    write_object(message, bytes, MAX_DEPTH, &mut stack, sink)
}

/// Writes a message that prost has just encoded, without a limit on nesting: encoding it has shown
/// that the stack is deep enough.
pub(super) fn write_trusted_message(
    message: &Message,
    bytes: &[u8],
    sink: &mut impl JsonSink,
) -> Result<(), Error> {
    let mut stack = Vec::with_capacity(32);
    write_object(message, bytes, usize::MAX, &mut stack, sink)
}

/// Writes a message as a JSON object. `depth` is the number of further nesting levels allowed.
fn write_object<'a>(
    message: &Message,
    bytes: &'a [u8],
    depth: usize,
    stack: &mut Vec<FieldRecord<'a>>,
    sink: &mut impl JsonSink,
) -> Result<(), Error> {
    sink.open_object();
    let base = stack.len();
    scan::collect_records(message, bytes, stack)
        .map_err(|(cursor, cause)| Error::malformed(message, cursor, cause))?;
    let mut cursor = base;
    let end = stack.len();
    for (index, field) in (0..).zip(&message.fields) {
        let start = cursor;
        while cursor < end && stack[cursor].field == index {
            cursor += 1;
        }
        if start == cursor {
            if let Some(default) = field.json_default() {
                sink.field(field);
                sink.scalar(default.into());
            }
            continue;
        }
        sink.field(field);
        write_field(field, start..cursor, depth, stack, sink)
            .map_err(|error| error.prepend_path(|it| path::prepend_field(it, &field.name)))?;
    }
    stack.truncate(base);
    sink.close_object();
    Ok(())
}

fn write_field<'a>(
    field: &Field,
    spans: std::ops::Range<usize>,
    depth: usize,
    stack: &mut Vec<FieldRecord<'a>>,
    sink: &mut impl JsonSink,
) -> Result<(), Error> {
    match (field.label, field.kind) {
        (Label::Map, Kind::Message(entry)) => {
            let entry = registry().message_at(entry);
            write_map(entry, spans, depth, stack, sink)
        }
        (Label::Repeated | Label::Map, kind) => {
            sink.open_array();
            for (index, span_index) in spans.enumerate() {
                let raw = stack[span_index].raw;
                write_value(kind, raw, depth, stack, sink)
                    .map_err(|error| error.prepend_path(|it| path::prepend_index(it, index)))?;
            }
            sink.close_array();
            Ok(())
        }
        (_, Kind::Message(_)) if spans.len() > 1 => {
            let merged = scan::merge_parts(&stack[spans]);
            let mut stack = Vec::new();
            let raw = Raw::Bytes(&merged);
            write_value(field.kind, raw, depth, &mut stack, sink)
        }
        (_, kind) => {
            let raw = stack[spans.end - 1].raw;
            write_value(kind, raw, depth, stack, sink)
        }
    }
}

/// Writes the entries of a map, sorted by key. The last of duplicate keys wins.
fn write_map<'a>(
    entry: &Message,
    spans: std::ops::Range<usize>,
    depth: usize,
    stack: &mut Vec<FieldRecord<'a>>,
    sink: &mut impl JsonSink,
) -> Result<(), Error> {
    let [key_field, value_field] = entry.fields.as_slice() else {
        return Ok(());
    };
    // Maps each key to the records of its value: one record, or several parts of a message.
    let mut entries: BTreeMap<String, Vec<FieldRecord<'a>>> = BTreeMap::new();
    for at in spans {
        let bytes = stack[at].raw.bytes();
        let base = stack.len();
        scan::collect_records(entry, bytes, stack)
            .map_err(|(at, cause)| Error::malformed(entry, at, cause))?;
        let spans_of = |field| stack[base..].iter().filter(move |it| it.field == field);
        let key = spans_of(0)
            .next_back()
            .map_or_else(|| default_value(key_field.kind), |it| it.raw);
        let value = spans_of(1).copied().collect();
        stack.truncate(base);
        let key = match decode_scalar(key_field.kind, key)? {
            JsonScalar::String(text) => text.to_owned(),
            JsonScalar::Signed(number) => number.to_string(),
            JsonScalar::Unsigned(number) => number.to_string(),
            JsonScalar::Bool(value) => value.to_string(),
            JsonScalar::Double(_) | JsonScalar::Bytes(_) => String::new(),
        };
        entries.insert(key, value);
    }
    sink.open_object();
    for (key, value) in entries {
        sink.key(&key);
        let base = stack.len();
        let result = if value.is_empty() {
            let raw = default_value(value_field.kind);
            write_value(value_field.kind, raw, depth, stack, sink)
        } else {
            stack.extend(value);
            let spans = base..stack.len();
            write_field(value_field, spans, depth, stack, sink)
        };
        result.map_err(|error| error.prepend_path(|it| path::prepend_key(it, &key)))?;
        stack.truncate(base);
    }
    sink.close_object();
    Ok(())
}

/// Returns the implicit value of a key or value that a map entry omits.
fn default_value(kind: Kind) -> Raw<'static> {
    match kind {
        Kind::String | Kind::Bytes | Kind::Message(_) => Raw::Bytes(&[]),
        _ => Raw::Varint(0),
    }
}

fn write_value<'a>(
    kind: Kind,
    raw: Raw<'a>,
    depth: usize,
    stack: &mut Vec<FieldRecord<'a>>,
    sink: &mut impl JsonSink,
) -> Result<(), Error> {
    if let Kind::Message(id) = kind {
        let depth = depth.checked_sub(1).ok_or(Error::Malformed {
            path: String::new(),
            cause: Malformed::Depth,
        })?;
        return write_object(registry().message_at(id), raw.bytes(), depth, stack, sink);
    }
    sink.scalar(decode_scalar(kind, raw)?);
    Ok(())
}

/// Interprets the raw value of a record according to the field's type.
#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_possible_wrap,
    reason = "protobuf's integer encoding"
)]
fn decode_scalar(kind: Kind, raw: Raw<'_>) -> Result<JsonScalar<'_>, Error> {
    let bits = raw.bits();
    let zigzag = |bits: u64| (bits >> 1) as i64 ^ -((bits & 1) as i64);
    Ok(match kind {
        Kind::Double => JsonScalar::Double(f64::from_bits(bits)),
        Kind::Float => JsonScalar::Double(widen_f32(f32::from_bits(bits as u32))),
        Kind::Int32 | Kind::Sfixed32 => JsonScalar::Signed(i64::from(bits as i32)),
        Kind::Int64 | Kind::Sfixed64 => JsonScalar::Signed(bits as i64),
        Kind::Sint32 => JsonScalar::Signed(zigzag(u64::from(bits as u32))),
        Kind::Sint64 => JsonScalar::Signed(zigzag(bits)),
        Kind::Uint32 | Kind::Fixed32 => JsonScalar::Unsigned(u64::from(bits as u32)),
        Kind::Uint64 | Kind::Fixed64 => JsonScalar::Unsigned(bits),
        Kind::Bool => JsonScalar::Bool(bits != 0),
        Kind::Enum(id) => match registry().enum_at(id).name_of(bits as i32) {
            Some(name) => JsonScalar::String(name),
            None => JsonScalar::Signed(i64::from(bits as i32)),
        },
        Kind::Bytes | Kind::Message(_) => JsonScalar::Bytes(raw.bytes()),
        Kind::String => {
            let text = std::str::from_utf8(raw.bytes()).map_err(|_| Error::Malformed {
                path: String::new(),
                cause: Malformed::Utf8,
            })?;
            JsonScalar::String(text)
        }
    })
}

/// Converts an `f32` through its shortest decimal form, so that 0.1 stays 0.1.
fn widen_f32(value: f32) -> f64 {
    value.to_string().parse().unwrap_or_else(|_| value.into())
}
