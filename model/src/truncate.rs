//! Texts from outside, cut to what people read.
//!
//! A name in an archive, an address that a framework gave, an answer of a server: they go into
//! messages, and messages are stored, replicated and sent again. So they are cut where they are
//! taken in.

use std::{
    borrow::Cow,
    fmt::{self, Write},
};

/// Bytes of the message of a status update.
pub const MAX_MESSAGE: usize = 16 << 10;
/// Bytes of a name within a message: more than the longest file name.
pub const MAX_NAME: usize = 300;
/// Bytes of a list of resources within a message: thousands of ports help nobody.
pub const MAX_LIST: usize = 2 << 10;

/// The beginning of a text and how long it is, when it has more than so many bytes.
pub fn cut(text: &str, most: usize) -> Cow<'_, str> {
    if text.len() <= most {
        return Cow::Borrowed(text);
    }
    let begin = &text[..text.floor_char_boundary(most)];
    Cow::Owned(format!("{begin}... ({} bytes)", text.len()))
}

/// The beginning of what is written of a value. The rest is not even made.
pub fn begin(value: impl fmt::Display, most: usize) -> String {
    struct Begin(String, usize);

    impl Write for Begin {
        fn write_str(&mut self, text: &str) -> fmt::Result {
            let room = self.1 - self.0.len();
            self.0.push_str(&text[..text.floor_char_boundary(room)]);
            match text.len() > room {
                true => Err(fmt::Error),
                false => Ok(()),
            }
        }
    }

    let mut begin = Begin(String::new(), most);
    let whole = write!(begin, "{value}");
    let mut text = begin.0;
    if whole.is_err() {
        text.push_str("...");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_not_told_is_not_made() {
        struct Endless;
        impl fmt::Display for Endless {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                loop {
                    f.write_str("aé")?;
                }
            }
        }
        assert_eq!(begin(Endless, 5), "aéa...");
        assert_eq!(begin("short", 5), "short");
    }

    #[test]
    fn long_texts_say_how_long_they_are() {
        assert_eq!(cut("short", 5), "short");
        assert_eq!(cut("longer", 4), "long... (6 bytes)");
        assert_eq!(cut("aéé", 2), "a... (5 bytes)");
        assert_eq!(cut("é", 0), "... (2 bytes)");
    }
}
