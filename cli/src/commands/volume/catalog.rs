//! The masters' list of persistent volumes, and the names by which users select from it.

use crate::{
    Context,
    commands::service::client::{MarathonClient, Service},
    ids,
    lists::pages::get_json,
    output,
    response::WithJson,
};
use anyhow::{Context as _, Result};
use serde::Deserialize;
use std::{collections::BTreeMap, time::Duration};

/// The characters at the end of a volume's UUID that stand for it. They are random.
const SHORT_ID_CHARS: usize = 8;
/// Timeout of a lookup that only adds detail to another command's output.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);
const LIST_COMMAND: &str = "tepui volume list";

pub(crate) type Volume = WithJson<VolumeRow>;

/// A row of `GET /tepui/v1/volumes`. A volume of another framework has no service or instance.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct VolumeRow {
    pub(super) id: String,
    #[serde(skip)]
    pub(super) short_id: String,
    pub(crate) service: String,
    pub(super) instance: String,
    pub(super) index: Option<u16>,
    pub(super) framework_id: String,
    pub(super) role: String,
    pub(super) agent_id: String,
    pub(super) host: String,
    host_name: Option<String>,
    pub(super) container_path: String,
    pub(super) root: Option<String>,
    pub(super) size_mb: f64,
    pub(super) used_mb: Option<f64>,
    pub(super) state: String,
    /// Why its agent takes no tasks.
    pub(super) reason: Option<String>,
    pub(super) released_at: Option<f64>,
    pub(super) purge_at: Option<f64>,
}

impl VolumeRow {
    pub(super) fn is_released(&self) -> bool {
        self.state == "released"
    }

    /// Returns whether the service still has its instance. A volume that a wipe or a restore has replaced
    /// stays listed while its host is away.
    pub(super) fn belongs_to(&self, service: &Service) -> bool {
        let mut tasks = service.tasks().iter();
        !self.instance.is_empty() && tasks.any(|task| task.id.starts_with(&self.instance))
    }

    pub(super) fn is_away(&self) -> bool {
        self.state == "away"
    }

    /// Returns the name of its host, or else its agent's hostname.
    pub(super) fn display_host(&self) -> &str {
        self.host_name.as_deref().unwrap_or(&self.host)
    }

    /// Names the volume in a message, such as `volume 5f0c11aa of /db (data, 10 MB on host-1)`.
    pub(super) fn describe(&self) -> String {
        let owner = match (self.service.as_str(), self.index) {
            ("", _) => String::new(),
            (service, None) => format!(" of {service}"),
            (service, Some(index)) => format!(" of {service}, index {index}"),
        };
        let (id, path, size) = (&self.short_id, &self.container_path, self.size_mb);
        let host = self.display_host();
        output::sanitize(&format!("volume {id}{owner} ({path}, {size} MB on {host})"))
    }
}

/// Fetches all volumes that the user may see.
pub(super) async fn fetch(context: &Context) -> Result<Vec<Volume>> {
    let response = get_json(&context.api()?, "volumes", &[]).await?;
    let volumes = Vec::deserialize(&response["volumes"]);
    let mut volumes = volumes.context("cannot parse the master's list of volumes")?;
    assign_short_ids(&mut volumes);
    Ok(volumes)
}

/// Like [`fetch`], for a command that has a result without the volumes.
pub(super) async fn fetch_in_time(context: &Context) -> Result<Vec<Volume>> {
    let volumes = tokio::time::timeout(LOOKUP_TIMEOUT, fetch(context)).await;
    volumes.ok().context("the master did not answer in time")?
}

