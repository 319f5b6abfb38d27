//! Waits for the jobs that run once, immediately or after such a job.

use super::{
    client::{ChronosClient, ListedJob},
    graph::parents,
    queue::{WaitReporter, describe_wait},
};
use crate::{exit_code::FailureKind, output};
use anyhow::{Result, bail};
use serde_json::Value;
use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};
use tepui_operator_api::text;

const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// How long the scheduler may be unavailable, as it is during a failover.
const UNAVAILABLE_TIMEOUT: Duration = Duration::from_secs(60);

/// Waits until none of these jobs runs or is about to, and fails unless the last run of each has
/// succeeded. Adds `outcome` and the `states` of the jobs to `result`.
pub(crate) async fn follow(
    client: &ChronosClient,
    definitions: &[Value],
    deadline: Option<Instant>,
    result: &mut Value,
) -> Result<()> {
    let names = unscheduled(definitions);
    let (mut states, mut reached_at) = (BTreeMap::new(), Instant::now());
    let mut reporter = WaitReporter::new();
    loop {
        let is_expired = deadline.is_some_and(|it| Instant::now() >= it);
        let rows = match client.jobs().await {
            Err(error)
                if FailureKind::from_error(&error) == Some(FailureKind::NoMaster)
                    && !is_expired
                    && reached_at.elapsed() < UNAVAILABLE_TIMEOUT =>
            {
                tokio::time::sleep(POLL_INTERVAL).await;
                continue;
            }
            rows => rows?,
        };
        reached_at = Instant::now();
        for name in &names {
            let row = rows.iter().find(|row| row.name == *name);
            let state = row.map_or("deleted", state);
            if states.insert(*name, state.to_owned()).as_deref() != Some(state) {
                eprintln!("{name}: {}", output::sanitize(state));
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
                    reporter.report(name, &wait_reason(client, name).await);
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
