//! The first job of `tepui local --demo`: it says what time it is, again and again.

use super::{display, client::Way};
use crate::{Context, commands::logs, output::tell};
use anyhow::{Result, bail};
use serde_json::{Value, json};
use std::{
    net::SocketAddr,
    time::{Duration, Instant},
};
use tepui_operator_api::text;

const NAME: &str = "clock";
/// Between two runs.
const SECONDS: u32 = 30;
/// From the request to the end of the first run.
const PATIENCE: Duration = Duration::from_secs(60);
/// Between two looks.
const LOOK: Duration = Duration::from_millis(200);

/// Has it run, and shows what the first run wrote.
pub(crate) async fn run(context: &Context, jobs: SocketAddr) -> Result<()> {
    tell!("==> running a job: every {SECONDS} seconds it says what time it is");
    let started = Instant::now();
    let way = Way::find(context, Some(&jobs.to_string())).await?;
    let job = json!({
        "name": NAME,
        "description": "Says what time it is",
        "command": "date '+    it is %H:%M:%S'",
        "schedule": format!("R//PT{SECONDS}S"),
        "cpus": 0.1,
        "mem": 32,
        "disk": 1,
    });
    // A folder that was kept has it from the last time.
    let is_there = way.names().await?.iter().any(|it| it == NAME);
    way.put(&job, is_there).await?;
    loop {
        let runs = way.runs(NAME).await?;
        if runs.iter().any(|it| it["status"] == "succeeded") {
            break;
        }
        if started.elapsed() > PATIENCE {
            let why = display::why(runs.first().unwrap_or(&Value::Null));
            bail!("the job does not run: {why}");
        }
        tokio::time::sleep(LOOK).await;
    }
    let seconds = started.elapsed().as_secs_f64();
    let attempt = super::attempt(&way, NAME, None).await?;
    let task = text(&attempt, "taskId").to_owned();
    logs::run(context, logs::Options::of(task, false, None)).await?;
    tell!(
        "==> it ran after {seconds:.1} s; `tepui job history {NAME}` lists this run and the next ones"
    );
    Ok(())
}
