//! Aliases for the commands of kubectl, Nomad and Docker.
//!
//! A read-only command is translated and run, and the Tepui equivalent is printed to standard
//! error. A command that modifies the cluster is never run on a guess; only its equivalent is
//! printed.

use crate::Cli;
use clap::{CommandFactory as _, Parser as _, error::ContextKind};
use std::ffi::OsString;

/// How a command of another tool is handled.
#[derive(Debug, Clone, Copy)]
enum AliasAction {
    /// Run this Tepui command.
    Execute(&'static str),
    /// Print this Tepui command without running it.
    Suggest(&'static str),
    /// There is no direct equivalent; print this hint.
    Unsupported(&'static str),
}
use AliasAction::{Execute, Suggest, Unsupported};

const SERVICES_HINT: &str = "services are defined in JSON or YAML, in Marathon's format; create one with `tepui service \
     create -f FILE`, or see `tepui service --help`";
const SCALE_HINT: &str = "use `tepui service scale SERVICE INSTANCES`";
const RESTART_HINT: &str = "use `tepui service restart SERVICE` for a rolling restart, or `tepui service rollback \
     SERVICE` to roll back";
const EXEC_HINT: &str = "use `tepui exec [-it] TASK -- COMMAND`";
const PORTS_HINT: &str = "task ports are exposed directly on the agent's host; use `tepui task show TASK` to see the \
     host and ports, or `tepui run -p 8080:80` to publish a port";
const IMAGES_HINT: &str = "images are managed by the Docker engines on the agents, which pull them when a task needs \
     them";
const CLEANUP_HINT: &str =
    "cleanup is automatic: masters prune terminated objects, and agents delete old sandboxes";

/// Command patterns and their translations; the first match wins. `a|b` matches either word. `X`
/// matches any word, which replaces `X` in the translation.
const COMMAND_ALIASES: &[(&str, AliasAction)] = &[
    // Kubernetes
    ("get nodes|node|no", Execute("agent list")),
    ("get nodes|node|no X", Execute("agent show X")),
    ("get events|event|ev", Execute("events")),
    ("get namespaces|namespace|ns", Execute("role list")),
    (
        "get resourcequotas|resourcequota|quota",
        Execute("quota list"),
    ),
    ("get secrets|secret", Execute("secret list")),
    ("get endpoints|ep", Execute("service endpoints")),
    ("get endpoints|ep X", Execute("service endpoints X")),
    ("get all", Execute("status")),
    (
        "get deployments|deployment|deploy|services|service|svc",
        Execute("service list"),
    ),
    (
        "get deployments|deployment|deploy|services|service|svc X",
        Execute("service show X"),
    ),
    ("get jobs|job|cronjobs|cronjob|cj", Execute("job list")),
    ("get jobs|job|cronjobs|cronjob|cj X", Execute("job show X")),
    ("get pods|pod|po", Execute("task list")),
    ("get pods|pod|po X", Execute("status X")),
    ("describe nodes|node|no X", Execute("agent show X")),
    ("describe pods|pod|po X", Execute("task show X")),
    (
        "describe deployments|deployment|deploy|services|service|svc X",
        Execute("service show X"),
    ),
    ("describe X X", Execute("status X")),
    ("cluster-info|info", Execute("status")),
    ("version", Execute("--version")),
    ("attach X", Execute("logs -f X")),
    (
        "config get-contexts|current-context|view",
        Execute("context list"),
    ),
    ("config use-context X", Suggest("context use X")),
    ("port-forward|port", Unsupported(PORTS_HINT)),
    ("cordon X", Suggest("agent deactivate X")),
    ("uncordon X", Suggest("agent reactivate X")),
    ("drain X", Suggest("agent drain X")),
    ("delete nodes|node|no X", Suggest("agent gone X")),
    (
        "delete deployments|deployment|deploy|services|service|svc X",
        Suggest("service delete X"),
    ),
    ("delete secrets|secret X", Suggest("secret delete X")),
    ("delete X X", Suggest("kill X")),
    ("create -f X", Suggest("service create --file=X")),
    ("scale", Unsupported(SCALE_HINT)),
    ("rollout", Unsupported(RESTART_HINT)),
    (
        "create|replace|expose|autoscale|edit|patch",
        Unsupported(SERVICES_HINT),
    ),
    // Nomad
    ("node status|ls|list", Execute("agent list")),
    ("node status|inspect|ps X", Execute("agent show X")),
    ("node drain -disable X", Suggest("agent reactivate X")),
    ("node drain X", Suggest("agent drain X")),
    ("node eligibility -enable X", Suggest("agent reactivate X")),
    ("node eligibility X", Suggest("agent deactivate X")),
    ("alloc|allocs status", Execute("task list")),
    ("alloc status X", Execute("task show X")),
    ("alloc logs X", Execute("logs X")),
    ("alloc stop|restart|signal X", Suggest("kill X")),
    ("alloc exec", Unsupported(EXEC_HINT)),
    ("plan", Unsupported(SERVICES_HINT)),
    ("server members", Execute("master list")),
    ("operator raft list-peers", Execute("master list")),
    (
        "operator snapshot save",
        Suggest("master backup --output=FILE"),
    ),
    (
        "operator snapshot save X",
        Suggest("master backup --output=X"),
    ),
    ("namespace list|status", Execute("role list")),
    (
        "eval|evaluation|deployment",
        Unsupported("use `tepui explain FRAMEWORK` to see why tasks are pending"),
    ),
    ("monitor", Execute("events --follow")),
    // Docker
    ("container ls|list|ps", Execute("task list")),
    ("stack ls|list", Execute("service list")),
    ("service ps X", Execute("service show X")),
    ("service|stack", Unsupported(SERVICES_HINT)),
    ("images|image|pull|push|build", Unsupported(IMAGES_HINT)),
    ("system gc|prune|reconcile|df", Unsupported(CLEANUP_HINT)),
    ("inspect X", Execute("status X")),
    ("stats", Execute("top")),
    ("stop|rm X", Suggest("kill X")),
    (
        "start|restart X",
        Unsupported(
            "a terminated task cannot be restarted; use `tepui run` to start a new task, or \
             `tepui service restart` to replace the tasks of a service",
        ),
    ),
];

/// Options of other tools and their Tepui equivalents. An empty string drops the option.
const OPTION_ALIASES: &[(&str, &str)] = &[
    ("-o=json", "--json"),
    ("--output=json", "--json"),
    ("-json", "--json"),
    ("-o=name", "--quiet"),
    ("-o=wide", ""),
    ("-o=yaml", "--json"),
    ("-w", "--watch"),
    ("-stderr", "--stderr"),
    ("-A", ""),
    ("--all-namespaces", ""),
    ("-verbose", ""),
    ("-short", ""),
    ("-tail", ""),
    ("-self", ""),
];

/// The result of translating a command of another tool.
#[derive(Debug, PartialEq)]
enum Translation {
    Run(String),
    Message(String),
    Unknown,
}

/// Parses the command line, falling back to the aliases if the subcommand is unknown.
///
/// # Errors
/// Returns a message to print instead of running a command. For any other usage error, clap prints
/// it and exits the process.
pub(crate) fn parse(words: Vec<OsString>) -> Result<Cli, String> {
    let words = insert_command_separator(words);
    let error = match Cli::try_parse_from(&words) {
        Ok(arguments) => return Ok(arguments),
        Err(error) => error,
    };
    let unknown_command = error
        .get(ContextKind::InvalidSubcommand)
        .map(ToString::to_string);
    let index = unknown_command.and_then(|it| words.iter().position(|word| *word == *it));
    let Some(index) = index else {
        let unknown = error.get(ContextKind::InvalidArg).map(ToString::to_string);
        let is_format = |it: &String| ["--format", "--output", "-o"].contains(&it.as_str());
        if unknown.as_ref().is_some_and(is_format) {
            return Err(
                "unsupported output option; use --json for JSON output, or --columns to select \
                 table columns"
                    .into(),
            );
        }
        error.exit()
    };
    // Nomad's `server members` starts with the name of a Tepui command.
    let index = index - usize::from(words[..index].last().is_some_and(|it| it == "server"));
    let (global_args, foreign_args) = words.split_at(index);
    // An unknown subcommand of a Tepui command is an ordinary usage error.
    let root = Cli::command();
    if global_args[1..]
        .iter()
        .any(|it| root.find_subcommand(it).is_some())
    {
        error.exit();
    }
    let foreign_args: Vec<String> = foreign_args
        .iter()
        .map(|it| it.to_string_lossy().into_owned())
        .collect();
    match translate(&foreign_args) {
        Translation::Unknown => error.exit(),
        Translation::Message(message) => Err(message),
        Translation::Run(line) => {
            eprintln!("tepui: running the equivalent command `tepui {line}`");
            let translated = line.split(' ').map(OsString::from);
            Ok(Cli::parse_from(
                global_args.iter().cloned().chain(translated),
            ))
        }
    }
}

fn translate(words: &[String]) -> Translation {
    let words = normalize_options(words);
    for (pattern, action) in COMMAND_ALIASES {
        let Some((operands, options, has_more)) = match_pattern(pattern, &words) else {
            continue;
        };
        // `get pods` must not match `get pods web`. Hints apply regardless of extra arguments.
        let is_exact = pattern.contains(' ') && !pattern.ends_with('X');
        if has_more && is_exact && !matches!(action, Unsupported(_)) {
            continue;
        }
        let mut operands = operands.into_iter().rev();
        // With two operands, as in `delete pod NAME`, the last one names the object.
        let operand = operands.next().unwrap_or_default();
        let substitute = |template: &str| template.replace('X', operand);
        return match action {
            Execute(template) => {
                let options = options.iter().filter_map(|it| translate_option(it));
                let parts: Vec<String> = std::iter::once(substitute(template))
                    .chain(options)
                    .collect();
                Translation::Run(parts.join(" "))
            }
            Suggest(template) => Translation::Message(format!(
                "no changes were made; the equivalent command is `tepui {}`",
                substitute(template)
            )),
            Unsupported(hint) => Translation::Message((*hint).to_owned()),
        };
    }
    Translation::Unknown
}

/// Normalizes the forms of the output option to `-o=VALUE` and drops the namespace option.
fn normalize_options(words: &[String]) -> Vec<String> {
    let mut normalized: Vec<String> = Vec::new();
    let mut words = words.iter();
    while let Some(word) = words.next() {
        match (word.as_str(), word.strip_prefix("-o")) {
            ("-o" | "--output", _) => {
                let value = words.next().map_or("", String::as_str);
                normalized.push(format!("-o={value}"));
            }
            // Tasks have no namespace.
            ("-n" | "--namespace", _) => drop(words.next()),
            (_, Some(value)) if !value.starts_with('=') => normalized.push(format!("-o={value}")),
            _ => normalized.push(word.clone()),
        }
    }
    normalized
}

/// Matches `words` against `pattern`. Returns the operands, the options that the pattern does not
/// name, and whether extra words follow.
fn match_pattern<'a>(
    pattern: &str,
    words: &'a [String],
) -> Option<(Vec<&'a str>, Vec<&'a str>, bool)> {
    let is_option = |it: &&str| it.starts_with('-');
    let required_options: Vec<&str> = pattern.split(' ').filter(is_option).collect();
    let (options, positionals): (Vec<&str>, Vec<&str>) =
        words.iter().map(String::as_str).partition(is_option);
    if !required_options.iter().all(|it| options.contains(it)) {
        return None;
    }
    let mut operands = Vec::new();
    let mut positionals = positionals.into_iter();
    for expected in pattern.split(' ').filter(|it| !is_option(it)) {
        let word = positionals.next()?;
        match expected {
            "X" => operands.push(word),
            _ if expected.split('|').any(|it| it == word) => {}
            _ => return None,
        }
    }
    let has_more = positionals.next().is_some();
    let options = options
        .into_iter()
        .filter(|it| !required_options.contains(it));
    Some((operands, options.collect(), has_more))
}

fn translate_option(foreign: &str) -> Option<String> {
    let known = OPTION_ALIASES.iter().find(|(it, _)| *it == foreign);
    let translated = known.map_or(foreign, |(_, translated)| translated);
    (!translated.is_empty()).then(|| translated.to_owned())
}

/// Inserts the missing `--` before the command in a Docker-style `run IMAGE COMMAND ...` or
/// `exec TASK COMMAND ...`.
fn insert_command_separator(mut words: Vec<OsString>) -> Vec<OsString> {
    let root = Cli::command();
    let commands = ["run", "exec"]
        .into_iter()
        .filter_map(|it| root.find_subcommand(it));
    let options = root
        .get_arguments()
        .chain(commands.flat_map(|it| it.get_arguments()));
    let options: Vec<&clap::Arg> = options
        .filter(|it| it.get_action().takes_values())
        .collect();
    // Whether this option takes the next word as its value.
    let takes_value = |word: &str| match word.strip_prefix("--") {
        Some(name) => options.iter().any(|it| {
            let aliases = it.get_visible_aliases().unwrap_or_default();
            it.get_long() == Some(name) || aliases.contains(&name)
        }),
        None => {
            let last = word.chars().last();
            word.len() == 2 && options.iter().any(|it| it.get_short() == last)
        }
    };
    let (mut seen, mut index) = (0, 1);
    while let Some(word) = words.get(index).and_then(|it| it.to_str()) {
        match word {
            "--" => return words,
            option if option.starts_with('-') => index += usize::from(takes_value(option)),
            "run" | "exec" if seen == 0 => seen = 1,
            _ if seen == 0 => return words,
            _ => break,
        }
        index += 1;
    }
    let next_word = words.get(index + 1).and_then(|it| it.to_str());
    let is_command = next_word.is_some_and(|it| !it.starts_with('-'));
    if is_command && !words[index..].iter().any(|it| it == "--") {
        words.insert(index + 1, "--".into());
    }
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    fn split_words(text: &str) -> Vec<String> {
        text.split(' ').map(str::to_owned).collect()
    }

    #[test]
    fn read_only_aliases_are_translated() {
        for (foreign, expected) in [
            ("get pods", "task list"),
            ("get pods -o json -A", "task list --json"),
            ("get po -ojson -n prod", "task list --json"),
            ("get pod web", "status web"),
            ("get nodes -w", "agent list --watch"),
            ("describe node a7", "agent show a7"),
            ("describe pod web", "task show web"),
            ("get cronjobs", "job list"),
            ("get cj backup -o json", "job show backup --json"),
            ("node status", "agent list"),
            ("node status -verbose c8d2", "agent show c8d2"),
            ("alloc logs -f web", "logs web -f"),
            ("alloc logs -stderr web server", "logs web --stderr"),
            ("server members", "master list"),
            ("node ls", "agent list"),
            ("stack ls", "service list"),
            ("service ps web", "service show web"),
            ("get svc", "service list"),
            ("get deploy web", "service show web"),
            ("version", "--version"),
        ] {
            assert_eq!(
                translate(&split_words(foreign)),
                Translation::Run(expected.into()),
                "{foreign}"
            );
            let words = std::iter::once("tepui").chain(expected.split(' '));
            let parsed = Cli::try_parse_from(words);
            let is_version = |it: &clap::Error| it.kind() == clap::error::ErrorKind::DisplayVersion;
            assert!(
                parsed.as_ref().map_or_else(is_version, |_| true),
                "{expected}: {parsed:?}"
            );
        }
    }

    #[test]
    fn other_aliases_only_print_a_hint() {
        for (foreign, expected) in [
            ("cordon a7", "`tepui agent deactivate a7`"),
            ("drain a7 --ignore-daemonsets", "`tepui agent drain a7`"),
            ("node drain -enable -yes c8d2", "`tepui agent drain c8d2`"),
            ("node drain -disable c8d2", "`tepui agent reactivate c8d2`"),
            ("delete pod web", "`tepui kill web`"),
            ("alloc stop web", "`tepui kill web`"),
            (
                "create -f web.yaml",
                "`tepui service create --file=web.yaml`",
            ),
            ("plan web.nomad", "tepui service create"),
            ("scale deploy/web --replicas=3", "tepui service scale"),
            ("alloc exec web sh", "`tepui exec"),
            ("operator snapshot save a.snap", "--output=a.snap`"),
            ("port-forward web 8080:80", "`tepui task show TASK`"),
            ("images", "Docker engines"),
            ("system gc", "cleanup is automatic"),
        ] {
            let translation = translate(&split_words(foreign));
            let has_hint =
                matches!(&translation, Translation::Message(text) if text.contains(expected));
            assert!(has_hint, "{foreign}: {translation:?}");
        }
        assert_eq!(translate(&split_words("frobnicate")), Translation::Unknown);
    }

    #[test]
    fn alias_targets_are_valid_commands() {
        for (_, action) in COMMAND_ALIASES {
            let (Execute(template) | Suggest(template)) = action else {
                continue;
            };
            let words = std::iter::once("tepui").chain(template.split(' '));
            let parsed = Cli::try_parse_from(words);
            let is_known = parsed.map_or_else(|it| !it.use_stderr(), |_| true);
            assert!(is_known, "{template}");
        }
    }

    #[test]
    fn run_inserts_separator_after_image() {
        for (input, expected) in [
            ("run alpine echo -n hi", "run alpine -- echo -n hi"),
            (
                "--master m run -p 80:80 -d alpine sh -c x",
                "--master m run -p 80:80 -d alpine -- sh -c x",
            ),
            ("run --cpus=1 alpine", "run --cpus=1 alpine"),
            ("run alpine --cpus 1 -- echo", "run alpine --cpus 1 -- echo"),
            ("run -- echo hi", "run -- echo hi"),
            ("logs run a", "logs run a"),
        ] {
            let words = |it: &str| -> Vec<OsString> {
                std::iter::once("tepui")
                    .chain(it.split(' '))
                    .map(Into::into)
                    .collect()
            };
            assert_eq!(
                insert_command_separator(words(input)),
                words(expected),
                "{input}"
            );
        }
    }
}
