//! Tests tasks that run as containers on a real Docker engine.

mod apply;
mod prune;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use std::{collections::BTreeMap, net::SocketAddr, process::Command, time::Duration};
use tepui_tests::{
    cluster::{Cluster, prepare_docker, wait_for},
    http,
    scheduler::{self, TestScheduler},
};

const AGENT: &[&str] = &[
    "--containerizers=docker",
    "--resources=cpus:8;mem:8192;disk:8192;ports:[31000-31999]",
];

/// Test image, built once from busybox.
const IMAGE: &str = "tepui-test:1";

fn start_cluster(name: &str) -> Result<(Cluster, TestScheduler, Value)> {
    prepare_docker()?;
    let mut cluster = Cluster::start(&[])?;
    cluster.add_agent(AGENT)?;
    let info = json!({ "user": "root", "name": name, "failover_timeout": 600.0 });
    let mut scheduler = TestScheduler::subscribe(cluster.master.address, info)?;
    let offer = scheduler.wait_for_offer(|offer| scheduler::scalar_amount(offer, "cpus") >= 4.0)?;
    Ok((cluster, scheduler, offer))
}

fn with_docker_container(mut task: Value, docker: Value) -> Value {
    let mut info = json!({ "image": IMAGE });
    for (name, value) in docker.as_object().into_iter().flatten() {
        info[name.as_str()] = value.clone();
    }
    task["container"] = json!({ "type": "DOCKER", "docker": info });
    task
}

/// Tears down the framework and waits until none of the named containers is running.
fn teardown_and_wait_for_removal(scheduler: &TestScheduler, names: &[String]) -> Result<()> {
    scheduler.call_expecting_accepted(json!({ "type": "TEARDOWN" }))?;
    wait_for("the containers to be gone", Duration::from_secs(60), || {
        let output = Command::new("docker")
            .args(["ps", "--format", "{{.Names}}"])
            .output()
            .context("docker ps")?;
        let running = String::from_utf8(output.stdout)?;
        let left = names.iter().any(|name| running.contains(name.as_str()));
        Ok((!left).then_some(()))
    })
}

#[test]
fn commands_environment_and_exit_status() -> Result<()> {
    let (cluster, mut scheduler, offer) = start_cluster("docker")?;
    let mut echo = with_docker_container(
        scheduler::command_task(
            "echo",
            &offer,
            0.1,
            64.0,
            "echo $GREETING; echo oops >&2; exit 3",
        ),
        json!({}),
    );
    echo["command"]["environment"] =
        json!({ "variables": [{ "name": "GREETING", "value": "hello there" }] });
    let mut argv = with_docker_container(
        scheduler::command_task("argv", &offer, 0.1, 64.0, "echo"),
        json!({}),
    );
    argv["command"] = json!({ "shell": false, "value": "echo", "arguments": ["a  b", "$HOME"] });
    let missing = {
        let mut task = with_docker_container(
            scheduler::command_task("missing", &offer, 0.1, 64.0, "true"),
            json!({}),
        );
        task["container"]["docker"]["image"] = json!("127.0.0.1:1/not/there:1");
        task
    };
    scheduler.launch(&offer, vec![echo, argv, missing])?;
    let failed = scheduler.wait_for_state("echo", "TASK_FAILED")?;
    ensure!(
        failed["message"]
            .as_str()
            .is_some_and(|it| it.ends_with("status 3")),
        "{failed}"
    );
    scheduler.wait_for_state("argv", "TASK_FINISHED")?;
    let missing = scheduler.wait_for_state("missing", "TASK_FAILED")?;
    ensure!(
        missing["reason"] == "REASON_CONTAINER_LAUNCH_FAILED",
        "{missing}"
    );
    ensure!(
        missing["message"]
            .as_str()
            .is_some_and(|it| it.contains("127.0.0.1:1")),
        "{missing}"
    );
    let agent = cluster.agents[0].address;
    for (task, file, text) in [
        ("echo", "stdout", "hello there\n"),
        ("echo", "stderr", "oops\n"),
        ("argv", "stdout", "a  b $HOME\n"),
    ] {
        let framework = &scheduler.framework_id;
        let path = format!("/frameworks/{framework}/executors/{task}/runs/latest/{file}");
        let read = http::get(agent, &format!("/files/read?path={path}&offset=0"))?;
        ensure!(read["data"] == text, "{task} {file}: {read}");
    }
    scheduler.call_expecting_accepted(json!({ "type": "TEARDOWN" }))
}

