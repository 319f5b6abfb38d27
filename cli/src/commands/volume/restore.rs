//! `tepui volume restore`: gives a service released volumes back.

use super::{
    backups,
    catalog::{self, Volume},
};
use crate::{
    Context,
    commands::service::{
        client::{MarathonAddress, MarathonClient, Service},
        instance,
        logs::FailureReport,
        wait::{POLL_INTERVAL, PROGRESS_TIMEOUT},
    },
    confirm::{self, Impact},
    exit_code::FailureKind,
    lists::{columns::AGENTS, pages::ListQuery},
    output::{self, try_println},
    time_format,
};
use anyhow::{Result, bail, ensure};
use serde_json::{Value, json};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};
use tepui_marathon::responses::{ReleasedInstance, ReleasedVolume, RestoreJson};
use tepui_operator_api::text;

/// Instances that were released within this many seconds count as released together.
const BATCH_SECONDS: f64 = 600.0;
/// How long a deleted service may take to release its volumes.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(60);

/// Options of `tepui volume restore`.
#[derive(Debug, clap::Args)]
pub(super) struct RestoreOptions {
    /// A service, for the volumes that it released last, or IDs of its released volumes
    #[arg(required = true, value_name = "SERVICE|VOLUME")]
    names: Vec<String>,
    /// Wait until the instances are up on the restored volumes, and exit with status 1 if one fails
    #[arg(short, long)]
    wait: bool,
    /// Stop waiting after this time, such as 90s or 5m, with status 124 (default: 10 minutes)
    #[arg(long, value_name = "TIME", requires = "wait", value_parser = time_format::parse_duration)]
    timeout: Option<Duration>,
    /// Restore a service's volumes although an agent is away that may have more of them
    #[arg(long)]
    partial: bool,
    /// Fill new volumes from this one of `tepui volume backups`, release the old ones, and wait until the
    /// service is up
    #[arg(long, value_name = "ID", conflicts_with_all = ["partial", "timeout"])]
    backup: Option<String>,
    #[command(flatten)]
    placement: backups::Placement,
    #[command(flatten)]
    marathon: MarathonAddress,
}

/// The volumes of one instance, which are restored together. It is never empty.
type VolumeSet<'a> = Vec<&'a Volume>;

pub(super) async fn run(context: &Context, options: RestoreOptions) -> Result<()> {
    let client = &MarathonClient::connect(context, options.marathon.services.as_deref()).await?;
    if let Some(backup) = &options.backup {
        return backups::restore(client, &options.names, backup, &options.placement).await;
    }
    let mut volumes = catalog::fetch(context).await?;
    let (id, is_by_service) = selected_service(&volumes, &options.names)?;
    let info = client.fetch_info().await;
    let is_own = |it: &Volume| it.service == id && info["frameworkId"] == it.framework_id;
    let app = client.fetch_app_if_exists(&id).await?;
    if app.is_none() && is_by_service {
        volumes = await_release(context, volumes, is_own).await?;
    }
    let released = volumes.iter().filter(|it| it.is_released());
    let sets = if is_by_service {
        let sets = latest(group_by_instance(released.filter(|it| is_own(it))));
        ensure!(
            !sets.is_empty(),
            FailureKind::NotFound.error(format!(
                "this scheduler's {id} has no released volumes; `tepui volume list {id}` shows all \
                 volumes, and you can name one by its ID"
            ))
        );
        let sets = fitting(client, &id, sets).await?;
        if !options.partial {
            refuse_partial(context, client, &id, app.as_ref(), &sets).await?;
        }
        sets
    } else {
        let named = catalog::select(&volumes, &options.names)?;
        if let Some(volume) = named.iter().find(|it| !it.is_released()) {
            bail!("{} is not released", volume.describe());
        }
        let is_named = |it: &&Volume| named.iter().any(|named| named.instance == it.instance);
        let sets = group_by_instance(released.filter(is_named));
        submit(client, &id, &sets, true).await?;
        sets
    };
    let current = volumes.iter().filter(|it| is_own(it) && !it.is_released());
    confirm_restore(
        context,
        &id,
        app.as_ref(),
        &sets,
        group_by_instance(current),
    )?;
    submit(client, &id, &sets, false).await?;
    let restored = sets.concat();
    if !context.json {
        if app.is_none() {
            try_println!("creating {id} again from its last definition");
        }
        for volume in &restored {
            let age = output::format_age(volume.released_at);
            try_println!("restoring {}, released {age} ago", volume.describe());
        }
    }
    if options.wait {
        let timeout = options.timeout.unwrap_or(PROGRESS_TIMEOUT);
        await_instances(context, client, &id, &restored, timeout).await?;
    }
    if context.json || options.wait {
        let wanted = client.fetch_app_by_id(&id).await?.definition.instances as usize;
        let others = wanted.saturating_sub(sets.len());
        let empty = if app.is_none() { others } else { 0 };
        let result = json!({
            "service": id, "created": app.is_none(), "restored": restored, "empty_instances": empty,
        });
        let fate = if app.is_none() {
            "start empty"
        } else {
            "keep the volumes that they have"
        };
        let summary = match others {
            0 => "done".to_owned(),
            _ => format!(
                "restored {} of {wanted} instances; the others {fate}",
                sets.len()
            ),
        };
        output::print_result(context, &result, &summary)?;
    }
    Ok(())
}

