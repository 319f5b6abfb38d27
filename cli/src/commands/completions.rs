//! Shell completion scripts and man pages, generated from the clap definitions of the commands.

use crate::{Cli, completion, output};
use anyhow::{Context as _, Result};
use clap::CommandFactory as _;
use clap_complete::Shell;
use std::{io::Write as _, path::Path, process::ExitCode};

/// The scripts get their candidates from `tepui complete`, which prints each word and its
/// description separated by a tab.
const BASH_SCRIPT: &str = r#"_tepui() {
    local IFS=$'\n'
    COMPREPLY=($(tepui complete -- "${COMP_WORDS[@]:0:COMP_CWORD+1}" 2>/dev/null | cut -f 1))
}
complete -o default -F _tepui tepui"#;
/// zsh autoloads this file as a function on the first completion, and that call must already
/// produce candidates.
const ZSH_SCRIPT: &str = r#"#compdef tepui
_tepui() {
    local -a found
    found=("${(@f)$(tepui complete -- "${(@)words[1,CURRENT]}" 2>/dev/null | sed 's/:/\\:/g; s/\t/:/')}")
    if [[ -n "$found" ]]; then _describe tepui found; else _files; fi
}
if [[ "$funcstack[1]" == _tepui ]]; then _tepui "$@"; else compdef _tepui tepui; fi"#;
const FISH_SCRIPT: &str =
    "complete -c tepui -f -a '(tepui complete -- (commandline -opc) (commandline -ct))'";

/// Prints the completion script for `shell`.
pub(crate) fn print_script(shell: Shell) -> Result<ExitCode> {
    let dynamic_script = match shell {
        Shell::Bash => BASH_SCRIPT,
        Shell::Zsh => ZSH_SCRIPT,
        Shell::Fish => FISH_SCRIPT,
        // Other shells get a static script that completes commands and options, but not IDs.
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

/// Prints the completion candidates for the last word.
pub(crate) async fn print_candidates(words: &[String]) -> Result<ExitCode> {
    for candidate in completion::complete(words).await {
        output::print_line(format_args!(
            "{}\t{}",
            candidate.word, candidate.description
        ))?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Writes one man page per command to `dir`.
pub(crate) fn write_man_pages(dir: &Path) -> Result<ExitCode> {
    let result =
        std::fs::create_dir_all(dir).and_then(|()| clap_mangen::generate_to(Cli::command(), dir));
    result.with_context(|| format!("cannot write man pages to {}", dir.display()))?;
    Ok(ExitCode::SUCCESS)
}
