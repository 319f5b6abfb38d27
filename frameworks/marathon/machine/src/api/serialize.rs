//! JSON forms of apps and tasks, serialized directly from the state without copying it.

use super::{
    alerts,
    embed::EmbedOptions,
    images,
    response::AsString,
    types::{
        AppCountsJson, AppJson, HealthCheckResultJson, IdJson, LastFailureJson,
        ReadinessResultJson, TaskJson,
    },
};
use crate::{
    App, DeploymentId, Instance, InstanceId, PathId, State, Version,
    instance::{Condition, LocalVolume, ReadinessResponse, TaskCheckResult, TaskFailure},
};
use serde::{Serialize, Serializer, ser::SerializeMap};
use std::{borrow::Cow, collections::BTreeMap, sync::Arc};
use tepui_framework_machine::Timestamp;
use tepui_model::id::Uuid;

/// The fields of an app, or those that a pod shares with apps.
pub(super) struct AppFields<'a>(&'a App);

impl Serialize for AppFields<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        self.0.serialize_fields(&mut map)?;
        map.end()
    }
}

/// Renders the apps of one response.
pub(super) struct AppRenderer<'a> {
    state: &'a State,
    embed: EmbedOptions,
    now: Timestamp,
    /// The active deployments that affect each app.
    deployments: BTreeMap<&'a PathId, Vec<DeploymentId>>,
}

impl<'a> AppRenderer<'a> {
    pub(super) fn new(state: &'a State, embed: EmbedOptions, now: Timestamp) -> AppRenderer<'a> {
        let mut deployments = BTreeMap::<_, Vec<_>>::new();
        for (id, deployment) in state.deployments.iter().filter(|_| embed.deployments) {
            for app in deployment.affected_apps() {
                deployments.entry(app).or_default().push(*id);
            }
        }
        AppRenderer {
            state,
            embed,
            now,
            deployments,
        }
    }

    /// Returns the JSON form of an app.
    pub(super) fn render(&self, app: &'a App) -> AppJson<'a, AppFields<'a>> {
        let embed = self.embed;
        let instances = || app_instances(self.state, &app.id);
        let deployments = || {
            let ids = self.deployments.get(&app.id);
            ids.into_iter()
                .flatten()
                .map(|id| IdJson { id: id.to_string() })
        };
        let failure = self.state.failures.get(&app.id);
        AppJson {
            definition: AppFields(app),
            counts: embed
                .counts
                .then(|| TaskCounts::from_instances(instances()).into()),
            deployments: embed.deployments.then(|| deployments().collect()),
            readiness_check_results: embed
                .readiness
                .then(|| readiness_results(app, instances()).collect()),
            tasks: embed.tasks.then(|| {
                let ports = service_ports(app);
                instances()
                    .filter_map(|it| TaskJson::new(it, &ports))
                    .collect()
            }),
            last_task_failure: failure
                .filter(|_| embed.last_task_failure)
                .map(|it| LastFailureJson::new(&app.id, it)),
            tasks_stats: embed
                .task_stats
                .then(|| StatsByVersionJson::new(app, instances(), self.now)),
            release: self.state.releases.get(&app.id).map(|it| (&**it).into()),
            images: if embed.images {
                images::list(self.state, &app.id)
            } else {
                Vec::new()
            },
            image_warning: (embed.images.then(|| alerts::of_images(self.state, app)))
                .and_then(|alert| Some(alert?.text)),
        }
    }
}

/// Returns the JSON form of a newly created app, which has no instances yet.
pub(super) fn created_app_json(app: &App, deployment: DeploymentId) -> impl Serialize {
    AppJson {
        definition: AppFields(app),
        counts: Some(TaskCounts::default().into()),
        deployments: Some(vec![IdJson {
            id: deployment.to_string(),
        }]),
        readiness_check_results: None,
        tasks: None,
        last_task_failure: None,
        tasks_stats: None,
        release: None,
        images: Vec::new(),
        image_warning: None,
    }
}

/// Returns all instances of an app.
pub(super) fn app_instances<'a>(
    state: &'a State,
    app: &PathId,
) -> impl Iterator<Item = &'a Instance> + use<'a> {
    let instances = state.instances.get(app);
    instances
        .into_iter()
        .flat_map(|it| it.values())
        .map(|it| &**it)
}

/// Returns an app's service ports (used by load balancers) in definition order.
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

