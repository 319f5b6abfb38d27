//! What the members of a team may see of the services, and what they may change. The team `shop`
//! owns the group `/shop` and the secrets `shop/…`.

use crate::{
    App, CommandRejection, Deployment, OrderedJson, PathId, Settings, State,
    command::RequestedChange,
    event::MarathonEvent,
    launch, shares,
    state::{RootGroupChanges, SchedulerView, VersionHistory},
};
use imbl::OrdMap;
use std::{borrow::Borrow, ops::Bound, sync::Arc};
use tepui_auth::teams::{Access, Denial, Level, Need, Team};
use tepui_framework_machine::{api::request::prefix_hint, shares::Tally};

impl From<Denial> for CommandRejection {
    fn from(denial: Denial) -> CommandRejection {
        CommandRejection::Forbidden(denial.to_string())
    }
}

/// Returns the team of a service or a secret.
pub(crate) fn team_of<'a>(access: &'a Access, path: &'a str) -> Option<(&'a str, &'a Team)> {
    access.team(|it| it.team_of_path(path))
}

fn need_on_service<'a>(access: &'a Access, path: &'a str, level: Level) -> Need<'a> {
    Need::on(team_of(access, path).map(|it| it.0), level)
}

/// Unlike a service of that name, the group `/shop` belongs to the team.
fn need_on_group<'a>(access: &'a Access, id: &'a PathId, level: Level) -> Need<'a> {
    let team = access.team(|it| it.team_of_role(id.as_str().trim_start_matches('/')));
    Need::on(team.map(|it| it.0), level)
}

/// Returns whether the caller may view a service.
pub fn can_view(access: &Access, id: &str) -> bool {
    access.has(need_on_service(access, id, Level::Viewer))
}

fn require_deployer(access: &Access, id: &str) -> Result<(), Denial> {
    require_change(access, id, need_on_service(access, id, Level::Deployer))
}

/// The denial of a name outside the caller's teams says how their names start.
fn require_change(access: &Access, id: &str, need: Need<'_>) -> Result<(), Denial> {
    if access.has(need) {
        return Ok(());
    }
    // The name of a secret has no leading slash.
    let root = if id.starts_with('/') { "/" } else { "" };
    let hint = prefix_hint(access, |team| format!("{root}{team}/"));
    access.require(need, format_args!("changing '{id}'{hint}"))
}

/// Checks a service or group before its change is computed, whose errors could describe it.
fn require_named(access: &Access, id: &PathId) -> Result<(), Denial> {
    let need = if id.is_root() {
        Need::Cluster(Level::Deployer)
    } else {
        need_on_group(access, id, Level::Deployer)
    };
    require_change(access, id.as_str(), need)
}

pub(crate) fn id_in(body: &OrderedJson, base: &PathId) -> Option<PathId> {
    Some(PathId::resolve(body.get("id")?.as_str()?, base))
}

/// Checks the objects that a command names. What it does to definitions is checked afterwards, by
/// [`authorize_changes`].
pub(crate) fn authorize_command(
    access: &Access,
    state: &State,
    change: &RequestedChange,
) -> Result<(), CommandRejection> {
    use RequestedChange::*;
    match change {
        _ if access.directory().is_none() => {}
        UpdateApp { app: id, .. }
        | UpdatePod { pod: id, .. }
        | Promote(id)
        | Move(id, _)
        | DeleteApp(id)
        | RestartApp(id)
        | ScalePod(id, _)
        | RestartPod(id)
        | DeletePod(id)
        | ResetDelay(id)
        | DiscardOrphans(id) => require_deployer(access, id.as_str())?,
        SetSecret(name, _) => require_deployer(access, name)?,
        RestoreVolumes(id, released) => {
            require_deployer(access, id.as_str())?;
            for it in released {
                let team = access.team(|directory| directory.team_of_role(&it.role));
                let need = Need::on(team.map(|it| it.0), Level::Deployer);
                access.require(
                    need,
                    format_args!("restoring volumes of role '{}'", it.role),
                )?;
            }
        }
        Kill { instances, .. } => {
            (instances.iter()).try_for_each(|it| require_deployer(access, it.app.as_str()))?
        }
        CancelDeployment(id) => {
            if let Some(deployment) = state.deployments.get(id) {
                require_changes(access, &deployment.changes)?;
                let mut restored = deployment.changes.apps.values().flat_map(|it| &it.from);
                let has_other_role =
                    |app: &App| team_of(access, app.id.as_str()).is_some_and(|it| app.role != it.0);
                if restored.any(|it| has_other_role(it)) {
                    let need = Need::Cluster(Level::Operator);
                    access.require(need, "restoring a service's role from before its team")?;
                }
            }
        }
        PatchGroup(id, _) | DeleteGroup(id) => require_named(access, id)?,
        CreateGroup(path, body) | UpdateGroup(path, body) => {
            require_named(access, &id_in(body, path).unwrap_or_else(|| path.clone()))?
        }
        CreateApp(body) | CreatePod(body) => {
            let id = id_in(body, &PathId::root());
            id.iter().try_for_each(|it| require_named(access, it))?
        }
        UpdateApps { apps: bodies, .. }
        | Apply {
            definitions: bodies,
            ..
        } => {
            let root = PathId::root();
            let mut ids = bodies.iter().map(|it| id_in(it, &root));
            ids.try_for_each(|it| require_named(access, it.as_ref().unwrap_or(&root)))?
        }
        // No client sends these.
        ReportDrained { .. }
        | ReportAgentFailures(_)
        | ReportMeasurements(_)
        | ReportTraffic(..) => {}
    }
    Ok(())
}

