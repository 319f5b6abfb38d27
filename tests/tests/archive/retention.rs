//! What the leader stores and deletes by itself.

use super::{Archived, Storage, with_each_storage};
use crate::returning_hosts::wait_for_text;
use anyhow::{Result, ensure};
use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};
use tepui_tests::{cluster::wait_for, http::DEFAULT_TIMEOUT};

with_each_storage!(the_masters_backups_are_found_without_a_cluster);

fn the_masters_backups_are_found_without_a_cluster(storage: Storage) -> Result<()> {
    let mut cluster = Archived::start(storage)?;
    wait_for_text(&cluster.site.ops, "archive status", "masters' backup")?;
    wait_for("the backup", DEFAULT_TIMEOUT, || {
        Ok(cluster.site.ops.json("archive status")?["masters_backup_at"].as_u64())
    })?;
    cluster.site.cluster().master.kill()?;
    let list = format!("archive backups {}", cluster.storage.arguments);
    ensure!(cluster.site.ops.run(&list)?.contains("/masters/"));
    Ok(())
}

#[test]
fn masters_without_a_key_store_no_backup() -> Result<()> {
    let (site, storage) = (crate::teams::site::Site::start()?, Storage::directory()?);
    site.ops
        .run(&format!("archive set {}", storage.arguments))?;
    wait_for_text(&site.ops, "status", "only encrypted backups are stored")?;
    ensure!(!storage.folder()?.join("masters").exists());
    Ok(())
}

fn object(folder: &Path, key: &str, megabytes: u64, age_hours: u64) -> Result<PathBuf> {
    let path = folder.join(key);
    fs::create_dir_all(path.parent().unwrap_or(folder))?;
    let file = File::create(&path)?;
    file.set_len(megabytes << 20)?;
    file.set_modified(SystemTime::now() - Duration::from_hours(age_hours))?;
    Ok(path)
}

#[test]
fn old_objects_go_and_only_the_largest_team_pays_for_a_full_archive() -> Result<()> {
    let cluster = Archived::start(Storage::directory()?)?;
    let (ops, folder) = (&cluster.site.ops, cluster.storage.folder()?);
    let kept = [
        object(
            &cluster.storage.root(),
            "tepui-other/logs/root/a/old.tar",
            50,
            9000,
        )?,
        object(
            &folder,
            "results/tepui-team-shop/a/1/old.tar.000000",
            3,
            500,
        )?,
        object(&folder, "results/tepui-team-lab/a/3/new.tar.000000", 8, 1)?,
    ];
    let deleted = [
        object(&folder, "logs/tepui-team-shop/a/expired.tar", 1, 49)?,
        object(
            &folder,
            "results/tepui-team-lab/a/1/oldest.tar.000000",
            8,
            3,
        )?,
        object(&folder, "results/tepui-team-lab/a/2/older.tar.000000", 8, 2)?,
    ];
    ops.run("archive set --keep-logs 2d --size 20M")?;
    wait_for_text(
        ops,
        "status",
        "the oldest objects of lab were deleted early",
    )?;
    ensure!(kept.iter().all(|path| path.exists()) && !deleted.iter().any(|path| path.exists()));
    let usage = cluster.shop.json("archive status")?["usage"].take();
    ensure!(
        usage == serde_json::json!([{"owner": "shop", "kind": "results", "bytes": 3 << 20}]),
        "{usage}"
    );
    Ok(())
}
