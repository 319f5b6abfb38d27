//! Dynamic shell completion: commands and options come from the clap definitions, and IDs from the
//! cluster.
//!
//! The shell runs this program for every completion request, so a lookup that is not fast is
//! abandoned.

use crate::{
    Cli,
    context::{ConnectionOptions, GlobalOptions},
    contexts,
    credentials::CredentialOptions,
    lists::{
        columns::{AGENTS, FRAMEWORKS, ListSpec, ROLES, TASKS, format_field},
        pages::{ListQuery, Paginator, quote_value},
    },
    tls,
};
use anyhow::Result;
use clap::{Arg, Command, CommandFactory as _};
use std::time::Duration;
use tepui_operator_api::text;

/// Timeout for fetching IDs from the cluster, short enough for interactive typing.
const LOOKUP_TIMEOUT: Duration = Duration::from_millis(300);
/// Maximum number of IDs to fetch.
const MAX_CANDIDATES: usize = 200;

/// A completion candidate and its description.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Completion {
    pub(crate) word: String,
    pub(crate) description: String,
}

impl Completion {
    fn new(word: impl Into<String>, description: impl Into<String>) -> Completion {
        Completion {
            word: word.into(),
            description: description.into(),
        }
    }
}

/// What the command line accepts at the position of the last word.
#[derive(Debug)]
struct CompletionPosition<'a> {
    /// The option or positional argument whose value is being completed.
    value_of: Option<&'a Arg>,
    /// The command whose subcommands and options are candidates.
    command: &'a Command,
    /// Whether a subcommand is allowed here.
    accepts_subcommand: bool,
    /// The partially typed value. `prefix` is the part of the word before it, such as `--master=`.
    partial: &'a str,
    prefix: &'a str,
}

/// Finds the option that `word` names by its long name, visible alias or short name.
fn find_option<'a>(command: &'a Command, word: &str) -> Option<&'a Arg> {
    command
        .get_arguments()
        .find(|it| match word.strip_prefix("--") {
            Some(name) => {
                let aliases = it.get_visible_aliases().unwrap_or_default();
                it.get_long() == Some(name) || aliases.contains(&name)
            }
            None => it.get_short().is_some_and(|it| word.ends_with(it)),
        })
}

fn find_position<'a>(root: &'a Command, words: &'a [String]) -> Option<CompletionPosition<'a>> {
    let (last, words) = words.split_last()?;
    let (mut command, mut positional_count, mut pending_option, mut after_double_dash) =
        (root, 0, None, false);
    for word in words.iter().skip(1) {
        if pending_option.take().is_some() {
            continue;
        }
        match word.as_str() {
            "--" => after_double_dash = true,
            word if !after_double_dash && word.len() > 1 && word.starts_with('-') => {
                let expects_value =
                    |it: &&Arg| it.get_action().takes_values() && !word.contains('=');
                pending_option = find_option(command, word).filter(expects_value);
            }
            word => match command
                .find_subcommand(word)
                .filter(|_| positional_count == 0 && !after_double_dash)
            {
                Some(subcommand) => command = subcommand,
                None => positional_count += 1,
            },
        }
    }
    let assignment = last
        .split_once('=')
        .filter(|_| last.starts_with("--") && !after_double_dash);
    if let Some((name, partial)) = assignment {
        return Some(CompletionPosition {
            value_of: find_option(command, name),
            command,
            accepts_subcommand: false,
            partial,
            prefix: &last[..=name.len()],
        });
    }
    let arguments: Vec<&Arg> = command.get_positionals().collect();
    let is_variadic = |it: &&Arg| it.get_num_args().is_some_and(|it| it.max_values() > 1);
    // The last positional argument may take several values.
    let last_variadic = || arguments.last().copied().filter(is_variadic);
    let value = pending_option.or_else(|| {
        arguments
            .get(positional_count)
            .copied()
            .or_else(last_variadic)
    });
    Some(CompletionPosition {
        value_of: value.filter(|_| pending_option.is_some() || !last.starts_with('-')),
        command,
        accepts_subcommand: pending_option.is_none() && positional_count == 0 && !after_double_dash,
        partial: last,
        prefix: "",
    })
}

