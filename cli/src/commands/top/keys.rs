//! Reads and decodes key presses from a terminal in raw mode. The event reader of crossterm is not
//! used, because it spins once its terminal has closed.

use std::io::Read as _;
use tokio::sync::mpsc;

/// Number of key presses buffered while the screen is being drawn.
const KEY_BUFFER_SIZE: usize = 64;

/// A key that `tepui top` recognizes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum KeyPress {
    Char(char),
    Enter,
    Escape,
    Backspace,
    Up,
    Down,
    PageUp,
    PageDown,
    Home,
    End,
    /// Ctrl-C, which does not raise SIGINT in raw mode.
    Interrupt,
}

/// Reads key presses on a dedicated thread, because reading the terminal blocks. The channel closes
/// when the terminal does.
pub(super) fn spawn_reader() -> mpsc::Receiver<KeyPress> {
    let (sender, receiver) = mpsc::channel(KEY_BUFFER_SIZE);
    std::thread::spawn(move || {
        let mut bytes = [0; 256];
        while let Ok(count @ 1..) = std::io::stdin().lock().read(&mut bytes) {
            for key in parse_keys(&bytes[..count]) {
                if sender.blocking_send(key).is_err() {
                    return;
                }
            }
        }
    });
    receiver
}

/// Escape sequences that terminals send for navigation keys.
const ESCAPE_SEQUENCES: [(&str, KeyPress); 14] = [
    ("\x1b[A", KeyPress::Up),
    ("\x1bOA", KeyPress::Up),
    ("\x1b[B", KeyPress::Down),
    ("\x1bOB", KeyPress::Down),
    ("\x1b[5~", KeyPress::PageUp),
    ("\x1b[6~", KeyPress::PageDown),
    ("\x1b[H", KeyPress::Home),
    ("\x1bOH", KeyPress::Home),
    ("\x1b[1~", KeyPress::Home),
    ("\x1b[7~", KeyPress::Home),
    ("\x1b[F", KeyPress::End),
    ("\x1bOF", KeyPress::End),
    ("\x1b[4~", KeyPress::End),
    ("\x1b[8~", KeyPress::End),
];

/// Decodes the bytes of one read. An ESC byte that starts no sequence is the Escape key.
fn parse_keys(bytes: &[u8]) -> Vec<KeyPress> {
    let text = String::from_utf8_lossy(bytes);
    let mut rest = text.as_ref();
    let mut keys = Vec::new();
    while let Some(ch) = rest.chars().next() {
        if let Some((sequence, key)) = ESCAPE_SEQUENCES.iter().find(|(it, _)| rest.starts_with(it))
        {
            keys.push(*key);
            rest = &rest[sequence.len()..];
            continue;
        }
        rest = &rest[ch.len_utf8()..];
        match ch {
            '\x1b' if rest.starts_with(['[', 'O']) => {
                // Skip an unknown escape sequence up to its final character.
                let end = rest[1..].find(|it: char| it.is_ascii_alphabetic() || it == '~');
                rest = end.map_or("", |at| &rest[at + 2..]);
            }
            '\x1b' => keys.push(KeyPress::Escape),
            '\r' | '\n' => keys.push(KeyPress::Enter),
            '\x08' | '\x7f' => keys.push(KeyPress::Backspace),
            '\x03' => keys.push(KeyPress::Interrupt),
            ch if ch.is_control() => {}
            ch => keys.push(KeyPress::Char(ch)),
        }
    }
    keys
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_characters_and_escape_sequences() {
        use KeyPress::{Backspace, Char, Down, Enter, Escape, Interrupt, PageUp};
        for (bytes, expected) in [
            ("jé", &[Char('j'), Char('é')][..]),
            ("\x1b[B\x1b[5~q", &[Down, PageUp, Char('q')]),
            ("\x1b", &[Escape]),
            // F5 and Ctrl-Right are ignored.
            ("\x1b[15~\x1b[1;5Cx", &[Char('x')]),
            ("\r\x7f\x03\t", &[Enter, Backspace, Interrupt]),
        ] {
            assert_eq!(parse_keys(bytes.as_bytes()), expected, "{bytes:?}");
        }
    }
}
