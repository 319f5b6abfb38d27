//! Reads the `#SBATCH` lines of a script.

use super::options::BatchOptions;
use clap::{
    Parser,
    error::{ContextKind, ErrorKind},
};
use tepui_text_file::pasted_character_hint;

const PREFIX: &str = "#SBATCH";
/// What starts the lines for other batch systems.
const FOREIGN_PREFIXES: [&str; 3] = ["#PBS ", "#BSUB ", "#$ -"];

#[derive(Parser)]
#[command(
    no_binary_name = true,
    args_override_self = true,
    disable_help_flag = true
)]
struct Line {
    #[command(flatten)]
    options: BatchOptions,
}

/// What a script asks for.
#[derive(Debug, Default)]
pub(super) struct Directives {
    pub options: BatchOptions,
    /// About the lines that look like directives, and are none.
    pub warnings: Vec<String>,
}

/// Why a script cannot be read. The message follows the name of its file.
#[derive(Debug, thiserror::Error)]
pub(super) enum ScriptError {
    #[error("starts with a byte order mark; save it as UTF-8 without one")]
    ByteOrderMark,
    #[error("must start with a line such as #!/bin/bash")]
    NoInterpreter,
    #[error("has Windows line ends, which its shell cannot read; run dos2unix")]
    WindowsLineEnds,
    #[error("line {0} has stray characters before {PREFIX}; remove them")]
    StrayCharacters(usize),
    #[error("line {0} is for another batch system; write it with #SBATCH")]
    OtherBatchSystem(usize),
    #[error("line {0}: {1}")]
    Directive(usize, DirectiveError),
}