/// Fails if an agent is away, whose released volumes are not listed, and the service seems to lack some:
/// there are fewer `sets` than instances, or one is older than the others, as from before a move.
async fn refuse_partial(
    context: &Context,
    client: &MarathonClient,
    id: &str,
    app: Option<&Service>,
    sets: &[VolumeSet<'_>],
) -> Result<()> {
    let Some(away) = find_absent_host(context).await? else {
        return Ok(());
    };
    let wanted = match app {
        Some(app) => app.definition.instances as usize,
        None => {
            // A scheduler of release 0.2.0 does not tell.
            let path = format!("/tepui/v1/restore{id}");
            let last = client.request("GET", &path, &[], &Value::Null).await;
            last.unwrap_or_default()["instances"]
                .as_u64()
                .unwrap_or_default() as usize
        }
    };
    let found = sets.len();
    ensure!(
        found >= wanted,
        "found the volumes of {found} of the {wanted} instances of {id}, and {away}, may have more; \
         restore when it is back, or add --partial to go on without them"
    );
    let released_at = |set: &VolumeSet<'_>| set[0].released_at.unwrap_or_default();
    let newest = sets.iter().map(released_at).fold(0.0, f64::max);
    match sets
        .iter()
        .find(|set| newest - released_at(set) > BATCH_SECONDS)
    {
        Some(old) => bail!(
            "{} was released before the others, and {away}, may have a newer one; restore when it \
             is back, or add --partial to use this one",
            old[0].describe()
        ),
        None => Ok(()),
    }
}

/// Describes a host that may return, such as `node3, which is unreachable`.
async fn find_absent_host(context: &Context) -> Result<Option<String>> {
    let api = context.api()?;
    let query = ListQuery {
        path: AGENTS.path,
        filter: "state=disconnected,unreachable,recovering".to_owned(),
        ..ListQuery::default()
    };
    if let Some(agent) = query.fetch_all(&api).await?.first() {
        let host = agent["host_name"].as_str().unwrap_or(text(agent, "host"));
        return Ok(Some(format!("{host}, which is {}", text(agent, "state"))));
    }
    // Not everybody who restores may view the maintenance.
    let status = api
        .master("/maintenance/status", &[])
        .await
        .unwrap_or_default();
    let machine = &status["down_machines"][0];
    let host = machine["hostname"].as_str().or(machine["ip"].as_str());
    Ok(host.map(|host| format!("{host}, which is down for maintenance")))
}

/// Returns the service that `names` refer to, and whether they name it rather than its volumes.
fn selected_service(volumes: &[Volume], names: &[String]) -> Result<(String, bool)> {
    let misuse = || FailureKind::Usage.error("name one service, or volumes of one service");
    for name in names {
        if let Some(service) = catalog::find_service(volumes, name)? {
            ensure!(names.len() == 1, misuse());
            return Ok((service, true));
        }
    }
    let named = catalog::select(volumes, names)?;
    let services = BTreeSet::from_iter(named.iter().map(|it| it.service.as_str()));
    match Vec::from_iter(services)[..] {
        [id] if !id.is_empty() => Ok((id.to_owned(), false)),
        _ => Err(misuse()),
    }
}

/// Waits until a deleted service has released its volumes. Older ones would be restored otherwise.
async fn await_release(
    context: &Context,
    mut volumes: Vec<Volume>,
    is_own: impl Fn(&Volume) -> bool,
) -> Result<Vec<Volume>> {
    let held = volumes.iter().filter(|it| is_own(it) && !it.is_released());
    let mut held = BTreeMap::from_iter(held.map(|it| (it.id.clone(), it.describe())));
    let started = Instant::now();
    while let Some(volume) = held.values().next() {
        ensure!(
            started.elapsed() < RELEASE_TIMEOUT,
            "{volume} has not been released: its task is still stopping, its agent is down, or \
             `tepui service orphans` lists it"
        );
        tokio::time::sleep(POLL_INTERVAL).await;
        volumes = catalog::fetch(context).await?;
        held.retain(|id, _| !volumes.iter().any(|it| it.id == *id && it.is_released()));
    }
    Ok(volumes)
}

fn group_by_instance<'a>(volumes: impl Iterator<Item = &'a Volume>) -> Vec<VolumeSet<'a>> {
    let mut sets = BTreeMap::<&str, VolumeSet<'a>>::new();
    for volume in volumes {
        sets.entry(&volume.instance).or_default().push(volume);
    }
    sets.into_values().collect()
}