fn require_changes(access: &Access, changes: &RootGroupChanges) -> Result<(), Denial> {
    (changes.apps.keys()).try_for_each(|it| require_deployer(access, it.as_str()))?;
    // The first service of a cluster creates the root group.
    let groups = changes.groups.iter();
    let mut groups = groups.filter(|(id, it)| !id.is_root() || it.from.is_some());
    groups.try_for_each(|(id, _)| require_named(access, id))
}

/// Checks everything that a change does to the definitions, whichever route it came by.
pub(crate) fn authorize_changes(
    access: &Access,
    state: &State,
    settings: &Settings,
    changes: &RootGroupChanges,
) -> Result<(), CommandRejection> {
    if access.directory().is_none() {
        return Ok(());
    }
    require_changes(access, changes)?;
    for app in changes.apps.values().flat_map(|it| &it.to) {
        let Some((name, team)) = team_of(access, app.id.as_str()) else {
            continue;
        };
        let checked = match app.role == name {
            true => check_definition(access, (name, team), app, settings)
                .and_then(|()| check_service_ports(state, (name, team), app, settings)),
            // The cluster's operators can leave a service in the role that it had before.
            false if access.has(Need::Cluster(Level::Operator)) => Ok(()),
            false => Err(format!("role: expected '{name}', the role of its team")),
        };
        checked.map_err(|it| CommandRejection::Forbidden(format!("{}: {it}", app.id)))?;
    }
    shares::check_changes(access, state, settings, changes)
}

/// The masters see neither routes nor the names of secrets. They check the rest again at each launch.
fn check_definition(
    access: &Access,
    (name, team): (&str, &Team),
    app: &App,
    settings: &Settings,
) -> Result<(), String> {
    let is_own = |secret: &str| team_of(access, secret).is_some_and(|it| it.0 == name);
    let (tasks, executor) = launch::sample_tasks(app, settings, is_own).map_err(|it| {
        format!(
            "team '{name}' may use only the secrets '{name}/…', not '{}'",
            it.0
        )
    })?;
    for task in &tasks {
        team.check_task(name, task, executor.as_ref())?;
    }
    (app.routes.iter()).try_for_each(|it| team.check_hosts(name, &it.host))
}

/// Balancers listen on service ports, so a new one must not take another team's connections.
fn check_service_ports(
    state: &State,
    (name, team): (&str, &Team),
    app: &App,
    settings: &Settings,
) -> Result<(), String> {
    if team.root {
        return Ok(());
    }
    let has_port = |app: &App, port| app.service_ports().any(|it| it == port);
    let is_balanced = |app: &App| app.labels.keys().any(|it| it.starts_with("HAPROXY_"));
    let before = state.apps.get(&app.id);
    let before = before.filter(|it| is_balanced(it) || !is_balanced(app));
    let group = format!("/{name}/");
    for port in app.service_ports() {
        let others = state.apps.values();
        let mut others = others.filter(|it| !it.id.as_str().starts_with(&group));
        let is_assignable =
            u16::try_from(port).is_ok_and(|it| settings.service_ports.contains(&it));
        let problem = if before.is_some_and(|it| has_port(it, port)) {
            continue;
        } else if state.ports.contains(port) && others.any(|it| has_port(it, port)) {
            "belongs to a service outside the team"
        } else if is_balanced(app) && !is_assignable {
            "is outside the range that teams may open on balancers"
        } else {
            continue;
        };
        return Err(format!(
            "the service port {port} {problem}; use 0, which picks a free one"
        ));
    }
    Ok(())
}

/// Returns the entries whose keys start with one of the prefixes.
pub(crate) fn with_prefixes<K, V>(map: &OrdMap<K, V>, prefixes: &[String]) -> OrdMap<K, V>
where
    K: Borrow<str> + Clone + Ord,
    V: Clone,
{
    let entries = prefixes.iter().flat_map(|prefix| {
        let rest = map.range::<_, str>((Bound::Included(prefix.as_str()), Bound::Unbounded));
        rest.take_while(move |(key, _)| (*key).borrow().starts_with(prefix))
    });
    entries.map(|(key, it)| (key.clone(), it.clone())).collect()
}

fn filtered<K: Clone + Ord, V: Clone>(
    map: &OrdMap<K, V>,
    keep: impl Fn(&K, &V) -> bool,
) -> OrdMap<K, V> {
    let entries = map.iter().filter(|(key, it)| keep(key, it));
    entries.map(|(key, it)| (key.clone(), it.clone())).collect()
}

fn can_view_group(access: &Access, id: &PathId) -> bool {
    access.has(need_on_group(access, id, Level::Viewer))
}

