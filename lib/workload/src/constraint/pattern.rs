//! Regular expressions for LIKE and UNLIKE, with the semantics of Java's `matches` but in linear
//! time.
//!
//! Look-around, back-references and possessive quantifiers need backtracking, which can take
//! unbounded time, so they are rejected. All other syntax means the same as in Java: classes such
//! as `\d` match only ASCII.

use parking_lot::Mutex;
use regex::bytes::{Regex, RegexBuilder};
use std::{collections::BTreeMap, sync::Arc};
use tepui_model::{
    bounded_regex,
    truncate::{MAX_NAME, truncate_str},
};

/// Size limit of one compiled expression.
const MAX_COMPILED_BYTES: usize = 256 << 10;

/// Maximum number of compiled expressions in the cache.
const MAX_CACHED_PATTERNS: usize = 1_000;

/// A regular expression that must match the whole string.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConstraintPattern(Arc<str>);

/// Process-wide cache of compiled expressions. Even a short expression compiles to between 20 KB
/// and 500 KB, and many definitions use the same one, so only those in use are kept compiled.
static REGEX_CACHE: Mutex<BTreeMap<Arc<str>, Arc<Regex>>> = Mutex::new(BTreeMap::new());

/// Returns the cached regex for `expression`, compiling it on a miss. A full cache is cleared.
fn get_or_compile(
    expression: &Arc<str>,
    compile: impl FnOnce() -> Result<Regex, regex::Error>,
) -> Result<Arc<Regex>, regex::Error> {
    let cache = || REGEX_CACHE.lock();
    if let Some(cached) = cache().get(expression) {
        return Ok(cached.clone());
    }
    let regex = Arc::new(compile()?);
    let mut cache = cache();
    if cache.len() >= MAX_CACHED_PATTERNS {
        cache.clear();
    }
    cache.insert(expression.clone(), regex.clone());
    Ok(regex)
}

/// Compiles with Unicode disabled, since Unicode classes would match more than Java's do.
fn compile(expression: &str) -> Result<Regex, regex::Error> {
    let mut builder = RegexBuilder::new(expression);
    builder
        .unicode(false)
        .size_limit(MAX_COMPILED_BYTES)
        .build()
}

fn compile_anchored(expression: &str) -> Result<Regex, regex::Error> {
    compile(&format!(r"\A(?:{expression})\z"))
}

/// An invalid or unsupported regular expression.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the regular expression '{expression}' {reason}")]
pub struct PatternError {
    /// The expression.
    pub expression: String,
    /// The cause, phrased to follow the expression in the message.
    pub reason: String,
}

impl ConstraintPattern {
    /// Checks that a client's expression is cheap to compile: a short expression must not take
    /// long. Syntax errors are reported by [`ConstraintPattern::new`] instead.
    ///
    /// # Errors
    /// The expression is too long, repeats too much, or ignores case in a Unicode class.
    pub fn check_complexity(expression: &str) -> Result<(), PatternError> {
        bounded_regex::check_complexity(expression)
            .and_then(|()| bounded_regex::check_case_folding(expression, false))
            .map_err(|reason| PatternError {
                expression: truncate_str(expression, MAX_NAME).into_owned(),
                reason,
            })
    }

    /// Compiles an expression.
    ///
    /// # Errors
    /// The expression is malformed, cannot be matched in linear time, or exceeds the size limit.
    pub fn new(expression: &str) -> Result<ConstraintPattern, PatternError> {
        let fault = |fault: String| PatternError {
            expression: expression.to_owned(),
            reason: fault,
        };
        if let Some(unsupported) = find_unsupported_syntax(expression) {
            return Err(fault(format!("uses {unsupported}, which is not supported")));
        }
        let pattern = ConstraintPattern(expression.into());
        // Compile it unanchored first: `a)(b` would be well-formed inside the anchoring group.
        let checked = || compile(expression).and_then(|_| compile_anchored(expression));
        let compiled = get_or_compile(&pattern.0, checked);
        compiled.map(|_| pattern).map_err(|error| match error {
            regex::Error::CompiledTooBig(_) => fault("is too long".to_owned()),
            // The last line has the cause; the lines before it mark the position.
            other => {
                let text = other.to_string();
                let reason = text.lines().last().unwrap_or_default();
                fault(format!(
                    "is invalid: {}",
                    reason.trim_start_matches("error: ")
                ))
            }
        })
    }

