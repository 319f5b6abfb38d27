//! `tepui job tasks`, and the progress and usage of runs.

use super::{
    JobArg,
    client::{self, ChronosClient, ListedRun},
    display,
};
use crate::{
    Context,
    output::{self, TableColumn},
};
use anyhow::Result;
use serde_json::json;
use tepui_chronos::responses::{RunJson, TaskCountsJson};

/// Options of `tepui job tasks`.
#[derive(Debug, clap::Args)]
pub(super) struct TasksOptions {
    #[command(flatten)]
    one: JobArg,
    /// Run to list, as shown by `job history` (default: the latest that has started)
    #[arg(long, value_name = "RUN")]
    run: Option<String>,
    /// List only the indexes in this state
    #[arg(long, value_parser = ["waiting", "running", "succeeded", "failed", "killed"])]
    state: Option<String>,
    /// First index to list
    #[arg(long, value_name = "INDEX", default_value_t = 0)]
    from: u32,
    /// Maximum number of indexes to list, up to 1000
    #[arg(short = 'n', long, value_name = "INDEXES", default_value_t = 100, value_parser = clap::value_parser!(u16).range(1..=1000))]
    lines: u16,
}

const COLUMNS: &[TableColumn<ListedRun>] = &[
    ("INDEX", |task| task.index.unwrap_or_default().to_string()),
    ("STATE", |task| task.status.to_string()),
    ("TOOK", |task| display::run_duration(task)),
    ("EXIT", |task| display::exit_status(task)),
    ("HOST", |task| display::host(task)),
    ("USED", |task| format_usage(task)),
    ("WHY", |task| display::run_reason(task)),
];

/// Lists the indexes of an array or gang run.
pub(super) async fn list(
    context: &Context,
    client: &ChronosClient,
    options: &TasksOptions,
) -> Result<()> {
    let name = client.resolve_name(&options.one.job).await?;
    let run = super::started_run(client, &name, options.run.as_deref()).await?;
    let (state, from, lines) = (options.state.as_deref(), options.from, options.lines);
    let mut listed = client.tasks(&name, &run.id, state, from, lines).await?;
    if context.json {
        return Ok(output::print_line(format_args!("{:#}", json!(listed)))?);
    }
    display::name_hosts(context, &mut listed.tasks).await;
    output::print_table_or(
        context,
        &listed.tasks,
        COLUMNS,
        "no such indexes are retained",
    )?;
    eprintln!(
        "{}: {}",
        run.id,
        format_progress(run.tasks.unwrap_or_default())
    );
    if let Some(last) = listed
        .tasks
        .get(usize::from(lines) - 1)
        .and_then(|it| it.index)
    {
        eprintln!("tepui: for further indexes, add --from {}", last + 1);
    }
    Ok(())
}

/// Prints which indexes of an ended array have failed, and what to do about them.
pub(super) async fn report_failures(client: &ChronosClient, name: &str, run: &RunJson<'_>) {
    if run.tasks.is_some_and(|it| !it.gang)
        && let Ok(listed) = client.tasks(name, &run.id, None, 0, 0).await
        && let Some(failed) = listed.indexes.get("failed")
        && let Some((first, _)) = failed.ranges().next()
    {
        let stamp = client::run_timestamp(&run.id);
        eprintln!("failed indexes: {failed}");
        eprintln!("  see why:        tepui job logs {name} --run {stamp} --index {first}");
        eprintln!("  run them again: tepui job run {name} --again {stamp}");
    }
}

/// Formats counts, as in `90 of 100 succeeded, 2 failed, 8 running`.
pub(super) fn format_progress(tasks: TaskCountsJson) -> String {
    let others = [
        (tasks.failed, "failed"),
        (tasks.killed, "killed"),
        (tasks.running, "running"),
        (tasks.waiting, "to retry"),
        (tasks.pending, "not started"),
    ];
    let others = others.into_iter().filter(|(count, _)| *count > 0);
    let others = String::from_iter(others.map(|(count, state)| format!(", {count} {state}")));
    format!("{} of {} succeeded{others}", tasks.succeeded, tasks.count)
}

/// Formats what a run has used beside its request, as in `peak 12 of 128 MB, 0.31 s of CPU with 0.1
/// cpus`.
pub(super) fn format_usage(run: &RunJson) -> String {
    let usage = run.usage.unwrap_or_default();
    let megabytes = usage.peak_memory_bytes.map(|it| it.div_ceil(1 << 20));
    let memory = megabytes.map(|it| format!("peak {it} of {} MB", usage.mem));
    let seconds = usage.cpu_millis.map(|it| it as f64 / 1000.0);
    let cpu = seconds.map(|it| format!("{it:.2} s of CPU with {} cpus", usage.cpus));
    let gpu = usage.gpu.map(|gpu| {
        let (seconds, megabytes) = (gpu.millis / 1000, gpu.peak_memory_bytes.div_ceil(1 << 20));
        format!(
            "{seconds} s of GPU with {} gpus, peak {megabytes} MB on them",
            gpu.count
        )
    });
    Vec::from_iter(memory.into_iter().chain(cpu).chain(gpu)).join(", ")
}
