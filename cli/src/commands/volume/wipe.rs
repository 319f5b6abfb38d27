//! `tepui volume wipe`: lets a service start with empty volumes in place of those that it has.

use super::{catalog, notice};
use crate::{
    Context,
    commands::service::client::{MarathonAddress, MarathonClient},
    confirm::{self, Impact},
    exit_code::FailureKind,
    output,
};
use anyhow::{Result, ensure};
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// Options of `tepui volume wipe`.
#[derive(Debug, clap::Args)]
pub(super) struct WipeOptions {
    /// A service, or one of its volumes. Of a service with several instances, it selects those whose
    /// host is away
    #[arg(value_name = "SERVICE|VOLUME")]
    name: String,
    /// The member of a stateful service
    #[arg(long)]
    index: Option<u16>,
    #[command(flatten)]
    marathon: MarathonAddress,
}

pub(super) async fn run(context: &Context, options: WipeOptions) -> Result<()> {
    let client = MarathonClient::connect(context, options.marathon.services.as_deref()).await?;
    let (volumes, info) = (catalog::fetch(context).await?, client.fetch_info().await);
    let name = &options.name;
    let mut selected = catalog::select(&volumes, std::slice::from_ref(name))?;
    selected.retain(|volume| {
        !volume.is_released()
            && info["frameworkId"] == volume.framework_id
            && options
                .index
                .is_none_or(|index| volume.index == Some(index))
    });
    let Some(first) = selected.first().copied() else {
        let message = format!("{name} has no such volume; see `tepui volume list`");
        return Err(FailureKind::NotFound.error(message));
    };
    let id = &first.service;
    let service = client.fetch_app_by_id(id).await?;
    if selected
        .iter()
        .any(|volume| volume.instance != first.instance)
    {
        selected.retain(|volume| volume.is_away());
        if selected.iter().any(|volume| volume.belongs_to(&service)) {
            selected.retain(|volume| volume.belongs_to(&service));
        }
        ensure!(
            !selected.is_empty(),
            FailureKind::Usage.error(format!(
                "{name} has several instances; give --index, or name a volume of `tepui volume list {name}`"
            ))
        );
    }
    let instances: BTreeSet<&str> = selected
        .iter()
        .map(|volume| volume.instance.as_str())
        .collect();
    let wiped: Vec<_> = volumes
        .iter()
        .filter(|volume| !volume.is_released() && instances.contains(volume.instance.as_str()))
        .collect();
    for volume in &wiped {
        eprintln!("tepui: warning: this releases {}", volume.describe());
    }
    notice::print_remedy(id);
    let question = format!("Start {id} again with empty volumes?");
    confirm::prompt(context, Impact::Irreversible, &question)?;
    for instance in instances {
        let path = if service.is_pod() {
            format!("/v2/pods{id}::instances/{instance}")
        } else {
            format!("/v2/apps{id}/tasks/{instance}")
        };
        let query = [("wipe", "true")];
        client
            .request("DELETE", &path, &query, &Value::Null)
            .await?;
    }
    let result = json!({ "service": id, "wiped": wiped });
    output::print_result(context, &result, &format!("{id} starts with empty volumes"))
}
