//! The tail of a task's output, as stored in its run record.

use anstream::adapter::strip_str;

/// Maximum number of output bytes stored per attempt: about ten lines.
pub const MAX_OUTPUT_TAIL_BYTES: usize = 1000;

/// Returns the tail of `output` as plain text. Strips ANSI escapes, and keeps only the final
/// version of a line that was overwritten with `\r`.
pub(super) fn sanitize_tail(output: &[u8]) -> String {
    let start = output.len().saturating_sub(MAX_OUTPUT_TAIL_BYTES);
    let text = String::from_utf8_lossy(&output[start..]);
    // Truncation may have split a multi-byte character.
    let text = text.trim_start_matches(char::REPLACEMENT_CHARACTER);
    let text = strip_str(text).to_string();
    let visible_part = |line: &str| {
        let line = line.trim_end();
        line.rsplit('\r').next().unwrap_or_default().to_owned()
    };
    let lines: Vec<String> = text.lines().map(visible_part).collect();
    lines.join("\n").trim_matches('\n').to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn output_tail_is_sanitized_and_truncated() {
        for (output, expected) in [
            (&b""[..], ""),
            (b"one\n\ntwo\r\n\n", "one\n\ntwo"),
            (b"\x1b[31mred\x1b[0m \x07bell\x00\n", "red bell"),
            (b" 10 %\r 20 %\r100 %\ndone", "100 %\ndone"),
            (b"\x9f\x98\x80 caf\xc3\xa9 \xff", " caf\u{e9} \u{fffd}"),
        ] {
            assert_eq!(sanitize_tail(output), expected, "{output:?}");
        }
        let long = [b'a'; 3000];
        assert_eq!(sanitize_tail(&long).len(), MAX_OUTPUT_TAIL_BYTES);
    }
}
