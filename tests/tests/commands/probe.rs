//! Tests `tepui probe` against both schedulers.

use super::{AGENT, command, json, tepui};
use anyhow::{Result, ensure};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use std::process::{Output, Stdio};
use tepui_tests::{
    chronos::ChronosProcess,
    cluster::{Cluster, free_port, wait_for},
    http::{self, DEFAULT_TIMEOUT},
    marathon::MarathonProcess,
};

const NOT_RUN: [&str; 4] = ["1 404", "1 200", "0 504", "0 503"];

/// Checks the exit status, and the `result` and `status` of each step.
fn check(output: &Output, exit_status: i32, steps: [&str; 4]) -> Result<()> {
    let stdout = String::from_utf8_lossy(&output.stdout);
    let lines: Vec<&str> = stdout.lines().collect();
    ensure!(
        output.status.code() == Some(exit_status) && lines.len() == 12,
        "{output:?}"
    );
    let names = ["clear", "create", "run", "delete"];
    for ((name, step), lines) in names.iter().zip(steps).zip(lines.chunks(3)) {
        let time = lines[2].strip_prefix(&format!("- {name}.responseTime "));
        ensure!(
            lines[0] == format!("- {name}.result {}", &step[..1])
                && lines[1] == format!("- {name}.status {}", &step[2..])
                && time.is_some_and(|it| it.parse::<u64>().is_ok()),
            "{name}: expected {step}: {output:?}"
        );
    }
    Ok(())
}

/// Tests the probe of `scheduler`. `noun` is its CLI command, `state` that of the probe's task
/// afterward, and `post` stores a workload that has the probe's name and the given command.
fn check_cycles(
    cluster: &Cluster,
    [scheduler, noun, state]: [&str; 3],
    post: impl Fn(&str) -> Result<()>,
) -> Result<()> {
    let probe = |flags: &str| tepui(cluster, &format!("probe {scheduler}{flags}"));
    let stored = || {
        let list = json(cluster, &format!("{noun} list --json"))?;
        anyhow::Ok(serde_json::from_value::<Vec<Value>>(list)?)
    };

    check(&probe("")?, 0, ["1 404", "1 200", "1 200", "1 200"])?;
    wait_for("the probe's task to have ended", DEFAULT_TIMEOUT, || {
        let tasks = json(cluster, "task list --all --json")?;
        Ok((tasks[0]["state"] == state).then_some(()))
    })?;
    ensure!(stored()?.is_empty());

    check(&probe(" --cpus=99 --timeout=100ms")?, 124, NOT_RUN)?;
    ensure!(stored()?.is_empty());

    let start_waiting_probe = || {
        let mut probe = command(cluster, &format!("probe {scheduler} --cpus=99"));
        let child = probe.stdout(Stdio::piped()).spawn()?;
        wait_for("the probe's workload", DEFAULT_TIMEOUT, || {
            Ok((!stored()?.is_empty()).then_some(()))
        })?;
        anyhow::Ok(child)
    };
    let child = start_waiting_probe()?;
    kill_process(Pid::from_child(&child), Signal::INT)?;
    let interrupted = ["1 404", "1 200", "0 503", "0 503"];
    check(&child.wait_with_output()?, 130, interrupted)?;
    ensure!(stored()?.is_empty());

    // The next probe clears what a killed probe has left, and what one of INDIGO's has.
    let mut child = start_waiting_probe()?;
    child.kill()?;
    child.wait()?;
    let cleared = ["1 200", "1 200", "0 504", "0 503"];
    check(&probe(" --cpus=99 --timeout=0")?, 124, cleared)?;
    post("echo hi; sleep 10; echo bye;")?;
    check(&probe(" --cpus=99 --timeout=0")?, 124, cleared)?;

    post("echo precious")?;
    check(&probe("")?, 1, ["0 409", "0 503", "0 503", "0 503"])?;
    // This name is part of the other one.
    check(&probe(" --name=test --cpus=99 --timeout=0")?, 124, NOT_RUN)?;
    let stored = stored()?;
    ensure!(
        stored.len() == 1 && stored[0].to_string().contains("zabbix-test-"),
        "{stored:?}"
    );
    Ok(())
}

fn create(address: std::net::SocketAddr, path: &str, definition: &Value) -> Result<()> {
    let headers = [("Content-Type", "application/json")];
    let body = definition.to_string();
    let response = http::send(address, "POST", path, &headers, body.as_bytes())?;
    ensure!(response.status < 300, "{}", response.text());
    Ok(())
}

#[test]
fn marathon_probe_runs_a_task_and_deletes_only_its_own_app() -> Result<()> {
    let mut cluster = Cluster::start(&[])?;
    cluster.add_agent(AGENT)?;
    let marathon = MarathonProcess::start(&cluster, free_port()?)?;
    check_cycles(&cluster, ["marathon", "service", "killed"], |command| {
        let app = json!({"id": "zabbix-test-app", "cmd": command, "instances": 0});
        create(marathon.address, "/v2/apps", &app)
    })?;

    let line = format!("probe marathon --services={}", marathon.address);
    drop(marathon);
    check(&tepui(&cluster, &line)?, 4, ["0 503"; 4])
}

#[test]
fn chronos_probe_runs_a_task_and_deletes_only_its_own_job() -> Result<()> {
    let mut cluster = Cluster::start(&[])?;
    cluster.add_agent(AGENT)?;
    let chronos = ChronosProcess::start(&cluster, free_port()?, &[])?;
    check_cycles(&cluster, ["chronos", "job", "finished"], |command| {
        let job = json!({"name": "zabbix-test-job", "command": command, "schedule": "R0//PT1H"});
        create(chronos.address, "/v1/scheduler/iso8601", &job)
    })
}

#[test]
fn mesos_probe_prints_metrics_for_the_named_host() -> Result<()> {
    let mut cluster = Cluster::start(&[])?;
    cluster.add_agent(AGENT)?;
    let mut probe = command(&cluster, "probe mesos");
    let stdout = String::from_utf8(probe.arg("--host=blue cluster").output()?.stdout)?;
    for item in ["elected 1", "cpus_total 4", "tasks_failed 0"] {
        let line = format!("\"blue cluster\" master.{item}\n");
        ensure!(stdout.contains(&line), "{stdout}");
    }
    let output = tepui(&cluster, "probe mesos --host=a\"b")?;
    ensure!(output.status.code() == Some(2), "{output:?}");
    Ok(())
}
