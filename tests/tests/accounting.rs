//! `tepui usage` through a failover, and what a terminal status says that its task used.

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use std::{process::Command, time::Instant};
use tepui_tests::{
    cluster::{Cluster, binary, prepare_docker, wait_for},
    http::{self, DEFAULT_TIMEOUT},
    masters::MultiMasterCluster,
    scheduler::{TestScheduler, command_task},
};

const RESOURCES: &str = "--resources=cpus:4;mem:4096";

fn usage(cluster: &MultiMasterCluster, args: &str) -> Result<String> {
    let output = Command::new(binary("tepui"))
        .arg("usage")
        .args(args.split(' '))
        .env("TEPUI_MASTER", cluster.addresses())
        .env("XDG_CONFIG_HOME", cluster.dir())
        .output()?;
    ensure!(output.status.success(), "{args}: {output:?}");
    Ok(String::from_utf8(output.stdout)?)
}

fn cpu_seconds(cluster: &MultiMasterCluster, filter: &str) -> Result<f64> {
    let report: Value = serde_json::from_str(&usage(cluster, &format!("--json {filter}"))?)?;
    Ok(report["total"]["cpu_hours"].as_f64().context("no total")? * 3600.0)
}

#[test]
fn usage_survives_the_kill_of_the_leader() -> Result<()> {
    let mut cluster = MultiMasterCluster::start(3, &[])?;
    cluster.add_agent(&["--containerizers=process", RESOURCES])?;
    let leader = cluster.wait_for_leader()?;
    let info = json!({"user": "root", "name": "f", "principal": "ada", "failover_timeout": 600});
    let mut scheduler = TestScheduler::subscribe(cluster.address(leader), info)?;
    let offer = scheduler.wait_for_offer(|_| true)?;
    let id = "cache-1";
    let mut service = command_task(id, &offer, 1.0, 1024.0, "sleep 1000");
    service["labels"] = json!({"labels": [{"key": "tepui.service", "value": "shop/web"}]});
    let mut job = command_task("short", &offer, 0.5, 32.0, "true");
    job["name"] = json!("ChronosTask:report");
    job["labels"] = json!({"labels": [{"key": "tepui.owner", "value": "=1,\"x\"\n"}]});
    let before_launch = Instant::now();
    scheduler.launch(&offer, vec![service, job])?;
    let after_launch = Instant::now();
    scheduler.wait_for_state("short", "TASK_FINISHED")?;
    let of_job = wait_for("the job's usage", DEFAULT_TIMEOUT, || {
        Ok(Some(cpu_seconds(&cluster, "--job=report")?).filter(|it| *it > 0.0))
    })?;

    cluster.kill(leader)?;
    let leader = cluster.wait_for_leader_other_than(leader)?;
    ensure!(cpu_seconds(&cluster, "--job=report")? == of_job);
    let least = after_launch.elapsed().as_secs_f64() - 0.01;
    let of_service = cpu_seconds(&cluster, "--service=shop/web")?;
    let age = least..before_launch.elapsed().as_secs_f64() + 0.01;
    ensure!(age.contains(&of_service), "{of_service} is not in {age:?}");

    let csv = usage(&cluster, "--csv --by=owner,job")?;
    let lines = Vec::from_iter(csv.lines());
    ensure!(lines[0] == "owner,job,cpu_hours,mem_gb_hours,gpu_hours");
    let cells = Vec::from_iter(lines[1].split(','));
    ensure!(cells[0] == "\"ada\"" && cells[2] == cells[3], "{csv}");
    ensure!(
        lines[2].starts_with(r#""'=1,""x"" ","report",0.0"#),
        "{csv}"
    );
    let table = usage(&cluster, "--by=day,service")?;
    ensure!(
        table.contains("CPU-HOURS") && table.contains("shop/web"),
        "{table}"
    );
    ensure!(cpu_seconds(&cluster, "--to=2020-02-29")? == 0.0);
    for query in [
        "to=2021-02-29",
        "to=1969-12-31",
        "from=9999-12-31",
        "by=job,job",
        "by=",
        "job=a&job=b",
        "format=xml",
        "jobs=a",
    ] {
        let path = format!("/tepui/v1/accounting?{query}");
        let response = http::send(cluster.address(leader), "GET", &path, &[], b"")?;
        ensure!(response.status == 400, "{query}: {response:?}");
    }
    Ok(())
}

#[test]
fn terminal_status_has_peak_memory_and_cpu_time() -> Result<()> {
    prepare_docker()?;
    // Touches 40 MB, and then spins until the shell has used 30 ticks of 10 ms.
    let command = "dd if=/dev/zero of=/dev/null bs=40M count=1; \
        while read s </proc/self/stat; set -- $s; [ $((${14} + ${15})) -lt 30 ]; do :; done";
    for (containerizer, inherits) in [("process", false), ("process", true), ("docker", false)] {
        let mut cluster = Cluster::start(&[])?;
        cluster.add_agent(&[
            &format!("--containerizers={containerizer}"),
            &format!("--cgroups_inherit={inherits}"),
            RESOURCES,
        ])?;
        let mut scheduler = TestScheduler::subscribe_default(cluster.master.address, "f")?;
        let offer = scheduler.wait_for_offer(|_| true)?;
        let mut task = command_task("t", &offer, 1.0, 128.0, command);
        task["labels"] = json!({"labels": [{"key": "tepui.last_output", "value": "100"}]});
        if containerizer == "docker" {
            task["container"] = json!({"type": "DOCKER", "docker": {"image": "tepui-test:1"}});
            // A container must outlast a sample.
            task["command"]["value"] = json!(format!("{command}; sleep 2"));
        }
        scheduler.launch(&offer, vec![task])?;
        let status = scheduler.wait_for_state("t", "TASK_FINISHED")?;
        for (key, expected) in [
            ("tepui.peak_memory_bytes", 39 << 20..129 << 20),
            ("tepui.cpu_millis", 250..30_000),
        ] {
            let mut labels = status["labels"]["labels"].as_array().into_iter().flatten();
            let value = labels
                .find(|it| it["key"] == key)
                .and_then(|it| it["value"].as_str()?.parse::<u64>().ok());
            ensure!(
                value.is_some_and(|it| expected.contains(&it)),
                "{containerizer}, {inherits}: {status}"
            );
        }
    }
    Ok(())
}
