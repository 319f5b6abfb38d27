//! Converts JSON text to wire bytes in one pass, without building a tree.
//!
//! This is the fast path of [`super::decode`]; [`super::read`] defines the rules. It reads messages,
//! lists, and the usual forms of scalars itself, and passes any other value to `serde_json` and
//! `read`. It reports no errors. It gives up on invalid input, duplicate keys, escaped keys, several
//! members of a oneof and deep nesting, and the caller then reads the whole text as a tree.

use super::read;
use crate::descriptor::{Field, Kind, Label, Message, Registry, registry};
use prost::encoding::WireType;
use serde_json::{Deserializer, Value};

/// Limit on nested objects and arrays. It is below the limits of `serde_json`, `read` and prost, so
/// none of their errors can be missed.
const MAX_NESTING: usize = 96;

/// Returns the wire bytes of `text`, with fields in the order of the text, or `None` if the text
/// must be read as a tree.
pub(crate) fn read_text(message: &Message, text: &[u8]) -> Option<Vec<u8>> {
    let mut reader = StreamReader {
        registry: registry(),
        text: std::str::from_utf8(text).ok()?,
        rest: text,
        out: Vec::with_capacity(256),
    };
    reader.expect(b'{')?;
    reader.read_members(message, 1)?;
    reader.peek().is_none().then_some(reader.out)
}

struct StreamReader<'a> {
    registry: &'static Registry,
    text: &'a str,
    /// The unread end of `text`.
    rest: &'a [u8],
    out: Vec<u8>,
}

impl<'a> StreamReader<'a> {
    /// Reads an object from after its `{`. `nesting` counts the open objects and arrays.
    fn read_members(&mut self, message: &Message, nesting: usize) -> Option<()> {
        if nesting > MAX_NESTING {
            return None;
        }
        let mut missing = message.required_mask;
        let (mut seen_fields, mut seen_oneofs) = (0, 0);
        let mut next_index = 0;
        let mut has_more = self.expect(b'}').is_none();
        while has_more {
            let key = self.read_plain_string()?;
            self.expect(b':')?;
            if let Some((index, field)) = find_field(message, key, next_index) {
                next_index = index + 1;
                insert_new(&mut seen_fields, index)?;
                if let Some(oneof) = field.oneof {
                    insert_new(&mut seen_oneofs, oneof.into())?;
                }
                if let (true, Some(bit)) = (self.read_field(field, nesting)?, field.required_bit) {
                    missing &= !(1 << bit);
                }
            } else if key.starts_with(b"$") {
                // `serde_json` gives some of these keys a special meaning.
                return None;
            } else {
                self.parse_value(nesting)?;
            }
            has_more = self.read_separator(b'}')?;
        }
        (missing == 0).then_some(())
    }

    /// Appends one field and returns whether it is now set.
    fn read_field(&mut self, field: &Field, nesting: usize) -> Option<bool> {
        if field.label == Label::Map || field.packed {
            let value = self.parse_value(nesting)?;
            if value.is_null() {
                return Some(false);
            }
            return read::read_field(field, &value, nesting, &mut self.out).ok();
        }
        if field.label != Label::Repeated || self.expect(b'[').is_none() {
            return self.read_value(field, nesting);
        }
        let mut has_more = self.expect(b']').is_none();
        while has_more {
            self.read_value(field, nesting + 1)?;
            has_more = self.read_separator(b']')?;
        }
        Some(true)
    }

    /// Appends one value with its field key. Returns `false`, and appends nothing, for `null` or an
    /// unknown enum name.
    #[inline]
    fn read_value(&mut self, field: &Field, nesting: usize) -> Option<bool> {
        let start = self.rest;
        match field.kind {
            Kind::Message(id) if self.expect(b'{').is_some() => {
                let offset = read::begin_record(field.number, &mut self.out);
                self.read_members(self.registry.message_at(id), nesting + 1)?;
                read::end_record(offset, &mut self.out);
                return Some(true);
            }
            Kind::String => {
                if let Some(text) = self.read_plain_string() {
                    read::push_key(field.number, WireType::LengthDelimited, &mut self.out);
                    read::push_varint(text.len() as u64, &mut self.out);
                    self.out.extend_from_slice(text);
                    return Some(true);
                }
            }
            Kind::Enum(id) => {
                let enumeration = self.registry.enum_at(id);
                let name = self.read_plain_string();
                if let Some(number) = name.and_then(|it| enumeration.number_of_bytes(it)) {
                    read::push_key(field.number, WireType::Varint, &mut self.out);
                    read::push_varint(i64::from(number).cast_unsigned(), &mut self.out);
                    return Some(true);
                }
            }
            _ => {}
        }
        self.rest = start;
        let value = self.parse_value(nesting)?;
        if value.is_null() {
            return Some(false);
        }
        read::read_value(field, Some(field.number), &value, nesting, &mut self.out).ok()
    }

    /// Parses the next value with `serde_json`.
    fn parse_value(&mut self, nesting: usize) -> Option<Value> {
        let is_container = matches!(self.peek()?, b'{' | b'[');
        let text = self.text.get(self.text.len() - self.rest.len()..)?;
        let mut values = Deserializer::from_str(text).into_iter::<Value>();
        let value = values.next()?.ok()?;
        let (parsed, rest) = self.rest.split_at_checked(values.byte_offset())?;
        self.rest = rest;
        // The number of brackets is an upper bound of the value's own nesting.
        let brackets = parsed.iter().filter(|it| matches!(it, b'{' | b'['));
        (!is_container || nesting + brackets.count() <= MAX_NESTING).then_some(value)
    }

