//! `tepui job queue`, and the reports of `--wait` about a run that has not started.

use super::{
    client::{ChronosClient, ListedQueuedRun},
    display,
};
use crate::{
    Context,
    commands::service::withheld,
    output::{self, TableColumn},
};
use anyhow::Result;
use std::time::{Duration, Instant};
use tepui_chronos::responses::{QueuePlaceJson, RunJson};

/// A run that starts within this time is not reported as waiting.
const FIRST_REPORT_DELAY: Duration = Duration::from_secs(3);
/// Minimum time between two reports.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);

/// Options of `tepui job queue`.
#[derive(Debug, clap::Args)]
pub(super) struct QueueOptions {
    /// List only the queue of this role
    #[arg(long)]
    role: Option<String>,
    /// Maximum number of runs to list, up to 1000
    #[arg(short = 'n', long, value_name = "RUNS", default_value_t = 100, value_parser = clap::value_parser!(u16).range(1..=1000))]
    lines: u16,
}

const COLUMNS: &[TableColumn<ListedQueuedRun>] = &[
    ("ROLE", |run| run.queue.role.clone()),
    ("PLACE", |run| run.queue.place.to_string()),
    ("RUN", |run| run.id.clone()),
    ("OWNER", |run| run.owner.to_string()),
    ("PRIORITY", |run| {
        if run.high_priority {
            format!("{}, high", run.priority)
        } else {
            run.priority.to_string()
        }
    }),
    ("NEEDS", |run| {
        let each = output::format_resources(run.cpus, run.mem, run.disk, run.gpus);
        match run.tasks {
            Some(it) if it.gang => format!("{} x {each}", it.count),
            Some(it) => format!("{} x {each}", it.pending + it.waiting),
            None => each,
        }
    }),
    ("WAITED", |run| output::format_timestamp_age(run.since)),
    ("WHY", |run| {
        let reason = run.waits_for.as_ref().and_then(display::wait_reason);
        Vec::from_iter(format_hold(&run.queue).into_iter().chain(reason)).join("; ")
    }),
];

/// Lists the queued runs.
pub(super) async fn list(
    context: &Context,
    client: &ChronosClient,
    options: &QueueOptions,
) -> Result<()> {
    let role = options.role.as_deref();
    let queue = client.queue(role, options.lines).await?;
    output::print_table_or(context, &queue.runs, COLUMNS, "no runs are queued")?;
    if queue.total > usize::from(options.lines) {
        let (listed, total) = (queue.runs.len(), queue.total);
        eprintln!("tepui: listed {listed} of {total} queued runs; see --lines and --role");
    }
    if let Some(framework) = queue.framework.filter(|_| queue.total > 0 && !context.json) {
        output::print_lines(&withheld::fetch(context, &framework, role).await)?;
    }
    Ok(())
}

fn format_ordinal(number: usize) -> String {
    let suffix = match (number % 100, number % 10) {
        (11..=13, _) => "th",
        (_, 1) => "st",
        (_, 2) => "nd",
        (_, 3) => "rd",
        _ => "th",
    };
    format!("{number}{suffix}")
}

fn format_hold(queue: &QueuePlaceJson) -> Option<String> {
    Some(format!(
        "room is held for it on {}",
        queue.held.as_ref()?.hostname
    ))
}

/// Formats a place, such as `3rd of 40 in the queue of role batch`, and the hold if there is one.
pub(super) fn format_place(queue: &QueuePlaceJson) -> String {
    let (place, queued, role) = (format_ordinal(queue.place), queue.queued, &queue.role);
    let hold = format_hold(queue).map_or(String::new(), |it| format!("; {it}"));
    format!("{place} of {queued} in the queue of role {role}{hold}")
}

/// Returns why a run waits, according to the scheduler and the master. Empty if it does not wait.
pub(super) async fn describe_wait(client: &ChronosClient, run: &RunJson<'_>) -> String {
    let mut parts = Vec::from_iter(run.queue.as_ref().map(format_place));
    parts.extend(run.waits_for.as_ref().and_then(display::wait_reason));
    if let Some(queue) = &run.queue {
        parts.extend(client.withheld(&queue.role).await);
    }
    output::sanitize(&parts.join("; "))
}

/// Prints why a run waits, when that has changed.
pub(super) struct WaitReporter {
    next_at: Instant,
    printed: String,
}

impl WaitReporter {
    pub(super) fn new() -> WaitReporter {
        WaitReporter {
            next_at: Instant::now() + FIRST_REPORT_DELAY,
            printed: String::new(),
        }
    }

    /// Returns whether it is time for a report, and starts the next interval if so.
    pub(super) fn take_turn(&mut self) -> bool {
        let is_due = Instant::now() >= self.next_at;
        if is_due {
            self.next_at = Instant::now() + REPORT_INTERVAL;
        }
        is_due
    }

    pub(super) fn report(&mut self, subject: &str, reason: &str) {
        let line = format!("{subject}: {reason}");
        if !reason.is_empty() && line != self.printed {
            eprintln!("{line}");
            self.printed = line;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_ordinals() {
        let ordinals = [1, 2, 3, 4, 11, 12, 13, 21, 102, 111].map(format_ordinal);
        assert_eq!(
            ordinals.join(" "),
            "1st 2nd 3rd 4th 11th 12th 13th 21st 102nd 111th"
        );
    }
}
