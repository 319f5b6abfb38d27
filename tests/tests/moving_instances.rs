//! `tepui volume move`, `tepui agent drain --volumes` and `tepui service rebalance`.

use crate::{
    returning_hosts::{apply, database, wait_for_text},
    teams::site::{Client, Site, expect},
};
use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
};
use tepui_tests::{cluster::wait_for, http::DEFAULT_TIMEOUT};

/// Appends the next number to a file, and a last line when it is stopped.
const COUNTER: &str = "trap 'echo stopped >>data/ends; exit' TERM; touch data/log; \
    n=$(wc -l <data/log); while :; do n=$((n + 1)); echo $n >>data/log; sleep 0.05; done";

/// A service moves only after its deployment.
fn deploy(tepui: &Client, definition: &Value) -> Result<()> {
    apply(tepui, definition)?;
    wait_for("the deployment", DEFAULT_TIMEOUT, || {
        let deployments = tepui.get("/service/marathon/v2/deployments")?.json()?;
        Ok((deployments == json!([])).then_some(()))
    })
}

fn volumes(tepui: &Client, state: &str) -> Result<Vec<Value>> {
    let all: Vec<Value> = serde_json::from_value(tepui.json("volume list")?)?;
    Ok(all
        .into_iter()
        .filter(|row| row["state"] == state)
        .collect())
}

pub fn expect_metrics(site: &Site, lines: &[&str]) -> Result<()> {
    wait_for("the metrics", DEFAULT_TIMEOUT, || {
        let text = site.ops.get("/service/marathon/metrics/prometheus")?.text();
        for line in lines {
            ensure!(
                text.contains(&format!("\nmarathon_{line}\n")),
                "{line}: {text}"
            );
        }
        Ok(Some(()))
    })
}

#[test]
fn a_team_moves_its_volume_with_the_last_write() -> Result<()> {
    let mut site = Site::start()?;
    let (shop, lab) = site.enable_teams()?;
    let mut definition = database();
    definition["cmd"] = COUNTER.into();
    deploy(&shop, &definition)?;
    wait_for_text(&shop, "exec /shop/db -- cat data/log", "\n3\n")?;
    let target = site.add_agent()?;
    lab.refused("volume move /shop/db", "/shop/db")?;
    shop.run(&format!("volume move /shop/db --to {target}"))?;
    wait_for_text(&shop, "volume list", "released")?;

    let (new, old) = (volumes(&shop, "in_use")?, volumes(&shop, "released")?);
    ensure!(
        new.len() == 1 && new[0]["agent_id"] == target && old.len() == 1,
        "{new:?} {old:?}"
    );
    ensure!(shop.run("exec /shop/db -- cat data/ends")? == "stopped\n");
    let log = shop.run("exec /shop/db -- cat data/log")?;
    ensure!(
        log.lines()
            .zip(1..)
            .all(|(line, number)| line == number.to_string()),
        "{log}"
    );
    wait_for_text(&shop, "events", "has moved the volumes")?;
    expect_metrics(
        &site,
        &[
            "moves_active_gauge 0",
            "moves_finished_counter 1",
            "moves_failed_counter 0",
        ],
    )?;
    shop.refused(&format!("volume move /shop/db --to {target}"), "already")?;

    // A copy cannot overwrite a volume that is in use.
    let id = new[0]["id"].as_str().context("no ID")?.replace('#', "%23");
    let copy = format!(
        "/tepui/v1/volumes/copy?from_agent={target}&from={id}&to_agent={target}&to={id}&pass=1&last=true"
    );
    expect(lab.send("POST", &copy, &Value::Null)?, 409, "has no volume")?;
    wait_for("the refusal", DEFAULT_TIMEOUT, || {
        let response = shop.send("POST", &copy, &Value::Null)?;
        expect(response, 200, "does not wait for a copy").map(Some)
    })
}

