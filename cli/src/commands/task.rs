//! `tepui task` and its short form `tepui ps`: lists and inspects running and terminated tasks.

use crate::{
    Context,
    commands::{kill, logs, mesos_json},
    ids,
    lists::{
        self, ListOptions,
        columns::{NAMED_TASKS, TASKS, format_field, is_terminated},
    },
    output,
    sandbox::{LogDestination, LogStream, StartPosition, TaskLogReader},
};
use anyhow::Result;
use clap::Subcommand;
use serde_json::Value;
use std::{process::ExitCode, time::Duration};
use tepui_operator_api::{Api, is_terminal, text};

/// Maximum time that `show` waits for the task's logs.
const LOG_TAIL_TIMEOUT: Duration = Duration::from_secs(3);

/// Options of `tepui task`.
#[derive(Debug, clap::Args)]
pub(crate) struct TaskOptions {
    #[command(subcommand)]
    command: TaskCommand,
}

#[derive(Debug, Subcommand)]
enum TaskCommand {
    /// List tasks
    #[command(visible_alias = "ls")]
    List(TaskListOptions),
    /// Show the details of a task, its status history and recent logs
    #[command(visible_aliases = ["inspect", "status"])]
    Show(TaskShowOptions),
    /// Print the logs of a task
    Logs(logs::LogsOptions),
    /// Kill tasks of any framework
    #[command(visible_alias = "stop")]
    Kill(kill::KillOptions),
}

/// Options of `tepui ps` and `tepui task list`.
#[derive(Debug, Default, clap::Args)]
pub(crate) struct TaskListOptions {
    /// Include terminated tasks
    #[arg(short, long)]
    all: bool,
    #[command(flatten)]
    listing: ListOptions,
}

#[derive(Debug, clap::Args)]
struct TaskShowOptions {
    /// Task ID or unique partial ID
    task: String,
    /// Number of log lines to show from each of stdout and stderr
    #[arg(short = 'n', long, default_value_t = 10)]
    lines: usize,
}

/// Runs a `tepui task` subcommand.
pub(crate) async fn run(context: &Context, options: TaskOptions) -> Result<ExitCode> {
    match options.command {
        TaskCommand::List(args) => {
            lists::print_list(context, task_list_spec(), &args.listing, args.all).await?
        }
        TaskCommand::Show(args) => {
            let api = context.api()?;
            let task = ids::resolve(&api, &TASKS, &args.task).await?;
            show(context, &api, task, args.lines).await?;
        }
        TaskCommand::Logs(args) => return logs::run(context, args).await,
        TaskCommand::Kill(args) => return kill::run(context, args).await,
    }
    Ok(ExitCode::SUCCESS)
}

/// Returns the task columns: names if the width is limited, since IDs would be
/// shortened, and full IDs otherwise.
fn task_list_spec() -> &'static lists::columns::ListSpec {
    match output::TableStyle::for_stdout().width {
        Some(_) => &NAMED_TASKS,
        None => &TASKS,
    }
}

