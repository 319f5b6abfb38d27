//! A new leadership: everything is made from the rows again.

use super::{
    Services,
    app_state::{Desk, Duty},
    ids::Ids,
    store::Touched,
    records::{self, bad, read},
    timers::{Timer, Timers},
};
use crate::{
    App, Deployment, DeploymentId, Instance, PathId, Settings, State, Version,
    command::Confidential,
    update::ServicePorts,
    instance::{Failure, Goal, InstanceId},
    state::{Change, Changes, Group},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use tepui_driver_machine::{BadRow, Moment, Output, Room, Row, offer_demand::Appetite, kill_queue::Kills};

/// Rows by their kind.
#[derive(Default)]
struct Sorted {
    definitions: Vec<Row>,
    apps: Vec<Row>,
    groups: Vec<Row>,
    changes: Vec<Row>,
    instances: Vec<Row>,
    deployments: Vec<Row>,
    progress: BTreeMap<String, Row>,
    failures: Vec<Row>,
    released: Vec<Row>,
    secrets: Vec<Row>,
}

impl Sorted {
    fn new(rows: Vec<Row>) -> Result<Sorted, BadRow> {
        let mut sorted = Sorted::default();
        for row in rows {
            let kind = row.name.split_once('/').map_or("", |(kind, _)| kind);
            match kind {
                "definitions" => sorted.definitions.push(row),
                "apps" => sorted.apps.push(row),
                "groups" => sorted.groups.push(row),
                "changes" => sorted.changes.push(row),
                "instances" => sorted.instances.push(row),
                "deployments" => sorted.deployments.push(row),
                "progress" => drop(sorted.progress.insert(after(&row, records::PROGRESS), row)),
                "failures" => sorted.failures.push(row),
                "released" => sorted.released.push(row),
                "secrets" => sorted.secrets.push(row),
                _ => return Err(bad(&row, "this version knows no such rows")),
            }
        }
        Ok(sorted)
    }
}

fn after(row: &Row, kind: &str) -> String {
    row.name[kind.len()..].to_owned()
}

pub(super) fn services(
    settings: Settings,
    rows: Vec<Row>,
    now: Moment,
    seed: u64,
) -> Result<Services, BadRow> {
    let room = Room::new(settings.state_quota, &rows);
    let sorted = Sorted::new(rows)?;
    let mut state = State::default();
    definitions(&mut state, &sorted)?;
    changes(&mut state, &sorted.changes)?;
    groups(&mut state, &sorted.groups)?;
    state.ports = ServicePorts::of(state.apps.values());
    instances(&mut state, &sorted.instances)?;
    deployments(&mut state, &sorted)?;
    for row in &sorted.failures {
        let failure: Failure = read::<records::FailureRow>(row)?.into();
        let id = PathId::new(&after(row, records::FAILURES));
        state.failures.insert(id, Arc::new(failure));
    }
    let under_way: BTreeSet<Version> = state.deployments.values().map(|it| it.version).collect();
    let changes = state.history.changes.keys().copied();
    let settled = changes.filter(|it| !under_way.contains(it)).collect();
    let secrets = sorted.secrets.iter();
    let secrets = secrets.map(|it| (after(it, records::SECRETS), Confidential(it.value.clone())));
    let (repeat, refusal) = (settings.revive_interval, settings.decline_duration);
    let mut services = Services {
        appetite: Appetite::new(repeat, refusal),
        kills: Kills::new(super::KILLS, settings.kill_retry),
        secrets: secrets.collect(),
        settings,
        state,
        desks: BTreeMap::new(),
        due: BTreeSet::new(),
        pending: BTreeMap::new(),
        ready: BTreeSet::new(),
        queue: imbl::OrdMap::new(),
        leftovers: super::orphaned_reservations::Leftovers::default(),
        session: super::task_reconciliation::Session::default(),
        hunger: super::launch_queue::Hunger::default(),
        roles: super::roles::Roles::default(),
        settled,
        timers: Timers::default(),
        ids: Ids::new(seed),
        room,
        is_held: false,
        now,
        effort: 0,
        touched: Touched::default(),
        out: Output::default(),
    };
    for row in &sorted.released {
        let id = after(row, records::RELEASED);
        let (id, _) =
            InstanceId::of_task(&id).ok_or_else(|| bad(row, "its name is no instance"))?;
        services.want_back(id, read(row)?);
    }
    services.resume();
    Ok(services)
}

/// Versions of apps, and which are wanted.
fn definitions(state: &mut State, sorted: &Sorted) -> Result<(), BadRow> {
    for row in &sorted.definitions {
        let app = crate::definition::from_row(&row.value).map_err(|it| bad(row, it))?;
        let versions = state.history.apps.entry(app.id.clone()).or_default();
        versions.insert(app.version, Arc::new(app));
    }
    for row in &sorted.apps {
        let id = PathId::new(&after(row, records::APPS));
        let records::WantedRow { version } = read(row)?;
        let app = definition(state, row, &id, version)?;
        state.apps.insert(id, app);
    }
    Ok(())
}

fn definition(state: &State, row: &Row, id: &PathId, version: Version) -> Result<Arc<App>, BadRow> {
    let known = state.history.apps.get(id).and_then(|it| it.get(&version));
    known
        .cloned()
        .ok_or_else(|| bad(row, format!("there is no version {version} of {id}")))
}

fn changes(state: &mut State, rows: &[Row]) -> Result<(), BadRow> {
    for row in rows {
        let version = after(row, records::CHANGES)
            .parse()
            .map_err(|it| bad(row, it))?;
        let found: records::ChangesRow = read(row)?;
        let mut changes = Changes::default();
        for (id, (from, to)) in found.apps {
            let app = |version: Option<Version>| {
                version
                    .map(|it| definition(state, row, &id, it))
                    .transpose()
            };
            let change = Change {
                from: app(from)?,
                to: app(to)?,
            };
            changes.apps.insert(id, change);
        }
        for (id, (from, to)) in found.groups {
            let group = |it: Option<records::GroupRow>| it.map(|it| Arc::new(Group::from(it)));
            let change = Change {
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

fn groups(state: &mut State, rows: &[Row]) -> Result<(), BadRow> {
    // The root is always there.
    state
        .groups
        .insert(PathId::root(), Arc::new(Group::default()));
    for row in rows {
        let group: records::GroupRow = read(row)?;
        let id = PathId::new(&after(row, records::GROUPS));
        state.groups.insert(id, Arc::new(group.into()));
    }
    Ok(())
}

fn instances(state: &mut State, rows: &[Row]) -> Result<(), BadRow> {
    for row in rows {
        let id = after(row, records::INSTANCES);
        let (id, _) =
            InstanceId::of_task(&id).ok_or_else(|| bad(row, "its name is no instance"))?;
        let found: records::InstanceRow = read(row)?;
        let app = definition(state, row, &id.app, found.version())?;
        let instance = Arc::new(found.instance(id.clone(), app));
        let all = state.instances.entry(id.app).or_default();
        all.insert(id.uuid, instance);
    }
    Ok(())
}

fn deployments(state: &mut State, sorted: &Sorted) -> Result<(), BadRow> {
    for row in &sorted.deployments {
        let name = after(row, records::DEPLOYMENTS);
        let id: DeploymentId = name.parse().map_err(|it| bad(row, it))?;
        let found: records::DeploymentRow = read(row)?;
        let changes = state.history.changes.get(&found.version);
        let changes = changes.ok_or_else(|| bad(row, "what it changes is not known"))?;
        let progress = sorted.progress.get(&name).map(read).transpose()?;
        let deployment = found.deployment(id, changes.clone(), progress);
        state.deployments.insert(id, Arc::new(deployment));
    }
    Ok(())
}

impl Services {
    /// Finds out what is to become of each app, and goes on with it.
    fn resume(&mut self) {
        let default = self.settings.role.clone();
        self.join(&default);
        let apps = self.state.apps.keys().chain(self.state.instances.keys());
        let apps: BTreeSet<PathId> = apps.cloned().collect();
        for id in apps {
            let (wanted, duty) = self.present(&id);
            self.set_duty(&id, wanted, duty, None);
            if let Some(desk) = self.desks.get_mut(&id) {
                desk.checked.extend(desk.app.as_ref().map(|it| it.version));
            }
        }
        let deployments = self.state.deployments.values().cloned();
        let mut deployments: Vec<Arc<Deployment>> = deployments.collect();
        deployments.sort_unstable_by_key(|it| it.version);
        for it in &deployments {
            for app in it.affected() {
                let desk = self.desks.entry(app.clone());
                let desk = desk.or_insert_with(|| Desk::new(None, Duty::Stop, &self.settings));
                desk.deployments.insert((it.version, it.id));
            }
        }
        // The oldest last: where others wait for it, it decides.
        for deployment in deployments.iter().rev() {
            self.resume_deployment(deployment);
        }
        let instances = self.state.instances.values().flat_map(|it| it.values());
        let instances: Vec<Arc<Instance>> = instances.cloned().collect();
        for instance in &instances {
            self.change_roles(None, Some(instance));
            self.resume_instance(instance);
        }
    }

    fn resume_deployment(&mut self, deployment: &Arc<Deployment>) {
        let is_under_way = deployment.waits_for.is_empty();
        for (index, step) in deployment.steps.iter().enumerate().rev() {
            for action in &step.actions {
                let change = deployment.changes.apps.get(&action.app);
                let Some(change) = change else { continue };
                if is_under_way && index == deployment.current {
                    let errand = self.resumed(deployment, action);
                    self.assign(deployment, action, errand);
                } else if !is_under_way || index > deployment.current {
                    // Not its turn yet: it is kept as it was.
                    let before = change.from.clone();
                    let duty = before.as_ref().map_or(0, |it| it.instances);
                    self.set_duty(&action.app, before, Duty::Keep(duty), None);
                    if let Some(desk) = self.desks.get_mut(&action.app) {
                        // What it was to be before may not have been reached either.
                        desk.duty = Duty::Keep(duty.max(desk.roster.staying()));
                    }
                }
            }
        }
        if is_under_way {
            if let Some(deadline) = deployment.deadline {
                let timer = Timer::Deployment(deployment.id);
                self.timers.set_wall(self.now, deadline, timer);
            }
            self.wait_for_step(deployment);
        }
    }

    fn resume_instance(&mut self, instance: &Instance) {
        if instance.condition.is_lost() {
            return self.watch(instance);
        }
        if !instance.condition.has_task() {
            return;
        }
        if instance.is_ending || instance.goal != Goal::Running {
            self.kill(instance);
        }
        if instance.started_at.is_none() {
            // It may run since nobody led, and the masters have to say so first.
            let (confirmed, _) = self.settings.launch_timeouts;
            let timer = Timer::Launch(instance.id.clone(), instance.incarnation);
            self.timers.set_after(self.now, confirmed, timer);
        }
    }
}
