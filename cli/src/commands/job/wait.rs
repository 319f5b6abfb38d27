//! Waits for a run, or for the jobs that run once, immediately or after such a job.

use super::{
    client::{ChronosClient, ListedJob, ListedRun, is_active},
    graph::parents,
    queue::{WaitReporter, describe_wait},
    tasks::format_progress,
};
use crate::{exit_code::FailureKind, output};
use anyhow::{Result, bail};
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use serde_json::Value;
use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};
use tepui_operator_api::text;

const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// How long the scheduler may be unavailable, as it is during a failover.
const UNAVAILABLE_TIMEOUT: Duration = Duration::from_secs(60);

/// Repeats a request while the scheduler is unavailable.
pub(super) async fn through_failover<T, F: Future<Output = Result<T>>>(
    deadline: Option<Instant>,
    request: impl Fn() -> F,
) -> Result<T> {
    let limit = Instant::now() + UNAVAILABLE_TIMEOUT;
    loop {
        match request().await {
            Err(error)
                if FailureKind::from_error(&error) == Some(FailureKind::NoMaster)
                    && Instant::now() < deadline.unwrap_or(limit).min(limit) =>
            {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            result => return result,
        }
    }
}

/// The progress of an array or gang. It is drawn only on a terminal.
struct RunBar(ProgressBar);

impl RunBar {
    fn new() -> Result<RunBar> {
        let bar = ProgressBar::no_length().with_style(ProgressStyle::with_template("")?);
        Ok(RunBar(bar.with_finish(ProgressFinish::AndClear)))
    }

    fn show(&self, run: &ListedRun) -> Result<()> {
        if let Some(tasks) = run.tasks {
            self.0
                .set_style(ProgressStyle::with_template("{bar:30} {wide_msg}")?);
            self.0.set_length(tasks.count.into());
            self.0
                .set_position((tasks.succeeded + tasks.failed + tasks.killed).into());
            self.0.set_message(format_progress(tasks));
        }
        Ok(())
    }
}

/// Waits until a run has ended and returns it. Prints its progress, or why it waits. A run that is
/// missing from the history counts as ended.
pub(super) async fn wait_for_run(
    client: &ChronosClient,
    name: &str,
    id: &str,
) -> Result<ListedRun> {
    let (mut reporter, bar) = (WaitReporter::new(), RunBar::new()?);
    loop {
        let runs = through_failover(None, || client.runs(name)).await?;
        let run = runs
            .into_iter()
            .find(|run| run.id == id)
            .unwrap_or_default();
        if !is_active(&run) {
            return Ok(run);
        }
        bar.show(&run)?;
        if reporter.take_turn() {
            let report = match run.tasks.filter(|it| it.running > 0) {
                Some(tasks) if bar.0.is_hidden() => format_progress(tasks),
                Some(_) => String::new(),
                None => describe_wait(client, &run).await,
            };
            bar.0.suspend(|| reporter.report(id, &report));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Waits until none of these jobs runs or is about to, and fails unless the last run of each has
/// succeeded. Adds `outcome` and the `states` of the jobs to `result`.
pub(crate) async fn follow(
    client: &ChronosClient,
    definitions: &[Value],
    deadline: Option<Instant>,
    result: &mut Value,
) -> Result<()> {
    let names = unscheduled(definitions);
    let (mut states, bar) = (BTreeMap::new(), RunBar::new()?);
    let mut reporter = WaitReporter::new();
    loop {
        let is_expired = deadline.is_some_and(|it| Instant::now() >= it);
        let rows = through_failover(deadline, || client.jobs()).await?;
        for name in &names {
            let row = rows.iter().find(|row| row.name == *name);
            let state = row.map_or("deleted", state);
            if states.insert(*name, state.to_owned()).as_deref() != Some(state) {
                bar.0
                    .suspend(|| eprintln!("{name}: {}", output::sanitize(state)));
            }
        }
        result["states"] = serde_json::to_value(&states)?;
        let find =
            |is_selected: fn(&str) -> bool| names.iter().find(|it| is_selected(&states[*it]));
        match find(|it| matches!(it, "running" | "queued")) {
            Some(name) if is_expired => {
                result["outcome"] = "timed_out".into();
                let state = match &*wait_reason(client, name).await {
                    "" => states[name].clone(),
                    reason => format!("{} ({reason})", states[name]),
                };
                return Err(FailureKind::TimedOut.error(format!(
                    "timed out waiting for job {name}, which is {state}; see `tepui job show {name}`"
                )));
            }
            Some(_) => {
                if let Some(name) = find(|it| it == "queued").filter(|_| reporter.take_turn()) {
                    let reason = wait_reason(client, name).await;
                    bar.0.suspend(|| reporter.report(name, &reason));
                }
                if let Some(name) = find(|it| it == "running").filter(|_| !bar.0.is_hidden())
                    && let Some(run) = client.runs(name).await.unwrap_or_default().first()
                {
                    bar.show(run)?;
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            None => {
                let failed = find(|it| !matches!(it, "succeeded" | "excused" | "disabled"));
                result["outcome"] = failed.map_or("done", |_| "failed").into();
                let Some(name) = failed else {
                    return Ok(());
                };
                bail!(
                    "job {name} has not succeeded ({}); see `tepui job logs {name}`, and start it \
                     with `tepui job run {name}`",
                    states[name]
                );
            }
        }
    }
}

/// Returns why the oldest waiting run of a job waits. Empty if there is none, or no answer.
async fn wait_reason(client: &ChronosClient, name: &str) -> String {
    let runs = client.runs(name).await.unwrap_or_default();
    match runs.iter().rfind(|run| run.waits_for.is_some()) {
        Some(run) => describe_wait(client, run).await,
        None => String::new(),
    }
}

/// Returns the state of a job from its row in the list of jobs.
fn state(row: &ListedJob) -> &str {
    match row.last.as_deref().unwrap_or_default() {
        _ if row.running > 0 => "running",
        _ if row.queued > 0 || row.next.is_some() && !row.disabled => "queued",
        "" if row.disabled => "disabled",
        "" => "not started",
        last => last,
    }
}

/// Returns the jobs that have no schedule and descend only from such jobs, parents first.
fn unscheduled(definitions: &[Value]) -> Vec<&str> {
    let mut names = Vec::new();
    loop {
        let next = definitions.iter().find(|job| {
            job["schedule"].is_null()
                && job["disabled"] != true
                && !names.contains(&text(job, "name"))
                && parents(job).all(|it| names.contains(&it))
        });
        match next {
            Some(job) => names.push(text(job, "name")),
            None => return names,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn jobs_that_depend_on_a_schedule_are_not_awaited() {
        let jobs = [
            json!({ "name": "second", "parents": ["first"] }),
            json!({ "name": "first" }),
            json!({ "name": "nightly", "schedule": "@daily" }),
            json!({ "name": "after-both", "parents": ["first", "nightly"] }),
            json!({ "name": "after-another-file", "parents": ["elsewhere"] }),
            json!({ "name": "off", "disabled": true }),
        ];
        assert_eq!(unscheduled(&jobs), ["first", "second"]);
    }
}
