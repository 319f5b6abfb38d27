//! What a task writes, wherever it writes it, counts toward its team's limit of disk.

use super::{
    APPS, app,
    site::{Client, Site, expect},
    wait_for_logs,
};
use crate::{
    members::SmallDisk,
    returning_hosts::{database, wait_for_text},
};
use anyhow::{Result, ensure};
use serde_json::{Value, json};
use std::{fs, process::Command};
use tepui_tests::{
    cluster::{prepare_docker, wait_for},
    http::DEFAULT_TIMEOUT,
};

const IMAGE: &str = "tepui-test:1";
const FAST_SCANS: &str = "--usage_interval=200ms";

/// Starts a service that writes `megabytes` to `path`, and is not restarted during the test.
fn start_writer(
    team: &Client,
    id: &str,
    path: &str,
    megabytes: u32,
    mut fields: Value,
) -> Result<()> {
    let write = format!("dd if=/dev/zero of={path} bs=1M count={megabytes}");
    fields["cmd"] = format!("{write} && echo written; sleep 600").into();
    fields["cpus"] = 0.1.into();
    fields["mem"] = 128.into();
    fields["backoffSeconds"] = 300.into();
    expect(team.send("POST", APPS, &app(id, fields))?, 201, "")
}

/// Waits until a service's task has been evicted, with `text` in the message.
fn wait_for_eviction(team: &Client, id: &str, text: &str) -> Result<()> {
    wait_for("the eviction", DEFAULT_TIMEOUT, || {
        let service = team.get(&format!("{APPS}{id}"))?.json()?;
        let message = service["app"]["lastTaskFailure"]["message"].to_string();
        ensure!(message.contains("Evicted because team 'lab'"), "{service}");
        ensure!(message.contains(text), "{message}");
        Ok(Some(()))
    })
}

#[test]
fn sandboxes_and_volumes_on_all_agents_count() -> Result<()> {
    let mut site = Site::start_with_agent(&["--containerizers=process", FAST_SCANS], &[])?;
    site.add_agent_with("--attributes=rack:b")?;
    let (shop, lab) = site.enable_teams()?;
    site.ops.run("team update lab --disk 50")?;
    let on = |operator: &str| json!({"constraints": [["rack", operator, "b"]]});
    start_writer(&shop, "/shop/large", "file", 60, json!({}))?;
    start_writer(&lab, "/lab/first", "file", 30, on("LIKE"))?;
    wait_for_logs(&lab, "/lab/first", "written")?;
    wait_for("the first writer's usage", DEFAULT_TIMEOUT, || {
        let report = lab.get("/tepui/v1/shares")?.json()?;
        let mut shares = report["shares"].as_array().into_iter().flatten();
        let is_counted = |share: &Value| share["pool"] == "disk" && share["used"] == 30;
        ensure!(shares.any(is_counted), "{report}");
        Ok(Some(()))
    })?;
    start_writer(&lab, "/lab/second", "file", 30, on("UNLIKE"))?;
    wait_for_eviction(&lab, "/lab/second", "its disk request is 0 MB")?;

    let volume = json!({"containerPath": "data", "mode": "RW", "persistent": {"size": 5}});
    let mut fields = on("UNLIKE");
    fields["container"] = json!({"type": "MESOS", "volumes": [volume]});
    start_writer(&lab, "/lab/db", "data/file", 40, fields)?;
    wait_for_eviction(&lab, "/lab/db", "its size is 5 MB")?;
    let mut volumes = fs::read_dir(site.agent_dir().join("volumes/roles/lab"))?.flatten();
    ensure!(volumes.any(|volume| volume.path().join("file").exists()));
    for id in ["/shop/large", "/lab/first"] {
        let service = site.ops.get(&format!("{APPS}{id}"))?.json()?;
        ensure!(service["app"]["lastTaskFailure"].is_null(), "{service}");
    }
    Ok(())
}