impl<'a> TaskJson<'a> {
    /// Returns the instance's current or last task, or `None` if it has never been launched.
    pub(super) fn new(instance: &'a Instance, service_ports: &Arc<[u32]>) -> Option<TaskJson<'a>> {
        let placement = instance.location.as_deref();
        let placement = placement.filter(|_| instance.incarnation > 0)?;
        // A task that has ended is shown without ports, timestamps or version. An unreachable task
        // keeps them, even after it was replaced: it may still be serving.
        let is_active = instance.condition.has_task();
        let if_active = |it: Option<Timestamp>| it.filter(|_| is_active);
        let volumes = instance.reservation.iter().flat_map(|it| &it.volumes);
        Some(TaskJson {
            app_id: instance.id.app.as_str(),
            health_check_results: health_check_results(instance).collect(),
            check_result: instance.check.and_then(CheckResultJson::new),
            host: Cow::Borrowed(&placement.agent.hostname),
            id: instance.id.task_id(instance.incarnation),
            ip_addresses: instance
                .addresses
                .iter()
                .map(|it| IpAddressJson::new(it))
                .collect(),
            ports: Cow::Borrowed(if is_active { &placement.ports } else { &[] }),
            service_ports: service_ports.clone(),
            slave_id: Cow::Borrowed(&placement.agent_id),
            state: task_state(instance.condition).into(),
            staged_at: if_active(instance.staged_at),
            started_at: if_active(instance.started_at),
            version: if_active(Some(instance.app.version)),
            local_volumes: volumes
                .map(|it| LocalVolumeJson::new(&instance.id.app, it))
                .collect(),
            region: placement.agent.region.as_deref(),
            zone: placement.agent.zone.as_deref(),
            role: &instance.app.role,
            index: instance.id.index(),
            containers: Vec::new(),
        })
    }
}

/// An IP address of a task.
#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct IpAddressJson<'a> {
    ip_address: &'a str,
    protocol: &'static str,
}

impl IpAddressJson<'_> {
    pub(super) fn new(address: &str) -> IpAddressJson<'_> {
        IpAddressJson {
            ip_address: address,
            protocol: if address.contains(':') {
                "IPv6"
            } else {
                "IPv4"
            },
        }
    }
}

/// The result of the app's `check`, which is only reported and never acted on.
#[derive(Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum CheckResultJson {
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

impl CheckResultJson {
    /// Returns `None` if the check produced no status or exit code.
    fn new(result: TaskCheckResult) -> Option<CheckResultJson> {
        Some(match result {
            TaskCheckResult::Http(status) => CheckResultJson::Http {
                status_code: status?,
            },
            TaskCheckResult::Tcp(succeeded) => CheckResultJson::Tcp { succeeded },
            TaskCheckResult::Command(status) => CheckResultJson::Command { exit_code: status? },
        })
    }
}

/// A persistent volume of an instance.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct LocalVolumeJson<'a> {
    run_spec_id: &'a PathId,
    container_path: &'a str,
    uuid: AsString<Uuid>,
    persistence_id: String,
}

impl<'a> LocalVolumeJson<'a> {
    pub(super) fn new(app: &'a PathId, volume: &'a LocalVolume) -> LocalVolumeJson<'a> {
        LocalVolumeJson {
            run_spec_id: app,
            container_path: &volume.container_path,
            uuid: AsString(Uuid(volume.uuid.to_be_bytes())),
            persistence_id: volume.persistence_id(app),
        }
    }
}

/// An instance ID as Marathon prints it in health check results: `instance [ID]`.
#[derive(Clone, Copy, Debug)]
pub(super) struct BracketedInstanceId<'a>(&'a InstanceId);

impl std::fmt::Display for BracketedInstanceId<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "instance [{}]", self.0)
    }
}

/// Returns the results of an instance's health checks.
///
/// For a running instance, a plain (non-Mesos) check without a result is included as not alive.
/// This matches Marathon, which sees such checks fail during the grace period, and keeps load
/// balancers from routing to the task.
fn health_check_results(instance: &Instance) -> impl Iterator<Item = HealthCheckResultJson<'_>> {
    let is_running = instance.condition == Condition::Running;
    let checks = instance.app.health_checks.iter().zip(&instance.health);
    checks
        .filter(move |(check, it)| it.alive.is_some() || is_running && !check.is_mesos_check())
        .map(|(_, it)| HealthCheckResultJson {
            alive: it.alive == Some(true),
            consecutive_failures: it.consecutive_failures,
            first_success: it.first_success,
            last_failure: it.last_failure,
            last_success: it.last_success,
            last_failure_cause: it.last_failure_cause.as_deref().map(Cow::Borrowed),
            instance_id: Some(AsString(BracketedInstanceId(&instance.id))),
        })
}

/// The last HTTP response to a readiness check.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct ReadinessResponseJson<'a> {
    status: u16,
    content_type: &'a str,
    body: &'a str,
}

impl<'a> From<&'a ReadinessResponse> for ReadinessResponseJson<'a> {
    fn from(response: &'a ReadinessResponse) -> ReadinessResponseJson<'a> {
        ReadinessResponseJson {
            status: response.status,
            content_type: &response.content_type,
            body: &response.body,
        }
    }
}

/// Returns the readiness results of the instances that have been probed.
pub(super) fn readiness_results<'a>(
    app: &'a App,
    instances: impl Iterator<Item = &'a Instance>,
) -> impl Iterator<Item = ReadinessResultJson<'a>> {
    let check = app.readiness_checks.first();
    instances.filter_map(move |it| {
        let result = it.readiness.as_ref()?;
        Some(ReadinessResultJson {
            name: &check?.name,
            task_id: it.id.task_id(it.incarnation),
            ready: result.is_ready,
            last_response: result.response.as_ref().map(ReadinessResponseJson::from),
        })
    })
}

