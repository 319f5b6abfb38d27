//! Version history of apps and groups, and its retention.

use super::{MarathonScheduler, records};
use crate::{PathId, Version, state::RootGroupChanges};
use std::{collections::BTreeSet, sync::Arc};
use tepui_framework_machine::RecordWrite;

impl MarathonScheduler {
    /// Adds a change to the history and prunes versions beyond the retention limit.
    pub(super) fn record_version(&mut self, version: Version, changes: &Arc<RootGroupChanges>) {
        let history = &mut self.state.history;
        history.changes.insert(version, changes.clone());
        for app in changes.apps.values().filter_map(|it| it.to.as_ref()) {
            let versions = history.apps.entry(app.id.clone()).or_default();
            versions.insert(app.version, app.clone());
        }
        let mut apps_to_prune: BTreeSet<PathId> = changes.apps.keys().cloned().collect();
        // A version that a deployment still needs is pruned on a later change.
        while self.state.history.changes.len() > self.settings.max_versions.max(1)
            && let Some(oldest) = self.prunable_versions.pop_first()
        {
            if let Some(changes) = self.state.history.changes.remove(&oldest) {
                apps_to_prune.extend(changes.apps.keys().cloned());
            }
            self.out
                .writes
                .push(RecordWrite::Remove(records::changes_record_name(oldest)));
        }
        apps_to_prune
            .iter()
            .for_each(|it| self.prune_app_versions(it));
    }

    /// Prunes an app's unreferenced definitions: those beyond the newest `max_versions` if the app
    /// exists, and all of them if it has been deleted.
    fn prune_app_versions(&mut self, id: &PathId) {
        let max_versions = if self.state.apps.contains_key(id) {
            self.settings.max_versions.max(1)
        } else {
            0
        };
        let stored = self.state.history.apps.get(id);
        let surplus = stored.map_or(0, |it| it.len().saturating_sub(max_versions));
        if surplus == 0 {
            return;
        }
        let referenced = self.referenced_versions(id);
        let Some(versions) = self.state.history.apps.get_mut(id) else {
            return;
        };
        let oldest = versions.keys().take(surplus).copied();
        let oldest: Vec<Version> = oldest.filter(|it| !referenced.contains(it)).collect();
        for version in oldest {
            versions.remove(&version);
            let name = records::definition_record_name(id, version);
            self.out.writes.push(RecordWrite::Remove(name));
        }
        if versions.is_empty() {
            self.state.history.apps.remove(id);
        }
    }

    /// Returns the app versions referenced by instances, by changes in the history, or as a
    /// deployment's rollback version.
    fn referenced_versions(&self, id: &PathId) -> BTreeSet<Version> {
        let run = id.pre_deploy_run();
        let instances = self.instances_of(id).chain(self.instances_of(&run));
        let running = instances.map(|it| it.app.version);
        let changes = self.state.history.changes.values();
        let changes = changes.filter_map(|it| it.apps.get(id));
        let definitions = changes.flat_map(|it| [&it.from, &it.to]);
        let in_changes = definitions.flatten().map(|it| it.version);
        let deployments = self.state.deployments.values();
        let rollback_versions = deployments.filter_map(|it| *it.rollback_versions.get(id)?);
        running.chain(in_changes).chain(rollback_versions).collect()
    }
}
