//! External volumes of process tasks, with a real Docker volume plugin.

use super::support::RclonePlugin;
use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use std::fs;
use tepui_tests::{
    cluster::{Cluster, free_port, wait_for},
    cni,
    http::{self, DEFAULT_TIMEOUT},
    marathon::MarathonProcess,
    scheduler::{self, TestScheduler},
};

const AGENT: &[&str] = &[
    "--containerizers=process",
    "--resources=cpus:4;mem:4096;disk:4096",
];

fn with_plugin(test: impl FnOnce(&RclonePlugin) -> Result<()> + Send) -> Result<()> {
    RclonePlugin::install()?;
    cni::run_isolated(|_| test(&RclonePlugin::start()?))
}

fn task_with_variables(id: &str, offer: &Value, command: &str, variables: Value) -> Value {
    let variables = variables.as_object().into_iter().flatten();
    let variables =
        variables.map(|(name, it)| json!({ "name": format!("DVDI_VOLUME_{name}"), "value": it }));
    let mut task = scheduler::command_task(id, offer, 0.1, 32.0, command);
    task["command"]["environment"] = json!({ "variables": Vec::from_iter(variables) });
    task
}

#[test]
fn volume_from_variables_is_released_when_its_task_ends_even_without_an_agent() -> Result<()> {
    with_plugin(|plugin| {
        let mut cluster = Cluster::start(&[])?;
        cluster.add_agent(AGENT)?;
        let mut scheduler = TestScheduler::subscribe_default(cluster.master.address, "volumes")?;
        let store = plugin.store("old")?;
        let go = cluster.dir().join("go");
        let variables = json!({
            "NAME": "old",
            "DRIVER": "rclone",
            "OPTS": format!("remote={}", store.display()),
            "CONTAINERPATH": "data",
        });
        let offer = scheduler.wait_for_offer(|_| true)?;
        let wait = format!(
            "until [ -e {} ]; do sleep 0.1; done; echo 2 > data/b",
            go.display()
        );
        let task = |id, command, variables| task_with_variables(id, &offer, command, variables);
        let tasks = vec![
            task("short", "echo 1 > data/a", variables.clone()),
            task("long", &wait, variables),
            task(
                "no-driver",
                "true",
                json!({ "NAME": "old", "DRIVER": "absent" }),
            ),
            task(
                "no-volume",
                "true",
                json!({ "NAME": "new", "DRIVER": "rclone", "EXPLICITCREATE": "true" }),
            ),
        ];
        scheduler.launch(&offer, tasks)?;
        for (id, expected) in [
            ("no-driver", "absent.sock"),
            ("no-volume", "VolumeDriver.Get"),
        ] {
            let status = scheduler.wait_for_state(id, "TASK_FAILED")?;
            ensure!(status["message"].to_string().contains(expected), "{status}");
        }
        scheduler.wait_for_state("short", "TASK_FINISHED")?;
        scheduler.wait_for_state("long", "TASK_RUNNING")?;
        cluster.restart_agent(0, AGENT)?;
        ensure!(
            plugin.mounts()?.len() == 1,
            "a running task lost its volume"
        );

        cluster.agents[0].kill()?;
        fs::write(&go, "")?;
        let is_written = || Ok((fs::read_to_string(store.join("b"))? == "2\n").then_some(()));
        wait_for("the second file", DEFAULT_TIMEOUT, is_written)?;
        cluster.restart_agent(0, AGENT)?;
        scheduler.wait_for_state("long", "TASK_FINISHED")?;
        ensure!(plugin.mounts()?.is_empty(), "{:?}", plugin.mounts());
        ensure!(fs::read_to_string(store.join("a"))? == "1\n");
        Ok(())
    })
}

#[test]
fn service_moves_to_another_agent_with_its_data() -> Result<()> {
    with_plugin(|plugin| {
        let mut cluster = Cluster::start(&[])?;
        cluster.add_agent(AGENT)?;
        cluster.add_agent(AGENT)?;
        let master = cluster.master.address;
        let flags = ["--enable_features=external_volumes"];
        let marathon =
            MarathonProcess::spawn(cluster.dir(), &master.to_string(), free_port()?, &flags)?;
        marathon.wait_for_leader()?;
        let store = plugin.store("db")?;
        let options = json!({ "dvdi/driver": "rclone", "dvdi/remote": store });
        let external = json!({ "name": "db", "provider": "dvdi", "options": options });
        let app = json!({
            "id": "/db",
            "cmd": "seen=$(cat data/agents); echo $seen $MESOS_SLAVE_ID > data/agents; sleep 1000",
            "cpus": 0.1,
            "mem": 32,
            "container": {
                "type": "MESOS",
                "volumes": [{ "containerPath": "data", "mode": "RW", "external": external }],
            },
        });
        let created = http::post(marathon.address, "/v2/apps", &[], &app)?;
        ensure!(created.status == 201, "{}", created.text());
        let wait_for_agents = |count: usize| {
            wait_for("the service's data", DEFAULT_TIMEOUT, || {
                let text = fs::read_to_string(store.join("agents"))?;
                let agents: Vec<String> = text.split_whitespace().map(str::to_owned).collect();
                Ok((agents.len() == count).then_some(agents))
            })
        };
        let first = wait_for_agents(1)?.pop().context("agent")?;
        let drain =
            json!({ "type": "DRAIN_AGENT", "drain_agent": { "agent_id": { "value": first } } });
        ensure!(http::post(master, "/api/v1", &[], &drain)?.status == 200);
        let agents = wait_for_agents(2)?;
        ensure!(agents[0] == first && agents[1] != first, "{agents:?}");
        http::send(
            marathon.address,
            "DELETE",
            "/v2/apps/db?force=true",
            &[],
            b"",
        )?;
        let is_released = || Ok(plugin.mounts()?.is_empty().then_some(()));
        wait_for("the volume's release", DEFAULT_TIMEOUT, is_released)
    })
}
