//! Tests that state and tasks survive `kill -9` of a master or an agent.

use anyhow::{Context, Result, ensure};
use serde_json::json;
use std::{collections::BTreeMap, time::Duration};
use tepui_tests::{
    cluster::{Cluster, wait_for},
    http,
    scheduler::{self, TestScheduler},
};

const AGENT: &[&str] = &[
    "--containerizers=process",
    "--resources=cpus:8;mem:8192;disk:8192;ports:[31000-31999]",
];

fn durable_framework_info(name: &str) -> serde_json::Value {
    json!({ "user": "root", "name": name, "failover_timeout": 600.0, "checkpoint": true })
}

/// After a master crash the framework and its task are recovered, and the task keeps running
/// undisturbed.
#[test]
fn master_recovers_state_after_crash() -> Result<()> {
    let mut cluster = Cluster::start(&[])?;
    cluster.add_agent(AGENT)?;
    let master = cluster.master.address;
    let mut scheduler = TestScheduler::subscribe(master, durable_framework_info("survivor"))?;
    let offer = scheduler.wait_for_offer(|offer| scheduler::scalar_amount(offer, "cpus") >= 1.0)?;
    let task =
        scheduler::command_task("stays", &offer, 0.5, 64.0, "echo $$ > pid; exec sleep 1000");
    scheduler.launch(&offer, vec![task])?;
    scheduler.wait_for_state("stays", "TASK_RUNNING")?;
    let before = container_id_of(&cluster, "stays")?;

    cluster.restart_master()?;
    wait_for("the agent to come back", http::DEFAULT_TIMEOUT, || {
        let state = http::get(master, "/slaves")?;
        Ok((state["slaves"][0]["active"] == true).then_some(()))
    })?;
    let state = http::get(master, "/state")?;
    let framework = &state["frameworks"][0];
    ensure!(
        framework["id"] == scheduler.framework_id.as_str(),
        "{framework}"
    );
    ensure!(framework["tasks"][0]["id"] == "stays", "{framework}");
    ensure!(
        framework["tasks"][0]["state"] == "TASK_RUNNING",
        "{framework}"
    );

    // The framework resubscribes with its ID and continues.
    let mut info = durable_framework_info("survivor");
    info["id"] = json!({ "value": scheduler.framework_id });
    let mut resubscribed = TestScheduler::subscribe(master, info)?;
    ensure!(resubscribed.framework_id == scheduler.framework_id);
    resubscribed
        .call_expecting_accepted(json!({ "type": "RECONCILE", "reconcile": { "tasks": [] } }))?;
    let status = resubscribed.wait_for_update("stays", http::DEFAULT_TIMEOUT)?;
    ensure!(status["state"] == "TASK_RUNNING", "{status}");
    ensure!(
        container_id_of(&cluster, "stays")? == before,
        "the container ID changed"
    );
    resubscribed.call_expecting_accepted(
        json!({ "type": "KILL", "kill": { "task_id": { "value": "stays" } } }),
    )?;
    resubscribed.wait_for_state("stays", "TASK_KILLED")?;
    Ok(())
}

fn container_id_of(cluster: &Cluster, task: &str) -> Result<String> {
    let tasks = http::get(cluster.master.address, "/tasks")?;
    let matching = tasks["tasks"].as_array().into_iter().flatten();
    let matching: Vec<_> = matching.filter(|it| it["id"] == task).collect();
    let statuses = matching.first().context("the task")?["statuses"].clone();
    let last = statuses
        .as_array()
        .and_then(|it| it.last())
        .context("a status")?;
    let id = &last["container_status"]["container_id"]["value"];
    Ok(id.as_str().context("a container")?.to_owned())
}

/// Tasks keep running through an agent crash. A task that exits in the meantime is reported with
/// its real exit status.
#[test]
fn agent_recovers_process_tasks_after_crash() -> Result<()> {
    let mut cluster = Cluster::start(&[])?;
    cluster.add_agent(AGENT)?;
    let mut scheduler =
        TestScheduler::subscribe(cluster.master.address, durable_framework_info("steady"))?;
    let offer = scheduler.wait_for_offer(|offer| scheduler::scalar_amount(offer, "cpus") >= 4.0)?;
    let flag = cluster.dir().join("go");
    let mut tasks: Vec<_> = (0..20)
        .map(|n| scheduler::command_task(&format!("stays-{n}"), &offer, 0.1, 32.0, "sleep 1000"))
        .collect();
    let wait_script = format!(
        "while [ ! -e {} ]; do sleep 0.05; done; exit 7",
        flag.display()
    );
    tasks.push(scheduler::command_task(
        "ends",
        &offer,
        0.1,
        32.0,
        &wait_script,
    ));
    scheduler.launch(&offer, tasks)?;
    for n in 0..20 {
        scheduler.wait_for_state(&format!("stays-{n}"), "TASK_RUNNING")?;
    }
    scheduler.wait_for_state("ends", "TASK_RUNNING")?;
    let before = container_ids(&cluster)?;

    cluster.agents[0].kill()?;
    std::fs::write(&flag, "")?;
    wait_for(
        "the shell of the task to end",
        http::DEFAULT_TIMEOUT,
        || Ok((!is_shell_running_with(&flag.display().to_string())?).then_some(())),
    )?;
    cluster.restart_agent(0, AGENT)?;
    let ended = scheduler.wait_for_state("ends", "TASK_FAILED")?;
    let message = ended["message"].as_str().unwrap_or_default();
    ensure!(message.ends_with("status 7"), "{ended}");

    let after = container_ids(&cluster)?;
    for n in 0..20 {
        let id = format!("stays-{n}");
        ensure!(before[&id] == after[&id], "{id}: the container ID changed");
    }
    let kill = json!({ "type": "KILL", "kill": { "task_id": { "value": "stays-7" } } });
    scheduler.call_expecting_accepted(kill)?;
    scheduler.wait_for_state("stays-7", "TASK_KILLED")?;
    scheduler.call_expecting_accepted(json!({ "type": "TEARDOWN" }))?;
    wait_for("all tasks to be gone", Duration::from_secs(60), || {
        let agent = http::get(cluster.agents[0].address, "/state")?;
        let frameworks = agent["frameworks"].as_array().map_or(0, Vec::len);
        Ok((frameworks == 0).then_some(()))
    })
}