#[test]
fn oom_kill_is_reported_as_memory_limitation() -> Result<()> {
    let (_cluster, mut scheduler, offer) = start_cluster("greedy")?;
    // tail keeps its whole input in memory to find the last line.
    let greedy = with_docker_container(
        scheduler::command_task("greedy", &offer, 0.5, 32.0, "tail /dev/zero"),
        json!({}),
    );
    scheduler.launch(&offer, vec![greedy])?;
    let status = scheduler.wait_for_state("greedy", "TASK_FAILED")?;
    ensure!(
        status["reason"] == "REASON_CONTAINER_LIMITATION_MEMORY",
        "{status}"
    );
    scheduler.call_expecting_accepted(json!({ "type": "TEARDOWN" }))
}

#[test]
fn containers_survive_agent_restart() -> Result<()> {
    let (mut cluster, mut scheduler, offer) = start_cluster("steady")?;
    let flag = cluster.dir().join("go");
    let count = 6;
    let mut tasks: Vec<Value> = (0..count)
        .map(|n| {
            let task = scheduler::command_task(
                &format!("stays-{n}"),
                &offer,
                0.1,
                32.0,
                "exec sleep 1000",
            );
            with_docker_container(task, json!({}))
        })
        .collect();
    let wait_script = "while [ ! -e /flags/go ]; do sleep 0.1; done; exit 7";
    let mut ends = with_docker_container(
        scheduler::command_task("ends", &offer, 0.1, 32.0, wait_script),
        json!({}),
    );
    ends["container"]["volumes"] = json!([{
        "container_path": "/flags", "host_path": cluster.dir(), "mode": "RO"
    }]);
    tasks.push(ends);
    scheduler.launch(&offer, tasks)?;
    let mut other_names = Vec::new();
    for n in 0..count {
        let running = scheduler.wait_for_state(&format!("stays-{n}"), "TASK_RUNNING")?;
        other_names.push(container_name(&running)?);
    }
    let ends = scheduler.wait_for_state("ends", "TASK_RUNNING")?;
    let name = container_name(&ends)?;
    let before = container_pids()?;

    cluster.agents[0].kill()?;
    std::fs::write(&flag, "")?;
    wait_for("the container to end", Duration::from_secs(60), || {
        Ok((!container_pids()?.contains_key(&name)).then_some(()))
    })?;
    cluster.restart_agent(0, AGENT)?;
    let ended = scheduler.wait_for_state("ends", "TASK_FAILED")?;
    ensure!(
        ended["message"]
            .as_str()
            .is_some_and(|it| it.ends_with("status 7")),
        "{ended}"
    );
    let after = container_pids()?;
    for other in &other_names {
        ensure!(
            before.contains_key(other) && after.get(other) == before.get(other),
            "{other} did not keep its PID: {before:?} {after:?}"
        );
    }
    teardown_and_wait_for_removal(&scheduler, &[name])
}

/// Appends a row to a database file, whose directory is mounted from the sandbox's `data`, and
/// prints the file.
const ADD_ROW: &str = "echo row-1 >> /var/lib/mysql/rows; cat /var/lib/mysql/rows; sleep 1000";

