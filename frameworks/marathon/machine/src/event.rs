//! Events for subscribers of `/v2/events`.

use crate::{
    App, Deployment, DeploymentId, PathId, Version,
    command::RequestOrigin,
    definition::HealthCheck,
    deployment::DeploymentStep,
    instance::{Condition, Instance, InstanceId},
    state::ValueChange,
};
use std::sync::Arc;
use tepui_framework_machine::Timestamp;

/// An event with its timestamp. `api::events` serializes it in Marathon's format.
#[derive(Clone, Debug, PartialEq)]
pub struct TimestampedEvent {
    /// When the event occurred.
    pub timestamp: Timestamp,
    /// The event.
    pub event: MarathonEvent,
}

/// What a client has done to a pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PodChange {
    /// The pod is new.
    Created,
    /// The pod has a new version.
    Updated,
    /// The pod is removed.
    Deleted,
}

impl PodChange {
    /// Returns the kind of a change of a definition, or `None` if it is an app's.
    pub(crate) fn of(change: &ValueChange<App>) -> Option<PodChange> {
        let is_pod = |it: &Option<Arc<App>>| it.as_ref().is_some_and(|it| it.is_pod());
        match (is_pod(&change.from), is_pod(&change.to)) {
            (false, true) => Some(PodChange::Created),
            (true, true) => Some(PodChange::Updated),
            (true, false) => Some(PodChange::Deleted),
            (false, false) => None,
        }
    }
}

/// Scheduler events. Each variant is documented with its Marathon event type.
#[derive(Clone, Debug, PartialEq)]
pub enum MarathonEvent {
    /// `api_post_event`: a client created or updated this app.
    ApiPost(RequestOrigin, Arc<App>),
    /// `pod_created_event`, `pod_updated_event` or `pod_deleted_event`
    PodChanged(RequestOrigin, PodChange),
    /// `group_change_success`
    GroupChanged(PathId, Version),
    /// `group_change_failed`
    GroupChangeFailed(PathId, Version, String),
    /// `deployment_info`: this step is starting.
    DeploymentStepStarted(Arc<Deployment>, DeploymentStep),
    /// `deployment_step_success`
    DeploymentStepSucceeded(Arc<Deployment>, DeploymentStep),
    /// `deployment_success`
    DeploymentSucceeded(Arc<Deployment>),
    /// `deployment_failed`
    DeploymentFailed(Arc<Deployment>, String),
    /// `app_terminated_event`
    AppTerminated(PathId),
    /// `status_update_event`: the instance after the update, with the task's state and message.
    StatusUpdate(Arc<Instance>, &'static str, String),
    /// `status_update_event` for the container of a pod instance with this index.
    ContainerStatusUpdate(Arc<Instance>, &'static str, String, usize),
    /// `instance_changed_event`: the instance and the condition to report.
    InstanceChanged(Arc<Instance>, Condition),
    /// `instance_health_changed_event`
    InstanceHealthChanged(Arc<Instance>, Option<bool>),
    /// `failed_health_check_event`
    HealthCheckFailed(Arc<Instance>, HealthCheck),
    /// `health_status_changed_event`
    HealthStatusChanged(Arc<Instance>, bool),
    /// `add_health_check_event`
    HealthCheckAdded(PathId, Version, HealthCheck),
    /// `remove_health_check_event`
    HealthCheckRemoved(PathId),
    /// `unhealthy_instance_kill_event`
    UnhealthyInstanceKilled(Arc<Instance>, String),
    /// `unknown_instance_terminated_event`
    UnknownInstanceTerminated(InstanceId, Condition),
    /// `deployment_waits` (Tepui-specific): the deployment is queued behind these others, at the
    /// client's request.
    DeploymentQueued(DeploymentId, Vec<DeploymentId>),
}
