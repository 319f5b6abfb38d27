//! Finds the end of the plain part of a JSON string, eight bytes at a time.

/// Returns the index of the first quote, backslash or control character, or the length of `bytes`
/// if there is none.
#[inline]
pub(super) fn find_special(bytes: &[u8]) -> usize {
    let (words, tail) = bytes.as_chunks::<8>();
    for (index, word) in words.iter().enumerate() {
        let found = special_bytes(u64::from_le_bytes(*word));
        if found != 0 {
            return index * 8 + found.trailing_zeros() as usize / 8;
        }
    }
    let is_special = |it: &u8| matches!(it, ..0x20 | b'"' | b'\\');
    words.len() * 8 + tail.iter().position(is_special).unwrap_or(tail.len())
}

/// Tests eight bytes at once. The lowest set bit of the result is in the first special byte; higher
/// bits may be set by a borrow.
#[inline]
fn special_bytes(word: u64) -> u64 {
    let repeat = |byte: u8| u64::from_le_bytes([byte; 8]);
    let below = |word: u64, limit: u8| word.wrapping_sub(repeat(limit)) & !word;
    let equal = |byte: u8| below(word ^ repeat(byte), 1);
    (below(word, 0x20) | equal(b'"') | equal(b'\\')) & repeat(0x80)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_byte_is_classified_at_every_position() {
        for filler in [b' ', b'!', b'#', b']', 0x80, 0xff] {
            for byte in 0..=u8::MAX {
                let is_special = byte < 0x20 || byte == b'"' || byte == b'\\';
                for index in 0..19 {
                    let mut bytes = [filler; 19];
                    bytes[index] = byte;
                    let expected = if is_special { index } else { bytes.len() };
                    assert_eq!(find_special(&bytes), expected, "{bytes:?}");
                }
            }
        }
    }
}
