//! `tepui logs`: prints the stdout and stderr of a task.

use crate::{
    Context,
    exit_code::FailureKind,
    ids,
    lists::columns::TASKS,
    output,
    sandbox::{self, LogDestination, LogStream, StartPosition, TailSize, TaskLogReader},
};
use anyhow::Result;
use serde_json::json;
use std::process::ExitCode;

/// Options of `tepui logs`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "If standard output and standard error have the same destination, such as a terminal, or a file or pipe with `2>&1`, the two streams are interleaved in the order in which the task wrote them.

Exit status: 0 if all output was printed; 3 if the task was not found; 123 if some output was lost to log rotation (the amount is reported on standard error)."
)]
pub(crate) struct LogsOptions {
    /// Task ID or unique partial ID
    task: String,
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

impl LogsOptions {
    /// Returns options that print both streams of `task`.
    pub(crate) fn for_task(task: String, follow: bool, lines: Option<usize>) -> LogsOptions {
        LogsOptions {
            task,
            follow,
            stdout: false,
            stderr: false,
            lines,
            bytes: None,
        }
    }
}

/// Fetches the task's output from the agent that ran it, and prints it.
pub(crate) async fn run(context: &Context, options: LogsOptions) -> Result<ExitCode> {
    let api = context.api()?;
    let task = ids::resolve(&api, &TASKS, &options.task).await?;
    let streams: &'static [LogStream] = match (options.stdout, options.stderr) {
        (true, false) => &[LogStream::Stdout],
        (false, true) => &[LogStream::Stderr],
        _ => &[LogStream::Stdout, LogStream::Stderr],
    };
    let source = TaskLogReader::for_task(&api, &task).await?;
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
    let destination = |target: LogStream| match context.json {
        true => LogDestination::Memory(Vec::new()),
        false => LogDestination::Stdio(target),
    };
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
        (follow, [first, second])
            if !context.json && sandbox::stdout_and_stderr_are_same_file() =>
        {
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
    let lost: u64 = copies.iter().map(|(lost, _)| lost).sum();
    if context.json {
        let mut result = json!({ "task": task["id"], "output_lost": lost });
        for (name, (_, destination)) in ["data", "stderr"].into_iter().zip(&copies) {
            if let LogDestination::Memory(data) = destination {
                output::insert_bytes(&mut result, name, data);
            }
        }
        output::print_line(format_args!("{result:#}"))?;
    }
    Ok(match lost {
        0 => ExitCode::SUCCESS,
        _ => ExitCode::from(FailureKind::OutputLost.exit_status()),
    })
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
