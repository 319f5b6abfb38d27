//! The rest of a line that somebody types: commands and options of the same definitions that parse it, and
//! ids from the cluster.
//!
//! The shell asks this program again with every key: an answer that does not come at once is none.

use crate::{
    Arguments,
    credentials::Account,
    context::{Access, Global},
    contexts,
    lists::{
        columns::{AGENTS, FRAMEWORKS, List, ROLES, TASKS, plain},
        pages::{Pages, Question, quoted},
    },
    tls,
};
use anyhow::Result;
use clap::{Arg, Command, CommandFactory as _};
use std::time::Duration;
use tepui_operator_api::text;

/// What somebody who types bears to wait.
const PATIENCE: Duration = Duration::from_millis(300);
/// More than that nobody reads.
const MOST: usize = 200;

/// A word that fits, and what it is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Candidate {
    pub(crate) word: String,
    pub(crate) about: String,
}

impl Candidate {
    fn new(word: impl Into<String>, about: impl Into<String>) -> Candidate {
        Candidate {
            word: word.into(),
            about: about.into(),
        }
    }
}

/// What may stand in the place of the last word.
#[derive(Debug)]
struct Place<'a> {
    /// A value of this option or argument.
    value: Option<&'a Arg>,
    /// The command whose verbs or options may come.
    command: &'a Command,
    /// Whether a verb may.
    takes_verb: bool,
    /// What is there of the word, and what stands before it in the same one: `--master=`.
    begun: &'a str,
    before: &'a str,
}

/// An option by its name as it is typed.
fn option<'a>(command: &'a Command, word: &str) -> Option<&'a Arg> {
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

fn place<'a>(root: &'a Command, words: &'a [String]) -> Option<Place<'a>> {
    let (last, words) = words.split_last()?;
    let (mut command, mut plain, mut open, mut only_plain) = (root, 0, None, false);
    for word in words.iter().skip(1) {
        if open.take().is_some() {
            continue;
        }
        match word.as_str() {
            "--" => only_plain = true,
            word if !only_plain && word.len() > 1 && word.starts_with('-') => {
                let takes = |it: &&Arg| it.get_action().takes_values() && !word.contains('=');
                open = option(command, word).filter(takes);
            }
            word => match command
                .find_subcommand(word)
                .filter(|_| plain == 0 && !only_plain)
            {
                Some(verb) => command = verb,
                None => plain += 1,
            },
        }
    }
    let said = last
        .split_once('=')
        .filter(|_| last.starts_with("--") && !only_plain);
    if let Some((name, begun)) = said {
        return Some(Place {
            value: option(command, name),
            command,
            takes_verb: false,
            begun,
            before: &last[..=name.len()],
        });
    }
    let arguments: Vec<&Arg> = command.get_positionals().collect();
    let is_several = |it: &&Arg| it.get_num_args().is_some_and(|it| it.max_values() > 1);
    // The last one may be there several times.
    let last_one = || arguments.last().copied().filter(is_several);
    let value = open.or_else(|| arguments.get(plain).copied().or_else(last_one));
    Some(Place {
        value: value.filter(|_| open.is_some() || !last.starts_with('-')),
        command,
        takes_verb: open.is_none() && plain == 0 && !only_plain,
        begun: last,
        before: "",
    })
}

/// Words that fit in the place of the last one of a line.
pub(crate) async fn complete(words: &[String]) -> Vec<Candidate> {
    let words = joined(words);
    let mut root = Arguments::command();
    root.build();
    let Some(place) = place(&root, &words) else {
        return Vec::new();
    };
    let mut all = Vec::new();
    if let Some(value) = place.value {
        all.extend(
            value
                .get_possible_values()
                .iter()
                .filter(|it| !it.is_hide_set())
                .map(|it| {
                    let about = it.get_help().map(ToString::to_string);
                    Candidate::new(it.get_name(), about.unwrap_or_default())
                }),
        );
        let ids = ids(
            value.get_id().as_str(),
            place.command.get_name(),
            place.begun,
            &words,
        );
        let found = tokio::time::timeout(PATIENCE, ids).await;
        // Nothing to offer, whatever the reason: there is no place for it on this line.
        all.extend(found.ok().and_then(Result::ok).unwrap_or_default());
    }
    let about = |it: Option<&clap::builder::StyledStr>| {
        let text = it.map(ToString::to_string).unwrap_or_default();
        text.lines().next().unwrap_or_default().to_owned()
    };
    if place.takes_verb && !place.begun.starts_with('-') {
        let verbs = place
            .command
            .get_subcommands()
            .filter(|it| !it.is_hide_set());
        all.extend(verbs.map(|it| Candidate::new(it.get_name(), about(it.get_about()))));
    }
    if place.begun.starts_with('-') && place.before.is_empty() {
        let options = place.command.get_arguments().filter(|it| !it.is_hide_set());
        all.extend(options.filter_map(|it| {
            Some(Candidate::new(
                format!("--{}", it.get_long()?),
                about(it.get_help()),
            ))
        }));
    }
    all.retain(|it| it.word.starts_with(place.begun));
    for it in &mut all {
        it.word.insert_str(0, place.before);
    }
    all
}

