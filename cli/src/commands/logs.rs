//! `tepui logs`: prints the stdout and stderr of a task, a service or a job.

use crate::{
    Context,
    commands::{
        archive,
        job::locate::{self, ChosenTask},
        service,
    },
    exit_code::FailureKind,
    ids,
    lists::columns::{TASKS, is_terminated},
    output,
    sandbox::{
        self, LinePrefixer, LogDestination, LogStream, StartPosition, TailSize, TaskLogReader,
    },
    session::target,
};
use anyhow::Result;
use serde_json::{Value, json};
use std::process::ExitCode;
use tepui_operator_api::{Api, text};
use tokio::task::JoinSet;

/// Options of `tepui logs`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "If standard output and standard error have the same destination, such as a terminal, or a file or pipe with `2>&1`, the two streams are interleaved in the order in which the task wrote them.

Exit status: 0 if all output was printed; 3 if the task or its sandbox was not found; 123 if some output was lost to log rotation (the amount is reported on standard error)."
)]
pub(crate) struct LogsOptions {
    /// Task ID or unique partial ID, the ID of a service, or the name of a job
    task: String,
    /// Instance of a stateful service, or index of the job's latest run
    #[arg(long, value_name = "INDEX")]
    index: Option<u32>,
    #[command(flatten)]
    selection: LogSelection,
}

/// Selects the part of a task's output to print.
#[derive(Debug, Clone, Copy, Default, clap::Args)]
pub(crate) struct LogSelection {
    /// Stream the logs until the task ends
    #[arg(short, long)]
    follow: bool,
    /// Print only the task's standard output
    #[arg(long)]
    stdout: bool,
    /// Print only the task's standard error (to standard output)
    #[arg(long)]
    stderr: bool,
    /// Start with this many lines from the end of the logs
    #[arg(short = 'n', long, visible_alias = "tail", value_name = "LINES")]
    lines: Option<usize>,
    /// Start with this many bytes from the end of the logs
    #[arg(long, value_name = "BYTES", conflicts_with = "lines")]
    bytes: Option<u64>,
}

impl LogSelection {
    pub(crate) fn both_streams(follow: bool, lines: Option<usize>) -> LogSelection {
        LogSelection {
            follow,
            lines,
            ..LogSelection::default()
        }
    }

    fn streams(&self) -> &'static [LogStream] {
        match (self.stdout, self.stderr) {
            (true, false) => &[LogStream::Stdout],
            (false, true) => &[LogStream::Stderr],
            _ => &[LogStream::Stdout, LogStream::Stderr],
        }
    }
}

/// Prints the output of the named task or, if the name does not identify one, of a service or job.
pub(crate) async fn run(context: &Context, options: LogsOptions) -> Result<ExitCode> {
    let LogsOptions {
        task: name,
        index,
        selection,
    } = options;
    let api = context.api()?;
    let error = match ids::resolve(&api, &TASKS, &name).await {
        Ok(task) if index.is_none() => return print_task(context, &api, &task, &selection).await,
        Ok(_) => target::index_of_task(&name),
        Err(error) if FailureKind::from_error(&error) == Some(FailureKind::NoMaster) => {
            return Err(error);
        }
        Err(error) => error,
    };
    if let Some(code) = service::logs::print_if_service(context, &name, index, &selection).await? {
        return Ok(code);
    }
    if let Some(task) = locate::find_task(context, &name, index).await? {
        return print_job_task(context, task, &selection).await;
    }
    let is_missing =
        |error: &anyhow::Error| FailureKind::from_error(error) == Some(FailureKind::NotFound);
    if is_missing(&error) && archive::is_set(&api).await {
        let forgotten =
            json!({"id": name, "agent": tepui_archive::api::AGENT_ID, "state": "finished"});
        match print_task(context, &api, &forgotten, &selection).await {
            Err(error) if is_missing(&error) => {}
            result => return result,
        }
    }
    Err(error)
}

/// Like [`print_task`]. If the agent or the sandbox is gone, it prints the last lines that the scheduler
/// has stored.
pub(crate) async fn print_job_task(
    context: &Context,
    ChosenTask { row, last_lines }: ChosenTask,
    selection: &LogSelection,
) -> Result<ExitCode> {
    let print = async { print_task(context, &context.api()?, &row?, selection).await };
    match print.await {
        Err(error) if !last_lines.is_empty() && !context.json => {
            output::print_line(format_args!("{last_lines}"))?;
            Err(FailureKind::OutputLost.error(format!(
                "the full logs are unavailable, so only the last lines are shown: {error:#}"
            )))
        }
        result => result,
    }
}

/// Fetches a task's output from the agent that ran it, and prints it.
pub(crate) async fn print_task(
    context: &Context,
    api: &Api,
    task: &Value,
    selection: &LogSelection,
) -> Result<ExitCode> {
    let destination = |target: LogStream| {
        if context.json {
            LogDestination::Memory(Vec::new())
        } else {
            LogDestination::Stdio(target)
        }
    };
    let copies = copy_task(api, task, selection, destination).await?;
    if context.json {
        output::print_line(format_args!("{:#}", to_json(task, &copies)))?;
    }
    Ok(exit_code(lost_bytes(&copies) > 0))
}

