//! The backups of volumes: which there are, when the next is due, and their route.

use super::{
    Archive, CLUSTER_OWNER, NO_ARCHIVE, TICK, current, is_in_charge, may_read, now, require,
    unavailable, volume_data,
};
use crate::api::{
    context::AppContext,
    volumes::{authorize_destroy, param},
};
use axum::response::Response;
use futures_util::TryStreamExt as _;
use http::{Method, StatusCode, request::Parts};
use jiff::Timestamp;
use parking_lot::Mutex;
use serde_json::json;
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};
use tepui_archive::{
    Kind,
    api::{Attempt, VolumeBackups},
    layout,
    volume_backup::{self, DATA_EXTENSION, Fate, MANIFEST_EXTENSION, Manifest},
};
use tepui_archive_store::{Object, StoreError};
use tepui_master_machine::model::AgentId;
use tepui_master_query::{
    view::authorization::Approver,
    volumes::{AgentVolumes, service_of},
};
use tepui_protocol::volumes::VolumeInfo;
use tepui_service::{
    auth::{
        Realm,
        acls::Action,
        shares::Slot,
        teams::{team_of_unix_user, unix_user},
    },
    http::{
        api_error::ApiError,
        body::HttpRejection,
        common_endpoints::run_blocking,
        respond::{self, ResponseOptions},
        routing::RoutedRequest,
    },
    observability::alert::{Alert, AlertKind, AlertLevel, Subject},
    security::{
        access::{Authenticator as _, ClientIdentity, authorize},
        audit::PendingAuditRecord,
    },
};
use tepui_state::{ClusterState, is_terminal};
use tepui_workload::backup_policy::BackupPolicy;

/// The interval at which the volumes are looked through, with an archive and without one.
const SCAN_INTERVALS: [Duration; 2] = [Duration::from_secs(10), Duration::from_secs(60)];
const RETRY_INTERVAL: Duration = Duration::from_secs(5 * 60);
/// A backup that has waited this long for its turn is missed.
const GRACE_SECONDS: u64 = 3600;
/// The most scheduled backups at a time. Each owner has one of them at most.
const MAX_RUNNING: usize = 4;
const MAX_MANIFEST_BYTES: u64 = 1 << 20;

/// A verified backup in the archive.
#[derive(Debug)]
pub(super) struct Backup {
    pub owner: String,
    pub manifest: Manifest,
}

impl Backup {
    pub(super) fn key(&self, extension: &str) -> String {
        let folder = layout::volume_backups(&self.owner, &self.manifest.service);
        format!("{folder}/{}{extension}", layout::escape(&self.manifest.id))
    }
}

/// The manifests that have been read, by key. They never change. `None` before the first listing.
#[derive(Debug, Default)]
pub(super) struct Catalog(Mutex<Option<BTreeMap<String, Arc<Backup>>>>);

impl Archive {
    /// Lists the backups. Also returns the objects that have no manifest.
    pub(super) async fn read_catalog(&self) -> Result<(Vec<Arc<Backup>>, Vec<Object>), StoreError> {
        let mut objects: Vec<Object> = self.store.list(Kind::Volumes.name()).try_collect().await?;
        let (known, mut backups) = (
            self.catalog.0.lock().clone().unwrap_or_default(),
            BTreeMap::new(),
        );
        let manifests: Vec<Object> = objects
            .extract_if(.., |object| object.key.ends_with(MANIFEST_EXTENSION))
            .collect();
        for Object { key, .. } in &manifests {
            let backup = match known.get(key) {
                Some(backup) => Some(backup.clone()),
                None => self.read_manifest(key).await?.map(Arc::new),
            };
            backups.extend(backup.map(|backup| (key.clone(), backup)));
        }
        let stems: BTreeSet<&str> = manifests
            .iter()
            .map(|object| object.key.trim_end_matches(MANIFEST_EXTENSION))
            .collect();
        objects.retain(|object| !stems.contains(object.key.trim_end_matches(DATA_EXTENSION)));
        let listed = backups.values().cloned().collect();
        *self.catalog.0.lock() = Some(backups);
        Ok((listed, objects))
    }

