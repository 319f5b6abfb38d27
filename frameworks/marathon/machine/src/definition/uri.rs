//! URI syntax validation, following Java's rules.

/// ASCII characters that are illegal in a URI, in addition to whitespace and control characters.
const ILLEGAL_CHARS: &str = "\"<>\\^`{|}";

/// Validates the syntax of a URI.
///
/// # Errors
/// Returns a message that describes the syntax error.
pub(crate) fn validate(uri: &str) -> Result<(), String> {
    let invalid = |error: &str| Err(format!("'{uri}' is not a valid URI: {error}"));
    let is_illegal = |it: char| it.is_whitespace() || it.is_control() || ILLEGAL_CHARS.contains(it);
    if let Some(illegal) = uri.chars().find(|it| is_illegal(*it)) {
        return invalid(&format!("illegal character {illegal:?}"));
    }
    let mut escapes = uri.split('%').skip(1);
    let is_hex = |it: &[u8]| it.iter().all(u8::is_ascii_hexdigit);
    if !escapes.all(|it| it.as_bytes().get(..2).is_some_and(is_hex)) {
        return invalid("% is not followed by two hexadecimal digits");
    }
    let head = uri.split(['/', '?', '#']).next().unwrap_or_default();
    let Some((scheme, _)) = head.split_once(':') else {
        return Ok(());
    };
    let is_scheme_char = |it: char| it.is_ascii_alphanumeric() || "+-.".contains(it);
    let starts_with_letter = scheme.starts_with(|it: char| it.is_ascii_alphabetic());
    if !starts_with_letter || !scheme.chars().all(is_scheme_char) {
        return invalid(&format!("'{scheme}' is not a valid scheme"));
    }
    match &uri[scheme.len() + 1..] {
        "" | "//" => invalid("nothing follows the scheme"),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::validate;

    #[test]
    fn accepts_valid_uris_and_rejects_invalid_ones() {
        for uri in [
            "",
            "x",
            "/a/b.tgz",
            "http://a.example.com/b%20c?d=é",
            "file:///a",
            "a:b",
        ] {
            assert_eq!(validate(uri), Ok(()), "{uri}");
        }
        for invalid in ["a b", "http://", "http:", "1:x", ":x", "a%2", "{{ url }}"] {
            assert!(validate(invalid).is_err(), "{invalid}");
        }
    }
}
