//! No leader of the services forgets what a client was promised.

use std::collections::BTreeMap;
use tepui_marathon_machine::{Version, state::SchedulerView};

/// See the module's documentation.
#[derive(Debug, Default)]
pub struct ServiceChecker {
    // The newest version that a client of each framework was told of.
    acknowledged_versions: BTreeMap<usize, Version>,
}

impl ServiceChecker {
    /// A client is told that this version is on its way.
    pub fn on_version_acknowledged(&mut self, framework: usize, version: Version) {
        let newest = self.acknowledged_versions.entry(framework).or_default();
        *newest = version.max(*newest);
    }

    /// Another leader knows this.
    pub fn check_recovered(&self, framework: usize, view: &SchedulerView) -> Result<(), String> {
        let acknowledged = self
            .acknowledged_versions
            .get(&framework)
            .copied()
            .unwrap_or_default();
        match view.state.version < acknowledged {
            true => Err(format!(
                "the new leader recovered version {}, but version {acknowledged} was acknowledged",
                view.state.version
            )),
            false => Ok(()),
        }
    }
}