    /// Returns the backups that the last listing found. Lists them if this leader has not yet.
    async fn known_backups(&self) -> Result<Vec<Arc<Backup>>, StoreError> {
        let known = self.catalog.0.lock().clone();
        match known {
            Some(catalog) => Ok(catalog.into_values().collect()),
            None => Ok(self.read_catalog().await?.0),
        }
    }

    /// Returns `None` for a damaged one. It is not offered, and its data is not deleted.
    async fn read_manifest(&self, key: &str) -> Result<Option<Backup>, StoreError> {
        let manifest = serde_json::from_slice(&self.store.get(key, MAX_MANIFEST_BYTES).await?).ok();
        let backup = layout::owner_of(key)
            .zip(manifest)
            .map(|(owner, manifest)| Backup { owner, manifest });
        let backup = backup.filter(|backup| backup.key(MANIFEST_EXTENSION) == key);
        if backup.is_none() {
            tracing::warn!(key, "a manifest in the archive is damaged");
        }
        Ok(backup)
    }

    /// The manifest goes first, so that none is left without its data.
    pub(super) async fn delete_backup(&self, backup: &Backup) -> Result<(), StoreError> {
        self.store.delete(&[backup.key(MANIFEST_EXTENSION)]).await?;
        self.store.delete(&[backup.key(DATA_EXTENSION)]).await
    }

    /// Deletes the backups of an instance that its newest makes surplus.
    async fn prune(&self, instance: &str) -> Result<(), StoreError> {
        let (mut backups, _) = self.read_catalog().await?;
        backups.retain(|backup| backup.manifest.instance == instance);
        let manifests: Vec<&Manifest> = backups.iter().map(|backup| &backup.manifest).collect();
        for (backup, fate) in backups.iter().zip(volume_backup::fates(
            &manifests,
            self.oldest_kept(Kind::Volumes),
        )) {
            if fate == Fate::Expired {
                self.delete_backup(backup).await?;
            }
        }
        Ok(())
    }

    /// Returns a backup that the client may read.
    pub(super) async fn find_backup(
        &self,
        app: &AppContext,
        client: &ClientIdentity,
        id: &str,
    ) -> Result<Arc<Backup>, ApiError> {
        let mut backups = self
            .read_catalog()
            .await
            .map_err(unavailable)?
            .0
            .into_iter();
        let found =
            backups.find(|backup| backup.manifest.id == id && may_read(app, client, &backup.owner));
        found.ok_or_else(|| {
            ApiError::new(
                StatusCode::CONFLICT,
                format!("there is no backup {id}; see `tepui volume backups`\n"),
            )
        })
    }
}

/// An instance of a service, with its volumes.
#[derive(Clone, Debug)]
pub(super) struct Target {
    pub instance: String,
    pub service: String,
    pub owner: String,
    pub agent: AgentId,
    /// Not empty.
    pub volumes: Vec<VolumeInfo>,
    /// That of its task, if it has one.
    pub policy: Option<BackupPolicy>,
}

/// Returns all instances that have volumes. Blocks, since it decodes the resources of every agent.
fn find_targets(app: &AppContext, state: &ClusterState) -> Vec<Target> {
    let (rules, mut targets) = (app.rules(), BTreeMap::<(String, &AgentId), Target>::new());
    for (agent, record) in state.agents().filter(|(_, record)| !record.is_given_up()) {
        for volume in AgentVolumes::new(record, None).existing {
            let Some((instance, service)) = volume.instance.clone().zip(service_of(&volume)) else {
                continue;
            };
            let target = targets.entry((instance.clone(), agent)).or_insert_with(|| {
                let mut tasks = state.tasks_of_agent(agent).filter(|(framework, id, task)| {
                    volume.framework_id.as_deref() == Some(framework.as_str())
                        && id.as_str().starts_with(&instance)
                        && !is_terminal(task.state)
                });
                let team = rules
                    .teams()
                    .and_then(|directory| directory.team_of_role(&volume.role));
                Target {
                    policy: tasks
                        .find_map(|(_, _, task)| BackupPolicy::of_task(task.info_payload())),
                    owner: team.map_or(CLUSTER_OWNER.to_owned(), unix_user),
                    instance: instance.clone(),
                    service,
                    agent: agent.clone(),
                    volumes: Vec::new(),
                }
            });
            if target
                .volumes
                .first()
                .is_none_or(|first| first.role == volume.role)
            {
                target.volumes.push(volume);
            }
        }
    }
    targets.into_values().collect()
}

