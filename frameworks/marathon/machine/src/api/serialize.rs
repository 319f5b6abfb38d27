//! Apps and tasks as clients see them, written from the view without a copy.

use super::{
    response::{Text, Under},
    embed::Embed,
};
use crate::{
    App, DeploymentId, Instance, InstanceId, PathId, State, Version,
    instance::{Condition, Failure, Found, LocalVolume, Response},
};
use serde::Serialize;
use std::{collections::BTreeMap, sync::Arc};
use tepui_driver_machine::Timestamp;
use tepui_model::id::Uuid;

/// An app with what was asked for.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct AppInfo<'a> {
    #[serde(flatten)]
    app: &'a App,
    #[serde(flatten)]
    counts: Option<Totals>,
    #[serde(skip_serializing_if = "Option::is_none")]
    deployments: Option<Vec<Under<Text<DeploymentId>>>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    readiness_check_results: Option<Vec<Readiness<'a>>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    tasks: Option<Vec<Task<'a>>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    last_task_failure: Option<LastFailure<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    tasks_stats: Option<Stats>,
}

/// Writes the apps of one answer.
pub(super) struct Apps<'a> {
    state: &'a State,
    embed: Embed,
    now: Timestamp,
    /// Deployments that touch each app.
    deployments: BTreeMap<&'a PathId, Vec<DeploymentId>>,
}

impl<'a> Apps<'a> {
    pub(super) fn new(state: &'a State, embed: Embed, now: Timestamp) -> Apps<'a> {
        let mut deployments = BTreeMap::<_, Vec<_>>::new();
        for (id, deployment) in state.deployments.iter().filter(|_| embed.deployments) {
            for app in deployment.affected() {
                deployments.entry(app).or_default().push(*id);
            }
        }
        Apps {
            state,
            embed,
            now,
            deployments,
        }
    }

    /// One of them.
    pub(super) fn info(&self, app: &'a App) -> AppInfo<'a> {
        let embed = self.embed;
        let instances = || instances(self.state, &app.id);
        let deployments = || {
            let ids = self.deployments.get(&app.id);
            ids.into_iter().flatten().map(|id| Under("id", Text(*id)))
        };
        let failure = self.state.failures.get(&app.id);
        AppInfo {
            app,
            counts: embed.counts.then(|| Counts::of(instances()).into()),
            deployments: embed.deployments.then(|| deployments().collect()),
            readiness_check_results: embed
                .readiness
                .then(|| readiness(app, instances()).collect()),
            tasks: embed.tasks.then(|| {
                let ports = service_ports(app);
                instances().filter_map(|it| Task::new(it, &ports)).collect()
            }),
            last_task_failure: failure
                .filter(|_| embed.last_task_failure)
                .map(|it| LastFailure::new(&app.id, it)),
            tasks_stats: embed
                .task_stats
                .then(|| Stats::of(app, instances(), self.now)),
        }
    }
}

/// A new app, before anything of it runs.
pub(super) fn created(app: &App, deployment: DeploymentId) -> impl Serialize {
    AppInfo {
        app,
        counts: Some(Counts::default().into()),
        deployments: Some(vec![Under("id", Text(deployment))]),
        readiness_check_results: None,
        tasks: None,
        last_task_failure: None,
        tasks_stats: None,
    }
}

/// All instances of an app.
pub(super) fn instances<'a>(
    state: &'a State,
    app: &PathId,
) -> impl Iterator<Item = &'a Instance> + use<'a> {
    let found = state.instances.get(app);
    found.into_iter().flat_map(|it| it.values()).map(|it| &**it)
}

/// Ports for load balancers, in the order of the definition.
pub(super) fn service_ports(app: &App) -> Arc<[u32]> {
    let mapped = app
        .container
        .as_ref()
        .and_then(|it| it.port_mappings.as_ref());
    let mapped = mapped.into_iter().flatten();
    let mapped = mapped.map(|it| u32::from(it.service_port));
    let defined = app.port_definitions.iter().flatten().map(|it| it.port);
    defined.chain(mapped).collect()
}

/// A task.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Task<'a> {
    app_id: &'a PathId,
    health_check_results: Vec<Checked<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    check_result: Option<CheckResult>,
    host: &'a str,
    id: Text<TaskId<'a>>,
    ip_addresses: Vec<Address<'a>>,
    ports: &'a [u16],
    service_ports: Arc<[u32]>,
    slave_id: &'a str,
    state: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    staged_at: Option<Timestamp>,
    #[serde(skip_serializing_if = "Option::is_none")]
    started_at: Option<Timestamp>,
    #[serde(skip_serializing_if = "Option::is_none")]
    version: Option<Version>,
    local_volumes: Vec<VolumeId<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    region: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    zone: Option<&'a str>,
    role: &'a str,
}

