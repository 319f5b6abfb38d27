//! Truncation of untrusted strings for use in messages.
//!
//! Archive entry names, addresses supplied by frameworks and server responses end up in messages,
//! which are stored, replicated and resent. Such strings are therefore truncated where they enter
//! the system.

use std::{
    borrow::Cow,
    fmt::{self, Write},
};

/// Maximum length in bytes of a status update's message.
pub const MAX_MESSAGE: usize = 16 << 10;
/// Maximum length in bytes of a name within a message. Longer than any file name.
pub const MAX_NAME: usize = 300;
/// Maximum length in bytes of a resource list within a message, which could otherwise list
/// thousands of ports.
pub const MAX_LIST: usize = 2 << 10;

/// Truncates `text` to `max_bytes` and appends its original length. Shorter strings are returned
/// unchanged.
pub fn truncate_str(text: &str, max_bytes: usize) -> Cow<'_, str> {
    if text.len() <= max_bytes {
        return Cow::Borrowed(text);
    }
    let prefix = &text[..text.floor_char_boundary(max_bytes)];
    Cow::Owned(format!("{prefix}... ({} bytes)", text.len()))
}

/// Formats `value` up to `max_bytes` and appends `...` if it was truncated. The rest is never
/// formatted.
pub fn truncate_display(value: impl fmt::Display, max_bytes: usize) -> String {
    struct LimitedWriter(String, usize);

    impl Write for LimitedWriter {
        fn write_str(&mut self, text: &str) -> fmt::Result {
            let remaining = self.1 - self.0.len();
            self.0
                .push_str(&text[..text.floor_char_boundary(remaining)]);
            if text.len() > remaining {
                Err(fmt::Error)
            } else {
                Ok(())
            }
        }
    }

    let mut writer = LimitedWriter(String::new(), max_bytes);
    let result = write!(writer, "{value}");
    let mut text = writer.0;
    if result.is_err() {
        text.push_str("...");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn truncate_display_stops_formatting_at_the_limit() {
        struct InfiniteDisplay;
        impl fmt::Display for InfiniteDisplay {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                loop {
                    f.write_str("aé")?;
                }
            }
        }
        assert_eq!(truncate_display(InfiniteDisplay, 5), "aéa...");
        assert_eq!(truncate_display("short", 5), "short");
    }

    #[test]
    fn truncate_str_appends_the_original_length() {
        assert_eq!(truncate_str("short", 5), "short");
        assert_eq!(truncate_str("longer", 4), "long... (6 bytes)");
        assert_eq!(truncate_str("aéé", 2), "a... (5 bytes)");
        assert_eq!(truncate_str("é", 0), "... (2 bytes)");
    }
}
