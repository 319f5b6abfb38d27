//! `tepui volume`: lists, moves, backs up and wipes persistent volumes, and restores or purges released ones.

mod backups;
mod catalog;
pub(crate) mod notice;
pub(crate) mod relocate;
mod restore;
mod wipe;

use crate::{
    Context,
    confirm::{self, Impact},
    output::{self, TableColumn, try_println},
    time_format,
};
use anyhow::{Result, ensure};
use catalog::Volume;
use serde_json::{Value, json};
use std::process::ExitCode;

/// Options of `tepui volume`.
#[derive(Debug, clap::Args)]
pub(crate) struct VolumeOptions {
    #[command(subcommand)]
    command: VolumeCommand,
}

#[derive(Debug, clap::Subcommand)]
enum VolumeCommand {
    /// List persistent volumes, including the released ones whose data is still kept
    #[command(visible_alias = "ls")]
    List {
        /// List only the volumes of this service, or of the services in this group
        service: Option<String>,
    },
    /// Show the details of a volume, or of a service's volumes
    #[command(visible_alias = "inspect")]
    Show {
        /// A service, or a volume's ID or a unique part of it
        #[arg(value_name = "SERVICE|VOLUME")]
        name: String,
    },
    /// Move an instance to another host with its volumes; it stops only for the last changes
    #[command(visible_alias = "mv")]
    Move(relocate::MoveOptions),
    /// Back up the volumes of a service's instances to the archive now
    Backup(backups::BackupOptions),
    /// List the backups of volumes in the archive
    Backups {
        /// List only those of this service, which may have been deleted
        service: Option<String>,
    },
    /// Give a service released volumes back, or new ones from a backup; a deleted service is created again
    Restore(restore::RestoreOptions),
    /// Release an instance's volumes, also on a host that is away, and start it with empty ones
    Wipe(wipe::WipeOptions),
    /// Erase the data of released volumes now
    Purge {
        /// Services, for all their released volumes, or IDs of released volumes
        #[arg(required_unless_present = "backup", value_name = "SERVICE|VOLUME")]
        names: Vec<String>,
        /// Delete this backup from the archive instead
        #[arg(long, value_name = "ID", conflicts_with = "names")]
        backup: Option<String>,
    },
}

const COLUMNS: &[TableColumn<Volume>] = &[
    ("VOLUME", |it| it.short_id.clone()),
    ("SERVICE", |it| or_dash(Some(it.service.clone()))),
    ("INDEX", |it| or_dash(it.index.map(|it| it.to_string()))),
    ("HOST", |volume| volume.display_host().to_owned()),
    ("MB", |it| it.size_mb.to_string()),
    ("USED", |it| {
        or_dash(it.used_mb.map(|it| format!("{it:.0}")))
    }),
    ("STATE", |it| it.state.clone()),
    ("PURGE", |it| or_dash(it.purge_at.map(time_until))),
    ("PATH", |it| it.container_path.clone()),
];

/// Fills an empty cell, so that scripts find the columns after it.
fn or_dash(cell: Option<String>) -> String {
    let cell = cell.filter(|it| !it.is_empty());
    cell.unwrap_or_else(|| "-".to_owned())
}

fn time_until(at: f64) -> String {
    output::format_duration(at - time_format::now())
}

/// Runs a `tepui volume` subcommand.
pub(crate) async fn run(context: &Context, options: VolumeOptions) -> Result<ExitCode> {
    match options.command {
        VolumeCommand::List { service } => list(context, service.as_deref()).await?,
        VolumeCommand::Show { name } => show(context, name).await?,
        VolumeCommand::Move(options) => relocate::run(context, options).await?,
        VolumeCommand::Restore(options) => restore::run(context, options).await?,
        VolumeCommand::Wipe(options) => wipe::run(context, options).await?,
        VolumeCommand::Backup(options) => backups::take(context, options).await?,
        VolumeCommand::Backups { service } => backups::list(context, service.as_deref()).await?,
        VolumeCommand::Purge {
            backup: Some(id), ..
        } => backups::delete(context, &id).await?,
        VolumeCommand::Purge { names, .. } => purge(context, &names).await?,
    }
    Ok(ExitCode::SUCCESS)
}

