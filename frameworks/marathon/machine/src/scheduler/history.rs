//! Former versions: what is remembered, and for how long.

use super::{Services, records};
use crate::{PathId, Version, state::Changes};
use std::{collections::BTreeSet, sync::Arc};
use tepui_driver_machine::Write;

impl Services {
    /// Takes a change into the history, and forgets what is too old for it.
    pub(super) fn remember(&mut self, version: Version, changes: &Arc<Changes>) {
        let history = &mut self.state.history;
        history.changes.insert(version, changes.clone());
        for app in changes.apps.values().filter_map(|it| it.to.as_ref()) {
            let versions = history.apps.entry(app.id.clone()).or_default();
            versions.insert(app.version, app.clone());
        }
        let mut outdated: BTreeSet<PathId> = changes.apps.keys().cloned().collect();
        // One that a deployment needs is forgotten with a later change.
        while self.state.history.changes.len() > self.settings.max_versions.max(1)
            && let Some(oldest) = self.settled.pop_first()
        {
            if let Some(changes) = self.state.history.changes.remove(&oldest) {
                outdated.extend(changes.apps.keys().cloned());
            }
            self.out
                .write
                .push(Write::Remove(records::changes_name(oldest)));
        }
        outdated.iter().for_each(|it| self.forget_versions(it));
    }

    /// Forgets definitions of an app: of one that is there all but the newest, of one that is not all to
    /// which nothing leads back.
    fn forget_versions(&mut self, id: &PathId) {
        let most = match self.state.apps.contains_key(id) {
            true => self.settings.max_versions.max(1),
            false => 0,
        };
        let known = self.state.history.apps.get(id);
        let surplus = known.map_or(0, |it| it.len().saturating_sub(most));
        if surplus == 0 {
            return;
        }
        let needed = self.needed_versions(id);
        let Some(versions) = self.state.history.apps.get_mut(id) else {
            return;
        };
        let oldest = versions.keys().take(surplus).copied();
        let oldest: Vec<Version> = oldest.filter(|it| !needed.contains(it)).collect();
        for version in oldest {
            versions.remove(&version);
            let name = records::definition_name(id, version);
            self.out.write.push(Write::Remove(name));
        }
        if versions.is_empty() {
            self.state.history.apps.remove(id);
        }
    }

    /// Definitions that instances run, that changes lead to or from, or to which a deployment may go back.
    fn needed_versions(&self, id: &PathId) -> BTreeSet<Version> {
        let instances = self.state.instances.get(id);
        let instances = instances.into_iter().flat_map(|it| it.values());
        let run = instances.map(|it| it.app.version);
        let changes = self.state.history.changes.values();
        let changes = changes.filter_map(|it| it.apps.get(id));
        let definitions = changes.flat_map(|it| [&it.from, &it.to]);
        let mentioned = definitions.flatten().map(|it| it.version);
        let deployments = self.state.deployments.values();
        let back = deployments.filter_map(|it| *it.back.get(id)?);
        run.chain(mentioned).chain(back).collect()
    }
}