impl<'a> Task<'a> {
    /// The task that an instance has or had last, if there was one.
    pub(super) fn new(instance: &'a Instance, service_ports: &Arc<[u32]>) -> Option<Task<'a>> {
        let place = instance.place.as_deref();
        let place = place.filter(|_| instance.incarnation > 0)?;
        // Of one that has ended there is no more to say than how.
        let is_active = is_active(instance.condition);
        let active = |it: Option<Timestamp>| it.filter(|_| is_active);
        let reserved = instance.reservation.iter().flat_map(|it| &it.volumes);
        Some(Task {
            app_id: &instance.id.app,
            health_check_results: health(instance).collect(),
            check_result: instance.check.and_then(CheckResult::new),
            host: &place.agent.hostname,
            id: Text(TaskId(&instance.id, instance.incarnation)),
            ip_addresses: instance
                .addresses
                .iter()
                .map(|it| Address::new(it))
                .collect(),
            ports: if is_active { &place.ports } else { &[] },
            service_ports: service_ports.clone(),
            slave_id: &place.agent_id,
            state: task_state(instance.condition),
            staged_at: active(instance.staged_at),
            started_at: active(instance.started_at),
            version: active(Some(instance.app.version)),
            local_volumes: reserved
                .map(|it| VolumeId::new(&instance.id.app, it))
                .collect(),
            region: place.agent.region.as_deref(),
            zone: place.agent.zone.as_deref(),
            role: &instance.app.role,
        })
    }
}

/// The id of an instance's nth task.
#[derive(Clone, Copy, Debug)]
pub(super) struct TaskId<'a>(pub(super) &'a InstanceId, pub(super) u32);

impl std::fmt::Display for TaskId<'_> {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(to, "{}._app.{}", self.0, self.1)
    }
}

/// An address of a task.
#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Address<'a> {
    ip_address: &'a str,
    protocol: &'static str,
}

impl Address<'_> {
    pub(super) fn new(address: &str) -> Address<'_> {
        Address {
            ip_address: address,
            protocol: if address.contains(':') {
                "IPv6"
            } else {
                "IPv4"
            },
        }
    }
}

/// What the check that is only reported has found.
#[derive(Serialize)]
#[serde(rename_all = "lowercase")]
enum CheckResult {
    #[serde(rename_all = "camelCase")]
    Http {
        status_code: u16,
    },
    Tcp {
        succeeded: bool,
    },
    #[serde(rename_all = "camelCase")]
    Command {
        exit_code: i32,
    },
}

impl CheckResult {
    /// Nothing of one that had no answer.
    fn new(found: Found) -> Option<CheckResult> {
        Some(match found {
            Found::Http(status) => CheckResult::Http {
                status_code: status?,
            },
            Found::Tcp(succeeded) => CheckResult::Tcp { succeeded },
            Found::Command(status) => CheckResult::Command { exit_code: status? },
        })
    }
}

/// A persistent volume of an instance.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct VolumeId<'a> {
    run_spec_id: &'a PathId,
    container_path: &'a str,
    uuid: Text<Uuid>,
    persistence_id: String,
}

impl<'a> VolumeId<'a> {
    fn new(app: &'a PathId, volume: &'a LocalVolume) -> VolumeId<'a> {
        VolumeId {
            run_spec_id: app,
            container_path: &volume.container_path,
            uuid: Text(Uuid(volume.uuid.to_be_bytes())),
            persistence_id: volume.persistence_id(app),
        }
    }
}

