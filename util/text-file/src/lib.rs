//! Reads the text files that people write: configuration, credentials and definitions.
//!
//! Every file that is given by a flag or to the CLI is read through this crate, so that the
//! editor and operating system that saved it make no difference. Only [`read`] does I/O.

mod encoding;
mod json;
mod json_file;
mod numbers;
mod pasted;
mod spelling;
mod values;

pub use encoding::{DecodeError, decode};
pub use json::strip_json_comments;
pub use json_file::{JsonError, JsonFile};
pub use numbers::number;
pub use pasted::pasted_character_hint;
pub use spelling::closest;
pub use values::{SecondValue, secret, single_value, strip_comment, value_lines, words};

use std::{io, path::Path};

/// Reads a file and [decodes](decode) it.
///
/// A file that is not text gives an [`io::ErrorKind::InvalidData`] error that wraps a
/// [`DecodeError`]. No error names the path.
pub fn read(path: &Path) -> io::Result<String> {
    decode(&std::fs::read(path)?).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}

/// Returns the trimmed lines with their numbers, counted from 1, except blank lines and lines that
/// start with `#`.
pub fn lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    (1..)
        .zip(text.lines().map(str::trim))
        .filter(|(_, line)| !line.is_empty() && !line.starts_with('#'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_keep_their_numbers_without_comments_and_blank_lines() {
        let found: Vec<_> = lines("# a\n\n one #1 \n\t# b\ntwo").collect();
        assert_eq!(found, [(3, "one #1"), (5, "two")]);
    }
}
