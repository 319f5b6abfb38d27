//! The backups of volumes.

use super::{Archived, Storage, text, with_each_storage};
use crate::{
    returning_hosts::{apply, database, wait_for_text},
    teams::site::Client,
};
use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use std::{fs, time::Duration};
use tepui_tests::{
    cluster::{prepare_docker, wait_for},
    http::DEFAULT_TIMEOUT,
};

with_each_storage!(one_command_restores_the_volume_of_a_lost_host);

/// Appends the next number to two files in turn, until `data/stop` exists. So a copy of one instant has at
/// most one line more in the first. A later start only reports what it finds.
const LEDGER: &str = "cd $MESOS_SANDBOX; if [ -e data/debit ]; then echo found $(wc -l <data/debit) $(wc -l <data/credit); \
    else n=0; while :; do n=$((n + 1)); echo $n >>data/debit; echo $n >>data/credit; \
    [ $((n % 20)) = 0 ] && sleep 0.01; done; fi; exec sleep 999";

fn deploy(client: &Client, id: &str, command: &str, backup: Value) -> Result<()> {
    let mut service = database();
    (service["id"], service["cmd"]) = (id.into(), command.into());
    service["container"]["volumes"][0]["persistent"] = json!({"size": 64, "backup": backup});
    deploy_service(client, &service)
}

fn deploy_service(client: &Client, service: &Value) -> Result<()> {
    apply(client, service)?;
    wait_for("the deployment", DEFAULT_TIMEOUT, || {
        Ok((client.get("/service/marathon/v2/deployments")?.json()? == json!([])).then_some(()))
    })
}

/// Backs up the ledger, and returns the backup's ID and how many lines it must have.
fn back_up_ledger(shop: &Client) -> Result<(String, u64)> {
    let lines = wait_for("the first lines", DEFAULT_TIMEOUT, || {
        let counted = shop.run("exec /shop/db -- tail -n 1 data/credit")?;
        Ok(Some(counted.trim().parse()?).filter(|lines| *lines > 100))
    })?;
    Ok((text(&shop.json("volume backup /shop/db")?[0]["id"])?, lines))
}

fn expect_balanced_ledger(shop: &Client, service: &str, least: u64) -> Result<()> {
    let logs = wait_for_text(shop, &format!("logs {service}"), "found ")?;
    let counts = logs
        .rsplit("found ")
        .next()
        .context("no report")?
        .split_whitespace();
    let counts: Vec<u64> = counts.take(2).map(str::parse).collect::<Result<_, _>>()?;
    ensure!(
        counts[1] >= least && (counts[1]..=counts[1] + 1).contains(&counts[0]),
        "{logs}"
    );
    Ok(())
}

fn one_command_restores_the_volume_of_a_lost_host(storage: Storage) -> Result<()> {
    let mut cluster = Archived::start(storage)?;
    let (ops, shop, lab) = (
        cluster.site.ops.clone(),
        cluster.shop.clone(),
        cluster.lab.clone(),
    );
    deploy(&shop, "/shop/db", LEDGER, json!({"schedule": "0 3 1 1 *"}))?;
    let (backup, lines) = back_up_ledger(&shop)?;
    ensure!(
        shop.run("volume backups")?.contains(&backup)
            && !lab.run("volume backups")?.contains(&backup)
    );
    let lost = text(&ops.json("agent list")?[0]["id"])?;
    let other = cluster.site.add_agent()?;

    deploy(&lab, "/lab/db", "exec sleep 999", Value::Null)?;
    lab.refused(
        &format!("volume restore /lab/db --backup {backup}"),
        "there is no backup",
    )?;
    lab.refused(
        &format!("volume purge --backup {backup}"),
        "there is no backup",
    )?;
    lab.run("service delete /lab/db --force")?;

    cluster.lose_first_agent()?;
    shop.run(&format!(
        "volume restore /shop/db --backup {backup} --to {other}"
    ))?;
    expect_balanced_ledger(&shop, "/shop/db", lines)?;
    ops.run(&format!("agent gone {lost}"))?;

    let mut copy = database();
    copy["id"] = "/shop/copy".into();
    copy["cmd"] = LEDGER.into();
    deploy_service(&shop, &copy)?;
    shop.run(&format!("volume restore /shop/copy --backup {backup}"))?;
    expect_balanced_ledger(&shop, "/shop/copy", lines)?;
    wait_for_text(&shop, "volume list /shop/copy", "released")?;
    shop.run(&format!("volume purge --backup {backup}"))?;
    ensure!(shop.json("volume backups")? == json!([]));
    Ok(())
}

