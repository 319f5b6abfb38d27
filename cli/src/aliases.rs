//! Words of other tools: what people type who know Nomad, Kubernetes, Docker or Mesos.
//!
//! What only reads runs, and our own form is named on standard error. What changes something is not run on a
//! guess: our form is printed.

use crate::Arguments;
use clap::{CommandFactory as _, Parser as _, error::ContextKind};
use std::ffi::OsString;

/// What becomes of words.
#[derive(Debug, Clone, Copy)]
enum Answer {
    /// It runs as this.
    Runs(&'static str),
    /// This does it.
    Prints(&'static str),
    /// There is no such command, for this reason.
    Says(&'static str),
}
use Answer::{Prints, Runs, Says};

const SERVICES: &str = "services are described in JSON or YAML, as Marathon takes them: `tepui service create -f FILE` runs \
    one, `tepui service --help` lists what else can be done";
const SCALE: &str = "`tepui service scale SERVICE INSTANCES` does this";
const RESTART: &str = "`tepui service restart SERVICE` replaces instances, `tepui service rollback SERVICE` goes back";
const EXEC: &str =
    "commands within tasks come with a later release; `tepui logs -f TASK` follows a task";

const PORTS: &str = "ports of tasks are open on their machines: `tepui task show TASK` names the machine and the ports, \
    `tepui run -p 8080:80` publishes one";
const IMAGES: &str =
    "images are kept by the Docker engines of the agents, which fetch them when a task needs them";
const CLEANING: &str = "nothing has to be cleaned up by hand: masters forget what is over, agents delete old sandboxes";

/// Patterns and what they are here; the first that fits counts. `a|b` is either, `X` any word, which stands
/// for `X` on the right.
const HABITS: &[(&str, Answer)] = &[
    // Kubernetes
    ("get nodes|node|no", Runs("agent list")),
    ("get nodes|node|no X", Runs("agent show X")),
    ("get events|event|ev", Runs("events")),
    ("get namespaces|namespace|ns", Runs("role list")),
    ("get resourcequotas|resourcequota|quota", Runs("quota list")),
    ("get all", Runs("status")),
    (
        "get deployments|deployment|deploy|services|service|svc",
        Runs("service list"),
    ),
    (
        "get deployments|deployment|deploy|services|service|svc X",
        Runs("service show X"),
    ),
    ("get jobs|job|cronjobs|cronjob|cj", Runs("job list")),
    ("get jobs|job|cronjobs|cronjob|cj X", Runs("job show X")),
    ("get pods|pod|po", Runs("task list")),
    ("get pods|pod|po X", Runs("status X")),
    ("describe nodes|node|no X", Runs("agent show X")),
    ("describe pods|pod|po X", Runs("task show X")),
    (
        "describe deployments|deployment|deploy|services|service|svc X",
        Runs("service show X"),
    ),
    ("describe X X", Runs("status X")),
    ("cluster-info|info", Runs("status")),
    ("version", Runs("--version")),
    ("attach X", Runs("logs -f X")),
    (
        "config get-contexts|current-context|view",
        Runs("context list"),
    ),
    ("config use-context X", Prints("context use X")),
    ("port-forward|port", Says(PORTS)),
    ("cordon X", Prints("agent deactivate X")),
    ("uncordon X", Prints("agent reactivate X")),
    ("drain X", Prints("agent drain X")),
    ("delete nodes|node|no X", Prints("agent gone X")),
    (
        "delete deployments|deployment|deploy|services|service|svc X",
        Prints("service delete X"),
    ),
    ("delete X X", Prints("kill X")),
    ("apply -f X", Prints("service create --update --file=X")),
    ("create -f X", Prints("service create --file=X")),
    ("scale", Says(SCALE)),
    ("rollout", Says(RESTART)),
    (
        "apply|create|replace|expose|autoscale|edit|patch",
        Says(SERVICES),
    ),
    // Nomad
    ("node status|ls|list", Runs("agent list")),
    ("node status|inspect|ps X", Runs("agent show X")),
    ("node drain -disable X", Prints("agent reactivate X")),
    ("node drain X", Prints("agent drain X")),
    ("node eligibility -enable X", Prints("agent reactivate X")),
    ("node eligibility X", Prints("agent deactivate X")),
    ("alloc|allocs status", Runs("task list")),
    ("alloc status X", Runs("task show X")),
    ("alloc logs X", Runs("logs X")),
    ("alloc stop|restart|signal X", Prints("kill X")),
    ("alloc exec", Says(EXEC)),
    ("plan", Says(SERVICES)),
    ("server members", Runs("master list")),
    ("operator raft list-peers", Runs("master list")),
    (
        "operator snapshot save",
        Prints("master backup --output=FILE"),
    ),
    (
        "operator snapshot save X",
        Prints("master backup --output=X"),
    ),
    ("namespace list|status", Runs("role list")),
    (
        "eval|evaluation|deployment",
        Says("`tepui explain FRAMEWORK` says why tasks wait"),
    ),
    ("monitor", Runs("events --follow")),
    // Docker
    ("container ls|list|ps", Runs("task list")),
    ("stack ls|list", Runs("service list")),
    ("service ps X", Runs("service show X")),
    ("service|stack", Says(SERVICES)),
    ("images|image|pull|push|build", Says(IMAGES)),
    ("system gc|prune|reconcile|df", Says(CLEANING)),
    ("inspect X", Runs("status X")),
    ("stats", Runs("top")),
    ("stop|rm X", Prints("kill X")),
    (
        "start|restart X",
        Says(
            "a task that has ended does not run again: `tepui run` starts a new one, `tepui service \
             restart` replaces those of a service",
        ),
    ),
];

/// Options of theirs: what they are here, or nothing where they are not needed.
const OPTIONS: &[(&str, &str)] = &[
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

/// Words as others know them, as we do.
#[derive(Debug, PartialEq)]
enum Told {
    Run(String),
    Say(String),
    Unknown,
}

/// Reads a command line, whoever's it is.
///
/// # Errors
/// What is to be said instead of doing anything. Ends the program as clap does where it makes no sense at all.
pub(crate) fn parse(words: Vec<OsString>) -> Result<Arguments, String> {
    let words = marked(words);
    let error = match Arguments::try_parse_from(&words) {
        Ok(arguments) => return Ok(arguments),
        Err(error) => error,
    };
    let foreign = error
        .get(ContextKind::InvalidSubcommand)
        .map(ToString::to_string);
    let at = foreign.and_then(|it| words.iter().position(|word| *word == *it));
    let Some(at) = at else {
        let unknown = error.get(ContextKind::InvalidArg).map(ToString::to_string);
        let is_format = |it: &String| ["--format", "--output", "-o"].contains(&it.as_str());
        if unknown.as_ref().is_some_and(is_format) {
            return Err(
                "nothing was done: here --json chooses JSON, and --columns what a table has".into(),
            );
        }
        error.exit()
    };
    let (own, theirs) = words.split_at(at);
    // Behind a noun of ours it is a verb that there is not.
    let root = Arguments::command();
    if own[1..].iter().any(|it| root.find_subcommand(it).is_some()) {
        error.exit();
    }
    let theirs: Vec<String> = theirs
        .iter()
        .map(|it| it.to_string_lossy().into_owned())
        .collect();
    match translate(&theirs) {
        Told::Unknown => error.exit(),
        Told::Say(text) => Err(text),
        Told::Run(line) => {
            eprintln!("tepui: here this is `tepui {line}`");
            let ours = line.split(' ').map(OsString::from);
            Ok(Arguments::parse_from(own.iter().cloned().chain(ours)))
        }
    }
}

fn translate(words: &[String]) -> Told {
    let words = joined(words);
    for (pattern, answer) in HABITS {
        let Some((operands, options, has_more)) = fit(pattern, &words) else {
            continue;
        };
        // `get pods` is not `get pods web`; a sentence holds whatever comes behind.
        let is_whole = pattern.contains(' ') && !pattern.ends_with('X');
        if has_more && is_whole && !matches!(answer, Says(_)) {
            continue;
        }
        let mut operands = operands.into_iter().rev();
        // The last one names the thing where there are two: `delete pod X`.
        let operand = operands.next().unwrap_or_default();
        let put = |form: &str| form.replace('X', operand);
        return match answer {
            Runs(form) => {
                let options = options.iter().filter_map(|it| option(it));
                let parts: Vec<String> = std::iter::once(put(form)).chain(options).collect();
                Told::Run(parts.join(" "))
            }
            Prints(form) => Told::Say(format!(
                "nothing was done: here this is `tepui {}`",
                put(form)
            )),
            Says(text) => Told::Say((*text).to_owned()),
        };
    }
    Told::Unknown
}

/// An option and its value as one word where they are two.
fn joined(words: &[String]) -> Vec<String> {
    let mut all: Vec<String> = Vec::new();
    let mut words = words.iter();
    while let Some(word) = words.next() {
        match (word.as_str(), word.strip_prefix("-o")) {
            ("-o" | "--output", _) => {
                let value = words.next().map_or("", String::as_str);
                all.push(format!("-o={value}"));
            }
            // Theirs is a namespace, which a task has not.
            ("-n" | "--namespace", _) => drop(words.next()),
            (_, Some(value)) if !value.starts_with('=') => all.push(format!("-o={value}")),
            _ => all.push(word.clone()),
        }
    }
    all
}

/// What a pattern leaves: its operands, options that it does not name, and whether there are more words.
fn fit<'a>(pattern: &str, words: &'a [String]) -> Option<(Vec<&'a str>, Vec<&'a str>, bool)> {
    let is_option = |it: &&str| it.starts_with('-');
    let named: Vec<&str> = pattern.split(' ').filter(is_option).collect();
    let (options, plain): (Vec<&str>, Vec<&str>) =
        words.iter().map(String::as_str).partition(is_option);
    if !named.iter().all(|it| options.contains(it)) {
        return None;
    }
    let mut operands = Vec::new();
    let mut plain = plain.into_iter();
    for wanted in pattern.split(' ').filter(|it| !is_option(it)) {
        let word = plain.next()?;
        match wanted {
            "X" => operands.push(word),
            _ if wanted.split('|').any(|it| it == word) => {}
            _ => return None,
        }
    }
    let has_more = plain.next().is_some();
    let options = options.into_iter().filter(|it| !named.contains(it));
    Some((operands, options.collect(), has_more))
}

fn option(theirs: &str) -> Option<String> {
    let known = OPTIONS.iter().find(|(it, _)| *it == theirs);
    let ours = known.map_or(theirs, |(_, ours)| ours);
    (!ours.is_empty()).then(|| ours.to_owned())
}

/// `run IMAGE COMMAND ...` without `--` before the command, as Docker takes it: puts it there.
fn marked(mut words: Vec<OsString>) -> Vec<OsString> {
    let root = Arguments::command();
    let Some(run) = root.find_subcommand("run") else {
        return words;
    };
    let options = root.get_arguments().chain(run.get_arguments());
    let options: Vec<&clap::Arg> = options
        .filter(|it| it.get_action().takes_values())
        .collect();
    // Whether the next word belongs to this one.
    let is_open = |word: &str| match word.strip_prefix("--") {
        Some(name) => options.iter().any(|it| {
            let aliases = it.get_visible_aliases().unwrap_or_default();
            it.get_long() == Some(name) || aliases.contains(&name)
        }),
        None => {
            let last = word.chars().last();
            word.len() == 2 && options.iter().any(|it| it.get_short() == last)
        }
    };
    let (mut seen, mut at) = (0, 1);
    while let Some(word) = words.get(at).and_then(|it| it.to_str()) {
        match word {
            "--" => return words,
            option if option.starts_with('-') => at += usize::from(is_open(option)),
            "run" if seen == 0 => seen = 1,
            _ if seen == 0 => return words,
            _ => break,
        }
        at += 1;
    }
    let behind = words.get(at + 1).and_then(|it| it.to_str());
    let is_command = behind.is_some_and(|it| !it.starts_with('-'));
    if is_command && !words[at..].iter().any(|it| it == "--") {
        words.insert(at + 1, "--".into());
    }
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(text: &str) -> Vec<String> {
        text.split(' ').map(str::to_owned).collect()
    }

    #[test]
    fn what_others_read_is_read_here() {
        for (theirs, ours) in [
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
            assert_eq!(translate(&line(theirs)), Told::Run(ours.into()), "{theirs}");
            let words = std::iter::once("tepui").chain(ours.split(' '));
            let parsed = Arguments::try_parse_from(words);
            let is_version = |it: &clap::Error| it.kind() == clap::error::ErrorKind::DisplayVersion;
            assert!(
                parsed.as_ref().map_or_else(is_version, |_| true),
                "{ours}: {parsed:?}"
            );
        }
    }

    #[test]
    fn what_others_change_is_told_and_not_done() {
        for (theirs, ours) in [
            ("cordon a7", "`tepui agent deactivate a7`"),
            ("drain a7 --ignore-daemonsets", "`tepui agent drain a7`"),
            ("node drain -enable -yes c8d2", "`tepui agent drain c8d2`"),
            ("node drain -disable c8d2", "`tepui agent reactivate c8d2`"),
            ("delete pod web", "`tepui kill web`"),
            ("alloc stop web", "`tepui kill web`"),
            (
                "apply -f web.yaml",
                "`tepui service create --update --file=web.yaml`",
            ),
            ("plan web.nomad", "tepui service create"),
            ("scale deploy/web --replicas=3", "tepui service scale"),
            ("alloc exec web sh", "later release"),
            ("operator snapshot save a.snap", "--output=a.snap`"),
            ("port-forward web 8080:80", "`tepui task show TASK`"),
            ("images", "Docker engines"),
            ("system gc", "by hand"),
        ] {
            let told = translate(&line(theirs));
            let is_told = matches!(&told, Told::Say(text) if text.contains(ours));
            assert!(is_told, "{theirs}: {told:?}");
        }
        assert_eq!(translate(&line("frobnicate")), Told::Unknown);
    }

    #[test]
    fn our_forms_are_commands() {
        for (_, answer) in HABITS {
            let (Runs(form) | Prints(form)) = answer else {
                continue;
            };
            let words = std::iter::once("tepui").chain(form.split(' '));
            let parsed = Arguments::try_parse_from(words);
            let is_known = parsed.map_or_else(|it| !it.use_stderr(), |_| true);
            assert!(is_known, "{form}");
        }
    }

    #[test]
    fn a_command_behind_an_image_needs_no_mark() {
        for (said, meant) in [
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
            assert_eq!(marked(words(said)), words(meant), "{said}");
        }
    }
}