/// Prints the output of several tasks with a label before each line, or as a JSON array. A task
/// whose output is unavailable does not stop the others.
pub(crate) async fn print_tasks(
    context: &Context,
    tasks: &[&str],
    selection: &LogSelection,
) -> Result<ExitCode> {
    let (api, selection, json) = (context.api()?, *selection, context.json);
    let mut running = JoinSet::new();
    let mut results = Vec::new();
    for id in tasks {
        let (api, id) = (api.clone(), (*id).to_owned());
        running.spawn(async move {
            let result = copy_labeled(&api, &id, &selection, json).await;
            result.map_err(|it| it.context(id))
        });
        // Unless they are followed, tasks are printed one after the other.
        if !selection.follow {
            results.extend(running.join_next().await.transpose()?);
        }
    }
    results.extend(running.join_all().await);
    let (mut rows, mut is_incomplete) = (Vec::new(), false);
    for result in results {
        match result {
            Ok(row) => rows.push(row),
            Err(error) if crate::is_broken_pipe(&error) => return Err(error),
            Err(error) => {
                eprintln!("tepui: {}", crate::exit_code::format_error(&error));
                is_incomplete = true;
            }
        }
    }
    if json {
        output::print_table(context, &rows, &[])?;
    }
    is_incomplete |= rows.iter().any(|it| it["output_lost"] != 0);
    Ok(exit_code(is_incomplete))
}

/// Copies the output of one of several tasks, and returns its JSON result.
async fn copy_labeled(api: &Api, id: &str, selection: &LogSelection, json: bool) -> Result<Value> {
    let task = ids::resolve(api, &TASKS, id).await?;
    // The end of the ID is short, and `tepui logs` accepts it.
    let prefix = format!("{} | ", text(&task, "id").rsplit('-').next().unwrap_or(id));
    let destination = |target: LogStream| {
        if json {
            LogDestination::Memory(Vec::new())
        } else {
            LogDestination::Prefixed(target, LinePrefixer::new(prefix.clone()))
        }
    };
    let mut copies = copy_task(api, &task, selection, destination).await?;
    for (_, destination) in &mut copies {
        destination.finish().await?;
    }
    Ok(to_json(&task, &copies))
}

/// Copies the selected streams of a task. Returns the bytes lost and the destination of each.
async fn copy_task(
    api: &Api,
    task: &Value,
    options: &LogSelection,
    destination: impl Fn(LogStream) -> LogDestination,
) -> Result<Vec<(u64, LogDestination)>> {
    let streams = options.streams();
    let source = TaskLogReader::for_task(api, task).await?;
    let last = options.lines.map(TailSize::Lines);
    match (last.or(options.bytes.map(TailSize::Bytes)), streams) {
        (Some(TailSize::Lines(lines)), [stream]) => {
            source.seek_to_last_lines(*stream, lines).await?
        }
        (Some(last), [_, _]) => source.seek_to_interleaved_tail(last).await?,
        // For a single stream, `--bytes` is applied by the copy below.
        _ => {}
    }
    let _reader_guard = source.attach(streams);
    let is_printed = !matches!(destination(LogStream::Stdout), LogDestination::Memory(_));
    let copy = |stream: LogStream| {
        let target = if streams.len() == 1 {
            LogStream::Stdout
        } else {
            stream
        };
        let from = options.bytes.filter(|_| streams.len() == 1);
        let from = from.map_or(StartPosition::Start, StartPosition::Tail);
        copy_stream(&source, stream, from, options.follow, destination(target))
    };
    let copies = match (options.follow, streams) {
        (follow, [first, second]) if is_printed && sandbox::stdout_and_stderr_are_same_file() => {
            let mut destination = [destination(*first), destination(*second)];
            let lost = source.copy_interleaved(follow, &mut destination).await?;
            let pairs = streams.iter().zip(lost);
            pairs.for_each(|(stream, lost)| sandbox::report_lost(*stream, lost));
            lost.into_iter().zip(destination).collect()
        }
        (true, [first, second]) => {
            let (first, second) = tokio::try_join!(copy(*first), copy(*second))?;
            vec![first, second]
        }
        // Copy the streams sequentially, so that the output order is deterministic.
        _ => {
            let mut copies = Vec::new();
            for stream in streams {
                copies.push(copy(*stream).await?);
            }
            copies
        }
    };
    if source.is_sandbox_missing() && is_terminated(task) {
        return Err(FailureKind::NotFound.error(format!(
            "the agent has no output of task {}: its sandbox was garbage collected (see the \
             agent's --gc_delay and --gc_disk_headroom), or the task never started",
            text(task, "id")
        )));
    }
    if source.is_partial() {
        let id = text(task, "id");
        eprintln!(
            "tepui: the host of {id} is away, so this is from the archive, and may lack the last 30 seconds"
        );
    }
    Ok(copies)
}

fn lost_bytes(copies: &[(u64, LogDestination)]) -> u64 {
    copies.iter().map(|(lost, _)| lost).sum()
}

fn to_json(task: &Value, copies: &[(u64, LogDestination)]) -> Value {
    let mut result = json!({ "task": task["id"], "output_lost": lost_bytes(copies) });
    for (name, (_, destination)) in ["data", "stderr"].into_iter().zip(copies) {
        if let LogDestination::Memory(data) = destination {
            output::insert_bytes(&mut result, name, data);
        }
    }
    result
}

fn exit_code(is_incomplete: bool) -> ExitCode {
    if is_incomplete {
        ExitCode::from(FailureKind::OutputLost.exit_status())
    } else {
        ExitCode::SUCCESS
    }
}

/// Copies one stream. Returns the number of bytes lost, and the destination.
async fn copy_stream(
    source: &TaskLogReader,
    stream: LogStream,
    from: StartPosition,
    follow: bool,
    mut destination: LogDestination,
) -> Result<(u64, LogDestination)> {
    let lost = source.copy(stream, from, follow, &mut destination).await?;
    sandbox::report_lost(stream, lost);
    Ok((lost, destination))
}
