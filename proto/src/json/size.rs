//! Streaming estimate of the memory that a JSON text will take once it is parsed into values.

/// Bytes per non-empty object: one B-tree node, with capacity for eleven entries.
const OBJECT_BYTES: usize = 640;
/// Bytes per array: initial capacity for four values.
const ARRAY_BYTES: usize = 128;
/// Bytes per additional value, including its key and spare capacity.
const VALUE_BYTES: usize = 128;

/// The running memory estimate of a JSON text that arrives in chunks.
#[derive(Debug, Default)]
pub struct Size {
    bytes: usize,
    /// Whether the text starts with an object or array; `None` until its first non-whitespace byte.
    is_json: Option<bool>,
    in_string: bool,
    is_escaped: bool,
}

impl Size {
    /// Returns an estimator for a body that is known not to be JSON. Its estimate is always 0.
    #[must_use]
    pub fn for_non_json() -> Size {
        Size {
            is_json: Some(false),
            ..Size::default()
        }
    }

    /// Adds the next chunk and returns the estimated bytes for the text so far. Returns 0 if the
    /// text does not start with an object or array.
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
