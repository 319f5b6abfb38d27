//! The tables of the replicated state, and their read accessors.

use std::{ops::Bound, sync::Arc};

use tepui_model::{
    id::{AgentId, ExecutorId, FrameworkId, TaskId},
    time::ClusterTime,
    wire::quota::QuotaConfig,
};
use tepui_protocol::log;

use crate::{
    agent::AgentRecord,
    command::CommandRecord,
    directory::DirectoryRecords,
    dirty_tracking::{AnyRecord, AnyRecordSlot, ChangeTracker, RecordSlot, record_hash},
    eviction::CompletedTasks,
    key::RecordKey,
    table::{Iter, Set, Table},
    task::TaskRecord,
    variables::StateServiceTables,
};

/// The newest version of the log and record format that this release supports. It is incremented by
/// every release that adds a field or operation (see `field_versions.txt`) or changes an
/// operation's behavior.
pub const VERSION: u64 = 5;
/// The first cluster version in which all masters keep the settings of the cluster's hosts and the
/// clients of its identity provider. An older master would drop them when it rewrites their variable.
pub const CLUSTER_SETTINGS_VERSION: u64 = 5;
/// The first cluster version with a record for each team, user, token, host and network, and with an
/// operation for the events of volumes.
pub const DIRECTORY_RECORDS_VERSION: u64 = 5;
/// The first cluster version in which all masters read compressed log entries.
pub const COMPRESSED_ENTRIES_VERSION: u64 = 5;
/// The first cluster version in which all masters read [`crate::master_variables`].
pub const MASTER_VARIABLES_VERSION: u64 = 4;
/// The first cluster version in which all masters understand [`crate::GRACEFUL_DRAIN`].
pub const GRACEFUL_DRAIN_VERSION: u64 = 3;
/// The first cluster version in which completed tasks are also limited by
/// [`MAX_COMPLETED_TASK_BYTES`].
pub(crate) const COMPLETED_BYTES_VERSION: u64 = 2;
/// A future version used only by tests; see `tepui.log.v1.Synthetic`.
pub const SYNTHETIC_VERSION: u64 = VERSION + 1;

/// Maximum number of completed frameworks (Mesos' default for `--max_completed_frameworks`).
pub const MAX_COMPLETED_FRAMEWORKS: usize = 50;
/// Maximum number of completed tasks per framework (Mesos' default for
/// `--max_completed_tasks_per_framework`).
pub const MAX_COMPLETED_TASKS: usize = 1000;
/// Maximum encoded size of a framework's completed tasks, which is 8 KB per task in a full ring. A
/// task that embeds files in its `TaskInfo` can take 2 MB.
pub const MAX_COMPLETED_TASK_BYTES: usize = 8 << 20;
/// Maximum number of unreachable tasks per framework (Mesos' default for
/// `--max_unreachable_tasks_per_framework`).
pub const MAX_UNREACHABLE_TASKS: usize = 1000;

/// The replicated state of a cluster; see the crate documentation.
///
/// A clone shares all data that neither side changes. It does not track dirty records
/// ([`ClusterState::take_dirty`]).
#[derive(Clone, Debug)]
pub struct ClusterState {
    pub(crate) cluster: RecordSlot<log::Cluster>,
    pub(crate) agents: Table<AgentId, RecordSlot<AgentRecord>>,
    pub(crate) commands: Table<AgentId, Table<u64, RecordSlot<CommandRecord>>>,
    // Both live and completed frameworks.
    pub(crate) frameworks: Table<FrameworkId, RecordSlot<log::Framework>>,
    pub(crate) tasks: Table<FrameworkId, Table<TaskId, RecordSlot<TaskRecord>>>,
    pub(crate) completed_tasks: Table<FrameworkId, Table<u64, RecordSlot<TaskRecord>>>,
    pub(crate) executors:
        Table<AgentId, Table<(FrameworkId, ExecutorId), RecordSlot<log::Executor>>>,
    pub(crate) operations: Table<Arc<str>, RecordSlot<log::OfferOperation>>,
    pub(crate) weights: Table<Arc<str>, RecordSlot<log::Weight>>,
    pub(crate) quotas: Table<Arc<str>, RecordSlot<QuotaConfig>>,
    pub(crate) maintenance: Option<RecordSlot<log::SetMaintenance>>,
    pub(crate) directory: DirectoryRecords,
    pub(crate) state_service: StateServiceTables,
    pub(crate) indexes: ClusterIndexes,
    pub(crate) tracker: ChangeTracker,
    /// The newest cluster version that this replica supports. It is local, not replicated.
    pub(crate) supported_version: u64,
}