/// What a health check says.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Checked<'a> {
    alive: bool,
    consecutive_failures: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    first_success: Option<Timestamp>,
    #[serde(skip_serializing_if = "Option::is_none")]
    last_failure: Option<Timestamp>,
    #[serde(skip_serializing_if = "Option::is_none")]
    last_success: Option<Timestamp>,
    #[serde(skip_serializing_if = "Option::is_none")]
    last_failure_cause: Option<&'a str>,
    instance_id: Text<&'a InstanceId>,
}

/// Checks that have said something, and those of which Marathon would know that they have failed before they may: load
/// balancers send nobody to a task with such a one.
fn health(instance: &Instance) -> impl Iterator<Item = Checked<'_>> {
    let is_running = instance.condition == Condition::Running;
    let checks = instance.app.health_checks.iter().zip(&instance.health);
    checks
        .filter(move |(check, it)| it.alive.is_some() || is_running && !check.is_of_mesos())
        .map(|(_, it)| Checked {
            alive: it.alive == Some(true),
            consecutive_failures: it.failures,
            first_success: it.first_success,
            last_failure: it.last_failure,
            last_success: it.last_success,
            last_failure_cause: it.cause.as_deref(),
            instance_id: Text(&instance.id),
        })
}

/// What the readiness check of an instance says.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Readiness<'a> {
    name: &'a str,
    task_id: Text<TaskId<'a>>,
    ready: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    last_response: Option<Answered<'a>>,
}

/// The last answer to it.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Answered<'a> {
    status: u16,
    content_type: &'a str,
    body: &'a str,
}

impl<'a> From<&'a Response> for Answered<'a> {
    fn from(response: &'a Response) -> Answered<'a> {
        Answered {
            status: response.status,
            content_type: &response.content_type,
            body: &response.body,
        }
    }
}

/// Of those that have been asked.
pub(super) fn readiness<'a>(
    app: &'a App,
    instances: impl Iterator<Item = &'a Instance>,
) -> impl Iterator<Item = Readiness<'a>> {
    let check = app.readiness_checks.first();
    instances.filter_map(move |it| {
        let said = it.readiness.as_ref()?;
        Some(Readiness {
            name: &check?.name,
            task_id: Text(TaskId(&it.id, it.incarnation)),
            ready: said.is_ready,
            last_response: said.response.as_ref().map(Answered::from),
        })
    })
}

/// How the last failed task of an app has ended.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct LastFailure<'a> {
    app_id: &'a PathId,
    host: &'a str,
    message: &'a str,
    state: &'a str,
    task_id: &'a str,
    timestamp: Timestamp,
    version: Version,
    #[serde(skip_serializing_if = "Option::is_none")]
    slave_id: Option<&'a str>,
}

impl<'a> LastFailure<'a> {
    fn new(app: &'a PathId, failure: &'a Failure) -> LastFailure<'a> {
        LastFailure {
            app_id: app,
            host: &failure.host,
            message: &failure.message,
            state: &failure.state,
            task_id: &failure.task_id,
            timestamp: failure.at,
            version: failure.version,
            slave_id: failure.agent_id.as_deref(),
        }
    }
}

/// How many tasks are what.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct Counts {
    pub(super) staged: u32,
    pub(super) running: u32,
    pub(super) healthy: u32,
    pub(super) unhealthy: u32,
}

impl Counts {
    /// A task without health checks, or whose checks have said nothing yet, is neither healthy nor
    /// unhealthy.
    pub(super) fn of<'a>(instances: impl Iterator<Item = &'a Instance>) -> Counts {
        use Condition::{Provisioned, Running, Staging, Starting};
        let mut counts = Counts::default();
        for instance in instances.filter(|it| it.condition.has_task()) {
            let condition = instance.condition;
            counts.running += u32::from(condition == Running);
            counts.staged += u32::from(matches!(condition, Provisioned | Staging | Starting));
            let mut said = instance.health.iter().filter_map(|it| it.alive).peekable();
            if said.peek().is_some() {
                match said.all(|alive| alive) {
                    true => counts.healthy += 1,
                    false => counts.unhealthy += 1,
                }
            }
        }
        counts
    }
}

