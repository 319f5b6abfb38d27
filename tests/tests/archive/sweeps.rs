//! A sweep on nodes that the autoscaler removes.

use super::{Storage, read, text};
use crate::{
    autoscaler::{configure_local, start},
    returning_hosts::apply,
    teams::site::Client,
};
use anyhow::{Result, ensure};
use serde_json::json;
use std::time::Duration;
use tepui_tests::{
    cluster::{Cluster, free_port, wait_for},
    http::DEFAULT_TIMEOUT,
    scheduler_process::SchedulerProcess,
};

const INDEXES: usize = 5000;
const TIMEOUT: Duration = Duration::from_secs(300);

#[test]
#[ignore = "run by make test-archive"]
fn one_command_fetches_a_sweep_whose_nodes_are_gone() -> Result<()> {
    let (storage, cluster) = (Storage::bucket()?, Cluster::start(&[])?);
    let (master, port) = (cluster.master.address, free_port()?);
    let flags = ["--http_address=127.0.0.1"];
    let _jobs = SchedulerProcess::spawn(
        "tepui-chronos",
        cluster.dir(),
        &master.to_string(),
        port,
        &flags,
    )?;
    let tepui = Client::new(master, "", "");
    wait_for("the scheduler", DEFAULT_TIMEOUT, || {
        tepui.run("job list").map(Some)
    })?;
    tepui.run(&format!("archive set {}", storage.arguments))?;
    let (config, nodes) = configure_local(cluster.dir(), "idle_timeout = '2s'")?;
    let _autoscaler = start(&cluster, &config)?;
    let await_no_nodes = || {
        wait_for("the nodes' removal", TIMEOUT, || {
            Ok((nodes.directories() == 0).then_some(()))
        })
    };

    let command = "echo log; echo $CHRONOS_JOB_RUN_TIME $TEPUI_TASK_INDEX >result";
    let mut sweep = json!({
        "name": "sweep", "command": command, "schedule": "manual", "cpus": 0.5, "mem": 32, "disk": 1,
        "array": {"count": INDEXES}, "outputs": ["result"],
    });
    apply(&tepui, &sweep)?;
    let run = text(&tepui.json("job run sweep --wait")?["id"])?.replace("sweep@", "");
    await_no_nodes()?;

    sweep["array"]["count"] = 10.into();
    apply(&tepui, &sweep)?;
    storage.outage(|| {
        tepui.run("job run sweep --wait")?;
        wait_for("the alert", TIMEOUT, || {
            let status = String::from_utf8(tepui.command("status").output()?.stdout)?;
            ensure!(status.contains("are only there"), "{status}");
            Ok(Some(()))
        })?;
        ensure!(nodes.directories() > 0 && !tepui.run("agent list")?.contains("drain"));
        Ok(())
    })?;
    await_no_nodes()?;

    let dir = tempfile::tempdir()?;
    tepui.run(&format!(
        "job fetch sweep {}/first --run {run}",
        dir.path().display()
    ))?;
    for index in 0..INDEXES {
        let folder = dir.path().join(format!("first/{index}"));
        ensure!(read(&folder.join("result"))? == format!("{run} {index}\n"));
        ensure!(read(&folder.join("stdout"))? == "log\n");
    }
    let later = tepui.json(&format!("job fetch sweep {}/later", dir.path().display()))?;
    ensure!(later["tasks"] == 10, "{later}");
    Ok(())
}
