//! The hosts that have joined, as the views' state has them.

use parking_lot::Mutex;
use std::{collections::BTreeSet, sync::Arc};
use tepui_master_machine::{
    auth::{hosts::Hosts, teams::Directory},
    teams::stored_directory,
};
use tepui_state::ClusterState;

/// The hosts that were read last, and the version of their variable. The clones of a view share it,
/// so the directory is parsed once for each change, and by a reader.
#[derive(Debug, Clone, Default)]
pub(super) struct HostsCache(Arc<Mutex<(Option<u64>, Arc<Hosts>)>>);

impl HostsCache {
    pub(super) fn read(&self, state: &ClusterState) -> Arc<Hosts> {
        let stored = stored_directory(state);
        let version = stored.map(|variable| variable.version);
        let mut cached = self.0.lock();
        if cached.0 != version {
            let json = stored.map(|variable| &variable.value[..]);
            *cached = (version, Directory::from_stored(json, BTreeSet::new()).hosts);
        }
        cached.1.clone()
    }
}
