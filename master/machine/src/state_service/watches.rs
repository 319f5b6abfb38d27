//! Open watches of the state service.

use std::collections::BTreeMap;
use std::sync::Arc;

use tepui_state::Owner;

use crate::input::ConnectionId;

/// Maximum number of watches per principal. Each can retain a snapshot and several MiB of changes.
const MAX_WATCHES_PER_OWNER: usize = 256;
/// Maximum number of watches across all principals.
const MAX_WATCHES: usize = 10_000;

/// Open watches, indexed by owner and by connection. Empty inner maps are removed.
#[derive(Debug, Default)]
pub(crate) struct Watches {
    by_owner: BTreeMap<Owner, BTreeMap<ConnectionId, Arc<str>>>,
    owners: BTreeMap<ConnectionId, Owner>,
}

impl Watches {
    /// Adds a watch on the names that start with `prefix`. Returns an error message for the client
    /// if a limit is reached.
    pub(crate) fn insert(
        &mut self,
        connection: ConnectionId,
        owner: &Owner,
        prefix: Arc<str>,
    ) -> Result<(), &'static str> {
        if self.owners.len() >= MAX_WATCHES {
            return Err("too many open watches on this master");
        }
        let owner_count = self.by_owner.get(owner).map_or(0, BTreeMap::len);
        if owner_count >= MAX_WATCHES_PER_OWNER {
            return Err("too many open watches for this principal: the limit is 256");
        }
        // A connection carries one watch; a later one replaces it.
        self.remove(connection);
        self.owners.insert(connection, owner.clone());
        let table = self.by_owner.entry(owner.clone()).or_default();
        table.insert(connection, prefix);
        Ok(())
    }

    pub(crate) fn remove(&mut self, connection: ConnectionId) {
        let Some(owner) = self.owners.remove(&connection) else {
            return;
        };
        if let Some(table) = self.by_owner.get_mut(&owner) {
            table.remove(&connection);
            if table.is_empty() {
                self.by_owner.remove(&owner);
            }
        }
    }

    /// Returns the owner's watches and their prefixes.
    pub(crate) fn for_owner(&self, owner: &str) -> impl Iterator<Item = (ConnectionId, &str)> {
        let table = self.by_owner.get(owner).into_iter().flatten();
        table.map(|(connection, prefix)| (*connection, &**prefix))
    }

    pub(crate) fn check_invariants(&self) {
        let count: usize = self.by_owner.values().map(BTreeMap::len).sum();
        assert_eq!(
            count,
            self.owners.len(),
            "watches: the indexes differ in length"
        );
        for (connection, owner) in &self.owners {
            let table = self.by_owner.get(owner);
            assert!(table.is_some_and(|it| it.contains_key(connection)));
        }
    }
}
