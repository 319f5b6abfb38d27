//! Decides which new versions of a deployment must pass `preDeploy` or canaries, and publishes what
//! each waits for.
//!
//! Until a version has passed both, the app's baseline keeps serving: the definition that a rollback
//! would restore. A change that cancels such a version starts from the same baseline.

use super::{MarathonScheduler, activity::classify_intent};
use crate::{
    App, Deployment, DeploymentId, PathId, Version,
    definition::AppChangeKind,
    release::{Release, ReleasePhase},
    state::{RootGroupChanges, ValueChange},
    update::{self, RootGroupUpdate},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

impl Deployment {
    /// Notes what each new version must pass. `changes` start from the baselines.
    pub(super) fn hold_back(&mut self, changes: &RootGroupChanges, is_rollback: bool) {
        for (id, change) in &changes.apps {
            let (from, Some(to)) = (change.from.as_deref(), &change.to) else {
                continue;
            };
            self.resizes |= from.is_some_and(|it| update::is_resized(it, to));
            // A version before the baseline has served already. Masters take every later version
            // for a canary, so its canaries would take the requests from the baseline too.
            let is_new = |from: &App| {
                from.version_info.renewed_at < to.version_info.renewed_at
                    && classify_intent(from, to) == AppChangeKind::Replace
            };
            if is_rollback || !from.is_none_or(is_new) {
                continue;
            }
            if to.pre_deploy.is_some() {
                self.pre_deploys.insert(id.clone());
            }
            let has_both_sides = to.instances > 0 && from.is_some_and(|it| it.instances > 0);
            if to.upgrade.canary.is_some() && has_both_sides {
                self.canaries.insert(id.clone());
            }
        }
    }
}

impl MarathonScheduler {
    /// Returns the definition that a rollback of the deployment would restore.
    pub(super) fn baseline(&self, deployment: &Deployment, id: &PathId) -> Option<Arc<App>> {
        match deployment.rollback_versions.get(id) {
            Some(version) => self
                .state
                .history
                .apps
                .get(id)?
                .get(version.as_ref()?)
                .cloned(),
            None => deployment.changes.apps.get(id)?.from.clone(),
        }
    }

    /// Makes a forced change start from the baselines of the versions that it cancels while they are
    /// held back. Returns the versions of those baselines.
    pub(super) fn rebase(
        &self,
        changes: &mut RootGroupChanges,
    ) -> BTreeMap<PathId, Option<Version>> {
        let mut versions = BTreeMap::new();
        for (id, change) in &mut changes.apps {
            let deployments = self
                .app_states
                .get(id)
                .into_iter()
                .flat_map(|it| &it.deployments);
            let mut deployments = deployments.filter_map(|it| self.state.deployments.get(&it.1));
            if let Some(held) = deployments.find(|it| it.holds_back(id)) {
                let baseline = self.baseline(held, id);
                versions.insert(id.clone(), baseline.as_ref().map(|it| it.version));
                // A deletion needs its step even if there is no baseline.
                if change.to.is_some() {
                    change.from = baseline;
                }
            }
        }
        versions
    }

    /// Returns the apps whose new version one of these deployments holds back.
    pub(super) fn held_apps(&self, deployments: &[DeploymentId]) -> BTreeSet<&PathId> {
        let all = deployments.iter();
        let all = all.filter_map(|it| self.state.deployments.get(it));
        all.flat_map(|it| it.pre_deploys.iter().chain(&it.canaries))
            .collect()
    }

    /// Adds to a forced change the held apps of the deployments that it cancels, which would
    /// otherwise get their new version untested. Returns whether it added any.
    pub(super) fn take_over_held_apps(
        &self,
        canceled: &[DeploymentId],
        next: &mut RootGroupUpdate,
    ) -> bool {
        let count = next.changes.apps.len();
        for id in self.held_apps(canceled) {
            let untouched = next.tree.apps.get_mut(id);
            if let Some(app) = untouched.filter(|_| !next.changes.apps.contains_key(id)) {
                let from = Some(app.clone());
                Arc::make_mut(app).version = next.version;
                let to = Some(app.clone());
                next.changes
                    .apps
                    .insert(id.clone(), ValueChange { from, to });
            }
        }
        next.changes.apps.len() > count
    }

    /// Returns whether canaries of the same configuration wait, so that its `preDeploy` has succeeded.
    pub(super) fn has_passed_pre_deploy(&self, app: &App) -> bool {
        self.canary_status(&app.id).is_some()
            && (self.app_with_state(&app.id))
                .is_some_and(|it| classify_intent(&it.0, app) != AppChangeKind::Replace)
    }

    /// Returns the app whose running `preDeploy` command a new deployment takes over, because it
    /// changes only the number of that app's instances.
    pub(super) fn continued_pre_deploy(
        &self,
        deployment: &Deployment,
        next: &RootGroupUpdate,
    ) -> Option<PathId> {
        let id = deployment.pre_deploys.first()?;
        let (held, new) = (self.state.apps.get(id)?, next.tree.apps.get(id)?);
        let is_scale = classify_intent(held, new) == AppChangeKind::Scale;
        (is_scale && next.changes.apps.len() == 1).then(|| id.clone())
    }

    /// Publishes what the app's deployment waits for.
    pub(super) fn update_release(&mut self, id: &PathId) {
        let action = self
            .app_states
            .get(id)
            .and_then(|it| it.active_action.as_ref());
        let release = action.and_then(|action| {
            let phase = if action.awaits_pre_deploy {
                ReleasePhase::PreDeploy(self.pre_deploy_task(id))
            } else {
                (self.canary_status(id).map(ReleasePhase::Canary))
                    .or_else(|| self.lack_of_room(id).map(ReleasePhase::Resize))?
            };
            let deployment = action.deployment;
            Some(Release { deployment, phase })
        });
        if self.state.releases.get(id).map(|it| &**it) != release.as_ref() {
            crate::state::set_or_remove(&mut self.state.releases, id, &release.map(Arc::new));
        }
    }
}