/// Runs `tepui ps`, which equals `task list` except that `--json` prints Mesos task objects.
pub(crate) async fn ps(context: &Context, options: TaskListOptions) -> Result<ExitCode> {
    if !mesos_json::is_requested(context, &options.listing) {
        lists::print_list(context, task_list_spec(), &options.listing, options.all).await?;
        return Ok(ExitCode::SUCCESS);
    }
    let mut tasks = context.api()?.tasks().await?;
    if !options.all && options.listing.filter.is_none() {
        tasks.retain(|task| !is_terminal(text(task, "state")));
    }
    tasks.iter_mut().for_each(add_status_message);
    // Task IDs can be reused, so the key includes the framework and the state.
    let row_key = |it: &Value| {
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
    mesos_json::print(
        context,
        &TASKS,
        &options.listing,
        options.all,
        tasks,
        row_key,
    )
    .await?;
    Ok(ExitCode::SUCCESS)
}

/// Copies `message` and `reason` from the latest status update to the top level of the task.
fn add_status_message(task: &mut Value) {
    let last = task["statuses"].as_array().and_then(|it| it.last());
    let last = last.cloned().unwrap_or_default();
    for field in ["message", "reason"] {
        if let Some(value) = last.get(field) {
            task[field] = value.clone();
        }
    }
}

/// Prints a row of the task list in detail, with the status history and the last `lines` lines of
/// each log stream.
pub(crate) async fn show(
    context: &Context,
    api: &Api,
    mut task: Value,
    lines: usize,
) -> Result<()> {
    let id = text(&task, "id").to_owned();
    let query = [("framework_id", text(&task, "framework")), ("task_id", &id)];
    let mut tasks = tepui_operator_api::list(api.master("/tasks", &query).await?, "tasks")?;
    let container = text(&task, "container");
    let is_same_run = |it: &Value| it.to_string().contains(container);
    let index = tasks.iter().position(is_same_run).unwrap_or(0);
    if index < tasks.len() {
        task["statuses"] = tasks.swap_remove(index)["statuses"].take();
    }
    if context.json {
        return Ok(output::print_line(format_args!("{task:#}"))?);
    }
    let field = |name: &str| format_field(&task, name);
    let field_with_detail = |name: &str, other: &str| match field(other) {
        none if none.is_empty() || none == field(name) => field(name),
        detail => format!("{} ({detail})", field(name)),
    };
    let mut resources = vec![format!("{} cpus, {} MB", field("cpus"), field("mem"))];
    for (name, unit) in [("disk", "MB disk"), ("gpus", "gpus")] {
        if !field(name).is_empty() {
            resources.push(format!("{} {unit}", field(name)));
        }
    }
    if !field("ports").is_empty() {
        resources.push(format!("ports {}", field("ports")));
    }
    output::print_fields(&[
        ("task", field_with_detail("id", "name")),
        (
            "state",
            format!("{} for {}", field("state"), field("since")),
        ),
        ("service", field("service")),
        ("job", field("job")),
        ("message", field("message")),
        ("reason", field("reason")),
        ("healthy", field("healthy")),
        (
            "framework",
            field_with_detail("framework", "framework_name"),
        ),
        ("agent", field_with_detail("agent", "host")),
        ("host name", field("host_name")),
        ("resources", resources.join(", ")),
        ("role", field("role")),
        ("user", field("user")),
        ("labels", field("labels")),
    ])?;
    let statuses = task["statuses"].as_array().into_iter().flatten();
    for status in statuses {
        let (index, state) = (status["timestamp"].as_f64(), output::task_state(status));
        let line = format!(
            "{:>6} ago  {state:<12}  {}",
            output::format_age(index),
            text(status, "message")
        );
        output::print_line(format_args!("{}", line.trim_end()))?;
    }
    if lines > 0 {
        let result =
            tokio::time::timeout(LOG_TAIL_TIMEOUT, print_log_tail(api, &task, lines)).await;
        if !matches!(result, Ok(Ok(()))) {
            eprintln!(
                "tepui: cannot fetch the task's logs from its agent; run `tepui logs {id}` for details"
            );
        }
    }
    Ok(())
}

/// Prints the last lines of stdout and stderr.
async fn print_log_tail(api: &Api, task: &Value, lines: usize) -> Result<()> {
    let reader = TaskLogReader::for_task(api, task).await?;
    for stream in [LogStream::Stdout, LogStream::Stderr] {
        reader.seek_to_last_lines(stream, lines).await?;
        let mut sink = LogDestination::Memory(Vec::new());
        reader
            .copy(stream, StartPosition::Start, false, &mut sink)
            .await?;
        let LogDestination::Memory(data) = sink else {
            continue;
        };
        if data.is_empty() {
            continue;
        }
        let title = if is_terminated(task) {
            "last lines"
        } else {
            "latest lines"
        };
        output::print_line(format_args!("\n{title} of {}:", stream.name()))?;
        for line in String::from_utf8_lossy(&data).lines() {
            output::print_line(format_args!("  {line}"))?;
        }
    }
    Ok(())
}
