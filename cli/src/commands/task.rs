//! `tepui task` and its short form `tepui ps`: what runs, and what has run.

use crate::{
    Context,
    commands::{kill, logs, mesos_json},
    ids,
    lists::{
        self, Listing,
        columns::{NAMED_TASKS, TASKS, is_over, plain},
    },
    output,
    sandbox::{From, Source, Stream, To},
};
use anyhow::Result;
use clap::Subcommand;
use serde_json::Value;
use std::{process::ExitCode, time::Duration};
use tepui_operator_api::{Api, is_terminal, text};

/// How long `show` waits for what a task has written.
const PATIENCE: Duration = Duration::from_secs(3);

/// Options of `tepui task`.
#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// List tasks
    #[command(visible_alias = "ls")]
    List(List),
    /// Print all about a task: what happened to it, and what it wrote last
    #[command(visible_aliases = ["inspect", "status"])]
    Show(Show),
    /// Print what a task wrote
    Logs(logs::Options),
    /// Kill tasks of any framework
    #[command(visible_alias = "stop")]
    Kill(kill::Options),
}

/// Options of `tepui ps` and `tepui task list`.
#[derive(Debug, Default, clap::Args)]
pub(crate) struct List {
    /// Also list tasks that have ended
    #[arg(short, long)]
    all: bool,
    #[command(flatten)]
    listing: Listing,
}

#[derive(Debug, clap::Args)]
struct Show {
    /// Task id, or a part of it that no other has
    task: String,
    /// Last lines of each of its streams that are shown, too
    #[arg(short = 'n', long, default_value_t = 10)]
    lines: usize,
}

/// Runs one of them.
pub(crate) async fn run(context: &Context, options: Options) -> Result<ExitCode> {
    match options.command {
        Command::List(it) => lists::show(context, list(), &it.listing, it.all).await?,
        Command::Show(it) => {
            let api = context.api()?;
            let task = ids::find(&api, &TASKS, &it.task).await?;
            show(context, &api, task, it.lines).await?;
        }
        Command::Logs(it) => return logs::run(context, it).await,
        Command::Kill(it) => return kill::run(context, it).await,
    }
    Ok(ExitCode::SUCCESS)
}

/// What is shown of tasks: names where ids would be shortened, whole ids elsewhere.
fn list() -> &'static lists::columns::List {
    match output::Look::of_stdout().width {
        Some(_) => &NAMED_TASKS,
        None => &TASKS,
    }
}

/// `tepui ps`: as `task list`, but JSON has the objects of Mesos.
pub(crate) async fn ps(context: &Context, options: List) -> Result<ExitCode> {
    if !mesos_json::are_wanted(context, &options.listing) {
        lists::show(context, list(), &options.listing, options.all).await?;
        return Ok(ExitCode::SUCCESS);
    }
    let mut tasks = context.api()?.tasks().await?;
    if !options.all && options.listing.filter.is_none() {
        tasks.retain(|task| !is_terminal(text(task, "state")));
    }
    tasks.iter_mut().for_each(add_message);
    // The same id may have run before.
    let name = |it: &Value| {
        let state = text(it, "state").to_uppercase();
        let state = state.trim_start_matches("TASK_").to_owned();
        let framework = text(it, "framework_id");
        let framework = if framework.is_empty() {
            text(it, "framework")
        } else {
            framework
        };
        format!("{framework}/{}/{state}", text(it, "id"))
    };
    mesos_json::print(context, &TASKS, &options.listing, options.all, tasks, name).await?;
    Ok(ExitCode::SUCCESS)
}

/// Puts what the last status says beside the state.
fn add_message(task: &mut Value) {
    let last = task["statuses"].as_array().and_then(|it| it.last());
    let last = last.cloned().unwrap_or_default();
    for field in ["message", "reason"] {
        if let Some(said) = last.get(field) {
            task[field] = said.clone();
        }
    }
}

/// Prints a row of the list with all that belongs to it.
pub(crate) async fn show(
    context: &Context,
    api: &Api,
    mut task: Value,
    lines: usize,
) -> Result<()> {
    let id = text(&task, "id").to_owned();
    let query = [("framework_id", text(&task, "framework")), ("task_id", &id)];
    let mut all = tepui_operator_api::list(api.master("/tasks", &query).await?, "tasks")?;
    let container = text(&task, "container");
    let is_it = |it: &Value| it.to_string().contains(container);
    let at = all.iter().position(is_it).unwrap_or(0);
    if at < all.len() {
        task["statuses"] = all.swap_remove(at)["statuses"].take();
    }
    if context.json {
        return Ok(output::line(format_args!("{task:#}"))?);
    }
    let field = |name: &str| plain(&task, name);
    let with = |name: &str, other: &str| match field(other) {
        none if none.is_empty() || none == field(name) => field(name),
        more => format!("{} ({more})", field(name)),
    };
    let mut needs = vec![format!("{} cpus, {} MB", field("cpus"), field("mem"))];
    for (name, unit) in [
        ("disk", "MB of disk"),
        ("gpus", "gpus"),
        ("ports", "as ports"),
    ] {
        if !field(name).is_empty() {
            needs.push(format!("{} {unit}", field(name)));
        }
    }
    output::print_facts(&[
        ("task", with("id", "name")),
        (
            "state",
            format!("{}, for {}", field("state"), field("since")),
        ),
        ("message", field("message")),
        ("reason", field("reason")),
        ("healthy", field("healthy")),
        ("framework", with("framework", "framework_name")),
        ("agent", with("agent", "host")),
        ("has", needs.join(", ")),
        ("role", field("role")),
        ("user", field("user")),
        ("labels", field("labels")),
    ])?;
    let statuses = task["statuses"].as_array().into_iter().flatten();
    for status in statuses {
        let (at, state) = (status["timestamp"].as_f64(), output::state(status));
        let line = format!(
            "{:>6} ago  {state:<12}  {}",
            output::age(at),
            text(status, "message")
        );
        output::line(format_args!("{}", line.trim_end()))?;
    }
    if lines > 0 {
        let shown = tokio::time::timeout(PATIENCE, last_words(api, &task, lines)).await;
        if !matches!(shown, Ok(Ok(()))) {
            eprintln!("tepui: its agent does not say what it wrote: `tepui logs {id}` tells why");
        }
    }
    Ok(())
}

/// Prints the last lines of both streams.
async fn last_words(api: &Api, task: &Value, lines: usize) -> Result<()> {
    let source = Source::of_task(api, task).await?;
    for stream in [Stream::Stdout, Stream::Stderr] {
        source.go_back(stream, lines).await?;
        let mut to = To::Memory(Vec::new());
        source.copy(stream, From::Start, false, &mut to).await?;
        let To::Memory(data) = to else { continue };
        if data.is_empty() {
            continue;
        }
        let ended = if is_over(task) {
            "last lines"
        } else {
            "newest lines"
        };
        output::line(format_args!("\n{ended} of {}:", stream.name()))?;
        for line in String::from_utf8_lossy(&data).lines() {
            output::line(format_args!("  {line}"))?;
        }
    }
    Ok(())
}
