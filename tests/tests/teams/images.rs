//! Containers of type `DOCKER`, with and without an engine: whom they run as, and what waits.

use super::{APPS, JOBS, app, job, site::Site, site::expect, wait_for_logs};
use anyhow::{Result, ensure};
use serde_json::{Value, json};
use std::{
    fs,
    os::unix::fs::{MetadataExt, PermissionsExt, chown, symlink},
    process::Command,
};
use tepui_tests::{
    cluster::{free_port, prepare_docker, wait_for},
    http::DEFAULT_TIMEOUT,
};

pub(super) const IMAGE: &str = "tepui-test:1";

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

/// Starts a cluster whose agent has the engine, and only there the test image.
pub(super) fn start_beside_engine(flags: &[&str]) -> Result<Site> {
    prepare_docker()?;
    Site::start_with_agent(&[&["--containerizers=docker,process"], flags].concat(), &[])
}

pub(super) const NEW_CLUSTER: [&str; 2] = ["--image_runtime=auto", "--confine_team_images=true"];
const ROOT_ALERT: &str = "agent.confine_team_images=true";

fn overview(site: &Site) -> Result<String> {
    Ok(site.ops.get("/tepui/v1/overview")?.text())
}

#[test]
fn beside_an_engine_only_a_team_that_may_be_root_has_the_hosts() -> Result<()> {
    let site = start_beside_engine(&NEW_CLUSTER)?;
    let (shop, lab) = site.enable_teams()?;
    site.ops.run("team update lab --allow_root true --yes")?;
    let uid = site.ops.json("team show shop")?["uid"].to_string();
    for (client, root_on_host) in [(&shop, uid.as_str()), (&lab, "0")] {
        let map = client.run(&format!("run {IMAGE} -- cat /proc/self/uid_map"))?;
        let first: Vec<&str> = map.split_whitespace().take(2).collect();
        ensure!(first == ["0", root_on_host], "{map}");
    }
    let named_volume = format!("run --volume shop.data:/data {IMAGE} -- true");
    shop.refused(&named_volume, "would give team 'shop' the host's root")?;
    ensure!(!overview(&site)?.contains(ROOT_ALERT));
    Ok(())
}

#[test]
fn an_image_that_only_the_engine_has_is_copied_again_after_a_build() -> Result<()> {
    let site = start_beside_engine(&NEW_CLUSTER)?;
    let (shop, _) = site.enable_teams()?;
    // No registry listens there.
    let name = format!("127.0.0.1:{}/built", free_port()?);
    let context = tempfile::tempdir()?;
    let build_and_run = |(release, kind): (&str, &str)| {
        let dockerfile = format!("FROM {IMAGE}\nENV RELEASE={release}\n");
        fs::write(context.path().join("Dockerfile"), dockerfile)?;
        let mut build = Command::new("docker");
        build.args(["build", "--quiet", "--tag", &name]);
        let built = build.arg(context.path()).output()?;
        ensure!(built.status.success(), "{built:?}");
        let variables = shop.run(&format!("run --containerizer {kind} {name} -- env"))?;
        ensure!(
            variables.contains(&format!("RELEASE={release}")),
            "{variables}"
        );
        Ok(())
    };
    let releases = [("1", "docker"), ("2", "docker"), ("3", "mesos")];
    let outcome = releases.into_iter().try_for_each(build_and_run);
    Command::new("docker").args(["rmi", &name]).output()?;
    outcome
}

#[test]
fn an_image_mounts_its_teams_directory_but_follows_no_link_in_it() -> Result<()> {
    let site = start_beside_engine(&NEW_CLUSTER)?;
    let (shop, lab) = site.enable_teams()?;
    let uid: u32 = serde_json::from_value(site.ops.json("team show shop")?["uid"].take())?;
    let root = tempfile::tempdir()?;
    fs::set_permissions(root.path(), fs::Permissions::from_mode(0o755))?;
    let dir = root.path().join("shop");
    fs::create_dir(&dir)?;
    chown(&dir, Some(uid), Some(uid))?;
    symlink(root.path(), dir.join("link"))?;
    let run = |below: &str| {
        let volume = format!("{}{below}:/data", dir.display());
        format!("run --volume {volume} {IMAGE} -- touch /data/new")
    };
    shop.refused(&run(""), "--directories")?;

    let grant = format!("team update shop --directories {}", dir.display());
    site.ops.run(&grant)?;
    shop.run(&run(""))?;
    ensure!(fs::metadata(dir.join("new"))?.uid() == uid);
    lab.refused(&run(""), "--directories")?;
    shop.refused(&run("/link"), "symbolic links")?;
    shop.refused(&run("/link/missing"), "No such file")?;
    ensure!(fs::read_dir(root.path())?.count() == 1);
    Ok(())
}

#[test]
fn an_engine_that_gives_teams_the_hosts_root_raises_an_alert() -> Result<()> {
    let site = start_beside_engine(&[])?;
    ensure!(!overview(&site)?.contains(ROOT_ALERT));
    let (shop, _) = site.enable_teams()?;
    wait_for("the alert", DEFAULT_TIMEOUT, || {
        Ok(overview(&site)?.contains(ROOT_ALERT).then_some(()))
    })?;
    let doctor = site.ops.command("doctor").output()?;
    let findings = String::from_utf8(doctor.stdout)?;
    ensure!(findings.contains(ROOT_ALERT), "{findings}");

    let dir = tempfile::tempdir()?;
    let dir = dir.path().display();
    site.ops
        .run(&format!("team update shop --directories {dir}"))?;
    let mount = format!("run --volume {dir}:/data {IMAGE} -- true");
    shop.refused(&mount, "needs an agent with --confine_team_images")
}