/// Returns a line for each volume of a service, or none if the masters do not tell.
pub(crate) async fn describe_all(context: &Context, service: &str) -> Vec<String> {
    let volumes = catalog::fetch_in_time(context).await.unwrap_or_default();
    let own = volumes.iter().filter(|it| it.service == service);
    let lines = own.map(|it| {
        let (id, path, host) = (&it.short_id, &it.container_path, it.display_host());
        let state = it.state.replace('_', " ");
        format!("{id}: {path} on {host}, {}, {state}", describe_size(it))
    });
    lines.collect()
}

fn describe_size(volume: &Volume) -> String {
    match volume.used_mb {
        Some(used) => format!("{used:.0} of {} MB used", volume.size_mb),
        None => format!("{} MB", volume.size_mb),
    }
}

async fn list(context: &Context, name: Option<&str>) -> Result<()> {
    let mut volumes = catalog::fetch(context).await?;
    if let Some(name) = name.filter(|it| *it != "/") {
        let path = format!("/{}", name.trim_matches('/'));
        let group = format!("{path}/");
        volumes.retain(|it| it.service.ends_with(&path) || it.service.starts_with(&group));
    }
    let mut columns = COLUMNS.to_vec();
    if volumes.iter().any(|volume| volume.reason.is_some()) {
        columns.push(("REASON", |volume| volume.reason.clone().unwrap_or_default()));
    }
    output::print_table_or(context, &volumes, &columns, "no volumes found")?;
    Ok(())
}

/// With `--json`, prints an object for a volume and an array for a service.
async fn show(context: &Context, name: String) -> Result<()> {
    let volumes = catalog::fetch(context).await?;
    let is_service = catalog::find_service(&volumes, &name)?.is_some();
    let selected = catalog::select(&volumes, &[name])?;
    if context.json {
        let result = match &selected[..] {
            [volume] if !is_service => json!(volume),
            all => json!(all),
        };
        return Ok(output::print_line(format_args!("{result:#}"))?);
    }
    let time = |at: Option<f64>| at.map(time_format::format_local).unwrap_or_default();
    let backups = backups::fetch(context).await.unwrap_or_default().backups;
    let last_backup = |volume: &Volume| {
        let newest = backups
            .iter()
            .find(|backup| backup.instance == volume.instance);
        newest.map_or_default(|backup| format!("{}, {} ago", backup.id, backups::age(backup)))
    };
    for (number, it) in selected.into_iter().enumerate() {
        if number > 0 {
            output::print_line(format_args!(""))?;
        }
        output::print_fields(&[
            ("volume", it.id.clone()),
            ("state", it.state.replace('_', " ")),
            ("reason", it.reason.clone().unwrap_or_default()),
            ("service", it.service.clone()),
            ("instance", it.instance.clone()),
            ("index", it.index.iter().map(u16::to_string).collect()),
            ("path", it.container_path.clone()),
            ("size", describe_size(it)),
            ("last backup", last_backup(it)),
            ("agent", format!("{} ({})", it.agent_id, it.display_host())),
            ("disk", it.root.clone().unwrap_or_default()),
            ("role", it.role.clone()),
            ("framework", it.framework_id.clone()),
            ("released", time(it.released_at)),
            ("kept until", time(it.purge_at)),
        ])?;
    }
    Ok(())
}

async fn purge(context: &Context, names: &[String]) -> Result<()> {
    let volumes = catalog::fetch(context).await?;
    for name in names {
        let named = catalog::select(&volumes, std::slice::from_ref(name))?;
        ensure!(
            named.iter().any(|it| it.is_released()),
            "{name} selects no released volume; deleting a service releases its volumes"
        );
    }
    let mut selected = catalog::select(&volumes, names)?;
    selected.retain(|it| it.is_released());
    let all = Vec::from_iter(selected.iter().map(|it| it.describe())).join(",\n  ");
    let question = format!("Erase {all}? The data cannot be recovered.");
    confirm::prompt(context, Impact::Irreversible, &question)?;
    let api = context.api()?;
    for volume in &selected {
        let query = [("agent", &*volume.agent_id), ("id", &*volume.id)];
        api.request("DELETE", "/tepui/v1/volumes", &query, &Value::Null)
            .await?;
        if !context.json {
            try_println!("purged {}", volume.describe());
        }
    }
    if context.json {
        output::print_line(format_args!("{:#}", json!({ "purged": selected })))?;
    }
    Ok(())
}
