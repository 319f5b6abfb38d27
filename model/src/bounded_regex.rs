//! Regular expressions that clients send.
//!
//! Who matches them does so in linear time and bounds what a compiled one takes. But a few bytes can stand for very many
//! (`(a|b){999}`), and a list of such expressions would keep whoever compiles it busy for minutes. So it is asked here first.

use regex_syntax::ast::{Ast, RepetitionKind, RepetitionRange, parse::Parser};

/// Bytes of an expression: a list of some hundred hosts.
const MAX_PATTERN_BYTES: usize = 16 << 10;

/// Characters that an expression may stand for when it writes out what it repeats, and so many more for each byte of its own.
const BASE_EXPANDED_LEN: u64 = 300;
const EXPANDED_LEN_PER_BYTE: u64 = 10;

/// Whether a client may send an expression. What cannot be read is for who compiles it to tell.
///
/// # Errors
/// It is too long, or repeats too much; as a predicate.
pub fn check_complexity(pattern: &str) -> Result<(), String> {
    let length = pattern.len();
    if length > MAX_PATTERN_BYTES {
        return Err(format!(
            "has {length} bytes: expected at most {MAX_PATTERN_BYTES}"
        ));
    }
    let max_expanded_len = BASE_EXPANDED_LEN + EXPANDED_LEN_PER_BYTE * length as u64;
    // Its depth is bounded.
    match Parser::new().parse(pattern) {
        Ok(ast) if expanded_len(&ast) > max_expanded_len => Err(format!(
            "has too many repetitions: expected at most {max_expanded_len} characters when \
             expanded"
        )),
        _ => Ok(()),
    }
}

/// How many characters an expression has when it writes out what it repeats.
fn expanded_len(ast: &Ast) -> u64 {
    let total_len = |nodes: &[Ast]| nodes.iter().map(expanded_len).fold(0, u64::saturating_add);
    match ast {
        Ast::Repetition(it) => {
            let repeat_count = match &it.op.kind {
                RepetitionKind::Range(
                    RepetitionRange::Exactly(count)
                    | RepetitionRange::AtLeast(count)
                    | RepetitionRange::Bounded(_, count),
                ) => u64::from(*count).max(1),
                _ => 1,
            };
            expanded_len(&it.ast).saturating_mul(repeat_count)
        }
        Ast::Group(it) => expanded_len(&it.ast),
        Ast::Alternation(it) => total_len(&it.asts),
        Ast::Concat(it) => total_len(&it.asts),
        _ => 1,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_long_or_highly_repetitive_patterns() {
        let hosts: Vec<String> = (0..90)
            .map(|it| format!(r"host-{it}\.example\.com"))
            .collect();
        for (pattern, is_accepted) in [
            ("node-[0-9]+", true),
            ("[a-z0-9][a-z0-9-]{1,62}", true),
            (r"([0-9]{1,3}\.){3}[0-9]{1,3}", true),
            (&hosts.join("|"), true),
            ("(a|b){999}", false),
            ("((.{9}){9}){9,}", false),
            ("(((a{4294967295}){4294967295}){4294967295}){9}", false),
            (&r"\w".repeat(10_000), false),
            // Somebody else says what is wrong.
            ("(a{999", true),
        ] {
            assert_eq!(check_complexity(pattern).is_ok(), is_accepted, "{pattern}");
        }
    }
}