/// What this leader has done about each instance's backups.
#[derive(Debug, Default)]
pub(super) struct Schedule(Mutex<ScheduleState>);

#[derive(Debug, Default)]
struct ScheduleState {
    /// By instance, with their owners and when they began. A success is removed.
    attempts: BTreeMap<String, (Attempt, String, Instant)>,
    /// When each instance without a backup was first seen with a policy.
    first_seen: BTreeMap<String, u64>,
    /// The instances whose backup is overdue, and why.
    missed: Vec<(Target, String)>,
}

impl Schedule {
    pub(super) fn missed_count(&self) -> usize {
        self.0.lock().missed.len()
    }

    pub(super) fn alerts(&self, approver: &Approver) -> Vec<Alert> {
        let state = self.0.lock();
        let visible = state
            .missed
            .iter()
            .filter(|(target, _)| approver.can_view_role(&target.volumes[0].role));
        let by_service: BTreeMap<&String, &String> = visible
            .map(|(target, reason)| (&target.service, reason))
            .collect();
        let alerts = by_service.into_iter().map(|(service, reason)| {
            let problem = format!("{service} has missed a backup of its volumes: {reason}");
            Alert::new(
                AlertLevel::Error,
                AlertKind::Backups,
                Subject::service(service, ""),
                problem,
            )
            .with_remedy(&format!(
                "`tepui volume backup {service}` tries again at once"
            ))
        });
        alerts.collect()
    }
}

/// Takes the scheduled backups.
pub(super) async fn run(app: &Arc<AppContext>) {
    let mut scanned_at = Instant::now();
    loop {
        tokio::time::sleep(TICK).await;
        let archive = current(app);
        if scanned_at.elapsed() < SCAN_INTERVALS[usize::from(archive.is_none())]
            || !is_in_charge(app)
        {
            continue;
        }
        scanned_at = Instant::now();
        let Some(state) = app.replica.get().map(|replica| replica.committed_state()) else {
            continue;
        };
        let shared = app.clone();
        let targets = run_blocking(move || find_targets(&shared, &state)).await;
        let instances: BTreeSet<String> = targets
            .iter()
            .map(|target| target.instance.clone())
            .collect();
        let mut scheduled = targets;
        scheduled.retain(|target| target.policy.is_some());
        let missed = match archive {
            Some(archive) => match archive.known_backups().await {
                Ok(backups) => start_due(app, &archive, &backups, scheduled),
                Err(error) => {
                    all_missed(scheduled, &format!("the archive cannot be listed: {error}"))
                }
            },
            None => all_missed(scheduled, NO_ARCHIVE),
        };
        let mut state = app.archive.volumes.0.lock();
        state.missed = missed;
        state
            .first_seen
            .retain(|instance, _| instances.contains(instance));
        state.attempts.retain(|instance, (attempt, ..)| {
            attempt.problem.is_none() || instances.contains(instance)
        });
    }
}

fn all_missed(targets: Vec<Target>, reason: &str) -> Vec<(Target, String)> {
    Vec::from_iter(
        targets
            .into_iter()
            .map(|target| (target, reason.to_owned())),
    )
}

