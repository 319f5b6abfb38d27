//! Templates of configuration files. Schedulers check their syntax, and agents render them.

use minijinja::{
    Environment, Error, ErrorKind, UndefinedBehavior, Value,
    machinery::{Token, tokenize},
    syntax::SyntaxConfig,
};
use std::collections::BTreeMap;

/// Maximum size of a rendered file: that of any secret volume.
const MAX_OUTPUT_BYTES: usize = 1 << 20;
/// A unit of fuel pays for one instruction or 64 bytes, so this limits both the time and, to about
/// 6 MB, the memory.
const FUEL: u64 = 100_000;
/// The stack that [`render`] needs. Values are printed and dropped recursively, and [`FUEL`] pays
/// for nesting a list some 60,000 levels deep. Ordinary templates touch only a few pages of it.
pub const RENDER_STACK_BYTES: usize = 256 << 20;
/// The compiler recurses once for each operator of an expression and for each `elif`, without a
/// limit of its own. These two keep it within the stack of any thread.
const MAX_TOKENS_PER_TAG: usize = 200;
const MAX_ELIF_TAGS: usize = 50;
/// Errors quote at most this many characters of the template.
const MAX_QUOTED_CHARS: usize = 80;

/// Checks the syntax of a template.
///
/// # Errors
/// Returns the line and the problem.
pub fn check(source: &str) -> Result<(), String> {
    check_depth(source)?;
    let environment = environment();
    let compiled = environment.template_from_str(source);
    compiled.map(drop).map_err(|it| describe(&it, source))
}

/// Renders a template. The calling thread needs a stack of [`RENDER_STACK_BYTES`].
///
/// # Errors
/// Returns the line and the problem, without the value of any variable or secret.
pub fn render(
    source: &str,
    env: &BTreeMap<String, String>,
    secrets: &BTreeMap<String, String>,
) -> Result<String, String> {
    check_depth(source)?;
    let context = [("env", env), ("secrets", secrets)];
    let context = context.map(|(name, values)| (name, Value::from_pairs(values)));
    let rendered = environment().render_str(source, Value::from_pairs(context));
    let text = rendered.map_err(|it| describe(&it, source))?;
    if text.len() > MAX_OUTPUT_BYTES {
        return Err(format!(
            "the rendered file has {} bytes: expected at most {MAX_OUTPUT_BYTES}",
            text.len()
        ));
    }
    Ok(text)
}

fn syntax() -> SyntaxConfig {
    let syntax = SyntaxConfig::builder().keep_trailing_newline(true).build();
    syntax.expect("the default delimiters are valid")
}

/// Templates have no name, so none is auto-escaped for its file extension.
fn environment<'a>() -> Environment<'a> {
    let mut environment = Environment::new();
    environment.set_syntax(syntax());
    environment.set_undefined_behavior(UndefinedBehavior::Strict);
    environment.set_fuel(Some(FUEL));
    // Makes errors name the undefined variable.
    environment.set_debug(true);
    environment
}

fn check_depth(source: &str) -> Result<(), String> {
    let (mut tokens_in_tag, mut elif_tags) = (0, 0);
    // The compiler stops at the same invalid token, and reports it.
    for (token, span) in tokenize(source, false, syntax()).map_while(Result::ok) {
        match token {
            Token::VariableStart | Token::BlockStart => tokens_in_tag = 0,
            Token::Ident("elif") => elif_tags += 1,
            _ => tokens_in_tag += 1,
        }
        let line = span.start_line;
        if tokens_in_tag > MAX_TOKENS_PER_TAG {
            return Err(format!(
                "line {line}: the tag has more than {MAX_TOKENS_PER_TAG} names, values and \
                 operators: split it with {{% set %}}"
            ));
        }
        if elif_tags > MAX_ELIF_TAGS {
            return Err(format!(
                "line {line}: more than {MAX_ELIF_TAGS} elif tags: look the value up in a map"
            ));
        }
    }
    Ok(())
}

fn describe(error: &Error, source: &str) -> String {
    let kind = error.kind();
    let problem = match (kind, error.detail()) {
        (ErrorKind::OutOfFuel, _) => {
            "the template needs too many steps or too much memory: shorten its loops".to_owned()
        }
        // These details are made of the template's text alone. Others may quote a value.
        (ErrorKind::UndefinedError, Some(detail)) => detail.to_owned(),
        (ErrorKind::SyntaxError, Some(detail)) => format!("{kind}: {detail}"),
        _ => match error.range().and_then(|it| source.get(it)) {
            Some(text) => format!("{kind} in `{text:.MAX_QUOTED_CHARS$}`"),
            None => kind.to_string(),
        },
    };
    match error.line() {
        Some(line) => format!("line {line}: {problem}"),
        None => problem,
    }
}
