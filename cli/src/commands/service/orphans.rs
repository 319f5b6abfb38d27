//! `tepui service orphans`: lists and discards the tasks and volumes that the scheduler has no
//! record of.

use super::client::MarathonClient;
use crate::{
    Context,
    commands::volume,
    confirm::{self, Impact},
    exit_code::FailureKind,
    host_names::HostNames,
    output::{self, TableColumn},
};
use anyhow::{Result, ensure};
use serde_json::{Value, json};
use tepui_marathon::responses::OrphanJson;

pub(super) const ORPHANS_PATH: &str = "/tepui/v1/orphans";

/// Subcommands of `tepui service orphans`.
#[derive(Debug, clap::Subcommand)]
pub(super) enum OrphansCommand {
    /// List the orphaned tasks and volumes (the default)
    #[command(visible_alias = "ls")]
    List,
    /// Kill a service's orphaned tasks and release its orphaned volumes
    Discard {
        /// The full service ID, such as /shop/web
        service: String,
    },
}

const COLUMNS: &[TableColumn<OrphanJson>] = &[
    ("SERVICE", |row| row.service.clone()),
    ("INSTANCE", |row| row.instance.clone()),
    ("HOST", |row| row.host.clone()),
    ("TASKS", |row| row.tasks.len().to_string()),
    ("VOLUMES", |row| row.volumes.join(",")),
];

pub(super) async fn run(
    context: &Context,
    client: &MarathonClient,
    command: Option<OrphansCommand>,
) -> Result<()> {
    let mut orphans = client.fetch_orphans().await?;
    let names = HostNames::fetch(context).await;
    let Some(OrphansCommand::Discard { service }) = command else {
        if !context.json {
            for orphan in &mut orphans {
                orphan.host = names.display(&orphan.host);
            }
        }
        let empty_message = "no tasks or volumes are orphaned";
        output::print_table_or(context, &orphans, COLUMNS, empty_message)?;
        return Ok(());
    };
    let id = format!("/{}", service.trim_matches('/'));
    orphans.retain(|it| it.service == id);
    ensure!(
        !orphans.is_empty(),
        FailureKind::NotFound.error(format!(
            "{id} has no orphaned tasks or volumes; `tepui service orphans` lists them"
        ))
    );
    let count = |of: fn(&OrphanJson) -> usize, noun| {
        output::format_count(orphans.iter().map(of).sum::<usize>(), noun)
    };
    let what = format!(
        "{} and {} of {id}",
        count(|it| it.tasks.len(), "task"),
        count(|it| it.volumes.len(), "volume")
    );
    for orphan in &orphans {
        for volume in &orphan.volumes {
            let host = names.display(&orphan.host);
            let line = format!("this releases volume {volume} on {host}");
            eprintln!("tepui: warning: {}", output::sanitize(&line));
        }
    }
    if orphans.iter().any(|it| !it.volumes.is_empty()) {
        volume::notice::print_remedy(&id);
    }
    let question = format!("Discard {what}?");
    confirm::prompt(context, Impact::Irreversible, &question)?;
    let path = format!("{ORPHANS_PATH}{id}");
    client.request("DELETE", &path, &[], &Value::Null).await?;
    let result = json!({ "discarded": orphans });
    output::print_result(context, &result, &format!("discarding {what}"))
}