/// Sentinel value of `disconnected_at_ns` for a framework that is being removed. No framework can
/// really have disconnected at cluster time 0.
pub const REMOVAL_IN_PROGRESS: u64 = 0;

/// The first cluster version in which all masters understand [`REMOVAL_IN_PROGRESS`].
pub const INCREMENTAL_REMOVAL_VERSION: u64 = 2;

/// Returns whether the framework is being removed incrementally. It cannot resubscribe.
pub fn is_being_removed(record: &log::Framework) -> bool {
    !record.completed && record.disconnected_at_ns == Some(REMOVAL_IN_PROGRESS)
}

/// Secondary indexes, derived from the records and rebuilt by [`ClusterState::load`]. Empty sets
/// are removed.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct ClusterIndexes {
    pub(crate) tasks_by_agent: Table<AgentId, Set<(FrameworkId, TaskId)>>,
    // Oldest first.
    pub(crate) unreachable_tasks: Table<FrameworkId, Table<u64, TaskId>>,
    pub(crate) completed_tasks: Table<FrameworkId, CompletedTasks>,
    // Oldest first.
    pub(crate) completed_frameworks: Table<u64, FrameworkId>,
    pub(crate) executors_by_framework: Table<FrameworkId, Set<(AgentId, ExecutorId)>>,
    pub(crate) operations_by_agent: Table<AgentId, Set<Arc<str>>>,
    pub(crate) operations_by_framework: Table<FrameworkId, Set<Arc<str>>>,
}

impl Default for ClusterState {
    fn default() -> ClusterState {
        ClusterState::new()
    }
}

impl ClusterState {
    /// Creates the empty state of a cluster that has not been bootstrapped.
    pub fn new() -> ClusterState {
        let mut tracker = ChangeTracker::new();
        let cluster = tracker.add(Arc::default(), || RecordKey::Cluster);
        ClusterState {
            cluster,
            agents: Table::new(),
            commands: Table::new(),
            frameworks: Table::new(),
            tasks: Table::new(),
            completed_tasks: Table::new(),
            executors: Table::new(),
            operations: Table::new(),
            weights: Table::new(),
            quotas: Table::new(),
            maintenance: None,
            directory: DirectoryRecords::default(),
            state_service: StateServiceTables::default(),
            indexes: ClusterIndexes::default(),
            tracker,
            supported_version: VERSION,
        }
    }

    /// Overrides the newest supported cluster version, for upgrade tests.
    #[must_use]
    pub fn with_supported_version(mut self, supported: u64) -> ClusterState {
        self.supported_version = supported;
        self
    }

    // ------------------------------------------------------------ the cluster

    /// Returns the record that describes the cluster itself.
    pub fn cluster(&self) -> &Arc<log::Cluster> {
        &self.cluster.record
    }

    /// Returns whether `FormCluster` has been applied. It is false for an empty store.
    pub fn is_formed(&self) -> bool {
        !self.cluster.record.cluster_id.is_empty()
    }

    /// Returns the cluster version, which limits the fields and operations that the log may use.
    pub fn cluster_version(&self) -> u64 {
        self.cluster.record.cluster_version.max(1)
    }

    /// Returns the newest cluster version that this replica supports.
    pub fn supported_version(&self) -> u64 {
        self.supported_version
    }

    /// Returns the cluster time of the newest applied entry.
    pub fn cluster_time(&self) -> ClusterTime {
        ClusterTime(self.cluster.record.cluster_time_ns)
    }

    // ------------------------------------------------------------ agents

    /// Returns an agent in any state.
    pub fn agent(&self, agent: &AgentId) -> Option<&Arc<AgentRecord>> {
        self.agents.get(agent).map(|it| &it.record)
    }

