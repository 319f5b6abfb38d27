//! The cluster's [archive](tepui_archive). Only masters have its credentials. The leader gives agents
//! addresses in it, reads from it for clients, stores backups there, and deletes what is old.

pub(super) mod agents;
pub(super) mod check;
pub(super) mod logs;
mod masters;
pub(super) mod reads;
pub(super) mod report;
mod results;
mod sweep;
pub(super) mod uploads;
pub(super) mod volume_data;
pub(super) mod volumes;

pub(super) use report::handle_status;

use super::{context::AppContext, host_clocks, post_handlers};
use axum::response::Response;
use bytes::Bytes;
use http::StatusCode;
use parking_lot::Mutex;
use std::{
    sync::{Arc, atomic::AtomicU64},
    time::Duration,
};
use tepui_archive::{Kind, Settings, api::Update, layout};
use tepui_archive_store::{Store, StoreError};
use tepui_master_machine::input::OperatorRequest;
use tepui_service::{
    auth::{acls::Action, teams::unix_user},
    http::{
        api_error::ApiError,
        body::{self, HttpRejection},
        respond,
        routing::RoutedRequest,
    },
    observability::system,
    security::access::{ClientIdentity, authorize},
};
use tepui_state::master_variables::ARCHIVE;
use tokio::time::{sleep, timeout};

/// The interval at which each of the leader's loops looks for work.
const TICK: Duration = Duration::from_secs(1);
/// How long a change waits to be in effect before it is confirmed anyway.
const APPLY_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a request that has another purpose waits for the archive.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);
/// The owner of the volumes and uploads outside teams.
const CLUSTER_OWNER: &str = "root";
const NO_ARCHIVE: &str = "the cluster has no archive; an operator can run `tepui archive set`";

/// What a master knows about the archive.
#[derive(Debug, Default)]
pub(crate) struct ArchiveState {
    /// The stored settings that were read last, and the result.
    current: Mutex<Option<(Bytes, Option<Arc<Archive>>)>>,
    agents: agents::Agents,
    volumes: volumes::Schedule,
}

/// An archive with one version of its settings.
#[derive(Debug)]
pub(super) struct Archive {
    settings: Settings,
    store: Store,
    /// What has been written since the last sweep, at most.
    new_bytes: AtomicU64,
    swept: Mutex<sweep::Swept>,
    masters_backup: Mutex<masters::BackupState>,
    logs: logs::Cache,
    runs: results::Cache,
    catalog: volumes::Catalog,
}

fn now() -> u64 {
    system::now() as u64
}

fn unavailable(error: StoreError) -> ApiError {
    ApiError::new(StatusCode::BAD_GATEWAY, format!("the archive: {error}\n"))
}

/// Returns the archive of the committed settings.
pub(super) fn current(app: &AppContext) -> Option<Arc<Archive>> {
    let variable = app.replica.get()?.master_variable(ARCHIVE);
    let mut current = app.archive.current.lock();
    let Some((cluster_id, stored)) = variable else {
        *current = None;
        return None;
    };
    if current.as_ref().is_none_or(|(read, _)| *read != stored) {
        let opened = Archive::open(&cluster_id, &stored).inspect_err(|error| {
            tracing::error!(
                error = format!("{error:#}"),
                "cannot open the archive; run `tepui archive set` again"
            );
        });
        *current = Some((stored, opened.ok().map(Arc::new)));
    }
    current.as_ref()?.1.clone()
}

pub(super) fn require(app: &AppContext) -> Result<Arc<Archive>, ApiError> {
    current(app).ok_or_else(|| ApiError::new(StatusCode::CONFLICT, NO_ARCHIVE))
}

/// A wrong clock would delete everything, or misdate a backup.
fn is_in_charge(app: &AppContext) -> bool {
    app.is_serving_as_leader() && host_clocks::outvoting_masters(app).is_empty()
}

/// Waits until this master is in charge of an archive.
async fn next_turn(app: &AppContext) -> Arc<Archive> {
    loop {
        sleep(TICK).await;
        if let Some(archive) = current(app).filter(|_| is_in_charge(app)) {
            return archive;
        }
    }
}

