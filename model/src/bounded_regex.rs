//! Regular expressions that clients send.
//!
//! Who matches them does so in linear time and bounds what a compiled one takes. But a few bytes can stand for very many
//! (`(a|b){999}`), and a list of such expressions would keep whoever compiles it busy for minutes. So it is asked here first.

use regex_syntax::ast::{Ast, RepetitionKind, RepetitionRange, parse::Parser};

/// Bytes of an expression: a list of some hundred hosts.
const LONGEST: usize = 16 << 10;

/// Characters that an expression may stand for when it writes out what it repeats, and so many more for each byte of its own.
const WRITTEN_OUT: u64 = 300;
const WRITTEN_OUT_A_BYTE: u64 = 10;

/// Whether a client may send an expression. What cannot be read is for who compiles it to tell.
///
/// # Errors
/// It is too long, or repeats too much; as a predicate.
pub fn admit(expression: &str) -> Result<(), String> {
    let length = expression.len();
    if length > LONGEST {
        return Err(format!("has {length} bytes: expected at most {LONGEST}"));
    }
    let most = WRITTEN_OUT + WRITTEN_OUT_A_BYTE * length as u64;
    // Its depth is bounded.
    match Parser::new().parse(expression) {
        Ok(ast) if written_out(&ast) > most => Err(format!(
            "repeats too much: expected at most {most} characters in all"
        )),
        _ => Ok(()),
    }
}

/// How many characters an expression has when it writes out what it repeats.
fn written_out(ast: &Ast) -> u64 {
    let all = |of: &[Ast]| of.iter().map(written_out).fold(0, u64::saturating_add);
    match ast {
        Ast::Repetition(it) => {
            let times = match &it.op.kind {
                RepetitionKind::Range(
                    RepetitionRange::Exactly(most)
                    | RepetitionRange::AtLeast(most)
                    | RepetitionRange::Bounded(_, most),
                ) => u64::from(*most).max(1),
                _ => 1,
            };
            written_out(&it.ast).saturating_mul(times)
        }
        Ast::Group(it) => written_out(&it.ast),
        Ast::Alternation(it) => all(&it.asts),
        Ast::Concat(it) => all(&it.asts),
        _ => 1,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_short_takes_long() {
        let hosts: Vec<String> = (0..90)
            .map(|it| format!(r"host-{it}\.example\.com"))
            .collect();
        for (expression, is_admitted) in [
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
            assert_eq!(admit(expression).is_ok(), is_admitted, "{expression}");
        }
    }
}
