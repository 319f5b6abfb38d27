//! Tests custom executors: framework-supplied programs that run the framework's tasks.

use anyhow::{Context, Result, ensure};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use serde_json::{Value, json};
use std::fs;
use tepui_tests::{
    cluster::{Cluster, binary, wait_for},
    http,
    scheduler::{self, TestScheduler},
};

const AGENT: &[&str] = &[
    "--containerizers=process",
    "--resources=cpus:4;mem:4096;disk:4096;ports:[31000-31099]",
];

/// Returns a task for the test executor, which all tasks share.
fn task(name: &str, offer: &Value, mem: f64) -> Value {
    let mut task = scheduler::command_task(name, offer, 0.5, mem, "");
    let fields = task.as_object_mut().expect("a task");
    fields.remove("command");
    let resource = |name: &str, value: f64| json!({ "name": name, "type": "SCALAR", "scalar": { "value": value } });
    task["executor"] = json!({
        "type": "CUSTOM",
        "executor_id": { "value": "trial" },
        "command": { "shell": false, "value": binary("trial_executor"), "arguments": ["trial"] },
        "resources": [resource("cpus", 0.1), resource("mem", 64.0)],
    });
    task
}

/// Waits for an offer of all the agent's CPUs.
fn wait_for_full_offer(scheduler: &mut TestScheduler) -> Result<Value> {
    scheduler.wait_for_offer(|it| scheduler::scalar_amount(it, "cpus") == 4.0)
}

#[test]
fn executor_survives_agent_restart_and_its_exit_fails_its_tasks() -> Result<()> {
    let mut cluster = Cluster::start(&[])?;
    cluster.add_agent(AGENT)?;
    let mut scheduler = TestScheduler::subscribe_default(cluster.master.address, "trial")?;
    let offer = wait_for_full_offer(&mut scheduler)?;
    let mut short = task("short", &offer, 64.0);
    short["data"] = json!(BASE64_STANDARD.encode("done"));
    let tasks = vec![task("one", &offer, 64.0), task("two", &offer, 64.0), short];
    scheduler.launch(&offer, tasks)?;
    for name in ["one", "two", "short"] {
        scheduler.wait_for_state(name, "TASK_RUNNING")?;
    }
    scheduler.wait_for_state("short", "TASK_FINISHED")?;

    // The executor holds the resources of its running tasks and releases those of the finished one.
    let agent = cluster.agents[0].address;
    let offered_cpus = |offer: &Value| scheduler::scalar_amount(offer, "cpus");
    let offer = scheduler.wait_for_offer(|it| (offered_cpus(it) - 2.9).abs() < 1e-9)?;
    let statistics = http::get(agent, "/monitor/statistics")?;
    let limit = &statistics[0]["statistics"]["mem_limit_bytes"];
    // The memory limit is not lowered, because the memory may still be in use.
    ensure!(*limit == json!(256 << 20), "{statistics}");
    let state = http::get(agent, "/state")?;
    let executors = &state["frameworks"][0]["executors"];
    let count = executors[0]["tasks"].as_array().map(Vec::len);
    ensure!(
        executors[0]["id"] == "trial" && count == Some(2),
        "{executors}"
    );

    // A framework message reaches the running executor, which echoes it.
    let agent_id = offer["agent_id"].clone();
    let data = BASE64_STANDARD.encode("ping");
    let (executor_id, message) = (json!({ "value": "trial" }), "MESSAGE");
    let call = json!({ "agent_id": agent_id, "executor_id": executor_id, "data": data });
    scheduler.call_expecting_accepted(json!({ "type": message, "message": call }))?;
    let response =
        scheduler.wait_for_event("the executor's reply", http::DEFAULT_TIMEOUT, |it| {
            it["type"] == message
        })?;
    ensure!(response["message"]["data"] == data, "{response}");
    let metrics = http::get(agent, "/metrics/snapshot")?;
    ensure!(
        metrics["slave/valid_framework_messages"] == 2.0,
        "{metrics}"
    );

    // After an agent crash and restart, the same executor process resubscribes.
    let output = || -> Result<String> {
        let directory = executors[0]["directory"].as_str().context("directory")?;
        Ok(fs::read_to_string(format!("{directory}/stdout"))?)
    };
    cluster.agents[0].kill()?;
    cluster.restart_agent(0, AGENT)?;
    wait_for("the executor to resubscribe", http::DEFAULT_TIMEOUT, || {
        Ok((output()?.matches("SUBSCRIBED").count() == 2).then_some(()))
    })?;
    ensure!(output()?.matches("pid").count() == 1, "{}", output()?);
    scheduler.call_expecting_accepted(
        json!({ "type": "KILL", "kill": { "task_id": { "value": "one" } } }),
    )?;
    scheduler.wait_for_state("one", "TASK_KILLED")?;

    // Shutting down the executor fails its remaining tasks.
    let call = json!({ "agent_id": agent_id, "executor_id": executor_id });
    scheduler.call_expecting_accepted(json!({ "type": "SHUTDOWN", "shutdown": call }))?;
    let status = scheduler.wait_for_state("two", "TASK_FAILED")?;
    ensure!(status["reason"] == "REASON_EXECUTOR_TERMINATED", "{status}");
    let failure = scheduler.wait_for_event(
        "the executor's FAILURE event",
        http::DEFAULT_TIMEOUT,
        |it| it["type"] == "FAILURE",
    )?;
    ensure!(
        failure["failure"]["executor_id"] == executor_id,
        "{failure}"
    );
    scheduler.decline(&offer, 0.0)?;
    wait_for_full_offer(&mut scheduler)?;
    Ok(())
}

/// With credentials configured, executor calls without a valid token are rejected.
#[test]
fn executor_api_rejects_unauthenticated_calls() -> Result<()> {
    let mut cluster = Cluster::start(&[])?;
    let accounts = cluster.dir().join("accounts");
    fs::write(&accounts, "operator secret\n")?;
    let accounts = format!("--http_credentials={}", accounts.display());
    let flags = [AGENT, &[accounts.as_str()]].concat();
    let index = cluster.start_agent(&flags)?;
    let agent = cluster.agents[index].address;
    let mut scheduler = TestScheduler::subscribe_default(cluster.master.address, "trial")?;
    let offer = wait_for_full_offer(&mut scheduler)?;
    scheduler.launch(&offer, vec![task("one", &offer, 64.0)])?;
    scheduler.wait_for_state("one", "TASK_RUNNING")?;
    let call = json!({
        "type": "SUBSCRIBE",
        "framework_id": { "value": scheduler.framework_id },
        "executor_id": { "value": "trial" },
        "subscribe": {},
    });
    for (token, expected) in [(None, 403), (Some("Bearer x"), 403)] {
        let mut headers = vec![("Content-Type", "application/json")];
        headers.extend(token.map(|it| ("Authorization", it)));
        let body = call.to_string();
        let response = http::send(agent, "POST", "/api/v1/executor", &headers, body.as_bytes())?;
        ensure!(response.status == expected, "{}", response.text());
    }
    Ok(())
}
