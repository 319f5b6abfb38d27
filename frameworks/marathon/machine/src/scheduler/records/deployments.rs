//! Rows of deployments.

use super::{DEPLOYMENTS, PROGRESS, json};
use crate::{
    Deployment, DeploymentId, PathId, Version,
    deployment::{Action, ActionKind, Step},
    state::Changes,
};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use tepui_driver_machine::{Row, Timestamp, Write};

/// A deployment, without what it changes: that is in the history, by its version.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DeploymentRow {
    pub version: Version,
    steps: Vec<Vec<(ActionKind, PathId)>>,
    #[serde(flatten)]
    progress: ProgressRow,
}

/// How far a deployment is.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ProgressRow {
    current: usize,
    since: Timestamp,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    waits_for: Vec<DeploymentId>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    deadline: Option<Timestamp>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    returns: bool,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    back: BTreeMap<PathId, Option<Version>>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    emptied: BTreeMap<PathId, BTreeSet<String>>,
}

impl From<&Deployment> for ProgressRow {
    fn from(it: &Deployment) -> ProgressRow {
        ProgressRow {
            current: it.current,
            since: it.since,
            waits_for: it.waits_for.iter().copied().collect(),
            deadline: it.deadline,
            returns: it.returns,
            back: it.back.clone(),
            emptied: it.emptied.clone(),
        }
    }
}

impl From<&Deployment> for DeploymentRow {
    fn from(it: &Deployment) -> DeploymentRow {
        let steps = it.steps.iter().map(|step| {
            let actions = step.actions.iter();
            actions.map(|it| (it.kind, it.app.clone())).collect()
        });
        DeploymentRow {
            version: it.version,
            steps: steps.collect(),
            progress: it.into(),
        }
    }
}

impl DeploymentRow {
    /// The deployment of this name, with what it changes, and how far it got since.
    pub fn deployment(
        self,
        id: DeploymentId,
        changes: Arc<Changes>,
        progress: Option<ProgressRow>,
    ) -> Deployment {
        let steps = self.steps.into_iter().map(|actions| {
            let actions = actions.into_iter().map(|(kind, app)| Action { kind, app });
            Step {
                actions: actions.collect(),
            }
        });
        let progress = progress.unwrap_or(self.progress);
        Deployment {
            id,
            version: self.version,
            steps: steps.collect(),
            current: progress.current,
            since: progress.since,
            changes,
            waits_for: progress.waits_for.into_iter().collect(),
            deadline: progress.deadline,
            returns: progress.returns,
            back: progress.back,
            emptied: progress.emptied,
        }
    }
}

/// What is to be written when a deployment is made, has moved on, or has ended.
pub fn deployment_change(
    id: DeploymentId,
    before: Option<&Deployment>,
    after: Option<&Deployment>,
) -> Vec<Write> {
    let put = |name, value| Write::Put(Row { name, value });
    let (name, progress_name) = (format!("{DEPLOYMENTS}{id}"), format!("{PROGRESS}{id}"));
    match (before, after) {
        (None, None) => Vec::new(),
        (None, Some(after)) => vec![put(name, json(&DeploymentRow::from(after)))],
        (Some(_), Some(after)) => vec![put(progress_name, json(&ProgressRow::from(after)))],
        (Some(_), None) => vec![Write::Remove(name), Write::Remove(progress_name)],
    }
}
