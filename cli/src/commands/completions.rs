//! What a shell and its machine get of this program: completions and manual pages, made of the same
//! definitions as the commands.

use crate::{Cli, completion, output};
use anyhow::{Context as _, Result};
use clap::CommandFactory as _;
use clap_complete::Shell;
use std::{io::Write as _, path::Path, process::ExitCode};

/// Have `tepui complete` say what fits; a tab is between a word and what it is.
const BASH_SCRIPT: &str = r#"_tepui() {
    local IFS=$'\n'
    COMPREPLY=($(tepui complete -- "${COMP_WORDS[@]:0:COMP_CWORD+1}" 2>/dev/null | cut -f 1))
}
complete -o default -F _tepui tepui"#;
/// The file of a command is loaded as a function when it is needed first, and then an answer is wanted.
const ZSH_SCRIPT: &str = r#"#compdef tepui
_tepui() {
    local -a found
    found=("${(@f)$(tepui complete -- "${(@)words[1,CURRENT]}" 2>/dev/null | sed 's/:/\\:/g; s/\t/:/')}")
    if [[ -n "$found" ]]; then _describe tepui found; else _files; fi
}
if [[ "$funcstack[1]" == _tepui ]]; then _tepui "$@"; else compdef _tepui tepui; fi"#;
const FISH_SCRIPT: &str =
    "complete -c tepui -f -a '(tepui complete -- (commandline -opc) (commandline -ct))'";

/// Prints what a shell needs to complete lines.
pub(crate) fn print_script(shell: Shell) -> Result<ExitCode> {
    let dynamic_script = match shell {
        Shell::Bash => BASH_SCRIPT,
        Shell::Zsh => ZSH_SCRIPT,
        Shell::Fish => FISH_SCRIPT,
        // Others know commands and options, and no ids.
        _ => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut Cli::command(), "tepui", &mut script);
            std::io::stdout().write_all(&script)?;
            return Ok(ExitCode::SUCCESS);
        }
    };
    output::print_line(format_args!("{dynamic_script}"))?;
    Ok(ExitCode::SUCCESS)
}

/// Prints words that fit in the place of the last one.
pub(crate) async fn print_candidates(words: &[String]) -> Result<ExitCode> {
    for candidate in completion::complete(words).await {
        output::print_line(format_args!(
            "{}\t{}",
            candidate.word, candidate.description
        ))?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Writes a page for each command.
pub(crate) fn write_man_pages(dir: &Path) -> Result<ExitCode> {
    let result =
        std::fs::create_dir_all(dir).and_then(|()| clap_mangen::generate_to(Cli::command(), dir));
    result.with_context(|| format!("cannot write man pages to {}", dir.display()))?;
    Ok(ExitCode::SUCCESS)
}