/// Returns what a service released last: the newest set of each index, lowest first, or else the
/// last batch, newest first.
fn latest(mut sets: Vec<VolumeSet<'_>>) -> Vec<VolumeSet<'_>> {
    let released_at = |set: &VolumeSet<'_>| set[0].released_at.unwrap_or_default();
    sets.sort_by(|a, b| released_at(b).total_cmp(&released_at(a)));
    let Some((newest, index)) = sets.first().map(|it| (released_at(it), it[0].index)) else {
        return sets;
    };
    let mut indexes = BTreeSet::new();
    sets.retain(|set| match set[0].index {
        Some(own) => index.is_some() && indexes.insert(own),
        None => index.is_none() && newest - released_at(set) <= BATCH_SECONDS,
    });
    sets.sort_by_key(|set| set[0].index);
    sets
}

/// Returns as many of the first `sets` as the service takes. Only the scheduler knows how many
/// instances a deleted service had.
async fn fitting<'a>(
    client: &MarathonClient,
    id: &str,
    mut sets: Vec<VolumeSet<'a>>,
) -> Result<Vec<VolumeSet<'a>>> {
    let mut warnings = Vec::new();
    while let Err(error) = submit(client, id, &sets, true).await {
        if sets.len() == 1 || FailureKind::from_error(&error).is_some() {
            return Err(error);
        }
        let left_out = sets.pop().into_iter().flatten();
        warnings.extend(left_out.map(|it| format!("{} stays released: {error}", it.describe())));
    }
    for warning in warnings {
        eprintln!("tepui: warning: {}", output::sanitize(&warning));
    }
    Ok(sets)
}

