//! `tepui job fetch`: copies the logs and outputs of a run.

mod folder;

use super::{
    JobArg,
    client::ChronosClient,
    locate::{Index, LocatedTask, PARALLEL_REQUESTS, RunLocator},
};
use crate::{
    Context,
    exit_code::{FailureKind, format_error},
    output::{self, format_count},
    sandbox::Refusal,
};
use anyhow::{Context as _, Result, bail};
use folder::{Destination, TaskFolder};
use futures_util::{StreamExt as _, stream};
use indicatif::{HumanBytes, ProgressBar, ProgressFinish, ProgressStyle};
use serde_json::json;
use std::{collections::BTreeMap, path::PathBuf, process::ExitCode, sync::Arc, time::Duration};
use tepui_chronos::responses::IndexRanges;
use tepui_operator_api::StatusCode;
use tepui_workload::results::TAR_ROUTE;
use tokio::task::spawn_blocking;

/// The waits before the further attempts to copy one task's files.
const RETRY_DELAYS: [Duration; 2] = [Duration::from_millis(500), Duration::from_secs(3)];
const BAR_TEMPLATE: &str = "{bar:30} {bytes} of {total_bytes}, {bytes_per_sec}, {eta} left";

/// Options of `tepui job fetch`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Each index of an array or gang gets a folder. Run the command again to resume: it copies only what is missing or has changed.

Exit status: 0 if everything was copied; 123 if some indexes could not be, which it names."
)]
pub(super) struct FetchOptions {
    #[command(flatten)]
    one: JobArg,
    /// Directory to copy into (default: the job's name and the run, as in sweep-1798707600123)
    dir: Option<PathBuf>,
    /// Run to copy, as listed by `job history` (default: the latest that has started)
    #[arg(long, value_name = "RUN")]
    run: Option<String>,
    /// Copy only these indexes, separated by commas
    #[arg(long, value_name = "INDEX", value_delimiter = ',')]
    index: Vec<u32>,
}

/// What has become of the run's tasks.
#[derive(Default)]
struct Summary {
    tasks: usize,
    unfinished: usize,
    /// Those that are from the archive, which has only their logs.
    only_logs: usize,
    files: usize,
    bytes: u64,
    /// The tasks that were not copied, by the reason.
    missing: BTreeMap<String, Vec<Index>>,
}

pub(super) async fn run(
    context: &Context,
    client: &ChronosClient,
    options: FetchOptions,
) -> Result<ExitCode> {
    let name = client.resolve_name(&options.one.job).await?;
    let locator = RunLocator::new(client, &name, options.run.as_deref()).await?;
    let indexes = options.index.into_iter().collect();
    let located = locator.locate(&context.api()?, &indexes).await?;
    // A retry completes the folder of the run that it repeats.
    let first_time = locator.run_times.first().copied().unwrap_or_default();
    let default_dir = || format!("{}-{first_time}", name.replace('/', "_")).into();
    let dir = options.dir.unwrap_or_else(default_dir);
    let destination = Destination::create(&dir);
    let destination = destination.with_context(|| format!("cannot write to {}", dir.display()))?;
    let destination = Arc::new(destination);

    let bar = ProgressBar::new(located.values().flatten().map(total_bytes).sum())
        .with_style(ProgressStyle::with_template(BAR_TEMPLATE)?)
        .with_finish(ProgressFinish::AndClear);
    let copies = located.into_iter().map(async |(index, task)| {
        let copy = async {
            let task = task?;
            let folder = TaskFolder::new(&destination, index, task.results.clone(), &bar);
            copy_with_retries(&locator.framework, &task, Arc::new(folder)).await?;
            anyhow::Ok(task)
        };
        (index, copy.await)
    });
    let mut copies = stream::iter(copies).buffer_unordered(PARALLEL_REQUESTS);
    let mut summary = Summary::default();
    while let Some((index, copy)) = copies.next().await {
        summary.add(index, copy);
    }
    bar.finish_and_clear();
    destination.tidy(summary.missing.is_empty());
    summary.print(context, &locator.run.id, &dir.to_string_lossy())
}

fn total_bytes(task: &LocatedTask) -> u64 {
    let sizes = task.results.files.iter().map(|file| file.size);
    sizes.fold(0, u64::saturating_add)
}

