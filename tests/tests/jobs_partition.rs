//! What Jepsen found in Chronos in 2015: after a partition jobs ran late, or never again. Here hosts fall silent instead,
//! which is the same for all others.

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
    http::{self, PATIENCE},
    masters::Masters,
    scheduler_process::Program,
};

const PATH: &str = "/v1/scheduler/job/tick/runs";
/// Longer than any lease, and than the masters' patience with each other.
const SILENCE: Duration = Duration::from_secs(8);

struct Hosts {
    masters: Masters,
    schedulers: Vec<Program>,
}

impl Hosts {
    fn start() -> Result<Hosts> {
        let mut masters = Masters::start(3, &[])?;
        masters.add_agent(&[
            "--containerizers=process",
            "--resources=cpus:4;mem:2048;disk:4096",
        ])?;
        let mut schedulers = Vec::new();
        for _ in 0..2 {
            let (port, addresses) = (free_port()?, masters.addresses());
            let flags = ["--kept_runs=1000", "--failure_retry=100"];
            let folder = masters.folder();
            schedulers.push(Program::run(
                "tepui-chronos",
                folder,
                &addresses,
                port,
                &flags,
            )?);
        }
        let hosts = Hosts {
            masters,
            schedulers,
        };
        hosts.leader()?;
        Ok(hosts)
    }

    /// The scheduler that leads, as those say that answer.
    fn leader(&self) -> Result<usize> {
        wait_for("a scheduler that leads", PATIENCE, || {
            let said = self.schedulers.iter().find_map(|it| {
                let leader = http::get(it.address, "/v1/scheduler/leader").ok()?;
                Some(leader["leader"].as_str()?.to_owned())
            });
            let leads = |it: &Program| said.as_deref() == Some(&it.address.to_string());
            Ok(self.schedulers.iter().position(leads))
        })
    }

    fn runs(&self) -> Result<Vec<Value>> {
        let runs = http::get(self.schedulers[self.leader()?].address, PATH)?;
        Ok(runs.as_array().context("runs")?.clone())
    }

    /// Waits until runs that are due from now on begin within a second, and end.
    fn is_prompt(&self) -> Result<()> {
        let seen = self.runs()?.len();
        wait_for("runs on time", PATIENCE, || {
            let runs = self.runs()?;
            let new = &runs[..runs.len().saturating_sub(seen)];
            let is_good = |it: &&Value| it["status"] == "succeeded";
            let good: Vec<&Value> = new.iter().filter(is_good).take(3).collect();
            Ok((good.len() == 3 && good.iter().all(|it| lateness(it) < 1_000)).then_some(()))
        })
    }
}

fn millis(text: &Value) -> i64 {
    let time = text.as_str().and_then(|it| it.parse::<Version>().ok());
    time.map_or(0, |it| it.0)
}

fn lateness(run: &Value) -> i64 {
    millis(&run["attempts"][0]["launchedAt"]) - millis(&run["cause"]["schedule"]["last"])
}

fn pass(time: Duration) -> Result<()> {
    let began = Instant::now();
    wait_for("some time to pass", PATIENCE, || {
        Ok((began.elapsed() > time).then_some(()))
    })
}

#[test]
fn jobs_run_again_after_every_silence() -> Result<()> {
    let hosts = Hosts::start()?;
    let done = hosts.masters.folder().join("done");
    let job = json!({
        "name": "tick",
        "command": format!("echo $CHRONOS_JOB_RUN_TIME >> {}", done.display()),
        "schedule": "R//PT1S",
        "retries": 5,
    });
    let first = &hosts.schedulers[hosts.leader()?];
    first.ask("POST", "/v1/scheduler/iso8601", &job)?;
    hosts.is_prompt()?;

    // Most masters, so that nothing can be decided; then whoever leads the jobs, who lives on deposed.
    let leader = hosts.masters.leader()?;
    let silent = [leader, (leader + 1) % 3];
    silent.iter().try_for_each(|it| hosts.masters.pause(*it))?;
    pass(SILENCE)?;
    silent.iter().try_for_each(|it| hosts.masters.resume(*it))?;
    hosts.is_prompt()?;
    let leader = hosts.leader()?;
    hosts.schedulers[leader].signal(Signal::STOP)?;
    pass(SILENCE)?;
    hosts.schedulers[leader].signal(Signal::CONT)?;
    hosts.is_prompt()?;
    // And an agent that its masters do not hear.
    hosts.masters.agents[0].signal(Signal::STOP)?;
    pass(SILENCE)?;
    hosts.masters.agents[0].signal(Signal::CONT)?;
    hosts.is_prompt()?;
    check(&hosts.runs()?, &done)
}

/// Each due time has its run or its entry, and each run was done once.
fn check(runs: &[Value], done: &Path) -> Result<()> {
    let mut next = None;
    let mut good = 0;
    for run in runs.iter().rev() {
        let due = &run["cause"]["schedule"];
        let (first, last) = (millis(&due["first"]), millis(&due["last"]));
        ensure!(
            next.is_none_or(|it| it == first),
            "{run} does not follow {next:?}"
        );
        next = Some(last + 1_000);
        good += usize::from(run["status"] == "succeeded");
    }
    let text = std::fs::read_to_string(done)?;
    let lines: BTreeSet<&str> = text.lines().collect();
    ensure!(
        lines.len() == text.lines().count(),
        "something was done twice: {text}"
    );
    // The last one may be under way.
    ensure!(
        lines.len() >= good,
        "{good} runs have succeeded, and {} were done",
        lines.len()
    );
    Ok(())
}
