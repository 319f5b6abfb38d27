//! Going back: a deployment is given up, and what it has changed becomes as it was before.

use super::{Services, commands::Manner};
use crate::{
    App, Deployment, DeploymentId, PathId, Refusal, Reply,
    update::{self, Next},
    definition::VersionInfo,
    state::Changes,
};
use std::{collections::BTreeSet, sync::Arc};

/// Why a deployment has failed that somebody wanted no more: Marathon's word for it, which clients compare.
pub(super) const CANCELLED: &str = "The upgrade has been cancelled";

impl Services {
    /// `DELETE /v2/deployments/ID`
    pub(super) fn cancel(&mut self, id: DeploymentId, force: bool) -> Reply {
        if !self.state.deployments.contains_key(&id) {
            let text = format!("DeploymentPlan {id} does not exist");
            return Reply::Refused(Refusal::Absent(text));
        }
        match force {
            true => {
                self.abandon(id, CANCELLED);
                Reply::Done
            }
            false => self.give_back(id, CANCELLED),
        }
    }

    /// Leads back to what was before a deployment. Instances of then that are still there are kept.
    pub(super) fn give_back(&mut self, id: DeploymentId, reason: &str) -> Reply {
        let Some(deployment) = self.state.deployments.get(&id).cloned() else {
            return Reply::Done;
        };
        let changes = &self.last_word(&deployment);
        self.lead_others_past(&deployment);
        let version = self.next_version();
        match update::back(&self.state, &self.settings, changes, version) {
            Ok(mut next) => {
                keep_configurations(&mut next, changes);
                let has_begun = deployment.waits_for.is_empty();
                let manner = Manner {
                    force: has_begun,
                    queue: !has_begun,
                    instead_of: Some((id, reason)),
                    ..Manner::default()
                };
                self.accept(next, manner)
            }
            Err(refusal) => Reply::Refused(refusal),
        }
    }
}

impl Services {
    /// What a deployment has changed, without the apps that somebody has changed again since and whose next
    /// deployment waits for this one: nobody wants back what was before that.
    fn last_word(&self, deployment: &Deployment) -> Changes {
        let others = self.state.deployments.values();
        let later = others.filter(|it| it.waits_for.contains(&deployment.id));
        let later: BTreeSet<&PathId> = later.flat_map(|it| it.affected()).collect();
        let mut changes = Changes::clone(&deployment.changes);
        changes.apps.retain(|id, _| !later.contains(id));
        for (id, change) in &mut changes.apps {
            if let Some(back) = deployment.back.get(id) {
                let known = self.state.history.apps.get(id);
                change.from = back.and_then(|it| known?.get(&it).cloned());
            }
        }
        changes
    }

    /// Deployments that wait for one that is taken back would go back to what it has made. They go back to what was there
    /// before.
    fn lead_others_past(&mut self, failed: &Deployment) {
        let version = |app: &Option<Arc<App>>| app.as_ref().map(|it| it.version);
        let others = self.state.deployments.values();
        let others = others.filter(|it| it.waits_for.contains(&failed.id));
        for other in others.cloned().collect::<Vec<_>>() {
            let mut back = other.back.clone();
            for (id, change) in &failed.changes.apps {
                let next = other.changes.apps.get(id);
                if next.is_some_and(|it| version(&it.from) == version(&change.to)) {
                    let before = failed.back.get(id).copied();
                    back.insert(id.clone(), before.unwrap_or(version(&change.from)));
                }
            }
            if back != other.back {
                self.put_deployment(Deployment {
                    back,
                    ..(*other).clone()
                });
            }
        }
    }
}

/// Instances of the definitions that come back are up to date: they need not be replaced.
fn keep_configurations(next: &mut Next, taken_back: &Changes) {
    for (id, change) in &mut next.changes.apps {
        let before = taken_back.apps.get(id).and_then(|it| it.from.as_ref());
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
