//! The response bodies that the handlers write and the CLI reads.
//!
//! The server borrows from its state, and a client owns what it reads. The server may be of another
//! release, or Marathon itself: a missing key has its default value, an unknown key is ignored, and
//! states and reasons are strings. Clients read only the public fields.
//!
//! Keys are written in the order of the fields.

pub use super::summary::*;
pub use crate::{
    Version,
    command::{ReleasedInstance, ReleasedVolume},
    deployment::ActionKind,
    moves::{MovePhase, MoveStatus, MoveStep, MoveTarget, VolumeToCopy},
};

use super::{
    offers::UnusedOfferJson,
    response::AsString,
    serialize::{
        BracketedInstanceId, CheckResultJson, IpAddressJson, LocalVolumeJson,
        ReadinessResponseJson, StatsByVersionJson,
    },
};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::{borrow::Cow, collections::BTreeMap, sync::Arc};
use tepui_framework_machine::Timestamp;

/// The response of `/v2/apps` and `/tepui/v1/pods`.
#[derive(Serialize, Deserialize)]
pub struct AppListJson<Apps> {
    /// A sequence of [`AppJson`].
    pub apps: Apps,
}

/// The response of `/v2/apps/ID` and `/tepui/v1/pods/ID`.
#[derive(Serialize, Deserialize)]
pub struct SingleAppJson<App> {
    /// An [`AppJson`].
    pub app: App,
}

/// The response of `/v2/apps/ID/versions`.
#[derive(Serialize, Deserialize)]
pub struct VersionListJson {
    /// The stored versions. Marathon does not order them.
    pub versions: Vec<Version>,
}

/// An app, or a pod in the form of an app, with the status fields selected by `embed`.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct AppJson<'a, Definition = AppSummary> {
    /// The whole definition on the server, and its summary in a client.
    #[serde(flatten)]
    pub definition: Definition,
    /// Task counts by state and health.
    #[serde(flatten)]
    pub counts: Option<AppCountsJson>,
    /// The deployments in progress that affect it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deployments: Option<Vec<IdJson>>,
    /// One result for each instance that has been probed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub readiness_check_results: Option<Vec<ReadinessResultJson<'a>>>,
    /// One entry for each instance that has been launched.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tasks: Option<Vec<TaskJson<'a>>>,
    /// The most recent failure, which may be of an earlier version.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_task_failure: Option<LastFailureJson<'a>>,
    #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
    pub(super) tasks_stats: Option<StatsByVersionJson>,
    /// Tepui-specific: what its deployment waits for before it replaces instances.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub release: Option<ReleaseJson>,
    /// Tepui-specific: the images that its tasks run.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub images: Vec<RunningImageJson>,
    /// Tepui-specific: the problem and its remedy, if instances of one version run different images.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub image_warning: Option<String>,
}

/// An image that tasks of a service run.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RunningImageJson {
    /// Its name in their definition.
    pub image: String,
    /// What that name stood for on their agents.
    pub digest: String,
    /// Their IDs.
    pub tasks: Vec<String>,
}

/// What a service's deployment waits for.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ReleaseJson {
    /// `preDeploy`, `canary` or `resize`.
    pub phase: String,
    /// The deployment's ID.
    pub deployment: String,
    /// The same in words.
    pub text: String,
    /// The task of the `preDeploy` command, once it is launched.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub task: Option<String>,
    /// Set in the phase `canary`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub canary: Option<CanaryJson>,
}

/// The canaries of a service.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct CanaryJson {
    /// Tasks of this version or a later one are canaries.
    pub version: Version,
    /// The version that a rollback restores.
    pub stable_version: Version,
    /// The desired number of canaries.
    pub instances: u32,
    /// The number that are up.
    pub ready: u32,
    /// Their percentage of the balancers' requests.
    pub weight: u8,
    /// Whether they promote themselves.
    pub automatic: bool,
    /// The requests that they have had.
    pub requests: u64,
    /// How many of those failed.
    pub errors: u64,
    /// The requests of the other instances in the same time.
    pub stable_requests: u64,
    /// How many of those failed.
    pub stable_errors: u64,
}

