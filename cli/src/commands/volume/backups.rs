//! `tepui volume backup` and `backups`, and `restore` and `purge` with `--backup`.

use super::{
    catalog::{self, Volume},
    relocate::agent_id,
};
use crate::{
    Context,
    commands::service::{
        client::MarathonClient,
        relocation::{FromBackup, Relocation},
        wait::POLL_INTERVAL,
    },
    confirm::{self, Impact},
    exit_code::FailureKind,
    output::{self, TableColumn},
};
use anyhow::{Context as _, Result, bail, ensure};
use indicatif::HumanBytes;
use serde::Deserialize as _;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use tepui_archive::{
    api::{Attempt, VOLUME_BACKUPS_PATH, VolumeBackups},
    volume_backup::Manifest,
};

/// Options of `tepui volume backup`.
#[derive(Debug, clap::Args)]
pub(super) struct BackupOptions {
    /// A service, or one of its volumes. The volumes of one instance are backed up together
    #[arg(value_name = "SERVICE|VOLUME")]
    name: String,
    /// The member of a stateful service
    #[arg(long)]
    index: Option<u16>,
}

/// Where a backup is restored.
#[derive(Debug, clap::Args)]
pub(super) struct Placement {
    /// With --backup, the host or agent for the new volumes (default: one with room)
    #[arg(long, value_name = "HOST", requires = "backup")]
    to: Option<String>,
    /// With --backup, the member of a stateful service (default: that of the backup)
    #[arg(long, requires = "backup")]
    index: Option<u16>,
}

const COLUMNS: &[TableColumn<Manifest>] = &[
    ("BACKUP", |backup| backup.id.clone()),
    ("SERVICE", |backup| backup.service.clone()),
    ("INDEX", |backup| {
        super::or_dash(backup.index.map(|index| index.to_string()))
    }),
    ("AGE", age),
    ("SIZE", |backup| HumanBytes(backup.stored_bytes).to_string()),
    ("PATHS", paths),
];

pub(super) fn age(backup: &Manifest) -> String {
    output::format_age(Some(backup.taken_at as f64))
}

fn paths(backup: &Manifest) -> String {
    Vec::from_iter(
        backup
            .volumes
            .iter()
            .map(|volume| volume.container_path.as_str()),
    )
    .join(",")
}

pub(super) async fn fetch(context: &Context) -> Result<VolumeBackups> {
    let response = context.api()?.master(VOLUME_BACKUPS_PATH, &[]).await?;
    Ok(VolumeBackups::deserialize(response)?)
}

pub(super) async fn list(context: &Context, service: Option<&str>) -> Result<()> {
    let VolumeBackups {
        mut backups,
        attempts,
    } = fetch(context).await?;
    let suffix = service.map_or_default(|name| format!("/{}", name.trim_matches('/')));
    backups.retain(|backup| backup.service.ends_with(&suffix));
    for attempt in attempts
        .iter()
        .filter(|attempt| attempt.service.ends_with(&suffix))
    {
        let state = attempt
            .problem
            .as_ref()
            .map_or("is being taken".to_owned(), |problem| {
                format!("has failed: {problem}")
            });
        eprintln!(
            "tepui: the backup {} of {} {}",
            attempt.id,
            attempt.service,
            output::sanitize(&state)
        );
    }
    output::print_table_or(context, &backups, COLUMNS, "no backups found")?;
    Ok(())
}

/// Returns the existing volumes of the instances that a name selects.
fn instances<'a>(
    volumes: &'a [Volume],
    name: &str,
    index: Option<u16>,
) -> Result<BTreeMap<&'a str, Vec<&'a Volume>>> {
    let mut instances = BTreeMap::new();
    for named in catalog::select(volumes, &[name.to_owned()])? {
        if !named.is_released()
            && !named.instance.is_empty()
            && index.is_none_or(|index| named.index == Some(index))
        {
            let own = volumes
                .iter()
                .filter(|volume| !volume.is_released() && volume.instance == named.instance);
            instances.insert(named.instance.as_str(), own.collect());
        }
    }
    let missing = format!("{name} has no such volume; see `tepui volume list`");
    ensure!(!instances.is_empty(), FailureKind::NotFound.error(missing));
    Ok(instances)
}

/// Leaves out what is away, unless that is all of an index. A restore leaves such volumes behind.
fn prefer_present<'a>(instances: BTreeMap<&'a str, Vec<&'a Volume>>) -> Vec<Vec<&'a Volume>> {
    let present = instances.values().filter(|volumes| !volumes[0].is_away());
    let indexes: Vec<Option<u16>> = present.map(|volumes| volumes[0].index).collect();
    let is_replaced =
        |volumes: &Vec<&Volume>| volumes[0].is_away() && indexes.contains(&volumes[0].index);
    instances
        .into_values()
        .filter(|volumes| !is_replaced(volumes))
        .collect()
}

