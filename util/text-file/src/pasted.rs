//! Characters that come along when text is pasted from a web page or a chat.

/// Returns the remedy if a syntax error is at such a character.
pub fn pasted_character_hint(character: char) -> Option<&'static str> {
    match character {
        '`' => Some("remove the Markdown code fence"),
        '\u{2018}'..='\u{201f}' => Some("strings need straight double quotes (\")"),
        '\u{a0}' => Some("replace the no-break space with a space"),
        _ => None,
    }
}
