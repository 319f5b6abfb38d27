//! The tables and how they are read.

use std::{ops::Bound, sync::Arc};

use tepui_model::{
    id::{AgentId, ExecutorId, FrameworkId, TaskId},
    log,
    time::ClusterTime,
    wire::quota::QuotaConfig,
};

use crate::{
    agent::AgentRecord,
    command::CommandRecord,
    dirty_tracking::{AnyRecord, AnyRecordSlot, ChangeTracker, RecordSlot, record_hash},
    key::RecordKey,
    table::{Iter, Set, Table},
    task::TaskRecord,
    variables::StateServiceTables,
};

/// The newest version of the log and the rows that this release knows. It rises with every
/// release that adds a field or an operation (see `field_versions.txt`), or changes what one does.
pub const VERSION: u64 = 2;
/// From this version on a ring of completed tasks is bounded by [`MAX_COMPLETED_TASK_BYTES`], too.
pub(crate) const COMPLETED_BYTES_VERSION: u64 = 2;
/// The version that only tests know of; see `tepui.log.v1.Synthetic`.
pub const SYNTHETIC_VERSION: u64 = VERSION + 1;

/// Completed frameworks that are kept (Mesos' default of `--max_completed_frameworks`).
pub const MAX_COMPLETED_FRAMEWORKS: usize = 50;
/// Completed tasks kept per framework (Mesos' default of `--max_completed_tasks_per_framework`).
pub const MAX_COMPLETED_TASKS: usize = 1000;
/// Bytes of the rows of completed tasks kept per framework: 8 KB each when there are as many as
/// there may be. One that carries files in its description can have 2 MB.
pub const MAX_COMPLETED_TASK_BYTES: usize = 8 << 20;
/// Unreachable tasks kept per framework (Mesos' default of
/// `--max_unreachable_tasks_per_framework`).
pub const MAX_UNREACHABLE_TASKS: usize = 1000;

/// Everything that is replicated; see the crate's documentation.
///
/// A clone shares everything that neither side changes, and does not track dirty ones ([`ClusterState::take_dirty`]).
#[derive(Clone, Debug)]
pub struct ClusterState {
    pub(crate) cluster: RecordSlot<log::Cluster>,
    pub(crate) agents: Table<AgentId, RecordSlot<AgentRecord>>,
    pub(crate) commands: Table<AgentId, Table<u64, RecordSlot<CommandRecord>>>,
    // Live and completed.
    pub(crate) frameworks: Table<FrameworkId, RecordSlot<log::Framework>>,
    pub(crate) tasks: Table<FrameworkId, Table<TaskId, RecordSlot<TaskRecord>>>,
    pub(crate) completed_tasks: Table<FrameworkId, Table<u64, RecordSlot<TaskRecord>>>,
    pub(crate) executors:
        Table<AgentId, Table<(FrameworkId, ExecutorId), RecordSlot<log::Executor>>>,
    pub(crate) operations: Table<Arc<str>, RecordSlot<log::OfferOperation>>,
    pub(crate) weights: Table<Arc<str>, RecordSlot<log::Weight>>,
    pub(crate) quotas: Table<Arc<str>, RecordSlot<QuotaConfig>>,
    pub(crate) maintenance: Option<RecordSlot<log::SetMaintenance>>,
    pub(crate) state_service: StateServiceTables,
    pub(crate) indexes: ClusterIndexes,
    pub(crate) tracker: ChangeTracker,
    /// Not a row: what this replica can.
    pub(crate) supported_version: u64,
}

/// `disconnected_at_ns` of a framework that is being removed: no real one has left when the cluster began.
pub const REMOVAL_IN_PROGRESS: u64 = 0;

/// The first version of clusters whose members all know that.
pub const INCREMENTAL_REMOVAL_VERSION: u64 = 2;

/// Whether a framework is being removed, step by step, and comes back no more.
pub fn is_being_removed(record: &log::Framework) -> bool {
    !record.completed && record.disconnected_at_ns == Some(REMOVAL_IN_PROGRESS)
}