async fn submit(
    client: &MarathonClient,
    id: &str,
    sets: &[VolumeSet<'_>],
    is_dry_run: bool,
) -> Result<Value> {
    let instances = sets.iter().map(|set| ReleasedInstance {
        instance: set[0].instance.clone(),
        agent: set[0].agent_id.clone(),
        host: set[0].host.clone(),
        role: set[0].role.clone(),
        volumes: Vec::from_iter(set.iter().map(|it| ReleasedVolume {
            id: it.id.clone(),
            root: it.root.clone(),
        })),
    });
    let body = json!(RestoreJson {
        instances: instances.collect()
    });
    let query = Vec::from_iter(is_dry_run.then_some(("dryRun", "true")));
    let path = format!("/tepui/v1/restore{id}");
    client.request("POST", &path, &query, &body).await
}

/// Names the current volumes that make way, and asks before they do.
fn confirm_restore(
    context: &Context,
    id: &str,
    app: Option<&Service>,
    restored: &[VolumeSet<'_>],
    mut current: Vec<VolumeSet<'_>>,
) -> Result<()> {
    let count = match app.map(|it| &it.definition) {
        None => 0,
        Some(definition) if definition.stateful => {
            current.retain(|set| restored.iter().any(|it| it[0].index == set[0].index));
            current.len()
        }
        Some(definition) => {
            let surplus =
                (current.len() + restored.len()).saturating_sub(definition.instances as usize);
            surplus.min(restored.len())
        }
    };
    if count == 0 {
        let question = format!("Restore the volumes of {id}?");
        return confirm::prompt(context, Impact::Normal, &question);
    }
    // The scheduler chooses among instances without an index.
    let verb = if count < current.len() {
        "may replace"
    } else {
        "replaces"
    };
    for volume in current.iter().flatten() {
        eprintln!("tepui: warning: this {verb} {}", volume.describe());
    }
    eprintln!("tepui: a replaced volume is kept in turn; `tepui volume restore` brings it back");
    let instances = output::format_count(count, "instance");
    let question = format!("Stop {instances} of {id}, and replace the volumes?");
    confirm::prompt(context, Impact::Irreversible, &question)
}

/// Waits until an instance is up on each of the `restored` volumes.
async fn await_instances(
    context: &Context,
    client: &MarathonClient,
    id: &str,
    restored: &[&Volume],
    timeout: Duration,
) -> Result<()> {
    let (started, mut state) = (Instant::now(), String::new());
    while started.elapsed() < timeout {
        let snapshot = tokio::try_join!(catalog::fetch(context), client.fetch_app_by_id(id));
        match snapshot {
            // As during a failover.
            Err(error) if FailureKind::from_error(&error) == Some(FailureKind::NoMaster) => {}
            snapshot => {
                let (mut volumes, app) = snapshot?;
                volumes
                    .retain(|it| !it.is_released() && restored.iter().any(|own| own.id == it.id));
                let ready = app.tasks().iter().filter(|it| instance::is_ready(&app, it));
                let ready = BTreeSet::from_iter(ready.map(|it| instance::instance_id(&it.id)));
                let up = volumes.iter().filter(|it| ready.contains(&*it.instance));
                let (up, all) = (up.count(), restored.len());
                let mut summary = format!("{up} of {all} restored volumes in use");
                summary.extend(app.release.iter().map(|it| format!(", {}", it.text)));
                if summary != state {
                    state = summary;
                    eprintln!("{id}: {}", output::sanitize(&state));
                }
                if up == all {
                    return Ok(());
                }
                if let Some(failure) = &app.last_task_failure
                    && let failed = instance::instance_id(&failure.task_id)
                    && !ready.contains(failed)
                    && volumes.iter().any(|it| it.instance == failed)
                {
                    let report = FailureReport::fetch(context, &failure.task_id, &failure.message);
                    let lines = report.await.lines().join("\n");
                    bail!("{id} fails on a restored volume; the scheduler keeps trying\n{lines}");
                }
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Err(FailureKind::TimedOut.error(format!(
        "timed out waiting for {id}: {state}\nthe scheduler keeps trying; see `tepui service \
         explain {id}`"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::response::decode;

    /// Each volume is its instance, its index and the time of its release.
    fn latest_instances(volumes: &[(&str, Option<u16>, u32)]) -> Vec<String> {
        let rows = volumes.iter();
        let rows = rows.map(|it| json!({"instance": it.0, "index": it.1, "released_at": it.2}));
        let volumes: Vec<Volume> = decode(&rows.collect()).unwrap();
        let sets = latest(group_by_instance(volumes.iter()));
        sets.concat().iter().map(|it| it.instance.clone()).collect()
    }

    #[test]
    fn each_index_gets_its_newest_volumes() {
        let volumes = [
            ("one", Some(1), 9_000),
            ("old-one", Some(1), 8_999),
            ("zero", Some(0), 100),
            ("zero", Some(0), 100),
            ("before-indexes", None, 8_999),
        ];
        assert_eq!(latest_instances(&volumes), ["zero", "zero", "one"]);
    }

    #[test]
    fn without_indexes_the_last_batch_is_restored() {
        let volumes = [("a", None, 8_990), ("b", None, 9_000), ("old", None, 100)];
        assert_eq!(latest_instances(&volumes), ["b", "a"]);
        assert_eq!(latest_instances(&[]), [""; 0]);
    }
}