    /// Returns all agents in any state, sorted by id.
    pub fn agents(&self) -> impl ExactSizeIterator<Item = (&AgentId, &Arc<AgentRecord>)> {
        self.agents.iter().map(|(id, slot)| (id, &slot.record))
    }

    /// Returns the commands that the agent has not confirmed, oldest first.
    pub fn pending_commands(
        &self,
        agent: &AgentId,
    ) -> impl Iterator<Item = &CommandRecord> + use<'_> {
        iter_records(self.commands.get(agent)).map(|(_, record)| &**record)
    }

    /// Returns the agent's oldest pending command that equals `kind`. Commands are compared in
    /// encoded form.
    pub fn pending_command(
        &self,
        agent: &AgentId,
        kind: &log::command::Kind,
    ) -> Option<&CommandRecord> {
        let mut wanted = Vec::new();
        kind.encode(&mut wanted);
        self.pending_commands(agent).find(|it| *it.kind == wanted)
    }

    /// Returns the number of commands that the agent has not confirmed.
    pub fn pending_command_count(&self, agent: &AgentId) -> usize {
        self.commands.get(agent).map_or(0, Table::len)
    }

    // ------------------------------------------------------------ frameworks

    /// Returns a live or completed framework; see its `completed` field.
    pub fn framework(&self, framework: &FrameworkId) -> Option<&Arc<log::Framework>> {
        self.frameworks.get(framework).map(|it| &it.record)
    }

    /// Like [`Self::framework`], with the id as a string.
    pub fn framework_by_str(&self, framework: &str) -> Option<&Arc<log::Framework>> {
        self.frameworks.get(framework).map(|it| &it.record)
    }

    /// Returns the frameworks that are not completed, sorted by id.
    pub fn frameworks(&self) -> impl Iterator<Item = (&FrameworkId, &Arc<log::Framework>)> {
        let live = |slot: &RecordSlot<log::Framework>| !slot.record.completed;
        self.frameworks
            .iter()
            .filter(move |(_, slot)| live(slot))
            .map(|(id, slot)| (id, &slot.record))
    }

    /// Returns the completed frameworks, oldest first.
    pub fn completed_frameworks(
        &self,
    ) -> impl Iterator<Item = (&FrameworkId, &Arc<log::Framework>)> {
        self.indexes
            .completed_frameworks
            .values()
            .filter_map(|id| Some((id, &self.frameworks.get(id)?.record)))
    }

    // ------------------------------------------------------------ tasks

    /// Returns a task that is not completed. It may be unreachable.
    pub fn task(&self, framework: &FrameworkId, task: &TaskId) -> Option<&Arc<TaskRecord>> {
        self.tasks.get(framework)?.get(task).map(|it| &it.record)
    }

    /// Like [`Self::task`], with the ids as strings.
    pub fn task_by_str(&self, framework: &str, task: &str) -> Option<&Arc<TaskRecord>> {
        self.tasks.get(framework)?.get(task).map(|it| &it.record)
    }

    /// Returns all tasks that are not completed, including unreachable ones, sorted by framework
    /// and id.
    pub fn tasks(&self) -> impl Iterator<Item = (&FrameworkId, &TaskId, &Arc<TaskRecord>)> {
        self.tasks.iter().flat_map(|(framework, tasks)| {
            tasks
                .iter()
                .map(move |(task, slot)| (framework, task, &slot.record))
        })
    }

    /// Returns the framework's tasks that are not completed, including unreachable ones, sorted by
    /// id.
    pub fn tasks_of_framework(
        &self,
        framework: &FrameworkId,
    ) -> impl Iterator<Item = (&TaskId, &Arc<TaskRecord>)> + use<'_> {
        iter_records(self.tasks.get(framework))
    }

    /// Like [`Self::tasks_of_framework`], but starts after the task id `after`, if given.
    pub fn tasks_of_framework_after(
        &self,
        framework: &FrameworkId,
        after: Option<&TaskId>,
    ) -> impl Iterator<Item = (&TaskId, &Arc<TaskRecord>)> + use<'_> {
        let from = after.map_or(Bound::Unbounded, |it| Bound::Excluded(it.clone()));
        let table = self.tasks.get(framework).into_iter();
        table
            .flat_map(move |it| it.range((from.clone(), Bound::Unbounded)))
            .map(|(id, slot)| (id, &slot.record))
    }

    /// Returns the agent's tasks that are not completed, including unreachable ones, sorted by
    /// framework and id.
    pub fn tasks_of_agent(
        &self,
        agent: &AgentId,
    ) -> impl Iterator<Item = (&FrameworkId, &TaskId, &Arc<TaskRecord>)> + use<'_> {
        self.indexes
            .tasks_by_agent
            .get(agent)
            .into_iter()
            .flatten()
            .filter_map(|(framework, task)| Some((framework, task, self.task(framework, task)?)))
    }

    /// Returns the number of the agent's tasks that are not completed, including unreachable ones.
    pub fn task_count_of_agent(&self, agent: &AgentId) -> usize {
        let tasks = self.indexes.tasks_by_agent.get(agent);
        tasks.map_or(0, Set::len)
    }

    /// Returns the framework's unreachable tasks, oldest first.
    pub fn unreachable_tasks(
        &self,
        framework: &FrameworkId,
    ) -> impl Iterator<Item = &Arc<TaskRecord>> + use<'_> {
        let tasks = self.tasks.get(framework);
        self.indexes
            .unreachable_tasks
            .get(framework)
            .into_iter()
            .flat_map(Table::values)
            .filter_map(move |task| Some(&tasks?.get(task)?.record))
    }

    /// Returns the framework's completed tasks, oldest first.
    pub fn completed_tasks(
        &self,
        framework: &FrameworkId,
    ) -> impl ExactSizeIterator<Item = &Arc<TaskRecord>> + use<'_> {
        iter_records(self.completed_tasks.get(framework)).map(|(_, record)| record)
    }

    // ------------------------------------------------------------ executors

    /// Returns an executor.
    pub fn executor(
        &self,
        framework: &FrameworkId,
        agent: &AgentId,
        executor: &ExecutorId,
    ) -> Option<&Arc<log::Executor>> {
        self.executors
            .get(agent)?
            .get(&(framework.clone(), executor.clone()))
            .map(|it| &it.record)
    }

    /// Returns all executors, sorted by agent, framework and id.
    pub fn executors(&self) -> impl Iterator<Item = &Arc<log::Executor>> {
        self.executors
            .values()
            .flat_map(|it| it.values().map(|slot| &slot.record))
    }

    /// Returns the agent's executors, sorted by framework and id.
    pub fn executors_of_agent(
        &self,
        agent: &AgentId,
    ) -> impl Iterator<Item = (&FrameworkId, &ExecutorId, &Arc<log::Executor>)> + use<'_> {
        iter_records(self.executors.get(agent))
            .map(|((framework, executor), record)| (framework, executor, record))
    }

    /// Returns the framework's executors, sorted by agent and id.
    pub fn executors_of_framework(
        &self,
        framework: &FrameworkId,
    ) -> impl Iterator<Item = &Arc<log::Executor>> + use<'_> {
        let id = framework.clone();
        self.indexes
            .executors_by_framework
            .get(framework)
            .into_iter()
            .flatten()
            .filter_map(move |(agent, executor)| self.executor(&id, agent, executor))
    }

    // ------------------------------------------------------------ operations

    /// Returns an offer operation by the hexadecimal uuid that the master assigned.
    pub fn operation(&self, uuid: &str) -> Option<&Arc<log::OfferOperation>> {
        self.operations.get(uuid).map(|it| &it.record)
    }

    /// Returns all offer operations, sorted by uuid.
    pub fn operations(&self) -> impl ExactSizeIterator<Item = &Arc<log::OfferOperation>> {
        self.operations.values().map(|it| &it.record)
    }

    /// Returns the agent's offer operations, sorted by uuid.
    pub fn operations_of_agent(
        &self,
        agent: &AgentId,
    ) -> impl Iterator<Item = &Arc<log::OfferOperation>> + use<'_> {
        self.lookup_operations(self.indexes.operations_by_agent.get(agent))
    }

    /// Returns the framework's offer operations, sorted by uuid.
    pub fn operations_of_framework(
        &self,
        framework: &FrameworkId,
    ) -> impl Iterator<Item = &Arc<log::OfferOperation>> + use<'_> {
        self.lookup_operations(self.indexes.operations_by_framework.get(framework))
    }

    fn lookup_operations<'a>(
        &'a self,
        uuids: Option<&'a Set<Arc<str>>>,
    ) -> impl Iterator<Item = &'a Arc<log::OfferOperation>> {
        uuids
            .into_iter()
            .flatten()
            .filter_map(|uuid| self.operation(uuid))
    }

    // ------------------------------------------------------------ weights, quotas, maintenance

    /// Returns the weight of a role in millionths, if one is set.
    pub fn weight(&self, role: &str) -> Option<u64> {
        self.weights.get(role).map(|it| it.record.micro)
    }

    /// Returns all configured weights in millionths, sorted by role.
    pub fn weights(&self) -> impl ExactSizeIterator<Item = (&str, u64)> {
        self.weights
            .iter()
            .map(|(role, slot)| (role.as_ref(), slot.record.micro))
    }

    /// Returns the quota of a role, if one is set.
    pub fn quota(&self, role: &str) -> Option<&Arc<QuotaConfig>> {
        self.quotas.get(role).map(|it| &it.record)
    }

    /// Returns all configured quotas, sorted by role.
    pub fn quotas(&self) -> impl ExactSizeIterator<Item = (&str, &Arc<QuotaConfig>)> {
        self.quotas
            .iter()
            .map(|(role, slot)| (role.as_ref(), &slot.record))
    }

    /// Returns the maintenance schedules and the maintenance modes of hosts, if any are set.
    pub fn maintenance(&self) -> Option<&Arc<log::SetMaintenance>> {
        self.maintenance.as_ref().map(|it| &it.record)
    }

    // ------------------------------------------------------------ hash and dirty tracking

    /// Replaces this state with `copy`, so that it shares memory with the state that `copy` was
    /// cloned from. `copy` must hold equal records, by having applied the same operations. The set
    /// of dirty records is preserved. Returns the old state, so that the caller can drop it off the
    /// hot path.
    pub fn share_records(&mut self, mut copy: ClusterState) -> ClusterState {
        debug_assert_eq!(
            self.hash(),
            copy.hash(),
            "only equal states can share records"
        );
        self.tracker.transfer_dirty(&mut copy.tracker);
        std::mem::replace(self, copy)
    }

    /// Returns an upper limit of the number of records changed since the last
    /// [`ClusterState::hash`]. It includes records that were deleted since.
    pub fn unhashed_len(&self) -> usize {
        self.tracker.unhashed_len()
    }

    /// Disables hashing and dirty tracking, for read-only copies.
    pub fn stop_tracking(&mut self) {
        self.tracker.stop();
    }

    /// Returns the hash of all records, or 0 after [`ClusterState::stop_tracking`]. It encodes each
    /// record that changed since the last call.
    pub fn hash(&mut self) -> u64 {
        for key in self.tracker.take_unhashed() {
            let Some(slot) = self.slot_mut(&key).filter(|it| !it.is_hashed()) else {
                continue;
            };
            let hash = record_hash(&key, &slot.encode());
            slot.set_hash(hash);
            self.tracker.add_hash(hash);
        }
        self.tracker.hash_sum()
    }

    pub(crate) fn slot(&self, key: &RecordKey) -> Option<&dyn AnyRecordSlot> {
        fn erase<V: AnyRecord + 'static>(
            slot: Option<&RecordSlot<V>>,
        ) -> Option<&dyn AnyRecordSlot> {
            slot.map(|it| it as &dyn AnyRecordSlot)
        }
        match key {
            RecordKey::Cluster => Some(&self.cluster),
            RecordKey::Agent(agent) => erase(self.agents.get(agent)),
            RecordKey::Command(agent, sequence) => erase(self.commands.get(agent)?.get(sequence)),
            RecordKey::Framework(framework) => erase(self.frameworks.get(framework)),
            RecordKey::Task(framework, task) => erase(self.tasks.get(framework)?.get(task)),
            RecordKey::CompletedTask(framework, ring_sequence) => {
                erase(self.completed_tasks.get(framework)?.get(ring_sequence))
            }
            RecordKey::Executor(framework, agent, executor) => {
                let key = (framework.clone(), executor.clone());
                erase(self.executors.get(agent)?.get(&key))
            }
            RecordKey::Operation(uuid) => erase(self.operations.get(uuid)),
            RecordKey::Weight(role) => erase(self.weights.get(role)),
            RecordKey::Quota(role) => erase(self.quotas.get(role)),
            RecordKey::Maintenance => erase(self.maintenance.as_ref()),
            RecordKey::Directory(table, name) => {
                erase(self.directory.slots.get(&(*table, name.clone())))
            }
            RecordKey::Variable(owner, name) => {
                erase(self.state_service.variables.get(owner)?.get(name))
            }
            RecordKey::Lease(owner, id) => erase(self.state_service.leases.get(owner)?.get(id)),
            RecordKey::StateAccount(owner) => erase(self.state_service.accounts.get(owner)),
            RecordKey::StateWrite(owner, revision) => {
                erase(self.state_service.writes.get(owner)?.get(revision))
            }
        }
    }

    fn slot_mut(&mut self, key: &RecordKey) -> Option<&mut dyn AnyRecordSlot> {
        fn erase<V: AnyRecord + 'static>(
            slot: Option<&mut RecordSlot<V>>,
        ) -> Option<&mut dyn AnyRecordSlot> {
            slot.map(|it| it as &mut dyn AnyRecordSlot)
        }
        match key {
            RecordKey::Cluster => Some(&mut self.cluster),
            RecordKey::Agent(agent) => erase(self.agents.get_mut(agent)),
            RecordKey::Command(agent, sequence) => {
                erase(self.commands.get_mut(agent)?.get_mut(sequence))
            }
            RecordKey::Framework(framework) => erase(self.frameworks.get_mut(framework)),
            RecordKey::Task(framework, task) => erase(self.tasks.get_mut(framework)?.get_mut(task)),
            RecordKey::CompletedTask(framework, ring_sequence) => erase(
                self.completed_tasks
                    .get_mut(framework)?
                    .get_mut(ring_sequence),
            ),
            RecordKey::Executor(framework, agent, executor) => {
                let key = (framework.clone(), executor.clone());
                erase(self.executors.get_mut(agent)?.get_mut(&key))
            }
            RecordKey::Operation(uuid) => erase(self.operations.get_mut(uuid)),
            RecordKey::Weight(role) => erase(self.weights.get_mut(role)),
            RecordKey::Quota(role) => erase(self.quotas.get_mut(role)),
            RecordKey::Maintenance => erase(self.maintenance.as_mut()),
            RecordKey::Directory(table, name) => {
                erase(self.directory.slots.get_mut(&(*table, name.clone())))
            }
            RecordKey::Variable(owner, name) => {
                erase(self.state_service.variables.get_mut(owner)?.get_mut(name))
            }
            RecordKey::Lease(owner, id) => {
                erase(self.state_service.leases.get_mut(owner)?.get_mut(id))
            }
            RecordKey::StateAccount(owner) => erase(self.state_service.accounts.get_mut(owner)),
            RecordKey::StateWrite(owner, revision) => {
                erase(self.state_service.writes.get_mut(owner)?.get_mut(revision))
            }
        }
    }
}

// Iterates over the records of an inner table that may not exist.
fn iter_records<K: Ord, V>(table: Option<&Table<K, RecordSlot<V>>>) -> RecordIter<'_, K, V> {
    RecordIter(table.map(Table::iter))
}

struct RecordIter<'a, K, V>(Option<Iter<'a, K, RecordSlot<V>>>);

impl<'a, K: Ord, V> Iterator for RecordIter<'a, K, V> {
    type Item = (&'a K, &'a Arc<V>);

    fn next(&mut self) -> Option<Self::Item> {
        let (key, slot) = self.0.as_mut()?.next()?;
        Some((key, &slot.record))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        let length = self.0.as_ref().map_or(0, ExactSizeIterator::len);
        (length, Some(length))
    }
}

impl<K: Ord, V> ExactSizeIterator for RecordIter<'_, K, V> {}
