//! Records of the state service: each principal's variables and leases, and its recent writes for
//! deduplication.

use std::{ops::Bound, sync::Arc};

use bytes::Bytes;
use tepui_protocol::log;

use crate::{
    dirty_tracking::{ChangeTracker, RecordSlot},
    key::RecordKey,
    mutate::put_record,
    state::ClusterState,
    table::{Set, Table},
};

/// Number of write ids remembered per principal, to deduplicate retries.
pub const MAX_RECENT_WRITES: usize = 1024;
/// Bytes charged to the quota for each variable or lease, in addition to its name and value.
pub const RECORD_OVERHEAD: u64 = 128;

/// The principal that owns a record; empty for unauthenticated clients.
pub type Owner = Arc<str>;

/// The state service's tables and their indexes. Empty inner tables are removed.
#[derive(Clone, Debug, Default)]
pub(crate) struct StateServiceTables {
    pub(crate) variables: Table<Owner, Table<Arc<str>, RecordSlot<log::Variable>>>,
    pub(crate) leases: Table<Owner, Table<u64, RecordSlot<log::Lease>>>,
    pub(crate) accounts: Table<Owner, RecordSlot<log::StateAccount>>,
    pub(crate) writes: Table<Owner, Table<u64, RecordSlot<log::StateWrite>>>,
    pub(crate) indexes: StateServiceIndexes,
}

/// Secondary indexes, derived from the records.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct StateServiceIndexes {
    /// Names of the variables attached to each lease.
    variables_by_lease: Table<(Owner, u64), Set<Arc<str>>>,
    /// The revision of each recent write, by write id.
    revisions_by_write_id: Table<Owner, Table<Bytes, u64>>,
    /// Quota usage of each principal's variables and leases.
    used_bytes: Table<Owner, u64>,
}

/// Returns the bytes that a variable counts toward its principal's quota.
pub fn variable_bytes(name: &str, value: &[u8]) -> u64 {
    (name.len() + value.len()) as u64 + RECORD_OVERHEAD
}

impl StateServiceIndexes {
    fn adjust_used_bytes(&mut self, owner: &Owner, added: u64, removed: u64) {
        let bytes = self.used_bytes.entry(owner.clone()).or_default();
        *bytes = (*bytes + added).saturating_sub(removed);
        if *bytes == 0 {
            self.used_bytes.remove(owner);
        }
    }

    fn attach_to_lease(&mut self, owner: &Owner, name: &Arc<str>, record: &log::Variable) {
        if record.lease_id != 0 {
            let names = self
                .variables_by_lease
                .entry((owner.clone(), record.lease_id));
            names.or_default().insert(name.clone());
        }
    }

    fn detach_from_lease(&mut self, owner: &Owner, name: &Arc<str>, record: &log::Variable) {
        let key = (owner.clone(), record.lease_id);
        if let Some(names) = self.variables_by_lease.get_mut(&key) {
            names.remove(name);
            if names.is_empty() {
                self.variables_by_lease.remove(&key);
            }
        }
    }
}

fn variable_size(record: &log::Variable) -> u64 {
    variable_bytes(&record.name, &record.value)
}

// Removes a record from a nested table, and removes the inner table if that leaves it empty.
fn remove_nested<B: Ord + ?Sized, K: Ord + Clone + std::borrow::Borrow<B>, V: Clone>(
    table: &mut Table<Owner, Table<K, RecordSlot<V>>>,
    owner: &str,
    inner: &B,
) -> Option<RecordSlot<V>> {
    let records = table.get_mut(owner)?;
    let slot = records.remove(inner);
    if records.is_empty() {
        table.remove(owner);
    }
    slot
}

impl StateServiceTables {
    pub(crate) fn put_variable(&mut self, tracker: &mut ChangeTracker, record: Arc<log::Variable>) {
        let owner = Owner::from(record.principal.as_str());
        let name: Arc<str> = record.name.as_str().into();
        self.indexes
            .adjust_used_bytes(&owner, variable_size(&record), 0);
        let table = self.variables.entry(owner.clone()).or_default();
        let key = |name| RecordKey::Variable(owner.clone(), name);
        let old = put_record(tracker, table, name.clone(), record.clone(), key);
        if let Some(old) = &old {
            self.indexes
                .adjust_used_bytes(&owner, 0, variable_size(old));
            self.indexes.detach_from_lease(&owner, &name, old);
        }
        self.indexes.attach_to_lease(&owner, &name, &record);
    }

