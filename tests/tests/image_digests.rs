//! A service shows the digests that its instances run, and warns when a tag has moved under them.

use crate::{
    returning_hosts::{apply, wait_for_text},
    teams::site::Client,
};
use anyhow::{Result, ensure};
use serde_json::{Value, json};
use std::{path::PathBuf, process::Command};
use tepui_tests::{
    cluster::{Cluster, free_port, prepare_docker, wait_for},
    http::DEFAULT_TIMEOUT,
    scheduler_process::SchedulerProcess,
};

const WARNING: &str = "/shop runs different images as";

const PUBLISH: &str = r#"
id=$(docker create tepui-test:1)
docker commit -c "ENV BUILD=$2" $id $1 >>images && docker rm $id >/dev/null
docker save -o $1.tar $1"#;

/// A tag in the Docker engine, and in a directory of archives.
struct Tag {
    name: String,
    dir: PathBuf,
}

impl Tag {
    fn run(&self, script: &str, build: &str) -> Result<()> {
        let mut command = Command::new("sh");
        command.args(["-ec", script, "sh", &self.name, build]);
        let output = command.current_dir(&self.dir).output()?;
        ensure!(output.status.success(), "{output:?}");
        Ok(())
    }
}

impl Drop for Tag {
    fn drop(&mut self) {
        let _ = self.run("docker rmi -f $(cat images)", "");
    }
}

/// Waits until the service's images have these numbers of tasks, and returns their entries.
fn wait_for_images(tepui: &Client, counts: &[usize]) -> Result<Value> {
    wait_for("the digests", DEFAULT_TIMEOUT, || {
        let shown = tepui.json("service show /shop")?;
        let images = shown["images"].as_array().into_iter().flatten();
        let mut found =
            Vec::from_iter(images.flat_map(|image| image["tasks"].as_array().map(Vec::len)));
        found.sort_unstable();
        ensure!(
            found == counts && shown["deployments"] == json!([]),
            "{shown}"
        );
        Ok(Some(shown["images"].clone()))
    })
}

fn move_tag(agent_flags: &[&str], define: fn(&str) -> Value) -> Result<()> {
    prepare_docker()?;
    let mut cluster = Cluster::start(&[])?;
    let (dir, master) = (cluster.dir().to_owned(), cluster.master.address);
    let registry = format!("--docker_registry={}", dir.display());
    let mut agent_flags = agent_flags.to_vec();
    let is_native = agent_flags.contains(&"--image_runtime=native");
    agent_flags.extend(is_native.then_some(registry.as_str()));
    cluster.add_agent(&agent_flags)?;
    let tepui = Client::new(master, "", "");
    let start_scheduler = || {
        let flags = ["--http_address=127.0.0.1"];
        let scheduler = SchedulerProcess::spawn(
            "tepui-marathon",
            &dir,
            &master.to_string(),
            free_port()?,
            &flags,
        )?;
        tepui.wait_for_status("/service/marathon/v2/apps", 200)?;
        anyhow::Ok(scheduler)
    };
    let mut scheduler = start_scheduler()?;
    let tag = Tag {
        name: format!("moving:{}", master.port()),
        dir: dir.clone(),
    };
    tag.run(PUBLISH, "released")?;
    apply(&tepui, &define(&tag.name))?;
    let released = wait_for_images(&tepui, &[1])?[0]["digest"].to_string();
    let shown = tepui.run("service show /shop")?;
    ensure!(
        shown.contains("sha256:") && !shown.contains(WARNING),
        "{shown}"
    );

    tag.run(PUBLISH, "untested")?;
    tepui.run("service scale /shop 3")?;
    let both = wait_for_images(&tepui, &[1, 2])?;
    let shown = tepui.run("service show /shop")?;
    ensure!(
        shown.contains(WARNING) && shown.contains("DIGEST"),
        "{shown}"
    );
    wait_for_text(&tepui, "status", WARNING)?;

    // No server but the master has stored the digests.
    scheduler.kill()?;
    cluster.agents[0].kill()?;
    cluster.restart_agent(0, &agent_flags)?;
    let _scheduler = start_scheduler()?;
    ensure!(wait_for_images(&tepui, &[1, 2])? == both);

    tepui.run("service restart /shop --wait")?;
    ensure!(wait_for_images(&tepui, &[3])?[0]["digest"].to_string() != released);
    ensure!(!tepui.run("service show /shop")?.contains(WARNING));
    tepui.run("service delete /shop --wait").map(drop)
}

fn app(docker: Value) -> Value {
    json!({"id": "/shop", "cmd": "sleep 999", "cpus": 0.1, "mem": 32, "taskKillGracePeriodSeconds": 0,
        "container": {"type": "DOCKER", "docker": docker}})
}

#[test]
fn a_moved_tag_shows_with_docker() -> Result<()> {
    move_tag(&["--containerizers=docker"], |image| {
        app(json!({"image": image}))
    })
}

const NATIVE: [&str; 2] = ["--image_runtime=native", "--docker_socket=/nonexistent"];

#[test]
fn a_moved_tag_shows_with_native_images() -> Result<()> {
    move_tag(&NATIVE, |image| {
        app(json!({"image": image, "forcePullImage": true}))
    })
}

#[test]
fn a_moved_tag_shows_in_a_pod() -> Result<()> {
    move_tag(&NATIVE, |image| {
        let mut containers = ["plain", "image"].map(|name| {
            json!({"name": name, "resources": {"cpus": 0.1, "mem": 32}, "exec": {"command": {"shell": "sleep 999"}}})
        });
        containers[1]["image"] = json!({"kind": "DOCKER", "id": image, "forcePull": true});
        json!({"id": "/shop", "containers": containers, "networks": [{"mode": "host"}]})
    })
}
