//! Encodes records for the disk, and loads them at startup.

use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use tepui_model::{records::Malformed, wire::quota::QuotaConfig};
use tepui_protocol::log;

use crate::{
    agent::AgentRecord,
    command::CommandRecord,
    directory,
    dirty_tracking::SharedRecord,
    key::{KeyError, RecordKey},
    state::ClusterState,
    task::TaskRecord,
};

/// An error from loading the state from stored records.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    /// A key cannot be decoded.
    #[error("cannot decode the key of a stored record")]
    Key(#[source] KeyError),
    /// A record cannot be decoded.
    #[error("cannot decode stored record {key:?}")]
    Record {
        /// The record's key.
        key: RecordKey,
        /// The decoding error.
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// The stored cluster version is newer than this release supports.
    #[error(
        "the stored state has cluster version {version}, but this release supports versions up \
         to {supported}; run a newer release"
    )]
    NewerVersion {
        /// The stored cluster version.
        version: u64,
        /// The newest version that this release supports.
        supported: u64,
    },
    /// A record is stored under a key that does not match its contents.
    #[error("the record stored under key {key:?} belongs to key {found:?}")]
    KeyMismatch {
        /// The key that the record is stored under.
        key: RecordKey,
        /// The key derived from the record's contents.
        found: RecordKey,
    },
}

/// Changed records that are not encoded yet. Collecting them costs one reference count each, so the
/// apply thread can leave the encoding to the disk thread.
pub struct DirtyRecordSet(Vec<(RecordKey, Option<SharedRecord>)>);

impl DirtyRecordSet {
    /// Returns an upper limit of the number of records. One that was created, deleted and recreated
    /// counts twice.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns whether no record changed.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Encodes the keys and records, sorted by key. `None` marks a deleted record, which may never
    /// have been written if [`ClusterState::share_records`] was called in the meantime.
    pub fn encode(self) -> Vec<(Bytes, Option<Bytes>)> {
        let keyed = self
            .0
            .into_iter()
            .map(|(key, record)| (key.to_bytes(), record));
        let mut keyed: Vec<_> = keyed.collect();
        keyed.sort_by(|one, other| one.0.cmp(&other.0));
        keyed.dedup_by(|one, other| one.0 == other.0);
        let encode = |(key, record): (Vec<u8>, Option<SharedRecord>)| {
            (key.into(), record.map(|it| it.encode_record().into()))
        };
        keyed.into_iter().map(encode).collect()
    }
}

impl std::fmt::Debug for DirtyRecordSet {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list()
            .entries(self.0.iter().map(|it| &it.0))
            .finish()
    }
}

impl ClusterState {
    /// Rebuilds a state from the keys and records of [`ClusterState::records`] or
    /// [`ClusterState::take_dirty`], in any order. Afterwards no record is dirty and all are
    /// hashed, so that no log entry has to wait for hashing.
    ///
    /// # Errors
    /// The store is corrupt, or was written by a newer release.
    pub fn load<K, V>(records: impl IntoIterator<Item = (K, V)>) -> Result<ClusterState, LoadError>
    where
        K: AsRef<[u8]>,
        V: AsRef<[u8]>,
    {
        ClusterState::load_supporting(crate::state::VERSION, records)
    }

    /// Like [`ClusterState::load`], for a replica that supports versions up to `supported`.
    ///
    /// # Errors
    /// See [`ClusterState::load`].
    pub fn load_supporting<K, V>(
        supported: u64,
        records: impl IntoIterator<Item = (K, V)>,
    ) -> Result<ClusterState, LoadError>
    where
        K: AsRef<[u8]>,
        V: AsRef<[u8]>,
    {
        let mut state = ClusterState::new().with_supported_version(supported);
        let loaded = records.into_iter().try_for_each(|(key, record)| {
            let key = RecordKey::from_bytes(key.as_ref()).map_err(LoadError::Key)?;
            state.load_record(key, record.as_ref())
        });
        // Check the version before any load error. The cluster record sorts first, so it is already
        // loaded, and a record of a newer version must not be reported as corrupt.
        let version = state.cluster_version();
        if version > supported {
            return Err(LoadError::NewerVersion { version, supported });
        }
        loaded?;
        state.hash();
        state.tracker.reset_dirty();
        Ok(state)
    }