/// The same as fields of an app.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Totals {
    tasks_staged: u32,
    tasks_running: u32,
    tasks_healthy: u32,
    tasks_unhealthy: u32,
}

impl From<Counts> for Totals {
    fn from(counts: Counts) -> Totals {
        Totals {
            tasks_staged: counts.staged,
            tasks_running: counts.running,
            tasks_healthy: counts.healthy,
            tasks_unhealthy: counts.unhealthy,
        }
    }
}

/// Counts and ages of tasks by their version. What has none is left out.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Stats {
    #[serde(skip_serializing_if = "Option::is_none")]
    started_after_last_scaling: Option<StatsOf>,
    #[serde(skip_serializing_if = "Option::is_none")]
    with_latest_config: Option<StatsOf>,
    #[serde(skip_serializing_if = "Option::is_none")]
    with_outdated_config: Option<StatsOf>,
    #[serde(skip_serializing_if = "Option::is_none")]
    total_summary: Option<StatsOf>,
}

#[derive(Serialize)]
struct StatsOf {
    stats: Summary,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Summary {
    counts: Counts,
    #[serde(skip_serializing_if = "Option::is_none")]
    life_time: Option<LifeTime>,
}

#[derive(Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
struct LifeTime {
    average_seconds: f64,
    median_seconds: f64,
}

impl Stats {
    fn of<'a>(app: &App, instances: impl Iterator<Item = &'a Instance>, now: Timestamp) -> Stats {
        let instances: Vec<_> = instances.filter(|it| it.condition.has_task()).collect();
        let among = |takes: &dyn Fn(Version) -> bool| {
            let some: Vec<_> = instances
                .iter()
                .copied()
                .filter(|it| takes(it.app.version))
                .collect();
            let summary = Summary {
                counts: Counts::of(some.iter().copied()),
                life_time: LifeTime::of(&some, now),
            };
            (!some.is_empty()).then_some(StatsOf { stats: summary })
        };
        let info = app.version_info;
        Stats {
            started_after_last_scaling: among(&|it| it >= info.scaled_at),
            with_latest_config: among(&|it| it >= info.configured_at),
            with_outdated_config: among(&|it| it < info.configured_at),
            total_summary: among(&|_| true),
        }
    }
}

impl LifeTime {
    /// Of those that have started.
    fn of(instances: &[&Instance], now: Timestamp) -> Option<LifeTime> {
        let started = instances.iter().filter_map(|it| it.started_at);
        let mut ages: Vec<f64> = started.map(|it| now.since(it).as_secs_f64()).collect();
        ages.sort_by(f64::total_cmp);
        let (count, middle) = (ages.len(), ages.len() / 2);
        let upper = *ages.get(middle)?;
        Some(LifeTime {
            average_seconds: ages.iter().sum::<f64>() / count as f64,
            median_seconds: match count % 2 {
                0 => f64::midpoint(ages[middle - 1], upper),
                _ => upper,
            },
        })
    }
}

/// Whether a task of this condition may still do something, as far as is known.
fn is_active(condition: Condition) -> bool {
    condition.has_task() && condition != Condition::UnreachableInactive
}

/// In Mesos' words.
pub(super) fn task_state(condition: Condition) -> &'static str {
    match condition {
        Condition::Scheduled | Condition::Provisioned | Condition::Staging => "TASK_STAGING",
        Condition::Starting => "TASK_STARTING",
        Condition::Running => "TASK_RUNNING",
        Condition::Killing => "TASK_KILLING",
        Condition::Unreachable | Condition::UnreachableInactive => "TASK_UNREACHABLE",
        Condition::Finished => "TASK_FINISHED",
        Condition::Failed => "TASK_FAILED",
        Condition::Killed => "TASK_KILLED",
        Condition::Error => "TASK_ERROR",
        Condition::Gone => "TASK_GONE",
        Condition::Dropped => "TASK_DROPPED",
        Condition::Unknown => "TASK_UNKNOWN",
    }
}
