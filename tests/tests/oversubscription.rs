//! Tests oversubscription, from the agent's resource estimator to a task that runs on revocable
//! resources.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use std::{net::SocketAddr, time::Duration};
use tepui_tests::{
    cluster::{Cluster, wait_for},
    http,
    scheduler::{self, TestScheduler},
};

const TIMEOUT: Duration = Duration::from_secs(30);

/// Waits until the metrics have the expected values.
fn wait_for_metrics(address: SocketAddr, expected: &[(&str, f64)]) -> Result<()> {
    wait_for(&format!("{expected:?}"), TIMEOUT, || {
        let metrics = http::get(address, "/metrics/snapshot")?;
        let has_value = |(name, value): &(&str, f64)| metrics[*name] == *value;
        Ok(expected.iter().all(has_value).then_some(()))
    })
}

fn revocable_resources(offer: &Value) -> Vec<&Value> {
    let all = offer["resources"].as_array().into_iter().flatten();
    all.filter(|it| it["revocable"].is_object()).collect()
}

#[test]
fn task_runs_on_revocable_resources() -> Result<()> {
    let mut cluster = Cluster::start(&[])?;
    let agent = cluster.add_agent(&[
        "--containerizers=process",
        "--resources=cpus:1;mem:256;disk:64",
        "--resource_estimator=fixed:cpus:4",
    ])?;
    let master = cluster.master.address;
    let agent_addr = cluster.agents[agent].address;
    let expected_metrics = |used: f64| {
        [
            ("master/cpus_total", 1.0),
            ("master/cpus_used", 0.0),
            ("master/cpus_revocable_total", 4.0),
            ("master/cpus_revocable_used", used),
            ("master/cpus_revocable_percent", used / 4.0),
        ]
    };
    wait_for_metrics(master, &expected_metrics(0.0))?;
    wait_for_metrics(agent_addr, &[("slave/cpus_revocable_total", 4.0)])?;
    let agents = http::get(master, "/slaves")?;
    let resources = &agents["slaves"][0]["resources"];
    ensure!(
        resources["cpus"] == 1.0 && resources["cpus_revocable"] == 4.0,
        "{agents}"
    );

    // A framework without the REVOCABLE_RESOURCES capability is not offered them.
    let mut plain = TestScheduler::subscribe_default(master, "plain")?;
    let offer = plain.wait_for_offer(|_| true)?;
    ensure!(revocable_resources(&offer).is_empty(), "{offer}");
    ensure!(scheduler::scalar_amount(&offer, "cpus") == 1.0, "{offer}");
    plain.decline(&offer, 3600.0)?;

    let capabilities = json!([{ "type": "REVOCABLE_RESOURCES" }, { "type": "PARTITION_AWARE" }]);
    let info = json!({
        "user": "root", "name": "bears", "failover_timeout": 600.0, "capabilities": capabilities
    });
    let mut revocable_framework = TestScheduler::subscribe(master, info.clone())?;
    let mut offer = revocable_framework.wait_for_offer(|it| {
        !revocable_resources(it).is_empty() && scheduler::scalar_amount(it, "mem") > 0.0
    })?;
    let cpus = revocable_resources(&offer);
    ensure!(cpus.len() == 1 && cpus[0]["name"] == "cpus", "{offer}");
    ensure!(cpus[0]["scalar"]["value"] == 4.0, "{offer}");

    // Use two revocable CPUs and some non-revocable memory. The task writes its CPU shares to a
    // file and keeps running.
    let script = "p=$(grep -E '^[0-9]+:([a-z_]+,)*cpu(,[a-z_]+)*:' /proc/self/cgroup | cut -d: -f3); \
                  if [ -n \"$p\" ]; then cat /sys/fs/cgroup/cpu$p/cpu.shares > shares; \
                  else cat /sys/fs/cgroup$(cut -d: -f3 /proc/self/cgroup)/cpu.weight > shares; fi; \
                  sleep 1000";
    let mut task = scheduler::command_task("t", &offer, 2.0, 64.0, script);
    for it in task["resources"].as_array_mut().context("resources")? {
        if it["name"] == "cpus" {
            it["revocable"] = json!({});
        }
    }
    revocable_framework.launch(&offer, vec![task])?;
    revocable_framework.wait_for_state("t", "TASK_RUNNING")?;
    wait_for_metrics(master, &expected_metrics(2.0))?;
    wait_for_metrics(agent_addr, &[("slave/cpus_revocable_used", 2.0)])?;
    let state = http::get(master, "/tasks")?;
    let resources = &state["tasks"][0]["resources"];
    ensure!(resources["cpus_revocable"] == 2.0, "{state}");
    let sandbox =
        http::get(agent_addr, "/state")?["frameworks"][0]["executors"][0]["directory"].clone();
    let sandbox = sandbox.as_str().context("directory")?;
    let cpu_shares = wait_for("the task's shares", TIMEOUT, || {
        let text = std::fs::read_to_string(format!("{sandbox}/shares"))?;
        Ok(text.trim().parse::<u64>().ok())
    })?;
    // A revocable CPU gets 10 shares. With cgroups v2, 20 shares map to a weight of 1.
    ensure!(cpu_shares == 20 || cpu_shares == 1, "{cpu_shares}");

    // After a master restart, the agent reports its revocable resources again and the accounting is
    // restored.
    cluster.restart_master()?;
    wait_for_metrics(master, &expected_metrics(2.0))?;
    let mut info_with_id = info;
    info_with_id["id"] = json!({ "value": revocable_framework.framework_id });
    revocable_framework = TestScheduler::subscribe(master, info_with_id)?;
    offer = revocable_framework.wait_for_offer(|it| !revocable_resources(it).is_empty())?;
    ensure!(
        revocable_resources(&offer)[0]["scalar"]["value"] == 2.0,
        "{offer}"
    );
    revocable_framework.call_expecting_accepted(
        json!({ "type": "KILL", "kill": { "task_id": { "value": "t" } } }),
    )?;
    revocable_framework.wait_for_state("t", "TASK_KILLED")?;
    wait_for_metrics(master, &expected_metrics(0.0))?;

    // Restarting the agent without an estimator removes its revocable resources and rescinds their
    // offers.
    cluster.restart_agent(
        agent,
        &[
            "--containerizers=process",
            "--resources=cpus:1;mem:256;disk:64",
        ],
    )?;
    wait_for_metrics(master, &[("master/cpus_revocable_total", 0.0)])
}