pub(super) async fn take(context: &Context, options: BackupOptions) -> Result<()> {
    let (api, volumes, mut taken) = (context.api()?, catalog::fetch(context).await?, Vec::new());
    for volumes in prefer_present(instances(&volumes, &options.name, options.index)?) {
        eprintln!("tepui: backing up {}", volumes[0].describe());
        let query = [("instance", volumes[0].instance.as_str())];
        let attempt = Attempt::deserialize(
            api.request("POST", VOLUME_BACKUPS_PATH, &query, &Value::Null)
                .await?,
        )?;
        taken.push(await_backup(context, &attempt.id).await?);
    }
    output::print_table(context, &taken, COLUMNS)?;
    Ok(())
}

async fn await_backup(context: &Context, id: &str) -> Result<Manifest> {
    loop {
        let VolumeBackups { backups, attempts } = fetch(context).await?;
        match attempts.into_iter().find(|attempt| attempt.id == id) {
            Some(Attempt {
                problem: Some(problem),
                ..
            }) => bail!("the backup has failed: {}", output::sanitize(&problem)),
            Some(_) => tokio::time::sleep(POLL_INTERVAL).await,
            None => {
                let backup = backups.into_iter().find(|backup| backup.id == id);
                return backup.context(
                    "the backup has ended early, because another master leads; try again",
                );
            }
        }
    }
}

async fn find(context: &Context, id: &str) -> Result<Manifest> {
    let backup = fetch(context)
        .await?
        .backups
        .into_iter()
        .find(|backup| backup.id == id);
    backup.ok_or_else(|| {
        FailureKind::NotFound.error(format!(
            "there is no backup {id}; see `tepui volume backups`"
        ))
    })
}

pub(super) async fn delete(context: &Context, id: &str) -> Result<()> {
    let backup = find(context, id).await?;
    let question = format!(
        "Delete the backup of {} from {} ago?",
        backup.service,
        age(&backup)
    );
    confirm::prompt(context, Impact::Irreversible, &question)?;
    context
        .api()?
        .request("DELETE", VOLUME_BACKUPS_PATH, &[("id", id)], &Value::Null)
        .await?;
    output::print_result(
        context,
        &json!({ "purged": [backup] }),
        &format!("deleted the backup {id}"),
    )
}

/// Returns the volumes of the instance that a backup is for.
fn choose_instance<'a>(
    volumes: &'a [Volume],
    name: &str,
    backup: &Manifest,
    index: Option<u16>,
) -> Result<Vec<&'a Volume>> {
    let mut candidates = Vec::from_iter(instances(volumes, name, index)?.into_values());
    if candidates.len() > 1 {
        candidates.retain(|volumes| {
            volumes[0].instance == backup.instance
                || backup.index.is_some() && volumes[0].index == backup.index
        });
    }
    let several = format!(
        "{name} has several instances; give --index, or name a volume of `tepui volume list {name}`"
    );
    ensure!(candidates.len() == 1, FailureKind::Usage.error(several));
    Ok(candidates.remove(0))
}

/// Returns the ID of the volume that each one of a backup replaces.
fn match_volumes(backup: &Manifest, volumes: &[&Volume]) -> Result<Vec<String>> {
    let service = &volumes[0].service;
    let replaced = backup.volumes.iter().map(|saved| {
        let mut own = volumes
            .iter()
            .filter(|_| volumes.len() == backup.volumes.len());
        let volume =
            own.find(|volume| volumes.len() == 1 || volume.container_path == saved.container_path);
        let volume = volume.with_context(|| {
            format!(
                "the backup has the volumes {}; {service} must have the same",
                paths(backup)
            )
        })?;
        ensure!(
            saved.used_mb <= volume.size_mb,
            "the backup holds {:.0} MB for {}; make that larger first",
            saved.used_mb,
            volume.describe()
        );
        Ok(volume.id.clone())
    });
    replaced.collect()
}

pub(super) async fn restore(
    client: &MarathonClient,
    names: &[String],
    id: &str,
    placement: &Placement,
) -> Result<()> {
    let (context, [name]) = (client.context(), names) else {
        return Err(FailureKind::Usage.error("--backup: name one service, or one of its volumes"));
    };
    let (backup, mut all) = (find(context, id).await?, catalog::fetch(context).await?);
    catalog::drop_replaced(client, &mut all, name).await?;
    let volumes = choose_instance(&all, name, &backup, placement.index)?;
    let (replaced, service) = (match_volumes(&backup, &volumes)?, &volumes[0].service);
    let agent = agent_id(context, placement.to.as_deref()).await?;
    for volume in &volumes {
        eprintln!("tepui: this releases {}", volume.describe());
    }
    let question = format!(
        "Start {service} from the backup of {} from {} ago?",
        backup.service,
        age(&backup)
    );
    confirm::prompt(context, Impact::Irreversible, &question)?;
    let relocation = Relocation {
        service,
        instance: &volumes[0].instance,
        agent: agent.as_deref(),
        // The other members may be waiting for their own restores.
        force: true,
        backup: Some(FromBackup {
            id,
            replaced: &replaced,
        }),
    };
    let moved = relocation.run(client).await?;
    let summary = format!("restored {service} on {} from the backup {id}", moved.host);
    output::print_result(
        context,
        &json!({"backup": backup, "restored": moved}),
        &summary,
    )
}
