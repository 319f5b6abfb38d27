//! `tepui logs`: what a task wrote.

use crate::{
    Context, ids,
    lists::columns::TASKS,
    output,
    exit_code::Kind,
    sandbox::{self, From, Last, Source, Stream, To},
};
use anyhow::Result;
use serde_json::json;
use std::process::ExitCode;

/// Options of `tepui logs`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Both streams come in the order in which the task wrote them, where standard output and standard error \
lead to the same place, such as a terminal, a file or a pipe of `2>&1`.

Exit status: 0 when everything was printed; 3 when there is no such task; 123 when a part of the \
output was lost, because it had been rotated away (standard error says how much).")]
pub(crate) struct Options {
    /// Task id, or a part of it that no other has
    task: String,
    /// Go on until the task has ended
    #[arg(short, long)]
    follow: bool,
    /// Only what the task wrote to standard output
    #[arg(long)]
    stdout: bool,
    /// Only what it wrote to standard error; it comes on standard output then
    #[arg(long)]
    stderr: bool,
    /// Start at the last so many lines
    #[arg(short = 'n', long, visible_alias = "tail", value_name = "LINES")]
    lines: Option<usize>,
    /// Start at the last so many bytes
    #[arg(long, value_name = "BYTES", conflicts_with = "lines")]
    bytes: Option<u64>,
}

impl Options {
    /// Of one task, with both of its streams.
    pub(crate) fn of(task: String, follow: bool, lines: Option<usize>) -> Options {
        Options {
            task,
            follow,
            stdout: false,
            stderr: false,
            lines,
            bytes: None,
        }
    }
}

/// Prints the task's output from the agent that ran it.
pub(crate) async fn run(context: &Context, options: Options) -> Result<ExitCode> {
    let api = context.api()?;
    let task = ids::find(&api, &TASKS, &options.task).await?;
    let streams: &'static [Stream] = match (options.stdout, options.stderr) {
        (true, false) => &[Stream::Stdout],
        (false, true) => &[Stream::Stderr],
        _ => &[Stream::Stdout, Stream::Stderr],
    };
    let source = Source::of_task(&api, &task).await?;
    let last = options.lines.map(Last::Lines);
    match (last.or(options.bytes.map(Last::Bytes)), streams) {
        (Some(Last::Lines(lines)), [stream]) => source.go_back(*stream, lines).await?,
        (Some(last), [_, _]) => source.go_back_in_both(last).await?,
        // One stream is asked for its last bytes by the copy.
        _ => {}
    }
    let _held = source.hold(streams);
    let to = |own: Stream| match context.json {
        true => To::Memory(Vec::new()),
        false => To::Own(own),
    };
    let copy = |stream: Stream| {
        let own = if streams.len() == 1 {
            Stream::Stdout
        } else {
            stream
        };
        let from = options.bytes.filter(|_| streams.len() == 1);
        let from = from.map_or(From::Start, From::Tail);
        copy(&source, stream, from, options.follow, to(own))
    };
    let copies = match (options.follow, streams) {
        (follow, [one, other]) if !context.json && sandbox::go_to_one_place() => {
            let mut to = [to(*one), to(*other)];
            let lost = source.copy_both(follow, &mut to).await?;
            let pairs = streams.iter().zip(lost);
            pairs.for_each(|(stream, lost)| sandbox::tell_lost(*stream, lost));
            lost.into_iter().zip(to).collect()
        }
        (true, [one, other]) => {
            let (one, other) = tokio::try_join!(copy(*one), copy(*other))?;
            vec![one, other]
        }
        // One after the other, so that it reads the same each time.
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
        let mut answer = json!({ "task": task["id"], "output_lost": lost });
        for (name, (_, to)) in ["data", "stderr"].into_iter().zip(&copies) {
            if let To::Memory(data) = to {
                output::put_bytes(&mut answer, name, data);
            }
        }
        output::line(format_args!("{answer:#}"))?;
    }
    Ok(match lost {
        0 => ExitCode::SUCCESS,
        _ => ExitCode::from(Kind::OutputLost.status()),
    })
}

/// Copies one stream. The answer is how many of its bytes were lost, and where it went.
async fn copy(
    source: &Source,
    stream: Stream,
    from: From,
    follow: bool,
    mut to: To,
) -> Result<(u64, To)> {
    let lost = source.copy(stream, from, follow, &mut to).await?;
    sandbox::tell_lost(stream, lost);
    Ok((lost, to))
}