/// Abbreviates the IDs of services' volumes, except those that would become ambiguous.
pub(super) fn assign_short_ids(volumes: &mut [Volume]) {
    let suffix = |id: &str| {
        let start = id.char_indices().nth_back(SHORT_ID_CHARS - 1);
        id[start.map_or(0, |it| it.0)..].to_owned()
    };
    let mut counts = BTreeMap::<String, usize>::new();
    for volume in volumes.iter() {
        *counts.entry(suffix(&volume.id)).or_default() += 1;
    }
    for volume in volumes {
        let short = suffix(&volume.id);
        let is_usable = !volume.service.is_empty() && counts[&short] == 1;
        let short = if is_usable { short } else { volume.id.clone() };
        volume.json["short_id"] = short.as_str().into();
        volume.decoded.short_id = short;
    }
}

/// Returns the service with volumes that `name` is the ID of, or a suffix of path segments.
pub(super) fn find_service(volumes: &[Volume], name: &str) -> Result<Option<String>> {
    let path = format!("/{}", name.trim_matches('/'));
    let services = volumes.iter().map(|it| it.service.as_str());
    let matches = Vec::from_iter(services.filter(|it| it.ends_with(&path)));
    match matches.contains(&path.as_str()) {
        true => Ok(Some(path)),
        false if matches.is_empty() => Ok(None),
        false => ids::require_unique("service", LIST_COMMAND, name, matches).map(Some),
    }
}

/// Returns the volumes that `names` select. Each is a service, or a volume's ID or a unique part.
pub(super) fn select<'a>(volumes: &'a [Volume], names: &[String]) -> Result<Vec<&'a Volume>> {
    let (mut services, mut ids) = (Vec::new(), Vec::new());
    for name in names {
        let all = volumes.iter().map(|it| it.id.as_str());
        match find_service(volumes, name)? {
            Some(service) => services.push(service),
            None => ids.push(ids::resolve_partial("volume", LIST_COMMAND, name, all)?),
        }
    }
    let is_named = |it: &&Volume| services.contains(&it.service) || ids.contains(&it.id);
    Ok(volumes.iter().filter(is_named).collect())
}

/// Leaves out the volumes of the service `name` that were replaced while their host was away.
pub(super) async fn drop_replaced(
    client: &MarathonClient,
    volumes: &mut Vec<Volume>,
    name: &str,
) -> Result<()> {
    let Some(id) = find_service(volumes, name)? else {
        return Ok(());
    };
    let Some(service) = client.fetch_app_if_exists(&id).await? else {
        return Ok(());
    };
    let is_current = |volume: &Volume| volume.belongs_to(&service);
    let current = volumes.iter().filter(|volume| is_current(volume));
    let indexes: Vec<Option<u16>> = current.map(|volume| volume.index).collect();
    volumes.retain(|volume| {
        volume.service != id
            || !volume.is_away()
            || is_current(volume)
            || !indexes.contains(&volume.index)
    });
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{exit_code::FailureKind, response::decode};
    use serde_json::json;

    #[test]
    fn volumes_are_selected_by_service_or_short_id() {
        let mut volumes: Vec<Volume> = decode(&json!([
            {"id": "shop_db#data#0-aaaa0001", "service": "/shop/db"},
            {"id": "shop_db#data#1-bbbb0002", "service": "/shop/db"},
            {"id": "blog_db#data#2-bbbb0002", "service": "/blog/db"},
            {"id": "cassandra-data"},
        ]))
        .unwrap();
        assign_short_ids(&mut volumes);
        let short_ids = Vec::from_iter(volumes.iter().map(|it| it.short_id.as_str()));
        assert_eq!(short_ids[0], "aaaa0001");
        assert!(volumes[1..].iter().all(|it| it.short_id == it.id));
        let count = |name: &str| {
            let selected = select(&volumes, &[name.to_owned()]);
            (selected.map(|it| it.len())).map_err(|it| FailureKind::from_error(&it))
        };
        assert!(short_ids.iter().all(|it| count(it) == Ok(1)));
        assert_eq!(count("shop/db"), Ok(2));
        assert_eq!(count("db"), Err(Some(FailureKind::Usage)));
        assert_eq!(count("bbbb0002"), Err(Some(FailureKind::Usage)));
        assert_eq!(count("web"), Err(Some(FailureKind::NotFound)));
    }
}