/// The body of `/tepui/v1/restore/ID`.
#[derive(Serialize, Deserialize)]
pub struct RestoreJson {
    /// The released volumes, by the instance that had them.
    pub instances: Vec<ReleasedInstance>,
}

impl<'a> AppJson<'a> {
    /// Returns the ID of the app or pod.
    pub fn id(&self) -> &str {
        &self.definition.id
    }

    /// Returns whether this is a pod.
    pub fn is_pod(&self) -> bool {
        self.definition.pod.is_some()
    }

    /// Returns the task counts, which are zero if they are not embedded.
    pub fn counts(&self) -> AppCountsJson {
        self.counts.unwrap_or_default()
    }

    /// Returns the embedded deployments.
    pub fn deployments(&self) -> &[IdJson] {
        self.deployments.as_deref().unwrap_or_default()
    }

    /// Returns the embedded tasks.
    pub fn tasks(&self) -> &[TaskJson<'a>] {
        self.tasks.as_deref().unwrap_or_default()
    }
}

/// An object of which only the ID matters.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct IdJson {
    /// The ID of a deployment, app or pod.
    pub id: String,
}

/// The task counts of an app.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct AppCountsJson {
    /// Launched, but not running yet.
    pub tasks_staged: u32,
    /// Running, whatever their health.
    pub tasks_running: u32,
    /// Passing every health check that has a result.
    pub tasks_healthy: u32,
    /// Failing a health check.
    pub tasks_unhealthy: u32,
}

/// A task in Marathon's format, or an instance of a pod in the same form.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct TaskJson<'a> {
    #[serde(skip_deserializing)]
    pub(super) app_id: &'a str,
    /// A check without a result may be missing.
    pub health_check_results: Vec<HealthCheckResultJson<'a>>,
    #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
    pub(super) check_result: Option<CheckResultJson>,
    /// The agent's host name.
    pub host: Cow<'a, str>,
    /// The task ID. For a pod, that of the container that explains the instance's state best.
    pub id: String,
    #[serde(skip_deserializing)]
    pub(super) ip_addresses: Vec<IpAddressJson<'a>>,
    /// The host ports; empty once the task has ended.
    pub ports: Cow<'a, [u16]>,
    #[serde(skip_deserializing)]
    pub(super) service_ports: Arc<[u32]>,
    /// The agent's ID.
    pub slave_id: Cow<'a, str>,
    /// The Mesos state, such as `TASK_RUNNING`.
    pub state: Cow<'a, str>,
    /// When it was launched; `None` once it has ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub staged_at: Option<Timestamp>,
    /// When it began to run; `None` once it has ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub started_at: Option<Timestamp>,
    /// The version that it runs; `None` once it has ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<Version>,
    #[serde(skip_deserializing)]
    pub(super) local_volumes: Vec<LocalVolumeJson<'a>>,
    #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
    pub(super) region: Option<&'a str>,
    #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
    pub(super) zone: Option<&'a str>,
    #[serde(skip_deserializing)]
    pub(super) role: &'a str,
    /// Tepui-specific: the index in a stateful service.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub index: Option<u16>,
    /// The tasks of a pod's instance.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub containers: Vec<ContainerTaskJson<'a>>,
}

/// The task of one container of a pod.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ContainerTaskJson<'a> {
    /// The container's name.
    pub name: Cow<'a, str>,
    /// The task ID.
    pub id: String,
    /// The Mesos state, such as `TASK_RUNNING`.
    pub state: Cow<'a, str>,
    /// The result of its health check, if there is one.
    pub healthy: Option<bool>,
    #[serde(skip_deserializing)]
    pub(super) message: Option<&'a str>,
    /// Host ports by endpoint name.
    pub ports: Cow<'a, BTreeMap<String, u16>>,
}