/// Derived from the rows; rebuilt by [`ClusterState::load`]. No set is kept empty.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct ClusterIndexes {
    pub(crate) tasks_by_agent: Table<AgentId, Set<(FrameworkId, TaskId)>>,
    // Oldest first.
    pub(crate) unreachable_tasks: Table<FrameworkId, Table<u64, TaskId>>,
    // Of the encoded rows of each framework's completed tasks.
    pub(crate) completed_task_bytes: Table<FrameworkId, usize>,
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
    /// The state of a cluster that has not been formed.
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
            state_service: StateServiceTables::default(),
            indexes: ClusterIndexes::default(),
            tracker,
            supported_version: VERSION,
        }
    }

    /// A state that knows versions up to `supported`, for tests of upgrades.
    #[must_use]
    pub fn with_supported_version(mut self, supported: u64) -> ClusterState {
        self.supported_version = supported;
        self
    }

    // ------------------------------------------------------------ the cluster

    /// The row about the cluster itself.
    pub fn cluster(&self) -> &Arc<log::Cluster> {
        &self.cluster.record
    }

    /// Whether `FormCluster` has been applied: an empty store's state is not formed.
    pub fn is_formed(&self) -> bool {
        !self.cluster.record.cluster_id.is_empty()
    }

    /// The version up to which the log may use what releases know.
    pub fn cluster_version(&self) -> u64 {
        self.cluster.record.cluster_version.max(1)
    }

    /// The newest version that this replica knows.
    pub fn supported_version(&self) -> u64 {
        self.supported_version
    }

    /// Cluster time of the newest entry.
    pub fn cluster_time(&self) -> ClusterTime {
        ClusterTime(self.cluster.record.cluster_time_ns)
    }

    // ------------------------------------------------------------ agents

    /// An agent in any state.
    pub fn agent(&self, agent: &AgentId) -> Option<&Arc<AgentRecord>> {
        self.agents.get(agent).map(|it| &it.record)
    }

    /// Every agent in any state, by id.
    pub fn agents(&self) -> impl ExactSizeIterator<Item = (&AgentId, &Arc<AgentRecord>)> {
        self.agents.iter().map(|(id, slot)| (id, &slot.record))
    }

    /// Commands that the agent has not confirmed, oldest first.
    pub fn pending_commands(
        &self,
        agent: &AgentId,
    ) -> impl Iterator<Item = &CommandRecord> + use<'_> {
        iter_records(self.commands.get(agent)).map(|(_, record)| &**record)
    }

    /// The oldest of them that says just this. None is decoded for that.
    pub fn pending_command(
        &self,
        agent: &AgentId,
        kind: &log::command::Kind,
    ) -> Option<&CommandRecord> {
        let mut wanted = Vec::new();
        kind.encode(&mut wanted);
        self.pending_commands(agent).find(|it| *it.kind == wanted)
    }

    /// Number of commands that the agent has not confirmed.
    pub fn pending_command_count(&self, agent: &AgentId) -> usize {
        self.commands.get(agent).map_or(0, Table::len)
    }

    // ------------------------------------------------------------ frameworks

    /// A framework, live or completed (see its `completed` field).
    pub fn framework(&self, framework: &FrameworkId) -> Option<&Arc<log::Framework>> {
        self.frameworks.get(framework).map(|it| &it.record)
    }

    /// The same by the text of its id.
    pub fn framework_by_str(&self, framework: &str) -> Option<&Arc<log::Framework>> {
        self.frameworks.get(framework).map(|it| &it.record)
    }

    /// Frameworks that are not completed, by id.
    pub fn frameworks(&self) -> impl Iterator<Item = (&FrameworkId, &Arc<log::Framework>)> {
        let live = |slot: &RecordSlot<log::Framework>| !slot.record.completed;
        self.frameworks
            .iter()
            .filter(move |(_, slot)| live(slot))
            .map(|(id, slot)| (id, &slot.record))
    }

    /// The ring of completed frameworks, oldest first.
    pub fn completed_frameworks(
        &self,
    ) -> impl Iterator<Item = (&FrameworkId, &Arc<log::Framework>)> {
        self.indexes
            .completed_frameworks
            .values()
            .filter_map(|id| Some((id, &self.frameworks.get(id)?.record)))
    }

    // ------------------------------------------------------------ tasks

    /// A task that is not completed; it may be unreachable.
    pub fn task(&self, framework: &FrameworkId, task: &TaskId) -> Option<&Arc<TaskRecord>> {
        self.tasks.get(framework)?.get(task).map(|it| &it.record)
    }

    /// The same by the texts of its ids.
    pub fn task_by_str(&self, framework: &str, task: &str) -> Option<&Arc<TaskRecord>> {
        self.tasks.get(framework)?.get(task).map(|it| &it.record)
    }

    /// Every task that is not completed, unreachable ones included, by framework and id.
    pub fn tasks(&self) -> impl Iterator<Item = (&FrameworkId, &TaskId, &Arc<TaskRecord>)> {
        self.tasks.iter().flat_map(|(framework, tasks)| {
            tasks
                .iter()
                .map(move |(task, slot)| (framework, task, &slot.record))
        })
    }

    /// The framework's tasks that are not completed, unreachable ones included, by id.
    pub fn tasks_of_framework(
        &self,
        framework: &FrameworkId,
    ) -> impl Iterator<Item = (&TaskId, &Arc<TaskRecord>)> + use<'_> {
        iter_records(self.tasks.get(framework))
    }

    /// Those of [`Self::tasks_of_framework`] behind `after`; all when it is `None`.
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

    /// The agent's tasks that are not completed, unreachable ones included, by framework and id.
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

    /// Number of the agent's tasks that are not completed, unreachable ones included.
    pub fn task_count_of_agent(&self, agent: &AgentId) -> usize {
        let tasks = self.indexes.tasks_by_agent.get(agent);
        tasks.map_or(0, Set::len)
    }

    /// The framework's ring of unreachable tasks, oldest first.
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

    /// The framework's ring of completed tasks, oldest first.
    pub fn completed_tasks(
        &self,
        framework: &FrameworkId,
    ) -> impl ExactSizeIterator<Item = &Arc<TaskRecord>> + use<'_> {
        iter_records(self.completed_tasks.get(framework)).map(|(_, record)| record)
    }

    // ------------------------------------------------------------ executors

    /// An executor.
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

    /// Every executor, by agent, framework and id.
    pub fn executors(&self) -> impl Iterator<Item = &Arc<log::Executor>> {
        self.executors
            .values()
            .flat_map(|it| it.values().map(|slot| &slot.record))
    }

    /// The agent's executors, by framework and id.
    pub fn executors_of_agent(
        &self,
        agent: &AgentId,
    ) -> impl Iterator<Item = (&FrameworkId, &ExecutorId, &Arc<log::Executor>)> + use<'_> {
        iter_records(self.executors.get(agent))
            .map(|((framework, executor), record)| (framework, executor, record))
    }

    /// The framework's executors, by agent and id.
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

    /// An offer operation by the hexadecimal uuid that the master chose.
    pub fn operation(&self, uuid: &str) -> Option<&Arc<log::OfferOperation>> {
        self.operations.get(uuid).map(|it| &it.record)
    }

    /// Every offer operation, by uuid.
    pub fn operations(&self) -> impl ExactSizeIterator<Item = &Arc<log::OfferOperation>> {
        self.operations.values().map(|it| &it.record)
    }

    /// The agent's offer operations, by uuid.
    pub fn operations_of_agent(
        &self,
        agent: &AgentId,
    ) -> impl Iterator<Item = &Arc<log::OfferOperation>> + use<'_> {
        self.lookup_operations(self.indexes.operations_by_agent.get(agent))
    }

    /// The framework's offer operations, by uuid.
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

    // ------------------------------------------------------------ the operator's settings

    /// The weight of a role in millionths, when one was set.
    pub fn weight(&self, role: &str) -> Option<u64> {
        self.weights.get(role).map(|it| it.record.micro)
    }

    /// Every weight that was set, in millionths, by role.
    pub fn weights(&self) -> impl ExactSizeIterator<Item = (&str, u64)> {
        self.weights
            .iter()
            .map(|(role, slot)| (role.as_ref(), slot.record.micro))
    }

    /// The quota of a role, when one was set.
    pub fn quota(&self, role: &str) -> Option<&Arc<QuotaConfig>> {
        self.quotas.get(role).map(|it| &it.record)
    }

    /// Every quota that was set, by role.
    pub fn quotas(&self) -> impl ExactSizeIterator<Item = (&str, &Arc<QuotaConfig>)> {
        self.quotas
            .iter()
            .map(|(role, slot)| (role.as_ref(), &slot.record))
    }

    /// Maintenance schedules and modes of machines, when any were set.
    pub fn maintenance(&self) -> Option<&Arc<log::SetMaintenance>> {
        self.maintenance.as_ref().map(|it| &it.record)
    }

    // ------------------------------------------------------------ books

    /// Takes over the rows and books of `same`, a copy that holds the same rows because the same
    /// operations were applied to it: from here on both hold each row once. Which rows are dirty
    /// stays as it was. Returns what was held before, for whoever has the time to drop it.
    pub fn share_records(&mut self, mut copy: ClusterState) -> ClusterState {
        debug_assert_eq!(
            self.hash(),
            copy.hash(),
            "only equal states can share records"
        );
        self.tracker.transfer_dirty(&mut copy.tracker);
        std::mem::replace(self, copy)
    }

    /// Rows changed since the last call of [`ClusterState::hash`], at most: those that are gone
    /// since count too.
    pub fn unhashed_len(&self) -> usize {
        self.tracker.unhashed_len()
    }

    /// Keeps no books any more: neither hash nor dirty rows. For copies that are only read.
    pub fn stop_tracking(&mut self) {
        self.tracker.stop();
    }

    /// Hash over all rows; costs one encoding for each row changed since the last call. 0
    /// once the books were stopped.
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

// Rows of a nested table that may not exist.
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