    pub(crate) fn delete_variable(
        &mut self,
        tracker: &mut ChangeTracker,
        owner: &Owner,
        name: &Arc<str>,
    ) {
        if let Some(slot) = remove_nested(&mut self.variables, owner, &**name) {
            self.indexes
                .adjust_used_bytes(owner, 0, variable_size(&slot.record));
            self.indexes.detach_from_lease(owner, name, &slot.record);
            tracker.mark_deleted(&slot, || RecordKey::Variable(owner.clone(), name.clone()));
        }
    }

    pub(crate) fn put_lease(&mut self, tracker: &mut ChangeTracker, record: Arc<log::Lease>) {
        let (owner, id) = (Owner::from(record.principal.as_str()), record.lease_id);
        let table = self.leases.entry(owner.clone()).or_default();
        let key = |id| RecordKey::Lease(owner.clone(), id);
        if put_record(tracker, table, id, record, key).is_none() {
            self.indexes.adjust_used_bytes(&owner, RECORD_OVERHEAD, 0);
        }
    }

    fn delete_lease(&mut self, tracker: &mut ChangeTracker, owner: &Owner, id: u64) {
        let Some(slot) = remove_nested(&mut self.leases, owner, &id) else {
            return;
        };
        self.indexes.adjust_used_bytes(owner, 0, RECORD_OVERHEAD);
        tracker.mark_deleted(&slot, || RecordKey::Lease(owner.clone(), id));
        let names = self
            .indexes
            .variables_by_lease
            .get(&(owner.clone(), id))
            .cloned();
        for name in names.unwrap_or_default() {
            self.delete_variable(tracker, owner, &name);
        }
    }

    pub(crate) fn put_account(
        &mut self,
        tracker: &mut ChangeTracker,
        record: Arc<log::StateAccount>,
    ) {
        let owner = Owner::from(record.principal.as_str());
        put_record(
            tracker,
            &mut self.accounts,
            owner,
            record,
            RecordKey::StateAccount,
        );
    }

    pub(crate) fn put_write(&mut self, tracker: &mut ChangeTracker, record: Arc<log::StateWrite>) {
        let (owner, revision) = (Owner::from(record.principal.as_str()), record.revision);
        let ids = self
            .indexes
            .revisions_by_write_id
            .entry(owner.clone())
            .or_default();
        // Write ids should be unique. If one is reused, the newer write wins.
        let newest_revision = ids.entry(record.write_id.clone()).or_default();
        *newest_revision = revision.max(*newest_revision);
        let table = self.writes.entry(owner.clone()).or_default();
        let key = |revision| RecordKey::StateWrite(owner.clone(), revision);
        put_record(tracker, table, revision, record, key);
    }

    fn evict_oldest_write(&mut self, tracker: &mut ChangeTracker, owner: &Owner) -> Option<u64> {
        let table = self
            .writes
            .get(owner)
            .filter(|it| it.len() > MAX_RECENT_WRITES)?;
        let revision = table.get_min()?.0;
        let slot = remove_nested(&mut self.writes, owner, &revision)?;
        if let Some(ids) = self.indexes.revisions_by_write_id.get_mut(owner)
            && ids.get(&slot.record.write_id) == Some(&revision)
        {
            ids.remove(&slot.record.write_id);
        }
        tracker.mark_deleted(&slot, || RecordKey::StateWrite(owner.clone(), revision));
        Some(revision)
    }

    /// Advances the owner's revision and remembers the write id, if there is one. Evicts the oldest
    /// write ids beyond the limit.
    fn track_write(
        &mut self,
        tracker: &mut ChangeTracker,
        owner: &Owner,
        revision: u64,
        write_id: &Bytes,
    ) {
        let record = self.accounts.get(owner).map(|it| it.record.clone());
        let mut record = record.unwrap_or_default();
        if !write_id.is_empty() && revision > record.revision {
            let write = log::StateWrite {
                principal: owner.to_string(),
                revision,
                write_id: write_id.clone(),
            };
            self.put_write(tracker, Arc::new(write));
        }
        let account = Arc::make_mut(&mut record);
        account.principal = owner.to_string();
        account.revision = account.revision.max(revision);
        while let Some(evicted_revision) = self.evict_oldest_write(tracker, owner) {
            account.forgotten_up_to = account.forgotten_up_to.max(evicted_revision);
        }
        self.put_account(tracker, record);
    }

