//! The demo job of `tepui local --demo`, which prints the time periodically.

use super::{client::ChronosClient, display, locate};
use crate::{Context, commands::logs, output::try_println};
use anyhow::{Result, bail};
use serde_json::json;
use std::{
    net::SocketAddr,
    time::{Duration, Instant},
};

const JOB_NAME: &str = "clock";
/// Interval between runs.
const INTERVAL_SECONDS: u32 = 30;
/// Timeout from creating the job until its first run succeeds.
const FIRST_RUN_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Creates the demo job and prints the output of its first run.
pub(crate) async fn run(context: &Context, scheduler_address: SocketAddr) -> Result<()> {
    try_println!("==> creating a job that prints the time every {INTERVAL_SECONDS} seconds");
    let started = Instant::now();
    let client = ChronosClient::discover(context, Some(&scheduler_address.to_string())).await?;
    let job = json!({
        "name": JOB_NAME,
        "description": "Prints the current time",
        "command": "date '+    it is %H:%M:%S'",
        "schedule": format!("R//PT{INTERVAL_SECONDS}S"),
        "cpus": 0.1,
        "mem": 32,
        "disk": 1,
    });
    // The job already exists if the work directory was reused.
    let exists = client.job_names().await?.iter().any(|it| it == JOB_NAME);
    client.create_or_update(&job, exists).await?;
    loop {
        let runs = client.runs(JOB_NAME).await?;
        if runs.iter().any(|run| run.status == "succeeded") {
            break;
        }
        if started.elapsed() > FIRST_RUN_TIMEOUT {
            let reason = runs
                .first()
                .map_or_else(String::new, |run| display::run_details(run));
            bail!("timed out waiting for the demo job to succeed: {reason}");
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    let seconds = started.elapsed().as_secs_f64();
    let task = locate::choose_task(context, &client, JOB_NAME, None, None).await?;
    // Missing output is reported, and does not fail the demo.
    let _ = logs::print_job_task(context, task, &logs::LogSelection::default()).await?;
    try_println!(
        "==> first run succeeded after {seconds:.1} s; list the runs with `tepui job history \
         {JOB_NAME}`"
    );
    Ok(())
}
