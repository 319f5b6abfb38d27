//! `tepui volume move`, and the moves of `tepui agent drain --volumes`.

use super::catalog::{self, Volume};
use crate::{
    Context,
    commands::service::{
        client::{MarathonAddress, MarathonClient},
        relocation::{Moved, Relocation},
        wait::POLL_INTERVAL,
    },
    confirm::{self, Impact},
    exit_code::FailureKind,
    ids,
    lists::columns::AGENTS,
    output,
};
use anyhow::{Result, ensure};
use serde_json::json;
use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};
use tepui_operator_api::text;

/// How long a move waits for the release of the old volumes.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(15);

/// Options of `tepui volume move`.
#[derive(Debug, clap::Args)]
pub(super) struct MoveOptions {
    /// A service, or one of its volumes. The volumes of one instance move together
    #[arg(value_name = "SERVICE|VOLUME")]
    name: String,
    /// The host or agent to move to (default: one with room)
    #[arg(long, value_name = "HOST")]
    to: Option<String>,
    /// The member of a stateful service
    #[arg(long)]
    index: Option<u16>,
    /// Move the service's instances that are on this host, one at a time
    #[arg(long, value_name = "HOST")]
    from: Option<String>,
    /// Stop the instance although others of its service are down
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    marathon: MarathonAddress,
}

/// Volumes that are to leave their agents.
pub(crate) struct VolumesToMove {
    client: MarathonClient,
    volumes: Vec<Volume>,
}

impl VolumesToMove {
    /// Selects among the existing volumes of the scheduler's services.
    async fn select(client: MarathonClient, mut volumes: Vec<Volume>) -> VolumesToMove {
        let info = client.fetch_info().await;
        volumes.retain(|own| !own.is_released() && info["frameworkId"] == own.framework_id);
        VolumesToMove { client, volumes }
    }

    /// Selects those on an agent, except orphans, which have no instance that could move.
    pub(crate) async fn on_agent(
        context: &Context,
        scheduler: Option<&str>,
        agent: &str,
    ) -> Result<VolumesToMove> {
        let client = MarathonClient::connect(context, scheduler).await?;
        let mut volumes = catalog::fetch(context).await?;
        volumes.retain(|volume| volume.agent_id == agent);
        for orphan in client.fetch_orphans().await? {
            let is_orphan = |volume: &mut Volume| orphan.volumes.contains(&volume.id);
            for volume in volumes.extract_if(.., is_orphan) {
                eprintln!(
                    "tepui: warning: {} stays, because it is an orphan; see `tepui service orphans`",
                    volume.describe()
                );
            }
        }
        Ok(VolumesToMove::select(client, volumes).await)
    }

    pub(crate) fn services(&self) -> BTreeSet<&str> {
        self.volumes
            .iter()
            .map(|own| own.service.as_str())
            .collect()
    }

    /// Returns the service and the ID of each instance.
    fn instances(&self) -> BTreeSet<(&str, &str)> {
        let volumes = self.volumes.iter();
        volumes.map(|own| (&*own.service, &*own.instance)).collect()
    }

    /// Names them on standard error.
    pub(crate) fn announce(&self) {
        for volume in &self.volumes {
            eprintln!("tepui: this moves {}, with a short stop", volume.describe());
        }
    }

    /// Moves one instance after the other, and stops at the first that fails.
    pub(crate) async fn run(&self, agent: Option<&str>, force: bool) -> Result<Vec<Moved>> {
        let mut moved = Vec::new();
        for (service, instance) in self.instances() {
            let relocation = Relocation {
                service,
                instance,
                agent,
                force,
                backup: None,
            };
            moved.push(relocation.run(&self.client).await?);
        }
        self.await_release().await?;
        Ok(moved)
    }

    /// A volume is released through an offer, which a drained agent no longer makes.
    async fn await_release(&self) -> Result<()> {
        let started = Instant::now();
        loop {
            let mut old = catalog::fetch(self.client.context()).await?;
            old.retain(|old| !old.is_released() && self.volumes.iter().any(|own| own.id == old.id));
            if started.elapsed() > RELEASE_TIMEOUT || old.iter().all(|old| old.reason.is_some()) {
                for volume in old {
                    eprintln!(
                        "tepui: the old {} is released when its agent is active",
                        volume.describe()
                    );
                }
                return Ok(());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

pub(super) async fn agent_id(context: &Context, name: Option<&str>) -> Result<Option<String>> {
    let Some(name) = name else { return Ok(None) };
    let agent = ids::resolve(&context.api()?, &AGENTS, name).await?;
    Ok(Some(text(&agent, "id").to_owned()))
}

/// Leaves out what an earlier move has copied to a host that is away now. The instance's own volumes
/// are elsewhere.
async fn without_abandoned_copies<'a>(
    client: &MarathonClient,
    volumes: Vec<&'a Volume>,
) -> Result<Vec<&'a Volume>> {
    let (away, mut kept): (Vec<&Volume>, Vec<&Volume>) =
        volumes.into_iter().partition(|volume| volume.is_away());
    let present = kept.clone();
    for volume in away {
        let is_copy = present.iter().any(|own| own.index == volume.index)
            && (volume.index.is_some()
                || client
                    .fetch_app_by_id(&volume.service)
                    .await?
                    .definition
                    .instances
                    == 1);
        if !is_copy {
            kept.push(volume);
        }
    }
    Ok(kept)
}

pub(super) async fn run(context: &Context, options: MoveOptions) -> Result<()> {
    let client = MarathonClient::connect(context, options.marathon.services.as_deref()).await?;
    let from = agent_id(context, options.from.as_deref()).await?;
    let to = agent_id(context, options.to.as_deref()).await?;
    let (name, mut volumes) = (&options.name, catalog::fetch(context).await?);
    let named = catalog::select(&volumes, std::slice::from_ref(name))?;
    let named = named.into_iter().filter(|volume| {
        !volume.is_released()
            && options
                .index
                .is_none_or(|index| volume.index == Some(index))
            && from.as_ref().is_none_or(|agent| volume.agent_id == *agent)
    });
    let named = without_abandoned_copies(&client, named.collect()).await?;
    let instances = BTreeSet::from_iter(named.iter().map(|volume| volume.instance.clone()));
    volumes.retain(|volume| instances.contains(&volume.instance));
    let selected = VolumesToMove::select(client, volumes).await;
    let missing = format!("{name} has no such volume; see `tepui volume list`");
    ensure!(
        !selected.volumes.is_empty(),
        FailureKind::NotFound.error(missing)
    );
    ensure!(
        instances.len() == 1 || from.is_some(),
        FailureKind::Usage.error(format!(
            "{name} has several instances; give --index or --from, or name a volume of `tepui volume \
             list {name}`"
        ))
    );
    if let Some(away) = selected.volumes.iter().find(|volume| volume.is_away()) {
        let reason = output::sanitize(away.reason.as_deref().unwrap_or_default());
        anyhow::bail!("cannot read {}: {reason}", away.describe());
    }
    selected.announce();
    confirm::prompt(context, Impact::Normal, &format!("Move {name}?"))?;
    let moved = selected.run(to.as_deref(), options.force).await?;
    let hosts = BTreeSet::from_iter(moved.iter().map(|moved| moved.host.as_str()));
    let summary = format!("moved {name} to {}", Vec::from_iter(hosts).join(", "));
    output::print_result(context, &json!({ "moved": moved }), &summary)
}