/// Returns the container ID of each task that the master lists.
fn container_ids(cluster: &Cluster) -> Result<BTreeMap<String, String>> {
    let tasks = http::get(cluster.master.address, "/tasks?limit=1000")?;
    let mut container_ids = BTreeMap::new();
    for task in tasks["tasks"].as_array().context("tasks")? {
        let id = task["id"].as_str().context("an id")?.to_owned();
        let container = container_id_of(cluster, &id)?;
        container_ids.insert(id, container);
    }
    Ok(container_ids)
}

/// Returns whether a `-c` shell process has `text` in its command line.
fn is_shell_running_with(text: &str) -> Result<bool> {
    for process in procfs::process::all_processes()? {
        // A process may exit while it is being inspected.
        let argv = process.and_then(|it| it.cmdline()).unwrap_or_default();
        if argv.iter().any(|word| word.contains(text)) && argv.iter().any(|it| it == "-c") {
            return Ok(true);
        }
    }
    Ok(false)
}

/// An agent whose work directory was wiped registers as a new agent, and its old tasks are lost.
#[test]
fn wiped_agent_registers_with_new_id() -> Result<()> {
    let mut cluster = Cluster::start(&[])?;
    cluster.add_agent(AGENT)?;
    let master = cluster.master.address;
    let first = http::get(master, "/slaves")?["slaves"][0]["id"].clone();
    let mut scheduler = TestScheduler::subscribe(master, durable_framework_info("unlucky"))?;
    let offer = scheduler.wait_for_offer(|_| true)?;
    let task = scheduler::command_task("gone", &offer, 0.1, 32.0, "sleep 1000");
    scheduler.launch(&offer, vec![task])?;
    scheduler.wait_for_state("gone", "TASK_RUNNING")?;

    cluster.agents[0].kill()?;
    std::fs::remove_dir_all(&cluster.agents[0].work_dir)?;
    cluster.restart_agent(0, AGENT)?;
    let status = scheduler.wait_for_update("gone", http::DEFAULT_TIMEOUT)?;
    ensure!(status["state"] == "TASK_LOST", "{status}");
    let second = http::get(master, "/slaves")?["slaves"][0]["id"].clone();
    ensure!(first != second, "{first} {second}");
    Ok(())
}

/// An agent's re-registration may exceed the maximum message size. Here it has 72 MB of tasks, and
/// one exits while the agent is down, so the master needs the full state.
#[test]
fn agent_reregisters_with_state_over_message_limit() -> Result<()> {
    let mut cluster = Cluster::start(&[])?;
    cluster.add_agent(AGENT)?;
    let mut scheduler =
        TestScheduler::subscribe(cluster.master.address, durable_framework_info("wordy"))?;
    let flag = cluster.dir().join("go");
    let wait_script = format!("while [ ! -e {} ]; do sleep 0.05; done", flag.display());
    // 2 MiB of base64 decodes to 1.5 MB per task, 72 MB in total.
    let data = "A".repeat(2 << 20);
    for round in 0..4 {
        let offer =
            scheduler.wait_for_offer(|offer| scheduler::scalar_amount(offer, "cpus") >= 1.0)?;
        let tasks = (0..12).map(|n| {
            let command = match (round, n) {
                (0, 0) => wait_script.as_str(),
                _ => "sleep 1000",
            };
            let mut task =
                scheduler::command_task(&format!("t{round}-{n}"), &offer, 0.05, 16.0, command);
            task["data"] = json!(data);
            task
        });
        scheduler.launch(&offer, tasks.collect())?;
        for n in 0..12 {
            scheduler.wait_for_state(&format!("t{round}-{n}"), "TASK_RUNNING")?;
        }
    }
    cluster.agents[0].kill()?;
    std::fs::write(&flag, "")?;
    wait_for(
        "the shell of the task to end",
        http::DEFAULT_TIMEOUT,
        || Ok((!is_shell_running_with(&flag.display().to_string())?).then_some(())),
    )?;
    cluster.restart_agent(0, AGENT)?;
    scheduler.wait_for_state("t0-0", "TASK_FINISHED")?;
    let metrics = http::get(cluster.agents[0].address, "/metrics/snapshot")?;
    ensure!(metrics["tepui/registrations_failed"] == 0.0, "{metrics}");
    scheduler.call_expecting_accepted(json!({ "type": "TEARDOWN" }))?;
    wait_for("all tasks to be gone", Duration::from_secs(60), || {
        let agent = http::get(cluster.agents[0].address, "/state")?;
        let frameworks = agent["frameworks"].as_array().map_or(0, Vec::len);
        Ok((frameworks == 0).then_some(()))
    })
}
