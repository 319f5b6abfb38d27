//! Rows as bytes: out to the disk, and back at the start of a process.

use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use tepui_model::{log, records::Malformed, wire::quota::QuotaConfig};

use crate::{
    agent::AgentRecord,
    command::CommandRecord,
    dirty_tracking::SharedRecord,
    key::{KeyError, RecordKey},
    state::ClusterState,
    task::TaskRecord,
};

/// Why rows are not a state.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    /// A key that is none.
    #[error("cannot decode the key of a stored record")]
    Key(#[source] KeyError),
    /// A row that does not decode.
    #[error("cannot decode stored record {key:?}")]
    Record {
        /// Names the row.
        key: RecordKey,
        /// What is wrong with its bytes.
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// Rows of a cluster that has gone on to a version which this release does not know.
    #[error(
        "the stored state has cluster version {version}, but this release supports versions up \
         to {supported}; run a newer release"
    )]
    NewerVersion {
        /// Of the rows.
        version: u64,
        /// The newest one that this release knows.
        supported: u64,
    },
    /// A row that lies under a key that is not its own.
    #[error("the record stored under key {key:?} belongs to key {found:?}")]
    KeyMismatch {
        /// Where the row lies.
        key: RecordKey,
        /// Where it belongs.
        found: RecordKey,
    },
}

/// Rows that changed, not encoded yet: taking them costs a reference count each, so the thread
/// that applies entries leaves the encoding to the one that writes.
pub struct DirtyRecordSet(Vec<(RecordKey, Option<SharedRecord>)>);

impl DirtyRecordSet {
    /// Number of rows at most: one that came, went and came again counts twice.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether nothing changed.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Keys and rows as bytes, by key; `None` for a row that is gone (which may never have been
    /// written if rows were shared meanwhile).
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
    /// Rebuilds a state from the keys and rows of [`ClusterState::rows`] or
    /// [`ClusterState::take_dirty`], in any order. Nothing is dirty afterwards, and everything
    /// is hashed: no entry has to wait for that.
    ///
    /// # Errors
    /// The store is damaged or of a newer release.
    pub fn load<K, V>(records: impl IntoIterator<Item = (K, V)>) -> Result<ClusterState, LoadError>
    where
        K: AsRef<[u8]>,
        V: AsRef<[u8]>,
    {
        ClusterState::load_supporting(crate::state::VERSION, records)
    }

    /// As [`ClusterState::load`] for a replica that knows versions up to `supported`.
    ///
    /// # Errors
    /// As there.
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
        // The cluster's row is the first by key. What a newer version wrote behind it is not
        // damaged because this release cannot read it.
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
        // Rows that stay encoded are not looked into again, and a disk may have damaged them.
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
        match actual_key == key {
            true => Ok(()),
            false => Err(LoadError::KeyMismatch {
                key,
                found: actual_key,
            }),
        }
    }

    /// Every key, in order.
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
        keys.sort();
        keys
    }

    /// Every row: key and bytes, by key.
    pub fn records(&self) -> impl Iterator<Item = (Bytes, Bytes)> {
        self.keys()
            .into_iter()
            .filter_map(|key| Some((key.to_bytes().into(), self.slot(&key)?.encode().into())))
    }

    /// The rows that changed since the last call, as they are now. A copy tracks nothing and
    /// yields nothing. After [`ClusterState::new`] the cluster's row is dirty.
    pub fn take_dirty(&mut self) -> DirtyRecordSet {
        let (changed, deleted) = self.tracker.take_dirty();
        // One that is gone for good, and one that is there again, stand in the other list.
        let changed = changed.into_iter().filter_map(|key| {
            let record = self.slot(&key)?.shared_record();
            Some((key, Some(record)))
        });
        let deleted = deleted.into_iter().filter(|it| self.slot(it).is_none());
        DirtyRecordSet(changed.chain(deleted.map(|key| (key, None))).collect())
    }

    /// Number of rows that [`ClusterState::take_dirty`] would hand out, at most.
    pub fn dirty_len(&self) -> usize {
        self.tracker.dirty_len()
    }
}