/// The result of a health check.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct HealthCheckResultJson<'a> {
    /// Whether the check passes.
    pub alive: bool,
    #[serde(skip_deserializing)]
    pub(super) consecutive_failures: u32,
    #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
    pub(super) first_success: Option<Timestamp>,
    /// When it last failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_failure: Option<Timestamp>,
    #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
    pub(super) last_success: Option<Timestamp>,
    /// Why it last failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_failure_cause: Option<Cow<'a, str>>,
    #[serde(skip_deserializing)]
    pub(super) instance_id: Option<AsString<BracketedInstanceId<'a>>>,
}

/// The result of an instance's readiness check.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ReadinessResultJson<'a> {
    #[serde(skip_deserializing)]
    pub(super) name: &'a str,
    /// The task that was probed.
    pub task_id: String,
    /// Whether the check has passed.
    pub ready: bool,
    #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
    pub(super) last_response: Option<ReadinessResponseJson<'a>>,
}

/// An app's most recent task failure.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct LastFailureJson<'a> {
    #[serde(skip_deserializing)]
    pub(super) app_id: &'a str,
    /// The agent's host name.
    pub host: Cow<'a, str>,
    /// The message of the terminal status update.
    pub message: Cow<'a, str>,
    #[serde(skip_deserializing)]
    pub(super) state: &'a str,
    /// The task that failed.
    pub task_id: Cow<'a, str>,
    /// When it failed.
    pub timestamp: Timestamp,
    /// The version that it ran.
    pub version: Version,
    #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
    pub(super) slave_id: Option<&'a str>,
}

/// The response to a change that starts a deployment.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct DeploymentResultJson {
    /// The deployment's ID.
    pub deployment_id: String,
    /// The version that it deploys.
    pub version: Option<Version>,
}

/// A deployment as listed by `/v2/deployments`.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct DeploymentJson<'a> {
    /// The deployment's ID.
    pub id: String,
    /// The version that it deploys, which is also its creation time.
    pub version: Version,
    /// The apps that its steps act on.
    pub affected_apps: Vec<Cow<'a, str>>,
    /// The pods that its steps act on.
    pub affected_pods: Vec<Cow<'a, str>>,
    /// All steps, in order.
    pub steps: Vec<StepJson<'a>>,
    /// The actions of the current step.
    pub current_actions: Vec<ActionJson<'a>>,
    /// Counted from 1.
    pub current_step: usize,
    /// The number of steps.
    pub total_steps: usize,
}

/// One step of a deployment.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct StepJson<'a> {
    /// Actions that run in parallel.
    pub actions: Vec<ActionJson<'a>>,
}

/// One action of a deployment.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ActionJson<'a> {
    /// Its name, such as `ScaleApplication`.
    pub action: Cow<'a, str>,
    /// The app that it acts on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub app: Option<Cow<'a, str>>,
    /// The pod that it acts on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pod: Option<Cow<'a, str>>,
    /// Set in a deployment's current actions.
    #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
    pub(super) readiness_check_results: Option<Vec<ReadinessResultJson<'a>>>,
}

impl ActionJson<'_> {
    /// Returns `None` for an action that this release does not know.
    pub fn kind(&self) -> Option<ActionKind> {
        use ActionKind::{Restart, Scale, Start, Stop};
        let mut kinds = [Start, Scale, Restart, Stop].into_iter();
        kinds.find(|kind| self.action == kind.name() || self.action == kind.pod_name())
    }

    /// Returns the ID of the app or pod.
    pub fn service(&self) -> &str {
        self.pod
            .as_deref()
            .or(self.app.as_deref())
            .unwrap_or_default()
    }
}

/// The dry run of `/tepui/v1/definitions`. Other dry runs have only `steps`.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct PlanJson<'a> {
    /// The apps and pods that change.
    pub apps: Vec<ChangeJson>,
    /// The groups that change.
    pub groups: Vec<ChangeJson>,
    /// The steps of the deployment.
    pub steps: Vec<StepJson<'a>>,
}

/// A whole definition before and after a change.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ChangeJson {
    /// Null if it is created.
    pub from: Value,
    /// The ID of the app, pod or group.
    pub id: String,
    /// Null if it is deleted.
    pub to: Value,
}