/// Starts the backups that are due and have their turn. Returns the missed ones.
fn start_due(
    app: &Arc<AppContext>,
    archive: &Arc<Archive>,
    backups: &[Arc<Backup>],
    targets: Vec<Target>,
) -> Vec<(Target, String)> {
    let mut newest: BTreeMap<&str, u64> = BTreeMap::new();
    for Backup { manifest, .. } in backups.iter().map(Arc::as_ref) {
        let time = newest.entry(&manifest.instance).or_default();
        *time = manifest.taken_at.max(*time);
    }
    let mut state = app.archive.volumes.0.lock();
    let due = targets.into_iter().filter_map(|target| {
        let first_seen = || {
            *state
                .first_seen
                .entry(target.instance.clone())
                .or_insert_with(now)
        };
        let since = newest
            .get(&*target.instance)
            .copied()
            .unwrap_or_else(first_seen);
        let due_at = target
            .policy
            .as_ref()?
            .next_after(since)
            .filter(|time| *time <= now())?;
        Some((due_at, target))
    });
    let (mut due, mut missed): (Vec<_>, _) = (due.collect(), Vec::new());
    due.sort_by_key(|(due_at, _)| *due_at);
    for (due_at, target) in due {
        let running = state
            .attempts
            .values()
            .filter(|(attempt, ..)| attempt.problem.is_none());
        let running: Vec<&String> = running.map(|(_, owner, _)| owner).collect();
        let has_turn = running.len() < MAX_RUNNING && !running.contains(&&target.owner);
        let last = state.attempts.get(&target.instance);
        let may_start =
            has_turn && last.is_none_or(|(.., began)| began.elapsed() >= RETRY_INTERVAL);
        let problem = match last {
            Some((attempt, ..)) => attempt.problem.clone(),
            None => (!has_turn && now() > due_at + GRACE_SECONDS)
                .then(|| "other backups have held it up for an hour".to_owned()),
        };
        missed.extend(problem.map(|problem| (target.clone(), problem)));
        if may_start {
            state.start(app, archive, target, None);
        }
    }
    missed
}

impl ScheduleState {
    /// Starts a backup, unless the instance has one running. Returns that attempt.
    fn start(
        &mut self,
        app: &Arc<AppContext>,
        archive: &Arc<Archive>,
        target: Target,
        slot: Option<Slot>,
    ) -> Attempt {
        if let Some((running, ..)) = self
            .attempts
            .get(&target.instance)
            .filter(|(attempt, ..)| attempt.problem.is_none())
        {
            return running.clone();
        }
        let attempt = Attempt {
            id: format!(
                "{}-{:04x}",
                Timestamp::now().strftime(layout::TIME_FORMAT),
                rand::random::<u16>()
            ),
            service: target.service.clone(),
            instance: target.instance.clone(),
            problem: None,
        };
        self.attempts.insert(
            target.instance.clone(),
            (attempt.clone(), target.owner.clone(), Instant::now()),
        );
        let (app, archive, id) = (app.clone(), archive.clone(), attempt.id.clone());
        tokio::spawn(async move {
            let (_slot, instance) = (slot, &target.instance);
            let outcome = volume_data::take(&app, &archive, &target, id).await;
            if outcome.is_ok()
                && let Err(error) = archive.prune(instance).await
            {
                tracing::warn!(instance, %error, "cannot delete older backups");
            }
            let mut state = app.archive.volumes.0.lock();
            match (outcome, state.attempts.get_mut(instance)) {
                (Err(error), Some((attempt, _, failed_at))) => {
                    (attempt.problem, *failed_at) = (Some(format!("{error:#}")), Instant::now());
                    tracing::error!(
                        instance,
                        error = attempt.problem,
                        "a backup of volumes has failed"
                    );
                }
                _ => {
                    state.attempts.remove(instance);
                    state
                        .missed
                        .retain(|(missed, _)| missed.instance != *instance);
                }
            }
        });
        attempt
    }
}