#[test]
fn restarts_do_not_grow_a_volume_for_ever() -> Result<()> {
    let site = Site::start_with_agent(&["--containerizers=process", FAST_SCANS], &[])?;
    let (_, lab) = site.enable_teams()?;
    site.ops.run("team update lab --disk 20")?;
    let mut service = database();
    service["id"] = "/lab/db".into();
    service["mem"] = 128.into();
    service["cmd"] = "dd if=/dev/zero bs=1M count=30 >>data/rows; sleep 600".into();
    service["backoffSeconds"] = 1.into();
    expect(lab.send("POST", APPS, &service)?, 201, "")?;
    wait_for_text(&lab, "--json service show /lab/db", "keeps filling it")?;

    service["cmd"] = "rm data/rows; echo emptied; sleep 600".into();
    expect(
        lab.send("PUT", &format!("{APPS}/lab/db?force=true"), &service)?,
        200,
        "",
    )?;
    wait_for_logs(&lab, "/lab/db", "emptied")
}

fn writable_layer_counts(agent_flags: &[&str]) -> Result<()> {
    let site = Site::start_with_agent(&[agent_flags, &[FAST_SCANS]].concat(), &[])?;
    let (_, lab) = site.enable_teams()?;
    site.ops
        .run("team update lab --disk 20 --allow_root true --yes")?;
    let fields = json!({"container": {"docker": {"image": IMAGE}}});
    start_writer(&lab, "/lab/image", "/file", 40, fields)?;
    wait_for_eviction(&lab, "/lab/image", "its limit is 20 MB")
}

#[test]
fn the_engines_writable_layer_counts() -> Result<()> {
    prepare_docker()?;
    writable_layer_counts(&["--containerizers=docker,process"])
}

#[test]
fn a_native_writable_layer_counts() -> Result<()> {
    prepare_docker()?;
    let images = tempfile::tempdir()?;
    let archive = images.path().join("tepui-test.tar");
    let mut save = Command::new("docker");
    ensure!(
        save.args(["save", IMAGE, "-o"])
            .arg(archive)
            .status()?
            .success()
    );
    let registry = format!("--docker_registry={}", images.path().display());
    writable_layer_counts(&[
        "--containerizers=process",
        "--image_runtime=native",
        &registry,
    ])
}

#[test]
fn a_task_cannot_list_the_sandboxes_of_others() -> Result<()> {
    let site = Site::start()?;
    let (_, lab) = site.enable_teams()?;
    // The directory of all services' executors.
    let list = json!({"cmd": "while ls ../../..; do sleep 0.1; done 2>&1; sleep 600"});
    expect(lab.send("POST", APPS, &app("/lab/ls", list))?, 201, "")?;
    wait_for_logs(&lab, "/lab/ls", "Permission denied")
}

#[test]
fn deleting_a_service_frees_the_disk_that_its_volume_has_filled() -> Result<()> {
    let mut site = Site::start_with_agent(&["--containerizers=process", FAST_SCANS], &[])?;
    let work_dir = site.cluster().dir().join("agent-1");
    let _disk = SmallDisk::mount(&work_dir)?;
    site.add_agent_with("--resources=cpus:2;mem:512;disk:8;ports:[1-1]")?;
    site.cluster().agents[0].kill()?;
    wait_for_text(&site.ops, "agents", "disconnected")?;
    let mut database = database();
    database["cmd"] = "cat /dev/zero >data/rows; sleep 600".into();
    database["role"] = "shop".into();
    database["portDefinitions"] = json!([]);
    database["container"]["volumes"][0]["persistent"]["size"] = 1.into();
    expect(site.ops.send("POST", APPS, &database)?, 201, "")?;
    wait_for_text(&site.ops, "status", "under disk pressure")?;

    site.ops.run("service delete /shop/db --force --yes")?;
    wait_for_text(&site.ops, "events", "early, under disk pressure")?;
    wait_for("the end of the pressure", DEFAULT_TIMEOUT, || {
        let agents = site.ops.run("agents")?;
        Ok((!agents.contains("disk_pressure")).then_some(()))
    })
}
