//! A service shares a full cluster with queued jobs.

use anyhow::{Result, ensure};
use serde_json::json;
use tepui_tests::{
    chronos::ChronosProcess,
    cluster::{Cluster, free_port, wait_for},
    http::{self, DEFAULT_TIMEOUT},
    marathon::MarathonProcess,
};

const PREEMPTION: &str = r#"--preemption={"grace_seconds": 1, "roles": [
    {"role": "prod", "priority": 1, "preempts": true},
    {"role": "batch", "priority": 0, "preemptible": true}]}"#;

#[test]
fn service_keeps_its_room_and_preempts_only_to_grow() -> Result<()> {
    let mut cluster = Cluster::start(&[PREEMPTION])?;
    cluster.add_agent(super::AGENT)?;
    let master = cluster.master.address;
    let services = MarathonProcess::spawn(
        cluster.dir(),
        &master.to_string(),
        free_port()?,
        &["--mesos_role=prod"],
    )?;
    services.wait_for_leader()?;
    let jobs = ChronosProcess::start(&cluster, free_port()?, &[])?;
    let metric = |name: &str| -> Result<Option<f64>> {
        Ok(http::get(master, "/metrics/snapshot")?[format!("master/{name}")].as_f64())
    };
    let wait_for_metric = |name, count| {
        wait_for(name, DEFAULT_TIMEOUT, || {
            Ok(metric(name)?.filter(|it| *it >= count))
        })
    };
    let crash = cluster.dir().join("crash");
    let command = format!(
        "until rm {} 2>/dev/null; do sleep 0.2; done; exit 1",
        crash.display()
    );
    let web = json!({"id": "/web", "cmd": command, "cpus": 1, "instances": 3, "backoffSeconds": 5});
    services.request("POST", "/v2/apps", &web)?;
    services.wait_for_app("/web", 3)?;
    for name in ["first", "second"] {
        let job = json!({"name": name, "command": "sleep 1000", "cpus": 1, "role": "batch",
            "retries": 0, "schedule": "R1//P1D"});
        jobs.request("POST", "/v1/scheduler/iso8601", &job)?;
        jobs.wait_for_runs("first", &["running"])?;
    }

    std::fs::write(&crash, "")?;
    wait_for_metric("tasks_launched", 5.0)?;
    services.wait_for_app("/web", 3)?;
    ensure!(metric("tasks_preempted")? == Some(0.0));

    for instances in [4, 3] {
        services.request(
            "PUT",
            "/v2/apps/web?force=true",
            &json!({"instances": instances}),
        )?;
        services.wait_for_app("/web", instances)?;
    }
    wait_for_metric("tasks_launched", 7.0)?;
    let run = jobs.wait_for_runs("first", &["running"])?[0].to_string();
    ensure!(run.contains("Preempted for /web in role prod"), "{run}");
    ensure!(metric("tasks_preempted")? == Some(1.0));
    Ok(())
}
