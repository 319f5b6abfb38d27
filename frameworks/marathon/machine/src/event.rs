//! What happened, for those who follow `/v2/events`.

use crate::{
    App, Deployment, DeploymentId, PathId, Version,
    command::Origin,
    definition::HealthCheck,
    deployment::Step,
    instance::{Condition, Instance, InstanceId},
};
use std::sync::Arc;
use tepui_driver_machine::Timestamp;

/// An event, with its time. `api::events` writes it as Marathon does.
#[derive(Clone, Debug, PartialEq)]
pub struct Note {
    /// When it happened.
    pub at: Timestamp,
    /// What happened.
    pub event: Event,
}

/// Kinds of events, by Marathon's names.
#[derive(Clone, Debug, PartialEq)]
pub enum Event {
    /// `api_post_event`: a client defined this app.
    Defined(Origin, Arc<App>),
    /// `group_change_success`
    GroupChanged(PathId, Version),
    /// `group_change_failed`
    GroupRefused(PathId, Version, String),
    /// `deployment_info`: this step begins.
    StepBegins(Arc<Deployment>, Step),
    /// `deployment_step_success`
    StepDone(Arc<Deployment>, Step),
    /// `deployment_success`
    Deployed(Arc<Deployment>),
    /// `deployment_failed`
    DeploymentFailed(Arc<Deployment>, String),
    /// `app_terminated_event`
    Terminated(PathId),
    /// `status_update_event`: of the instance as it is now, with the task's state and message.
    Status(Arc<Instance>, &'static str, String),
    /// `instance_changed_event`: with the condition to show.
    InstanceChanged(Arc<Instance>, Condition),
    /// `instance_health_changed_event`
    HealthChanged(Arc<Instance>, Option<bool>),
    /// `failed_health_check_event`
    CheckFailed(Arc<Instance>, HealthCheck),
    /// `health_status_changed_event`
    Alive(Arc<Instance>, bool),
    /// `add_health_check_event`
    CheckAdded(PathId, Version, HealthCheck),
    /// `remove_health_check_event`
    CheckRemoved(PathId),
    /// `unhealthy_instance_kill_event`
    UnhealthyKilled(Arc<Instance>, String),
    /// `unknown_instance_terminated_event`
    UnknownTerminated(InstanceId, Condition),
    /// Ours, `deployment_waits`: somebody asked to wait for these.
    Queued(DeploymentId, Vec<DeploymentId>),
}
