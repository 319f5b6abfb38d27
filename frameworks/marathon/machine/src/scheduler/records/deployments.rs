//! Records of deployments.

use super::{DEPLOYMENTS, PROGRESS, to_json};
use crate::{
    Deployment, DeploymentId, PathId, Version,
    deployment::{ActionKind, DeploymentAction, DeploymentStep},
    state::RootGroupChanges,
};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use tepui_framework_machine::{RecordWrite, StoredRecord, Timestamp};
use tepui_workload::services::{CanaryRecord, keys::CANARIES};

/// Stored form of a [`Deployment`]. Its changes are not included; they are looked up in the history
/// by `version`.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DeploymentRecord {
    pub version: Version,
    steps: Vec<Vec<(ActionKind, PathId)>>,
    #[serde(flatten)]
    progress: ProgressRecord,
}

/// The progress of a deployment.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ProgressRecord {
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
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pre_deploys: BTreeSet<PathId>,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    canaries: BTreeSet<PathId>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    resizes: bool,
}

impl From<&Deployment> for ProgressRecord {
    fn from(deployment: &Deployment) -> ProgressRecord {
        ProgressRecord {
            current: deployment.current_step,
            since: deployment.step_started_at,
            waits_for: deployment.waits_for.iter().copied().collect(),
            deadline: deployment.deadline,
            returns: deployment.is_rollback,
            back: deployment.rollback_versions.clone(),
            emptied: deployment.vacated_agents.clone(),
            pre_deploys: deployment.pre_deploys.clone(),
            canaries: deployment.canaries.clone(),
            resizes: deployment.resizes,
        }
    }
}

impl From<&Deployment> for DeploymentRecord {
    fn from(it: &Deployment) -> DeploymentRecord {
        let steps = it.steps.iter().map(|step| {
            let actions = step.actions.iter();
            actions.map(|it| (it.kind, it.app.clone())).collect()
        });
        DeploymentRecord {
            version: it.version,
            steps: steps.collect(),
            progress: it.into(),
        }
    }
}

impl DeploymentRecord {
    /// Rebuilds the deployment from this record, its changes and its later progress record, if
    /// there is one.
    pub fn into_deployment(
        self,
        id: DeploymentId,
        changes: Arc<RootGroupChanges>,
        progress: Option<ProgressRecord>,
    ) -> Deployment {
        let steps = self.steps.into_iter().map(|actions| {
            let actions = actions.into_iter().map(|(kind, app)| DeploymentAction {
                kind,
                is_pod: changes.is_pod(&app),
                app,
            });
            DeploymentStep {
                actions: actions.collect(),
            }
        });
        let progress = progress.unwrap_or(self.progress);
        Deployment {
            id,
            version: self.version,
            steps: steps.collect(),
            current_step: progress.current,
            step_started_at: progress.since,
            changes,
            waits_for: progress.waits_for.into_iter().collect(),
            deadline: progress.deadline,
            is_rollback: progress.returns,
            rollback_versions: progress.back,
            vacated_agents: progress.emptied,
            pre_deploys: progress.pre_deploys,
            canaries: progress.canaries,
            resizes: progress.resizes,
        }
    }
}

/// Returns the write that tells the masters about an app's canaries, or with `None` about their end.
pub fn write_for_canaries(app: &PathId, canaries: Option<CanaryRecord>) -> RecordWrite {
    let name = format!("{CANARIES}{app}");
    match canaries {
        Some(record) => RecordWrite::Put(StoredRecord {
            name,
            value: to_json(&record),
        }),
        None => RecordWrite::Remove(name),
    }
}

/// Returns the writes for a deployment that was created, has advanced or has ended.
pub fn writes_for_deployment(
    id: DeploymentId,
    before: Option<&Deployment>,
    after: Option<&Deployment>,
) -> Vec<RecordWrite> {
    let put = |name, value| RecordWrite::Put(StoredRecord { name, value });
    let (name, progress_name) = (format!("{DEPLOYMENTS}{id}"), format!("{PROGRESS}{id}"));
    match (before, after) {
        (None, None) => Vec::new(),
        (None, Some(after)) => vec![put(name, to_json(&DeploymentRecord::from(after)))],
        (Some(_), Some(after)) => vec![put(progress_name, to_json(&ProgressRecord::from(after)))],
        (Some(_), None) => vec![
            RecordWrite::Remove(name),
            RecordWrite::Remove(progress_name),
        ],
    }
}
