//! Deployments: the steps that take apps from their old definitions to new ones.

use crate::{PathId, Version, state::RootGroupChanges};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    str::FromStr,
    sync::Arc,
};
use tepui_framework_machine::Timestamp;
use tepui_model::id::Uuid;

/// The ID of a deployment: a UUID, as an integer.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DeploymentId(pub u128);

impl fmt::Display for DeploymentId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&Uuid(self.0.to_be_bytes()), f)
    }
}

/// Error for a string that is not a valid deployment ID.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("'{0}' is not a valid UUID")]
pub struct InvalidDeploymentId(pub String);

impl FromStr for DeploymentId {
    type Err = InvalidDeploymentId;

    fn from_str(text: &str) -> Result<DeploymentId, InvalidDeploymentId> {
        let uuid = Uuid::parse(text).ok_or_else(|| InvalidDeploymentId(text.to_owned()))?;
        Ok(DeploymentId(u128::from_be_bytes(*uuid.as_bytes())))
    }
}

impl Serialize for DeploymentId {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for DeploymentId {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<DeploymentId, D::Error> {
        let text = String::deserialize(deserializer)?;
        text.parse().map_err(D::Error::custom)
    }
}

impl fmt::Debug for DeploymentId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// A change to apps that is being rolled out.
#[derive(Clone, Debug, PartialEq)]
pub struct Deployment {
    /// The deployment's ID.
    pub id: DeploymentId,
    /// The target version of the root group.
    pub version: Version,
    /// The steps, in execution order. They never change, and are shared between the copies of the
    /// deployment made after each step.
    pub steps: Arc<[DeploymentStep]>,
    /// Index of the step in progress.
    pub current_step: usize,
    /// When the current step started.
    pub step_started_at: Timestamp,
    /// The changed apps and groups, each before and after.
    pub changes: Arc<RootGroupChanges>,
    /// Deployments that this one is queued behind, at the client's request. It does not start until
    /// the set is empty.
    pub waits_for: BTreeSet<DeploymentId>,
    /// When the deployment is rolled back if it has not completed.
    pub deadline: Option<Timestamp>,
    /// Whether this deployment rolls back another one. A rollback is never rolled back
    /// automatically.
    pub is_rollback: bool,
    /// Overrides of the version that a rollback restores, for apps whose preceding deployment has
    /// failed in the meantime. `None` means that the app is deleted.
    pub rollback_versions: BTreeMap<PathId, Option<Version>>,
    /// For each daemon app: agents whose old instance was stopped in this step and whose new
    /// instance is not up yet.
    pub vacated_agents: BTreeMap<PathId, BTreeSet<String>>,
    /// The apps whose `preDeploy` command has yet to succeed.
    pub pre_deploys: BTreeSet<PathId>,
    /// The apps whose canaries have yet to be promoted.
    pub canaries: BTreeSet<PathId>,
    /// Whether it changes the size of reservations.
    pub resizes: bool,
}

impl Deployment {
    /// Returns whether an app's new version has yet to pass its `preDeploy` or its canaries.
    pub fn holds_back(&self, app: &PathId) -> bool {
        self.pre_deploys.contains(app) || self.canaries.contains(app)
    }

    /// Returns the apps that the steps act on. No other deployment changes them concurrently.
    pub fn affected_apps(&self) -> BTreeSet<&PathId> {
        let actions = self.steps.iter().flat_map(|it| &it.actions);
        actions.map(|it| &it.app).collect()
    }
}

/// One step of a deployment: actions that run in parallel.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeploymentStep {
    /// The actions, each for a different app.
    pub actions: Vec<DeploymentAction>,
}

/// One action of a deployment on one app.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeploymentAction {
    /// The kind of action.
    pub kind: ActionKind,
    /// The app or pod to act on.
    pub app: PathId,
    /// Whether it is a pod, whose actions have other names in the API.
    pub is_pod: bool,
}

/// The kinds of deployment actions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ActionKind {
    /// `StartApplication`: creates the app without instances.
    Start,
    /// `ScaleApplication`: completes when the desired number of instances are running, healthy and
    /// ready.
    Scale,
    /// `RestartApplication`: completes when every instance runs the new version.
    Restart,
    /// `StopApplication`: completes when no instance is left.
    Stop,
}
