//! Complexity limits for regular expressions supplied by clients.
//!
//! The regex engines match in linear time and limit the size of a compiled pattern. However, a
//! short pattern can expand enormously (`(a|b){999}`), and compiling a list of such patterns could
//! take minutes. Callers therefore check a pattern here before compiling it.

use regex_syntax::ast::{Ast, Flag, Flags, RepetitionKind, RepetitionRange, parse::Parser};

/// Maximum pattern length, enough for a list of several hundred host names.
const MAX_PATTERN_BYTES: usize = 16 << 10;

/// Base limit on a pattern's length with all repetitions expanded. Each byte of the pattern raises
/// the limit by [`EXPANDED_LEN_PER_BYTE`].
const BASE_EXPANDED_LEN: u64 = 300;
const EXPANDED_LEN_PER_BYTE: u64 = 10;

/// Checks that a client's pattern is within the complexity limits. Syntax errors are left for the
/// regex compiler to report.
///
/// # Errors
/// Fails if the pattern is too long or expands too much. The message is phrased to follow the
/// pattern in a sentence.
pub fn check_complexity(pattern: &str) -> Result<(), String> {
    let length = pattern.len();
    if length > MAX_PATTERN_BYTES {
        return Err(format!(
            "has {length} bytes: expected at most {MAX_PATTERN_BYTES}"
        ));
    }
    let max_expanded_len = BASE_EXPANDED_LEN + EXPANDED_LEN_PER_BYTE * length as u64;
    // The parser limits nesting depth, so the recursion is bounded.
    match Parser::new().parse(pattern) {
        Ok(ast) if expanded_len(&ast) > max_expanded_len => Err(format!(
            "has too many repetitions: expected at most {max_expanded_len} characters when \
             expanded"
        )),
        _ => Ok(()),
    }
}

/// Rejects Unicode classes that ignore case. Compiling one looks up each of its characters, of
/// which there can be a million. `is_unicode` is the mode in which the pattern starts.
///
/// # Errors
/// The message is phrased to follow the pattern in a sentence.
pub fn check_case_folding(pattern: &str, is_unicode: bool) -> Result<(), String> {
    let mut mode = Mode {
        is_unicode,
        ignores_case: false,
    };
    match Parser::new().parse(pattern) {
        Ok(ast) if folds_unicode_class(&ast, &mut mode) => {
            Err("ignores case in a Unicode class: list both cases instead".to_owned())
        }
        _ => Ok(()),
    }
}

/// The flags `u` and `i`, which last until the end of the enclosing group.
#[derive(Clone, Copy)]
struct Mode {
    is_unicode: bool,
    ignores_case: bool,
}

impl Mode {
    fn with(self, flags: &Flags) -> Mode {
        Mode {
            is_unicode: flags.flag_state(Flag::Unicode).unwrap_or(self.is_unicode),
            ignores_case: flags
                .flag_state(Flag::CaseInsensitive)
                .unwrap_or(self.ignores_case),
        }
    }
}

fn folds_unicode_class(ast: &Ast, mode: &mut Mode) -> bool {
    match ast {
        Ast::ClassBracketed(_) | Ast::ClassUnicode(_) => mode.is_unicode && mode.ignores_case,
        Ast::Flags(set) => {
            *mode = mode.with(&set.flags);
            false
        }
        Ast::Group(group) => {
            let mut inner = group.flags().map_or(*mode, |flags| mode.with(flags));
            folds_unicode_class(&group.ast, &mut inner)
        }
        Ast::Repetition(repetition) => folds_unicode_class(&repetition.ast, mode),
        Ast::Alternation(list) => list.asts.iter().any(|ast| folds_unicode_class(ast, mode)),
        Ast::Concat(list) => list.asts.iter().any(|ast| folds_unicode_class(ast, mode)),
        _ => false,
    }
}

/// Returns the number of characters in a pattern with all repetitions expanded.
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
    fn rejects_only_classes_that_are_unicode_and_ignore_case() {
        for (pattern, is_unicode, is_accepted) in [
            ("(?i)[a-z]", false, true),
            ("(?i)[a-z]", true, false),
            (r"(?iu)a|(\p{Any})+", false, false),
            ("(?u)(?i:[a-z])", false, false),
            ("((?i)a)[a-z]", true, true),
            ("(?i-u:[a-z])[a-z]", true, true),
            (r"(?i)a\w", true, true),
        ] {
            assert_eq!(
                check_case_folding(pattern, is_unicode).is_ok(),
                is_accepted,
                "{pattern}"
            );
        }
    }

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
            // Syntax errors are reported by the regex compiler.
            ("(a{999", true),
        ] {
            assert_eq!(check_complexity(pattern).is_ok(), is_accepted, "{pattern}");
        }
    }
}