    /// Returns whether the expression has a letter other than that of a class such as `\d`.
    pub(super) fn has_letter(&self) -> bool {
        let mut characters = self.0.chars();
        while let Some(character) = characters.next() {
            if character == '\\' {
                characters.next();
            } else if character.is_ascii_alphabetic() {
                return true;
            }
        }
        false
    }

    /// Returns whether the expression matches all of `text`.
    pub fn is_match(&self, text: &str) -> bool {
        let compiled = get_or_compile(&self.0, || compile_anchored(&self.0));
        // Compiling cannot fail here, since `new` has already done it once.
        compiled.is_ok_and(|it| it.is_match(text.as_bytes()))
    }
}

/// Returns the name of any Java-only syntax in `expression` that the regex crate would silently
/// misread or report with a confusing error.
fn find_unsupported_syntax(expression: &str) -> Option<&'static str> {
    let bytes = expression.as_bytes();
    let (mut offset, mut in_class) = (0, false);
    while offset < bytes.len() {
        let rest = &bytes[offset..];
        match (rest, in_class) {
            ([b'\\', b'1'..=b'9', ..], false) => return Some("a back-reference"),
            ([b'\\', b'Q', ..], _) => return Some("\\Q"),
            ([b'\\', ..], _) => offset += 1,
            ([b'[', ..], _) => in_class = true,
            ([b']', ..], _) => in_class = false,
            (_, true) => {}
            ([b'(', b'?', b'=' | b'!', ..] | [b'(', b'?', b'<', b'=' | b'!', ..], _) => {
                return Some("look-around");
            }
            ([b'*' | b'+' | b'?' | b'}', b'+', ..], _) => return Some("a possessive quantifier"),
            _ => {}
        }
        offset += 1;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn matches_whole_string_like_java() {
        for (expression, text, expected) in [
            ("node-[0-9]+", "node-12", true),
            ("node-[0-9]+", "my-node-12", false),
            ("a|b", "ab", false),
            ("slow|old", "old", true),
            (r"\d+", "\u{0661}", false),
            ("(?i)Rack", "rACK", true),
            ("(?i)k", "\u{212a}", false),
            ("(?i)\u{fc}", "\u{dc}", false),
            (r"10\.0\.[0-9&&[^5]]\.1", "10.0.4.1", true),
            (".*", "\u{fc}ber", true),
            ("", "", true),
        ] {
            let pattern = ConstraintPattern::new(expression).unwrap();
            assert_eq!(pattern.is_match(text), expected, "{expression} {text}");
        }
    }

    #[test]
    fn cache_is_bounded_and_evicted_patterns_still_match() {
        let new = |number: usize| ConstraintPattern::new(&format!("node-{number}")).unwrap();
        let all: Vec<ConstraintPattern> = (0..MAX_CACHED_PATTERNS + 10).map(new).collect();
        for (number, pattern) in all.iter().enumerate() {
            assert!(pattern.is_match(&format!("node-{number}")) && !pattern.is_match("node"));
        }
        assert!(REGEX_CACHE.lock().len() <= MAX_CACHED_PATTERNS);
    }

    #[test]
    fn errors_name_the_unsupported_syntax() {
        for (expression, reason) in [
            ("(?!prod).*", "look-around"),
            ("(?<=a)b", "look-around"),
            (r"(a)\1", "back-reference"),
            ("a*+b", "possessive"),
            (r"\Qa.b\E", r"\Q"),
            ("[", "unclosed"),
            ("*", "repetition"),
            ("a)(b", "unopened"),
            ("(a{999}){999}", "too long"),
        ] {
            let error = ConstraintPattern::new(expression).unwrap_err().to_string();
            assert!(error.contains(reason), "{error}");
        }
        assert!(ConstraintPattern::new(r"\p{L}").is_err());
        assert!(ConstraintPattern::check_complexity("(?iu)[a-z]").is_err());
        // The same characters are accepted when escaped or inside a class.
        for valid in [r"\(\?=", "[(?=]", r"a\++", "(?<name>a)"] {
            assert!(ConstraintPattern::new(valid).is_ok(), "{valid}");
        }
    }
}