    /// Reads a string that has no escapes, and returns its content.
    #[inline(always)]
    fn read_plain_string(&mut self) -> Option<&'a [u8]> {
        self.expect(b'"')?;
        let is_special = |byte: &u8| matches!(byte, ..0x20 | b'"' | b'\\');
        let (content, rest) = self.rest.split_at(self.rest.iter().position(is_special)?);
        self.rest = rest.strip_prefix(b"\"")?;
        Some(content)
    }

    /// Reads a comma or the bracket `close`, and returns whether it was a comma.
    #[inline]
    fn read_separator(&mut self, close: u8) -> Option<bool> {
        match self.expect(b',') {
            Some(()) => Some(true),
            None => self.expect(close).map(|()| false),
        }
    }

    /// Skips whitespace, and then `byte` if it is next.
    #[inline]
    fn expect(&mut self, byte: u8) -> Option<()> {
        (self.peek()? == byte).then(|| self.rest = &self.rest[1..])
    }

    /// Skips whitespace and returns the next byte.
    #[inline]
    fn peek(&mut self) -> Option<u8> {
        loop {
            match *self.rest.first()? {
                b' ' | b'\n' | b'\r' | b'\t' => self.rest = &self.rest[1..],
                byte => return Some(byte),
            }
        }
    }
}

/// Finds a field by name. The search starts at index `start`, because most encoders write fields in
/// declaration order.
#[inline]
fn find_field<'a>(message: &'a Message, name: &[u8], start: usize) -> Option<(usize, &'a Field)> {
    let fields = &message.fields;
    let has_name = |it: &Field| it.name.as_bytes() == name;
    let index = match fields[start..].iter().position(has_name) {
        Some(offset) => start + offset,
        None => fields[..start].iter().position(has_name)?,
    };
    Some((index, &fields[index]))
}

/// Adds `index` to a bit set. Returns `None` if it is already there or does not fit.
#[inline]
fn insert_new(set: &mut u64, index: usize) -> Option<()> {
    let bit = 1_u64.checked_shl(u32::try_from(index).ok()?)?;
    (*set & bit == 0).then(|| *set |= bit)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{fuzzing::json_decoders_agree, json, mesos::v1};

    const TASK: &str = "mesos.v1.TaskInfo";

    /// Returns a task with its required fields, followed by `members`.
    fn task(members: &str) -> String {
        format!(r#"{{"name":"n","task_id":{{"value":"t"}},"agent_id":{{"value":"a"}},{members}}}"#)
    }

    fn is_streamed(name: &str, text: &str) -> bool {
        json_decoders_agree(name, text.as_bytes());
        read_text(registry().message(name).unwrap(), text.as_bytes()).is_some()
    }

    #[test]
    fn lenient_forms_are_streamed() {
        for members in [
            r#" "command" : { "value" : "a\"\né" , "shell" : "true" } "#,
            r#""resources":[{"type":"SCALAR","scalar":{"value":0.1},"name":"cpus"},null]"#,
            r#""resources":{"name":"mem","type":"SCALAR","scalar":{"value":"32"}}"#,
            r#""resources":[],"labels":{},"command":null,"data":"YQ==""#,
            r#""limits":{"mem":{"value":1},"cpus":{"value":"Infinity"},"mem":{"value":2}}"#,
            r#""unknown":{"a":[1,"]"]},"check":{"type":"UNKNOWN_NAME"}"#,
        ] {
            assert!(is_streamed(TASK, &task(members)), "{members}");
        }
    }

    #[test]
    fn every_ascii_character_in_a_string_is_classified() {
        for character in '\0'..='\x7f' {
            let text = format!(r#"{{"value":"a{character}z"}}"#);
            let is_valid = character >= ' ' && !matches!(character, '"' | '\\');
            assert_eq!(is_streamed("mesos.v1.TaskID", &text), is_valid, "{text:?}");
        }
    }

    #[test]
    fn duplicate_and_escaped_keys_are_left_to_the_tree() {
        for members in [r#""name":"last""#, r#""n\u0061me":"last""#] {
            assert!(!is_streamed(TASK, &task(members)), "{members}");
            let decoded: v1::TaskInfo = json::decode(task(members).as_bytes()).unwrap();
            assert_eq!(decoded.name, "last");
        }
    }

    #[test]
    fn invalid_input_is_left_to_the_tree() {
        for members in [
            "",
            r#""labels":{},"#,
            r#""labels":{}}{"#,
            r#""labels"{}"#,
            r#""resources":[null,]"#,
            r#""resources":[[]]"#,
            r#""resources":[{"name":"cpus","type":"UNKNOWN_NAME"}]"#,
            r#""command":{"value":1}"#,
            "\"command\":{\"value\":\"a\tb\"}",
            "\u{c}\"labels\":{}",
            r#""unknown":01"#,
            r#""unknown":"\ud83d""#,
        ] {
            assert!(!is_streamed(TASK, &task(members)), "{members}");
        }
    }

    #[test]
    fn nesting_limits_of_the_tree_apply() {
        for depth in 90..130 {
            let unknown = format!(r#""unknown":{}{}"#, "[".repeat(depth), "]".repeat(depth));
            assert_eq!(is_streamed(TASK, &task(&unknown)), depth < MAX_NESTING);
            let parents = r#"{"value":"a","parent":"#.repeat(depth) + "null" + &"}".repeat(depth);
            let streamed = is_streamed("mesos.v1.ContainerID", &parents);
            assert_eq!(streamed, depth <= MAX_NESTING);
        }
    }
}
