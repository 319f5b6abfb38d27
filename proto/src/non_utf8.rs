//! Texts that are not UTF-8. Mesos takes them, as protobuf's second version does: a program may have written them, or
//! somebody has cut them in the middle of a letter.

use crate::{
    descriptor::{Kind, Message, registry},
    scan::{MAX_DEPTH, Raw, Records},
};
use prost::encoding::{WireType, encode_key, encode_varint};

/// The same message with readable texts; `None` when it has no others, or is none of that name.
pub fn readable(name: &str, bytes: &[u8]) -> Option<Vec<u8>> {
    let mut all = Vec::with_capacity(bytes.len() + 64);
    let has_changed = copy(registry().message(name)?, bytes, &mut all, MAX_DEPTH)?;
    has_changed.then_some(all)
}

/// Copies a message; whether a text is another one now. `depth` is how many levels may follow.
fn copy(message: &Message, bytes: &[u8], to: &mut Vec<u8>, depth: usize) -> Option<bool> {
    let mut has_changed = false;
    let mut records = Records::new(bytes);
    while records.left() > 0 {
        let begin = bytes.len() - records.left();
        let (number, raw) = records.next()?.ok()?;
        let whole = &bytes[begin..bytes.len() - records.left()];
        let field = message.position(number);
        let kind = field.map(|it| message.fields()[usize::from(it)].kind());
        let (inner, is_new) = match (kind, raw) {
            (Some(Kind::String), Raw::Bytes(text)) if std::str::from_utf8(text).is_err() => (
                String::from_utf8_lossy(text).into_owned().into_bytes(),
                true,
            ),
            (Some(Kind::Message(id)), Raw::Bytes(inner)) => {
                let mut copied = Vec::with_capacity(inner.len());
                let below = registry().message_at(id);
                let is_new = copy(below, inner, &mut copied, depth.checked_sub(1)?)?;
                (copied, is_new)
            }
            _ => (Vec::new(), false),
        };
        has_changed |= is_new;
        match is_new {
            true => {
                encode_key(number, WireType::LengthDelimited, to);
                encode_varint(inner.len() as u64, to);
                to.extend(inner);
            }
            false => to.extend_from_slice(whole),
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
    fn a_text_of_another_alphabet_is_taken() {
        let status = TaskStatus {
            message: Some("caf+".into()),
            data: Some(b"caf\xe9".as_slice().into()),
            ..TaskStatus::default()
        };
        let mut bytes = status.encode_to_vec();
        assert_eq!(readable("mesos.v1.TaskStatus", &bytes), None);
        let at = bytes.iter().position(|it| *it == b'+').expect("there");
        bytes[at] = 0xe9;
        assert!(TaskStatus::decode(bytes.as_slice()).is_err());
        let bytes = readable("mesos.v1.TaskStatus", &bytes).expect("another text");
        let read = TaskStatus::decode(bytes.as_slice()).expect("a message");
        assert_eq!(read.message(), "caf\u{fffd}");
        assert_eq!(read.data, status.data);
    }
}
