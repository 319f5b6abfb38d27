//! A deployment: steps that lead from what was wanted to what is wanted.

use crate::{PathId, Version, state::RootGroupChanges};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    str::FromStr,
    sync::Arc,
};
use tepui_driver_machine::Timestamp;
use tepui_model::id::Uuid;

/// A UUID, as a number.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DeploymentId(pub u128);

impl fmt::Display for DeploymentId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&Uuid(self.0.to_be_bytes()), f)
    }
}

/// A text that names no deployment.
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

/// A change of apps on its way.
#[derive(Clone, Debug, PartialEq)]
pub struct Deployment {
    /// Its name.
    pub id: DeploymentId,
    /// The version of the root group that it leads to.
    pub version: Version,
    /// One after the other. They stay as they are, and each step that is done makes another deployment of this one.
    pub steps: Arc<[DeploymentStep]>,
    /// The one under way, from 0.
    pub current_step: usize,
    /// Since when that one is under way.
    pub step_started_at: Timestamp,
    /// What it changes, as it was before and as it will be.
    pub changes: Arc<RootGroupChanges>,
    /// Deployments that it waits for, since somebody asked to wait; it has not begun while there are any.
    pub waits_for: BTreeSet<DeploymentId>,
    /// When it gives up and goes back, if it may not last forever.
    pub deadline: Option<Timestamp>,
    /// It takes back another one. Nothing leads back from there.
    pub is_rollback: bool,
    /// Apps that go back further than to what it found, since that has failed meanwhile: to which version, or to none.
    pub rollback_versions: BTreeMap<PathId, Option<Version>>,
    /// Agents whose instance has given way in this step, where each is to have one, and on which no new one works yet.
    pub vacated_agents: BTreeMap<PathId, BTreeSet<String>>,
}

impl Deployment {
    /// The apps that its steps touch, each once: no other deployment touches them meanwhile.
    pub fn affected_apps(&self) -> BTreeSet<&PathId> {
        let actions = self.steps.iter().flat_map(|it| &it.actions);
        actions.map(|it| &it.app).collect()
    }
}

/// Things that are done side by side.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeploymentStep {
    /// They touch different apps.
    pub actions: Vec<DeploymentAction>,
}

/// One thing that is done to an app.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeploymentAction {
    /// What.
    pub kind: ActionKind,
    /// To which app.
    pub app: PathId,
}

/// What can be done to an app.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ActionKind {
    /// `StartApplication`: it is there, without any instance.
    Start,
    /// `ScaleApplication`: as many instances as are wanted run, are healthy and ready.
    Scale,
    /// `RestartApplication`: every instance is of the new version.
    Restart,
    /// `StopApplication`: no instance is left.
    Stop,
}