/// The response of `/v2/queue`.
#[derive(Serialize, Deserialize)]
pub struct QueueJson<Items> {
    /// A sequence of [`QueueItemJson`].
    pub queue: Items,
}

/// An entry of the launch queue.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct QueueItemJson<'a, Definition = IdJson> {
    /// The number of instances waiting to be launched.
    pub count: u32,
    #[serde(skip_deserializing)]
    pub(super) role: &'a str,
    /// The restart backoff.
    pub delay: DelayJson,
    #[serde(skip_deserializing)]
    pub(super) since: Timestamp,
    /// What became of the offers so far.
    pub processed_offers_summary: OffersSummaryJson,
    /// Tepui-specific: the reason why the app cannot launch regardless of offers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub obstacle: Option<Cow<'a, str>>,
    /// Tepui-specific: the obstacle again, if it is that the app fits on no agent.
    #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
    pub(super) unplaceable: Option<&'a str>,
    /// The definition, if it is an app.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub app: Option<Definition>,
    /// The definition, if it is a pod.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pod: Option<Definition>,
    #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
    pub(super) last_unused_offers: Option<Vec<UnusedOfferJson<'a>>>,
}

/// The restart backoff of a queued app.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct DelayJson {
    /// Whole seconds until the backoff expires.
    pub time_left_seconds: i64,
    /// No backoff holds the launch back. Clients show such an app as waiting, not as delayed.
    #[serde(skip_deserializing)]
    pub(super) overdue: bool,
}

/// Offer statistics since the app entered the queue.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct OffersSummaryJson {
    /// The number of offers that were matched against the app.
    pub processed_offers_count: u32,
    #[serde(skip_deserializing)]
    pub(super) unused_offers_count: u32,
    #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
    pub(super) last_unused_offer_at: Option<Timestamp>,
    #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
    pub(super) last_used_offer_at: Option<Timestamp>,
    #[serde(skip_deserializing)]
    pub(super) reject_summary_last_offers: Vec<RejectStepJson>,
    /// Why those offers were declined.
    pub reject_summary_launch_attempt: Vec<RejectStepJson>,
}

/// One matching step: how many offers reached it and how many it declined.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RejectStepJson {
    /// Marathon's name for the mismatch, such as `InsufficientCpus`.
    pub reason: Cow<'static, str>,
    /// The number of offers with this mismatch.
    pub declined: u32,
    #[serde(skip_deserializing)]
    pub(super) processed: u32,
}

/// The response of `/tepui/v1/autoscale/ID`.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct AutoscaleStatusJson<'a> {
    /// Recent changes of the instance count, oldest first.
    pub decisions: Vec<DecisionJson<'a>>,
    #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
    pub(super) desired: Option<u32>,
    #[serde(skip_deserializing)]
    pub(super) instances: u32,
    /// The upper bound of the instance count.
    pub max: u32,
    #[serde(skip_deserializing)]
    pub(super) measurements: Vec<Value>,
    /// The lower bound of the instance count.
    pub min: u32,
    /// Explains the current instance count.
    pub reason: Cow<'a, str>,
}

/// A change of the instance count by autoscaling.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct DecisionJson<'a> {
    /// Seconds since the epoch.
    pub at: f64,
    /// The count before.
    pub from: u32,
    #[serde(skip_deserializing)]
    pub(super) text: &'a str,
    /// The count after.
    pub to: u32,
}

/// The response of `/tepui/v1/orphans`.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct OrphanListJson {
    /// Ordered by service.
    pub orphans: Vec<OrphanJson>,
}

/// An instance that exists on an agent, but not in the scheduler's records.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct OrphanJson {
    /// The ID of the service that it belonged to.
    pub service: String,
    /// The instance's ID.
    pub instance: String,
    /// The agent's ID.
    pub agent: String,
    /// The agent's host name.
    pub host: String,
    /// The IDs of its live tasks.
    pub tasks: Vec<String>,
    /// The persistence IDs of its volumes.
    pub volumes: Vec<String>,
}
