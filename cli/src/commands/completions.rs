//! What a shell and its machine get of this program: completions and manual pages, made of the same
//! definitions as the commands.

use crate::{Arguments, completion, output};
use anyhow::{Context as _, Result};
use clap::CommandFactory as _;
use clap_complete::Shell;
use std::{io::Write as _, path::Path, process::ExitCode};

/// Have `tepui complete` say what fits; a tab is between a word and what it is.
const BASH: &str = r#"_tepui() {
    local IFS=$'\n'
    COMPREPLY=($(tepui complete -- "${COMP_WORDS[@]:0:COMP_CWORD+1}" 2>/dev/null | cut -f 1))
}
complete -o default -F _tepui tepui"#;
/// The file of a command is loaded as a function when it is needed first, and then an answer is wanted.
const ZSH: &str = r#"#compdef tepui
_tepui() {
    local -a found
    found=("${(@f)$(tepui complete -- "${(@)words[1,CURRENT]}" 2>/dev/null | sed 's/:/\\:/g; s/\t/:/')}")
    if [[ -n "$found" ]]; then _describe tepui found; else _files; fi
}
if [[ "$funcstack[1]" == _tepui ]]; then _tepui "$@"; else compdef _tepui tepui; fi"#;
const FISH: &str =
    "complete -c tepui -f -a '(tepui complete -- (commandline -opc) (commandline -ct))'";

/// Prints what a shell needs to complete lines.
pub(crate) fn completions(shell: Shell) -> Result<ExitCode> {
    let own = match shell {
        Shell::Bash => BASH,
        Shell::Zsh => ZSH,
        Shell::Fish => FISH,
        // Others know commands and options, and no ids.
        _ => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut Arguments::command(), "tepui", &mut script);
            std::io::stdout().write_all(&script)?;
            return Ok(ExitCode::SUCCESS);
        }
    };
    output::line(format_args!("{own}"))?;
    Ok(ExitCode::SUCCESS)
}

/// Prints words that fit in the place of the last one.
pub(crate) async fn complete(words: &[String]) -> Result<ExitCode> {
    for found in completion::complete(words).await {
        output::line(format_args!("{}\t{}", found.word, found.about))?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Writes a page for each command.
pub(crate) fn manual(folder: &Path) -> Result<ExitCode> {
    let written = std::fs::create_dir_all(folder)
        .and_then(|()| clap_mangen::generate_to(Arguments::command(), folder));
    written.with_context(|| format!("{} cannot be written", folder.display()))?;
    Ok(ExitCode::SUCCESS)
}
