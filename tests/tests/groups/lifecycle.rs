//! The life of a task group on the host network.

use super::support::{launch_group, member, with_image};
use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tepui_tests::{
    cluster::{Cluster, prepare_docker, wait_for},
    http::{self, DEFAULT_TIMEOUT},
    scheduler::{self, TestScheduler},
};

const AGENT: &[&str] = &["--resources=cpus:4;mem:4096;disk:4096"];

fn wait_for_full_offer(scheduler: &mut TestScheduler) -> Result<Value> {
    scheduler.wait_for_offer(|it| scheduler::scalar_amount(it, "cpus") == 4.0)
}

#[test]
fn group_shares_a_volume_survives_a_restart_and_ends_with_a_failed_task() -> Result<()> {
    prepare_docker()?;
    let mut cluster = Cluster::start(&[])?;
    cluster.add_agent(AGENT)?;
    let agent = cluster.agents[0].address;
    let mut scheduler = TestScheduler::subscribe_default(cluster.master.address, "groups")?;
    let offer = wait_for_full_offer(&mut scheduler)?;
    let mut writer = member("writer", &offer, "echo $MESOS_CONTAINER_IP > shared/note");
    writer["command"]["user"] = json!("nobody");
    let read = "until [ -s shared/note ]; do sleep 0.1; done; cat shared/note; sleep 1000";
    let mut reader = with_image(member("reader", &offer, read));
    reader["health_check"] = json!({
        "type": "COMMAND",
        "command": { "value": "test -s $MESOS_SANDBOX/shared/note" },
        "delay_seconds": 0,
        "interval_seconds": 0.2,
    });
    let hog = member(
        "hog",
        &offer,
        "until [ -e go ]; do sleep 0.1; done; tail /dev/zero",
    );
    launch_group(&scheduler, &offer, "pod", None, &[writer, reader, hog])?;
    scheduler.wait_for_state("writer", "TASK_FINISHED")?;
    let hog = scheduler.wait_for_state("hog", "TASK_RUNNING")?;
    while scheduler.wait_for_state("reader", "TASK_RUNNING")?["healthy"] != true {}

    cluster.restart_agent(0, AGENT)?;
    let state = http::get(agent, "/state")?;
    let executors = &state["frameworks"][0]["executors"];
    let executor = &executors[0];
    ensure!(
        executors[1].is_null() && executor["type"] == "DEFAULT",
        "{executors}"
    );
    ensure!(
        executor["tasks"].as_array().map(Vec::len) == Some(2),
        "{executor}"
    );
    let container = &hog["container_status"]["container_id"];
    ensure!(
        container["parent"]["value"] == executor["container"],
        "{hog}"
    );
    let sandbox = executor["directory"].as_str().context("directory")?;
    let stdout = format!("/files/read?offset=0&path={sandbox}/tasks/reader/stdout");
    wait_for("the reader's output", DEFAULT_TIMEOUT, || {
        Ok((http::get(agent, &stdout)?["data"] == "127.0.0.1\n").then_some(()))
    })?;
    let statistics = http::get(agent, "/monitor/statistics")?;
    ensure!(
        statistics[0]["statistics"]["mem_limit_bytes"] == 64 << 20,
        "{statistics}"
    );

    // One task exceeds its own limit, which ends the other and then the executor.
    std::fs::write(format!("{sandbox}/tasks/hog/go"), "")?;
    let failed = scheduler.wait_for_state("hog", "TASK_FAILED")?;
    ensure!(
        failed["reason"] == "REASON_CONTAINER_LIMITATION_MEMORY",
        "{failed}"
    );
    scheduler.wait_for_state("reader", "TASK_KILLED")?;
    let is_failure = |it: &Value| it["type"] == "FAILURE";
    let failure = scheduler.wait_for_event("FAILURE", DEFAULT_TIMEOUT, is_failure)?;
    ensure!(
        failure["failure"]["executor_id"]["value"] == "pod" && failure["failure"]["status"] == 0,
        "{failure}"
    );
    ensure!(http::get(agent, &stdout)?["data"] == "127.0.0.1\n");

    // A task that cannot launch takes the other with it.
    let offer = wait_for_full_offer(&mut scheduler)?;
    let mut invalid = member("invalid", &offer, "true");
    invalid["container"]["volumes"][0]["source"]["sandbox_path"]["path"] = json!("../..");
    let valid = member("valid", &offer, "sleep 1000");
    launch_group(&scheduler, &offer, "pod", None, &[valid, invalid])?;
    let failed = scheduler.wait_for_state("invalid", "TASK_FAILED")?;
    ensure!(
        failed["message"].to_string().contains("sandbox_path.path"),
        "{failed}"
    );
    scheduler.wait_for_state("valid", "TASK_KILLED")?;
    wait_for_full_offer(&mut scheduler)?;
    Ok(())
}