/// Returns whether the archive has objects of a team. If it does not answer, the last sweep tells.
pub(super) async fn holds_team(app: &AppContext, team: &str) -> bool {
    let Some(archive) = current(app) else {
        return false;
    };
    let owner = unix_user(team);
    let look = async {
        for kind in [Kind::Logs, Kind::Results, Kind::Volumes] {
            if archive
                .store
                .folders(kind.name())
                .await
                .ok()?
                .contains(&layout::escape(&owner))
            {
                return Some(true);
            }
        }
        Some(false)
    };
    let found = timeout(LOOKUP_TIMEOUT, look).await.ok().flatten();
    found.unwrap_or_else(|| archive.swept.lock().usage.bytes.contains_key(&Some(owner)))
}

fn may_read(app: &AppContext, client: &ClientIdentity, owner: &str) -> bool {
    authorize(app, client, Action::AccessSandboxes, Some(owner)).is_ok()
}

impl Archive {
    fn open(cluster_id: &str, stored: &[u8]) -> anyhow::Result<Archive> {
        let settings: Settings = serde_json::from_slice(stored)?;
        Ok(Archive {
            store: Store::open(&settings.location, &layout::cluster_folder(cluster_id))?,
            settings,
            new_bytes: AtomicU64::new(0),
            swept: Mutex::default(),
            masters_backup: Mutex::default(),
            logs: logs::Cache::default(),
            runs: results::Cache::default(),
            catalog: volumes::Catalog::default(),
        })
    }

    /// Returns the owners that have objects of a kind, as far as the client may read them.
    async fn owners(
        &self,
        app: &AppContext,
        client: &ClientIdentity,
        kind: Kind,
    ) -> Result<Vec<String>, StoreError> {
        let folders = self.store.folders(kind.name()).await?;
        let owners = folders.iter().filter_map(|name| layout::unescape(name));
        Ok(owners
            .filter(|owner| may_read(app, client, owner))
            .collect())
    }
}

/// Does the leader's work until the master stops.
pub(crate) async fn run(app: Arc<AppContext>) {
    let work = async {
        tokio::join!(
            agents::announce_changes(&app),
            sweep::run(&app),
            masters::run(&app),
            volumes::run(&app),
        )
    };
    tokio::select! {
        _ = work => {}
        () = app.stop.stopped() => {}
    }
}

/// Handles [`UPDATE_PATH`](tepui_archive::api::UPDATE_PATH).
pub(super) async fn handle_update(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let RoutedRequest {
        parts,
        body,
        client,
        ..
    } = request;
    app.redirect_if_follower(&parts).await?;
    respond::check_method(&parts.method, "POST")?;
    let update = post_handlers::parse_typed(&body::read(&parts.headers, body).await?)?;
    let stored = || current(&app).map(|archive| archive.settings.clone());
    let settings = apply(stored(), update)?;
    let change = OperatorRequest::SetArchive {
        location: settings
            .iter()
            .map(|new| new.location.to_string())
            .collect(),
        settings: (settings.as_ref())
            .map(|new| tepui_https::Private(serde_json::json!(new).to_string())),
    };
    let status = app.submit_operator_request(&client, change).await?;
    // A task that is launched after the response is archived.
    let applied = async {
        while stored() != settings {
            sleep(TICK / 100).await;
        }
    };
    let _ = timeout(APPLY_TIMEOUT, applied).await;
    agents::announce(&app);
    Ok(respond::empty(status))
}

fn apply(old: Option<Settings>, update: Update) -> Result<Option<Settings>, ApiError> {
    let Update::Set {
        location,
        size_mb,
        retention_seconds,
    } = update
    else {
        return Ok(None);
    };
    let mut settings = match (old, location.map(|boxed| *boxed)) {
        (Some(old), Some(location)) => Settings { location, ..old },
        (Some(old), None) => old,
        (None, Some(location)) => Settings::new(location),
        (None, None) => {
            return Err(ApiError::bad_request(
                "URL: the cluster has no archive yet; give one",
            ));
        }
    };
    settings.size_mb = size_mb.unwrap_or(settings.size_mb);
    settings.retention_seconds.extend(retention_seconds);
    settings
        .validate()
        .map_err(|error| ApiError::bad_request(error.to_string()))?;
    Ok(Some(settings))
}
