//! The logs of services.

use super::{Archived, Storage, storage::SECRET, text, with_each_storage};
use crate::{
    returning_hosts::{apply, wait_for_text},
    teams::site::{Client, expect},
};
use anyhow::{Result, ensure};
use serde_json::{Value, json};
use std::process::Command;
use tepui_tests::{cluster::wait_for, http::DEFAULT_TIMEOUT};

with_each_storage!(
    a_team_reads_the_logs_of_a_lost_host,
    only_operators_set_an_archive_that_every_host_can_use
);

/// Starts `/shop/web`, and returns its task once it has printed `ready`.
fn start_web(shop: &Client, command: &str) -> Result<Value> {
    apply(
        shop,
        &json!({"id": "/shop/web", "cmd": command, "cpus": 0.1, "mem": 32}),
    )?;
    wait_for_text(shop, "logs /shop/web --tail 2", "ready")?;
    Ok(shop.json("ps")?[0].take())
}

fn a_team_reads_the_logs_of_a_lost_host(storage: Storage) -> Result<()> {
    let mut cluster = Archived::start(storage)?;
    let (shop, lab) = (cluster.shop.clone(), cluster.lab.clone());
    // More than one segment.
    let task = start_web(
        &shop,
        "seq 300000; echo warning >&2; echo ready; exec sleep 600",
    )?;
    let (id, agent) = (text(&task["id"])?, text(&task["slave_id"])?);
    let archived =
        format!("/tepui/v1/agents/archive/tepui/v1/output?task={id}&stream=stdout&tail=6");
    wait_for("the upload", DEFAULT_TIMEOUT, || {
        expect(shop.get(&archived)?, 200, "ready").map(Some)
    })?;
    let written = shop.command(&format!("logs {id}")).output()?;
    cluster.lose_first_agent()?;

    wait_for("the logs of an absent agent", DEFAULT_TIMEOUT, || {
        let read = shop.command("logs /shop/web --tail 2").output()?;
        let notes = String::from_utf8(read.stderr)?;
        ensure!(
            read.status.success() && read.stdout.ends_with(b"ready\n"),
            "{notes}"
        );
        Ok(Some(()))
    })?;
    let search = format!(
        "/tepui/v1/agents/{agent}/tepui/v1/output/search?task={id}&stream=stdout&text=299999"
    );
    expect(shop.get(&search)?, 200, "299999")?;
    ensure!(lab.get(&search)?.status != 200 && lab.get(&archived)?.status == 404);

    let sandbox = format!(
        "/frameworks/{}/executors/{id}/runs/latest",
        text(&task["framework_id"])?
    );
    let download = shop.get(&format!(
        "/tepui/v1/agents/{agent}/files/download?path={sandbox}/stdout"
    ))?;
    ensure!(
        download.text().as_bytes() == written.stdout,
        "{}",
        download.status
    );

    cluster.site.ops.run(&format!("agent gone {agent}"))?;
    shop.run("service delete /shop/web --force")?;
    let read = shop.command(&format!("logs {id}")).output()?;
    let notes = String::from_utf8(read.stderr)?;
    ensure!(
        read.stdout == written.stdout && notes.contains("warning\n"),
        "{notes}"
    );
    ensure!(shop.run("archive logs /shop/web")?.contains(&id));
    ensure!(!lab.run("archive logs /shop/web")?.contains(&id));
    lab.refused(&format!("logs {id}"), "not found")
}

fn only_operators_set_an_archive_that_every_host_can_use(storage: Storage) -> Result<()> {
    let cluster = Archived::start(storage)?;
    let (ops, shop) = (&cluster.site.ops, &cluster.shop);
    let url = ops.json("archive status")?["url"].take();
    ops.refused("archive set /nowhere/at/all", "nothing was changed")?;
    let wrong_key = cluster
        .storage
        .arguments
        .replace("-id masters", "-id stranger");
    if wrong_key != cluster.storage.arguments {
        ops.refused(&format!("archive set {wrong_key}"), "nothing was changed")?;
    }
    ops.refused("archive set --keep-logs 5m", "at least one hour")?;
    for command in ["set --size 1G", "unset", "check"] {
        shop.refused(&format!("archive {command}"), "operator")?;
    }
    ensure!(ops.json("archive status")?["url"] == url && url.is_string());
    ensure!(shop.json("archive status")?["url"].is_null());
    ensure!(ops.json("archive check")?["passed"] == 2);

    for path in [
        "/tepui/v1/archive",
        "/tepui/v1/state",
        "/state",
        "/flags",
        "/tepui/v1/list/events",
    ] {
        ensure!(!ops.get(path)?.text().contains(SECRET), "{path}");
    }
    shop.run("run -- true")?;
    let mut search = Command::new("grep");
    let found = search
        .args(["-rlF", SECRET])
        .arg(cluster.site.agent_dir().join(".."))
        .output()?;
    ensure!(found.stdout.is_empty(), "{found:?}");

    ops.run("archive unset")?;
    let doctor = ops.command("doctor").output()?;
    ensure!(String::from_utf8(doctor.stderr)?.contains("a lost host costs"));
    Ok(())
}

#[test]
fn tar_reads_the_end_of_a_log_that_a_restarted_agent_has_sent() -> Result<()> {
    let mut cluster = Archived::start(Storage::directory()?)?;
    let shop = cluster.shop.clone();
    let task = start_web(
        &shop,
        "trap 'echo bye; exit' TERM; echo ready; while :; do sleep 0.1; done",
    )?;
    cluster.site.respawn_agent()?;
    shop.run("service delete /shop/web --force")?;
    let task_logs = format!("logs/tepui-team-shop/shop_web/{}", text(&task["id"])?);
    let folder = cluster.storage.folder()?.join(task_logs);
    wait_for("the last segment", DEFAULT_TIMEOUT, || {
        let mut tar = Command::new("sh");
        let output = tar
            .args(["-c", "cat */*/*.tar | tar -xiO stdout"])
            .current_dir(&folder)
            .output()?;
        ensure!(output.stdout == b"ready\nbye\n", "{output:?}");
        Ok(Some(()))
    })
}

#[test]
fn output_that_is_rotated_away_during_an_outage_is_a_gap() -> Result<()> {
    let mut cluster = Archived::start(Storage::directory()?)?;
    let (shop, ops) = (cluster.shop.clone(), cluster.site.ops.clone());
    let mut task = Value::Null;
    cluster.storage.outage(|| {
        task = start_web(
            &shop,
            "yes $(seq 100) | head -c 65M; echo ready; exec sleep 600",
        )?;
        Ok(())
    })?;
    wait_for_text(&ops, "status", "did not reach the archive")?;
    let id = text(&task["id"])?;
    let archived =
        format!("/tepui/v1/agents/archive/tepui/v1/output?task={id}&stream=stdout&tail=6");
    wait_for("the upload", DEFAULT_TIMEOUT, || {
        expect(shop.get(&archived)?, 200, "ready").map(Some)
    })?;
    cluster.lose_first_agent()?;
    wait_for("the mark", DEFAULT_TIMEOUT, || {
        let read = shop.command(&format!("logs {id}")).output()?;
        let notes = String::from_utf8(read.stderr)?;
        ensure!(
            read.stdout.ends_with(b"ready\n") && notes.contains("rotated"),
            "{notes}"
        );
        Ok(Some(()))
    })
}