/// Handles [`VOLUME_BACKUPS_PATH`](tepui_archive::api::VOLUME_BACKUPS_PATH).
pub(in crate::api) async fn handle(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let RoutedRequest { parts, client, .. } = request;
    app.redirect_if_follower(&parts).await?;
    let archive = require(&app)?;
    let body = if matches!(parts.method, Method::POST | Method::DELETE) {
        // The route admits readers.
        let client = ClientIdentity::new(
            app.admit(Realm::ReadWrite, &parts.headers)?,
            &parts.extensions,
        );
        change(&app, &archive, &client, &parts).await?
    } else {
        respond::check_method(&parts.method, "GET")?;
        let _slot = app.reader_slot(client.principal.as_ref())?;
        // First, so that a backup that ends meanwhile is in one of the two.
        let attempts = Vec::from_iter(app.archive.volumes.0.lock().attempts.values().cloned());
        let attempts = attempts
            .into_iter()
            .filter(|(_, owner, _)| may_read(&app, &client, owner));
        let attempts = attempts.map(|(attempt, ..)| attempt).collect();
        let (mut backups, _) = archive.read_catalog().await.map_err(unavailable)?;
        backups.retain(|backup| may_read(&app, &client, &backup.owner));
        backups.sort_by_key(|backup| Reverse(backup.manifest.taken_at));
        let backups = backups
            .iter()
            .map(|backup| backup.manifest.clone())
            .collect();
        json!(VolumeBackups { backups, attempts })
    };
    Ok(ResponseOptions::from_request(&parts).json(body.to_string()))
}

async fn change(
    app: &Arc<AppContext>,
    archive: &Arc<Archive>,
    client: &ClientIdentity,
    parts: &Parts,
) -> Result<serde_json::Value, ApiError> {
    let (key, action) = if parts.method == Method::POST {
        ("instance", "BACK_UP volumes of")
    } else {
        ("id", "DELETE backup")
    };
    let name = param(parts, key)
        .ok_or_else(|| ApiError::bad_request(format!("expected the query '{key}=ID'\n")))?;
    let audit = PendingAuditRecord::new(client, format!("{action} {name}"));
    let result = if parts.method == Method::POST {
        start_now(app, archive, client, &name)
            .await
            .map(|attempt| json!(attempt))
    } else {
        delete(app, archive, client, &name)
            .await
            .map(|()| json!({}))
    };
    audit.finish(
        result
            .as_ref()
            .map(drop)
            .map_err(|error| error.message.trim_end()),
    );
    result
}

async fn start_now(
    app: &Arc<AppContext>,
    archive: &Arc<Archive>,
    client: &ClientIdentity,
    instance: &str,
) -> Result<Attempt, ApiError> {
    let (view, shared) = (app.snapshot().await?, app.clone());
    let mut targets = run_blocking(move || find_targets(&shared, view.state())).await;
    targets.retain(|target| target.instance == instance && may_read(app, client, &target.owner));
    targets.sort_by_key(|target| app.agent_relay.is_connected(&target.agent));
    let missing = || {
        ApiError::new(
            StatusCode::CONFLICT,
            format!("the instance {instance} has no volumes\n"),
        )
    };
    let target = targets.pop().ok_or_else(missing)?;
    // A new backup pushes out an old one.
    authorize_destroy(app, client, &target.volumes[0])?;
    let slot = app.session_slot(client)?;
    Ok(app
        .archive
        .volumes
        .0
        .lock()
        .start(app, archive, target, Some(slot)))
}

async fn delete(
    app: &AppContext,
    archive: &Archive,
    client: &ClientIdentity,
    id: &str,
) -> Result<(), ApiError> {
    let backup = archive.find_backup(app, client, id).await?;
    let owner = Some(backup.owner.as_str()).filter(|owner| team_of_unix_user(owner).is_some());
    authorize(app, client, Action::DestroyVolumes, owner)
        .map_err(|refusal| ApiError::new(StatusCode::FORBIDDEN, refusal.to_string()))?;
    archive.delete_backup(&backup).await.map_err(unavailable)
}