#[test]
fn a_container_of_the_engine_is_frozen_too() -> Result<()> {
    prepare_docker()?;
    let cluster =
        Archived::start_with_agent(Storage::directory()?, &["--containerizers=docker,process"])?;
    let mut service = database();
    service["cmd"] = LEDGER.into();
    service["container"]["type"] = "DOCKER".into();
    service["container"]["docker"] = json!({"image": "tepui-test:1", "parameters": [{"key": "workdir", "value": "/mnt/mesos/sandbox"}]});
    deploy_service(&cluster.shop, &service)?;
    let (backup, lines) = back_up_ledger(&cluster.shop)?;
    cluster
        .shop
        .run(&format!("volume restore /shop/db --backup {backup}"))?;
    expect_balanced_ledger(&cluster.shop, "/shop/db", lines)
}

#[test]
fn a_stopped_instance_keeps_as_many_backups_as_a_running_one() -> Result<()> {
    let cluster = Archived::start(Storage::directory()?)?;
    let shop = &cluster.shop;
    let refused = deploy(shop, "/shop/db", "true", json!({"schedule": "daily"})).err();
    let reason = refused
        .context("a wrong schedule was accepted")?
        .to_string();
    ensure!(
        reason.contains("schedule must be a cron expression"),
        "{reason}"
    );
    deploy(
        shop,
        "/shop/db",
        "exec sleep 999",
        json!({"schedule": "0 3 1 1 *", "keep": 30}),
    )?;
    shop.run("volume backup /shop/db")?;
    shop.run("service scale /shop/db 0 --wait")?;
    ensure!(shop.json("volume backup /shop/db")?[0]["keep"] == 30);
    Ok(())
}

#[test]
fn a_damaged_backup_replaces_nothing() -> Result<()> {
    let cluster = Archived::start(Storage::directory()?)?;
    let shop = &cluster.shop;
    deploy_service(shop, &database())?;
    let mark = wait_for_text(shop, "exec /shop/db -- cat data/mark", "shop_db")?;
    let backup = text(&shop.json("volume backup /shop/db")?[0]["id"])?;
    let object = cluster
        .storage
        .folder()?
        .join(format!("volumes/tepui-team-shop/shop_db/{backup}.age"));
    let mut data = fs::read(&object)?;
    ensure!(
        data.starts_with(b"age-encryption.org/v1")
            && !String::from_utf8_lossy(&data).contains(mark.trim())
    );
    *data.last_mut().context("no data")? ^= 1;
    fs::write(&object, data)?;
    shop.refused(
        &format!("volume restore /shop/db --backup {backup}"),
        "the backup",
    )?;
    ensure!(wait_for_text(shop, "exec /shop/db -- cat data/mark", "shop_db")? == mark);
    Ok(())
}

#[test]
#[ignore = "run by make test-archive"]
fn a_schedule_runs_the_command_and_a_missed_backup_is_an_alert() -> Result<()> {
    let cluster = Archived::start(Storage::directory()?)?;
    let shop = &cluster.shop;
    let policy = |command: &str| json!({"schedule": "* * * * *", "keep": 1, "command": command});
    deploy(
        shop,
        "/shop/db",
        "exec sleep 999",
        policy("echo dumped >data/dump"),
    )?;
    deploy(&cluster.lab, "/lab/db", "exec sleep 999", policy("false"))?;
    let newest_other_than = |old: &str| {
        wait_for("a scheduled backup", Duration::from_secs(240), || {
            let backups = shop.json("volume backups")?;
            ensure!(backups[1].is_null() && backups[0]["id"] != old, "{backups}");
            text(&backups[0]["id"]).map(Some)
        })
    };
    newest_other_than(&newest_other_than("")?)?;
    wait_for_text(&cluster.lab, "status", "/lab/db has missed a backup")?;
    ensure!(!String::from_utf8(shop.command("status").output()?.stdout)?.contains("missed"));
    ensure!(shop.run("exec /shop/db -- cat data/dump")? == "dumped\n");
    Ok(())
}