#[test]
fn usage_estimator_offers_idle_cpus_as_revocable() -> Result<()> {
    let mut cluster = Cluster::start(&[])?;
    let agent = cluster.add_agent(&[
        "--containerizers=process",
        "--resources=cpus:2;mem:256",
        "--resource_estimator=usage",
        "--oversubscribed_resources_interval=200ms",
    ])?;
    let agent_addr = cluster.agents[agent].address;
    let mut scheduler = TestScheduler::subscribe_default(cluster.master.address, "sleeps")?;
    let offer = scheduler.wait_for_offer(|_| true)?;
    let task = scheduler::command_task("t", &offer, 2.0, 64.0, "sleep 1000");
    scheduler.launch(&offer, vec![task])?;
    scheduler.wait_for_state("t", "TASK_RUNNING")?;
    for (address, metric) in [
        (agent_addr, "slave/cpus_revocable_total"),
        (cluster.master.address, "master/cpus_revocable_total"),
    ] {
        wait_for(metric, TIMEOUT, || {
            let total = http::get(address, "/metrics/snapshot")?[metric].clone();
            let idle = total.as_f64().is_some_and(|it| (1.0..=2.0).contains(&it));
            Ok(idle.then_some(()))
        })?;
    }
    scheduler.call_expecting_accepted(
        json!({ "type": "KILL", "kill": { "task_id": { "value": "t" } } }),
    )?;
    scheduler.wait_for_state("t", "TASK_KILLED")?;
    wait_for_metrics(
        cluster.master.address,
        &[("master/cpus_revocable_total", 0.0)],
    )
}

#[test]
fn invalid_estimator_error_names_the_flag() -> Result<()> {
    let directory = tempfile::tempdir()?;
    for (flag, expected_text) in [
        ("fixed", "fixed:RESOURCES"),
        ("fixed:cpus(web):1", "reserved"),
        (
            "org_apache_mesos_FixedResourceEstimator",
            "neither usage nor",
        ),
    ] {
        let output = std::process::Command::new(tepui_tests::cluster::binary("tepui-agent"))
            .arg("--master=127.0.0.1:1")
            .arg(format!("--work_dir={}", directory.path().display()))
            .arg(format!("--resource_estimator={flag}"))
            .output()?;
        let error = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.code() == Some(1), "{output:?}");
        ensure!(
            error.contains(expected_text) && error.contains("--resource_estimator"),
            "{error}"
        );
    }
    Ok(())
}
