//! `tepui job state`, `wait` and `cancel`, which programs use with the IDs that `tepui submit` prints.

use super::{
    client::{ChronosClient, ListedRun},
    display,
    wait::{through_failover, wait_for_run},
};
use crate::{Context, exit_code::FailureKind, output};
use anyhow::Result;
use serde_json::json;
use std::process::ExitCode;

/// Splits the name of a script's job into its stem and the script's ID.
pub(crate) fn split_name(job: &str) -> Option<(&str, u64)> {
    let (stem, id) = job.rsplit_once('-')?;
    Some((stem, id.parse().ok()?))
}

async fn latest_run(client: &ChronosClient, name: &str) -> Result<ListedRun> {
    let runs = through_failover(None, || client.runs(name)).await?;
    let no_run = || FailureKind::NotFound.error(format!("job {name} has no run in its history"));
    runs.into_iter().next().ok_or_else(no_run)
}

fn state_of(run: &ListedRun) -> &'static str {
    match &*run.status {
        "waiting" => "queued",
        "running" | "reporting" => "running",
        "succeeded" => "succeeded",
        "killed" | "skipped" => "cancelled",
        _ => "failed",
    }
}

pub(super) async fn print_state(
    context: &Context,
    client: &ChronosClient,
    job: &str,
    is_short: bool,
) -> Result<()> {
    let name = through_failover(None, || client.resolve_name(job)).await?;
    let state = match (state_of(&latest_run(client, &name).await?), is_short) {
        ("queued", true) => "running",
        ("succeeded", true) => "success",
        ("cancelled", true) => "failed",
        (state, _) => state,
    };
    output::print_result(context, &json!({"name": name, "state": state}), state)
}

/// Waits for the latest run of each job. Returns the exit status of the first that has not succeeded.
pub(crate) async fn wait_for(client: &ChronosClient, jobs: &[String]) -> Result<ExitCode> {
    let mut failure = None;
    for job in jobs {
        let name = through_failover(None, || client.resolve_name(job)).await?;
        let id = latest_run(client, &name).await?.decoded.id;
        let run = wait_for_run(client, &name, &id).await?;
        if state_of(&run) != "succeeded" {
            let reason = output::sanitize(&display::run_reason(&run));
            eprintln!("tepui: {name}: {}: {reason}", state_of(&run));
            let status = display::exit_status(&run).parse().ok();
            failure.get_or_insert(status.filter(|status| *status > 0).unwrap_or(1));
        }
    }
    Ok(ExitCode::from(failure.unwrap_or(0_u8)))
}