    fn load_record(&mut self, key: RecordKey, bytes: &[u8]) -> Result<(), LoadError> {
        fn decode<M: Message + Default>(
            key: &RecordKey,
            bytes: &[u8],
        ) -> Result<Arc<M>, LoadError> {
            M::decode(bytes)
                .map(Arc::new)
                .map_err(|it| LoadError::Record {
                    key: key.clone(),
                    source: it.into(),
                })
        }
        // Records that stay encoded are never validated again, so decode them once here to detect
        // disk corruption.
        fn validated<M: Message + Default, R>(
            key: &RecordKey,
            bytes: &[u8],
            record: Result<R, Malformed>,
        ) -> Result<Arc<R>, LoadError> {
            decode::<M>(key, bytes)?;
            record.map(Arc::new).map_err(|it| LoadError::Record {
                key: key.clone(),
                source: it.into(),
            })
        }
        let actual_key = match &key {
            RecordKey::Cluster => {
                self.put_cluster(decode(&key, bytes)?);
                RecordKey::Cluster
            }
            RecordKey::Agent(_) => {
                let record: Arc<log::Agent> = decode(&key, bytes)?;
                let id = record.agent_id.as_str().into();
                let actual_key = RecordKey::Agent(record.agent_id.as_str().into());
                self.put_agent(id, Arc::new(AgentRecord::from(&*record)));
                actual_key
            }
            RecordKey::Command(agent, _) => {
                let record =
                    validated::<log::Command, _>(&key, bytes, CommandRecord::parse(bytes))?;
                let actual_key = RecordKey::Command(agent.clone(), record.sequence);
                self.put_command(agent, record);
                actual_key
            }
            RecordKey::Framework(_) => {
                let record: Arc<log::Framework> = decode(&key, bytes)?;
                let actual_key = RecordKey::Framework(record.framework_id.as_str().into());
                self.put_framework(record.framework_id.as_str().into(), record);
                actual_key
            }
            RecordKey::Task(..) => {
                let record =
                    validated::<log::Task, _>(&key, bytes, TaskRecord::parse(bytes, self))?;
                let actual_key =
                    RecordKey::Task(record.framework_id.clone(), record.task_id.clone());
                self.put_task(record);
                actual_key
            }
            RecordKey::CompletedTask(..) => {
                let record =
                    validated::<log::Task, _>(&key, bytes, TaskRecord::parse(bytes, self))?;
                let actual_key =
                    RecordKey::CompletedTask(record.framework_id.clone(), record.ring_sequence);
                self.put_completed_task(record);
                actual_key
            }
            RecordKey::Executor(..) => {
                let record: Arc<log::Executor> = decode(&key, bytes)?;
                let actual_key = RecordKey::Executor(
                    record.framework_id.as_str().into(),
                    record.agent_id.as_str().into(),
                    record.executor_id.as_str().into(),
                );
                self.put_executor(record);
                actual_key
            }
            RecordKey::Operation(_) => {
                let record: Arc<log::OfferOperation> = decode(&key, bytes)?;
                let actual_key = RecordKey::Operation(record.uuid.as_str().into());
                self.put_operation(record);
                actual_key
            }
            RecordKey::Weight(_) => {
                let record: Arc<log::Weight> = decode(&key, bytes)?;
                let actual_key = RecordKey::Weight(record.role.as_str().into());
                self.put_weight(record);
                actual_key
            }
            RecordKey::Quota(_) => {
                let record: Arc<QuotaConfig> = decode(&key, bytes)?;
                let actual_key = RecordKey::Quota(record.role.as_str().into());
                self.put_quota(record);
                actual_key
            }
            RecordKey::Maintenance => {
                self.put_maintenance(decode(&key, bytes)?);
                RecordKey::Maintenance
            }
            RecordKey::Directory(..) => {
                let record: Arc<log::DirectoryRecord> = decode(&key, bytes)?;
                let actual_key =
                    directory::record_key(directory::key_of(record.table(), &record.name));
                self.put_directory_record(record);
                actual_key
            }
            RecordKey::Variable(..) => {
                let record: Arc<log::Variable> = decode(&key, bytes)?;
                let actual_key = RecordKey::Variable(
                    record.principal.as_str().into(),
                    record.name.as_str().into(),
                );
                self.state_service.put_variable(&mut self.tracker, record);
                actual_key
            }
            RecordKey::Lease(..) => {
                let record: Arc<log::Lease> = decode(&key, bytes)?;
                let actual_key =
                    RecordKey::Lease(record.principal.as_str().into(), record.lease_id);
                self.state_service.put_lease(&mut self.tracker, record);
                actual_key
            }
            RecordKey::StateAccount(_) => {
                let record: Arc<log::StateAccount> = decode(&key, bytes)?;
                let actual_key = RecordKey::StateAccount(record.principal.as_str().into());
                self.state_service.put_account(&mut self.tracker, record);
                actual_key
            }
            RecordKey::StateWrite(..) => {
                let record: Arc<log::StateWrite> = decode(&key, bytes)?;
                let actual_key =
                    RecordKey::StateWrite(record.principal.as_str().into(), record.revision);
                self.state_service.put_write(&mut self.tracker, record);
                actual_key
            }
        };
        if actual_key == key {
            Ok(())
        } else {
            Err(LoadError::KeyMismatch {
                key,
                found: actual_key,
            })
        }
    }

