//! Services that changed after a backup, or that it does not know, come through a restore.

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use tepui_tests::{
    cluster::{free_port, resources_with_free_ports, wait_for},
    discovery,
    http::{self, DEFAULT_TIMEOUT},
    marathon::MarathonProcess,
    masters::MultiMasterCluster,
};

fn tepui(masters: &MultiMasterCluster, args: &[&str]) -> Result<String> {
    let mut command = discovery::tepui(masters, args);
    let output = command.env("XDG_CONFIG_HOME", masters.dir()).output()?;
    ensure!(output.status.success(), "{args:?}: {output:?}");
    Ok(String::from_utf8(output.stdout)?)
}

fn start_marathon(masters: &MultiMasterCluster) -> Result<MarathonProcess> {
    let (addresses, flags) = (masters.addresses(), ["--mesos_role=services"]);
    let marathon = MarathonProcess::spawn(masters.dir(), &addresses, free_port()?, &flags)?;
    marathon.wait_for_leader()?;
    Ok(marathon)
}

/// Creates or updates an app with one instance, and returns its task.
fn deploy(marathon: &MarathonProcess, id: &str, mut app: Value) -> Result<Value> {
    (app["id"], app["cpus"], app["mem"]) = (json!(id), json!(0.1), json!(32));
    marathon.request("PUT", &format!("/v2/apps{id}"), &app)?;
    Ok(marathon.wait_for_app(id, 1)?["tasks"][0].take())
}

#[test]
fn restore_keeps_newer_tasks_and_volumes() -> Result<()> {
    let mut masters = MultiMasterCluster::start(1, &[])?;
    let resources = resources_with_free_ports("cpus:4;mem:2048;disk:4096")?;
    masters.add_agent(&["--containerizers=process", &resources])?;
    let marathon = start_marathon(&masters)?;
    // While this file is missing, no new instance of `/web` becomes healthy.
    let gate = masters.dir().join("gate");
    std::fs::write(&gate, "")?;
    let start = format!("until [ -e {} ]; do sleep 0.1; done", gate.display());
    let web = json!({
        "cmd": format!("{start}; exec busybox httpd -f -p 127.0.0.1:$PORT0"),
        "healthChecks": [{"protocol": "MESOS_TCP", "portIndex": 0, "intervalSeconds": 1}],
    });
    deploy(&marathon, "/web", web)?;
    let backup = masters.dir().join("backup").display().to_string();
    tepui(&masters, &["master", "backup", "--output", &backup])?;

    let newer = deploy(&marathon, "/web", json!({"env": {"RELEASE": "2"}}))?;
    let starts = masters.dir().join("starts");
    let volume = json!({"containerPath": "data", "mode": "RW", "persistent": {"size": 10}});
    let database = json!({
        "cmd": format!("echo >>data/starts; cp data/starts {}; exec sleep 600", starts.display()),
        "container": {"type": "MESOS", "volumes": [volume]},
    });
    deploy(&marathon, "/db", database.clone())?;
    let archive = json!({"cmd": "exec sleep 600", "container": database["container"]});
    deploy(&marathon, "/archive", archive)?;
    deploy(&marathon, "/unwanted", json!({"cmd": "exec sleep 600"}))?;

    std::fs::remove_file(&gate)?;
    drop(marathon);
    masters.wipe(0)?;
    let work_dir = masters.masters[0].work_dir.display().to_string();
    let restore = [
        "master",
        "restore",
        "--input",
        &backup,
        "--work-dir",
        &work_dir,
    ];
    tepui(&masters, &restore)?;
    masters.update_flags(0, |flags| flags.retain(|it| !it.starts_with("--peers")));
    masters.start_master(0)?;
    let marathon = start_marathon(&masters)?;

    wait_for("the newer task to be adopted", DEFAULT_TIMEOUT, || {
        let app = http::get(marathon.address, "/v2/apps/web")?["app"].take();
        let mut tasks = app["tasks"].as_array().into_iter().flatten();
        let adopted = tasks.any(|it| it["id"] == newer["id"] && it["ports"] == newer["ports"]);
        ensure!(adopted && app["tasksHealthy"] == 1, "{app}");
        let endpoints = tepui(&masters, &["service", "endpoints"])?;
        let port = format!(":{}", newer["ports"][0]);
        let is_ready = |line: &str| line.contains(&port) && line.contains("ready");
        ensure!(endpoints.lines().any(is_ready), "{endpoints}");
        Ok(Some(()))
    })?;
    std::fs::write(&gate, "")?;
    wait_for("the newer task to be replaced", DEFAULT_TIMEOUT, || {
        let app = marathon.wait_for_app("/web", 1)?;
        Ok((app["tasks"][0]["id"] != newer["id"]).then_some(()))
    })?;

    let status = tepui(&masters, &["status"])?;
    ensure!(status.contains("/db has 1 task and 1 volume"), "{status}");
    let status: Value = serde_json::from_str(&tepui(&masters, &["status", "--json"])?)?;
    let mut alerts = status["alerts"].as_array().into_iter().flatten();
    ensure!(alerts.any(|it| it["about"] == "orphans"), "{status}");
    let orphans = tepui(&masters, &["service", "orphans"])?;
    ensure!(
        orphans.contains("db#data#") && orphans.contains("/unwanted"),
        "{orphans}"
    );
    tepui(&masters, &["service", "orphans", "discard", "unwanted"])?;
    deploy(&marathon, "/db", database)?;
    wait_for(
        "the database to restart with its data",
        DEFAULT_TIMEOUT,
        || {
            let running = tepui(&masters, &["task", "list"])?;
            let has_data = std::fs::read_to_string(&starts)? == "\n\n";
            Ok((has_data && !running.contains("unwanted")).then_some(()))
        },
    )?;
    let orphans = http::get(marathon.address, "/tepui/v1/orphans")?["orphans"].take();
    ensure!(
        orphans[0]["service"] == "/archive" && orphans[1].is_null(),
        "{orphans}"
    );

    // An orphan's volume cannot move, and does not prevent a drain.
    tepui(&masters, &["service", "delete", "/db", "--wait"])?;
    wait_for("the release of its volume", DEFAULT_TIMEOUT, || {
        let volumes = tepui(&masters, &["volume", "list", "/db"])?;
        Ok(volumes.contains("released").then_some(()))
    })?;
    let agent = orphans[0]["agent"].as_str().unwrap_or_default();
    let drain = [
        "agent",
        "drain",
        agent,
        "--migrate",
        "--volumes",
        "--no-wait",
        "--yes",
    ];
    tepui(&masters, &drain)?;
    Ok(())
}
