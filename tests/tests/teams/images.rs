//! Containers of type `DOCKER` on an agent without an engine: whom they run as, and what waits.

use super::{APPS, JOBS, app, job, site::Site, site::expect, wait_for_logs};
use anyhow::{Result, ensure};
use serde_json::{Value, json};
use std::process::Command;
use tepui_tests::{
    cluster::{prepare_docker, wait_for},
    http::DEFAULT_TIMEOUT,
};

const IMAGE: &str = "tepui-test:1";

/// Starts a cluster whose agent has only the test image. The directory must outlive it.
fn start_without_engine() -> Result<(Site, tempfile::TempDir)> {
    prepare_docker()?;
    let images = tempfile::tempdir()?;
    let mut save = Command::new("docker");
    save.args(["save", IMAGE, "-o"]);
    ensure!(
        save.arg(images.path().join("tepui-test.tar"))
            .status()?
            .success()
    );
    let registry = format!("--docker_registry={}", images.path().display());
    let flags = [
        "--containerizers=process",
        "--image_runtime=native",
        &registry,
    ];
    Ok((Site::start_with_agent(&flags, &[])?, images))
}

fn with_image(docker: Value) -> Value {
    let mut fields = json!({"cmd": "echo uid=$(id -u) in $PWD; sleep 600", "cpus": 0.1});
    fields["container"] = json!({"docker": docker});
    fields["container"]["docker"]["image"] = IMAGE.into();
    fields
}

#[test]
fn an_image_is_root_only_in_a_team_that_may_be() -> Result<()> {
    let (site, _images) = start_without_engine()?;
    let (shop, lab) = site.enable_teams()?;
    site.ops.run("team update lab --allow_root true --yes")?;
    let uid = site.ops.json("team show shop")?["uid"].to_string();
    let as_root = json!({"parameters": [{"key": "user", "value": "root"}]});
    for (client, id, expected) in [
        (&site.ops, "/site", "0"),
        (&shop, "/shop/site", uid.as_str()),
        (&lab, "/lab/site", "0"),
    ] {
        let definition = app(id, with_image(as_root.clone()));
        expect(client.send("POST", APPS, &definition)?, 201, "")?;
        wait_for_logs(client, id, &format!("uid={expected} in /\n"))?;
        let in_session = client.run(&format!("exec {id} -- id -u"))?;
        ensure!(in_session.trim() == expected, "{id}: {in_session}");
    }
    Ok(())
}

#[test]
fn a_mesos_container_runs_as_a_user_that_the_host_lacks() -> Result<()> {
    let (site, _images) = start_without_engine()?;
    let line = format!("run --containerizer mesos --user 54321 {IMAGE} -- id");
    let identity = site.ops.run(&line)?;
    ensure!(identity.contains("uid=54321"), "{identity}");
    Ok(())
}

#[test]
fn work_that_needs_the_engine_waits_and_says_so() -> Result<()> {
    let (site, _images) = start_without_engine()?;
    let ops = &site.ops;
    let privileged = app("/vpn", with_image(json!({"privileged": true})));
    expect(ops.send("POST", APPS, &privileged)?, 201, "")?;
    let device = json!({"image": IMAGE, "parameters": [{"key": "device", "value": "/dev/fuse"}]});
    let fuse = job("fuse", json!({"container": device, "schedule": "R1//PT1H"}));
    expect(
        ops.send("POST", &format!("{JOBS}/iso8601"), &fuse)?,
        204,
        "",
    )?;
    for line in ["service explain /vpn", "job queue"] {
        wait_for(line, DEFAULT_TIMEOUT, || {
            let text = ops.run(line)?;
            ensure!(text.contains("needs the Docker engine"), "{text}");
            Ok(Some(()))
        })?;
    }
    let named_volume = format!("run --patience 5 --volume data:/data {IMAGE} -- true");
    ops.refused(&named_volume, "the volume at /data needs the Docker engine")?;
    let tasks = ops.run("task list --all -q")?;
    ensure!(tasks.trim().is_empty(), "{tasks}");
    ensure!(
        ops.run(&format!("run {IMAGE} -- echo native"))?
            .contains("native")
    );
    Ok(())
}