    /// Returns all keys, sorted.
    pub(crate) fn keys(&self) -> Vec<RecordKey> {
        let mut keys = vec![RecordKey::Cluster];
        keys.extend(self.agents.keys().cloned().map(RecordKey::Agent));
        for (agent, table) in &self.commands {
            keys.extend(
                table
                    .keys()
                    .map(|it| RecordKey::Command(agent.clone(), *it)),
            );
        }
        keys.extend(self.frameworks.keys().cloned().map(RecordKey::Framework));
        for (framework, table) in &self.tasks {
            let key = |it: &_| RecordKey::Task(framework.clone(), Clone::clone(it));
            keys.extend(table.keys().map(key));
        }
        for (framework, table) in &self.completed_tasks {
            let key = |it: &u64| RecordKey::CompletedTask(framework.clone(), *it);
            keys.extend(table.keys().map(key));
        }
        for (agent, table) in &self.executors {
            keys.extend(table.keys().map(|(framework, executor)| {
                RecordKey::Executor(framework.clone(), agent.clone(), executor.clone())
            }));
        }
        keys.extend(self.operations.keys().cloned().map(RecordKey::Operation));
        keys.extend(self.weights.keys().cloned().map(RecordKey::Weight));
        keys.extend(self.quotas.keys().cloned().map(RecordKey::Quota));
        keys.extend(self.maintenance.as_ref().map(|_| RecordKey::Maintenance));
        keys.extend(self.state_service.keys());
        keys.extend(
            self.directory
                .slots
                .keys()
                .cloned()
                .map(directory::record_key),
        );
        keys.sort();
        keys
    }

    /// Returns the encoded key and value of every record, sorted by key.
    pub fn records(&self) -> impl Iterator<Item = (Bytes, Bytes)> {
        self.keys()
            .into_iter()
            .filter_map(|key| Some((key.to_bytes().into(), self.slot(&key)?.encode().into())))
    }

    /// Returns the current values of the records that changed since the last call. A clone does not
    /// track dirty records and returns none. After [`ClusterState::new`], the cluster record is
    /// dirty.
    pub fn take_dirty(&mut self) -> DirtyRecordSet {
        let (changed, deleted) = self.tracker.take_dirty();
        // Skip changed keys that were since deleted, and deleted keys that were recreated: the
        // other list covers them.
        let changed = changed.into_iter().filter_map(|key| {
            let record = self.slot(&key)?.shared_record();
            Some((key, Some(record)))
        });
        let deleted = deleted.into_iter().filter(|it| self.slot(it).is_none());
        DirtyRecordSet(changed.chain(deleted.map(|key| (key, None))).collect())
    }

    /// Returns an upper limit of the number of records that [`ClusterState::take_dirty`] would
    /// return.
    pub fn dirty_len(&self) -> usize {
        self.tracker.dirty_len()
    }
}
