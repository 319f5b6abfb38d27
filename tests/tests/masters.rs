//! Tests that several masters form a cluster and survive successive failures without losing state.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use std::time::{Duration, Instant};
use tepui_tests::{
    cluster::wait_for,
    http,
    masters::{ELECTION_TIMEOUT, MultiMasterCluster},
    scheduler::{self, TestScheduler},
};

fn set_weight(masters: &MultiMasterCluster, leader: usize, role: &str, weight: f64) -> Result<()> {
    let body = json!([{ "role": role, "weight": weight }]);
    let headers = [("Content-Type", "application/json")];
    let bytes = body.to_string();
    let address = masters.address(leader);
    let response = http::send(address, "PUT", "/weights", &headers, bytes.as_bytes())?;
    ensure!(
        response.status == 200,
        "{}: {}",
        response.status,
        response.text()
    );
    Ok(())
}

fn weights(masters: &MultiMasterCluster, leader: usize) -> Result<Value> {
    http::get(masters.address(leader), "/weights")
}

/// Kills the leader repeatedly. Each new leader has all earlier writes, and the old one rejoins as
/// a follower.
#[test]
fn three_masters_survive_successive_leader_failures() -> Result<()> {
    let mut masters = MultiMasterCluster::start(3, &[])?;
    for round in 0..4 {
        let leader = masters.wait_for_leader()?;
        set_weight(&masters, leader, &format!("role-{round}"), 2.0)?;
        masters.kill(leader)?;
        let next = masters.wait_for_leader()?;
        ensure!(next != leader, "the killed master is still the leader");
        let stored_weights = weights(&masters, next)?;
        let count = stored_weights.as_array().map_or(0, Vec::len);
        ensure!(count == round + 1, "{stored_weights}");
        masters.start_master(leader)?;
        wait_for("the old leader to follow", ELECTION_TIMEOUT, || {
            let expected = masters.address(next).to_string();
            Ok((masters.redirect_target(leader)? == Some(expected)).then_some(()))
        })?;
    }
    Ok(())
}

/// Masters may start in any order; the cluster is bootstrapped only once all of them are up.
#[test]
fn bootstrap_waits_for_all_peers() -> Result<()> {
    let mut masters = MultiMasterCluster::configure(3, &[])?;
    masters.start_master(2)?;
    masters.start_master(0)?;
    wait_for(
        "the first master to log the missing peer",
        http::DEFAULT_TIMEOUT,
        || {
            let output = masters.process(0)?.output();
            let is_waiting =
                output.contains(&format!("{} is not", masters.masters[1].raft_address));
            Ok(is_waiting.then_some(()))
        },
    )?;
    let response = http::send(masters.address(0), "GET", "/weights", &[], b"")?;
    ensure!(response.status == 503, "{}", response.status);
    masters.start_master(1)?;
    masters.wait_for_leader()?;
    Ok(())
}

/// A leader that loses its quorum steps down and returns 503 without exiting. It rejoins when the
/// others are back.
#[test]
fn leader_without_quorum_stops_serving() -> Result<()> {
    let mut masters = MultiMasterCluster::start(3, &[])?;
    let leader = masters.wait_for_leader()?;
    let pid = masters.process(leader)?.id();
    let others: Vec<usize> = (0..3).filter(|it| *it != leader).collect();
    for other in &others {
        masters.kill(*other)?;
    }
    wait_for("the leader to step down", ELECTION_TIMEOUT, || {
        let response = http::send(masters.address(leader), "GET", "/weights", &[], b"")?;
        Ok((response.status == 503).then_some(()))
    })?;
    for other in &others {
        masters.start_master(*other)?;
    }
    let next = masters.wait_for_leader()?;
    set_weight(&masters, next, "after", 2.0)?;
    ensure!(
        masters.process(leader)?.id() == pid,
        "the old leader's process was restarted"
    );
    Ok(())
}

/// With one of three masters down, the leader keeps its term through a pause of the remaining
/// follower and a pause of its own.
#[test]
fn paused_master_does_not_trigger_election() -> Result<()> {
    let mut masters = MultiMasterCluster::start(3, &["--election_timeout=150ms"])?;
    let leader = masters.wait_for_leader()?;
    masters.kill((leader + 1) % 3)?;
    let metrics = || http::get(masters.address(leader), "/metrics/snapshot");
    let metric = |name: &str| {
        let value = metrics()?[name].as_f64();
        value.with_context(|| format!("no metric {name}"))
    };
    let term = metric("tepui/raft/term")?;
    for paused in [(leader + 2) % 3, leader] {
        // Pause for several election timeouts.
        let started_at = Instant::now();
        masters.pause(paused)?;
        wait_for("a second to pass", http::DEFAULT_TIMEOUT, || {
            Ok((started_at.elapsed() > Duration::from_secs(1)).then_some(()))
        })?;
        masters.resume(paused)?;
        masters.set_weight(&format!("late-{paused}"))?;
        ensure!(metric("tepui/raft/term")? == term, "the Raft term changed");
    }
    ensure!(metric("tepui/raft/elections/no_majority")? == 0.0);
    let elections_started = metric("tepui/raft/elections/start")?;
    ensure!(
        elections_started >= 1.0,
        "the leader must have started an election"
    );
    Ok(())
}

/// A task survives the leader that launched it, and the next leader receives its status updates.
#[test]
fn task_survives_leader_failover() -> Result<()> {
    let mut masters = MultiMasterCluster::start(3, &[])?;
    masters.add_agent(&["--containerizers=process", "--resources=cpus:4;mem:1024"])?;
    let leader = masters.wait_for_leader()?;
    let info = json!({
        "user": "root", "name": "survivor", "roles": ["*"], "failover_timeout": 3600.0,
        "id": { "value": "survivor" },
        "capabilities": [{ "type": "MULTI_ROLE" }],
    });
    let mut first = TestScheduler::subscribe(masters.address(leader), info.clone())?;
    let offer = first.wait_for_offer(|_| true)?;
    let task = scheduler::command_task("outlives", &offer, 0.5, 64.0, "sleep 1000");
    first.launch(&offer, vec![task])?;
    first.wait_for_state("outlives", "TASK_RUNNING")?;

    masters.kill(leader)?;
    let next = masters.wait_for_leader()?;
    let tasks = http::get(masters.address(next), "/tasks")?;
    let task_list = tasks["tasks"].as_array().context("tasks")?;
    ensure!(
        task_list
            .iter()
            .any(|it| it["id"] == "outlives" && it["state"] == "TASK_RUNNING"),
        "{tasks}"
    );
    let mut resubscribed = TestScheduler::subscribe(masters.address(next), info)?;
    masters.wait_for_agent(0)?;
    let kill = json!({ "type": "KILL", "kill": { "task_id": { "value": "outlives" } } });
    resubscribed.call_expecting_accepted(kill)?;
    resubscribed.wait_for_state("outlives", "TASK_KILLED")?;
    Ok(())
}
