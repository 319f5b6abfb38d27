//! Agents, schedulers and autoscalers outlast the only master that they were started with.

use anyhow::Result;
use serde_json::json;
use std::{fs, process::Command};
use tepui_tests::{
    cluster::{binary, free_port, wait_for},
    http::{self, DEFAULT_TIMEOUT},
    marathon::MarathonProcess,
    masters::MultiMasterCluster,
    process::Process,
};

fn add_two_masters(masters: &mut MultiMasterCluster) -> Result<()> {
    let first = masters.masters[0].raft_address.clone();
    for _ in 0..2 {
        let joined = masters.join(&first)?;
        masters.wait_for_voter(joined)?;
    }
    Ok(())
}

fn start_marathon(masters: &MultiMasterCluster) -> Result<MarathonProcess> {
    let master = masters.address(0).to_string();
    let marathon = MarathonProcess::spawn(masters.dir(), &master, free_port()?, &[])?;
    marathon.wait_for_leader()?;
    Ok(marathon)
}

fn deploy(marathon: &MarathonProcess, id: &str) -> Result<()> {
    let app = json!({"id": id, "cmd": "sleep 600", "cpus": 0.1, "mem": 32});
    wait_for("the app to be accepted", DEFAULT_TIMEOUT, || {
        let path = format!("/v2/apps{id}?force=true");
        marathon.request("PUT", &path, &app).map(Some)
    })?;
    marathon.wait_for_app(id, 1).map(drop)
}

#[test]
fn a_leading_scheduler_follows_masters_that_joined_after_it_subscribed() -> Result<()> {
    let mut masters = MultiMasterCluster::start(1, &[])?;
    masters.add_agent(&[])?;
    let marathon = start_marathon(&masters)?;
    deploy(&marathon, "/first")?;

    add_two_masters(&mut masters)?;
    deploy(&marathon, "/second")?;
    masters.kill(0)?;
    deploy(&marathon, "/third")?;
    // The first use of a new feature needs the masters' list of the scheduler's processes.
    let app = json!({"id": "/urgent", "cmd": "true", "instances": 0, "priority": 10});
    wait_for("a new feature", DEFAULT_TIMEOUT, || {
        marathon.request("PUT", "/v2/apps/urgent", &app).map(Some)
    })?;
    Ok(())
}

#[test]
fn a_standby_scheduler_takes_over_on_masters_that_joined_while_it_waited() -> Result<()> {
    let mut masters = MultiMasterCluster::start(1, &[])?;
    masters.add_agent(&[])?;
    let leader = start_marathon(&masters)?;
    let standby = start_marathon(&masters)?;

    add_two_masters(&mut masters)?;
    deploy(&leader, "/first")?;
    masters.kill(0)?;
    drop(leader);
    deploy(&standby, "/second")
}

#[test]
fn a_standby_autoscaler_takes_over_on_masters_that_joined_while_it_waited() -> Result<()> {
    let mut masters = MultiMasterCluster::start(1, &[])?;
    let config = masters.dir().join("autoscaler.toml");
    let pool = r#"
        [[pools]]
        name = 'w'
        resources = 'cpus:4;mem:2048'
        max = 1
        [pools.provider]
        type = 'command'
        create = ['true']
        delete = ['true']
        list = ['echo', '{"nodes": []}']"#;
    fs::write(&config, pool)?;
    let start = |log_line: &str| {
        let port = free_port()?;
        let mut command = Command::new(binary("tepui"));
        command.arg(format!("--master={}", masters.address(0)));
        command.args(["autoscaler", "--lease_ttl=4s", &format!("--port={port}")]);
        command.arg(format!("--config={}", config.display()));
        let process = Process::spawn(&mut command, masters.dir().join(format!("{port}.log")))?;
        wait_for(log_line, DEFAULT_TIMEOUT, || {
            Ok(process.output().contains(log_line).then_some(()))
        })?;
        anyhow::Ok((process, port))
    };
    let leader = start("elected leader")?;
    let (_standby, port) = start("standing by")?;

    add_two_masters(&mut masters)?;
    masters.kill(0)?;
    drop(leader);
    wait_for("a decision", DEFAULT_TIMEOUT, || {
        let response = http::send(([127, 0, 0, 1], port).into(), "GET", "/metrics", &[], &[])?;
        let metrics = response.text();
        let mut lines = metrics.lines();
        let count = lines.find_map(|line| line.strip_prefix("tepui_autoscaler_decisions_total "));
        Ok(count.filter(|count| *count != "0").map(drop))
    })
}
