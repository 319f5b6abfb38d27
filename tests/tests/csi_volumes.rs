//! Tests that no task runs without the CSI volume that it asks for.

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use tepui_tests::{
    cluster::{Cluster, free_port, wait_for},
    http::{self, DEFAULT_TIMEOUT},
    marathon::MarathonProcess,
    scheduler::{TestScheduler, command_task},
};

const IMAGE: &str = "tepui-test:1";

fn start_cluster() -> Result<Cluster> {
    let mut cluster = Cluster::start(&[])?;
    cluster.add_agent(&["--resources=cpus:4;mem:2048;disk:4096"])?;
    Ok(cluster)
}

fn names_the_reason(status: &Value) -> bool {
    status["message"]
        .to_string()
        .contains("CSI plugins are not supported")
}

#[test]
fn a_docker_service_with_a_csi_volume_fails() -> Result<()> {
    let cluster = start_cluster()?;
    let master = cluster.master.address.to_string();
    let flags = ["--enable_features=external_volumes"];
    let marathon = MarathonProcess::spawn(cluster.dir(), &master, free_port()?, &flags)?;
    marathon.wait_for_leader()?;
    let capability =
        json!({"accessMode": "SINGLE_NODE_WRITER", "accessType": "mount", "fsType": "ext4"});
    let options = json!({"pluginName": "nfs", "capability": capability});
    let external = json!({"name": "db", "provider": "csi", "options": options});
    let app = json!({"id": "/db", "cpus": 0.1, "mem": 32, "cmd": "sleep 100", "container": {
        "type": "DOCKER",
        "docker": {"image": IMAGE},
        "volumes": [{"containerPath": "/data", "mode": "RW", "external": external}],
    }});
    let response = http::post(marathon.address, "/v2/apps", &[], &app)?;
    ensure!(response.status == 201, "{}", response.text());
    let failure = wait_for("a failed task", DEFAULT_TIMEOUT, || {
        let response = http::get(marathon.address, "/v2/apps/db")?;
        Ok(response["app"].get("lastTaskFailure").cloned())
    })?;
    ensure!(names_the_reason(&failure), "{failure}");
    Ok(())
}

/// Returns an operation that launches the task `id` on an executor of the given type, if any.
/// `owner` says whether the task or the executor gets the container.
fn launch_operation(
    id: &str,
    offer: &Value,
    executor_type: &str,
    owner: &str,
    container: Value,
) -> Value {
    let mut task = command_task(id, offer, 0.1, 32.0, "sleep 100");
    let resources = [("cpus", 0.1), ("mem", 32.0), ("disk", 10.0)]
        .map(|(name, value)| json!({"name": name, "type": "SCALAR", "scalar": {"value": value}}));
    let mut executor = json!({
        "type": executor_type,
        "executor_id": {"value": format!("of-{id}")},
        "framework_id": offer["framework_id"],
        "resources": resources,
    });
    if owner == "task" {
        task["container"] = container;
    } else {
        executor["container"] = container;
    }
    if executor_type == "DEFAULT" {
        let group = json!({"executor": executor, "task_group": {"tasks": [task]}});
        return json!({"type": "LAUNCH_GROUP", "launch_group": group});
    }
    if executor_type == "CUSTOM" {
        executor["command"] = task["command"].take();
        task["executor"] = executor;
    }
    json!({"type": "LAUNCH", "launch": {"task_infos": [task]}})
}

#[test]
fn a_csi_volume_fails_every_kind_of_task() -> Result<()> {
    let cluster = start_cluster()?;
    let process = json!({"type": "MESOS"});
    let image = json!({"type": "DOCKER", "docker": {"name": IMAGE}});
    let image = json!({"type": "MESOS", "mesos": {"image": image}});
    let docker = json!({"type": "DOCKER", "docker": {"image": IMAGE}});
    let source = json!({"type": "CSI_VOLUME", "csi_volume": {"plugin_name": "nfs"}});
    for (executor_type, owner, container, state) in [
        ("", "task", &process, "TASK_FAILED"),
        ("", "task", &image, "TASK_FAILED"),
        ("", "task", &docker, "TASK_FAILED"),
        ("DEFAULT", "task", &process, "TASK_FAILED"),
        ("DEFAULT", "task", &image, "TASK_FAILED"),
        ("DEFAULT", "executor", &process, "TASK_FAILED"),
        ("CUSTOM", "executor", &process, "TASK_FAILED"),
        ("CUSTOM", "executor", &docker, "TASK_FAILED"),
        ("CUSTOM", "task", &process, "TASK_LOST"),
    ] {
        let mut container = container.clone();
        container["volumes"] = json!([{"mode": "RW", "container_path": "/data", "source": source}]);
        let mut scheduler = TestScheduler::subscribe_default(cluster.master.address, "csi")?;
        let offer = scheduler.wait_for_offer(|_| true)?;
        let operation = launch_operation("db", &offer, executor_type, owner, container);
        let accept = json!({"offer_ids": [offer["id"]], "operations": [operation]});
        scheduler.call_expecting_accepted(json!({"type": "ACCEPT", "accept": accept}))?;
        let status = scheduler.wait_for_state("db", state)?;
        ensure!(names_the_reason(&status), "{operation}: {status}");
        scheduler.call_expecting_accepted(json!({"type": "TEARDOWN"}))?;
    }
    Ok(())
}