/// Returns the completions for the last word of a command line.
pub(crate) async fn complete(words: &[String]) -> Vec<Completion> {
    let words = rejoin_equals_signs(words);
    let mut root = Cli::command();
    root.build();
    let Some(position) = find_position(&root, &words) else {
        return Vec::new();
    };
    let mut candidates = Vec::new();
    if let Some(value) = position.value_of {
        candidates.extend(
            value
                .get_possible_values()
                .iter()
                .filter(|it| !it.is_hide_set())
                .map(|it| {
                    let description = it.get_help().map(ToString::to_string);
                    Completion::new(it.get_name(), description.unwrap_or_default())
                }),
        );
        let ids = complete_ids(
            value.get_id().as_str(),
            position.command.get_name(),
            position.partial,
            &words,
        );
        let result = tokio::time::timeout(LOOKUP_TIMEOUT, ids).await;
        // Ignore errors and timeouts, which cannot be displayed during completion.
        candidates.extend(result.ok().and_then(Result::ok).unwrap_or_default());
    }
    let description = |it: Option<&clap::builder::StyledStr>| {
        let text = it.map(ToString::to_string).unwrap_or_default();
        text.lines().next().unwrap_or_default().to_owned()
    };
    if position.accepts_subcommand && !position.partial.starts_with('-') {
        let subcommands = position
            .command
            .get_subcommands()
            .filter(|it| !it.is_hide_set());
        candidates.extend(
            subcommands.map(|it| Completion::new(it.get_name(), description(it.get_about()))),
        );
    }
    if position.partial.starts_with('-') && position.prefix.is_empty() {
        let options = position
            .command
            .get_arguments()
            .filter(|it| !it.is_hide_set());
        candidates.extend(options.filter_map(|it| {
            Some(Completion::new(
                format!("--{}", it.get_long()?),
                description(it.get_help()),
            ))
        }));
    }
    candidates.retain(|it| it.word.starts_with(position.partial));
    for it in &mut candidates {
        it.word.insert_str(0, position.prefix);
    }
    candidates
}

/// Undoes bash's splitting of `--master=m` into three words by dropping the `=`. Bash replaces only
/// the value, so the result is `--master m`.
fn rejoin_equals_signs(words: &[String]) -> Vec<String> {
    let mut joined: Vec<String> = Vec::new();
    let mut words = words.iter().peekable();
    while let Some(word) = words.next() {
        let is_option = joined
            .last()
            .is_some_and(|it| it.starts_with("--") && !it.contains('='));
        match (word.as_str(), words.peek().is_some()) {
            // Treat the next word as the value, as if separated by a space.
            ("=", true) if is_option => {}
            ("=", false) if is_option => joined.push(String::new()),
            _ => joined.push(word.clone()),
        }
    }
    joined
}

/// Returns IDs from the cluster, or names of saved contexts, depending on the clap ID of the
/// argument.
async fn complete_ids(
    argument: &str,
    command: &str,
    partial: &str,
    words: &[String],
) -> Result<Vec<Completion>> {
    let (list, description): (&'static ListSpec, [&str; 2]) = match argument {
        "task" | "tasks" | "anything" => (&TASKS, ["state", "host"]),
        "agent" | "agents" => (&AGENTS, ["state", "host"]),
        "framework" => (&FRAMEWORKS, ["state", "name"]),
        "role" => (&ROLES, ["frameworks", "tasks"]),
        "context" | "saved" => {
            let saved_contexts = contexts::load()?.all.into_iter();
            return Ok(saved_contexts
                .map(|(name, it)| Completion::new(name, it.masters))
                .collect());
        }
        _ => return Ok(Vec::new()),
    };
    let context = parse_global_options(words).resolve(None).await?;
    let live_filter = match command {
        // Read-only commands also accept terminated objects.
        "logs" | "show" | "status" => "",
        _ => list.live_filter,
    };
    let part = match partial {
        "" => String::new(),
        part => format!("{}~{}", list.id_field, quote_value(part)),
    };
    let query = ListQuery {
        path: list.path,
        filter: format!("{live_filter} {part}").trim().to_owned(),
        columns: [&[list.id_field], &description[..]].concat().join(","),
        ..ListQuery::default()
    };
    let rows = Paginator::new(context.api()?, query)
        .next_page(MAX_CANDIDATES)
        .await?;
    let candidates = rows.iter().map(|row| {
        let description = description.map(|it| format_field(row, it)).join(" ");
        Completion::new(text(row, list.id_field), description)
    });
    Ok(candidates.collect())
}