#[test]
fn a_canceled_move_keeps_no_incomplete_copy() -> Result<()> {
    let mut site = Site::start()?;
    let tepui = site.account("ops");
    deploy(&tepui, &database())?;
    let mark = wait_for_text(&tepui, "exec /shop/db -- cat data/mark", "shop_db")?;
    site.add_agent()?;
    let step = |step: Value| {
        tepui
            .send("POST", "/service/marathon/tepui/v1/moves/shop/db", &step)?
            .json()
    };
    let instance = &volumes(&tepui, "in_use")?[0]["instance"];
    let id = step(json!({"step": "start", "instance": instance}))?["id"].take();
    wait_for("the stop", DEFAULT_TIMEOUT, || {
        Ok((step(json!({"step": "stop", "id": id}))?["phase"] == "stopped").then_some(()))
    })?;
    wait_for_text(&tepui, "service explain /shop/db", "is being moved to")?;
    expect_metrics(&site, &["moves_active_gauge 1"])?;
    step(json!({"step": "cancel", "id": id}))?;
    expect_metrics(
        &site,
        &[
            "moves_active_gauge 0",
            "moves_finished_counter 0",
            "moves_failed_counter 1",
        ],
    )?;
    wait_for_text(&tepui, "exec /shop/db -- cat data/mark", &mark)?;
    let roles = site.cluster().dir().join("agent-1/volumes");
    wait_for("the removal of the new volume", DEFAULT_TIMEOUT, || {
        let is_marked = std::fs::read_dir(roles.join(".incoming"))?.next().is_some();
        Ok((!is_marked && volumes(&tepui, "idle")?.is_empty()).then_some(()))
    })?;
    ensure!(std::fs::read_dir(roles.join(".released"))?.next().is_none());
    Ok(())
}

#[test]
fn a_drain_moves_members_with_their_volumes() -> Result<()> {
    let mut site = Site::start()?;
    let (tepui, mut definition) = (site.account("ops"), database());
    (definition["stateful"], definition["instances"]) = (true.into(), 2.into());
    deploy(&tepui, &definition)?;
    let marks = || {
        let read = |index| format!("exec /shop/db --index {index} -- cat data/mark");
        let marks = (0..2).map(|index| wait_for_text(&tepui, &read(index), "shop_db"));
        marks.collect::<Result<Vec<_>>>()
    };
    let (before, target) = (marks()?, site.add_agent()?);
    tepui.run("agent drain S0 --migrate --volumes")?;
    ensure!(marks()? == before);
    let moved = volumes(&tepui, "in_use")?;
    ensure!(
        moved.iter().filter(|row| row["agent_id"] == target).count() == 2,
        "{moved:?}"
    );
    Ok(())
}

#[test]
fn a_rebalance_spreads_instances_and_leaves_volumes_unless_asked() -> Result<()> {
    let mut site = Site::start()?;
    let (tepui, mut definition) = (site.account("ops"), database());
    definition["instances"] = 2.into();
    deploy(&tepui, &definition)?;
    let web =
        json!({"id": "/shop/web", "cmd": "sleep 999", "cpus": 0.1, "mem": 32, "instances": 2});
    deploy(&tepui, &web)?;
    site.add_agent()?;
    let agents = |service: &str| {
        let shown = tepui.json(&format!("service show {service}"))?;
        let tasks = shown["tasks"].as_array().context("no tasks")?.iter();
        anyhow::Ok(BTreeSet::from_iter(tasks.map(|task| task["slaveId"].to_string())).len())
    };
    ensure!(
        tepui
            .run("service rebalance --dry-run")?
            .ends_with("would move 1 instance\n")
    );
    ensure!(agents("/shop/web")? == 1);
    tepui.run("service rebalance")?;
    ensure!((agents("/shop/web")?, agents("/shop/db")?) == (2, 1));
    tepui.run("service rebalance /shop/db --volumes")?;
    ensure!(agents("/shop/db")? == 2);
    ensure!(tepui.run("service rebalance --volumes")? == "nothing to move\n");
    Ok(())
}

/// Adds an agent whose only disk is of this kind. Returns its ID and the disk's directory.
fn add_agent_with_disk(site: &mut Site, kind: &str, megabytes: u32) -> Result<(String, PathBuf)> {
    let name = format!("disk-{}", site.cluster().agents.len());
    let root = site.cluster().dir().join(name);
    fs::create_dir(&root)?;
    let scalar = |name, value| json!({"name": name, "type": "SCALAR", "scalar": {"value": value}});
    let mut disk = scalar("disk", megabytes);
    disk["disk"]["source"] = json!({"type": kind.to_uppercase(), kind: {"root": root}});
    let resources = json!([scalar("cpus", 2), scalar("mem", 512), disk]);
    Ok((
        site.add_agent_with(&format!("--resources={resources}"))?,
        root,
    ))
}

