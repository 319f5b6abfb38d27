//! Recovery: rebuilds the scheduler from the stored records at the start of a leader term.

use super::{
    MarathonScheduler,
    app_state::{AppState, AppTarget},
    ids::UuidGenerator,
    records::{self, invalid_record, parse_record},
    store::PendingChanges,
    timers::{SchedulerTimer, TimerQueue},
};
use crate::{
    App, Deployment, DeploymentId, Instance, PathId, Settings, State, Version,
    command::SecretValue,
    instance::{InstanceId, TaskFailure},
    state::{Group, RootGroupChanges, ValueChange},
    update::ServicePorts,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tepui_framework_machine::{
    InvalidRecord, Now, SchedulerOutput, StorageQuota, StoredRecord, kill_queue::KillQueue,
    offer_demand::OfferDemand,
};

/// How long a new leader leaves unreachable instances as they are, so that the master can report a
/// suspected partition first.
const AGENT_REPORT_WAIT: Duration = Duration::from_secs(5);

/// Stored records, grouped by name prefix.
#[derive(Default)]
struct RecordsByKind {
    definitions: Vec<StoredRecord>,
    apps: Vec<StoredRecord>,
    groups: Vec<StoredRecord>,
    changes: Vec<StoredRecord>,
    instances: Vec<StoredRecord>,
    deployments: Vec<StoredRecord>,
    progress: BTreeMap<String, StoredRecord>,
    failures: Vec<StoredRecord>,
    released: Vec<StoredRecord>,
    secrets: Vec<StoredRecord>,
}

impl RecordsByKind {
    fn new(records: Vec<StoredRecord>) -> Result<RecordsByKind, InvalidRecord> {
        let mut by_kind = RecordsByKind::default();
        for record in records {
            let kind = record.name.split_once('/').map_or("", |(kind, _)| kind);
            match kind {
                "definitions" => by_kind.definitions.push(record),
                "apps" => by_kind.apps.push(record),
                "groups" => by_kind.groups.push(record),
                "changes" => by_kind.changes.push(record),
                "instances" => by_kind.instances.push(record),
                "deployments" => by_kind.deployments.push(record),
                "progress" => drop(
                    by_kind
                        .progress
                        .insert(name_suffix(&record, records::PROGRESS), record),
                ),
                "failures" => by_kind.failures.push(record),
                "released" => by_kind.released.push(record),
                // Follows from the deployments.
                "canaries" => {}
                "secrets" => by_kind.secrets.push(record),
                _ => {
                    return Err(invalid_record(
                        &record,
                        "unknown record kind for this Tepui version",
                    ));
                }
            }
        }
        Ok(by_kind)
    }
}

fn name_suffix(record: &StoredRecord, prefix: &str) -> String {
    record.name[prefix.len()..].to_owned()
}

pub(super) fn recover(
    settings: Settings,
    records: Vec<StoredRecord>,
    now: Now,
    seed: u64,
) -> Result<MarathonScheduler, InvalidRecord> {
    let storage_quota =
        StorageQuota::with_owners(settings.state_quota, &records, records::owner_of);
    let by_kind = RecordsByKind::new(records)?;
    let mut state = State::default();
    load_definitions(&mut state, &by_kind)?;
    load_changes(&mut state, &by_kind.changes)?;
    load_groups(&mut state, &by_kind.groups)?;
    state.instance_count = crate::state::count_instances(state.apps.values());
    state.ports = ServicePorts::from_apps(state.apps.values());
    load_instances(&mut state, &by_kind.instances)?;
    load_deployments(&mut state, &by_kind)?;
    for record in &by_kind.failures {
        let failure: TaskFailure = parse_record::<records::FailureRecord>(record)?.into();
        let id = PathId::new(&name_suffix(record, records::FAILURES));
        state.failures.insert(id, Arc::new(failure));
    }
    let active_versions: BTreeSet<Version> =
        state.deployments.values().map(|it| it.version).collect();
    let changes = state.history.changes.keys().copied();
    let prunable_versions = changes.filter(|it| !active_versions.contains(it)).collect();
    let secrets = by_kind.secrets.iter();
    let secrets = secrets.map(|it| {
        (
            name_suffix(it, records::SECRETS),
            SecretValue(it.value.clone()),
        )
    });
    let (revive_interval, decline_duration) = (settings.revive_interval, settings.decline_duration);
    let mut scheduler = MarathonScheduler {
        offer_demand: OfferDemand::new(revive_interval, decline_duration),
        kills: KillQueue::new(super::MAX_CONCURRENT_KILLS, settings.kill_retry_timeout),
        secrets: secrets.collect(),
        settings: Arc::new(settings),
        inherited_instances: (state.instances.values().flat_map(|it| it.values()))
            .map(|it| it.id.clone())
            .collect(),
        state,
        unconfirmed_reservations: BTreeMap::new(),
        catching_up: BTreeSet::new(),
        blocked: Default::default(),
        moves: BTreeMap::new(),
        ended_moves: Default::default(),
        directory: Arc::default(),
        app_states: BTreeMap::new(),
        dirty_apps: BTreeSet::new(),
        deployment_progress: BTreeMap::new(),
        completed_steps: BTreeSet::new(),
        queued_apps: imbl::OrdMap::new(),
        autoscaling: imbl::OrdMap::new(),
        autoscale_decisions: 0,
        orphaned_reservations: super::orphaned_reservations::OrphanedReservations::default(),
        orphans: imbl::OrdMap::new(),
        description_requests: super::orphans::DescriptionRequests::default(),
        failed_agents: super::failed_agents::FailedAgents::default(),
        freed_ports: BTreeMap::new(),
        reservation_changes: BTreeMap::new(),
        requests: Default::default(),
        kept_room: Default::default(),
        draining: super::connection_draining::ConnectionDraining::default(),
        departing_agents: super::departing_agents::DepartingAgents::default(),
        outdated_agents: super::outdated_agents::OutdatedAgents::default(),
        session: super::task_reconciliation::MasterSubscription::default(),
        launch_queue: super::launch_queue::LaunchQueue::default(),
        roles: super::roles::RoleRefCounts::default(),
        prunable_versions,
        timers: TimerQueue::default(),
        ids: UuidGenerator::new(seed),
        storage_quota,
        is_blocked_by_quota: false,
        now,
        clock_steady_since: now.monotonic,
        work_budget: 0,
        pending_changes: PendingChanges::default(),
        activity: Vec::new(),
        out: SchedulerOutput::default(),
    };
    for record in &by_kind.released {
        let id = name_suffix(record, records::RELEASED);
        let (id, _) = InstanceId::from_task_id(&id)
            .ok_or_else(|| invalid_record(record, "record name is not a valid instance ID"))?;
        scheduler.track_orphaned_reservation(id, parse_record(record)?);
    }
    scheduler.resume();
    Ok(scheduler)
}

/// Loads all app versions, and the current version of each app.
fn load_definitions(state: &mut State, by_kind: &RecordsByKind) -> Result<(), InvalidRecord> {
    for record in &by_kind.definitions {
        let app = crate::definition::from_record(&record.value)
            .map_err(|it| invalid_record(record, it))?;
        let versions = state.history.apps.entry(app.id.clone()).or_default();
        versions.insert(app.version, Arc::new(app));
    }
    for record in &by_kind.apps {
        let id = PathId::new(&name_suffix(record, records::APPS));
        let records::CurrentVersionRecord { version } = parse_record(record)?;
        let app = find_definition(state, record, &id, version)?;
        state.apps.insert(id, app);
    }
    Ok(())
}

fn find_definition(
    state: &State,
    record: &StoredRecord,
    id: &PathId,
    version: Version,
) -> Result<Arc<App>, InvalidRecord> {
    let known = state.history.apps.get(id).and_then(|it| it.get(&version));
    known.cloned().ok_or_else(|| {
        invalid_record(
            record,
            format!("version {version} of app {id} is not stored"),
        )
    })
}

fn load_changes(state: &mut State, records: &[StoredRecord]) -> Result<(), InvalidRecord> {
    for record in records {
        let version = name_suffix(record, records::CHANGES)
            .parse()
            .map_err(|it| invalid_record(record, it))?;
        let stored: records::ChangesRecord = parse_record(record)?;
        let mut changes = RootGroupChanges::default();
        for (id, (from, to)) in stored.apps {
            let app = |version: Option<Version>| {
                version
                    .map(|it| find_definition(state, record, &id, it))
                    .transpose()
            };
            let change = ValueChange {
                from: app(from)?,
                to: app(to)?,
            };
            changes.apps.insert(id, change);
        }
        for (id, (from, to)) in stored.groups {
            let group = |it: Option<records::GroupRecord>| it.map(|it| Arc::new(Group::from(it)));
            let change = ValueChange {
                from: group(from),
                to: group(to),
            };
            changes.groups.insert(id, change);
        }
        state.version = state.version.max(version);
        state.history.changes.insert(version, Arc::new(changes));
    }
    Ok(())
}

fn load_groups(state: &mut State, records: &[StoredRecord]) -> Result<(), InvalidRecord> {
    // The root group always exists.
    state
        .groups
        .insert(PathId::root(), Arc::new(Group::default()));
    for record in records {
        let group: records::GroupRecord = parse_record(record)?;
        let id = PathId::new(&name_suffix(record, records::GROUPS));
        state.groups.insert(id, Arc::new(group.into()));
    }
    Ok(())
}

fn load_instances(state: &mut State, records: &[StoredRecord]) -> Result<(), InvalidRecord> {
    for record in records {
        let id = name_suffix(record, records::INSTANCES);
        let (id, _) = InstanceId::from_task_id(&id)
            .ok_or_else(|| invalid_record(record, "record name is not a valid instance ID"))?;
        let stored: records::InstanceRecord = parse_record(record)?;
        let app = match id.app.pre_deploy_of() {
            None => find_definition(state, record, &id.app, stored.version())?,
            Some(service) => {
                let run =
                    find_definition(state, record, &service, stored.version())?.pre_deploy_run();
                Arc::new(run.ok_or_else(|| invalid_record(record, "its version has no preDeploy"))?)
            }
        };
        let instance = Arc::new(stored.into_instance(id.clone(), app));
        let app_instances = state.instances.entry(id.app).or_default();
        app_instances.insert(id.uuid, instance);
    }
    Ok(())
}

fn load_deployments(state: &mut State, by_kind: &RecordsByKind) -> Result<(), InvalidRecord> {
    for record in &by_kind.deployments {
        let name = name_suffix(record, records::DEPLOYMENTS);
        let id: DeploymentId = name.parse().map_err(|it| invalid_record(record, it))?;
        let stored: records::DeploymentRecord = parse_record(record)?;
        let changes = state.history.changes.get(&stored.version);
        let changes = changes.ok_or_else(|| {
            invalid_record(record, "the changes record of this deployment is missing")
        })?;
        let progress = by_kind.progress.get(&name).map(parse_record).transpose()?;
        let deployment = stored.into_deployment(id, changes.clone(), progress);
        state.deployments.insert(id, Arc::new(deployment));
    }
    Ok(())
}

impl MarathonScheduler {
    /// Restores each app's target, and resumes deployments, kills and timers.
    fn resume(&mut self) {
        let default_role = self.settings.role.clone();
        self.acquire_role(&default_role);
        let apps = self.state.apps.keys().chain(self.state.instances.keys());
        let apps: BTreeSet<PathId> = apps.cloned().collect();
        for id in apps {
            let (definition, target) = self.default_target(&id);
            self.set_app_target(&id, definition, target, None);
            if let Some(app_state) = self.app_states.get_mut(&id) {
                app_state
                    .announced_check_versions
                    .extend(app_state.app.as_ref().map(|it| it.version));
            }
        }
        let deployments = self.state.deployments.values().cloned();
        let mut deployments: Vec<Arc<Deployment>> = deployments.collect();
        deployments.sort_unstable_by_key(|it| it.version);
        for it in &deployments {
            for app in it.affected_apps() {
                let app_state = self.app_states.entry(app.clone());
                let app_state = app_state
                    .or_insert_with(|| AppState::new(None, AppTarget::Stop, &self.settings));
                app_state.deployments.insert((it.version, it.id));
            }
        }
        // Resume the oldest deployment last, so that its target overrides those of deployments
        // queued behind it.
        for deployment in deployments.iter().rev() {
            self.resume_deployment(deployment);
        }
        let instances = self.state.instances.values().flat_map(|it| it.values());
        let instances: Vec<Arc<Instance>> = instances.cloned().collect();
        for instance in &instances {
            self.update_role_refs(None, Some(instance));
            self.resume_instance(instance);
            self.resume_warm_up(instance);
        }
    }

    fn resume_deployment(&mut self, deployment: &Arc<Deployment>) {
        let has_started = deployment.waits_for.is_empty();
        for (index, step) in deployment.steps.iter().enumerate().rev() {
            for action in &step.actions {
                if has_started && index == deployment.current_step {
                    let active_action = self.recover_active_action(deployment, action);
                    self.assign_action(deployment, action, active_action);
                } else if !has_started || index > deployment.current_step {
                    // The app's step has not started, so the app keeps its previous definition.
                    let before = self.baseline(deployment, &action.app);
                    let count = before.as_ref().map_or(0, |it| it.instances);
                    self.set_app_target(&action.app, before, AppTarget::Maintain(count), None);
                    if let Some(app_state) = self.app_states.get_mut(&action.app) {
                        // The previous target may not have been reached either, so keep any extra
                        // instances.
                        app_state.target =
                            AppTarget::Maintain(count.max(app_state.instance_index.active_count()));
                    }
                }
            }
        }
        if has_started {
            if let Some(deadline) = deployment.deadline {
                let timer = SchedulerTimer::DeploymentDeadline(deployment.id);
                self.timers.set_at_wall_time(self.now, deadline, timer);
            }
            self.track_step(deployment);
        }
    }

    fn resume_instance(&mut self, instance: &Instance) {
        self.track_restore(instance);
        if instance.is_reservation_unconfirmed() {
            self.await_volumes(&instance.id);
        }
        if instance.condition.is_unreachable() {
            let timer = SchedulerTimer::Unreachable(instance.id.clone());
            return self.timers.set_after(self.now, AGENT_REPORT_WAIT, timer);
        }
        if !instance.condition.has_task() {
            return;
        }
        if instance.should_stop() {
            self.kill_task(instance);
        }
        if instance.started_at.is_none() {
            // The task may have started while there was no leader. Give the master time to report
            // that before timing out.
            let (confirm_timeout, _) = self.settings.launch_timeouts;
            let timer = SchedulerTimer::LaunchTimeout(instance.id.clone(), instance.incarnation);
            self.timers.set_after(self.now, confirm_timeout, timer);
        }
    }
}
