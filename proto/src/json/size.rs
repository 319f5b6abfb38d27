//! How much memory a JSON text takes once it is read into values, found out while it comes.

/// Bytes of an object that has anything: room for eleven keys with their values.
const OBJECT_BYTES: usize = 640;
/// Bytes of a list: room for four values.
const ARRAY_BYTES: usize = 128;
/// Bytes of one value more, with its key and room for the next ones.
const VALUE_BYTES: usize = 128;

/// What has come of a text so far.
#[derive(Debug, Default)]
pub struct Size {
    bytes: usize,
    /// Whether it begins as JSON does: an object or a list.
    is_json: Option<bool>,
    in_string: bool,
    is_escaped: bool,
}

impl Size {
    /// Of what is known to be something else.
    #[must_use]
    pub fn for_non_json() -> Size {
        Size {
            is_json: Some(false),
            ..Size::default()
        }
    }

    /// Takes the next part of the text; about how many bytes all of it takes by now. What is no object and no
    /// list takes none.
    pub fn add(&mut self, chunk: &[u8]) -> usize {
        if self.is_json.is_none() {
            let first = chunk.iter().find(|it| !it.is_ascii_whitespace());
            self.is_json = first.map(|it| matches!(it, b'{' | b'['));
        }
        if self.is_json != Some(true) {
            return 0;
        }
        for byte in chunk {
            match byte {
                _ if self.is_escaped => self.is_escaped = false,
                b'\\' => self.is_escaped = self.in_string,
                b'"' => self.in_string = !self.in_string,
                _ if self.in_string => {}
                b'{' => self.bytes += OBJECT_BYTES,
                b'[' => self.bytes += ARRAY_BYTES,
                b',' => self.bytes += VALUE_BYTES,
                _ => {}
            }
        }
        self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn string_content_is_ignored_at_any_chunk_boundary() {
        let text = br#" {"a\"{": ["{[,", 1], "b\\": 2}"#;
        let expected = OBJECT_BYTES + ARRAY_BYTES + 2 * VALUE_BYTES;
        for split in 0..text.len() {
            let mut size = Size::default();
            size.add(&text[..split]);
            assert_eq!(size.add(&text[split..]), expected, "{split}");
        }
        assert_eq!(Size::default().add(b"text {{{{,,,"), 0);
        assert_eq!(Size::for_non_json().add(b"\x0a{{{{,,,"), 0);
    }
}
