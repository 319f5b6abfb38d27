//! The hosts that have joined, as the views' state has them.

use parking_lot::Mutex;
use std::sync::Arc;
use tepui_master_machine::{auth::hosts::Hosts, teams::DirectoryReader};
use tepui_state::ClusterState;

/// The clones of a view share it, so each change of the directory is read once, and by a reader.
#[derive(Debug, Clone, Default)]
pub(super) struct HostsCache(Arc<Mutex<DirectoryReader>>);

impl HostsCache {
    pub(super) fn read(&self, state: &ClusterState) -> Arc<Hosts> {
        let mut reader = self.0.lock();
        reader.follow(state);
        reader.directory().hosts.clone()
    }
}