impl<'a> LastFailureJson<'a> {
    fn new(app: &'a PathId, failure: &'a TaskFailure) -> LastFailureJson<'a> {
        LastFailureJson {
            app_id: app.as_str(),
            host: Cow::Borrowed(&failure.host),
            message: Cow::Borrowed(&failure.message),
            state: &failure.state,
            task_id: Cow::Borrowed(&failure.task_id),
            timestamp: failure.failed_at,
            version: failure.version,
            slave_id: failure.agent_id.as_deref(),
        }
    }
}

/// Task counts by state and health.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct TaskCounts {
    pub(super) staged: u32,
    pub(super) running: u32,
    pub(super) healthy: u32,
    pub(super) unhealthy: u32,
}

impl TaskCounts {
    /// Counts tasks. A task without health checks, or without results yet, is neither healthy nor
    /// unhealthy.
    pub(super) fn from_instances<'a>(instances: impl Iterator<Item = &'a Instance>) -> TaskCounts {
        use Condition::{Provisioned, Running, Staging, Starting};
        let mut counts = TaskCounts::default();
        for instance in instances.filter(|it| it.condition.has_task()) {
            let condition = instance.condition;
            counts.running += u32::from(condition == Running);
            counts.staged += u32::from(matches!(condition, Provisioned | Staging | Starting));
            let mut results = instance.health.iter().filter_map(|it| it.alive).peekable();
            // The results of an unreachable task are only its last ones.
            if results.peek().is_some() && !condition.is_unreachable() {
                if results.all(|alive| alive) {
                    counts.healthy += 1;
                } else {
                    counts.unhealthy += 1;
                }
            }
        }
        counts
    }
}

impl From<TaskCounts> for AppCountsJson {
    fn from(counts: TaskCounts) -> AppCountsJson {
        AppCountsJson {
            tasks_staged: counts.staged,
            tasks_running: counts.running,
            tasks_healthy: counts.healthy,
            tasks_unhealthy: counts.unhealthy,
        }
    }
}

/// Task counts and ages, grouped by app version. Empty groups are omitted.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct StatsByVersionJson {
    #[serde(skip_serializing_if = "Option::is_none")]
    started_after_last_scaling: Option<StatsWrapperJson>,
    #[serde(skip_serializing_if = "Option::is_none")]
    with_latest_config: Option<StatsWrapperJson>,
    #[serde(skip_serializing_if = "Option::is_none")]
    with_outdated_config: Option<StatsWrapperJson>,
    #[serde(skip_serializing_if = "Option::is_none")]
    total_summary: Option<StatsWrapperJson>,
}

#[derive(Serialize)]
struct StatsWrapperJson {
    stats: TaskStatsJson,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct TaskStatsJson {
    counts: TaskCounts,
    #[serde(skip_serializing_if = "Option::is_none")]
    life_time: Option<LifeTimeJson>,
}

#[derive(Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
struct LifeTimeJson {
    average_seconds: f64,
    median_seconds: f64,
}

impl StatsByVersionJson {
    fn new<'a>(
        app: &App,
        instances: impl Iterator<Item = &'a Instance>,
        now: Timestamp,
    ) -> StatsByVersionJson {
        let instances: Vec<_> = instances.filter(|it| it.condition.has_task()).collect();
        let stats_for = |includes: &dyn Fn(Version) -> bool| {
            let selected: Vec<_> = instances
                .iter()
                .copied()
                .filter(|it| includes(it.app.version))
                .collect();
            let summary = TaskStatsJson {
                counts: TaskCounts::from_instances(selected.iter().copied()),
                life_time: LifeTimeJson::from_instances(&selected, now),
            };
            (!selected.is_empty()).then_some(StatsWrapperJson { stats: summary })
        };
        let info = app.version_info;
        StatsByVersionJson {
            started_after_last_scaling: stats_for(&|it| it >= info.scaled_at),
            with_latest_config: stats_for(&|it| it >= info.configured_at),
            with_outdated_config: stats_for(&|it| it < info.configured_at),
            total_summary: stats_for(&|_| true),
        }
    }
}

impl LifeTimeJson {
    /// Returns the average and median age of the started instances.
    fn from_instances(instances: &[&Instance], now: Timestamp) -> Option<LifeTimeJson> {
        let started = instances.iter().filter_map(|it| it.started_at);
        let mut ages: Vec<f64> = started.map(|it| now.since(it).as_secs_f64()).collect();
        ages.sort_by(f64::total_cmp);
        let (count, middle) = (ages.len(), ages.len() / 2);
        let upper = *ages.get(middle)?;
        Some(LifeTimeJson {
            average_seconds: ages.iter().sum::<f64>() / count as f64,
            median_seconds: match count % 2 {
                0 => f64::midpoint(ages[middle - 1], upper),
                _ => upper,
            },
        })
    }
}

/// Returns the Mesos task state for a condition.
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
