//! A service answers a polling client throughout a crashing release, its rollback, and a graceful
//! drain of either agent.

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use std::{
    net::{Ipv4Addr, SocketAddr},
    process::{Command, Output},
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    thread,
    time::Duration,
};
use tepui_tests::{
    cluster::{Cluster, binary, free_port, resources_with_free_ports, wait_for},
    http::{self, DEFAULT_TIMEOUT},
    marathon::MarathonProcess,
};

const SERVE: &str = "echo up > index.html; exec busybox httpd -f -p 127.0.0.1:$PORT0";

fn tepui(cluster: &Cluster, services: &MarathonProcess, args: &[&str]) -> Result<Output> {
    Ok(Command::new(binary("tepui"))
        .arg("--yes")
        .args(args)
        .env("TEPUI_MASTER", cluster.master.address.to_string())
        .env("TEPUI_SERVICES", services.address.to_string())
        .env("XDG_CONFIG_HOME", cluster.dir())
        .output()?)
}

fn running_tasks(services: SocketAddr) -> Result<Vec<Value>> {
    let tasks = http::get(services, "/v2/tasks?status=running")?;
    Ok(tasks["tasks"].as_array().cloned().unwrap_or_default())
}

/// Returns whether any running instance answers.
fn answers(services: SocketAddr) -> Result<bool> {
    Ok(running_tasks(services)?.iter().any(|task| {
        let port = task["ports"][0].as_u64().and_then(|it| it.try_into().ok());
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port.unwrap_or(0)));
        let response = http::exchange(address, b"GET / HTTP/1.0\r\n\r\n");
        response.is_ok_and(|it| it.is_some_and(|it| it.status == 200))
    }))
}

fn release_roll_back_and_drain(cluster: &Cluster, services: &MarathonProcess) -> Result<()> {
    let run = |args: &[&str]| {
        let output = tepui(cluster, services, args)?;
        ensure!(output.status.success(), "{args:?}: {output:?}");
        Ok(())
    };
    services.request("PUT", "/v2/apps/web", &json!({"cmd": "exit 1"}))?;
    wait_for("a relaunch of the new version", DEFAULT_TIMEOUT, || {
        let app = http::get(services.address, "/v2/apps/web")?;
        let failed = app["app"]["lastTaskFailure"]["taskId"].as_str();
        Ok(failed.filter(|it| !it.ends_with("._app.1")).map(drop))
    })?;
    run(&["service", "rollback", "web", "--wait"])?;
    let app = services.wait_for_app("/web", 2)?;
    ensure!(app["cmd"] == SERVE, "{app}");

    // The second drain finds both instances on one agent.
    for _ in 0..2 {
        let agent = running_tasks(services.address)?[0]["slaveId"].clone();
        let id = agent.as_str().unwrap_or_default();
        run(&["agent", "drain", id, "--migrate"])?;
        wait_for("the instances to move", DEFAULT_TIMEOUT, || {
            let tasks = running_tasks(services.address)?;
            let has_moved = tasks.len() == 2 && tasks.iter().all(|it| it["slaveId"] != agent);
            Ok(has_moved.then_some(()))
        })?;
        wait_for("the agent to be drained", DEFAULT_TIMEOUT, || {
            let agents = http::get(cluster.master.address, "/slaves")?;
            let mut agents = agents["slaves"].as_array().into_iter().flatten();
            Ok(agents
                .any(|it| it["drain_info"]["state"] == "DRAINED")
                .then_some(()))
        })?;
        run(&["agent", "reactivate", id])?;
    }
    Ok(())
}

#[test]
fn service_answers_throughout_a_crashing_release_and_drains() -> Result<()> {
    let mut cluster = Cluster::start(&[])?;
    for _ in 0..2 {
        let resources = resources_with_free_ports("cpus:4;mem:2048;disk:4096")?;
        cluster.add_agent(&["--containerizers=process", &resources])?;
    }
    let services = MarathonProcess::start(&cluster, free_port()?)?;
    let app = json!({"id": "/web", "cmd": SERVE, "cpus": 0.1, "mem": 32, "instances": 2});
    services.request("POST", "/v2/apps", &app)?;
    services.wait_for_app("/web", 2)?;
    let address = services.address;
    wait_for("an answer", DEFAULT_TIMEOUT, || {
        Ok(answers(address)?.then_some(()))
    })?;

    let is_done = AtomicBool::new(false);
    thread::scope(|scope| {
        let client = scope.spawn(|| {
            while !is_done.load(Relaxed) {
                ensure!(answers(address)?, "no instance answered");
                thread::sleep(Duration::from_millis(20));
            }
            Ok(())
        });
        let result = release_roll_back_and_drain(&cluster, &services);
        is_done.store(true, Relaxed);
        client
            .join()
            .expect("the client does not panic")
            .and(result)
    })
}
