//! Deployment cancellation and rollback.

use super::{MarathonScheduler, commands::DeployOptions};
use crate::{
    App, CommandRejection, CommandReply, Deployment, DeploymentId, PathId,
    definition::VersionInfo,
    state::RootGroupChanges,
    update::{self, RootGroupUpdate},
};
use std::{collections::BTreeSet, sync::Arc};

/// Failure reason of a canceled deployment. This is Marathon's wording; clients match on it.
pub(super) const CANCELED_REASON: &str = "The upgrade has been cancelled";

impl MarathonScheduler {
    /// Handles `DELETE /v2/deployments/ID`: rolls the deployment back, or with `force` only aborts
    /// it.
    pub(super) fn cancel_deployment(&mut self, id: DeploymentId, force: bool) -> CommandReply {
        if !self.state.deployments.contains_key(&id) {
            let message = format!("DeploymentPlan {id} does not exist");
            return CommandReply::Rejected(CommandRejection::NotFound(message));
        }
        if force {
            self.abort_deployment(id, CANCELED_REASON);
            CommandReply::Done
        } else {
            self.roll_back_deployment(id, CANCELED_REASON)
        }
    }

    /// Creates a deployment that restores the state before deployment `id`. Old instances that
    /// still exist are kept.
    pub(super) fn roll_back_deployment(&mut self, id: DeploymentId, reason: &str) -> CommandReply {
        let Some(deployment) = self.state.deployments.get(&id).cloned() else {
            return CommandReply::Done;
        };
        let changes = &self.changes_to_roll_back(&deployment);
        self.update_rollback_versions(&deployment);
        let version = self.next_version();
        match update::compute_rollback(&self.state, &self.settings, changes, version) {
            Ok(mut next) => {
                restore_renewal_times(&mut next, changes);
                // Undoing a rollback brings back a version that may never have passed its release.
                // While that version is held back, the way back leads to one that has.
                let is_held = !self.held_apps(&[id]).is_empty();
                next.is_rollback &= !deployment.is_rollback || is_held;
                let has_started = deployment.waits_for.is_empty();
                let options = DeployOptions {
                    force: has_started,
                    queue: !has_started,
                    rollback_of: Some((id, reason)),
                    ..DeployOptions::default()
                };
                self.accept_deployment(next, options)
            }
            Err(rejection) => CommandReply::Rejected(rejection),
        }
    }
}

impl MarathonScheduler {
    /// Returns the changes that a rollback of `deployment` reverts. Apps that a later, queued
    /// deployment changes again are excluded, because the later change supersedes the rollback.
    fn changes_to_roll_back(&self, deployment: &Deployment) -> RootGroupChanges {
        let others = self.state.deployments.values();
        let later = others.filter(|it| it.waits_for.contains(&deployment.id));
        let later: BTreeSet<&PathId> = later.flat_map(|it| it.affected_apps()).collect();
        let mut changes = RootGroupChanges::clone(&deployment.changes);
        changes.apps.retain(|id, _| !later.contains(id));
        for (id, change) in &mut changes.apps {
            change.from = self.baseline(deployment, id);
        }
        changes
    }

    /// Updates the rollback versions of deployments queued behind `failed`. Their own rollback
    /// would otherwise restore the version that `failed` introduced; it now restores the one
    /// before.
    fn update_rollback_versions(&mut self, failed: &Deployment) {
        let version = |app: &Option<Arc<App>>| app.as_ref().map(|it| it.version);
        let others = self.state.deployments.values();
        let others = others.filter(|it| it.waits_for.contains(&failed.id));
        for other in others.cloned().collect::<Vec<_>>() {
            let mut rollback_versions = other.rollback_versions.clone();
            for (id, change) in &failed.changes.apps {
                let next = other.changes.apps.get(id);
                if next.is_some_and(|it| version(&it.from) == version(&change.to)) {
                    let before = failed.rollback_versions.get(id).copied();
                    rollback_versions.insert(id.clone(), before.unwrap_or(version(&change.from)));
                }
            }
            if rollback_versions != other.rollback_versions {
                self.put_deployment(Deployment {
                    rollback_versions,
                    ..(*other).clone()
                });
            }
        }
    }
}

/// Restores `renewed_at` in the rolled-back definitions, so that their surviving instances count as
/// up to date and are not replaced.
fn restore_renewal_times(next: &mut RootGroupUpdate, rolled_back: &RootGroupChanges) {
    for (id, change) in &mut next.changes.apps {
        let before = rolled_back.apps.get(id).and_then(|it| it.from.as_ref());
        let (Some(before), Some(app)) = (before, &change.to) else {
            continue;
        };
        let app = Arc::new(App {
            version_info: VersionInfo {
                renewed_at: before.version_info.renewed_at,
                ..app.version_info
            },
            ..(**app).clone()
        });
        next.tree.apps.insert(id.clone(), app.clone());
        change.to = Some(app);
    }
}