    pub(crate) fn keys(&self) -> Vec<RecordKey> {
        let mut keys = Vec::new();
        for (owner, table) in &self.variables {
            let key = |it: &Arc<str>| RecordKey::Variable(owner.clone(), it.clone());
            keys.extend(table.keys().map(key));
        }
        for (owner, table) in &self.leases {
            keys.extend(table.keys().map(|it| RecordKey::Lease(owner.clone(), *it)));
        }
        keys.extend(self.accounts.keys().cloned().map(RecordKey::StateAccount));
        for (owner, table) in &self.writes {
            let key = |it: &u64| RecordKey::StateWrite(owner.clone(), *it);
            keys.extend(table.keys().map(key));
        }
        keys
    }

    fn rebuild_indexes(&self) -> StateServiceIndexes {
        let mut indexes = StateServiceIndexes::default();
        for (owner, table) in &self.variables {
            for (name, slot) in table {
                indexes.adjust_used_bytes(owner, variable_size(&slot.record), 0);
                indexes.attach_to_lease(owner, name, &slot.record);
            }
        }
        for (owner, table) in &self.leases {
            indexes.adjust_used_bytes(owner, RECORD_OVERHEAD * table.len() as u64, 0);
        }
        for (owner, table) in &self.writes {
            let ids = indexes
                .revisions_by_write_id
                .entry(owner.clone())
                .or_default();
            // If a write id was reused, the newer write wins.
            let id = |(revision, slot): (&u64, &RecordSlot<log::StateWrite>)| {
                (slot.record.write_id.clone(), *revision)
            };
            ids.extend(table.iter().map(id));
        }
        indexes
    }

    /// Checks the indexes, leases and versions against the records.
    ///
    /// # Panics
    /// If an invariant is violated, which is a bug in this crate.
    pub(crate) fn check_invariants(&self) {
        assert_eq!(self.indexes, self.rebuild_indexes(), "indexes");
        for (owner, table) in &self.variables {
            assert!(!table.is_empty(), "{owner}: empty table of variables");
            for (name, slot) in table {
                let record = &slot.record;
                let lease = self
                    .leases
                    .get(owner)
                    .and_then(|it| it.get(&record.lease_id));
                assert!(
                    record.lease_id == 0 || lease.is_some(),
                    "{owner}: the lease of {name} does not exist"
                );
                let account_revision = self.accounts.get(owner).map_or(0, |it| it.record.revision);
                assert!(
                    record.version <= account_revision,
                    "{owner}: {name} is newer than revision {account_revision}"
                );
            }
        }
        for (owner, table) in &self.leases {
            assert!(!table.is_empty(), "{owner}: empty table of leases");
        }
        for (owner, table) in &self.writes {
            assert!(!table.is_empty(), "{owner}: empty table of writes");
            assert!(table.len() <= MAX_RECENT_WRITES, "{owner}: too many writes");
        }
    }
}

impl ClusterState {
    // ------------------------------------------------------------ reads

    /// Returns a variable of the state service.
    pub fn variable(&self, owner: &str, name: &str) -> Option<&Arc<log::Variable>> {
        let table = self.state_service.variables.get(owner)?;
        table.get(name).map(|it| &it.record)
    }

