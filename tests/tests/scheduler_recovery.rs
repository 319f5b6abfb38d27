//! What a new leader of `tepui-marathon` or `tepui-chronos` serves before it has subscribed.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tepui_tests::{
    cluster::{free_port, wait_for},
    http::{self, DEFAULT_TIMEOUT},
    masters::MultiMasterCluster,
    scheduler_process::SchedulerProcess,
};

fn start_scheduler(masters: &MultiMasterCluster, binary: &str) -> Result<SchedulerProcess> {
    let addresses = masters.addresses();
    SchedulerProcess::spawn(binary, masters.dir(), &addresses, free_port()?, &[])
}

/// Replaces a scheduler with one that can read its records but cannot subscribe.
fn restart_unsubscribed(
    masters: &mut MultiMasterCluster,
    scheduler: SchedulerProcess,
    binary: &str,
) -> Result<SchedulerProcess> {
    drop(scheduler);
    let rules = json!({"disabled_endpoints": {"paths": ["/api/v1/scheduler"]}});
    masters.update_flags(0, |flags| flags.push(format!("--firewall_rules={rules}")));
    masters.restart(0)?;
    start_scheduler(masters, binary)
}

/// Returns the first successful response.
fn get(scheduler: &SchedulerProcess, path: &str) -> Result<Value> {
    wait_for(path, DEFAULT_TIMEOUT, || {
        http::get(scheduler.address, path).map(Some)
    })
}

#[test]
fn marathon_reports_its_stored_framework_id() -> Result<()> {
    let mut masters = MultiMasterCluster::start(1, &[])?;
    let marathon = start_scheduler(&masters, "tepui-marathon")?;
    let id = wait_for("a subscription", DEFAULT_TIMEOUT, || {
        let response = http::get(masters.address(0), "/frameworks")?;
        Ok(response["frameworks"][0]["id"].as_str().map(str::to_owned))
    })?;

    let marathon = restart_unsubscribed(&mut masters, marathon, "tepui-marathon")?;
    get(&marathon, "/v2/apps")?;
    assert_eq!(get(&marathon, "/v2/info")?["frameworkId"], id);
    Ok(())
}

#[test]
fn chronos_serves_the_output_of_earlier_runs() -> Result<()> {
    const RUNS: &str = "/v1/scheduler/job/greet/runs";
    let mut masters = MultiMasterCluster::start(1, &[])?;
    masters.add_agent(&[])?;
    let chronos = start_scheduler(&masters, "tepui-chronos")?;
    get(&chronos, "/v1/scheduler/jobs")?;
    let job =
        json!({"name": "greet", "command": "echo hello", "schedule": "R/2199-01-01T00:00:00Z/P1D"});
    chronos.request("POST", "/v1/scheduler/iso8601", &job)?;
    chronos.request("POST", RUNS, &json!({}))?;
    wait_for("the run to succeed", DEFAULT_TIMEOUT, || {
        Ok((get(&chronos, RUNS)?[0]["status"] == "succeeded").then_some(()))
    })?;

    let chronos = restart_unsubscribed(&mut masters, chronos, "tepui-chronos")?;
    let run = get(&chronos, RUNS)?[0].take();
    ensure!(run["page"].is_string(), "no page in {run}");
    let url = run["attempts"][0]["stdout"].as_str().context("no stdout")?;
    let path = &url[url.find("/tepui/v1/").context("not a proxy URL")?..];
    wait_for("the run's output", DEFAULT_TIMEOUT, || {
        let output = http::send(chronos.address, "GET", path, &[], b"")?.text();
        ensure!(output.contains("hello"), "{output}");
        Ok(Some(()))
    })
}