/// Moves a volume to a second disk of its kind, which has another size, and back to the first.
fn move_between_disks(kind: &str) -> Result<()> {
    let mut site = Site::start()?;
    let ((shop, _), mut definition) = (site.enable_teams()?, database());
    definition["container"]["volumes"][0]["persistent"]["type"] = kind.into();
    definition["portDefinitions"] = json!([]);
    let first = add_agent_with_disk(&mut site, kind, 16)?;
    deploy(&shop, &definition)?;
    let mark = wait_for_text(&shop, "exec /shop/db -- cat data/mark", "shop_db")?;
    let second = add_agent_with_disk(&mut site, kind, 24)?;
    let expect_on = |(agent, root): &(String, PathBuf)| {
        wait_for_text(&shop, "exec /shop/db -- cat data/mark", &mark)?;
        let used = volumes(&shop, "in_use")?;
        let is_there = |row: &Value| {
            row["agent_id"] == *agent && row["root"].as_str().map(Path::new) == Some(root)
        };
        ensure!(used.len() == 1 && is_there(&used[0]), "{used:?}");
        Ok(())
    };
    shop.run("exec /shop/db -- touch data/deleted")?;
    // The agent with only a root disk is no candidate.
    shop.run("volume move /shop/db")?;
    expect_on(&second)?;
    let released = volumes(&shop, "released")?;
    ensure!(
        released.len() == 1 && released[0]["agent_id"] == first.0,
        "{released:?}"
    );

    // What the first disk has kept must not show through.
    shop.run("exec /shop/db -- mv data/deleted data/added")?;
    shop.run(&format!("volume move /shop/db --to {}", first.0))?;
    expect_on(&first)?;
    let names = shop.run("exec /shop/db -- ls -A data/")?;
    ensure!(names == "added\nmark\n", "{names}");
    Ok(())
}

#[test]
fn a_volume_moves_between_mount_disks() -> Result<()> {
    move_between_disks("mount")
}

#[test]
fn a_volume_moves_between_path_disks() -> Result<()> {
    move_between_disks("path")
}

#[test]
fn a_pod_moves_with_all_its_volumes() -> Result<()> {
    let mut site = Site::start()?;
    let (shop, _) = site.enable_teams()?;
    let container = |name: &str| {
        let script = "trap 'echo stopped >>data/log; exit' TERM; echo $0 >>data/log; \
            while :; do sleep 0.05; done";
        json!({
            "name": name, "resources": {"cpus": 0.1, "mem": 32},
            "exec": {"command": {"argv": ["/bin/sh", "-c", script, name]}},
            "volumeMounts": [{"name": name, "mountPath": "data"}],
        })
    };
    let names = ["rows", "index"];
    let pod = json!({
        "id": "/shop/db", "containers": names.map(container), "networks": [{"mode": "host"}],
        "volumes": names.map(|name| json!({"name": name, "persistent": {"size": 8}})),
    });
    deploy(&shop, &pod)?;
    let expect_logs = |after: &dyn Fn(&str) -> String| {
        names.iter().try_for_each(|name| {
            let read = format!("exec /shop/db --container {name} -- cat data/log");
            let expected = format!("{name}\n{}", after(name));
            let log = wait_for_text(&shop, &read, &expected)?;
            ensure!(log == expected, "{log}");
            Ok(())
        })
    };
    expect_logs(&|_| String::new())?;
    let target = site.add_agent()?;
    shop.run("volume move /shop/db")?;
    expect_logs(&|name| format!("stopped\n{name}\n"))?;
    let (new, old) = (volumes(&shop, "in_use")?, volumes(&shop, "released")?);
    ensure!(new.len() == 2 && old.len() == 2, "{new:?} {old:?}");
    ensure!(new.iter().all(|row| row["agent_id"] == target), "{new:?}");
    Ok(())
}