/// A deployment is visible if all that it changes is.
fn can_view_deployment(access: &Access, deployment: &Deployment) -> bool {
    let (changes, affected) = (&deployment.changes, deployment.affected_apps());
    let mut groups = changes.groups.keys().filter(|it| !it.is_root());
    let mut apps = changes.apps.keys().chain(affected);
    apps.all(|it| can_view(access, it.as_str())) && groups.all(|it| can_view_group(access, it))
}

fn visible_changes(access: &Access, changes: &RootGroupChanges) -> Option<Arc<RootGroupChanges>> {
    let apps = changes
        .apps
        .iter()
        .filter(|it| can_view(access, it.0.as_str()));
    let groups = changes
        .groups
        .iter()
        .filter(|it| can_view_group(access, it.0));
    let visible = RootGroupChanges {
        apps: apps.map(|(id, it)| (id.clone(), it.clone())).collect(),
        groups: groups.map(|(id, it)| (id.clone(), it.clone())).collect(),
    };
    (!visible.apps.is_empty() || !visible.groups.is_empty()).then(|| Arc::new(visible))
}

/// Returns the view without what the caller may not see. Every field is named, so that a new one
/// must be considered here.
pub fn visible_view(access: &Access, view: SchedulerView) -> SchedulerView {
    let Some(teams) = access.visible_teams() else {
        return view;
    };
    let paths = Vec::from_iter(teams.iter().map(|it| format!("/{it}/")));
    let secrets = Vec::from_iter(teams.iter().map(|it| format!("{it}/")));
    let (state, is_visible) = (view.state, |id: &PathId| can_view(access, id.as_str()));
    let mut groups = with_prefixes(&state.groups, &paths);
    for id in teams
        .iter()
        .map(|it| PathId::root().join(it))
        .chain([PathId::root()])
    {
        groups.extend(state.groups.get(&id).map(|it| (id.clone(), it.clone())));
    }
    let changes = state.history.changes.iter();
    let changes =
        changes.filter_map(|(version, it)| Some((*version, visible_changes(access, it)?)));
    let kept_room = view.denied_kept_room.iter();
    SchedulerView {
        state: State {
            groups,
            apps: with_prefixes(&state.apps, &paths),
            // No response shows them.
            ports: state.ports.clone(),
            instance_count: state.instance_count,
            version: state.version,
            instances: with_prefixes(&state.instances, &paths),
            deployments: filtered(&state.deployments, |_, it| can_view_deployment(access, it)),
            failures: with_prefixes(&state.failures, &paths),
            history: VersionHistory {
                apps: with_prefixes(&state.history.apps, &paths),
                changes: changes.collect(),
            },
            releases: with_prefixes(&state.releases, &paths),
        },
        queue: with_prefixes(&view.queue, &paths),
        offers: filtered(&view.offers, |(role, _), _| teams.contains(&role.as_str())),
        match_context: view.match_context,
        // Only the entries of visible services are shown.
        rejected_roles: view.rejected_roles,
        launch_blocker: view.launch_blocker,
        denied_kept_room: kept_room.filter(|it| is_visible(it)).cloned().collect(),
        secrets: with_prefixes(&view.secrets, &secrets),
        framework_id: view.framework_id,
        settings: view.settings,
        autoscaling: with_prefixes(&view.autoscaling, &paths),
        autoscale_decisions: view.autoscale_decisions,
        orphans: filtered(&view.orphans, |id, _| is_visible(&id.app)),
        moves: with_prefixes(&view.moves, &paths),
        ended_moves: view.ended_moves,
        storage: Tally::default(),
    }
}

/// Returns whether the caller may receive an event.
pub fn can_view_event(access: &Access, event: &MarathonEvent) -> bool {
    use MarathonEvent::*;
    let id = match event {
        _ if access.has(Need::Cluster(Level::Viewer)) => return true,
        ApiPost(_, app) => &app.id,
        PodChanged(origin, _) => {
            let pod = origin.uri.strip_prefix("/v2/pods/").unwrap_or_default();
            return can_view(access, PathId::resolve(pod, &PathId::root()).as_str());
        }
        GroupChanged(id, _) | GroupChangeFailed(id, ..) => return can_view_group(access, id),
        DeploymentStepStarted(it, _)
        | DeploymentStepSucceeded(it, _)
        | DeploymentSucceeded(it)
        | DeploymentFailed(it, _) => return can_view_deployment(access, it),
        AppTerminated(id) | HealthCheckAdded(id, ..) | HealthCheckRemoved(id) => id,
        StatusUpdate(it, ..)
        | ContainerStatusUpdate(it, ..)
        | InstanceChanged(it, _)
        | InstanceHealthChanged(it, _)
        | HealthCheckFailed(it, _)
        | HealthStatusChanged(it, _)
        | UnhealthyInstanceKilled(it, _) => &it.id.app,
        UnknownInstanceTerminated(id, _) => &id.app,
        // It has only the random IDs of deployments.
        DeploymentQueued(..) => return true,
    };
    can_view(access, id.as_str())
}
