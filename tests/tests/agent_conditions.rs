//! Agent conditions with real processes: how they reach offers, lists, alerts and schedulers.

use crate::members::SmallDisk;
use anyhow::{Context as _, Result, ensure};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::process::Command;
use tepui_tests::{
    cluster::{Cluster, binary, wait_for},
    http::{self, DEFAULT_TIMEOUT, StreamingResponse},
    scheduler::{TestScheduler, command_task},
};

const AGENT: &[&str] = &["--containerizers=process", "--resources=cpus:4;mem:1024"];

/// Waits until the output of a `tepui` command contains `text`.
fn wait_for_output(cluster: &Cluster, arguments: &[&str], text: &str) -> Result<()> {
    wait_for(text, DEFAULT_TIMEOUT, || {
        let master = format!("--master={}", cluster.master.address);
        let output = Command::new(binary("tepui"))
            .arg(master)
            .args(arguments)
            .output()?;
        let output = String::from_utf8(output.stdout)?;
        ensure!(output.contains(text), "{output}");
        Ok(Some(()))
    })
}

/// Opens the stream of a scheduler, and reads it until the agents' health equals `expected`.
fn wait_for_health(cluster: &Cluster, framework: &str, expected: &Value) -> Result<()> {
    let path = format!("/tepui/v1/endpoints/drained?framework={framework}");
    let request = http::request_bytes("GET", &path, &[], b"");
    let mut stream = StreamingResponse::open(cluster.master.address, &request)?;
    let mut received = String::new();
    wait_for("the agents' health", DEFAULT_TIMEOUT, || {
        let chunk = stream.next_chunk()?.context("the stream ended")?;
        received.push_str(str::from_utf8(&chunk)?);
        let data = received.lines().filter_map(|it| it.strip_prefix("data: "));
        let mut statuses = data.filter_map(|it| serde_json::from_str::<Value>(it).ok());
        ensure!(statuses.any(|it| it["agents"] == *expected), "{received}");
        Ok(Some(()))
    })
}

#[test]
fn silent_agents_get_no_offers_and_time_out_under_a_new_leader() -> Result<()> {
    let mut cluster = Cluster::start(&["--agent_ping_timeout=3secs"])?;
    let index = cluster.add_agent(AGENT)?;
    let mut scheduler = TestScheduler::subscribe_default(cluster.master.address, "f")?;
    let framework = scheduler.framework_id.clone();
    let offer = scheduler.wait_for_offer(|_| true)?;
    let task = command_task("t", &offer, 0.1, 32.0, "sleep 600");
    scheduler.launch(&offer, vec![task])?;
    scheduler.wait_for_state("t", "TASK_RUNNING")?;
    scheduler.wait_for_offer(|_| true)?;

    cluster.agents[index].signal(Signal::STOP)?;
    wait_for_output(&cluster, &["agents"], "inactive (silent)")?;
    wait_for_output(&cluster, &["explain", "--role=*"], "the agent is silent")?;
    cluster.agents[index].signal(Signal::CONT)?;
    scheduler.wait_for_offer(|_| true)?;

    // The host still answers, so it is not down. The framework keeps its task, as in Mesos.
    cluster.agents[index].kill()?;
    cluster.restart_master()?;
    wait_for_output(&cluster, &["status"], "is silent")?;
    let timed_out = [&offer["agent_id"]["value"]];
    let expected = json!({"down": [], "timed_out": timed_out, "is_partition_suspected": false});
    wait_for_health(&cluster, &framework, &expected)?;
    let metrics = http::get(cluster.master.address, "/metrics/snapshot")?;
    ensure!(metrics["tepui/agents/silent"] == 1.0, "{metrics}");
    ensure!(metrics["master/slaves_unreachable"] == 0.0, "{metrics}");
    Ok(())
}

#[test]
fn disk_pressure_reaches_every_leader() -> Result<()> {
    let mut cluster = Cluster::start(&[])?;
    let work_dir = cluster.dir().join("agent-0");
    let _disk = SmallDisk::mount(&work_dir)?;
    cluster.add_agent(AGENT)?;
    let filler = work_dir.join("filler");
    ensure!(std::fs::write(&filler, vec![1; 9 << 20]).is_err());
    wait_for_output(&cluster, &["status"], "under disk pressure")?;

    cluster.restart_master()?;
    wait_for_output(&cluster, &["agents"], "disk_pressure")?;
    let mut scheduler = TestScheduler::subscribe_default(cluster.master.address, "f")?;
    wait_for_output(&cluster, &["explain", "--role=*"], "the agent is")?;
    std::fs::remove_file(filler)?;
    scheduler.wait_for_offer(|_| true)?;
    wait_for_output(&cluster, &["status"], "no alerts")
}
