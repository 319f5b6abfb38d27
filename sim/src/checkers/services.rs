//! Checks that no Marathon leader loses a change that was acknowledged to a client.

use std::collections::BTreeMap;
use tepui_marathon_machine::{Version, state::SchedulerView};

/// Checks that acknowledged versions survive failover.
#[derive(Debug, Default)]
pub struct ServiceChecker {
    // The latest version acknowledged to a client of each framework.
    acknowledged_versions: BTreeMap<usize, Version>,
}

impl ServiceChecker {
    /// Records that the deployment of `version` was acknowledged to a client.
    pub fn on_version_acknowledged(&mut self, framework: usize, version: Version) {
        let newest = self.acknowledged_versions.entry(framework).or_default();
        *newest = version.max(*newest);
    }

    /// Checks that a new leader has recovered the latest acknowledged version.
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
