//! A volume outlives its agent's ID, and a service waits for it until someone gives it up.

use crate::teams::site::{Client, Site};
use anyhow::{Result, ensure};
use serde_json::{Value, json};
use std::fs;
use tepui_tests::{cluster::wait_for, http::DEFAULT_TIMEOUT, process::Signal};

const HOST: &str = "127.0.0.1";

pub fn database() -> Value {
    json!({
        "id": "/shop/db", "cpus": 0.1, "mem": 32, "backoffSeconds": 0,
        "cmd": "[ -e data/mark ] || echo $MESOS_TASK_ID >data/mark; echo mark $(cat data/mark); exec sleep 999",
        "container": {"type": "MESOS", "volumes": [{"containerPath": "data", "mode": "RW", "persistent": {"size": 8}}]},
    })
}

pub fn apply(tepui: &Client, definition: &Value) -> Result<()> {
    let file = tempfile::Builder::new().suffix(".json").tempfile()?;
    fs::write(file.path(), definition.to_string())?;
    tepui
        .run(&format!("apply -f {}", file.path().display()))
        .map(drop)
}

pub fn wait_for_text(tepui: &Client, command: &str, text: &str) -> Result<String> {
    wait_for(text, DEFAULT_TIMEOUT, || {
        let output = tepui.command(command).output()?;
        let output = String::from_utf8(output.stdout)?;
        ensure!(output.contains(text), "{output}");
        Ok(Some(output))
    })
}

/// Returns the ID of the first task that had the running instance's volume.
fn mark(tepui: &Client) -> Result<String> {
    wait_for_text(tepui, "service list", "1/1")?;
    wait_for_text(tepui, "exec /shop/db -- cat data/mark", "shop_db")
}

fn start() -> Result<(Site, Client, String)> {
    let site = Site::start()?;
    let tepui = site.account("ops");
    apply(&tepui, &database())?;
    let mark = mark(&tepui)?;
    Ok((site, tepui, mark))
}

fn warnings(tepui: &Client, command: &str) -> Result<String> {
    let output = tepui.command(command).output()?;
    let warnings = String::from_utf8(output.stderr)?;
    ensure!(output.status.success(), "{command}: {warnings}");
    Ok(warnings)
}

fn shut_down_for_maintenance(site: &mut Site, tepui: &Client) -> Result<()> {
    let host = tepui.json("volume list")?[0]["host"].take();
    let host = host.as_str().unwrap_or(HOST);
    tepui.run(&format!(
        "maintenance schedule {host} --start 2099-01-01T00:00:00Z"
    ))?;
    let warned = warnings(tepui, &format!("maintenance down {host}"))?;
    ensure!(warned.contains("this strands volume"), "{warned}");
    site.cluster().agents[0].wait_for_exit(DEFAULT_TIMEOUT)?;
    wait_for_text(tepui, "volume list", "away")?;
    wait_for_text(
        tepui,
        "service explain /shop/db",
        "which was shut down for maintenance",
    )?;
    wait_for_text(tepui, "status", "tepui volume wipe /shop/db")?;
    crate::moving_instances::expect_metrics(site, &["instances_waiting_for_volume_gauge 1"])?;
    tepui.run(&format!("maintenance up {host}")).map(drop)
}

#[test]
fn a_host_gets_its_volume_back_after_maintenance_and_without_its_checkpoints() -> Result<()> {
    let (mut site, tepui, first) = start()?;
    for loses_checkpoints in [false, true] {
        shut_down_for_maintenance(&mut site, &tepui)?;
        if loses_checkpoints {
            fs::remove_dir_all(site.agent_dir().join("meta"))?;
        }
        site.respawn_agent()?;
        ensure!(mark(&tepui)? == first);
        let volumes = tepui.json("volume list")?;
        ensure!(
            volumes[0]["state"] == "in_use" && volumes[1].is_null(),
            "{volumes}"
        );
    }
    Ok(())
}

#[test]
fn a_copy_of_the_reservations_that_could_not_be_written_is_written_later() -> Result<()> {
    let (site, tepui, _) = start()?;
    let copy = site.agent_dir().join("volumes/.reservations");
    fs::remove_file(&copy)?;
    // No file can replace a directory.
    fs::create_dir(&copy)?;
    let mut second = database();
    second["id"] = "/shop/second".into();
    apply(&tepui, &second)?;
    wait_for_text(&tepui, "exec /shop/second -- cat data/mark", "shop_second")?;
    fs::remove_dir(&copy)?;
    tepui.run("run -- true")?;
    wait_for("the copy", DEFAULT_TIMEOUT, || {
        let names_it = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).contains("shop_second");
        Ok(fs::read(&copy).is_ok_and(names_it).then_some(()))
    })
}

#[test]
fn a_wiped_volume_is_released_when_its_host_returns_and_can_be_restored() -> Result<()> {
    let (mut site, tepui, first) = start()?;
    shut_down_for_maintenance(&mut site, &tepui)?;
    tepui.run("volume wipe /shop/db")?;
    site.respawn_agent()?;
    ensure!(mark(&tepui)? != first);
    wait_for_text(&tepui, "volume list", "released")?;
    tepui.run("volume restore /shop/db --wait")?;
    ensure!(mark(&tepui)? == first);
    Ok(())
}

