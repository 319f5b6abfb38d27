//! Finds and downloads the masters' backups in an archive. This needs no cluster.

use crate::{
    Context,
    exit_code::FailureKind,
    output::{self, TableColumn},
};
use anyhow::{Result, ensure};
use futures_util::TryStreamExt as _;
use indicatif::HumanBytes;
use serde::Serialize;
use std::{cmp::Reverse, collections::BTreeSet, io::Write as _};
use tempfile::NamedTempFile;
use tepui_archive::{Kind, Location, layout};
use tepui_archive_store::Store;

/// How many backups a restore names.
const SHOWN: usize = 10;

#[derive(Serialize)]
struct Backup {
    /// Its key in the archive.
    backup: String,
    cluster: String,
    bytes: u64,
    /// In seconds since the epoch.
    stored_at: u64,
}

const COLUMNS: &[TableColumn<Backup>] = &[
    ("BACKUP", |row| row.backup.clone()),
    ("AGE", |row| output::format_age(Some(row.stored_at as f64))),
    ("SIZE", |row| HumanBytes(row.bytes).to_string()),
];

/// Returns the backups of all clusters, the newest first.
async fn find(store: &Store) -> Result<Vec<Backup>> {
    let mut backups = Vec::new();
    for folder in store.folders("").await? {
        let Some(cluster) = folder.strip_prefix(layout::CLUSTER_PREFIX) else {
            continue;
        };
        let mut objects = store.list(&format!("{folder}/{}", Kind::Masters.name()));
        while let Some(object) = objects.try_next().await? {
            let Some(stored_at) = layout::masters_backup_time(&object.key) else {
                continue;
            };
            backups.push(Backup {
                backup: object.key,
                cluster: cluster.to_owned(),
                bytes: object.bytes,
                stored_at,
            });
        }
    }
    backups.sort_by_key(|found| Reverse(found.stored_at));
    Ok(backups)
}

pub(super) async fn list(context: &Context, location: &Location) -> Result<()> {
    let backups = find(&Store::open(location, "")?).await?;
    output::print_table_or(context, &backups, COLUMNS, "no backups found")?;
    Ok(())
}

/// Downloads the newest backup whose key has the text `wanted`, and names those that it finds.
pub(crate) async fn download(location: &Location, wanted: Option<&str>) -> Result<NamedTempFile> {
    let store = Store::open(location, "")?;
    let mut backups = find(&store).await?;
    backups.retain(|found| wanted.is_none_or(|text| found.backup.contains(text)));
    let missing = format!(
        "{location} has no such backup of a cluster's masters; see `tepui archive backups`"
    );
    let newest = backups
        .first()
        .ok_or_else(|| FailureKind::NotFound.error(missing))?;
    eprintln!(
        "tepui: found {}; the newest are:",
        output::format_count(backups.len(), "backup")
    );
    for found in backups.iter().take(SHOWN) {
        let age = output::format_age(Some(found.stored_at as f64));
        eprintln!("  {}  ({age} old)", output::sanitize(&found.backup));
    }
    let clusters: BTreeSet<&str> = backups.iter().map(|found| found.cluster.as_str()).collect();
    ensure!(
        clusters.len() == 1,
        FailureKind::Usage.error(format!(
            "the archive has the clusters {}; choose one, or one of its backups, with --backup",
            output::sanitize(&Vec::from_iter(clusters).join(", "))
        ))
    );
    eprintln!("tepui: using the first");
    let (mut file, mut pieces) = (
        NamedTempFile::new()?,
        Box::pin(store.read(&newest.backup, newest.bytes)),
    );
    while let Some(piece) = pieces.try_next().await? {
        file.write_all(&piece)?;
    }
    Ok(file)
}