/// What is wrong with the text after `#SBATCH`.
#[derive(Debug, thiserror::Error)]
pub(super) enum DirectiveError {
    #[error("{0} is not supported; remove it, or see `tepui submit --help`")]
    UnknownOption(String),
    #[error("'{0}' is no option; write NAME=VALUE without spaces, and # before a comment")]
    StrayWord(String),
    #[error("{}", first_line(.0))]
    Value(clap::Error),
    #[error("a directive cannot go on in the next line")]
    Continued,
    #[error("{0:?}: {1}")]
    PastedCharacter(char, &'static str),
    #[error("a quote is not closed")]
    OpenQuote,
}

fn first_line(error: &clap::Error) -> String {
    let message = error.to_string();
    let first = message.lines().next().unwrap_or_default();
    first.trim_start_matches("error: ").to_owned()
}

/// Reads the lines before the first command, as `sbatch` does.
///
/// # Errors
/// Names the line and what is wrong with it.
pub(super) fn read(script: &str) -> Result<Directives, ScriptError> {
    if script.starts_with('\u{feff}') {
        return Err(ScriptError::ByteOrderMark);
    }
    if !script.starts_with("#!") {
        return Err(ScriptError::NoInterpreter);
    }
    if script.contains("\r\n")
        || script
            .lines()
            .next()
            .is_some_and(|line| line.contains('\r'))
    {
        return Err(ScriptError::WindowsLineEnds);
    }
    let (mut directives, mut is_header) = (Directives::default(), true);
    let has_own = script.lines().any(|line| line.starts_with(PREFIX));
    for (number, line) in (1..).zip(script.lines()) {
        let trimmed = line.trim_start_matches([' ', '\t']);
        let start = line.trim_start().get(..PREFIX.len()).unwrap_or_default();
        let mut warn = |reason: &str| {
            let warning = format!("line {number} is ignored, as in Slurm: {reason}");
            directives.warnings.push(warning);
        };
        match line.strip_prefix(PREFIX) {
            Some(_) if !is_header => warn("it comes after the first command"),
            Some(rest) => {
                let options =
                    parse_line(rest).map_err(|problem| ScriptError::Directive(number, problem))?;
                directives.options = options.over(directives.options);
            }
            None if start.eq_ignore_ascii_case(PREFIX) => {
                warn("#SBATCH must be in capitals, at the start of the line");
            }
            None if line.contains(PREFIX) && line.starts_with(is_unusual) => {
                return Err(ScriptError::StrayCharacters(number));
            }
            None if is_header
                && !has_own
                && FOREIGN_PREFIXES
                    .iter()
                    .any(|prefix| line.starts_with(prefix)) =>
            {
                return Err(ScriptError::OtherBatchSystem(number));
            }
            None => is_header &= trimmed.is_empty() || trimmed.starts_with('#'),
        }
    }
    Ok(directives)
}

/// Returns whether a character, such as that of a colour code, can start neither a command nor a comment.
fn is_unusual(letter: char) -> bool {
    !letter.is_ascii_graphic() && !letter.is_ascii_whitespace()
}

fn parse_line(text: &str) -> Result<BatchOptions, DirectiveError> {
    let parsed = Line::try_parse_from(split(text)?);
    parsed.map(|line| line.options).map_err(|error| {
        let argument = error.get(ContextKind::InvalidArg).map(ToString::to_string);
        match (error.kind(), argument) {
            (ErrorKind::UnknownArgument, Some(option)) if option.starts_with('-') => {
                DirectiveError::UnknownOption(option)
            }
            (ErrorKind::UnknownArgument, Some(word)) => DirectiveError::StrayWord(word),
            _ => DirectiveError::Value(error),
        }
    })
}

/// Splits a line into words. Quotes and a backslash protect spaces, and `#` starts a comment.
fn split(text: &str) -> Result<Vec<String>, DirectiveError> {
    let (mut words, mut word, mut quote) = (Vec::new(), None::<String>, None);
    let mut letters = text.chars();
    while let Some(letter) = letters.next() {
        match (letter, quote) {
            ('\\', _) => {
                let escaped = letters.next().ok_or(DirectiveError::Continued)?;
                word.get_or_insert_default().push(escaped);
            }
            ('"' | '\'', None) => {
                quote = Some(letter);
                word.get_or_insert_default();
            }
            (_, Some(open)) if letter == open => quote = None,
            ('#', None) => break,
            (' ' | '\t', None) => words.extend(word.take()),
            _ => match pasted_character_hint(letter).filter(|_| quote.is_none()) {
                Some(hint) => return Err(DirectiveError::PastedCharacter(letter, hint)),
                None => word.get_or_insert_default().push(letter),
            },
        }
    }
    if quote.is_some() {
        return Err(DirectiveError::OpenQuote);
    }
    words.extend(word);
    Ok(words)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read_lines(lines: &str) -> Result<Directives, ScriptError> {
        read(&format!("#!/bin/bash\n{lines}\n"))
    }

    #[test]
    fn the_last_value_counts_and_comments_do_not() {
        let lines = "#SBATCH -J 'my #1 fit' -c2 # --mem=1\n\n# A comment.\n##SBATCH -n 9\n\
                     #SBATCH\t--mem-per-cpu 1G\n#SBATCH --mem=3G -p long -c 4";
        let Directives { options, warnings } = read_lines(lines).unwrap();
        assert_eq!(options.job_name.unwrap(), "my #1 fit");
        assert_eq!((options.cpus_per_task, options.ntasks), (Some(4), None));
        assert_eq!((options.mem, options.mem_per_cpu), (Some(3072.0), None));
        assert_eq!(options.ignored.0, ["partition"]);
        assert!(warnings.is_empty(), "{warnings:?}");
    }

    #[test]
    fn a_line_that_slurm_would_skip_is_skipped_with_a_warning() {
        for lines in ["set -e\n#SBATCH -c 4", "  #SBATCH -c 4", "#sbatch -c 4"] {
            let Directives { options, warnings } = read_lines(lines).unwrap();
            assert_eq!(
                (options.cpus_per_task, warnings.len()),
                (None, 1),
                "{lines}"
            );
        }
    }

    #[test]
    fn what_cannot_be_honoured_is_refused_by_name() {
        for (line, problem) in [
            (
                "#SBATCH --exclusive",
                "line 2: --exclusive is not supported",
            ),
            ("#SBATCH --mem=0", "'--mem <SIZE>': 0 would be"),
            ("#SBATCH --time = 10", "NAME=VALUE without spaces"),
            ("#SBATCH -J my fit", "'fit' is no option"),
            ("#SBATCH -J \"fit", "not closed"),
            ("#SBATCH -J \u{201c}fit\u{201d}", "line 2: '\u{201c}'"),
            ("#SBATCH \u{2013}mem=1G", "line 2: "),
            ("#SBATCH -c 4\r", "Windows line ends"),
            ("#PBS -l nodes=2", "another batch system"),
            ("\u{1b}[1m#SBATCH -c 4", "stray characters"),
        ] {
            let error = read_lines(line).unwrap_err().to_string();
            assert!(error.contains(problem), "{line}: {error}");
        }
    }
}