async fn copy_with_retries(
    framework: &str,
    task: &LocatedTask,
    folder: Arc<TaskFolder>,
) -> Result<()> {
    if let Some(problem) = &task.results.problem {
        bail!("{problem}");
    }
    let is_final = |error: &anyhow::Error| {
        error.downcast_ref::<Refusal>().is_some_and(|refusal| {
            refusal.status.is_client_error() && refusal.status != StatusCode::TOO_MANY_REQUESTS
        })
    };
    let mut delays = RETRY_DELAYS.into_iter();
    loop {
        match (copy(framework, task, folder.clone()).await, delays.next()) {
            (Err(error), Some(delay)) if !is_final(&error) => tokio::time::sleep(delay).await,
            (result, _) => return result.with_context(|| format!("from {}", task.agent.host)),
        }
    }
}

async fn copy(framework: &str, task: &LocatedTask, folder: Arc<TaskFolder>) -> Result<()> {
    let find_start = move || (folder.resume_point(), folder);
    let (Some(start), folder) = spawn_blocking(find_start).await? else {
        return Ok(());
    };
    let query = [
        ("framework", framework),
        ("executor", &task.results.executor),
        ("skip", &start.files.to_string()),
        ("offset", &start.bytes.to_string()),
    ];
    let archive = task.agent.client.download(TAR_ROUTE, &query).await?;
    spawn_blocking(move || folder.receive(start, archive)).await?
}

impl Summary {
    fn add(&mut self, index: Index, copy: Result<LocatedTask>) {
        match copy {
            Ok(task) => {
                self.tasks += 1;
                self.unfinished += usize::from(!task.results.ended);
                self.only_logs += usize::from(task.results.has_only_logs);
                self.files += task.results.files.len();
                self.bytes += total_bytes(&task);
            }
            Err(error) => {
                let reason = output::sanitize(&format_error(&error));
                self.missing.entry(reason).or_default().push(index);
            }
        }
    }

    fn print(mut self, context: &Context, run: &str, dir: &str) -> Result<ExitCode> {
        self.missing
            .values_mut()
            .for_each(|indexes| indexes.sort_unstable());
        let missing = self.missing.iter().map(|(reason, indexes)| {
            json!({"reason": reason, "indexes": indexes.iter().flatten().collect::<Vec<_>>()})
        });
        let result = json!({
            "run": run,
            "directory": dir,
            "tasks": self.tasks,
            "unfinished": self.unfinished,
            "only_logs": self.only_logs,
            "files": self.files,
            "bytes": self.bytes,
            "missing": missing.collect::<Vec<_>>(),
        });
        let message = format!(
            "{run}: {} of {} in {dir} ({})",
            format_count(self.files, "file"),
            format_count(self.tasks, "task"),
            HumanBytes(self.bytes)
        );
        output::print_result(context, &result, &message)?;
        if self.unfinished > 0 {
            let tasks = format_count(self.unfinished, "task");
            eprintln!("tepui: {tasks} had not ended; fetch again for the final files");
        }
        if self.only_logs > 0 {
            let tasks = format_count(self.only_logs, "task");
            eprintln!(
                "tepui: only the logs are left of {tasks}; the archive keeps files that a job names in `outputs`"
            );
        }
        for (reason, indexes) in &self.missing {
            eprintln!("tepui: cannot fetch {}: {reason}", name_indexes(indexes));
        }
        Ok(if self.missing.is_empty() && self.only_logs == 0 {
            ExitCode::SUCCESS
        } else {
            ExitCode::from(FailureKind::OutputLost.exit_status())
        })
    }
}

/// Names every one of them, as in `indexes 3, 7-9`.
fn name_indexes(indexes: &[Index]) -> String {
    let ranges: IndexRanges = indexes
        .iter()
        .flatten()
        .map(|index| (*index, *index))
        .collect();
    let ranges = ranges.ranges().map(|(first, last)| {
        if first == last {
            first.to_string()
        } else {
            format!("{first}-{last}")
        }
    });
    let ranges = ranges.collect::<Vec<_>>().join(", ");
    match indexes {
        [None] => "the task".to_owned(),
        [_] => format!("index {ranges}"),
        _ => format!("indexes {ranges}"),
    }
}