    /// Returns the owner's variables whose names start with `prefix` and sort after `after`, sorted
    /// by name.
    pub fn variables<'a>(
        &'a self,
        owner: &str,
        prefix: &'a str,
        after: Option<&str>,
    ) -> impl Iterator<Item = &'a Arc<log::Variable>> + use<'a> {
        let from = match after {
            Some(after) if after >= prefix => Bound::Excluded(after),
            _ => Bound::Included(prefix),
        };
        let table = self.state_service.variables.get(owner);
        let records = table.map(|it| it.range::<_, str>((from, Bound::Unbounded)));
        records
            .into_iter()
            .flatten()
            .take_while(move |(name, _)| name.starts_with(prefix))
            .map(|(_, slot)| &slot.record)
    }

    /// Returns whether any owner has a variable whose name starts with `prefix`.
    pub fn has_variable_with_prefix(&self, prefix: &str) -> bool {
        self.variables_with_prefix(prefix).next().is_some()
    }

    /// Returns the variables of all owners whose names start with `prefix`.
    pub fn variables_with_prefix<'a>(
        &'a self,
        prefix: &'a str,
    ) -> impl Iterator<Item = &'a Arc<log::Variable>> {
        let owners = self.state_service.variables.keys();
        owners.flat_map(move |it| self.variables(it, prefix, None))
    }

    /// Returns a lease of the state service.
    pub fn lease(&self, owner: &str, id: u64) -> Option<&Arc<log::Lease>> {
        Some(&self.state_service.leases.get(owner)?.get(&id)?.record)
    }

    /// Returns all leases, sorted by owner and id.
    pub fn leases(&self) -> impl Iterator<Item = &Arc<log::Lease>> {
        let tables = self.state_service.leases.values();
        tables.flat_map(|it| it.values().map(|slot| &slot.record))
    }

    /// Returns the names of the variables attached to a lease.
    pub fn variables_of_lease(&self, owner: &str, id: u64) -> impl Iterator<Item = &Arc<str>> {
        let names = self
            .state_service
            .indexes
            .variables_by_lease
            .get(&(owner.into(), id));
        names.into_iter().flatten()
    }

    /// Returns the revision of the owner's newest write, or 0 before the first.
    pub fn state_revision(&self, owner: &str) -> u64 {
        let account = self.state_service.accounts.get(owner);
        account.map_or(0, |it| it.record.revision)
    }

    /// Returns the revision of the write with this id, if it is among the newest
    /// [`MAX_RECENT_WRITES`].
    pub fn state_write_revision(&self, owner: &str, write_id: &[u8]) -> Option<u64> {
        let ids = self
            .state_service
            .indexes
            .revisions_by_write_id
            .get(owner)?;
        ids.get(write_id).copied()
    }

    /// Returns whether the ids of all writes after `revision` are still remembered.
    pub fn remembers_writes_since(&self, owner: &str, revision: u64) -> bool {
        let account = self.state_service.accounts.get(owner);
        account.is_none_or(|it| it.record.forgotten_up_to <= revision)
    }

    /// Returns the quota usage of the owner's variables and leases, in bytes.
    pub fn state_bytes(&self, owner: &str) -> u64 {
        let bytes = self.state_service.indexes.used_bytes.get(owner);
        bytes.copied().unwrap_or_default()
    }

    // ------------------------------------------------------------ operations

    pub(crate) fn apply_put_variable(&mut self, op: &log::PutVariable) {
        let Some(record) = &op.variable else { return };
        // A variable attached to a missing lease would never expire.
        if record.lease_id != 0 && self.lease(&record.principal, record.lease_id).is_none() {
            return;
        }
        let owner = Owner::from(record.principal.as_str());
        let (service, tracker) = (&mut self.state_service, &mut self.tracker);
        service.put_variable(tracker, Arc::new(record.clone()));
        service.track_write(tracker, &owner, record.version, &op.write_id);
    }

    pub(crate) fn apply_remove_variable(&mut self, op: &log::RemoveVariable) {
        let owner = Owner::from(op.principal.as_str());
        let (service, tracker) = (&mut self.state_service, &mut self.tracker);
        service.delete_variable(tracker, &owner, &op.name.as_str().into());
        service.track_write(tracker, &owner, op.revision, &op.write_id);
    }

    pub(crate) fn apply_put_lease(&mut self, op: &log::PutLease) {
        let Some(record) = &op.lease else { return };
        let owner = Owner::from(record.principal.as_str());
        let (service, tracker) = (&mut self.state_service, &mut self.tracker);
        service.put_lease(tracker, Arc::new(record.clone()));
        service.track_write(tracker, &owner, record.lease_id, &op.write_id);
    }

    pub(crate) fn apply_remove_lease(&mut self, op: &log::RemoveLease) {
        let owner = Owner::from(op.principal.as_str());
        let (service, tracker) = (&mut self.state_service, &mut self.tracker);
        service.delete_lease(tracker, &owner, op.lease_id);
        service.track_write(tracker, &owner, op.revision, &op.write_id);
    }
}