/// Extracts the connection options from an incomplete command line, which clap cannot parse.
fn parse_global_options(words: &[String]) -> GlobalOptions {
    let flag_or_env = |name: &str, variable: &str| {
        let index = words.iter().rposition(|it| {
            let rest = it.strip_prefix(name);
            rest.is_some_and(|it| it.is_empty() || it.starts_with('='))
        });
        let value = index.and_then(|index| match words[index].split_once('=') {
            Some((_, value)) => Some(value.to_owned()),
            None => words.get(index + 1).cloned(),
        });
        value.or_else(|| std::env::var(variable).ok())
    };
    GlobalOptions {
        master: flag_or_env("--master", "TEPUI_MASTER"),
        context: flag_or_env("--context", "TEPUI_CONTEXT"),
        access: ConnectionOptions {
            account: CredentialOptions::new(
                flag_or_env("--principal", "TEPUI_PRINCIPAL"),
                flag_or_env("--secret_file", "TEPUI_SECRET_FILE").map(Into::into),
            ),
            tls: tls::TlsOptions {
                ca: flag_or_env("--tls_ca_file", "TEPUI_TLS_CA_FILE").map(Into::into),
                certificate: flag_or_env("--tls_cert_file", "TEPUI_TLS_CERT_FILE").map(Into::into),
                key: flag_or_env("--tls_key_file", "TEPUI_TLS_KEY_FILE").map(Into::into),
            },
        },
        ..GlobalOptions::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(line: &str) -> Vec<String> {
        line.split(' ').map(str::to_owned).collect()
    }

    #[tokio::test]
    async fn completes_commands_options_and_values() {
        // Nothing listens on this port, and completion must not hang on it.
        let cluster = "tepui --master 127.0.0.1:1";
        for (line, expected) in [
            ("ag", &["agents", "agent"][..]),
            ("agent dr", &["drain"]),
            ("agent drain --gr", &["--grace"]),
            ("agent --mas", &["--master"]),
            ("wait task x --for=he", &["--for=healthy"]),
            ("wait task x --for he", &["healthy"]),
            ("wait task x --for = he", &["healthy"]),
            ("run -- ag", &[]),
            ("kill w", &[]),
        ] {
            let completions = complete(&words(&format!("{cluster} {line}"))).await;
            let completions: Vec<&str> = completions.iter().map(|it| it.word.as_str()).collect();
            assert_eq!(completions, expected, "{line}");
        }
    }

    #[test]
    fn finds_argument_at_cursor() {
        let mut root = Cli::command();
        root.build();
        for (line, expected) in [
            ("tepui kill a b", "tasks"),
            ("tepui -y logs -f ", "task"),
            ("tepui agent show ", "agent"),
            ("tepui run --role ", "role"),
            ("tepui --context ", "context"),
            ("tepui context use ", "saved"),
            ("tepui maintenance down a ", "agents"),
            ("tepui wait framework ", "framework"),
        ] {
            let words = words(line);
            let position = find_position(&root, &words).unwrap();
            let value = position.value_of.map(|it| it.get_id().as_str());
            assert_eq!(value, Some(expected), "{line}");
        }
    }

    #[test]
    fn reads_global_options_from_partial_line() {
        let options = parse_global_options(&words(
            "tepui --master=m1 logs --principal ops --context blue w",
        ));
        assert_eq!(options.master.as_deref(), Some("m1"));
        assert_eq!(options.context.as_deref(), Some("blue"));
        assert_eq!(options.access.account.principal.as_deref(), Some("ops"));
    }
}
