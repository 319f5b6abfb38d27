//! Regression test for the Chronos bugs that Jepsen found in 2015: after a network partition, jobs
//! ran late or never again. Partitions are simulated by pausing processes, which looks the same to
//! their peers.

use anyhow::{Context as _, Result, ensure};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::{
    collections::BTreeSet,
    path::Path,
    time::{Duration, Instant},
};
use tepui_marathon_machine::Version;
use tepui_tests::{
    cluster::{free_port, wait_for},
    http::{self, DEFAULT_TIMEOUT},
    masters::MultiMasterCluster,
    scheduler_process::SchedulerProcess,
};

const RUNS_PATH: &str = "/v1/scheduler/job/tick/runs";
/// Longer than any lease and than the masters' election timeout.
const PAUSE_DURATION: Duration = Duration::from_secs(8);

struct JobCluster {
    masters: MultiMasterCluster,
    schedulers: Vec<SchedulerProcess>,
}

impl JobCluster {
    fn start() -> Result<JobCluster> {
        let mut masters = MultiMasterCluster::start(3, &[])?;
        masters.add_agent(&[
            "--containerizers=process",
            "--resources=cpus:4;mem:2048;disk:4096",
        ])?;
        let mut schedulers = Vec::new();
        for _ in 0..2 {
            let (port, addresses) = (free_port()?, masters.addresses());
            let flags = ["--kept_runs=1000", "--failure_retry=100"];
            let directory = masters.dir();
            schedulers.push(SchedulerProcess::spawn(
                "tepui-chronos",
                directory,
                &addresses,
                port,
                &flags,
            )?);
        }
        let cluster = JobCluster {
            masters,
            schedulers,
        };
        cluster.leader()?;
        Ok(cluster)
    }

    /// Returns the index of the leading scheduler, as reported by the first one that responds.
    fn leader(&self) -> Result<usize> {
        wait_for("a leading scheduler", DEFAULT_TIMEOUT, || {
            let reported_leader = self.schedulers.iter().find_map(|it| {
                let leader = http::get(it.address, "/v1/scheduler/leader").ok()?;
                Some(leader["leader"].as_str()?.to_owned())
            });
            let is_leader =
                |it: &SchedulerProcess| reported_leader.as_deref() == Some(&it.address.to_string());
            Ok(self.schedulers.iter().position(is_leader))
        })
    }

    fn runs(&self) -> Result<Vec<Value>> {
        let runs = http::get(self.schedulers[self.leader()?].address, RUNS_PATH)?;
        Ok(runs.as_array().context("runs")?.clone())
    }

    /// Waits until three new runs have each launched within a second of their due time and
    /// succeeded.
    fn wait_for_punctual_runs(&self) -> Result<()> {
        let previous_count = wait_for("the runs", DEFAULT_TIMEOUT, || self.runs().map(Some))?.len();
        wait_for("runs on time", DEFAULT_TIMEOUT, || {
            let runs = self.runs()?;
            let new = &runs[..runs.len().saturating_sub(previous_count)];
            let has_succeeded = |it: &&Value| it["status"] == "succeeded";
            let succeeded: Vec<&Value> = new.iter().filter(has_succeeded).take(3).collect();
            Ok(
                (succeeded.len() == 3 && succeeded.iter().all(|it| launch_delay_ms(it) < 1_000))
                    .then_some(()),
            )
        })
    }
}

fn parse_millis(text: &Value) -> i64 {
    let time = text.as_str().and_then(|it| it.parse::<Version>().ok());
    time.map_or(0, |it| it.0)
}

fn launch_delay_ms(run: &Value) -> i64 {
    parse_millis(&run["attempts"][0]["launchedAt"])
        - parse_millis(&run["cause"]["schedule"]["last"])
}

fn wait_for_duration(time: Duration) -> Result<()> {
    let started_at = Instant::now();
    wait_for("some time to pass", DEFAULT_TIMEOUT, || {
        Ok((started_at.elapsed() > time).then_some(()))
    })
}

#[test]
fn jobs_resume_after_every_partition() -> Result<()> {
    let cluster = JobCluster::start()?;
    let run_log = cluster.masters.dir().join("done");
    let job = json!({
        "name": "tick",
        "command": format!("echo $CHRONOS_JOB_RUN_TIME >> {}", run_log.display()),
        "schedule": "R//PT1S",
        "retries": 5,
    });
    let first = &cluster.schedulers[cluster.leader()?];
    first.request("POST", "/v1/scheduler/iso8601", &job)?;
    cluster.wait_for_punctual_runs()?;

    // Pause a majority of the masters, so that nothing commits. Then pause the leading scheduler,
    // which resumes after it has been deposed.
    let leader = cluster.masters.wait_for_leader()?;
    let paused = [leader, (leader + 1) % 3];
    paused
        .iter()
        .try_for_each(|it| cluster.masters.pause(*it))?;
    wait_for_duration(PAUSE_DURATION)?;
    paused
        .iter()
        .try_for_each(|it| cluster.masters.resume(*it))?;
    cluster.wait_for_punctual_runs()?;
    let leader = cluster.leader()?;
    cluster.schedulers[leader].signal(Signal::STOP)?;
    wait_for_duration(PAUSE_DURATION)?;
    cluster.schedulers[leader].signal(Signal::CONT)?;
    cluster.wait_for_punctual_runs()?;
    // Pause the agent, so that the masters lose contact with it.
    cluster.masters.agents[0].signal(Signal::STOP)?;
    wait_for_duration(PAUSE_DURATION)?;
    cluster.masters.agents[0].signal(Signal::CONT)?;
    cluster.wait_for_punctual_runs()?;
    check_runs(&cluster.runs()?, &run_log)
}

/// Checks that the run history covers every due time and that no run executed twice.
fn check_runs(runs: &[Value], run_log: &Path) -> Result<()> {
    let mut next = None;
    let mut succeeded = 0;
    for run in runs.iter().rev() {
        let due = &run["cause"]["schedule"];
        let (first, last) = (parse_millis(&due["first"]), parse_millis(&due["last"]));
        ensure!(
            next.is_none_or(|it| it == first),
            "{run} does not follow {next:?}"
        );
        next = Some(last + 1_000);
        succeeded += usize::from(run["status"] == "succeeded");
    }
    let text = std::fs::read_to_string(run_log)?;
    let lines: BTreeSet<&str> = text.lines().collect();
    ensure!(
        lines.len() == text.lines().count(),
        "a run executed twice: {text}"
    );
    // The last run may still be in progress.
    ensure!(
        lines.len() >= succeeded,
        "{succeeded} runs have succeeded, but only {} executed",
        lines.len()
    );
    Ok(())
}
