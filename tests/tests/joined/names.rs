//! The name of a host stands for its agent in commands, lists and constraints.

use super::site::Site;
use anyhow::{Result, ensure};
use serde_json::{Value, json};
use std::fs;

fn ensure_shows(site: &Site, words: &[&str], expected: &str) -> Result<()> {
    site.wait_until(words, |output| output.contains(expected))?;
    Ok(())
}

#[test]
fn commands_take_and_show_the_name_of_a_host() -> Result<()> {
    let mut site = Site::start()?;
    site.add_agent("node2")?;
    let address = site.add_agent("node3")?;

    let agent = site.json(&["agent", "show", "node3"])?;
    ensure!(agent["host_name"] == "node3" && agent["host"] == address);
    ensure!(site.json(&["status", "node3"])?["id"] == agent["id"]);
    ensure_shows(&site, &["agents"], "node2")?;
    for (filter, expected) in [
        ("host=node3", "node3"),
        (&format!("host={address}"), "node3"),
        ("host!=node3", "node2"),
        ("node2", "node2"),
    ] {
        let rows = site.json(&["agent", "list", "--where", filter, "--columns=host_name"])?;
        let rows = rows.as_array().map_or(&[][..], Vec::as_slice);
        ensure!(
            rows.len() == 1 && rows[0]["host_name"] == expected,
            "{filter}"
        );
    }
    for name in ["node2", "node3"] {
        let (attribute, filter) = (format!("hostname={name}"), format!("host={name}"));
        let task = format!("on-{name}");
        site.tepui(&[
            "run",
            "--name",
            &task,
            "--attribute",
            &attribute,
            "--",
            "true",
        ])?;
        ensure_shows(&site, &["task", "list", "--all", "--where", &filter], &task)?;
    }

    ensure_shows(
        &site,
        &["agent", "deactivate", "node3"],
        "node3 is deactivated",
    )?;
    ensure_shows(
        &site,
        &["events", "--where=host=node3"],
        "node3 was deactivated",
    )?;
    site.tepui(&["agent", "reactivate", "node3"])?;
    site.tepui(&["agent", "drain", "--migrate", "node2"])?;

    let scheduled = site.json(&["maintenance", "schedule", "node3"])?;
    ensure!(scheduled["machines"] == json!([{"hostname": address, "ip": address}]));
    site.tepui(&["maintenance", "down", "node3"])?;
    let live = ["agent", "list", "-q", "--where=host=node3"];
    site.wait_until(&live, str::is_empty)?;
    ensure_shows(&site, &["maintenance", "list"], "node3")?;
    ensure_shows(&site, &["maintenance", "up", "node3"], "node3 is up")
}

fn apply(site: &Site, kind: &str, definition: &Value) -> Result<()> {
    fs::write(site.path("definition.json"), definition.to_string())?;
    site.tepui(&[kind, "apply", "-f", "definition.json"])?;
    Ok(())
}

#[test]
fn constraints_select_a_host_by_its_name_or_its_address() -> Result<()> {
    let mut site = Site::start()?;
    let second = site.add_agent("node2")?;
    let third = site.add_agent("node3")?;
    site.add_schedulers()?;

    for (name, operator, value, address) in [
        ("named", "EQUALS", "node3", &third),
        ("unlike", "UNLIKE", "node3", &second),
        ("addressed", "EQUALS", &second, &second),
    ] {
        let job = json!({"name": name, "command": format!("test $HOST = {address}"), "retries": 0,
            "schedule": "R/2100-01-01T00:00:00Z/P1D", "constraints": [["hostname", operator, value]]});
        apply(&site, "job", &job)?;
        site.tepui(&["job", "run", name, "--wait"])?;
    }
    ensure_shows(&site, &["job", "history", "named"], "node3")?;
    let runs = site.json(&["job", "history", "named"])?;
    ensure!(runs[0]["attempts"][0]["hostname"] == third, "{runs}");

    let volume = json!({"containerPath": "data", "mode": "RW", "persistent": {"size": 10}});
    // The task ends with the test, which deletes its directory.
    let command = format!(
        "while test -d {}; do sleep 1; done",
        site.dir.path().display()
    );
    let service = |id: &str, cpus: f64| {
        json!({"id": id, "cmd": command, "cpus": cpus, "mem": 32, "container": {"type": "MESOS", "volumes": [volume]},
            "constraints": [["hostname", "IS", "node3"]]})
    };
    apply(&site, "service", &service("/data/db", 0.1))?;
    ensure_shows(&site, &["service", "endpoints", "db"], "node3")?;
    ensure_shows(&site, &["service", "show", "db"], "node3")?;
    ensure_shows(&site, &["volume", "list"], "node3")?;
    let shown = site.json(&["service", "show", "db"])?;
    ensure!(shown["tasks"][0]["host"] == third, "{shown}");

    // The scheduler finds this from the list of agents, not from offers.
    apply(&site, "service", &service("/data/huge", 64.0))?;
    ensure_shows(
        &site,
        &["service", "explain", "huge"],
        "no eligible agent has the CPUs",
    )
}