/// bash cuts `--master=m` into three words: puts them together, except where it wants only the last.
fn joined(words: &[String]) -> Vec<String> {
    let mut all: Vec<String> = Vec::new();
    let mut words = words.iter().peekable();
    while let Some(word) = words.next() {
        let is_option = all
            .last()
            .is_some_and(|it| it.starts_with("--") && !it.contains('='));
        match (word.as_str(), words.peek().is_some()) {
            // Its value is the next word, as if there were a space.
            ("=", true) if is_option => {}
            ("=", false) if is_option => all.push(String::new()),
            _ => all.push(word.clone()),
        }
    }
    all
}

/// Names from the cluster, or of saved contexts, for an argument that is called so.
async fn ids(
    argument: &str,
    command: &str,
    begun: &str,
    words: &[String],
) -> Result<Vec<Candidate>> {
    let (list, about): (&'static List, [&str; 2]) = match argument {
        "task" | "tasks" | "anything" => (&TASKS, ["state", "host"]),
        "agent" | "agents" => (&AGENTS, ["state", "host"]),
        "framework" => (&FRAMEWORKS, ["state", "name"]),
        "role" => (&ROLES, ["frameworks", "tasks"]),
        "context" | "saved" => {
            let all = contexts::read()?.all.into_iter();
            return Ok(all
                .map(|(name, it)| Candidate::new(name, it.masters))
                .collect());
        }
        _ => return Ok(Vec::new()),
    };
    let context = spoken(words).find(None).await?;
    let present = match command {
        // What is over can be looked at, and not be changed.
        "logs" | "show" | "status" => "",
        _ => list.present,
    };
    let part = match begun {
        "" => String::new(),
        part => format!("{}~{}", list.id, quoted(part)),
    };
    let question = Question {
        path: list.path,
        filter: format!("{present} {part}").trim().to_owned(),
        columns: [&[list.id], &about[..]].concat().join(","),
        ..Question::default()
    };
    let rows = Pages::new(context.api()?, question).next(MOST).await?;
    let candidates = rows.iter().map(|row| {
        let about = about.map(|it| plain(row, it)).join(" ");
        Candidate::new(text(row, list.id), about)
    });
    Ok(candidates.collect())
}

/// The cluster that the line speaks of so far; it cannot be parsed yet.
fn spoken(words: &[String]) -> Global {
    let said = |name: &str, variable: &str| {
        let at = words.iter().rposition(|it| {
            let rest = it.strip_prefix(name);
            rest.is_some_and(|it| it.is_empty() || it.starts_with('='))
        });
        let value = at.and_then(|at| match words[at].split_once('=') {
            Some((_, value)) => Some(value.to_owned()),
            None => words.get(at + 1).cloned(),
        });
        value.or_else(|| std::env::var(variable).ok())
    };
    Global {
        master: said("--master", "TEPUI_MASTER"),
        context: said("--context", "TEPUI_CONTEXT"),
        access: Access {
            account: Account::new(
                said("--principal", "TEPUI_PRINCIPAL"),
                said("--secret_file", "TEPUI_SECRET_FILE").map(Into::into),
            ),
            tls: tls::Files {
                ca: said("--tls_ca_file", "TEPUI_TLS_CA_FILE").map(Into::into),
                certificate: said("--tls_cert_file", "TEPUI_TLS_CERT_FILE").map(Into::into),
                key: said("--tls_key_file", "TEPUI_TLS_KEY_FILE").map(Into::into),
            },
        },
        ..Global::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(line: &str) -> Vec<String> {
        line.split(' ').map(str::to_owned).collect()
    }

    #[tokio::test]
    async fn commands_options_and_values_are_those_that_are_parsed() {
        // Nobody answers there, and nobody waits for it.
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
            let found = complete(&words(&format!("{cluster} {line}"))).await;
            let found: Vec<&str> = found.iter().map(|it| it.word.as_str()).collect();
            assert_eq!(found, expected, "{line}");
        }
    }

    #[test]
    fn arguments_are_known_by_their_names() {
        let mut root = Arguments::command();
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
            let place = place(&root, &words).unwrap();
            let value = place.value.map(|it| it.get_id().as_str());
            assert_eq!(value, Some(expected), "{line}");
        }
    }

    #[test]
    fn the_cluster_is_read_from_half_a_line() {
        let line = spoken(&words(
            "tepui --master=m1 logs --principal ops --context blue w",
        ));
        assert_eq!(line.master.as_deref(), Some("m1"));
        assert_eq!(line.context.as_deref(), Some("blue"));
        assert_eq!(line.access.account.principal.as_deref(), Some("ops"));
    }
}