#[test]
fn a_second_wipe_passes_over_the_volume_that_the_first_has_replaced() -> Result<()> {
    let (mut site, tepui, _) = start()?;
    site.add_agent()?;
    for (agent, away) in [(0, 1), (1, 2)] {
        mark(&tepui)?;
        site.cluster().agents[agent].signal(Signal::USR1)?;
        wait_for("the volume's absence", DEFAULT_TIMEOUT, || {
            let volumes = tepui.run("volume list")?;
            Ok((volumes.matches(" away ").count() == away).then_some(()))
        })?;
        let warned = warnings(&tepui, "volume wipe /shop/db")?;
        ensure!(warned.matches("this releases").count() == 1, "{warned}");
    }
    Ok(())
}

#[test]
fn marking_an_agent_gone_names_the_volume_that_is_lost() -> Result<()> {
    let (_site, tepui, _) = start()?;
    let warned = warnings(&tepui, "agent gone S0")?;
    ensure!(warned.contains("this gives up volume"), "{warned}");
    wait_for_text(&tepui, "status", "/shop/db lost its volume")?;
    tepui.run("service delete /shop/db --force")?;
    wait_for("the end of the alert", DEFAULT_TIMEOUT, || {
        Ok((!tepui
            .json("status")?
            .to_string()
            .contains("lost its volume"))
        .then_some(()))
    })
}

#[test]
fn a_service_says_that_the_host_of_its_volume_is_drained() -> Result<()> {
    let (_site, tepui, first) = start()?;
    tepui.run("agent drain S0 --yes")?;
    let explanation = wait_for_text(&tepui, "service explain /shop/db", "which is drained")?;
    ensure!(!explanation.contains("no offers"), "{explanation}");
    tepui.run("agent reactivate S0")?;
    ensure!(mark(&tepui)? == first);
    Ok(())
}

#[test]
fn refused_launches_keep_their_one_volume() -> Result<()> {
    let site = Site::start()?;
    let mut definition = database();
    definition["user"] = "no-such-user".into();
    apply(&site.ops, &definition)?;
    wait_for("several refusals", DEFAULT_TIMEOUT, || {
        let tasks = site.ops.run("task list --all")?;
        Ok((tasks.matches("shop_db").count() >= 3).then_some(()))
    })?;
    let volumes = site.ops.json("volume list")?;
    ensure!(!volumes[0].is_null() && volumes[1].is_null(), "{volumes}");
    wait_for_text(&site.ops, "status", "/shop/db failed").map(drop)
}

#[test]
fn a_service_with_a_volume_can_change_its_host_ports() -> Result<()> {
    let (_site, tepui, first) = start()?;
    let mut definition = database();
    definition["portDefinitions"] = json!([{"port": 0}, {"port": 0}, {"port": 0}]);
    apply(&tepui, &definition)?;
    wait_for("the new ports", DEFAULT_TIMEOUT, || {
        let service = tepui.json("service show /shop/db")?;
        Ok(service["tasks"][0]["ports"][2].as_u64())
    })?;
    ensure!(mark(&tepui)? == first);
    Ok(())
}

/// Starts two members, of which index 1 is on the second agent. Returns that agent's ID.
fn start_members() -> Result<(Site, Value, String)> {
    let mut site = Site::start()?;
    let mut definition = database();
    definition["stateful"] = true.into();
    apply(&site.ops, &definition)?;
    wait_for_text(&site.ops, "service list", "1/1")?;
    site.ops.run("agent deactivate S0")?;
    let second = site.add_agent()?;
    site.ops.run("service scale /shop/db 2 --force --wait")?;
    definition["instances"] = 2.into();
    Ok((site, definition, second))
}

#[test]
fn a_wipe_spares_a_member_on_a_deactivated_host() -> Result<()> {
    let (mut site, _, second) = start_members()?;
    site.cluster().agents[1].signal(rustix::process::Signal::USR1)?;
    wait_for_text(&site.ops, "volume list", "away")?;
    let result = site.ops.json("volume wipe /shop/db")?;
    let wiped = result["wiped"].as_array().into_iter().flatten();
    ensure!(
        wiped.map(|row| &row["agent_id"]).eq([&json!(second)]),
        "{result}"
    );
    Ok(())
}

#[test]
fn a_restore_into_an_existing_service_says_what_it_lacks() -> Result<()> {
    let (mut site, definition, _) = start_members()?;
    site.ops.run("agent reactivate S0")?;
    site.ops.run("service delete /shop/db --force --wait")?;
    wait_for("the release", DEFAULT_TIMEOUT, || {
        let listed = site.ops.run("volume list")?;
        Ok((listed.matches("released").count() == 2).then_some(()))
    })?;
    site.cluster().agents[1].kill()?;
    wait_for_text(&site.ops, "agents", "disconnected")?;
    apply(&site.ops, &definition)?;
    wait_for("the new members", DEFAULT_TIMEOUT, || {
        let deployments = site.ops.get("/service/marathon/v2/deployments")?.json()?;
        Ok((deployments == json!([])).then_some(()))
    })?;
    site.ops
        .refused("volume restore /shop/db", "1 of the 2 instances")?;
    let summary = site.ops.run("volume restore /shop/db --partial --wait")?;
    ensure!(summary.contains("restored 1 of 2 instances"), "{summary}");
    Ok(())
}
