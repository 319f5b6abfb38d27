//! Repairs strings that are not valid UTF-8. Mesos accepts them, as proto2 does. They may come from
//! a program's output, or from truncation in the middle of a character.

use crate::{
    descriptor::{Kind, Message, registry},
    scan::{MAX_DEPTH, Raw, Records},
};
use prost::encoding::{WireType, encode_key, encode_varint};

/// Returns a copy of the message with invalid UTF-8 replaced by U+FFFD. Returns `None` if there is
/// nothing to replace, the message type `name` is unknown or the bytes are malformed.
pub fn replace_invalid_utf8(name: &str, bytes: &[u8]) -> Option<Vec<u8>> {
    let mut output = Vec::with_capacity(bytes.len() + 64);
    let has_changed = copy_message(registry().message(name)?, bytes, &mut output, MAX_DEPTH)?;
    has_changed.then_some(output)
}

/// Copies a message and returns whether any string changed. `depth` is the number of further
/// nesting levels allowed.
fn copy_message(
    message: &Message,
    bytes: &[u8],
    output: &mut Vec<u8>,
    depth: usize,
) -> Option<bool> {
    let mut has_changed = false;
    let mut records = Records::new(bytes);
    while records.left() > 0 {
        let start = bytes.len() - records.left();
        let (number, raw) = records.next()?.ok()?;
        let record_bytes = &bytes[start..bytes.len() - records.left()];
        let field = message.position(number);
        let kind = field.map(|it| message.fields()[usize::from(it)].kind());
        let (inner, is_changed) = match (kind, raw) {
            (Some(Kind::String), Raw::Bytes(text)) if std::str::from_utf8(text).is_err() => (
                String::from_utf8_lossy(text).into_owned().into_bytes(),
                true,
            ),
            (Some(Kind::Message(id)), Raw::Bytes(inner)) => {
                let mut copied = Vec::with_capacity(inner.len());
                let nested_message = registry().message_at(id);
                let is_changed =
                    copy_message(nested_message, inner, &mut copied, depth.checked_sub(1)?)?;
                (copied, is_changed)
            }
            _ => (Vec::new(), false),
        };
        has_changed |= is_changed;
        if is_changed {
            encode_key(number, WireType::LengthDelimited, output);
            encode_varint(inner.len() as u64, output);
            output.extend(inner);
        } else {
            output.extend_from_slice(record_bytes)
        }
    }
    Some(has_changed)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mesos::v1::TaskStatus;
    use prost::Message as _;

    #[test]
    fn latin1_string_is_replaced() {
        let status = TaskStatus {
            message: Some("caf+".into()),
            data: Some(b"caf\xe9".as_slice().into()),
            ..TaskStatus::default()
        };
        let mut bytes = status.encode_to_vec();
        assert_eq!(replace_invalid_utf8("mesos.v1.TaskStatus", &bytes), None);
        let index = bytes.iter().position(|it| *it == b'+').expect("there");
        bytes[index] = 0xe9;
        assert!(TaskStatus::decode(bytes.as_slice()).is_err());
        let bytes =
            replace_invalid_utf8("mesos.v1.TaskStatus", &bytes).expect("the string is replaced");
        let decoded = TaskStatus::decode(bytes.as_slice()).expect("a valid message");
        assert_eq!(decoded.message(), "caf\u{fffd}");
        assert_eq!(decoded.data, status.data);
    }
}
