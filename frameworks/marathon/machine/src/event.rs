//! What happened, for those who follow `/v2/events`.

use crate::{
    App, Deployment, DeploymentId, PathId, Version,
    command::RequestOrigin,
    definition::HealthCheck,
    deployment::DeploymentStep,
    instance::{Condition, Instance, InstanceId},
};
use std::sync::Arc;
use tepui_driver_machine::Timestamp;

/// An event, with its time. `api::events` writes it as Marathon does.
#[derive(Clone, Debug, PartialEq)]
pub struct TimestampedEvent {
    /// When it happened.
    pub timestamp: Timestamp,
    /// What happened.
    pub event: MarathonEvent,
}

/// Kinds of events, by Marathon's names.
#[derive(Clone, Debug, PartialEq)]
pub enum MarathonEvent {
    /// `api_post_event`: a client defined this app.
    ApiPost(RequestOrigin, Arc<App>),
    /// `group_change_success`
    GroupChanged(PathId, Version),
    /// `group_change_failed`
    GroupChangeFailed(PathId, Version, String),
    /// `deployment_info`: this step begins.
    DeploymentStepStarted(Arc<Deployment>, DeploymentStep),
    /// `deployment_step_success`
    DeploymentStepSucceeded(Arc<Deployment>, DeploymentStep),
    /// `deployment_success`
    DeploymentSucceeded(Arc<Deployment>),
    /// `deployment_failed`
    DeploymentFailed(Arc<Deployment>, String),
    /// `app_terminated_event`
    AppTerminated(PathId),
    /// `status_update_event`: of the instance as it is now, with the task's state and message.
    StatusUpdate(Arc<Instance>, &'static str, String),
    /// `instance_changed_event`: with the condition to show.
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
    /// Ours, `deployment_waits`: somebody asked to wait for these.
    DeploymentQueued(DeploymentId, Vec<DeploymentId>),
}
