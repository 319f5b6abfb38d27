//! A team's ordinary image, which starts as root and switches to an account of its own.

use super::{
    APPS, app,
    site::{Client, Site, expect},
    using_secret, wait_for_logs,
};
use anyhow::{Result, ensure};
use serde_json::json;
use std::{fs, process::Command};
use tepui_tests::{
    cluster::{prepare_docker, wait_for},
    cni,
    http::DEFAULT_TIMEOUT,
};

const IMAGE: &str = "tepui-test:1";

/// What the entry point of a web server or a database does.
const SERVER: &str = "set -e; chown 1:1 /srv; chmod 700 /srv; \
    su daemon -c 'cat /etc/site.conf /run/key >>/srv/index.html'; \
    exec su daemon -c 'exec httpd -f -p 80 -h /srv'";

/// Starts a cluster whose agents have only the test image. The directory must outlive it.
pub(super) fn start(more_flags: &[&str]) -> Result<(Site, tempfile::TempDir)> {
    let images = tempfile::tempdir()?;
    let archive = images.path().join("tepui-test.tar");
    let saved = Command::new("docker")
        .args(["save", IMAGE, "-o"])
        .arg(archive)
        .status()?;
    ensure!(saved.success());
    let registry = format!("--docker_registry={}", images.path().display());
    let flags = [
        "--containerizers=process",
        "--image_runtime=native",
        &registry,
    ];
    let site = Site::start_with_agent(&[&flags, more_flags].concat(), &[])?;
    Ok((site, images))
}

fn wait_for_deployments(client: &Client) -> Result<()> {
    wait_for("the deployments", DEFAULT_TIMEOUT, || {
        let deployments = client.get("/service/marathon/v2/deployments")?.json()?;
        let tasks = client.run("task list --all")?;
        ensure!(deployments == json!([]), "{tasks}");
        Ok(Some(()))
    })
}

#[test]
fn a_server_drops_root_listens_on_port_80_and_moves_with_its_volume() -> Result<()> {
    prepare_docker()?;
    cni::run_isolated(|networks| {
        networks.define("shop.net", 1)?;
        let [config_dir, plugins_dir] = networks.agent_flags();
        let (mut site, dir) = start(&["--confine_team_images", &config_dir, &plugins_dir])?;
        let (shop, lab) = site.enable_teams()?;
        shop.run("secret set shop/key hush")?;
        let mut web = app("/shop/web", using_secret("shop/key"));
        (web["cmd"], web["cpus"]) = (SERVER.into(), 0.1.into());
        web["files"] = json!([{"path": "/etc/site.conf", "content": "file "}]);
        web["networks"] = json!([{"mode": "container", "name": "shop.net"}]);
        web["container"] = json!({
            "docker": {"image": IMAGE},
            "portMappings": [{"containerPort": 80}],
            "volumes": [
                {"containerPath": "data", "mode": "RW", "persistent": {"size": 8}},
                {"containerPath": "/srv", "hostPath": "data", "mode": "RW"},
                {"containerPath": "/run/key", "secret": "key"},
            ],
        });
        web["healthChecks"] = json!([
            {"protocol": "MESOS_HTTP", "path": "/", "portIndex": 0, "intervalSeconds": 2, "timeoutSeconds": 1, "delaySeconds": 0},
        ]);
        expect(shop.send("POST", APPS, &web)?, 201, "")?;
        wait_for_deployments(&shop)?;
        let fetch = "exec /shop/web -- wget -qO- http://127.0.0.1/";
        ensure!(shop.run(fetch)? == "file hush");
        ensure!(shop.run("exec /shop/web -- id -u")? == "0\n");
        ensure!(site.ops.run("exec --user daemon /shop/web -- id -u")? == "1\n");
        lab.refused("exec /shop/web -- id -u", "")?;

        let (sent, received) = (dir.path().join("sent"), dir.path().join("received"));
        fs::write(&sent, "copied")?;
        shop.run(&format!("cp {} /shop/web:/srv/note", sent.display()))?;
        let target = site.add_agent()?;
        shop.run(&format!("volume move /shop/web --to {target}"))?;
        wait_for("the moved server", DEFAULT_TIMEOUT, || {
            Ok((shop.run(fetch)? == "file hushfile hush").then_some(()))
        })?;
        shop.run(&format!("cp /shop/web:/srv/note {}", received.display()))?;
        ensure!(fs::read_to_string(received)? == "copied");

        let show_map = format!("run --cpus 0.1 {IMAGE} -- cat /proc/self/uid_map");
        let maps = [shop.run(&show_map)?, lab.run(&show_map)?];
        let [of_shop, of_lab] = maps
            .each_ref()
            .map(|map| Vec::from_iter(map.split_whitespace()));
        let uid = site.ops.json("team show shop")?["uid"].to_string();
        ensure!(of_shop[..4] == ["0", uid.as_str(), "1", "1"], "{maps:?}");
        ensure!(of_shop[4] != of_lab[4], "{maps:?}");
        Ok(())
    })
}

#[test]
fn other_images_keep_the_teams_user_unless_they_opt_in() -> Result<()> {
    prepare_docker()?;
    let (site, _images) = start(&[])?;
    let (shop, _) = site.enable_teams()?;
    let uid = site.ops.json("team show shop")?["uid"].to_string();
    let opt_in = "--env TEPUI_USER_NAMESPACE=true";
    for containerizer in ["docker", "mesos"] {
        for (option, expected) in [("", uid.as_str()), (opt_in, "0")] {
            let line =
                format!("run --cpus 0.1 --containerizer {containerizer} {option} {IMAGE} -- id -u");
            ensure!(shop.run(&line)?.trim() == expected, "{line}");
        }
    }
    let invalid = format!("run --cpus 0.1 --env TEPUI_USER_NAMESPACE=1 {IMAGE} -- true");
    shop.refused(&invalid, "expected true or false")?;
    site.ops.refused(
        &format!("run {opt_in} {IMAGE} -- true"),
        "only a team has IDs",
    )?;

    let member = |name: &str, script: &str| {
        json!({
            "name": name,
            "resources": {"cpus": 0.1, "mem": 32},
            "image": {"kind": "DOCKER", "id": IMAGE},
            "exec": {"command": {"shell": format!("{script}; exec sleep 600")}},
            "volumeMounts": [{"name": "shared", "mountPath": "/shared"}],
        })
    };
    let write = "su daemon -c 'umask 077; touch /shared/note'";
    let read = "until cat /shared/note; do sleep 0.1; done; stat -c owner=%u /shared/note";
    let pod = json!({
        "id": "/shop/pod",
        "environment": {"TEPUI_USER_NAMESPACE": "true"},
        "volumes": [{"name": "shared"}],
        "containers": [member("reader", read), member("writer", write)],
    });
    expect(
        shop.send("POST", "/service/marathon/v2/pods", &pod)?,
        201,
        "",
    )?;
    wait_for_logs(&shop, "/shop/pod", "owner=1\n")
}