#[test]
fn persistent_volume_keeps_data_across_tasks() -> Result<()> {
    prepare_docker()?;
    let mut cluster = Cluster::start(&[])?;
    cluster.add_agent(AGENT)?;
    let info = json!({
        "user": "root", "name": "db", "principal": "ops", "roles": ["db"],
        "capabilities": [{ "type": "MULTI_ROLE" }, { "type": "RESERVATION_REFINEMENT" }]
    });
    let mut scheduler = TestScheduler::subscribe(cluster.master.address, info)?;
    let reserved = json!([{ "type": "DYNAMIC", "role": "db", "principal": "ops" }]);
    let disk = json!({
        "name": "disk", "type": "SCALAR", "scalar": { "value": 64.0 }, "reservations": reserved
    });
    let mut volume = disk.clone();
    volume["disk"] = json!({
        "persistence": { "id": "rows", "principal": "ops" },
        "volume": { "container_path": "data", "mode": "RW" }
    });
    let files = |agent: SocketAddr, task: &str, framework: &str, path: &str| {
        let run = format!("/frameworks/{framework}/executors/{task}/runs/latest/{path}");
        let response = http::send(
            agent,
            "GET",
            &format!("/files/download?path={run}"),
            &[],
            b"",
        );
        response.map(|it| it.text())
    };
    let create_operations = [
        json!({ "type": "RESERVE", "reserve": { "resources": [disk] } }),
        json!({ "type": "CREATE", "create": { "volumes": [volume] } }),
    ];
    for (run, host_path) in ["data", "data", "./data/"].into_iter().enumerate() {
        let first = run == 0;
        let offer =
            scheduler.wait_for_offer(|offer| first || offer.to_string().contains("persistence"))?;
        let id = format!("db-{run}");
        let mut task = with_docker_container(
            scheduler::command_task(&id, &offer, 0.1, 32.0, ADD_ROW),
            json!({}),
        );
        task["container"]["volumes"] = json!([{
            "container_path": "/var/lib/mysql", "host_path": host_path, "mode": "RW"
        }]);
        let resources = task["resources"].as_array_mut().context("resources")?;
        resources.push(volume.clone());
        let launch = json!({ "type": "LAUNCH", "launch": { "task_infos": [task] } });
        let before = create_operations.iter().filter(|_| first).cloned();
        scheduler.call_expecting_accepted(json!({
            "type": "ACCEPT",
            "accept": {
                "offer_ids": [offer["id"]],
                "operations": before.chain([launch]).collect::<Vec<_>>(),
                "filters": { "refuse_seconds": 0 }
            }
        }))?;
        scheduler.wait_for_state(&id, "TASK_RUNNING")?;
        let expected = "row-1\n".repeat(run + 1);
        let framework = scheduler.framework_id.clone();
        let wait_for_content = |agent: SocketAddr, path: &str| {
            wait_for(path, http::DEFAULT_TIMEOUT, || {
                let text = files(agent, &id, &framework, path)?;
                Ok((text == expected).then_some(()))
            })
        };
        wait_for_content(cluster.agents[0].address, "stdout")?;
        wait_for_content(cluster.agents[0].address, "data/rows")?;
        if run == 1 {
            // The file is still served after an agent restart.
            cluster.restart_agent(0, AGENT)?;
            wait_for_content(cluster.agents[0].address, "data/rows")?;
        }
        scheduler.call_expecting_accepted(
            json!({ "type": "KILL", "kill": { "task_id": { "value": id } } }),
        )?;
        scheduler.wait_for_state(&id, "TASK_KILLED")?;
    }
    scheduler.call_expecting_accepted(json!({ "type": "TEARDOWN" }))
}

#[test]
fn orphan_container_is_killed_after_work_dir_removal() -> Result<()> {
    let (mut cluster, mut scheduler, offer) = start_cluster("orphans")?;
    let task = with_docker_container(
        scheduler::command_task("orphan", &offer, 0.1, 32.0, "sleep 1000"),
        json!({ "network": "BRIDGE", "parameters": [{ "key": "log-driver", "value": "none" }] }),
    );
    scheduler.launch(&offer, vec![task])?;
    let running = scheduler.wait_for_state("orphan", "TASK_RUNNING")?;
    let address = &running["container_status"]["network_infos"][0]["ip_addresses"][0]["ip_address"];
    let label = json!({ "key": "Docker.NetworkSettings.IPAddress", "value": address });
    ensure!(running["labels"]["labels"][0] == label, "{running}");
    let name = container_name(&running)?;
    ensure!(container_pids()?.contains_key(&name), "{running}");
    cluster.agents[0].kill()?;
    std::fs::remove_dir_all(&cluster.agents[0].work_dir)?;
    cluster.restart_agent(0, AGENT)?;
    wait_for("the container to be gone", http::DEFAULT_TIMEOUT, || {
        Ok((!container_pids()?.contains_key(&name)).then_some(()))
    })?;
    scheduler.call_expecting_accepted(json!({ "type": "TEARDOWN" }))
}

fn container_name(status: &Value) -> Result<String> {
    let id = &status["container_status"]["container_id"]["value"];
    Ok(format!("mesos-{}", id.as_str().context("a container")?))
}

/// Returns the PID of every running `mesos-` container, by container name.
fn container_pids() -> Result<BTreeMap<String, String>> {
    let list = Command::new("docker")
        .args(["ps", "-q", "--filter", "name=mesos-"])
        .output()?;
    let ids = String::from_utf8(list.stdout)?;
    let mut pids = BTreeMap::new();
    for id in ids.split_whitespace() {
        let inspect = Command::new("docker")
            .args(["inspect", "--format", "{{.Name}} {{.State.Pid}}", id])
            .output()?;
        let line = String::from_utf8(inspect.stdout)?;
        // The container may have exited since it was listed.
        if let Some((name, pid)) = line.trim().split_once(' ') {
            pids.insert(name.trim_start_matches('/').to_owned(), pid.to_owned());
        }
    }
    Ok(pids)
}
